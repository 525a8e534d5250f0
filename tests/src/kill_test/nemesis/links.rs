//! Faults of single links, with checks of what must still work: partial cuts, slow links, and a forwarded write that
//! arrives after its node has given it up.

use super::{ActiveFault, Nemesis};
use crate::cluster::Node;
use crate::kill_test::orders::{Range, ranges, run_command};
use crate::kill_test::redis::connect;
use crate::kill_test::serving::{describe, list_ranges, unserved};
use crate::kill_test::{RANGES, UP_MAX};
use crate::proxy::Faults;
use redis::{Commands, RedisResult};
use std::time::{Duration, Instant};

/// The rates of a slow link, in bytes per second: 2 to 10 Mbit/s.
const RATES: [u64; 3] = [250_000, 500_000, 1_250_000];
/// The size of the values that fill slow links. One is written to each of the first ranges.
const BULK_BYTES: usize = 100_000;
/// The response to a write may take this long. The node's own timeout is shorter.
const RESPONSE_MAX: Duration = Duration::from_secs(15);
/// The longest time for which `Kind::LateForward` keeps a link cut to hold a write back. It is below the five
/// seconds after which the link times out.
const HELD_MAX: Duration = Duration::from_millis(4_500);
/// The number of attempts to make a later write overtake a forwarded one (`Kind::LateForward`), because the
/// later write may fail.
const ATTEMPTS: usize = 4;

impl Nemesis {
    /// Cuts the link between two nodes, in one or both directions. Every node still reaches a part of every majority, so
    /// every range must be served through every node.
    pub(super) fn cut_partly(&mut self, harm: &mut ActiveFault, is_one_way: bool) {
        harm.nodes.sort_by_key(|at| self.network.has_joined(*at));
        let nodes: Vec<&Node> = self.cluster.nodes.iter().collect();
        let ranges = list_ranges(self.cluster.dir.path(), &nodes);
        if is_one_way {
            self.network.set(harm.nodes[0], harm.nodes[1], &Faults::cut());
        } else {
            self.cut_pair(harm);
        }
        let check =
            |ranges: Vec<Range>| describe(self.cluster.dir.path(), &nodes, &unserved(&ranges, &nodes));
        let failure = ranges.map_or_else(Some, check);
        let from = nodes[harm.nodes[0]].id;
        let to = nodes[harm.nodes[1]].id;
        let failure =
            failure.map(|why| format!("`{}`, from node {from} to node {to}: {why}", harm.kind.name()));
        self.dead.extend(failure);
    }

    /// Limits the bandwidth of all links of one node, and writes enough to fill them.
    pub(super) fn slow_down(&mut self, harm: &ActiveFault) {
        let slow = Faults {
            bytes_per_second: Some(self.rng.pick(&RATES)),
            delay: Duration::from_millis(self.rng.pick(&[0, 50])),
            ..Faults::default()
        };
        for other in &harm.nodes[1..] {
            self.network.set(harm.nodes[0], *other, &slow);
            self.network.set(*other, harm.nodes[0], &slow);
        }
        let mut pipeline = redis::pipe();
        for range in 0..RANGES {
            pipeline.set(
                format!("{:02x}:bulk", range * 256 / RANGES),
                vec![b'b'; BULK_BYTES],
            );
        }
        let port = self.cluster.nodes[harm.nodes[1]].resp_port;
        // The writes only have to be under way, so their outcome does not matter.
        let _ = connect(port, Duration::from_millis(500))
            .and_then(|mut connection| pipeline.exec(&mut connection));
    }

    /// Holds a forwarded write back in a link until a later write of the same connection has been acknowledged.
    /// `overtaken_writes` checks that the later write stays in effect.
    pub(super) fn delay_forwarded_write(&mut self, harm: &mut ActiveFault) {
        for _ in 0..ATTEMPTS {
            let Some((range, places)) = self.pick_range(harm) else {
                continue;
            };
            let key = range.spare_key(&format!("order-{}", self.ordered_keys.len()));
            let overtaken = self.overtake(&range, places, &key);
            self.network.heal();
            if overtaken.is_ok() {
                return self.ordered_keys.push(key);
            }
        }
        harm.struck = false;
    }

    /// Returns a range, and the indexes of a follower, its leader, and the other follower. The link between
    /// the first two can be cut alone.
    fn pick_range(&mut self, harm: &ActiveFault) -> Option<(Range, [usize; 3])> {
        let nodes: Vec<&Node> = self.cluster.nodes.iter().collect();
        let ranges = list_ranges(self.cluster.dir.path(), &nodes).ok()?;
        let cast = |range: Range| {
            let votes = |at: &usize| range.voters.contains(&(nodes[*at].id as u64));
            let mut voters: Vec<usize> = harm.nodes.iter().copied().filter(votes).collect();
            voters.sort_by_key(|at| (nodes[*at].id as u64 != range.leader, self.network.has_joined(*at)));
            let [leader, door, other] = voters.try_into().ok()?;
            let is_exact = !self.network.has_joined(leader) && !self.network.has_joined(door);
            (is_exact && nodes[leader].id as u64 == range.leader).then_some((range, [door, leader, other]))
        };
        let mut candidates: Vec<_> = ranges.into_iter().filter_map(cast).collect();
        (!candidates.is_empty()).then(|| candidates.swap_remove(self.rng.index(candidates.len())))
    }

    /// Sets `key` to "first" and then to "second" through one connection to the node `door`. The first write
    /// is held back in the cut link to `leader`, while the second goes to the new leader `other`.
    fn overtake(&self, range: &Range, [door, leader, other]: [usize; 3], key: &str) -> RedisResult<()> {
        let nodes = &self.cluster.nodes;
        let transfer = |to: usize| {
            let line = format!("range transfer-leader {} --to {}", range.id, nodes[to].id);
            // If another operation blocks the transfer, no write is overtaken, and the final check of the key
            // still holds.
            let _ = run_command(self.cluster.dir.path(), &nodes[other], &line);
        };
        let mut connection = connect(nodes[door].resp_port, RESPONSE_MAX)?;
        self.network.set(door, leader, &Faults::cut());
        let cut = Instant::now();
        connection.send_packed_command(&redis::cmd("SET").arg(key).arg("first").get_packed_command())?;
        transfer(other);
        connection.recv_response()?; // Either success or an error is acceptable.
        connection.set::<_, _, ()>(key, "second")?;
        transfer(leader);
        let is_back = |now: &Range| now.id == range.id && now.leader == range.leader;
        let leads_again =
            || ranges(self.cluster.dir.path(), &nodes[leader]).is_ok_and(|all| all.iter().any(is_back));
        while cut.elapsed() < HELD_MAX && !leads_again() {
            // pace: Poll until the old leader leads again, or `HELD_MAX` expires.
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Returns a failure for each key of `delay_forwarded_write` that does not hold the later value.
    pub(in crate::kill_test) fn overtaken_writes(&self) -> Vec<String> {
        let check = |key: &String| match read_with_retries(self.cluster.nodes[0].resp_port, key) {
            Ok(Some(value)) if value == "second" => None,
            other => Some(format!(
                "a connection wrote `first` and then `second` to {key}, which now holds {other:?}"
            )),
        };
        self.ordered_keys.iter().filter_map(check).collect()
    }
}

/// Reads a key, and retries errors for up to `UP_MAX`.
pub(super) fn read_with_retries(port: u16, key: &str) -> RedisResult<Option<String>> {
    let begin = Instant::now();
    loop {
        let read = connect(port, RESPONSE_MAX).and_then(|mut connection| connection.get(key));
        if read.is_ok() || begin.elapsed() > UP_MAX {
            return read;
        }
        std::thread::sleep(Duration::from_millis(10)); // pace: Retry the read until `UP_MAX` expires.
    }
}
