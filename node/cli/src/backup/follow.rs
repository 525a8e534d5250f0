//! `flotilla backup follow`, which adds an incremental backup at each interval until it is stopped.

use super::create::{JobArguments, print_backup, stopping_on_signal};
use super::report::absolute_location;
use crate::backup::backup_failure;
use crate::bulk::block_on;
use crate::connect::ConnectArguments;
use crate::output::{self, Format};
use clap::Args;
use flotilla_backup::follow::{FollowEvent, FollowOptions, feed_name, follow};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use std::time::Duration;
use tokio::sync::mpsc;

/// The shortest interval. Each backup takes a cut, which briefly delays the responses of all nodes.
const EVERY_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct FollowArguments {
    #[command(flatten)]
    job: JobArguments,
    /// The interval between two backups, which is the precision of `flotilla restore --at`.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = values::some_time)]
    every: Duration,
    /// How long the cluster keeps a change. After a longer outage, the changed ranges are copied in full.
    ///
    /// It must be at least twice --every.
    #[arg(long = "keep-changes", value_name = "DURATION", default_value = "6h", value_parser = values::some_time)]
    keep: Duration,
    /// The size of the changes that each range keeps at most, even if they are younger than --keep-changes.
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = values::size)]
    max_bytes: u64,
    /// Start a new chain with a full backup after this many incremental ones.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = values::positive::<u64>)]
    full_after: u64,
    /// Start with a full backup even if the repository has a chain to continue.
    #[arg(long)]
    new_chain: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

impl FollowArguments {
    fn check(&self) -> Result<(), Failure> {
        let every = self.every;
        let keep = self.keep;
        let problem = if every < EVERY_MIN {
            format!("--every is {every:?}, but must be at least {EVERY_MIN:?}")
        } else if keep / 2 < every {
            format!("--keep-changes is {keep:?}, but must be at least twice --every, which is {every:?}")
        } else if self.max_bytes == 0 {
            "--max-bytes must not be zero".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::new(Code::Usage, problem))
    }
}

pub(super) fn run(arguments: &FollowArguments, format: Format) -> Result<(), Failure> {
    arguments.check()?;
    block_on(async {
        let job = arguments.job.job(&arguments.connection).await?;
        let options = FollowOptions {
            feed: feed_name(&absolute_location(&job.repository)),
            every: arguments.every,
            keep: arguments.keep,
            bytes_max: arguments.max_bytes,
            full_after: arguments.full_after,
            is_new_chain: arguments.new_chain,
        };
        let (sender, events) = mpsc::unbounded_channel();
        // The reports have a queue of their own, so a slow meta group delays neither the backups nor the output.
        let (printed, unreported) = mpsc::unbounded_channel();
        let reports = arguments.job.reporter(&job).report_events(&job, unreported);
        let work = async {
            tokio::join!(
                follow(&job, &options, sender),
                print(events, printed, format),
                reports
            )
            .0
        };
        if let Err(failure) = stopping_on_signal(&job.stop, work).await {
            let reporter = arguments.job.reporter(&job);
            reporter.report_outcome(&job, Err(&failure)).await;
            return Err(failure);
        }
        let feed = &options.feed;
        format.remark(&format!(
            "stopped; the cluster keeps the changes for a restart until you run `flotilla feed rm {feed}`"
        ));
        Ok(())
    })
}

/// Prints each backup on stdout and everything else on stderr, and passes each event on to `printed`.
async fn print(
    mut events: mpsc::UnboundedReceiver<FollowEvent>,
    printed: mpsc::UnboundedSender<FollowEvent>,
    format: Format,
) {
    while let Some(event) = events.recv().await {
        match event.clone() {
            FollowEvent::Continuing(id) => output::remark(&format!("continuing after backup {id}")),
            FollowEvent::StartingChain(why) | FollowEvent::ChainBroken(why) => {
                output::remark(&format!("starting a new chain with a full backup: {why}"))
            }
            FollowEvent::Completed(manifest) => print_backup(&manifest, format),
            FollowEvent::Failed(error) => output::print_failure(
                &backup_failure(error.context("a backup has failed and will be retried")),
                format,
            ),
        }
        let _ = printed.send(event);
    }
}
