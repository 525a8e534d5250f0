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
use flotilla_client::internal::protocol::spans::SpanRequest;
use flotilla_client::internal::protocol::{Action, Request, Response, UNSUPPORTED};
use flotilla_meta as meta;
use flotilla_router::service::{self, Kind, Target};
use multiraft::{GroupId, NodeId};
use std::sync::Arc;
use std::time::Duration;

/// Handles the requests that inspect or manage the cluster. The methods are called on network threads, so
/// they must not block.
pub trait Admin: Send + Sync {
    /// Serves a permitted `request`, and passes the response to `done` exactly once, from any thread. `caller` is the
    /// node ID in the sender's certificate, if it has one. The gateway hides the borders in the response.
    fn serve(
        self: Arc<Self>,
        principal: Arc<Principal>,
        caller: Option<NodeId>,
        request: Request<'_>,
        timeout: Duration,
        done: ResponseCallback,
    );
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
    let caller = reply.session.node();
    let in_flight = InFlightGuard::new(&reply.usage, reply.request.len());
    let send = move |response: Bytes| {
        drop(in_flight);
        reply.send(response);
    };
    match action {
        Action::Request(Request::Ping) => send(Response::Done.encode()),
        Action::Request(Request::Init) => send(Response::Founded(false).encode()),
        Action::Request(request) => {
            let reader = principal.clone();
            let done = Box::new(move |response| send(borders::hide(&reader, response).encode()));
            admin.serve(principal.clone(), caller, request, timeout, done);
        }
        Action::Span(request) => admin.span(principal, request, timeout, Box::new(send)),
        _ => send(Response::Rejected(bad_request(UNSUPPORTED)).encode()),
    }
}
