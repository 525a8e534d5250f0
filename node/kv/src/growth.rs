//! Estimates from an encoded command how much it makes the state grow. The estimate decides which commands are
//! rejected while disk space or memory is short.
//!
//! Every replica makes the estimate for every command that arrives. Most commands declare a growth that does not
//! depend on their arguments (`commands!` and `operations!`), so only the others are decoded.
//!
//! A replica therefore decodes `SETRANGE`, `SETBIT`, `BITFIELD`, `SORT`, `ZUNIONSTORE` and its relatives,
//! `XGROUP`, `XREADGROUP`, and the native client's batches and compare-and-set more than once.

use crate::command::{Command, DecodedStep, TYPED};
use crate::encoding::{Slice, body};
use crate::info::{Growth, Keys};
use crate::install::{INSTALL, Install};
use crate::operands::Step;
use crate::types::keys::KeyCommand;
use crate::types::string::StringCommand;
use crate::types::typed::Typed;
use postcard::take_from_bytes;

/// Returns an upper bound for the bytes by which applying `payload` makes the state grow, without the overhead
/// of each row. Returns 0 for a command that only deletes keys or sets deadlines.
pub fn growth(payload: &[u8]) -> u64 {
    Cost::of(payload, || Command::decode(payload).ok()).growth
}

/// Returns the [`growth`] of a command whose encoding has `size` bytes.
pub fn growth_of(command: &Command<'_>, size: usize) -> u64 {
    Cost::of_decoded(command, size as u64).growth
}

/// Returns the number of stored values that applying `payload` may write again, as APPEND does. With long
/// values, such a command needs more memory than its own size suggests. The node uses this count to reject
/// the command before it takes the space that deletes need.
pub fn rewrites(payload: &[u8]) -> u64 {
    Cost::of(payload, || Command::decode(payload).ok()).rewrites
}

/// Returns the growth of an encoded command without decoding its arguments, or `None` if that is not possible.
pub(crate) fn peek(payload: &[u8]) -> Option<Growth> {
    let (number, fields) = take_from_bytes::<u32>(body(payload).ok()?).ok()?;
    match number {
        INSTALL => Install::peek_growth(fields),
        TYPED => Typed::peek_growth(fields),
        _ => StringCommand::fixed_growth(number).or_else(|| KeyCommand::fixed_growth(number)),
    }
}

#[derive(Clone, Copy, Default)]
struct Cost {
    growth: u64,
    rewrites: u64,
    /// Whether the command is an `Exec` with a step that reads.
    has_reads: bool,
}

impl Cost {
    /// Returns how much the encoded command `payload` can grow the state, and how many stored values it may
    /// write again. Both are 0 if `decode` rejects the command, because it then changes nothing.
    fn of<'a>(payload: &[u8], decode: impl FnOnce() -> Option<Command<'a>>) -> Cost {
        let size = payload.len() as u64;
        if let Some(growth) = peek(payload) {
            return Cost::of_simple(growth, size);
        }
        decode().map_or_else(Cost::default, |command| Cost::of_decoded(&command, size))
    }

    fn of_decoded(command: &Command<'_>, size: u64) -> Cost {
        let info = command.info();
        match info.growth {
            Growth::Nested => {
                let cost = Cost::of_nested(info.keys);
                Cost {
                    has_reads: cost.has_reads && matches!(command, Command::Exec { .. }),
                    ..cost
                }
            }
            growth => Cost::of_simple(growth, size),
        }
    }

    /// Returns the cost of a command of `size` bytes, without that of any commands inside it.
    fn of_simple(growth: Growth, size: u64) -> Cost {
        let (growth, rewrites) = match growth {
            Growth::None | Growth::Nested => (0, 0),
            Growth::Payload => (size, 0),
            Growth::Rewrite => (0, 1),
            Growth::Extend(padding) => (size.saturating_add(padding), 1),
        };
        Cost {
            growth,
            rewrites,
            has_reads: false,
        }
    }

    fn of_nested(keys: Keys<'_, '_>) -> Cost {
        match keys {
            // A full disk must accept the commands that pop or delete, although their answers are stored. The answers to
            // reads free nothing, so they count as values that are written again.
            Keys::Once(command) => {
                let cost = Cost::of(command.0, || Command::decode_once(command).ok());
                Cost {
                    rewrites: cost.rewrites + u64::from(cost.has_reads),
                    ..cost
                }
            }
            Keys::Steps(_, steps) => steps.iter().map(Cost::of_step).fold(Cost::default(), Cost::plus),
            _ => unreachable!("only `Once` and transactions contain commands"),
        }
    }

    fn of_step(step: &Step<'_>) -> Cost {
        let Step::Write(Slice(payload)) = step else {
            return Cost {
                has_reads: true,
                ..Cost::default()
            };
        };
        Cost::of(payload, || match step.decode() {
            Ok(DecodedStep::Write(command)) => Some(command),
            _ => None,
        })
    }

    fn plus(self, other: Cost) -> Cost {
        Cost {
            growth: self.growth.saturating_add(other.growth),
            rewrites: self.rewrites + other.rewrites,
            has_reads: self.has_reads || other.has_reads,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use crate::encoding::FORMAT;
    use crate::{Condition, Expect, ExpireCondition, Lifetime};

    const KEY: Slice<'_> = Slice(b"key");
    const VALUE: Slice<'_> = Slice(b"value");

    fn grows(command: &Command<'_>) -> bool {
        growth(&command.encode()) > 0
    }

    #[test]
    fn deletions_and_deadline_changes_have_no_growth() {
        let lifetime = Lifetime::After(1);
        let condition = ExpireCondition::default();
        let operations = vec![Operation::Delete(KEY)];
        let expect = Expect::Present;
        for command in [
            Command::Key(KeyCommand::Delete { keys: vec![KEY] }),
            Command::String(StringCommand::Take { key: KEY }),
            Command::String(StringCommand::Touch { key: KEY, lifetime }),
            Command::Key(KeyCommand::Expire {
                key: KEY,
                lifetime,
                condition,
            }),
            Command::String(StringCommand::CompareAndSet {
                key: KEY,
                expect,
                value: None,
                lifetime,
            }),
            Command::String(StringCommand::Batch { operations }),
            Command::String(StringCommand::Batch {
                operations: Vec::new(),
            }),
            Command::Key(KeyCommand::Flush),
            Command::Key(KeyCommand::FlushSpan {
                start: KEY,
                end: None,
            }),
        ] {
            assert!(!grows(&command), "{command:?}");
        }
    }

    #[test]
    fn the_growth_of_a_write_is_at_least_its_size() {
        let key = KEY;
        let value = VALUE;
        let lifetime = Lifetime::Forever;
        let condition = Condition::Always;
        let get = false;
        let bytes_max = 9;
        let operations = vec![Operation::Delete(KEY), Operation::Put(KEY, VALUE)];
        let expect = Expect::Absent;
        for command in [
            Command::String(StringCommand::Put { key, value }),
            Command::String(StringCommand::Set {
                key,
                value,
                condition,
                lifetime,
                get,
            }),
            Command::String(StringCommand::PutMany {
                pairs: vec![(key, value)],
                absent: false,
            }),
            Command::String(StringCommand::Add { key, delta: 1 }),
            Command::String(StringCommand::AddFloat {
                key,
                delta: Slice(b"1"),
            }),
            Command::String(StringCommand::Append {
                key,
                value,
                bytes_max,
            }),
            Command::String(StringCommand::SetRange {
                key,
                offset: 1,
                value,
                bytes_max,
            }),
            Command::String(StringCommand::CompareAndSet {
                key,
                expect,
                value: Some(value),
                lifetime,
            }),
            Command::String(StringCommand::Batch { operations }),
        ] {
            assert!(grows(&command), "{command:?}");
        }
        let far = Command::String(StringCommand::SetRange {
            key,
            offset: 1 << 20,
            value,
            bytes_max: 1 << 23,
        });
        assert!(growth(&far.encode()) > 1 << 20, "the zeros in front count");
    }

    #[test]
    fn the_shortcut_agrees_with_the_description_of_every_command() {
        let commands = crate::fuzzing::collection_cases()
            .into_iter()
            .map(|(_, command)| command);
        let mut shortcuts = 0;
        for command in commands.chain(crate::fuzzing::command_seeds()) {
            assert!(crate::fuzzing::command(&command));
            shortcuts += usize::from(peek(&command).is_some());
        }
        assert!(shortcuts >= 80, "{shortcuts}");
    }

    #[test]
    fn garbage_does_not_grow() {
        for bytes in [&[][..], &[FORMAT], &[FORMAT, 200], &[FORMAT, 9, 1], &[7, 0]] {
            assert_eq!(growth(bytes), 0, "{bytes:?}");
        }
    }
}
