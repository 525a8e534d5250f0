//! The log file: two slots of the header, and behind them the ring. It knows where things lie and in which order they become durable;
//! not what records mean.

use crate::disk::Disk;
use crate::disk::guard::GuardedDisk;
use crate::error::{OpenError, io_error};
use crate::format::header::{FORMAT, Header, Slot};
use crate::limits::{BLOCK_BYTES, FILL_BYTES, NEED_BYTES_FIXED, RING_AT};
use crate::locks::lock;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

/// The log of one node.
#[derive(Debug)]
pub(crate) struct LogFile {
    disk: GuardedDisk,
    /// As last made durable.
    header: Mutex<Header>,
}

impl LogFile {
    /// A log whose header was read.
    pub(crate) fn open(disk: GuardedDisk, header: Header) -> Result<LogFile, OpenError> {
        let (found, needed) = (length_of(&disk)?, RING_AT + header.ring_bytes());
        if found < needed {
            let what = format!("the log is cut short: it has {found} of its {needed} bytes");
            return Err(OpenError::Corrupt(what));
        }
        let header = Mutex::new(header);
        Ok(LogFile { disk, header })
    }

    /// Makes a log that begins with these parts of another one's ring. The header comes last: until then, the file counts as none.
    pub(crate) fn create(
        disk: GuardedDisk,
        header: Header,
        from: Option<(&LogFile, [Range<u64>; 2])>,
    ) -> Result<LogFile, OpenError> {
        let failed = |source| io_error("make the log", source);
        disk.set_len(0).and_then(|()| disk.sync()).map_err(failed)?;
        check_space(&disk, header.ring_bytes())?;
        let length = RING_AT + header.ring_bytes();
        disk.set_len(length).map_err(failed)?;
        let is_allocated = match disk.allocate(0..length) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => false,
            allocated => allocated.map(|()| true).map_err(failed)?,
        };
        let copied = from.map_or(Ok(0), |(log, parts)| log.copy(parts, &disk));
        let segments_ready = copied.map_err(failed)?.div_ceil(header.segment_bytes);
        disk.sync().map_err(failed)?;
        disk.forget(0..length);
        let header = Mutex::new(Header {
            segments_ready: u32::try_from(segments_ready).expect("what is copied fits"),
            ..header
        });
        let log = LogFile { disk, header };
        log.update(|_| {}).map_err(failed)?;
        // Where the file system allocates nothing ahead, zeros take the space.
        while !is_allocated && log.header().segments_ready < log.header().segments {
            log.fill_segment(&|| false).map_err(failed)?;
        }
        Ok(log)
    }

    /// Takes the space of the holes that a copy may have, if there is any: a full disk keeps no node from starting.
    pub(crate) fn allocate(&self) {
        let _ = self.disk.allocate(0..RING_AT + self.header().ring_bytes());
    }

    /// Records do not say where they lie. Returns how many bytes they are.
    fn copy(&self, parts: [Range<u64>; 2], to: &dyn Disk) -> io::Result<u64> {
        let (mut buffer, mut copied) = (vec![0; FILL_BYTES], 0);
        for (offset, length) in parts.into_iter().flat_map(pieces) {
            self.read_ring(offset, &mut buffer[..length])?;
            to.write_at(RING_AT + copied, &buffer[..length])?;
            copied += length as u64;
        }
        Ok(copied)
    }

    /// Changes the header durably.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Header)) -> io::Result<()> {
        let mut header = lock(&self.header);
        let mut next = header.clone();
        change(&mut next);
        write_header(&self.disk, 0, &mut next)?;
        *header = next;
        Ok(())
    }

    /// The header as last made durable.
    pub(crate) fn header(&self) -> Header {
        lock(&self.header).clone()
    }

    /// Writes a record durably.
    pub(crate) fn write_ring(&self, offset: u64, record: &[u8]) -> io::Result<()> {
        self.disk.write_durable(RING_AT + offset, record)
    }

    /// Reads a piece of the ring.
    pub(crate) fn read_ring(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_at(RING_AT + offset, out)
    }

    /// Reads a piece of the ring as the medium has it.
    pub(crate) fn read_stored_ring(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_stored(RING_AT + offset, out)
    }

    /// Fills the next segment with zeros, and lets the ring use it: a durable write to blocks that were only allocated waits for the
    /// file system's journal, too. Returns the ring's bytes that are ready now; `None`: it `is_needless` by now.
    pub(crate) fn fill_segment(&self, is_needless: &dyn Fn() -> bool) -> io::Result<Option<u64>> {
        let header = self.header();
        assert!(header.ready_bytes() < header.ring_bytes(), "the ring is whole");
        let segment = header.ready_bytes()..header.ready_bytes() + header.segment_bytes;
        let zeros = vec![0; FILL_BYTES];
        for (offset, length) in pieces(segment.clone()) {
            if is_needless() {
                return Ok(None);
            }
            // Piece by piece to the medium: the log's next write stands behind one piece, not behind a segment.
            self.write_ring(offset, &zeros[..length])?;
        }
        // Written in large pieces, the segment may sit in large folios, which make small writes slow.
        self.disk.forget(RING_AT + segment.start..RING_AT + segment.end);
        self.update(|header| header.segments_ready += 1)?;
        Ok(Some(segment.end))
    }

    /// Which of the header's two slots do not say what was written last.
    pub(crate) fn decayed_slots(&self) -> io::Result<Vec<u64>> {
        let header = lock(&self.header);
        let slots = read_slots(&self.disk, 0)?.map(|block| Slot::decode(&block));
        let is_whole = |slot: &Slot| matches!(slot, Slot::Valid(found) if *found == *header);
        let decayed = (0..).zip(slots).filter(|(_, slot)| !is_whole(slot));
        Ok(decayed.map(|(number, _)| number).collect())
    }

    /// Writes a slot of the header again.
    pub(crate) fn repair_slot(&self, number: u64) -> io::Result<()> {
        let header = lock(&self.header);
        self.disk.write_durable(number * BLOCK_BYTES, &header.encode())
    }
}

/// Offsets and lengths, of `FILL_BYTES` at most.
fn pieces(range: Range<u64>) -> impl Iterator<Item = (u64, usize)> {
    let end = range.end;
    let piece = move |offset: u64| (offset, (end - offset).min(FILL_BYTES as u64) as usize);
    range.step_by(FILL_BYTES).map(piece)
}

pub(crate) fn length_of(disk: &dyn Disk) -> Result<u64, OpenError> {
    let length = disk.bytes();
    length.map_err(|source| io_error("read a file's length", source))
}

/// A new log needs space for its whole ring.
pub(crate) fn check_space(disk: &dyn Disk, ring_bytes: u64) -> Result<(), OpenError> {
    let space = disk.space();
    let free = space
        .map_err(|source| io_error("look for free disk space", source))?
        .free;
    let needed = ring_bytes + NEED_BYTES_FIXED;
    match free >= needed {
        true => Ok(()),
        false => Err(OpenError::NoSpace { needed, free }),
    }
}

/// Writes the next version of a header to both slots at `at`, the older one first. When one of them decays, the other says the same; a
/// crash leaves at least one of them whole.
pub(crate) fn write_header(disk: &dyn Disk, at: u64, header: &mut Header) -> io::Result<()> {
    header.version += 1;
    let block = header.encode();
    let slots = [header.version % 2, (header.version + 1) % 2];
    (slots.into_iter()).try_for_each(|slot| disk.write_durable(at + slot * BLOCK_BYTES, &block))
}

/// Both slots at `at`, as the medium has them; zeros where the file ends before.
pub(crate) fn read_slots(disk: &dyn Disk, at: u64) -> io::Result<[Vec<u8>; 2]> {
    let mut first = vec![0; 2 * BLOCK_BYTES as usize];
    let length = disk.bytes()?.saturating_sub(at).min(2 * BLOCK_BYTES);
    if length > 0 {
        disk.read_stored(at, &mut first[..length as usize])?;
    }
    let second = first.split_off(BLOCK_BYTES as usize);
    Ok([first, second])
}

/// The newer of the valid slots at `at`, with its bytes. `None`: none was ever written.
pub(crate) fn read_header(disk: &dyn Disk, at: u64) -> Result<Option<(Header, Vec<u8>)>, OpenError> {
    let (mut valid, mut is_blank) = (Vec::new(), true);
    for block in read_slots(disk, at).map_err(|source| io_error("read the log's header", source))? {
        match Slot::decode(&block) {
            Slot::Valid(header) => valid.push((header, block)),
            Slot::Newer(found) => return Err(OpenError::NewerFormat { found, known: FORMAT }),
            Slot::Damaged => is_blank = false,
            Slot::Blank => {}
        }
    }
    match valid.into_iter().max_by_key(|(header, _)| header.version) {
        None if !is_blank => Err(OpenError::Corrupt(
            "both headers of the log are unreadable, or another file has its name".into(),
        )),
        newest => Ok(newest),
    }
}
