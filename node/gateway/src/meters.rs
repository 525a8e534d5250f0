//! Counts the calls, the errors and the latencies of Redis commands and native requests, by command and by user.
//!
//! A Redis command outside a transaction costs one atomic addition, and a native request costs two. A Redis
//! connection counts the user's calls in a plain field, and adds them once for each batch of input. Reading the
//! clock would cost more than all of that, so only the first calls of each command in an interval are timed,
//! and then a sample. A rare command is therefore always timed, and a frequent one hardly ever.
//! Only an error takes a lock.
//!
//! As in Redis, a command is *rejected* if it fails the checks before its execution, and does not count as a call then.
//! It has *failed* if its execution returns an error. A queued command counts when EXEC has executed it.
//!
//! Memory is bounded, because all unknown commands share one meter, and so do the users beyond a limit. Each
//! tenant has meters of its own, which are allocated when their commands are first used.

mod codes;
mod figures;
mod meter;

pub use figures::{CallFigures, CommandFigures};
pub(crate) use meter::CallTotals;

use codes::ErrorCodes;
use flotilla_access::CommandId;
use flotilla_kv::database::TenantId;
use meter::Meter;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

/// The number of connected users that have meters of their own.
const USERS_MAX: usize = 256;
/// The name of the meter of all further users. No user has it, because it contains a space.
const OTHER_USERS: &str = "(other users)";

/// The names of the meters that belong to no Redis command, in the order of the constants of `MeterId`. The meters of the
/// catalog follow them.
const OTHER_NAMES: [&str; 14] = [
    "(unknown)",
    "native|batch",
    "native|cas",
    "native|delete",
    "native|delete_many",
    "native|expire",
    "native|get",
    "native|get_many",
    "native|increment",
    "native|other",
    "native|put",
    "native|scan",
    "native|transaction",
    "native|ttl",
];

/// The position of the meter of one command, subcommand or kind of native request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MeterId(u16);

impl MeterId {
    pub(crate) const UNKNOWN: MeterId = MeterId(0);
    pub(crate) const NATIVE_BATCH: MeterId = MeterId(1);
    pub(crate) const NATIVE_CAS: MeterId = MeterId(2);
    pub(crate) const NATIVE_DELETE: MeterId = MeterId(3);
    pub(crate) const NATIVE_DELETE_MANY: MeterId = MeterId(4);
    pub(crate) const NATIVE_EXPIRE: MeterId = MeterId(5);
    pub(crate) const NATIVE_GET: MeterId = MeterId(6);
    pub(crate) const NATIVE_GET_MANY: MeterId = MeterId(7);
    pub(crate) const NATIVE_INCREMENT: MeterId = MeterId(8);
    pub(crate) const NATIVE_OTHER: MeterId = MeterId(9);
    pub(crate) const NATIVE_PUT: MeterId = MeterId(10);
    pub(crate) const NATIVE_SCAN: MeterId = MeterId(11);
    pub(crate) const NATIVE_TRANSACTION: MeterId = MeterId(12);
    pub(crate) const NATIVE_TTL: MeterId = MeterId(13);

    /// Returns the meter of `command`, or `UNKNOWN` if there is none.
    pub(crate) fn of(command: Option<CommandId>) -> MeterId {
        command.map_or(MeterId::UNKNOWN, |id| {
            MeterId(OTHER_NAMES.len() as u16 + id.index())
        })
    }
}

/// The way in which a command counts if its reply is an error.
#[derive(Clone, Copy)]
pub(crate) enum Blame {
    Rejected(MeterId),
    Failed(MeterId),
}

/// The meters of one tenant on one node.
#[derive(Debug)]
pub struct Meters {
    /// The meter for each `MeterId`.
    commands: Vec<OnceLock<Box<Meter>>>,
    users: Mutex<BTreeMap<String, Arc<Meter>>>,
    codes: ErrorCodes,
    /// The meters of the other tenants, if these are the default tenant's.
    tenants: Mutex<BTreeMap<TenantId, Arc<Meters>>>,
}

/// The name for each `MeterId`.
static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    OTHER_NAMES
        .into_iter()
        .chain(CommandId::all().map(CommandId::name))
        .collect()
});

impl Default for Meters {
    fn default() -> Meters {
        Meters {
            commands: NAMES.iter().map(|_| OnceLock::new()).collect(),
            users: Mutex::default(),
            codes: ErrorCodes::default(),
            tenants: Mutex::default(),
        }
    }
}

impl Meters {
    /// Returns the meters of `tenant`. These must be the meters of the default tenant.
    pub(crate) fn of_tenant(self: &Arc<Meters>, tenant: TenantId) -> Arc<Meters> {
        if tenant.is_default() {
            return self.clone();
        }
        self.tenants.lock().entry(tenant).or_default().clone()
    }

    /// Drops the meters of a tenant that was removed.
    pub(crate) fn remove_tenant(&self, tenant: TenantId) {
        self.tenants.lock().remove(&tenant);
    }

    /// Yields the meters that have been allocated, with their names.
    fn allocated(&self) -> impl Iterator<Item = (&'static str, &Meter)> {
        let named = NAMES.iter().zip(&self.commands);
        named.filter_map(|(name, meter)| Some((*name, &**meter.get()?)))
    }

    /// Returns the number of errors since the start.
    pub(crate) fn error_count(&self) -> u64 {
        let errors =
            |meter: &Meter| meter.rejected.load(Ordering::Relaxed) + meter.failed.load(Ordering::Relaxed);
        self.allocated().map(|(_, meter)| errors(meter)).sum()
    }

    /// Returns the number of executed calls since the start.
    pub(crate) fn calls(&self) -> u64 {
        let meters = self.allocated();
        meters.map(|(_, meter)| meter.calls.load(Ordering::Relaxed)).sum()
    }

    /// Returns the name and the totals of each known command that was used since the last reset.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static str, CallTotals)> {
        self.commands_where(|_| true)
    }

    /// Returns those items of [`Self::commands`] whose names are wanted.
    pub(crate) fn commands_where(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&'static str, CallTotals)> {
        let known = self
            .allocated()
            .filter(|(name, _)| *name != NAMES[usize::from(MeterId::UNKNOWN.0)]);
        let wanted = known.filter(move |(name, meter)| meter.is_used() && is_wanted(name));
        let totals = wanted.map(|(name, meter)| (name, meter.since_reset()));
        totals.filter(|(_, totals)| totals.calls + totals.rejected + totals.failed > 0)
    }

    /// Returns the number of errors with each code since the last reset.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        self.codes.counts()
    }

    /// Makes `commands` and `errors` count from now on.
    pub(crate) fn reset(&self) {
        let used = self.allocated().filter(|(_, meter)| meter.is_used());
        used.for_each(|(_, meter)| meter.reset());
        self.codes.clear();
    }

    /// Ends the current interval, and returns its counts for all tenants. Forgets the users that have no connection.
    pub fn take_interval(&self) -> CommandFigures {
        let mut interval = CommandFigures::default();
        let keep = |all: &mut BTreeMap<String, CallFigures>, name: &str, meter: &Meter| {
            let figures = meter.take_interval();
            if figures != CallFigures::default() {
                all.insert(name.to_owned(), figures);
            }
        };
        for (name, meter) in self.allocated() {
            keep(&mut interval.commands, name, meter);
        }
        self.users.lock().retain(|name, meter| {
            // The check comes first, so that a connection cannot add its last calls after they were taken.
            let is_connected = Arc::strong_count(meter) > 1;
            keep(&mut interval.users, name, meter);
            is_connected
        });
        let tenants: Vec<Arc<Meters>> = self.tenants.lock().values().cloned().collect();
        for meters in tenants {
            interval.add(&meters.take_interval(), 1.0);
        }
        interval
    }

    /// Returns the handle through which the calls of the user `name` are counted.
    pub(crate) fn user(self: &Arc<Meters>, name: &str) -> UserMeter {
        let mut users = self.users.lock();
        let has_room = users.len() < USERS_MAX || users.contains_key(name);
        let name = if has_room { name } else { OTHER_USERS };
        let meter = users.entry(name.to_owned());
        UserMeter {
            meters: self.clone(),
            user: meter.or_insert_with(|| Arc::new(Meter::new())).clone(),
        }
    }

    fn command(&self, id: MeterId) -> &Meter {
        self.commands[usize::from(id.0)].get_or_init(|| Box::new(Meter::new()))
    }
}

/// A call that is being timed.
#[derive(Clone, Copy)]
pub(crate) struct TimedCall {
    command: MeterId,
    /// The number of calls that this one stands for.
    weight: u64,
    started: Instant,
}

/// The handle through which the calls of one user are counted.
#[derive(Clone)]
pub(crate) struct UserMeter {
    meters: Arc<Meters>,
    user: Arc<Meter>,
}

impl UserMeter {
    /// Counts commands that the user has sent, whatever becomes of them.
    pub(crate) fn count_received(&self, count: u64) {
        self.user.calls.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts a call of `command` that has passed its checks. If it returns a call, pass that to `end` once the reply is
    /// complete.
    pub(crate) fn begin(&self, command: MeterId) -> Option<TimedCall> {
        Some(TimedCall {
            command,
            weight: self.meters.command(command).count_call()?,
            started: Instant::now(),
        })
    }

    /// Records the latency of a timed call.
    pub(crate) fn end(&self, call: TimedCall) {
        let nanos = call.started.elapsed().as_nanos() as u64;
        self.meters.command(call.command).record(nanos, call.weight);
        self.user.record(nanos, call.weight);
    }

    /// Counts the encoded Redis `reply` if it is an error.
    #[inline]
    fn note_reply(&self, blame: Blame, reply: &[u8]) {
        if let Some(text) = reply.strip_prefix(b"-") {
            self.count_error(blame, text);
        }
    }

    /// Counts an error whose `text` begins with its code.
    #[cold]
    pub(crate) fn count_error(&self, blame: Blame, text: &[u8]) {
        let (Blame::Rejected(id) | Blame::Failed(id)) = blame;
        let name = NAMES[usize::from(id.0)];
        let command = self.meters.command(id);
        let counter = match blame {
            Blame::Rejected(_) => &command.rejected,
            Blame::Failed(_) => &command.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.user.failed.fetch_add(1, Ordering::Relaxed);
        let is_script = name.starts_with("eval") || name.starts_with("fcall");
        self.meters.codes.count(text, is_script);
    }
}

/// The meters of the queued commands of a transaction. It travels with the EXEC, whose reply another thread may write.
pub(crate) struct TransactionMeter {
    user: UserMeter,
    commands: SmallVec<MeterId, 16>,
}

impl TransactionMeter {
    /// Adds the next queued command.
    pub(crate) fn push(&mut self, command: MeterId) {
        self.commands.push(command);
    }

    /// Counts the queued command with index `at`, which EXEC has executed with this encoded `reply`. Its time counts for
    /// EXEC, because all commands take effect together.
    pub(crate) fn count_step(&self, at: usize, reply: &[u8]) {
        let command = self.commands[at];
        self.user
            .meters
            .command(command)
            .calls
            .fetch_add(1, Ordering::Relaxed);
        self.user.note_reply(Blame::Failed(command), reply);
    }
}

/// The handle through which one Redis connection counts its commands.
pub(crate) struct ConnectionMeter {
    meters: Arc<Meters>,
    /// The name and the meter of the user who has sent the latest command.
    user: Option<(String, UserMeter)>,
    /// The number of that user's commands that `flush` has not added yet.
    received: u64,
}

impl ConnectionMeter {
    pub(crate) fn new(meters: Arc<Meters>) -> ConnectionMeter {
        ConnectionMeter {
            meters,
            user: None,
            received: 0,
        }
    }

    /// Counts a command that `user` has sent. It must precede the other calls for that command.
    pub(crate) fn count_received(&mut self, user: &str) {
        if self.user.as_ref().is_none_or(|(name, _)| name != user) {
            self.switch(user);
        }
        self.received += 1;
    }

    #[cold]
    fn switch(&mut self, user: &str) {
        self.flush();
        self.user = Some((user.to_owned(), self.meters.user(user)));
    }

    fn user(&self) -> &UserMeter {
        &self.user.as_ref().expect("a command was received").1
    }

    /// See [`UserMeter::begin`].
    pub(crate) fn begin(&self, command: MeterId) -> Option<TimedCall> {
        self.user().begin(command)
    }

    /// See [`UserMeter::end`].
    pub(crate) fn end(&self, call: TimedCall) {
        self.user().end(call);
    }

    /// Counts the encoded `reply` if it is an error.
    #[inline]
    pub(crate) fn note_reply(&self, blame: Blame, reply: &[u8]) {
        self.user().note_reply(blame, reply);
    }

    /// Returns the meter for a transaction that has no command yet.
    pub(crate) fn for_transaction(&self) -> TransactionMeter {
        TransactionMeter {
            user: self.user().clone(),
            commands: SmallVec::new(),
        }
    }

    /// Adds the commands since the last flush to the user's meter.
    pub(crate) fn flush(&mut self) {
        if self.received > 0 {
            self.user().count_received(self.received);
            self.received = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TIMED_EVERY;

    #[test]
    fn calls_and_errors_are_exact_and_the_timed_calls_stand_for_all() {
        let meters = Arc::new(Meters::default());
        let [get, set] = ["get", "set"].map(|name| MeterId::of(CommandId::find(name)));
        let mut connection = ConnectionMeter::new(meters.clone());
        let mut timed = 0;
        for (command, user, calls) in [(get, "shop", 10_000), (set, "admin", 3)] {
            for _ in 0..calls {
                connection.count_received(user);
                if let Some(call) = connection.begin(command) {
                    connection.end(call);
                    timed += 1;
                }
            }
        }
        connection.note_reply(Blame::Failed(set), b"+OK\r\n");
        connection.note_reply(Blame::Failed(set), b"-ERR syntax error\r\n");
        connection.count_received("admin");
        connection.note_reply(Blame::Rejected(MeterId::UNKNOWN), b"-ERR unknown command\r\n");
        connection.flush();
        assert!(timed < 400, "{timed} calls read the clock");

        // A reset of INFO must not change the figures of the page.
        meters.reset();
        assert_eq!((meters.commands().count(), meters.errors().len()), (0, 0));
        let interval = meters.take_interval();
        let counts = |figures: &CallFigures| (figures.calls, figures.errors);
        let represented = |name: &str| interval.commands[name].latencies.values().sum::<f64>();
        assert_eq!(counts(&interval.commands["set"]), (3.0, 1.0));
        assert_eq!(counts(&interval.commands["(unknown)"]), (1.0, 1.0));
        assert_eq!(counts(&interval.users["shop"]), (10_000.0, 0.0));
        assert_eq!(counts(&interval.users["admin"]), (4.0, 2.0));
        assert_eq!(represented("set"), 3.0);
        assert!((represented("get") - 10_000.0).abs() <= TIMED_EVERY as f64);
        assert_eq!(meters.take_interval(), CommandFigures::default());
        assert!(
            connection.begin(get).is_some(),
            "a new interval is timed exactly again"
        );
    }

    #[test]
    fn the_users_beyond_the_limit_share_a_meter_and_those_without_a_connection_are_forgotten() {
        let meters = Arc::new(Meters::default());
        for number in 0..USERS_MAX + 10 {
            meters.user(&number.to_string()).count_received(1);
        }
        let users = meters.take_interval().users;
        assert_eq!((users.len(), users[OTHER_USERS].calls), (USERS_MAX + 1, 10.0));
        assert!(meters.users.lock().is_empty());
    }
}
