//! Checks admin requests that add, remove or move a replica, transfer leadership, or merge two ranges.

use super::{
    AdminError, BY_HAND, Change, Decision, ErrorKind, aside, check_view, conflict, is_majority, known,
    obstacle, wanted,
};
use crate::cluster_state::{ClusterState, Node, Range, answers, is_draining, is_up};
use crate::lost;
use crate::tenants::BORDER_REASON;
use crate::words::{counted, named};
use flotilla_meta::limits::MERGED_BYTES_MAX;
use flotilla_meta::{Command, NodeState, OperationKind, Planned};
use multiraft::{GroupId, NodeId};

/// The range that a request refers to, together with the cluster state.
struct TargetRange<'a> {
    cluster_state: &'a ClusterState,
    id: u64,
    range: &'a Range,
}

pub(super) fn weigh(
    cluster_state: &ClusterState,
    id: u64,
    generation: Option<u64>,
    change: Change,
) -> Result<Decision, AdminError> {
    let range = cluster_state.ranges.get(&id).ok_or_else(|| {
        AdminError::new(ErrorKind::NotFound, format!("there is no range {id}"))
            .hint("`flotilla range ls` lists the ranges")
    })?;
    let at = TargetRange {
        cluster_state,
        id,
        range,
    };
    at.check_ready(generation)?;
    match change {
        Change::Add { to } => at.add(to),
        Change::Remove { from } => at.remove(from),
        Change::Move { from, to } => at.move_to(from, to),
        Change::Lead { to } => at.lead(to),
        Change::MergeWith { right } if range.next != Some(right) => Err(conflict(format!(
            "range {right} is no longer the right neighbour of range {id}"
        ))
        .hint("`flotilla range ls` lists the ranges in key order")),
        Change::Merge | Change::MergeWith { .. } => at.merge(),
    }
}

/// Refuses to merge the range `right` into its left neighbour if that would remove a border of a tenant.
///
/// # Errors
///
/// Returns a conflict in that case.
pub fn check_border(cluster_state: &ClusterState, right: u64) -> Result<(), AdminError> {
    if cluster_state.tenants.at_borders.contains(&right) {
        let why = format!("range {right} cannot be merged into its left neighbour: {BORDER_REASON}");
        return Err(conflict(why).hint("`flotilla range ls` shows the tenant of each range"));
    }
    Ok(())
}

impl TargetRange<'_> {
    fn add(&self, to: Option<u64>) -> Result<Decision, AdminError> {
        let id = self.id;
        let wanted = wanted(self.cluster_state, self.id);
        if self.range.homes.len() >= wanted {
            let why = format!("range {id} already has its {}", counted(wanted, "replica"));
            let hint = format!("to move a replica, use `flotilla range move-replica {id} --from NODE`");
            return Err(conflict(why).hint(hint));
        }
        let to = self.target(to, None)?;
        let says = format!("range {id} gets a replica on node {to}");
        Ok(self.plan(OperationKind::AddReplica, to, says))
    }

    fn remove(&self, from: u64) -> Result<Decision, AdminError> {
        self.check_home(from)?;
        let id = self.id;
        let others: Vec<u64> = self
            .range
            .homes
            .iter()
            .copied()
            .filter(|home| *home != from)
            .collect();
        // Replicas on draining nodes do not count towards the remaining majority, because such a node may
        // stop at any time.
        let may_stop = |home: &u64| is_draining(self.cluster_state, *home);
        let up = others.iter().copied();
        let up = up.filter(|home| answers(self.cluster_state, self.range, *home));
        let verdict = crate::redundancy::verdict(self.cluster_state);
        let is_behind = |home: &u64| verdict.range(id).is_some_and(|range| range.is_behind(*home));
        let (behind, up): (Vec<u64>, Vec<u64>) = up.partition(is_behind);
        let (draining, up): (Vec<u64>, Vec<u64>) = up.into_iter().partition(may_stop);
        if !is_majority(up.len(), others.len()) || self.range.voters().eq([from]) {
            let why = format!("range {id} would have no majority without its replica on node {from}");
            let mut absent = self.down();
            absent.extend(draining.iter().map(|home| format!("node {home} is draining")));
            absent.extend(behind.iter().map(|home| format!("node {home} has not caught up")));
            return Err(conflict(why + &aside(&absent)).hint(format!(
                "move the replica instead: `flotilla range move-replica {id} --from {from}`"
            )));
        }
        let wanted = wanted(self.cluster_state, id);
        let then = if others.len() < wanted {
            format!(
                ". It then has {} of {wanted} replicas, and gets a new one automatically",
                others.len()
            )
        } else {
            String::new()
        };
        let says = format!("range {id} loses its replica on node {from}{then}");
        Ok(self.plan(OperationKind::RemoveReplica, from, says))
    }

    fn move_to(&self, from: u64, to: Option<u64>) -> Result<Decision, AdminError> {
        self.check_home(from)?;
        let to = self.target(to, Some(from))?;
        let says = format!(
            "a replica of range {} moves from node {from} to node {to}",
            self.id
        );
        let kind = OperationKind::MoveReplica { from: NodeId(from) };
        Ok(self.plan(kind, to, says))
    }

    fn lead(&self, to: Option<u64>) -> Result<Decision, AdminError> {
        let id = self.id;
        let to = match to {
            Some(to) => {
                self.check_home(to)?;
                self.unfit_to_lead(to).map_or(Ok(to), |why| Err(conflict(why)))?
            }
            None => self.successor()?,
        };
        if self.range.leader == Some(to) {
            return Ok(Decision::already(format!("node {to} leads range {id} already")));
        }
        let says = format!("leadership of range {id} moves to node {to}");
        Ok(self.plan(OperationKind::TransferLeader, to, says))
    }

    fn merge(&self) -> Result<Decision, AdminError> {
        let id = self.id;
        if GroupId(id) == GroupId::META {
            let why = format!("range {id} is the meta group, which holds no keys and cannot be merged");
            return Err(conflict(why).hint("`flotilla range ls` lists the ranges in key order"));
        }
        let cluster_state = self.cluster_state;
        let next = self
            .range
            .next
            .and_then(|next| Some((next, cluster_state.ranges.get(&next)?)));
        let Some((next, range)) = next else {
            let why = format!("range {id} is the last range, or the next one is not known yet");
            return Err(conflict(why).hint("`flotilla range ls` lists the ranges in key order"));
        };
        check_border(cluster_state, next)?;
        let right = TargetRange {
            cluster_state,
            id: next,
            range,
        };
        right.check_ready(None)?;
        if range.bytes > MERGED_BYTES_MAX {
            let holds = range.bytes >> 20;
            let most = MERGED_BYTES_MAX >> 20;
            let why = format!("range {next} holds {holds} MiB, but the limit for a merge is {most} MiB");
            return Err(conflict(why).hint("its keys would be unavailable for too long during the merge"));
        }
        let says = format!("range {next} will be merged into range {id}");
        let into = GroupId(id);
        let node = range.leader.or(self.range.leader).unwrap_or(range.homes[0]);
        Ok(right.plan(OperationKind::MergeRange { into }, node, says))
    }

    fn plan(&self, kind: OperationKind, node: u64, says: String) -> Decision {
        let planned = Planned {
            kind,
            group: GroupId(self.id),
            generation: self.range.generation,
            node: NodeId(node),
            inputs: format!("replicas on {}", named("node", &self.range.homes)),
            reason: BY_HAND.to_owned(),
        };
        Decision::send(Command::Begin(planned), says)
    }

    /// Refuses the request if the range cannot change now, or if it no longer has the `generation` that the
    /// operator specified.
    fn check_ready(&self, generation: Option<u64>) -> Result<(), AdminError> {
        check_view(self.cluster_state)?;
        let id = self.id;
        let now = self.range.generation;
        if let Some(then) = generation.filter(|then| *then != now) {
            let why = format!("range {id} is at generation {now}, not {then}");
            return Err(
                conflict(why).hint(format!("check its current state with `flotilla range show {id}`"))
            );
        }
        let mut running = self.cluster_state.running.iter();
        if let Some(other) = running.find(|other| other.planned.involves(GroupId(id))) {
            let why = format!(
                "operation {} ({}) is under way in range {id}",
                other.id, other.planned.kind
            );
            return Err(conflict(why).hint(format!(
                "wait for it (`flotilla ops wait {}`), or cancel it (`flotilla ops cancel {}`)",
                other.id, other.id
            )));
        }
        let down = self.down();
        let voters = self.range.voters();
        let there = voters
            .clone()
            .filter(|home| answers(self.cluster_state, self.range, *home));
        if is_majority(there.count(), voters.count()) {
            Ok(())
        } else {
            Err(AdminError::new(
                ErrorKind::NotHealthy,
                format!("range {id} has no majority, and cannot change{}", aside(&down)),
            )
            .hint(lost::advice_or(
                self.cluster_state,
                &[id],
                "start those nodes again",
            )))
        }
    }

    fn down(&self) -> Vec<String> {
        let down = self
            .range
            .homes
            .iter()
            .filter(|home| !answers(self.cluster_state, self.range, **home));
        let why = |home: &u64| {
            if is_up(self.cluster_state, *home) {
                format!("the replica on node {home} is quarantined")
            } else {
                format!("node {home} is down")
            }
        };
        down.map(why).collect()
    }

    fn check_home(&self, node: u64) -> Result<(), AdminError> {
        if self.range.homes.contains(&node) {
            return Ok(());
        }
        let why = format!("range {} has no replica on node {node}", self.id);
        Err(conflict(why).hint(format!("it has replicas on {}", named("node", &self.range.homes))))
    }

    /// Returns the target node for a new replica. That is the `named` node if it is eligible, or the best
    /// node if none is named.
    fn target(&self, named: Option<u64>, leaving: Option<u64>) -> Result<u64, AdminError> {
        let id = named.map_or_else(|| self.best(leaving), Ok)?;
        let node = known(self.cluster_state, id)?;
        if let Some(why) = self.unfit_to_host(id, node) {
            return Err(conflict(why).hint("omit the target node to have the best one chosen"));
        }
        self.check_spread(id, node, leaving).map(|()| id)
    }

    /// Refuses node `id` as the target if the range's replicas would then be spread over failure domains less
    /// widely than they are now, and less widely than with another target. The scheduler would undo such a
    /// move.
    fn check_spread(&self, id: u64, node: &Node, leaving: Option<u64>) -> Result<(), AdminError> {
        let cluster_state = self.cluster_state;
        let crowd = self.crowding(node, leaving);
        let old = leaving.and_then(|from| cluster_state.nodes.get(&from));
        if old.is_some_and(|old| crowd <= self.crowding(old, leaving)) {
            return Ok(());
        }
        let can_have = |(other, node): &(&u64, &Node)| {
            if Some(**other) == leaving {
                obstacle(&cluster_state.settings, **other, node).is_none()
                    && !self.range.barred.contains(other)
            } else {
                self.unfit_to_host(**other, node).is_none()
            }
        };
        let others = cluster_state.nodes.iter().filter(can_have);
        let best = others
            .map(|(other, node)| (self.crowding(node, leaving), *other))
            .min();
        let Some((least, other)) = best.filter(|(least, _)| *least < crowd) else {
            return Ok(());
        };
        let mut labels = cluster_state.settings.spread.iter().zip(least.iter().zip(&crowd));
        let (label, _) = labels
            .find(|(_, (least, crowd))| least < crowd)
            .expect("`least` is less than `crowd` for some label");
        let why = format!(
            "node {id} is in the same {label} as another replica of range {}; node {other} would spread the \
             replicas more widely",
            self.id
        );
        Err(conflict(why).hint(format!(
            "choose a node in another {label}, or change the rule (`flotilla balance rules --spread`)"
        )))
    }

    fn unfit_to_host(&self, id: u64, node: &Node) -> Option<String> {
        if self.range.homes.contains(&id) {
            return Some(format!("range {} has a replica on node {id} already", self.id));
        }
        let is_draining = node.state == NodeState::Draining;
        let draining = || is_draining.then(|| format!("node {id} is draining"));
        let full = || {
            node.is_full()
                .then(|| format!("the disk of node {id} is nearly full"))
        };
        obstacle(&self.cluster_state.settings, id, node)
            .or_else(draining)
            .or_else(full)
    }

    /// Returns the best eligible node for a new replica. It prefers a node without faults, then the widest
    /// spread, and then the fewest replicas.
    fn best(&self, leaving: Option<u64>) -> Result<u64, AdminError> {
        let nodes = self.cluster_state.nodes.iter();
        let able = nodes
            .clone()
            .filter(|(id, node)| self.unfit_to_host(**id, node).is_none());
        let best = able.min_by_key(|(id, node)| {
            let ranges = self.cluster_state.ranges.values();
            let replicas = ranges.filter(|range| range.homes.contains(id)).count();
            (
                !node.unfit.is_empty(),
                self.crowding(node, leaving),
                replicas,
                **id,
            )
        });
        best.map(|(id, _)| *id).ok_or_else(|| {
            let others =
                nodes.filter(|(id, node)| !self.range.homes.contains(id) && node.state != NodeState::Left);
            let why: Vec<String> = others
                .filter_map(|(id, node)| self.unfit_to_host(*id, node))
                .collect();
            conflict(format!(
                "no other node can have a replica of range {}{}",
                self.id,
                aside(&why)
            ))
            .hint("add a node first (`flotilla start --join`)")
        })
    }

    /// Returns, for each label across which replicas are spread, how many of the range's replicas are on
    /// nodes with the same value as `node`. The replica on `leaving` is not counted.
    fn crowding(&self, node: &Node, leaving: Option<u64>) -> Vec<usize> {
        let homes = self.range.homes.iter().filter(|home| Some(**home) != leaving);
        let homes: Vec<&Node> = homes
            .filter_map(|home| self.cluster_state.nodes.get(home))
            .collect();
        let shared = |label: &String| {
            let value = node.labels.get(label);
            homes
                .iter()
                .filter(|home| value.is_some() && home.labels.get(label) == value)
                .count()
        };
        self.cluster_state.settings.spread.iter().map(shared).collect()
    }

    /// Returns the best target for a leadership transfer, which is the eligible follower whose node leads the
    /// fewest ranges.
    fn successor(&self) -> Result<u64, AdminError> {
        let homes = self.range.homes.iter().copied();
        let others: Vec<u64> = homes.filter(|home| self.range.leader != Some(*home)).collect();
        let able = others.iter().filter(|home| self.unfit_to_lead(**home).is_none());
        let leads = |home: u64| {
            let ranges = self.cluster_state.ranges.values();
            ranges.filter(|range| range.leader == Some(home)).count()
        };
        able.copied()
            .min_by_key(|home| (leads(*home), *home))
            .ok_or_else(|| {
                let why: Vec<String> = others
                    .iter()
                    .filter_map(|home| self.unfit_to_lead(*home))
                    .collect();
                conflict(format!("no other node can lead range {}{}", self.id, aside(&why)))
            })
    }

    fn unfit_to_lead(&self, id: u64) -> Option<String> {
        let node = self.cluster_state.nodes.get(&id)?;
        match node.state {
            _ if !is_up(self.cluster_state, id) => Some(format!("node {id} is down")),
            _ if self.range.learners.contains(&id) => Some(format!("the replica on node {id} is a learner")),
            _ if self.range.barred.contains(&id) => Some(format!("the replica on node {id} is quarantined")),
            NodeState::Joined if node.unfit.is_empty() => None,
            NodeState::Joined => Some(format!("node {id} is unfit to lead: {}", node.unfit)),
            state => Some(format!("node {id} is {state}")),
        }
    }
}
