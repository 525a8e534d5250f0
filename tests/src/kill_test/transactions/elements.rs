//! Checks that every element that was pushed to a queue was removed exactly once, or is still there.
//!
//! A pop with an unknown outcome may have removed any one element, so it can hide one loss. The second [`Family`] of
//! queues has no such pops, and its check is exact.

use flotilla_history::serializable::Fate;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The way in which the elements of a queue are consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// Clients pop the elements.
    Popped,
    /// A client moves an element to another queue, and then removes it there by its value.
    Acknowledged,
}

/// An observation of a client. Elements are given by their numbers.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The push of an element had this fate.
    Pushed(u64, Family, Fate),
    /// A move has returned this element.
    Moved(u64),
    /// A pop has returned this element, or a removal has found it.
    Removed(u64),
    /// A pop has an unknown outcome.
    UnknownPop,
    /// The removal of this element has an unknown outcome.
    UnknownRemoval(u64),
    /// The last read has found these elements in all queues together.
    Left(Vec<u64>),
}

/// The counts of a record without a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    removed: usize,
    left: usize,
    /// The number of elements that requests with an unknown outcome must have removed.
    missing: usize,
    /// The number of pops and removals with an unknown outcome.
    unknown: usize,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} elements were removed once, {} are left, and {} went to {} requests with an unknown outcome",
            self.removed, self.left, self.missing, self.unknown
        )
    }
}

/// Checks the events of all clients, which may be in any order. Losses are found only if there is a last read.
pub(super) fn check(events: &[Event]) -> Result<Summary, String> {
    let mut pushed = BTreeMap::new();
    let mut excused = BTreeSet::new();
    let mut unknown_pops = 0;
    let mut moved = BTreeSet::new();
    let mut removed = Vec::new();
    let mut left = None;
    for event in events {
        match event {
            Event::Pushed(_, _, Fate::Rejected) => {}
            Event::Pushed(number, family, fate) => _ = pushed.insert(*number, (*family, *fate)),
            Event::Moved(number) => _ = moved.insert(*number),
            Event::Removed(number) => removed.push(*number),
            Event::UnknownPop => unknown_pops += 1,
            Event::UnknownRemoval(number) => _ = excused.insert(*number),
            Event::Left(numbers) => left = Some(&numbers[..]),
        }
    }
    let mut found = BTreeSet::new();
    if let Some(number) = (removed.iter().chain(left.unwrap_or_default())).find(|one| !found.insert(**one)) {
        return Err(format!(
            "element {number} was removed twice, or is left although it was removed or has a copy"
        ));
    }
    if let Some(number) = found.union(&moved).find(|number| !pushed.contains_key(number)) {
        return Err(format!(
            "element {number} appeared, but its push was rejected or never sent"
        ));
    }
    let missing = |wanted: Family| -> Vec<u64> {
        let existing = pushed.iter().filter(|(number, (family, fate))| {
            left.is_some() && *family == wanted && (*fate == Fate::Committed || moved.contains(number))
        });
        existing
            .map(|(number, _)| *number)
            .filter(|number| !found.contains(number))
            .collect()
    };
    let popped = missing(Family::Popped);
    let acknowledged = missing(Family::Acknowledged);
    if let Some(number) = acknowledged.iter().find(|number| !excused.contains(number)) {
        return Err(format!("element {number} was lost"));
    }
    if popped.len() > unknown_pops {
        return Err(format!(
            "the elements {popped:?} were lost, and only {unknown_pops} pops have an unknown outcome"
        ));
    }
    Ok(Summary {
        removed: removed.len(),
        left: left.unwrap_or_default().len(),
        missing: popped.len() + acknowledged.len(),
        unknown: unknown_pops + excused.len(),
    })
}

#[cfg(test)]
mod tests {
    use super::Event::{Left, Moved, Pushed, Removed, UnknownPop, UnknownRemoval};
    use super::*;

    /// Checks `events` after these pushes: 1 and 2 to popped queues, 3 to an acknowledged one, 4 with an unknown
    /// outcome, and 5 without effect.
    fn after_pushes(events: &[Event]) -> Result<Summary, String> {
        let pushes = [
            Pushed(1, Family::Popped, Fate::Committed),
            Pushed(2, Family::Popped, Fate::Committed),
            Pushed(3, Family::Acknowledged, Fate::Committed),
            Pushed(4, Family::Acknowledged, Fate::Unknown),
            Pushed(5, Family::Popped, Fate::Rejected),
        ];
        check(&[&pushes[..], events].concat())
    }

    #[track_caller]
    fn assert_found(events: &[Event], text: &str) {
        let why = after_pushes(events).unwrap_err();
        assert!(why.contains(text), "{why}");
    }

    #[test]
    fn unknown_outcomes_may_take_effect_or_not() {
        after_pushes(&[
            Removed(1),
            Moved(3),
            UnknownPop,
            UnknownRemoval(3),
            Left(vec![2, 3, 4]),
        ])
        .unwrap();
        let summary = after_pushes(&[Removed(1), UnknownPop, UnknownRemoval(3), Left(vec![])]).unwrap();
        assert_eq!((summary.removed, summary.missing), (1, 2));
    }

    #[test]
    fn a_duplicate_is_found() {
        assert_found(
            &[Removed(1), Removed(1), UnknownPop],
            "element 1 was removed twice",
        );
        assert_found(&[Removed(1), Left(vec![1, 2, 3])], "element 1 was removed twice");
        assert_found(&[Left(vec![1, 2, 3, 4, 4])], "element 4 was removed twice");
    }

    #[test]
    fn a_loss_is_found() {
        assert_found(&[UnknownPop, Left(vec![3])], "[1, 2] were lost");
        assert_found(
            &[UnknownPop, UnknownRemoval(4), Left(vec![1, 2])],
            "element 3 was lost",
        );
        assert_found(&[Moved(4), Left(vec![1, 2, 3])], "element 4 was lost");
    }

    #[test]
    fn an_element_without_a_push_is_found() {
        assert_found(&[Removed(5)], "element 5 appeared");
        assert_found(&[Moved(6)], "element 6 appeared");
        assert_found(&[Left(vec![1, 2, 3, 6])], "element 6 appeared");
    }
}
