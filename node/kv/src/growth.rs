//! By how much a command may let the state grow, from its bytes alone: what decides who is refused when space is short.
//! Looks at the kind of the command and decodes only those of which the kind does not tell.

use crate::command::{Command, CommandKind, Operation, Slice};
use crate::transaction::Step;

/// A deadline does not count as growth, because setting one is a way to free space. It counts in [`rewrites`] instead, and
/// such commands are refused before they can take the space that deletes need.
const NONE: u64 = 0;

/// Bytes by which applying `payload` may let the state grow, at most, besides what every row takes; 0 for what only
/// removes or sets deadlines. Overwriting counts as growth: what it replaces is not known here.
pub fn growth(payload: &[u8]) -> u64 {
    let whole = payload.len() as u64;
    match CommandKind::of(payload) {
        Some(
            CommandKind::Put
            | CommandKind::Set
            | CommandKind::PutMany
            | CommandKind::Add
            | CommandKind::AddFloat
            | CommandKind::Append,
        ) => whole,
        None
        | Some(
            CommandKind::Delete
            | CommandKind::Take
            | CommandKind::Touch
            | CommandKind::Expire
            | CommandKind::Flush
            | CommandKind::Rename
            | CommandKind::FlushSpan,
        ) => NONE,
        Some(
            CommandKind::SetRange
            | CommandKind::CompareAndSet
            | CommandKind::Batch
            | CommandKind::Transaction
            | CommandKind::Once
            | CommandKind::Exec
            | CommandKind::Copy
            | CommandKind::SetBit
            | CommandKind::Combine,
        ) => Command::decode(payload).map_or(NONE, |command| growth_of(&command, whole)),
    }
}

/// The same for a command whose kind does not tell; it has `whole` bytes.
fn growth_of(command: &Command<'_>, whole: u64) -> u64 {
    match command {
        Command::CompareAndSet { value: None, .. } => NONE,
        Command::SetRange {
            offset, bytes_max, ..
        } => whole + offset.min(bytes_max),
        Command::SetBit {
            offset, bytes_max, ..
        } => whole + (offset / 8).min(*bytes_max),
        Command::Batch { operations } if !operations.iter().any(puts) => NONE,
        Command::Transaction { steps, .. } | Command::Exec { steps, .. } => {
            steps.iter().map(growth_of_step).sum()
        }
        // Its answer is small, and soon forgotten.
        Command::Once { command, .. } => match CommandKind::of(command.0) {
            Some(CommandKind::Once) => NONE, // refused when it is applied
            _ => growth(command.0),
        },
        _ => whole,
    }
}

/// How many rows applying `payload` may write anew though it does not hold their values: with values that are long, they take more
/// memory than the command.
pub fn rewrites(payload: &[u8]) -> u64 {
    match CommandKind::of(payload) {
        Some(
            CommandKind::Touch
            | CommandKind::Append
            | CommandKind::SetRange
            | CommandKind::Expire
            | CommandKind::Rename
            | CommandKind::Copy
            | CommandKind::SetBit
            | CommandKind::Combine,
        ) => 1,
        Some(CommandKind::Transaction | CommandKind::Exec) => match Command::decode(payload) {
            Ok(Command::Transaction { steps, .. } | Command::Exec { steps, .. }) => {
                steps.iter().filter_map(command_of).map(rewrites).sum()
            }
            _ => 0,
        },
        Some(CommandKind::Once) => match Command::decode(payload) {
            Ok(Command::Once { command, .. }) if CommandKind::of(command.0) != Some(CommandKind::Once) => {
                rewrites(command.0)
            }
            _ => 0,
        },
        _ => 0,
    }
}

fn growth_of_step(step: &Step<'_>) -> u64 {
    command_of(step).map_or(NONE, growth)
}

/// What a step writes. A command of several within one is refused when it is applied.
fn command_of<'a>(step: &Step<'a>) -> Option<&'a [u8]> {
    let Step::Write(Slice(command)) = *step else {
        return None;
    };
    match CommandKind::of(command) {
        Some(CommandKind::Transaction | CommandKind::Once | CommandKind::Exec) => None,
        _ => Some(command),
    }
}

fn puts(operation: &Operation<'_>) -> bool {
    matches!(operation, Operation::Put(..))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::FORMAT;
    use crate::{Condition, Expect, ExpireCondition, Lifetime};

    const KEY: Slice<'_> = Slice(b"key");
    const VALUE: Slice<'_> = Slice(b"value");

    fn grows(command: &Command<'_>) -> bool {
        growth(&command.encode()) > 0
    }

    #[test]
    fn what_only_removes_or_sets_deadlines_does_not_grow() {
        let lifetime = Lifetime::After(1);
        let condition = ExpireCondition::default();
        let operations = vec![Operation::Delete(KEY)];
        let expect = Expect::Present;
        for command in [
            Command::Delete { keys: vec![KEY] },
            Command::Take { key: KEY },
            Command::Touch { key: KEY, lifetime },
            Command::Expire {
                key: KEY,
                lifetime,
                condition,
            },
            Command::CompareAndSet {
                key: KEY,
                expect,
                value: None,
                lifetime,
            },
            Command::Batch { operations },
            Command::Batch {
                operations: Vec::new(),
            },
            Command::Flush,
            Command::FlushSpan {
                start: KEY,
                end: None,
            },
        ] {
            assert!(!grows(&command), "{command:?}");
        }
    }

    #[test]
    fn what_writes_values_grows_by_its_bytes_at_least() {
        let (key, value, lifetime) = (KEY, VALUE, Lifetime::Forever);
        let (condition, get, bytes_max) = (Condition::Always, false, 9);
        let operations = vec![Operation::Delete(KEY), Operation::Put(KEY, VALUE)];
        let expect = Expect::Absent;
        for command in [
            Command::Put { key, value },
            Command::Set {
                key,
                value,
                condition,
                lifetime,
                get,
            },
            Command::PutMany {
                pairs: vec![(key, value)],
                absent: false,
            },
            Command::Add { key, delta: 1 },
            Command::AddFloat {
                key,
                delta: Slice(b"1"),
            },
            Command::Append {
                key,
                value,
                bytes_max,
            },
            Command::SetRange {
                key,
                offset: 1,
                value,
                bytes_max,
            },
            Command::CompareAndSet {
                key,
                expect,
                value: Some(value),
                lifetime,
            },
            Command::Batch { operations },
        ] {
            assert!(grows(&command), "{command:?}");
        }
        let far = Command::SetRange {
            key,
            offset: 1 << 20,
            value,
            bytes_max: 1 << 23,
        };
        assert!(growth(&far.encode()) > 1 << 20, "the zeros in front count");
    }

    #[test]
    fn garbage_does_not_grow() {
        for bytes in [
            &[][..],
            &[FORMAT],
            &[FORMAT, 200],
            &[FORMAT, CommandKind::SetRange as u8, 1],
            &[7, 0],
        ] {
            assert_eq!(growth(bytes), 0, "{bytes:?}");
        }
    }
}
