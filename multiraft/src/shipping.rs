//! Queues the snapshots that one worker sends, and limits how many are sent at a time.
//!
//! The source of each stream runs on the network's threads, and reports the outcome to the worker as an
//! event.

use crate::bulk::{Bulk, BulkHandle, BulkOutcome, BulkSource};
use crate::event::Event;
use crate::inbox::InboxSender;
use crate::network::RaftNetwork;
use crate::snapshot::{Address, Sent, SnapshotEvent, SnapshotFailure, SnapshotReader};
use crate::storage::RaftStorage;
use crate::types::{GroupId, Index, Life, NodeId};
use crate::wire;
use bytes::Bytes;
use raft_core::{OrderId, SnapshotOutcome};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Identifies a snapshot request. It includes the replica instance because each replica numbers its own
/// requests.
type Key = (GroupId, Life, OrderId);

/// A request from raft-core to send a snapshot, with everything that is needed to execute it.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) address: Address,
    pub(crate) life: Life,
    pub(crate) node: NodeId,
    pub(crate) id: OrderId,
    pub(crate) at_least: Index,
}

impl Order {
    fn key(&self) -> Key {
        (self.address.group, self.life, self.id)
    }
}

/// The outgoing snapshots of one worker, both queued and in flight.
#[derive(Debug)]
pub(crate) struct SnapshotSender {
    /// The worker's own inbox, to which streams report their outcome. No snapshot is sent while this is
    /// `None`.
    back: Option<InboxSender>,
    /// The queued requests for each receiving node. Empty queues are removed.
    waiting: BTreeMap<NodeId, VecDeque<Order>>,
    sending: BTreeMap<Key, ActiveShipment>,
    most: usize,
}

#[derive(Debug)]
struct ActiveShipment {
    node: NodeId,
    handle: BulkHandle,
    /// Whether all bytes have been sent. Cancelling the stream after that would only hide its outcome.
    is_out: Arc<AtomicBool>,
}

impl SnapshotSender {
    /// Creates a queue that sends up to `most` snapshots at a time. If all of them go to the same node, one
    /// additional snapshot may go to another node.
    pub(crate) fn new(most: usize) -> SnapshotSender {
        SnapshotSender {
            back: None,
            waiting: BTreeMap::new(),
            sending: BTreeMap::new(),
            most,
        }
    }

    pub(crate) fn connect(&mut self, back: InboxSender) {
        self.back = Some(back);
    }

    pub(crate) fn order(&mut self, order: Order) {
        self.waiting.entry(order.node).or_default().push_back(order);
    }

    /// Cancels a snapshot request. A stream that is in flight still reports its outcome, but a request that
    /// is only queued does not.
    pub(crate) fn cancel(&mut self, group: GroupId, life: Life, id: OrderId) {
        let key = (group, life, id);
        self.waiting.retain(|_, orders| {
            orders.retain(|order| order.key() != key);
            !orders.is_empty()
        });
        if let Some(sending) = self.sending.get(&key)
            && !sending.is_out.load(Ordering::Relaxed)
        {
            sending.handle.cancel();
        }
    }

    /// Cancels all snapshot requests of a replica that was destroyed.
    pub(crate) fn cancel_all(&mut self, group: GroupId, life: Life) {
        let mut ids: Vec<OrderId> = self
            .sending
            .keys()
            .filter(|key| (key.0, key.1) == (group, life))
            .map(|key| key.2)
            .collect();
        let waiting = self
            .waiting
            .values()
            .flatten()
            .filter(|order| order.address.group == group && order.life == life);
        ids.extend(waiting.map(|order| order.id));
        ids.into_iter().for_each(|id| self.cancel(group, life, id));
    }

    /// Returns `true` if a snapshot of `group` is queued, or has not reported its outcome yet.
    pub(crate) fn has_orders(&self, group: GroupId) -> bool {
        let mut waiting = self.waiting.values().flatten();
        self.sending.keys().any(|key| key.0 == group) || waiting.any(|order| order.address.group == group)
    }

    /// Frees the slot of a stream that has reported its outcome.
    pub(crate) fn ended(&mut self, sent: &Sent) {
        self.sending.remove(&(sent.group, sent.life, sent.order));
    }

    /// Returns the number of snapshots that are being sent, and the number that are queued.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.sending.len(), self.waiting.values().map(VecDeque::len).sum())
    }

    /// Takes the next request that may start, for the node with the fewest streams in flight. If one node
    /// occupies all slots, another node gets an extra slot, because a node whose disk hangs holds its streams
    /// until they time out.
    fn next(&mut self) -> Option<Order> {
        let sent_to = |node: &NodeId| self.sending.values().filter(|it| it.node == *node).count();
        let node = *self.waiting.keys().min_by_key(|node| sent_to(node))?;
        let has_all = |it: &ActiveShipment| it.node != node && sent_to(&it.node) == self.most;
        let places = self.most + usize::from(self.sending.values().any(has_all));
        if self.sending.len() >= places {
            return None;
        }
        let orders = self.waiting.get_mut(&node)?;
        let order = orders.pop_front();
        if orders.is_empty() {
            self.waiting.remove(&node);
        }
        order
    }

    /// Starts as many queued snapshots as the limit allows.
    pub(crate) fn start(&mut self, storage: &mut impl RaftStorage, network: &impl RaftNetwork) {
        while self.back.is_some()
            && let Some(order) = self.next()
        {
            let is_out = Arc::new(AtomicBool::new(false));
            let (key, node) = (order.key(), order.node);
            let source = Source {
                reader: storage.snapshot(order.address.group),
                is_open: false,
                is_behind: false,
                holds: Index(0),
                is_out: Arc::clone(&is_out),
                back: self.back.clone().expect("it is connected"),
                order,
            };
            let handle = network.send_bulk(Bulk {
                to: node,
                header: wire::encode_address(&source.order.address),
                source: Box::new(source),
            });
            self.sending.insert(key, ActiveShipment { node, handle, is_out });
        }
    }
}

/// The source of one snapshot stream, which yields the head and then the pieces from the store's reader.
struct Source {
    reader: Box<dyn SnapshotReader>,
    is_open: bool,
    /// Whether the store lacks a checkpoint that is recent enough for this snapshot.
    is_behind: bool,
    /// The index of the last entry that the snapshot reflects.
    holds: Index,
    is_out: Arc<AtomicBool>,
    back: InboxSender,
    order: Order,
}

impl BulkSource for Source {
    fn next(&mut self) -> Result<Option<Bytes>, String> {
        if !self.is_open {
            self.is_open = true;
            self.is_behind = true;
            let head = self.reader.open()?;
            self.holds = head.snapshot.index;
            if head.snapshot.index < self.order.at_least {
                return Err(format!(
                    "the latest checkpoint is too old for the snapshot: it ends at entry {}",
                    head.snapshot
                ));
            }
            self.is_behind = false;
            return wire::encode_head(&head).map(Some);
        }
        let piece = self.reader.next()?;
        self.is_out.store(piece.is_none(), Ordering::Relaxed);
        Ok(piece)
    }

    fn ended(self: Box<Self>, outcome: BulkOutcome) {
        let is_refused = matches!(outcome, BulkOutcome::Refused(_));
        let (outcome, reason) = match outcome {
            BulkOutcome::Taken(answer) => match wire::decode_position(&answer) {
                Some(index) => (SnapshotOutcome::Taken(index), String::new()),
                None => (
                    SnapshotOutcome::Failed,
                    "the receiver's response contains no valid log index".to_owned(),
                ),
            },
            BulkOutcome::Refused(reason) => (
                SnapshotOutcome::Failed,
                format!("{}{reason}", SnapshotFailure::REFUSED),
            ),
            BulkOutcome::Cancelled(reason) => (SnapshotOutcome::Failed, format!("cancelled: {reason}")),
            BulkOutcome::NotSent(_) => (SnapshotOutcome::Failed, String::new()),
            BulkOutcome::Lost(reason) => (SnapshotOutcome::Failed, format!("lost: {reason}")),
        };
        self.back.push(Event::Snapshot(Box::new(SnapshotEvent::Sent(Sent {
            group: self.order.address.group,
            life: self.order.life,
            peer: self.order.address.to,
            order: self.order.id,
            outcome,
            too_old: (self.is_behind || is_refused).then_some(self.holds),
            reason,
        }))));
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot {:?}", self.order)
    }
}
