//! Inspects and finishes a follower from another process, and reads a source without following it.

use super::address::Server;
use super::connection::SourceConnection;
use super::spool::{
    CHECKPOINT, Checkpoint, FINISH_LOCK, FOLLOWER_LOCK, LINK, LinkReport, Phase, Spool, cannot,
};
use crate::cut::Cluster;
use crate::format::Purpose;
use crate::import::Input;
use crate::import::fence;
use crate::{Error, ErrorKind, Progress, Result};
use flotilla_client::protocol::spans::KeySpan;
use std::collections::BTreeSet;
use std::time::Duration;

/// The interval at which one process looks for a change that the other has made in the spool.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The length of the longest path that fits into the name of a fence.
const PATH_BYTES_MAX: usize = 140;

/// The size of the source's backlog below which a follower is unlikely to survive a restart.
const BACKLOG_BYTES_MIN: u64 = 64 << 20;

/// Commands that replicas, Sentinels and operators send to Redis, and that a cluster does not need.
const OPERATIONAL_COMMANDS: &str = "bgrewriteaof bgsave config|resetstat config|rewrite debug failover lastsave psync \
    replconf replicaof save shutdown slaveof sync";

/// The state of a follower, as its spool shows it.
pub struct FollowerStatus {
    /// The follower's progress.
    pub checkpoint: Checkpoint,
    /// The last known state of its connection to the source.
    pub link: LinkReport,
    /// Whether the follower's process is running.
    pub is_running: bool,
}

impl FollowerStatus {
    /// Returns the size of the commands that are received and not applied.
    pub fn lag_bytes(&self) -> u64 {
        match self.checkpoint.phase {
            Phase::Copying | Phase::Following => self.link.offset.saturating_sub(self.checkpoint.offset),
            Phase::Preparing | Phase::Finishing | Phase::Finished => 0,
        }
    }
}

impl Spool {
    /// Returns the path that the follower's fence records for [`Self::find`], or `None` if it does not fit.
    pub(super) fn path_in_fence(&self) -> Option<String> {
        let path = self.0.canonicalize().ok()?;
        let path = path.to_str()?;
        (path.len() <= PATH_BYTES_MAX).then(|| path.to_owned())
    }

    /// Returns a new name for the fence of a follower of `server`. Release 0.1.3 parses its words.
    pub(super) fn fence_name(&self, server: &Server) -> String {
        let path = self.path_in_fence().map(|path| format!(" with the spool {path}"));
        fence::mirror_name(&format!(
            "Redis {:.64}{}",
            server.to_string(),
            path.unwrap_or_default()
        ))
    }

    /// Returns the spool that the fence of the cluster's only follower names.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not respond, or if it has no such fence or several.
    pub async fn find(cluster: &Cluster) -> Result<Spool> {
        let parts = cluster.fences(&KeySpan::ALL).await?;
        let paths: BTreeSet<&str> = parts
            .iter()
            .filter_map(|part| match &part.purpose {
                Purpose::Import { spool } => spool.as_deref(),
                _ => None,
            })
            .collect();
        let (kind, message) = match Vec::from_iter(paths)[..] {
            [path] => return Ok(Spool(path.into())),
            [] => (ErrorKind::NotFound, "no follower has fenced any keys"),
            _ => (ErrorKind::Usage, "several followers have fenced keys"),
        };
        Err(Error::new(kind, message).with_hint("name the follower's directory with --spool"))
    }

    /// Returns the state of the follower.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not a spool, or cannot be read.
    pub fn status(&self) -> Result<FollowerStatus> {
        if !self.exists() {
            let hint = "run this command on the follower's machine and as its user, with the same --spool";
            return Err(Error::new(
                ErrorKind::NotFound,
                format!("there is no spool in {}", self.0.display()),
            )
            .with_hint(hint));
        }
        Ok(FollowerStatus {
            is_running: self.locked_at(FOLLOWER_LOCK).is_some(),
            link: self.load(LINK).unwrap_or_default(),
            checkpoint: self.load(CHECKPOINT)?,
        })
    }

    /// Makes the running follower apply all writes that the source has now and remove its fence, and waits
    /// for that.
    ///
    /// # Errors
    ///
    /// Fails if the follower is not running, or is not connected to the source.
    pub async fn finish(&self, progress: &Progress) -> Result<Checkpoint> {
        let is_taken = || Error::new(ErrorKind::Conflict, "another `flotilla import finish` is running");
        let first = self.status()?;
        let _request = self.lock(FINISH_LOCK)?.ok_or_else(is_taken)?;
        progress.set_total(first.lag_bytes());
        loop {
            let FollowerStatus {
                checkpoint,
                link,
                is_running,
            } = self.status()?;
            let problem = if is_running {
                link.problem
            } else {
                Some("the follower is not running".to_owned())
            };
            match (checkpoint.phase, problem) {
                (Phase::Finished, _) => return Ok(checkpoint),
                (Phase::Finishing, _) if is_running => {}
                (_, Some(problem)) => {
                    let hint = "let the follower reach the source, and try again; if the source is lost, stop the \
                                follower and add --force";
                    return Err(Error::new(
                        ErrorKind::Conflict,
                        format!("cannot finish the import: {problem}"),
                    )
                    .with_hint(hint));
                }
                (_, None) => progress.add(
                    checkpoint
                        .offset
                        .saturating_sub(first.checkpoint.offset + progress.bytes()),
                    0,
                ),
            }
            // pace: The follower is another process, which reports through its spool.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The facts about a source that its snapshot does not show.
#[derive(Default)]
pub struct SourceSurvey {
    /// The commands that its clients have used since its statistics were reset, with their numbers of calls.
    pub commands: Vec<(String, u64)>,
    /// Settings of the source that matter for the move.
    pub warnings: Vec<String>,
}

impl Server {
    /// Inspects the source without a snapshot. This blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if the source cannot be reached, or is not a single primary.
    pub fn survey(&self) -> Result<SourceSurvey> {
        let mut connection = SourceConnection::open(self)?;
        let mut survey = SourceSurvey::default();
        if let (_, backlog @ ..BACKLOG_BYTES_MIN) = connection.primary_state()? {
            survey.warnings.push(format!(
                "the source keeps only {} KiB of writes for a follower that restarts: raise its repl-backlog-size",
                backlog >> 10
            ));
        }
        if connection
            .info("stats")?
            .get("evicted_keys")
            .is_some_and(|count| count != "0")
        {
            survey
                .warnings
                .push("the source has evicted keys, but Flotilla keeps a key until it expires".to_owned());
        }
        for (name, statistics) in connection.info("commandstats")? {
            let calls = statistics
                .split(',')
                .find_map(|field| field.strip_prefix("calls=")?.parse().ok());
            let name = name.trim_start_matches("cmdstat_").to_lowercase();
            if let Some(calls @ 1..) = calls
                && !OPERATIONAL_COMMANDS.split(' ').any(|other| other == name)
            {
                survey.commands.push((name, calls));
            }
        }
        Ok(survey)
    }

    /// Returns a snapshot of the source in a temporary file. This blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if the source refuses to send one, or if the connection or the file fails.
    pub fn snapshot(&self, progress: &Progress) -> Result<Input> {
        let mut file = tempfile::tempfile().map_err(|error| cannot("create a file in TMPDIR", &error))?;
        SourceConnection::open(self)?.snapshot(&mut file, progress)?;
        Ok(Input {
            file,
            name: format!("the snapshot of {self}"),
        })
    }
}
