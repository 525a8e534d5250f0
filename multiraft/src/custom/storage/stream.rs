//! Defines the format in which a snapshot's rows travel between nodes.
//!
//! ```text
//! stream = "MRCS" version row* end
//! row    = 1, key length (4 bytes), value length (4 bytes), key, value
//! end    = 0, CRC-32 of all earlier bytes (4 bytes)
//! ```
//!
//! Numbers are big-endian. The stream may be cut into pieces anywhere, so a row may be larger than a piece.

use super::store::Pair;
use bytes::{Buf, BufMut, Bytes};
use crc32fast::Hasher;

const START: &[u8] = b"MRCS\x01";
const ROW: u8 = 1;
const END: u8 = 0;

#[derive(Default)]
pub(super) struct Encoder {
    is_started: bool,
    hasher: Hasher,
}

impl Encoder {
    /// Returns the next part of the stream. Empty `rows` end the stream.
    pub(super) fn encode(&mut self, rows: &[Pair]) -> Bytes {
        let mut out = Vec::new();
        if !std::mem::replace(&mut self.is_started, true) {
            out.put_slice(START);
        }
        for (key, value) in rows {
            out.push(ROW);
            for bytes in [key, value] {
                out.put_u32(u32::try_from(bytes.len()).expect("a row is smaller than 4 GiB"));
            }
            out.put_slice(key);
            out.put_slice(value);
        }
        self.hasher.update(&out);
        if rows.is_empty() {
            out.push(END);
            out.put_u32(self.hasher.clone().finalize());
        }
        out.into()
    }
}

#[derive(Default)]
pub(super) struct Decoder {
    /// The received bytes that do not form a complete item yet.
    pending: Vec<u8>,
    hasher: Hasher,
    is_started: bool,
    is_ended: bool,
}

impl Decoder {
    /// Consumes a piece, and returns the rows that it completes.
    pub(super) fn decode(&mut self, piece: &[u8]) -> Result<Vec<Pair>, String> {
        self.pending.extend_from_slice(piece);
        let mut rows = Vec::new();
        let mut rest = &self.pending[..];
        while let Some(&kind) = rest.first() {
            let length = if self.is_ended {
                return Err("the snapshot has data after its end".to_owned());
            } else if !self.is_started {
                let Some(start) = rest.get(..START.len()) else {
                    break;
                };
                if start != START {
                    return Err(
                        "the snapshot has an unknown format: all nodes must use `CustomStorage`".to_owned(),
                    );
                }
                self.is_started = true;
                START.len()
            } else if kind == ROW {
                let Some((row, length)) = read_row(rest) else {
                    break;
                };
                rows.push(row);
                length
            } else {
                let Some(end) = rest.get(..5) else { break };
                if kind != END || end[1..] != self.hasher.clone().finalize().to_be_bytes() {
                    return Err("the snapshot is damaged: its checksum is wrong".to_owned());
                }
                self.is_ended = true;
                end.len()
            };
            self.hasher.update(&rest[..length]);
            rest = &rest[length..];
        }
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        Ok(rows)
    }

    /// Returns an error unless exactly one whole stream was decoded.
    pub(super) fn finish(&self) -> Result<(), String> {
        let is_whole = self.is_ended && self.pending.is_empty();
        is_whole
            .then_some(())
            .ok_or_else(|| "the snapshot is incomplete".to_owned())
    }
}

/// Returns the row at the start of `input` and its encoded length, or `None` if it is not complete yet.
fn read_row(input: &[u8]) -> Option<(Pair, usize)> {
    let mut rest = &input[1..];
    let key_bytes = rest.try_get_u32().ok()?;
    let value_bytes = rest.try_get_u32().ok()?;
    let key = rest.split_off(..key_bytes as usize)?;
    let value = rest.split_off(..value_bytes as usize)?;
    Some(((key.to_vec(), value.to_vec()), input.len() - rest.len()))
}
