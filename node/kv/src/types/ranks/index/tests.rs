//! Compares the ranks of an indexed set with a sorted list, under random writes.

use crate::types::sorted_set::{AddOptions, Selection, SortedSetOperation as Operation, Window};
use crate::{Answer, Applier, Command, Direction, KeyCommand, Slice, Tree, Typed, members};
use bytes::Bytes;
use multiraft::Timestamp;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Default)]
struct Model {
    rows: BTreeMap<Bytes, Bytes>,
    scores: BTreeMap<Bytes, u32>,
    random: u64,
    /// The length of the names, which decides how many entries a node holds.
    name_bytes: usize,
}

impl Model {
    fn below(&mut self, end: usize) -> usize {
        self.random = xxh3_64_with_seed(b"next", self.random);
        self.random as usize % end
    }

    fn apply(&mut self, command: &Command<'_>) -> Answer {
        let mut applier = Applier::begin(&mut self.rows);
        let answer = applier.command(Timestamp(1), &command.encode());
        applier.finish();
        Answer::decode(answer).unwrap()
    }

    /// Runs an operation with the budget of a log entry, which a walk to a middle rank exceeds.
    fn run(&mut self, operation: Operation<'_>) -> Tree {
        match self.apply(&Command::Typed(Typed {
            keys: vec![Slice(b"z")],
            seed: 0,
            operation: operation.into(),
            orders_whole_names: false,
        })) {
            Answer::Tree(tree) => tree,
            other => panic!("{other:?}"),
        }
    }

    fn sorted(&self) -> Vec<Bytes> {
        let mut sorted: Vec<_> = self.scores.iter().collect();
        sorted.sort_by_key(|(_, score)| **score);
        sorted.into_iter().map(|(name, _)| name.clone()).collect()
    }

    fn add(&mut self, count: usize) {
        let width = self.name_bytes;
        let scores = 1 + self.below(40);
        let members: Vec<(Bytes, u32)> = (0..count)
            .map(|_| {
                (
                    format!("{:0width$}", self.below(40_000)).into(),
                    self.below(scores) as u32,
                )
            })
            .collect();
        self.run(Operation::Add(
            AddOptions::default(),
            members
                .iter()
                .map(|(name, score)| (f64::from(*score).into(), Slice(name)))
                .collect(),
        ));
        self.scores.extend(members);
    }

    /// Removes consecutive members at a random place, or at either end.
    fn remove(&mut self) {
        let sorted = self.sorted();
        let count = 1 + self.below(sorted.len().min(600));
        let (operation, first) = match (self.below(4), self.below(sorted.len() - count + 1)) {
            (0, _) => (Operation::PopFirst(Direction::Forward, Some(count as u64)), 0),
            (1, _) => (
                Operation::RemoveRange(Window::Ranks(-(count as i64), -1)),
                sorted.len() - count,
            ),
            (_, first) => (
                Operation::Remove(
                    sorted[first..first + count]
                        .iter()
                        .map(|name| Slice(name))
                        .collect(),
                ),
                first,
            ),
        };
        self.run(operation);
        for name in &sorted[first..first + count] {
            self.scores.remove(name);
        }
    }

    fn check(&mut self) {
        let sorted = self.sorted();
        for _ in 0..10 {
            let rank = self.below(sorted.len());
            assert_eq!(
                self.run(Operation::Rank(Direction::Forward, Slice(&sorted[rank]))),
                Tree::count(rank)
            );
            let selection = Selection::of(Window::Ranks(rank as i64, rank as i64));
            assert_eq!(
                self.run(Operation::Range(selection, false)),
                Tree::Array(vec![sorted[rank].clone().into()])
            );
        }
    }

    fn nodes(&self) -> usize {
        self.rows
            .keys()
            .filter(|row| {
                members::split(row).is_some_and(|(_, _, part)| part.first() == Some(&super::FAMILY))
            })
            .count()
    }
}

#[test]
fn ranks_stay_right_while_the_index_is_built_grows_and_shrinks() {
    for (random, name_bytes) in [(1, 5), (2, 40), (3, 200)] {
        let mut model = Model {
            random,
            name_bytes,
            ..Model::default()
        };
        (0..50).for_each(|_| model.add(500));
        while model.run(Operation::Index) == false.into() {
            model.add(500);
            model.remove();
        }
        for round in 0..30 {
            model.add(1 + round * 20);
            model.check();
        }
        let most = model.nodes();
        while model.scores.len() > 1000 {
            model.remove();
            model.add(20);
            model.check();
        }
        assert!(
            most > 2 && model.nodes() < most,
            "{} of {most} nodes remain",
            model.nodes()
        );
    }
}

#[test]
fn the_index_of_a_copy_is_ignored_until_it_is_built_again() {
    let mut model = Model {
        name_bytes: 200,
        ..Model::default()
    };
    (0..2).for_each(|_| model.add(480));
    assert_eq!(model.run(Operation::Index), true.into());
    for (key, to) in [(b"z", b"y"), (b"y", b"z")] {
        assert_eq!(
            model.apply(
                &KeyCommand::Rename {
                    key: Slice(key),
                    to: Slice(to),
                    absent: false
                }
                .into()
            ),
            Answer::Integer(1)
        );
    }
    model.add(300);
    model.check();
    (0..10).for_each(|_| model.add(500));
    while model.run(Operation::Index) == false.into() {}
    model.check();
}
