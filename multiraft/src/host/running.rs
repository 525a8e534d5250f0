//! A worker that runs: take what has arrived, take a turn, hand over, wait. On a thread of its own, or as a task on a runtime of the
//! program.

use super::Observer;
use super::clock::HostClock;
use super::homes::Homes;
use super::raft::Watches;
use crate::event::{Control, Event};
use crate::inbox::{Doorbell, Inbox, InboxSender};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::Instant;
use crate::worker::{Clock, Turn, Worker};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::{self, Thread};
use tokio::sync::Notify;

/// How a worker that sleeps is woken.
#[derive(Default)]
pub(super) struct Wakeup {
    /// Its own, if it has one.
    thread: OnceLock<Thread>,
    task: Notify,
}

impl Doorbell for Wakeup {
    fn ring(&self) {
        match self.thread.get() {
            Some(thread) => thread.unpark(),
            None => self.task.notify_one(),
        }
    }
}

/// A worker and what its turns need.
pub(super) struct Running<S: RaftStorage, N: RaftNetwork, M: StateMachine> {
    pub(super) number: usize,
    pub(super) worker: Worker<S, N, M>,
    pub(super) inbox: Inbox,
    pub(super) sender: InboxSender,
    pub(super) wakeup: Arc<Wakeup>,
    pub(super) clock: HostClock,
    pub(super) homes: Arc<Homes>,
    pub(super) observer: Arc<dyn Observer>,
    pub(super) watches: Arc<Watches>,
    /// Dropped last: the host waits for it.
    pub(super) _ended: mpsc::Sender<()>,
}

/// What follows a turn.
enum Next {
    Turn,
    /// Nothing until it is woken, or it is so late.
    Wait(Option<Instant>),
    End,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Running<S, N, M> {
    /// On this thread, until the worker is told to stop. Not within a runtime: a state machine may have one of its own.
    pub(super) fn run_here(mut self) {
        let first = self.wakeup.thread.set(thread::current());
        first.expect("a worker has one thread");
        loop {
            match self.step() {
                Next::Turn => {}
                Next::Wait(None) => thread::park(),
                Next::Wait(Some(due)) => thread::park_timeout(due - self.clock.now()),
                Next::End => return,
            }
        }
    }

    /// As a task, until the worker is told to stop.
    pub(super) async fn run(mut self) {
        loop {
            match self.step() {
                Next::Turn => tokio::task::yield_now().await, // the network may run here, too
                Next::Wait(None) => self.wakeup.task.notified().await,
                Next::Wait(Some(due)) => {
                    let woken = self.wakeup.task.notified();
                    // Either is a reason to look.
                    let _ = tokio::time::timeout(due - self.clock.now(), woken).await;
                }
                Next::End => return,
            }
        }
    }

    fn step(&mut self) -> Next {
        let Turn { now, deadline, .. } = self.turn();
        self.worker.write_here(); // for stores without a thread of their own, which store-redb has
        let is_due = deadline.is_some_and(|due| due <= now);
        if self.worker.is_stopped() {
            Next::End
        } else if is_due || !self.inbox.sleep() {
            Next::Turn
        } else {
            Next::Wait(deadline)
        }
    }

    fn turn(&mut self) -> Turn {
        let panics = AbortOnDrop;
        let turn = self.worker.turn(&mut self.inbox, &self.clock);
        for &group in &turn.born {
            self.homes.settle(group, self.number); // before it says anything, and so before anybody answers
        }
        self.observer.on_turn(self.number, &turn, self.worker.counters());
        self.watches.publish(self.number, &self.worker, &turn.gone);
        std::mem::forget(panics);
        turn
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Drop for Running<S, N, M> {
    /// Also where a program drops its runtime: whoever waits is answered.
    fn drop(&mut self) {
        if !self.worker.is_stopped() {
            self.sender.push(Event::Control(Control::Stop));
            self.turn();
        }
        self.inbox.shut();
        self.watches.close(self.number);
    }
}

/// Dropped only by a panic. A broken invariant makes everything that this node says untrustworthy.
struct AbortOnDrop;

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        std::process::abort();
    }
}
