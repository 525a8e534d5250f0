//! Marks a node as drained in the catalog, and waits until the scheduler has emptied it.

use super::CatalogHandle;
use crate::node::Error;
use crate::node::catalog::{CatalogCommand, CatalogReply, META};
use crate::node::deadlines::now;
use crate::node::founding::list;
use crate::node::shared::Shared;
use crate::types::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two looks at a node's remaining replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Shared {
    pub(in crate::node) async fn drain(self: &Arc<Self>, node: NodeId) -> Result<(), Error> {
        let needed = self.placement()?.replicas;
        let began = now();
        let catalog = CatalogHandle::new(self, self.options.timeout);
        self.check_known(node)?;
        let live = self.survey_replicas().await.nodes.into_keys().collect();
        if catalog
            .write(&CatalogCommand::Drain { node, live, needed })
            .await?
            == CatalogReply::Refused
        {
            return Err(Error::Invalid(format!(
                "without {node}, fewer than {needed} nodes would be up to hold the replicas: add a node first"
            )));
        }
        loop {
            // The catalog is read first. A group that it no longer lists as being created is then in the survey.
            let catalog = catalog.all().await?;
            if !catalog.drained.contains(&node) {
                return Err(Error::Invalid(format!("the drain of {node} was cancelled")));
            }
            let survey = self.survey_replicas().await;
            let coming = catalog
                .creating
                .iter()
                .filter(|(_, founders)| founders.contains(&node));
            let hosted = survey.groups.iter().filter(|(_, view)| view.has_member(node));
            let remaining = BTreeSet::from_iter(coming.map(|(id, _)| *id).chain(hosted.map(|(id, _)| *id)));
            let obstacle = match survey.silent.first() {
                _ if !remaining.is_empty() => {
                    let mut down = &survey.down - &catalog.drained;
                    let views = || remaining.iter().filter_map(|id| survey.groups.get(id));
                    down.retain(|other| views().any(|view| view.has_member(*other)));
                    describe_remaining(node, &remaining, &down)
                }
                // That node may have the only other replicas of a group.
                Some(silent) => format!("{silent} has not reported its groups"),
                // No survey can show a group whose replicas are all down.
                None if !survey.nodes.contains_key(&node) && survey.down.len() >= needed => format!(
                    "a group may have all its replicas on {}, which are down: start them, or forget them if their \
                     data is lost",
                    list(&survey.down)
                ),
                None => return Ok(()),
            };
            if now() - began > self.options.timeout {
                return Err(Error::Unavailable(obstacle));
            }
            self.background.after(POLL_INTERVAL).await;
        }
    }

    pub(in crate::node) async fn undrain(self: &Arc<Self>, node: NodeId) -> Result<(), Error> {
        self.placement()?;
        self.check_known(node)?;
        if let Some(rejection) = self.roster.banned(node) {
            return Err(Error::Invalid(rejection.words));
        }
        let catalog = CatalogHandle::new(self, self.options.timeout);
        catalog.write(&CatalogCommand::Undrain(node)).await.map(drop)
    }
}

/// Describes the groups that still have a replica on `node`, and the nodes that are `down` and may delay them.
fn describe_remaining(node: NodeId, groups: &BTreeSet<GroupId>, down: &BTreeSet<NodeId>) -> String {
    let groups = match groups.first() {
        Some(&META) if groups.len() == 1 => "the meta group".to_owned(),
        Some(group) if groups.len() == 1 => group.to_string(),
        _ => format!("{} groups", groups.len()),
    };
    let text = format!("{node} is still a member of {groups}");
    if down.is_empty() {
        return text;
    }
    format!(
        "{text}; a group may wait for the nodes that are down ({}): start or drain them",
        list(down)
    )
}
