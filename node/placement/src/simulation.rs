//! Simulates the scheduler alone in a changing cluster, at hours of simulated time per second.
//!
//! Operations take time, load measurements are noisy, and some loads jump. Nodes fail, return, join, drain
//! and leave, labels change, and the scheduler fails over. The tests check that the placement finally
//! satisfies the rules and that the moves stop.
//!
//! With `FLOTILLA_BALANCE_CSV=FILE`, the test of the large cluster writes its history to that file, which
//! `docs/plots/balance.py` plots.

mod following;

use crate::cluster_state::{ClusterState, Health, Node, Range};
use crate::plan::{Plan, plan};
use crate::properties::check;
use crate::redundancy::verdict;
use multiraft_planner::balance::MOVES_OF_A_GROUP_MAX;

use flotilla_meta::{NodeState, Operation, OperationKind, OperationState, Planned};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

const NODES: u64 = 12;
const ZONES: u64 = 3;
const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
/// The seconds between two plans while the cluster is changing (`BUSY`) and while it is not (`CALM`).
const BUSY: u64 = 30;
const CALM: u64 = 5 * MINUTE;
/// The seconds after which an unreachable node counts as lost.
const DEAD_AFTER: u64 = 5 * MINUTE;
const SEEDS: [u64; 6] = [2, 5, 9, 17, 28, 40];

/// A deterministic pseudo-random number generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

/// An event that the simulation injects into the cluster.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A node is unreachable for an hour.
    Death,
    /// A node becomes permanently unreachable.
    Loss,
    /// A node is drained, stopped, and started again.
    Restart,
    /// A new node joins.
    Arrival,
    /// A node is decommissioned.
    Farewell,
    /// A node's zone label changes.
    Move,
    /// The meta group gets a new leader, which does not know about earlier moves.
    Handover,
    /// A few ranges start to receive most of the requests.
    Jump,
}

const EVENTS: [Event; 8] = [
    Event::Death,
    Event::Loss,
    Event::Restart,
    Event::Arrival,
    Event::Farewell,
    Event::Move,
    Event::Handover,
    Event::Jump,
];

struct World {
    dice: Dice,
    now: u64,
    /// The cluster as the scheduler sees it.
    cluster_state: ClusterState,
    /// The true requests per second of each range, indexed by ID. They drift randomly while `wander` is set.
    requests: Vec<u64>,
    wander: bool,
    /// The time at which each operation finishes, by operation ID.
    ends: BTreeMap<u64, u64>,
    begun: u64,
    /// The time from which each node is unreachable, by node ID.
    silent: BTreeMap<u64, u64>,
    /// The unreachable nodes that will come back, as pairs of the time of return and the node's ID.
    later: Vec<(u64, u64)>,
    /// The times of each range's rebalancing moves. `remembered` holds those that the scheduler knows of, and
    /// `moved` holds all.
    remembered: BTreeMap<u64, VecDeque<u64>>,
    moved: BTreeMap<u64, VecDeque<u64>>,
    minutes: BTreeMap<u64, Minute>,
}

/// The statistics of one simulated minute.
#[derive(Default)]
struct Minute {
    repairs: usize,
    moves: usize,
    transfers: usize,
    replicas: f64,
    leaders: f64,
    event: String,
}

fn node(id: u64) -> Node {
    Node {
        state: NodeState::Joined,
        health: Health::Live,
        unfit: String::new(),
        labels: BTreeMap::from([("zone".to_owned(), format!("z{}", id % ZONES))]),
    }
}

impl World {
    /// Creates a simulated cluster whose replicas are placed as in a newly founded cluster. Its ranges get
    /// random sizes and loads from `seed`.
    fn new(seed: u64, ranges: u64) -> World {
        let mut dice = Dice(seed);
        let mut cluster_state = ClusterState {
            nodes: (1..=NODES).map(|id| (id, node(id))).collect(),
            ..ClusterState::default()
        };
        for id in 1..=ranges {
            let count = if id == 1 { 5 } else { 3 };
            let mut homes: Vec<u64> = (0..count).map(|at| (id + at) % NODES + 1).collect();
            homes.sort_unstable();
            let range = Range {
                generation: 1,
                leader: Some(homes[(id % count) as usize]),
                homes,
                bytes: dice.below(128 << 20),
                ..Range::default()
            };
            cluster_state.ranges.insert(id, range);
        }
        World {
            now: 0,
            requests: (0..=ranges).map(|_| dice.below(200)).collect(),
            wander: true,
            cluster_state,
            ends: BTreeMap::new(),
            begun: 0,
            silent: BTreeMap::new(),
            later: Vec::new(),
            remembered: BTreeMap::new(),
            moved: BTreeMap::new(),
            minutes: BTreeMap::new(),
            dice,
        }
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.cluster_state
            .nodes
            .get_mut(&id)
            .expect("nodes stay in the list")
    }

    fn minute(&mut self) -> &mut Minute {
        let minute = self.now / MINUTE;
        if !self.minutes.contains_key(&minute) {
            let (replicas, leaders) = self.imbalance();
            let begins = Minute {
                replicas,
                leaders,
                ..Minute::default()
            };
            self.minutes.insert(minute, begins);
        }
        self.minutes.get_mut(&minute).expect("it is there now")
    }

    /// Runs the simulation until the time `until`. Returns the number of operations that were started.
    fn run(&mut self, until: u64) -> usize {
        let mut all = 0;
        while self.now < until {
            let begun = self.run_round();
            all += begun;
            let is_unclear = self.silent.values().any(|since| self.now < since + DEAD_AFTER);
            let is_busy = begun > 0 || !self.cluster_state.running.is_empty() || is_unclear;
            self.now += if is_busy { BUSY } else { CALM };
        }
        all
    }

    /// Runs one round of the scheduler. Returns the number of operations that were started.
    fn run_round(&mut self) -> usize {
        self.end_operations();
        self.beat();
        self.measure();
        let plan = plan(&self.cluster_state);
        check(&self.cluster_state, &plan);
        self.minute();
        self.begin(plan)
    }

    fn end_operations(&mut self) {
        let now = self.now;
        let running = std::mem::take(&mut self.cluster_state.running);
        let is_over = |operation: &Operation| self.ends[&operation.id] <= now;
        let (over, running): (Vec<_>, Vec<_>) = running.into_iter().partition(is_over);
        self.cluster_state.running = running;
        for operation in over {
            self.end(&operation.planned);
        }
    }

    /// Applies a finished operation, unless its target node is unreachable.
    fn end(&mut self, planned: &Planned) {
        let Planned { kind, node, .. } = *planned;
        let (comes, goes) = kind.changes(node);
        if goes != Some(node) && self.cluster_state.nodes[&node.0].health != Health::Live {
            return;
        }
        let range = self
            .cluster_state
            .ranges
            .get_mut(&planned.group.0)
            .expect("ranges stay");
        range.homes.retain(|home| Some(*home) != goes.map(|node| node.0));
        range.homes.extend(comes.map(|node| node.0));
        range.homes.sort_unstable();
        range.generation += 1;
        if kind == OperationKind::TransferLeader {
            range.leader = Some(node.0);
        }
    }

    /// Updates the liveness and the state of each node, and chooses a new leader for each range whose leader
    /// is unavailable.
    fn beat(&mut self) {
        let now = self.now;
        let back = self.later.extract_if(.., |(when, _)| *when <= now);
        for (_, id) in back.collect::<Vec<_>>() {
            self.silent.remove(&id);
            if self.node(id).state == NodeState::Draining {
                self.node(id).state = NodeState::Joined;
            }
        }
        for (id, node) in &mut self.cluster_state.nodes {
            node.health = match self.silent.get(id).and_then(|since| now.checked_sub(*since)) {
                None => Health::Live,
                Some(silent) if silent < DEAD_AFTER => Health::Silent(silent),
                Some(_) => Health::Dead,
            };
        }
        let nodes = self.cluster_state.nodes.iter();
        let leads = nodes.filter(|(_, node)| node.health == Health::Live && node.state == NodeState::Joined);
        let leads: BTreeSet<u64> = leads.map(|(id, _)| *id).collect();
        let mut homes = BTreeSet::new();
        for range in self.cluster_state.ranges.values_mut() {
            let is_led = |leader: u64| leads.contains(&leader) && range.homes.contains(&leader);
            if !range.leader.is_some_and(is_led) {
                range.leader = range.homes.iter().copied().find(|home| leads.contains(home));
            }
            homes.extend(range.homes.iter().copied());
        }
        for (id, node) in &mut self.cluster_state.nodes {
            if node.state == NodeState::Leaving && !homes.contains(id) {
                node.state = NodeState::Left;
            }
        }
    }

    /// Measures the request rate of each range, with a random error of up to 20 %.
    fn measure(&mut self) {
        let now = self.now;
        for requests in self.requests.iter_mut().filter(|_| self.wander) {
            *requests = (*requests + self.dice.below(5)).saturating_sub(2);
        }
        for moves in self.remembered.values_mut() {
            moves.retain(|when| when + HOUR > now);
        }
        for (id, range) in &mut self.cluster_state.ranges {
            range.requests = self.requests[*id as usize] * (80 + self.dice.below(41)) / 100;
            range.moves = self.remembered.get(id).map_or(0, |moves| moves.len() as u32);
        }
    }

    fn begin(&mut self, plan: Plan) -> usize {
        let now = self.now;
        let count = plan.steps.len();
        for (at, planned) in plan.steps.into_iter().enumerate() {
            let range = planned.group.0;
            let takes = match planned.kind {
                OperationKind::TransferLeader => 1,
                _ => 10 + self.cluster_state.ranges[&range].bytes / (8 << 20),
            };
            let minute = self.minute();
            match planned.kind {
                OperationKind::TransferLeader => minute.transfers += 1,
                _ if at < plan.repairs => minute.repairs += 1,
                _ => {
                    minute.moves += 1;
                    self.remembered.entry(range).or_default().push_back(now);
                    self.moved.entry(range).or_default().push_back(now);
                }
            }
            self.begun += 1;
            self.ends.insert(self.begun, now + takes);
            self.cluster_state.running.push(Operation {
                id: self.begun,
                planned,
                state: OperationState::Running,
                step: String::new(),
                begun: now,
                changed: now,
            });
        }
        count
    }

    /// Injects `event`. If it affects a node, that node is chosen from a zone with more than two healthy
    /// nodes.
    fn cause(&mut self, event: Event) {
        let nodes = self.cluster_state.nodes.iter();
        let well = nodes.filter(|(_, node)| node.state == NodeState::Joined && node.health == Health::Live);
        let mut zones: BTreeMap<&String, Vec<u64>> = BTreeMap::new();
        for (id, node) in well {
            zones.entry(&node.labels["zone"]).or_default().push(*id);
        }
        let spare: Vec<u64> = zones
            .into_values()
            .filter(|zone| zone.len() > 2)
            .flatten()
            .collect();
        let chosen = spare[self.dice.below(spare.len() as u64) as usize];
        let now = self.now;
        match event {
            Event::Death => {
                self.silent.insert(chosen, now);
                self.later.push((now + HOUR, chosen));
            }
            Event::Loss => {
                self.silent.insert(chosen, now);
            }
            Event::Restart => {
                self.node(chosen).state = NodeState::Draining;
                self.silent.insert(chosen, now + MINUTE);
                self.later.push((now + 3 * MINUTE, chosen));
            }
            Event::Arrival => {
                let id = self.cluster_state.nodes.len() as u64 + 1;
                self.cluster_state.nodes.insert(id, node(id));
            }
            Event::Farewell => self.node(chosen).state = NodeState::Leaving,
            Event::Move => {
                let zone = format!("z{}", self.dice.below(ZONES));
                self.node(chosen).labels.insert("zone".to_owned(), zone);
            }
            Event::Handover => self.remembered.clear(),
            Event::Jump => {
                for _ in 0..5 {
                    let range = 1 + self.dice.below(self.requests.len() as u64 - 1);
                    self.requests[range as usize] = 20_000;
                }
            }
        }
        let _ = write!(self.minute().event, "{event:?} ");
    }

    /// Returns the fraction by which the most loaded node exceeds the average, first for replicas within a
    /// zone and then for leaders.
    fn imbalance(&self) -> (f64, f64) {
        let nodes = self.cluster_state.nodes.iter();
        let well = nodes.filter(|(_, node)| node.state == NodeState::Joined && node.health == Health::Live);
        let mut counts: BTreeMap<u64, (u64, u64)> = well.map(|(id, _)| (*id, (0, 0))).collect();
        for range in self.cluster_state.ranges.values() {
            for home in &range.homes {
                counts.entry(*home).and_modify(|(replicas, _)| *replicas += 1);
            }
            let leader = range.leader.unwrap_or_default();
            counts.entry(leader).and_modify(|(_, leaders)| *leaders += 1);
        }
        let mut zones: BTreeMap<&String, Vec<u64>> = BTreeMap::new();
        for (id, (replicas, _)) in &counts {
            let zone = &self.cluster_state.nodes[id].labels["zone"];
            zones.entry(zone).or_default().push(*replicas);
        }
        let replicas = zones.into_values().map(|zone| excess(&zone));
        let leaders: Vec<u64> = counts.values().map(|(_, leaders)| *leaders).collect();
        (replicas.fold(0.0, f64::max), excess(&leaders))
    }

    fn write(&self, path: &str) {
        let mut csv = "minute,repairs,moves,transfers,replicas,leaders,event\n".to_owned();
        for (at, minute) in &self.minutes {
            let Minute {
                repairs,
                moves,
                transfers,
                event,
                ..
            } = minute;
            let replicas = minute.replicas;
            let leaders = minute.leaders;
            let _ = writeln!(
                csv,
                "{at},{repairs},{moves},{transfers},{replicas:.3},{leaders:.3},{}",
                event.trim_end()
            );
        }
        std::fs::write(path, csv).expect("the file can be written");
    }
}

/// Returns the fraction by which the largest of `counts` exceeds their average.
fn excess(counts: &[u64]) -> f64 {
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    counts.iter().copied().max().unwrap_or_default() as f64 / average - 1.0
}

/// Runs without further events but with noisy measurements, and asserts that the placement becomes correct,
/// balanced and stable.
fn settle(world: &mut World) {
    world.wander = false;
    world.run(world.now + 2 * HOUR);
    let begun: usize = (0..60)
        .map(|_| {
            world.now += MINUTE;
            world.run_round()
        })
        .sum();
    // Allow a few operations, because occasionally one of the hour's 60 noisy load measurements crosses a
    // rebalancing threshold that no earlier one did.
    assert!(begun <= 3, "{begun} operations in an hour without events");
    let found = verdict(&world.cluster_state);
    assert!(
        found.counts().short == 0 && found.spare() > 0,
        "{}",
        found.replicas_text()
    );
    for (id, range) in world.cluster_state.ranges.iter().filter(|(id, _)| **id > 1) {
        let zones = range
            .homes
            .iter()
            .map(|home| &world.cluster_state.nodes[home].labels["zone"]);
        assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3, "range {id}: {range:?}");
    }
    let states = world.cluster_state.nodes.values().map(|node| node.state);
    assert!(
        states
            .clone()
            .all(|state| matches!(state, NodeState::Joined | NodeState::Left))
    );
    let (replicas, leaders) = world.imbalance();
    assert!(replicas < 0.1 && leaders < 0.15, "{replicas:.3} {leaders:.3}");
}

/// Returns the highest number of rebalancing moves of one range within any hour. It exceeds
/// `MOVES_OF_A_GROUP_MAX` only if the scheduler failed over.
fn most_moves(world: &World) -> usize {
    let within = |moves: &VecDeque<u64>, at: usize| {
        let hour = moves.iter().skip(at).take_while(|when| **when < moves[at] + HOUR);
        hour.count()
    };
    let moves = world.moved.values();
    let counts = moves.flat_map(|moves| (0..moves.len()).map(|at| within(moves, at)));
    counts.max().unwrap_or_default()
}

#[test]
fn three_thousand_ranges_settle_after_nodes_fail_join_and_leave() {
    let mut world = World::new(10, 3000);
    let events = [
        (10, Event::Loss),
        (30, Event::Arrival),
        (40, Event::Farewell),
        (60, Event::Jump),
        (80, Event::Restart),
    ];
    for (minute, event) in events {
        world.run(minute * MINUTE);
        world.cause(event);
    }
    settle(&mut world);
    assert!(most_moves(&world) <= MOVES_OF_A_GROUP_MAX as usize);
    if let Ok(path) = std::env::var("FLOTILLA_BALANCE_CSV") {
        world.write(&path);
    }
}

#[test]
fn small_clusters_settle_after_any_six_events() {
    for seed in SEEDS {
        let mut world = World::new(seed, 200);
        world.run(20 * MINUTE);
        let mut forgot = 0;
        for _ in 0..6 {
            let event = EVENTS[world.dice.below(EVENTS.len() as u64) as usize];
            forgot += usize::from(matches!(event, Event::Handover));
            world.cause(event);
            let pause = MINUTE * (15 + world.dice.below(30));
            world.run(world.now + pause);
        }
        settle(&mut world);
        let most = most_moves(&world);
        assert!(
            most <= MOVES_OF_A_GROUP_MAX as usize * (1 + forgot),
            "seed {seed}: {most}"
        );
    }
}
