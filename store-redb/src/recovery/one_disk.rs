//! Stores both the state and the log on one sparse disk.
//!
//! The state starts at offset 0, and the log starts at 1 TiB, after a hole. Format 1 used this layout, and so
//! does a store whose program provides a single [`Disk`]. The length of the disk encodes the length of the
//! state: it is `MARKER_AT` bytes longer.

use crate::disk::{Disk, DiskSpace, Disks};
use crate::error::{OpenError, io_error};
use crate::format::header::format_1_state_bytes;
use crate::limits::{LOG_AT, LOG_RING_AT, MARKER_AT, RING_AT, RING_BYTES_MAX};
use crate::log::file::{length_of, read_header, write_header};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns the state file and the log as two views of `disk`.
///
/// This upgrades the log header of a format 1 disk, which held the length of the state. The version that
/// wrote the disk rejects it afterwards.
pub(crate) fn split(disk: Arc<dyn Disk>) -> Result<Disks, OpenError> {
    let failed = |source| io_error("reserve space for the log", source);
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
        let disk = Arc::clone(&disk);
        let log_bytes = Arc::clone(&log_bytes);
        Arc::new(Part {
            disk,
            is_log,
            log_bytes,
        })
    };
    let state = part(false);
    let log = part(true);
    // Clear the space after the state. A crash may have left pages there, and a file that grows must read as
    // zeros.
    disk.clear(length_of(&*state)?..LOG_AT).map_err(failed)?;
    Ok(Disks { state, log })
}

/// A view of either the state file or the log on the shared disk.
#[derive(Debug)]
struct Part {
    disk: Arc<dyn Disk>,
    is_log: bool,
    /// The number of bytes that are allocated for the log on the shared disk.
    log_bytes: Arc<AtomicU64>,
}

impl Part {
    /// Translates an offset in this file to an offset on the shared disk.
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
        if self.is_log {
            Ok(RING_AT + RING_BYTES_MAX)
        } else {
            Ok(self.disk.bytes()?.saturating_sub(MARKER_AT))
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

    /// Allocates disk space for the log. The store allocates only the log, and all of it at once.
    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.log_bytes.store(range.end, Ordering::Relaxed);
        let ring = self.at(range.start.max(RING_AT))..self.at(range.end);
        match self.disk.allocate(ring) {
            // A disk that cannot allocate may be unbounded, so do not fill it with zeros in advance.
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
