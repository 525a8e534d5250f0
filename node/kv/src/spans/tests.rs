//! Tests of feeds and fences on ranges in memory, which split and merge as real ones do.

mod flushes;
mod imports;

use super::inheritance::{self, INCOMING, moved_rows};
use super::protocol::{
    Action, Adoption, Body, Effect, FencedSegment, Piece, Read, Refusal, Reply, Row, Write,
};
use super::{Feed, FenceState, KeySpan};
use crate::clock_repair::{Repair, Repairs};
use crate::limits::{FEEDS_MAX, FLUSH_KEYS_MAX, HISTORY_STEP_ROWS, PURGE_KEYS_MAX, STAGED_KEPT_MS};
use crate::split::{Totals, absorb};
use crate::txn::Place;
use crate::txn::locks::Locks;
use crate::txn::protocol::{Attempt, Lock, Message};
use crate::{
    Answer, Applier, Command, Failure, InheritedState, KeyCommand, Lifetime, Query, Scan, Slice, Stage, Step,
    StringCommand,
};
use bytes::Bytes;
use multiraft::{Queried, Timestamp};
use proptest::prelude::*;
use std::collections::BTreeMap;

type Rows = BTreeMap<Bytes, Bytes>;
/// A change as a reader sees it: the key, and the new value, `"deleted"` or `"expired"`.
type ObservedChange = (String, String);

const KEEP_MS: u64 = 60_000;
const PLACE: Place = Place {
    group: 2,
    generation: 1,
};

#[derive(Clone, Default)]
struct Range {
    bounds: KeySpan,
    rows: Rows,
    locks: Locks,
    time: u64,
}

fn span(start: &str, end: &str) -> KeySpan {
    let end = (!end.is_empty()).then(|| end.into());
    KeySpan {
        start: start.into(),
        end,
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn seen(changes: &[(&str, &str)]) -> Vec<ObservedChange> {
    changes
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

fn feed(name: &str, bytes_max: u64) -> Action<'static> {
    let name = name.to_owned();
    let prefix = Vec::new();
    Action::AddFeed(Feed {
        name,
        database: None,
        prefix,
        keep_ms: KEEP_MS,
        bytes_max,
    })
}

fn fence(restore: &str, may_have_keys: bool) -> Action<'_> {
    Action::Fence {
        restore,
        version_min: 1 << 40,
        may_have_keys,
    }
}

fn load<'a>(restore: &'a str, keys: &[&'a str]) -> Action<'a> {
    let row = |key: &&'a str| Row {
        key: Slice(key.as_bytes()),
        value: Slice(b"loaded"),
        version: 0,
        deadline: None,
    };
    Action::Load {
        restore,
        rows: keys.iter().map(row).collect(),
    }
}

fn put(key: &str, value: &str) -> Bytes {
    StringCommand::Put {
        key: Slice(key.as_bytes()),
        value: Slice(value.as_bytes()),
    }
    .encode()
}

fn delete(key: &str) -> Bytes {
    KeyCommand::Delete {
        keys: vec![Slice(key.as_bytes())],
    }
    .encode()
}

fn expire(key: &str, ms: i64) -> Bytes {
    KeyCommand::Expire {
        key: Slice(key.as_bytes()),
        lifetime: Lifetime::After(ms),
        condition: Default::default(),
    }
    .encode()
}

fn upkeep() -> Bytes {
    StringCommand::Batch {
        operations: Vec::new(),
    }
    .encode()
}

fn lock(key: &str) -> Bytes {
    let key = Slice(key.as_bytes());
    let attempt = Attempt {
        node: 1,
        incarnation: 1,
        number: 1,
    };
    let keys = vec![(key, false)];
    Message::Lock(Lock {
        attempt,
        home: key,
        keys,
        values_max: 0,
        as_home: None,
        grows: true,
        waits: false,
        age_us: 0,
        is_install: false,
        extent: (key, key),
    })
    .encode()
}

fn failed(failure: Failure) -> Bytes {
    Answer::Failed(failure).encode()
}

impl Range {
    fn with_feed(bytes_max: u64) -> Range {
        let mut range = Range {
            time: 1000,
            ..Range::default()
        };
        range.write(span("", ""), feed("all", bytes_max)).unwrap();
        range
    }

    fn apply_all(&mut self, payloads: &[Bytes]) -> Bytes {
        let mut applier = Applier::begin_within(&mut self.rows, self.bounds.as_span());
        let answers = payloads
            .iter()
            .map(|payload| applier.command_with(&mut self.locks, PLACE, Timestamp(self.time), payload));
        let last = answers.collect::<Vec<_>>().pop();
        applier.finish();
        last.unwrap_or_default()
    }

    fn apply(&mut self, payload: Bytes) -> Bytes {
        self.apply_all(&[payload])
    }

    /// Returns the end of the keys that the write has covered.
    fn write(&mut self, span: KeySpan, action: Action<'_>) -> Result<Option<String>, Refusal> {
        let answer = self.apply(Write { span, action }.encode());
        match Reply::decode(&answer).unwrap() {
            Reply {
                body: Body::Refused(refusal),
                ..
            } => Err(refusal),
            Reply { end, .. } => Ok(end.map(|end| text(end.0))),
        }
    }

    /// Applies upkeep entries for as long as the node would propose them.
    fn keep_up(&mut self) {
        for _ in 0..100 {
            if crate::next_expiry(&self.rows).is_none_or(|due| due > self.time) {
                return;
            }
            self.apply(upkeep());
        }
        panic!("the upkeep does not end");
    }

    fn read(&self, read: &Read) -> Bytes {
        super::evaluate(
            &self.rows,
            &read.encode(),
            Timestamp(self.time),
            self.bounds.as_span(),
        )
    }

    fn query(&self, query: &Query<'_>) -> Answer {
        match self.locks.evaluate(
            &self.rows,
            &query.encode(),
            Timestamp(self.time),
            self.bounds.as_span(),
        ) {
            Queried::Answer(answer) => Answer::decode(answer).unwrap(),
            Queried::AdvanceClock => panic!("no key expires"),
        }
    }

    fn version(&self) -> u64 {
        crate::state::Counters::load(&self.rows).version
    }

    /// Reads one page from the start of `cursor`, which has a version for each key of its spans, and advances it.
    fn page(&mut self, cursor: &mut [(KeySpan, u64)]) -> Result<(Vec<ObservedChange>, bool), Refusal> {
        let answer = self.read(&Read::Changes(cursor.to_vec()));
        let Reply { end, body } = Reply::decode(&answer).unwrap();
        let (version, is_current, events) = match body {
            Body::Changes {
                version,
                is_current,
                events,
            } => (version, is_current, events),
            Body::Refused(refusal) => return Err(refusal),
            Body::Indexing => {
                self.apply(upkeep());
                return Ok((Vec::new(), false));
            }
            other => panic!("{other:?}"),
        };
        for (part, at) in cursor
            .iter_mut()
            .take_while(|(part, _)| end.is_none_or(|end| part.start[..] < *end.0))
        {
            assert!(
                end.is_none_or(|end| part.end.as_deref().is_some_and(|own| own <= end.0)),
                "a part is divided"
            );
            *at = version.max(*at);
        }
        let events = events.iter().map(|event| match event.effect {
            Effect::Collection { .. } => unreachable!("these tests write only strings"),
            Effect::Put { value, .. } => (text(event.key.0), text(&value.0[..value.0.len().min(8)])),
            Effect::Deleted => (text(event.key.0), "deleted".to_owned()),
            Effect::Expired => (text(event.key.0), "expired".to_owned()),
        });
        Ok((events.collect(), is_current))
    }

    fn changes(&mut self, cursor: &mut [(KeySpan, u64)]) -> Result<Vec<ObservedChange>, Refusal> {
        let mut all = Vec::new();
        loop {
            let (page, is_current) = self.page(cursor)?;
            all.extend(page);
            if is_current {
                return Ok(all);
            }
        }
    }

    fn changes_after(&mut self, version: u64) -> Result<Vec<ObservedChange>, Refusal> {
        self.changes(&mut [(self.bounds.clone(), version)])
    }

    fn take_rows(&mut self, span: &KeySpan) -> Rows {
        let moved = moved_rows(&self.rows, span.as_span());
        let goes = |row: &Bytes| moved.iter().any(|(start, end)| start <= row && row < end);
        let taken;
        (taken, self.rows) = std::mem::take(&mut self.rows)
            .into_iter()
            .partition(|(row, _)| goes(row));
        taken
    }

    fn split(&mut self, key: &str) -> Range {
        let bounds = KeySpan {
            start: key.into(),
            end: self.bounds.end.replace(key.into()),
        };
        let inherited = InheritedState::of(&mut self.rows, self.bounds.as_span(), 1);
        let mut rows = self.take_rows(&bounds);
        inherited.leave(&mut rows, bounds.as_span());
        Range {
            bounds,
            rows,
            locks: Locks::default(),
            time: self.time,
        }
    }

    fn absorb(&mut self, mut right: Range) {
        if let Some(spans) = inheritance::export(&right.rows) {
            inheritance::mark(&mut self.rows);
            self.rows.insert(Bytes::from_static(INCOMING), spans);
        }
        self.rows.extend(right.take_rows(&right.bounds.clone()));
        absorb(&mut self.rows, &right.bounds.start, &Totals::of(&right.rows));
        self.bounds.end = right.bounds.end;
    }

    fn rows_of_feeds(&self) -> usize {
        self.rows
            .keys()
            .filter(|row| matches!(row[..], [0x02 | 0x12, ..] | [0x00, 0x08 | 0x09]))
            .count()
    }
}

#[test]
fn a_feed_keeps_writes_deletions_and_expiry_of_its_keys_only() {
    let mut range = Range {
        time: 1000,
        ..Range::default()
    };
    range.apply(put("b0", "before"));
    range.write(span("b", "c"), feed("b", 1 << 20)).unwrap();
    let start = range.version();
    range.apply_all(&[
        put("a", "1"),
        put("b1", "1"),
        put("b\0", "2"),
        delete("b0"),
        expire("b1", 5),
        put("c", "1"),
    ]);
    range.time += 5;
    range.keep_up();
    let expected = seen(&[
        ("b1", "1"),
        ("b\0", "2"),
        ("b0", "deleted"),
        ("b1", "1"),
        ("b1", "expired"),
    ]);
    assert_eq!(range.changes(&mut [(span("b", "c"), start)]), Ok(expected));
    assert_eq!(range.rows_of_feeds(), 2 * 5 + 1);
    assert_eq!(
        range.changes(&mut [(span("b", "d"), start)]),
        Err(Refusal::NoFeed)
    );
    assert_eq!(
        range.changes(&mut [(span("b", "c"), start - 1)]),
        Err(Refusal::Compacted)
    );
    assert_eq!(
        range.changes(&mut [(span("b", "c"), start + 100)]),
        Err(Refusal::Compacted)
    );
}

#[test]
fn a_key_that_is_overwritten_before_its_purge_expires_first() {
    let mut range = Range::with_feed(1 << 20);
    for key in (0..=PURGE_KEYS_MAX).map(|number| format!("{number:03}")) {
        range.apply_all(&[put(&key, "old"), expire(&key, 5)]);
    }
    let start = range.version();
    let last = format!("{PURGE_KEYS_MAX:03}");
    range.time += 5;
    range.apply(put(&last, "new"));
    assert!(
        range
            .changes_after(start)
            .unwrap()
            .ends_with(&seen(&[(&last, "expired"), (&last, "new")]))
    );
}

#[test]
fn a_transaction_records_its_changes_only_if_it_takes_effect() {
    let mut range = Range::with_feed(1 << 20);
    let write = put("a", "12345678");
    let read = Query::Get { key: Slice(b"a") }.encode();
    for (bytes_max, expected) in [(10, vec![]), (1000, seen(&[("a", "12345678")]))] {
        let steps = vec![Step::Write(Slice(&write)), Step::Read(Slice(&read))];
        range.apply(
            Command::Exec {
                watched: Vec::new(),
                steps,
                bytes_max,
                is_pipeline: false,
            }
            .encode(),
        );
        assert_eq!(range.changes_after(0), Ok(expected));
    }
}

#[test]
fn old_changes_are_trimmed_by_age_and_by_size() {
    let mut range = Range::with_feed(1 << 30);
    range.apply_all(&vec![put("a", "old"); HISTORY_STEP_ROWS + 1]);
    let trimmed = range.version();
    range.time += KEEP_MS;
    range.apply_all(&[put("a", "young"), upkeep()]);
    assert!(
        range.changes_after(0).is_ok(),
        "a change is kept for the whole time"
    );
    range.time += KEEP_MS / 8;
    range.keep_up();
    assert_eq!(range.changes_after(trimmed - 1), Err(Refusal::Compacted));
    assert_eq!(range.changes_after(trimmed), Ok(seen(&[("a", "young")])));

    range.write(span("", ""), feed("all", 10_000)).unwrap();
    range.apply_all(&vec![put("a", &"x".repeat(1000)); 20]);
    range.keep_up();
    assert!(
        (9000..=10_000).contains(&crate::keyspace::segments::Spans::decode(&range.rows[super::SPANS]).bytes)
    );
    assert_eq!(range.changes_after(trimmed + 1), Err(Refusal::Compacted));
    assert_eq!(
        range
            .changes_after(range.version() - 9)
            .map(|changes| changes.len()),
        Ok(9)
    );
}

#[test]
fn a_merge_keeps_the_floors_of_both_ranges() {
    let mut left = Range::with_feed(1 << 20);
    let mut right = left.split("m");
    left.apply_all(&vec![put("a", "old"); 100]);
    left.time = 3 * KEEP_MS;
    right.time = 3 * KEEP_MS;
    left.keep_up();
    right.apply(put("x", "unread"));
    left.absorb(right);
    assert_eq!(
        left.changes(&mut [(span("", "m"), 100), (span("m", ""), 0)]),
        Ok(seen(&[("x", "unread")]))
    );
    assert_eq!(left.changes_after(0), Err(Refusal::Compacted));
}

#[test]
fn trimming_one_side_of_a_merge_does_not_compact_the_other() {
    let mut left = Range::with_feed(1 << 20);
    let mut right = left.split("m");
    left.apply_all(&vec![put("a", "old"); 100]);
    right.apply(put("x", "read"));
    left.absorb(right);
    left.time += 2 * KEEP_MS;
    left.keep_up();
    assert_eq!(left.changes(&mut [(span("m", ""), 1)]), Ok(Vec::new()));
}

#[test]
fn a_position_from_before_a_recovery_never_becomes_valid_again() {
    let mut range = Range::with_feed(1 << 20);
    range.write(span("", ""), Action::Invalidate).unwrap();
    range.apply_all(&vec![put("a", "new"); 20]);
    assert_eq!(range.changes_after(10), Err(Refusal::Compacted));

    let mut plain = Range::default();
    let mut older = plain.clone();
    plain.write(span("", ""), Action::Invalidate).unwrap();
    older.apply(Bytes::from_static(b"a command that the release cannot decode"));
    assert_eq!(plain.rows, older.rows);
}

#[test]
fn a_mirrored_key_outlives_its_deadline_until_its_fence_is_removed() {
    let mirror = |step| {
        let change = crate::Change {
            key: Slice(b"m"),
            content: crate::Content::String(Slice(b"v")),
            deadline: Some(5),
        };
        Action::Mirror {
            fence: "f",
            step,
            changes: Some(vec![change]),
        }
    };
    let is_stored =
        |range: &Range, key: &str| range.rows.contains_key(&crate::state::user_row(key.as_bytes()));
    let mut range = Range {
        time: 10,
        ..Range::default()
    };
    assert_eq!(range.write(span("m", "n"), mirror(1)), Err(Refusal::NotFenced));
    range.write(span("k", "n"), fence("f", false)).unwrap();
    range.write(span("m", "n"), mirror(2)).unwrap();
    range.apply_all(&[put("z", "neighbour"), expire("z", 5)]);
    let mut right = range.split("l");
    right.apply(upkeep());
    right.time = 60_000;
    right.keep_up();
    assert!(is_stored(&right, "m") && !is_stored(&right, "z"));
    assert_eq!(right.write(span("m", "n"), mirror(1)), Err(Refusal::NotFenced));
    right.write(span("l", "n"), Action::Unfence("f")).unwrap();
    assert_eq!(right.query(&Query::Get { key: Slice(b"m") }), Answer::Nil);
    right.time += crate::limits::POSTPONED_EXPIRY_MS;
    right.keep_up();
    assert!(!is_stored(&right, "m"));
}

#[test]
fn a_retried_command_gets_its_kept_answer_behind_a_fence() {
    let mut range = Range::with_feed(1 << 20);
    let once = |number| {
        let mark = crate::Mark {
            client: 1,
            number,
            expires: 9000,
        };
        Command::Once {
            mark,
            command: Slice(&put("a", "1")),
        }
        .encode()
    };
    range.apply(once(1));
    range.write(span("", ""), fence("one", true)).unwrap();
    assert_eq!(
        (range.apply(once(1)), range.apply(once(2))),
        (Answer::Done.encode(), failed(Failure::Loading))
    );
}

#[test]
fn a_page_never_ends_between_changes_of_one_version() {
    for (first_bytes, pages) in [(400 << 10, vec![1, 2]), (700 << 10, vec![1, 1, 1])] {
        let mut left = Range::with_feed(1 << 30);
        left.apply(put("a", &"1".repeat(first_bytes)));
        let mut right = left.split("x");
        left.apply(put("b", &"2".repeat(first_bytes)));
        right.apply(put("x", &"3".repeat(first_bytes)));
        left.absorb(right);
        left.keep_up();
        let mut cursor = [(span("", "x"), 0), (span("x", ""), 0)];
        let lengths: Vec<usize> = pages
            .iter()
            .map(|_| left.page(&mut cursor).unwrap().0.len())
            .collect();
        assert_eq!((lengths, left.changes(&mut cursor)), (pages, Ok(Vec::new())));
    }
}

#[test]
fn a_repair_of_the_clock_invalidates_every_position() {
    let mut range = Range::with_feed(1 << 20);
    range.apply_all(&[put("a", "1"), expire("a", 5000)]);
    let before = range.version();
    let repair = Repair {
        shift_ms: 9000,
        time: 10_000,
    };
    Repairs::default()
        .begin((&mut range.rows, range.bounds.as_span()), Timestamp(1000), repair)
        .unwrap();
    assert_eq!(range.changes_after(before), Err(Refusal::Compacted));
    assert_eq!(range.changes_after(range.version()), Ok(Vec::new()));
}

#[test]
fn the_number_and_the_size_of_feeds_are_limited() {
    let mut range = Range::with_feed(1);
    (1..FEEDS_MAX).for_each(|number| {
        assert_eq!(
            range.write(span("a", "b"), feed(&number.to_string(), 1)),
            Ok(Some("b".into()))
        )
    });
    assert_eq!(
        range.write(span("a", "b"), feed("more", 1)),
        Err(Refusal::TooMany)
    );
    assert_eq!(range.write(span("", ""), feed("all", 2)), Ok(None));
    let long = |number: usize| format!("a{number}{}", "x".repeat(100_000));
    let mut removals = (0..20).map(|number| {
        range.write(
            span(&long(number), &(long(number) + "y")),
            Action::RemoveFeed("1"),
        )
    });
    assert!(removals.any(|outcome| outcome == Err(Refusal::TooMany)));
    assert_eq!(range.write(span("", ""), Action::RemoveFeed("1")), Ok(None));
}

#[test]
fn a_fence_keeps_clients_from_its_keys_only() {
    let mut range = Range::with_feed(1 << 20);
    range.apply_all(&[put("a", "1"), put("c", "1")]);
    range.write(span("b", "c"), fence("one", false)).unwrap();
    for payload in [put("b", "1"), delete("b1"), KeyCommand::Flush.encode(), lock("b")] {
        assert_eq!(range.apply(payload), failed(Failure::Loading));
    }
    let scan = |start: &'static [u8]| {
        Query::Scan(Scan {
            start: Slice(start),
            examine: 10,
            ..Scan::default()
        })
    };
    for query in [Query::Get { key: Slice(b"b") }, Query::Count, scan(b"b")] {
        assert_eq!(range.query(&query), Answer::Failed(Failure::Loading));
    }
    assert!(
        matches!(range.query(&scan(b"")), Answer::Page(page) if page.rows.len() == 1 && page.next.as_deref() == Some(b"b"))
    );
    assert_eq!(range.apply(put("c", "2")), Answer::Done.encode());
    assert_eq!(range.changes_after(0), Err(Refusal::Fenced("one".into())));

    range.write(span("b", "c"), load("one", &["b1"])).unwrap();
    range.write(span("", ""), Action::Unfence("one")).unwrap();
    assert!(
        matches!(range.query(&Query::Get { key: Slice(b"b1") }), Answer::Record(record) if record.version > 1 << 40)
    );
    assert_eq!(range.changes_after(2), Ok(seen(&[("c", "2"), ("b1", "loaded")])));
}

#[test]
fn a_fence_needs_a_span_without_keys_locks_and_other_fences() {
    let mut range = Range::with_feed(1 << 20);
    range.apply_all(&[put("a", "1"), lock("x")]);
    assert_eq!(
        range.write(span("a", "c"), fence("one", false)),
        Err(Refusal::NotEmpty)
    );
    let locked = Write {
        span: span("w", ""),
        action: fence("one", true),
    };
    assert_eq!(range.apply(locked.encode()), failed(Failure::Locked));
    assert_eq!(
        range.write(span("b", "c"), load("one", &[])),
        Err(Refusal::NotFenced)
    );
    range.write(span("b", "c"), fence("one", false)).unwrap();
    assert_eq!(
        range.write(span("b", "d"), fence("two", false)),
        Err(Refusal::Fenced("one".into()))
    );
    assert_eq!(
        range.write(span("b", "d"), load("one", &[])),
        Err(Refusal::NotFenced)
    );
    range.write(span("b", "c"), load("one", &["b"])).unwrap();
    assert!(
        range.write(span("b", "c"), fence("one", false)).is_ok(),
        "a restore can resume"
    );
    range.write(span("b", "c"), Action::Abort("one")).unwrap();
    assert_eq!(
        range.write(span("b", "c"), load("one", &["b"])),
        Err(Refusal::NotFenced)
    );
    range.write(span("b", "c"), load("one", &[])).unwrap();
    range.write(span("b", "c"), Action::Unfence("one")).unwrap();
    assert_eq!(range.query(&Query::Get { key: Slice(b"b") }), Answer::Nil);
}

#[test]
fn a_load_replaces_keys_in_steps_and_its_progress_survives_splits_and_merges() {
    let mut range = Range::default();
    range.apply_all(
        &(0..=FLUSH_KEYS_MAX)
            .map(|number| put(&format!("k{number:04}"), "old"))
            .collect::<Vec<_>>(),
    );
    range.write(span("", ""), fence("one", true)).unwrap();
    let stop = format!("k{FLUSH_KEYS_MAX}");
    assert_eq!(
        range.write(span("", ""), load("one", &["k0001", "z"])),
        Ok(Some(stop.clone()))
    );
    let right = range.split("k1");
    range.absorb(right);
    let answer = range.read(&Read::Describe(span("", "")));
    let Body::Segments { segments, .. } = Reply::decode(&answer).unwrap().body else {
        panic!()
    };
    let states: Vec<_> = segments
        .into_iter()
        .map(|segment| (segment.span, segment.fence.unwrap().state))
        .collect();
    assert_eq!(
        states,
        [
            (span("", &stop), FenceState::Loaded),
            (span(&stop, ""), FenceState::Raised)
        ]
    );
    assert_eq!(range.write(span(&stop, ""), load("one", &["z"])), Ok(None));
    range.write(span("", ""), Action::Unfence("one")).unwrap();
    assert_eq!(
        (range.query(&Query::Count), range.rows_of_feeds()),
        (Answer::Integer(2), 0)
    );
}

#[test]
fn fenced_keys_are_listed_in_pages() {
    let mut range = Range::default();
    let page = crate::limits::SCAN_EXAMINED_MAX as usize;
    let keys: Vec<String> = (0..=page).map(|number| format!("{number:05}")).collect();
    for key in &keys {
        let row = crate::record::Record::encode(1, Some(7), &[b"value"]);
        range.rows.insert(crate::state::user_row(key.as_bytes()), row);
    }
    range.write(span("", ""), fence("one", true)).unwrap();
    for (start, listed, end) in [
        ("", &keys[..page], Some(&keys[page])),
        (&keys[page][..], &keys[page..], None),
    ] {
        let answer = range.read(&Read::Keys(span(start, "")));
        let listed = listed.iter().map(|key| (Slice(key.as_bytes()), Some(7)));
        let expected = Reply {
            end: end.map(|key| Slice(key.as_bytes())),
            body: Body::Keys(listed.collect()),
        };
        assert_eq!(Reply::decode(&answer), Some(expected));
    }
}

#[test]
fn each_fenced_segment_keeps_its_purpose_through_loads_splits_and_merges() {
    let mut range = Range::default();
    range.write(span("a", "b"), fence("one", true)).unwrap();
    // Without a purpose, the row ends with the four empty counters of the history, as it does in 0.1.3.
    assert!(range.rows[super::SPANS].ends_with(b"one\0\0\0\0\0"));
    let with_purpose = Action::FenceFor {
        restore: "one",
        version_min: 0,
        may_have_keys: true,
        purpose: Slice(b"why"),
    };
    range.write(span("a", "z"), with_purpose).unwrap();
    range.write(span("b", "d"), load("one", &["c"])).unwrap();
    let right = range.split("k");
    range.absorb(right);
    let answer = range.read(&Read::Fences(span("", "x")));
    let expected = [
        (span("a", "b"), FenceState::Raised, ""),
        (span("b", "d"), FenceState::Loaded, "why"),
        (span("d", "x"), FenceState::Raised, "why"),
    ];
    let expected = expected.map(|(span, state, purpose)| FencedSegment {
        span,
        restore: "one",
        state,
        purpose: Slice(purpose.as_bytes()),
    });
    assert_eq!(
        Reply::decode(&answer).unwrap().body,
        Body::Fences(expected.into())
    );
}

const KEYS: [&str; 6] = ["", "b", "c", "d", "e", "f"];

proptest! {
    #[test]
    fn a_reader_gets_each_change_once_through_splits_and_merges(steps in prop::collection::vec((0..8u8, 0..KEYS.len()), 1..80)) {
        let mut ranges = vec![Range::with_feed(1 << 20)];
        let ends = KEYS.iter().skip(1).chain([&""]);
        let mut cursor: Vec<_> = KEYS.iter().zip(ends).map(|(start, end)| (span(start, end), 0)).collect();
        let mut written = Vec::new();
        let mut read = Vec::new();
        let reads = (0..KEYS.len()).map(|key| (7, key));
        for (number, (kind, key)) in steps.into_iter().chain(reads).enumerate() {
            let at = ranges.iter().position(|range| range.bounds.as_span().contains(KEYS[key].as_bytes())).unwrap();
            match kind {
                0..=2 => {
                    ranges[at].apply(put(KEYS[key], &number.to_string()));
                    written.push((KEYS[key].to_owned(), number.to_string()));
                }
                3 if ranges[at].bounds.start != KEYS[key].as_bytes() => {
                    let child = ranges[at].split(KEYS[key]);
                    ranges.insert(at + 1, child);
                }
                4 if at > 0 => {
                    let right = ranges.remove(at);
                    ranges[at - 1].absorb(right);
                }
                5 => drop(ranges[at].apply(upkeep())),
                _ => read.extend(ranges[at].changes(&mut cursor[key..]).unwrap()),
            }
        }
        written.sort_by(|one, other| one.0.cmp(&other.0));
        read.sort_by(|one, other| one.0.cmp(&other.0));
        prop_assert_eq!(read, written);
        for range in &mut ranges {
            range.write(range.bounds.clone(), Action::RemoveFeed("all")).unwrap();
            range.keep_up();
            prop_assert_eq!(range.rows_of_feeds(), 0);
        }
    }

    #[test]
    fn the_rows_do_not_depend_on_the_batches(kinds in prop::collection::vec((0..8usize, 0..KEYS.len()), 1..60)) {
        let entry = |&(kind, key): &(usize, usize)| {
            let write = |action| Write { span: span(KEYS[key], ""), action }.encode();
            match kind {
                0 => write(feed("one", 200)),
                1 => write(Action::RemoveFeed("one")),
                2 => upkeep(),
                3 => delete(KEYS[key]),
                _ => put(KEYS[key], "value"),
            }
        };
        let entries: Vec<Bytes> = kinds.iter().map(entry).collect();
        let mut together = Range { time: 1000, ..Range::default() };
        let mut singly = together.clone();
        together.apply_all(&entries);
        entries.into_iter().for_each(|entry| drop(singly.apply(entry)));
        prop_assert_eq!(together.rows, singly.rows);
    }
}

/// Returns the piece with this number of a hash at the key `h`, which has three pieces of one member each.
fn piece(number: usize) -> Piece<'static> {
    const HEAD: &[u8] = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\0\x01\x02\0a\x02\0c\0";
    let members = vec![(Slice([b"\0a", b"\0b", b"\0c"][number]), Some(Slice(b"v")))];
    Piece {
        key: Slice(b"h"),
        deadline: None,
        change: crate::CollectionChange {
            head: Slice(HEAD),
            is_new: number == 0,
            members,
        },
        earlier_members: number as u64,
        earlier_bytes: 3 * number as u64,
        is_last: number == 2,
    }
}

impl Range {
    fn load_piece(&mut self, number: usize) -> Result<(), Refusal> {
        let rows = Vec::new();
        let pieces = vec![piece(number)];
        self.write(
            span("h", "h\0"),
            Action::LoadCollections {
                restore: "r",
                rows,
                pieces,
            },
        )
        .map(drop)
    }

    /// Returns the number of member rows, after those of deleted collections were swept.
    fn member_rows(&mut self) -> usize {
        self.apply(upkeep());
        let (start, end) = crate::members::member_rows(crate::Span::ALL);
        self.rows.range(start..end).count()
    }
}

#[test]
fn a_piece_may_be_repeated_but_not_skipped() {
    let mut range = Range::default();
    assert_eq!(range.load_piece(0), Err(Refusal::NotFenced));
    range.write(span("", ""), fence("r", false)).unwrap();
    let missing = || Err(Refusal::PiecesMissing);
    // A late copy of the first piece discards the second one, so the last one must not complete the collection.
    let attempts = [
        (1, missing()),
        (0, Ok(())),
        (2, missing()),
        (1, Ok(())),
        (1, Ok(())),
        (0, Ok(())),
        (2, missing()),
    ];
    for (number, expected) in attempts {
        assert_eq!(range.load_piece(number), expected, "{number}");
    }
    for number in [1, 2, 0, 1] {
        range.load_piece(number).unwrap();
    }
    assert_eq!(range.member_rows(), 3);
    range.write(span("", ""), Action::Abort("r")).unwrap();
    assert_eq!(range.load_piece(0), Err(Refusal::NotFenced));
    range.write(span("", ""), load("r", &[])).unwrap();
    assert_eq!(range.member_rows(), 0);
}

#[test]
fn an_import_respects_locks_and_fences_and_rejects_malformed_pieces() {
    let import = |piece| {
        Write {
            span: span("h", "h\0"),
            action: Action::Import(vec![piece]),
        }
        .encode()
    };
    let mut range = Range::default();
    let mut locked = Range::default();
    let mut fenced = Range::default();
    locked.apply(lock("h"));
    assert_eq!(locked.apply(import(piece(0))), failed(Failure::Locked));
    fenced.write(span("", ""), fence("r", false)).unwrap();
    assert_eq!(fenced.apply(import(piece(0))), failed(Failure::Loading));
    let mut malformed = [piece(0), piece(0), piece(1)];
    malformed[0].change.head = Slice(b"\x01");
    malformed[1].change.members[0].0 = Slice(b"\xff");
    malformed[2].earlier_members = u64::MAX;
    for piece in malformed {
        assert_eq!(range.apply(import(piece)), failed(Failure::Undecodable));
    }
    (0..3).for_each(|number| drop(range.apply(import(piece(number)))));
    assert_eq!(range.member_rows(), 3);
}

/// Returns the entry that stages the member of `piece(number)`.
fn stage(number: usize, generation: Option<u64>) -> Bytes {
    let Piece { key, change, .. } = piece(number);
    let action = Action::Stage(Stage {
        key,
        generation,
        keep_ms: STAGED_KEPT_MS,
        members: change
            .members
            .iter()
            .map(|(part, value)| (*part, value.unwrap()))
            .collect(),
        value: None,
    });
    Write {
        span: span("h", "h\0"),
        action,
    }
    .encode()
}

fn adopt(generation: u64) -> Bytes {
    adopt_with(generation, None, 0)
}

fn adopt_with(generation: u64, deadline: Option<u64>, kept_until: u64) -> Bytes {
    let Piece { key, change, .. } = piece(0);
    let head = crate::head::with_summary(change.head.0, |summary| summary.generation = generation);
    let action = Action::Adopt(Adoption {
        key,
        head: Slice(&head),
        deadline,
        kept_until,
    });
    Write {
        span: span("h", "h\0"),
        action,
    }
    .encode()
}

impl Range {
    /// Stages three pieces, one of them twice, and returns their generation.
    fn stage_pieces(&mut self) -> u64 {
        let answer = self.apply(stage(0, None));
        let Body::Staged { generation, .. } = Reply::decode(&answer).unwrap().body else {
            panic!("the piece is refused");
        };
        for number in [1, 2, 1] {
            assert_eq!(self.apply(stage(number, Some(generation))), answer);
        }
        generation
    }

    fn imported_row(&self) -> Bytes {
        self.rows[&crate::state::user_row(b"h")].clone()
    }
}

#[test]
fn only_a_finished_import_replaces_the_old_value_and_does_so_once() {
    let end = Some(&b"h\0"[..]);
    let mut range = Range::default();
    range.apply(put("h", "old"));
    let old = range.imported_row();
    let abandoned = range.stage_pieces();
    let finished = range.stage_pieces();
    assert_eq!(range.member_rows(), 6);
    assert_eq!(range.imported_row(), old);

    assert_eq!(range.apply(adopt(finished)), Body::Done.until(end));
    let new = range.imported_row();
    assert_ne!(new, old);
    assert_eq!(range.apply(adopt(finished)), Body::Done.until(end));
    range.time += u64::from(STAGED_KEPT_MS);
    assert_eq!(range.member_rows(), 3);
    for late in [
        stage(1, Some(finished)),
        stage(1, Some(abandoned)),
        adopt(abandoned),
    ] {
        assert_eq!(
            range.apply(late),
            Body::Refused(Refusal::PiecesMissing).until(end)
        );
    }
    assert_eq!(range.imported_row(), new);
}

#[test]
fn a_repeated_adoption_succeeds_and_keeps_a_newer_value_even_if_its_key_had_expired() {
    let done = Body::Done.until(Some(&b"h\0"[..]));
    for (deadline, member_rows) in [(None, 3), (Some(1), 0)] {
        let mut range = Range::default();
        range.time += 10;
        let generation = range.stage_pieces();
        let adoption = adopt_with(generation, deadline, range.time + u64::from(STAGED_KEPT_MS));
        assert_eq!(range.apply(adoption.clone()), done);
        assert_eq!(range.clone().member_rows(), member_rows);
        range.apply(put("h", "newer"));
        let newer = range.imported_row();
        assert_eq!(range.apply(adoption), done);
        assert_eq!(range.imported_row(), newer);
    }
}

#[test]
fn swept_pieces_do_not_count_as_adopted_after_their_time_or_with_an_impossible_one() {
    let mut range = Range::default();
    let generation = range.stage_pieces();
    range.time += u64::from(STAGED_KEPT_MS);
    assert_eq!(range.member_rows(), 0);
    for kept_until in [range.time, range.time + u64::from(STAGED_KEPT_MS) + 1] {
        assert_eq!(
            range.apply(adopt_with(generation, None, kept_until)),
            Body::Refused(Refusal::PiecesMissing).until(Some(&b"h\0"[..]))
        );
    }
}

#[test]
fn an_adoption_respects_locks_and_fences_and_needs_a_generation() {
    let mut range = Range::default();
    let generation = range.stage_pieces();
    assert_eq!(range.apply(adopt(0)), failed(Failure::Undecodable));
    let mut fenced = range.clone();
    fenced.write(span("", ""), fence("r", false)).unwrap();
    assert_eq!(fenced.apply(adopt(generation)), failed(Failure::Loading));
    assert_eq!(fenced.apply(stage(0, None)), failed(Failure::Loading));
    range.apply(lock("h"));
    assert!(range.stage_pieces() > generation, "a lock delays no piece");
    assert_eq!(range.apply(adopt(generation)), failed(Failure::Locked));
}
