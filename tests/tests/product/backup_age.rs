//! Tests that `status`, the metrics and the web page report the age of the last backup, and its faults.

use flotilla_tests::cluster::{Cluster, ask, get, wait_until};
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;

const SUCCESS: &str = "flotilla_backup_success_timestamp_seconds";

/// Runs a command that must succeed, and returns its output.
fn succeed(cluster: &Cluster, words: &[&str]) -> String {
    let output = ask(cluster.dir.path(), &cluster.nodes[0], words);
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Returns the output of `status` once it exits with 0 and the meta group has responded in time.
fn status(cluster: &Cluster, format: &str) -> String {
    let mut text = String::new();
    wait_until("status reports a healthy cluster", || {
        let output = ask(cluster.dir.path(), &cluster.nodes[0], &["status", "-o", format]);
        text = String::from_utf8(output.stdout).expect("UTF-8");
        output.status.success() && !text.contains("backup    unknown") && !text.contains("\"backups\":null")
    });
    text
}

fn backups(cluster: &Cluster) -> Value {
    serde_json::from_str::<Value>(&status(cluster, "json")).expect("JSON")["items"][0]["backups"].take()
}

#[test]
fn a_backup_is_reported_across_a_restart_until_it_is_forgotten() {
    let mut cluster = Cluster::start(1, 2, &[]);
    let repository = cluster.dir.path().join("daily").display().to_string();
    assert!(status(&cluster, "table").contains("\nbackup    none recorded\n"));

    let begin = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    succeed(&cluster, &["backup", "create", &repository, "--expect-every=1ms"]);
    cluster.nodes[0].kill();
    cluster.nodes[0].spawn();
    cluster.wait_ready();
    wait_until("the backup is late", || backups(&cluster)[0]["late"] == true);
    let text = status(&cluster, "table");
    assert!(
        text.contains(&format!("warning   the backup to {repository} is late\n")),
        "{text}"
    );
    assert!(
        text.contains(&format!(" ago to {repository} (expected every 1ms)\n")),
        "{text}"
    );

    let node = &cluster.nodes[0];
    let time = backups(&cluster)[0]["timeMs"].as_f64().unwrap() / 1000.0;
    assert!(
        (begin - 1.0..begin + 60.0).contains(&time),
        "{time} after {begin}"
    );
    wait_until("the metric has the backup's time", || {
        (node.metric(SUCCESS) - time).abs() < 0.0005
    });
    assert_eq!(node.metric("flotilla_backup_expected_interval_seconds"), 0.001);
    let (_, page) = get(node.http_port, "/ui/status.json").unwrap();
    assert!(page.contains("is late") && page.contains("verifiedMs"), "{page}");

    let unknown = ask(cluster.dir.path(), node, &["backup", "forget", "s3://other"]);
    assert_eq!(unknown.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains(&repository));
    succeed(&cluster, &["backup", "forget", &repository]);
    assert_eq!(backups(&cluster), json!([]));
    wait_until("the metric is gone", || node.metric(SUCCESS).is_nan());
}

#[test]
fn a_job_that_has_never_succeeded_is_late_and_a_verification_is_recorded() {
    let cluster = Cluster::start(1, 1, &[]);
    let node = &cluster.nodes[0];
    let obstacle = cluster.dir.path().join("mount");
    std::fs::write(&obstacle, "a file, so no directory can be created below it").unwrap();
    let repository = obstacle.join("daily").display().to_string();
    let by_hand = ["backup", "create", &repository];
    let scheduled = ["backup", "create", &repository, "--expect-every=24h"];

    assert!(!ask(cluster.dir.path(), node, &by_hand).status.success());
    assert_eq!(backups(&cluster), json!([]));
    assert!(!ask(cluster.dir.path(), node, &scheduled).status.success());
    let failed = backups(&cluster)[0].take();
    assert!(failed["timeMs"] == 0 && failed["late"] == true, "{failed}");

    std::fs::remove_file(&obstacle).unwrap();
    succeed(&cluster, &scheduled);
    let taken = backups(&cluster)[0].take();
    assert!(taken["late"] == false && taken["faults"] == json!([]), "{taken}");
    assert!(taken["verifiedMs"].is_null(), "{taken}");
    succeed(&cluster, &["backup", "verify", &repository]);
    let verified_ms = backups(&cluster)[0]["verifiedMs"].as_f64().unwrap();
    wait_until("the metric has the time of the verification", || {
        (node.metric("flotilla_backup_verified_timestamp_seconds") * 1000.0).round() == verified_ms
    });
}

/// Returns the files of a repository whose names end with `suffix`, from the oldest backup to the newest.
fn files(repository: &str, suffix: &str) -> Vec<std::path::PathBuf> {
    let entries = |path: &std::path::Path| {
        std::fs::read_dir(path)
            .expect("a folder")
            .map(|it| it.expect("an entry").path())
    };
    let folders = entries(repository.as_ref());
    let mut files: Vec<_> = folders.flat_map(|folder| entries(&folder)).collect();
    files.retain(|file| file.to_string_lossy().ends_with(suffix));
    files.sort();
    files
}

#[test]
fn the_last_backup_is_the_newest_one_that_can_be_restored() {
    let cluster = Cluster::start(1, 2, &[]);
    let node = &cluster.nodes[0];
    let repository = &cluster.dir.path().join("daily").display().to_string();
    let state = || {
        let backup = backups(&cluster)[0].take();
        assert_eq!(backup["expectEveryMs"], 86_400_000);
        (backup["timeMs"].as_u64().unwrap(), backup["faults"].clone())
    };
    let create = || {
        succeed(&cluster, &["backup", "create", repository, "--expect-every=24h"]);
        state()
    };
    let verify = || {
        ask(cluster.dir.path(), node, &["backup", "verify", repository])
            .status
            .code()
    };
    succeed(&cluster, &["kv", "put", "key", "value"]);
    let (first, _) = create();
    let (second, _) = create();
    assert_eq!((verify(), state()), (Some(0), (second, json!([]))));

    let part = &files(repository, ".part.zst")[1];
    let intact = std::fs::read(part).unwrap();
    std::fs::write(part, vec![0; intact.len()]).unwrap();
    assert_eq!(
        (verify(), state()),
        (Some(71), (first, json!(["unusable", "damaged"])))
    );
    assert!(
        status(&cluster, "table").contains(&format!("warning   the newest backup in {repository} cannot"))
    );
    wait_until("the metrics show the faults and the older backup", || {
        node.metric("flotilla_backup_fault") == 2.0 && (node.metric(SUCCESS) * 1000.0).round() == first as f64
    });
    let (_, page) = get(node.http_port, "/ui/status.json").unwrap();
    assert!(page.contains("are damaged or missing"), "{page}");

    let (third, faults) = create();
    assert!(third > second && faults == json!(["damaged"]), "{third} {faults}");
    std::fs::write(part, intact).unwrap();
    assert_eq!((verify(), state()), (Some(0), (third, json!([]))));

    std::fs::remove_dir_all(repository).unwrap();
    let gone = json!(["unreachable", "unusable", "damaged", "unverified"]);
    assert_eq!((verify(), state()), (Some(3), (0, gone)));
    succeed(&cluster, &["backup", "forget", repository]);
    assert_eq!(backups(&cluster), json!([]));
}
