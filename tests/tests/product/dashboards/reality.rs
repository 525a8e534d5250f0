//! Takes one cluster through normal operation and faults while Prometheus scrapes it. This file causes the
//! events, and `scenes.txt` lists what must be visible. There are no fixed waits: each scene lasts until all
//! its expectations were met.

use super::disk::{Disk, may_mount};
use super::judge::{Judge, queries};
use super::load::Load;
use super::monitor::{Monitor, now};
use super::{board, commands, items, metric_names, read, run, text};
use flotilla_tests::cluster::{self, Cluster, InjectedFault, Links, Node, Preload, ask, get, wait_until};
use flotilla_tests::proxy::Faults;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::process::Command;

const OPTIONS: [&str; 6] = [
    "--storage-ring-bytes=16MiB",
    "--storage-memtable-bytes=1MiB",
    "--storage-cache-bytes=4MiB",
    "--limits-request-timeout=2s",
    // With the default timeouts, a machine that is starved of CPU keeps holding elections, and no scene
    // settles.
    "--raft-election-timeout-min=1s",
    "--raft-election-timeout-max=1500ms",
];

#[test]
fn boards_and_alerts_show_the_faults_of_a_real_cluster() {
    if !may_mount("dashboards::reality::boards_and_alerts_show_the_faults_of_a_real_cluster") {
        return;
    }
    let preload = Preload::compile();
    let disks = RefCell::new(Vec::new());
    let prepare = |node: &mut Node| {
        node.add_flags(&OPTIONS);
        preload.equip(node);
        disks.borrow_mut().push(Disk::mount(node));
    };
    let (mut cluster, links) = Cluster::start_behind_links(3, 4, prepare, 1);
    let disks = disks.into_inner();
    let begin = now();
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.http_port).collect();
    let monitor = Monitor::start(&ports);
    let load = Load::new(cluster.nodes.iter().map(|node| node.resp_port).collect());
    let mut judge = Judge {
        monitor: &monitor,
        load: &load,
        queries: queries(),
        instances: ports.iter().map(|port| format!("127.0.0.1:{port}")).collect(),
        job: "flotilla",
    };
    good_times(&judge, &cluster);
    bad_time_keeping(&judge, &cluster, &preload);
    full_disks(&judge, &cluster, &disks);
    lost_nodes(&judge, &mut cluster, &links);
    every_query_was_sound_throughout(&judge, begin);
    judge.job = "flotilla-of-nobody";
    judge.scene("no data");
}

/// Repeats an admin command until it succeeds, because it may be refused briefly or time out on a busy
/// machine. All commands here are safe to repeat.
fn order(cluster: &Cluster, words: &[&str]) {
    let is_done = || ask(cluster.dir.path(), &cluster.nodes[0], words).status.success();
    wait_until(&words.join(" "), is_done);
}

fn good_times(judge: &Judge<'_>, cluster: &Cluster) {
    commands::all_work(cluster, &[0]);
    judge.scene("idle");
    judge.load.send_to(3);
    judge.scene("load");
    backups(judge, cluster);
    // The default tenant has the load, and its limit adds no range to the later scenes.
    order(cluster, &["tenant", "set", "default", "--max-bytes=1MiB"]);
    judge.scene("the default tenant has a limit");
    metrics_exist(judge, cluster);
    order(cluster, &["tenant", "set", "default", "--no-limit"]);
    // Use only node 1, because the others are about to fail, and their clients' results would depend on
    // timing.
    judge.load.send_to(1);
    order(cluster, &["range", "split", "--at-key", "20"]);
    judge.scene("a split");
    order(cluster, &["node", "drain", "3"]);
    judge.scene("node 3 is drained");
    order(cluster, &["node", "undrain", "3"]);
}

fn backups(judge: &Judge<'_>, cluster: &Cluster) {
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let daily = path("daily");
    let stopped = path("stopped");
    order(cluster, &["backup", "create", &daily, "--expect-every=24h"]);
    order(cluster, &["backup", "create", &stopped, "--expect-every=1s"]);
    judge.scene("one of two backups is late");
    order(cluster, &["backup", "forget", &stopped]);
}

fn bad_time_keeping(judge: &Judge<'_>, cluster: &Cluster, preload: &Preload) {
    let node = &cluster.nodes[1];
    let dir = cluster.dir.path();
    let renew = |days: &str| {
        for file in ["node-2.crt", "node-2.key"] {
            std::fs::remove_file(dir.join(file)).expect("it was there");
        }
        let dir = dir.to_str().expect("text");
        cluster::run(&[
            "cert",
            "node",
            "--dir",
            dir,
            "--node-id=2",
            "--host=127.0.0.1",
            "--days",
            days,
        ]);
        node.hang_up();
    };
    // Also connect with a client certificate from another cluster's CA, which the node must reject.
    let other = tempfile::tempdir().expect("a directory");
    for kind in ["ca", "client"] {
        cluster::run(&["cert", kind, "--dir", other.path().to_str().expect("text")]);
    }
    std::fs::copy(dir.join("ca.crt"), other.path().join("ca.crt")).expect("copied");
    wait_until("the stranger is refused", || {
        ask(other.path(), node, &["status", "--timeout=1s"]);
        node.metric("flotilla_connections_refused_total{by=\"this_node\",reason=\"wrong_ca\"") > 0.0
    });
    renew("5");
    preload.set(node, InjectedFault::Clock, 60_000);
    judge.scene("node 2 has a wrong clock and a certificate that ends");
    preload.set(node, InjectedFault::Clock, 0);
    renew("730");
}

fn full_disks(judge: &Judge<'_>, cluster: &Cluster, disks: &[Disk]) {
    disks[2].fill(&cluster.nodes[2]);
    judge.scene("the disk of node 3 is full");
    disks[1].fill(&cluster.nodes[1]);
    judge.scene("two disks are full");
    disks[1..].iter().for_each(Disk::free);
    judge.scene("all is well again");
}

fn lost_nodes(judge: &Judge<'_>, cluster: &mut Cluster, links: &Links) {
    for other in 0..2 {
        links.set(2, other, &Faults::cut());
        links.set(other, 2, &Faults::cut());
    }
    judge.scene("node 3 is cut off");
    cluster.nodes[2].kill();
    links.heal();
    // Besides 0, accept the exit codes 4 (a drain is refused) and 5 (the cluster is not healthy).
    commands::all_work(cluster, &[0, 4, 5]);
    judge.scene("node 3 is killed");
    cluster.nodes[1].kill();
    judge.scene("the majority is lost");
    cluster.nodes[0].kill();
    judge.scene("all nodes are down");
    judge
        .monitor
        .scrape(&[0, 1].map(|at| cluster.nodes[at].http_port));
    cluster.nodes.iter_mut().for_each(Node::spawn);
    judge.scene("all are back, and node 3 is not scraped any more");
    cluster.nodes[2].kill();
    judge.scene("node 3 dies unseen");
}

/// Checks that every metric in the queries exists. A misspelt name in a rule, or after an `or`, would
/// otherwise go unnoticed.
fn metrics_exist(judge: &Judge<'_>, cluster: &Cluster) {
    let mut page = String::new();
    wait_until("a scrape", || {
        let answer = get(cluster.nodes[0].http_port, "/metrics");
        answer.map(|(_, answer)| page = answer).is_ok()
    });
    let series = page.lines().filter(|line| !line.starts_with('#')).count();
    assert!(series <= 1_500, "{series} series");
    let file = cluster.dir.path().join("scrape");
    std::fs::write(&file, &page).expect("written");
    let file = std::fs::File::open(file).expect("it is there");
    assert_eq!(
        run(Command::new("promtool").args(["check", "metrics"]).stdin(file)),
        Ok(())
    );

    let rules = read("dashboards/prometheus/alerts.yml");
    let texts = judge.queries.iter().map(|query| &query.text).chain([&rules]);
    let mut selectors = BTreeSet::new();
    for text in texts {
        for (at, name) in metric_names(text) {
            let rest = &text[at + name.len()..];
            let labels = rest.strip_prefix('{').and_then(|rest| rest.split('}').next());
            // Check each alternative of a label pattern (`a|b`) separately, because the others would hide a
            // misspelt one.
            for label in labels
                .unwrap_or_default()
                .split(", ")
                .filter(|label| !label.starts_with("name!~"))
            {
                let (label, values) = label.split_once(['=', '!']).unwrap_or(("job", "flotilla"));
                let values = values.trim_matches(['=', '~', '"', '\'']).split('|');
                selectors.extend(values.map(|value| format!("{name}{{{label}=~\"{value}\"}}")));
            }
        }
    }
    for selector in selectors {
        let query = format!("last_over_time({}[1h])", judge.substituted(&selector, 1));
        let is_there = || {
            judge
                .monitor
                .ask(&query, now())
                .is_ok_and(|found| !found.is_empty())
        };
        wait_until(&format!("{selector} is exported"), is_there);
    }
}

/// Checks that no query had an ambiguous join or divided by zero, even between the scenes.
fn every_query_was_sound_throughout(judge: &Judge<'_>, begin: f64) {
    let ask = |name: &str, query: &str| {
        let values = judge.monitor.ask_since(&judge.substituted(query, 3), begin);
        values.unwrap_or_else(|error| panic!("{name}: {error}"))
    };
    for query in &judge.queries {
        let is_signed = query.name.contains("Clock ahead") || query.name.contains("Memory to spare");
        let lowest = if is_signed { f64::MIN } else { -1.0 };
        let values = ask(&query.name, &query.text);
        let odd = values
            .iter()
            .find(|value| value.is_infinite() || **value < lowest);
        assert_eq!(odd, None, "{}", query.name);
    }
    let starts = ask(
        "starts",
        text(&board("overview")["annotations"]["list"][0], "expr"),
    );
    let is_of_this_test = |ms: &f64| (begin - 600.0..now() + 5.0).contains(&(ms / 1000.0));
    assert!(
        !starts.is_empty() && starts.iter().all(is_of_this_test),
        "{starts:?}"
    );
    let rules = judge.monitor.api("rules").expect("Prometheus runs");
    for rule in items(&rules["groups"][0], "rules") {
        assert_eq!(text(rule, "health"), "ok", "{rule}");
        if rule["type"] == "recording" {
            assert!(!ask("a rule", text(rule, "name")).is_empty(), "{rule}");
        }
    }
}
