//! Checks that a plan fits a stopped node, and writes it to `cluster.json` and then to the log.

use crate::change::{Change, Changes, StoreContents, changes, does_not_fit, is_changed, meta_descriptor};
use crate::info::{merge_rows, meta_rows};
use crate::plan::{NewMeta, Plan, Seen};
use crate::store::{failure, open, open_cluster_file};
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::encoding::Described;
use flotilla_meta::limits::GRANT_IDS_MAX;
use flotilla_meta::{self as meta, Command, Member, NodeState};
use flotilla_server::cluster::cluster_file::{ClusterFile, Unfinished};
use flotilla_server::cluster::recovery::{blocks_between, take_out};
use multiraft::{GroupId, NodeId};
use std::path::Path;
use store_redb::internal::{AmendError, Files, Offline};

/// The changes of a plan on one node, which are checked but not written yet. The node's store stays locked meanwhile.
pub struct PreparedChanges<'a> {
    /// The changes to the node's replicas, including those that an earlier run has written.
    pub list: Vec<Change>,
    plan: &'a Plan,
    data_dir: &'a Path,
    offline: Offline,
    /// Whether the store still ends with the record that `collect` has seen.
    is_unchanged: bool,
    /// The result of `skipped_blocks`.
    blocks: u64,
}

impl<'a> PreparedChanges<'a> {
    /// Opens a node's store, and returns the changes that `plan` makes to it. Only if `is_writable` is set can they be
    /// written afterwards.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be opened, or if the plan was not made from its present state.
    pub fn new(
        plan: &'a Plan,
        data_dir: &'a Path,
        files: &Files,
        is_writable: bool,
    ) -> Result<Self, Failure> {
        let offline = open_store(data_dir, files, is_writable)?;
        let is_unchanged = find_node(plan, &offline)?.last_record == offline.last_record();
        let list = find_changes(plan, &offline, &[])?.list;
        if !is_unchanged && !list.iter().all(|change| change.is_done) {
            return Err(is_changed(offline.identity().node));
        }
        Ok(PreparedChanges {
            blocks: skipped_blocks(plan, &offline)?,
            list,
            plan,
            data_dir,
            offline,
            is_unchanged,
        })
    }

    /// Returns the node that owns the store.
    pub fn node(&self) -> NodeId {
        self.offline.identity().node
    }

    /// Writes the changes. Returns `false` if an earlier run has written all of them.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written. The plan can then be applied again.
    pub fn write(self) -> Result<bool, Failure> {
        let plan = self.plan;
        let notes = open_cluster_file(self.data_dir, self.node())?;
        let has_new_lost = notes.declare_lost(&plan.lost)?;
        let deleted = plan.items.iter().filter(|item| item.is_deleted);
        let work = Unfinished {
            next_id: plan.next_id,
            removed: deleted.map(|item| item.id).collect(),
        };
        // Record the plan's descriptor of the meta group only if the store is unchanged since `collect`. A node
        // that has run since the recovery may know a newer descriptor.
        notes.begin_recovery(work, meta_descriptor(plan).filter(|_| self.is_unchanged).as_ref())?;
        if self.list.iter().all(|change| change.is_done) {
            return Ok(has_new_lost);
        }
        let commands = meta_commands(plan, self.node(), &notes, self.blocks);
        let batch = find_changes(plan, &self.offline, &commands)?.batch;
        self.offline.amend(&batch).map_err(|error| match error {
            AmendError::Open(error) => failure(error),
            AmendError::TooLong | AmendError::Full => Failure::new(Code::Failed, error.to_string()),
        })?;
        Ok(true)
    }
}

fn open_store(data_dir: &Path, files: &Files, is_writable: bool) -> Result<Offline, Failure> {
    if !data_dir.is_dir() {
        let message = format!("{} is not a directory", data_dir.display());
        return Err(Failure::new(Code::NotFound, message).hint("pass the node's data directory"));
    }
    if let Some(file) = files.unconverted() {
        let message = format!("{} has the format of an older version", file.display());
        return Err(Failure::new(Code::Conflict, message)
            .hint("start the node once with this version to convert the file, then stop it"));
    }
    let offline = open(files)?;
    if !is_writable {
        return Ok(offline);
    }
    drop(offline);
    Offline::open_to_amend(files).map_err(failure)
}

/// Returns the plan's record of this store. Fails if the plan is for another cluster, or was made without
/// this store.
fn find_node<'a>(plan: &'a Plan, offline: &Offline) -> Result<&'a Seen, Failure> {
    let identity = offline.identity();
    if plan.cluster != identity.cluster.to_string() {
        let message = format!(
            "the plan is for cluster {}, but this node belongs to {}",
            plan.cluster, identity.cluster
        );
        return Err(Failure::new(Code::Conflict, message).hint("pass a plan that was made for this cluster"));
    }
    let node = identity.node.0;
    let file = hex::encode(offline.file_uuid());
    let seen = plan
        .nodes
        .iter()
        .find(|seen| seen.node == node && seen.file == file);
    seen.ok_or_else(|| {
        let message = format!("the plan was made without this data directory of node {node}");
        Failure::new(Code::Conflict, message)
            .hint("run `flotilla debug recover collect` on it, and make a plan from the files of all remaining nodes")
    })
}

fn find_changes(plan: &Plan, offline: &Offline, meta_commands: &[Command]) -> Result<Changes, Failure> {
    let stored = StoreContents {
        node: offline.identity().node,
        groups: offline.groups(),
        tombstones: offline.tombstones(),
        merge_rows: &|found| merge_rows(offline, found),
    };
    changes(plan, &stored, meta_commands)
}

/// Returns the number of ID blocks that the meta group must skip if it continues with this node's replica,
/// and 0 otherwise.
fn skipped_blocks(plan: &Plan, offline: &Offline) -> Result<u64, Failure> {
    let is_here =
        meta_descriptor(plan).is_some_and(|meta| meta.replica_on(offline.identity().node).is_some());
    let found = offline.groups().iter().find(|found| found.group == GroupId::META);
    let Some(found) = found.filter(|_| is_here && plan.new_meta.is_none()) else {
        return Ok(0);
    };
    let next_id = meta::contents(&meta_rows(offline, &found.restored)?).next_id;
    let blocks = blocks_between(next_id, plan.next_id).ok_or_else(|| {
        let why = format!(
            "its next ID {} is too far above the group's next ID {next_id}",
            plan.next_id
        );
        does_not_fit(GroupId::META, &why)
    })?;
    Ok(blocks.max(1))
}

/// Returns the commands for the meta group's log if the group continues on this node, or is created here.
fn meta_commands(plan: &Plan, node: NodeId, notes: &ClusterFile, blocks: u64) -> Vec<Command> {
    let Some(descriptor) = meta_descriptor(plan).filter(|meta| meta.replica_on(node).is_some()) else {
        return Vec::new();
    };
    let mut commands = Vec::new();
    if let Some(new) = &plan.new_meta {
        // The new meta group starts with the nodes in `cluster.json`. Any other node joins when it starts.
        let mut nodes = notes.nodes();
        for id in new.left.iter().copied().map(NodeId).chain([node]) {
            nodes.entry(id).or_default();
        }
        commands.push(Command::Bootstrap {
            nodes: nodes
                .iter()
                .map(|(id, address)| Member::expected(*id, address))
                .collect(),
            ranges: vec![Described(descriptor)],
        });
    } else {
        // The meta group may have lost the records of IDs that it granted. These grants make it skip such IDs
        // before it serves any request.
        let count = GRANT_IDS_MAX;
        commands.extend((0..blocks).map(|_| Command::Grant { node, count }));
    }
    commands.extend(plan.new_meta.iter().flat_map(restore));
    commands.extend(plan.lost.iter().map(|lost| take_out(NodeId(*lost))));
    commands
}

/// Returns the commands that give a new meta group the rules, labels and former nodes of the old one.
fn restore(new: &NewMeta) -> Vec<Command> {
    let mut commands = vec![Command::Configure(new.settings.clone())];
    commands.extend(new.labels.iter().map(|(node, labels)| {
        Command::Label {
            node: NodeId(*node),
            labels: labels
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect(),
        }
    }));
    for node in new.left.iter().copied().map(NodeId) {
        commands.extend(
            [NodeState::Leaving, NodeState::Left].map(|state| Command::SetNode {
                node,
                state,
                reason: "the node had left before the recovery".to_owned(),
            }),
        );
    }
    commands
}
