//! Tests the client against a fake node. The node serves an in-memory map over real QUIC, and misbehaves in
//! response to special keys.

use bytes::BytesMut;
use flotilla_client::internal::protocol::{
    ALPN, Action, Call, Envelope, HEAD_BYTES, Mark, NUMBER_BYTES, Operation, Reason, Rejection, Request,
    Response, RouteRow, Routes, Row, Slice, UNSUPPORTED, Unreadable, Versioned,
};
use flotilla_client::{Client, ClientOptions, Condition, ConnectCause, Error, Pool, Tls, Write, blocking};
use futures_util::{StreamExt, TryStreamExt};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

struct Authority {
    ca: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![]).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).expect("a CA").der().clone();
        Authority {
            ca,
            issuer: Issuer::new(params, key),
        }
    }

    fn issue(&self, name: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![name.to_string()]).expect("parameters");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )
    }

    fn tls(&self) -> Tls {
        let (chain, key) = self.issue("client-test");
        Tls::from_der(self.ca.clone(), chain, key).expect("usable")
    }

    fn server(&self) -> quinn::ServerConfig {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.ca.clone()).expect("a root");
        let verifier =
            rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        let (chain, key) = self.issue("flotilla-node");
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("TLS 1.3")
            .with_client_cert_verifier(verifier.build().expect("a verifier"))
            .with_single_cert(chain, key)
            .expect("a server");
        config.alpn_protocols = vec![ALPN.to_vec()];
        let config = quinn::crypto::rustls::QuicServerConfig::try_from(config).expect("QUIC suites");
        quinn::ServerConfig::with_crypto(Arc::new(config))
    }
}

#[derive(Clone, Default)]
struct FakeNode {
    data: Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>,
    connections: Arc<AtomicUsize>,
    routes: Arc<Mutex<Routes>>,
    /// The node's wall clock, in milliseconds.
    clock: Arc<AtomicU64>,
    /// The number of milliseconds by which the ranges' clock is ahead of `clock`.
    ahead: Arc<AtomicU64>,
    /// The deduplication IDs of all exactly-once writes that were received.
    marks: Arc<Mutex<Vec<Mark>>>,
    /// The number of the connection, counted from 1, from which the node does not know `Increment`.
    old_from: Option<usize>,
    /// Whether the node rejects all requests in version 1 of the protocol, as 0.1.0 does.
    speaks_version_1: bool,
    /// The number of requests that have arrived.
    requests: Arc<AtomicUsize>,
    /// Whether the node closes each stream together with its first response.
    answers_once: bool,
}

impl FakeNode {
    fn start(&self, authority: &Authority) -> (SocketAddr, quinn::Endpoint) {
        let at = "127.0.0.1:0".parse().expect("an address");
        let endpoint = quinn::Endpoint::server(authority.server(), at).expect("a socket");
        let node = self.clone();
        let accepting = endpoint.clone();
        tokio::spawn(async move {
            while let Some(incoming) = accepting.accept().await {
                let node = node.clone();
                tokio::spawn(async move {
                    if let Ok(connection) = incoming.await {
                        node.connections.fetch_add(1, Ordering::SeqCst);
                        node.serve(connection).await;
                    }
                });
            }
        });
        (endpoint.local_addr().expect("bound"), endpoint)
    }

    async fn serve(&self, connection: quinn::Connection) {
        let Ok((mut send, mut receive)) = connection.accept_bi().await else {
            return;
        };
        let mut head = [0; HEAD_BYTES];
        while receive.read_exact(&mut head).await.is_ok() {
            let length = u32::from_be_bytes(head[..4].try_into().expect("four bytes")) as usize;
            let number = u64::from_be_bytes(head[4..].try_into().expect("eight bytes"));
            let mut payload = vec![0; length - NUMBER_BYTES];
            if receive.read_exact(&mut payload).await.is_err() {
                return;
            }
            self.requests.fetch_add(1, Ordering::SeqCst);
            let out = match Call::read(&payload) {
                Ok(call) => self.answer(number, &call, &connection),
                Err(_) => self.answer_commands(number, &payload, &connection),
            };
            let Some(out) = out else {
                continue;
            };
            if send.write_all(&out).await.is_err() {
                return;
            }
            if self.answers_once {
                let _ = send.finish();
            }
        }
    }

    fn is_old(&self) -> bool {
        self.old_from
            .is_some_and(|from| self.connections.load(Ordering::SeqCst) >= from)
    }

    /// Returns the response frame for a request, or `None` to send no response.
    fn answer(&self, number: u64, call: &Call<'_>, connection: &quinn::Connection) -> Option<BytesMut> {
        let mut out = BytesMut::new();
        if self.speaks_version_1 {
            return Some(frame(
                number,
                b"\x01\x09\x02\x26protocol version 2, this side speaks 1",
            ));
        }
        if let Request::Once { mark, write } = call.request {
            return self.answer_once(number, mark, write, connection);
        }
        match fault_selector(&call.request) {
            Some(b"drop once") if self.connections.load(Ordering::SeqCst) > 1 => {}
            Some(b"drop" | b"drop once") => {
                connection.close(1u32.into(), b"told to");
                return None;
            }
            Some(b"silence") => return None,
            Some(b"dropped") => return Some(frame(number, &[])),
            Some(b"nonsense") => return Some(frame(number, &[99])),
            Some(b"newer") => return Some(frame(number, &[2, 99, 0])),
            _ => {}
        }
        self.execute(&call.request, |response| response.encode_frame(number, &mut out));
        Some(out)
    }

    /// Rejects Redis commands as a node of 0.1.4 does if the node is old, and closes the connection otherwise.
    fn answer_commands(
        &self,
        number: u64,
        payload: &[u8],
        connection: &quinn::Connection,
    ) -> Option<BytesMut> {
        let envelope = Envelope::read(payload).expect("the client speaks the protocol");
        assert!(matches!(envelope.action, Action::Commands(_)), "{envelope:?}");
        if self.is_old() {
            let unknown = Unreadable::Newer {
                of: "Action",
                number: 3,
            };
            return Some(frame(number, &unknown.rejection()));
        }
        connection.close(1u32.into(), b"told to");
        None
    }

    /// Handles an exactly-once write. It rejects a mark that has expired, or that would have to be kept for
    /// more than a day.
    fn answer_once(
        &self,
        number: u64,
        mark: Mark,
        write: Slice<'_>,
        connection: &quinn::Connection,
    ) -> Option<BytesMut> {
        self.marks.lock().expect("not poisoned").push(mark);
        let clock = self.clock.load(Ordering::SeqCst) + self.ahead.load(Ordering::SeqCst);
        let left = mark.expires.checked_sub(clock);
        let refusal = match left {
            None | Some(0) => Some(Rejection::Refused(Reason::TimedOut)),
            Some(left) if left > DAY => Some(Rejection::BadRequest("invalid expire time".to_owned())),
            Some(_) => None,
        };
        if let Some(refusal) = refusal {
            let mut out = BytesMut::new();
            Response::Rejected(refusal).encode_frame(number, &mut out);
            return Some(out);
        }
        let request = Request::read_once(write).expect("a write");
        let call = Call {
            timeout_ms: 0,
            request,
        };
        self.answer(number, &call, connection)
    }

    fn execute(&self, request: &Request<'_>, respond: impl FnOnce(Response<'_>)) {
        let mut data = self.data.lock().expect("not poisoned");
        respond(match request {
            Request::Ping => Response::Done,
            Request::Clock => Response::Clock(self.clock.load(Ordering::SeqCst)),
            Request::Put {
                key: Slice(b"refuse"),
                ..
            } => Response::Rejected(Rejection::Refused(Reason::Overloaded)),
            Request::Put {
                key: Slice(b"unknown"),
                ..
            } => Response::Rejected(Rejection::Unknown),
            Request::Put {
                key: Slice(b"drop once"),
                value: Slice(b"large"),
            } => Response::Rejected(Rejection::ValueTooLarge(1)),
            Request::Get { key } => Response::Value(data.get(key.0).map(|v| Versioned {
                value: Slice(v),
                version: 1,
            })),
            Request::Put { key, value } => {
                data.insert(key.0.to_vec(), value.0.to_vec());
                Response::Done
            }
            Request::Delete { key } => Response::Deleted(data.remove(key.0).is_some()),
            Request::Batch { .. } if fault_selector(request) == Some(b"drop once") => {
                Response::Rejected(Rejection::BadRequest("too many ranges".to_owned()))
            }
            Request::Batch { .. } => Response::Done,
            Request::DeleteMany { .. } => Response::Integer(0),
            Request::Increment { .. } if self.is_old() => {
                Response::Rejected(Rejection::BadRequest(UNSUPPORTED.to_owned()))
            }
            Request::Scan {
                start: Slice(b"no page"),
                ..
            } => Response::Rejected(Rejection::Refused(Reason::NoLeader)),
            Request::Scan { start, limit, .. } => {
                let row = |(key, value)| Row {
                    key: Slice(key),
                    value: Some(Slice(value)),
                };
                let mut rest = data.range(start.0.to_vec()..).map(|(k, v)| (&k[..], &v[..]));
                let rows = rest.by_ref().take(*limit as usize).map(row).collect();
                Response::Page {
                    rows,
                    next: rest.next().map(|(key, _)| Slice(key)),
                    omitted: 0,
                }
            }
            Request::Routes { .. } => Response::Routes(self.routes.lock().expect("not poisoned").clone()),
            other => panic!("not part of these tests: {other:?}"),
        });
    }
}

fn frame(number: u64, payload: &[u8]) -> BytesMut {
    let length = (NUMBER_BYTES + payload.len()) as u32;
    BytesMut::from(&[&length.to_be_bytes()[..], &number.to_be_bytes(), payload].concat()[..])
}

/// Returns the bytes that select the fake node's misbehaviour for a request, which are usually its key.
fn fault_selector<'a>(request: &Request<'a>) -> Option<&'a [u8]> {
    match request {
        Request::Get { key } | Request::Put { key, .. } | Request::Increment { key, .. } => Some(key.0),
        Request::DeleteMany { keys } if keys[0].0.starts_with(b"{") || keys[0].0 == b"a" => Some(b"silence"),
        Request::Batch { operations } if operations[0] == Operation::Delete(Slice(b"drop once")) => {
            Some(b"drop once")
        }
        _ => None,
    }
}

async fn connected(node: &FakeNode) -> (Client, quinn::Endpoint) {
    connected_as(node, false).await
}

async fn connected_as(node: &FakeNode, exactly_once: bool) -> (Client, quinn::Endpoint) {
    let authority = Authority::new();
    let (at, endpoint) = node.start(&authority);
    let mut options = ClientOptions::new([at.to_string()], authority.tls());
    options.exactly_once = exactly_once;
    (
        Client::connect(options).await.expect("the node is there"),
        endpoint,
    )
}

#[tokio::test]
async fn reads_see_writes() {
    let (client, _node) = connected(&FakeNode::default()).await;
    assert_eq!(client.get(b"k").await, Ok(None));
    client.put(b"k", b"v").await.expect("written");
    client.put(b"l", &vec![7; 1 << 20]).await.expect("written");
    assert_eq!(
        client.get(b"k").await.expect("found").map(|f| f.value),
        Some("v".into())
    );
    assert_eq!(
        client.get(b"l").await.expect("found").map(|f| f.value.len()),
        Some(1 << 20)
    );
    let page = client.scan(b"", None, 1, true).await.expect("scanned");
    assert_eq!(
        (page.rows, page.next),
        (vec![("k".into(), Some("v".into()))], Some("l".into()))
    );
    assert_eq!(client.delete(b"k").await, Ok(true));
    assert_eq!(client.delete(b"k").await, Ok(false));
}

#[tokio::test]
async fn many_calls_share_one_connection() {
    let node = FakeNode::default();
    let (client, _node) = connected(&node).await;
    let mut calls = tokio::task::JoinSet::new();
    for i in 0..2000_u32 {
        let client = client.clone();
        calls.spawn(async move {
            let key = i.to_be_bytes();
            client.put(&key, &key).await.expect("written");
            let found = client.get(&key).await.expect("read").expect("there");
            assert_eq!(found.value[..], key);
        });
    }
    while let Some(done) = calls.join_next().await {
        done.expect("no call panicked");
    }
    assert_eq!(node.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn refused_unknown_and_timed_out_are_kept_apart() {
    let (client, _node) = connected(&FakeNode::default()).await;
    let soon = client.with_timeout(Duration::from_millis(50));
    assert_eq!(
        client.put(b"refuse", b"v").await,
        Err(Error::Refused(Reason::Overloaded))
    );
    assert_eq!(client.put(b"unknown", b"v").await, Err(Error::Unknown));
    assert_eq!(soon.put(b"silence", b"v").await, Err(Error::Unknown));
    assert_eq!(soon.get(b"silence").await, Err(Error::TimedOut));
    assert_eq!(client.put(b"nonsense", b"v").await, Err(Error::Unknown));
    assert_eq!(client.put(b"dropped", b"v").await, Err(Error::Unknown));
    assert_eq!(client.get(b"dropped").await, Err(Error::Dropped));
    let huge = vec![0; 18 << 20];
    assert!(matches!(
        client.put(b"k", &huge).await,
        Err(Error::ValueTooLarge(_))
    ));
}

#[tokio::test]
async fn a_lost_connection_makes_writes_unknown_and_reads_are_retried() {
    let node = FakeNode::default();
    let (client, _node) = connected(&node).await;
    assert_eq!(client.get(b"drop once").await, Ok(None), "a read is sent again");
    assert_eq!(node.connections.load(Ordering::SeqCst), 2);
    assert_eq!(
        client.put(b"drop", b"v").await,
        Err(Error::Unknown),
        "a write is not"
    );
    client.put(b"k", b"v").await.expect("the client has reconnected");
    assert_eq!(node.connections.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn by_default_a_write_is_retried_with_the_same_mark() {
    let authority = Authority::new();
    let node = FakeNode::default();
    let (at, _node) = node.start(&authority);
    let options = ClientOptions::new([at.to_string()], authority.tls());
    let client = Client::connect(options).await.expect("the node is there");
    assert_eq!(client.put(b"drop once", b"v").await, Ok(()));
    let marks = node.marks.lock().expect("not poisoned");
    assert_eq!(marks[..], [marks[0]; 2]);
}

const DAY: u64 = 24 * 60 * 60 * 1000;

/// The monotonic clock of a suspended machine stops, so to the client the nodes' clocks appear to have
/// jumped.
#[tokio::test]
async fn writes_continue_after_a_client_pause_or_a_step_of_the_node_clocks() {
    let node = FakeNode::default();
    node.clock.store(30 * DAY, Ordering::SeqCst);
    let (client, _node) = connected_as(&node, true).await;
    client.put(b"k", b"1").await.expect("written");
    for (clock, value) in [(31 * DAY, b"2"), (2 * DAY, b"3")] {
        node.clock.store(clock, Ordering::SeqCst);
        let mut writes = tokio::task::JoinSet::new();
        for _ in 0..20 {
            let client = client.clone();
            writes.spawn(async move { client.put(b"k", value).await });
        }
        while let Some(written) = writes.join_next().await {
            assert_eq!(written.expect("no call panicked"), Ok(()));
        }
        let marks = || node.marks.lock().expect("not poisoned").len();
        let before = marks();
        client.put(b"k", value).await.expect("written");
        assert_eq!(marks(), before + 1, "the new time is remembered");
    }
}

#[tokio::test]
async fn a_range_whose_clock_is_ahead_takes_writes() {
    let node = FakeNode::default();
    node.clock.store(30 * DAY, Ordering::SeqCst);
    let (client, _node) = connected_as(&node, true).await;
    for (ahead, outcome) in [(DAY / 24, Ok(())), (DAY, Err(Error::TimedOut))] {
        node.ahead.store(ahead, Ordering::SeqCst);
        assert_eq!(client.put(b"k", b"1").await, outcome);
    }
}

#[tokio::test]
async fn a_write_that_may_have_taken_effect_keeps_its_mark() {
    let node = FakeNode::default();
    node.clock.store(30 * DAY, Ordering::SeqCst);
    let (client, _node) = connected_as(&node, true).await;
    let client = client.with_timeout(Duration::from_millis(600));
    let write = client.put(b"unknown", b"v");
    let clock = node.clock.clone();
    let sleep = async {
        while node.marks.lock().expect("not poisoned").is_empty() {
            tokio::task::yield_now().await;
        }
        clock.store(31 * DAY, Ordering::SeqCst);
    };
    let (outcome, ()) = tokio::join!(write, sleep);
    assert_eq!(outcome, Err(Error::Unknown));
    let marks = node.marks.lock().expect("not poisoned");
    assert!(marks.len() > 1 && marks.iter().all(|mark| mark.number == marks[0].number));
}

#[tokio::test]
async fn another_endpoint_takes_over() {
    let authority = Authority::new();
    let node = FakeNode::default();
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let silent = silent.local_addr().expect("bound").to_string();
    let (first, endpoint) = node.start(&authority);
    let (second, _alive) = node.start(&authority);
    let endpoints = [silent, first.to_string(), second.to_string()];
    let started = Instant::now();
    let client = Client::connect(ClientOptions::new(endpoints, authority.tls()))
        .await
        .expect("connected");
    assert!(
        started.elapsed() < Duration::from_secs(2),
        "a silent endpoint is not waited for"
    );
    endpoint.close(0u32.into(), b"stopping");
    client.get(b"k").await.expect("served by the other node");
}

#[tokio::test]
async fn certificates_of_another_ca_fail_the_connection() {
    let authority = Authority::new();
    let stranger = Authority::new();
    let (at, _node) = FakeNode::default().start(&authority);
    let (chain, key) = stranger.issue("client-test");
    let forged = Tls::from_der(authority.ca.clone(), chain, key).expect("usable");
    for tls in [stranger.tls(), forged] {
        let options = ClientOptions::new([at.to_string()], tls);
        let error = Client::connect(options).await.err().expect("refused").to_string();
        assert!(
            error.contains("certificate") || error.contains("Issuer"),
            "{error}"
        );
    }
}

/// Sets the routes of both nodes, so that node `second` leads the keys from "m" on, and node 1 leads the
/// others.
fn lead(nodes: &[FakeNode; 2], second: u64) {
    let row = |start: &[u8], leader| RouteRow {
        start: start.to_vec(),
        leader: Some(leader),
    };
    for (node, id) in nodes.iter().zip(1..) {
        let ranges = vec![row(b"", 1), row(b"m", second)];
        *node.routes.lock().expect("not poisoned") = Routes { node: id, ranges };
    }
}

fn holds(node: &FakeNode, key: &[u8]) -> bool {
    node.data.lock().expect("not poisoned").contains_key(key)
}

#[tokio::test]
async fn a_pool_asks_the_leader_and_follows_it() {
    let authority = Authority::new();
    let nodes = [FakeNode::default(), FakeNode::default()];
    lead(&nodes, 2);
    let (first, _one) = nodes[0].start(&authority);
    let (second, two) = nodes[1].start(&authority);
    let options = ClientOptions::new([first.to_string(), second.to_string()], authority.tls());
    let pool = Pool::connect(options, 3).await.expect("connected");
    for key in [&b"a"[..], b"z"] {
        pool.for_key(key).put(key, b"v").await.expect("written");
    }
    assert!(holds(&nodes[0], b"a") && holds(&nodes[1], b"z"));
    assert!(!holds(&nodes[0], b"z") && !holds(&nodes[1], b"a"));

    lead(&nodes, 1);
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds(&nodes[0], b"z") {
        assert!(Instant::now() < deadline, "the pool never learns who leads now");
        pool.for_key(b"z").put(b"z", b"v").await.expect("written");
        // pace: poll, because the pool refreshes its routes only once a second.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    lead(&nodes, 2);
    two.close(0u32.into(), b"stopping");
    pool.for_key(b"zz").put(b"zz", b"v").await.ok();
    pool.for_key(b"zzz")
        .put(b"zzz", b"v")
        .await
        .expect("the node that is left serves it");
    assert!(holds(&nodes[0], b"zzz"));
}

#[tokio::test]
async fn a_pool_returns_to_a_node_that_did_not_respond_at_first_and_loses_no_request() {
    let authority = Authority::new();
    let nodes = [FakeNode::default(), FakeNode::default()];
    lead(&nodes, 2);
    let (first, _one) = nodes[0].start(&authority);
    let (second, two) = nodes[1].start(&authority);
    two.set_server_config(None);
    let options = ClientOptions::new([first.to_string(), second.to_string()], authority.tls());
    let pool = Pool::connect(options, 2).await.expect("connected");
    two.set_server_config(Some(authority.server()));
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds(&nodes[1], b"z") {
        assert!(Instant::now() < deadline, "the pool never uses the second node");
        pool.connections()[1].put(b"a", b"v").await.expect("written");
        pool.for_key(b"z").put(b"z", b"v").await.expect("written");
    }
}

impl FakeNode {
    fn old_from(connection: usize) -> FakeNode {
        FakeNode {
            old_from: Some(connection),
            ..FakeNode::default()
        }
    }

    /// Returns the number of requests that have arrived since the last call.
    fn take_requests(&self) -> usize {
        self.requests.swap(0, Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_node_that_speaks_only_version_1_fails_the_connection_with_an_upgrade_hint() {
    let authority = Authority::new();
    let node = FakeNode {
        speaks_version_1: true,
        ..FakeNode::default()
    };
    let (at, _node) = node.start(&authority);
    let options = ClientOptions::new([at.to_string()], authority.tls());
    let error = Client::connect(options).await.err().expect("refused");
    assert_eq!(error.cause(), ConnectCause::OldNode);
    assert!(error.to_string().ends_with("upgrade the node"), "{error}");
}

#[tokio::test]
async fn an_old_node_serves_old_calls_and_newer_ones_fail_with_an_upgrade_hint() {
    for exactly_once in [false, true] {
        let (client, _node) = connected_as(&FakeNode::old_from(1), exactly_once).await;
        assert_eq!(client.put(b"k", b"1").await, Ok(()));
        let error = client.increment(b"k", 1).await.unwrap_err();
        assert!(
            error.is_unsupported() && error.to_string().ends_with("upgrade the node"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn commands_fail_on_an_old_node_with_an_upgrade_hint() {
    let (client, _node) = connected(&FakeNode::old_from(1)).await;
    // The task also shows that the futures are `Send`.
    let errors = tokio::spawn(async move {
        [
            client.hget(b"k", b"f").await.err(),
            client.hset(b"k", &[("f", "v")]).await.err(),
            client.sadd(b"k", &["m"]).await.err(),
            client.zadd(b"k", &[("m", 1.0)]).await.err(),
            client.exec(&[&["DEL", "k"]]).await.err(),
            client.eval("return 1", &[], &[]).await.err(),
        ]
    });
    for error in errors.await.expect("no panic") {
        assert!(
            matches!(&error, Some(Error::Unsupported(why)) if why.contains("upgrade the node")),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_command_is_sent_again_only_if_it_is_known_to_read() {
    let node = FakeNode::default();
    let (client, _node) = connected_as(&node, true).await;
    node.take_requests();
    assert_eq!(client.lpop(b"k").await, Err(Error::Unknown));
    assert_eq!(node.take_requests(), 1);
    assert_eq!(client.hget(b"k", b"f").await, Err(Error::Disconnected));
}

#[tokio::test]
async fn a_retry_that_an_old_node_rejects_has_an_unknown_outcome() {
    let (client, _node) = connected_as(&FakeNode::old_from(2), true).await;
    let client = client.with_timeout(Duration::from_secs(2));
    assert_eq!(client.increment(b"drop once", 1).await, Err(Error::Unknown));
}

#[tokio::test]
async fn a_response_of_a_newer_version_fails_with_an_upgrade_hint() {
    let (client, _node) = connected(&FakeNode::default()).await;
    let why = client.get(b"newer").await.unwrap_err().to_string();
    assert!(
        why.contains("Response number 99") && why.ends_with("upgrade flotilla-client"),
        "{why}"
    );
    assert_eq!(client.put(b"newer", b"v").await, Err(Error::Unknown));
}

#[tokio::test]
async fn a_scan_reads_no_page_before_it_is_wanted_and_ends_at_an_error() {
    let node = FakeNode::default();
    let (client, _node) = connected(&node).await;
    for key in ["a", "b", "c", "d", "no page"] {
        client.put(key.as_bytes(), b"v").await.unwrap();
    }
    node.take_requests();
    let rows = client.scan_prefix(b"").page_rows(2).map_ok(|(key, _)| key);
    // Move the stream to another task, as callers will, which requires it to be `Send`.
    let mut rows = tokio::spawn(async { rows }).await.unwrap();
    for (key, pages) in [("a", 1), ("b", 0), ("c", 1), ("d", 0)] {
        assert_eq!(rows.next().await, Some(Ok(key.into())));
        assert_eq!(node.take_requests(), pages, "{key}");
    }
    assert_eq!(
        rows.collect::<Vec<_>>().await,
        [Err(Error::Refused(Reason::NoLeader))]
    );
}

#[tokio::test]
async fn a_call_for_several_keys_has_one_deadline_and_reports_unsent_keys() {
    let (client, _node) = connected(&FakeNode::default()).await;
    let keys: Vec<String> = (0..300).map(|number| format!("{{{number:03}}}")).collect();
    let client = client.with_timeout(Duration::from_millis(300));
    let failed = tokio::spawn(async move { client.delete_many(&keys).await })
        .await
        .unwrap()
        .unwrap_err()
        .failed;
    assert_eq!(failed[255..257], [(255, Error::Unknown), (256, Error::TimedOut)]);
    assert_eq!(failed.len(), 300);
}

#[tokio::test]
async fn a_key_without_an_answer_holds_up_no_other() {
    let (client, _node) = connected(&FakeNode::default()).await;
    let others = (0..300).map(|number| format!("k{number}"));
    let keys: Vec<String> = others.chain(["a".to_owned()]).collect();
    assert_eq!(
        client.delete_many(&keys).await.unwrap_err().failed,
        [(300, Error::Unknown)]
    );
}

#[tokio::test]
async fn first_writes_do_not_wait_for_each_others_timeouts() {
    let (client, node) = connected_as(&FakeNode::default(), true).await;
    node.close(0u32.into(), b"gone");
    let pairs: Vec<_> = (0..200).map(|key| ([key], b"v")).collect();
    let client = client.with_timeout(Duration::from_millis(300));
    let written = tokio::time::timeout(Duration::from_secs(20), client.put_many(&pairs)).await;
    assert_eq!(written.unwrap().unwrap_err().failed.len(), 200);
}

#[tokio::test]
async fn a_retry_that_exceeds_the_limits_of_a_node_has_an_unknown_outcome() {
    let (client, _node) = connected_as(&FakeNode::default(), true).await;
    client.with_timeout(Duration::MAX).put(b"k", b"v").await.unwrap();
    let client = client.with_timeout(Duration::from_secs(2));
    assert_eq!(client.put(b"drop once", b"large").await, Err(Error::Unknown));
}

#[tokio::test]
async fn more_is_written_at_once_than_the_queue_holds() {
    let (client, _node) = connected_as(&FakeNode::default(), true).await;
    let client = client.with_timeout(Duration::from_secs(120));
    let written = tokio::spawn(async move {
        let value = vec![0; 1 << 20];
        let pairs: Vec<_> = (0..66).map(|key| ([key], &value)).collect();
        client.put_many(&pairs).await
    });
    assert_eq!(written.await.unwrap(), Ok(()));
}

#[tokio::test]
async fn a_request_larger_than_a_frame_is_not_sent() {
    let (client, _node) = connected(&FakeNode::default()).await;
    let large = vec![0; 16 << 20];
    let swapped = client.cas(b"k", Condition::Value(&large), None).await;
    assert!(matches!(swapped, Err(Error::ValueTooLarge(_))), "{swapped:?}");
    assert!(matches!(
        client.scan(&large, None, 1, true).await,
        Err(Error::ValueTooLarge(_))
    ));
}

#[test]
fn a_blocking_client_keeps_its_connection_between_calls() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = FakeNode::default();
    let authority = Authority::new();
    let (at, _endpoint) = runtime.block_on(async { node.start(&authority) });
    let client = blocking::Client::connect(ClientOptions::new([at.to_string()], authority.tls())).unwrap();
    // pace: stay idle for longer than the idle timeout, so that only keep-alives can preserve the connection.
    std::thread::sleep(flotilla_client::internal::limits::IDLE_TIMEOUT * 2);
    assert_eq!(client.put(b"k", b"v"), Ok(()));
    assert_eq!(node.connections.load(Ordering::SeqCst), 1);
    let rows = client.scan_prefix(b"k");
    drop(client);
    assert_eq!(rows.collect::<Vec<_>>(), [Ok(("k".into(), "v".into()))]);
}

#[test]
fn errors_for_pem_in_memory_name_the_invalid_part() {
    let made = rcgen::generate_simple_self_signed(["client-test".to_owned()]).unwrap();
    let cert = &made.cert.pem()[..];
    let key = &made.signing_key.serialize_pem()[..];
    assert!(Tls::from_pem(cert, cert, key).is_ok());
    let why = |ca, cert, key| Tls::from_pem(ca, cert, key).unwrap_err().to_string();
    assert!(why(key, cert, key).starts_with("<ca>: "));
    assert!(why(cert, "", key).starts_with("<cert>: "));
    assert_eq!(
        why(cert, key, key),
        "<cert>: expected a certificate in PEM format, but found a private key"
    );
    assert_eq!(
        why(cert, cert, cert),
        "<key>: expected a private key in PEM format, but found a certificate"
    );
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    assert!(why(cert, cert, &encrypted).contains("passphrase"));
}

#[tokio::test]
async fn a_batch_whose_retry_is_rejected_has_an_unknown_outcome() {
    let (client, _node) = connected_as(&FakeNode::default(), true).await;
    let client = client.with_timeout(Duration::from_secs(60));
    let writes = [Write::Delete(b"drop once")];
    assert_eq!(client.batch(&writes).await, Err(Error::Unknown));
    assert_eq!(
        client.batch(&writes).await,
        Err(Error::BadRequest("too many ranges".to_owned()))
    );
}

#[tokio::test]
async fn connect_returns_although_the_node_closes_the_stream_at_once() {
    let authority = Authority::new();
    let node = FakeNode {
        answers_once: true,
        ..FakeNode::default()
    };
    let (address, _endpoint) = node.start(&authority);
    let options = ClientOptions::new(vec![address.to_string()], authority.tls());
    let connecting = tokio::time::timeout(Duration::from_secs(20), Client::connect(options));
    let client = connecting.await.expect("connect returns").expect("a client");
    let client = client.with_timeout(Duration::from_millis(100));
    assert!(client.get(b"key").await.is_err());
}
