//! Creates a group on the nodes that the scheduler chooses.
//!
//! The catalog records the founders before any replica exists, so all attempts use the same list, and the
//! promises of `founding.rs` are not needed. A majority of the founders is therefore enough, and the scheduler
//! completes a creation whose caller has failed.

use super::{CatalogHandle, of_meta_group, unexpected};
use crate::node::Error;
use crate::node::calls::{Attempt, Miss, Request};
use crate::node::catalog::{CatalogCommand, CatalogQuery, CatalogReply, META};
use crate::node::codec::{decode, encode_plain};
use crate::node::deadlines::now;
use crate::node::routing::Pauses;
use crate::node::shared::Shared;
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

impl Shared {
    /// Creates the replicas of `group` unless it exists, and retries until `timeout`.
    pub(in crate::node) async fn create(
        self: &Arc<Self>,
        group: GroupId,
        timeout: Duration,
    ) -> Result<(), Error> {
        self.placement()?;
        self.options.check_group(group).map_err(Error::Invalid)?;
        let catalog = CatalogHandle::new(self, timeout);
        let mut entry = catalog.read(CatalogQuery::Group(group)).await?;
        let began = now();
        let mut pauses = Pauses::new();
        loop {
            let obstacle = match &entry {
                CatalogReply::Confirmed => return Ok(()),
                CatalogReply::Creating(founders) => match self.create_replicas(group, founders).await {
                    Ok(()) => return Ok(()),
                    Err(Miss::Later(why)) => why,
                    // A founder also has a tombstone if the group was created and has moved on since.
                    Err(Miss::Failed(error)) => {
                        let is_confirmed =
                            catalog.read(CatalogQuery::Group(group)).await? == CatalogReply::Confirmed;
                        return if is_confirmed { Ok(()) } else { Err(error) };
                    }
                    Err(other) => format!("{other:?}"),
                },
                CatalogReply::Unused => {
                    let founders = catalog.0.send(Request::Place(group), Bytes::new()).await;
                    let command = CatalogCommand::Create(group, decode(&founders.map_err(of_meta_group)?)?);
                    entry = catalog.write(&command).await?;
                    if entry != CatalogReply::Unused {
                        continue;
                    }
                    "a chosen node is being drained".to_owned()
                }
                CatalogReply::Uncertain => {
                    entry = catalog.read(CatalogQuery::Group(group)).await?;
                    "not all nodes have reported their groups since placement was turned on: start them, or forget \
                     those that are lost"
                        .to_owned()
                }
                other => return Err(unexpected(other)),
            };
            if now() - began > timeout {
                return Err(Error::Unavailable(obstacle));
            }
            pauses.wait(self).await?;
        }
    }

    /// Responds to [`Request::Place`].
    pub(in crate::node) async fn place(&self, group: GroupId) -> Attempt {
        self.leading(META).await?;
        // Placement may be being turned on, one node after the other.
        let placement = self.placement().map_err(|why| Miss::Later(why.to_string()))?;
        let replicas = placement.replicas;
        let mut placer = self.placer.lock();
        let placer = placer.as_mut();
        let placer = placer.ok_or_else(|| Miss::Later("the scheduler is starting".to_owned()))?;
        let too_few = || {
            Miss::Later(format!(
                "too few nodes are up for {replicas} replicas: start more nodes"
            ))
        };
        Ok(encode_plain(&placer.place(group).ok_or_else(too_few)?).into())
    }

    /// Asks the `founders` to create their replicas of `group`, and succeeds if a majority has done so and none has refused. A founder
    /// that is down gets its replica from the leader later.
    ///
    /// A late repetition cannot start a second history. The group has made progress only if a majority of the
    /// founders had replicas, and each of those still has its replica or a tombstone.
    pub(super) async fn create_replicas(&self, group: GroupId, founders: &[NodeId]) -> Result<(), Miss> {
        let request = Request::Bear(group, founders.iter().copied().collect());
        let patience = self.options.raft.election_timeout_max;
        let replies = self.ask_nodes(founders, &request, patience).await;
        let has_replica = |node: &&NodeId| replies.get(*node).is_some_and(Result::is_ok);
        let created: Vec<NodeId> = founders.iter().filter(has_replica).copied().collect();
        let mut obstacle = "most of the chosen nodes do not respond".to_owned();
        for reply in replies.into_values() {
            match reply {
                Err(refusal @ Miss::Failed(Error::Invalid(_))) => return Err(refusal),
                Err(Miss::Later(why) | Miss::Unreachable(why)) => obstacle = why,
                _ => {}
            }
        }
        if created.len() * 2 <= founders.len() {
            return Err(Miss::Later(obstacle));
        }
        self.ask_to_campaign(created[0], group).await;
        Ok(())
    }
}
