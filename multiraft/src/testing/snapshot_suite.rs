//! Checks that the state of a `StateMachine` survives snapshots and clean stops.
//!
//! These checks need more operations than a [`MachineHarness`] provides.

use super::machine_suite::{ENTRIES, GROUPS, MachineHarness, Run, Trace, machine_suite, membership, replica};
use crate::machine::StateMachine;
use crate::snapshot::{SnapshotReader, SnapshotStaging};
use crate::storage::{BatchId, GroupWrite, Install, LogBatch};
use crate::types::{GroupId, HardState, Index, ReplicaEpoch, Term};
use bytes::Bytes;
use raft_core::WriteId;
use std::sync::Arc;

/// A [`MachineHarness`] whose storage can send and receive snapshots.
pub trait SnapshotHarness: MachineHarness {
    /// Returns a reader for a snapshot of `group`, like
    /// [`RaftStorage::snapshot`](crate::RaftStorage::snapshot).
    fn snapshot(&mut self, group: GroupId) -> Box<dyn SnapshotReader>;

    /// Returns the storage's staging area for incoming snapshots.
    fn staging(&mut self) -> Arc<dyn SnapshotStaging>;

    /// Durably writes `batch`, which contains a snapshot install and the entries that follow it. The suite
    /// then calls the machine's `install`.
    fn install(&mut self, batch: LogBatch);

    /// Stops the process cleanly. The default implementation simulates a crash instead.
    fn stop(&mut self, machine: Self::Machine) {
        self.crash(machine);
    }
}

/// Runs [`machine_suite`], followed by the checks for snapshots and clean stops. Two harnesses from `make`
/// can exist at the same time.
///
/// # Panics
///
/// Panics if the state machine fails a check.
pub fn snapshot_suite<H: SnapshotHarness>(mut make: impl FnMut() -> H) {
    machine_suite(&mut make);
    let [first, second] = GROUPS.map(|group| Trace::record(&mut make(), group));
    snapshots_and_stops(&mut make, [&first, &second]);
}

pub(super) fn snapshots_and_stops<H: SnapshotHarness>(make: &mut impl FnMut() -> H, traces: [&Trace; 2]) {
    let pieces = a_snapshot_is_of_the_checkpoint(&mut make(), traces);
    an_installed_snapshot_survives_a_crash(&mut make(), traces, &pieces[0]);
    a_checkpoint_continues_from_the_installed_snapshot(&mut make(), traces, &pieces[1]);
    a_clean_stop_keeps_state_and_position_together(&mut make(), traces[0]);
}

/// The number of entries that the transferred snapshot covers.
const SENT: usize = 40;
/// The number of entries that the snapshot's receiver has applied. Its checkpoint covers `BEHIND_KEPT` of
/// them. The snapshot must replace both the applied state and the checkpointed state.
const BEHIND: usize = 15;
const BEHIND_KEPT: usize = 9;

/// Checks that a snapshot reflects the last checkpoint, and returns the pieces of each group's snapshot.
fn a_snapshot_is_of_the_checkpoint<H: SnapshotHarness>(
    harness: &mut H,
    traces: [&Trace; 2],
) -> [Vec<Bytes>; 2] {
    let mut run = Run::begin(harness, &GROUPS);
    advance(&mut run, traces, SENT, SENT + 7);
    traces.map(|trace| {
        let mut reader = run.harness.snapshot(trace.group);
        let head = reader.open().expect("a checkpoint holds the group");
        assert_eq!(
            head.snapshot,
            trace.id(SENT),
            "a snapshot is of the last checkpoint"
        );
        assert_eq!(head.membership, membership(trace.group));
        assert_eq!(head.descriptor, run.harness.descriptor(trace.group));
        // Apply more entries while the snapshot's reader is open. They must not appear in the snapshot.
        run.follow(trace, SENT + 7, SENT + 12);
        std::iter::from_fn(|| reader.next().expect("a snapshot can be read")).collect()
    })
}

fn an_installed_snapshot_survives_a_crash<H: SnapshotHarness>(
    harness: &mut H,
    traces: [&Trace; 2],
    pieces: &[Bytes],
) {
    let [trace, other] = traces;
    let mut run = receive(harness, [trace, other], pieces);
    run.follow(trace, SENT, SENT + 7);
    run.restart(&[(trace, SENT), (other, BEHIND_KEPT)]);
    run.follow(trace, SENT, ENTRIES);
}

fn a_checkpoint_continues_from_the_installed_snapshot<H: SnapshotHarness>(
    harness: &mut H,
    traces: [&Trace; 2],
    pieces: &[Bytes],
) {
    let [other, trace] = traces;
    let mut run = receive(harness, [trace, other], pieces);
    run.follow(trace, SENT, SENT + 9);
    let kept = [(other, BEHIND), (trace, SENT + 9)];
    let cut = run.freeze();
    run.keep(cut, &kept);
    run.restart(&kept);
    run.follow(trace, SENT + 9, ENTRIES);
}

/// Checks that the state and the applied index still match after a clean stop. A stop may persist more than
/// the last checkpoint, but then it must persist both.
fn a_clean_stop_keeps_state_and_position_together<H: SnapshotHarness>(harness: &mut H, trace: &Trace) {
    let mut run = Run::begin(harness, &[trace.group]);
    let mut at = 0;
    // Stop before any checkpoint, right after one, after a checkpoint followed by commands, and after one
    // followed only by a no-op.
    for (kept, applied) in [(0, 4), (8, 8), (11, 19), (29, 30), (31, 39)] {
        if kept > 0 {
            run.follow(trace, at, kept);
            let cut = run.freeze();
            run.keep(cut, &[(trace, kept)]);
        }
        if applied > kept {
            run.follow(trace, kept, applied);
        }
        let found = run.start_after("a clean stop", H::stop);
        assert!(
            matches!(found[..], [(group, at)] if group == trace.group && (kept..=applied).contains(&at)),
            "after a clean stop with {applied} entries applied and {kept} in a checkpoint, a start finds {found:?}"
        );
        at = found[0].1;
        run.reopen(trace, at);
    }
    run.follow(trace, at, ENTRIES);
}

/// Applies the first `applied` entries to both groups, and takes a checkpoint after the first `kept` of them.
fn advance<H: MachineHarness>(run: &mut Run<'_, H>, traces: [&Trace; 2], kept: usize, applied: usize) {
    traces.iter().for_each(|trace| run.follow(trace, 0, kept));
    let cut = run.freeze();
    run.keep(cut, &traces.map(|trace| (trace, kept)));
    traces.iter().for_each(|trace| run.follow(trace, kept, applied));
}

/// Starts a machine in which both groups lag behind, and installs the snapshot `pieces` in the first group.
fn receive<'h, H: SnapshotHarness>(harness: &'h mut H, traces: [&Trace; 2], pieces: &[Bytes]) -> Run<'h, H> {
    let [trace, other] = traces;
    let group = traces[0].group;
    let mut run = Run::begin_with(harness, &GROUPS, BEHIND);
    advance(&mut run, traces, BEHIND_KEPT, BEHIND);

    let mut writer = run
        .harness
        .staging()
        .stage(group)
        .expect("nothing else is staged");
    for piece in pieces {
        writer.piece(piece.clone()).expect("a piece is as it was read");
    }
    let staged = writer.finish().expect("the snapshot is whole");
    run.survived = "the staging of a snapshot";
    run.check(trace, BEHIND);

    let descriptor = run.harness.descriptor(group);
    assert!(
        run.machine()
            .splits()
            .is_none_or(|machine| machine.claim(group, &descriptor)),
        "a group's own snapshot fits"
    );
    let install = Install {
        group,
        replica: replica(group),
        epoch: ReplicaEpoch(1),
        staging: staged.hand_over(),
        snapshot: trace.id(SENT),
        membership: membership(group),
        hard_state: HardState {
            term: Term(1),
            vote: None,
        },
        descriptor: descriptor.clone(),
    };
    let rest = GroupWrite {
        group,
        replica: replica(group),
        epoch: ReplicaEpoch(1),
        write: WriteId(2),
        hard_state: None,
        entries: trace.log[SENT..].to_vec().into(),
        commit: Index(ENTRIES as u64),
    };
    run.harness.install(LogBatch {
        id: BatchId(2),
        installs: vec![install],
        writes: vec![rest],
        ..LogBatch::default()
    });
    run.machine().install(group, &descriptor, trace.id(SENT));
    run.survived = "the install of a snapshot";
    run.check(trace, SENT);
    run.check(other, BEHIND);
    run
}
