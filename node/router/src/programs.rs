//! Runs programs: scripts, commands that access many members, and commands on collections in several ranges.
//!
//! `flotilla_kv::program` describes how a program takes effect. Its commands wait for rows, so they run on threads of
//! their own, which start on demand. Short ones first try to run on the thread that has submitted them (`inline.rs`).
//!
//! * `queue.rs` decides which programs run next. Programs that share a key or a connection run in order, as one
//!   *batch* with one workspace and one log entry. A busy key therefore serves many programs in each round of its log.
//! * `batch.rs` runs a batch until it has taken effect, `remote.rs` fetches and reserves its keys with the requests
//!   of `pending.rs`, and `reservations.rs` renews and releases them.
//! * `delegating.rs` hands a batch of scripts to the leader of their range, where `delegated.rs` runs it. `wire.rs` is
//!   the encoding of such a batch.
//! * `setbacks.rs` remembers the scripts that keep failing to run inline or at their leader.
//! * `prefetch_run.rs` finds the undeclared keys of a script, and `indexing.rs` builds the index of a sorted
//!   set.
//! * `job.rs` defines the trait [`Program`], through which a gateway provides its scripts. `request.rs` is the program
//!   that consists of one request.
//! * `memory.rs` limits what all programs hold, and `limits.rs` has the other limits.
//! * `feeds.rs` decides whether a batch installs the change of each program, which a feed needs.
//! * `pacer.rs` keeps the scripts of one user from taking all cores.
//! * `clock.rs` gives the time of scripts its microseconds.

mod batch;
mod clock;
mod delegated;
mod delegating;
mod feeds;
mod indexing;
mod inline;
mod job;
pub mod limits;
mod memory;
mod pacer;
mod pending;
mod prefetch_run;
mod queue;
mod remote;
mod request;
mod reservations;
mod setbacks;
mod unconfirmed;
pub mod wire;

pub use clock::TimeReplies;
pub use job::{Environment, Job, Limit, PortableScript, Program};
pub use memory::ScriptBudget;

use crate::long_work::SHORT_BYTES_MAX;
use crate::memory::ClientMemory;
use crate::service::marker::Marker;
use crate::service::{Caller, Connection, Fallback, Request, Service, callback_ticket};
use crate::sharing::{UserLoad, admits};
use feeds::FeedHint;
use limits::{PROGRAM_STACK_BYTES, PROGRAM_THREADS_MAX};
use memory::Memory;
use multiraft::{Outcome, Refusal, Ticket};
use parking_lot::{Condvar, Mutex};
use queue::{Entry, Queue};
use reservations::Holders;
use setbacks::Setbacks;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The time after which an idle thread exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval of `Runner::tick`.
const TICK: Duration = Duration::from_millis(100);
/// The timeout of one probe of a range for which programs are parked.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The statistics of programs since the process started.
#[derive(Debug, Default)]
pub struct ProgramCounters {
    /// The number of programs that have run to their end, including scripts that raised an error.
    pub completed: AtomicU64,
    /// The number of programs that exceeded a limit, were killed, or could not reach a range.
    pub failed: AtomicU64,
    /// The number of times that a batch started again because of another writer.
    pub retries: AtomicU64,
}

/// A function that returns the client with a given ID, if it wants no invalidations for its own writes.
pub type NoLoopClients = Box<dyn Fn(u64) -> Option<Arc<dyn Caller>> + Send + Sync>;

/// The programs of one node, and the threads that run them.
pub struct Runner {
    service: Arc<dyn Service>,
    marker: Arc<Marker>,
    noloop_clients: NoLoopClients,
    counters: Arc<ProgramCounters>,
    memory: Arc<ClientMemory>,
    holders: Holders,
    /// The scripts that their leaders have declined.
    declines: Setbacks,
    /// The programs that have needed a thread although they seemed short.
    handovers: Setbacks,
    feeds: FeedHint,
    /// The time at which this node has last delegated a batch.
    delegated_at: Mutex<Option<Instant>>,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    queue: Queue,
    threads: usize,
    /// The signal of each idle thread. The last one is woken first, because its Lua state and its heap are the most likely to be
    /// in the processor's cache, and so that the threads which a burst has started end again.
    idle: Vec<Arc<Condvar>>,
    /// Whether a thread was woken or started, and has not looked at the queue yet.
    is_thread_coming: bool,
    /// Whether the end of a gateway's turn will run the inline programs.
    is_turn_coming: bool,
    /// The number of programs in inline batches that have not ended.
    inline_in_flight: usize,
}

impl Fallback for Runner {
    fn run_request(self: Arc<Self>, connection: Connection, mut request: Request, ticket: Ticket) {
        if request.payload.len() <= SHORT_BYTES_MAX {
            return self.submit([Job::of_request(connection, request, ticket)]);
        }
        // Listing the keys of a long request would delay the worker, so a program's thread does that first.
        let runner = self.clone();
        let timeout = request.timeout;
        let since = Instant::now();
        let start = move |result| match result {
            Ok(()) => {
                request.timeout = timeout.saturating_sub(since.elapsed());
                runner.submit([Job::of_request(connection, request, ticket)]);
            }
            Err(outcome) => ticket.answer(outcome),
        };
        self.submit([Job::chore(connection.id, timeout, start)]);
    }
}

impl Runner {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        marker: Arc<Marker>,
        memory: Arc<ClientMemory>,
        counters: Arc<ProgramCounters>,
        noloop_clients: NoLoopClients,
    ) -> Arc<Runner> {
        Arc::new(Runner {
            marker,
            service,
            counters,
            memory,
            holders: Holders::default(),
            noloop_clients,
            declines: Setbacks::new(delegating::DECLINES),
            handovers: Setbacks::new(inline::HANDOVERS),
            feeds: FeedHint::default(),
            delegated_at: Mutex::default(),
            pool: Mutex::default(),
        })
    }

    /// Queues one program, which runs at the end of the current turn if it is short. It never blocks, so any thread may
    /// call it.
    pub(crate) fn submit_one(self: &Arc<Self>, mut job: Job) {
        let user = self.memory.sharing.user_of(job.client);
        if let Some(short) = self.short_program(&mut job) {
            let mut pool = self.pool.lock();
            match pool.queue.push_inline(job, user.clone(), short) {
                Ok(()) if std::mem::replace(&mut pool.is_turn_coming, true) => return crate::turn::extend(),
                Ok(()) => {
                    drop(pool);
                    let runner = self.clone();
                    let watched = self.clone();
                    let delay = crate::turn::gather(move || watched.backlog());
                    return crate::turn::at_end(delay, move || runner.end_turn());
                }
                Err(returned) => job = returned,
            }
        }
        self.enqueue([job], &user);
    }

    /// Queues the `jobs` of one connection at once. It never blocks, so any thread may call it.
    pub(crate) fn submit(self: &Arc<Self>, jobs: impl IntoIterator<Item = Job>) {
        let mut jobs = jobs.into_iter().peekable();
        if let Some(first) = jobs.peek() {
            let user = self.memory.sharing.user_of(first.client);
            self.enqueue(jobs, &user);
        }
    }

    fn enqueue(self: &Arc<Self>, jobs: impl IntoIterator<Item = Job>, user: &Arc<UserLoad>) {
        let mut pool = self.pool.lock();
        let mut refused = Vec::new();
        for job in jobs {
            if !pool.queue.has_room(user) {
                refused.push(job);
            } else if pool.queue.push(job, user.clone()) {
                // A program that waits for a running batch is taken by that batch's thread afterwards.
                self.call_thread(&mut pool);
            }
        }
        // A program may submit another one when it finishes, so the lock must be free.
        drop(pool);
        for job in refused {
            job.program.finish(Err(Outcome::Refused(Refusal::Overloaded)));
        }
    }

    /// Calls `tick` and `Sharing::tick` periodically. The function never returns.
    pub async fn maintain(self: &Arc<Self>) {
        loop {
            // pace: The tick only applies timeouts, and renews reservations that last a second.
            tokio::time::sleep(TICK).await;
            self.tick(Instant::now());
            self.memory.sharing.tick();
        }
    }

    /// Renews the reservations of long batches, fails the programs that have waited until their deadline, and probes the
    /// ranges for which programs are parked.
    pub fn tick(self: &Arc<Self>, now: Instant) {
        self.holders.renew(&*self.service, now);
        self.declines.expire(now);
        self.handovers.expire(now);
        let mut pool = self.pool.lock();
        let expired = pool.queue.expire(now);
        let probes = pool.queue.take_probes();
        if !expired.is_empty() {
            self.call_thread(&mut pool);
        }
        drop(pool);
        let failed = expired.iter().filter(|(job, _)| job.program.is_counted()).count();
        self.counters.failed.fetch_add(failed as u64, Ordering::Relaxed);
        expired
            .into_iter()
            .for_each(|(job, outcome)| job.program.finish(Err(outcome)));
        for (group, key) in probes {
            let request = pending::probe(key.clone(), PROBE_TIMEOUT);
            let runner = self.clone();
            let ticket = callback_ticket(move |outcome| {
                let mut pool = runner.pool.lock();
                pool.queue
                    .on_probe(group, key, matches!(outcome, Outcome::Answered(_)));
                runner.call_thread(&mut pool);
            });
            self.service.submit(request, ticket);
        }
    }

    /// Returns `true` if no program runs or waits for a thread.
    #[cfg(feature = "testing")]
    pub fn is_idle(&self) -> bool {
        self.pool.lock().queue.is_idle()
    }

    /// Returns a budget that charges the memory of a script to the user of the connection `client`.
    pub fn script_budget(&self, client: u64) -> Rc<ScriptBudget> {
        self.memory(self.memory.sharing.user_of(client)).budget()
    }

    fn memory(&self, user: Arc<UserLoad>) -> Memory {
        let node = self.memory.clone();
        Memory { node, user }
    }

    /// Makes one more thread look at the queue, if a program may be waiting for one.
    fn call_thread(self: &Arc<Self>, pool: &mut Pool) {
        // The thread that is coming calls the next one when it has taken its batch.
        if pool.is_thread_coming || !pool.queue.has_waiting() {
            return;
        }
        if let Some(wake) = pool.idle.pop() {
            pool.is_thread_coming = true;
            wake.notify_one();
        } else if admits(1, pool.threads + 1, PROGRAM_THREADS_MAX) {
            let runner = self.clone();
            let thread = std::thread::Builder::new().name("program".into());
            match thread
                .stack_size(PROGRAM_STACK_BYTES)
                .spawn(move || runner.work())
            {
                Ok(_) => {
                    pool.threads += 1;
                    pool.is_thread_coming = true;
                }
                Err(error) => tracing::warn!(%error, "cannot start a thread for scripts"),
            }
        }
    }

    /// Runs `jobs` with the memory and the cores of `user`, and counts the result.
    fn run_batch(self: &Arc<Self>, jobs: Vec<Entry>, user: &Arc<UserLoad>) -> batch::BatchResult {
        let ended = batch::run(self, user, jobs, None);
        let counter = if ended.has_succeeded {
            &self.counters.completed
        } else {
            &self.counters.failed
        };
        counter.fetch_add(ended.finished, Ordering::Relaxed);
        self.counters.retries.fetch_add(ended.retries, Ordering::Relaxed);
        ended
    }

    fn work(self: Arc<Self>) {
        let wake = Arc::new(Condvar::new());
        let mut pool = self.pool.lock();
        pool.is_thread_coming = false;
        loop {
            if let Some((mut jobs, claim)) = pool.queue.take(|key| self.service.group_of(key)) {
                self.call_thread(&mut pool);
                drop(pool);
                let user = jobs[0].user.clone();
                if let Some(offer) = self.offer(&mut jobs) {
                    self.delegate(offer, jobs, claim);
                    pool = self.pool.lock();
                } else {
                    let ended = self.run_batch(jobs, &user);
                    pool = self.pool.lock();
                    // The deferred programs return under the same lock that frees their keys, so no later one
                    // overtakes them.
                    pool.queue.release(&claim, ended.deferred);
                    if let Some(key) = ended.stalled_at {
                        pool.queue.note_silent(self.service.group_of(&key), key);
                    }
                }
                pool.queue.return_thread(&user);
                continue;
            }
            pool.idle.push(wake.clone());
            wake.wait_for(&mut pool, IDLE_TIMEOUT);
            // A thread that was called as its time ran out is no longer listed, and must look at the queue.
            if let Some(at) = pool.idle.iter().position(|other| Arc::ptr_eq(other, &wake)) {
                pool.idle.remove(at);
                pool.threads -= 1;
                return;
            }
            pool.is_thread_coming = false;
        }
    }
}
