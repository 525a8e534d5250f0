//! Makes a [`StateMachine`] of a program's [`Machine`]: keeps one for each group, and saves and loads it in step with the rows.
//!
//! | row of a group | holds |
//! |---|---|
//! | `c` | the group clock, 8 bytes, big endian |
//! | `r` and a key | a row of the program's |
//! | `s` and a number of 4 bytes, big endian | a piece of what `save` gave; there are none before the first command |
//!
//! An entry's payload is one byte of [`kind`] and the encoded command. An answer is the encoded `Result` of the program's answer.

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

/// The first byte of a payload.
mod kind {
    pub(super) const COMMAND: u8 = 0;
    /// A command that needs no disk space. It is told here, so that nobody decodes a command only to admit it.
    pub(super) const SHRINKING: u8 = 1;
    /// Does nothing, and is answered with its index.
    pub(super) const MARK: u8 = 2;
}

/// The payload of an entry that does nothing.
pub(super) const MARK: Bytes = Bytes::from_static(&[kind::MARK]);

const CLOCK_KEY: &[u8] = b"c";
const PIECE_PREFIX: u8 = b's';
const PIECE_BYTES: usize = 256 << 10;

/// That of a store whose files are newer than the program: a restart alone does not help.
const EXIT_CODE: i32 = 73;

/// Makes a group's machine as it is before its first command.
pub(super) type Make<M> = Arc<dyn Fn(GroupId) -> M + Send + Sync>;

/// The groups that have a state on this node, and their descriptors.
#[derive(Clone, Debug, Default)]
pub(super) struct Living(Arc<Mutex<BTreeMap<GroupId, Bytes>>>);

impl Living {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Bytes>> {
        self.0.lock().expect("nothing panics while it holds the groups")
    }
}

/// The other nodes of the roster. Workers read this copy, because the roster is locked while it is written to disk.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerList(Arc<Mutex<Vec<NodeId>>>);

impl PeerList {
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<NodeId>> {
        self.0.lock().expect("nothing panics while it holds the peers")
    }
}

/// The [`Machine`]s of one worker's groups, as a [`StateMachine`]. The builder makes it; it is public for programs that put workers
/// together themselves.
pub struct Adapter<M> {
    rows: Box<dyn Rows>,
    make: Make<M>,
    groups: BTreeMap<GroupId, Group<M>>,
    /// Groups that applied something since the last cut.
    changed: BTreeSet<GroupId>,
    living: Living,
    peers: PeerList,
    fatal: fn(String) -> !,
}

struct Group<M> {
    machine: M,
    applied: EntryId,
    clock: Stamp,
    /// How many the rows hold.
    pieces: u32,
    is_saved: bool,
}

impl<M: Machine> Adapter<M> {
    /// Over one worker's rows. `make` gives a group's machine as it is before its first command.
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

    /// What ends the process when a committed command cannot be read, or a state not saved or loaded: to go on without it would make this
    /// replica differ from the others. By default one line on standard error, and exit code 73.
    pub fn with_fatal(self, fatal: fn(String) -> !) -> Adapter<M> {
        Adapter { fatal, ..self }
    }

    /// A command as the payload of a proposal.
    pub fn command(command: &M::Command) -> Result<Bytes, Error> {
        let kind = match M::shrinks(command) {
            true => kind::SHRINKING,
            false => kind::COMMAND,
        };
        Ok([&[kind], &encode(command)?[..]].concat().into())
    }

    /// A query as the payload of a read.
    pub fn query(query: &M::Query) -> Result<Bytes, Error> {
        Ok(encode(query)?.into())
    }

    /// The [`Machine::Answer`] or [`Machine::Found`] in what a worker answered.
    pub fn answer<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Error> {
        decode(answer)?
    }

    /// The command in a payload; None in a mark.
    pub(super) fn read_command(payload: &[u8]) -> Result<Option<M::Command>, Error> {
        match payload.split_first() {
            Some((&(kind::COMMAND | kind::SHRINKING), command)) => decode(command).map(Some),
            Some((&kind::MARK, [])) => Ok(None),
            _ => Err(Error::Encoding("not a command of this version".to_owned())),
        }
    }

    /// Reads a group's state from its rows. A start does so before it opens the group, while it can still return an error.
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
        // The log is about to be cut: this is the last moment at which a state that cannot be loaded loses nothing.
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
                    // An answer without a byte form is as good as lost: the command has taken effect.
                    let answer = group.machine.apply(command, &mut context);
                    answered(&answer).unwrap_or_else(|why| {
                        tracing::error!(group = id.0, %why, "a command was applied, and its answer is lost");
                        failed(Error::Unknown)
                    })
                }
                Ok(None) => encode_plain(&Ok::<_, Error>(entry.id.index.0)).into(),
                Err(why) => (self.fatal)(format!(
                    "entry {} of {id} is committed, and {why}; nothing is lost: start a version of the program that knows the command",
                    entry.id
                )),
            });
        }
    }

    /// The empty query only confirms that this node leads.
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
                    "the state of {group} does not survive `save` and `load`: {why}; nothing is lost: mend the program, and start it again"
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
                "the state of {group} cannot be loaded: {why}; start a version of the program that can"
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
    // Where stderr is full, the exit code still tells.
    let _ = writeln!(std::io::stderr(), "multiraft: {message}");
    std::process::exit(EXIT_CODE)
}
