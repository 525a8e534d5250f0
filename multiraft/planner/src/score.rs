//! Computes the weights of groups and nodes, and decides whether a rebalancing step is worth taking.
//!
//! A weight has three parts: the number of groups, their bytes and their requests, each as a share of the
//! cluster's total.
//!
//! *Rebalancing terminates.* Every step lowers the sum of the squares of the nodes' weights, and that sum
//! cannot fall forever.
//!
//! *Noise does not move replicas back and forth.* Assume that each group's request rate is measured with an
//! independent error of up to 20 %. The error in the difference between two nodes then exceeds the root of
//! the sum of the squared rates less than once in 100,000 times (Hoeffding's inequality gives 2 exp(-2 /
//! 0.4^2)). Only the difference beyond that bound counts. So a step also lowers the sum at the true loads,
//! and is not undone a moment later.

use crate::cluster::Group;
use std::ops::{AddAssign, SubAssign};

/// The fixed-point value of 100 % in a `Weight`. The shares of all groups add up to at most this value,
/// separately for group count, bytes and requests.
const WHOLE: i64 = 1 << 40;
/// The average size (`LITTLE_BYTES`) and requests per second (`LITTLE_REQUESTS`) of a group below which size
/// and requests count for proportionally less in balancing. If all groups are small and idle, differences in
/// size or load are not worth a move.
const LITTLE_BYTES: u128 = 8 << 20;
const LITTLE_REQUESTS: u128 = 10;
/// The tolerance of balancing. Nodes count as balanced if their weights differ by less than the average
/// weight divided by this number, which is 2 %.
const EVEN: i64 = 50;

/// The index of the requests among the parts of a weight.
const REQUESTS: usize = 2;

/// The load of one replica or leader, or the total load of those on a node, as shares of the whole cluster's
/// load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weight {
    /// The shares of the cluster's groups, bytes and requests, in units of `1 / WHOLE`.
    pub parts: [i64; 3],
    /// The sum of the squared request shares of the groups in this weight. It bounds the measurement error of
    /// their total request share.
    squares: i128,
}

impl Weight {
    fn of(parts: [i64; 3]) -> Weight {
        let squares = i128::from(parts[REQUESTS]).pow(2);
        Weight { parts, squares }
    }

    pub(crate) fn total(self) -> i64 {
        self.parts[0] + self.parts[1] + self.parts[2]
    }

    /// Returns the minimum of two weights, taken separately for group count, bytes and requests.
    pub(crate) fn least(self, other: Weight) -> Weight {
        let part = |at: usize| self.parts[at].min(other.parts[at]);
        Weight {
            parts: [part(0), part(1), part(2)],
            squares: self.squares.min(other.squares),
        }
    }
}

impl AddAssign for Weight {
    fn add_assign(&mut self, other: Weight) {
        self.parts[0] += other.parts[0];
        self.parts[1] += other.parts[1];
        self.parts[2] += other.parts[2];
        self.squares += other.squares;
    }
}

impl SubAssign for Weight {
    fn sub_assign(&mut self, other: Weight) {
        self.parts[0] -= other.parts[0];
        self.parts[1] -= other.parts[1];
        self.parts[2] -= other.parts[2];
        self.squares -= other.squares;
    }
}

/// The factors that convert group counts, bytes and requests into weights.
#[derive(Debug)]
pub(crate) struct Scale {
    group: i64,
    byte: f64,
    request: f64,
    /// The cap on the weight of one group's bytes or requests. Moving hundreds of other groups off a node to
    /// make up for one huge group would cost more than it helps.
    most: i64,
}

impl Scale {
    pub(crate) fn of<'a>(groups: impl Iterator<Item = Group<'a>>, nodes: usize) -> Scale {
        let mut count = 0;
        let mut bytes = 0;
        let mut requests = 0;
        for group in groups {
            count += 1;
            bytes += u128::from(group.bytes);
            requests += u128::from(group.requests);
        }
        let count = count.max(1);
        Scale {
            group: WHOLE / count as i64,
            byte: WHOLE as f64 / bytes.max(LITTLE_BYTES * count) as f64,
            request: WHOLE as f64 / requests.max(LITTLE_REQUESTS * count) as f64,
            most: WHOLE / nodes.max(1) as i64 / 2,
        }
    }

    /// Returns the weight of one replica of `group`. Requests count half, because the leader does most of the
    /// work.
    pub(crate) fn replica(&self, group: &Group<'_>) -> Weight {
        let requests = self.part(group.requests, self.request) / 2;
        Weight::of([self.group, self.part(group.bytes, self.byte), requests])
    }

    /// Returns the weight of leading `group`. Bytes do not count, because leading needs no extra disk space.
    pub(crate) fn leader(&self, group: &Group<'_>) -> Weight {
        Weight::of([self.group, 0, self.part(group.requests, self.request)])
    }

    fn part(&self, amount: u64, each: f64) -> i64 {
        ((amount as f64 * each) as i64).min(self.most)
    }
}

/// Returns how much the balance improves if the weight `moved` goes from a node with the weight `giver` to
/// one with the weight `taker`. The result is half the amount by which the sum of the nodes' squared weights
/// falls.
///
/// It is positive if the giver keeps more than the taker has before the move.
pub(crate) fn gain(giver: &Weight, taker: &Weight, moved: &Weight) -> i128 {
    let part = |at| of_part(giver, taker, moved, at);
    part(0) + part(1) + part(2)
}

/// Returns a score for placing the weight `moved` on a node with the weight `taker`, where lower is better.
/// It is half the amount by which the sum of the nodes' squared weights rises, without the term that is the
/// same for every node.
pub(crate) fn burden(taker: &Weight, moved: &Weight) -> i128 {
    let part = |at: usize| i128::from(taker.parts[at]) * i128::from(moved.parts[at]);
    part(0) + part(1) + part(2)
}

fn of_part(giver: &Weight, taker: &Weight, moved: &Weight, at: usize) -> i128 {
    let moved = moved.parts[at];
    i128::from(giver.parts[at] - moved - taker.parts[at]) * i128::from(moved)
}

/// Returns `true` if the gain of moving `moved` from `giver` to `taker` is neither negligible nor within the
/// measurement noise. `average` is the average weight of a node.
pub fn is_worth_it(giver: &Weight, taker: &Weight, moved: &Weight, average: &Weight) -> bool {
    let trifle = |at: usize| i128::from(average.parts[at] / EVEN) * i128::from(moved.parts[at]);
    let known = of_part(giver, taker, moved, 0) + of_part(giver, taker, moved, 1);
    let noise = noise(giver.squares + taker.squares - moved.squares);
    // The measurement error of the two nodes' requests is also at most 20 % of their sum. With few groups,
    // that is the tighter bound.
    let noise = noise.min((giver.parts[REQUESTS] + taker.parts[REQUESTS]) / 5);
    let noise = i128::from(noise) * i128::from(moved.parts[REQUESTS]);
    let requests = surely(of_part(giver, taker, moved, REQUESTS) - noise);
    known + requests > trifle(0) + trifle(1) + trifle(2)
}

/// Returns a lower bound on `gain`, given that the load of the moved group may be measured wrong by 20 %.
fn surely(gain: i128) -> i128 {
    gain - gain.abs() / 4
}

fn noise(squares: i128) -> i64 {
    (squares as f64).sqrt() as i64
}

/// Returns `true` if the weight `giver` exceeds the minimum weight `least` in group count, bytes or requests
/// by enough that a rebalancing step could be worth taking.
pub(crate) fn is_ahead(giver: &Weight, least: &Weight, average: &Weight) -> bool {
    let noise = noise(giver.squares).min(giver.parts[REQUESTS] / 5);
    (0..giver.parts.len()).any(|part| {
        let noise = if part == REQUESTS { noise } else { 0 };
        giver.parts[part] - least.parts[part] > average.parts[part] / EVEN + noise
    })
}

/// The failure domain of a node: its values for the spread labels, packed as four 16-bit numbers. The first
/// label has the highest bits, and 0 means that the node lacks the label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u64);

/// The number of other replicas in the same failure domain for each spread label, packed like a `Place`. A
/// lower value means a better spread, and earlier labels take precedence.
pub type Crowd = u64;

/// The number of labels, such as a zone or a rack, that a `Place` can hold.
pub const SPREAD_MAX: usize = 4;
const BITS: usize = 64 / SPREAD_MAX;
/// Masks for the packed 16-bit numbers: `ONES` has the lowest bit of each, and `LOW` has all bits except the
/// highest.
const ONES: u64 = 0x0001_0001_0001_0001;
const LOW: u64 = 0x7fff * ONES;

impl Place {
    /// Sets the spread label with index `label`, which must not have a value yet.
    pub fn set(&mut self, label: usize, value: u16) {
        self.0 |= u64::from(value) << (BITS * (SPREAD_MAX - 1 - label));
    }

    /// Returns the value of the spread label with index `label`.
    pub fn get(self, label: usize) -> u16 {
        number(self.0, label)
    }

    /// Compares two failure domains. The result holds 1 for each spread label for which both have the same
    /// value. All four labels are compared at once, because this runs for many nodes and groups.
    pub(crate) fn alike(self, other: Place) -> Crowd {
        let differs = self.0 ^ other.0;
        (is_some(self.0) & !is_some(differs)) & ONES
    }

    /// Returns `true` if this failure domain has a value for every spread label for which `other` has one. A
    /// missing label is no reason to move a replica to a node, because the node may get the label at any
    /// moment and then share a domain with other replicas.
    pub(crate) fn has_labels_of(self, other: Place) -> bool {
        !is_some(self.0) & is_some(other.0) & ONES == 0
    }
}

/// Sets the lowest bit of each packed 16-bit number if that number is not 0. The other bits of the result are
/// meaningless.
fn is_some(numbers: u64) -> u64 {
    (((numbers & LOW) + LOW) | numbers) >> (BITS - 1)
}

/// Extracts the 16-bit number of the spread label with index `label` from the four that are packed in
/// `numbers`.
pub fn number(numbers: u64, label: usize) -> u16 {
    (numbers >> (BITS * (SPREAD_MAX - 1 - label))) as u16
}
