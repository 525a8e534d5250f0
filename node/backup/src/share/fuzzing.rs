//! The fuzz target for the objects through which the processes of backups communicate.

use super::{Plan, Report, Settings};
use crate::format::Contents;
use crate::lock::Claim;
use flotilla_client::internal::protocol::spans::CutId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// Decodes `bytes` as a plan, as a report and as the content of a lock. Returns `true` if one of them fits.
///
/// # Panics
///
/// Panics if a decoded value changes when it is encoded and decoded again.
pub fn coordination(bytes: &[u8]) -> bool {
    let claim = Claim::decode(bytes);
    assert_eq!(Claim::decode(&claim.encode()), claim);
    round_trip::<Plan>(bytes) | round_trip::<Report>(bytes) | (claim != Claim::default())
}

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) -> bool {
    let Ok(decoded) = serde_json::from_slice::<T>(bytes) else {
        return false;
    };
    assert_eq!(serde_json::from_slice(&encode(&decoded)).ok(), Some(decoded));
    true
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("all keys of the JSON are strings")
}

/// Returns valid inputs for [`coordination`].
pub fn coordination_seeds() -> Vec<Vec<u8>> {
    let plan = Plan {
        token: "5f3a9c010b1e77d2".to_owned(),
        backup: "20261226T140200.000Z-full-5f3a9c01"
            .parse()
            .expect("the ID is valid"),
        cut: CutId {
            node: 1,
            incarnation: 2,
            number: 3,
        },
        settings: Settings {
            version: "0.1.2".to_owned(),
            source: "all keys of cluster 1".to_owned(),
            shares: 2,
            recipients: vec!["age1".to_owned()],
            keys: String::new(),
        },
    };
    vec![
        encode(&plan),
        encode(&Report::Copied(Contents::default())),
        encode(&Report::Failed("the disk is full".to_owned())),
        br#"{"token":"5f3a9c010b1e77d2","source":"all keys of cluster 1","host":"a","pid":7,"pid_space":null}"#.into(),
    ]
}
