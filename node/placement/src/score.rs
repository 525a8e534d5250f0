//! What ranges and nodes weigh against each other, and which step is worth taking. Nothing but numbers.
//!
//! *Steps that balance end.* Each one lowers the sum of the squares of what the nodes have: of their counts, bytes and requests, each as a
//! share of all there is. That sum cannot fall for ever.
//!
//! *Noise moves nothing to and fro.* If every range's requests are measured up to a fifth wrong, and each by itself, then the difference of
//! two nodes is wrong by more than the root of the sum of the squares once in 100,000 times (Hoeffding's inequality: 2 exp(-2 / 0.4^2) is
//! less than 1 in 100,000). Only what is beyond that counts. So a step lowers the sum at the true loads, too, and is not taken back a
//! moment later.

use crate::cluster_state::Range;
use flotilla_meta::limits::{NODES_MAX, REPLICAS_MAX, SPREAD_MAX};
use std::ops::{AddAssign, SubAssign};

/// All ranges of a cluster, all their bytes, and all their requests: each is as much.
const WHOLE: i64 = 1 << 40;
/// With fewer bytes or requests a range, on the average, they hardly matter: where all is small, nothing is worth a move.
const LITTLE_BYTES: u128 = 8 << 20;
const LITTLE_REQUESTS: u128 = 10;
/// Nodes that differ by less than this part of the average are even.
const EVEN: i64 = 50;

/// What weighs.
pub(crate) const PARTS: [&str; 3] = ["ranges", "data", "requests"];
const REQUESTS: usize = 2;

/// What a replica weighs, or all that a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    /// For being there, for its bytes, for its requests.
    pub(crate) parts: [i64; 3],
    /// The squares of what each range has for its requests: how wrong the sum may be.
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

    /// The lesser of each part.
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

/// Makes weights of counts, bytes and requests.
pub(crate) struct Scale {
    range: i64,
    byte: f64,
    request: f64,
    /// Bytes or requests of one range weigh no more: to clear a node of hundreds of others for it would cost more than it helps.
    most: i64,
}

impl Scale {
    pub(crate) fn of<'a>(ranges: impl Iterator<Item = &'a Range>, nodes: usize) -> Scale {
        let (mut count, mut bytes, mut requests) = (0, 0, 0);
        for range in ranges {
            count += 1;
            bytes += u128::from(range.bytes);
            requests += u128::from(range.requests);
        }
        let count = count.max(1);
        Scale {
            range: WHOLE / count as i64,
            byte: WHOLE as f64 / bytes.max(LITTLE_BYTES * count) as f64,
            request: WHOLE as f64 / requests.max(LITTLE_REQUESTS * count) as f64,
            most: WHOLE / nodes.max(1) as i64 / 2,
        }
    }

    /// Requests count half: most of the work is the leader's.
    pub(crate) fn replica(&self, range: &Range) -> Weight {
        let requests = self.part(range.requests, self.request) / 2;
        Weight::of([self.range, self.part(range.bytes, self.byte), requests])
    }

    /// Leading takes no room.
    pub(crate) fn leader(&self, range: &Range) -> Weight {
        Weight::of([self.range, 0, self.part(range.requests, self.request)])
    }

    fn part(&self, amount: u64, each: f64) -> i64 {
        ((amount as f64 * each) as i64).min(self.most)
    }
}

/// How much less the squares of two nodes add up to, halved, when something goes from one to the other.
///
/// What counts is what the giver keeps: where that is more than the taker has now, the step helps.
pub(crate) fn gain(giver: &Weight, taker: &Weight, moved: &Weight) -> i128 {
    let part = |at| of_part(giver, taker, moved, at);
    part(0) + part(1) + part(2)
}

/// How much it adds to the squares, halved, but for what is the same for all nodes.
pub(crate) fn burden(taker: &Weight, moved: &Weight) -> i128 {
    let part = |at: usize| i128::from(taker.parts[at]) * i128::from(moved.parts[at]);
    part(0) + part(1) + part(2)
}

fn of_part(giver: &Weight, taker: &Weight, moved: &Weight, at: usize) -> i128 {
    let moved = moved.parts[at];
    i128::from(giver.parts[at] - moved - taker.parts[at]) * i128::from(moved)
}

/// Whether such a step is worth it: no trifle, and no noise. `average`: what a node has.
pub(crate) fn is_worth_it(giver: &Weight, taker: &Weight, moved: &Weight, average: &Weight) -> bool {
    let trifle = |at: usize| i128::from(average.parts[at] / EVEN) * i128::from(moved.parts[at]);
    let known = of_part(giver, taker, moved, 0) + of_part(giver, taker, moved, 1);
    let noise = noise(giver.squares + taker.squares - moved.squares);
    // The sum of few is wrong by no more than a fifth, either.
    let noise = noise.min((giver.parts[REQUESTS] + taker.parts[REQUESTS]) / 5);
    let noise = i128::from(noise) * i128::from(moved.parts[REQUESTS]);
    let requests = surely(of_part(giver, taker, moved, REQUESTS) - noise);
    known + requests > trifle(0) + trifle(1) + trifle(2)
}

/// The least that it may be if what moves was measured a fifth wrong.
fn surely(gain: i128) -> i128 {
    gain - gain.abs() / 4
}

fn noise(squares: i128) -> i64 {
    (squares as f64).sqrt() as i64
}

/// Whether a node has so much more than others of anything that a step could be worth it.
pub(crate) fn is_ahead(giver: &Weight, least: &Weight, average: &Weight) -> bool {
    let noise = noise(giver.squares).min(giver.parts[REQUESTS] / 5);
    (0..PARTS.len()).any(|part| {
        let noise = if part == REQUESTS { noise } else { 0 };
        giver.parts[part] - least.parts[part] > average.parts[part] / EVEN + noise
    })
}

/// Where a node is: the values of the labels by which replicas are kept apart, as numbers of 16 bits, the first one on top. 0: it has no
/// such label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place(u64);

/// How many others are in the same place, by label, like `Place`: of two, the one that is better for the first label is less.
pub(crate) type Crowd = u64;

const BITS: usize = 16;
const _: () = assert!(SPREAD_MAX * BITS == 64 && REPLICAS_MAX < 1 << BITS);
const _: () = assert!(
    NODES_MAX * SPREAD_MAX as u64 <= 1 << BITS,
    "each node may have values of its own"
);
/// The lowest bit of each number, and all but the highest.
const ONES: u64 = 0x0001_0001_0001_0001;
const LOW: u64 = 0x7fff * ONES;

impl Place {
    pub(crate) fn set(&mut self, label: usize, value: u16) {
        self.0 |= u64::from(value) << (BITS * (SPREAD_MAX - 1 - label));
    }

    pub(crate) fn get(self, label: usize) -> u16 {
        number(self.0, label)
    }

    /// 1 for each label whose value both have. All four at once, as this is asked for many nodes and ranges.
    pub(crate) fn alike(self, other: Place) -> Crowd {
        let differs = self.0 ^ other.0;
        (is_some(self.0) & !is_some(differs)) & ONES
    }

    /// Whether it has all labels that the other one has. A node that lacks one may get it any moment, and then be where others are: that is
    /// no reason to move there.
    pub(crate) fn has_labels_of(self, other: Place) -> bool {
        !is_some(self.0) & is_some(other.0) & ONES == 0
    }
}

/// 1 in the lowest bit of each number that is not 0; the other bits mean nothing.
fn is_some(numbers: u64) -> u64 {
    (((numbers & LOW) + LOW) | numbers) >> (BITS - 1)
}

/// The number for one label.
pub(crate) fn number(numbers: u64, label: usize) -> u16 {
    (numbers >> (BITS * (SPREAD_MAX - 1 - label))) as u16
}
