//! State and log on one sparse disk: the state from 0 on, the log behind a hole, at 1 TiB. So a node file of format 1 lay, and so a
//! store lies whose program gives it one [`Disk`]. The disk's own length tells that of the state: it is longer by `MARKER_AT`.

use crate::disk::{Disk, DiskSpace, Disks};
use crate::error::{OpenError, io_error};
use crate::format::header::format_1_state_bytes;
use crate::limits::{LOG_AT, LOG_RING_AT, MARKER_AT, RING_AT, RING_BYTES_MAX};
use crate::log::file::{length_of, read_header, write_header};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The two files on a disk. One of format 1 is refused by that version from here on: it had the state's length in the header.
pub(crate) fn split(disk: Arc<dyn Disk>) -> Result<Disks, OpenError> {
    let failed = |source| io_error("make room for the log", source);
    let tell_length = |state_bytes| {
        let told = disk.set_len(MARKER_AT + state_bytes);
        told.and_then(|()| disk.sync()).map_err(failed)
    };
    disk.sync().map_err(failed)?;
    let length = length_of(&*disk)?;
    let header = read_header(&*disk, LOG_AT)?;
    match header.and_then(|(header, block)| Some((header, format_1_state_bytes(&block)?))) {
        Some((mut header, state_bytes)) => {
            tell_length(state_bytes)?;
            write_header(&*disk, LOG_AT, &mut header).map_err(failed)?;
        }
        None if length <= LOG_AT => tell_length(length)?,
        None if length < MARKER_AT => return Err(OpenError::Corrupt("the log is missing".into())),
        None => {}
    }
    let log_bytes = Arc::default();
    let part = |is_log| {
        let (disk, log_bytes) = (Arc::clone(&disk), Arc::clone(&log_bytes));
        Arc::new(Part {
            disk,
            is_log,
            log_bytes,
        })
    };
    let (state, log) = (part(false), part(true));
    // A crash may have left pages behind the state's end, and growth must find zeros.
    disk.clear(length_of(&*state)?..LOG_AT).map_err(failed)?;
    Ok(Disks { state, log })
}

/// One of the two files.
#[derive(Debug)]
struct Part {
    disk: Arc<dyn Disk>,
    is_log: bool,
    /// What the log takes of the disk.
    log_bytes: Arc<AtomicU64>,
}

impl Part {
    /// Where an offset of the file lies on the disk.
    fn at(&self, offset: u64) -> u64 {
        match (self.is_log, offset.checked_sub(RING_AT)) {
            (false, _) => offset,
            (true, None) => LOG_AT + offset,
            (true, Some(in_ring)) => LOG_RING_AT + in_ring,
        }
    }

    fn room(&self) -> Range<u64> {
        if self.is_log { LOG_AT..MARKER_AT } else { 0..LOG_AT }
    }
}

impl Disk for Part {
    fn bytes(&self) -> io::Result<u64> {
        match self.is_log {
            true => Ok(RING_AT + RING_BYTES_MAX),
            false => Ok(self.disk.bytes()?.saturating_sub(MARKER_AT)),
        }
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_at(self.at(offset), out)
    }

    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_scattered(self.at(offset), out)
    }

    fn read_cached(&self, offset: u64, out: &mut [u8]) -> bool {
        self.disk.read_cached(self.at(offset), out)
    }

    fn read_stored(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_stored(self.at(offset), out)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.disk.write_at(self.at(offset), data)
    }

    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.disk.write_durable(self.at(offset), data)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let before = self.bytes()?;
        if !self.is_log {
            if len >= LOG_AT {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            self.disk.set_len(MARKER_AT + len)?;
        }
        if len < before {
            self.clear(len..before)
        } else {
            Ok(())
        }
    }

    fn clear(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.clear(self.at(range.start)..self.at(range.end))
    }

    fn punch(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.punch(self.at(range.start)..self.at(range.end))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync_range(self.room())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let DiskSpace { free, used } = self.disk.space()?;
        let used = used.saturating_sub(self.log_bytes.load(Ordering::Relaxed));
        Ok(DiskSpace { free, used })
    }

    /// Only the log is allocated, as a whole.
    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.log_bytes.store(range.end, Ordering::Relaxed);
        let ring = self.at(range.start.max(RING_AT))..self.at(range.end);
        match self.disk.allocate(ring) {
            // Such a disk need not have any end, and is not filled ahead.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
            allocated => allocated,
        }
    }

    fn write_out(&self) -> io::Result<()> {
        self.disk.write_out()
    }

    fn forget(&self, range: Range<u64>) {
        self.disk.forget(self.at(range.start)..self.at(range.end));
    }
}
