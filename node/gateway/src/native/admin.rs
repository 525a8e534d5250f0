//! Serves the native requests that inspect or manage the cluster, and those for spans of keys.
//!
//! Most of them go to an [`Admin`], which the server implements. The requests for the meta group go to the service.

use super::attribution::attribute;
use super::borders;
use super::checked_reply::{CheckedReply, Reply};
use super::rejection::bad_request;
use super::session::Principal;
use super::usage::InFlightGuard;
use bytes::Bytes;
use flotilla_access::Actor;
use flotilla_client::internal::protocol::spans::SpanRequest;
use flotilla_client::internal::protocol::{
    Action, AuditRow, ClockRow, LoadRow, NodeRow, Request, Response, Routes, SplitOrder, Status, UNSUPPORTED,
};
use flotilla_meta as meta;
use flotilla_router::service::{self, Kind, Target};
use multiraft::{GroupId, NodeId};
use std::sync::Arc;
use std::time::Duration;

/// Handles the requests that inspect or manage the cluster. The methods are called on network threads, so
/// they must not block.
pub trait Admin: Send + Sync {
    /// Returns the current time in milliseconds since 1970.
    fn clock(&self) -> u64;
    /// Returns a summary of the cluster's status.
    fn status(&self) -> Status;
    /// Lists all ranges in key order. `done` is called exactly once, from any thread.
    fn ranges(self: Arc<Self>, done: ResponseCallback);
    /// Returns the routing information that clients need to find leaders. It includes the ranges only if
    /// `with_ranges` is set.
    fn routes(&self, with_ranges: bool) -> Routes;
    /// Returns all nodes, sorted by ID.
    fn nodes(&self) -> Vec<NodeRow>;
    /// Passes a description of this node's replica of `range` to `done`.
    fn replica(self: Arc<Self>, range: GroupId, done: ResponseCallback);
    /// Returns the load of each range that this node leads.
    fn loads(&self) -> Vec<LoadRow>;
    /// Returns the result of the latest audit of each range on this node.
    fn audits(&self) -> Vec<AuditRow>;
    /// Returns a comparison of the nodes' wall clocks.
    fn clocks(&self) -> Vec<ClockRow>;
    /// Passes the encoded cluster state, on which the placement of replicas and leaders is based, to `done`.
    fn cluster_state(&self, done: ResponseCallback);
    /// Sends the encoded `question` to all nodes if `principal` may ask it, and passes their answers to `done`.
    fn inquire(self: Arc<Self>, principal: Arc<Principal>, question: Bytes, done: ResponseCallback);
    /// Handles a node's request to join the cluster. `caller` is the node ID in the sender's certificate, if
    /// it has one.
    fn receive(&self, caller: Option<NodeId>, newcomer: Bytes, done: ResponseCallback);
    /// Splits ranges as `order` specifies, and reports the result to `done` within `timeout`.
    fn split(self: Arc<Self>, actor: &Actor, order: SplitOrder, timeout: Duration, done: ResponseCallback);
    /// Serves a request for a span of keys, and passes the encoded response to `done`.
    fn span(
        self: Arc<Self>,
        principal: &Principal,
        request: SpanRequest,
        timeout: Duration,
        done: Box<dyn FnOnce(Bytes) + Send>,
    );
}

/// A callback that receives the response to an asynchronous request.
pub type ResponseCallback = Box<dyn FnOnce(Response<'static>) + Send>;

/// Returns the request to the meta group if `action` is one. `action` borrows from `payload`.
pub(super) fn meta_request(
    principal: &Principal,
    action: &Action<'_>,
    payload: &Bytes,
    timeout: Duration,
) -> Option<service::Request> {
    let (kind, payload) = match action {
        Action::Request(Request::Meta { query }) => (Kind::Read, payload.slice_ref(query.0)),
        Action::Request(Request::MetaOrder { command }) => {
            let command = meta::Command::decode(command.0).ok()?;
            (Kind::Write, attribute(command, &principal.actor.user).encode())
        }
        _ => return None,
    };
    let target = Target::Group(GroupId::META);
    Some(service::Request::new(target, kind, payload, timeout))
}

/// Passes a permitted and valid request to `admin`, which sends the response through `reply`. `action` borrows from
/// the request in `reply`.
pub(super) fn serve<R: Reply>(
    admin: Arc<dyn Admin>,
    principal: &Arc<Principal>,
    action: Action<'_>,
    timeout: Duration,
    reply: CheckedReply<R>,
) {
    let payload = reply.request.clone();
    let caller = reply.session.node();
    let in_flight = InFlightGuard::new(&reply.usage, payload.len());
    let send = move |response: Bytes| {
        drop(in_flight);
        reply.send(response);
    };
    let request = match action {
        Action::Request(request) => request,
        Action::Span(request) => return admin.span(principal, request, timeout, Box::new(send)),
        _ => return send(Response::Rejected(bad_request(UNSUPPORTED)).encode()),
    };
    let names = principal.key_names();
    let done: ResponseCallback = Box::new(move |mut response| {
        borders::hide(&names, &mut response);
        send(response.encode());
    });
    match request {
        Request::Ping => done(Response::Done),
        Request::Status => done(Response::Status(admin.status())),
        Request::RangeLs => admin.ranges(done),
        Request::NodeLs => done(Response::Nodes(admin.nodes())),
        Request::ReplicaShow { range } => admin.replica(GroupId(range), done),
        Request::RangeSplit(split) => admin.split(&principal.actor, split, timeout, done),
        Request::Routes { with_ranges } => {
            let routes = borders::visible_routes(principal, admin.routes(with_ranges));
            done(Response::Routes(routes));
        }
        Request::RangeLoads => done(Response::Loads(admin.loads())),
        Request::Audits => done(Response::Audits(admin.audits())),
        Request::Clock => done(Response::Clock(admin.clock())),
        Request::Clocks => done(Response::Clocks(admin.clocks())),
        Request::Init => done(Response::Founded(false)),
        Request::Join { newcomer } => admin.receive(caller, payload.slice_ref(newcomer.0), done),
        Request::Picture => admin.cluster_state(done),
        Request::Inquire { question } => {
            admin.inquire(principal.clone(), payload.slice_ref(question.0), done)
        }
        _ => done(Response::Rejected(bad_request(UNSUPPORTED))),
    }
}
