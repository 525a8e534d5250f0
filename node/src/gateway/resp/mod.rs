//! The Redis gateway: RESP2 and RESP3 over TCP to requests of the service, and back. It holds no data and decides
//! nothing about it: routing, retries and deadlines are the service's, what commands do is the state machine's.
//!
//! The files stand in layers, the lowest first, and each uses only those that are named before it (`tests/src/tidy/layers.rs`):
//!
//! 1. Bytes to arguments, and replies to bytes: `limits`, `help`, `codec`, `reply`, `room`.
//! 2. What is asked of ranges, and how their answers become one reply: `part`, `bits`, `spec`, `shape`, `counts`, `cursors`, `draw`,
//!    `flush`, `reading`, `gather`.
//! 3. A call of a command: `node`, `call`.
//! 4. The commands: `connection_commands`, `server_commands`, `string_commands`, `bit_commands`, `key_commands`, `tool_commands`,
//!    `transaction_commands`, `table`.
//! 5. The order of a connection's commands: `group_order`, `pipeline`.
//! 6. A connection: `session`, `connection`.

mod bit_commands;
mod bits;
mod call;
mod codec;
mod connection;
mod connection_commands;
mod counts;
mod cursors;
mod draw;
mod flush;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gather;
mod group_order;
mod help;
mod key_commands;
mod limits;
mod node;
mod part;
mod pipeline;
mod reading;
mod reply;
mod room;
mod server_commands;
mod session;
mod shape;
mod spec;
mod string_commands;
mod table;
mod tool_commands;
mod transaction_commands;

#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
mod honesty_tests;
#[cfg(test)]
mod tests;

pub use node::{RespCounters, RespOptions};

use crate::service::Service;
use node::{Client, Node};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Serves clients until `shutdown` turns true (or its sender is gone), then until their replies are sent.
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
                // Out of descriptors, or the peer was faster: pause so that this does not spin.
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection");
                    // pace: out of descriptors, most likely: let some connections end.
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

/// After a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Clients that are told at the same time that they are too many; more are hung up on, as each takes a descriptor.
const REFUSED_AT_ONCE: usize = 64;

/// Begins to serve a connection, or refuses it.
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
