//! Tests the web page on the HTTP port in real Chromium against real nodes. `tests/clients/page.cjs` drives
//! the browser and checks the results. This file starts the nodes, and injects faults at the script's
//! request. `FLOTILLA_PAGE_PICTURES=DIRECTORY` saves screenshots.

use flotilla_tests::cluster::{Cluster, Links, Node, flotilla};
use flotilla_tests::proxy::Faults;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// Flags for the nodes. The browser script (`page.cjs`) counts ranges, so none may split by itself. It also
/// needs some requests to count as slow, and connects a cluster client.
const OPTIONS: [&str; 4] = [
    "--split-bytes=0",
    "--split-requests=0",
    "--log-slow=1ms",
    "--resp-cluster",
];

fn script(scene: &str, cluster: &Cluster) -> Command {
    let node = &cluster.nodes[0];
    let dir = cluster.dir.path();
    let ports = |node: &Node| format!("{}/{}", node.http_port, node.resp_port);
    let ports: Vec<String> = cluster.nodes.iter().map(ports).collect();
    let mut command = Command::new("node");
    command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/page.cjs"))
        .args([scene, &node.http_port.to_string(), &node.resp_port.to_string()])
        .env("FLOTILLA_PAGE_PORTS", ports.join(","))
        .env("FLOTILLA_BINARY", flotilla())
        .env("FLOTILLA_ENDPOINTS", format!("127.0.0.1:{}", node.quic_port))
        .env("FLOTILLA_CA", dir.join("ca.crt"))
        .env("FLOTILLA_CERT", dir.join("client.crt"))
        .env("FLOTILLA_KEY", dir.join("client.key"));
    command
}

/// Does to the node with the index `at` what the script has asked for.
fn inject(verb: &str, at: usize, cluster: &mut Cluster, links: Option<&Links>) {
    let others = (0..cluster.nodes.len()).filter(|other| *other != at);
    let node = &mut cluster.nodes[at];
    match (verb, links) {
        ("kill", _) => node.kill(),
        ("stop", _) => assert!(node.stop().success()),
        ("start", _) => node.spawn(),
        ("freeze", _) => node.freeze(),
        ("thaw", _) => node.thaw(),
        ("cut", Some(links)) => {
            for other in others {
                links.set(at, other, &Faults::cut());
                links.set(other, at, &Faults::cut());
            }
        }
        ("heal", Some(links)) => links.heal(),
        _ => panic!("the script asks to {verb} a node"),
    }
}

fn play(scene: &str, mut cluster: Cluster, links: Option<&Links>) {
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
            let at = id.parse::<usize>().expect("a node's id") - 1;
            inject(verb, at, &mut cluster, links);
        }
    }
    let status = process.wait().expect("it ends");
    let errors = std::fs::read_to_string(errors).unwrap_or_default();
    assert!(status.success(), "page.cjs {scene}: {status}\n{errors}");
}

#[test]
fn the_page_shows_the_data_of_a_new_cluster_first() {
    play("fresh", Cluster::start(1, 16, &OPTIONS), None);
}

#[test]
fn the_page_shows_load_splits_and_killed_nodes_as_they_happen() {
    play("few", Cluster::start(3, 16, &OPTIONS), None);
}

#[test]
fn the_page_copes_with_5000_ranges_and_a_node_that_hangs() {
    play("many", Cluster::start(1, 4096, &OPTIONS), None);
}

#[test]
fn the_timeline_has_each_outage_and_each_change_once() {
    let (cluster, links) = Cluster::start_behind_links(4, 4, |node| node.add_flags(&OPTIONS), 1);
    play("faults", cluster, Some(&links));
}

#[test]
fn with_a_login_the_page_locates_only_the_keys_of_its_user() {
    let options = [&OPTIONS[..], &["--http-login"]].concat();
    play("login", Cluster::start(1, 16, &options), None);
}
