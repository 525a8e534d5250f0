//! The public items that `store-redb` added or extended at f5ec6cca. See `mod.rs`.

use super::*;

use store_redb::{RowReader as _, RowUnavailable as _, SizeSample as _};

fn files_with_sparse_log(it: store_redb::Files) -> store_redb::Files {
    store_redb::Files::with_sparse_log(it)
}
fn row_reader_get(
    it: &store_redb::RowReader,
    group: multiraft::GroupId,
    key: &[u8],
    bytes_max: usize,
) -> Result<Option<Bytes>, store_redb::RowUnavailable> {
    store_redb::RowReader::get(it, group, key, bytes_max)
}
fn traits_row_reader()
where
    store_redb::RowReader: Send + Sync + Clone + Debug,
{
}
fn fields_row_unavailable(it: store_redb::RowUnavailable) {
    let store_redb::RowUnavailable = it;
    let _: store_redb::RowUnavailable = store_redb::RowUnavailable;
}
fn traits_row_unavailable()
where
    store_redb::RowUnavailable:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display,
{
}
fn fields_run_stats(it: store_redb::RunStats) {
    let store_redb::RunStats {
        stored_bytes,
        garbage_bytes,
        partitions,
        runs_max,
        merge_backlog_bytes,
        summary_bytes,
        catalogue_bytes,
        summary_reads,
        cache_bytes,
        flushed_bytes,
        merged_bytes,
        staged_bytes,
        merges,
        sweeps,
        swept_bytes,
        cache_hits,
        cache_misses,
        loads,
        throttled,
        is_converting,
        can_return_space,
        ..
    } = it;
    let _: u64 = stored_bytes;
    let _: u64 = garbage_bytes;
    let _: u64 = partitions;
    let _: u64 = runs_max;
    let _: u64 = merge_backlog_bytes;
    let _: u64 = summary_bytes;
    let _: u64 = catalogue_bytes;
    let _: u64 = summary_reads;
    let _: u64 = cache_bytes;
    let _: u64 = flushed_bytes;
    let _: u64 = merged_bytes;
    let _: u64 = staged_bytes;
    let _: u64 = merges;
    let _: u64 = sweeps;
    let _: u64 = swept_bytes;
    let _: u64 = cache_hits;
    let _: u64 = cache_misses;
    let _: u64 = loads;
    let _: Duration = throttled;
    let _: bool = is_converting;
    let _: bool = can_return_space;
}
fn fields_size_sample(it: store_redb::SizeSample) {
    let store_redb::SizeSample {
        start,
        bytes,
        is_stored,
        ..
    } = it;
    let _: Bytes = start;
    let _: u64 = bytes;
    let _: bool = is_stored;
}
fn traits_size_sample()
where
    store_redb::SizeSample: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn staging_with_one_sync(it: store_redb::Staging) -> store_redb::Staging {
    store_redb::Staging::with_one_sync(it)
}
fn store_reader(it: &store_redb::Store, worker: usize) -> store_redb::RowReader {
    store_redb::Store::reader(it, worker)
}
fn store_size_samples(
    it: &store_redb::Store,
    group: multiraft::GroupId,
    span: store_redb::KeySpan<'_>,
) -> Option<Vec<store_redb::SizeSample>> {
    store_redb::Store::size_samples(it, group, span)
}
fn worker_state_without_copies(it: store_redb::WorkerState) -> store_redb::WorkerState {
    store_redb::WorkerState::without_copies(it)
}
