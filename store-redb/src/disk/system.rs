//! Wraps the system calls that only Linux has, with fallbacks for other systems. Every caller must handle
//! `Unsupported`.

#[cfg(target_os = "linux")]
pub(crate) use linux::{
    allocate, drop_from_cache, lower_priority, open_direct, open_without_read_ahead, punch_hole, read_cached,
    write_durably,
};
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::{
    allocate, drop_from_cache, lower_priority, open_direct, open_without_read_ahead, punch_hole, read_cached,
    write_durably,
};

#[cfg(target_os = "linux")]
mod linux {
    use rustix::fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate, fcntl_getfl, open};
    use rustix::io::{ReadWriteFlags, preadv2, pwritev2};
    use std::fs::File;
    use std::io::{self, IoSlice, IoSliceMut};
    use std::num::NonZeroU64;
    use std::ops::Range;
    use std::os::fd::{AsFd, AsRawFd, OwnedFd};

    /// Writes a prefix of `data` durably, and returns its length.
    pub(crate) fn write_durably(file: impl AsFd, data: &[u8], offset: u64) -> rustix::io::Result<usize> {
        pwritev2(file, &[IoSlice::new(data)], offset, ReadWriteFlags::DSYNC)
    }

    /// Fills `out` from the page cache. Returns `false` if any part is not cached, or if the file system does
    /// not support such reads.
    pub(crate) fn read_cached(file: &File, out: &mut [u8], offset: u64) -> bool {
        let length = out.len();
        preadv2(file, &mut [IoSliceMut::new(out)], offset, ReadWriteFlags::NOWAIT) == Ok(length)
    }

    /// Reopens `file` with `O_DIRECT`, which bypasses the page cache.
    pub(crate) fn open_direct(file: &File) -> Option<OwnedFd> {
        let flags = (fcntl_getfl(file).ok()? & OFlags::RWMODE) | OFlags::DIRECT | OFlags::CLOEXEC;
        open(
            format!("/proc/self/fd/{}", file.as_raw_fd()),
            flags,
            Mode::empty(),
        )
        .ok()
    }

    /// Reopens `file` for random reads, with read-ahead disabled.
    pub(crate) fn open_without_read_ahead(file: &File) -> Option<File> {
        let file = File::open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
        fadvise(&file, 0, None, Advice::Random).ok()?;
        Some(file)
    }

    pub(crate) fn allocate(file: &File, range: Range<u64>) -> io::Result<()> {
        Ok(fallocate(
            file,
            FallocateFlags::empty(),
            range.start,
            range.end.saturating_sub(range.start),
        )?)
    }

    pub(crate) fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(fallocate(file, flags, range.start, range.end - range.start)?)
    }

    /// Asks the kernel to drop `range` from the page cache. This is only a hint, so an error is ignored.
    pub(crate) fn drop_from_cache(file: &File, range: Range<u64>) {
        let length = NonZeroU64::new(range.end.saturating_sub(range.start));
        let _ = fadvise(file, range.start, length, Advice::DontNeed);
    }

    /// Lowers the priority of this thread, if that is allowed.
    pub(crate) fn lower_priority(niceness: i32) {
        let _ = rustix::process::nice(niceness);
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use std::fs::File;
    use std::io;
    use std::ops::Range;
    use std::os::fd::{AsFd, OwnedFd};

    pub(crate) fn write_durably(_: impl AsFd, _: &[u8], _: u64) -> rustix::io::Result<usize> {
        Err(rustix::io::Errno::NOSYS)
    }

    pub(crate) fn read_cached(_: &File, _: &mut [u8], _: u64) -> bool {
        false
    }

    pub(crate) fn open_direct(_: &File) -> Option<OwnedFd> {
        None
    }

    pub(crate) fn open_without_read_ahead(_: &File) -> Option<File> {
        None
    }

    /// Always fails with `Unsupported`. On macOS, `fallocate` reserves space after the end of the file, so
    /// the file would grow at every start.
    pub(crate) fn allocate(_: &File, _: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn punch_hole(_: &File, _: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn drop_from_cache(_: &File, _: Range<u64>) {}

    /// Does nothing, because outside Linux `nice` would lower the priority of the whole process.
    pub(crate) fn lower_priority(_: i32) {}
}
