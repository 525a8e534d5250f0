//! Describes the last backup of each repository for `flotilla status` and the status page.

use flotilla_meta::LastBackup;
use flotilla_request::time::age;

/// A backup is late once it is older than this many expected intervals. The alert `FlotillaBackupLate` uses
/// the same factor.
const LATE_AFTER_INTERVALS: u64 = 3;

/// Returns `true` if the repository has an expected interval, and its next backup is long overdue. `now` is
/// in milliseconds since 1970.
pub fn is_late(backup: &LastBackup, now: u64) -> bool {
    let is_exceeded =
        |every: u64| now.saturating_sub(backup.time_ms) > every.saturating_mul(LATE_AFTER_INTERVALS);
    backup.expect_every_ms.is_some_and(is_exceeded)
}

/// Returns a phrase such as `3h ago to s3://bucket/prod (expected every 24h)`.
pub fn summary(backup: &LastBackup, now: u64) -> String {
    let expected = backup
        .expect_every_ms
        .map(|every| format!(" (expected every {})", interval(every)));
    format!(
        "{} ago to {}{}",
        age(backup.time_ms, now),
        backup.repository,
        expected.unwrap_or_default()
    )
}

/// Returns a warning for each repository whose backup is late.
pub fn warnings(backups: &[LastBackup], now: u64) -> impl Iterator<Item = String> {
    let late = backups.iter().filter(move |backup| is_late(backup, now));
    late.map(|backup| format!("the backup to {} is late", backup.repository))
}

/// Formats milliseconds without rounding, in the largest unit up to hours that divides them.
fn interval(milliseconds: u64) -> String {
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
    fn a_backup_is_late_after_three_intervals() {
        let late = [0, 1300, 1301].map(|now| is_late(&backup(Some(100)), now));
        assert_eq!(late, [false, false, true]);
        assert!(!is_late(&backup(None), u64::MAX));
        assert!(!is_late(&backup(Some(u64::MAX)), u64::MAX));
    }

    #[test]
    fn intervals_are_not_rounded() {
        assert_eq!(
            [86_400_000, 9_000_000, 90_000, 1500].map(interval),
            ["24h", "150m", "90s", "1500ms"]
        );
    }
}
