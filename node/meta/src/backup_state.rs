//! The state of a repository's backups, and its encoding in records of the type [`LastBackup`].
//!
//! A repository has one record with the time of its newest backup that can be restored, and one further record for
//! each of its faults. The name of a fault's record is that of the repository with a suffix, so the state machine
//! needs no knowledge of faults. That record expects a backup every millisecond. A full list therefore never drops
//! it, and a node of 0.1.2 reports it as a late backup.

use crate::record::LastBackup;
use std::collections::{BTreeMap, BTreeSet};

/// A reason why an operator cannot rely on the backups in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupFault {
    /// The repository is gone or cannot be read.
    Unreachable,
    /// The newest backup cannot be restored.
    Unusable,
    /// Some backups were damaged or lost, and no verification has succeeded since.
    Damaged,
    /// The last verification could not check all backups.
    Unverified,
    /// The time of a backup disagrees with the clock of the machine that takes the backups.
    Clock,
    /// The chains of a continuous backup keep breaking.
    Chains,
}

impl BackupFault {
    /// All faults, with the most harmful first.
    pub const ALL: [BackupFault; 6] = [
        BackupFault::Unreachable,
        BackupFault::Unusable,
        BackupFault::Damaged,
        BackupFault::Unverified,
        BackupFault::Clock,
        BackupFault::Chains,
    ];

    /// Returns the word for the fault in metrics, in JSON and in the stored records. It must never change.
    pub fn name(self) -> &'static str {
        match self {
            BackupFault::Unreachable => "unreachable",
            BackupFault::Unusable => "unusable",
            BackupFault::Damaged => "damaged",
            BackupFault::Unverified => "unverified",
            BackupFault::Clock => "clock",
            BackupFault::Chains => "chains",
        }
    }

    /// Returns the record which states that `repository` has this fault since `time_ms`.
    pub fn record(self, repository: &str, time_ms: u64) -> LastBackup {
        LastBackup {
            repository: format!("{repository}{}", self.suffix()),
            time_ms,
            expect_every_ms: Some(1),
        }
    }

    fn suffix(self) -> String {
        format!(" [fault: {}]", self.name())
    }
}

/// The recorded state of the backups in one repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupState {
    /// The newest backup that can be restored. Its time is 0 if there is none.
    pub last: LastBackup,
    /// The faults that the repository has.
    pub faults: BTreeSet<BackupFault>,
}

impl BackupState {
    /// Returns the state of a repository of which nothing is recorded.
    pub fn empty(repository: &str) -> BackupState {
        BackupState {
            last: LastBackup {
                repository: repository.to_owned(),
                time_ms: 0,
                expect_every_ms: None,
            },
            faults: BTreeSet::new(),
        }
    }

    /// Returns the state of each repository that `records` mention, ordered by name.
    pub fn of_records(records: &[LastBackup]) -> Vec<BackupState> {
        let mut states = BTreeMap::new();
        for record in records {
            let split = |fault: BackupFault| Some((record.repository.strip_suffix(&fault.suffix())?, fault));
            let fault = BackupFault::ALL.into_iter().find_map(split);
            let name = fault.map_or(record.repository.as_str(), |(name, _)| name);
            let state = states.entry(name).or_insert_with(|| BackupState::empty(name));
            match fault {
                Some((_, fault)) => state.set(fault, true),
                None => state.last = record.clone(),
            }
        }
        states.into_values().collect()
    }

    /// Adds `fault` if `is_present` is set, and removes it otherwise.
    pub fn set(&mut self, fault: BackupFault, is_present: bool) {
        if is_present {
            self.faults.insert(fault);
        } else {
            self.faults.remove(&fault);
        };
    }
}
