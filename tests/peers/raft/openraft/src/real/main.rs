//! Measures openraft in three processes, with a durable log and pipelined TCP connections.

mod client;
mod journal;
mod log;
mod multiplexer;
mod server;
mod wire;

use bench_driver::{Layout, MEMBERS, Plan, Put, Replica, Totals};
use bench_openraft::{Machine, Member, config};
use clap::Parser;
use client::{Network, Peer};
use journal::Journal;
use log::DurableLog;
use openraft::{Config, EmptyNode, Raft};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The number of entries kept before a snapshot, so that a follower can catch up from the log after a slow sync.
const KEPT_ENTRIES: u64 = 50_000;

/// Measure three openraft processes with disks and TCP, and print the result as JSON.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    layout: Layout,
    /// Enable `broadcast_submitted_on_append`, which starts replication sooner but forms smaller batches.
    #[arg(long)]
    eager: bool,
}

fn main() {
    let Arguments { plan, layout, eager } = Arguments::parse();
    let config = config(&plan, eager, KEPT_ENTRIES);
    let groups = plan.groups;
    bench_driver::run_real(plan, layout, |member, addresses| {
        start(member, addresses, groups, config)
    })
}

/// This process's member of one group.
struct Server {
    raft: Member,
    machine: Machine,
}

/// Starts this process's member of each group. Several groups share one journal, and one connection to each peer.
async fn start(member: usize, addresses: Vec<SocketAddr>, groups: usize, config: Arc<Config>) -> Vec<Server> {
    let is_shared = groups > 1;
    let listener = TcpListener::bind(addresses[member]).await;
    let listener = listener.expect("the port is free");
    let journal = Journal::create(&format!("log-{member}"), is_shared).expect("the log file is created");
    let peer = |address| Arc::new(Peer::new(address, is_shared));
    let peers: Vec<Arc<Peer>> = addresses.into_iter().map(peer).collect();
    let mut servers = Vec::with_capacity(groups);
    for group in 0..groups {
        let machine = Machine::default();
        let log = DurableLog::new(group, journal.clone(), machine.clone());
        let peers = peers.clone();
        let network = Network { group, peers };
        let raft = Raft::new(member as u64, Arc::clone(&config), network, log, machine.clone());
        let raft = raft.await.expect("the member starts");
        servers.push(Server { raft, machine });
    }
    let members = servers.iter().map(|server| server.raft.clone()).collect();
    tokio::spawn(server::listen(listener, members, is_shared));
    servers
}

impl Replica for Server {
    async fn lead(&self) {
        let voters: BTreeMap<u64, EmptyNode> = (0..MEMBERS as u64).map(|id| (id, EmptyNode {})).collect();
        let initialized = self.raft.initialize(voters).await;
        initialized.expect("the group is initialized");
        // Entry 0 holds the membership, and entry 1 is the first entry of the leader.
        let wait = self.raft.wait(None);
        let applied = wait.applied_index_at_least(Some(1), "the first commit").await;
        applied.expect("the member runs");
    }

    async fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    async fn write(&self, command: Put) -> u64 {
        let response = self.raft.client_write(command).await;
        response.expect("the write succeeds").data
    }

    async fn totals(&self) -> Totals {
        self.machine.totals()
    }
}
