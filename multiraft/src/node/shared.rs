//! Holds the state that a node's handles share, and serves requests from this node and from its peers.

use super::Error;
use super::adapter::deletions::DeletedGroups;
use super::adapter::exports::ExportRequests;
use super::adapter::handovers::HandoverRequests;
use super::adapter::{Adapter, HostedGroups, PeerList};
use super::background::Background;
use super::calls::{Attempt, BODY_BYTES_MAX, Miss, Request, attempt_of, pack, pack_attempt, unpack};
use super::catalog::{Catalog, META};
use super::codec::encode_plain;
use super::database::Databases;
use super::deadlines::now;
use super::events::Tracker;
use super::forwarded::{OutcomeQueue, UncollectedOutcomes};
use super::forwarding::Forwarder;
use super::leaders::Leaders;
use super::options::{Options, Placement};
use super::placer::{NodeFitness, Placer};
use super::roster::{Known, LEVEL, Roster};
use super::signals::Signals;
use super::waits::{unless_shed, wait_of};
use super::write_lists::ForwardedWrite;
use crate::host::raft::Rafts;
use crate::host::{Attachment, Failure, Intake};
use crate::parts::{Cause, OpenNetwork};
use crate::types::{GroupId, NodeId, Refusal};
use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::Status;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// The promises that this node has given about which nodes may bootstrap a group. Each maps a group to its
/// list of founders and an expiry time.
pub(super) type Promises = Mutex<BTreeMap<GroupId, (BTreeSet<NodeId>, Instant)>>;

/// A function that checks whether this node's application can load a saved machine.
pub(super) type CheckState = Box<dyn Fn(GroupId, &[u8]) -> Result<(), Cause> + Send + Sync>;

/// The shared state of a running node, which is independent of its state machine's type.
pub(super) struct Shared {
    pub(super) id: NodeId,
    pub(super) options: Options,
    pub(super) placement: Option<Placement>,
    pub(super) intake: Intake,
    pub(super) rafts: Rafts,
    pub(super) network: Arc<dyn OpenNetwork>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) uncollected: UncollectedOutcomes,
    pub(super) roster: Arc<Roster>,
    pub(super) living: HostedGroups,
    pub(super) peers: PeerList,
    pub(super) leaders: Arc<Mutex<Leaders>>,
    pub(super) handovers: Arc<HandoverRequests>,
    pub(super) deleted: Arc<DeletedGroups>,
    pub(super) fitness: Mutex<NodeFitness>,
    pub(super) tracker: Arc<Tracker>,
    /// The placer of new groups, while this node's scheduler runs.
    pub(super) placer: Mutex<Option<Placer>>,
    /// The program's database. The reference is weak, because handles may outlive the node.
    pub(super) databases: Option<Weak<Databases>>,
    /// The queue of requested exports for each worker.
    pub(super) export_requests: Vec<Arc<ExportRequests>>,
    /// The groups whose membership this node is changing.
    pub(super) changing: Mutex<BTreeSet<GroupId>>,
    pub(super) promises: Promises,
    /// The time by which all running nodes that know this node should have connected to it.
    pub(super) called_by: Instant,
    pub(super) background: Background,
    pub(super) signals: Arc<Signals>,
    /// A function that decodes payloads with this node's application (`Adapter::check`).
    pub(super) check: fn(&mut Vec<Bytes>) -> Result<Attachment, Error>,
    pub(super) check_state: CheckState,
}

impl Shared {
    /// Returns `Error::Stopped` if the node has stopped, and `Ok` while it runs.
    pub(super) fn runs(&self) -> Result<(), Error> {
        self.signals.runs()
    }

    /// Runs `work` for up to `time`. Returns `None` if that time passes or the node stops first.
    pub(super) async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        self.signals.deadlines.within(time, work).await
    }

    /// Returns the error for a call that [`within`](Self::within) has ended.
    pub(super) fn timed_out(&self, obstacle: String) -> Error {
        self.runs().err().unwrap_or(Error::Unavailable(obstacle))
    }

    /// Returns the program's database, unless there is none, `group` does not use it, or the node has stopped.
    pub(super) fn databases(&self, group: GroupId) -> Option<Arc<Databases>> {
        self.databases.as_ref().filter(|_| group != META)?.upgrade()
    }

    /// Runs `write` on a thread that may block, and returns its result. Once it has begun, it completes even
    /// if the future is dropped.
    pub(super) async fn write_roster<T: Send + 'static>(
        &self,
        write: impl FnOnce(&Roster) -> T + Send + 'static,
    ) -> T {
        let roster = Arc::clone(&self.roster);
        let turn = Arc::clone(&roster.writers).lock_owned().await;
        let write = move || {
            let _turn = turn;
            write(&roster)
        };
        self.background.blocking(write).await
    }

    /// Returns `true` shortly after the start, while an unreachable node may be running but not connected
    /// yet.
    pub(super) fn is_starting(&self) -> bool {
        now() < self.called_by
    }

    /// Sends `request` to `node` once, without retries. If `node` is this node, serves the request locally.
    pub(super) async fn ask(&self, node: NodeId, request: &Request, body: &Bytes) -> Attempt {
        if node == self.id {
            return self.answer(request, body, self.options.timeout).await;
        }
        self.call(node, pack(request, body)).await
    }

    /// Sends an encoded `call` to another node once, and returns its response.
    pub(super) async fn call(&self, node: NodeId, call: Bytes) -> Attempt {
        let (sender, reply) = oneshot::channel();
        let answer = Box::new(|reply| drop(sender.send(reply)));
        self.network.call(node, call, answer);
        attempt_of(node, reply.await.map_err(|_| Error::Unknown)?)
    }

    /// Sends `request` to the peer `node`, and ignores the response.
    pub(super) fn notify(&self, node: NodeId, request: &Request) {
        self.network.call(node, pack(request, &[]), Box::new(drop));
    }

    /// Sends `request` to all `peers` at once, and returns the responses that arrive within `patience`. It does
    /// not wait for a peer that is known to be down.
    pub(super) async fn ask_peers(
        &self,
        peers: &[NodeId],
        request: &Request,
        patience: Duration,
    ) -> BTreeMap<NodeId, Attempt> {
        let call = pack(request, &[]);
        let (sender, mut arrivals) = mpsc::unbounded_channel();
        for &node in peers {
            let sender = sender.clone();
            let answer = move |reply| drop(sender.send((node, attempt_of(node, reply))));
            self.network.call(node, call.clone(), Box::new(answer));
        }
        let mut awaited: BTreeSet<&NodeId> = peers
            .iter()
            .filter(|node| !self.tracker.is_down(**node))
            .collect();
        let mut replies = BTreeMap::new();
        let collect = async {
            while !awaited.is_empty()
                && let Some((node, reply)) = arrivals.recv().await
            {
                awaited.remove(&node);
                replies.insert(node, reply);
            }
        };
        self.within(patience, collect).await;
        replies
    }

    /// Asks like [`ask_peers`](Self::ask_peers), but `nodes` may include this node.
    pub(super) async fn ask_nodes(
        &self,
        nodes: &[NodeId],
        request: &Request,
        patience: Duration,
    ) -> BTreeMap<NodeId, Attempt> {
        let peers: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != self.id).collect();
        let nothing = Bytes::new();
        let own = async {
            let asked = nodes
                .contains(&self.id)
                .then(|| self.ask(self.id, request, &nothing));
            self.within(patience, asked?).await
        };
        let (mut replies, own) = tokio::join!(self.ask_peers(&peers, request, patience), own);
        replies.extend(own.map(|reply| (self.id, reply)));
        replies
    }

    /// Puts the newest feature level into use, so that nodes of older versions can no longer connect.
    pub(super) async fn raise_level(&self) -> Result<(), Error> {
        self.roster.check_levels()?;
        if self.roster.known.lock().level_in_use >= LEVEL {
            return Ok(());
        }
        let news = Known {
            level_in_use: LEVEL,
            ..Known::default()
        };
        self.learn(news).await.map_err(Error::Unavailable)
    }

    /// Serves a call from another node and returns the encoded reply.
    pub(super) async fn serve(&self, call: Bytes) -> Bytes {
        let attempt = async {
            let (request, body) = unpack(&call)?;
            let wait_max = wait_of(&call);
            match (self.answer(&request, &body, wait_max).await?, request) {
                (body, _) if body.len() <= BODY_BYTES_MAX => Ok(body),
                (body, Request::Writes | Request::Collect(_)) => Ok(body),
                (_, Request::Write(_)) => Err(Error::Unknown.into()),
                (body, _) => Err(too_large(body.len(), BODY_BYTES_MAX).into()),
            }
        };
        // A worker that has failed never answers, so the call must also end when the node stops.
        let attempt = self.within(Duration::MAX, attempt).await;
        pack_attempt(&attempt.unwrap_or_else(|| Err(Error::Unknown.into())))
    }

    /// Serves a request with the local replica. A write is refused if it would wait for the machine for longer
    /// than `wait_max`.
    pub(super) async fn answer(&self, request: &Request, body: &Bytes, wait_max: Duration) -> Attempt {
        match request {
            Request::Write(group) => {
                let mut outcomes = self.propose(*group, vec![body.clone()], wait_max).await?;
                unless_shed(outcomes.remove(0)?)
            }
            Request::Read(group, policy) => {
                let policy = self.options.read_policy(*policy);
                Ok(self.rafts.of(*group).read_as(body.clone(), policy).await?)
            }
            // The other requests are boxed, because they would make the future of every read large.
            _ => Box::pin(self.answer_other(request, body, wait_max)).await,
        }
    }

    async fn answer_other(&self, request: &Request, body: &Bytes, wait_max: Duration) -> Attempt {
        let done = match request {
            Request::Write(_) | Request::Read(..) => unreachable!("`answer` serves it"),
            Request::Batch(group) => return self.write_batch(*group, body, wait_max).await,
            Request::Writes => return self.propose_forwarded(body).await,
            Request::Collect(token) => {
                let queue = self.uncollected.take(*token).ok_or(Error::Unknown)?;
                return Ok(self.uncollected.reply(queue, &self.signals.deadlines).await);
            }
            Request::Members(group) => return self.members(*group).await,
            Request::Report(group) => return self.report(*group).await,
            Request::Status(group) => return Ok(encode_plain(&self.status(*group).await).into()),
            Request::CommandTime(group) => {
                return Ok(encode_plain(&self.handovers.command_time(*group)).into());
            }
            Request::LastRecord => return Ok(encode_plain(&self.roster.last_record()).into()),
            Request::HasGroups => return Ok(encode_plain(&!self.living.lock().is_empty()).into()),
            Request::Traces(groups) => return self.report_traces(groups).await,
            Request::Survey => return self.report_replicas().await,
            Request::Place(group) => return self.place(*group).await,
            Request::Campaign(group) => {
                self.campaign_if_new(*group).await;
                Ok(())
            }
            Request::Delete(group) => self.delete(*group).await,
            Request::Destroy(group) => {
                self.destroy(*group).await;
                Ok(())
            }
            Request::Change(group, goals) => self.change(*group, goals).await,
            Request::SetVoters(group, voters, others) => self.set_voters(*group, voters, *others).await,
            Request::Force(group, entry) => self.append_forced(*group, entry.clone()).await,
            Request::Transfer(group, node) => self.transfer(*group, *node).await,
            Request::Promise(group, founders) => return self.promise(*group, founders).await,
            Request::Bind(group, founders) => self.bind(*group, founders).await,
            Request::Bear(group, founders) => self.create_founder(*group, founders).await,
            Request::Release(node) => self.release(*node).await,
            Request::Learn(known) => self.learn(known.clone()).await.map_err(Miss::Later),
        };
        done.map(|()| Bytes::new())
    }

    /// Fails if an entry of `bytes` bytes is too large for the log of a known node.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let most = self.roster.payload_bytes_max();
        if bytes > most {
            Err(too_large(bytes, most))
        } else {
            Ok(())
        }
    }

    /// Proposes the `payloads` up to the first one that is too large or cannot be decoded, because committing
    /// it would stop every replica. Returns their outcomes, or fails if the very first is invalid. A response may
    /// be [`SHED`](crate::worker::SHED).
    pub(super) async fn propose(
        &self,
        group: GroupId,
        mut payloads: Vec<Bytes>,
        wait_max: Duration,
    ) -> Result<Vec<Result<Bytes, Failure>>, Error> {
        self.check_size(payloads[0].len())?;
        let fitting = payloads[1..]
            .iter()
            .take_while(|payload| self.check_size(payload.len()).is_ok());
        payloads.truncate(1 + fitting.count());
        let commands = self.decode_commands(group, &mut payloads)?;
        let raft = self.rafts.of(group);
        Ok(raft.write_many_with(payloads, commands, Some(wait_max)).await)
    }

    fn decode_commands(&self, group: GroupId, payloads: &mut Vec<Bytes>) -> Result<Attachment, Error> {
        match group {
            META => Adapter::<Catalog>::check(payloads),
            _ => (self.check)(payloads),
        }
    }

    /// Proposes each valid write of a [`Request::Writes`], and returns the first reply.
    async fn propose_forwarded(&self, body: &Bytes) -> Attempt {
        let writes = ForwardedWrite::decode_all(body);
        let writes = writes.ok_or_else(|| Error::Encoding("the list of writes is malformed".to_owned()))?;
        let queue = OutcomeQueue::new(writes.len());
        let mut payloads = Vec::with_capacity(1);
        for (position, write) in (0..).zip(writes) {
            let fits = self.check_size(write.payload.len());
            payloads.push(write.payload);
            let command = fits.and_then(|()| self.decode_commands(write.group, &mut payloads));
            let payload = payloads.pop().expect("the first payload always remains");
            match command {
                Ok(command) => {
                    let ticket = queue.ticket(position, command, write.wait_max);
                    self.intake.propose(write.group, payload, ticket);
                }
                Err(error) => queue.push(position, Err(error.into())),
            }
        }
        Ok(self.uncollected.reply(queue, &self.signals.deadlines).await)
    }

    /// Returns `true` if this disk has or had state for `group`. There is no gap between the two checks,
    /// because a group is removed from `living` only after its tombstone is durable.
    pub(super) async fn has_or_had(&self, group: GroupId, timeout: Duration) -> Result<bool, Error> {
        if self.living.lock().contains_key(&group) {
            return Ok(true);
        }
        let had = self.within(timeout, self.has_tombstone(group)).await;
        had.ok_or_else(|| self.timed_out(format!("the storage of {} does not respond", self.id)))
    }

    /// Returns `true` if a replica of `group` was removed from this disk.
    pub(super) async fn has_tombstone(&self, group: GroupId) -> bool {
        let roster = Arc::clone(&self.roster);
        self.background
            .blocking(move || roster.has_tombstone(group))
            .await
    }

    /// Returns the current status of the local replica. Returns `None` if there is no replica, or if it is
    /// still waiting for its first snapshot.
    pub(super) async fn status(&self, group: GroupId) -> Option<Status> {
        let raft = self.rafts.of(group);
        let status = self.within(Duration::MAX, raft.status()).await.flatten();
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
            Refusal::NotLeader(None) => Miss::Later(
                "no leader is known: is a majority of the voters up, or are their disks slow?".to_owned(),
            ),
            Refusal::NoSuchGroup => Miss::NoReplica,
            Refusal::NoSpace => Error::NoSpace.into(),
            Refusal::TooLarge | Refusal::NotVoter | Refusal::Change(NoVoters | TooMany) => {
                Error::Invalid(refusal.to_string()).into()
            }
            Refusal::Overloaded | Refusal::Change(_) | Refusal::Stopping => Miss::Later(refusal.to_string()),
        }
    }
}
