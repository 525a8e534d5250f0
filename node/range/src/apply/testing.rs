//! Test support: a state machine on a real store, for the tests of this crate and of the crates above it.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use super::*;
use flotilla_kv::{Slice, StringCommand};
use flotilla_telemetry::metrics::Identity;
use multiraft::internal::Loads as _;
use multiraft::{
    BatchId, Birth, Completion, CompletionSink, GroupRow, GroupWrite, LogBatch, Membership, RaftStorage,
    ReplicaEpoch, WriteId,
};
use std::collections::BTreeMap;
use store_redb::Options;
use store_redb::internal::ClusterId;

/// The group of an [`UncachedGroup`].
pub const GROUP: GroupId = GroupId(7);
pub(super) const KEYS: usize = 200;
pub(super) const LARGE_BYTES: usize = 1 << 20;

struct Ignore;

impl CompletionSink for Ignore {
    fn complete(&self, _completion: Completion) {}
}

/// A group whose rows are all on the disk: `KEYS` small values and the key `large`.
pub struct UncachedGroup {
    pub machine: Machine,
    pub store: Store,
    _directory: tempfile::TempDir,
}

/// Returns the key of the small value with this number.
pub fn name(number: usize) -> String {
    format!("key {number:03}")
}

/// Returns the command that sets `key` to a value of this length.
pub fn put(key: &str, bytes: usize) -> Bytes {
    let key = Slice(key.as_bytes());
    let value = Slice(&vec![7; bytes]);
    StringCommand::Put { key, value }.encode()
}

/// Returns one entry for each command, starting at the index `first`.
pub fn entries(first: u64, commands: impl IntoIterator<Item = Bytes>) -> Vec<Entry> {
    let entry = |(index, command)| Entry {
        id: EntryId::new(1, index),
        payload: Payload::Command(Timestamp(1000), command),
    };
    (first..).zip(commands).map(entry).collect()
}

impl UncachedGroup {
    /// Writes the rows into a new store, and takes a checkpoint.
    #[expect(clippy::new_without_default, reason = "it creates files")]
    pub fn new() -> UncachedGroup {
        let directory = tempfile::tempdir().unwrap();
        let identity = store_redb::internal::Identity {
            cluster: ClusterId([7; 16]),
            node: NodeId(1),
        };
        let mut options = Options::small();
        options.ring_bytes = 16 << 20;
        let store = Store::open(&directory.path().join("node"), identity, options)
            .unwrap()
            .store;
        store.connect(vec![Arc::new(Ignore)]);
        let range = RangeDescriptor {
            group: GROUP,
            start: Bytes::new(),
            end: None,
            generation: 1,
            replicas: BTreeMap::new(),
        };
        let puts = (0..KEYS).map(|number| put(&name(number), 500));
        let log = entries(1, puts.chain([put("large", LARGE_BYTES)]));
        let group = GROUP;
        let replica = ReplicaId(1);
        let epoch = ReplicaEpoch(1);
        let applied = log[KEYS].id;
        let write = GroupWrite {
            group,
            replica,
            epoch,
            write: WriteId(1),
            hard_state: None,
            entries: log.clone().into(),
            commit: applied.index,
        };
        let mut storage = store.storage(0);
        storage.submit(LogBatch {
            writes: vec![write],
            ..birth(group, range.encode())
        });
        store.seal();
        assert!(store.commit_once());
        let mut machine = Machine::new(NodeId(1), (&store, 0), &[], watch());
        machine.open(group, &range.encode(), EntryId::ZERO);
        assert_eq!(machine.prepare(group, &log), Ok(()));
        machine.apply(group, &log, &mut Vec::new());
        store.want_checkpoint();
        let cut = storage.cut_wanted().unwrap();
        machine.freeze(cut);
        let membership = Membership::of_voters([(replica, NodeId(1))]);
        let row = GroupRow {
            group,
            replica,
            epoch,
            applied,
            membership,
            descriptor: range.encode(),
        };
        storage.freeze(cut, vec![row]);
        assert!(store.checkpoint_once());
        UncachedGroup {
            machine,
            store,
            _directory: directory,
        }
    }
}

pub(super) fn watch() -> Watch {
    let identity = Identity {
        cluster: "test".to_owned(),
        node: 1,
    };
    Watch {
        leases: Arc::default(),
        metrics: Arc::new(Metrics::new(&identity)),
        trace: Arc::default(),
        expiries: Arc::default(),
        view: View::default(),
        loads: Arc::default(),
        audits: Arc::default(),
    }
}

pub(super) fn birth(group: GroupId, descriptor: Bytes) -> LogBatch {
    let birth = Birth {
        group,
        replica: ReplicaId(1),
        membership: Membership::of_voters([(ReplicaId(1), NodeId(1))]),
        base: EntryId::ZERO,
        split: None,
        descriptor,
    };
    LogBatch {
        id: BatchId(1),
        births: vec![birth],
        ..LogBatch::default()
    }
}

impl Machine {
    /// Returns the handles through which this state machine reports.
    pub fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Returns the number of reads that count as load of `group`.
    pub fn reads_of(&self, group: GroupId) -> u64 {
        self.groups[&group].load.reads()
    }

    /// Returns the clock of `group`, which each of its leases shares.
    pub fn clock_of(&self, group: GroupId) -> &Arc<impl Sized + use<>> {
        &self.groups[&group].timers
    }
}
