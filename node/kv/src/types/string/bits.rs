//! SETBIT and BITOP on whole strings, which gateways send only below `ATOMIC_LEVEL` (`types/substring.rs`).

use super::BitOperation;
use crate::answer::{self, Failure};
use crate::encoding::Slice;
use crate::keyspace::applier::{Applier, check_length};
use crate::keyspace::state::State;
use crate::limits::COMBINE_BYTES_MAX;
use bytes::Bytes;

impl<S: State + ?Sized> Applier<'_, S> {
    pub(super) fn set_bit(
        &mut self,
        key: &[u8],
        offset: u64,
        bit: bool,
        bytes_max: u64,
    ) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let mut bytes = found.value().to_vec();
        check_length(offset / 8 + 1, bytes_max)?;
        let at = usize::try_from(offset / 8).map_err(|_| Failure::TooLong)?;
        bytes.resize(bytes.len().max(at + 1), 0);
        let mask = 0x80 >> (offset % 8);
        let old = bytes[at] & mask != 0;
        bytes[at] = if bit { bytes[at] | mask } else { bytes[at] & !mask };
        self.write(&found, found.deadline(), &[&bytes]);
        Ok(answer::integer(old.into()))
    }

    pub(super) fn combine(
        &mut self,
        operation: BitOperation,
        to: &[u8],
        keys: &[Slice<'_>],
    ) -> Result<Bytes, Failure> {
        let mut values = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let value = self.find_string(key.0)?.value();
            bytes += value.len();
            if bytes > COMBINE_BYTES_MAX {
                return Err(Failure::TooMuch);
            }
            values.push(value);
        }
        let result = operation.combine(&values);
        if result.is_empty() {
            let found = self.find_head(to);
            self.remove(&found);
        } else {
            self.overwrite(to, &result);
        }
        Ok(answer::integer((result.len() as u64).cast_signed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyCommand;
    use crate::StringCommand;
    use crate::{Answer, Lifetime, Query, Span, evaluate_within};
    use crate::{Command, Condition};
    use multiraft::{Queried, Timestamp};
    use std::collections::BTreeMap;

    type Rows = BTreeMap<Bytes, Bytes>;

    fn run(rows: &mut Rows, command: &Command<'_>) -> Answer {
        let mut applier = Applier::begin(rows);
        let answer = applier.command(Timestamp(1000), &command.encode());
        applier.finish();
        Answer::decode(answer).expect("an answer")
    }

    fn get(rows: &Rows, key: &'static str) -> Option<(Vec<u8>, Option<u64>)> {
        let query = Query::Get {
            key: Slice(key.as_bytes()),
        };
        let Queried::Answer(answer) = evaluate_within(rows, &query.encode(), Timestamp(1000), Span::ALL)
        else {
            panic!("no clock need advance")
        };
        match Answer::decode(answer) {
            Some(Answer::Record(record)) => Some((record.value.to_vec(), record.deadline)),
            _ => None,
        }
    }

    fn set(rows: &mut Rows, key: &'static str, value: &'static [u8], lifetime: Lifetime) {
        let key = Slice(key.as_bytes());
        let value = Slice(value);
        let condition = Condition::Always;
        run(
            rows,
            &Command::String(StringCommand::Set {
                key,
                value,
                condition,
                lifetime,
                get: false,
            }),
        );
    }

    #[test]
    fn a_copy_has_the_value_and_the_deadline() {
        let mut rows = Rows::new();
        let copy = |replace| {
            Command::Key(KeyCommand::Copy {
                key: Slice(b"a"),
                to: Slice(b"b"),
                replace,
            })
        };
        assert_eq!(
            run(&mut rows, &copy(true)),
            Answer::Integer(0),
            "there is nothing to copy"
        );
        set(&mut rows, "a", b"one", Lifetime::After(500));
        assert_eq!(run(&mut rows, &copy(false)), Answer::Integer(1));
        assert_eq!(get(&rows, "b"), Some((b"one".to_vec(), Some(1500))));
        set(&mut rows, "a", b"two", Lifetime::Forever);
        assert_eq!(run(&mut rows, &copy(false)), Answer::Integer(0));
        assert_eq!(run(&mut rows, &copy(true)), Answer::Integer(1));
        assert_eq!(get(&rows, "b"), Some((b"two".to_vec(), None)));
        assert_eq!(get(&rows, "a"), Some((b"two".to_vec(), None)));
    }

    #[test]
    fn bits_are_set_one_by_one_and_combined() {
        let mut rows = Rows::new();
        let set_bit = |offset, bit, bytes_max| {
            Command::String(StringCommand::SetBit {
                key: Slice(b"a"),
                offset,
                bit,
                bytes_max,
            })
        };
        assert_eq!(run(&mut rows, &set_bit(9, true, 2)), Answer::Integer(0));
        assert_eq!(run(&mut rows, &set_bit(9, true, 2)), Answer::Integer(1));
        assert_eq!(
            run(&mut rows, &set_bit(16, true, 2)),
            Answer::Failed(Failure::TooLong)
        );
        assert_eq!(get(&rows, "a"), Some((vec![0, 0x40], None)));
        set(&mut rows, "b", b"\xf0", Lifetime::After(500));
        let combine = |operation, keys: &[&'static [u8]]| {
            Command::String(StringCommand::Combine {
                operation,
                to: Slice(b"b"),
                keys: keys.iter().map(|key| Slice(key)).collect(),
            })
        };
        assert_eq!(
            run(&mut rows, &combine(BitOperation::Or, &[b"a", b"b"])),
            Answer::Integer(2)
        );
        assert_eq!(get(&rows, "b"), Some((vec![0xf0, 0x40], None)));
        assert_eq!(
            run(&mut rows, &combine(BitOperation::Not, &[b"b"])),
            Answer::Integer(2)
        );
        assert_eq!(get(&rows, "b"), Some((vec![0x0f, 0xbf], None)));
        run(&mut rows, &combine(BitOperation::And, &[b"b", b"none"]));
        assert_eq!(get(&rows, "b"), Some((vec![0, 0], None)));
        assert_eq!(
            run(&mut rows, &combine(BitOperation::And, &[b"none"])),
            Answer::Integer(0)
        );
        assert_eq!(get(&rows, "b"), None);
    }
}
