//! A node that was down catches up over a slow link. The proxies count every byte that the other nodes send to it,
//! including packet headers, heartbeats, and packets that the link drops. The sum may be at most 1.2 times the values
//! that the node missed.

use flotilla_tests::cluster::{Cluster, Links, Node, WAIT_TIMEOUT, ask, wait_until};
use flotilla_tests::proxy::Faults;
use std::time::{Duration, Instant};

/// The index of the slow node.
const SLOW: usize = 2;
const MBIT: u64 = 125_000;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    ranges: usize,
    values: usize,
    value_bytes: usize,
    /// The rate from each other node to the slow node.
    bytes_per_second: u64,
    /// The delay in each direction.
    delay_ms: u64,
    by_snapshot: bool,
}

const BASIC: Scenario = Scenario {
    ranges: 1,
    values: 60,
    value_bytes: 100_000,
    bytes_per_second: 10 * MBIT,
    delay_ms: 0,
    by_snapshot: false,
};

/// Sends a command until it succeeds.
fn command(node: &Node, command: &redis::Cmd) {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("an address");
    let mut connection = client.get_connection().expect("a ready node takes connections");
    wait_until("a command succeeds", || {
        command.query::<()>(&mut connection).is_ok()
    });
}

impl Scenario {
    fn key(&self, number: usize) -> String {
        format!("{:02x}:{number}", number % self.ranges * 256 / self.ranges + 1)
    }

    fn missing_bytes(&self) -> u64 {
        (self.values * self.value_bytes) as u64
    }

    /// Starts a cluster in which the slow node is down and has missed all values.
    fn prepare(&self) -> (Cluster, Links) {
        let flags = |node: &mut Node| {
            // A small memtable causes frequent checkpoints, and the logs are truncated behind them. A large one keeps
            // the slow node from dropping appends while it waits for its disk.
            let roomy = 16 + (self.missing_bytes() >> 20) * 5 / 4;
            let memtable = if self.by_snapshot { 1 } else { roomy };
            node.add_flags(&[
                &format!("--storage-ring-bytes={}MiB", 3 * roomy),
                &format!("--storage-memtable-bytes={memtable}MiB"),
                "--limits-value-bytes-max=4MiB",
            ]);
            if self.by_snapshot {
                node.add_flags(&["--storage-kept-log-bytes=64KiB"]);
            }
        };
        let (mut cluster, links) = Cluster::start_behind_links(3, self.ranges, flags, 1);
        // Pause balancing, because a leadership transfer would discard the data in flight and disturb the
        // count of elections.
        wait_until("balancing is paused", || {
            ask(cluster.dir.path(), &cluster.nodes[0], &["balance", "pause"])
                .status
                .success()
        });
        cluster.nodes[SLOW].stop();
        let value = vec![b'v'; self.value_bytes];
        for number in 0..self.values {
            command(
                &cluster.nodes[0],
                redis::cmd("SET").arg(self.key(number)).arg(&value),
            );
        }
        if self.by_snapshot {
            // A planned stop writes a checkpoint, so that the snapshots contain all values.
            for node in &mut cluster.nodes[..SLOW] {
                node.stop();
                node.spawn();
            }
            cluster.wait_ready();
        }
        // Every range must have a leader again before the measurement begins.
        for range in 0..self.ranges {
            command(
                &cluster.nodes[0],
                redis::cmd("SET").arg(self.key(range) + "-last").arg(1),
            );
        }
        (cluster, links)
    }

    fn run(self) {
        let (mut cluster, links) = self.prepare();
        let late = Faults::delay(Duration::from_millis(self.delay_ms));
        let slow = Faults {
            bytes_per_second: Some(self.bytes_per_second),
            ..late.clone()
        };
        for other in 0..SLOW {
            links.set(other, SLOW, &slow);
            links.set(SLOW, other, &late);
        }
        let sent = || {
            (0..SLOW)
                .map(|from| links.count(from, SLOW, |tally| tally.received_bytes))
                .sum::<u64>()
        };
        let before = sent();
        let begin = Instant::now();
        cluster.nodes[SLOW].spawn();
        let line_time = Duration::from_secs(self.missing_bytes() / self.bytes_per_second);
        while !self.has_caught_up(&cluster.nodes[SLOW]) && begin.elapsed() < 4 * line_time + WAIT_TIMEOUT {
            // pace: Poll until the slow node has caught up, or the timeout expires.
            std::thread::sleep(Duration::from_millis(200));
        }
        let ratio = (sent() - before) as f64 / self.missing_bytes() as f64;
        println!(
            "{self:?}: {ratio:.3} times the missing bytes in {:.1?}",
            begin.elapsed()
        );
        let total = |series| cluster.nodes.iter().map(|node| node.metric(series)).sum::<f64>();
        println!(
            "since the start: {} elections, {} requests or appends refused by a full store",
            total("flotilla_raft_elections_won_total"),
            total("flotilla_storage_refusals_total")
        );
        assert!(
            self.has_caught_up(&cluster.nodes[SLOW]),
            "the node does not catch up"
        );
        assert!(
            (1.0..=1.2).contains(&ratio),
            "{ratio:.3} times the missing bytes were sent"
        );
        let node = &cluster.nodes[SLOW];
        assert_eq!(
            node.metric("flotilla_raft_snapshots_installed_total") > 0.0,
            self.by_snapshot
        );
        assert_eq!(
            node.metric("flotilla_peer_reconnects_total"),
            0.0,
            "the slow node lost a link"
        );
        assert_eq!(
            node.metric("flotilla_raft_elections_won_total"),
            0.0,
            "the slow node replaced a leader"
        );
    }

    /// Returns whether the node has stored all values, from snapshots or from entries.
    fn has_caught_up(&self, node: &Node) -> bool {
        if self.by_snapshot {
            node.metric("flotilla_raft_snapshots_installed_total") >= self.ranges as f64
        } else {
            node.metric("flotilla_storage_commit_bytes_total") >= self.missing_bytes() as f64
        }
    }
}

#[test]
fn a_node_catches_up_over_a_slow_link_with_delay() {
    Scenario {
        delay_ms: 100,
        ..BASIC
    }
    .run();
}

#[test]
fn many_ranges_share_a_slow_link() {
    Scenario {
        ranges: 32,
        values: 128,
        ..BASIC
    }
    .run();
}

#[test]
fn snapshots_do_not_flood_a_slow_link() {
    let scenario = Scenario {
        ranges: 4,
        values: 80,
        bytes_per_second: 5 * MBIT,
        by_snapshot: true,
        ..BASIC
    };
    scenario.run();
}

#[test]
fn large_values_are_sent_once_over_a_slow_link() {
    Scenario {
        values: 5,
        value_bytes: 1_000_000,
        bytes_per_second: 5 * MBIT,
        ..BASIC
    }
    .run();
}

#[test]
fn very_large_values_are_sent_once_over_a_link_with_a_long_delay() {
    Scenario {
        ranges: 2,
        values: 2,
        value_bytes: 3_000_000,
        delay_ms: 100,
        ..BASIC
    }
    .run();
}

#[test]
fn long_run_larger_and_slower_scenarios() {
    let more_than_a_lane_holds = Scenario {
        ranges: 64,
        values: 1600,
        bytes_per_second: 40 * MBIT,
        ..BASIC
    };
    let very_slow = Scenario {
        bytes_per_second: MBIT,
        delay_ms: 50,
        ..BASIC
    };
    let small_values = Scenario {
        ranges: 8,
        values: 5000,
        value_bytes: 2000,
        delay_ms: 100,
        ..BASIC
    };
    let many_snapshots = Scenario {
        ranges: 32,
        values: 160,
        delay_ms: 100,
        by_snapshot: true,
        ..BASIC
    };
    let all = [more_than_a_lane_holds, very_slow, small_values, many_snapshots];
    all.into_iter().for_each(Scenario::run);
}

/// Each snapshot has its own connection, whose path MTU discovery would add a quarter to these snapshots.
#[test]
fn long_run_small_snapshots_have_little_overhead() {
    let scenario = Scenario {
        ranges: 32,
        values: 64,
        by_snapshot: true,
        ..BASIC
    };
    scenario.run();
}

#[test]
fn a_snapshot_continues_after_its_link_returns_and_keeps_its_log() {
    let scenario = Scenario {
        values: 160,
        by_snapshot: true,
        ..BASIC
    };
    let (mut cluster, links) = scenario.prepare();
    let set = |faults: &Faults| (0..SLOW).for_each(|other| links.set(other, SLOW, faults));
    set(&Faults {
        bytes_per_second: Some(scenario.bytes_per_second),
        ..Faults::default()
    });
    cluster.nodes[SLOW].spawn();
    let first = &cluster.nodes[0];
    let slow = &cluster.nodes[SLOW];
    let explains = |words: &str| {
        let output = ask(cluster.dir.path(), first, &["range", "explain", "2"]);
        String::from_utf8_lossy(&output.stdout).contains(words)
    };
    let total = |series| {
        cluster.nodes[..SLOW]
            .iter()
            .map(|node| node.metric(series))
            .sum::<f64>()
    };
    wait_until("the progress is shown", || explains("receives a snapshot: "));
    wait_until("a part is staged", || {
        slow.metric("flotilla_storage_staged_bytes_total") > 0.0
    });
    set(&Faults::cut());
    let wanted = total("flotilla_raft_snapshots_wanted_total");
    let failed = total("flotilla_raft_snapshots_failed_total");
    // These writes cause several checkpoints, and far exceed the kept log.
    for number in 0..40 {
        command(
            first,
            redis::cmd("SET")
                .arg(scenario.key(number))
                .arg(vec![b'w'; scenario.value_bytes]),
        );
    }
    wait_until("the stream breaks", || {
        total("flotilla_raft_snapshots_failed_total") > failed
    });
    links.heal();
    wait_until("the snapshot arrives", || {
        slow.metric("flotilla_raft_snapshots_installed_total") > 0.0
    });
    wait_until("the replica has caught up", || explains("no change is needed"));
    assert_eq!(total("flotilla_raft_snapshots_wanted_total"), wanted);
}
