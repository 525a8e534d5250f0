//! Tests the reads that wait for their confirmation outside the pipeline.

use super::*;
use crate::testing::{Gateway, read_reply};
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;

/// Returns a session whose `GET k` is waiting for its confirmation.
fn waiting() -> Rig {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("SET k old\n");
    rig.service.reads_directly.store(true, Ordering::Relaxed);
    rig.service.hold();
    assert_eq!(rig.send("GET k\n"), "");
    assert!(!rig.session.wants_input());
    rig
}

#[test]
fn later_commands_wait_for_a_held_read_even_if_it_is_repeated() {
    for is_confirmed in [true, false] {
        let mut rig = waiting();
        assert_eq!(rig.send("PING\nSET k new\n"), "");
        assert_eq!(rig.service.held().len(), 1);
        if !is_confirmed {
            rig.service.refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
        }
        let replies = rig.turn() + &rig.finish();
        assert_eq!(words(&replies), "$3 old +PONG +OK");
    }
}

/// Returns a session that evaluates reads itself, and whose service holds all requests.
fn reading() -> Rig {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("SET a 1\nHSET z f 2\nSELECT 1\nSET a 3\nSELECT 0\n");
    rig.service.reads_directly.store(true, Ordering::Relaxed);
    rig.service.hold();
    rig
}

#[test]
fn the_reads_of_a_pipeline_wait_for_one_confirmation_in_any_ranges() {
    let mut rig = reading();
    assert_eq!(rig.send("GET a\nHGET z f\nMGET a z y\nEXISTS a z y\nTTL a\n"), "");
    assert_eq!(rig.service.held().len(), 1);
    assert_eq!(words(&rig.release(0)), "$1 1 $1 2 *3 $1 1 $-1 $-1 :2 :-1");
}

#[test]
fn held_reads_keep_their_place_and_their_settings_before_any_other_command() {
    for (commands, expected) in [
        ("GET a\nINCR a\nGET a\n", "$1 1 :2 $1 2"),
        ("GET a\nSELECT 1\nGET a\n", "$1 1 +OK $1 3"),
        (
            "GET a\nGET\nGET y\n",
            "$1 1 -ERR wrong number of arguments for 'get' command $-1",
        ),
        (
            "GET y\nGET z\nGET a\n",
            "$-1 -WRONGTYPE Operation against a key holding the wrong kind of value $1 1",
        ),
        ("GET a\nPING\nGET a\n", "$1 1 +PONG $1 1"),
        (
            "GET a\n*x\r\n",
            "$1 1 -ERR Protocol error: invalid multibulk length",
        ),
    ] {
        let mut rig = reading();
        assert_eq!(rig.send(commands), "");
        assert_eq!(words(&rig.finish()), expected);
    }
}

#[test]
fn a_long_pipeline_of_reads_is_held_in_parts() {
    let mut rig = reading();
    rig.service.write("long", &"x".repeat(50_000));
    assert_eq!(rig.send(&"GET long\n".repeat(20)), "");
    assert_eq!(rig.release(0).matches("$50000").count(), 3);
    assert_eq!(rig.finish().matches("$50000").count(), 17);
}

#[tokio::test]
async fn reads_that_are_not_confirmed_are_all_repeated() {
    let replies = with_and_without(Check::HeldReads, async || {
        let mut rig = reading();
        rig.send("GET a\nHGET z f\n");
        rig.service.write("a", "5");
        rig.service.refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
        words(&(rig.turn() + &rig.finish()))
    })
    .await;
    assert_eq!(replies, ["$1 5 $1 2", "$1 1 $1 2"]);
}

#[test]
fn the_wait_for_a_confirmation_counts_against_the_timeout() {
    let timeout = RespOptions::default().request_timeout;
    let wait = Duration::from_millis(20);
    let mut rig = waiting();
    // pace: The session measures the wait with the real clock.
    std::thread::sleep(wait);
    rig.service.refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
    rig.turn();
    assert!(rig.service.peek(0).0.timeout <= timeout - wait);
    rig.service.release(0);
    assert_eq!(words(&rig.turn()), "$3 old");
    rig.send("SET k new\n");
    assert!(rig.service.peek(0).0.timeout > timeout - wait);
}

#[test]
fn a_closing_connection_gets_the_reply_to_its_held_read() {
    let mut rig = waiting();
    rig.session.close();
    assert!(!rig.session.is_finished());
    assert_eq!(words(&rig.finish()), "$3 old");
    assert!(rig.session.is_finished());
}

/// Returns a gateway and its client, whose `GET k` waits for its confirmation and has lent its reply.
fn lending(options: RespOptions) -> (Gateway, Arc<MemoryService>, BufReader<TcpStream>) {
    let service = Arc::new(MemoryService::new(&[]));
    service.write("k", "old");
    service.reads_directly.store(true, Ordering::Relaxed);
    let gateway = Gateway::start(service.clone(), options).unwrap();
    let mut client = BufReader::new(TcpStream::connect(gateway.address).unwrap());
    // The first calls of a command are timed, so their replies are not lent.
    for _ in 0..33 {
        client.get_mut().write_all(b"GET k\r\n").unwrap();
        assert_eq!(read_reply(&mut client).unwrap(), b"$3\r\nold\r\n");
    }
    service.hold();
    client.get_mut().write_all(b"GET k\r\n").unwrap();
    let wait = |client: &TcpStream, time| client.set_read_timeout(Some(time)).unwrap();
    wait(client.get_ref(), Duration::from_millis(50));
    loop {
        let is_held = !service.held().is_empty();
        assert!(client.get_ref().peek(&mut [0]).is_err(), "an unconfirmed reply");
        if is_held {
            wait(client.get_ref(), Duration::from_secs(20));
            return (gateway, service, client);
        }
    }
}

#[test]
fn the_confirming_thread_sends_a_lent_reply_and_counts_it() {
    let options = RespOptions::default();
    let counters = options.counters.clone();
    let (_gateway, service, mut client) = lending(options);
    service.release(0);
    assert!(rustix::io::ioctl_fionread(client.get_ref()).unwrap() > 0);
    assert_eq!(counters.lookups[1].load(Ordering::Relaxed), 34);
    client.get_mut().write_all(b"QUIT\r\n").unwrap();
    let mut replies = String::new();
    client.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, "$3\r\nold\r\n+OK\r\n");
    assert_eq!(counters.lookups[1].load(Ordering::Relaxed), 34);
}

#[test]
fn a_lent_reply_is_discarded_if_it_is_not_confirmed() {
    let (_gateway, service, mut client) = lending(RespOptions::default());
    service.write("k", "new");
    service.refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
    while service.held().is_empty() {
        std::thread::yield_now();
    }
    service.release(0);
    assert_eq!(read_reply(&mut client).unwrap(), b"$3\r\nnew\r\n");
}

#[test]
fn a_command_that_follows_a_lent_reply_is_answered_after_it() {
    for is_early in [true, false] {
        let (_gateway, service, mut client) = lending(RespOptions::default());
        if !is_early {
            service.release(0);
        }
        client.get_mut().write_all(b"PING\r\n").unwrap();
        if is_early {
            service.release(0);
        }
        assert_eq!(read_reply(&mut client).unwrap(), b"$3\r\nold\r\n");
        assert_eq!(read_reply(&mut client).unwrap(), b"+PONG\r\n");
    }
}
