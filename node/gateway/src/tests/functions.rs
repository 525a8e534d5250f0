//! Tests which libraries of functions a call sees, and the limits of libraries. The differential tests cover the replies.

use super::{Rig, words};
use crate::RespOptions;
use crate::testing::MemoryService;
use std::sync::Arc;
use std::sync::atomic::Ordering;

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
fn a_call_sees_the_changes_of_another_node_at_once() {
    let mut writer = Rig::new(RespOptions::default());
    let mut reader = Rig::over(writer.service.clone(), RespOptions::default());
    for version in ["1", "2"] {
        load(&mut writer, "f", version);
        reader.expect(&[("FCALL f 0", &format!(":{version}"))]);
    }
    let info = send(&mut reader, &["INFO", "memory"]);
    assert!(
        info.contains("number_of_functions:1 number_of_libraries:1"),
        "{info}"
    );
    writer.expect(&[("FUNCTION DELETE f", "+OK")]);
    reader.expect(&[("FCALL f 0", "-ERR Function not found")]);
}

#[test]
fn a_call_writes_only_after_its_read_of_the_libraries_is_confirmed() {
    let mut rig = Rig::new(RespOptions::default());
    load(&mut rig, "f", "redis.call('incr', 'a')");
    rig.expect(&[("FCALL f 1 a", ":1")]);
    // The first attempt fails its confirmation, and must not count. The second needs none, because its reads wait.
    rig.service
        .failing_confirmations
        .store(usize::MAX, Ordering::SeqCst);
    let before = rig.service.confirmations.load(Ordering::SeqCst);
    rig.expect(&[("FCALL f 1 a", ":2")]);
    assert_eq!(rig.service.confirmations.load(Ordering::SeqCst), before + 1);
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
