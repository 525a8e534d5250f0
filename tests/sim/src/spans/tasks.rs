//! Runs each client as a future, so that its steps read as a sequential program.
//!
//! A task has no reference to the world. It passes a closure through its [`Port`], which the world runs between
//! two polls. A task waits for one request or timer at a time, and continues in the event that completes it.

use super::Workload;
use crate::bugs::Bug;
use crate::clock::{Nanos, US};
use crate::schedule::WorldEvent;
use crate::world::World;
use flotilla_history::rng::Rng;
use multiraft::Outcome;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

type Job = Box<dyn FnOnce(&mut World)>;

/// The values that a task and the world pass to each other.
#[derive(Default)]
struct Exchange {
    job: Cell<Option<Job>>,
    outcome: Cell<Option<Outcome>>,
}

/// A task's access to the world.
pub(super) struct Port {
    /// The task's ID.
    pub(super) id: u64,
    pub(super) rng: Rng,
    pub(super) workload: Workload,
    pub(super) bug: Option<Bug>,
    exchange: Rc<Exchange>,
}

struct Task {
    name: &'static str,
    future: Pin<Box<dyn Future<Output = ()>>>,
    exchange: Rc<Exchange>,
}

/// The unfinished tasks.
#[derive(Default)]
pub(super) struct Tasks {
    /// The tasks by ID, except one that is being polled.
    suspended: BTreeMap<u64, Task>,
    /// The ID of the task that waits for each request or timer, by its number.
    awaited: BTreeMap<u64, u64>,
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks", self.suspended.len())
    }
}

impl Port {
    /// Runs `job` on the world without letting time pass, and returns its result.
    pub(super) async fn with<T: 'static>(&self, job: impl FnOnce(&mut World) -> T + 'static) -> T {
        let result = Rc::new(Cell::new(None));
        let slot = Rc::clone(&result);
        let job: Job = Box::new(move |world| slot.set(Some(job(world))));
        self.exchange.job.set(Some(job));
        poll_fn(|_| result.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Calls `begin` with a new request number, and returns the outcome of that request. The outcome is
    /// `Unknown` if there is none within `timeout`.
    pub(super) async fn wait(
        &self,
        timeout: Nanos,
        begin: impl FnOnce(&mut World, u64) + 'static,
    ) -> Outcome {
        let id = self.id;
        self.with(move |world| {
            let number = world.clients.number();
            world.span_clients().tasks.awaited.insert(number, id);
            world
                .schedule
                .push(world.now + timeout, WorldEvent::Resume { number });
            begin(world, number);
        })
        .await;
        poll_fn(|_| self.exchange.outcome.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Waits for a random time of at most `longest`.
    pub(super) async fn pause(&mut self, longest: Nanos) {
        let time = self.rng.between(100 * US, longest);
        self.wait(time, |_, _| {}).await;
    }

    /// Returns the true time.
    pub(super) async fn now(&self) -> Nanos {
        self.with(|world| world.now).await
    }

    /// Returns `true` once the other clients have stopped.
    pub(super) async fn is_quiet(&self) -> bool {
        self.with(|world| world.clients.is_quiet).await
    }
}

impl World {
    /// Starts a task, and runs it until it waits. `name` describes it in messages.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        name: &'static str,
        run: impl FnOnce(Port) -> F,
    ) {
        let id = self.clients.number();
        let bug = self.bug;
        let exchange = Rc::<Exchange>::default();
        let clients = self.span_clients();
        let future = Box::pin(run(Port {
            id,
            rng: clients.rng.fork(&format!("task {id}")),
            workload: clients.workload.clone(),
            bug,
            exchange: Rc::clone(&exchange),
        }));
        self.poll_task(
            id,
            Task {
                name,
                future,
                exchange,
            },
        );
    }

    /// Delivers `outcome` to the task that waits for this request or timer. Returns `false` if none does.
    pub(crate) fn resume(&mut self, number: u64, outcome: &Outcome) -> bool {
        let tasks = self.spans.as_mut().map(|clients| &mut clients.tasks);
        let found = tasks.and_then(|tasks| tasks.suspended.remove_entry(&tasks.awaited.remove(&number)?));
        let Some((id, task)) = found else {
            return false;
        };
        task.exchange.outcome.set(Some(outcome.clone()));
        self.poll_task(id, task);
        true
    }

    fn poll_task(&mut self, id: u64, mut task: Task) {
        let mut context = Context::from_waker(Waker::noop());
        while task.future.as_mut().poll(&mut context).is_pending() {
            match task.exchange.job.take() {
                Some(job) => job(self),
                None => return drop(self.span_clients().tasks.suspended.insert(id, task)),
            }
        }
    }

    /// Returns the name of the youngest unfinished task, other than one that calls this.
    pub(crate) fn unfinished_task(&self) -> Option<&'static str> {
        let (_, task) = self.spans.as_ref()?.tasks.suspended.last_key_value()?;
        Some(task.name)
    }
}
