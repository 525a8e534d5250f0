//! HyperLogLogs, which estimate the number of different elements that were added to them.
//!
//! A HyperLogLog is a string in the format of Redis, so GET and SET can move it between the two systems. It has a header
//! of 16 bytes: `HYLL`, the encoding, three unused bytes, and a cached count. 16,384 registers follow in one of two
//! encodings. This module reads both and writes the dense one. It ignores the cached count, and marks it as stale.
//!
//! * **Dense:** each register has 6 bits, and the least significant bit comes first.
//! * **Sparse:** `00nnnnnn` and `01nnnnnn nnnnnnnn` are runs of `n + 1` zeros, and `1vvvvvnn` is a run of `n + 1`
//!   registers with the value `v + 1`.
//!
//! PFADD keeps the string in small pieces (`collection/string.rs`), so that it rewrites only one of them. The string's note
//! is the number of registers with each value, from which PFCOUNT gets its estimate without reading a piece.
//!
//! The hash function and the estimator are those that Redis uses, so the counts are equal: Austin Appleby's
//! MurmurHash64A, and the improved estimator from Otmar Ertl's "New cardinality estimation algorithms for HyperLogLog
//! sketches".

use crate::answer::Failure;
use crate::collection::string::OpenString;
use crate::collection::{Context, Effect, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::keyspace::applier::check_length;
use crate::keyspace::event::Event;
use crate::keyspace::head::length_in_pieces;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

/// The number of bits of a hash that select a register.
const INDEX_BITS: usize = 14;
/// The number of bits of a hash in which trailing zeros are counted.
const RANK_BITS: usize = 64 - INDEX_BITS;
const REGISTERS: usize = 1 << INDEX_BITS;
const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u32 = (1 << REGISTER_BITS) - 1;
/// The header of a dense value. The highest bit of its last byte marks the cached count as stale.
const HEADER: [u8; 16] = *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
const DENSE_BYTES: usize = REGISTERS * REGISTER_BITS / 8;
/// The length to which an operation may extend its string.
const STRING_BYTES_MAX: u64 = (HEADER.len() + DENSE_BYTES) as u64;
/// The size of the pieces of a HyperLogLog.
const PIECE_BYTES: usize = 1024;
/// The number of elements above which decoding all registers is cheaper than finding each in its piece.
const SINGLY_ADDED_MAX: usize = 128;
const HASH_SEED: u64 = 0xadc8_3b19;

const INVALID: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
const CORRUPTED: &str = "INVALIDOBJ Corrupted HLL object detected";

operations! {
    /// An operation on HyperLogLogs. New variants must be appended, because their order defines the log's format.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum HyperLogLogOperation<'a> {
        [BASE_LEVEL]
        /// Adds elements, and answers whether that has changed or created the key.
        Add {
            /// The elements.
            #[serde(borrow)]
            elements: Vec<Slice<'a>>,
            /// The maximum length of a value.
            bytes_max: u64,
        } => Effect::Extends(STRING_BYTES_MAX); event => Event::string("pfadd"),
        /// Answers with the estimated size of the union of all keys.
        Count => Effect::Reads,
        /// Stores the union of all keys in the first one.
        Merge {
            /// The maximum length of a value.
            bytes_max: u64,
        } => Effect::Extends(STRING_BYTES_MAX); event => Event::string("pfadd").even_if_unchanged(),
        [ATOMIC_LEVEL]
        /// Adds elements as `Add` does, and stores the string in pieces.
        AddToPieces {
            /// The elements.
            elements: Vec<Slice<'a>>,
            /// The maximum length of a value.
            bytes_max: u64,
        } => Effect::Extends(STRING_BYTES_MAX); event => Event::string("pfadd"),
    }
}

impl Operate for HyperLogLogOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let key = context.key(0)?;
        if let Self::AddToPieces { elements, bytes_max } = self {
            let mut string = context.open_string(key)?;
            let is_changed = add_to_pieces(&mut string, elements, *bytes_max)?;
            context.save_open_string(string);
            return Ok(is_changed.into());
        }
        let stored = match context.record(key)? {
            None => None,
            Some(record) if !record.is_collection => Some(Sketch::decode(&record.value)?),
            Some(record) if length_in_pieces(&record).is_none() => return Err(Failure::WrongType.into()),
            Some(_) => {
                let string = context.open_string(key)?;
                if let (Self::Count, [_], Some(histogram)) = (self, context.keys(), Histogram::of(&string)) {
                    return Ok(Tree::count(histogram.estimate()));
                }
                Some(Sketch::decode(&string.value()?)?)
            }
        };
        let mut is_changed = stored.is_none();
        let mut sketch = stored.unwrap_or_else(Sketch::empty);
        for other in &context.keys()[1..] {
            if let Some(other) = Sketch::open(context, other.0)? {
                context.spend(0, DENSE_BYTES)?;
                is_changed |= sketch.merge(&other);
            }
        }
        let (answer, bytes_max) = match self {
            Self::Count => {
                context.spend(0, DENSE_BYTES)?;
                return Ok(Tree::count(sketch.histogram().estimate()));
            }
            Self::Add { elements, bytes_max } => {
                elements
                    .iter()
                    .for_each(|element| is_changed |= sketch.add(element.0));
                (is_changed.into(), bytes_max)
            }
            Self::Merge { bytes_max } => (Tree::Done, bytes_max),
            Self::AddToPieces { .. } => unreachable!("it has returned above"),
        };
        if is_changed {
            context.save_string(key, [&HEADER[..], &sketch.0].concat().into(), *bytes_max)?;
        }
        Ok(answer)
    }
}

/// Adds `elements` to `string`, and returns `true` if that has changed or created it.
fn add_to_pieces(string: &mut OpenString<'_>, elements: &[Slice<'_>], bytes_max: u64) -> Result<bool, Stop> {
    let mut is_changed = !string.exists();
    if let Some(mut histogram) = Histogram::of(string).filter(|_| elements.len() <= SINGLY_ADDED_MAX) {
        for element in elements {
            let (index, value) = register_of(element.0);
            let offset = HEADER.len() + index / 4 * 3;
            let mut group = [0; 3];
            string.read_into(offset, &mut group)?;
            if let Some(old) = raise(&mut group, index, value) {
                string.write(offset as u64, &group, bytes_max)?;
                histogram.0[old as usize] = histogram.0[old as usize].saturating_sub(1);
                histogram.0[value as usize] = histogram.0[value as usize].saturating_add(1);
                is_changed = true;
            }
        }
        if is_changed {
            histogram.store(string);
        }
        return Ok(is_changed);
    }
    let mut sketch = if string.exists() {
        Sketch::decode(&string.value()?)?
    } else {
        Sketch::empty()
    };
    for element in elements {
        is_changed |= sketch.add(element.0);
    }
    if is_changed {
        check_length(STRING_BYTES_MAX, bytes_max)?;
        string.replace(&[&HEADER, &sketch.0], PIECE_BYTES);
        sketch.histogram().store(string);
    }
    Ok(is_changed)
}

/// Returns the index of the register of `element`, and the value to which it raises that register.
fn register_of(element: &[u8]) -> (usize, u32) {
    let hash = murmur_hash(element);
    let zeros = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS as u32);
    (hash as usize % REGISTERS, zeros + 1)
}

/// Raises the register with this `index` to `value`, given the `bytes` of its group. Returns its old value if that was
/// lower.
fn raise(bytes: &mut [u8; 3], index: usize, value: u32) -> Option<u32> {
    let shift = index % 4 * REGISTER_BITS;
    let group = group_of(*bytes);
    let old = Some(group >> shift & REGISTER_MASK).filter(|old| *old < value)?;
    let group = group & !(REGISTER_MASK << shift) | value << shift;
    bytes.copy_from_slice(&group.to_le_bytes()[..3]);
    Some(old)
}

/// Returns the registers of `value` in the dense encoding, or `None` if it is not a HyperLogLog. Two strings
/// with the same registers are the same HyperLogLog.
pub fn registers(value: &[u8]) -> Option<Vec<u8>> {
    Sketch::decode(value).ok().map(|sketch| sketch.0)
}

/// The registers in the dense encoding, in which each group of three bytes holds four of them.
struct Sketch(Vec<u8>);

impl Sketch {
    fn empty() -> Sketch {
        Sketch(vec![0; DENSE_BYTES])
    }

    /// Returns the registers of `key`, or `None` if it does not exist.
    fn open(context: &Context<'_>, key: &[u8]) -> Result<Option<Sketch>, Stop> {
        Ok(context
            .string(key)?
            .map(|value| Sketch::decode(&value))
            .transpose()?)
    }

    fn decode(value: &[u8]) -> Result<Sketch, &'static str> {
        match value.split_at_checked(HEADER.len()) {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], dense)) if dense.len() == DENSE_BYTES => {
                Ok(Sketch(dense.to_vec()))
            }
            Some(([b'H', b'Y', b'L', b'L', 1, ..], sparse)) => Sketch::decode_sparse(sparse).ok_or(CORRUPTED),
            _ => Err(INVALID),
        }
    }

    /// Returns `None` unless the runs cover exactly all registers.
    fn decode_sparse(runs: &[u8]) -> Option<Sketch> {
        let mut sketch = Sketch::empty();
        let mut start = 0;
        let mut bytes = runs.iter().copied();
        while let Some(byte) = bytes.next() {
            let (value, more) = match byte >> 6 {
                0 => (0, usize::from(byte)),
                1 => (0, usize::from(byte & 0x3f) << 8 | usize::from(bytes.next()?)),
                _ => (u32::from(byte >> 2 & 0x1f) + 1, usize::from(byte & 3)),
            };
            let end = Some(start + more + 1).filter(|end| *end <= REGISTERS)?;
            if value > 0 {
                for index in start..end {
                    sketch.raise(index, value);
                }
            }
            start = end;
        }
        (start == REGISTERS).then_some(sketch)
    }

    /// Raises a register to `value`. Returns `true` if it was lower.
    fn raise(&mut self, index: usize, value: u32) -> bool {
        raise(&mut self.0.as_chunks_mut().0[index / 4], index, value).is_some()
    }

    /// Adds `element`, and returns `true` if a register has changed.
    fn add(&mut self, element: &[u8]) -> bool {
        let (index, value) = register_of(element);
        self.raise(index, value)
    }

    /// Adds the elements of `other`, and returns `true` if a register has changed.
    fn merge(&mut self, other: &Sketch) -> bool {
        let mut is_changed = false;
        for (ours, theirs) in self.0.as_chunks_mut().0.iter_mut().zip(other.0.as_chunks().0) {
            let old = group_of(*ours);
            let other = group_of(*theirs);
            let masks = (0..4).map(|place| REGISTER_MASK << (place * REGISTER_BITS));
            let new: u32 = masks.map(|mask| (old & mask).max(other & mask)).sum();
            ours.copy_from_slice(&new.to_le_bytes()[..3]);
            is_changed |= new != old;
        }
        is_changed
    }

    fn histogram(&self) -> Histogram {
        // Neighbouring registers are often equal, so each place has its own counters, which need not wait for each other.
        let mut counts = [[0_u16; 1 << REGISTER_BITS]; 4];
        for bytes in self.0.as_chunks().0 {
            let group = group_of(*bytes);
            for (place, counts) in counts.iter_mut().enumerate() {
                counts[(group >> (place * REGISTER_BITS) & REGISTER_MASK) as usize] += 1;
            }
        }
        Histogram(std::array::from_fn(|value| {
            counts.iter().map(|counts| counts[value]).sum()
        }))
    }
}

/// The number of registers that have each value.
struct Histogram([u16; 1 << REGISTER_BITS]);

impl Histogram {
    /// Returns the histogram in the note of `string`, or `None` if it has none.
    fn of(string: &OpenString<'_>) -> Option<Histogram> {
        let mut counts = [0; 1 << REGISTER_BITS];
        for (count, bytes) in counts.iter_mut().zip(string.note().as_chunks().0) {
            *count = u16::from_le_bytes(*bytes);
        }
        // An import may have stored any note, and the estimate converges only for a true histogram.
        let registers: usize = counts.iter().copied().map(usize::from).sum();
        (registers == REGISTERS).then_some(Histogram(counts))
    }

    /// Makes the histogram the note of `string`, without the zeros at its end.
    fn store(&self, string: &mut OpenString<'_>) {
        let used = self
            .0
            .iter()
            .rposition(|count| *count > 0)
            .map_or(0, |last| last + 1);
        string.set_note(self.0.map(u16::to_le_bytes)[..used].as_flattened());
    }

    fn estimate(&self) -> u64 {
        let histogram = self.0.map(f64::from);
        let registers = REGISTERS as f64;
        let saturated = registers * tau(1.0 - histogram[RANK_BITS + 1] / registers);
        let used = histogram[1..=RANK_BITS]
            .iter()
            .rfold(saturated, |sum, count| (sum + count) / 2.0);
        let sum = used + registers * sigma(histogram[0] / registers);
        (std::f64::consts::LOG2_E / 2.0 * registers * registers / sum).round() as u64
    }
}

/// Returns the four registers in three bytes as one number, with the first register in its lowest bits.
fn group_of([low, middle, high]: [u8; 3]) -> u32 {
    u32::from_le_bytes([low, middle, high, 0])
}

/// Returns Ertl's correction for the share `x` of registers that are zero: `x + Σ x^(2^k) · 2^(k-1)`.
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let powers = std::iter::successors(Some((x * x, 1.0)), |(power, weight)| {
        Some((power * power, weight * 2.0))
    });
    converge(x, powers.map(|(power, weight)| power * weight))
}

/// Returns Ertl's correction for the share `x` of registers that are not saturated:
/// `(1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3`.
fn tau(x: f64) -> f64 {
    if x == 0.0 {
        return 0.0;
    }
    let roots = std::iter::successors(Some((x.sqrt(), 0.5)), |(root, weight)| {
        Some((root.sqrt(), weight / 2.0))
    });
    converge(
        1.0 - x,
        roots.map(|(root, weight)| -(1.0 - root) * (1.0 - root) * weight),
    ) / 3.0
}

/// Adds `terms` to `sum` until one is too small to change it, and returns the sum.
fn converge(mut sum: f64, terms: impl Iterator<Item = f64>) -> f64 {
    for term in terms {
        if sum + term == sum {
            break;
        }
        sum += term;
    }
    sum
}

/// Returns the MurmurHash64A of `bytes`, which are read as little-endian words on every machine.
fn murmur_hash(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = HASH_SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(multiply(fold(hash)))
}
