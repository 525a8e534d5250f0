//! Forwarded requests and their outcomes as functions of bytes; see `crate::fuzzing`.

use super::wire::{
    Beginning, CallResult, Item, decode_more, decode_request, decode_result, encode_begun, encode_more,
    encode_moved, encode_outcome, encode_request,
};
use crate::descriptor::RangeDescriptor;
use crate::service::Kind;
use bytes::Bytes;
use multiraft::{GroupId, NodeId, Outcome, Refusal, ReplicaId};
use std::collections::BTreeMap;

/// A forwarded request, or the outcome of one.
pub fn forwarded(data: &[u8]) -> bool {
    let data = Bytes::copy_from_slice(data);
    let request = decode_request(data.clone());
    if let Ok(item) = &request {
        assert_eq!(encode_request(item), data, "requests have one form only");
    }
    let more = decode_more(&data);
    if let Some((number, start)) = more {
        assert_eq!(decode_more(&encode_more(number, start)), more);
    }
    let result = decode_result(data);
    if let Ok(result) = &result {
        let again = decode_result(match result {
            CallResult::Ended(outcome) => encode_outcome(outcome),
            CallResult::Moved(known) => encode_moved(known),
            CallResult::Begun(begun) => encode_begun(begun),
        });
        assert_eq!(
            again.as_ref(),
            Ok(result),
            "what is read can be written and read again"
        );
    }
    request.is_ok() || more.is_some() || result.is_ok()
}

/// Requests and outcomes.
pub fn forwarded_seeds() -> Vec<Vec<u8>> {
    let payload = Bytes::from_static(b"some command");
    let item = |kind| Item {
        kind,
        group: GroupId(300),
        payload: payload.clone(),
    };
    let outcomes = [
        Outcome::Answered(payload.clone()),
        Outcome::Unknown,
        Outcome::Refused(Refusal::NotLeader(Some(NodeId(3)))),
        Outcome::Refused(Refusal::Overloaded),
    ];
    let requests = [Kind::Read, Kind::Write].map(|kind| encode_request(&item(kind)));
    let outcomes = outcomes.iter().map(encode_outcome);
    let range = |group, start: &'static [u8], end: Option<&'static [u8]>| RangeDescriptor {
        group: GroupId(group),
        start: Bytes::from_static(start),
        end: end.map(Bytes::from_static),
        generation: 7,
        replicas: BTreeMap::from([(ReplicaId(5), NodeId(1))]),
    };
    let moved = encode_moved(&[range(300, b"a", Some(b"m")), range(301, b"m", None)]);
    let begun = encode_begun(&Beginning {
        number: 7,
        length: 20 << 20,
        first: payload.clone(),
    });
    requests
        .into_iter()
        .chain(outcomes)
        .chain([moved, begun, encode_more(7, 4 << 20)])
        .map(|bytes| bytes.to_vec())
        .collect()
}
