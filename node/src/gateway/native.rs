//! The native protocol's server side: decodes a request, hands it to the service with a ticket, and answers when the
//! outcome is known, on whatever thread brings it. No task per request, no state per connection. Routing, retries and
//! deadlines are the service's; framing and TLS are transport-quic's.

use crate::kv::{self, Answer, Command, Failure, Lifetime, Query};
use crate::meta;
use crate::options::RequestLimits;
use crate::service::{self, Caller, Kind, Service, Source, Target};
use crate::top::Top;
use bytes::Bytes;
use flotilla_client::limits::BATCH_OPERATIONS_MAX;
use flotilla_client::protocol::{
    AuditRow, Call, ClockRow, Expect, LoadRow, Mark, NodeRow, Operation, Reason, Rejection, Request,
    Response, Routes, Row, Slice, SplitOrder, Status, Versioned,
};
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, Refusal, Ticket};
use slab::Slab;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use transport_quic::{CertifiedName, ClientSink};

/// What the node knows about the cluster. Called on network threads: must not block.
pub trait Admin: Send + Sync {
    /// Milliseconds since 1970.
    fn clock(&self) -> u64;
    /// The cluster in one screen.
    fn status(&self) -> Status;
    /// All ranges in key order. `done` is called once, from any thread.
    fn ranges(&self, done: Done);
    /// Who serves what; the ranges only if asked for.
    fn routes(&self, with_ranges: bool) -> Routes;
    /// All nodes by id.
    fn nodes(&self) -> Vec<NodeRow>;
    /// This node's replica of a range.
    fn replica(&self, range: GroupId, done: Done);
    /// How much the ranges led here are used.
    fn loads(&self) -> Vec<LoadRow>;
    /// How the last audits of the ranges here ended.
    fn audits(&self) -> Vec<AuditRow>;
    /// Whether the nodes' wall clocks agree.
    fn clocks(&self) -> Vec<ClockRow>;
    /// What is known where replicas and leaders are placed.
    fn picture(&self, done: Done);
    /// Puts a question to all nodes.
    fn inquire(self: Arc<Self>, question: Bytes, done: Done);
    /// A node wants to join; `caller` is the one whose certificate it shows.
    fn receive(&self, caller: Option<NodeId>, newcomer: Bytes, done: Done);
    /// Splits ranges, within this time.
    fn split(&self, order: SplitOrder, timeout: Duration, done: Done);
}

/// Takes the response to a request that takes a while.
pub type Done = Box<dyn FnOnce(Response<'static>) + Send>;

/// The way back to a client. Dropping it unsent tells the client that the outcome is unknown.
pub trait Reply: Send + 'static {
    /// Sends the encoded response. Must not block.
    fn send(self, payload: Bytes);
}

/// Serves native clients. Cheap to clone.
pub struct Native<R>(Arc<Inner<R>>);

impl<R> Clone for Native<R> {
    fn clone(&self) -> Self {
        Native(self.0.clone())
    }
}

struct Inner<R> {
    service: Arc<dyn Service>,
    admin: Arc<dyn Admin>,
    limits: RequestLimits,
    top: Arc<Top>,
    waiting: Mutex<Slab<Waiting<R>>>,
}

/// A request whose outcome is not known yet.
struct Waiting<R> {
    reply: R,
    asked: Asked,
}

/// What was asked, as far as the answer needs it.
enum Asked {
    Get,
    Put,
    Delete,
    Cas,
    Batch,
    Scan,
    Meta,
}

impl Asked {
    fn name(&self) -> &'static str {
        match self {
            Asked::Get => "get",
            Asked::Put => "put",
            Asked::Delete => "delete",
            Asked::Cas => "cas",
            Asked::Batch => "batch",
            Asked::Scan => "scan",
            Asked::Meta => "meta",
        }
    }
}

/// A request for the service, or what becomes of it without the service.
type Prepared = Result<(service::Request, Asked), Aside>;

/// What does not go to the service.
enum Aside {
    /// The answer, at once.
    Answer(Box<Response<'static>>),
    /// The workers are asked for all ranges here.
    Ranges,
    /// A worker is asked for one.
    Replica(GroupId),
    /// The meta group is asked for what it knows.
    Picture,
    /// All nodes are asked.
    Inquire(Bytes),
    /// The meta group is asked whether a node may join.
    Join(Bytes),
    /// Ranges are split.
    Split(SplitOrder, Duration),
}

impl From<Box<Response<'static>>> for Aside {
    fn from(response: Box<Response<'static>>) -> Aside {
        Aside::Answer(response)
    }
}

fn at_once(response: Response<'static>) -> Prepared {
    Err(Box::new(response).into())
}

impl<R: Reply> Native<R> {
    /// `limits` bound keys and values; a client names its own deadline.
    pub fn new(
        service: Arc<dyn Service>,
        admin: Arc<dyn Admin>,
        limits: RequestLimits,
        top: Arc<Top>,
    ) -> Native<R> {
        let waiting = Mutex::new(Slab::new());
        Native(Arc::new(Inner {
            service,
            admin,
            limits,
            top,
            waiting,
        }))
    }

    /// Takes one request of a client; `caller`: a node, by its certificate. Never blocks.
    pub fn call(&self, caller: Option<NodeId>, client: Option<Arc<dyn Caller>>, payload: &Bytes, reply: R) {
        match self.0.prepare(payload) {
            Ok((request, asked)) => {
                if let (Target::Key(key), Some(client), Some(_)) =
                    (&request.target, &client, self.0.top.draw())
                {
                    self.0.top.note(key, request.kind == Kind::Write, client.clone());
                }
                let (command, sink) = (asked.name(), self.0.clone());
                let number = self.0.lock().insert(Waiting { reply, asked }) as u64;
                self.0
                    .service
                    .submit_for(Source { command, client }, request, Ticket { sink, number });
            }
            Err(aside) => self.answer_aside(caller, aside, reply),
        }
    }

    fn answer_aside(&self, caller: Option<NodeId>, aside: Aside, reply: R) {
        let admin = &self.0.admin;
        let done: Done = Box::new(move |response| reply.send(response.encode()));
        match aside {
            Aside::Answer(response) => done(*response),
            Aside::Ranges => admin.ranges(done),
            Aside::Replica(range) => admin.replica(range, done),
            Aside::Picture => admin.picture(done),
            Aside::Inquire(question) => admin.clone().inquire(question, done),
            Aside::Join(newcomer) => admin.receive(caller, newcomer, done),
            Aside::Split(order, timeout) => admin.split(order, timeout, done),
        }
    }

    /// Requests whose outcome is not known yet.
    pub fn waiting(&self) -> usize {
        self.0.lock().len()
    }
}

impl Reply for transport_quic::Reply {
    fn send(self, payload: Bytes) {
        transport_quic::Reply::send(self, payload);
    }
}

impl ClientSink for Native<transport_quic::Reply> {
    fn call(&self, client: &Arc<transport_quic::Client>, payload: Bytes, reply: transport_quic::Reply) {
        let caller = match client.name {
            CertifiedName::Node(node) => Some(node),
            CertifiedName::Client(_) => None,
        };
        Native::call(self, caller, Some(client.clone()), &payload, reply);
    }
}

impl Caller for transport_quic::Client {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

impl<R: Reply> AnswerSink for Inner<R> {
    fn answer(&self, number: u64, outcome: Outcome) {
        let waiting = self.lock().try_remove(number as usize);
        let waiting = waiting.expect("a ticket is answered once");
        waiting.reply.send(encode(&waiting.asked, outcome));
    }
}

impl<R> Inner<R> {
    fn lock(&self) -> MutexGuard<'_, Slab<Waiting<R>>> {
        self.waiting
            .lock()
            .expect("nothing panics while it holds the slab")
    }

    fn prepare(&self, payload: &Bytes) -> Prepared {
        let call = Call::decode(payload).map_err(|malformed| bad_request(malformed.to_string()))?;
        self.check(&call.request)?;
        let (target, kind, body, asked) = match &call.request {
            Request::Ping => return at_once(Response::Done),
            Request::Status => return at_once(Response::Status(self.admin.status())),
            Request::RangeLs => return Err(Aside::Ranges),
            Request::NodeLs => return at_once(Response::Nodes(self.admin.nodes())),
            Request::ReplicaShow { range } => return Err(Aside::Replica(GroupId(*range))),
            Request::RangeSplit(order) => return Err(Aside::Split(order.clone(), timeout_of(&call))),
            Request::Routes { with_ranges } => {
                return at_once(Response::Routes(self.admin.routes(*with_ranges)));
            }
            Request::RangeLoads => return at_once(Response::Loads(self.admin.loads())),
            Request::Audits => return at_once(Response::Audits(self.admin.audits())),
            Request::Clock => return at_once(Response::Clock(self.admin.clock())),
            Request::Clocks => return at_once(Response::Clocks(self.admin.clocks())),
            Request::Init => return at_once(Response::Founded(false)),
            Request::Join { newcomer } => return Err(Aside::Join(payload.slice_ref(newcomer.0))),
            Request::Picture => return Err(Aside::Picture),
            Request::Inquire { question } => return Err(Aside::Inquire(payload.slice_ref(question.0))),
            Request::Meta { query } => to_meta(Kind::Read, payload.slice_ref(query.0)),
            Request::MetaOrder { command } => to_meta(Kind::Write, payload.slice_ref(command.0)),
            Request::Get { key } => {
                let target = Target::Key(payload.slice_ref(key.0));
                let body = Query::Get { key: to_kv(*key) }.encode();
                (target, Kind::Read, body, Asked::Get)
            }
            Request::Scan {
                start,
                end,
                limit,
                values,
            } => {
                let scan = kv::Scan {
                    start: to_kv(*start),
                    end: end.map(to_kv),
                    pattern: None,
                    examine: *limit,
                    values: *values,
                };
                (
                    Target::Key(payload.slice_ref(start.0)),
                    Kind::Read,
                    Query::Scan(scan).encode(),
                    Asked::Scan,
                )
            }
            write => {
                let Some((key, command, asked)) = self.command(write)? else {
                    return at_once(Response::Done);
                };
                (Target::Key(payload.slice_ref(key.0)), Kind::Write, command, asked)
            }
        };
        let timeout = timeout_of(&call);
        Ok((
            service::Request {
                target,
                kind,
                payload: body,
                timeout,
            },
            asked,
        ))
    }

    /// A write's key to route by, and its encoded command; None: there is nothing to write.
    fn command<'a>(
        &self,
        write: &Request<'a>,
    ) -> Result<Option<(Slice<'a>, Bytes, Asked)>, Box<Response<'static>>> {
        let Request::Once { mark, write } = write else {
            return Ok(command(write).map(|(key, command, asked)| (key, command.encode(), asked)));
        };
        let write = Request::decode_once(*write).map_err(|malformed| bad_request(malformed.to_string()))?;
        self.check(&write)?;
        Ok(command(&write).map(|(key, command, asked)| (key, once(*mark, &command), asked)))
    }

    /// Refuses what is too large or does not belong together.
    fn check(&self, request: &Request<'_>) -> Result<(), Box<Response<'static>>> {
        match request {
            Request::Get { key } | Request::Delete { key } => self.check_sizes(*key, None),
            Request::Put { key, value } => self.check_sizes(*key, Some(*value)),
            Request::Cas { key, value, .. } => self.check_sizes(*key, *value),
            Request::Batch { operations } => self.check_batch(operations),
            Request::Scan {
                start, end, limit, ..
            } => {
                self.check_sizes(*start, None)?;
                self.check_sizes(end.unwrap_or_default(), None)?;
                if *limit == 0 {
                    Err(bad_request("a scan of no keys".to_string()))
                } else {
                    Ok(())
                }
            }
            Request::RangeSplit(order) => {
                let mut keys = order.keys.iter();
                keys.try_for_each(|key| self.check_sizes(Slice(key), None))
            }
            Request::MetaOrder { command } => self.check_order(command.0),
            Request::Ping
            | Request::Status
            | Request::RangeLs
            | Request::NodeLs
            | Request::Routes { .. }
            | Request::ReplicaShow { .. }
            | Request::RangeLoads
            | Request::Audits
            | Request::Clock
            | Request::Clocks
            | Request::Picture
            | Request::Inquire { .. }
            | Request::Once { .. } // its write is checked when it is read
            | Request::Init
            | Request::Join { .. }
            | Request::Meta { .. } => Ok(()),
        }
    }

    fn check_sizes(&self, key: Slice<'_>, value: Option<Slice<'_>>) -> Result<(), Box<Response<'static>>> {
        let most = self.limits.key_bytes_max;
        if key.0.len() > most {
            return Err(reject(Rejection::KeyTooLarge(most as u64)));
        }
        let most = self.limits.value_bytes_max;
        match value {
            Some(value) if value.0.len() > most => Err(reject(Rejection::ValueTooLarge(most as u64))),
            _ => Ok(()),
        }
    }

    /// An operator says what is to be done; what nodes tell of themselves, only they say.
    fn check_order(&self, command: &[u8]) -> Result<(), Box<Response<'static>>> {
        match meta::Command::decode(command) {
            Err(_) => Err(bad_request(
                "an order that this node does not understand: is flotilla of the same version there?"
                    .to_owned(),
            )),
            Ok(command) if !command.is_order() => Err(bad_request(
                "only nodes themselves say this to the meta group".to_owned(),
            )),
            Ok(command) if command.rules() > 0 && !self.service.allows(command.rules()) => {
                Err(bad_request(meta::Failed::Outdated.to_string()))
            }
            Ok(_) => Ok(()),
        }
    }

    fn check_batch(&self, operations: &[Operation<'_>]) -> Result<(), Box<Response<'static>>> {
        if operations.len() > BATCH_OPERATIONS_MAX {
            return Err(bad_request(format!(
                "more than {BATCH_OPERATIONS_MAX} operations in a batch"
            )));
        }
        for one in operations {
            match *one {
                Operation::Put(key, value) => self.check_sizes(key, Some(value))?,
                Operation::Delete(key) => self.check_sizes(key, None)?,
            }
            if !kv::tag::together(key_of(&operations[0]).0, key_of(one).0) {
                return Err(reject(Rejection::CrossRange));
            }
        }
        Ok(())
    }
}

fn timeout_of(call: &Call<'_>) -> Duration {
    Duration::from_millis(u64::from(call.timeout_ms))
}

fn reject(rejection: Rejection) -> Box<Response<'static>> {
    Box::new(Response::Rejected(rejection))
}

fn bad_request(why: String) -> Box<Response<'static>> {
    reject(Rejection::BadRequest(why))
}

/// What is for the meta group goes there as it is.
fn to_meta(kind: Kind, payload: Bytes) -> (Target, Kind, Bytes, Asked) {
    (Target::Group(GroupId::META), kind, payload, Asked::Meta)
}

fn to_kv(slice: Slice<'_>) -> kv::Slice<'_> {
    kv::Slice(slice.0)
}

fn key_of<'a>(operation: &Operation<'a>) -> Slice<'a> {
    match *operation {
        Operation::Put(key, _) | Operation::Delete(key) => key,
    }
}

fn operation<'a>(operation: &Operation<'a>) -> kv::Operation<'a> {
    match *operation {
        Operation::Put(key, value) => kv::Operation::Put(to_kv(key), to_kv(value)),
        Operation::Delete(key) => kv::Operation::Delete(to_kv(key)),
    }
}

/// A write's key to route by, and its command; None: there is nothing to write.
fn command<'a>(request: &Request<'a>) -> Option<(Slice<'a>, Command<'a>, Asked)> {
    Some(match request {
        Request::Put { key, value } => (
            *key,
            Command::Put {
                key: to_kv(*key),
                value: to_kv(*value),
            },
            Asked::Put,
        ),
        Request::Delete { key } => (
            *key,
            Command::Delete {
                keys: vec![to_kv(*key)],
            },
            Asked::Delete,
        ),
        Request::Cas { key, expect, value } => (*key, compare_and_set(*key, *expect, *value), Asked::Cas),
        Request::Batch { operations } => {
            let key = key_of(operations.first()?);
            let operations = operations.iter().map(operation).collect();
            (key, Command::Batch { operations }, Asked::Batch)
        }
        Request::Ping
        | Request::Status
        | Request::RangeLs
        | Request::NodeLs
        | Request::Routes { .. }
        | Request::ReplicaShow { .. }
        | Request::RangeLoads
        | Request::Audits
        | Request::Clock
        | Request::Clocks
        | Request::Picture
        | Request::Inquire { .. }
        | Request::Once { .. }
        | Request::Meta { .. }
        | Request::MetaOrder { .. }
        | Request::Init
        | Request::Join { .. }
        | Request::Get { .. }
        | Request::Scan { .. }
        | Request::RangeSplit(_) => return None,
    })
}

fn once(mark: Mark, command: &Command<'_>) -> Bytes {
    let Mark {
        client,
        number,
        expires,
    } = mark;
    let mark = kv::Mark {
        client,
        number,
        expires,
    };
    let command = command.encode();
    Command::Once {
        mark,
        command: kv::Slice(&command),
    }
    .encode()
}

fn compare_and_set<'a>(key: Slice<'a>, expect: Expect<'a>, value: Option<Slice<'a>>) -> Command<'a> {
    let expect = match expect {
        Expect::Absent => kv::Expect::Absent,
        Expect::Present => kv::Expect::Present,
        Expect::Version(version) => kv::Expect::Version(version),
        Expect::Value(value) => kv::Expect::Value(to_kv(value)),
    };
    Command::CompareAndSet {
        key: to_kv(key),
        expect,
        value: value.map(to_kv),
        lifetime: Lifetime::Forever,
    }
}

/// The response to a request that had this outcome.
fn encode(asked: &Asked, outcome: Outcome) -> Bytes {
    let rejection = match outcome {
        Outcome::Answered(bytes) if matches!(asked, Asked::Meta) => {
            return Response::Meta(Slice(&bytes)).encode();
        }
        Outcome::Answered(bytes) => match Answer::decode(bytes) {
            Some(answer) => return answered(asked, &answer),
            // The entry was applied by a version that answers otherwise.
            None => Rejection::Unknown,
        },
        Outcome::Refused(refusal) => refused(refusal),
        Outcome::Unknown => Rejection::Unknown,
    };
    Response::Rejected(rejection).encode()
}

/// What a client is told of a refusal.
pub(crate) fn refused(refusal: Refusal) -> Rejection {
    Rejection::Refused(match refusal {
        Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::NotVoter | Refusal::Change(_) => {
            Reason::NoLeader
        }
        Refusal::Overloaded => Reason::Overloaded,
        Refusal::NoSpace => Reason::NoSpace,
        Refusal::Stopping => Reason::Stopping,
        Refusal::TooLarge => return Rejection::BadRequest("too large for one log entry".to_string()),
    })
}

fn answered(asked: &Asked, answer: &Answer) -> Bytes {
    let response = match (asked, answer) {
        (Asked::Get, Answer::Nil) => Response::Value(None),
        (Asked::Get, Answer::Record(record)) => Response::Value(Some(Versioned {
            value: Slice(&record.value),
            version: record.version,
        })),
        (Asked::Put | Asked::Batch, Answer::Done) => Response::Done,
        (Asked::Delete, Answer::Integer(count)) => Response::Deleted(*count > 0),
        (Asked::Cas, Answer::Integer(version)) => Response::Swapped(version.cast_unsigned()),
        (Asked::Cas, Answer::Mismatch { version }) => Response::Mismatch(*version),
        (Asked::Scan, Answer::Page(page)) => page_of(page),
        (_, Answer::Failed(Failure::WrongRange)) => Response::Rejected(Rejection::Refused(Reason::Moved)),
        (_, Answer::Failed(Failure::Expired)) => Response::Rejected(Rejection::Refused(Reason::TimedOut)),
        (_, Answer::Failed(failure)) => Response::Rejected(Rejection::BadRequest(failure.to_string())),
        (_, other) => {
            tracing::error!(?other, "the state machine answered another question");
            Response::Rejected(Rejection::Unknown)
        }
    };
    response.encode()
}

fn page_of(page: &kv::answer::Page) -> Response<'_> {
    let rows = page.rows.iter().map(|(key, value)| Row {
        key: Slice(key),
        value: value.as_deref().map(Slice),
    });
    Response::Page {
        rows: rows.collect(),
        next: page.next.as_deref().map(Slice),
    }
}

#[cfg(test)]
mod tests;
