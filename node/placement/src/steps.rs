//! What comes next for a range whose replicas change. It follows from the membership alone, so another leader goes on where the last one
//! stopped. Pure.
//!
//! The number of voters stays odd, so learners become voters two at a time: with two nodes, a range has one voter and one
//! learner. Two voters would bear no failure at all.
//!
//! A replica moves in one change of voters: the newcomer, caught up, votes from then on, and the old one does not. So the range never has a
//! voter less than before. A leader whose own replica ends hands over first.

use crate::wanted;
use flotilla_meta::{Ending, OperationKind, Planned};
use multiraft::{GroupId, Index, MemberChange, Membership, NodeId, ReplicaId, Sending, Status};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A newcomer that was not heard for so long is given up, and another one chosen.
pub(crate) const LEARNER_TIMEOUT: Duration = Duration::from_secs(60);

/// What replicas are kept apart by, the first one first: the values of each node that may have some.
pub type Places = BTreeMap<NodeId, Vec<Option<String>>>;

/// What is known of the nodes that may have replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nodes {
    /// Where they are.
    pub places: Places,
    /// Replicas of all ranges; only of nodes that can be reached, and take more.
    pub replicas: BTreeMap<NodeId, usize>,
    /// Their disks are nearly full: they take no snapshot.
    pub full: BTreeSet<NodeId>,
    /// Replicas that a range has, where there are as many nodes.
    pub wanted: usize,
}

/// What is to be done for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// It has what the cluster can give it.
    Nothing,
    /// A change is under way.
    Wait,
    /// There is no node for the replica that it lacks.
    Nobody,
    /// A learner on this node, and why there.
    Add(NodeId, String),
    /// The membership changes, all at once.
    Change(Vec<MemberChange>),
    /// This voter is to lead.
    HandOver(ReplicaId),
    /// The operation is over.
    End(Ending, String),
}

/// What a leader knows of its group.
struct Group<'a> {
    status: &'a Status,
    membership: &'a Membership,
}

impl<'a> Group<'a> {
    fn of(status: &'a Status) -> Group<'a> {
        let membership = &status.membership;
        Group { status, membership }
    }

    fn on(&self, node: NodeId) -> Option<ReplicaId> {
        let mut members = self.membership.nodes.iter();
        members.find(|(_, home)| **home == node).map(|(id, _)| *id)
    }

    fn votes(&self, id: ReplicaId) -> bool {
        self.membership.voters.contains(&id)
    }

    /// It has all that it can have.
    fn follows(&self, id: ReplicaId) -> bool {
        let peer = self.status.peers.iter().find(|peer| peer.id == id);
        id == self.status.id
            || peer.is_some_and(|peer| peer.sending == Sending::Pipeline && peer.matched > Index(0))
    }

    fn is_lost(&self, id: ReplicaId) -> bool {
        let peer = self.status.peers.iter().find(|peer| peer.id == id);
        peer.is_some_and(|peer| peer.silent > LEARNER_TIMEOUT)
    }

    /// It will not catch up.
    fn is_hopeless(&self, id: ReplicaId, nodes: &Nodes) -> bool {
        let is_full = self
            .membership
            .nodes
            .get(&id)
            .is_some_and(|home| nodes.full.contains(home));
        self.is_lost(id) || (is_full && !self.follows(id))
    }

    /// Who leads when this replica does not any more: the one that is nearest to the end of the log.
    fn successor(&self) -> Option<ReplicaId> {
        let voters = self
            .status
            .peers
            .iter()
            .filter(|peer| self.votes(peer.id) && self.follows(peer.id));
        voters.max_by_key(|peer| peer.matched).map(|peer| peer.id)
    }
}

/// What keeps an operation from its first step in a range that has this generation as applied. It was planned from a map that may have been
/// late: a replica that was one too many there may be needed. Later steps follow from the first, which changed the generation itself.
pub fn fence(planned: &Planned, generation: u64, status: &Status) -> Option<Step> {
    let group = Group::of(status);
    let is_member = group.on(planned.node).is_some();
    let is_first = match planned.kind {
        OperationKind::RemoveReplica => is_member && !group.membership.is_joint(),
        OperationKind::AddReplica | OperationKind::MoveReplica { .. } => !is_member,
        _ => false,
    };
    let then = planned.generation;
    match generation.cmp(&then) {
        Ordering::Less if is_first => Some(Step::Wait),
        Ordering::Greater if is_first => {
            let why = format!("it was planned for generation {then}, and the range has {generation} by now");
            Some(Step::End(Ending::Failed, why))
        }
        _ => None,
    }
}

/// What comes next in an operation.
pub fn carry_out(planned: &Planned, status: &Status, nodes: &Nodes) -> Step {
    let group = Group::of(status);
    if group.membership.is_joint() {
        return Step::Wait;
    }
    let done = |why: &str| Step::End(Ending::Done, why.to_owned());
    let failed = |why: &str| Step::End(Ending::Failed, why.to_owned());
    let newcomer = group.on(planned.node);
    match planned.kind {
        OperationKind::AddReplica => match newcomer {
            Some(id) if group.votes(id) => done("it votes"),
            _ => arrive(&group, planned, newcomer).unwrap_or_else(|| {
                match complete(planned.group, status, nodes) {
                    promotion @ Step::Change(_) => promotion,
                    _ => done("added as a learner"),
                }
            }),
        },
        OperationKind::MoveReplica { from } => match (newcomer, group.on(from)) {
            (Some(_), None) => done("it has taken the place of the other one"),
            (None, None) => failed("the replica that was to move is gone"),
            (_, Some(old)) => {
                arrive(&group, planned, newcomer).unwrap_or_else(|| replace(&group, newcomer, old))
            }
        },
        OperationKind::RemoveReplica => match newcomer {
            None => done("it is no member any more"),
            Some(old) => remove(&group, old, nodes),
        },
        OperationKind::TransferLeader => match newcomer {
            Some(id) if id == status.id => done("it leads"),
            Some(_) if !nodes.replicas.contains_key(&planned.node) => {
                failed("its node cannot be reached, or is draining")
            }
            Some(id) if !group.votes(id) => failed("the replica there does not vote"),
            Some(id) if !group.follows(id) => failed("the replica there is behind, or cannot be reached"),
            Some(id) => Step::HandOver(id),
            None => failed("there is no replica any more"),
        },
        OperationKind::SplitRange | OperationKind::MergeRange { .. } => {
            failed("no change of members does this")
        }
    }
}

/// The newcomer comes, and catches up. None: it has.
fn arrive(group: &Group<'_>, planned: &Planned, newcomer: Option<ReplicaId>) -> Option<Step> {
    match newcomer {
        None => Some(Step::Add(planned.node, planned.reason.clone())),
        Some(id) if group.follows(id) => None,
        Some(id) if group.is_lost(id) => {
            let why = format!("node {} was not heard for too long", planned.node.0);
            Some(Step::End(Ending::Failed, why))
        }
        Some(_) => Some(Step::Wait),
    }
}

/// A replica ends. Where the voters are an odd number, a learner takes its place: without one they would bear a failure less.
fn remove(group: &Group<'_>, old: ReplicaId, nodes: &Nodes) -> Step {
    let Membership { voters, learners, .. } = group.membership;
    if !group.votes(old) || learners.is_empty() || voters.len().is_multiple_of(2) {
        return replace(group, None, old);
    }
    match learners
        .iter()
        .find(|id| group.follows(**id) && !group.is_lost(**id))
    {
        Some(learner) => replace(group, Some(*learner), old),
        None if group.is_lost(old) => replace(group, None, old),
        None => match learners.iter().copied().find(|id| group.is_hopeless(*id, nodes)) {
            Some(learner) => Step::Change(vec![MemberChange::Remove(learner)]),
            None => Step::Wait,
        },
    }
}

/// The old replica ends, and the newcomer, if there is one, votes in its place.
fn replace(group: &Group<'_>, newcomer: Option<ReplicaId>, old: ReplicaId) -> Step {
    let learner = newcomer.filter(|id| !group.votes(*id));
    if !group.votes(old) {
        return Step::Change(vec![MemberChange::Remove(old)]);
    }
    let staying = group
        .membership
        .voters
        .iter()
        .filter(|id| **id != old)
        .chain(&learner);
    let lost = staying.clone().filter(|id| group.is_lost(**id)).count();
    if lost > 0 && lost * 2 >= staying.count() {
        let why = "others were not heard for too long, and without this replica there would be no majority";
        return Step::End(Ending::Failed, why.to_owned());
    }
    if old == group.status.id {
        return match (group.successor(), learner) {
            (Some(successor), _) => Step::HandOver(successor),
            (None, Some(learner)) => Step::Change(vec![MemberChange::Promote(learner)]),
            (None, None) => Step::End(
                Ending::Failed,
                "no other replica could lead: it is the only one that votes and has everything".to_owned(),
            ),
        };
    }
    let votes = learner.map(MemberChange::Promote);
    Step::Change(votes.into_iter().chain([MemberChange::Remove(old)]).collect())
}

/// What a group lacks that no operation is under way for, one replica after the other. An even number of voters bears no more failures
/// than one voter less, and one more must answer: the last learner waits for a companion.
pub fn complete(id: GroupId, status: &Status, nodes: &Nodes) -> Step {
    let group = Group::of(status);
    let membership = group.membership;
    if membership.is_joint() {
        return Step::Wait;
    }
    let homes: BTreeSet<NodeId> = membership.nodes.values().copied().collect();
    let learners = membership.learners.iter().copied();
    let (lost, others): (Vec<ReplicaId>, Vec<ReplicaId>) =
        learners.partition(|id| group.is_hopeless(*id, nodes));
    let wanted = wanted(id, nodes.places.len(), nodes.wanted);
    let otherwise = match homes.len() < wanted || !lost.is_empty() {
        true => add(&homes, nodes),
        false => Step::Nothing,
    };
    match (&otherwise, lost.first()) {
        (Step::Add(..), Some(lost)) => return Step::Change(vec![MemberChange::Remove(*lost)]),
        _ if !others.iter().all(|id| group.follows(*id)) => return Step::Wait,
        (Step::Add(..), None) => return otherwise,
        _ => {} // those that are there vote, also if one is missing
    }
    let voters = odd((homes.len() - lost.len()).min(wanted));
    let promoted = others
        .into_iter()
        .take(voters.saturating_sub(membership.voters.len()));
    let promoted: Vec<MemberChange> = promoted.map(MemberChange::Promote).collect();
    match promoted.is_empty() {
        true => otherwise,
        false => Step::Change(promoted),
    }
}

/// The largest odd number up to this one.
fn odd(count: usize) -> usize {
    count - usize::from(count.is_multiple_of(2))
}

/// Of the nodes in reach without a replica of the range: where the fewest of its zone are, then the one that has the fewest.
fn add(homes: &BTreeSet<NodeId>, nodes: &Nodes) -> Step {
    let neighbours = |node: &NodeId| -> Vec<usize> {
        let places = &nodes.places[node];
        let alike = |(at, place): (usize, &Option<String>)| {
            let same = |home: &&NodeId| nodes.places.get(home).is_some_and(|other| other[at] == *place);
            homes.iter().filter(|home| place.is_some() && same(home)).count()
        };
        places.iter().enumerate().map(alike).collect()
    };
    let free = nodes.replicas.iter().filter(|(node, _)| !homes.contains(node));
    let best = free.min_by_key(|&(node, &replicas)| (neighbours(node), replicas, *node));
    let Some((&node, replicas)) = best else {
        return Step::Nobody;
    };
    let near = match (neighbours(&node).first(), nodes.places[&node].first()) {
        (Some(0), Some(Some(place))) => format!("no replica of the range is in `{place}` yet"),
        (Some(near), Some(Some(place))) => format!("`{place}` holds only {near} of the range's replicas"),
        _ => "no node is farther from the other replicas".to_owned(),
    };
    Step::Add(
        node,
        format!("{near}, and node {} has the fewest replicas ({replicas})", node.0),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use multiraft::{EntryId, HardState, PeerStatus, RoleKind};

    fn nodes(zones: &[Option<&str>]) -> Nodes {
        let ids = (1..).map(NodeId);
        let places = ids.zip(zones.iter().map(|zone| vec![zone.map(str::to_owned)]));
        let places: BTreeMap<NodeId, Vec<Option<String>>> = places.collect();
        let replicas = places.keys().map(|&node| (node, 10)).collect();
        Nodes {
            places,
            replicas,
            full: BTreeSet::new(),
            wanted: 3,
        }
    }

    /// Replica n lives on node n.
    fn group(voters: &[u64], learners: &[u64]) -> Status {
        let all = || voters.iter().chain(learners).copied();
        Status {
            id: ReplicaId(1),
            role: RoleKind::Leader,
            hard_state: HardState::default(),
            leader: Some(ReplicaId(1)),
            last: EntryId::ZERO,
            durable: Index(9),
            commit: Index(9),
            applied: Index(9),
            truncated: Index(0),
            membership: Membership {
                voters: voters.iter().copied().map(ReplicaId).collect(),
                learners: learners.iter().copied().map(ReplicaId).collect(),
                nodes: all().map(|id| (ReplicaId(id), NodeId(id))).collect(),
                ..Membership::default()
            },
            peers: all().skip(1).map(peer).collect(),
            since_quorum_contact: Some(Duration::ZERO),
        }
    }

    fn peer(id: u64) -> PeerStatus {
        PeerStatus {
            id: ReplicaId(id),
            matched: Index(9),
            next: Index(10),
            sending: Sending::Pipeline,
            silent: Duration::ZERO,
        }
    }

    fn promoted(ids: &[u64]) -> Step {
        Step::Change(
            ids.iter()
                .map(|id| MemberChange::Promote(ReplicaId(*id)))
                .collect(),
        )
    }

    fn step(voters: &[u64], learners: &[u64], count: usize) -> Step {
        match complete(GroupId(7), &group(voters, learners), &nodes(&vec![None; count])) {
            Step::Add(node, _) => Step::Add(node, String::new()),
            other => other,
        }
    }

    #[test]
    fn a_range_grows_by_learners_that_vote_in_pairs() {
        let added = |node| Step::Add(NodeId(node), String::new());
        assert_eq!(step(&[1], &[], 1), Step::Nothing);
        assert_eq!(step(&[1], &[], 2), added(2));
        assert_eq!(
            step(&[1], &[2], 2),
            Step::Nothing,
            "two voters are worse than one"
        );
        assert_eq!(step(&[1], &[2], 3), added(3));
        assert_eq!(step(&[1], &[2, 3], 3), promoted(&[2, 3]));
        assert_eq!(step(&[1, 2, 3], &[], 3), Step::Nothing);
        assert_eq!(step(&[1, 2, 3], &[], 5), Step::Nothing);
        assert_eq!(step(&[1, 2], &[], 3), added(3), "begun with two");
        assert_eq!(step(&[1, 2], &[3], 3), promoted(&[3]));
    }

    #[test]
    fn the_meta_group_has_five_voters_where_there_are_five_nodes() {
        let step = |voters: &[u64], learners: &[u64], count| {
            complete(
                GroupId::META,
                &group(voters, learners),
                &nodes(&vec![None; count]),
            )
        };
        assert_eq!(step(&[1, 2, 3], &[], 4), Step::Nothing);
        assert!(matches!(step(&[1, 2, 3], &[], 5), Step::Add(NodeId(4), _)));
        assert!(matches!(step(&[1, 2, 3], &[4], 5), Step::Add(NodeId(5), _)));
        assert_eq!(step(&[1, 2, 3], &[4, 5], 5), promoted(&[4, 5]));
        let mut seven = nodes(&[None; 5]);
        seven.wanted = 7;
        assert_eq!(
            complete(GroupId::META, &group(&[1, 2, 3], &[4, 5]), &seven),
            promoted(&[4, 5]),
            "where ranges are to have more replicas than there are nodes"
        );
    }

    #[test]
    fn learners_vote_though_no_node_is_there_for_the_last_replica() {
        let mut nodes = nodes(&[None; 5]);
        nodes.replicas.remove(&NodeId(5));
        let step = |status: &Status| complete(GroupId::META, status, &nodes);
        assert_eq!(step(&group(&[1], &[2, 3, 4])), promoted(&[2, 3]));
        assert_eq!(step(&group(&[1, 2, 3], &[4])), Step::Nobody);
        let mut status = group(&[1], &[2, 3, 4, 5]);
        status.peers[3].silent = LEARNER_TIMEOUT * 2;
        assert_eq!(step(&status), promoted(&[2, 3]));
    }

    #[test]
    fn a_learner_catches_up_first_and_is_given_up_when_it_is_lost_and_another_node_is_there() {
        let mut status = group(&[1], &[2]);
        status.peers[0].sending = Sending::Snapshot;
        let of_three = nodes(&[None; 3]);
        assert_eq!(complete(GroupId(7), &status, &of_three), Step::Wait);
        status.peers[0].silent = LEARNER_TIMEOUT * 2;
        assert_eq!(
            complete(GroupId(7), &status, &of_three),
            Step::Change(vec![MemberChange::Remove(ReplicaId(2))])
        );
        assert_eq!(complete(GroupId(7), &status, &nodes(&[None; 2])), Step::Nobody);
        let mut joint = group(&[1, 2, 3], &[]);
        joint.membership.outgoing = BTreeSet::from([ReplicaId(1)]);
        assert_eq!(complete(GroupId(7), &joint, &of_three), Step::Wait);
    }

    #[test]
    fn another_zone_comes_first_then_the_emptiest_node_in_reach() {
        let mut nodes = nodes(&[Some("a"), Some("a"), Some("b"), Some("b")]);
        let chosen = |nodes: &Nodes| match complete(GroupId(7), &group(&[1], &[]), nodes) {
            Step::Add(node, _) => node.0,
            other => panic!("{other:?}"),
        };
        assert_eq!(chosen(&nodes), 3);
        nodes.replicas.insert(NodeId(4), 3);
        assert_eq!(chosen(&nodes), 4);
        nodes.replicas.remove(&NodeId(4));
        nodes.replicas.remove(&NodeId(3));
        assert_eq!(chosen(&nodes), 2, "no other zone is in reach");
        nodes.replicas.remove(&NodeId(2));
        assert_eq!(complete(GroupId(7), &group(&[1], &[]), &nodes), Step::Nobody);
    }

    fn planned(kind: OperationKind, node: u64) -> Planned {
        Planned {
            kind,
            group: GroupId(7),
            generation: 1,
            node: NodeId(node),
            inputs: String::new(),
            reason: String::new(),
        }
    }

    /// Carries an operation out on a group whose replica 1 leads first, everything taking effect at once. What was done.
    fn played(kind: OperationKind, node: u64, mut status: Status) -> (Vec<String>, Status) {
        let (planned, nodes) = (planned(kind, node), nodes(&[None; 5]));
        let mut story = Vec::new();
        for _ in 0..10 {
            let changes = match carry_out(&planned, &status, &nodes) {
                Step::Add(node, _) => vec![MemberChange::Add(ReplicaId(node.0), node)],
                Step::Change(changes) => changes,
                Step::HandOver(successor) => {
                    story.push(format!("{} leads", successor.0));
                    (status.id, status.leader) = (successor, Some(successor));
                    let others = status.membership.nodes.keys().filter(|id| **id != successor);
                    status.peers = others.map(|id| peer(id.0)).collect();
                    continue;
                }
                Step::End(ending, _) => {
                    story.push(format!("{ending:?}"));
                    return (story, status);
                }
                other => panic!("{other:?} after {story:?}"),
            };
            story.push(format!("{changes:?}"));
            let next = status.membership.changed(&changes).expect("it may be changed so");
            assert!(
                next.voters.contains(&status.id),
                "a leader does not remove itself"
            );
            status.membership = if next.is_joint() { next.left() } else { next };
            let others = status.membership.nodes.keys().filter(|id| **id != status.id);
            status.peers = others.map(|id| peer(id.0)).collect();
        }
        panic!("no end: {story:?}");
    }

    #[test]
    fn a_replica_moves_in_one_change_of_voters() {
        let from = NodeId(3);
        let (story, after) = played(OperationKind::MoveReplica { from }, 4, group(&[1, 2, 3], &[]));
        assert_eq!(
            story,
            [
                "[Add(ReplicaId(4), NodeId(4))]",
                "[Promote(ReplicaId(4)), Remove(ReplicaId(3))]",
                "Done"
            ]
        );
        assert_eq!(after.membership.voters, [1, 2, 4].map(ReplicaId).into());
    }

    #[test]
    fn a_leader_that_is_to_move_hands_over_first() {
        let from = NodeId(1);
        let (story, after) = played(OperationKind::MoveReplica { from }, 4, group(&[1, 2, 3], &[]));
        assert_eq!(story[1], "3 leads");
        assert_eq!(after.membership.voters, [2, 3, 4].map(ReplicaId).into());
        let (story, after) = played(OperationKind::MoveReplica { from }, 4, group(&[1], &[]));
        assert_eq!(
            story[1..],
            [
                "[Promote(ReplicaId(4))]",
                "4 leads",
                "[Remove(ReplicaId(1))]",
                "Done"
            ],
            "where nobody else votes, the newcomer does first"
        );
        assert_eq!(after.membership.voters, [4].map(ReplicaId).into());
    }

    #[test]
    fn what_was_begun_goes_on_wherever_it_stopped() {
        let from = NodeId(3);
        for voters in [&[1, 2, 3][..], &[1, 2, 3, 4], &[1, 2, 4]] {
            let learners = if voters.contains(&4) { &[][..] } else { &[4] };
            let (story, after) = played(OperationKind::MoveReplica { from }, 4, group(voters, learners));
            assert_eq!(
                after.membership.voters,
                [1, 2, 4].map(ReplicaId).into(),
                "{story:?}"
            );
        }
    }

    #[test]
    fn a_replica_is_removed_but_never_the_last_one() {
        let (_, after) = played(OperationKind::RemoveReplica, 1, group(&[1, 2, 3], &[]));
        assert_eq!(after.membership.voters, [2, 3].map(ReplicaId).into());
        let (story, after) = played(OperationKind::RemoveReplica, 1, group(&[1], &[]));
        assert_eq!(
            (&story[..], after.membership.voters.len()),
            (&["Failed".to_owned()][..], 1)
        );
    }

    #[test]
    fn a_live_voter_stays_where_the_others_are_no_majority_any_more() {
        let mut status = group(&[1, 2, 3], &[]);
        status.peers[1].silent = LEARNER_TIMEOUT * 2;
        assert_eq!(
            played(OperationKind::RemoveReplica, 2, status.clone()).0,
            ["Failed"]
        );
        assert_eq!(
            played(OperationKind::RemoveReplica, 3, status).0,
            ["[Remove(ReplicaId(3))]", "Done"]
        );
    }

    #[test]
    fn another_replica_leads_if_it_votes_and_is_not_behind() {
        let transfer = |status| played(OperationKind::TransferLeader, 2, status).0;
        assert_eq!(transfer(group(&[1, 2, 3], &[])), ["2 leads", "Done"]);
        assert_eq!(transfer(group(&[1, 3], &[2])), ["Failed"]);
        let mut behind = group(&[1, 2, 3], &[]);
        behind.peers[0].sending = Sending::Probe;
        assert_eq!(transfer(behind), ["Failed"]);
        assert_eq!(transfer(group(&[1, 3], &[])), ["Failed"]);
    }

    #[test]
    fn a_voter_goes_only_together_with_the_promotion_of_a_learner_that_is_there() {
        let (story, _) = played(OperationKind::RemoveReplica, 3, group(&[1, 2, 3], &[4]));
        assert_eq!(story, ["[Promote(ReplicaId(4)), Remove(ReplicaId(3))]", "Done"]);
        let (removal, mut nodes) = (planned(OperationKind::RemoveReplica, 3), nodes(&[None; 5]));
        let mut empty = group(&[1, 2, 3], &[4]);
        empty.peers[2].sending = Sending::Snapshot;
        assert_eq!(carry_out(&removal, &empty, &nodes), Step::Wait);
        nodes.full.insert(NodeId(4));
        let given_up = Step::Change(vec![MemberChange::Remove(ReplicaId(4))]);
        assert_eq!(carry_out(&removal, &empty, &nodes), given_up);
        assert_eq!(complete(GroupId(7), &empty, &nodes), given_up);
    }

    #[test]
    fn what_was_planned_for_another_generation_does_not_begin() {
        let status = group(&[1, 2, 4], &[]);
        let fenced = |kind, node, generation| fence(&planned(kind, node), generation, &status);
        let moves = OperationKind::MoveReplica { from: NodeId(2) };
        for (kind, node) in [
            (OperationKind::RemoveReplica, 2),
            (OperationKind::AddReplica, 5),
            (moves, 5),
        ] {
            assert_eq!(
                [fenced(kind, node, 0), fenced(kind, node, 1)],
                [Some(Step::Wait), None]
            );
            assert!(matches!(
                fenced(kind, node, 2),
                Some(Step::End(Ending::Failed, _))
            ));
        }
        assert_eq!(fenced(moves, 4, 2), None, "its own step changed it");
        assert_eq!(fenced(OperationKind::RemoveReplica, 3, 2), None);
    }

    #[test]
    fn learners_do_not_wait_for_nodes_that_are_gone() {
        let mut nodes = nodes(&[None; 5]);
        nodes.replicas.retain(|node, _| node.0 <= 3);
        assert_eq!(
            complete(GroupId::META, &group(&[1], &[2, 3]), &nodes),
            promoted(&[2, 3])
        );
    }
}
