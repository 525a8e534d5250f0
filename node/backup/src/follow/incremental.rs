//! Writes an incremental backup, from the positions of its parent to those of a new cut.

use super::ExtendError;
use super::changes::RangeChanges;
use crate::PartWriter;
use crate::cut::{Scope, divide};
use crate::error::Error;
use crate::format::{BackupId, Contents, Manifest};
use crate::job::Job;
use crate::share::index_of;
use flotilla_client::protocol::spans::SpanRefusal;
use flotilla_client::protocol::spans::{Cut, Position};
use flotilla_client::{Client, Cursor, SpanError};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// The number of ranges whose first page of changes is requested ahead. Most ranges have only one page.
const RANGES_AHEAD: usize = 16;
/// The beginning of the names of an incremental backup's files.
const STEM: &str = "1";

/// Takes a cut, and writes the changes between `parent` and that cut as a new backup.
pub(super) async fn incremental_backup(job: &Job, parent: &Manifest) -> Result<Manifest, ExtendError> {
    let cursor = Cursor::from_positions(parent.cursor.iter().cloned()).map_err(|error| {
        ExtendError::Broken(format!("backup {} has an invalid cursor: {error}", parent.id))
    })?;
    let take = async { Ok(job.cluster.cut(&job.scope, false).await?) };
    let cut = job.stop.guard(take).await?;
    // Backups are ordered by their times, so a coordinator whose clock is behind must not reverse two of them.
    let id = BackupId::incremental(cut.time_ms.max(parent.time_ms() + 1));
    let written = job
        .stop
        .guard(async { Ok(write_changes(job, &cursor, &cut, &id).await) })
        .await;
    let contents = match written.unwrap_or_else(|stopped| Err(stopped.into())) {
        Ok(contents) => contents,
        Err(error) => {
            job.delete_files(&id, |_| true).await;
            return Err(error);
        }
    };
    let cursor = positions(&cut, &job.scope);
    let manifest = job.manifest(&parent.cluster, &id, Some(parent.id.clone()), contents, cursor);
    job.repository.commit(&manifest).await?;
    Ok(manifest)
}

/// Returns the positions of `cut` for the keys of `scope`, in key order and with equal neighbours joined.
pub(super) fn positions(cut: &Cut, scope: &Scope) -> Vec<Position> {
    let spans = scope.spans();
    let positions = spans
        .iter()
        .flat_map(|span| divide(cut, span))
        .map(|(range, span)| Position {
            span,
            version: cut.ranges[range].position.version,
        });
    // Without a cursor the backup is still sound, and the next one starts a new chain.
    Cursor::from_positions(positions)
        .unwrap_or_default()
        .positions()
        .to_vec()
}

async fn write_changes(
    job: &Job,
    cursor: &Cursor,
    cut: &Cut,
    id: &BackupId,
) -> Result<Contents, ExtendError> {
    let spans = job.scope.spans();
    let ranges =
        stream::iter(spans.iter().flat_map(|span| divide(cut, span))).map(|(range, span)| async move {
            let mut changes = RangeChanges::new(cursor, cut, &cut.ranges[range], span)?;
            read_page(job, &mut changes).await?;
            Ok::<_, ExtendError>(changes)
        });
    let mut ranges = ranges.buffered(RANGES_AHEAD);
    let mut writer = PartWriter::new(&job.repository, &job.encryption, id, STEM);
    while let Some(mut changes) = ranges.try_next().await? {
        while read_page(job, &mut changes).await? {}
        for record in changes.into_records()? {
            writer.push(&record).await?;
        }
    }
    let index = index_of(cut, writer.finish().await?, job.read_users().await?);
    Ok(job
        .repository
        .write_index(id, STEM, index, &job.encryption)
        .await?)
}

/// Reads the next page into `changes`. Returns `false` if they were already complete.
async fn read_page(job: &Job, changes: &mut RangeChanges<'_>) -> Result<bool, ExtendError> {
    let Some(after) = changes.request() else {
        return Ok(false);
    };
    let request = |client: Client| async move { client.changes(after.to_vec(), Duration::ZERO).await };
    let page = job.cluster.retry(Some(changes.node()), request).await.map_err(|error| match error {
        SpanError::Refused(SpanRefusal::NoFeed) => ExtendError::Broken("the feed was removed".to_owned()),
        SpanError::Refused(SpanRefusal::Compacted) => ExtendError::Broken(
            "the feed no longer has all changes since the last backup (if this recurs, raise --keep-changes or --max-bytes)"
                .to_owned(),
        ),
        error => Error::from(error).context("cannot read the changes").into(),
    })?;
    job.rate.acquire(changes.apply(page)?).await;
    Ok(true)
}
