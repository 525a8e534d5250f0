//! The index of a group's pending entries by the time of their last delivery, in which XREADGROUP finds those to claim.
//!
//! The index costs a row for each pending entry, so only reads with CLAIM build it, a step at a time. A part holds the
//! group's number, the delivery time, the order of the release and the entry's ID. Released entries have the time 0, so
//! they come first, in the order in which they were released.

use super::id::Id;
use super::storage::WAITING;
use crate::collection::Interval;

/// The length of the family and the group's number, which precede the time.
const PREFIX_BYTES: usize = 9;

fn start(group: u64, time: u64) -> Vec<u8> {
    [&[WAITING][..], &group.to_be_bytes(), &time.to_be_bytes()].concat()
}

/// Returns the part for the entry `id` of the group with this number.
pub(super) fn part(group: u64, time: u64, release: Option<u64>, id: Id) -> Vec<u8> {
    let mut prefix = start(group, time);
    prefix.extend(release.unwrap_or(u64::MAX).to_be_bytes());
    id.part(&prefix)
}

/// Returns the parts of the group with this number, from the delivery time `oldest` on.
pub(super) fn interval(group: u64, oldest: u64) -> Interval {
    let start = start(group, oldest);
    let end = Interval::prefixed(&start[..PREFIX_BYTES]).end;
    Interval { start, end }
}

/// Returns the delivery time in `part`.
pub(super) fn time_in(part: &[u8]) -> u64 {
    let time = part.get(PREFIX_BYTES..).and_then(<[u8]>::first_chunk);
    time.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
