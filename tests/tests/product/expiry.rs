//! Tests that a node purges a backlog of expired keys with few entries, and reports it meanwhile.

use flotilla_tests::cluster::{Cluster, wait_until};
use redis::Connection;

const BACKLOG: &str = "flotilla_expiry_backlog_seconds";
const ENTRIES: &str = "flotilla_raft_applied_entries_total";
const KEYS: u32 = 30_000;

fn stored_keys(connection: &mut Connection) -> u32 {
    redis::cmd("DBSIZE").query(connection).expect("the node responds")
}

#[test]
fn the_keys_of_a_script_are_purged_in_large_steps_and_their_backlog_is_reported() {
    let cluster = Cluster::start(1, 1, &["--split-bytes=0", "--split-requests=0"]);
    let node = &cluster.nodes[0];
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).unwrap();
    let mut connection = client.get_connection().unwrap();
    let before = node.metric(ENTRIES);
    let script = "for _, key in ipairs(KEYS) do redis.call('SET', key, 'v', 'EX', 3) end";
    for keys in (0..KEYS).collect::<Vec<_>>().chunks(1000) {
        redis::cmd("EVAL")
            .arg(script)
            .arg(keys.len())
            .arg(keys)
            .exec(&mut connection)
            .unwrap();
    }
    redis::cmd("SET")
        .arg(&["later", "v", "EX", "3600"])
        .exec(&mut connection)
        .unwrap();
    wait_until("the backlog is reported", || node.metric(BACKLOG) > 0.0);
    wait_until("only the live key is stored", || {
        stored_keys(&mut connection) == 1
    });
    let entries = node.metric(ENTRIES) - before;
    assert!(entries < f64::from(KEYS / 128), "{entries} entries were applied");
    wait_until("no backlog is reported", || node.metric(BACKLOG) == 0.0);
}
