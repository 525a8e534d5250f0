//! Tests that the admin commands work through the address of one node, as they must behind a load balancer or a
//! forwarded port. The addresses that the nodes advertise are proxies that drop the packets of the command line.

use flotilla_client::{Client, ClientOptions, Tls};
use flotilla_server::admin::documents::{Query, RemoteSource, Source, unhealthy};
use flotilla_tests::cluster::{Cluster, ask, command_for, flotilla, get, wait_until};
use flotilla_tests::proxy::Proxy;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Output;

/// Starts three nodes, of which clients can reach none at its advertised address.
fn firewalled_cluster() -> (Cluster, Vec<Proxy>) {
    let mut cluster = Cluster::unstarted(3, 3);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.quic_port).collect();
    let proxy = |port: &u16| Proxy::start(SocketAddr::from(([127, 0, 0, 1], *port)), 1);
    let proxies: Vec<Proxy> = ports.iter().map(proxy).collect();
    let member = |(id, proxy): (u64, &Proxy)| format!("{id}={}", proxy.address());
    let members: Vec<String> = (1..).zip(&proxies).map(member).collect();
    for node in &mut cluster.nodes {
        node.forget("--initial-cluster");
        node.add_flags(&["--initial-cluster", &members.join(",")]);
        node.spawn();
    }
    cluster.wait_ready();
    proxies.iter().for_each(|proxy| proxy.admit_only(&ports));
    wait_until("the cluster is healthy", || {
        run(&cluster, "status").status.success()
    });
    (cluster, proxies)
}

/// Runs a command line through the first node's own port.
fn run(cluster: &Cluster, line: &str) -> Output {
    let words: Vec<&str> = line.split_whitespace().collect();
    ask(cluster.dir.path(), &cluster.nodes[0], &words)
}

/// Returns the items that a command line prints, and panics if it fails.
fn items(cluster: &Cluster, line: &str) -> Vec<Value> {
    let output = run(cluster, &format!("{line} -o json"));
    assert!(output.status.success(), "{line}: {}", errors(&output));
    let document: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    document["items"].as_array().expect("a list of items").clone()
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Checks that the command line cannot connect to the addresses that the nodes advertise.
fn assert_unreachable(cluster: &Cluster, proxies: &[Proxy]) {
    let nodes = items(cluster, "node ls");
    let advertised: Vec<&str> = nodes.iter().filter_map(|node| node["address"].as_str()).collect();
    assert_eq!(
        advertised,
        Vec::from_iter(proxies.iter().map(|it| it.address().to_string()))
    );
    let through_first = command_for(&flotilla(), cluster.dir.path(), &cluster.nodes[0], &["status"]);
    let own_port = format!("127.0.0.1:{}", cluster.nodes[0].quic_port);
    let words = through_first.get_args().map(|word| {
        if *word == *own_port {
            advertised[1].as_ref()
        } else {
            word
        }
    });
    let direct = std::process::Command::new(flotilla())
        .args(words)
        .output()
        .expect("the binary runs");
    assert_eq!(direct.status.code(), Some(6), "{}", errors(&direct));
}

/// Checks that a key which names a database is not mistaken for another key.
fn assert_databases_are_checked(cluster: &Cluster) {
    for (line, reason) in [
        (r"range locate \db99:a", "there is no database 99"),
        (r"kv put \db3:cart:7 v", "pass `cart:7` with --database 3"),
        (r"kv txn put \db3:cart:7 v", "names a database"),
    ] {
        let output = run(cluster, line);
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(errors(&output).contains(reason), "{}", errors(&output));
    }
    items(cluster, r"range locate \db15:a");
    items(cluster, r"kv put value \db3:cart:7");
}

/// Checks that the HTTP port serves the document of `status`.
fn assert_status_is_served(cluster: &Cluster) {
    let printed = &items(cluster, "status")[0];
    let (_, served) = get(cluster.nodes[0].http_port, "/ui/status.json").expect("the port is open");
    let served: Value = serde_json::from_str(&served).expect("one JSON document");
    let fields = |item: &Value| {
        item.as_object()
            .map(|fields| Vec::from_iter(fields.keys().cloned()))
    };
    assert_eq!(fields(&served["items"][0]), fields(printed));
    assert_eq!(served["items"][0]["clusterId"], printed["clusterId"]);
}

#[test]
fn every_question_is_answered_through_one_address() {
    let (mut cluster, proxies) = firewalled_cluster();
    assert_unreachable(&cluster, &proxies);
    let range = items(&cluster, "range ls")[0]["id"].clone();
    items(
        &cluster,
        &format!("range transfer-leader {range} --to 2 --wait=30s"),
    );
    wait_until("the nodes agree", || {
        run(&cluster, "range check").status.success()
    });

    let replicas = items(&cluster, &format!("range show {range}"))[0]["replicas"].clone();
    let roles = [0, 1, 2].map(|at| replicas[at]["role"].clone());
    assert_eq!(roles, ["follower", "leader", "follower"], "{replicas}");
    assert_eq!(items(&cluster, "node show 3")[0]["ready"], true);
    wait_until("all leaders report their load", || {
        items(&cluster, "range hot").len() == 3
    });
    // Only the leader knows that an idle range has no load to divide.
    let split = run(&cluster, &format!("range split {range} --by load"));
    assert!(
        errors(&split).contains("no key divides the load"),
        "{}",
        errors(&split)
    );
    for line in [
        "range locate a",
        "range explain 1",
        "node explain 2",
        "node stats",
        "node options",
        "node log-level",
        "node safe-to-stop 3 --wait=30s",
        "meta status",
        "meta members",
        "ops ls",
        "balance status",
        "balance rules",
        "balance plan",
    ] {
        assert!(!items(&cluster, line).is_empty(), "{line}");
    }
    for line in ["slow", "top", "txn ls", "space"] {
        let output = run(&cluster, line);
        assert!(
            output.status.success() && !output.stdout.is_empty(),
            "{line}: {}",
            errors(&output)
        );
    }

    let too_many = run(&cluster, &format!("range locate{}", " k".repeat(10_001)));
    assert!(
        errors(&too_many).contains("10001, but the limit is 10000"),
        "{}",
        errors(&too_many)
    );

    assert_databases_are_checked(&cluster);
    assert_status_is_served(&cluster);

    cluster.nodes[2].kill();
    for line in ["range check", "range hot", "node show 3"] {
        let output = run(&cluster, line);
        let text = errors(&output) + &String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(5), "{line}: {text}");
        assert!(text.contains("does not respond"), "{line}: {text}");
    }
}

#[test]
fn a_range_can_be_changed_right_after_a_split() {
    let cluster = Cluster::start(3, 1, &[]);
    wait_until("requests are accepted", || {
        run(&cluster, "node drain 1 --dry-run").status.success()
    });
    for key in ["d", "c", "b"] {
        let parts = items(&cluster, &format!("range split --at-key {key}"))[0]["after"].clone();
        let [left, right] = [0, 1].map(|at| parts[at]["id"].clone());
        items(&cluster, &format!("range transfer-leader {right} --dry-run"));
        items(&cluster, &format!("range split --at-key {key}{key}"));
        items(&cluster, &format!("range merge {right} --wait=60s"));
        items(&cluster, &format!("range merge {left} --wait=60s"));
    }
    wait_until("one range is left", || items(&cluster, "range ls").len() == 1);
    let refused = run(&cluster, "range merge 1");
    assert_eq!(refused.status.code(), Some(4));
    assert!(
        errors(&refused).contains("range 1 is the meta group"),
        "{}",
        errors(&refused)
    );
}

/// The command line builds a document itself if its node runs 0.1.4. The stage `upgrade` tests that with such a node.
#[test]
fn a_client_builds_the_same_documents_from_the_requests_of_older_nodes() {
    let cluster = Cluster::start(3, 2, &[]);
    let file = |name: &str| cluster.dir.path().join(name);
    let tls =
        Tls::from_files(&file("ca.crt"), &file("client.crt"), &file("client.key")).expect("certificates");
    let options = ClientOptions::new([format!("127.0.0.1:{}", cluster.nodes[0].quic_port)], tls.clone());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let source = Source::Remote(RemoteSource {
        client: runtime.block_on(Client::connect(options)).expect("a connection"),
        failure: |error| unhealthy(error.to_string()),
        tls: Some(tls),
    });
    for (query, line, field) in [
        (Query::Status, "status", "/items/0/replicas"),
        (Query::RangeCheck, "range check", "/checkedRanges"),
        (Query::SafeToStop { id: 2 }, "node safe-to-stop 2", "/items"),
        (
            Query::Range { id: 2 },
            "range show 2",
            "/items/0/replicas/2/replica",
        ),
        (Query::MetaMembers, "meta members", "/items"),
    ] {
        wait_until(line, || {
            let Ok(built) = runtime.block_on(query.clone().answer(&source)) else {
                return false;
            };
            let printed = run(&cluster, &format!("{line} -o json")).stdout;
            let printed: Value = serde_json::from_slice(&printed).unwrap_or_default();
            let value = built.json.pointer(field);
            built.failure.is_none() && value.is_some() && value == printed.pointer(field)
        });
    }
}
