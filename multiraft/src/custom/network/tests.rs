//! Tests the adapter over an in-memory transport.

mod cluster;

use super::limits::{BULK_STREAMS_MAX, QUEUE_BYTES_MAX};
use super::wire::{Body, Channel, Hello, Process, Request, Response};
use super::{CustomNetwork, Endpoint, REQUEST_BYTES_MAX, Transport, fuzzing};
use crate::bulk::{Bulk, BulkOutcome};
use crate::network::Lane;
use crate::parts::{CallFault, Cause, Network};
use crate::testing::probe::{HOLD, Probe, WAIT_TIMEOUT};
use crate::testing::{BulkRecorder, BulkRun, BulkSeen, MemNetwork, MemTransport, TransportFaults};
use crate::testing::{links_suite, transport_suite};
use crate::types::NodeId;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

fn faulty(loss: f64, hang: f64, duplication: f64, delay: Duration) -> MemTransport {
    let transport = MemTransport::new();
    transport.set_faults(TransportFaults {
        loss,
        hang,
        duplication,
        delay,
    });
    transport
}

#[test]
fn a_lossy_and_duplicating_transport_passes_the_suites() {
    let transport = faulty(0.03, 0.0, 0.3, Duration::ZERO);
    transport_suite(|node| transport.network(node));
    assert!(transport.faults_injected() > 100);
}

#[test]
fn the_memory_network_passes_the_links_suite() {
    let network = MemNetwork::new();
    links_suite(|_| network.clone());
}

#[test]
fn a_call_is_delivered_once_although_its_requests_hang() {
    let transport = MemTransport::new();
    let [one, two] = Probe::pair(&mut |node| transport.network(node));
    transport.set_faults(TransportFaults {
        hang: 1.0,
        duplication: 1.0,
        ..TransportFaults::default()
    });
    let call = one.call(TWO, "once");
    two.wait("the call", |record| !record.calls.is_empty());
    transport.set_faults(TransportFaults::default());
    assert_eq!(call.outcome(), Ok("once".into()));
    assert_eq!(one.call(TWO, "next").outcome(), Ok("next".into()));
    assert_eq!(two.record().calls, [(ONE, "once".into()), (ONE, "next".into())]);
}

#[test]
fn a_cut_link_fails_fast_and_recovers() {
    let transport = MemTransport::new();
    let [one, two] = Probe::pair(&mut |node| transport.network(node));
    let delivered = one.call(TWO, HOLD);
    two.wait("the call", |record| !record.held.is_empty());
    transport.cut(ONE, TWO);
    let incomplete = one.call(TWO, vec![0; 2 * REQUEST_BYTES_MAX]);
    assert_eq!(delivered.outcome(), Err(CallFault::Lost));
    for call in [incomplete, one.call(TWO, "while it is down")] {
        assert!(matches!(call.outcome(), Err(CallFault::NotSent(_))));
    }
    transport.heal();
    one.wait("a new link", |record| record.links == 2);
    assert_eq!(one.call(TWO, "healed").outcome(), Ok("healed".into()));
    assert_eq!(two.record().calls.len(), 2);
}

/// A transport on which all requests with entries hang.
struct StuckEntries(MemTransport);

impl Transport for StuckEntries {
    async fn send(&self, to: NodeId, address: &str, request: Bytes) -> Result<Bytes, Cause> {
        if matches!(
            Request::decode(request.clone())?.body,
            Body::Batch(Channel::Entries, ..)
        ) {
            std::future::pending::<()>().await;
        }
        self.0.send(to, address, request).await
    }
}

#[test]
fn a_full_queue_of_entries_is_reported_and_delays_no_control_frame() {
    let transport = MemTransport::new();
    let [one, two] = Probe::pair(&mut |node: NodeId| {
        let network = CustomNetwork::new(StuckEntries(transport.clone()), "test", node.to_string());
        transport.serve(node.to_string(), network.endpoint());
        network
    });
    assert!(one.network.room_for_entries(TWO) > Some(0));
    let frame = Bytes::from(vec![0; 1 << 20]);
    (0..QUEUE_BYTES_MAX / frame.len() + 2).for_each(|_| one.send(TWO, Lane::Entries, frame.clone()));
    assert_eq!(one.network.room_for_entries(TWO), Some(0));
    assert!(one.record().congestions > 0);
    one.send(TWO, Lane::Control, "vote");
    two.wait("the control frame", |record| {
        record.frames == [(ONE, "vote".into())]
    });
}

#[test]
fn bulk_streams_are_limited_and_dropped_when_their_sender_restarts() {
    let transport = MemTransport::new();
    let [one, two] = Probe::pair(&mut |node| transport.network(node));
    let (recorder, seen) = BulkRecorder::new();
    recorder.hold(true);
    two.record().sink = Some(Arc::new(recorder.clone()));
    let send = || {
        let (source, watch) = BulkRun::new(vec![0; 100].into(), 1, false);
        one.network.send_bulk(Bulk {
            to: TWO,
            header: Bytes::new(),
            source,
        });
        watch
    };
    let watches: Vec<_> = (0..BULK_STREAMS_MAX).map(|_| send()).collect();
    assert!(matches!(send().outcome(), BulkOutcome::NotSent(_)));
    let mut events = std::iter::from_fn(|| Some(seen.recv_timeout(WAIT_TIMEOUT).unwrap()));
    assert!(
        events
            .by_ref()
            .take(BULK_STREAMS_MAX)
            .all(|seen| matches!(seen, BulkSeen::Began(..)))
    );
    drop(one);
    assert!(
        watches
            .iter()
            .all(|watch| matches!(watch.outcome(), BulkOutcome::Lost(_)))
    );
    recorder.hold(false);
    let one = Probe::open(transport.network(ONE), ONE, "restarted");
    one.dial(&two);
    assert!(
        events
            .take(BULK_STREAMS_MAX)
            .all(|seen| matches!(seen, BulkSeen::Dropped(_)))
    );
}

#[test]
fn a_source_is_not_read_further_until_its_first_piece_is_accepted() {
    let transport = MemTransport::new();
    let [one, two] = Probe::pair(&mut |node| transport.network(node));
    let (recorder, seen) = BulkRecorder::new();
    recorder.hold(true);
    two.record().sink = Some(Arc::new(recorder.clone()));
    let (source, watch) = BulkRun::new(vec![0; 100].into(), 10, false);
    let handle = one.network.send_bulk(Bulk {
        to: TWO,
        header: Bytes::new(),
        source,
    });
    assert!(matches!(seen.recv_timeout(WAIT_TIMEOUT), Ok(BulkSeen::Began(..))));
    assert_eq!(one.call(TWO, "meanwhile").outcome(), Ok("meanwhile".into()));
    handle.cancel();
    assert!(matches!(watch.outcome(), BulkOutcome::Cancelled(_)));
    recorder.hold(false);
    assert_eq!(watch.pulled.load(Ordering::SeqCst), 10);
}

fn hello(cluster: &str, to: NodeId, process: u64, attempt: u64) -> Body {
    let process = Process {
        id: process,
        introduction: Bytes::new(),
    };
    Body::Hello(Hello {
        cluster: cluster.to_owned(),
        to,
        attempt,
        process,
    })
}

fn request(session: u64, body: Body) -> Bytes {
    Request {
        id: 1,
        from: ONE,
        session,
        body,
    }
    .encode()
}

async fn ask(endpoint: &Endpoint, session: u64, body: Body) -> Response {
    Response::decode(endpoint.receive(request(session, body)).await)
        .unwrap()
        .1
}

async fn shake_hands(endpoint: &Endpoint, process: u64, attempt: u64) -> u64 {
    match ask(endpoint, 0, hello("test", TWO, process, attempt)).await {
        Response::Welcome(session, _) => session,
        other => panic!("{other:?}"),
    }
}

fn open_two() -> (Endpoint, Probe) {
    let network = MemTransport::new().network(TWO);
    (network.endpoint(), Probe::open(network, TWO, "two"))
}

#[tokio::test]
async fn only_the_latest_handshake_may_deliver() {
    let (endpoint, two) = open_two();
    let frame = || Body::Batch(Channel::Control, 0, Bytes::from_static(b"\x01\0\0\0x"));
    let first = shake_hands(&endpoint, 7, 5).await;
    assert_eq!(shake_hands(&endpoint, 7, 5).await, first);
    ask(&endpoint, 0, hello("test", TWO, 7, 4)).await;
    assert_eq!(ask(&endpoint, first, Body::Ping).await, Response::Done);
    let second = shake_hands(&endpoint, 8, 0).await;
    for (session, body) in [
        (0, frame()),
        (first, frame()),
        (first, Body::Reject("stale".to_owned())),
    ] {
        assert!(matches!(
            ask(&endpoint, session, body).await,
            Response::Refused(_)
        ));
    }
    assert!(two.record().frames.is_empty() && two.record().rejected.is_none());
    for _ in 0..2 {
        assert_eq!(ask(&endpoint, second, frame()).await, Response::Done);
    }
    assert_eq!(two.record().frames, [(ONE, "x".into())]);
}

#[tokio::test]
async fn wrong_requests_are_refused_with_a_reason() {
    let (endpoint, two) = open_two();
    let valid = request(0, hello("test", TWO, 1, 0));
    let flip = |at: usize| {
        let mut bytes = valid.to_vec();
        bytes[at] ^= 2;
        Bytes::from(bytes)
    };
    let says = |response: Bytes, words: &str| {
        let said = Response::decode(response).unwrap().1.into_reason();
        assert!(said.contains(words), "{said}");
    };
    for (request, words) in [
        (request(0, hello("other", TWO, 1, 0)), "is in cluster \"other\""),
        (
            request(0, hello("test", NodeId(3), 1, 0)),
            "dialed n3, but reached n2",
        ),
        (Bytes::new(), "does not come from"),
        (flip(3), "has format 3"),
        (flip(20), "checksum"),
        (vec![0; REQUEST_BYTES_MAX + 1].into(), "too large"),
    ] {
        says(endpoint.receive(request).await, words);
    }
    says(
        endpoint.receive_from(NodeId(3), valid.clone()).await,
        "was sent by n3",
    );
    assert!(two.record().admitted.is_empty());
    let huge = Body::Batch(Channel::Entries, 0, Bytes::from_static(&[255; 4]));
    let session = shake_hands(&endpoint, 1, 0).await;
    says(endpoint.receive(request(session, huge)).await, "too large");
    says(
        endpoint.receive(request(session, Body::Ping)).await,
        "closed the session",
    );
    drop(two);
    says(endpoint.receive(valid.clone()).await, "not running");
}

#[test]
fn decoders_accept_their_seeds_and_survive_mutations() {
    let check = |decode: fn(&[u8]) -> bool, seeds: Vec<Vec<u8>>| {
        for seed in seeds {
            assert!(decode(&seed));
            for at in 0..seed.len() {
                decode(&seed[..at]);
                for byte in [0, 1, 5, 255] {
                    decode(&[&seed[..at], &[byte], &seed[at + 1..]].concat());
                }
            }
        }
    };
    check(fuzzing::message, fuzzing::message_seeds());
    check(fuzzing::stream, fuzzing::stream_seeds());
}

#[test]
fn the_cluster_id_is_stable_and_names_are_checked() {
    let network = |name| CustomNetwork::new(MemTransport::new(), name, "address");
    assert_eq!(
        network("a").cluster(),
        0xd228_cb69_6f1a_8caf_7891_2b70_4e4a_8964_u128.to_be_bytes()
    );
    assert!(network("").address(ONE).is_err());
}
