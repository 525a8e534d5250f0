//! Tests of fences, failover and relays among five nodes, with scripted links, scripted workers and a manual
//! clock.

use super::limits::WHOLE_BYTES_MAX;
use super::*;
use crate::service::marker::{Marker, MarkerOptions, Repetition};
use flotilla_kv::program::delegation::substitute;
use flotilla_kv::{Command, Slice, StringCommand};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::merge::Merge;
use flotilla_telemetry::metrics::Identity;
use multiraft::ReplicaId;
use std::collections::{BTreeMap, BTreeSet};

const GROUP: GroupId = GroupId(2);
/// The nodes with a replica of `GROUP` and of the meta group. Nodes 1 and 5 have none.
const REPLICAS: [u64; 3] = [2, 3, 4];
const STEP: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(3);

/// A request or a response between two nodes.
enum Message {
    Request(Bytes, CallCallback),
    Response(Bytes, CallCallback),
}

/// The state that the nodes' callbacks share with the test.
#[derive(Default)]
struct Wires {
    elapsed: Duration,
    /// Messages in flight, with their sender and receiver.
    messages: Vec<((u64, u64), Message)>,
    /// The events in the workers' inboxes, with their node.
    events: Vec<(u64, Event)>,
    outcomes: BTreeMap<u64, Outcome>,
    /// Directions in which the transport reports that there is no link.
    down: BTreeSet<(u64, u64)>,
    calls: usize,
}

#[derive(Clone, Default)]
struct Handle(Arc<Mutex<Wires>>);

impl AnswerSink for Handle {
    fn answer(&self, number: u64, outcome: Outcome) {
        assert!(self.0.lock().outcomes.insert(number, outcome).is_none());
    }
}

struct Cluster {
    nodes: BTreeMap<u64, Requests>,
    wires: Handle,
    /// Directions in which messages wait until the direction is removed from this set.
    held: BTreeSet<(u64, u64)>,
    /// The node, if any, whose worker processes no events.
    stalled: Option<u64>,
    leader: u64,
    term: Term,
    log: Vec<Bytes>,
    answer: Bytes,
    submitted: u64,
}

fn start_node(id: u64, incarnation: u64, wires: &Handle) -> Requests {
    let range = |group, end| RangeDescriptor {
        group,
        start: Bytes::new(),
        end,
        generation: 1,
        replicas: BTreeMap::from(REPLICAS.map(|id| (ReplicaId(id), NodeId(id)))),
    };
    let view = View::default();
    view.learn(&[range(GroupId::META, Some(Bytes::new())), range(GROUP, None)]);
    let inbox = wires.clone();
    let links = wires.clone();
    let clock = wires.clone();
    let start = Instant::now();
    Requests::unattended(Wiring {
        node: NodeId(id),
        incarnation,
        view,
        push: Arc::new(move |_, event| inbox.0.lock().events.push((id, event))),
        call: Arc::new(move |to, request, done| {
            links.0.lock().calls += 1;
            if links.0.lock().down.contains(&(id, to.0)) {
                return done(Err(CallFailure::NoLink));
            }
            assert!(request.len() <= transport_quic::internal::limits::CALL_BYTES_MAX);
            let message = ((id, to.0), Message::Request(request, done));
            links.0.lock().messages.push(message);
        }),
        metrics: Arc::new(Metrics::new(&Identity {
            cluster: "c".into(),
            node: id,
        })),
        slow: Arc::default(),
        traces: vec![Arc::default()],
        worker_of: Arc::new(|_| 0),
        now: Arc::new(move || start + clock.0.lock().elapsed),
    })
}

impl Cluster {
    /// Returns a cluster in which node 2 leads, and has just answered a write of node 1.
    fn new() -> Cluster {
        let wires = Handle::default();
        let mut cluster = Cluster {
            nodes: (1..=5).map(|id| (id, start_node(id, 1, &wires))).collect(),
            wires,
            held: BTreeSet::new(),
            stalled: None,
            leader: 2,
            term: Term(1),
            log: Vec::new(),
            answer: Bytes::from_static(b"done"),
            submitted: 0,
        };
        cluster.write(1, "warm");
        cluster.log.clear();
        cluster
    }

    fn submit_to(&mut self, node: u64, target: Target, kind: Kind, payload: Bytes) -> u64 {
        self.submitted += 1;
        let request = Request::new(target, kind, payload, TIMEOUT);
        let sink = Arc::new(self.wires.clone());
        let number = self.submitted;
        self.nodes[&node]
            .service(Api::Resp)
            .submit(request, Ticket { sink, number });
        number
    }

    fn submit(&mut self, node: u64, kind: Kind, payload: impl Into<Bytes>) -> u64 {
        self.submit_to(node, Target::Key(Bytes::from_static(b"k")), kind, payload.into())
    }

    /// Submits a write and checks that it is answered.
    fn write(&mut self, node: u64, payload: impl Into<Bytes>) {
        let number = self.submit(node, Kind::Write, payload);
        self.expect_answer(number);
    }

    fn expect_answer(&mut self, number: u64) {
        let outcome = self.outcome(number);
        assert!(
            outcome == Outcome::Answered(self.answer.clone()),
            "request {number}"
        );
    }

    fn outcome(&mut self, number: u64) -> Outcome {
        loop {
            if let Some(outcome) = self.wires.0.lock().outcomes.remove(&number) {
                return outcome;
            }
            assert!(self.elapsed() < 100 * TIMEOUT, "request {number} never ends");
            self.step();
        }
    }

    fn elapsed(&self) -> Duration {
        self.wires.0.lock().elapsed
    }

    fn run_for(&mut self, duration: Duration) {
        let until = self.elapsed() + duration;
        while self.elapsed() < until {
            self.step();
        }
    }

    fn step(&mut self) {
        let messages = std::mem::take(&mut self.wires.0.lock().messages);
        for ((from, to), message) in messages {
            let wires = self.wires.clone();
            match message {
                message if self.held.contains(&(from, to)) => {
                    wires.0.lock().messages.push(((from, to), message))
                }
                Message::Request(request, done) => {
                    let reply = move |bytes| {
                        let response = ((to, from), Message::Response(bytes, done));
                        wires.0.lock().messages.push(response);
                    };
                    self.nodes[&to].serve(request, Box::new(reply));
                }
                Message::Response(bytes, done) if bytes.is_empty() => done(Err(CallFailure::Lost)),
                Message::Response(bytes, done) => done(Ok(bytes)),
            }
        }
        let events = std::mem::take(&mut self.wires.0.lock().events);
        for (node, event) in events {
            self.work(node, event);
        }
        self.wires.0.lock().elapsed += STEP;
        for node in self.nodes.values() {
            node.process_deadlines();
        }
    }

    fn work(&mut self, node: u64, event: Event) {
        let done = Outcome::Answered(self.answer.clone());
        match event {
            event if self.stalled == Some(node) => self.wires.0.lock().events.push((node, event)),
            Event::Read { ticket, .. } | Event::Propose { ticket, .. } if node != self.leader => {
                ticket.answer(Outcome::Refused(Refusal::NotLeader(Some(NodeId(self.leader)))));
            }
            Event::Read { ticket, .. } => ticket.answer(done),
            Event::Propose { payload, ticket, .. } if ticket.sink.may_propose(ticket.number, self.term) => {
                self.log.push(payload);
                ticket.answer(done);
            }
            Event::Propose { ticket, .. } => ticket.answer(Outcome::Refused(Refusal::Overloaded)),
            other => panic!("{other:?}"),
        }
    }

    fn elect(&mut self, leader: u64) {
        self.leader = leader;
        self.term = Term(self.term.0 + 1);
    }

    /// Holds all messages from and to `node`, as if its process had stopped.
    fn isolate(&mut self, node: u64) {
        self.held
            .extend((1..=5).flat_map(|other| [(node, other), (other, node)]));
    }

    fn take_down(&mut self, links: &[(u64, u64)]) {
        let directions = links
            .iter()
            .flat_map(|&(one, other)| [(one, other), (other, one)]);
        self.wires.0.lock().down.extend(directions);
    }

    /// Submits a write at node 1, and ends its link while the write is in flight. Returns the bytes, which can still arrive.
    fn abandon_write(&mut self) -> Bytes {
        let number = self.submit(1, Kind::Write, "first");
        let (_, Message::Request(request, done)) = self.wires.0.lock().messages.pop().unwrap() else {
            panic!("the write was not forwarded");
        };
        assert!(request.ends_with(b"first"));
        done(Err(CallFailure::Lost));
        assert_eq!(self.outcome(number), Outcome::Unknown);
        request
    }

    fn deliver_late(&mut self, request: Bytes) {
        self.nodes[&2].serve(request, Box::new(drop));
        self.run_for(10 * STEP);
    }
}

#[test]
fn a_write_from_a_lost_link_does_not_follow_a_later_write_in_the_same_term() {
    let mut cluster = Cluster::new();
    let late = cluster.abandon_write();
    cluster.write(1, "second");
    cluster.deliver_late(late);
    assert_eq!(cluster.log, ["second"]);
}

#[test]
fn a_late_write_is_rejected_when_its_leader_leads_again() {
    let mut cluster = Cluster::new();
    let late = cluster.abandon_write();
    cluster.elect(3);
    cluster.write(1, "second");
    cluster.elect(2);
    cluster.deliver_late(late);
    assert_eq!(cluster.log, ["second"]);
}

#[test]
fn a_late_write_is_rejected_after_its_range_absorbed_a_neighbour() {
    let absorb = Merge::Absorb { attempt: 1, parts: 0 }.encode();
    for proposer in [2, 5] {
        let mut cluster = Cluster::new();
        let late = cluster.abandon_write();
        cluster.write(proposer, absorb.clone());
        cluster.deliver_late(late);
        cluster.write(1, "third");
        assert_eq!(cluster.log, [absorb.clone(), "third".into()]);
    }
}

#[test]
fn a_write_of_an_earlier_process_does_not_follow_one_of_its_successor() {
    let mut cluster = Cluster::new();
    cluster.abandon_write();
    let late = cluster.abandon_write();
    let restarted = start_node(1, 2, &cluster.wires);
    cluster.nodes.insert(1, restarted);
    cluster.write(1, "second");
    cluster.deliver_late(late);
    assert_eq!(cluster.log, ["second"]);
}

#[test]
fn a_write_that_timed_out_in_an_inbox_is_not_proposed_in_a_later_term() {
    for gateway in [1, 2] {
        let mut cluster = Cluster::new();
        cluster.stalled = Some(2);
        let first = cluster.submit(gateway, Kind::Write, "first");
        assert_eq!(cluster.outcome(first), Outcome::Unknown);
        cluster.elect(3);
        let routes = cluster.nodes[&gateway].shared.view.routes();
        routes.learn_leader(GROUP, Some(NodeId(3)));
        cluster.write(gateway, "second");
        cluster.elect(2);
        cluster.stalled = None;
        cluster.run_for(10 * STEP);
        assert_eq!(cluster.log, ["second"], "through node {gateway}");
    }
}

#[test]
fn a_write_in_a_cut_link_does_not_follow_a_write_that_took_a_relay() {
    let mut cluster = Cluster::new();
    cluster.held.insert((1, 2));
    let first = cluster.submit(1, Kind::Write, "first");
    assert_eq!(cluster.outcome(first), Outcome::Unknown);
    cluster.write(1, "second");
    cluster.held.clear();
    cluster.run_for(10 * STEP);
    assert_eq!(cluster.log, ["second"]);
}

#[test]
fn a_write_that_is_overtaken_but_not_abandoned_is_repeated_and_takes_effect_once() {
    let mut cluster = Cluster::new();
    let slow = cluster.submit(1, Kind::Write, "slow");
    let delayed = cluster.wires.0.lock().messages.pop().unwrap();
    cluster.abandon_write();
    cluster.write(1, "second");
    cluster.wires.0.lock().messages.push(delayed);
    cluster.expect_answer(slow);
    assert_eq!(cluster.log, ["second", "slow"]);
}

#[test]
fn a_node_without_a_replica_finds_the_successor_of_a_silent_leader() {
    let mut cluster = Cluster::new();
    cluster.isolate(2);
    let write = cluster.submit(1, Kind::Write, "in flight");
    let read = cluster.submit(1, Kind::Read, "query");
    cluster.run_for(Duration::from_millis(400));
    let later = cluster.submit(1, Kind::Write, "later");
    cluster.run_for(Duration::from_millis(200));
    cluster.elect(4);
    let elected = cluster.elapsed();
    assert_eq!(cluster.outcome(write), Outcome::Unknown);
    cluster.expect_answer(read);
    cluster.expect_answer(later);
    assert!(cluster.elapsed() - elected < Duration::from_millis(200));
    assert_eq!(cluster.log, ["later"]);
}

#[test]
fn a_write_after_an_idle_period_survives_a_leader_that_died_unnoticed() {
    let mut cluster = Cluster::new();
    cluster.run_for(limits::IDLE_AFTER);
    cluster.isolate(2);
    cluster.elect(3);
    let began = cluster.elapsed();
    cluster.write(1, "write");
    assert!(cluster.elapsed() - began < Duration::from_millis(400));
    cluster.held.clear();
    cluster.elect(2);
    cluster.run_for(10 * STEP);
    assert_eq!(cluster.log, ["write"]);
}

#[test]
fn silence_alone_does_not_end_a_write() {
    let mut cluster = Cluster::new();
    cluster.held.insert((2, 1));
    let write = cluster.submit(1, Kind::Write, "slow");
    cluster.run_for(TIMEOUT / 2);
    cluster.held.clear();
    cluster.expect_answer(write);
    assert_eq!(cluster.log, ["slow"]);
}

#[test]
fn a_read_in_a_link_that_is_cut_in_one_direction_is_repeated_through_a_relay() {
    for direction in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::new();
        cluster.held.insert(direction);
        let read = cluster.submit(1, Kind::Read, "query");
        cluster.expect_answer(read);
        assert!(cluster.elapsed() < Duration::from_millis(1200));
    }
}

/// The ticket of a caller that can withdraw its request.
struct Withdrawable {
    wires: Handle,
    is_wanted: bool,
}

impl AnswerSink for Withdrawable {
    fn answer(&self, number: u64, outcome: Outcome) {
        self.wires.answer(number, outcome);
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        self.is_wanted
    }
}

#[test]
fn a_lost_response_is_followed_by_a_copy_with_the_same_mark_or_by_its_substitute() {
    let key = Slice(b"k");
    let put = StringCommand::Put { key, value: key }.encode();
    for (repetition, is_wanted, second) in [
        (Repetition::SameWrite, true, Some(put.clone())),
        (Repetition::SameWrite, false, None),
        (Repetition::Substitute, false, Some(substitute(b"k"))),
    ] {
        let mut cluster = Cluster::new();
        let before = cluster.nodes[&1].shared.metrics.tally().requests();
        let marker = Marker::new(cluster.nodes[&1].service(Api::Resp), MarkerOptions::default());
        let request = Request::new(Target::Key("k".into()), Kind::Write, put.clone(), TIMEOUT);
        let wires = cluster.wires.clone();
        let sink = Arc::new(Withdrawable { wires, is_wanted });
        marker.submit(Source::default(), request, repetition, Ticket { sink, number: 0 });
        cluster.step();
        let (_, Message::Response(_, done)) = cluster.wires.0.lock().messages.pop().unwrap() else {
            panic!("the leader has not responded");
        };
        // The new leader makes the second copy need a retry of its own, which a withdrawal would prevent.
        cluster.elect(3);
        done(Err(CallFailure::Lost));
        let outcome = cluster.outcome(0);
        assert_eq!(outcome == Outcome::Unknown, second.is_none());
        let counted = cluster.nodes[&1].shared.metrics.tally();
        let unknown = second.is_none().then_some(("unknown", 1));
        assert_eq!(Vec::from_iter(counted.refused()), Vec::from_iter(unknown));
        assert_eq!(counted.requests() - before, 1, "the copies count as one write");

        let Ok(Command::Windowed { mark, .. }) = Command::decode(&cluster.log[0]) else {
            panic!("the write has no slot");
        };
        let wrap = |command: Bytes| {
            let command = Slice(&command);
            Command::Windowed { mark, command }.encode()
        };
        let expected: Vec<_> = [put.clone()].into_iter().chain(second).map(wrap).collect();
        assert_eq!(cluster.log, expected);
        assert_eq!(cluster.nodes[&1].under_way(), 0);
    }
}

#[test]
fn a_marked_write_in_a_cut_link_ends_in_time_to_be_repeated_through_a_relay() {
    let mark = flotilla_kv::Mark {
        client: 1,
        number: 1,
        expires: 1,
    };
    let marked = Command::Once {
        mark,
        command: Slice(b"pop"),
    }
    .encode();
    for direction in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::new();
        cluster.held.insert(direction);
        let first = cluster.submit(1, Kind::Write, marked.clone());
        assert_eq!(cluster.outcome(first), Outcome::Unknown);
        cluster.write(1, marked.clone());
        assert!(cluster.elapsed() < Duration::from_millis(1300));
    }
}

#[test]
fn an_unknown_write_is_unsettled_until_its_range_answers_a_later_write() {
    let mut cluster = Cluster::new();
    let is_unsettled = |cluster: &Cluster| cluster.nodes[&1].shared.unsettled.contains(GROUP);
    assert!(!is_unsettled(&cluster));
    cluster.abandon_write();
    let read = cluster.submit(1, Kind::Read, "query");
    cluster.expect_answer(read);
    assert!(is_unsettled(&cluster));
    cluster.write(1, "second");
    assert!(!is_unsettled(&cluster));
}

#[test]
fn requests_reach_the_leader_through_one_or_two_relays() {
    let one_relay = [(1, 2)];
    let two_relays = [(1, 2), (1, 4), (1, 5), (3, 2), (3, 5)];
    for links in [&one_relay[..], &two_relays] {
        let mut cluster = Cluster::new();
        cluster.take_down(links);
        cluster.write(1, "data");
        for kind in [Kind::Read, Kind::Write] {
            let number = cluster.submit_to(1, Target::Group(GroupId::META), kind, "meta".into());
            cluster.expect_answer(number);
        }
        assert_eq!(cluster.log, ["data", "meta"]);
    }
}

#[test]
fn the_longest_request_and_a_long_answer_pass_a_relay() {
    let mut cluster = Cluster::new();
    cluster.take_down(&[(1, 2)]);
    cluster.write(1, "finds the relay");
    cluster.answer = vec![7; WHOLE_BYTES_MAX + 1].into();
    cluster.write(1, vec![8; FORWARDED_BYTES_MAX]);
}

#[test]
fn another_relay_replaces_one_that_fails_and_the_direct_link_replaces_both() {
    let mut cluster = Cluster::new();
    let via = |cluster: &Cluster| cluster.nodes[&1].shared.path_to(NodeId(2), GROUP).unwrap().via;
    cluster.take_down(&[(1, 2)]);
    cluster.write(1, "a");
    assert_eq!(via(&cluster), Some(NodeId(3)));
    cluster.isolate(3);
    cluster.run_for(limits::RELAY_VALID);
    cluster.write(1, "b");
    assert_eq!(via(&cluster), Some(NodeId(4)));
    cluster.wires.0.lock().down.clear();
    cluster.run_for(limits::PING_AFTER);
    cluster.write(1, "c");
    assert_eq!(via(&cluster), None);
}

#[test]
fn a_write_for_an_unreachable_leader_is_refused_and_the_search_for_relays_ends() {
    let mut cluster = Cluster::new();
    cluster.take_down(&[(1, 2), (3, 2), (4, 2), (5, 2)]);
    let write = cluster.submit(1, Kind::Write, "write");
    assert!(matches!(cluster.outcome(write), Outcome::Refused(_)));
    cluster.run_for(10 * STEP);
    let calls = cluster.wires.0.lock().calls;
    cluster.run_for(TIMEOUT);
    assert_eq!((cluster.wires.0.lock().calls, cluster.log.len()), (calls, 0));
}
