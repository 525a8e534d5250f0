//! Generates histories that are linearizable by construction, to test the checker.
//!
//! Each operation takes effect at one instant between its call and its answer, on one value and one version
//! counter. The generator does not use the checker's model.

use super::operation::{Answer, Ask, Expect, Operation, Outcome, Seen};
use crate::rng::Rng;

/// The parameters of a generated history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    /// The number of keys. Each has its own clients.
    pub(super) keys: u64,
    /// The number of clients per key. Each has one operation in flight, unless it pipelines.
    pub(super) clients: u32,
    /// The number of operations per client.
    pub(super) operations: u32,
    /// Whether to generate only gets and puts of unique values.
    pub(super) only_registers: bool,
    /// The share of operations, in permille, that are never answered.
    pub(super) unknown: u64,
    /// The share of gets, in permille, whose answer includes a version.
    pub(super) versions: u64,
    /// The share of operations, in permille, that do not wait for the previous answer.
    pub(super) pipelined: u64,
}

/// Generates a history of this shape.
pub(super) fn drawn(rng: &mut Rng, shape: &Shape) -> Vec<Operation> {
    (0..shape.keys).flat_map(|key| of_key(rng, shape, key)).collect()
}

/// The timing of an operation whose outcome has not been computed yet.
struct Plan {
    client: u32,
    called: u64,
    /// The time at which the operation takes effect.
    happens: u64,
    /// The time of the answer, or `None` if there is none.
    answered: Option<u64>,
}

fn of_key(rng: &mut Rng, shape: &Shape, key: u64) -> Vec<Operation> {
    let mut plans: Vec<Plan> = (0..shape.clients)
        .flat_map(|client| plans_of(rng, shape, client))
        .collect();
    plans.sort_by_key(|plan| plan.happens);
    let mut register = Register::default();
    let mut operations = Vec::new();
    for (number, plan) in plans.iter().enumerate() {
        let unique = i64::try_from(number).expect("few operations a key") + 1;
        let ask = draw(rng, shape, &register, unique);
        let happens = plan.answered.is_some() || rng.chance(600);
        let answer = happens.then(|| register.perform(ask, rng.chance(shape.versions)));
        register.version += rng.below(3);
        let outcome = match (plan.answered, answer) {
            (Some(at), Some(answer)) => Outcome::Answered(at, answer),
            _ => Outcome::Unknown,
        };
        let client = plan.client;
        let called = plan.called;
        operations.push(Operation {
            client,
            key,
            called,
            ask,
            outcome,
        });
    }
    operations
}

fn plans_of(rng: &mut Rng, shape: &Shape, client: u32) -> Vec<Plan> {
    // The times at which the last answered operation was called, took effect and was answered.
    let mut last = (0, 0, 1);
    let mut plan = |number: u32| {
        let is_pipelined = shape.pipelined > 0 && rng.chance(shape.pipelined);
        let from = if is_pipelined { last.0 + 1 } else { last.2 };
        let called = from + rng.around(20);
        let happens = called.max(last.1 + 1) + rng.around(20);
        if rng.chance(shape.unknown) {
            // The client does not wait for an operation of unknown outcome, so it is recorded under a
            // separate client number. The client's later operations then need not follow it.
            let happens = happens + rng.below(200);
            let client = client + (number + 1) * 1000;
            last.2 = last.2.max(called);
            return Plan {
                client,
                called,
                happens,
                answered: None,
            };
        }
        let answered = last.2.max(happens) + rng.around(20);
        last = (called, happens, answered);
        Plan {
            client,
            called,
            happens,
            answered: Some(answered),
        }
    };
    (0..shape.operations).map(&mut plan).collect()
}

fn draw(rng: &mut Rng, shape: &Shape, register: &Register, unique: i64) -> Ask {
    if shape.only_registers {
        return if rng.chance(500) {
            Ask::Get
        } else {
            Ask::Put(unique)
        };
    }
    // Sometimes reuse a value, because values need not be unique.
    let value = if rng.chance(150) {
        rng.between(1, 3).cast_signed()
    } else {
        unique
    };
    match rng.below(100) {
        0..35 => Ask::Get,
        35..55 => Ask::Put(value),
        55..63 => Ask::PutIfAbsent(value),
        63..70 => Ask::PutIfPresent(value),
        70..80 => Ask::Add(1),
        80..88 => Ask::Delete,
        _ => {
            let expect = match rng.below(6) {
                0 => Expect::Absent,
                1 => Expect::Present,
                2 => Expect::Value(register.value.unwrap_or(1)),
                3 => Expect::Value(rng.between(1, 3).cast_signed()),
                4 => Expect::Version(register.version),
                _ => Expect::Version(register.written),
            };
            Ask::Cas(expect, rng.chance(800).then_some(value))
        }
    }
}

/// The true state of the key.
#[derive(Default)]
struct Register {
    value: Option<i64>,
    /// The version counter, which writes to other keys also advance.
    version: u64,
    /// The counter's value at the last write to the key.
    written: u64,
}

impl Register {
    fn write(&mut self, value: Option<i64>) {
        self.version += 1;
        self.written = self.version;
        self.value = value;
    }

    fn write_if(&mut self, holds: bool, value: i64) -> Answer {
        if holds {
            self.write(Some(value));
        }
        Answer::Written(holds)
    }

    fn perform(&mut self, ask: Ask, tells_version: bool) -> Answer {
        match ask {
            Ask::Get => {
                let version = tells_version.then_some(self.written);
                Answer::Found(self.value.map(|value| Seen { value, version }))
            }
            Ask::Put(value) => {
                self.write(Some(value));
                Answer::Done
            }
            Ask::PutIfAbsent(value) => self.write_if(self.value.is_none(), value),
            Ask::PutIfPresent(value) => self.write_if(self.value.is_some(), value),
            Ask::Add(delta) => {
                let sum = self.value.unwrap_or(0) + delta;
                self.write(Some(sum));
                Answer::Sum(sum)
            }
            Ask::Delete => {
                let existed = self.value.is_some();
                if existed {
                    self.write(None);
                }
                Answer::Deleted(existed)
            }
            Ask::Cas(expect, value) => self.cas(expect, value),
        }
    }

    fn cas(&mut self, expect: Expect, value: Option<i64>) -> Answer {
        let holds = match expect {
            Expect::Absent => self.value.is_none(),
            Expect::Present => self.value.is_some(),
            Expect::Value(value) => self.value == Some(value),
            Expect::Version(version) => self.value.is_some() && self.written == version,
        };
        if !holds {
            return Answer::Mismatch(self.value.map(|_| self.written));
        }
        if value.is_some() || self.value.is_some() {
            self.write(value);
        }
        Answer::Swapped(self.version)
    }
}
