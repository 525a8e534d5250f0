//! Runs a request whose keys lie in several ranges: locks them, computes the changes, and commits them.
//!
//! **No deadlock.** An attempt first asks for all of its locks at once, without waiting. If one is taken, the
//! attempt releases the locks after it in key order, and waits for that one alone. So a transaction only ever
//! waits for a key above all that it holds. The queues serve the oldest transaction first, and no transaction
//! aborts another, so none starves.
//!
//! **Outcomes.** Until `Commit` is sent, every failure is definite. The attempt is then abandoned, and another
//! one begins while there is time. A `Commit` whose response is lost is sent again. The outcome is unknown only
//! if the home stays unreachable, or has meanwhile finished the attempt without this node.

use super::branches::{self, Branch, Grant};
use super::reply_of;
use super::task::{Response, spawn};
use crate::kv::answer::{failed, is_failed, is_locked, is_wrong_range};
use crate::kv::txn::protocol::{Attempt, Commit, Home, Lock, Message, Reply, Resolve};
use crate::kv::txn::run::{Effects, Transaction};
use crate::kv::{Failure, Query, Slice};
use crate::requests::Shared;
use crate::requests::limits::{COMMIT_TIMEOUT_MIN, FINISH_TIMEOUT, LOCK_TIMEOUT_MIN, LOCK_WAIT_NEEDED};
use crate::requests::open::{LockWait, Open};
use crate::service::{Kind, Request};
use bytes::Bytes;
use multiraft::{Outcome, Refusal};
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Shared {
    /// Returns `true` if a request for `Target::Keys` must run as a transaction.
    pub(in crate::requests) fn spans_ranges(&self, request: &Request) -> bool {
        branches::spans_ranges(request, &self.view.routes())
    }

    /// Runs `open` as a transaction, and answers it.
    pub(in crate::requests) fn coordinate(&self, open: Open) {
        spawn(coordinate(self.arc(), open));
    }
}

/// The way in which an attempt has ended without committing.
enum Stop {
    /// The request ends with this outcome.
    Final(Outcome),
    /// The range of `key` has changed or has not responded, and another attempt may succeed. If there is no
    /// time for one, the request ends with `outcome`.
    Retry { key: Bytes, outcome: Outcome },
}

/// An attempt that has passed its commit point.
struct Committed {
    answer: Bytes,
    /// The encoded `Message::Commit`.
    commit: Bytes,
}

async fn coordinate(shared: Arc<Shared>, mut open: Open) {
    let described = match open.request.kind {
        Kind::Read => Transaction::of_query(&open.request.payload),
        Kind::Write => Transaction::of_command(&open.request.payload),
    };
    open.lock_wait = Some(LockWait::since(open.submitted));
    let ended = match described {
        Ok(transaction) => attempts(&shared, &transaction, &mut open).await,
        Err(failure) => Err(Outcome::Answered(failed(failure))),
    };
    let metrics = &shared.metrics.transactions;
    metrics
        .seconds
        .observe(((shared.now)() - open.submitted).as_secs_f64());
    match ended {
        Ok(Committed { answer, commit }) => {
            let Some(Message::Commit(commit)) = Message::decode(&commit) else {
                unreachable!("this node encoded the message");
            };
            // Send the changes first, so that the client's next request is behind them.
            let finished = shared.finish(&commit);
            metrics.committed.inc();
            shared.deliver(open, Outcome::Answered(answer));
            finished.await;
            shared.transactions.end(commit.home.attempt);
        }
        Err(Outcome::Unknown) if open.request.kind == Kind::Write => {
            metrics.unknown.inc();
            shared.deliver(open, Outcome::Unknown);
        }
        Err(outcome) => {
            metrics.rejected.inc();
            shared.deliver(open, definite(outcome));
        }
    }
}

/// Makes attempts until one commits, one fails for good, or the request times out.
async fn attempts(shared: &Shared, transaction: &Transaction, open: &mut Open) -> Result<Committed, Outcome> {
    let mut retries = 0;
    loop {
        let mut coordinator = Coordinator::new(shared, transaction, open, retries)?;
        let stop = match coordinator.run(open).await {
            Ok(committed) => return Ok(committed),
            Err(stop) => stop,
        };
        shared.transactions.end(coordinator.attempt);
        let (key, outcome) = match stop {
            Stop::Final(outcome) => return Err(outcome),
            Stop::Retry { key, outcome } => (key, outcome),
        };
        if retries > 0 {
            shared.pause().await;
        }
        if coordinator.time_left().is_zero() {
            return Err(outcome);
        }
        // Wait for the range without holding a lock, so that its outage does not block the other keys.
        let probe = Query::Exists {
            keys: vec![Slice(&key)],
        }
        .encode();
        match shared
            .send(key, Kind::Read, probe, coordinator.time_left())
            .outcome()
            .await
        {
            Outcome::Answered(answer) if !is_failed(&answer) => {}
            failure => return Err(definite(failure)),
        }
        shared.metrics.transactions.retries.inc();
        retries += 1;
    }
}

/// Converts the outcome of a step that cannot have changed a key.
fn definite(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Unknown => Outcome::Refused(Refusal::NotLeader(None)),
        outcome => outcome,
    }
}

/// One attempt to run a transaction.
struct Coordinator<'t> {
    shared: &'t Shared,
    transaction: &'t Transaction,
    attempt: Attempt,
    branches: Vec<Branch<'t>>,
    /// The index of the home in `branches`.
    home: usize,
    submitted: Instant,
    deadline: Instant,
    /// The time that a range gets to answer one `Lock`. It doubles with each retry, for slow disks and links.
    lock_timeout: Duration,
}

impl<'t> Coordinator<'t> {
    fn new(
        shared: &'t Shared,
        transaction: &'t Transaction,
        open: &Open,
        retries: u32,
    ) -> Result<Self, Outcome> {
        // The routes must be read before the first `Lock` is sent. See `Home::generation`.
        let branches = branches::divide(transaction, &shared.view.routes());
        let branches = branches.map_err(|failure| Outcome::Answered(failed(failure)))?;
        Ok(Coordinator {
            shared,
            transaction,
            attempt: shared.transactions.begin(),
            home: branches.partition_point(|branch| branch.last() < transaction.routing_key()),
            branches,
            submitted: open.submitted,
            deadline: open.deadline,
            lock_timeout: LOCK_TIMEOUT_MIN * (1 << retries.min(6)),
        })
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since((self.shared.now)())
    }

    async fn run(&mut self, open: &mut Open) -> Result<Committed, Stop> {
        open.group = self.branches[self.home].group;
        if let Err(stop) = self.lock_all().await {
            self.release_from(0);
            return Err(stop);
        }
        let now = (self.shared.now)();
        open.lock_wait = Some(LockWait {
            since: open.submitted,
            until: Some(now),
        });
        let effects = branches::run(self.transaction, &self.branches, self.home, now);
        let commit = self.commit_message(&effects).encode();
        self.commit(&commit).await?;
        Ok(Committed {
            answer: effects.answer,
            commit,
        })
    }

    async fn lock_all(&mut self) -> Result<(), Stop> {
        while let Some(next) = self.first_unlocked() {
            if next + 1 < self.branches.len() {
                self.try_lock_from(next).await?;
            }
            if let Some(taken) = self.first_unlocked() {
                self.release_from(taken);
                self.wait_for(taken).await?;
            }
        }
        Ok(())
    }

    fn first_unlocked(&self) -> Option<usize> {
        self.branches.iter().position(|branch| branch.grant.is_none())
    }

    /// Asks for the locks of the branches from `first` on, in parallel and without waiting for any holder.
    async fn try_lock_from(&mut self, first: usize) -> Result<(), Stop> {
        let sent = (self.shared.now)();
        let responses: Vec<_> = (first..self.branches.len())
            .map(|at| (at, self.send_lock(at, false)))
            .collect();
        let mut result = Ok(());
        for (at, response) in responses {
            let taken = self.take_response(at, sent, response.outcome().await);
            result = result.and(taken);
        }
        result
    }

    /// Waits for the lock of one branch. The leader's queue returns the request after a short time, so that its
    /// outcome is never in doubt when the transaction times out.
    async fn wait_for(&mut self, at: usize) -> Result<(), Stop> {
        loop {
            let sent = (self.shared.now)();
            let outcome = self.send_lock(at, true).outcome().await;
            self.take_response(at, sent, outcome)?;
            if self.branches[at].grant.is_some() {
                return Ok(());
            }
            if self.time_left() < LOCK_WAIT_NEEDED {
                return Err(Stop::Final(Outcome::Answered(failed(Failure::Locked))));
            }
        }
    }

    fn send_lock(&self, at: usize, waits: bool) -> Response {
        let (branch, all) = (&self.branches[at], self.transaction.keys());
        let as_home = Home {
            group: branch.group.0,
            generation: branch.generation,
            once: self.transaction.once(),
        };
        let lock = Lock {
            attempt: self.attempt,
            home: Slice(self.branches[self.home].first()),
            keys: branch
                .keys
                .iter()
                .map(|(key, needs_value)| (Slice(key), *needs_value))
                .collect(),
            as_home: (at == self.home).then_some(as_home),
            grows: self.transaction.grows(),
            waits,
            age_us: ((self.shared.now)() - self.submitted).as_micros() as u64,
            extent: (Slice(&all[0].0), Slice(&all[all.len() - 1].0)),
        };
        let timeout = self.lock_timeout.min(self.time_left());
        self.shared.send_message(&Message::Lock(lock), timeout)
    }

    /// Handles the outcome of a `Lock`. The branch stays without a grant if another transaction holds a key.
    fn take_response(&mut self, at: usize, sent: Instant, outcome: Outcome) -> Result<(), Stop> {
        let key = self.branches[at].first().clone();
        let answer = match outcome {
            Outcome::Answered(answer) => answer,
            Outcome::Refused(Refusal::NoSpace | Refusal::TooLarge | Refusal::Stopping) => {
                return Err(Stop::Final(outcome));
            }
            Outcome::Refused(_) => return Err(Stop::Retry { key, outcome }),
            Outcome::Unknown => {
                self.release(at, None);
                return Err(Stop::Retry {
                    key,
                    outcome: definite(outcome),
                });
            }
        };
        match Reply::decode(&answer) {
            Some(Reply::Granted { number, clock, rows }) if rows.len() == self.branches[at].keys.len() => {
                let (reply, received) = (answer.clone(), (self.shared.now)());
                self.branches[at].grant = Some(Grant {
                    number,
                    clock,
                    reply,
                    sent,
                    received,
                });
                Ok(())
            }
            Some(Reply::Kept(kept)) => Err(Stop::Final(Outcome::Answered(answer.slice_ref(kept.0)))),
            Some(_) => Err(aborted(key)),
            None if is_locked(&answer) => Ok(()),
            None if is_wrong_range(&answer) => Err(Stop::Retry {
                key,
                outcome: Outcome::Answered(answer),
            }),
            None => Err(Stop::Final(Outcome::Answered(answer))),
        }
    }

    /// Releases the locks of the branches from `first` on. If a release is lost, the recovery repeats it.
    fn release_from(&mut self, first: usize) {
        for at in first..self.branches.len() {
            if let Some(grant) = self.branches[at].grant.take() {
                self.release(at, Some(grant.number));
            }
        }
    }

    fn release(&self, at: usize, number: Option<u64>) {
        let release = Resolve {
            attempt: self.attempt,
            key: Slice(self.branches[at].first()),
            number,
            changes: Vec::new(),
        };
        self.shared
            .send_message(&Message::Resolve(release), FINISH_TIMEOUT);
    }

    fn commit_message<'m>(&'m self, effects: &'m Effects) -> Message<'m> {
        let resolve = |branch: &Branch<'t>| Resolve {
            attempt: self.attempt,
            key: Slice(branch.first()),
            number: branch.grant.as_ref().map(|grant| grant.number),
            changes: effects.changes(branch.first(), branch.last()),
        };
        let mut others: Vec<_> = self.branches.iter().map(resolve).collect();
        Message::Commit(Commit {
            home: others.remove(self.home),
            others,
            kept: self.transaction.once().map(|once| (once, Slice(&effects.answer))),
        })
    }

    /// Proposes the encoded `commit` until its outcome is known or the request times out.
    async fn commit(&mut self, commit: &Bytes) -> Result<(), Stop> {
        let key = self.branches[self.home].first();
        // A transaction that got its locks late still gets time to learn its outcome.
        self.deadline = self.deadline.max((self.shared.now)() + COMMIT_TIMEOUT_MIN);
        let mut is_in_doubt = false;
        loop {
            let response = self
                .shared
                .send_write(key.clone(), commit.clone(), self.time_left());
            let outcome = response.outcome().await;
            let stop = match reply_of(&outcome) {
                Some(Reply::Done) => return Ok(()),
                _ if outcome == Outcome::Unknown && !self.time_left().is_zero() => {
                    is_in_doubt = true;
                    continue;
                }
                // An earlier copy may have committed, so the locks stay, and the recovery finds the outcome.
                _ if is_in_doubt || outcome == Outcome::Unknown => return Err(Stop::Final(Outcome::Unknown)),
                Some(_) => aborted(key.clone()),
                None => Stop::Final(outcome.clone()),
            };
            self.release_from(0);
            return Err(stop);
        }
    }
}

/// Returns the end of an attempt that the home has aborted, because a range could not reach this node.
fn aborted(key: Bytes) -> Stop {
    let outcome = Outcome::Answered(failed(Failure::Locked));
    Stop::Retry { key, outcome }
}
