//! What applications call. Every call has a deadline; what a lost answer means depends on the request.

use crate::dial::Dialer;
use crate::error::{ConnectError, Error};
use crate::limits::{
    BATCH_OPERATIONS_MAX, CLOCK_STEP_MIN_MS, CLOCKS_DIFFER_MAX, RANGE_AHEAD_MAX, REQUEST_BYTES_MAX,
    RESEND_WAIT_MAX, RESEND_WAIT_MIN, TIMEOUT_MAX,
};
use crate::link::{NotQueued, Outstanding, Shared, State, keep};
use crate::protocol::{
    AuditRow, Call, ClockRow, Expect, LoadRow, Mark, NodeRow, Operation, RangeRow, Reason, Rejection,
    ReplicaRow, Request, Response, Routes, Row, Slice, SplitOrder, SplitReport, Status, UNSUPPORTED,
    Unreadable,
};
use crate::session::{Session, Wanted};
use crate::tls::Tls;
use bytes::Bytes;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};

/// How to reach a cluster.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// `host:port` of nodes; any of them serves every request.
    pub endpoints: Vec<String>,
    /// Certificates.
    pub tls: Tls,
    /// How long a call may take; more than three hours count as three.
    pub timeout: Duration,
    /// Which endpoint is tried first; spreads several clients over the nodes.
    pub first: usize,
    /// A write whose answer is lost is sent again, and takes effect once: its outcome is `Unknown` only when the time runs out
    /// before any node tells it. Costs a row that the nodes keep for a while.
    pub exactly_once: bool,
}

impl ClientOptions {
    /// Calls may take five seconds.
    pub fn new<T: Into<String>>(endpoints: impl IntoIterator<Item = T>, tls: Tls) -> ClientOptions {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        ClientOptions {
            endpoints,
            tls,
            timeout: Duration::from_secs(5),
            first: 0,
            exactly_once: false,
        }
    }
}

/// A connection to a cluster. Cheap to clone: clones share the connection, which ends with the last of them.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    pub(crate) timeout: Duration,
    /// None: writes are sent once. It begins with the first write.
    session: Option<Arc<OnceLock<Session>>>,
    _task: Arc<Task>,
}

/// Ends the connection's task with the last client.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A value with its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The value.
    pub value: Bytes,
    /// Changes with every write to the key.
    pub version: u64,
}

/// Part of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys in order, each with its value if values were asked for.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// Where to go on; None: the end was reached.
    pub next: Option<Bytes>,
}

/// What [`Client::cas`] demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(&'a [u8]),
}

/// How [`Client::cas`] ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swapped {
    /// Written; the key has this version now.
    Yes(u64),
    /// The key is not as expected and was left alone; its version, None if it does not exist.
    No(Option<u64>),
}

/// One part of [`Client::batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    /// Writes a value.
    Put(&'a [u8], &'a [u8]),
    /// Removes a key.
    Delete(&'a [u8]),
}

impl Client {
    /// Connects to the first endpoint that answers. Must be called within a tokio runtime.
    pub async fn connect(options: ClientOptions) -> Result<Client, ConnectError> {
        if options.endpoints.is_empty() {
            return Err(ConnectError(vec![(
                "endpoints".to_string(),
                "none are given".to_string(),
            )]));
        }
        let local = |e: std::io::Error| ConnectError(vec![("local socket".to_string(), e.to_string())]);
        let dialer = Dialer::new(options.endpoints.into(), options.first, &options.tls).map_err(local)?;
        let link = dialer.dial().await?;
        let shared = Arc::new(Shared::new());
        let mut state = shared.state();
        let task = tokio::spawn(keep(shared.clone(), dialer, link));
        let client = Client {
            shared,
            timeout: options.timeout.min(TIMEOUT_MAX),
            session: options.exactly_once.then(Arc::default),
            _task: Arc::new(Task(task.abort_handle())),
        };
        let up = state.wait_for(|state| *state == State::Up).await;
        up.expect("the sender lives as long as the client");
        Ok(client)
    }

    /// The same connection; calls may take this long.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client {
            timeout: timeout.min(TIMEOUT_MAX),
            ..self.clone()
        }
    }

    /// The value of a key, None if there is none. Linearizable.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Found>, Error> {
        let request = Request::Get { key: Slice(key) };
        self.call(request, |payload, response| match response {
            Response::Value(None) => Ok(None),
            Response::Value(Some(found)) => Ok(Some(Found {
                value: keep_slice(payload, found.value),
                version: found.version,
            })),
            other => unexpected(&other),
        })
        .await
    }

    /// Writes a key. It does not expire, also if it did before.
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.call(
            Request::Put {
                key: Slice(key),
                value: Slice(value),
            },
            done,
        )
        .await
    }

    /// Removes a key; whether there was one.
    pub async fn delete(&self, key: &[u8]) -> Result<bool, Error> {
        self.call(
            Request::Delete { key: Slice(key) },
            |_, response| match response {
                Response::Deleted(existed) => Ok(existed),
                other => unexpected(&other),
            },
        )
        .await
    }

    /// One page of keys from `start` up to `end` (None: the end of the key space), at most `limit` of them. The node
    /// may end a page sooner: go on at `next`. Each page is linearizable by itself.
    pub async fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: u32,
        values: bool,
    ) -> Result<Page, Error> {
        let request = Request::Scan {
            start: Slice(start),
            end: end.map(Slice),
            limit,
            values,
        };
        self.call(request, |payload, response| match response {
            Response::Page { rows, next } => {
                let keep = |slice: Slice<'_>| keep_slice(payload, slice);
                let row = |row: Row<'_>| (keep(row.key), row.value.map(keep));
                Ok(Page {
                    rows: rows.into_iter().map(row).collect(),
                    next: next.map(keep),
                })
            }
            other => unexpected(&other),
        })
        .await
    }

    /// Writes a key (None: deletes it) if it is as expected. What it writes does not expire.
    pub async fn cas(
        &self,
        key: &[u8],
        condition: Condition<'_>,
        value: Option<&[u8]>,
    ) -> Result<Swapped, Error> {
        let request = Request::Cas {
            key: Slice(key),
            expect: expect(condition),
            value: value.map(Slice),
        };
        self.call(request, swapped).await
    }

    /// Puts and deletes all at once. All keys must share one `{tag}` prefix.
    pub async fn batch(&self, writes: &[Write<'_>]) -> Result<(), Error> {
        if writes.is_empty() {
            return Ok(());
        }
        if writes.len() > BATCH_OPERATIONS_MAX {
            return Err(Error::BadRequest(format!(
                "more than {BATCH_OPERATIONS_MAX} writes in a batch"
            )));
        }
        let operations = writes.iter().map(|write| operation(*write)).collect();
        self.call(Request::Batch { operations }, done).await
    }

    /// The cluster as the connected node sees it.
    pub async fn status(&self) -> Result<Status, Error> {
        self.call(Request::Status, |_, response| match response {
            Response::Status(status) => Ok(status),
            other => unexpected(&other),
        })
        .await
    }

    /// All ranges in key order, as the connected node sees them.
    pub async fn ranges(&self) -> Result<Vec<RangeRow>, Error> {
        self.call(Request::RangeLs, |_, response| match response {
            Response::Ranges(ranges) => Ok(ranges),
            other => unexpected(&other),
        })
        .await
    }

    /// All nodes by id, as the connected node sees them.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, Error> {
        self.call(Request::NodeLs, |_, response| match response {
            Response::Nodes(nodes) => Ok(nodes),
            other => unexpected(&other),
        })
        .await
    }

    /// The connected node's replica of a range; None: it has none.
    pub async fn replica(&self, range: u64) -> Result<Option<ReplicaRow>, Error> {
        let request = Request::ReplicaShow { range };
        self.call(request, |_, response| match response {
            Response::Replica(replica) => Ok(replica),
            other => unexpected(&other),
        })
        .await
    }

    /// How much the ranges that the connected node leads are used.
    pub async fn loads(&self) -> Result<Vec<LoadRow>, Error> {
        self.call(Request::RangeLoads, |_, response| match response {
            Response::Loads(loads) => Ok(loads),
            other => unexpected(&other),
        })
        .await
    }

    /// How the last audits of ranges with a replica on the connected node ended, as that replica saw them.
    pub async fn audits(&self) -> Result<Vec<AuditRow>, Error> {
        self.call(Request::Audits, |_, response| match response {
            Response::Audits(audits) => Ok(audits),
            other => unexpected(&other),
        })
        .await
    }

    /// Whether the wall clocks of the nodes agree, as the connected node has compared them.
    pub async fn clocks(&self) -> Result<Vec<ClockRow>, Error> {
        self.call(Request::Clocks, |_, response| match response {
            Response::Clocks(clocks) => Ok(clocks),
            other => unexpected(&other),
        })
        .await
    }

    /// Asks the meta group, in the words of the nodes: bytes that `flotilla` itself makes and understands.
    pub async fn meta(&self, query: &[u8]) -> Result<Bytes, Error> {
        let request = Request::Meta { query: Slice(query) };
        self.call(request, |payload, response| match response {
            Response::Meta(answer) => Ok(keep_slice(payload, answer)),
            other => unexpected(&other),
        })
        .await
    }

    /// What the connected node knows where replicas and leaders are placed, in the words of the nodes.
    pub async fn picture(&self) -> Result<Vec<u8>, Error> {
        self.call(Request::Picture, |_, response| match response {
            Response::Picture(picture) => Ok(picture),
            other => unexpected(&other),
        })
        .await
    }

    /// Has the connected node put a question to all nodes, in their words; their answers.
    pub async fn inquire(&self, question: &[u8]) -> Result<Vec<u8>, Error> {
        let question = Slice(question);
        self.call(Request::Inquire { question }, |_, response| match response {
            Response::Inquired(told) => Ok(told),
            other => unexpected(&other),
        })
        .await
    }

    /// Gives the meta group an operator's order, in the words of the nodes; its answer.
    pub async fn order(&self, command: &[u8]) -> Result<Bytes, Error> {
        let command = Slice(command);
        self.call(
            Request::MetaOrder { command },
            |payload, response| match response {
                Response::Meta(answer) => Ok(keep_slice(payload, answer)),
                other => unexpected(&other),
            },
        )
        .await
    }

    /// Begins a cluster on the connected node. False: it belonged to one already, and nothing was changed.
    pub async fn init(&self) -> Result<bool, Error> {
        self.call(Request::Init, |_, response| match response {
            Response::Founded(is_new) => Ok(is_new),
            other => unexpected(&other),
        })
        .await
    }

    /// Says that a node wants to join, whose certificate this client shows: bytes that nodes make and understand.
    pub async fn join(&self, newcomer: &[u8]) -> Result<Bytes, Error> {
        let newcomer = Slice(newcomer);
        self.call(Request::Join { newcomer }, |_, response| match response {
            Response::Received(answer) => Ok(answer.into()),
            other => unexpected(&other),
        })
        .await
    }

    /// Splits ranges. What was split before an error stays so; to repeat the order does no harm.
    pub async fn split(&self, order: &SplitOrder) -> Result<SplitReport, Error> {
        self.call(Request::RangeSplit(order.clone()), |_, response| match response {
            Response::Split(report) => Ok(report),
            other => unexpected(&other),
        })
        .await
    }

    /// Who serves what, as the connected node sees it.
    pub(crate) async fn routes(&self, with_ranges: bool) -> Result<Routes, Error> {
        let request = Request::Routes { with_ranges };
        self.call(request, |_, response| match response {
            Response::Routes(routes) => Ok(routes),
            other => unexpected(&other),
        })
        .await
    }

    /// Whether there is a connection now, as far as is known.
    pub fn is_up(&self) -> bool {
        self.shared.is_up()
    }

    /// As `call`, for a request that the first nodes do not know: they take it for garbage, which tells nobody what to do.
    pub(crate) async fn call_newer<T>(
        &self,
        request: Request<'_>,
        read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        match self.call(request, read).await {
            Err(error) if error.is_unsupported() => Err(Error::BadRequest(UNSUPPORTED.to_owned())),
            outcome => outcome,
        }
    }

    /// Sends the request and reads its answer.
    async fn call<T>(
        &self,
        request: Request<'_>,
        read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        check_size(&request)?;
        match &self.session {
            Some(session) if request.is_repeatable() => {
                let deadline = Instant::now() + self.timeout;
                let session = match session.get() {
                    Some(session) => session,
                    // Each of the first writes asks for itself: in a row, each would wait for the timeouts of those before it.
                    None => {
                        let clock = self.clock().await?;
                        session.get_or_init(|| Session::begin(clock))
                    }
                };
                self.call_until_answered(session, request, deadline, read).await
            }
            _ => self.exchange(request, read).await,
        }
    }

    /// What the connected node's clock says, in milliseconds since 1970.
    async fn clock(&self) -> Result<u64, Error> {
        let clock = |_: &Bytes, response: Response<'_>| match response {
            Response::Clock(clock_ms) => Ok(clock_ms),
            other => unexpected(&other),
        };
        self.exchange(Request::Clock, clock).await
    }

    /// Another mark for a write that was refused and never took effect; None: it was not refused for its mark.
    async fn better_mark(
        &self,
        session: &Session,
        old: Wanted,
        why: &Error,
        deadline: Instant,
    ) -> Option<Wanted> {
        let left = deadline.saturating_duration_since(Instant::now());
        session.set_clock(self.with_timeout(left).clock().await.ok()?);
        let new = session.mark(self.timeout, old.slack);
        if new.mark.expires.abs_diff(old.mark.expires) >= CLOCK_STEP_MIN_MS {
            return Some(new);
        }
        // The clocks are as they were believed to be, so that of the range is ahead of them.
        let is_late = *why == Error::TimedOut && old.slack < RANGE_AHEAD_MAX;
        is_late.then(|| session.mark(self.timeout, (old.slack * 16).min(RANGE_AHEAD_MAX)))
    }

    /// Sends a write until it is answered. It takes effect once, however often it arrives.
    async fn call_until_answered<T>(
        &self,
        session: &Session,
        request: Request<'_>,
        deadline: Instant,
        read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut call = Call {
            timeout_ms: 0,
            request,
        };
        let mut wanted = session.mark(self.timeout, CLOCKS_DIFFER_MAX);
        let (mut is_open, mut wait) = (false, RESEND_WAIT_MIN);
        loop {
            match self.attempt(&mut call, wanted.mark, deadline, &read).await {
                Err(Error::Unknown) => is_open = true,
                // An older node cannot tell what the one before it has done.
                Err(error) if is_open && error.is_unsupported() => {}
                Err(refused @ (Error::TimedOut | Error::BadRequest(_))) if !is_open => {
                    let better = self.better_mark(session, wanted, &refused, deadline).await;
                    wanted = better.ok_or(refused)?;
                    continue;
                }
                // Nor can one with lower limits.
                Err(Error::KeyTooLarge(_) | Error::ValueTooLarge(_)) if is_open => {}
                // This attempt had no effect; what an earlier one had, only an answer can tell.
                Err(Error::Refused(_) | Error::TimedOut | Error::CannotConnect(_)) if is_open => {}
                answered => return answered,
            }
            if Instant::now() + wait >= deadline {
                return Err(Error::Unknown);
            }
            sleep(wait).await; // pace: the range has no leader, or the node no connection
            wait = (wait * 2).min(RESEND_WAIT_MAX);
        }
    }

    async fn attempt<T>(
        &self,
        write: &mut Call<'_>,
        mark: Mark,
        deadline: Instant,
        read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut outstanding = self.send(write, Some(mark), deadline).await?;
        match timeout_at(deadline, &mut outstanding.answer).await {
            Ok(Ok(payload)) => understand(&payload, true, read),
            Ok(Err(_)) | Err(_) => Err(Error::Unknown),
        }
    }

    /// A write is sent once; a read is sent again if its connection is lost.
    async fn exchange<T>(
        &self,
        request: Request<'_>,
        read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_write = request.is_write();
        let deadline = Instant::now() + self.timeout;
        let mut call = Call {
            timeout_ms: 0,
            request,
        };
        for _ in 0..2 {
            let mut outstanding = self.send(&mut call, None, deadline).await?;
            match timeout_at(deadline, &mut outstanding.answer).await {
                Ok(Ok(payload)) => return understand(&payload, is_write, read),
                Ok(Err(_)) | Err(_) if is_write => return Err(Error::Unknown),
                Ok(Err(_lost)) => {}
                Err(_elapsed) => return Err(Error::TimedOut),
            }
        }
        Err(Error::Disconnected)
    }

    /// Queues the call, waiting for a connection if there is none. Every error means that it was not sent.
    async fn send(
        &self,
        call: &mut Call<'_>,
        mark: Option<Mark>,
        deadline: Instant,
    ) -> Result<Outstanding, Error> {
        loop {
            call.timeout_ms = node_timeout(deadline);
            // Created first, so that it also sees a notification that arrives right after `enqueue`.
            let settled = self.shared.settled.notified();
            match self.shared.enqueue(call, mark) {
                Ok(outstanding) => return Ok(outstanding),
                Err(NotQueued::Full) => return Err(Error::Refused(Reason::Overloaded)),
                Err(NotQueued::Down) => self.wait_until_up(deadline).await?,
                Err(NotQueued::BehindAbandoned) => {
                    timeout_at(deadline, settled).await.map_err(|_| Error::TimedOut)?;
                }
            }
        }
    }

    async fn wait_until_up(&self, deadline: Instant) -> Result<(), Error> {
        let mut state = self.shared.state();
        match timeout_at(deadline, state.wait_for(|state| *state == State::Up)).await {
            Ok(up) => {
                up.expect("the sender lives as long as the client");
                return Ok(());
            }
            Err(_elapsed) => {}
        }
        match &*state.borrow() {
            State::Up => Err(Error::CannotConnect("connected too late".to_string())),
            State::Down(why) => Err(Error::CannotConnect(why.clone())),
        }
    }
}

/// A little less than what is left, so that the node's own verdict arrives before we give up.
fn node_timeout(deadline: Instant) -> u32 {
    let left = deadline.saturating_duration_since(Instant::now());
    let slack = (left / 10).min(Duration::from_millis(100));
    u32::try_from((left - slack).as_millis())
        .unwrap_or(u32::MAX)
        .max(1)
}

/// Refuses what no node would take, before it fills the queue.
fn check_size(request: &Request<'_>) -> Result<(), Error> {
    let size = match request {
        Request::Put { key, value } | Request::PutWithTtl { key, value, .. } => key.0.len() + value.0.len(),
        Request::Cas { key, expect, value } => {
            key.0.len() + expected_size(expect) + value.map_or(0, |value| value.0.len())
        }
        Request::CasWithTtl {
            key, expect, value, ..
        } => key.0.len() + expected_size(expect) + value.0.len(),
        Request::Get { key }
        | Request::Delete { key }
        | Request::Expire { key, .. }
        | Request::Ttl { key }
        | Request::Increment { key, .. } => key.0.len(),
        Request::GetMany { keys } | Request::DeleteMany { keys } => {
            keys.iter().map(|key| key.0.len() + 4).sum()
        }
        Request::Scan { start, end, .. } => start.0.len() + end.map_or(0, |end| end.0.len()),
        Request::Batch { operations } => operations.iter().map(operation_size).sum(),
        _ => 0,
    };
    const OVERHEAD: usize = 128;
    if size + OVERHEAD > REQUEST_BYTES_MAX {
        return Err(Error::ValueTooLarge((REQUEST_BYTES_MAX - OVERHEAD) as u64));
    }
    Ok(())
}

pub(crate) fn expect(condition: Condition<'_>) -> Expect<'_> {
    match condition {
        Condition::Absent => Expect::Absent,
        Condition::Present => Expect::Present,
        Condition::Version(version) => Expect::Version(version),
        Condition::Value(value) => Expect::Value(Slice(value)),
    }
}

fn expected_size(expect: &Expect<'_>) -> usize {
    match expect {
        Expect::Value(value) => value.0.len(),
        _ => 0,
    }
}

fn operation(write: Write<'_>) -> Operation<'_> {
    match write {
        Write::Put(key, value) => Operation::Put(Slice(key), Slice(value)),
        Write::Delete(key) => Operation::Delete(Slice(key)),
    }
}

fn operation_size(operation: &Operation<'_>) -> usize {
    match operation {
        Operation::Put(key, value) => key.0.len() + value.0.len() + 16,
        Operation::Delete(key) => key.0.len() + 12,
    }
}

fn understand<T>(
    payload: &Bytes,
    is_write: bool,
    read: impl Fn(&Bytes, Response<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    match Response::read(payload) {
        Ok(Response::Rejected(rejection)) => Err(rejected(rejection)),
        Ok(response) => read(payload, response),
        // What was done about a write whose answer cannot be read, nobody knows.
        Err(_) if is_write => Err(Error::Unknown),
        Err(_) if payload.is_empty() => Err(Error::Dropped),
        Err(newer @ Unreadable::Newer { .. }) => Err(Error::Protocol(format!(
            "{newer}: the node is newer than this client, upgrade flotilla-client"
        ))),
        Err(unreadable) => Err(Error::Protocol(unreadable.to_string())),
    }
}

fn rejected(rejection: Rejection) -> Error {
    match rejection {
        Rejection::Refused(Reason::TimedOut) => Error::TimedOut,
        Rejection::Refused(reason) => Error::Refused(reason),
        Rejection::Unknown => Error::Unknown,
        Rejection::BadRequest(why) => Error::BadRequest(why),
        Rejection::KeyTooLarge(most) => Error::KeyTooLarge(most),
        Rejection::ValueTooLarge(most) => Error::ValueTooLarge(most),
        Rejection::CrossRange => Error::CrossRange,
    }
}

pub(crate) fn swapped(_: &Bytes, response: Response<'_>) -> Result<Swapped, Error> {
    match response {
        Response::Swapped(version) => Ok(Swapped::Yes(version)),
        Response::Mismatch(version) => Ok(Swapped::No(version)),
        other => unexpected(&other),
    }
}

pub(crate) fn integer(_: &Bytes, response: Response<'_>) -> Result<i64, Error> {
    match response {
        Response::Integer(number) => Ok(number),
        other => unexpected(&other),
    }
}

pub(crate) fn done(_: &Bytes, response: Response<'_>) -> Result<(), Error> {
    match response {
        Response::Done => Ok(()),
        other => unexpected(&other),
    }
}

pub(crate) fn unexpected<T>(response: &Response<'_>) -> Result<T, Error> {
    let shown: String = format!("{response:?}").chars().take(80).collect();
    Err(Error::Protocol(shown))
}

/// A large value pins the frame it came in; a small one is copied, because frames share buffers.
pub(crate) fn keep_slice(payload: &Bytes, slice: Slice<'_>) -> Bytes {
    const COPIED_MAX: usize = 4096;
    if slice.0.len() <= COPIED_MAX {
        Bytes::copy_from_slice(slice.0)
    } else {
        payload.slice_ref(slice.0)
    }
}
