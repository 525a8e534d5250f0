//! Measures openraft with a log, a state machine and a network that are as lean as those for multiraft.
//! Commands go through [`Raft::client_write`] or [`Raft::client_write_many`] on the leader.

mod network;

use bench_driver::{BatchWriter, Cluster, ENTRIES_PER_CHECKPOINT, MEMBERS, Plan, Put, Totals};
use bench_openraft::{Log, Machine, Member, config};
use clap::Parser;
use futures::StreamExt;
use network::{Network, Peers};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::WriteOption;
use openraft::{Config, EmptyNode, Raft};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The pause before a rejected write is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The number of rejections of one write after which the run fails.
const ATTEMPTS_MAX: usize = 3_000;

/// Measure three openraft nodes in this process, and print the result as JSON.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    plan: Plan,
    /// Enable `broadcast_submitted_on_append`, which starts replication sooner but forms smaller batches.
    #[arg(long)]
    eager: bool,
    /// Encode and decode the commands of each append request with MessagePack.
    #[arg(long)]
    encode: bool,
}

fn main() {
    let Arguments { plan, eager, encode } = Arguments::parse();
    let groups = plan.groups;
    let config = config(&plan, eager, ENTRIES_PER_CHECKPOINT);
    bench_driver::run(plan, Nodes::start(groups, config, encode))
}

/// All groups of the benchmark.
struct Nodes(Vec<Group>);

struct Group {
    members: Vec<Member>,
    machines: [Machine; MEMBERS],
    /// The presumed leader's index in `members`.
    leader: AtomicUsize,
}

impl Nodes {
    /// Starts the groups, with their leaders spread evenly over the members.
    async fn start(count: usize, config: Arc<Config>, encode: bool) -> Nodes {
        let mut groups = Vec::with_capacity(count);
        for group in 0..count {
            groups.push(Group::start(group % MEMBERS, &config, encode).await);
        }
        Nodes(groups)
    }
}

impl Group {
    async fn start(leader: usize, config: &Arc<Config>, encode: bool) -> Group {
        let peers = Peers::default();
        let machines = <[Machine; MEMBERS]>::default();
        let mut members = Vec::with_capacity(MEMBERS);
        for (id, machine) in (0..).zip(machines.clone()) {
            let network = Network {
                peers: Arc::clone(&peers),
                encode,
            };
            let member = Raft::new(id, Arc::clone(config), network, Log::default(), machine);
            members.push(member.await.expect("the member starts"));
        }
        let members = peers.get_or_init(|| members).clone();
        let voters: BTreeMap<u64, EmptyNode> = (0..MEMBERS as u64).map(|id| (id, EmptyNode {})).collect();
        let initialized = members[leader].initialize(voters).await;
        initialized.expect("the group is initialized");
        Group {
            members,
            machines,
            leader: AtomicUsize::new(leader),
        }
    }
}

/// One writer's handle to the leader. A batch is not retried, because a part of it may have taken effect.
struct LeaderWriter(Member);

impl BatchWriter for LeaderWriter {
    async fn write_batch(&self, commands: Vec<Put>) -> Vec<u64> {
        let mut answers = Vec::with_capacity(commands.len());
        let submitted = self.0.client_write_many(commands, WriteOption::default());
        let mut results = submitted.await.expect("the leader runs");
        while let Some(result) = results.next().await {
            let written = result.expect("the leader runs").expect("the write succeeds");
            answers.push(written.response);
        }
        answers
    }
}

impl Cluster for Nodes {
    type BatchWriter = LeaderWriter;

    fn batch_writer(&self, group: usize) -> LeaderWriter {
        let group = &self.0[group];
        LeaderWriter(group.members[group.leader.load(Ordering::Relaxed)].clone())
    }

    /// Writes through the leader, and retries if the member rejects the write because it does not lead.
    async fn write(&self, group: usize, mut command: Put) -> u64 {
        let group = &self.0[group];
        let key = command.key();
        for _ in 0..ATTEMPTS_MAX {
            let member = &group.members[group.leader.load(Ordering::Relaxed)];
            match member.client_write(command).await {
                Ok(response) => return response.data,
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {}
                Err(error) => panic!("a write failed: {error}"),
            }
            // pace: Leaders change rarely, so a pause before the retry does not distort the measurement.
            tokio::time::sleep(RETRY_PAUSE).await;
            if let Some(leader) = member.current_leader().await {
                group.leader.store(leader as usize, Ordering::Relaxed);
            }
            // Create the command again, so that the first attempt does not pay for a clone.
            command = Put::new(key);
        }
        panic!("no leader accepted a write in {ATTEMPTS_MAX} attempts: raise --heartbeat")
    }

    async fn totals(&self, group: usize, member: usize) -> Totals {
        self.0[group].machines[member].totals()
    }
}
