//! The context in which a command handler runs.
//!
//! A `Call` gives the handler the command's arguments, the state of the connection, and methods to write a
//! reply or to build requests to ranges. After MULTI, calls are stored as `Queued` until EXEC.

use super::help::HELP;
use crate::fanout::gather::{Gather, Join, Watch};
use crate::fanout::part::{Keys, Part, answer_bytes};
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::node::{Client, Node};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Protocol, Refused, Reply};
use crate::protocol::shape::Shape;
use crate::protocol::spec::{Spec, takes};
use bytes::{Bytes, BytesMut};
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_kv::info::{self, CommandInfo, NamedKeys};
use flotilla_kv::{Command, Query, Slice, key_in, number, tag};
use flotilla_service::{Kind, Target};
use multiraft::GroupId;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// The error for a command on keys after a failed SELECT. A test in `tests/released` checks this exact text,
/// so it must not change.
const NO_DATABASE: &str =
    "ERR this connection chose another database than 0, and there is none: nothing is done until SELECT 0";
/// The maximum number of bytes of a key that an error message shows.
const SHOWN_KEY_MAX: usize = 64;

/// The description of a command, and the function that executes it.
pub(crate) struct Handler {
    pub(crate) spec: Spec,
    pub(crate) run: fn(&mut Call<'_>) -> Outcome,
}

/// Declares a list of [`Handler`]s, with one row for each command:
///
/// ```text
/// "name" arity [flags] (first_key last_key key_step) group "Summary." => function, { "subcommand" arity };
/// ```
///
/// The columns are the fields of [`Spec`], and the subcommands are optional. The rows are the only source for
/// arity errors, for the replies of `COMMAND`, and for the list of commands in the manual.
macro_rules! commands {
    ($($name:literal $arity:literal [$($flag:ident)*] ($first:literal $last:literal $step:literal) $group:ident
        $summary:literal => $run:path $(, { $($sub:literal $sub_arity:literal)* })?;)*) => {
        &[$($crate::commands::call::Handler {
            spec: $crate::protocol::spec::Spec {
                name: $name,
                arity: $arity,
                flags: &[$(stringify!($flag)),*],
                keys: ($first, $last, $step),
                group: stringify!($group),
                summary: $summary,
                subcommands: &[$($(($sub, $sub_arity)),*)?],
            },
            run: $run,
        }),*]
    };
}

pub(crate) use commands;

/// The result of a command handler. `Ok(None)` means that the handler has already written the reply, and
/// `Ok(Some(_))` holds the requests that the reply needs.
pub(crate) type Outcome = Result<Option<Work>, Refused>;

/// The requests that must be answered before a command's reply can be written.
pub(crate) enum Work {
    /// One request, and the rule for converting its answer into the Redis reply.
    One(Part, Shape),
    /// Several requests, and the state that combines their answers.
    Many(Vec<Part>, Gather),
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
}

impl<'a> Call<'a> {
    pub(crate) fn argument(&self, at: usize) -> &'a [u8] {
        self.arguments.get(at)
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

    pub(crate) fn reply(&mut self) -> Reply<'_> {
        Reply {
            out: self.out,
            protocol: self.session.protocol,
        }
    }

    /// Sends `command` to the range of its key. `shape` says how to convert the answer into the Redis reply.
    pub(crate) fn write<'c>(&self, command: impl Into<Command<'c>>, shape: Shape) -> Outcome {
        Ok(Some(Work::One(self.write_part(command)?, shape)))
    }

    /// Sends `query` to the range of its key. `shape` says how to convert the answer into the Redis reply.
    pub(crate) fn read(&self, query: &Query<'_>, shape: Shape) -> Outcome {
        Ok(Some(Work::One(self.read_part(query)?, shape)))
    }

    /// Returns the request for a write that names at least one key.
    pub(crate) fn write_part<'c>(&self, command: impl Into<Command<'c>>) -> Result<Part, Refused> {
        let command = command.into();
        self.described_part(command.info(), Kind::Write, command.encode())
    }

    /// Returns the request for a read that names at least one key.
    pub(crate) fn read_part(&self, query: &Query<'_>) -> Result<Part, Refused> {
        self.described_part(query.info(), Kind::Read, query.encode())
    }

    /// Builds a request, and derives its routing, its ordering and the memory for its answer from `info`.
    /// Returns an error if some node does not support the request's feature level.
    fn described_part(&self, info: CommandInfo<'_, '_>, kind: Kind, payload: Bytes) -> Result<Part, Refused> {
        if info.level > BASE_LEVEL && !self.node.service.allows(info.level) {
            let name = self.spec.name.to_uppercase();
            let error =
                format!("ERR {name} is not available until all nodes are upgraded: nothing was changed");
            return Err(error.into());
        }
        let key = info.keys.routing_key().expect("the command names a key");
        let keys = match info.keys {
            info::Keys::Named(NamedKeys::One(..) | NamedKeys::List([_], _)) => Keys::one(key),
            _ => Keys::Several,
        };
        Ok(Part {
            answer_bytes: answer_bytes(info.answer, self.node.options.value_bytes_max),
            keys,
            ..self.encoded_part(key, kind, payload)?
        })
    }

    /// Returns a request that is routed by `key`, is ordered against all keys of its range, and reserves no
    /// memory for its answer.
    pub(crate) fn encoded_part(&self, key: &[u8], kind: Kind, payload: Bytes) -> Result<Part, Refused> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(
                format!("ERR the command exceeds the size limit of {PAYLOAD_BYTES_MAX} bytes").into(),
            );
        }
        Ok(Part {
            group: self.node.service.group_of(key),
            target: Target::Key(key_in(&payload, key)),
            kind,
            payload,
            answer_bytes: 0,
            keys: Keys::Several,
        })
    }

    /// Sends one request to each group that serves some of the arguments, and combines the answers with `join`.
    /// `part` makes the request for the keys of one group.
    pub(crate) fn for_each_group(
        &self,
        part: impl Fn(Vec<Slice<'a>>) -> Result<Part, Refused>,
        join: Join,
    ) -> Outcome {
        let groups = self.keys_by_group();
        let parts = groups.values().map(|places| part(self.slices(places)));
        let parts = parts.collect::<Result<_, _>>()?;
        Ok(Some(Work::Many(parts, Gather::new(join))))
    }

    /// Returns the arguments at the given positions.
    pub(crate) fn slices(&self, places: &[usize]) -> Vec<Slice<'a>> {
        places.iter().map(|at| Slice(self.argument(*at))).collect()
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

    /// Returns a CROSSRANGE error unless every key of the command equals `first` or shares its tag. `whose`
    /// names the command or transaction in the error.
    pub(crate) fn demand_together(&self, first: &[u8], whose: &str) -> Result<(), Refused> {
        let mut keys = self.spec.keys_of(&self.arguments);
        let Some(other) = keys.find(|key| !tag::together(first, key)) else {
            return Ok(());
        };
        let [first, other] = [first, other].map(|key| as_c_string(key, SHOWN_KEY_MAX));
        let rule = b" must share a leading {tag}, so that one range holds them all: '";
        let parts: [&[u8]; 7] = [
            b"CROSSRANGE the keys of ",
            whose.as_bytes(),
            rule,
            first,
            b"' and '",
            other,
            b"' do not",
        ];
        Err(Refused(parts.concat().into()))
    }

    /// Returns an error unless the argument at index `at` is 0, the number of the only database.
    pub(crate) fn demand_database(&self, at: usize) -> Result<(), Refused> {
        match i32::try_from(self.integer(at)?) {
            Ok(0) => Ok(()),
            Ok(_) => Err("ERR DB index is out of range".into()),
            Err(_) => {
                let (least, most) = (i32::MIN, i32::MAX);
                Err(format!("ERR value is out of range, value must between {least} and {most}").into())
            }
        }
    }

    /// Returns an error if the command accesses keys after the client has selected a database that does not
    /// exist. Some clients send SELECT when they connect and ignore its error, so they would otherwise write
    /// to database 0.
    pub(crate) fn check_database(&self) -> Result<(), Refused> {
        match self.session.database == Database::Missing && self.spec.is_about_data() {
            true => Err(NO_DATABASE.into()),
            false => Ok(()),
        }
    }

    /// Writes the reply to the command's HELP subcommand.
    pub(crate) fn help(&mut self) {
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
    }

    /// Returns the lower-case name of the subcommand, or an error if it is unknown or has the wrong number of
    /// arguments.
    pub(crate) fn subcommand(&self) -> Result<&'static str, Refused> {
        let given = self.argument(1);
        let found = self
            .spec
            .subcommands
            .iter()
            .find(|(name, _)| given.eq_ignore_ascii_case(name.as_bytes()));
        let Some((name, arity)) = found else {
            let given = as_c_string(given, 128);
            let name = self.spec.name.to_uppercase();
            return Err(Refused::quoting(
                "ERR unknown subcommand '",
                given,
                &format!("'. Try {name} HELP."),
            ));
        };
        if !takes(*arity, self.arguments.len()) {
            return Err(wrong_arity(&format!("{}|{name}", self.spec.name)));
        }
        Ok(name)
    }
}

/// The settings and the transaction state of one connection.
pub(crate) struct SessionState {
    /// The protocol version that the client has selected.
    pub(crate) protocol: Protocol,
    /// Whether the client is authenticated. Always `true` if no password is set.
    pub(crate) authenticated: bool,
    /// Whether the client has ever authenticated. RESET does not clear this, so the authentication timeout
    /// does not apply again.
    pub(crate) was_authenticated: bool,
    /// The database that the client has chosen with SELECT.
    pub(crate) database: Database,
    /// The reply mode that the client has set with CLIENT REPLY.
    pub(crate) replies: Replies,
    /// Whether the connection has stopped executing commands. It closes once all replies are sent.
    pub(crate) closing: bool,
    /// The information about this client that CLIENT LIST shows.
    pub(crate) client: Arc<Client>,
    /// The open transaction. It exists from MULTI until EXEC or DISCARD.
    pub(crate) transaction: Option<Transaction>,
    /// The watched keys, with one entry for each WATCH command.
    pub(crate) watches: Vec<Arc<Watch>>,
}

impl SessionState {
    /// Discards the open transaction and all watched keys.
    pub(crate) fn forget_transaction(&mut self) {
        self.transaction = None;
        self.watches.clear();
    }

    /// Returns `true` while a WATCH is waiting for the versions of its keys. Later commands must wait,
    /// because one of them may be an EXEC that needs those versions.
    pub(crate) fn is_looking(&self) -> bool {
        self.watches.iter().any(|watch| !watch.is_settled())
    }

    /// Marks the open transaction as failed because one of its commands was rejected. EXEC then aborts
    /// instead of executing only some of the commands.
    pub(crate) fn spoil(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_spoilt = true;
        }
    }
}

/// The database that a connection has selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Database {
    /// Database 0, which is the only one.
    Zero,
    /// A database that does not exist. Commands on keys fail instead of using database 0.
    Missing,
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
    pub(crate) queued: Vec<Queued>,
    /// The total size of the queued commands, in bytes.
    pub(crate) bytes: usize,
    /// Whether a command was rejected while it was being queued. If so, EXEC aborts the transaction.
    pub(crate) is_spoilt: bool,
    /// The first key that was watched or queued. All other keys of the transaction must share its tag.
    pub(crate) key: Option<Bytes>,
}

/// A command that is queued until EXEC, with a copy of its arguments.
pub(crate) struct Queued {
    pub(crate) handler: &'static Handler,
    pub(crate) bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Queued {
    pub(crate) fn new(handler: &'static Handler, arguments: Arguments<'_>) -> Queued {
        let (mut bytes, mut ranges) = (Vec::new(), Vec::with_capacity(arguments.len()));
        for argument in arguments.iter() {
            let start = bytes.len();
            bytes.extend_from_slice(argument);
            ranges.push(start..bytes.len());
        }
        Queued {
            handler,
            bytes,
            ranges,
        }
    }

    /// Runs the queued command's handler, which either writes a reply to `out` or returns its requests.
    pub(crate) fn run(&self, call: &mut Call<'_>, out: &mut BytesMut) -> Outcome {
        let mut call = Call {
            node: call.node,
            session: call.session,
            spec: &self.handler.spec,
            arguments: Arguments::new(&self.bytes, &self.ranges),
            out,
        };
        call.check_database()?;
        (self.handler.run)(&mut call)
    }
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
