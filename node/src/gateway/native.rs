//! The server side of the native protocol.
//!
//! The gateway decodes a request and submits it to the `Service`. The thread that delivers the outcome also
//! sends the response, so there is no task per request and no state per connection. Admin requests go to an
//! `Admin` instead. The service handles routing, retries and timeouts, and transport-quic handles framing and
//! TLS.
//!
//! Each response uses the protocol version of its request. A client that cannot skip unknown fields therefore
//! never receives one.

mod answers;
mod commands;

use crate::options::RequestLimits;
use crate::service::top::Top;
use crate::service::{self, Caller, Kind, Service, Source, Target};
use crate::{kv, meta};
use bytes::Bytes;
use commands::{Asked, Body};
use flotilla_client::limits::{BATCH_OPERATIONS_MAX, TTL_MS_MAX};
use flotilla_client::protocol::{
    AuditRow, Call, ClockRow, LoadRow, NodeRow, Operation, Rejection, Request, Response, Routes, Slice,
    SplitOrder, Status, UNSUPPORTED, Unreadable, Version,
};
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, Ticket};
use slab::Slab;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use transport_quic::{CertifiedName, ClientSink};

/// Handles the requests that inspect or manage the cluster. The methods are called on network threads, so
/// they must not block.
pub trait Admin: Send + Sync {
    /// Returns the current time in milliseconds since 1970.
    fn clock(&self) -> u64;
    /// Returns a summary of the cluster's status.
    fn status(&self) -> Status;
    /// Lists all ranges in key order. `done` is called exactly once, from any thread.
    fn ranges(&self, done: Done);
    /// Returns the routing information that clients need to find leaders. It includes the ranges only if
    /// `with_ranges` is set.
    fn routes(&self, with_ranges: bool) -> Routes;
    /// Returns all nodes, sorted by ID.
    fn nodes(&self) -> Vec<NodeRow>;
    /// Passes a description of this node's replica of `range` to `done`.
    fn replica(&self, range: GroupId, done: Done);
    /// Returns the load of each range that this node leads.
    fn loads(&self) -> Vec<LoadRow>;
    /// Returns the result of the latest audit of each range on this node.
    fn audits(&self) -> Vec<AuditRow>;
    /// Returns a comparison of the nodes' wall clocks.
    fn clocks(&self) -> Vec<ClockRow>;
    /// Passes the encoded cluster state, on which the placement of replicas and leaders is based, to `done`.
    fn cluster_state(&self, client: Option<SocketAddr>, done: Done);
    /// Validates an admin request that an older client sent without a precondition, adds the precondition,
    /// and submits the request to the meta group.
    fn order(
        self: Arc<Self>,
        client: Option<SocketAddr>,
        command: meta::Command,
        timeout: Duration,
        done: Ordered,
    );
    /// Sends the encoded `question` to all nodes, and passes their answers to `done`.
    fn inquire(self: Arc<Self>, question: Bytes, done: Done);
    /// Handles a node's request to join the cluster. `caller` is the node ID in the sender's certificate, if
    /// it has one.
    fn receive(&self, caller: Option<NodeId>, newcomer: Bytes, done: Done);
    /// Splits ranges as `order` specifies, and reports the result to `done` within `timeout`.
    fn split(&self, order: SplitOrder, timeout: Duration, done: Done);
}

/// A callback that receives the response to an asynchronous request.
pub type Done = Box<dyn FnOnce(Response<'static>) + Send>;

/// A callback that receives the outcome of an admin request to the meta group.
pub type Ordered = Box<dyn FnOnce(Outcome) + Send>;

/// A handle for sending the response to one request. If it is dropped without a response, the client sees an
/// unknown outcome.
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
    version: Version,
}

/// A request to submit to the service, or an `Aside` if the request is handled in another way.
type Prepared = Result<(service::Request, Asked), Aside>;

/// The action for a request that is not submitted directly to the service.
enum Aside {
    /// Send this response immediately.
    Answer(Box<Response<'static>>),
    /// List the ranges, which requires a query to this node's workers.
    Ranges,
    /// Query a worker for its replica of this range.
    Replica(GroupId),
    /// Read the cluster state from the meta group.
    Picture,
    /// Validate an admin request on this node before it is submitted to the meta group.
    Order(Box<meta::Command>, Duration),
    /// Send this question to all nodes.
    Inquire(Bytes),
    /// Ask the meta group to admit a new node.
    Join(Bytes),
    /// Split ranges within the given timeout.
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
    /// Creates the gateway. `limits` restricts the sizes of keys and values. The timeout is not taken from
    /// `limits`, because each request carries its own.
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

    /// Handles one request without blocking. `caller` is the sender's node ID if it presented a node
    /// certificate.
    pub fn call(&self, caller: Option<NodeId>, client: Option<Arc<dyn Caller>>, payload: &Bytes, reply: R) {
        let version = Version::of(payload);
        match self.0.prepare(payload) {
            Ok((request, asked)) => {
                if let (Target::Key(key), Some(client), Some(_)) =
                    (&request.target, &client, self.0.top.draw())
                {
                    self.0.top.note(key, request.kind == Kind::Write, client.clone());
                }
                let (command, sink) = (asked.name(), self.0.clone());
                let number = self.0.lock().insert(Waiting {
                    reply,
                    asked,
                    version,
                }) as u64;
                self.0
                    .service
                    .submit_for(Source { command, client }, request, Ticket { sink, number });
            }
            Err(aside) => {
                let address = client.map(|client| client.address());
                self.answer_aside((caller, address), aside, version, reply);
            }
        }
    }

    fn answer_aside(
        &self,
        (caller, client): (Option<NodeId>, Option<SocketAddr>),
        aside: Aside,
        version: Version,
        reply: R,
    ) {
        let admin = &self.0.admin;
        let done = |reply: R| -> Done { Box::new(move |response| reply.send(response.encode_in(version))) };
        match aside {
            Aside::Answer(response) => reply.send(response.encode_in(version)),
            Aside::Ranges => admin.ranges(done(reply)),
            Aside::Replica(range) => admin.replica(range, done(reply)),
            Aside::Picture => admin.cluster_state(client, done(reply)),
            Aside::Order(command, timeout) => {
                let done = move |outcome| reply.send(answers::encode(&Asked::Meta, outcome, version));
                admin.clone().order(client, *command, timeout, Box::new(done));
            }
            Aside::Inquire(question) => admin.clone().inquire(question, done(reply)),
            Aside::Join(newcomer) => admin.receive(caller, newcomer, done(reply)),
            Aside::Split(order, timeout) => admin.split(order, timeout, done(reply)),
        }
    }

    /// Returns the number of requests that were submitted to the service and have no outcome yet.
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
        Native::call(
            self,
            caller,
            Some(Arc::new(NativeClient(client.clone()))),
            &payload,
            reply,
        );
    }
}

/// Names a native client in the slow log and in the table of hot keys.
struct NativeClient(Arc<transport_quic::Client>);

impl Caller for NativeClient {
    fn address(&self) -> SocketAddr {
        self.0.address
    }

    fn name(&self) -> String {
        self.0.name.to_string()
    }
}

impl<R: Reply> AnswerSink for Inner<R> {
    fn answer(&self, number: u64, outcome: Outcome) {
        let waiting = self.lock().try_remove(number as usize);
        let waiting = waiting.expect("a ticket is answered once");
        waiting
            .reply
            .send(answers::encode(&waiting.asked, outcome, waiting.version));
    }
}

impl<R> Inner<R> {
    fn lock(&self) -> MutexGuard<'_, Slab<Waiting<R>>> {
        self.waiting
            .lock()
            .expect("nothing panics while it holds the slab")
    }

    fn prepare(&self, payload: &Bytes) -> Prepared {
        let call = Call::read(payload).map_err(unreadable)?;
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
            Request::MetaOrder { command } => match meta::Command::decode(command.0) {
                Ok(order) if order.needs_condition() => {
                    return Err(Aside::Order(Box::new(order), timeout_of(&call)));
                }
                _ => to_meta(Kind::Write, payload.slice_ref(command.0)),
            },
            data => {
                let Some((key, body, asked)) = self.body(data)? else {
                    return at_once(of_no_keys(data));
                };
                let kind = if data.is_write() { Kind::Write } else { Kind::Read };
                (Target::Key(payload.slice_ref(key.0)), kind, body, asked)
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

    /// Returns the routing key and the encoded command or query for a data request, or `None` if the request
    /// names no key.
    fn body<'a>(&self, request: &Request<'a>) -> Result<Option<Body<'a>>, Box<Response<'static>>> {
        let Request::Once { mark, write } = request else {
            return Ok(commands::body(request));
        };
        let write = Request::read_once(*write).map_err(unreadable)?;
        self.check(&write)?;
        Ok(commands::body(&write).map(|(key, command, asked)| (key, commands::once(*mark, &command), asked)))
    }

    /// Rejects a request that exceeds a limit, has an invalid argument, or combines keys that do not share a
    /// tag.
    fn check(&self, request: &Request<'_>) -> Result<(), Box<Response<'static>>> {
        match request {
            Request::Get { key } | Request::Delete { key } | Request::Ttl { key } => self.check_sizes(*key, None),
            Request::Put { key, value } => self.check_sizes(*key, Some(*value)),
            Request::Cas { key, value, .. } => self.check_sizes(*key, *value),
            Request::PutWithTtl { key, value, ttl_ms } | Request::CasWithTtl { key, value, ttl_ms, .. } => {
                self.check_sizes(*key, Some(*value))?;
                check_ttl(Some(*ttl_ms), 1)
            }
            Request::Increment { key, ttl_ms, .. } => {
                self.check_sizes(*key, None)?;
                check_ttl(*ttl_ms, 1)
            }
            Request::Expire { key, ttl_ms } => {
                self.check_sizes(*key, None)?;
                check_ttl(*ttl_ms, 0)
            }
            Request::Batch { operations } => self.check_together(operations.iter().map(parts_of)),
            Request::GetMany { keys } | Request::DeleteMany { keys } => {
                self.check_together(keys.iter().map(|key| (*key, None)))
            }
            Request::Scan {
                start, end, limit, ..
            } => {
                self.check_sizes(*start, None)?;
                self.check_sizes(end.unwrap_or_default(), None)?;
                if *limit == 0 {
                    Err(bad_request("the limit of a scan must be at least 1".to_string()))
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
            | Request::Once { .. } // `body` checks the inner write after decoding it.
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

    /// Checks that a client may send `command` to the meta group. The command must be an admin request that
    /// all nodes support. Commands with which nodes report their own state are rejected.
    fn check_order(&self, command: &[u8]) -> Result<(), Box<Response<'static>>> {
        match meta::Command::decode(command) {
            Err(_) => Err(bad_request(
                "the node cannot decode this admin request: check that the client and the node run the same \
                 version"
                    .to_owned(),
            )),
            Ok(command) if !command.is_order() => Err(bad_request(
                "only nodes can send this command to the meta group".to_owned(),
            )),
            Ok(command) if command.feature_level() > 0 && !self.service.allows(command.feature_level()) => {
                Err(bad_request(meta::Failed::Outdated.to_string()))
            }
            Ok(_) => Ok(()),
        }
    }

    /// Checks the number and the sizes of a request's keys and values. The keys must also share a tag, so
    /// that they are in one range wherever ranges are split.
    fn check_together<'a>(
        &self,
        pairs: impl ExactSizeIterator<Item = (Slice<'a>, Option<Slice<'a>>)>,
    ) -> Result<(), Box<Response<'static>>> {
        if pairs.len() > BATCH_OPERATIONS_MAX {
            return Err(bad_request(format!(
                "more than {BATCH_OPERATIONS_MAX} keys in one request"
            )));
        }
        let mut first = None;
        for (key, value) in pairs {
            self.check_sizes(key, value)?;
            if !kv::tag::together(first.get_or_insert(key).0, key.0) {
                return Err(reject(Rejection::CrossRange));
            }
        }
        Ok(())
    }
}

fn check_ttl(ttl_ms: Option<u64>, least: u64) -> Result<(), Box<Response<'static>>> {
    match ttl_ms {
        Some(ttl_ms) if !(least..=TTL_MS_MAX).contains(&ttl_ms) => Err(bad_request(format!(
            "the time to live must be between {least} ms and 1,000 years, but is {ttl_ms} ms"
        ))),
        _ => Ok(()),
    }
}

fn parts_of<'a>(operation: &Operation<'a>) -> (Slice<'a>, Option<Slice<'a>>) {
    match *operation {
        Operation::Put(key, value) => (key, Some(value)),
        Operation::Delete(key) => (key, None),
    }
}

/// Returns the response to a multi-key request whose list of keys is empty.
fn of_no_keys(request: &Request<'_>) -> Response<'static> {
    match request {
        Request::GetMany { .. } => Response::Values(Vec::new()),
        Request::DeleteMany { .. } => Response::Integer(0),
        Request::Once { write, .. } => {
            Request::read_once(*write).map_or(Response::Done, |write| of_no_keys(&write))
        }
        _ => Response::Done,
    }
}

fn unreadable(why: Unreadable) -> Box<Response<'static>> {
    bad_request(match why {
        Unreadable::Newer { .. } => format!("{UNSUPPORTED} ({why})"),
        _ => why.to_string(),
    })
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

/// Returns the routing for a request to the meta group, whose payload is forwarded unchanged.
fn to_meta(kind: Kind, payload: Bytes) -> (Target, Kind, Bytes, Asked) {
    (Target::Group(GroupId::META), kind, payload, Asked::Meta)
}

#[cfg(test)]
mod tests;
