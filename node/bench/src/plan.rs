//! Generates the benchmark's operations, keys and values. The same seed gives the same sequence.

use super::distribution::{Distribution, Random, scramble};
use super::operation::{Mix, Operation};
use super::records::Records;
use super::temporary::TemporaryKeys;
use super::value;
use super::workload::{KEY_DIGITS, SCAN_RECORDS_MAX, Workload, put_record_key, scan_end};
use clap::ValueEnum;
use std::rc::Rc;
use std::time::Duration;

/// The protocol that the benchmark uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Api {
    /// The native protocol over QUIC.
    #[default]
    Native,
    /// The Redis protocol over TCP.
    Resp,
}

/// The parameters of the benchmark load, excluding the connections.
#[derive(Clone, Debug)]
pub struct Plan {
    pub api: Api,
    pub workload: Option<Workload>,
    pub mix: Mix,
    pub distribution: Distribution,
    pub clients: usize,
    pub rate: Option<u64>,
    pub keys: u64,
    /// The start of every key. It is empty without a workload.
    pub prefix: String,
    /// The keys to delete after the run, or `None` if they stay.
    pub temporary: Option<Rc<TemporaryKeys>>,
    pub value_size: usize,
    pub duration: Duration,
    pub warmup: Duration,
    pub seed: u64,
    /// Whether every value that is read is checked. It needs a workload.
    pub verifies: bool,
}

impl Plan {
    /// Returns the size of this many keys and their values.
    pub fn data_bytes(&self, keys: u64) -> u64 {
        let key_bytes = self
            .workload
            .map_or(KEY_BYTES, |_| self.prefix.len() + KEY_DIGITS);
        let suffix_bytes = self.temporary.as_ref().map_or(0, |keys| keys.suffix.len());
        keys.saturating_mul(self.value_size.saturating_add(key_bytes + suffix_bytes) as u64)
    }

    /// Appends the key with this `number` to `out`.
    pub(crate) fn put_key(&self, number: u64, out: &mut Vec<u8>) {
        match self.workload {
            Some(_) => put_record_key(&self.prefix, number, out),
            None => out.extend_from_slice(&key(number)),
        }
        if let Some(keys) = &self.temporary {
            out.extend_from_slice(keys.suffix.as_bytes());
        }
    }
}

/// One operation with its arguments.
pub(crate) struct Request<'a> {
    pub operation: Operation,
    /// The number of the key.
    pub number: u64,
    pub key: &'a [u8],
    /// The value to write, if the operation writes.
    pub value: &'a [u8],
    /// The most records to read, if the operation is a scan.
    pub limit: u64,
    /// The key at which a scan stops.
    pub(crate) end: &'a [u8],
    /// The size that the values must have, if they are to be checked.
    pub(crate) verified_size: Option<usize>,
}

/// Generates the sequence of requests for one benchmark client.
pub(crate) struct Requests<'a> {
    plan: &'a Plan,
    random: Random,
    key: Vec<u8>,
    value: Vec<u8>,
    end: Vec<u8>,
}

/// The length of a key without a workload: four hexadecimal digits that spread the keys over the ranges,
/// followed by the key's number.
const KEY_BYTES: usize = 16;

impl<'a> Requests<'a> {
    pub(crate) fn new(plan: &'a Plan, client: usize) -> Requests<'a> {
        let mut random = Random(plan.seed ^ (client as u64 + 1).wrapping_mul(0xd1b5_4a32_d192_ed03));
        let value = match plan.workload {
            Some(_) => vec![0; plan.value_size],
            None => (0..plan.value_size)
                .map(|_| (random.next() >> 56) as u8)
                .collect(),
        };
        Requests {
            plan,
            random,
            key: Vec::new(),
            value,
            end: scan_end(&plan.prefix),
        }
    }

    /// Returns a generator for [`Requests::first`], whose values differ from those of the clients.
    pub(crate) fn for_fill(plan: &'a Plan, writer: usize) -> Requests<'a> {
        let mut requests = Requests::new(plan, writer);
        requests.random.0 = scramble(requests.random.0);
        requests
    }

    /// Returns the next request. The caller must report the outcome of an insert to `records`.
    pub(crate) fn next(&mut self, records: &mut Records) -> Request<'_> {
        let plan = self.plan;
        let operation = plan.mix.choose(self.random.next() >> 16);
        let number = match operation {
            Operation::Insert => records.begin_insert(),
            _ => plan
                .distribution
                .choose(&mut self.random, plan.keys, records.existing()),
        };
        self.set_key(number);
        let mut limit = 1;
        match operation {
            Operation::Read => {}
            Operation::Scan => limit += self.random.next() % SCAN_RECORDS_MAX,
            _ => self.refresh_value(),
        }
        Request {
            operation,
            number,
            key: &self.key,
            value: &self.value,
            limit,
            end: &self.end,
            verified_size: plan.verifies.then_some(plan.value_size),
        }
    }

    /// Returns the key and value with which the prefill or the load phase writes key `number`.
    pub(crate) fn first(&mut self, number: u64) -> (&[u8], &[u8]) {
        self.set_key(number);
        self.refresh_value();
        (&self.key, &self.value)
    }

    fn set_key(&mut self, number: u64) {
        self.key.clear();
        self.plan.put_key(number, &mut self.key);
        if let Some(keys) = &self.plan.temporary {
            keys.note(number);
        }
    }

    /// Randomizes the value. A workload changes all bytes, so that the stored data does not compress. Other
    /// loads change the first eight, at a cost that is independent of the size.
    fn refresh_value(&mut self) {
        if self.plan.workload.is_some() {
            return value::generate(&self.key, self.random.next(), &mut self.value);
        }
        let length = self.value.len().min(8);
        self.random.fill(&mut self.value[..length]);
    }
}

/// Returns the key for `number`. Consecutive numbers get different prefixes, so that keys are spread evenly
/// over all prefixes.
fn key(number: u64) -> [u8; KEY_BYTES] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let spread = |number: u64| number.wrapping_mul(167) & 0xff;
    let prefix = spread(number) << 8 | spread(number >> 8);
    let mut key = [b'0'; KEY_BYTES];
    for (at, digit) in key[..4].iter_mut().enumerate() {
        *digit = DIGITS[(prefix >> (12 - 4 * at) & 15) as usize];
    }
    let mut rest = number;
    for digit in key[4..].iter_mut().rev() {
        *digit = DIGITS[(rest & 15) as usize];
        rest >>= 4;
    }
    key
}

/// Small plans for tests.
#[cfg(any(test, feature = "testing"))]
pub mod samples {
    use super::*;

    pub fn plan(mix: &str) -> Plan {
        Plan {
            api: Api::Native,
            workload: None,
            mix: Mix::parse(mix).expect("a mix"),
            distribution: Distribution::Uniform,
            clients: 2,
            rate: None,
            keys: 512,
            prefix: String::new(),
            temporary: None,
            value_size: 64,
            duration: Duration::from_secs(1),
            warmup: Duration::ZERO,
            seed: 1,
            verifies: false,
        }
    }

    pub fn workload(workload: Workload) -> Plan {
        Plan {
            workload: Some(workload),
            mix: workload.mix(),
            distribution: workload.distribution(),
            prefix: "ycsb:".to_string(),
            ..plan("put=1")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::samples::{plan, workload};
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    /// Passes the first `count` requests of a client to `visit`. Every insert succeeds.
    fn each_request(plan: &Plan, count: usize, mut visit: impl FnMut(&Request<'_>)) {
        let mut requests = Requests::new(plan, 0);
        let mut records = Records::new(plan.keys);
        for _ in 0..count {
            let request = requests.next(&mut records);
            if request.operation == Operation::Insert {
                records.end_insert(request.number, true);
            }
            visit(&request);
        }
    }

    #[test]
    fn workloads_have_the_proportions_and_distributions_of_ycsb() {
        for (name, expected) in [
            (Workload::A, "zipfian read=50 update=50"),
            (Workload::B, "zipfian read=95 update=5"),
            (Workload::C, "zipfian read=100"),
            (Workload::D, "latest read=95 insert=5"),
            (Workload::E, "zipfian scan=95 insert=5"),
            (Workload::F, "zipfian read=50 rmw=50"),
        ] {
            let plan = workload(name);
            let mut counts = BTreeMap::new();
            each_request(&plan, 50_000, |request| {
                *counts.entry(request.operation).or_insert(0) += 1
            });
            let mut found = plan.distribution.name().to_string();
            for (operation, count) in counts {
                found += &format!(" {}={}", operation.name(), (count + 250) / 500);
            }
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn workload_d_inserts_new_records_and_mostly_reads_recent_ones() {
        let mut existing = 512;
        let mut recent = 0;
        each_request(&workload(Workload::D), 10_000, |request| {
            if request.operation == Operation::Insert {
                assert_eq!(request.number, existing);
                existing += 1;
            } else {
                assert!(request.number < existing);
                recent += usize::from(existing - request.number <= 50);
            }
        });
        assert!((5_500..6_500).contains(&recent), "{recent}");
    }

    #[test]
    fn scans_have_uniform_lengths_from_1_to_100() {
        let mut counts = BTreeMap::new();
        each_request(&workload(Workload::E), 21_000, |request| {
            if request.operation == Operation::Scan {
                *counts.entry(request.limit).or_insert(0) += 1;
            }
        });
        assert!(counts.keys().copied().eq(1..=100));
        assert!(
            counts.values().all(|count| (140..260).contains(count)),
            "{counts:?}"
        );
    }

    #[test]
    fn the_values_of_a_workload_repeat_no_bytes() {
        let plan = Plan {
            value_size: 1005,
            ..workload(Workload::A)
        };
        let mut seen = BTreeSet::new();
        let mut add = |value: &[u8]| {
            assert_eq!(value.len(), 1005);
            assert!(value.chunks(8).all(|word| seen.insert(word.to_vec())));
        };
        for mut requests in [0, 1].map(|writer| Requests::for_fill(&plan, writer)) {
            (0..20).for_each(|number| add(requests.first(number).1));
        }
        each_request(&plan, 40, |request| {
            if request.operation == Operation::Update {
                add(request.value);
            }
        });
    }

    #[test]
    fn keys_are_spread_evenly_over_the_prefixes() {
        let mut counts = BTreeMap::new();
        for number in 0..512 {
            let key = key(number);
            assert!(key.iter().all(u8::is_ascii_hexdigit));
            *counts.entry(key[..2].to_vec()).or_insert(0) += 1;
        }
        assert_eq!(counts.len(), 256);
        assert!(counts.values().all(|count| *count == 2));
        assert_eq!(&key(0x1f)[2..], b"0000000000001f");
        let finer: BTreeSet<_> = (0..100_000).map(|number| key(number)[..4].to_vec()).collect();
        assert_eq!(finer.len(), 1 << 16, "every four-digit prefix has a key, too");
    }

    #[test]
    fn mixes_keep_their_proportion() {
        let plan = plan("put=1,get=3");
        let mut puts = 0;
        each_request(&plan, 10_000, |request| {
            puts += usize::from(request.operation == Operation::Put)
        });
        assert!((2_300..2_700).contains(&puts), "{puts}");
        assert_eq!(plan.mix.to_string(), "put=1,get=3");
        assert_eq!(Mix::parse("get=7").expect("a mix").to_string(), "get");
    }

    #[test]
    fn requests_differ_between_clients_and_are_reproducible() {
        let plan = plan("put=1");
        let ask = |client| {
            let mut requests = Requests::new(&plan, client);
            (0..9)
                .map(|_| requests.next(&mut Records::new(512)).key.to_vec())
                .collect::<Vec<_>>()
        };
        assert_eq!(ask(0), ask(0));
        assert_ne!(ask(0), ask(1));
    }
}
