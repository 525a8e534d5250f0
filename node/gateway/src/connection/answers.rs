//! Passes the answers to a connection's requests to its task, which other threads wake once for each batch.
//!
//! Waking a task whose state has left the core's cache costs a fifth of a `GET`. So a connection that only
//! waits for the confirmation of reads lends their replies to its queue, and the thread that delivers the
//! confirmation sends them. The task takes them back whenever it wakes, usually for the next command.

use super::session::held_reads::{HELD_READS, HeldReply};
use crate::clients::client::Client;
use crate::node::RespCounters;
use multiraft::{AnswerSink, Outcome, Term};
use parking_lot::Mutex;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::net::TcpStream;

/// The answers that the connection's task has not processed yet.
pub(super) struct AnswerQueue {
    state: Mutex<QueueState>,
    pub(super) client: Arc<Client>,
    /// The connection's socket, unless it uses TLS.
    socket: Option<Weak<TcpStream>>,
    counters: Arc<RespCounters>,
}

#[derive(Default)]
struct QueueState {
    answers: Vec<(u64, Outcome)>,
    lent: Option<HeldReply>,
}

impl AnswerQueue {
    pub(super) fn new(
        client: Arc<Client>,
        socket: Option<Weak<TcpStream>>,
        counters: Arc<RespCounters>,
    ) -> AnswerQueue {
        AnswerQueue {
            state: Mutex::default(),
            client,
            socket,
            counters,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().answers.is_empty()
    }

    /// Moves the answers into `taken`, which must be empty. Returns the lent reply, if there is one.
    pub(super) fn take(&self, taken: &mut Vec<(u64, Outcome)>) -> Option<HeldReply> {
        let mut state = self.state.lock();
        std::mem::swap(taken, &mut state.answers);
        state.lent.take()
    }

    /// Keeps the replies to held reads until the next `take`, and sends them if they are confirmed meanwhile. The
    /// task must not write to the socket until then.
    pub(super) fn lend(&self, reply: HeldReply) {
        self.state.lock().lent = Some(reply);
    }

    /// Writes `reply` to the socket. Returns `true` if that has taken all of it. The task otherwise writes the
    /// rest, and finds the error if there is one.
    fn send(&self, reply: &mut HeldReply) -> bool {
        let socket = self.socket.as_ref().and_then(Weak::upgrade);
        let written = socket.and_then(|socket| socket.try_write(&reply.bytes).ok());
        reply.count_lookups(&self.counters);
        reply.sent = written.unwrap_or(0);
        self.counters
            .bytes_out
            .fetch_add(reply.sent as u64, Ordering::Relaxed);
        reply.sent == reply.bytes.len()
    }
}

impl AnswerSink for AnswerQueue {
    fn answer(&self, number: u64, outcome: Outcome) {
        let is_confirmation = number == HELD_READS && matches!(outcome, Outcome::Answered(_));
        let mut state = self.state.lock();
        state.answers.push((number, outcome));
        // The lock keeps the task from taking the reply back, and from writing later ones, during this write.
        // The held reads are the only request in flight, so no later answer depends on a wake-up that is left out.
        let lent = state.lent.as_mut().filter(|_| is_confirmation);
        let is_sent = lent.is_some_and(|reply| self.send(reply));
        let must_wake = state.answers.len() == 1 && !is_sent;
        drop(state);
        if must_wake {
            self.client.wake.notify_one();
        }
    }

    /// Withdraws the requests of a client that was dismissed or has left. It may already be writing the same keys through
    /// another connection.
    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        !self.client.is_dismissed()
    }
}
