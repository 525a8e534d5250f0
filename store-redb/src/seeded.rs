//! Deliberate bugs in memtables, flushes, merges, sweeps and reads, which tests can switch on.
//!
//! Each bug is one line behind a switch. The bugs show that the crash proof, the simulator and the read tests
//! are able to fail. Without the feature `testing`, every switch is off and the lines compile to nothing.

/// A deliberate bug that a test can switch on for one thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(unreachable_pub)] // This type is exported only with the feature `testing`.
#[non_exhaustive]
pub enum RunBug {
    /// A version is published although some of its extents were not written.
    PublishesUnwritten,
    /// A merge drops tombstones whose keys are still in older runs.
    DropsTombstones,
    /// The inputs of a merge are deleted although a snapshot or a neighbouring partition still uses them.
    DeletesPinned,
    /// The sweep treats some pages as free although they are in use.
    PunchesLivePages,
    /// The conversion of format 2 deletes rows that it has not moved.
    ConversionSkipsRows,
    /// The conversion of format 2 moves rows that a run has replaced or deleted.
    ConversionRevivesRows,
    /// The conversion of format 2 deletes rows one commit before it publishes their extents.
    ConversionDeletesFirst,
    /// A read trusts the address at which it once found a page, although redb may have moved the page since.
    TrustsAddresses,
    /// A pin lacks the rows of the frozen memtable.
    PinSkipsFrozen,
    /// A batch of merges removes the inputs of all its merges, but publishes only the first output.
    LosesParallelMerges,
    /// A group that moves to another worker loses its writes in the active memtable.
    ReleaseDropsWrites,
    /// A key whose first write to a memtable is a delete enters the hash index, but not the key order.
    KeyOrderSkipsTombstones,
    /// A commit syncs the state file before it has written the pages that it held back.
    SyncsBeforeHeldWrites,
    /// Log records depend on commits of the state file that are not durable.
    CountsLazyCommits,
    /// A snapshot is installed although its rows are written but not durable.
    InstallsUnsynced,
    /// A checkpoint that is not durable frees space in the ring.
    LazyCheckpointFreesRing,
    /// A checkpoint that is not durable allows the parent of a split to be replaced or removed.
    LazyCheckpointSettlesSplits,
    /// The sweep punches pages that redb has reused since the sweep found them free.
    PunchesReusedPages,
    /// A fork lacks the rows of the frozen memtable.
    ForkSkipsFrozen,
    /// Scans keep skipping a gap into which a fork has written.
    JoinKeepsGaps,
    /// The load for a scan can end at the row that the scan has already reached.
    LoadEndsAtFirstRow,
    /// A memtable is frozen without the newest values of its deferred rows.
    FreezeDropsDeferredRows,
    /// The row that a load has found answers a read of a later version.
    LoadedRowOutlivesVersion,
    /// A deletion also gives redb a stand-in for the first page of the next object, which may be in use.
    SkipsLiveLeaves,
    /// A replay skips an install that is the first operation after the checkpoint of a new child's row.
    SkipsInstallAtBeginning,
    /// A checkpoint does not remove the hot row of a key that was deleted.
    DeleteKeepsHotRow,
    /// A worker that adopts a group keeps the hot rows from the group's previous stay.
    AdoptionKeepsHotRows,
    /// The result of a lookup becomes a hot row although a checkpoint has overtaken the lookup.
    HotRowOutlivesEpoch,
    /// A delete discards the key's write in the active memtable, although an older value needs a tombstone.
    DeleteUncoversOlderRow,
}

#[cfg(not(any(test, feature = "testing")))]
pub(crate) const fn is_on(_: RunBug) -> bool {
    false
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static ON: std::cell::Cell<Option<RunBug>> = const { std::cell::Cell::new(None) };
}

#[cfg(any(test, feature = "testing"))]
pub(crate) fn is_on(bug: RunBug) -> bool {
    ON.get() == Some(bug)
}

/// Runs `test` on this thread with the bug switched on, and returns its result.
#[cfg(any(test, feature = "testing"))]
pub fn with_run_bug<T>(bug: RunBug, test: impl FnOnce() -> T) -> T {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            ON.set(None);
        }
    }
    ON.set(Some(bug));
    let _reset = Reset;
    test()
}
