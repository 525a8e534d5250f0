//! Parses and validates the configuration of a node.
//!
//! Every option is defined once, in [`TABLE`]. Values come from four layers, each of which overrides the ones
//! before it: the defaults, the TOML file, environment variables, and flags. [`resolve`] applies the layers,
//! checks the constraints between options, and returns plain structs. It records the origin of each value, so
//! that an error can point to the line, variable or flag that caused it.
//!
//! This module reads neither files nor the environment. The caller passes both in as [`Layers`].

pub mod boundaries;
pub mod environment;
mod file;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod table;
pub mod values;

pub use boundaries::{BadBoundaries, boundaries};
pub use file::explain_toml_error;
pub use table::{OptionSpec, Scope, TABLE};

use crate::exit::{Code, Failure};
use bytes::Bytes;
use flotilla_placement::words::size;
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use transport_quic::Congestion;
use transport_quic::internal::node_name;

/// The validated configuration of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOptions {
    /// The ID of this node. With `has_auto_id`, it is 0 until the node has read its data directory.
    pub node_id: NodeId,
    /// Whether `node_id` is `auto`, so that the ID comes from the data directory.
    pub has_auto_id: bool,
    /// The directory of the state file. It is not shared with other nodes.
    pub data_dir: PathBuf,
    /// Addresses to listen on.
    pub listen: ListenOptions,
    /// `host:port` where other nodes reach this node's QUIC endpoint.
    pub advertise: String,
    /// The labels that the operator gave this node. Nodes with the same `zone` label can fail together.
    pub labels: BTreeMap<String, String>,
    /// The `host:port` addresses of cluster members through which a node with an empty data directory joins.
    pub join: Vec<String>,
    /// The IDs and `host:port` addresses of all nodes of a new cluster, including this one, sorted by ID. If
    /// empty, the node does not create a cluster on its own.
    pub initial_cluster: Vec<(NodeId, String)>,
    /// The number of ranges in a new cluster. Ignored if `split_keys` is set.
    pub ranges: usize,
    /// The keys at which a new cluster's ranges are split. If empty, the key space is divided evenly. See
    /// [`NodeOptions::boundaries`].
    pub split_keys: Vec<Bytes>,
    /// The thresholds for splitting ranges automatically.
    pub split: SplitOptions,
    /// Certificate files.
    pub certs: CertOptions,
    /// The number of workers that run the Raft groups, or [`AUTO`].
    pub workers: usize,
    /// The numbers of the other threads.
    pub threads: ThreadOptions,
    /// The options of the store.
    pub storage: StorageOptions,
    /// The options of the Redis gateway.
    pub resp: RespOptions,
    /// The limits on requests, for all protocols.
    pub limits: RequestLimits,
    /// The Raft timeouts, and the switches for quiescence and leases.
    pub raft: RaftTiming,
    /// The options for audits, which compare the replicas of a range.
    pub audit: AuditOptions,
    /// The options for replica placement.
    pub placement: PlacementOptions,
    /// The options for connections between nodes.
    pub network: NetworkOptions,
    /// The logging options.
    pub log: LogOptions,
    /// The clients that may open the status page.
    pub page: PageAccess,
    /// Whether the HTTP port uses TLS.
    pub http_tls: bool,
    /// Whether the metrics and the status page require the password of a user with a role.
    pub http_login: bool,
    /// The file to which the node appends security events, if any.
    pub security_log: Option<PathBuf>,
    /// The time for which the node keeps serving after a signal to stop, while it reports that it is not ready.
    pub stop_delay: Duration,
    /// The options for upgrades.
    pub upgrade: UpgradeOptions,
    /// The text and origin of every option's value, for display to operators.
    pub settings: Vec<Setting>,
}

/// The text and origin of one option's value. It is sent as JSON, so adding fields is compatible.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Setting {
    /// The option's TOML key.
    pub key: String,
    /// The value as the user wrote it. Secrets are replaced with a placeholder.
    pub value: String,
    /// The source of the value: the default, a line of the file, an environment variable or a flag.
    pub origin: String,
}

impl Setting {
    /// Returns `true` if the option was set explicitly instead of left at its default.
    pub fn is_set(&self) -> bool {
        self.origin != Origin::Default.to_string()
    }
}

/// The clients that may open the status page on the HTTP port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PageAccess {
    /// Only clients on the node's own machine.
    #[default]
    Loopback,
    /// Any client that can reach the port.
    Any,
    /// No client. The status page is disabled.
    None,
}

/// Addresses to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenOptions {
    /// The UDP address for other nodes and native clients.
    pub quic: SocketAddr,
    /// The TCP address for health checks, metrics and the status page.
    pub http: SocketAddr,
    /// The TCP address for Redis clients without TLS. Must be a loopback address unless a password is set.
    pub resp: Option<SocketAddr>,
    /// The TCP address for Redis clients with TLS. Must be a loopback address unless a password or a client
    /// certificate is required.
    pub resp_tls: Option<SocketAddr>,
}

/// Whether Redis clients present a certificate on the TLS port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// The node requests no certificate.
    #[default]
    None,
    /// A client may connect without a certificate, but not with an invalid one.
    Optional,
    /// A client must present a valid certificate.
    Required,
}

/// The number of threads that stands for `auto`. A node replaces it when it starts.
pub const AUTO: usize = 0;
/// The value of a size that the node derives from its memory limit when it starts.
pub const AUTO_BYTES: u64 = 0;
/// The largest number of threads of one kind.
pub const THREADS_MAX: usize = 64;

/// The numbers of threads other than workers. Each may be [`AUTO`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadOptions {
    /// The number of threads that serve Redis clients and HTTP.
    pub gateway: usize,
    /// The number of threads that serve QUIC.
    pub network: usize,
    /// The number of threads that merge sorted runs.
    pub merge: usize,
}

/// The thresholds for splitting ranges automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitOptions {
    /// The size in bytes above which a range is split. 0 disables splitting by size.
    pub bytes: u64,
    /// The requests per second above which a range is split. 0 disables splitting by load.
    pub requests: u64,
}

/// The paths of the node's PEM files for TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertOptions {
    /// The cluster's CA certificate.
    pub ca: PathBuf,
    /// The node's certificate.
    pub cert: PathBuf,
    /// The node's private key.
    pub key: PathBuf,
    /// The certificate for Redis and HTTP clients, if it is not the node's own.
    pub server_cert: Option<PathBuf>,
    /// The private key of `server_cert`.
    pub server_key: Option<PathBuf>,
    /// The CAs of Redis clients, if they are not the cluster's.
    pub client_ca: Option<PathBuf>,
}

impl CertOptions {
    /// Returns the certificate that the Redis and HTTP ports present.
    pub fn server_cert(&self) -> &Path {
        self.server_cert.as_ref().unwrap_or(&self.cert)
    }

    /// Returns the private key that the Redis and HTTP ports use.
    pub fn server_key(&self) -> &Path {
        self.server_key.as_ref().unwrap_or(&self.key)
    }

    /// Returns the CAs against which the certificates of Redis clients are checked.
    pub fn client_ca(&self) -> &Path {
        self.client_ca.as_ref().unwrap_or(&self.ca)
    }
}

/// The store's log directory, sizes and scrubber settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageOptions {
    /// The directory of the log file. If `None`, the log is in the data directory.
    pub log_dir: Option<PathBuf>,
    /// The size of the log file, which is a ring buffer.
    pub ring_bytes: u64,
    /// The amount of applied writes to keep in memory before starting a checkpoint, or [`AUTO_BYTES`].
    pub memtable_bytes: u64,
    /// The amount of memory for caching the state file, or [`AUTO_BYTES`].
    pub cache_bytes: u64,
    /// The amount of each range's log to keep for lagging nodes. 0 means no limit.
    pub kept_log_bytes: u64,
    /// The maximum bytes per second that the scrubber reads. 0 disables the scrubber.
    pub scrub_rate: u64,
    /// The time between the starts of two scrubber passes.
    pub scrub_interval: Duration,
}

/// The options for audits, which compare the replicas of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditOptions {
    /// The maximum bytes of state per second that an audit reads. If 0, this node starts no audits.
    pub rate: u64,
    /// The time from the end of a range's audit to the start of its next audit.
    pub interval: Duration,
}

/// The options for replica placement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlacementOptions {
    /// How long a node can be unreachable before its replicas are replaced.
    pub dead_after: Duration,
}

/// The options for upgrades.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpgradeOptions {
    /// Whether the node keeps the previous feature level until the operator finalizes the upgrade.
    pub hold: bool,
}

/// The options of the Redis gateway.
#[derive(Clone, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each one is an independent option")]
pub struct RespOptions {
    /// The password that clients must send with AUTH. `None` disables authentication.
    pub password: Option<String>,
    /// Whether the user `default` can log in, as long as the cluster has not stored that user.
    pub default_user: bool,
    /// The maximum number of concurrent Redis connections.
    pub connections_max: usize,
    /// The number of databases. Clients can select those from 0 to `databases - 1`.
    pub databases: u16,
    /// Whether writes of strings are repeated safely after a lost response.
    pub exactly_once: bool,
    /// Whether clients present a certificate on the TLS port.
    pub tls_clients: ClientCertificates,
    /// The addresses that Sentinel and cluster clients get for the ports without TLS and with TLS, if they are set.
    pub advertise: [Option<String>; 2],
    /// The service names that SENTINEL MASTERS lists.
    pub services: Vec<String>,
    /// Whether clients of Redis Cluster can connect.
    pub cluster: bool,
    /// The letters that select the keyspace notifications.
    pub notify_keyspace_events: String,
}

/// The limits on requests, for all protocols.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestLimits {
    /// The maximum key size in bytes.
    pub key_bytes_max: usize,
    /// The maximum value size in bytes.
    pub value_bytes_max: usize,
    /// The memory for all clients in bytes, or `None` if it follows the node's memory limit.
    pub client_bytes: Option<u64>,
    /// The timeout for requests that do not specify their own.
    pub request_timeout: Duration,
}

/// The Raft timeouts, and the switches for quiescence and leases.
///
/// Validation ensures that `heartbeat * 2 <= election_timeout_min` and `election_timeout_min * 3 / 2 <=
/// election_timeout_max`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftTiming {
    /// The minimum time without contact from the leader before a replica campaigns.
    pub election_timeout_min: Duration,
    /// The maximum time without contact from the leader before a replica campaigns.
    pub election_timeout_max: Duration,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Whether idle groups quiesce, which means that they stop sending their own heartbeats.
    pub rest: bool,
    /// Whether leaders serve reads under a lease, without a round trip to a majority.
    pub lease: bool,
}

/// The options for connections between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkOptions {
    /// The congestion control algorithm.
    pub congestion: Congestion,
    /// The maximum total bytes per second at which this node sends snapshots.
    pub bulk_bytes_per_second: u64,
}

/// The options for the log that the node writes to stderr.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// The log filter, in the syntax of `tracing_subscriber::EnvFilter`.
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
    /// The duration at which a request is recorded in the slow log. Zero disables the slow log.
    pub slow: Duration,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Shows whether a password is set, but never the password itself.
impl fmt::Debug for RespOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let password = if self.password.is_some() { "set" } else { "none" };
        write!(f, "RespOptions {{ password: {password}, ")?;
        write!(f, "default_user: {}, ", self.default_user)?;
        write!(f, "connections_max: {}, ", self.connections_max)?;
        write!(f, "tls_clients: {:?}, ", self.tls_clients)?;
        write!(f, "cluster: {}, ", self.cluster)?;
        write!(f, "exactly_once: {}, ", self.exactly_once)?;
        write!(f, "notify_keyspace_events: {:?}, ", self.notify_keyspace_events)?;
        write!(
            f,
            "advertise: {:?}, services: {:?}, ",
            self.advertise, self.services
        )?;
        write!(f, "databases: {} }}", self.databases)
    }
}

impl NodeOptions {
    /// Returns the start keys of a new cluster's ranges, except that of the first range.
    pub fn boundaries(&self) -> Vec<Bytes> {
        boundaries(self.ranges, &self.split_keys).expect("options are checked when they are made")
    }

    /// Records the value and origin of the option `key` in `settings`, replacing any earlier record.
    pub fn note(&mut self, key: &str, value: impl ToString, origin: impl ToString) {
        self.settings.retain(|setting| setting.key != key);
        self.settings.push(Setting {
            key: key.to_owned(),
            value: value.to_string(),
            origin: origin.to_string(),
        });
    }

    /// Returns placeholder options, which are not valid until the defaults and other layers are applied.
    fn blank() -> NodeOptions {
        let nowhere = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
        NodeOptions {
            node_id: NodeId(0),
            has_auto_id: false,
            data_dir: PathBuf::new(),
            listen: ListenOptions {
                quic: nowhere,
                http: nowhere,
                resp: None,
                resp_tls: None,
            },
            advertise: String::new(),
            labels: BTreeMap::new(),
            join: Vec::new(),
            initial_cluster: Vec::new(),
            ranges: 1,
            split_keys: Vec::new(),
            split: SplitOptions::default(),
            certs: CertOptions::default(),
            workers: AUTO,
            threads: ThreadOptions::default(),
            storage: StorageOptions::default(),
            audit: AuditOptions::default(),
            placement: PlacementOptions::default(),
            resp: RespOptions::default(),
            limits: RequestLimits::default(),
            raft: RaftTiming::default(),
            network: NetworkOptions::default(),
            log: LogOptions::default(),
            page: PageAccess::default(),
            http_tls: false,
            http_login: false,
            security_log: None,
            stop_delay: Duration::ZERO,
            upgrade: UpgradeOptions::default(),
            settings: Vec::new(),
        }
    }
}

/// The options of a development cluster, whose nodes all run in one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DevOptions {
    /// The directory that holds the certificates, `client.toml`, and a subdirectory `node-<id>` for each node.
    pub data_dir: PathBuf,
    /// The number of nodes. Their IDs start at 1.
    pub nodes: usize,
    /// The QUIC port of node 1. Node `i` uses `quic_port + 10 * (i - 1)`.
    pub quic_port: u16,
    /// The HTTP port of node 1. Node `i` uses `http_port + 10 * (i - 1)`.
    pub http_port: u16,
    /// The Redis port of node 1. Node `i` uses `resp_port + (i - 1)`.
    pub resp_port: u16,
    /// The options that all nodes share. The node-specific fields are meaningless here, so use
    /// [`DevOptions::node`] to get a node's options.
    pub shared: NodeOptions,
}

impl DevOptions {
    /// The maximum number of nodes in a development cluster.
    pub const NODES_MAX: usize = 9;

    /// Returns the options of node `id`, which must be in `1..=nodes`.
    pub fn node(&self, id: NodeId) -> NodeOptions {
        let i = u16::try_from(id.0 - 1).expect("a dev cluster has few nodes");
        let at = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
        let quic = |i: u16| at(self.quic_port + 10 * i);
        let listen = ListenOptions {
            quic: quic(i),
            http: at(self.http_port + 10 * i),
            resp: Some(at(self.resp_port + i)),
            resp_tls: None,
        };
        let member = |i: usize| (NodeId(i as u64 + 1), quic(i as u16).to_string());
        NodeOptions {
            node_id: id,
            data_dir: self.data_dir.join(format!("node-{}", id.0)),
            advertise: listen.quic.to_string(),
            listen,
            initial_cluster: (0..self.nodes).map(member).collect(),
            certs: CertOptions {
                ca: self.data_dir.join("ca.crt"),
                cert: self.data_dir.join(format!("node-{}.crt", id.0)),
                key: self.data_dir.join(format!("node-{}.key", id.0)),
                ..CertOptions::default()
            },
            ..self.shared.clone()
        }
    }

    /// Returns the options of all nodes, sorted by ID.
    pub fn all(&self) -> Vec<NodeOptions> {
        (1..=self.nodes as u64).map(|id| self.node(NodeId(id))).collect()
    }
}

/// The source of an option's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The option was not set, so it has its default value.
    Default,
    /// A line of the TOML file.
    File {
        /// The path of the file as the user gave it.
        path: String,
        /// The line number, starting at 1.
        line: usize,
    },
    /// An environment variable.
    Env(String),
    /// A flag.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => write!(f, "default"),
            Origin::File { path, line } => write!(f, "{path}:{line}"),
            Origin::Env(name) => write!(f, "environment {name}"),
            Origin::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// An error in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} ({origin}): {problem}")]
pub struct ConfigError {
    /// The TOML key of the option, the unknown key, or `TOML` for a syntax error.
    pub key: String,
    /// The source of the invalid value.
    pub origin: Origin,
    /// A description of the problem.
    pub problem: String,
    /// Advice on how to fix the problem. Empty if `problem` already includes it.
    pub hint: String,
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Failure {
        let failure = Failure::new(Code::Configuration, format!("configuration: {error}"));
        if error.hint.is_empty() {
            failure
        } else {
            failure.hint(error.hint)
        }
    }
}

/// The sources of configuration: the TOML file, the environment and the flags.
#[derive(Clone, Copy)]
pub struct Layers<'a> {
    /// The TOML file's name and text.
    pub file: Option<(&'a str, &'a str)>,
    /// Reads an environment variable.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// Options given as flags, with their text.
    pub flags: &'a [(&'static OptionSpec, String)],
}

/// The unparsed value of an option, with its origin.
struct RawValue {
    spec: &'static OptionSpec,
    text: String,
    origin: Origin,
}

/// Applies all layers and returns the validated options of one node.
pub fn resolve(layers: Layers<'_>) -> Result<NodeOptions, ConfigError> {
    let (mut options, origins) = layered(layers, |_| true)?;
    check_shared(&options, &origins)?;
    complete(&mut options, &origins)?;
    check_client_ports(&options, &origins)?;
    check_http_login(&options, &origins)?;
    Ok(options)
}

/// Returns the validated options that the nodes of a `dev` cluster share. Ignores node-specific options.
/// `log.level` defaults to [`DEV_LOG_LEVEL`].
pub fn resolve_shared(layers: Layers<'_>) -> Result<NodeOptions, ConfigError> {
    let (mut options, origins) = layered(layers, |spec| spec.scope == Scope::Any)?;
    if origins.is_default("log.level") {
        DEV_LOG_LEVEL.clone_into(&mut options.log.level);
        options.note("log.level", DEV_LOG_LEVEL, DEV);
    }
    check_shared(&options, &origins)?;
    Ok(options)
}

/// The default of `log.level` in `flotilla dev`, whose banner replaces the routine log lines.
pub const DEV_LOG_LEVEL: &str = "warn";

/// The passwords that appear in the examples of this or an earlier release. A new node refuses them.
pub const EXAMPLE_PASSWORDS: [&str; 2] = ["the output of `openssl rand -hex 32`", "a long secret"];

/// The origin that is shown for values that `flotilla dev` sets itself.
pub const DEV: &str = "flotilla dev";

/// The size below which a log has no room for several values of the default maximum size.
const SMALL_RING_BYTES: u64 = 128 << 20;

/// The origin of each option's value, by its TOML key.
struct Origins(BTreeMap<&'static str, Origin>);

impl Origins {
    fn is_default(&self, key: &str) -> bool {
        self.0[key] == Origin::Default
    }

    /// Returns the error that rejects the value of the option `key`.
    fn reject(&self, key: &str, problem: &str, hint: &str) -> Result<(), ConfigError> {
        Err(ConfigError {
            key: key.to_owned(),
            origin: self.0[key].clone(),
            problem: problem.to_owned(),
            hint: hint.to_owned(),
        })
    }
}

fn layered(
    layers: Layers<'_>,
    wanted: fn(&OptionSpec) -> bool,
) -> Result<(NodeOptions, Origins), ConfigError> {
    let mut options = NodeOptions::blank();
    let mut origins = Origins(TABLE.iter().map(|spec| (spec.key, Origin::Default)).collect());
    for spec in TABLE.iter().filter(|spec| !spec.default.is_empty()) {
        (spec.set)(&mut options, spec.default).expect("defaults are valid");
    }
    let all = TABLE.iter().filter(|spec| wanted(spec));
    all.for_each(|spec| options.note(spec.key, spec.default, Origin::Default));
    for said in raw_values(layers, wanted)? {
        (said.spec.set)(&mut options, &said.text).map_err(|problem| bad_value(&said, problem))?;
        let shown = match said.spec.key {
            _ if said.spec.is_secret() => "(secret)",
            "split_keys" => "(keys)", // keep user keys out of the metrics and the log
            _ => &said.text,
        };
        options.note(said.spec.key, shown, &said.origin);
        origins.0.insert(said.spec.key, said.origin);
    }
    if origins.is_default("limits.value_bytes_max") && options.storage.ring_bytes < SMALL_RING_BYTES {
        options.limits.value_bytes_max = 1 << 20;
        options.note("limits.value_bytes_max", "1MiB", Origin::Default);
    }
    Ok((options, origins))
}

/// Collects the values that the user set for the `wanted` options, from the lowest precedence to the highest.
fn raw_values(layers: Layers<'_>, wanted: fn(&OptionSpec) -> bool) -> Result<Vec<RawValue>, ConfigError> {
    environment::check_flush_variable(layers.env)?;
    let mut all = match layers.file {
        Some((path, text)) => file::read(path, text)?,
        None => Vec::new(),
    };
    let from_env = |spec: &'static OptionSpec| {
        let name = spec.env();
        // Compose files and systemd units pass undefined variables as empty strings, so treat a blank value
        // as unset. A password may consist of spaces, though.
        let is_said = |text: &String| !text.is_empty() && (spec.is_secret() || !text.trim().is_empty());
        Some(RawValue {
            spec,
            text: (layers.env)(&name).filter(is_said)?,
            origin: Origin::Env(name),
        })
    };
    all.extend(TABLE.iter().filter_map(from_env));
    all.extend(layers.flags.iter().map(|(spec, text)| {
        let origin = Origin::Flag(spec.flag());
        RawValue {
            spec,
            text: text.clone(),
            origin,
        }
    }));
    all.retain(|said| wanted(said.spec));
    Ok(all)
}

fn bad_value(said: &RawValue, problem: String) -> ConfigError {
    let problem = if said.spec.is_secret() && said.text.is_empty() {
        "the value is empty: set one, or omit this option".to_string()
    } else if said.spec.is_secret() {
        "this value cannot be used".to_string()
    } else {
        problem
    };
    ConfigError {
        key: said.spec.key.to_string(),
        origin: said.origin.clone(),
        problem,
        hint: said.spec.doc.to_string(),
    }
}

/// The store limits a single write to `1 / RING_SHARE` of the log ring. See store-redb.
const RING_SHARE: u64 = 8;
/// An upper bound on the bytes that a write occupies in the log in addition to its key and value.
const ENTRY_BYTES_OVERHEAD: u64 = 16 << 10;

/// Checks the constraints between the options that are not specific to one node.
fn check_shared(options: &NodeOptions, origins: &Origins) -> Result<(), ConfigError> {
    if let Err(bad) = boundaries(options.ranges, &options.split_keys) {
        return origins.reject("split_keys", &bad.to_string(), "");
    }
    let most = options.limits.key_bytes_max;
    if let Some(long) = options.split_keys.iter().find(|key| key.len() > most) {
        let problem = format!("a key has {} bytes, but the limit is {most} bytes", long.len());
        let hint = "use shorter keys, or raise limits.key_bytes_max";
        return origins.reject("split_keys", &problem, hint);
    }
    let explicit = options.split_keys.len() + 1;
    if explicit > 1 && !origins.is_default("ranges") && options.ranges != explicit {
        let problem = format!("{} ranges, but split_keys makes {explicit}", options.ranges);
        return origins.reject("ranges", &problem, "set either ranges or split_keys, not both");
    }
    let raft = &options.raft;
    if raft.heartbeat.is_zero() || raft.heartbeat * 2 > raft.election_timeout_min {
        let problem = format!(
            "{:?} is not valid with a minimum election timeout of {:?}",
            raft.heartbeat, raft.election_timeout_min
        );
        let hint = "use more than 0 and at most half of raft.election_timeout_min";
        return origins.reject("raft.heartbeat", &problem, hint);
    }
    if raft.election_timeout_min * 3 / 2 > raft.election_timeout_max {
        let problem = format!(
            "{:?} is too short, because raft.election_timeout_min is {:?}",
            raft.election_timeout_max, raft.election_timeout_min
        );
        let hint = format!(
            "use {:?} or more (1.5 times the minimum), or lower raft.election_timeout_min",
            raft.election_timeout_min * 3 / 2
        );
        return origins.reject("raft.election_timeout_max", &problem, &hint);
    }
    if options.limits.request_timeout.is_zero() {
        let hint = "use a duration such as 5s";
        return origins.reject("limits.request_timeout", "the timeout is zero", hint);
    }
    check_storage(options, origins)
}

/// The length of the longest string that one log entry holds, in bytes. A longer one is written in pieces.
const WHOLE_VALUE_BYTES_MAX: usize = 8 << 20;

/// Checks that the log ring is large enough for the largest write and for the memtables.
fn check_storage(options: &NodeOptions, origins: &Origins) -> Result<(), ConfigError> {
    let value_bytes = options.limits.value_bytes_max.min(WHOLE_VALUE_BYTES_MAX);
    let largest = (value_bytes + options.limits.key_bytes_max) as u64;
    if options.storage.ring_bytes / RING_SHARE < largest + ENTRY_BYTES_OVERHEAD {
        let problem = format!(
            "{} is too small for values of up to {}, because one write may use only an eighth",
            size(options.storage.ring_bytes),
            size(value_bytes as u64)
        );
        let hint = "use more than eight times that size, or lower limits.value_bytes_max";
        return origins.reject("storage.ring_bytes", &problem, hint);
    }
    if options.storage.memtable_bytes * 2 > options.storage.ring_bytes {
        let problem = format!(
            "{} is too large for a log of {}",
            size(options.storage.memtable_bytes),
            size(options.storage.ring_bytes)
        );
        let half = size(options.storage.ring_bytes / 2);
        let hint = format!("use at most {half}, which is half of storage.ring_bytes");
        return origins.reject("storage.memtable_bytes", &problem, &hint);
    }
    Ok(())
}

/// Checks the node-specific options, and fills in the defaults that depend on other options.
fn complete(options: &mut NodeOptions, origins: &Origins) -> Result<(), ConfigError> {
    let id = options.node_id;
    if id.0 == 0 && !options.has_auto_id {
        let hint = "start it with --node-id 1, or with --node-id auto";
        return origins.reject("node_id", "this node needs an ID", hint);
    }
    if options.has_auto_id && !options.initial_cluster.is_empty() {
        let hint = "set node_id to a number, or use --join and `flotilla init`";
        return origins.reject(
            "initial_cluster",
            "it lists nodes by ID, but node_id is `auto`",
            hint,
        );
    }
    let listed = options.initial_cluster.iter().find(|(node, _)| *node == id);
    if !options.initial_cluster.is_empty() && listed.is_none() {
        let hint = format!(
            "list every node, including this one, as in {}=host:7400,...",
            id.0
        );
        return origins.reject("initial_cluster", "this node is not listed", &hint);
    }
    if !options.initial_cluster.is_empty() && !options.join.is_empty() {
        let problem = "a node can either create a cluster or join one, not both";
        return origins.reject("join", problem, "set either initial_cluster or join");
    }
    let listens = options.listen.quic;
    if let (true, Some((_, listed))) = (options.advertise.is_empty(), listed) {
        options.advertise.clone_from(listed);
    } else if options.advertise.is_empty() && !listens.ip().is_unspecified() {
        options.advertise = listens.to_string();
    } else if options.advertise.is_empty() {
        let problem = "other nodes need an address to reach this one";
        let hint = format!("write it like --advertise host:{}", listens.port());
        return origins.reject("advertise", problem, &hint);
    }
    let name = |end: &str| PathBuf::from(format!("./certs/{}.{end}", node_name(id)));
    if options.certs.cert.as_os_str().is_empty() {
        options.certs.cert = name("crt");
    }
    if options.certs.key.as_os_str().is_empty() {
        options.certs.key = name("key");
    }
    Ok(())
}

/// Checks that no Redis port admits anonymous clients from other hosts, and that no TLS option is without effect.
fn check_client_ports(options: &NodeOptions, origins: &Origins) -> Result<(), ConfigError> {
    let listen = &options.listen;
    let certs = &options.certs;
    let clients = options.resp.tls_clients;
    let is_open = |port: &SocketAddr| {
        !port.ip().is_loopback() && options.resp.default_user && options.resp.password.is_none()
    };
    if let Some(port) = listen.resp.filter(is_open) {
        let problem = format!("{port} is open to other hosts without a password");
        let hint = "set resp.password, set resp.default_user to false and add users, or listen on 127.0.0.1";
        return origins.reject("listen.resp", &problem, hint);
    }
    if let Some(port) = listen.resp_tls.filter(is_open)
        && clients != ClientCertificates::Required
    {
        let problem = format!("{port} is open to other hosts without a password or a client certificate");
        let hint = "set resp.password, set resp.default_user to false and add users, set resp.tls_clients to \
            required, or listen on 127.0.0.1";
        return origins.reject("listen.resp_tls", &problem, hint);
    }
    if options.resp.password.is_some() && !options.resp.default_user {
        let hint = "remove resp.password, or set resp.default_user to true";
        return origins.reject("resp.default_user", "resp.password would have no effect", hint);
    }
    if listen.resp_tls.is_none() && clients != ClientCertificates::None {
        let problem = "client certificates are checked only on the TLS port, which is not open";
        return origins.reject("resp.tls_clients", problem, "set listen.resp_tls");
    }
    if certs.client_ca.is_some() && clients == ClientCertificates::None {
        let hint = "set resp.tls_clients to optional or required";
        return origins.reject("certs.client_ca", "no client is asked for a certificate", hint);
    }
    let both = "set both certs.server_cert and certs.server_key";
    match (&certs.server_cert, &certs.server_key) {
        (Some(_), None) => origins.reject("certs.server_cert", "the certificate has no key", both),
        (None, Some(_)) => origins.reject("certs.server_key", "the key has no certificate", both),
        (Some(_), Some(_)) if listen.resp_tls.is_none() && !options.http_tls => origins.reject(
            "certs.server_cert",
            "no port uses this certificate",
            "set listen.resp_tls or http.tls",
        ),
        _ => Ok(()),
    }
}

/// Checks that the passwords of `http.login` cannot cross a network in plain text.
fn check_http_login(options: &NodeOptions, origins: &Origins) -> Result<(), ConfigError> {
    let port = options.listen.http;
    if !options.http_login || options.http_tls || is_loopback(&port) {
        return Ok(());
    }
    let problem = format!("other hosts would send their passwords to {port} in plain text");
    origins.reject("http.login", &problem, "set http.tls, or listen on 127.0.0.1")
}

/// Returns `true` if only the node's own machine can reach a port at `address`.
pub fn is_loopback(address: &SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

#[cfg(test)]
mod tests;
