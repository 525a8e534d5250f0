//! The public items of `store-redb` at e9c6b76. See `mod.rs`.

use super::*;

use store_redb::{
    Aborted as _, AmendError as _, Cell as _, Cells as _, Child as _, Closed as _, ClusterId as _,
    CommitSample as _, CommitTap as _, Directory as _, Disk as _, DiskSpace as _, Disks as _, Entropy as _,
    ExitReason as _, Fatal as _, FileDisk as _, Files as _, Head as _, Identity as _, KeySpan as _,
    NoSnapshot as _, Offline as _, OpenError as _, Opened as _, Options as _, Rows as _, ScrubTap as _,
    Scrubbed as _, Section as _, Snapshot as _, SpaceTap as _, SplitOutcome as _, Staging as _, Stats as _,
    Store as _, Take as _, Visit as _, VisitHeads as _, WorkerState as _, WorkerStorage as _, divide as _,
    exit_process as _, system_entropy as _, worker_of as _,
};

fn fields_aborted(it: store_redb::Aborted) {
    let store_redb::Aborted = it;
}
fn traits_aborted()
where
    store_redb::Aborted: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display,
{
}
fn variants_amend_error(it: store_redb::AmendError) {
    match it {
        store_redb::AmendError::Open(f0) => {
            let _: store_redb::OpenError = f0;
        }
        store_redb::AmendError::TooLong => {}
        store_redb::AmendError::Full => {}
    }
}
fn traits_amend_error()
where
    store_redb::AmendError: Send + Sync + Debug + std::error::Error + Display + From<store_redb::OpenError>,
{
}
fn variants_cell(it: store_redb::Cell) {
    match it {
        store_redb::Cell::Number(f0) => {
            let _: u64 = f0;
        }
        store_redb::Cell::Text(f0) => {
            let _: String = f0;
        }
        store_redb::Cell::Bytes(f0) => {
            let _: Vec<u8> = f0;
        }
    }
}
fn traits_cell()
where
    store_redb::Cell: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn alias_cells(it: *const store_redb::Cells) -> *const (Vec<(&'static str, store_redb::Cell)>) {
    it
}
fn alias_child(it: *const store_redb::Child) -> *const (store_redb::SplitOutcome) {
    it
}
fn variants_closed(it: store_redb::Closed) {
    match it {
        store_redb::Closed::Plain => {}
        store_redb::Closed::WithLog => {}
    }
}
fn traits_closed()
where
    store_redb::Closed: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_cluster_id(it: store_redb::ClusterId) {
    let store_redb::ClusterId(f0) = it;
    let _: [u8; 16] = f0;
}
fn traits_cluster_id()
where
    store_redb::ClusterId: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Display,
{
}
fn fields_commit_sample(it: store_redb::CommitSample) {
    let store_redb::CommitSample {
        sync,
        batches,
        entries,
        fates,
        bytes,
    } = it;
    let _: Duration = sync;
    let _: usize = batches;
    let _: usize = entries;
    let _: usize = fates;
    let _: usize = bytes;
}
fn traits_commit_sample()
where
    store_redb::CommitSample: Send + Sync + Clone + Copy + Debug,
{
}
fn alias_commit_tap(
    it: *const store_redb::CommitTap,
) -> *const (Arc<dyn Fn(store_redb::CommitSample) + Send + Sync>) {
    it
}
fn directory_new(path: impl Into<std::path::PathBuf>) -> store_redb::Directory {
    store_redb::Directory::new(path)
}
fn directory_options(it: store_redb::Directory, options: store_redb::Options) -> store_redb::Directory {
    store_redb::Directory::options(it, options)
}
fn traits_directory()
where
    store_redb::Directory: Send + Sync + Clone + Debug + multiraft::parts::Storage,
{
}
fn disk_bytes<It: store_redb::Disk>(it: &It) -> std::io::Result<u64> {
    <It as store_redb::Disk>::bytes(it)
}
fn disk_read_at<It: store_redb::Disk>(it: &It, offset: u64, out: &mut [u8]) -> std::io::Result<()> {
    <It as store_redb::Disk>::read_at(it, offset, out)
}
fn disk_read_stored<It: store_redb::Disk>(it: &It, offset: u64, out: &mut [u8]) -> std::io::Result<()> {
    <It as store_redb::Disk>::read_stored(it, offset, out)
}
fn disk_write_at<It: store_redb::Disk>(it: &It, offset: u64, data: &[u8]) -> std::io::Result<()> {
    <It as store_redb::Disk>::write_at(it, offset, data)
}
fn disk_write_durable<It: store_redb::Disk>(it: &It, offset: u64, data: &[u8]) -> std::io::Result<()> {
    <It as store_redb::Disk>::write_durable(it, offset, data)
}
fn disk_set_len<It: store_redb::Disk>(it: &It, len: u64) -> std::io::Result<()> {
    <It as store_redb::Disk>::set_len(it, len)
}
fn disk_clear<It: store_redb::Disk>(it: &It, range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::clear(it, range)
}
fn disk_sync<It: store_redb::Disk>(it: &It) -> std::io::Result<()> {
    <It as store_redb::Disk>::sync(it)
}
fn disk_sync_range<It: store_redb::Disk>(it: &It, range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::sync_range(it, range)
}
fn disk_space<It: store_redb::Disk>(it: &It) -> std::io::Result<store_redb::DiskSpace> {
    <It as store_redb::Disk>::space(it)
}
fn disk_allocate<It: store_redb::Disk>(it: &It, range: std::ops::Range<u64>) -> std::io::Result<()> {
    <It as store_redb::Disk>::allocate(it, range)
}
fn disk_write_out<It: store_redb::Disk>(it: &It) -> std::io::Result<()> {
    <It as store_redb::Disk>::write_out(it)
}
fn disk_forget<It: store_redb::Disk>(it: &It, range: std::ops::Range<u64>) {
    <It as store_redb::Disk>::forget(it, range)
}
impl<It: store_redb::Disk> store_redb::Disk for Own<It>
where
    Self: std::fmt::Debug + Send + Sync + 'static,
{
    fn bytes(&self) -> std::io::Result<u64> {
        unreachable!()
    }
    fn read_at(&self, _: u64, _: &mut [u8]) -> std::io::Result<()> {
        unreachable!()
    }
    fn write_at(&self, _: u64, _: &[u8]) -> std::io::Result<()> {
        unreachable!()
    }
    fn write_durable(&self, _: u64, _: &[u8]) -> std::io::Result<()> {
        unreachable!()
    }
    fn set_len(&self, _: u64) -> std::io::Result<()> {
        unreachable!()
    }
    fn clear(&self, _: std::ops::Range<u64>) -> std::io::Result<()> {
        unreachable!()
    }
    fn sync(&self) -> std::io::Result<()> {
        unreachable!()
    }
}
fn fields_disk_space(it: store_redb::DiskSpace) {
    let store_redb::DiskSpace { free, used } = it;
    let _: u64 = free;
    let _: u64 = used;
}
const _: store_redb::DiskSpace = store_redb::DiskSpace::UNKNOWN;
fn traits_disk_space()
where
    store_redb::DiskSpace: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_disks(it: store_redb::Disks) {
    let store_redb::Disks { state, log } = it;
    let _: Arc<dyn store_redb::Disk> = state;
    let _: Arc<dyn store_redb::Disk> = log;
}
fn traits_disks()
where
    store_redb::Disks: Send + Sync + Clone + Debug,
{
}
fn alias_entropy(it: *const store_redb::Entropy) -> *const (fn() -> std::io::Result<[u8; 24]>) {
    it
}
fn variants_exit_reason(it: store_redb::ExitReason) {
    match it {
        store_redb::ExitReason::WriteFailed => {}
        store_redb::ExitReason::Corrupt => {}
        store_redb::ExitReason::Identity => {}
        store_redb::ExitReason::NewerFormat => {}
    }
}
fn exit_reason_code(it: store_redb::ExitReason) -> i32 {
    store_redb::ExitReason::code(it)
}
fn traits_exit_reason()
where
    store_redb::ExitReason: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn alias_fatal(it: *const store_redb::Fatal) -> *const (fn(store_redb::ExitReason, String) -> !) {
    it
}
fn file_disk_new(file: std::fs::File) -> store_redb::FileDisk {
    store_redb::FileDisk::new(file)
}
fn traits_file_disk()
where
    store_redb::FileDisk: Send + Sync + Debug + store_redb::Disk,
{
}
fn fields_files(it: store_redb::Files) {
    let store_redb::Files { state, log, .. } = it;
    let _: std::path::PathBuf = state;
    let _: std::path::PathBuf = log;
}
fn files_in_directory(directory: &std::path::Path) -> store_redb::Files {
    store_redb::Files::in_directory(directory)
}
fn files_beside(path: &std::path::Path) -> store_redb::Files {
    store_redb::Files::beside(path)
}
fn files_with_log_in(it: store_redb::Files, directory: &std::path::Path) -> store_redb::Files {
    store_redb::Files::with_log_in(it, directory)
}
fn files_unconverted(it: &store_redb::Files) -> Option<std::path::PathBuf> {
    store_redb::Files::unconverted(it)
}
fn traits_files()
where
    store_redb::Files: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_head(it: store_redb::Head) {
    let store_redb::Head { bytes, length } = it;
    let _: Bytes = bytes;
    let _: usize = length;
}
fn traits_head()
where
    store_redb::Head: Send + Sync + Clone + Debug + PartialEq + Eq + From<Bytes>,
{
}
fn fields_identity(it: store_redb::Identity) {
    let store_redb::Identity { cluster, node } = it;
    let _: store_redb::ClusterId = cluster;
    let _: raft_core::NodeId = node;
}
fn traits_identity()
where
    store_redb::Identity: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn alias_key_span<'a>(it: *const store_redb::KeySpan<'a>) -> *const ((&'a [u8], Option<&'a [u8]>)) {
    it
}
fn variants_no_snapshot(it: store_redb::NoSnapshot) {
    match it {
        store_redb::NoSnapshot::NotYet => {}
        store_redb::NoSnapshot::TooMany => {}
    }
}
fn traits_no_snapshot()
where
    store_redb::NoSnapshot: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display,
{
}
fn offline_open_to_amend(files: &store_redb::Files) -> Result<store_redb::Offline, store_redb::OpenError> {
    store_redb::Offline::open_to_amend(files)
}
fn offline_identity(it: &store_redb::Offline) -> store_redb::Identity {
    store_redb::Offline::identity(it)
}
fn offline_file_uuid(it: &store_redb::Offline) -> [u8; 16] {
    store_redb::Offline::file_uuid(it)
}
fn offline_last_record(it: &store_redb::Offline) -> u64 {
    store_redb::Offline::last_record(it)
}
fn offline_groups<'it>(it: &'it store_redb::Offline) -> &'it [multiraft::RestoredGroup] {
    store_redb::Offline::groups(it)
}
fn offline_tombstones(
    it: &store_redb::Offline,
) -> std::collections::BTreeMap<multiraft::GroupId, raft_core::ReplicaId> {
    store_redb::Offline::tombstones(it)
}
fn offline_value(
    it: &store_redb::Offline,
    group: multiraft::GroupId,
    key: &[u8],
) -> Result<Option<Bytes>, store_redb::OpenError> {
    store_redb::Offline::value(it, group, key)
}
fn offline_rows(
    it: &store_redb::Offline,
    group: multiraft::GroupId,
    a2: store_redb::KeySpan<'_>,
) -> Result<std::collections::BTreeMap<Bytes, Bytes>, store_redb::OpenError> {
    store_redb::Offline::rows(it, group, a2)
}
fn offline_amend(it: store_redb::Offline, batch: &multiraft::LogBatch) -> Result<(), store_redb::AmendError> {
    store_redb::Offline::amend(it, batch)
}
fn offline_open(path: &std::path::Path) -> Result<store_redb::Offline, store_redb::OpenError> {
    store_redb::Offline::open(path)
}
fn offline_open_files(files: &store_redb::Files) -> Result<store_redb::Offline, store_redb::OpenError> {
    store_redb::Offline::open_files(files)
}
fn offline_open_on(disk: Arc<dyn store_redb::Disk>) -> Result<store_redb::Offline, store_redb::OpenError> {
    store_redb::Offline::open_on(disk)
}
fn offline_was_closed(it: &store_redb::Offline) -> bool {
    store_redb::Offline::was_closed(it)
}
fn offline_check(
    it: &store_redb::Offline,
) -> Result<(store_redb::Cells, Vec<String>), store_redb::OpenError> {
    store_redb::Offline::check(it)
}
fn offline_stats(it: &store_redb::Offline) -> Result<store_redb::Cells, store_redb::OpenError> {
    store_redb::Offline::stats(it)
}
fn offline_dump(
    it: &store_redb::Offline,
    section: store_redb::Section,
    only: Option<multiraft::GroupId>,
    take: &mut store_redb::Take<'_>,
) -> Result<(), store_redb::OpenError> {
    store_redb::Offline::dump(it, section, only, take)
}
fn traits_offline()
where
    store_redb::Offline: Send + Sync + Debug,
{
}
fn variants_open_error(it: store_redb::OpenError) {
    match it {
        store_redb::OpenError::Locked(f0) => {
            let _: std::path::PathBuf = f0;
        }
        store_redb::OpenError::OtherNode { found, expected } => {
            let _: u64 = found;
            let _: u64 = expected;
        }
        store_redb::OpenError::OtherCluster { found, expected } => {
            let _: String = found;
            let _: String = expected;
        }
        store_redb::OpenError::NewerFormat { found, known } => {
            let _: u32 = found;
            let _: u32 = known;
        }
        store_redb::OpenError::Corrupt(f0) => {
            let _: String = f0;
        }
        store_redb::OpenError::Options(f0) => {
            let _: &'static str = f0;
        }
        store_redb::OpenError::NoSpace { needed, free } => {
            let _: u64 = needed;
            let _: u64 = free;
        }
        store_redb::OpenError::Io { action, source } => {
            let _: String = action;
            let _: std::io::Error = source;
        }
    }
}
fn open_error_code(it: &store_redb::OpenError) -> i32 {
    store_redb::OpenError::code(it)
}
fn traits_open_error()
where
    store_redb::OpenError: Send + Sync + Debug + std::error::Error + Display,
{
}
fn fields_opened(it: store_redb::Opened) {
    let store_redb::Opened {
        store,
        groups,
        incarnation,
        last_record,
        file_uuid,
    } = it;
    let _: store_redb::Store = store;
    let _: Vec<multiraft::RestoredGroup> = groups;
    let _: u64 = incarnation;
    let _: u64 = last_record;
    let _: [u8; 16] = file_uuid;
}
fn traits_opened()
where
    store_redb::Opened: Send + Sync + Debug,
{
}
fn fields_options(it: store_redb::Options) {
    let store_redb::Options {
        workers,
        workers_write,
        ring_bytes,
        segment_bytes,
        memtable_bytes,
        cache_bytes,
        snapshot_time,
        scrub_rate,
        scrub_interval,
        slice_rows,
        hang_time,
        entropy,
        fatal,
        on_commit,
        on_space,
        on_scrub,
    } = it;
    let _: usize = workers;
    let _: bool = workers_write;
    let _: u64 = ring_bytes;
    let _: u64 = segment_bytes;
    let _: u64 = memtable_bytes;
    let _: usize = cache_bytes;
    let _: Duration = snapshot_time;
    let _: u64 = scrub_rate;
    let _: Duration = scrub_interval;
    let _: usize = slice_rows;
    let _: Duration = hang_time;
    let _: store_redb::Entropy = entropy;
    let _: store_redb::Fatal = fatal;
    let _: Option<store_redb::CommitTap> = on_commit;
    let _: Option<store_redb::SpaceTap> = on_space;
    let _: Option<store_redb::ScrubTap> = on_scrub;
}
fn options_new(workers: usize) -> store_redb::Options {
    store_redb::Options::new(workers)
}
fn options_with_ring(it: store_redb::Options, bytes: u64) -> store_redb::Options {
    store_redb::Options::with_ring(it, bytes)
}
fn options_small(workers: usize) -> store_redb::Options {
    store_redb::Options::small(workers)
}
fn traits_options()
where
    store_redb::Options: Send + Sync + Clone + Debug,
{
}
fn alias_rows(it: *const store_redb::Rows) -> *const (Vec<(Bytes, Bytes)>) {
    it
}
fn alias_scrub_tap(
    it: *const store_redb::ScrubTap,
) -> *const (Arc<dyn Fn(store_redb::Scrubbed) + Send + Sync>) {
    it
}
fn variants_scrubbed(it: store_redb::Scrubbed) {
    match it {
        store_redb::Scrubbed::Pass { bytes, took } => {
            let _: u64 = bytes;
            let _: Duration = took;
        }
        store_redb::Scrubbed::Repaired => {}
    }
}
fn traits_scrubbed()
where
    store_redb::Scrubbed: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn variants_section(it: store_redb::Section) {
    match it {
        store_redb::Section::Log => {}
        store_redb::Section::Groups => {}
        store_redb::Section::Cold => {}
        store_redb::Section::Tombstones => {}
        store_redb::Section::Data => {}
    }
}
fn traits_section()
where
    store_redb::Section: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn snapshot_applied(it: &store_redb::Snapshot) -> raft_core::EntryId {
    store_redb::Snapshot::applied(it)
}
fn snapshot_replica(it: &store_redb::Snapshot) -> raft_core::ReplicaId {
    store_redb::Snapshot::replica(it)
}
fn snapshot_membership<'it>(it: &'it store_redb::Snapshot) -> &'it raft_core::Membership {
    store_redb::Snapshot::membership(it)
}
fn snapshot_descriptor<'it>(it: &'it store_redb::Snapshot) -> &'it Bytes {
    store_redb::Snapshot::descriptor(it)
}
fn snapshot_next_rows(
    it: &mut store_redb::Snapshot,
    bytes_max: usize,
) -> Result<store_redb::Rows, store_redb::Aborted> {
    store_redb::Snapshot::next_rows(it, bytes_max)
}
fn traits_snapshot()
where
    store_redb::Snapshot: Send + Sync + Debug,
{
}
fn alias_space_tap(it: *const store_redb::SpaceTap) -> *const (Arc<dyn Fn(multiraft::Space) + Send + Sync>) {
    it
}
fn variants_split_outcome(it: store_redb::SplitOutcome) {
    match it {
        store_redb::SplitOutcome::Born => {}
        store_redb::SplitOutcome::Replayed => {}
        store_redb::SplitOutcome::Known => {}
        store_redb::SplitOutcome::Forbidden => {}
    }
}
fn traits_split_outcome()
where
    store_redb::SplitOutcome: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn staging_offer(it: &mut store_redb::Staging, rows: store_redb::Rows) -> Result<(), store_redb::Rows> {
    store_redb::Staging::offer(it, rows)
}
fn staging_wait_for_room(it: &store_redb::Staging) {
    store_redb::Staging::wait_for_room(it)
}
fn staging_is_durable(it: &store_redb::Staging) -> bool {
    store_redb::Staging::is_durable(it)
}
fn staging_wait_until_durable(it: &store_redb::Staging) -> bool {
    store_redb::Staging::wait_until_durable(it)
}
fn staging_hand_over(it: store_redb::Staging) -> multiraft::StagingId {
    store_redb::Staging::hand_over(it)
}
fn traits_staging()
where
    store_redb::Staging: Send + Sync + Debug,
{
}
fn fields_stats(it: store_redb::Stats) {
    let store_redb::Stats {
        commits,
        batches,
        entries,
        log_bytes,
        checkpoints,
        fetched,
        spilled,
        ring_used_bytes,
        ring_bytes,
        memtable_bytes,
        redb_bytes,
        space,
        free_bytes,
        reusable_bytes,
        needed_bytes,
        scrub_passes,
        scrub_bytes,
        scrub_errors,
        scrub_ended,
    } = it;
    let _: u64 = commits;
    let _: u64 = batches;
    let _: u64 = entries;
    let _: u64 = log_bytes;
    let _: u64 = checkpoints;
    let _: u64 = fetched;
    let _: u64 = spilled;
    let _: u64 = ring_used_bytes;
    let _: u64 = ring_bytes;
    let _: u64 = memtable_bytes;
    let _: u64 = redb_bytes;
    let _: multiraft::Space = space;
    let _: u64 = free_bytes;
    let _: u64 = reusable_bytes;
    let _: u64 = needed_bytes;
    let _: u64 = scrub_passes;
    let _: u64 = scrub_bytes;
    let _: u64 = scrub_errors;
    let _: u64 = scrub_ended;
}
fn traits_stats()
where
    store_redb::Stats: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn store_open(
    path: &std::path::Path,
    identity: store_redb::Identity,
    options: store_redb::Options,
) -> Result<store_redb::Opened, store_redb::OpenError> {
    store_redb::Store::open(path, identity, options)
}
fn store_open_files(
    files: &store_redb::Files,
    identity: store_redb::Identity,
    options: store_redb::Options,
) -> Result<store_redb::Opened, store_redb::OpenError> {
    store_redb::Store::open_files(files, identity, options)
}
fn store_open_disks(
    disks: &store_redb::Disks,
    identity: store_redb::Identity,
    options: store_redb::Options,
) -> Result<store_redb::Opened, store_redb::OpenError> {
    store_redb::Store::open_disks(disks, identity, options)
}
fn store_open_on(
    disk: Arc<dyn store_redb::Disk>,
    identity: store_redb::Identity,
    options: store_redb::Options,
) -> Result<store_redb::Opened, store_redb::OpenError> {
    store_redb::Store::open_on(disk, identity, options)
}
fn store_start(it: &store_redb::Store, sinks: Vec<Arc<dyn multiraft::CompletionSink>>) {
    store_redb::Store::start(it, sinks)
}
fn store_connect(it: &store_redb::Store, sinks: Vec<Arc<dyn multiraft::CompletionSink>>) {
    store_redb::Store::connect(it, sinks)
}
fn store_seal(it: &store_redb::Store) {
    store_redb::Store::seal(it)
}
fn store_commit_once(it: &store_redb::Store) -> bool {
    store_redb::Store::commit_once(it)
}
fn store_checkpoint_once(it: &store_redb::Store) -> bool {
    store_redb::Store::checkpoint_once(it)
}
fn store_fetch_once(it: &store_redb::Store) -> bool {
    store_redb::Store::fetch_once(it)
}
fn store_tidy_once(it: &store_redb::Store) -> bool {
    store_redb::Store::tidy_once(it)
}
fn store_stage(it: &store_redb::Store) -> Option<store_redb::Staging> {
    store_redb::Store::stage(it)
}
fn store_staging(it: &store_redb::Store) -> Arc<dyn multiraft::SnapshotStaging> {
    store_redb::Store::staging(it)
}
fn store_snapshot(
    it: &store_redb::Store,
    group: multiraft::GroupId,
) -> Result<store_redb::Snapshot, store_redb::NoSnapshot> {
    store_redb::Store::snapshot(it, group)
}
fn store_look_at_space(it: &store_redb::Store) {
    store_redb::Store::look_at_space(it)
}
fn store_want_checkpoint(it: &store_redb::Store) {
    store_redb::Store::want_checkpoint(it)
}
fn store_storage(it: &store_redb::Store, worker: usize) -> store_redb::WorkerStorage {
    store_redb::Store::storage(it, worker)
}
fn store_state(it: &store_redb::Store, worker: usize) -> store_redb::WorkerState {
    store_redb::Store::state(it, worker)
}
fn store_close(it: store_redb::Store) -> store_redb::Closed {
    store_redb::Store::close(it)
}
fn store_close_soon(it: store_redb::Store) -> store_redb::Closed {
    store_redb::Store::close_soon(it)
}
fn store_payload_bytes_max(it: &store_redb::Store) -> usize {
    store_redb::Store::payload_bytes_max(it)
}
fn store_last_record(it: &store_redb::Store) -> u64 {
    store_redb::Store::last_record(it)
}
fn store_stats(it: &store_redb::Store) -> store_redb::Stats {
    store_redb::Store::stats(it)
}
fn traits_store()
where
    store_redb::Store: Send + Sync + Debug,
{
}
fn alias_take<'a>(
    it: *const store_redb::Take<'a>,
) -> *const (dyn FnMut(store_redb::Cells) -> std::ops::ControlFlow<()> + 'a) {
    it
}
fn alias_visit<'a>(
    it: *const store_redb::Visit<'a>,
) -> *const (dyn FnMut(&[u8], &[u8]) -> std::ops::ControlFlow<()> + 'a) {
    it
}
fn alias_visit_heads<'a>(
    it: *const store_redb::VisitHeads<'a>,
) -> *const (dyn FnMut(&[u8], &store_redb::Head) -> std::ops::ControlFlow<()> + 'a) {
    it
}
fn worker_state_get(it: &store_redb::WorkerState, group: multiraft::GroupId, key: &[u8]) -> Option<Bytes> {
    store_redb::WorkerState::get(it, group, key)
}
fn worker_state_head(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    key: &[u8],
) -> Option<store_redb::Head> {
    store_redb::WorkerState::head(it, group, key)
}
fn worker_state_put(it: &mut store_redb::WorkerState, group: multiraft::GroupId, key: &[u8], value: Bytes) {
    store_redb::WorkerState::put(it, group, key, value)
}
fn worker_state_replace(
    it: &mut store_redb::WorkerState,
    group: multiraft::GroupId,
    key: &[u8],
    value: Bytes,
) -> Option<Bytes> {
    store_redb::WorkerState::replace(it, group, key, value)
}
fn worker_state_delete(it: &mut store_redb::WorkerState, group: multiraft::GroupId, key: &[u8]) {
    store_redb::WorkerState::delete(it, group, key)
}
fn worker_state_scan(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::Visit<'_>,
) {
    store_redb::WorkerState::scan(it, group, start, end, visit)
}
fn worker_state_scan_heads(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    end: Option<&[u8]>,
    visit: &mut store_redb::VisitHeads<'_>,
) {
    store_redb::WorkerState::scan_heads(it, group, start, end, visit)
}
fn worker_state_read_ahead(
    it: &store_redb::WorkerState,
    group: multiraft::GroupId,
    start: &[u8],
    bytes: usize,
) {
    store_redb::WorkerState::read_ahead(it, group, start, bytes)
}
fn worker_state_mark_applied(
    it: &mut store_redb::WorkerState,
    group: multiraft::GroupId,
    applied: raft_core::EntryId,
) {
    store_redb::WorkerState::mark_applied(it, group, applied)
}
fn worker_state_split(
    it: &mut store_redb::WorkerState,
    parent: multiraft::GroupId,
    child: (multiraft::GroupId, raft_core::ReplicaId),
    spans: &[store_redb::KeySpan<'_>],
) -> store_redb::SplitOutcome {
    store_redb::WorkerState::split(it, parent, child, spans)
}
fn worker_state_abandon(
    it: &mut store_redb::WorkerState,
    parent: multiraft::GroupId,
    spans: &[store_redb::KeySpan<'_>],
) {
    store_redb::WorkerState::abandon(it, parent, spans)
}
fn worker_state_renew(
    it: &mut store_redb::WorkerState,
    group: multiraft::GroupId,
    spans: &[store_redb::KeySpan<'_>],
) {
    store_redb::WorkerState::renew(it, group, spans)
}
fn worker_state_note_new_descriptor(it: &mut store_redb::WorkerState, group: multiraft::GroupId) {
    store_redb::WorkerState::note_new_descriptor(it, group)
}
fn worker_state_worker(it: &store_redb::WorkerState) -> usize {
    store_redb::WorkerState::worker(it)
}
fn worker_state_install(it: &mut store_redb::WorkerState, group: multiraft::GroupId) {
    store_redb::WorkerState::install(it, group)
}
fn worker_state_forget(it: &mut store_redb::WorkerState, group: multiraft::GroupId) {
    store_redb::WorkerState::forget(it, group)
}
fn worker_state_freeze(it: &mut store_redb::WorkerState, cut: multiraft::CutId) {
    store_redb::WorkerState::freeze(it, cut)
}
fn traits_worker_state()
where
    store_redb::WorkerState: Send + Sync + multiraft::parts::Rows + Debug,
{
}
fn traits_worker_storage()
where
    store_redb::WorkerStorage: Send + Sync + Debug + multiraft::RaftStorage,
{
}
fn call_divide(groups: Vec<multiraft::RestoredGroup>, workers: usize) -> Vec<Vec<multiraft::RestoredGroup>> {
    store_redb::divide(groups, workers)
}
fn call_exit_process(reason: store_redb::ExitReason, message: String) -> ! {
    store_redb::exit_process(reason, message)
}
fn call_system_entropy() -> std::io::Result<[u8; 24]> {
    store_redb::system_entropy()
}
fn call_worker_of(group: multiraft::GroupId, workers: usize) -> usize {
    store_redb::worker_of(group, workers)
}
