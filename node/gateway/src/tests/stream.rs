//! Tests streams and consumer groups.

use super::{Rig, words};
use crate::RespOptions;
use std::sync::atomic::Ordering;

/// Sends each command, and checks its reply without the lengths of its strings.
#[track_caller]
fn check(rig: &mut Rig, dialogue: &[(&str, &str)]) {
    for (command, expected) in dialogue {
        assert_eq!(ask(rig, command), *expected, "{command}");
    }
}

fn ask(rig: &mut Rig, command: &str) -> String {
    let reply = words(&rig.send(&format!("{command}\n")));
    let shown = reply
        .split(' ')
        .filter(|word| !word.starts_with('$') || *word == "$-1");
    shown.collect::<Vec<_>>().join(" ")
}

/// Returns a fixture whose stream `s` has the entries `1-0` to `count-0`, and the group `g` at its start.
fn with_entries(count: usize) -> Rig {
    let mut rig = Rig::new(RespOptions::default());
    check(&mut rig, &[("XGROUP CREATE s g 0 MKSTREAM", "+OK")]);
    for ms in 1..=count {
        check(&mut rig, &[(&format!("XADD s {ms} f v"), &format!("{ms}-0"))]);
    }
    rig
}

#[test]
fn ids_only_increase_and_an_empty_stream_remembers_the_last_one() {
    let too_small = "-ERR The ID specified in XADD is equal or smaller than the target stream top item";
    check(
        &mut with_entries(2),
        &[
            ("XADD s 2-* a 1 b 2", "2-1"),
            ("XADD s 1-* f v", too_small),
            ("XRANGE s (2-0 2", "*1 *2 2-1 *4 a 1 b 2"),
            ("XREVRANGE s (2-1 - COUNT 1", "*1 *2 2-0 *2 f v"),
            ("XRANGE s 2 1", "*0"),
            ("XDEL s 1 2 2-1 2-1 9", ":3"),
            ("TYPE s", "+stream"),
            ("XADD s 2-1 f v", too_small),
            ("XSETID s 99999999999999-18446744073709551615", "+OK"),
            ("XADD s * f v", "100000000000000-0"),
            ("XADD other NOMKSTREAM * f v", "$-1"),
            ("EXISTS other", ":0"),
        ],
    );
}

#[test]
fn approximate_trimming_deletes_whole_steps() {
    check(
        &mut with_entries(450),
        &[
            ("XTRIM s MAXLEN ~ 351", ":0"),
            ("XTRIM s MAXLEN ~ 0 LIMIT 199", ":100"),
            ("XTRIM s MINID ~ 200", ":0"),
            ("XTRIM s MINID ~ 250", ":100"),
            ("XTRIM s MINID 250", ":49"),
            ("XADD s MAXLEN 2 451 f v", "451-0"),
            ("XRANGE s - +", "*2 *2 450-0 *2 f v *2 451-0 *2 f v"),
            ("XTRIM s MAXLEN ~ 0", ":2"),
        ],
    );
}

#[test]
fn approximate_trimming_takes_smaller_steps_for_larger_entries() {
    for (entry_bytes, longest) in [(5000, 10), (1000, 13), (1, 109)] {
        let mut rig = Rig::new(RespOptions::default());
        let add = format!("XADD s MAXLEN ~ 10 * f {}", "v".repeat(entry_bytes));
        let mut lengths = Vec::new();
        for _ in 0..130 {
            ask(&mut rig, &add);
            lengths.push(ask(&mut rig, "XLEN s")[1..].parse::<u64>().unwrap());
        }
        assert_eq!(lengths[10..].iter().min(), Some(&10), "{entry_bytes}");
        assert_eq!(lengths.iter().max(), Some(&longest), "{entry_bytes}");
    }
}

#[test]
fn approximate_trimming_deletes_thousands_of_entries_at_any_feature_level() {
    for has_old_node in [false, true] {
        let mut rig = with_entries(1550);
        rig.service.has_old_node.store(has_old_node, Ordering::Relaxed);
        check(&mut rig, &[("XTRIM s MAXLEN ~ 10", ":1500")]);
    }
}

#[test]
fn pending_entries_move_between_consumers_until_they_are_acknowledged() {
    for length in [4, 200] {
        check(
            &mut with_entries(length),
            &[
                (
                    "XREADGROUP GROUP g a COUNT 2 STREAMS s >",
                    "*1 *2 s *2 *2 1-0 *2 f v *2 2-0 *2 f v",
                ),
                (
                    "XREADGROUP GROUP g b COUNT 1 STREAMS s s > >",
                    "*2 *2 s *1 *2 3-0 *2 f v *2 s *1 *2 4-0 *2 f v",
                ),
                ("XPENDING s g", "*4 :4 1-0 4-0 *2 *2 a 2 *2 b 2"),
                ("XCLAIM s g b 3600000 1", "*0"),
                ("XCLAIM s g b 0 1 JUSTID", "*1 1-0"),
                ("XDEL s 3", ":1"),
                (
                    "XREADGROUP GROUP g b STREAMS s 1",
                    "*1 *2 s *2 *2 3-0 *-1 *2 4-0 *2 f v",
                ),
                ("XACK s g 1 1 9", ":1"),
                ("XPENDING s g", "*4 :3 2-0 4-0 *2 *2 a 1 *2 b 2"),
                ("XAUTOCLAIM s g c 0 - COUNT 2", "*3 4-0 *1 *2 2-0 *2 f v *1 3-0"),
                ("XGROUP DELCONSUMER s g c", ":1"),
                ("XPENDING s g", "*4 :1 4-0 4-0 *1 *2 b 1"),
                ("XGROUP DESTROY s g", ":1"),
                ("XGROUP CREATE s g $", "+OK"),
                ("XPENDING s g", "*4 :0 $-1 $-1 *-1"),
            ],
        );
    }
}

#[test]
fn the_lag_is_unknown_while_a_deleted_entry_lies_ahead() {
    let mut rig = with_entries(4);
    for (command, progress) in [
        ("PING", "0-0 entries-read $-1 lag :4"),
        (
            "XREADGROUP GROUP g a COUNT 1 NOACK STREAMS s >",
            "1-0 entries-read :1 lag :3",
        ),
        ("XDEL s 3", "1-0 entries-read :1 lag $-1"),
        (
            "XREADGROUP GROUP g a NOACK STREAMS s >",
            "4-0 entries-read :4 lag :0",
        ),
    ] {
        ask(&mut rig, command);
        let groups = ask(&mut rig, "XINFO GROUPS s");
        assert!(
            groups.ends_with(&format!("pending :0 last-delivered-id {progress}")),
            "{command}: {groups}"
        );
    }
}

/// Returns the counter and the lag of a group that has read all that `removal` has left of ten entries.
fn progress_after(removal: &str) -> String {
    let mut rig = with_entries(10);
    ask(&mut rig, "XREADGROUP GROUP g a COUNT 2 STREAMS s >");
    ask(&mut rig, removal);
    ask(&mut rig, "XADD s 11 f v");
    ask(&mut rig, "XREADGROUP GROUP g a STREAMS s >");
    let groups = ask(&mut rig, "XINFO GROUPS s");
    groups.split_once("entries-read ").unwrap().1.to_owned()
}

#[test]
fn entries_that_are_removed_before_their_delivery_leave_no_lag() {
    for removal in ["XTRIM s MAXLEN 3", "XTRIM s MAXLEN 0", "XDEL s 3 4", "XDEL s 10"] {
        assert_eq!(progress_after(removal), ":11 lag :0", "{removal}");
    }
}

#[test]
fn a_consumer_is_idle_since_its_last_attempt_and_inactive_since_its_last_entry() {
    let mut rig = with_entries(1);
    let start = 4_000_000_000_000;
    for (time, command, expected) in [
        (0, "XAUTOCLAIM s g a 0 -", "idle :0 inactive :-1"),
        (10, "XREADGROUP GROUP g a STREAMS s >", "idle :0 inactive :0"),
        (30, "XREADGROUP GROUP g a STREAMS s >", "idle :0 inactive :20"),
        (70, "XADD s 2 f v", "idle :40 inactive :60"),
        (80, "XCLAIM s g a 0 1", "idle :0 inactive :0"),
    ] {
        rig.service.set_clock(start + time);
        ask(&mut rig, command);
        let consumers = ask(&mut rig, "XINFO CONSUMERS s g");
        assert!(consumers.ends_with(expected), "{command}: {consumers}");
    }
}

#[test]
fn a_plus_reads_the_last_entry() {
    let mut rig = with_entries(3);
    check(
        &mut rig,
        &[
            ("XDEL s 3", ":1"),
            ("XREAD COUNT 9 STREAMS s none + +", "*1 *2 s *1 *2 2-0 *2 f v"),
            ("XREAD STREAMS none +", "*-1"),
        ],
    );
}

#[test]
fn long_names_that_share_their_start_are_distinct() {
    let [one, two] = ["1", "2"].map(|end| "n".repeat(2000) + end);
    check(
        &mut with_entries(1),
        &[
            (&format!("XGROUP CREATE s {one} 0"), "+OK"),
            (&format!("XGROUP CREATE s {two} 0"), "+OK"),
            (&format!("XCLAIM s {one} {two} 0 1 FORCE JUSTID"), "*1 1-0"),
            (&format!("XGROUP DELCONSUMER s {one} {one}"), ":0"),
            (
                &format!("XPENDING s {one}"),
                &format!("*4 :1 1-0 1-0 *1 *2 {two} 1"),
            ),
            (&format!("XPENDING s {two}"), "*4 :0 $-1 $-1 *-1"),
        ],
    );
}

#[test]
fn replies_name_keys_without_their_database_and_check_keys_before_ids() {
    let mut rig = Rig::new(RespOptions::default());
    check(
        &mut rig,
        &[
            ("SELECT 1", "+OK"),
            ("XDEL s bad", ":0"),
            (
                "XCLAIM s g a bad 1",
                "-NOGROUP No such key 's' or consumer group 'g'",
            ),
            ("XADD s 1 f v", "1-0"),
            (
                "XDEL s 1 bad",
                "-ERR Invalid stream ID specified as stream command argument",
            ),
            ("XREAD STREAMS s $", "*-1"),
        ],
    );
    rig.send("HELLO 3\n");
    check(&mut rig, &[("XREAD STREAMS t s 0 0", "%1 s *1 *2 1-0 *2 f v")]);
}

#[test]
fn trimming_by_acknowledgements_skips_pending_entries_across_steps() {
    let mut rig = with_entries(0);
    let fill = "EVAL \"for i=1,500 do redis.call('xadd',KEYS[1],i,'f','v') end\" 1 s";
    check(
        &mut rig,
        &[
            (fill, "$-1"),
            ("XGROUP SETID s g 450", "+OK"),
            ("XNACK s g FAIL IDS 2 333 400 FORCE", ":2"),
            ("XTRIM s MAXLEN 350 ACKED", ":150"),
            ("XTRIM s MAXLEN 0 ACKED", ":298"),
            (
                "XRANGE s - 451",
                "*3 *2 333-0 *2 f v *2 400-0 *2 f v *2 451-0 *2 f v",
            ),
            ("XTRIM s MINID 400 DELREF", ":1"),
            ("XPENDING s g - + 5", "*1 *4 400-0  :-1 :0"),
        ],
    );
}

#[test]
fn the_ids_of_idempotent_appends_expire_and_are_deleted() {
    let mut rig = with_entries(0);
    check(&mut rig, &[("XCFGSET s IDMP-DURATION 1", "+OK")]);
    let append =
        |rig: &mut Rig, producer: usize| ask(rig, &format!("XADD s MAXLEN 0 IDMP {producer} 1 * f v"));
    let size = |rig: &mut Rig| ask(rig, "MEMORY USAGE s")[1..].parse::<u64>().unwrap();
    let ids: Vec<String> = (0..100).map(|producer| append(&mut rig, producer)).collect();
    let full = size(&mut rig);
    // pace: The IDs expire by the clock of the range, which is real time here.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    let later = append(&mut rig, 0);
    assert_ne!(later, ids[0]);
    assert_eq!(append(&mut rig, 0), later);
    for message in 0..60 {
        ask(&mut rig, &format!("XADD s MAXLEN 0 IDMP 0 m{message} * f v"));
    }
    let info = ask(&mut rig, "XINFO STREAM s");
    assert!(
        info.contains("pids-tracked :1 ") && info.contains("iids-added :161 iids-duplicates :1 "),
        "{info}"
    );
    assert!(size(&mut rig) < full * 2 / 3);
}
