//! Abstracts a file as the [`Disk`] trait, which has positioned reads and writes, and calls that make writes
//! durable.
//!
//! `FileDisk` implements it for a real file. `testing::SimDisk` simulates a disk that loses unsynced writes.
//! Nothing in this module depends on the layout of the files.
//!
//! * `guard.rs` wraps a disk to detect failed writes and calls that hang.
//! * `overlay.rs` wraps a disk to keep all writes in memory.
//! * `direct.rs` bypasses the page cache.
//! * `system.rs` has the system calls that are specific to Linux.

mod direct;
pub(crate) mod guard;
pub(crate) mod overlay;
pub(crate) mod system;

use crate::limits::BLOCK_BYTES;
use direct::DirectFile;
use rustix::fs::fstatvfs;
use rustix::io::Errno;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

/// The size of the blocks in which `stat` reports a file's disk usage.
const STAT_BLOCK_BYTES: u64 = 512;

/// The size of the largest folio, which is a group of pages that the kernel caches and evicts only as a
/// whole.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// The two disks that hold a store.
#[derive(Clone, Debug)]
pub struct Disks {
    /// The disk for the state file, which is a redb database.
    pub state: Arc<dyn Disk>,
    /// The disk for the log.
    pub log: Arc<dyn Disk>,
}

/// A file, or anything that behaves like one. All methods may be called from several threads at once.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the length cannot be read.
    fn bytes(&self) -> io::Result<u64>;
    /// Fills `out` with the bytes at `offset`.
    ///
    /// # Errors
    ///
    /// Returns an error if the read fails, or if it extends past the end of the file.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Reads as [`Disk::read_at`] does, and hints that the bytes after `out` are not needed.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Disk::read_at`].
    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, out)
    }
    /// Fills `out` from `offset` if that is possible without waiting for the medium, and returns whether it
    /// did. The default never does, so every read goes to another thread.
    fn read_cached(&self, _offset: u64, _out: &mut [u8]) -> bool {
        false
    }
    /// Reads as [`Disk::read_at`] does, but from the medium instead of a cache.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Disk::read_at`].
    fn read_stored(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.forget(offset..offset + out.len() as u64);
        self.read_at(offset, out)
    }
    /// Writes all of `data` at `offset`. The data is durable after the next [`Disk::sync`].
    ///
    /// # Errors
    ///
    /// Returns an error if the write fails. Part of the data may have been written.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Writes all of `data` at `offset`, and makes it durable before returning. Other writes need not become
    /// durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the data cannot be written or made durable. Part of it may have been written.
    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Truncates the file to `len` bytes, or extends it with zeros. The change is durable after the next
    /// [`Disk::sync`].
    ///
    /// # Errors
    ///
    /// Returns an error if the length cannot be changed.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes `range` read as zeros and frees its space, without changing the file's length. The store calls
    /// this only on a disk that holds both the state and the log.
    ///
    /// # Errors
    ///
    /// Returns an error if the range cannot be cleared, for example because the medium does not support
    /// holes.
    fn clear(&self, range: Range<u64>) -> io::Result<()>;
    /// Frees the space of an unused range, without changing the file's length. The range may read as anything
    /// afterwards.
    ///
    /// # Errors
    ///
    /// Returns an error if the space cannot be freed. The default fails with `ErrorKind::Unsupported`, and
    /// the state file then never shrinks.
    fn punch(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes all earlier writes durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the sync fails. It is then unknown which writes are durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes at least the file's length and the writes to the range durable. The default syncs the whole
    /// file.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Disk::sync`].
    fn sync_range(&self, _range: Range<u64>) -> io::Result<()> {
        self.sync()
    }
    /// Returns the free space of the medium, and the space that this file uses. The default returns
    /// [`DiskSpace::UNKNOWN`].
    ///
    /// # Errors
    ///
    /// Returns an error if the query fails.
    fn space(&self) -> io::Result<DiskSpace> {
        Ok(DiskSpace::UNKNOWN)
    }
    /// Reserves space for the range, so that later writes to it cannot run out of space. Extends the file if
    /// necessary.
    ///
    /// # Errors
    ///
    /// Returns an error if the space cannot be reserved. The default fails with `ErrorKind::Unsupported`.
    fn allocate(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Flushes the buffered writes to the medium. The default does nothing.
    ///
    /// The store calls this periodically while it writes a checkpoint. Otherwise a single [`Disk::sync`]
    /// would fill the device's queue, and delay the durable writes of the log.
    ///
    /// # Errors
    ///
    /// Returns an error if the flush fails. The store treats that like a failed [`Disk::sync`].
    fn write_out(&self) -> io::Result<()> {
        Ok(())
    }
    /// Hints that the range may be dropped from the cache, because it will not be read soon or must be read
    /// from the medium. Writes that are not synced yet must be kept.
    fn forget(&self, _range: Range<u64>) {}
    /// Releases the lock that keeps other stores from opening the file, without waiting for the disk to be
    /// dropped. The store changes nothing after this call. The default does nothing.
    fn unlock(&self) {}
}

/// The free space of a medium, and the space that one file uses on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The number of bytes that are available for new data.
    pub free: u64,
    /// The number of bytes that the file occupies.
    pub used: u64,
}

impl DiskSpace {
    /// The value for a medium that does not report its space. The store treats such a medium as unlimited.
    pub const UNKNOWN: DiskSpace = DiskSpace {
        free: u64::MAX,
        used: 0,
    };
}

/// A [`Disk`] that is backed by a file of the operating system.
#[derive(Debug)]
pub struct FileDisk {
    file: File,
    /// Whether to try `RWF_DSYNC`. Cleared once the file system has rejected that flag.
    dsync: AtomicBool,
    /// The descriptor for direct I/O, opened at first use. Holds `None` if the file system does not support
    /// direct I/O.
    direct: OnceLock<Option<DirectFile>>,
    /// A descriptor without read-ahead, opened at first use. Merges need read-ahead, so they use `file`
    /// instead.
    scattered: OnceLock<Option<File>>,
    /// Whether the store has locked `file`, and must unlock it when the disk is dropped.
    is_locked: bool,
    /// Whether `allocate` does nothing, so that the file takes space only where it is written.
    is_sparse: bool,
    /// The path of a sparse log, whose holes `space` does not report as free.
    sparse_log: Option<PathBuf>,
}

impl FileDisk {
    /// Creates a disk from an open file.
    pub fn new(file: File) -> FileDisk {
        FileDisk {
            file,
            dsync: AtomicBool::new(true),
            direct: OnceLock::new(),
            scattered: OnceLock::new(),
            is_locked: false,
            is_sparse: false,
            sparse_log: None,
        }
    }

    /// Creates a disk from a file that the store has locked. Dropping the disk releases the lock.
    pub(crate) fn locked(file: File) -> FileDisk {
        let mut disk = FileDisk::new(file);
        disk.is_locked = true;
        disk
    }

    /// Turns off the allocation of space in advance if `is_sparse` is `true`.
    pub(crate) fn sparse(mut self, is_sparse: bool) -> FileDisk {
        self.is_sparse = is_sparse;
        self
    }

    /// Makes the disk report less free space, so that the log at this path can fill its holes.
    pub(crate) fn leaving_space_for(mut self, sparse_log: Option<PathBuf>) -> FileDisk {
        self.sparse_log = sparse_log;
        self
    }

    /// Returns the bytes that the sparse log will still take from the file system on `device`.
    fn log_holes(&self, device: u64) -> u64 {
        let log = self.sparse_log.as_ref().and_then(|path| path.metadata().ok());
        let log = log.filter(|log| log.dev() == device);
        log.map_or(0, |log| log.len().saturating_sub(log.blocks() * STAT_BLOCK_BYTES))
    }

    fn direct(&self) -> Option<&DirectFile> {
        self.direct
            .get_or_init(|| DirectFile::beside(&self.file))
            .as_ref()
    }

    fn scattered(&self) -> &File {
        let open = || system::open_without_read_ahead(&self.file);
        self.scattered.get_or_init(open).as_ref().unwrap_or(&self.file)
    }

    /// Writes `data` durably, usually with one `pwritev2(RWF_DSYNC)`. Returns `Ok(false)`, without writing
    /// anything, if that call is not supported.
    fn write_dsync(&self, mut offset: u64, mut data: &[u8]) -> io::Result<bool> {
        let start = offset;
        while !data.is_empty() {
            match system::write_durably(&self.file, data, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    data = &data[written..];
                    offset += written as u64;
                }
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) if offset == start => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }
}

impl Drop for FileDisk {
    /// Closing the file is not enough to release its lock. A child process that another thread is starting holds a
    /// copy of the descriptor until it calls `exec`, and an immediate reopening would find the file locked.
    fn drop(&mut self) {
        if self.is_locked {
            self.unlock();
        }
    }
}

impl Disk for FileDisk {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset)
    }

    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.scattered().read_exact_at(out, offset)
    }

    fn read_cached(&self, offset: u64, out: &mut [u8]) -> bool {
        system::read_cached(self.scattered(), out, offset)
    }

    fn read_stored(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if let Some(direct) = self.direct()
            && direct.read(offset, out)?
        {
            return Ok(());
        }
        let end = (offset + out.len() as u64).next_multiple_of(FOLIO_BYTES_MAX);
        self.forget(offset - offset % FOLIO_BYTES_MAX..end);
        self.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        // To write a part of a block, such as redb's header, the kernel first reads the block. That read
        // cannot be killed, so a hung disk would keep the process from exiting. An ordinary read can be
        // killed, and leaves the block in the page cache. Ignore its error, because the write then repeats
        // the read.
        if (data.len() as u64) < BLOCK_BYTES {
            let _ = self.scattered().read_at(&mut [0], offset);
        }
        self.file.write_all_at(data, offset)
    }

    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if let Some(direct) = self.direct()
            && direct.write_durable(offset, data)?
        {
            return Ok(());
        }
        if self.dsync.load(Ordering::Relaxed) {
            if self.write_dsync(offset, data)? {
                return Ok(());
            }
            self.dsync.store(false, Ordering::Relaxed);
        }
        self.file.write_all_at(data, offset)?;
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn clear(&self, range: Range<u64>) -> io::Result<()> {
        system::punch_hole(&self.file, range)
    }

    fn punch(&self, range: Range<u64>) -> io::Result<()> {
        system::punch_hole(&self.file, range)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let system = fstatvfs(&self.file)?;
        let file = self.file.metadata()?;
        let free = match system.f_blocks {
            // Some file systems, such as ramfs, report no size, so their free space is unknown.
            0 => DiskSpace::UNKNOWN.free,
            _ => (system.f_bavail.saturating_mul(system.f_frsize)).saturating_sub(self.log_holes(file.dev())),
        };
        Ok(DiskSpace {
            free,
            used: file.blocks() * STAT_BLOCK_BYTES,
        })
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        if self.is_sparse {
            Ok(())
        } else {
            system::allocate(&self.file, range)
        }
    }

    fn write_out(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn forget(&self, range: Range<u64>) {
        system::drop_from_cache(&self.file, range);
    }

    fn unlock(&self) {
        // Ignore an error, because closing the file also releases the lock.
        let _ = self.file.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_a_dropped_disk_locked() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let file = named.reopen().unwrap();
        file.try_lock().unwrap();
        let _inherited = file.try_clone().unwrap();
        let disk = FileDisk::locked(file);
        assert!(named.as_file().try_lock().is_err());
        drop(disk);
        named.as_file().try_lock().unwrap();
    }
}
