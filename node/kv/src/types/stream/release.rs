//! Takes pending entries from their consumers, so that any consumer can claim them at once, for XNACK.

use super::group::{Delivery, Group};
use super::id::Id;
use super::storage::{ParsedArguments, Stream, accept};
use crate::collection::Outcome;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

/// The greatest number of deliveries that Redis counts. It marks an entry that no consumer can process.
const DELIVERIES_MAX: u64 = i64::MAX.cast_unsigned();

/// The effect of a release on the number of deliveries. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseMode {
    /// The last delivery no longer counts.
    Silent,
    /// The number stays.
    Fail,
    /// The number becomes the greatest one.
    Fatal,
    /// The number is replaced.
    Count(u64),
}

/// The arguments of XNACK.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The effect on the number of deliveries.
    pub mode: ReleaseMode,
    /// Whether entries that are not pending become so.
    pub is_forced: bool,
    /// The IDs of the entries.
    pub ids: Vec<Id>,
}

pub(super) fn run(stream: &mut Stream<'_>, group: &[u8], release: &ParsedArguments<'_, Release>) -> Outcome {
    let mut group = Group::open(stream, group)?;
    let release = accept(release)?;
    let mut released = 0;
    for &id in &release.ids {
        let deliveries = match group.delivery(stream, id)? {
            Some(old) => old.count.min(DELIVERIES_MAX),
            None if release.is_forced && stream.entry(id)?.is_some() => 0,
            None => continue,
        };
        let delivery = Delivery {
            count: match release.mode {
                ReleaseMode::Silent => deliveries.saturating_sub(1),
                ReleaseMode::Fail => deliveries,
                ReleaseMode::Fatal => DELIVERIES_MAX,
                ReleaseMode::Count(count) => count,
            },
            release: Some(stream.new_number()),
            ..Delivery::default()
        };
        group.deliver(stream, id, &delivery)?;
        released += 1;
    }
    group.save(stream)?;
    Ok(Tree::Integer(released))
}
