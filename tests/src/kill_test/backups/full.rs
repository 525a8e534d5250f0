//! Repeats `flotilla backup create` during the faults, and checks every result.
//!
//! Each attempt gets a repository of its own, so that the files of a failed attempt can be told apart.

use super::Context;
use super::commands::{CommandFailure, export_backup, is_explained, output};
use flotilla_backup::format::Manifest;
use flotilla_history::rng::Rng;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The mean pause between two attempts, in milliseconds. An attempt copies and checks more than 10 MB.
const PAUSE_MS: u64 = 8000;
/// The interval at which a pause checks whether the run has stopped.
const TICK: Duration = Duration::from_millis(50);

/// The results of all attempts.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The number of backups that succeeded and passed the checks.
    pub(super) sound: u64,
    /// The number of attempts that failed with a reason, and left no manifest.
    pub(super) failed: u64,
    /// The repository of the last sound backup. The others are deleted.
    pub(super) kept: Option<PathBuf>,
    pub(super) failure: Option<String>,
}

/// Takes backups until the run stops, or until one is wrong.
pub(super) fn run(context: &Context) -> Outcome {
    let mut rng = Rng::new(context.plan.seed).fork("full backups");
    let mut outcome = Outcome::default();
    for number in 1.. {
        let pause = Duration::from_millis(rng.around(PAUSE_MS));
        let end = Instant::now() + context.record.throttle.stretch_slightly(pause);
        while Instant::now() < end && !context.record.is_stopped() {
            std::thread::sleep(TICK); // pace: This pause limits the load that backups add.
        }
        if context.record.is_stopped() {
            break;
        }
        let repository = context.commands.path(&format!("backup-{number}"));
        let obsolete = match attempt(context, &repository, number) {
            Ok(true) => {
                outcome.sound += 1;
                outcome.kept.replace(repository)
            }
            Ok(false) => {
                outcome.failed += 1;
                Some(repository)
            }
            Err(why) => {
                outcome.failure = Some(format!("the backup in {}: {why}", repository.display()));
                break;
            }
        };
        // An attempt that failed early has not created its directory.
        let _ = obsolete.map(std::fs::remove_dir_all);
    }
    outcome
}

/// Takes one backup, preferably through the node with the index `node`, and checks it. Returns `false` if
/// the command failed in a way that a fault explains.
fn attempt(context: &Context, repository: &Path, node: usize) -> Result<bool, String> {
    let before = context.steps.acknowledged();
    match output(
        context
            .commands
            .connected(&["backup", "create"], node)
            .arg(repository),
    ) {
        Ok(_) => {}
        Err(CommandFailure { why, .. }) if has_manifest(repository) => {
            return Err(format!("the command failed, but left a manifest: {why}"));
        }
        Err(failed) if is_explained(failed.status) => return Ok(false),
        Err(failed) => return Err(failed.why),
    }
    let sent = context.steps.acknowledged() + 1;
    let contents = export_backup(repository, &[])?;
    contents.check_stock(&context.stock)?;
    let last = contents.check_moment()?;
    if (before..=sent).contains(&last) {
        Ok(true)
    } else {
        Err(format!(
            "not one moment of the command: it ends with step {last}, but step {before} was acknowledged \
             before the command began, and no step after {sent} was sent before it ended"
        ))
    }
}

fn has_manifest(repository: &Path) -> bool {
    let mut folders = std::fs::read_dir(repository).into_iter().flatten().flatten();
    folders.any(|folder| folder.path().join(Manifest::FILE).exists())
}
