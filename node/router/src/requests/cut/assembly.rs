//! Builds a cut from the captures that the nodes have returned. This module does no I/O.

use super::fences::{self, Fence};
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{Cut, CutId, CutRange, Effect, KeyEvent, KeySpan, Position};
use flotilla_kv::Span;
use flotilla_kv::txn::protocol::{Attempt, Change, Content, Message};
use flotilla_range::capture::{Captured, Period};
use flotilla_range::view::collection_effect;
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The captures of one step of a cut, by the first key of their ranges.
///
/// Captures overlap if a range split or merged while they were taken. That needs no check here, because the range
/// then fails to confirm its period.
#[derive(Default)]
pub(super) struct Captures(BTreeMap<Vec<u8>, (NodeId, Captured)>);

/// The captures that a cut needs.
pub(super) struct Selection<'c> {
    span: Span<'c>,
    /// The ranges that cover the span, in key order.
    ranges: Vec<&'c (NodeId, Captured)>,
    /// The homes of the intents in those ranges, which may lie outside the span.
    homes: BTreeMap<Period, &'c (NodeId, Captured)>,
}

impl Captures {
    pub(super) fn add(&mut self, node: NodeId, ranges: Vec<Captured>) {
        for range in ranges {
            self.0.insert(range.bounds.start.clone(), (node, range));
        }
    }

    /// Returns the captures that a cut of `span` needs, or a key whose range is needed and missing.
    pub(super) fn select<'c>(&'c self, span: Span<'c>) -> Result<Selection<'c>, &'c [u8]> {
        let mut ranges = Vec::new();
        let mut homes = BTreeMap::new();
        let mut next = Some(span.start);
        // All nodes hold their answers meanwhile, so walk through the captures instead of searching for each.
        let later = (Bound::Excluded(span.start), Bound::Unbounded);
        let mut later = self.0.range::<[u8], _>(later).peekable();
        let mut last = self.holding(span.start).ok();
        while let Some(key) = next.filter(|key| span.contains(key)) {
            while let Some((_, range)) = later.next_if(|(start, _)| start[..] <= *key) {
                last = Some(range);
            }
            let range = last
                .filter(|(_, range)| range.bounds.as_span().contains(key))
                .ok_or(key)?;
            // Only its home shows whether the transaction of an intent has committed.
            for intent in &range.1.intents {
                let home = self.holding(&intent.home)?;
                homes.insert(home.1.period, home);
            }
            ranges.push(range);
            next = range.1.bounds.end.as_deref();
        }
        Ok(Selection { span, ranges, homes })
    }

    fn holding<'c>(&'c self, key: &'c [u8]) -> Result<&'c (NodeId, Captured), &'c [u8]> {
        let earlier = (Bound::Unbounded, Bound::Included(key));
        let last = self.0.range::<[u8], _>(earlier).next_back();
        last.map(|(_, range)| range)
            .filter(|(_, range)| range.bounds.as_span().contains(key))
            .ok_or(key)
    }
}

impl Selection<'_> {
    /// Returns the name of a restore that has fenced a key of the span, and that is not `expected` there.
    pub(super) fn fence(&self, expected: &[Fence]) -> Option<&str> {
        self.ranges.iter().find_map(|(_, range)| {
            let names = range.fence.as_deref();
            names.filter(|names| !fences::are_expected(names, range.bounds.as_span(), expected))
        })
    }

    /// Returns the periods that must be confirmed, each with the node that leads in it.
    pub(super) fn periods(&self) -> BTreeSet<(NodeId, Period)> {
        let all = self.ranges.iter().chain(self.homes.values());
        all.map(|(node, range)| (*node, range.period)).collect()
    }

    /// Returns the cut, or `None` if it would need staged rows that no key holds yet.
    pub(super) fn into_cut(self, id: CutId, time_ms: u64) -> Option<Cut> {
        let ranges = self.ranges.iter().map(|(node, range)| {
            let span = range.bounds.as_span().overlap(self.span);
            let span = span.expect("only ranges within the span are selected");
            let span = KeySpan {
                start: Bytes::copy_from_slice(span.start),
                end: span.end.map(Bytes::copy_from_slice),
            };
            CutRange {
                position: Position {
                    span,
                    version: range.version,
                },
                node: node.0,
                bytes: range.bytes,
                time_ms: range.time_ms,
            }
        });
        Some(Cut {
            id,
            time_ms,
            ranges: ranges.collect(),
            pending: self.pending(time_ms)?,
        })
    }

    /// Returns the changes that a commit record holds for a participant whose intent is still there, in key
    /// order.
    fn pending(&self, time_ms: u64) -> Option<Vec<KeyEvent>> {
        let intents = self.ranges.iter().flat_map(|(_, range)| &range.intents);
        let numbers: BTreeMap<(Attempt, &[u8]), u64> = intents
            .map(|intent| ((intent.attempt, &intent.first_key[..]), intent.number))
            .collect();
        let records = self.homes.values().flat_map(|(_, home)| &home.records);
        let participants = records.flat_map(|record| match Message::decode(record) {
            Some(Message::Commit(commit)) => commit.others,
            _ => Vec::new(),
        });
        // A late copy of a `Lock` can create another intent after the participant was resolved. It has
        // another number.
        let open = participants.filter(|participant| {
            participant.number.is_some()
                && numbers.get(&(participant.attempt, participant.key.0)) == participant.number.as_ref()
        });
        let changes = open
            .flat_map(|participant| participant.changes)
            .filter(|change| self.span.contains(change.key.0));
        let mut events: Vec<KeyEvent> = changes
            .map(|change| event_of(&change, time_ms))
            .collect::<Option<_>>()?;
        events.sort_by(|one, other| one.key.cmp(&other.key));
        Some(events)
    }
}

fn event_of(change: &Change<'_>, time_ms: u64) -> Option<KeyEvent> {
    Some(KeyEvent {
        key: Bytes::copy_from_slice(change.key.0),
        version: 0,
        time_ms,
        effect: match &change.content {
            Content::String(value) => Effect::Put {
                value: Bytes::copy_from_slice(value.0),
                deadline: change.deadline,
            },
            Content::Collection(collection) => collection_effect(collection, change.deadline),
            Content::Deleted => Effect::Deleted,
            Content::Staged { .. } | Content::StagedValues { .. } => return None,
        },
    })
}
