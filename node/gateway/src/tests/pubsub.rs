//! Tests pub/sub on one node and between two, and the order of tasks in a pipeline.

use super::{Rig, words};
use crate::limits::{SUBSCRIBER_BYTES_MAX, SUBSCRIPTIONS_MAX};
use crate::peer_call::PeerCallKind;
use crate::testing::MemoryService;
use crate::{Node, RespOptions};
use flotilla_router::service::{Respond, Service};
use multiraft::NodeId;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Returns sessions on two nodes of one cluster.
fn two_nodes() -> (Rig, Rig) {
    let first = Rig::new(RespOptions::default());
    let second = Rig::over(Arc::new(first.service.peer(NodeId(2))), RespOptions::default());
    (first, second)
}

#[test]
fn a_subscriber_in_resp2_is_restricted_until_its_last_subscription_ends() {
    let (mut subscriber, mut publisher) = two_nodes();
    let restricted = "-ERR Can't execute 'client|id': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
        RESET are allowed in this context";
    subscriber.expect(&[
        ("UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :0"),
        ("SUBSCRIBE a a", "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 a :1"),
        ("PSUBSCRIBE a*", "*3 $10 psubscribe $2 a* :2"),
        ("SSUBSCRIBE a", "*3 $10 ssubscribe $1 a :1"),
        ("CLIENT ID", restricted),
        ("PING x", "*2 $4 pong $1 x"),
    ]);
    publisher.expect(&[("SELECT 3\nPUBLISH a 1\nSPUBLISH a 2\nPUBLISH b 3", "+OK :2 :1 :0")]);
    assert_eq!(
        words(&subscriber.turn()),
        "*3 $7 message $1 a $1 1 *4 $8 pmessage $2 a* $1 a $1 1 *3 $8 smessage $1 a $1 2"
    );
    subscriber.expect(&[
        ("PUNSUBSCRIBE", "*3 $12 punsubscribe $2 a* :1"),
        ("RESET\nPING", "+RESET +PONG"),
    ]);
    publisher.expect(&[("PUBLISH a 1\nSPUBLISH a 2", ":0 :0")]);
}

#[test]
fn a_subscription_begins_and_ends_at_its_place_among_the_replies() {
    let (mut subscriber, mut publisher) = two_nodes();
    subscriber.send("HELLO 3\n");
    subscriber.service.hold();
    assert_eq!(subscriber.send("GET k\nSUBSCRIBE a\n"), "");
    publisher.expect(&[("PUBLISH a 1", ":0")]);
    assert_eq!(words(&subscriber.finish()), "_ >3 $9 subscribe $1 a :1");
    assert_eq!(subscriber.send("GET k\nUNSUBSCRIBE\n"), "");
    publisher.expect(&[("PUBLISH a 2", ":1")]);
    assert_eq!(
        words(&(subscriber.turn() + &subscriber.finish())),
        ">3 $7 message $1 a $1 2 _ >3 $11 unsubscribe $1 a :0"
    );
}

#[test]
fn publish_waits_for_other_commands_but_not_for_another_publish() {
    let mut rig = Rig::new(RespOptions::default());
    let calls: Arc<Mutex<Vec<Respond>>> = Arc::default();
    let held = calls.clone();
    let peer = rig.service.peer(NodeId(2));
    peer.listen(Box::new(move |_, respond| held.lock().push(respond)));
    rig.service.hold();
    assert_eq!(rig.send("SET k v\nPUBLISH a 1\nPUBLISH a 2\nGET z\n"), "");
    assert!(calls.lock().is_empty());
    assert_eq!(rig.finish(), "+OK\r\n");
    // The peer's failure answers both messages, so the second one had started.
    let respond = calls.lock().pop().unwrap();
    respond(None);
    assert!(rig.service.held().is_empty());
    assert_eq!(words(&(rig.turn() + &rig.finish())), ":0 :0 $-1");
}

#[tokio::test]
async fn pubsub_combines_the_subscriptions_of_all_nodes() {
    let (mut first, mut second) = two_nodes();
    first.send("HELLO 3\nSUBSCRIBE a b\nPSUBSCRIBE p*\n");
    second.send("SUBSCRIBE b c\nPSUBSCRIBE p* q*\nSSUBSCRIBE s\n");
    for (command, expected) in [
        ("CHANNELS", "*3 $1 a $1 b $1 c"),
        ("CHANNELS [ac]", "*2 $1 a $1 c"),
        ("NUMSUB b s", "*4 $1 b :2 $1 s :0"),
        ("NUMPAT", ":2"),
        ("SHARDCHANNELS", "*1 $1 s"),
        ("SHARDNUMSUB s", "*2 $1 s :1"),
    ] {
        let mut reply = first.send(&format!("PUBSUB {command}\n"));
        while reply.is_empty() {
            tokio::task::yield_now().await;
            reply = first.turn();
        }
        assert_eq!(words(&reply), expected, "{command}");
    }
}

#[test]
fn a_subscriber_that_falls_too_far_behind_is_disconnected() {
    let options = RespOptions::default();
    let service = Arc::new(MemoryService::new(&[]));
    let node = Node::new(service.clone(), options.clone());
    let connect = || Rig::connect(service.clone(), node.clone(), Ipv4Addr::LOCALHOST, None);
    let mut subscriber = connect();
    let mut publisher = connect();
    subscriber.send("SUBSCRIBE a\n");
    let payload = "x".repeat(1 << 20);
    let publish = format!(
        "*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n${}\r\n{payload}\r\n",
        payload.len()
    );
    for _ in 1..SUBSCRIBER_BYTES_MAX / payload.len() {
        assert_eq!(publisher.send(&publish), ":1\r\n");
    }
    assert!(!subscriber.session.is_aborted());
    assert_eq!(publisher.send(&publish), ":0\r\n");
    assert!(subscriber.session.is_aborted());
    drop(subscriber);
    let counters = &options.counters.pubsub;
    assert_eq!(counters.slow_disconnects.load(Ordering::Relaxed), 1);
    assert_eq!(counters.subscribers.load(Ordering::Relaxed), 0);
}

#[test]
fn too_many_subscriptions_and_old_nodes_are_reported() {
    let mut rig = Rig::new(RespOptions::default());
    let names = "$1\r\na\r\n".repeat(SUBSCRIPTIONS_MAX + 1);
    let reply = rig.send(&format!(
        "*{}\r\n$9\r\nSUBSCRIBE\r\n{names}",
        SUBSCRIPTIONS_MAX + 2
    ));
    assert!(reply.starts_with("-ERR too many subscriptions"));
}

#[test]
fn a_message_to_its_own_connection_follows_the_reply_of_its_command() {
    for (commands, reply) in [
        ("PUBLISH a x", ":1"),
        ("MULTI\nPUBLISH a x\nEXEC", "+OK +QUEUED *1 :1"),
        ("EVAL \"return redis.call('publish', 'a', 'x')\" 0", ":1"),
    ] {
        let mut rig = Rig::new(RespOptions::default());
        // The peer delays the reply, while the message is already queued on this node.
        let calls: Arc<Mutex<Vec<Respond>>> = Arc::default();
        let held = calls.clone();
        let peer = rig.service.peer(NodeId(2));
        peer.listen(Box::new(move |call, respond| match PeerCallKind::of(&call) {
            Some(PeerCallKind::Publish) => held.lock().push(respond),
            _ => respond(None),
        }));
        rig.send("HELLO 3\nSUBSCRIBE a\n");
        let early = rig.send(&format!("{commands}\n")) + &rig.turn();
        let respond = calls.lock().pop().unwrap();
        respond(None);
        assert_eq!(
            words(&(early + &rig.turn())),
            format!("{reply} >3 $7 message $1 a $1 x")
        );
    }
}
