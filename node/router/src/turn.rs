//! Defers work until a gateway has read the requests of all its ready connections, so that they can share it.

use std::cell::Cell;

thread_local! {
    static HAS_TURNS: Cell<bool> = const { Cell::new(false) };
}

/// Lets the requests that this thread submits wait for the end of its turn. The thread must belong to a Tokio runtime, and
/// have a stack of [`PROGRAM_STACK_BYTES`](crate::programs::limits::PROGRAM_STACK_BYTES), because it will run short scripts.
pub fn enable_on_this_thread() {
    HAS_TURNS.set(true);
}

/// Returns `true` if the current thread may call [`at_end`].
pub(crate) fn is_open() -> bool {
    HAS_TURNS.get()
}

/// Calls `work` on the current runtime, once that has polled for input and has run the tasks that were ready. A runtime
/// that stops calls it at once, so that no request is left without an answer.
pub(crate) fn at_end(work: impl FnOnce() + Send + 'static) {
    let work = CallOnDrop(Some(work));
    tokio::spawn(async move {
        tokio::task::yield_now().await;
        drop(work);
    });
}

struct CallOnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for CallOnDrop<F> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|work| work());
    }
}
