//! Runs a blocking command, such as BLPOP or XREAD with BLOCK. Only the client's gateway knows that it waits.
//!
//! The command repeats these steps:
//!
//! 1. It *looks* at its keys with reads, which also register the node's interest in them with their leaders
//!    (`flotilla_range::interests`).
//! 2. If there is something to take, it makes an *attempt*, which is the command's non-blocking form. An attempt is an
//!    ordinary marked write, so it takes effect at most once. It may hold an element, so it is withdrawn only if
//!    the client has disconnected.
//! 3. It waits until its queue wakes it (`waiters.rs`), or until a pending entry has become idle for XREADGROUP with CLAIM.
//!
//! Notifications can be lost, so `poll` also reads each awaited key at a slow pace.

mod operation;

use crate::clients::client::Client;
use crate::clients::waiters::{Demand, Interruption, Place, PollResult, Waiter};
use crate::dispatch::task::{self, Class, Task};
use crate::limits::WAITED_KEYS_POLL_INTERVAL;
use crate::node::Node;
use crate::protocol::reply::Protocol;
use crate::protocol::shape::{Shape, write_outcome};
use crate::protocol::spec::Spec;
use bytes::Bytes;
use flotilla_kv::{Answer, Failure, Query, Slice, Tree};
use flotilla_router::service::{Connection, Origin};
use flotilla_router::service::{
    Kind, Request, Source, Target, callback_ticket, oneshot_ticket, withdrawable_ticket,
};
use multiraft::{Outcome, Refusal, Ticket};
use operation::Operation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The delay before a command reports that it has reached no leader. A node can need that long to notice that
/// it is cut off.
const CUT_OFF_GRACE: Duration = Duration::from_secs(1);

/// A blocking command that has been parsed.
pub(crate) struct BlockingCommand {
    pub(crate) client: Arc<Client>,
    pub(crate) waiter: Arc<Waiter>,
    pub(crate) spec: &'static Spec,
    pub(crate) protocol: Protocol,
    pub(crate) shape: Shape,
    /// The request of the non-blocking form, which holds a `Typed`.
    pub(crate) request: Request,
    /// The number of the request's first keys for which the command waits.
    pub(crate) keys: usize,
    pub(crate) timeout: Option<Duration>,
}

impl BlockingCommand {
    /// Returns the task that runs the command. It must be started on a runtime.
    pub(crate) fn into_task(self) -> Task {
        Task::new(Class::Alone, self.request.payload.len(), |node, ticket| {
            let operation = Operation::new(self.request.clone());
            let (keys, demand) = operation.awaited(self.keys, self.client.id);
            let run = Run {
                node: node.clone(),
                place: node.waiters.enter(&self.waiter, keys, demand),
                deadline: self
                    .timeout
                    .and_then(|timeout| Instant::now().checked_add(timeout)),
                command: self,
                operation,
            };
            tokio::spawn(run.complete(ticket));
        })
    }
}

/// A blocking command that has started.
struct Run {
    node: Arc<Node>,
    command: BlockingCommand,
    operation: Operation,
    place: Place,
    deadline: Option<Instant>,
}

/// The result of a look or an attempt.
enum Finding {
    /// There is nothing to take.
    Nothing,
    /// This attempt may succeed.
    Chance(Request),
    /// A request has ended with a result or an error.
    Ended(Outcome),
}

impl Run {
    async fn complete(mut self, ticket: Ticket) {
        let end = self.repeat().await;
        drop(self.place);
        let command = self.command;
        task::answer(&ticket, command.protocol, |reply| match end {
            Ok(outcome) => write_outcome(reply, command.spec, &command.shape, outcome),
            Err(Interruption::Timeout) => reply.null_array(),
            Err(Interruption::Error(error)) => reply.error(&error.0),
            Err(Interruption::Closed) => {}
        });
    }

    async fn repeat(&mut self) -> Result<Outcome, Interruption> {
        let waiter = self.command.waiter.clone();
        // The first look has no deadline, because even a very short timeout must find the elements that exist.
        let mut deadline = None;
        let mut first_failure = None;
        let interruption = loop {
            let mut states = BTreeMap::new();
            let mut finding = tokio::select! {
                biased;
                interruption = stopped(&waiter, deadline) => break interruption,
                finding = self.poll_keys(&mut states) => finding,
            };
            if let Finding::Chance(request) = finding {
                waiter.interruption().map_or(Ok(()), Err)?;
                finding = self.ask(request).await;
            }
            let seen = match finding {
                Finding::Ended(outcome) if !is_temporary(&outcome) => return Ok(outcome),
                Finding::Ended(outcome) => {
                    first_failure = self.operation.is_first().then_some(outcome);
                    PollResult::Failed
                }
                _ => {
                    self.operation.found_nothing();
                    first_failure = None;
                    PollResult::States(states)
                }
            };
            if waiter.block(seen) {
                // The connection must close now if its client has already disconnected.
                self.command.client.wake.notify_one();
            }
            deadline = self.deadline;
            // A look that has failed is repeated by the poll, so an old delay must not repeat it too.
            let next_look = self.operation.next_look.take();
            tokio::select! {
                biased;
                interruption = stopped(&waiter, deadline) => break interruption,
                () = waiter.changed.notified() => {}
                // pace: No write announces that an entry has become idle.
                () = async { sleep(next_look.unwrap_or_default()).await }, if next_look.is_some() => {}
            }
        };
        // A command that has never reached its keys must not report that they were empty.
        match (interruption, first_failure) {
            (Interruption::Timeout, Some(failure @ Outcome::Refused(Refusal::NotLeader(_)))) => {
                // This node may be cut off, and about to close its connections. A worker of Celery reconnects
                // then, but exits after an error.
                match stopped(&waiter, Some(Instant::now() + CUT_OFF_GRACE)).await {
                    Interruption::Timeout => Ok(failure),
                    interruption => Err(interruption),
                }
            }
            (Interruption::Timeout, Some(failure)) => Ok(failure),
            (interruption, _) => Err(interruption),
        }
    }

    /// Reads the keys, and stores their `states`. It changes nothing, so it may be abandoned.
    async fn poll_keys(&mut self, states: &mut BTreeMap<Bytes, Bytes>) -> Finding {
        let submit = |key| {
            let (ticket, answer) = oneshot_ticket();
            let request = await_request(&self.node, key, self.command.request.timeout);
            self.node.service.submit_for(self.source(), request, ticket);
            (key, answer)
        };
        for (key, answer) in self.place.keys.iter().map(submit).collect::<Vec<_>>() {
            match answer.await.unwrap_or(Outcome::Unknown) {
                Outcome::Answered(state) if failure_of(&state).is_none() => states.insert(key.clone(), state),
                Outcome::Unknown => return Finding::Ended(Outcome::Refused(Refusal::NotLeader(None))),
                failure => return Finding::Ended(failure),
            };
        }
        match self.place.demand {
            Demand::List => self.operation.pop("list", states),
            Demand::SortedSet => self.operation.pop("zset", states),
            Demand::Entries(_) => return self.ask(self.operation.stream_read(false)).await,
            // The first attempt creates the consumer and resets its idle time, even if there is nothing to take.
            Demand::Group(..) if self.operation.is_first() => Some(self.operation.stream_read(false)),
            Demand::Group(..) => match self.ask(self.operation.stream_read(true)).await {
                Finding::Ended(Outcome::Answered(answer)) if is_table(&answer) => {
                    Some(self.operation.stream_read(false))
                }
                // The group's index needs another step, which a trial cannot store.
                Finding::Nothing if self.operation.next_look == Some(Duration::ZERO) => {
                    self.operation.next_look = None;
                    Some(self.operation.stream_read(false))
                }
                other => return other,
            },
        }
        .map_or(Finding::Nothing, Finding::Chance)
    }

    /// Sends a form of the command, and waits for its outcome.
    async fn ask(&mut self, request: Request) -> Finding {
        let (ticket, answer) = oneshot_ticket();
        let origin = Origin {
            source: self.source(),
            connection: Connection {
                id: self.command.client.id,
                render: None,
                is_native: false,
            },
        };
        // The attempt is withdrawn if its client has gone.
        let waiter = self.command.waiter.clone();
        let is_wanted = move || !waiter.is_abandoned.load(Ordering::Relaxed);
        let ticket = withdrawable_ticket(is_wanted, |outcome| ticket.answer(outcome));
        self.node.router.submit(origin, request, ticket);
        match answer.await.unwrap_or(Outcome::Unknown) {
            Outcome::Answered(answer) if self.operation.is_empty_answer(&answer) => Finding::Nothing,
            outcome => Finding::Ended(outcome),
        }
    }

    fn source(&self) -> Source {
        Source {
            command: self.command.spec.name,
            client: Some(self.command.client.clone()),
        }
    }
}

/// Waits until `waiter` is interrupted or `deadline` has passed.
async fn stopped(waiter: &Waiter, deadline: Option<Instant>) -> Interruption {
    let expired = async { sleep_until(deadline.unwrap_or_else(Instant::now)).await };
    tokio::select! {
        biased;
        interruption = waiter.interrupted() => interruption,
        () = expired, if deadline.is_some() => Interruption::Timeout,
    }
}

fn failure_of(answer: &Bytes) -> Option<Failure> {
    match flotilla_kv::answer::is_failed(answer).then(|| Answer::decode(answer.clone())) {
        Some(Some(Answer::Failed(failure))) => Some(failure),
        _ => None,
    }
}

fn is_table(answer: &Bytes) -> bool {
    matches!(Answer::decode(answer.clone()), Some(Answer::Tree(Tree::Table(_))))
}

/// Returns `true` if a request has changed nothing, and may succeed later.
fn is_temporary(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Answered(answer) => matches!(
            failure_of(answer),
            Some(Failure::WrongRange | Failure::Locked | Failure::Loading)
        ),
        Outcome::Refused(refusal) => !matches!(refusal, Refusal::NoSpace | Refusal::TooLarge),
        Outcome::Unknown => false,
    }
}

/// Returns the read that reports the state of `key`, and registers the node's interest in it.
fn await_request(node: &Node, key: &Bytes, timeout: Duration) -> Request {
    let query = Query::Await {
        key: Slice(key),
        node: node.service.node().0,
    };
    Request::new(Target::Key(key.clone()), Kind::Read, query.encode(), timeout)
}

/// Periodically reads each key for which commands wait, and wakes them if they have missed a change. The reads also
/// renew the node's interests, and register them with a new leader. The function never returns.
pub(crate) async fn poll(node: &Node) {
    loop {
        // pace: Notifications normally wake the commands, so the poll only limits the delay after a lost one.
        sleep(WAITED_KEYS_POLL_INTERVAL).await;
        for key in node.waiters.keys() {
            let request = await_request(node, &key, WAITED_KEYS_POLL_INTERVAL);
            let waiters = node.waiters.clone();
            let ticket = callback_ticket(move |outcome| {
                if let Outcome::Answered(state) = outcome
                    && failure_of(&state).is_none()
                {
                    waiters.wake(&key, Some(&state));
                }
            });
            node.service.submit(request, ticket);
            tokio::task::coop::consume_budget().await;
        }
    }
}
