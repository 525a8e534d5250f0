//! Chooses the way in which a request reaches its keys. ARCHITECTURE.md draws the choice.

use flotilla_kv::description::Involvement;
use flotilla_service::Kind;

/// The properties of a request that decide its way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Criteria {
    pub(super) kind: Kind,
    pub(super) reach: Reach,
    pub(super) collections: Involvement,
    /// The form of the request, if it repeats an MGET that a write has disturbed (`fanout/reading.rs`).
    pub(super) reread: Option<Reread>,
    /// Whether a program would spare the request's range much work (`flotilla_kv::cost`).
    pub(super) is_costly: bool,
    /// Whether the request has more keys than a program may use.
    pub(super) has_too_many_keys: bool,
}

/// The ranges that a request uses, according to this node's routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The request combines pipelined commands for one group. Its sender handles `NeedsProgram` by separating them.
    Group,
    /// The keys are in one range, or the request need not be atomic across ranges.
    OneRange,
    /// The request is atomic, and its keys are in several ranges.
    SeveralRanges,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reread {
    /// Each range can answer with one response.
    Short,
    /// The values are too large for a transaction.
    Large,
}

/// The way in which a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// The router sends the request to its range, or coordinates a transaction. It chooses between the two at each
    /// attempt (`DescribedRequest::needs_branches`), because a range may split meanwhile.
    Router,
    /// The gateway reads the keys until two passes agree (`quiet_read.rs`).
    Passes,
    /// The gateway computes the request from fetched rows, and installs the changes (`program.rs`).
    Program,
    /// The request runs as a program if it stays within the limits of one, and otherwise goes to its ranges.
    ProgramIfPossible,
}

/// Returns the way of a request. `wants_events` says whether some client listens to the keyspace events of commands.
pub(super) fn choose(request: Criteria, wants_events: bool) -> Way {
    let spans_ranges = request.reach == Reach::SeveralRanges;
    // The ranges of a transaction only install its results, so they cannot report the events of its commands.
    let has_events = wants_events && spans_ranges && request.kind == Kind::Write;
    match request.reread {
        Some(Reread::Short) => Way::Passes,
        Some(Reread::Large) => Way::Program,
        None if request.reach == Reach::Group => Way::Router,
        // A lock returns only the head of a collection.
        None if spans_ranges && request.collections >= Involvement::Reads => Way::Program,
        None if (request.is_costly || has_events) && !request.has_too_many_keys => Way::ProgramIfPossible,
        None => Way::Router,
    }
}

#[test]
fn only_collections_cost_and_events_make_a_write_a_program() {
    let local = Criteria {
        kind: Kind::Write,
        reach: Reach::OneRange,
        collections: Involvement::None,
        reread: None,
        is_costly: false,
        has_too_many_keys: false,
    };
    let collections = Involvement::Writes;
    let spanning = Criteria {
        reach: Reach::SeveralRanges,
        ..local
    };
    let costly = Criteria {
        is_costly: true,
        ..local
    };
    let ways = |request| [false, true].map(|wants_events| choose(request, wants_events));
    assert_eq!(ways(Criteria { collections, ..local }), [Way::Router; 2]);
    assert_eq!(ways(spanning), [Way::Router, Way::ProgramIfPossible]);
    assert_eq!(
        ways(Criteria {
            collections,
            ..spanning
        }),
        [Way::Program; 2]
    );
    assert_eq!(ways(costly), [Way::ProgramIfPossible; 2]);
    assert_eq!(
        ways(Criteria {
            has_too_many_keys: true,
            ..costly
        }),
        [Way::Router; 2]
    );
}
