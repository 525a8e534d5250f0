//! A shared slice of consecutive log entries, as used in messages, log writes and batches to apply.

use crate::types::Entry;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// Consecutive log entries. Cloning is cheap, because clones and subslices share one allocation.
#[derive(Clone, Default)]
pub struct Entries {
    /// The shared allocation, or `None` if there are no entries.
    run: Option<Arc<[Entry]>>,
    /// The start of the slice `start..end` within `run`. The bounds are 32-bit, because the size of this type
    /// determines the size of every message.
    start: u32,
    end: u32,
}

impl Entries {
    fn whole(run: Arc<[Entry]>) -> Entries {
        let end = u32::try_from(run.len()).expect("a run is bounded in bytes");
        Entries {
            run: (end > 0).then_some(run),
            start: 0,
            end,
        }
    }

    /// Returns the first `count` entries without copying them. A host can use this to accept only the part of
    /// an append that it has capacity for.
    ///
    /// # Panics
    ///
    /// Panics if there are fewer than `count` entries.
    pub fn beginning(&self, count: usize) -> Entries {
        self.part(0, count as u64)
    }

    /// Returns `count` entries after the first `skipped` ones, without copying them.
    pub(crate) fn part(&self, skipped: u64, count: u64) -> Entries {
        let small = |count: u64| u32::try_from(count).expect("a part is not larger than the whole");
        let start = self.start + small(skipped);
        let end = start + small(count);
        assert!(end <= self.end, "a part lies within the whole");
        Entries {
            run: self.run.clone(),
            start,
            end,
        }
    }
}

impl Entries {
    /// Copies the entries into their own allocation if they use at most half of the shared allocation.
    /// Otherwise a few entries would keep all of a large allocation in memory.
    pub(crate) fn trimmed(self) -> Entries {
        let whole = self.run.as_ref().map_or(0, |run| run.len());
        if self.len() * 2 <= whole {
            self.to_vec().into()
        } else {
            self
        }
    }
}

impl Deref for Entries {
    type Target = [Entry];

    #[inline]
    fn deref(&self) -> &[Entry] {
        let run = self.run.as_deref().unwrap_or_default();
        &run[self.start as usize..self.end as usize]
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Entries) -> bool {
        **self == **other
    }
}

impl Eq for Entries {}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Entries {
        Entries::whole(entries.into())
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Entries {
        Entries::whole(entries.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Entries {
    type Item = &'a Entry;
    type IntoIter = std::slice::Iter<'a, Entry>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
