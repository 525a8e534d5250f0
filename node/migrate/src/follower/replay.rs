//! Runs a batch of writes against the rows of the cluster, and returns their changes without installing them.
//!
//! One round trip for each row would be too slow. So the batch first makes *trial* runs, in which a row that
//! has not been fetched counts as absent. The rows that a trial has missed are then fetched together
//! (`fetched.rs`). Only a run that has missed nothing counts.

use super::fetched::FetchedRows;
use crate::rows::RowClient;
use bytes::Bytes;
use flotilla_backup::Result;
use flotilla_kv::program::Workspace;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{Answer, Tree};

/// The size of the rows that a batch of several writes may fetch, and of those that it may change.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// An encoded write with the time of its arrival.
pub(super) type TimedWrite = (Bytes, u64);

/// The result of a batch.
pub(super) struct BatchResult {
    /// The encoded `Command::Install`, or `None` if nothing has changed.
    pub(super) install: Option<Bytes>,
    /// The index and the error of each write that has failed.
    pub(super) failures: Vec<(usize, String)>,
}

/// Runs `writes`. Returns `None` if they need too much memory together. This blocks the thread.
pub(super) fn run(client: &RowClient, writes: &[TimedWrite]) -> Result<Option<BatchResult>> {
    let bytes_max = if writes.len() > 1 {
        BATCH_BYTES_MAX
    } else {
        usize::MAX
    };
    let mut rows = FetchedRows::new(client, writes.len(), bytes_max);
    for footprint in writes.iter().filter_map(|(write, _)| Footprint::of_write(write)) {
        footprint.keys().for_each(|key| rows.announce_write(key));
    }
    loop {
        rows.begin_run();
        let mut workspace = Workspace::new(&rows, &[]);
        let mut failures = Vec::new();
        for (at, (write, time_ms)) in writes.iter().enumerate() {
            failures.extend(failure_in(workspace.replay(write, *time_ms)).map(|error| (at, error)));
            workspace.checkpoint();
            rows.check()?;
            if rows.is_full() || workspace.changed().1 > bytes_max {
                return Ok(None);
            }
        }
        if !rows.has_missed() {
            return Ok(Some(BatchResult {
                install: workspace.install(),
                failures,
            }));
        }
    }
}

fn failure_in(answer: Bytes) -> Option<String> {
    match Answer::decode(answer)? {
        Answer::Failed(failure) => Some(failure.to_string()),
        Answer::Tree(Tree::Error(text)) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}
