//! Tests the limits on patterns, and on the commands that the gateway answers itself.

use super::Rig;
use crate::RespOptions;
use crate::limits::{LISTED_ARGUMENTS_MAX, SUBSCRIPTIONS_MAX};
use crate::node::Client;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Sends the words of `start` followed by `more` as one command, and returns the first line of the reply.
fn send(rig: &mut Rig, start: &str, more: impl IntoIterator<Item = impl Into<String>>) -> String {
    let more = more.into_iter().map(Into::into);
    let words: Vec<String> = start.split(' ').map(str::to_owned).chain(more).collect();
    let arguments = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let reply = rig.send(&format!("*{}\r\n{}", words.len(), arguments.collect::<String>()));
    reply.lines().next().unwrap().to_owned()
}

fn connect(other: &Rig, id: u64) -> Rig {
    let address = (Ipv4Addr::LOCALHOST, 1).into();
    let client = Arc::new(Client::new(id, address, address));
    Rig::of_client(other.service.clone(), other.node.clone(), client, None)
}

#[test]
fn a_costly_pattern_is_rejected_but_any_key_can_be_escaped() {
    let (mut rig, key) = (Rig::new(RespOptions::default()), "a".repeat(4096));
    assert_eq!(send(&mut rig, "SET", [&key[..], "1"]), "+OK");
    assert_eq!(send(&mut rig, "KEYS", [r"\a".repeat(4096) + "*"]), "*1");
    for (start, bytes) in [
        ("KEYS", 5000),
        ("SCAN 0 MATCH", 5000),
        ("COMMAND LIST FILTERBY PATTERN", 5000),
        ("CONFIG GET", 20_000),
    ] {
        let reply = send(&mut rig, start, [format!("*[{}]", "b".repeat(bytes))]);
        assert!(
            reply.starts_with("-ERR") && reply.contains("too long"),
            "{start}: {reply}"
        );
    }
}

#[test]
fn a_page_ends_when_its_pattern_has_used_up_its_steps() {
    let mut rig = Rig::new(RespOptions::default());
    for number in 0..10 {
        rig.service.write(&format!("{}{number}", "a".repeat(4000)), "1");
    }
    let reply = rig.send(&format!("SCAN 0 COUNT 100 MATCH *{}b\n", "a".repeat(500)));
    let (cursor, keys) = super::page(&reply);
    assert!(keys.is_empty());
    assert!(rig.node.cursors.position(cursor).unwrap().ends_with(b"a3"));
}

#[test]
fn the_names_that_the_gateway_looks_up_are_limited() {
    let mut rig = Rig::new(RespOptions::default());
    for start in [
        "COMMAND INFO",
        "COMMAND DOCS",
        "CLIENT LIST ID",
        "CONFIG GET",
        "INFO",
        "HELLO",
        "ACL DELUSER",
    ] {
        let reply = send(&mut rig, start, vec!["7"; LISTED_ARGUMENTS_MAX]);
        assert!(reply.starts_with("-ERR too many arguments"), "{start}: {reply}");
    }
    assert_eq!(send(&mut rig, "COMMAND GETKEYS DEL", vec!["k"; 20_000]), "*20000");
    let reply = send(&mut rig, "UNSUBSCRIBE", vec!["c"; SUBSCRIPTIONS_MAX + 1]);
    assert!(reply.starts_with("-ERR too many subscriptions"), "{reply}");
}

#[test]
fn the_work_of_checking_a_command_against_the_rules_is_limited() {
    let (mut rig, name) = (Rig::new(RespOptions::default()), "a".repeat(4000));
    let pattern = format!("*{}b", &name[..500]);
    rig.expect(&[
        (
            &format!("ACL SETUSER u on >p +@all ~{pattern} ~a* &{pattern} &a*"),
            "+OK",
        ),
        ("AUTH u p", "+OK"),
    ]);
    assert_eq!(send(&mut rig, "EXISTS", [&name]), ":0");
    for start in ["EXISTS", "SUBSCRIBE"] {
        let reply = send(&mut rig, start, [&name; 20]);
        assert!(
            reply.starts_with("-NOPERM") && reply.ends_with("takes too long"),
            "{start}: {reply}"
        );
    }
}

#[test]
fn a_message_disconnects_the_costliest_subscribers_and_reaches_the_others() {
    let (mut publisher, channel) = (Rig::new(RespOptions::default()), "a".repeat(4096));
    let mut ordinary = connect(&publisher, 1);
    let patterns = (0..20_000).map(|number| format!("news.{number}.*"));
    send(&mut ordinary, "PSUBSCRIBE a* *a", patterns);
    // Each of these subscribers is far below the limit, but together they exceed it.
    let subscribe = |id| {
        let mut rig = connect(&publisher, id);
        send(
            &mut rig,
            "PSUBSCRIBE",
            (0..10).map(|number| format!("*aaaaaaaaaaaaab{id}.{number}")),
        );
        rig
    };
    let costly: Vec<Rig> = (10..50).map(subscribe).collect();
    assert_eq!(send(&mut publisher, "PUBLISH news.7.x", ["m"]), ":1");
    assert!(!costly.iter().any(|rig| rig.session.is_aborted()));
    assert_eq!(send(&mut publisher, "PUBLISH", [&channel[..], "m"]), ":2");
    assert_eq!(ordinary.turn().matches("pmessage").count(), 3);
    assert!(!ordinary.session.is_aborted());
    let kept = costly.iter().filter(|rig| !rig.session.is_aborted()).count();
    assert!((10..15).contains(&kept), "{kept}");
}
