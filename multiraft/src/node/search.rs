//! Finds the node that serves a group of which this node has no working replica.
//!
//! A write that is sent to a dead node has an unknown outcome, and the network takes seconds to report that.
//! The search therefore asks all peers at once with a request that has no effect, and a write goes only to a
//! node that has just responded.

use super::Error;
use super::calls::{Attempt, Miss, Request, attempt_of, pack};
use super::leaders::FoundReplica;
use super::shared::Shared;
use crate::types::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

impl Shared {
    /// Returns the node that last served `group`, if that node has just responded to a request for any group.
    pub(super) fn recent_leader(&self, group: GroupId) -> Option<NodeId> {
        let node = self.leaders.lock().node_of(group)?;
        (!self.is_silent(node)).then_some(node)
    }

    /// Asks all peers for their replica of `group`, and returns the first leader that responds. If none does
    /// within `patience`, returns a follower, which can serve some reads. A late response still updates the
    /// table, so the next attempt finds a distant leader.
    pub(super) async fn search(&self, group: GroupId, patience: Duration) -> Result<FoundReplica, Miss> {
        let mut silent: BTreeSet<NodeId> = self.roster.peers().into_keys().collect();
        let call = pack(&Request::Status(group), &[]);
        let (sender, mut replies) = mpsc::unbounded_channel();
        for &node in &silent {
            let sender = sender.clone();
            let leaders = Arc::clone(&self.leaders);
            let answer = move |reply| {
                let replica =
                    attempt_of(node, reply).and_then(|body| leaders.lock().learn(group, node, &body));
                let _ = sender.send((node, replica)); // Sending fails only if the search has ended.
            };
            self.network.call(node, call.clone(), Box::new(answer));
        }
        drop(sender);

        let mut found = Err(Miss::NoReplica);
        let collect = async {
            while let Some((node, replica)) = replies.recv().await {
                match replica {
                    Ok(replica) => found = Ok(replica),
                    Err(miss @ Miss::Unreachable(_)) if found.is_err() => found = Err(miss),
                    Err(Miss::NoReplica | Miss::Unreachable(_)) => {}
                    Err(_) => continue,
                }
                silent.remove(&node);
                if found.as_ref().is_ok_and(|replica| replica.is_leader) {
                    return;
                }
            }
        };
        self.within(patience, collect).await;
        match (found, silent.first()) {
            (Err(Miss::NoReplica), Some(node)) => Err(Miss::Unreachable(format!("{node} is not responding"))),
            (found, _) => found,
        }
    }

    /// Returns once a search has found that another node leads `group`, and `node` has not responded to it.
    pub(super) async fn replaced(&self, group: GroupId, node: NodeId) {
        let patience = self.options.raft.election_timeout_min;
        let mut has_successor = false;
        loop {
            self.background.after(patience / 2).await;
            if has_successor && self.is_silent(node) {
                return;
            }
            has_successor = self.is_silent(node)
                && (self.search(group, patience).await)
                    .is_ok_and(|found| found.is_leader && found.node != node);
        }
    }

    /// Awaits the `attempt` that was sent to `leader`, and gives up with `Unknown` if the local replica learns of a
    /// different leader. The network takes seconds to detect a dead node, and the group elects a new leader
    /// much sooner. The first check comes after `delay`.
    pub(super) async fn unless_deposed(
        &self,
        group: GroupId,
        leader: NodeId,
        mut delay: Duration,
        attempt: impl Future<Output = Attempt>,
    ) -> Attempt {
        let deposed = async {
            loop {
                self.background.after(delay).await;
                delay = self.options.raft.election_timeout_max;
                let status = self.status(group).await;
                let now = status.and_then(|status| status.membership.nodes.get(&status.leader?).copied());
                if now.is_some_and(|now| now != leader) {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            attempt = attempt => attempt,
            () = deposed => Err(Error::Unknown.into()),
        }
    }

    fn is_silent(&self, node: NodeId) -> bool {
        let time = self.options.raft.election_timeout_min;
        self.leaders.lock().is_silent(node, time)
    }
}
