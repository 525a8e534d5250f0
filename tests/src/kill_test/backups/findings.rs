//! The verdict on a run's backups, restores and watches, and their part of the report.

use super::{feed, full, points, restores};
use crate::kill_test::Plan;
use std::fmt;

/// The results of the backups, restores and watches.
#[derive(Debug)]
pub(in crate::kill_test) struct Findings {
    /// The number of ordered writes that were acknowledged.
    pub(super) steps: u64,
    pub(super) full: full::Outcome,
    pub(super) points: points::Outcome,
    pub(super) restored: restores::Outcome,
    pub(super) watched: feed::Outcome,
}

impl Findings {
    /// Describes the violations.
    pub(in crate::kill_test) fn failures(&self) -> impl Iterator<Item = String> {
        let all = [
            &self.full.failure,
            &self.points.failure,
            &self.restored.failure,
            &self.watched.failure,
        ];
        all.into_iter().flatten().cloned()
    }

    /// Describes a minimum of activity that the run did not reach.
    pub(in crate::kill_test) fn shortfall(&self, plan: &Plan) -> Option<String> {
        let minimums = [
            (self.steps, plan.seconds, "ordered writes were acknowledged"),
            (self.full.sound, plan.backups_min(), "full backups succeeded"),
            (
                self.points.stored.len() as u64,
                plan.points_min(),
                "points in time were stored",
            ),
            (
                self.restored.sound as u64,
                2 * restores::SIZES.len() as u64,
                "restores were made",
            ),
        ];
        let (count, _, what) = minimums.into_iter().find(|(count, least, _)| count < least)?;
        Some(format!("{count} {what}: too few"))
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Findings {
            full,
            points,
            watched,
            ..
        } = self;
        writeln!(
            f,
            "{} full backups hold one moment, and {} attempts failed without a manifest; {} ordered writes",
            full.sound, full.failed, self.steps
        )?;
        let chains = points.stored.iter().filter(|point| point.is_full).count();
        writeln!(
            f,
            "  `backup follow` stored {} points in {chains} chains over {} starts; {} were checked and hold one moment",
            points.stored.len(),
            points.starts,
            points.sound
        )?;
        let [small, large] = restores::SIZES;
        writeln!(
            f,
            "  {} restores into {small} and {large} nodes equal their backups; watches delivered {} changes of {} keys",
            self.restored.sound, watched.changes, watched.keys
        )
    }
}
