//! The fuzz target for the wire format of forwarded requests and their outcomes.

use super::cut::calls::{Call, Response};
use super::fence::{Issuer, Tenure};
use super::wire::{
    CallResult, FirstChunk, Item, RelayedRequest, RouterCall, decode_pong, decode_result, decode_terms,
    encode_begun, encode_fenced, encode_moved, encode_outcome, encode_pong, encode_terms,
};
use crate::service::Kind;
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::CutId;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::capture::Captured;
use multiraft::{GroupId, NodeId, Outcome, Refusal, ReplicaId, Term};
use std::collections::BTreeMap;

/// Decodes `data` as each kind of forwarding message and checks that it survives a round trip. Returns `true`
/// if any decoding succeeded.
pub fn forwarded(data: &[u8]) -> bool {
    let data = Bytes::copy_from_slice(data);
    let call = RouterCall::decode(data.clone()).inspect(|call| match call {
        // The decoder ignores the unused bytes of these calls.
        RouterCall::Bundle | RouterCall::More { .. } | RouterCall::Inquiry(_) => {
            assert_eq!(RouterCall::decode(call.encode()).as_ref(), Some(call));
        }
        RouterCall::Cut(body) | RouterCall::Gateway(body) => assert!(data.ends_with(body)),
        _ => assert_eq!(call.encode(), data, "these calls have one form only"),
    });
    let pong = decode_pong(&data);
    if let Some(relays) = pong {
        assert_eq!(encode_pong(relays), data, "pongs have one form only");
    }
    let terms = decode_terms(data.clone()).inspect(|terms| {
        let again = decode_terms(encode_terms(terms.iter().copied()));
        assert_eq!(again.as_ref(), Some(terms));
    });
    let result = decode_result(data);
    if let Some(result) = &result {
        let again = decode_result(match result {
            CallResult::Ended(outcome) => encode_outcome(outcome),
            CallResult::Moved(known) => encode_moved(known),
            CallResult::Begun(begun) => encode_begun(begun),
            CallResult::Fenced(tenure) => encode_fenced(*tenure),
        });
        assert_eq!(
            again.as_ref(),
            Some(result),
            "what is read can be written and read again"
        );
    }
    call.is_some() || pong.is_some() || terms.is_some() || result.is_some()
}

/// Returns encoded requests and outcomes as seeds for the fuzzer.
pub fn forwarded_seeds() -> Vec<Vec<u8>> {
    let payload = Bytes::from_static(b"some command");
    let item = |kind| Item {
        waits: true,
        kind,
        group: GroupId(300),
        fence: None,
        payload: payload.clone(),
    };
    let outcomes = [
        Outcome::Answered(payload.clone()),
        Outcome::Unknown,
        Outcome::Refused(Refusal::NotLeader(Some(NodeId(3)))),
        Outcome::Refused(Refusal::Overloaded),
    ];
    let requests = [Kind::Read, Kind::Write].map(|kind| item(kind).encode());
    let outcomes = outcomes.iter().map(encode_outcome);
    let range = |group, start: &'static [u8], end: Option<&'static [u8]>| RangeDescriptor {
        group: GroupId(group),
        start: Bytes::from_static(start),
        end: end.map(Bytes::from_static),
        generation: 7,
        replicas: BTreeMap::from([(ReplicaId(5), NodeId(1))]),
    };
    let moved = encode_moved(&[range(300, b"a", Some(b"m")), range(301, b"m", None)]);
    let begun = encode_begun(&FirstChunk {
        number: 7,
        length: 20 << 20,
        first: payload.clone(),
    });
    let tenure = Tenure {
        term: Term(6),
        merges: 1,
    };
    let fenced = Item::encode(&Item {
        fence: Some(Issuer::new(NodeId(2), 5).issue(tenure)),
        ..item(Kind::Write)
    });
    let relayed = RouterCall::Relayed(RelayedRequest {
        to: NodeId(3),
        group: GroupId(300),
        relays_left: 1,
        request: fenced.clone(),
    });
    let more = RouterCall::More {
        number: 7,
        start: 4 << 20,
    };
    requests
        .into_iter()
        .chain(outcomes)
        .chain([moved, begun, more.encode()])
        .chain([
            fenced,
            encode_fenced(tenure),
            relayed.encode(),
            RouterCall::Ping.encode(),
            encode_pong(1),
        ])
        .chain([
            RouterCall::Terms(vec![GroupId(300), GroupId(301)]).encode(),
            encode_terms([Some((ReplicaId(5), Term(6))), None].into_iter()),
        ])
        .map(|bytes| bytes.to_vec())
        .collect()
}

/// Decodes `data` as a call of a cut and as a response, and checks their round trips.
pub fn cut_call(data: &[u8]) -> bool {
    let call = match RouterCall::decode(Bytes::copy_from_slice(data)) {
        Some(RouterCall::Cut(call)) => Call::decode(&call),
        _ => None,
    };
    let call = call.inspect(|call| assert_eq!(Call::decode(&call.encode()).as_ref(), Some(call)));
    let response = Response::decode(data)
        .inspect(|response| assert_eq!(Response::decode(&response.encode()).as_ref(), Some(response)));
    call.is_some() || response.is_some()
}

/// Returns encodings of the calls of a cut and of their responses.
pub fn cut_call_seeds(cut: CutId, range: Captured) -> Vec<Bytes> {
    let span = range.bounds.clone();
    let calls = [
        Call::Probe(span.clone()),
        Call::Hold {
            cut,
            span,
            pin: true,
            hold_ms: 500,
        },
        Call::Release(cut),
    ];
    let responses = [
        Response::Confirmed(vec![range.period]),
        Response::Captured(vec![range]),
    ];
    let calls = calls.iter().map(|call| RouterCall::Cut(call.encode()).encode());
    calls.chain(responses.iter().map(Response::encode)).collect()
}
