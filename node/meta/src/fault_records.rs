//! The form in which release 0.1.3 stores and reports a fault: as the last backup of an invented repository.
//!
//! The name of that repository is the real one with a suffix such as ` [fault: damaged]`. Its record expects a
//! backup every millisecond, so a full list never drops it. Command lines of 0.1.3 always use this form, and
//! later ones use it until the cluster accepts `Command::SetBackupFault`.

use crate::backup_state::{BackupFault, BackupState};
use crate::command::Command;
use crate::record::LastBackup;
use std::collections::BTreeMap;

/// Returns the record which states that `repository` has `fault`.
pub(crate) fn record(repository: &str, fault: BackupFault) -> LastBackup {
    LastBackup {
        repository: format!("{repository} [fault: {}]", fault.name()),
        time_ms: 0,
        expect_every_ms: Some(1),
    }
}

/// Returns the repository and the fault in the `name` of a record, or `None` if it is a real repository's name.
pub(crate) fn parse(name: &str) -> Option<(&str, BackupFault)> {
    let (repository, word) = name.strip_suffix(']')?.rsplit_once(" [fault: ")?;
    let fault = BackupFault::ALL.into_iter().find(|fault| fault.name() == word)?;
    Some((repository, fault))
}

/// Returns the command of 0.1.3 that replaces `command`, or `None` if that is not a `SetBackupFault`.
pub fn substitute(command: &Command) -> Option<Command> {
    let Command::SetBackupFault {
        repository,
        fault,
        is_present,
    } = command
    else {
        return None;
    };
    let record = record(repository, *fault);
    Some(if *is_present {
        Command::NoteBackup(record)
    } else {
        Command::ForgetBackup {
            repository: record.repository,
        }
    })
}

/// Returns the state of each repository that `records` mention, ordered by name.
pub fn states(records: &[LastBackup]) -> Vec<BackupState> {
    let mut states = BTreeMap::new();
    for record in records {
        let fault = parse(&record.repository);
        let name = fault.map_or(record.repository.as_str(), |(name, _)| name);
        let state = states.entry(name).or_insert_with(|| BackupState::empty(name));
        match fault {
            Some((_, fault)) => state.set(fault, true),
            None => state.last = record.clone(),
        }
    }
    states.into_values().collect()
}
