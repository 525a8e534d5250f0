//! The changes of keys that a node reports to its Redis clients. They are not stored, and do not affect the
//! state.

use super::segments::KeySpan;
use bytes::Bytes;

/// The news about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// The key was written, and did not exist before.
    Created,
    /// The key was written.
    Updated,
    /// The key was written with the value and the deadline that it had. Some clients renew a lock whenever
    /// it is invalidated, so this must not invalidate it.
    Rewritten,
    /// A command has deleted the key.
    Deleted,
    /// The write with this mark has created, updated or deleted the key. Its client may not want an invalidation.
    ChangedBy {
        /// The node of the write's gateway.
        node: u64,
        /// The write's number on that node.
        number: u64,
    },
    /// The key was deleted because its deadline had passed.
    Expired,
    /// A command has caused the keyspace event with this class and this name (`events.rs`).
    Event(char, &'static str),
}

impl News {
    pub(crate) const FIELD_EXPIRED: News = News::Event('h', "hexpired");
    pub(crate) const STREAM_ADDED: News = News::Event('t', "xadd");
    pub(crate) const STREAM_DELETED: News = News::Event('t', "xdel");
    pub(crate) const STREAM_TRIMMED: News = News::Event('t', "xtrim");
    pub(crate) const CONSUMER_CREATED: News = News::Event('t', "xgroup-createconsumer");
    pub(crate) const DEADLINE_SET: News = News::Event('g', "expire");
    pub(crate) const DEADLINE_REMOVED: News = News::Event('g', "persist");
}

/// The notices of a batch of entries, or of programs.
#[derive(Debug, Default)]
pub struct Notices {
    /// Whether `list` is kept. It is off unless a client wants the notices.
    pub is_on: bool,
    /// The stored keys with their news, in the order of the changes.
    pub list: Vec<(Bytes, News)>,
    /// The number of expired keys, which is always counted.
    pub expired_keys: u64,
    /// The spans whose keys a flush has deleted without listing them. They are always kept.
    pub flushed: Vec<KeySpan>,
}

/// A state of [`Notices`] to which they can return.
#[derive(Clone, Copy, Default)]
pub(crate) struct NoticesMark(usize, u64);

impl Notices {
    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], news: News) {
        self.expired_keys += u64::from(matches!(news, News::Expired));
        if self.is_on {
            self.list.push((Bytes::copy_from_slice(key), news));
        }
    }

    /// Attributes the changes from the index `first` on to the write with this `number` of `node`.
    pub(crate) fn attribute(&mut self, first: usize, node: u64, number: u64) {
        for (_, news) in &mut self.list[first..] {
            if matches!(news, News::Created | News::Updated | News::Deleted) {
                *news = News::ChangedBy { node, number };
            }
        }
    }

    pub(crate) fn mark(&self) -> NoticesMark {
        NoticesMark(self.list.len(), self.expired_keys)
    }

    /// Forgets the notices since `mark`, because their changes were discarded.
    pub(crate) fn roll_back(&mut self, mark: NoticesMark) {
        self.list.truncate(mark.0);
        self.expired_keys = mark.1;
    }
}
