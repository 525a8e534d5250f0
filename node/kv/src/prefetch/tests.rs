//! Tests that a prefetch reads exactly the rows that applying reads, and loads whole values only where
//! applying does.

use super::*;
use crate::keyspace::state::{Visit, VisitHeads};
use crate::limits::SWEEP_EVERY;
use crate::txn::Place;
use crate::txn::flush::FlushRequest;
use crate::txn::protocol::Attempt;
use crate::{
    Applier, BitOperation, Condition, Expect, ExpireCondition, InheritedState, Lifetime, Operation, Scan,
    Step, StringCommand,
};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A `State` that records which rows are read: `true` if the whole row was read, and `false` if only its
/// start was.
#[derive(Clone, Default)]
struct RecordingState {
    rows: BTreeMap<Bytes, Bytes>,
    reads: RefCell<BTreeMap<Bytes, bool>>,
}

impl RecordingState {
    fn record(&self, key: &[u8], is_whole: bool) {
        *self
            .reads
            .borrow_mut()
            .entry(Bytes::copy_from_slice(key))
            .or_default() |= is_whole;
    }

    fn apply(&mut self, timestamp: u64, command: &Command<'_>) {
        let mut applier = Applier::begin(self);
        applier.command(Timestamp(timestamp), &command.encode());
        applier.finish();
    }

    /// Prefetches and then applies `command`, and asserts that both read the same rows. Returns those reads.
    fn compare(&self, timestamp: u64, command: &Command<'_>) -> BTreeMap<Bytes, bool> {
        let mut rows = self.clone();
        rows.reads.take();
        let mut prefetch = Prefetch::begin(&rows, Span::ALL);
        prefetch.timestamp(Timestamp(timestamp));
        prefetch.command(&command.encode());
        prefetch.finish();
        let mut prefetched = rows.reads.take();
        rows.apply(timestamp, command);
        let mut applied = rows.reads.take();
        // Only applying shows whether an absent key is created, and therefore needs its absence row.
        prefetched.retain(|row, _| applied.contains_key(row) || absence::key_in(row).is_none());
        // Ignore reads of rows that the command itself has created, because those are in memory and need no
        // prefetch.
        applied.retain(|row, _| {
            prefetched.contains_key(row) || self.rows.contains_key(row) || !rows.rows.contains_key(row)
        });
        assert_eq!(prefetched, applied, "{command:?}");
        prefetched
    }
}

impl State for RecordingState {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.record(key, true);
        self.rows.get(key).cloned()
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.rows.insert(key, value);
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        self.record(key, true);
        self.rows.replace(key, value)
    }

    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        self.record(key, false);
        self.rows.replace_head(key, value)
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    fn delete_intervals(&mut self, intervals: &[(Bytes, Bytes)]) {
        self.rows.delete_intervals(intervals);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.rows.scan(start, end, &mut |key, row| {
            self.record(key, true);
            visit(key, row)
        });
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.record(key, false);
        self.rows.head(key)
    }

    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        self.rows.scan_heads(start, end, &mut |key, head, length| {
            self.record(key, false);
            visit(key, head, length)
        });
    }
}

const A: Slice<'static> = Slice(b"a");
const B: Slice<'static> = Slice(b"b");
const ONE: Slice<'static> = Slice(b"1");

fn set(key: Slice<'_>, lifetime: Lifetime, get: bool) -> Command<'_> {
    Command::String(StringCommand::Set {
        key,
        value: ONE,
        condition: Condition::Always,
        lifetime,
        get,
    })
}

fn once(number: u64, command: &[u8]) -> Command<'_> {
    let mark = Mark {
        client: 1,
        number,
        expires: 3000,
    };
    Command::Once {
        mark,
        command: Slice(command),
    }
}

/// Returns a state with two keys that never expire, a key that expires at time 2000, and a stored
/// `Command::Once` answer that expires at time 3000.
fn filled() -> RecordingState {
    let mut rows = RecordingState::default();
    rows.apply(1000, &set(A, Lifetime::Forever, false));
    rows.apply(1000, &once(1, &set(B, Lifetime::Forever, false).encode()));
    rows.apply(1000, &set(Slice(b"c"), Lifetime::Until(2000), false));
    rows
}

#[test]
fn every_string_command_is_prefetched() {
    let key = A;
    let to = B;
    let value = ONE;
    let bytes_max = 100;
    let lifetime = Lifetime::After(5);
    let swap = |expect| {
        Command::String(StringCommand::CompareAndSet {
            key,
            expect,
            value: Some(value),
            lifetime,
        })
    };
    let commands = [
        Command::String(StringCommand::Put { key, value }),
        set(key, lifetime, false),
        set(key, lifetime, true),
        Command::String(StringCommand::Take { key }),
        Command::String(StringCommand::Touch { key, lifetime }),
        Command::String(StringCommand::PutMany {
            pairs: vec![(Slice(b"x"), ONE), (B, ONE)],
            absent: true,
        }),
        Command::String(StringCommand::Add { key, delta: 1 }),
        Command::String(StringCommand::AddFloat { key, delta: ONE }),
        Command::String(StringCommand::Append {
            key,
            value,
            bytes_max,
        }),
        Command::String(StringCommand::SetRange {
            key,
            offset: 1,
            value,
            bytes_max,
        }),
        swap(Expect::Present),
        swap(Expect::Value(ONE)),
        Command::String(StringCommand::Batch {
            operations: vec![Operation::Put(A, ONE), Operation::Delete(B)],
        }),
        Command::String(StringCommand::SetBit {
            key,
            offset: 1,
            bit: true,
            bytes_max,
        }),
        Command::String(StringCommand::Combine {
            operation: BitOperation::Or,
            to,
            keys: vec![A],
        }),
    ];
    for command in commands {
        filled().compare(1000, &command);
    }
}

#[test]
fn every_key_command_is_prefetched() {
    let key = A;
    let to = B;
    let lifetime = Lifetime::After(5);
    let commands = [
        Command::Key(KeyCommand::Delete { keys: vec![A, B] }),
        Command::Key(KeyCommand::Expire {
            key,
            lifetime,
            condition: ExpireCondition::default(),
        }),
        Command::Key(KeyCommand::Flush),
        Command::Key(KeyCommand::FlushSpan { start: B, end: None }),
        Command::Key(KeyCommand::Rename {
            key,
            to,
            absent: false,
        }),
        Command::Key(KeyCommand::Copy {
            key,
            to,
            replace: true,
        }),
    ];
    for command in commands {
        filled().compare(1000, &command);
    }
}

#[test]
fn a_set_reads_only_the_head_of_the_old_value() {
    for command in [
        Command::String(StringCommand::Put { key: A, value: ONE }),
        set(A, Lifetime::Keep, false),
    ] {
        assert!(!filled().compare(1000, &command)[&b"\x10a"[..]]);
    }
}

#[test]
fn steps_and_kept_answers_are_prefetched() {
    let take = StringCommand::Take { key: B }.encode();
    let scan = Scan {
        start: Slice(b"c"),
        examine: 5,
        values: true,
        ..Scan::default()
    };
    let length = Query::Length { key: A }.encode();
    let scan = Query::Scan(scan).encode();
    let steps = vec![
        Step::Write(Slice(&take)),
        Step::Read(Slice(&length)),
        Step::Read(Slice(&scan)),
    ];
    let watched = vec![Watched {
        key: Slice(b"x"),
        version: None,
    }];
    let exec = Command::Exec {
        watched,
        steps,
        bytes_max: 1000,
        is_pipeline: false,
    };
    for command in [exec, once(1, &take), once(2, &take), once(SWEEP_EVERY, &take)] {
        filled().compare(1000, &command);
    }
}

#[test]
fn purges_and_recounts_are_prefetched() {
    let mut rows = filled();
    let count = Command::String(StringCommand::Batch {
        operations: Vec::new(),
    });
    assert_eq!(rows.compare(1000, &count).len(), 1);
    assert_eq!(rows.compare(2000, &count).len(), 3);
    assert_eq!(rows.compare(3000, &count).len(), 4);
    InheritedState::of(&mut rows, Span::ALL, 1);
    assert_eq!(rows.compare(1000, &count).len(), 5);
}

#[test]
fn the_keys_that_a_cleanup_purges_are_prefetched() {
    let mut rows = RecordingState::default();
    for number in 0..2 * CLEANED_KEYS_MAX {
        rows.apply(1, &set(Slice(&number.to_be_bytes()), Lifetime::Until(100), false));
    }
    assert!(rows.compare(100, &Command::CleanUp).len() > 2 * CLEANED_KEYS_MAX);
}

#[test]
fn the_entries_of_a_flush_are_prefetched() {
    let attempt = Attempt {
        node: 1,
        incarnation: 1,
        number: 1,
    };
    let place = Place {
        group: 2,
        generation: 1,
    };
    let start = Slice(b"");
    let database = Some(1);
    let lock = RangeLock {
        attempt,
        home: start,
        start,
        end: None,
        scope: database.into(),
        as_home: None,
        waits: false,
    };
    let effects = FlushRequest {
        scope: database.into(),
        then: None,
    }
    .run(1)
    .unwrap();
    let resolve = Resolve {
        attempt,
        key: start,
        number: None,
        changes: effects.changes(Span::ALL),
    };
    let entries = [
        Message::LockRange(lock).encode(),
        Message::Resolve(resolve).encode(),
    ];
    let mut filled = RecordingState::default();
    for (database, count) in [(0, 10), (1, FLUSH_KEYS_MAX + 10), (2, COUNTED_KEYS_MAX)] {
        for number in 0..count {
            let name = number.to_string();
            let key = crate::database::key(database, name.as_bytes());
            filled.apply(1, &set(Slice(&key), Lifetime::Until(100), false));
        }
    }
    for batch_length in [1, 2] {
        let mut rows = filled.clone();
        let mut locks = Locks::default();
        for batch in entries.chunks(batch_length) {
            rows.reads.take();
            let mut prefetch = Prefetch::begin(&rows, Span::ALL);
            prefetch.locks(&locks);
            batch.iter().for_each(|entry| prefetch.command(entry));
            prefetch.finish();
            let prefetched = rows.reads.take();
            let mut applier = Applier::begin(&mut rows);
            for entry in batch {
                applier.command_with(&mut locks, place, Timestamp(1), entry);
            }
            applier.finish();
            let applied = rows.reads.take();
            let missed = applied.keys().filter(|row| !prefetched.contains_key(*row));
            assert_eq!(missed.count(), 0);
        }
        assert!(rows.rows.len() < filled.rows.len() - FLUSH_KEYS_MAX);
    }
}
