//! Starts and stops nodes: one for `flotilla start`, or several in one process for `flotilla dev`.
//!
//! A node starts in this order:
//!
//! 1. It loads its certificates and binds its TCP ports (`ports`, `tls_ports`), so that common mistakes fail early.
//!    With `--node-id auto`, it reads or draws its ID (`node_id`).
//! 2. It checks that no peer runs a release that is too old (`cluster/old_releases.rs`), and opens the store
//!    (`disk`).
//! 3. If it is not a member of a cluster, it waits until it has joined or created one (`unjoined`).
//! 4. It starts the transport, the Raft workers and request routing (`wiring`).
//! 5. It starts the gateways (`gateways`) and the background tasks (`tasks`).
//!
//! The network, the gateways and the background tasks each have their own `Runtime`, whose size follows
//! the cores (`threads`). The main thread waits for a signal (`signals`), and then stops the components in
//! reverse order (`node`).

mod certificates;
mod dev;
pub(crate) mod disk;
mod elections;
mod example_passwords;
mod gateways;
mod node;
mod node_id;
mod open_files;
mod plan;
mod ports;
mod progress;
mod readiness;
mod service_manager;
mod signals;
mod sinks;
mod store_log;
mod tasks;
mod threads;
mod tls_ports;
mod unjoined;
mod wiring;

#[cfg(test)]
mod tests;

pub use dev::{Cluster, run_dev};

use crate::admin::exposures;
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::join::Joins;
use crate::cluster::old_releases;
use flotilla_config::exit::{Code, Failure, damage};
use flotilla_config::options::{
    CertOptions, LogFormat, LogOptions, NodeOptions, StorageOptions, environment,
};
use flotilla_config::tls::{self, Files, TlsError};
use flotilla_gateway::runtime::Runtime;
use flotilla_telemetry::{log, memory};
use multiraft::NodeId;
use node::Node;
use plan::Plan;
use ports::Listeners;
use service_manager::ServiceManager;
use signals::{ProcessEvent, Signals};
use std::fs::{DirBuilder, File};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::io::{self, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;
use threads::Resources;
use tracing::field::display;
use tracing_subscriber::EnvFilter;
use transport_quic::internal::Baseline;
use transport_quic::{CertifiedName, Credentials};

/// The maximum bytes of the log ring to prepare at a time.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// Runs one node until SIGINT or SIGTERM, then shuts it down cleanly. A second signal exits the process
/// immediately. A node that finds its data damaged leaves a marker that prevents further starts.
pub fn run_node(options: NodeOptions) -> Result<(), Failure> {
    start_logging(&options.log)?;
    introduce(&options);
    example_passwords::check(&options)?;
    for exposure in exposures::of_node(&options) {
        tracing::warn!("{exposure}");
    }
    damage::guard(&options.data_dir)?;
    run_until_stopped(options).inspect_err(|failure| {
        if failure.code == Code::Corruption {
            damage::mark(&failure.message, failure.hint.as_deref());
        }
    })
}

fn run_until_stopped(mut options: NodeOptions) -> Result<(), Failure> {
    let clients = options.resp.connections_max;
    options.resp.connections_max = open_files::room_for_clients(clients, clients, 1);
    let signals = Signals::listen_for_reloads_too()?;
    let certs = options.certs.clone();
    let files = Baseline::read([&*certs.ca, &certs.cert, &certs.key]);
    let credentials_at_start = identify(&mut options)?;
    let joins = Joins::of(&options)?;
    check_releases(&options, &joins)?;
    memory::choose_sizes(&mut options.storage, memory::allowed());
    let resources = Resources::of(&options, 1);
    threads::choose(&mut options, resources);
    let plan = Plan {
        credentials: credentials_at_start,
        listeners: Listeners::bind(&options.listen)?,
        store: store_options(&options.storage, options.workers, SEGMENT_BYTES_MAX),
        options,
        is_dev: false,
    };
    let listen = plan.options.listen.clone();
    let id = plan.options.node_id;
    memory::log_estimate(&plan.options);
    let manager = ServiceManager::from_environment();
    let stop_delay = plan.options.stop_delay;
    let wait_for_cluster = |pause| {
        manager.ready("waiting to join a cluster, or for `flotilla init`");
        manager.feed_watchdog(|| true);
        signals.stop_within(pause)
    };
    let Some(node) = Node::start(plan, &wait_for_cluster)? else {
        tracing::info!(node = id.0, "stopped before joining a cluster");
        return Ok(());
    };
    let resp = listen.resp.map(display);
    let resp_tls = listen.resp_tls.map(display);
    tracing::info!(node = id.0, quic = %listen.quic, http = %listen.http, resp, resp_tls, "started");
    node.check_joins(joins, signals.shutdown_sender());
    node.watch_port(signals.shutdown_sender());
    let certificates = node.watch_certificates(files, move || credentials(&certs, id));
    manager.ready("running");
    let ended = loop {
        match signals.next_within(manager.interval()) {
            None => {}
            Some(ProcessEvent::Reload) => {
                node.reopen_security_log();
                node.reload_certificates(&certificates);
            }
            Some(ProcessEvent::Stop) => break Ok(()),
            Some(ProcessEvent::GiveUp(why)) => break Err(why),
        }
        manager.feed_watchdog(|| node.is_live());
    };
    tracing::info!(node = id.0, "stopping; send a second signal to exit immediately");
    // A node that has failed must not keep serving.
    let delay = if ended.is_ok() { stop_delay } else { Duration::ZERO };
    manager.stopping(delay);
    node.announce_stop(delay);
    node.leave();
    ended
}

/// Fails if another member has not finalized its upgrade to 0.1.4. It runs before the store is opened,
/// because an old release cannot open the store again once this one has converted it.
fn check_releases(options: &NodeOptions, joins: &Joins) -> Result<(), Failure> {
    let Ok(cluster_file) = ClusterFile::open(&options.data_dir, options.node_id) else {
        return Ok(()); // `Node::start` reports a file that cannot be read.
    };
    let mut addresses = wiring::peers(options, &cluster_file);
    addresses.retain(|node, _| cluster_file.may_be_too_old(*node));
    if addresses.is_empty() {
        return Ok(());
    }
    let runtime = Runtime::start(&format!("checking-{}", options.node_id.0))?;
    let checked = runtime
        .handle()
        .block_on(old_releases::check_peers(addresses, joins.tls()));
    runtime.stop(Duration::ZERO);
    checked
}

/// Creates a data directory that only its owner may enter, and makes its name durable. A directory that exists keeps
/// its permissions.
pub fn make_data_dir(path: &Path) -> io::Result<()> {
    make_and_sync(path, |parent| File::open(parent)?.sync_all())
}

/// Creates `path`, and calls `sync` for its parent and for the parent of every other directory that it created.
fn make_and_sync(path: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let created = path.ancestors().take_while(|it| !it.exists()).count();
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    match DirBuilder::new().mode(0o700).create(&path) {
        Err(_) if path.is_dir() => {}
        made => made?,
    }
    if created == 0 {
        // An operator, or a start that was killed, may have created the directory a moment ago. Its parent may be
        // unreadable or on a read-only file system, which must not prevent a start.
        let _ = path.parent().map(sync);
        return Ok(());
    }
    for parent in path.ancestors().skip(1).take(created) {
        match sync(parent) {
            // A directory can be writable without being readable, and some file systems cannot sync directories.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {}
            synced => synced?,
        }
    }
    Ok(())
}

fn start_logging(options: &LogOptions) -> Result<(), Failure> {
    let filter = EnvFilter::try_new(&options.level).map_err(|error| {
        Failure::new(Code::Configuration, format!("log.level: {error}"))
            .hint("use a level like `info`, or `info,transport_quic=debug`")
    })?;
    log::start()
        .map_err(|error| Failure::new(Code::Failed, format!("cannot write to standard error: {error}")))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        // The subscriber would print its own errors to stderr, which must not crash the node if stderr is
        // full.
        .log_internal_errors(false)
        .with_writer(|| log::Writer);
    // `try_init` fails if an embedding program has installed its own subscriber, which then stays in use.
    let _ = match options.format {
        LogFormat::Text => {
            let lines = lines.with_filter_reloading();
            let handle = lines.reload_handle();
            lines.try_init().map(|()| log::keep_level(&options.level, handle))
        }
        LogFormat::Json => {
            let lines = lines.json().with_filter_reloading();
            let handle = lines.reload_handle();
            lines.try_init().map(|()| log::keep_level(&options.level, handle))
        }
    };
    let warnings = environment::unknown_variables(std::env::vars_os());
    warnings.iter().for_each(|why| tracing::warn!("{why}"));
    Ok(())
}

/// Logs the version, the commit and the explicitly set options at startup. Warns if the password has
/// invisible characters at either end.
fn introduce(options: &NodeOptions) {
    let set = options.settings.iter().filter(|setting| setting.is_set());
    let set: Vec<String> = set
        .map(|setting| format!("{}={}", setting.key, setting.value))
        .collect();
    let version = env!("CARGO_PKG_VERSION");
    let commit = flotilla_config::build::commit();
    tracing::info!(version, commit, options = set.join(" "), "flotilla starts");
    if let Some(oddity) = options.resp.password.as_deref().and_then(password_oddity) {
        tracing::warn!(
            "resp.password {oddity}, which clients must send too. If that is not intended, remove it: `echo` and most \
             editors add a line break to a secret, and `printf` does not"
        );
    }
}

/// Describes an invisible character at either end of a password, without revealing the password.
fn password_oddity(password: &str) -> Option<&'static str> {
    let is_invisible = |character: char| character.is_whitespace() || character == '\u{feff}';
    if password.ends_with(['\n', '\r']) {
        Some("ends with a line break")
    } else if password.starts_with(is_invisible) || password.ends_with(is_invisible) {
        Some("begins or ends with an invisible character")
    } else {
        None
    }
}

/// Returns the node's credentials. With `--node-id auto`, it also sets the ID in `options`.
fn identify(options: &mut NodeOptions) -> Result<Credentials, Failure> {
    if !options.has_auto_id {
        return credentials(&options.certs, options.node_id);
    }
    let ca = &options.certs.ca;
    let files = certificate_files(&options.certs);
    let loaded = tls::load(ca, &files, "flotilla cert node --shared").map_err(unusable)?;
    // A client's certificate is rejected below, and must not assign an ID to the directory first.
    if let CertifiedName::Node(certified) = loaded.name {
        options.node_id = node_id::of_directory(options, certified)?;
    }
    tls::for_node(loaded, ca, &files, options.node_id).map_err(unusable)
}

fn credentials(certs: &CertOptions, id: NodeId) -> Result<Credentials, Failure> {
    tls::load_node_files(&certs.ca, &certificate_files(certs), id).map_err(unusable)
}

fn certificate_files(certs: &CertOptions) -> Files {
    Files {
        certificate: certs.cert.clone(),
        key: certs.key.clone(),
    }
}

fn unusable(error: TlsError) -> Failure {
    Failure::new(Code::Configuration, error.to_string())
}

/// Builds the store's options. The store prepares at most `segment_bytes_max` bytes of the log ring at a
/// time.
fn store_options(sizes: &StorageOptions, workers: usize, segment_bytes_max: u64) -> store_redb::Options {
    let mut options = store_redb::Options::new(workers);
    options.segment_bytes = segment_bytes_max;
    options.memtable_bytes = sizes.memtable_bytes;
    options.cache_bytes = usize::try_from(sizes.cache_bytes).unwrap_or(usize::MAX);
    options.scrub_rate = sizes.scrub_rate;
    options.scrub_interval = sizes.scrub_interval;
    options.with_ring(sizes.ring_bytes)
}
