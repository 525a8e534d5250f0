//! Lets commands name a node by its ID or by the host that it advertises.

use super::connect::{ConnectArguments, failure, with_client};
use flotilla_client::Client;
use flotilla_client::internal::protocol::NodeRow;
use flotilla_config::exit::{Code, Failure};
use std::net::IpAddr;
use std::str::FromStr;

/// An argument that names one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeName {
    Id(u64),
    /// The node's advertised address, its host, or the first label of that host.
    Host(String),
}

impl FromStr for NodeName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NodeName, &'static str> {
        match text.parse() {
            Ok(id) => Ok(NodeName::Id(id)),
            Err(_) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                Err("expected a node's ID or host name")
            }
            Err(_) => Ok(NodeName::Host(text.to_owned())),
        }
    }
}

impl NodeName {
    /// Returns the ID of the node. Only a host name needs a request to the cluster.
    pub(super) fn resolve(&self, connection: &ConnectArguments) -> Result<u64, Failure> {
        match self {
            NodeName::Id(id) => Ok(*id),
            NodeName::Host(_) => with_client(connection, async |client| self.find(client).await),
        }
    }

    /// Returns the ID of the node in the cluster of `client`.
    pub(super) async fn find(&self, client: &Client) -> Result<u64, Failure> {
        match self {
            NodeName::Id(id) => Ok(*id),
            NodeName::Host(host) => find(host, &client.nodes().await.map_err(failure)?),
        }
    }
}

/// Returns the ID of the only node that `name` fits. A whole address or host takes precedence over a first
/// label.
///
/// An emptied node shares its host with its predecessor until that one has left. The name is then rejected,
/// because `node replace` would mean one of them and `node drain` the other.
fn find(name: &str, nodes: &[NodeRow]) -> Result<u64, Failure> {
    let same = |text: &str| bare(text).eq_ignore_ascii_case(bare(name));
    let is_whole = |node: &&NodeRow| same(&node.address) || same(host(&node.address));
    let mut found: Vec<&NodeRow> = nodes.iter().filter(is_whole).collect();
    if found.is_empty() {
        found.extend(
            nodes
                .iter()
                .filter(|node| first_label(host(&node.address)).is_some_and(same)),
        );
    }
    match found[..] {
        [node] => Ok(node.id),
        [] => Err(
            Failure::new(Code::NotFound, format!("no node advertises the host `{name}`"))
                .hint("run `flotilla node ls` to list the nodes"),
        ),
        _ => {
            let described: Vec<String> = found.into_iter().map(describe).collect();
            let why = format!("`{name}` fits several nodes: {}", described.join(", "));
            Err(Failure::new(Code::Usage, why).hint("nothing was changed; name the node by its ID"))
        }
    }
}

fn describe(node: &NodeRow) -> String {
    let state = if node.live { "up" } else { "down" };
    format!("node {} ({}, {state})", node.id, node.address)
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _port)| host)
}

/// Removes the brackets of an IPv6 address, and the final dot of a fully qualified name.
fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']']).trim_end_matches('.')
}

fn first_label(host: &str) -> Option<&str> {
    let is_name = bare(host).parse::<IpAddr>().is_err();
    host.split('.').next().filter(|_| is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(name: &str) -> Result<u64, Code> {
        let addresses = [
            "db-0.db.svc:7400",
            "db-1.a:7400",
            "db-1.b:7400",
            "db-2:7400",
            "db-2.b:7400",
            "10.0.0.1:1",
            "10.0.0.1:2",
            "[::1]:7400",
        ];
        let row = |(id, address): (u64, &str)| NodeRow {
            id,
            address: address.to_owned(),
            live: true,
            replicas: 0,
            leads: 0,
            version: String::new(),
            labels: Vec::new(),
        };
        let nodes: Vec<NodeRow> = (1..).zip(addresses).map(row).collect();
        find(name, &nodes).map_err(|failure| failure.code)
    }

    #[test]
    fn a_name_must_fit_exactly_one_node() {
        for (name, id) in [
            ("db-0", 1),
            ("DB-0.db.svc.", 1),
            ("db-1.b", 3),
            ("db-2", 4),
            ("10.0.0.1:2", 7),
            ("::1", 8),
        ] {
            assert_eq!(found(name), Ok(id), "{name}");
        }
        assert_eq!(["db-1", "10.0.0.1"].map(found), [Err(Code::Usage); 2]);
        assert_eq!(["db", "db-0.db", "10"].map(found), [Err(Code::NotFound); 3]);
    }

    #[test]
    fn digits_are_never_a_host() {
        assert_eq!("123456789".parse(), Ok(NodeName::Id(123_456_789)));
        assert!("".parse::<NodeName>().is_err() && "99999999999999999999".parse::<NodeName>().is_err());
    }
}
