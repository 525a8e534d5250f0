//! Wraps a store's files to detect failed writes and hung calls. Every call to the files passes through this
//! module, which does not depend on their layout.
//!
//! * The guard records the first failed write, whatever the caller does with the error. This is necessary
//!   because redb also writes from threads that only read, and discards the errors of those writes.
//! * A separate watchdog thread detects a call that does not return, because the calling thread is blocked.
//! * After any other fatal error, [`Guard::halt`] rejects all calls as a failed write does.

use super::{Disk, DiskSpace};
use crate::limits::{HANG_STEPS, LONG_CALL_FACTOR};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

/// A file whose calls are monitored by a [`Guard`].
#[derive(Clone, Debug)]
pub(crate) struct GuardedDisk {
    guard: Arc<Guard>,
    disk: Arc<dyn Disk>,
}

/// Records failed writes and detects hung calls for both files of a store.
#[derive(Debug)]
pub(crate) struct Guard {
    /// The error message of the first failed write, or the reason for a halt. Once it is set, all reads and
    /// writes fail.
    failure: OnceLock<String>,
    /// Held in shared mode by every call that changes a file, from before it checks `failure`.
    changing: RwLock<()>,
    /// The calls in flight that should return quickly: reads, and writes of log records and headers.
    short: Calls,
    /// The calls in flight that may take long, such as a sync that has to write a whole checkpoint.
    long: Calls,
    /// The watchdog step at which a durable write last completed. A disk that still completes such writes is
    /// slow, but not hung.
    moved: AtomicU64,
    /// The number of steps that the watchdog has counted, which serves as its clock. A suspended process
    /// counts no steps, so the time of the suspension is not mistaken for a hung disk.
    now: AtomicU64,
    is_over: Mutex<bool>,
    /// Notified when a write fails or the watchdog is stopped.
    news: Condvar,
}

/// The deadlines of the disk calls in flight that share one timeout.
#[derive(Debug)]
struct Calls {
    /// The timeout of a call, in watchdog steps.
    patience: u64,
    /// The watchdog step at which each call in flight times out. 0 marks an unused element.
    due: [AtomicU64; Calls::WATCHED],
}

impl Calls {
    /// The maximum number of concurrent calls that are monitored. A node has fewer threads than this that use
    /// the disk.
    const WATCHED: usize = 64;

    fn new(patience: u64) -> Calls {
        Calls {
            patience,
            due: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    fn watch<T>(&self, now: u64, call: impl FnOnce() -> T) -> T {
        let due = now + self.patience;
        let take = |place: &&AtomicU64| {
            place
                .compare_exchange(0, due, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        };
        let place = self.due.iter().find(take);
        let result = call();
        if let Some(place) = place {
            place.store(0, Ordering::Relaxed);
        }
        result
    }

    fn is_one_overdue(&self, now: u64) -> bool {
        let due = self.due.iter().map(|place| place.load(Ordering::Relaxed));
        due.into_iter().any(|due| due != 0 && due <= now)
    }
}

impl Guard {
    pub(crate) fn new() -> Arc<Guard> {
        Arc::new(Guard {
            failure: OnceLock::new(),
            changing: RwLock::default(),
            // Add one step, because a call starts in the middle of a step.
            short: Calls::new(HANG_STEPS + 1),
            long: Calls::new(LONG_CALL_FACTOR * HANG_STEPS + 1),
            moved: AtomicU64::new(0),
            now: AtomicU64::new(0),
            is_over: Mutex::new(false),
            news: Condvar::new(),
        })
    }

    pub(crate) fn over(self: &Arc<Guard>, disk: Arc<dyn Disk>) -> GuardedDisk {
        let guard = Arc::clone(self);
        GuardedDisk { guard, disk }
    }

    /// Returns an error if any write has failed, on any thread.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            None => Ok(()),
            Some(failure) => Err(io::Error::other(failure.clone())),
        }
    }

    /// Makes all further reads and writes fail with `reason`, and wakes the watchdog.
    pub(crate) fn halt(&self, reason: &str) {
        // Keep only the first reason, because later ones add no information.
        let _ = self.failure.set(reason.to_owned());
        drop(self.is_over.lock().unwrap_or_else(PoisonError::into_inner));
        self.news.notify_all();
    }

    /// Returns `true` if no call that changes a file is in flight. After [`Guard::halt`], the files then
    /// never change again.
    pub(crate) fn is_idle(&self) -> bool {
        self.changing.try_write().is_ok()
    }

    /// Waits for one `step`, or until a write fails. Returns an error if a write has failed or a call has
    /// hung, and `None` if the watchdog was stopped.
    pub(crate) fn watch(&self, step: Duration) -> Option<io::Result<()>> {
        let is_over = self.is_over.lock().unwrap_or_else(PoisonError::into_inner);
        let is_quiet = |is_over: &mut bool| !*is_over && self.failure.get().is_none();
        let waited = self.news.wait_timeout_while(is_over, step, is_quiet);
        let (is_over, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        if *is_over {
            return None;
        }
        drop(is_over);
        self.now
            .fetch_add(u64::from(waited.timed_out()), Ordering::Relaxed);
        Some(self.check().and_then(|()| self.check_calls(step)))
    }

    /// Counts one `step` in place of the stopped watchdog. Returns an error if a call has hung.
    pub(crate) fn count_step(&self, step: Duration) -> io::Result<()> {
        self.now.fetch_add(1, Ordering::Relaxed);
        self.check_calls(step)
    }

    /// Returns an error if a call has hung, as of the last step that was counted.
    pub(crate) fn check_calls(&self, step: Duration) -> io::Result<()> {
        let now = self.now.load(Ordering::Relaxed);
        let stands_still = now - self.moved.load(Ordering::Relaxed) >= HANG_STEPS;
        for (calls, what) in [(&self.short, "read or write"), (&self.long, "sync")] {
            if stands_still && calls.is_one_overdue(now) {
                let time = step * u32::try_from(calls.patience - 1).expect("a few hundred steps");
                let message = format!("the disk hangs: a {what} did not return within {time:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
        }
        Ok(())
    }

    /// Stops the watchdog, so that [`Guard::watch`] returns `None`.
    pub(crate) fn end_watch(&self) {
        *self.is_over.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.news.notify_all();
    }

    fn change(&self, calls: &Calls, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _changing = self.changing.read().unwrap_or_else(PoisonError::into_inner);
        self.check()?;
        let changed = calls.watch(self.now.load(Ordering::Relaxed), change);
        if let Err(error) = &changed {
            self.halt(&error.to_string());
        }
        // Check for a recorded failure again. Another thread's write may have failed during this call, and
        // the caller would otherwise assume that this call made that write durable.
        changed.and_then(|()| self.check())
    }

    fn read(&self, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check()?;
        self.short.watch(self.now.load(Ordering::Relaxed), read)
    }
}

impl GuardedDisk {
    fn long(&self, change: impl FnOnce(&dyn Disk) -> io::Result<()>) -> io::Result<()> {
        self.guard.change(&self.guard.long, || change(&*self.disk))
    }
}

impl Disk for GuardedDisk {
    fn bytes(&self) -> io::Result<u64> {
        self.disk.bytes()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.guard.read(|| self.disk.read_at(offset, out))
    }

    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.guard.read(|| self.disk.read_scattered(offset, out))
    }

    fn read_cached(&self, offset: u64, out: &mut [u8]) -> bool {
        self.guard.check().is_ok() && self.disk.read_cached(offset, out)
    }

    fn read_stored(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.guard.read(|| self.disk.read_stored(offset, out))
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.long(|disk| disk.write_at(offset, data))
    }

    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let guard = &self.guard;
        guard.change(&guard.short, || self.disk.write_durable(offset, data))?;
        let now = guard.now.load(Ordering::Relaxed);
        guard.moved.store(now, Ordering::Relaxed);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.long(|disk| disk.set_len(len))
    }

    fn clear(&self, range: Range<u64>) -> io::Result<()> {
        self.long(|disk| disk.clear(range))
    }

    /// Punches a hole. Does not record a disk failure if the file system does not support holes, or lacks the
    /// space to record one.
    fn punch(&self, range: Range<u64>) -> io::Result<()> {
        let mut refusal = Ok(());
        self.long(|disk| match disk.punch(range) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::Unsupported | io::ErrorKind::StorageFull
                ) =>
            {
                refusal = Err(error);
                Ok(())
            }
            punched => punched,
        })?;
        refusal
    }

    fn sync(&self) -> io::Result<()> {
        self.long(Disk::sync)
    }

    fn write_out(&self) -> io::Result<()> {
        self.long(Disk::write_out)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }

    /// Preallocates `range`. An error is not recorded as a disk failure, because no data is lost.
    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        let mut allocated = Ok(());
        self.long(|disk| {
            allocated = disk.allocate(range);
            Ok(())
        })?;
        allocated
    }

    fn forget(&self, range: Range<u64>) {
        self.disk.forget(range);
    }

    fn unlock(&self) {
        self.disk.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;
    use crate::testing::Fault;

    type Change = fn(&GuardedDisk) -> io::Result<()>;

    #[test]
    fn after_a_change_that_failed_nothing_is_written_or_read() {
        let changes: [Change; 5] = [
            |guard| guard.write_at(0, &[1]),
            |guard| guard.write_durable(0, &[1]),
            |guard| guard.set_len(8),
            |guard| guard.clear(0..8),
            |guard| guard.sync(),
        ];
        for failed in changes {
            let disk = Arc::new(SimDisk::new());
            disk.write_at(0, &[0; 8]).unwrap();
            disk.fail(1, Fault::Refused);
            let guard = Guard::new();
            let file = guard.over(Arc::clone(&disk) as _);
            let other = guard.over(Arc::new(SimDisk::new()));
            assert!(guard.check().is_ok());
            failed(&file).unwrap_err();
            for file in [&file, &other] {
                assert!(changes.iter().all(|change| change(file).is_err()));
                assert!(file.read_at(0, &mut []).is_err());
            }
            assert_eq!(disk.operations(), 2, "the disk was not asked again");
            let found = guard
                .watch(Duration::from_secs(60))
                .expect("nobody ended the watch");
            assert!(found.unwrap_err().to_string().contains("the disk failed"));
        }
    }

    #[test]
    fn space_that_is_refused_is_no_failure() {
        let guard = Guard::new();
        guard.over(Arc::new(SimDisk::new())).allocate(0..8).unwrap_err();
        assert!(guard.check().is_ok());
    }

    /// The watchdog counts its own steps instead of elapsed time, so a suspended process is not mistaken for
    /// a hung disk.
    #[test]
    fn a_call_hangs_when_it_outlasts_its_steps() {
        let sync: Change = |guard| guard.sync();
        let write: Change = |guard| guard.write_durable(0, &[1]);
        for (call, steps) in [(write, HANG_STEPS), (sync, LONG_CALL_FACTOR * HANG_STEPS)] {
            let disk = Arc::new(SimDisk::new());
            let guard = Guard::new();
            let file = guard.over(Arc::clone(&disk) as _);
            disk.hang();
            std::thread::scope(|scope| {
                scope.spawn(|| call(&file));
                while !guard.short.is_one_overdue(u64::MAX) && !guard.long.is_one_overdue(u64::MAX) {
                    std::thread::yield_now();
                }
                let step = || guard.watch(Duration::ZERO).expect("nobody ended the watch");
                assert!((0..steps).all(|_| step().is_ok()));
                assert_eq!(step().unwrap_err().kind(), io::ErrorKind::TimedOut);
                disk.go_on();
            });
            assert!(
                guard
                    .watch(Duration::ZERO)
                    .expect("nobody ended the watch")
                    .is_ok(),
                "it returned"
            );
        }
    }
}
