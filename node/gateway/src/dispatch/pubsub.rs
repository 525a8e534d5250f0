//! The side of pub/sub that belongs to one connection: publishing a message, and the connection's subscriptions.
//!
//! `bus` carries the messages between connections and nodes, and `commands/pubsub.rs` parses the commands.
//!
//! In RESP3, a subscriber can publish to itself. As in Redis, the message then follows the reply of the command
//! that has published it. A message does not show its origin, so it waits for the replies of all commands that
//! were in flight at its arrival and can publish.

pub(crate) use crate::pubsub::bus::wire::Message;

use crate::clients::client::Client;
use crate::fairness::long_work::{self, SHORT_ITEMS_MAX};
use crate::node::Node;
use crate::protocol::reply::Reply;
use crate::protocol::spec::Spec;
use crate::pubsub::bus::subscriber::Subscriber;
use crate::pubsub::bus::wire::Kind;
use bytes::Bytes;
use flotilla_access::{KeyNames, Rights, User};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Sends `message` to the subscribers on all nodes, and passes their number to `done`, on any thread. Messages
/// arrive in the order of the calls. The function does not block, and needs no runtime.
pub(crate) fn publish(node: &Arc<Node>, message: Message, done: impl FnOnce(i64) + Send + 'static) {
    node.bus.publish(message, Box::new(done));
}

/// Returns `true` if `rights` permit the channel or the pattern `name`.
pub(crate) fn is_allowed(rights: &Rights, kind: Kind, name: &[u8]) -> bool {
    match kind {
        Kind::Pattern => rights.allows_channel_pattern(name),
        Kind::Channel | Kind::Shard => rights.allows_channel(name),
    }
}

/// The subscriptions of one connection. Dropping the value ends them.
pub(crate) struct Subscriptions {
    node: Arc<Node>,
    client: Arc<Client>,
    subscriber: Arc<Subscriber>,
    /// The subscribed names of each `Kind`.
    names: [BTreeSet<Bytes>; 3],
    /// The user whose rights were last found to permit all subscriptions.
    checked: Option<Arc<User>>,
    /// The sequence number of the first reply after those of all commands so far that can publish.
    after_publishers: u64,
    held: Option<HeldMessages>,
}

/// The first queued messages of a connection, which wait for replies. Later messages do not join them, because
/// the wait might then never end on a busy connection.
#[derive(Clone, Copy)]
struct HeldMessages {
    /// The number of the first message that is not among them.
    end: u64,
    /// The sequence number of the first reply that they may precede.
    next_reply: u64,
}

impl Subscriptions {
    pub(crate) fn new(node: Arc<Node>, client: Arc<Client>) -> Subscriptions {
        Subscriptions {
            subscriber: Arc::new(Subscriber::new(client.id, client.wake.clone())),
            node,
            client,
            names: Default::default(),
            checked: None,
            after_publishers: 0,
            held: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn names(&self, kind: Kind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    /// Returns the number that confirms a change of this kind. As in Redis, shard channels are counted separately.
    pub(crate) fn reported(&self, kind: Kind) -> usize {
        match kind {
            Kind::Shard => self.names(Kind::Shard).len(),
            Kind::Channel | Kind::Pattern => self.len() - self.names(Kind::Shard).len(),
        }
    }

    pub(crate) fn add(&mut self, kind: Kind, name: &[u8]) {
        let name = Bytes::copy_from_slice(name);
        if self.names[kind as usize].insert(name.clone()) {
            self.node.bus.registry.lock().add(kind, name, &self.subscriber);
            self.note_change(self.len() - 1);
        }
    }

    pub(crate) fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.names[kind as usize].remove(name) {
            self.node.bus.registry.lock().remove(kind, name, &self.subscriber);
            self.note_change(self.len() + 1);
        }
    }

    /// Ends all subscriptions. Messages that are already queued can still be written.
    pub(crate) fn clear(&mut self) {
        long_work::run(self.len() > SHORT_ITEMS_MAX, || {
            for kind in Kind::ALL {
                while let Some(name) = self.names(kind).first().cloned() {
                    self.remove(kind, &name);
                }
            }
        });
    }

    /// Updates the statistics after the number of subscriptions has changed from `before`.
    fn note_change(&self, before: usize) {
        self.client.facts.lock().subscriptions = self.names.each_ref().map(BTreeSet::len);
        let subscribers = &self.node.options.counters.pubsub.subscribers;
        if before == 0 {
            subscribers.fetch_add(1, Ordering::Relaxed);
        } else if self.is_empty() {
            subscribers.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Returns `true` if `user` may have all these subscriptions. The result is cached until the user changes.
    pub(crate) fn are_allowed(&mut self, user: &Arc<User>) -> bool {
        if self
            .checked
            .as_ref()
            .is_some_and(|checked| Arc::ptr_eq(checked, user))
        {
            return true;
        }
        let allows = |kind| {
            self.names(kind)
                .iter()
                .all(|name| is_allowed(&user.rights, kind, name))
        };
        self.checked = Kind::ALL.into_iter().all(allows).then(|| user.clone());
        self.checked.is_some()
    }

    /// Returns `true` if the connection has missed a message, so it must be closed.
    pub(crate) fn has_missed(&self) -> bool {
        self.subscriber.is_disconnected()
    }

    /// Notes that the connection has started the command `spec`, whose reply precedes the one with the sequence
    /// number `next_reply`.
    pub(crate) fn note_command(&mut self, spec: &Spec, next_reply: u64) {
        let can_publish = || {
            matches!(
                spec.name,
                "eval" | "evalsha" | "fcall" | "exec" | "publish" | "spublish"
            )
        };
        if !self.is_empty() && can_publish() {
            self.after_publishers = next_reply;
        }
    }

    /// Writes the queued messages that may precede the reply with the sequence number `next_reply`, until the output
    /// has `bytes_max` bytes. Drops the events of the keys that `names` does not show.
    pub(crate) fn write_messages(
        &mut self,
        reply: &mut Reply<'_>,
        names: &KeyNames,
        bytes_max: usize,
        next_reply: u64,
    ) {
        if self.after_publishers <= next_reply {
            self.held = None;
            return self.subscriber.write(reply, names, bytes_max, u64::MAX);
        }
        if let Some(held) = self.held.filter(|held| held.next_reply <= next_reply) {
            self.subscriber.write(reply, names, bytes_max, held.end);
        }
        let queued = self.subscriber.queued();
        if self.held.is_none_or(|held| held.end <= queued.start) {
            self.held = Some(HeldMessages {
                end: queued.end,
                next_reply: self.after_publishers,
            });
        }
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.clear();
    }
}
