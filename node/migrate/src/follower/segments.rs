//! Stores the source's stream of commands in the spool, in files that are named after their first offset.
//!
//! A file is a sequence of frames: a checksum, a length, the time of arrival, and bytes of the stream. It is
//! synced only when it is full. A crash can therefore tear the last file, whose lost bytes the source sends
//! again.

use super::spool::Spool;
use bytes::{Buf, Bytes};
use flotilla_backup::Result;
use flotilla_backup::target::now_ms;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};

const PREFIX: &str = "stream-";

/// The number of the stream's bytes at which a file is full.
const SEGMENT_BYTES: u64 = if cfg!(test) { 10 } else { 32 << 20 };

const HEADER_BYTES: usize = 16;

fn name_of(offset: u64) -> String {
    format!("{PREFIX}{offset:020}")
}

/// Returns the first offsets of all files, in ascending order.
fn list(spool: &Spool) -> Result<Vec<u64>> {
    let entries = spool.with("", |path| path.read_dir()?.collect::<io::Result<Vec<_>>>())?;
    let offsets = entries
        .iter()
        .filter_map(|entry| entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok());
    let mut offsets: Vec<u64> = offsets.collect();
    offsets.sort_unstable();
    Ok(offsets)
}

/// Deletes the files that end at or before `offset`, except the last one.
pub(super) fn remove_before(spool: &Spool, offset: u64) -> Result<()> {
    list(spool)?
        .windows(2)
        .filter(|pair| pair[1] <= offset)
        .try_for_each(|pair| spool.remove(&name_of(pair[0])))
}

pub(super) fn remove_all(spool: &Spool) -> Result<()> {
    list(spool)?
        .into_iter()
        .try_for_each(|offset| spool.remove(&name_of(offset)))
}

pub(super) fn encode_frame(time_ms: u64, bytes: &[u8]) -> Vec<u8> {
    let mut frame = [
        &[0; 4][..],
        &(bytes.len() as u32).to_be_bytes(),
        &time_ms.to_be_bytes(),
        bytes,
    ]
    .concat();
    let checksum = crc32fast::hash(&frame[4..]);
    frame[..4].copy_from_slice(&checksum.to_be_bytes());
    frame
}

/// Returns the time and the bytes of the next frame, or `None` if it is missing or damaged.
pub(super) fn read_frame(file: &mut dyn Read) -> io::Result<Option<(u64, Bytes)>> {
    let mut frame = Vec::new();
    if file.take(HEADER_BYTES as u64).read_to_end(&mut frame)? < HEADER_BYTES {
        return Ok(None);
    }
    let mut header = &frame[..];
    let checksum = header.get_u32();
    let length = header.get_u32();
    let time_ms = header.get_u64();
    file.take(length.into()).read_to_end(&mut frame)?;
    Ok((crc32fast::hash(&frame[4..]) == checksum)
        .then(|| (time_ms, Bytes::from(frame).slice(HEADER_BYTES..))))
}

/// The end of the stored stream.
pub(super) struct SegmentWriter {
    spool: Spool,
    file: File,
    /// The first offset of `file`.
    start: u64,
    /// The offset after the last stored byte.
    pub(super) end: u64,
}

impl SegmentWriter {
    /// Continues after the last whole frame, or at the offset `applied` if that is later.
    pub(super) fn open(spool: &Spool, applied: u64) -> Result<SegmentWriter> {
        let mut end = list(spool)?.pop().unwrap_or(0);
        spool.with(&name_of(end), |path| {
            if path.try_exists()? {
                let mut file = BufReader::new(File::open(path)?);
                while let Some((_, bytes)) = read_frame(&mut file)? {
                    end += bytes.len() as u64;
                }
                file.get_ref().sync_all()?;
            }
            Ok(())
        })?;
        SegmentWriter::create(spool, end.max(applied))
    }

    fn create(spool: &Spool, start: u64) -> Result<SegmentWriter> {
        let file = spool.create(&name_of(start))?;
        spool.with("", |path| File::open(path)?.sync_all())?;
        Ok(SegmentWriter {
            spool: spool.clone(),
            file,
            start,
            end: start,
        })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        if self.end - self.start >= SEGMENT_BYTES {
            self.spool.with("", |_| self.file.sync_all())?;
            *self = SegmentWriter::create(&self.spool, self.end)?;
        }
        self.spool
            .with("", |_| self.file.write_all(&encode_frame(now_ms(), bytes)))?;
        self.end += bytes.len() as u64;
        Ok(())
    }
}

/// A position in the stored stream.
pub(super) struct SegmentReader {
    spool: Spool,
    file: BufReader<File>,
    /// The first offset of `file`, and that of its next frame.
    offsets: (u64, u64),
    /// The offset of the next byte to return.
    pub(super) position: u64,
}

impl SegmentReader {
    pub(super) fn open(spool: &Spool, position: u64) -> Result<SegmentReader> {
        let start = list(spool)?
            .into_iter()
            .rfind(|start| *start <= position)
            .ok_or_else(|| spool.damaged(""))?;
        let file = BufReader::new(spool.with(&name_of(start), |path| File::open(path))?);
        Ok(SegmentReader {
            spool: spool.clone(),
            file,
            offsets: (start, start),
            position,
        })
    }

    /// Returns the next bytes with the time of their arrival. The writer must be beyond this reader's
    /// position.
    pub(super) fn next(&mut self) -> Result<(u64, Bytes)> {
        loop {
            let (start, at) = self.offsets;
            let Some((time_ms, bytes)) = self.spool.with("", |_| read_frame(&mut self.file))? else {
                *self = SegmentReader::open(&self.spool, self.position)?;
                if self.offsets.0 > start {
                    continue;
                } else {
                    return Err(self.spool.damaged(&name_of(start)));
                }
            };
            self.offsets.1 += bytes.len() as u64;
            if self.offsets.1 > self.position {
                let skipped = self.position - at;
                self.position = self.offsets.1;
                return Ok((time_ms, bytes.slice(skipped as usize..)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_is_torn_at_any_byte_continues_without_a_gap() {
        let stream: Vec<u8> = (0..40).collect();
        for (kept, applied) in (0..=60).flat_map(|kept| [5, 12, 22].map(|applied| (kept, applied))) {
            let directory = tempfile::tempdir().unwrap();
            let spool = Spool(directory.path().to_owned());
            let mut writer = SegmentWriter::open(&spool, 0).unwrap();
            stream[..24]
                .chunks(4)
                .for_each(|bytes| writer.append(bytes).unwrap());
            remove_before(&spool, applied).unwrap();
            writer
                .file
                .set_len(kept)
                .and_then(|()| writer.file.set_len(kept + kept % 2 * 30))
                .unwrap();

            let mut writer = SegmentWriter::open(&spool, applied).unwrap();
            assert_eq!(writer.end, applied.max(12 + kept / 20 * 4));
            let mut reader = SegmentReader::open(&spool, applied).unwrap();
            let mut read = Vec::new();
            stream[writer.end as usize..]
                .chunks(7)
                .for_each(|bytes| writer.append(bytes).unwrap());
            while reader.position < writer.end {
                read.extend(reader.next().unwrap().1);
            }
            assert_eq!(read, stream[applied as usize..]);
        }
    }
}
