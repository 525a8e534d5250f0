//! Gathers the outcomes of the writes that another node has sent in one call (`forwarding.rs`), and keeps those
//! that the first reply has left until that node collects them.

use super::calls::{Attempt, Miss};
use super::deadlines::{Deadlines, now};
use super::waits::unless_shed;
use super::write_lists::Outcomes;
use crate::host::{Attachment, result};
use crate::types::{AnswerSink, Outcome, Ticket};
use bytes::Bytes;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The bounds of the time for which the first outcome of a reply waits for the others. Within them, it waits as
/// long again as it has taken, which covers the writes that have just missed its fsync.
const LINGER_MIN: Duration = Duration::from_millis(1);
const LINGER_MAX: Duration = Duration::from_millis(20);
/// The time after which outcomes that were not collected are dropped, because their caller must have failed.
const KEPT_TIME: Duration = Duration::from_secs(10);

/// The outcomes of the writes of one call.
pub(super) struct OutcomeQueue {
    state: Mutex<QueueState>,
    /// Notified at the first outcome that is ready, and at the last one of all.
    changed: Notify,
}

struct QueueState {
    ready: VecDeque<(u32, Attempt)>,
    missing: usize,
}

impl OutcomeQueue {
    pub(super) fn new(writes: usize) -> Arc<OutcomeQueue> {
        let state = QueueState {
            ready: VecDeque::with_capacity(writes),
            missing: writes,
        };
        Arc::new(OutcomeQueue {
            state: Mutex::new(state),
            changed: Notify::new(),
        })
    }

    pub(super) fn push(&self, position: u32, outcome: Attempt) {
        let mut state = self.state.lock();
        state.ready.push_back((position, outcome));
        state.missing -= 1;
        if state.ready.len() == 1 || state.missing == 0 {
            self.changed.notify_one();
        }
    }

    /// Returns the ticket for the write at `position`, whose decoded command is in `attachment`.
    pub(super) fn ticket(
        self: &Arc<Self>,
        position: u32,
        attachment: Attachment,
        wait_max: Duration,
    ) -> Ticket {
        let sink = Arc::new(ForwardedSink {
            queue: Arc::clone(self),
            position,
            attachment,
            wait_max,
        });
        Ticket { sink, number: 0 }
    }

    async fn until(&self, holds: fn(&QueueState) -> bool) {
        while !holds(&self.state.lock()) {
            self.changed.notified().await;
        }
    }
}

struct ForwardedSink {
    queue: Arc<OutcomeQueue>,
    position: u32,
    attachment: Attachment,
    wait_max: Duration,
}

impl AnswerSink for ForwardedSink {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let attempt = result(outcome).map_err(Miss::from).and_then(unless_shed);
        self.queue.push(self.position, attempt);
    }

    fn wait_max(&self) -> Option<Duration> {
        Some(self.wait_max)
    }

    fn attachment(&self) -> Option<&dyn Any> {
        Some(&*self.attachment)
    }
}

/// The queues whose callers have a token for them.
pub(super) struct UncollectedOutcomes(Mutex<Tokens>);

struct Tokens {
    queues: BTreeMap<u64, (Arc<OutcomeQueue>, Instant)>,
    last: u64,
}

impl UncollectedOutcomes {
    /// Creates the table of a node's start number `incarnation`. The tokens of two starts differ, so a late
    /// request cannot get the outcomes of other writes.
    pub(super) fn new(incarnation: u64) -> UncollectedOutcomes {
        UncollectedOutcomes(Mutex::new(Tokens {
            queues: BTreeMap::new(),
            last: incarnation << 40,
        }))
    }

    /// Waits for the next outcomes of `queue`, and returns them as a reply.
    pub(super) async fn reply(&self, queue: Arc<OutcomeQueue>, deadlines: &Deadlines) -> Bytes {
        let began = now();
        queue
            .until(|state| !state.ready.is_empty() || state.missing == 0)
            .await;
        let linger = (now() - began).clamp(LINGER_MIN, LINGER_MAX);
        deadlines
            .within(linger, queue.until(|state| state.missing == 0))
            .await;
        let mut state = queue.state.lock();
        let mut reply = Outcomes::encode(&mut state.ready);
        let is_complete = state.ready.is_empty() && state.missing == 0;
        drop(state);
        if !is_complete {
            let mut tokens = self.0.lock();
            tokens.last += 1;
            let token = tokens.last;
            tokens.queues.insert(token, (queue, now()));
            Outcomes::set_token(&mut reply, token);
        }
        reply.into()
    }

    pub(super) fn take(&self, token: u64) -> Option<Arc<OutcomeQueue>> {
        self.0.lock().queues.remove(&token).map(|(queue, _)| queue)
    }

    pub(super) fn drop_old(&self) {
        let now = now();
        self.0
            .lock()
            .queues
            .retain(|_, (_, since)| now - *since < KEPT_TIME);
    }
}
