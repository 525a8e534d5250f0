//! Simulates applications that send commands through some nodes, and checks where the leaders go.
//!
//! Each simulated second runs the nodes' meters, the encoding of their reports, and a round of the planner.

use super::{MINUTE, World, node};
use crate::clients::{ClientMeter, ClientReport, CommandCount, PERIOD};
use crate::cluster_state::ClusterState;
use crate::compose::add_usage;
use crate::explain::explain_range;
use crate::plan::Plan;
use crate::planner::{MetaGroup, Planner, PlannerMemory};
use crate::properties::check;
use crate::usage::{AverageUsage, Usage, Used};
use flotilla_meta::{Answer, Command, Failed, NodeState, Planned};
use multiraft::NodeId;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// The IDs of the data ranges before any split. Each of three nodes leads six of them at the start.
const RANGES: RangeInclusive<u64> = 2..=19;
const ALL: usize = 18;

/// A meta group that accepts and records all new operations.
#[derive(Default)]
struct NewOperations(RefCell<Vec<Planned>>);

impl MetaGroup for NewOperations {
    async fn propose(&self, command: &Command) -> Result<Answer, Failed> {
        if let Command::Conditional { request, .. } = command
            && let Ok(Command::Begin(planned)) = Command::decode(request)
        {
            self.0.borrow_mut().push(planned);
            return Ok(Answer::Begun(0));
        }
        Ok(Answer::Done)
    }
}

#[derive(Default)]
struct SimulatedGateway {
    counts: BTreeMap<u64, CommandCount>,
    meter: ClientMeter,
    report: ClientReport,
}

/// The facts from which a test chooses the node that receives a command.
struct SimulatedCommand {
    second: u64,
    range: u64,
    /// A random number below 300.
    random: u64,
}

struct Scenario {
    world: World,
    start: Instant,
    gateways: BTreeMap<u64, SimulatedGateway>,
    averages: BTreeMap<u64, AverageUsage>,
    memory: PlannerMemory,
    /// The Redis commands per second of each range.
    rate: u64,
    /// The requests per second that native clients send to the leader of each range.
    native_rate: u64,
    /// The requests per second that a node can serve as a leader.
    capacity: u64,
    /// A node that reports no commands.
    unreported_node: Option<u64>,
    manual: BTreeSet<u64>,
    /// The range from which each new range was split.
    parents: BTreeMap<u64, u64>,
    /// The state from which the last round has planned.
    last_state: ClusterState,
}

impl Scenario {
    fn new() -> Scenario {
        let mut world = World::new(1, *RANGES.end());
        world.cluster_state.nodes.retain(|id, _| *id <= 3);
        for (id, range) in &mut world.cluster_state.ranges {
            range.homes = vec![1, 2, 3];
            range.leader = Some(id % 3 + 1);
            range.bytes = 0;
        }
        Scenario {
            world,
            start: Instant::now(),
            gateways: BTreeMap::new(),
            averages: BTreeMap::new(),
            memory: PlannerMemory::default(),
            rate: 20,
            native_rate: 0,
            capacity: u64::MAX,
            unreported_node: None,
            manual: BTreeSet::new(),
            parents: BTreeMap::new(),
            last_state: ClusterState::default(),
        }
    }

    /// Returns a scenario in which all leaders have followed an application to node 1.
    fn at_first_node() -> Scenario {
        let mut scenario = Scenario::new();
        scenario.run(30, |_| 1);
        assert_eq!(scenario.led_by(1).len(), ALL);
        scenario
    }

    fn data_ranges(&self) -> Vec<u64> {
        RANGES.chain(self.parents.keys().copied()).collect()
    }

    fn led_by(&self, node: u64) -> Vec<u64> {
        let ranges = &self.world.cluster_state.ranges;
        let mut led = self.data_ranges();
        led.retain(|id| ranges[id].leader == Some(node));
        led
    }

    /// Sends each command through the node that `entry` returns. Returns the number of operations that started.
    fn run(&mut self, seconds: u64, entry: impl Fn(SimulatedCommand) -> u64) -> usize {
        let mut begun = 0;
        for _ in 0..seconds {
            for range in self.data_ranges() {
                for _ in 0..self.rate {
                    let second = self.world.now;
                    let random = self.world.dice.below(300);
                    let node = entry(SimulatedCommand {
                        second,
                        range,
                        random,
                    });
                    let gateway = self.gateways.entry(node).or_default();
                    let count = gateway.counts.entry(range).or_default();
                    count.commands += 1;
                    count.variance += 1;
                }
            }
            self.world.now += 1;
            self.world.end_operations();
            self.world.beat();
            begun += self.run_round();
        }
        begun
    }

    fn usage_of(&mut self, node: u64) -> Usage {
        let requests = self.rate + self.native_rate;
        let led = self.led_by(node);
        let gateway = self.gateways.entry(node).or_default();
        // The periods of different nodes end at different times.
        if (self.world.now + node).is_multiple_of(PERIOD.as_secs()) {
            let cpu_load = (led.len() as u64 * requests) as f64 / self.capacity as f64;
            let parent_of = |range: u64| self.parents.get(&range).copied();
            gateway.report = gateway.meter.advance(&gateway.counts, cpu_load, &parent_of);
            gateway.counts.clear();
        }
        let used = |range| Used {
            range,
            requests,
            ..Used::default()
        };
        let usage = Usage {
            led: led.into_iter().map(used).collect(),
            clients: (self.unreported_node != Some(node)).then(|| gateway.report.clone()),
            ..Usage::default()
        };
        Usage::decode(&usage.encode()).expect("a valid report")
    }

    fn run_round(&mut self) -> usize {
        let now = self.start + Duration::from_secs(self.world.now);
        let mut state = self.world.cluster_state.clone();
        let reports = state
            .nodes
            .keys()
            .map(|id| (NodeId(*id), self.usage_of(*id)))
            .collect();
        add_usage(&mut state, &mut self.averages, reports, now);
        state.clients.manual.clone_from(&self.manual);
        let planner = Planner {
            client: NewOperations::default(),
        };
        let result = pin!(planner.run_round(state.clone(), &mut self.memory, now))
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(result, Poll::Ready(Ok(()))));
        let plan = Plan {
            steps: planner.client.0.take(),
            ..Plan::default()
        };
        check(&state, &plan);
        self.last_state = state;
        self.world.begin(plan)
    }

    /// Asserts that the command line's explanation of range 2 has `phrase` in the row of `node`.
    fn assert_explains(&self, node: u64, phrase: &str) {
        let state = ClusterState::decode(&self.last_state.encode()).expect("a valid state");
        let story = explain_range(&state, 2).expect("the range exists");
        let mut rows = story.homes.iter().chain(&story.others);
        assert!(
            rows.any(|row| row.node == node && row.why.contains(phrase)),
            "{story:?}"
        );
    }

    /// Splits `parent` for load, and returns the ID of the new part, which `leader` leads. Both parts then
    /// receive `rate` commands per second.
    fn split(&mut self, parent: u64, leader: u64) -> u64 {
        let id = *RANGES.end() + 1 + self.parents.len() as u64;
        let ranges = &mut self.world.cluster_state.ranges;
        let left = ranges.get_mut(&parent).expect("the range exists");
        left.generation += 1;
        let right = left.clone();
        ranges.insert(id, right);
        self.parents.insert(id, parent);
        self.set_leader(id, leader);
        id
    }

    fn set_leader(&mut self, range: u64, node: u64) {
        let range = self.world.cluster_state.ranges.get_mut(&range);
        range.expect("the range exists").leader = Some(node);
    }
}

#[test]
fn leaders_follow_an_application_within_thirty_seconds_and_stay() {
    let mut scenario = Scenario::at_first_node();
    scenario.assert_explains(1, "100 % of the range's Redis commands, so the leader belongs");
    scenario.run(30, |_| 3);
    assert_eq!(scenario.led_by(3).len(), ALL);
    // The meta group gets a new leader.
    scenario.memory = PlannerMemory::default();
    scenario.averages.clear();
    assert_eq!(scenario.run(3 * MINUTE, |_| 3), 0);
}

#[test]
fn a_recent_transfer_for_balance_does_not_delay_the_leaders() {
    let mut scenario = Scenario::new();
    scenario.run(10, |_| 1);
    RANGES.for_each(|range| scenario.set_leader(range, 2));
    assert!(scenario.run(2, |_| 1) > 0);
    scenario.run(18, |_| 1);
    assert_eq!(scenario.led_by(1).len(), ALL);
}

#[test]
fn two_applications_get_their_own_ranges() {
    let mut scenario = Scenario::new();
    let entry = |command: SimulatedCommand| if command.range < 6 { 1 } else { 2 };
    scenario.run(30, entry);
    assert_eq!(scenario.led_by(1), [2, 3, 4, 5]);
    assert_eq!(scenario.led_by(2).len(), ALL - 4);
    assert_eq!(scenario.run(2 * MINUTE, entry), 0);
}

#[test]
fn commands_through_several_nodes_move_no_leader() {
    for (nodes, rate) in [(3, 20), (2, 20), (2, 1)] {
        let mut scenario = Scenario::new();
        scenario.rate = rate;
        let begun = scenario.run(3 * MINUTE, |command| 1 + command.random % nodes);
        assert_eq!(begun, 0, "{nodes} nodes, {rate} commands per second");
    }
}

#[test]
fn a_client_that_keeps_changing_its_node_moves_no_leader() {
    for nodes in [2, 3] {
        for stay in 1..=10 {
            let begun = Scenario::new().run(MINUTE, |command| 1 + command.second / stay % nodes);
            assert_eq!(begun, 0, "{nodes} nodes, {stay} s at each");
        }
    }
}

#[test]
fn a_small_majority_keeps_a_leader_but_does_not_get_one() {
    let entry = |command: SimulatedCommand| if command.random < 180 { 1 } else { 2 };
    for mut scenario in [Scenario::new(), Scenario::at_first_node()] {
        scenario.rate = 100;
        assert_eq!(scenario.run(MINUTE, entry), 0);
    }
}

#[test]
fn a_leader_stays_while_its_node_shares_the_commands_with_one_other_node() {
    let mut scenario = Scenario::at_first_node();
    scenario.rate = 100;
    for percent in [50, 40, 60, 36] {
        let entry = |command: SimulatedCommand| if command.random < 3 * percent { 1 } else { 2 };
        assert_eq!(scenario.run(30, entry), 0, "{percent} % at the leader");
    }
    scenario.assert_explains(
        1,
        "keeps the leader until another node has a steady share of 70 %",
    );
    scenario.rate = 0;
    assert_eq!(scenario.run(MINUTE, |_| 1), 0, "during a pause");
    // Each leader moves only once, so none passes through node 3.
    scenario.rate = 100;
    let entry = |command: SimulatedCommand| if command.random < 30 { 1 } else { 2 };
    assert_eq!(scenario.run(MINUTE, entry), ALL);
    assert_eq!(scenario.led_by(2).len(), ALL);
}

#[test]
fn leaders_spread_again_if_the_clients_use_all_nodes() {
    let mut scenario = Scenario::at_first_node();
    scenario.run(MINUTE, |command| 1 + command.random % 3);
    assert!(scenario.led_by(1).len() <= ALL / 2);
    // A pause of these clients does not keep the leaders in place either.
    scenario.rate = 0;
    scenario.run(MINUTE, |_| 1);
    RANGES.for_each(|range| scenario.set_leader(range, 1));
    scenario.run(MINUTE, |_| 1);
    assert!(scenario.led_by(1).len() <= ALL / 2);
}

#[test]
fn native_requests_do_not_keep_a_leader_in_place() {
    let mut scenario = Scenario::new();
    scenario.native_rate = 10_000;
    scenario.run(30, |_| 1);
    assert_eq!(scenario.led_by(1).len(), ALL);
}

#[test]
fn leaders_spread_again_only_after_a_long_pause() {
    let mut scenario = Scenario::at_first_node();
    scenario.rate = 0;
    assert_eq!(scenario.run(4 * MINUTE, |_| 1), 0);
    scenario.run(2 * MINUTE, |_| 1);
    assert!(scenario.led_by(1).len() <= ALL / 2);
}

#[test]
fn leaders_do_not_follow_past_a_drain_a_fault_a_rule_a_pause_or_an_unreported_node() {
    let assert_prevents = |phrase: &str, prepare: fn(&mut Scenario)| {
        let mut scenario = Scenario::new();
        prepare(&mut scenario);
        scenario.run(MINUTE, |_| 1);
        assert!(scenario.led_by(1).len() <= ALL / 3, "{phrase}");
        scenario.assert_explains(1, phrase);
    };
    assert_prevents("draining", |scenario| {
        scenario.world.node(1).state = NodeState::Draining
    });
    assert_prevents("unfit", |scenario| {
        scenario.world.node(1).unfit = "its disk is slow".to_owned()
    });
    assert_prevents("paused", |scenario| {
        scenario.world.cluster_state.settings.is_paused = true
    });
    assert_prevents("node 2 does not report", |scenario| {
        scenario.unreported_node = Some(2)
    });
    assert_prevents("breaks a placement rule", |scenario| {
        let label = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        scenario.world.node(2).labels.extend(label.clone());
        scenario.world.node(3).labels.extend(label.clone());
        scenario.world.cluster_state.settings.require = label;
    });
}

#[test]
fn a_saturated_node_shares_its_leaders_until_its_commands_fall() {
    let mut scenario = Scenario::at_first_node();
    scenario.capacity = scenario.rate * ALL as u64;
    scenario.run(2 * MINUTE, |_| 1);
    assert!(scenario.led_by(1).len() <= ALL / 2);
    assert_eq!(scenario.run(3 * MINUTE, |_| 1), 0);
    scenario.assert_explains(1, "saturated");
    scenario.rate /= 4;
    scenario.run(MINUTE, |_| 1);
    assert_eq!(scenario.led_by(1).len(), ALL);
}

#[test]
fn a_leader_that_a_split_has_passed_on_returns_unless_the_origin_is_saturated() {
    for (capacity, returns) in [(u64::MAX, true), (1, false)] {
        let mut scenario = Scenario::at_first_node();
        scenario.capacity = capacity;
        scenario.run(MINUTE, |_| 1);
        let parent = scenario.led_by(1)[0];
        // Choose the less loaded of the other nodes, so that the balancer has no reason to act.
        let other = [2, 3].into_iter().min_by_key(|node| scenario.led_by(*node).len());
        let part = scenario.split(parent, other.expect("there are two nodes"));
        // This is too short for a steady use, unless the part inherits the history of its parent.
        scenario.run(12, |_| 1);
        assert_eq!(scenario.led_by(1).contains(&part), returns);
    }
}

#[test]
fn a_manual_leader_stays_and_a_failing_transfer_backs_off() {
    let mut scenario = Scenario::at_first_node();
    scenario.set_leader(2, 3);
    scenario.manual.insert(2);
    assert_eq!(scenario.run(MINUTE, |_| 1), 0);
    scenario.assert_explains(1, "an operator");
    scenario.manual.clear();
    let mut attempts = 0;
    for _ in 0..MINUTE {
        attempts += scenario.run(1, |_| 1);
        scenario.world.cluster_state.running.clear();
    }
    assert_eq!(attempts, 3);
}

#[test]
fn a_new_node_takes_no_replica_from_an_origin_and_needs_one_to_lead() {
    let mut scenario = Scenario::at_first_node();
    // Node 4 shares a zone with node 1, so it could only get replicas from that node.
    scenario.world.cluster_state.nodes.insert(4, node(4));
    scenario.run(2 * MINUTE, |_| 1);
    assert_eq!(scenario.led_by(1).len(), ALL);
    scenario.world.cluster_state.settings.is_paused = true;
    scenario.run(30, |_| 4);
    scenario.assert_explains(4, "no available voting replica");
}
