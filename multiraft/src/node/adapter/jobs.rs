//! Runs an [`Adapter`] in the [jobs](Job) of a worker, and represents it to the worker while a job runs.

use super::batch::Cursor;
use super::{Adapter, AdapterShared};
use crate::limits::READS_TIME_SOFT;
use crate::machine::{Queried, StateMachine};
use crate::node::entry;
use crate::node::machine::Machine;
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, NodeId, ReplicaId, Stamp};
use crate::worker::{Clock, Job, JobMachine};
use bytes::Bytes;
use std::time::Duration;

/// The time after which a job applies no further entries of a queue. It is long enough to spread the commit
/// of a database's transaction over many commands.
const APPLY_TIME_SOFT: Duration = Duration::from_millis(25);

/// The place of an adapter in a worker that uses jobs.
pub(crate) struct AdapterSlot<M> {
    /// The adapter, or `None` while a job uses it.
    adapter: Option<Box<Adapter<M>>>,
    common: AdapterShared,
    /// The groups whose state must be replaced with a snapshot, or deleted, when the job has ended.
    replaced: Vec<(GroupId, Option<(Bytes, EntryId)>)>,
}

impl<M: Machine> AdapterSlot<M> {
    pub(crate) fn new(adapter: Adapter<M>) -> AdapterSlot<M> {
        AdapterSlot {
            common: adapter.common.clone(),
            adapter: Some(Box::new(adapter)),
            replaced: Vec::new(),
        }
    }

    pub(crate) fn adapter(&mut self) -> &mut Adapter<M> {
        self.adapter
            .as_mut()
            .expect("a standby turn does not need the state")
    }

    fn replace(&mut self, group: GroupId, snapshot: Option<(Bytes, EntryId)>) {
        match (&mut self.adapter, snapshot) {
            (Some(adapter), Some((descriptor, snapshot))) => adapter.install(group, &descriptor, snapshot),
            (Some(adapter), None) => adapter.forget(group),
            (None, snapshot) => self.replaced.push((group, snapshot)),
        }
    }
}

/// Returns a function that reports whether `limit` has passed since its own first call.
fn time_limit(clock: &impl Clock, limit: Duration) -> impl FnMut() -> bool {
    let mut began = None;
    move || {
        let now = clock.now();
        now - *began.get_or_insert(now) >= limit
    }
}

impl<M: Machine> JobMachine for AdapterSlot<M> {
    type State = Box<Adapter<M>>;

    fn has_work(&self) -> bool {
        self.adapter
            .as_ref()
            .is_some_and(|it| it.export_requests.is_any() || it.rows.can_advance())
    }

    fn take_state(&mut self) -> Box<Adapter<M>> {
        self.adapter.take().expect("one job runs at a time")
    }

    /// Evaluates at least one read of each group, and then applies at least one entry of each queue.
    fn run(adapter: &mut Box<Adapter<M>>, job: &mut Job, clock: &impl Clock) {
        adapter.serve_exports();
        if job.saves {
            return adapter.save_changed();
        }
        let mut is_late = time_limit(clock, READS_TIME_SOFT);
        for reads in job.reads.chunk_by_mut(|a, b| a.group == b.group) {
            for (_, read) in reads
                .iter_mut()
                .enumerate()
                .take_while(|(at, _)| !is_late() || *at == 0)
            {
                let (query, stamp) = read.query();
                read.result = Some(StateMachine::query(&mut **adapter, read.group, query, stamp));
            }
        }
        for queue in job.writes.chunk_by_mut(|a, b| a.queue == b.queue) {
            let mut is_late = time_limit(clock, APPLY_TIME_SOFT);
            for (at, write) in queue.iter_mut().enumerate() {
                if at > 0 && is_late() {
                    break;
                }
                let tickets = &job.tickets[write.tickets.clone()];
                let before = job.answers.len();
                let cursor = Cursor::new(&write.entries, Some(tickets), &mut job.answers, &mut is_late);
                adapter.apply_from(write.group, cursor);
                write.applied = job.answers.len() - before;
            }
        }
    }

    fn put_state(&mut self, adapter: Box<Adapter<M>>) {
        self.adapter = Some(adapter);
        for (group, snapshot) in std::mem::take(&mut self.replaced) {
            self.replace(group, snapshot);
        }
    }
}

impl<M: Machine> StateMachine for AdapterSlot<M> {
    fn apply(&mut self, _group: GroupId, _entries: &[Entry], _answers: &mut Vec<Bytes>) {
        unreachable!("jobs apply the entries");
    }

    fn query(&mut self, _group: GroupId, _query: &Bytes, _stamp: Stamp) -> Queried {
        unreachable!("jobs evaluate the reads");
    }

    /// Returns zero. A stamp may be lower than the group clock, because that clock is the largest stamp.
    fn clock(&self, _group: GroupId) -> Stamp {
        Stamp(0)
    }

    fn freeze(&mut self, cut: CutId) {
        self.adapter().freeze(cut);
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
        self.replace(group, None);
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        self.adapter().open(group, descriptor, applied);
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.replace(group, Some((descriptor.clone(), snapshot)));
        // The replica counts as initialized from now on, even if a job delays the switch.
        self.common.living.lock().insert(group, descriptor.clone());
    }
}
