//! The scheduler alone in a cluster that does not keep still: hours of it in a second. Operations take time, loads are never measured twice
//! alike, and some jump; nodes die, return, come, are drained and leave, labels change, and so does who plans. In the end all is as the
//! rules want it, and nothing moves any more.
//!
//! With `FLOTILLA_BALANCE_CSV=FILE` the course of the large cluster is written down, and `docs/plots/balance.py` draws it.

use crate::cluster_state::{ClusterState, Health, Node, Range};
use crate::plan::even::MOVES_OF_A_RANGE_MAX;
use crate::plan::{Plan, plan};
use crate::properties::check;
use crate::redundancy::verdict;

use flotilla_meta::{NodeState, Operation, OperationKind, OperationState, Planned};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

const NODES: u64 = 12;
const ZONES: u64 = 3;
const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
/// Between two plans: while something happens, and while nothing does.
const BUSY: u64 = 30;
const CALM: u64 = 5 * MINUTE;
/// Until a silent node counts as lost.
const DEAD_AFTER: u64 = 5 * MINUTE;
const SEEDS: [u64; 6] = [2, 5, 9, 17, 28, 40];

/// Numbers that look random and are the same in every run.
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

/// What happens to a cluster.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A node falls silent for an hour.
    Death,
    /// A node falls silent for good.
    Loss,
    /// A node is drained, stopped, and started again.
    Restart,
    /// A node comes.
    Arrival,
    /// A node leaves for good.
    Farewell,
    /// A node turns out to be in another zone.
    Move,
    /// Another node leads the meta group, and does not know what was moved.
    Handover,
    /// A few ranges take most of the requests.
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
    /// As the scheduler sees it.
    cluster_state: ClusterState,
    /// Requests per second that ranges really take, by id, and whether they become more and fewer.
    requests: Vec<u64>,
    wander: bool,
    /// When operations end, by id.
    ends: BTreeMap<u64, u64>,
    begun: u64,
    /// Since when nodes are silent.
    silent: BTreeMap<u64, u64>,
    /// When which nodes come back.
    later: Vec<(u64, u64)>,
    /// When ranges were moved to balance: what the scheduler knows, and all.
    remembered: BTreeMap<u64, VecDeque<u64>>,
    moved: BTreeMap<u64, VecDeque<u64>>,
    minutes: BTreeMap<u64, Minute>,
}

/// What there was in one minute.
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
    /// As a new cluster begins, with some load.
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

    /// Goes on until then. How many operations began.
    fn run(&mut self, until: u64) -> usize {
        let mut all = 0;
        while self.now < until {
            let begun = self.look();
            all += begun;
            let is_unclear = self.silent.values().any(|since| self.now < since + DEAD_AFTER);
            let is_busy = begun > 0 || !self.cluster_state.running.is_empty() || is_unclear;
            self.now += if is_busy { BUSY } else { CALM };
        }
        all
    }

    /// What the scheduler does once a second. How many operations begin.
    fn look(&mut self) -> usize {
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

    /// It was done, unless the node that was to have something is gone.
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

    /// Nodes are heard or not, and others lead where a leader does not do.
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

    /// Requests as they are measured: up to a fifth more or less than there are.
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
        let (now, count) = (self.now, plan.steps.len());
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

    /// Something happens, to a node that is not the last but one of its zone.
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

    /// By what part the node that has most is above the average: of replicas in its zone, and of ranges that nodes lead.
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
            let (replicas, leaders) = (minute.replicas, minute.leaders);
            let _ = writeln!(
                csv,
                "{at},{repairs},{moves},{transfers},{replicas:.3},{leaders:.3},{}",
                event.trim_end()
            );
        }
        std::fs::write(path, csv).expect("the file can be written");
    }
}

/// By what part the largest is above the average.
fn excess(counts: &[u64]) -> f64 {
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    counts.iter().copied().max().unwrap_or_default() as f64 / average - 1.0
}

/// Nothing happens any more, and loads are measured again and again: all is where it should be, and stays there.
fn settle(world: &mut World) {
    world.wander = false;
    world.run(world.now + 2 * HOUR);
    let begun: usize = (0..60)
        .map(|_| {
            world.now += MINUTE;
            world.look()
        })
        .sum();
    // Now and then one of 60 measurements tells what none before it did.
    assert!(begun <= 3, "{begun} operations in an hour of peace");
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

/// Within any hour, unless the scheduler forgot.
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
fn three_thousand_ranges_settle_whatever_happens_to_their_nodes() {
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
    assert!(most_moves(&world) <= MOVES_OF_A_RANGE_MAX as usize);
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
            most <= MOVES_OF_A_RANGE_MAX as usize * (1 + forgot),
            "seed {seed}: {most}"
        );
    }
}
