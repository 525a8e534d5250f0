//! Checks that real nodes answer an operator's questions during an incident, through the command line, Redis
//! clients and the log.

use flotilla_tests::cluster::{Cluster, Node, ask, wait_until};
use redis::{Commands, Connection};
use serde_json::Value;

/// Returns everything that a command prints when it runs against `node`, whatever its exit code.
fn output_of(cluster: &Cluster, node: usize, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let output = ask(cluster.dir.path(), &cluster.nodes[node], &words);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn items(cluster: &Cluster, node: usize, line: &str) -> Vec<Value> {
    let text = output_of(cluster, node, &format!("{line} -o json"));
    let list: Value = serde_json::from_str(text.lines().next().unwrap_or_default()).expect(&text);
    list["items"].as_array().cloned().unwrap_or_default()
}

fn connect(node: &Node, name: &str) -> Connection {
    let client =
        redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("the node serves");
    let mut connection = client.get_connection().expect("the node serves");
    redis::cmd("CLIENT")
        .arg(&["SETNAME", name])
        .exec(&mut connection)
        .expect("the node serves");
    connection
}

fn log(node: &Node) -> String {
    std::fs::read_to_string(&node.log).expect("a log")
}

/// Suspends a node, and waits until it has stopped. Its threads keep running until one of them has handled
/// the signal.
fn freeze(node: &Node) {
    node.freeze();
    wait_until("it stands still", || node.is_frozen());
}

fn wait_until_healthy(cluster: &Cluster) {
    wait_until("nothing is wrong", || {
        let status = output_of(cluster, 0, "status");
        status.starts_with("cluster") && status.contains("any one node may stop")
    });
}

fn stages(slow: &Value) -> Vec<&str> {
    let stages = slow["stages"].as_array().expect("a list").iter();
    stages
        .filter_map(|stage| stage["stage"].as_str())
        .filter(|stage| *stage != "route")
        .collect()
}

#[test]
fn a_slow_request_is_logged_with_the_stage_that_delayed_it() {
    // Every request counts as slow, and an isolated leader stays in office for longer than the request
    // timeout.
    let flags = "--log-slow 1us --limits-request-timeout 4s --raft-election-timeout-min 20s --raft-election-timeout-max 30s";
    let cluster = Cluster::start(3, 1, &flags.split(' ').collect::<Vec<_>>());
    output_of(&cluster, 0, "balance pause");
    wait_until_healthy(&cluster);
    let leader = items(&cluster, 0, "range ls")[0]["leader"].as_u64().unwrap() as usize - 1;
    let other = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    connect(&cluster.nodes[other], "shop")
        .set::<_, _, ()>("private", "v")
        .unwrap();
    let all = items(&cluster, third, "slow --limit 999");
    let at = |node: usize| {
        all.iter()
            .find(|slow| slow["key"] == "private" && slow["node"] == node + 1)
            .unwrap()
    };
    assert_eq!(
        (stages(at(other)), &at(other)["clientName"]),
        (vec!["forward"], &"shop".into())
    );
    assert_eq!(
        (&at(other)["command"], &at(other)["leader"]),
        (&"SET".into(), &(leader + 1).into())
    );
    assert_eq!(
        stages(at(leader)),
        ["queue", "propose", "durable", "replicate", "apply", "answer"]
    );

    let mut client = connect(&cluster.nodes[leader], "stuck");
    [other, third]
        .iter()
        .for_each(|node| freeze(&cluster.nodes[*node]));
    client
        .set::<_, _, ()>("private", "w")
        .expect_err("there is no majority");
    // The node has closed that connection before the request has ended.
    let mut client = connect(&cluster.nodes[leader], "operator");
    wait_until("the log tells of it", || {
        log(&cluster.nodes[leader]).contains("outcome=\"unknown\"")
    });
    type Entry = (u64, u64, u64, Vec<String>, String, String);
    let entries: Vec<Entry> = redis::cmd("SLOWLOG")
        .arg(&["GET", "1"])
        .query(&mut client)
        .unwrap();
    let [(_, _, micros, words, _, name)] = &entries[..] else {
        panic!("{entries:?}")
    };
    assert!(
        *micros >= 4_000_000 && name == "stuck" && words[..2] == ["SET", "private"],
        "{entries:?}"
    );
    let last = words[2].rsplit(", ").next().unwrap();
    assert!(
        words[2].starts_with("(unknown;") && last.starts_with("replicate"),
        "{words:?}"
    );
    redis::cmd("SLOWLOG").arg("RESET").exec(&mut client).unwrap();
    assert_eq!(redis::cmd("SLOWLOG").arg("LEN").query(&mut client), Ok(0));
    assert!(
        cluster.nodes.iter().all(|node| !log(node).contains("private")),
        "the log names no key"
    );
    [other, third].iter().for_each(|node| cluster.nodes[*node].thaw());
}

#[test]
fn no_range_waits_for_a_silent_successor_and_status_does_not_count_on_it() {
    // With these timeouts, a range that waits for an election does so for longer than a write may take.
    let flags = [
        "--raft-election-timeout-min",
        "20s",
        "--raft-election-timeout-max",
        "30s",
    ];
    let cluster = Cluster::start(3, 1, &flags);
    output_of(&cluster, 0, "balance pause");
    wait_until_healthy(&cluster);
    let leader = items(&cluster, 0, "range ls")[0]["leader"].as_u64().unwrap() as usize - 1;
    let members = items(&cluster, leader, "meta members");
    let is_idle = |member: &&Value| member["leads"] != true && member["node"] != leader + 1;
    let successor = members.iter().find(is_idle).unwrap()["node"].as_u64().unwrap() as usize;
    let mut client = connect(&cluster.nodes[leader], "shop");
    freeze(&cluster.nodes[successor - 1]);
    let status = std::thread::scope(|scope| {
        let status = scope.spawn(|| output_of(&cluster, leader, "status"));
        output_of(
            &cluster,
            leader,
            &format!("range transfer-leader 2 --to {successor}"),
        );
        status.join().unwrap()
    });
    wait_until("it is given up", || {
        client
            .set::<_, _, ()>("key", "v")
            .expect("the range serves meanwhile");
        items(&cluster, leader, "ops ls")
            .iter()
            .all(|operation| operation["state"] != "running")
    });
    cluster.nodes[successor - 1].thaw();
    assert!(
        status.contains("NOT HEALTHY") && !status.contains("any one node may stop"),
        "{status}"
    );
}

#[test]
fn the_hottest_key_tag_and_client_are_named() {
    let cluster = Cluster::start(3, 4, &[]);
    let mut clients = [
        connect(&cluster.nodes[0], "shop"),
        connect(&cluster.nodes[1], "batch"),
    ];
    let mut round = 0;
    wait_until("they stand out", || {
        let mut pipelines = [redis::pipe(), redis::pipe()];
        for number in round * 300..(round + 1) * 300 {
            pipelines[0]
                .incr("{cart:7}apples", 1)
                .get("{cart:7}apples")
                .get(format!("{{cart:7}}{number}"));
            pipelines[1].get(format!("cold:{number}"));
        }
        round += 1;
        pipelines
            .iter()
            .zip(&mut clients)
            .for_each(|(pipeline, client)| pipeline.exec(client).unwrap());
        let top = items(&cluster, 2, "top --limit 1");
        let is = |at: usize, name: &str, share: f64| {
            top.get(at).is_some_and(|hot| {
                hot["name"] == name && (hot["share"].as_f64().unwrap() - share).abs() < 0.1
            })
        };
        is(0, "{cart:7}apples", 0.5) && is(1, "{cart:7}", 0.75) && is(2, "127.0.0.1 shop", 0.75)
    });
}

#[test]
fn status_and_the_log_are_quiet_until_a_node_fails_and_then_report_it_first() {
    let mut cluster = Cluster::start(3, 6, &["--log-slow", "0s", "--resp-password", "open-sesame"]);
    wait_until_healthy(&cluster);
    let first = log(&cluster.nodes[0]);
    assert!(
        first
            .lines()
            .next()
            .is_some_and(|line| line.contains("commit=") && line.contains("log.slow=0s")),
        "{first}"
    );
    let options = output_of(&cluster, 0, "node options");
    assert!(
        options
            .lines()
            .any(|line| line.starts_with("log.slow") && line.contains("1,2,3")),
        "{options}"
    );
    let metrics = flotilla_tests::cluster::get(cluster.nodes[0].http_port, "/metrics")
        .unwrap()
        .1;
    assert!(
        [first, options, metrics]
            .iter()
            .all(|text| text.contains("resp.password") && !text.contains("sesame"))
    );

    wait_until("node 3 leads a range", || {
        items(&cluster, 0, "range ls")
            .iter()
            .any(|range| range["leader"] == 3)
    });
    // A node logs the changes between two samples of the cluster's health, which are a second apart. So let
    // node 1 take a sample before the kill.
    let uptime = || items(&cluster, 0, "status")[0]["uptimeSeconds"].as_u64().unwrap();
    let since = uptime();
    wait_until("node 1 has looked", || uptime() > since + 2);
    let before = log(&cluster.nodes[0]).len();
    cluster.nodes[2].kill();
    wait_until("status says it", || {
        let expected = "problem   node 3 cannot be reached\nproblem   too few replicas in 6 of 6 ranges\n";
        output_of(&cluster, 0, "status").starts_with(expected)
    });
    let stats = items(&cluster, 0, "node stats");
    assert_eq!(
        (&stats[0]["rangesNeedingIt"], &stats[2]["silent"]),
        (&7.into(), &"unreachable".into())
    );
    wait_until("the log says it", || {
        log(&cluster.nodes[0])[before..].contains("ranges have a new leader")
    });
    cluster.nodes[1].kill();
    wait_until("status says what is worst", || {
        output_of(&cluster, 0, "status").starts_with("problem   no majority in 6 of 6 ranges\n")
    });
    wait_until("the log says it", || {
        log(&cluster.nodes[0])[before..].contains("ranges have no leader")
    });
}

#[test]
fn the_level_of_one_log_is_changed_while_it_runs() {
    let cluster = Cluster::start(3, 2, &[]);
    wait_until_healthy(&cluster);
    let levels = |line| {
        items(&cluster, 0, line)
            .iter()
            .map(|node| node["level"].to_string())
            .collect::<String>()
    };
    wait_until("node 2 has heard it", || {
        levels("node log-level debug --node 2") == r#""debug""#
    });
    wait_until("the others have not", || {
        levels("node log-level") == r#""info""debug""info""#
    });
    output_of(&cluster, 0, "range split --at-key cut");
    wait_until("it says more", || log(&cluster.nodes[1]).contains("DEBUG"));
    assert!(!log(&cluster.nodes[0]).contains("DEBUG"));
    assert!(output_of(&cluster, 0, "node log-level loud").contains("`loud` is not a level"));
    assert!(output_of(&cluster, 0, "node log-level info --node 9").contains("there is no node 9"));
}
