//! The byte form of a forwarded request and of its outcome. Versioned; decoding trusts nothing.
//!
//! ```text
//! request: format u8 = 1 | kind u8 | group u64 | payload
//! outcome: format u8 = 1 | code u8 | node u64 | answer
//! ```
//! Integers are little-endian. The answer of code 9 (`WrongRange`) is what the answering node knows of the range and of
//! those right of it: `(length u32 | descriptor)*`.
//!
//! An answer that is too long for one message comes with code 10: in place of the node its number, then `length u64` and the first
//! piece. The others are asked for with kind 2 (in place of the group that number, then `start u64`), and come as answers. An older
//! node takes code 10 for garbage and the outcome for unknown, as it does when a long answer does not come at all.

use super::limits::{MOVED_RANGES_MAX, SLICE_BYTES_MIN};
use crate::descriptor::RangeDescriptor;
use crate::service::Kind;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use multiraft::{GroupId, NodeId, Outcome, Refusal};

const FORMAT: u8 = 1;
/// The kind of a request for another piece.
const MORE: u8 = 2;
/// Bytes before the variable part.
pub(super) const HEAD: usize = 1 + 1 + 8;

/// One forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) group: GroupId,
    pub(super) payload: Bytes,
}

/// The bytes are not what they should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed forwarded request or outcome")]
pub(super) struct Malformed;

pub(super) fn encode_request(item: &Item) -> Bytes {
    let kind = match item.kind {
        Kind::Read => 0,
        Kind::Write => 1,
    };
    encode(kind, item.group.0, &item.payload)
}

pub(super) fn decode_request(bytes: Bytes) -> Result<Item, Malformed> {
    let (kind, group, payload) = decode(bytes)?;
    let kind = match kind {
        0 => Kind::Read,
        1 => Kind::Write,
        _ => return Err(Malformed),
    };
    let group = GroupId(group);
    Ok(Item { kind, group, payload })
}

/// Asks for the piece of a long answer that begins at this byte.
pub(super) fn encode_more(number: u64, start: usize) -> Bytes {
    encode(MORE, number, &(start as u64).to_le_bytes())
}

/// The number of a long answer and the start of a piece; None: another request.
pub(super) fn decode_more(bytes: &Bytes) -> Option<(u64, usize)> {
    if bytes.get(1) != Some(&MORE) {
        return None;
    }
    let (_, number, mut start) = decode(bytes.clone()).ok()?;
    let start = usize::try_from(start.try_get_u64_le().ok()?).ok()?;
    Some((number, start))
}

/// The first piece of a long answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Beginning {
    /// By which the others are asked for.
    pub(super) number: u64,
    /// Of the whole answer.
    pub(super) length: u64,
    pub(super) first: Bytes,
}

/// What became of a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallResult {
    /// This.
    Ended(Outcome),
    /// It was answered at length.
    Begun(Beginning),
    /// Nothing was done: the key is served elsewhere. What that node knows.
    Moved(Vec<RangeDescriptor>),
}

/// The code of `CallResult::Moved`.
const MOVED: u8 = 9;
/// The code of `CallResult::Begun`.
const BEGUN: u8 = 10;

pub(super) fn encode_begun(begun: &Beginning) -> Bytes {
    encode_parts(BEGUN, begun.number, &[&begun.length.to_le_bytes(), &begun.first])
}

fn decode_begun(bytes: Bytes) -> Result<Beginning, Malformed> {
    let (_, number, mut first) = decode(bytes)?;
    let length = first.try_get_u64_le().map_err(|_| Malformed)?;
    Ok(Beginning {
        number,
        length,
        first,
    })
}

pub(super) fn encode_moved<'a>(known: impl IntoIterator<Item = &'a RangeDescriptor>) -> Bytes {
    let mut body = BytesMut::new();
    for range in known.into_iter().take(MOVED_RANGES_MAX) {
        let range = range.encode();
        body.put_u32_le(u32::try_from(range.len()).expect("keys are far below 4 GiB"));
        body.put_slice(&range);
    }
    encode(MOVED, 0, &body)
}

pub(super) fn decode_result(bytes: Bytes) -> Result<CallResult, Malformed> {
    if bytes.get(1) == Some(&MOVED) {
        let (_, _, body) = decode(bytes)?;
        return decode_ranges(body).map(CallResult::Moved);
    }
    if bytes.get(1) == Some(&BEGUN) {
        return decode_begun(bytes).map(CallResult::Begun);
    }
    decode_outcome(bytes).map(CallResult::Ended)
}

fn decode_ranges(mut body: Bytes) -> Result<Vec<RangeDescriptor>, Malformed> {
    let mut ranges = Vec::new();
    while !body.is_empty() {
        let length = body.try_get_u32_le().map_err(|_| Malformed)? as usize;
        if length > body.len() || ranges.len() == MOVED_RANGES_MAX {
            return Err(Malformed);
        }
        let range = RangeDescriptor::decode(&body.split_to(length));
        ranges.push(range.map_err(|_| Malformed)?);
    }
    Ok(ranges)
}

pub(super) fn encode_outcome(outcome: &Outcome) -> Bytes {
    let (code, node) = code_of(outcome);
    match outcome {
        Outcome::Answered(answer) => encode(code, node, answer),
        Outcome::Refused(_) | Outcome::Unknown => encode(code, node, &[]),
    }
}

fn decode_outcome(bytes: Bytes) -> Result<Outcome, Malformed> {
    let (code, node, answer) = decode(bytes)?;
    Ok(match code {
        0 => Outcome::Answered(answer),
        1 => Outcome::Unknown,
        2 => Outcome::Refused(Refusal::NotLeader((node != 0).then_some(NodeId(node)))),
        3 => Outcome::Refused(Refusal::NoSuchGroup),
        4 => Outcome::Refused(Refusal::Overloaded),
        5 => Outcome::Refused(Refusal::Stopping),
        6 => Outcome::Refused(Refusal::NotVoter),
        7 => Outcome::Refused(Refusal::TooLarge),
        8 => Outcome::Refused(Refusal::NoSpace),
        _ => return Err(Malformed),
    })
}

/// The code of an outcome, and the node a refusal names (0: none).
fn code_of(outcome: &Outcome) -> (u8, u64) {
    match outcome {
        Outcome::Answered(_) => (0, 0),
        Outcome::Unknown => (1, 0),
        Outcome::Refused(Refusal::NotLeader(hint)) => (2, hint.map_or(0, |node| node.0)),
        Outcome::Refused(Refusal::NoSuchGroup) => (3, 0),
        Outcome::Refused(Refusal::Overloaded) => (4, 0),
        Outcome::Refused(Refusal::Stopping) => (5, 0),
        // No forwarded request changes a membership.
        Outcome::Refused(Refusal::NotVoter | Refusal::Change(_)) => (6, 0),
        Outcome::Refused(Refusal::TooLarge) => (7, 0),
        Outcome::Refused(Refusal::NoSpace) => (8, 0),
    }
}

fn encode(code: u8, id: u64, body: &[u8]) -> Bytes {
    encode_parts(code, id, &[body])
}

fn encode_parts(code: u8, id: u64, parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut out = BytesMut::with_capacity(HEAD + length);
    out.put_u8(FORMAT);
    out.put_u8(code);
    out.put_u64_le(id);
    parts.iter().for_each(|part| out.put_slice(part));
    out.freeze()
}

/// Small bodies are copied: a slice would pin the network buffer it came in for as long as the log keeps the entry.
fn decode(mut bytes: Bytes) -> Result<(u8, u64, Bytes), Malformed> {
    if bytes.len() < HEAD || bytes.get_u8() != FORMAT {
        return Err(Malformed);
    }
    let (code, id) = (bytes.get_u8(), bytes.get_u64_le());
    if bytes.len() < SLICE_BYTES_MIN {
        bytes = Bytes::copy_from_slice(&bytes);
    }
    Ok((code, id, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items() -> Vec<Item> {
        let item = |kind, group, payload: Vec<u8>| Item {
            kind,
            group: GroupId(group),
            payload: payload.into(),
        };
        vec![
            item(Kind::Read, 2, Vec::new()),
            item(Kind::Write, u64::MAX, vec![7; 2 * SLICE_BYTES_MIN]),
        ]
    }

    fn outcomes() -> Vec<Outcome> {
        let refusals = [
            Refusal::NotLeader(None),
            Refusal::NotLeader(Some(NodeId(3))),
            Refusal::NoSuchGroup,
            Refusal::Overloaded,
            Refusal::NotVoter,
            Refusal::TooLarge,
            Refusal::NoSpace,
            Refusal::Stopping,
        ];
        let mut outcomes: Vec<Outcome> = refusals.map(Outcome::Refused).into();
        outcomes.push(Outcome::Answered(Bytes::from_static(b"yes")));
        outcomes.push(Outcome::Answered(Bytes::new()));
        outcomes.push(Outcome::Unknown);
        outcomes
    }

    #[test]
    fn bytes_round_trip() {
        for item in items() {
            assert_eq!(decode_request(encode_request(&item)), Ok(item));
        }
        for outcome in outcomes() {
            assert_eq!(
                decode_result(encode_outcome(&outcome)),
                Ok(CallResult::Ended(outcome))
            );
        }
        for count in [0, 1, MOVED_RANGES_MAX] {
            let known = vec![range(); count];
            assert_eq!(decode_result(encode_moved(&known)), Ok(CallResult::Moved(known)));
        }
        let begun = Beginning {
            number: 7,
            length: 1 << 30,
            first: Bytes::from_static(b"first"),
        };
        assert_eq!(decode_result(encode_begun(&begun)), Ok(CallResult::Begun(begun)));
        assert_eq!(decode_more(&encode_more(7, 300)), Some((7, 300)));
    }

    #[test]
    fn an_older_node_takes_no_request_for_a_piece_and_no_other_is_one() {
        assert_eq!(decode_request(encode_more(7, 300)), Err(Malformed));
        for item in items() {
            assert_eq!(decode_more(&encode_request(&item)), None);
        }
        let more = encode_more(7, 300);
        for cut in 0..more.len() {
            assert_eq!(decode_more(&more.slice(..cut)), None);
        }
    }

    fn range() -> RangeDescriptor {
        RangeDescriptor {
            group: GroupId(4),
            start: Bytes::from_static(b"a"),
            end: None,
            generation: 3,
            replicas: std::collections::BTreeMap::new(),
        }
    }

    #[test]
    fn ranges_that_are_cut_or_too_many_are_an_error() {
        let good = encode_moved(&[range()]);
        for cut in HEAD + 1..good.len() {
            assert_eq!(decode_result(good.slice(..cut)), Err(Malformed));
        }
        let many = [&good[..], &good[HEAD..].repeat(MOVED_RANGES_MAX)].concat();
        assert_eq!(decode_result(many.into()), Err(Malformed));
    }

    #[test]
    fn damage_is_an_error_and_never_a_panic() {
        let good = encode_request(&items()[0]);
        for cut in 0..HEAD {
            assert!(decode_request(good.slice(..cut)).is_err());
            assert!(decode_result(good.slice(..cut)).is_err());
        }
        for at in 0..2 {
            let mut bad = good.to_vec();
            bad[at] ^= 0xff;
            assert!(decode_request(bad.clone().into()).is_err());
            assert!(decode_result(bad.into()).is_err());
        }
    }
}
