//! Fences a large collection while an import writes its pieces.
//!
//! Between two pieces, the key has its full length but only some of its members. The fence keeps clients and backups from
//! that state. It outlasts a killed import, so `flotilla status` reports the key until an import clears it.

use crate::cut::fences::FencePart;
use crate::cut::{Cluster, Scope};
use crate::format::Purpose;
use crate::{Error, ErrorKind, Result, pieces};
use flotilla_client::protocol::collections::PieceTotals;
use flotilla_client::protocol::spans::{FenceState, KeySpan, Record, SpanRequest, split_stored_key};
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

/// The start of the name of an import's fence. Release 0.1.3 and `format/purpose_in_name.rs` parse it.
const NAME_START: &str = "import of ";

/// The start of the name of a fence around one key. Other fences cover whole databases (`mirror.rs`).
const KEY_NAME_START: &str = "import of key ";
/// The number of characters of a key that a name shows. It keeps the name within the limit of 256 bytes.
const KEY_CHARS_MAX: usize = 160;
/// The time within which a running import is expected to write the first piece behind its fence.
const FIRST_PIECE_TIME: Duration = Duration::from_secs(3);
/// The time for which an import raises one fence after the other, and its pause afterwards. A cut fails if a
/// fence changes meanwhile, and a backup retries it for 30 seconds, so one of those attempts falls into a
/// pause.
const FENCING_TIME: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(3);

/// The state that the fences of one import share. The import raises one at a time.
pub(super) struct Fencing {
    /// The random number in the names of the fences.
    run: u32,
    /// The end of the last pause.
    resumed: Cell<Instant>,
    /// The time at which the last fence was removed.
    unfenced: Cell<Instant>,
}

impl Fencing {
    pub(super) fn new(now: Instant) -> Fencing {
        Fencing {
            run: RandomState::new().hash_one(()) as u32,
            resumed: Cell::new(now),
            unfenced: Cell::new(now),
        }
    }

    /// Returns the time to wait from `now` before the next fence. The time since the last fence counts as
    /// waited.
    fn next_pause(&self, now: Instant) -> Duration {
        let rest = PAUSE.saturating_sub(now - self.unfenced.get());
        if !rest.is_zero() && now - self.resumed.get() < FENCING_TIME {
            return Duration::ZERO;
        }
        self.resumed.set(now + rest);
        rest
    }
}

/// Returns the error for a command that finds the fence of an import in its way.
pub(crate) fn unfinished_import(name: &str) -> Error {
    Error::new(ErrorKind::Conflict, format!("some keys are fenced by the {name}"))
        .with_hint("nothing was changed; let that import finish, repeat it, or run `flotilla import --abort`")
}

/// Returns the name of the fence for a stored key. With the random number `run`, no import uses the fence of another.
fn name(stored: &[u8], run: u32) -> String {
    let (database, key) = split_stored_key(stored);
    let shown: String = key.escape_ascii().take(KEY_CHARS_MAX).map(char::from).collect();
    format!("{KEY_NAME_START}\"{shown}\" of database {database}, run {run:08x}")
}

/// Returns a new name for a fence around whole databases. `source` names the input.
pub(crate) fn mirror_name(source: &str) -> String {
    format!(
        "{NAME_START}{source}, run {:08x}",
        RandomState::new().hash_one(()) as u32
    )
}

/// Writes one of several pieces. Raises the fence before the first piece, and removes it after the last one.
pub(super) async fn write_piece(
    cluster: &Cluster,
    leader: Option<u64>,
    record: &Record,
    earlier: PieceTotals,
    fencing: &Fencing,
) -> Result<()> {
    let span = pieces::span_of(&record.key, &record.key);
    let name = name(&record.key, fencing.run);
    if !record.is_continuation() {
        // pace: a backup needs a moment in which no fence changes.
        tokio::time::sleep(fencing.next_pause(Instant::now())).await;
        let fence = |span| SpanRequest::Fence {
            span,
            restore: name.clone(),
            version_min: 0,
            may_have_keys: true,
        };
        cluster.write_span(leader, span.clone(), fence).await?;
    }
    let load = |span| pieces::request(span, Some(&name), std::slice::from_ref(record), earlier);
    cluster.write_span(leader, span.clone(), load).await?;
    if record
        .collection
        .as_ref()
        .is_some_and(|piece| piece.next.is_none())
    {
        cluster
            .write_span(leader, span, |span| SpanRequest::Unfence(span, name.clone()))
            .await?;
        fencing.unfenced.set(Instant::now());
    }
    Ok(())
}

/// The fence of an import that has not finished its key, or a part of the fence around whole databases.
pub struct ImportFence {
    pub(super) span: KeySpan,
    /// The name of the fence, which shows the key.
    pub name: String,
    /// Whether the key lacks members. Otherwise it still has its old value, or is completely imported.
    pub is_incomplete: bool,
    /// Whether the key had no piece yet.
    is_raised: bool,
    is_of_key: bool,
}

impl ImportFence {
    /// Returns `true` if the fence covers one key, and not whole databases.
    pub fn is_of_key(&self) -> bool {
        self.is_of_key
    }

    /// Returns `true` if the fence covers some keys of `database`.
    pub fn touches(&self, database: u16) -> bool {
        KeySpan::of_prefix(database, b"")
            .iter()
            .any(|span| span.overlap(&self.span).is_some())
    }

    /// Clears the fences of all earlier imports within `scope`. Fails if one of them extends beyond it.
    pub(crate) async fn clear_within(cluster: &Cluster, scope: &Scope) -> Result<()> {
        let fences = ImportFence::find(cluster, &KeySpan::ALL).await?;
        let spans = scope.spans();
        let (inside, outside): (Vec<_>, Vec<_>) = fences
            .into_iter()
            .partition(|fence| spans.iter().any(|span| span.overlap(&fence.span).is_some()));
        let is_wider = |fence: &&ImportFence| {
            *scope != Scope::All
                && (outside.iter().any(|other| other.name == fence.name)
                    || !spans
                        .iter()
                        .any(|span| span.overlap(&fence.span).as_ref() == Some(&fence.span)))
        };
        if let Some(wider) = inside.iter().find(is_wider) {
            return Err(unfinished_import(&wider.name));
        }
        for mut fence in inside {
            fence.clear(cluster).await?;
        }
        Ok(())
    }

    /// Returns the fences of imports within `span`.
    ///
    /// # Errors
    ///
    /// Fails if a range does not respond.
    pub async fn find(cluster: &Cluster, span: &KeySpan) -> Result<Vec<ImportFence>> {
        let parts = cluster.fences(span).await?.into_iter();
        let of_import = |part: FencePart| {
            let is_of_key = part.purpose == Purpose::KeyImport;
            let is_complete = part.state == FenceState::Loaded && is_of_key;
            ImportFence {
                span: part.span,
                name: part.name,
                is_incomplete: part.state != FenceState::Raised && !is_complete,
                is_raised: part.state == FenceState::Raised && is_of_key,
                is_of_key,
            }
        };
        Ok(parts
            .filter(|part| part.purpose.is_import())
            .map(of_import)
            .collect())
    }

    /// Deletes the key if it is incomplete, and removes the fence. It can be repeated after an interruption.
    /// Afterwards, `is_incomplete` says whether the key was deleted.
    ///
    /// # Errors
    ///
    /// Fails if the range does not respond.
    pub async fn clear(&mut self, cluster: &Cluster) -> Result<()> {
        if self.is_raised {
            // pace: a running import is about to write a piece, which would not stop the removal.
            tokio::time::sleep(FIRST_PIECE_TIME).await;
            let current = ImportFence::find(cluster, &self.span).await?;
            match current.into_iter().find(|fence| fence.name == self.name) {
                Some(fence) => *self = fence,
                None => return Ok(()),
            }
        }
        let span = || self.span.clone();
        let name = || self.name.clone();
        if self.is_incomplete {
            // After the abort, the range refuses further pieces of an import that is still running.
            cluster
                .write_span(None, span(), |span| SpanRequest::Abort(span, name()))
                .await?;
            let delete = |span| pieces::request(span, Some(&self.name), &[], PieceTotals::default());
            cluster.write_span(None, span(), delete).await?;
        }
        Ok(cluster
            .write_span(None, span(), |span| SpanRequest::Unfence(span, name()))
            .await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::purpose_in_name;
    use flotilla_client::protocol::spans::stored_key;

    #[test]
    fn an_import_pauses_only_after_a_long_series_of_fences() {
        let start = Instant::now();
        let fencing = Fencing::new(start);
        let at = |seconds| start + Duration::from_secs(seconds);
        for (unfenced, now, pause) in [
            (19, 19, 0),
            (20, 21, 2),
            (42, 42, 0),
            (43, 43, 3),
            (50, 90, 0),
            (91, 91, 0),
        ] {
            fencing.unfenced.set(at(unfenced));
            assert_eq!(fencing.next_pause(at(now)), Duration::from_secs(pause), "{now}");
        }
    }

    #[test]
    fn the_name_shows_the_key_and_fits_the_protocol() {
        assert_eq!(
            name(&stored_key(3, b"a\n"), 10),
            r#"import of key "a\n" of database 3, run 0000000a"#
        );
        let longest = name(&stored_key(u16::MAX, &[0xff; 5000]), u32::MAX);
        assert!(longest.len() <= 256);
        assert_eq!(purpose_in_name::parse(&longest), Purpose::KeyImport);
        assert_eq!(
            purpose_in_name::parse(&mirror_name("files")),
            Purpose::Import { spool: None }
        );
    }
}
