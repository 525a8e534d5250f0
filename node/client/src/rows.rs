//! Scans as streams: a page is asked for when the one before is used up.

use crate::client::{Client, Page};
use crate::error::Error;
use crate::limits::PAGE_ROWS;
use crate::pool::Pool;
use crate::via::Via;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

impl Client {
    /// All keys that begin with `prefix`, in order, with their values.
    pub fn scan_prefix(&self, prefix: &[u8]) -> Rows {
        Rows::with_prefix(self.into(), prefix)
    }

    /// All keys from `start` up to `end`, which is not among them (None: the end of the key space), in order, with their values.
    pub fn scan_range(&self, start: &[u8], end: Option<&[u8]>) -> Rows {
        Rows::between(self.into(), start, end)
    }
}

impl Pool {
    /// As [`Client::scan_prefix`]; each page is asked for where its range is led.
    pub fn scan_prefix(&self, prefix: &[u8]) -> Rows {
        Rows::with_prefix(self.into(), prefix)
    }

    /// As [`Client::scan_range`]; each page is asked for where its range is led.
    pub fn scan_range(&self, start: &[u8], end: Option<&[u8]>) -> Rows {
        Rows::between(self.into(), start, end)
    }
}

/// Keys in order, each with its value: a [`Stream`] that holds one page at a time.
///
/// A key that exists throughout the scan comes once. Each page is linearizable, and has the client's timeout; the whole is no
/// snapshot. An error is the last item: [`Rows::after`] lets another scan go on from there.
#[must_use = "nothing is read until rows are asked for"]
pub struct Rows {
    via: Via,
    /// Where the next page begins; None: there is none.
    start: Option<Bytes>,
    end: Option<Bytes>,
    /// The caller has had this key. The scan begins at it, for the first one behind it may be longer than keys may be.
    had: Option<Bytes>,
    page_rows: u32,
    values: bool,
    page: std::vec::IntoIter<(Bytes, Option<Bytes>)>,
    asked: Option<BoxFuture<'static, Result<Page, Error>>>,
}

impl Rows {
    pub(crate) fn with_prefix(via: Via, prefix: &[u8]) -> Rows {
        Rows::between(via, prefix, behind(prefix).as_deref())
    }

    pub(crate) fn between(via: Via, start: &[u8], end: Option<&[u8]>) -> Rows {
        Rows {
            via,
            start: Some(Bytes::copy_from_slice(start)),
            end: end.map(Bytes::copy_from_slice),
            had: None,
            page_rows: PAGE_ROWS,
            values: true,
            page: Vec::new().into_iter(),
            asked: None,
        }
    }

    /// Values are not read: they come empty.
    pub fn keys_only(mut self) -> Rows {
        self.values = false;
        self
    }

    /// Asks for so many rows at a time, instead of [`PAGE_ROWS`]. A node may send fewer.
    pub fn page_rows(mut self, rows: u32) -> Rows {
        self.page_rows = rows.max(1);
        self
    }

    /// Only the keys behind this one.
    pub fn after(mut self, key: &[u8]) -> Rows {
        let key = Bytes::copy_from_slice(key);
        self.start = self.start.map(|start| start.max(key.clone()));
        self.had = self.had.max(Some(key));
        self
    }

    /// The next key and its value; None: that was all. To give up waiting for it loses no row.
    pub async fn next(&mut self) -> Option<Result<(Bytes, Bytes), Error>> {
        StreamExt::next(self).await
    }

    /// The request for the next page, if there is one.
    fn ask(&mut self) -> Option<BoxFuture<'static, Result<Page, Error>>> {
        let (start, end) = (self.start.take()?, self.end.clone());
        if end.as_ref().is_some_and(|end| *end <= start) {
            return None;
        }
        let (client, limit, values) = (self.via.client(&start), self.page_rows, self.values);
        Some(Box::pin(async move {
            client.scan(&start, end.as_deref(), limit, values).await
        }))
    }
}

impl Stream for Rows {
    type Item = Result<(Bytes, Bytes), Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let rows = self.get_mut();
        // A page may be empty and not the last: its range has no such keys, or they have expired.
        loop {
            if let Some((key, value)) = rows.page.find(|(key, _)| Some(key) > rows.had.as_ref()) {
                return Poll::Ready(Some(Ok((key, value.unwrap_or_default()))));
            }
            if rows.asked.is_none() {
                rows.asked = rows.ask();
            }
            let Some(asked) = &mut rows.asked else {
                return Poll::Ready(None);
            };
            let answer = ready!(asked.as_mut().poll(context));
            rows.asked = None;
            match answer {
                Ok(page) => (rows.page, rows.start) = (page.rows.into_iter(), page.next),
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}

/// The first key behind all that begin with the prefix; None: there is none.
fn behind(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_first_key_without_it() {
        assert_eq!(behind(b"a:"), Some(b"a;".to_vec()));
        assert_eq!(behind(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!([behind(b""), behind(b"\xff")], [None, None]);
    }
}
