//! Takes backups with the real command line during all faults, and checks that each holds one moment.
//!
//! | module | purpose |
//! |---|---|
//! | `steps` | Writes numbered steps to several ranges, each after the acknowledgement of the one before. |
//! | `commands` | Runs the command line, and reads its output. |
//! | `contents` | Checks the keys of a backup or of a restored cluster. |
//! | `full` | Repeats `backup create`, and checks each result. |
//! | `points` | Keeps `backup follow` running, and checks its points in time. |
//! | `restores` | Restores backups into new clusters. |
//! | `feed` | Watches keys for the whole run, and rebuilds their state from the changes. |
//! | `findings` | Gives the verdict and the counts for the report. |

mod commands;
mod contents;
mod feed;
mod findings;
mod full;
mod points;
mod restores;
mod steps;

pub(super) use findings::Findings;

use super::record::Record;
use super::{Plan, WAIT_TIMEOUT, endpoints, tls};
use crate::cluster::Cluster;
use commands::Commands;
use flotilla_client::ClientOptions;
use flotilla_history::Operation;
use std::sync::Arc;
use std::thread::{JoinHandle, spawn};
use steps::Steps;

/// The state that the threads of this module share.
struct Context {
    record: Arc<Record>,
    plan: Plan,
    commands: Commands,
    options: ClientOptions,
    steps: Steps,
    /// The acknowledged writes of the cold data, which every backup must hold.
    stock: Vec<Operation>,
}

/// The threads that take backups and watch keys during the faults.
pub(super) struct Backups {
    context: Arc<Context>,
    writer: JoinHandle<()>,
    full: JoinHandle<full::Outcome>,
    follower: JoinHandle<points::Follower>,
    watchers: feed::Watchers,
}

/// The backups that remain to be checked once the cluster has stopped.
pub(super) struct StoredBackups {
    context: Arc<Context>,
    findings: Findings,
}

impl Backups {
    /// Adds the feeds, and starts the threads. Call it after the cold data was written, and before any client starts.
    pub(super) fn start(record: &Arc<Record>, cluster: &Cluster, plan: Plan) -> Backups {
        let mut options = ClientOptions::new(endpoints(cluster), tls(cluster));
        options.timeout = WAIT_TIMEOUT;
        let context = Arc::new(Context {
            record: Arc::clone(record),
            plan,
            commands: Commands::new(cluster),
            options,
            steps: Steps::default(),
            stock: record
                .history()
                .into_iter()
                .filter(Operation::is_acknowledged_write)
                .collect(),
        });
        let watchers = feed::Watchers::start(&context);
        let [for_writer, for_full, for_follower] = [(); 3].map(|()| Arc::clone(&context));
        Backups {
            writer: spawn(move || block_on(steps::write(&for_writer))),
            full: spawn(move || full::run(&for_full)),
            follower: spawn(move || points::Follower::supervise(&for_follower)),
            watchers,
            context,
        }
    }

    /// Waits until the watchers and the continuous backup have reached the final state, and stops them. Call
    /// it after all clients have stopped, while the cluster still runs.
    pub(super) fn finish(self) -> StoredBackups {
        let context = self.context;
        join(self.writer);
        let full = join(self.full);
        let findings = Findings {
            steps: context.steps.acknowledged(),
            watched: self.watchers.finish(&context),
            points: join(self.follower).finish(&context),
            full,
            restored: restores::Outcome::default(),
        };
        StoredBackups { context, findings }
    }
}

impl StoredBackups {
    /// Checks the points in time, and restores backups into new clusters.
    pub(super) fn check(self) -> Findings {
        let StoredBackups {
            context,
            mut findings,
        } = self;
        let sources = restores::Source::choose(findings.full.kept.as_deref(), &findings.points);
        findings.restored = std::thread::scope(|scope| {
            scope.spawn(|| findings.points.check(&context));
            restores::run(&context, &sources)
        });
        findings
    }
}

fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().expect("no thread of the backups panics")
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}
