//! Runs third-party clients against three nodes, through the scripts in `tests/clients`. `tests/install`
//! installs their dependencies, and sets `NODE_PATH` for those of Node.js.

use flotilla_tests::cluster::{Cluster, Node};
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs a client script against `ports`. Fails the test with the output of the script if it fails.
pub(crate) fn works(program: &str, arguments: &[&str], ports: &[String]) {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients");
    let output = Command::new(program)
        .args(arguments)
        .args(ports)
        .current_dir(scripts)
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
    let cluster = Cluster::start_prepared(3, 16, Node::use_default_sizes);
    let ports: Vec<String> = cluster
        .nodes
        .iter()
        .map(|node| node.resp_port.to_string())
        .collect();
    works("python-redis-4", &["redis_py.py"], &ports);
    works("node", &["node_redis.cjs", "redis4"], &ports);
    works("node", &["node_redis.cjs", "redis"], &ports);
    works("node", &["ioredis.cjs"], &ports);
    works("php", &["phpredis.php"], &ports);
}
