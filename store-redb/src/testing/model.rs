//! Models the state that recovery must find after a crash.
//!
//! The model records every submitted batch, and which of them were acknowledged. It persists across crashes
//! and does not model files. `history.rs` computes the effect of each operation on the groups.

use super::history::{Found, Groups, Said};
use super::random::Random;
use multiraft::{Entry, GroupId, Restored, RestoredGroup};
use std::fmt::Write;
use std::sync::Arc;

/// The operations of one log batch, in order.
pub type Batch = Vec<Said>;

/// A position in the log, given as the numbers of batches, entries and lifecycle events that were submitted
/// up to the end of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The number of complete batches since the process started.
    pub batches: usize,
    /// The number of entries since the process started.
    pub entries: usize,
    /// The number of replica creations, snapshot installs and tombstones since the process started.
    pub fates: usize,
}

impl Extent {
    fn add(&mut self, said: &Said) {
        self.entries += said.entries();
        self.fates += usize::from(said.is_fate());
    }
}

/// The expected state of a store: the acknowledged batches, which must survive a crash, and the batches in
/// flight, which may.
#[derive(Clone, Debug)]
pub struct Model {
    /// The random number generator that drives the script.
    pub random: Random,
    /// The state of all groups as of the last acknowledged batch.
    pub acknowledged: Groups,
    /// The log position after the last acknowledged batch.
    extent: Extent,
    /// The batches that are submitted but not acknowledged, in order.
    submitted: Vec<Arc<Batch>>,
    /// The positions at which this process's log records ended. After a crash, the log must end at one of
    /// them.
    records: Arc<Vec<Extent>>,
    /// The highest incarnation that the store has reported.
    pub incarnation: u64,
    /// The number of checkpoints written.
    pub checkpoints: u64,
}

impl Model {
    /// Creates the model of a node that has never run.
    pub fn new(seed: u64) -> Model {
        Model {
            random: Random::new(seed),
            acknowledged: Groups::default(),
            extent: Extent::default(),
            submitted: Vec::new(),
            records: Arc::default(),
            incarnation: 0,
            checkpoints: 0,
        }
    }

    /// Returns the state of all groups after every submitted batch.
    pub fn newest(&self) -> Groups {
        let mut groups = self.acknowledged.clone();
        self.under_way()
            .for_each(|said| said.apply(said.entries(), &mut groups));
        groups
    }

    /// Returns the operations that are submitted but not acknowledged yet.
    pub fn under_way(&self) -> impl Iterator<Item = &Said> {
        self.submitted.iter().flat_map(|batch| batch.iter())
    }

    /// Records a batch as submitted.
    pub fn submit(&mut self, batch: Arc<Batch>) {
        self.submitted.push(batch);
    }

    /// Records the oldest batch in flight as durable.
    ///
    /// # Panics
    ///
    /// Panics if no batch is in flight.
    pub fn acknowledge_one(&mut self) {
        let batch = self.submitted.remove(0);
        for said in batch.iter() {
            said.apply(said.entries(), &mut self.acknowledged);
            self.extent.add(said);
        }
        self.extent.batches += 1;
    }

    /// Returns `true` if an unacknowledged batch writes `entry` to the group `of`.
    pub fn is_under_way(&self, of: GroupId, entry: &Entry) -> bool {
        self.under_way().any(|said| match said {
            Said::Wrote { group, entries, .. } => *group == of && entries.contains(entry),
            _ => false,
        })
    }

    /// Acknowledges batches until `batches` of this process's batches are acknowledged.
    ///
    /// # Panics
    ///
    /// Panics if fewer batches were submitted.
    pub fn acknowledge_until(&mut self, batches: usize) {
        while self.extent.batches < batches {
            self.acknowledge_one();
        }
    }

    /// Returns the model as of an earlier moment, when this process had submitted only `submitted` batches.
    /// The acknowledged batches stay the same.
    ///
    /// # Panics
    ///
    /// Panics in a debug build if `submitted` is less than the number of acknowledged batches.
    pub fn when_submitted(&self, submitted: usize) -> Model {
        let mut model = self.clone();
        model.submitted.truncate(submitted - self.extent.batches);
        model
    }

    /// Prepares the model for a history that diverges from here. See [`Groups::branch`].
    pub fn branch(&mut self) {
        self.acknowledged.branch();
    }

    /// Sets the positions at which log records ended. They are needed to check a crash in the middle of a
    /// batch.
    pub fn set_records(&mut self, records: Arc<Vec<Extent>>) {
        self.records = records;
    }

    /// Checks the state that a recovery found, and adopts it as the acknowledged state.
    ///
    /// # Panics
    ///
    /// Panics if an acknowledged batch is missing, or if only part of a log record took effect.
    pub fn settle(&mut self, found: Found<'_>) {
        let Some(groups) = self.settled(found) else {
            panic!(
                "[logs] found:\n{}{:?}\nexpected at least:\n{}at most:\n{}",
                summary(found.groups),
                found.tombstones,
                describe_all(&self.acknowledged),
                describe_all(&self.newest())
            );
        };
        self.acknowledged = groups;
        self.submitted.clear();
        self.records = Arc::default();
        self.extent = Extent::default();
    }

    /// Searches for a record boundary at which the model matches `found`, and returns the groups at that
    /// point.
    fn settled(&self, found: Found<'_>) -> Option<Groups> {
        let mut groups = self.acknowledged.clone();
        let mut extent = self.extent;
        let mut fitting = groups.fit(found);
        for batch in &self.submitted {
            for said in batch.iter() {
                for taken in 0..said.entries() {
                    if fitting.is_none() && self.is_end_of_record(extent, taken) {
                        let mut partly = groups.clone();
                        said.apply(taken, &mut partly);
                        fitting = partly.fit(found);
                    }
                }
                if fitting.is_some() {
                    return fitting;
                }
                said.apply(said.entries(), &mut groups);
                extent.add(said);
                if self.is_end_of_record(extent, 0) {
                    fitting = groups.fit(found);
                }
            }
            extent.batches += 1;
            if fitting.is_none() && self.is_end_of_record(extent, 0) {
                fitting = groups.fit(found);
            }
        }
        fitting
    }

    fn is_end_of_record(&self, extent: Extent, more: usize) -> bool {
        let end = Extent {
            entries: extent.entries + more,
            ..extent
        };
        self.records.binary_search(&end).is_ok()
    }
}

fn describe_all(groups: &Groups) -> String {
    let mut text = String::new();
    for (group, log) in &groups.logs {
        let last = log.id(log.last());
        let replica = log.replica;
        let hard_state = log.hard_state;
        let commit = log.commit;
        writeln!(
            text,
            "  {group} {replica} {hard_state:?} last {last:?} commit {commit} splits {:?}",
            log.splits
        )
        .expect("strings grow");
    }
    writeln!(text, "{:?}", groups.tombstones).expect("strings grow");
    text
}

fn summary(groups: &[RestoredGroup]) -> String {
    groups.iter().fold(String::new(), |mut text, found| {
        let Restored {
            hard_state,
            truncated,
            entries,
            commit,
            applied,
            ..
        } = &found.restored;
        let last = entries.last().map(|entry| entry.id);
        let group = found.group;
        let replica = found.replica;
        writeln!(
            text,
            "  {group} {replica} {hard_state:?} last {last:?} commit {commit} applied {applied} truncated {truncated}"
        )
        .expect("strings grow");
        text
    })
}
