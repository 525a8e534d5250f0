//! `flotilla backup create`, and the arguments and steps that it shares with `flotilla backup follow`.

use super::report::{Reporter, absolute_location};
use super::{RepositoryArguments, ls, show_progress};
use crate::backup::backup_failure;
use crate::bulk::{self, KeyArguments, block_on, connect_cluster, interruption};
use crate::connect::ConnectArguments;
use crate::layout::Part::Line;
use crate::output::{self, Format};
use crate::{tenant_choice, user};
use clap::Args;
use flotilla_backup::create::create;
use flotilla_backup::format::Manifest;
use flotilla_backup::share::Share;
use flotilla_backup::{Encryption, Error, ErrorKind, Job, Progress, RateLimit, Roster, Stop};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use std::time::Duration;

const CREATED: &str = "created backup {id}: [{kind=full?}{records:count key}|{records:count changed key}], \
    {bytes:size}, stored as {stored_bytes:size}[; warning: it leaves out the keys that are being loaded ({leftOut:clauses})]";

#[derive(Debug, Args)]
pub(crate) struct CreateArguments {
    #[command(flatten)]
    job: JobArguments,
    /// Copy only the Kth of N shares, so that N machines can take one backup together.
    ///
    /// Run the same command once for each K from 1 to N, in any order. All processes must reach the same repository.
    /// Each exits when the whole backup is complete or has failed.
    #[arg(long, value_name = "K/N")]
    share: Option<Share>,
    /// How long a share waits for the others to start.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = values::some_time)]
    share_wait: Duration,
    #[command(flatten)]
    connection: ConnectArguments,
}

/// The flags of the commands that write backups.
#[derive(Debug, Args)]
pub(super) struct JobArguments {
    #[command(flatten)]
    repository: RepositoryArguments,
    #[command(flatten)]
    keys: KeyArguments,
    /// Encrypt to this public key, such as age1..., in the format of age. May be repeated.
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Also store the users, for `flotilla restore --users`. Needs --recipient, because they include hashes of passwords.
    #[arg(long, requires = "recipient")]
    users: bool,
    /// Copy at most this many bytes of keys and values a second, such as 100MB.
    #[arg(long, value_name = "SIZE", value_parser = bulk::rate)]
    rate: Option<u64>,
    /// Raise the alert FlotillaBackupLate if the repository gets no backup for 1.5 times this long.
    ///
    /// The cluster remembers the interval until `flotilla backup forget` removes it.
    #[arg(long, value_name = "DURATION", value_parser = values::some_time)]
    expect_every: Option<Duration>,
}

impl JobArguments {
    /// Checks the arguments and `age`, and connects to the cluster.
    pub(super) async fn job(&self, connection: &ConnectArguments) -> Result<Job, Failure> {
        Ok(Job {
            scope: self.keys.scope()?,
            repository: self.repository.open()?,
            encryption: Encryption::new(&self.recipient).await.map_err(backup_failure)?,
            cluster: connect_cluster(connection).await?,
            users: self.users.then_some(|client| Box::pin(read_users(client))),
            tenants: |client| Box::pin(read_tenants(client)),
            rate: RateLimit::new(self.rate),
            progress: Progress::default(),
            stop: Stop::default(),
            warn: |problem| output::remark(&format!("warning: {problem}")),
        })
    }

    /// Returns the reporter that records the backups of `job` in the cluster.
    pub(super) fn reporter(&self, job: &Job) -> Reporter {
        Reporter::new(&job.repository, self.expect_every)
    }
}

/// Returns the cluster's users for the index of a backup.
async fn read_users(client: Client) -> Result<String, Error> {
    let exported = user::export_text(&client).await;
    let (text, _) = exported.map_err(|failure| backup_error(failure).context("cannot read the users"))?;
    Ok(text)
}

/// Returns the cluster's tenants for the scope and the manifest of a backup.
async fn read_tenants(client: Client) -> Result<Roster, Error> {
    let roster = tenant_choice::roster(&client).await;
    roster.map_err(|failure| backup_error(failure).context("cannot read the tenants"))
}

fn backup_error(failure: Failure) -> Error {
    let kind = match failure.code {
        Code::Denied => ErrorKind::Denied,
        code if code.is_retryable() => ErrorKind::Unavailable,
        _ => ErrorKind::Failed,
    };
    let error = Error::new(kind, failure.message);
    failure.hint.into_iter().fold(error, Error::with_hint)
}

/// Runs `work` to its end. The first SIGINT or SIGTERM triggers `stop`, and a second one cancels the clean-up.
pub(super) async fn stopping_on_signal<T>(
    stop: &Stop,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    let signals = async {
        interruption().await;
        stop.trigger(Error::new(ErrorKind::Interrupted, "the process was interrupted"));
        interruption().await;
    };
    tokio::select! {
        // The handlers must be installed before the work starts.
        biased;
        () = signals => Err(Failure::new(Code::Interrupted, "the process was interrupted before it had cleaned up")
            .hint("its lock and its cut expire, and `flotilla backup prune` deletes its files")),
        outcome = work => Ok(outcome.map_err(backup_failure)?),
    }
}

pub(super) fn run(arguments: &CreateArguments, format: Format) -> Result<(), Failure> {
    let share = arguments.share.unwrap_or(Share::WHOLE);
    block_on(async {
        let job = arguments.job.job(&arguments.connection).await?;
        let reporter = arguments.job.reporter(&job);
        let location = absolute_location(&job.repository);
        let work = create(&job, &location, share, arguments.share_wait);
        let work = show_progress("copying", &job.progress, work);
        let outcome = stopping_on_signal(&job.stop, work).await;
        if let Ok(manifest) = &outcome {
            print_backup(manifest, format);
        }
        if share.is_first() {
            reporter
                .report_outcome(&job, outcome.as_ref().map(Manifest::time_ms))
                .await;
        }
        outcome.map(drop)
    })
}

/// Prints the description of a complete backup in one line.
pub(super) fn print_backup(manifest: &Manifest, format: Format) {
    let mut item = ls::item(&(manifest.id.clone(), Ok(manifest.clone())));
    let mut fences = Vec::from_iter(manifest.contents.left_out.iter().map(|part| &part.fence[..]));
    fences.dedup();
    if !fences.is_empty() {
        item["leftOut"] = fences.into();
    }
    format.print("Backup", item, &[Line(CREATED)]);
}
