//! Implements the untyped [`StateMachine`] trait on top of an application's typed [`Machine`].
//!
//! The adapter keeps one machine per group (`group.rs`). At each checkpoint it saves the machine into the
//! group's rows, so that the machine and the rows stay consistent. `entry.rs` defines the entries that it
//! applies.

pub(super) mod exports;
pub(super) mod group;
pub(super) mod sessions;

use super::Error;
use super::codec::{decode, encode_bytes};
use super::database::Databases;
use super::entry::{self, Action};
use super::export_format::Head;
use super::locks::lock;
use super::machine::Machine;
use crate::machine::{Queried, StateMachine};
use crate::parts::{Cause, FatalError, FatalHandler, FatalKind, Rows};
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, Instant, NodeId, Payload, ReplicaId, Stamp};
use bytes::Bytes;
use exports::{ExportRequests, ExportedRows, Page};
use group::{Group, GroupContext};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::mpsc::Sender;

/// A factory that creates a group's machine in its initial state.
pub(super) type MachineFactory<M> = Arc<dyn Fn(GroupId) -> M + Send + Sync>;

/// The groups that have state on this node, with their descriptors.
#[derive(Clone, Debug, Default)]
pub(super) struct HostedGroups(Arc<Mutex<BTreeMap<GroupId, Bytes>>>);

impl HostedGroups {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Bytes>> {
        lock(&self.0)
    }
}

/// The other nodes of the roster, as the workers see them.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerList(Arc<Mutex<Vec<NodeId>>>);

impl PeerList {
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<NodeId>> {
        lock(&self.0)
    }
}

/// The state that all adapters of a node share with the node.
#[derive(Clone, Default)]
pub(super) struct AdapterShared {
    pub(super) living: HostedGroups,
    pub(super) peers: PeerList,
    pub(super) fatal: FatalHandler,
    pub(super) databases: Option<Arc<Databases>>,
}

/// A [`StateMachine`] that runs one [`Machine`] for each of a worker's groups.
///
/// The builder creates adapters itself. The type is public for applications that assemble their own workers.
pub struct Adapter<M> {
    rows: ExportedRows,
    make: MachineFactory<M>,
    groups: BTreeMap<GroupId, Group<M>>,
    /// The groups that have applied entries since the last checkpoint cut.
    changed: BTreeSet<GroupId>,
    common: AdapterShared,
    pub(super) export_requests: Arc<ExportRequests>,
}

impl<M: Machine> Adapter<M> {
    /// Creates an adapter over one worker's `rows`. `make` must return a group's machine in its initial
    /// state.
    pub fn new(rows: Box<dyn Rows>, make: impl Fn(GroupId) -> M + Send + Sync + 'static) -> Adapter<M> {
        Adapter::sharing(rows, Arc::new(make), AdapterShared::default())
    }

    pub(super) fn sharing(rows: Box<dyn Rows>, make: MachineFactory<M>, common: AdapterShared) -> Adapter<M> {
        Adapter {
            rows: ExportedRows::new(rows),
            make,
            groups: BTreeMap::new(),
            changed: BTreeSet::new(),
            common,
            export_requests: Arc::default(),
        }
    }

    /// Sets the function that terminates the process when a committed command cannot be decoded, or a state
    /// cannot be saved or loaded. Continuing would make this replica diverge from the others.
    ///
    /// The default prints one line to standard error and exits with code 73.
    pub fn with_fatal(mut self, fatal: fn(String) -> !) -> Adapter<M> {
        self.common.fatal = FatalHandler::new(move |error| fatal(error.message));
        self
    }

    /// Encodes `command` as the payload of a proposal.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the command cannot be encoded.
    pub fn command(command: &M::Command) -> Result<Bytes, Error> {
        let kind = match M::shrinks(command) {
            true => entry::SHRINKING,
            false => entry::COMMAND,
        };
        encode_bytes(&[kind], command)
    }

    /// Encodes `query` as the payload of a read.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the query cannot be encoded.
    pub fn query(query: &M::Query) -> Result<Bytes, Error> {
        encode_bytes(&[], query)
    }

    /// Decodes a worker's response into a [`Machine::Answer`] or a [`Machine::Found`].
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the response cannot be decoded as `T`, or the error that the response
    /// contains.
    pub fn answer<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Error> {
        decode(answer)?
    }

    /// Decodes the response to a command. A response that cannot be decoded becomes [`Error::Unknown`],
    /// because the command has taken effect.
    pub(super) fn command_answer(group: GroupId, response: &[u8]) -> Result<M::Answer, Error> {
        decode(response).unwrap_or_else(|why| {
            tracing::error!(group = group.0, %why, "a command was applied, but its answer is lost");
            Err(Error::Unknown)
        })
    }

    /// Checks that this program could apply an entry with `payload`.
    pub(super) fn check(payload: &[u8]) -> Result<(), Error> {
        match Action::parse(payload)? {
            Action::Command(command) | Action::Sequenced(_, command) => {
                decode::<M::Command>(command).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Loads a group from its rows. Startup calls this before it opens the group, while it can still return
    /// an error.
    pub(super) fn load(&mut self, id: GroupId) -> Result<(), Cause> {
        let group = Group::load(id, (self.make)(id), &self.rows, self.common.databases.as_deref())?;
        self.groups.insert(id, group);
        Ok(())
    }

    /// Brings the rows of a group up to date with its state in memory, and returns its last applied entry.
    fn save(&mut self, id: GroupId) -> EntryId {
        let group = self.groups.get_mut(&id).expect("what changed is open");
        let database = self.common.databases.as_ref().map(|databases| databases.sync(id));
        group.save_records(&mut self.rows, database);
        if database.is_none()
            && let Err(why) = group.save_machine(&mut self.rows, || (self.make)(id))
        {
            self.common.fatal.fail(machine_error(format!(
                "the state of {id} does not survive `save` and `load`: {why}; no data is lost: fix the program and restart it"
            )));
        }
        group.applied
    }

    fn begin_export(&mut self, id: GroupId, pages: Sender<Page>) {
        let first = match self.groups.get(&id) {
            None => Page::Failed("this node has no replica of the group"),
            Some(group) if group.is_importing() => Page::Failed("the import of the group is not complete"),
            Some(group) => {
                let head = Head::new(group.index(), group.clock.0);
                if self.changed.contains(&id) {
                    self.save(id);
                }
                self.rows.begin(id, pages.clone());
                Page::Head(head)
            }
        };
        // Sending fails only if the export was cancelled, which `advance` notices.
        let _ = pages.try_send(first);
    }
}

fn machine_error(message: String) -> FatalError {
    FatalError::new(FatalKind::Machine, message)
}

impl<M: Machine> StateMachine for Adapter<M> {
    fn apply(&mut self, id: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let group = self
            .groups
            .get_mut(&id)
            .expect("opened before anything is applied");
        self.changed.insert(id);
        // Hold the lock while the entries are applied, so that no snapshot replaces the database meanwhile.
        let position = self
            .common
            .databases
            .as_ref()
            .map(|databases| databases.position(id));
        let mut position = position.as_deref().map(lock);
        let mut around = GroupContext {
            rows: &mut self.rows,
            fatal: &self.common.fatal,
            database: position.as_deref().copied().flatten(),
        };
        for entry in entries {
            group.applied = entry.id;
            if let Payload::Noop(stamp) | Payload::Command(stamp, _) = entry.payload {
                group.clock = group.clock.max(stamp);
            }
            let Payload::Command(_, payload) = &entry.payload else {
                answers.push(Bytes::new());
                continue;
            };
            answers.push(group.apply(payload, &mut around).unwrap_or_else(|why| {
                self.common.fatal.fail(machine_error(format!(
                    "cannot apply committed entry {} of {id}: {why}; no data is lost: start a version of the program that knows the command",
                    entry.id
                )))
            }));
        }
        if let Some(position) = &mut position {
            **position = position.max(Some(group.applied.index.0));
        }
    }

    /// Evaluates a query on the group's machine. An empty query skips the machine, and is used only to
    /// confirm that this replica is up to date.
    fn query(&mut self, id: GroupId, query: &Bytes, stamp: Stamp) -> Queried {
        if query.is_empty() {
            return Queried::Answer(Bytes::new());
        }
        let group = &self.groups[&id];
        let around = GroupContext {
            rows: &mut self.rows,
            fatal: &self.common.fatal,
            database: None,
        };
        match group.query(query, around) {
            (_, true) if group.clock < stamp => Queried::AdvanceClock,
            (response, _) => Queried::Answer(response),
        }
    }

    fn clock(&self, group: GroupId) -> Stamp {
        self.groups.get(&group).map_or(Stamp(0), |group| group.clock)
    }

    /// Serves the exports, because the worker calls this method once in every turn.
    fn tell_time(&mut self, _now: Instant) {
        for (group, pages) in self.export_requests.take() {
            self.begin_export(group, pages);
        }
        self.rows.advance();
    }

    fn freeze(&mut self, cut: CutId) {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let applied: Vec<_> = changed.map(|group| (group, self.save(group))).collect();
        self.rows.freeze(cut, &applied);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.common.living.lock().get(&group).cloned().unwrap_or_default()
    }

    fn growth(&self, command: &[u8]) -> u64 {
        if entry::grows(command) {
            command.len() as u64
        } else {
            0
        }
    }

    fn may_create(&self, _group: GroupId, _descriptor: &Bytes) -> bool {
        true
    }

    fn possible_hosts(&self, _group: GroupId, _replica: ReplicaId) -> Vec<NodeId> {
        self.common.peers.lock().clone()
    }

    fn forget(&mut self, group: GroupId) {
        self.rows.forget(group);
        self.groups.remove(&group);
        self.changed.remove(&group);
        if let Some(databases) = &self.common.databases {
            databases.delete(group);
        }
        self.common.living.lock().remove(&group);
    }

    fn open(&mut self, id: GroupId, descriptor: &Bytes, applied: EntryId) {
        if !self.groups.contains_key(&id)
            && let Err(why) = self.load(id)
        {
            self.common.fatal.fail(machine_error(format!(
                "the state of {id} cannot be loaded: {why}; start a version of the program that can load it"
            )));
        }
        let group = self.groups.get_mut(&id).expect("it is loaded");
        group.applied = applied;
        if let Some(databases) = &self.common.databases {
            databases.opened(id, group.database.max(applied.index.0));
        }
        self.common.living.lock().insert(id, descriptor.clone());
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.rows.install(group);
        self.groups.remove(&group);
        self.changed.remove(&group);
        self.open(group, descriptor, snapshot);
    }
}

impl<M> std::fmt::Debug for Adapter<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Adapter({} groups)", self.groups.len())
    }
}
