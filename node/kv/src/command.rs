//! The writes that a range's log carries.
//!
//! Each data type declares its own commands in `types/`. This module joins them into one enum, and adds the
//! commands that contain other commands. A range applies a command only if it holds all of its keys. Any
//! other command runs as a transaction across ranges (`txn.rs`).
//!
//! **The effect of a command never changes**, because replicas of different versions must reach the same
//! state. New behaviour needs a new command with a new feature level (`feature_level.rs`).

use crate::encoding::{Slice, Trailer, Undecodable, body, decode, decode_with_flag, encode};
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys};
use crate::install::{INSTALL, Install};
use crate::keyspace::span::Span;
use crate::keyspace::staged::Stage;
use crate::legacy;
use crate::operands::{Mark, Step, Watched, WindowMark};
use crate::query::Query;
use crate::types::keys::KeyCommand;
use crate::types::string::StringCommand;
use crate::types::typed::Typed;
use bytes::Bytes;

const TRANSACTION: u32 = 14;
pub(crate) const ONCE: u32 = 17;
pub(crate) const EXEC: u32 = 18;
const ATOMIC: u32 = 22;
pub(crate) const TYPED: u32 = 23;
pub(crate) const WINDOWED: u32 = 25;
const CLEAN_UP: u32 = 26;
pub(crate) const STAGE: u32 = 27;
const FIND_DUE: u32 = 28;
pub(crate) const DELEGATE: u32 = 29;
const WATCH: u32 = 40;

const _: () = assert_distinct(&[
    StringCommand::NUMBERS,
    KeyCommand::NUMBERS,
    &[
        TRANSACTION,
        ONCE,
        EXEC,
        ATOMIC,
        WATCH,
        TYPED,
        INSTALL,
        WINDOWED,
        CLEAN_UP,
        STAGE,
        FIND_DUE,
        DELEGATE,
    ],
]);

/// A command that changes the state of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// A write to string values.
    String(StringCommand<'a>),
    /// A write that works on keys of any type.
    Key(KeyCommand<'a>),
    /// An operation of a data type that may write.
    Typed(Typed<'a>),
    /// The result of a program.
    Install(Install<'a>),
    /// Asks the range's leader to run programs, and to propose their `Install` instead (`program/delegation.rs`).
    /// If the command reaches the log itself, it changes nothing and answers `Nil`.
    Delegate {
        /// A key that the first program declares.
        key: Slice<'a>,
        /// The programs, which only gateways decode.
        programs: Slice<'a>,
    },
    /// Some rows of a large collection that a program will install.
    Stage(Stage<'a>),
    /// Deletes some expired keys, members of deleted collections and old changes of feeds (`cleanup.rs`).
    /// Answers `Integer`: 1 if another such command has work to do at once, and 0 otherwise.
    CleanUp,
    /// Answers `Values` with the encoded commands that reap some due collections, or `Nil` if none is due
    /// (`reaping.rs`).
    FindDue,
    /// Gives absent keys a version that a transaction can check (`keyspace/absence.rs`). Answers `Values` with the
    /// version of each key as eight little-endian bytes. The answer covers at least the first key. It stops before a
    /// key of another range, or after `limits::PARTICIPANT_KEYS_MAX` keys.
    Watch {
        /// The keys that a client watches.
        keys: Vec<Slice<'a>>,
    },
    /// Runs its steps atomically if no watched key has changed. Answers `Many` with one answer for each step,
    /// or `Nil` if a watched key has changed.
    Transaction {
        /// The keys that must be unchanged for the transaction to run.
        watched: Vec<Watched<'a>>,
        /// The commands and queries to run, in order.
        steps: Vec<Step<'a>>,
    },
    /// Wraps a command so that it takes effect only once, however often it is retried. Returns the answer of
    /// the wrapped command.
    Once {
        /// The request's identity, which is the same in every retry.
        mark: Mark,
        /// The wrapped command, encoded. It must name a key, and must not have a mark of its own.
        command: Slice<'a>,
    },
    /// Wraps a command as `Once` does, but stores its answer in a slot of its gateway's window (`txn/window.rs`). It
    /// cannot run as a transaction across ranges.
    Windowed {
        /// The request's identity and its slot.
        mark: WindowMark,
        /// The wrapped command, encoded. It must name a key, and must not have a mark of its own.
        command: Slice<'a>,
    },
    /// Runs a transaction as `Transaction` does, but changes nothing and answers `Failed(AnswerTooLong)` if
    /// the answers would exceed `bytes_max`.
    Exec {
        /// The keys that must be unchanged for the transaction to run.
        watched: Vec<Watched<'a>>,
        /// The commands and queries to run, in order.
        steps: Vec<Step<'a>>,
        /// The maximum total size of the answers in bytes, capped at `limits::GET_MANY_BYTES_MAX`. The limit
        /// is part of the command so that a release can change it without adding a new command.
        bytes_max: u64,
        /// Whether the steps are the independent commands of a pipeline, which need not be atomic together.
        is_pipeline: bool,
    },
    /// Runs its steps as `Exec` does, but stops at the first one that answers `Failed` or `Mismatch`, and then
    /// changes nothing. Answers `Many` with the answers up to and including that step.
    Atomic {
        /// The commands and queries to run, in order. `Query::Check` states a condition.
        steps: Vec<Step<'a>>,
        /// The maximum total size of the answers in bytes, as in `Exec`.
        bytes_max: u64,
    },
}

impl<'a> From<StringCommand<'a>> for Command<'a> {
    fn from(command: StringCommand<'a>) -> Self {
        Command::String(command)
    }
}

impl<'a> From<KeyCommand<'a>> for Command<'a> {
    fn from(command: KeyCommand<'a>) -> Self {
        Command::Key(command)
    }
}

impl<'a> Command<'a> {
    /// Returns the payload of a log entry that holds this command.
    pub fn encode(&self) -> Bytes {
        match self {
            Command::String(command) => command.encode(),
            Command::Key(command) => command.encode(),
            Command::Typed(typed) if typed.orders_whole_names => encode(&(TYPED, typed, true)),
            Command::Typed(typed) => encode(&(TYPED, typed)),
            Command::Watch { keys } => encode(&(WATCH, keys)),
            Command::Install(install) => install.encode(),
            Command::Delegate { key, programs } => encode(&(DELEGATE, key, programs)),
            Command::Stage(stage) => encode(&(STAGE, stage, Trailer(stage.value))),
            Command::CleanUp => encode(&CLEAN_UP),
            Command::FindDue => encode(&FIND_DUE),
            Command::Transaction { watched, steps } => encode(&(TRANSACTION, watched, steps)),
            Command::Once { mark, command } => encode(&(ONCE, mark, command)),
            Command::Windowed { mark, command } => encode(&(WINDOWED, mark, command)),
            Command::Exec {
                watched,
                steps,
                bytes_max,
                is_pipeline,
            } => encode(&(EXEC, watched, steps, bytes_max, is_pipeline)),
            Command::Atomic { steps, bytes_max } => encode(&(ATOMIC, steps, bytes_max)),
        }
    }

    /// Returns `true` if `payload` begins as a command does. The other kinds of log entries begin with other bytes.
    pub fn has_format(payload: &[u8]) -> bool {
        body(payload).is_ok()
    }

    /// Decodes the payload of a log entry.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not exactly one command that this version knows.
    pub fn decode(payload: &'a [u8]) -> Result<Command<'a>, Undecodable> {
        let (number, fields) = postcard::take_from_bytes(body(payload)?).map_err(|_| Undecodable)?;
        #[cfg(any(test, feature = "fuzzing"))]
        if ![TRANSACTION, ONCE, EXEC, ATOMIC, WINDOWED].contains(&number) {
            crate::counts::DECODED.set(crate::counts::DECODED.get() + 1);
        }
        if let Some(command) = StringCommand::decode(number, fields) {
            return command.map(Command::String);
        }
        if let Some(command) = KeyCommand::decode(number, fields) {
            return command.map(Command::Key);
        }
        match number {
            TRANSACTION => decode(fields).map(|(watched, steps)| Command::Transaction { watched, steps }),
            ONCE => decode(fields).map(|(mark, command)| Command::Once { mark, command }),
            WINDOWED => decode(fields).map(|(mark, command)| Command::Windowed { mark, command }),
            EXEC => decode_with_flag(fields).map(|((watched, steps, bytes_max), flag)| Command::Exec {
                watched,
                steps,
                bytes_max,
                is_pipeline: flag.unwrap_or(legacy::is_pipeline(bytes_max)),
            }),
            ATOMIC => decode(fields).map(|(steps, bytes_max)| Command::Atomic { steps, bytes_max }),
            TYPED => decode_with_flag(fields).map(|(typed, flag)| {
                Command::Typed(Typed {
                    orders_whole_names: flag == Some(true),
                    ..typed
                })
            }),
            WATCH => decode(fields).map(|keys| Command::Watch { keys }),
            INSTALL => Install::decode(fields).map(Command::Install),
            DELEGATE => decode(fields).map(|(key, programs)| Command::Delegate { key, programs }),
            STAGE => Stage::decode(fields).map(Command::Stage),
            CLEAN_UP => decode(fields).map(|()| Command::CleanUp),
            FIND_DUE => decode(fields).map(|()| Command::FindDue),
            _ => Err(Undecodable),
        }
    }

    /// Decodes the command inside a [`Command::Once`] or a [`Command::Windowed`]. Another such command is
    /// rejected, which bounds the recursion.
    pub(crate) fn decode_once(command: Slice<'a>) -> Result<Command<'a>, Undecodable> {
        match Command::decode(command.0)? {
            Command::Once { .. } | Command::Windowed { .. } => Err(Undecodable),
            command => Ok(command),
        }
    }

    /// Returns the command's keys, growth, answer size and feature level. That level does not cover commands
    /// that are nested in this one, because the gateway checks each nested command when it encodes it.
    #[rustfmt::skip]
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        use Access::{Metadata, Write};
        use AnswerSize::{Short, Steps, Values};
        use Growth::{Nested, Payload};
        let (keys, growth, answer, level) = match self {
            Command::String(command) => return command.info(),
            Command::Key(command) => return command.info(),
            Command::Typed(typed) => return typed.info(),
            Command::Install(install) => return install.info(),
            Command::Delegate { key, .. } => (Keys::one(*key, Metadata), Growth::None, Values, BASE_LEVEL),
            // The command changes no key, so it needs no locks, and names only the key that routes it.
            Command::Watch { keys } => {
                (Keys::list(&keys[..keys.len().min(1)], Metadata), Payload, Short, ATOMIC_LEVEL)
            }
            Command::Stage(stage) => {
                (Keys::one(stage.key, Write), Payload, Short, stage.value.map_or(BASE_LEVEL, |_| ATOMIC_LEVEL))
            }
            // The command names no key, so neither a lock nor a fence delays it.
            Command::CleanUp | Command::FindDue => (Keys::list(&[], Write), Growth::None, Short, BASE_LEVEL),
            Command::Once { command, .. } | Command::Windowed { command, .. } => {
                (Keys::Once(*command), Nested, Steps, BASE_LEVEL)
            }
            Command::Transaction { watched, steps } | Command::Exec { watched, steps, .. } => {
                (Keys::Steps(watched, steps), Nested, Steps, BASE_LEVEL)
            }
            Command::Atomic { steps, .. } => (Keys::Steps(&[], steps), Nested, Steps, BASE_LEVEL),
        };
        CommandInfo { keys, growth, answer, level }
    }

    /// Returns the number of steps if the command joins those of a pipeline, which need not be atomic together.
    pub(crate) fn pipelined(&self) -> Option<usize> {
        match self {
            Command::Exec {
                steps,
                is_pipeline: true,
                ..
            } => Some(steps.len()),
            _ => None,
        }
    }

    /// Returns the key that routes the command, or `None` if the request must name its group.
    pub fn routing_key(&self) -> Option<&'a [u8]> {
        self.info().keys.routing_key()
    }
}

/// A step of a transaction or of a program, which is not encoded.
pub enum DecodedStep<'a> {
    /// A command.
    Write(Command<'a>),
    /// A query.
    Read(Query<'a>),
}

impl<'a> DecodedStep<'a> {
    /// Returns the step's keys, growth, answer size and feature level.
    #[inline]
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        match self {
            DecodedStep::Write(command) => command.info(),
            DecodedStep::Read(query) => query.info(),
        }
    }

    pub(crate) fn keys(&self) -> Keys<'_, 'a> {
        self.info().keys
    }
}

impl<'a> Step<'a> {
    /// Decodes the step. A command that contains other commands is rejected, which bounds the recursion.
    pub(crate) fn decode(&self) -> Result<DecodedStep<'a>, Undecodable> {
        match *self {
            Step::Read(query) => Query::decode(query.0).map(DecodedStep::Read),
            Step::Write(command) => match Command::decode(command.0)? {
                Command::Transaction { .. }
                | Command::Exec { .. }
                | Command::Atomic { .. }
                | Command::Install(_)
                | Command::Delegate { .. }
                | Command::Stage(_)
                | Command::Watch { .. }
                | Command::FindDue
                | Command::CleanUp
                | Command::Once { .. }
                | Command::Windowed { .. } => Err(Undecodable),
                command => Ok(DecodedStep::Write(command)),
            },
        }
    }
}

impl<'a> Keys<'_, 'a> {
    /// Returns the key that routes the request, or `None` if the request must name its group.
    pub fn routing_key(self) -> Option<&'a [u8]> {
        match self {
            Keys::Named(keys) => keys.get(0).map(|(key, _)| key.0),
            Keys::Within(span) | Keys::Exactly(span) | Keys::From(span) => Some(span.start),
            Keys::All => None,
            Keys::Steps([first, ..], _) => Some(first.key.0),
            Keys::Steps([], steps) => steps.first()?.decode().ok()?.keys().routing_key(),
            Keys::Once(command) => Command::decode_once(command).ok()?.routing_key(),
        }
    }

    /// Returns `true` if a range with these `bounds` may serve a request for these keys. A nested command
    /// that cannot be decoded is treated as having no keys.
    pub(crate) fn are_within(self, bounds: Span<'_>) -> bool {
        match self {
            Keys::Named(keys) => keys.iter().all(|(key, _)| bounds.contains(key.0)),
            Keys::Within(span) => bounds.covers(span),
            Keys::Exactly(span) => bounds == span,
            Keys::From(span) => bounds.contains(span.start),
            Keys::All => true,
            Keys::Steps(watched, steps) => {
                let mut steps = steps.iter().filter_map(|step| step.decode().ok());
                watched.iter().all(|watched| bounds.contains(watched.key.0))
                    && steps.all(|step| step.keys().are_within(bounds))
            }
            Keys::Once(command) => {
                let command = Command::decode_once(command).ok();
                command.is_none_or(|command| command.info().keys.are_within(bounds))
            }
        }
    }
}

/// Fails the build if two commands are identified by the same number in the log.
const fn assert_distinct(mut lists: &[&[u32]]) {
    let mut is_used = [false; 1 << 14];
    while let [list, later_lists @ ..] = lists {
        let mut numbers = *list;
        while let [number, later_numbers @ ..] = numbers {
            assert!(!is_used[*number as usize], "two commands have the same number");
            is_used[*number as usize] = true;
            numbers = later_numbers;
        }
        lists = later_lists;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::key_in;

    #[test]
    #[should_panic(expected = "two commands have the same number")]
    fn a_number_that_two_types_use_is_rejected() {
        assert_distinct(&[StringCommand::NUMBERS, &[0]]);
    }

    #[test]
    fn a_key_in_front_is_not_copied() {
        for length in [0, 1, 127, 128, 4096] {
            let name = vec![b'k'; length];
            let key = Slice(&name);
            let put = Command::String(StringCommand::Put { key, value: key });
            let delete = Command::Key(KeyCommand::Delete { keys: vec![key; 200] });
            for payload in [put.encode(), delete.encode()] {
                let found = key_in(&payload, key.0);
                assert_eq!(found, name);
                assert!(length == 0 || payload.as_ptr_range().contains(&found.as_ptr()));
            }
        }
        let payload = KeyCommand::Flush.encode();
        assert_eq!(key_in(&payload, b"key"), "key");
    }
}
