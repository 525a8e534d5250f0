//! How a state machine's answer reads as a reply.

use super::bits::{Bits, write_count, write_position};
use super::reply::{Refused, Reply};
use super::spec::Spec;
use crate::limits::EXEC_BYTES_MAX;
use flotilla_kv::{Answer, Failure};
use multiraft::{Outcome, Refusal};
use std::borrow::Cow;

/// What the reply to one answer looks like.
#[derive(Clone, Debug)]
pub(crate) enum Shape {
    /// As the answer is: a value, a number, OK, or null.
    Plain,
    /// 1 for done, 0 for not done.
    Flag,
    /// OK, whatever the number.
    Ok,
    /// The number; an error if there is no such key.
    Existing,
    /// OK; an error if there is no such key.
    ExistingOk,
    /// The type of the value.
    TypeName,
    /// Time left to live.
    Remaining(Unit),
    /// Deadline.
    Deadline(Unit),
    /// This error if the key exists, null otherwise.
    ErrorIfPresent(Cow<'static, [u8]>),
    /// The same with a text.
    TextIfPresent(&'static str),
    /// The same with the number 1.
    OneIfPresent,
    /// This bit of the answer's first byte.
    Bit(u8),
    /// BITCOUNT.
    BitCount(Result<Bits, Refused>),
    /// BITPOS.
    BitPosition(bool, Result<Bits, Refused>),
    /// The bytes that a key of this length takes with its value, where it is stored.
    Size(usize),
}

/// Of times in arguments and replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Milliseconds,
}

/// Writes the reply.
pub(crate) fn write_answer(reply: &mut Reply<'_>, spec: &Spec, shape: &Shape, answer: &Answer) {
    match (shape, answer) {
        (_, Answer::Failed(failure)) => reply.error(&failure_text(*failure, spec).0),
        (Shape::Flag, answer) => reply.integer(i64::from(*answer == Answer::Done)),
        (Shape::Existing | Shape::ExistingOk, Answer::Nil) => reply.error("ERR no such key"),
        (Shape::Ok | Shape::ExistingOk, _) => reply.ok(),
        (Shape::TypeName, answer) => reply.simple(if exists(answer) { "string" } else { "none" }),
        (Shape::ErrorIfPresent(error), answer) if exists(answer) => reply.error(error),
        (Shape::TextIfPresent(text), answer) if exists(answer) => reply.bulk(text.as_bytes()),
        (Shape::OneIfPresent, answer) if exists(answer) => reply.integer(1),
        (Shape::ErrorIfPresent(_) | Shape::TextIfPresent(_) | Shape::OneIfPresent, _) => reply.null(),
        (Shape::Bit(at), Answer::Value(value)) => {
            let byte = value.first().copied().unwrap_or(0);
            reply.integer(i64::from(byte >> (7 - at) & 1));
        }
        (Shape::BitCount(bits), answer) => write_count(reply, value_of(answer), bits),
        (Shape::BitPosition(bit, bits), answer) => write_position(reply, value_of(answer), *bit, bits),
        (Shape::Size(key), Answer::Record(record)) => {
            let head = if record.deadline.is_some() { 18 } else { 10 };
            reply.integer((1 + key + head + record.value.len()) as i64);
        }
        (Shape::Remaining(_) | Shape::Deadline(_), Answer::Nil) => reply.integer(-2),
        (Shape::Remaining(_) | Shape::Deadline(_), Answer::Expiry { deadline: None, .. }) => {
            reply.integer(-1)
        }
        (
            Shape::Remaining(unit),
            Answer::Expiry {
                deadline: Some(deadline),
                stamp,
            },
        ) => {
            reply.integer(unit.rounded(deadline.saturating_sub(*stamp)));
        }
        (
            Shape::Deadline(unit),
            Answer::Expiry {
                deadline: Some(deadline),
                ..
            },
        ) => {
            reply.integer(unit.rounded(*deadline));
        }
        (_, Answer::Record(record)) => reply.bulk(&record.value),
        (_, Answer::Value(value)) => reply.bulk(value),
        (_, Answer::Integer(number)) => reply.integer(*number),
        (_, Answer::Done) => reply.ok(),
        (_, Answer::Nil) => reply.null(),
        (_, other) => unreachable!("{shape:?} of {other:?}"),
    }
}

/// The error for a request that was not answered.
pub(crate) fn refusal_text(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Unknown => {
            "UNKNOWN the outcome is not known: the command may have taken effect or may yet; repeat it only if that is safe"
        }
        Outcome::Refused(Refusal::Overloaded) => "TRYAGAIN overloaded: nothing was changed, try again later",
        Outcome::Refused(Refusal::NoSpace) => {
            "OOM disk space is short: nothing was changed; delete keys, or give the nodes more disk space"
        }
        Outcome::Refused(Refusal::Stopping) => {
            "TRYAGAIN this node is stopping: nothing was changed, use another node"
        }
        Outcome::Refused(Refusal::TooLarge) => {
            "ERR the command is too large, more than an eighth of storage.ring_bytes or 16 MiB: nothing was changed"
        }
        Outcome::Refused(
            Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::NotVoter | Refusal::Change(_),
        ) => "CLUSTERDOWN the key's range has no leader that can be reached: nothing was changed, try again",
        Outcome::Answered(_) => unreachable!("answers are not refusals"),
    }
}

/// The error for an answer that only newer nodes understand.
pub(crate) fn unreadable_text(spec: &Spec) -> &'static str {
    match spec.flags.contains(&"write") || spec.name == "exec" {
        true => refusal_text(&Outcome::Unknown),
        false => "ERR the answer is not in a format this node understands",
    }
}

/// The error for a command that the state machine refused.
pub(crate) fn failure_text(failure: Failure, spec: &Spec) -> Refused {
    match failure {
        Failure::InvalidLifetime => invalid_expire(spec),
        Failure::WrongRange => {
            "TRYAGAIN the key's range is frozen for a merge, is repairing its clock, or has just been split: nothing was changed, try again".into()
        }
        Failure::AnswerTooLong if spec.name == "exec" => too_long().into(),
        Failure::TooMuch if spec.name == "exec" => format!("EXECABORT {failure}").into(),
        // A step of a transaction that was applied by older rules.
        Failure::AnswerTooLong if spec.flags.contains(&"write") => {
            "UNKNOWN the command was run, but the replies of its transaction are too long together: this one is lost".into()
        }
        other => format!("ERR {other}").into(),
    }
}

/// The error for a lifetime that makes no sense.
pub(crate) fn invalid_expire(spec: &Spec) -> Refused {
    format!("ERR invalid expire time in '{}' command", spec.name).into()
}

/// The error for a transaction whose answers have more bytes than that.
pub(crate) fn too_long() -> String {
    format!("EXECABORT the replies would be longer than {EXEC_BYTES_MAX} bytes together: nothing was changed")
}

fn value_of(answer: &Answer) -> Option<&[u8]> {
    match answer {
        Answer::Record(record) => Some(&record.value),
        _ => None,
    }
}

fn exists(answer: &Answer) -> bool {
    !matches!(answer, Answer::Nil | Answer::Integer(0))
}

impl Unit {
    /// Milliseconds in this unit; seconds are rounded to the nearest.
    fn rounded(self, milliseconds: u64) -> i64 {
        let number = match self {
            Unit::Seconds => milliseconds.saturating_add(500) / 1000,
            Unit::Milliseconds => milliseconds,
        };
        i64::try_from(number).unwrap_or(i64::MAX)
    }
}
