//! The types for forwarding a request to another node, and the handling of requests that were forwarded to
//! this node.

use super::fence::{self, Tenure};
use super::limits::WHOLE_BYTES_MAX;
use super::open::{LockWait, Place};
use super::timing::RequestPath;
use super::wire::{self, CallResult, Item};
use super::{Shared, locked, met_lock};
use crate::service::{Kind, Source, is_wanted, step_of};
use bytes::Bytes;
use flotilla_kv::Failure;
use flotilla_kv::answer::{failed, is_wrong_range};
use flotilla_kv::description::PayloadForm;
use flotilla_telemetry::metrics::Api;
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, Refusal, Term, Ticket};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The reason why a call to another node failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFailure {
    /// No link to the node is up, so the call was not sent.
    NoLink,
    /// The queue for the node is full, so the call was not sent.
    Full,
    /// No response arrived. The other node may have received the call.
    Lost,
}

/// A callback that runs once with the response to a call, or with its failure. It must not block.
pub type CallCallback = Box<dyn FnOnce(Result<Bytes, CallFailure>) + Send>;
/// A function that sends a request to a node. It never blocks, and may run `CallCallback` before it returns.
pub type Call = Arc<dyn Fn(NodeId, Bytes, CallCallback) + Send + Sync>;
/// A callback that sends the response to a request from another node.
pub type Reply = Box<dyn FnOnce(Bytes) + Send>;

/// Converts the response to a call, or its failure, into a `CallResult`.
pub(super) fn result_of(answered: Result<Bytes, CallFailure>) -> CallResult {
    CallResult::Ended(match answered.map(wire::decode_result) {
        Ok(Some(result)) => return result,
        Ok(None) | Err(CallFailure::Lost) => Outcome::Unknown,
        Err(CallFailure::NoLink) => Outcome::Refused(Refusal::NotLeader(None)),
        Err(CallFailure::Full) => Outcome::Refused(Refusal::Overloaded),
    })
}

/// Returns the source under which the slow log shows a request of another node.
pub(super) fn peer_source(kind: Kind) -> Source {
    Source {
        command: if kind == Kind::Read { "read" } else { "write" },
        client: None,
    }
}

/// A request that another node forwarded and that is in flight on this node.
struct ForwardedRequest {
    reply: Mutex<Option<Reply>>,
    item: Item,
    form: PayloadForm,
    /// The leader's tenure, if the write was rejected because of its fence.
    rejected: OnceLock<Tenure>,
    started: Instant,
    /// The time at which the request met a lock. It then waits in the queue, with a ticket of its own.
    locked_at: Option<Instant>,
    /// The ticket of the batch that has computed the payload, if the request was delegated.
    observer: Option<Ticket>,
    shared: Arc<Shared>,
}

impl Shared {
    /// Passes the request of another node to the runner of programs if it is delegated. Otherwise reads its keys on this thread, or
    /// passes it to its worker.
    pub(super) fn serve_forwarded(&self, item: Item, reply: Reply) {
        match self.delegated_write(&item) {
            Some(write) => self.serve_delegated(&item, &write, reply),
            None => self.read_or_push_forwarded(item, reply),
        }
    }

    /// Passes the request of another node to its worker. An `observer` gets the outcome too, and can withdraw a write.
    pub(super) fn push_forwarded(&self, item: Item, reply: Reply, observer: Option<Ticket>) {
        let form = PayloadForm::of(step_of(item.kind, &item.payload));
        let ticket = ForwardedRequest::ticket(self.arc(), &item, form, reply, observer);
        if !item.waits && self.is_reserved(item.group, &item.payload) {
            return ticket.answer(locked());
        }
        self.push_request(item.group, item.kind, form, item.payload, ticket);
    }

    /// Answers the request of another node without its worker.
    pub(super) fn answer_forwarded(&self, item: &Item, reply: Reply, answer: Bytes) {
        let form = PayloadForm::of(step_of(item.kind, &item.payload));
        ForwardedRequest::ticket(self.arc(), item, form, reply, None).answer(Outcome::Answered(answer));
    }
}

impl ForwardedRequest {
    /// Returns a ticket that sends its outcome back to the forwarding node through `reply`.
    fn ticket(
        shared: Arc<Shared>,
        item: &Item,
        form: PayloadForm,
        reply: Reply,
        observer: Option<Ticket>,
    ) -> Ticket {
        let arrived = ForwardedRequest {
            reply: Mutex::new(Some(reply)),
            item: item.clone(),
            form,
            rejected: OnceLock::new(),
            started: (shared.now)(),
            locked_at: None,
            observer,
            shared,
        };
        let sink = Arc::new(arrived);
        Ticket { sink, number: 0 }
    }

    fn take_reply(&self) -> Reply {
        let reply = self.reply.lock().take();
        reply.expect("a ticket is answered once")
    }

    /// Makes the request wait for the lock that it has met.
    fn wait_for_lock(&self) {
        let waiting = ForwardedRequest {
            reply: Mutex::new(Some(self.take_reply())),
            rejected: OnceLock::new(),
            item: self.item.clone(),
            locked_at: Some((self.shared.now)()),
            observer: self.observer.clone(),
            shared: self.shared.clone(),
            ..*self
        };
        let sink = Arc::new(waiting);
        let request = (self.item.group, self.item.kind, self.item.payload.clone());
        self.shared
            .wait_for_lock(request, Ticket { sink, number: 0 }, None);
    }

    /// Encodes `outcome` for the forwarding node. For `WrongRange` it sends this node's routes, which the
    /// responding replica has already updated.
    fn encode(&self, outcome: &Outcome) -> Bytes {
        match outcome {
            Outcome::Answered(answer) if self.item.group != GroupId::META && is_wrong_range(answer) => {
                let view = &self.shared.view;
                let routes = self.shared.view.routes();
                // A range that was merged away has left the routes, so name the one that holds its first key now.
                let holder = view
                    .of(self.item.group)
                    .map_or(self.item.group, |range| routes.group_of(&range.start));
                wire::encode_moved(routes.around(holder))
            }
            Outcome::Answered(answer) if answer.len() > WHOLE_BYTES_MAX => self.encode_long(answer),
            outcome => wire::encode_outcome(outcome),
        }
    }

    fn encode_long(&self, answer: &Bytes) -> Bytes {
        match (self.shared.post(answer), self.item.kind) {
            (Some(begun), _) => wire::encode_begun(&begun),
            // A read changes nothing and a retry would not help, so report a definite failure.
            (None, Kind::Read) => wire::encode_outcome(&Outcome::Answered(failed(Failure::AnswerTooLong))),
            // An empty reply makes the forwarding node treat the outcome as unknown.
            (None, Kind::Write) => Bytes::new(),
        }
    }
}

impl AnswerSink for ForwardedRequest {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let may_wait = self.item.waits && self.locked_at.is_none() && self.form != PayloadForm::Lock;
        if may_wait && met_lock(self.item.group, &outcome) {
            return self.wait_for_lock();
        }
        let source = peer_source(self.item.kind);
        let way = RequestPath {
            api: Api::Peer,
            commands: 1,
            source: &source,
            kind: self.item.kind,
            payload: &self.item.payload,
            group: self.item.group,
            submitted: self.started,
            dispatched: self.started,
            place: Place::Here,
            lock_wait: self.locked_at.map(LockWait::since),
        };
        // Keep three kinds of call out of the request metrics and the slow log: those that only ask who leads,
        // which have no payload, and those that their sender repeats because of a fence or a lock.
        if !self.item.payload.is_empty()
            && self.rejected.get().is_none()
            && !met_lock(self.item.group, &outcome)
        {
            self.shared.note_end(&way, &outcome);
        }
        let response = match self.rejected.get() {
            Some(tenure) => wire::encode_fenced(*tenure),
            None => self.encode(&outcome),
        };
        let reply = self.take_reply();
        if self.shared.hold.is_active() && self.item.group != GroupId::META {
            self.shared.hold.deliver(move || reply(response));
        } else {
            reply(response);
        }
        if let Some(observer) = self.observer.clone() {
            observer.answer(outcome);
        }
    }

    fn may_propose(&self, _number: u64, term: Term) -> bool {
        if !self.observer.as_ref().is_none_or(is_wanted) {
            return false;
        }
        let is_absorb = fence::is_absorb(&self.item.payload);
        let admitted = self
            .shared
            .admit((self.item.group, term), self.item.fence, is_absorb);
        admitted.map_err(|tenure| self.rejected.set(tenure)).is_ok()
    }
}
