//! Decides whether a client's request runs as a program. ARCHITECTURE.md draws the choice.
//!
//! The choice is made once for each request. It cannot know the stored data, so a request still becomes a program
//! if its range answers `NeedsProgram` (`service/submission.rs`).

use crate::long_work;
use crate::service::{Kind, Request};
use bytes::Bytes;
use flotilla_kv::cost::{COST_MAX, is_cheaper_as_program};
use flotilla_kv::description::{Involvement, ReadingSteps};
use flotilla_kv::limits::TRANSACTION_KEYS_MAX;
use multiraft::GroupId;

/// The way in which a request runs. A program has the keys of its request, in ascending order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// The request goes to its ranges, as one read, one log entry or a transaction.
    Ranges,
    /// This node computes the request from fetched rows, and installs the changes.
    Program(Vec<Bytes>),
    /// The request runs as a program if it stays within the limits of one, and otherwise goes to its ranges.
    ProgramIfPossible(Vec<Bytes>),
}

/// Returns the way of a request under the routes `group_of`. `wants_events` says
/// whether some client listens to the keyspace events of commands.
pub(crate) fn choose(request: &mut Request, wants_events: bool, group_of: impl Fn(&[u8]) -> GroupId) -> Way {
    if request.needs_program {
        return Way::Program(request.list_keys().keys().cloned().collect());
    }
    let cost = request.cost();
    let collections = request.description.collections;
    let is_write = request.kind == Kind::Write;
    // A program spares its range no work on a read of strings, because it must read the same keys. The sender of a
    // request to a group separates its commands instead.
    let is_heavy = cost > COST_MAX
        && request.target.group().is_none()
        && (is_write || collections == Involvement::Reads);
    // A `MultiGet` reads only strings, and may have very many keys.
    let may_span_ranges = request.target.is_atomic() && !request.form().is_multi_get();
    // A program checks its reads without locks, and usually without a log entry.
    let is_reading_transaction =
        request.description.reading_steps == ReadingSteps::All && request.target.group().is_none();
    if !is_heavy && !may_span_ranges && !is_reading_transaction {
        return Way::Ranges;
    }
    long_work::run(is_heavy, || {
        let keys = request.list_keys();
        let count = request.key_count();
        let spans_ranges = request.spans_ranges(group_of);
        // The lock of a transaction returns only the head of a collection.
        if spans_ranges && collections >= Involvement::Reads {
            return Way::Program(keys.keys().cloned().collect());
        }
        let is_costly = is_heavy && is_cheaper_as_program(cost, count);
        // The ranges of a transaction only install its results, so they cannot report the events of its commands.
        let has_events = wants_events && spans_ranges && is_write;
        // Only a range can run DBSIZE or KEYS as a step of a transaction.
        let reads_named_keys = is_reading_transaction && !keys.has_spans();
        if (is_costly || has_events || reads_named_keys) && count <= TRANSACTION_KEYS_MAX {
            return Way::ProgramIfPossible(keys.keys().cloned().collect());
        }
        Way::Ranges
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{Estimate, Target};
    use flotilla_kv::{KeyCommand, Slice};
    use std::time::Duration;

    /// Returns the choices without and with keyspace events for an atomic write. A range ends before `m`.
    fn ways(names: &[Bytes], collections: Involvement, cost: u64) -> [Way; 2] {
        let keys = names.iter().map(|name| Slice(name)).collect();
        let payload = KeyCommand::Delete { keys }.encode();
        let mut request = Request::new(
            Target::Keys(names[0].clone()),
            Kind::Write,
            payload,
            Duration::ZERO,
        );
        request.description.collections = collections;
        request.estimate = Some(Estimate { growth: 0, cost });
        let group_of = |key: &[u8]| GroupId(if key[0] < b'm' { 2 } else { 3 });
        [false, true].map(|wants_events| choose(&mut request, wants_events, group_of))
    }

    #[test]
    fn only_collections_cost_and_events_make_a_write_a_program() {
        let local = ["a", "b"].map(Bytes::from);
        let spanning = ["a", "z"].map(Bytes::from);
        assert_eq!(ways(&local, Involvement::Writes, 0), [Way::Ranges, Way::Ranges]);
        assert_eq!(
            ways(&spanning, Involvement::None, 0),
            [Way::Ranges, Way::ProgramIfPossible(spanning.to_vec())]
        );
        assert_eq!(
            ways(&spanning, Involvement::Writes, 0),
            [(); 2].map(|()| Way::Program(spanning.to_vec()))
        );
        assert_eq!(
            ways(&local, Involvement::None, u64::MAX),
            [(); 2].map(|()| Way::ProgramIfPossible(local.to_vec()))
        );
        let many: Vec<Bytes> = (0..=TRANSACTION_KEYS_MAX)
            .map(|key| key.to_string().into())
            .collect();
        assert_eq!(
            ways(&many, Involvement::None, u64::MAX),
            [Way::Ranges, Way::Ranges]
        );
    }
}
