//! The planning state, a working copy of the cluster that is updated while a plan is built.
//!
//! Steps in flight and steps that are already in the plan are applied as if they had completed, so later
//! steps see their effect. They also count against the limits on concurrent moves. Nodes and groups are
//! addressed by index, and a parameter named `at` is the index of a group.

use crate::cluster::{Backoff, Fitness, Group, Liveness, Node, NodeState, Rules, USUAL_REPLICAS};
use crate::decision::{Change, Decision, Flaw, Reason, Step};
use crate::score::{Crowd, Place, Scale, Weight, burden};
use std::collections::BTreeMap;

/// The maximum number of replicas that may move to one node at a time. Moves are limited because each replica
/// is read, sent and written in full.
pub const COMING_MAX: usize = 4;
/// The maximum number of replicas that may move away from one node at a time.
pub const GOING_MAX: usize = 4;
/// The number of small replicas (up to `SMALL_BYTES`) that count as one against a node's limits on concurrent
/// moves. Moving a small replica consists mostly of waiting.
pub const SMALL_PER_REPLICA: usize = 4;
const SMALL_BYTES: u64 = 8 << 20;
/// The maximum number of replica moves in flight in the whole cluster.
pub const MOVES_MAX: usize = 32;
/// The maximum number of leadership transfers in flight in the whole cluster.
pub const TRANSFERS_MAX: usize = 160;

/// A callback that receives each decision of a phase, with the state before that decision.
pub type Report<'a> = dyn FnMut(&PlanningState, Decision) + 'a;

/// The nodes and groups as they will be once all running and planned steps have completed. They refer to each
/// other by their index in `nodes` and `groups`.
#[derive(Debug)]
pub struct PlanningState {
    pub(crate) rules: Rules,
    /// The given nodes in ID order, followed by any others that have replicas.
    pub nodes: Vec<Site>,
    /// The number of given nodes.
    known: usize,
    /// The groups in ID order.
    pub groups: Vec<PlannedGroup>,
    /// The nodes that may receive replicas, grouped by failure domain. Searches go through the domains first,
    /// because there are far fewer of them than nodes.
    pub(crate) places: Vec<(Place, Vec<usize>)>,
    /// The number of nodes that stay in the cluster, which are those that are not leaving and have not left.
    /// If no node stays, it is the number of all nodes.
    staying: usize,
    /// The number of nodes that stay in the cluster, and that either have all required labels or have not
    /// joined yet.
    fitting: usize,
    scale: Scale,
    /// The number of replica moves, additions and removals in flight.
    pub(crate) moves: usize,
    /// The number of leadership transfers in flight.
    pub transfers: usize,
}

/// A node with its planned load.
#[derive(Debug)]
pub struct Site {
    /// The node as it was given.
    pub node: Node,
    /// The reason why no replica can stay on the node, if there is one.
    pub flaw: Option<Flaw>,
    /// Whether the node may receive replicas.
    pub may_take: bool,
    /// Whether the node may become the leader of more groups.
    pub may_lead: bool,
    /// The load of the node's replicas.
    pub replicas: Load,
    /// The load of the groups that the node leads.
    pub leaders: Load,
    /// The amounts that the replicas moving to this node (`coming`) and away from it (`going`) count against
    /// its limits on concurrent moves. See [`cost`].
    coming: usize,
    going: usize,
}

/// The replicas on a node, or the groups that it leads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Their number.
    pub count: usize,
    /// Their total weight.
    pub weight: Weight,
}

impl Load {
    fn add(&mut self, weight: Weight) {
        self.count += 1;
        self.weight += weight;
    }

    fn take(&mut self, weight: Weight) {
        self.count -= 1;
        self.weight -= weight;
    }
}

/// A group with the replicas and the leader that it will have after all running and planned steps.
#[derive(Debug)]
pub struct PlannedGroup {
    /// The group's ID.
    pub id: u64,
    /// The nodes that have a replica.
    pub homes: Vec<usize>,
    /// The node that leads the group.
    pub leader: Option<usize>,
    /// Whether the group is excluded from planning, because it has a step in flight or is in backoff.
    pub is_busy: bool,
    /// A replica that must not be moved to rebalance.
    pub pinned_home: Option<usize>,
    /// Whether the leadership must not be transferred to rebalance.
    pub is_leader_pinned: bool,
    /// The load that each replica of the group adds to its node, for balancing replicas.
    pub replica: Weight,
    /// The load that leading the group adds to a node, for balancing leaders.
    pub(crate) lead: Weight,
    learners: Vec<usize>,
    barred: Vec<usize>,
    bytes: u64,
    pub(crate) moves: u32,
    backoff: Backoff,
}

impl PlanningState {
    /// Creates the state of a cluster without steps in flight. A node that has a replica but is not among
    /// `nodes` counts as lost.
    ///
    /// # Panics
    ///
    /// Panics unless `nodes` and `groups` are sorted by their IDs.
    pub fn new<'a>(
        rules: Rules,
        nodes: impl Iterator<Item = Node>,
        groups: impl Iterator<Item = Group<'a>> + Clone,
    ) -> PlanningState {
        let nodes: Vec<Site> = nodes.map(Site::of).collect();
        assert!(
            nodes.is_sorted_by_key(|site| site.node.id),
            "nodes are searched by ID"
        );
        let mut places: BTreeMap<Place, Vec<usize>> = BTreeMap::new();
        for (at, site) in nodes.iter().enumerate().filter(|(_, site)| site.may_take) {
            places.entry(site.node.place).or_default().push(at);
        }
        // A node that has not joined yet stays, because it may be about to start.
        let stays = nodes.iter().filter(|site| site.node.state.stays());
        let fits = |site: &&Site| site.node.state == NodeState::Expected || site.node.has_required_labels;
        // If all nodes are leaving, replicas have nowhere to go. Count all nodes as staying, so that no
        // replica is removed as surplus.
        let staying = match stays.clone().count() {
            0 => nodes.len(),
            staying => staying,
        };
        let mut planning = PlanningState {
            rules,
            fitting: stays.filter(fits).count(),
            known: nodes.len(),
            nodes,
            groups: Vec::with_capacity(groups.size_hint().0),
            places: places.into_iter().collect(),
            staying,
            scale: Scale::of(groups.clone(), staying),
            moves: 0,
            transfers: 0,
        };
        groups.for_each(|group| planning.push(&group));
        planning
    }

    fn push(&mut self, group: &Group<'_>) {
        let is_in_order = self.groups.last().is_none_or(|last| last.id < group.id);
        assert!(is_in_order, "groups are searched by ID");
        let placed = PlannedGroup {
            id: group.id,
            homes: self.sites_of(group.homes),
            leader: group.leader.map(|leader| self.site_of(leader)),
            is_busy: group.backoff == Backoff::All,
            pinned_home: None,
            is_leader_pinned: false,
            replica: self.scale.replica(group),
            lead: self.scale.leader(group),
            learners: self.sites_of(group.learners),
            barred: self.sites_of(group.barred),
            bytes: group.bytes,
            moves: group.moves,
            backoff: group.backoff,
        };
        self.groups.push(placed);
        self.put(self.groups.len() - 1);
    }

    /// Returns the index of the node with this ID.
    pub fn site(&self, id: u64) -> Option<usize> {
        let (known, others) = self.nodes.split_at(self.known);
        let other = || Some(self.known + others.iter().position(|site| site.node.id == id)?);
        known
            .binary_search_by_key(&id, |site| site.node.id)
            .ok()
            .or_else(other)
    }

    /// Returns the index of the node with this ID, and adds a placeholder if the node is unknown.
    fn site_of(&mut self, id: u64) -> usize {
        self.site(id).unwrap_or_else(|| {
            self.nodes.push(Site::of(Node {
                id,
                state: NodeState::Left,
                liveness: Liveness::Lost,
                fitness: Fitness::Fit,
                has_required_labels: true,
                place: Place::default(),
            }));
            self.nodes.len() - 1
        })
    }

    fn sites_of(&mut self, ids: &[u64]) -> Vec<usize> {
        ids.iter().map(|id| self.site_of(*id)).collect()
    }

    /// Returns the index of the group with this ID.
    pub fn find(&self, group: u64) -> Option<usize> {
        self.groups.binary_search_by_key(&group, |placed| placed.id).ok()
    }

    /// Marks the group with this ID as busy, if there is one.
    pub fn exclude(&mut self, group: u64) {
        if let Some(at) = self.find(group) {
            self.groups[at].is_busy = true;
        }
    }

    /// Applies a step as if it had completed, marks its group as busy, and counts it against the limits.
    pub fn begin(&mut self, step: Step) {
        let comes = step.change.comes().map(|node| self.site_of(node));
        let goes = step.change.goes().map(|node| self.site_of(node));
        let leads = step.change.leads().map(|node| self.site_of(node));
        self.transfers += usize::from(leads.is_some());
        self.moves += usize::from(leads.is_none());
        let at = self.find(step.group);
        let cost = cost(at.map_or(0, |at| self.groups[at].bytes));
        if let Some(goes) = goes {
            let sender = self.sender(at, goes);
            self.nodes[sender].going += cost;
        }
        if let Some(comes) = comes {
            self.nodes[comes].coming += cost;
        }
        let Some(at) = at else { return };
        self.lift(at);
        let mut homes = std::mem::take(&mut self.groups[at].homes);
        let mut leader = self.groups[at].leader;
        let site = |id| self.site(id).expect("the step's nodes were added above");
        step.change.apply(&mut homes, &mut leader, site);
        let placed = &mut self.groups[at];
        placed.homes = homes;
        placed.leader = leader;
        placed.is_busy = true;
        self.put(at);
    }

    /// Reports a new step for the group, and then applies it.
    pub(crate) fn decide(&mut self, at: usize, change: Change, reason: Reason, report: &mut Report<'_>) {
        let group = self.groups[at].id;
        let step = Step { group, change };
        report(self, Decision::Begin(step, reason));
        self.begin(step);
    }

    /// Chooses the nodes for a new, empty group, and adds its load to them. Returns their IDs, with the one
    /// that should lead first. The limits on concurrent moves do not apply, because no state has to be sent.
    ///
    /// If too few nodes may take a replica, a majority of the replicas is enough, because the other groups
    /// then run on no more than that either. Returns `None` below that number.
    pub fn place_new_group(&mut self) -> Option<Vec<u64>> {
        let replica = self.scale.replica(&Group::default());
        let lead = self.scale.leader(&Group::default());
        let mut homes = Vec::new();
        for _ in 0..self.rules.replicas {
            let is_free = |node: &usize| self.nodes[*node].may_take && !homes.contains(node);
            let rank = |node: &usize| {
                let site = &self.nodes[*node];
                let crowd = self.crowd_among(homes.iter().copied(), site.node.place);
                (crowd, burden(&site.replicas.weight, &replica))
            };
            let best = (0..self.nodes.len()).filter(is_free).min_by_key(rank);
            homes.extend(best);
        }
        if homes.len() * 2 <= self.rules.replicas {
            return None;
        }
        homes.sort_by_key(|home| {
            let site = &self.nodes[*home];
            (!site.may_lead, burden(&site.leaders.weight, &lead))
        });
        self.nodes[homes[0]].leaders.add(lead);
        for home in &homes {
            self.nodes[*home].replicas.add(replica);
        }
        Some(homes.iter().map(|home| self.nodes[*home].node.id).collect())
    }

    /// Returns the node against whose limit on outgoing moves it counts when the replica on `from` moves.
    /// That is `from` if it is live, and otherwise the group's leader, if there is one.
    pub(crate) fn sender(&self, at: Option<usize>, from: usize) -> usize {
        let leader = at.and_then(|at| self.groups[at].leader);
        if self.nodes[from].is_live() {
            from
        } else {
            leader.unwrap_or(from)
        }
    }

    fn put(&mut self, at: usize) {
        let placed = &self.groups[at];
        for home in &placed.homes {
            self.nodes[*home].replicas.add(placed.replica);
        }
        if let Some(leader) = placed.leader {
            self.nodes[leader].leaders.add(placed.lead);
        }
    }

    fn lift(&mut self, at: usize) {
        let placed = &self.groups[at];
        for home in &placed.homes {
            self.nodes[*home].replicas.take(placed.replica);
        }
        if let Some(leader) = placed.leader {
            self.nodes[leader].leaders.take(placed.lead);
        }
    }

    /// Returns the number of replicas that the group should have.
    pub fn wanted(&self, at: usize) -> usize {
        let group = self.groups[at].id;
        // The meta group's number of replicas depends on the number of nodes that can host it. The server's
        // meta leader uses the same count when it adds replicas. A required label that too few nodes have
        // does not shrink the group below `USUAL_REPLICAS`.
        let nodes = if group == self.rules.meta {
            self.fitting.max(self.staying.min(USUAL_REPLICAS))
        } else {
            self.staying
        };
        self.rules.wanted(group, nodes)
    }

    /// Returns the number of the group's replicas that are available.
    pub fn live(&self, at: usize) -> usize {
        let homes = self.groups[at].homes.iter();
        homes.filter(|home| self.answers(at, **home)).count()
    }

    /// Returns `true` if node `home` is live and its replica of the group is not quarantined.
    pub fn answers(&self, at: usize, home: usize) -> bool {
        self.nodes[home].is_live() && !self.groups[at].barred.contains(&home)
    }

    /// Returns `true` if the group's replica on `home` is a voter. A replica that is still moving there
    /// counts as one.
    pub fn votes(&self, at: usize, home: usize) -> bool {
        !self.groups[at].learners.contains(&home)
    }

    /// Returns `true` if the group's replica on `home` may become its leader.
    pub fn can_lead(&self, at: usize, home: usize) -> bool {
        self.nodes[home].may_lead && self.votes(at, home) && self.answers(at, home)
    }

    /// Returns the most urgent reason why the group's replica on `home` cannot stay there, if there is any.
    pub(crate) fn flaw(&self, at: usize, home: usize) -> Option<Flaw> {
        let barred = self.groups[at].barred.contains(&home).then_some(Flaw::Barred);
        self.nodes[home].flaw.into_iter().chain(barred).min()
    }

    /// Returns `true` if the group may be rebalanced, because it is neither busy nor in backoff.
    pub(crate) fn may_balance(&self, at: usize) -> bool {
        let placed = &self.groups[at];
        !placed.is_busy && placed.backoff == Backoff::None
    }

    /// Returns, for each spread label, how many of the group's replicas are in the failure domain `place`.
    /// The replica on `from` is not counted.
    pub fn crowd(&self, at: usize, from: usize, place: Place) -> Crowd {
        let homes = self.groups[at].homes.iter().copied();
        self.crowd_among(homes.filter(|home| *home != from), place)
    }

    /// Returns, for each spread label, how many of `nodes` are in the failure domain `place`.
    pub(crate) fn crowd_among(&self, nodes: impl Iterator<Item = usize>, place: Place) -> Crowd {
        nodes.map(|node| place.alike(self.nodes[node].node.place)).sum()
    }

    /// Returns the average weight of `load` over the nodes for which `may` holds.
    pub fn average(&self, may: fn(&Site) -> bool, load: fn(&Site) -> Load) -> Weight {
        let mut sum = Weight::default();
        let mut count = 0;
        for node in self.nodes.iter().filter(|node| may(node)) {
            sum += load(node).weight;
            count += 1;
        }
        sum.parts.iter_mut().for_each(|part| *part /= count.max(1));
        sum
    }
}

/// Returns how much moving a replica of this size counts against a node's limits on concurrent moves. A
/// replica of unknown size, which is given as 0, counts as large.
pub fn cost(bytes: u64) -> usize {
    match bytes {
        1..=SMALL_BYTES => 1,
        _ => SMALL_PER_REPLICA,
    }
}

impl Site {
    /// Returns `true` if the node is reachable.
    pub fn is_live(&self) -> bool {
        self.node.liveness == Liveness::Live
    }

    /// Returns `true` if the node is below its limit on incoming replicas.
    pub fn can_receive(&self) -> bool {
        self.coming < COMING_MAX * SMALL_PER_REPLICA
    }

    /// Returns `true` if the node is below its limit on outgoing replicas.
    pub(crate) fn can_send(&self) -> bool {
        self.going < GOING_MAX * SMALL_PER_REPLICA
    }

    fn of(node: Node) -> Site {
        let is_ready = node.state == NodeState::Joined && node.liveness == Liveness::Live;
        let flaw = match node.state {
            _ if node.liveness == Liveness::Lost => Some(Flaw::Dead),
            NodeState::Leaving | NodeState::Left => Some(Flaw::Leaving),
            // A node that has not joined yet does not count as lacking a required label, because its labels
            // are not known.
            NodeState::Expected => None,
            NodeState::Joined | NodeState::Draining => (!node.has_required_labels).then_some(Flaw::Misplaced),
        };
        Site {
            node,
            flaw,
            may_take: is_ready && matches!(node.fitness, Fitness::Fit | Fitness::Slow) && flaw.is_none(),
            may_lead: is_ready && node.fitness == Fitness::Fit,
            replicas: Load::default(),
            leaders: Load::default(),
            coming: 0,
            going: 0,
        }
    }
}
