//! The seam between this crate and a medium: positioned reads and writes, and what makes them durable.
//! `FileDisk` is a file; `testing::SimDisk` loses what was not synced. No layout is known here.
//!
//! * `guard.rs` wraps a disk to detect failed writes and calls that hang.
//! * `overlay.rs` wraps a disk to keep all writes in memory.
//! * `direct.rs` bypasses the page cache.
//! * `system.rs` has the system calls that are specific to Linux.

mod direct;
pub(crate) mod guard;
pub(crate) mod overlay;
pub(crate) mod system;

use direct::Direct;
use rustix::fs::fstatvfs;
use rustix::io::Errno;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

/// The unit in which the system counts a file's blocks.
const STAT_BLOCK_BYTES: u64 = 512;

/// The longest run of pages that the system caches as one, and drops only whole.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// What a store lies on.
#[derive(Clone, Debug)]
pub struct Disks {
    /// For redb.
    pub state: Arc<dyn Disk>,
    /// For the log.
    pub log: Arc<dyn Disk>,
}

/// One file. All methods may be called from several threads at once.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Bytes in the file.
    fn bytes(&self) -> io::Result<u64>;
    /// Fills `out` from `offset`; reading past the end is an error.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Reads as `read_at` does, and hints that the bytes after `out` are not needed.
    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, out)
    }
    /// Fills `out` from `offset` if that is possible without waiting for the medium, and returns whether it did. The
    /// default never does, so every read goes to another thread.
    fn read_cached(&self, _offset: u64, _out: &mut [u8]) -> bool {
        false
    }
    /// As `read_at`, from the medium and not from a cache.
    fn read_stored(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.forget(offset..offset + out.len() as u64);
        self.read_at(offset, out)
    }
    /// Writes all of `data`; durable after the next `sync`.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Writes all of `data`; durable on return, whether or not other writes are.
    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Cuts or extends (with zeros); durable after the next `sync`.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes a range read as zeros and gives its space back, without changing the length. Asked only of a disk that holds
    /// both state and log.
    fn clear(&self, range: Range<u64>) -> io::Result<()>;
    /// Returns the space of a range that holds nothing of value to the medium, without changing the length. The range may
    /// read as anything afterwards. The default fails with `ErrorKind::Unsupported`, and the state file then never shrinks.
    fn punch(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes everything written before durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes at least the length durable, and what was written to the range.
    fn sync_range(&self, _range: Range<u64>) -> io::Result<()> {
        self.sync()
    }
    /// What the medium has free, and what the file takes of it.
    fn space(&self) -> io::Result<DiskSpace> {
        Ok(DiskSpace::UNKNOWN)
    }
    /// Makes sure that writes to the range find space; the file becomes long enough to hold it.
    fn allocate(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Called between the pages of a checkpoint: the disk writes out what waits now, so that no single `sync` puts more requests
    /// into its queue than a durable write can stand behind. An error means what one of `sync` does.
    fn write_out(&self) -> io::Result<()> {
        Ok(())
    }
    /// The range will not be read soon, or must be read from the medium: the system may drop it from its cache, except
    /// what was not synced. A hint.
    fn forget(&self, _range: Range<u64>) {}
}

/// Space on a medium, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// What may still be written where nothing was.
    pub free: u64,
    /// What the file takes.
    pub used: u64,
}

impl DiskSpace {
    /// A medium that does not say; it is taken for endless.
    pub const UNKNOWN: DiskSpace = DiskSpace {
        free: u64::MAX,
        used: 0,
    };
}

/// A disk that is a file of the operating system.
#[derive(Debug)]
pub struct FileDisk {
    file: File,
    /// False once the file system refused `RWF_DSYNC`.
    dsync: AtomicBool,
    /// Opened when it is needed; empty where the file system has no way past its cache.
    direct: OnceLock<Option<Direct>>,
    /// A descriptor without read-ahead, opened when it is needed. Merges use the other one, and need its read-ahead.
    scattered: OnceLock<Option<File>>,
}

impl FileDisk {
    /// Takes over an open file.
    pub fn new(file: File) -> FileDisk {
        FileDisk {
            file,
            dsync: AtomicBool::new(true),
            direct: OnceLock::new(),
            scattered: OnceLock::new(),
        }
    }

    fn direct(&self) -> Option<&Direct> {
        self.direct.get_or_init(|| Direct::beside(&self.file)).as_ref()
    }

    fn scattered(&self) -> &File {
        let open = || system::open_without_read_ahead(&self.file);
        self.scattered.get_or_init(open).as_ref().unwrap_or(&self.file)
    }

    /// One `pwritev2(RWF_DSYNC)` in the usual case. `Ok(false)`: not supported here, nothing was written.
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
        let free = match system.f_blocks {
            0 => DiskSpace::UNKNOWN.free, // ramfs, which has no size
            _ => system.f_bavail.saturating_mul(system.f_frsize),
        };
        Ok(DiskSpace {
            free,
            used: self.file.metadata()?.blocks() * STAT_BLOCK_BYTES,
        })
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        system::allocate(&self.file, range)
    }

    fn write_out(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn forget(&self, range: Range<u64>) {
        system::drop_from_cache(&self.file, range);
    }
}
