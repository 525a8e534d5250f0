//! Tests of flushes in one range: their locks, the rows that they leave, and what readers of feeds get.

use super::*;
use crate::limits::{COUNTED_KEYS_MAX, FLUSH_POINTS_MAX};
use crate::state::Counters;
use crate::txn::flush::FlushRequest;
use crate::txn::protocol::{RangeLock, Reply as LockReply, Resolve};
use crate::types::hash::HashOperation;
use crate::{Typed, database};

const ATTEMPT: Attempt = Attempt {
    node: 1,
    incarnation: 1,
    number: 2,
};

/// Returns a command that gives `key` so many fields that they are stored as member rows.
fn large_hash(key: &[u8]) -> Bytes {
    let fields: Vec<String> = (0..200).map(|number| format!("{number:040}")).collect();
    let pairs = fields
        .iter()
        .map(|field| (Slice(field.as_bytes()), Slice(b"value")));
    Command::Typed(Typed {
        keys: vec![Slice(key)],
        seed: 0,
        orders_whole_names: false,
        operation: HashOperation::Set(pairs.collect()).into(),
    })
    .encode()
}

impl Range {
    /// Writes `count` keys with a deadline and a large hash into `database`.
    fn fill(&mut self, database: u16, count: usize) {
        let set = |number: usize| {
            let key = database::key(database, number.to_string().as_bytes()).into_owned();
            let command = StringCommand::Set {
                key: Slice(&key),
                value: Slice(b"value"),
                condition: crate::Condition::Always,
                lifetime: Lifetime::After(5000),
                get: false,
            };
            command.encode()
        };
        self.apply_all(&Vec::from_iter((0..count).map(set)));
        self.apply(large_hash(&database::key(database, b"hash")));
    }

    fn lock_range(&mut self, database: Option<u16>) -> Bytes {
        let bounds = self.bounds.clone();
        let lock = RangeLock {
            attempt: ATTEMPT,
            home: Slice(b""),
            start: Slice(&bounds.start),
            end: bounds.end.as_deref().map(Slice),
            scope: database.into(),
            as_home: None,
            waits: false,
        };
        self.apply(Message::LockRange(lock).encode())
    }

    /// Commits the participant in the range that had these `bounds`.
    fn resolve(&mut self, bounds: &KeySpan, then: Option<&[u8]>) {
        let request = FlushRequest {
            scope: None.into(),
            then: then.map(Slice),
        };
        let effects = request.run(self.time).unwrap();
        let resolve = Resolve {
            attempt: ATTEMPT,
            key: Slice(&bounds.start),
            number: None,
            changes: effects.changes(bounds.as_span()),
        };
        self.apply(Message::Resolve(resolve).encode());
    }

    fn flush(&mut self, database: Option<u16>) {
        let granted = self.lock_range(database);
        assert!(matches!(
            LockReply::decode(&granted),
            Some(LockReply::RangeGranted { .. })
        ));
        self.resolve(&self.bounds.clone(), None);
    }

    /// Returns the number of rows whose key begins with each of `kinds`.
    fn count_rows<const N: usize>(&self, kinds: [u8; N]) -> [usize; N] {
        kinds.map(|kind| self.rows.keys().filter(|row| row[0] == kind).count())
    }

    fn until_flush(&self, version: u64) -> Result<(u64, usize), Refusal> {
        let answer = self.read(&Read::ChangesUntilFlush(vec![(self.bounds.clone(), version)]));
        match Reply::decode(&answer).unwrap().body {
            Body::Changes { version, events, .. } => Ok((version, events.len())),
            Body::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_flush_leaves_exactly_the_rows_and_counts_of_the_other_databases() {
    let mut expected = Range::default();
    expected.fill(1, COUNTED_KEYS_MAX - 1);
    let kinds = [0x01, 0x10, 0x13, 0x14];
    for (database, count) in [(0, 10), (0, FLUSH_KEYS_MAX), (2, FLUSH_KEYS_MAX)] {
        let mut range = expected.clone();
        range.fill(database, count);
        range.flush(Some(database));
        range.keep_up();
        assert_eq!(range.count_rows(kinds), expected.count_rows(kinds));
        let totals = |range: &Range| Counters::totals_in(&range.rows[crate::state::COUNTERS]);
        assert_eq!(totals(&range), totals(&expected));
        range.time += 5000;
        range.keep_up();
        assert_eq!(range.count_rows([0x10]), [1], "the other keys still expire");
    }
}

#[test]
fn a_flush_beside_many_keys_keeps_the_indexes_and_their_stale_rows_end_at_their_time() {
    let mut expected = Range::default();
    expected.fill(1, 3 * COUNTED_KEYS_MAX);
    let mut range = expected.clone();
    range.fill(0, FLUSH_KEYS_MAX);
    // A hash with a field that expires has such a row.
    let mut counters = Counters::load(&range.rows);
    let due = Some(range.time + 5000);
    crate::keyspace::due::change(&mut range.rows, &mut counters, b"hash", None, due);
    counters.save(&mut range.rows);
    let indexed = range.count_rows([0x01, 0x03]);
    range.flush(Some(0));
    assert_eq!(range.count_rows([0x01, 0x03]), indexed);
    range.keep_up();
    let totals = |range: &Range| Counters::totals_in(&range.rows[crate::state::COUNTERS]);
    assert_eq!(totals(&range), totals(&expected));

    range.apply(put("0", "written again without a deadline"));
    range.time += 5000;
    range.apply_all(&vec![upkeep(); indexed[0].div_ceil(PURGE_KEYS_MAX)]);
    range.apply(Command::FindDue.encode());
    assert_eq!(range.count_rows([0x01, 0x03, 0x10]), [0, 0, 2]);
}

#[test]
fn a_locked_range_shows_no_key_and_a_flush_waits_for_other_locks() {
    let mut range = Range::default();
    let mut busy = range.clone();
    busy.apply(lock("z"));
    assert_eq!(busy.lock_range(None), failed(Failure::Locked));

    range.lock_range(Some(1));
    range.locks = Locks::load(&range.rows);
    let fencing = Write {
        span: span("b", "c"),
        action: fence("restore", true),
    };
    for payload in [put("k", "1"), lock("k"), fencing.encode()] {
        assert_eq!(range.apply(payload), failed(Failure::Locked));
    }
    let start = Slice(b"k");
    let scan = Query::Scan(Scan {
        start,
        ..Scan::default()
    });
    for query in [
        Query::Get { key: start },
        scan,
        Query::CountSpan { start, end: None },
    ] {
        assert_eq!(range.query(&query), Answer::Failed(Failure::Locked));
    }
}

#[test]
fn only_a_fence_in_the_flushed_database_prevents_a_flush() {
    let mut range = Range::default();
    range.write(span("b", "c"), fence("restore", true)).unwrap();
    assert_eq!(range.lock_range(Some(0)), failed(Failure::Loading));
    range.flush(Some(1));
}

#[test]
fn a_flush_spares_the_keys_of_a_neighbour_that_has_finished_it_and_was_absorbed() {
    let mut left = Range::default();
    left.apply(put("a", "old"));
    let mut right = left.split("m");
    let bounds = [left.bounds.clone(), right.bounds.clone()];
    left.lock_range(None);
    right.flush(None);
    right.apply(put("z", "new"));
    left.absorb(right);
    left.resolve(&bounds[1], None);
    assert!(!left.locks.is_empty(), "a late copy ends only its own intent");
    left.resolve(&bounds[0], None);
    let exists = |key: &str| {
        let keys = vec![Slice(key.as_bytes())];
        left.query(&Query::Exists { keys })
    };
    assert_eq!(["a", "z"].map(exists), [0, 1].map(Answer::Integer));
}

#[test]
fn staged_rows_survive_a_flush() {
    let mut range = Range::default();
    range.fill(0, FLUSH_KEYS_MAX);
    let stage = Stage {
        key: Slice(b"hash"),
        generation: None,
        keep_ms: STAGED_KEPT_MS,
        members: vec![(Slice(b"\x01part"), Slice(b"value"))],
        value: None,
    };
    range.apply(Command::Stage(stage).encode());
    range.flush(None);
    assert_eq!(range.count_rows([0x10, 0x13, 0x14]), [0, 1, 1]);
}

#[test]
fn commands_that_follow_a_flush_leave_the_same_rows_as_in_an_empty_range() {
    let mut expected = Range::default();
    expected.apply(large_hash(b"hash"));
    let mut range = Range::default();
    range.fill(0, 10);
    range.lock_range(None);
    range.resolve(&span("", ""), Some(&large_hash(b"hash")));
    range.keep_up();
    assert_eq!(range.count_rows([0x10, 0x13]), expected.count_rows([0x10, 0x13]));
}

#[test]
fn a_reader_gets_all_changes_before_a_large_flush_and_cannot_pass_it() {
    let mut range = Range::with_feed(64 << 20);
    range.fill(1, FLUSH_KEYS_MAX);
    let start = range.version();
    range.apply(put("z", "before"));
    range.flush(Some(1));
    let flushed = range.version();
    range.apply(put("z", "after"));
    let mut right = range.split("m");
    assert_eq!(
        range.changes_after(start),
        Ok(Vec::new()),
        "no key was deleted here"
    );
    right.keep_up();
    let mut cursor = [(right.bounds.clone(), start)];
    assert_eq!(right.page(&mut cursor), Ok((seen(&[("z", "before")]), false)));
    assert_eq!(right.page(&mut cursor), Err(Refusal::Compacted));
    assert_eq!(right.changes_after(flushed), Ok(seen(&[("z", "after")])));

    // The deletions must not be missed when the range forgets the flush.
    (0..FLUSH_POINTS_MAX).for_each(|_| right.flush(Some(2)));
    assert_eq!(right.changes_after(flushed - 1), Err(Refusal::Compacted));
    assert_eq!(right.changes_after(flushed), Ok(seen(&[("z", "after")])));
}

#[test]
fn only_a_backup_stops_at_a_flush_that_records_its_deletions() {
    let mut range = Range::with_feed(1 << 20);
    range.apply(put("a", "1"));
    range.flush(None);
    assert_eq!(range.changes_after(0), Ok(seen(&[("a", "1"), ("a", "deleted")])));
    let (before, events) = range.until_flush(0).unwrap();
    assert_eq!(events, 1);
    let Err(Refusal::Flushed(point)) = range.until_flush(before) else {
        panic!("the flush is passed");
    };
    assert!(point.is_recorded);
    assert_eq!(point.id, [ATTEMPT.node, ATTEMPT.incarnation, ATTEMPT.number]);
    assert_eq!(range.until_flush(point.version), Ok((range.version(), 1)));
}
