//! Reads the journals of all nodes (`flotilla_range::journal`), and tells this node's clients about changed
//! keys.
//!
//! Events go to the subscribers of keyspace notifications, and changes to the clients that cache keys
//! (`tracking.rs`). If a journal has a gap or cannot be read, all keys that may have changed are invalidated.
//! While no client wants events or changes, nothing is recorded or sent.
//!
//! The polls also spread the setting `notify-keyspace-events`, so a node that restarts gets it from the
//! others. That setting belongs to the default tenant. Those of the other tenants are in the table of users, and the
//! journals record the events that any of them wants.

pub(crate) mod wire;

use crate::clients::tracking::Trackers;
use crate::limits::PEER_TIMEOUT;
use crate::pubsub::bus::Bus;
use bytes::Bytes;
use flotilla_kv::Span;
use flotilla_kv::database::{self, DatabaseId, TenantId};
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_range::journal::{Cursor, Notice, Topics};
use flotilla_range::time::wall_clock;
use flotilla_router::service::{Service, ask_peer};
use multiraft::NodeId;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use wire::{Page, Poll, Setting, topics_of};

/// The time for which a poll waits for a notice, and the time after which it has failed.
const POLL_WAIT: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a page, in which further notices gather, and the pause after a failure.
const PAGE_PAUSE: Duration = Duration::from_millis(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The interval at which all cached keys are invalidated while a node does not respond. Its ranges normally get new
/// leaders, but it might also keep serving them.
const SILENCE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which the list of nodes is read.
const TICK: Duration = Duration::from_secs(1);

/// The notices that this gateway wants.
#[derive(Clone, Default, PartialEq, Eq)]
struct Wish {
    setting: Setting,
    has_trackers: bool,
    /// The events that the other tenants with clients on this node want.
    of_tenants: Topics,
}

impl Wish {
    fn topics(&self) -> Topics {
        let changes = self.has_trackers.then_some(Topics::CHANGES);
        let events = topics_of(&self.setting.letters).with(self.of_tenants);
        events.with(changes.unwrap_or(Topics::NONE))
    }
}

/// The clients of one tenant, as far as they are told about its keys.
pub(crate) struct Audience {
    pub(crate) bus: Arc<Bus>,
    pub(crate) trackers: Arc<Trackers>,
    /// The tenant's value of `notify-keyspace-events`, which the default tenant does not use.
    pub(crate) letters: String,
}

/// The reader of all journals for one gateway.
pub(crate) struct Notifier {
    service: Arc<dyn Service>,
    audiences: RwLock<BTreeMap<TenantId, Arc<Audience>>>,
    wish: watch::Sender<Wish>,
    /// The wish of the last poll that each node has answered. A node that has been silent for
    /// `PEER_TIMEOUT` counts as if it had answered.
    polled: watch::Sender<BTreeMap<NodeId, Wish>>,
}

impl Notifier {
    /// Returns a notifier whose setting has these `letters` until a client changes it.
    pub(crate) fn new(service: Arc<dyn Service>, letters: &str) -> Arc<Notifier> {
        let setting = Setting {
            time: 0,
            origin: 0,
            letters: Setting::normalize(letters).unwrap_or_default(),
        };
        Arc::new(Notifier {
            service,
            audiences: RwLock::default(),
            wish: watch::Sender::new(Wish {
                setting,
                ..Wish::default()
            }),
            polled: watch::Sender::default(),
        })
    }

    /// Passes the notices about the keys of `tenant` to `audience` from now on, or drops them if that is `None`.
    pub(crate) fn set_audience(&self, tenant: TenantId, audience: Option<Audience>) {
        let mut audiences = self.audiences.write();
        match audience {
            Some(audience) => audiences.insert(tenant, Arc::new(audience)),
            None => audiences.remove(&tenant),
        };
        let wanted = audiences.values().map(|audience| topics_of(&audience.letters));
        let topics = wanted.fold(Topics::NONE, Topics::with);
        // `follow_trackers` takes the two locks in this order too.
        self.wish
            .send_if_modified(|wish| std::mem::replace(&mut wish.of_tenants, topics) != topics);
    }

    pub(crate) fn setting(&self) -> Setting {
        self.wish.borrow().setting.clone()
    }

    /// Changes the setting on all nodes.
    pub(crate) fn set(&self, letters: String) {
        self.adopt(Setting {
            time: wall_clock().max(self.setting().time + 1),
            origin: self.service.node().0,
            letters,
        });
    }

    /// Takes `setting` if it is newer. An option applies only to its own node, so that a rolling restart can
    /// remove it.
    fn adopt(&self, setting: Setting) {
        self.wish.send_if_modified(|wish| {
            let is_newer = setting.time > 0 && setting > wish.setting;
            if is_newer {
                wish.setting = setting;
            }
            is_newer
        });
    }

    /// Asks for the changes of keys if, and only if, some client tracks them.
    pub(crate) fn follow_trackers(&self) {
        let audiences = self.audiences.read();
        self.wish.send_if_modified(|wish| {
            let had_trackers = wish.has_trackers;
            wish.has_trackers = audiences.values().any(|audience| !audience.trackers.is_empty());
            wish.has_trackers != had_trackers
        });
    }

    fn nodes(&self) -> Vec<NodeId> {
        [self.service.peers(), vec![self.service.node()]].concat()
    }

    /// Waits briefly until all nodes that respond record what this gateway wants.
    pub(crate) async fn settle(&self) {
        let nodes = self.nodes();
        let mut polled = self.polled.subscribe();
        let is_settled = |polled: &BTreeMap<NodeId, Wish>| {
            nodes
                .iter()
                .all(|node| polled.get(node) == Some(&*self.wish.borrow()))
        };
        drop(timeout(PEER_TIMEOUT, polled.wait_for(is_settled)).await);
    }

    /// Serves the poll of a gateway, which may be this one.
    pub(crate) async fn serve(&self, mut poll: Poll) -> Option<Page> {
        let is_news = !poll.waits && poll.from == poll.setting.origin && poll.from != self.service.node().0;
        self.adopt(poll.setting);
        if is_news {
            // The reply to CONFIG SET waits for this poll, and this node's subscribers must get all events
            // after it.
            self.settle().await;
        }
        let journal = self.service.journal()?;
        let grown = journal.grown.notified();
        let mut notices = journal.read(poll.from, poll.topics, &mut poll.cursor, Instant::now());
        if !self.service.allows(ATOMIC_LEVEL) {
            for notice in &mut notices {
                match notice {
                    Notice::ChangeBy { key, .. } => *notice = Notice::Change(take(key)),
                    Notice::ClassedEvent(_, name, key) => *notice = Notice::Event(take(name), take(key)),
                    _ => {}
                }
            }
        }
        // The poll may be outdated after its wait, so a new one fetches the notices.
        if notices.is_empty() && poll.waits {
            drop(timeout(POLL_WAIT, grown).await);
        }

        Some(Page {
            notices,
            cursor: poll.cursor,
            setting: self.setting(),
        })
    }

    /// Keeps a reader running for each node. The function never returns.
    pub(crate) async fn maintain(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut readers = BTreeMap::<NodeId, AbortHandle>::new();
        let mut wishes = self.wish.subscribe();
        drop(wishes.wait_for(|wish| *wish != Wish::default()).await);
        loop {
            let nodes = self.nodes();
            for (node, reader) in &readers {
                if !nodes.contains(node) {
                    reader.abort();
                    self.invalidate_span(Span::ALL).await;
                }
            }
            readers.retain(|node, _| nodes.contains(node));
            while tasks.try_join_next().is_some() {}
            for node in nodes {
                readers
                    .entry(node)
                    .or_insert_with(|| tasks.spawn(self.clone().read(node)));
            }
            // pace: The service reports no event for a new node, whose first page begins with a gap anyway.
            sleep(TICK).await;
            self.follow_trackers();
        }
    }

    /// Polls the journal of `node` for as long as this gateway wants notices.
    async fn read(self: Arc<Self>, node: NodeId) {
        let mut wishes = self.wish.subscribe();
        let mut cursor = Cursor::default();
        let mut invalidated = None::<Instant>;
        let mut silent_since = None::<Instant>;
        loop {
            let wish = wishes.borrow_and_update().clone();
            let waits = self.polled.borrow().get(&node) == Some(&wish);
            let poll = Poll {
                from: self.service.node().0,
                topics: wish.topics(),
                cursor,
                setting: wish.setting.clone(),
                waits,
            };
            let page = tokio::select! {
                _ = wishes.changed(), if waits => continue,
                page = self.send(node, poll), if !waits || wish.topics() != Topics::NONE => page,
            };
            let pause = page
                .as_ref()
                .map_or(Some(RETRY_PAUSE), |page| page.notices.first().map(|_| PAGE_PAUSE));
            silent_since = page.is_none().then(|| silent_since.unwrap_or_else(Instant::now));
            if let Some(page) = page {
                cursor = page.cursor;
                invalidated = None;
                self.adopt(page.setting);
                self.deliver(page.notices, &wish.setting).await;
            } else if invalidated.is_none_or(|at| at.elapsed() >= SILENCE_INTERVAL) {
                self.invalidate_span(Span::ALL).await;
                invalidated = Some(Instant::now());
            }
            // One failure proves little. After a link has come up, calls fail at once until a ping has
            // returned.
            if !waits && silent_since.is_none_or(|since| since.elapsed() >= PEER_TIMEOUT) {
                self.polled.send_modify(|polled| drop(polled.insert(node, wish)));
            }
            if let Some(pause) = pause {
                // pace: A busy journal is read in batches, and an unreachable node fails its calls at once.
                sleep(pause).await;
            }
        }
    }

    async fn send(&self, node: NodeId, poll: Poll) -> Option<Page> {
        if node == self.service.node() {
            return self.serve(poll).await;
        }
        let response = timeout(POLL_TIMEOUT, ask_peer(&*self.service, node, poll.encode())).await;
        Page::decode(&response.ok()??)
    }

    async fn deliver(&self, notices: Vec<Notice>, setting: &Setting) {
        for notice in notices {
            match notice {
                Notice::Gap => self.invalidate_span(Span::ALL).await,
                Notice::RangeGap { start, end } => {
                    let range = Span {
                        start: &start,
                        end: end.as_deref(),
                    };
                    self.invalidate_span(range).await;
                }
                Notice::Change(key) => self.invalidate(&key, None),
                Notice::ChangeBy { key, node, number } => {
                    self.invalidate(&key, (node == self.service.node().0).then_some(number));
                }
                Notice::Event(name, key) => self.publish(None, name.as_bytes(), &key, setting),
                Notice::ClassedEvent(class, name, key) => {
                    self.publish(Some(class), name.as_bytes(), &key, setting)
                }
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Returns the clients that may be told about the keys of the database `id`, if this node has any.
    fn audience(&self, id: DatabaseId) -> Option<Arc<Audience>> {
        // The key of the libraries of functions is no key of a client.
        if id.number() == database::HIDDEN {
            return None;
        }
        self.audiences.read().get(&id.tenant()).cloned()
    }

    /// Returns the letters in the [`Audience`] of `tenant`, if it has one.
    pub(crate) fn letters_of(&self, tenant: TenantId) -> Option<String> {
        Some(self.audiences.read().get(&tenant)?.letters.clone())
    }

    /// Returns the bus of `tenant`, if it has clients on this node.
    pub(crate) fn bus_of(&self, tenant: TenantId) -> Option<Arc<Bus>> {
        Some(self.audiences.read().get(&tenant)?.bus.clone())
    }

    /// Invalidates a changed key. `write` is the number of the write that has changed it, if this node has sent that.
    fn invalidate(&self, stored_key: &[u8], write: Option<u64>) {
        let (id, key) = database::split(stored_key);
        if let Some(audience) = self.audience(id) {
            audience.trackers.invalidate(key, write);
        }
    }

    /// Invalidates the cached keys of all tenants that are stored within `span`.
    async fn invalidate_span(&self, span: Span<'_>) {
        let has_keys = |tenant: &TenantId| {
            tenant
                .spans()
                .iter()
                .any(|own| Span::from(own).overlap(span).is_some())
        };
        let affected: Vec<Arc<Audience>> = self
            .audiences
            .read()
            .iter()
            .filter(|(tenant, audience)| !audience.trackers.is_empty() && has_keys(tenant))
            .map(|(_, audience)| audience.clone())
            .collect();
        for audience in affected {
            audience.trackers.invalidate_span(span).await;
        }
    }

    fn publish(&self, class: Option<char>, event: &[u8], stored_key: &[u8], setting: &Setting) {
        let (id, key) = database::split(stored_key);
        let Some(audience) = self.audience(id) else { return };
        let letters = if id.tenant().is_default() {
            &setting.letters
        } else {
            &audience.letters
        };
        // The journal also has the classes that only other tenants want.
        if class.is_some_and(|class| !topics_of(letters).meets(Topics::of_class(class))) {
            return;
        }
        let number = id.number();
        for (letter, kind, name, payload) in [('K', "keyspace", key, event), ('E', "keyevent", event, key)] {
            if letters.contains(letter) {
                let channel = [format!("__{kind}@{number}__:").as_bytes(), name].concat();
                let payload = Bytes::copy_from_slice(payload);
                audience.bus.registry.lock().announce(channel, payload, &|_| true);
            }
        }
    }
}
