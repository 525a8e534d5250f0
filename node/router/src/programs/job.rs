//! The interface between a program and the threads that run it.

use super::clock::TimeReplies;
use super::limits::{PROGRAM_FETCHED_BYTES_MAX, PUBLISHED_BYTES_MAX, REPLY_BYTES_MAX, SCRIPT_BYTES_MAX};
use super::memory::ScriptBudget;
use super::remote::RemoteRows;
use super::wire::ScriptCall;
use crate::memory::Charge;
use crate::service::Target;
use bytes::Bytes;
use flotilla_kv::answer::bytes_without_long_values;
use flotilla_kv::cost::{repetition_bytes, repetition_bytes_of};
use flotilla_kv::limits::{PROGRAM_CHANGED_BYTES_MAX, PROGRAM_CHANGED_ROWS_MAX, TRANSACTION_KEYS_MAX};
use flotilla_kv::program::{Allowance, DecodedStep, Workspace};
use flotilla_kv::{Answer, Query, Slice, Step, Tree};
use multiraft::{Outcome, Refusal};
use std::any::Any;
use std::cell::RefMut;
use std::fmt::Display;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The time after which a program releases its reservations while it waits for a command such as KEYS. That command may be
/// waiting for a transaction that waits for the program.
const RANGE_READ_YIELDS_AFTER: Duration = Duration::from_millis(50);

/// The number of copies of an expanded value: in its request, the workspace, the `Install` and the log entry.
const EXPANDED_COPIES: usize = 4;

/// The work of one command that runs as a program.
pub trait Program: Send {
    /// Runs the program, and keeps its reply. It may be called again, and must then start afresh. After an error, the
    /// program's changes are undone.
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit>;

    /// Returns `false` if the program must no longer take effect, because its client has gone.
    fn is_wanted(&self) -> bool {
        true
    }

    /// Returns `true` if the program counts in `ProgramCounters`.
    fn is_counted(&self) -> bool {
        true
    }

    /// Returns `true` if the program is a script, which never sees the version of a key.
    fn is_script(&self) -> bool {
        false
    }

    /// Returns a hash of the program's code if it may run on a thread that must not wait, and `None` otherwise. The
    /// program must then wait only through its [`Environment`].
    fn inline_identity(&mut self) -> Option<u64> {
        None
    }

    /// Returns the program in the form in which another node can run it, or `None` if it must run on this one. It may
    /// block.
    fn portable(&mut self) -> Option<PortableScript<'_>> {
        None
    }

    /// Returns the encoded reply of a program that is portable.
    fn reply_mut(&mut self) -> Option<&mut Bytes> {
        None
    }

    /// Replies to the client. `Ok` means that the last run has taken effect.
    fn finish(self: Box<Self>, result: Result<(), Outcome>);
}

/// A script that needs nothing from its connection except these settings.
pub struct PortableScript<'p> {
    /// A hash of the script's source.
    pub identity: u64,
    /// The name of the client's user.
    pub user_name: &'p str,
    /// The user's rights, which display as ACL rules, or `None` if the user has all rights.
    pub rights: Option<&'p dyn Display>,
    /// The call, whose field `user` is not set yet.
    pub call: ScriptCall<'p>,
}

/// A program that waits to be run.
pub struct Job {
    /// The ID of the connection. Its programs take effect in the order of their submission.
    pub client: u64,
    /// The keys that the program is known to access. It may access others too.
    pub keys: Vec<Bytes>,
    /// Whether the program never writes.
    pub is_read: bool,
    /// The time at which the program fails unless it has ended.
    pub deadline: Instant,
    /// The work.
    pub program: Box<dyn Program>,
}

impl Job {
    /// Returns `true` if the program is a script that has declared a key, and so belongs to a range.
    pub(super) fn is_script_with_keys(&self) -> bool {
        self.program.is_script() && !self.keys.is_empty()
    }

    /// Returns a job that accesses no key, and only calls `work` on a thread that may block. `work` gets an error if the
    /// job is rejected, and must not block then.
    pub fn chore(
        client: u64,
        timeout: Duration,
        work: impl FnOnce(Result<(), Outcome>) + Send + 'static,
    ) -> Job {
        Job {
            client,
            keys: Vec::new(),
            is_read: true,
            deadline: Instant::now() + timeout,
            program: Box::new(Chore(work)),
        }
    }
}

struct Chore<F>(F);

impl<F: FnOnce(Result<(), Outcome>) + Send> Program for Chore<F> {
    fn run(&mut self, _: &mut Environment<'_, '_>) -> Result<(), Limit> {
        Ok(())
    }

    fn is_counted(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        (self.0)(result);
    }
}

/// The reason why a program was stopped without a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The program has run until its deadline.
    Time,
    /// The script has allocated too much memory.
    Memory,
    /// The program has changed too much for one log entry.
    Changes,
    /// The program has fetched too much.
    Fetched,
    /// The program needs more of the clients' memory than even an idle node could give it.
    Budget,
    /// The reply is too long.
    Reply,
    /// The reply is too long for a response to a native client.
    NativeReply,
    /// The program has published too much.
    Messages,
    /// Staging a large collection has used up much of a time to live.
    Lifetime,
    /// The node has too many messages on their way, or its clients hold too much memory.
    Overloaded,
    /// SCRIPT KILL has stopped the script.
    Killed,
    /// A row could not be fetched. The batch knows why.
    Interrupted,
}

impl Limit {
    /// Returns the outcome that carries the error for the client.
    pub fn outcome(self) -> Outcome {
        let error = |text: String| Outcome::Answered(Answer::Tree(Tree::Error(text.into())).encode());
        let cause = match self {
            Limit::Overloaded => return Outcome::Refused(Refusal::Overloaded),
            Limit::Killed => {
                return error("ERR Script killed by user with SCRIPT KILL: nothing was changed".into());
            }
            Limit::Lifetime => {
                return error(
                    "ERR writing the large value took more than half of a time to live: nothing was changed, \
                     extend the time to live first, or set it after the command has returned"
                        .into(),
                );
            }
            Limit::NativeReply => {
                return error(
                    "ERR the reply would exceed the 16 MiB of a native response: nothing was changed, send the \
                     command to the Redis port"
                        .into(),
                );
            }
            Limit::Messages => format!("publishes more than {} MiB", PUBLISHED_BYTES_MAX >> 20),
            Limit::Time | Limit::Interrupted => "did not finish within the request timeout".to_owned(),
            Limit::Memory => format!("needs more than {} MiB of memory", SCRIPT_BYTES_MAX >> 20),
            Limit::Changes => {
                let megabytes = PROGRAM_CHANGED_BYTES_MAX >> 20;
                format!("changes more than {PROGRAM_CHANGED_ROWS_MAX} rows or {megabytes} MiB at once")
            }
            Limit::Fetched => {
                format!(
                    "reads more than {TRANSACTION_KEYS_MAX} keys or {} MiB",
                    PROGRAM_FETCHED_BYTES_MAX >> 20
                )
            }
            Limit::Budget => "exceeds the memory that the option limits.client_bytes allows".to_owned(),
            Limit::Reply => format!("has a reply of more than {} MiB", REPLY_BYTES_MAX >> 20),
        };
        error(format!(
            "ERR the command or script {cause}: nothing was changed, use smaller steps"
        ))
    }
}

/// The keys as one run of a program sees them.
pub struct Environment<'e, 's> {
    pub(super) workspace: &'e mut Workspace<'s>,
    pub(super) remote: &'s RemoteRows<'s>,
    /// The time at which this run must end, even if it makes progress.
    pub latest_deadline: Instant,
    /// Whether the program is the first of its batch, whose deadline is that of the attempt.
    is_first: bool,
    /// The charge for the members that the latest request has repeated. The program may still be converting them.
    repetitions: Charge,
    /// The reply of TIME, once this run has needed it.
    time: Option<Duration>,
}

impl<'e, 's> Environment<'e, 's> {
    pub(super) fn new(
        workspace: &'e mut Workspace<'s>,
        remote: &'s RemoteRows<'s>,
        latest_deadline: Instant,
        is_first: bool,
    ) -> Self {
        Environment {
            workspace,
            remote,
            latest_deadline,
            is_first,
            repetitions: Charge::default(),
            time: None,
        }
    }

    /// Charges the node for a reply of this size. The charge must end before the reply is passed to its connection, which
    /// counts it again.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Limit> {
        if !self.remote.has_budget_for(bytes) {
            return Err(Limit::Budget);
        }
        self.remote.memory.charge(bytes).ok_or(Limit::Overloaded)
    }

    /// Charges the node for requests of `bytes` that a command has expanded to, and for the earlier changes.
    pub fn charge_expansion(&mut self, bytes: usize) -> Result<(), Limit> {
        let (_, changed_bytes) = self.workspace.changed();
        // The new charge replaces the previous one.
        self.remote.expansion.take();
        let charge = self.charge(EXPANDED_COPIES * (bytes + changed_bytes))?;
        self.remote.expansion.replace(charge);
        Ok(())
    }

    /// Returns the budget for one run of a script.
    pub fn script_budget(&self) -> Rc<ScriptBudget> {
        let budget = self.remote.memory.budget();
        self.remote.script.replace(Rc::downgrade(&budget));
        budget
    }

    /// Returns the reason why `budget` has refused memory. A retry helps only if an idle node would have granted it.
    pub fn refusal_of(&self, budget: &ScriptBudget) -> Limit {
        let missing = budget.wanted.get() - budget.charged.get();
        if self.remote.has_budget_for(missing) {
            Limit::Overloaded
        } else {
            Limit::Budget
        }
    }

    /// Pauses a long script until its next turn among those of its user.
    pub fn pace(&self) {
        self.remote.pace(self.deadline());
    }

    /// Returns the time at which this run must end unless it makes progress.
    fn deadline(&self) -> Instant {
        if self.is_first {
            self.remote.deadline().min(self.latest_deadline)
        } else {
            self.latest_deadline
        }
    }

    /// Fails if the run's time is over. `has_progressed` says whether it has run a command since the last call.
    pub fn check_time(&self, has_progressed: bool) -> Result<(), Limit> {
        if has_progressed {
            self.remote.note_progress();
        }
        (Instant::now() < self.deadline())
            .then_some(())
            .ok_or(Limit::Time)
    }

    /// Fails if the run must end, because a row could not be fetched or a key has changed. A program that computes for long
    /// calls it from time to time.
    pub fn poll(&self) -> Result<(), Limit> {
        self.remote.check_if_due(self.workspace);
        self.check_fault()
    }

    /// Fails if the attempt has ended.
    fn check_fault(&self) -> Result<(), Limit> {
        (!self.remote.has_failed())
            .then_some(())
            .ok_or(Limit::Interrupted)
    }

    /// Makes the batch check its keys at its end, even if it has read them at one moment and changes nothing.
    pub fn require_check(&self) {
        self.remote.needs_check.set(true);
    }

    /// Returns `true` if this run only collects the names of keys, and sees a state that never existed.
    pub fn is_prefetch_run(&self) -> bool {
        self.remote.prefetch_run.has_begun()
    }

    /// Returns `true` if the program runs on a thread that serves connections, and must be short.
    pub fn is_inline(&self) -> bool {
        self.remote.is_inline.get()
    }

    /// Returns `true` if the program may only access keys, because it runs inline or for a client of another node.
    pub fn is_restricted(&self) -> bool {
        self.remote.is_restricted()
    }

    /// Fails if the program is restricted. It must then run again, on a thread of its client's node.
    pub fn require_own_thread(&self) -> Result<(), Limit> {
        self.remote.require_own_thread().ok_or(Limit::Interrupted)
    }

    /// Returns the keys that the batch has created or deleted, each with whether it now exists.
    pub fn created_and_deleted_keys(&self) -> impl Iterator<Item = (Bytes, bool)> {
        self.workspace.created_and_deleted_keys()
    }

    /// Returns the reply of TIME, which is the same throughout this run.
    pub fn time(&mut self, replies: &TimeReplies) -> Result<Duration, Limit> {
        if let Some(time) = self.time {
            return Ok(time);
        }
        if !self.remote.knows_time() {
            // The read of any key returns the time of its range.
            let keys = vec![Slice(b"")];
            self.call(&DecodedStep::Read(Query::Exists { keys }))?;
        }
        self.workspace.has_shown_time = true;
        Ok(*self.time.insert(replies.next(self.remote.precise_time())))
    }

    /// Returns the cache of type `T` that the programs of this attempt share. All of them have arrived before anything
    /// was cached.
    ///
    /// # Panics
    ///
    /// Panics if a cache is borrowed already.
    pub fn cache<T: Any + Default>(&self) -> RefMut<'s, T> {
        RefMut::map(self.remote.caches.borrow_mut(), |caches| {
            if !caches.iter().any(|cache| cache.is::<T>()) {
                caches.push(Box::new(T::default()));
            }
            let found = caches.iter_mut().find_map(|cache| cache.downcast_mut());
            found.expect("the cache has been added")
        })
    }

    /// Calls `wait`, which waits for the gateways of other nodes. That time does not count as running.
    pub fn wait_for_nodes<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.remote.idle(wait)
    }

    /// Sends a read to a range. A page of keys shows the batch's changes, and other answers do not. The keys of
    /// the read are not checked. Matching the changed keys against a pattern may take `steps_max` steps.
    pub fn read_range(&self, target: Target, payload: Bytes, steps_max: usize) -> Result<Outcome, Limit> {
        self.require_own_thread()?;
        let mut outcome = self
            .remote
            .request(target, payload.clone(), RANGE_READ_YIELDS_AFTER)
            .ok_or(Limit::Interrupted)?;
        if self.workspace.changed_keys().next().is_some()
            && let Outcome::Answered(answer) = &mut outcome
            && let Some(Answer::Page(mut page)) = Answer::decode(answer.clone())
            && let Ok(query) = Query::decode(&payload)
        {
            // Nothing checks the time while the keys are matched, so that work needs a limit of its own.
            self.workspace
                .merge_changes(&query, &mut page, steps_max)
                .ok_or(Limit::Time)?;
            *answer = Answer::Page(page).encode();
        }
        self.check_time(true).map(|()| outcome)
    }

    /// Returns the answer of a range to `query`, which names a key. The program takes effect only if that answer was
    /// current. The read is no part of its transaction, so it neither reserves nor checks the key, and does not see the
    /// batch's changes.
    pub fn read_unchecked(&self, query: &Query<'_>) -> Result<Answer, Limit> {
        self.remote.read_unchecked(query).ok_or(Limit::Interrupted)
    }

    /// Runs an encoded command or query that names its keys, and returns its encoded answer.
    pub fn run(&mut self, request: Step<'_>) -> Result<Bytes, Limit> {
        self.charge_repetitions(repetition_bytes(request))?;
        let answer = self.workspace.run(request);
        self.check_allowance()?;
        self.poll()?;
        // Decoding an answer takes time, so a short one is not measured.
        let is_short = answer.len() <= REPLY_BYTES_MAX;
        self.check_sizes(if is_short {
            0
        } else {
            bytes_without_long_values(&answer)
        })?;
        Ok(answer)
    }

    /// Runs a single command or query as [`Self::run`] does, without encoding it or its answer. It does not
    /// read the clock, so the caller must call [`Self::poll`] from time to time.
    pub fn call(&mut self, request: &DecodedStep<'_>) -> Result<Answer, Limit> {
        self.charge_repetitions(match request {
            DecodedStep::Read(query) => repetition_bytes_of(query),
            DecodedStep::Write(_) => 0,
        })?;
        let answer = self.workspace.call(request);
        self.check_allowance()?;
        self.check_fault()?;
        self.check_sizes(match &answer {
            Answer::Tree(tree) => tree.encoded_bytes(),
            // The answers about one string are always short enough.
            _ => 0,
        })?;
        Ok(answer)
    }

    /// Fails if the last command was too long for an inline batch. Nothing checks the time within a command.
    fn check_allowance(&mut self) -> Result<(), Limit> {
        if self.workspace.allowance != Allowance::Exceeded {
            return Ok(());
        }
        self.workspace.allowance = Allowance::Short;
        self.require_own_thread().and(Err(Limit::Interrupted))
    }

    fn charge_repetitions(&mut self, bytes: usize) -> Result<(), Limit> {
        // Release the previous charge first, so that two requests in a row do not need twice the memory.
        self.repetitions = Charge::default();
        self.repetitions = self.charge(bytes)?;
        Ok(())
    }

    /// Fails if the changes are too large, or an answer of `answer_bytes` is.
    fn check_sizes(&self, answer_bytes: usize) -> Result<(), Limit> {
        if self.workspace.has_too_many_changes() {
            Err(Limit::Changes)
        } else if answer_bytes > REPLY_BYTES_MAX {
            Err(Limit::Reply)
        } else {
            Ok(())
        }
    }
}
