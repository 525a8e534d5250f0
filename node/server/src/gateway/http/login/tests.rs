//! Tests every route of the HTTP port with every kind of client.

use super::*;
use crate::gateway::http::{Pages, serve};
use crate::gateway::page::Page;
use flotilla_access::{DefaultUser, Event, EventSink, PasswordHash, Role, Table, User};
use flotilla_telemetry::checks::{Check, Health, Kind};
use flotilla_telemetry::metrics::{Identity, Metrics};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const REASON: &str = "/private/path was deleted";
/// The only paths that an anonymous client may use.
const OPEN: [&str; 3] = ["/", "/livez", "/readyz"];

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl EventSink for Events {
    fn record(&self, event: Event) {
        self.0.lock().push(event);
    }
}

/// Returns a table with a user for each role, and the users `app`, `off` and `nopass`. Their password is `a:b`.
fn table(version: u64) -> Table {
    let user = |role| User {
        enabled: true,
        passwords: vec![PasswordHash::of(b"a:b")],
        role,
        ..User::default()
    };
    let others = [
        ("app", user(None)),
        (
            "off",
            User {
                enabled: false,
                ..user(Some(Role::Admin))
            },
        ),
        (
            "nopass",
            User {
                nopass: true,
                passwords: Vec::new(),
                ..user(Some(Role::Admin))
            },
        ),
    ];
    let users = Role::ALL
        .map(|role| (role.name(), user(Some(role))))
        .into_iter()
        .chain(others);
    Table {
        version,
        users: users
            .map(|(name, user)| (name.to_owned(), Arc::new(user)))
            .collect(),
        ..Table::default()
    }
}

fn guard() -> Arc<Guard> {
    Arc::new(Guard::new(table(1), DefaultUser::Open))
}

async fn start(login: Login) -> SocketAddr {
    let metrics = Arc::new(Metrics::new(&Identity {
        cluster: "c".into(),
        node: 1,
    }));
    let failing = Check {
        kind: Kind::Ready,
        name: "data",
        ask: Box::new(|| Err(REASON.to_owned())),
    };
    let pages = Pages {
        health: Arc::new(Health::new(metrics.clone(), vec![failing])),
        metrics,
        refresh: Arc::new(|| ()),
        page: Page::default(),
        login,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, None, pages, std::future::pending()));
    address
}

/// Returns the status and the whole text of the response. Empty `credentials` are not sent.
async fn get(address: SocketAddr, path: &str, credentials: &str) -> (u16, String) {
    let header = match credentials {
        "" => String::new(),
        _ => format!("authorization: Basic {}\r\n", STANDARD.encode(credentials)),
    };
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{header}connection: close\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut response = String::new();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    (response[9..12].parse().unwrap(), response)
}

#[test]
fn every_route_has_a_right() {
    // axum cannot list the paths of a router, so they are taken from the source.
    let calls = include_str!("../../http.rs").split(".route(").skip(1);
    let routed: BTreeSet<&str> = calls.filter_map(|call| call.split('"').nth(1)).collect();
    assert_eq!(routed, ROUTES.iter().map(|(path, _)| *path).collect());
}

#[tokio::test]
async fn every_route_admits_exactly_the_users_with_a_role() {
    let open = start(Login::Off).await;
    let closed = start(Login::Users(guard())).await;
    let unjoined = start(Login::NoUsers).await;
    for (path, _) in routes() {
        let (served, _) = get(open, path, "").await;
        assert!(![401, 403, 404].contains(&served), "{path}: {served}");
        for role in Role::ALL {
            assert_eq!(
                get(closed, path, &format!("{role}:a:b")).await.0,
                served,
                "{path} {role}"
            );
        }
        let rejected = async |address, credentials, status| {
            let expected = if OPEN.contains(&path) { served } else { status };
            assert_eq!(
                get(address, path, credentials).await.0,
                expected,
                "{path} {credentials}"
            );
        };
        tokio::join!(
            rejected(closed, "", 401),
            rejected(closed, "admin:a", 401),
            rejected(closed, "off:a:b", 401),
            rejected(closed, "nopass:", 401),
            rejected(closed, "default:", 401),
            rejected(closed, "app:a:b", 403),
            rejected(unjoined, "admin:a:b", 503),
        );
    }
    for path in ["/metrics/", "//metrics", "/%6detrics", "/livez/../metrics"] {
        assert_eq!(get(closed, path, "").await.0, 404, "{path}");
    }
}

#[tokio::test]
async fn probes_give_reasons_only_to_users_with_a_role() {
    let address = start(Login::Users(guard())).await;
    for credentials in ["", "app:a:b", "viewer:wrong"] {
        let (status, text) = get(address, "/readyz?verbose", credentials).await;
        assert!(
            status == 503 && text.contains("[-]data failed") && !text.contains(REASON),
            "{text}"
        );
    }
    assert!(get(address, "/readyz", "viewer:a:b").await.1.contains(REASON));
    assert!(
        get(start(Login::Off).await, "/readyz", "")
            .await
            .1
            .contains(REASON)
    );
}

#[tokio::test]
async fn failures_are_delayed_and_recorded_without_unknown_names() {
    let guard = guard();
    let events = Arc::new(Events::default());
    guard.set_sink(events.clone());
    let address = start(Login::Users(guard.clone())).await;
    assert!(
        get(address, "/metrics", "")
            .await
            .1
            .contains("www-authenticate: Basic")
    );
    for (path, credentials) in [("/metrics", "viewer:wrong"), ("/livez?secret", "mistyped:")] {
        let begun = Instant::now();
        get(address, path, credentials).await;
        assert!(begun.elapsed() >= FAILURE_DELAY);
    }
    get(address, "/ui/", "app:a:b").await;
    assert_eq!(get(address, "/metrics", "viewer:a:b").await.0, 200);
    let events = std::mem::take(&mut *events.0.lock());
    let events: Vec<_> = events
        .iter()
        .map(|it| (it.kind, &it.actor.user[..], &it.action[..]))
        .collect();
    let expected = [
        (EventKind::LoginFailed, "viewer", "/metrics"),
        (EventKind::LoginFailed, "", "/livez"),
        (EventKind::Denied, "app", "/ui/"),
    ];
    assert_eq!(events, expected);

    let mut next = table(2);
    next.users.remove("viewer");
    guard.install(next);
    assert_eq!(get(address, "/metrics", "viewer:a:b").await.0, 401);
}

#[test]
fn only_well_formed_basic_credentials_are_read() {
    assert_eq!(
        basic_credentials(b"bAsIc  YTpiOmM="),
        Some(("a".to_owned(), b"b:c".to_vec()))
    );
    for header in [
        "",
        "Basic",
        "Basic !",
        "Basic YQ==",
        "Bearer YTpiOmM=",
        "Basic /zpi",
    ] {
        assert_eq!(basic_credentials(header.as_bytes()), None, "{header}");
    }
}
