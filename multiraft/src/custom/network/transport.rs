//! Defines [`Transport`], the trait that a program implements to use its own network.

use crate::parts::Cause;
use crate::types::NodeId;
use bytes::Bytes;
use std::pin::Pin;
use std::sync::Arc;

/// A way to send one request to another node and get its response, such as an HTTP POST or a unary gRPC call.
///
/// The server on the other node passes the request to [`Endpoint::receive`](super::Endpoint::receive), and
/// returns the result as the response. A request may fail, hang, overtake another one or arrive more than
/// once. Requests must run concurrently, because the receiver holds some of them for half a second.
///
/// **Authentication and encryption are the transport's job.** Any program that can reach an endpoint can
/// claim to be a node, and can then read and change all replicated data.
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` to node `to` at `address`, and returns the response. Neither is larger than
    /// [`REQUEST_BYTES_MAX`](super::REQUEST_BYTES_MAX).
    ///
    /// The future runs on a Tokio runtime that the network owns, with I/O and timers enabled. It must not
    /// block. It needs no timeout, and may be dropped at any time.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no response, whether or not the request has arrived.
    fn send(
        &self,
        to: NodeId,
        address: &str,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, Cause>> + Send;
}

type SendFuture = Pin<Box<dyn Future<Output = Result<Bytes, Cause>> + Send>>;

/// A [`Transport`] whose type is erased, and whose futures can be spawned.
pub(super) type AnyTransport = Arc<dyn Fn(NodeId, Arc<str>, Bytes) -> SendFuture + Send + Sync>;

pub(super) fn erase(transport: impl Transport) -> AnyTransport {
    let transport = Arc::new(transport);
    Arc::new(move |to, address, request| {
        let transport = Arc::clone(&transport);
        Box::pin(async move { transport.send(to, &address, request).await })
    })
}
