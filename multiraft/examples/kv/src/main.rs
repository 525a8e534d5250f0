//! A replicated key-value service with one Raft group, on a real disk and a network with mutual TLS.
//! `README.md` shows how to run three nodes.

mod http;
mod machine;

use clap::Parser;
use machine::Kv;
use multiraft::node::{Builder, Cause, Error};
use multiraft::{GroupId, NodeId};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use store_redb::Directory;
use transport_quic::{Credentials, Quic};

const GROUP: GroupId = GroupId(1);

/// Run one node of the key-value service, with certificates in ./certs and data in ./data-ID.
#[derive(Parser)]
struct Arguments {
    /// The ID of this node, starting at 1.
    id: u64,
    /// The address to listen on, with UDP for other nodes and TCP for HTTP.
    listen: SocketAddr,
    /// The addresses of other nodes, as ID=HOST:PORT,... The list may include this node.
    #[arg(long, value_delimiter = ',', value_parser = peer)]
    peers: Vec<(NodeId, String)>,
    /// Bootstrap the group with the peers, unless this disk already has it. Without this flag, the node waits
    /// to be added.
    #[arg(long)]
    found: bool,
}

fn peer(text: &str) -> Result<(NodeId, String), Cause> {
    let (id, address) = text.split_once('=').ok_or("expected ID=HOST:PORT")?;
    Ok((NodeId(id.parse()?), address.to_owned()))
}

async fn run(arguments: Arguments) -> Result<(), Cause> {
    let id = NodeId(arguments.id);
    let storage = Directory::new(format!("data-{}", id.0));
    let network = Quic::new(Credentials::load("certs", id)?, arguments.listen).peers(arguments.peers.clone());
    let node = Arc::new(Builder::new(id, storage, network, |_| Kv::default()).start()?);

    if arguments.found {
        let founders = || arguments.peers.iter().map(|(peer, _)| *peer).chain([id]);
        loop {
            match node.raft(GROUP).found(founders()).await {
                Err(Error::Unavailable(why)) => eprintln!("not founded yet: {why}"),
                founded => break founded?,
            }
        }
    }

    let listener = tokio::net::TcpListener::bind(arguments.listen).await?;
    eprintln!("serving http://{}", arguments.listen);
    tokio::select! {
        served = axum::serve(listener, http::routes(Arc::clone(&node))) => Ok(served?),
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        why = node.stopped() => Err(why.into()),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}
