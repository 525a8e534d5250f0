//! The types for forwarding a request to another node, and the handling of requests that were forwarded to
//! this node.

use super::Shared;
use super::fence::{self, Fence, Tenure};
use super::limits::WHOLE_BYTES_MAX;
use super::open::Place;
use super::timing::Way;
use super::wire::{self, CallResult, Item};
use crate::kv::Failure;
use crate::kv::answer::{failed, is_wrong_range};
use crate::service::{Kind, Source};
use crate::telemetry::metrics::Api;
use bytes::Bytes;
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, Refusal, Term, Ticket};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

/// The reason why a call to another node failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFailed {
    /// No link to the node is up, so the call was not sent.
    NoLink,
    /// The queue for the node is full, so the call was not sent.
    Full,
    /// No response arrived. The other node may have received the call.
    Lost,
}

/// A callback that runs once with the response to a call, or with its failure. It must not block.
pub type Done = Box<dyn FnOnce(Result<Bytes, CallFailed>) + Send>;
/// A function that sends a request to a node. It never blocks, and may run `Done` before it returns.
pub type Call = Arc<dyn Fn(NodeId, Bytes, Done) + Send + Sync>;
/// A callback that sends the response to a request from another node.
pub type Reply = Box<dyn FnOnce(Bytes) + Send>;

/// Converts the response to a call, or its failure, into a `CallResult`.
pub(super) fn result_of(answered: Result<Bytes, CallFailed>) -> CallResult {
    CallResult::Ended(match answered.map(wire::decode_result) {
        Ok(Ok(result)) => return result,
        Ok(Err(wire::Malformed)) | Err(CallFailed::Lost) => Outcome::Unknown,
        Err(CallFailed::NoLink) => Outcome::Refused(Refusal::NotLeader(None)),
        Err(CallFailed::Full) => Outcome::Refused(Refusal::Overloaded),
    })
}

/// A request that another node forwarded and that is in flight on this node.
pub(super) struct Arrived {
    reply: Mutex<Option<Reply>>,
    group: GroupId,
    kind: Kind,
    fence: Option<Fence>,
    /// The leader's tenure, if the write was rejected because of its fence.
    rejected: OnceLock<Tenure>,
    payload: Bytes,
    started: Instant,
    shared: Arc<Shared>,
}

impl Arrived {
    /// Returns a ticket that sends its outcome back to the forwarding node through `reply`.
    pub(super) fn ticket(shared: Arc<Shared>, item: &Item, reply: Reply) -> Ticket {
        let arrived = Arrived {
            reply: Mutex::new(Some(reply)),
            group: item.group,
            kind: item.kind,
            fence: item.fence,
            rejected: OnceLock::new(),
            payload: item.payload.clone(),
            started: (shared.now)(),
            shared,
        };
        let sink = Arc::new(arrived);
        Ticket { sink, number: 0 }
    }

    /// Encodes `outcome` for the forwarding node. For `WrongRange` it sends this node's routes, which the
    /// responding replica has already updated.
    fn encode(&self, outcome: &Outcome) -> Bytes {
        match outcome {
            Outcome::Answered(answer) if self.group != GroupId::META && is_wrong_range(answer) => {
                wire::encode_moved(self.shared.view.routes().around(self.group))
            }
            Outcome::Answered(answer) if answer.len() > WHOLE_BYTES_MAX => self.encode_long(answer),
            outcome => wire::encode_outcome(outcome),
        }
    }

    fn encode_long(&self, answer: &Bytes) -> Bytes {
        match (self.shared.post(answer), self.kind) {
            (Some(begun), _) => wire::encode_begun(&begun),
            // A read changes nothing and a retry would not help, so report a definite failure.
            (None, Kind::Read) => wire::encode_outcome(&Outcome::Answered(failed(Failure::AnswerTooLong))),
            // An empty reply makes the forwarding node treat the outcome as unknown.
            (None, Kind::Write) => Bytes::new(),
        }
    }
}

impl AnswerSink for Arrived {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let source = Source {
            command: if self.kind == Kind::Read { "read" } else { "write" },
            client: None,
        };
        let way = Way {
            api: Api::Peer,
            source: &source,
            kind: self.kind,
            payload: &self.payload,
            group: self.group,
            submitted: self.started,
            dispatched: self.started,
            place: Place::Here,
        };
        // Keep two kinds of call out of the request metrics: those that only ask who leads, which have no
        // payload, and writes that were rejected because of their fence.
        if !self.payload.is_empty() && self.rejected.get().is_none() {
            self.shared.note_end(&way, &outcome);
        }
        let reply = self.reply.lock().unwrap_or_else(PoisonError::into_inner).take();
        let reply = reply.expect("a ticket is answered once");
        reply(match self.rejected.get() {
            Some(tenure) => wire::encode_fenced(*tenure),
            None => self.encode(&outcome),
        });
    }

    fn may_propose(&self, _number: u64, term: Term) -> bool {
        let is_absorb = fence::is_absorb(&self.payload);
        let admitted = self.shared.admit((self.group, term), self.fence, is_absorb);
        admitted.map_err(|tenure| self.rejected.set(tenure)).is_ok()
    }
}
