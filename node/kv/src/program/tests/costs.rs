//! Tests that commands on large collections access few rows, and still give the results of a plain model.

use super::{KEY, TestRange, typed};
use crate::operands::Step;
use crate::program::Workspace;
use crate::types::list::{End, ListOperation, Search};
use crate::types::set::SetOperation;
use crate::types::sorted_set::{AddOptions, Selection, SortedSetOperation, Window};
use crate::{Answer, Direction, Failure, Slice, Tree};
use bytes::Bytes;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

fn numbers(numbers: impl Iterator<Item = usize>) -> Vec<Bytes> {
    numbers.map(|number| format!("{number:05}").into()).collect()
}

fn slices(names: &[Bytes]) -> Vec<Slice<'_>> {
    names.iter().map(|name| Slice(name)).collect()
}

fn array<'n>(names: impl IntoIterator<Item = &'n Bytes>) -> Answer {
    Answer::Tree(Tree::Array(
        names.into_iter().map(|name| name.clone().into()).collect(),
    ))
}

/// Returns a function that draws numbers below its argument.
fn dice() -> impl FnMut(usize) -> usize {
    let mut counter = 0_u64;
    move |end| {
        counter += 1;
        xxh3_64(&counter.to_le_bytes()) as usize % end
    }
}

#[test]
fn a_log_entry_reaches_the_middle_of_an_indexed_list_after_any_change() {
    let range = TestRange::with_bulk();
    let mut model = numbers(0..6000);
    let mut below = dice();
    range.run(&[typed(ListOperation::Push(End::Right, slices(&model)))]);
    let middle = typed(ListOperation::Range(3000, 3000));
    assert_eq!(range.apply(&middle), Answer::Failed(Failure::NeedsProgram));
    while range.apply(&typed(ListOperation::Index)) != Answer::Tree(true.into()) {}
    for round in 1..70 {
        let new = numbers(round * 100 + 10_000..round * 100 + 10_000 + below(100) + 1);
        let at = below(model.len());
        let pivot = model[at].clone();
        let count = below(60);
        let operations = match below(7) {
            0 => {
                model.splice(..0, new.iter().rev().cloned());
                vec![ListOperation::Push(End::Left, slices(&new))]
            }
            1 => {
                model.extend(new.iter().cloned());
                vec![ListOperation::Push(End::Right, slices(&new))]
            }
            2 => {
                model.drain(..count);
                vec![ListOperation::Pop(End::Left, Some(count as u64))]
            }
            // From 20 elements on, an end is hidden.
            3 => {
                let dropped = below(60);
                model.truncate(model.len() - dropped);
                model.drain(..count);
                vec![ListOperation::Trim(count as i64, -1 - dropped as i64)]
            }
            4 => {
                model.remove(at);
                vec![ListOperation::Remove(End::Left, 1, Slice(&pivot))]
            }
            // So many insertions at one place use up its gap, and move the following elements.
            5 => {
                let new = &new[..new.len().min(24)];
                model.splice(at + 1..at + 1, new.iter().rev().cloned());
                let insert = |element| ListOperation::Insert {
                    side: End::Right,
                    pivot: Slice(&pivot),
                    element,
                };
                slices(new).into_iter().map(insert).collect()
            }
            _ => {
                model[at] = new[0].clone();
                vec![ListOperation::Set(Some(at as i64), Slice(&new[0]))]
            }
        };
        range.run(&Vec::from_iter(operations.into_iter().map(typed)));
        if below(4) == 0 {
            range.clean_up();
        }
        for first in [model.len() / 2, below(model.len() - 9), at.min(model.len() - 9)] {
            let read = typed(ListOperation::Range(first as i64, first as i64 + 8));
            assert_eq!(
                range.apply(&read),
                array(&model[first..first + 9]),
                "round {round}"
            );
        }
    }
}

/// Entries of earlier releases read ahead in pages that end after 2,040 and after 2,296 elements.
#[test]
fn a_search_in_a_log_entry_is_charged_for_whole_pages() {
    let range = TestRange::default();
    let elements = numbers(0..3000);
    range.run(&[typed(ListOperation::Push(End::Right, slices(&elements)))]);
    let find = |at: usize| {
        range.apply(&typed(ListOperation::Find(Search {
            element: Slice(&elements[at]),
            from: End::Left,
            skipped: 0,
            count: None,
            compared_max: u64::MAX,
        })))
    };
    assert_eq!(find(2039), Answer::Tree(Tree::Integer(2039)));
    assert_eq!(find(2040), Answer::Failed(Failure::NeedsProgram));
}

#[test]
fn a_program_beside_its_range_fetches_only_the_members_that_it_looks_up() {
    let range = TestRange {
        is_near: true,
        ..TestRange::default()
    };
    range.run(&[typed(SetOperation::Add(slices(&numbers((0..6400).step_by(2)))))]);
    let look_up = |count: usize| {
        let answers = range.run(&[typed(SetOperation::ContainsEach(slices(&numbers(0..count))))]);
        let expected = (0..count).map(|number| Tree::from(number % 2 == 0));
        assert_eq!(
            Answer::decode(answers[0].clone()),
            Some(Answer::Tree(Tree::Array(expected.collect())))
        );
        (range.fetched_parts.take(), range.intervals.take().len())
    };
    assert_eq!(look_up(100).0, 50);
    let (parts, requests) = look_up(6400);
    assert!(
        parts == 3200 && requests < 1000,
        "{parts} parts in {requests} requests"
    );
}

/// Runs random changes and scans of a sorted set in one workspace, with checkpoints and rollbacks.
#[test]
fn the_scans_of_a_program_skip_only_removed_rows() {
    let range = TestRange::default();
    let names = numbers(0..400);
    let add = |names: &[Bytes]| {
        let members = names.iter().map(|name| (0.0.into(), Slice(name)));
        typed(SortedSetOperation::Add(AddOptions::default(), members.collect()))
    };
    range.run(&[add(&names)]);
    let mut workspace = Workspace::new(&range, &[Bytes::from_static(KEY.0)]);
    let mut model = BTreeSet::from_iter(&names);
    let mut kept = model.clone();
    let mut below = dice();
    for _ in 0..500 {
        let first = below(names.len());
        let some = |most: usize| &names[first..names.len().min(first + most)];
        match below(20) {
            0 => {
                workspace.checkpoint();
                kept = model.clone();
            }
            1 => {
                workspace.roll_back();
                model = kept.clone();
            }
            2..8 => {
                let removed = some(1 + below(30));
                workspace.run(Step::Write(Slice(&typed(SortedSetOperation::Remove(slices(
                    removed,
                ))))));
                model.retain(|name| !removed.contains(name));
            }
            _ => {
                let added = some(1 + below(6));
                workspace.run(Step::Write(Slice(&add(added))));
                model.extend(added);
            }
        }
        let count = 1 + below(model.len() + 1);
        for direction in [Direction::Forward, Direction::Backward] {
            let selection = Selection {
                window: Window::Ranks(0, count as i64 - 1),
                direction,
                offset: 0,
                count: 0,
            };
            let answer = workspace.run(Step::Write(Slice(&typed(SortedSetOperation::Range(
                selection, false,
            )))));
            let expected = match direction {
                Direction::Forward => array(model.iter().copied().take(count)),
                Direction::Backward => array(model.iter().copied().rev().take(count)),
            };
            assert_eq!(Answer::decode(answer), Some(expected));
        }
    }
}
