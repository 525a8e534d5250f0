//! Defers work until a gateway has read the requests of all its ready connections, so that they can share it.
//!
//! A *turn* begins with a request, and ends when its thread finds no further one. Under light load that takes microseconds, and no
//! request waits for a timer.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The time after which a turn ends although its thread keeps finding requests. Only a saturated thread reaches it, and its
/// requests wait longer than that anyway.
const TURN_TIME_SOFT: Duration = Duration::from_millis(3);

/// The number of yields in a row without a new request that end a turn. The connections that one yield finds ready may run only
/// during the next.
const IDLE_YIELDS: usize = 2;

thread_local! {
    static HAS_TURNS: Cell<bool> = const { Cell::new(false) };
    /// The number of requests that this thread has added to turns.
    static JOINED: Cell<u64> = const { Cell::new(0) };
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

/// Records that a request has joined a turn, which then continues.
pub(crate) fn extend() {
    JOINED.set(JOINED.get() + 1);
}

/// Calls `work` on the current runtime, once its connections have no more requests for the turn. A runtime that stops calls
/// it at once, so that no request is left without an answer.
pub(crate) fn at_end(work: impl FnOnce() + Send + 'static) {
    let work = CallOnDrop(Some(work));
    let until = Instant::now() + TURN_TIME_SOFT;
    tokio::spawn(async move {
        let mut idle = 0;
        while idle < IDLE_YIELDS && Instant::now() < until {
            // If another thread takes this task over, the counts probably differ, which costs only further yields.
            let before = JOINED.get();
            tokio::task::yield_now().await;
            idle = if JOINED.get() == before { idle + 1 } else { 0 };
        }
        drop(work);
    });
}

struct CallOnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for CallOnDrop<F> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|work| work());
    }
}

#[tokio::test]
async fn a_turn_lasts_while_requests_arrive_but_not_for_ever() {
    let (send, mut ended) = tokio::sync::oneshot::channel();
    let began = Instant::now();
    at_end(move || send.send(()).unwrap());
    while ended.try_recv().is_err() {
        extend();
        tokio::task::yield_now().await;
    }
    assert!(began.elapsed() >= TURN_TIME_SOFT);
}
