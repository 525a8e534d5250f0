//! Tests the quarantine of replicas whose state cannot be trusted (rules X1 to X3 of `worker::bars`).

use super::*;
use raft_core::MemberChange;

fn id(number: u64) -> ReplicaId {
    ReplicaId(GROUP.0 * 10 + number)
}

impl Trio {
    fn bar(&mut self, node: usize) {
        let order = Event::Control(Control::Bar(GROUP));
        self.nodes[node].sender.push(order);
    }

    fn is_here(&self, node: usize) -> bool {
        self.nodes[node].worker.status(GROUP).is_some()
    }
}

#[test]
fn x1_a_barred_leader_answers_pending_requests_and_the_group_continues() {
    let mut trio = Trio::led_by_first(1);
    let before = trio.propose(0, GROUP, Tally::add(1));
    trio.settle();
    trio.cut_off = vec![1, 2];
    let write = trio.propose(0, GROUP, Tally::add(2));
    let read = trio.read(0, GROUP, b"");
    trio.turn(0);
    trio.bar(0);
    let turn = trio.turn(0);
    assert_eq!(turn.gone, [GROUP]);
    assert_eq!(trio.outcome(before), answered(1));
    assert_eq!(trio.outcome(write), Some(Outcome::Unknown));
    assert_eq!(trio.outcome(read), refused(Refusal::NoSuchGroup));
    trio.cut_off.clear();
    let leader = trio.await_leader(1..3);
    let more = trio.propose(leader, GROUP, Tally::add(10));
    trio.settle();
    assert!(matches!(trio.outcome(more), Some(Outcome::Answered(_))));
    let messages = trio.counters(0).messages_out;
    trio.pass(Duration::from_secs(3));
    assert_eq!(trio.counters(0).messages_out, messages, "it says nothing");
    let members = trio.status(leader, GROUP).membership.nodes;
    assert!(members.contains_key(&id(1)), "it is a member all the same");
    let late = trio.read(0, GROUP, b"");
    trio.settle();
    assert_eq!(trio.outcome(late), refused(Refusal::NoSuchGroup));
}

#[test]
fn x2_a_bar_survives_a_restart_once_it_is_checkpointed() {
    let mut trio = Trio::led_by_first(1);
    trio.propose(0, GROUP, Tally::add(1));
    trio.settle();
    trio.bar(2);
    trio.turn(2);
    trio.crash(2);
    assert!(trio.is_here(2), "no checkpoint held it");
    trio.settle();
    trio.bar(2);
    trio.turn(2);
    assert!(trio.nodes[2].disk.commit_checkpoint(), "it was wanted at once");
    trio.crash(2);
    assert!(!trio.is_here(2));
    trio.pass(Duration::from_secs(3));
    assert!(!trio.is_here(2));
}

#[test]
fn x3_a_barred_replica_that_was_removed_ends_and_another_one_takes_its_place() {
    let mut trio = Trio::led_by_first(1);
    trio.propose(0, GROUP, Tally::add(7));
    trio.settle();
    trio.bar(2);
    trio.turn(2);
    assert!(trio.nodes[2].disk.commit_checkpoint());
    let remove = |change| {
        Event::Control(Control::Change {
            group: GROUP,
            changes: vec![change],
            ticket: Ticket {
                sink: Arc::<OutcomeSink>::default(),
                number: 0,
            },
        })
    };
    trio.nodes[0].sender.push(remove(MemberChange::Remove(id(3))));
    trio.pass(Duration::from_secs(6));
    assert!(
        trio.nodes[2].disk.restore().is_empty(),
        "nothing is left on its disk"
    );
    assert_eq!(trio.counters(0).removals_confirmed, 1);
    trio.nodes[0]
        .sender
        .push(remove(MemberChange::Add(id(9), NodeId(3))));
    trio.pass(Duration::from_millis(300));
    trio.grow_on();
    assert_eq!(trio.nodes[2].worker.machine().sum(GROUP), 7);
}
