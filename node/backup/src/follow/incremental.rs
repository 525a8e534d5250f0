//! Writes an incremental backup, from the positions of its parent to those of a new cut.

use super::overflow::{Overflow, bytes_to_copy};
use crate::PartWriter;
use crate::backlog::{Backlog, ExtendError, Interval, Pause, covers, cut_before, cut_holding_back};
use crate::cut::PinnedCut;
use crate::error::Result;
use crate::format::{BackupId, BackupTenant, CLOCK_TOLERANCE_MS, Contents, FLUSH_LEAD_MS, LeftOut, Manifest};
use crate::job::Job;
use crate::share::index_of;
use flotilla_client::internal::protocol::spans::{Cut, FlushPoint};
use flotilla_client::{Cursor, Witness};

/// The beginning of the names of an incremental backup's files.
const STEM: &str = "1";

/// The changes since the newest backup of a chain.
pub(super) struct Tail {
    /// The ID of that backup.
    parent: BackupId,
    backlog: Backlog,
    /// The size of the ranges that this process has copied into the chain, because their changes were lost.
    copied_bytes: u64,
}

/// The reason for an incremental backup.
#[derive(Clone, Copy)]
enum Occasion<'c> {
    /// The interval has ended.
    Interval,
    /// The interval has ended, and its lost keys are copied from this cut.
    Overflow(&'c PinnedCut),
    /// A flush follows the backup's cut.
    Flush,
    /// Flushes follow the positions of some tenants, and the other tenants have reached the backup's cut.
    TenantFlushes(&'c [FlushPoint]),
}

/// Returns the ID for the backup of `cut`. Backups are ordered by their times, so a coordinator whose clock is behind
/// must not reverse two of them.
fn id_after(parent: &Manifest, cut: &Cut) -> BackupId {
    BackupId::incremental(cut.time_ms.max(parent.time_ms() + 1))
}

impl Tail {
    /// Returns the tail whose `backlog` holds the changes since the cut of `parent`.
    pub(super) fn new(parent: &Manifest, backlog: Backlog) -> Tail {
        Tail {
            parent: parent.id.clone(),
            backlog,
            copied_bytes: 0,
        }
    }

    /// Returns `tail` if it can extend `parent`. Otherwise starts a new one, which reads the feed from there.
    pub(super) async fn after(job: &Job, parent: &Manifest, tail: Option<Tail>) -> Result<Tail, ExtendError> {
        if let Some(tail) = tail
            && tail.parent == parent.id
            && tail.backlog.job().scope == job.scope
            && !tail.backlog.has_failed().await
        {
            return Ok(tail);
        }
        let cursor = Cursor::from_positions(parent.cursor.clone()).ok();
        let Some((cursor, witness)) = cursor.zip(Witness::from_bytes(&parent.witness)) else {
            return Err(ExtendError::Broken(format!(
                "backup {} has an invalid cursor",
                parent.id
            )));
        };
        let backlog = Backlog::start(&job.with_witness(witness), cursor);
        backlog.stop_at_flushes().await;
        Ok(Tail::new(parent, backlog))
    }

    /// Waits until a flush makes a backup due.
    pub(super) async fn flushed(&self) {
        self.backlog.flushed().await;
    }

    /// Takes a cut, and writes the changes between `parent` and that cut as a new backup. If a flush lies in between,
    /// the backup ends just before it.
    pub(super) async fn extend(&mut self, parent: &Manifest) -> Result<Manifest, ExtendError> {
        let job = self.backlog.job();
        let pause = self.backlog.pause().await;
        let take = async { Ok(job.cluster.cut_around(&job.scope, false).await?) };
        let (cut, left_out) = guard(job, take).await?;
        // The IDs of a chain only grow, so all further ones would lie in the future too.
        if parent.time_ms() > cut.time_ms.saturating_add(CLOCK_TOLERANCE_MS) {
            return Err(ExtendError::Broken(format!(
                "backup {} has a time in the future",
                parent.id
            )));
        }
        let tenants = job.stop.guard(job.read_tenants()).await?;
        while let Some(points) = guard(job, pause.next_flush(&cut, &tenants)).await? {
            let is_one_flush = points.iter().all(|point| point.id == points[0].id);
            let (before, occasion) = if is_one_flush && covers(&points, &cut, &job.scope) {
                (cut_before(&cut, &points), Occasion::Flush)
            } else {
                (cut_holding_back(&cut, &points), Occasion::TenantFlushes(&points))
            };
            // The previous chain has this backup if it was still growing at the flush.
            let ids = job.stop.guard(job.repository.ids()).await?;
            if !ids.contains(&id_after(parent, &before)) {
                let manifest = self.write(parent, pause, &before, left_out, occasion).await?;
                self.backlog.pass(&points).await;
                self.parent = manifest.id.clone();
                return Ok(manifest);
            }
            pause.pass(&points).await;
        }
        let lost = guard(job, pause.catch_up(&cut)).await?;
        let manifest = if lost.is_empty() {
            self.write(parent, pause, &cut, left_out, Occasion::Interval)
                .await?
        } else {
            let bytes = bytes_to_copy(parent, &cut, &lost, self.copied_bytes)?;
            let take = async { Ok(PinnedCut::take_around(&job.cluster, &job.scope).await?) };
            let pinned = guard(job, take).await?;
            let write = async {
                guard(job, pause.catch_up(pinned.cut())).await?;
                let left_out = pinned.left_out().to_vec();
                self.write(parent, pause, pinned.cut(), left_out, Occasion::Overflow(&pinned))
                    .await
            };
            let written = write.await;
            pinned.release().await;
            self.copied_bytes += written.as_ref().map_or(0, |_| bytes);
            written?
        };
        self.parent = manifest.id.clone();
        Ok(manifest)
    }

    /// Writes the backup of `cut`, with which the backlog has caught up.
    async fn write(
        &self,
        parent: &Manifest,
        pause: Pause<'_>,
        cut: &Cut,
        left_out: Vec<LeftOut>,
        occasion: Occasion<'_>,
    ) -> Result<Manifest, ExtendError> {
        let job = self.backlog.job();
        let mut tenants = job.stop.guard(job.read_tenants()).await?;
        if let Occasion::TenantFlushes(points) = occasion {
            note_flushes(&mut tenants, points);
        }
        let interval = pause.seal(cut).await?;
        let id = id_after(parent, cut);
        let write = async {
            let files = async {
                let overflow = match occasion {
                    Occasion::Overflow(pinned) => {
                        Some(Overflow::open(job, parent, pinned, &interval.lost).await?)
                    }
                    Occasion::Interval | Occasion::Flush | Occasion::TenantFlushes(_) => None,
                };
                write_files(job, &id, cut, &interval, overflow.as_ref()).await
            };
            let contents = guard(job, files).await;
            if contents.is_err() {
                job.delete_files(&id, |_| true).await;
            }
            let lead_start_ms = cut.time_ms.saturating_sub(FLUSH_LEAD_MS);
            let unchanged_since_ms = interval.last_change_ms.max(parent.time_ms());
            let contents = Contents {
                left_out,
                tenants,
                before_flush_from_ms: matches!(occasion, Occasion::Flush)
                    .then_some(lead_start_ms.min(unchanged_since_ms)),
                ..contents?
            };
            let cursor = interval.end.positions().to_vec();
            let manifest = job.manifest(&parent.cluster, &id, Some(parent.id.clone()), contents, cursor);
            job.repository.commit(&manifest).await?;
            Ok(manifest)
        };
        let written = write.await;
        if written.is_err() {
            self.backlog.put_back(interval).await;
        }
        written
    }
}

/// Records the time of the flush in each of `tenants` that has one among `points`.
fn note_flushes(tenants: &mut [BackupTenant], points: &[FlushPoint]) {
    for tenant in tenants {
        let own = points.iter().filter(|point| point.tenant == tenant.id.0);
        tenant.before_flush_at_ms = own.map(|point| point.time_ms).min();
    }
}

/// Runs `work` until it ends or the job is stopped.
async fn guard<T>(job: &Job, work: impl Future<Output = Result<T, ExtendError>>) -> Result<T, ExtendError> {
    job.stop.guard(async { Ok(work.await) }).await?
}

/// Writes the parts and the index of backup `id`.
async fn write_files(
    job: &Job,
    id: &BackupId,
    cut: &Cut,
    interval: &Interval,
    overflow: Option<&Overflow<'_>>,
) -> Result<Contents, ExtendError> {
    let changes = interval.changes.at(cut);
    let mut writer = PartWriter::new(&job.repository, &job.encryption, id, STEM);
    for (span, is_lost) in job
        .scope
        .spans()
        .iter()
        .flat_map(|span| interval.lost.divide(span))
    {
        if is_lost {
            let overflow = overflow.expect("the cut is pinned if keys are lost");
            overflow.write(&span, &mut writer).await?;
        } else {
            changes.write(&span, &mut writer, &job.rate).await?;
        }
    }
    let index = index_of(cut, writer.finish().await?, job.read_users().await?);
    Ok(job
        .repository
        .write_index(id, STEM, index, &job.encryption)
        .await?)
}
