//! Tests the lease on the libraries of functions, and the limits of libraries. The differential tests cover the replies.

use super::{Rig, words};
use crate::RespOptions;
use crate::limits::FUNCTION_LEASE;
use crate::testing::MemoryService;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

fn send(rig: &mut Rig, command: &[&str]) -> String {
    let bulks = command
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    words(&rig.send(&format!("*{}\r\n{}", command.len(), bulks.collect::<String>())))
}

/// Loads the library `name`, whose only function has the same name and returns `result`.
fn load(rig: &mut Rig, name: &str, result: &str) -> String {
    let source =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
    send(rig, &["FUNCTION", "LOAD", "REPLACE", &source])
}

#[test]
fn a_node_that_misses_an_announcement_relies_on_its_copy_only_during_its_lease() {
    let mut writer = Rig::new(RespOptions::default());
    let options = RespOptions::default();
    let time = Arc::new(Mutex::new(Duration::ZERO));
    let clock = time.clone();
    options.guard.lease().require(move || *clock.lock());
    options.guard.lease().renew(100 * FUNCTION_LEASE);
    // These nodes have no runtime, so they send no announcements.
    let mut reader = Rig::over(writer.service.clone(), options);

    load(&mut writer, "f", "1");
    reader.expect(&[("FCALL f 0", ":1")]);
    load(&mut writer, "g", "7");
    reader.expect(&[("FCALL g 0", ":7")]);
    load(&mut writer, "f", "2");
    writer.expect(&[("FCALL f 0", ":2")]);
    *time.lock() += FUNCTION_LEASE;
    reader.expect(&[("FCALL f 0", ":2")]);
}

#[test]
fn libraries_are_read_in_pages_up_to_their_limit() {
    let mut rig = Rig::new(RespOptions::default());
    let text = format!("#'{}'", "x".repeat(1_000_000));
    for number in 0..8 {
        assert_eq!(
            load(&mut rig, &format!("f{number}"), &text),
            format!("$2 f{number}")
        );
    }
    let refused = load(&mut rig, "f8", &text);
    assert!(
        refused.contains("but the limit is 8388608: nothing was changed"),
        "{refused}"
    );
    assert_eq!(load(&mut rig, "f7", &text), "$2 f7");
    let mut other = Rig::over(rig.service.clone(), RespOptions::default());
    for number in 0..8 {
        other.expect(&[(&format!("FCALL f{number} 0"), ":1000000")]);
    }
}

#[test]
fn no_flush_deletes_the_libraries_and_no_count_shows_them() {
    let service = Arc::new(MemoryService::new(&[b"m"]));
    let mut rig = Rig::over(service.clone(), RespOptions::default());
    load(&mut rig, "f", "1");
    for has_old_node in [false, true] {
        service.has_old_node.store(has_old_node, Ordering::Relaxed);
        rig.expect(&[(
            "SET a 1\nFLUSHALL\nDBSIZE\nKEYS *\nRANDOMKEY",
            "+OK +OK :0 *0 $-1",
        )]);
        assert!(!send(&mut rig, &["INFO", "keyspace"]).contains("db"));
        assert!(send(&mut rig, &["FUNCTION", "LIST"]).starts_with("*1"));
    }
    assert!(load(&mut rig, "g", "1").contains("until all nodes are upgraded"));
}
