//! Implements the untyped [`StateMachine`] trait on top of an application's typed [`Machine`].
//!
//! The adapter keeps one machine per group (`group.rs`). At each checkpoint it saves the machine into the
//! group's rows, so that the machine and the rows stay consistent. `entry.rs` defines the entries that it
//! applies, and `batch.rs` applies them. The builder runs the adapter outside its worker's turns (`jobs.rs`).

pub(super) mod batch;
pub(super) mod deletions;
pub(super) mod exports;
pub(super) mod group;
pub(super) mod handovers;
mod hangs;
mod hosted;
pub(super) mod jobs;
pub(super) mod sessions;
mod state;

use super::Error;
use super::catalog::META;
use super::codec::{Codec, OK_PREFIX, decode, decode_command};
use super::database::Databases;
use super::entry::{self, Action};
use super::export_format::Head;
use super::machine::Machine;
use crate::host::Attachment;
use crate::machine::{Queried, StateMachine};
use crate::parts::{Cause, FatalError, FatalHandler, FatalKind, Rows};
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, NodeId, ReplicaId, Timestamp};
use batch::{Cursor, DecodedCommands};
use bytes::Bytes;
use deletions::DeletedGroups;
use exports::{ExportRequests, ExportedRows, Page};
use group::Group;
use handovers::HandoverRequests;
use hangs::CallCounter;
use hosted::HostedMachine;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use state::GroupContext;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc::Sender;

/// A factory that creates a group's machine in its initial state.
pub(super) type MachineFactory<M> = Arc<dyn Fn(GroupId) -> M + Send + Sync>;

/// The groups that have state on this node, with their descriptors.
pub(super) type HostedGroups = Arc<Mutex<BTreeMap<GroupId, Bytes>>>;

/// The other nodes of the roster, as the workers see them.
pub(super) type PeerList = Arc<Mutex<Vec<NodeId>>>;

/// The state that all adapters of a node share with the node.
#[derive(Clone, Default)]
pub(super) struct AdapterShared {
    pub(super) living: HostedGroups,
    pub(super) peers: PeerList,
    pub(super) fatal: FatalHandler,
    pub(super) databases: Option<Arc<Databases>>,
    pub(super) handovers: Arc<HandoverRequests>,
    pub(super) deleted: Arc<DeletedGroups>,
}

impl AdapterShared {
    /// Returns the program's database, unless there is none or `group` keeps its state in rows.
    fn databases_of(&self, group: GroupId) -> Option<&Databases> {
        self.databases.as_deref().filter(|_| group != META)
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.living.lock().get(&group).cloned().unwrap_or_default()
    }
}

/// A call of [`StateMachine`] that creates, replaces or deletes a group's state, and waits for a job.
enum StateChange {
    Open(GroupId, Bytes, EntryId),
    Install(GroupId, Bytes, EntryId),
    Forget(GroupId),
}

/// A [`StateMachine`] that runs one [`Machine`] for each of a worker's groups.
///
/// The builder creates adapters itself. The type is public for applications that assemble their own workers.
pub struct Adapter<M> {
    rows: ExportedRows,
    make: MachineFactory<M>,
    groups: BTreeMap<GroupId, Group<M>>,
    /// The groups that have applied entries since they were last saved for a checkpoint.
    changed: BTreeSet<GroupId>,
    /// The groups that were saved since the last checkpoint cut, with their last applied entries.
    saved: BTreeMap<GroupId, EntryId>,
    common: AdapterShared,
    pub(super) export_requests: Arc<ExportRequests>,
    /// The changes with which the current job begins.
    state_changes: Vec<StateChange>,
    calls: Arc<CallCounter>,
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
            saved: BTreeMap::new(),
            common,
            export_requests: Arc::default(),
            state_changes: Vec::new(),
            calls: Arc::default(),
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
        M::CODEC.encode_bytes(&[entry::command_kind(M::shrinks(command))], command)
    }

    /// Encodes `query` as the payload of a read.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the query cannot be encoded.
    pub fn query(query: &M::Query) -> Result<Bytes, Error> {
        Codec::Named.encode_bytes(&[], query)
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
        let decoded = match response.strip_prefix(OK_PREFIX) {
            Some(answer) => decode(answer).map(Ok),
            None => decode(response),
        };
        decoded.unwrap_or_else(|why| {
            tracing::error!(group = group.0, %why, "a command was applied, but its answer is lost");
            Err(Error::Unknown)
        })
    }

    /// Decodes the commands in `payloads` for their proposals, and drops the payloads from the first one that
    /// this program could not apply. Fails if none remains.
    pub(super) fn check(payloads: &mut Vec<Bytes>) -> Result<Attachment, Error> {
        let command = |payload: &Bytes| match Action::parse(payload)? {
            Action::Command(command) | Action::Sequenced(_, command) => decode_command(command).map(Some),
            _ => Ok(None),
        };
        let mut commands = Vec::with_capacity(payloads.len());
        commands.push(command(&payloads[0])?);
        commands.extend(payloads[1..].iter().map_while(|payload| command(payload).ok()));
        payloads.truncate(commands.len());
        Ok(Box::new(DecodedCommands::<M>::new(commands)))
    }

    /// Loads a group from its rows. Startup calls this before it opens the group, while it can still return
    /// an error.
    pub(super) fn load(&mut self, id: GroupId) -> Result<(), Cause> {
        let machine = HostedMachine::new(id, &self.make);
        let group = Group::load(id, machine, &self.rows, self.common.databases_of(id))?;
        self.groups.insert(id, group);
        Ok(())
    }

    fn apply_from(&mut self, id: GroupId, cursor: Cursor<'_>) {
        let group = self
            .groups
            .get_mut(&id)
            .expect("opened before anything is applied");
        self.changed.insert(id);
        // Hold the lock while the entries are applied, so that no snapshot replaces the database meanwhile.
        let position = self
            .common
            .databases_of(id)
            .map(|databases| databases.position(id));
        let mut position = position.as_deref().map(Mutex::lock);
        let mut around = GroupContext {
            rows: &mut self.rows,
            fatal: &self.common.fatal,
            database: position.as_deref().copied().flatten(),
        };
        group.apply(cursor, &mut around, &self.calls);
        self.calls.end();
        if let Some(position) = &mut position {
            **position = position.max(Some(group.state.applied.index.0));
        }
        if group.state.is_deleted {
            self.common.deleted.push(id);
        }
    }

    /// Saves the groups that have changed since they were last saved.
    fn save_changed(&mut self) {
        for id in std::mem::take(&mut self.changed) {
            let applied = self.save(id);
            self.saved.insert(id, applied);
        }
    }

    /// Brings the rows of a group up to date with its state in memory, and returns its last applied entry.
    fn save(&mut self, id: GroupId) -> EntryId {
        let group = self.groups.get_mut(&id).expect("what changed is open");
        self.calls.begin();
        let database = self.common.databases_of(id).map(|databases| databases.sync(id));
        self.calls.end();
        group.save_records(&mut self.rows, database);
        if database.is_none()
            && let Err(why) = group.save_machine(&mut self.rows, || HostedMachine::new(id, &self.make))
        {
            self.common.fatal.fail(machine_error(format!(
                "the state of {id} does not survive `save` and `load`: {why}; no data is lost: fix the program and restart it"
            )));
        }
        group.state.applied
    }

    fn change_states(&mut self) {
        for change in std::mem::take(&mut self.state_changes) {
            match change {
                StateChange::Open(group, descriptor, applied) => self.open(group, &descriptor, applied),
                StateChange::Install(group, descriptor, snapshot) => {
                    self.install(group, &descriptor, snapshot)
                }
                StateChange::Forget(group) => self.forget(group),
            }
        }
    }

    fn serve_exports(&mut self) {
        for (group, pages) in self.export_requests.take() {
            self.begin_export(group, pages);
        }
        self.rows.advance();
    }

    fn begin_export(&mut self, id: GroupId, pages: Sender<Page>) {
        let first = match self.groups.get(&id) {
            None => Page::Failed("this node has no replica of the group"),
            Some(group) if group.state.is_importing() => {
                Page::Failed("the import of the group is not complete")
            }
            Some(group) => {
                let head = Head::new(group.state.index(), group.state.clock.0);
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
        self.apply_from(id, Cursor::new(entries, None, answers, &mut || false));
    }

    /// Evaluates a query on the group's machine. An empty query skips the machine, and is used only to
    /// confirm that this replica is up to date.
    fn query(&mut self, id: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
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
            (_, true) if group.state.clock < timestamp => Queried::AdvanceClock,
            (response, _) => Queried::Answer(response),
        }
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        self.groups
            .get(&group)
            .map_or(Timestamp(0), |group| group.state.clock)
    }

    fn freeze(&mut self, cut: CutId) {
        self.save_changed();
        let applied = Vec::from_iter(std::mem::take(&mut self.saved));
        self.rows.freeze(cut, &applied);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.common.descriptor(group)
    }

    fn growth(&self, command: &[u8]) -> u64 {
        entry::growth(command)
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
        self.saved.remove(&group);
        if let Some(databases) = self.common.databases_of(group) {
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
        group.state.applied = applied;
        if let Some(databases) = self.common.databases_of(id) {
            databases.opened(id, group.database.max(applied.index.0));
        }
        if group.state.is_deleted {
            self.common.deleted.push(id);
        }
        self.common.living.lock().insert(id, descriptor.clone());
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.rows.install(group);
        self.groups.remove(&group);
        self.changed.remove(&group);
        self.saved.remove(&group);
        self.open(group, descriptor, snapshot);
    }
}

impl<M> std::fmt::Debug for Adapter<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Adapter({} groups)", self.groups.len())
    }
}
