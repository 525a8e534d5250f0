//! Reads the spool of release 0.1.3, in which only the checkpoint differs.

use super::{Checkpoint, Phase, Redo, StreamProgress};
use crate::source::Slots;
use serde::Deserialize;

/// The first byte of the small files in such a spool.
pub(super) const FIRST_FORMAT: u8 = 1;

/// The checkpoint of release 0.1.3, which follows one server.
#[derive(Deserialize)]
pub(super) struct FirstCheckpoint {
    phase: Phase,
    copied_keys: u64,
    snapshot_keys: u64,
    applied_writes: u64,
    skipped_writes: u64,
    offset: u64,
    selected: u16,
    fence: String,
    databases: Option<(u16, u16)>,
    replaces: bool,
    windows: u64,
    snapshot_end: (u64, [u8; 8]),
    step: u64,
    redo: Redo,
}

impl From<FirstCheckpoint> for Checkpoint {
    fn from(first: FirstCheckpoint) -> Checkpoint {
        Checkpoint {
            phase: first.phase,
            copied_keys: first.copied_keys,
            snapshot_keys: first.snapshot_keys,
            applied_writes: first.applied_writes,
            skipped_writes: first.skipped_writes,
            streams: vec![StreamProgress {
                offset: first.offset,
                selected: first.selected,
                slots: Slots::new(),
            }],
            fence: first.fence,
            databases: first.databases,
            replaces: first.replaces,
            windows: first.windows,
            snapshot_ends: vec![first.snapshot_end],
            step: first.step,
            redo: first.redo,
            ..Checkpoint::default()
        }
    }
}
