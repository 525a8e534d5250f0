//! An in-memory network for tests.
//!
//! Frames are passed directly to the callback of the receiving node, and each bulk stream runs on its own
//! thread. In a deterministic test, both are delivered by tasks after a random latency. Tests can cut links
//! and interrupt bulk streams.

use crate::bulk::{
    BULK_HEADER_BYTES_MAX, BULK_PIECE_BYTES_MAX, Bulk, BulkHandle, BulkOutcome, BulkReceiver, BulkSink,
    BulkSource, refuse_bulk,
};
#[cfg(feature = "node")]
use crate::host::simulated;
use crate::network::{Outgoing, RaftNetwork};
use crate::parts::{Answer, Arrivals, Caller};
use crate::types::NodeId;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The nodes that were started on a `MemNetwork`, and the links between them.
#[derive(Default)]
pub(super) struct Links {
    /// All nodes that were ever started. The value is `None` for a node that has stopped.
    pub(super) nodes: BTreeMap<NodeId, Option<RunningNetwork>>,
    /// The links that are up. Each link is stored once per direction.
    pub(super) up: BTreeSet<(NodeId, NodeId)>,
    /// The calls to each silent node, which are never answered.
    pub(super) held: BTreeMap<NodeId, Vec<Answer>>,
    pub(super) calls: u64,
}

#[derive(Clone)]
pub(super) struct RunningNetwork {
    pub(super) caller: Caller,
    pub(super) arrivals: Arc<dyn Arrivals>,
}

/// A callback that receives a node's incoming frames with their senders. It must not block.
pub type Receive = Arc<dyn Fn(NodeId, Bytes) + Send + Sync>;

/// An in-memory network that connects nodes within one process. It is cheap to clone, and all clones refer to
/// the same network.
#[derive(Clone, Default)]
pub struct MemNetwork {
    receivers: Arc<RwLock<BTreeMap<NodeId, Receive>>>,
    cut: Arc<Mutex<BTreeSet<(NodeId, NodeId)>>>,
    bulk: Arc<RwLock<BTreeMap<NodeId, Arc<dyn BulkSink>>>>,
    fault: Arc<Mutex<Option<BulkFault>>>,
    pub(super) links: Arc<Mutex<Links>>,
}

/// A failure to inject into the next bulk stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkFault {
    /// The connection is lost after the given number of bytes.
    LostAfter(usize),
    /// The connection is lost after the last byte, before the response reaches the sender.
    AnswerLost,
}

/// One node's endpoint on a [`MemNetwork`], through which it sends frames and bulk streams.
#[derive(Clone, Debug)]
pub struct MemLink {
    node: NodeId,
    network: MemNetwork,
}

impl MemNetwork {
    /// Creates a network without nodes.
    pub fn new() -> MemNetwork {
        MemNetwork::default()
    }

    /// Registers `receive` as the callback for frames sent to `node`.
    pub fn listen(&self, node: NodeId, receive: Receive) {
        let mut receivers = self.receivers.write();
        receivers.insert(node, receive);
    }

    /// Registers `sink` as the receiver of bulk streams sent to `node`.
    pub fn take_bulk(&self, node: NodeId, sink: Arc<dyn BulkSink>) {
        let mut sinks = self.bulk.write();
        sinks.insert(node, sink);
    }

    /// Makes the next bulk stream fail with `fault`.
    pub fn break_bulk(&self, fault: BulkFault) {
        *self.fault.lock() = Some(fault);
    }

    pub(super) fn is_cut(&self, way: (NodeId, NodeId)) -> bool {
        let cut = self.cut.lock();
        cut.contains(&way)
    }

    /// Removes the frame callback of `node`, so that frames sent to it are dropped.
    pub fn leave(&self, node: NodeId) {
        let mut receivers = self.receivers.write();
        receivers.remove(&node);
    }

    /// Returns the endpoint through which `node` sends.
    pub fn link(&self, node: NodeId) -> MemLink {
        MemLink {
            node,
            network: self.clone(),
        }
    }

    /// Cuts or restores the path from node `from` to node `to`. The opposite direction is not affected.
    pub fn set_cut(&self, from: NodeId, to: NodeId, is_cut: bool) {
        let mut cut = self.cut.lock();
        if is_cut {
            cut.insert((from, to));
        } else {
            cut.remove(&(from, to));
        };
    }
}

impl MemLink {
    /// Returns the network to which this endpoint belongs.
    pub fn network(&self) -> &MemNetwork {
        &self.network
    }
}

impl RaftNetwork for MemLink {
    fn send(&self, outgoing: Outgoing) {
        if self.network.is_cut((self.node, outgoing.to)) {
            return;
        }
        let receiver = self.network.receivers.read().get(&outgoing.to).cloned();
        if let Some(receive) = receiver {
            let from = self.node;
            let frame = outgoing.frame.to_bytes();
            with_latency((from, outgoing.to), move || receive(from, frame));
        }
    }

    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        let sink = self.network.bulk.read().get(&bulk.to).cloned();
        let Some(sink) = sink.filter(|_| !self.network.is_cut((self.node, bulk.to))) else {
            return refuse_bulk(bulk, "the node is unreachable");
        };
        if bulk.header.len() > BULK_HEADER_BYTES_MAX {
            return refuse_bulk(bulk, "the header is too long");
        }
        let cancelled = Arc::new(AtomicBool::new(false));
        let carrying = BulkTransfer {
            way: (self.node, bulk.to),
            network: self.network.clone(),
            cancelled: cancelled.clone(),
            fault: self.network.fault.lock().take(),
        };
        let handle = BulkHandle::new(move || cancelled.store(true, Ordering::SeqCst));
        #[cfg(feature = "node")]
        if simulated::is_on() {
            simulated::delay(carrying.way, move || carrying.run(&*sink, bulk));
            return handle;
        }
        std::thread::spawn(move || carrying.run(&*sink, bulk));
        handle
    }
}

/// Calls `deliver` for a message on `path`. That happens at once, except in a deterministic test.
#[cfg_attr(not(feature = "node"), allow(unused_variables))]
pub(super) fn with_latency(path: (NodeId, NodeId), deliver: impl FnOnce() + 'static) {
    #[cfg(feature = "node")]
    if simulated::is_on() {
        return simulated::delay(path, deliver);
    }
    deliver();
}

/// A bulk stream in progress.
struct BulkTransfer {
    way: (NodeId, NodeId),
    network: MemNetwork,
    cancelled: Arc<AtomicBool>,
    fault: Option<BulkFault>,
}

impl BulkTransfer {
    fn run(self, sink: &dyn BulkSink, bulk: Bulk) {
        let Bulk { header, source, .. } = bulk;
        let mut source = source;
        let outcome = match sink.begin(self.way.0, header) {
            Err(words) => BulkOutcome::Refused(words),
            Ok(receiver) => self.carry(&mut *source, receiver).unwrap_or_else(|ended| ended),
        };
        source.ended(outcome);
    }

    /// Passes all pieces from `source` to `receiver` and returns the outcome. The first error drops the
    /// receiver.
    fn carry(
        &self,
        source: &mut dyn BulkSource,
        mut receiver: Box<dyn BulkReceiver>,
    ) -> Result<BulkOutcome, BulkOutcome> {
        let mut carried = 0;
        while let Some(piece) = source.next().map_err(BulkOutcome::Cancelled)? {
            if piece.is_empty() || piece.len() > BULK_PIECE_BYTES_MAX {
                return Err(BulkOutcome::Cancelled("invalid piece size".to_owned()));
            }
            carried += piece.len();
            self.check(carried)?;
            receiver.piece(piece).map_err(BulkOutcome::Refused)?;
        }
        self.check(carried)?;
        let answer = receiver.finish().map_err(BulkOutcome::Refused)?;
        match self.fault {
            Some(BulkFault::AnswerLost) => Err(BulkOutcome::Lost("the answer was lost".to_owned())),
            _ => Ok(BulkOutcome::Taken(answer)),
        }
    }

    fn check(&self, carried: usize) -> Result<(), BulkOutcome> {
        let lost = matches!(self.fault, Some(BulkFault::LostAfter(bytes)) if carried > bytes);
        if self.cancelled.load(Ordering::SeqCst) {
            Err(BulkOutcome::Cancelled("cancelled by the sender".to_owned()))
        } else if lost || self.network.is_cut(self.way) {
            Err(BulkOutcome::Lost("the connection was lost".to_owned()))
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for MemNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemNetwork").finish_non_exhaustive()
    }
}
