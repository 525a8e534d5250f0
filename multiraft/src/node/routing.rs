//! Routes a request to a node that can serve it, and retries until the timeout.
//!
//! A write is retried only after a definite refusal, so it takes effect at most once.

use super::Error;
use super::calls::{Attempt, Miss, Request};
use super::shared::Shared;
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use raft_core::Status;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The minimum remaining time for retrying a write. For short timeouts, a quarter of the timeout applies
/// instead.
const LAST_ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// Exponential backoff between attempts. It holds the next delay, which doubles up to `PAUSE_MAX`.
pub(super) struct Pauses(Duration);

impl Pauses {
    pub(super) fn new() -> Pauses {
        Pauses(PAUSE_MIN)
    }

    /// Sleeps for the next backoff delay. Returns an error if the node has stopped.
    pub(super) async fn wait(&mut self, shared: &Shared) -> Result<(), Error> {
        shared.runs()?;
        shared.background.after(self.0).await;
        self.0 = PAUSE_MAX.min(self.0 * 2);
        shared.runs()
    }
}

/// A request that is being routed, with the state needed to retry it.
pub(super) struct Journey<'a> {
    pub(super) shared: &'a Shared,
    pub(super) group: GroupId,
    pub(super) request: Request,
    pub(super) body: Bytes,
    /// The ID of the node that last served a request for this group. It is tried first while this node has no
    /// replica.
    pub(super) guide: &'a AtomicU64,
}

/// The progress of a request, which determines the error to return if it times out.
struct Standing {
    obstacle: String,
    /// Whether a write is in flight, in which case a timeout makes its outcome unknown.
    is_open: bool,
}

impl Journey<'_> {
    pub(super) async fn run(self, timeout: Duration) -> Result<Bytes, Error> {
        self.shared.runs()?;
        let mut standing = Standing {
            obstacle: "no response: is a majority of the voters up?".to_owned(),
            is_open: false,
        };
        let attempts = self.attempts(timeout, &mut standing);
        match self.shared.background.within(timeout, attempts).await {
            Some(outcome) => outcome,
            None if standing.is_open => Err(Error::Unknown),
            None => Err(Error::Unavailable(standing.obstacle)),
        }
    }

    async fn attempts(&self, timeout: Duration, standing: &mut Standing) -> Result<Bytes, Error> {
        let is_write = matches!(self.request, Request::Write(_));
        let (began, mut pauses) = (Instant::now(), Pauses::new());
        loop {
            standing.is_open = is_write;
            let attempt = self.attempt(began.elapsed()).await;
            standing.is_open = false;
            match attempt {
                Ok(answer) => return Ok(answer),
                Err(Miss::Failed(Error::Unknown)) if !is_write => {}
                Err(Miss::Failed(error)) => return Err(error),
                Err(Miss::Later(why) | Miss::Unreachable(why)) => standing.obstacle = why,
                Err(Miss::Leader(_)) => standing.obstacle = "the leader is changing".to_owned(),
                Err(Miss::NoReplica) => {
                    standing.obstacle = format!("no node that was asked has {}: was it founded?", self.group);
                }
            }
            pauses.wait(self.shared).await?;
            // Do not retry a write shortly before the timeout. If the timeout interrupted that attempt, a
            // definite refusal would become `Unknown`.
            if is_write && began.elapsed() + LAST_ATTEMPT_TIME.min(timeout / 4) > timeout {
                return Err(Error::Unavailable(std::mem::take(&mut standing.obstacle)));
            }
        }
    }

    /// Makes one attempt to serve the request. Tries the local replica first, because it knows the current
    /// leader better than any cache.
    async fn attempt(&self, waited: Duration) -> Attempt {
        let shared = self.shared;
        let attempt = match shared.ask(shared.id, &self.request, &self.body).await {
            Err(Miss::Leader(leader)) => self.ask_leader(leader).await,
            Err(Miss::NoReplica) => return self.ask_around(&[]).await,
            attempt => attempt,
        };
        match attempt {
            Err(miss) if waited > shared.options.raft.election_timeout_max => {
                self.ask_non_members(miss).await
            }
            attempt => attempt,
        }
    }

    /// Sends the request to the nodes outside the local replica's membership, if `miss` shows that this
    /// replica knows no working leader. The replica may have been removed without learning of it. Returns
    /// `miss` if no other node hosts the group.
    ///
    /// The members are skipped, because one of them is probably down, and a write that is sent to it would
    /// fail with `Unknown`.
    async fn ask_non_members(&self, miss: Miss) -> Attempt {
        if matches!(miss, Miss::Failed(_) | Miss::Leader(_)) {
            return Err(miss);
        }
        let status = self.shared.status(self.group).await;
        let is_lost = |status: &Status| status.leader.is_none() || !matches!(miss, Miss::Later(_));
        let Some(status) = status.filter(is_lost) else {
            return Err(miss);
        };
        let members: Vec<NodeId> = status.membership.nodes.into_values().collect();
        match self.ask_around(&members).await {
            Err(Miss::NoReplica | Miss::Unreachable(_)) => Err(miss),
            attempt => attempt,
        }
    }

    /// Forwards the request to `leader`, and gives up with `Unknown` if the local replica learns of a
    /// different leader. The network takes seconds to detect a dead node, and the group elects a new leader
    /// much sooner.
    async fn ask_leader(&self, leader: NodeId) -> Attempt {
        let deposed = async {
            loop {
                let shared = self.shared;
                shared
                    .background
                    .after(shared.options.raft.election_timeout_max)
                    .await;
                let status = shared.status(self.group).await;
                let now = status.and_then(|status| status.membership.nodes.get(&status.leader?).copied());
                if now.is_some_and(|now| now != leader) {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            attempt = self.shared.ask(leader, &self.request, &self.body) => attempt,
            () = deposed => Err(Error::Unknown.into()),
        }
    }

    /// Sends the request to each peer that is not in `skipped`, starting with `guide`, until one serves it.
    async fn ask_around(&self, skipped: &[NodeId]) -> Attempt {
        let mut nodes: Vec<NodeId> = self.shared.roster.peers().into_keys().collect();
        nodes.retain(|node| !skipped.contains(node));
        let first = nodes.partition_point(|node| node.0 < self.guide.load(Ordering::Relaxed));
        nodes.rotate_left(first);
        let mut miss = Miss::NoReplica;
        for mut node in nodes {
            let mut attempt = self.shared.ask(node, &self.request, &self.body).await;
            if let Err(Miss::Leader(leader)) = attempt {
                node = leader;
                attempt = self.shared.ask(node, &self.request, &self.body).await;
            }
            match attempt {
                Err(Miss::NoReplica) => {}
                Err(later @ (Miss::Later(_) | Miss::Leader(_) | Miss::Unreachable(_))) => miss = later,
                ended => {
                    self.guide.store(node.0, Ordering::Relaxed);
                    return ended;
                }
            }
        }
        Err(miss)
    }
}
