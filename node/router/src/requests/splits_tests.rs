//! Tests of requests whose range splits after they are sent and before they are applied. Callers must not
//! notice the split.

use super::testing::{Cluster, HERE, range};
use super::*;
use flotilla_kv::{Answer, Command, KeyCommand, Query, Slice, StringCommand};
use flotilla_telemetry::metrics::Identity;
use multiraft::{LeadershipChange, ReplicaId, Turn};
use std::sync::mpsc::{Sender, channel};

const WAIT: Duration = Duration::from_secs(20);

struct OutcomeSender(Mutex<Sender<Outcome>>);

impl AnswerSink for OutcomeSender {
    fn answer(&self, _number: u64, outcome: Outcome) {
        self.0.lock().send(outcome).unwrap();
    }
}

fn ask(node: &Requests, target: Target, kind: Kind, payload: Bytes, timeout: Duration) -> Outcome {
    let (sender, receiver) = channel();
    let sink = Arc::new(OutcomeSender(Mutex::new(sender)));
    let request = Request::new(target, kind, payload, timeout);
    node.service(Api::Resp)
        .submit(request, Ticket { sink, number: 0 });
    let outcome = receiver.recv_timeout(WAIT).unwrap();
    assert!(receiver.try_recv().is_err(), "one answer");
    outcome
}

fn by_key(key: &[u8]) -> Target {
    Target::Key(Bytes::copy_from_slice(key))
}

fn write(node: &Requests, command: &Command<'_>) -> Answer {
    let key = command.routing_key().unwrap();
    answer(ask(node, by_key(key), Kind::Write, command.encode(), WAIT))
}

fn read(node: &Requests, query: &Query<'_>) -> Answer {
    let key = query.routing_key().unwrap();
    answer(ask(node, by_key(key), Kind::Read, query.encode(), WAIT))
}

fn answer(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Answered(bytes) => Answer::decode(bytes).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn put(node: &Requests, key: &[u8]) {
    let value = Slice(key);
    let key = Slice(key);
    assert_eq!(
        write(node, &Command::String(StringCommand::Put { key, value })),
        Answer::Done
    );
}

fn slices<'a>(keys: &[&'a [u8]]) -> Vec<Slice<'a>> {
    keys.iter().map(|key| Slice(key)).collect()
}

#[test]
fn a_write_finds_its_key_after_a_split() {
    let cluster = Cluster::new(true);
    let node = cluster.node();
    for (at, key) in [(b"m", b"x"), (b"t", b"u"), (b"f", b"a"), (b"g", b"h")] {
        cluster.split_before_each_request(&[at]);
        put(&node, key);
        let found = read(&node, &Query::Get { key: Slice(key) });
        assert!(matches!(found, Answer::Record(record) if record.value[..] == *key));
    }
    assert_eq!(
        Vec::from_iter(node.shared.view.routes().descriptors().cloned()),
        {
            let mut all = cluster.descriptors();
            all.sort_by(|a, b| a.start.cmp(&b.start));
            all
        }
    );
}

#[test]
fn a_request_for_keys_of_several_ranges_is_cut_and_joined() {
    let cluster = Cluster::new(true);
    let node = cluster.node();
    [&b"a"[..], b"h", b"n", b"y"]
        .iter()
        .for_each(|key| put(&node, key));
    cluster.split_before_each_request(&[b"m", b"g", b"x"]);
    let keys = slices(&[b"y", b"a", b"none", b"n", b"h"]);
    let value = |key: &'static str| Some(Bytes::from_static(key.as_bytes()));
    let expected = vec![value("y"), value("a"), None, value("n"), value("h")];
    assert_eq!(
        read(&node, &Query::GetMany { keys: keys.clone() }),
        Answer::Values(expected)
    );
    cluster.split_before_each_request(&[b"b", b"z", b"n"]);
    assert_eq!(
        read(&node, &Query::Exists { keys: keys.clone() }),
        Answer::Integer(4)
    );
    cluster.split_before_each_request(&[b"c", b"d", b"o"]);
    assert_eq!(
        write(&node, &Command::Key(KeyCommand::Delete { keys: keys.clone() })),
        Answer::Integer(4)
    );
    assert_eq!(read(&node, &Query::Exists { keys }), Answer::Integer(0));
    assert_eq!(node.under_way(), 0);
}

#[test]
fn counts_and_flushes_reach_the_children() {
    let cluster = Cluster::new(true);
    let node = cluster.node();
    [&b"a"[..], b"h", b"n", b"y"]
        .iter()
        .for_each(|key| put(&node, key));
    let start = Slice(b"");
    let end = None;
    cluster.split_before_each_request(&[b"m", b"g"]);
    assert_eq!(read(&node, &Query::CountSpan { start, end }), Answer::Integer(4));
    cluster.split_before_each_request(&[b"p", b"b"]);
    assert_eq!(
        write(&node, &Command::Key(KeyCommand::FlushSpan { start, end })),
        Answer::Integer(0)
    );
    assert_eq!(read(&node, &Query::CountSpan { start, end }), Answer::Integer(0));
}

#[test]
fn a_request_without_new_routes_retries_and_fails_definitely_at_its_deadline() {
    let cluster = Cluster::new(false);
    let node = cluster.node();
    cluster.split(b"m");
    let key = Slice(b"x");
    let value = Slice(b"v");
    let payload = StringCommand::Put { key, value }.encode();
    let timeout = Duration::from_millis(400);
    let outcome = ask(&node, by_key(b"x"), Kind::Write, payload.clone(), timeout);
    assert_eq!(
        outcome,
        Outcome::Answered(failed(Failure::WrongRange)),
        "definitely not done"
    );
    let tries = *cluster.applied.lock();
    assert!((2..40).contains(&tries), "{tries} tries");
    let learns = node.shared.view.clone();
    let descriptors = cluster.descriptors();
    let other = std::thread::spawn(move || learns.learn(&descriptors));
    let outcome = ask(&node, by_key(b"x"), Kind::Write, payload, WAIT);
    assert_eq!(answer(outcome), Answer::Done, "somebody else told");
    other.join().unwrap();
}

#[test]
fn the_map_is_read_if_a_range_rejects_a_key_and_names_no_other_range() {
    for tells in [true, false] {
        let cluster = Cluster::new(tells);
        let node = cluster.node();
        cluster.split(b"m");
        let key = Slice(b"x");
        let value = Slice(b"v");
        let payload = StringCommand::Put { key, value }.encode();
        ask(
            &node,
            by_key(b"x"),
            Kind::Write,
            payload,
            Duration::from_millis(100),
        );
        // A split and a merge can leave the number of ranges unchanged, so that number does not reveal them.
        let view = &node.shared.view;
        let ranges = view.routes().descriptors().count() as u64;
        assert_eq!(view.is_outdated(ranges), !tells);
    }
}

#[test]
fn the_leader_of_a_frozen_range_rejects_a_write_without_proposing_it() {
    let mut frozen = range(2, 1, b"", None);
    frozen.replicas.insert(ReplicaId(1), HERE);
    // This node panics if a request reaches its worker.
    let node = Cluster::new(true).node_that_knows(std::slice::from_ref(&frozen));
    let leadership = LeadershipChange {
        term: Term(1),
        leader: Some(ReplicaId(1)),
        is_self: true,
    };
    let view = &node.shared.view;
    view.note(&frozen);
    view.note_leaders(&Turn {
        leadership: vec![(frozen.group, leadership)],
        ..Turn::default()
    });
    view.freeze(frozen.group, Some(GroupId(3)));
    let key = Slice(b"x");
    let value = Slice(b"v");
    let payload = StringCommand::Put { key, value }.encode();
    let outcome = ask(&node, Target::Group(frozen.group), Kind::Write, payload, WAIT);
    assert_eq!(outcome, Outcome::Answered(failed(Failure::WrongRange)));
}

#[test]
fn a_node_that_knows_no_range_yet_waits_for_the_first() {
    let cluster = Cluster::new(true);
    let node = cluster.node_that_knows(&[]);
    let learns = node.shared.view.clone();
    let descriptors = cluster.descriptors();
    let other = std::thread::spawn(move || learns.learn(&descriptors));
    put(&node, b"k");
    other.join().unwrap();
}

#[test]
fn a_forwarded_request_for_a_moved_key_gets_the_known_descriptors() {
    let cluster = Cluster::new(true);
    let identity = Identity {
        cluster: "c".into(),
        node: 1,
    };
    let left = range(2, 2, b"", Some(b"m"));
    let right = range(3, 2, b"m", None);
    let view = View::default();
    view.learn(&[left.clone(), right.clone()]);
    let node = Requests::start(Wiring {
        node: HERE,
        incarnation: 1,
        view,
        push: Arc::new(move |_, event| match event {
            Event::Propose {
                group,
                payload,
                ticket,
            } => {
                cluster.split(b"m");
                ticket.answer(Outcome::Answered(cluster.run(group, Kind::Write, &payload)));
            }
            other => panic!("{other:?}"),
        }),
        call: Arc::new(|_, _, _| unreachable!("never forwarded again")),
        metrics: Arc::new(Metrics::new(&identity)),
        slow: Arc::default(),
        traces: vec![Arc::default()],
        worker_of: Arc::new(|_| 0),
        now: Arc::new(Instant::now),
    });
    let key = Slice(b"x");
    let value = Slice(b"v");
    let item = Item {
        waits: true,
        kind: Kind::Write,
        group: GroupId(2),
        fence: None,
        payload: StringCommand::Put { key, value }.encode(),
    };
    let (sender, receiver) = channel();
    let reply: Reply = Box::new(move |bytes| sender.send(bytes).unwrap());
    node.serve(item.encode(), reply);
    let result = wire::decode_result(receiver.recv_timeout(WAIT).unwrap());
    assert_eq!(result, Some(CallResult::Moved(vec![left, right])));
}
