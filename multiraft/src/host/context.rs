//! Gives a worker's own thread the context of the program's runtime, so that a state machine can use an async
//! driver. Such a thread may still block, which Tokio offers no way to find out.

use std::cell::Cell;
use tokio::runtime::{Handle, Id, RuntimeFlavor};

thread_local! {
    static ENTERED: Cell<Option<Id>> = const { Cell::new(None) };
}

/// Wraps `work`, which is all that a new thread will do, so that it runs in the context of the caller's
/// runtime. A current-thread runtime is left out, because it forbids `block_in_place`.
pub(crate) fn inheriting<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let runtime = Handle::try_current()
        .ok()
        .filter(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    move || {
        ENTERED.set(runtime.as_ref().map(Handle::id));
        let _entered = runtime.as_ref().map(Handle::enter);
        work()
    }
}

/// Returns `true` if this is a worker's own thread, and `runtime` only provides its context.
pub(crate) fn is_borrowed(runtime: &Handle) -> bool {
    ENTERED.get() == Some(runtime.id())
}
