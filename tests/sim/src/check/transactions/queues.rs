//! The expected elements of every queue.
//!
//! The model runs an operation when a log first answers its mark. It does not matter whether the entry holds the
//! operation itself, the changes that a program has computed, or the commit of a transaction across ranges.

use super::ONCE_PER_MARK;
use crate::check::{Verdict, Violation, require};
use crate::machine::State;
use crate::report::Totals;
use crate::transactions::queues::{QueueChange, QueueOperation, is_queue, number_of};
use bytes::Bytes;
use flotilla_kv::head::Summary;
use flotilla_kv::long_value::StagedPieces;
use flotilla_kv::record::Record;
use flotilla_kv::state::user_key;
use flotilla_kv::types::elements::{Element, ElementReader};
use flotilla_kv::types::list::End;
use flotilla_kv::{self as kv, Answer, members};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const MEMBERS_EXACT: &str = "members_exact";
const NO_ORPHANS: &str = "no_orphans";

/// The model of the queues, and of the operations on them.
#[derive(Debug, Default)]
pub(in crate::check) struct Queues {
    expected: BTreeMap<Bytes, VecDeque<u64>>,
    operations: BTreeMap<u64, QueueOperation>,
    /// The first answer that a log gave to each operation, which all its copies must get.
    answers: BTreeMap<u64, Bytes>,
    /// The elements that each operation has removed or moved, if it has taken effect.
    taken: BTreeMap<u64, Vec<u64>>,
    /// The operations whose clients were told that they had no effect.
    rejected: BTreeSet<u64>,
    /// The keys and generations of the large queues whose member rows were seen, and are not swept yet.
    large: BTreeSet<(Bytes, u64)>,
    pub(in crate::check) totals: Totals,
}

impl Queues {
    /// Records that a client begins an operation.
    pub(in crate::check) fn on_begun(&mut self, id: u64, operation: QueueOperation) {
        self.operations.insert(id, operation);
    }

    /// Returns `true` if `id` is that of an operation on queues.
    pub(super) fn has(&self, id: u64) -> bool {
        self.operations.contains_key(&id)
    }

    /// Checks the answer that a log gives to a copy of an operation. Returns `true` if the copy takes effect.
    pub(super) fn on_logged(&mut self, id: u64, answer: &[u8]) -> Result<bool, Violation> {
        let answer = Bytes::copy_from_slice(answer);
        if let Some(first) = self.answers.get(&id) {
            self.totals.kept_answers += 1;
            let text = || format!("operation {id} is answered with {first:?}, and then with {answer:?}");
            return require(*first == answer, ONCE_PER_MARK, text).map(|()| false);
        }
        self.answers.insert(id, answer.clone());
        match Answer::decode(answer) {
            Some(Answer::Failed(_)) => return Ok(false),
            // A rename answers `Nil` if its queue does not exist.
            Some(Answer::Nil) if matches!(self.operations[&id].change, QueueChange::Rename(_)) => {
                return Ok(false);
            }
            Some(Answer::Nil) => {
                self.totals.installs_outdated += 1;
                return Ok(false);
            }
            _ => self.totals.queue_changes += 1,
        }
        let taken = self.run(self.operations[&id].clone());
        self.taken.insert(id, taken);
        self.check_rejection(id).map(|()| true)
    }

    /// Changes the expected queues, and returns the elements with which the operation must answer.
    fn run(&mut self, operation: QueueOperation) -> Vec<u64> {
        let queue = self.expected.entry(operation.key).or_default();
        match operation.change {
            QueueChange::Push(End::Left, numbers) => numbers.iter().for_each(|one| queue.push_front(*one)),
            QueueChange::Push(End::Right, numbers) => queue.extend(numbers),
            QueueChange::Pop(End::Left, count) => {
                return (0..count).map_while(|_| queue.pop_front()).collect();
            }
            QueueChange::Pop(End::Right, count) => {
                return (0..count).map_while(|_| queue.pop_back()).collect();
            }
            QueueChange::Move(to) => {
                let moved = queue.pop_front();
                self.expected.entry(to).or_default().extend(moved);
                return Vec::from_iter(moved);
            }
            QueueChange::Rename(to) => {
                let queue = std::mem::take(queue);
                self.expected.insert(to, queue);
            }
            QueueChange::Delete => queue.clear(),
            QueueChange::Trim(left, right) => {
                queue.truncate(queue.len().saturating_sub(right as usize));
                queue.drain(..queue.len().min(left as usize));
            }
            QueueChange::Upkeep | QueueChange::FindDue | QueueChange::Reap | QueueChange::Other(_) => {}
        }
        Vec::new()
    }

    /// Checks the elements that the client of an operation has received. Upkeep entries are not checked.
    pub(in crate::check) fn on_answered(&self, id: u64, numbers: &[u64]) -> Verdict {
        let is_logged = self.answers.contains_key(&id) || !self.has(id);
        let taken = is_logged.then(|| self.taken.get(&id).map_or(&[][..], Vec::as_slice));
        require(taken == Some(numbers), MEMBERS_EXACT, || {
            format!("operation {id} returns the elements {numbers:?} instead of {taken:?}")
        })
    }

    /// Records that the client of an operation was told that it had no effect.
    pub(super) fn on_rejected(&mut self, id: u64) -> Verdict {
        self.rejected.insert(id);
        self.check_rejection(id)
    }

    fn check_rejection(&self, id: u64) -> Verdict {
        let is_both = self.rejected.contains(&id) && self.taken.contains_key(&id);
        require(!is_both, ONCE_PER_MARK, || {
            format!("operation {id} took effect although its client was told the opposite")
        })
    }

    /// Compares a range's rows with the model. A locked queue is left out, because its changes may be committed
    /// but not yet installed.
    pub(super) fn on_state(&mut self, state: &State, is_locked: impl Fn(&[u8]) -> bool) -> Verdict {
        let group = state.group;
        let id = state.applied;
        let span = state.range.span();
        let mut large = generations(state, members::member_rows(span));
        large.retain(|(key, _), _| is_queue(key));
        let before = self.large.len();
        self.large
            .retain(|seen| !span.contains(&seen.0) || large.contains_key(seen));
        self.totals.large_queues_swept += (before - self.large.len()) as u64;
        self.large.extend(large.keys().cloned());
        let garbage = generations(state, members::garbage_rows(span));
        for (collection, rows) in &large {
            let marks = garbage.get(collection).map_or(&[][..], Vec::as_slice);
            let misplaced = misplaced_piece(rows, marks, &mut self.totals);
            require(misplaced.is_none(), NO_ORPHANS, || {
                format!(
                    "{group} {id}: the piece {misplaced:?} of {collection:?} needs either an element or a garbage row"
                )
            })?;
        }
        let mut stored = BTreeMap::new();
        for (row, value) in &state.rows {
            if let Some(key) = user_key(row).filter(|key| is_queue(key) && span.contains(key)) {
                let key = row.slice_ref(key);
                stored.insert(key.clone(), elements(key, value, &mut large));
            }
        }
        let keys = stored.keys().chain(self.expected.keys());
        let empty = VecDeque::new();
        for key in keys.filter(|key| span.contains(key) && !is_locked(key)) {
            let found = stored.get(key).map_or(Some(&empty), Option::as_ref);
            let expected = self.expected.get(key).unwrap_or(&empty);
            require(found == Some(expected), MEMBERS_EXACT, || {
                format!("{group} {id}: {key:?} is {found:?}, but the committed changes give {expected:?}")
            })?;
        }
        let orphan = large
            .keys()
            .find(|left| !garbage.get(left).is_some_and(|marks| covers_all(marks)));
        require(orphan.is_none(), NO_ORPHANS, || {
            format!("{group} {id}: neither a key nor a garbage row names the member rows of {orphan:?}")
        })?;
        require(
            garbage.is_empty() || kv::next_expiry(&state.rows) == Some(0),
            NO_ORPHANS,
            || format!("{group} {id}: the range has garbage rows, but asks for no upkeep entry"),
        )
    }
}

/// The parts and values of member rows or garbage rows, by key and generation.
type Generations = BTreeMap<(Bytes, u64), Vec<(Bytes, Bytes)>>;

fn generations(state: &State, (start, end): (Bytes, Bytes)) -> Generations {
    let mut found = Generations::new();
    for (row, value) in state.rows.range(start..end) {
        let (key, generation, part) = members::split(row).expect("only such rows lie between the bounds");
        found
            .entry((key.into(), generation))
            .or_default()
            .push((row.slice_ref(part), value.clone()));
    }
    found
}

/// Returns `true` if one of a collection's garbage rows covers all its member rows.
fn covers_all(marks: &[(Bytes, Bytes)]) -> bool {
    marks.iter().any(|(prefix, _)| prefix.is_empty())
}

/// Returns the part of a piece among the `rows` of a collection that nothing will delete, or that the sweeper will
/// delete although an element uses it. `marks` are the collection's garbage rows.
fn misplaced_piece(rows: &[(Bytes, Bytes)], marks: &[(Bytes, Bytes)], totals: &mut Totals) -> Option<Bytes> {
    let mut staged = StagedPieces::default();
    let mut is_misplaced = |(part, value): &&(Bytes, Bytes)| {
        let is_staged = staged.contains(part, value);
        totals.staged_pieces += u64::from(is_staged);
        is_staged != marks.iter().any(|(prefix, _)| part.starts_with(prefix))
    };
    let found = rows.iter().find(&mut is_misplaced);
    found.filter(|_| !covers_all(marks)).map(|(part, _)| part.clone())
}

/// Returns the elements of the queue with this row, and removes its members from `large`. Returns `None` if the
/// queue is damaged, or if its head states another length.
fn elements(key: Bytes, row: &Bytes, large: &mut Generations) -> Option<VecDeque<u64>> {
    let record = Record::decode(row.clone())?;
    let summary = Summary::of(&record)?;
    let rows = large.remove(&(key, summary.generation)).unwrap_or_default();
    let mut reader = ElementReader::new(&record.value)?;
    let mut elements = Vec::from_iter(
        rows.into_iter()
            .filter_map(|(part, value)| reader.take(part, value)),
    );
    elements.extend(reader.finish());
    let number = |element: &Element| match element {
        Element::Item(value) => number_of(value),
        _ => None,
    };
    let numbers: VecDeque<u64> = elements.iter().map(number).collect::<Option<_>>()?;
    (summary.length > 0 && summary.length == numbers.len() as u64).then_some(numbers)
}
