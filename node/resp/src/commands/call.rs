//! One call of a command: its arguments, the state of its connection, and the ways to answer it. After MULTI, calls wait for EXEC.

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

const NO_DATABASE: &str =
    "ERR this connection chose another database than 0, and there is none: nothing is done until SELECT 0";
/// Bytes of a key in an error.
const SHOWN_KEY_MAX: usize = 64;

/// A command and the function that does it.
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

/// What a command's function returns: None if it has written its reply.
pub(crate) type Outcome = Result<Option<Work>, Refused>;

/// What a command still has to do.
pub(crate) enum Work {
    /// One request, whose answer has this shape.
    One(Part, Shape),
    /// Several requests.
    Many(Vec<Part>, Gather),
}

/// See the module.
pub(crate) struct Call<'a> {
    /// What all connections share.
    pub(crate) node: &'a Node,
    /// What this connection has agreed with its client.
    pub(crate) session: &'a mut SessionState,
    /// The command.
    pub(crate) spec: &'static Spec,
    /// Its arguments, the name first; as many as its arity demands, keys and values within the limits.
    pub(crate) arguments: Arguments<'a>,
    /// Where its reply goes.
    pub(crate) out: &'a mut BytesMut,
}

impl<'a> Call<'a> {
    pub(crate) fn argument(&self, at: usize) -> &'a [u8] {
        self.arguments.get(at)
    }

    pub(crate) fn integer(&self, at: usize) -> Result<i64, Refused> {
        number::parse(self.argument(at)).ok_or(NOT_AN_INTEGER.into())
    }

    /// True if this argument is this word, in any case.
    pub(crate) fn is(&self, at: usize, word: &str) -> bool {
        self.argument(at).eq_ignore_ascii_case(word.as_bytes())
    }

    /// Refuses a key that is too long.
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), Refused> {
        check_length("key", key.len(), self.node.options.key_bytes_max)
    }

    pub(crate) fn reply(&mut self) -> Reply<'_> {
        Reply {
            out: self.out,
            protocol: self.session.protocol,
        }
    }

    /// Sends one write, and replies with its answer in the given `shape`.
    pub(crate) fn write<'c>(&self, command: impl Into<Command<'c>>, shape: Shape) -> Outcome {
        Ok(Some(Work::One(self.write_part(command)?, shape)))
    }

    /// Sends one read, and replies with its answer in the given `shape`.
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

    /// Derives the routing, the ordering, the room for the reply and the version check from `info`.
    fn described_part(&self, info: CommandInfo<'_, '_>, kind: Kind, payload: Bytes) -> Result<Part, Refused> {
        if info.level > BASE_LEVEL && !self.node.service.allows(info.level) {
            let name = self.spec.name.to_uppercase();
            let error = format!(
                "ERR {name} needs all nodes to have this version or a newer one: nothing was changed"
            );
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

    /// Returns a request that is routed by `key`, is ordered against all keys of its range, and reserves no room
    /// for its reply.
    pub(crate) fn encoded_part(&self, key: &[u8], kind: Kind, payload: Bytes) -> Result<Part, Refused> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("ERR the command is longer than {PAYLOAD_BYTES_MAX} bytes").into());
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

    /// The positions of the keys from the first argument on, by the group that serves them.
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

    /// Refuses keys that one range need not hold together with this one. `whose` they are is said then.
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

    /// Refuses every database but 0.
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

    /// Refuses what concerns keys after a SELECT of a database that there is not. Some clients send it when they connect, and pass
    /// over the error.
    pub(crate) fn check_database(&self) -> Result<(), Refused> {
        match self.session.database == Database::Missing && self.spec.is_about_data() {
            true => Err(NO_DATABASE.into()),
            false => Ok(()),
        }
    }

    /// The reply to HELP.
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

    /// Which subcommand this is.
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

/// What a connection has agreed with its client.
pub(crate) struct SessionState {
    /// The version of the protocol.
    pub(crate) protocol: Protocol,
    /// It gave the password, or there is none.
    pub(crate) authenticated: bool,
    /// It did so at some time: after RESET it is no stranger.
    pub(crate) was_authenticated: bool,
    /// What it chose by SELECT.
    pub(crate) database: Database,
    /// Whether it wants replies.
    pub(crate) replies: Replies,
    /// No further commands are taken; the connection ends once all replies are sent.
    pub(crate) closing: bool,
    /// What others may know about it.
    pub(crate) client: Arc<Client>,
    /// Since MULTI.
    pub(crate) transaction: Option<Transaction>,
    /// Since the first WATCH.
    pub(crate) watches: Vec<Arc<Watch>>,
}

impl SessionState {
    /// Neither MULTI nor WATCH any more.
    pub(crate) fn forget_transaction(&mut self) {
        self.transaction = None;
        self.watches.clear();
    }

    /// WATCH reads before what follows it on the connection is looked at: EXEC may follow, and needs what it saw.
    pub(crate) fn is_looking(&self) -> bool {
        self.watches.iter().any(|watch| !watch.is_settled())
    }

    /// An error to a command after MULTI: EXEC must not do a part of what was meant.
    pub(crate) fn spoil(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_spoilt = true;
        }
    }
}

/// Where the keys of commands are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Database {
    /// The only one.
    Zero,
    /// Another was asked for: nothing is done in this one instead.
    Missing,
}

/// CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replies {
    /// Send them.
    On,
    /// Send none.
    Off,
    /// Send none to the next command.
    SkipNext,
    /// Send none to this one.
    Skip,
}

impl Replies {
    /// For the next command.
    pub(crate) fn of_next(self) -> Replies {
        match self {
            Replies::SkipNext => Replies::Skip,
            Replies::Skip => Replies::On,
            other => other,
        }
    }
}

/// What a connection has queued since MULTI.
#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) queued: Vec<Queued>,
    /// Of the queued commands.
    pub(crate) bytes: usize,
    /// A command was refused: EXEC will be too.
    pub(crate) is_spoilt: bool,
    /// One of its keys.
    pub(crate) key: Option<Bytes>,
}

/// A call that waits for EXEC, with a copy of its arguments.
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

    /// Runs it: what it replies, or what it asks of its range.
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

/// Refuses what is longer than this node takes.
pub(crate) fn check_length(what: &str, length: usize, length_max: usize) -> Result<(), Refused> {
    if length <= length_max {
        return Ok(());
    }
    Err(format!("ERR {what} too long: {length} bytes, this node takes up to {length_max}").into())
}

/// The error for a wrong number of arguments.
pub(crate) fn wrong_arity(name: &str) -> Refused {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// Client bytes in an error, cut as a C string of that length would be.
pub(crate) fn as_c_string(bytes: &[u8], length_max: usize) -> &[u8] {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    &bytes[..end.min(length_max)]
}
