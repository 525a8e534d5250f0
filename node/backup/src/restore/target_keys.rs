//! Looks for keys in the target of a restore, and splits a target that has none.

use crate::cut::{Cluster, Scope};
use crate::merge::Section;
use crate::target::Limits;
use bytes::Bytes;
use flotilla_client::protocol::spans::split_stored_key;
use flotilla_client::{Client, SpanError, SplitOrder};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use std::collections::BTreeSet;

/// The number of databases that are scanned at once.
const DATABASES_AT_ONCE: usize = 16;
/// The number of borders in one request to split, which must complete within the timeout of a request.
const BORDERS_AT_ONCE: usize = 32;
/// The least amount of data for which a range is created, in bytes. The last part of each database may be tiny.
const RANGE_BYTES_MIN: u64 = 4 << 20;

/// Returns the first key of `target` with its database, or `None` if none is visible to clients.
///
/// This allows a refusal before any write, with an example. The fence repeats the check atomically.
pub(super) async fn first(
    cluster: &Cluster,
    target: &Scope,
    limits: Limits,
) -> Result<Option<(u16, Bytes)>, SpanError> {
    let (databases, prefix) = match target {
        Scope::All => (0..=u16::MAX, &[][..]),
        Scope::Prefix { database, prefix } => (*database..=*database, &prefix[..]),
    };
    let is_possible =
        |database: &u16| u64::from(*database) < limits.databases && prefix.len() as u64 <= limits.key_bytes;
    let scans = stream::iter(databases.take_while(is_possible)).map(async |database| {
        let key = cluster.retry(None, |client| {
            first_with_prefix(client.with_database(database), prefix)
        });
        Ok(key.await?.map(|key| (database, key)))
    });
    let mut found = scans.buffered(DATABASES_AT_ONCE).try_filter_map(future::ok);
    found.try_next().await
}

async fn first_with_prefix(client: Client, prefix: &[u8]) -> Result<Option<Bytes>, SpanError> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff);
    let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    let mut next = Some(Bytes::copy_from_slice(prefix));
    while let Some(start) = next {
        let page = match client.scan(&start, end.as_deref(), 1, false).await {
            // Another share of the same restore has raised the fence meanwhile.
            Err(error) if error.is_loading() => return Ok(None),
            page => page?,
        };
        if let Some((key, _)) = page.rows.into_iter().next() {
            return Ok(Some(key));
        }
        next = page.next;
    }
    Ok(None)
}

/// Splits the ranges where one part of the backup ends and the next begins, so that the load is spread over the nodes
/// and is not interrupted by automatic splits. A failure is ignored, because it only makes the load slower.
pub(super) async fn split(cluster: &Cluster, sections: &[Section]) {
    for keys in borders(sections).chunks(BORDERS_AT_ONCE) {
        let order = SplitOrder {
            keys: keys.to_vec(),
            ..SplitOrder::default()
        };
        if let Err(error) = cluster.client().split(&order).await {
            tracing::debug!(%error, "cannot split the target of a restore");
            return;
        }
    }
}

/// Returns the starts of the sections that follow enough data for a range, in key order.
fn borders(sections: &[Section]) -> Vec<Vec<u8>> {
    let mut borders = BTreeSet::new();
    let mut bytes = 0u64;
    for section in sections.iter().filter(|section| !section.parts.is_empty()) {
        if bytes >= RANGE_BYTES_MIN {
            borders.insert(border(&section.span.start).to_vec());
            bytes = 0;
        }
        bytes = section
            .parts
            .iter()
            .fold(bytes, |sum, part| sum.saturating_add(part.counts.bytes));
    }
    borders.into_iter().collect()
}

/// Returns the last stored key up to `stored` at which a range may start. Keys with the same `{tag}` must stay in one
/// range, so that is the tag if the key has one.
fn border(stored: &[u8]) -> &[u8] {
    let (_, key) = split_stored_key(stored);
    match key.iter().position(|byte| *byte == b'}') {
        Some(close @ 2..) if key[0] == b'{' => &stored[..=stored.len() - key.len() + close],
        _ => stored,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_client::protocol::spans::stored_key;

    #[test]
    fn a_border_never_divides_a_tag() {
        // The number 125 is the code of a closing brace.
        for database in [0, 125] {
            for (key, expected) in [
                ("{t}a", "{t}"),
                ("{}a", "{}a"),
                ("a{t}b", "a{t}b"),
                ("{t", "{t"),
                ("", ""),
            ] {
                let stored = |key: &str| stored_key(database, key.as_bytes());
                assert_eq!(border(&stored(key)), stored(expected));
            }
        }
    }
}
