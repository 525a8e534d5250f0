//! Tests the blocking commands on one node.

use super::{Rig, words};
use crate::RespOptions;
use crate::clients::client::Client;
use crate::dispatch::blocking;
use crate::node::Node;
use crate::testing::{Gateway, MemoryService};
use flotilla_router::service::{Kind, Service};
use multiraft::{Outcome, Refusal};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(10);
const NO_GROUP: &str = "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option";

/// Returns sessions of one node, whose ranges are split at `m`. No poll runs, so only notifications wake them.
fn clients<const N: usize>() -> (Arc<Node>, [Rig; N]) {
    let service = Arc::new(MemoryService::new(&[b"m"]));
    let node = Node::new(service.clone(), RespOptions::default());
    let rigs = std::array::from_fn(|id| {
        let address = (Ipv4Addr::LOCALHOST, 1).into();
        let client = Arc::new(Client::new(id as u64, address, address));
        node.clients().insert(client.id, client.clone());
        Rig::of_client(service.clone(), node.clone(), client, None)
    });
    (node, rigs)
}

/// Lets the other tasks run until they have nothing to do.
async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

impl Rig {
    /// Sends a command that must then wait.
    async fn block(&mut self, command: &str) {
        let reply = self.send(&format!("{command}\n"));
        settle().await;
        assert_eq!(reply + &self.turn(), "", "{command}");
    }

    /// Sends `input`, and returns the `words` of the next replies.
    async fn ask(&mut self, input: &str) -> String {
        let mut reply = self.send(input);
        let deadline = Instant::now() + TIMEOUT;
        while reply.is_empty() {
            assert!(Instant::now() < deadline, "there is no reply");
            settle().await;
            reply = self.turn();
        }
        words(&reply)
    }

    /// Answers the requests that are held back until none is left, and returns their kinds.
    async fn release_all(&mut self) -> Vec<Kind> {
        let mut kinds = Vec::new();
        settle().await;
        while let Some((_, kind)) = self.service.held().first() {
            kinds.push(*kind);
            self.service.release(0);
            settle().await;
        }
        kinds
    }
}

#[tokio::test]
async fn a_command_that_has_reached_no_leader_delays_its_error_until_the_node_could_close() {
    let (_node, [mut waiter]) = clients();
    waiter.service.hold();
    waiter.block("BRPOP q 0.01").await;
    waiter
        .service
        .refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
    let refused = Instant::now();
    let reply = waiter.ask("").await;
    assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    assert!(refused.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn waiters_are_served_in_order_with_one_write_for_each_element() {
    let (node, [mut first, mut second, mut third, mut pusher]) = clients();
    pusher.service.hold();
    for waiter in [&mut first, &mut second, &mut third] {
        waiter.block("BLPOP q 0").await;
        assert_eq!(waiter.release_all().await, [Kind::Read]);
    }
    assert!(pusher.send("INFO clients\n").contains("blocked_clients:3"));
    assert!(pusher.send("CLIENT LIST ID 1\n").contains("flags=b"));
    pusher.send("RPUSH q a b\n");
    let kinds = pusher.release_all().await;
    assert_eq!(kinds.iter().filter(|kind| **kind == Kind::Write).count(), 3);
    assert_eq!(
        words(&(first.turn() + &second.turn())),
        "*2 $1 q $1 a *2 $1 q $1 b"
    );
    assert_eq!(third.turn(), "");
    drop(third);
    assert_eq!(pusher.release_all().await, []);
    assert!(node.waiters.keys().is_empty());
}

#[tokio::test]
async fn any_write_to_a_key_in_any_range_ends_the_wait() {
    let (_node, [mut waiter, mut other]) = clients();
    for (command, writes, reply) in [
        ("BRPOP a z 0", "SET a string\nRPUSH z 1", "*2 $1 z $1 1"),
        ("BLMOVE b y LEFT LEFT 0", "RPUSH c 2\nRENAME c b", "$1 2"),
        ("BZPOPMIN d 0", "MULTI\nZADD d 1 m\nEXEC", "*3 $1 d $1 m $1 1"),
        ("BLMPOP 0 1 e LEFT COUNT 5", "RPUSH e 3", "*2 $1 e *1 $1 3"),
    ] {
        waiter.block(command).await;
        other.send(&format!("{writes}\n"));
        assert_eq!(waiter.ask("").await, reply, "{command}");
    }
    assert!(waiter.ask("BLPOP a 0\n").await.starts_with("-WRONGTYPE"));
    assert_eq!(waiter.ask("BRPOPLPUSH f g 0.001\nPING\n").await, "*-1 +PONG");
    assert_eq!(waiter.exec("BLPOP f 0"), "*1 *-1");
}

#[tokio::test]
async fn a_timeout_waits_for_the_attempt_in_flight() {
    let (_node, [mut waiter, mut other]) = clients();
    waiter.block("BLPOP q 0").await;
    other.send("RPUSH q a\n");
    other.service.hold();
    settle().await;
    other.service.release(0);
    settle().await;
    assert_eq!(other.service.held()[0].1, Kind::Write);
    other.expect(&[("CLIENT UNBLOCK 0", ":1")]);
    other.service.refuse(0, Outcome::Unknown);
    other.release_all().await;
    assert_eq!(waiter.ask("").await, "*2 $1 q $1 a");
}

#[tokio::test]
async fn a_client_that_disconnects_or_is_unblocked_takes_nothing() {
    let (_node, [mut closed, mut dropped, mut unblocked, mut other]) = clients();
    closed.block("BLPOP q 0\nLPOP q").await;
    dropped.block("BLPOP q 0").await;
    unblocked.block("BLPOP q 0").await;
    closed.session.end();
    closed.turn();
    drop(dropped);
    other.expect(&[("CLIENT UNBLOCK 2 ERROR\nCLIENT UNBLOCK 3\nRPUSH q a", ":1 :0 :1")]);
    assert_eq!(
        unblocked.ask("").await,
        "-UNBLOCKED client unblocked via CLIENT UNBLOCK"
    );
    assert!(closed.turn().is_empty() && closed.session.is_finished());
    other.expect(&[("LLEN q", ":1")]);
}

#[tokio::test]
async fn a_client_that_disconnects_during_a_stall_takes_nothing() {
    for stalled in [Kind::Read, Kind::Write] {
        let (_node, [mut closed, mut other]) = clients();
        other.expect(&[("RPUSH q a", ":1")]);
        other.service.hold();
        closed.block("BLPOP q 0").await;
        if stalled == Kind::Write {
            other.service.release(0);
            settle().await;
        }
        assert!(other.service.held()[0].1 == stalled && other.service.peek(0).1);
        closed.session.end();
        // pace: The connection's own timer advances the session at this time.
        tokio::time::sleep_until(closed.session.delayed_until().unwrap()).await;
        closed.turn();
        if stalled == Kind::Write {
            assert!(!other.service.peek(0).1, "the attempt is withdrawn");
            other.service.refuse(0, Outcome::Unknown);
        }
        assert!(!other.release_all().await.contains(&Kind::Write));
        closed.turn();
        assert!(closed.session.is_finished());
    }
}

#[tokio::test]
async fn a_waiter_that_loses_its_right_gets_an_error() {
    let (_node, [mut waiter, mut admin]) = clients();
    admin.expect(&[("ACL SETUSER u on >p +@all ~q", "+OK")]);
    waiter.expect(&[("AUTH u p", "+OK")]);
    waiter.block("BLPOP q 0").await;
    admin.expect(&[("ACL SETUSER u resetkeys", "+OK")]);
    assert!(waiter.ask("").await.starts_with("-NOPERM"));
}

#[tokio::test]
async fn streams_are_read_from_their_end_at_the_start_of_the_command() {
    let (_node, [mut reader, mut member, mut idle, mut other]) = clients();
    other.send("XADD s 1 f old\nXGROUP CREATE s g $\n");
    reader.block("XREAD BLOCK 0 STREAMS s $").await;
    member.block("XREADGROUP GROUP g a BLOCK 0 STREAMS s >").await;
    idle.block("XREADGROUP GROUP g b BLOCK 0 STREAMS s >").await;
    other.send("XADD s 2 f new\n");
    for waiter in [&mut reader, &mut member] {
        assert_eq!(waiter.ask("").await, "*1 *2 $1 s *1 *2 $3 2-0 *2 $1 f $3 new");
    }
    member.block("XREADGROUP GROUP g a BLOCK 0 STREAMS s >").await;
    other.send("DEL s\n");
    for waiter in [&mut idle, &mut member] {
        assert_eq!(waiter.ask("").await, NO_GROUP);
    }
}

#[tokio::test]
async fn a_waiting_consumer_gets_the_error_of_a_new_command() {
    let (_node, [mut member, mut other]) = clients();
    for (write, error) in [("XGROUP DESTROY s g", NO_GROUP), ("SET s text", "-WRONGTYPE")] {
        other.send("XGROUP CREATE s g $ MKSTREAM\n");
        member.block("XREADGROUP GROUP g a BLOCK 0 STREAMS s >").await;
        other.send(&format!("{write}\n"));
        assert!(member.ask("").await.starts_with(error), "{write}");
    }
}

#[tokio::test]
async fn a_consumer_that_finds_nothing_is_created_and_is_not_idle() {
    let (_node, [mut first, mut second, mut other]) = clients();
    other.send("XGROUP CREATE s g $ MKSTREAM\n");
    other.service.hold();
    for (waiter, time) in [(&mut first, 1 << 50), (&mut second, 1 << 51)] {
        other.service.set_clock(time);
        waiter.block("XREADGROUP GROUP g a BLOCK 0 STREAMS s >").await;
        let kinds = other.release_all().await;
        let writes = kinds.iter().filter(|kind| **kind == Kind::Write);
        assert_eq!(writes.count(), 1, "the waiters do not wake each other for ever");
        let consumers = words(&(other.send("XINFO CONSUMERS s g\n") + &other.finish()));
        assert!(consumers.contains("idle :0 "), "{consumers}");
    }
}

#[tokio::test]
async fn a_read_that_has_waited_returns_all_new_entries() {
    let (_node, [mut reader, mut other]) = clients();
    reader.block("XREAD BLOCK 0 STREAMS s $").await;
    other.exec("XADD s * f v\n".repeat(1001).trim_end());
    assert!(reader.ask("").await.starts_with("*1 *2 $1 s *1001 "));
}

#[tokio::test]
async fn the_poll_recovers_from_an_outage_and_a_lost_notification() {
    let (node, [mut waiter, mut other]) = clients();
    other.service.listen(Box::new(|_, _| {}));
    other.service.hold();
    waiter.block("BLPOP q 0").await;
    other
        .service
        .refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
    other.send("RPUSH q a\n");
    assert_eq!(other.release_all().await, [Kind::Write]);
    assert_eq!(waiter.turn(), "");
    tokio::spawn(async move { blocking::poll(&node).await });
    let deadline = Instant::now() + TIMEOUT;
    while !other.release_all().await.contains(&Kind::Write) {
        assert!(Instant::now() < deadline, "the poll wakes the waiter");
    }
    assert_eq!(waiter.ask("").await, "*2 $1 q $1 a");
}

#[test]
fn a_blocked_client_does_not_delay_a_shutdown() {
    let gateway = Gateway::start(Arc::new(MemoryService::new(&[])), RespOptions::default()).unwrap();
    let mut stream = TcpStream::connect(gateway.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"BLPOP q 0.5\nBLPOP q 0\n").unwrap();
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"*-1\r\n");
    drop(gateway);
    // The client would repeat the first command too if the second one got no reply.
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert!(
        rest.starts_with("-REFUSED TRYAGAIN ") && rest.lines().count() == 1,
        "{rest}"
    );
}

#[tokio::test]
async fn a_claiming_read_wakes_when_an_entry_is_released_or_becomes_idle() {
    let (_node, [mut reader, mut patient, mut eager, mut other]) = clients();
    other.ask("XGROUP CREATE s g 0 MKSTREAM\n").await;
    other.ask("XADD s 1 f v\n").await;
    other.ask("XREADGROUP GROUP g a STREAMS s >\n").await;
    // The first waiter of the group cannot claim, and must not hide the release from the second.
    reader.block("XREADGROUP GROUP g b BLOCK 0 STREAMS s >").await;
    patient
        .block("XREADGROUP GROUP g c BLOCK 0 CLAIM 900000 STREAMS s >")
        .await;
    assert_eq!(other.ask("XNACK s g FAIL IDS 1 1\n").await, ":1");
    assert!(patient.ask("").await.contains("1-0"));

    let claimed = eager
        .ask("XREADGROUP GROUP g d BLOCK 0 CLAIM 200 STREAMS s >\n")
        .await;
    let numbers: Vec<u64> = claimed
        .split(" :")
        .skip(1)
        .map(|number| number.parse().unwrap())
        .collect();
    assert!(matches!(numbers[..], [idle, 2] if idle >= 200), "{claimed}");
    assert_eq!(reader.turn(), "");
}
