//! The table of open requests, which are those that were submitted and not yet answered.
//!
//! The thread that removes an entry is responsible for it, so each request is answered exactly once.

use super::limits::{INDEX_BITS, OPEN_PER_SHARD_MAX, SHARD_BITS, SHARDS};
use super::reach::Path;
use crate::service::marker::NextStep;
use crate::service::{Kind, Request, RetryPlan, Source, Submission, is_wanted};
use flotilla_kv::description::PayloadForm;
use flotilla_telemetry::metrics::Api;
use multiraft::{GroupId, NodeId, Refusal, Ticket};
use parking_lot::{Mutex, MutexGuard};
use std::time::Instant;

/// The current location of an open request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The request was refused for this reason, and waits to be retried.
    Waiting(Refusal),
    /// The request is with a worker of this node.
    Here,
    /// The request was forwarded to the given node.
    At(NodeId),
}

/// A request that was submitted and is not yet answered.
pub(super) struct OpenRequest {
    /// The request as it is sent, which is kept for retries.
    pub(super) request: Request,
    /// The ways in which the request may continue when it gets no further attempt.
    pub(super) plan: RetryPlan,
    /// The group to which the request was last routed.
    pub(super) group: GroupId,
    /// The generation of the group's range when the request was routed, or 0 if it is unknown.
    pub(super) generation: u64,
    /// The number of times that the request went to a group that did not hold its key.
    pub(super) moves: u32,
    /// The ticket through which the caller receives the outcome.
    pub(super) ticket: Ticket,
    /// The API through which the request arrived.
    pub(super) api: Api,
    /// The command and the client that the request belongs to, for the slow log.
    pub(super) source: Source,
    /// The time at which the request was submitted.
    pub(super) submitted: Instant,
    /// The time at which the request was last sent to a worker or to another node.
    pub(super) dispatched: Instant,
    /// The time at which the request times out.
    pub(super) deadline: Instant,
    /// The number of refusals so far, which determines the backoff.
    pub(super) refusals: u32,
    /// The current location of the request.
    pub(super) place: Place,
    /// The details of the latest attempt to forward the request.
    pub(super) attempt: Attempt,
    /// Whether the request has followed a leader hint since its last backoff. Only one hint is followed
    /// without a delay.
    pub(super) has_followed: bool,
    /// The number of times that the request was repeated because its path became silent.
    pub(super) reroutes: u8,
    /// The time that the request has spent on locks, if it has met one or is a transaction.
    pub(super) lock_wait: Option<LockWait>,
}

/// The period in which a request waited for locks, for the slow log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockWait {
    pub(super) since: Instant,
    /// The time at which a transaction had all of its locks.
    pub(super) until: Option<Instant>,
}

impl LockWait {
    pub(super) fn since(since: Instant) -> LockWait {
        LockWait { since, until: None }
    }
}

/// The details of one attempt to forward a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempt {
    /// The relay to which the request was sent, if any.
    pub(super) via: Option<NodeId>,
    /// Whether a write was sent without its payload, only to ask for the leader's tenure. Such an attempt has no effect.
    pub(super) is_inquiry: bool,
    /// Whether a different leader of the group has been found since the request was sent.
    pub(super) is_deposed: bool,
    /// Whether the request has gone through this node's queue for locks.
    pub(super) is_queued: bool,
}

impl OpenRequest {
    /// Returns the record of a request that has not been routed yet. Its timeout counts from `submitted`.
    pub(super) fn new(api: Api, submission: Submission, submitted: Instant) -> OpenRequest {
        OpenRequest {
            deadline: submitted + submission.request.timeout,
            request: submission.request,
            plan: submission.plan,
            ticket: submission.ticket,
            source: submission.source,
            api,
            submitted,
            dispatched: submitted,
            group: GroupId::META,
            generation: 0,
            moves: 0,
            refusals: 0,
            place: Place::Here,
            attempt: Attempt::default(),
            has_followed: false,
            reroutes: 0,
            lock_wait: None,
        }
    }

    /// Continues the request or answers its ticket, as its plan has decided with `step`.
    pub(super) fn proceed(self, step: NextStep) {
        let submission = Submission {
            source: self.source,
            request: self.request,
            ticket: self.ticket,
            plan: self.plan,
        };
        submission.proceed(step);
    }

    /// Returns `false` if the caller has withdrawn the request, so that it must get no further attempt.
    pub(super) fn is_wanted(&self) -> bool {
        self.plan.sends_substitute() || is_wanted(&self.ticket)
    }

    /// Returns the path on which the request was forwarded, or `None` if it is on this node.
    pub(super) fn path(&self) -> Option<Path> {
        let via = self.attempt.via;
        match self.place {
            Place::At(to) => Some(Path { to, via }),
            Place::Here | Place::Waiting(_) => None,
        }
    }

    /// Returns `true` if the current attempt changes nothing, so that the request may be sent again without its response.
    pub(super) fn is_repeatable(&self) -> bool {
        self.request.kind == Kind::Read || self.is_away() && self.attempt.is_inquiry
    }

    /// Returns `true` if the request is the `Lock` of a transaction.
    pub(super) fn is_lock(&self) -> bool {
        self.request.form() == PayloadForm::Lock
    }

    fn is_away(&self) -> bool {
        matches!(self.place, Place::At(_))
    }
}

/// The table of all open requests. Each attempt of a request gets a new number, so a late response to an
/// earlier attempt finds no entry.
#[derive(Default)]
pub(super) struct Table {
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Default)]
struct Shard {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The number of requests in this shard that are forwarded to another node.
    away: usize,
}

#[derive(Default)]
struct Slot {
    generation: u32,
    open: Option<OpenRequest>,
}

impl Table {
    /// Adds a request and returns its number. Returns the request as the error if its shard is full.
    pub(super) fn insert(&self, open: OpenRequest) -> Result<u64, Box<OpenRequest>> {
        let shard = open.group.0 as usize % SHARDS;
        self.shard(shard).insert(open).map(|number| number | shard as u64)
    }

    /// Removes and returns a request, or `None` if it was already removed.
    pub(super) fn take(&self, number: u64) -> Option<OpenRequest> {
        self.shard(number as usize % SHARDS).take(number)
    }

    /// Returns what `look` returns for an open request, or `None` if the request was taken out.
    pub(super) fn peek<T>(&self, number: u64, look: impl FnOnce(&OpenRequest) -> T) -> Option<T> {
        let mut shard = self.shard(number as usize % SHARDS);
        shard.slot(number)?.1.open.as_ref().map(look)
    }

    /// Calls `visit` for each request that is forwarded to another node.
    pub(super) fn visit_away(&self, mut visit: impl FnMut(&OpenRequest)) {
        for shard in (0..SHARDS)
            .map(|shard| self.shard(shard))
            .filter(|shard| shard.away > 0)
        {
            let open = shard.slots.iter().filter_map(|slot| slot.open.as_ref());
            open.filter(|open| open.is_away()).for_each(&mut visit);
        }
    }

    /// Removes and returns the forwarded requests for which `wanted` returns `true`.
    pub(super) fn take_away(&self, wanted: impl Fn(&OpenRequest) -> bool) -> Vec<OpenRequest> {
        let mut taken = Vec::new();
        for mut shard in (0..SHARDS)
            .map(|shard| self.shard(shard))
            .filter(|shard| shard.away > 0)
        {
            shard.take_where(|open| open.is_away() && wanted(open), &mut taken);
        }
        taken
    }

    /// Removes the requests whose deadline has passed. Returns them and the number of requests that remain.
    pub(super) fn take_expired(&self, now: Instant) -> (Vec<OpenRequest>, usize) {
        let mut expired = Vec::new();
        let mut left = 0;
        for shard in 0..SHARDS {
            left += self
                .shard(shard)
                .take_where(|open| open.deadline <= now, &mut expired);
        }
        (expired, left)
    }

    /// Takes out the repeatable requests of `group` that are at another node than `leader`. The writes at such a node stay open,
    /// but no longer than `until`.
    pub(super) fn recall(&self, group: GroupId, leader: NodeId, until: Instant) -> Vec<OpenRequest> {
        let mut taken = Vec::new();
        let mut shard = self.shard(group.0 as usize % SHARDS);
        // Skip the scan in the usual case that nothing is forwarded, because the thread that reports a new
        // leader must not be delayed.
        if shard.away > 0 {
            let is_elsewhere =
                |open: &OpenRequest| open.group == group && open.is_away() && open.place != Place::At(leader);
            let open = shard.slots.iter_mut().filter_map(|slot| slot.open.as_mut());
            for write in open.filter(|open| is_elsewhere(open) && !open.is_repeatable()) {
                write.attempt.is_deposed = true;
                write.deadline = write.deadline.min(until);
            }
            shard.take_where(|open| is_elsewhere(open) && open.is_repeatable(), &mut taken);
        }
        taken
    }

    /// Removes and returns all requests.
    pub(super) fn take_all(&self) -> Vec<OpenRequest> {
        let mut all = Vec::new();
        for shard in 0..SHARDS {
            self.shard(shard).take_where(|_| true, &mut all);
        }
        all
    }

    fn shard(&self, shard: usize) -> MutexGuard<'_, Shard> {
        self.shards[shard].lock()
    }
}

impl Shard {
    fn insert(&mut self, open: OpenRequest) -> Result<u64, Box<OpenRequest>> {
        let index = match self.free.pop() {
            Some(index) => index as usize,
            None if self.slots.len() >= OPEN_PER_SHARD_MAX => return Err(Box::new(open)),
            None => {
                self.slots.push(Slot::default());
                self.slots.len() - 1
            }
        };
        let slot = &mut self.slots[index];
        assert!(slot.open.is_none(), "a free slot is empty");
        self.away += usize::from(open.is_away());
        slot.open = Some(open);
        Ok(u64::from(slot.generation) << (INDEX_BITS + SHARD_BITS) | (index as u64) << SHARD_BITS)
    }

    /// Returns the slot that `number` names, with its index, unless the slot has been released since.
    fn slot(&mut self, number: u64) -> Option<(u32, &mut Slot)> {
        let index = (number >> SHARD_BITS) as u32 & ((1 << INDEX_BITS) - 1);
        let slot = self.slots.get_mut(index as usize)?;
        (u64::from(slot.generation) == number >> (INDEX_BITS + SHARD_BITS)).then_some((index, slot))
    }

    fn take(&mut self, number: u64) -> Option<OpenRequest> {
        let (index, slot) = self.slot(number)?;
        let open = slot.open.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.away -= usize::from(open.is_away());
        self.free.push(index);
        Some(open)
    }

    /// Moves the requests for which `wanted` returns `true` into `taken`. Returns the number that remain.
    fn take_where(&mut self, wanted: impl Fn(&OpenRequest) -> bool, taken: &mut Vec<OpenRequest>) -> usize {
        let mut left = 0;
        for (index, slot) in self.slots.iter_mut().enumerate() {
            match &slot.open {
                Some(open) if wanted(open) => {
                    self.away -= usize::from(open.is_away());
                    taken.extend(slot.open.take());
                    slot.generation = slot.generation.wrapping_add(1);
                    self.free.push(u32::try_from(index).expect("slots are bounded"));
                }
                Some(_) => left += 1,
                None => {}
            }
        }
        left
    }
}
