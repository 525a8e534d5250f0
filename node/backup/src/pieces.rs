//! Divides collections into the pieces in which they are exported and loaded, and sends those to a cluster.
//!
//! The division depends only on the members. So an export of a cluster equals that of its backup, and a resumed
//! restore sends the same pieces again.

use crate::cut::Cluster;
use bytes::Bytes;
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::collections::{Member, Piece, PieceTotals};
use flotilla_client::internal::protocol::spans::{KeySpan, Record, SpanRequest};
use flotilla_kv::head::with_summary;
use flotilla_kv::{CollectionChange, Content, Slice, members};

/// The protocol's limit for the members of one request.
pub const LOAD_MEMBERS_MAX: usize = 4096;
/// The size of the members of one piece. Only a single member may exceed it.
pub const PIECE_BYTES_MAX: usize = 512 << 10;

/// Collects the members of one collection at a time into pieces.
#[derive(Debug, Default)]
pub(crate) struct Grouper {
    /// The record whose piece is being filled.
    open: Option<Record>,
    bytes: usize,
}

impl Grouper {
    /// Takes the records of a cut in order, and returns those that are complete, divided into regular pieces.
    pub(crate) fn regroup(&mut self, mut record: Record) -> Vec<Record> {
        let is_first = !record.is_continuation();
        let Some(piece) = record.collection.take() else {
            return vec![record];
        };
        if is_first {
            self.open(record);
        }
        let mut complete: Vec<Record> = piece
            .members
            .into_iter()
            .filter_map(|member| self.add(member))
            .collect();
        if piece.next.is_none() {
            complete.extend(self.close());
        }
        complete
    }

    /// Begins the collection whose key, head and deadline are those of `record`.
    pub(crate) fn open(&mut self, record: Record) {
        let collection = Some(Piece::default());
        self.open = Some(Record { collection, ..record });
        self.bytes = 0;
    }

    /// Returns the key of the open collection.
    pub(crate) fn key(&self) -> Option<&Bytes> {
        self.open.as_ref().map(|record| &record.key)
    }

    /// Adds the next member of the open collection. Returns the previous piece if the member begins a new one.
    pub(crate) fn add(&mut self, member: Member) -> Option<Record> {
        let record = self.open.as_mut()?;
        let piece = record.collection.as_mut()?;
        self.bytes += member.bytes();
        if piece.members.is_empty()
            || (piece.members.len() < LOAD_MEMBERS_MAX && self.bytes <= PIECE_BYTES_MAX)
        {
            piece.members.push(member);
            return None;
        }
        piece.next = Some(member.part.clone());
        self.bytes = member.bytes();
        let next = Piece {
            from: member.part.clone(),
            next: None,
            members: vec![member],
        };
        let next = Record {
            key: record.key.clone(),
            value: record.value.clone(),
            collection: Some(next),
            ..*record
        };
        Some(std::mem::replace(record, next))
    }

    /// Ends the open collection, and returns its last piece.
    pub(crate) fn close(&mut self) -> Option<Record> {
        self.open.take()
    }
}

/// Divides `members` into at least one group, each of which fits into a piece.
pub fn divide<T>(members: impl IntoIterator<Item = T>, size_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut bytes = 0;
    for member in members {
        bytes += size_of(&member);
        if group.len() == LOAD_MEMBERS_MAX || (bytes > PIECE_BYTES_MAX && !group.is_empty()) {
            groups.push(std::mem::take(&mut group));
            bytes = size_of(&member);
        }
        group.push(member);
    }
    groups.push(group);
    groups
}

/// Returns the number of members in `piece`, which is zero for a string.
pub fn member_count(piece: Option<&Piece>) -> usize {
    piece.map_or(0, |piece| piece.members.len())
}

/// Returns the size of a key with its value and its members. A piece that continues a collection counts only its members.
pub fn size(key: &[u8], value: &[u8], piece: Option<&Piece>) -> u64 {
    let is_first = piece.is_none_or(|piece| piece.from.is_empty());
    (usize::from(is_first) * (key.len() + value.len()) + piece.map_or(0, Piece::bytes)) as u64
}

/// Returns the content that writes the string `value`, or the head `value` with the members of `piece`.
pub fn content<'a>(value: &'a [u8], piece: Option<&'a Piece>) -> Content<'a> {
    let Some(piece) = piece else {
        return Content::String(Slice(value));
    };
    let change = |member: &'a Member| (Slice(&member.part), member.value.as_deref().map(Slice));
    Content::Collection(CollectionChange {
        head: Slice(value),
        is_new: piece.from.is_empty(),
        members: piece.members.iter().map(change).collect(),
    })
}

/// Returns `head` with the size that members with these `totals` have as rows of the stored `key`.
pub fn sized_head(head: &[u8], key: &[u8], totals: PieceTotals) -> Bytes {
    let bytes = totals.bytes + totals.members * members::prefix(key, 0).len() as u64;
    with_summary(head, |summary| summary.member_bytes = bytes)
}

/// Returns the span from the key `first` up to and including the key `last`.
pub fn span_of(first: &Bytes, last: &[u8]) -> KeySpan {
    KeySpan {
        start: first.clone(),
        end: Some([last, &[0]].concat().into()),
    }
}

/// Returns the request that loads those `records` that lie in `span` or after it. Without a `restore`, it imports them.
pub fn request(
    span: KeySpan,
    restore: Option<&str>,
    records: &[Record],
    earlier: PieceTotals,
) -> SpanRequest {
    let records = records[records.partition_point(|record| record.key < span.start)..].to_vec();
    match restore.map(str::to_owned) {
        // Older nodes accept only this request.
        Some(restore) if records.iter().all(|record| record.collection.is_none()) => SpanRequest::Load {
            span,
            restore,
            records,
        },
        restore => SpanRequest::LoadCollections {
            span,
            restore,
            records,
            earlier,
        },
    }
}

/// Checks that the cluster accepts collections from this client, with a request that changes nothing.
///
/// # Errors
///
/// Fails if the client is not an admin, or if the cluster does not respond.
pub async fn check_support(cluster: &Cluster) -> Result<(), SpanError> {
    let empty = |span| request(span, None, &[], PieceTotals::default());
    cluster.write_span(None, cluster.probed_span(), empty).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regroups a collection of 10,000 members that arrives in pages of `page` members.
    fn regrouped(page: usize) -> Vec<Record> {
        let member = |number: usize| Member {
            part: format!("{number:05}").into(),
            value: Some(vec![0; if number == 9000 { 2 * PIECE_BYTES_MAX } else { 1 }].into()),
        };
        let members: Vec<Member> = (0..10_000).map(member).collect();
        let mut grouper = Grouper::default();
        let pages = members.chunks(page).enumerate().flat_map(|(at, chunk)| {
            let piece = Piece {
                from: if at == 0 {
                    Bytes::new()
                } else {
                    chunk[0].part.clone()
                },
                next: members.get((at + 1) * page).map(|next| next.part.clone()),
                members: chunk.to_vec(),
            };
            grouper.regroup(Record {
                key: "key".into(),
                value: "head".into(),
                version: 0,
                deadline: Some(7),
                collection: Some(piece),
            })
        });
        pages.collect()
    }

    #[test]
    fn pieces_do_not_depend_on_the_pages_of_a_cut() {
        let records = regrouped(10_000);
        let counts = records
            .iter()
            .map(|record| member_count(record.collection.as_ref()));
        assert_eq!(counts.collect::<Vec<_>>(), [4096, 4096, 808, 1, 999]);
        assert!([1, 777, 4096].into_iter().all(|page| regrouped(page) == records));
    }
}
