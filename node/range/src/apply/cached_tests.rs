//! Tests the state machine on a real store with a cold cache. The tests run the store's background steps
//! themselves.

use super::testing::{GROUP, KEYS, LARGE_BYTES, UncachedGroup, entries, name, put};
use super::*;
use crate::audit;
use flotilla_kv::{Command, Condition, KeyCommand, Lifetime, MultiGet, Query, Scan, Slice, StringCommand};
use multiraft::internal::Loads as _;
use store_redb::testing::memtable_operations;

impl UncachedGroup {
    /// Returns all rows of the group, including its counters.
    fn rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        self.machine.state.scan(GROUP, &[], None, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            std::ops::ControlFlow::Continue(())
        });
        rows
    }

    /// Repeats `attempt` after its loads until it succeeds. Returns its result and the number of rounds that missed.
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Machine) -> Result<T, LoadId>) -> (T, u8) {
        for round in 0..internal::limits::LOAD_ROUNDS_MAX {
            match attempt(&mut self.machine) {
                Ok(result) => return (result, round),
                Err(load) => {
                    assert!(self.machine.loaded() < load);
                    while self.store.load_once() {}
                    assert!(self.machine.loaded() >= load);
                }
            }
        }
        panic!("it never finds its rows");
    }

    /// Prepares and applies commands, and checks that applying reads nothing from the disk. Returns the
    /// number of attempts to prepare them that missed the cache.
    fn apply(&mut self, commands: impl IntoIterator<Item = Bytes>) -> u8 {
        let entries = entries(KEYS as u64 + 2, commands);
        let ((), rounds) = self.retry(|machine| machine.prepare(GROUP, &entries));
        let before = self.store.run_stats();
        self.machine.apply(GROUP, &entries, &mut Vec::new());
        assert_eq!(self.store.run_stats().cache_bytes, before.cache_bytes);
        rounds
    }
}

#[test]
fn one_round_loads_all_keys_of_a_batch_and_a_set_loads_no_large_value() {
    let mut cold = UncachedGroup::new();
    let puts = (0..KEYS).map(|number| put(&name(number), 1));
    assert_eq!(cold.apply(puts.chain([put("large", 1)])), 1);
    assert!(cold.store.run_stats().cache_bytes < LARGE_BYTES as u64);
}

#[test]
fn entries_are_applied_without_preparing_them_up_to_the_first_one_that_misses_the_cache() {
    let mut cold = UncachedGroup::new();
    cold.apply([put("key 000", 1)]);
    // This loads the block with the row of the large value, which the page cache could otherwise provide without a miss.
    cold.retry(|machine| machine.prepare(GROUP, &entries(KEYS as u64 + 3, [put("large", 1)])));
    let take = StringCommand::Take { key: Slice(b"large") }.encode();
    let entries = entries(KEYS as u64 + 3, [put("key 000", 2), take, put("key 000", 3)]);
    let mut answers = Vec::new();
    let cached_bytes = cold.store.run_stats().cache_bytes;
    cold.machine.try_apply(GROUP, &entries, &mut answers);
    assert_eq!(
        (answers.len(), cold.store.run_stats().cache_bytes),
        (1, cached_bytes)
    );
    cold.retry(|machine| machine.prepare(GROUP, &entries[1..]));
    cold.machine.try_apply(GROUP, &entries[1..], &mut answers);
    assert_eq!(answers.len(), 3);
    assert_eq!(
        answers[1],
        kv::Answer::Value(vec![7; LARGE_BYTES].into()).encode()
    );
}

#[test]
fn a_put_writes_the_memtable_once_and_does_not_look_up_the_counters() {
    let mut group = UncachedGroup::new();
    let log = entries(KEYS as u64 + 2, vec![put("key 000", 8); 21]);
    let (first, rest) = log.split_at(1);
    let (blocking, cached) = rest.split_at(10);
    group.machine.apply(GROUP, first, &mut Vec::new());
    let before = memtable_operations();
    for batch in blocking.chunks(1) {
        group.machine.apply(GROUP, batch, &mut Vec::new());
    }
    assert_eq!(memtable_operations() - before, 10);
    for batch in cached.chunks(1) {
        assert_eq!(group.machine.apply_prefix(GROUP, batch, &mut Vec::new()), Ok(()));
    }
    assert_eq!(memtable_operations() - before, 10 + 10);
    let state = &mut group.machine.state;
    let counters = kv::state::Counters::load(&Rows { state, group: GROUP });
    assert_eq!(counters.version, log[20].id.index.0);
}

#[test]
fn a_put_that_misses_the_cache_has_no_effect_until_its_retry() {
    let mut cold = UncachedGroup::new();
    let mut direct = UncachedGroup::new();
    let log = entries(
        KEYS as u64 + 2,
        [put("key 100", 1), put("large", 1), put("new", 1)],
    );
    let mut expected = Vec::new();
    direct.machine.apply(GROUP, &log, &mut expected);
    let mut answers = Vec::new();
    cold.machine.try_apply(GROUP, &log, &mut answers);
    assert!(answers.is_empty());
    let row = kv::point_read::row_key(b"key 100");
    assert!(cold.machine.state.head(GROUP, &row).unwrap().length > 500);
    cold.retry(|machine| machine.prepare(GROUP, &log));
    cold.machine.try_apply(GROUP, &log, &mut answers);
    assert_eq!(answers, expected);
    assert_eq!(cold.rows(), direct.rows());
}

/// Returns the allocations with which a replica admits and applies one of the commands, in a batch whose rows are cached.
fn allocations(command: impl Fn(u64) -> Bytes) -> f64 {
    const BATCH: u64 = 512;
    let mut group = UncachedGroup::new();
    let commands: Vec<Bytes> = (0..2 * BATCH).map(command).collect();
    let entries = entries(KEYS as u64 + 2, commands.clone());
    let (first, second) = entries.split_at(BATCH as usize);
    let mut answers = Vec::with_capacity(entries.len());
    group.machine.apply(GROUP, first, &mut answers);
    group.retry(|machine| machine.prepare(GROUP, second));
    let counted = allocation_counter::measure(|| {
        for command in &commands[first.len()..] {
            group.machine.growth(command);
        }
        group.machine.try_apply(GROUP, second, &mut answers);
    });
    assert_eq!(answers.len(), entries.len());
    assert!(!answers.iter().any(|answer| kv::answer::is_failed(answer)));
    counted.count_total as f64 / BATCH as f64
}

#[test]
fn a_replica_makes_few_allocations_for_a_set_and_for_an_hset() {
    let set = allocations(|number| put(&name(number as usize % KEYS), 256));
    let hset = allocations(|number| {
        let field = number.to_be_bytes();
        let operation = kv::types::hash::HashOperation::Set(vec![(Slice(&field), Slice(&[7; 100]))]).into();
        let typed = Command::Typed(kv::Typed {
            keys: vec![Slice(b"hash")],
            seed: 0,
            operation,
            orders_whole_names: false,
        })
        .encode();
        let mark = kv::Mark {
            client: 1,
            number,
            expires: 9000,
        };
        Command::Once {
            mark,
            command: Slice(&typed),
        }
        .encode()
    });
    assert!(set < 1.5 && hset < 10.0, "SET makes {set} and HSET makes {hset}");
}

#[test]
fn large_values_and_the_scans_of_flushes_and_audits_are_loaded_before_they_are_applied() {
    let sum = audit::Step::Sum {
        audit: 0,
        from: Slice(b""),
        bytes: audit::PIECE_BYTES,
    };
    let take = Command::String(StringCommand::Take { key: Slice(b"large") });
    for command in [take.encode(), KeyCommand::Flush.encode(), sum.encode()] {
        assert!(UncachedGroup::new().apply([command]) > 0);
    }
}

#[test]
fn a_cold_query_is_answered_only_from_all_its_rows_and_counted_once() {
    let keys = vec![
        Slice(b"key 000"),
        Slice(b"key 199"),
        Slice(b"large"),
        Slice(b"none"),
    ];
    let scan = Query::Scan(Scan {
        examine: 1000,
        values: true,
        ..Scan::default()
    });
    let get = Query::Get { key: keys[2] };
    for query in [
        get.encode(),
        scan.encode(),
        MultiGet { keys, values: true }.encode(),
    ] {
        let mut cold = UncachedGroup::new();
        let (answer, rounds) = cold.retry(|machine| machine.try_query(GROUP, &query, Timestamp(1000)));
        assert!(rounds > 0);
        assert_eq!(cold.machine.groups[&GROUP].load.reads(), 1);
        assert_eq!(answer, cold.machine.query(GROUP, &query, Timestamp(1000)));
    }
}

#[test]
fn a_read_that_overtakes_entries_gets_the_answer_that_it_would_get_after_them() {
    let mut cold = UncachedGroup::new();
    let [hot, written, expiring, absent] = [&b"key 000"[..], b"key 199", b"expiring", b"none"].map(Slice);
    let set = Command::String(StringCommand::Set {
        key: expiring,
        value: hot,
        condition: Condition::Always,
        lifetime: Lifetime::After(500),
        get: false,
    });
    cold.apply([set.encode()]);
    let mut pending = entries(KEYS as u64 + 3, [put("key 199", 1), put("new", 1)]);
    pending[1].payload = Payload::Noop(Timestamp(2000));
    let keys = vec![hot, absent];
    let values = true;
    let overtaking = [
        Query::Get { key: hot }.encode(),
        Query::Get { key: absent }.encode(),
        Query::Length { key: Slice(b"large") }.encode(),
        Query::Exists { keys: keys.clone() }.encode(),
        MultiGet { keys, values }.encode(),
    ];
    let waiting = [
        Query::Get { key: written },
        Query::Get { key: expiring },
        Query::GetMany {
            keys: vec![hot, expiring],
        },
        Query::Expiry { key: hot },
        Query::Scan(Scan::default()),
        Query::Count,
    ];
    let mut ask = |query: &Bytes| {
        let unapplied = Unapplied::new(&pending);
        cold.retry(|machine| machine.try_query_ahead(GROUP, query, Timestamp(1000), unapplied))
            .0
    };
    for query in waiting {
        assert_eq!(ask(&query.encode()), None, "{query:?}");
    }
    let answers = overtaking.each_ref().map(|query| ask(query).unwrap());
    assert_eq!(cold.machine.groups[&GROUP].load.reads(), 5);
    cold.machine.apply(GROUP, &pending, &mut Vec::new());
    assert!(cold.machine.groups[&GROUP].pending.is_none());
    for (query, answer) in overtaking.iter().zip(answers) {
        assert_eq!(
            cold.machine.query(GROUP, query, Timestamp(1000)),
            Queried::Answer(answer)
        );
    }
}

#[test]
fn no_read_overtakes_an_entry_of_the_range() {
    let split = crate::split::Split {
        generation: 1,
        parts: Vec::new(),
    };
    let sum = audit::Step::Sum {
        audit: 0,
        from: Slice(b""),
        bytes: audit::PIECE_BYTES,
    };
    let get = Query::Get { key: Slice(b"none") }.encode();
    let mut cold = UncachedGroup::new();
    for entry in entries(KEYS as u64 + 2, [split.encode(), sum.encode()]) {
        let unapplied = Unapplied::new(std::slice::from_ref(&entry));
        let answer = cold
            .machine
            .try_query_ahead(GROUP, &get, Timestamp(1000), unapplied);
        assert_eq!(answer, Ok(None));
    }
}
