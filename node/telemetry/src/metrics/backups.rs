//! Metrics of the last backup of each repository.

use super::Maker;
use flotilla_meta::LastBackup;
use prometheus::GaugeVec;
use std::sync::{Mutex, PoisonError};

/// The backup metrics. They have one series for each repository that the meta group has recorded.
#[derive(Debug)]
pub struct Backups {
    success: GaugeVec,
    interval: GaugeVec,
    /// The records that are currently exported.
    exported: Mutex<Vec<LastBackup>>,
}

impl Backups {
    /// Exports `backups`, and removes the series of all other repositories.
    pub fn export(&self, backups: &[LastBackup]) {
        let mut exported = self.exported.lock().unwrap_or_else(PoisonError::into_inner);
        // The families are not reset, because a concurrent scrape would then miss series that still exist.
        for old in exported.iter() {
            let new = backups.iter().find(|new| new.repository == old.repository);
            // An error only means that the series does not exist.
            if new.is_none() {
                let _ = self.success.remove_label_values(&[&old.repository]);
            }
            if new.is_none_or(|new| new.expect_every_ms.is_none()) {
                let _ = self.interval.remove_label_values(&[&old.repository]);
            }
        }
        for backup in backups {
            let set = |family: &GaugeVec, milliseconds: u64| {
                family
                    .with_label_values(&[&backup.repository])
                    .set(milliseconds as f64 / 1000.0);
            };
            set(&self.success, backup.time_ms);
            if let Some(every) = backup.expect_every_ms {
                set(&self.interval, every);
            }
        }
        *exported = backups.to_vec();
    }
}

impl Maker<'_> {
    pub(super) fn backups(&self) -> Backups {
        Backups {
            success: self.float_gauges(
                "flotilla_backup_success_timestamp_seconds",
                "Time of the state that the last successful backup to a repository holds, in seconds since \
                 1970. Absent until the first backup.",
                "repository",
            ),
            interval: self.float_gauges(
                "flotilla_backup_expected_interval_seconds",
                "Expected time between two backups to a repository, as set with `--expect-every`. Absent if \
                 none was set.",
                "repository",
            ),
            exported: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Identity, Metrics};
    use super::*;

    #[test]
    fn series_follow_the_records() {
        let metrics = Metrics::new(&Identity {
            cluster: "c".into(),
            node: 1,
        });
        let series = |backups: &[(&str, Option<u64>)]| {
            let record = |&(repository, expect_every_ms): &(&str, Option<u64>)| LastBackup {
                repository: repository.to_owned(),
                time_ms: 1500,
                expect_every_ms,
            };
            metrics
                .backups
                .export(&backups.iter().map(record).collect::<Vec<_>>());
            let text = String::from_utf8(metrics.render()).unwrap();
            let lines = text
                .lines()
                .filter_map(|line| line.strip_prefix("flotilla_backup_"));
            lines.map(str::to_owned).collect::<Vec<_>>()
        };
        let both = [
            r#"expected_interval_seconds{repository="a"} 60"#,
            r#"success_timestamp_seconds{repository="a"} 1.5"#,
            r#"success_timestamp_seconds{repository="b"} 1.5"#,
        ];
        assert_eq!(series(&[("a", Some(60_000)), ("b", None)]), both);
        assert_eq!(series(&[("a", None)]), [both[1]]);
        assert_eq!(series(&[]), [""; 0]);
    }
}
