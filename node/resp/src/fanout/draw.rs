//! Implements RANDOMKEY.
//!
//! The choice is not uniform over all keys, because that would require counting them. The command picks a
//! range uniformly at random. In a range with many keys, it jumps forward a few times by a random distance,
//! and picks a key from the last page that it read.

use super::part::{Filter, NextAction, Part, range_of, scan_part};
use crate::database::user_key;
use crate::protocol::reply::Reply;
use crate::visibility::Visibility;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_service::{RangeRoute, Service};
use std::hash::{BuildHasher, RandomState};

/// The number of keys that one request examines.
const KEYS: u32 = 64;
/// The maximum number of non-empty pages of keys that one RANDOMKEY reads.
const JUMPS: u32 = 3;

/// The state of one RANDOMKEY command.
pub(crate) struct Draw {
    pub(crate) visibility: Visibility,
    range: RangeRoute,
    /// The keys that the last non-empty scan returned. RANDOMKEY picks its result from them.
    keys: Vec<Bytes>,
    jumps: u32,
    /// Whether the search has wrapped around from the last range to the first.
    has_wrapped: bool,
}

/// Returns a random number below `end`, or 0 if `end` is 0.
fn drawn(end: usize) -> usize {
    let draw = RandomState::new().hash_one(end);
    usize::try_from(draw % end.max(1) as u64).expect("below a size")
}

impl Draw {
    /// Picks a random range of the database. Returns the state of the command and its first request.
    pub(crate) fn new(visibility: Visibility, service: &dyn Service) -> (Draw, Part) {
        let database = visibility.database;
        let mut ranges = database.pieces(&service.ranges());
        ranges.dedup_by_key(|range| range.group);
        let range = ranges.swap_remove(drawn(ranges.len()));
        let part = scan_part(&range, database, &range.start, &Filter::default(), KEYS);
        let draw = Draw {
            visibility,
            range,
            keys: Vec::new(),
            jumps: JUMPS,
            has_wrapped: false,
        };
        (draw, part)
    }

    pub(crate) fn take(&mut self, mut page: Page, service: &dyn Service) -> NextAction {
        let database = self.visibility.database;
        self.visibility.clip(&mut page);
        if let Some((last, _)) = page.rows.last() {
            let start = Bytes::copy_from_slice(&database.position(&beyond(user_key(last))));
            self.keys = page.rows.into_iter().map(|(key, _)| key).collect();
            self.jumps -= 1;
            let is_here = self.range.end.as_ref().is_none_or(|end| start < *end);
            return if self.jumps > 0 && page.next.is_some() && is_here {
                NextAction::More(scan_part(&self.range, database, &start, &Filter::default(), KEYS))
            } else {
                NextAction::Done
            };
        }
        let start = match page.next {
            _ if !self.keys.is_empty() => return NextAction::Done,
            Some(next) => next,
            None if self.has_wrapped => return NextAction::Done,
            None => {
                self.has_wrapped = true;
                database.start()
            }
        };
        self.range = range_of(service, &start);
        NextAction::More(scan_part(&self.range, database, &start, &Filter::default(), KEYS))
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        match self.keys.get(drawn(self.keys.len())) {
            Some(key) => reply.bulk(user_key(key)),
            None => reply.null(),
        }
    }
}

/// Returns a position at a random distance after `key`, by incrementing the last byte of a random prefix.
fn beyond(key: &[u8]) -> Bytes {
    const STEPS: usize = 8;
    let mut start = key[..(drawn(key.len()) + 1).min(key.len())].to_vec();
    match start.last_mut() {
        Some(last) => *last = last.saturating_add(u8::try_from(1 + drawn(STEPS)).expect("a few")),
        None => start.push(0),
    }
    start.into()
}
