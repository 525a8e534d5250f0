//! Reads of many keys in several steps. Each step looks at as many keys as the range can read without keeping others waiting. The
//! caller goes on with the rest, at whatever range holds it by then.
//!
//! A `MultiGet` has a format byte of its own. Nodes that do not know it answer `Undecodable`, and it can be no step of a transaction:
//! what an entry of the log does is the same on all replicas.

use crate::answer;
use crate::encoding::{Slice, Undecodable};
use crate::keyspace::state::State;
use crate::limits::{LOOK_BYTES_MAX, LOOKED_BYTES_MAX, LOOKED_KEYS_MAX};
use crate::query::{AdvanceClock, Reader};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// First byte of a `MultiGet`.
const FORMAT: u8 = 2;

/// Answers `Values`: the rows of the first of these keys, or their versions, eight bytes, little-endian. That is one key at
/// least; it ends after [`LOOK_BYTES_MAX`] or [`LOOKED_KEYS_MAX`], and before the first key that is another range's. What it answers
/// is of one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiGet<'a> {
    /// The keys; none is named twice.
    #[serde(borrow)]
    pub keys: Vec<Slice<'a>>,
    /// Whole rows; otherwise versions, and no value is read.
    pub values: bool,
}

impl<'a> MultiGet<'a> {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        let size: usize = self.keys.iter().map(|key| key.0.len() + 2).sum();
        let mut bytes = Vec::with_capacity(8 + size);
        bytes.push(FORMAT);
        postcard::to_extend(self, bytes)
            .expect("these types always encode")
            .into()
    }

    /// Reads what was sent.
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

/// How an answer names a version.
pub(crate) fn version(record: &crate::record::Record) -> Bytes {
    Bytes::copy_from_slice(&record.version.to_le_bytes())
}
