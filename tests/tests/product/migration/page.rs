//! Runs the commands of the page "Moving from Redis" against a real Redis and `flotilla dev`.

use super::REDIS_7_0;
use super::server::{RedisServer, assert_same};
use flotilla_tests::cluster::dev::Dev;
use flotilla_tests::cluster::{flotilla, wait_until};
use std::process::Command;

const PAGE: &str = include_str!("../../../../docs/getting-started/moving-from-redis.md");

#[test]
fn the_commands_of_the_page_move_all_keys_in_and_out() {
    let source = RedisServer::filled(REDIS_7_0, "");
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let shell = |line: &str| {
        let line = line
            .replace("redis://old:6379", &source.url())
            .replace("-h old", &format!("-p {}", source.port))
            .replace("-h node1 -p 6380", &format!("-p {}", dev.resp_port));
        let mut shell = Command::new("timeout");
        shell
            .args(["100", "sh", "-c", &line.replace("flotilla ", "exec \"$0\" ")])
            .arg(flotilla())
            .current_dir(folder.path());
        shell
    };
    let blocks = PAGE.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let mut follower = None;
    for line in blocks.flat_map(str::lines).filter(|line| !line.trim().is_empty()) {
        if line.contains("--follow") {
            follower = Some(shell(line).spawn().unwrap());
            wait_until("the copy is complete", || {
                shell("flotilla import status")
                    .output()
                    .unwrap()
                    .stdout
                    .starts_with(b"following")
            });
            source.run("RPUSH l1 later");
            continue;
        }
        let output = shell(line).output().unwrap();
        assert!(
            output.status.success() && !output.stdout.starts_with(b"ERR"),
            "{line}: {output:?}"
        );
        if line.contains("import finish") {
            assert_same(source.port, dev.resp_port);
        }
    }
    assert_same(
        source.port,
        RedisServer::start(REDIS_7_0, "", Some(&folder.path().join("back.rdb"))).port,
    );
    drop(source);
    assert!(
        follower
            .expect("the page starts a follower")
            .wait()
            .unwrap()
            .success()
    );
}
