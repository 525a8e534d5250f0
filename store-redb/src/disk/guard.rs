//! Every call to a store's files passes through here. It knows no layout.
//!
//! * A change that failed is remembered, whatever its caller does with the error: redb also writes from threads that only read,
//!   and drops the errors of those writes.
//! * A call that does not return is noticed by a thread of its own: the caller is stuck in it.

use super::{Disk, DiskSpace};
use crate::limits::{HANG_STEPS, LONG_CALL_FACTOR};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// A file under guard.
#[derive(Clone, Debug)]
pub(crate) struct GuardedDisk {
    guard: Arc<Guard>,
    disk: Arc<dyn Disk>,
}

/// The guard of both files of a store.
#[derive(Debug)]
pub(crate) struct Guard {
    /// What the first change that failed was told. Nothing is read or written after it.
    failure: OnceLock<String>,
    /// Records, headers and reads: one of them is a moment's work.
    short: Calls,
    /// Everything else: a sync may have a whole checkpoint to write.
    long: Calls,
    /// The step at which the disk last made something durable: while it does, it is slow and does not hang.
    moved: AtomicU64,
    /// Steps of time that were watched. A process that was stopped for an hour took none of them, so its disk is not
    /// blamed for that hour.
    now: AtomicU64,
    is_over: Mutex<bool>,
    /// A change failed, or the watch is over.
    news: Condvar,
}

/// Calls of one kind that are under way.
#[derive(Debug)]
struct Calls {
    /// Steps that one of them may take.
    patience: u64,
    /// The step at which each one is overdue; 0: free.
    due: [AtomicU64; Calls::WATCHED],
}

impl Calls {
    /// More at a time are not watched; a node has fewer threads that use the disk.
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
            // The step under way when a call begins counts for nothing.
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

    /// An error once a change failed, whoever was told.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            None => Ok(()),
            Some(failure) => Err(io::Error::other(failure.clone())),
        }
    }

    /// Waits for one step of time, or until a change fails. What is wrong then, if anything; `None`: the watch is over.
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

    fn check_calls(&self, step: Duration) -> io::Result<()> {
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

    /// Ends the watch.
    pub(crate) fn end_watch(&self) {
        *self.is_over.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.news.notify_all();
    }

    fn change(&self, calls: &Calls, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check()?;
        let changed = calls.watch(self.now.load(Ordering::Relaxed), change);
        if let Err(error) = &changed {
            // A later one says nothing new.
            let _ = self.failure.set(error.to_string());
            drop(self.is_over.lock().unwrap_or_else(PoisonError::into_inner));
            self.news.notify_all();
        }
        // What another thread failed to write meanwhile may be part of what this call is believed to have made durable.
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

    /// A file system may not support holes, or may lack the space to record one. Neither is a failure of the disk.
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

    /// May be refused: nothing is lost by it.
    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.allocate(range)
    }

    fn forget(&self, range: Range<u64>) {
        self.disk.forget(range);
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
            let (file, other) = (
                guard.over(Arc::clone(&disk) as _),
                guard.over(Arc::new(SimDisk::new())),
            );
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

    /// Only steps that were taken count: the time in which nobody could look is not the disk's fault.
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
