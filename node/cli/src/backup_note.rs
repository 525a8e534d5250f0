//! Reads and changes the meta group's record of the backups in each repository. `flotilla status`, the metrics and
//! the alerts about backups are based on this record.

use super::connect::failure;
use super::survey::GLANCE;
use super::{meta, order};
use flotilla_client::Client;
use flotilla_config::exit::Failure;
use flotilla_meta::{Answer, BackupFault, BackupState, Command, Query, Refused};

/// Returns the state of each repository, or `None` if the meta group does not respond promptly.
pub(super) async fn fetch_quickly(client: &Client) -> Option<Vec<BackupState>> {
    tokio::time::timeout(GLANCE, recorded(client)).await.ok()?.ok()
}

/// Returns the state of each repository.
pub(super) async fn recorded(client: &Client) -> Result<Vec<BackupState>, Failure> {
    let answer = client.meta(&Query::Backups.encode()).await;
    match Answer::decode(&answer.map_err(failure)?) {
        Ok(Answer::Backups(records)) => Ok(BackupState::of_records(&records)),
        // The leader has an older version, so no backup can have been recorded.
        Ok(Answer::Refused(Refused::Undecodable)) => Ok(Vec::new()),
        _ => Err(meta::not_understood()),
    }
}

/// Changes the record of a repository from `old` to `new`, and returns the first failure.
pub(super) async fn update(client: &Client, old: &BackupState, new: &BackupState) -> Result<(), Failure> {
    let mut outcome = Ok(());
    // A failed deletion may still have taken effect, so the commands after it must be sent too.
    for command in commands(old, new, meta::now()) {
        outcome = outcome.and(order::send(client, &command).await.map(drop));
    }
    outcome
}

/// Deletes the record of a repository with its faults.
pub(super) async fn forget(client: &Client, state: &BackupState) -> Result<(), Failure> {
    let repository = state.last.repository.clone();
    for fault in &state.faults {
        order::send(client, &resolve(*fault, &repository)).await?;
    }
    order::send(client, &Command::ForgetBackup { repository })
        .await
        .map(drop)
}

/// Returns the commands that change `old` into `new`.
///
/// The meta group never lowers the time of a record, so an earlier time requires deleting the record first. New
/// faults are recorded before that, and old ones are removed last. So an alert still fires if the process dies in
/// between.
fn commands(old: &BackupState, new: &BackupState, now_ms: u64) -> Vec<Command> {
    let repository = &new.last.repository;
    let raised = new.faults.difference(&old.faults);
    let mut commands: Vec<Command> = raised
        .map(|fault| Command::NoteBackup(fault.record(repository, now_ms)))
        .collect();
    if new.last.time_ms < old.last.time_ms {
        let repository = repository.clone();
        commands.push(Command::ForgetBackup { repository });
    }
    if new.last != old.last {
        commands.push(Command::NoteBackup(new.last.clone()));
    }
    let resolved = old.faults.difference(&new.faults);
    commands.extend(resolved.map(|fault| resolve(*fault, repository)));
    commands
}

fn resolve(fault: BackupFault, repository: &str) -> Command {
    Command::ForgetBackup {
        repository: fault.record(repository, 0).repository,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_meta::LastBackup;

    #[test]
    fn a_time_is_lowered_only_while_a_fault_is_recorded() {
        let record = |repository: &str, time_ms, every| LastBackup {
            repository: repository.to_owned(),
            time_ms,
            expect_every_ms: Some(every),
        };
        let forget = |repository: &str| Command::ForgetBackup {
            repository: repository.to_owned(),
        };
        let state = |records: &[LastBackup]| BackupState::of_records(records).remove(0);
        let old = state(&[record("r", 9, 60), record("r [fault: clock]", 1, 1)]);
        let new = state(&[record("r", 5, 60), record("r [fault: damaged]", 1, 1)]);
        let expected = [
            Command::NoteBackup(record("r [fault: damaged]", 20, 1)),
            forget("r"),
            Command::NoteBackup(record("r", 5, 60)),
            forget("r [fault: clock]"),
        ];
        assert_eq!(commands(&old, &new, 20), expected);
        assert_eq!(commands(&new, &new, 20), []);
    }
}
