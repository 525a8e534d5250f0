//! Compresses and decompresses the blocks of a part.
//!
//! Each block holds whole records, and is a zstd frame with its own checksum. A reader checks that checksum
//! before it uses any of the block's records. So it can stream a part without ever passing on a damaged record,
//! although the hash of the whole file is known only at its end.

use super::DecodeError;
use super::record::{KEY_BYTES_MAX, PART_BYTES_MAX, VALUE_BYTES_MAX};
use bytes::{Buf, Bytes};
use zstd::stream::raw::{CParameter, DParameter, Decoder, InBuffer, Operation, OutBuffer};

/// The size at which a writer ends a block, in bytes before compression.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;
/// The size of the largest block that a reader accepts, in bytes before compression.
const BLOCK_BYTES_MAX: usize = 17 << 20;
/// The binary logarithm of the largest zstd window, which bounds the memory of a decoder.
const WINDOW_LOG_MAX: u32 = 20;
/// zstd's fastest regular level, because a backup competes with the nodes for processors.
const LEVEL: i32 = 1;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The bit in the byte after the magic number which says that a frame ends with a checksum (RFC 8878, 3.1.1.1.1).
const HAS_CHECKSUM: u8 = 1 << 2;

// A block that is almost full has room for the largest record.
const _: () = assert!(BLOCK_BYTES + KEY_BYTES_MAX + PART_BYTES_MAX + VALUE_BYTES_MAX + 64 <= BLOCK_BYTES_MAX);

/// Returns the frame for `block`.
pub(crate) fn compress(block: &[u8]) -> Vec<u8> {
    let frame = zstd::bulk::Compressor::new(LEVEL).and_then(|mut compressor| {
        compressor.set_parameter(CParameter::ChecksumFlag(true))?;
        compressor.set_parameter(CParameter::WindowLog(WINDOW_LOG_MAX))?;
        compressor.compress(block)
    });
    frame.expect("zstd can compress any bytes with these parameters")
}

/// A decoder that turns the bytes of a part, in chunks of any size, into checked blocks.
pub(crate) struct BlockDecoder {
    zstd: Decoder<'static>,
    /// The first bytes of the current frame, up to the one with the checksum flag. It is empty between frames.
    start: Vec<u8>,
    block: Vec<u8>,
}

impl BlockDecoder {
    pub(crate) fn new() -> BlockDecoder {
        let mut zstd = Decoder::new().expect("a decoder needs only memory");
        zstd.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX))
            .expect("the window size is valid");
        BlockDecoder {
            zstd,
            start: Vec::new(),
            block: Vec::new(),
        }
    }

    /// Consumes `input` up to the end of the current frame, and returns its block. Returns `None` if the input
    /// ends first.
    pub(crate) fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, DecodeError> {
        // zstd consumes the last byte of a frame only after it has written all of the frame's output.
        while !input.is_empty() {
            if self.block.len() == self.block.capacity() {
                self.block
                    .reserve_exact(self.block.len().clamp(32 << 10, 1 << 20));
            }
            let mut source = InBuffer::around(input);
            let filled = self.block.len();
            let remaining = self
                .zstd
                .run(&mut source, &mut OutBuffer::around_pos(&mut self.block, filled));
            let remaining = remaining.map_err(|error| DecodeError::Damaged(format!("zstd: {error}")))?;
            let consumed = source.pos();
            self.start.extend(
                input[..consumed]
                    .iter()
                    .take(ZSTD_MAGIC.len() + 1 - self.start.len()),
            );
            input.advance(consumed);
            if self.block.len() > BLOCK_BYTES_MAX {
                return Err(DecodeError::Damaged(format!(
                    "a block has more than {BLOCK_BYTES_MAX} bytes"
                )));
            }
            if remaining == 0 {
                return self.end_frame().map(Some);
            }
        }
        Ok(None)
    }

    fn end_frame(&mut self) -> Result<Bytes, DecodeError> {
        match std::mem::take(&mut self.start).strip_prefix(&ZSTD_MAGIC) {
            Some([flags]) if flags & HAS_CHECKSUM != 0 => Ok(std::mem::take(&mut self.block).into()),
            _ => Err(DecodeError::damaged("a block has no checksum")),
        }
    }

    /// Checks that the input has ended between two frames.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.start.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::damaged("its last block is truncated"))
        }
    }
}
