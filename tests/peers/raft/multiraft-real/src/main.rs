//! Measures multiraft as its guide sets it up: three processes, each with a node from [`Builder`] on
//! [`Directory`] and [`Quic`]. Only the timeouts differ from the defaults, and many groups may quiesce.

mod certificates;

use bench_driver::{Layout, MEMBERS, Plan, Put, Replica, Totals};
use clap::Parser;
use multiraft::node::{Builder, Context, Error, Machine, Node, Options, Raft};
use multiraft::{GroupId, NodeId, ReadPolicy};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use store_redb::Directory;
use transport_quic::{Credentials, Quic};

/// Measure three multiraft processes with disks and QUIC, and print the result as JSON.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    layout: Layout,
    /// Run QUIC on the program's runtime, instead of on its own thread.
    #[arg(long)]
    shared: bool,
    /// Let another node lead, so that every write is forwarded.
    #[arg(long)]
    forwarded: bool,
}

fn main() {
    let Arguments {
        plan,
        layout,
        shared,
        forwarded,
    } = Arguments::parse();
    let options = options(&plan);
    let leader = NodeId(if forwarded { 2 } else { 1 });
    let groups = plan.groups as u64;
    let start = |member, addresses| async move {
        let node = Arc::new(start_node(member, addresses, options, shared));
        let server = |group| Server {
            raft: node.raft(GroupId(group)),
            _node: Arc::clone(&node),
            leader,
        };
        (1..=groups).map(server).collect()
    };
    bench_driver::run_real(plan, layout, start)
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
    options.raft.rests = plan.groups > 1;
    options
}

/// The node of this process, and its handle to one group.
struct Server {
    _node: Arc<Node<State>>,
    raft: Raft<State>,
    /// The node that must lead during the measurement.
    leader: NodeId,
}

fn start_node(member: usize, addresses: Vec<SocketAddr>, options: Options, is_shared: bool) -> Node<State> {
    let id = NodeId(member as u64 + 1);
    let credentials = Credentials::load(".", id).expect("the certificates are valid");
    let runtime = tokio::runtime::Handle::current();
    let mut network = Quic::new(credentials, addresses[member]).peers(node_ids().zip(addresses));
    if is_shared {
        network = network.runtime(runtime.clone());
    }
    let storage = Directory::new(format!("data-{member}"));
    let builder = Builder::new(id, storage, network, |_| State::default());
    let builder = builder.runtime(runtime);
    builder.options(options).start().expect("the node starts")
}

impl Replica for Server {
    fn prepare(directory: &Path) {
        certificates::create(directory, node_ids());
    }

    async fn lead(&self) {
        loop {
            match self.raft.found(node_ids()).await {
                Err(Error::Unavailable(why)) => eprintln!("not founded yet: {why}"),
                founded => break founded.expect("the group is bootstrapped"),
            }
        }
        let transfer = self.raft.transfer_leadership(self.leader);
        transfer.await.expect("the leadership is transferred");
    }

    async fn is_leader(&self) -> bool {
        self.raft.members().await.expect("the group has a leader").leader == self.leader
    }

    async fn write(&self, command: Put) -> u64 {
        self.raft.write(command).await.expect("the write succeeds")
    }

    async fn totals(&self) -> Totals {
        let read = self.raft.read_as((), ReadPolicy::Here);
        read.await.expect("the read succeeds")
    }
}
