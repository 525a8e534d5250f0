//! Calls for several keys. Keys that share a `{tag}` are one request, and so is every other key; the requests travel together.
//!
//! They are cut by tag and not by range, so what is atomic does not depend on where ranges end just now. No request ever has to be cut
//! again, each can take effect exactly once, and each key has an outcome of its own.

use crate::client::{Client, Write, integer, keep_slice, unexpected};
use crate::error::{Error, Incomplete};
use crate::limits::{PARTS_BYTES_MAX, PARTS_MAX};
use crate::pool::Pool;
use crate::protocol::{Request, Response, Slice};
use crate::via::Via;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use tokio::time::Instant;

impl Client {
    /// The values of keys, in their order; None where there is no such key. Keys that share a `{tag}` are read at one moment.
    /// Every other key is linearizable by itself: the whole is no snapshot. The timeout is for the whole call.
    pub async fn get_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        Via::from(self).get_many(keys).await
    }

    /// Writes keys; of a key that is named twice the later value stays. Keys that share a `{tag}` are written all at once or not
    /// at all. Every other key is written by itself, in no order, and may fail alone. The timeout is for the whole call.
    pub async fn put_many(&self, pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<(), Incomplete> {
        Via::from(self).put_many(pairs).await
    }

    /// Removes keys; how many there were. Atomic as far as [`Client::put_many`] is.
    pub async fn delete_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<u64, Incomplete> {
        Via::from(self).delete_many(keys).await
    }
}

impl Pool {
    /// As [`Client::get_many`]; each key is asked for where its range is led.
    pub async fn get_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        Via::from(self).get_many(keys).await
    }

    /// As [`Client::put_many`]; each key goes where its range is led.
    pub async fn put_many(&self, pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<(), Incomplete> {
        Via::from(self).put_many(pairs).await
    }

    /// As [`Client::delete_many`]; each key goes where its range is led.
    pub async fn delete_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<u64, Incomplete> {
        Via::from(self).delete_many(keys).await
    }
}

/// A key of a call.
#[derive(Clone, Copy)]
struct Item<'a> {
    /// Which of them.
    place: usize,
    key: &'a [u8],
    /// Empty unless it is written.
    value: &'a [u8],
}

/// The keys of one request, in the order of the call. Never none.
type Part<'a> = Vec<Item<'a>>;

impl Via {
    pub(crate) async fn get_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        let parts = cut_keys(keys);
        let mut values = vec![None; keys.len()];
        for (part, found) in parts.iter().zip(self.each(&parts, get).await) {
            for (item, value) in part.iter().zip(found?) {
                values[item.place] = value;
            }
        }
        Ok(values)
    }

    pub(crate) async fn put_many(
        &self,
        pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
    ) -> Result<(), Incomplete> {
        let parts = cut(pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref())));
        all_done(&parts, self.each(&parts, put).await).map(drop)
    }

    pub(crate) async fn delete_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<u64, Incomplete> {
        let parts = cut_keys(keys);
        let counts = all_done(&parts, self.each(&parts, delete).await)?;
        Ok(counts.into_iter().map(i64::unsigned_abs).sum())
    }

    /// The outcome of each part. Only some are under way at a time, so that a long call does not fill the queue of its connection.
    async fn each<'a, T, F: Future<Output = Result<T, Error>>>(
        &self,
        parts: &'a [Part<'a>],
        ask: impl Fn(Client, &'a [Item<'a>]) -> F,
    ) -> Vec<Result<T, Error>> {
        let begun = Instant::now();
        let mut outcomes: Vec<_> = parts.iter().map(|_| Err(Error::TimedOut)).collect();
        let (mut unsent, mut asked, mut bytes) = (parts.iter().enumerate(), FuturesUnordered::new(), 0);
        loop {
            let left = self.timeout.saturating_sub(begun.elapsed());
            while !left.is_zero()
                && asked.len() < PARTS_MAX
                && bytes < PARTS_BYTES_MAX
                && let Some((number, part)) = unsent.next()
            {
                bytes += bytes_of(part);
                let answer = ask(self.client_within(part[0].key, left), part);
                asked.push(async move { (number, answer.await) });
            }
            let Some((number, outcome)) = asked.next().await else {
                return outcomes;
            };
            bytes -= bytes_of(&parts[number]);
            outcomes[number] = outcome;
        }
    }
}

async fn get(client: Client, part: &[Item<'_>]) -> Result<Vec<Option<Bytes>>, Error> {
    let read = |payload: &Bytes, response: Response<'_>| match response {
        Response::Values(values) if values.len() == part.len() => {
            let keep = |value: Option<Slice<'_>>| Some(keep_slice(payload, value?));
            Ok(values.into_iter().map(keep).collect())
        }
        other => unexpected(&other),
    };
    client
        .call_newer(Request::GetMany { keys: keys_of(part) }, read)
        .await
}

async fn put(client: Client, part: &[Item<'_>]) -> Result<(), Error> {
    let writes: Vec<Write<'_>> = part.iter().map(|item| Write::Put(item.key, item.value)).collect();
    client.batch(&writes).await
}

async fn delete(client: Client, part: &[Item<'_>]) -> Result<i64, Error> {
    client
        .call_newer(Request::DeleteMany { keys: keys_of(part) }, integer)
        .await
}

fn keys_of<'a>(part: &[Item<'a>]) -> Vec<Slice<'a>> {
    part.iter().map(|item| Slice(item.key)).collect()
}

/// What keys of one request have in common: a leading `{tag}` that is not empty, or else all of their bytes.
fn bond(key: &[u8]) -> &[u8] {
    match key.iter().position(|byte| *byte == b'}') {
        Some(close @ 2..) if key[0] == b'{' => &key[..=close],
        _ => key,
    }
}

fn cut<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Vec<Part<'a>> {
    let mut parts: BTreeMap<&[u8], Part<'a>> = BTreeMap::new();
    for (place, (key, value)) in pairs.enumerate() {
        parts
            .entry(bond(key))
            .or_default()
            .push(Item { place, key, value });
    }
    parts.into_values().collect()
}

fn cut_keys(keys: &[impl AsRef<[u8]>]) -> Vec<Part<'_>> {
    cut(keys.iter().map(|key| (key.as_ref(), &[][..])))
}

fn bytes_of(part: &[Item<'_>]) -> usize {
    part.iter().map(|item| item.key.len() + item.value.len()).sum()
}

/// The answers of all parts, or the keys of those that have none.
fn all_done<T>(parts: &[Part<'_>], outcomes: Vec<Result<T, Error>>) -> Result<Vec<T>, Incomplete> {
    let (mut answers, mut failed) = (Vec::new(), Vec::new());
    for (part, outcome) in parts.iter().zip(outcomes) {
        match outcome {
            Ok(answer) => answers.push(answer),
            Err(error) => failed.extend(part.iter().map(|item| (item.place, error.clone()))),
        }
    }
    if failed.is_empty() {
        return Ok(answers);
    }
    failed.sort_by_key(|(place, _)| *place);
    let keys = parts.iter().map(Vec::len).sum();
    Err(Incomplete { failed, keys })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_one_request_if_they_are_equal_or_share_a_tag() {
        let keys = ["{t}a", "a", "{}a", "{t}", "a", "{}b", "x{t}", "{t", "", "{t}}"];
        let places = |part: &Part<'_>| part.iter().map(|item| item.place).collect::<Vec<_>>();
        let mut parts: Vec<_> = cut_keys(&keys).iter().map(places).collect();
        parts.sort();
        assert_eq!(parts, [&[0, 3, 9][..], &[1, 4], &[2], &[5], &[6], &[7], &[8]]);
    }

    #[test]
    fn only_a_call_that_did_nothing_becomes_an_error_that_says_so() {
        let parts = cut_keys(&["a", "b"]);
        let whole =
            |outcomes: [Result<(), Error>; 2]| Error::from(all_done(&parts, outcomes.into()).unwrap_err());
        assert_eq!(
            whole([Err(Error::TimedOut), Err(Error::CrossRange)]),
            Error::TimedOut
        );
        assert_eq!(whole([Err(Error::TimedOut), Err(Error::Unknown)]), Error::Unknown);
        assert_eq!(whole([Err(Error::TimedOut), Ok(())]), Error::Unknown);
    }
}
