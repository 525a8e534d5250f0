//! Runs a worker that uses [jobs](crate::worker::Job), together with the thread that takes its standby turns.
//!
//! The worker is behind a mutex, which its own thread or task releases during each job. The standby thread
//! looks at it four times per heartbeat interval, and takes over if it has work but has made no progress.
//! That also covers a task whose runtime is blocked. A fast machine therefore costs no switch between
//! threads. After a slow job, the standby thread takes over at once, so that replication runs beside the next
//! one.
//!
//! On an idle node, those looks would cost more than everything else. While the worker only waits for its deadline,
//! the standby thread therefore *dozes* until just after that deadline, unless a job starts or an earlier deadline
//! appears. If the runtime blocks meanwhile, a message waits for up to one and a half intervals.

use super::clock::HostClock;
use super::running::{LoopAction, WorkerLoop, run_as_task, run_on_thread};
use super::wakeup::Wakeup;
use super::{Host, Intake, Observer, WorkerParts};
use crate::network::RaftNetwork;
use crate::parts::FatalHandler;
use crate::storage::RaftStorage;
use crate::types::Instant;
use crate::worker::{Clock, JobMachine, Turn, WorkerOptions};
use parking_lot::{Mutex, MutexGuard};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The duration from which a job counts as slow.
const SLOW_JOB: Duration = Duration::from_millis(2);
/// The most turns that a task takes before it yields, which costs a system call.
const TURNS_PER_STEP: usize = 4;

/// The thread's or task's handle to a worker with a standby thread. Dropping it stops the worker.
pub(crate) struct JobRunner<S: RaftStorage, N: RaftNetwork, M: JobMachine> {
    shared: Arc<SharedWorker<S, N, M>>,
    was_slow: bool,
}

struct SharedWorker<S: RaftStorage, N: RaftNetwork, M: JobMachine> {
    /// The worker, until it has stopped.
    slot: Mutex<Option<WatchedWorker<S, N, M>>>,
    wakeup: Arc<Wakeup>,
    clock: HostClock,
}

struct WatchedWorker<S: RaftStorage, N: RaftNetwork, M: JobMachine> {
    inner: WorkerLoop<S, N, M>,
    is_in_job: bool,
    /// The deadline of the last turn.
    due: Option<Instant>,
    /// Whether an ordinary turn has run since the standby thread last looked.
    has_turned: bool,
    /// The deadline for which the standby thread dozes, if it does. A job or an earlier deadline must wake it.
    dozes_for: Option<Instant>,
}

impl Host {
    /// Creates a host whose workers use jobs, and passes each worker with its number to `spawn`. If there is
    /// a `fatal` handler, a worker that panics reports that to the handler, instead of aborting the process.
    pub(crate) fn start_with_jobs<S, N, M>(
        intake: Intake,
        network: Arc<N>,
        parts: Vec<WorkerParts<S, M>>,
        options: &WorkerOptions,
        (observer, fatal): (Arc<dyn Observer>, Option<FatalHandler>),
        spawn: impl Fn(usize, JobRunner<S, Arc<N>, M>),
    ) -> Host
    where
        S: RaftStorage + Send + 'static,
        N: RaftNetwork + 'static,
        M: JobMachine + Send + 'static,
    {
        let (host, workers) = Host::prepare(intake, network, parts, options, &observer);
        for mut worker in workers {
            worker.fatal.clone_from(&fatal);
            spawn(
                worker.number,
                JobRunner::new(worker, options.replica.heartbeat_interval),
            );
        }
        host
    }
}

impl<S, N, M> JobRunner<S, N, M>
where
    S: RaftStorage + Send + 'static,
    N: RaftNetwork + 'static,
    M: JobMachine + Send + 'static,
{
    /// Starts the standby thread of a worker with the given heartbeat `interval`.
    fn new(mut inner: WorkerLoop<S, N, M>, interval: Duration) -> JobRunner<S, N, M> {
        inner.worker.use_jobs();
        let thread = thread::Builder::new().name(format!("multiraft-standby-{}", inner.number));
        let shared = Arc::new(SharedWorker {
            wakeup: Arc::clone(&inner.wakeup),
            clock: inner.clock,
            slot: Mutex::new(Some(WatchedWorker {
                inner,
                is_in_job: false,
                due: Some(Instant(0)),
                has_turned: false,
                dozes_for: None,
            })),
        });
        let standby = Arc::clone(&shared);
        // In a deterministic test, a job takes no time, and no other thread may take a turn.
        let is_needed = !super::simulated::is_on();
        let thread = thread.spawn(move || {
            if is_needed {
                standby.stand_by(interval);
            }
        });
        let thread = thread.expect("the system gives us a thread");
        shared.wakeup.standby.get_or_init(|| thread.thread().clone());
        JobRunner {
            shared,
            was_slow: false,
        }
    }

    /// Runs the worker on the current thread until it is stopped.
    pub(crate) fn run_here(mut self) {
        run_on_thread(&Arc::clone(&self.shared.wakeup), self.shared.clock, || {
            self.step()
        });
    }

    /// Runs the worker as an async task until it is stopped.
    pub(crate) async fn run(mut self) {
        run_as_task(&Arc::clone(&self.shared.wakeup), self.shared.clock, || {
            self.step()
        })
        .await;
    }

    fn step(&mut self) -> LoopAction {
        for _ in 0..TURNS_PER_STEP {
            match self.turn_and_job().unwrap_or(LoopAction::End) {
                LoopAction::Turn if !self.was_slow => {}
                action => return action,
            }
        }
        LoopAction::Turn
    }

    /// Runs a turn and its job. Returns `None` if the worker has ended or panicked.
    fn turn_and_job(&mut self) -> Option<LoopAction> {
        let shared = &*self.shared;
        let mut slot = shared.reclaim();
        let watched = slot.as_mut()?;
        let turn = watched.inner.guarded(WorkerLoop::turn)?;
        watched.due = turn.deadline;
        watched.has_turned = true;
        let Some((mut job, mut state)) = watched.inner.worker.take_job() else {
            let is_later = |dozes_for: &mut Instant| turn.deadline.is_some_and(|due| due < *dozes_for);
            if watched.dozes_for.take_if(is_later).is_some() {
                shared.wakeup.wake_standby();
            }
            return Some(watched.inner.next_action(turn.now, turn.deadline));
        };
        let began = turn.now + turn.took;
        watched.is_in_job = true;
        let is_standby_dozing = watched.dozes_for.take().is_some();
        drop(slot);

        if self.was_slow {
            shared.wakeup.start_standby();
        } else if is_standby_dozing {
            shared.wakeup.wake_standby();
        }
        let result = catch_unwind(AssertUnwindSafe(|| M::run(&mut state, &mut job, &shared.clock)));

        let mut slot = shared.reclaim();
        let now = shared.clock.now();
        let watched = slot.as_mut()?;
        watched.is_in_job = false;
        self.was_slow = now - began >= SLOW_JOB;
        let needs_turn = watched.inner.guarded(|inner| {
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let needs_turn = inner.worker.finish_job(job, state, now);
            inner.publish(&Turn::default());
            needs_turn
        })?;
        Some(
            watched
                .inner
                .next_action(now, if needs_turn { Some(now) } else { watched.due }),
        )
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: JobMachine> Drop for JobRunner<S, N, M> {
    fn drop(&mut self) {
        self.shared.reclaim().take();
        self.shared.wakeup.start_standby(); // The thread finds no worker, and exits.
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: JobMachine> SharedWorker<S, N, M> {
    /// Ends the standby turns, and locks the worker.
    fn reclaim(&self) -> MutexGuard<'_, Option<WatchedWorker<S, N, M>>> {
        self.wakeup.end_standby();
        self.slot.lock()
    }

    /// Runs the standby thread until the worker has ended.
    fn stand_by(&self, interval: Duration) {
        let mut look_at = self.clock.now() + interval / 4;
        loop {
            let now = self.clock.now();
            let mut wake_at = look_at;
            if now >= look_at {
                look_at = now + interval / 4;
                let doze_until = self.look(now, interval).map(|due| due + interval / 4);
                wake_at = doze_until.unwrap_or(look_at);
            }
            let action = if self.wakeup.is_standby_on() {
                self.standby_step()
            } else {
                LoopAction::Wait(None)
            };
            match action {
                LoopAction::Turn => {}
                LoopAction::Wait(due) => {
                    thread::park_timeout(due.unwrap_or(wake_at).min(wake_at) - self.clock.now())
                }
                LoopAction::End => return,
            }
        }
    }

    /// Starts the standby turns if the worker is stalled. If it only waits, returns its deadline, or the end of the
    /// next `interval` if that comes first.
    fn look(&self, now: Instant, interval: Duration) -> Option<Instant> {
        // A worker that is locked is in a turn, and waiting for it would only slow it down.
        let mut slot = self.slot.try_lock()?;
        let watched = slot.as_mut()?;
        let has_turned = std::mem::take(&mut watched.has_turned);
        let has_work = watched.has_work(now);
        // A turn may date from the start of a doze, so it does not excuse a deadline that has long passed.
        let is_overdue =
            watched.dozes_for.is_some() && watched.due.is_some_and(|due| due + interval / 4 <= now);
        if has_work && (!has_turned || is_overdue) {
            self.wakeup.start_standby();
        }
        watched.dozes_for = watched
            .due
            .filter(|_| !has_work)
            .map(|due| due.min(now + interval));
        watched.dozes_for
    }

    fn standby_step(&self) -> LoopAction {
        let mut slot = self.slot.lock();
        let Some(watched) = slot.as_mut() else {
            return LoopAction::End;
        };
        let turn = watched.inner.guarded(|inner| {
            let turn = inner.worker.standby_turn(&mut inner.inbox, &inner.clock);
            inner.after_turn(turn)
        });
        let action = turn.map_or(LoopAction::End, |turn| {
            watched.due = turn.deadline;
            watched.inner.next_action(turn.now, turn.deadline)
        });
        // The thread that waits for the worker to stop may be the only one of the worker's runtime.
        if matches!(action, LoopAction::End) && !watched.is_in_job {
            *slot = None;
        }
        drop(slot);
        self.wakeup.wake_worker();
        action
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: JobMachine> WatchedWorker<S, N, M> {
    /// Returns `true` if the worker is in a job, or needs a turn.
    fn has_work(&self, now: Instant) -> bool {
        self.is_in_job || self.due.is_some_and(|due| due <= now) || !self.inner.inbox.is_empty()
    }
}
