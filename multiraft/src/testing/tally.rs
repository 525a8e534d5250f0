//! A small deterministic state machine for tests. Each group's state is a sum, a clock and a digest of all
//! applied entries.

use super::mem_disk::MemDisk;
use crate::machine::{LeasedReads, Loads, Quarantine, Queried, SplitChild, Splits, StateMachine};
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, Membership, NodeId, Payload, ReplicaId, Timestamp};
use bytes::Bytes;
use raft_core::Lease;
use std::collections::BTreeMap;

/// A state machine for tests that keeps a sum for each group.
///
/// A command is a number to add, as 8 little-endian bytes, and its answer is the new sum. Any other command
/// adds 0. The command from [`Tally::split`] also moves half of the sum to a new group.
///
/// The empty query returns the sum. The query `clock` advances the group clock to the leader's timestamp and
/// returns it.
#[derive(Debug)]
pub struct Tally {
    disk: MemDisk,
    groups: BTreeMap<GroupId, Sum>,
    /// The initial states of groups that a split created but that are not open yet.
    inherited: BTreeMap<GroupId, Sum>,
    split_off: Vec<SplitChild>,
    is_closed: bool,
    /// The nodes that `possible_hosts` returns for every group.
    pub(crate) hosts: Vec<NodeId>,
    #[cfg(test)]
    pub(crate) cache: Cache,
    /// The leases that the worker has reported and not withdrawn.
    pub(crate) leases: BTreeMap<GroupId, Lease>,
}

/// A simulated row cache. Each command or query in `cold` needs a load every time it is attempted.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub(crate) cold: Vec<Bytes>,
    /// The commands at which their group is held.
    pub(crate) long: Vec<Bytes>,
    /// The most entries that `applicable` allows at once.
    pub(crate) applicable_max: Option<usize>,
    /// The groups that `take_resumed` returns next.
    pub(crate) resumed: Vec<GroupId>,
    /// Whether `try_apply` applies the entries before the first cold one.
    pub(crate) applies_cached: bool,
    /// Whether `may_defer` allows the commands that split no group.
    pub(crate) defers: bool,
    /// The ID of the last load that was queued.
    pub(crate) queued: u64,
    /// The ID of the last load that has completed.
    pub(crate) loaded: u64,
    /// The loads that `take_loaded` returns next.
    pub(crate) ahead: Vec<crate::LoadId>,
    /// The number of entries in each call of `prepare`.
    pub(crate) prepared: Vec<usize>,
    /// The number of unapplied entries in each call of `try_query_ahead`.
    pub(crate) asked_ahead: Vec<usize>,
}

#[cfg(test)]
impl Cache {
    fn read(&mut self, request: &Bytes) -> Result<(), crate::LoadId> {
        if !self.cold.contains(request) {
            return Ok(());
        }
        self.queued += 1;
        Err(crate::LoadId(self.queued))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    applied: EntryId,
    sum: u64,
    clock: Timestamp,
    digest: u64,
    is_barred: bool,
}

impl Tally {
    /// Creates a machine that stores its checkpoints on `disk`.
    pub fn new(disk: MemDisk) -> Tally {
        Tally {
            disk,
            groups: BTreeMap::new(),
            inherited: BTreeMap::new(),
            split_off: Vec::new(),
            is_closed: false,
            hosts: Vec::new(),
            #[cfg(test)]
            cache: Cache::default(),
            leases: BTreeMap::new(),
        }
    }

    /// Returns a command that splits a group. The new group `child` gets half of the sum and has `voters` as
    /// its voters.
    pub fn split(child: GroupId, voters: &[(ReplicaId, NodeId)]) -> Bytes {
        let voters = voters.iter().flat_map(|(replica, node)| [replica.0, node.0]);
        let numbers = std::iter::once(child.0).chain(voters);
        let numbers = numbers.flat_map(u64::to_le_bytes);
        SPLITS.iter().copied().chain(numbers).collect()
    }

    /// Makes `may_create` and `may_write_tombstone` return `false`, as if unknown groups belonged to another
    /// worker. The worker then neither creates replicas at a member's request nor writes tombstones for
    /// groups that it does not host.
    pub fn refuse_newcomers(&mut self) {
        self.is_closed = true;
    }

    /// Returns the command that adds `number` to the sum.
    pub fn add(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_le_bytes())
    }

    /// Decodes the number in an answer. Returns 0 if the answer is not 8 bytes long.
    pub fn number(answer: &Bytes) -> u64 {
        number(answer)
    }

    /// Returns `true` if a split made a state for `child` that was neither opened nor discarded.
    #[cfg(test)]
    pub(crate) fn has_unopened(&self, child: GroupId) -> bool {
        self.inherited.contains_key(&child)
    }

    /// Returns the current sum of `group`.
    ///
    /// # Panics
    ///
    /// Panics if the group is not open.
    pub fn sum(&self, group: GroupId) -> u64 {
        self.groups[&group].sum
    }

    /// Returns the last applied entry of `group` and a digest of all applied entries. Replicas that applied
    /// the same entries in the same order have equal digests.
    ///
    /// # Panics
    ///
    /// Panics if the group is not open.
    pub fn digest(&self, group: GroupId) -> (EntryId, u64) {
        let sum = &self.groups[&group];
        (sum.applied, sum.digest)
    }
}

impl StateMachine for Tally {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        assert!(!self.leases.contains_key(&group), "{group} changes under a lease");
        let sum = self
            .groups
            .get_mut(&group)
            .expect("opened before anything is applied");
        for entry in entries {
            answers.push(sum.apply(entry));
            if let Some(child) = offspring(entry) {
                self.inherited.insert(child.group, sum.halve());
                self.split_off.push(child);
            }
        }
    }

    #[cfg(test)]
    fn may_defer(&self, _group: GroupId, command: &[u8]) -> bool {
        self.cache.defers && !self.may_split(command)
    }

    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
        let sum = &self.groups[&group];
        match &query[..] {
            b"clock" if sum.clock < timestamp => Queried::AdvanceClock,
            b"clock" => Queried::Answer(Tally::add(sum.clock.0)),
            _ => Queried::Answer(Tally::add(sum.sum)),
        }
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        self.groups[&group].clock
    }

    fn freeze(&mut self, cut: CutId) {
        for (group, sum) in &self.groups {
            self.disk.stage_state(cut, *group, sum.encode());
        }
    }

    fn descriptor(&self, _group: GroupId) -> Bytes {
        Bytes::new()
    }

    fn may_create(&self, _group: GroupId, _descriptor: &Bytes) -> bool {
        !self.is_closed
    }

    fn possible_hosts(&self, _group: GroupId, _replica: ReplicaId) -> Vec<NodeId> {
        self.hosts.clone()
    }

    fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.inherited.remove(&group);
    }

    fn open(&mut self, group: GroupId, _descriptor: &Bytes, applied: EntryId) {
        let inherited = self.inherited.remove(&group).unwrap_or_default();
        let sum = match self.disk.state(group) {
            Some(state) => Sum::decode(&state),
            None => Sum { applied, ..inherited },
        };
        assert_eq!(
            sum.applied, applied,
            "{group}: the state is not the one the row speaks of"
        );
        let before = self.groups.insert(group, sum);
        assert!(before.is_none(), "{group} is opened twice");
    }

    fn install(&mut self, group: GroupId, _descriptor: &Bytes, snapshot: EntryId) {
        let state = self.disk.state(group).expect("what is installed is on the disk");
        let sum = Sum::decode(&state);
        assert_eq!(sum.applied, snapshot, "{group}: another snapshot's state");
        self.groups.insert(group, sum);
    }

    fn loads(&mut self) -> Option<&mut dyn Loads> {
        Some(self)
    }

    fn splits(&mut self) -> Option<&mut dyn Splits> {
        Some(self)
    }

    fn leased_reads(&mut self) -> Option<&mut dyn LeasedReads> {
        Some(self)
    }

    fn quarantine(&mut self) -> Option<&mut dyn Quarantine> {
        Some(self)
    }
}

impl Loads for Tally {
    #[cfg(test)]
    fn try_apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let is_cached = |entry: &&Entry| match &entry.payload {
            Payload::Command(_, command) => self.cache.applies_cached && !self.cache.cold.contains(command),
            _ => false,
        };
        let cached = entries.iter().take_while(is_cached).count();
        self.apply(group, &entries[..cached], answers);
    }

    #[cfg(test)]
    fn applicable(&mut self, _group: GroupId, entries: &[Entry]) -> usize {
        let is_long = |entry: &Entry| matches!(&entry.payload, Payload::Command(_, command) if self.cache.long.contains(command));
        let short = entries.iter().position(is_long).unwrap_or(entries.len());
        short.min(self.cache.applicable_max.unwrap_or(usize::MAX))
    }

    #[cfg(test)]
    fn take_resumed(&mut self) -> Vec<GroupId> {
        std::mem::take(&mut self.cache.resumed)
    }

    #[cfg(test)]
    fn prepare(&mut self, _group: GroupId, entries: &[Entry]) -> Result<(), crate::LoadId> {
        self.cache.prepared.push(entries.len());
        entries.iter().try_for_each(|entry| match &entry.payload {
            Payload::Command(_, command) => self.cache.read(command),
            _ => Ok(()),
        })
    }

    #[cfg(test)]
    fn try_query(
        &mut self,
        group: GroupId,
        query: &Bytes,
        timestamp: Timestamp,
    ) -> Result<Queried, crate::LoadId> {
        self.cache
            .read(query)
            .map(|()| self.query(group, query, timestamp))
    }

    /// Answers the special query `ahead` before the unapplied entries, if their commands all add 0.
    #[cfg(test)]
    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        _timestamp: Timestamp,
        unapplied: crate::Unapplied<'_>,
    ) -> Result<Option<Bytes>, crate::LoadId> {
        let entries: Vec<&Entry> = unapplied.after(self.groups[&group].applied.index).collect();
        assert_eq!(entries.len() as u64, unapplied.last().0 - unapplied.applied().0);
        self.cache.asked_ahead.push(entries.len());
        let adds_nothing = |entry: &&Entry| matches!(&entry.payload, Payload::Command(_, command) if *command == Tally::add(0));
        if query != "ahead" || !entries.iter().all(adds_nothing) {
            return Ok(None);
        }
        self.cache.read(query).map(|()| Some(Tally::add(self.sum(group))))
    }

    #[cfg(test)]
    fn loaded(&mut self) -> crate::LoadId {
        crate::LoadId(self.cache.loaded)
    }

    #[cfg(test)]
    fn take_loaded(&mut self) -> Vec<crate::LoadId> {
        std::mem::take(&mut self.cache.ahead)
    }
}

impl Splits for Tally {
    fn split_off(&mut self) -> Vec<SplitChild> {
        std::mem::take(&mut self.split_off)
    }

    fn may_split(&self, command: &[u8]) -> bool {
        command.starts_with(SPLITS)
    }

    fn discard_child(&mut self, child: GroupId) {
        self.inherited.remove(&child);
    }

    fn may_write_tombstone(&self, _group: GroupId) -> bool {
        !self.is_closed
    }
}

impl LeasedReads for Tally {
    fn set_lease(&mut self, group: GroupId, lease: Option<Lease>) {
        match lease {
            Some(lease) => self.leases.insert(group, lease),
            None => self.leases.remove(&group),
        };
    }
}

impl Quarantine for Tally {
    fn bar(&mut self, group: GroupId, applied: EntryId) {
        let sum = self.groups.get_mut(&group).expect("opened before it is barred");
        assert_eq!(sum.applied, applied, "{group}: barred at another position");
        sum.is_barred = true;
    }

    fn is_barred(&self, group: GroupId) -> bool {
        self.groups[&group].is_barred
    }
}

/// The first bytes of a command that splits its group.
const SPLITS: &[u8] = b"split";

/// Returns the child group that `entry` creates, if it is a split command.
fn offspring(entry: &Entry) -> Option<SplitChild> {
    let Payload::Command(_, command) = &entry.payload else {
        return None;
    };
    let numbers = command.strip_prefix(SPLITS)?.chunks(8);
    let numbers: Vec<u64> = numbers
        .map(|chunk| number(&Bytes::copy_from_slice(chunk)))
        .collect();
    let (&group, voters) = numbers.split_first()?;
    let voters = voters.chunks(2).map(|pair| (ReplicaId(pair[0]), NodeId(pair[1])));
    Some(SplitChild {
        group: GroupId(group),
        membership: Membership::of_voters(voters),
        descriptor: Bytes::new(),
        at: entry.id.index,
    })
}

impl Sum {
    /// Removes half of the sum, and returns it as the initial state of a child group.
    fn halve(&mut self) -> Sum {
        let given = self.sum / 2;
        self.sum -= given;
        Sum { sum: given, ..*self }
    }

    fn apply(&mut self, entry: &Entry) -> Bytes {
        assert_eq!(
            entry.id.index,
            self.applied.index.next(),
            "applied in order, each once"
        );
        self.applied = entry.id;
        self.digest = mix(self.digest, entry.id.term.0);
        match &entry.payload {
            Payload::Noop(timestamp) => {
                self.clock = self.clock.max(*timestamp);
                Bytes::new()
            }
            Payload::Command(timestamp, command) => {
                self.clock = self.clock.max(*timestamp);
                self.sum = self.sum.wrapping_add(number(command));
                self.digest = mix(self.digest, command.len() as u64);
                for word in command.chunks(8) {
                    self.digest = mix(
                        self.digest,
                        word.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
                    );
                }
                Tally::add(self.sum)
            }
            Payload::Membership(_) => Bytes::new(),
        }
    }

    fn encode(&self) -> Bytes {
        let fields = [
            self.applied.term.0,
            self.applied.index.0,
            self.sum,
            self.clock.0,
            self.digest,
            u64::from(self.is_barred),
        ];
        fields.iter().flat_map(|field| field.to_le_bytes()).collect()
    }

    fn decode(bytes: &Bytes) -> Sum {
        let fields: Vec<u64> = bytes
            .chunks(8)
            .map(|chunk| number(&Bytes::copy_from_slice(chunk)))
            .collect();
        let [term, index, sum, clock, digest, is_barred] = fields[..] else {
            panic!("six fields, not {}", fields.len());
        };
        Sum {
            applied: EntryId::new(term, index),
            sum,
            clock: Timestamp(clock),
            digest,
            is_barred: is_barred != 0,
        }
    }
}

fn number(bytes: &Bytes) -> u64 {
    bytes[..].try_into().map_or(0, u64::from_le_bytes)
}

fn mix(digest: u64, value: u64) -> u64 {
    (digest ^ value).wrapping_mul(0x100_0000_01b3).rotate_left(23)
}
