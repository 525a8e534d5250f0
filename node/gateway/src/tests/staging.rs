//! Tests the commands whose results exceed one log entry.
//!
//! Each member row repeats its key, so a long key makes a result large with little work.

use super::Rig;
use crate::memory::{Charge, ClientMemory};
use crate::testing::MemoryService;
use crate::{Node, RespOptions};
use flotilla_kv::Command;
use flotilla_range::view::RangeRoute;
use flotilla_rdb::{Element, Key, Kind, Writer};
use flotilla_router::service::{Kind as RequestKind, Request, Service, Source};
use multiraft::{GroupId, Ticket};
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

/// Returns a session with a set `a` and a sorted set `g`, which have 4,000 members each.
fn filled(options: RespOptions) -> Rig {
    let mut rig = Rig::new(options);
    let members: Vec<_> = (1..=4000).map(|member| member.to_string()).collect();
    assert_eq!(rig.send(&format!("SADD a {}\n", members.join(" "))), ":4000\r\n");
    assert_eq!(
        rig.send(&format!("ZADD g 1 {}\n", members.join(" 1 "))),
        ":4000\r\n"
    );
    rig
}

/// Sends `line`, in which `@` stands for a long key, and returns the reply.
fn send_with_long_key(rig: &mut Rig, line: &str) -> String {
    rig.send(&format!("{}\n", line.replace('@', &"k".repeat(4000))))
}

/// Returns options for tests of sizes, whose unoptimized code must not run into the request timeout.
fn patient() -> RespOptions {
    RespOptions {
        request_timeout: Duration::from_secs(60),
        ..RespOptions::default()
    }
}

fn with_memory(bytes: usize) -> RespOptions {
    RespOptions {
        memory: ClientMemory::new(bytes),
        ..patient()
    }
}

#[test]
fn a_stored_result_may_exceed_one_entry() {
    for (store, count) in [
        ("SUNIONSTORE @ a", "SINTERCARD 2 @ a"),
        ("ZUNIONSTORE @ 2 a g", "ZINTERCARD 2 @ a"),
        ("SORT a STORE @", "LLEN @"),
    ] {
        let mut rig = filled(patient());
        assert_eq!(send_with_long_key(&mut rig, store), ":4000\r\n", "{store}");
        assert_eq!(send_with_long_key(&mut rig, count), ":4000\r\n", "{store}");
    }
}

#[test]
fn a_result_beyond_the_memory_for_clients_changes_nothing() {
    let mut rig = filled(with_memory(16 << 20));
    send_with_long_key(&mut rig, "SET @ old");
    let reply = send_with_long_key(&mut rig, "SUNIONSTORE @ a");
    assert!(reply.contains("limits.client_bytes"), "{reply}");
    assert_eq!(send_with_long_key(&mut rig, "GET @"), "$3\r\nold\r\n");
}

#[test]
fn a_busy_node_invites_a_retry_only_if_the_result_can_fit() {
    // A set or a list takes 18 MiB, and a sorted set twice as much. One user may hold five eighths of the budget.
    for (store, budget_mib, error) in [
        ("SUNIONSTORE @ a", 24, "limits.client_bytes"),
        ("SUNIONSTORE @ a", 30, "limits.client_bytes"),
        ("SUNIONSTORE @ a", 40, "-TRYAGAIN"),
        ("SORT a STORE @", 24, "limits.client_bytes"),
        ("ZUNIONSTORE @ 1 g", 40, "limits.client_bytes"),
    ] {
        let mut rig = filled(with_memory(budget_mib << 20));
        let _others = Charge::new(&rig.node.options.memory, 10 << 20);
        let reply = send_with_long_key(&mut rig, store);
        assert!(reply.contains(error), "{store} with {budget_mib} MiB: {reply}");
    }
}

#[test]
fn a_result_that_cannot_fit_beside_its_own_script_invites_no_retry() {
    // One user may hold 40 MiB. The result takes 18 MiB, and the script reserves twice its 12 MiB.
    // The empty loop runs until it has done so.
    let mut rig = filled(with_memory(64 << 20));
    let hold = "local s = string.rep('v', 2^19) local t = {} for i = 1, 24 do t[i] = s .. i end \
                for i = 1, 100000 do end";
    assert_eq!(rig.send(&format!("EVAL \"{hold} return #t\" 0\n")), ":24\r\n");
    let store = format!("EVAL \"{hold} redis.call('sunionstore', KEYS[1], 'a') return #t\" 1 @");
    let reply = send_with_long_key(&mut rig, &store);
    assert!(reply.contains("limits.client_bytes"), "{reply}");
}

#[test]
fn a_copy_is_staged_if_others_hold_its_memory() {
    let mut rig = filled(with_memory(24 << 20));
    let _others = Charge::new(&rig.node.options.memory, 8 << 20);
    assert_eq!(rig.send(&format!("COPY a {}\n", "k".repeat(3000))), ":1\r\n");
}

#[test]
fn many_collections_are_staged_only_if_they_are_copies() {
    let mut rig = Rig::new(patient());
    let script =
        "local v = string.rep('v', 250000) for i = 1, #KEYS do redis.call('hset', KEYS[i], 'f', v) end";
    let keys: Vec<_> = (0..65).map(|at| format!("a{at}")).collect();
    for (count, expected) in [(65_usize, "changes more than"), (64, "$-1")] {
        let reply = rig.send(&format!(
            "EVAL \"{script}\" {count} {}\n",
            keys[..count].join(" ")
        ));
        assert!(reply.contains(expected), "{reply}");
    }
    let copies: Vec<_> = (0..65).map(|at| format!("COPY a0 b{at}")).collect();
    assert_eq!(rig.exec(&copies.join("\n")), format!("*65{}", " :1".repeat(65)));
}

/// Sends `words` followed by the payload of a list of 15.9 MB, and returns the reply.
fn send_with_payload(rig: &mut Rig, words: &[&str]) -> String {
    let key = Key {
        kind: Kind::List,
        ..Key::default()
    };
    let mut writer = Writer::of_payload();
    writer.begin(&key, 159, false);
    for byte in 0..159_u8 {
        writer.add(Element::Item(vec![byte; 100_000].into()));
    }
    assert!(writer.end());
    let payload = writer.finish();
    let input = &mut rig.session.input;
    input.extend_from_slice(format!("*{}\r\n", words.len() + 1).as_bytes());
    for argument in words.iter().map(|word| word.as_bytes()).chain([&payload[..]]) {
        input.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        input.extend_from_slice(argument);
        input.extend_from_slice(b"\r\n");
    }
    rig.turn()
}

#[test]
fn a_restored_value_may_exceed_one_entry() {
    let mut rig = Rig::new(patient());
    let restore = ["RESTORE", "a", "0"];
    assert_eq!(send_with_payload(&mut rig, &restore), "+OK\r\n");
    rig.send("MULTI\n");
    send_with_payload(&mut rig, &restore);
    rig.expect(&[
        ("EXEC", "*1 -BUSYKEY Target key name already exists."),
        (
            "EVAL \"return redis.call('restore', 'b', 0, redis.call('dump', 'a'))\" 0",
            "+OK",
        ),
        ("EVAL \"return redis.call('lindex', 'b', 158):byte()\" 0", ":158"),
    ]);
    let reply = send_with_payload(&mut Rig::new(with_memory(96 << 20)), &restore);
    assert!(reply.contains("limits.client_bytes"), "{reply}");
}

/// A service that records the command which the slow log would show for each staged piece.
struct PieceRecorder {
    service: Arc<MemoryService>,
    commands: Mutex<Vec<&'static str>>,
}

impl Service for PieceRecorder {
    fn submit(&self, request: Request, ticket: Ticket) {
        self.submit_for(Source::default(), request, ticket);
    }

    fn submit_for(&self, source: Source, request: Request, ticket: Ticket) {
        if request.kind == RequestKind::Write
            && matches!(Command::decode(&request.payload), Ok(Command::Stage(_)))
        {
            self.commands.lock().push(source.command);
        }
        self.service.submit_for(source, request, ticket);
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        self.service.group_of(key)
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        self.service.ranges()
    }

    fn layout(&self) -> u64 {
        self.service.layout()
    }
}

#[test]
fn staged_pieces_have_a_command_for_the_slow_log() {
    let service = Arc::new(MemoryService::new(&[]));
    let recorder = Arc::new(PieceRecorder {
        service: service.clone(),
        commands: Mutex::default(),
    });
    let node = Node::new(recorder.clone(), patient());
    let mut rig = Rig::connect(service, node, Ipv4Addr::LOCALHOST, None);
    let script = "local v = string.rep('v', 2^20) for i = 1, 16 do redis.call('rpush', 'a', v) end return 1";
    assert_eq!(rig.send(&format!("EVAL \"{script}\" 0\n")), ":1\r\n");
    let mut commands = recorder.commands.lock();
    commands.dedup();
    assert_eq!(*commands, ["program"]);
}
