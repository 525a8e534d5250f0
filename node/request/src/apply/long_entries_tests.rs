//! Tests long entries on a real store. The tests run the jobs of the side thread themselves.

use super::cached_tests::{GROUP, UncachedGroup, entries, name, put};
use super::*;
use flotilla_kv::spans::protocol::{Action, Adoption, Body, Reply};
use flotilla_kv::txn::protocol::{Attempt, Lock, Resolve};
use flotilla_kv::{Operation, Slice, StringCommand};
use std::ops::ControlFlow;
use std::sync::mpsc::{Receiver, Sender, channel};

/// An index beyond the entries of an `UncachedGroup`.
const FIRST: u64 = 1000;

impl SideThread for Sender<SideJob> {
    fn start(&mut self, job: SideJob) {
        self.send(job).unwrap();
    }
}

fn open() -> (UncachedGroup, Receiver<SideJob>) {
    let mut group = UncachedGroup::new();
    let (sender, jobs) = channel();
    group.machine.set_side_thread(Box::new(sender));
    (group, jobs)
}

/// Returns a write that replaces the stored keys, and adds more until they are `count`.
fn write_of(count: usize) -> Bytes {
    let keys: Vec<String> = (0..count).map(name).collect();
    let puts = keys
        .iter()
        .map(|key| Operation::Put(Slice(key.as_bytes()), Slice(b"long")));
    StringCommand::Batch {
        operations: puts.collect(),
    }
    .encode()
}

fn all_rows(machine: &Machine) -> Vec<[Vec<u8>; 2]> {
    let mut rows = Vec::new();
    machine.state.scan(GROUP, b"", None, &mut |key, value| {
        rows.push([key.to_vec(), value.to_vec()]);
        ControlFlow::Continue(())
    });
    rows
}

#[test]
fn a_long_entry_has_the_same_effect_on_the_side_thread() {
    let log = entries(FIRST, [put(&name(1), 1), write_of(20_000), put(&name(2), 2)]);
    let mut inline = UncachedGroup::new();
    let mut expected = Vec::new();
    inline.machine.apply(GROUP, &log, &mut expected);

    let (mut group, jobs) = open();
    let machine = &mut group.machine;
    let mut answers = Vec::new();
    assert_eq!(machine.applicable(GROUP, &log), 1);
    machine.apply(GROUP, &log[..1], &mut answers);
    assert_eq!(machine.applicable(GROUP, &log[1..]), 0);
    assert_eq!(machine.take_resumed(), []);
    jobs.try_recv().unwrap()();
    assert!(all_rows(machine).len() < 1000, "no write is visible yet");
    assert!(group.store.loads_waiting() <= 32);
    assert_eq!(machine.take_resumed(), [GROUP]);
    assert_eq!(machine.applicable(GROUP, &log[1..]), 1);
    machine.apply(GROUP, &log[1..2], &mut answers);
    machine.apply(GROUP, &log[2..], &mut answers);
    assert_eq!(answers, expected);
    assert!(all_rows(machine) == all_rows(&inline.machine));
}

#[test]
fn a_group_that_is_opened_again_waits_for_the_old_job_and_discards_its_result() {
    let log = entries(FIRST, [write_of(20_000)]);
    let (mut group, jobs) = open();
    let machine = &mut group.machine;
    assert_eq!(machine.applicable(GROUP, &log), 0);
    let old_job = jobs.try_recv().unwrap();
    machine.open(GROUP, &machine.descriptor(GROUP), EntryId::new(1, FIRST - 1));
    assert_eq!(machine.applicable(GROUP, &log), 0);
    assert!(jobs.try_recv().is_err(), "one job runs at a time");
    old_job();
    assert!(machine.take_resumed().contains(&GROUP));
    assert_eq!(machine.applicable(GROUP, &log), 0);
    assert!(jobs.try_recv().is_ok());
}

#[test]
fn entries_that_are_long_only_together_form_separate_batches() {
    let (mut group, _jobs) = open();
    let log = entries(FIRST, vec![write_of(5000); 8]);
    assert_eq!(group.machine.applicable(GROUP, &log), 2);
}

#[test]
fn a_batch_has_few_cleanup_entries() {
    let (mut group, _jobs) = open();
    let log = entries(FIRST, vec![kv::Command::CleanUp.encode(); 64]);
    assert_eq!(group.machine.applicable(GROUP, &log), 3);
}

/// Returns the entries that lock and release one branch.
fn lock_and_release(keys: &[String]) -> (Bytes, Bytes) {
    let first = Slice(keys[0].as_bytes());
    let attempt = Attempt {
        node: 1,
        incarnation: 1,
        number: 1,
    };
    let lock = Lock {
        attempt,
        home: first,
        keys: keys.iter().map(|key| (Slice(key.as_bytes()), false)).collect(),
        as_home: None,
        grows: false,
        values_max: 0,
        waits: false,
        age_us: 0,
        is_install: false,
        extent: (first, first),
    };
    let release = Resolve {
        attempt,
        key: first,
        number: None,
        changes: Vec::new(),
    };
    (Message::Lock(lock).encode(), Message::Resolve(release).encode())
}

#[test]
fn a_batch_locks_or_unlocks_few_large_branches_and_many_small_ones() {
    for (branch_keys, expected) in [(kv::limits::BRANCH_KEYS_MAX, 3), (2, 8)] {
        let (mut group, _jobs) = open();
        let machine = &mut group.machine;
        let keys: Vec<String> = (0..8 * branch_keys).map(|at| format!("k{at:04}")).collect();
        let (locks, releases): (Vec<_>, Vec<_>) = keys.chunks(branch_keys).map(lock_and_release).unzip();
        let locks = entries(FIRST, locks);
        assert_eq!(machine.applicable(GROUP, &locks), expected);
        machine.apply(GROUP, &locks, &mut Vec::new());
        assert_eq!(machine.applicable(GROUP, &entries(FIRST + 8, releases)), expected);
    }
}

fn span_write(action: Action<'_>) -> Bytes {
    let span = kv::spans::KeySpan {
        start: b"h".to_vec(),
        end: None,
    };
    Write { span, action }.encode()
}

/// Stages a hash with one large field. Returns the entries that add a feed and adopt the hash.
fn stage_hash(machine: &mut Machine) -> Vec<Entry> {
    const HEAD: &[u8] = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\x01\x02\0a\x02\0a\0";
    let key = Slice(b"h");
    let part = Slice(b"\0a");
    let value = vec![7; 3 << 19];
    let stage = span_write(Action::Stage(kv::Stage {
        key,
        generation: None,
        keep_ms: 1000,
        members: vec![(part, Slice(&value))],
    }));
    let mut answers = Vec::new();
    machine.apply(GROUP, &entries(FIRST, [stage]), &mut answers);
    let Body::Staged { generation, .. } = Reply::decode(&answers[0]).unwrap().body else {
        panic!("the piece is refused");
    };
    let head = kv::head::with_summary(HEAD, |summary| {
        summary.generation = generation;
        summary.member_bytes = (kv::members::prefix(key.0, 0).len() + part.0.len() + value.len()) as u64;
    });
    let add_feed = Action::AddFeed(kv::spans::Feed {
        name: "feed".to_owned(),
        database: None,
        prefix: Vec::new(),
        keep_ms: 60_000,
        bytes_max: 1 << 30,
    });
    let adopt = Action::Adopt(Adoption {
        key,
        head: Slice(&head),
        deadline: None,
        kept_until: 0,
    });
    entries(FIRST + 1, [span_write(add_feed), span_write(adopt)])
}

#[test]
fn an_adoption_is_long_only_under_a_feed_and_publishes_its_changes() {
    let mut inline = UncachedGroup::new();
    let mut expected = Vec::new();
    let log = stage_hash(&mut inline.machine);
    inline.machine.apply(GROUP, &log, &mut expected);

    let (mut group, jobs) = open();
    let machine = &mut group.machine;
    let mut answers = Vec::new();
    let log = stage_hash(machine);
    assert_eq!(machine.applicable(GROUP, &log[1..]), 1, "there is no feed yet");
    assert_eq!(machine.applicable(GROUP, &log), 1);
    machine.apply(GROUP, &log[..1], &mut answers);
    assert_eq!(machine.applicable(GROUP, &log[1..]), 0);
    jobs.try_recv().unwrap()();
    assert_eq!(machine.take_resumed(), [GROUP]);
    assert_eq!(machine.applicable(GROUP, &log[1..]), 1);
    machine.apply(GROUP, &log[1..], &mut answers);
    assert_eq!(answers, expected);
    assert!(all_rows(machine) == all_rows(&inline.machine));
    let local = &machine.groups[&GROUP];
    assert_eq!(local.last_change, inline.machine.groups[&GROUP].last_change);
    assert!(local.change_bytes > 1 << 20, "the feed has the field");
}
