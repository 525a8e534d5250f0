//! Tests entries and reads that wait for loads from the disk, and the time limit for applying.

use super::*;
use crate::limits::{APPLY_TIME_SOFT, LOAD_ROUNDS_MAX, UNAPPLIED_BYTES_MAX};

impl Trio {
    pub(super) fn set_cold(&mut self, node: usize, cold: &[Bytes]) {
        self.nodes[node].worker.machine.cache.cold = cold.to_vec();
    }

    fn loads_queued(&self, node: usize) -> u64 {
        self.nodes[node].worker.machine.cache.queued
    }

    /// Returns the number of entries in each batch that was prepared since the last call.
    fn take_prepared(&mut self, node: usize) -> Vec<usize> {
        std::mem::take(&mut self.nodes[node].worker.machine.cache.prepared)
    }

    /// Commits `count` commands that each add 1, all proposed in one turn of the first node.
    fn commit_ones(&mut self, count: usize) {
        for _ in 0..count {
            self.propose(0, GROUP, Tally::add(1));
        }
        self.settle();
    }

    fn sum(&self, node: usize) -> u64 {
        self.nodes[node].worker.machine.sum(GROUP)
    }

    /// Completes the queued disk loads of `node`, and wakes its worker.
    fn wake_after_loads(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.worker.machine.cache.loaded = node.worker.machine.cache.queued;
        let wake = Completion::Checkpointed { rows: Vec::new() };
        node.sender.push(Event::Storage(wake));
    }

    /// Completes the queued disk loads of `node`, and lets the cluster settle.
    pub(super) fn end_loads(&mut self, node: usize) {
        self.wake_after_loads(node);
        self.settle();
    }
}

#[test]
fn a_cold_entry_holds_up_only_its_own_group_and_the_worker_sleeps() {
    let mut trio = Trio::led_by_first(2);
    trio.set_cold(0, &[Tally::add(1)]);
    let cold = trio.propose(0, GROUP, Tally::add(1));
    let hot = trio.propose(0, GroupId(2), Tally::add(2));
    trio.settle();
    let read = trio.read(0, GROUP, b"");
    trio.pass(Duration::from_secs(2));
    assert_eq!(
        [cold, read, hot].map(|ticket| trio.outcome(ticket)),
        [None, None, answered(2)]
    );
    assert_eq!(trio.loads_queued(0), 1);
    assert_eq!(trio.status(0, GROUP).role, RoleKind::Leader);
    trio.set_cold(0, &[]);
    trio.end_loads(0);
    assert_eq!(
        [cold, read].map(|ticket| trio.outcome(ticket)),
        [answered(1), answered(1)]
    );
}

#[test]
fn a_held_group_keeps_its_leader_and_delays_no_other_group() {
    let mut trio = Trio::led_by_first(2);
    let term = trio.status(0, GROUP).hard_state.term;
    trio.nodes[0].worker.machine.cache.long = vec![Tally::add(2)];
    let [before, long, after] = [1, 2, 4].map(|number| trio.propose(0, GROUP, Tally::add(number)));
    trio.settle();
    let read = trio.read(0, GROUP, b"");
    let other = trio.propose(0, GroupId(2), Tally::add(8));
    trio.pass(Duration::from_secs(4));
    assert_eq!(
        [before, long, after, read, other].map(|ticket| trio.outcome(ticket)),
        [answered(1), None, None, None, answered(8)]
    );
    trio.nodes[0].worker.machine.cache.long.clear();
    trio.end_loads(0);
    assert_eq!(trio.sum(0), 1, "only the machine resumes the group");
    trio.nodes[0].worker.machine.cache.resumed = vec![GroupId(99), GROUP];
    trio.end_loads(0);
    assert_eq!(
        [long, after, read].map(|ticket| trio.outcome(ticket)),
        [answered(3), answered(7), answered(7)]
    );
    assert_eq!(trio.status(0, GROUP).hard_state.term, term);
}

#[test]
fn only_the_entries_from_the_first_cache_miss_on_are_prepared() {
    let mut trio = Trio::led_by_first(1);
    trio.nodes[0].worker.machine.cache.applies_cached = true;
    trio.take_prepared(0);
    trio.set_cold(0, &[Tally::add(2)]);
    let tickets = [1, 2, 4].map(|number| trio.propose(0, GROUP, Tally::add(number)));
    trio.settle();
    assert_eq!(trio.outcome(tickets[0]), answered(1));
    assert_eq!((trio.sum(0), trio.take_prepared(0)), (1, vec![2]));
    trio.set_cold(0, &[]);
    trio.end_loads(0);
    assert_eq!(trio.outcome(tickets[1]), answered(3));
    assert_eq!(trio.outcome(tickets[2]), answered(7));
    assert!(trio.take_prepared(0).is_empty());
}

#[test]
fn newer_cold_entries_are_prefetched_and_do_not_delay_a_batch_that_is_loaded() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1), Tally::add(2)]);
    let first = trio.propose(0, GROUP, Tally::add(1));
    trio.settle();
    let second = trio.propose(0, GROUP, Tally::add(2));
    trio.turn(0);
    assert_eq!(
        trio.loads_queued(0),
        2,
        "the load starts before the entry is committed"
    );
    trio.settle();
    trio.set_cold(0, &[Tally::add(2)]);
    trio.end_loads(0);
    assert_eq!(
        [first, second].map(|ticket| trio.outcome(ticket)),
        [answered(1), None]
    );
    trio.set_cold(0, &[]);
    trio.end_loads(0);
    assert_eq!(trio.outcome(second), answered(3));
}

#[test]
fn entries_and_reads_that_keep_missing_block_in_the_end() {
    let mut trio = Trio::led_by_first(2);
    trio.set_cold(0, &[Tally::add(1), "cold".into()]);
    let tickets = [
        trio.propose(0, GROUP, Tally::add(1)),
        trio.read(0, GroupId(2), b"cold"),
    ];
    trio.settle();
    for _ in 0..LOAD_ROUNDS_MAX {
        assert_eq!(tickets.map(|ticket| trio.outcome(ticket)), [None, None]);
        trio.end_loads(0);
    }
    assert_eq!(
        tickets.map(|ticket| trio.outcome(ticket)),
        [answered(1), answered(0)]
    );
}

#[test]
fn a_cold_read_delays_no_other_request_and_is_refused_when_the_worker_stops() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &["cold".into(), "colder".into()]);
    let [cold, colder, hot] = [&b"cold"[..], b"colder", b""].map(|query| trio.read(0, GROUP, query));
    trio.settle();
    let write = trio.propose(0, GROUP, Tally::add(1));
    trio.pass(Duration::from_millis(300));
    assert_eq!(
        [cold, hot, write].map(|ticket| trio.outcome(ticket)),
        [None, answered(0), answered(1)]
    );
    assert_eq!(trio.loads_queued(0), 2);
    trio.set_cold(0, &["colder".into()]);
    trio.end_loads(0);
    assert_eq!(
        [cold, colder].map(|ticket| trio.outcome(ticket)),
        [answered(1), None]
    );
    trio.nodes[0].sender.push(Event::Control(Control::Stop));
    trio.turn(0);
    assert_eq!(trio.outcome(colder), refused(Refusal::Stopping));
    assert_eq!(trio.nodes[0].worker.waiting(), 0);
}

#[test]
fn a_slow_load_delays_only_the_read_that_needs_it() {
    let mut trio = Trio::led_by_first(2);
    trio.set_cold(0, &["slow".into(), "fast".into(), Tally::add(1)]);
    let [slow, fast] = [b"slow", b"fast"].map(|query| trio.read(0, GROUP, query));
    trio.settle();
    let write = trio.propose(0, GroupId(2), Tally::add(1));
    trio.settle();
    assert_eq!(
        [slow, fast, write].map(|ticket| trio.outcome(ticket)),
        [None, None, None]
    );
    trio.set_cold(0, &[]);
    let later = (2..=trio.loads_queued(0)).map(crate::LoadId).collect();
    trio.nodes[0].worker.machine.cache.ahead = later;
    let wake = Completion::Checkpointed { rows: Vec::new() };
    trio.nodes[0].sender.push(Event::Storage(wake));
    trio.settle();
    assert_eq!(
        [slow, fast, write].map(|ticket| trio.outcome(ticket)),
        [None, answered(0), answered(1)]
    );
    trio.end_loads(0);
    assert_eq!(trio.outcome(slow), answered(0));
}

#[test]
fn a_load_that_ends_within_its_turn_needs_no_wake_up() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &["cold".into()]);
    trio.nodes[0].worker.machine.cache.loaded = u64::MAX;
    let read = trio.read(0, GROUP, b"cold");
    trio.settle();
    assert_eq!(trio.outcome(read), answered(0));
}

#[test]
fn a_follower_with_a_slow_disk_bounds_its_backlog_and_catches_up() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(2, &[Tally::add(1)]);
    trio.propose(0, GROUP, Tally::add(1));
    trio.pass(Duration::from_millis(200));
    for _ in 0..(UNAPPLIED_BYTES_MAX >> 20) + 4 {
        trio.propose(0, GROUP, vec![0; 1 << 20].into());
        trio.settle();
    }
    let last = trio.status(0, GROUP).last;
    assert!(trio.status(2, GROUP).last < last);
    trio.set_cold(2, &[]);
    trio.end_loads(2);
    trio.pass(Duration::from_secs(3));
    assert_eq!(trio.status(2, GROUP).applied, last.index);
}

#[test]
fn groups_that_a_turn_has_no_time_for_go_first_in_the_next() {
    let mut trio = Trio::led_by_first(3);
    let tickets = [1, 2, 3].map(|group| trio.propose(0, GroupId(group), Tally::add(1)));
    trio.turn(0);
    trio.nodes[0].disk.sync();
    trio.deliver(0);
    trio.turn(1);
    trio.nodes[1].disk.sync();
    let later = trio.propose(0, GROUP, Tally::add(1));
    trio.turn(0);
    trio.nodes[0].disk.sync();
    trio.deliver(0);
    trio.deliver(1);
    trio.turn(1);
    trio.nodes[1].disk.sync();
    trio.clock
        .step
        .set(u64::try_from(APPLY_TIME_SOFT.as_nanos()).unwrap());
    trio.turn(0);
    assert_eq!(
        tickets.map(|ticket| trio.outcome(ticket)),
        [answered(1), None, None]
    );
    trio.deliver(1);
    for ticket in [tickets[1], tickets[2], later] {
        assert_eq!((trio.outcome(ticket), trio.outcome(later)), (None, None));
        trio.turn(0);
        assert!(trio.outcome(ticket).is_some());
    }
}

#[test]
fn a_small_batch_that_the_machine_divides_has_a_time_limit() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1)]);
    trio.commit_ones(8);
    trio.set_cold(0, &[]);
    trio.nodes[0].worker.machine.cache.applicable_max = Some(1);
    trio.wake_after_loads(0);
    let step = u64::try_from(APPLY_TIME_SOFT.as_nanos()).unwrap();
    trio.clock.step.set(step);
    trio.turn(0);
    assert!((1..=2).contains(&trio.sum(0)), "{}", trio.sum(0));
    trio.clock.step.set(0);
    trio.turn(0);
    assert_eq!(trio.sum(0), 8);
}

#[test]
fn leaders_and_current_followers_do_not_wait_for_the_followers_that_catch_up() {
    for (leads, restarts) in [(true, true), (false, true), (true, false), (false, false)] {
        // Node 1 misses a write to groups 1 to 3, and also to group 4 if it is going to lead that group.
        let mut trio = Trio::led_by_first(4);
        let urgent = GroupId(4);
        trio.cut_off.push(1);
        for group in 1..=3 + u64::from(leads) {
            trio.propose(0, GroupId(group), Tally::add(1));
        }
        trio.pass(Duration::from_millis(200));
        if restarts {
            trio.crash(1);
        }
        trio.set_cold(1, &[Tally::add(1)]);
        trio.cut_off.clear();
        trio.pass(Duration::from_secs(2));
        if leads {
            let group = urgent;
            let target = birth(urgent, 1).replica;
            let ticket = trio.ticket();
            let order = Control::Transfer {
                group,
                target,
                ticket,
            };
            trio.nodes[0].sender.push(Event::Control(order));
        } else {
            trio.propose(0, urgent, Tally::add(1));
        }
        trio.pass(Duration::from_millis(200));
        assert_eq!(trio.status(1, urgent).role == RoleKind::Leader, leads);

        // All four groups become ready at once, and each takes the time of a whole turn.
        trio.set_cold(1, &[]);
        trio.wake_after_loads(1);
        let step = u64::try_from(APPLY_TIME_SOFT.as_nanos()).unwrap();
        trio.clock.step.set(step);
        for sums in [[1, 0, 0, 1], [1, 1, 0, 1], [1, 1, 1, 1]] {
            trio.turn(1);
            let machine = &trio.nodes[1].worker.machine;
            assert_eq!([1, 2, 3, 4].map(|group| machine.sum(GroupId(group))), sums);
        }
    }
}

#[test]
fn a_batch_that_keeps_missing_is_applied_whole_in_short_turns_and_later_ones_are_smaller() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1)]);
    trio.commit_ones(2000);
    (1..LOAD_ROUNDS_MAX).for_each(|_| trio.end_loads(0));
    assert_eq!(trio.sum(0), 0);
    trio.wake_after_loads(0);
    trio.clock
        .step
        .set(u64::try_from(APPLY_TIME_SOFT.as_nanos()).unwrap());
    for sum in 1..=3 {
        trio.turn(0);
        assert_eq!(trio.sum(0), sum, "each entry takes the time of a whole turn");
    }
    trio.clock.step.set(0);
    trio.settle();
    for sum in [512, 512 + 128, 512 + 128 + 32, 512 + 128 + 2 * 32] {
        assert_eq!(trio.sum(0), sum);
        (0..LOAD_ROUNDS_MAX).for_each(|_| trio.end_loads(0));
    }
    trio.set_cold(0, &[]);
    trio.take_prepared(0);
    trio.end_loads(0);
    assert_eq!(trio.take_prepared(0)[..5], [32, 64, 128, 256, 512]);
}

#[test]
fn a_backlog_is_handed_out_in_parts_and_applied_in_batches_while_there_is_time() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1)]);
    trio.commit_ones(5000);
    trio.set_cold(0, &[]);
    trio.take_prepared(0);
    trio.wake_after_loads(0);
    trio.turn(0);
    assert_eq!(trio.take_prepared(0), [512, 512]);
    trio.turn(0);
    assert_eq!(trio.sum(0), 5000, "the limit holds for one turn");

    trio.set_cold(0, &[Tally::add(1)]);
    trio.commit_ones(2000);
    trio.set_cold(0, &[]);
    trio.wake_after_loads(0);
    let step = u64::try_from(APPLY_TIME_SOFT.as_nanos()).unwrap();
    trio.clock.step.set(step);
    for sum in [5512, 6024, 6536, 7000] {
        trio.turn(0);
        assert_eq!(trio.sum(0), sum);
    }
}

#[test]
fn entries_far_beyond_the_applied_state_are_not_prefetched() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1)]);
    trio.commit_ones(12);
    trio.take_prepared(0);
    trio.commit_ones(1000);
    trio.commit_ones(1000);
    assert_eq!(trio.take_prepared(0), [500]);
}

#[test]
fn a_read_overtakes_waiting_entries_only_if_the_machine_allows_it() {
    let mut trio = Trio::led_by_first(1);
    trio.commit_ones(1);
    trio.set_cold(0, &[Tally::add(0)]);
    for _ in 0..2 {
        trio.propose(0, GROUP, Tally::add(0));
        trio.settle();
    }
    let [ahead, other] = [&b"ahead"[..], b""].map(|query| trio.read(0, GROUP, query));
    trio.settle();
    trio.commit_ones(1);
    let behind = trio.read(0, GROUP, b"ahead");
    trio.pass(Duration::from_millis(300));
    assert_eq!(
        [ahead, other, behind].map(|ticket| trio.outcome(ticket)),
        [answered(1), None, None]
    );
    let asked = &trio.nodes[0].worker.machine.cache.asked_ahead;
    assert_eq!(*asked, [2, 2, 3], "each read is tried once");
    trio.set_cold(0, &[]);
    trio.end_loads(0);
    assert_eq!(
        [other, behind].map(|ticket| trio.outcome(ticket)),
        [answered(2), answered(2)]
    );
    assert_eq!(trio.nodes[0].worker.waiting(), 0);
}

#[test]
fn a_read_tries_to_overtake_again_when_the_entry_that_held_it_is_applied() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(1), Tally::add(0)]);
    trio.commit_ones(1);
    let write = trio.propose(0, GROUP, Tally::add(0));
    trio.settle();
    let read = trio.read(0, GROUP, b"ahead");
    trio.settle();
    assert_eq!(trio.outcome(read), None);
    trio.set_cold(0, &[Tally::add(0)]);
    trio.end_loads(0);
    assert_eq!(
        [read, write].map(|ticket| trio.outcome(ticket)),
        [answered(1), None]
    );
}

#[test]
fn a_cold_read_that_may_overtake_starts_its_load_at_once() {
    let mut trio = Trio::led_by_first(1);
    trio.set_cold(0, &[Tally::add(0), "ahead".into()]);
    let write = trio.propose(0, GROUP, Tally::add(0));
    trio.settle();
    let read = trio.read(0, GROUP, b"ahead");
    trio.settle();
    assert_eq!((trio.outcome(read), trio.loads_queued(0)), (None, 2));
    trio.set_cold(0, &[Tally::add(0)]);
    trio.end_loads(0);
    assert_eq!(
        [read, write].map(|ticket| trio.outcome(ticket)),
        [answered(0), None]
    );
}

#[test]
fn long_entries_are_applied_in_shorter_batches() {
    for (kib, batches) in [(1, &[20][..]), (10, &[13, 7]), (40, &[8, 8, 4])] {
        let mut trio = Trio::led_by_first(1);
        let mut command = Tally::add(1).to_vec();
        command.resize(kib << 10, 0);
        for _ in 0..20 {
            trio.propose(0, GROUP, Bytes::from(command.clone()));
        }
        trio.take_prepared(0);
        trio.settle();
        assert_eq!(trio.take_prepared(0), batches);
    }
}
