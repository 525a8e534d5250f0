//! Tests scripts whose range another node leads. Both gateways share the keys of one `MemoryService`.

use super::mixed_batches::HeldFetch;
use super::{Rig, words};
use crate::commands::{script, table};
use crate::testing::MemoryService;
use crate::{Node, RespOptions};
use bytes::Bytes;
use flotilla_kv::program::delegation::DelegatedWrite;
use flotilla_kv::{Command, Slice};
use flotilla_range::view::RangeRoute;
use flotilla_router::programs::limits::{FETCH_PATIENCE, PROGRAM_THREADS_MAX};
use flotilla_router::service::delegation::{Delegation, Ending, Receiver};
use flotilla_router::service::{Request, Service, oneshot_ticket};
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

const INCREMENT: &str = "EVAL \"return redis.call('incr', KEYS[1] .. ':count')\" 1 a";

/// The fault that affects the `Install` of the next delegation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The `Install` takes effect, but its response is lost.
    LostResponse,
    /// The gateway loses the link, and the `Install` is applied behind its substitute.
    LateInstall,
    /// Another client writes `a:count` before the `Install`.
    Conflict,
}

/// The state that the two nodes share.
struct Cluster {
    keys: Arc<MemoryService>,
    receiver: OnceLock<Receiver>,
    fault: Mutex<Option<Fault>>,
    /// The number of requests that the follower has sent.
    calls: AtomicUsize,
    /// The growth of the last `Install` of a delegation.
    growth: AtomicU64,
}

struct NodeService {
    cluster: Arc<Cluster>,
    is_follower: bool,
}

impl Cluster {
    /// Applies the marked `install` in place of the write whose ticket is `gateway`.
    fn install(&self, install: Request, gateway: Ticket) -> Outcome {
        self.growth
            .store(flotilla_kv::growth(&install.payload), Ordering::Relaxed);
        let fault = self.fault.lock().take();
        match fault {
            Some(Fault::LateInstall) => gateway.clone().answer(Outcome::Unknown),
            Some(Fault::Conflict) => self.keys.write("a:count", "10"),
            Some(Fault::LostResponse) | None => {}
        }
        let (ticket, mut answered) = oneshot_ticket();
        self.keys.submit(install, ticket);
        let outcome = answered.try_recv().unwrap();
        match fault {
            Some(Fault::LateInstall) => {}
            Some(Fault::LostResponse) => gateway.answer(Outcome::Unknown),
            Some(Fault::Conflict) | None => gateway.answer(outcome.clone()),
        }
        outcome
    }
}

impl Service for NodeService {
    fn submit(&self, request: Request, ticket: Ticket) {
        let cluster = self.cluster.clone();
        cluster
            .calls
            .fetch_add(self.is_follower.into(), Ordering::Relaxed);
        let payload = request.payload.clone();
        let Some(DelegatedWrite { mark, key, programs }) = DelegatedWrite::decode(&payload) else {
            return cluster.keys.submit(request, ticket);
        };
        let end = Box::new(move |ending| match ending {
            Ending::Answer(answer) => ticket.answer(Outcome::Answered(answer)),
            Ending::Install(install, observer) => {
                let command = Slice(&install);
                let payload = Command::Windowed { mark, command }.encode();
                observer.answer(cluster.install(
                    Request::new(request.target, request.kind, payload, request.timeout),
                    ticket,
                ));
            }
        });
        self.cluster.receiver.get().unwrap()(Delegation {
            group: self.group_of(key),
            key: Bytes::copy_from_slice(key),
            programs: Bytes::copy_from_slice(programs),
            end,
        });
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        self.cluster.keys.group_of(key)
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        self.cluster.keys.ranges()
    }

    fn layout(&self) -> u64 {
        self.cluster.keys.layout()
    }

    fn allows(&self, level: u16) -> bool {
        self.cluster.keys.allows(level)
    }

    fn has_unsettled_write(&self, key: &[u8]) -> bool {
        self.cluster.keys.has_unsettled_write(key)
    }

    fn is_led_elsewhere(&self, _group: GroupId) -> bool {
        self.is_follower
    }

    fn accept_delegations(&self, receiver: Receiver) {
        self.cluster.receiver.get_or_init(|| receiver);
    }
}

/// A client of a node that leads no range.
struct Follower {
    rig: Rig,
    cluster: Arc<Cluster>,
    leader: Arc<Node>,
}

impl Follower {
    fn new() -> Follower {
        Follower::with_borders(&[b"m"])
    }

    fn with_borders(borders: &[&[u8]]) -> Follower {
        let cluster = Arc::new(Cluster {
            keys: Arc::new(MemoryService::new(borders)),
            receiver: OnceLock::new(),
            fault: Mutex::default(),
            calls: AtomicUsize::new(0),
            growth: AtomicU64::new(0),
        });
        let node = |is_follower| {
            let cluster = cluster.clone();
            Node::new(
                Arc::new(NodeService { cluster, is_follower }),
                RespOptions::default(),
            )
        };
        let leader = node(false);
        script::delegated::accept(&leader, table::lookup);
        let rig = Rig::connect(cluster.keys.clone(), node(true), Ipv4Addr::LOCALHOST, None);
        Follower { rig, cluster, leader }
    }

    /// Sends `commands`. Returns the words of their replies, and the number of requests that they have caused.
    fn send(&mut self, commands: &str) -> (String, usize) {
        self.cluster.calls.store(0, Ordering::Relaxed);
        let reply = words(&self.rig.send(&format!("{commands}\n")));
        (reply, self.cluster.calls.load(Ordering::Relaxed))
    }

    /// Checks that `command` has this `reply`, and has caused a single request.
    #[track_caller]
    fn expect_delegated(&mut self, command: &str, reply: &str) {
        assert_eq!(self.send(command), (reply.to_owned(), 1), "{command}");
    }

    /// Checks that `command` has this `reply`, and has run on this node.
    #[track_caller]
    fn expect_local(&mut self, command: &str, reply: &str) {
        let (found, calls) = self.send(command);
        assert!(found.starts_with(reply), "{command}: {found:.200}");
        assert!(calls > 1, "{command}");
    }
}

#[test]
fn a_script_in_one_range_needs_one_request_whatever_keys_it_declares() {
    let mut follower = Follower::new();
    let fill = "for i = 1, 40 do redis.call('rpush', 'b' .. i, ARGV[1]) end return {KEYS[1], ARGV[1]}";
    follower.expect_delegated(&format!("EVAL \"{fill}\" 1 a x"), "*2 $1 a $1 x");
    follower.expect_delegated("EVAL_RO \"return redis.call('lindex', 'b40', 0)\" 1 a", "$1 x");
    follower.rig.expect(&[("LLEN b7", ":1")]);
}

#[test]
fn a_mixed_batch_stays_mixed_on_its_leader_and_is_delegated_again_in_parts() {
    let follower = Follower::new();
    let rig = &follower.rig;
    let send = |id: usize, keys: &str| {
        let mut connection = rig.neighbour(id as u64);
        connection.send(&format!("EVAL \"return 0\" {keys}\n"));
        connection
    };
    rig.service.hold();
    // Scripts in two ranges are not delegated, so these take all threads of the follower.
    let mut connections = Vec::new();
    let mut latest = 0;
    for id in 0..PROGRAM_THREADS_MAX {
        connections.push(send(100 + id, &format!("2 k{id} z{id}")));
        latest = HeldFetch::of(rig, &format!("k{id}")).at;
    }
    connections.extend([send(10, "1 a"), send(11, "1 b")]);
    // An earlier thread may have lost its patience, and would then wait for its probe instead.
    rig.service.refuse(latest, Outcome::Refused(Refusal::Overloaded));

    // Only the leader's fetches have such a short timeout.
    let mixed = HeldFetch::of(rig, "a");
    assert!(mixed.timeout <= FETCH_PATIENCE);
    assert_eq!((mixed.keys, mixed.waits), (2, false));
    mixed.answer_reserved(rig);
    for key in ["a", "b"] {
        let part = HeldFetch::of(rig, key);
        assert!(part.timeout <= FETCH_PATIENCE);
        assert_eq!((part.keys, part.waits), (1, true));
    }
    drop(connections);
}

#[test]
fn a_delegated_script_has_the_database_and_the_protocol_of_its_client() {
    let mut follower = Follower::new();
    follower.send("SELECT 3\nHELLO 3");
    follower.expect_delegated("EVAL \"redis.call('set', KEYS[1], KEYS[1])\" 1 a", "_");
    follower
        .rig
        .expect(&[("GET a", "$1 a"), ("SELECT 0", "+OK"), ("GET a", "_")]);
}

#[test]
fn pipelined_scripts_keep_their_order_when_the_leader_takes_only_some() {
    let mut follower = Follower::new();
    let push =
        |key| format!("EVAL \"return redis.call('rpush', '{key}', 1) + redis.call('incr', 'a')\" 1 a\n");
    let (replies, _) = follower.send(&["b", "b", "z", "b", "z", "b"].map(push).concat());
    assert_eq!(replies, ":2 :4 :4 :7 :7 :10");
}

#[test]
fn a_script_takes_effect_once_and_has_its_reply_after_every_fault() {
    for (fault, count) in [
        (Fault::LostResponse, 1),
        (Fault::LateInstall, 1),
        (Fault::Conflict, 11),
    ] {
        let mut follower = Follower::new();
        *follower.cluster.fault.lock() = Some(fault);
        assert_eq!(follower.send(INCREMENT).0, format!(":{count}"));
        while !follower.leader.router.programs.is_idle() {
            std::thread::yield_now();
        }
        assert!(follower.cluster.fault.lock().is_none());
        assert_eq!(follower.send("INCR a:count").0, format!(":{}", count + 1));
    }
}

#[test]
fn a_script_that_the_leader_declines_runs_once_on_its_own_node() {
    for (code, reply) in [
        ("return redis.call('incr', 'z')", ":1"),
        ("return redis.call('publish', 'news', 1)", ":0"),
        ("return #redis.call('keys', 'b*')", ":0"),
        ("return string.rep('x', 300000)", "$300000"),
    ] {
        let mut follower = Follower::new();
        follower.expect_local(&format!("EVAL \"redis.call('incr', KEYS[1]) {code}\" 1 a"), reply);
        follower.rig.expect(&[("GET a", "$1 1")]);
    }
}

#[test]
fn a_script_is_offered_until_it_has_been_declined_several_times_in_a_row() {
    let mut follower = Follower::new();
    let script = "EVAL \"return redis.call('incr', 'z')\" 1 a";
    let (_, first) = follower.send(script);
    for count in 2..=4 {
        assert_eq!(follower.send(script), (format!(":{count}"), first));
    }
    assert_eq!(follower.send(script), (":5".to_owned(), first - 1));
}

#[test]
fn a_full_disk_must_accept_a_delegated_deletion_only_with_a_short_reply() {
    for (length, grows) in [(10, false), (2000, true)] {
        let mut follower = Follower::new();
        follower.send("SET a 1");
        follower.send(&format!(
            "EVAL \"redis.call('del', KEYS[1]) return string.rep('x', {length})\" 1 a"
        ));
        assert_eq!(follower.cluster.growth.load(Ordering::Relaxed) > 0, grows);
        follower.rig.expect(&[("EXISTS a", ":0")]);
    }
}

#[test]
fn the_leader_applies_the_rights_that_the_clients_node_knows() {
    let mut follower = Follower::new();
    // The leader's table has no such user.
    follower.send("ACL SETUSER app on >secret ~a* +@all");
    follower.rig.expect(&[("AUTH app secret", "+OK")]);
    follower.expect_delegated(INCREMENT, ":1");
    follower.expect_local(
        "EVAL \"return redis.call('incr', 'b')\" 1 a",
        "-ERR The user executing the script can't access",
    );
    assert_eq!(follower.rig.node.denials.newest(9).len(), 1);
    assert!(follower.leader.denials.newest(9).is_empty());
}

#[test]
fn a_script_stays_on_its_node_beside_an_unsettled_write() {
    let mut follower = Follower::new();
    let keys = follower.cluster.keys.clone();
    keys.is_unsettled.store(true, Ordering::Relaxed);
    follower.expect_local(INCREMENT, ":1");
    keys.is_unsettled.store(false, Ordering::Relaxed);
    follower.expect_delegated(INCREMENT, ":2");
    follower.send("HELLO 3\nCLIENT TRACKING on");
    follower.expect_local(INCREMENT, ":3");
}

#[test]
fn a_pipeline_that_is_scattered_over_other_nodes_locks_no_keys_until_its_end() {
    let keys: Vec<String> = (10..50).map(|number| format!("k{number}")).collect();
    let borders: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
    let mut follower = Follower::with_borders(&borders);
    let commands: Vec<String> = keys.iter().map(|key| format!("INCR {key}")).collect();
    // Programs would need a request to fetch each key, and another to install the changes.
    let (replies, requests) = follower.send(&commands.join("\n"));
    assert_eq!((replies.matches(":1").count(), requests), (40, 40));
}
