//! Tests the security log with real files and pipes.

use super::queue::{ENTRIES_MAX, FOLD_WINDOW, REJECTIONS_MAX};
use super::*;
use crate::metrics::{Identity, Metrics};
use flotilla_access::EventKind::{Denied, LoginFailed, Order};
use flotilla_access::{Actor, EventKind, Port};
use rustix::fs::{Mode, OFlags};
use serde_json::Value;
use std::fs::{File, read_to_string};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

fn event(kind: EventKind, action: &str) -> Event {
    Event {
        kind,
        actor: Actor {
            port: Port::Redis,
            address: "[::ffff:192.0.2.1]:5000".parse().unwrap(),
            user: "app".to_owned(),
            certificate: None,
        },
        action: action.to_owned(),
        result: "ok".to_owned(),
    }
}

fn open(path: Option<&Path>) -> (SecurityLog, Security) {
    let metrics = Metrics::new(&Identity {
        cluster: "c".into(),
        node: 2,
    })
    .security;
    (SecurityLog::open(NodeId(2), path, &metrics).unwrap(), metrics)
}

/// Returns the value of `field` and the count of each line.
fn summary(text: &str, field: &str) -> Vec<(String, u64)> {
    let lines = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let pair = |line: Value| {
        (
            line[field].as_str().unwrap().to_owned(),
            line["count"].as_u64().unwrap(),
        )
    };
    lines.map(pair).collect()
}

fn wait_until(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(60));
        // pace: The writer has its own thread, so poll for its result.
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_line_has_a_fixed_form_and_cannot_be_forged_or_inflated() {
    let line = |action: &str| line::of_entry(NodeId(2), &Entry::new(event(Denied, action), 1_500));
    let expected = r#"{"time":"1970-01-01T00:00:01.500Z","node":2,"kind":"denied","port":"redis","user":"app","address":"192.0.2.1:5000","action":"a\n\"","result":"ok","count":1}"#;
    assert_eq!(line("a\n\""), format!("{expected}\n"));
    let long = line(&"é".repeat(100_000));
    assert!(long.len() < 1000 && long.contains("é...\""));
}

#[test]
fn rejections_are_folded_until_their_window_ends_and_changes_are_not() {
    let mut queue = Queue::default();
    let now = Instant::now();
    for port in 0..5 {
        let mut failed = event(LoginFailed, "auth");
        failed.actor.address.set_port(port);
        assert!(queue.push(Entry::new(failed, port.into()), now));
    }
    let mut other_host = event(LoginFailed, "auth");
    other_host.actor.address = "192.0.2.2:1".parse().unwrap();
    for event in [other_host, event(Order, "drain"), event(Order, "drain")] {
        assert!(queue.push(Entry::new(event, 9), now));
    }
    let mut take = |now| -> Vec<_> { queue.take_due(now).iter().map(|it| (it.time, it.count)).collect() };
    assert_eq!(take(now), [(0, 1), (9, 1), (9, 1), (9, 1)]);
    assert_eq!(take(now + FOLD_WINDOW / 2), []);
    assert_eq!(take(now + FOLD_WINDOW), [(4, 4)]);
    assert!(queue.push(Entry::new(event(LoginFailed, "auth"), 9), now) && !queue.is_empty());
}

#[test]
fn a_flood_of_rejections_leaves_room_for_changes() {
    let mut queue = Queue::default();
    let mut accepted = |kind| {
        let entries = (0..2 * ENTRIES_MAX).map(|at| Entry::new(event(kind, &at.to_string()), 0));
        entries
            .map(|entry| usize::from(queue.push(entry, Instant::now())))
            .sum::<usize>()
    };
    assert_eq!(accepted(Denied), REJECTIONS_MAX);
    assert_eq!(accepted(Order), ENTRIES_MAX - REJECTIONS_MAX);
}

#[test]
fn events_are_counted_without_a_file() {
    let (log, metrics) = open(None);
    (0..2 * ENTRIES_MAX).for_each(|_| log.sink().record(event(Order, "drain")));
    assert_eq!(
        (metrics.events(Order).get(), metrics.lines_lost.get()),
        (2 * ENTRIES_MAX as u64, 0)
    );
}

#[test]
fn a_rotated_file_is_replaced_and_a_stop_writes_the_repeats() {
    let directory = tempfile::tempdir().unwrap();
    let [path, old] = ["log", "log.1"].map(|name| directory.path().join(name));
    let (log, _) = open(Some(&path));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    log.sink().record(event(Denied, "get"));
    wait_until(|| read_to_string(&path).unwrap().ends_with('\n'));
    std::fs::rename(&path, &old).unwrap();
    (0..3).for_each(|_| log.sink().record(event(Denied, "set")));
    drop(log);
    let actions = |path| summary(&read_to_string(path).unwrap(), "action");
    assert_eq!(actions(&old), [("get".to_owned(), 1)]);
    assert_eq!(actions(&path), [("set".to_owned(), 1), ("set".to_owned(), 2)]);
}

#[test]
fn a_full_disk_loses_lines_and_the_next_file_records_their_number() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    std::os::unix::fs::symlink("/dev/full", &path).unwrap();
    let (log, metrics) = open(Some(&path));
    (0..3).for_each(|_| log.sink().record(event(Order, "drain")));
    wait_until(|| metrics.lines_lost.get() == 3);
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, "{\"torn").unwrap();
    log.reopen();
    drop(log);
    let text = read_to_string(&path).unwrap();
    assert_eq!(
        summary(text.strip_prefix("{\"torn\n").unwrap(), "kind"),
        [("lines_lost".to_owned(), 3)]
    );
}

#[test]
fn a_file_that_hangs_blocks_no_gateway_and_every_event_is_accounted_for() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pipe");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    assert!(LogFile::open(&path).is_err(), "a pipe without a reader");
    let mut reader = File::from(rustix::fs::open(&path, OFlags::NONBLOCK, Mode::empty()).unwrap());
    rustix::fs::fcntl_setfl(&reader, OFlags::empty()).unwrap();
    let (log, metrics) = open(Some(&path));
    let events = 5 * ENTRIES_MAX as u64;
    (0..events).for_each(|_| log.sink().record(event(Order, "drain")));
    assert!(metrics.lines_lost.get() > 0);
    let mut text = String::new();
    std::thread::scope(|scope| {
        scope.spawn(|| drop(log));
        reader.read_to_string(&mut text).unwrap();
    });
    let lines = summary(&text, "kind");
    let sum = |kind| -> u64 {
        lines
            .iter()
            .filter(|line| line.0 == kind)
            .map(|line| line.1)
            .sum()
    };
    assert_eq!(
        (sum("lines_lost"), sum("order")),
        (metrics.lines_lost.get(), events - metrics.lines_lost.get())
    );
}
