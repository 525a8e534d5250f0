//! The decoders of splits as functions of bytes, for fuzzers and the tests that replay what they found.

use super::{Answer, Part, Refused, Split};
use crate::kv::Slice;
use crate::meta::descriptor::RangeDescriptor;
use crate::meta::encoding::Described;
use bytes::Bytes;
use multiraft::{GroupId, NodeId, ReplicaId};
use std::collections::BTreeMap;

/// A command that splits, tried on a range, or its answer.
pub fn split(data: &[u8]) -> bool {
    if let Ok(split) = Split::decode(data) {
        let again = split.encode();
        assert_eq!(
            Split::decode(&again),
            Ok(split.clone()),
            "what is read can be written"
        );
        let range = range();
        if let Ok((stays, others)) = split.cut(&range, &range.membership()) {
            let ends = others.iter().map(|new| &new.range.end);
            let starts = others.iter().map(|new| Some(new.range.start.clone()));
            let ends: Vec<_> = std::iter::once(&stays.end).chain(ends).cloned().collect();
            let starts: Vec<_> = starts.chain([range.end]).collect();
            assert_eq!(ends, starts, "the parts are the whole");
        }
        return true;
    }
    Answer::decode(data).is_some()
}

fn range() -> RangeDescriptor {
    RangeDescriptor {
        group: GroupId(7),
        start: Bytes::from_static(b"a"),
        end: None,
        generation: 3,
        replicas: BTreeMap::from([(ReplicaId(1), NodeId(1)), (ReplicaId(9), NodeId(2))]),
    }
}

/// Two commands and both answers.
pub fn split_seeds() -> Vec<Vec<u8>> {
    let part = |start: &'static [u8], group| Part {
        start: Slice(start),
        group,
    };
    let split = |parts| Split { generation: 3, parts }.encode();
    let why = Refused::Generation(4);
    let range = Described(range());
    let seeds = [
        split(vec![part(b"m", 100)]),
        split(vec![part(b"m", 100), part(b"{tag}", 200)]),
        Answer::Done(vec![range.clone()]).encode(),
        Answer::Refused { why, range }.encode(),
    ];
    seeds.map(|seed| seed.to_vec()).into()
}
