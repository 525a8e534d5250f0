//! Tests of request routing with a scripted worker and scripted links.

use super::*;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_telemetry::metrics::Identity;
use multiraft::{LeadershipChange, ReplicaId, Term, Turn};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};

const GROUP: GroupId = GroupId(2);
const WAIT: Duration = Duration::from_secs(10);

/// A stand-in for a gateway that sends each outcome to a channel.
struct Gateway(Mutex<Sender<(u64, Outcome)>>);

impl AnswerSink for Gateway {
    fn answer(&self, number: u64, outcome: Outcome) {
        let answers = self.0.lock();
        answers.send((number, outcome)).unwrap();
    }
}

/// Node 1 of a three-node cluster, with channels that capture its worker events and its calls to other nodes.
struct Node {
    requests: Requests,
    worker: Receiver<Event>,
    calls: Receiver<(NodeId, Item, CallCallback)>,
    gateway: Arc<Gateway>,
    answers: Receiver<(u64, Outcome)>,
    metrics: Arc<Metrics>,
}

fn view() -> View {
    let view = View::default();
    let nodes = [1, 2, 3];
    view.note(&RangeDescriptor {
        group: GROUP,
        start: Bytes::new(),
        end: None,
        generation: 1,
        replicas: BTreeMap::from(nodes.map(|id| (ReplicaId(id), NodeId(id)))),
    });
    view
}

fn node() -> Node {
    let metrics = Arc::new(Metrics::new(&Identity {
        cluster: "c".into(),
        node: 1,
    }));
    let (to_worker, worker) = channel();
    let to_worker = Mutex::new(to_worker);
    let (to_calls, calls) = channel();
    let to_calls = Mutex::new(to_calls);
    let wiring = Wiring {
        node: NodeId(1),
        incarnation: 1,
        view: view(),
        push: Arc::new(move |_, event| to_worker.lock().send(event).unwrap()),
        call: Arc::new(move |to, request, done| {
            if let Some(RouterCall::Relayed(_)) = RouterCall::decode(request.clone()) {
                return done(Err(CallFailure::Lost));
            }
            let item = Item::decode(request).unwrap();
            if item.payload.is_empty() {
                // Pings and searches for a leader depend on timing. `cluster_tests.rs` covers them.
                return done(Ok(refusal(Refusal::NotLeader(None))));
            }
            to_calls.lock().send((to, item, done)).unwrap();
        }),
        metrics: metrics.clone(),
        slow: Arc::default(),
        traces: vec![Arc::default()],
        worker_of: Arc::new(|_| 0),
        now: Arc::new(Instant::now),
    };
    let (to_answers, answers) = channel();
    let requests = Requests::start(wiring);
    requests.disable_fences(); // `cluster_tests.rs` covers them.
    Node {
        requests,
        worker,
        calls,
        gateway: Arc::new(Gateway(Mutex::new(to_answers))),
        answers,
        metrics,
    }
}

impl Node {
    /// Sets the leader in the routes, as if a response or a refusal had named it.
    fn learn_leader(&self, leader: u64) {
        let routes = self.requests.shared.view.routes();
        routes.learn_leader(GROUP, Some(NodeId(leader)));
    }

    /// Simulates that the local replica has learned of a new leader, or of its absence.
    fn set_local_leader(&self, leader: Option<u64>) {
        let change = LeadershipChange {
            term: Term(1),
            leader: leader.map(ReplicaId),
            is_self: false,
        };
        self.requests.shared.view.note_leaders(&Turn {
            leadership: vec![(GROUP, change)],
            ..Turn::default()
        });
    }

    fn submit(&self, number: u64, kind: Kind, timeout: Duration) {
        let request = Request::new(
            Target::Key(Bytes::from_static(b"k")),
            kind,
            Bytes::from_static(b"payload"),
            timeout,
        );
        let ticket = Ticket {
            sink: self.gateway.clone(),
            number,
        };
        self.requests.service(Api::Resp).submit(request, ticket);
    }

    /// Waits for the next request that reaches the worker, and returns its ticket.
    fn at_worker(&self) -> Ticket {
        match self.worker.recv_timeout(WAIT).unwrap() {
            Event::Read { ticket, .. } | Event::Propose { ticket, .. } => ticket,
            other => panic!("{other:?}"),
        }
    }

    /// Waits for the next call to another node, and returns it.
    fn called(&self) -> (NodeId, Item, CallCallback) {
        self.calls.recv_timeout(WAIT).unwrap()
    }

    fn outcome(&self) -> (u64, Outcome) {
        self.answers.recv_timeout(WAIT).unwrap()
    }
}

fn answered() -> Outcome {
    Outcome::Answered(Bytes::from_static(b"answer"))
}

fn yes() -> Result<Bytes, CallFailure> {
    Ok(wire::encode_outcome(&answered()))
}

fn not_leader(hint: Option<u64>) -> Outcome {
    Outcome::Refused(Refusal::NotLeader(hint.map(NodeId)))
}

#[test]
fn a_request_goes_to_the_own_worker_first_and_its_answer_back() {
    let node = node();
    node.submit(7, Kind::Write, WAIT);
    node.at_worker().answer(answered());
    assert_eq!(node.outcome(), (7, answered()));
    assert_eq!(node.requests.shared.view.routes().leader(GROUP), Some(NodeId(1)));
    assert_eq!(node.requests.under_way(), 0);
}

#[test]
fn a_refusal_that_names_the_leader_forwards_at_once_and_the_hint_is_kept() {
    let node = node();
    node.submit(1, Kind::Write, WAIT);
    node.at_worker().answer(not_leader(Some(3)));
    let (to, item, done) = node.called();
    assert_eq!((to, item.group), (NodeId(3), GROUP));
    done(yes());
    assert_eq!(node.outcome(), (1, answered()));
    node.submit(2, Kind::Read, WAIT);
    let (to, _, done) = node.called();
    assert_eq!(to, NodeId(3));
    done(yes());
    assert_eq!(node.outcome(), (2, answered()));
}

#[test]
fn a_range_that_was_merged_away_is_found_by_its_replica_here() {
    let node = node();
    node.set_local_leader(Some(3));
    node.requests.shared.view.learn(&[RangeDescriptor {
        group: GroupId(9),
        start: Bytes::new(),
        end: None,
        generation: 2,
        replicas: BTreeMap::from([(ReplicaId(9), NodeId(2))]),
    }]);
    let request = Request::new(
        Target::Group(GROUP),
        Kind::Write,
        Bytes::from_static(b"payload"),
        WAIT,
    );
    let ticket = Ticket {
        sink: node.gateway.clone(),
        number: 1,
    };
    node.requests.service(Api::Internal).submit(request, ticket);
    let (to, item, done) = node.called();
    assert_eq!((to, item.group), (NodeId(3), GROUP));
    done(yes());
    assert_eq!(node.outcome(), (1, answered()));
}

#[test]
fn a_request_for_a_missing_range_marks_the_map_as_outdated() {
    let node = node();
    assert!(!node.requests.shared.view.is_outdated(1));
    node.submit(1, Kind::Write, WAIT);
    node.at_worker().answer(Outcome::Refused(Refusal::NoSuchGroup));
    assert!(node.requests.shared.view.is_outdated(1));
    assert!(!node.requests.shared.view.is_outdated(1), "once is enough");
}

#[test]
fn a_lost_link_makes_a_write_unknown_and_a_read_is_retried() {
    let node = node();
    node.learn_leader(2);
    node.submit(1, Kind::Write, WAIT);
    (node.called().2)(Err(CallFailure::Lost));
    assert_eq!(node.outcome(), (1, Outcome::Unknown));
    node.submit(2, Kind::Read, WAIT);
    (node.called().2)(Err(CallFailure::Lost));
    (node.called().2)(yes());
    assert_eq!(node.outcome(), (2, answered()));
}

#[test]
fn reads_go_to_the_new_leader_and_writes_wait_for_the_old_one() {
    let node = node();
    node.learn_leader(2);
    node.submit(1, Kind::Read, WAIT);
    let (silent, _, _read) = node.called();
    node.submit(2, Kind::Write, WAIT);
    let (_, _, written) = node.called();
    node.set_local_leader(None);
    node.set_local_leader(Some(3));
    let (to, _, done) = node.called();
    assert_eq!((silent, to), (NodeId(2), NodeId(3)));
    done(yes());
    assert_eq!(node.outcome(), (1, answered()));
    assert!(
        node.calls.try_recv().is_err(),
        "the old leader may have taken the write"
    );
    written(yes());
    assert_eq!(node.outcome(), (2, answered()));
}

#[test]
fn an_unsent_call_is_tried_elsewhere_even_for_a_write() {
    let node = node();
    node.learn_leader(2);
    node.submit(1, Kind::Write, WAIT);
    (node.called().2)(Err(CallFailure::NoLink));
    let (mut to, _, mut done) = node.called();
    if to == NodeId(2) {
        // Node 2 answered a ping after the first call failed, so the write was sent there again.
        done(Err(CallFailure::NoLink));
        (to, _, done) = node.called();
    }
    assert_eq!(to, NodeId(3));
    done(yes());
    assert_eq!(node.outcome(), (1, answered()));
}

#[test]
fn a_silent_worker_makes_a_write_unknown_and_a_read_refused_and_late_answers_are_dropped() {
    let node = node();
    node.submit(1, Kind::Write, Duration::from_millis(40));
    let late = node.at_worker();
    assert_eq!(node.outcome(), (1, Outcome::Unknown));
    node.submit(2, Kind::Read, Duration::from_millis(40));
    let _silent = node.at_worker();
    assert_eq!(node.outcome(), (2, not_leader(None)));
    late.answer(answered());
    assert_eq!(node.metrics.requests.late.get(), 1);
    assert!(node.answers.try_recv().is_err());
}

#[test]
fn without_a_leader_a_write_is_refused_not_unknown() {
    let node = node();
    node.submit(1, Kind::Write, Duration::from_millis(60));
    let mut refuses = 0;
    while node.requests.under_way() > 0 {
        if let Ok(Event::Propose { ticket, .. }) = node.worker.try_recv() {
            ticket.answer(not_leader(None));
            refuses += 1;
        }
        if let Ok((_, _, done)) = node.calls.try_recv() {
            done(Ok(wire::encode_outcome(&not_leader(None))));
            refuses += 1;
        }
        std::thread::yield_now();
    }
    assert!(refuses >= 2, "tried again: {refuses}");
    assert_eq!(node.outcome(), (1, not_leader(None)));
}

#[test]
fn stopping_answers_everything_that_is_open() {
    let node = node();
    node.submit(1, Kind::Write, WAIT);
    node.submit(2, Kind::Read, WAIT);
    node.requests.stop();
    let mut outcomes = [node.outcome(), node.outcome()];
    outcomes.sort_by_key(|(number, _)| *number);
    assert_eq!(outcomes[0], (1, Outcome::Unknown));
    assert_eq!(outcomes[1], (2, Outcome::Refused(Refusal::Stopping)));
}

#[test]
fn a_forwarded_request_is_tried_here_only() {
    let node = node();
    let item = Item {
        waits: true,
        kind: Kind::Write,
        group: GROUP,
        fence: None,
        payload: Bytes::from_static(b"p"),
    };
    for outcome in [not_leader(Some(2)), answered()] {
        let (reply, replied) = channel();
        let reply: Reply = Box::new(move |bytes| reply.send(bytes).unwrap());
        node.requests.serve(item.encode(), reply);
        node.at_worker().answer(outcome.clone());
        let replied = replied.recv_timeout(WAIT).unwrap();
        assert_eq!(wire::decode_result(replied).unwrap(), CallResult::Ended(outcome));
    }
    assert!(node.calls.try_recv().is_err(), "never forwarded again");
}

#[test]
fn a_bundle_of_0_1_4_is_refused_so_that_its_requests_come_again_one_by_one() {
    let (reply, replied) = channel();
    let reply: Reply = Box::new(move |bytes| reply.send(bytes).unwrap());
    let ping = RouterCall::Ping.encode();
    let bundle = [&[1, 8][..], &[0; 8], &10_u32.to_le_bytes(), &ping].concat();
    node().requests.serve(bundle.into(), reply);
    assert_eq!(replied.recv_timeout(WAIT).unwrap(), refusal(Refusal::Overloaded));
}

#[test]
fn bytes_that_are_no_request_get_an_empty_reply() {
    let (reply, replied) = channel();
    let reply: Reply = Box::new(move |bytes| reply.send(bytes).unwrap());
    node().requests.serve(Bytes::from_static(b"junk"), reply);
    assert_eq!(replied.recv_timeout(WAIT).unwrap(), Bytes::new());
}

#[test]
fn the_idle_deadline_timer_is_woken_by_a_new_request() {
    let node = node();
    let deadline_timer = &node.requests.shared.deadline_timer;
    let started = Instant::now();
    while !deadline_timer.sleeps() {
        assert!(started.elapsed() < WAIT, "never falls asleep");
        std::thread::yield_now();
    }
    node.submit(1, Kind::Write, Duration::from_millis(30));
    assert_eq!(node.outcome(), (1, Outcome::Unknown));
}

#[test]
fn requests_follow_the_leader_of_the_local_replica_at_once() {
    let node = node();
    node.set_local_leader(Some(3));
    node.submit(1, Kind::Write, WAIT);
    assert_eq!(node.called().0, NodeId(3), "and it never answers");
    node.set_local_leader(Some(2));
    node.submit(2, Kind::Write, WAIT);
    assert_eq!(node.called().0, NodeId(2));
    node.set_local_leader(None);
    node.submit(3, Kind::Write, WAIT);
    node.at_worker();
}

#[test]
fn a_node_that_timed_out_is_not_tried_first_again() {
    let node = node();
    node.set_local_leader(Some(3));
    node.submit(1, Kind::Write, Duration::from_millis(30));
    let (to, _, _unanswered) = node.called();
    assert_eq!((to, node.outcome()), (NodeId(3), (1, Outcome::Unknown)));
    node.submit(2, Kind::Write, WAIT);
    node.at_worker();
}
