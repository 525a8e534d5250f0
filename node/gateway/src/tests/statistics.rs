//! Tests the counting of errors on the paths that the comparison with Redis does not reach.

use super::*;
use std::sync::atomic::Ordering;

/// Returns the calls, the rejected calls and the failed calls of the command `name`.
fn counts(rig: &Rig, name: &str) -> Option<[u64; 3]> {
    let mut commands = rig.node.options.counters.meters.commands();
    let (_, totals) = commands.find(|(known, _)| *known == name)?;
    Some([totals.calls, totals.rejected, totals.failed])
}

#[test]
fn a_held_read_counts_once_whether_it_is_confirmed_or_repeated() {
    for is_confirmed in [true, false] {
        let mut rig = Rig::new(RespOptions::default());
        rig.send("HSET a f 1\n");
        rig.service.reads_directly.store(true, Ordering::Relaxed);
        rig.service.hold();
        assert_eq!(rig.send("HGET a f\nXINFO STREAM missing\n"), "");
        if !is_confirmed {
            rig.service.refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
        }
        let replies = rig.turn() + &rig.finish();
        assert!(replies.contains("-ERR no such key"), "{replies}");
        assert_eq!(
            [counts(&rig, "xinfo|stream"), counts(&rig, "hget")],
            [Some([1, 0, 1]), Some([1, 0, 0])]
        );
        assert_eq!(rig.node.options.counters.meters.errors()["ERR"], 1);
    }
}

#[test]
fn a_histogram_is_returned_for_the_named_commands_and_their_subcommands() {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("PING\nPING\nECHO a\nCLIENT ID\n");
    let reply = words(&rig.send("LATENCY HISTOGRAM PING client get nosuch ping\n"));
    assert!(
        reply.starts_with("*4 $9 client|id *4 $5 calls :1 $14 histogram_usec *2 :"),
        "{reply}"
    );
    assert!(
        reply.contains(" $4 ping *4 $5 calls :2 ") && reply.ends_with(" :2"),
        "{reply}"
    );
    rig.send("CONFIG RESETSTAT\n");
    assert_eq!(rig.send("LATENCY HISTOGRAM ping\n"), "*0\r\n");
}

#[test]
fn errors_count_for_the_user_even_if_they_are_unknown_queued_or_silent() {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("NOSUCH\nOTHER\nMULTI\nSET a x\nINCR a\nEXEC\n");
    assert_eq!(rig.send("CLIENT REPLY OFF\nINCR a\n"), "");
    assert_eq!(rig.send("INCR\n"), "");
    assert_eq!(counts(&rig, "incr"), Some([2, 1, 2]));

    let interval = rig.node.options.counters.meters.take_interval();
    assert_eq!(interval.commands["(unknown)"].errors, 2.0);
    assert_eq!(interval.commands["exec"].errors, 0.0);
    assert_eq!(
        (interval.users["default"].calls, interval.users["default"].errors),
        (9.0, 5.0)
    );
}
