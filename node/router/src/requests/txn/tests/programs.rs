//! Tests the reservations of programs beside transactions and plain writes.

use super::cluster::{Cluster, GATEWAY, STEP, answer};
use super::{add, mset, slice, transfer};
use crate::requests::limits::{LOCK_WAIT_MAX, RESERVATION_LIFE};
use crate::service::Kind::{Read, Write};
use crate::service::{Request, Target};
use bytes::Bytes;
use flotilla_kv::query::fetch::Reservation;
use flotilla_kv::txn::protocol::Message;
use flotilla_kv::{Answer, Failure, Install, Query, Watched};
use flotilla_telemetry::metrics::Api;
use multiraft::{AnswerSink, GroupId, Outcome, Refusal, Term, Ticket};
use std::sync::{Arc, OnceLock};

fn reserve(key: &str, holder: u64, waits: bool) -> Bytes {
    let keys = vec![slice(key)];
    let reservation = Some(Reservation {
        holder,
        waits,
        is_reader: false,
    });
    Query::Heads { keys, reservation }.encode()
}

fn release(key: &str, holder: u64) -> Bytes {
    Query::Release {
        key: slice(key),
        holder,
    }
    .encode()
}

#[test]
fn writers_wait_for_a_reservation_but_the_install_of_its_program_does_not() {
    let mut cluster = Cluster::new(&["m"]);
    cluster.run(GATEWAY, Read, &reserve("a", 1, true));
    cluster.run(GATEWAY, Read, &reserve("z", 1, true));
    let mut writers = [transfer("a", "z"), add("z", 5)].map(|write| cluster.submit(GATEWAY, Write, &write));
    cluster.pass(LOCK_WAIT_MAX + 10 * STEP);
    let absent = |key| Watched {
        key: slice(key),
        version: None,
    };
    let install = Install::of_checks(vec![absent("a"), absent("z")]);
    let before = cluster.elapsed();
    assert_eq!(cluster.run(GATEWAY, Write, &install), Answer::Done);
    assert!(cluster.elapsed() - before < 20 * STEP);
    assert!(writers.iter_mut().all(|writer| writer.try_recv().is_err()));
    for key in ["a", "z"] {
        cluster.run(GATEWAY, Read, &release(key, 1));
    }
    writers
        .into_iter()
        .for_each(|writer| drop(answer(cluster.wait(writer))));
    assert!(cluster.elapsed() < RESERVATION_LIFE);
    assert_eq!(cluster.values(&["a", "z"]), ["-1", "6"]);
    cluster.settle();
}

#[test]
fn a_batch_is_returned_after_one_wait_for_a_reservation() {
    let mut cluster = Cluster::new(&[]);
    cluster.run(GATEWAY, Read, &reserve("a", 1, true));
    let group = GroupId(2);
    let commands = 2;
    let outcome = cluster.submit_to(
        GATEWAY,
        Target::Batch {
            group,
            commands,
            is_shared: false,
        },
        Write,
        &transfer("b", "a"),
    );
    assert_eq!(answer(cluster.wait(outcome)), Answer::Failed(Failure::Locked));
    assert!(cluster.elapsed() < 2 * LOCK_WAIT_MAX);
}

#[test]
fn transactions_and_programs_get_a_key_in_the_order_of_their_arrival() {
    let mut cluster = Cluster::new(&["m"]);
    cluster.run(GATEWAY, Read, &reserve("a", 1, true));
    let mut submit = |kind, payload: Bytes| {
        let outcome = cluster.submit(GATEWAY, kind, &payload);
        cluster.pass(20 * STEP);
        outcome
    };
    let first = submit(Write, mset(&["a", "z"], "first"));
    let second = submit(Read, reserve("a", 2, true));
    let mut third = submit(Write, mset(&["a", "z"], "third"));
    cluster.run(GATEWAY, Read, &release("a", 1));
    answer(cluster.wait(first));
    answer(cluster.wait(second));
    cluster.pass(2 * LOCK_WAIT_MAX);
    assert!(third.try_recv().is_err());
    assert_eq!(cluster.values(&["a"]), ["first"]);
    // The second program never releases its key, which therefore expires.
    answer(cluster.wait(third));
    cluster.settle();
}

#[test]
fn a_key_whose_lock_is_on_its_way_into_the_log_cannot_be_reserved() {
    let mut cluster = Cluster::new(&["m"]);
    cluster.holds = |message| matches!(message, Message::Lock(_));
    let transaction = cluster.submit(GATEWAY, Write, &transfer("a", "z"));
    cluster.pass(10 * STEP);
    assert_eq!(cluster.run(GATEWAY, Read, &reserve("a", 1, false)), Answer::Nil);
    let mut program = cluster.submit(GATEWAY, Read, &reserve("a", 2, true));
    cluster.pass(10 * STEP);
    assert!(program.try_recv().is_err());
    cluster.holds = |_| false;
    answer(cluster.wait(transaction));
    assert!(matches!(answer(cluster.wait(program)), Answer::Values(rows) if rows[0].is_some()));
    cluster.settle();
}

#[test]
fn a_reader_pauses_only_the_transactions_that_begin_after_it() {
    let mut cluster = Cluster::new(&["m"]);
    let pause = |holder| {
        let keys = vec![slice("a")];
        let reservation = Some(Reservation {
            holder,
            waits: false,
            is_reader: true,
        });
        Query::Heads { keys, reservation }.encode()
    };
    assert_eq!(cluster.run(GATEWAY, Read, &pause(1)), Answer::Nil);
    let mut paused = cluster.submit(GATEWAY, Write, &transfer("a", "z"));
    cluster.pass(15 * STEP);
    cluster.run(GATEWAY, Write, &add("a", 5));
    cluster.run(GATEWAY, Read, &pause(2));
    assert!(paused.try_recv().is_err());
    cluster.run(GATEWAY, Read, &release("a", 1));
    answer(cluster.wait(paused));
    assert!(cluster.elapsed() < crate::requests::limits::READER_PAUSE_MAX);
    assert_eq!(cluster.values(&["a", "z"]), ["4", "1"]);
    cluster.settle();
}

/// The sink of a request that its caller has withdrawn.
struct Withdrawn(OnceLock<Outcome>);

impl AnswerSink for Withdrawn {
    fn answer(&self, _number: u64, outcome: Outcome) {
        self.0.set(outcome).unwrap();
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        false
    }
}

#[test]
fn a_withdrawn_write_is_neither_retried_nor_committed() {
    for payload in [add("a", 1), transfer("a", "z")] {
        let mut cluster = Cluster::new(&["m"]);
        cluster.run(GATEWAY, Read, &reserve("a", 1, true));
        let request = Request::new(Target::Keys("a".into()), Write, payload, super::TIMEOUT);
        let withdrawn = Arc::new(Withdrawn(OnceLock::new()));
        let sink = withdrawn.clone();
        cluster.nodes[GATEWAY]
            .service(Api::Resp)
            .submit(request, Ticket { sink, number: 0 });
        cluster.settle();
        assert_eq!(withdrawn.0.get(), Some(&Outcome::Refused(Refusal::Overloaded)));
        assert_eq!(cluster.values(&["a", "z"]), ["", ""]);
    }
}
