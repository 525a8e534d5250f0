//! Tests which invalidations a client with a cache gets, and when. The tests play the part of the journals.

use super::{Rig, words};
use crate::{Client, ClientReadiness, RespOptions};
use flotilla_kv::{Span, database};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

const ALL_KEYS: &str = ">2 $10 invalidate _";

/// Returns a connection in RESP3 that has turned tracking on with these `options`.
fn tracking(options: &str) -> Rig {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("HELLO 3\n");
    assert_eq!(rig.send(&format!("CLIENT TRACKING ON {options}\n")), "+OK\r\n");
    rig
}

/// Returns the `words` of one message for each of `keys`, whose names are single letters.
fn messages(keys: &str) -> String {
    let message = |key| format!(">2 $10 invalidate *1 $1 {key}");
    keys.chars().map(message).collect::<Vec<_>>().join(" ")
}

impl Rig {
    /// Reports changes of `keys`, whose names are single letters, and returns the `words` of the output.
    fn change(&mut self, keys: &str) -> String {
        for key in keys.bytes() {
            self.node.trackers.invalidate(&[key], None);
        }
        self.after_timers()
    }

    /// Reports a gap for the stored keys from `start` to `end`, and returns the `words` of the output.
    fn gap(&mut self, start: &[u8], end: Option<&[u8]>) -> String {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(self.node.trackers.invalidate_span(Span { start, end }));
        words(&self.turn())
    }

    /// Advances the session until it needs no timer, and returns the `words` of the output.
    fn after_timers(&mut self) -> String {
        let mut output = self.turn();
        while self.session.delayed_until().is_some() {
            std::thread::yield_now();
            output += &self.turn();
        }
        words(&output)
    }
}

#[test]
fn an_invalidation_passes_a_waiting_command_and_follows_each_earlier_reply() {
    let mut rig = tracking("");
    rig.service.write("a", "1");
    rig.send("GET b\nGET c\n");
    rig.service.hold();
    rig.send_apart("GET a\nINCR z\n");
    assert_eq!(rig.change("a"), messages("a"));
    assert_eq!(rig.change("b"), messages("b"));

    // The client now caches an old value, while the other command still waits.
    rig.service.release(0);
    assert_eq!(rig.after_timers(), format!("$1 1 {}", messages("ab")));
    rig.service.release(0);
    assert_eq!(rig.after_timers(), format!(":1 {}", messages("ab")));
    assert_eq!(rig.change("c"), messages("c"));
}

/// Invalidates 10,000 cached keys while a command waits, and advances the connection after each `step` of them.
/// Returns the number of keys that the client has received by name, and the `words` of the output.
fn invalidate_many(step: usize) -> (usize, String) {
    let mut rig = tracking("");
    let keys: Vec<String> = (0..10_000).map(|number| format!("k{number}")).collect();
    for some in keys.chunks(1000) {
        rig.send(&format!("EXISTS {}\n", some.join(" ")));
    }
    rig.service.hold();
    let mut output = rig.send("INCR z\n");
    for some in keys.chunks(step) {
        for key in some {
            rig.node.trackers.invalidate(key.as_bytes(), None);
        }
        output += &rig.turn();
    }
    output += &rig.after_timers();
    let names = output.split_whitespace().filter(|word| word.starts_with('k'));
    (names.collect::<BTreeSet<_>>().len(), words(&output))
}

#[test]
fn many_keys_are_invalidated_by_name_while_a_command_waits() {
    let (named, output) = invalidate_many(250);
    assert_eq!(named, 10_000);
    assert!(!output.contains(ALL_KEYS));
}

#[test]
fn a_client_that_falls_behind_gets_the_first_names_and_then_all_keys() {
    let (named, output) = invalidate_many(10_000);
    assert!((5000..10_000).contains(&named), "{named}");
    assert!(output.ends_with(ALL_KEYS));
}

#[test]
fn a_message_names_several_keys_only_with_bcast() {
    let mut rig = tracking("");
    rig.send("MGET a b z\n");
    assert_eq!(rig.change("abcz"), messages("abz"));
    let both = ">2 $10 invalidate *2 $1 a $1 z";
    assert_eq!(tracking("BCAST PREFIX a PREFIX z").change("abz"), both);
}

#[test]
fn a_subcommand_that_reads_a_key_tracks_it() {
    let mut rig = tracking("");
    rig.send("XINFO STREAM a\nXINFO GROUPS b\nOBJECT ENCODING c\nMEMORY USAGE d\n");
    rig.send("XGROUP DESTROY e g\nWATCH f\nOBJECT HELP\n");
    assert_eq!(rig.change("abcdef"), messages("abcd"));
}

#[test]
fn a_gap_invalidates_the_keys_of_its_range_by_name() {
    let mut rig = tracking("");
    rig.send("MGET a b c z\n");
    assert_eq!(rig.gap(b"b", Some(b"z")), messages("bc"));
    // This range also holds the other databases, but the client has read nothing there.
    assert_eq!(rig.gap(b"m", None), messages("z"));
    rig.send("SELECT 1\nMGET d x\n");
    let in_one = |key: &'static [u8]| database::key(1, key);
    assert_eq!(rig.gap(&in_one(b"y"), None), "");
    assert_eq!(rig.gap(&in_one(b"m"), None), messages("x"));
    assert_eq!(rig.gap(b"m", Some(&in_one(b"d"))), messages("a"));
    assert_eq!(rig.gap(b"", None), messages("d"));

    let keys: String = (0..1000).map(|number| format!(" k{number}")).collect();
    rig.send(&format!("EXISTS{keys}\n"));
    assert_eq!(rig.gap(b"", None).matches(" *1 ").count(), 1000);
    assert_eq!(rig.node.trackers.counts(), (1, 0));
}

#[test]
fn a_gap_invalidates_the_whole_cache_only_if_a_prefix_may_be_in_its_range() {
    let mut rig = tracking("BCAST PREFIX user:");
    assert_eq!(rig.gap(b"", Some(b"user:")), "");
    assert_eq!(rig.gap(b"v", Some(b"z")), "");
    assert_eq!(rig.gap(b"user:5", Some(b"z")), ALL_KEYS);
    assert_eq!(rig.gap(b"", Some(b"v")), ALL_KEYS);
    assert_eq!(rig.gap(b"z", None), ALL_KEYS, "the range has other databases");
}

#[test]
fn a_node_that_is_cut_off_closes_the_connections_that_serve_a_cache() {
    let (readiness, receiver) = watch::channel(ClientReadiness::Ready);
    let first = Rig::new(RespOptions {
        readiness: receiver,
        ..RespOptions::default()
    });
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let clients = [1, 2, 3].map(|id| Arc::new(Client::new(id, address, address)));
    let _registrations = clients.each_ref().map(|client| first.node.register(client));
    let [mut tracker, _target, mut probe] = clients
        .clone()
        .map(|client| Rig::of_client(first.service.clone(), first.node.clone(), client, None));
    tracker.expect(&[("CLIENT TRACKING ON BCAST REDIRECT 2", "+OK")]);
    probe.expect(&[("PING", "+PONG")]);

    readiness.send_replace(ClientReadiness::CutOff("no link".to_owned()));
    first.node.dismiss_if_cut_off();
    let dismissed = clients.each_ref().map(|client| client.is_dismissed());
    assert_eq!(dismissed, [true, true, false]);
    assert!(probe.send("CLIENT TRACKING ON\n").starts_with("-CLUSTERDOWN"));
    assert!(probe.session.is_finished());
}
