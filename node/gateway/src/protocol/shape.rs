//! Converts the state machine's answers and failures into Redis replies.

use super::refusal::OVERLOADED;
use super::reply::{Protocol, Refused, Reply};
use super::sink::ReplySink;
use super::spec::Spec;
use super::tree::write_tree;
use crate::limits::{EXEC_BYTES_MAX, PRERENDERED_BYTES_MIN};
use bytes::{Bytes, BytesMut};
use flotilla_kv::limits::COMBINE_BYTES_MAX;
use flotilla_kv::record::Record;
use flotilla_kv::types::bitmap::BitQuery;
use flotilla_kv::{Answer, Failure, Tree};
use flotilla_router::service::Render;
use flotilla_script::format_double;
use multiraft::{Outcome, Refusal};
use std::borrow::Cow;

/// The rule for converting one answer of the state machine into a reply.
#[derive(Clone, Debug)]
pub(crate) enum Shape {
    /// Replies with the answer unchanged: a value, an integer, OK or null.
    Plain,
    /// Replies 1 if the write took effect, and 0 otherwise.
    Flag,
    /// Replies OK, whichever integer the answer holds.
    Ok,
    /// Replies with the answer's integer, or with an error if the key does not exist.
    Existing,
    /// Replies with the answer's integer, or with 0 if the key does not exist.
    ExistingOrZero,
    /// Replies OK, or with an error if the key does not exist.
    ExistingOk,
    /// Replies with the name of the value's type, as TYPE does.
    TypeName,
    /// Replies with the remaining time to live, as TTL and PTTL do.
    Remaining(Unit),
    /// Replies with the absolute expiry time, as EXPIRETIME and PEXPIRETIME do.
    Deadline(Unit),
    /// Replies with this error if the key exists, and with null otherwise.
    ErrorIfPresent(Cow<'static, [u8]>),
    /// Replies with the name that Redis has for the form in which the value is stored, for OBJECT ENCODING.
    Encoding,
    /// Replies 1 if the key exists, and with null otherwise.
    OneIfPresent,
    /// Replies with the bit at this position in the answer's first byte. Position 0 is the most significant
    /// bit.
    Bit(u8),
    /// Replies with the answer to this query about the value, for BITCOUNT and BITPOS below `ATOMIC_LEVEL`.
    Bits(BitQuery),
    /// Replies with the stored size of the key and its value, for MEMORY USAGE.
    Size,
    /// Replies with a page of ZSCAN, whose scores are strings even in RESP3.
    ScoresAsStrings,
    /// Replies with an array whose strings are floating-point numbers in RESP3, for INCREX.
    Decimals,
}

/// The unit of a time in an argument or a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
}

/// The byte that begins an answer which is already an encoded reply. No answer of a range begins with it.
const RENDERED: u8 = 0xfe;

/// Returns the function that applies [`prerendered`] for `protocol`.
pub(crate) fn renderer(protocol: Protocol) -> Render {
    match protocol {
        Protocol::Two => |answer| prerendered(answer, Protocol::Two),
        Protocol::Three => |answer| prerendered(answer, Protocol::Three),
    }
}

/// Converts a long answer of a data type into its reply, so that the connection's thread only has to copy it.
fn prerendered(answer: Bytes, protocol: Protocol) -> Bytes {
    let long = (answer.len() >= PRERENDERED_BYTES_MIN).then(|| Answer::decode(answer.clone()));
    let Some(Some(Answer::Tree(tree))) = long else {
        return answer;
    };
    let mut out = BytesMut::from(&[RENDERED][..]);
    write_tree(&mut Reply::new(&mut out, protocol), &tree);
    out.freeze()
}

/// Writes the reply to the command `spec`, whose only request has ended with `outcome`.
pub(crate) fn write_outcome(reply: &mut Reply<'_>, spec: &Spec, shape: &Shape, outcome: Outcome) {
    match outcome {
        Outcome::Answered(bytes) if bytes.first() == Some(&RENDERED) => {
            reply.out.extend_from_slice(&bytes[1..])
        }
        Outcome::Answered(bytes) => match Answer::decode(bytes) {
            Some(answer) => write_answer(reply, spec, shape, &answer),
            None => reply.error(unreadable_text(spec)),
        },
        other => reply.error(refusal_text(&other)),
    }
}

/// Converts `answer` according to `shape`, and writes it as the reply to the command `spec`.
pub(crate) fn write_answer(reply: &mut impl ReplySink, spec: &Spec, shape: &Shape, answer: &Answer) {
    match (shape, answer) {
        (_, Answer::Failed(failure)) => reply.error(&failure_text(*failure, spec).0),
        (_, Answer::Tree(tree)) => write_typed(reply, shape, tree),
        (Shape::Flag, answer) => reply.integer(i64::from(*answer == Answer::Done)),
        (Shape::Existing | Shape::ExistingOk, Answer::Nil) => reply.error("ERR no such key"),
        (Shape::ExistingOrZero, Answer::Nil) => reply.integer(0),
        (Shape::Ok | Shape::ExistingOk, _) => reply.ok(),
        (Shape::TypeName, answer) => reply.simple(if exists(answer) { "string" } else { "none" }),
        (Shape::ErrorIfPresent(error), answer) if exists(answer) => reply.error(error),
        (Shape::Encoding, answer) if exists(answer) => reply.bulk(b"raw"),
        (Shape::OneIfPresent, answer) if exists(answer) => reply.integer(1),
        (Shape::ErrorIfPresent(_) | Shape::Encoding | Shape::OneIfPresent, _) => reply.null(),
        (Shape::Bit(at), Answer::Value(value)) => {
            let byte = value.first().copied().unwrap_or(0);
            reply.integer(i64::from(byte >> (7 - at) & 1));
        }
        (Shape::Bits(query), answer) => match query.answer_for(record_of(answer)) {
            Ok(number) => reply.integer(number),
            Err(failure) => reply.error(&failure_text(failure, spec).0),
        },
        (Shape::Remaining(_) | Shape::Deadline(_), Answer::Nil) => reply.integer(-2),
        (Shape::Remaining(unit), Answer::Expiry { deadline, timestamp }) => {
            reply.integer(deadline.map_or(-1, |at| unit.rounded(at.saturating_sub(*timestamp))));
        }
        (Shape::Deadline(unit), Answer::Expiry { deadline, .. }) => {
            reply.integer(deadline.map_or(-1, |at| unit.rounded(at)));
        }
        (_, Answer::Record(record)) => reply.bulk(&record.value),
        (_, Answer::Value(value)) => reply.bulk(value),
        (_, Answer::Integer(number)) => reply.integer(*number),
        (_, Answer::Done) => reply.ok(),
        (_, Answer::Nil) => reply.null(),
        (_, other) => unreachable!("{shape:?} of {other:?}"),
    }
}

/// Writes the answer of a data type. With a shape for a key's properties, it is the answer to `Query::Describe`.
fn write_typed(reply: &mut impl ReplySink, shape: &Shape, tree: &Tree) {
    let description = match tree {
        Tree::Array(fields) => &fields[..],
        _ => &[],
    };
    match (shape, description) {
        (Shape::TypeName, [Tree::Bulk(name), ..]) => reply.simple(&String::from_utf8_lossy(name)),
        (Shape::ScoresAsStrings, [cursor, Tree::Array(items)]) => {
            reply.array(2);
            write_tree(reply, cursor);
            reply.array(items.len());
            items.iter().for_each(|item| match item {
                Tree::Double(score) => reply.bulk(format_double(*score).as_bytes()),
                name => write_tree(reply, name),
            });
        }
        (Shape::Decimals, [Tree::Bulk(sum), Tree::Bulk(applied)]) if reply.protocol() == Protocol::Three => {
            reply.array(2);
            for text in [sum, applied] {
                reply.float(String::from_utf8_lossy(text).parse().unwrap_or(f64::NAN));
            }
        }
        (Shape::Size, [_, _, size]) => write_tree(reply, size),
        (Shape::Encoding, [Tree::Bulk(name), is_large, _]) => {
            reply.bulk(match (&name[..], *is_large == true.into()) {
                (b"string", _) => b"raw",
                (b"list", _) => b"quicklist",
                (b"stream", _) => b"stream",
                (b"array", _) => b"sliced-array",
                (b"zset", true) => b"skiplist",
                (b"set", _) | (_, true) => b"hashtable",
                (_, false) => b"listpack",
            })
        }
        _ => write_tree(reply, tree),
    }
}

/// Returns the error text for a request that was rejected or whose outcome is unknown.
pub(crate) fn refusal_text(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Unknown => {
            "UNKNOWN the outcome is not known: the command may have taken effect or may still do so; retry \
             it only if that is safe"
        }
        Outcome::Refused(Refusal::Overloaded) => OVERLOADED,
        Outcome::Refused(Refusal::NoSpace) => {
            "OOM disk space is short: nothing was changed; delete keys, or give the nodes more disk space; \
             `flotilla status` shows whether feeds use the space"
        }
        Outcome::Refused(Refusal::Stopping) => {
            "REFUSED TRYAGAIN this node is stopping: nothing was changed, use another node"
        }
        Outcome::Refused(Refusal::TooLarge) => {
            "ERR the command is too large for a log entry (the limit is an eighth of storage.ring_bytes, \
             and at most 16 MiB): nothing was changed"
        }
        Outcome::Refused(
            Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::NotVoter | Refusal::Change(_),
        ) => "REFUSED CLUSTERDOWN cannot reach a leader for the key's range: nothing was changed, try again",
        Outcome::Answered(_) => unreachable!("answers are not refusals"),
    }
}

/// Returns the error text for an answer that this node cannot decode because a newer version produced it. For
/// a write, the outcome is reported as unknown.
pub(crate) fn unreadable_text(spec: &Spec) -> &'static str {
    if spec.flags.contains(&"write") || spec.name == "exec" {
        refusal_text(&Outcome::Unknown)
    } else {
        "ERR this node cannot decode the range's answer: check that all nodes run the same version"
    }
}

/// Returns the error for a command that the state machine rejected.
pub(crate) fn failure_text(failure: Failure, spec: &Spec) -> Refused {
    match failure {
        Failure::InvalidLifetime => invalid_expire(spec),
        Failure::WrongRange => {
            "REFUSED TRYAGAIN the key's range is frozen for a merge, is repairing its clock, or has just been split: nothing was changed, try again".into()
        }
        Failure::AnswerTooLong if spec.name == "exec" => too_long().into(),
        Failure::TooMuch if spec.name == "bitop" => {
            let limit = COMBINE_BYTES_MAX >> 20;
            format!("ERR the source values of BITOP exceed {limit} MiB in total: nothing was changed").into()
        }
        Failure::TooMuch | Failure::TooManyKeys | Failure::TooManyRanges if spec.name == "exec" => {
            format!("EXECABORT {failure}").into()
        }
        Failure::WrongType if spec.name == "delex" => {
            "ERR Key should be of string type if conditions are specified".into()
        }
        Failure::WrongType if spec.name == "lcs" => "ERR The specified keys must contain string values".into(),
        Failure::WrongType => format!("WRONGTYPE {failure}").into(),
        Failure::Loading => format!("FENCED {failure}").into(),
        Failure::Locked => format!("REFUSED TRYAGAIN {failure}").into(),
        // The command was a step of a `Command::Transaction`, the older format that takes effect even if its
        // answers are too long.
        Failure::AnswerTooLong if spec.flags.contains(&"write") => {
            "UNKNOWN the command was executed, but its reply was dropped because the transaction's replies \
             exceed the size limit".into()
        }
        other => format!("ERR {other}").into(),
    }
}

/// Returns the error for an expiry time that is out of range.
pub(crate) fn invalid_expire(spec: &Spec) -> Refused {
    format!("ERR invalid expire time in '{}' command", spec.name).into()
}

/// Returns the error for a transaction whose answers would exceed `EXEC_BYTES_MAX`.
fn too_long() -> String {
    format!(
        "EXECABORT the transaction's replies would exceed the limit of {EXEC_BYTES_MAX} bytes: nothing \
         was changed"
    )
}

fn record_of(answer: &Answer) -> Option<Record> {
    match answer {
        Answer::Record(record) => Some(record.clone()),
        _ => None,
    }
}

fn exists(answer: &Answer) -> bool {
    !matches!(answer, Answer::Nil | Answer::Integer(0))
}

impl Unit {
    /// Converts `milliseconds` to this unit, rounding to the nearest second if necessary.
    fn rounded(self, milliseconds: u64) -> i64 {
        let number = match self {
            Unit::Seconds => milliseconds.saturating_add(500) / 1000,
            Unit::Milliseconds => milliseconds,
        };
        i64::try_from(number).unwrap_or(i64::MAX)
    }
}
