//! Counts the effects of the pipelines of real client libraries, which repeat commands by default, during
//! faults.
//!
//! Each language has a program `pipelines` in `tests/clients`. Its arguments are `direct` or `sentinel`, a
//! prefix for its keys, and ports with commas, of which a direct client uses the first. For each number from
//! 0 on, it sends one pipeline that reads `cart:0` and appends the number to the list `D:PREFIX` for each `D`
//! of `RANGES`. It prints each number without an error, and continues after an error.

use super::writer::Writer;
use super::{cut, reply_of, settled_choice};
use flotilla_tests::cluster::dev::Dev;
use flotilla_tests::cluster::{Cluster, Node, ask, wait_until};
use redis::Commands;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The first characters of a writer's lists, which lie in different ranges.
const RANGES: &str = "159d";

/// The current and the previous major version of each library.
const DIRECT: [&str; 6] = [
    "python-clients pipelines.py direct",
    "python-redis-7 pipelines.py direct",
    "node pipelines.cjs ioredis direct",
    "node pipelines.cjs ioredis5 direct",
    "node pipelines.cjs redis direct",
    "node pipelines.cjs redis5 direct",
];
const SENTINEL: [&str; 6] = [
    "python-clients pipelines.py sentinel",
    "python-redis-7 pipelines.py sentinel",
    "node pipelines.cjs ioredis sentinel",
    "node pipelines.cjs ioredis5 sentinel",
    "node pipelines.cjs redis sentinel",
    "node pipelines.cjs redis5 sentinel",
];
const GO: [&str; 2] = ["go-writer pipelines direct", "go-writer pipelines sentinel"];

/// A seed of `flotilla dev --faults`, and its first round. The pause comes last, because only it may cause a
/// repeat.
const FAULT_SEED: &str = "1384";
const FAULTS: [&str; 6] = [
    "merge",
    "split",
    "cut off  node 1",
    "restart  node 1",
    "move",
    "pause    node 1",
];

/// The most pipelines that a writer has in flight. Only go-redis has more than one.
const IN_FLIGHT_MAX: usize = 4;

/// Writers whose lists are checked after each event.
struct Load {
    writers: Vec<Writer>,
    /// The number from which each writer may repeat the pipelines that it has in flight.
    excused_from: Vec<usize>,
}

impl Load {
    fn start(commands: &[&'static str], folder: &Path, ports: &[u16]) -> Load {
        let start = |command| Writer::start(command, folder, ports);
        let mut load = Load {
            writers: commands.iter().copied().map(start).collect(),
            excused_from: vec![usize::MAX; commands.len()],
        };
        load.wait_for_pipelines("the start");
        load
    }

    /// Waits until each writer has completed a pipeline that it began after this call.
    fn wait_for_pipelines(&mut self, event: &str) {
        let before: Vec<usize> = self.writers.iter().map(Writer::latest).collect();
        for (writer, before) in self.writers.iter_mut().zip(before) {
            wait_until(&format!("{} works after {event}", writer.command), || {
                writer.assert_running();
                writer.latest() > before + IN_FLIGHT_MAX
            });
        }
    }

    /// Lets each writer repeat its pipelines in flight once, because a node that is paused or dead cannot
    /// reply.
    fn excuse_repeats(&mut self) {
        self.excused_from = self.writers.iter().map(Writer::latest).collect();
    }

    /// Checks through `port` that no acknowledged write is lost, and that no write has taken effect twice.
    fn check(&mut self, port: u16, event: &str) {
        self.wait_for_pipelines(event);
        for (writer, excused_from) in self.writers.iter().zip(&self.excused_from) {
            let acknowledged = writer.acknowledged();
            let mut repeated = BTreeSet::new();
            for digit in RANGES.chars() {
                let copies = copies_in(port, &format!("{digit}:{}", writer.prefix));
                let lost = acknowledged.iter().find(|number| !copies.contains_key(number));
                assert_eq!(lost, None, "{} after {event}", writer.command);
                repeated.extend(copies.keys().copied().filter(|number| copies[number] > 1));
            }
            let command = writer.command;
            println!(
                "{event}: {command} has {} pipelines, and repeated {repeated:?}",
                acknowledged.len()
            );
            let in_flight = if GO.contains(&command) { IN_FLIGHT_MAX } else { 1 };
            let is_late = |number: &usize| number + IN_FLIGHT_MAX >= *excused_from;
            let is_excused = repeated.len() <= in_flight && repeated.iter().all(is_late);
            assert!(is_excused, "{command} after {event}");
        }
    }
}

/// Returns the number of copies of each number in the list `key`.
fn copies_in(port: u16, key: &str) -> BTreeMap<usize, usize> {
    let mut client = redis::Client::open(("127.0.0.1", port)).expect("an address");
    let mut numbers: Vec<usize> = Vec::new();
    wait_until(&format!("{key} is readable"), || {
        client.lrange(key, 0, -1).map(|list| numbers = list).is_ok()
    });
    let mut copies = BTreeMap::new();
    for number in numbers {
        *copies.entry(number).or_default() += 1;
    }
    copies
}

fn add_cart(port: u16, items: usize) {
    let mut client = redis::Client::open(("127.0.0.1", port)).expect("an address");
    let pairs: Vec<_> = (0..items).map(|item| (format!("cart:{item}"), item)).collect();
    wait_until("the cart is stored", || client.mset::<_, _, ()>(&pairs).is_ok());
}

fn ports_of(cluster: &Cluster) -> Vec<u16> {
    cluster.nodes.iter().map(|node| node.resp_port).collect()
}

/// Runs the writers through one round of `flotilla dev --faults`. Each fault hits the node of the direct
/// clients.
fn check_round_of_faults(commands: &[&'static str]) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(
        folder.path(),
        &["--faults", "--ranges", "16", "--seed", FAULT_SEED],
    );
    let ports = [0, 1, 2].map(|node| dev.resp_port + node);
    add_cart(ports[0], 1);
    let mut load = Load::start(commands, folder.path(), &ports);
    let mut faults = Vec::new();
    let mut wait_for_fault = |count: usize| {
        wait_until("the next fault begins", || {
            faults.extend(dev.new_lines().into_iter().filter(|line| line.contains(" s  ")));
            faults.len() >= count
        });
        faults[count - 1].clone()
    };
    for (at, name) in FAULTS.iter().enumerate() {
        let fault = wait_for_fault(at + 1);
        assert!(fault.contains(name), "{fault}");
    }
    load.excuse_repeats();
    wait_for_fault(FAULTS.len() + 1);
    load.check(ports[1], "a round of faults");
}

#[test]
fn long_run_clients_of_python_and_node_repeat_no_write_during_a_round_of_faults() {
    check_round_of_faults(&[DIRECT, SENTINEL].concat());
}

#[test]
fn long_run_go_clients_repeat_no_write_during_a_round_of_faults() {
    check_round_of_faults(&GO);
}

/// Runs the writers through a restore of the key that they read, and through the loss of two of five nodes.
fn check_unavailable_keys(commands: &[&'static str]) {
    let mut cluster = Cluster::start(5, 16, &[]);
    let ports = ports_of(&cluster);
    add_cart(ports[0], 5000);
    let mut load = Load::start(commands, cluster.dir.path(), &ports);
    let succeed = |words: &[&str]| {
        let output = ask(cluster.dir.path(), &cluster.nodes[0], words);
        assert!(output.status.success(), "{output:?}");
    };
    let backups = cluster.dir.path().join("backups");
    let backups = backups.to_str().expect("a path in UTF-8");
    succeed(&["backup", "create", backups, "--prefix", "cart:"]);
    wait_until("all writers meet the fence", || {
        succeed(&["restore", backups, "--prefix", "cart:", "--replace", "--yes"]);
        load.writers
            .iter()
            .all(|writer| writer.errors().contains("FENCED"))
    });
    load.check(ports[0], "a restore");

    let errors = |writer: &Writer| writer.errors().lines().count();
    let before: Vec<usize> = load.writers.iter().map(errors).collect();
    // The range of `cart:0` loses its majority, while the node of the writers keeps its own.
    let lost = replicas_of_cart(&cluster);
    lost.iter().for_each(|at| cluster.nodes[*at].kill());
    for (writer, before) in load.writers.iter().zip(before) {
        wait_until("the pipelines fail", || errors(writer) > before);
    }
    lost.iter().for_each(|at| cluster.nodes[*at].spawn());
    cluster.wait_ready();
    load.check(ports[0], "the loss of a range");
}

/// Returns the indexes of two nodes other than the first that have replicas of the range of `cart:0`.
fn replicas_of_cart(cluster: &Cluster) -> Vec<usize> {
    let words = ["range", "locate", "cart:0", "-o", "json"];
    let output = ask(cluster.dir.path(), &cluster.nodes[0], &words);
    let range: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a document");
    let nodes = range["items"][0]["range"]["voters"]
        .as_array()
        .expect("a list")
        .iter();
    let indexes = nodes.map(|node| node.as_u64().expect("an ID") as usize - 1);
    indexes.filter(|at| *at != 0).take(2).collect()
}

#[test]
fn long_run_clients_of_python_and_node_repeat_no_write_while_one_key_is_unavailable() {
    check_unavailable_keys(&DIRECT);
}

#[test]
fn long_run_go_client_repeats_no_write_while_one_key_is_unavailable() {
    check_unavailable_keys(&GO[..1]);
}

fn check_failovers(commands: &[&'static str]) {
    let (mut cluster, links) = Cluster::start_behind_links(3, 16, Node::use_default_sizes, 1);
    let ports = ports_of(&cluster);
    add_cart(ports[0], 1);
    let first = settled_choice(&cluster);
    let mut load = Load::start(commands, cluster.dir.path(), &ports);
    assert!(cluster.nodes[first].stop().success());
    load.check(ports[(first + 1) % 3], "a stop");
    cluster.nodes[first].spawn();
    cluster.wait_ready();

    let second = settled_choice(&cluster);
    cut(&links, second, 0..3);
    load.check(ports[(second + 1) % 3], "a cut");
    links.heal();
    cluster.wait_ready();

    let third = settled_choice(&cluster);
    load.excuse_repeats();
    cluster.nodes[third].kill();
    load.check(ports[(third + 1) % 3], "a crash");
}

#[test]
fn long_run_sentinel_clients_continue_after_their_node_is_stopped_cut_off_or_killed() {
    check_failovers(&SENTINEL);
}

#[test]
fn long_run_go_sentinel_client_continues_after_its_node_is_stopped_cut_off_or_killed() {
    check_failovers(&GO[1..]);
}

#[test]
fn long_run_go_sentinel_client_repeats_no_write_when_its_node_is_drained() {
    let cluster = Cluster::start(3, 16, &[]);
    let ports = ports_of(&cluster);
    add_cart(ports[0], 1);
    let first = settled_choice(&cluster);
    let mut load = Load::start(&GO[1..], cluster.dir.path(), &ports);
    let drained = &cluster.nodes[first];
    let output = ask(
        cluster.dir.path(),
        drained,
        &["node", "drain", &drained.id.to_string()],
    );
    assert!(output.status.success(), "{output:?}");
    wait_until("the client leaves the node", || {
        let clients: Option<String> = reply_of(drained, &["CLIENT", "LIST"]);
        let own = format!("laddr=127.0.0.1:{}", drained.resp_port);
        let is_writing = |line: &str| line.contains(&own) && line.contains("cmd=rpush");
        clients.is_some_and(|clients| !clients.lines().any(is_writing))
    });
    load.check(ports[first], "a drain");
}

#[test]
fn ioredis_5_continues_after_its_node_is_killed() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let ports = ports_of(&cluster);
    let chosen = settled_choice(&cluster);
    let mut load = Load::start(&SENTINEL[3..4], cluster.dir.path(), &ports);
    load.excuse_repeats();
    cluster.nodes[chosen].kill();
    load.check(ports[(chosen + 1) % 3], "a crash");
}
