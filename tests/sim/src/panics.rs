//! Turns a panic in the code under test, such as a failed assertion, into a violation with its location,
//! without printing it.

use super::check::Violation;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

/// The invariant named when a replica or worker stopped itself.
const NAME: &str = "an assertion of the code under test";

thread_local! {
    /// The message and location of the last panic. The outer option is `Some` while this thread runs a world.
    static LAST: RefCell<Option<Option<String>>> = const { RefCell::new(None) };
}

/// Calls `run`, and returns a panic as a violation.
pub(super) fn catch(run: impl FnOnce()) -> Result<(), Violation> {
    install();
    LAST.set(Some(None));
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    let said = LAST.take().flatten();
    result.map_err(|_| Violation {
        invariant: NAME,
        text: said.unwrap_or_else(|| "it said nothing".to_owned()),
    })
}

/// Installs a panic hook, once per process. It captures the panics of threads that run a world, and passes
/// all others on.
fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let taken = LAST.with_borrow_mut(|last| last.as_mut().map(|said| *said = Some(info.to_string())));
            if taken.is_none() {
                before(info);
            }
        }));
    });
}
