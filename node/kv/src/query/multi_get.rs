//! The query that reads many keys in several bounded requests.
//!
//! Each request reads only as many keys as the range can serve without delaying other requests. The caller
//! then sends the remaining keys to whichever range holds them at that time.
//!
//! A `MultiGet` has its own format byte, and older nodes answer it with `Undecodable`. It cannot be a step of
//! a transaction, because a log entry must have the same effect on all replicas.

use crate::answer;
use crate::encoding::{Slice, Undecodable};
use crate::keyspace::state::State;
use crate::limits::{LOOK_BYTES_MAX, LOOKED_BYTES_MAX, LOOKED_KEYS_MAX};
use crate::query::{AdvanceClock, Reader};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of an encoded `MultiGet`.
const FORMAT: u8 = 2;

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
        let size: usize = self.keys.iter().map(|key| key.0.len() + 2).sum();
        let mut bytes = Vec::with_capacity(8 + size);
        bytes.push(FORMAT);
        postcard::to_extend(self, bytes)
            .expect("these types always encode")
            .into()
    }

    /// Decodes the payload of a read request.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not exactly one `MultiGet`.
    pub fn decode(payload: &'a [u8]) -> Result<MultiGet<'a>, Undecodable> {
        let body = payload.strip_prefix(&[FORMAT]).ok_or(Undecodable)?;
        match postcard::take_from_bytes(body) {
            Ok((multi_get, [])) => Ok(multi_get),
            _ => Err(Undecodable),
        }
    }
}

impl<S: State + ?Sized> Reader<'_, S> {
    pub(crate) fn multi_get(&self, multi_get: &MultiGet<'_>) -> Result<Bytes, AdvanceClock> {
        let (mut found, mut bytes, mut looked) = (Vec::new(), 0, 0);
        let keys = multi_get.keys.iter().take(LOOKED_KEYS_MAX);
        for key in keys.take_while(|key| self.span.contains(key.0)) {
            if bytes >= LOOK_BYTES_MAX || looked >= LOOKED_BYTES_MAX {
                break;
            }
            let one = match multi_get.values {
                true => self.row_looking(key.0, &mut looked)?,
                false => self.head(key.0, &mut looked)?.map(|(head, _)| version(&head)),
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
