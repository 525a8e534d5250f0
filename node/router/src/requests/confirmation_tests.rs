//! Tests the confirmation of reads. The tests play the worker, the other nodes and the clock.

use super::limits::{
    CONFIRMATION_TIMEOUT, EXCHANGE_GROUPS_MAX, GATHERING_PER_READ, GATHERING_TIME_SOFT, READ_INDEX_PERIOD,
};
use super::*;
use crate::service::{DirectReads, LeaderTerm, oneshot_ticket};
use flotilla_kv::answer;
use flotilla_telemetry::metrics::Identity;
use multiraft::internal::Terms;
use multiraft::{Membership, ReplicaId, RoleKind, Status};
use std::sync::mpsc::{Receiver, channel};
use tokio::sync::oneshot;

const TERM: Term = Term(5);

/// Node 1, which leads the groups 2 and 3. The replica on node `n` has the ID `n`.
struct Leader {
    requests: Requests,
    terms: Arc<Terms>,
    events: Receiver<Event>,
    calls: Receiver<(NodeId, Bytes, CallCallback)>,
    now: Arc<Mutex<Instant>>,
}

fn status(role: RoleKind, term: Term) -> Status {
    let membership = Membership::of_voters([1, 2, 3].map(|id| (ReplicaId(id), NodeId(id))));
    let mut status = Status::new(ReplicaId(1), role, membership);
    status.hard_state.term = term;
    status
}

/// Responds to `call` as a node whose replicas all have this ID and this term. Returns the groups that were asked for.
fn respond((_, request, done): (NodeId, Bytes, CallCallback), replica: u64, term: Term) -> Vec<GroupId> {
    let Some(RouterCall::Terms(groups)) = RouterCall::decode(request) else {
        panic!("the call does not ask for terms");
    };
    done(Ok(wire::encode_terms(
        groups.iter().map(|_| Some((ReplicaId(replica), term))),
    )));
    groups
}

impl Leader {
    fn new(supports_exchanges: bool) -> Leader {
        let (push, events) = channel();
        let (call, calls) = channel();
        let now = Arc::new(Mutex::new(Instant::now()));
        let clock = now.clone();
        let requests = Requests::unattended(Wiring {
            node: NodeId(1),
            incarnation: 1,
            view: View::default(),
            push: Arc::new(move |_, event| push.send(event).unwrap()),
            call: Arc::new(move |to, request, done| call.send((to, request, done)).unwrap()),
            metrics: Arc::new(Metrics::new(&Identity {
                cluster: "c".into(),
                node: 1,
            })),
            slow: Arc::default(),
            traces: vec![Arc::default()],
            worker_of: Arc::new(|_| 0),
            now: Arc::new(move || *clock.lock()),
        });
        let terms = Arc::<Terms>::default();
        for group in [2, 3] {
            terms.publish(GroupId(group), &status(RoleKind::Leader, TERM));
        }
        requests.use_terms(terms.clone(), false);
        requests.set_level_check(Arc::new(move |_| supports_exchanges));
        Leader {
            requests,
            terms,
            events,
            calls,
            now,
        }
    }

    fn push(&self, group: u64) -> oneshot::Receiver<Outcome> {
        let (ticket, outcome) = oneshot_ticket();
        self.requests
            .shared
            .push_to_worker(GroupId(group), Kind::Read, Bytes::new(), ticket);
        outcome
    }

    /// Answers the worker's next read, and returns `true` if it has asked for a ReadIndex round.
    fn evaluate(&self) -> bool {
        let Ok(Event::Read { policy, ticket, .. }) = self.events.try_recv() else {
            panic!("the worker has no read");
        };
        ticket.answer(Outcome::Answered(answer::nil()));
        policy == ReadPolicy::Confirmed
    }

    /// Returns the outcome of a read that the worker has evaluated without a round.
    fn read(&self, group: u64) -> oneshot::Receiver<Outcome> {
        let outcome = self.push(group);
        assert!(!self.evaluate());
        outcome
    }

    /// Returns the calls of the next exchange, to the nodes 2 and 3.
    fn exchange(&self) -> [(NodeId, Bytes, CallCallback); 2] {
        [(); 2].map(|()| self.calls.try_recv().expect("an exchange has begun"))
    }

    fn pass(&self, time: Duration) {
        *self.now.lock() += time;
        self.requests.process_deadlines();
    }
}

#[test]
fn a_read_waits_for_the_fastest_quorum_of_an_exchange_that_began_after_it() {
    let leader = Leader::new(true);
    let mut first = leader.read(2);
    let [early, _silent] = leader.exchange();
    let mut second = leader.read(2);
    assert!(first.try_recv().is_err());
    respond(early, 2, TERM);
    assert!(first.try_recv().is_ok() && second.try_recv().is_err());
    let [_silent, late] = leader.exchange();
    respond(late, 3, TERM);
    assert!(second.try_recv().is_ok() && leader.events.try_recv().is_err());
}

#[test]
fn the_reads_of_many_clients_and_ranges_share_one_exchange() {
    let leader = Leader::new(true);
    let mut exchanges = 0;
    for _ in 0..3 {
        let reads = Vec::from_iter((0..100).map(|client| leader.read(2 + client % 2)));
        leader.pass(2 * GATHERING_TIME_SOFT);
        let calls = Vec::from_iter(leader.calls.try_iter().filter(|(to, ..)| *to == NodeId(2)));
        exchanges = calls.len();
        assert!(exchanges < 10, "{exchanges}");
        for call in calls {
            assert!(respond(call, 2, TERM).len() <= 2);
        }
        assert!(reads.into_iter().all(|mut read| read.try_recv().is_ok()));
    }
    assert_eq!(exchanges, 1);

    // Only the first read of a lone client waits for the others.
    for is_first in [true, false] {
        leader.calls.try_iter().for_each(drop);
        leader.read(2);
        if is_first {
            leader.pass(GATHERING_PER_READ * 100 / 16);
        }
        let [call, _] = leader.exchange();
        respond(call, 2, TERM);
    }
}

#[test]
fn a_read_of_more_ranges_than_one_call_may_name_is_confirmed() {
    let leader = Leader::new(true);
    let mut reads = DirectReads {
        first: Some((*leader.now.lock(), GroupId(2), Default::default())),
        ..DirectReads::default()
    };
    for group in (2..).map(GroupId).take(EXCHANGE_GROUPS_MAX + 1) {
        leader.terms.publish(group, &status(RoleKind::Leader, TERM));
        reads.unconfirmed.push(LeaderTerm { group, term: TERM });
    }
    let (ticket, mut outcome) = oneshot_ticket();
    let origin = (Api::Peer, forward::peer_source(Kind::Read));
    leader.requests.shared.finish_reads(origin, reads, 0, ticket);
    for call in leader.calls.try_iter().filter(|(to, ..)| *to == NodeId(2)) {
        assert!(outcome.try_recv().is_err());
        respond(call, 2, TERM);
    }
    assert!(matches!(outcome.try_recv(), Ok(Outcome::Answered(_))));
}

/// Returns the longest gathering in milliseconds, if one read arrives in each interval of this many
/// microseconds.
fn longest_gathering(interval_micros: u64) -> u128 {
    let leader = Leader::new(true);
    let interval = Duration::from_micros(interval_micros);
    let mut in_flight = None;
    let mut gathered = 0;
    let mut longest = 0;
    for _ in 0..5000 {
        leader.read(2);
        leader.pass(interval);
        gathered += 1;
        let calls = Vec::from_iter(leader.calls.try_iter());
        if !calls.is_empty() {
            longest = longest.max(std::mem::take(&mut gathered));
            for call in in_flight.replace(calls).into_iter().flatten() {
                respond(call, 2, TERM);
            }
        }
    }
    (interval * longest).as_millis()
}

#[test]
fn a_gathering_grows_long_only_if_its_reads_arrive_quickly() {
    for (interval_micros, expected_millis) in [(60, 0..1), (35, 2..4), (15, 6..10)] {
        let millis = longest_gathering(interval_micros);
        assert!(
            expected_millis.contains(&millis),
            "{millis} ms at one read in {interval_micros} µs"
        );
    }
}

/// The runtime of this test is busy, because its only thread runs the test.
#[tokio::test]
async fn slow_reads_are_gathered_while_their_runtime_is_busy() {
    assert_eq!(longest_gathering(60), 10);
}

#[test]
fn a_runtime_whose_thread_is_parked_is_not_busy() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while confirmation::is_busy(runtime.handle()) {
        assert!(
            Instant::now() < deadline,
            "the idle thread never counts as parked"
        );
        std::thread::yield_now();
    }
    let task = runtime.spawn(async { confirmation::is_busy(&tokio::runtime::Handle::current()) });
    assert!(runtime.block_on(task).unwrap());
}

#[test]
fn a_read_that_no_exchange_confirms_is_repeated_with_a_round_of_its_group() {
    let failures: [fn(&Leader); 4] = [
        |leader| drop(respond(leader.calls.try_recv().unwrap(), 2, Term(6))),
        |leader| {
            leader
                .exchange()
                .into_iter()
                .for_each(|call| drop(respond(call, 9, TERM)))
        },
        |leader| {
            leader
                .exchange()
                .into_iter()
                .for_each(|(.., done)| done(Ok(Bytes::new())))
        },
        |leader| leader.pass(CONFIRMATION_TIMEOUT),
    ];
    for fail in failures {
        let leader = Leader::new(true);
        let mut read = leader.read(2);
        fail(&leader);
        assert!(read.try_recv().is_err() && leader.evaluate() && read.try_recv().is_ok());
        leader.push(2);
        assert!(leader.evaluate(), "the next read does not try an exchange");
        leader.read(3);
        leader.pass(READ_INDEX_PERIOD);
        leader.events.try_iter().for_each(drop);
        leader.read(2);
    }
}

#[test]
fn a_read_is_not_confirmed_if_its_leader_has_stepped_down_meanwhile() {
    for (role, term) in [(RoleKind::Follower, TERM), (RoleKind::Leader, Term(7))] {
        let leader = Leader::new(true);
        let mut read = leader.push(2);
        leader.terms.publish(GroupId(2), &status(role, term));
        assert!(!leader.evaluate() && read.try_recv().is_err());
        assert!(leader.evaluate() && leader.calls.try_recv().is_err());
    }
}

#[test]
fn no_exchange_is_sent_to_older_nodes() {
    let leader = Leader::new(false);
    let mut read = leader.push(2);
    assert!(leader.evaluate() && read.try_recv().is_ok() && leader.calls.try_recv().is_err());
}

#[test]
fn many_replies_are_sent_by_their_runtime_even_if_it_stops() {
    let leader = Leader::new(true);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let confirmations = &leader.requests.shared.confirmations;
    confirmations
        .reply_runtime
        .set(Some(runtime.handle().clone()))
        .unwrap();
    let (done, completed) = channel();
    let arrived = *leader.now.lock();
    // The exchanges of a burst double in size, so the last one has the second half of these reads.
    for client in 0..256 {
        let done = done.clone();
        leader
            .requests
            .shared
            .await_confirmation(confirmation::WaitingRead {
                leaders: [LeaderTerm {
                    group: GroupId(2),
                    term: TERM,
                }]
                .into(),
                bytes: 0,
                arrived,
                patience: CONFIRMATION_TIMEOUT,
                sends_reply: client % 2 == 1,
                complete: Box::new(move |_, is_confirmed| done.send((client, is_confirmed)).unwrap()),
            });
    }
    respond(leader.calls.try_iter().last().unwrap(), 3, TERM);
    let confirmed_from = |first| (first..256).step_by(2).map(|client| (client, true));
    assert!(completed.try_iter().eq(confirmed_from(128)));
    drop(runtime);
    let mut rest = Vec::from_iter(completed.try_iter());
    rest.sort_unstable();
    assert!(rest.into_iter().eq(confirmed_from(129)));
}
