//! Tests the web page on the HTTP port in real Chromium against real nodes. `tests/clients/page.cjs` drives
//! the browser and checks the results. This file starts the nodes, and injects faults at the script's
//! request. `FLOTILLA_PAGE_PICTURES=DIRECTORY` saves screenshots.

use flotilla_tests::cluster::{Cluster, flotilla};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// Flags for the nodes. The browser script (`page.cjs`) counts ranges, so none may split by itself. It also
/// needs some requests to count as slow.
const OPTIONS: [&str; 6] = ["--split-bytes", "0", "--split-requests", "0", "--log-slow", "1ms"];

fn script(scene: &str, cluster: &Cluster) -> Command {
    let node = &cluster.nodes[0];
    let dir = cluster.dir.path();
    let mut command = Command::new("node");
    command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/page.cjs"))
        .args([scene, &node.http_port.to_string(), &node.resp_port.to_string()])
        .env("FLOTILLA_BINARY", flotilla())
        .env("FLOTILLA_ENDPOINTS", format!("127.0.0.1:{}", node.quic_port))
        .env("FLOTILLA_CA", dir.join("ca.crt"))
        .env("FLOTILLA_CERT", dir.join("client.crt"))
        .env("FLOTILLA_KEY", dir.join("client.key"));
    command
}

fn play(scene: &str, nodes: usize, ranges: usize) {
    let mut cluster = Cluster::start(nodes, ranges, &OPTIONS);
    let errors = cluster.dir.path().join("page.log");
    let mut process = script(scene, &cluster)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(std::fs::File::create(&errors).expect("the log opens"))
        .spawn()
        .expect("node is installed (tests/run does that)");
    for line in BufReader::new(process.stdout.take().expect("piped")).lines() {
        let line = line.expect("it prints text");
        println!("{line}");
        if let Some((verb, id)) = line.strip_prefix("do ").and_then(|order| order.split_once(' ')) {
            let node = &mut cluster.nodes[id.parse::<usize>().expect("a node's id") - 1];
            match verb {
                "kill" => node.kill(),
                "freeze" => node.freeze(),
                "thaw" => node.thaw(),
                _ => panic!("the script asks to {verb} a node"),
            }
        }
    }
    let status = process.wait().expect("it ends");
    let errors = std::fs::read_to_string(errors).unwrap_or_default();
    assert!(status.success(), "page.cjs {scene}: {status}\n{errors}");
}

#[test]
fn the_page_shows_the_data_of_a_new_cluster_first() {
    play("fresh", 1, 16);
}

#[test]
fn the_page_shows_load_splits_and_killed_nodes_as_they_happen() {
    play("few", 3, 16);
}

#[test]
fn the_page_copes_with_5000_ranges_and_a_node_that_hangs() {
    play("many", 1, 4096);
}
