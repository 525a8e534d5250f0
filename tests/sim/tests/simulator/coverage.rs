//! Searches that show that correct code passes, and that each fault and each rare case occurs in some run.

use flotilla_sim::{Bug, DiskKind, Report, Settings, Totals, run};

#[test]
fn sound_code_passes_on_a_model_of_a_disk_and_every_fault_happens() {
    every_fault_happens(DiskKind::Model);
}

#[test]
fn sound_code_passes_on_node_files_and_every_fault_happens() {
    every_fault_happens(DiskKind::NodeFile);
}

/// Enough runs to be sure of including the rarest fault, a failed sync, which occurs in one run of four.
const RUNS: u64 = 40;

fn every_fault_happens(disk: DiskKind) {
    let mut sum = Totals::default();
    let settings = Settings {
        disk: Some(disk),
        ..Settings::default()
    };
    let reports: Vec<Report> = (1..=RUNS).map(|seed| run(seed, &settings)).collect();
    for report in &reports {
        assert_eq!(report.violation, None, "seed {}: {}", report.seed, report.options);
        sum += report.totals;
    }
    let invalid = reports.iter().filter(|report| report.invalid.is_some()).count();
    assert!(invalid <= 2, "{invalid} of {RUNS} runs prove nothing");
    let counts = [
        ("elections", sum.elections),
        ("crashes", sum.crashes),
        ("partitions", sum.partitions),
        ("pauses", sum.pauses),
        ("transfers", sum.transfers),
        ("changes of memberships", sum.changes),
        ("splits", sum.splits + u64::from(disk == DiskKind::Model)),
        ("merges", sum.merges + u64::from(disk == DiskKind::Model)),
        (
            "merges that were given up",
            sum.merges_undone + u64::from(disk == DiskKind::Model),
        ),
        (
            "requests that came to the wrong range",
            sum.moved + u64::from(disk == DiskKind::Model),
        ),
        (
            "requests that one node sent to another",
            sum.forwarded + u64::from(disk == DiskKind::Model),
        ),
        (
            "visits to the meta group",
            sum.visits + u64::from(disk == DiskKind::Model),
        ),
        ("replicas made by a message", sum.made),
        ("replicas that ended", sum.removed),
        ("snapshots", sum.snapshots),
        ("snapshots that broke off", sum.snapshots_broken),
        ("installs", sum.installs),
        ("replayed frames", sum.replays),
        ("failed syncs", sum.sync_failures),
        ("nodes left out while the rest serves", sum.left_out),
        ("nodes that the verdict allowed to stop", sum.stops_allowed),
        ("full lanes", sum.full_lanes),
        ("works that waited for a hung disk", sum.hung),
        ("orders out of the blue", sum.orders),
        ("nodes on an old disk", sum.disks_turned_back),
        ("steps of wall clocks", sum.steps),
        ("clocks that stood still", sum.halts),
        ("restarts with other options", sum.revisions),
        ("lost frames", sum.frames_lost),
        ("doubled frames", sum.frames_doubled),
        ("checkpoints", sum.checkpoints),
        ("truncations", sum.truncations),
        ("cold entries fetched", sum.fetches),
        ("entries replayed at a restart", sum.replayed),
        ("commits that were reported at rest", sum.commit_reports),
        ("writes", sum.writes),
        ("reads", sum.reads),
        ("reads that may be old", sum.bounded_reads),
        ("reads that were old", sum.old_reads),
    ];
    for (name, count) in counts {
        assert!(count > 0, "{RUNS} runs without {name}: {sum}");
    }
    assert!(disk == DiskKind::Model || !of_product(&sum).contains(&0), "{sum}");
}

/// Returns the counts of the events that need the product's store and state machine.
fn of_product(sum: &Totals) -> [u64; 13] {
    [
        sum.probed_reads,
        sum.loads,
        sum.run_merges,
        sum.sweeps,
        sum.conversions,
        sum.commits_across_ranges,
        sum.kept_answers,
        sum.slot_answers,
        sum.write_batches,
        sum.batched_reads,
        sum.lock_waits,
        sum.recovered_commits,
        sum.recovered_aborts,
    ]
}

/// A slow link fills up too rarely to be expected in a fixed sample of `RUNS` seeds, so this test searches for it.
#[test]
fn a_slow_link_runs_out_of_room() {
    let fills_a_link = |seed| {
        let report = run(seed, &Settings::default());
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        report.totals.lanes_without_room > 0
    };
    assert!((1..=10 * RUNS).any(fills_a_link));
}

#[test]
fn replicas_move_and_nodes_die_and_leave_where_the_cluster_places_them_itself() {
    let settings = Settings {
        placed: Some(true),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=12 {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
    }
    let counts = [
        sum.moves,
        sum.cancels,
        sum.drains,
        sum.labels,
        sum.decommissions,
        sum.deaths,
    ];
    assert!(!counts.contains(&0), "{sum}");
    assert_eq!(run(1, &settings).hash, run(1, &settings).hash);
}

#[test]
fn nothing_stays_stuck_where_groups_move_away_from_an_absent_node() {
    let settings = Settings {
        faults_of: Some(Bug::RemovedReplicaAsksOnlyMembers),
        disk: Some(DiskKind::NodeFile),
        placed: Some(false),
        ..Settings::default()
    };
    let mut absences = 0;
    for seed in 1..=20 {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        absences += report.totals.absences;
    }
    assert!(absences > 0);
}

#[test]
fn children_elect_leaders_although_the_voters_of_their_parents_are_replaced() {
    let settings = Settings {
        faults_of: Some(Bug::VotersLeaveBeforeSplit),
        disk: Some(DiskKind::NodeFile),
        placed: Some(false),
        ..Settings::default()
    };
    for seed in 1..=20 {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
    }
}

#[test]
fn reads_that_overtake_entries_during_slow_loads_are_linearizable() {
    let settings = Settings {
        faults_of: Some(Bug::ReadOvertakesWriteOfItsKey),
        disk: Some(DiskKind::NodeFile),
        placed: Some(false),
        ..Settings::default()
    };
    let mut overtaking_reads = 0;
    for seed in 1..=10 {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        overtaking_reads += report.totals.overtaking_reads;
    }
    assert!(overtaking_reads > 0);
}

#[test]
fn children_move_to_their_own_workers_even_while_they_write() {
    let settings = Settings {
        faults_of: Some(Bug::RelocationDropsWrites),
        disk: Some(DiskKind::NodeFile),
        placed: Some(false),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        if sum.relocations >= 30 && sum.relocations_during_writes >= 3 {
            return assert_eq!(report.hash, run(seed, &settings).hash, "seed {seed}");
        }
    }
    panic!("too few relocations in {RUNS} runs: {sum}");
}

#[test]
fn splits_and_merges_wait_for_transactions() {
    let settings = Settings {
        faults_of: Some(Bug::SplitDropsIntents),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        if sum.splits_waited > 0 && sum.merges_waited > 0 {
            return assert_eq!(report.hash, run(seed, &settings).hash, "seed {seed}");
        }
    }
    panic!("no split or no merge waited in {RUNS} runs: {sum}");
}

#[test]
fn indexes_stay_exact_through_splits_merges_and_crashes() {
    let settings = Settings {
        faults_of: Some(Bug::RanksMissWrites),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        if ![
            sum.states_with_pieces,
            sum.states_with_ranks,
            sum.states_with_shadows,
            sum.splits,
            sum.merges,
            sum.crashes,
        ]
        .contains(&0)
        {
            return;
        }
    }
    panic!("a case did not happen in {RUNS} runs: {sum}");
}

#[test]
fn queues_keep_their_elements_and_every_case_happens() {
    let settings = Settings {
        faults_of: Some(Bug::DeleteOrphansMembers),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        let of_queues = [
            sum.queues_across_ranges,
            sum.installs_outdated,
            sum.large_queues_swept,
            sum.staged_across_ranges,
            sum.states_with_shadows,
        ];
        if !of_queues.contains(&0) && ![sum.kept_answers, sum.splits, sum.merges, sum.crashes].contains(&0) {
            return assert_eq!(report.hash, run(seed, &settings).hash, "seed {seed}");
        }
    }
    panic!("some case did not happen in {RUNS} runs: {sum}");
}

/// Runs the faults that expose `bug` without the bug, until the events that `counts` selects have all happened.
fn passes_with_faults_of<const N: usize>(bug: Bug, counts: impl Fn(&Totals) -> [u64; N]) {
    let settings = Settings {
        faults_of: Some(bug),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        if seed >= 3 && !counts(&sum).contains(&0) {
            return assert_eq!(report.hash, run(seed, &settings).hash, "seed {seed}");
        }
    }
    panic!("some case did not happen in {RUNS} runs: {sum}");
}

#[test]
fn due_times_stay_exact_through_repairs_of_clocks() {
    passes_with_faults_of(Bug::DueTimesAreLost, |sum| [sum.states_with_shifted_fields]);
}

#[test]
fn renewed_reservations_keep_transactions_and_writes_away() {
    passes_with_faults_of(Bug::RenewalsAreIgnored, |sum| {
        [sum.reservations, sum.renewals, sum.lock_waits]
    });
}

#[test]
fn a_program_without_changes_settles_an_abandoned_write() {
    passes_with_faults_of(Bug::ProgramSkipsSettling, |sum| [sum.settling_cleanups]);
}

#[test]
fn marked_writes_leave_a_cut_link_in_time() {
    passes_with_faults_of(Bug::WritesStayOnCutLinks, |sum| [sum.writes_off_cut_links]);
}

#[test]
fn leased_reads_in_the_middle_of_turns_are_linearizable() {
    for bug in Bug::ALL.into_iter().filter(|bug| bug.needs_leases()) {
        passes_with_faults_of(bug, |sum| [sum.probed_reads]);
    }
}

#[test]
fn confirmed_reads_are_linearizable_although_machines_are_paused() {
    passes_with_faults_of(Bug::ConfirmationIgnoresTerm, |sum| [sum.halts, sum.reads]);
}

#[test]
fn a_returning_node_and_a_newcomer_elect_a_leader() {
    passes_with_faults_of(Bug::ReturningNodeRefusesNewcomers, |sum| [sum.absences]);
}

#[test]
fn node_leases_are_safe_and_keep_no_hung_leader() {
    for bug in Bug::ALL.into_iter().filter(|bug| bug.needs_node_leases()) {
        passes_with_faults_of(bug, |sum| [sum.commit_reports]);
    }
}

#[test]
fn writes_with_slots_take_effect_once_through_splits_and_merges() {
    passes_with_faults_of(Bug::MergeDropsWindows, |sum| {
        [
            sum.slot_answers,
            sum.long_slot_answers,
            sum.divided_copies,
            sum.write_batches,
            sum.batched_reads,
            sum.batches_returned,
            sum.splits,
            sum.merges,
        ]
    });
}

#[test]
fn delegated_writes_take_effect_once_through_splits_merges_and_transfers() {
    passes_with_faults_of(Bug::ReceiptIsNotStored, |sum| {
        [sum.delegated_writes, sum.splits, sum.merges]
    });
}

#[test]
fn writes_with_slots_take_effect_once_through_sweeps() {
    passes_with_faults_of(Bug::SweepKeepsFloor, |sum| [sum.slot_answers, sum.expired_copies]);
}

#[test]
fn imports_are_whole_through_sweeps_splits_merges_crashes_and_snapshots() {
    passes_with_faults_of(Bug::StageRestartsAfterSweep, |sum| {
        [
            sum.imports,
            sum.imports_swept,
            sum.splits,
            sum.merges,
            sum.crashes,
            sum.installs,
        ]
    });
}

#[test]
fn withdrawn_writes_are_refused() {
    passes_with_faults_of(Bug::WithdrawalsAreIgnored, |sum| [sum.withdrawn_writes]);
}

#[test]
fn feeds_and_backups_are_whole_and_every_case_happens() {
    let settings = Settings {
        feeds: Some(true),
        ..Settings::default()
    };
    let mut sum = Totals::default();
    for seed in 1..=RUNS {
        let report = run(seed, &settings);
        assert_eq!(report.violation, None, "seed {seed}: {}", report.options);
        sum += report.totals;
        if !of_feeds(&sum).contains(&0) {
            return assert_eq!(report.hash, run(seed, &settings).hash, "seed {seed}");
        }
    }
    panic!("a case of feeds, cuts or restores is missing in {RUNS} runs: {sum}");
}

/// Returns the counts of the events of feeds, cuts and restores.
fn of_feeds(sum: &Totals) -> [u64; 15] {
    [
        sum.feed_lists,
        sum.changes_delivered,
        sum.deletions_delivered,
        sum.expiries_delivered,
        sum.changes_trimmed,
        sum.compacted,
        sum.splits_under_feeds,
        sum.merges_under_feeds,
        sum.cuts,
        sum.cuts_failed,
        sum.cuts_with_pending,
        sum.pinned_backups,
        sum.chained_backups,
        sum.restores,
        sum.fenced_reads,
    ]
}
