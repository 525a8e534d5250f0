//! Predicts the result of the scheduler's work by applying plan after plan, assuming that nothing else
//! changes.

use crate::cluster_state::ClusterState;
use crate::plan::{Blocked, plan};
use crate::planning::change_of;
use flotilla_meta::Planned;
use multiraft_planner::Change;

/// Predicts the scheduler's next operations. Returns up to `most` of them in the order in which they would
/// start, the cluster state after them, and the ranges that remain blocked.
///
/// The operations do not add replicas to ranges that simply have too few, because the leaders of those ranges
/// add them.
pub fn forecast(cluster_state: &ClusterState, most: usize) -> (Vec<Planned>, ClusterState, Vec<Blocked>) {
    let mut then = cluster_state.clone();
    for operation in std::mem::take(&mut then.running) {
        done(&mut then, &operation.planned, false);
    }
    let mut steps = Vec::new();
    loop {
        let next = plan(&then);
        if next.steps.is_empty() || steps.len() >= most {
            return (steps, then, next.blocked);
        }
        let left = most - steps.len();
        for (at, step) in next.steps.into_iter().enumerate().take(left) {
            done(&mut then, &step, at >= next.repairs);
            steps.push(step);
        }
    }
}

/// Updates `cluster_state` as if `step` had completed. `balances` is `true` if the step is not a repair.
fn done(cluster_state: &mut ClusterState, step: &Planned, balances: bool) {
    let Some(range) = cluster_state.ranges.get_mut(&step.group.0) else {
        return;
    };
    let change = change_of(step);
    let comes = change.and_then(Change::comes);
    let goes = change.and_then(Change::goes);
    let leads = change.and_then(Change::leads);
    if let Some(change) = change {
        change.apply(&mut range.homes, &mut range.leader, |id| id);
    }
    range.homes.sort_unstable();
    range.barred.retain(|home| range.homes.contains(home));
    // If a voter is removed without a replacement, a learner is promoted.
    if comes.is_none() && goes.is_some_and(|node| !range.learners.contains(&node)) {
        range.learners.pop();
    }
    range.learners.retain(|home| range.homes.contains(home));
    range.generation += u64::from(leads.is_none());
    range.moves += u32::from(balances && leads.is_none());
}
