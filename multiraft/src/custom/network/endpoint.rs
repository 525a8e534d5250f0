//! Defines [`Endpoint`], which moves a request from the program's server to the network's runtime.

use super::server::Server;
use super::wire::{Request, Response};
use crate::types::NodeId;
use bytes::Bytes;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use tokio::runtime::Handle;

/// The receiving end of a [`CustomNetwork`](super::CustomNetwork), to which your server passes each request.
///
/// It is cheap to clone, and its futures work on any executor. It refuses all requests before its node has
/// started and after it has stopped. A node that is started again has a new network and a new endpoint.
#[derive(Clone)]
pub struct Endpoint {
    /// The reference to the server is weak, so that an endpoint does not keep its node's disk open.
    target: Arc<OnceLock<(Handle, Weak<Server>)>>,
}

impl Endpoint {
    pub(super) fn new() -> Endpoint {
        Endpoint {
            target: Arc::default(),
        }
    }

    pub(super) fn attach(&self, runtime: Handle, server: &Arc<Server>) {
        self.target.get_or_init(|| (runtime, Arc::downgrade(server)));
    }

    /// Handles `request`, and returns the response that the server must send back. An invalid request gets a
    /// response too. The future may be dropped at any time.
    ///
    /// This trusts the node ID in the request. Use [`Endpoint::receive_from`] if the server knows the sender.
    pub async fn receive(&self, request: Bytes) -> Bytes {
        self.respond(None, request).await
    }

    /// Handles `request` from `sender`, whose identity the transport has authenticated, and returns the
    /// response. Refuses a request that claims to come from another node.
    pub async fn receive_from(&self, sender: NodeId, request: Bytes) -> Bytes {
        self.respond(Some(sender), request).await
    }

    async fn respond(&self, sender: Option<NodeId>, request: Bytes) -> Bytes {
        let request = match Request::decode(request) {
            Ok(request) => request,
            Err(why) => return Response::refused(format!("invalid request: {why}")).encode(0),
        };
        let id = request.id;
        let response = self.serve(sender, request).await;
        response
            .unwrap_or_else(|| Response::refused("the node is not running"))
            .encode(id)
    }

    async fn serve(&self, sender: Option<NodeId>, request: Request) -> Option<Response> {
        let (runtime, server) = self.target.get()?;
        let server = Weak::clone(server);
        let task = runtime.spawn(async move { Some(server.upgrade()?.serve(sender, request).await) });
        task.await.ok()?
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").finish_non_exhaustive()
    }
}
