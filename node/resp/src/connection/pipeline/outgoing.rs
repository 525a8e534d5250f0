//! Passes the requests of a pipeline to the service, in as few requests as possible.
//!
//! The requests for different ranges are bundled, so that they share one call to each other node (`Service::bundle`).

use super::Pipeline;
use crate::connection::batch;
use crate::connection::group_order::{GroupOrder, QueuedRequest};
use crate::dispatch;
use crate::limits::{BATCH_COMMANDS_MAX, JOINED_BYTES_MAX};
use crate::long_work::{self, SHORT_BYTES_MAX};
use flotilla_service::Kind;
use multiraft::{Outcome, Ticket};
use std::vec::Drain;

impl Pipeline {
    /// Submits the requests that have become ready. Call it after all answers and commands that have arrived.
    pub(crate) fn flush(&mut self) {
        let bytes: usize = self.outgoing.iter().map(|next| next.request.payload.len()).sum();
        let is_costly = |next: &QueuedRequest| (JOINED_BYTES_MAX..usize::MAX).contains(&next.claim.weight);
        let is_long = bytes > SHORT_BYTES_MAX || self.outgoing.iter().any(is_costly);
        long_work::run(is_long, || {
            // The sort is stable, so the requests to each group keep their order.
            self.outgoing.sort_by_key(|next| next.claim.group);
            self.recall_writes();
            // A bundle leaves after its last request was submitted, so long work would delay the first ones.
            if !is_long && self.spans_groups() {
                let service = self.service.clone();
                service.bundle(Box::new(|| self.submit_outgoing(true)));
            } else {
                self.submit_outgoing(false);
            }
        });
    }

    /// Returns `true` if the outgoing requests have more than one group.
    fn spans_groups(&self) -> bool {
        let mut pairs = self.outgoing.windows(2);
        pairs.any(|pair| pair[0].claim.group != pair[1].claim.group)
    }

    fn submit_outgoing(&mut self, is_bundled: bool) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        let mut left = outgoing.drain(..);
        while !left.as_slice().is_empty() {
            let length = batch::length(left.as_slice(), self.usual).max(1);
            if is_bundled && self.overlaps_other_read(&left.as_slice()[..length]) {
                // `GroupOrder::arrive` trusts that two reads of one key are answered in the order in which they ran,
                // but a bundle can hold back the older value. Alone in a nested bundle, the read gets its own call.
                let service = self.service.clone();
                service.bundle(Box::new(|| self.submit_next(&mut left, length)));
            } else {
                self.submit_next(&mut left, length);
            }
        }
        drop(left);
        outgoing.shrink_to(BATCH_COMMANDS_MAX);
        self.outgoing = outgoing;
    }

    /// Returns `true` if the `members` of one request are reads, and another outstanding read may have one of their keys.
    fn overlaps_other_read(&self, members: &[QueuedRequest]) -> bool {
        let claim = &members[0].claim;
        let overlaps = |order: &GroupOrder| order.overlaps_other_read(members);
        claim.kind == Kind::Read && self.orders.get(&claim.group).is_some_and(overlaps)
    }

    /// Submits the first `length` requests of `left` as one request.
    fn submit_next(&mut self, left: &mut Drain<'_, QueuedRequest>, length: usize) {
        if length > 1 {
            self.submit_batch(left.by_ref().take(length).collect());
        } else if let Some(next) = left.next() {
            self.submit_single(next);
        }
    }

    /// Joins the outgoing writes to each group with the requests that wait for them, which saves those a round trip.
    fn recall_writes(&mut self) {
        let mut end = self.outgoing.len();
        while let Some(last) = self.outgoing[..end].last() {
            let group = last.claim.group;
            let start = self.outgoing[..end].partition_point(|next| next.claim.group < group);
            if let Some(order) = self.orders.get_mut(&group)
                && order.may_recall(&self.outgoing[start..end])
            {
                let recalled: Vec<_> = self.outgoing.drain(start..end).collect();
                for write in &recalled {
                    order.leave(write.number, &write.claim);
                    self.under_way -= 1;
                    self.expected -= write.claim.answer_bytes;
                }
                order.put_back(recalled);
                let ready = order.next(self.usual, &self.join_limit);
                self.submit_ready(ready, end - start);
                self.submit_waiting();
            }
            end = start;
        }
    }

    fn submit_single(&self, next: QueuedRequest) {
        let QueuedRequest {
            number,
            claim,
            request,
            ..
        } = next;
        let may_discard = self.assured != Some(number) && claim.answer_bytes > 0 && claim.kind == Kind::Read;
        let slot = &self.slots[self.position(number)];
        let origin = self.origin(slot.format, slot.is_whole());
        if let Some(ticket) = self.unless_refused(self.ticket(number, may_discard)) {
            dispatch::submit(&self.node, origin, request, claim.cost, ticket);
        }
    }

    fn submit_batch(&mut self, members: Vec<QueuedRequest>) {
        let number = members[0].number;
        let request = batch::request(&*self.service, &members);
        let origin = self.origin(self.slots[self.position(number)].format, false);
        let ticket = self.ticket(number, request.kind == Kind::Read);
        self.batches.insert(number, members);
        if let Some(ticket) = self.unless_refused(ticket) {
            dispatch::submit(&self.node, origin, request, 0, ticket);
        }
    }

    fn ticket(&self, number: u64, may_discard: bool) -> Ticket {
        let sink = if may_discard {
            self.discarding_sink.clone()
        } else {
            self.sink.clone()
        };
        Ticket { sink, number }
    }

    /// Handles the outcome of a batch. Each member either gets its own outcome or is sent again individually.
    pub(super) fn on_batch(&mut self, members: Vec<QueuedRequest>, outcome: Outcome) {
        let outcomes = batch::outcomes(members[0].claim.kind, outcome);
        for (member, outcome) in members.into_iter().zip(outcomes) {
            match outcome {
                Some(outcome) => self.on_single(member.number, outcome),
                None => self.outgoing.push(QueuedRequest {
                    joins: false,
                    ..member
                }),
            }
        }
    }
}
