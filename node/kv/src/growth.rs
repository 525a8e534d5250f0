//! Estimates from an encoded command how much it makes the state grow. The estimate decides which commands are
//! rejected while disk space or memory is short.

use crate::command::{Command, DecodedStep};
use crate::encoding::{FORMAT, Slice};
use crate::info::{Growth, Keys};
use crate::operands::Step;

/// The numbers of `Put`, `Set`, `PutMany` and `Add`. These commands are frequent and their growth is always
/// [`Growth::Payload`], so they are not decoded here. Leaving a command out of this list only costs time.
const FREQUENT_WRITES: [u8; 4] = [0, 1, 5, 6];

/// Returns an upper bound for the bytes by which applying `payload` makes the state grow, without the overhead
/// of each row. Returns 0 for a command that only deletes keys or sets deadlines.
pub fn growth(payload: &[u8]) -> u64 {
    Cost::of(payload, || Command::decode(payload).ok()).growth
}

/// Returns the number of stored values that applying `payload` may write again, as APPEND does. With long
/// values, such a command needs more memory than its own size suggests. The node uses this count to reject
/// the command before it takes the space that deletes need.
pub fn rewrites(payload: &[u8]) -> u64 {
    Cost::of(payload, || Command::decode(payload).ok()).rewrites
}

#[derive(Clone, Copy, Default)]
struct Cost {
    growth: u64,
    rewrites: u64,
}

impl Cost {
    /// Returns how much the encoded command `payload` can grow the state, and how many stored values it may
    /// write again. Both are 0 if `decode` rejects the command, because it then changes nothing.
    fn of<'a>(payload: &[u8], decode: impl FnOnce() -> Option<Command<'a>>) -> Cost {
        let size = payload.len() as u64;
        if matches!(payload, [FORMAT, number, ..] if FREQUENT_WRITES.contains(number)) {
            return Cost {
                growth: size,
                rewrites: 0,
            };
        }
        let Some(command) = decode() else {
            return Cost::default();
        };
        let info = command.info();
        let (growth, rewrites) = match info.growth {
            Growth::None => (0, 0),
            Growth::Payload => (size, 0),
            Growth::Rewrite => (0, 1),
            Growth::Extend(padding) => (size.saturating_add(padding), 1),
            Growth::Nested => return Cost::of_nested(info.keys),
        };
        Cost { growth, rewrites }
    }

    fn of_nested(keys: Keys<'_, '_>) -> Cost {
        match keys {
            // Count only the wrapped command. The answer that `Once` stores is small and expires soon.
            Keys::Once(_, command) => Cost::of(command.0, || Command::decode_once(command).ok()),
            Keys::Steps(_, steps) => steps.iter().map(Cost::of_step).fold(Cost::default(), Cost::plus),
            _ => unreachable!("only `Once` and transactions contain commands"),
        }
    }

    fn of_step(step: &Step<'_>) -> Cost {
        let Step::Write(Slice(payload)) = step else {
            return Cost::default();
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyCommand;
    use crate::Operation;
    use crate::StringCommand;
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
        let (key, value, lifetime) = (KEY, VALUE, Lifetime::Forever);
        let (condition, get, bytes_max) = (Condition::Always, false, 9);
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
    fn the_shortcut_for_frequent_writes_agrees_with_their_descriptions() {
        let (key, value, pairs) = (KEY, VALUE, vec![(KEY, VALUE)]);
        let (condition, lifetime) = (Condition::Absent, Lifetime::After(1));
        let commands = [
            StringCommand::Put { key, value },
            StringCommand::Set {
                key,
                value,
                condition,
                lifetime,
                get: true,
            },
            StringCommand::PutMany { pairs, absent: true },
            StringCommand::Add { key, delta: 1 },
        ];
        assert_eq!(
            commands.each_ref().map(|command| command.encode()[1]),
            FREQUENT_WRITES
        );
        assert!(
            commands
                .iter()
                .all(|command| command.info().growth == Growth::Payload)
        );
    }

    #[test]
    fn garbage_does_not_grow() {
        for bytes in [&[][..], &[FORMAT], &[FORMAT, 200], &[FORMAT, 9, 1], &[7, 0]] {
            assert_eq!(growth(bytes), 0, "{bytes:?}");
        }
    }
}
