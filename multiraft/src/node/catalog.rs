//! Defines the state machine of the meta group, which [placement](super::Placement) uses.
//!
//! The catalog holds only what no other group knows: the IDs that are taken, the founders of the groups that are
//! being created, and the nodes that are being drained. Each group stays the authority for its own members, so
//! the other groups keep serving while the meta group has no majority.
//!
//! Each ID that is taken has an empty row, whose key is the ID as 8 big-endian bytes.

use super::machine::{Context, Machine};
use crate::types::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ID of the meta group. No group of a program can have it.
pub(super) const META: GroupId = GroupId(0);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Catalog {
    /// The founders of each group that may not exist yet. The first of them should lead.
    pub(super) creating: BTreeMap<GroupId, Vec<NodeId>>,
    /// The nodes that must not have replicas.
    pub(super) drained: BTreeSet<NodeId>,
    /// Whether every node has once reported its groups. Until then, a node that is down may have a group from
    /// the time before placement, so no ID counts as unused.
    pub(super) is_complete: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CatalogCommand {
    /// Takes the ID for a group with these founders, unless it is taken or a founder is drained.
    Create(GroupId, Vec<NodeId>),
    /// Takes the IDs for groups that the program founds itself. Refused for those that are being created.
    Claim(Vec<GroupId>),
    /// Records that these groups exist, or once existed, which ends their creation.
    Confirm(Vec<GroupId>),
    /// Records that the groups of all nodes have been claimed or confirmed.
    Complete,
    /// Drains `node`, unless fewer than `needed` of the `live` nodes would remain.
    Drain {
        node: NodeId,
        live: BTreeSet<NodeId>,
        needed: usize,
    },
    Undrain(NodeId),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum CatalogQuery {
    All,
    Group(GroupId),
}

/// The response to a command or a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CatalogReply {
    Done,
    Refused,
    All(Catalog),
    /// No group has the ID.
    Unused,
    /// The catalog does not know the ID, but is not complete.
    Uncertain,
    /// The group has these founders, and may not exist yet.
    Creating(Vec<NodeId>),
    /// The ID is taken, and the group is not being created.
    Confirmed,
}

impl Catalog {
    fn entry(&self, group: GroupId, context: &Context<'_>) -> CatalogReply {
        match self.creating.get(&group) {
            Some(founders) => CatalogReply::Creating(founders.clone()),
            None if context.get(group.0.to_be_bytes()).is_some() => CatalogReply::Confirmed,
            None if self.is_complete => CatalogReply::Unused,
            None => CatalogReply::Uncertain,
        }
    }
}

impl Machine for Catalog {
    type Command = CatalogCommand;
    type Answer = CatalogReply;
    type Query = CatalogQuery;
    type Found = CatalogReply;

    fn apply(&mut self, command: CatalogCommand, context: &mut Context<'_>) -> CatalogReply {
        match command {
            CatalogCommand::Create(group, founders) => {
                // The founders of an ID never change. Two lists without a common node would otherwise create
                // two groups with that ID.
                let is_unused = self.entry(group, context) == CatalogReply::Unused;
                if is_unused && !founders.iter().any(|node| self.drained.contains(node)) {
                    self.creating.insert(group, founders);
                }
                return self.entry(group, context);
            }
            CatalogCommand::Claim(groups) => {
                let mut reply = CatalogReply::Done;
                for group in groups {
                    if self.creating.contains_key(&group) {
                        reply = CatalogReply::Refused;
                    } else {
                        context.put(group.0.to_be_bytes(), "");
                    }
                }
                return reply;
            }
            CatalogCommand::Complete => self.is_complete = true,
            CatalogCommand::Confirm(groups) => {
                for group in groups {
                    self.creating.remove(&group);
                    context.put(group.0.to_be_bytes(), "");
                }
            }
            CatalogCommand::Drain { node, live, needed } => {
                // The check is part of the entry, so that concurrent drains cannot all pass it.
                let remaining = live.difference(&self.drained).filter(|other| **other != node);
                if remaining.count() < needed && !self.drained.contains(&node) {
                    return CatalogReply::Refused;
                }
                self.drained.insert(node);
            }
            CatalogCommand::Undrain(node) => {
                self.drained.remove(&node);
            }
        }
        CatalogReply::Done
    }

    fn query(&self, query: CatalogQuery, context: &Context<'_>) -> CatalogReply {
        match query {
            CatalogQuery::All => CatalogReply::All(self.clone()),
            CatalogQuery::Group(group) => self.entry(group, context),
        }
    }

    /// Lets an operator drain a node whose disk is full.
    fn shrinks(command: &CatalogCommand) -> bool {
        !matches!(command, CatalogCommand::Create(..))
    }
}
