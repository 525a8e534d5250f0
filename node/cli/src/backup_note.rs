//! Changes the meta group's record of the backups in each repository. `flotilla status`, the metrics and
//! the alerts about backups are based on this record.

use super::admin_request;
use flotilla_client::Client;
use flotilla_config::exit::Failure;
use flotilla_meta::{BackupFault, BackupState, Command};

async fn send(client: &Client, command: &Command) -> Result<(), Failure> {
    admin_request::send(client, command).await.map(drop)
}

/// Changes the record of a repository from `old` to `new`, and returns the first failure.
pub(super) async fn update(client: &Client, old: &BackupState, new: &BackupState) -> Result<(), Failure> {
    let mut outcome = Ok(());
    // A failed deletion may still have taken effect, so the commands after it must be sent too.
    for command in commands(old, new) {
        outcome = outcome.and(send(client, &command).await);
    }
    outcome
}

/// Records that all backups in `repository` have just been verified.
pub(super) async fn note_verification(client: &Client, repository: &str) -> Result<(), Failure> {
    let repository = repository.to_owned();
    send(client, &Command::NoteVerification { repository }).await
}

/// Deletes the record of a repository with its faults.
pub(super) async fn forget(client: &Client, state: &BackupState) -> Result<(), Failure> {
    let repository = state.last.repository.clone();
    for fault in &state.faults {
        send(client, &set_fault(&repository, *fault, false)).await?;
    }
    send(client, &Command::ForgetBackup { repository }).await
}

/// Returns the commands that change `old` into `new`.
///
/// The meta group never lowers the time of a record, so an earlier time requires deleting the record first. New
/// faults are recorded before that, and old ones are removed last. So an alert still fires if the process dies in
/// between.
fn commands(old: &BackupState, new: &BackupState) -> Vec<Command> {
    let repository = &new.last.repository;
    let raised = new.faults.difference(&old.faults);
    let mut commands: Vec<Command> = raised.map(|fault| set_fault(repository, *fault, true)).collect();
    if new.last.time_ms < old.last.time_ms {
        let repository = repository.clone();
        commands.push(Command::ForgetBackup { repository });
    }
    if new.last != old.last {
        commands.push(Command::NoteBackup(new.last.clone()));
    }
    let resolved = old.faults.difference(&new.faults);
    commands.extend(resolved.map(|fault| set_fault(repository, *fault, false)));
    commands
}

fn set_fault(repository: &str, fault: BackupFault, is_present: bool) -> Command {
    Command::SetBackupFault {
        repository: repository.to_owned(),
        fault,
        is_present,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_lowered_only_while_a_fault_is_recorded() {
        let state = |time_ms, fault| {
            let mut state = BackupState::empty("r");
            state.last.time_ms = time_ms;
            state.set(fault, true);
            state
        };
        let old = state(9, BackupFault::Clock);
        let new = state(5, BackupFault::Damaged);
        let expected = [
            set_fault("r", BackupFault::Damaged, true),
            Command::ForgetBackup {
                repository: "r".to_owned(),
            },
            Command::NoteBackup(new.last.clone()),
            set_fault("r", BackupFault::Clock, false),
        ];
        assert_eq!(commands(&old, &new), expected);
        assert_eq!(commands(&new, &new), []);
    }
}
