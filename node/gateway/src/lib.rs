//! The gateways through which clients reach a node. The Redis gateway serves RESP2 and RESP3 over TCP, with
//! or without TLS. The gateway for native clients is in [`native`].
//!
//! A gateway translates its protocol into requests and programs for `flotilla_router::Router`, and translates the
//! answers into replies. It stores no data. The router decides how a request runs and when it is retried, and the
//! state machine in `flotilla_kv` defines what each command does.
//!
//! In this crate, a Redis client sends a *command* and receives a *reply*. For that command, the gateway
//! sends one or more *requests* to ranges and receives their *answers*.
//!
//! Both gateways count what their clients hold in [`memory`], and run on a [`runtime`]. The other modules
//! form the Redis gateway, and each uses only the ones before it:
//!
//! 1. [`limits`] has the fixed limits, `protocol` parses commands and writes replies, and `peer_call` lists
//!    the kinds of calls between gateways.
//! 2. `fairness` keeps one client or user from taking the whole node, and `meters` counts calls and errors.
//! 3. `database` maps the keys of the selected database to stored keys, and `fanout` spreads one command over
//!    several ranges or steps. `quota` keeps a tenant within its limit on size.
//! 4. `clients` holds what a node knows about its connections, such as the keys that they wait for or cache.
//! 5. `pubsub` carries published messages and keyspace events between nodes, and `discovery` chooses the
//!    nodes that Sentinel and Cluster clients use.
//! 6. `scripts` caches Lua scripts, and runs them for the router's programs. `functions` has the node's
//!    copy of the libraries of functions.
//! 7. `diagnostics` collects what INFO, MONITOR and ACL LOG show, and `node` is the state that the
//!    connections of a tenant share.
//! 8. `dispatch` runs the commands that are not one request, and `login` determines the user of
//!    a connection.
//! 9. `commands` has one file for each family of commands, and checks them against the user's rights.
//! 10. `connection` accepts and serves sockets, and keeps the commands of a pipeline in order.
//! 11. [`redis`] starts the Redis gateway.
//!
//! The native gateway uses their rights and databases, and passes its clients' Redis commands to `connection`.
//!
//! The server mostly waits, so it is less optimized than this crate. Rust compiles a generic function in the
//! crate that calls it, and the body of an async function in the crate that spawns it. The server therefore
//! starts the runtimes and the Redis gateway through functions that are neither generic nor async.

mod clients;
mod commands;
mod connection;
mod database;
mod diagnostics;
mod discovery;
mod dispatch;
mod fairness;
mod fanout;
mod functions;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod limits;
mod login;
mod meters;
pub mod native;
mod node;
mod peer_call;
mod protocol;
mod pubsub;
mod quota;
pub mod redis;
pub mod runtime;
mod scripts;
mod value_limit;

#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
mod tests;

pub use commands::translator::Translator;
pub use connection::port::{Handshake, Port};
pub use connection::stream::Stream;
pub use discovery::readiness::ClientReadiness;
pub use discovery::sentinel::SentinelOptions;
pub use flotilla_router::memory;
pub use meters::{CallFigures, CommandFigures, Meters};
pub use node::{RespCounters, RespOptions, RunningGateway, TenantFigures};
pub use pubsub::bus::registry::PubSubCounters;

use clients::client::{self, Client};
use connection::port::{self, AcceptedSocket};
use dispatch::blocking;
use flotilla_router::service::Service;
use node::Node;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Serves Redis clients on `ports` until `shutdown` becomes `true` or its sender is dropped. Then stops accepting
/// connections, and returns once the pending replies have been sent.
pub async fn serve(
    ports: Vec<Port>,
    service: Arc<dyn Service>,
    options: RespOptions,
    shutdown: watch::Receiver<bool>,
) {
    let node = Node::new(service, options);
    commands::script::delegated::accept(&node, commands::table::lookup);
    // Gateways that tests start with the same options share the cell, and the first one keeps it.
    let _ = node.options.running.set(RunningGateway {
        node: Arc::downgrade(&node),
        runtime: tokio::runtime::Handle::current(),
        quota: node.quota.clone(),
    });
    tokio::select! {
        () = serve_clients(node.clone(), ports, shutdown) => {}
        () = node.maintain() => {}
        () = node.router.programs.maintain() => {}
        () = node.notifier.maintain() => {}
        () = blocking::poll(&node) => {}
        () = node.sentinel.maintain(&node.notifier, &node.directory) => {}
        () = node.pulse.maintain() => {}
    }
}

async fn serve_clients(node: Arc<Node>, mut ports: Vec<Port>, mut shutdown: watch::Receiver<bool>) {
    let mut connections = tokio::task::JoinSet::new();
    let mut policy_changes = node.options.guard.changes();
    // The table may have changed before the subscription.
    node.follow_table();
    let mut readiness = node.options.readiness.clone();
    while !*shutdown.borrow() {
        tokio::select! {
            accepted = port::accept(&mut ports) => match accepted {
                Ok(incoming) => take(&node, incoming, &shutdown, &mut connections),
                // Either the process is out of file descriptors, or the client has already disconnected.
                // Pause so that the loop does not spin.
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection");
                    // pace: The process has probably run out of file descriptors, so the loop sleeps to let
                    // connections close before it accepts again.
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
            // Idle connections must notice a change too, because it may close them.
            Ok(()) = policy_changes.changed() => {
                node.follow_table();
                node.wake_clients();
            }
            Ok(()) = readiness.changed() => node.dismiss_if_cut_off(),
            changed = shutdown.changed() => if changed.is_err() { break },
        }
    }
    node.sentinel.stop();
    drop(ports);
    node.stop();
    while connections.join_next().await.is_some() {}
}

/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The timeout for sending the error to a rejected client, including its TLS handshake.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of clients beyond `clients_max` that can be sent the error "max number of clients reached" at
/// the same time. Further connections are closed without an error, because each one uses a file descriptor.
const REFUSED_AT_ONCE: usize = 64;

/// Spawns a task that serves a new connection, or rejects the connection if the node has too many, and
/// none of them can be evicted.
fn take(
    node: &Arc<Node>,
    incoming: AcceptedSocket,
    shutdown: &watch::Receiver<bool>,
    connections: &mut tokio::task::JoinSet<()>,
) {
    let number = node.options.counters.connections.fetch_add(1, Ordering::Relaxed) + 1;
    let id = client::id_of(node.service.node(), number);
    if connections.len() >= node.options.clients_max && !node.lobby.evict() {
        node.options
            .counters
            .connections_refused
            .fetch_add(1, Ordering::Relaxed);
        if connections.len() < node.options.clients_max + REFUSED_AT_ONCE {
            connections.spawn(async { drop(tokio::time::timeout(REFUSAL_TIMEOUT, refuse(incoming)).await) });
        }
        return;
    }
    let Ok(local) = incoming.socket.local_addr() else {
        return;
    };
    let mut client = Client::new(id, incoming.address, local);
    client.is_tls = incoming.is_tls();
    let client = Arc::new(client);
    let node = node.clone();
    let mut shutdown = shutdown.clone();
    let task = client.task.clone();
    let waiting = node.lobby.enter(id, task.clone());
    let handle = connections.spawn(async move {
        let opened = tokio::select! {
            biased;
            opened = open(&node, incoming) => opened.ok(),
            _ = shutdown.wait_for(|stop| *stop) => None,
        };
        let Some(stream) = opened else { return };
        drop(waiting);
        let _registration = node.register(&client);
        connection::run(node.clone(), client, stream).await;
    });
    task.get_or_init(|| handle);
}

/// Performs the handshake, and, just after the node's start, waits until its table of users is current.
async fn open(node: &Node, incoming: AcceptedSocket) -> io::Result<Stream> {
    let stream = incoming.open().await?;
    // After the deadline, the client gets an error for each command that needs the table. A health check's PING
    // must not wait on a node whose peers are down.
    let deadline = node.started + node.options.request_timeout;
    let _ = tokio::time::timeout_at(deadline.into(), node.options.guard.synchronized()).await;
    Ok(stream)
}

async fn refuse(incoming: AcceptedSocket) -> io::Result<()> {
    let is_tls = incoming.is_tls();
    let mut stream = incoming.open().await?;
    stream.socket().writable().await?;
    // The send buffer of a new socket has room for the whole line.
    stream.try_write(b"-ERR max number of clients reached\r\n")?;
    // Waiting for the client to close its side would use up `REFUSED_AT_ONCE`.
    if is_tls {
        stream.close().await;
    }
    Ok(())
}
