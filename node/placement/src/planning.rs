//! The picture as the scheduler reckons with it: what is under way counts as done, and against the limits. Steps are tried and taken here.

use crate::cluster_state::{ClusterState, Health, Node, Range, Rest};
use crate::replica_count::{USUAL_REPLICAS, wanted};
use crate::score::{Crowd, Place, Scale, Weight};
use flotilla_meta::limits::SPREAD_MAX;
use flotilla_meta::{NodeState, OperationKind, Planned, Settings};
use multiraft::{GroupId, NodeId};
use std::collections::BTreeMap;

/// Replicas that may come to a node, and leave it, at a time: each is read, sent and written as a whole.
pub(crate) const COMING_MAX: usize = 4;
pub(crate) const GOING_MAX: usize = 4;
/// So many replicas of ranges that hold no more than this count as one against those limits: their moves are mostly waiting.
pub(crate) const SMALL_PER_REPLICA: usize = 4;
const SMALL_BYTES: u64 = 8 << 20;
/// Replicas that may be on their way in the cluster.
pub(crate) const MOVES_MAX: usize = 32;
/// Leaders that may change at a time.
pub(crate) const TRANSFERS_MAX: usize = 160;

/// A node that has replicas, though the meta group never heard of it.
static UNKNOWN: Node = Node {
    state: NodeState::Left,
    health: Health::Dead,
    unfit: String::new(),
    labels: BTreeMap::new(),
};

/// Nodes and ranges, by their place in these lists.
pub(crate) struct PlanningState<'a> {
    pub(crate) settings: &'a Settings,
    /// In the order of their ids.
    pub(crate) nodes: Vec<Site<'a>>,
    pub(crate) ranges: Vec<Placed<'a>>,
    /// Nodes that may get replicas, by where they are: places are few, nodes are many.
    pub(crate) places: Vec<(Place, Vec<usize>)>,
    /// Nodes that are to stay.
    pub(crate) staying: usize,
    /// Those of them that lack no label.
    fitting: usize,
    /// Replicas on their way.
    pub(crate) moves: usize,
    /// Leaders that change.
    pub(crate) transfers: usize,
}

/// Why a replica cannot stay on a node, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flaw {
    /// The node is lost.
    Dead,
    /// An audit has barred the replica; the node may do well.
    Barred,
    /// It leaves the cluster.
    Leaving,
    /// It lacks a label that is required.
    Misplaced,
}

/// A node, and what it has.
pub(crate) struct Site<'a> {
    pub(crate) id: u64,
    pub(crate) node: &'a Node,
    pub(crate) place: Place,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) is_live: bool,
    /// Replicas may come to it.
    pub(crate) may_take: bool,
    /// It may lead more than it does.
    pub(crate) may_lead: bool,
    pub(crate) replicas: Load,
    pub(crate) leaders: Load,
    /// What the replicas cost that come and go: see [`cost`].
    coming: usize,
    going: usize,
}

/// What a node has of something.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) count: usize,
    pub(crate) weight: Weight,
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

/// A range, and where it will be.
pub(crate) struct Placed<'a> {
    pub(crate) id: u64,
    pub(crate) range: &'a Range,
    pub(crate) homes: Vec<usize>,
    pub(crate) leader: Option<usize>,
    /// An operation is under way, or the last ones failed.
    pub(crate) is_busy: bool,
    /// What each replica weighs.
    pub(crate) replica: Weight,
    /// What it weighs to lead it.
    pub(crate) lead: Weight,
}

impl<'a> PlanningState<'a> {
    pub(crate) fn of(cluster_state: &'a ClusterState) -> PlanningState<'a> {
        let settings = &cluster_state.settings;
        let mut values = BTreeMap::new();
        let nodes = cluster_state.nodes.iter();
        let nodes: Vec<Site<'a>> = nodes
            .map(|(id, node)| Site::of(*id, node, settings, &mut values))
            .collect();
        let mut places: BTreeMap<Place, Vec<usize>> = BTreeMap::new();
        for (at, node) in nodes.iter().enumerate().filter(|(_, node)| node.may_take) {
            places.entry(node.place).or_default().push(at);
        }
        // Where all leave there is nowhere to go, and nothing is given up.
        let staying = match nodes.iter().filter(|site| stays(site.node.state)).count() {
            0 => nodes.len(),
            staying => staying,
        };
        let fits = |node: &Node| node.state == NodeState::Expected || lacks(node, settings).is_none();
        let fitting = nodes
            .iter()
            .filter(|site| stays(site.node.state) && fits(site.node));
        let mut planning = PlanningState {
            fitting: fitting.count(),
            settings,
            nodes,
            ranges: Vec::with_capacity(cluster_state.ranges.len()),
            places: places.into_iter().collect(),
            staying,
            moves: 0,
            transfers: 0,
        };
        let scale = Scale::of(cluster_state.ranges.values(), staying);
        for (id, range) in &cluster_state.ranges {
            let placed = Placed {
                id: *id,
                range,
                homes: range.homes.iter().map(|home| planning.site_of(*home)).collect(),
                leader: range.leader.map(|leader| planning.site_of(leader)),
                is_busy: range.rest == Rest::FromAll,
                replica: scale.replica(range),
                lead: scale.leader(range),
            };
            planning.ranges.push(placed);
            planning.put(planning.ranges.len() - 1);
        }
        for operation in &cluster_state.running {
            planning.begin(&operation.planned);
        }
        planning
    }

    /// The node's place in the list. Ids are counted from 1, so it is nearly always where it is looked for first.
    pub(crate) fn site(&self, id: u64) -> Option<usize> {
        let first = id.wrapping_sub(1) as usize;
        match self.nodes.get(first) {
            Some(node) if node.id == id => Some(first),
            _ => self.nodes.iter().position(|node| node.id == id),
        }
    }

    /// The same, of a node that may be unknown.
    fn site_of(&mut self, id: u64) -> usize {
        self.site(id).unwrap_or_else(|| {
            let nowhere = &mut BTreeMap::new();
            self.nodes.push(Site::of(id, &UNKNOWN, self.settings, nowhere));
            self.nodes.len() - 1
        })
    }

    /// The range's place in the list.
    pub(crate) fn find(&self, range: u64) -> Option<usize> {
        self.ranges.binary_search_by_key(&range, |placed| placed.id).ok()
    }

    /// Reckons with an operation: it is under way, and what it does counts as done.
    pub(crate) fn begin(&mut self, planned: &Planned) {
        let (comes, goes) = planned.kind.changes(planned.node);
        let comes = comes.map(|node| self.site_of(node.0));
        let goes = goes.map(|node| self.site_of(node.0));
        let leads = planned.kind == OperationKind::TransferLeader;
        self.transfers += usize::from(leads);
        self.moves += usize::from(comes.or(goes).is_some());
        if let OperationKind::MergeRange { into } = planned.kind
            && let Some(left) = self.find(into.0)
        {
            self.ranges[left].is_busy = true;
        }
        let at = self.find(planned.group.0);
        let cost = cost(at.map(|at| self.ranges[at].range));
        if let Some(goes) = goes {
            let sender = self.sender(at, goes);
            self.nodes[sender].going += cost;
        }
        if let Some(comes) = comes {
            self.nodes[comes].coming += cost;
        }
        let Some(at) = at else { return };
        let leads = leads.then(|| self.site_of(planned.node.0));
        self.lift(at);
        let placed = &mut self.ranges[at];
        placed.is_busy = true;
        change(&mut placed.homes, &mut placed.leader, (comes, goes), leads);
        self.put(at);
    }

    /// Who has the work when the replica on this node moves: a dead node has none, then the range's leader sends what it knows.
    pub(crate) fn sender(&self, at: Option<usize>, from: usize) -> usize {
        let leader = at.and_then(|at| self.ranges[at].leader);
        match self.nodes[from].is_live {
            true => from,
            false => leader.unwrap_or(from),
        }
    }

    fn put(&mut self, at: usize) {
        let placed = &self.ranges[at];
        for home in &placed.homes {
            self.nodes[*home].replicas.add(placed.replica);
        }
        if let Some(leader) = placed.leader {
            self.nodes[leader].leaders.add(placed.lead);
        }
    }

    fn lift(&mut self, at: usize) {
        let placed = &self.ranges[at];
        for home in &placed.homes {
            self.nodes[*home].replicas.take(placed.replica);
        }
        if let Some(leader) = placed.leader {
            self.nodes[leader].leaders.take(placed.lead);
        }
    }

    /// Replicas that the range should have.
    pub(crate) fn wanted(&self, at: usize) -> usize {
        let group = GroupId(self.ranges[at].id);
        // The meta group's size follows from the nodes that can have it, as its leader counts them. It does not shrink for a wrong label.
        let nodes = match group {
            GroupId::META => self.fitting.max(self.staying.min(USUAL_REPLICAS)),
            _ => self.staying,
        };
        wanted(group, nodes, self.settings.replicas.into())
    }

    pub(crate) fn live(&self, at: usize) -> usize {
        let homes = self.ranges[at].homes.iter();
        homes.filter(|home| self.answers(at, **home)).count()
    }

    /// Whether the range's replica on this node is there.
    pub(crate) fn answers(&self, at: usize, home: usize) -> bool {
        let site = &self.nodes[home];
        site.is_live && !self.ranges[at].range.barred.contains(&site.id)
    }

    /// Whether it votes. One that is on its way will.
    pub(crate) fn votes(&self, at: usize, home: usize) -> bool {
        !self.ranges[at].range.learners.contains(&self.nodes[home].id)
    }

    /// Why it cannot stay.
    pub(crate) fn flaw(&self, at: usize, home: usize) -> Option<Flaw> {
        let site = &self.nodes[home];
        let is_barred = self.ranges[at].range.barred.contains(&site.id);
        site.flaw
            .into_iter()
            .chain(is_barred.then_some(Flaw::Barred))
            .min()
    }

    /// Whether the range may be moved only to balance.
    pub(crate) fn may_balance(&self, at: usize) -> bool {
        let placed = &self.ranges[at];
        !placed.is_busy && placed.range.rest == Rest::None
    }

    /// How many other replicas of the range there would be in a place, if the one on `from` were there instead.
    pub(crate) fn crowd(&self, at: usize, from: usize, place: Place) -> Crowd {
        let mut crowd = 0;
        for home in &self.ranges[at].homes {
            if *home != from {
                crowd += place.alike(self.nodes[*home].place);
            }
        }
        crowd
    }

    /// What nodes have on the average that may have more of it.
    pub(crate) fn average(&self, may: fn(&Site<'_>) -> bool, load: fn(&Site<'_>) -> Load) -> Weight {
        let (mut sum, mut count) = (Weight::default(), 0);
        for node in self.nodes.iter().filter(|node| may(node)) {
            sum += load(node).weight;
            count += 1;
        }
        sum.parts.iter_mut().for_each(|part| *part /= count.max(1));
        sum
    }

    /// A step for a range, as the meta group takes it.
    pub(crate) fn planned(&self, at: usize, kind: OperationKind, node: usize) -> Planned {
        Planned {
            kind,
            group: GroupId(self.ranges[at].id),
            generation: self.ranges[at].range.generation,
            node: NodeId(self.nodes[node].id),
            inputs: String::new(),
            reason: String::new(),
        }
    }
}

/// What it counts against the limits of a node to move a replica of the range. One of unknown size may be large.
pub(crate) fn cost(range: Option<&Range>) -> usize {
    match range.map(|range| range.bytes) {
        Some(1..=SMALL_BYTES) => 1,
        _ => SMALL_PER_REPLICA,
    }
}

impl<'a> Site<'a> {
    /// Another replica may come while those come that do.
    pub(crate) fn can_receive(&self) -> bool {
        self.coming < COMING_MAX * SMALL_PER_REPLICA
    }

    /// Another one may go.
    pub(crate) fn can_send(&self) -> bool {
        self.going < GOING_MAX * SMALL_PER_REPLICA
    }

    fn of(
        id: u64,
        node: &'a Node,
        settings: &'a Settings,
        values: &mut BTreeMap<(usize, &'a str), u16>,
    ) -> Site<'a> {
        let mut place = Place::default();
        for (at, label) in settings.spread.iter().take(SPREAD_MAX).enumerate() {
            if let Some(value) = node.labels.get(label) {
                let next = u16::try_from(values.len() + 1).unwrap_or_default();
                place.set(at, *values.entry((at, value)).or_insert(next));
            }
        }
        let is_ready =
            node.state == NodeState::Joined && node.health == Health::Live && node.unfit.is_empty();
        let flaw = match node.state {
            _ if node.health == Health::Dead => Some(Flaw::Dead),
            state if !stays(state) => Some(Flaw::Leaving),
            // What it will say of itself is not known yet.
            NodeState::Expected => None,
            _ => lacks(node, settings).map(|_| Flaw::Misplaced),
        };
        Site {
            id,
            node,
            place,
            flaw,
            is_live: node.health == Health::Live,
            may_take: is_ready && flaw.is_none(),
            may_lead: is_ready,
            replicas: Load::default(),
            leaders: Load::default(),
            coming: 0,
            going: 0,
        }
    }
}

/// Whether a node in this state keeps its replicas. One that is still expected does: it may be about to start.
fn stays(state: NodeState) -> bool {
    !matches!(state, NodeState::Leaving | NodeState::Left)
}

/// A label that the node must have and has not.
pub(crate) fn lacks<'a>(node: &Node, settings: &'a Settings) -> Option<(&'a String, &'a String)> {
    let mut required = settings.require.iter();
    required.find(|(name, value)| node.labels.get(*name) != Some(value))
}

/// Where replicas are, and who leads, after an operation. A leader whose replica goes is followed by whoever takes its place.
pub(crate) fn change<T: Copy + PartialEq>(
    homes: &mut Vec<T>,
    leader: &mut Option<T>,
    (comes, goes): (Option<T>, Option<T>),
    leads: Option<T>,
) {
    homes.retain(|home| Some(*home) != goes);
    if let Some(comes) = comes.filter(|comes| !homes.contains(comes)) {
        homes.push(comes);
    }
    if leader.is_some() && *leader == goes {
        *leader = comes.or(homes.first().copied());
    }
    *leader = leads.or(*leader);
}
