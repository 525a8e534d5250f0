//! Tests real processes with wrong wall clocks. A small preloaded library changes the time for those
//! processes only.

use flotilla_tests::cluster::{Cluster, InjectedFault, Node, Preload, ask as ask_node, wait_until};
use std::time::{Duration, Instant, SystemTime};

/// One hour in milliseconds.
const HOUR: i64 = 3_600_000;

/// Starts a cluster whose clocks are `ahead` milliseconds ahead.
fn start(count: usize, ranges: usize, ahead: i64) -> (Cluster, Preload) {
    let clocks = Preload::compile();
    let cluster = Cluster::start_prepared(count, ranges, |node| {
        clocks.equip(node);
        clocks.set(node, InjectedFault::Clock, ahead);
    });
    (cluster, clocks)
}

fn connect(node: &Node) -> redis::Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("an address");
    client.get_connection().expect("a ready node takes connections")
}

fn ask<T: redis::FromRedisValue>(connection: &mut redis::Connection, line: &str) -> T {
    let mut words = line.split(' ');
    let mut command = redis::cmd(words.next().expect("a command"));
    for word in words {
        command.arg(word);
    }
    command.query(connection).expect("an answer")
}

#[test]
fn keys_keep_their_time_to_live_while_the_clock_is_set_forward_and_back() {
    let (cluster, clocks) = start(1, 1, HOUR);
    let set = |ahead| clocks.set(&cluster.nodes[0], InjectedFault::Clock, ahead);
    let mut redis = connect(&cluster.nodes[0]);
    let () = ask(&mut redis, "SET before first EX 100");
    set(0);
    let begun = Instant::now();
    let () = ask(&mut redis, "SET lock second PX 1500");
    wait_until("a lock is gone", || !ask::<bool>(&mut redis, "EXISTS lock"));
    let took = begun.elapsed();
    assert!(took > Duration::from_millis(1400), "{took:?}");
    assert!(
        took < Duration::from_secs(20),
        "{took:?}: it took its time from the wall clock"
    );
    set(2 * HOUR);
    let left: u64 = ask(&mut redis, "TTL before");
    let passed = begun.elapsed().as_secs();
    assert!(
        (90..=101).contains(&(left + passed)),
        "{left} s are left after {passed}"
    );
}

#[test]
fn no_range_stays_ahead_when_all_clocks_were_so_for_a_moment() {
    let (cluster, clocks) = start(3, 1, 0);
    let set = |ahead| (cluster.nodes.iter()).for_each(|node| clocks.set(node, InjectedFault::Clock, ahead));
    let mut redis = connect(&cluster.nodes[0]);
    for ahead in [0, HOUR] {
        set(ahead);
        // pace: Wait until the nodes have compared their clocks, which they do once a second.
        std::thread::sleep(Duration::from_secs(3));
        let () = ask(&mut redis, "SET key value");
    }
    set(0);
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let () = ask(&mut redis, &format!("SET key value EXAT {}", now + 100));
    let left: i64 = ask(&mut redis, "TTL key");
    assert!((80..=101).contains(&left), "{left} s are left");
}

#[test]
fn time_to_live_passes_while_the_cluster_is_down() {
    let mut cluster = Cluster::start(3, 8, &[]);
    let mut redis = connect(&cluster.nodes[0]);
    let keys = ["1", "3", "5", "7", "9", "b", "d", "f"];
    for key in keys {
        let () = ask(&mut redis, &format!("SET {key}long value EX 1000"));
        let () = ask(&mut redis, &format!("SET {key}short value EX 3"));
    }
    let written = Instant::now();
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[..2] {
        // pace: Time must pass while all nodes are down, and again while the first node runs alone.
        std::thread::sleep(Duration::from_secs(5));
        node.spawn();
    }
    cluster.nodes[..2].iter().for_each(Node::wait_ready);
    let mut redis = connect(&cluster.nodes[0]);
    for key in keys {
        let passed = written.elapsed().as_secs();
        let left: u64 = ask(&mut redis, &format!("TTL {key}long"));
        assert!(left + passed <= 1001, "{key}: {left} s are left after {passed}");
    }
}

#[test]
fn a_node_with_a_wrong_clock_reports_it_and_transfers_its_leadership() {
    const LEADS: &str = "flotilla_raft_groups{role=\"leader\"}";
    const WRONG: &str = "flotilla_clock_wrong";
    let (cluster, clocks) = start(3, 3, 0);
    let mut redis = connect(&cluster.nodes[1]);
    let keys: Vec<String> = (0..20).map(|key| format!("key{key}")).collect();
    let begun = Instant::now();
    for key in &keys {
        let () = ask(&mut redis, &format!("SET {key} value EX 100"));
    }
    let mut nodes = cluster.nodes.iter();
    let wrong = nodes
        .find(|node| node.metric(LEADS) > 0.0)
        .expect("somebody leads");
    clocks.set(wrong, InjectedFault::Clock, -HOUR);
    wait_until("it knows", || wrong.metric(WRONG) > 0.0);
    wait_until("others lead", || wrong.metric(LEADS) == 0.0);
    let other = cluster
        .nodes
        .iter()
        .find(|node| node.id != wrong.id)
        .expect("three nodes");
    wait_until("the others know, too", || {
        let told = ask_node(cluster.dir.path(), other, &["status"]);
        let told = String::from_utf8_lossy(&told.stdout);
        // The reported offset is 3600 s or a little less, so only its first digit is matched.
        told.contains(&format!("WRONG: node {} is 3", wrong.id)) && told.contains(" s behind")
    });
    for key in &keys {
        let left: u64 = ask(&mut redis, &format!("TTL {key}"));
        let passed = begun.elapsed().as_secs();
        assert!(
            (90..=102).contains(&(left + passed)),
            "{left} s are left after {passed}"
        );
    }
    clocks.set(wrong, InjectedFault::Clock, 0);
    wait_until("it is right again", || wrong.metric(WRONG) == 0.0);
}

/// One key in each of eight ranges.
const KEYS: [&str; 8] = ["1", "3", "5", "7", "9", "b", "d", "f"];

/// Checks in every range that a key that expires at an absolute time (`EXAT`) gets the right time to live.
fn assert_dates_are_right(redis: &mut redis::Connection) {
    for key in KEYS {
        let date = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() + 1000;
        let () = ask(redis, &format!("SET {key}date value EXAT {date}"));
        let left: i64 = ask(redis, &format!("TTL {key}date"));
        assert!((985..=1010).contains(&left), "{key}: {left} s of 1000 are left");
    }
}

/// For each clock error in `errors`, restarts all `count` nodes at once. The wall clocks of the first `wrong`
/// nodes are ahead by that many milliseconds.
fn restart_with_wrong_clocks(count: usize, wrong: usize, errors: &[i64]) {
    let (mut cluster, clocks) = start(count, KEYS.len(), 0);
    let mut redis = connect(&cluster.nodes[0]);
    let written = Instant::now();
    for key in KEYS {
        let () = ask(&mut redis, &format!("SET {key}lock value EX 1000"));
    }
    for &error in errors {
        cluster.nodes.iter_mut().for_each(Node::kill);
        (cluster.nodes[..wrong].iter()).for_each(|node| clocks.set(node, InjectedFault::Clock, error));
        cluster.nodes.iter_mut().for_each(Node::spawn);
        cluster.wait_ready();
        let mut redis = connect(&cluster.nodes[0]);
        for key in KEYS {
            let mut left = 0;
            wait_until("the range serves", || {
                let answer = redis::cmd("TTL").arg(format!("{key}lock")).query(&mut redis);
                answer.map(|seconds: i64| left = seconds).is_ok()
            });
            let passed = written.elapsed().as_secs().cast_signed();
            assert!(
                left + passed >= 995,
                "{key}, {error} ms ahead: {left} s are left after {passed}"
            );
        }
        assert_dates_are_right(&mut redis);
    }
}

#[test]
fn a_wrong_clock_at_a_full_restart_moves_no_range() {
    restart_with_wrong_clocks(3, 1, &[30_000, 24 * HOUR]);
    restart_with_wrong_clocks(2, 1, &[240_000]);
}

#[test]
fn long_run_late_clocks_and_two_wrong_clocks_at_a_full_restart_move_no_range() {
    restart_with_wrong_clocks(3, 1, &[240_000, -60_000]);
    restart_with_wrong_clocks(5, 2, &[30_000, 24 * HOUR, -60_000]);
}

#[test]
fn a_repair_sets_the_clocks_of_ranges_back_and_keys_keep_their_time_to_live() {
    /// The number of expiring keys in one range. It is more than one step of a clock repair can process.
    const LOCKS: usize = 5000;
    let (mut cluster, clocks) = start(3, KEYS.len(), 48 * HOUR);
    let mut redis = connect(&cluster.nodes[0]);
    let written = Instant::now();
    let mut writes = redis::pipe();
    let locks = (0..LOCKS).map(|number| format!("1lock{number:04}"));
    for key in locks.chain(KEYS.map(str::to_owned)) {
        writes
            .cmd("SET")
            .arg(key)
            .arg("value")
            .arg("EX")
            .arg(1000)
            .ignore();
    }
    writes.exec(&mut redis).expect("the keys are written");
    let restart = |cluster: &mut Cluster| {
        cluster.nodes.iter_mut().for_each(Node::kill);
        (cluster.nodes.iter()).for_each(|node| clocks.set(node, InjectedFault::Clock, 0));
        cluster.nodes.iter_mut().for_each(Node::spawn);
        cluster.wait_ready();
    };
    let repair = |cluster: &Cluster, words: &[&str]| {
        let words = [
            &["range", "repair-clock", "-o", "json", "--timeout", "30s"],
            words,
        ]
        .concat();
        let output = ask_node(cluster.dir.path(), &cluster.nodes[1], &words);
        assert!(output.status.success(), "{output:?}");
        let list: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        list["items"].as_array().expect("a list").len()
    };
    restart(&mut cluster);
    // The number of repaired ranges has only a lower bound, because the range with the `LOCKS` keys may split
    // meanwhile.
    assert!(repair(&cluster, &["--all", "--dry-run"]) > KEYS.len());
    assert_eq!(repair(&cluster, &["2"]), 1);
    assert!(repair(&cluster, &["--all"]) >= KEYS.len());
    for is_restarted in [false, true] {
        if is_restarted {
            restart(&mut cluster);
        }
        assert_eq!(repair(&cluster, &["--all"]), 0);
        let mut redis = connect(&cluster.nodes[2]);
        assert_dates_are_right(&mut redis);
        for key in ["1lock0000", "1lock4999", "f"] {
            let left: u64 = ask(&mut redis, &format!("TTL {key}"));
            let passed = written.elapsed().as_secs();
            assert!(
                left <= 1000 && left + passed >= 995,
                "{key}: {left} s are left after {passed}"
            );
        }
    }
}
