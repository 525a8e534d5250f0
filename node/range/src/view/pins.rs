//! The rows that this node has pinned for cuts, from which backups and exports read.
//!
//! A pin keeps the store from deleting the data that it refers to, so it costs disk space as that data is
//! overwritten. The number of pinned cuts is therefore limited, and a cut is dropped when its reader falls silent.

use bytes::Bytes;
use flotilla_client::internal::protocol::collections::{Member, Piece};
use flotilla_client::internal::protocol::spans::{Cut, CutId, Effect, Listing, Record};
use flotilla_kv::head::Summary;
use flotilla_kv::limits::SCAN_BYTES_MAX;
use flotilla_kv::long_value::{StagedPieces, ValueId};
use flotilla_kv::spans::{KeySpan, portable_head};
use flotilla_kv::split::rows_of;
use flotilla_kv::state::user_key;
use flotilla_kv::{CollectionChange, Slice, members, record};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store_redb::internal::Pin;

/// The maximum number of cuts that a node pins.
const CUTS_MAX: usize = 8;
/// The time after which a cut that is neither read nor kept is dropped.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);
/// The time after which a silent cut must make room for a new one.
const EVICTED_AFTER: Duration = Duration::from_secs(30);
/// The bytes that a record adds to a page, apart from its row.
const RECORD_BYTES: usize = 16;

/// The pinned cuts of one node.
#[derive(Default)]
pub struct Pins(Mutex<BTreeMap<CutId, PinnedCut>>);

struct PinnedCut {
    used: Instant,
    /// The pinned ranges by their first key. An attempt can capture a range before a split and its child after
    /// it, but such a cut is discarded.
    ranges: BTreeMap<Vec<u8>, Arc<PinnedRange>>,
    /// The description of the whole cut, on the node that took it.
    description: Option<Arc<Cut>>,
}

struct PinnedRange {
    span: KeySpan,
    version: u64,
    keys: Pin,
    members: Pin,
}

/// The reason why a pinned cut cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum PinLost {
    /// The node has no pin of this cut for the key.
    #[error("has restarted, or has released the cut because it was not read for too long")]
    Unknown,
    /// The store has aborted the pin.
    #[error("is short of disk space, or is stopping")]
    Aborted,
}

impl Pins {
    /// Makes room for the pins of `cut`. Returns `false` if too many other cuts are in use.
    pub fn open(&self, cut: CutId, now: Instant) -> bool {
        if self.0.lock().len() >= CUTS_MAX {
            self.drop_silent(now, EVICTED_AFTER);
        }
        let mut cuts = self.0.lock();
        let has_room = cuts.len() < CUTS_MAX;
        if has_room {
            let pinned = PinnedCut {
                used: now,
                ranges: BTreeMap::new(),
                description: None,
            };
            cuts.insert(cut, pinned);
        }
        has_room
    }

    /// Stores the pins of the keys and of the member rows of one range, unless its cut has been discarded meanwhile.
    pub fn add(&self, cut: CutId, span: KeySpan, version: u64, [keys, members]: [Pin; 2]) {
        if let Some(pinned) = self.0.lock().get_mut(&cut) {
            let range = PinnedRange {
                span,
                version,
                keys,
                members,
            };
            pinned.ranges.insert(range.span.start.clone(), Arc::new(range));
        }
    }

    /// Stores the description of a cut that this node has taken. Returns `false` if the cut is not open here.
    pub fn describe(&self, cut: &Cut) -> bool {
        let mut cuts = self.0.lock();
        cuts.get_mut(&cut.id)
            .map(|pinned| pinned.description = Some(Arc::new(cut.clone())))
            .is_some()
    }

    /// Notes that `cut` is still in use. Returns its description if this node has taken it.
    pub fn keep(&self, cut: CutId, now: Instant) -> Option<Arc<Cut>> {
        let mut cuts = self.0.lock();
        let pinned = cuts.get_mut(&cut)?;
        pinned.used = now;
        pinned.description.clone()
    }

    /// Releases the pins of `cut`.
    pub fn discard(&self, cut: CutId) {
        let pinned = self.0.lock().remove(&cut);
        drop(pinned); // Free the rows after the lock is released, because workers wait for it.
    }

    /// Releases the cuts whose readers have been silent for too long.
    pub fn expire(&self, now: Instant) {
        self.drop_silent(now, SILENCE_MAX);
    }

    fn drop_silent(&self, now: Instant, silence: Duration) {
        let is_silent = |_: &CutId, pinned: &mut PinnedCut| pinned.used + silence <= now;
        let silent: Vec<_> = self.0.lock().extract_if(.., is_silent).collect();
        // The rows are freed here, after the lock is released, because workers wait for it.
        for (cut, _) in silent {
            tracing::warn!(
                node = cut.node,
                number = cut.number,
                "releasing a pinned cut, because its backup or export has stopped reading it"
            );
        }
    }

    /// Returns `true` if this node pins no cut.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Reads the first keys of `span` as they were at `cut`, up to the end of their range. It waits for the disk.
    /// A collection at the start of the span is read from the part `from` on.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such pin, or if the store has aborted it.
    pub fn read(&self, cut: CutId, span: &KeySpan, from: &[u8]) -> Result<Listing, PinLost> {
        let range = self
            .0
            .lock()
            .get(&cut)
            .and_then(|pinned| Some(pinned.ranges.range(..=span.start.clone()).next_back()?.1.clone()));
        let range = range.ok_or(PinLost::Unknown)?;
        let span = range.span.as_span().clip(span.as_span());
        let span = span.ok_or(PinLost::Unknown)?;
        let [(start, end), _] = rows_of(span);
        let mut page = Listing {
            end: span.end.map(Bytes::copy_from_slice),
            version: range.version,
            records: Vec::new(),
        };
        let mut bytes = 0;
        let mut outcome = Ok(());
        let scanned = range.keys.scan(&start, Some(&end), &mut |row, value| {
            let key = Bytes::copy_from_slice(user_key(row).expect("only user rows lie between the bounds"));
            bytes += RECORD_BYTES + row.len() + value.len();
            if bytes > SCAN_BYTES_MAX && !page.records.is_empty() {
                page.end = Some(key);
                return ControlFlow::Break(());
            }
            let from = if key == span.start { from } else { &[] };
            let read = range.record(key, value, from, &mut bytes);
            outcome = read.map(|record| page.records.push(record));
            let is_unfinished =
                |last: &&Record| last.collection.as_ref().is_some_and(|piece| piece.next.is_some());
            if let Some(last) = page.records.last().filter(is_unfinished) {
                page.end = Some([&last.key[..], &[0]].concat().into());
                return ControlFlow::Break(());
            }
            outcome.map_or(ControlFlow::Break(()), ControlFlow::Continue)
        });
        scanned.map_err(|_| PinLost::Aborted).and(outcome).map(|()| page)
    }
}

impl PinnedRange {
    /// Returns the record for the `row` of `key`. A collection gets its members from the part `from` on, for as long as
    /// the page has room. `bytes` is the size of that page.
    fn record(&self, key: Bytes, row: Bytes, from: &[u8], bytes: &mut usize) -> Result<Record, PinLost> {
        let stored = record::Record::decode(row).expect("rows are checked when they are read");
        let (value, collection) = match Summary::of(&stored) {
            None => (stored.value, None),
            Some(summary) if summary.is_packed() => (stored.value, Some(Piece::default())),
            Some(summary) => {
                let piece = self.piece(&members::prefix(&key, summary.generation), from, bytes)?;
                (portable_head(&stored.value), Some(piece))
            }
        };
        Ok(Record {
            key,
            value,
            version: stored.version,
            deadline: stored.deadline,
            collection,
        })
    }

    /// Reads at least one of the member rows that begin with `prefix`, so that the reader always makes progress.
    fn piece(&self, prefix: &[u8], from: &[u8], bytes: &mut usize) -> Result<Piece, PinLost> {
        let mut piece = Piece {
            from: Bytes::copy_from_slice(from),
            ..Piece::default()
        };
        let mut start = Some([prefix, from].concat());
        let end = members::end_of(prefix);
        let mut staged: Option<StagedPieces> = None;
        while let Some(next) = start.take() {
            let mut needs_descriptions = false;
            let scanned = self.members.scan(&next, Some(&end), &mut |row, value| {
                let part = Bytes::copy_from_slice(&row[prefix.len()..]);
                // Nothing would delete the pieces of an unfinished write from a restored collection.
                if let Some(id) = ValueId::of_piece(&part)
                    && staged
                        .as_mut()
                        .is_none_or(|staged| staged.contains(&part, &value))
                {
                    needs_descriptions = staged.is_none();
                    let resume = if needs_descriptions {
                        part.to_vec()
                    } else {
                        id.end()
                    };
                    start = Some([prefix, &resume].concat());
                    return ControlFlow::Break(());
                }
                *bytes += RECORD_BYTES + part.len() + value.len();
                if *bytes > SCAN_BYTES_MAX && !piece.members.is_empty() {
                    piece.next = Some(part);
                    return ControlFlow::Break(());
                }
                piece.members.push(Member {
                    part,
                    value: Some(value),
                });
                ControlFlow::Continue(())
            });
            scanned.map_err(|_| PinLost::Aborted)?;
            if needs_descriptions {
                staged = Some(self.staged_pieces(prefix)?);
            }
        }
        Ok(piece)
    }

    /// Reads the descriptions of the long values among the member rows that begin with `prefix`.
    fn staged_pieces(&self, prefix: &[u8]) -> Result<StagedPieces, PinLost> {
        let mut staged = StagedPieces::default();
        let [start, end] = StagedPieces::DESCRIPTIONS.map(|part| [prefix, part].concat());
        let scanned = self.members.scan(&start, Some(&end), &mut |row, value| {
            staged.contains(&row[prefix.len()..], &value);
            ControlFlow::Continue(())
        });
        scanned.map(|()| staged).map_err(|_| PinLost::Aborted)
    }
}

/// Returns a change of a collection in the form in which cuts and feeds deliver it.
pub fn collection_effect(change: &CollectionChange<'_>, deadline: Option<u64>) -> Effect {
    let copy = |slice: Slice<'_>| Bytes::copy_from_slice(slice.0);
    let members = change.members.iter();
    let members = members.map(|(part, value)| Member {
        part: copy(*part),
        value: value.map(copy),
    });
    Effect::Collection {
        head: portable_head(change.head.0),
        deadline,
        is_new: change.is_new,
        members: members.collect(),
    }
}
