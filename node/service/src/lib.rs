//! The seam between gateways and the cluster: a gateway hands over a request with a ticket and gets one outcome.
//! Implemented by `requests::Requests` (routing, forwarding, retries) and, for gateway tests, by one in-memory group.

pub mod slow;
pub mod top;

use bytes::Bytes;
use multiraft::{AnswerSink, GroupId, Outcome, Ticket};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// Whom a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The range that holds this user key, whichever that is by then: what names several keys that need not share a range
    /// is cut into parts and its answers put together.
    Key(Bytes),
    /// This group, whatever it holds.
    Group(GroupId),
}

/// Whether a request may change state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `payload` is an encoded `kv::Query`: a linearizable read.
    Read,
    /// `payload` is an encoded `kv::Command`: a proposal.
    Write,
}

/// One request to one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Whom it is for.
    pub target: Target,
    /// Read or write.
    pub kind: Kind,
    /// For the state machine.
    pub payload: Bytes,
    /// Give up after this long: a read is then refused, a write that may have been proposed is `Unknown`.
    pub timeout: Duration,
}

/// A client, for whoever names it to an operator.
pub trait Caller: Send + Sync {
    /// Where it called from.
    fn address(&self) -> SocketAddr;
    /// What it or its certificate calls it; may be empty.
    fn name(&self) -> String;
}

/// What a request is part of, for the slow log. It changes nothing of what is done.
#[derive(Clone, Default)]
pub struct Source {
    /// As the client's protocol names it.
    pub command: &'static str,
    /// None: no client of this node.
    pub client: Option<Arc<dyn Caller>>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.command)
    }
}

/// A range as routing sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRoute {
    /// The group that serves it.
    pub group: GroupId,
    /// First key, included.
    pub start: Bytes,
    /// First key after it; None: to the end of the key space.
    pub end: Option<Bytes>,
}

/// Takes requests. Cheap to share; never blocks.
pub trait Service: Send + Sync {
    /// Hands over a request; the ticket is answered exactly once with kv's encoded answer, a refusal or `Unknown`.
    fn submit(&self, request: Request, ticket: Ticket);
    /// The same for a client's command.
    fn submit_for(&self, source: Source, request: Request, ticket: Ticket) {
        let _ = source;
        self.submit(request, ticket);
    }
    /// The group that serves this user key, as far as is known now. Use it to batch keys of one command by group.
    fn group_of(&self, key: &[u8]) -> GroupId;
    /// All ranges in key order, as far as is known now; together they hold every key.
    fn ranges(&self) -> Vec<RangeRoute>;
    /// Changes when `group_of` does for some key.
    fn layout(&self) -> u64;
    /// How many followers of its range have a write for certain once it is answered, whichever range that is.
    fn certain_followers(&self) -> usize {
        0
    }
    /// Whether commands may be sent that need these rules, because all nodes of the cluster apply them alike. Ask it only for one
    /// that is sent then: from the first yes on, nodes with older rules are kept out. That once, it waits for the disk.
    fn allows(&self, rules: u16) -> bool {
        let _ = rules;
        true
    }
}

/// One answer for one waiter.
struct Once(Mutex<Option<oneshot::Sender<Outcome>>>);

impl AnswerSink for Once {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let waiter = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(waiter) = waiter {
            // It may have stopped waiting.
            let _ = waiter.send(outcome);
        }
    }
}

/// Hands over a request and waits for its outcome.
pub async fn ask(service: &Arc<dyn Service>, request: Request) -> Option<Outcome> {
    let (waiter, answer) = oneshot::channel();
    let sink = Arc::new(Once(Mutex::new(Some(waiter))));
    service.submit(request, Ticket { sink, number: 0 });
    answer.await.ok()
}

/// A ticket for an answer that nobody waits for.
pub fn unheard() -> Ticket {
    let sink = Arc::new(Once(Mutex::new(None)));
    Ticket { sink, number: 0 }
}
