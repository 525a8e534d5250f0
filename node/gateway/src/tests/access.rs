//! Tests logins, the checks of commands, and the ACL command.

use super::{Rig, page, words};
use crate::commands::table::specs;
use crate::limits::OUTPUT_BYTES_UNAUTHENTICATED;
use crate::protocol::spec::Spec;
use crate::testing::MemoryService;
use crate::{Node, RespOptions};
use flotilla_access::catalog::Category;
use flotilla_access::{
    Actor, Certificate, CommandId, DefaultUser, Edit, EditDone, EditError, EditErrorKind, Editor, Event,
    EventKind, EventSink, Guard, Holder, PasswordHash, Port, Role, Setting, Table, UserChange,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

const NO_KEY: &str = "-NOPERM this user has no permissions to access one of the keys used as arguments";
const NOAUTH: &str = "-NOAUTH Authentication required.";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
/// An address of another host. No test connects to it.
const REMOTE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// A gateway node to which a test opens several connections.
struct Site {
    service: Arc<MemoryService>,
    node: Arc<Node>,
    events: Arc<Events>,
}

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl EventSink for Events {
    fn record(&self, event: Event) {
        self.0.lock().push(event);
    }
}

impl Site {
    fn new() -> Site {
        Site::with(Guard::standalone(DefaultUser::Open), Duration::ZERO)
    }

    fn with(guard: Guard, failed_login_delay: Duration) -> Site {
        let service = Arc::new(MemoryService::new(&[b"m"]));
        let events = Arc::new(Events::default());
        guard.set_sink(events.clone());
        let options = RespOptions {
            guard: Arc::new(guard),
            failed_login_delay,
            ..RespOptions::default()
        };
        let node = Node::new(service.clone(), options);
        Site {
            service,
            node,
            events,
        }
    }

    fn connect_from(&self, host: Ipv4Addr, certificate: Option<Certificate>) -> Rig {
        Rig::connect(self.service.clone(), self.node.clone(), host, certificate)
    }

    fn connect(&self) -> Rig {
        self.connect_from(Ipv4Addr::LOCALHOST, None)
    }

    /// Applies `edit` as the command line would.
    fn edit(&self, edit: Edit) {
        let address = (Ipv4Addr::LOCALHOST, 1).into();
        let actor = Actor {
            port: Port::Native,
            address,
            user: "admin".into(),
            certificate: None,
        };
        self.node
            .options
            .guard
            .edit(actor, edit, Box::new(|result| drop(result.unwrap())));
    }

    /// Applies `rules` to the user `u`.
    fn set(&self, rules: &str) {
        self.edit(Edit::SetUsers(vec![change(rules)]));
    }

    /// Replaces the rights of the user `u` with `rules`, and returns a connection that has logged in as `u`.
    fn login(&self, rules: &str) -> Rig {
        self.set(&format!("reset on >p {rules}"));
        let mut rig = self.connect();
        rig.expect(&[("AUTH u p", "+OK")]);
        rig
    }

    /// Returns the user, the action and the result of each event of this kind.
    fn events(&self, kind: EventKind) -> Vec<String> {
        let events = self.events.0.lock();
        let chosen = events.iter().filter(|event| event.kind == kind);
        chosen
            .map(|event| format!("{}/{}/{}", event.actor.user, event.action, event.result))
            .collect()
    }
}

fn change(rules: &str) -> UserChange {
    UserChange {
        name: "u".into(),
        rules: rules.split(' ').map(str::to_owned).collect(),
        ..UserChange::default()
    }
}

fn certificate(name: &str) -> Certificate {
    Certificate {
        holder: Holder::Client(name.into()),
        fingerprint: "ab".repeat(32).parse().unwrap(),
    }
}

/// Returns a command line with a valid number of arguments for each subcommand of `spec`, or for `spec` itself.
fn samples(spec: &Spec) -> Vec<(CommandId, String)> {
    let line = |start: String, arity: i64| {
        let missing = usize::try_from(arity.abs()).unwrap() - start.split(' ').count();
        start + &" 1".repeat(missing) + "\n"
    };
    let of_subcommand = |&(name, arity)| {
        (
            spec.subcommand_id(name),
            line(format!("{} {name}", spec.name), arity),
        )
    };
    match spec.subcommands {
        [] => vec![(spec.id(), line(spec.name.into(), spec.arity))],
        subcommands => subcommands.iter().map(of_subcommand).collect(),
    }
}

/// Sends every command on a new connection of the user `u`, and checks that exactly the commands for which
/// `is_allowed` returns `false` are denied.
fn try_all(site: &Site, is_allowed: impl Fn(CommandId) -> bool) {
    for spec in specs() {
        for (id, line) in samples(spec) {
            let mut rig = site.connect();
            rig.expect(&[("AUTH u p", "+OK")]);
            let reply = rig.send(&line);
            let denial = format!(
                "-NOPERM this user has no permissions to run the '{}' command\r\n",
                id.name()
            );
            if is_allowed(id) || ["auth", "hello", "quit", "reset"].contains(&spec.name) {
                assert!(!reply.starts_with("-NOPERM"), "{line}{reply}");
            } else {
                assert_eq!(reply, denial);
            }
        }
    }
}

#[tokio::test]
async fn every_command_needs_its_right() {
    let site = Site::new();
    site.set("on >p ~* &*");
    try_all(&site, |_| false);
    for category in Category::all() {
        site.set(&format!("-@all +@{}", category.name()));
        try_all(&site, |id| id.is_in(category));
    }
}

#[test]
fn a_role_permits_no_command() {
    let site = Site::new();
    for role in [Role::Viewer, Role::Operator, Role::Backup, Role::Admin] {
        site.edit(Edit::SetUsers(vec![UserChange {
            role: Setting::Set(role),
            ..change("on >p")
        }]));
        try_all(&site, |_| false);
    }
    assert!(
        site.connect()
            .send("ACL SETUSER u >mine\n")
            .starts_with("-NOPERM the user u has a role")
    );
}

#[tokio::test]
async fn every_command_on_data_needs_a_login_its_keys_and_its_database() {
    let site = Site::new();
    for spec in specs().filter(|spec| !spec.is_open()) {
        for (_, line) in samples(spec) {
            assert_eq!(
                words(&site.connect_from(REMOTE, None).send(&line)),
                NOAUTH,
                "{line}"
            );
            if spec.keys.0 != 0 && !line.contains("help") {
                assert_eq!(words(&site.login("+@all ~other").send(&line)), NO_KEY, "{line}");
            }
            if spec.is_about_data() {
                let reply = site.login("+@all ~* db=7").send(&line);
                assert!(
                    reply.starts_with("-NOPERM") && reply.contains("database"),
                    "{line}{reply}"
                );
            }
        }
    }
}

#[test]
fn each_key_needs_the_access_that_its_command_has_to_it() {
    Site::new().login("+@all %R~r* %W~w* ~x*").expect(&[
        ("SET w 1", "+OK"),
        ("SET w get", "+OK"),
        ("SET w 1 GeT", NO_KEY),
        ("SET r 1", NO_KEY),
        ("GET w", NO_KEY),
        ("EXISTS w r", ":1"),
        ("COPY r w", ":0"),
        ("COPY w x", NO_KEY),
        ("RENAME r x", NO_KEY),
        ("BITOP OR x r w", NO_KEY),
        ("MSET x r w r", "+OK"),
        ("MSET x 1 r 1", NO_KEY),
        (
            "FLUSHDB",
            "-NOPERM this user has no permissions to write all keys, as 'flushdb' does",
        ),
        ("GET x", "$1 r"),
    ]);
}

#[test]
fn databases_are_checked_wherever_they_are_named() {
    let denied = |number| format!("-NOPERM this user has no permissions to access database {number}");
    let mut rig = Site::new().login("+@all ~* db=1,2");
    rig.expect(&[("PING", "+PONG"), ("GET a", &denied(0)), ("SELECT 3", &denied(3))]);
    assert_eq!(rig.exec("SELECT 1\nSET a 1"), "*2 +OK +OK");
    rig.expect(&[
        ("MOVE a 0", &denied(0)),
        ("COPY a b DB 2 REPLACE DB 3", &denied(3)),
        ("COPY a 3 DB 2", ":1"),
        (
            "FLUSHALL",
            "-NOPERM this user has no permissions to access all databases, as 'flushall' does",
        ),
        ("FLUSHDB", "+OK"),
        ("RESET", "+RESET"),
        ("AUTH u p", "+OK"),
    ]);
    assert!(rig.exec("SELECT nosuch\nSET a 1").ends_with(&denied(0)[1..]));
}

#[test]
fn a_transaction_is_checked_again_at_exec() {
    let site = Site::new();
    for (rules, reason) in [
        ("resetkeys ~a", "access one of the keys"),
        ("-set", "run the 'set'"),
        ("-exec", "run the 'exec'"),
    ] {
        let mut rig = site.login("+@all ~*");
        rig.send("MULTI\nSET a 1\nSET b 1\n");
        site.set(rules);
        let reply = rig.send("EXEC\n");
        assert!(
            reply.starts_with("-EXECABORT ") && reply.contains(reason),
            "{reply}"
        );
        rig.expect(&[("GET a", "$-1")]);
    }
    assert!(
        site.login("+@all ~a")
            .exec("SET a 1\nSET b 1")
            .starts_with("-EXECABORT ")
    );
    assert!(site.connect().exec("ACL SETUSER v").starts_with("-EXECABORT "));
}

#[test]
fn changes_apply_to_open_connections() {
    let site = Site::new();
    let mut rig = site.login("+get ~a");
    site.set(">new");
    site.set("<p resetkeys ~b");
    rig.expect(&[
        ("GET a", NO_KEY),
        ("GET b", "$-1"),
        ("AUTH u p", WRONGPASS),
        ("GET b", "$-1"),
    ]);
    for edits in [&["off"][..], &["off", "on"], &["resetpass >other"]] {
        let mut rig = site.login("+get ~b");
        edits.iter().for_each(|rules| site.set(rules));
        assert!(
            rig.send("GET b\n").is_empty() && rig.session.is_finished(),
            "{edits:?}"
        );
    }
    let mut rig = site.login("+@all");
    assert_eq!(words(&rig.send("ACL DELUSER u nosuch\nPING\n")), ":1");
    assert!(rig.session.is_finished());
}

#[test]
fn the_ordered_scan_needs_the_rights_of_scan_and_get() {
    let site = Site::new();
    for (rules, options, is_denied) in [
        ("-scan", "", true),
        ("-get", " VALUES", true),
        ("-get", "", false),
    ] {
        let reply = site
            .login(&format!("~* +@all {rules}"))
            .send(&format!("FLOTILLA.SCAN a z{options}\n"));
        assert_eq!(reply.starts_with("-NOPERM"), is_denied, "{rules}: {reply}");
    }
}

#[test]
fn a_password_for_the_default_user_concerns_only_new_logins() {
    let site = Site::new();
    let mut rig = site.connect();
    rig.expect(&[
        ("ACL SETUSER default >secret", "+OK"),
        ("ACL WHOAMI", "$7 default"),
    ]);
    site.connect().expect(&[("PING", NOAUTH), ("AUTH secret", "+OK")]);
    rig.expect(&[("RESET", "+RESET"), ("PING", NOAUTH)]);
}

#[test]
fn a_user_without_a_password_needs_a_trusted_connection() {
    let site = Site::new();
    site.set("on nopass +ping");
    site.connect_from(REMOTE, None).expect(&[
        ("AUTH x", WRONGPASS),
        ("AUTH u x", WRONGPASS),
        ("PING", NOAUTH),
    ]);
    site.connect_from(REMOTE, Some(certificate("other")))
        .expect(&[("PING", "+PONG"), ("AUTH u x", "+OK")]);
}

#[test]
fn the_certificate_of_one_user_does_not_open_another_user_without_a_password() {
    let site = Site::new();
    site.edit(Edit::SetUsers(vec![UserChange {
        certificate: Setting::Set("app".into()),
        ..change("on +ping")
    }]));
    site.connect_from(REMOTE, Some(certificate("app")))
        .expect(&[("PING", "+PONG"), ("AUTH default x", WRONGPASS)]);
}

#[test]
fn a_certificate_logs_in_its_user_until_that_is_removed() {
    let site = Site::new();
    let connect = || site.connect_from(REMOTE, Some(certificate("app")));
    let mut rig = connect();
    rig.expect(&[("ACL WHOAMI", "$7 default"), ("ACL SETUSER v on >p +ping", "+OK")]);
    let certificate = Setting::Set("app".into());
    site.edit(Edit::SetUsers(vec![UserChange {
        certificate,
        ..change("on +acl +client")
    }]));
    rig.expect(&[("ACL WHOAMI", "$1 u"), ("AUTH v p", "+OK"), ("RESET", "+RESET")]);
    assert!(rig.send("CLIENT INFO\n").contains(" user=u "));
    site.edit(Edit::RemoveUsers(vec!["u".into()]));
    assert!(rig.turn().is_empty() && rig.session.is_finished());
    connect().expect(&[
        ("PING", NOAUTH),
        ("AUTH default x", WRONGPASS),
        ("AUTH v p", "+OK"),
    ]);
}

#[test]
fn a_revoked_certificate_is_refused_despite_a_password() {
    let site = Site::new();
    site.set("on >p +ping");
    let connect = || site.connect_from(Ipv4Addr::LOCALHOST, Some(certificate("app")));
    let mut open = connect();
    open.expect(&[("AUTH u p", "+OK")]);
    site.edit(Edit::Revoke(certificate("app").fingerprint, "app".into()));
    assert!(open.turn().is_empty() && open.session.is_finished());
    connect().expect(&[("AUTH u p", "-WRONGPASS the client certificate was revoked")]);
    assert_eq!(
        site.events(EventKind::LoginFailed),
        ["/certificate/the certificate was revoked"]
    );
}

#[test]
fn an_outdated_table_gives_no_access() {
    let site = Site::with(Guard::new(Table::default(), DefaultUser::Open), Duration::ZERO);
    let mut rig = site.connect();
    for command in ["GET a", "KEYS *", "AUTH u x", "HELLO 3 AUTH u x", "ACL LIST"] {
        assert!(
            rig.send(&format!("{command}\n")).starts_with("-CLUSTERDOWN "),
            "{command}"
        );
    }
    rig.expect(&[("PING", "+PONG")]);
    site.edit(Edit::SetUsers(vec![UserChange {
        name: "default".into(),
        ..change(">secret")
    }]));
    site.node.options.guard.set_synchronized();
    rig.expect(&[("GET a", NOAUTH), ("AUTH secret", "+OK"), ("GET a", "$-1")]);
}

#[test]
fn a_login_before_the_synchronization_lasts_only_if_its_password_is_still_valid() {
    for (rules, expected) in [("+get", "$-1"), ("resetpass >other", NOAUTH)] {
        let site = Site::with(
            Guard::new(Table::default(), DefaultUser::Disabled),
            Duration::ZERO,
        );
        let mut rig = site.login("+ping +get ~a");
        assert_eq!(rig.send("PING\n"), "+PONG\r\n");
        assert!(rig.send("GET a\n").starts_with("-CLUSTERDOWN "));
        site.set(rules);
        site.node.options.guard.set_synchronized();
        rig.expect(&[("GET a", expected)]);
    }
}

#[test]
fn a_node_without_its_lease_postpones_commands_and_withholds_the_answers_of_a_changed_user() {
    for (rules, in_flight, postponed) in [(">second", "$-1", "$-1"), ("-get", "-UNKNOWN", "-NOPERM")] {
        let site = Site::new();
        let lease = site.node.options.guard.lease();
        let time = Arc::new(Mutex::new(Duration::ZERO));
        let clock = time.clone();
        lease.require(move || *clock.lock());
        lease.renew(lease.now());
        let mut reader = site.login("+get +ping ~*");
        let mut idle = site.login("+get +ping ~*");
        site.service.hold();
        assert_eq!(reader.send("GET a\n"), "");

        *time.lock() += flotilla_access::LEASE;
        site.service.release(0);
        assert!(reader.turn().is_empty());
        assert_eq!(idle.send("PING\nGET a\n"), "+PONG\r\n");

        site.set(rules);
        lease.renew(lease.now());
        for (rig, expected) in [(&mut reader, in_flight), (&mut idle, postponed)] {
            let mut reply = rig.turn();
            if !site.service.held().is_empty() {
                site.service.release(0);
                reply += &rig.turn();
            }
            assert!(reply.starts_with(expected), "{rules}: {reply}");
        }
    }
}

#[test]
fn the_certificate_of_a_node_that_has_left_is_refused_despite_a_password() {
    let site = Site::new();
    site.set("on >p +ping");
    let of_node = Certificate {
        holder: Holder::NodeAsClient(4),
        ..certificate("")
    };
    let connect = || site.connect_from(Ipv4Addr::LOCALHOST, Some(of_node.clone()));
    let mut open = connect();
    open.expect(&[("AUTH u p", "+OK")]);
    let guard = &site.node.options.guard;
    guard.install(Table {
        version: guard.version() + 1,
        left: [4].into(),
        ..guard.policy().table().clone()
    });
    assert!(open.turn().is_empty() && open.session.is_finished());
    assert!(connect().send("AUTH u p\n").contains("has left the cluster"));
}

#[test]
fn a_failed_login_delays_only_its_own_connection() {
    let delay = Duration::from_secs(3600);
    let site = Site::with(Guard::standalone(DefaultUser::Open), delay);
    let mut rig = site.connect();
    assert_eq!(rig.send("PING\nAUTH u a\nAUTH u b\nPING\n"), "+PONG\r\n");
    assert_eq!(
        site.events(EventKind::LoginFailed).len(),
        1,
        "the second guess has not been tried"
    );
    let mut other = site.connect();
    assert_eq!(other.exec("AUTH u a\nAUTH u b\nAUTH u c"), "");
    assert!(other.session.delayed_until().unwrap() >= rig.session.delayed_until().unwrap() + 2 * delay);
    site.connect().expect(&[("PING", "+PONG")]);
}

#[test]
fn a_client_without_a_user_holds_little_memory() {
    let guard = Guard::standalone(DefaultUser::Password(PasswordHash::of(b"secret")));
    let site = Site::with(guard, Duration::ZERO);
    for start in ["", "AUTH secret\nRESET\n"] {
        let mut rig = site.connect();
        rig.send(start);
        let deadline = rig.session.login_deadline().unwrap();
        rig.session
            .input
            .extend_from_slice("RESET\nGET a\n".repeat(10_000).as_bytes());
        rig.session.advance();
        assert!(rig.session.out.len() < 2 * OUTPUT_BYTES_UNAUTHENTICATED && !rig.session.takes_input());
        assert_eq!(
            rig.session.login_deadline(),
            Some(deadline),
            "RESET gains no time"
        );
    }
}

/// An editor whose edits the test completes.
struct HeldEdits(Arc<Mutex<Vec<EditDone>>>);

impl Editor for HeldEdits {
    fn edit(&self, _: Actor, _: u64, _: Edit, done: EditDone) {
        self.0.lock().push(done);
    }
}

#[test]
fn an_edit_keeps_its_place_in_the_pipeline() {
    let site = Site::new();
    let edits = Arc::new(Mutex::new(Vec::new()));
    site.node
        .options
        .guard
        .set_editor(Box::new(HeldEdits(edits.clone())));
    site.service.hold();
    let mut rig = site.connect();
    assert_eq!(rig.send("SET a 1\nACL SETUSER u\nPING\n"), "");
    rig.session.end();
    assert!(edits.lock().is_empty());
    assert_eq!(rig.release(0), "+OK\r\n");
    assert!(!rig.session.is_finished());
    let done = edits.lock().pop().unwrap();
    done(Err(EditError::new(EditErrorKind::Unavailable, "no majority")));
    assert_eq!(words(&rig.turn()), "-REFUSED CLUSTERDOWN no majority +PONG");
}

#[test]
fn a_bad_rule_is_named_and_changes_nothing() {
    let mut rig = Site::new().connect();
    rig.expect(&[
        (
            "ACL SETUSER u on >planted +nosuch",
            "-ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL",
        ),
        ("ACL USERS", "*1 $7 default"),
        ("ACL SAVE", "+OK"),
    ]);
    for rule in ["<planted", "#planted", "'on >planted'", "\"~\\xff\""] {
        let reply = rig.send(&format!("ACL SETUSER u {rule}\n"));
        assert!(
            reply.starts_with("-ERR ") && !reply.contains("planted"),
            "{reply}"
        );
    }
    assert!(rig.send("ACL LOAD\n").contains("flotilla user import"));
    assert_eq!(rig.send("ACL GENPASS\n").len(), "$64\r\n\r\n".len() + 64);
    assert_ne!(rig.send("ACL GENPASS\n"), rig.send("ACL GENPASS\n"));
}

#[test]
fn denials_and_flushes_are_logged_without_passwords() {
    let site = Site::new();
    site.login("+get")
        .send("GET a\nGET a\nDEL a\nAUTH u planted\nAUTH planted planted\n");
    let mut rig = site.connect();
    let log = words(&rig.send("FLUSHDB\nACL LOG\n"));
    assert!(
        log.starts_with("+OK *4 *14 $5 count :1 $6 reason $4 auth "),
        "{log}"
    );
    assert!(log.contains("count :2 $6 reason $3 key $7 context $8 toplevel $6 object $1 a $8 username $1 u"));
    assert!(!log.contains("planted"));
    rig.expect(&[("ACL LOG RESET", "+OK"), ("ACL LOG", "*0")]);
    assert_eq!(
        site.events(EventKind::Denied)[1..],
        [
            "u/get/no permission for the key",
            "u/del/no permission for the command"
        ]
    );
    assert_eq!(site.events(EventKind::Flush), ["default/flushdb 0/accepted"]);
    let failures = site.events(EventKind::LoginFailed);
    assert!(failures[0].starts_with("u/auth/") && failures[1].starts_with("/auth/"));
}

/// Writes 100 keys for each of the prefixes `a`, `k`, `p` and `z` to databases 0 and 1.
fn site_with_keys() -> Site {
    let site = Site::new();
    let keys =
        ["a", "k", "p", "z"].map(|prefix| (0..100).map(move |number| format!(" {prefix}{number:02} v")));
    let pairs: String = keys.into_iter().flatten().collect();
    site.connect()
        .send(&format!("MSET{pairs}\nSELECT 1\nMSET{pairs}\n"));
    site
}

/// Returns the keys in the replies, which must not be numbers.
fn keys_in(replies: &str) -> Vec<String> {
    replies
        .lines()
        .filter(|line| line.starts_with(char::is_alphabetic))
        .map(str::to_owned)
        .collect()
}

#[test]
fn listings_show_exactly_the_readable_keys() {
    let site = site_with_keys();
    for (rules, count) in [
        ("~k1* %R~z9* %W~a*", 20),
        ("~*07", 4),
        ("~p42", 1),
        ("~?[1-2]?", 80),
        ("", 0),
    ] {
        for database in [0, 1] {
            let mut rig = site.login(&format!("+@all {rules}"));
            rig.send(&format!("SELECT {database}\n"));
            let keys = keys_in(&rig.send("KEYS *\n"));
            assert_eq!(keys.len(), count, "{rules}");
            assert!(
                keys.iter()
                    .all(|key| rig.send(&format!("GET {key}\n")) == "$1\r\nv\r\n")
            );
            let drawn = keys_in(&rig.send(&"RANDOMKEY\n".repeat(20)));
            assert!(drawn.len() == 20.min(count * 20) && drawn.iter().all(|key| keys.contains(key)));
            assert_eq!(scan(&site, &mut rig, &keys), keys, "{rules}");
            assert_eq!(walk(&mut rig, &keys), keys, "{rules}");
        }
    }
}

/// Returns the keys of a complete SCAN, and checks that each cursor stands for one of the `visible` keys.
fn scan(site: &Site, rig: &mut Rig, visible: &[String]) -> Vec<String> {
    let mut cursor = 0;
    let mut found = Vec::new();
    loop {
        let (next, keys) = page(&rig.send(&format!("SCAN {cursor} COUNT 3\n")));
        found.extend(keys);
        let Some(position) = site.node.cursors.position(next) else {
            return found;
        };
        assert!(
            visible.iter().any(|key| position.ends_with(key.as_bytes())),
            "{position:?}"
        );
        cursor = next;
    }
}

/// Returns the keys of a complete FLOTILLA.SCAN, and checks that its positions name only `visible` keys.
fn walk(rig: &mut Rig, visible: &[String]) -> Vec<String> {
    let mut start = String::new();
    let mut found = Vec::new();
    loop {
        let reply = rig.send(&format!(
            "*5\r\n$13\r\nFLOTILLA.SCAN\r\n${}\r\n{start}\r\n$0\r\n\r\n$5\r\nLIMIT\r\n$1\r\n2\r\n",
            start.len()
        ));
        let mut keys = keys_in(&reply);
        if reply.starts_with("*2\r\n$-1\r\n") {
            return [found, keys].concat();
        }
        start = keys.remove(0);
        assert!(
            visible
                .iter()
                .any(|key| key.starts_with(start.trim_end_matches('\0'))),
            "{start:?}"
        );
        assert!(keys.len() <= 2);
        found.extend(keys);
    }
}

#[test]
fn a_forged_cursor_does_not_reveal_whether_a_hidden_key_exists() {
    let site = site_with_keys();
    let mut rig = site.login("+@all ~a* ~k9*");
    let group = flotilla_router::service::Service::group_of(&*site.service, b"k");
    let replies = ["k50", "k50-missing"].map(|key| {
        let cursor = site.node.cursors.number(group, key.into());
        rig.send(&format!("SCAN {cursor}\n"))
    });
    assert_eq!(BTreeSet::from(replies.clone()).len(), 1);
    assert!(replies[0].contains("a00"), "the scan restarts");
}

#[test]
fn channels_need_rights_and_a_subscriber_that_loses_one_is_disconnected() {
    const NO_CHANNEL: &str =
        "-NOPERM this user has no permissions to access one of the channels used as arguments";
    let site = Site::new();
    let mut user = site.login("+@all &news.*");
    let mut admin = site.connect();
    user.expect(&[
        ("PUBLISH news.a other", ":0"),
        ("SPUBLISH other news.a", NO_CHANNEL),
        ("SUBSCRIBE news.a other", NO_CHANNEL),
        ("PSUBSCRIBE news.a*", NO_CHANNEL),
        ("PSUBSCRIBE news.*", "*3 $10 psubscribe $6 news.* :1"),
    ]);
    let denied = admin.send("ACL DRYRUN u SSUBSCRIBE other\n");
    assert!(denied.contains("to access the 'other' channel"), "{denied}");
    assert!(
        words(&admin.send("ACL LOG 1\n")).contains("channel $7 context $8 toplevel $6 object $7 news.a*")
    );
    site.set("&more");
    admin.expect(&[("PUBLISH news.a 1", ":1")]);
    assert!(user.turn().contains("pmessage"));
    site.set("resetchannels &news.a");
    admin.send("PUBLISH news.b 2\n");
    assert_eq!(user.turn(), "");
    assert!(user.session.is_finished());
}

#[test]
fn each_call_of_a_script_needs_its_rights() {
    let site = Site::new();
    let mut user = site.login("+@all -del ~a* %R~z &news db=0");
    let denied = |right: &str| format!("-ERR The user executing the script can't {right}");
    let key = denied("access at least one of the keys mentioned in the command arguments");
    for (call, reply) in [
        ("'set', 'a', 1", "+OK".to_owned()),
        ("'get', 'z'", "$-1".to_owned()),
        ("'set', 'z', 1", key.clone()),
        ("'lmove', 'a', 'b', 'left', 'left'", key),
        ("'del', 'a'", denied("run this command or subcommand")),
        (
            "'publish', 'other', 1",
            denied("publish to the channel mentioned in the command"),
        ),
        ("'select', 1", denied("access database 1")),
    ] {
        user.expect(&[(&format!("EVAL \"return redis.pcall({call})\" 0"), &reply)]);
    }
    user.expect(&[
        (
            "EVAL \"return {redis.acl_check_cmd('get', 'z'), redis.acl_check_cmd('set', 'z', 1)}\" 0",
            "*2 :1 $-1",
        ),
        ("EVAL_RO \"return 1\" 1 z", ":1"),
        (
            "EVAL \"return 1\" 1 z",
            "-NOPERM this user has no permissions to access one of the keys used as arguments",
        ),
    ]);
    assert!(words(&site.connect().send("ACL LOG 2\n")).contains("context $3 lua"));
}

#[test]
fn events_name_only_the_keys_that_the_user_may_read_now() {
    let site = Site::new();
    let mut user = site.login("+@all &* ~shop:* %W~log:* db=0");
    user.send("HELLO 3\nPSUBSCRIBE *\nSUBSCRIBE __keyevent@0__:set __keyspace@0__:token\n");
    let mut announce = |database: u16, key: &'static str| {
        let mut registry = site.node.bus.registry.lock();
        registry.announce(format!("__keyspace@{database}__:{key}"), "set".into(), &|_| true);
        registry.announce(format!("__keyevent@{database}__:set"), key.into(), &|_| true);
        drop(registry);
        user.turn().matches(key).count()
    };
    assert_eq!(announce(0, "shop:1"), 3);
    for (database, key) in [(0, "token"), (0, "log:1"), (1, "shop:1")] {
        assert_eq!(announce(database, key), 0, "{key} of database {database}");
    }
    site.set("resetkeys ~token");
    assert_eq!([announce(0, "shop:1"), announce(0, "token")], [0, 4]);

    // The end of a subscription writes the waiting messages in another way.
    let channel = "__keyevent@0__:set";
    site.node
        .bus
        .registry
        .lock()
        .announce(channel, "shop:1".into(), &|_| true);
    assert!(!user.send("PUNSUBSCRIBE\n").contains("shop"));
}

#[test]
fn a_redirected_invalidation_names_only_the_keys_that_its_receiver_may_read() {
    let site = Site::new();
    site.set("on >p +@all ~shop:*");
    let address = (Ipv4Addr::LOCALHOST, 1).into();
    let client = Arc::new(crate::Client::new(1, address, address));
    let mut user = Rig::of_client(site.service.clone(), site.node.clone(), client.clone(), None);
    user.send("HELLO 3 AUTH u p\n");
    client.redirected.post(&client.wake, |waiting| {
        waiting.has_read_keys = true;
        waiting.add(Some(b"shop:1"));
        waiting.add(Some(b"token"));
    });
    assert_eq!(
        words(&user.turn()),
        ">2 $10 invalidate *1 $6 shop:1 >2 $10 invalidate _"
    );
}
