//! Tests long entries on a real store. The tests run the jobs of the side thread themselves.

use super::testing::{GROUP, UncachedGroup, entries, name, put};
use super::*;
use flotilla_kv::spans::protocol::{Action, Adoption, Body, Reply};
use flotilla_kv::txn::protocol::{Attempt, Lock, Resolve};
use flotilla_kv::types::set::SetOperation;
use flotilla_kv::{Operation, Slice, StringCommand};
use multiraft::internal::Loads as _;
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

/// Applies `log` as a worker does, and returns the length of each batch and the number of load rounds. Checks that
/// the effect equals that of one call of `apply`. Both groups first apply `setup`.
fn batches(setup: &[Bytes], log: Vec<Bytes>) -> (Vec<usize>, usize) {
    let log = entries(FIRST + setup.len() as u64, log);
    let setup = entries(FIRST, setup.iter().cloned());
    let mut whole = UncachedGroup::new();
    let mut expected = Vec::new();
    whole.machine.apply(GROUP, &setup, &mut Vec::new());
    whole.machine.apply(GROUP, &log, &mut expected);

    let mut group = UncachedGroup::new();
    group.machine.apply(GROUP, &setup, &mut Vec::new());
    let mut answers = Vec::new();
    let mut lengths = Vec::new();
    let mut rounds = 0;
    while answers.len() < log.len() {
        let rest = &log[answers.len()..];
        assert_eq!(group.machine.applicable(GROUP, rest), rest.len());
        let mut batch = Vec::new();
        if group.machine.apply_prefix(GROUP, rest, &mut batch).is_err() {
            rounds += 1;
            assert!(rounds < 20, "the rows are never found");
            while group.store.load_once() {}
        } else {
            assert!(!batch.is_empty());
        }
        if !batch.is_empty() {
            lengths.push(batch.len());
        }
        answers.append(&mut batch);
    }
    assert_eq!(answers, expected);
    assert!(all_rows(&group.machine) == all_rows(&whole.machine));
    (lengths, rounds)
}

fn on_set(operation: SetOperation<'_>) -> Bytes {
    kv::Command::Typed(kv::Typed {
        keys: vec![Slice(b"set")],
        seed: 0,
        operation: operation.into(),
        orders_whole_names: false,
    })
    .encode()
}

/// Returns the commands that create a set of `count` members.
fn set_of(count: usize) -> Vec<Bytes> {
    let members: Vec<String> = (0..count).map(name).collect();
    let members: Vec<Slice<'_>> = members.iter().map(|member| Slice(member.as_bytes())).collect();
    members
        .chunks(500)
        .map(|chunk| on_set(SetOperation::Add(chunk.to_vec())))
        .collect()
}

#[test]
fn an_entry_is_long_if_it_hashes_a_very_long_name() {
    let member = vec![b'm'; 2 << 20];
    let add = on_set(SetOperation::Add(vec![Slice(&member)]));
    let marked = kv::Command::Once {
        mark: kv::Mark::scrambled(1, 1, 60_000),
        command: Slice(&add),
    };
    let transaction = kv::Command::Atomic {
        steps: vec![kv::Step::Write(Slice(&add))],
        bytes_max: 1024,
    };
    for payload in [add.clone(), marked.encode(), transaction.encode()] {
        let log = entries(FIRST, [payload]);
        let mut inline = UncachedGroup::new();
        let mut expected = Vec::new();
        inline.machine.apply(GROUP, &log, &mut expected);

        let (mut group, jobs) = open();
        let machine = &mut group.machine;
        let string = entries(FIRST, [put("string", member.len())]);
        assert_eq!(machine.applicable(GROUP, &string), 1, "a string is not hashed");
        assert_eq!(machine.applicable(GROUP, &log), 0);
        jobs.try_recv().unwrap()();
        assert_eq!(machine.take_resumed(), [GROUP]);
        assert_eq!(machine.applicable(GROUP, &log), 1);
        let mut answers = Vec::new();
        machine.apply(GROUP, &log, &mut answers);
        assert_eq!(answers, expected);
        assert!(all_rows(machine) == all_rows(&inline.machine));
    }
}

#[test]
fn plain_cold_writes_form_one_batch_with_one_load_round() {
    let puts = (0..512).map(|number| put(&name(number), 1));
    assert_eq!(batches(&[], puts.collect()), (vec![512], 1));
}

#[test]
fn entries_that_are_long_only_together_form_separate_batches() {
    assert_eq!(batches(&[], vec![write_of(5000); 2]).0, [1, 1]);
    let (mut group, _jobs) = open();
    let log = entries(FIRST, vec![write_of(5000); 8]);
    assert_eq!(group.machine.applicable(GROUP, &log), 2);
}

#[test]
fn a_cleanup_ends_its_batch_only_if_it_sweeps_many_rows() {
    let mut setup = set_of(kv::limits::SWEPT_MEMBERS_MAX);
    setup.push(put("set", 1));
    let (lengths, _) = batches(&setup, vec![kv::Command::CleanUp.encode(); 16]);
    assert_eq!(lengths[0], 1);
    assert!(lengths.len() <= 4, "{lengths:?}");
}

#[test]
fn a_batch_has_few_large_pops() {
    let (lengths, _) = batches(&set_of(5000), vec![on_set(SetOperation::Pop(500)); 8]);
    assert!(lengths.iter().all(|length| *length <= 5), "{lengths:?}");
}

#[test]
fn a_batch_has_few_short_commands_that_copy_a_large_value() {
    let set_bit = StringCommand::SetBit {
        key: Slice(b"large"),
        offset: 0,
        bit: true,
        bytes_max: u64::MAX,
    };
    let (lengths, _) = batches(&[put("large", 1 << 20)], vec![set_bit.encode(); 32]);
    assert!(lengths.iter().all(|length| *length <= 17), "{lengths:?}");
}

#[test]
fn a_full_batch_applies_no_later_audit_or_clock_repair() {
    let audit = crate::audit::Step::Sum {
        audit: 0,
        from: Slice(b""),
        bytes: 1,
    };
    let repair = kv::clock_repair::Repair {
        shift_ms: 1000,
        time: 2000,
    };
    // The first entry is no command, so the blocking pass applies the batch. Its prefetch reads too few rows to end it.
    let (lock, _) = lock_and_release(&["locked".to_owned()]);
    for last in [audit.encode(), repair.encode()] {
        let mut setup = set_of(2500);
        setup.push(put("set", 1));
        let log = vec![lock.clone(), kv::Command::CleanUp.encode(), put("a", 1), last];
        assert_eq!(batches(&setup, log).0[0], 2);
    }
}

/// Returns the entries that lock and release one participant.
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
fn a_batch_locks_or_unlocks_few_large_participants_and_many_small_ones() {
    for (participant_keys, expected) in [(kv::limits::PARTICIPANT_KEYS_MAX, 1..=5), (2, 6..=6)] {
        let keys: Vec<String> = (0..6 * participant_keys).map(|at| format!("k{at:04}")).collect();
        let (locks, releases): (Vec<_>, Vec<_>) = keys.chunks(participant_keys).map(lock_and_release).unzip();
        for (lengths, _) in [batches(&locks, releases), batches(&[], locks)] {
            assert!(
                lengths.iter().all(|length| expected.contains(length)),
                "{lengths:?}"
            );
        }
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
        value: None,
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
