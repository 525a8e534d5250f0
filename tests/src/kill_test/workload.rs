//! The clients' requests, drawn from a seed.
//!
//! Only a few keys are in use at a time, so that clients contend for them. After a few hundred operations the
//! next generation of keys takes over, so that no history grows long. All keys are read again at the end.

use super::record::Record;
use flotilla_history::rng::Rng;
use flotilla_history::{Answer, Ask, Expect, NOT_A_VALUE, Operation, Outcome, Seen};
use std::collections::BTreeMap;
use std::ops::Range;

/// The number of keys in use at a time.
const KEYS: u64 = 7;
/// The number of operations per key before the next generation starts.
const OPERATIONS_PER_KEY: u64 = 200;

/// The number of keys in use at a time that are registers, which get only reads and puts of unique values.
/// They have the lowest key numbers.
const REGISTERS: u64 = 3;
/// The share of operations, in permille, that read a register that is no longer in use, or the cold data of
/// `STOCK`. Most of those keys are only on disk.
const LOOKS_BACK: u64 = 50;
/// The key generations of the stock, which is cold data: values of 32 KiB that are written once, before the
/// faults. Together they exceed a small cache.
const STOCK: Range<u64> = 1_000_000_000..1_000_000_000 + STOCK_LENGTH;
const STOCK_LENGTH: u64 = 100;
/// The share of requests, in permille, that are pipelines of several operations.
const PIPELINES: u64 = 100;
/// The number of operations that one of unknown outcome counts as, towards `OPERATIONS_PER_KEY`. Such an
/// operation stays open forever and can make the linearizability check expensive, so its key is retired
/// sooner.
const UNKNOWN_WEIGHT: u64 = 40;
/// The replacement for `UNKNOWN_WEIGHT` on register keys. It is lower because their values are unique and
/// their writes unconditional, which keeps the check cheap.
const UNKNOWN_WEIGHT_OF_REGISTERS: u64 = 4;

/// The kinds of operation that a key receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// Unique puts and gets.
    Register,
    /// Puts and gets, as well as conditional writes and deletes.
    Conditional,
    /// Increments and gets. A duplicated or lost increment shows in every later answer.
    Counter,
    /// A register that consists of several keys with one `{tag}`, which are written and read together. Its
    /// keys have the highest numbers, so that native clients, which cannot use it, can leave them out.
    Tagged,
}

fn class_of(key: u64) -> Class {
    match key % KEYS {
        0..REGISTERS => Class::Register,
        3 => Class::Conditional,
        4 | 5 => Class::Counter,
        _ => Class::Tagged,
    }
}

/// Returns how much this operation counts towards retiring its key.
pub(super) fn weight(operation: &Operation) -> u64 {
    match (operation.is_unknown(), class_of(operation.key)) {
        (false, _) => 1,
        (true, Class::Register | Class::Tagged) => UNKNOWN_WEIGHT_OF_REGISTERS,
        (true, _) => UNKNOWN_WEIGHT,
    }
}

/// Returns the generation of keys that is in use now.
fn generation(record: &Record) -> u64 {
    record.issued() / (KEYS * OPERATIONS_PER_KEY)
}

/// Returns one of the keys that are in use now.
pub(super) fn key_in_use(record: &Record, rng: &mut Rng) -> u64 {
    generation(record) * KEYS + rng.below(KEYS)
}

/// Returns the requests that write the cold data of `STOCK`.
pub(super) fn stock() -> Vec<(u64, Ask)> {
    let keys = STOCK.flat_map(|generation| (0..REGISTERS).map(move |place| generation * KEYS + place));
    // Numbers of the form 256n + 252 give the longest values (see `value_bytes`).
    keys.zip(1..)
        .map(|(key, number)| (key, Ask::Put(number * 256 + 252)))
        .collect()
}

/// Returns the name of a key, or the tag that its parts share. The leading digits spread untagged keys over
/// all ranges.
pub(super) fn key_name(key: u64) -> String {
    let name = format!("{:02x}:key-{key}", Rng::new(key).below(256));
    match class_of(key) {
        Class::Tagged => format!("{{{name}}}"),
        _ => name,
    }
}

/// Returns the names of a tagged key's parts, or `None` for any other key.
pub(super) fn parts(key: u64) -> Option<[String; 3]> {
    let tag = key_name(key);
    (class_of(key) == Class::Tagged).then(|| ["a", "b", "c"].map(|part| format!("{tag}{part}")))
}

/// Encodes a value. Counters are plain numbers, and other values have a tail that reveals corruption.
pub(super) fn value_bytes(key: u64, value: i64) -> Vec<u8> {
    match class_of(key) {
        Class::Counter => value.to_string().into_bytes(),
        Class::Register | Class::Conditional | Class::Tagged => {
            let tail = usize::try_from(value.rem_euclid(256)).expect("below 256");
            // One value in four has up to 32 KiB, so that the data exceeds the caches and memtables.
            let tail = if value % 4 == 0 { tail * 128 } else { tail };
            // The tail is random text, because the store would compress a repeated letter to almost nothing.
            let mut bytes = format!("{value}:").into_bytes();
            let mut rng = Rng::new(value.cast_unsigned());
            let length = bytes.len() + tail;
            while bytes.len() < length {
                bytes.extend(rng.next().to_le_bytes().map(|byte| b'0' + byte % 64));
            }
            bytes.truncate(length);
            bytes
        }
    }
}

/// Decodes a value. Returns `NOT_A_VALUE` if `value_bytes` did not produce these bytes.
pub(super) fn value_of(key: u64, bytes: &[u8]) -> i64 {
    let number = || std::str::from_utf8(bytes).ok()?.split(':').next()?.parse().ok();
    let whole = |value: &i64| value_bytes(key, *value) == bytes;
    number().filter(whole).unwrap_or(NOT_A_VALUE)
}

/// The set of operations that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// The operations of the native protocol, including versions and compare-and-set.
    Native,
    /// The operations of Redis, including SET NX, SET XX and INCR.
    Redis,
    /// Only gets, all of the register key with this index among the keys in use.
    Watcher(u64),
    /// Only puts of unique values, all to the register key with this index among the keys in use.
    Hasty(u64),
}

/// One client's stream of operations.
#[derive(Debug)]
pub(super) struct Draws {
    pub(super) client: u32,
    rng: Rng,
    part: Part,
    written: i64,
    /// The value and version that this client last saw for each key, for compare-and-set.
    seen: BTreeMap<u64, Seen>,
}

impl Draws {
    pub(super) fn new(seed: u64, client: u32, part: Part) -> Draws {
        Draws {
            client,
            rng: Rng::new(seed).fork(&format!("client {client}")),
            part,
            written: 0,
            seen: BTreeMap::new(),
        }
    }

    /// Draws the key and the request of the next operation.
    pub(super) fn draw(&mut self, record: &Record) -> (u64, Ask) {
        let place = match self.part {
            Part::Watcher(place) | Part::Hasty(place) => place,
            Part::Native => self.rng.below(KEYS - 1),
            Part::Redis => self.rng.below(KEYS),
        };
        let generation = generation(record);
        if matches!(self.part, Part::Native | Part::Redis) && generation > 0 && self.rng.chance(LOOKS_BACK) {
            let generations = [
                self.rng.below(generation),
                STOCK.start + self.rng.below(STOCK_LENGTH),
            ];
            let key = self.rng.pick(&generations) * KEYS + self.rng.below(REGISTERS);
            return (key, Ask::Get);
        }
        let key = generation * KEYS + place;
        let ask = match (class_of(key), self.part) {
            (_, Part::Watcher(_)) => Ask::Get,
            (_, Part::Hasty(_)) => self.put(),
            (Class::Register | Class::Tagged, _) => self.one_of([Draws::put, Draws::get]),
            (Class::Counter, Part::Native) => Ask::Get,
            (Class::Counter, Part::Redis) => self.one_of([Draws::add, Draws::add, Draws::get]),
            (Class::Conditional, Part::Redis) => self.one_of([
                Draws::get,
                Draws::get,
                Draws::put,
                Draws::put_if_absent,
                Draws::put_if_present,
                Draws::delete,
            ]),
            (Class::Conditional, Part::Native) if self.rng.chance(500) => self.cas(key),
            (Class::Conditional, Part::Native) => {
                self.one_of([Draws::get, Draws::get, Draws::put, Draws::delete])
            }
        };
        (key, ask)
    }

    /// Draws the next operations to send together. Usually there is only one.
    pub(super) fn draw_pipeline(&mut self, record: &Record) -> Vec<(u64, Ask)> {
        let length = if self.part == Part::Redis && self.rng.chance(PIPELINES) {
            self.rng.between(2, 6)
        } else {
            1
        };
        (0..length).map(|_| self.draw(record)).collect()
    }

    /// Remembers the result of a read, for the condition of the next compare-and-set.
    pub(super) fn learn(&mut self, operation: &Operation) {
        if let Outcome::Answered(_, Answer::Found(Some(seen))) = operation.outcome {
            self.seen.insert(operation.key, seen);
            if self.seen.len() > 64 {
                self.seen.pop_first();
            }
        }
    }

    /// Draws the pause before the next operation, in microseconds, with an average of `mean`.
    pub(super) fn pause_us(&mut self, mean: u64) -> u64 {
        self.rng.around(mean)
    }

    fn one_of<const N: usize>(&mut self, choices: [fn(&mut Draws) -> Ask; N]) -> Ask {
        self.rng.pick(&choices)(self)
    }

    /// Returns a value that no client will ever write again.
    fn unique(&mut self) -> i64 {
        self.written += 1;
        i64::from(self.client) * 1_000_000_000 + self.written
    }

    fn get(&mut self) -> Ask {
        Ask::Get
    }

    fn put(&mut self) -> Ask {
        Ask::Put(self.unique())
    }

    fn put_if_absent(&mut self) -> Ask {
        Ask::PutIfAbsent(self.unique())
    }

    fn put_if_present(&mut self) -> Ask {
        Ask::PutIfPresent(self.unique())
    }

    fn add(&mut self) -> Ask {
        Ask::Add(1)
    }

    fn delete(&mut self) -> Ask {
        Ask::Delete
    }

    fn cas(&mut self, key: u64) -> Ask {
        let expect = match (self.rng.below(4), self.seen.get(&key)) {
            (0, _) => Expect::Absent,
            (1, Some(seen)) => Expect::Value(seen.value),
            (
                2,
                Some(Seen {
                    version: Some(version),
                    ..
                }),
            ) => Expect::Version(*version),
            _ => Expect::Present,
        };
        Ask::Cas(expect, self.rng.chance(800).then(|| self.unique()))
    }
}
