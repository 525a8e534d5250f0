//! The table of all node options. The flags, environment variables, TOML keys, `--help`,
//! docs/reference/config.md and docs/reference/flotilla.toml are all derived from it.

use super::boundaries::RANGES_MAX;
use super::values;
use super::{AUTO, AUTO_BYTES, ClientCertificates, LogFormat, NodeOptions, PageAccess, THREADS_MAX};
use multiraft::NodeId;
use transport_quic::Congestion;
use transport_quic::internal::SHARED_NODE_ID;

/// Whether an option is specific to one node, or can be shared by the nodes of `flotilla dev`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The option is specific to one node, such as its ID, addresses, directories or certificates.
    /// `flotilla dev` sets these options itself.
    Node,
    /// The option is also accepted by `flotilla dev`, which applies it to all of its nodes.
    Any,
}

/// The definition of one option.
pub struct OptionSpec {
    /// The TOML key, in which a dot separates the table from the key. The names of the flag and the
    /// environment variable are derived from it.
    pub key: &'static str,
    /// The placeholder for the value in `--help` and the docs, such as `SIZE`.
    pub form: &'static str,
    /// The default value as a user would write it. Empty if there is none, in which case `doc` describes the
    /// behaviour.
    pub default: &'static str,
    /// The help text, including units and consequences. The first sentence must stand alone, because
    /// docs/reference/flotilla.toml shows only that sentence.
    pub doc: &'static str,
    /// Whether the option is specific to one node or also accepted by `flotilla dev`.
    pub scope: Scope,
    /// Parses a value and stores it in the options. The error describes only the problem, without the key or
    /// origin.
    pub set: fn(&mut NodeOptions, &str) -> Result<(), String>,
}

impl std::fmt::Debug for OptionSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.key)
    }
}

impl OptionSpec {
    /// Returns the long flag without its leading dashes, such as `listen-quic` for `listen.quic`.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Returns the name of the environment variable, such as `FLOTILLA_LISTEN_QUIC` for `listen.quic`.
    pub fn env(&self) -> String {
        format!("FLOTILLA_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// Returns `true` if most operators can leave the option at its default. `flotilla start --help` omits such
    /// an option, and the reference lists it after the main ones.
    pub fn is_advanced(&self) -> bool {
        !MAIN_KEYS.contains(&self.key)
    }

    /// Returns `true` if the option's value must never be displayed.
    pub fn is_secret(&self) -> bool {
        self.form == SECRET
    }

    /// Returns `true` if the option is a boolean.
    pub fn is_switch(&self) -> bool {
        self.form == SWITCH
    }

    /// Describes the values that the option accepts, for an error about a TOML value of the wrong type.
    pub(super) fn expected(&self) -> String {
        match self.form {
            "N" => "a whole number".to_owned(),
            SWITCH => "true or false".to_owned(),
            SIZE => "a size such as \"64MiB\"".to_owned(),
            TIME => "a duration such as \"250ms\"".to_owned(),
            SECRET | "DIR" | "FILE" | "FILTER" => "a string".to_owned(),
            "ADDRESS" => "an address such as \"127.0.0.1:7400\"".to_owned(),
            "ADDRESS|none" => "an address such as \"127.0.0.1:6380\", or \"none\"".to_owned(),
            form => format!("a string of the form {form}"),
        }
    }
}

const SECRET: &str = "SECRET";
const SWITCH: &str = "true|false";
const SIZE: &str = "SIZE";
const TIME: &str = "DURATION";

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;

/// Parses a number of threads, or `auto`.
fn threads(text: &str) -> Result<usize, String> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(AUTO);
    }
    let count = values::count(text, 1, THREADS_MAX as u64);
    count
        .map(|count| count as usize)
        .map_err(|_| format!("`{text}` is not a number of threads: use 1 to {THREADS_MAX}, or auto"))
}

/// Parses a size in bytes in the range `least..=most`.
fn size(text: &str, least: u64, most: u64) -> Result<u64, String> {
    let bytes = values::size(text)?;
    if (least..=most).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!(
            "{text} is out of range: use {} to {}",
            shown(least),
            shown(most)
        ))
    }
}

/// Parses a size in bytes in the range `least..=most`, or 0 to disable the feature.
fn size_or_off(text: &str, least: u64, most: u64) -> Result<u64, String> {
    match values::size(text)? {
        0 => Ok(0),
        _ => size(text, least, most).map_err(|why| format!("{why}, or 0 for never")),
    }
}

/// Parses a size in bytes in the range `least..=most`. Returns `None` for `auto`.
fn size_or_auto(text: &str, least: u64, most: u64) -> Result<Option<u64>, String> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    size(text, least, most)
        .map(Some)
        .map_err(|why| format!("{why}, or auto"))
}

fn shown(bytes: u64) -> String {
    match bytes {
        _ if bytes.is_multiple_of(MIB) => format!("{}MiB", bytes / MIB),
        _ if bytes.is_multiple_of(KIB) => format!("{}KiB", bytes / KIB),
        _ => format!("{bytes}B"),
    }
}

fn node_id(options: &mut NodeOptions, text: &str) -> Result<(), String> {
    options.has_auto_id = text.trim().eq_ignore_ascii_case("auto");
    options.node_id = if options.has_auto_id {
        SHARED_NODE_ID
    } else {
        NodeId(values::count(text, 1, u64::MAX)?)
    };
    Ok(())
}

fn congestion(text: &str) -> Result<Congestion, String> {
    match &*text.trim().to_ascii_lowercase() {
        "cubic" => Ok(Congestion::Cubic),
        "bbr" => Ok(Congestion::Bbr),
        _ => Err(format!("`{text}` is neither cubic nor bbr")),
    }
}

/// The keys of the options that an operator needs to set up a cluster. All others are advanced.
const MAIN_KEYS: [&str; 12] = [
    "node_id",
    "data_dir",
    "listen.quic",
    "listen.http",
    "listen.resp",
    "listen.resp_tls",
    "advertise",
    "labels",
    "join",
    "certs.ca",
    "certs.cert",
    "certs.key",
];

/// All options, in the order in which the documentation lists them.
pub const TABLE: &[OptionSpec] = &[
    OptionSpec {
        key: "node_id",
        form: "N",
        default: "",
        doc: "The ID of this node: 1 or higher, or `auto`. Required. It must match the data directory and the \
             certificate. With `auto`, the ID comes from the data directory. A new directory gets nine random \
             digits if the certificate is shared (`flotilla cert node --shared`), and otherwise the ID in the \
             certificate.",
        scope: Scope::Node,
        set: node_id,
    },
    OptionSpec {
        key: "data_dir",
        form: "DIR",
        default: "./flotilla-data",
        doc: "The directory for the state file, the log and the node's record of its cluster. It is created \
             if it is missing, and must not be shared with another node.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.data_dir = v.into()),
    },
    OptionSpec {
        key: "listen.quic",
        form: "ADDRESS",
        default: "0.0.0.0:7400",
        doc: "The UDP address for other nodes and native clients. Connections always use mutual TLS.",
        scope: Scope::Node,
        set: |o, v| values::address(v).map(|at| o.listen.quic = at),
    },
    OptionSpec {
        key: "listen.http",
        form: "ADDRESS",
        default: "127.0.0.1:7401",
        doc: "The TCP address for health checks, metrics and the status page.",
        scope: Scope::Node,
        set: |o, v| values::address(v).map(|at| o.listen.http = at),
    },
    OptionSpec {
        key: "listen.resp",
        form: "ADDRESS",
        default: "127.0.0.1:6380",
        doc: "The TCP address for Redis clients without TLS, or `none` to close this port. Any address other \
             than loopback requires `resp.password`, or `resp.default_user` set to `false`.",
        scope: Scope::Node,
        set: |o, v| values::address_or_none(v).map(|at| o.listen.resp = at),
    },
    OptionSpec {
        key: "listen.resp_tls",
        form: "ADDRESS|none",
        default: "none",
        doc: "The TCP address for Redis clients with TLS, such as 0.0.0.0:6381. Any address other than \
             loopback requires `resp.password`, `resp.default_user` set to `false`, or `resp.tls_clients` set \
             to `required`. See \
             docs/operating/certificates.md.",
        scope: Scope::Node,
        set: |o, v| values::address_or_none(v).map(|at| o.listen.resp_tls = at),
    },
    OptionSpec {
        key: "advertise",
        form: "HOST:PORT",
        default: "",
        doc: "The address at which other nodes reach this node's QUIC port. Defaults to this node's entry \
             in `initial_cluster`, or else to `listen.quic`. Required if there is no such entry and \
             `listen.quic` is a wildcard address such as 0.0.0.0.",
        scope: Scope::Node,
        set: |o, v| values::host_port(v).map(|at| o.advertise = at),
    },
    OptionSpec {
        key: "labels",
        form: "NAME=VALUE,...",
        default: "",
        doc: "Up to 16 labels for this node. The label `zone` identifies nodes that can fail together, such \
             as those in one rack or room. Replicas are spread across zones.",
        scope: Scope::Node,
        set: |o, v| values::labels(v).map(|labels| o.labels = labels),
    },
    OptionSpec {
        key: "join",
        form: "HOST:PORT,...",
        default: "",
        doc: "The addresses of nodes in the cluster to join. A node with a new data directory joins through \
             them. A node that is already a member uses them to find nodes whose addresses have changed. \
             The list may include this node, so that all nodes can be started with the same list before \
             `flotilla init`.",
        scope: Scope::Node,
        set: |o, v| values::endpoints(v).map(|nodes| o.join = nodes),
    },
    OptionSpec {
        key: "initial_cluster",
        form: "N=HOST:PORT,...",
        default: "",
        doc: "All nodes of a new cluster, including this one. Use the same list on every node. The cluster \
             starts as soon as a majority of them is running. Only used when the data directory is new. \
             Without this option, the node joins a cluster (see `join`) or waits for `flotilla init`.",
        scope: Scope::Node,
        set: |o, v| values::members(v).map(|members| o.initial_cluster = members),
    },
    OptionSpec {
        key: "ranges",
        form: "N",
        default: "1",
        doc: "The number of ranges in a new cluster, from 1 to 4096. Several ranges evenly divide the two-digit \
             hexadecimal key prefixes 00 to ff, or the four-digit prefixes if there are more than 256 \
             ranges. Only used when the data directory is new, and must be the same on all nodes.",
        scope: Scope::Any,
        set: |o, v| values::count(v, 1, RANGES_MAX as u64).map(|n| o.ranges = n as usize),
    },
    OptionSpec {
        key: "split_keys",
        form: "KEY,...",
        default: "",
        doc: "Up to 4095 keys at which to split the ranges of a new cluster, as an alternative to `ranges`. \
             Write arbitrary bytes as `hex:00ff`.",
        scope: Scope::Any,
        set: |o, v| values::keys(v).map(|keys| o.split_keys = keys),
    },
    OptionSpec {
        key: "split.bytes",
        form: SIZE,
        default: "1GiB",
        doc: "The size of keys and values above which a range is split automatically, or 0 to never split \
             by size. Each part gets half of the data. Smaller ranges are faster to copy to another node, \
             and larger ones need fewer transactions. Use the same value on all nodes, because the \
             value on the range's leader applies. See docs/operating/ranges.md.",
        scope: Scope::Any,
        set: |o, v| size_or_off(v, MIB, TIB).map(|n| o.split.bytes = n),
    },
    OptionSpec {
        key: "split.requests",
        form: "N",
        default: "20000",
        doc: "The requests per second above which a range may be split automatically, or 0 to never split by \
             load. The range's worker must also be saturated for ten seconds, and another worker or node must \
             be able to take half of the requests. `flotilla range hot` shows why a range is not split.",
        scope: Scope::Any,
        set: |o, v| values::count(v, 0, u64::from(u32::MAX)).map(|n| o.split.requests = n),
    },
    OptionSpec {
        key: "certs.ca",
        form: "FILE",
        default: "./certs/ca.crt",
        doc: "The PEM certificate of the cluster's CA, as created by `flotilla cert ca`.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.ca = v.into()),
    },
    OptionSpec {
        key: "certs.cert",
        form: "FILE",
        default: "",
        doc: "The PEM certificate of this node, as created by `flotilla cert node`. Defaults to \
             `./certs/node-<node_id>.crt`, or to `./certs/node-any.crt` if node_id is `auto`.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.cert = v.into()),
    },
    OptionSpec {
        key: "certs.key",
        form: "FILE",
        default: "",
        doc: "The PEM private key of this node. Defaults to `./certs/node-<node_id>.key`, or to \
             `./certs/node-any.key` if node_id is `auto`.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.key = v.into()),
    },
    OptionSpec {
        key: "certs.server_cert",
        form: "FILE",
        default: "",
        doc: "The PEM certificate that this node presents to Redis and HTTP clients, followed by its \
             intermediates. It may come from any CA. Defaults to `certs.cert`.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.server_cert = Some(v.into())),
    },
    OptionSpec {
        key: "certs.server_key",
        form: "FILE",
        default: "",
        doc: "The PEM private key of `certs.server_cert`. Defaults to `certs.key`.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.server_key = Some(v.into())),
    },
    OptionSpec {
        key: "certs.client_ca",
        form: "FILE",
        default: "",
        doc: "The PEM certificates of the CAs that issue the certificates of Redis clients. Defaults to \
             `certs.ca`, whose client certificates the QUIC port accepts too.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.certs.client_ca = Some(v.into())),
    },
    OptionSpec {
        key: "workers",
        form: "N",
        default: "auto",
        doc: "The number of workers (1 to 64), each of which runs a share of the Raft groups. `auto` means \
             about three for every eight cores that the process may use, as far as its memory and \
             `storage.ring_bytes` have room for them. Avoid multiples of the number of replicas, with \
             which the ranges that a node leads gather on few workers. A single worker runs on a network \
             thread, which is faster on machines with few cores. Two or more workers each get their own \
             thread.",
        scope: Scope::Any,
        set: |o, v| threads(v).map(|n| o.workers = n),
    },
    OptionSpec {
        key: "threads.gateway",
        form: "N",
        default: "auto",
        doc: "The number of threads (1 to 64) that serve Redis clients and HTTP. `auto` means one for every \
             three cores, and at least two if there are two cores. A connection uses one thread at a time.",
        scope: Scope::Any,
        set: |o, v| threads(v).map(|n| o.threads.gateway = n),
    },
    OptionSpec {
        key: "threads.network",
        form: "N",
        default: "auto",
        doc: "The number of threads (1 to 64) that serve the links to other nodes and native clients. \
             `auto` means one for every four cores.",
        scope: Scope::Any,
        set: |o, v| threads(v).map(|n| o.threads.network = n),
    },
    OptionSpec {
        key: "threads.merge",
        form: "N",
        default: "auto",
        doc: "The number of threads (1 to 64) that merge the sorted runs of the state file. `auto` means \
             one for every eight cores, and at most four.",
        scope: Scope::Any,
        set: |o, v| threads(v).map(|n| o.threads.merge = n),
    },
    OptionSpec {
        key: "stop_delay",
        form: TIME,
        default: "0s",
        doc: "How long the node keeps serving after SIGTERM or SIGINT, while `/readyz` already fails. Set it \
             to the time that your load balancer needs to notice that, so that no new client reaches a \
             closed port.",
        scope: Scope::Node,
        set: |o, v| values::duration(v).map(|delay| o.stop_delay = delay),
    },
    OptionSpec {
        key: "upgrade.hold",
        form: SWITCH,
        default: "false",
        doc: "Keep the way back to the previous release open until `flotilla upgrade finalize`. Set it on all \
             nodes. New features wait meanwhile. See docs/operating/upgrade.md.",
        scope: Scope::Node,
        set: |o, v| values::switch(v).map(|on| o.upgrade.hold = on),
    },
    OptionSpec {
        key: "storage.log_dir",
        form: "DIR",
        default: "",
        doc: "The directory for the file `log`, if it should not be in `data_dir`. With the log on its own \
             device, checkpoints do not delay writes. The directory is created if it is missing, and must \
             not be shared with another node. To change it, stop the node and move the file.",
        scope: Scope::Node,
        set: |o, v| nonempty(v).map(|v| o.storage.log_dir = Some(v.into())),
    },
    OptionSpec {
        key: "storage.ring_bytes",
        form: SIZE,
        default: "1GiB",
        doc: "The size of the log file, which is allocated at the first start. A change takes effect at the \
             first start at which the log's contents fit into half of the new size. A single write (MSET or \
             a batch) is limited to an eighth of this size. Use the same value on all nodes, because a node \
             whose log is too small for an entry cannot catch up.",
        scope: Scope::Any,
        set: |o, v| size(v, 16 * MIB, TIB).map(|n| o.storage.ring_bytes = n),
    },
    OptionSpec {
        key: "storage.memtable_bytes",
        form: SIZE,
        default: "auto",
        doc: "The amount of applied writes to keep in memory before a checkpoint writes them to the state \
             file. A larger value means fewer checkpoints and merges. Under load, the node uses up to three \
             times this much memory. It also reserves disk space of half this size, plus 40MiB. `auto` \
             means a third of the automatic `storage.cache_bytes`, up to 128MiB and half of `storage.ring_bytes`.",
        scope: Scope::Any,
        set: |o, v| {
            size_or_auto(v, MIB, 64 * 1024 * MIB).map(|n| o.storage.memtable_bytes = n.unwrap_or(AUTO_BYTES))
        },
    },
    OptionSpec {
        key: "storage.cache_bytes",
        form: SIZE,
        default: "auto",
        doc: "The amount of memory for reading the state file. It caches filters, indexes and blocks, in that \
             order of priority. Allow at least 0.5 % of the node's data, because reads and writes slow \
             down if the filters and indexes do not fit. `auto` means a quarter of the node's memory limit, \
             or less if the limit is below 1GiB. See docs/operating/sizing.md.",
        scope: Scope::Any,
        set: |o, v| size_or_auto(v, MIB, TIB).map(|n| o.storage.cache_bytes = n.unwrap_or(AUTO_BYTES)),
    },
    OptionSpec {
        key: "storage.kept_log_bytes",
        form: SIZE,
        default: "512MiB",
        doc: "The amount of each range's log to keep for nodes that are down or slow, or 0 for no limit. \
             This is in addition to the log that this node needs itself, and uses disk space. A node that \
             is further behind receives a snapshot of the range. The entries that follow a snapshot are \
             kept beyond this limit while it makes progress. No extra log is kept while disk space is short. \
             See docs/operating/sizing.md.",
        scope: Scope::Any,
        set: |o, v| size(v, 0, 1024 * TIB).map(|n| o.storage.kept_log_bytes = n),
    },
    OptionSpec {
        key: "storage.scrub_rate",
        form: SIZE,
        default: "4MiB",
        doc: "The usual bytes per second that the scrubber reads, or 0 to disable it. The scrubber \
             verifies all checksums in the state file and the log while the node runs. If it finds \
             corruption, the node exits with code 71. Without the scrubber, corruption in data that is \
             never read goes undetected. See docs/operating/runbooks.md.",
        scope: Scope::Any,
        set: |o, v| size(v, 0, TIB).map(|n| o.storage.scrub_rate = n),
    },
    OptionSpec {
        key: "storage.scrub_interval",
        form: TIME,
        default: "24h",
        doc: "The time from the start of one scrubber pass to the start of the next. The scrubber \
             exceeds storage.scrub_rate if a pass would take more than half of this time. With less than \
             10s, it keeps that rate and runs one pass after another. A pass continues after a restart.",
        scope: Scope::Any,
        set: |o, v| values::some_time(v).map(|d| o.storage.scrub_interval = d),
    },
    OptionSpec {
        key: "audit.rate",
        form: SIZE,
        default: "4MiB",
        doc: "The maximum bytes per second that audits started by this node read on each node, or 0 to \
             start none. A node audits the ranges that it leads. In an audit, the replicas of a range \
             compare checksums of their state, and a replica that differs from the majority is quarantined \
             (`barred`). See docs/operating/runbooks.md.",
        scope: Scope::Any,
        set: |o, v| size(v, 0, TIB).map(|n| o.audit.rate = n),
    },
    OptionSpec {
        key: "audit.interval",
        form: TIME,
        default: "24h",
        doc: "The time from the end of a range's audit to the start of its next audit.",
        scope: Scope::Any,
        set: |o, v| values::some_time(v).map(|d| o.audit.interval = d),
    },
    OptionSpec {
        key: "placement.dead_after",
        form: TIME,
        default: "5m",
        doc: "How long a node can be unreachable before its replicas are replaced on other nodes. The value \
             on the leader of the meta group applies. See docs/operating/nodes.md.",
        scope: Scope::Any,
        set: |o, v| values::some_time(v).map(|d| o.placement.dead_after = d),
    },
    OptionSpec {
        key: "resp.password",
        form: SECRET,
        default: "",
        doc: "The password that Redis clients send with AUTH for the user `default`. Set it in the file or \
             the environment, because flags are visible in the process list. A trailing line break is part \
             of the password, and the node warns about it. By default, no password is required. If the \
             option is set, it is the only password of that user.",
        scope: Scope::Any,
        set: |o, v| nonempty(v).map(|v| o.resp.password = Some(v.to_string())),
    },
    OptionSpec {
        key: "resp.default_user",
        form: SWITCH,
        default: "true",
        doc: "Let Redis clients use the user `default`, which has all rights. With `false`, only the users from \
             `flotilla user add` can log in. See docs/operating/security.md.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.resp.default_user = on),
    },
    OptionSpec {
        key: "resp.tls_clients",
        form: "none|optional|required",
        default: "none",
        doc: "Whether clients on `listen.resp_tls` must present a certificate from `certs.client_ca`. With \
             `optional`, a client may present none, but is rejected for an invalid one. A certificate does \
             not replace `resp.password` if that is set.",
        scope: Scope::Node,
        set: |o, v| client_certificates(v).map(|clients| o.resp.tls_clients = clients),
    },
    OptionSpec {
        key: "resp.advertise",
        form: "HOST:PORT",
        default: "",
        doc: "The address that Sentinel and cluster clients get for this node's Redis port. Defaults to \
             `listen.resp`, with the host of `advertise` instead of a wildcard address. See \
             docs/operating/failover.md.",
        scope: Scope::Node,
        set: |o, v| values::host_port(v).map(|at| o.resp.advertise[0] = Some(at)),
    },
    OptionSpec {
        key: "resp.advertise_tls",
        form: "HOST:PORT",
        default: "",
        doc: "The address that Sentinel and cluster clients get for this node's Redis port with TLS. Defaults to \
             `listen.resp_tls`, with the host of `advertise` instead of a wildcard address.",
        scope: Scope::Node,
        set: |o, v| values::host_port(v).map(|at| o.resp.advertise[1] = Some(at)),
    },
    OptionSpec {
        key: "resp.services",
        form: "NAME,...",
        default: "mymaster,flotilla",
        doc: "The service names that SENTINEL MASTERS lists. redis-py, and therefore Celery and RQ, can use \
             only these names. Other clients can use any name.",
        scope: Scope::Any,
        set: |o, v| values::services(v).map(|names| o.resp.services = names),
    },
    OptionSpec {
        key: "resp.cluster",
        form: SWITCH,
        default: "false",
        doc: "Accept clients that are configured for Redis Cluster. Set it on all nodes. Clients that detect \
             the mode then refuse commands over several slots, and databases other than 0. See \
             docs/operating/failover.md.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.resp.cluster = on),
    },
    OptionSpec {
        key: "resp.notify_keyspace_events",
        form: "LETTERS",
        default: "",
        doc: "The keyspace notifications to publish, such as `Ex` for expired keys. CONFIG SET overrides it. By \
             default, there are none. See docs/reference/redis.md.",
        scope: Scope::Any,
        set: |o, v| values::event_classes(v).map(|letters| o.resp.notify_keyspace_events = letters),
    },
    OptionSpec {
        key: "resp.connections_max",
        form: "N",
        default: "10000",
        doc: "The maximum number of concurrent Redis connections. Further connections are rejected with an \
             error.",
        scope: Scope::Any,
        set: |o, v| values::count(v, 1, 1_000_000).map(|n| o.resp.connections_max = n as usize),
    },
    OptionSpec {
        key: "resp.databases",
        form: "N",
        default: "16",
        doc: "The number of databases that clients can select. Databases are numbered from 0. Use the same \
             value on all nodes. Lowering it deletes no keys.",
        scope: Scope::Any,
        set: |o, v| values::count(v, 1, u16::MAX.into()).map(|n| o.resp.databases = n as u16),
    },
    OptionSpec {
        key: "resp.exactly_once",
        form: SWITCH,
        default: "true",
        doc: "Repeat a Redis write of a string safely if its response is lost. A change of leader then does not \
              cause an UNKNOWN error. Scripts and writes of other data types always work this way.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.resp.exactly_once = on),
    },
    OptionSpec {
        key: "limits.key_bytes_max",
        form: SIZE,
        default: "4KiB",
        doc: "The maximum key size for all protocols, up to 64KiB.",
        scope: Scope::Any,
        set: |o, v| size(v, 16, 64 * KIB).map(|n| o.limits.key_bytes_max = n as usize),
    },
    OptionSpec {
        key: "limits.value_bytes_max",
        form: SIZE,
        default: "512MiB",
        doc: "The maximum size of a string or an element, up to 512MiB. Some elements and typed native requests have \
             lower limits of their own. The default is 1MiB if `storage.ring_bytes` is less than 128MiB.",
        scope: Scope::Any,
        set: |o, v| size(v, 16, 512 * MIB).map(|n| o.limits.value_bytes_max = n as usize),
    },
    OptionSpec {
        key: "limits.client_bytes",
        form: SIZE,
        default: "auto",
        doc: "The memory for the commands, replies, scripts and messages of all clients, at least 256MiB. `auto` means \
             half of what the node's memory limit leaves beside its caches, up to 2GiB.",
        scope: Scope::Any,
        set: |o, v| size_or_auto(v, 256 * MIB, 1 << 40).map(|n| o.limits.client_bytes = n),
    },
    OptionSpec {
        key: "limits.request_timeout",
        form: TIME,
        default: "2500ms",
        doc: "The time for which a Redis command may wait, for example for a leader or a lock. Keep it below the \
             timeouts of the clients, because they send a command again when theirs expires.",
        scope: Scope::Any,
        set: |o, v| values::duration(v).map(|d| o.limits.request_timeout = d),
    },
    OptionSpec {
        key: "raft.election_timeout_min",
        form: TIME,
        default: "300ms",
        doc: "The minimum time without contact from the leader before a replica starts an election. The \
             actual timeout is chosen at random between the minimum and the maximum.",
        scope: Scope::Any,
        set: |o, v| values::duration(v).map(|d| o.raft.election_timeout_min = d),
    },
    OptionSpec {
        key: "raft.election_timeout_max",
        form: TIME,
        default: "600ms",
        doc: "The maximum time without contact from the leader before a replica starts an election. Must be \
             at least 1.5 times `raft.election_timeout_min`, so that replicas rarely start elections at the \
             same time.",
        scope: Scope::Any,
        set: |o, v| values::duration(v).map(|d| o.raft.election_timeout_max = d),
    },
    OptionSpec {
        key: "raft.heartbeat",
        form: TIME,
        default: "100ms",
        doc: "The interval between a leader's heartbeats. Must be at most half of \
             `raft.election_timeout_min`.",
        scope: Scope::Any,
        set: |o, v| values::duration(v).map(|d| o.raft.heartbeat = d),
    },
    OptionSpec {
        key: "raft.rest",
        form: SWITCH,
        default: "true",
        doc: "Quiesce idle Raft groups, so that they send no heartbeats of their own. Nodes then exchange \
             one message per heartbeat interval for all of their groups. Only takes effect between nodes \
             that both enable it.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.raft.rest = on),
    },
    OptionSpec {
        key: "raft.lease",
        form: SWITCH,
        default: "false",
        doc: "Let this node's leaders serve reads under a lease, which saves each read a round trip to a \
             majority. A read can then return an old value if the machine is paused, or if clock rates \
             differ by more than 10 %. \
             See docs/concepts/guarantees.md.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.raft.lease = on),
    },
    OptionSpec {
        key: "network.congestion",
        form: "cubic|bbr",
        default: "cubic",
        doc: "The congestion control algorithm for connections between nodes. `bbr` helps on long-distance \
             links that lose packets, but reduces throughput on good links.",
        scope: Scope::Any,
        set: |o, v| congestion(v).map(|how| o.network.congestion = how),
    },
    OptionSpec {
        key: "network.bulk_rate",
        form: SIZE,
        default: "100MB",
        doc: "The maximum total bytes per second at which this node sends snapshots. It sends more slowly \
             while they delay its clients.",
        scope: Scope::Any,
        set: |o, v| size(v, MIB, TIB).map(|n| o.network.bulk_bytes_per_second = n),
    },
    OptionSpec {
        key: "log.level",
        form: "FILTER",
        default: "info",
        doc: "The log level: error, warn, info, debug or trace. Levels can be set per module, as in \
             `info,transport_quic=debug`. `flotilla node log-level` changes the level of a running node. \
             `flotilla dev` uses `warn` by default.",
        scope: Scope::Any,
        set: |o, v| values::log_filter(v).map(|filter| o.log.level = filter),
    },
    OptionSpec {
        key: "log.format",
        form: "text|json",
        default: "text",
        doc: "The format of the log lines, which are written to stderr.",
        scope: Scope::Any,
        set: |o, v| log_format(v).map(|format| o.log.format = format),
    },
    OptionSpec {
        key: "log.slow",
        form: TIME,
        default: "100ms",
        doc: "The duration at which a request is recorded in the slow log, or 0s to record none. `flotilla \
             slow` and SLOWLOG show the last 128 slow requests of each node. The node also logs at most one \
             per second.",
        scope: Scope::Any,
        set: |o, v| values::duration(v).map(|time| o.log.slow = time),
    },
    OptionSpec {
        key: "security_log.file",
        form: "FILE",
        default: "",
        doc: "The file to which the node appends a JSON line for each failed login, denial and administrative \
             change. Its directory must exist. See docs/operating/security.md.",
        scope: Scope::Any,
        set: |o, v| nonempty(v).map(|v| o.security_log = Some(v.into())),
    },
    OptionSpec {
        key: "http.login",
        form: SWITCH,
        default: "false",
        doc: "Require the name and password of a user with a role for the metrics and the status page. The \
             health checks stay open. Requires `http.tls`, unless `listen.http` is a loopback address.",
        scope: Scope::Any,
        set: |o, v| values::switch(v).map(|on| o.http_login = on),
    },
    OptionSpec {
        key: "http.tls",
        form: SWITCH,
        default: "false",
        doc: "Serve HTTPS instead of HTTP on `listen.http`. This includes the health checks.",
        scope: Scope::Node,
        set: |o, v| values::switch(v).map(|on| o.http_tls = on),
    },
    OptionSpec {
        key: "page.access",
        form: "loopback|any|none",
        default: "loopback",
        doc: "The clients that may open the status page at /ui/ on `listen.http`. The page has no \
             password unless `http.login` is set, and names only the keys that its visitor may read. A proxy \
             on the node's machine counts as loopback.",
        scope: Scope::Any,
        set: |o, v| page_access(v).map(|access| o.page = access),
    },
];

fn client_certificates(text: &str) -> Result<ClientCertificates, String> {
    match &*text.trim().to_ascii_lowercase() {
        "none" => Ok(ClientCertificates::None),
        "optional" => Ok(ClientCertificates::Optional),
        "required" => Ok(ClientCertificates::Required),
        _ => Err(format!("`{text}` is not none, optional or required")),
    }
}

fn page_access(text: &str) -> Result<PageAccess, String> {
    match &*text.trim().to_ascii_lowercase() {
        "loopback" => Ok(PageAccess::Loopback),
        "any" => Ok(PageAccess::Any),
        "none" => Ok(PageAccess::None),
        _ => Err(format!("`{text}` is not loopback, any or none")),
    }
}

fn log_format(text: &str) -> Result<LogFormat, String> {
    match &*text.trim().to_ascii_lowercase() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err(format!("`{text}` is neither text nor json")),
    }
}

fn nonempty(text: &str) -> Result<&str, String> {
    if text.is_empty() {
        Err("must not be empty".to_string())
    } else {
        Ok(text)
    }
}

/// Returns the option whose TOML key is `key`, if there is one.
pub fn find(key: &str) -> Option<&'static OptionSpec> {
    TABLE.iter().find(|spec| spec.key == key)
}

/// Suggests the key that the user probably meant: one within a few edits of `wrong`, or one with the same
/// last component.
pub fn nearest(wrong: &str) -> Option<&'static str> {
    let wrong = wrong.to_lowercase().replace('-', "_");
    let last = |key: &str| key.rsplit('.').next().map(str::to_string);
    let keys = || TABLE.iter().map(|spec| spec.key);
    let dotless = wrong.replace('.', "_");
    closest(&wrong, keys(), 1 + wrong.len() / 4)
        .or_else(|| keys().find(|key| key.replace('.', "_") == dotless))
        .or_else(|| keys().find(|key| last(key) == last(&wrong)))
}

/// Suggests the TOML table that the user probably meant, if one is within a few edits of `wrong`.
pub fn nearest_table(wrong: &str) -> Option<&'static str> {
    let wrong = wrong.to_lowercase();
    let tables = TABLE.iter().filter_map(|spec| spec.key.split_once('.'));
    closest(&wrong, tables.map(|(table, _)| table), 1 + wrong.len() / 4)
}

/// Returns the name that needs the fewest edits to become `wrong`, unless it needs more than `edits_max`.
pub(super) fn closest<'a>(
    wrong: &str,
    names: impl Iterator<Item = &'a str>,
    edits_max: usize,
) -> Option<&'a str> {
    let (edits, name) = names.map(|name| (strsim::levenshtein(wrong, name), name)).min()?;
    (edits <= edits_max).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_from_the_key() {
        let spec = find("resp.exactly_once").expect("in the table");
        assert_eq!(
            (spec.flag().as_str(), spec.env().as_str()),
            ("resp-exactly-once", "FLOTILLA_RESP_EXACTLY_ONCE")
        );
    }

    #[test]
    fn every_main_key_names_an_option() {
        for key in MAIN_KEYS {
            assert!(find(key).is_some(), "{key}");
        }
    }

    #[test]
    fn keys_flags_and_variables_are_unique() {
        let unique = |names: Vec<String>| {
            let mut sorted = names.clone();
            sorted.sort();
            sorted.dedup();
            sorted.len() == names.len()
        };
        assert!(unique(TABLE.iter().map(OptionSpec::flag).collect()));
        assert!(unique(TABLE.iter().map(OptionSpec::env).collect()));
    }

    #[test]
    fn near_misses_get_a_suggestion() {
        assert_eq!(nearest("listen.quick"), Some("listen.quic"));
        assert_eq!(nearest("data-dir"), Some("data_dir"));
        assert_eq!(nearest("password"), Some("resp.password"));
        assert_eq!(nearest("storage.ring_size"), Some("storage.ring_bytes"));
        assert_eq!(nearest("listen_quic"), Some("listen.quic"));
        assert_eq!(nearest("colour"), None);
    }
}
