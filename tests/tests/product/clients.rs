//! Runs third-party clients against three nodes, through the scripts in `tests/clients`. `tests/run` installs
//! their dependencies.

use flotilla_tests::cluster::Cluster;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns the folder in which `tests/run` installs the npm packages.
pub(crate) fn packages() -> PathBuf {
    let exe = std::env::current_exe().expect("a test has a path");
    let target = exe
        .ancestors()
        .nth(3)
        .expect("tests run from target/PROFILE/deps");
    target.join("clients/node_modules")
}

/// Runs a client script against `ports`. Fails the test with the output of the script if it fails.
pub(crate) fn works(program: &str, arguments: &[&str], ports: &[String]) {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients");
    let output = Command::new(program)
        .args(arguments)
        .args(ports)
        .current_dir(scripts)
        .env("NODE_PATH", packages())
        .stdin(Stdio::null())
        .output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error} (tests/run installs it)"));
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{program} {arguments:?}:\n{text}");
    println!("{}", text.trim_end());
}

#[test]
fn clients_of_other_languages_work_on_a_cluster() {
    assert!(
        packages().exists(),
        "the clients are not installed; run tests/run once"
    );
    let cluster = Cluster::start(3, 16, &[]);
    let ports: Vec<String> = cluster
        .nodes
        .iter()
        .map(|node| node.resp_port.to_string())
        .collect();
    works("/usr/bin/python3", &["redis_py.py"], &ports);
    works("node", &["node_redis.cjs", "redis4"], &ports);
    works("node", &["node_redis.cjs", "redis"], &ports);
    works("node", &["ioredis.cjs"], &ports);
    works("php", &["phpredis.php"], &ports);
}
