//! Implements the untyped [`StateMachine`] trait on top of an application's typed [`Machine`].
//!
//! The adapter keeps one machine per group. At each checkpoint it saves the machine into the group's rows, so
//! that the machine and the rows stay consistent.
//!
//! | row key | value |
//! |---|---|
//! | `c` | the group clock, as 8 big-endian bytes |
//! | `r` and a key | a row of the application |
//! | `s` and a 4-byte big-endian number | a chunk of the output of `save` (none before the first command) |
//!
//! An entry's payload is one [`kind`] byte followed by the encoded command. A response is an encoded `Result`
//! that wraps the application's answer.

use super::Error;
use super::codec::{decode, encode, encode_plain};
use super::machine::{Context, Machine};
use crate::machine::{Queried, StateMachine};
use crate::parts::{Cause, Rows};
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, NodeId, Payload, ReplicaId, Stamp};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};

/// Values of the first byte of an entry's payload, which identifies its kind.
mod kind {
    pub(super) const COMMAND: u8 = 0;
    /// A command that needs no disk space. The kind byte records this, so that the admission check need not
    /// decode the command.
    pub(super) const SHRINKING: u8 = 1;
    /// A no-op entry whose response is its log index.
    pub(super) const MARK: u8 = 2;
}

/// The payload of a no-op entry whose response is its log index.
pub(super) const MARK: Bytes = Bytes::from_static(&[kind::MARK]);

const CLOCK_KEY: &[u8] = b"c";
const PIECE_PREFIX: u8 = b's';
const PIECE_BYTES: usize = 256 << 10;

/// The exit code for a state or command that this program cannot read. The store uses the same code for files
/// that are newer than the program, because in both cases a restart alone does not help.
const EXIT_CODE: i32 = 73;

/// A factory that creates a group's machine in its initial state.
pub(super) type Make<M> = Arc<dyn Fn(GroupId) -> M + Send + Sync>;

/// The groups that have state on this node, with their descriptors.
#[derive(Clone, Debug, Default)]
pub(super) struct Living(Arc<Mutex<BTreeMap<GroupId, Bytes>>>);

impl Living {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Bytes>> {
        self.0.lock().expect("nothing panics while it holds the groups")
    }
}

/// The other nodes of the roster. Workers read this copy, because the roster is locked while it is written to
/// disk.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerList(Arc<Mutex<Vec<NodeId>>>);

impl PeerList {
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<NodeId>> {
        self.0.lock().expect("nothing panics while it holds the peers")
    }
}

/// A [`StateMachine`] that runs one [`Machine`] for each of a worker's groups.
///
/// The builder creates adapters itself. The type is public for applications that assemble their own workers.
pub struct Adapter<M> {
    rows: Box<dyn Rows>,
    make: Make<M>,
    groups: BTreeMap<GroupId, Group<M>>,
    /// The groups that have applied entries since the last checkpoint cut.
    changed: BTreeSet<GroupId>,
    living: Living,
    peers: PeerList,
    fatal: fn(String) -> !,
}

struct Group<M> {
    machine: M,
    applied: EntryId,
    clock: Stamp,
    /// The number of rows that hold chunks of the saved machine.
    pieces: u32,
    is_saved: bool,
}

impl<M: Machine> Adapter<M> {
    /// Creates an adapter over one worker's `rows`. `make` must return a group's machine in its initial
    /// state.
    pub fn new(rows: Box<dyn Rows>, make: impl Fn(GroupId) -> M + Send + Sync + 'static) -> Adapter<M> {
        Adapter::sharing(rows, Arc::new(make), Living::default(), PeerList::default())
    }

    pub(super) fn sharing(rows: Box<dyn Rows>, make: Make<M>, living: Living, peers: PeerList) -> Adapter<M> {
        Adapter {
            rows,
            make,
            groups: BTreeMap::new(),
            changed: BTreeSet::new(),
            living,
            peers,
            fatal: exit,
        }
    }

    /// Sets the function that terminates the process when a committed command cannot be decoded, or a state
    /// cannot be saved or loaded. Continuing would make this replica diverge from the others.
    ///
    /// The default prints one line to standard error and exits with code 73.
    pub fn with_fatal(self, fatal: fn(String) -> !) -> Adapter<M> {
        Adapter { fatal, ..self }
    }

    /// Encodes `command` as the payload of a proposal.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the command cannot be encoded.
    pub fn command(command: &M::Command) -> Result<Bytes, Error> {
        let kind = match M::shrinks(command) {
            true => kind::SHRINKING,
            false => kind::COMMAND,
        };
        Ok([&[kind], &encode(command)?[..]].concat().into())
    }

    /// Encodes `query` as the payload of a read.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Encoding`] if the query cannot be encoded.
    pub fn query(query: &M::Query) -> Result<Bytes, Error> {
        Ok(encode(query)?.into())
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

    /// Decodes the command in an entry's payload. Returns `None` for a `MARK` entry.
    pub(super) fn read_command(payload: &[u8]) -> Result<Option<M::Command>, Error> {
        match payload.split_first() {
            Some((&(kind::COMMAND | kind::SHRINKING), command)) => decode(command).map(Some),
            Some((&kind::MARK, [])) => Ok(None),
            _ => Err(Error::Encoding(
                "this version does not know the kind of the command".to_owned(),
            )),
        }
    }

    /// Loads a group's machine and clock from its rows. Startup calls this before it opens the group, while
    /// it can still return an error instead of exiting.
    pub(super) fn load(&mut self, group: GroupId) -> Result<(), Cause> {
        let (mut saved, mut pieces) = (Vec::new(), 0);
        let (start, end) = ([PIECE_PREFIX], [PIECE_PREFIX + 1]);
        self.rows.scan(group, &start, &end, &mut |_, piece| {
            saved.extend_from_slice(piece);
            pieces += 1;
            ControlFlow::Continue(())
        });
        let mut machine = (self.make)(group);
        if pieces > 0 {
            machine.load(&saved)?;
        }
        let clock = match self.rows.get(group, CLOCK_KEY) {
            Some(clock) => Stamp(u64::from_be_bytes(clock[..].try_into()?)),
            None => Stamp(0),
        };
        let loaded = Group {
            machine,
            applied: EntryId::ZERO,
            clock,
            pieces,
            is_saved: true,
        };
        self.groups.insert(group, loaded);
        Ok(())
    }

    fn save(&mut self, id: GroupId) -> Result<EntryId, Cause> {
        let group = self.groups.get_mut(&id).expect("what changed is open");
        let clock = Bytes::copy_from_slice(&group.clock.0.to_be_bytes());
        self.rows.put(id, CLOCK_KEY, clock);
        if group.is_saved {
            return Ok(group.applied);
        }
        let saved = Bytes::from(group.machine.save()?);
        // Verify that the saved state can be loaded. The log is about to be truncated, so this is the last
        // point at which a failure loses no data.
        (self.make)(id).load(&saved)?;
        let pieces = u32::try_from(saved.len().div_ceil(PIECE_BYTES).max(1))?;
        for number in 0..pieces.max(group.pieces) {
            let key = [&[PIECE_PREFIX], &number.to_be_bytes()[..]].concat();
            let start = number as usize * PIECE_BYTES;
            match number < pieces {
                true => self
                    .rows
                    .put(id, &key, saved.slice(start..saved.len().min(start + PIECE_BYTES))),
                false => self.rows.delete(id, &key),
            }
        }
        (group.pieces, group.is_saved) = (pieces, true);
        Ok(group.applied)
    }
}

impl<M> Group<M> {
    fn context<'a>(&self, group: GroupId, rows: &'a mut dyn Rows) -> Context<'a> {
        Context {
            rows,
            group,
            index: self.applied.index,
            clock: self.clock,
            is_timed: Cell::new(false),
        }
    }
}

impl<M: Machine> StateMachine for Adapter<M> {
    fn apply(&mut self, id: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let group = self
            .groups
            .get_mut(&id)
            .expect("opened before anything is applied");
        self.changed.insert(id);
        for entry in entries {
            group.applied = entry.id;
            if let Payload::Noop(stamp) | Payload::Command(stamp, _) = entry.payload {
                group.clock = group.clock.max(stamp);
            }
            let Payload::Command(_, payload) = &entry.payload else {
                answers.push(Bytes::new());
                continue;
            };
            answers.push(match Self::read_command(payload) {
                Ok(Some(command)) => {
                    group.is_saved = false;
                    let mut context = group.context(id, &mut *self.rows);
                    // If the answer cannot be encoded, report `Unknown` rather than a failure, because the
                    // command has taken effect.
                    let answer = group.machine.apply(command, &mut context);
                    answered(&answer).unwrap_or_else(|why| {
                        tracing::error!(group = id.0, %why, "a command was applied, but its answer cannot be encoded");
                        failed(Error::Unknown)
                    })
                }
                Ok(None) => encode_plain(&Ok::<_, Error>(entry.id.index.0)).into(),
                Err(why) => (self.fatal)(format!(
                    "cannot apply committed entry {} of {id}: {why}; no data is lost: start a version of the program that knows the command",
                    entry.id
                )),
            });
        }
    }

    /// Evaluates a query on the group's machine. An empty query skips the machine, and is used only to
    /// confirm that this node is the leader.
    fn query(&mut self, id: GroupId, query: &Bytes, stamp: Stamp) -> Queried {
        if query.is_empty() {
            return Queried::Answer(Bytes::new());
        }
        let group = &self.groups[&id];
        let context = group.context(id, &mut *self.rows);
        let found = decode(query).map(|query| group.machine.query(query, &context));
        if context.is_timed.get() && group.clock < stamp {
            return Queried::AdvanceClock;
        }
        Queried::Answer(found.and_then(|found| answered(&found)).unwrap_or_else(failed))
    }

    fn clock(&self, group: GroupId) -> Stamp {
        self.groups.get(&group).map_or(Stamp(0), |group| group.clock)
    }

    fn freeze(&mut self, cut: CutId) {
        let mut applied = Vec::new();
        for group in std::mem::take(&mut self.changed) {
            match self.save(group) {
                Ok(entry) => applied.push((group, entry)),
                Err(why) => (self.fatal)(format!(
                    "the state of {group} does not survive `save` and `load`: {why}; no data is lost: fix the program and restart it"
                )),
            }
        }
        self.rows.freeze(cut, &applied);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.living.lock().get(&group).cloned().unwrap_or_default()
    }

    fn growth(&self, command: &[u8]) -> u64 {
        match command.first() {
            Some(&kind::COMMAND) => command.len() as u64,
            _ => 0,
        }
    }

    fn may_create(&self, _group: GroupId, _descriptor: &Bytes) -> bool {
        true
    }

    fn possible_hosts(&self, _group: GroupId, _replica: ReplicaId) -> Vec<NodeId> {
        self.peers.lock().clone()
    }

    fn forget(&mut self, group: GroupId) {
        self.rows.forget(group);
        self.groups.remove(&group);
        self.changed.remove(&group);
        self.living.lock().remove(&group);
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        if !self.groups.contains_key(&group)
            && let Err(why) = self.load(group)
        {
            (self.fatal)(format!(
                "the state of {group} cannot be loaded: {why}; start a version of the program that can load it"
            ));
        }
        self.groups.get_mut(&group).expect("it is loaded").applied = applied;
        self.living.lock().insert(group, descriptor.clone());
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

fn answered<T: Serialize>(answer: &T) -> Result<Bytes, Error> {
    encode(&Ok::<_, Error>(answer)).map(Bytes::from)
}

fn failed(error: Error) -> Bytes {
    encode_plain(&Err::<(), _>(error)).into()
}

fn exit(message: String) -> ! {
    // Ignore a failed write to stderr, because the exit code still reports the problem.
    let _ = writeln!(std::io::stderr(), "multiraft: {message}");
    std::process::exit(EXIT_CODE)
}
