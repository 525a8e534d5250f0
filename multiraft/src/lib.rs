//! Many Raft groups in one process. A program begins with the module `node`: a builder, typed state machines, and a handle to each group.
//!
//! Beneath it, `host` runs workers, on threads of their own or on a runtime of the program, and a [`Worker`] takes turns for some of the
//! groups. Everything but those two modules is sans-IO and deterministic: the simulator runs the same turns as production.
//!
//! A turn, in the order in which it happens ([`Worker::turn`]):
//!
//! 1. drain the [`Inbox`]: everything that has happened, by class;
//! 2. read the [`Clock`], after the drain;
//! 3. step the replicas the events are for, and those whose deadline has come;
//! 4. hand each touched group its reads, as one, then its proposals, as one;
//! 5. collect every touched group's `Ready` and fold them: messages into one [`Frame`] per node and lane, writes into
//!    one [`LogBatch`] that carries the frames that may leave only after its fsync;
//! 6. send, submit;
//! 7. apply what is committed, evaluate reads whose index is applied, answer; entries and reads that need the disk wait for a
//!    later turn ([`StateMachine::prepare`], [`StateMachine::try_query`]), and reads may overtake such entries
//!    ([`StateMachine::try_query_ahead`]);
//! 8. if a checkpoint is wanted, freeze: the state machine first, then one row per changed group.
//!
//! ```text
//!   heartbeats of 1,000 groups to node 2 ----+
//!   acknowledgements to node 2 -- (fsync) ---+--> control lane --> one frame
//!   appends of 40 groups to node 2 -------------> entries lane --> one frame
//! ```
//!
//! What others bring: a [`RaftStorage`], a [`RaftNetwork`] and a [`StateMachine`]. The module `testing` has all three in memory,
//! and the suites that every storage and every network must pass.

pub mod bulk;
mod counters;
mod event;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod group;
#[cfg(feature = "host")]
pub mod host;
mod inbox;
pub mod limits;
mod machine;
mod members;
mod neighbours;
mod network;
#[cfg(feature = "node")]
pub mod node;
mod outbox;
pub mod parts;
pub mod receiving;
mod room;
mod shares;
mod shipping;
pub mod snapshot;
mod storage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod timers;
mod types;
mod waiters;
pub mod wire;
mod worker;

pub use bulk::{Bulk, BulkHandle, BulkOutcome, BulkReceiver, BulkSink, BulkSource, NoBulk};
pub use counters::Counters;
pub use event::{Control, Event};
pub use inbox::{Doorbell, Events, Inbox, InboxLimits, InboxSender, SilentBell};
#[allow(deprecated)]
pub use machine::Offspring;
pub use machine::{LoadId, Queried, SplitChild, StateMachine, Unapplied};
pub use neighbours::{Beat, Liveness, Neighbours, Presence, Sight};
pub use network::{Frame, Lane, Outgoing, RaftNetwork};
pub use raft_core::{
    ChangeRefused, Entries, Entry, EntryId, HardState, Index, Instant, Lapse, LeadershipChange, MemberChange,
    Membership, NodeId, Options, Payload, PeerStatus, ReadPolicy, ReplicaId, Restored, RoleKind, Sending,
    Sign, Stamp, Status, Term, WriteId,
};
pub use receiving::{Incoming, Question, Snapshots};
pub use room::{Refusals, Room, Space};
pub use snapshot::{
    SnapshotEvent, SnapshotFailure, SnapshotHead, SnapshotReader, SnapshotStaging, SnapshotWriter, Staged,
};
pub use storage::{
    BatchId, Birth, Completion, CompletionSink, CutId, FetchRequest, GroupRow, GroupWrite, Install, LogBatch,
    RaftStorage, RestoredGroup, Split, StagingId, Tombstone, node_of,
};
pub use types::{AnswerSink, GroupId, Life, Outcome, Refusal, Ticket};
pub use worker::{Clock, Turn, Worker, WorkerOptions};
