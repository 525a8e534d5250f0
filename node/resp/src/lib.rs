//! The Redis gateway, which serves RESP2 and RESP3 over TCP.
//!
//! The gateway translates Redis commands into requests to a `Service`, and translates the answers into
//! replies. It stores no data. The service handles routing, retries and timeouts, and the state machine in
//! `flotilla_kv` defines what each command does.
//!
//! In this crate, a client sends a *command* and receives a *reply*. For that command, the gateway sends one
//! or more *requests* to ranges and receives their *answers*.
//!
//! Each of these modules uses only the ones before it:
//!
//! 1. `protocol` parses commands and writes replies.
//! 2. `database` maps the keys of the selected database to stored keys.
//! 3. `fanout` spreads one command over several ranges or steps, and combines the answers.
//! 4. `commands` has one file for each family of commands.
//! 5. `connection` serves a socket, and keeps the commands of a pipeline in order.

mod commands;
mod connection;
mod database;
mod fanout;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod limits;
mod node;
mod protocol;
mod room;

#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
mod honesty_tests;
#[cfg(test)]
mod tests;

pub use node::{RespCounters, RespOptions};

use flotilla_service::Service;
use node::{Client, Node};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The target of this module's log lines. Users name it in `log.level`, so it must not change.
const LOG_TARGET: &str = "flotilla::gateway::resp";

/// Serves Redis clients until `shutdown` becomes `true` or its sender is dropped. Then stops accepting
/// connections, and returns once the pending replies have been sent.
pub async fn serve(
    listener: TcpListener,
    service: Arc<dyn Service>,
    options: RespOptions,
    mut shutdown: watch::Receiver<bool>,
) {
    let node = Arc::new(Node::new(service, options));
    let mut connections = tokio::task::JoinSet::new();
    while !*shutdown.borrow() {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) => take(&node, stream, address, &shutdown, &mut connections),
                // Either the process is out of file descriptors, or the client has already disconnected.
                // Pause so that the loop does not spin.
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "could not accept a connection");
                    // pace: The process has probably run out of file descriptors, so the loop sleeps to let
                    // connections close before it accepts again.
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
            changed = shutdown.changed() => if changed.is_err() { break },
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// The pause after a failed `accept`. Also the timeout for sending the error to a rejected client.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The number of clients beyond `clients_max` that can be sent the error "max number of clients reached" at
/// the same time. Further connections are closed without an error, because each one uses a file descriptor.
const REFUSED_AT_ONCE: usize = 64;

/// Spawns a task that serves a new connection, or rejects the connection if the node has too many.
fn take(
    node: &Arc<Node>,
    stream: TcpStream,
    address: SocketAddr,
    shutdown: &watch::Receiver<bool>,
    connections: &mut tokio::task::JoinSet<()>,
) {
    let id = node.options.counters.connections.fetch_add(1, Ordering::Relaxed) + 1;
    if connections.len() >= node.options.clients_max {
        node.options
            .counters
            .connections_refused
            .fetch_add(1, Ordering::Relaxed);
        if connections.len() < node.options.clients_max + REFUSED_AT_ONCE {
            connections.spawn(refuse(stream));
        }
        return;
    }
    let Ok(local) = stream.local_addr() else { return };
    let client = Arc::new(Client {
        id,
        address,
        local,
        since: Instant::now(),
        facts: Mutex::default(),
    });
    let (node, shutdown) = (node.clone(), shutdown.clone());
    connections.spawn(async move {
        node.enter(&client);
        connection::run(node.clone(), client.clone(), stream, shutdown).await;
        node.leave(&client);
    });
}

async fn refuse(mut stream: TcpStream) {
    let text = b"-ERR max number of clients reached\r\n";
    let _ = tokio::time::timeout(ACCEPT_PAUSE, stream.write_all(text)).await;
}
