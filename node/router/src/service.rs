//! The interface through which requests reach the cluster.
//!
//! A caller submits an encoded command or query of `flotilla_kv` to a [`Service`], as a [`Request`] with a ticket.
//! The service answers every ticket with exactly one outcome, so its callers know nothing about Raft, leaders or
//! other nodes. A [`Submission`] adds a [mark](marker) or a fallback to a request. [`delegation`] passes the
//! scripts of other nodes to this node's programs.
//!
//! In the server, `requests::Requests` implements the trait, and does the routing, forwarding and retries. The
//! tests of the gateway use ranges in memory instead.

pub mod delegation;
pub mod marker;
mod request;
mod submission;
mod tickets;

pub use request::{Estimate, Request};
pub use submission::Submission;
pub(crate) use submission::{Fallback, RetryPlan};
pub use tickets::{Joiner, callback_ticket, is_wanted, joined_tickets, oneshot_ticket, withdrawable_ticket};

use bytes::Bytes;
use flotilla_kv::{Query, Slice, Step};
use flotilla_range::journal::Journal;
use flotilla_range::view::RangeRoute;
use multiraft::{GroupId, NodeId, Outcome, Term, Ticket};
use smallvec::SmallVec;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The destination of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The range that holds this user key when the request runs. If a request names several keys that may lie
    /// in different ranges, it is divided into parts and their answers are combined.
    Key(Bytes),
    /// All keys that the request names, wherever they lie. The request is strictly serializable, and runs as
    /// a transaction if it spans ranges. It must name no span. The variant holds the request's routing key.
    Keys(Bytes),
    /// A specific Raft group, whichever keys it holds.
    Group(GroupId),
    /// A specific group, for a request that combines pipelined commands. It is answered with `Locked` or `WrongRange`
    /// long before its timeout if a key stays locked or has moved, so that one command does not make the others fail.
    Batch {
        /// The group that serves the keys.
        group: GroupId,
        /// The number of commands, for the metrics.
        commands: u64,
        /// Whether the commands belong to several clients. The request then waits for no lock and no reservation. It
        /// needs `ATOMIC_LEVEL`.
        is_shared: bool,
    },
}

impl Target {
    /// Returns `true` if the request must stay atomic when its keys lie in several ranges.
    pub fn is_atomic(&self) -> bool {
        matches!(self, Target::Keys(_))
    }

    /// Returns `true` if the request may wait for a lock or a reservation.
    pub fn waits(&self) -> bool {
        !matches!(self, Target::Batch { is_shared: true, .. })
    }

    /// Returns the group, unless the request is routed by a key.
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Target::Key(_) | Target::Keys(_) => None,
            Target::Group(group) | Target::Batch { group, .. } => Some(*group),
        }
    }

    /// Returns the group to which the request goes under the routes `group_of`.
    #[inline]
    pub fn resolve(&self, group_of: impl FnOnce(&[u8]) -> GroupId) -> GroupId {
        match self {
            Target::Key(key) | Target::Keys(key) => group_of(key),
            Target::Group(group) | Target::Batch { group, .. } => *group,
        }
    }

    /// Returns the number of commands for which the request counts in the metrics.
    pub fn commands(&self) -> u64 {
        match self {
            Target::Batch { commands, .. } => *commands,
            _ => 1,
        }
    }
}

/// Whether a request may change state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A linearizable read. The payload is an encoded `flotilla_kv::Query`.
    Read,
    /// A write, which is proposed to the Raft log. The payload is an encoded `flotilla_kv::Command`.
    Write,
}

/// Returns a request in the form in which it is a step of a transaction or a program.
pub fn step_of(kind: Kind, payload: &[u8]) -> Step<'_> {
    match kind {
        Kind::Read => Step::Read(Slice(payload)),
        Kind::Write => Step::Write(Slice(payload)),
    }
}

/// The identity of a client, as the slow log and `top` show it to an operator.
pub trait Caller: Send + Sync {
    /// Returns the client's remote address.
    fn address(&self) -> SocketAddr;
    /// Returns the name that the client has set, or the name in its certificate. It may be empty.
    fn name(&self) -> String;
    /// Returns `true` if the client wants no invalidations for its own writes, which then need marks.
    fn skips_own_writes(&self) -> bool {
        false
    }
    /// Notes that a write of the client has this `number` in its mark. Journals report its changes under that number.
    fn note_write(&self, _number: u64) {}
}

/// The client command from which a request originates. It is recorded in the slow log, and does not affect
/// how the request runs.
#[derive(Clone, Default)]
pub struct Source {
    /// The command's name in the client's protocol.
    pub command: &'static str,
    /// The client, or `None` if the request did not come from a client of this node.
    pub client: Option<Arc<dyn Caller>>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.command)
    }
}

/// A function that encodes a long answer as the reply to its client, so that the connection's thread only copies it.
pub type Render = fn(Bytes) -> Bytes;

/// The connection of a request, as far as it matters if the request runs as a program.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    /// The ID of the connection. Its programs take effect in the order of their submission.
    pub id: u64,
    /// The function that the program's thread applies to the answer, if that answer is the whole reply.
    pub render: Option<Render>,
    /// Whether the client uses the native protocol, whose responses cannot hold every answer.
    pub is_native: bool,
}

/// The command and the connection to which a client's request belongs.
pub struct Origin {
    /// The command, for the slow log.
    pub source: Source,
    /// The connection.
    pub connection: Connection,
}

/// The state of one key, as a leased read has found it.
pub struct LeasedHead {
    /// The key's row, or `None` if the key does not exist.
    pub row: Option<Bytes>,
    /// The time of the key's range, in milliseconds since 1970.
    pub time: u64,
    /// The leadership that must be [confirmed](Service::confirm) before the row or the time counts as current, if any.
    pub unconfirmed: Option<LeaderTerm>,
}

/// A term in which this node has led a group, as far as it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderTerm {
    /// The group.
    pub group: GroupId,
    /// The term.
    pub term: Term,
}

/// The reads that a caller has evaluated on its own thread since its last call of [`Service::finish_reads`].
#[derive(Default)]
pub struct DirectReads {
    /// The leaderships that must be confirmed before the answers may leave.
    pub unconfirmed: SmallVec<LeaderTerm, 2>,
    /// The number of commands.
    pub count: u64,
    /// The number of rows that the latest command has accessed, or 0 if it reads only whole strings.
    pub rows: usize,
    /// The start, the group and a key of the first read, for the metrics and the slow log.
    pub(crate) first: Option<(Instant, GroupId, SmallVec<u8, 64>)>,
}

/// The maximum size of a message between the gateways of two nodes, and of its response, in bytes.
pub const PEER_MESSAGE_BYTES_MAX: usize = 12 << 20;

/// The callback that gets the response to a message between gateways, or `None` if there is none. It must not block.
pub type Respond = Box<dyn FnOnce(Option<Bytes>) + Send>;

/// The function that handles the messages from the gateways of other nodes. It must not block.
pub type Listener = Box<dyn Fn(Bytes, Respond) + Send + Sync>;

/// The handle through which gateways submit requests to the cluster. It is cheap to share, and submitting
/// never blocks.
pub trait Service: Send + Sync {
    /// Submits a request. The ticket is answered exactly once, with the state machine's encoded answer, a
    /// rejection or `Unknown`. That may happen before this call returns.
    fn submit(&self, request: Request, ticket: Ticket);
    /// Submits a request as `submit` does, and attributes it to a client's command in the slow log.
    fn submit_for(&self, source: Source, request: Request, ticket: Ticket) {
        let _ = source;
        self.submit(request, ticket);
    }
    /// Submits a request as `submit_for` does, and follows the plan of `submission` when it has an outcome.
    fn submit_with_retries(&self, submission: Submission) {
        let (source, request, ticket) = submission.into_attempt();
        self.submit_for(source, request, ticket);
    }
    /// Returns the answer to `query` if this thread can evaluate it at once, and it is short and no failure. The read
    /// is then added to `reads`. After `None`, the caller submits the query.
    fn try_read(&self, query: &Query<'_>, reads: &mut DirectReads) -> Option<Bytes> {
        let _ = (query, reads);
        None
    }
    /// Returns the answer to a `Query::Get` of each of `keys` at one moment, as `try_read` does for one query. The keys
    /// may lie in any ranges.
    fn try_gets(&self, keys: &[Slice<'_>], reads: &mut DirectReads) -> Option<Vec<Bytes>> {
        let _ = (keys, reads);
        None
    }
    /// Counts `reads`, whose answers have `bytes` bytes. If some are unconfirmed, the caller must hold all answers back
    /// until `ticket` gets an empty answer, and must submit the queries after a refusal. Otherwise the ticket is dropped.
    fn finish_reads(&self, source: Source, reads: DirectReads, bytes: usize, ticket: Ticket) {
        let _ = (source, reads, bytes, ticket);
    }
    /// Returns the row of `key` as `Query::Heads` would, if this thread can read it at once and no program has
    /// reserved the key. After `None`, the caller submits the query.
    fn try_head(&self, key: &[u8]) -> Option<LeasedHead> {
        let _ = key;
        None
    }
    /// Answers `ticket` with an empty answer if the reads that were evaluated under `leader` before this call were
    /// current. A refusal means that the caller must repeat them.
    fn confirm(&self, leader: LeaderTerm, ticket: Ticket) {
        let _ = leader;
        ticket.answer(Outcome::Refused(multiraft::Refusal::NotLeader(None)));
    }
    /// Returns `true` if another node is known to lead `group`.
    fn is_led_elsewhere(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// Returns the group that serves `key` according to the current route table. Use it to batch the keys of
    /// one command by group.
    fn group_of(&self, key: &[u8]) -> GroupId;
    /// Returns all ranges of the current route table in key order. Together they cover every key.
    fn ranges(&self) -> Vec<RangeRoute>;
    /// Returns a version of the route table, which changes whenever the result of `group_of` changes for some
    /// key.
    fn layout(&self) -> u64;
    /// Returns `true` if this node has the only replica of `group`, according to the current route table.
    fn has_only_replica(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// Returns the number of followers that are guaranteed to hold a write once it is acknowledged, in any
    /// range.
    fn certain_followers(&self) -> usize {
        0
    }
    /// Returns `true` if all nodes of the cluster have the feature level `level`, so commands of that level
    /// may be sent. A node needs a few seconds after its start to find that out.
    fn allows(&self, level: u16) -> bool {
        let _ = level;
        true
    }
    /// Returns `true` if a write of this node to the range of `key` has ended as unknown, and the range has answered no
    /// later write. Only another write then ensures that the first one takes effect before it or never.
    fn has_unsettled_write(&self, key: &[u8]) -> bool {
        let _ = key;
        false
    }
    /// Returns the journal of the ranges that this node leads, if it keeps one.
    fn journal(&self) -> Option<&Journal> {
        None
    }

    /// Returns the time since 1970 by which this node expires keys, which is its wall clock corrected by those
    /// of the other nodes. Returns `None` while a node that has just started waits for their clocks.
    fn time(&self) -> Option<Duration> {
        std::time::UNIX_EPOCH.elapsed().ok()
    }

    /// Returns the ID of this node.
    fn node(&self) -> NodeId {
        NodeId(1)
    }
    /// Returns the number of this node's start. A later start has a higher number.
    fn incarnation(&self) -> u64 {
        1
    }
    /// Returns the other nodes of the cluster. The list includes nodes without a direct link, because a relay may
    /// reach them.
    fn peers(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Sends `message` to the listener of the node `to`. The message arrives at most
    /// once. `done` runs at once if the node is known to be unreachable, but the call has no timeout.
    fn call_peer(&self, to: NodeId, message: Bytes, done: Respond) {
        let _ = (to, message);
        done(None);
    }
    /// Installs this node's only listener for the messages of `call_peer`.
    fn listen(&self, listener: Listener) {
        drop(listener);
    }
    /// Installs this node's only receiver of the programs that other nodes delegate to it.
    fn accept_delegations(&self, receiver: delegation::Receiver) {
        drop(receiver);
    }
}

/// Submits a request and waits for its outcome, which is unknown if the ticket is dropped without one.
pub async fn ask(service: &Arc<dyn Service>, request: Request) -> Outcome {
    let (ticket, answer) = oneshot_ticket();
    service.submit(request, ticket);
    answer.await.unwrap_or(Outcome::Unknown)
}

/// Sends `message` to the gateway of the node `to`, and waits for its response without a timeout.
pub async fn ask_peer(service: &dyn Service, to: NodeId, message: Bytes) -> Option<Bytes> {
    let (sender, response) = oneshot::channel();
    service.call_peer(to, message, Box::new(|response| drop(sender.send(response))));
    response.await.ok()?
}
