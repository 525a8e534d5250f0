//! Holds the state that a node's handles share, and serves requests from this node and from its peers.

use super::Error;
use super::adapter::{Living, PeerList};
use super::background::Background;
use super::calls::{Attempt, BODY_BYTES_MAX, Miss, Request, pack, pack_attempt, unpack, unpack_attempt};
use super::options::Options;
use super::roster::Roster;
use crate::host::{Failure, Intake, Rafts};
use crate::parts::{CallFault, OpenNetwork};
use crate::types::{GroupId, NodeId, Refusal};
use bytes::Bytes;
use raft_core::Status;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// The promises that this node has given about which nodes may bootstrap a group. Each maps a group to its
/// list of founders and an expiry time.
pub(super) type Promises = Mutex<BTreeMap<GroupId, (BTreeSet<NodeId>, Instant)>>;

/// The shared state of a running node, which is independent of its state machine's type.
pub(super) struct Shared {
    pub(super) id: NodeId,
    pub(super) options: Options,
    pub(super) intake: Intake,
    pub(super) rafts: Rafts,
    pub(super) network: Arc<dyn OpenNetwork>,
    pub(super) roster: Arc<Roster>,
    pub(super) living: Living,
    pub(super) peers: PeerList,
    pub(super) promises: Promises,
    /// The time by which all running nodes that know this node should have connected to it.
    pub(super) called_by: Instant,
    pub(super) background: Background,
    pub(super) signals: Arc<Signals>,
    /// A function that checks whether this node's application can decode a command's payload.
    pub(super) check: fn(&[u8]) -> Result<(), Error>,
}

/// Notifications that the network can raise, even before the rest of the node has been constructed.
#[derive(Default)]
pub(super) struct Signals {
    /// Notified when the roster should be sent to the peers, because it changed or a link came up.
    pub(super) news: Notify,
    /// The reason why the node has stopped, or `None` while it runs.
    pub(super) ended: watch::Sender<Option<String>>,
}

impl Signals {
    /// Stops the workers and records `why` as the reason, unless an earlier reason is recorded.
    pub(super) fn end(&self, intake: &Intake, why: String) {
        self.ended.send_modify(|ended| {
            ended.get_or_insert(why);
        });
        intake.stop();
    }

    pub(super) async fn ended(&self) -> Error {
        let mut ended = self.ended.subscribe();
        let why = ended.wait_for(Option::is_some).await.map(|why| why.clone());
        Error::Stopped(why.ok().flatten().unwrap_or_default())
    }
}

impl Shared {
    /// Returns `Error::Stopped` if the node has stopped, and `Ok` while it runs.
    pub(super) fn runs(&self) -> Result<(), Error> {
        let why = self.signals.ended.borrow().clone();
        why.map_or(Ok(()), |why| Err(Error::Stopped(why)))
    }

    /// Returns `true` shortly after the start, while an unreachable node may be running but not connected
    /// yet.
    pub(super) fn is_starting(&self) -> bool {
        Instant::now() < self.called_by
    }

    /// Sends `request` to `node` once, without retries. If `node` is this node, serves the request locally.
    pub(super) async fn ask(&self, node: NodeId, request: &Request, body: &Bytes) -> Attempt {
        if node == self.id {
            return self.answer(request, body).await;
        }
        let (sender, reply) = oneshot::channel();
        let answer = Box::new(|reply| drop(sender.send(reply)));
        self.network.call(node, pack(request, body), answer);
        match reply.await {
            Ok(Ok(reply)) => unpack_attempt(&reply),
            Ok(Err(CallFault::NotSent(why))) => {
                Err(Miss::Unreachable(format!("{node} cannot be reached: {why}")))
            }
            _ => Err(Error::Unknown.into()),
        }
    }

    /// Serves a call from another node and returns the encoded reply.
    pub(super) async fn serve(&self, call: Bytes) -> Bytes {
        let attempt = async {
            let (request, body) = unpack(&call)?;
            match (self.answer(&request, &body).await?, request) {
                (body, _) if body.len() <= BODY_BYTES_MAX => Ok(body),
                (_, Request::Write(_)) => Err(Error::Unknown.into()),
                (body, _) => Err(too_large(body.len(), BODY_BYTES_MAX).into()),
            }
        };
        pack_attempt(&attempt.await)
    }

    async fn answer(&self, request: &Request, body: &Bytes) -> Attempt {
        let done = match request {
            Request::Write(group) => return self.write(*group, body).await,
            Request::Read(group, policy) => {
                return Ok(self.rafts.of(*group).read_as(body.clone(), *policy).await?);
            }
            Request::Members(group) => return self.members(*group).await,
            Request::Change(group, goals) => self.change(*group, goals).await,
            Request::Transfer(group, node) => self.transfer(*group, *node).await,
            Request::Promise(group, founders) => self.promise(*group, founders),
            Request::Bear(group, founders) => self.bear(*group, founders),
            Request::Release(node) => self.release(*node).await,
            Request::Learn(known) => self.learn(known.clone()),
        };
        done.map(|()| Bytes::new())
    }

    async fn write(&self, group: GroupId, payload: &Bytes) -> Attempt {
        let most = self.roster.payload_bytes_max();
        if payload.len() > most {
            return Err(too_large(payload.len(), most).into());
        }
        // Reject a command that cannot be decoded, because committing it would make every replica exit.
        (self.check)(payload)?;
        Ok(self.rafts.of(group).write(payload.clone()).await?)
    }

    /// Returns `true` if this disk has or had state for `group`. There is no gap between the two checks,
    /// because a group is removed from `living` only after its tombstone is durable.
    pub(super) fn has_or_had(&self, group: GroupId) -> bool {
        let is_living = self.living.lock().contains_key(&group);
        is_living || self.roster.has_buried(group)
    }

    /// Returns the current status of the local replica. Returns `None` if there is no replica, or if it is
    /// still waiting for its first snapshot.
    pub(super) async fn status(&self, group: GroupId) -> Option<Status> {
        let status = self.rafts.of(group).status().await;
        status.filter(|status| !status.membership.nodes.is_empty())
    }
}

pub(super) fn too_large(bytes: usize, most: usize) -> Error {
    Error::TooLarge { bytes, most }
}

impl From<Failure> for Miss {
    fn from(failure: Failure) -> Miss {
        use raft_core::ChangeRefused::{NoVoters, TooMany};
        let Failure::Refused(refusal) = failure else {
            return Error::Unknown.into();
        };
        match refusal {
            Refusal::NotLeader(Some(node)) => Miss::Leader(node),
            Refusal::NotLeader(None) => {
                Miss::Later("no leader is known: is a majority of the voters up?".to_owned())
            }
            Refusal::NoSuchGroup => Miss::NoReplica,
            Refusal::NoSpace => Error::NoSpace.into(),
            Refusal::TooLarge | Refusal::NotVoter | Refusal::Change(NoVoters | TooMany) => {
                Error::Invalid(refusal.to_string()).into()
            }
            Refusal::Overloaded | Refusal::Change(_) | Refusal::Stopping => Miss::Later(refusal.to_string()),
        }
    }
}
