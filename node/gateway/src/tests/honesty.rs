//! Tests that replies report the effect of a command correctly. An error must not say "nothing was changed"
//! after a change, and a change must not go unreported.

use crate::RespOptions;
use crate::tests::Rig;
use flotilla_router::service::Kind;
use multiraft::{Outcome, Refusal};
use std::time::Duration;

const NO_LEADER: Outcome = Outcome::Refused(Refusal::NotLeader(None));

/// Sends a command, completes its requests with `outcomes`, and returns the
/// reply. A request whose outcome is `None` is executed normally.
fn replied<const N: usize>(rig: &mut Rig, command: &str, outcomes: [Option<Outcome>; N]) -> String {
    rig.service.hold();
    assert_eq!(rig.send(command), "");
    let mut reply = String::new();
    for outcome in outcomes {
        match outcome {
            Some(Outcome::Unknown) => rig.service.lose_for_good(0),
            Some(outcome) => rig.service.refuse(0, outcome),
            None => rig.service.release(0),
        }
        reply += &rig.turn();
    }
    reply
}

#[test]
fn a_read_fails_if_one_of_its_ranges_does() {
    let mut rig = Rig::new(RespOptions::default());
    let reply = replied(&mut rig, "EXISTS a z\r\n", [None, Some(NO_LEADER)]);
    assert!(reply.starts_with("-CLUSTERDOWN "), "{reply}");
}

/// Returns a session whose cluster has an old node, so that it flushes in steps.
fn flushing(request_timeout: Duration) -> Rig {
    let rig = Rig::new(RespOptions {
        request_timeout,
        ..RespOptions::default()
    });
    rig.service
        .has_old_node
        .store(true, std::sync::atomic::Ordering::Relaxed);
    rig
}

#[test]
fn an_atomic_flush_is_one_request_that_is_never_repeated() {
    let mut rig = Rig::new(RespOptions::default());
    let reply = replied(&mut rig, "FLUSHALL\r\n", [Some(Outcome::Unknown)]);
    assert!(reply.starts_with("-UNKNOWN "), "{reply}");
    let reply = replied(&mut rig, "FLUSHALL\r\n", [Some(NO_LEADER)]);
    assert!(reply.contains("CLUSTERDOWN "), "{reply}");
}

/// Sends FLUSHALL to two ranges with one key each, and returns the reply. The deletes complete with
/// `outcomes`, and all other requests succeed.
fn flushed(rig: &mut Rig, outcomes: [Option<Outcome>; 2]) -> String {
    rig.send("SET a 1\r\nSET z 1\r\n");
    let mut reply = rig.finish();
    assert_eq!(
        replied(rig, "FLUSHALL\r\n", [None, None, None]),
        "",
        "after {reply}"
    );
    // The last range has a request for each side of the libraries of functions.
    let [first, last] = outcomes;
    reply = replied(rig, "", [first, last.clone(), last]);
    reply + &rig.finish()
}

#[test]
fn a_flush_continues_after_a_lost_response() {
    let mut rig = flushing(Duration::from_secs(60));
    assert_eq!(flushed(&mut rig, [Some(Outcome::Unknown), None]), "+OK\r\n");
    assert_eq!(rig.send("EXISTS a z\r\n") + &rig.finish(), ":0\r\n");
    let reply = flushed(&mut rig, [None, Some(NO_LEADER)]);
    assert!(reply.starts_with("-UNKNOWN "), "{reply}");
    let reply = flushed(&mut rig, [Some(NO_LEADER), Some(NO_LEADER)]);
    assert!(reply.starts_with("-CLUSTERDOWN "), "{reply}");
    let reply = flushed(&mut flushing(Duration::ZERO), [Some(Outcome::Unknown), None]);
    assert!(reply.starts_with("-UNKNOWN "), "{reply}");
}

#[test]
fn a_flush_names_the_keys_that_it_deletes_and_nothing_overtakes_it() {
    let mut rig = flushing(Duration::from_secs(60));
    for number in 0..300 {
        assert_eq!(rig.send(&format!("SET a{number:01000} 1\r\n")), "+OK\r\n");
    }
    rig.service.hold();
    let mut replies = rig.send(&format!(
        "FLUSHALL\r\nGET a{:01000}\r\nSET b 1\r\nDBSIZE\r\n",
        299
    ));
    let mut writes = 0;
    while let Some((_, kind)) = rig.service.held().first() {
        writes += usize::from(*kind == Kind::Write);
        replies += &rig.release(0);
    }
    assert_eq!(replies, "+OK\r\n$-1\r\n+OK\r\n:1\r\n");
    assert_eq!(
        writes,
        10 + 3 + 1,
        "deletes of 33 keys, the last step in each piece of a range, and SET"
    );
}

/// Runs a transaction that reads and deletes 40 values of 1 MiB each, and returns the reply to EXEC.
fn take_all(rig: &mut Rig) -> String {
    let keys = || (0..40).map(|number| format!("{{q}}{number}"));
    for key in keys() {
        assert_eq!(rig.send(&format!("SETRANGE {key} 1048575 x\r\n")), ":1048576\r\n");
    }
    rig.send("MULTI\r\n");
    for key in keys() {
        rig.send(&format!("GETDEL {key}\r\n"));
    }
    rig.send("INCR {q}n\r\n");
    rig.send("EXEC\r\n")
}

#[test]
fn a_transaction_whose_replies_are_too_long_changes_nothing() {
    let mut rig = Rig::new(RespOptions::default());
    let reply = take_all(&mut rig);
    assert!(reply.starts_with("-EXECABORT "), "{reply}");
    assert!(reply.ends_with("nothing was changed\r\n"), "{reply}");
    assert_eq!(rig.send("EXISTS {q}0 {q}39 {q}n\r\n"), ":2\r\n");
}
