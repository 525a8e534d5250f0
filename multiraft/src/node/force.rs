//! Forces a group that has lost its majority to continue with the surviving members.
//!
//! 1. Every surviving member reports the status of its replica. The one with the newest log is chosen, so
//!    the group keeps every entry that was committed on any survivor.
//! 2. All survivors forget the lost nodes. A lost node that returns is rejected and stops.
//! 3. The chosen replica appends a membership without the lost nodes. It receives that entry like an append
//!    from a lost member that leads a new term, so raft-core needs no special rule.
//! 4. Raft uses the last membership in a log, committed or not. The chosen replica therefore campaigns among
//!    the survivors, and wins because its log is the newest.
//!
//! The other survivors keep their old membership until the new leader replaces it, and cannot win an election
//! with it. If a node crashes between two steps, a second call chooses the same replica and continues.

use super::Error;
use super::calls::{ForcedEntry, Miss, Request};
use super::codec::decode;
use super::roster::Known;
use super::routing::Pauses;
use super::shared::Shared;
use crate::types::{Entry, EntryId, GroupId, Index, Membership, NodeId, Payload, ReplicaId, Term};
use crate::wire::{Contents, GroupMessage};
use bytes::Bytes;
use raft_core::{Envelope, Message, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The distance of the new term from the highest known one. It keeps the new entries distinct from any that
/// the lost members wrote in terms that no survivor has seen.
const TERM_GAP: u64 = 1_000_000;
/// How long a node has to report its status.
const SURVEY_TIME: Duration = Duration::from_secs(3);

/// The outcome of a [forced removal](super::Raft::force_remove).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forced {
    /// The survivor whose log the group continues with.
    pub node: NodeId,
    /// The index of the last entry of that log. Later entries are lost, even if they were acknowledged.
    pub last: u64,
    /// The highest index that a survivor knew to be committed. The entries after it, up to `last`, now take
    /// effect, even if their writers got no answer.
    pub committed: u64,
}

/// The status of each node that responded. It is `None` if the node has no state of the group.
type Survey = BTreeMap<NodeId, Option<Status>>;

/// Decides how the group continues. Returns `None` if it has a majority without the `lost` nodes.
fn plan(survey: &Survey, lost: &BTreeSet<NodeId>) -> Result<Option<(Forced, ForcedEntry)>, Miss> {
    let replicas = || {
        survey
            .iter()
            .filter_map(|(node, status)| Some((*node, status.as_ref()?)))
    };
    let members = replicas().filter(|(_, status)| status.membership.nodes.contains_key(&status.id));
    let newest = members.max_by_key(|(_, status)| {
        (
            status.last.term,
            status.last.index,
            status.membership.is_voter(status.id),
        )
    });
    let (node, chosen) =
        newest.ok_or_else(|| Miss::Later("no node that responds has the group".to_owned()))?;
    let old = &chosen.membership;
    let mut nodes = old.nodes.clone();
    nodes.retain(|_, node| !lost.contains(node));
    let has_majority = |voters: &BTreeSet<ReplicaId>| {
        voters.is_empty() || 2 * voters.iter().filter(|id| nodes.contains_key(id)).count() > voters.len()
    };
    if has_majority(&old.voters) && has_majority(&old.outgoing) {
        return Ok(None);
    }
    if let Some(silent) = nodes.values().find(|node| !survey.contains_key(node)) {
        return Err(Miss::Later(format!(
            "{silent} does not respond: start it, or name it as lost"
        )));
    }
    let has_state = |id: &ReplicaId| survey[&nodes[id]].as_ref().is_some_and(|status| status.id == *id);
    let votes = |id: &ReplicaId| *id == chosen.id || old.is_voter(*id) && has_state(id);
    let (voters, learners) = nodes.keys().copied().partition(votes);
    let highest = |of: fn(&Status) -> u64| replicas().map(|(_, status)| of(status)).max().unwrap_or(0);
    let sender = old.nodes.iter().find(|(_, node)| lost.contains(node));
    let entry = ForcedEntry {
        previous: chosen.last,
        term: Term(highest(|status| status.hard_state.term.0) + TERM_GAP),
        sender: sender.map(|(id, node)| (*id, *node)).expect("a voter is lost"),
        membership: Membership {
            voters,
            learners,
            nodes,
            outgoing: BTreeSet::new(),
        },
    };
    let forced = Forced {
        node,
        last: chosen.last.index.0,
        committed: highest(|status| status.commit.0),
    };
    Ok(Some((forced, entry)))
}

impl Shared {
    /// Gives `group` a membership without the `lost` nodes, unless it has a majority without them. Retries
    /// until `timeout`.
    pub(super) async fn force(
        &self,
        group: GroupId,
        lost: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Result<Option<Forced>, Error> {
        self.runs()?;
        if lost.is_empty() || lost.contains(&self.id) {
            return Err(Error::Invalid(
                "name at least one lost node, and call a surviving node".to_owned(),
            ));
        }
        let mut obstacle = "not all nodes responded".to_owned();
        let attempts = async {
            let mut pauses = Pauses::new();
            loop {
                match self.try_to_force(group, lost).await {
                    Ok(forced) => return Ok(forced),
                    Err(Miss::Later(why) | Miss::Unreachable(why)) => obstacle = why,
                    Err(Miss::Failed(error)) if error != Error::Unknown => return Err(error),
                    Err(_) => {}
                }
                pauses.wait(self).await?;
            }
        };
        let outcome = self.within(timeout, attempts).await;
        outcome.unwrap_or_else(|| Err(self.timed_out(obstacle)))
    }

    async fn try_to_force(&self, group: GroupId, lost: &BTreeSet<NodeId>) -> Result<Option<Forced>, Miss> {
        if self.is_starting() {
            return Err(Miss::Later(
                "this node has just started, and waits for its peers to connect".to_owned(),
            ));
        }
        let survey = self.survey(group, lost).await?;
        let Some((forced, entry)) = plan(&survey, lost)? else {
            return Ok(None);
        };
        let news = Request::Learn(Known {
            forgotten: lost.clone(),
            ..Known::default()
        });
        for node in survey.keys() {
            self.ask(*node, &news, &Bytes::new()).await?;
        }
        self.ask(forced.node, &Request::Force(group, entry), &Bytes::new())
            .await?;
        tracing::warn!(
            group = group.0,
            ?lost,
            ?forced,
            "the group was forced to continue without the lost nodes"
        );
        Ok(Some(forced))
    }

    /// Asks all nodes for their status. Fails if one of the `lost` nodes responds.
    async fn survey(&self, group: GroupId, lost: &BTreeSet<NodeId>) -> Result<Survey, Miss> {
        let (mut survey, request) = (Survey::new(), Request::Status(group));
        for node in self.roster.peers().into_keys().chain([self.id]) {
            match self
                .within(SURVEY_TIME, self.ask(node, &request, &Bytes::new()))
                .await
            {
                None | Some(Err(Miss::Unreachable(_) | Miss::Failed(Error::Unknown))) => {}
                Some(_) if lost.contains(&node) => {
                    return Err(Error::Invalid(format!(
                        "{node} is running: stop it, or do not name it as lost"
                    ))
                    .into());
                }
                Some(reply) => drop(survey.insert(node, decode(&reply?)?)),
            }
        }
        Ok(survey)
    }

    /// Appends a forced membership to the local replica's log, and waits until it is durable.
    pub(super) async fn append_forced(&self, group: GroupId, entry: ForcedEntry) -> Result<(), Miss> {
        let _only_change = self.begin_change(group)?;
        let changed = || Miss::Later("the log changed during the forced removal".to_owned());
        let status = self
            .status(group)
            .await
            .filter(|status| status.last == entry.previous);
        let (status, term, node) = (status.ok_or_else(changed)?, entry.term, entry.sender.1);
        let index = entry.previous.index.next();
        let messages = vec![entry.into_append(group, &status)];
        self.intake.hand_over(
            node,
            Contents {
                messages,
                ..Contents::default()
            },
        );
        let mut pauses = Pauses::new();
        let appended = async {
            let is_done = |status: &Status| status.last.term >= term && status.durable >= index;
            while !self.status(group).await.is_some_and(|status| is_done(&status)) {
                pauses.wait(self).await?;
            }
            Ok(())
        };
        self.within(SURVEY_TIME, appended)
            .await
            .unwrap_or_else(|| Err(changed()))
    }
}

impl ForcedEntry {
    fn into_append(self, group: GroupId, receiver: &Status) -> GroupMessage {
        let (term, index) = (self.term, self.previous.index.next());
        let entry = Entry {
            id: EntryId { term, index },
            payload: Payload::Membership(self.membership.into()),
        };
        let envelope = Envelope {
            from: self.sender.0,
            to: receiver.id,
            term,
            message: Message::Append {
                previous: self.previous,
                entries: vec![entry].into(),
                commit: receiver.commit,
                replicated: Index(0),
            },
        };
        GroupMessage { group, envelope }
    }
}
