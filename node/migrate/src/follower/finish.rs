//! The follower's side of `import finish`, which is another process.
//!
//! That process holds a lock for as long as it waits. The follower responds in a file: with its progress, and
//! with a refusal if the fence must stay.

use super::spool::{FINISH, FINISH_LOCK, FinishReport, Spool};
use super::target::FencedTarget;
use crate::compare::Verdict;
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use std::time::{Duration, Instant, SystemTime};

/// The interval at which the progress is reported.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The advice for a refusal that has none of its own.
const REPEAT: &str = "the keys stay fenced, so repeat this command when that is resolved; to accept the copy as it \
    is, stop the follower and add --force";

/// The advice for keys that differ.
const STOP_WRITES: &str = "the keys stay fenced; stop all writes to the source, and repeat this command; if keys \
    still differ, begin again, or accept the copy by stopping the follower and adding --force";

/// The reason why a request to finish has failed.
pub(super) enum Halt {
    /// The request is refused, and the follower continues.
    Refused(Error),
    /// The follower itself has failed.
    Failed(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Halt {
        Halt::Failed(error)
    }
}

/// Refuses to finish if `verdict` shows keys that the operator may not have meant to leave behind.
pub(super) fn check_left_behind(target: &FencedTarget, verdict: &Verdict) -> Result<(), Halt> {
    let Some((chosen, _)) = target
        .settings
        .databases
        .filter(|_| !verdict.left_behind.is_empty())
    else {
        return Ok(());
    };
    let checkpoint = &target.checkpoint;
    let has_had_keys = checkpoint.snapshot_keys + checkpoint.applied_writes > 0
        || verdict.counts.values().any(|count| count.source > 0);
    let (problem, remedy) = if target.settings.sole_target.is_some() {
        (
            "was the only one with keys when the import began",
            format!("resume it with --source-database {chosen}"),
        )
    } else if !has_had_keys {
        ("has had no key to import", "add --force".to_owned())
    } else {
        return Ok(());
    };
    let others: Vec<String> = verdict.left_behind.iter().map(u16::to_string).collect();
    let message = format!(
        "database {chosen} {problem}, but the source has keys in these databases: {}",
        others.join(", ")
    );
    let hint = format!(
        "the keys stay fenced; to leave those databases behind, stop the follower and {remedy}; otherwise run \
         `flotilla import --abort`, and begin again with other databases and a new --spool"
    );
    Err(Halt::Refused(
        Error::new(ErrorKind::Conflict, message).with_hint(hint),
    ))
}

/// One request to finish.
pub(super) struct FinishRequest {
    spool: Spool,
    requested: SystemTime,
    /// The counters of the comparison.
    pub(super) progress: Progress,
    reported: Instant,
}

impl FinishRequest {
    /// Returns the waiting request, unless it is the one at the time `answered`, which is then updated.
    pub(super) fn poll(spool: &Spool, answered: &mut Option<SystemTime>) -> Option<FinishRequest> {
        let requested = spool
            .locked_at(FINISH_LOCK)
            .filter(|time| Some(*time) != *answered)?;
        *answered = Some(requested);
        Some(FinishRequest {
            spool: spool.clone(),
            requested,
            progress: Progress::default(),
            reported: Instant::now(),
        })
    }

    fn report(&self) -> FinishReport {
        FinishReport {
            requested: Some(self.requested),
            compared_keys: self.progress.keys(),
            compared_bytes: self.progress.bytes(),
            ..FinishReport::default()
        }
    }

    /// Reports the progress from time to time. Fails if the other process has ended.
    pub(super) fn tick(&mut self) -> Result<(), Halt> {
        if self.spool.locked_at(FINISH_LOCK) != Some(self.requested) {
            return Err(Halt::Refused(Error::new(
                ErrorKind::Interrupted,
                "the command was interrupted",
            )));
        }
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            self.spool.save(FINISH, &self.report())?;
        }
        Ok(())
    }

    /// Responds with the `outcome` of the comparison. Returns `true` if the fence may be removed.
    pub(super) fn respond(mut self, outcome: Result<Verdict, Halt>) -> Result<bool> {
        let mut report = self.report();
        let refusal = match outcome.and_then(|verdict| self.tick().map(|()| verdict)) {
            Err(Halt::Failed(error)) => return Err(error),
            Err(Halt::Refused(error)) => Some(error),
            Ok(verdict) => {
                report.compared_keys = verdict.compared_keys;
                report.warnings.clone_from(&verdict.warnings);
                verdict.error().map(|error| error.with_hint(STOP_WRITES))
            }
        };
        report.refusal = refusal.map(|error| {
            (
                error.to_string(),
                error.hint().unwrap_or_else(|| REPEAT.to_owned()),
            )
        });
        self.spool.save(FINISH, &report)?;
        Ok(report.refusal.is_none())
    }
}
