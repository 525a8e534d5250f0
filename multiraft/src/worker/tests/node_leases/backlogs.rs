//! Tests that quiescent followers apply their entries in bulk, and that their backlogs end when they must.

use super::*;
use crate::limits::{BACKLOG_BYTES_PER_GROUP_MAX, BACKLOG_BYTES_PER_WORKER_MAX, BACKLOG_TIME};

impl Trio {
    /// Creates a cluster with node leases whose state machines allow backlogs if `defers` is set.
    fn with_backlogs(groups: u64, defers: bool) -> Trio {
        let mut trio = Trio::with_node_leases(groups, 0..3);
        for node in &mut trio.nodes {
            node.worker.machine.cache.defers = defers;
            node.worker.machine.cache.prepared.clear();
        }
        trio
    }

    fn has_backlog(&self, group: GroupId) -> bool {
        let status = self.status(1, group);
        status.applied < status.commit
    }

    /// Writes `command`, and then another entry whose append reports the first one's commit.
    fn commit_everywhere(&mut self, groups: u64, command: &Bytes) {
        (1..=groups).for_each(|group| _ = self.propose(0, GroupId(group), command.clone()));
        self.settle();
        self.write_to_all(groups);
    }
}

#[test]
fn followers_apply_several_puts_in_one_batch() {
    let [without, with] = [false, true].map(|defers| {
        let mut trio = Trio::with_backlogs(10, defers);
        for step in 0..300 {
            trio.propose(0, GroupId(1 + step % 10), Tally::add(1));
            trio.pass(STEP);
        }
        trio.pass(SECOND);
        assert!((1..=10).all(|group| trio.is_applied_everywhere(GroupId(group))));
        let batches = trio
            .nodes
            .iter()
            .map(|node| node.worker.machine.cache.prepared.len());
        batches.sum::<usize>() as f64 / 300.0
    });
    assert!(with <= 1.8 && without >= 2.8, "{with} batches against {without}");
}

#[test]
fn a_commit_report_causes_no_visit_until_the_backlog_is_due() {
    let mut trio = Trio::with_backlogs(1, true);
    trio.write_to_all(1);
    let touched = trio.counters(1).touched;
    trio.pass(25 * STEP);
    assert!(trio.has_backlog(GROUP));
    assert_eq!(trio.counters(1).touched, touched);
    trio.pass(BACKLOG_TIME + trio.options.replica.heartbeat_interval);
    assert!(trio.is_applied_everywhere(GROUP));
}

#[test]
fn a_backlog_ends_when_the_applied_state_is_needed() {
    let needs: [fn(&mut Trio); 6] = [
        |trio| _ = trio.read(1, GROUP, b""),
        |trio| trio.nodes[1].sender.push(Event::Control(Control::Stop)),
        |trio| assert!(trio.nodes[1].worker.end_backlog(GROUP)),
        |trio| {
            let ticket = trio.ticket();
            let request = Control::Checkpoint { group: GROUP, ticket };
            trio.nodes[1].sender.push(Event::Control(request));
        },
        |trio| {
            let order = Control::Transfer {
                group: GROUP,
                target: ReplicaId(12),
                ticket: trio.ticket(),
            };
            trio.nodes[0].sender.push(Event::Control(order));
        },
        |trio| {
            trio.nodes[1].worker.machine.cache.defers = false;
            trio.propose(0, GROUP, Tally::add(1));
        },
    ];
    for (number, need) in needs.into_iter().enumerate() {
        let mut trio = Trio::with_backlogs(1, true);
        trio.commit_everywhere(1, &Tally::add(1));
        assert!(trio.has_backlog(GROUP));
        need(&mut trio);
        trio.turn(0);
        trio.deliver(0);
        trio.turn(1);
        assert!(!trio.has_backlog(GROUP), "case {number}");
    }
}

#[test]
fn the_backlogs_of_a_group_and_of_a_worker_are_limited_in_bytes() {
    let mut trio = Trio::with_backlogs(1, true);
    trio.commit_everywhere(1, &Bytes::from(vec![0; BACKLOG_BYTES_PER_GROUP_MAX]));
    assert!(!trio.has_backlog(GROUP));

    let bytes = BACKLOG_BYTES_PER_GROUP_MAX / 2;
    let fitting = BACKLOG_BYTES_PER_WORKER_MAX / bytes;
    let groups = fitting as u64 + 10;
    let mut trio = Trio::with_backlogs(groups, true);
    trio.commit_everywhere(groups, &Bytes::from(vec![0; bytes]));
    let deferring = (1..=groups)
        .filter(|group| trio.has_backlog(GroupId(*group)))
        .count();
    assert!((fitting / 2..=fitting).contains(&deferring), "{deferring} groups");
}

#[test]
fn backlogs_do_not_delay_a_failover() {
    const GROUPS: u64 = 50;
    let [without, with] = [false, true].map(|defers| {
        let mut trio = Trio::with_backlogs(GROUPS, defers);
        trio.commit_everywhere(GROUPS, &Tally::add(1));
        assert_eq!(trio.has_backlog(GROUP), defers);
        trio.cut_off.push(0);
        let serves = |status: Status| status.role == RoleKind::Leader && status.applied == status.last.index;
        let has_failed_over = |_: &u32| {
            trio.pass(STEP);
            (1..=GROUPS).all(|group| (1..NODES).any(|node| serves(trio.status(node, GroupId(group)))))
        };
        STEP * (1..1000)
            .find(has_failed_over)
            .expect("every group elects a leader")
    });
    assert!(with <= without + 10 * STEP, "{with:?} against {without:?}");
}
