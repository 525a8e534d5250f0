//! The query that reads many keys in several bounded requests.
//!
//! Each request reads only as many keys as the range can serve without delaying other requests. The caller
//! then sends the remaining keys to whichever range holds them at that time.
//!
//! A `MultiGet` has its own format byte. It cannot be a step of a transaction, because a log entry must
//! have the same effect on all replicas. It can be a whole transaction, whose coordinator answers for all keys
//! from the locked rows (`txn/run.rs`).
//!
//! **Several requests can show a state that never existed.** A gateway therefore reads the versions of its keys twice, and
//! compares them (`node/gateway/src/fanout/passes.rs`). That needs a version for an absent key too, because
//! the key may have come and gone. The count of the writes to its row serves as that, or else the range's
//! version, which every creation raises.
//!
//! Gateways of 0.1.4 send a *dated* `MultiGet` instead, which also returns how long ago a transaction last changed a key.

use crate::answer::{self, Answer};
use crate::encoding::{Slice, Undecodable, decode};
use crate::feature_level::ATOMIC_LEVEL;
use crate::keyspace::state::{State, user_row};
use crate::limits::{LOOK_BYTES_MAX, LOOKED_BYTES_MAX, LOOKED_KEYS_MAX};
use crate::query::{AdvanceClock, Reader};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The first byte of an encoded `MultiGet`.
pub(crate) const FORMAT: u8 = 2;

/// The first byte of an encoded `MultiGet` whose answer is to carry an age.
pub(crate) const DATED_FORMAT: u8 = 4;

/// The first byte of an encoded `MultiGet` whose answer has a version for absent keys too. It needs `ATOMIC_LEVEL`.
pub(crate) const TOTAL_FORMAT: u8 = 7;

/// A query that reads a prefix of a list of keys, all at the same point in time.
///
/// Answers `Values` with each key's row, or its version as eight little-endian bytes. The answer covers at
/// least one key. It stops at [`LOOK_BYTES_MAX`] or [`LOOKED_KEYS_MAX`], and before the first key that
/// belongs to another range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiGet<'a> {
    /// The keys to read, without duplicates.
    #[serde(borrow)]
    pub keys: Vec<Slice<'a>>,
    /// Whether to return whole rows. If `false`, only versions are returned, and no value is read.
    pub values: bool,
}

impl<'a> MultiGet<'a> {
    /// Encodes the query as the payload of a read request.
    pub fn encode(&self) -> Bytes {
        self.encode_as(FORMAT)
    }

    /// Encodes the query so that its answer ends with an age, which [`take_age`] removes.
    pub fn encode_dated(&self) -> Bytes {
        self.encode_as(DATED_FORMAT)
    }

    /// Encodes a query for the versions of `keys`. A key has not changed between two answers that have the same version for
    /// it. An absent key gets a version only if the cluster `allows` that.
    pub fn encode_versions(keys: Vec<Slice<'a>>, allows: impl Fn(u16) -> bool) -> Bytes {
        let format = if allows(ATOMIC_LEVEL) {
            TOTAL_FORMAT
        } else {
            FORMAT
        };
        MultiGet { keys, values: false }.encode_as(format)
    }

    fn encode_as(&self, format: u8) -> Bytes {
        let size: usize = self.keys.iter().map(|key| key.0.len() + 2).sum();
        let mut bytes = Vec::with_capacity(8 + size);
        bytes.push(format);
        postcard::to_extend(self, &mut bytes).expect("these types always encode");
        bytes.into()
    }

    /// Decodes the payload of a read request.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not exactly one `MultiGet`.
    pub fn decode(payload: &'a [u8]) -> Result<MultiGet<'a>, Undecodable> {
        let [FORMAT | DATED_FORMAT | TOTAL_FORMAT, body @ ..] = payload else {
            return Err(Undecodable);
        };
        decode(body)
    }
}

/// Returns `true` if the payload of a read request asks for an age.
pub fn is_dated(payload: &[u8]) -> bool {
    payload.first() == Some(&DATED_FORMAT)
}

/// Returns `true` if `version`, which a query of [`MultiGet::encode_versions`] has returned, is that of an absent key.
pub fn is_absent_version(version: &[u8]) -> bool {
    version.len() > size_of::<u64>()
}

/// Appends `age` to the encoded answer to a dated `MultiGet`. Returns a failure unchanged.
pub fn with_age(encoded: Bytes, age: Duration) -> Bytes {
    let Some(Answer::Values(mut values)) = Answer::decode(encoded.clone()) else {
        return encoded;
    };
    let micros = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
    values.push(Some(Bytes::copy_from_slice(&micros.to_le_bytes())));
    answer::values(&values)
}

/// Removes the last element from the answer to a dated `MultiGet`, and returns the time since a transaction
/// may last have changed one of the keys. Returns `None` if the answer is malformed.
pub fn take_age(values: &mut Vec<Option<Bytes>>) -> Option<Duration> {
    let micros = values.pop()??[..].try_into().ok()?;
    Some(Duration::from_micros(u64::from_le_bytes(micros)))
}

impl<S: State + ?Sized> Reader<'_, S> {
    /// Answers `multi_get`, which was decoded from `payload`, in a range whose version counter is `range_version`.
    pub(crate) fn multi_get(
        &self,
        multi_get: &MultiGet<'_>,
        payload: &[u8],
        range_version: u64,
    ) -> Result<Bytes, AdvanceClock> {
        let absent = |key: &[u8]| {
            let count = self.state.write_count(&user_row(key)).unwrap_or(range_version);
            // The additional byte keeps this version apart from those of existing keys.
            Bytes::from([&count.to_le_bytes()[..], &[0]].concat())
        };
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut looked = 0;
        let keys = multi_get.keys.iter().take(LOOKED_KEYS_MAX);
        for key in keys.take_while(|key| self.span.contains(key.0)) {
            if bytes >= LOOK_BYTES_MAX || looked >= LOOKED_BYTES_MAX {
                break;
            }
            let one = if multi_get.values {
                self.whole_row_looking(key.0, &mut looked)?
            } else {
                let head = self.head(key.0, &mut looked)?;
                head.map(|(head, _)| version(&head))
                    .or_else(|| (payload[0] == TOTAL_FORMAT).then(|| absent(key.0)))
            };
            bytes += one.as_ref().map_or(0, Bytes::len);
            found.push(one);
        }
        Ok(answer::values(&found))
    }
}

/// Encodes the version of `record` for an answer, as eight little-endian bytes.
pub(crate) fn version(record: &crate::record::Record) -> Bytes {
    Bytes::copy_from_slice(&record.version.to_le_bytes())
}
