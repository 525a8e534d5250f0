//! Begins what the plan says, on the node that leads the meta group. It keeps nothing that another leader would need: the next one plans
//! from the same map and the same operations.

use super::gather::Gatherer;
use super::merge::{Cold, count};
use super::picture::Picture;
use super::plan::plan;
use crate::cluster::clocks::wall_clock;
use crate::meta::{
    Command, Ending, Failed, MetaClient, NodeState, Operation, OperationKind, Refused, Settings,
};
use crate::view::View;
use multiraft::{GroupId, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// How often to plan.
const INTERVAL: Duration = Duration::from_secs(1);
/// An operation of which nothing was heard for so long is given up: whoever leads its range tells of it more often.
const STUCK: Duration = Duration::from_secs(600);
/// A range is not balanced again for so long: the last attempt may have failed for a reason that only its leader knows.
const PAUSE: Duration = Duration::from_secs(30);
/// How long it is remembered that a range was moved.
const HOUR: Duration = Duration::from_secs(3600);

/// Plans while this node leads the meta group.
pub(crate) struct Scheduler {
    pub(crate) client: MetaClient,
    pub(crate) gatherer: Arc<Gatherer>,
    pub(crate) view: View,
}

/// Begins what follows from a picture. It asks no clock.
pub struct Planner {
    /// The way to the meta group.
    pub client: MetaClient,
}

/// What was begun to balance, by range.
#[derive(Default)]
pub struct Begun {
    /// When replicas were moved, within the last hour.
    moves: BTreeMap<u64, VecDeque<Instant>>,
    /// When anything was begun.
    last: BTreeMap<u64, Instant>,
    cold: Cold,
}

impl Begun {
    fn forget_old(&mut self, now: Instant) {
        self.moves.retain(|_, times| {
            times.retain(|time| now - *time < HOUR);
            !times.is_empty()
        });
        self.last.retain(|_, time| now - *time < PAUSE);
    }
}

impl Scheduler {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut begun, mut told) = (Begun::default(), String::new());
        let planner = Planner {
            client: self.client.clone(),
        };
        loop {
            interval.tick().await;
            if self.view.leads(GroupId::META).is_none() {
                begun = Begun::default();
                continue;
            }
            match self.gatherer.picture().await {
                Ok(picture) => {
                    if picture.hold != told {
                        told.clone_from(&picture.hold);
                        match &told[..] {
                            "" => tracing::info!("replicas are moved again where that is needed"),
                            why => tracing::info!(why, "no replicas are moved"),
                        }
                    }
                    let now = (Instant::now(), wall_clock());
                    if let Err(why) = planner.go_on(picture, &mut begun, now).await {
                        tracing::debug!(%why, "replicas are moved later");
                    }
                }
                Err(why) => tracing::debug!(%why, "where replicas belong is decided later"),
            }
        }
    }
}

impl Planner {
    /// One round, at this time; `wall` is in milliseconds since 1970.
    pub async fn go_on(
        &self,
        mut picture: Picture,
        begun: &mut Begun,
        (now, wall): (Instant, u64),
    ) -> Result<(), Failed> {
        for operation in picture
            .running
            .iter()
            .filter(|operation| is_stuck(operation, wall))
        {
            let why = format!("nothing was heard of it for {} minutes", STUCK.as_secs() / 60);
            self.client.end(operation.id, Ending::Failed, why).await?;
        }
        self.let_go(&picture).await?;
        begun.forget_old(now);
        for (range, times) in &begun.moves {
            if let Some(range) = picture.ranges.get_mut(range) {
                range.moves = times.len() as u32;
            }
        }
        if picture.settings.ranges == 0 {
            let ranges = u32::try_from(count(&picture)).unwrap_or(u32::MAX);
            let counted = Settings {
                ranges,
                ..picture.settings.clone()
            };
            self.client.order(&Command::Configure(counted)).await?;
        }
        let mut plan = plan(&picture);
        if plan.steps.is_empty() {
            plan.steps.extend(begun.cold.next(&picture, now));
        }
        for (number, planned) in plan.steps.into_iter().enumerate() {
            let (group, kind) = (planned.group, planned.kind);
            let balances = number >= plan.repairs;
            if balances && begun.last.contains_key(&group.0) {
                continue;
            }
            match self.client.begin(planned).await {
                Ok(_) if balances => {
                    begun.last.insert(group.0, now);
                    if let OperationKind::MoveReplica { .. } = kind {
                        begun.moves.entry(group.0).or_default().push_back(now);
                    }
                }
                // The map has changed since, or will: the next look plans anew.
                Ok(_)
                | Err(Failed::Refused(Refused::Busy { .. } | Refused::Stale { .. } | Refused::Unfit(_))) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Nodes that were to leave and have no replica any more have left.
    async fn let_go(&self, picture: &Picture) -> Result<(), Failed> {
        let leaving = picture
            .nodes
            .iter()
            .filter(|(_, node)| node.state == NodeState::Leaving);
        for (id, _) in leaving {
            if is_empty(picture, *id) {
                let why = "all its replicas are on other nodes: it may be switched off".to_owned();
                self.client.set_node(NodeId(*id), NodeState::Left, why).await?;
                tracing::info!(node = id, "a node has left the cluster, and may be switched off");
            }
        }
        Ok(())
    }
}

/// The node has no replica, and none is on its way there.
fn is_empty(picture: &Picture, node: u64) -> bool {
    let mut planned = picture.running.iter().map(|operation| &operation.planned);
    let is_awaited = planned.any(|planned| planned.kind.changes(planned.node).0 == Some(NodeId(node)));
    !is_awaited && !picture.ranges.values().any(|range| range.homes.contains(&node))
}

fn is_stuck(operation: &Operation, wall: u64) -> bool {
    wall.saturating_sub(operation.changed) > STUCK.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, running, with_equal};
    use super::*;

    #[test]
    fn a_node_has_not_left_while_a_replica_is_on_its_way_there() {
        let mut picture = with_equal(cluster(&["a", "b", "c", "d"]), 1);
        assert!(is_empty(&picture, 4) && !is_empty(&picture, 3));
        let from = NodeId(3);
        picture
            .running
            .push(running(OperationKind::MoveReplica { from }, 2, 4));
        assert!(!is_empty(&picture, 4));
    }
}
