//! Finds the reasons why a backup may not hold the state that the operator expects.

use super::{Choice, Mapping, Selection};
use crate::cut::key_spans;
use crate::format::{BackupId, BackupTenant, LeftOut, Manifest, format_time};
use crate::target::now_ms;
use crate::{Error, ErrorKind, Result};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The distance from the requested time above which a command warns. A continuous backup stays well below it.
const NEAR_MS: u64 = 10 * MINUTE_MS;
/// The distance above which even a daily backup must have failed.
const FAR_MS: u64 = 2 * DAY_MS;

/// One reason why a backup may not hold the expected state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The reason, as a sentence for the operator.
    pub text: String,
    /// Whether a restore may delete keys only if the operator has chosen the backup by its ID.
    pub(crate) is_grave: bool,
    /// Whether the backup may lack selected keys that clients had written.
    lacks_keys: bool,
}

impl Doubt {
    /// Returns the error for a command that must not use `backup` because of this doubt.
    pub(crate) fn error(&self, backup: &BackupId) -> Error {
        Error::new(ErrorKind::Conflict, &self.text).with_hint(format!(
            "nothing was changed; see `flotilla backup ls` for the other backups, or choose this one with --id {backup}"
        ))
    }
}

impl Selection {
    /// Returns the doubts about the backup, which `choice` has selected.
    ///
    /// # Errors
    ///
    /// Fails if the backup's manifest cannot be read. Fails with `Conflict` if the backup may lack live keys,
    /// unless it was chosen by its ID.
    pub async fn doubts(&self, choice: &Choice) -> Result<Vec<Doubt>> {
        let manifest = self.repository.manifest(&self.backup).await?;
        let mut doubts = Vec::from_iter(of_time(&self.backup, choice, now_ms()));
        doubts.extend(of_flushes(&manifest, &self.mapping, choice, now_ms()));
        doubts.extend(of_fences(&manifest.contents.left_out, &self.mapping));
        match doubts.iter().find(|doubt| doubt.lacks_keys) {
            Some(doubt) if !matches!(choice, Choice::Id(_)) => Err(doubt.error(&self.backup)),
            _ => Ok(doubts),
        }
    }
}

/// Returns the doubt about the time of `backup`, if it is long before the time that `choice` asks for.
pub(crate) fn of_time(backup: &BackupId, choice: &Choice, now_ms: u64) -> Option<Doubt> {
    let (requested_ms, tolerated_ms, requested) = match choice {
        Choice::At(time_ms) => (*time_ms, NEAR_MS, "the time of --at"),
        Choice::Newest => (now_ms, FAR_MS, "the current time"),
        Choice::Id(_) => return None,
    };
    let gap_ms = requested_ms.saturating_sub(backup.time_ms());
    let (unit_ms, unit) = match gap_ms {
        FAR_MS.. => (DAY_MS, "days"),
        _ if gap_ms >= 2 * HOUR_MS => (HOUR_MS, "hours"),
        _ => (MINUTE_MS, "minutes"),
    };
    let count = gap_ms.saturating_add(unit_ms / 2) / unit_ms;
    let time = format_time(backup.time_ms());
    (gap_ms > tolerated_ms).then(|| Doubt {
        text: format!("the backup has the state of {time}, which is {count} {unit} before {requested}"),
        is_grave: gap_ms > FAR_MS && *choice != Choice::Newest,
        lacks_keys: false,
    })
}

/// Returns a doubt for each selected tenant that the backup holds just before a flush, if that flush precedes the
/// requested time by more than the interval since the previous backup.
fn of_flushes(manifest: &Manifest, mapping: &Mapping, choice: &Choice, now_ms: u64) -> Vec<Doubt> {
    let requested_ms = match choice {
        Choice::At(time_ms) => *time_ms,
        Choice::Newest => now_ms,
        Choice::Id(_) => manifest.time_ms(),
    };
    let parent_ms = manifest.parent.as_ref().map_or(0, BackupId::time_ms);
    let interval_ms = manifest.time_ms().saturating_sub(parent_ms);
    let selected = mapping.source().spans();
    let doubt = |tenant: &BackupTenant| {
        let flush_ms = tenant.before_flush_at_ms?;
        let own = key_spans(tenant.id.spans());
        let is_selected = own
            .iter()
            .any(|own| selected.iter().any(|span| span.overlap(own).is_some()));
        (is_selected && requested_ms.saturating_sub(flush_ms) > interval_ms).then(|| Doubt {
            text: format!(
                "the backup has the tenant {} as it was just before its flush at {}, without its later changes",
                tenant.name.escape_debug(),
                format_time(flush_ms)
            ),
            is_grave: false,
            lacks_keys: false,
        })
    };
    manifest.contents.tenants.iter().filter_map(doubt).collect()
}

/// Returns a doubt for each fence that has kept some of the keys of `mapping` out of the backup.
fn of_fences(left_out: &[LeftOut], mapping: &Mapping) -> Vec<Doubt> {
    let selected = mapping.source().spans();
    let is_selected = |part: &&LeftOut| selected.iter().any(|span| span.overlap(&part.span).is_some());
    let doubt = |part @ LeftOut { fence, .. }: &LeftOut| Doubt {
        text: format!("the backup has left out keys that were being loaded at its time ({fence})"),
        // The imported keys may have no other copy by now.
        is_grave: part.is_of_databases(),
        lacks_keys: !part.began_empty(),
    };
    let mut doubts: Vec<Doubt> = left_out.iter().filter(is_selected).map(doubt).collect();
    doubts.dedup();
    doubts
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_client::internal::protocol::spans::KeySpan;

    #[test]
    fn the_doubt_grows_with_the_distance_from_the_requested_time() {
        let backup = BackupId::full(0);
        let doubt = |choice, now_ms| {
            let Doubt { text, is_grave, .. } = of_time(&backup, &choice, now_ms)?;
            Some(format!("{}, {is_grave}", text.split_once("which is ")?.1))
        };
        for (choice, now_ms, expected) in [
            (Choice::At(NEAR_MS), 9 * DAY_MS, None),
            (
                Choice::At(NEAR_MS + 1),
                0,
                Some("10 minutes before the time of --at, false"),
            ),
            (
                Choice::At(DAY_MS),
                0,
                Some("24 hours before the time of --at, false"),
            ),
            (
                Choice::At(3 * DAY_MS - 1),
                0,
                Some("3 days before the time of --at, true"),
            ),
            (Choice::Newest, FAR_MS, None),
            (
                Choice::Newest,
                9 * DAY_MS,
                Some("9 days before the current time, false"),
            ),
            (Choice::Id(backup.clone()), 9 * DAY_MS, None),
        ] {
            assert_eq!(doubt(choice, now_ms).as_deref(), expected);
        }
    }

    #[test]
    fn only_selected_keys_that_may_have_existed_count_as_lacking() {
        let left_out = [
            (
                "a",
                r#"backup 20261226T140200.000Z-full-5f3a9c01 into prefix "a" of database 0"#,
            ),
            (
                "b",
                r#"backup 20261226T140200.000Z-full-5f3a9c01 into prefix "b" of database 0, replacing, shifting deadlines"#,
            ),
            ("c", r#"import of key "c" of database 0"#),
        ];
        let left_out = left_out.map(|(prefix, fence)| LeftOut {
            span: KeySpan::of_prefix(0, prefix.as_bytes()).remove(0),
            fence: fence.to_owned(),
            purpose: None,
        });
        for (from, expected) in [("", &[false, true, true][..]), ("b1", &[true]), ("d", &[])] {
            let mapping = Mapping::Prefix {
                database: 0,
                from: from.into(),
                to: "a".into(),
            };
            let doubts = of_fences(&left_out, &mapping);
            assert_eq!(
                doubts.iter().map(|doubt| doubt.lacks_keys).collect::<Vec<_>>(),
                expected
            );
        }
    }
}
