//! Runs the spellings of flags that the releases had and that are now hidden aliases, and checks their effect.
//!
//! `command_line.rs` checks for every such spelling that it selects the flag with the same defaults.

use super::dev::{Dev, run, succeed};
use flotilla_tests::cluster::wait_until;
use serde_json::Value;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/backup-1");

fn items(json: &str) -> Vec<Value> {
    let list: Value = serde_json::from_str(json).expect("the output is JSON");
    list["items"].as_array().expect("a list").clone()
}

#[test]
fn old_spellings_work_without_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let succeed = |line: &str| succeed(folder.path(), line);
    for line in [
        "cert ca",
        "cert node --id 7",
        "cert client --to app",
        "man --dir pages",
    ] {
        succeed(line);
    }
    for file in ["certs/node-7.crt", "app/client.crt", "pages/flotilla.1"] {
        assert!(folder.path().join(file).exists(), "{file}");
    }
    std::os::unix::fs::symlink(REPOSITORY, folder.path().join("backups")).unwrap();
    assert_eq!(items(&succeed("backup ls backups --last 1 -o json")).len(), 1);
    assert_eq!(succeed("export --from backups --db 3").lines().count(), 3);
}

#[test]
fn old_spellings_work_on_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &["--nodes", "1", "--ranges", "1"]);
    let run = |line: &str| run(folder.path(), line);
    let succeed = |line: &str| succeed(folder.path(), line);
    succeed("kv put k v --db 3");
    assert_eq!(succeed("kv get k --database 3").trim_end(), "v");
    assert_eq!(run("kv get k").status.code(), Some(3));
    let version = items(&succeed("kv get k --db 3 -o json"))[0]["version"]
        .as_u64()
        .unwrap();
    let swap = |version| {
        run(&format!("kv cas k w --db 3 --version {version}"))
            .status
            .code()
    };
    assert_eq!([swap(version + 1), swap(version)], [Some(4), Some(0)]);

    wait_until("the feed is added", || {
        run("feed add k --db 3 --keep 7h").status.success()
    });
    assert!(succeed("feed ls").contains("7h"));
    assert_eq!(succeed("kv watch k --db 3 --list --count 1").lines().count(), 1);
    let too_short = run("backup follow backups --keep 1s");
    assert!(
        String::from_utf8_lossy(&too_short.stderr).contains("is 1s, but must be"),
        "{too_short:?}"
    );

    wait_until("the range is split", || {
        run("range split --at m").status.success()
    });
    assert_eq!(items(&succeed("range ls -o json")).len(), 2);
    succeed("range hot --by writes");
    succeed("balance rules --ranges 977");
    assert_eq!(items(&succeed("balance rules -o json"))[0]["ranges"], 977);
    let paced = items(&succeed(
        "bench --op get --rate 50 --warmup 0s --duration 200ms --timeout 60s -o json",
    ));
    assert_eq!(paced[0]["rate"], 50);
    assert!(dev.stop().success());

    std::fs::create_dir(folder.path().join("logs")).unwrap();
    std::fs::rename(
        folder.path().join("flotilla-dev/node-1/log"),
        folder.path().join("logs/log"),
    )
    .unwrap();
    succeed("debug store check flotilla-dev/node-1 --log-dir logs");
    succeed("debug isolate --data-dir flotilla-dev/node-1 --log-dir logs --nodes 1=127.0.0.1:7999");
}
