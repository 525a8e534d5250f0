//! The reads of the meta group: types and their encoding. Their evaluation is in `evaluate.rs`.

use crate::encoding::{self, Undecodable};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A read. Variants are only ever appended: their order is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The nodes and the meta group's own descriptor. Answers `NodeList`; without them when the version is the known one.
    NodeList {
        /// The version that the asker has; 0: none.
        known_version: u64,
    },
    /// The map in key order. Answers `Ranges`.
    Ranges {
        /// Ranges that end behind this key.
        from: Vec<u8>,
        /// At most so many, and at most `limits::PAGE_ROWS_MAX`.
        limit: u32,
    },
    /// Operations under way, then those that ended, newest first. Answers `Operations`.
    Operations,
    /// One operation. Answers `Operations` with one or none.
    Operation {
        /// Its id.
        id: u64,
    },
    /// Decisions, newest first. Answers `Journal`.
    Journal {
        /// Only those before this number; 0: from the newest on.
        before: u64,
        /// At most so many, and at most `limits::PAGE_ROWS_MAX`.
        limit: u32,
    },
    /// The whole at a glance. Answers `Overview`.
    Overview {
        /// With so many of the newest decisions, at most `limits::PAGE_ROWS_MAX`.
        journal: u32,
    },
    /// What moves now, and how replicas are placed. Answers `Placement`.
    Placement,
    /// Which of these groups are over, because a neighbour has absorbed them. Answers `Merged`.
    Merged {
        /// Their ids, up to `limits::PAGE_ROWS_MAX`.
        groups: Vec<u64>,
    },
    /// The nodes for which maintenance is announced. Answers `Maintenance`.
    Maintenance,
    /// The group's clock. Answers `Clock`.
    Clock,
}

impl Query {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        encoding::encode(self)
    }

    /// Reads what was sent.
    pub fn decode(bytes: &[u8]) -> Result<Query, Undecodable> {
        encoding::decode(bytes)
    }
}
