//! Tests the whole gateway without sockets: ordering, limits, authentication and errors. Also generates and
//! checks docs/reference/redis-commands.md.

use crate::commands::table::specs;
use crate::connection::session::Session;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::testing::MemoryService;
use crate::{Client, Node, RespOptions};
use flotilla_access::{Certificate, DefaultUser, Guard, PasswordHash};
use flotilla_range::seams::{self, Check};
use flotilla_router::service::Kind;
use multiraft::{AnswerSink, GroupId, Outcome, Refusal};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

mod access;
mod arrays;
mod batches;
mod bitfield;
mod blocking;
mod bounds;
mod combining;
mod costly;
mod costs;
mod databases;
mod delegation;
mod draws;
mod expansion;
mod failover;
mod fences;
mod forms;
mod functions;
mod hash;
mod held_reads;
mod honesty;
mod hyperloglog;
mod inline;
mod joined;
mod leased_reads;
mod list;
mod long_reads;
mod mixed_batches;
mod monitor;
mod order;
mod peer_calls;
mod pieces;
mod program_faults;
mod programs;
mod pubsub;
mod repeats;
mod script;
mod script_time;
mod set;
mod sharing;
mod sorted_set;
mod splits;
mod staging;
mod statistics;
mod stream;
mod strict;
mod tenants;
mod tracking;
mod transactions;
mod watching;

/// A test fixture with one session over two ranges, groups 2 and 3, which are split at the key `m`.
pub(crate) struct Rig {
    pub(crate) service: Arc<MemoryService>,
    node: Arc<Node>,
    session: Session,
    answers: Arc<Answers>,
}

/// The outcomes that a session has not got yet, and whether its client has withdrawn its requests.
#[derive(Default)]
struct Answers(Mutex<Vec<(u64, Outcome)>>, std::sync::atomic::AtomicBool);

impl AnswerSink for Answers {
    fn answer(&self, number: u64, outcome: Outcome) {
        self.0.lock().push((number, outcome));
    }

    fn may_propose(&self, _number: u64, _term: multiraft::Term) -> bool {
        !self.1.load(std::sync::atomic::Ordering::Relaxed)
    }
}

impl Rig {
    pub(crate) fn new(options: RespOptions) -> Rig {
        Rig::over(Arc::new(MemoryService::new(&[b"m"])), options)
    }

    /// Returns a session on a new gateway node that uses `service`.
    fn over(service: Arc<MemoryService>, options: RespOptions) -> Rig {
        let node = Node::new(service.clone(), options);
        Rig::connect(service, node, Ipv4Addr::LOCALHOST, None)
    }

    /// Returns a session on `node` for a client on `host`.
    fn connect(
        service: Arc<MemoryService>,
        node: Arc<Node>,
        host: Ipv4Addr,
        certificate: Option<Certificate>,
    ) -> Rig {
        let address = SocketAddr::from((host, 1));
        Rig::of_client(
            service,
            node,
            Arc::new(Client::new(7, address, address)),
            certificate,
        )
    }

    fn of_client(
        service: Arc<MemoryService>,
        node: Arc<Node>,
        client: Arc<Client>,
        certificate: Option<Certificate>,
    ) -> Rig {
        let answers = Arc::new(Answers::default());
        let session = Session::new(node.clone(), client, certificate, answers.clone());
        Rig {
            service,
            node,
            session,
            answers,
        }
    }

    /// Returns the session of another client on the same node.
    fn beside(&self, id: u64) -> Rig {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let client = Arc::new(Client::new(id, address, address));
        Rig::of_client(self.service.clone(), self.node.clone(), client, None)
    }

    /// Executes commands without waiting for programs, which may need the end of the runtime's turn.
    fn begin(&mut self, input: &str) {
        self.session.input.extend_from_slice(input.as_bytes());
        self.session.advance();
    }

    /// Sends inline commands or raw RESP, and returns the replies that are ready.
    pub(crate) fn send(&mut self, input: &str) -> String {
        self.session.input.extend_from_slice(input.as_bytes());
        self.turn()
    }

    /// Sends each line as if it arrived in a packet of its own, so that the commands form no batch.
    fn send_apart(&mut self, input: &str) -> String {
        input.split_inclusive('\n').map(|line| self.send(line)).collect()
    }

    pub(crate) fn turn(&mut self) -> String {
        String::from_utf8_lossy(&self.turn_bytes()).into_owned()
    }

    /// Advances the session until no answer is left, and returns its output after checking that it is well formed.
    fn turn_bytes(&mut self) -> Vec<u8> {
        loop {
            self.session.advance();
            // Programs run on other threads, until they end or one of their requests is held back.
            while !self.node.router.programs.is_idle() && self.service.held().is_empty() {
                std::thread::yield_now();
            }
            let answers = std::mem::take(&mut *self.answers.0.lock());
            if answers.is_empty() {
                let out = self.session.out.split();
                strict::count_replies(&out, None);
                return out.into();
            }
            for (number, outcome) in answers {
                self.session.on_answer(number, outcome);
            }
        }
    }

    pub(crate) fn release(&mut self, at: usize) -> String {
        self.service.release(at);
        self.turn()
    }

    /// Answers all requests that the test service holds back, including any that the answers trigger. Returns
    /// the replies.
    pub(crate) fn finish(&mut self) -> String {
        let mut replies = String::new();
        while !self.service.held().is_empty() {
            replies += &self.release(0);
        }
        replies
    }

    /// Sends each command, and checks the `words` of its reply.
    #[track_caller]
    fn expect(&mut self, dialogue: &[(&str, &str)]) {
        for (command, reply) in dialogue {
            assert_eq!(words(&self.send(&format!("{command}\n"))), *reply, "{command}");
        }
    }

    /// Runs `commands` as a transaction, and returns the `words` of the reply to EXEC.
    fn exec(&mut self, commands: &str) -> String {
        self.send(&format!("MULTI\n{commands}\n"));
        words(&self.send("EXEC\n"))
    }
}

/// Returns `replies` on one line.
fn words(replies: &str) -> String {
    replies.trim_end().replace("\r\n", " ")
}

/// Lets the current runtime end its turn.
async fn end_turn() {
    for _ in 0..6 {
        tokio::task::yield_now().await;
    }
}

/// Returns the results of `scenario` without and with the seeded bug that skips `check` on this thread.
async fn with_and_without<T>(check: Check, scenario: impl AsyncFn() -> T) -> [T; 2] {
    let sound = scenario().await;
    seams::set(Some(check), || {});
    let seeded = scenario().await;
    seams::set(None, || {});
    [sound, seeded]
}

const LEFT: GroupId = GroupId(2);
const RIGHT: GroupId = GroupId(3);

#[test]
fn commands_sent_before_a_half_close_are_executed() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    let mut replies = rig.send("WATCH a\nMULTI\nSET a 1\nEXEC\n");
    rig.session.end();
    replies += &rig.turn();
    while !rig.service.held().is_empty() {
        assert!(!rig.session.takes_input() && !rig.session.is_finished());
        replies += &rig.release(0);
    }
    assert_eq!(replies, "+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
    assert!(rig.session.is_finished());
}

#[test]
fn commands_after_watch_wait_for_it_and_a_transaction_is_one_request() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    let all = "WATCH {a}1\nSET {a}1 x\nMULTI\nINCR {a}2\nGET {a}2\nPING\nEXEC\nGET {a}2\n";
    assert_eq!(rig.send(all), "");
    assert_eq!(rig.service.held(), [(RIGHT, Kind::Read)]);
    assert_eq!(rig.release(0), "", "the absent key needs a version");
    assert_eq!(rig.service.held(), [(RIGHT, Kind::Write)]);
    assert_eq!(rig.release(0), "+OK\r\n");
    assert_eq!(rig.release(0), "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n");
    assert_eq!(rig.service.held(), [(RIGHT, Kind::Write)]);
    assert_eq!(rig.release(0), "*-1\r\n", "the connection's own write counts");
    assert_eq!(rig.release(0), "$-1\r\n");
    rig.send("MULTI\nINCR {a}2\nGET {a}2\nPING\nEXEC\n");
    assert_eq!(rig.service.held(), [(RIGHT, Kind::Write)]);
    assert_eq!(rig.release(0), "*3\r\n:1\r\n$1\r\n1\r\n+PONG\r\n");
}

#[test]
fn exec_is_aborted_after_a_failed_watch() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    rig.send("WATCH a\n");
    rig.service.refuse(0, Outcome::Refused(Refusal::Overloaded));
    assert!(rig.turn().starts_with("-TRYAGAIN "));
    let replies = rig.send("MULTI\nSET a 1\nEXEC\nMULTI\nSET a 1\nEXEC\n");
    assert!(replies.contains("-EXECABORT a WATCH failed"), "{replies}");
    assert_eq!(rig.service.held(), [(LEFT, Kind::Write)], "only the second one");
    rig.service.lose_for_good(0);
    assert!(rig.turn().starts_with("-UNKNOWN "));
}

#[test]
fn the_number_of_watched_keys_is_limited() {
    let mut rig = Rig::new(RespOptions::default());
    let watch = format!("WATCH{}\n", " a".repeat(1024));
    let replies: String = (0..5).map(|_| rig.send(&watch)).collect();
    assert_eq!(replies.matches("+OK").count(), 4);
    assert!(replies.ends_with("-ERR too many watched keys: the limit is 4096; run UNWATCH first\r\n"));
    assert_eq!(rig.send("UNWATCH\nWATCH a\n"), "+OK\r\n+OK\r\n");
}

#[test]
fn the_size_of_a_transaction_is_limited() {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("MULTI\n");
    let value = "v".repeat(1 << 20);
    let mut replies = String::new();
    for _ in 0..=PAYLOAD_BYTES_MAX >> 20 {
        replies += &rig.send(&format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1048576\r\n{value}\r\n"));
    }
    assert!(replies.ends_with(&format!(
        "-ERR the transaction exceeds the size limit of {PAYLOAD_BYTES_MAX} bytes\r\n"
    )));
    assert!(rig.send("EXEC\n").starts_with("-EXECABORT "));
}

#[test]
fn a_command_that_finds_its_keys_as_it_runs_does_not_see_a_later_write() {
    for (reader, expected) in [
        ("SORT a GET z*\n", "old"),
        ("MULTI\nSORT a GET z*\nEXEC\n", "old"),
        ("FLOTILLA.SCAN b zz VALUES\n", "old"),
        ("SCAN 0 MATCH z*\n", "z1"),
    ] {
        let mut rig = Rig::new(RespOptions::default());
        rig.send("RPUSH a 1\nSET z1 old\n");
        rig.service.hold();
        let mut replies = rig.send(&format!("{reader}DEL z1\n"));
        assert!(!rig.service.held().contains(&(RIGHT, Kind::Write)), "{reader}");
        replies += &rig.finish();
        assert!(replies.contains(expected), "{reader}{replies}");
        assert!(replies.ends_with(":1\r\n"), "{reader}{replies}");
    }
}

#[test]
fn commands_over_several_groups_are_gathered() {
    let mut rig = Rig::new(RespOptions::default());
    assert_eq!(
        rig.send("SET a 1\nSET z 2\nMGET a nosuch z a\n")
            .matches("+OK")
            .count(),
        2
    );
    assert_eq!(
        rig.send("MGET a nosuch z a\n"),
        "*4\r\n$1\r\n1\r\n$-1\r\n$1\r\n2\r\n$1\r\n1\r\n"
    );
    assert_eq!(
        rig.send("EXISTS a z z nosuch\nDBSIZE\nKEYS *\n"),
        ":3\r\n:2\r\n*2\r\n$1\r\na\r\n$1\r\nz\r\n"
    );
    assert_eq!(rig.send("DEL a z nosuch\nDBSIZE\n"), ":2\r\n:0\r\n");
    rig.send("SET a 1\nSET z 2\n");
    assert_eq!(rig.send("FLUSHALL\nDBSIZE\n"), "+OK\r\n:0\r\n");
    assert_eq!(
        rig.send("MSET {t}a 1 {t}z 2\nMSET a 1 a 2\nMSETNX {t}z 1 {t}y 2\n"),
        "+OK\r\n+OK\r\n:0\r\n"
    );
}

#[test]
fn a_scan_walks_over_the_ranges() {
    let mut rig = Rig::new(RespOptions::default());
    rig.send("SET a 1\nSET b 1\nSET c 1\nSET z 1\n");
    let reply = rig.send("SCAN 0 COUNT 2\n");
    let cursor = reply.lines().nth(2).unwrap().to_owned();
    assert!(
        cursor.parse::<u64>().unwrap() > 0 && reply.ends_with("*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        "{reply}"
    );
    assert_eq!(
        rig.send("SCAN 0 COUNT 2\n"),
        reply,
        "the same position has the same cursor"
    );
    let reply = rig.send(&format!("SCAN {cursor} COUNT 2\n"));
    assert!(reply.ends_with("*1\r\n$1\r\nc\r\n"), "{reply}");
    let cursor = reply.lines().nth(2).unwrap();
    assert_eq!(
        rig.send(&format!("SCAN {cursor}\n")),
        "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nz\r\n"
    );
    for unknown in ["12345", "9007199254740993", "18446744073709551615"] {
        let reply = rig.send(&format!("SCAN {unknown} COUNT 2\n"));
        assert!(
            reply.ends_with("*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
            "it begins anew: {reply}"
        );
    }
    assert_eq!(
        rig.send("SCAN 0 MATCH z\n"),
        "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nz\r\n",
        "an empty page is skipped"
    );
}

/// Parses a SCAN reply into its cursor and its keys.
fn page(reply: &str) -> (u64, Vec<String>) {
    let mut lines = reply.lines().skip(2);
    let cursor = lines.next().and_then(|line| line.parse().ok());
    let keys = lines.skip(2).step_by(2).map(str::to_owned).collect();
    (cursor.unwrap_or_else(|| panic!("a page: {reply}")), keys)
}

/// Runs a complete scan that requests each page from the next node in `rigs`, and calls `meanwhile` between
/// pages. Returns how often each key was seen.
fn scan_over(rigs: &mut [Rig], mut meanwhile: impl FnMut(usize, &MemoryService)) -> BTreeMap<String, usize> {
    let mut cursor = 0;
    let mut seen = BTreeMap::new();
    for turn in 0..1000 {
        let rig = &mut rigs[turn % rigs.len()];
        let (next, keys) = page(&rig.send(&format!("SCAN {cursor} COUNT 7\n")));
        keys.into_iter()
            .for_each(|key| *seen.entry(key).or_default() += 1);
        assert!(next < 1 << 53, "{next} cannot be represented exactly as a double");
        if next == 0 {
            return seen;
        }
        meanwhile(turn, &rig.service);
        cursor = next;
    }
    panic!("the scan does not end");
}

#[test]
fn a_scan_continues_at_any_node_while_ranges_split() {
    let service = Arc::new(MemoryService::new(&[b"m"]));
    let mut rigs = [(); 3].map(|()| Rig::over(service.clone(), RespOptions::default()));
    let long = "x".repeat(100);
    let names: Vec<String> = (0..300).map(|at| format!("{long}{at:03}")).collect();
    names.iter().for_each(|name| service.write(name, "1"));
    let seen = scan_over(&mut rigs, |_, _| {});
    assert!(names.iter().all(|name| seen[name] == 1), "{seen:?}");
    let seen = scan_over(&mut rigs, |turn, service| match turn {
        10 => service.split(format!("{long}030").as_bytes()),
        20 => service.split(format!("{long}2").as_bytes()),
        _ => {}
    });
    assert!(names.iter().all(|name| seen.contains_key(name)), "{seen:?}");
}

#[test]
fn a_scan_passes_no_key_where_the_next_one_was_removed() {
    let service = Arc::new(MemoryService::new(&[b"m"]));
    let names: Vec<String> = (0..100).map(|at| format!("n{at:02}")).collect();
    names.iter().for_each(|name| service.write(name, "1"));
    let mut rigs = [(); 2].map(|()| Rig::over(service.clone(), RespOptions::default()));
    let mut other = Rig::over(service, RespOptions::default());
    let seen = scan_over(&mut rigs, |turn, _| {
        if turn == 4 {
            assert_eq!(other.send("DEL n35\n"), ":1\r\n");
        }
    });
    assert!(
        names.iter().all(|name| name == "n35" || seen.contains_key(name)),
        "{seen:?}"
    );
}

#[test]
fn without_the_password_nothing_but_greetings_is_taken() {
    let mut rig = Rig::new(RespOptions {
        guard: Arc::new(Guard::standalone(DefaultUser::Password(PasswordHash::of(
            b"secret",
        )))),
        failed_login_delay: Duration::ZERO,
        ..RespOptions::default()
    });
    assert_eq!(rig.send("GET a\n"), "-NOAUTH Authentication required.\r\n");
    assert!(rig.send("HELLO 3\n").starts_with("-NOAUTH HELLO must be called"));
    for wrong in [
        "AUTH wrong",
        "AUTH nobody secret",
        "AUTH secre",
        "HELLO 3 AUTH default wrong",
    ] {
        let reply = rig.send(&format!("{wrong}\n"));
        assert_eq!(
            reply, "-WRONGPASS invalid username-password pair or user is disabled.\r\n",
            "{wrong}"
        );
    }
    assert!(
        rig.send("HELLO 3 AUTH default secret SETNAME me\n")
            .starts_with("%7\r\n$6\r\nserver\r\n")
    );
    assert_eq!(rig.send("CLIENT GETNAME\nGET a\n"), "$2\r\nme\r\n_\r\n");
    assert_eq!(
        rig.send("RESET\nGET a\n"),
        "+RESET\r\n-NOAUTH Authentication required.\r\n"
    );
    assert_eq!(
        rig.send("*11\r\n"),
        "-ERR Protocol error: unauthenticated multibulk length\r\n"
    );
    assert!(rig.session.is_finished());
}

#[test]
fn nothing_in_an_http_request_is_executed() {
    for head in ["POST / HTTP/1.1\r\n", "Host: localhost\r\n"] {
        let mut rig = Rig::new(RespOptions::default());
        assert_eq!(
            rig.send(&format!("{head}\r\nSET smuggled 1\r\n")),
            "-ERR this port speaks the Redis protocol, not HTTP\r\n"
        );
        assert!(rig.session.is_finished());
    }
}

#[test]
fn keys_and_values_have_limits_that_do_not_end_the_connection() {
    let mut rig = Rig::new(RespOptions {
        key_bytes_max: 4,
        value_bytes_max: 8,
        ..RespOptions::default()
    });
    assert_eq!(
        rig.send("SET 12345 v\n"),
        "-ERR key too long: 5 bytes, but the limit is 4 bytes\r\n"
    );
    assert_eq!(
        rig.send("MGET a 12345\n"),
        "-ERR key too long: 5 bytes, but the limit is 4 bytes\r\n"
    );
    assert_eq!(
        rig.send("SET k 123456789\n"),
        "-ERR argument too long: 9 bytes, but the limit is 8 bytes (limits.value_bytes_max)\r\n"
    );
    assert_eq!(rig.send("SET k 12345678\n"), "+OK\r\n");
    assert!(
        rig.send("APPEND k 9\n")
            .starts_with("-ERR string exceeds maximum allowed size")
    );
    assert!(
        rig.send("SETRANGE k 8 9\n")
            .starts_with("-ERR string exceeds maximum allowed size")
    );
    assert_eq!(rig.send("GET k\n"), "$8\r\n12345678\r\n");
}

#[test]
fn refusals_and_unknown_outcomes_have_their_own_error_replies() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    let cases = [
        (Outcome::Refused(Refusal::NotLeader(None)), "-CLUSTERDOWN "),
        (Outcome::Refused(Refusal::Overloaded), "-TRYAGAIN overloaded"),
        (Outcome::Refused(Refusal::NoSpace), "-OOM disk space is short"),
        (
            Outcome::Refused(Refusal::Stopping),
            "-TRYAGAIN this node is stopping",
        ),
        (Outcome::Unknown, "-UNKNOWN the outcome is not known"),
    ];
    for (outcome, expected) in cases {
        for command in ["SET a 1\n", "MGET a z\n"] {
            rig.send(command);
            while !rig.service.held().is_empty() {
                rig.service.refuse(0, outcome.clone());
            }
            let reply = rig.turn();
            assert!(
                reply.starts_with(expected) && reply.matches("\r\n").count() == 1,
                "{command} {reply}"
            );
        }
    }
}

#[test]
fn a_flush_needs_no_option() {
    let mut rig = Rig::new(RespOptions::default());
    let replies = rig.send("SET a 1\nFLUSHDB ASYNC\nSET z 1\nKEYS *\n");
    assert_eq!(replies, "+OK\r\n+OK\r\n+OK\r\n*1\r\n$1\r\nz\r\n");
    assert_eq!(rig.send("FLUSHALL NOW\n"), "-ERR syntax error\r\n");
}

#[test]
fn client_reply_off_and_skip_silence_replies() {
    let mut rig = Rig::new(RespOptions::default());
    assert_eq!(rig.send("CLIENT REPLY SKIP\nSET a 1\nGET a\n"), "$1\r\n1\r\n");
    assert_eq!(rig.send("CLIENT REPLY OFF\nSET a 2\nPING\nnosuch\nGET a\n"), "");
    assert_eq!(rig.send("CLIENT REPLY ON\nGET a\n"), "+OK\r\n$1\r\n2\r\n");
    assert_eq!(
        rig.send("CLIENT REPLY SKIP\nCLIENT REPLY ON\nPING\n"),
        "+OK\r\n+PONG\r\n"
    );
    assert_eq!(
        rig.send("CLIENT REPLY SKIP\nCLIENT REPLY SKIP\nPING\nPING\n"),
        "+PONG\r\n"
    );
}

#[test]
fn info_counts_keys_unless_a_range_does_not_answer() {
    let mut rig = Rig::new(RespOptions::default());
    let counted = "$44\r\n# Keyspace\r\ndb0:keys=2,expires=0,avg_ttl=0\r\n\r\n";
    rig.send("SET a 1\nSET z 1\n");
    assert_eq!(rig.send("INFO keyspace\n"), counted);
    rig.service.hold();
    rig.send("INFO keyspace cluster\n");
    rig.service.refuse(0, Outcome::Refused(Refusal::Overloaded));
    let mut reply = rig.turn();
    while !rig.service.held().is_empty() {
        reply += &rig.release(0);
    }
    assert_eq!(reply, "$30\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n");
}

#[test]
fn after_quit_nothing_more_is_done() {
    let mut rig = Rig::new(RespOptions::default());
    assert_eq!(rig.send("SET a 1\nQUIT\nSET a 2\n"), "+OK\r\n+OK\r\n");
    assert!(rig.session.is_finished());
}

#[test]
fn a_pipeline_longer_than_the_limit_is_taken_in_parts() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    let count = crate::limits::PIPELINE_COMMANDS_MAX + 10;
    rig.send_apart(
        &(0..count)
            .map(|number| format!("INCR a{number}\n"))
            .collect::<String>(),
    );
    assert_eq!(
        rig.session.input.iter().filter(|byte| **byte == b'\n').count(),
        10
    );
    assert!(!rig.session.wants_input(), "no more is read meanwhile");
    let mut replies = String::new();
    while !rig.service.held().is_empty() {
        replies += &rig.release(0);
    }
    assert_eq!(replies.lines().count(), count);
    assert_eq!(replies.matches(":1\r\n").count(), count);
}

#[test]
fn a_conversation_reads_the_same_wherever_it_is_cut() {
    let input = "HELLO 3\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4\r\n\r\n*1\r\nget a\n*2\r\n$3\r\nGET\r\n$1\r\nz\r\n\
        *5\r\n$3\r\nset\r\n$1\r\na\r\n$1\r\nb\r\n$2\r\nEX\r\n$3\r\n100\r\nTTL a\nQUIT\r\n";
    let whole = Rig::new(RespOptions::default()).send(input);
    assert!(
        whole.ends_with("+OK\r\n$4\r\n\r\n*1\r\n_\r\n+OK\r\n:100\r\n+OK\r\n"),
        "{whole}"
    );
    for cut in 0..input.len() {
        let mut rig = Rig::new(RespOptions::default());
        let replies = rig.send(&input[..cut]) + &rig.send(&input[cut..]);
        assert_eq!(replies, whole, "cut at {cut}");
    }
}

#[test]
fn a_bitop_over_too_much_data_names_its_own_limit() {
    let spec = specs().find(|spec| spec.name == "bitop").unwrap();
    let error = crate::protocol::shape::failure_text(flotilla_kv::Failure::TooMuch, spec);
    assert!(String::from_utf8_lossy(&error.0).contains("exceed 16 MiB"));
}

#[derive(serde::Deserialize)]
struct Exceptions {
    exception: Vec<Exception>,
}

#[derive(serde::Deserialize)]
struct Exception {
    command: String,
    reason: String,
    /// Whether this difference from Redis concerns only the test that compares replies with a real Redis
    /// server, so that the manual omits it.
    #[serde(default)]
    test_only: bool,
}

/// Returns the expected contents of docs/reference/redis-commands.md.
fn documentation() -> String {
    let mut text = String::from(PAGE_INTRODUCTION);
    let mut groups: Vec<&str> = specs().map(|spec| spec.group).collect();
    groups.sort_unstable();
    groups.dedup();
    for group in groups {
        let _ = write!(
            text,
            "\n## Commands: {group}\n\n| command | arity | description |\n|---|--:|---|\n"
        );
        for spec in specs().filter(|spec| spec.group == group) {
            let subcommands: Vec<String> = spec
                .subcommands
                .iter()
                .map(|(name, _)| name.to_uppercase())
                .collect();
            let subcommands = if subcommands.is_empty() {
                String::new()
            } else {
                format!(" ({})", subcommands.join(", "))
            };
            let name = spec.name.to_uppercase();
            let arity = spec.arity;
            let summary = spec.summary;
            let _ = writeln!(text, "| {name}{subcommands} | {arity} | {summary} |");
        }
    }
    text.push_str(DIFFERENCES_INTRODUCTION);
    let Exceptions { exception } =
        toml::from_str(include_str!("../../../tests/redis_exceptions.toml")).expect("a list of exceptions");
    for Exception { command, reason, .. } in exception.into_iter().filter(|one| !one.test_only) {
        let _ = writeln!(text, "| {} | {reason} |", command.to_uppercase());
    }
    text
}

/// The text before the tables of commands.
const PAGE_INTRODUCTION: &str = "\
# Redis commands

<!-- Generated from node/gateway/src/commands and tests/redis_exceptions.toml by
`UPDATE_GOLDENFILES=1 tests/run --quick`. -->

This page lists the supported commands, and their [differences from Redis](#differences-from-redis).
[The Redis gateway](redis.md) describes pipelines, limits and errors. The arity is the number of arguments,
including the command's name. A negative arity is a minimum, so -2 means at least two.
";

/// The text between the tables of commands and the rows of the differences.
const DIFFERENCES_INTRODUCTION: &str = "
## Differences from Redis

A command that the tables above do not list is missing. That includes `MIGRATE`, `SWAPDB`,
the commands of replication, and the modules of Redis 8.

| command | difference |
|---|---|
";

#[test]
fn the_documentation_is_current() {
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/redis-commands.md");
    let expected = documentation();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "docs/reference/redis-commands.md is not current: run this test with UPDATE_GOLDENFILES=1"
    );
}
