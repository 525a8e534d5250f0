//! The calls with which the command line and the nodes inspect and manage a cluster.

use super::protocol::{
    AuditRow, ClockRow, LoadRow, NodeRow, RangeRow, ReplicaRow, Request, Response, Routes, Slice, SplitOrder,
    SplitReport, Status,
};
use crate::client::{Client, keep_slice, unexpected};
use crate::error::Error;
use bytes::Bytes;

/// Sends a request, and returns the field of the variant of `Response` that answers it.
macro_rules! call {
    ($client:expr, $request:expr, $variant:path) => {
        $client
            .call($request, |_, response| match response {
                $variant(field) => Ok(field),
                other => unexpected(&other),
            })
            .await
    };
}

/// Returns the meta group's answer in `response`, which borrows from `payload`.
fn meta_answer(payload: &Bytes, response: Response<'_>) -> Result<Bytes, Error> {
    match response {
        Response::Meta(answer) => Ok(keep_slice(payload, answer)),
        other => unexpected(&other),
    }
}

#[doc(hidden)]
impl Client {
    /// Returns a summary of the cluster, as the connected node sees it.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn status(&self) -> Result<Status, Error> {
        call!(self, Request::Status, Response::Status)
    }

    /// Returns all ranges in key order, as the connected node sees them.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn ranges(&self) -> Result<Vec<RangeRow>, Error> {
        call!(self, Request::RangeLs, Response::Ranges)
    }

    /// Returns all nodes in ID order, as the connected node sees them.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, Error> {
        call!(self, Request::NodeLs, Response::Nodes)
    }

    /// Returns the status of the connected node's replica of `range`, or `None` if it has none.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn replica(&self, range: u64) -> Result<Option<ReplicaRow>, Error> {
        call!(self, Request::ReplicaShow { range }, Response::Replica)
    }

    /// Returns the size and load of each range that the connected node leads.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn loads(&self) -> Result<Vec<LoadRow>, Error> {
        call!(self, Request::RangeLoads, Response::Loads)
    }

    /// Returns the result of the latest audit (consistency check) of each replica on the connected node.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn audits(&self) -> Result<Vec<AuditRow>, Error> {
        call!(self, Request::Audits, Response::Audits)
    }

    /// Returns the offsets between the nodes' wall clocks, as measured by the connected node.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn clocks(&self) -> Result<Vec<ClockRow>, Error> {
        call!(self, Request::Clocks, Response::Clocks)
    }

    /// Sends a query to the meta group, and returns its response. Both use an internal encoding of the
    /// `flotilla` binary.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn meta(&self, query: &[u8]) -> Result<Bytes, Error> {
        self.call(Request::Meta { query: Slice(query) }, meta_answer)
            .await
    }

    /// Returns the cluster state that the connected node uses to place replicas and leaders, in an internal
    /// encoding of the `flotilla` binary.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn picture(&self) -> Result<Vec<u8>, Error> {
        call!(self, Request::Picture, Response::Picture)
    }

    /// Asks the connected node to send `question` to all nodes, and returns their responses. Both use an
    /// internal encoding of the `flotilla` binary.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request, cannot be reached, or does not respond in time.
    pub async fn inquire(&self, question: &[u8]) -> Result<Vec<u8>, Error> {
        let question = Slice(question);
        call!(self, Request::Inquire { question }, Response::Inquired)
    }

    /// Sends an administrative command to the meta group, and returns its response. Both use an internal
    /// encoding of the `flotilla` binary.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the request may have taken effect, for example because its response was
    /// lost. Otherwise fails if the request was rejected or could not be sent.
    pub async fn admin_request(&self, command: &[u8]) -> Result<Bytes, Error> {
        let command = Slice(command);
        self.call(Request::MetaOrder { command }, meta_answer).await
    }

    /// Creates a new cluster on the connected node. Returns `false`, and changes nothing, if the node already
    /// belongs to a cluster.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the request may have taken effect, for example because its response was
    /// lost. Otherwise fails if the request was rejected or could not be sent.
    pub async fn init(&self) -> Result<bool, Error> {
        call!(self, Request::Init, Response::Founded)
    }

    /// Asks the cluster to admit the node whose certificate this client uses, and returns the response. Both
    /// `newcomer` and the response use an internal encoding of the `flotilla` binary.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the request may have taken effect, for example because its response was
    /// lost. Otherwise fails if the request was rejected or could not be sent.
    pub async fn join(&self, newcomer: &[u8]) -> Result<Bytes, Error> {
        let newcomer = Slice(newcomer);
        call!(self, Request::Join { newcomer }, Response::Received).map(Bytes::from)
    }

    /// Splits ranges as `order` specifies, and returns the ranges before and after.
    ///
    /// # Errors
    ///
    /// Fails if the node rejects the request or does not respond in time. Splits that completed before the
    /// error remain, and it is safe to repeat the request.
    pub async fn split(&self, order: &SplitOrder) -> Result<SplitReport, Error> {
        call!(self, Request::RangeSplit(order.clone()), Response::Split)
    }

    /// Returns the connected node's ID and, if `with_ranges` is set, its view of each range's leader.
    pub(crate) async fn routes(&self, with_ranges: bool) -> Result<Routes, Error> {
        call!(self, Request::Routes { with_ranges }, Response::Routes)
    }
}
