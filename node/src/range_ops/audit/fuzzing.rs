//! The decoders of audits as functions of bytes, for fuzzers and the tests that replay what they found.

use super::{Answer, Step};
use crate::kv::Slice;

/// A command of an audit, or its answer.
pub fn audit(data: &[u8]) -> bool {
    if let Some(step) = Step::decode(data) {
        assert_eq!(
            Step::decode(&step.encode()),
            Some(step),
            "what is read can be written"
        );
        return true;
    }
    Answer::decode(data).is_some()
}

/// Both commands and all answers that do not look like one.
pub fn audit_seeds() -> Vec<Vec<u8>> {
    let (audit, from, bytes) = (300, Slice(b"\x10key"), 65_536);
    let next = Some(b"\x10next".to_vec());
    let seeds = [
        Step::Sum { audit, from, bytes }.encode(),
        Step::Found {
            audit,
            replica: 7,
            sum: u128::MAX,
        }
        .encode(),
        Answer::Summed {
            audit,
            next,
            bytes: 9,
        }
        .encode(),
        Answer::Missed.encode(),
        Answer::Noted.encode(),
    ];
    seeds.map(|seed| seed.to_vec()).into()
}
