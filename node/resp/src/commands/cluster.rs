//! The commands with which clients of Redis Cluster find their nodes, if `resp.cluster` is set.
//!
//! `crate::sentinel` assigns the slots. They only guide the clients, so a node executes commands for all keys,
//! and a client with outdated slots keeps working until one of its nodes fails. It then asks for the slots again.
//!
//! These clients send SCAN, KEYS and DBSIZE to all masters, so each master reports only the keys of its slots.
//! Because no MOVED corrects outdated slots, two rules keep such a client from missing keys. A node loses only all
//! of its slots at once, and a node without slots reports all keys.

use super::call::{Call, Handler, Outcome, Work, commands};
use super::sentinel::run_id;
use crate::client::Client;
use crate::database::Database;
use crate::node::Node;
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::Spec;
use crate::sentinel::choices::{Endpoint, Shard};
use crate::sentinel::wire::Address;
use crate::slots::{SLOTS, SlotSet, slot_of};
use crate::task::{self, Class, Task};
use multiraft::NodeId;
use std::fmt::Write;

/// The commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "asking" 1 [fast] (0 0 0) cluster "Do nothing. Requires `resp.cluster`." => acknowledge;
    "cluster" -2 [] (0 0 0) cluster "Describe the nodes as a Redis Cluster. Requires `resp.cluster`." => cluster, {
        "help" 2 "info" 2 "keyslot" 3 "myid" 2 "myshardid" 2 "nodes" 2 "shards" 2 "slots" 2
    };
    "readonly" 1 [loading stale fast] (0 0 0) cluster "Do nothing. Requires `resp.cluster`." => acknowledge;
    "readwrite" 1 [loading stale fast] (0 0 0) cluster "Do nothing. Requires `resp.cluster`." => acknowledge;
};

/// The beginnings of the library names of the clients that keep their slots if a node closes their connections but
/// accepts new ones.
const REDIRECTED_LIBRARIES: [&str; 3] = ["go-redis", "Lettuce", "node-redis"];

/// Returns Redis's error unless `resp.cluster` is set. Clients that detect the mode match its text.
fn check_enabled(call: &Call<'_>) -> Result<(), Refused> {
    if call.node.options.sentinel.has_cluster_mode {
        Ok(())
    } else {
        Err("ERR This instance has cluster support disabled".into())
    }
}

/// Executes ASKING, READONLY and READWRITE, which have no effect because every node serves every key.
fn acknowledge(call: &mut Call<'_>) -> Outcome {
    check_enabled(call)?;
    call.reply().ok();
    Ok(None)
}

fn cluster(call: &mut Call<'_>) -> Outcome {
    check_enabled(call)?;
    match call.subcommand()? {
        "help" => call.help(),
        "keyslot" => {
            let slot = slot_of(call.argument(2));
            call.reply().integer(i64::from(slot));
        }
        "myid" | "myshardid" => {
            let id = run_id(call.node.service.node());
            call.reply().bulk(id.as_bytes());
        }
        subcommand => return Ok(describe(call, subcommand)),
    }
    Ok(None)
}

/// Executes a subcommand that describes the nodes. Returns a task if the reply needs the other nodes.
fn describe(call: &mut Call<'_>, subcommand: &'static str) -> Option<Work> {
    let node = call.node;
    let is_tls = call.session.client.is_tls;
    let roster = node.sentinel.roster();
    let is_known = roster.is_current && roster.choices.shards(is_tls).is_some();
    drop(roster);
    // CLUSTER INFO names no node, so it need not wait until the nodes are confirmed.
    if (is_known && subcommand == "info") || call.is_queued {
        write_description(&mut call.reply(), node, subcommand, is_tls);
        return None;
    }
    let protocol = call.session.protocol;
    Some(Work::Task(Task::new(Class::Alone, 0, move |node, ticket| {
        let node = node.clone();
        tokio::spawn(async move {
            node.sentinel.confirm_slots().await;
            task::answer(&ticket, protocol, |reply| {
                write_description(reply, &node, subcommand, is_tls)
            });
        });
    })))
}

fn write_description(reply: &mut Reply<'_>, node: &Node, subcommand: &str, is_tls: bool) {
    let roster = node.sentinel.roster();
    let is_cut_off = node.is_cut_off() || !roster.is_current;
    let shards = roster.choices.shards(is_tls).filter(|_| !is_cut_off);
    if subcommand == "info" {
        return reply.verbatim(&info(shards.as_deref().unwrap_or_default()));
    }
    let Some(shards) = shards else {
        let reason = match roster.choices.node_without_cluster_mode() {
            _ if is_cut_off => "this node is cut off from its cluster: ask another node".to_owned(),
            Some(NodeId(id)) => {
                format!("node {id} does not accept cluster clients: set resp.cluster on all nodes")
            }
            None if !roster.choices.has_slots() => "the slots are not divided yet: try again".to_owned(),
            None => {
                "some slots have no node that can be reached through this kind of port: try again".to_owned()
            }
        };
        // With CLUSTERDOWN, redis-py 4.3 would not ask the next node, and later versions would report that cluster
        // mode is disabled.
        return reply.error(format!("LOADING {reason}"));
    };
    match subcommand {
        "nodes" => reply.verbatim(&node_lines(&shards, node.service.node())),
        "shards" => write_shards(reply, &shards, is_tls),
        "slots" => write_slots(reply, &shards),
        other => unreachable!("{other} is in the table"),
    }
}

/// Returns the text of CLUSTER INFO. There are no `shards` if clients should not use this node.
fn info(shards: &[Shard<'_>]) -> String {
    let state = if shards.is_empty() { "fail" } else { "ok" };
    let slots = if shards.is_empty() { 0 } else { SLOTS };
    let masters = shards.len();
    let nodes = masters + shards.iter().map(|shard| shard.replicas.len()).sum::<usize>();
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{slots}\r\ncluster_slots_ok:{slots}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{nodes}\r\n\
         cluster_size:{masters}\r\ncluster_current_epoch:0\r\ncluster_my_epoch:0\r\n"
    )
}

/// Returns the text of CLUSTER NODES. The port of the cluster bus, the times of pings and the epochs are 0.
fn node_lines(shards: &[Shard<'_>], own: NodeId) -> String {
    let line = |(node, Address { host, port }): Endpoint<'_>, role: &str, master: &str| {
        let myself = if node == own { "myself," } else { "" };
        format!(
            "{} {host}:{port}@0 {myself}{role} {master} 0 0 0 connected",
            run_id(node)
        )
    };
    let mut text = String::new();
    for shard in shards {
        text += &line(shard.master, "master", "-");
        for range in shard.slots.ranges() {
            let _ = write!(text, " {}-{}", range.start(), range.end());
        }
        text.push('\n');
        for replica in &shard.replicas {
            text += &line(*replica, "slave", &run_id(shard.master.0));
            text.push('\n');
        }
    }
    text
}

fn write_slots(reply: &mut Reply<'_>, shards: &[Shard<'_>]) {
    let mut ranges = Vec::new();
    for shard in shards {
        ranges.extend(shard.slots.ranges().into_iter().map(|range| (range, shard)));
    }
    ranges.sort_unstable_by_key(|(range, _)| *range.start());
    reply.array(ranges.len());
    for (range, shard) in ranges {
        reply.array(3 + shard.replicas.len());
        reply.integer(i64::from(*range.start()));
        reply.integer(i64::from(*range.end()));
        for (node, address) in std::iter::once(&shard.master).chain(&shard.replicas) {
            // Redis 7 adds a fourth element, which older clients reject and none requires.
            reply.array(3);
            reply.bulk(address.host.as_bytes());
            reply.integer(i64::from(address.port));
            reply.bulk(run_id(*node).as_bytes());
        }
    }
}

fn write_shards(reply: &mut Reply<'_>, shards: &[Shard<'_>], is_tls: bool) {
    reply.array(shards.len());
    for shard in shards {
        let ranges = shard.slots.ranges();
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * ranges.len());
        for range in ranges {
            reply.integer(i64::from(*range.start()));
            reply.integer(i64::from(*range.end()));
        }
        reply.bulk(b"nodes");
        reply.array(1 + shard.replicas.len());
        write_shard_node(reply, shard.master, "master", is_tls);
        for replica in &shard.replicas {
            write_shard_node(reply, *replica, "replica", is_tls);
        }
    }
}

fn write_shard_node(reply: &mut Reply<'_>, (node, address): Endpoint<'_>, role: &str, is_tls: bool) {
    let id = run_id(node);
    let texts = [
        ("id", id.as_str()),
        ("ip", &address.host),
        ("endpoint", &address.host),
        ("role", role),
        ("health", "online"),
    ];
    let port_field = if is_tls { "tls-port" } else { "port" };
    let numbers = [(port_field, i64::from(address.port)), ("replication-offset", 0)];
    reply.map(texts.len() + numbers.len());
    for (field, text) in texts {
        reply.bulk(field.as_bytes());
        reply.bulk(text.as_bytes());
    }
    for (field, number) in numbers {
        reply.bulk(field.as_bytes());
        reply.integer(number);
    }
}

/// Returns the mode that INFO and HELLO report.
pub(super) fn mode(node: &Node) -> &'static str {
    if node.options.sentinel.has_cluster_mode {
        "cluster"
    } else {
        "standalone"
    }
}

/// Returns the cluster section of INFO.
pub(super) fn info_section(call: &Call<'_>) -> String {
    let is_enabled = call.node.options.sentinel.has_cluster_mode;
    format!("cluster_enabled:{}\r\n", u8::from(is_enabled))
}

/// Returns the slots whose keys SCAN, KEYS and DBSIZE report.
pub(super) fn listed_slots(call: &Call<'_>) -> SlotSet {
    // Cluster clients use only database 0, and a script may run on another node than that of its client.
    if call.database() != Database::ZERO || call.session.is_script {
        return SlotSet::ALL;
    }
    let own = call.node.sentinel.own_slots();
    own.filter(|slots| !slots.is_empty()).unwrap_or(SlotSet::ALL)
}

/// Returns the error with which a node that is cut off sends `client` elsewhere, instead of running the command
/// `spec`. Returns `None` if closing the connection suffices, because other clients take MOVED for a failure.
pub(crate) fn redirection(
    node: &Node,
    client: &Client,
    spec: &Spec,
    arguments: &Arguments<'_>,
) -> Option<String> {
    let library = client.facts().library.clone();
    let is_redirected = REDIRECTED_LIBRARIES.iter().any(|name| library.starts_with(name));
    if !is_redirected || node.sentinel.own_slots().is_none() || !spec.takes(arguments.len()) {
        return None;
    }
    let slot = slot_of(spec.keys_of(arguments).next()?);
    let roster = node.sentinel.roster();
    let nodes = roster.choices.all(client.is_tls);
    // This node cannot know which of them has taken the slot, but each one serves the key.
    let others: Vec<Endpoint<'_>> = nodes.filter(|(other, _)| roster.is_unreached(*other)).collect();
    let (_, Address { host, port }) = others[usize::from(slot).checked_rem(others.len())?];
    Some(format!("MOVED {slot} {host}:{port}"))
}
