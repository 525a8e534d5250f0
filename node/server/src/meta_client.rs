//! A typed, asynchronous client for the meta group.
//!
//! It sends commands and queries through `Service`, which forwards them to the leader, retries them and
//! enforces their deadlines. Callers decide whether and when to send a request.

mod due;
pub mod ids;

pub use due::DueGroups;
pub use ids::Ids;

use crate::requests::ask;
use bytes::Bytes;
use flotilla_meta::answer::{Answer, KnownRange, NodeList, Overview, Placement};
use flotilla_meta::command::{Command, Reported};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::limits::PAGE_ROWS_MAX;
use flotilla_meta::query::Query;
use flotilla_meta::record::{Ending, Member, Operation, Planned, StoredAccess};
use flotilla_meta::{BackupState, Failed};
use flotilla_router::service::{Kind, Service, Target};
use multiraft::{GroupId, NodeId, Outcome};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A client for the meta group. Cheap to clone.
#[derive(Clone)]
pub struct MetaClient {
    service: Arc<dyn Service>,
    timeout: Duration,
}

impl MetaClient {
    /// Creates a client whose requests each time out after `timeout`.
    pub fn new(service: Arc<dyn Service>, timeout: Duration) -> MetaClient {
        MetaClient { service, timeout }
    }

    /// Returns `true` if all nodes support the feature level `level`.
    pub(crate) fn allows(&self, level: u16) -> bool {
        self.service.allows(level)
    }

    /// Joins the cluster, or rejoins it with the same state file.
    pub async fn join(&self, file: u128, member: Member) -> Result<(), Failed> {
        self.done(&Command::Join { file, member }).await
    }

    /// Allocates `count` unused IDs to `node`. If the response is lost, those IDs are never used.
    pub async fn grant(&self, node: NodeId, count: u64) -> Result<Range<u64>, Failed> {
        match self.propose(&Command::Grant { node, count }).await? {
            Answer::Block { first, end } => Ok(first..end),
            other => Err(unexpected(other)),
        }
    }

    /// Reports ranges that this node leads. Returns the IDs of those that were rejected as stale or invalid.
    pub async fn report(&self, node: NodeId, ranges: Vec<Reported>) -> Result<Vec<GroupId>, Failed> {
        match self.propose(&Command::Report { node, ranges }).await? {
            Answer::Reported { refused, .. } => Ok(refused.into_iter().map(GroupId).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the nodes and the meta group's descriptor. Both are omitted if `known_version` is current.
    pub async fn node_list(&self, known_version: u64) -> Result<NodeList, Failed> {
        match self.read(&Query::NodeList { known_version }).await? {
            Answer::NodeList(node_list) => Ok(node_list),
            other => Err(unexpected(other)),
        }
    }

    /// Returns a page of the ranges that end after `from`, and the key at which the next page starts.
    pub async fn ranges(
        &self,
        from: &[u8],
        limit: u32,
    ) -> Result<(Vec<KnownRange>, Option<Vec<u8>>), Failed> {
        let from = from.to_vec();
        match self.read(&Query::Ranges { from, limit }).await? {
            Answer::Ranges { ranges, next } => Ok((ranges, next)),
            other => Err(unexpected(other)),
        }
    }

    /// Passes the range map to `learn`, page by page, while `is_missing` returns `true`. Without this, a node
    /// would learn of ranges that have no local replica only when a client requests their keys.
    pub async fn read_map(
        &self,
        is_missing: impl Fn() -> bool,
        learn: impl Fn(&[RangeDescriptor]),
    ) -> Result<(), Failed> {
        let mut from = Some(Vec::new());
        while let Some(start) = from.take_if(|_| is_missing()) {
            let (ranges, next) = self.ranges(&start, PAGE_ROWS_MAX).await?;
            let ranges: Vec<RangeDescriptor> = ranges.into_iter().map(|known| known.range.0).collect();
            learn(&ranges);
            from = next;
        }
        Ok(())
    }

    /// Returns the whole range map. A map of several pages is not a consistent snapshot.
    pub async fn map(&self) -> Result<Vec<KnownRange>, Failed> {
        let mut map = Vec::new();
        let mut from = Some(Vec::new());
        while let Some(start) = from {
            let (page, next) = self.ranges(&start, PAGE_ROWS_MAX).await?;
            map.extend(page);
            from = next;
        }
        Ok(map)
    }

    /// Refills this node's ID pool if it is running low.
    pub async fn replenish(&self, node: NodeId, ids: &Ids) -> Result<(), Failed> {
        if let Some(count) = ids.shortage() {
            ids.refill(self.grant(node, count).await?);
        }
        Ok(())
    }

    /// Founds the cluster. Does nothing if it is already founded.
    pub async fn bootstrap(&self, command: &Command) -> Result<(), Failed> {
        self.done(command).await
    }

    /// Starts an operation and returns its ID.
    pub async fn begin(&self, planned: Planned) -> Result<u64, Failed> {
        match self.propose(&Command::Begin(planned)).await? {
            Answer::Begun(id) => Ok(id),
            other => Err(unexpected(other)),
        }
    }

    /// Updates the description of an operation's current step.
    pub async fn progress(&self, id: u64, step: String) -> Result<(), Failed> {
        self.done(&Command::Progress { id, step }).await
    }

    /// Finishes an operation with the given result and reason.
    pub async fn end(&self, id: u64, ending: Ending, reason: String) -> Result<(), Failed> {
        self.done(&Command::End { id, ending, reason }).await
    }

    /// Records a completed action as a finished operation, and returns the operation's ID.
    pub async fn record(&self, planned: Planned, step: String) -> Result<u64, Failed> {
        match self.propose(&Command::Record { planned, step }).await? {
            Answer::Begun(id) => Ok(id),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the operations in flight and the most recently finished ones.
    pub async fn operations(&self) -> Result<Vec<Operation>, Failed> {
        match self.read(&Query::Operations).await? {
            Answer::Operations(operations) => Ok(operations),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the stored leadership transfers that an operator has requested.
    pub async fn manual_transfers(&self) -> Result<Vec<Operation>, Failed> {
        match self.read(&Query::ManualTransfers).await? {
            Answer::Operations(transfers) => Ok(transfers),
            other => Err(unexpected(other)),
        }
    }

    /// Returns an overview of the meta group's state, with up to `journal` recent journal entries.
    pub async fn overview(&self, journal: u32) -> Result<Overview, Failed> {
        match self.read(&Query::Overview { journal }).await? {
            Answer::Overview(overview) => Ok(*overview),
            other => Err(unexpected(other)),
        }
    }

    async fn done(&self, command: &Command) -> Result<(), Failed> {
        match self.propose(command).await? {
            Answer::Done => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the running operations and the placement rules.
    pub async fn placement(&self) -> Result<Placement, Failed> {
        match self.read(&Query::Placement).await? {
            Answer::Placement(placement) => Ok(placement),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the end of each announced maintenance in milliseconds since 1970, by node.
    pub async fn maintenance(&self) -> Result<BTreeMap<u64, u64>, Failed> {
        match self.read(&Query::Maintenance).await? {
            Answer::Maintenance(ends) => Ok(ends),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the group's clock as of its last entry, in milliseconds since 1970. While maintenance is announced, the
    /// scheduler adds an entry every second.
    pub async fn clock(&self) -> Result<u64, Failed> {
        match self.read(&Query::Clock).await? {
            Answer::Clock(clock) => Ok(clock),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the last successful backup and the faults of each repository.
    pub async fn backups(&self) -> Result<Vec<BackupState>, Failed> {
        match self.read(&Query::BackupStates).await? {
            Answer::BackupStates(states) => Ok(states),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the version of the table of users, and the table itself if it is newer than `known_version`.
    pub async fn access(&self, known_version: u64) -> Result<StoredAccess, Failed> {
        match self.read(&Query::Access { known_version }).await? {
            Answer::Access(access) => Ok(access),
            other => Err(unexpected(other)),
        }
    }

    /// Replaces the table of users if it has the version `previous`. `edit` and `by` go into the journal.
    pub async fn set_access(
        &self,
        previous: u64,
        access: StoredAccess,
        edit: String,
        by: String,
    ) -> Result<(), Failed> {
        self.done(&Command::SetAccess {
            previous,
            access,
            edit,
            by,
        })
        .await
    }

    /// Returns those of `groups` that were merged away, each paired with the range that absorbed it.
    pub async fn merged(&self, groups: Vec<GroupId>) -> Result<Vec<(GroupId, GroupId)>, Failed> {
        let groups = groups.into_iter().map(|group| group.0).collect();
        match self.read(&Query::Merged { groups }).await? {
            Answer::Merged(merged) => {
                let merged = merged.into_iter();
                Ok(merged
                    .map(|(group, into)| (GroupId(group), GroupId(into)))
                    .collect())
            }
            other => Err(unexpected(other)),
        }
    }

    /// Records that `group` was merged into its neighbour `into`.
    pub async fn end_group(&self, group: GroupId, into: GroupId) -> Result<(), Failed> {
        self.done(&Command::Merged { group, into }).await
    }

    /// Proposes `command`, usually an operator's admin request, and returns the answer without interpreting
    /// it.
    pub async fn propose(&self, command: &Command) -> Result<Answer, Failed> {
        self.ask(Kind::Write, command.encode()).await
    }

    /// Returns a client whose requests time out after `timeout`.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> MetaClient {
        MetaClient::new(self.service.clone(), timeout)
    }

    /// Sends `query`, and returns the answer without interpreting it.
    pub(crate) async fn read(&self, query: &Query) -> Result<Answer, Failed> {
        self.ask(Kind::Read, query.encode()).await
    }

    async fn ask(&self, kind: Kind, payload: Bytes) -> Result<Answer, Failed> {
        let target = Target::Group(GroupId::META);
        match ask(&self.service, target, kind, payload, self.timeout).await {
            Outcome::Answered(bytes) => Answer::decode(&bytes).map_err(|_| Failed::NotUnderstood),
            Outcome::Refused(refusal) => Err(Failed::Unavailable(refusal)),
            Outcome::Unknown => Err(Failed::Unknown),
        }
    }
}

fn unexpected(answer: Answer) -> Failed {
    match answer {
        Answer::Refused(refused) => Failed::Refused(refused),
        _ => Failed::NotUnderstood,
    }
}
