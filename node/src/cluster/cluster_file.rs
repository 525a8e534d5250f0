//! What a node remembers of its cluster beside its store: what the cluster began with, and where the others are. One small
//! JSON file, replaced whole: a crash leaves the old text or the new one. It does not say who is a member of which group: that is
//! in the store.

use crate::cluster::disk_history::{STARTS_MAX, Start, short};
use crate::cluster::messages::Welcome;
use crate::cluster::placement::Placement;
use crate::exit::{Code, Failure};
use crate::kv::feature_level::CURRENT_LEVEL;
use crate::meta::descriptor::RangeDescriptor;
use crate::meta::record::is_declared_lost;
use crate::meta::{News, NodeRecord, NodeState};
use crate::options::NodeOptions;
use crate::options::values::{hex, unhex};
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Its name in the data directory.
const FILE: &str = "cluster.json";
/// Of a node whose logs the first version understands.
const FORMAT: u32 = 1;
/// The same text where newer rules are in use: the first version knows no other form than its own, and would skip commands.
const FORMAT_WITH_LEVEL: u32 = 2;
/// On a full disk it is tried again this often whether newer rules can be written down.
const RULES_PAUSE: Duration = Duration::from_secs(10);
/// A node that no process with today's rules ever met is taken for gone after this long, and does not keep newer rules out of use. If it
/// comes back with older ones, it is refused until it is upgraded.
const GONE_AFTER: Duration = Duration::from_secs(3600);
/// The incarnation that marks a node as declared lost. No disk reaches it, so older versions refuse the node too. JSON tools can read it.
const LOST: u64 = (1 << 53) - 1;
/// How many copies of one node's disk are remembered.
const COPIES_MAX: usize = 16;
/// What to do with a cluster that was begun by mistake.
const EMPTY_IT: &str = "the old cluster refuses this node's id from now on: make a certificate with an unused id, empty the data \
                        directory, and start with --join HOST:PORT (docs/operations.md)";

/// The text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    format: u32,
    /// None: this node did not begin with the cluster.
    founding: Option<FoundingText>,
    /// Of a node that joined: what all nodes of the cluster introduce themselves with.
    #[serde(default)]
    joined: Option<u32>,
    /// The meta group's descriptor as it was heard last, as hex digits.
    #[serde(default)]
    meta: Option<String>,
    /// The other nodes, as they were met.
    #[serde(default)]
    met: BTreeMap<u64, KnownPeer>,
    /// The rules that commands in the logs need: nodes that apply them by older ones are refused.
    #[serde(default)]
    rules: u16,
    /// This node's own last starts.
    #[serde(default)]
    starts: Vec<Start>,
    /// The node came to its cluster with a version that splits a range early when it holds most of the data. Clusters that began
    /// with an older one keep the ranges that they are used to.
    #[serde(default)]
    spreads: bool,
    /// Why the cluster that this node began must not be used.
    #[serde(default)]
    given_up: Option<String>,
    /// The longest that a replica of this node ever promised to follow nobody else than its leader, in milliseconds.
    #[serde(default)]
    pledge_ms: u64,
    /// Nodes that have left the cluster for good.
    #[serde(default)]
    left: BTreeSet<u64>,
    /// The part of a recovery that the meta group has not confirmed yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery: Option<Unfinished>,
    /// Set by `flotilla debug isolate` in a copy of a data directory: the only nodes to connect to, and their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    isolated: Option<BTreeMap<u64, String>>,
}

/// A node that said hello, or that the meta group knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownPeer {
    /// The uuid of its state file, as hex digits. It never changes: another file needs another node id.
    pub(crate) file: String,
    /// The highest incarnation it was seen with.
    pub(crate) incarnation: u64,
    /// Where it is reached, as the meta group told; empty: nobody did.
    #[serde(default)]
    pub(crate) address: String,
    /// The rules it applied commands by when it was seen last; 0: it never was.
    #[serde(default)]
    pub(crate) rules: u16,
    /// Its starts, as it told when it was seen last.
    #[serde(default)]
    pub(crate) starts: Vec<Start>,
    /// The newest durable record of its log that it told of. Written down now and then.
    #[serde(default)]
    pub(crate) record: u64,
    /// Processes that ran on a copy of its disk, or an older one.
    #[serde(default)]
    pub(crate) copies: Vec<u64>,
}

/// What the cluster began with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Founding {
    /// The nodes and where they are reached.
    pub(crate) nodes: BTreeMap<NodeId, String>,
    /// The ranges and their replicas.
    pub(crate) placement: Placement,
}

impl Founding {
    /// What a new cluster with these options begins with: with this node alone unless they name others.
    pub(crate) fn of(options: &NodeOptions) -> Founding {
        let mut nodes: BTreeMap<NodeId, String> = options.initial_cluster.iter().cloned().collect();
        if nodes.is_empty() {
            nodes.insert(options.node_id, options.advertise.clone());
        }
        let ids = nodes.keys().copied().collect();
        Founding {
            placement: Placement::of_new_cluster(&ids, &options.boundaries()),
            nodes,
        }
    }
}

/// The same as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FoundingText {
    nodes: BTreeMap<u64, String>,
    /// Every group's descriptor, as hex digits; the meta group's first.
    groups: Vec<String>,
    /// This node's replicas of them are in a checkpoint: what is missing from then on was removed.
    born: bool,
}

impl Notes {
    fn belongs(&self) -> bool {
        self.founding.is_some() || self.joined.is_some()
    }

    fn is_lost(&self, node: u64) -> bool {
        self.met.get(&node).is_some_and(|met| met.incarnation == LOST)
    }

    fn declare_lost(&mut self, node: u64) {
        let met = self.met.entry(node).or_insert_with(|| KnownPeer::of(0, 0));
        (met.incarnation, met.rules) = (LOST, CURRENT_LEVEL);
        met.starts.clear();
    }

    /// A node's file is remembered once and for all, its address as it was told last.
    fn hear(&mut self, node: &NodeRecord) {
        if node.state == NodeState::Left {
            self.left.insert(node.member.node.0);
        }
        if is_declared_lost(node.state, &node.member.labels) {
            self.declare_lost(node.member.node.0);
        }
        let Some(file) = node.file else { return };
        let met = self
            .met
            .entry(node.member.node.0)
            .or_insert_with(|| KnownPeer::of(file, 0));
        met.address.clone_from(&node.member.addresses.quic);
    }
}

impl KnownPeer {
    /// A node with this file, seen with this incarnation at most.
    pub(crate) fn of(file: u128, incarnation: u64) -> KnownPeer {
        KnownPeer {
            file: hex(&file.to_be_bytes()),
            incarnation,
            address: String::new(),
            rules: 0,
            starts: Vec::new(),
            record: 0,
            copies: Vec::new(),
        }
    }
}

/// The file and what stands in it.
pub(crate) struct ClusterFile {
    path: PathBuf,
    /// Whose it is.
    node: NodeId,
    notes: Mutex<Notes>,
    /// Held while the file is written: whoever only reads the notes does not wait for the disk.
    writing: Mutex<()>,
    /// As in the notes: asked for each command.
    rules: AtomicU16,
    /// When newer rules could not be written down: whoever asks does not try again at once.
    unwritten: Mutex<Option<Instant>>,
    heard: Mutex<Heard>,
}

/// What the others told, and is not written down yet.
struct Heard {
    /// How far their logs are.
    records: BTreeMap<u64, u64>,
    has_grown: bool,
    /// Those that said hello to this process, which began then.
    met: BTreeSet<u64>,
    since: Instant,
}

impl Default for Heard {
    fn default() -> Heard {
        Heard {
            records: BTreeMap::new(),
            has_grown: false,
            met: BTreeSet::new(),
            since: Instant::now(),
        }
    }
}

impl ClusterFile {
    /// Reads the file; without one nothing is known yet.
    pub(crate) fn open(directory: &Path, node: NodeId) -> Result<ClusterFile, Failure> {
        let path = directory.join(FILE);
        let notes = match std::fs::read(&path) {
            Ok(text) => understand(&text).map_err(|why| unreadable(&path, &why))?,
            Err(error) if error.kind() == ErrorKind::NotFound => Notes {
                format: FORMAT,
                founding: None,
                joined: None,
                meta: None,
                met: BTreeMap::new(),
                rules: 0,
                starts: Vec::new(),
                spreads: false,
                given_up: None,
                pledge_ms: 0,
                left: BTreeSet::new(),
                recovery: None,
                isolated: None,
            },
            Err(error) => {
                let message = format!("cannot read {}: {error}", path.display());
                return Err(Failure::new(Code::of_unusable(&error), message));
            }
        };
        Ok(ClusterFile {
            path,
            node,
            rules: notes.rules.into(),
            unwritten: Mutex::default(),
            notes: Mutex::new(notes),
            writing: Mutex::default(),
            heard: Mutex::default(),
        })
    }

    /// The store was opened, and found so: this start is remembered. Returns the last ones. The error: the file is older than
    /// this file, or what it holds must not be used.
    pub(crate) fn begin(&self, incarnation: u64, record: u64) -> Result<Vec<Start>, Failure> {
        let notes = self.lock().clone();
        if let Some(why) = notes.given_up {
            return Err(Failure::new(Code::Identity, why).hint(EMPTY_IT));
        }
        if notes.rules > CURRENT_LEVEL {
            let message = "a newer version of flotilla ran here, and its logs have commands that this one does not know";
            return Err(Failure::new(Code::NewerFormat, message).hint("start the newer version"));
        }
        let start = Start {
            incarnation,
            process: short(RandomState::new().hash_one(incarnation)),
            record,
        };
        if let Some(last) = notes.starts.last()
            && (last.incarnation >= incarnation || last.record > record)
        {
            let message = format!(
                "the store is older than {} beside it, which knows of start {} with record {} of the log (this would be \
                 start {incarnation} with record {record}): it was copied or rolled back, and has forgotten what the node \
                 promised",
                self.path.display(),
                last.incarnation,
                last.record
            );
            return Err(Failure::new(Code::Identity, message).hint(
                "bring the newest data directory back, whole, or replace this node: docs/operations.md",
            ));
        }
        let mut starts = notes.starts;
        starts.push(start);
        starts.drain(..starts.len().saturating_sub(STARTS_MAX));
        // A node without space starts, and serves reads. That a start is missing here misleads nobody.
        if let Err(error) = self.change(|notes| notes.starts.clone_from(&starts)) {
            tracing::warn!(%error, path = %self.path.display(), "it is not written down that this node was started");
        }
        Ok(starts)
    }

    /// The cluster that this node began is given up, now and at every later start.
    pub(crate) fn give_up(&self, why: &str) {
        if let Err(error) = self.change(|notes| notes.given_up = Some(why.to_owned())) {
            tracing::error!(%error, path = %self.path.display(), "it is not written down that this cluster is given up");
        }
    }

    fn unwritten(&self, error: &io::Error) -> Failure {
        let message = format!("cannot write {}: {error}", self.path.display());
        crate::exit::directory::refused(&self.path, message, error)
    }

    /// Whether commands that need these rules may be proposed: all known nodes have them. From the first yes on they are in
    /// use, durably, and a node that comes with older ones is refused. Cheap once they are.
    pub(crate) fn use_level(&self, rules: u16) -> bool {
        if self.needed_level() >= rules {
            return true;
        }
        let unwritten = *self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
        if unwritten.is_some_and(|at| at.elapsed() < RULES_PAUSE) {
            return false;
        }
        let uptime = self.heard().since.elapsed();
        self.all_have(rules, uptime) && self.need_rules(rules)
    }

    /// All other nodes have these rules, or are gone.
    fn all_have(&self, rules: u16, uptime: Duration) -> bool {
        let (heard, notes) = (self.heard(), self.lock());
        let begun = notes.founding.iter().flat_map(|founding| founding.nodes.keys());
        let mut others = begun.chain(notes.met.keys()).filter(|node| **node != self.node.0);
        others.all(|node| {
            let known = notes.met.get(node).map_or(0, |met| met.rules);
            // The cluster refuses a node that has left or was declared lost, so its version does not matter.
            let is_refused = notes.left.contains(node) || notes.is_lost(*node);
            known >= rules || is_refused || (uptime >= GONE_AFTER && !heard.met.contains(node))
        })
    }

    /// The rules that are in use; 0: the first ones.
    pub(crate) fn needed_level(&self) -> u16 {
        self.rules.load(Ordering::Relaxed)
    }

    /// These rules are in use in the cluster. False: that cannot be written down.
    pub(crate) fn need_rules(&self, rules: u16) -> bool {
        if self.needed_level() >= rules {
            return true;
        }
        let written = self.change(|notes| {
            notes.rules = notes.rules.max(rules);
            notes.format = FORMAT_WITH_LEVEL;
        });
        if let Err(error) = &written {
            tracing::warn!(%error, path = %self.path.display(), "newer forms of commands are not used yet");
            *self.unwritten.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            return false;
        }
        self.rules.fetch_max(rules, Ordering::Relaxed);
        true
    }

    /// It was let in before newer rules came into use, and does not have them.
    pub(crate) fn is_outdated(&self, node: NodeId) -> bool {
        let needed = self.needed_level();
        needed > 0 && self.lock().met.get(&node.0).is_some_and(|met| met.rules < needed)
    }

    /// Why a node with these rules must not be let in.
    pub(crate) fn too_old(&self, rules: u16) -> Option<String> {
        let needed = self.needed_level();
        let says = || {
            format!(
                "runs an older version of flotilla, which does not know all commands in the logs of this cluster (rules \
                 {rules}, {needed} are in use): start it with the version of the others"
            )
        };
        (rules < needed).then(says)
    }

    /// Replicas may promise for this long to follow nobody else than their leader: a restart must know how long that may hold.
    /// False: it cannot be written down.
    pub(crate) fn allow_pledges(&self, of: Duration) -> bool {
        let wanted = u64::try_from(of.as_millis())
            .unwrap_or(u64::MAX)
            .saturating_add(1);
        if self.lock().pledge_ms >= wanted {
            return true;
        }
        let written = self.change(|notes| notes.pledge_ms = wanted);
        if let Err(error) = &written {
            tracing::warn!(%error, path = %self.path.display(), "no leases: it is not written down how long they last");
        }
        written.is_ok()
    }

    /// The longest pledge that there ever was.
    pub(crate) fn pledge_max(&self) -> Duration {
        Duration::from_millis(self.lock().pledge_ms)
    }

    /// What the cluster began with, and whether this node's part of it is born.
    pub(crate) fn founding(&self) -> Option<(Founding, bool)> {
        let text = self.lock().founding.clone()?;
        let groups = text.groups.iter().map(|text| descriptor(text));
        let mut groups = groups.map(|group| group.expect("checked when it was read"));
        let founding = Founding {
            nodes: text
                .nodes
                .into_iter()
                .map(|(node, address)| (NodeId(node), address))
                .collect(),
            placement: Placement {
                meta: groups.next()?,
                ranges: groups.collect(),
            },
        };
        Some((founding, text.born))
    }

    /// Whether this node met another member of its cluster.
    pub(crate) fn knows_members(&self) -> bool {
        self.lock().met.keys().any(|node| *node != self.node.0)
    }

    /// Whether this node belongs to a cluster.
    pub(crate) fn belongs(&self) -> bool {
        self.lock().belongs()
    }

    /// Whether this node splits a range early that holds most of the data.
    pub(crate) fn spreads(&self) -> bool {
        self.lock().spreads
    }

    /// What a node that joined introduces itself with.
    pub(crate) fn joined(&self) -> Option<u32> {
        self.lock().joined
    }

    /// The meta group's descriptor as it was heard last.
    pub(crate) fn meta(&self) -> Option<RangeDescriptor> {
        let notes = self.lock();
        let meta = notes.meta.as_deref().map(descriptor);
        meta.map(|meta| meta.expect("checked when it was read"))
    }

    /// Where the other nodes are reached, as the meta group told.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let notes = self.lock();
        let known = notes.met.iter().filter(|(_, met)| !met.address.is_empty());
        known
            .map(|(&node, met)| (NodeId(node), met.address.clone()))
            .collect()
    }

    /// All nodes that were ever heard of, and where.
    pub(crate) fn nodes(&self) -> BTreeMap<NodeId, String> {
        if let Some(copies) = self.isolated() {
            return copies;
        }
        let begun = self.founding().map(|(founding, _)| founding.nodes);
        begun.into_iter().flatten().chain(self.addresses()).collect()
    }

    /// The node has joined a cluster: a restart needs nobody to tell.
    pub(crate) fn join(&self, welcome: &Welcome) -> Result<(), Failure> {
        self.write(|notes| {
            notes.joined = Some(welcome.origin);
            notes.meta = Some(hex(&welcome.meta.encode()));
            for node in &welcome.nodes {
                notes.hear(node);
            }
        })
    }

    /// Whether the node has left the cluster for good.
    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        self.lock().left.contains(&node.0)
    }

    /// Returns the nodes that have left the cluster.
    pub(crate) fn left(&self) -> BTreeSet<u64> {
        self.lock().left.clone()
    }

    /// Returns `true` if a recovery has declared the node lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.lock().is_lost(node.0)
    }

    /// Returns the nodes that recoveries have declared lost.
    pub(crate) fn lost(&self) -> BTreeSet<u64> {
        let notes = self.lock();
        let known = notes.met.keys().copied();
        known.filter(|node| notes.is_lost(*node)).collect()
    }

    /// Refuses these nodes from now on. Returns `false` if all of them were refused already.
    pub(crate) fn declare_lost(&self, nodes: &BTreeSet<u64>) -> Result<bool, Failure> {
        if nodes.is_subset(&self.lost()) {
            return Ok(false);
        }
        let written = self.change(|notes| nodes.iter().for_each(|node| notes.declare_lost(*node)));
        written.map(|()| true).map_err(|error| self.unwritten(&error))
    }

    /// Records the work that a recovery leaves to the running node, and the meta group's new descriptor if it has one.
    pub(crate) fn begin_recovery(
        &self,
        mut work: Unfinished,
        meta: Option<&RangeDescriptor>,
    ) -> Result<(), Failure> {
        let written = self.change(|notes| {
            if let Some(earlier) = notes.recovery.take() {
                work.next_id = work.next_id.max(earlier.next_id);
                work.removed.extend(earlier.removed);
            }
            notes.recovery = Some(work);
            if let Some(meta) = meta {
                notes.meta = Some(hex(&meta.encode()));
            }
        });
        written.map_err(|error| self.unwritten(&error))
    }

    /// Returns the part of a recovery that the meta group has not confirmed yet.
    pub(crate) fn recovery(&self) -> Option<Unfinished> {
        self.lock().recovery.clone()
    }

    /// Records that the recovery is complete. If the write fails, the next start repeats the work, which is harmless.
    pub(crate) fn end_recovery(&self) {
        if let Err(error) = self.change(|notes| notes.recovery = None) {
            tracing::warn!(%error, path = %self.path.display(), "cannot record that the recovery is complete");
        }
    }

    /// Marks this data directory as a copy that connects only to these nodes.
    pub(crate) fn isolate(&self, copies: &[(NodeId, String)]) -> Result<(), Failure> {
        let copies = copies.iter().map(|(node, address)| (node.0, address.clone()));
        let written = self.change(|notes| notes.isolated = Some(copies.collect()));
        written.map_err(|error| self.unwritten(&error))
    }

    /// Returns the only nodes to connect to if this data directory is an isolated copy.
    pub(crate) fn isolated(&self) -> Option<BTreeMap<NodeId, String>> {
        let copies = self.lock().isolated.clone()?.into_iter();
        Some(copies.map(|(node, address)| (NodeId(node), address)).collect())
    }

    /// Returns the origin to use in hellos. Isolated copies use their own, so that they and the original nodes refuse each other.
    pub(crate) fn origin(&self, of_cluster: u32) -> u32 {
        let copies = self.lock().isolated.as_ref().map(serde_json::to_vec);
        copies.map_or(of_cluster, |text| {
            of_cluster ^ crc32fast::hash(&text.expect("plain data always has a text"))
        })
    }

    /// What the meta group tells of the nodes and of itself.
    pub(crate) fn hear(&self, news: &News) {
        let before = self.lock().clone();
        let mut after = before.clone();
        news.nodes.iter().for_each(|node| after.hear(node));
        if let Some(meta) = &news.meta {
            after.meta = Some(hex(&meta.encode()));
        }
        if after == before {
            return;
        }
        let heard = self.change(|notes| {
            news.nodes.iter().for_each(|node| notes.hear(node));
            notes.meta = after.meta;
        });
        if let Err(error) = heard {
            tracing::warn!(%error, path = %self.path.display(), "it is not written down where the nodes are");
        }
    }

    /// The cluster begins with this: from now on a restart goes on with it, whatever its options say.
    pub(crate) fn found(&self, founding: &Founding) -> Result<(), Failure> {
        let nodes = founding.nodes.iter();
        let groups = founding.placement.groups();
        let text = FoundingText {
            nodes: nodes.map(|(node, address)| (node.0, address.clone())).collect(),
            groups: groups.map(|range| hex(&range.encode())).collect(),
            born: false,
        };
        self.write(|notes| notes.founding = Some(text))
    }

    /// The node comes to belong to a cluster: once, and durably, or not at all.
    fn write(&self, change: impl FnOnce(&mut Notes)) -> Result<(), Failure> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut notes = self.lock();
        if notes.belongs() {
            return Err(Failure::new(
                Code::Conflict,
                "this node belongs to a cluster already",
            ));
        }
        let mut new = notes.clone();
        new.spreads = true;
        change(&mut new);
        save(&self.path, &new).map_err(|error| self.unwritten(&error))?;
        *notes = new;
        Ok(())
    }

    /// This node's part of what the cluster began with is in a checkpoint.
    pub(crate) fn born(&self) -> io::Result<()> {
        self.change(|notes| {
            if let Some(founding) = &mut notes.founding {
                founding.born = true;
            }
        })
    }

    /// What is known of another node.
    pub(crate) fn met(&self, node: NodeId) -> Option<KnownPeer> {
        let mut met = self.lock().met.get(&node.0).cloned()?;
        let heard = self.heard().records.get(&node.0).copied();
        met.record = met.record.max(heard.unwrap_or_default());
        Some(met)
    }

    /// A node told how far its log is durable. Known at once, and written down by [`keep_records`](ClusterFile::keep_records).
    pub(crate) fn hear_record(&self, node: NodeId, record: u64) {
        let mut heard = self.heard();
        let newest = heard.records.entry(node.0).or_default();
        if record > *newest {
            *newest = record;
            heard.has_grown = true;
        }
    }

    /// Writes down how far the others' logs are, if that is news.
    pub(crate) fn keep_records(&self) {
        let records = {
            let mut heard = self.heard();
            if !std::mem::take(&mut heard.has_grown) {
                return;
            }
            heard.records.clone()
        };
        let kept = self.change(|notes| {
            for (node, met) in &mut notes.met {
                met.record = met.record.max(records.get(node).copied().unwrap_or_default());
            }
        });
        if let Err(error) = kept {
            tracing::warn!(%error, path = %self.path.display(), "it is not written down how far the other nodes' logs are");
        }
    }

    /// A process that told of these starts runs on a copy of the node's disk, or on an older one: it is refused from now on, and so
    /// is whatever is started on that disk. One that grows again would else be taken in some day.
    pub(crate) fn bar(&self, node: NodeId, starts: &[Start]) {
        let process = starts.last().expect("its own").process;
        let bar = |notes: &mut Notes| {
            if let Some(met) = notes.met.get_mut(&node.0) {
                met.copies.push(process);
                met.copies.drain(..met.copies.len().saturating_sub(COPIES_MAX));
            }
        };
        let is_barred = self.met(node).is_some_and(|met| met.copies.contains(&process));
        // 0: its number is not known.
        if process != 0
            && !is_barred
            && let Err(error) = self.change(bar)
        {
            tracing::warn!(node = node.0, %error, path = %self.path.display(), "it is not written down which disk is a copy");
        }
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers what another node showed. As durable as the disk allows: in memory it is known in any case.
    pub(crate) fn meet(&self, node: NodeId, shown: KnownPeer) {
        self.heard().met.insert(node.0);
        let meet = |notes: &mut Notes| {
            let known = notes.met.entry(node.0).or_insert_with(|| shown.clone());
            *known = KnownPeer {
                address: std::mem::take(&mut known.address),
                record: known.record,
                copies: std::mem::take(&mut known.copies),
                ..shown
            };
        };
        if let Err(error) = self.change(meet) {
            tracing::warn!(node = node.0, %error, path = %self.path.display(), "it is not written down who was met");
        }
    }

    /// Durable when it returns Ok; on an error the file is as it was, and the next change writes this one, too.
    fn change(&self, change: impl FnOnce(&mut Notes)) -> io::Result<()> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut notes = self.lock();
        change(&mut notes);
        let text = notes.clone();
        drop(notes);
        save(&self.path, &text)
    }

    fn lock(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn understand(text: &[u8]) -> Result<Notes, String> {
    let notes: Notes = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    if ![FORMAT, FORMAT_WITH_LEVEL].contains(&notes.format) {
        return Err(format!("its format {} is not known", notes.format));
    }
    let groups = notes.founding.iter().flat_map(|founding| &founding.groups);
    let mut groups = groups.map(|text| descriptor(text));
    let meta = groups.next().transpose()?;
    groups.try_for_each(|group| group.map(drop))?;
    notes.meta.as_deref().map(descriptor).transpose()?;
    match meta {
        Some(meta) if meta.group != GroupId::META => Err("the meta group does not come first".to_owned()),
        _ => Ok(notes),
    }
}

fn descriptor(text: &str) -> Result<RangeDescriptor, String> {
    let bytes = unhex(text).ok_or("a descriptor is not in hex digits")?;
    RangeDescriptor::decode(&bytes).map_err(|error| error.to_string())
}

fn unreadable(path: &Path, why: &str) -> Failure {
    Failure::new(
        Code::Corruption,
        format!("{} cannot be read: {why}", path.display()),
    )
    .hint("put a copy of it back, or replace this node")
}

fn save(path: &Path, notes: &Notes) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(notes).expect("plain data always has a text");
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&text)?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    let directory = path.parent().expect("it lies in the data directory");
    File::open(directory)?.sync_all()
}

/// The work that a recovery leaves to the running node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    /// The recovery has used ids below this one, so the meta group must not grant them.
    pub(crate) next_id: u64,
    /// Ranges that no longer exist. They have no leader that could end their operations.
    pub(crate) removed: BTreeSet<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_cluster_began_with_is_remembered_and_damage_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ClusterFile::open(directory.path(), NodeId(1));
        let cluster_file = open().unwrap();
        assert!(cluster_file.founding().is_none());
        let nodes = BTreeMap::from([(NodeId(1), "a:1".to_owned()), (NodeId(2), "b:1".to_owned())]);
        let placement = Placement::of_new_cluster(&nodes.keys().copied().collect(), &["a".into()]);
        let founding = Founding { nodes, placement };
        cluster_file.found(&founding).unwrap();
        assert_eq!(open().unwrap().founding(), Some((founding.clone(), false)));
        assert_eq!(
            cluster_file.found(&founding).unwrap_err().code,
            Code::Conflict,
            "once"
        );
        cluster_file.born().unwrap();
        assert_eq!(open().unwrap().founding(), Some((founding, true)));
        let path = directory.path().join(FILE);
        let text = std::fs::read_to_string(&path).unwrap();
        for (from, to) in [("\"format\": 1", "\"format\": 3"), ("\"01", "\"0x"), ("{", "")] {
            std::fs::write(&path, text.replacen(from, to, 1)).unwrap();
            let failure = open().err().expect("it is damaged");
            assert_eq!(failure.code, Code::Corruption, "{failure}");
        }
    }

    #[test]
    fn what_the_first_version_would_skip_it_does_not_open() {
        let directory = tempfile::tempdir().unwrap();
        let format = || {
            let text = std::fs::read(directory.path().join(FILE)).unwrap();
            serde_json::from_slice::<serde_json::Value>(&text).unwrap()["format"].clone()
        };
        let cluster_file = ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        cluster_file.begin(1, 0).unwrap();
        assert_eq!(format(), 1, "it may go back as long as nothing new was used");
        assert!(cluster_file.use_level(CURRENT_LEVEL));
        assert_eq!(format(), 2);
        let again = ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        assert_eq!(again.needed_level(), CURRENT_LEVEL);
    }

    #[test]
    fn a_node_file_that_is_older_than_its_cluster_file_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let begin = |incarnation, record| {
            let cluster_file = ClusterFile::open(directory.path(), NodeId(1)).unwrap();
            cluster_file
                .begin(incarnation, record)
                .map_err(|failure| failure.code)
        };
        for start in 1..=12 {
            let starts = begin(start, 10 * start).unwrap();
            assert_eq!(starts.last().map(|start| start.incarnation), Some(start));
            assert!(starts.len() <= STARTS_MAX);
        }
        assert_eq!(begin(12, 200), Err(Code::Identity));
        assert_eq!(begin(13, 119), Err(Code::Identity));
        assert!(begin(20, 120).is_ok(), "an older version ran meanwhile");
    }

    #[test]
    fn a_node_that_was_lost_with_an_older_version_does_not_keep_newer_rules_out_for_ever() {
        let directory = tempfile::tempdir().unwrap();
        let cluster_file = ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        let old = |file| KnownPeer {
            rules: 1,
            ..KnownPeer::of(file, 1)
        };
        cluster_file
            .change(|notes| drop(notes.met.insert(2, old(7))))
            .unwrap();
        assert!(
            !cluster_file.all_have(CURRENT_LEVEL, Duration::ZERO)
                && cluster_file.all_have(CURRENT_LEVEL, GONE_AFTER)
        );
        cluster_file.meet(NodeId(2), old(7));
        assert!(!cluster_file.all_have(CURRENT_LEVEL, GONE_AFTER), "it is there");
    }

    #[test]
    fn an_older_node_that_has_left_does_not_delay_newer_rules() {
        let directory = tempfile::tempdir().unwrap();
        let cluster_file = ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        let old = || KnownPeer {
            rules: CURRENT_LEVEL - 1,
            ..KnownPeer::of(7, 1)
        };
        cluster_file
            .change(|notes| drop(notes.met.insert(2, old())))
            .unwrap();
        cluster_file.meet(NodeId(2), old());
        assert!(!cluster_file.use_level(CURRENT_LEVEL));
        cluster_file.change(|notes| notes.left.extend([2])).unwrap();
        assert!(cluster_file.use_level(CURRENT_LEVEL));
    }

    #[test]
    fn the_longest_pledge_is_remembered() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        assert_eq!(open().pledge_max(), Duration::ZERO);
        let (long, short) = (Duration::from_secs(2), Duration::from_millis(300));
        assert!(open().allow_pledges(long) && open().allow_pledges(short));
        assert!(open().pledge_max() >= long);
    }

    #[test]
    fn a_cluster_that_was_given_up_stays_so() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ClusterFile::open(directory.path(), NodeId(1)).unwrap();
        open().give_up("another one was first");
        let failure = open().begin(2, 0).unwrap_err();
        assert_eq!(
            (failure.code, &*failure.message),
            (Code::Identity, "another one was first")
        );
    }
}
