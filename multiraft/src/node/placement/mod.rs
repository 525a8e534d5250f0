//! Places groups on nodes, and keeps them there in the wanted number.
//!
//! The meta group stores a [catalog](super::catalog). Its leader runs a scheduler (`scheduler.rs`), which asks all
//! nodes for their replicas (`survey.rs`), passes them to `multiraft_planner`, and carries out the planner's steps
//! with the ordinary membership changes (`steps.rs`).
//!
//! No step is stored. Each makes a complete set of nodes the voters in one joint change, so it is safe even if a
//! new scheduler has begun another one. At worst it leaves a learner, which a later plan promotes or removes.
//!
//! `creating.rs` creates groups, `records.rs` keeps the catalog up to date, and `draining.rs` empties nodes.

mod creating;
mod draining;
mod records;
mod scheduler;
mod steps;
pub(super) mod survey;

use super::Error;
use super::adapter::Adapter;
use super::calls::{Miss, Request};
use super::catalog::{Catalog, CatalogCommand, CatalogQuery, CatalogReply, META};
use super::options::Placement;
use super::routing::Route;
use super::shared::Shared;
use crate::types::GroupId;
use raft_core::ReadPolicy;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failed attempt to found the meta group.
const FOUNDING_PAUSE: Duration = Duration::from_secs(1);

impl Shared {
    /// Founds the meta group if this node is a founder, and schedules while it leads that group. Runs until the
    /// future is dropped.
    pub(super) async fn run_placement(self: &Arc<Self>) {
        if let Some(placement) = &self.placement {
            tokio::join!(self.found_meta_group(placement), scheduler::run(self, placement));
        }
    }

    async fn found_meta_group(self: &Arc<Self>, placement: &Placement) {
        if !placement.founders.contains(&self.id) {
            return;
        }
        loop {
            // A node of 0.1.4 would pass the catalog's commands to the program's machine.
            let error = match self.raise_level().await {
                Ok(()) => match self.found(META, &placement.founders, self.options.timeout).await {
                    Ok(_) | Err(Error::Stopped(_)) => return,
                    Err(Error::Invalid(why)) => {
                        return tracing::warn!(why, "this node does not found the meta group");
                    }
                    Err(error) => error,
                },
                Err(error) => error,
            };
            tracing::warn!(%error, "cannot found the meta group; retrying");
            self.background
                .after(FOUNDING_PAUSE.max(self.options.timeout / 2))
                .await;
        }
    }

    fn placement(&self) -> Result<&Placement, Error> {
        let why = || {
            format!(
                "{} was started without placement: call `Builder::placement`",
                self.id
            )
        };
        self.placement.as_ref().ok_or_else(|| Error::Invalid(why()))
    }

    /// Returns whether the catalog shows that no group has the ID `group`, or `None` if it cannot tell.
    pub(super) async fn is_unused_in_catalog(self: &Arc<Self>, group: GroupId) -> Option<bool> {
        self.placement.as_ref()?;
        let catalog = CatalogHandle::new(self, self.options.raft.election_timeout_max);
        match catalog.read(CatalogQuery::Group(group)).await.ok()? {
            CatalogReply::Unused => Some(true),
            CatalogReply::Creating(_) => Some(false),
            _ => None,
        }
    }

    /// Takes the ID of a group that the program is about to found, so that `create` cannot start another group
    /// with it. Does nothing without placement.
    pub(super) async fn claim(self: &Arc<Self>, group: GroupId) -> Result<(), Miss> {
        if self.placement.is_none() || group == META {
            return Ok(());
        }
        let catalog = CatalogHandle::new(self, self.options.timeout / 2);
        match catalog.write(&CatalogCommand::Claim(vec![group])).await {
            Ok(CatalogReply::Refused) => Err(Miss::Later(format!("placement is creating {group}"))),
            Ok(_) => Ok(()),
            Err(Error::Unavailable(why)) => Err(Miss::Later(why)),
            Err(error) => Err(error.into()),
        }
    }
}

/// The way to the meta group from this node.
struct CatalogHandle(Route);

impl CatalogHandle {
    fn new(shared: &Arc<Shared>, timeout: Duration) -> CatalogHandle {
        CatalogHandle(Route::new(Arc::clone(shared), META).with_timeout(timeout))
    }

    /// Replicates `command`. Every command is safe to repeat, so an unknown outcome is only a reason to retry.
    async fn write(&self, command: &CatalogCommand) -> Result<CatalogReply, Error> {
        let response = self
            .0
            .write_repeatable(Adapter::<Catalog>::command(command)?)
            .await;
        Adapter::<Catalog>::answer(&response.map_err(of_meta_group)?)
    }

    async fn read(&self, query: CatalogQuery) -> Result<CatalogReply, Error> {
        let request = Request::Read(META, ReadPolicy::Confirmed);
        // The route may ask the catalog about a missing group, so this future would otherwise contain itself.
        let response = self
            .0
            .send_boxed(request, Adapter::<Catalog>::query(&query)?)
            .await;
        Adapter::<Catalog>::answer(&response.map_err(of_meta_group)?)
    }

    async fn all(&self) -> Result<Catalog, Error> {
        match self.read(CatalogQuery::All).await? {
            CatalogReply::All(catalog) => Ok(catalog),
            other => Err(unexpected(&other)),
        }
    }
}

/// Names the meta group in a timeout, because the caller has asked for another group.
fn of_meta_group(error: Error) -> Error {
    match error {
        Error::Unavailable(why) => Error::Unavailable(format!("the meta group does not respond: {why}")),
        other => other,
    }
}

fn unexpected(reply: &CatalogReply) -> Error {
    Error::Encoding(format!("the meta group has responded with {reply:?}"))
}
