//! The public items that `store-redb` added or extended at 66aea52. See `mod.rs`.

use super::*;

use store_redb::{Pin as _, ReleasedRows as _, RunStats as _, StoreFile as _};

fn disk_read_scattered<It: store_redb::Disk>(it: &It, offset: u64, out: &mut [u8]) -> std::io::Result<()> {
    <It as store_redb::Disk>::read_scattered(it, offset, out)
}
fn disk_read_cached<It: store_redb::Disk>(it: &It, _offset: u64, _out: &mut [u8]) -> bool {
    <It as store_redb::Disk>::read_cached(it, _offset, _out)
}
fn disk_punch<It: store_redb::Disk>(it: &It, _range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::punch(it, _range)
}
fn disk_sync_range<It: store_redb::Disk>(it: &It, _range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::sync_range(it, _range)
}
fn disk_allocate<It: store_redb::Disk>(it: &It, _range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::allocate(it, _range)
}
fn disk_forget<It: store_redb::Disk>(it: &It, _range: std::ops::Range<u64>) {
    <It as store_redb::Disk>::forget(it, _range)
}
fn disk_unlock<It: store_redb::Disk>(it: &It) {
    <It as store_redb::Disk>::unlock(it)
}
fn dyn_disk(_: &dyn store_redb::Disk) {}
fn offline_groups(it: &store_redb::Offline) -> &[multiraft::RestoredGroup] {
    store_redb::Offline::groups(it)
}
fn open_error_file(it: &store_redb::OpenError) -> Option<store_redb::StoreFile> {
    store_redb::OpenError::file(it)
}
fn pin_scan(
    it: &store_redb::Pin,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut dyn FnMut(&[u8], Bytes) -> std::ops::ControlFlow<()>,
) -> Result<(), store_redb::Aborted> {
    store_redb::Pin::scan(it, start, end, visit)
}
fn traits_pin()
where
    store_redb::Pin: Send + Sync + Debug,
{
}
fn traits_released_rows()
where
    store_redb::ReleasedRows: Send + Sync + Debug,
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
fn traits_run_stats()
where
    store_redb::RunStats: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn snapshot_membership(it: &store_redb::Snapshot) -> &raft_core::Membership {
    store_redb::Snapshot::membership(it)
}
fn snapshot_descriptor(it: &store_redb::Snapshot) -> &Bytes {
    store_redb::Snapshot::descriptor(it)
}
fn staging_has_overflowed(it: &store_redb::Staging) -> bool {
    store_redb::Staging::has_overflowed(it)
}
fn store_set_merge_threads(it: &store_redb::Store, threads: usize) {
    store_redb::Store::set_merge_threads(it, threads)
}
fn store_load_once(it: &store_redb::Store) -> bool {
    store_redb::Store::load_once(it)
}
fn store_loads_waiting(it: &store_redb::Store) -> usize {
    store_redb::Store::loads_waiting(it)
}
fn store_run_stats(it: &store_redb::Store) -> store_redb::RunStats {
    store_redb::Store::run_stats(it)
}
fn store_log_wait(it: &store_redb::Store) -> Option<Duration> {
    store_redb::Store::log_wait(it)
}
fn variants_store_file(it: store_redb::StoreFile) {
    match it {
        store_redb::StoreFile::State => {}
        store_redb::StoreFile::Log => {}
        _ => {}
    }
}
fn traits_store_file()
where
    store_redb::StoreFile: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn worker_state_try_get(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    key: &[u8],
) -> Result<Option<Bytes>, multiraft::LoadId> {
    store_redb::WorkerState::try_get(it, group, key)
}
fn worker_state_try_head(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    key: &[u8],
) -> Result<Option<store_redb::Head>, multiraft::LoadId> {
    store_redb::WorkerState::try_head(it, group, key)
}
fn worker_state_loaded(it: &store_redb::WorkerState) -> multiraft::LoadId {
    store_redb::WorkerState::loaded(it)
}
fn worker_state_may_miss(it: &store_redb::WorkerState) -> bool {
    store_redb::WorkerState::may_miss(it)
}
fn worker_state_replace_head(
    it: &mut store_redb::WorkerState,
    group: multiraft::GroupId,
    key: &[u8],
    value: Bytes,
) -> Option<store_redb::Head> {
    store_redb::WorkerState::replace_head(it, group, key, value)
}
fn worker_state_scan_back(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::Visit<'_>,
) {
    store_redb::WorkerState::scan_back(it, group, start, end, visit)
}
fn worker_state_try_scan(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::Visit<'_>,
) -> Result<(), multiraft::LoadId> {
    store_redb::WorkerState::try_scan(it, group, start, end, visit)
}
fn worker_state_try_scan_back(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::Visit<'_>,
) -> Result<(), multiraft::LoadId> {
    store_redb::WorkerState::try_scan_back(it, group, start, end, visit)
}
fn worker_state_try_scan_heads(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::VisitHeads<'_>,
) -> Result<(), multiraft::LoadId> {
    store_redb::WorkerState::try_scan_heads(it, group, start, end, visit)
}
fn worker_state_pin(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    span: store_redb::KeySpan<'_>,
) -> store_redb::Pin {
    store_redb::WorkerState::pin(it, group, span)
}
fn worker_state_release(
    it: &mut store_redb::WorkerState,
    group: multiraft::GroupId,
) -> store_redb::ReleasedRows {
    store_redb::WorkerState::release(it, group)
}
fn worker_state_adopt(it: &mut store_redb::WorkerState, rows: store_redb::ReleasedRows) {
    store_redb::WorkerState::adopt(it, rows)
}
