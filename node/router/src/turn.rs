//! Defers work until a gateway has read the requests of all its ready connections, so that they can share it.
//!
//! A *turn* begins with a request, and ends when its thread finds no further one. Under light load that takes microseconds, and no
//! request waits for a timer. The requests of other threads join the turn, but do not extend it.
//!
//! A batch of scripts costs a fetch, often a confirmation, and a round of Raft, however few its scripts are. While hundreds are in
//! flight, a small turn of scripts therefore continues for as long as more arrive ([`gather`]). Combined writes gain nothing from that.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The time after which a turn ends although its thread keeps finding requests. Only a saturated thread reaches it, and its
/// requests wait longer than that anyway.
const TURN_TIME_SOFT: Duration = Duration::from_millis(3);

/// The number of yields in a row without a new request that end a turn. The connections that one yield finds ready may run only
/// during the next.
const IDLE_YIELDS: usize = 2;

/// The number of requests in flight from which a small turn continues.
const BUSY_REQUESTS: usize = 128;
/// A turn is small if it has less than one part in this many of the requests in flight. By Little's law, waiting for that many adds
/// about half of this share to their latency.
const SMALL_SHARE: usize = 4;
/// The time after which a small turn ends although requests keep arriving.
const GATHERING_TIME_MAX: Duration = Duration::from_millis(10);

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

/// The numbers of requests of one kind.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    /// The requests that wait for the end of the current turn.
    pub(crate) waiting: usize,
    /// The requests of earlier turns that have no outcome yet.
    pub(crate) in_flight: usize,
}

/// Waits while the current turn is small according to `backlog`, and further requests keep arriving.
pub(crate) async fn gather(backlog: impl Fn() -> Backlog) {
    let began = Instant::now();
    let is_small =
        |known: Backlog| known.in_flight >= BUSY_REQUESTS && known.waiting * SMALL_SHARE < known.in_flight;
    let mut known = backlog();
    while is_small(known) && began.elapsed() < GATHERING_TIME_MAX {
        // pace: The thread has nothing else to do, and the next requests come from other processes.
        tokio::time::sleep(Duration::from_millis(1)).await;
        // Requests may be in flight because their range has no leader, and must not delay those of other ranges for long.
        let waited = known.waiting;
        known = backlog();
        if known.waiting == waited {
            return;
        }
    }
}

/// Calls `work` on the current runtime, once its connections have no more requests for the turn and `delay` has then
/// ended. A runtime that stops calls it at once, so that no request is left without an answer.
pub(crate) fn at_end(delay: impl Future<Output = ()> + Send + 'static, work: impl FnOnce() + Send + 'static) {
    let work = CallOnDrop(Some(work));
    let began = Instant::now();
    tokio::spawn(async move {
        let mut idle = 0;
        while idle < IDLE_YIELDS && began.elapsed() < TURN_TIME_SOFT {
            // If another thread takes this task over, the counts probably differ, which costs only further yields.
            let before = JOINED.get();
            tokio::task::yield_now().await;
            idle = if JOINED.get() == before { idle + 1 } else { 0 };
        }
        delay.await;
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
    at_end(async {}, move || send.send(()).unwrap());
    while ended.try_recv().is_err() {
        extend();
        tokio::task::yield_now().await;
    }
    assert!(began.elapsed() >= TURN_TIME_SOFT);
}

#[tokio::test]
async fn a_small_turn_of_a_busy_node_lasts_until_it_has_its_share_or_no_request_arrives() {
    // Returns how often the turn has looked at a backlog that grows by `step` each time.
    let looks = async |in_flight, step: usize| {
        let count = Cell::new(0);
        let backlog = || Backlog {
            waiting: 1 + step * count.replace(count.get() + 1),
            in_flight,
        };
        gather(backlog).await;
        count.get()
    };
    assert_eq!(looks(BUSY_REQUESTS - 1, 1).await, 1);
    // A busy machine can use up the turn's time, so each count is the greatest of several attempts.
    for (step, expected) in [(0, 2), (BUSY_REQUESTS / SMALL_SHARE / 2, 3)] {
        let mut most = 0;
        for _ in 0..20 {
            most = most.max(looks(BUSY_REQUESTS, step).await);
        }
        assert_eq!(most, expected);
    }
}
