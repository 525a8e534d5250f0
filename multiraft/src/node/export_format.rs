//! Defines the file format of an export, which does not depend on the storage.
//!
//! ```text
//!   file:   "multiraft export 1\n", a head block, any number of row blocks, an end block
//!   frame:  length (4), CRC-32 of the block's number (8) and the block (4), the block
//!   head:   0, export ID (16), index (8), clock (8)
//!   rows:   1, then for each fragment: continues (1), key length (4), key, value length (4), value
//!   end:    2
//! ```
//!
//! Numbers are big-endian. The keys are those of the adapter: `r` for the program's rows, and `s` for the
//! saved machine. A large value is divided into fragments, each of which continues the previous one. An
//! import writes each block as one log entry.

use super::framing;
use bytes::{Buf, BufMut};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};

const MAGIC: &[u8] = b"multiraft export 1\n";
const HEAD: u8 = 0;
const ROWS: u8 = 1;
const END: u8 = 2;

/// The size at which a block is complete.
const BLOCK_BYTES: usize = 512 << 10;
/// The largest block that is read. Only a very long key makes a block larger than `BLOCK_BYTES`.
const BLOCK_BYTES_MAX: usize = 16 << 20;

/// A random number that identifies an export, so that an interrupted import continues with the same file.
pub(super) type ExportId = u128;

/// The first block of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) id: ExportId,
    /// The value of `Context::index` for the last entry that the state reflects.
    pub(super) index: u64,
    /// The group clock.
    pub(super) clock: u64,
}

impl Head {
    /// Creates the head of a new export, with a random ID.
    pub(super) fn new(index: u64, clock: u64) -> Head {
        let random = || u128::from(RandomState::new().hash_one(index));
        let id = random() << 64 | random();
        Head { id, index, clock }
    }
}

/// A row, or a part of a row's value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fragment<'a> {
    /// Whether `value` must be appended to the value that the key already has.
    pub(super) continues: bool,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Block<'a> {
    Head(Head),
    Rows(Vec<Fragment<'a>>),
    End,
}

impl Block<'_> {
    /// Parses a block. Returns `None` if it is malformed.
    pub(super) fn parse(block: &[u8]) -> Option<Block<'_>> {
        let (&kind, mut rest) = block.split_first()?;
        let block = match kind {
            HEAD => Block::Head(Head {
                id: rest.try_get_u128().ok()?,
                // Leave room for the entries that follow the import.
                index: rest.try_get_u64().ok().filter(|index| *index < 1 << 63)?,
                clock: rest.try_get_u64().ok()?,
            }),
            ROWS => {
                let mut fragments = Vec::new();
                while let Ok(continues) = rest.try_get_u8() {
                    fragments.push(Fragment {
                        continues: continues != 0,
                        key: framing::take(&mut rest).filter(|key| matches!(key, [b'r' | b's', ..]))?,
                        value: framing::take(&mut rest)?,
                    });
                }
                Block::Rows(fragments)
            }
            END => Block::End,
            _ => return None,
        };
        rest.is_empty().then_some(block)
    }
}

fn checksum(number: u64, block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_be_bytes());
    hasher.update(block);
    hasher.finalize()
}

/// Writes the blocks of an export.
#[derive(Debug)]
pub(super) struct Encoder<W> {
    out: W,
    /// The number of the next block.
    number: u64,
    /// The row block that is being filled.
    rows: Vec<u8>,
}

impl<W: Write> Encoder<W> {
    pub(super) fn new(mut out: W, head: Head) -> io::Result<Encoder<W>> {
        out.write_all(MAGIC)?;
        let mut block = vec![HEAD];
        block.put_u128(head.id);
        block.put_u64(head.index);
        block.put_u64(head.clock);
        let number = 0;
        let rows = vec![ROWS];
        let mut encoder = Encoder { out, number, rows };
        encoder.write_block(&block)?;
        Ok(encoder)
    }

    pub(super) fn put(&mut self, key: &[u8], mut value: &[u8]) -> io::Result<()> {
        // The first byte of the key is the adapter's prefix.
        if key.len() > 1 + BLOCK_BYTES {
            let why = format!("a key of {} bytes is too long for an export", key.len());
            return Err(io::Error::new(ErrorKind::InvalidInput, why));
        }
        let mut continues = false;
        while !continues || !value.is_empty() {
            let room = BLOCK_BYTES - self.rows.len();
            let fragment = value.split_off(..room.min(value.len())).expect("it is in range");
            self.rows.put_u8(continues.into());
            framing::push(&mut self.rows, key);
            framing::push(&mut self.rows, fragment);
            if self.rows.len() >= BLOCK_BYTES {
                self.flush_rows()?;
            }
            continues = true;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.flush_rows()?;
        self.write_block(&[END])?;
        Ok(self.out)
    }

    fn flush_rows(&mut self) -> io::Result<()> {
        let rows = std::mem::replace(&mut self.rows, vec![ROWS]);
        self.write_block(&rows)
    }

    fn write_block(&mut self, block: &[u8]) -> io::Result<()> {
        let mut frame = Vec::new();
        framing::push_length(&mut frame, block.len());
        frame.put_u32(checksum(self.number, block));
        self.number += 1;
        self.out.write_all(&frame)?;
        self.out.write_all(block)
    }
}

/// Reads and verifies the blocks of an export.
pub(super) struct Decoder<R> {
    input: R,
    /// The number of the next block, or `None` after the end block.
    number: Option<u64>,
}

fn damaged(what: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.into())
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(mut input: R) -> io::Result<Decoder<R>> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if magic == MAGIC {
            Ok(Decoder {
                input,
                number: Some(0),
            })
        } else {
            Err(damaged("it is not an export, or was written by a newer version"))
        }
    }

    /// Returns the number and the bytes of the next block, which [`Block::parse`] accepts. Returns `None`
    /// after the end block.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let Some(number) = self.number else {
            return Ok(None);
        };
        let frame = self.read(8)?;
        let length = (&frame[..4]).get_u32() as usize;
        let sum = (&frame[4..]).get_u32();
        let block = self.read(length.min(BLOCK_BYTES_MAX))?;
        let parsed = Block::parse(&block).filter(|_| checksum(number, &block) == sum);
        self.number = match (number, parsed) {
            (0, Some(Block::Head(_))) | (1.., Some(Block::Rows(_))) => Some(number + 1),
            (1.., Some(Block::End)) => None,
            _ => return Err(damaged(format!("block {number} is damaged"))),
        };
        Ok(Some((number, block)))
    }

    fn read(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.input.by_ref().take(length as u64).read_to_end(&mut bytes)?;
        if bytes.len() == length {
            Ok(bytes)
        } else {
            Err(damaged("it is truncated"))
        }
    }
}
