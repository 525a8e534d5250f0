//! Inspects and finishes a follower from another process.

use super::spool::{
    Checkpoint, FINISH, FINISH_LOCK, FOLLOWER_LOCK, FinishReport, LINK, LinkReport, Phase, Spool,
};
use crate::import::fence;
use crate::source::Source;
use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::format::Purpose;
use flotilla_backup::{Error, ErrorKind, Progress, Result};

use std::collections::BTreeSet;
use std::time::Duration;

/// The interval at which one process looks for a change that the other has made in the spool.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The length of the longest path that fits into the name of a fence.
const PATH_BYTES_MAX: usize = 140;

/// The state of a follower, as its spool shows it.
pub struct FollowerStatus {
    /// The follower's progress.
    pub checkpoint: Checkpoint,
    /// The last known state of its connections to the source, with the sum of their offsets.
    pub link: LinkReport,
    /// The response to the last `import finish`, if the follower has given one since its start.
    pub finish: Option<FinishReport>,
    /// Whether the follower's process is running.
    pub is_running: bool,
}

impl FollowerStatus {
    /// Returns the size of the commands that are received and not applied.
    pub fn lag_bytes(&self) -> u64 {
        match self.checkpoint.phase {
            Phase::Copying | Phase::Following => self.link.offset.saturating_sub(self.checkpoint.offset()),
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

    /// Returns a new name for the fence of a follower of `source`. Release 0.1.3 parses its words.
    pub(super) fn fence_name(&self, source: &Source) -> String {
        let path = self.path_in_fence().map(|path| format!(" with the spool {path}"));
        fence::mirror_name(&format!(
            "Redis {:.64}{}",
            source.name(),
            path.unwrap_or_default()
        ))
    }

    /// Returns the spool that the fence of the only follower into the tenant of `cluster` names.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not respond, or if it has no such fence or several.
    pub async fn find(cluster: &Cluster) -> Result<Spool> {
        let mut parts = Vec::new();
        for span in Scope::of_tenant(cluster.tenant()).spans() {
            parts.extend(cluster.fences(&span).await?);
        }
        let paths: BTreeSet<&str> = parts
            .iter()
            .filter_map(|part| match &part.purpose {
                Purpose::Import { spool, .. } => spool.as_deref(),
                _ => None,
            })
            .collect();
        let (kind, message) = match Vec::from_iter(paths)[..] {
            [path] => return Ok(Spool(path.into())),
            [] => (ErrorKind::NotFound, "no follower has fenced any keys"),
            _ => (ErrorKind::Usage, "several followers have fenced keys"),
        };
        Err(Error::new(kind, message)
            .with_hint("name the follower's directory with --spool, or its tenant with --tenant"))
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
        // The lock is tested first, so that the checkpoint of a follower that has just ended is its last one.
        let is_running = self.locked_at(FOLLOWER_LOCK).is_some();
        let checkpoint = self.checkpoint()?;
        let mut link = LinkReport::default();
        for index in 0..checkpoint.streams.len().max(1) {
            let own: LinkReport = self.shard(index).load(LINK).unwrap_or_default();
            let applied = checkpoint.streams.get(index).map_or(0, |stream| stream.offset);
            link.offset += own.offset.max(applied);
            link.problem = link.problem.or(own.problem);
        }
        let finish: FinishReport = self.load(FINISH).unwrap_or_default();
        Ok(FollowerStatus {
            checkpoint,
            link,
            finish: finish.requested.is_some().then_some(finish),
            is_running,
        })
    }

    /// Makes the running follower apply all writes that the source has now, compare the two sides and remove
    /// its fence, and waits for that. The progress counts the applied commands, and then the compared values.
    ///
    /// # Errors
    ///
    /// Fails if the follower is not running or not connected to the source, or if the two sides differ.
    pub async fn finish(&self, progress: &Progress) -> Result<()> {
        let is_taken = || Error::new(ErrorKind::Conflict, "another `flotilla import finish` is running");
        let refusal = |problem: &str, hint: &str| {
            Error::new(
                ErrorKind::Conflict,
                format!("cannot finish the import: {problem}"),
            )
            .with_hint(hint)
        };
        let first = self.status()?;
        let _request = self.lock(FINISH_LOCK)?.ok_or_else(is_taken)?;
        loop {
            let status = self.status()?;
            let report = status
                .finish
                .filter(|report| report.requested == self.locked_at(FINISH_LOCK));
            let problem = if status.is_running {
                status.link.problem
            } else {
                Some("the follower is not running".to_owned())
            };
            match (status.checkpoint.phase, problem) {
                (Phase::Finished, _) => return Ok(()),
                (Phase::Finishing, _) if status.is_running => {}
                (_, Some(problem)) => {
                    let hint = "let the follower reach the source, and try again; if the source is lost, stop the \
                                follower and add --force";
                    return Err(refusal(&problem, hint));
                }
                (_, None) => {}
            }
            progress.reset();
            match report {
                Some(FinishReport {
                    refusal: Some((problem, hint)),
                    ..
                }) => return Err(refusal(&problem, &hint)),
                Some(report) if report.compared_keys > 0 => {
                    progress.add(report.compared_bytes, report.compared_keys)
                }
                _ => {
                    progress.set_total(first.lag_bytes());
                    progress.add(
                        status
                            .checkpoint
                            .offset()
                            .saturating_sub(first.checkpoint.offset()),
                        0,
                    );
                }
            }
            // pace: The follower is another process, which reports through its spool.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
