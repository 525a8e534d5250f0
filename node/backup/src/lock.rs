//! A lock in a repository, which expires soon after its process has died.
//!
//! A lock is a folder of objects with consecutive numbers, and the highest number counts. Its holder rewrites that
//! object every few seconds. To take a lock that is free or stale, a process creates the next number, which only
//! one process can do. Ages are measured by the clock of the storage, so the machines' clocks need not agree.
//!
//! The holder releases a lock by deleting its object. If the credentials may not delete, it marks the object as
//! released instead, and `prune` later deletes all objects but the highest.
//!
//! A lock only prevents wasted work. If two processes ever hold it, each still writes sound backups, because
//! every backup has a folder of its own. Two processes for the same share use the same file names, but
//! neither replaces or deletes a part.

#[cfg(test)]
mod tests;

use crate::Repository;
use crate::error::{Error, ErrorKind, Result};
use crate::format::random_tag;
use crate::repository::Object;
use crate::stop::Stop;
use crate::task::Task;
use bytes::Bytes;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The time between two renewals of a lock.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The time without a renewal after which a lock is stale.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// The time after which a step of a renewal is abandoned, so that one stalled request does not make a lock stale.
const RENEWAL_STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The most objects of earlier holders that a new holder deletes before its first renewal.
const CLEAN_UP_OBJECTS_MAX: usize = 8;
/// The time for which a process tries to release a lock, before it leaves the lock to expire.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of a lock's object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// A random text that identifies this acquisition.
    pub(crate) token: String,
    /// The description of the keys that the process backs up.
    pub(crate) source: String,
    host: String,
    pid: u32,
    /// The identity of the running kernel and of the PID namespace, if the system reveals them.
    pid_space: Option<String>,
    /// Whether the process has released the lock, but could not delete its object.
    #[serde(default)]
    is_released: bool,
}

/// The process that took a lock last.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) claim: Claim,
    /// Whether the process still renews the lock.
    pub(crate) is_live: bool,
    number: u64,
}

/// A lock that this process holds. Dropping it without [`Lock::release`] leaves it to expire.
pub(crate) struct Lock {
    token: String,
    release: oneshot::Sender<()>,
    heartbeat: Task<()>,
}

/// The object of a lock that this process holds.
struct Lease {
    repository: Repository,
    folder: String,
    number: u64,
    claim: Claim,
}

impl Lock {
    /// Takes the lock in `folder` for a backup of `source`, and triggers `stop` if another process takes it over.
    /// `activity` names the protected work in messages.
    pub(crate) async fn acquire(
        repository: &Repository,
        folder: &str,
        activity: &str,
        source: String,
        stop: &Stop,
    ) -> Result<Lock> {
        let running = |process: String| {
            let message = format!(
                "{activity} is already running on {}, {process}",
                repository.location()
            );
            let hint =
                format!("wait for it to end; the lock of a killed process expires within {STALE_AFTER:?}");
            Error::new(ErrorKind::Conflict, message).with_hint(hint)
        };
        let number = match last_holder(repository, folder).await? {
            Some(holder) if holder.is_live => return Err(running(format!("as {}", holder.claim))),
            Some(stale) => stale.number.saturating_add(1),
            None => 1,
        };
        let lease = Lease {
            repository: repository.clone(),
            folder: folder.to_owned(),
            number,
            claim: Claim::of_this_process(source),
        };
        match repository.put_new(&lease.path(), lease.claim.encode()).await {
            Err(error) if error.kind() == ErrorKind::Conflict => {
                return Err(running("and has just started".into()));
            }
            other => other?,
        }
        // Older objects do no harm, so they may stay if the repository is slow or the credentials may not delete.
        let _ = timeout(RENEWAL_STEP_TIMEOUT, lease.delete_older()).await;
        let (release, released) = oneshot::channel();
        Ok(Lock {
            token: lease.claim.token.clone(),
            release,
            heartbeat: Task::spawn(lease.keep(released, stop.clone())),
        })
    }

    /// Returns the text that identifies this acquisition.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Frees the lock, unless it was taken over. If the repository fails, the lock expires instead.
    pub(crate) async fn release(self) {
        let _ = self.release.send(());
        let _ = timeout(RELEASE_TIMEOUT, self.heartbeat.join()).await;
    }
}

impl Lease {
    fn path(&self) -> String {
        format!("{}/{}", self.folder, self.number)
    }

    /// Deletes a few objects of earlier holders, and stops at the first that cannot be deleted.
    async fn delete_older(&self) -> Result<()> {
        let objects = objects(&self.repository, &self.folder).await?;
        let older = objects.iter().filter(|(number, _)| *number < self.number);
        for (_, object) in older.take(CLEAN_UP_OBJECTS_MAX).collect::<Vec<_>>() {
            self.repository.delete(&object.path).await?;
        }
        Ok(())
    }

    /// Renews the lock until `released` completes, and then frees it. One task does both, so that no renewal starts
    /// after the release. Errors are ignored, because the backup itself reports a repository that fails.
    async fn keep(self, mut released: oneshot::Receiver<()>, stop: Stop) {
        loop {
            let is_released = timeout(HEARTBEAT_INTERVAL, &mut released).await.is_ok();
            match timeout(RENEWAL_STEP_TIMEOUT, newest(&self.repository, &self.folder)).await {
                Ok(Ok(Some((_, _, other)))) if other.token != self.claim.token => {
                    let lock = self.repository.locate(&self.folder);
                    let message =
                        format!("{other} has taken over the lock {lock}, which was not renewed in time");
                    return stop.trigger(Error::new(ErrorKind::Conflict, message));
                }
                Ok(Ok(_)) if is_released => drop(self.free().await),
                Ok(Ok(_)) => drop(timeout(RENEWAL_STEP_TIMEOUT, self.write(&self.claim)).await),
                Ok(Err(_)) | Err(_) => {}
            }
            if is_released {
                return;
            }
        }
    }

    /// Deletes the lock's object, or marks it as released if that fails.
    async fn free(&self) -> Result<()> {
        if self.repository.delete(&self.path()).await.is_ok() {
            return Ok(());
        }
        let released = Claim {
            is_released: true,
            ..self.claim.clone()
        };
        self.write(&released).await
    }

    async fn write(&self, claim: &Claim) -> Result<()> {
        self.repository.put(&self.path(), claim.encode()).await
    }
}

/// Returns the process that holds the lock in `folder` or has died with it, or `None` if the lock is free.
pub(crate) async fn holder(repository: &Repository, folder: &str) -> Result<Option<Holder>> {
    let last = last_holder(repository, folder).await?;
    Ok(last.filter(|holder| !holder.claim.is_released))
}

/// Returns the process whose object counts, even if it has released the lock.
async fn last_holder(repository: &Repository, folder: &str) -> Result<Option<Holder>> {
    let Some((number, modified_ms, claim)) = newest(repository, folder).await? else {
        return Ok(None);
    };
    let is_live = !claim.is_released
        && !claim.has_ended_here()
        && Duration::from_millis(repository.now_ms().await?.saturating_sub(modified_ms)) < STALE_AFTER;
    Ok(Some(Holder {
        claim,
        is_live,
        number,
    }))
}

/// Returns the objects of the lock in `folder` that no longer count, because one has a higher number.
pub(crate) async fn superseded(repository: &Repository, folder: &str) -> Result<Vec<Object>> {
    let mut objects = objects(repository, folder).await?;
    objects.sort_by_key(|(number, _)| *number);
    objects.pop();
    Ok(objects.into_iter().map(|(_, object)| object).collect())
}

/// Returns the number, the time of the last renewal and the content of the object that counts.
async fn newest(repository: &Repository, folder: &str) -> Result<Option<(u64, u64, Claim)>> {
    let mut objects = objects(repository, folder).await?;
    objects.sort_by_key(|(number, _)| *number);
    // If a holder deletes its object after the listing, the next holder must still exceed those that remain.
    for (number, object) in objects.into_iter().rev() {
        if let Some(content) = repository.get(&object.path).await? {
            return Ok(Some((number, object.modified_ms, Claim::decode(&content))));
        }
    }
    Ok(None)
}

/// Returns the objects of a lock with their numbers.
async fn objects(repository: &Repository, folder: &str) -> Result<Vec<(u64, Object)>> {
    let numbered = |object: Object| Some((object.path.rsplit_once('/')?.1.parse().ok()?, object));
    Ok(repository
        .list(folder)
        .await?
        .into_iter()
        .filter_map(numbered)
        .collect())
}

impl Claim {
    fn of_this_process(source: String) -> Claim {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
        Claim {
            token: random_tag() + &random_tag(),
            source,
            host: host.unwrap_or_default().trim().to_owned(),
            pid: std::process::id(),
            pid_space: pid_space(),
            is_released: false,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self)
            .expect("all keys of the JSON are strings")
            .into()
    }

    /// Decodes a claim. An unreadable one belongs to an unknown process, and expires like any other.
    pub(crate) fn decode(bytes: &[u8]) -> Claim {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    /// Returns `true` if the process ran beside this one and no longer exists, so its lock need not expire first.
    fn has_ended_here(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        self.pid_space.is_some()
            && self.pid_space == pid_space()
            && pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
    }
}

impl std::fmt::Display for Claim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.is_empty() {
            write!(f, "process {} on an unknown host", self.pid)
        } else {
            write!(f, "process {} on {}", self.pid, self.host.escape_debug())
        }
    }
}

/// Returns a text that two processes share only if a process ID means the same to both.
fn pid_space() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {}", boot.trim(), namespace.display()))
}
