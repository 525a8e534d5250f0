//! Snapshots on their way out of one worker: which are ordered, which are being sent, and that no more are than may be.
//! The stream's source runs on the network's threads and comes back as an event.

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

/// The order of one replica; ids are its own.
type Key = (GroupId, Life, OrderId);

/// An order of raft-core's, with all that it takes to carry it out.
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

/// One worker's snapshots on their way out.
#[derive(Debug)]
pub(crate) struct Shipping {
    /// The worker's own inbox. Without it nothing can be sent, for nobody would hear of the end.
    back: Option<InboxSender>,
    /// By the node that they go to; no queue is empty.
    waiting: BTreeMap<NodeId, VecDeque<Order>>,
    sending: BTreeMap<Key, Sending>,
    most: usize,
}

#[derive(Debug)]
struct Sending {
    node: NodeId,
    handle: BulkHandle,
    /// Every byte has left: to stop it now would only hide how it ended.
    is_out: Arc<AtomicBool>,
}

impl Shipping {
    /// `most` at a time, and one more if all of these go to one node.
    pub(crate) fn new(most: usize) -> Shipping {
        Shipping {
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

    /// Gives an order up. What is on its way comes back as ended; what still waits does not.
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

    /// The replica is gone: so are its orders.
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

    /// A stream has ended: its place is free.
    pub(crate) fn ended(&mut self, sent: &Sent) {
        self.sending.remove(&(sent.group, sent.life, sent.order));
    }

    /// How many are being sent, and how many wait.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.sending.len(), self.waiting.values().map(VecDeque::len).sum())
    }

    /// The next order that may begin: for the node to which the fewest are being sent. A node whose disk hangs keeps its streams until
    /// they time out, so it never has the last place.
    fn next(&mut self) -> Option<Order> {
        let sent_to = |node: &NodeId| self.sending.values().filter(|it| it.node == *node).count();
        let node = *self.waiting.keys().min_by_key(|node| sent_to(node))?;
        let has_all = |it: &Sending| it.node != node && sent_to(&it.node) == self.most;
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

    /// Begins as many as may be sent.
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
            self.sending.insert(key, Sending { node, handle, is_out });
        }
    }
}

/// One stream's bytes: the head, then what the store's reader gives.
struct Source {
    reader: Box<dyn SnapshotReader>,
    is_open: bool,
    /// No checkpoint holds what is to be sent.
    is_behind: bool,
    /// The last entry that the sent state reflects.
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
                return Err(format!("the state reflects {} only", head.snapshot));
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
                None => (SnapshotOutcome::Failed, "an answer without a position".to_owned()),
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
