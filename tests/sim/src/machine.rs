//! The replicated state of the simulation: for each key, an append-only list of the IDs of its writes.
//!
//! Workers run the product's state machine (`product`), or a fast one if their disk is a model. The fast one
//! stores each list as its length and a hash, keeps a checksum over everything applied, and does not split
//! ranges. Both report each entry that they apply, so that the checkers see every step of every replica.

use super::bugs::Bug;
use super::options::DiskKind;
use super::product;
use super::spans::observer::{Frontier, Observation};
use bytes::Bytes;
use flotilla_history::rng::fold;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::internal::{LeasedReads, Loads, Relocations, Splits};
use multiraft::{
    CutId, Entry, EntryId, GroupId, Instant, LoadId, Membership, NodeId, Payload, Queried, ReleasedState,
    ReplicaId, SplitChild, StateMachine, Timestamp, Unapplied,
};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

/// One write, given as its unique ID and its key. Padding is added when it is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Command {
    pub(super) write: u64,
    pub(super) key: u8,
}

impl Command {
    fn encode(self, pad: usize) -> Bytes {
        let mut bytes = self.write.to_le_bytes().to_vec();
        bytes.push(self.key);
        bytes.resize(bytes.len() + pad, 0xa5);
        Bytes::from(bytes)
    }

    fn decode(bytes: &[u8]) -> Command {
        let (write, rest) = bytes.split_first_chunk().expect("a command holds its number");
        Command {
            write: u64::from_le_bytes(*write),
            key: rest[0],
        }
    }
}

/// One read of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query {
    pub(super) key: u8,
    /// Whether the read requires a group clock that is ahead of the applied timestamps.
    pub(super) ahead: bool,
}

impl Query {
    fn encode(self) -> Bytes {
        Bytes::from(vec![self.key, u8::from(self.ahead)])
    }
}

/// A key's list, stored as its length and an order-dependent hash of its contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    pub(super) len: u64,
    pub(super) hash: u64,
}

impl List {
    pub(super) fn append(&mut self, write: u64) {
        self.len += 1;
        self.hash = fold(self.hash, &write.to_le_bytes());
    }

    fn encode(self) -> Bytes {
        Bytes::from([self.len.to_le_bytes(), self.hash.to_le_bytes()].concat())
    }

    fn decode(answer: &[u8]) -> List {
        let word = |at: usize| u64::from_le_bytes(answer[at..at + 8].try_into().expect("eight bytes"));
        List {
            len: word(0),
            hash: word(8),
        }
    }
}

/// A key's list as an answer reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReportedList {
    pub(super) len: u64,
    /// The list's hash, or `None` if the answer gives only the length.
    pub(super) hash: Option<u64>,
}

impl From<List> for ReportedList {
    fn from(List { len, hash }: List) -> ReportedList {
        ReportedList {
            len,
            hash: Some(hash),
        }
    }
}

/// An answer as a client interprets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecodedAnswer {
    Seen(ReportedList),
    /// The request had no effect, because another range owns the key.
    Elsewhere,
}

/// The encoding of requests and answers for a state machine.
#[derive(Clone, Copy, Debug)]
pub(super) enum Language {
    /// The encoding of the fast state machine.
    Lists,
    /// The encoding of the product's state machine.
    Commands,
}

impl Language {
    /// Returns the encoding that workers on this kind of disk use.
    pub(super) fn of(disk: DiskKind) -> Language {
        match disk {
            DiskKind::Model => Language::Lists,
            DiskKind::NodeFile => Language::Commands,
        }
    }

    /// Encodes a write with `pad` bytes of padding.
    pub(super) fn write(self, command: Command, pad: usize) -> Bytes {
        match self {
            Language::Lists => command.encode(pad),
            Language::Commands => product::write(command, pad),
        }
    }

    pub(super) fn read(self, query: Query) -> Bytes {
        match self {
            Language::Lists => query.encode(),
            Language::Commands => product::read(query),
        }
    }

    /// Decodes an answer as a client does.
    pub(super) fn decode_answer(self, answer: &Bytes) -> DecodedAnswer {
        match self {
            Language::Lists => DecodedAnswer::Seen(List::decode(answer).into()),
            Language::Commands => product::decode_answer(answer),
        }
    }
}

/// The metadata of a group's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    /// The last entry that the state reflects.
    pub(super) applied: EntryId,
    pub(super) clock: Timestamp,
    /// A checksum over everything applied.
    pub(super) checksum: u64,
}

/// The storage for the rows of a worker's groups. Rows that were never written read as empty.
pub(super) trait Rows: Send {
    fn head(&self, group: GroupId) -> Head;
    fn list(&self, group: GroupId, key: u8) -> List;
    fn write_list(&mut self, group: GroupId, key: u8, list: List);
    /// Writes the group's metadata. Called after the lists that it covers are written.
    fn write_head(&mut self, group: GroupId, head: Head);
    /// Sets a copy of the rows aside for the checkpoint `cut`. Later writes belong to the next checkpoint.
    fn freeze(&mut self, cut: CutId);
    /// Switches to the rows of a snapshot that was installed for the group.
    fn install(&mut self, group: GroupId);
    fn forget(&mut self, group: GroupId);
}

/// One entry as one replica applied it.
#[derive(Clone, Debug)]
pub(super) struct AppliedEntry {
    pub(super) group: GroupId,
    pub(super) id: EntryId,
    /// The write that took effect.
    pub(super) command: Option<Command>,
    pub(super) membership: Option<Membership>,
}

/// An entry with a command, and the answer that the product's state machine gave.
#[derive(Clone, Debug)]
pub(super) struct ExecutedCommand {
    pub(super) group: GroupId,
    pub(super) id: EntryId,
    pub(super) payload: Bytes,
    pub(super) answer: Bytes,
}

/// A group's state on one node.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) group: GroupId,
    /// The last entry that the state reflects.
    pub(super) applied: EntryId,
    /// A checksum over the whole state.
    pub(super) checksum: u64,
    pub(super) range: Arc<RangeDescriptor>,
    /// Whether the range has stopped serving because a neighbour is about to absorb it.
    pub(super) is_frozen: bool,
    /// The range's internal rows, which include its locks, and the rows of the transaction clients' keys.
    pub(super) rows: BTreeMap<Bytes, Bytes>,
}

/// The effect of a merge entry on a range.
#[derive(Clone, Debug)]
pub(super) enum MergeEffect {
    /// The range stopped serving, so that this neighbour can absorb its keys.
    Frozen(GroupId),
    /// The range resumed serving.
    Thawed,
    /// The range absorbed its right neighbour, and has this new descriptor.
    Absorbed(Arc<RangeDescriptor>),
}

/// A step of one replica's state.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A range ran a command. This step precedes the entry's `Applied`.
    Executed(ExecutedCommand),
    /// An entry was applied.
    Applied(AppliedEntry),
    /// This entry split a range into these ranges.
    Split(EntryId, Vec<RangeDescriptor>),
    /// This entry advanced a merge of the group.
    Merged(GroupId, EntryId, MergeEffect),
    /// The meta group knows that this group was merged away.
    Over(GroupId),
    /// The meta group applied an admin request that it should have rejected. The text describes the harm.
    HarmfulOrder(String),
    /// A read was answered before entries that were committed ahead of it.
    Overtaken,
    /// The state of a range after an entry that no replica has applied before, in a run with a feed.
    Observed(Observation),
    /// The state that the preceding entries produced.
    Reached(State),
    /// The replica was created with this state, or a restart recovered it.
    Opened(State),
    /// A snapshot replaced the replica's state with this one.
    Installed(State),
    /// The group's replica was destroyed.
    Forgotten(GroupId),
}

/// A state machine whose steps can be seen.
pub(super) trait ObservableMachine: Loads + Splits + Send {
    /// Returns the steps since the last call.
    fn take_news(&mut self) -> Vec<Step>;

    /// Makes the product's state machine report its rows after each entry beyond `frontier`.
    fn observe(&mut self, _frontier: Frontier) {}

    /// Returns the node's published leases, if this is the product's state machine.
    fn leases(&self) -> Option<Arc<flotilla_range::apply::Leases>> {
        None
    }

    /// Returns the node's clock and those of its groups, if this is the product's state machine.
    fn expiries(&self) -> Option<Arc<flotilla_range::apply::Expiries>> {
        None
    }
}

/// A state machine that its worker shares with the simulation.
#[derive(Clone)]
pub(super) struct Machine(Arc<Mutex<Box<dyn ObservableMachine>>>);

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Machine")
    }
}

impl Machine {
    pub(super) fn new(played: Box<dyn ObservableMachine>) -> Machine {
        Machine(Arc::new(Mutex::new(played)))
    }

    /// Returns the state machine for one call. In a probed turn, leased reads run first.
    pub(super) fn lock(&self) -> MutexGuard<'_, Box<dyn ObservableMachine>> {
        super::leased_reads::interrupt();
        self.0.lock().expect("one thread runs the world")
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        self.lock().apply(group, entries, answers);
    }

    fn may_defer(&self, group: GroupId, command: &[u8]) -> bool {
        self.lock().may_defer(group, command)
    }

    fn possible_hosts(&self, group: GroupId, replica: ReplicaId) -> Vec<NodeId> {
        self.lock().possible_hosts(group, replica)
    }

    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
        self.lock().query(group, query, timestamp)
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        self.lock().clock(group)
    }

    fn tell_time(&mut self, now: Instant) {
        self.lock().tell_time(now);
    }

    fn timestamp(&mut self, group: GroupId, wall: Timestamp) -> Timestamp {
        self.lock().timestamp(group, wall)
    }

    fn freeze(&mut self, cut: CutId) {
        self.lock().freeze(cut);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.lock().descriptor(group)
    }

    fn growth(&self, command: &[u8]) -> u64 {
        self.lock().growth(command)
    }

    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        self.lock().may_create(group, descriptor)
    }

    fn forget(&mut self, group: GroupId) {
        self.lock().forget(group);
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        self.lock().open(group, descriptor, applied);
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.lock().install(group, descriptor, snapshot);
    }

    fn loads(&mut self) -> Option<&mut dyn Loads> {
        Some(self)
    }

    fn splits(&mut self) -> Option<&mut dyn Splits> {
        Some(self)
    }

    fn relocations(&mut self) -> Option<&mut dyn Relocations> {
        let can_relocate = self.lock().relocations().is_some();
        can_relocate.then_some(self)
    }

    fn leased_reads(&mut self) -> Option<&mut dyn LeasedReads> {
        Some(self)
    }
}

impl Loads for Machine {
    fn try_apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        self.lock().try_apply(group, entries, answers);
    }

    fn apply_prefix(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        answers: &mut Vec<Bytes>,
    ) -> Result<(), LoadId> {
        self.lock().apply_prefix(group, entries, answers)
    }

    fn applicable(&mut self, group: GroupId, entries: &[Entry]) -> usize {
        self.lock().applicable(group, entries)
    }

    fn take_resumed(&mut self) -> Vec<GroupId> {
        self.lock().take_resumed()
    }

    fn prepare(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), LoadId> {
        self.lock().prepare(group, entries)
    }

    fn try_query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Result<Queried, LoadId> {
        self.lock().try_query(group, query, timestamp)
    }

    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        timestamp: Timestamp,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, LoadId> {
        self.lock().try_query_ahead(group, query, timestamp, unapplied)
    }

    fn loaded(&mut self) -> LoadId {
        self.lock().loaded()
    }

    fn take_loaded(&mut self) -> Vec<LoadId> {
        self.lock().take_loaded()
    }
}

impl Splits for Machine {
    fn split_off(&mut self) -> Vec<SplitChild> {
        self.lock().split_off()
    }

    fn may_split(&self, command: &[u8]) -> bool {
        self.lock().may_split(command)
    }

    fn discard_child(&mut self, child: GroupId) {
        self.lock().discard_child(child);
    }

    fn may_write_tombstone(&self, group: GroupId) -> bool {
        self.lock().may_write_tombstone(group)
    }

    fn fits(&self, group: GroupId, descriptor: &Bytes) -> bool {
        self.lock().fits(group, descriptor)
    }

    fn claim(&mut self, group: GroupId, descriptor: &Bytes) -> bool {
        self.lock().claim(group, descriptor)
    }
}

impl Relocations for Machine {
    fn release(&mut self, group: GroupId) -> ReleasedState {
        self.lock().relocations().expect("it was checked").release(group)
    }

    fn adopt(&mut self, group: GroupId, state: ReleasedState) {
        self.lock()
            .relocations()
            .expect("it was checked")
            .adopt(group, state);
    }
}

impl LeasedReads for Machine {
    fn set_lease(&mut self, group: GroupId, lease: Option<multiraft::Lease>) {
        if let Some(machine) = self.lock().leased_reads() {
            machine.set_lease(group, lease);
        }
    }
}

/// The fast state machine.
pub(super) struct Lists {
    rows: Box<dyn Rows>,
    ranges: BTreeMap<GroupId, Arc<RangeDescriptor>>,
    news: Vec<Step>,
    /// The other nodes of the cluster.
    peers: Vec<NodeId>,
    bug: Option<Bug>,
}

impl Lists {
    /// Creates a state machine that continues from `rows`.
    pub(super) fn new(rows: Box<dyn Rows>, peers: Vec<NodeId>, bug: Option<Bug>) -> Lists {
        Lists {
            rows,
            ranges: BTreeMap::new(),
            news: Vec::new(),
            peers,
            bug,
        }
    }

    fn apply_one(&mut self, group: GroupId, head: &mut Head, entry: &Entry) -> Bytes {
        let skips = self.bug == Some(Bug::MachineSkipsEntry) && entry.id.index.0 % 64 == 63;
        head.applied = entry.id;
        let mut answer = Bytes::new();
        let mut command = None;
        let mut changed = None;
        match &entry.payload {
            Payload::Noop(timestamp) => head.clock = head.clock.max(*timestamp),
            Payload::Membership(membership) => changed = Some((**membership).clone()),
            Payload::Command(timestamp, bytes) => {
                let decoded = Command::decode(bytes);
                command = Some(decoded);
                head.clock = head.clock.max(*timestamp);
                let mut list = self.rows.list(group, decoded.key);
                if !skips {
                    list.append(decoded.write);
                    self.rows.write_list(group, decoded.key, list);
                    head.checksum = fold(head.checksum, bytes);
                }
                answer = list.encode();
            }
        }
        let place = [entry.id.index.0, entry.id.term.0, head.clock.0]
            .map(u64::to_le_bytes)
            .concat();
        head.checksum = fold(head.checksum, &place);
        self.news.push(Step::Applied(AppliedEntry {
            group,
            id: entry.id,
            command,
            membership: changed,
        }));
        self.news.push(Step::Reached(self.state(group, *head)));
        answer
    }

    fn state(&self, group: GroupId, head: Head) -> State {
        State {
            group,
            applied: head.applied,
            checksum: head.checksum,
            range: Arc::clone(&self.ranges[&group]),
            is_frozen: false,
            rows: BTreeMap::new(),
        }
    }

    fn learn(&mut self, group: GroupId, descriptor: &Bytes) {
        let range = RangeDescriptor::decode(descriptor).expect("descriptors can be read");
        self.ranges.insert(group, Arc::new(range));
    }
}

impl ObservableMachine for Lists {
    fn take_news(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.news)
    }
}

impl Loads for Lists {}

impl Splits for Lists {}

impl StateMachine for Lists {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let mut head = self.rows.head(group);
        answers.extend(
            entries
                .iter()
                .map(|entry| self.apply_one(group, &mut head, entry)),
        );
        self.rows.write_head(group, head);
    }

    fn may_defer(&self, _group: GroupId, _command: &[u8]) -> bool {
        true
    }

    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
        if query[1] == 1 && self.rows.head(group).clock < timestamp {
            return Queried::AdvanceClock;
        }
        Queried::Answer(self.rows.list(group, query[0]).encode())
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        self.rows.head(group).clock
    }

    fn freeze(&mut self, cut: CutId) {
        self.rows.freeze(cut);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.ranges[&group].encode()
    }

    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let range = RangeDescriptor::decode(descriptor);
        assert_eq!(
            range.map(|range| range.group),
            Ok(group),
            "the descriptor comes with the message"
        );
        true
    }

    fn possible_hosts(&self, _group: GroupId, _replica: ReplicaId) -> Vec<NodeId> {
        self.peers.clone()
    }

    fn forget(&mut self, group: GroupId) {
        self.rows.forget(group);
        self.ranges.remove(&group);
        self.news.push(Step::Forgotten(group));
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        let head = self.rows.head(group);
        assert_eq!(
            head.applied, applied,
            "{group}: the restored state is the one its row names"
        );
        self.learn(group, descriptor);
        self.news.push(Step::Opened(self.state(group, head)));
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.rows.install(group);
        let head = self.rows.head(group);
        assert_eq!(head.applied, snapshot, "{group}: the state is the snapshot's");
        self.learn(group, descriptor);
        self.news.push(Step::Installed(self.state(group, head)));
    }
}
