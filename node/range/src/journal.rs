//! Keeps the recent changes of the ranges that this node leads, so that the gateways of all nodes can read
//! them.
//!
//! The journal lives in memory, and records only what some reader has recently asked for. Its notices are
//! numbered, so a reader always finds out if it has missed one. Only a leader records a change, and it may
//! fail before it does. So every replica records a *gap* for the keys of its range when that range gets a new
//! leader.

use flotilla_kv::Span;
use flotilla_kv::notices::{News, Notices};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The time for which a notice is kept, and for which a silent reader's topics are recorded.
const LIFETIME: Duration = Duration::from_secs(10);
/// The maximum memory for the notices, and the memory at which a page is full, in bytes.
const BYTES_MAX: usize = 64 << 20;
const PAGE_BYTES_SOFT: usize = 512 << 10;

/// The letters of the classes of keyspace events.
const CLASSES: &str = "g$lshzxtnae";

/// A set of kinds of notices: the changes of keys, and each class of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics(u32);

impl Topics {
    /// No notices.
    pub const NONE: Topics = Topics(0);
    /// The changes of keys, and gaps.
    pub const CHANGES: Topics = Topics(1);

    /// Returns the topic of the events whose class has this letter, which is empty if there are no such
    /// events.
    pub fn of_class(class: char) -> Topics {
        Topics(CLASSES.find(class).map_or(0, |at| 2 << at))
    }

    /// Returns the topics that are in either set.
    #[must_use]
    pub fn with(self, other: Topics) -> Topics {
        Topics(self.0 | other.0)
    }

    /// Returns `true` if the sets share a topic.
    pub fn meets(self, other: Topics) -> bool {
        self.0 & other.0 != 0
    }
}

/// One entry of a journal. Keys have their stored form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Any key may have changed without a notice.
    Gap,
    /// This key has changed.
    Change(Vec<u8>),
    /// A `ClassedEvent` without its class, for nodes below `ATOMIC_LEVEL`.
    Event(Cow<'static, str>, Vec<u8>),
    /// Any key of one range may have changed without a notice.
    RangeGap {
        /// The inclusive lower bound of the range.
        start: Vec<u8>,
        /// The exclusive upper bound of the range, or `None` for the end of the key space.
        end: Option<Vec<u8>>,
    },
    /// A marked write has changed a key. A node below `ATOMIC_LEVEL` cannot decode this.
    ChangeBy {
        /// The key that has changed.
        key: Vec<u8>,
        /// The node of the write's gateway.
        node: u64,
        /// The write's number on that node (`Caller::note_write`).
        number: u64,
    },
    /// The keyspace event with this class and this name has happened to this key. The class lets a gateway give each
    /// tenant only the events that it has selected.
    ClassedEvent(char, Cow<'static, str>, Vec<u8>),
}

impl Notice {
    fn bytes(&self) -> usize {
        size_of::<Entry>()
            + match self {
                Notice::Gap => 0,
                Notice::Change(key)
                | Notice::ChangeBy { key, .. }
                | Notice::Event(_, key)
                | Notice::ClassedEvent(_, _, key) => key.len(),
                Notice::RangeGap { start, end } => start.len() + end.as_ref().map_or(0, Vec::len),
            }
    }
}

/// A reader's position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// A random number that identifies the time for which the reader's topics have been recorded without a
    /// break.
    session: u64,
    next: u64,
}

struct Entry {
    added: Instant,
    topic: Topics,
    notice: Notice,
}

struct Reader {
    session: u64,
    topics: Topics,
    seen: Instant,
}

#[derive(Default)]
struct State {
    entries: VecDeque<Entry>,
    /// The number of the first entry.
    first: u64,
    bytes: usize,
    readers: BTreeMap<u64, Reader>,
}

impl State {
    fn push(&mut self, added: Instant, topic: Topics, notice: Notice) {
        self.bytes += notice.bytes();
        self.entries.push_back(Entry { added, topic, notice });
    }
}

/// The journal of one node.
#[derive(Default)]
pub struct Journal {
    /// The topics of all readers.
    wanted: AtomicU32,
    state: Mutex<State>,
    /// Wakes the readers that wait for a notice.
    pub grown: Notify,
    /// The number of keys that have expired in this node's replicas.
    pub expired_keys: AtomicU64,
}

impl Journal {
    fn wanted(&self) -> Topics {
        Topics(self.wanted.load(Ordering::Acquire))
    }

    /// Returns `true` if some reader wants notices.
    pub fn is_on(&self) -> bool {
        self.wanted() != Topics::NONE
    }

    /// Returns `true` if some reader wants the events of commands.
    pub fn wants_events(&self) -> bool {
        self.wanted().0 & !Topics::CHANGES.with(Topics::of_class('x')).0 != 0
    }

    /// Records the `notices` of a batch of entries. Call this when reads can no longer see the old values.
    pub fn add(&self, notices: Notices) {
        if notices.expired_keys > 0 {
            self.expired_keys
                .fetch_add(notices.expired_keys, Ordering::Relaxed);
        }
        if notices.list.is_empty() {
            return;
        }
        let event = |class, name: &'static str, key| {
            let notice = Notice::ClassedEvent(class, name.into(), Vec::from(key));
            Some((Topics::of_class(class), notice))
        };
        let change = |notice| Some((Topics::CHANGES, notice));
        let list = notices.list.into_iter().flat_map(|(key, news)| match news {
            News::Event(class, name) => [event(class, name, key), None],
            News::Expired => [change(Notice::Change(key.to_vec())), event('x', "expired", key)],
            News::Rewritten => [None, None],
            News::ChangedBy { node, number } => {
                let key = key.into();
                [change(Notice::ChangeBy { key, node, number }), None]
            }
            News::Created | News::Updated | News::Deleted => [change(Notice::Change(key.into())), None],
        });
        self.append(list.flatten());
    }

    /// Records that notices about the keys of `range` may be lost, for example because it has a new leader.
    pub fn add_gap(&self, range: Span<'_>) {
        if self.is_on() {
            let start = range.start.to_vec();
            let end = range.end.map(<[u8]>::to_vec);
            self.append([(Topics::CHANGES, Notice::RangeGap { start, end })]);
        }
    }

    fn append(&self, notices: impl IntoIterator<Item = (Topics, Notice)>) {
        let mut state = self.state.lock();
        let added = Instant::now();
        let wanted = self.wanted();
        let before = state.entries.len();
        for (topic, notice) in notices.into_iter().filter(|(topic, _)| topic.meets(wanted)) {
            state.push(added, topic, notice);
        }
        if state.entries.len() > before {
            self.grown.notify_waiters();
        }
        self.trim(&mut state, added);
    }

    fn trim(&self, state: &mut State, now: Instant) {
        state.readers.retain(|_, reader| now < reader.seen + LIFETIME);
        let topics = state.readers.values().map(|reader| reader.topics);
        let wanted = topics.fold(Topics::NONE, Topics::with);
        self.wanted.store(wanted.0, Ordering::Release);
        let is_old = |entry: &Entry| entry.added + LIFETIME <= now || wanted == Topics::NONE;
        while let Some(old) = state
            .entries
            .pop_front_if(|entry| state.bytes > BYTES_MAX || is_old(entry))
        {
            state.first += 1;
            state.bytes -= old.notice.bytes();
        }
        if state.entries.is_empty() {
            assert_eq!(state.bytes, 0, "only kept notices count towards the limit");
            state.entries.shrink_to_fit();
        }
    }

    /// Returns the next notices about `topics` for the gateway of `node`, and advances `cursor`. They begin
    /// with a gap if a change may be missing.
    pub fn read(&self, node: u64, topics: Topics, cursor: &mut Cursor, now: Instant) -> Vec<Notice> {
        let mut state = self.state.lock();
        let old = state.readers.get(&node);
        let session = old.map_or_else(rand::random, |old| old.session);
        if old.is_some_and(|old| topics.meets(Topics::CHANGES) && !old.topics.meets(Topics::CHANGES)) {
            // The gap is an entry, so that the reader still finds it if this response is lost.
            state.push(now, Topics::CHANGES, Notice::Gap);
        }
        let reader = Reader {
            session,
            topics,
            seen: now,
        };
        state.readers.insert(node, reader);
        self.trim(&mut state, now);
        let end = state.first + state.entries.len() as u64;
        let next = if cursor.session == session {
            cursor.next.clamp(state.first, end)
        } else {
            end
        };
        let start = Cursor { session, next };
        // If the reader cannot continue where it stopped, its notices were trimmed or never recorded.
        let has_gap = *cursor != start;
        *cursor = start;
        let mut notices = Vec::from_iter(has_gap.then_some(Notice::Gap));
        let mut bytes = 0;
        for entry in state.entries.range((next - state.first) as usize..) {
            cursor.next += 1;
            if entry.topic.meets(topics) {
                notices.push(entry.notice.clone());
                bytes += entry.notice.bytes();
            }
            if bytes >= PAGE_BYTES_SOFT {
                break;
            }
        }
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_reader_gets_each_change_or_a_gap() {
        let journal = Journal::default();
        let mut cursor = Cursor::default();
        let now = Instant::now();
        let change = |key: &Bytes| {
            journal.add(Notices {
                list: vec![(key.clone(), News::Updated)],
                ..Notices::default()
            })
        };
        let short = Bytes::from("a");
        let long = Bytes::from(vec![0; BYTES_MAX]);
        assert!(!journal.is_on());
        assert_eq!(journal.read(1, Topics::CHANGES, &mut cursor, now), [Notice::Gap]);
        change(&short);
        // The first response is lost.
        for cursor in [&mut cursor.clone(), &mut cursor] {
            assert_eq!(
                journal.read(1, Topics::CHANGES, cursor, now),
                [Notice::Change(short.to_vec())]
            );
        }
        assert_eq!(journal.read(1, Topics::CHANGES, &mut cursor, now), []);
        change(&long);
        assert_eq!(journal.read(1, Topics::CHANGES, &mut cursor, now), [Notice::Gap]);
        // Recording stops if the reader asks for nothing, or if it is silent.
        for (node, time) in [(1, now), (2, now + LIFETIME)] {
            journal.read(node, Topics::NONE, &mut cursor.clone(), time);
            assert!(!journal.is_on());
            change(&short);
            for cursor in [&mut cursor.clone(), &mut cursor] {
                assert_eq!(journal.read(1, Topics::CHANGES, cursor, now), [Notice::Gap]);
            }
        }
    }
}
