//! A read or a write, together with the facts about its payload that decide how it is sent.
//!
//! The keys are listed only when the router first needs to know whether the request spans ranges, so a request
//! for one key allocates nothing here. Only the extent of the keys is kept, because their list can take many
//! times the memory of the payload. The extent does not depend on the routes, so it stays valid after a split.

use super::{Kind, Target, step_of};
use bytes::Bytes;
use flotilla_kv::Step;
use flotilla_kv::description::{Description, PayloadForm};
use flotilla_kv::limits::PARTICIPANT_KEYS_MAX;
use flotilla_kv::txn::footprint::{Footprint, KeyExtent};
use multiraft::GroupId;
use std::sync::Arc;
use std::time::Duration;

/// A read or a write for one range or group.
///
/// [`Request::new`] describes the payload once. For another kind or payload, create a new request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The key or group to which the request is routed.
    pub target: Target,
    /// Whether the request is a read or a write.
    pub kind: Kind,
    /// The encoded query or command for the state machine.
    pub payload: Bytes,
    /// The time limit for the request. When it expires, a read is rejected, and a write that may have been
    /// proposed gets the outcome `Unknown`.
    pub timeout: Duration,
    /// The work that the request causes, if its gateway has estimated that. A request without an estimate is never
    /// combined with others, and never runs as a program because of its cost.
    pub estimate: Option<Estimate>,
    /// The maximum size of the answer in bytes, for which the gateway reserves memory. It is 0 for a short answer.
    pub answer_bytes: usize,
    /// The group that served the key when the gateway built the request, or `GroupId::META` if that is unknown. The
    /// gateway combines requests by it, but a request on its own follows `target`.
    pub group: GroupId,
    /// Whether the keys lay in several groups then, or are not known yet, as for a SORT with a pattern.
    pub may_span_ranges: bool,
    /// Whether the request reads or writes a value that is too long for a range's answer or log entry.
    pub needs_program: bool,
    pub(crate) description: Description,
    /// The extent of the keys, once they have been listed.
    pub(super) extent: Option<Arc<KeyExtent>>,
}

/// The work that a request causes in its range.
#[derive(Clone, Copy, Debug, Default)]
pub struct Estimate {
    /// The number of bytes that the request can add to the state.
    pub growth: u64,
    /// The time for which the request holds its worker (`flotilla_kv::cost`).
    pub cost: u64,
}

impl Estimate {
    /// Returns the estimate for both requests together.
    #[must_use]
    pub fn plus(self, other: Estimate) -> Estimate {
        Estimate {
            growth: self.growth.saturating_add(other.growth),
            cost: self.cost.saturating_add(other.cost),
        }
    }
}

impl Request {
    /// Creates a request, and describes its payload.
    #[inline]
    pub fn new(target: Target, kind: Kind, payload: Bytes, timeout: Duration) -> Request {
        Request {
            description: Description::of(step_of(kind, &payload)),
            extent: None,
            estimate: None,
            answer_bytes: 0,
            group: GroupId::META,
            may_span_ranges: false,
            needs_program: false,
            target,
            kind,
            payload,
            timeout,
        }
    }

    /// Creates a request for keys that `group` serves. It gets its timeout when it leaves its connection's queue.
    #[inline]
    pub fn in_group(group: GroupId, target: Target, kind: Kind, payload: Bytes) -> Request {
        Request {
            group,
            ..Request::new(target, kind, payload, Duration::ZERO)
        }
    }

    /// Returns the request with this `timeout`.
    #[inline]
    pub fn with_timeout(self, timeout: Duration) -> Request {
        Request { timeout, ..self }
    }

    /// Returns the request with this maximum size of its answer.
    #[inline]
    pub fn with_answer_bytes(self, answer_bytes: usize) -> Request {
        Request { answer_bytes, ..self }
    }

    /// Returns the estimated cost, or 0 if there is no estimate.
    #[inline]
    pub fn cost(&self) -> u64 {
        self.estimate.map_or(0, |estimate| estimate.cost)
    }

    /// Returns the key by which the request is routed.
    ///
    /// # Panics
    ///
    /// Panics if the request is addressed to a group.
    #[inline]
    pub fn routing_key(&self) -> &Bytes {
        match &self.target {
            Target::Key(key) | Target::Keys(key) => key,
            Target::Group(_) | Target::Batch { .. } => panic!("a request to a group has no routing key"),
        }
    }

    /// Returns the payload together with its kind.
    #[inline]
    pub fn step(&self) -> Step<'_> {
        step_of(self.kind, &self.payload)
    }

    /// Returns the type of the payload.
    pub(crate) fn form(&self) -> PayloadForm {
        self.description.form
    }

    /// Decodes and returns the keys of the request, and keeps their extent.
    pub(crate) fn list_keys(&mut self) -> Footprint {
        let keys = Footprint::of_request(self.step());
        self.extent = Some(Arc::new(keys.extent()));
        keys
    }

    /// Returns the number of distinct keys, or 0 if they have not been listed.
    pub(crate) fn key_count(&self) -> usize {
        self.extent.as_ref().map_or(0, |extent| extent.count)
    }

    /// Returns `true` if the request is atomic, and its listed keys lie in several ranges under the routes
    /// `group_of`.
    pub(crate) fn spans_ranges(&self, group_of: impl Fn(&[u8]) -> GroupId) -> bool {
        let extent = self.extent.as_ref();
        self.target.is_atomic() && extent.is_some_and(|extent| extent.spans_ranges(group_of))
    }

    /// Returns `true` if the request must run as a transaction under the routes `group_of`. The router asks
    /// before each attempt, because a range may split meanwhile.
    pub(crate) fn needs_participants(&mut self, group_of: impl Fn(&[u8]) -> GroupId) -> bool {
        if !self.target.is_atomic() {
            return false;
        }
        // A range may answer a `MultiGet` for only some of its keys, so even one range needs locks.
        if self.form().is_multi_get() {
            return true;
        }
        if self.extent.is_none() {
            self.list_keys();
        }
        self.key_count() > PARTICIPANT_KEYS_MAX || self.spans_ranges(group_of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_kv::{KeyCommand, MultiGet, Slice};

    fn delete(target: fn(Bytes) -> Target, names: &[String]) -> Request {
        let keys = names.iter().map(|name| Slice(name.as_bytes())).collect();
        let payload = KeyCommand::Delete { keys }.encode();
        Request::new(
            target(names[0].clone().into()),
            Kind::Write,
            payload,
            Duration::ZERO,
        )
    }

    fn split_at_m(key: &[u8]) -> GroupId {
        GroupId(if key[0] < b'm' { 2 } else { 3 })
    }

    #[test]
    fn keys_are_listed_once_and_only_for_atomic_requests() {
        let names = ["b", "z", "a"].map(String::from);
        let mut divisible = delete(Target::Key, &names);
        assert!(!divisible.needs_participants(split_at_m));
        assert!(divisible.extent.is_none());

        let mut atomic = delete(Target::Keys, &names);
        assert!(!atomic.needs_participants(|_| GroupId(2)));
        // A second listing would find no keys.
        atomic.payload = Bytes::new();
        assert!(atomic.needs_participants(split_at_m));
    }

    #[test]
    fn too_many_distinct_keys_need_participants_within_one_range() {
        let mut names: Vec<String> = (0..=PARTICIPANT_KEYS_MAX).map(|key| key.to_string()).collect();
        assert!(delete(Target::Keys, &names).needs_participants(split_at_m));
        names[0] = String::from("1");
        assert!(!delete(Target::Keys, &names).needs_participants(split_at_m));
    }

    #[test]
    fn a_long_read_is_repeated_as_a_transaction_even_within_one_range() {
        let read = MultiGet {
            keys: vec![Slice(b"a")],
            values: true,
        };
        for (target, payload, is_transaction) in [
            (Target::Keys("a".into()), read.encode(), true),
            (Target::Key("a".into()), read.encode(), false),
            (Target::Key("a".into()), read.encode_dated(), false),
        ] {
            let mut request = Request::new(target, Kind::Read, payload, Duration::ZERO);
            assert_eq!(request.needs_participants(split_at_m), is_transaction);
        }
    }
}
