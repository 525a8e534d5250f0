//! Forces a group that has lost its majority to continue with the surviving members.
//!
//! 1. Every surviving node reports the status of its replica. The newest log that provably contains all that
//!    any survivor has committed or applied is chosen. That need not be the newest log of all, because the
//!    survivors are not a majority (Figure 8 of the Raft paper).
//! 2. All survivors forget the lost nodes, and record the new term. A lost node that returns is rejected and
//!    stops. The survivors then report again, because messages of the lost nodes may have arrived meanwhile.
//! 3. The chosen replica appends a membership without the lost nodes. It receives that entry like an append
//!    from a lost node that leads a new term, so raft-core needs no special rule.
//! 4. Raft uses the last membership in a log, committed or not. The chosen replica therefore campaigns among
//!    the survivors, and wins because that entry makes its log the newest.
//!
//! The other survivors keep their old membership until the new leader replaces it, and cannot win an election
//! with it. If a node crashes between two steps, a second call chooses the same replica and continues.

use super::Error;
use super::calls::{Attempt, ForcedEntry, Miss, ReplicaReport, Request};
use super::codec::{decode, encode_plain};
use super::roster::Known;
use super::routing::Pauses;
use super::shared::Shared;
use crate::types::{Entry, EntryId, GroupId, Index, Membership, NodeId, Payload, ReplicaId, Term};
use crate::wire::{Contents, GroupMessage};
use bytes::Bytes;
use raft_core::{Envelope, Message, RoleKind, Status};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The distance of the new term from the highest known one. It keeps the new entries distinct from any that
/// the lost members wrote in terms that no survivor has seen. A session of such a term sees a smaller jump,
/// so it tests for half of this distance.
pub(super) const TERM_GAP: u64 = 1_000_000;
/// The timeout for a node's report, and for the append of the forced entry.
const SURVEY_TIME: Duration = Duration::from_secs(3);

/// The outcome of a [forced removal](super::Raft::force_remove). Its indexes are those of the log, as in
/// [`Status`].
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

/// The report of each node that responded.
pub(super) type Survey = BTreeMap<NodeId, ReplicaReport>;

/// Returns `true` if the voters of `membership` for which `counts` holds can elect a leader.
fn has_majority(membership: &Membership, counts: impl Fn(&ReplicaId) -> bool) -> bool {
    let halves = [&membership.voters, &membership.outgoing];
    halves
        .iter()
        .all(|half| half.is_empty() || 2 * half.iter().filter(|id| counts(id)).count() > half.len())
}

/// Returns `true` if the group can elect a leader without the `lost` nodes. That includes an older log with
/// another membership, whose leader would commit entries beside the forced one.
fn can_elect(replicas: &[(NodeId, &Status)], lost: &BTreeSet<NodeId>) -> bool {
    let all = || replicas.iter().map(|(_, status)| *status);
    let voters = || all().filter(|status| status.membership.is_voter(status.id));
    let survives = |Status { membership, .. }: &Status| {
        has_majority(membership, |id| {
            membership.nodes.get(id).is_some_and(|node| !lost.contains(node))
        })
    };
    let wins = |candidate: &Status| {
        has_majority(&candidate.membership, |id| {
            all().any(|voter| voter.id == *id && voter.last <= candidate.last)
        })
    };
    voters().next().is_some_and(survives) || voters().any(wins)
}

/// Returns the index up to which `log` provably consists of committed entries.
///
/// A log is a prefix of the log of the leader that wrote its last entry. So two logs that end in the same
/// term agree, and by Leader Completeness a log agrees with all that was committed up to its last term.
fn proven_prefix(log: &Status, survey: &Survey) -> u64 {
    let proven_by = |report: &ReplicaReport| {
        let witness = report.status.as_ref()?;
        if log.last.term < witness.hard_state.term {
            return (log.last.term == witness.last.term).then_some(witness.commit.0);
        }
        // After a restart, a database is usually ahead of the stored commit index. The witness's term covers
        // the entries that it has applied from its log, but an imported copy may be from a later term.
        let is_from_log = report.imported < report.database;
        Some(
            witness
                .commit
                .0
                .max(if is_from_log { report.database } else { 0 }),
        )
    };
    survey
        .values()
        .filter_map(proven_by)
        .max()
        .unwrap_or(0)
        .min(log.last.index.0)
}

/// Returns the highest index that a survivor knows to be committed, or has in its database.
fn committed(survey: &Survey) -> u64 {
    let known = |it: &ReplicaReport| {
        it.database
            .max(it.status.as_ref().map_or(0, |status| status.commit.0))
    };
    survey.values().map(known).max().unwrap_or(0)
}

/// Returns the replicas of the survey, ordered from the newest log to the oldest.
fn replicas(survey: &Survey) -> Vec<(NodeId, &Status)> {
    let found = survey
        .iter()
        .filter_map(|(node, report)| Some((*node, report.status.as_ref()?)));
    let mut replicas: Vec<_> = found.collect();
    replicas.sort_by_key(|(_, it)| Reverse((it.last.term, it.last.index, it.membership.is_voter(it.id))));
    replicas
}

/// Decides how the group continues. Returns `None` if it has a majority without the `lost` nodes.
pub(super) fn plan(survey: &Survey, lost: &BTreeSet<NodeId>) -> Result<Option<(Forced, ForcedEntry)>, Miss> {
    let replicas = replicas(survey);
    if can_elect(&replicas, lost) {
        return Ok(None);
    }
    let none = || Miss::Later("no node that responds has the group".to_owned());
    // If several logs are equally complete, `min_by_key` returns the first, which is the newest.
    let complete = replicas
        .iter()
        .min_by_key(|(_, log)| Reverse(proven_prefix(log, survey)));
    let &(node, chosen) = complete.ok_or_else(none)?;
    let mut nodes = chosen.membership.nodes.clone();
    nodes.retain(|_, node| !lost.contains(node));
    let has_state = |id: &ReplicaId| replicas.iter().any(|(_, status)| status.id == *id);
    let votes = |id: &ReplicaId| *id == chosen.id || chosen.membership.is_voter(*id) && has_state(id);
    let (voters, learners) = nodes.keys().copied().partition(votes);
    // The term of an earlier forced removal counts even if it has reached no surviving replica.
    let terms = replicas.iter().map(|(_, status)| status.hard_state.term.0);
    let highest = terms
        .chain(survey.values().map(|report| report.forced_term))
        .max();
    let entry = ForcedEntry {
        previous: chosen.last,
        term: Term(highest.unwrap_or(0).saturating_add(TERM_GAP)),
        sender: *lost.first().expect("a node is lost"),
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
        committed: committed(survey),
    };
    Ok(Some((forced, entry)))
}

/// Fails if a survivor may still commit entries, or if the group cannot continue with the chosen log.
pub(super) fn check_plan(survey: &Survey, forced: &Forced, entry: &ForcedEntry) -> Result<(), Miss> {
    let leads_beyond = |status: &Status| status.role == RoleKind::Leader && status.last > entry.previous;
    for (node, report) in survey {
        if report.is_receiving {
            return Err(Miss::Later(format!("{node} is still receiving a snapshot")));
        } else if report.status.as_ref().is_some_and(leads_beyond) {
            return Err(Miss::Later(format!("{node} has not stepped down as the leader")));
        }
    }
    let node = &forced.node;
    // The replica would delete itself when it applies its own removal.
    if !entry.membership.nodes.values().any(|member| member == node) {
        return Err(Error::Invalid(format!(
            "{node} has the newest log, but that log removes it: call `export_local` on it, and found a new group"
        )).into());
    }
    // The database would skip the commands that the chosen log has, or will have, at those indexes.
    let proven = survey[node]
        .status
        .as_ref()
        .map_or(0, |log| proven_prefix(log, survey));
    match survey.iter().map(|(node, report)| (report.database, node)).max() {
        Some((index, ahead)) if index > proven => Err(Error::Invalid(format!(
            "the database of {ahead} has applied entry {index}, which no surviving log is known to contain: \
             found a new group from that database"
        ))
        .into()),
        _ => Ok(()),
    }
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
        if lost.is_empty() {
            return Err(Error::Invalid("name at least one lost node".to_owned()));
        } else if lost.contains(&self.id) {
            return Err(Error::Invalid(format!(
                "{} cannot name itself as lost: call a surviving node",
                self.id
            )));
        }
        let mut obstacle = "not all nodes responded".to_owned();
        let mut forced = None;
        let attempts = async {
            let mut pauses = Pauses::new();
            loop {
                match self.try_to_force(group, lost, &mut forced).await {
                    Ok(()) => return Ok(forced),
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

    /// Makes one attempt. Sets `outcome` before it forces the group, because that step may take effect even
    /// if it fails, and the next attempt then finds a majority.
    async fn try_to_force(
        &self,
        group: GroupId,
        lost: &BTreeSet<NodeId>,
        outcome: &mut Option<Forced>,
    ) -> Result<(), Miss> {
        if self.is_starting() {
            return Err(Miss::Later(
                "this node has just started, and waits for its peers to connect".to_owned(),
            ));
        }
        let survey = self.survey(group, lost).await?;
        let Some((forced, entry)) = plan(&survey, lost)? else {
            return Ok(());
        };
        // Any silent node may have a newer membership in which the group is still running.
        let mut needed = self
            .roster
            .peers()
            .into_keys()
            .chain(entry.membership.nodes.values().copied());
        if let Some(silent) = needed.find(|node| !lost.contains(node) && !survey.contains_key(node)) {
            return Err(Miss::Later(format!(
                "{silent} does not respond: start it, or name it as lost"
            )));
        }
        check_plan(&survey, &forced, &entry)?;
        let news = Request::Learn(Known {
            forgotten: lost.clone(),
            forced_term: Some(entry.term.0),
            ..Known::default()
        });
        for node in survey.keys() {
            self.ask(*node, &news, &Bytes::new()).await?;
        }
        let again = self.survey(group, lost).await?;
        if !again.keys().eq(survey.keys()) || plan(&again, lost)?.map(|(forced, _)| forced) != Some(forced) {
            return Err(Miss::Later(
                "the survivors changed during the forced removal".to_owned(),
            ));
        }
        check_plan(&again, &forced, &entry)?;
        tracing::warn!(
            group = group.0,
            ?lost,
            ?forced,
            "forcing the group to continue without the lost nodes"
        );
        *outcome = Some(forced);
        self.ask(forced.node, &Request::Force(group, entry), &Bytes::new())
            .await
            .map(drop)
    }

    /// Asks all nodes for their reports. Fails if one of the `lost` nodes responds.
    async fn survey(&self, group: GroupId, lost: &BTreeSet<NodeId>) -> Result<Survey, Miss> {
        let mut survey = Survey::new();
        let request = Request::Report(group);
        for node in self.roster.peers().into_keys().chain([self.id]) {
            let why = match self
                .within(SURVEY_TIME, self.ask(node, &request, &Bytes::new()))
                .await
            {
                None | Some(Err(Miss::Unreachable(_) | Miss::Failed(Error::Unknown))) => continue,
                Some(_) if lost.contains(&node) => "is running: stop it, or do not name it as lost",
                Some(Err(Miss::Failed(Error::Encoding(_)))) => {
                    "runs a version without forced removals: upgrade it"
                }
                Some(reply) => {
                    survey.insert(node, decode(&reply?)?);
                    continue;
                }
            };
            return Err(Error::Invalid(format!("{node} {why}")).into());
        }
        Ok(survey)
    }

    pub(super) async fn report(&self, group: GroupId) -> Attempt {
        let is_receiving = || self.signals.receiving.lock().contains(&group);
        let was_receiving = is_receiving();
        // Reading the position would wait for an import that is in progress.
        let databases = self.databases(group).filter(|_| !was_receiving);
        let position = move || databases.and_then(|databases| *databases.position(group).lock());
        let database = self.background.blocking(position).await.unwrap_or(0);
        // The status is read after the position, so that its term covers what the database has applied.
        let status = self.status(group).await;
        // A stopped worker reports no replica, although the disk may have the newest one.
        self.runs()
            .map_err(|_| Miss::Unreachable(format!("{} has stopped", self.id)))?;
        let known = self.roster.known.lock();
        let report = ReplicaReport {
            status,
            database,
            imported: known.imported.get(&group).copied().unwrap_or(0),
            is_receiving: was_receiving || is_receiving(),
            forced_term: known.forced_term.unwrap_or(0),
        };
        Ok(encode_plain(&report).into())
    }

    /// Appends a forced membership to the local replica's log, and waits until it is durable.
    pub(super) async fn append_forced(&self, group: GroupId, entry: ForcedEntry) -> Result<(), Miss> {
        let _only_change = self.begin_change(group)?;
        let changed = || Miss::Later("the log changed during the forced removal".to_owned());
        let status = self
            .status(group)
            .await
            .filter(|status| status.last == entry.previous);
        let status = status.ok_or_else(changed)?;
        let term = entry.term;
        let node = entry.sender;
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
    pub(super) fn into_append(self, group: GroupId, receiver: &Status) -> GroupMessage {
        let term = self.term;
        let index = self.previous.index.next();
        let entry = Entry {
            id: EntryId { term, index },
            payload: Payload::Membership(self.membership.into()),
        };
        let envelope = Envelope {
            // No replica has this ID, so no real leader can be confused with the sender.
            from: ReplicaId(u64::MAX),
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
