//! Tests of the coordinator of a flush.

use super::cluster::{Cluster, GATEWAY, LEADER, answer};
use super::{MOMENT, is_commit, mset, slice, transfer};
use crate::service::Kind::{Read, Write};
use crate::service::Target;
use bytes::Bytes;
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::txn::protocol::Message;
use flotilla_kv::{Answer, Query};
use multiraft::{GroupId, Outcome};
use tokio::sync::oneshot::Receiver;

const KEYS: [&str; 3] = ["a", "b", "c"];

fn filled() -> Cluster {
    let mut cluster = Cluster::new(&["b", "c"]);
    cluster.run(GATEWAY, Write, &mset(&KEYS, "5"));
    cluster.settle();
    cluster
}

fn flush(cluster: &Cluster, database: Option<u16>) -> Receiver<Outcome> {
    flush_at(cluster, GATEWAY, database)
}

fn flush_at(cluster: &Cluster, node: usize, database: Option<u16>) -> Receiver<Outcome> {
    let payload = FlushRequest {
        scope: database.into(),
        then: None,
    }
    .encode();
    cluster.submit_to(node, Target::Key(Bytes::new()), Write, &payload)
}

#[test]
fn a_flush_locks_only_the_ranges_of_its_database() {
    let mut cluster = filled();
    cluster.entries = 0;
    assert_eq!(answer(cluster.wait(flush(&cluster, Some(1)))), Answer::Done);
    cluster.settle();
    assert_eq!(
        cluster.entries, 3,
        "a lock, the commit, and the deletion of its record"
    );
    assert_eq!(cluster.values(&KEYS), ["5"; 3]);
}

#[test]
fn a_flush_has_changes_only_if_some_range_has_keys() {
    let mut cluster = Cluster::new(&["b", "c"]);
    cluster.holds = |message| matches!(message, Message::Commit(commit) if !commit.home.changes.is_empty());
    assert_eq!(answer(cluster.wait(flush(&cluster, None))), Answer::Done);
    cluster.settle();

    cluster.holds = |_| false;
    cluster.run(GATEWAY, Write, &mset(&["c"], "5"));
    assert_eq!(answer(cluster.wait(flush(&cluster, None))), Answer::Done);
    assert_eq!(cluster.values(&KEYS), [""; 3]);
}

#[test]
fn a_flush_whose_coordinator_is_cut_off_takes_effect_everywhere_or_nowhere() {
    let is_resolve: fn(&Message<'_>) -> bool = |message| matches!(message, Message::Resolve(_));
    for (holds, value) in [(is_resolve, ""), (is_commit, "5")] {
        let mut cluster = filled();
        cluster.holds = holds;
        let _outcome = flush(&cluster, None);
        cluster.pass(MOMENT);
        let mut read = cluster.submit(LEADER, Read, &Query::Get { key: slice("c") }.encode());
        cluster.pass(MOMENT);
        assert!(read.try_recv().is_err(), "the range is locked");
        cluster.is_cut = true;
        cluster.resend_held();
        cluster.settle();
        assert_eq!(cluster.values(&KEYS), [value; 3]);
    }
}

#[test]
fn a_flush_gets_its_turn_among_transactions_and_divides_none() {
    let mut cluster = filled();
    let submit = |cluster: &Cluster, from, to| cluster.submit(LEADER, Write, &transfer(from, to));
    let mut outcomes = Vec::new();
    for round in 0..20 {
        outcomes.extend([submit(&cluster, "c", "b"), submit(&cluster, "b", "a")]);
        outcomes.extend((round == 3).then(|| flush(&cluster, Some(0))));
        (0..4).for_each(|_| cluster.step());
    }
    for outcome in outcomes {
        assert!(!matches!(answer(cluster.wait(outcome)), Answer::Failed(_)));
    }
    let number = |value: &Bytes| str::from_utf8(value).unwrap().parse::<i64>().unwrap_or(0);
    assert_eq!(cluster.values(&KEYS).iter().map(number).sum::<i64>(), 0);
    cluster.settle();
}

#[test]
fn a_flush_plans_again_after_a_merge() {
    let mut cluster = Cluster::new(&["b", "c"]);
    cluster.run(LEADER, Write, &mset(&["a", "c"], "5"));
    cluster.settle();
    cluster.holds = |message| matches!(message, Message::LockRange(lock) if lock.as_home.is_none());
    let outcome = flush_at(&cluster, LEADER, None);
    cluster.pass(MOMENT / 10);
    cluster.absorb(GroupId(2), GroupId(3));
    cluster.resend_held();
    assert_eq!(answer(cluster.wait(outcome)), Answer::Done);
    assert_eq!(cluster.values(&KEYS), [""; 3]);
}
