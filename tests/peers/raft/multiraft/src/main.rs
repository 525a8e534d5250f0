//! Measures multiraft as an application uses it: three nodes from [`Builder`], with a typed [`Machine`] and
//! commands that go through [`Raft::write`] or [`Session::write_batch`] on the leader's node.

mod network;
mod storage;

use bench_driver::{BatchWriter, Cluster, MEMBERS, Plan, Put, Totals};
use clap::Parser;
use multiraft::node::{Builder, Context, Machine, Node, Options, Raft, Session};
use multiraft::{GroupId, NodeId, ReadPolicy};
use network::Switch;
use serde::{Deserialize, Serialize};
use storage::Memory;

/// Measure three multiraft nodes in this process, and print the result as JSON.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    plan: Plan,
}

fn main() {
    let Arguments { plan } = Arguments::parse();
    bench_driver::run(plan.clone(), Nodes::start(plan))
}

#[derive(Default, Serialize, Deserialize)]
struct State(Totals);

impl Machine for State {
    type Command = Put;
    type Answer = u64;
    type Query = ();
    type Found = Totals;

    fn apply(&mut self, command: Put, _: &mut Context<'_>) -> u64 {
        self.0.apply(&command)
    }

    fn query(&self, (): (), _: &Context<'_>) -> Totals {
        self.0
    }
}

/// Three nodes, each with a replica of every group.
struct Nodes {
    nodes: Vec<Node<State>>,
    /// The handle to each group on the node that leads it.
    leaders: Vec<Raft<State>>,
}

fn node_ids() -> impl Iterator<Item = NodeId> {
    (1..=MEMBERS as u64).map(NodeId)
}

fn options(plan: &Plan) -> Options {
    let mut options = Options::default();
    options.raft.heartbeat_interval = plan.heartbeat();
    (
        options.raft.election_timeout_min,
        options.raft.election_timeout_max,
    ) = plan.election_timeouts();
    // Quiescence is the documented setting for many groups.
    options.raft.rests = plan.groups > 1;
    // The storage has no snapshots, so the log must keep the entries that a follower lacks.
    options.raft.kept_bytes_max = u64::MAX;
    options
}

impl Nodes {
    /// Starts the nodes, bootstraps the groups and spreads their leaders evenly.
    async fn start(plan: Plan) -> Nodes {
        let switch = Switch::default();
        let start = |id| {
            let builder = Builder::new(id, Memory, switch.clone(), |_| State::default());
            let builder = builder.runtime(tokio::runtime::Handle::current());
            builder.options(options(&plan)).start().expect("the node starts")
        };
        let nodes: Vec<Node<State>> = node_ids().map(start).collect();
        let mut leaders = Vec::with_capacity(plan.groups);
        for group in 0..plan.groups {
            let id = GroupId(group as u64 + 1);
            let leader = &nodes[group % MEMBERS];
            let first = nodes[0].raft(id);
            first.found(node_ids()).await.expect("the group is bootstrapped");
            let transfer = first.transfer_leadership(leader.id());
            transfer.await.expect("the leadership is transferred");
            leaders.push(leader.raft(id));
        }
        Nodes { nodes, leaders }
    }
}

/// One writer's session on the leader's node.
struct SessionWriter(Session<State>);

impl BatchWriter for SessionWriter {
    async fn write_batch(&self, commands: Vec<Put>) -> Vec<u64> {
        let results = self.0.write_batch(commands).await.into_iter();
        results
            .map(|result| result.expect("the write succeeds"))
            .collect()
    }
}

impl Cluster for Nodes {
    type BatchWriter = SessionWriter;

    fn batch_writer(&self, group: usize) -> SessionWriter {
        SessionWriter(self.leaders[group].session())
    }

    async fn write(&self, group: usize, command: Put) -> u64 {
        self.leaders[group]
            .write(command)
            .await
            .expect("the write succeeds")
    }

    async fn totals(&self, group: usize, member: usize) -> Totals {
        let raft = self.nodes[member].raft(self.leaders[group].group());
        raft.read_as((), ReadPolicy::Here)
            .await
            .expect("the read succeeds")
    }
}
