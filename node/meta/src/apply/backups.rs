//! Records the last successful backup of each repository, so that every node can report its age.
//!
//! The records serve only for monitoring. Backups and restores never read them. They are not journaled,
//! because a continuous backup would push all decisions out of the journal.

use super::{Applier, Outcome, check_count};
use crate::answer::{Answer, Refused};
use crate::limits::{REPOSITORIES_MAX, TEXT_BYTES_MAX};
use crate::record::LastBackup;
use crate::rows::{self, Table};
use flotilla_kv::State;

/// Returns the last backup of each repository, ordered by the repository's name.
pub(crate) fn recorded<S: State + ?Sized>(state: &S) -> Vec<LastBackup> {
    rows::get(state, &rows::single(Table::Backups)).unwrap_or_default()
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Records `backup`, unless its repository has a newer one.
    pub(crate) fn note_backup(&mut self, mut backup: LastBackup) -> Outcome {
        check_name(&backup.repository)?;
        let mut backups = recorded(self.state);
        match backups.iter_mut().find(|it| it.repository == backup.repository) {
            Some(known) if known.time_ms > backup.time_ms => return Ok(Answer::Done),
            Some(known) => {
                // An extra backup that an operator takes by hand must not turn off the alert of a schedule.
                backup.expect_every_ms = backup.expect_every_ms.or(known.expect_every_ms);
                *known = backup;
            }
            None => {
                make_room(&mut backups)?;
                backups.push(backup);
                backups.sort_by(|one, other| one.repository.cmp(&other.repository));
            }
        }
        rows::put(self.state, rows::single(Table::Backups), &backups);
        Ok(Answer::Done)
    }

    /// Deletes the record of `repository`, if there is one.
    pub(crate) fn forget_backup(&mut self, repository: &str) -> Outcome {
        let mut backups = recorded(self.state);
        backups.retain(|backup| backup.repository != repository);
        rows::put(self.state, rows::single(Table::Backups), &backups);
        Ok(Answer::Done)
    }
}

fn check_name(repository: &str) -> Result<(), Refused> {
    if repository.is_empty() {
        return Err(Refused::Impossible("a repository needs a name".to_owned()));
    }
    check_count(
        "the length of a repository's name",
        repository.len() as u64,
        TEXT_BYTES_MAX as u64,
    )
}

/// Removes the oldest record without an expected interval if the list is full. A record with an interval is
/// never removed, because that would silence its alert.
fn make_room(backups: &mut Vec<LastBackup>) -> Result<(), Refused> {
    if backups.len() < REPOSITORIES_MAX {
        return Ok(());
    }
    let unscheduled = backups
        .iter()
        .enumerate()
        .filter(|(_, it)| it.expect_every_ms.is_none());
    let Some((oldest, _)) = unscheduled.min_by_key(|(_, it)| it.time_ms) else {
        return Err(Refused::Unfit(format!(
            "the cluster already expects backups in {REPOSITORIES_MAX} repositories, which is the limit: \
             remove a retired one with `flotilla backup forget`"
        )));
    };
    backups.remove(oldest);
    Ok(())
}
