//! Counts the heap allocations of pipelined commands on three nodes together, including their networks, logs and
//! background work. The nodes run in this process, so this binary must have only one test.

use flotilla_config::options::{DevOptions, Layers, resolve_shared};
use flotilla_server::start::Cluster;
use flotilla_tests::cluster::{free_block, wait_until};
use multiraft::NodeId;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CLIENTS: usize = 50;
const DEPTH: usize = 16;
const ROUNDS: usize = 41;

/// Returns the allocations and reallocations for each command, as the median of rounds in which every client sends one
/// pipeline. Each command consists of `prefix`, a number and a value. All rounds but the first overwrite.
fn allocations(address: SocketAddr, prefix: &str, value_bytes: usize) -> f64 {
    let connect = |client| {
        let mut pipeline = redis::pipe();
        for number in client * DEPTH..(client + 1) * DEPTH {
            let command = format!("{prefix}{number} {}", "v".repeat(value_bytes));
            let words: Vec<&str> = command.split(' ').collect();
            pipeline.cmd(words[0]).arg(&words[1..]);
        }
        (
            BufReader::new(TcpStream::connect(address).expect("the node listens")),
            pipeline.get_packed_pipeline(),
        )
    };
    let mut clients: Vec<_> = (0..CLIENTS).map(connect).collect();
    let mut reply = String::new();
    let round = |_| {
        let region = Region::new(ALLOCATOR);
        for (stream, pipeline) in &mut clients {
            stream.get_mut().write_all(pipeline).expect("the node reads");
        }
        for at in 0..CLIENTS * DEPTH {
            reply.clear();
            clients[at / DEPTH]
                .0
                .read_line(&mut reply)
                .expect("the node replies");
            assert!(reply.starts_with(['+', ':']), "{reply}");
        }
        let change = region.change();
        change.allocations + change.reallocations
    };
    let mut counts: Vec<usize> = (0..ROUNDS).map(round).collect();
    counts.sort_unstable();
    counts[ROUNDS / 2] as f64 / (CLIENTS * DEPTH) as f64
}

#[test]
fn three_nodes_make_at_most_10_allocations_for_a_set_and_40_for_an_hset() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let first_port = free_block().start;
    let layers = Layers {
        file: None,
        env: &|name| (name == "FLOTILLA_RANGES").then(|| "1".into()),
        flags: &[],
    };
    let options = DevOptions {
        data_dir: directory.path().to_owned(),
        nodes: 3,
        quic_port: first_port,
        http_port: first_port + 1,
        resp_port: first_port + 40,
        shared: resolve_shared(layers).expect("the options are valid"),
    };
    let cluster = Cluster::start(&options).expect("the nodes start");
    wait_until("all groups have leaders", || cluster.knows_leaders());
    assert_eq!(cluster.ranges(), 1);
    let counts = [1, 2, 3].map(|node| {
        let address = options
            .node(NodeId(node))
            .listen
            .resp
            .expect("the node serves Redis clients");
        (
            allocations(address, "SET key:", 256),
            allocations(address, "HSET hash field:", 100),
        )
    });
    println!("the allocations of SET and HSET through each node: {counts:?}");
    assert!(counts.iter().all(|&(set, hset)| set <= 10.0 && hset <= 40.0));
    cluster.stop().expect("the nodes stop");
}
