//! Injects faults into a cluster, heals them, and verifies that they really took effect. The seed decides
//! which nodes a fault hits and how long it lasts.
//!
//! `operator` has the actions of operators, `machine` the faults of clocks and system calls, and `members`
//! the changes of membership. Faults of single links are in `links`, and tests of the product's safety checks
//! in `safety_checks`.

mod links;
mod machine;
mod members;
mod network;
mod operator;
mod safety_checks;

pub(super) use network::Gates;

use super::Plan;
use super::store_work::{StoreWork, WorkCounter};
use super::tuning::tune;
use crate::cluster::{Cluster, Links, Node, Preload};
use crate::proxy::Faults;
use flotilla_history::rng::Rng;
use members::LostNode;
use network::Network;
use std::net::TcpStream;
use std::process::ExitStatus;
use std::time::Duration;

/// The number of cuts in one `Kind::Flicker`.
const FLICKERS: usize = 6;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// kill -9 of one node.
    KillOne,
    /// kill -9 of one node, and again while it recovers.
    KillTwice,
    /// kill -9 of a majority.
    KillMost,
    /// kill -9 of all nodes at once.
    KillAll,
    /// kill -9 of a majority of the meta group's nodes. Some ranges keep serving without the meta group.
    KillMeta,
    /// One node is suspended (SIGSTOP).
    FreezeOne,
    /// A majority is suspended.
    FreezeMost,
    /// One node is cut off from all others.
    Isolate,
    /// Two nodes are cut off from each other, and the others reach both.
    CutPair,
    /// All packets that one node sends are lost.
    Mute,
    /// All packets to one node are lost.
    Deafen,
    /// All packets are delayed.
    Delay,
    /// Packets are lost, duplicated and reordered.
    Loss,
    /// kill -9 of one node while another is cut off.
    KillBesideCut,
    /// One node is suspended behind a cut, and resumes before the cut is healed. It knows nothing of what was
    /// decided in the meantime.
    WakeAlone,
    /// kill -9 of one node while all packets are delayed, so that many requests are half done.
    KillInDelay,
    /// Two nodes are cut apart while all packets are delayed. Half-done requests continue on one, and the
    /// other cannot learn their outcome.
    CutInDelay,
    /// One node after the other is cut off, each just long enough for a new leader to be elected. This
    /// repeatedly leaves a deposed leader running for a moment.
    Flicker,
    /// A planned stop of one node (SIGTERM), and a start with other options.
    StopOne,
    /// A rolling restart with other options. Each node is stopped as soon as the previous one is ready again.
    Roll,
    /// A node's data directory is rolled back to its last planned stop, after the node has run on.
    OldDisk,
    /// A node is started with an empty data directory and no information about the cluster.
    EmptyDisk,
    /// The wall clock of one node, or of all, is set forward or back, and later set right.
    SetClocks,
    /// Sending and receiving packets fails now and then.
    FailSockets,
    /// Accepting connections and opening files fails every other time.
    FailOpens,
    /// One node runs out of file descriptors.
    NoDescriptors,
    /// A node is drained, restarted, and undrained.
    Drain,
    /// kill -9 of one node while replicas move to it and from it.
    KillMoving,
    /// kill -9 of the meta group's leader while replicas move to and from its node.
    KillMovingMeta,
    /// A node and its disk are lost for good, and another node joins in its place.
    LoseDisk,
    /// The packets from one node to one other node are lost.
    CutOneWay,
    /// The links of one node have little bandwidth.
    SlowLinks,
    /// A forwarded write arrives after a later write of the same connection was acknowledged.
    LateForward,
    /// All nodes are asked to drain at the same time.
    DrainAll,
    /// kill -9 of all nodes, and one starts again with a clock that is far ahead.
    WrongClockAtStart,
    /// kill -9 of a node that `node safe-to-stop` has cleared, during or just after another fault.
    SafeStop,
}

impl Kind {
    pub(super) const ALL: [Kind; 36] = [
        Kind::KillOne,
        Kind::KillTwice,
        Kind::KillMost,
        Kind::KillAll,
        Kind::KillMeta,
        Kind::FreezeOne,
        Kind::FreezeMost,
        Kind::Isolate,
        Kind::CutPair,
        Kind::Mute,
        Kind::Deafen,
        Kind::Delay,
        Kind::Loss,
        Kind::KillBesideCut,
        Kind::WakeAlone,
        Kind::KillInDelay,
        Kind::CutInDelay,
        Kind::Flicker,
        Kind::StopOne,
        Kind::Roll,
        Kind::OldDisk,
        Kind::EmptyDisk,
        Kind::SetClocks,
        Kind::FailSockets,
        Kind::FailOpens,
        Kind::NoDescriptors,
        Kind::Drain,
        Kind::KillMoving,
        Kind::KillMovingMeta,
        Kind::LoseDisk,
        Kind::CutOneWay,
        Kind::SlowLinks,
        Kind::LateForward,
        Kind::DrainAll,
        Kind::WrongClockAtStart,
        Kind::SafeStop,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::KillOne => "kill -9 of one",
            Kind::KillTwice => "kill -9 of one, twice",
            Kind::KillMost => "kill -9 of most",
            Kind::KillAll => "kill -9 of all at once",
            Kind::KillMeta => "kill -9 of most of meta",
            Kind::FreezeOne => "SIGSTOP of one",
            Kind::FreezeMost => "SIGSTOP of most",
            Kind::Isolate => "one node cut off",
            Kind::CutPair => "two nodes cut apart",
            Kind::Mute => "one node not heard",
            Kind::Deafen => "one node hears nothing",
            Kind::Delay => "20 to 150 ms late",
            Kind::Loss => "5 to 25 % lost",
            Kind::KillBesideCut => "kill -9 beside a cut",
            Kind::WakeAlone => "SIGSTOP behind a cut",
            Kind::KillInDelay => "kill -9 while all is late",
            Kind::CutInDelay => "a cut while all is late",
            Kind::Flicker => "cuts that come and go",
            Kind::StopOne => "planned stop of one",
            Kind::Roll => "rolling restart",
            Kind::OldDisk => "older disk put back",
            Kind::EmptyDisk => "emptied disk",
            Kind::SetClocks => "wall clocks set",
            Kind::FailSockets => "socket calls fail",
            Kind::FailOpens => "accept and open fail",
            Kind::NoDescriptors => "no descriptors left",
            Kind::Drain => "drain and restart",
            Kind::KillMoving => "kill -9 beside moves",
            Kind::KillMovingMeta => "kill -9 of meta's leader",
            Kind::LoseDisk => "lost disk, another node",
            Kind::CutOneWay => "one link cut one way",
            Kind::SlowLinks => "2 to 10 Mbit/s",
            Kind::LateForward => "late forwarded write",
            Kind::DrainAll => "simultaneous drains",
            Kind::WrongClockAtStart => "wrong clock at a start",
            Kind::SafeStop => "kill -9 when safe to stop",
        }
    }

    /// Returns the kind that has this name in reports.
    pub fn named(name: &str) -> Result<Kind, String> {
        let mut kinds = Kind::ALL.into_iter();
        let names = || Kind::ALL.map(Kind::name).join(", ");
        kinds
            .find(|kind| kind.name() == name)
            .ok_or_else(|| format!("there are: {}", names()))
    }

    /// Returns `true` if the fault needs the preloaded library.
    fn is_preloaded(self) -> bool {
        matches!(
            self,
            Kind::SetClocks | Kind::FailSockets | Kind::FailOpens | Kind::WrongClockAtStart
        )
    }

    /// Returns `true` if the fault counts only when it has affected some packets or calls.
    fn is_met(self) -> bool {
        matches!(
            self,
            Kind::Isolate
                | Kind::CutPair
                | Kind::Mute
                | Kind::Deafen
                | Kind::Delay
                | Kind::Loss
                | Kind::KillBesideCut
                | Kind::WakeAlone
                | Kind::KillInDelay
                | Kind::CutInDelay
                | Kind::Flicker
                | Kind::CutOneWay
                | Kind::SlowLinks
                | Kind::LateForward
        ) || self.is_preloaded()
    }
}

/// The fault injector, with its cluster and its random state.
pub(super) struct Nemesis {
    pub(super) cluster: Cluster,
    network: Network,
    preload: Preload,
    full: Option<machine::DescriptorShortage>,
    guests: Vec<TcpStream>,
    rng: Rng,
    plan: Plan,
    deck: Vec<Kind>,
    /// The number of starts of each node.
    starts: Vec<u64>,
    work: WorkCounter,
    /// The index of a node that runs with an empty disk, and the flag and value that name its peers, which
    /// were removed from its command line.
    emptied: Option<(usize, (&'static str, String))>,
    /// A node that is drained.
    drained: Option<usize>,
    /// A lost node that is being replaced.
    lost: Option<LostNode>,
    /// The highest node ID so far.
    newest: usize,
    /// The keys that the fault `Kind::LateForward` wrote twice. Each must still hold its second value.
    ordered_keys: Vec<String>,
    /// Failures that were found while faults were injected or healed.
    dead: Vec<String>,
}

/// An active fault.
pub(super) struct ActiveFault {
    pub(super) kind: Kind,
    /// The indexes of all nodes, shuffled for this fault. A fault that affects N nodes takes the first N.
    nodes: Vec<usize>,
    /// The number of nodes, counted from the start of `nodes`, that this fault has taken down.
    down: usize,
    frozen: usize,
    harmed_before: u64,
    /// Whether the fault was injected as intended. For example, this is `false` if a signal had no effect.
    struck: bool,
    /// Unused key prefixes in ranges that are known to keep their quorum. Only `Kind::KillMeta` finds some.
    pub(super) serving_prefixes: Vec<String>,
}

impl ActiveFault {
    /// Returns the indexes of the nodes that are down until the fault is healed.
    pub(super) fn down(&self) -> &[usize] {
        &self.nodes[..self.down]
    }
}

impl Nemesis {
    /// Creates the injector for a cluster whose nodes have each been started once.
    pub(super) fn new(
        cluster: Cluster,
        (links, gates): (Links, Gates),
        preload: Preload,
        plan: Plan,
    ) -> Nemesis {
        let rng = Rng::new(plan.seed).fork("nemesis");
        Nemesis {
            plan,
            starts: vec![1; cluster.nodes.len()],
            newest: cluster.nodes.len(),
            cluster,
            network: Network::new(links, gates),
            preload,
            full: None,
            guests: Vec::new(),
            rng,
            deck: Vec::new(),
            work: WorkCounter::default(),
            emptied: None,
            drained: None,
            lost: None,
            ordered_keys: Vec::new(),
            dead: Vec::new(),
        }
    }

    /// Returns the kinds of fault in the plan. Each is injected at least once.
    pub(super) fn kinds(&self) -> Vec<Kind> {
        self.plan.kinds()
    }

    /// Draws the next kind of fault. Every kind occurs once, in random order, before any is repeated.
    pub(super) fn next_kind(&mut self) -> Kind {
        if self.deck.is_empty() {
            self.deck = self.kinds();
        }
        let at = self.rng.index(self.deck.len());
        self.deck.swap_remove(at)
    }

    /// Returns a random duration between `low` and `high`.
    pub(super) fn while_between(&mut self, low: Duration, high: Duration) -> Duration {
        let millis = |time: Duration| u64::try_from(time.as_millis()).expect("short");
        Duration::from_millis(self.rng.between(millis(low), millis(high)))
    }

    /// Injects a fault.
    pub(super) fn inject(&mut self, kind: Kind) -> ActiveFault {
        let mut nodes: Vec<usize> = (0..self.cluster.nodes.len()).collect();
        for at in (1..nodes.len()).rev() {
            nodes.swap(at, self.rng.index(at + 1));
        }
        let majority = nodes.len() / 2 + 1;
        let mut harm = ActiveFault {
            kind,
            down: 0,
            frozen: 0,
            harmed_before: self.network.affected_packets() + self.affected_calls(),
            struck: true,
            serving_prefixes: Vec::new(),
            nodes,
        };
        match kind {
            Kind::KillOne => self.kill(&mut harm, 1),
            Kind::KillTwice => self.kill_twice(&mut harm),
            Kind::KillMost => self.kill(&mut harm, majority),
            Kind::KillAll => self.kill(&mut harm, self.cluster.nodes.len()),
            Kind::KillMeta => self.kill_most_of_meta(&mut harm),
            Kind::FreezeOne => self.freeze(&mut harm, 1),
            Kind::FreezeMost => self.freeze(&mut harm, majority),
            Kind::Isolate => self.cut(&harm, 0, true, true),
            Kind::CutPair | Kind::CutOneWay => self.cut_partly(&mut harm, kind == Kind::CutOneWay),
            Kind::Mute => self.cut(&harm, 0, true, false),
            Kind::Deafen => self.cut(&harm, 0, false, true),
            Kind::Delay => self.delay(),
            Kind::Loss => self.lose(),
            Kind::KillBesideCut => {
                self.cut(&harm, 1, true, true);
                self.kill(&mut harm, 1);
            }
            Kind::WakeAlone => self.wake_alone(&mut harm),
            Kind::KillInDelay => {
                self.delay_a_while();
                self.kill(&mut harm, 1);
            }
            Kind::CutInDelay => {
                self.delay_a_while();
                self.cut_pair(&harm);
            }
            Kind::Flicker => self.flicker(&harm),
            Kind::StopOne => self.stop_one(&mut harm),
            Kind::Roll => self.roll(&harm),
            Kind::OldDisk => self.restore_old_disk(&mut harm),
            Kind::EmptyDisk => self.empty_disk(&harm),
            Kind::SetClocks => self.set_clocks(&harm),
            Kind::FailSockets => self.fail_sockets(&harm),
            Kind::FailOpens => self.fail_opens(&harm),
            Kind::NoDescriptors => self.use_up_descriptors(&harm),
            Kind::Drain => self.drain(&mut harm),
            Kind::KillMoving => self.kill_beside_moves(&mut harm, false),
            Kind::KillMovingMeta => self.kill_beside_moves(&mut harm, true),
            Kind::LoseDisk => self.lose_disk(&mut harm),
            Kind::SlowLinks => self.slow_down(&harm),
            Kind::LateForward => self.delay_forwarded_write(&mut harm),
            Kind::DrainAll => self.drain_all_at_once(&harm),
            Kind::WrongClockAtStart => self.restart_with_wrong_clock(&mut harm),
            Kind::SafeStop => self.stop_when_safe(&mut harm),
        }
        harm
    }

    /// Heals the fault, so that all nodes run and all links work. Returns `true` if the fault had really
    /// taken effect.
    pub(super) fn heal(&mut self, harm: &ActiveFault) -> bool {
        let nodes = &mut self.cluster.nodes;
        let frozen = &harm.nodes[..harm.frozen];
        let stood_still = frozen.iter().all(|at| nodes[*at].is_frozen());
        let there = frozen.iter().filter(|at| nodes[**at].is_running());
        there.for_each(|at| nodes[*at].thaw());
        self.network.heal();
        self.put_right();
        let met = self.network.affected_packets() + self.affected_calls() > harm.harmed_before;
        self.refill_disk();
        harm.down().iter().for_each(|at| self.start(*at));
        self.undrain();
        self.finish_replacement();
        harm.struck && stood_still && (met || !harm.kind.is_met())
    }

    /// Returns the work of all stores so far, except what a process did between the last call and its exit.
    pub(super) fn store_work(&mut self) -> StoreWork {
        self.work.update(&self.cluster.nodes)
    }

    /// Returns the size of the smallest state file among the nodes, in bytes. All nodes must be running.
    pub(super) fn stored(&self) -> u64 {
        let bytes = |node: &Node| node.metric("flotilla_storage_file_bytes") as u64;
        self.cluster.nodes.iter().map(bytes).min().unwrap_or(0)
    }

    /// Returns the failures since the last call, including nodes that exited by themselves.
    pub(super) fn take_exits(&mut self) -> Vec<String> {
        let mut deaths = std::mem::take(&mut self.dead);
        let death = |node: &mut Node| {
            let status = node.ended()?;
            Some(describe_exit(node, status))
        };
        deaths.extend(self.cluster.nodes.iter_mut().filter_map(death));
        deaths
    }

    /// Starts a node with newly drawn options.
    fn start(&mut self, at: usize) {
        let node = &mut self.cluster.nodes[at];
        tune(node, self.plan.seed, self.starts[at]);
        self.starts[at] += 1;
        node.spawn();
    }

    fn kill(&mut self, harm: &mut ActiveFault, count: usize) {
        use std::os::unix::process::ExitStatusExt;
        let nodes = &mut self.cluster.nodes;
        let victims = &harm.nodes[..count];
        victims.iter().for_each(|at| nodes[*at].send_kill());
        for at in victims {
            let status = nodes[*at].wait_for_exit();
            if status.signal() != Some(9) {
                harm.struck = false;
                self.dead.push(describe_exit(&nodes[*at], status));
            }
        }
        harm.down = count;
    }

    fn kill_twice(&mut self, harm: &mut ActiveFault) {
        self.kill(harm, 1);
        self.start(harm.nodes[0]);
        let soon = self.while_between(Duration::from_millis(5), Duration::from_millis(400));
        std::thread::sleep(soon); // pace: Kill the node again at a random point of its recovery.
        self.kill(harm, 1);
    }

    fn freeze(&mut self, harm: &mut ActiveFault, count: usize) {
        harm.nodes[..count]
            .iter()
            .for_each(|at| self.cluster.nodes[*at].freeze());
        harm.frozen = count;
    }

    fn wake_alone(&mut self, harm: &mut ActiveFault) {
        self.cut(harm, 0, true, true);
        self.cluster.nodes[harm.nodes[0]].freeze();
        // The node's suspension may or may not be long enough for the other nodes to elect a leader.
        let meanwhile = self.while_between(Duration::from_millis(200), Duration::from_millis(1_500));
        std::thread::sleep(meanwhile); // pace: Keep the node suspended and cut off for a while.
        let node = &self.cluster.nodes[harm.nodes[0]];
        harm.struck = node.is_frozen();
        if node.is_running() {
            node.thaw();
        }
    }

    /// Cuts a node's outgoing packets, its incoming packets, or both.
    fn cut(&self, harm: &ActiveFault, which: usize, sends: bool, hears: bool) {
        let node = harm.nodes[which];
        for &other in harm.nodes.iter().filter(|other| **other != node) {
            if sends {
                self.network.set(node, other, &Faults::cut());
            }
            if hears {
                self.network.set(other, node, &Faults::cut());
            }
        }
    }

    /// Cuts off one node after the other. The last cut remains until the fault is healed.
    fn flicker(&mut self, harm: &ActiveFault) {
        for turn in 0..FLICKERS {
            let calm = self.while_between(Duration::from_millis(200), Duration::from_millis(400));
            self.network.heal();
            std::thread::sleep(calm); // pace: Give the clients time to find the leaders before the next cut.
            self.cut(harm, turn % harm.nodes.len(), true, true);
            let lasts = self.while_between(Duration::from_millis(600), Duration::from_millis(1_000));
            // pace: Keep the node cut off long enough for the others to elect new leaders.
            std::thread::sleep(lasts);
        }
    }

    fn cut_pair(&self, harm: &ActiveFault) {
        let one = harm.nodes[0];
        let other = harm.nodes[1];
        self.network.set(one, other, &Faults::cut());
        self.network.set(other, one, &Faults::cut());
    }

    fn delay(&mut self) {
        let delay = self.while_between(Duration::from_millis(20), Duration::from_millis(150));
        let jitter = delay / 2;
        self.network.set_all(&Faults {
            delay,
            jitter,
            ..Faults::default()
        });
    }

    /// Delays all packets, and waits until every client has a delayed request in flight.
    fn delay_a_while(&mut self) {
        self.delay();
        let meanwhile = self.while_between(Duration::from_millis(300), Duration::from_millis(800));
        // pace: Keep the delay active until the clients have requests in flight.
        std::thread::sleep(meanwhile);
    }

    fn lose(&mut self) {
        let loss = self.rng.between(5, 25) as f64 / 100.0;
        self.network.set_all(&Faults {
            loss,
            duplicate: 0.05,
            reorder: 0.1,
            ..Faults::default()
        });
    }
}

fn describe_exit(node: &Node, status: ExitStatus) -> String {
    let id = node.id;
    let log = node.log.display();
    format!("node {id} ended by itself: {status}; its log: {log}")
}
