//! Defines [`Session`], whose writes apply in order and exactly once.
//!
//! A task numbers the session's commands, and sends all that are waiting as one batch.
//! It repeats the batch until it has the responses. The group's table of sessions
//! (`adapter/sessions.rs`) recognises the commands that it has already applied.

use super::adapter::Adapter;
use super::adapter::sessions::{NO_SESSION, OUT_OF_ORDER};
use super::batches::IN_DOUBT;
use super::calls::Request;
use super::codec::decode;
use super::entry::{
    OPEN_ENTRY, SEQUENCE_BYTES, Sequence, SessionId, close_entry, command_kind, session_term,
};
use super::force::TERM_GAP;
use super::framing::{self, LENGTH_BYTES};
use super::routing::Route;
use super::{Error, Machine};
use crate::types::GroupId;
use bytes::Bytes;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::Range;
use tokio::sync::{mpsc, oneshot};

/// The most commands and bytes in one batch. A larger command is sent alone.
const BATCH_COMMANDS_MAX: usize = 4096;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A sequence of writes to one group that apply in the order in which they were sent, each exactly once.
///
/// The session resends its writes after a leader change or a lost message. It gives up when the group has
/// made no progress for the [timeout](super::Raft::with_timeout) of the handle that created it.
///
/// The writes that take effect are always the first ones that were sent, without gaps. So once the session
/// has given up on a write, or the write was rejected, all later writes fail too. Create a new session to
/// continue.
///
/// Dropping the session or a write's future does not cancel any write.
pub struct Session<M> {
    group: GroupId,
    queue: mpsc::UnboundedSender<Job>,
    machine: PhantomData<fn() -> M>,
}

type Responses = Vec<Result<Bytes, Error>>;

/// The commands of one call, with the responses that have arrived so far.
struct Job {
    /// The place of each command's payload in `encoded`, or the reason why it cannot be encoded.
    payloads: Vec<Result<Range<usize>, Error>>,
    encoded: Vec<u8>,
    responses: Responses,
    done: oneshot::Sender<Responses>,
}

impl<M: Machine> Session<M> {
    /// Starts a session, which has already failed if `failure` is set.
    pub(super) fn start(route: Route, failure: Option<Error>) -> Session<M> {
        let (queue, jobs) = mpsc::unbounded_channel();
        let group = route.group;
        let runtime = route.shared.background.sessions.clone();
        runtime.spawn(Sender::new(route, failure).run(jobs));
        Session {
            group,
            queue,
            machine: PhantomData,
        }
    }

    /// Queues `command`, and returns a future for the state machine's answer.
    ///
    /// The command takes its place in the order during this call, whether or not the future is awaited. The
    /// queue has no limit, so the program should limit the number of its writes in flight.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the session gave up on a command that may have taken effect, or if the
    /// command took effect and its answer was lost. Any other error means that the command had no effect. It
    /// is [`Error::SessionFailed`] if the reason is an earlier write, and otherwise one of the errors of
    /// [`Raft::write`](super::Raft::write).
    pub fn write(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<M::Answer, Error>> + Send + use<M> {
        let answers = self.write_batch([command]);
        async { answers.await.pop().expect("there is one answer for each command") }
    }

    /// Queues `commands` like consecutive calls of [`write`](Self::write), and returns a future for one result
    /// per command.
    ///
    /// The commands share a message and an fsync as far as their size allows. The batch is not atomic: a read
    /// may see only its first commands, and an error leaves the earlier ones in effect.
    pub fn write_batch<I: IntoIterator<Item = M::Command>>(&self, commands: I) -> BatchFuture<M> {
        let mut encoded = Vec::with_capacity(128);
        let encode = |command| {
            let start = encoded.len();
            encoded.push(command_kind(M::shrinks(&command)));
            M::CODEC
                .encode_into(&mut encoded, &command)
                .map(|()| start..encoded.len())
        };
        let payloads: Vec<_> = commands.into_iter().map(encode).collect();
        let count = payloads.len();
        let (done, responses) = oneshot::channel();
        let job = Job {
            payloads,
            encoded,
            responses: Vec::with_capacity(count),
            done,
        };
        // Sending fails only if the session's task has ended with its runtime. The future then reports
        // `Unknown`.
        let _ = self.queue.send(job);
        BatchFuture {
            group: self.group,
            count,
            responses,
            machine: PhantomData,
        }
    }
}

impl<M> std::fmt::Debug for Session<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Session({})", self.group)
    }
}

/// The future that [`Session::write_batch`] returns.
pub struct BatchFuture<M> {
    group: GroupId,
    count: usize,
    responses: oneshot::Receiver<Responses>,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Future for BatchFuture<M> {
    type Output = Vec<Result<M::Answer, Error>>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        std::pin::Pin::new(&mut self.responses)
            .poll(context)
            .map(|responses| {
                let responses = responses.unwrap_or_else(|_| vec![Err(Error::Unknown); self.count]);
                let answer =
                    |response: Result<Bytes, Error>| Adapter::<M>::command_answer(self.group, &response?);
                responses.into_iter().map(answer).collect()
            })
    }
}

impl<M> std::fmt::Debug for BatchFuture<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BatchFuture({} commands to {})", self.count, self.group)
    }
}

/// The task that sends a session's commands.
struct Sender {
    route: Route,
    /// The session's ID in the group. It is `None` before the first write, and after the group has closed it.
    id: Option<SessionId>,
    /// The term in which the session was last opened.
    term: u64,
    /// Whether a write was acknowledged under an earlier ID of the session.
    has_written: bool,
    /// The jobs that are not complete. Only the first may have responses.
    jobs: VecDeque<Job>,
    /// The number of the first command without a response.
    next: u64,
    /// The commands below this number may have taken effect, even if they have no response.
    in_doubt: u64,
    /// The error after which the session sends nothing more.
    failure: Option<Error>,
}

impl Sender {
    fn new(route: Route, failure: Option<Error>) -> Sender {
        Sender {
            route,
            id: None,
            term: 0,
            has_written: false,
            jobs: VecDeque::new(),
            next: 0,
            in_doubt: 0,
            failure,
        }
    }

    /// Sends commands until the session is dropped and all of them have a result.
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Job>) {
        while let Some(job) = queue.recv().await {
            self.add(job);
            while !self.jobs.is_empty() {
                while let Ok(job) = queue.try_recv() {
                    self.add(job);
                }
                match self.failure.clone() {
                    None => self.send_batch().await.unwrap_or_else(|error| self.fail(error)),
                    Some(_) if self.next < self.in_doubt => self.respond(Err(Error::Unknown)),
                    Some(error) => self.respond(Err(Error::SessionFailed(error.to_string()))),
                }
            }
        }
        if let Some(id) = self.id {
            // If this fails, the group closes the session when it needs the room.
            let _ = self.route.write_repeatable(close_entry(id)).await;
        }
    }

    fn add(&mut self, job: Job) {
        if job.payloads.is_empty() {
            drop(job.done.send(Vec::new()));
        } else {
            self.jobs.push_back(job);
        }
    }

    /// Gives the first command without a response its result.
    fn respond(&mut self, response: Result<Bytes, Error>) {
        self.next += 1;
        let job = self.jobs.front_mut().expect("a command is waiting");
        job.responses.push(response);
        if job.responses.len() == job.payloads.len() {
            let job = self.jobs.pop_front().expect("it was just used");
            // Sending fails only if the caller has dropped the future.
            let _ = job.done.send(job.responses);
        }
    }

    fn fail(&mut self, error: Error) {
        let is_in_doubt = self.next < self.in_doubt;
        self.respond(Err(if is_in_doubt {
            Error::Unknown
        } else {
            error.clone()
        }));
        self.failure = Some(error);
    }

    async fn open(&mut self) -> Result<SessionId, Error> {
        let id = decode::<Result<SessionId, Error>>(&self.route.write_repeatable(OPEN_ENTRY).await?)??;
        self.has_written |= self.next > 0;
        // The gap is added to the survivors' term, which may be lower than the session's.
        if self.has_written && session_term(id) >= self.term + TERM_GAP / 2 {
            return Err(lost_writes());
        }
        self.id = Some(id);
        self.term = session_term(id);
        self.next = 0;
        self.in_doubt = 0;
        Ok(id)
    }

    /// Returns the body of the next batch and the number of its commands. The batch ends before a command
    /// that cannot be sent, and fails if that command is the first.
    fn batch(&self, session: SessionId) -> Result<(Bytes, u64), Error> {
        let waiting = self.jobs.iter().flat_map(|job| {
            let places = job.payloads[job.responses.len()..].iter();
            places.map(|place| place.as_ref().map(|place| &job.encoded[place.clone()]))
        });
        let mut body = Vec::new();
        let mut number = self.next;
        let oldest = self.next;
        // Resend the commands in doubt without newer ones. If the leader refused an old command that it had
        // already applied, a new one behind it would take effect, although the reply reports only the refusal.
        let count = match self.in_doubt.saturating_sub(self.next) {
            0 => BATCH_COMMANDS_MAX,
            in_doubt => in_doubt as usize,
        };
        for payload in waiting.take(count) {
            let fits = |payload: &&[u8]| body.is_empty() || body.len() + payload.len() <= BATCH_BYTES_MAX;
            let payload = match payload.ok().filter(fits) {
                Some(payload) => payload,
                None if body.is_empty() => return Err(payload.expect_err("the first always fits").clone()),
                None => break,
            };
            if body.is_empty() {
                self.route
                    .shared
                    .check_size(LENGTH_BYTES + SEQUENCE_BYTES + payload.len())?;
            }
            framing::push_length(&mut body, SEQUENCE_BYTES + payload.len());
            Sequence {
                session,
                number,
                oldest,
            }
            .write(&mut body);
            body.extend_from_slice(payload);
            number += 1;
        }
        Ok((body.into(), number - oldest))
    }

    /// Sends one batch, and passes on the responses that it gets.
    async fn send_batch(&mut self) -> Result<(), Error> {
        let session = match self.id {
            Some(id) => id,
            None => self.open().await?,
        };
        let (body, count) = self.batch(session)?;
        let first = self.next;
        let end = self.next + count;
        let (reply, was_unknown) = self
            .route
            .send_reporting(Request::Batch(self.route.group), body)
            .await;
        let responses = reply.and_then(|reply| framing::split(&reply).ok_or(Error::Unknown));
        let is_in_doubt = match &responses {
            Ok(responses) => responses.last() == Some(&IN_DOUBT),
            Err(error) => *error == Error::Unknown,
        };
        if was_unknown || is_in_doubt {
            self.in_doubt = self.in_doubt.max(end);
        }
        for response in responses?.into_iter().take(count as usize) {
            if response == NO_SESSION {
                // The group has closed the session. A new one can take over unless a command is in doubt.
                self.id = None;
                return (self.in_doubt <= self.next).then_some(()).ok_or(Error::Unknown);
            } else if response == OUT_OF_ORDER && self.next == first {
                return Err(lost_writes());
            } else if response == OUT_OF_ORDER || response == IN_DOUBT {
                break;
            }
            self.respond(Ok(response));
        }
        Ok(())
    }
}

fn lost_writes() -> Error {
    Error::Invalid("a forced removal may have lost acknowledged writes of this session".to_owned())
}
