//! Tests the native gateway against a service with two in-memory ranges, which are split at the key `m`.

mod commands;
mod databases;
mod memory;
mod metering;
mod rights;
mod transactions;

use super::*;
use crate::memory::ClientMemory;
use flotilla_access::{DefaultUser, Guard};
use flotilla_client::internal::limits::{BATCH_OPERATIONS_MAX, TTL_MS_MAX};
use flotilla_client::internal::protocol::spans::SpanRequest;
use flotilla_client::internal::protocol::{
    AuditRow, LoadRow, NodeRow, Request, Routes, SplitOrder, Status, Unreadable,
};
use flotilla_client::internal::protocol::{AuditVerdict, RangeRow, ReplicaRow, SplitReport};
use flotilla_client::internal::protocol::{Call, Expect, Mark, Operation, Row, Slice, UNSUPPORTED};
use flotilla_kv::{self as kv, Answer, Failure};
use flotilla_meta as meta;
use flotilla_range::view::RangeRoute;
use multiraft::{GroupId, NodeId, Outcome, Queried, Refusal, Ticket, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{LazyLock, mpsc};
use tokio::runtime::{Builder, Runtime};
use transport_quic::CertifiedName;
use transport_quic::internal::Client;

/// The runtime for the tasks of the requests whose response a test waits for on its own thread.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime")
});

type Rows = BTreeMap<Bytes, Bytes>;

#[derive(Default)]
struct TwoRanges {
    /// The rows of both ranges. A request sees only its own range, unless its target is `Keys`.
    rows: Mutex<Rows>,
    /// The targets of all requests that were executed.
    targets: Mutex<Vec<Target>>,
    /// If set, every request completes with this outcome instead of being executed.
    outcome: Mutex<Option<Outcome>>,
    /// The tickets of the requests that were left unanswered because `keep` is set.
    kept: Mutex<Vec<Ticket>>,
    keep: bool,
    /// The cluster's feature level, if it is lower than that of this build.
    level: Option<u16>,
}

impl Service for TwoRanges {
    fn submit(&self, request: service::Request, ticket: Ticket) {
        if self.keep {
            self.kept.lock().push(ticket);
            return;
        }
        if let Some(outcome) = self.outcome.lock().clone() {
            return ticket.answer(outcome);
        }
        self.targets.lock().push(request.target.clone());
        let (start, end): (&[u8], Option<&[u8]>) = match &request.target {
            Target::Key(key) if self.group_of(key) == GroupId(2) => (b"", Some(b"m")),
            Target::Key(_) => (b"m", None),
            Target::Keys(_) => (b"", None),
            Target::Group(group) | Target::Batch { group, .. } => panic!("no test addresses {group:?}"),
        };
        let span = kv::Span { start, end };
        let state = &mut *self.rows.lock();
        let answer = match request.kind {
            Kind::Write => {
                let mut applier = kv::Applier::begin_within(state, span);
                let answer = applier.command(Timestamp(1), &request.payload);
                applier.finish();
                answer
            }
            Kind::Read => match kv::evaluate_within(state, &request.payload, Timestamp(1), span) {
                Queried::Answer(answer) => answer,
                Queried::AdvanceClock => panic!("nothing expires here"),
            },
        };
        ticket.answer(Outcome::Answered(answer));
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        GroupId(if key < &b"m"[..] { 2 } else { 3 })
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        let border = Bytes::from("m");
        vec![
            RangeRoute {
                group: GroupId(2),
                start: Bytes::new(),
                end: Some(border.clone()),
            },
            RangeRoute {
                group: GroupId(3),
                start: border,
                end: None,
            },
        ]
    }

    fn allows(&self, level: u16) -> bool {
        self.level.is_none_or(|reached| level <= reached)
    }

    fn layout(&self) -> u64 {
        1
    }
}

type SpanCallback = Box<dyn FnOnce(Bytes) + Send>;

#[derive(Default)]
struct StubAdmin {
    /// If set, the requests for spans and ranges are left unanswered, and their callbacks are added to this list.
    kept: Mutex<Option<Vec<SpanCallback>>>,
}

impl Admin for StubAdmin {
    fn span(self: Arc<Self>, _: &Principal, _: SpanRequest, _: Duration, done: SpanCallback) {
        match &mut *self.kept.lock() {
            Some(kept) => kept.push(done),
            None => done(Response::Done.encode()),
        }
    }

    fn serve(
        self: Arc<Self>,
        _: Arc<Principal>,
        caller: Option<NodeId>,
        request: Request<'_>,
        _: Duration,
        done: ResponseCallback,
    ) {
        assert_eq!(caller, None);
        if let (Request::RangeLs, Some(kept)) = (&request, &mut *self.kept.lock()) {
            return kept.push(Box::new(move |_: Bytes| done(Response::Done)));
        }
        done(match request {
            Request::Clock => Response::Clock(1),
            Request::Status => Response::Status(Status {
                node: 7,
                ..Status::default()
            }),
            Request::RangeLs => Response::Ranges(vec![RangeRow {
                id: 2,
                ..RangeRow::default()
            }]),
            Request::Routes { .. } => Response::Routes(Routes::default()),
            Request::NodeLs => Response::Nodes(vec![NodeRow {
                id: 7,
                ..NodeRow::default()
            }]),
            Request::RangeLoads => Response::Loads(vec![LoadRow {
                range: 2,
                ..LoadRow::default()
            }]),
            Request::Audits => Response::Audits(vec![AuditRow {
                range: 2,
                at: 5,
                verdict: AuditVerdict::Same,
            }]),
            Request::Clocks => Response::Clocks(Vec::new()),
            Request::Picture => Response::Picture(vec![1]),
            Request::Inquire { question } => Response::Inquired(question.0.to_vec()),
            Request::Join { newcomer } => Response::Received(newcomer.0.to_vec()),
            Request::ReplicaShow { range } => Response::Replica((range == 2).then(|| ReplicaRow {
                id: 70,
                ..ReplicaRow::default()
            })),
            Request::RangeSplit(order) => Response::Split(SplitReport {
                borders: order.keys,
                ..SplitReport::default()
            }),
            other => panic!("the gateway has passed on {other:?}"),
        });
    }
}

struct ReplySender(mpsc::Sender<Bytes>);

impl Reply for ReplySender {
    fn send(self, payload: Bytes) {
        self.0.send(payload).expect("the test waits");
    }
}

struct Gateway {
    native: Native,
    options: RespOptions,
    service: Arc<TwoRanges>,
    admin: Arc<StubAdmin>,
    guard: Arc<Guard>,
    /// The session of a client with the certificate `app`.
    session: Arc<Session>,
}

impl Gateway {
    /// Returns the number of requests that the service has left unanswered.
    fn waiting(&self) -> usize {
        self.service.kept.lock().len()
    }

    /// Returns `true` if anything is left of a request, each of which refers to the connection's usage.
    fn has_open_request(&self) -> bool {
        Arc::strong_count(self.session.usage(&self.native.0.usages)) > 1
    }

    fn over(service: TwoRanges) -> Gateway {
        Gateway::with_key_limit(service, 8)
    }

    fn with_key_limit(service: TwoRanges, key_bytes_max: usize) -> Gateway {
        let options = RespOptions {
            key_bytes_max,
            value_bytes_max: 16,
            databases: 300,
            memory: ClientMemory::new(256 << 20),
            ..RespOptions::default()
        };
        let service = Arc::new(service);
        let admin = Arc::new(StubAdmin::default());
        let guard = options.guard.clone();
        Gateway {
            session: session(&guard, "app"),
            guard,
            native: Native::new(service.clone(), admin.clone(), &options),
            options,
            admin,
            service,
        }
    }

    fn new() -> Gateway {
        Gateway::over(TwoRanges::default())
    }

    fn raw(&self, payload: &Bytes) -> Bytes {
        let (sender, receiver) = mpsc::channel();
        let _entered = RUNTIME.enter();
        self.native.call(&self.session, payload, ReplySender(sender));
        receiver
            .recv_timeout(Duration::from_secs(60))
            .expect("a response")
    }

    /// Sends an action for a database, and returns the payload of the response.
    fn send(&self, database: u32, mark: Option<Mark>, action: Action<'_>) -> Bytes {
        let mut envelope = Envelope::new(1000, action);
        let mut frame = bytes::BytesMut::new();
        envelope.database = database;
        envelope.mark = mark;
        envelope.encode_frame(1, &mut frame);
        self.raw(
            &frame
                .freeze()
                .slice(flotilla_client::internal::protocol::HEAD_BYTES..),
        )
    }

    /// Sends a request for a database, and returns the `Debug` representation of the response.
    fn ask_database(&self, database: u32, request: Request<'_>) -> String {
        shown(&Response::read(&self.send(database, None, Action::Request(request))).expect("a response"))
    }

    /// Sends a request, and returns the `Debug` representation of the response.
    fn ask(&self, request: Request<'_>) -> String {
        let mut frame = bytes::BytesMut::new();
        Call {
            timeout_ms: 1000,
            request,
        }
        .encode_frame(1, &mut frame);
        let payload = self.raw(
            &frame
                .freeze()
                .slice(flotilla_client::internal::protocol::HEAD_BYTES..),
        );
        format!(
            "{:?}",
            Response::read(&payload).expect("the gateway speaks the protocol")
        )
    }

    fn put(&self, key: &str, value: &str) {
        let request = Request::Put {
            key: Slice(key.as_bytes()),
            value: Slice(value.as_bytes()),
        };
        assert_eq!(self.ask(request), "Done");
    }
}

fn session(guard: &Arc<Guard>, name: &str) -> Arc<Session> {
    let client = Client {
        name: CertifiedName::Client(name.to_owned()),
        address: ([127, 0, 0, 1], 1).into(),
    };
    Arc::new(Session::new(
        guard.clone(),
        client,
        "a".repeat(64).parse().expect("a digest"),
    ))
}

fn get(key: &[u8]) -> Request<'_> {
    Request::Get { key: Slice(key) }
}

fn scan(start: &'static str, end: Option<&'static str>, limit: u32) -> Request<'static> {
    Request::Scan {
        start: Slice(start.as_bytes()),
        end: end.map(|end| Slice(end.as_bytes())),
        limit,
        values: false,
    }
}

fn shown(response: &Response<'_>) -> String {
    format!("{response:?}")
}

fn page(keys: &[&str], next: Option<&str>) -> String {
    let row = |key: &&'static str| Row {
        key: Slice(key.as_bytes()),
        value: None,
    };
    let keys: Vec<&'static str> = keys
        .iter()
        .map(|key| &*String::leak((*key).to_string()))
        .collect();
    let rows = keys.iter().map(row).collect();
    shown(&Response::Page {
        omitted: 0,
        rows,
        next: next.map(|key| Slice(key.as_bytes())),
    })
}

#[test]
fn keys_are_written_read_and_removed() {
    let gateway = Gateway::new();
    assert_eq!(gateway.ask(get(b"k")), shown(&Response::Value(None)));
    gateway.put("k", "v");
    assert!(
        gateway
            .ask(get(b"k"))
            .starts_with("Value(Some(Versioned { value: Slice([118])")
    );
    assert_eq!(gateway.ask(Request::Delete { key: Slice(b"k") }), "Deleted(true)");
    assert_eq!(
        gateway.ask(Request::Delete { key: Slice(b"k") }),
        "Deleted(false)"
    );
    assert!(!gateway.has_open_request());
}

#[test]
fn compare_and_set_returns_the_version() {
    let gateway = Gateway::new();
    let cas = |expect| Request::Cas {
        key: Slice(b"k"),
        expect,
        value: Some(Slice(b"v")),
    };
    assert_eq!(gateway.ask(cas(Expect::Present)), "Mismatch(None)");
    let swapped = gateway.ask(cas(Expect::Absent));
    let version = swapped
        .strip_prefix("Swapped(")
        .and_then(|v| v.strip_suffix(')'))
        .expect("it is absent");
    let version: u64 = version.parse().expect("a number");
    assert_eq!(
        gateway.ask(cas(Expect::Absent)),
        format!("Mismatch(Some({version}))")
    );
    assert!(gateway.ask(cas(Expect::Version(version))).starts_with("Swapped("));
    assert!(
        gateway
            .ask(cas(Expect::Value(Slice(b"v"))))
            .starts_with("Swapped(")
    );
}

#[test]
fn a_write_that_is_sent_again_takes_effect_once() {
    let gateway = Gateway::new();
    let key = Slice(b"k");
    let value = Slice(b"1");
    let create = Request::Cas {
        key,
        expect: Expect::Absent,
        value: Some(value),
    }
    .encode();
    let send = |number, write: &[u8]| {
        let mark = Mark {
            client: 1,
            number,
            expires: 100,
        };
        let write = Slice(write);
        gateway.ask(Request::Once { mark, write })
    };
    assert_eq!(send(1, &create), "Swapped(1)");
    assert_eq!(send(1, &create), "Swapped(1)");
    assert_eq!(send(2, &create), "Mismatch(Some(1))");
    let nested = Request::Once {
        mark: Mark {
            client: 1,
            number: 3,
            expires: 100,
        },
        write: Slice(&create),
    }
    .encode();
    for nonsense in [&nested[..], &get(b"k").encode(), b""] {
        assert!(send(4, nonsense).contains("BadRequest"), "{nonsense:?}");
    }
}

#[test]
fn scans_walk_from_range_to_range() {
    let gateway = Gateway::new();
    ["a", "b", "n", "o"].iter().for_each(|key| gateway.put(key, "v"));
    assert_eq!(gateway.ask(scan("", None, 1)), page(&["a"], Some("b")));
    assert_eq!(gateway.ask(scan("b", None, 9)), page(&["b"], Some("m")));
    assert_eq!(gateway.ask(scan("m", None, 9)), page(&["n", "o"], None));
    assert_eq!(gateway.ask(scan("a", Some("b"), 9)), page(&["a"], None));
    assert_eq!(gateway.ask(scan("a", Some("m"), 9)), page(&["a", "b"], None));
    assert_eq!(gateway.ask(scan("a", Some("o"), 9)), page(&["a", "b"], Some("m")));
    assert_eq!(gateway.ask(scan("m", Some("o"), 9)), page(&["n"], None));
}

#[test]
fn a_batch_takes_any_keys() {
    let batch = |keys: [&'static [u8]; 2]| Request::Batch {
        operations: keys.map(|key| Operation::Put(Slice(key), Slice(b"v"))).into(),
    };
    let gateway = Gateway::new();
    assert_eq!(gateway.ask(batch([b"{t}a", b"{t}b"])), "Done");
    assert_eq!(*gateway.service.targets.lock(), [Target::Key("{t}a".into())]);
    assert!(gateway.ask(get(b"{t}b")).starts_with("Value(Some"));
    assert_eq!(gateway.ask(batch([b"a", b"z"])), "Done");
    assert!(gateway.ask(get(b"z")).starts_with("Value(Some"));
    assert_eq!(gateway.ask(Request::Batch { operations: vec![] }), "Done");
}

#[test]
fn limits_and_nonsense_are_refused_before_the_service() {
    let gateway = Gateway::new();
    assert_eq!(gateway.ask(get(b"123456789")), "Rejected(KeyTooLarge(8))");
    let value = Slice(b"12345678901234567");
    assert_eq!(
        gateway.ask(Request::Put {
            key: Slice(b"k"),
            value
        }),
        "Rejected(ValueTooLarge(16))"
    );
    assert!(gateway.ask(scan("", None, 0)).starts_with("Rejected(BadRequest"));
    for payload in [&b""[..], &[2], &[2, 0, 0], &[2, 0, 200], &[0xff; 64]] {
        let response = gateway.raw(&Bytes::copy_from_slice(payload));
        let response = Response::read(&response).expect("refused in the protocol's own words");
        assert!(
            matches!(response, Response::Rejected(Rejection::BadRequest(_))),
            "{payload:?}"
        );
    }
    assert!(gateway.service.rows.lock().is_empty());
}

#[test]
fn each_outcome_has_its_own_response() {
    let gateway = Gateway::new();
    let cases = [
        (Outcome::Unknown, "Rejected(Unknown)"),
        (
            Outcome::Refused(Refusal::NotLeader(None)),
            "Rejected(Refused(NoLeader))",
        ),
        (
            Outcome::Refused(Refusal::Overloaded),
            "Rejected(Refused(Overloaded))",
        ),
        (Outcome::Refused(Refusal::NoSpace), "Rejected(Refused(NoSpace))"),
        (Outcome::Refused(Refusal::Stopping), "Rejected(Refused(Stopping))"),
        (Outcome::Answered(Bytes::from_static(b"?")), "Rejected(Unknown)"),
        (
            Outcome::Answered(Answer::Failed(Failure::WrongRange).encode()),
            "Rejected(Refused(Moved))",
        ),
        (
            Outcome::Answered(Answer::Failed(Failure::Locked).encode()),
            "Rejected(Refused(Overloaded))",
        ),
    ];
    for (outcome, expected) in cases {
        *gateway.service.outcome.lock() = Some(outcome);
        assert_eq!(
            gateway.ask(Request::Put {
                key: Slice(b"k"),
                value: Slice(b"v")
            }),
            expected
        );
    }
}

#[test]
fn answers_may_come_late_and_in_any_order() {
    let gateway = Gateway::over(TwoRanges {
        keep: true,
        ..TwoRanges::default()
    });
    let receivers: Vec<_> = (0..3_u64)
        .map(|number| {
            let (sender, receiver) = mpsc::channel();
            let mut frame = bytes::BytesMut::new();
            Call {
                timeout_ms: 1000,
                request: get(b"k"),
            }
            .encode_frame(number, &mut frame);
            let payload = frame
                .freeze()
                .slice(flotilla_client::internal::protocol::HEAD_BYTES..);
            gateway
                .native
                .call(&gateway.session, &payload, ReplySender(sender));
            receiver
        })
        .collect();
    assert_eq!(gateway.waiting(), 3);
    let kept = std::mem::take(&mut *gateway.service.kept.lock());
    for (i, ticket) in kept.into_iter().enumerate().rev() {
        ticket.answer(Outcome::Answered(Answer::Nil.encode()));
        assert_eq!(receivers[i].try_recv(), Ok(Response::Value(None).encode()));
    }
    assert!(!gateway.has_open_request());
}

#[test]
fn the_gateway_answers_queries_about_the_cluster() {
    let gateway = Gateway::new();
    assert_eq!(gateway.ask(Request::Ping), "Done");
    assert!(
        gateway
            .ask(Request::Status)
            .starts_with("Status(Status { cluster_id: \"\", node: 7")
    );
    assert!(
        gateway
            .ask(Request::RangeLs)
            .starts_with("Ranges([RangeRow { id: 2")
    );
    assert!(gateway.ask(Request::NodeLs).starts_with("Nodes([NodeRow { id: 7"));
    let replica = gateway.ask(Request::ReplicaShow { range: 2 });
    assert!(
        replica.starts_with("Replica(Some(ReplicaRow { id: 70"),
        "{replica}"
    );
    assert_eq!(gateway.ask(Request::ReplicaShow { range: 3 }), "Replica(None)");
    assert!(
        gateway
            .ask(Request::RangeLoads)
            .starts_with("Loads([LoadRow { range: 2")
    );
    assert!(
        gateway
            .ask(Request::Audits)
            .starts_with("Audits([AuditRow { range: 2")
    );
    assert_eq!(gateway.ask(Request::Clocks), "Clocks([])");
}

#[test]
fn a_client_of_version_1_is_asked_to_upgrade_and_changes_nothing() {
    let gateway = Gateway::new();
    let put = Bytes::from_static(b"\x01\x88\x27\x02\x01k\x01v");
    assert_eq!(gateway.raw(&put), Unreadable::Version(1).rejection());
    assert_eq!(gateway.ask(get(b"k")), "Value(None)");
}

#[test]
fn a_request_of_a_newer_version_is_rejected_as_unsupported() {
    let gateway = Gateway::new();
    let why = format!("{UNSUPPORTED} (unknown Request number 99)");
    let refusal = Response::Rejected(Rejection::BadRequest(why));
    assert_eq!(
        gateway.raw(&Bytes::from_static(&[2, 3, 9, 99, 0])),
        refusal.encode()
    );
    assert_eq!(gateway.ask(once(1, &[2, 99, 0])), shown(&refusal));
}

#[test]
fn an_admin_request_is_rejected_without_its_condition_or_with_too_many_labels() {
    let gateway = Gateway::new();
    let ask = |command: &meta::Command| {
        let command = Slice(&command.encode());
        gateway.ask(Request::MetaOrder { command })
    };
    let labels = (0..=meta::limits::CHANGED_LABELS_MAX).map(|number| (number.to_string(), None));
    let label = meta::Command::Label {
        node: NodeId(1),
        labels: labels.collect(),
    };
    let rejection = ask(&label);
    assert!(rejection.contains("has no condition"), "{rejection}");
    let condition = meta::Condition {
        nodes: 0,
        labels: Default::default(),
        settings: meta::Settings::default(),
        idle_ranges: Vec::new(),
        majorities: None,
    };
    let rejection = ask(&label.only_if(condition));
    assert!(rejection.contains("too many labels"), "{rejection}");
}

fn once(number: u64, write: &[u8]) -> Request<'_> {
    let mark = Mark {
        client: 1,
        number,
        expires: 100,
    };
    Request::Once {
        mark,
        write: Slice(write),
    }
}

#[test]
fn a_counter_keeps_the_time_that_it_was_made_with_and_counts_a_repetition_once() {
    let gateway = Gateway::new();
    let key = Slice(b"k");
    let add = |by, ttl_ms| Request::Increment { key, by, ttl_ms }.encode();
    assert_eq!(gateway.ask(once(1, &add(5, Some(70)))), "Integer(5)");
    assert_eq!(gateway.ask(once(1, &add(5, Some(70)))), "Integer(5)");
    assert_eq!(gateway.ask(once(2, &add(-7, Some(900)))), "Integer(-2)");
    assert_eq!(gateway.ask(once(3, &add(1, None))), "Integer(-1)");
    assert_eq!(
        gateway.ask(Request::Ttl { key }),
        "Ttl { exists: true, left_ms: Some(70) }"
    );
    gateway.put("k", "text");
    assert!(gateway.ask(once(4, &add(1, Some(70)))).contains("not an integer"));
    assert_eq!(
        gateway.ask(Request::Ttl { key }),
        "Ttl { exists: true, left_ms: None }"
    );
}

#[test]
fn newer_requests_are_checked_before_the_service() {
    let gateway = Gateway::new();
    let key = Slice(b"k");
    let value = Slice(b"v");
    for ttl_ms in [0, TTL_MS_MAX + 1, u64::MAX] {
        let add = Request::Increment {
            key,
            by: 1,
            ttl_ms: Some(ttl_ms),
        };
        for request in [
            Request::PutWithTtl { key, value, ttl_ms },
            once(1, &add.encode()),
            add.clone(),
        ] {
            assert!(
                gateway
                    .ask(request)
                    .contains("the time to live must be between 1 ms")
            );
        }
    }
    assert!(
        gateway
            .ask(Request::Expire {
                key,
                ttl_ms: Some(u64::MAX)
            })
            .contains("between 0 ms")
    );
    let keys = vec![key, value];
    assert_eq!(
        gateway.ask(Request::GetMany { keys: keys.clone() }),
        "Rejected(CrossRange)"
    );
    assert_eq!(gateway.ask(Request::DeleteMany { keys }), "Rejected(CrossRange)");
    let keys = vec![key; BATCH_OPERATIONS_MAX + 1];
    assert!(gateway.ask(Request::GetMany { keys }).contains("more than 4096"));
    assert_eq!(gateway.ask(Request::GetMany { keys: vec![] }), "Values([])");
    assert_eq!(
        gateway.ask(once(1, &Request::DeleteMany { keys: vec![] }.encode())),
        "Integer(0)"
    );
    assert!(gateway.service.rows.lock().is_empty());
}

#[test]
fn more_values_than_a_client_takes_are_not_sent() {
    let gateway = Gateway::new();
    let values = Answer::Values(vec![Some(vec![0; 9 << 20].into()); 2]);
    *gateway.service.outcome.lock() = Some(Outcome::Answered(values.encode()));
    let keys = vec![Slice(b"k"); 2];
    assert!(
        gateway
            .ask(Request::GetMany { keys })
            .contains("ask for fewer keys")
    );
}
