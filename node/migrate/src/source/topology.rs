//! Finds the shards of a source, and notices when they change.
//!
//! A shard of a Redis Cluster is identified by its slots, so it stays the same shard after a failover. A slot
//! that moves outdates a copy, because the streams of two primaries have no common order: one deletes the key
//! that the other restores.

use super::address::Server;
use super::connection::{InfoFields, SourceConnection, attribute};
use super::reply::Reply;
use flotilla_backup::{Error, ErrorKind, Result};
use flotilla_rdb::slots::SLOTS;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The seconds since its last acknowledgement up to which a replica counts as connected. It sends one each
/// second.
pub(super) const CONNECTED_LAG_SECONDS: u64 = 1;

/// The time for which a replica may lack writes of its primary, and the interval at which it is checked.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);

/// The number of replicas that may lie between a source and its primary.
const CHAIN_LENGTH_MAX: usize = 16;

/// The advice for an operation that a moving slot has disturbed.
const AFTER_RESHARDING: &str = "let the resharding finish, and repeat the command";

/// The slots of a shard, as intervals with inclusive bounds. A server outside a Redis Cluster has none.
pub(crate) type Slots = Vec<(u16, u16)>;

/// A host and a port.
type Address = (String, u16);

/// A Redis server, or the Redis Cluster that it belongs to. All clones share the addresses that they have
/// found.
#[derive(Clone)]
pub struct Source {
    /// The server that the URL names.
    pub(super) server: Server,
    known: Arc<Mutex<KnownAddresses>>,
}

#[derive(Default)]
struct KnownAddresses {
    /// The nodes of a Redis Cluster, beginning with the one that has responded last.
    nodes: Vec<Address>,
    /// All replicas that a single server has had.
    replicas: BTreeSet<Address>,
}

/// The server that has some or all keys of a source.
#[derive(Clone)]
pub(crate) struct Shard {
    server: Server,
    pub(crate) slots: Slots,
}

/// One line of CLUSTER NODES.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClusterNode {
    address: Address,
    /// The name that the node announces in addition to its address, which may be empty.
    hostname: String,
    is_myself: bool,
    slots: Slots,
    /// Whether the node is importing or migrating a slot. Only that node reports it.
    is_resharding: bool,
}

impl Source {
    /// Returns the source that `server` is, or is a node of. It does not connect yet.
    pub fn new(server: Server) -> Source {
        let known = KnownAddresses {
            nodes: vec![(server.host.clone(), server.port)],
            ..KnownAddresses::default()
        };
        Source {
            server,
            known: Arc::new(Mutex::new(known)),
        }
    }

    /// Returns the database that the URL names.
    pub fn database(&self) -> Option<u16> {
        self.server.database
    }

    /// Returns the address in the URL.
    pub(crate) fn name(&self) -> String {
        self.server.to_string()
    }

    /// Returns the current shards in the order of their slots. It asks the known nodes in turn.
    pub(crate) fn shards(&self) -> Result<Vec<Shard>> {
        let nodes = self.known.lock().nodes.clone();
        let mut first_error = None;
        for address in nodes {
            match self.shards_according_to(self.server.at(address)) {
                Err(error) if error.kind() == ErrorKind::CannotConnect => {
                    first_error.get_or_insert(error);
                }
                outcome => return outcome,
            }
        }
        Err(first_error.expect("one node is always known"))
    }

    /// Returns the current shards, and fails unless they have the `expected` slots.
    pub(crate) fn shards_with(&self, expected: &[Slots]) -> Result<Vec<Shard>> {
        let shards = self.shards()?;
        if shards.iter().map(|shard| &shard.slots).eq(expected) {
            return Ok(shards);
        }
        let message = format!(
            "the slots of the source {} have moved since the copy began",
            self.server
        );
        Err(Error::outdated_copy(message).with_hint(AFTER_RESHARDING))
    }

    fn shards_according_to(&self, server: Server) -> Result<Vec<Shard>> {
        let mut connection = SourceConnection::open(&server)?;
        if !is_cluster_node(&mut connection)? {
            let replicas = replicas_in(&connection.info("replication")?, u64::MAX);
            self.known.lock().replicas.extend(replicas);
            let slots = Slots::new();
            return Ok(vec![Shard { server, slots }]);
        }
        let nodes = list_nodes(&mut connection)?;
        let own = (server.host.clone(), server.port);
        // The host of the URL may stand for any node, so it serves only where the node's own address is
        // useless.
        let address_of = |node: &ClusterNode| {
            if node.is_myself && (nodes.len() == 1 || node.address.0.is_empty()) {
                own.clone()
            } else if server.tls.is_some() && !node.hostname.is_empty() {
                (node.hostname.clone(), node.address.1)
            } else {
                node.address.clone()
            }
        };
        let primaries = nodes.iter().filter(|node| !node.slots.is_empty());
        let mut shards: Vec<Shard> = primaries
            .map(|node| Shard {
                server: server.at(address_of(node)),
                slots: node.slots.clone(),
            })
            .collect();
        shards.sort_by_key(|shard| shard.slots[0]);
        let intervals = shards.iter().flat_map(|shard| &shard.slots);
        let served: usize = intervals.map(|(first, last)| usize::from(last - first) + 1).sum();
        if served != usize::from(SLOTS) {
            let message = format!("the Redis Cluster of {server} serves {served} of its {SLOTS} slots");
            return Err(Error::new(ErrorKind::CannotConnect, message)
                .with_hint("let its failover finish, or run `redis-cli --cluster check`"));
        }
        let others = nodes.iter().map(address_of).filter(|address| *address != own);
        self.known.lock().nodes = std::iter::once(own.clone()).chain(others).collect();
        Ok(shards)
    }

    /// Fails if a former replica of a single server has been promoted, and has accepted writes. For some
    /// seconds after a failover, the old primary still calls itself one.
    pub(crate) fn check_not_replaced(&self) -> Result<()> {
        let known = self.known.lock().replicas.clone();
        if known.is_empty() {
            return Ok(());
        }
        let own = SourceConnection::open(&self.server)?.info("replication")?;
        // A primary that is cut off still lists its replicas for a minute.
        for address in known.difference(&replicas_in(&own, CONNECTED_LAG_SECONDS)) {
            let replica = self.server.at(address.clone());
            // A replica that has stopped takes no writes.
            let Ok(other) = SourceConnection::open(&replica).and_then(|mut link| link.info("replication"))
            else {
                continue;
            };
            if other.text("role") == "master"
                && other.text("master_replid2") == own.text("master_replid")
                && other.number("master_repl_offset") >= other.number("second_repl_offset")
            {
                let message = format!("the source {} has failed over to {replica}", self.server);
                return Err(Error::new(ErrorKind::Conflict, message)
                    .with_hint("stop the follower, and repeat its command with the URL of the new primary"));
            }
        }
        Ok(())
    }

    /// Waits until a source that is a replica has all writes that its primary has now. A replica reports its
    /// link as up for a minute after it is cut off, so only the primary can confirm that.
    ///
    /// The error has the kind `Conflict` if the replica lags, and `CannotConnect` if that is not known.
    pub(crate) fn await_primary(&self) -> Result<()> {
        let mut connection = self.shards()?[0].connect()?;
        let own = connection.info("replication")?;
        if !is_replica(&mut connection, &own)? {
            return Ok(());
        }
        let (primary, goal) = self.primary_of(&own).map_err(|cause| {
            let message = format!(
                "the source {} is a replica, and may lack the last writes of its primary: {cause}",
                self.server
            );
            Error::new(ErrorKind::CannotConnect, message).with_hint(
                "name the primary in the URL, or let this machine log in to it with the same password",
            )
        })?;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while connection.info("replication")?.number("slave_repl_offset") < Some(goal) {
            if deadline <= Instant::now() {
                let message = format!("the source {} lags behind its primary {primary}", self.server);
                return Err(Error::new(ErrorKind::Conflict, message)
                    .with_hint("let the replica catch up, and repeat this command"));
            }
            // pace: A replica gives no signal when it has reached an offset.
            std::thread::sleep(CATCH_UP_INTERVAL);
        }
        Ok(())
    }

    /// Returns the primary of the replica that has this section `replication` of INFO, and the end of that
    /// primary's stream. It passes other replicas on the way, because they may lag too.
    fn primary_of(&self, replication: &InfoFields) -> Result<(Server, u64), String> {
        let upstream_in = |info: &InfoFields| {
            let port = info.text("master_port").parse::<u16>().ok()?;
            Some(self.server.at((info.text("master_host").to_owned(), port)))
        };
        let mut next = upstream_in(replication);
        for _ in 0..CHAIN_LENGTH_MAX {
            let Some(server) = next else { break };
            let info = SourceConnection::open(&server)
                .and_then(|mut link| link.info("replication"))
                .map_err(|error| error.to_string())?;
            if info.text("master_replid") != replication.text("master_replid") {
                return Err(format!("it has not synchronized with {server}"));
            }
            if let ("master", Some(end)) = (info.text("role"), info.number("master_repl_offset")) {
                return Ok((server, end));
            }
            next = upstream_in(&info);
        }
        Err("INFO does not name that primary".to_owned())
    }
}

/// Returns `true` if the server with this section `replication` of INFO is a replica.
fn is_replica(connection: &mut SourceConnection, replication: &InfoFields) -> Result<bool> {
    if !replication.text("role").is_empty() {
        return Ok(replication.text("role") != "master");
    }
    match connection.attempt(&[b"ROLE"])? {
        Reply::Array(role) => Ok(matches!(role.first(), Some(Reply::Text(name)) if name == "slave")),
        Reply::Error(error) if error.starts_with("NOPERM") => Err(connection.refused(b"ROLE", &error)),
        // A server that knows no roles at all offers no replication.
        _ => Ok(false),
    }
}

impl Shard {
    /// Opens a connection, and checks the shard as [`Self::check`] does.
    pub(crate) fn connect(&self) -> Result<SourceConnection> {
        let mut connection = SourceConnection::open(&self.server)?;
        self.check(&mut connection)?;
        Ok(connection)
    }

    /// Fails unless the server of `connection` still has the shard's slots, and none of them is moving.
    pub(super) fn check(&self, connection: &mut SourceConnection) -> Result<()> {
        if self.slots.is_empty() {
            return Ok(());
        }
        let problem = |text| format!("the node {} of the source {text}", self.server);
        match list_nodes(connection)?.iter().find(|node| node.is_myself) {
            Some(node) if node.is_resharding => {
                Err(Error::outdated_copy(problem("is moving a slot")).with_hint(AFTER_RESHARDING))
            }
            Some(node) if node.slots == self.slots => Ok(()),
            _ => Err(Error::new(
                ErrorKind::CannotConnect,
                problem("has failed over or has other slots now"),
            )),
        }
    }

    /// Returns `true` if the shard has the keys of `slot`.
    pub(super) fn serves(&self, slot: u16) -> bool {
        self.slots.is_empty()
            || self
                .slots
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&slot))
    }
}

/// Returns the replicas in the section `replication` of INFO that have acknowledged the stream within
/// `lag_seconds_max`. A follower announces no port, and is left out.
pub(super) fn replicas_in(info: &InfoFields, lag_seconds_max: u64) -> BTreeSet<Address> {
    let address_in = |field: &String| {
        let port: u16 = attribute(field, "port")?.parse().ok()?;
        let lag_seconds: u64 = attribute(field, "lag")?.parse().ok()?;
        let host = attribute(field, "ip")?;
        (port > 0 && lag_seconds <= lag_seconds_max).then(|| (host.to_owned(), port))
    };
    info.0.values().filter_map(address_in).collect()
}

/// Returns `true` if the server belongs to a Redis Cluster, so that it may have only some of the keys.
fn is_cluster_node(connection: &mut SourceConnection) -> Result<bool> {
    if let Some(enabled) = connection.info("cluster")?.number("cluster_enabled") {
        return Ok(enabled == 1);
    }
    match connection.attempt(&[b"CLUSTER", b"NODES"])? {
        Reply::Error(error) if error.starts_with("NOPERM") => {
            Err(connection.refused(b"CLUSTER NODES", &error))
        }
        reply => Ok(matches!(reply, Reply::Text(_))),
    }
}

fn list_nodes(connection: &mut SourceConnection) -> Result<Vec<ClusterNode>> {
    let text = connection.text(&[b"CLUSTER", b"NODES"])?;
    parse_nodes(&text).ok_or_else(|| connection.unexpected())
}

/// Parses the reply to CLUSTER NODES, or returns `None` if it is malformed.
pub(super) fn parse_nodes(text: &str) -> Option<Vec<ClusterNode>> {
    text.lines()
        .filter(|line| !line.is_empty())
        .map(parse_node)
        .collect()
}

/// Parses `ID IP:PORT@BUS[,HOSTNAME] FLAGS PRIMARY PING PONG EPOCH LINK SLOT...`.
fn parse_node(line: &str) -> Option<ClusterNode> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (moving, owned): (Vec<&str>, Vec<&str>) = fields
        .get(8..)?
        .iter()
        .copied()
        .partition(|slots| slots.starts_with('['));
    let mut names = fields[1].split(',');
    let (host, port) = names.next()?.split('@').next()?.rsplit_once(':')?;
    let hostname = names.next().filter(|name| !name.contains('='));
    let interval = |text: &str| -> Option<(u16, u16)> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let bounds = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
        bounds.filter(|(first, last)| first <= last && *last < SLOTS)
    };
    Some(ClusterNode {
        address: (host.to_owned(), port.parse().ok()?),
        hostname: hostname.unwrap_or_default().to_owned(),
        is_myself: fields[2].split(',').any(|flag| flag == "myself"),
        slots: owned.into_iter().map(interval).collect::<Option<_>>()?,
        is_resharding: !moving.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_their_addresses_slots_and_migrations() {
        let text = "a :7000@17000 myself,master - 0 0 1 connected 0-99 200 [5->-b]\n\
                    b ::1:7001@17001,two.example slave a 0 0 1 connected\n";
        let expected = [
            ClusterNode {
                address: (String::new(), 7000),
                hostname: String::new(),
                is_myself: true,
                slots: vec![(0, 99), (200, 200)],
                is_resharding: true,
            },
            ClusterNode {
                address: ("::1".to_owned(), 7001),
                hostname: "two.example".to_owned(),
                is_myself: false,
                slots: Vec::new(),
                is_resharding: false,
            },
        ];
        assert_eq!(parse_nodes(text).unwrap(), expected);
        assert_eq!(parse_nodes("a b:1 master - 0 0 1 connected 9-5"), None);
    }
}
