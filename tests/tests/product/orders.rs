//! Tests admin requests with real processes: simultaneous requests, cancellation, announced maintenance, the
//! confirmation prompt of `node replace`, and the JSON output of every command.

use flotilla_tests::cluster::{Cluster, ask, flotilla, run, wait_until};
use serde_json::Value;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

/// Returns `program` with the environment in which the command line finds the node at index `node`.
fn connected(cluster: &Cluster, node: usize, program: PathBuf) -> Command {
    let file = |name: &str| cluster.dir.path().join(name);
    let mut command = Command::new(program);
    command
        .current_dir(cluster.dir.path())
        .env(
            "FLOTILLA_ENDPOINTS",
            format!("127.0.0.1:{}", cluster.nodes[node].quic_port),
        )
        .env("FLOTILLA_CA", file("ca.crt"))
        .env("FLOTILLA_CERT", file("client.crt"))
        .env("FLOTILLA_KEY", file("client.key"))
        .env("FLOTILLA_TIMEOUT", "20s")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn output(cluster: &Cluster, node: usize, line: &str) -> Output {
    let mut command = connected(cluster, node, flotilla());
    command.args(line.split_whitespace()).args(["-o", "json"]);
    command.output().expect("the binary runs")
}

/// Returns the items that a command prints, or `None` if it fails.
fn items(cluster: &Cluster, node: usize, line: &str) -> Option<Vec<Value>> {
    let output = Some(output(cluster, node, line)).filter(|output| output.status.success())?;
    let document: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    document["items"].as_array().cloned()
}

/// Repeats an admin request until it is accepted. Nodes refuse such requests until they have been in contact
/// with each other.
fn retry_until_accepted(cluster: &Cluster, node: usize, line: &str) {
    wait_until(line, || items(cluster, node, line).is_some());
}

/// Returns the row of `balance status` for the node `id`.
fn row(cluster: &Cluster, node: usize, id: u64) -> Option<Value> {
    let status = items(cluster, node, "balance status")?;
    let rows = status[0]["nodes"].as_array()?;
    rows.iter().find(|row| row["id"] == id).cloned()
}

/// Starts two command lines at once, through different nodes, and returns their exit codes.
fn at_once(cluster: &Cluster, lines: [&str; 2]) -> [i32; 2] {
    let children = [0, 1].map(|at| {
        let mut command = connected(cluster, at, flotilla());
        command
            .args(lines[at].split_whitespace())
            .spawn()
            .expect("the binary starts")
    });
    children.map(|child| {
        let ended = child.wait_with_output().expect("it ends");
        ended.status.code().expect("an exit code")
    })
}

#[test]
fn simultaneous_orders_take_effect_one_after_the_other() {
    let cluster = Cluster::start(3, 4, &[]);
    for node in 0..3 {
        retry_until_accepted(&cluster, node, "node drain 1 --dry-run");
    }
    retry_until_accepted(&cluster, 0, "balance pause");
    for round in 0..10 {
        let mut codes = [4, 4];
        wait_until("one of two drains is accepted", || {
            codes = at_once(&cluster, ["node drain 2", "node drain 3"]);
            codes.contains(&0)
        });
        assert_ne!(codes, [0, 0], "both nodes were drained in round {round}");
        let winner = if codes[0] == 0 { 2 } else { 3 };
        retry_until_accepted(&cluster, 0, &format!("node undrain {winner}"));

        let ranges = 100 + round;
        let is_paused = round % 2 == 1;
        let toggle = if is_paused {
            "balance pause"
        } else {
            "balance resume"
        };
        let codes = at_once(
            &cluster,
            [toggle, &format!("balance rules --min-ranges {ranges}")],
        );
        assert_eq!(codes, [0, 0]);
        let rules = &items(&cluster, 2, "balance rules").expect("the rules")[0];
        assert!(
            rules["paused"] == is_paused && rules["ranges"] == ranges,
            "{rules}"
        );
    }
    retry_until_accepted(&cluster, 0, "node drain 2");
    for line in ["node drain 3", "node decommission 3"] {
        let refused = output(&cluster, 0, line);
        assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    }
}

#[test]
fn a_node_in_maintenance_keeps_its_replicas_under_another_meta_leader_until_the_end() {
    let mut cluster = Cluster::start(4, 4, &["--placement-dead-after", "2s"]);
    retry_until_accepted(&cluster, 0, "balance pause");
    // Put the meta group's leader into maintenance, so that the record of the maintenance must survive a
    // change of leader.
    let mut id = 0;
    wait_until("the meta group has a leader", || {
        let status = items(&cluster, 0, "meta status");
        id = status
            .and_then(|status| status[0]["leader"].as_u64())
            .unwrap_or(0);
        id > 0
    });
    let at = id as usize - 1;
    let other = id as usize % 4;
    retry_until_accepted(&cluster, other, &format!("node drain {id} --for 2h"));
    let replicas = row(&cluster, other, id).expect("its row")["replicas"].clone();
    assert_ne!(replicas, 0);
    wait_until("`status` counts down by the meta group's clock", || {
        let status = output(&cluster, other, "status").stdout;
        String::from_utf8_lossy(&status).contains("is not replaced for another 71")
    });
    cluster.nodes[at].kill();
    wait_until(
        "it has been down for much longer than placement.dead_after",
        || {
            let remarks = row(&cluster, other, id).map(|row| row["remarks"].to_string());
            let remarks = remarks.unwrap_or_default();
            let seconds = remarks
                .split("unreachable for ")
                .nth(1)
                .and_then(|rest| rest.split(' ').next());
            seconds.is_some_and(|seconds| seconds.parse::<u64>().expect("a number") >= 8)
        },
    );
    assert_eq!(row(&cluster, other, id).expect("its row")["replicas"], replicas);
    let refused = output(&cluster, other, &format!("node replace {id} --yes"));
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    retry_until_accepted(&cluster, other, &format!("node drain {id} --for 1s"));
    wait_until("the maintenance ends, and the replicas are replaced", || {
        row(&cluster, other, id).is_some_and(|row| row["state"] == "joined" && row["replicas"] == 0)
    });
}

/// Runs a command line on a terminal, which `script` of util-linux provides, and types "n".
fn decline(cluster: &Cluster, line: &str) -> Output {
    let line = format!("'{}' {line}", flotilla().display());
    let mut child = connected(cluster, 0, "script".into())
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("`script` is installed");
    let mut keyboard = child.stdin.take().expect("piped");
    keyboard.write_all(b"n\n").expect("it reads");
    child.wait_with_output().expect("it ends")
}

/// Runs `node replace 4` on a terminal until it asks for confirmation, and declines.
fn decline_to_replace_node_4(cluster: &Cluster) {
    // Like any admin request, the command fails while the cluster state is unavailable. It must never succeed,
    // because the only answer that it gets is no.
    wait_until("the command asks for confirmation", || {
        let declined = decline(cluster, "node replace 4");
        let shown = String::from_utf8_lossy(&declined.stdout);
        println!("{shown}");
        assert!(!declined.status.success(), "{shown}");
        let has_asked = shown.contains("Replace node 4? [y/N]");
        assert!(!has_asked || declined.status.code() == Some(4), "{shown}");
        has_asked
    });
}

#[test]
fn replace_asks_about_a_member_that_has_not_joined() {
    let mut cluster = Cluster::unstarted(4, 4);
    cluster.nodes[..3].iter_mut().for_each(|node| node.spawn());
    retry_until_accepted(&cluster, 0, "node replace 4 --dry-run");
    decline_to_replace_node_4(&cluster);
    assert_eq!(row(&cluster, 0, 4).expect("its row")["state"], "expected");
}

#[test]
fn replace_asks_on_a_terminal_and_meta_members_needs_no_leader() {
    let mut cluster = Cluster::start(4, 4, &[]);
    wait_until("node 4 has joined", || {
        row(&cluster, 0, 4).is_some_and(|row| row["state"] == "joined")
    });
    retry_until_accepted(&cluster, 0, "node decommission 4 --dry-run");
    cluster.nodes[3].kill();
    retry_until_accepted(&cluster, 0, "node replace 4 --dry-run");
    decline_to_replace_node_4(&cluster);
    assert_eq!(row(&cluster, 0, 4).expect("its row")["state"], "joined");
    let scripted = |flag| {
        let words = ["node", "replace", "4", "--wait=60s", flag];
        ask(cluster.dir.path(), &cluster.nodes[0], &words)
    };
    let refused = scripted("--output=json");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(4) && error.contains("not confirmed: node 4"),
        "{error}"
    );
    assert_eq!(row(&cluster, 0, 4).expect("its row")["state"], "joined");
    assert!(scripted("--yes").status.success());

    cluster.nodes[1..3].iter_mut().for_each(|node| node.kill());
    wait_until("the members are listed with the missing nodes", || {
        let listed = output(&cluster, 0, "meta members");
        let members: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        listed.status.code() == Some(5)
            && members["items"].as_array().map(Vec::len) == Some(3)
            && String::from_utf8_lossy(&listed.stderr).contains("cannot be reached")
    });
}

/// Returns every command below `path` that needs no subcommand, with its usage line, as `--help` lists them.
fn commands(path: &str) -> Vec<(String, String)> {
    let help = run(&path.split_whitespace().chain(["-h"]).collect::<Vec<_>>());
    // The main help has several headings for commands, and that of a command has at most one.
    let is_first_heading = |line: &str| line == "Commands:" || path.is_empty() && line.ends_with(':');
    let listed = help.lines().skip_while(|line| !is_first_heading(line));
    let names = listed.take_while(|line| !["Arguments:", "Options:"].contains(line));
    let names = names.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names: Vec<&str> = names.filter(|name| !["", "help"].contains(name)).collect();
    let mut found = Vec::new();
    if names.is_empty() || help.contains("\nArguments:") {
        let usage = help.lines().find(|line| line.starts_with("Usage:"));
        found.push((path.trim().to_owned(), usage.expect("a usage line").to_owned()));
    }
    found.extend(names.iter().flat_map(|name| commands(&format!("{path} {name}"))));
    found
}

/// Returns the arguments to try with a command. A command that is not listed gets an ID if it needs one.
fn arguments(command: &str, usage: &str) -> &'static [&'static str] {
    match command {
        // These run a server, or print a script for the shell.
        "dev" | "start" | "completions" => &[],
        // These need a stopped node. `recover.rs` and `files.rs` run them.
        _ if command.starts_with("debug") => &[],
        // This needs a running Redis. The tests in `migration` run it.
        "import verify" => &[],
        "man" => &["--out-dir pages"],
        "cert ca" | "cert client" => &["--dir new"],
        "cert node" => &["--dir new --node-id 9"],
        "cert revoke" => &["--fingerprint 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"],
        "user add" | "user show" | "user rotate" | "user rm" => &["app"],
        "user set" => &["app --rules +get"],
        "user export" => &["--file users.acl"],
        "user import" => &["missing.acl"],
        "tenant add" | "tenant show" | "tenant rotate" => &["shop"],
        "tenant set" => &["shop --max-bytes 1GiB"],
        "tenant rm" => &["shop --yes"],
        "bench" => &["--duration 200ms --warmup 0s"],
        "kv put" => &["a 1"],
        "kv cas" => &["a 2 --absent"],
        "kv txn" => &["get a incr b 1", "if-absent b"],
        "kv get" | "kv del" | "range locate" | "feed add" | "feed rm" => &["a"],
        // No feed covers this prefix, so the command fails. `watches.rs` checks its lines of JSON.
        "kv watch" => &["unwatched"],
        "backup create" | "backup ls" | "backup verify" | "backup forget" => &["backups"],
        "backup keygen" => &["identity.txt"],
        "backup prune" => &["backups --keep 1d"],
        // The command runs until it is stopped, unless its repository is unusable.
        "backup follow" => &["/dev/null/backups"],
        "restore" => &["backups", "backups --prefix a --as copy"],
        "export" => &["--file keys.jsonl"],
        "import" => &["keys.jsonl"],
        "range split" => &["--at-key k", "--at-key k", "--at-key q --dry-run"],
        "range add-replica" | "range merge" => &["2 --dry-run", "2 --wait"],
        "range repair-clock" => &["2", "--all --dry-run"],
        "range remove-replica" => &["2 --node 1"],
        "range move-replica" => &["2 --from 1"],
        "range transfer-leader" => &["2 --to 1", "2 --to 1 --wait"],
        "node undrain" => &["1"],
        "node decommission" => &["1 --wait", "1 --cancel"],
        "node label" => &["1 rack=7"],
        "balance plan" => &["", "--if undrain:1"],
        "balance rules" => &["", "--min-ranges 9", "--min-ranges 9"],
        _ if !usage.contains("<ID>") => &[""],
        _ if command.starts_with("range") => &["2"],
        _ => &["1"],
    }
}

#[test]
fn with_json_every_command_prints_one_document() {
    let cluster = Cluster::start(1, 4, &[]);
    retry_until_accepted(&cluster, 0, "range transfer-leader 2 --to 1");
    let commands = commands("");
    assert!(commands.len() > 40, "{commands:?}");
    let mut wrong = Vec::new();
    for (command, usage) in &commands {
        for more in arguments(command, usage) {
            let words = command.split(' ').chain(more.split_whitespace());
            let mut call = connected(&cluster, 0, flotilla());
            call.args(words.map(|word| word.replace(':', " ")))
                .args(["-o", "json"]);
            let output = call.output().expect("the binary runs");
            let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap_or_default();
            let is_list = parse(&output.stdout)["items"].is_array();
            let is_error = parse(&output.stderr)["error"]["code"].is_string();
            let is_right = match output.status.code() {
                Some(0) => is_list,
                // A usage error means that `arguments` needs a line for the command.
                Some(2) => false,
                _ => is_error && (is_list || output.stdout.is_empty()),
            };
            wrong.extend((!is_right).then(|| format!("{command} {more}: {output:?}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
