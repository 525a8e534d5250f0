//! Coordinates a flush: locks whole ranges, and commits (`node/kv/src/txn/flush.rs`).
//!
//! A flush takes its locks as a transaction does (`locking.rs`), so it only ever waits for a range above all
//! that it holds. While it waits, the leader's queue holds back new locks, as it does for a split.

use super::coordinator::{Decision, finish};
use super::locking::{LockPlan, Locks, Stop};
use super::task::{Response, spawn};
use crate::requests::Shared;
use crate::requests::limits::{DRAIN_WAIT_MAX, LOCK_TIMEOUT_MIN};
use crate::requests::open::OpenRequest;
use bytes::Bytes;
use flotilla_kv::answer::failed;
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::txn::protocol::{Home, Message, RangeLock, Reply};
use flotilla_kv::{Failure, Slice, Span};
use flotilla_range::view::RangeRoute;
use multiraft::Outcome;
use std::ops::Range;
use std::time::{Duration, Instant};

impl Shared {
    /// Runs the flush `open`, and answers it.
    pub(in crate::requests) fn coordinate_flush(&self, mut open: OpenRequest) {
        let shared = self.arc();
        spawn(async move {
            let ended = attempts(&shared, &mut open).await;
            finish(&shared, open, ended).await;
        });
    }
}

/// Makes attempts until one commits, one fails for good, or the request times out.
async fn attempts(shared: &Shared, open: &mut OpenRequest) -> Result<Decision, Outcome> {
    let payload = open.request.payload.clone();
    let request = FlushRequest::decode(&payload).ok_or(Outcome::Answered(failed(Failure::Undecodable)))?;
    let mut takes_cut = false;
    let mut retries = 0;
    loop {
        let flush = FlushPlan::new(shared, request, takes_cut, retries)?;
        let first_keys = flush.ranges.iter().map(|range| range.start.clone());
        let mut locks = Locks::begin(shared, first_keys, 0, open.deadline);
        let stop = match flush.run(&mut locks, open).await {
            Ok(Some(decision)) => return Ok(decision),
            Ok(None) => None,
            Err(stop) => Some(stop),
        };
        shared.transactions.end(locks.attempt);
        match stop {
            Some(stop) => {
                shared.prepare_retry(stop, retries, open.deadline).await?;
                retries += 1;
            }
            None => takes_cut = true,
        }
    }
}

/// The facts that a `Reply::RangeGranted` reports about its range.
struct RangeGrant {
    clock: u64,
    has_feed: bool,
    has_keys: bool,
}

/// The plan of one attempt to flush.
struct FlushPlan<'f> {
    request: FlushRequest<'f>,
    /// The ranges in key order. The first one is the home.
    ranges: Vec<RangeRoute>,
    home: Home<'static>,
    /// Whether `ranges` hold all keys of the flushing tenant.
    has_all_ranges: bool,
    /// The time that a range gets to answer one lock. It doubles with each retry, for slow disks and links.
    lock_timeout: Duration,
}

fn bounds(range: &RangeRoute) -> Span<'_> {
    let start = &range.start[..];
    let end = range.end.as_deref();
    Span { start, end }
}

impl<'f> FlushPlan<'f> {
    /// Plans an attempt for the ranges of the flushed keys, or for all ranges of their tenant if it `takes_cut`.
    fn new(
        shared: &Shared,
        request: FlushRequest<'f>,
        takes_cut: bool,
        retries: u32,
    ) -> Result<Self, Outcome> {
        // The routes must be read before the first lock is sent. See `Home::generation`.
        let routes = shared.view.routes();
        let mut ranges = routes.tiles();
        let tenant = request.scope.tenant.spans();
        ranges.retain(|range| {
            tenant
                .iter()
                .any(|span| Span::from(span).overlap(bounds(range)).is_some())
        });
        let count = ranges.len();
        ranges.retain(|range| takes_cut || request.affects(bounds(range)));
        let home = ranges.first().and_then(|range| routes.of_key(&range.start));
        let (group, generation) = home.ok_or(Outcome::Answered(failed(Failure::WrongRange)))?;
        Ok(FlushPlan {
            request,
            has_all_ranges: ranges.len() == count,
            ranges,
            home: Home {
                group: group.0,
                generation,
                once: None,
            },
            lock_timeout: LOCK_TIMEOUT_MIN * (1 << retries.min(6)),
        })
    }

    /// Runs the attempt. Returns `None` if it has found a feed, so that the next one must lock all ranges of the tenant.
    async fn run(
        &self,
        locks: &mut Locks<'_, RangeGrant>,
        open: &mut OpenRequest,
    ) -> Result<Option<Decision>, Stop> {
        open.group = self.ranges[0].group;
        locks.acquire(self, open).await?;
        let prepared = self.prepare(locks);
        match &prepared {
            Ok(Some(decision)) => locks.commit(&decision.commit).await?,
            Ok(None) | Err(_) => locks.release_from(0),
        }
        prepared
    }

    /// Returns the answer and the commit, or `None` if a feed needs a cut that the locked ranges cannot provide.
    fn prepare(&self, locks: &Locks<'_, RangeGrant>) -> Result<Option<Decision>, Stop> {
        // A flush without an effect must still commit, because only that proves that it has held all locks at once.
        let has_effect = locks.grants().any(|grant| grant.has_keys) || self.request.then.is_some();
        if has_effect && locks.grants().any(|grant| grant.has_feed) && !self.has_all_ranges {
            return Ok(None);
        }
        let clock = locks.grants().map(|grant| grant.clock).max();
        let effects = self.request.run(clock.unwrap_or_default());
        let effects = effects.map_err(|failure| Stop::Final(Outcome::Answered(failed(failure))))?;
        let changes_of = |at: usize| {
            if has_effect {
                effects.changes(bounds(&self.ranges[at]))
            } else {
                Vec::new()
            }
        };
        Ok(Some(Decision {
            commit: locks.commit_message(changes_of, None),
            answer: effects.answer.clone(),
        }))
    }
}

impl LockPlan for FlushPlan<'_> {
    type Grant = RangeGrant;

    // The queue returns the lock at once if a transaction is stuck in the range.
    const NEEDS_PAUSE: bool = true;

    fn send(&self, locks: &Locks<'_, RangeGrant>, participants: Range<usize>, waits: bool) -> Vec<Response> {
        let timeout = self.lock_timeout + DRAIN_WAIT_MAX * u32::from(waits);
        let send = |at: usize| {
            let lock = RangeLock {
                attempt: locks.attempt,
                home: Slice(&self.ranges[0].start),
                start: Slice(&self.ranges[at].start),
                end: self.ranges[at].end.as_deref().map(Slice),
                scope: self.request.scope,
                as_home: (at == 0).then_some(self.home),
                waits,
            };
            locks.send(&Message::LockRange(lock), timeout)
        };
        participants.map(send).collect()
    }

    fn grant(&self, _: usize, reply: Reply<'_>, _: &Bytes, _: Range<Instant>) -> Option<(u64, RangeGrant)> {
        let Reply::RangeGranted {
            number,
            clock,
            has_feed,
            has_keys,
        } = reply
        else {
            return None;
        };
        let grant = RangeGrant {
            clock,
            has_feed,
            has_keys,
        };
        Some((number, grant))
    }
}
