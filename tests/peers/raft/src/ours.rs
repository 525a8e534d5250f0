//! multiraft through its public handle: three hosts with one worker each, and all groups on all hosts.

use crate::MEMBERS;
use crate::drive::{Cluster, Plan};
use crate::memory::{Count, MemLog};
use bytes::Bytes;
use multiraft::host::{Failure, Host, Intake, Raft, WorkerParts};
use multiraft::{
    Birth, Control, EntryId, GroupId, InboxLimits, Membership, NodeId, Options, Outgoing, RaftNetwork,
    Refusal, ReplicaId, RoleKind, WorkerOptions,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// The command of every write.
pub const COMMAND: Bytes = Bytes::from_static(b"\0\0\0\0\0\0\0\x01");

/// All Raft groups of the benchmark, and the three multiraft hosts that run them in this process.
pub struct Nodes {
    groups: Vec<Group>,
    _hosts: Vec<Host>,
}

struct Group {
    rafts: Vec<Raft>,
    /// The presumed leader's index in `rafts`.
    leader: AtomicUsize,
}

/// One node's network, implemented as a function call.
struct Link {
    node: NodeId,
    intakes: Arc<[Intake]>,
}

impl RaftNetwork for Link {
    fn send(&self, outgoing: Outgoing) {
        self.intakes[place(outgoing.to)].hand_over(self.node, outgoing.frame.contents);
    }

    fn is_in_process(&self) -> bool {
        true
    }
}

/// Returns a node's index. Nodes and replicas are numbered from 1.
pub fn place(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).expect("three nodes")
}

/// Returns the options for each worker and its replicas.
pub fn options(plan: &Plan, seed: u64) -> WorkerOptions {
    let (election_timeout_min, election_timeout_max) = plan.election_timeouts();
    WorkerOptions {
        seed,
        replica: Options {
            election_timeout_min,
            election_timeout_max,
            heartbeat_interval: plan.heartbeat,
            rests: true,
            // Appends can be large, because messages are passed in memory and never encoded into frames.
            append_bytes_max: 1 << 20,
            ..Options::default()
        },
        ..WorkerOptions::default()
    }
}

/// Returns the request that creates the replica of `group` on `node`.
pub fn birth(group: usize, node: u64) -> Control {
    Control::Create(Box::new(Birth {
        group: group_id(group),
        replica: ReplicaId(node),
        membership: Membership::of_voters((1..=MEMBERS as u64).map(|node| (ReplicaId(node), NodeId(node)))),
        base: EntryId::ZERO,
        split: None,
        descriptor: Bytes::new(),
    }))
}

pub fn group_id(group: usize) -> GroupId {
    GroupId(group as u64 + 1)
}

fn start_node(plan: &Plan, node: u64, intakes: &Arc<[Intake]>) -> Host {
    let intake = intakes[place(NodeId(node))].clone();
    let link = Arc::new(Link {
        node: NodeId(node),
        intakes: Arc::clone(intakes),
    });
    let storage = MemLog::new(intake.sink(0, link.clone()));
    for group in 0..plan.groups {
        intake.order(birth(group, node));
    }
    let parts = WorkerParts {
        storage,
        machine: Count::default(),
        restored: Vec::new(),
    };
    let (parts, options) = (vec![parts], options(plan, node));
    match plan.own_threads {
        true => Host::start(intake, link, parts, &options, Arc::new(())),
        false => Host::start_on(&Handle::current(), intake, link, parts, &options, Arc::new(())),
    }
}

impl Cluster for Nodes {
    async fn start(plan: &Plan) -> Nodes {
        let intakes: Arc<[Intake]> = (0..MEMBERS)
            .map(|_| Intake::new(1, InboxLimits::default()))
            .collect();
        let hosts: Vec<Host> = (1..=MEMBERS as u64)
            .map(|node| start_node(plan, node, &intakes))
            .collect();
        let groups: Vec<Group> = (0..plan.groups)
            .map(|group| Group {
                rafts: hosts.iter().map(|host| host.raft(group_id(group))).collect(),
                leader: AtomicUsize::new(group % MEMBERS),
            })
            .collect();
        for group in &groups {
            let raft = &group.rafts[group.leader.load(Ordering::Relaxed)];
            raft.campaign();
            let mut metrics = raft.metrics();
            let leads = metrics.wait_for(|status| {
                status
                    .as_ref()
                    .is_some_and(|status| status.role == RoleKind::Leader)
            });
            tokio::time::timeout(Duration::from_secs(10), leads)
                .await
                .expect("elected in time")
                .expect("the host runs");
        }
        Nodes {
            groups,
            _hosts: hosts,
        }
    }

    async fn write(&self, group: usize, batch: usize) {
        let group = &self.groups[group];
        loop {
            let raft = &group.rafts[group.leader.load(Ordering::Relaxed)];
            let failure = match batch {
                1 => raft.write(COMMAND).await.err(),
                _ => raft
                    .write_many(vec![COMMAND; batch])
                    .await
                    .into_iter()
                    .find_map(Result::err),
            };
            match failure {
                None => return,
                Some(Failure::Refused(Refusal::NotLeader(Some(node)))) => {
                    group.leader.store(place(node), Ordering::Relaxed)
                }
                Some(failure) => eprintln!("a write failed: {failure}"),
            }
            // pace: Leaders change rarely, so a pause before the retry does not distort the measurement.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
