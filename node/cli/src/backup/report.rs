//! Reports the condition of a repository to the cluster, which cannot read the repository itself.
//!
//! Every command that writes or checks backups inspects the repository afterwards. It records the newest backup
//! that can be restored, and raises or resolves faults. The faults `damaged` and `unverified` stay until `verify`
//! succeeds, because `follow` replaces a broken chain too quickly for an alert to fire.

use crate::backup_note;
use crate::connect::failure;
use crate::inquire::source;
use crate::output;
use flotilla_backup::follow::FollowEvent;
use flotilla_backup::format::{BackupId, CLOCK_TOLERANCE_MS, format_time, is_future};
use flotilla_backup::inspection::{Condition, Inspector};
use flotilla_backup::{ErrorKind, Findings, Job, Repository};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::BackupFault::{Chains, Clock, Damaged, Unreachable, Unusable};
use flotilla_meta::{BackupFault, BackupState};
use flotilla_range::time::wall_clock as now;
use flotilla_server::admin::documents::GLANCE;
use std::collections::BTreeSet;
use std::path::{Component, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

/// Chains keep breaking if two of them have broken within this time.
const BREAKS_WINDOW: Duration = Duration::from_secs(24 * 3600);

const _: () = assert!(CLOCK_TOLERANCE_MS == flotilla_server::admin::backups::CLOCK_TOLERANCE_MS);

/// The facts about a repository that a command has established.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The time of the backup that the command has just completed, in milliseconds since 1970.
    pub(super) completed_ms: Option<u64>,
    /// Whether the command has tried to take a backup, and has failed.
    pub(super) has_failed: bool,
    /// Whether the command has read and checked all backups, whatever it found.
    pub(super) has_verified: bool,
    /// The results of the files that the command has read.
    pub(super) findings: Findings,
    /// The faults that the command can judge, each with `true` if it is present.
    pub(super) faults: Vec<(BackupFault, bool)>,
}

impl Observations {
    /// Returns the facts after `create` has completed a backup of `time_ms`.
    ///
    /// A scheduled backup resolves the fault `chains`, which would otherwise stay forever after a schedule has
    /// replaced `follow`. If `follow` still runs, it raises the fault again at its next interval.
    fn of_full_backup(time_ms: u64, is_scheduled: bool) -> Observations {
        Observations {
            completed_ms: Some(time_ms),
            faults: is_scheduled.then_some((Chains, false)).into_iter().collect(),
            ..Observations::default()
        }
    }
}

/// The reporter of one command for one repository.
pub(super) struct Reporter {
    repository: Repository,
    /// The repository's name in the cluster. It must hold no secrets, because it appears in the metrics.
    name: String,
    /// The expected interval between backups. `None` keeps the interval that is already recorded.
    expect_every_ms: Option<u64>,
    /// The time at which the command started. None of its backups can be older.
    started_ms: u64,
    inspector: Inspector,
    /// The warnings that were returned, so that `follow` does not repeat them at each interval.
    warned: BTreeSet<String>,
}

impl Reporter {
    /// Creates a reporter. Call this before the command takes a cut.
    pub(super) fn new(repository: &Repository, expect_every: Option<Duration>) -> Reporter {
        let milliseconds = |every: Duration| u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
        Reporter {
            repository: repository.clone(),
            name: absolute_location(repository),
            expect_every_ms: expect_every.map(milliseconds),
            started_ms: now(),
            inspector: Inspector::default(),
            warned: BTreeSet::new(),
        }
    }

    /// Reports the time of a new full backup or the failure of a command, and prints warnings.
    pub(super) async fn report_outcome(mut self, job: &Job, outcome: Result<u64, &Failure>) {
        let client = job.cluster.client();
        match outcome {
            Ok(time_ms) => {
                let seen = Observations::of_full_backup(time_ms, self.expect_every_ms.is_some());
                self.report_and_warn(&client, &seen).await;
            }
            Err(failure)
                if is_unrelated(failure)
                    || !matches!(timeout(GLANCE, source(&client).backups()).await, Ok(Ok(_))) => {}
            // The command prints its own failure, which explains more than the warnings.
            Err(_) => {
                let seen = Observations {
                    has_failed: true,
                    ..Observations::default()
                };
                drop(self.report(&client, &seen).await);
            }
        }
    }

    /// Reports the events of `follow` until the channel closes, and prints warnings. All waiting events make one
    /// report, so a slow meta group causes no backlog.
    pub(super) async fn report_events(mut self, job: &Job, mut events: UnboundedReceiver<FollowEvent>) {
        let mut batch = Vec::new();
        let mut breaks = Vec::new();
        while events.recv_many(&mut batch, usize::MAX).await > 0 {
            let mut seen = Observations::default();
            for event in batch.drain(..) {
                match event {
                    FollowEvent::Completed(manifest) => {
                        seen.completed_ms = Some(manifest.time_ms());
                        // Only an inspection finds the last backup that has all keys.
                        if !manifest.has_keys_in_use() {
                            self.inspector.end_pause();
                        }
                    }
                    other => {
                        seen.has_failed |= matches!(other, FollowEvent::Failed(_));
                        breaks.extend(matches!(other, FollowEvent::ChainBroken(_)).then(Instant::now));
                        self.inspector.end_pause();
                    }
                }
            }
            breaks.retain(|at| at.elapsed() < BREAKS_WINDOW);
            seen.faults.push((Chains, breaks.len() > 1));
            self.report_and_warn(&job.cluster.client(), &seen).await;
        }
    }

    async fn report_and_warn(&mut self, client: &Client, seen: &Observations) {
        let warnings = match self.report(client, seen).await {
            Err(failure) if seen.completed_ms.is_some() => {
                vec![format!(
                    "the backup is complete, but `flotilla status` will not show it: {failure}"
                )]
            }
            outcome => outcome.ok().flatten().unwrap_or_default(),
        };
        for warning in warnings {
            output::remark(&format!("warning: {warning}"));
        }
    }

    /// Updates the cluster's record of the repository, and returns the new warnings for the operator. Returns
    /// `None` if the cluster does not track the repository, and the command gives it no reason to.
    pub(super) async fn report(
        &mut self,
        client: &Client,
        seen: &Observations,
    ) -> Result<Option<Vec<String>>, Failure> {
        // The record is read before the repository is listed, so a recorded backup that the listing lacks is lost.
        let mut all = source(client).backups().await?.into_iter();
        // A scheduled job that fails from its first run on needs a record too, or no alert would fire.
        let needs_record = seen.completed_ms.is_some() || (seen.has_failed && self.expect_every_ms.is_some());
        let old = match all.find(|state| state.last.repository == self.name) {
            None if !needs_record => return Ok(None),
            recorded => recorded.unwrap_or_else(|| BackupState::empty(&self.name)),
        };
        let mut new = old.clone();
        let mut warnings = Vec::new();
        new.last.expect_every_ms = self.expect_every_ms.or(old.last.expect_every_ms);
        for (fault, is_present) in &seen.faults {
            new.set(*fault, *is_present);
        }
        match seen
            .completed_ms
            .filter(|time_ms| self.is_routine(&old, *time_ms))
        {
            Some(time_ms) => new.last.time_ms = time_ms,
            None => {
                let cluster = client.status().await.map_err(failure)?.cluster_id;
                let condition = self
                    .inspector
                    .condition(&self.repository, &cluster, &seen.findings);
                warnings = judge(&mut new, condition.await, seen, (self.started_ms, now()));
            }
        }
        backup_note::update(client, &old, &new).await?;
        // A cluster rejects this until its upgrade is final, but the faults are recorded and their warnings matter.
        if seen.has_verified
            && let Err(rejected) = backup_note::note_verification(client, &self.name).await
        {
            let why = rejected.message;
            warnings.push(format!("cannot record the time of this verification: {why}"));
        }
        warnings.retain(|warning| self.warned.insert(warning.clone()));
        Ok(Some(warnings))
    }

    /// Returns `true` if the new backup of `time_ms` can be recorded without an inspection.
    fn is_routine(&self, old: &BackupState, time_ms: u64) -> bool {
        let is_suspect = [Unreachable, Unusable, Clock]
            .iter()
            .any(|it| old.faults.contains(it));
        !is_suspect && !self.inspector.is_due() && old.last.time_ms <= time_ms && !is_future(time_ms, now())
    }
}

/// Returns a name for the repository that does not depend on the working directory.
pub(super) fn absolute_location(repository: &Repository) -> String {
    let location = repository.location();
    let absolute = std::path::absolute(location).ok();
    let Some(path) = absolute.filter(|_| !location.contains("://")) else {
        return location.to_owned();
    };
    // Symbolic links are not resolved, because the directory may not exist yet, and a link may be redirected.
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = plain.pop(),
            other => plain.push(other),
        }
    }
    plain.display().to_string()
}

/// Returns `true` if a failure says nothing about the repository.
fn is_unrelated(failure: &Failure) -> bool {
    matches!(
        failure.code,
        Code::Usage | Code::Conflict | Code::NotHealthy | Code::Denied | Code::Interrupted
    )
}

/// Updates `state` with the result of an inspection, and returns the warnings for the operator.
fn judge(
    state: &mut BackupState,
    inspection: flotilla_backup::Result<Condition>,
    seen: &Observations,
    (started_ms, now_ms): (u64, u64),
) -> Vec<String> {
    let recorded_ms = state.last.time_ms;
    let mut warnings = Vec::new();
    state.set(Unreachable, inspection.is_err());
    let condition = match inspection {
        Ok(condition) => condition,
        Err(error) if error.kind() == ErrorKind::NotFound => Condition::default(),
        // The backups may well be intact, so the recorded one stays.
        Err(error) => return vec![format!("cannot inspect the repository: {error}")],
    };
    state.last.time_ms = condition.restorable_ms.unwrap_or(0);
    state.set(Unusable, !condition.is_newest_restorable);

    // A prune keeps the newest backup that can be restored, so the recorded one does not disappear by itself.
    let is_listed = condition
        .times_ms
        .is_some_and(|times| times.contains(&recorded_ms));
    if recorded_ms != 0 && !is_future(recorded_ms, now_ms) && !is_listed {
        let time = format_time(recorded_ms);
        warnings.push(format!("the repository has lost its backup of {time}"));
        state.set(Damaged, true);
    }
    if let Some(fault) = condition.fault {
        state.set(Damaged, true);
        if seen.findings.faults().next().is_none() {
            warnings.push(format!(
                "some backups cannot be restored: {fault}; run `flotilla backup verify`"
            ));
        }
    }
    // Only a new backup shows whether the cluster's clock is behind, so no other report resolves this fault.
    if let Some(time_ms) = seen.completed_ms {
        let is_behind = is_future(started_ms, time_ms);
        state.set(Clock, is_behind || condition.future.is_some());
        if is_behind {
            warnings
                .push("the cluster's clock is behind that of this machine: correct the wrong one".to_owned());
        } else if condition.future.is_some() {
            let advice = "this machine's clock is behind, or the cluster's was ahead; \
                          in the second case, delete such backups once there is a newer one";
            warnings.push(format!("the repository has a backup from the future: {advice}"));
        }
    } else if condition.future.is_some() {
        state.set(Clock, true);
    }
    warnings
}

/// Prints a warning if the repository has a backup from the future, which may hide the newest one.
pub(crate) async fn warn_of_future(repository: &Repository) {
    let newest: Option<BackupId> = repository.ids().await.unwrap_or_default().pop();
    if let Some(id) = newest.filter(|id| is_future(id.time_ms(), now())) {
        output::remark(&format!(
            "warning: the time of backup {id} is in the future, so a clock is or was wrong; if you need a \
             particular backup, choose it with --id"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_backup::Error;

    const NOW: u64 = 100_000_000;

    /// Returns the condition of a repository whose sound backups range from `first_ms` to `last_ms`.
    fn sound(first_ms: u64, last_ms: u64) -> Condition {
        Condition {
            restorable_ms: Some(last_ms),
            is_newest_restorable: true,
            times_ms: Some(first_ms..=last_ms),
            ..Condition::default()
        }
    }

    /// Returns the time and the faults that replace a record of `recorded_ms` with `faults`.
    fn judged(
        (recorded_ms, faults): (u64, &[BackupFault]),
        inspection: Result<Condition, ErrorKind>,
        completed_ms: Option<u64>,
    ) -> (u64, Vec<BackupFault>) {
        let mut state = BackupState::empty("r");
        state.last.time_ms = recorded_ms;
        state.faults.extend(faults);
        let seen = Observations {
            completed_ms,
            ..Observations::default()
        };
        let inspection = inspection.map_err(|kind| Error::new(kind, "failed"));
        judge(&mut state, inspection, &seen, (NOW, NOW));
        (state.last.time_ms, state.faults.into_iter().collect())
    }

    #[test]
    fn only_a_scheduled_full_backup_resolves_the_fault_of_follow() {
        assert_eq!(Observations::of_full_backup(NOW, true).faults, [(Chains, false)]);
        assert!(Observations::of_full_backup(NOW, false).faults.is_empty());
    }

    #[test]
    fn damage_lowers_the_time_and_outlasts_the_next_sound_backup() {
        let broken = Condition {
            restorable_ms: Some(3),
            is_newest_restorable: false,
            fault: Some(Error::new(ErrorKind::Damaged, "a part is missing")),
            ..sound(1, 9)
        };
        assert_eq!(judged((9, &[]), Ok(broken), None), (3, vec![Unusable, Damaged]));
        let healed = judged((3, &[Unusable, Damaged]), Ok(sound(1, NOW)), Some(NOW));
        assert_eq!(healed, (NOW, vec![Damaged]));
    }

    #[test]
    fn a_repository_that_is_gone_emptied_or_unreachable_is_a_fault() {
        let gone = judged((9, &[]), Err(ErrorKind::NotFound), None);
        assert_eq!(gone, (0, vec![Unreachable, Unusable, Damaged]));
        assert_eq!(
            judged((9, &[]), Ok(sound(NOW, NOW)), Some(NOW)),
            (NOW, vec![Damaged])
        );
        assert_eq!(judged((9, &[]), Ok(sound(1, 8)), None), (8, vec![Damaged]));
        assert_eq!(
            judged((9, &[]), Err(ErrorKind::CannotConnect), None),
            (9, vec![Unreachable])
        );
        assert_eq!(judged((9, &[Unreachable]), Ok(sound(1, 9)), None), (9, vec![]));
    }

    #[test]
    fn a_wrong_clock_is_a_fault_until_a_backup_has_the_right_time() {
        let ahead = Condition {
            future: Some(BackupId::full(2 * NOW)),
            ..sound(1, NOW)
        };
        assert_eq!(judged((2 * NOW, &[]), Ok(ahead), Some(NOW)), (NOW, vec![Clock]));
        assert_eq!(judged((9, &[]), Ok(sound(1, 9)), Some(5)), (9, vec![Clock]));
        assert_eq!(judged((9, &[Clock]), Ok(sound(1, 9)), None), (9, vec![Clock]));
        assert_eq!(
            judged((2 * NOW, &[Clock]), Ok(sound(1, NOW)), Some(NOW)),
            (NOW, vec![])
        );
    }
}
