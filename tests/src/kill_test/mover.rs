//! Continuously moves replicas and leaders and merges neighbouring ranges, through every node and during all
//! faults. A request that is refused with a reason is followed by another one elsewhere. The run counts the
//! successful ones.

use super::Plan;
use super::orders::{Range, Refusal, number, ranges, run_command};
use super::record::Record;
use super::transactions::{Ledger, draw_prefix};
use crate::cluster::{Cluster, Node};
use flotilla_history::rng::Rng;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

/// The pause between two admin requests.
const PAUSE: Duration = Duration::from_millis(250);
/// The number of requests between two refreshes of the lists of ranges and operations.
const LOOK: u64 = 6;
/// The share of requests, in permille, that are aimed at a range with keys of transactions.
const AT_TRANSACTIONS: u64 = 300;
/// The number of ranges at which merges are no longer requested. A busy machine slows the splits more than the
/// merges, and with very few ranges the scheduler has no reason to give a new node a replica.
const RANGES_MIN: usize = 8;
/// The ID of the meta group, whose leader is moved too.
const META: u64 = 1;

/// The outcomes of the admin requests.
#[derive(Debug, Default)]
pub(super) struct Moves(Mutex<Tally>);

#[derive(Debug, Default)]
struct Tally {
    /// The last observed state of each operation, by ID.
    operations: BTreeMap<u64, Operation>,
    refused: u64,
}

/// A placement operation, as `ops ls` lists it.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) id: u64,
    pub(super) kind: String,
    pub(super) range: u64,
    /// The node that receives the replica or the leadership.
    pub(super) node: u64,
    /// `running`, `done`, `failed` or `cancelled`.
    pub(super) state: String,
    /// The operation's current step, or its result.
    pub(super) step: String,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation {
            id,
            kind,
            range,
            node,
            step,
            ..
        } = self;
        write!(
            f,
            "operation {id} ({kind} of range {range} on node {node}: {step})"
        )
    }
}

impl Operation {
    fn of(item: &Value) -> Operation {
        let text = |name: &str| item[name].as_str().unwrap_or_default().to_owned();
        Operation {
            id: number(item, "id"),
            kind: text("kind"),
            range: number(item, "range"),
            node: number(item, "node"),
            state: text("state"),
            step: text("step"),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state == "running"
    }
}

impl Moves {
    /// Lists the operations through `node`, and records them. Returns those that are running.
    pub(super) fn list_operations(&self, dir: &Path, node: &Node) -> Result<Vec<Operation>, Refusal> {
        let seen = run_command(dir, node, "ops ls")?;
        let seen: Vec<Operation> = seen.iter().map(Operation::of).collect();
        let mut tally = self.lock();
        tally
            .operations
            .extend(seen.iter().map(|one| (one.id, one.clone())));
        drop(tally);
        Ok(seen.into_iter().filter(Operation::is_running).collect())
    }

    /// Returns the number of operations by kind and final state.
    pub(super) fn summary(&self) -> MoveSummary {
        let tally = self.lock();
        let mut moved = MoveSummary {
            refused: tally.refused,
            ..MoveSummary::default()
        };
        for operation in tally.operations.values() {
            let kind = operation.kind.clone();
            let state = operation.state.clone();
            *moved.ended.entry((kind, state)).or_default() += 1;
            if operation.state == "failed" {
                *moved.failures.entry(operation.step.clone()).or_default() += 1;
            }
        }
        moved
    }

    fn refused(&self, record: &Record, refusal: Refusal) {
        self.lock().refused += 1;
        if refusal.is_odd {
            record.odd(refusal.why);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tally> {
        self.0.lock().expect("nobody panics here")
    }
}

/// A summary of a run's placement operations.
#[derive(Clone, Debug, Default)]
pub(super) struct MoveSummary {
    /// The number of operations by kind and state.
    ended: BTreeMap<(String, String), u64>,
    /// The number of failed operations by reason.
    pub(super) failures: BTreeMap<String, u64>,
    /// The number of requests that were refused.
    pub(super) refused: u64,
}

impl MoveSummary {
    /// Returns the number of operations of `kind` in `state`.
    pub(super) fn count(&self, kind: &str, state: &str) -> u64 {
        let key = (kind.to_owned(), state.to_owned());
        self.ended.get(&key).copied().unwrap_or_default()
    }

    /// Returns the number of operations of any kind in `state`.
    pub(super) fn all(&self, state: &str) -> u64 {
        let ended = self.ended.iter().filter(|((_, ending), _)| ending == state);
        ended.map(|(_, count)| count).sum()
    }
}

/// Starts the thread that sends admin requests until the run stops.
pub(super) fn start(
    record: &Arc<Record>,
    moves: &Arc<Moves>,
    ledger: &Arc<Ledger>,
    cluster: &Cluster,
    plan: Plan,
) -> JoinHandle<()> {
    let record = Arc::clone(record);
    let moves = Arc::clone(moves);
    let ledger = Arc::clone(ledger);
    let dir = cluster.dir.path().to_owned();
    // These `Node` values only give the command line the nodes' addresses. They never start a process.
    let doors = cluster.nodes.iter().map(|node| {
        let ports = [node.quic_port, node.http_port, node.resp_port];
        Node::alone(node.id, ports, &dir, &[])
    });
    let doors: Vec<Node> = doors.collect();
    std::thread::spawn(move || {
        let mut rng = Rng::new(plan.seed).fork("mover");
        let mut known = Vec::new();
        let mut running = Vec::new();
        for turn in 0.. {
            std::thread::sleep(pause(&record, &moves, &plan)); // pace: This pause limits the rate of admin requests.
            if record.is_stopped() {
                return;
            }
            let door = &doors[rng.index(doors.len())];
            if turn % LOOK == 0 || known.is_empty() {
                let looked =
                    ranges(&dir, door).and_then(|ranges| Ok((ranges, moves.list_operations(&dir, door)?)));
                match looked {
                    Ok(seen) => (known, running) = seen,
                    Err(refusal) => moves.refused(&record, refusal),
                }
                if !known.is_empty() {
                    ledger.update_ranges(&known);
                }
            }
            // A needed merge is ordered only once for each listing, because only a listing shows its effect.
            let needed = ledger.needed_merge(plan.border_changes_min());
            let needed = needed
                .filter(|_| turn % LOOK == 0)
                .map(|id| format!("range merge {id}"));
            if let Some(line) = needed.or_else(|| draw(&mut rng, &known, &running))
                && let Err(refusal) = run_command(&dir, door, &line)
            {
                moves.refused(&record, refusal);
            }
        }
    })
}

/// Returns the pause before the next request. It follows the machine's load once the run has the moves and merges that it needs.
fn pause(record: &Record, moves: &Moves, plan: &Plan) -> Duration {
    let moved = moves.summary();
    let done = |kind| moved.count(kind, "done");
    if done("move-replica") < plan.moves_min() || done("merge-range") < plan.merges_min() {
        return PAUSE;
    }
    record.throttle.stretch_slightly(PAUSE)
}

/// Draws the next command, based on the last known ranges and operations.
fn draw(rng: &mut Rng, known: &[Range], running: &[Operation]) -> Option<String> {
    if known.is_empty() {
        return None;
    }
    let range = if rng.chance(AT_TRANSACTIONS) {
        Range::holding(known, draw_prefix(rng))?.clone()
    } else {
        rng.pick(known)
    };
    let id = range.id;
    let homes: Vec<u64> = range.homes().into_iter().collect();
    let others: Vec<u64> = known.iter().flat_map(Range::homes).collect();
    Some(match rng.below(100) {
        0..25 => format!("range move-replica {id} --from {}", rng.pick(&homes)),
        25..45 => {
            let from = rng.pick(&homes);
            let to = rng.pick(&others);
            format!("range move-replica {id} --from {from} --to {to}")
        }
        45..50 => format!("range transfer-leader {META}"),
        50..60 => format!("range transfer-leader {id} --to {}", rng.pick(&homes)),
        60..95 if known.len() <= RANGES_MIN => return None,
        60..95 => format!("range merge {id}"),
        _ if running.is_empty() => return None,
        _ => format!("ops cancel {}", rng.pick(running).id),
    })
}
