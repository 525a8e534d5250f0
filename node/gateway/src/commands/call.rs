//! The context in which a command handler runs.
//!
//! A `Call` gives the handler the command's arguments, the state of the connection, and methods to write a
//! reply or to build requests to ranges. After MULTI, calls are stored as `QueuedCommand` until EXEC.

use super::direct_replies::DirectReplies;
use super::help::HELP;
use crate::clients::client::Client;
use crate::clients::tracking::Mode;
use crate::database::Database;
use crate::database::visibility::Visibility;
use crate::diagnostics::monitor::Monitor;
use crate::dispatch::pubsub::{Message, Subscriptions};
use crate::dispatch::routine::Routine;
use crate::dispatch::task::{Class, Task};
use crate::fanout::exec::Exec;
use crate::fanout::gather::{Gather, Join};
use crate::fanout::part::answer_bytes;
use crate::fanout::watch::Watch;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::login::Login;
use crate::meters::TransactionMeter;
use crate::node::Node;
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Protocol, Refused, Reply};
use crate::protocol::shape::Shape;
use crate::protocol::spec::{Spec, takes};
use crate::value_limit::{ValueLimit, has_long_values};
use bytes::{Bytes, BytesMut};
use flotilla_access::{Applied, EditError};
use flotilla_kv::cost;
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_kv::growth::growth_of;
use flotilla_kv::info::CommandInfo;
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use flotilla_kv::program::DecodedStep;
use flotilla_kv::{Command, Query, Slice, key_in, number, tag};
use flotilla_router::service::{Estimate, Kind, Request, Target};
use multiraft::{GroupId, Ticket};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// The description of a command, and the function that executes it.
pub(crate) struct Handler {
    pub(crate) spec: Spec,
    pub(crate) run: fn(&mut Call<'_>) -> Outcome,
}

/// Declares a list of [`Handler`]s, with one row for each command:
///
/// ```text
/// "name" arity [flags] (first_key last_key key_step Access...) group "Summary." => function, { "sub" arity };
/// ```
///
/// The columns are the fields of [`Spec`], and the subcommands are optional. A handler of one line is a
/// closure in its row. The rows are the only source for arity errors, for the replies of `COMMAND`, and for
/// the list of commands in the manual.
///
/// A command with keys needs at least one `Access`, which is a variant of `flotilla_access::KeyAccess`. For
/// example, `(1 2 1 Read Write)` needs the rights to read the first key and to write the second. The command's
/// ACL categories come from `flotilla_access::catalog`.
macro_rules! commands {
    ($($name:literal $arity:literal [$($flag:ident)*] ($first:literal $last:literal $step:literal $($access:ident)*)
        $group:ident $summary:literal => $run:expr $(, { $($sub:literal $sub_arity:literal)* })?;)*) => {
        &[$($crate::commands::call::Handler {
            spec: $crate::protocol::spec::Spec {
                name: $name,
                arity: $arity,
                flags: &[$(stringify!($flag)),*],
                keys: ($first, $last, $step),
                access: &[$(flotilla_access::KeyAccess::$access),*],
                group: stringify!($group),
                summary: $summary,
                subcommands: &[$($(($sub, $sub_arity)),*)?],
            },
            run: $run,
        }),*]
    };
}

pub(crate) use commands;

/// The result of a command handler. `Ok(None)` means that the handler has already written the reply, or has
/// left it to an [`Executor`] or in the [`DirectReplies`]. `Ok(Some(_))` holds the requests that the reply needs.
pub(crate) type Outcome = Result<Option<Work>, Refused>;

/// The requests that must be answered before a command's reply can be written.
pub(crate) enum Work {
    /// One request, and the rule for converting its answer into the Redis reply.
    One(Request, Shape),
    /// Several requests, and the state that combines their answers.
    Many(Vec<Request>, Gather),
    /// The requests of the first stage of an EXEC, and the state of that command.
    Exec(Vec<Request>, Box<Exec>),
    /// A command whose reply is produced outside the ranges.
    Task(Task),
    /// The message of a queued PUBLISH, which must be sent only if its transaction or script takes effect.
    Publish(Message),
    /// A queued script, or a large RESTORE in a transaction or a script.
    Routine(Routine),
}

impl Work {
    /// Returns the work of a command that sends `parts`, and combines their answers with `join`.
    pub(crate) fn many(parts: Vec<Request>, join: Join) -> Work {
        Work::Many(parts, Gather::new(join))
    }

    /// Returns the work of a command that overlaps with no other one, and holds `bytes` of memory. When its
    /// turn has come, `run` is spawned on the runtime. It must answer the ticket exactly once.
    pub(crate) fn spawn<F>(bytes: usize, run: impl FnOnce(Arc<Node>, Ticket) -> F + Send + 'static) -> Work
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Work::Task(Task::new(Class::Alone, bytes, move |node, ticket| {
            tokio::spawn(run(node.clone(), ticket));
        }))
    }
}

/// Runs the request of a command on the handler's own thread, as a script does. The request still borrows the
/// command's arguments then, so it need not be encoded.
pub(crate) trait Executor {
    /// Runs `request`, and keeps the reply into which `shape` converts its answer.
    fn execute(&self, request: &DecodedStep<'_>, shape: &Shape);
}

/// One invocation of a command, as its handler sees it.
pub(crate) struct Call<'a> {
    /// The state that all connections of the node share.
    pub(crate) node: &'a Node,
    /// The settings and the transaction state of this connection.
    pub(crate) session: &'a mut SessionState,
    /// The description of the command.
    pub(crate) spec: &'static Spec,
    /// The arguments, starting with the command's name. Their number and their lengths have already been
    /// checked.
    pub(crate) arguments: Arguments<'a>,
    /// The buffer to which the reply is written.
    pub(crate) out: &'a mut BytesMut,
    /// Whether the command runs as a part of EXEC or of a script.
    pub(crate) is_queued: bool,
    /// The replies of the reads that need no request. It is `None` if an earlier command is in the pipeline.
    pub(crate) direct: Option<&'a RefCell<DirectReplies>>,
    /// The executor that takes the command's request, unless the handler builds a `Request` itself.
    pub(crate) executor: Option<&'a dyn Executor>,
}

impl<'a> Call<'a> {
    pub(crate) fn argument(&self, at: usize) -> &'a [u8] {
        self.arguments.get(at)
    }

    /// Returns the argument at index `at` as an operand of a request.
    pub(crate) fn slice(&self, at: usize) -> Slice<'a> {
        Slice(self.arguments.get(at))
    }

    pub(crate) fn integer(&self, at: usize) -> Result<i64, Refused> {
        number::parse(self.argument(at)).ok_or(NOT_AN_INTEGER.into())
    }

    /// Returns `true` if the argument at index `at` equals `word`, ignoring ASCII case.
    pub(crate) fn is(&self, at: usize, word: &str) -> bool {
        self.argument(at).eq_ignore_ascii_case(word.as_bytes())
    }

    /// Returns an error if `key` exceeds the configured maximum length.
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), Refused> {
        check_length("key", key.len(), self.node.options.key_bytes_max)
    }

    /// Returns an error if an argument is too long for its command. RESTORE checks the strings inside its payload instead.
    pub(crate) fn check_values(&self) -> Result<(), Refused> {
        let longest = self.longest_argument();
        if longest <= self.whole_bytes_max() || self.spec.name == "restore" {
            return Ok(());
        }
        self.check_value(self.spec.group, "argument", longest)
    }

    fn longest_argument(&self) -> usize {
        self.arguments.iter().map(<[u8]>::len).max().unwrap_or(0)
    }

    /// Returns the length that every value may have, and that a whole string may reach.
    pub(crate) fn whole_bytes_max(&self) -> usize {
        self.node.options.value_bytes_max.min(WHOLE_BYTES_MAX)
    }

    /// Returns the length to which a command may extend a string.
    pub(crate) fn string_bytes_max(&self) -> u64 {
        if self.allows_pieces() {
            self.node.options.value_bytes_max as u64
        } else {
            self.whole_bytes_max() as u64
        }
    }

    /// Returns an error if `length` exceeds the limit for the values of the commands in `group`. `what` is the word for the
    /// value in the error.
    pub(crate) fn check_value(&self, group: &str, what: &str, length: usize) -> Result<(), Refused> {
        let limit = ValueLimit::of(self.node, group);
        if length <= limit.bytes {
            return Ok(());
        }
        Err(limit.refuse(
            self.node,
            (self.session.client.address, self.spec.name),
            what,
            length,
        ))
    }

    pub(crate) fn reply(&mut self) -> Reply<'_> {
        Reply::new(self.out, self.session.protocol)
    }

    /// Sends `command` to the range of its key. `shape` says how to convert the answer into the Redis reply.
    pub(crate) fn write<'c>(&self, command: impl Into<Command<'c>>, shape: Shape) -> Outcome {
        match self.executor {
            Some(executor) => self.execute_with(executor, &DecodedStep::Write(command.into()), &shape),
            None => Ok(Some(Work::One(self.write_part(command)?, shape))),
        }
    }

    /// Sends `query` to the range of its key. `shape` says how to convert the answer into the Redis reply.
    pub(crate) fn read(&self, query: Query<'_>, shape: Shape) -> Outcome {
        match self.executor {
            Some(executor) => self.execute_with(executor, &DecodedStep::Read(query), &shape),
            None if self.read_directly(&query, &shape).is_some() => Ok(None),
            None => Ok(Some(Work::One(self.read_part(&query)?, shape))),
        }
    }

    /// Returns the work that runs `routine`, either within the enclosing transaction or script, or on its own.
    pub(crate) fn routine_work(&self, routine: Routine) -> Work {
        if self.is_queued {
            Work::Routine(routine)
        } else {
            Work::Task(routine.into_task(self.session.client.id, self.spec, self.session.protocol))
        }
    }

    /// Passes `request` to `executor`. Returns an error if some node does not support the request's feature
    /// level.
    pub(crate) fn execute_with(
        &self,
        executor: &dyn Executor,
        request: &DecodedStep<'_>,
        shape: &Shape,
    ) -> Outcome {
        self.check_level(request.info().level)?;
        executor.execute(request, shape);
        Ok(None)
    }

    /// Reads the string at `key`, as `read` does.
    pub(crate) fn get(&self, key: Slice<'_>, shape: Shape) -> Outcome {
        self.read(Query::Get { key }, shape)
    }

    /// Returns the request for a write that names at least one key.
    pub(crate) fn write_part<'c>(&self, command: impl Into<Command<'c>>) -> Result<Request, Refused> {
        let command = command.into();
        let payload = command.encode();
        let estimate = Estimate {
            growth: growth_of(&command, payload.len()),
            cost: cost::of_command(&command),
        };
        self.described_part(command.info(), Kind::Write, payload, estimate)
    }

    /// Returns the request for a read that names at least one key.
    pub(crate) fn read_part(&self, query: &Query<'_>) -> Result<Request, Refused> {
        let growth = 0;
        let cost = cost::of_query(query);
        self.described_part(
            query.info(),
            Kind::Read,
            query.encode(),
            Estimate { growth, cost },
        )
    }

    /// Returns an error if some node does not support the feature level `level`.
    pub(super) fn check_level(&self, level: u16) -> Result<(), Refused> {
        // The commands of a script run on this node, but an older replica may be unable to store their results.
        if level == BASE_LEVEL || self.node.service.allows(level) {
            return Ok(());
        }
        let name = self.spec.name.to_uppercase();
        Err(format!("ERR {name} is not available until all nodes are upgraded: nothing was changed").into())
    }

    /// Builds a request, and derives its routing and the memory for its answer from `info`.
    /// Returns an error if some node does not support the request's feature level.
    fn described_part(
        &self,
        info: CommandInfo<'_, '_>,
        kind: Kind,
        payload: Bytes,
        estimate: Estimate,
    ) -> Result<Request, Refused> {
        self.check_level(info.level)?;
        let key = info.keys.routing_key().expect("the command names a key");
        let mut part = self.encoded_part(key, kind, payload)?;
        part.estimate = Some(estimate);
        Ok(part.with_answer_bytes(answer_bytes(info.answer, self.whole_bytes_max())))
    }

    /// Returns a request that is routed by `key`, and reserves no memory for its answer.
    pub(crate) fn encoded_part(&self, key: &[u8], kind: Kind, payload: Bytes) -> Result<Request, Refused> {
        let has_long_value = payload.len() > WHOLE_BYTES_MAX
            && has_long_values(self.spec.group)
            && self.longest_argument() > WHOLE_BYTES_MAX;
        if !has_long_value {
            check_size(payload.len(), PAYLOAD_BYTES_MAX)?;
        }
        let target = Target::Key(key_in(&payload, key));
        let mut part = Request::in_group(self.group_of(key), target, kind, payload);
        part.needs_program = has_long_value;
        Ok(part)
    }

    /// Returns the group by which the connection orders a request for `key`. A script's requests run in its
    /// workspace, so they get a group without keys, which saves the search.
    fn group_of(&self, key: &[u8]) -> GroupId {
        if self.session.is_script {
            GroupId::META
        } else {
            self.node.service.group_of(key)
        }
    }

    /// Sends `command`, which names the keys of this call, so that it takes effect atomically wherever the
    /// keys are.
    pub(crate) fn write_atomically<'c>(&self, command: impl Into<Command<'c>>, shape: Shape) -> Outcome {
        if self.executor.is_some() {
            return self.write(command, shape);
        }
        let part = self.atomic(self.write_part(command)?, self.keys());
        Ok(Some(Work::One(part, shape)))
    }

    /// Returns `part`, routed so that it accesses all its `keys` atomically. The request is unchanged if the
    /// keys share a tag. Otherwise it runs as a transaction if they are in several ranges when it arrives.
    pub(crate) fn atomic<'k>(&self, mut part: Request, keys: impl Iterator<Item = &'k [u8]>) -> Request {
        let first = part.routing_key().clone();
        let mut others = keys.filter(|key| !tag::together(&first, key)).peekable();
        if others.peek().is_none() {
            return part;
        }
        if others.any(|key| self.group_of(key) != part.group) {
            part.may_span_ranges = true;
        }
        part.target = Target::Keys(first.clone());
        part
    }

    /// Returns the keys among the arguments.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.spec.keys_of(&self.arguments)
    }

    /// Returns the keys as the client has sent them, without the entries that are only data (`Spec::is_data`).
    pub(crate) fn keys_without_data(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let spec = self.spec;
        let key_bytes_max = self.node.options.key_bytes_max;
        self.keys().filter(move |key| !spec.is_data(key, key_bytes_max))
    }

    /// Returns a key of the command that neither equals `first` nor shares its tag, if there is one.
    pub(crate) fn key_apart_from(&self, first: &[u8]) -> Option<&'a [u8]> {
        self.keys().find(|key| !tag::together(first, key))
    }

    /// Returns the arguments at the given positions.
    pub(crate) fn slices(&self, places: &[usize]) -> Vec<Slice<'a>> {
        places.iter().map(|at| self.slice(*at)).collect()
    }

    /// Treats all arguments after the command's name as keys, and returns their indexes for each group that
    /// serves some of them.
    pub(crate) fn keys_by_group(&self) -> BTreeMap<GroupId, Vec<usize>> {
        let mut groups: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        for at in 1..self.arguments.len() {
            groups
                .entry(self.node.service.group_of(self.argument(at)))
                .or_default()
                .push(at);
        }
        groups
    }

    /// Returns the selected database.
    pub(crate) fn database(&self) -> Database {
        self.session.database
    }

    /// Returns the keys of the selected database that the connection's user may list.
    pub(crate) fn visibility(&self) -> Visibility {
        let user = self.session.login.user().expect("commands on keys need a user");
        Visibility::new(self.database(), user)
    }

    /// Returns the database that the argument at index `at` names, or an error if it does not exist.
    pub(crate) fn database_at(&self, at: usize) -> Result<Database, Refused> {
        match i32::try_from(self.integer(at)?).map(u16::try_from) {
            Ok(Ok(number)) if let Some(database) = self.node.database(number) => Ok(database),
            Ok(_) => Err("ERR DB index is out of range".into()),
            Err(_) => {
                let least = i32::MIN;
                let most = i32::MAX;
                Err(format!("ERR value is out of range, value must between {least} and {most}").into())
            }
        }
    }

    /// Runs `handler`. The keys among the arguments that it sees are the stored keys of the selected database.
    pub(crate) fn run(&mut self, handler: &'static Handler) -> Outcome {
        if let Some(mode) = self.session.tracking {
            self.track(mode);
        }
        let database = self.database();
        if database == Database::ZERO || !self.spec.has_keys() {
            self.keys().try_for_each(|key| database.key(key).map(drop))?;
            return self.run_sampled(handler);
        }
        // The stored keys follow the original arguments. A short command allocates only its keys.
        let mut bytes = SmallVec::<u8, 512>::new();
        let mut ranges = SmallVec::<Range<usize>, 8>::new();
        let mut append = |argument: &[u8]| {
            bytes.extend_from_slice_copy(argument);
            bytes.len() - argument.len()..bytes.len()
        };
        ranges.extend(self.arguments.iter().map(&mut append));
        for at in self.spec.key_places(&self.arguments) {
            ranges[at] = append(&database.key(self.argument(at))?);
        }
        let mut call = Call {
            node: self.node,
            session: self.session,
            spec: self.spec,
            arguments: Arguments::new(&bytes, &ranges),
            out: self.out,
            is_queued: self.is_queued,
            direct: self.direct,
            executor: self.executor,
        };
        call.run_sampled(handler)
    }

    /// Notes the keys that a client with a cache is about to read or to write.
    fn track(&self, mode: Mode) {
        let trackers = &self.node.trackers;
        let id = self.session.client.id;
        let is_cached = match mode {
            Mode::Reads => true,
            Mode::OptIn => self.session.has_opted,
            Mode::OptOut => !self.session.has_opted,
            Mode::Broadcast => return,
        };
        if self.spec.flags.contains(&"write") {
            trackers.note_write(id, self.keys());
        } else if is_cached && self.spec.is_read_of_keys() {
            trackers.note_read(
                &self.node.options.memory,
                id,
                self.database().0,
                self.keys_without_data(),
            );
        }
    }

    /// Counts the command for the range of one of its keys, so that the range's leader can follow its clients. Only
    /// connections call this, because the place where a script's commands run says nothing about its client.
    pub(crate) fn count_for_range(&self) {
        self.node.options.range_counts.count(|random| {
            let key = self.keys().nth(random.checked_rem(self.keys().count())?)?;
            Some(self.node.service.group_of(&self.database().inline_position(key)))
        });
    }

    /// Runs `handler`, and records one of the keys in the hot-key statistics if the sampler selects the command.
    fn run_sampled(&mut self, handler: &Handler) -> Outcome {
        let work = (handler.run)(self)?;
        if self.node.quota.limit() > 0 {
            self.node
                .quota
                .note_command(self.spec, self.arguments, self.keys());
        }
        let top = &self.node.options.top;
        let drawn = top
            .draw()
            .and_then(|drawn| drawn.checked_rem(self.keys().count()));
        if let Some(key) = drawn.and_then(|at| self.keys_without_data().nth(at)) {
            // `run` has already replaced the arguments with stored keys.
            top.note(
                key,
                self.spec.flags.contains(&"write"),
                self.session.client.clone(),
            );
        }
        Ok(work)
    }

    /// Writes the reply to the command's HELP subcommand.
    pub(crate) fn help(&mut self) -> Outcome {
        let name = self.spec.name;
        let lines = HELP
            .iter()
            .find(|(of, _)| *of == name)
            .map_or(&[][..], |(_, lines)| *lines);
        let first = format!(
            "{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
            name.to_uppercase()
        );
        let mut reply = self.reply();
        reply.array(lines.len() + 3);
        reply.simple(&first);
        lines.iter().for_each(|line| reply.simple(line));
        reply.simple("HELP");
        reply.simple("    Prints this help.");
        Ok(None)
    }

    /// Returns the lower-case name of the subcommand, or an error if it is unknown or has the wrong number of
    /// arguments.
    pub(crate) fn subcommand(&self) -> Result<&'static str, Refused> {
        subcommand_of(self.spec, &self.arguments)
    }

    /// Returns the error for a subcommand whose arguments do not match any of its forms.
    pub(crate) fn subcommand_syntax(&self) -> Refused {
        let before = "ERR unknown subcommand or wrong number of arguments for '";
        let after = format!("'. Try {} HELP.", self.spec.name.to_uppercase());
        Refused::quoting(before, self.argument(1), &after)
    }
}

/// Returns the lower-case name of the subcommand in `arguments`, or an error if the command `spec` has no such
/// subcommand or the number of arguments is wrong.
pub(crate) fn subcommand_of(spec: &Spec, arguments: &Arguments<'_>) -> Result<&'static str, Refused> {
    let given = arguments.get(1);
    let found = spec
        .subcommands
        .iter()
        .find(|(name, _)| given.eq_ignore_ascii_case(name.as_bytes()));
    let Some((name, arity)) = found else {
        let after = format!("'. Try {} HELP.", spec.name.to_uppercase());
        return Err(Refused::quoting(
            "ERR unknown subcommand '",
            as_c_string(given, 128),
            &after,
        ));
    };
    if !takes(*arity, arguments.len()) {
        return Err(wrong_arity(&format!("{}|{name}", spec.name)));
    }
    Ok(name)
}

/// The role in a Redis Cluster that a client has stated with READWRITE or READONLY.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AssumedRole {
    Master,
    Replica,
}

/// The settings and the transaction state of one connection.
pub(crate) struct SessionState {
    /// The protocol version that the client has selected.
    pub(crate) protocol: Protocol,
    /// The connection's user.
    pub(crate) login: Login,
    /// The time until which a failed login holds back the connection's replies and commands.
    pub(crate) delayed_until: Option<Instant>,
    /// The change of users that the current command has started, instead of writing a reply.
    pub(crate) edit: Option<PendingEdit>,
    /// The database that the client has chosen with SELECT.
    pub(crate) database: Database,
    /// The SELECT of an EXEC in flight, which is undone if the transaction is not executed.
    pub(crate) tentative: Option<TentativeSelect>,
    /// The reply mode that the client has set with CLIENT REPLY.
    pub(crate) replies: Replies,
    /// Whether the connection has stopped executing commands. It closes once all replies are sent.
    pub(crate) closing: bool,
    /// The role that the client assumes this node to have.
    pub(crate) assumed_role: AssumedRole,
    /// The information about this client that CLIENT LIST shows.
    pub(crate) client: Arc<Client>,
    /// The open transaction. It exists from MULTI until EXEC or DISCARD.
    pub(crate) transaction: Option<Transaction>,
    /// The reply of TIME while EXEC runs the handlers of a transaction that cannot be a program.
    pub(crate) transaction_time: Option<std::time::Duration>,
    /// The watched keys, with one entry for each range of each WATCH command.
    pub(crate) watches: Vec<Arc<Watch>>,
    /// The channels and patterns to which the connection has subscribed.
    pub(crate) subscriptions: Subscriptions,
    /// Whether this is the copy that a script uses, and not the state of the connection itself.
    pub(crate) is_script: bool,
    /// The mode of CLIENT TRACKING, if it is on.
    pub(crate) tracking: Option<Mode>,
    /// Whether CLIENT CACHING precedes the current command or transaction.
    pub(crate) has_opted: bool,
    /// The connection's place among the monitors, if it has sent MONITOR.
    pub(crate) monitor: Option<Monitor>,
}

impl SessionState {
    /// Returns the state of a connection that has sent no command yet.
    pub(crate) fn new(login: Login, client: Arc<Client>) -> SessionState {
        SessionState {
            protocol: Protocol::Two,
            subscriptions: Subscriptions::new(login.node().clone(), client.clone()),
            database: Database::new(login.node().tenant, 0),
            login,
            delayed_until: None,
            edit: None,
            tentative: None,
            replies: Replies::On,
            closing: false,
            assumed_role: AssumedRole::Master,
            client,
            transaction: None,
            transaction_time: None,
            watches: Vec::new(),
            is_script: false,
            tracking: None,
            has_opted: false,
            monitor: None,
        }
    }

    /// Returns the state for a script, which has the current user, database and protocol of the connection.
    pub(crate) fn for_script(&self) -> SessionState {
        SessionState {
            protocol: self.protocol,
            database: self.database,
            is_script: true,
            tracking: self.tracking,
            has_opted: self.has_opted,
            ..SessionState::new(self.login.snapshot(), self.client.clone())
        }
    }

    /// Returns `true` if the connection has subscriptions in RESP2, where it can use only a few commands.
    pub(crate) fn is_in_subscribed_mode(&self) -> bool {
        self.protocol == Protocol::Two && !self.subscriptions.is_empty()
    }

    /// Drops everything that the connection has set up as a client of the tenant of `previous`, because its user now
    /// belongs to another one. It keeps the number of its database, as after any other login.
    pub(crate) fn leave_tenant(&mut self, previous: &Node) {
        let node = self.login.node().clone();
        self.stop_tracking(previous);
        self.client.set_tenant(node.tenant);
        self.monitor = None;
        self.forget_transaction();
        self.select(
            node.database(self.database.number())
                .unwrap_or(Database::new(node.tenant, 0)),
        );
        self.subscriptions = Subscriptions::new(node, self.client.clone());
    }

    /// Ends CLIENT TRACKING, which the connection has begun as a client of the tenant of `node`.
    pub(crate) fn stop_tracking(&mut self, node: &Node) {
        if self.tracking.take().is_some() {
            self.client.facts.lock().redirect = None;
            node.trackers.remove(self.client.id);
        }
    }

    /// Discards the open transaction and all watched keys.
    pub(crate) fn forget_transaction(&mut self) {
        self.transaction = None;
        self.watches.clear();
    }

    /// Returns `true` while later commands must wait for an answer. An EXEC needs the versions that a WATCH
    /// reads, and every command needs to know whether a SELECT inside a transaction was executed.
    pub(crate) fn is_looking(&self) -> bool {
        self.tentative.is_some() || self.watches.iter().any(|watch| !watch.is_settled())
    }

    /// Makes `database` the connection's database.
    pub(crate) fn select(&mut self, database: Database) {
        self.database = database;
        if !self.is_script {
            self.client.facts.lock().database = database.number();
        }
    }

    /// Confirms or undoes the SELECT of an EXEC, once that EXEC is complete.
    pub(crate) fn settle_select(&mut self) {
        let settled = self
            .tentative
            .take_if(|select| select.was_executed.get().is_some());
        if let Some(select) = settled.filter(|select| select.was_executed.get() == Some(&false)) {
            self.select(select.previous);
        }
    }

    /// Marks the open transaction as failed because one of its commands was rejected. EXEC then aborts
    /// instead of executing only some of the commands.
    pub(crate) fn fail_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_spoilt = true;
        }
    }
}

/// An ACL SETUSER or ACL DELUSER that waits for the cluster.
pub(crate) struct PendingEdit {
    /// The result, which another thread sets before it wakes the connection.
    pub(crate) result: Arc<OnceLock<Result<Applied, EditError>>>,
    /// Writes the reply if the edit succeeds.
    pub(crate) write_success: fn(&mut Reply<'_>, &Applied),
}

/// A change of the database that depends on the outcome of an EXEC.
pub(crate) struct TentativeSelect {
    /// The database before the EXEC.
    pub(crate) previous: Database,
    /// The outcome of the EXEC. See `Exec::was_executed`.
    pub(crate) was_executed: Arc<OnceLock<bool>>,
}

/// The reply mode of a connection, which CLIENT REPLY sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replies {
    /// All replies are sent.
    On,
    /// No replies are sent.
    Off,
    /// The reply to the next command will be suppressed.
    SkipNext,
    /// The reply to the current command is suppressed.
    Skip,
}

impl Replies {
    /// Returns the reply mode that applies to the next command.
    pub(crate) fn of_next(self) -> Replies {
        match self {
            Replies::SkipNext => Replies::Skip,
            Replies::Skip => Replies::On,
            other => other,
        }
    }
}

/// The commands that a connection has queued since MULTI.
#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) queued: Vec<QueuedCommand>,
    /// The total size of the queued commands, in bytes.
    pub(crate) bytes: usize,
    /// The memory that the queued commands use, in bytes.
    pub(crate) memory: usize,
    /// Whether a command was rejected while it was being queued. If so, EXEC aborts the transaction.
    pub(crate) is_spoilt: bool,
    /// Whether a SELECT is queued.
    pub(crate) has_select: bool,
    /// Whether `Spec::may_expand` holds for a queued command.
    pub(crate) may_expand: bool,
    /// The meters of the queued commands, if there are any.
    pub(crate) meter: Option<TransactionMeter>,
}

/// A command that is queued until EXEC, with a copy of its arguments.
pub(crate) struct QueuedCommand {
    pub(crate) handler: &'static Handler,
    pub(crate) bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl QueuedCommand {
    pub(crate) fn new<'a>(
        handler: &'static Handler,
        arguments: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> QueuedCommand {
        let mut bytes = Vec::with_capacity(arguments.clone().map(<[u8]>::len).sum());
        let mut ranges = Vec::with_capacity(arguments.size_hint().0);
        for argument in arguments {
            let start = bytes.len();
            bytes.extend_from_slice(argument);
            ranges.push(start..bytes.len());
        }
        QueuedCommand {
            handler,
            bytes,
            ranges,
        }
    }

    pub(crate) fn arguments(&self) -> Arguments<'_> {
        Arguments::new(&self.bytes, &self.ranges)
    }

    /// Returns the call that executes the queued command for `session`, and writes its reply to `out`.
    pub(crate) fn call<'a>(
        &'a self,
        node: &'a Node,
        session: &'a mut SessionState,
        out: &'a mut BytesMut,
    ) -> Call<'a> {
        Call {
            node,
            session,
            spec: &self.handler.spec,
            arguments: self.arguments(),
            out,
            is_queued: true,
            direct: None,
            executor: None,
        }
    }
}

/// Returns the error of an EXEC that has discarded its transaction because of `reason`.
pub(crate) fn discarded(reason: &Refused) -> Refused {
    Refused::quoting("EXECABORT Transaction discarded because of: ", &reason.0, "")
}

/// Returns an error if the requests of a command have more than `bytes_max` bytes.
pub(crate) fn check_size(bytes: usize, bytes_max: usize) -> Result<(), Refused> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(format!("ERR the command exceeds the size limit of {bytes_max} bytes").into())
}

/// Returns an error if `length` exceeds `length_max`. `what` is the word for the checked item in the error,
/// such as "key".
pub(crate) fn check_length(what: &str, length: usize, length_max: usize) -> Result<(), Refused> {
    if length <= length_max {
        return Ok(());
    }
    Err(format!("ERR {what} too long: {length} bytes, but the limit is {length_max} bytes").into())
}

/// Returns the error for a call of the command `name` with the wrong number of arguments.
pub(crate) fn wrong_arity(name: &str) -> Refused {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// Truncates `bytes` at the first NUL byte or after `length_max` bytes, as Redis does when it quotes client
/// input in an error.
pub(crate) fn as_c_string(bytes: &[u8], length_max: usize) -> &[u8] {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    &bytes[..end.min(length_max)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::table::{self, COMMANDS};
    use crate::node::RespOptions;
    use crate::testing::MemoryService;
    use std::net::SocketAddr;
    use std::sync::atomic::Ordering;

    #[test]
    fn a_request_of_a_new_level_is_rejected_until_all_nodes_are_upgraded() {
        let service = Arc::new(MemoryService::new(&[]));
        let node = Node::new(service.clone(), RespOptions::default());
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let client = Arc::new(Client::new(7, address, address));
        let mut session = SessionState::new(Login::new(node.clone(), client.clone(), None), client);
        let handler = COMMANDS[table::find(b"get").unwrap()];
        let call = Call {
            node: &node,
            session: &mut session,
            spec: &handler.spec,
            arguments: Arguments::new(&[], &[]),
            out: &mut BytesMut::new(),
            is_queued: false,
            direct: None,
            executor: None,
        };
        // A release may have no Redis command above the base level, so the test raises the level of GET.
        let error_at = |level: u16| {
            let query = Query::Get { key: Slice(b"k") };
            let mut info = query.info();
            info.level = level;
            let estimate = Estimate::default();
            let part = call.described_part(info, Kind::Read, query.encode(), estimate);
            part.err()
        };

        service.has_old_node.store(true, Ordering::Relaxed);
        assert_eq!(error_at(BASE_LEVEL), None);
        let error = "ERR GET is not available until all nodes are upgraded: nothing was changed";
        assert_eq!(error_at(BASE_LEVEL + 1), Some(Refused::from(error)));

        service.has_old_node.store(false, Ordering::Relaxed);
        assert_eq!(error_at(BASE_LEVEL + 1), None);
    }
}
