//! Catches the panics of redb on a damaged file.
//!
//! The binary exits at the first panic, but a test unwinds. A destructor of redb can then panic again on a
//! poisoned lock, which would abort the whole test.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::process::{Command, exit};
use std::sync::{Once, mpsc};
use std::{env, thread};

/// The variable that marks the child process of `in_own_process`.
const CHILD_VARIABLE: &str = "FLOTILLA_TESTS_IN_OWN_PROCESS";
/// The exit code of a child whose test has passed. It is not 0, because a child that finds no test exits with 0.
const PASSED: i32 = 42;

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
    /// The function that reports a second panic. Only the threads of `catch_panics` have one.
    static REPORT: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

/// Runs the body of the current test in a child process, which exits without returning to the test harness.
///
/// A thread that `catch_panics` has parked holds the lock of the panic hook. The harness removes the hook before it
/// exits, and would wait for that lock forever.
pub(super) fn in_own_process(body: fn()) {
    if env::var_os(CHILD_VARIABLE).is_some() {
        exit(if catch_unwind(body).is_ok() { PASSED } else { 1 });
    }
    let test = thread::current();
    let name = test.name().expect("the harness names the thread after its test");
    let output = Command::new(env::current_exe().expect("a test has a path"))
        .args([name, "--exact", "--nocapture"])
        .env(CHILD_VARIABLE, "1")
        .output()
        .expect("the child starts");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(
        output.status.code(),
        Some(PASSED),
        "the test has failed in its child process"
    );
}

/// Runs `work` as `catch_unwind` does, but on a new thread, which stays parked if it panics a second time.
/// A test in which that can happen must use `in_own_process`.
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
