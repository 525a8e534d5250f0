//! The in-memory log, which holds the term of every entry after the truncation point (the *base*), and the
//! most recent entries in full.
//!
//! It knows nothing about commitment, durability or roles. The callers decide when entries may be removed or
//! evicted.
//!
//! ```text
//!   gone          known by term only         in memory
//! |---------|-----------------------------|-----------------|
//!     truncated                          cold             last
//! ```
//!
//! Entries stay in the *runs* in which they arrived, such as a leader's proposals of one turn or an append
//! that a follower received. The disk, the peers and the state machine mostly need exactly these runs, so
//! they can usually share them without a copy.
//!
//! The *cost* of entries is their size in bytes according to `Entry::cost`. The log keeps running totals of
//! it, so that size limits can be checked without reading entries.

use crate::entries::Entries;
use crate::layout;
use crate::limits::{LONG_RUN_ENTRIES, MILESTONE_BYTES, RUN_BYTES_MAX};
use crate::types::{Entry, EntryId, Index, Term};
use std::collections::VecDeque;

/// The log of one replica. `push` and `extend` assert that indexes are contiguous and that terms never
/// decrease (I2).
#[derive(Clone, Debug)]
pub(crate) struct Log {
    truncated: EntryId,
    /// The first index of the newest term in `past.terms`, or the index after `truncated` if the log is empty.
    last_term_first: Index,
    /// The last index that is not in memory and must be fetched. Later entries are in `tail`, followed by
    /// `open`.
    cold: Index,
    tail: VecDeque<Run>,
    /// The newest entries, which were pushed one by one and have not been combined into a shared slice
    /// (`Run`) yet.
    open: Vec<Entry>,
    /// The total size in bytes (`Entry::cost`) of all entries ever appended, up to and including index
    /// `cold`.
    cost_through_cold: u64,
    /// The total size in bytes (`Entry::cost`) of all entries ever appended, up to and including `last`.
    cost_through_last: u64,
    /// The cumulative size at the newest milestone, or at the truncation point if there is none.
    cost_through_milestone: u64,
    last: EntryId,
    past: Box<Past>,
}

/// The facts about older entries, which appending, committing and applying the newest ones do not need.
#[derive(Clone, Debug, Default)]
struct Past {
    /// The first index of each term after `truncated`.
    terms: VecDeque<TermStart>,
    /// Samples of the log's cumulative size in bytes at some indexes whose entries were evicted from memory,
    /// oldest first. Indexes before the first sample use the cumulative size at the truncation point.
    milestones: VecDeque<(Index, u64)>,
    cost_through_base: u64,
}

/// The first index of a term in the log.
#[derive(Clone, Copy, Debug)]
struct TermStart {
    first: Index,
    term: Term,
}

/// A shared slice of entries, with its last index and the log's cumulative size in bytes up to that index.
/// The index and the size are stored here so that searching for a slice does not touch its entries, which may
/// not be in the CPU caches.
#[derive(Clone, Debug)]
struct Run {
    entries: Entries,
    last: Index,
    cost_through: u64,
}

impl Run {
    fn first(&self) -> Index {
        Index(self.last.0 + 1 - self.entries.len() as u64)
    }

    /// Returns the entries `first..=last`, which must be in this run.
    fn part(&self, first: Index, last: Index) -> Entries {
        self.entries.part(first.0 - self.first().0, last.0 + 1 - first.0)
    }

    /// Returns the size in bytes of those entries of this slice that follow index `after`.
    fn cost_after(&self, after: Index) -> u64 {
        let count = usize::try_from(self.last.0 - after.0).expect("a part of a run");
        cost_of(&self.entries[self.entries.len() - count..])
    }
}

fn cost_of(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.cost() as u64).sum()
}

impl Log {
    /// Creates an empty log that continues after `truncated`.
    pub(crate) fn new(truncated: EntryId) -> Log {
        Log {
            truncated,
            last_term_first: truncated.index.next(),
            cold: truncated.index,
            tail: VecDeque::new(),
            open: Vec::new(),
            cost_through_cold: 0,
            cost_through_last: 0,
            cost_through_milestone: 0,
            last: truncated,
            past: Box::default(),
        }
    }

    /// Returns the ID of the last truncated entry.
    pub(crate) fn truncated(&self) -> EntryId {
        self.truncated
    }

    /// Returns the last index that is not in memory.
    pub(crate) fn cold(&self) -> Index {
        self.cold
    }

    /// Returns the ID of the last entry.
    pub(crate) fn last(&self) -> EntryId {
        self.last
    }

    /// Returns the term at `index`, or `None` if the index is before the last truncated entry or after the
    /// end of the log. The term of the last truncated entry itself is known.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if (self.last_term_first..=self.last.index).contains(&index) {
            return Some(self.last.term);
        }
        if index == self.truncated.index {
            return Some(self.truncated.term);
        }
        if index < self.truncated.index || index > self.last.index {
            return None;
        }
        let after = self
            .past
            .terms
            .partition_point(|beginning| beginning.first <= index);
        Some(self.past.terms[after - 1].term)
    }

    /// Returns `true` if `id` is an entry of this log, or the last truncated entry. If nothing was truncated,
    /// index 0 counts as the last truncated entry.
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// Reserves space for `count` calls of `push`. The first reservation is exact, because most groups push
    /// only one entry per turn.
    pub(crate) fn reserve(&mut self, count: usize) {
        if self.open.is_empty() {
            self.open.reserve_exact(count);
        } else {
            self.open.reserve(count);
        }
    }

    /// Appends the next entry.
    pub(crate) fn push(&mut self, entry: Entry) {
        self.follow(std::slice::from_ref(&entry));
        self.open.push(entry);
        if self.cost_through_last - self.cost_through_tail() >= RUN_BYTES_MAX {
            self.close();
        }
    }

    /// Appends the next entries as a shared slice (`Run`) of their own, without copying them.
    pub(crate) fn extend(&mut self, entries: Entries) {
        self.close();
        self.follow(&entries);
        self.push_run(entries);
    }

    /// Updates the terms, the cumulative size and the last ID for `entries`, which are about to be appended.
    fn follow(&mut self, entries: &[Entry]) {
        let mut last = self.last;
        let mut cost = self.cost_through_last;
        for entry in entries {
            let id = entry.id;
            assert!(
                id.index == last.index.next() && id.term >= last.term,
                "I2: {id} cannot follow {last}"
            );
            if id.term > last.term || last.index == self.truncated.index {
                self.last_term_first = id.index;
                self.past.terms.push_back(TermStart {
                    first: id.index,
                    term: id.term,
                });
            }
            cost += entry.cost() as u64;
            last = id;
        }
        self.last = last;
        self.cost_through_last = cost;
    }

    /// Combines the entries that were pushed one by one into a shared slice (`Run`).
    fn close(&mut self) {
        if !self.open.is_empty() {
            let entries = std::mem::take(&mut self.open).into();
            self.push_run(entries);
        }
    }

    fn push_run(&mut self, entries: Entries) {
        if !entries.is_empty() {
            self.tail.push_back(Run {
                entries,
                last: self.last.index,
                cost_through: self.cost_through_last,
            });
        }
    }

    /// Removes the entries at and after `first`, which must be in memory.
    pub(crate) fn cut_from(&mut self, first: Index) {
        assert!(
            first > self.cold,
            "cut at {first} reaches below memory {}",
            self.cold
        );
        // A cut beyond the end would move `last` forward, over entries that do not exist.
        assert!(
            first <= self.last.index,
            "I2: cut at {first} passes the last entry {}",
            self.last
        );
        self.close();
        let index = first.previous();
        while self.tail.back().is_some_and(|run| run.first() >= first) {
            self.tail.pop_back();
        }
        if let Some(run) = self.tail.back_mut().filter(|run| run.last >= first) {
            run.cost_through -= run.cost_after(index);
            run.entries = run.part(run.first(), index);
            run.last = index;
        }
        self.cost_through_last = self.cost_through_tail();
        while self
            .past
            .terms
            .back()
            .is_some_and(|beginning| beginning.first >= first)
        {
            self.past.terms.pop_back();
        }
        let term = self
            .past
            .terms
            .back()
            .map_or(self.truncated.term, |beginning| beginning.term);
        self.last = EntryId { term, index };
        self.refresh_last_term();
    }

    /// Removes all entries up to and including `index`, which becomes the new truncation point.
    pub(crate) fn truncate(&mut self, index: Index) {
        let term = self
            .term(index)
            .expect("I3: the log is truncated within its bounds");
        self.past.cost_through_base = self.cost_at(index);
        self.evict_through(index);
        let gone = self.past.milestones.partition_point(|(at, _)| *at <= index);
        self.past.milestones.drain(..gone);
        while self
            .past
            .terms
            .get(1)
            .is_some_and(|next| next.first <= index.next())
        {
            self.past.terms.pop_front();
        }
        if let Some(beginning) = self.past.terms.front_mut() {
            beginning.first = beginning.first.max(index.next());
        }
        // Keep the term of the last removed entry. The consistency check of the next append needs it, and so
        // does an election while the log is empty (Raft §7).
        self.truncated = EntryId { term, index };
        if self.last.index == index {
            self.past.terms.clear();
        }
        self.refresh_last_term();
        let newest = self.past.milestones.back();
        self.cost_through_milestone = newest.map_or(self.past.cost_through_base, |(_, cost)| *cost);
    }

    /// Updates `last_term_first` after terms were removed.
    fn refresh_last_term(&mut self) {
        let newest = self.past.terms.back();
        assert!(
            newest.is_none_or(|beginning| beginning.term == self.last.term),
            "I2: the log's terms disagree with {}",
            self.last
        );
        self.last_term_first = newest.map_or(self.truncated.index.next(), |beginning| beginning.first);
    }

    /// Evicts the entries up to `index` from memory, but keeps their terms. If a shared slice is only partly
    /// evicted, its remainder is copied once it fills at most half of the allocation, so that the allocation
    /// can be freed.
    pub(crate) fn evict_through(&mut self, index: Index) {
        self.close();
        while self.tail.front().is_some_and(|run| run.last <= index) {
            let run = self.tail.pop_front().expect("it is there");
            self.pass(&run.entries, run.last, run.cost_through);
        }
        if let Some(run) = self.tail.front_mut().filter(|run| run.first() <= index) {
            let gone = run.part(run.first(), index);
            run.entries = run.part(index.next(), run.last).trimmed();
            self.pass(&gone, index, self.cost_through_cold + cost_of(&gone));
        }
    }

    /// Advances `cold`, the last index that is not in memory, over the newly evicted `entries`. Adds a sample
    /// to `milestones` each time that the log's cumulative size has grown by `MILESTONE_BYTES` since the
    /// previous sample.
    fn pass(&mut self, entries: &[Entry], last: Index, cost_through: u64) {
        let mut cost = self.cost_through_cold;
        self.cold = last;
        self.cost_through_cold = cost_through;
        if cost_through < self.cost_through_milestone + MILESTONE_BYTES {
            return; // usually no sample is due, so the entries need not be read
        }
        for entry in entries {
            cost += entry.cost() as u64;
            if cost >= self.cost_through_milestone + MILESTONE_BYTES {
                self.past.milestones.push_back((entry.id.index, cost));
                self.cost_through_milestone = cost;
            }
        }
    }

    /// Evicts entries from memory, oldest first, until at most `bytes_max` bytes remain or index `limit` is
    /// reached.
    pub(crate) fn evict(&mut self, limit: Index, bytes_max: u64) {
        let enough = self.cost_through_last.saturating_sub(bytes_max);
        if limit > self.cold && self.cost_through_cold < enough {
            self.evict_through(self.index_at(enough).min(limit));
        }
    }

    /// Returns the size in bytes of the untruncated entries after `after`, up to and including `through`. If
    /// one of the two indexes is not in memory, the result is an estimate whose error is less than
    /// `MILESTONE_BYTES` plus one entry.
    pub(crate) fn cost_between(&self, after: Index, through: Index) -> u64 {
        let base = self.truncated.index;
        self.cost_at(through.max(base)) - self.cost_at(after.max(base))
    }

    /// Returns the lowest index such that the entries after it, up to `through`, take at most `bytes` bytes.
    /// If that index is not in memory, the result may be too high, by up to `MILESTONE_BYTES` plus one entry.
    pub(crate) fn keeping(&self, bytes: u64, through: Index) -> Index {
        if self.cost_through_last - self.past.cost_through_base <= bytes {
            return self.truncated.index; // usually the whole log fits, so no entry need be read
        }
        let enough = self.cost_at(through).saturating_sub(bytes);
        if enough <= self.past.cost_through_base {
            return self.truncated.index;
        }
        if enough > self.cost_through_cold {
            return self.index_at(enough).min(through);
        }
        let gone = self.past.milestones.partition_point(|(_, cost)| *cost < enough);
        let found = self
            .past
            .milestones
            .get(gone)
            .map_or(self.cold, |(index, _)| *index);
        found.min(through)
    }

    /// Returns the first index in memory at which the log's cumulative size reaches `cost` bytes, or the last
    /// index if there is none.
    fn index_at(&self, cost: u64) -> Index {
        let run = self.tail.partition_point(|run| run.cost_through < cost);
        let before = run.checked_sub(1).map(|before| self.tail[before].cost_through);
        let mut through = before.unwrap_or(self.cost_through_cold);
        let entries = self.tail.get(run).map_or(&*self.open, |run| &*run.entries);
        let found = entries.iter().find(|entry| {
            through += entry.cost() as u64;
            through >= cost
        });
        found.map_or(self.last.index, |entry| entry.id.index)
    }

    /// Returns the log's cumulative size in bytes up to `index`. The result is exact if the next entry is in
    /// memory or does not exist yet.
    pub(crate) fn cost_at(&self, index: Index) -> u64 {
        if index == self.last.index {
            return self.cost_through_last;
        }
        if index == self.cold {
            return self.cost_through_cold;
        }
        if index > self.cold {
            return match self.run_of(index) {
                Some(run) => run.cost_through - run.cost_after(index),
                None => self.cost_through_last - cost_of(&self.open[self.place_in_open(index.next())..]),
            };
        }
        let before = self.past.milestones.partition_point(|(at, _)| *at <= index);
        let milestone = before.checked_sub(1).map(|at| self.past.milestones[at].1);
        milestone.unwrap_or(self.past.cost_through_base)
    }

    /// Returns the total size in bytes of all entries ever appended, up to the last one.
    pub(crate) fn cost_through_last(&self) -> u64 {
        self.cost_through_last
    }

    /// Returns the size in bytes of the entries that are in memory.
    pub(crate) fn bytes_in_memory(&self) -> u64 {
        self.cost_through_last - self.cost_through_cold
    }

    /// Returns all entries that are in memory.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn tail(&self) -> impl Iterator<Item = &Entry> {
        self.tail.iter().flat_map(|run| &run.entries).chain(&self.open)
    }

    /// Returns the entries after index `after` without copying them. Returns no entries if the first one is
    /// not in memory.
    pub(crate) fn after(&self, after: Index) -> impl Iterator<Item = &Entry> {
        let from = self.tail.partition_point(|run| run.last <= after);
        let runs = self.tail.range(from..).map(|run| &run.entries[..]);
        let is_in_memory = after >= self.cold;
        runs.chain([&self.open[..]])
            .take_while(move |_| is_in_memory)
            .flat_map(move |run| &run[run.partition_point(|entry| entry.id.index <= after)..])
    }

    /// Returns the entries `first..=last`, which must be in memory.
    pub(crate) fn slice(&mut self, first: Index, last: Index) -> Entries {
        assert!(
            first > self.cold,
            "entry {first} is not in memory: cold {}",
            self.cold
        );
        assert!(
            first <= last && last <= self.last.index,
            "entries {first}..={last} are not in a log that ends at {}",
            self.last
        );
        self.close();
        let from = self.tail.partition_point(|run| run.last < first);
        let run = &self.tail[from];
        if last <= run.last {
            run.part(first, last)
        } else {
            self.join(from, first, last)
        }
    }

    /// Copies the entries `first..=last` from several shared slices, starting with the slice at position
    /// `from` of `tail`. If the entries cover whole slices and are small enough, the copy replaces those
    /// slices, so that later requests for the same entries share it.
    fn join(&mut self, from: usize, first: Index, last: Index) -> Entries {
        let upto = self.tail.partition_point(|run| run.last < last);
        let mut entries =
            Vec::with_capacity(usize::try_from(last.0 + 1 - first.0).expect("they are in memory"));
        for run in self.tail.range(from..=upto) {
            entries.extend_from_slice(&run.part(first.max(run.first()), last.min(run.last)));
        }
        let entries = Entries::from(entries);
        let oldest = &self.tail[from];
        let newest = &self.tail[upto];
        let cost_through = newest.cost_through;
        if (oldest.first(), newest.last) == (first, last) && cost_of(&entries) < RUN_BYTES_MAX {
            self.tail.drain(from + 1..=upto);
            self.tail[from] = Run {
                entries: entries.clone(),
                last,
                cost_through,
            };
        }
        entries
    }

    /// Returns the last index of the run that contains `index`, if that run is long.
    pub(crate) fn end_of_long_run(&self, index: Index) -> Option<Index> {
        let run = self.run_of(index)?;
        (run.entries.len() >= LONG_RUN_ENTRIES).then_some(run.last)
    }

    /// Returns the longest prefix of `first..=last` that takes at most `bytes_max` bytes, but at least one
    /// entry. The entries must be in memory.
    pub(crate) fn batch(&mut self, first: Index, last: Index, bytes_max: u64) -> Entries {
        let most = self.cost_at(first.previous()).saturating_add(bytes_max);
        if self.cost_through_last <= most || self.cost_at(last) <= most {
            return self.slice(first, last);
        }
        let after = self.index_at(most + 1); // the first entry that does not fit
        self.slice(first, first.max(after.previous()))
    }

    /// Returns the last entry at or before `at.index` whose term is at most `at.term`. This is the last
    /// position where this log may match another log that contains `at`. If `at` is before the truncation
    /// point, nothing is known about it, so `at` itself is returned.
    pub(crate) fn last_not_after(&self, at: EntryId) -> EntryId {
        if at.index < self.truncated.index {
            return at;
        }
        let mut index = at.index.min(self.last.index);
        while index > self.truncated.index {
            let beginning = self.past.terms[self
                .past
                .terms
                .partition_point(|beginning| beginning.first <= index)
                - 1];
            if beginning.term <= at.term {
                return EntryId {
                    term: beginning.term,
                    index,
                };
            }
            index = beginning.first.previous();
        }
        self.truncated
    }

    /// Returns `true` if the log's fields are consistent with each other. Runs in O(1).
    pub(crate) fn is_consistent(&self) -> bool {
        let closed = self.tail.back().map_or(self.cold, |run| run.last);
        self.truncated.index <= self.cold
            && self
                .tail
                .front()
                .is_none_or(|run| run.first() == self.cold.next())
            && closed.0 + self.open.len() as u64 == self.last.index.0
            && self.truncated.index < self.last_term_first
            && self.last_term_first <= self.last.index.max(self.truncated.index.next())
    }

    /// Prefetches the oldest and the newest run (`depth` 1), or their first entries (`depth` 2).
    pub(crate) fn prefetch(&self, depth: u8) {
        if depth == 1 {
            return layout::prefetch_ends(&self.tail);
        }
        let ends = self.tail.front().into_iter().chain(self.tail.back());
        ends.filter_map(|run| run.entries.first())
            .for_each(layout::prefetch);
    }

    /// Returns the shared slice that contains the in-memory entry at `index`, or `None` if the entry is in
    /// `open`.
    fn run_of(&self, index: Index) -> Option<&Run> {
        let newest = self.tail.back()?;
        if newest.first() <= index {
            Some(newest).filter(|run| index <= run.last)
        } else {
            self.tail.get(self.tail.partition_point(|run| run.last < index))
        }
    }

    fn place_in_open(&self, index: Index) -> usize {
        let first = self.last.index.0 + 1 - self.open.len() as u64;
        usize::try_from(index.0 - first).expect("entries in memory fit usize")
    }

    fn cost_through_tail(&self) -> u64 {
        self.tail
            .back()
            .map_or(self.cost_through_cold, |run| run.cost_through)
    }
}
