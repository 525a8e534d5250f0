//! The command SENTINEL, with which clients find a node and fail over. `crate::sentinel` makes the choice.

use super::call::{Call, Handler, Outcome, Work, commands};
use crate::client::Client;
use crate::node::Node;
use crate::protocol::reply::{Refused, Reply};
use crate::sentinel::NAME_BYTES_MAX;
use crate::sentinel::wire::Address;
use crate::task::{self, Class, Task};
use multiraft::NodeId;
use std::sync::Arc;

/// The command and its handler. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "sentinel" -2 [noscript loading stale] (0 0 0) server "Find a ready node, as a Redis Sentinel does." => sentinel, {
        "ckquorum" 3 "get-master-addr-by-name" 3 "help" 2 "master" 3 "masters" 2 "myid" 2 "replicas" 3
        "sentinels" 3 "slaves" 3
    };
};

/// The error of a node that knows no ready node. With any other code, redis-py 4 would not ask the next
/// Sentinel.
const NO_NODE: &str = "LOADING this node is cut off from its cluster: ask another node";

fn sentinel(call: &mut Call<'_>) -> Outcome {
    let subcommand = call.subcommand()?;
    if subcommand == "help" {
        call.help();
        return Ok(None);
    }
    let name = call.arguments.iter().nth(2).map(service_name).transpose()?;
    if let Some(name) = &name {
        call.node.sentinel.remember(name.clone());
    }
    let question = Question {
        subcommand,
        name: name.unwrap_or_default(),
        client: call.session.client.clone(),
    };
    let protocol = call.session.protocol;
    Ok(Some(Work::Task(Task::new(
        Class::Alone,
        0,
        move |node, ticket| {
            let node = node.clone();
            tokio::spawn(async move {
                node.sentinel.informed().await;
                for name in question.services(&node) {
                    node.sentinel.confirm(name, question.client.is_tls).await;
                }
                task::answer(&ticket, protocol, |reply| question.answer(&node, reply));
            });
        },
    ))))
}

fn service_name(name: &[u8]) -> Result<String, Refused> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic) {
        Ok(String::from_utf8_lossy(name).into_owned())
    } else {
        Err(
            format!("ERR a service name must have 1 to {NAME_BYTES_MAX} ASCII characters, and no spaces")
                .into(),
        )
    }
}

struct Question {
    subcommand: &'static str,
    name: String,
    client: Arc<Client>,
}

impl Question {
    /// Returns the services whose nodes the answer names.
    fn services<'a>(&'a self, node: &'a Node) -> &'a [String] {
        match self.subcommand {
            "masters" => &node.options.sentinel.services,
            "get-master-addr-by-name" | "master" => std::slice::from_ref(&self.name),
            _ => &[],
        }
    }

    fn answer(&self, node: &Node, reply: &mut Reply<'_>) {
        let roster = node.sentinel.roster();
        let own = node.service.node();
        let is_tls = self.client.is_tls;
        let candidates = if !node.is_cut_off() {
            &roster.candidates
        } else if self.client.facts().library.starts_with("Lettuce") {
            // Lettuce asks the next Sentinel only if it cannot connect, so a guess serves it better than an
            // error.
            &roster.guess()
        } else {
            return reply.error(NO_NODE);
        };
        let Some(chosen) = candidates.choose(&self.name, is_tls) else {
            return reply.error(NO_NODE);
        };
        let others = || candidates.all(is_tls).filter(|(node, _)| *node != own);
        match self.subcommand {
            "ckquorum" => reply.simple(&format!(
                "OK {} usable Sentinels. Quorum and failover authorization can be reached",
                others().count() + 1
            )),
            "get-master-addr-by-name" => reply.texts(&[&chosen.1.host, &chosen.1.port.to_string()]),
            "master" => write_master(reply, &self.name, chosen, roster.peers()),
            "masters" => {
                let services = &node.options.sentinel.services;
                reply.array(services.len());
                for name in services {
                    write_master(
                        reply,
                        name,
                        candidates.choose(name, is_tls).unwrap_or(chosen),
                        roster.peers(),
                    );
                }
            }
            "myid" => reply.bulk(run_id(own).as_bytes()),
            // Clients reject a replica whose role is `master`, which every node has.
            "replicas" | "slaves" => reply.array(0),
            "sentinels" => {
                reply.array(others().count());
                others()
                    .for_each(|other| write_node(reply, &run_id(other.0), other, &[("flags", "sentinel")]));
            }
            other => unreachable!("{other} is in the table"),
        }
    }
}

fn run_id(node: NodeId) -> String {
    format!("{:040x}", node.0)
}

fn write_master(reply: &mut Reply<'_>, name: &str, node: (NodeId, &Address), peers: usize) {
    let [peers, majority] = [peers, peers.div_ceil(2) + 1].map(|count| count.to_string());
    let fields = [
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", "0"),
        ("num-slaves", "0"),
        ("num-other-sentinels", &peers),
        ("quorum", &majority),
    ];
    write_node(reply, name, node, &fields);
}

fn write_node(reply: &mut Reply<'_>, name: &str, (node, address): (NodeId, &Address), more: &[(&str, &str)]) {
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
        reply.bulk(field.as_bytes());
        reply.bulk(value.as_bytes());
    }
}
