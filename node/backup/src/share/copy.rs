//! Copies one share of a pinned cut to parts, with several streams.

use super::Share;
use super::slices::{Slice, slices};
use crate::PartWriter;
use crate::cut::{Pages, PinnedCut};
use crate::error::{Error, Result};
use crate::format::{BackupId, Contents, Index, Part, Record};
use crate::job::Job;
use crate::task::Task;
use flotilla_client::internal::protocol::spans::{self, Cut};
use flotilla_kv::database::TenantId;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use std::sync::Arc;

/// The number of slices that one process copies at once. Each stream compresses on one core, and holds a few pages
/// and up to three compressed parts in memory.
pub(crate) const STREAMS: u64 = 4;

/// The pages of the slices that no stream has taken yet. They are not read before that.
type Queue = Arc<Mutex<std::vec::IntoIter<Pages>>>;

/// Writes the parts and the index of `share` into the folder of backup `id`. Their names start with the number of
/// the share, followed by a dash or a dot.
pub(crate) async fn copy_share(job: &Job, cut: &PinnedCut, id: &BackupId, share: Share) -> Result<Contents> {
    let mut users = None;
    let mut tenants = Vec::new();
    if share.is_first() {
        users = job.read_users().await?;
        tenants = job.read_tenants().await?;
    }
    let all = slices(cut.cut(), &job.scope.spans(), STREAMS * u64::from(share.count));
    let own: Vec<Slice> = share.select(all).collect();
    job.progress.reset();
    job.progress.set_total(own.iter().map(|slice| slice.bytes).sum());
    let pages: Vec<Pages> = own.iter().map(|slice| cut.pages(&slice.spans)).collect();
    let queue = Arc::new(Mutex::new(pages.into_iter()));
    let streams = (1..=STREAMS).map(|stream| {
        let stem = format!("{}-{stream}", share.number);
        let writer = PartWriter::new(&job.repository, &job.encryption, id, &stem);
        Task::spawn(copy_slices(job.clone(), queue.clone(), writer)).join()
    });
    // The first failure drops the other tasks, which cancels them.
    let parts = try_join_all(streams).await?.concat();
    let stem = share.number.to_string();
    let index = index_of(cut.cut(), parts, users);
    let mut contents = job
        .repository
        .write_index(id, &stem, index, &job.encryption)
        .await?;
    if share.is_first() {
        contents.left_out = cut.left_out().to_vec();
        contents.tenants = tenants;
    }
    Ok(contents)
}

/// Returns the index for `parts`, which hold keys of `cut`.
pub(crate) fn index_of(cut: &Cut, parts: Vec<Part>, users: Option<String>) -> Index {
    let versions = cut.ranges.iter().map(|range| range.position.version);
    Index {
        version_max: versions.max().unwrap_or(0),
        versions: tenant_versions(cut),
        parts,
        users,
    }
}

/// Joins the neighbouring ranges of `cut` that start in the same tenant, and returns the highest version of each group.
/// The list is empty if there is only one group.
fn tenant_versions(cut: &Cut) -> Vec<spans::Position> {
    let tenant = |position: &spans::Position| TenantId::of(&position.span.start);
    let mut joined: Vec<spans::Position> = Vec::new();
    for position in cut.ranges.iter().map(|range| &range.position) {
        match joined.last_mut() {
            Some(last) if tenant(last) == tenant(position) => {
                last.span.end.clone_from(&position.span.end);
                last.version = last.version.max(position.version);
            }
            _ => joined.push(position.clone()),
        }
    }
    if joined.len() == 1 {
        joined.clear();
    }
    joined
}

async fn copy_slices(job: Job, queue: Queue, mut writer: PartWriter) -> Result<Vec<Part>> {
    let take = || queue.lock().next();
    while let Some(mut pages) = take() {
        while let Some(page) = next_page(&mut pages).await? {
            copy_page(&job, page, &mut writer).await?;
        }
        writer.end_part().await?;
    }
    writer.finish().await
}

/// Returns the next page of a pinned cut. The loss of the cut or of a node is a disturbance.
pub(crate) async fn next_page(pages: &mut Pages) -> Result<Option<Vec<spans::Record>>> {
    let page = pages.next().await;
    page.map_err(|error| Error::during_backup(error).context("cannot read the cut"))
}

/// Writes the records of one page, counts them as progress, and waits for the rate limit.
pub(crate) async fn copy_page(job: &Job, page: Vec<spans::Record>, writer: &mut PartWriter) -> Result<()> {
    let mut keys = 0;
    let mut bytes = 0;
    for record in page.into_iter().flat_map(Record::of_cut) {
        keys += u64::from(record.part().is_none());
        bytes += record.bytes();
        writer.push(&record).await?;
    }
    job.progress.add(bytes, keys);
    job.rate.acquire(bytes).await;
    Ok(())
}
