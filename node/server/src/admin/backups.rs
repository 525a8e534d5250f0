//! Describes the backups in each repository for `flotilla status` and the status page.

use flotilla_meta::{BackupFault, BackupState, LastBackup};
use flotilla_range::time::age;
use std::collections::BTreeSet;

/// A backup is from the future if its time is this many milliseconds ahead. The alert `FlotillaBackupFault` uses
/// the same value.
pub const CLOCK_TOLERANCE_MS: u64 = 300_000;
/// The age from which the last verification of scheduled backups is too old, which allows for a weekly job. The
/// alert `FlotillaBackupUnverified` uses the same value.
const VERIFICATION_AGE_MS_MAX: u64 = 8 * 24 * 3_600_000;

/// Returns `true` if the repository has an expected interval, and its last backup is older than one and a half
/// times that. The alert `FlotillaBackupLate` uses the same factor. `now` is in milliseconds since 1970.
pub fn is_late(backup: &LastBackup, now: u64) -> bool {
    let is_exceeded = |every: u64| now.saturating_sub(backup.time_ms) > every.saturating_add(every / 2);
    backup.expect_every_ms.is_some_and(is_exceeded)
}

fn is_future(backup: &LastBackup, now: u64) -> bool {
    backup.time_ms.saturating_sub(now) > CLOCK_TOLERANCE_MS
}

/// Returns the recorded faults of a repository, and the fault of the clock if its last backup is from the future.
pub fn faults(state: &BackupState, now: u64) -> BTreeSet<BackupFault> {
    let clock = is_future(&state.last, now).then_some(BackupFault::Clock);
    state.faults.iter().copied().chain(clock).collect()
}

/// Returns a phrase such as `3h ago to s3://bucket/prod (expected every 24h)`.
pub fn summary(backup: &LastBackup, now: u64) -> String {
    let repository = &backup.repository;
    let expected = backup
        .expect_every_ms
        .map(|every| format!(" (expected every {})", interval(every)));
    let phrase = match backup.time_ms {
        0 => format!("missing, because none in {repository} can be restored"),
        time if is_future(backup, now) => format!("dated {} ahead in {repository}", age(now, time)),
        time => format!("{} ago to {repository}", age(time, now)),
    };
    phrase + &expected.unwrap_or_default()
}

/// Returns a warning for each fault, and for each repository whose backup or verification is late.
pub fn warnings(states: &[BackupState], now: u64) -> impl Iterator<Item = String> {
    states.iter().flat_map(move |state| {
        let repository = &state.last.repository;
        let late = is_late(&state.last, now).then(|| format!("the backup to {repository} is late"));
        let faults = faults(state, now).into_iter();
        let faults = faults.map(|fault| describe(fault, repository));
        faults.chain(late).chain(late_verification(state, now))
    })
}

fn late_verification(state: &BackupState, now: u64) -> Option<String> {
    let is_scheduled = state.last.expect_every_ms.is_some();
    let is_late = |time: &u64| is_scheduled && now.saturating_sub(*time) > VERIFICATION_AGE_MS_MAX;
    let time = state.verified_ms.filter(is_late)?;
    Some(format!(
        "the backups in {} were last verified {} ago: run `flotilla backup verify`",
        state.last.repository,
        age(time, now)
    ))
}

fn describe(fault: BackupFault, repository: &str) -> String {
    match fault {
        BackupFault::Unreachable => format!("the backup repository {repository} is gone or cannot be read"),
        BackupFault::Unusable => {
            format!("the newest backup in {repository} cannot be restored: take a full backup")
        }
        BackupFault::Damaged => {
            format!("backups in {repository} are damaged or missing: run `flotilla backup verify`")
        }
        BackupFault::Unverified => format!("`flotilla backup verify` failed to check {repository}"),
        BackupFault::Clock => {
            format!(
                "a backup in {repository} has a time in the future or too far in the past: check the clocks"
            )
        }
        BackupFault::Chains => {
            format!(
                "the chains of backups in {repository} keep breaking: read the output of `flotilla backup follow`"
            )
        }
    }
}

/// Formats milliseconds without rounding, in the largest unit up to hours that divides them.
pub fn interval(milliseconds: u64) -> String {
    let units = [("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let exact = units
        .into_iter()
        .find(|(_, size)| milliseconds.is_multiple_of(*size));
    let (unit, size) = exact.unwrap_or(("ms", 1));
    format!("{}{unit}", milliseconds / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(expect_every_ms: Option<u64>) -> LastBackup {
        LastBackup {
            repository: "/backups".to_owned(),
            time_ms: 1000,
            expect_every_ms,
        }
    }

    #[test]
    fn a_backup_is_late_after_one_and_a_half_intervals() {
        let late = [0, 1150, 1151].map(|now| is_late(&backup(Some(100)), now));
        assert_eq!(late, [false, false, true]);
        assert!(!is_late(&backup(None), u64::MAX));
        assert!(!is_late(&backup(Some(u64::MAX)), u64::MAX));
    }

    #[test]
    fn a_backup_from_the_future_or_none_at_all_does_not_look_fresh() {
        let mut state = BackupState::empty("/backups");
        assert_eq!(
            summary(&state.last, 1000),
            "missing, because none in /backups can be restored"
        );
        state.last.time_ms = 1000 + CLOCK_TOLERANCE_MS;
        assert_eq!(faults(&state, 1000), BTreeSet::new());
        assert_eq!(faults(&state, 999), [BackupFault::Clock].into());
        assert_eq!(summary(&state.last, 999), "dated 5m ahead in /backups");
        state.faults.extend(BackupFault::ALL);
        assert_eq!(warnings(&[state], 999).count(), BackupFault::ALL.len());
    }

    #[test]
    fn only_scheduled_backups_need_a_recent_verification() {
        let mut state = BackupState::empty("/backups");
        state.verified_ms = Some(1000);
        let limit = 1000 + VERIFICATION_AGE_MS_MAX;
        assert_eq!(late_verification(&state, limit + 1), None);
        state.last.expect_every_ms = Some(1);
        assert_eq!(late_verification(&state, limit), None);
        assert_eq!(
            late_verification(&state, limit + 1).unwrap(),
            "the backups in /backups were last verified 8d ago: run `flotilla backup verify`"
        );
    }

    #[test]
    fn intervals_are_not_rounded() {
        assert_eq!(
            [86_400_000, 9_000_000, 90_000, 1500].map(interval),
            ["24h", "150m", "90s", "1500ms"]
        );
    }
}
