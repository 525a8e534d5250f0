//! Catches the panics of redb on a damaged file.
//!
//! The binary exits at the first panic, but a test unwinds. A destructor of redb can then panic again on a
//! poisoned lock, which would abort the whole test.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::{Once, mpsc};
use std::thread;

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
    /// The function that reports a second panic. Only the threads of `catch_panics` have one.
    static REPORT: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

/// Runs `work` as `catch_unwind` does, but on a new thread, which stays parked if it panics a second time.
/// A parked thread holds the lock of the panic hook, so no other test may set a hook.
pub(super) fn catch_panics<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> thread::Result<T> {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let print = take_hook();
        set_hook(Box::new(move |panic| {
            print(panic);
            if HAS_PANICKED.replace(true)
                && let Some(report) = REPORT.take()
            {
                report();
                loop {
                    thread::park();
                }
            }
        }));
    });
    let (sender, result) = mpsc::channel::<thread::Result<T>>();
    thread::spawn(move || {
        let reporter = sender.clone();
        let report = move || reporter.send(Err(Box::new("two panics"))).unwrap();
        REPORT.set(Some(Box::new(report)));
        sender.send(catch_unwind(AssertUnwindSafe(work))).unwrap();
    });
    result.recv().unwrap()
}
