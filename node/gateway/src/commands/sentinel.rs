//! The commands SENTINEL and ROLE, with which clients find a node and fail over. `crate::discovery::sentinel`
//! makes the choice.

use super::call::{Call, Handler, Outcome, Work, commands};
use crate::clients::client::Client;
use crate::discovery::sentinel::choices::{Choices, Endpoint};
use crate::discovery::sentinel::wire::Address;
use crate::discovery::sentinel::{NAME_BYTES_MAX, needs_handover, service_of};
use crate::dispatch::task;
use crate::node::Node;
use crate::protocol::reply::{Refused, Reply};
use multiraft::NodeId;
use std::sync::Arc;

/// The commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "role" 1 [noscript loading stale fast] (0 0 0) server "Report the role that SENTINEL and CLUSTER give this node."
        => role;
    "sentinel" -2 [noscript loading stale] (0 0 0) server "Find a ready node, as a Redis Sentinel does." => sentinel, {
        "ckquorum" 3 "get-master-addr-by-name" 3 "help" 2 "master" 3 "masters" 2 "myid" 2 "replicas" 3
        "sentinels" 3 "slaves" 3
    };
};

/// The error of a node that cannot name a ready node. With any other code, redis-py 4 would not ask the next
/// Sentinel.
const NO_NODE: &str = "LOADING this node is cut off from its cluster: ask another node";

fn sentinel(call: &mut Call<'_>) -> Outcome {
    let subcommand = call.subcommand()?;
    if subcommand == "help" {
        return call.help();
    }
    let names = match call.arguments.iter().nth(2) {
        Some(name) => vec![service_name(name)?],
        None if subcommand == "masters" => call.node.options.sentinel.services.clone(),
        None => Vec::new(),
    };
    let question = Question {
        subcommand,
        services: names
            .iter()
            .map(|name| service_of(call.node.tenant, name))
            .collect(),
        names,
        client: call.session.client.clone(),
    };
    let protocol = call.session.protocol;
    Ok(Some(Work::spawn(0, move |node, ticket| async move {
        question.prepare(&node).await;
        task::answer(&ticket, protocol, |reply| question.answer(&node, reply));
    })))
}

fn service_name(name: &[u8]) -> Result<String, Refused> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic) {
        return Ok(String::from_utf8_lossy(name).into_owned());
    }
    Err(format!("ERR a service name must have 1 to {NAME_BYTES_MAX} ASCII characters, and no spaces").into())
}

struct Question {
    subcommand: &'static str,
    /// The services that the question is about, and the names by which the client knows them.
    services: Vec<String>,
    names: Vec<String>,
    client: Arc<Client>,
}

impl Question {
    /// Assigns nodes to the services, and waits until the nodes in the answer know that.
    async fn prepare(&self, node: &Node) {
        node.sentinel.await_candidates(&self.services).await;
        if !node.sentinel.reports.lock().is_current {
            return;
        }
        for name in &self.services {
            node.sentinel.add_service(name, &self.client);
            match self.subcommand {
                "get-master-addr-by-name" | "master" | "masters" => {
                    node.sentinel.confirm(name, self.client.is_tls).await;
                    if needs_handover(&self.client) {
                        node.sentinel.await_handover(name, self.client.is_tls).await;
                    }
                }
                "replicas" | "slaves" => node.sentinel.add_replicas(name).await,
                _ => {}
            }
        }
        // A node that has returned meanwhile suspends the choices until its decisions are fetched.
        node.sentinel.await_current().await;
    }

    fn answer(&self, node: &Node, reply: &mut Reply<'_>) {
        let is_lettuce = self.client.has_library("Lettuce");
        let own = node.service.node();
        let reports = node.sentinel.reports.lock();
        if reports.is_current && !node.is_cut_off() {
            self.write(reply, &reports.choices, own, reports.peers());
        } else if is_lettuce {
            // Lettuce asks the next Sentinel only if it cannot connect, so a guess serves it better than an
            // error.
            let mut guess = reports.guess();
            for name in &self.services {
                guess.add_service(name, self.client.is_tls, 0);
            }
            self.write(reply, &guess, own, reports.peers());
        } else {
            self.decline(reply);
        }
    }

    /// Writes a reply after which the client asks the next Sentinel.
    fn decline(&self, reply: &mut Reply<'_>) {
        // redis-rb 4, which Sidekiq 6 uses, gives up at any error, and asks this node first again at its next
        // attempt. It sends no name of its library.
        if self.subcommand == "get-master-addr-by-name" && self.client.facts.lock().library.is_empty() {
            reply.null_array();
        } else {
            reply.error(NO_NODE);
        }
    }

    /// Writes the answer of the node `own`, whose cluster has `peers` other nodes.
    fn write(&self, reply: &mut Reply<'_>, choices: &Choices, own: NodeId, peers: usize) {
        let is_tls = self.client.is_tls;
        let masters: Option<Vec<_>> = self
            .services
            .iter()
            .map(|name| choices.service(name, is_tls))
            .collect();
        let Some(masters) = masters.filter(|_| choices.all(is_tls).next().is_some()) else {
            return self.decline(reply);
        };
        let write_service = |reply: &mut Reply<'_>, at: usize| {
            let replicas = choices.replicas(masters[at].0, is_tls).len();
            write_master(reply, &self.names[at], masters[at], replicas, peers);
        };
        let others = || choices.all(is_tls).filter(|(node, _)| *node != own);
        match self.subcommand {
            "ckquorum" => reply.simple(&format!(
                "OK {} usable Sentinels. Quorum and failover authorization can be reached",
                others().count() + 1
            )),
            "get-master-addr-by-name" => {
                let (_, address) = masters[0];
                reply.texts(&[&address.host, &address.port.to_string()]);
            }
            "master" => write_service(reply, 0),
            "masters" => {
                reply.array(masters.len());
                (0..masters.len()).for_each(|at| write_service(reply, at));
            }
            "myid" => reply.bulk(run_id(own).as_bytes()),
            "replicas" | "slaves" => {
                let (master, address) = masters[0];
                let replicas = choices.replicas(master, is_tls);
                reply.array(replicas.len());
                for replica in replicas {
                    write_replica(reply, replica, address);
                }
            }
            "sentinels" => {
                reply.array(others().count());
                others()
                    .for_each(|other| write_node(reply, &run_id(other.0), other, &[("flags", "sentinel")]));
            }
            other => unreachable!("{other} is in the table"),
        }
    }
}

/// Returns the ID by which Sentinel clients and cluster clients know `node`.
pub(super) fn run_id(node: NodeId) -> String {
    format!("{:040x}", node.0)
}

fn write_master(reply: &mut Reply<'_>, name: &str, master: Endpoint<'_>, replicas: usize, peers: usize) {
    let [replicas, peers, majority] = [replicas, peers, peers.div_ceil(2) + 1].map(|count| count.to_string());
    let fields = [
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", "0"),
        ("num-slaves", &replicas),
        ("num-other-sentinels", &peers),
        ("quorum", &majority),
    ];
    write_node(reply, name, master, &fields);
}

fn write_replica(reply: &mut Reply<'_>, replica: Endpoint<'_>, master: &Address) {
    let master_port = master.port.to_string();
    let fields = [
        ("flags", "slave"),
        ("role-reported", "slave"),
        ("master-link-status", "ok"),
        ("master-host", &master.host),
        ("master-port", &master_port),
        ("slave-priority", "100"),
        ("slave-repl-offset", "0"),
    ];
    let (_, Address { host, port }) = replica;
    write_node(reply, &format!("{host}:{port}"), replica, &fields);
}

fn write_node(reply: &mut Reply<'_>, name: &str, (node, address): Endpoint<'_>, more: &[(&str, &str)]) {
    let port = address.port.to_string();
    let id = run_id(node);
    let fields = [
        ("name", name),
        ("ip", &address.host),
        ("port", &port),
        ("runid", &id),
    ];
    reply.map(fields.len() + more.len());
    for (field, value) in fields.iter().chain(more) {
        reply.field(field, value);
    }
}

/// Returns the address of this node's master, or `None` if the node reports itself as a master.
fn own_master(call: &Call<'_>) -> Option<Address> {
    let own = call.node.service.node();
    let reports = call.node.sentinel.reports.lock();
    reports
        .choices
        .master_of(own, call.session.client.is_tls)
        .cloned()
}

fn role(call: &mut Call<'_>) -> Outcome {
    let master = own_master(call);
    let mut reply = call.reply();
    if let Some(master) = master {
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(master.host.as_bytes());
        reply.integer(i64::from(master.port));
        reply.bulk(b"connected");
        reply.integer(0);
    } else {
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(0);
        reply.array(0);
    }
    Ok(None)
}

/// Returns the replication section of INFO.
///
/// ioredis checks the role of a replica here instead of with ROLE. Other clients always find a master, because
/// StackExchange.Redis and the checks of load balancers would otherwise send this node no writes.
pub(super) fn replication_section(call: &Call<'_>) -> String {
    let is_ioredis = call.session.client.has_library("ioredis");
    match is_ioredis.then(|| own_master(call)).flatten() {
        Some(Address { host, port }) => format!(
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:up\r\n\
             connected_slaves:0\r\n"
        ),
        None => "role:master\r\nconnected_slaves:0\r\n".to_owned(),
    }
}
