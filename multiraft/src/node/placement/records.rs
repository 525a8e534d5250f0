//! Keeps the catalog in line with the groups that a survey has found, and continues the creations whose callers
//! have failed.

use super::CatalogHandle;
use super::survey::ReplicaSurvey;
use crate::node::Error;
use crate::node::calls::{Miss, Trace};
use crate::node::catalog::{Catalog, CatalogCommand};
use crate::node::shared::Shared;
use crate::types::{GroupId, NodeId};
use std::collections::BTreeSet;

/// The maximum number of groups in one command for the catalog.
const GROUPS_MAX: usize = 10_000;

/// The updates that one scheduler has made.
#[derive(Default)]
pub(super) struct Records {
    /// The groups that the catalog is known to have confirmed.
    confirmed: BTreeSet<GroupId>,
    /// The number of updates, by which the unfinished creations take turns.
    updates: usize,
}

impl Records {
    /// Records the groups of `survey`. `catalog` is the state from before that survey.
    pub(super) async fn update(
        &mut self,
        shared: &Shared,
        handle: &CatalogHandle,
        catalog: &Catalog,
        survey: &ReplicaSurvey,
    ) -> Result<(), Error> {
        // A leader was elected by a majority of durable replicas, so no crash can undo the creation.
        let is_led = |group: &GroupId| survey.groups.get(group).is_some_and(|view| view.leader.is_some());
        self.confirmed.retain(|group| survey.groups.contains_key(group));
        let unconfirmed = survey
            .groups
            .keys()
            .filter(|group| !self.confirmed.contains(group));
        let (mut led, unled): (Vec<GroupId>, Vec<GroupId>) = unconfirmed.partition(|group| is_led(group));
        // Only one creation is continued at a time, because each may wait for a silent node.
        let unfinished = Vec::from_iter(catalog.creating.iter().filter(|(group, _)| !is_led(group)));
        self.updates += 1;
        if let Some(at) = self.updates.checked_rem(unfinished.len())
            && let (group, founders) = unfinished[at]
            && !continue_creation(shared, *group, founders).await
        {
            led.push(*group);
        }
        for chunk in led.chunks(GROUPS_MAX) {
            handle.write(&CatalogCommand::Confirm(chunk.to_vec())).await?;
            self.confirmed.extend(chunk);
        }
        if !catalog.is_complete && survey.silent.is_empty() && survey.down.is_empty() {
            for chunk in unled.chunks(GROUPS_MAX) {
                handle.write(&CatalogCommand::Claim(chunk.to_vec())).await?;
            }
            handle.write(&CatalogCommand::Complete).await?;
        }
        Ok(())
    }
}

/// Asks the founders of `group` for their replicas again. Returns `false` if that can never be needed again,
/// because the group has existed or most of its founders are forgotten.
async fn continue_creation(shared: &Shared, group: GroupId, founders: &[NodeId]) -> bool {
    let remaining = founders
        .iter()
        .filter(|node| shared.roster.banned(**node).is_none());
    if remaining.count() * 2 <= founders.len() {
        return false;
    }
    let Err(Miss::Failed(error)) = shared.create_replicas(group, founders).await else {
        return true;
    };
    // A founder also refuses if the program's database fails, so only a tombstone ends the creation.
    tracing::debug!(group = group.0, %error, "a founder refuses a new group");
    let (traces, _) = shared.all_traces(group).await;
    !traces.contains(&Trace::Removed) && !traces.contains(&Trace::Deleted)
}
