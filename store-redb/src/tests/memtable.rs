//! Tests the map that holds one slot of a memtable, by comparing it with a `BTreeMap` (invariant S14).

use crate::state::memtable::Pairs;
use crate::state::memtable::layer::Layer;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Bounds = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug)]
enum Action {
    /// Writes many keys with one prefix, so that chunks, leaves and hash tables fill up.
    Series {
        prefix: Vec<u8>,
        step: u16,
        count: u16,
    },
    Put(Vec<u8>),
    Delete(Vec<u8>),
    /// Discards single writes, one by one, so that leaves become empty.
    Unwrite(Bounds),
    Discard(Bounds),
    Scan(Bounds),
}

/// Generates keys that are prefixes of each other, or that differ only in trailing zeros or after their hints.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![Just(0_u8), Just(1), Just(0xff)];
    let length = prop_oneof![12 => Just(1_usize), 4 => Just(5), 1 => Just(700)];
    vec((byte, length).prop_map(|(byte, length)| vec![byte; length]), 0..4).prop_map(|parts| parts.concat())
}

fn bounds() -> impl Strategy<Value = Bounds> {
    (key(), proptest::option::of(key())).prop_map(|bounds| match bounds {
        (start, Some(end)) if end < start => (end, Some(start)),
        ordered => ordered,
    })
}

fn action() -> impl Strategy<Value = Action> {
    let step = prop_oneof![Just(1), Just(u16::MAX), any::<u16>()];
    prop_oneof![
        3 => (key(), step, 0..400_u16).prop_map(|(prefix, step, count)| Action::Series { prefix, step, count }),
        3 => key().prop_map(Action::Put),
        2 => key().prop_map(Action::Delete),
        1 => bounds().prop_map(Action::Unwrite),
        1 => bounds().prop_map(Action::Discard),
        3 => bounds().prop_map(Action::Scan),
    ]
}

fn contains((start, end): &Bounds, key: &Vec<u8>) -> bool {
    start <= key && end.as_ref().is_none_or(|end| key < end)
}

#[derive(Default)]
struct LayerWithModel {
    layer: Layer,
    model: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// The key of every write so far, including the discarded ones.
    written: Vec<Vec<u8>>,
}

impl LayerWithModel {
    fn apply(&mut self, action: Action) {
        match action {
            Action::Series { prefix, step, count } => {
                for at in 0..count {
                    self.put([&prefix[..], &at.wrapping_mul(step).to_be_bytes()].concat());
                }
            }
            Action::Put(key) => self.put(key),
            Action::Delete(key) => self.write(key, None),
            Action::Unwrite(bounds) => {
                for (key, _) in self.model.extract_if(.., |key, _| contains(&bounds, key)) {
                    self.layer.unwrite_key(&key);
                }
            }
            Action::Discard(bounds) => {
                self.layer.discard(&bounds.0, bounds.1.as_deref());
                self.model.retain(|key, _| !contains(&bounds, key));
            }
            Action::Scan(bounds) => self.check_scan(&bounds),
        }
        assert_eq!(self.layer.is_empty(), self.model.is_empty());
    }

    fn put(&mut self, key: Vec<u8>) {
        self.write(key, Some(self.written.len().to_string().into()));
    }

    fn write(&mut self, key: Vec<u8>, value: Option<Bytes>) {
        self.written.push(key.clone());
        assert_eq!(
            self.layer.insert(&key, value.clone()),
            self.model.insert(key, value)
        );
        // Look up an older key after every write, to cover each stage of the hash index's growth.
        self.check_lookup(&self.written[self.written.len() / 3]);
    }

    fn check_lookup(&self, key: &[u8]) {
        assert_eq!(self.layer.get(key), self.model.get(key));
    }

    fn check_scan(&self, bounds: &Bounds) {
        let expected = self.model.iter().filter(|(key, _)| contains(bounds, key));
        let expected = expected.map(|(key, value)| (&key[..], value));
        let found = || self.layer.range(&bounds.0, bounds.1.as_deref());
        assert!(found().eq(expected.clone()), "forward over {bounds:?}");
        assert!(found().rev().eq(expected.rev()), "backward over {bounds:?}");
    }

    fn check_all(&self) {
        self.written.iter().for_each(|key| self.check_lookup(key));
        self.check_scan(&(Vec::new(), None));
    }
}

proptest! {
    #[test]
    fn a_layer_behaves_like_an_ordered_map(actions in vec(action(), 1..60)) {
        let mut both = LayerWithModel::default();
        actions.into_iter().for_each(|action| both.apply(action));
        both.check_all();
    }

    /// Each round writes directly or through a fork, keeps the layers shared or not, and may discard some keys.
    #[test]
    fn a_stack_of_layers_behaves_like_an_ordered_map(
        rounds in vec((vec(key(), 0..8), any::<[bool; 3]>(), bounds()), 1..12),
    ) {
        let mut pairs = Pairs::default();
        let mut model = BTreeMap::new();
        let mut forks = Vec::new();
        for (round, (keys, [is_forked, stays_shared, discards], bounds)) in rounds.into_iter().enumerate() {
            let mut fork = is_forked.then(|| pairs.fork());
            for key in keys {
                let value = (round % 3 != 2).then(|| Bytes::from(round.to_string()));
                fork.as_mut().unwrap_or(&mut pairs).insert(&key, value.clone());
                model.insert(key, value);
            }
            if let Some(fork) = fork {
                pairs.push(fork.into_top());
            }
            if stays_shared {
                forks.push((pairs.fork(), model.clone()));
            }
            if discards {
                pairs.discard(&bounds.0, bounds.1.as_deref());
                model.retain(|key, _| !contains(&bounds, key));
            }
        }
        forks.push((pairs, model));
        for (pairs, model) in &forks {
            assert!(pairs.iter().eq(model.iter().map(|(key, value)| (&key[..], value))));
            assert!(model.iter().all(|(key, value)| pairs.get(key) == Some(value)));
            assert_eq!(pairs.is_empty(), model.is_empty());
        }
    }
}

#[test]
fn small_forks_leave_one_layer() {
    let mut pairs = Pairs::default();
    for byte in 0..100 {
        let mut fork = pairs.fork();
        fork.insert(&[byte], None);
        pairs.insert(&[byte, 0], None);
        pairs.push(fork.into_top());
    }
    assert_eq!((pairs.layers().count(), pairs.iter().count()), (1, 200));
}

#[test]
fn keys_survive_many_splits_of_shards() {
    let mut both = LayerWithModel::default();
    (0..60_000_u32).for_each(|at| both.put(at.to_le_bytes().into()));
    both.check_all();
}

#[test]
fn keys_may_be_longer_than_a_chunk() {
    let mut both = LayerWithModel::default();
    (0..130).for_each(|byte| both.put(vec![byte; 70_000]));
    both.check_all();
}
