//! The wire format of forwarded requests and their outcomes. It is versioned, and decoding validates all
//! input.
//!
//! ```text
//! request: format u8 = 1 | kind u8 | group u64 | payload
//! outcome: format u8 = 1 | code u8 | node u64 | answer
//! ```
//!
//! Integers are little-endian. With code 9 (`WrongRange`), the answer holds the descriptors that the
//! responding node knows of the range and of the ranges to its right: `(length u32 | descriptor)*`.
//!
//! An answer that is too long for one message has code 10. The node field then holds the answer's ID,
//! followed by `length u64` and the first chunk. The other chunks are requested with kind 2, which has that
//! ID in the group field, followed by `start u64`. They arrive as ordinary answers.
//!
//! Fenced writes and relayed requests have their own forms.
//!
//! ```text
//! fenced write:    1 | kind 3 | group u64 | origin u64 | incarnation u64 | abandoned u64 | term u64 | merges u64 | payload
//! its rejection:   1 | code 11 | term u64 | merges u64
//! relayed request: 1 | kind 4 | destination u64 | group u64 | relays left u8 | request
//! ```
//!
//! A fenced write that must not wait for locks has kind 11 instead, which needs `ATOMIC_LEVEL`.
//!
//! An inquiry asks whether a coordinator still runs an attempt.
//!
//! ```text
//! inquiry:      1 | kind 5 | node u64 | incarnation u64 | number u64
//! its response: 1 | code 13 | 1 if the attempt runs and 0 otherwise, u64
//! ```
//!
//! `cut/calls.rs` defines the calls of a cut and their responses.
//!
//! ```text
//! call of a cut: 1 | kind 6 | 0 u64 | call
//! ```
//!
//! The response to a message between gateways is an ordinary outcome.
//!
//! ```text
//! message to a gateway: 1 | kind 7 | 0 u64 | message
//! ```
//!
//! Nodes of 0.1.4 also send *bundles* of several requests, which have kind 8 and are refused. Among themselves, those
//! nodes use kind 9 and code 14 too.
//!
//! An exchange asks for the terms of a node's replicas, and needs `ATOMIC_LEVEL`. Its response is an ordinary answer, which has
//! replica 0 for a group without a running replica.
//!
//! ```text
//! request for terms: 1 | kind 10 | 0 u64 | (group u64)+
//! its answer:        (replica u64 | term u64)+
//! ```
//!
//! A ping is an empty read of group 0, which does not exist. The node responds with code 12, and each relay
//! adds one to the number in the node field.

use super::fence::{Era, Fence, Tenure};
use super::limits::{EXCHANGE_GROUPS_MAX, HEAD, RELAYS_MAX, SLICE_BYTES_MIN};
use crate::call_kind::CallKind;
use crate::service::Kind;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flotilla_kv::txn::protocol::Attempt;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::view::MOVED_RANGES_MAX;
use multiraft::{GroupId, NodeId, Outcome, Refusal, ReplicaId, Term};

const FORMAT: u8 = CallKind::Forward.tag();
/// The kind byte of a read.
const READ: u8 = 0;
/// The kind byte of a write without a fence.
const WRITE: u8 = 1;
/// The kind byte of a request for the next chunk of a long answer.
const MORE: u8 = 2;
/// The kind byte of a write with a fence.
const FENCED_WRITE: u8 = 3;
/// The kind byte of a write with a fence that must not wait for locks.
const SHARED_WRITE: u8 = 11;
/// The kind byte of a request that the receiver must relay to another node.
const RELAYED: u8 = 4;
/// The kind byte of the question whether a coordinator still runs an attempt.
const INQUIRY: u8 = 5;
/// The kind byte of a call of a cut's coordinator.
const CUT: u8 = 6;
/// The kind byte of a message to a gateway.
const GATEWAY_MESSAGE: u8 = 7;
/// The kind byte of a bundle of requests.
const BUNDLE: u8 = 8;
/// The kind byte of a request for the terms of replicas.
const TERMS: u8 = 10;

/// A call from the router of one node to that of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RouterCall {
    Ping,
    Request(Item),
    /// Several requests. Only nodes of 0.1.4 send this call, and its body is not decoded.
    Bundle,
    Relayed(RelayedRequest),
    /// A request for the chunk of the long answer `number` that begins at byte `start`.
    More {
        number: u64,
        start: usize,
    },
    /// The question whether the receiver still coordinates this attempt.
    Inquiry(Attempt),
    /// A request for the terms of the receiver's replicas of these groups.
    Terms(Vec<GroupId>),
    /// An encoded call of a cut's coordinator.
    Cut(Bytes),
    /// A message to the receiver's gateway.
    Gateway(Bytes),
}

/// One forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) group: GroupId,
    /// The fence of a write. `None` for a read, and for a write from a test that disables fences.
    pub(super) fence: Option<Fence>,
    /// Whether the request may wait for a lock or a reservation. Only a write with a fence can say otherwise.
    pub(super) waits: bool,
    pub(super) payload: Bytes,
}

/// A request that the receiver is to pass on to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RelayedRequest {
    pub(super) to: NodeId,
    /// The request's group, whose replicas are the first candidates for a further relay.
    pub(super) group: GroupId,
    /// The number of further relays that the request may pass.
    pub(super) relays_left: u8,
    /// The encoded request, which is not itself a relayed one.
    pub(super) request: Bytes,
}

impl RouterCall {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            RouterCall::Ping => encode(READ, 0, &[]),
            RouterCall::Request(item) => item.encode(),
            RouterCall::Bundle => encode(BUNDLE, 0, &[]),
            RouterCall::Relayed(relayed) => {
                let group = relayed.group.0.to_le_bytes();
                let parts = [&group[..], &[relayed.relays_left], &relayed.request];
                encode_parts(RELAYED, relayed.to.0, &parts)
            }
            RouterCall::More { number, start } => encode(MORE, *number, &(*start as u64).to_le_bytes()),
            RouterCall::Inquiry(attempt) => {
                let numbers = [attempt.incarnation, attempt.number].map(u64::to_le_bytes);
                encode(INQUIRY, attempt.node, numbers.as_flattened())
            }
            RouterCall::Terms(groups) => {
                let groups = Vec::from_iter(groups.iter().map(|group| group.0.to_le_bytes()));
                encode(TERMS, 0, groups.as_flattened())
            }
            RouterCall::Cut(call) => encode(CUT, 0, call),
            RouterCall::Gateway(message) => encode(GATEWAY_MESSAGE, 0, message),
        }
    }

    /// Decodes a call. Returns `None` if it is malformed.
    pub(super) fn decode(bytes: Bytes) -> Option<RouterCall> {
        let (kind, id, mut body) = split_head(bytes)?;
        Some(match kind {
            READ if id == 0 && body.is_empty() => RouterCall::Ping,
            BUNDLE => RouterCall::Bundle,
            RELAYED => {
                let relayed = RelayedRequest {
                    to: NodeId(id),
                    group: GroupId(take_u64(&mut body)?),
                    relays_left: body.try_get_u8().ok().filter(|left| *left < RELAYS_MAX)?,
                    request: unpinned(body),
                };
                // A nested relayed request could pass more relays than the limit allows.
                let is_request = matches!(relayed.request[..], [FORMAT, kind, ..] if kind != RELAYED);
                is_request.then_some(RouterCall::Relayed(relayed))?
            }
            MORE => RouterCall::More {
                number: id,
                start: take_u64(&mut body)?.try_into().ok()?,
            },
            INQUIRY => RouterCall::Inquiry(Attempt {
                node: id,
                incarnation: take_u64(&mut body)?,
                number: take_u64(&mut body)?,
            }),
            TERMS if id == 0 && !body.is_empty() => {
                RouterCall::Terms(decode_list(body, EXCHANGE_GROUPS_MAX, |body| {
                    take_u64(body).map(GroupId)
                })?)
            }
            CUT => RouterCall::Cut(body),
            GATEWAY_MESSAGE => RouterCall::Gateway(body),
            _ => RouterCall::Request(Item::from_parts((kind, id, body))?),
        })
    }
}

impl Item {
    pub(super) fn encode(&self) -> Bytes {
        match (self.kind, self.fence) {
            (Kind::Read, _) => encode(READ, self.group.0, &self.payload),
            (Kind::Write, None) => encode(WRITE, self.group.0, &self.payload),
            (Kind::Write, Some(Fence { origin, era, tenure })) => {
                let Tenure { term, merges } = tenure;
                let fence = [origin.0, era.incarnation, era.abandoned, term.0, merges].map(u64::to_le_bytes);
                let kind = if self.waits { FENCED_WRITE } else { SHARED_WRITE };
                encode_parts(kind, self.group.0, &[fence.as_flattened(), &self.payload])
            }
        }
    }

    /// Decodes a read or a write. Returns `None` for any other bytes.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn decode(bytes: Bytes) -> Option<Item> {
        Item::from_parts(split_head(bytes)?)
    }

    fn from_parts((kind, group, mut body): (u8, u64, Bytes)) -> Option<Item> {
        let waits = kind != SHARED_WRITE;
        let (kind, fence) = match kind {
            READ => (Kind::Read, None),
            WRITE => (Kind::Write, None),
            FENCED_WRITE | SHARED_WRITE => (Kind::Write, Some(take_fence(&mut body)?)),
            _ => return None,
        };
        Some(Item {
            kind,
            group: GroupId(group),
            fence,
            waits,
            payload: unpinned(body),
        })
    }
}

fn take_fence(bytes: &mut Bytes) -> Option<Fence> {
    Some(Fence {
        origin: NodeId(take_u64(bytes)?),
        era: Era {
            incarnation: take_u64(bytes)?,
            abandoned: take_u64(bytes)?,
        },
        tenure: Tenure {
            term: Term(take_u64(bytes)?),
            merges: take_u64(bytes)?,
        },
    })
}

fn take_u64(bytes: &mut Bytes) -> Option<u64> {
    bytes.try_get_u64_le().ok()
}

/// Calls `take` until it has consumed `body`. Returns `None` if it fails, or if there are more than `count_max`
/// elements.
fn decode_list<T>(
    mut body: Bytes,
    count_max: usize,
    take: impl Fn(&mut Bytes) -> Option<T>,
) -> Option<Vec<T>> {
    let mut list = Vec::new();
    while !body.is_empty() && list.len() < count_max {
        list.push(take(&mut body)?);
    }
    body.is_empty().then_some(list)
}

fn take_sized(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32_le().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}

/// The first chunk of a long answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FirstChunk {
    /// The ID with which the remaining chunks are requested.
    pub(super) number: u64,
    /// The length of the whole answer in bytes.
    pub(super) length: u64,
    pub(super) first: Bytes,
}

/// The decoded response to a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallResult {
    /// The request completed with this outcome.
    Ended(Outcome),
    /// The answer is too long for one message, and this is its first chunk.
    Begun(FirstChunk),
    /// The range does not hold the key, so nothing was done. Holds the descriptors that the responding node
    /// knows.
    Moved(Vec<RangeDescriptor>),
    /// The node leads the group with this tenure, and rejected the write because of its fence.
    Fenced(Tenure),
}

/// The code of `CallResult::Moved`.
const MOVED: u8 = 9;
/// The code of `CallResult::Begun`.
const BEGUN: u8 = 10;
/// The code of `CallResult::Fenced`.
const FENCED: u8 = 11;
/// The code of the response to a ping.
const PONG: u8 = 12;
/// The code of the response to an inquiry.
const RUNNING: u8 = 13;

pub(super) fn encode_fenced(tenure: Tenure) -> Bytes {
    encode(FENCED, tenure.term.0, &tenure.merges.to_le_bytes())
}

pub(super) fn encode_running(is_running: bool) -> Bytes {
    encode(RUNNING, is_running.into(), &[])
}

pub(super) fn encode_terms(terms: impl Iterator<Item = Option<(ReplicaId, Term)>>) -> Bytes {
    let mut answer = BytesMut::new();
    for shown in terms {
        let (replica, term) = shown.unwrap_or((ReplicaId(0), Term(0)));
        answer.put_u64_le(replica.0);
        answer.put_u64_le(term.0);
    }
    encode_outcome(&Outcome::Answered(answer.freeze()))
}

/// Returns the replicas and terms in a response, or `None` if it is a refusal or malformed.
pub(super) fn decode_terms(bytes: Bytes) -> Option<Vec<Option<(ReplicaId, Term)>>> {
    let CallResult::Ended(Outcome::Answered(answer)) = decode_result(bytes)? else {
        return None;
    };
    decode_list(answer, EXCHANGE_GROUPS_MAX, |answer| {
        let replica = take_u64(answer)?;
        let term = take_u64(answer)?;
        Some((replica != 0).then_some((ReplicaId(replica), Term(term))))
    })
}

pub(super) fn encode_pong(relays: u8) -> Bytes {
    encode(PONG, relays.into(), &[])
}

/// Returns the number of relays that the response to a ping has passed, or `None` for any other bytes.
pub(super) fn decode_pong(bytes: &[u8]) -> Option<u8> {
    match bytes {
        [FORMAT, PONG, relays, 0, 0, 0, 0, 0, 0, 0] => Some(*relays),
        _ => None,
    }
}

pub(super) fn encode_begun(begun: &FirstChunk) -> Bytes {
    encode_parts(BEGUN, begun.number, &[&begun.length.to_le_bytes(), &begun.first])
}

pub(super) fn encode_moved<'a>(known: impl IntoIterator<Item = &'a RangeDescriptor>) -> Bytes {
    let mut body = BytesMut::new();
    for range in known.into_iter().take(MOVED_RANGES_MAX) {
        let range = range.encode();
        body.put_u32_le(u32::try_from(range.len()).expect("a call is far below 4 GiB"));
        body.put_slice(&range);
    }
    encode(MOVED, 0, &body)
}

pub(super) fn encode_outcome(outcome: &Outcome) -> Bytes {
    let (code, leader) = match outcome {
        Outcome::Answered(answer) => return encode(0, 0, answer),
        Outcome::Unknown => (1, 0),
        Outcome::Refused(Refusal::NotLeader(hint)) => (2, hint.map_or(0, |node| node.0)),
        Outcome::Refused(Refusal::NoSuchGroup) => (3, 0),
        Outcome::Refused(Refusal::Overloaded) => (4, 0),
        Outcome::Refused(Refusal::Stopping) => (5, 0),
        // `NotVoter` and `Change` can share a code, because no forwarded request transfers leadership or
        // changes a membership.
        Outcome::Refused(Refusal::NotVoter | Refusal::Change(_)) => (6, 0),
        Outcome::Refused(Refusal::TooLarge) => (7, 0),
        Outcome::Refused(Refusal::NoSpace) => (8, 0),
    };
    encode(code, leader, &[])
}

/// Decodes the response to a forwarded request. Returns `None` if it is malformed.
pub(super) fn decode_result(bytes: Bytes) -> Option<CallResult> {
    let (code, id, body) = split_head(bytes)?;
    let mut body = unpinned(body);
    let refused = |refusal| CallResult::Ended(Outcome::Refused(refusal));
    Some(match code {
        0 => CallResult::Ended(Outcome::Answered(body)),
        1 => CallResult::Ended(Outcome::Unknown),
        2 => refused(Refusal::NotLeader((id != 0).then_some(NodeId(id)))),
        3 => refused(Refusal::NoSuchGroup),
        4 => refused(Refusal::Overloaded),
        5 => refused(Refusal::Stopping),
        6 => refused(Refusal::NotVoter),
        7 => refused(Refusal::TooLarge),
        8 => refused(Refusal::NoSpace),
        MOVED => {
            let take_range = |body: &mut Bytes| RangeDescriptor::decode(&take_sized(body)?).ok();
            CallResult::Moved(decode_list(body, MOVED_RANGES_MAX, take_range)?)
        }
        BEGUN => CallResult::Begun(FirstChunk {
            number: id,
            length: take_u64(&mut body)?,
            first: body,
        }),
        FENCED => CallResult::Fenced(Tenure {
            term: Term(id),
            merges: take_u64(&mut body)?,
        }),
        _ => return None,
    })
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

/// Returns the code, the ID and the body of a message.
fn split_head(mut bytes: Bytes) -> Option<(u8, u64, Bytes)> {
    if bytes.len() < HEAD || bytes.get_u8() != FORMAT {
        return None;
    }
    let code = bytes.get_u8();
    let id = bytes.get_u64_le();
    Some((code, id, bytes))
}

/// Copies a small body, because a slice would pin its network buffer for as long as the log keeps the entry.
fn unpinned(body: Bytes) -> Bytes {
    if body.len() < SLICE_BYTES_MIN {
        Bytes::copy_from_slice(&body)
    } else {
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::limits::{FENCE_BYTES, RELAY_HEAD};

    fn items() -> Vec<Item> {
        let item = |kind, group, payload: Vec<u8>| Item {
            waits: true,
            kind,
            group: GroupId(group),
            fence: None,
            payload: payload.into(),
        };
        vec![
            item(Kind::Read, 2, Vec::new()),
            item(Kind::Write, u64::MAX, vec![7; 2 * SLICE_BYTES_MIN]),
            Item {
                fence: Some(FENCE),
                ..item(Kind::Write, 3, vec![8; 5])
            },
        ]
    }

    const FENCE: Fence = Fence {
        origin: NodeId(1),
        era: Era {
            incarnation: 2,
            abandoned: 3,
        },
        tenure: Tenure {
            term: Term(4),
            merges: 5,
        },
    };

    #[test]
    fn a_truncated_fence_is_an_error() {
        let request = items()[2].encode();
        for cut in 0..HEAD + FENCE_BYTES {
            assert_eq!(Item::decode(request.slice(..cut)), None);
        }
        let rejection = encode_fenced(FENCE.tenure);
        assert!(decode_result(rejection.slice(..rejection.len() - 1)).is_none());
        assert_eq!(decode_result(rejection), Some(CallResult::Fenced(FENCE.tenure)));
    }

    #[test]
    fn a_relayed_request_cannot_ask_for_more_relays_than_allowed() {
        let relayed = |relays_left, request| {
            RouterCall::Relayed(RelayedRequest {
                to: NodeId(2),
                group: GroupId(3),
                relays_left,
                request,
            })
        };
        let good = relayed(RELAYS_MAX - 1, RouterCall::Ping.encode());
        assert_eq!(good.encode().len(), RELAY_HEAD + HEAD);
        assert_eq!(RouterCall::decode(good.encode()).as_ref(), Some(&good));
        let heartbeat = Bytes::from_static(&[3; HEAD]);
        for bad in [
            relayed(RELAYS_MAX, RouterCall::Ping.encode()),
            relayed(0, good.encode()),
            relayed(0, heartbeat),
            relayed(0, Bytes::new()),
        ] {
            assert_eq!(RouterCall::decode(bad.encode()), None, "{bad:?}");
        }
    }

    #[test]
    fn each_call_has_its_documented_bytes() {
        let words = |words: &[u64]| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
        let ping = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let relayed = RelayedRequest {
            to: NodeId(2),
            group: GroupId(3),
            relays_left: 1,
            request: Bytes::copy_from_slice(&ping),
        };
        let attempt = Attempt {
            node: 1,
            incarnation: 2,
            number: 3,
        };
        let calls = [
            (RouterCall::Ping, 0, words(&[0])),
            (MORE_CALL, 2, words(&[7, 300])),
            (
                RouterCall::Request(items().remove(2)),
                3,
                [words(&[3, 1, 2, 3, 4, 5]), vec![8; 5]].concat(),
            ),
            (
                RouterCall::Relayed(relayed),
                4,
                [words(&[2, 3]), vec![1], ping.to_vec()].concat(),
            ),
            (RouterCall::Inquiry(attempt), 5, words(&[1, 2, 3])),
            (RouterCall::Cut(words(&[9]).into()), 6, words(&[0, 9])),
            (RouterCall::Gateway(words(&[9]).into()), 7, words(&[0, 9])),
            (RouterCall::Bundle, 8, words(&[0])),
            (
                RouterCall::Terms(vec![GroupId(4), GroupId(5)]),
                10,
                words(&[0, 4, 5]),
            ),
        ];
        for (call, kind, rest) in calls {
            let bytes = Bytes::from([vec![1, kind], rest].concat());
            assert_eq!(call.encode(), bytes, "{call:?}");
            assert_eq!(RouterCall::decode(bytes), Some(call));
        }
    }

    const MORE_CALL: RouterCall = RouterCall::More {
        number: 7,
        start: 300,
    };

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
            assert_eq!(Item::decode(item.encode()), Some(item));
        }
        for outcome in outcomes() {
            assert_eq!(
                decode_result(encode_outcome(&outcome)),
                Some(CallResult::Ended(outcome))
            );
        }
        for count in [0, 1, MOVED_RANGES_MAX] {
            let known = vec![range(); count];
            assert_eq!(
                decode_result(encode_moved(&known)),
                Some(CallResult::Moved(known))
            );
        }
        let begun = FirstChunk {
            number: 7,
            length: 1 << 30,
            first: Bytes::from_static(b"first"),
        };
        assert_eq!(
            decode_result(encode_begun(&begun)),
            Some(CallResult::Begun(begun))
        );
    }

    #[test]
    fn an_older_node_takes_no_request_for_a_piece_and_no_other_is_one() {
        assert_eq!(Item::decode(MORE_CALL.encode()), None);
        for item in items() {
            assert_eq!(RouterCall::decode(item.encode()), Some(RouterCall::Request(item)));
        }
        let more = MORE_CALL.encode();
        for cut in 0..more.len() {
            assert_eq!(RouterCall::decode(more.slice(..cut)), None);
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
            assert_eq!(decode_result(good.slice(..cut)), None);
        }
        let many = [&good[..], &good[HEAD..].repeat(MOVED_RANGES_MAX)].concat();
        assert_eq!(decode_result(many.into()), None);
    }

    #[test]
    fn damage_is_an_error_and_never_a_panic() {
        let good = items()[0].encode();
        for cut in 0..HEAD {
            assert!(Item::decode(good.slice(..cut)).is_none());
            assert!(decode_result(good.slice(..cut)).is_none());
        }
        for at in 0..2 {
            let mut bad = good.to_vec();
            bad[at] ^= 0xff;
            assert!(Item::decode(bad.clone().into()).is_none());
            assert!(decode_result(bad.into()).is_none());
        }
    }
}
