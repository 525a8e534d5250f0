//! Routes a request to a node that can serve it, and retries until the timeout.
//!
//! A plain write is retried only after a definite refusal, so it takes effect at most once. All other requests
//! are safe to repeat, except for reads in a program that aborts at a panic.

use super::adapter::Adapter;
use super::adapter::batch::Exchange;
use super::calls::{Attempt, Miss, Request, pack};
use super::codec::decode_command;
use super::deadlines::{deadline, now};
use super::framing;
use super::shared::Shared;
use super::waits::{OVERLOADED, OVERLOADED_RETRY_TIME, pack_with_wait, unless_shed, wait_max};
use super::write_lists::ForwardedWrite;
use super::{Error, Machine};
use crate::host::{Failure, SingleOutcome, result};
use crate::limits::ANY_AGE;
use crate::types::{GroupId, NodeId, Refusal};
use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::{ReadPolicy, Status};
use std::borrow::Cow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The minimum remaining time for retrying a write. For short timeouts, a quarter of the timeout applies
/// instead.
const LAST_ATTEMPT_TIME: Duration = Duration::from_secs(1);

const LEADER_CHANGING: &str = "the leader is changing";
const NO_RESPONSE: &str =
    "no response: is a majority of the voters up, or is a disk or the state machine slow?";
/// In a program whose panics cannot be caught, the retries of one query could end a majority of the nodes.
const READ_NOT_REPEATED: &str = "the leader failed during the read, possibly because the query panicked";

/// Returns `true` if a write that has `waited` for this long must not be sent again. If its `timeout` interrupted
/// that attempt, a definite refusal would become `Unknown`.
fn is_too_late(timeout: Duration, waited: Duration) -> bool {
    waited + LAST_ATTEMPT_TIME.min(timeout / 4) > timeout
}

/// Exponential backoff between attempts. It holds the next delay, which doubles up to `PAUSE_MAX`.
pub(super) struct Pauses(Duration);

impl Pauses {
    pub(super) fn new() -> Pauses {
        Pauses(PAUSE_MIN)
    }

    /// Sleeps for the next backoff delay. Returns an error if the node has stopped.
    pub(super) async fn wait(&mut self, shared: &Shared) -> Result<(), Error> {
        shared.runs()?;
        shared.background.after(self.0).await;
        self.0 = PAUSE_MAX.min(self.0 * 2);
        shared.runs()
    }
}

/// The way to one group from this node, which a handle and its sessions share.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) shared: Arc<Shared>,
    pub(super) group: GroupId,
    pub(super) timeout: Duration,
    /// Whether a request keeps waiting for a group that does not exist, because it may be founded soon.
    pub(super) awaits_group: bool,
}

impl Route {
    pub(super) fn new(shared: Arc<Shared>, group: GroupId) -> Route {
        Route {
            timeout: shared.options.timeout,
            shared,
            group,
            awaits_group: false,
        }
    }

    pub(super) fn with_timeout(self, timeout: Duration) -> Route {
        Route { timeout, ..self }
    }

    /// Replicates a command, which takes effect at most once.
    ///
    /// The first attempt goes straight to the local worker, and from there to the leader that it names. Most
    /// writes thus need none of the state for routing and retrying.
    pub(super) async fn write<M: Machine>(&self, payload: Bytes) -> Result<M::Answer, Error> {
        let shared = &*self.shared;
        let began = now();
        shared.runs()?;
        shared.check_size(payload.len())?;
        // A command that cannot be decoded would stop every replica, so it is decoded before it is proposed.
        let exchange = Mutex::new(Exchange::<M> {
            command: Some(decode_command(&payload[1..])?),
            answer: None,
        });
        let mut written = SingleOutcome::with(exchange, Some(wait_max(self.timeout, Duration::ZERO)));
        shared
            .intake
            .propose(self.group, payload.clone(), written.ticket());
        let outcome = shared
            .signals
            .deadlines
            .until(deadline(began, self.timeout), &mut written)
            .await;
        let attempt = match result(outcome.ok_or(Error::Unknown)?) {
            Ok(response) => match written.attachment().lock().answer.take() {
                Some(answer) => return Ok(answer),
                None => unless_shed(response),
            },
            Err(Failure::Refused(Refusal::NotLeader(Some(leader)))) => {
                self.forward(leader, &payload, began).await
            }
            Err(failure) => Err(Miss::from(failure)),
        };
        let response = match attempt {
            Ok(response) => response,
            Err(Miss::Leader(_) | Miss::NoReplica) if is_too_late(self.timeout, now() - began) => {
                return Err(shared.timed_out(LEADER_CHANGING.to_owned()));
            }
            Err(miss) => {
                let request = Request::Write(self.group);
                Box::pin(self.travel(request, payload, began, Some(miss)))
                    .await
                    .0?
            }
        };
        Adapter::<M>::command_answer(self.group, &response)
    }

    /// Sends the write that started at `began` to `leader` once.
    async fn forward(&self, leader: NodeId, payload: &Bytes, began: Instant) -> Attempt {
        let shared = &*self.shared;
        let sent = now();
        if is_too_late(self.timeout, sent - began) {
            return Err(Miss::Leader(leader));
        }
        let write = ForwardedWrite {
            group: self.group,
            wait_max: wait_max(self.timeout, sent - began),
            payload: payload.clone(),
        };
        let mut outcome = shared.forwarder.forward(leader, write);
        let deadlines = &shared.signals.deadlines;
        let end = deadline(began, self.timeout);
        let usual_end = end.min(deadline(sent, shared.options.raft.election_timeout_max));
        if let Some(attempt) = deadlines.until(usual_end, &mut outcome).await {
            return attempt;
        }
        let late = Box::pin(shared.unless_deposed(self.group, leader, Duration::ZERO, outcome));
        let attempt = deadlines.until(end, late).await;
        attempt.unwrap_or(Err(Error::Unknown.into()))
    }

    /// Evaluates a query on the local replica, whatever the age of its state.
    pub(super) async fn read_local(&self, query: Bytes) -> Result<Bytes, Error> {
        let shared = &self.shared;
        let raft = self.shared.rafts.of(self.group);
        let attempts = async {
            let mut pauses = Pauses::new();
            loop {
                match raft.read_as(query.clone(), ReadPolicy::Within(ANY_AGE)).await {
                    Ok(response) => return Ok(response),
                    Err(Failure::Refused(Refusal::NoSuchGroup)) => {
                        let why = format!("{} has no replica of {}: use `read`", shared.id, self.group);
                        return Err(Error::Invalid(why));
                    }
                    Err(_) => pauses.wait(shared).await?,
                }
            }
        };
        let outcome = shared.within(self.timeout, attempts).await;
        outcome.unwrap_or_else(|| Err(shared.timed_out("the state machine is busy".to_owned())))
    }

    pub(super) async fn send(&self, request: Request, body: Bytes) -> Result<Bytes, Error> {
        self.send_reporting(request, body).await.0
    }

    /// Sends like [`send`](Self::send), with a future whose type does not depend on the code of the route.
    pub(super) fn send_boxed(
        &self,
        request: Request,
        body: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, Error>> + Send + '_>> {
        Box::pin(self.send(request, body))
    }

    /// Sends a request until it succeeds, fails for good or times out. Also returns whether the outcome of
    /// any attempt was unknown.
    pub(super) async fn send_reporting(&self, request: Request, body: Bytes) -> (Result<Bytes, Error>, bool) {
        self.travel(request, body, now(), None).await
    }

    /// Continues a request that started at `began`. `miss` is the response to its first attempt, if it had one.
    async fn travel(
        &self,
        request: Request,
        body: Bytes,
        began: Instant,
        miss: Option<Miss>,
    ) -> (Result<Bytes, Error>, bool) {
        let journey = RoutedRequest {
            shared: &self.shared,
            group: self.group,
            request,
            body,
            began,
            timeout: self.timeout,
            awaits_group: self.awaits_group,
        };
        let mut progress = RequestProgress {
            obstacle: NO_RESPONSE.into(),
            is_open: false,
            was_unknown: false,
        };
        let outcome = {
            let attempts = pin!(journey.attempts(miss, &mut progress));
            self.shared
                .signals
                .deadlines
                .until(deadline(began, self.timeout), attempts)
                .await
        };
        let outcome = match outcome {
            Some(outcome) => outcome,
            None if progress.is_open => Err(Error::Unknown),
            None => Err(self.shared.timed_out(progress.obstacle.into_owned())),
        };
        (outcome, progress.was_unknown)
    }

    /// Replicates an entry of the library that is safe to repeat, and returns its response.
    pub(super) async fn write_repeatable(&self, payload: Bytes) -> Result<Bytes, Error> {
        let mut body = Vec::new();
        framing::push(&mut body, &payload);
        let reply = self.send(Request::Batch(self.group), body.into()).await;
        match reply.map(|reply| framing::split(&reply).and_then(|responses| responses.into_iter().next())) {
            Ok(Some(response)) => Ok(response),
            Ok(None) | Err(Error::Unknown) => Err(self.shared.timed_out(NO_RESPONSE.to_owned())),
            Err(error) => Err(error),
        }
    }
}

/// A request that is being routed, with the state needed to retry it.
struct RoutedRequest<'a> {
    shared: &'a Arc<Shared>,
    group: GroupId,
    request: Request,
    body: Bytes,
    began: Instant,
    timeout: Duration,
    awaits_group: bool,
}

/// The progress of a request, which determines the error to return if it times out.
struct RequestProgress {
    obstacle: Cow<'static, str>,
    /// Whether a write is in flight, in which case a timeout makes its outcome unknown.
    is_open: bool,
    /// Whether an attempt was repeated although it may have taken effect.
    was_unknown: bool,
}

impl RoutedRequest<'_> {
    fn is_write(&self) -> bool {
        matches!(self.request, Request::Write(_) | Request::Batch(_))
    }

    /// Returns the longest wait for the leader's machine that this request still accepts.
    fn wait_max(&self) -> Duration {
        // A read has no such limit, so it need not read the clock.
        let waited = if self.is_write() {
            now() - self.began
        } else {
            Duration::ZERO
        };
        wait_max(self.timeout, waited)
    }

    /// Sends the request to `node` once.
    async fn ask(&self, node: NodeId) -> Attempt {
        if node == self.shared.id {
            return self
                .shared
                .answer(&self.request, &self.body, self.wait_max())
                .await;
        }
        if let Request::Write(group) = self.request {
            let write = ForwardedWrite {
                group,
                wait_max: self.wait_max(),
                payload: self.body.clone(),
            };
            return self.shared.forwarder.forward(node, write).await;
        }
        let call = if self.is_write() {
            pack_with_wait(&self.request, self.wait_max(), &self.body)
        } else {
            pack(&self.request, &self.body)
        };
        self.shared.call(node, call).await
    }

    async fn attempts(&self, mut miss: Option<Miss>, progress: &mut RequestProgress) -> Result<Bytes, Error> {
        if miss.is_none() {
            self.shared.runs()?;
        }
        let is_repeatable = !matches!(self.request, Request::Write(_));
        let is_write = self.is_write();
        let mut pauses = Pauses::new();
        let began = self.began;
        let mut waited = Duration::ZERO;
        let mut shed_since = None;
        loop {
            progress.is_open = is_write;
            let attempt = self.attempt(miss.take(), waited).await;
            progress.is_open = false;
            progress.obstacle = match attempt {
                Ok(answer) => return Ok(answer),
                Err(Miss::Failed(Error::Unknown))
                    if cfg!(panic = "abort") && matches!(self.request, Request::Read(..)) =>
                {
                    return Err(Error::Unavailable(READ_NOT_REPEATED.to_owned()));
                }
                Err(Miss::Failed(Error::Unknown)) if is_repeatable => {
                    progress.was_unknown = true;
                    NO_RESPONSE.into()
                }
                Err(Miss::Failed(error)) => return Err(error),
                Err(Miss::Later(why) | Miss::Unreachable(why)) => why.into(),
                Err(Miss::Leader(_)) => LEADER_CHANGING.into(),
                Err(Miss::NoReplica) => format!(
                    "no node that was asked has {}: is it being created or deleted?",
                    self.group
                )
                .into(),
            };
            if is_repeatable || progress.obstacle != OVERLOADED {
                shed_since = None;
            } else if waited.saturating_sub(*shed_since.get_or_insert(waited)) >= OVERLOADED_RETRY_TIME {
                return Err(Error::Unavailable(OVERLOADED.to_owned()));
            }
            Box::pin(pauses.wait(self.shared)).await?;
            waited = now() - began;
            if is_write && is_too_late(self.timeout, waited) {
                return Err(Error::Unavailable(progress.obstacle.to_string()));
            }
        }
    }

    /// Makes one attempt to serve the request. Tries the local replica first, because it knows the current
    /// leader better than any cache.
    async fn attempt(&self, miss: Option<Miss>, waited: Duration) -> Attempt {
        let local = match miss {
            Some(miss) => Err(miss),
            None => {
                self.shared
                    .answer(&self.request, &self.body, self.wait_max())
                    .await
            }
        };
        match local {
            Ok(answer) => Ok(answer),
            // The rare paths are boxed, because they would make the future of every request large.
            Err(miss) => Box::pin(self.ask_others(miss, waited)).await,
        }
    }

    /// Continues an attempt that the local replica has answered with `miss`.
    async fn ask_others(&self, miss: Miss, waited: Duration) -> Attempt {
        let shared = self.shared;
        let attempt = match miss {
            Miss::Leader(leader) => {
                let delay = shared.options.raft.election_timeout_max;
                shared
                    .unless_deposed(self.group, leader, delay, self.ask(leader))
                    .await
            }
            Miss::NoReplica => return self.ask_around().await,
            miss => Err(miss),
        };
        match attempt {
            Err(miss) if waited > shared.options.raft.election_timeout_max => {
                self.ask_unknown_leader(miss).await
            }
            attempt => attempt,
        }
    }

    /// Searches the other nodes for a leader, if `miss` shows that the local replica knows no working one. The
    /// replica may have been removed without learning of it. Returns `miss` if that does not help.
    async fn ask_unknown_leader(&self, miss: Miss) -> Attempt {
        if matches!(miss, Miss::Failed(_) | Miss::Leader(_)) {
            return Err(miss);
        }
        let is_lost = |status: Status| status.leader.is_none() || !matches!(miss, Miss::Later(_));
        if !self.shared.status(self.group).await.is_some_and(is_lost) {
            return Err(miss);
        }
        match self.ask_around().await {
            Err(Miss::NoReplica | Miss::Unreachable(_)) => Err(miss),
            attempt => attempt,
        }
    }

    /// Sends the request to the node that last served the group, or else to one that a search finds.
    async fn ask_around(&self) -> Attempt {
        if let Some(node) = self.shared.recent_leader(self.group) {
            match self.ask_remote(node).await {
                Err(Miss::NoReplica | Miss::Leader(_) | Miss::Unreachable(_)) => {}
                attempt => return attempt,
            }
        }
        // The search ends well before the timeout, which would make the outcome of a write unknown although it
        // was never sent.
        let left = self.timeout.saturating_sub(now() - self.began);
        let patience = self.shared.options.raft.election_timeout_min.min(left / 2);
        let found = match self.shared.search(self.group, patience).await {
            Ok(found) => found,
            Err(miss) => {
                let is_missing = async { !self.awaits_group && self.shared.is_missing(self.group).await };
                return match self.shared.within(left / 4, is_missing).await {
                    Some(true) => Err(Error::NoSuchGroup(self.group).into()),
                    _ => Err(miss),
                };
            }
        };
        if !found.is_leader && !matches!(self.request, Request::Read(..)) {
            return Err(Failure::Refused(Refusal::NotLeader(None)).into());
        }
        self.ask_remote(found.node).await
    }

    /// Sends the request to `node` and updates the table of leaders. Gives up with `Unknown` if another node
    /// takes over while `node` is silent.
    async fn ask_remote(&self, node: NodeId) -> Attempt {
        let attempt = tokio::select! {
            biased;
            attempt = self.ask(node) => attempt,
            () = self.shared.replaced(self.group, node) => Err(Error::Unknown.into()),
        };
        let mut leaders = self.shared.leaders.lock();
        match &attempt {
            Ok(_) => leaders.record(self.group, node),
            // A search for each refused write would add to the overload.
            Err(Miss::Later(why)) if why == OVERLOADED => leaders.record(self.group, node),
            Err(_) => leaders.forget(self.group, node),
        }
        attempt
    }
}
