//! Tests of coordinators, queues and recovery, with failures at chosen steps. The simulator covers the random
//! combinations.

mod cluster;
mod flushes;
mod programs;

use crate::requests::limits::{FINISH_TIMEOUT, LOCK_TIMEOUT_MIN, LOCK_WAIT_MAX};
use crate::service::Kind::{Read, Write};
use crate::service::Target;
use bytes::Bytes;
use cluster::{Cluster, GATEWAY, LEADER, STEP, TIMEOUT, answer};
use flotilla_kv::limits::PARTICIPANT_KEYS_MAX;
use flotilla_kv::limits::{EXEC_ROWS_BYTES_MAX, GET_MANY_BYTES_MAX, TRANSACTION_RANGES_MAX};
use flotilla_kv::record::Record;
use flotilla_kv::txn::protocol::Message;
use flotilla_kv::{
    Answer, BitOperation, Command, Failure, KeyCommand, Mark, MultiGet, Query, Slice, Step, StringCommand,
};
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{GroupId, Outcome};
use std::time::Duration;

fn slice(text: &str) -> Slice<'_> {
    Slice(text.as_bytes())
}

fn mset(keys: &[&str], value: &str) -> Bytes {
    let pairs = keys.iter().map(|key| (slice(key), slice(value))).collect();
    StringCommand::PutMany { pairs, absent: false }.encode()
}

fn add(key: &str, delta: i64) -> Bytes {
    StringCommand::Add {
        key: slice(key),
        delta,
    }
    .encode()
}

fn transfer(from: &str, to: &str) -> Bytes {
    let take = add(from, -1);
    let give = add(to, 1);
    let steps = vec![Step::Write(Slice(&take)), Step::Write(Slice(&give))];
    Command::Exec {
        watched: Vec::new(),
        steps,
        bytes_max: 1000,
        is_pipeline: false,
    }
    .encode()
}

fn once(command: &[u8]) -> Bytes {
    let mark = Mark {
        client: 1,
        number: 1,
        expires: 60_000,
    };
    Command::Once {
        mark,
        command: Slice(command),
    }
    .encode()
}

fn rename(key: &str, to: &str) -> Bytes {
    KeyCommand::Rename {
        key: slice(key),
        to: slice(to),
        absent: false,
    }
    .encode()
}

fn is_commit(message: &Message<'_>) -> bool {
    matches!(message, Message::Commit(_))
}

/// Long enough for a transaction to reach any of its steps, and too short for a recovery.
const MOMENT: Duration = Duration::from_millis(100);

#[test]
fn commands_give_the_same_answers_wherever_the_borders_lie() {
    let keys = || ["c", "a", "b", "a"].map(slice).to_vec();
    let requests = [
        (Write, mset(&["c", "a"], "5")),
        (
            Write,
            StringCommand::PutMany {
                pairs: vec![(slice("b"), slice("1")), (slice("c"), slice("1"))],
                absent: true,
            }
            .encode(),
        ),
        (Write, transfer("c", "b")),
        (
            Write,
            StringCommand::Combine {
                operation: BitOperation::Or,
                to: slice("c"),
                keys: keys(),
            }
            .encode(),
        ),
        (Write, rename("c", "a")),
        (Read, Query::Exists { keys: keys() }.encode()),
        (
            Write,
            KeyCommand::Copy {
                key: slice("a"),
                to: slice("c"),
                replace: false,
            }
            .encode(),
        ),
        (Read, Query::GetMany { keys: keys() }.encode()),
        (Write, KeyCommand::Delete { keys: keys() }.encode()),
    ];
    let mut whole = Cluster::new(&[]);
    let mut cut = Cluster::new(&["b", "c"]);
    for (kind, payload) in &requests {
        assert_eq!(
            cut.run(GATEWAY, *kind, payload),
            whole.run(GATEWAY, *kind, payload)
        );
        assert_eq!(cut.values(&["a", "b", "c"]), whole.values(&["a", "b", "c"]));
    }
    cut.settle();
    assert_eq!(
        whole.entries, 7,
        "keys in one range need one entry for each write"
    );
}

#[test]
fn consecutive_transactions_on_the_same_keys_take_two_rounds_each() {
    let mut cluster = Cluster::new(&["b"]);
    for _ in 0..10 {
        cluster.run(LEADER, Write, &transfer("a", "b"));
    }
    assert_eq!(cluster.elapsed(), 20 * STEP);
    cluster.settle();
    assert_eq!(cluster.entries, 50);
}

#[test]
fn a_request_becomes_a_transaction_when_a_split_comes_between_its_keys() {
    let mut cluster = Cluster::new(&[]);
    let whole = RangeDescriptor {
        generation: 2,
        ..cluster.ranges[&GroupId(2)].descriptor.clone()
    };
    cluster.add(RangeDescriptor {
        end: Some("b".into()),
        ..whole.clone()
    });
    cluster.add(RangeDescriptor {
        group: GroupId(9),
        start: "b".into(),
        ..whole
    });
    cluster.run(GATEWAY, Write, &transfer("a", "b"));
    assert_eq!(cluster.values(&["a", "b"]), ["-1", "1"]);
}

#[test]
fn a_transaction_plans_again_when_its_home_has_changed() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.add(RangeDescriptor {
        generation: 2,
        ..cluster.ranges[&GroupId(2)].descriptor.clone()
    });
    cluster.run(GATEWAY, Write, &transfer("a", "b"));
    assert_eq!(cluster.values(&["a", "b"]), ["-1", "1"]);
    assert_eq!(
        cluster.nodes[GATEWAY].shared.metrics.transactions.retries.get(),
        1
    );
}

#[test]
fn contending_transactions_neither_deadlock_nor_starve_each_other_or_plain_requests() {
    let mut cluster = Cluster::new(&["b", "c"]);
    let pairs = [("a", "b"), ("b", "c"), ("c", "a")];
    let mut outcomes = Vec::new();
    for at in 0..90 {
        let (from, to) = pairs[at % 3];
        outcomes.push(cluster.submit(at % 2, Write, &transfer(from, to)));
    }
    cluster.pass(MOMENT);
    let began = cluster.elapsed();
    cluster.run(GATEWAY, Write, &add("b", 7));
    cluster.values(&["a"]);
    assert!(cluster.elapsed() - began < MOMENT, "plain requests go first");
    for outcome in outcomes {
        assert!(matches!(answer(cluster.wait(outcome)), Answer::Many(_)));
    }
    assert_eq!(cluster.values(&["a", "b", "c"]), ["0", "7", "0"]);
    cluster.settle();
    assert_eq!(
        cluster
            .nodes
            .each_ref()
            .map(|node| node.shared.metrics.transactions.retries.get()),
        [0, 0]
    );
    assert!(
        cluster.nodes[LEADER]
            .shared
            .view
            .locks()
            .crossings(GroupId(2))
            .end
            > 0
    );
}

#[test]
fn waiting_transactions_are_served_by_age() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = is_commit;
    let mut outcomes = Vec::new();
    for _ in 0..8 {
        outcomes.push(cluster.submit(GATEWAY, Write, &transfer("a", "b")));
        cluster.pass(MOMENT / 2);
    }
    cluster.holds = |_| false;
    for (turn, outcome) in (1..).zip(outcomes) {
        assert_eq!(
            answer(cluster.wait(outcome)),
            Answer::Many(vec![Answer::Integer(-turn), Answer::Integer(turn)])
        );
    }
}

#[test]
fn requests_that_wait_until_their_timeout_are_definitely_rejected() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.refuses = |message| matches!(message, Message::Resolve(_));
    cluster.run(GATEWAY, Write, &mset(&["a", "b"], "1"));
    let requests = [
        (LEADER, add("b", 1)),
        (GATEWAY, add("b", 1)),
        (LEADER, transfer("a", "b")),
    ];
    let outcomes = requests.map(|(node, payload)| cluster.submit(node, Write, &payload));
    cluster.pass(MOMENT);
    let open = cluster.nodes[LEADER].transactions();
    assert!(
        open.iter().any(|open| open.first_key == "b" && open.waiters == 3),
        "{open:?}"
    );
    for outcome in outcomes {
        assert_eq!(answer(cluster.wait(outcome)), Answer::Failed(Failure::Locked));
    }
    cluster.refuses = |_| false;
    cluster.settle();
    assert_eq!(cluster.values(&["a", "b"]), ["1", "1"]);
}

#[test]
fn a_commit_does_not_store_a_long_read_and_still_takes_effect_once() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.run(GATEWAY, Write, &mset(&["b"], &"v".repeat(100_000)));
    let add = add("a", 1);
    let get = Query::Get { key: slice("b") }.encode();
    let steps = vec![Step::Write(Slice(&add)), Step::Read(Slice(&get))];
    let exec = once(
        &Command::Exec {
            watched: Vec::new(),
            steps,
            bytes_max: 1 << 20,
            is_pipeline: false,
        }
        .encode(),
    );
    assert!(matches!(cluster.run(GATEWAY, Write, &exec), Answer::Many(_)));
    assert!(cluster.run(GATEWAY, Write, &exec) == Answer::Failed(Failure::Expired));
    assert_eq!(cluster.values(&["a"]), ["1"]);
}

#[test]
fn a_batch_is_returned_after_one_wait_for_a_lock() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.refuses = |message| matches!(message, Message::Resolve(_));
    cluster.run(GATEWAY, Write, &mset(&["a", "b"], "1"));
    for node in [GATEWAY, LEADER] {
        let began = cluster.elapsed();
        let group = GroupId(3);
        let commands = 2;
        let outcome = cluster.submit_to(
            node,
            Target::Batch {
                group,
                commands,
                is_shared: false,
            },
            Write,
            &transfer("c", "b"),
        );
        assert_eq!(answer(cluster.wait(outcome)), Answer::Failed(Failure::Locked));
        assert!((LOCK_WAIT_MAX..2 * LOCK_WAIT_MAX).contains(&(cluster.elapsed() - began)));
    }
}

#[test]
fn a_commit_whose_response_is_lost_is_repeated_and_takes_effect_once() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.loses = is_commit;
    let outcome = cluster.submit(GATEWAY, Write, &transfer("a", "b"));
    cluster.pass(10 * MOMENT);
    cluster.loses = |_| false;
    assert!(matches!(answer(cluster.wait(outcome)), Answer::Many(_)));
    assert_eq!(cluster.values(&["a", "b"]), ["-1", "1"]);
}

#[test]
fn a_commit_that_stays_in_doubt_is_unknown_and_is_finished_by_the_recovery() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.loses = is_commit;
    let outcome = cluster.submit(GATEWAY, Write, &transfer("a", "b"));
    cluster.pass(MOMENT);
    cluster.refuses = is_commit;
    assert_eq!(cluster.wait(outcome), Outcome::Unknown);
    assert_eq!(cluster.values(&["a", "b"]), ["-1", "1"]);
    cluster.settle();
}

#[test]
fn the_locks_of_a_coordinator_that_is_cut_off_are_released_and_it_cannot_commit() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = is_commit;
    let outcome = cluster.submit(GATEWAY, Write, &mset(&["a", "b"], "late"));
    cluster.pass(MOMENT);
    cluster.is_cut = true;
    assert_eq!(cluster.run(LEADER, Write, &add("b", 1)), Answer::Integer(1));
    assert!(cluster.elapsed() < TIMEOUT / 4);
    cluster.holds = |_| false;
    assert!(!matches!(cluster.wait(outcome), Outcome::Answered(_)));
    assert_eq!(cluster.values(&["a", "b"]), ["", "1"]);
}

#[test]
fn a_slow_transaction_with_a_live_coordinator_is_not_aborted() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = is_commit;
    let outcome = cluster.submit(GATEWAY, Write, &transfer("a", "b"));
    cluster.pass(TIMEOUT / 2);
    cluster.holds = |_| false;
    assert!(matches!(answer(cluster.wait(outcome)), Answer::Many(_)));
    assert_eq!(
        cluster.nodes[GATEWAY].shared.metrics.transactions.retries.get(),
        0
    );
}

#[test]
fn a_range_that_does_not_lock_makes_the_transaction_fail_definitely() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.loses = |message| matches!(message, Message::Lock(lock) if lock.as_home.is_none());
    let outcome = cluster.submit(GATEWAY, Write, &transfer("a", "b"));
    assert!(matches!(cluster.wait(outcome), Outcome::Refused(_)));
    cluster.settle();
    assert_eq!(cluster.values(&["a", "b"]), ["", ""]);
}

#[test]
fn a_retry_that_overlaps_its_first_copy_gets_the_same_answer() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = is_commit;
    let first = cluster.submit(GATEWAY, Write, &once(&transfer("b", "a")));
    cluster.pass(MOMENT);
    let second = cluster.submit(LEADER, Write, &once(&transfer("b", "a")));
    cluster.pass(MOMENT);
    cluster.holds = |_| false;
    assert_eq!(answer(cluster.wait(first)), answer(cluster.wait(second)));
    assert_eq!(cluster.values(&["a", "b"]), ["1", "-1"]);
    cluster.settle();
}

#[test]
fn the_answer_of_a_request_that_changed_nothing_is_kept_too() {
    let mut cluster = Cluster::new(&["b"]);
    assert_eq!(cluster.run(GATEWAY, Write, &once(&rename("a", "b"))), Answer::Nil);
    cluster.run(GATEWAY, Write, &add("a", 1));
    assert_eq!(cluster.run(LEADER, Write, &once(&rename("a", "b"))), Answer::Nil);
    assert_eq!(cluster.values(&["a", "b"]), ["1", ""]);
}

#[test]
fn a_transaction_over_too_many_ranges_is_rejected_before_it_locks() {
    let keys: Vec<String> = (0..=TRANSACTION_RANGES_MAX)
        .map(|at| format!("{at:03}"))
        .collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut cluster = Cluster::new(&keys[1..]);
    assert_eq!(
        cluster.run(LEADER, Write, &mset(&keys, "v")),
        Answer::Failed(Failure::TooManyRanges)
    );
    assert_eq!(cluster.entries, 0);
    assert_eq!(
        cluster.run(LEADER, Write, &mset(&keys[1..], "v")),
        Answer::Integer(1)
    );
}

#[test]
fn a_lost_release_does_not_leave_a_transaction_waiting_for_its_own_lock() {
    let mut cluster = Cluster::new(&["b", "c"]);
    cluster.holds = is_commit;
    let first = cluster.submit(GATEWAY, Write, &transfer("a", "b"));
    cluster.pass(MOMENT);
    // The second transaction gets `c` but not `a`, and its release of `c` times out.
    cluster.refuses = |message| matches!(message, Message::Resolve(resolve) if resolve.key == slice("c"));
    let second = cluster.submit(LEADER, Write, &transfer("a", "c"));
    cluster.pass(FINISH_TIMEOUT + MOMENT);
    cluster.holds = |_| false;
    cluster.refuses = |_| false;
    for outcome in [first, second] {
        assert!(matches!(answer(cluster.wait(outcome)), Answer::Many(_)));
    }
}

#[test]
fn a_count_includes_acknowledged_transactions_and_holds_back_no_later_one() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = |message| matches!(message, Message::Resolve(resolve) if resolve.key == slice("b"));
    cluster.run(GATEWAY, Write, &mset(&["a", "b"], "1"));
    let count = cluster.submit(
        GATEWAY,
        Read,
        &Query::CountSpan {
            start: slice("b"),
            end: None,
        }
        .encode(),
    );
    cluster.pass(MOMENT);

    cluster.refuses = |message| matches!(message, Message::Resolve(resolve) if resolve.key == slice("c"));
    let began = cluster.elapsed();
    cluster.run(GATEWAY, Write, &mset(&["a", "c"], "1"));
    assert!(cluster.elapsed() - began < MOMENT);
    cluster.holds = |_| false;
    assert_eq!(answer(cluster.wait(count)), Answer::Integer(1));
}

#[test]
fn the_values_of_all_participants_share_one_limit() {
    let mut cluster = Cluster::new(&["b", "c"]);
    let value = "v".repeat(EXEC_ROWS_BYTES_MAX / 5 + 1);
    let keys = ["a", "b1", "b2", "b3", "c"];
    for key in keys {
        cluster.run(LEADER, Write, &mset(&[key], &value));
    }
    let mut first_bytes = |keys: &[&str]| {
        let reads: Vec<_> = keys
            .iter()
            .map(|key| {
                Query::Range {
                    key: slice(key),
                    start: 0,
                    end: 0,
                }
                .encode()
            })
            .collect();
        let steps = reads.iter().map(|read| Step::Read(Slice(read))).collect();
        cluster.run(
            LEADER,
            Write,
            &Command::Atomic {
                steps,
                bytes_max: 1000,
            }
            .encode(),
        )
    };
    assert!(
        matches!(first_bytes(&keys[..4]), Answer::Many(_)),
        "one participant may exceed its share"
    );
    assert_eq!(first_bytes(&keys), Answer::Failed(Failure::TooMuch));
    cluster.settle();
}

#[test]
fn an_atomic_multi_get_of_one_range_returns_more_than_a_get_many() {
    let mut cluster = Cluster::new(&[]);
    let value = "v".repeat(GET_MANY_BYTES_MAX / 3 + 1);
    for key in ["a", "b", "c"] {
        cluster.run(LEADER, Write, &mset(&[key], &value));
    }
    let keys = ["c", "none", "a", "b"].map(slice).to_vec();
    let read = MultiGet { keys, values: true }.encode();
    let outcome = cluster.submit_to(LEADER, Target::Keys(Bytes::from("c")), Read, &read);
    let Answer::Values(rows) = answer(cluster.wait(outcome)) else {
        panic!("the read has failed");
    };
    let length = |row: Option<Bytes>| row.and_then(Record::decode).map(|record| record.value.len());
    let lengths: Vec<_> = rows.into_iter().map(length).collect();
    let full = Some(value.len());
    assert_eq!(lengths, [full, None, full, full]);
    cluster.settle();
}

#[test]
fn many_keys_in_one_range_are_locked_and_written_in_several_entries() {
    let keys: Vec<String> = (0..=2 * PARTICIPANT_KEYS_MAX)
        .rev()
        .map(|at| format!("{at:04}"))
        .collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut cluster = Cluster::new(&[]);
    cluster.refuses = |message| matches!(message, Message::Resolve(_));
    assert_eq!(cluster.run(GATEWAY, Write, &mset(&keys, "v")), Answer::Integer(1));
    assert_eq!(cluster.entries, 4, "three locks and the commit");

    // The coordinator gives up, so the recovery resolves the other two participants.
    cluster.pass(FINISH_TIMEOUT + MOMENT);
    cluster.refuses = |_| false;
    cluster.settle();
    assert_eq!(
        cluster.run(
            LEADER,
            Read,
            &Query::CountSpan {
                start: slice(""),
                end: None
            }
            .encode()
        ),
        Answer::Integer(keys.len() as i64)
    );
}

#[test]
fn an_isolated_count_waits_for_the_later_locks_of_a_transaction_too() {
    let keys: Vec<String> = (0..3 * PARTICIPANT_KEYS_MAX)
        .map(|at| format!("{at:04}"))
        .collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut cluster = Cluster::new(&[]);
    cluster.holds = |message| matches!(message, Message::Lock(lock) if lock.as_home.is_none());
    let write = cluster.submit(LEADER, Write, &mset(&keys, "v"));
    cluster.pass(MOMENT);
    let census = flotilla_kv::Census {
        start: slice(""),
        end: None,
        database: 0.into(),
        is_isolated: true,
        task: flotilla_kv::CensusTask::Estimate,
    };
    let count = cluster.submit(LEADER, Read, &Query::Census(census).encode());
    cluster.pass(MOMENT);
    // The commit installs only the keys of the home, whose lock is the only one that the count has met.
    cluster.holds = |message| matches!(message, Message::Resolve(_));
    cluster.wait(write);
    cluster.pass(MOMENT);
    cluster.holds = |_| false;
    assert_eq!(answer(cluster.wait(count)), Answer::Integer(keys.len() as i64));
}

#[test]
fn a_transaction_with_many_keys_gets_more_time_for_its_locks() {
    const PARTICIPANTS: usize = 8;
    let keys: Vec<String> = (0..PARTICIPANTS * PARTICIPANT_KEYS_MAX)
        .map(|at| format!("{at:04}"))
        .collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut cluster = Cluster::new(&[]);
    cluster.holds = |message| matches!(message, Message::Lock(lock) if lock.as_home.is_none());
    let outcome = cluster.submit(LEADER, Write, &mset(&keys, "v"));
    cluster.pass(LOCK_TIMEOUT_MIN * 3 / 2);
    assert_eq!(cluster.entries, 1, "the lock of the home was not released");
    cluster.holds = |_| false;
    assert_eq!(answer(cluster.wait(outcome)), Answer::Integer(1));
}

#[test]
fn a_transaction_whose_ranges_have_merged_passes_the_requests_that_wait_for_it() {
    let mut cluster = Cluster::new(&["b"]);
    cluster.holds = |message| matches!(message, Message::Lock(lock) if lock.as_home.is_none());
    let planned_before = cluster.submit(LEADER, Write, &transfer("a", "b"));
    cluster.pass(MOMENT / 10);
    cluster.absorb(GroupId(2), GroupId(3));
    let plain = cluster.submit(LEADER, Write, &transfer("b", "a"));
    cluster.pass(MOMENT / 10);
    cluster.resend_held();
    cluster.pass(MOMENT);
    assert_eq!(cluster.values(&["a", "b"]), ["0", "0"]);
    assert!(
        cluster.elapsed() < LOCK_WAIT_MAX,
        "no request had to leave the queue first"
    );
    for outcome in [planned_before, plain] {
        assert!(matches!(answer(cluster.wait(outcome)), Answer::Many(_)));
    }
}
