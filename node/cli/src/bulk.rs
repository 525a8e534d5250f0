//! The arguments and the connections that `backup`, `restore`, `export` and `import` share.

use super::connect::{ConnectArguments, connect_with};
use super::inquire::source;
use super::output::KeyFormat;
use super::upgrade::usable_level;
use bytes::Bytes;
use clap::Args;
use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::format::BackupId;
use flotilla_backup::merge::Choice;
use flotilla_backup::target::Limits;
use flotilla_client::internal::protocol::DATABASE_PREFIX;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::{Setting, values};

use flotilla_kv::database::{HIDDEN, TENANT_DATABASES, TenantId};
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use flotilla_server::admin::inquiry::Question;
use flotilla_server::admin::stats::Stats;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The choice of a backup.
#[derive(Debug, Args)]
pub(super) struct ChoiceArguments {
    /// Use the newest backup that is not later than TIME [default: the newest backup].
    ///
    /// The time needs a zone, as in 2026-12-26T14:02:00Z or 2026-12-26T15:02+01:00.
    #[arg(long, value_name = "TIME", value_parser = Choice::parse_time)]
    at: Option<u64>,
    /// Use the backup with this ID, as shown by `flotilla backup ls`.
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    id: Option<BackupId>,
}

impl ChoiceArguments {
    pub(super) fn choice(&self) -> Choice {
        let by_id = self.id.clone().map(Choice::Id);
        by_id.or(self.at.map(Choice::At)).unwrap_or(Choice::Newest)
    }
}

/// The choice of keys.
#[derive(Debug, Args)]
pub(super) struct KeyArguments {
    /// Take only the keys that start with this prefix, in database 0 or that of --database.
    #[arg(long)]
    prefix: Option<String>,
    /// Take only the keys of this database [default: all databases, or 0 with --prefix].
    #[arg(long, value_name = "N")]
    database: Option<u16>,
    /// The encoding of prefixes in the arguments.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
}

impl KeyArguments {
    pub(super) fn scope(&self) -> Result<Scope, Failure> {
        if self.database == Some(HIDDEN) {
            let message = format!("database {HIDDEN} is reserved for functions and tenants");
            return Err(Failure::new(Code::Usage, message)
                .hint("leave out --database, or choose a tenant with --tenant"));
        }
        if self.prefix.is_none() && self.database.is_none() {
            return Ok(Scope::All);
        }
        Ok(Scope::Prefix {
            database: self.database.unwrap_or(0),
            prefix: self.decode(self.prefix.as_deref().unwrap_or_default())?,
        })
    }

    /// Returns `true` if the flags have chosen a prefix.
    pub(super) fn has_prefix(&self) -> bool {
        self.prefix.is_some()
    }

    /// Fails if `tenant` cannot have the chosen database.
    pub(super) fn check_database(&self, tenant: TenantId) -> Result<(), Failure> {
        check_database(tenant, self.database)
    }

    /// Decodes a prefix of the chosen database.
    pub(super) fn decode(&self, text: &str) -> Result<Bytes, Failure> {
        let prefix = self.key_format.key_argument(text)?;
        if self.database.unwrap_or(0) == 0 && prefix.starts_with(DATABASE_PREFIX) {
            let message = format!("the prefix `{text}` is reserved for databases other than 0");
            return Err(Failure::new(Code::Usage, message).hint("choose the database with --database"));
        }
        Ok(prefix.into())
    }
}

/// Fails if `tenant` cannot have the chosen `database`. The default tenant has an option instead.
pub(super) fn check_database(tenant: TenantId, database: Option<u16>) -> Result<(), Failure> {
    match database {
        Some(number) if !tenant.is_default() && number >= TENANT_DATABASES => {
            let message = format!("a tenant has no database {number}");
            Err(Failure::new(Code::Usage, message).hint(format!("choose one below {TENANT_DATABASES}")))
        }
        _ => Ok(()),
    }
}

/// Parses a rate in bytes a second, such as `50MB` or `50MB/s`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    match values::rate(text)? {
        0 => Err("the rate must not be zero: leave the flag out for no limit".to_owned()),
        rate => Ok(rate),
    }
}

/// Runs `work` on a runtime with worker threads, so that the connections are served while `work` computes or
/// waits for the user. Waits only briefly for a thread that is still blocked afterwards, for example on a
/// full pipe.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime =
        runtime.map_err(|error| Failure::new(Code::Failed, format!("cannot start a runtime: {error}")))?;
    let outcome = runtime.block_on(work);
    // The workers must end before the process does. AWS-LC frees its source of entropy at exit, and aborts if
    // a worker then begins a handshake.
    runtime.shutdown_timeout(Duration::from_millis(300));
    outcome
}

pub(super) async fn connect_cluster(arguments: &ConnectArguments) -> Result<Cluster, Failure> {
    let mut options = arguments.resolve()?;
    // An import repeats its own writes, so a mark would only store another row for each of them.
    options.exactly_once = false;
    Ok(Cluster::new(connect_with(arguments, options.clone()).await?, options).await)
}

/// Completes at the first SIGINT or SIGTERM. From its first poll on, these signals no longer end the process.
pub(super) async fn interruption() {
    let receive = async |kind| match signal(kind) {
        Ok(mut signals) => signals.recv().await,
        // Without a handler, the signal keeps its default effect.
        Err(_) => std::future::pending().await,
    };
    tokio::select! {
        _ = receive(SignalKind::interrupt()) => {}
        _ = receive(SignalKind::terminate()) => {}
    }
}

/// Runs `work` until it ends or is interrupted. The failure then says that `what` was interrupted, with `hint`.
pub(super) async fn interruptible<T>(
    what: &str,
    hint: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        outcome = work => outcome,
        () = interruption() => Err(Failure::new(Code::Interrupted, format!("{what} was interrupted")).hint(hint)),
    }
}

/// Returns for each node the bytes that it can write before it refuses writes, or `u64::MAX` if it does not report them.
pub(super) async fn free_bytes(cluster: &Cluster) -> Result<Vec<u64>, Failure> {
    let responses = source(&cluster.client())
        .inquire::<Stats>(&Question::Stats)
        .await?;
    let rooms = responses.into_values().map(|stats| stats.ok()?.room_bytes);
    Ok(rooms.map(|room| room.unwrap_or(u64::MAX)).collect())
}

/// Returns the smallest limits among the nodes that respond.
pub(super) async fn limits(cluster: &Cluster) -> Result<Limits, Failure> {
    let least = least_options(cluster).await?;
    let mut value_bytes = least("limits.value_bytes_max")?;
    // A node of the previous release may be down, or may return until the upgrade is final. It cannot read longer values.
    if value_bytes > WHOLE_BYTES_MAX as u64 && usable_level(&cluster.client()).await? < ATOMIC_LEVEL {
        value_bytes = WHOLE_BYTES_MAX as u64;
    }
    Ok(Limits {
        key_bytes: least("limits.key_bytes_max")?,
        value_bytes,
        databases: least("resp.databases")?,
    })
}

/// Returns a function that gives the smallest value of a numeric option among the nodes that respond.
pub(super) async fn least_options(
    cluster: &Cluster,
) -> Result<impl Fn(&str) -> Result<u64, Failure>, Failure> {
    let responses = source(&cluster.client())
        .inquire::<Vec<Setting>>(&Question::Options)
        .await?;
    Ok(move |key: &str| {
        let settings = responses
            .values()
            .flatten()
            .flatten()
            .filter(|setting| setting.key == key);
        let least = settings
            .filter_map(|setting| values::size(&setting.value).ok())
            .min();
        least.ok_or_else(|| {
            Failure::new(Code::Failed, format!("no node has reported its option {key}"))
                .hint("check that the nodes run the same version as this command")
        })
    })
}
