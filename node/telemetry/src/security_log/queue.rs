//! The bounded queue of the security log, which folds repeated events.
//!
//! The first of a series of equal failed logins or denials is queued at once. Those that follow within
//! [`FOLD_WINDOW`] are only counted, and become one entry when the window ends. Changes are never folded, because
//! their order matters.

use flotilla_access::{Event, EventKind, Fingerprint, Port};
use std::collections::BTreeMap;
use std::mem::take;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The time after an event during which its repeats are folded.
pub(super) const FOLD_WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of different events whose repeats are counted. Further events are queued one by one.
const FOLDS_MAX: usize = 1024;
/// The maximum number of entries that wait for the writer.
pub(super) const ENTRIES_MAX: usize = 4096;
/// The length of the queue from which failed logins and denials are dropped. Any client can cause those, and must
/// not be able to displace the record of a change.
pub(super) const REJECTIONS_MAX: usize = ENTRIES_MAX * 3 / 4;
/// The maximum size of each text of an entry.
const TEXT_BYTES_MAX: usize = 512;

/// The content of one line.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) event: Event,
    /// The time of the event, or of the last one if there are several, in milliseconds since 1970.
    pub(super) time: u64,
    /// The number of events for which the entry stands.
    pub(super) count: u64,
}

impl Entry {
    /// Creates the entry of one event, and shortens its texts if necessary.
    pub(super) fn new(mut event: Event, time: u64) -> Entry {
        for text in [&mut event.actor.user, &mut event.action, &mut event.result] {
            if text.len() > TEXT_BYTES_MAX {
                let end = (0..=TEXT_BYTES_MAX - 3).rfind(|end| text.is_char_boundary(*end));
                *text = format!("{}...", &text[..end.unwrap_or_default()]);
            }
        }
        Entry {
            event,
            time,
            count: 1,
        }
    }

    fn key(&self) -> Key {
        let Event {
            kind,
            actor,
            action,
            result,
        } = &self.event;
        Key {
            kind: *kind,
            port: actor.port,
            host: actor.address.ip(),
            fingerprint: actor.certificate.as_ref().map(|it| it.fingerprint),
            texts: [&actor.user, action, result].map(String::clone),
        }
    }
}

/// The fields in which repeats are equal. They omit the client's port, because a client may reconnect each time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: EventKind,
    port: Port,
    host: IpAddr,
    fingerprint: Option<Fingerprint>,
    texts: [String; 3],
}

/// The repeats of an event that was queued.
struct Fold {
    ends: Instant,
    /// The last repeat, with the number of all repeats.
    repeats: Option<Entry>,
}

/// The entries that wait for the writer, and the repeats that are still being counted.
#[derive(Default)]
pub(super) struct Queue {
    entries: Vec<Entry>,
    folds: BTreeMap<Key, Fold>,
}

impl Queue {
    /// Queues `entry` or counts it as a repeat. Returns `false` if it was dropped because the queue is full.
    pub(super) fn push(&mut self, mut entry: Entry, now: Instant) -> bool {
        let key = entry.key();
        if let Some(fold) = self.folds.get_mut(&key) {
            entry.count += fold.repeats.as_ref().map_or(0, |repeats| repeats.count);
            fold.repeats = Some(entry);
            return true;
        }
        let is_rejection = matches!(key.kind, EventKind::LoginFailed | EventKind::Denied);
        let most = if is_rejection { REJECTIONS_MAX } else { ENTRIES_MAX };
        if self.entries.len() >= most {
            return false;
        }
        if is_rejection && self.folds.len() < FOLDS_MAX {
            let ends = now + FOLD_WINDOW;
            self.folds.insert(key, Fold { ends, repeats: None });
        }
        self.entries.push(entry);
        true
    }

    /// Returns `true` if no entry waits. Repeats that are still being counted are ignored.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes and returns the waiting entries, and the repeats whose window has ended at `now`.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Entry> {
        let mut entries = take(&mut self.entries);
        self.folds.retain(|_, fold| {
            entries.extend(fold.repeats.take_if(|_| fold.ends <= now));
            fold.ends > now
        });
        entries
    }

    /// Removes and returns all entries and repeats.
    pub(super) fn take_all(&mut self) -> Vec<Entry> {
        self.take_due(Instant::now() + FOLD_WINDOW)
    }
}
