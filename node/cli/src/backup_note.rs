//! Reads and changes the meta group's record of the last backup of each repository. `flotilla status`, the
//! metrics and the alert `FlotillaBackupLate` are based on this record.

use super::connect::failure;
use super::survey::GLANCE;
use super::{meta, order};
use flotilla_client::Client;
use flotilla_config::exit::Failure;
use flotilla_meta::{Answer, Command, LastBackup, Query, Refused};
use std::time::Duration;

/// A backup that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupNote {
    /// The repository's location. It must hold no secrets, because it appears in the metrics.
    pub(super) repository: String,
    /// The time of the backup's cut, in milliseconds since 1970.
    pub(super) time_ms: u64,
    /// The expected interval between backups. `None` keeps the interval that is already recorded.
    pub(super) expect_every: Option<Duration>,
}

/// Records a successful backup in the meta group. Repeating the call has no further effect.
pub(super) async fn note_success(client: &Client, note: BackupNote) -> Result<(), Failure> {
    let milliseconds = |every: Duration| u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let command = Command::NoteBackup(LastBackup {
        repository: note.repository,
        time_ms: note.time_ms,
        expect_every_ms: note.expect_every.map(milliseconds),
    });
    order::send(client, &command).await.map(drop)
}

/// Returns the last backup of each repository, or `None` if the meta group does not respond promptly.
pub(super) async fn fetch_quickly(client: &Client) -> Option<Vec<LastBackup>> {
    tokio::time::timeout(GLANCE, recorded(client)).await.ok()?.ok()
}

/// Returns the last backup of each repository.
pub(super) async fn recorded(client: &Client) -> Result<Vec<LastBackup>, Failure> {
    let answer = client.meta(&Query::Backups.encode()).await;
    match Answer::decode(&answer.map_err(failure)?) {
        Ok(Answer::Backups(backups)) => Ok(backups),
        // The leader has an older version, so no backup can have been recorded.
        Ok(Answer::Refused(Refused::Undecodable)) => Ok(Vec::new()),
        _ => Err(meta::not_understood()),
    }
}
