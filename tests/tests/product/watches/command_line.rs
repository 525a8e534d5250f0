//! Tests `flotilla feed` and `flotilla kv watch` as a script uses them.

use super::{TestResult, command, options, order, start};
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest};
use flotilla_client::{Client, Feed};
use flotilla_tests::cluster::{Cluster, flotilla, get, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};

/// Runs a command, checks its exit code, and returns its standard output and its standard error.
fn run(cluster: &Cluster, line: &str, code: i32) -> (String, String) {
    let output = command(cluster, line);
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

/// A running `flotilla kv watch`, which is killed when it is dropped.
struct Watcher(Child);

impl Watcher {
    fn spawn(cluster: &Cluster, arguments: &str) -> std::io::Result<Watcher> {
        let child = Command::new(flotilla())
            .args("kv watch --timeout 60s --ca ca.crt --cert client.crt --key client.key".split(' '))
            .args(["--endpoints", &options(cluster).endpoints[0]])
            .args(arguments.split(' '))
            .current_dir(cluster.dir.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        child.map(Watcher)
    }

    /// Reads from standard output up to the line `last`.
    fn read_until(&mut self, last: &str) {
        let mut lines = BufReader::new(self.0.stdout.as_mut().expect("it is piped")).lines();
        assert!(
            lines.any(|line| line.is_ok_and(|line| line == last)),
            "`{last}` is missing"
        );
    }

    /// Waits for the exit, and returns its code and standard error.
    fn finish(mut self) -> std::io::Result<(Option<i32>, String)> {
        wait_until("the watch ends", || !matches!(self.0.try_wait(), Ok(None)));
        let mut errors = String::new();
        self.0
            .stderr
            .take()
            .expect("it is piped")
            .read_to_string(&mut errors)?;
        Ok((self.0.wait()?.code(), errors))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn cursor_in(errors: &str) -> &str {
    let mut words = errors.split_whitespace();
    let cursor = words.find(|word| word.starts_with("fc2_"));
    cursor.unwrap_or_else(|| panic!("no cursor in `{errors}`"))
}

#[test]
fn the_commands_manage_feeds_and_resume_watches() -> TestResult {
    let cluster = start(1, "k:m");
    let (_, errors) = run(&cluster, "kv watch k: --database 2", 3);
    assert!(
        errors.contains("`flotilla feed add 'k:' --database 2`"),
        "{errors}"
    );
    assert_eq!(run(&cluster, "feed add k:", 0).0, "added feed k:\n");
    assert_eq!(
        run(&cluster, "feed add k: --keep-changes 90m", 0).0,
        "updated feed k:\n"
    );
    run(&cluster, "feed add other: --name k:", 4);
    let cursor = cursors(&cluster)?;
    cursor_file(&cluster)?;
    listing(&cluster)?;
    visibility(&cluster)?;

    assert_eq!(run(&cluster, "feed rm k:", 0).0, "removed feed k:\n");
    run(&cluster, "feed rm k:", 3);
    wait_until("the changes are deleted", || {
        cluster.nodes[0].metric("flotilla_feed_changes_bytes") == 0.0
    });
    assert!(!String::from_utf8(command(&cluster, "status").stdout)?.contains("feeds  "));
    run(&cluster, "kv put k:unrecorded 1", 0);
    run(&cluster, "feed add k:", 0);
    let (_, errors) = run(&cluster, &format!("kv watch k: --cursor {cursor}"), 4);
    assert!(
        errors.contains("no longer kept") && errors.contains("--list"),
        "{errors}"
    );

    let other = Cluster::start(1, 1, &[]);
    order(&other, "feed add k:");
    let (_, errors) = run(&other, &format!("kv watch k: --cursor {cursor}"), 4);
    assert!(errors.contains("another cluster"), "{errors}");
    Ok(())
}

/// Resumes from the cursors that `--limit` and Ctrl-C print, and returns the last one.
fn cursors(cluster: &Cluster) -> Result<String, Box<dyn std::error::Error>> {
    run(cluster, r"kv put k:a one\ttab --key-format escaped", 0);
    run(cluster, r"kv put k:\xff 2 --key-format escaped", 0);
    let (lines, errors) = run(cluster, "kv watch k: --list --limit 1", 0);
    assert_eq!(lines, "exists\tk:a\tone\\ttab\n");
    let cursor = cursor_in(&errors);
    run(cluster, &format!("kv watch k:a --cursor {cursor}"), 2);
    run(
        cluster,
        &format!("kv watch k: --cursor {}", &cursor[..cursor.len() - 2]),
        2,
    );

    let mut watcher = Watcher::spawn(cluster, &format!("k: --cursor {cursor}"))?;
    watcher.read_until("listed");
    run(cluster, "kv del k:a", 0);
    watcher.read_until("delete\tk:a");
    kill_process(Pid::from_child(&watcher.0), Signal::INT)?;
    let (code, errors) = watcher.finish()?;
    assert_eq!(code, Some(130), "{errors}");

    run(cluster, r"kv put k:\xff 3 --key-format escaped", 0);
    let resume = format!("kv watch k: --limit 1 -o json --cursor {}", cursor_in(&errors));
    let (line, errors) = run(cluster, &resume, 0);
    let line: Value = serde_json::from_str(&line)?;
    let errors: Value = serde_json::from_str(&errors)?;
    let expected = [json!("put"), json!({ "hex": "6b3aff" }), json!({ "utf8": "3" })];
    assert_eq!(["type", "key", "value"].map(|name| line[name].clone()), expected);
    Ok(errors["cursor"].as_str().ok_or("no cursor")?.to_owned())
}

/// Checks that the cursor file does not move past a line that a closed pipe has rejected.
fn cursor_file(cluster: &Cluster) -> TestResult {
    let path = cluster.dir.path().join("cursor");
    let arguments = format!("k: --list --cursor-file {}", path.display());
    let mut watcher = Watcher::spawn(cluster, &arguments)?;
    watcher.read_until("listed");
    drop(watcher.0.stdout.take());
    run(cluster, "kv put k:b 4", 0);
    assert_eq!(watcher.finish()?, (Some(0), String::new()));

    run(cluster, "kv put k:b 5", 0);
    for expected in ["put\tk:b\t4\n", "put\tk:b\t5\n"] {
        assert_eq!(
            run(cluster, &format!("kv watch {arguments} --limit 1"), 0).0,
            expected
        );
    }
    Ok(())
}

/// Finds the feed and the size of its changes in `status`, on the status page and in the metrics.
fn visibility(cluster: &Cluster) -> TestResult {
    let node = &cluster.nodes[0];
    // A range forgets the time of its oldest change when one of its feeds is removed, until its next upkeep entry.
    wait_until("the oldest change has an age", || {
        node.metric("flotilla_feed_oldest_change_age_seconds") >= 1.0
    });
    let status: Value = serde_json::from_slice(&command(cluster, "status -o json").stdout)?;
    let feeds = &status["items"][0]["feeds"];
    assert_eq!(feeds["names"], json!(["k:"]));
    let bytes = node.metric("flotilla_feed_changes_bytes");
    assert!(
        bytes > 0.0 && feeds["nodeBytesMax"].as_f64() == Some(bytes),
        "{feeds}"
    );
    let text = String::from_utf8(command(cluster, "status").stdout)?;
    assert!(text.contains("feeds     k: (up to "), "{text}");
    let (_, page) = get(node.http_port, "/ui/status.json")?;
    assert!(page.contains(r#""feeds":"k: (up to "#), "{page}");
    Ok(())
}

/// Lists a complete feed, and a feed for all databases that has reached only one range.
fn listing(cluster: &Cluster) -> TestResult {
    let feed = Feed {
        name: "partial".to_owned(),
        database: None,
        prefix: "".into(),
        keep_ms: 60_000,
        bytes_max: 1 << 20,
    };
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = Client::connect(options(cluster)).await?;
        client.span_call(SpanRequest::AddFeed(KeySpan::ALL, feed)).await?;
        TestResult::Ok(())
    })?;
    let (table, remark) = run(cluster, "feed ls", 0);
    let rows: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert!(
        rows[1].starts_with(&["k:", "0", "k:", "90m", "256", "MiB", "2"]),
        "{table}"
    );
    assert!(
        rows[2].starts_with(&["partial", "all", "''"]) && rows[2].ends_with(&["incomplete"]),
        "{table}"
    );
    assert!(remark.contains("repeat `flotilla feed add`"), "{remark}");
    let list: Value = serde_json::from_str(&run(cluster, "feed ls -o json", 0).0)?;
    assert_eq!(list["items"][0]["complete"], true);
    assert!(list["items"][0]["keptBytes"].as_u64() > Some(0), "{list}");
    run(cluster, "feed rm partial", 0);
    Ok(())
}
