//! The settings that all kinds of backups share, and the steps with which each of them begins and ends.

use crate::cut::{Cluster, Scope, fences};
use crate::error::{Error, ErrorKind, Result};
use crate::format::{self, BackupId, BackupTenant, Contents, Manifest};
use crate::lock::{self, Lock};
use crate::span_set::SpanSet;
use crate::stop::Stop;
use crate::{Encryption, Progress, RateLimit, Repository, Roster};
use flotilla_client::internal::protocol::spans::Position;
use flotilla_client::{Client, Witness};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// The time for which a backup that has failed tries to delete its files. `prune` deletes any that remain.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of files that are deleted at once.
const DELETIONS_AT_ONCE: usize = 16;

/// A function that returns the cluster's users as text. The caller provides it, because this crate does not know
/// the requests about users.
pub type UserSource = fn(Client) -> BoxFuture<'static, Result<String>>;

/// A function that returns the cluster's tenants, which the caller provides for the same reason.
pub type TenantSource = fn(Client) -> BoxFuture<'static, Result<Roster>>;

/// The source, the destination and the settings of backups. It is cheap to clone.
#[derive(Clone)]
pub struct Job {
    /// The cluster to back up.
    pub cluster: Cluster,
    /// The keys to back up.
    pub scope: Scope,
    /// The repository to write to.
    pub repository: Repository,
    /// The encryption of the parts and indexes.
    pub encryption: Encryption,
    /// The source of the users, if each backup is to hold them. Set it only together with `encryption`.
    pub users: Option<UserSource>,
    /// The source of the tenants.
    pub tenants: TenantSource,
    /// The limit for the keys and values that this process copies, before compression.
    pub rate: RateLimit,
    /// The counters for the keys and values of a full backup that this process has copied.
    pub progress: Progress,
    /// The signal that ends the work early.
    pub stop: Stop,
    /// The function that reports a problem from which the work recovers by itself.
    pub warn: fn(&str),
}

/// A command that writes backups. One process of each kind may use a repository at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Create,
    Follow,
}

impl Kind {
    /// Returns the folder of this kind's lock.
    pub(crate) fn lock_folder(self) -> &'static str {
        match self {
            Kind::Create => "locks/create",
            Kind::Follow => "locks/follow",
        }
    }

    fn command(self) -> &'static str {
        match self {
            Kind::Create => "`flotilla backup create`",
            Kind::Follow => "`flotilla backup follow`",
        }
    }

    fn other(self) -> Kind {
        match self {
            Kind::Create => Kind::Follow,
            Kind::Follow => Kind::Create,
        }
    }
}

impl Job {
    /// Checks that every range responds, that some keys are not fenced, and that the repository accepts this backup. Returns
    /// the ID of the cluster.
    pub(crate) async fn check(&self) -> Result<String> {
        let cluster = self.cluster_id().await?;
        self.check_ranges().await?;
        self.repository.check_writable().await?;
        // A damaged manifest must not prevent new backups, so an older one is compared instead.
        for id in self.repository.ids().await?.iter().rev() {
            if let Some(newest) = self.repository.readable_manifest(id).await? {
                self.check_source(&cluster, &source(&newest.cluster, &newest.scope))?;
                self.check_encryption(&newest)?;
                break;
            }
        }
        Ok(cluster)
    }

    /// Returns this job with a witness, which detects a rollback of the cluster between two of its requests.
    pub(crate) fn with_witness(&self, witness: Witness) -> Job {
        Job {
            cluster: self.cluster.with_witness(witness),
            ..self.clone()
        }
    }

    /// Returns this job for the keys that the cluster's current tenants want backed up.
    pub(crate) async fn without_caches(&self) -> Result<Job> {
        let mut job = self.clone();
        if !matches!(self.scope, Scope::Prefix { .. }) {
            job.scope = (self.tenants)(self.cluster.client()).await?.scope();
        }
        Ok(job)
    }

    /// Returns the tenants for a manifest. Call it after the cut, so that the list has every tenant with keys in the cut,
    /// and none whose keys were being deleted.
    pub(crate) async fn read_tenants(&self) -> Result<Vec<BackupTenant>> {
        if matches!(self.scope, Scope::Prefix { .. }) {
            return Ok(Vec::new());
        }
        let mut tenants = (self.tenants)(self.cluster.client()).await?.tenants;
        let covered = SpanSet::from_iter(self.scope.spans());
        for tenant in &mut tenants {
            // The tenant may have stopped being a cache since the scope was chosen.
            tenant.is_uncovered = !covered.covers(&Scope::visible_spans(tenant.id));
        }
        Ok(tenants)
    }

    /// Returns the users for an index, or `None` if the backup holds no users.
    pub(crate) async fn read_users(&self) -> Result<Option<String>> {
        match self.users {
            Some(read) => Ok(Some(read(self.cluster.client()).await?)),
            None => Ok(None),
        }
    }

    /// Returns the ID of the cluster.
    pub(crate) async fn cluster_id(&self) -> Result<String> {
        let status = |client: Client| async move { Ok(client.status().await?) };
        Ok(self.cluster.retry(None, status).await?.cluster_id)
    }

    async fn check_ranges(&self) -> Result<()> {
        let parts = self.cluster.fences(&self.scope.hull()).await;
        let parts = parts.map_err(|error| Error::from(error).context("a range does not respond"))?;
        let Some(restore) = fences::covering(parts, &self.scope) else {
            return Ok(());
        };
        let message = format!("a restore has fenced some of the keys ({restore})");
        Err(Error::new(ErrorKind::Conflict, message)
            .with_hint("let the restore finish, or end it with `flotilla restore --abort`"))
    }

    /// Returns the description of the keys that this job backs up.
    pub(crate) fn source(&self, cluster: &str) -> String {
        source(cluster, &format::Scope::from(&self.scope))
    }

    /// Fails unless `found`, which the repository is used for, describes the keys of this job.
    pub(crate) fn check_source(&self, cluster: &str, found: &str) -> Result<()> {
        let own = self.source(cluster);
        let location = self.repository.location();
        if own == found {
            return Ok(());
        }
        let message = format!("{location} is the repository for {found}, but this backup is of {own}");
        Err(Error::new(ErrorKind::Conflict, message)
            .with_hint("use a separate repository for each cluster, database and prefix"))
    }

    /// Fails if this job would add an unencrypted backup after an encrypted one, which is almost always a mistake.
    fn check_encryption(&self, newest: &Manifest) -> Result<()> {
        if newest.recipients.is_empty() || !self.encryption.recipients().is_empty() {
            return Ok(());
        }
        let location = self.repository.location();
        let message = format!("the backups in {location} are encrypted, but this one would not be");
        Err(Error::new(ErrorKind::Conflict, message)
            .with_hint("pass --recipient with your public key, or use another repository"))
    }

    /// Takes the repository's lock for `kind`. The job stops if the lock is lost.
    pub(crate) async fn lock(&self, kind: Kind, cluster: &str) -> Result<Lock> {
        // Until the first backup is complete, only the other command's lock shows what the repository is for.
        let other = lock::holder(&self.repository, kind.other().lock_folder());
        if let Some(other) = self.stop.guard(other).await?.filter(|other| other.is_live) {
            self.check_source(cluster, &other.claim.source)?;
        }
        self.lock_folder(kind.lock_folder(), kind.command(), cluster)
            .await
    }

    /// Takes the lock in `folder`, which protects the work that `activity` names.
    ///
    /// If the job is stopped meanwhile, the attempt continues for a few seconds, so that the caller can
    /// release the lock. A cancelled attempt could leave the lock in the repository until it expires.
    pub(crate) async fn lock_folder(&self, folder: &str, activity: &str, cluster: &str) -> Result<Lock> {
        self.stop.check()?;
        let acquire = Lock::acquire(
            &self.repository,
            folder,
            activity,
            self.source(cluster),
            &self.stop,
        );
        self.stop.guard_with_grace(acquire).await
    }

    /// Returns the manifest for a backup of this job.
    pub(crate) fn manifest(
        &self,
        cluster: &str,
        id: &BackupId,
        parent: Option<BackupId>,
        contents: Contents,
        cursor: Vec<Position>,
    ) -> Manifest {
        let witness = self.cluster.witness().filter(|_| !cursor.is_empty());
        Manifest {
            id: id.clone(),
            cluster: cluster.to_owned(),
            parent,
            scope: (&self.scope).into(),
            recipients: self.encryption.recipients().to_vec(),
            contents,
            cursor,
            witness: witness.map(Witness::to_bytes).unwrap_or_default(),
        }
    }

    /// Deletes the files of backup `id` for whose names `is_selected` returns `true`. Errors are ignored.
    pub(crate) async fn delete_files(&self, id: &BackupId, is_selected: impl Fn(&str) -> bool) {
        let delete = async {
            let mut objects = self.repository.list(&id.to_string()).await?;
            objects.retain(|object| object.in_backup().is_some_and(|(_, name)| is_selected(name)));
            let deletions =
                stream::iter(objects).map(|object| async move { self.repository.delete(&object.path).await });
            deletions
                .buffer_unordered(DELETIONS_AT_ONCE)
                .try_collect::<()>()
                .await
        };
        let _ = tokio::time::timeout(CLEAN_UP_TIMEOUT, delete).await;
    }
}

/// Describes the keys that a repository is for. Two descriptions are equal only if the keys are the same.
fn source(cluster: &str, scope: &format::Scope) -> String {
    format!("{scope} of cluster {cluster}")
}
