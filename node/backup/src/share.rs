//! Shares the work of one full backup among several processes, which communicate only through the repository.
//!
//! 1. The first process takes the lock and the cut, and publishes a [`Plan`]. The plan names the cut, but no key.
//! 2. Each other process waits for the plan, takes a lock for its share, and fetches the cut from the cluster.
//! 3. Every process copies its slices and writes an index of its own. The others then write a [`Report`].
//! 4. The first process writes the manifest when it has all reports. The others wait for that, so that each
//!    process succeeds only if the whole backup does.
//!
//! The locks show whether a process is alive, so a backup fails soon after any of its processes has died. If a share
//! loses the cut instead, the first process writes the backup alone under a new ID, and the others wait for that.

mod copy;
mod first;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod other;
mod slices;

pub(crate) use copy::{STREAMS, copy_page, copy_share, index_of, next_page};
pub(crate) use first::{delete_reports, lead};
pub(crate) use other::contribute;
pub(crate) use slices::slices;

use crate::cut::{PinnedCut, Scope};
use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, Contents, sha256};
use crate::job::Job;
use crate::lock::Lock;
use flotilla_client::internal::protocol::spans::CutId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The path of the plan. Only the holder of the lock for `create` writes it.
const PLAN: &str = "locks/plan.json";
/// The subfolder of a backup with the locks and reports of its shares.
const SHARES_FOLDER: &str = "shares";
/// The highest number of shares.
const SHARES_MAX: u16 = 64;
/// The shortest and the longest time between two polls of the repository.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(2);

/// One of the shares of a backup, written as `K/N`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    number: u16,
    count: u16,
}

impl Share {
    /// The share of a process that works alone.
    pub const WHOLE: Share = Share { number: 1, count: 1 };

    /// Returns `true` if this share's process takes the cut and writes the manifest.
    pub fn is_first(self) -> bool {
        self.number == 1
    }

    /// Returns the items that belong to this share.
    pub(crate) fn select<T>(self, items: Vec<T>) -> impl Iterator<Item = T> {
        items
            .into_iter()
            .skip(usize::from(self.number - 1))
            .step_by(self.count.into())
    }

    fn lock_folder(self, backup: &BackupId) -> String {
        backup.path(&format!("{SHARES_FOLDER}/{}", self.number))
    }

    fn report_path(self, backup: &BackupId) -> String {
        self.lock_folder(backup) + ".json"
    }
}

impl std::str::FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Share, String> {
        let parse = || {
            let (number, count) = text.split_once('/')?;
            let number = number.trim().parse().ok()?;
            let count = count.trim().parse().ok()?;
            ((1..=count).contains(&number) && count <= SHARES_MAX).then_some(Share { number, count })
        };
        parse().ok_or_else(|| {
            format!("expected K/N such as 2/4, with K from 1 to N, and N at most {SHARES_MAX}")
        })
    }
}

impl std::fmt::Display for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

/// The description of a shared backup that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The token of the first process's lock. The plan is valid only while that process holds the lock.
    token: String,
    backup: BackupId,
    cut: CutId,
    settings: Settings,
}

/// The settings in which all processes of a backup must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Settings {
    /// The version of the program, because another one might divide the cut differently.
    version: String,
    source: String,
    shares: u16,
    recipients: Vec<String>,
    /// A hash of the covered keys, which depend on the cluster's tenants. It is empty if there are none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    keys: String,
}

/// The outcome of one share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    /// The share has written these files.
    Copied(Contents),
    /// The share has failed for this reason.
    Failed(String),
    /// The share cannot read the cut for this reason.
    Disturbed(String),
}

impl Plan {
    /// Creates the plan of the first process, which holds `lock` and has taken `cut`.
    pub(crate) fn new(
        job: &Job,
        cluster: &str,
        lock: &Lock,
        cut: &PinnedCut,
        backup: &BackupId,
        share: Share,
    ) -> Plan {
        Plan {
            token: lock.token().to_owned(),
            backup: backup.clone(),
            cut: cut.cut().id,
            settings: Settings::new(job, cluster, share),
        }
    }

    /// Returns `true` if the repository has this plan, and neither another one nor none.
    async fn is_published(&self, job: &Job) -> Result<bool> {
        Ok(read::<Plan>(job, PLAN).await?.as_ref() == Some(self))
    }
}

impl Settings {
    fn new(job: &Job, cluster: &str, share: Share) -> Settings {
        let mut recipients = job.encryption.recipients().to_vec();
        recipients.sort();
        Settings {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            source: job.source(cluster),
            shares: share.count,
            recipients,
            keys: match &job.scope {
                Scope::BackedUp(spans) => sha256(format!("{spans:?}").as_bytes()),
                _ => String::new(),
            },
        }
    }
}

/// Writes a plan or a report.
async fn write(job: &Job, path: &str, message: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(message).expect("all keys of the JSON are strings");
    job.repository.put(path, json.into()).await
}

/// Reads a plan or a report. Returns `None` if it does not exist.
async fn read<T: DeserializeOwned>(job: &Job, path: &str) -> Result<Option<T>> {
    let json = job.repository.get(path).await?;
    json.map(|json| serde_json::from_slice(&json))
        .transpose()
        .map_err(|error| {
            let message = format!("cannot decode {}: {error}", job.repository.locate(path));
            Error::new(ErrorKind::Failed, message)
                .with_hint("use the same version of Flotilla for all shares")
        })
}

/// The pauses between the polls of a repository. They grow, so a short wait ends promptly and a long one is cheap.
struct Pauses(Duration);

impl Pauses {
    fn new() -> Pauses {
        Pauses(POLL_MIN)
    }

    async fn pause(&mut self) {
        // pace: a repository cannot notify its readers.
        tokio::time::sleep(self.0).await;
        self.0 = POLL_MAX.min(self.0 * 5 / 4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_belongs_to_exactly_one_share() {
        let select = |text: &str| {
            text.parse::<Share>()
                .unwrap()
                .select((0..5).collect())
                .collect::<Vec<u8>>()
        };
        assert_eq!(
            [select("1/3"), select("2/3"), select("3/3")],
            [&[0, 3][..], &[1, 4], &[2]]
        );
        for bad in ["", "2", "0/2", "3/2", "1/0", "1/65", "-1/2", "1/2/3"] {
            assert!(bad.parse::<Share>().is_err(), "{bad}");
        }
    }
}
