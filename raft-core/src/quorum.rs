//! Pure arithmetic of majorities: what has a majority reached, and has a vote been won. A joint membership needs a majority of
//! each half; old and new voters are never counted together (Raft §6).

use crate::bugs::{self, Bug};
use crate::limits::VOTERS_INLINE;
use crate::membership::{Member, Members};
use crate::types::{Membership, ReplicaId};
use std::collections::BTreeSet;

/// How many of `voters` make a majority.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// How an election stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Enough grants in every half.
    Won,
    /// Some half can no longer reach a majority.
    Lost,
    /// Neither yet.
    Pending,
}

/// The greatest value that a majority of every half has reached. None without voters: nothing is ever agreed.
pub(crate) fn agreed<T: Ord + Copy + Default>(
    members: &Members,
    value: impl Fn(ReplicaId) -> T,
) -> Option<T> {
    if bugs::is_on(Bug::UnionTallied) {
        return agreed_by(members, |member| member.is_incoming || member.is_outgoing, &value);
    }
    let counts = |member: &Member| member.is_incoming || bugs::is_on(Bug::LearnersCounted);
    let incoming = agreed_by(members, counts, &value)?;
    let outgoing = agreed_by(members, |member| member.is_outgoing, &value);
    Some(outgoing.map_or(incoming, |outgoing| incoming.min(outgoing)))
}

fn agreed_by<T: Ord + Copy + Default>(
    members: &Members,
    is_voter: impl Fn(&Member) -> bool,
    value: impl Fn(ReplicaId) -> T,
) -> Option<T> {
    let voters = || members.iter().filter(|member| is_voter(member));
    let count = voters().count();
    if count == 0 {
        return None;
    }
    let mut inline = [T::default(); VOTERS_INLINE];
    let mut heap = Vec::new();
    let values = if count <= VOTERS_INLINE {
        &mut inline[..count]
    } else {
        heap.resize(count, T::default());
        &mut heap[..]
    };
    for (slot, voter) in values.iter_mut().zip(voters()) {
        *slot = value(voter.id);
    }
    if !bugs::is_on(Bug::ProgressUnsorted) {
        values.sort_unstable();
    }
    Some(values[count - majority(count)])
}

/// How an election stands, given each voter's answer if it has one.
pub(crate) fn outcome(membership: &Membership, answer: impl Fn(ReplicaId) -> Option<bool>) -> Outcome {
    let incoming = outcome_of(&membership.voters, &answer);
    if !membership.is_joint() {
        return incoming;
    }
    match (incoming, outcome_of(&membership.outgoing, &answer)) {
        (Outcome::Lost, _) | (_, Outcome::Lost) => Outcome::Lost,
        (Outcome::Won, Outcome::Won) => Outcome::Won,
        _ => Outcome::Pending,
    }
}

fn outcome_of(voters: &BTreeSet<ReplicaId>, answer: impl Fn(ReplicaId) -> Option<bool>) -> Outcome {
    let answers = || voters.iter().map(|voter| answer(*voter));
    let granted = answers().filter(|answer| *answer == Some(true)).count();
    let refused = answers().filter(|answer| *answer == Some(false)).count();
    let needed = majority(voters.len());
    if granted >= needed {
        Outcome::Won
    } else if voters.len() - refused < needed {
        Outcome::Lost
    } else {
        Outcome::Pending
    }
}

/// True when `replica` alone is a majority of every half.
pub(crate) fn is_sole_voter(membership: &Membership, replica: ReplicaId) -> bool {
    let alone = |voters: &BTreeSet<ReplicaId>| voters.len() == 1 && voters.contains(&replica);
    alone(&membership.voters) && (!membership.is_joint() || alone(&membership.outgoing))
}
