//! Counts, lists and reads the keys of a cluster, even if they are fenced.

use super::digest::KeyDigest;
use crate::import::Settings;
use crate::rows::{IN_FLIGHT, RowClient};
use bytes::Bytes;
use flotilla_backup::Result;
use flotilla_backup::cut::wrong_response;
use flotilla_client::SpanError;

use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest, SpanResponse};
use flotilla_kv::answer::Page;
use flotilla_kv::head::Summary;
use flotilla_kv::limits::SCAN_EXAMINED_MAX;
use flotilla_kv::record::Record;
use flotilla_kv::spans::protocol::{Body, Read, Reply, WantedParts, WantedRows};
use flotilla_kv::types::elements::ElementReader;
use flotilla_kv::{Answer, Direction, Span};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The number of rows that the first page of a collection requests for each element. A range answers for only
/// a few thousand requested rows at once, so small collections must not request large pages.
const ROWS_PER_ELEMENT: u64 = 3;

/// The number of keys in a database of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoredCount {
    /// The keys without a deadline.
    pub(super) lasting: u64,
    /// The keys with a deadline, even if it has passed.
    pub(super) expiring: u64,
    /// The keys whose deadline is beyond the horizon.
    pub(super) expiring_later: u64,
}

/// The first keys of a span.
pub(super) struct KeyPage {
    /// The stored keys with their deadlines.
    pub(super) keys: Vec<(Bytes, Option<u64>)>,
    /// The part of the span that is not listed yet.
    pub(super) rest: Option<KeySpan>,
}

/// Returns the first keys of `span`.
pub(super) async fn list(rows: &RowClient, span: &KeySpan) -> Result<KeyPage, SpanError> {
    let wanted = Span {
        start: &span.start,
        end: span.end.as_deref(),
    };
    let request = SpanRequest::ReadRows(Read::Keys(wanted.into()).encode());
    let leader = rows.routes().await?.locate(&span.start).1;
    let response = rows.cluster.call(leader, &request).await?;
    if let SpanResponse::Rows(reply) = &response
        && let Some(Reply {
            end,
            body: Body::Keys(keys),
        }) = Reply::decode(reply)
    {
        return Ok(KeyPage {
            keys: keys
                .iter()
                .map(|(key, deadline)| (reply.slice_ref(key.0), *deadline))
                .collect(),
            rest: span.after(end.map(|end| Bytes::copy_from_slice(end.0))),
        });
    }
    Err(wrong_response())
}

/// Counts the keys that `settings` selects, by the databases of the source. It lists several ranges at once.
pub(super) async fn count(
    rows: &RowClient,
    settings: &Settings,
    horizon_ms: u64,
) -> Result<BTreeMap<u16, StoredCount>, SpanError> {
    let parts = rows.cluster.divide(&settings.scope().spans()).await?;
    let counts = RefCell::new(BTreeMap::<u16, StoredCount>::new());
    let count_part = async |part: KeySpan| -> Result<(), SpanError> {
        let mut rest = Some(part);
        while let Some(span) = rest {
            let page = list(rows, &span).await?;
            let mut counts = counts.borrow_mut();
            for (key, deadline) in page.keys {
                let count = counts
                    .entry(settings.source_of(flotilla_kv::database::split(&key).0.number()))
                    .or_default();
                count.lasting += u64::from(deadline.is_none());
                count.expiring += u64::from(deadline.is_some());
                count.expiring_later += u64::from(deadline > Some(horizon_ms));
            }
            rest = page.rest;
        }
        Ok(())
    };
    let listings = stream::iter(parts).map(count_part).buffer_unordered(IN_FLIGHT);
    listings.try_collect::<()>().await?;
    Ok(counts.take())
}

/// A collection whose member rows are being read.
struct OpenCollection {
    /// The position of the key in its batch.
    at: usize,
    head: Record,
    reader: ElementReader,
    digest: KeyDigest,
    /// The request for the next page.
    next: WantedRows,
}

impl OpenCollection {
    /// Adds a page. Returns `true` if it was the last one.
    fn add(&mut self, page: Page) -> bool {
        for (part, value) in page.rows {
            if let Some(element) = self.reader.take(part, value.unwrap_or_default()) {
                self.digest.add(&element);
            }
        }
        self.next.parts = page
            .next
            .map(|last| parts_from([&last[..], &[0]].concat(), u64::MAX));
        self.next.parts.is_none()
    }

    fn finish(self) -> KeyDigest {
        let mut digest = self.digest;
        self.reader
            .finish()
            .iter()
            .for_each(|element| digest.add(element));
        digest
    }
}

/// Returns the request for up to `count` member rows from the part `start` on. No part begins with `ff`.
fn parts_from(start: Vec<u8>, count: u64) -> WantedParts {
    WantedParts {
        start,
        end: Some(vec![0xff]),
        direction: Direction::Forward,
        count: count.min(SCAN_EXAMINED_MAX.into()) as u32,
    }
}

async fn read(rows: &RowClient, wanted: &[WantedRows]) -> Result<Vec<Answer>, SpanError> {
    rows.read(wanted, &Cell::new(usize::MAX)).await
}

fn head_of(key: Vec<u8>) -> WantedRows {
    WantedRows { key, parts: None }
}

/// Returns the digest of each of `names` in `database`, or `None` for a key that the cluster lacks. The names
/// must be sorted.
pub(super) async fn digests(
    rows: &RowClient,
    settings: &Settings,
    database: u16,
    names: &[Bytes],
    horizon_ms: u64,
) -> Result<Vec<Option<KeyDigest>>> {
    // A name with the reserved prefix would stand for a key of another database.
    let can_exist = |name: &Bytes| {
        name.len() as u64 <= settings.limits.key_bytes && !settings.is_reserved(database, name)
    };
    let positions: Vec<usize> = (0..names.len()).filter(|at| can_exist(&names[*at])).collect();
    let keys = positions
        .iter()
        .map(|at| settings.stored_key(database, &names[*at]).to_vec());
    let wanted: Vec<WantedRows> = keys.map(head_of).collect();
    let heads = read(rows, &wanted).await?;
    let mut digests = vec![None; names.len()];
    let mut open = Vec::new();
    for ((at, WantedRows { key, .. }), answer) in positions.into_iter().zip(wanted).zip(heads) {
        let Answer::Record(head) = answer else { continue };
        if !head.is_collection {
            digests[at] = Some(KeyDigest::of_string(head.value, head.deadline, horizon_ms));
            continue;
        }
        // The digest stays unreadable if the head is malformed, or if the key changes while it is read.
        digests[at] = Some(KeyDigest::new(None, head.deadline, horizon_ms));
        let Some(reader) = ElementReader::new(&head.value) else {
            continue;
        };
        let (kind, length, _) = reader.describe();
        let is_packed = Summary::of(&head).is_some_and(|summary| summary.is_packed());
        let parts = Some(parts_from(
            Vec::new(),
            length.saturating_mul(ROWS_PER_ELEMENT) + 1,
        ));
        let collection = OpenCollection {
            at,
            digest: KeyDigest::new(Some(kind), head.deadline, horizon_ms),
            head,
            reader,
            next: WantedRows { key, parts },
        };
        if is_packed {
            digests[at] = Some(collection.finish());
        } else {
            open.push(collection);
        }
    }
    while !open.is_empty() {
        open = read_pages(rows, open, &mut digests).await?;
    }
    Ok(digests)
}

/// Reads one page of each of the `open` collections. Puts the complete ones into `digests`, and returns the
/// rest.
async fn read_pages(
    rows: &RowClient,
    open: Vec<OpenCollection>,
    digests: &mut [Option<KeyDigest>],
) -> Result<Vec<OpenCollection>> {
    let wanted: Vec<_> = open.iter().map(|collection| collection.next.clone()).collect();
    let pages = read(rows, &wanted).await?;
    // A page is decoded only if its key is unchanged afterwards, because it could belong to another type.
    let wanted: Vec<_> = wanted.into_iter().map(|wanted| head_of(wanted.key)).collect();
    let heads = read(rows, &wanted).await?;
    let mut unfinished = Vec::new();
    for ((mut collection, page), head) in open.into_iter().zip(pages).zip(heads) {
        if let (Answer::Page(page), Answer::Record(head)) = (page, head)
            && head == collection.head
        {
            let at = collection.at;
            if collection.add(page) {
                digests[at] = Some(collection.finish());
            } else {
                unfinished.push(collection);
            }
        }
    }
    Ok(unfinished)
}
