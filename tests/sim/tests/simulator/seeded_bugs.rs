//! Shows that each seeded bug is found by its checker. CI runs a share of these tests, which it selects by the
//! name of this module.

use flotilla_sim::{Bug, Settings, run};

/// Runs seeds with `bug` until `checker` reports a violation. In some runs, other checkers may report one
/// first.
fn finds(bug: Bug, checker: &str, usual_seeds: u64) {
    let settings = Settings {
        bug: Some(bug),
        ..Settings::default()
    };
    search(&settings, checker, usual_seeds);
}

/// Runs seeds with `bug` until `checker` shows it without any other checker of transactions.
fn finds_alone(bug: Bug, checker: &str, usual_seeds: u64) {
    let settings = Settings {
        bug: Some(bug),
        only: Some(checker.to_owned()),
        ..Settings::default()
    };
    search(&settings, checker, usual_seeds);
}

fn search(settings: &Settings, checker: &str, usual_seeds: u64) {
    let mut others = Vec::new();
    // Allow four times the usual number of seeds, because any change to the product shifts what each seed
    // does. The margin costs nothing, because the search ends at the first hit.
    let seeds_max = 4 * usual_seeds;
    for seed in 1..=seeds_max {
        match run(seed, settings).violation {
            Some(violation) if violation.to_string().contains(checker) => return,
            other => others.extend(other.map(|violation| violation.invariant)),
        }
    }
    let bug = settings.bug;
    panic!("{bug:?}: `{checker}` did not fire in {seeds_max} seeds; others: {others:?}");
}

/// In these runs, the pieces of a snapshot count as progress. The restarts must be reported as a stall, long
/// before the time limit of the phase.
#[test]
fn a_snapshot_that_restarts_for_ever_is_a_stall_where_snapshots_are_large() {
    let kinds = [
        (Some(true), None, None),
        (None, Some(true), None),
        (None, None, Some(true)),
    ];
    for (transactions, feeds, placed) in kinds {
        let settings = Settings {
            bug: Some(Bug::SnapshotRestartsForEver),
            transactions,
            feeds,
            placed,
            ..Settings::default()
        };
        let found = (1..=40).find_map(|seed| run(seed, &settings).violation);
        let found = found.unwrap_or_else(|| panic!("no run failed with {settings:?}"));
        let text = found.to_string();
        assert!(
            text.contains("was started") && !text.contains("time limit"),
            "{text}"
        );
    }
}

#[test]
fn an_ignored_withdrawal_breaks_withdrawn_not_sent() {
    finds_alone(Bug::WithdrawalsAreIgnored, "withdrawn_not_sent", 5);
}

macro_rules! finds {
    ($($name:ident: $bug:ident, $checker:literal, $seeds:literal;)*) => {
        $(
            #[test]
            fn $name() {
                finds(Bug::$bug, $checker, $seeds);
            }
        )*
        pub(super) const SEEDED: &[Bug] = &[$(Bug::$bug),*];
    };
}

finds! {
    an_early_report_breaks_i1: DiskReportsEarly, "I1 one vote per term", 5;
    a_forgotten_vote_breaks_i1: DiskForgetsVotes, "I1 one vote per term", 150;
    an_early_acknowledgement_breaks_i8: DiskReportsEntriesEarly, "I8 acknowledged means durable", 5;
    an_early_checkpoint_breaks_i3: DiskReportsCheckpointsEarly, "I3 order of positions", 20;
    a_lost_tail_breaks_leader_completeness: DiskLosesTail, "I5 leader completeness", 40;
    a_vote_that_a_node_file_forgot_is_missed_at_its_start: FileForgetsVotes, "what was durable is found again", 5;
    a_row_that_a_node_file_lost_breaks_linearizability: FileLosesRows, "linearizability", 10;
    a_cold_row_that_seems_absent_breaks_linearizability: ColdRowsSeemAbsent, "linearizability", 10;
    a_missed_entry_that_keeps_its_writes_breaks_state_machine_safety: MissedEntryKeepsItsWrites, "state machine safety", 20;
    a_batch_that_runs_past_its_end_breaks_state_machine_safety: BatchRunsPastItsEnd, "state machine safety", 20;
    a_read_that_overtakes_a_write_of_its_key_breaks_linearizability: ReadOvertakesWriteOfItsKey, "linearizability", 10;
    a_tombstone_that_a_merge_drops_breaks_state_machine_safety: MergeDropsTombstones, "state machine safety", 20;
    a_row_that_a_conversion_skips_breaks_state_machine_safety: ConversionSkipsRows, "state machine safety", 20;
    a_skipped_entry_breaks_state_machine_safety: MachineSkipsEntry, "state machine safety", 20;
    an_entry_applied_twice_breaks_state_machine_safety: CheckpointRunsAhead, "state machine safety", 20;
    a_tally_over_the_union_breaks_the_commit_quorum: UnionTallied, "I5 commit needs a durable majority", 20;
    a_learner_that_counts_breaks_the_commit_quorum: LearnersCounted, "I5 commit needs a durable majority", 20;
    a_membership_that_outlives_its_entry_is_seen: MembershipSurvivesConflict, "the membership is the log's", 200;
    a_membership_that_outlives_an_install_is_seen: MembershipSurvivesInstall, "the membership is the log's", 40;
    a_second_change_in_flight_breaks_i9: SecondChangeInFlight, "I9", 60;
    a_joint_membership_that_stays_leaves_its_order_unanswered: JointNeverLeft, "every request is answered once", 40;
    an_old_snapshot_breaks_i5: OldSnapshotInstalled, "I5", 400;
    a_follower_that_sleeps_through_its_leaders_death_is_missed: SleepsThroughLoss, "a group at rest serves though a node dies", 20;
    entries_that_are_resent_after_a_timeout_are_counted: TimeoutResendsEntries, "entries are resent only after a loss", 40;
    a_replica_that_ends_too_early_is_missed: NodeDestroysEarly, "liveness after healing", 200;
    an_id_that_is_used_again_breaks_liveness: IdsUsedAgain, "liveness after healing", 120;
    a_snapshot_that_is_merged_breaks_linearizability: InstallMergesRows, "linearizability", 40;
    an_install_that_is_reported_early_breaks_i8: DiskReportsInstallsEarly, "I8 acknowledged means durable", 20;
    an_id_that_two_splits_use_is_seen: SplitReusesIds, "ids are used once", 10;
    a_border_that_one_node_moves_is_seen: SplitMovesBorder, "ids are used once", 10;
    a_key_between_two_ranges_is_missed: SplitLosesKey, "H7 every key is in one range", 10;
    a_generation_that_a_split_does_not_raise_is_seen: SplitKeepsGeneration, "H6 generations grow", 10;
    a_range_that_keeps_its_childs_keys_is_seen: SplitKeepsKeys, "H7 a key is in one range of a node", 10;
    a_node_that_does_not_split_is_seen: SplitIsIgnored, "state machine safety", 10;
    a_child_with_other_ids_is_seen: ChildHasOtherIds, "a child is what its split says", 10;
    a_child_that_lacks_a_write_breaks_linearizability: ChildIsOlder, "linearizability", 20;
    a_child_that_lacks_a_write_on_one_node_breaks_state_machine_safety: ChildIsOlderSomewhere, "state machine safety", 10;
    a_child_on_two_workers_is_seen: ChildIsMadeTwice, "a group lives on one worker", 500;
    a_child_that_does_not_wait_for_its_state_is_seen: ChildWaitsForNobody, "state machine safety", 20;
    a_child_that_is_spoken_to_on_another_worker_breaks_liveness: HostForgetsHomes, "makes progress", 40;
    a_relocation_that_drops_writes_breaks_state_machine_safety: RelocationDropsWrites, "state machine safety", 10;
    a_long_entry_that_misses_frozen_rows_breaks_state_machine_safety: ForkSkipsFrozen, "state machine safety", 20;
    a_gateway_that_ignores_splits_breaks_liveness: GatewayForgetsSplits, "makes progress", 40;
    a_frozen_range_that_answers_breaks_linearizability: FrozenRangeAnswers, "linearizability", 40;
    a_range_that_continues_after_its_neighbour_took_its_keys_is_seen: MergeIsDenied, "a range that was merged away is over", 40;
    a_freeze_that_wakes_no_task_leaves_its_range_frozen: FreezeWakesNobody, "is frozen for", 60;
    a_removed_replica_that_asks_only_its_members_remains: RemovedReplicaAsksOnlyMembers, "keeps a removed replica", 30;
    a_child_whose_voters_left_before_the_split_never_serves: VotersLeaveBeforeSplit, "serves no write", 60;
    a_childs_state_without_a_replica_is_seen: UnbornChildIsKept, "has a state and no replica", 60;
    a_report_that_is_forgotten_is_missed: ReportsAreForgotten, "the meta group's map has no", 20;
    a_clock_that_is_trusted_at_a_start_moves_a_range: ClockIsTrustedAtStart, "an unconfirmed clock", 20;
    an_id_that_is_granted_twice_is_seen: MetaForgetsGrants, "ids are used once", 40;
    orders_without_their_conditions_do_harm_together: MetaIgnoresConditions, "simultaneous orders", 40;
    an_operation_that_its_leader_drops_never_ends: LeaderDropsOperations, "every operation ends", 10;
    a_replica_that_stays_on_a_dead_node_breaks_the_rules: NobodyCountsAsDead, "is dead or leaves", 40;
    replicas_that_stay_in_one_zone_break_the_rules: SchedulerIgnoresLabels, "is farther from the others", 40;
    a_live_voter_that_goes_for_a_dead_one_is_seen: LiveVoterGoesForDead, "no live voter goes for a dead one", 20;
    a_verdict_that_ignores_lag_stops_a_needed_node: HealthIgnoresLag, "without a node that may stop", 20;
    a_verdict_that_ignores_cuts_stops_a_needed_node: HealthIgnoresCuts, "without a node that may stop", 60;
    a_link_that_reports_a_sent_call_as_unsent_is_found: LinkDeniesSending, "a write takes effect once", 40;
    a_late_write_without_a_fence_overtakes_a_later_one: ForwardsAreUnfenced, "an abandoned write does not follow", 40;
    an_old_disk_that_is_taken_for_the_right_one_loses_writes: GateTakesOldDisks, "I5 commit needs a durable majority", 60;
    a_forged_vote_breaks_election_safety: NetworkForgesVotes, "election safety", 100;
    a_raised_match_breaks_the_commit_quorum: NetworkRaisesMatches, "I5 commit needs a durable majority", 20;
    a_raised_commit_breaks_the_commit_quorum: NetworkRaisesCommits, "I5 commit needs a durable majority", 5;
    a_starved_replica_breaks_liveness: NetworkStarvesNode, "liveness after healing", 20;
    a_snapshot_that_restarts_for_ever_breaks_liveness: SnapshotRestartsForEver, "does not catch up", 10;
    a_snapshot_that_crawls_reaches_the_time_limit: SnapshotCrawls, "still making progress at the time limit", 10;
    a_resumed_snapshot_with_other_bytes_breaks_linearizability: ResumedSnapshotDiffers, "linearizability", 20;
    an_altered_command_breaks_log_matching: NetworkAltersCommands, "I2 log matching", 10;
    a_local_read_breaks_linearizability: GatewayReadsLocally, "linearizability", 10;
    an_older_read_breaks_its_bound: GatewayStretchesBounds, "bounded staleness", 20;
    an_unknown_called_refused_is_found: GatewayRefusesUnknowns, "refused means without effect", 10;
    a_lost_answer_is_found: GatewayLosesAnswers, "every request is answered once", 10;
    a_lock_that_returns_old_rows_breaks_changes_fit: LockReturnsOldRows, "changes_fit", 10;
    a_resolve_without_changes_breaks_one_outcome: ResolveDropsChanges, "one_outcome", 10;
    an_abort_that_ignores_the_record_breaks_one_outcome: AbortIgnoresRecord, "one_outcome", 10;
    a_commit_after_an_abort_breaks_one_outcome: CommitIgnoresAbort, "one_outcome", 10;
    a_lock_that_ignores_the_kept_answer_breaks_once_per_mark: LockIgnoresKeptAnswer, "once_per_mark", 10;
    a_record_without_its_participants_breaks_record_outlives: RecordOmitsParticipants, "record_outlives", 20;
    a_write_of_a_locked_key_breaks_locks_exclude: WritesIgnoreLocks, "locks_exclude", 10;
    a_read_of_a_locked_key_breaks_serializability: ReadsIgnoreLocks, "strict serializability", 20;
    a_split_that_drops_intents_breaks_drained: SplitDropsIntents, "drained", 10;
    a_record_that_stays_breaks_nothing_left: ForgetIsRejected, "nothing_left", 10;
    a_read_that_ignores_ages_breaks_the_constant_sum: GatewayIgnoresAges, "constant_sum", 20;
    an_install_that_ignores_versions_breaks_members_exact: InstallIgnoresVersions, "members_exact", 5;
    members_without_a_garbage_row_break_no_orphans: DeleteOrphansMembers, "no_orphans", 5;
    a_reap_that_drops_shadows_breaks_members_exact: ReapDropsShadows, "members_exact", 10;
    an_early_sweep_of_staged_rows_breaks_members_exact: SweepTakesStagedRows, "members_exact", 20;
    ranks_that_miss_writes_break_indexes_exact: RanksMissWrites, "indexes_exact", 5;
    lost_due_times_break_indexes_exact: DueTimesAreLost, "indexes_exact", 5;
    a_piece_that_is_not_rewritten_breaks_indexes_exact: PieceIsNotRewritten, "indexes_exact", 10;
    an_installed_value_with_a_garbage_row_breaks_no_orphans: InstalledValueKeepsMark, "no_orphans", 20;
    a_lock_that_passes_a_reservation_breaks_reservations_hold: LocksPassReservations, "reservations_hold", 5;
    an_ignored_renewal_breaks_reservations_hold: RenewalsAreIgnored, "reservations_hold", 5;
    a_program_that_settles_no_write_breaks_cleanup_is_final: ProgramSkipsSettling, "cleanup_is_final", 10;
    a_write_that_stays_on_a_cut_link_breaks_writes_leave_cut_link: WritesStayOnCutLinks, "writes_leave_cut_link", 5;
    an_ignored_withdrawal_breaks_withdrawn_not_committed: WithdrawalsAreIgnored, "withdrawn_not_committed", 5;
    an_ignored_slot_breaks_once_per_mark: RangeIgnoresSlot, "once_per_mark", 5;
    a_split_that_drops_windows_breaks_once_per_mark: SplitDropsWindows, "once_per_mark", 5;
    a_merge_that_drops_windows_breaks_once_per_mark: MergeDropsWindows, "once_per_mark", 5;
    a_receipt_without_its_slot_breaks_once_per_mark: ReceiptIsNotStored, "once_per_mark", 5;
    a_sweep_that_keeps_the_floor_breaks_once_per_mark: SweepKeepsFloor, "once_per_mark", 5;
    a_page_that_ends_within_a_version_breaks_feed_whole: PageEndsWithinVersion, "feed_whole", 10;
    an_ignored_floor_breaks_feed_whole: FloorIsIgnored, "feed_whole", 5;
    a_merge_that_loses_history_breaks_feed_whole: MergeLosesHistory, "feed_whole", 10;
    an_expiry_that_is_not_recorded_breaks_feed_whole: ExpiryIsNotRecorded, "feed_whole", 5;
    a_history_that_is_trimmed_early_breaks_feed_whole: HistoryIsTrimmedEarly, "feed_whole", 5;
    a_history_that_outlives_its_feed_breaks_no_history_left: HistoryOutlivesFeed, "no_history_left", 5;
    a_cut_that_holds_no_answers_breaks_backup_whole: CutHoldsNoAnswers, "backup_whole", 10;
    a_cut_without_its_confirmation_breaks_backup_whole: CutSkipsConfirmation, "backup_whole", 20;
    a_cut_without_its_pending_changes_breaks_backup_whole: CutDropsPending, "backup_whole", 5;
    a_chain_that_passes_its_cut_breaks_backup_whole: ChainPassesItsCut, "backup_whole", 5;
    a_fence_that_is_removed_early_breaks_fence_holds: LoadRemovesFence, "fence_holds", 5;
    a_mirror_that_applies_a_delayed_step_breaks_fence_holds: MirrorIgnoresSteps, "fence_holds", 5;
    a_piece_that_is_staged_after_a_sweep_breaks_import_whole: StageRestartsAfterSweep, "import_whole", 5;
    refusing_a_repeated_adoption_breaks_import_whole: AdoptionIgnoresPromise, "import_whole", 5;
    a_flush_that_keeps_its_rows_breaks_flush_whole: FlushKeepsRows, "flush_whole", 5;
    a_lease_that_outlasts_a_transfer_breaks_linearizability: LeaseOutlastsTransfer, "linearizability", 5;
    a_lease_that_outlasts_a_committed_split_breaks_linearizability: LeaseOutlastsSplit, "linearizability", 20;
    a_leased_read_of_a_frozen_range_breaks_linearizability: LeasedReadIgnoresFreeze, "linearizability", 20;
    a_leased_read_of_a_locked_key_breaks_serializability: LeasedReadIgnoresLocks, "strict serializability", 5;
    a_leased_read_during_a_cut_breaks_backup_whole: LeasedReadIgnoresCut, "backup_whole", 10;
    a_leased_read_of_half_an_entry_breaks_serializability: LeasedReadSeesHalfAnEntry, "strict serializability", 5;
    a_read_that_ignores_the_sequence_number_breaks_serializability: LeasedReadIgnoresSequence, "strict serializability", 5;
    a_confirmation_from_another_term_breaks_linearizability: ConfirmationIgnoresTerm, "linearizability", 5;
    a_grant_right_after_a_restart_breaks_a_lease: NodeGrantsRightAfterStart, "a majority has granted", 20;
    node_grants_during_a_transfer_break_a_lease: NodeGrantsKeptInTransfer, "a majority has granted", 10;
    a_grant_that_returns_after_a_one_way_cut_breaks_a_lease: ExpiredNodeGrantRevives, "a majority has granted", 20;
    a_grant_without_a_margin_for_drift_breaks_a_lease: NodeGrantIgnoresDrift, "a majority has granted", 10;
    node_heartbeats_beside_a_hung_worker_keep_its_leaders: NodeIgnoresHungWorker, "a hung leader is replaced", 10;
    a_resting_leader_that_ignores_its_disk_stays: RestingLeaderIgnoresDisk, "a hung leader is replaced", 10;
    a_leader_that_wakes_for_a_late_write_sends_heartbeats: LateWriteWakesLeader, "slow disks wake no group", 10;
    a_follower_that_keeps_its_backlog_breaks_liveness: RestingFollowerKeepsBacklog, "does not catch up", 10;
    a_new_grant_that_renews_an_old_lease_after_a_pause_breaks_it: NodeGrantIdIgnored, "a majority has granted", 10;
    a_silent_former_leader_leaves_its_followers_at_rest: HungReplicaWakesNobody, "a hung leader is replaced", 10;
    a_node_that_rejects_newcomers_leaves_a_majority_without_a_leader: ReturningNodeRefusesNewcomers, "a connected majority has a leader", 5;
}

macro_rules! history_finds {
    ($($name:ident: $bug:ident, $seeds:literal;)*) => {
        $(
            #[test]
            fn $name() {
                finds_alone(Bug::$bug, "strict serializability", $seeds);
            }
        )*
    };
}

history_finds! {
    the_history_alone_shows_a_lock_that_returns_old_rows: LockReturnsOldRows, 10;
    the_history_alone_shows_a_resolve_without_changes: ResolveDropsChanges, 10;
    the_history_alone_shows_an_abort_that_ignores_the_record: AbortIgnoresRecord, 20;
    the_history_alone_shows_a_commit_after_an_abort: CommitIgnoresAbort, 10;
    the_history_alone_shows_a_lock_that_ignores_the_kept_answer: LockIgnoresKeptAnswer, 10;
    the_history_alone_shows_a_record_without_its_participants: RecordOmitsParticipants, 20;
    the_history_alone_shows_a_write_of_a_locked_key: WritesIgnoreLocks, 10;
    the_history_alone_shows_a_split_that_drops_intents: SplitDropsIntents, 20;
    the_history_alone_shows_an_ignored_slot: RangeIgnoresSlot, 5;
    the_history_alone_shows_a_split_that_drops_windows: SplitDropsWindows, 5;
    the_history_alone_shows_a_merge_that_drops_windows: MergeDropsWindows, 5;
    the_history_alone_shows_a_sweep_that_keeps_the_floor: SweepKeepsFloor, 5;
}
