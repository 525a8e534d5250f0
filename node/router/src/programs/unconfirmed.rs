//! Lets the first attempt of a batch fetch rows without waiting for their confirmation.
//!
//! A leader normally confirms each read with a round trip to other nodes. An attempt needs none of them if it commits an
//! `Install`, because that checks the versions of all fetched keys in the log. Any other attempt confirms all its fetches
//! together before it replies, and so does one that depends on its time or on an unchecked read, before its
//! `Install`. If that fails, the next attempt waits for
//! the confirmation of each fetch.
//!
//! This applies to the ranges that this node leads. Other nodes confirm a fetch before they respond.

use super::pending::{PROGRAM_SOURCE, Pending};
use crate::service::{Joiner, LeaderTerm, Request, Service, joined_tickets};
use bytes::Bytes;
use multiraft::{AnswerSink, GroupId, Outcome, Term, Ticket};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The leaderships under which an attempt has read, and which nothing has confirmed since.
#[derive(Clone, Default)]
pub(super) struct UnconfirmedReads(Arc<Mutex<BTreeSet<LeaderTerm>>>);

impl UnconfirmedReads {
    /// Records the leadership of a read on this thread, if that read needs a confirmation.
    pub(super) fn note(&self, leader: Option<LeaderTerm>) {
        self.0.lock().extend(leader);
    }

    /// Submits a read whose confirmation may be deferred, and returns it as a request in flight.
    pub(super) fn submit(&self, service: &dyn Service, request: Request) -> Pending {
        Pending::new(None, |ticket| {
            let reads = self.clone();
            let sink = Arc::new(DeferringSink { reads, ticket });
            service.submit_for(PROGRAM_SOURCE, request, Ticket { sink, number: 0 });
        })
    }

    /// Blocks the thread for at most a round trip, and returns `true` if all reads so far were current.
    pub(super) fn confirm(&self, service: &dyn Service) -> bool {
        let pending = Pending::new(None, |ticket| self.request_confirmation(service, ticket));
        matches!(pending.wait(), Outcome::Answered(_))
    }

    /// Gives `ticket` an answer if all reads so far were current, and another outcome otherwise.
    pub(super) fn request_confirmation(&self, service: &dyn Service, ticket: Ticket) {
        let leaders = std::mem::take(&mut *self.0.lock());
        let outcome = Outcome::Answered(Bytes::new());
        if leaders.is_empty() {
            return ticket.answer(outcome);
        }
        let tickets = joined_tickets(leaders.len(), AllConfirmed { outcome, ticket });
        for (leader, ticket) in leaders.into_iter().zip(tickets) {
            service.confirm(leader, ticket);
        }
    }
}

/// The joint outcome of several confirmations.
struct AllConfirmed {
    outcome: Outcome,
    ticket: Ticket,
}

impl Joiner for AllConfirmed {
    fn add(&mut self, _part: usize, outcome: Outcome) {
        if !matches!(outcome, Outcome::Answered(_)) {
            self.outcome = outcome;
        }
    }

    fn finish(self) {
        self.ticket.answer(self.outcome);
    }
}

/// The sink of a fetch that takes an unconfirmed answer.
struct DeferringSink {
    reads: UnconfirmedReads,
    ticket: Ticket,
}

impl AnswerSink for DeferringSink {
    fn answer(&self, _number: u64, outcome: Outcome) {
        self.ticket.clone().answer(outcome);
    }

    fn may_propose(&self, _number: u64, term: Term) -> bool {
        self.ticket.sink.may_propose(self.ticket.number, term)
    }

    fn defer_confirmation(&self, _number: u64, group: GroupId, term: Term) -> bool {
        self.reads.note(Some(LeaderTerm { group, term }));
        true
    }
}
