//! The result of a run, and the minimum activity that a run needs in order to count.
//!
//! Most totals count the event that they name. These need an explanation:
//!
//! * `overtaking reads`: The reads that were answered ahead of entries that waited for a load.
//! * `probed reads`: The leased reads that were answered in the middle of a turn, without those of steps that
//!   changed no answer.
//! * `marked retries`, `kept answers`: The further copies of requests in `Once`, and those that got a stored
//!   answer.
//! * `windowed writes`: The writes that took effect with a slot.
//! * `slot answers`, `long slot answers`: The further copies of those writes that got the stored answer, and
//!   those whose answer exceeded 1 KiB.
//! * `divided copies`, `expired copies`: The copies with a slot that a range answered with `Divided` or
//!   `Expired`.
//! * `write batches`, `batched reads`: The batches of writes that succeeded, and the single reads that
//!   succeeded in batches.
//! * `batches returned`: The batches that failed as a whole, for example with `Locked` or `WrongRange`.
//! * `suspicions`: The `Abort` requests that the simulator sent for running attempts.
//! * `commits after abort`, `locks below floor`: The entries that a home rejected because their attempt had
//!   ended.
//! * `splits waited`, `merges waited`: The splits and freezes that a lock delayed.
//! * `installs outdated`: The programs whose `Install` found that a key had changed.
//! * `settling cleanups`: The cleanups that sent an `Install`, because their range had an unsettled write.
//! * `withdrawn writes`: The writes that were withdrawn and ended as rejected.
//! * `writes off cut links`: The marked writes that left the only cut link of a run in time.
//! * `cuts with pending`: The cuts that found a committed transaction that was not installed everywhere.

use super::check::Violation;
use super::options::{Options, Recurrence};
use std::fmt;
use std::ops::AddAssign;

/// The event counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // the field names are self-explanatory
pub struct Totals {
    pub turns: u64,
    pub elections: u64,
    pub crashes: u64,
    pub partitions: u64,
    pub pauses: u64,
    pub transfers: u64,
    pub changes: u64,
    pub splits: u64,
    pub merges: u64,
    pub merges_undone: u64,
    pub absences: u64,
    pub operations: u64,
    pub moves: u64,
    pub cancels: u64,
    pub drains: u64,
    pub labels: u64,
    pub decommissions: u64,
    pub deaths: u64,
    pub recalls: u64,
    pub stops_allowed: u64,
    pub made: u64,
    pub removed: u64,
    pub writes: u64,
    pub reads: u64,
    pub bounded_reads: u64,
    pub old_reads: u64,
    pub refused: u64,
    pub moved: u64,
    pub forwarded: u64,
    pub visits: u64,
    pub unknown: u64,
    pub frames: u64,
    pub frames_lost: u64,
    pub frames_doubled: u64,
    pub syncs: u64,
    pub checkpoints: u64,
    pub truncations: u64,
    pub fetches: u64,
    pub loads: u64,
    pub long_entries: u64,
    pub overtaking_reads: u64,
    pub probed_reads: u64,
    pub commit_reports: u64,
    pub relocations: u64,
    pub relocations_during_writes: u64,
    pub run_merges: u64,
    pub sweeps: u64,
    pub conversions: u64,
    pub replayed: u64,
    pub snapshots: u64,
    pub snapshots_broken: u64,
    pub installs: u64,
    pub replays: u64,
    pub sync_failures: u64,
    pub full_lanes: u64,
    pub lanes_without_room: u64,
    pub hangs: u64,
    pub hung: u64,
    pub orders: u64,
    pub disks_turned_back: u64,
    pub steps: u64,
    pub wrong_clocks: u64,
    pub clock_repairs: u64,
    pub halts: u64,
    pub revisions: u64,
    pub left_out: u64,
    pub operations_answered: u64,
    pub operations_rejected: u64,
    pub operations_unknown: u64,
    pub marked_retries: u64,
    pub kept_answers: u64,
    pub windowed_writes: u64,
    pub delegated_writes: u64,
    pub slot_answers: u64,
    pub long_slot_answers: u64,
    pub divided_copies: u64,
    pub expired_copies: u64,
    pub write_batches: u64,
    pub batched_reads: u64,
    pub batches_returned: u64,
    pub commits_across_ranges: u64,
    pub recovered_commits: u64,
    pub recovered_aborts: u64,
    pub suspicions: u64,
    pub commits_after_abort: u64,
    pub locks_below_floor: u64,
    pub entries_locked_out: u64,
    pub lock_waits: u64,
    pub splits_waited: u64,
    pub merges_waited: u64,
    pub queue_changes: u64,
    pub queues_across_ranges: u64,
    pub installs_outdated: u64,
    pub large_queues_swept: u64,
    pub staged_across_ranges: u64,
    pub states_with_shadows: u64,
    pub states_with_pieces: u64,
    pub staged_pieces: u64,
    pub states_with_ranks: u64,
    pub states_with_shifted_fields: u64,
    pub reservations: u64,
    pub renewals: u64,
    pub reader_pauses: u64,
    pub cleanups: u64,
    pub settling_cleanups: u64,
    pub withdrawn_writes: u64,
    pub writes_off_cut_links: u64,
    pub feed_lists: u64,
    pub changes_delivered: u64,
    pub deletions_delivered: u64,
    pub expiries_delivered: u64,
    pub changes_trimmed: u64,
    pub compacted: u64,
    pub splits_under_feeds: u64,
    pub merges_under_feeds: u64,
    pub cuts: u64,
    pub cuts_failed: u64,
    pub cuts_with_pending: u64,
    pub pinned_backups: u64,
    pub chained_backups: u64,
    pub restores: u64,
    pub fenced_reads: u64,
    /// The flushes that were acknowledged.
    pub flushes: u64,
    /// The imports whose staged pieces were adopted.
    pub imports: u64,
    /// The imports that a range refused, because it had swept their pieces.
    pub imports_swept: u64,
}

macro_rules! fields {
    ($macro:ident) => {
        $macro!(
            turns,
            elections,
            crashes,
            partitions,
            pauses,
            transfers,
            changes,
            splits,
            merges,
            merges_undone,
            absences,
            operations,
            moves,
            cancels,
            drains,
            labels,
            decommissions,
            deaths,
            recalls,
            stops_allowed,
            made,
            removed,
            writes,
            reads,
            bounded_reads,
            old_reads,
            refused,
            moved,
            forwarded,
            visits,
            unknown,
            frames,
            frames_lost,
            frames_doubled,
            syncs,
            checkpoints,
            truncations,
            fetches,
            loads,
            long_entries,
            overtaking_reads,
            probed_reads,
            commit_reports,
            relocations,
            relocations_during_writes,
            run_merges,
            sweeps,
            conversions,
            replayed,
            snapshots,
            snapshots_broken,
            installs,
            replays,
            sync_failures,
            full_lanes,
            lanes_without_room,
            hangs,
            hung,
            orders,
            disks_turned_back,
            steps,
            wrong_clocks,
            clock_repairs,
            halts,
            revisions,
            left_out,
            operations_answered,
            operations_rejected,
            operations_unknown,
            marked_retries,
            kept_answers,
            windowed_writes,
            delegated_writes,
            slot_answers,
            long_slot_answers,
            divided_copies,
            expired_copies,
            write_batches,
            batched_reads,
            batches_returned,
            commits_across_ranges,
            recovered_commits,
            recovered_aborts,
            suspicions,
            commits_after_abort,
            locks_below_floor,
            entries_locked_out,
            lock_waits,
            splits_waited,
            merges_waited,
            queue_changes,
            queues_across_ranges,
            installs_outdated,
            large_queues_swept,
            staged_across_ranges,
            states_with_shadows,
            states_with_pieces,
            staged_pieces,
            states_with_ranks,
            states_with_shifted_fields,
            reservations,
            renewals,
            reader_pauses,
            cleanups,
            settling_cleanups,
            withdrawn_writes,
            writes_off_cut_links,
            feed_lists,
            changes_delivered,
            deletions_delivered,
            expiries_delivered,
            changes_trimmed,
            compacted,
            splits_under_feeds,
            merges_under_feeds,
            cuts,
            cuts_failed,
            cuts_with_pending,
            pinned_backups,
            chained_backups,
            restores,
            fenced_reads,
            flushes,
            imports,
            imports_swept
        )
    };
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Totals) {
        macro_rules! add {
            ($($field:ident),*) => { $(self.$field += other.$field;)* };
        }
        fields!(add);
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        macro_rules! show {
            ($first:ident, $($field:ident),*) => {
                write!(f, "{} {}", self.$first, stringify!($first))?;
                $(write!(f, ", {} {}", self.$field, stringify!($field).replace('_', " "))?;)*
            };
        }
        fields!(show);
        Ok(())
    }
}

impl Totals {
    /// Returns the reason why the run is invalid, if events that its options call for did not happen.
    pub(super) fn shortfall(&self, options: &Options) -> Option<String> {
        // A short run may miss a rare fault. But a fault that was due three times must have happened.
        let due =
            |every: Option<Recurrence>| u64::from(every.is_some_and(|every| every.gap * 3 <= options.safety));
        let placement = options.placement.as_ref();
        let may_move = placement.is_some_and(|placement| placement.has_room(options.nodes));
        let may_die = placement.is_some_and(|placement| placement.death.is_some());
        let reads_due = if options.load.reads == 0 { 0 } else { 3 };
        let demands = [
            ("writes", self.writes, 20),
            ("reads", self.reads, reads_due),
            ("elections", self.elections, options.groups),
            ("crashes", self.crashes, due(options.crashes)),
            ("partitions", self.partitions, due(options.partitions)),
            ("pauses", self.pauses, due(options.pauses)),
            ("moves", self.moves, u64::from(may_move)),
            ("deaths", self.deaths, u64::from(may_die)),
            ("full lanes", self.full_lanes, due(options.hazards.full_lanes)),
            ("hangs", self.hangs, due(options.hazards.hangs)),
            ("orders", self.orders, due(options.hazards.orders)),
            ("steps of clocks", self.steps, due(options.hazards.steps)),
            ("halts of clocks", self.halts, due(options.hazards.halts)),
            (
                "changes of options",
                self.revisions,
                u64::from(options.hazards.revised.is_some() && self.crashes >= 10),
            ),
            (
                "disks turned back",
                self.disks_turned_back,
                due(options.hazards.old_disks.map(Recurrence::third)),
            ),
            (
                "frames lost",
                self.frames_lost,
                u64::from(self.frames * options.network.loss > 20_000),
            ),
        ];
        let missed = demands.iter().find(|(_, is, wanted)| is < wanted);
        missed.map(|(name, is, wanted)| format!("{is} {name} where {wanted} were due"))
    }
}

/// One seed's result.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The options drawn from the seed.
    pub options: Options,
    /// The event counters.
    pub totals: Totals,
    /// The property that did not hold.
    pub violation: Option<Violation>,
    /// The reason why the run does not count, although no property failed.
    pub invalid: Option<String>,
    /// A hash of all events. The same seed and code give the same hash.
    pub hash: u64,
    /// The text of all events, if it was requested.
    pub transcript: Option<String>,
}
