//! Compares the gateway with Redis 8.8. Both receive the same commands, and their replies must be
//! identical, except as listed in `redis_exceptions.toml`.
//!
//! The commands are drawn from `FLOTILLA_RUN_SEED`, which `tests/run` takes from the commit. `FLOTILLA_SEED=n`
//! overrides it, and so repeats a run. `FLOTILLA_RESP=host:port` tests a cluster, and deletes its keys, instead of
//! the in-memory service.
//!
//! With an odd seed, most tests run as a tenant, beside others that have the same keys and must not notice anything.

mod acl;
mod functions;
pub(crate) mod layouts;
mod newer;
mod races;
mod statistics;
mod tenants;
mod transactions;

use flotilla_gateway::RespOptions;
use flotilla_gateway::testing::{Gateway, MemoryService, read_reply};
use flotilla_kv::database::{self, TenantId};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub(crate) type Words = Vec<Vec<u8>>;

/// The program of the Redis whose replies are the expected ones.
pub(crate) const REFERENCE: &str = "redis-server-8.8";
/// The program whose replies are the expected ones for the commands that only Valkey has.
pub(crate) const VALKEY: &str = "valkey-server-9.1";
/// The number of random commands per protocol version.
const COMMANDS: usize = 30_000;
/// The seed if the environment sets none.
const SEED: u64 = 20_261_123;
/// The words that make a script run the command that follows them. That command's exceptions apply.
pub(crate) const WRAPPER: [&str; 3] = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"];
/// The keys of random commands. Three of them share a tag.
const KEYS: [&[u8]; 12] = [
    b"",
    b"\x00\xff\r\n",
    b"a",
    b"b",
    b"c",
    b"k1",
    b"z",
    b"{t}1",
    b"{t}2",
    b"{t}3",
    b"{}",
    b"{t",
];

/// Returns the seed of this run, and prints the command that repeats the test with it.
pub(crate) fn seed() -> u64 {
    let given = std::env::var("FLOTILLA_SEED").or_else(|_| std::env::var("FLOTILLA_RUN_SEED"));
    let seed = given.map_or(SEED, |seed| seed.parse().expect("a seed is a number"));
    let thorough = std::env::var("FLOTILLA_THOROUGH").map_or("", |_| " FLOTILLA_THOROUGH=1");
    // The test harness names a test's thread after the test.
    if let Some(test) = thread::current().name() {
        println!("to repeat: FLOTILLA_SEED={seed}{thorough} tests/run --only 'test(={test})'");
    }
    seed
}

#[test]
fn random_commands_get_the_replies_that_redis_gives() {
    let seed = seed();
    let redis = Redis::start();
    for protocol in ["2", "3"] {
        let seed = seed.wrapping_add(u64::from(protocol == "3"));
        let ours = TestedGateway::start_as(seed % 2 == 1);
        let mut pair = Pair::connect(&redis, &ours);
        pair.both(&[words(&["FLUSHALL"]), words(&["HELLO", protocol])]);
        let mut generator = Generator::new(seed);
        let mut left = COMMANDS;
        while left > 0 {
            let batch: Vec<Words> = (0..generator.below(16) + 1)
                .map(|_| generator.command())
                .collect();
            left = left.saturating_sub(batch.len());
            pair.both(&batch);
        }
        pair.compare_walks();
        println!(
            "protocol {protocol}: {} replies compared, {} excepted",
            pair.compared, pair.excepted
        );
        assert!(
            pair.compared > COMMANDS * 8 / 10,
            "too little was compared to mean anything"
        );
    }
}

/// Commands to run on keys that have just expired.
const AFTER_EXPIRY: [&str; 13] = [
    "INCR counter",
    "APPEND appended x",
    "SETNX px w",
    "SET ex w XX",
    "GETSET psetex w",
    "EXPIRE setex 5",
    "GETDEL kept",
    "SETRANGE expire 2 x",
    "PERSIST cut",
    "SET cut x KEEPTTL",
    "TTL cut",
    "DEL pxat late",
    "STRLEN ex",
];

#[test]
fn keys_expire_as_in_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    pair.both(&[words(&["FLUSHALL"])]);
    let soon = deadline_in(1500).to_string();
    let later = deadline_in(900_000).to_string();
    let setup = [
        "SET px v PX 1500",
        "SET ex v EX 2",
        "PSETEX psetex 1500 v",
        "SETEX setex 2 v",
        "SET plain v",
        "SET counter 5 PX 1500",
        "SET late v PX 900000",
        "SET getex v",
        "GETEX getex PX 1500",
        "SET kept v PX 1500",
        "SET kept w KEEPTTL",
        "SET lifted v PX 1500",
        "SET lifted w",
        "SET persisted v PX 1500",
        "PERSIST persisted",
        "SET pexpire v",
        "PEXPIRE pexpire 1500",
        "SET expire v",
        "EXPIRE expire 2",
        "SET appended v PX 1500",
        "APPEND appended w",
        "SET cut v",
        "PEXPIRE cut 900000",
        "PEXPIRE cut 1500 LT",
        "SET uncut v PX 1500",
        "PEXPIRE uncut 900000 GT",
    ];
    let mut names: BTreeSet<&str> = setup.iter().filter_map(|line| line.split(' ').nth(1)).collect();
    pair.both(&setup.map(|line| words(&line.split(' ').collect::<Vec<_>>())));
    pair.both(&[
        words(&["SET", "pxat", "v", "PXAT", &soon]),
        words(&["SET", "pexpireat", "v"]),
    ]);
    pair.both(&[
        words(&["PEXPIREAT", "pexpireat", &soon]),
        words(&["SET", "far", "v", "PXAT", &later]),
    ]);
    names.extend(["pxat", "pexpireat", "far"]);
    for wait in [0, 3000] {
        // pace: Keys expire by real time. The wait is far longer than scheduling delays, so both servers
        // agree on which keys have expired.
        thread::sleep(Duration::from_millis(wait));
        for name in &names {
            pair.both(&[
                words(&["GET", name]),
                words(&["TTL", name]),
                words(&["TYPE", name]),
                words(&["EXISTS", name]),
            ]);
        }
        pair.compare_walks();
    }
    pair.both(&AFTER_EXPIRY.map(|line| words(&line.split(' ').collect::<Vec<_>>())));
    pair.compare_walks();
    pair.both(&[words(&["FLUSHALL"])]);
}

#[test]
fn broken_input_ends_the_connection_as_in_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    let inputs: [&[u8]; 16] = [
        b"*x\r\n",
        b"*1\r\n:1\r\n",
        b"*1\r\n$-5\r\n",
        b"*1\r\n$x\r\n",
        b"*1\r\n$536870913\r\n",
        b"*2147483648\r\n",
        b"set \"a\r\n",
        b"set 'a'b c\r\n",
        b"*2\r\n$4\r\nPING\r\n+x\r\n",
        b"PING\r\n*1\r\n$x\r\n",
        b"\r\n\r\nPING\r\n*0\r\n*-5\r\nQUIT\r\n",
        b"quit\r\nping\r\n",
        b"ping 'a b'\r\n\"\\x51uit\"\r\n",
        b"nosuch a b\r\nQUIT\r\n",
        b"expire a 1 \"x\\ny\\r\\n\"\r\nQUIT\r\n",
        b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n*2\r\n$3\r\nGET\r\n$1\r\na\r\nQUIT\r\n",
    ];
    for input in inputs {
        let replies = [redis.connect(), ours.connect()].map(|Client { mut stream }| {
            stream.get_mut().write_all(input).expect("the server reads");
            let mut reply = Vec::new();
            match stream.read_to_end(&mut reply) {
                Err(error) if error.kind() != ErrorKind::ConnectionReset => {
                    panic!("no end of stream: {error}")
                }
                _ => reply,
            }
        });
        assert_eq!(
            escaped(&replies[1]),
            escaped(&replies[0]),
            "after {}",
            escaped(input)
        );
    }
}

#[test]
fn redis_benchmark_runs_clean() {
    const REQUESTS: u32 = 100_000;
    let ours = TestedGateway::start_as(false);
    let before = cpu_ticks();
    let output = Command::new("redis-benchmark")
        .args([
            "-h",
            &ours.address.ip().to_string(),
            "-p",
            &ours.address.port().to_string(),
        ])
        .args([
            "-t",
            "set,get,incr",
            "-P",
            "16",
            "-r",
            "100000",
            "-n",
            "100000",
            "-q",
        ])
        .output()
        .expect("redis-benchmark is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    let micros =
        f64::from(u32::try_from(cpu_ticks() - before).expect("a short run")) * 1e4 / f64::from(3 * REQUESTS);
    println!(
        "{}\n{micros:.1} us of this process's CPU per command",
        text.replace('\r', "\n")
    );
    assert!(output.status.success());
    assert_eq!(text.matches("requests per second").count(), 3, "{text}");
    assert!(
        !text.to_lowercase().contains("error") && output.stderr.is_empty(),
        "{text}"
    );
}

/// Returns the user and kernel CPU time of this process, in hundredths of a second.
fn cpu_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux");
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .expect("a name")
        .split_whitespace()
        .collect();
    fields[11..13]
        .iter()
        .map(|ticks| ticks.parse::<u64>().expect("a number"))
        .sum()
}

/// Commands that tools and clients send first, or to inspect single keys. Their replies do not depend on the
/// server.
const QUESTIONS: &str = "
    ACL WHOAMI / ACL USERS / ACL CAT nosuch / ACL / ACL WHOAMI x / CLUSTER INFO / CLUSTER KEYSLOT a / CLUSTER / READONLY
    SLOWLOG RESET / SLOWLOG GET / SLOWLOG GET 5 / SLOWLOG GET x / SLOWLOG LEN / LATENCY LATEST / LATENCY RESET
    LATENCY HISTORY command / ROLE / WAIT 0 0 / WAIT x 1 / WAIT 1 -1 / WAIT 1 x / RANDOMKEY / INFO keyspace / INFO cluster / INFO nosuch
    CLIENT NO-TOUCH ON / CLIENT NO-TOUCH x / WAITAOF 0 -1 0 / WAITAOF 0 0 -1 / MONITOR x
    OBJECT FREQ one / MEMORY USAGE one / SET one v / RANDOMKEY / INFO keyspace / OBJECT FREQ one / OBJECT ENCODING nokey / OBJECT NOSUCH one
    OBJECT ENCODING / MEMORY USAGE one SAMPLES -1 / MEMORY USAGE one FOO 1 / MEMORY USAGE / CONFIG SET nosuch 1 / CONFIG SET databases 99
    CONFIG SET maxmemory 0 / CONFIG SET maxmemory 0 save / CONFIG SET maxmemory 0 maxmemory 0 / CONFIG SET save / CONFIG GET maxmemory
    CLIENT LIST ID / CLIENT LIST ID abc / CLIENT LIST ID 999999 / CLIENT LIST TYPE master / CLIENT LIST TYPE foo / CLIENT LIST foo
    CLIENT REPLY NO / CLIENT HELP x / COMMAND LIST x / COMMAND LIST FILTERBY FOO x / COMMAND LIST FILTERBY PATTERN MSETn*
    COMMAND LIST FILTERBY ACLCAT nosuch / COMMAND LIST FILTERBY MODULE nosuch / COMMAND GETKEYS mset a 1 b 2 / COMMAND GETKEYS ping a
    COPY {t}1 {t}2 DB 99 x / COPY {t}1 {t}2 DB x / COPY {t}1 {t}2 DB / COPY {t}1 {t}1 DB 0 / COPY {t}1 {t}2 DB 0 REPLACE
    COMMAND GETKEYS nosuch a / COMMAND GETKEYS get a b / COMMAND GETKEYS get / SELECT 99 / SELECT abc / SELECT 99999999999 / SELECT 0
    CONFIG GET databases / SELECT 15 / SET two v / SELECT 16 / SELECT -1 / GET two / RANDOMKEY / DBSIZE / KEYS * / INFO keyspace
    MOVE two 15 / MOVE two 16 / MOVE two x / MOVE nokey 1 / COPY two two DB 1 / MOVE two 1 / FLUSHDB / INFO keyspace / RESET / GET one
";

#[test]
fn questions_about_the_server_are_answered_as_in_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    for protocol in ["2", "3"] {
        let mut pair = Pair::connect(&redis, &ours);
        pair.both(&[words(&["FLUSHALL"]), words(&["HELLO", protocol])]);
        let questions = QUESTIONS.lines().flat_map(|line| line.split(" / "));
        for question in questions.map(str::trim).filter(|question| !question.is_empty()) {
            let command = words(&question.split(' ').collect::<Vec<_>>());
            let [mut theirs, mut ours] = pair.ask(&command).map(|reply| escaped(&reply));
            if question == "INFO keyspace" {
                // Flotilla does not count the hashes whose fields have deadlines, so the lengths differ too.
                for reply in [&mut theirs, &mut ours] {
                    *reply = reply
                        .trim_start_matches(|letter| letter != '#')
                        .replace(",subexpiry=0", "");
                }
            }
            assert_eq!(ours, theirs, "{question}");
        }
        let skipped = [
            "CLIENT REPLY SKIP",
            "CLIENT REPLY ON",
            "CLIENT REPLY SKIP",
            "CLIENT REPLY SKIP",
            "PING x",
            "PING",
        ];
        let skipped = skipped.map(|line| words(&line.split(' ').collect::<Vec<_>>()));
        for client in [&mut pair.redis, &mut pair.ours] {
            client.send(&skipped);
            assert_eq!(
                [client.reply(), client.reply()],
                [b"+OK\r\n".to_vec(), b"+PONG\r\n".to_vec()]
            );
        }
    }
}

#[test]
fn commands_are_described_as_in_redis() {
    /// The last three fields of a command's info, which Flotilla leaves empty: tips, key specifications and
    /// subcommands.
    const LEFT_OUT: &[u8] = b"*0\r\n*0\r\n*0\r\n";
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    pair.ours.send(&[words(&["COMMAND", "LIST"])]);
    let names = elements(&pair.ours.reply());
    assert!(names.len() > 70, "{} commands", names.len());
    // Skip the commands that a Redis server lacks, two that block only in Redis, and those whose subcommands all
    // have their key at the same position.
    let others: [&[u8]; 9] = [
        b"delifeq",
        b"flotilla.scan",
        b"sentinel",
        b"wait",
        b"waitaof",
        b"memory",
        b"object",
        b"xgroup",
        b"xinfo",
    ];
    for name in names
        .into_iter()
        .filter(|name| !others.contains(&&name[..]) && !crate::applications::fields::is_field_command(name))
    {
        let [theirs, ours] = pair.ask(&vec![b"COMMAND".to_vec(), b"INFO".to_vec(), name]);
        let ours = escaped(ours.strip_suffix(LEFT_OUT).expect("they are left out"));
        // Redis 8.8 refuses subscriptions when its memory is full. Flotilla keeps the flags that 0.1.4 has reported.
        let theirs = escaped(&theirs).replace(r"*5\r\n+denyoom\r\n+pubsub", r"*4\r\n+pubsub");
        assert!(theirs.starts_with(&ours), "{ours}\n{theirs}");
    }
}

/// A script of commands for two connections, `a` and `b`.
const CONVERSATION: &str = "
    a EXEC / a DISCARD / a UNWATCH / a MULTI / a MULTI / a EXEC / a MULTI / a WATCH {t}1 / a DISCARD
    a MULTI / a SET {t}1 x / a GET {t}1 / b GET {t}1 / a INCR {t}1 / a STRLEN {t}1 / a PING / a PING me / a EXEC / b GET {t}1
    a MULTI / a SET {t}1 / a SET {t}1 y / a EXEC / a GET {t}1 / a MULTI / a NOSUCH x / a EXEC
    a MULTI / a EXPIRE {t}1 1 NX XX / a SET {t}1 1 EX 0 / a DEL {t}1 {t}2 {t}1 / a MGET {t}1 {t}2 / a EXISTS {t}1 {t}1 / a EXEC
    a WATCH {t}1 {t}2 / b SET {t}2 2 / a MULTI / a SET {t}1 3 / a EXEC / a GET {t}1 / a MULTI / a SET {t}1 3 / a EXEC
    a WATCH {t}1 / a SET {t}1 own / a MULTI / a GET {t}1 / a EXEC / a WATCH {t}1 / b DEL {t}1 / a UNWATCH / a MULTI / a EXEC
    a WATCH {t}1 / b SET {t}1 4 / a DISCARD / a MULTI / a DISCARD / a MULTI / a GET {t}1 / a EXEC
    a WATCH {t}9 / b SET {t}9 4 / a MULTI / a EXEC / a WATCH {t}9 / b GET {t}9 / a MULTI / a EXEC
    a RENAME {t}9 {t}8 / a GET {t}8 / a RENAME {t}9 {t}8 / a RENAMENX {t}8 {t}1 / a RENAMENX {t}8 {t}7 / a RENAME {t}7 {t}7
    a RENAMENX {t}7 {t}7 / a RENAMENX {t}9 {t}7 / a SET {t}7 v EX 900 / a RENAME {t}7 {t}1 / b TTL {t}1 / b EXISTS {t}7
    a MULTI / a RENAME {t}1 {t}2 / a RENAME {t}1 {t}2 / a RENAMENX {t}2 {t}3 / a GETDEL {t}3 / a MSET {t}1 1 {t}2 2 / a EXEC
    a WATCH {t}1 / a MULTI / b INCR {t}1 / a RESET / a EXEC / a MULTI / a ECHO x / a SELECT 0 / a UNWATCH / a EXEC
    a MSET a 1 z 2 / a MSETNX c 3 z 3 / a MSETNX c 3 k 4 / b MGET a c k z / a RENAME a z / a RENAMENX c z / a COPY z a / b MGET a c z
    a BITOP OR b a k / b GET b / a SET a v EX 900 / a RENAME a z / b TTL z / a COPY z a / b TTL a / a MOVE a 1 / b EXISTS a
    a WATCH a z / b SET z 5 / a MULTI / a SET c 5 / a EXEC / a WATCH a z / a MULTI / a SET c x / a INCR c / a DEL z k / a EXEC
    a WATCH c / a SELECT 1 / b SET c y / a MULTI / a SET c 1 / a EXEC / a WATCH c / b SET c z / a MULTI / a SET c 1 / a EXEC / a TTL a
    a MULTI / a GET c / a SELECT 0 / a GET c / a SELECT 16 / a MOVE c 2 / a SELECT 2 / a EXEC / a GET c
    a WATCH c / b SELECT 2 / b FLUSHDB / a MULTI / a SELECT 1 / a EXEC / a GET c / a MULTI / a SELECT 1 / a DISCARD / a GET c / b SELECT 0
    a MULTI / a DBSIZE / a SET c 1 / a SET z 1 / a DBSIZE / a KEYS * / a EXEC / a MULTI / a FLUSHDB / a MSET a 1 z 2 / a EXEC / a KEYS *
    a MULTI / a SET a 2 / a WATCH / a EXEC / a MULTI / a SET a 3 / a DISCARD x / a EXEC / a MULTI / a INCR a / a WATCH a / a EXEC
";

#[test]
fn transactions_answer_as_in_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    for protocol in ["2", "3"] {
        let mut pairs = [Pair::connect(&redis, &ours), Pair::connect(&redis, &ours)];
        pairs[0].both(&[words(&["FLUSHALL"])]);
        for pair in &mut pairs {
            pair.both(&[words(&["HELLO", protocol])]);
        }
        for line in CONVERSATION.lines().flat_map(|line| line.split(" / ")) {
            let Some((who, command)) = line.trim().split_once(' ') else {
                continue;
            };
            let command = words(&command.split(' ').collect::<Vec<_>>());
            pairs[usize::from(who == "b")].both(&[command]);
        }
        pairs[1].compare_walks();
    }
}

/// A redis-server process, which is killed when dropped. It listens on a Unix socket in its own directory,
/// because a port could belong to another process.
pub(crate) struct Redis {
    process: Child,
    directory: tempfile::TempDir,
}

impl Redis {
    pub(crate) fn start() -> Redis {
        Redis::of(REFERENCE)
    }

    pub(crate) fn of(program: &str) -> Redis {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let process = Command::new(program)
            .args(["--port", "0", "--unixsocket", SOCKET])
            .args(["--save", "", "--appendonly", "no"])
            .arg("--dir")
            .arg(directory.path())
            .current_dir(directory.path())
            .env("LC_ALL", "C") // The locale determines the order of `SORT ... ALPHA`.
            .stdout(Stdio::null())
            .spawn()
            .expect("the server is installed (tests/install redis-8)");
        let redis = Redis { process, directory };
        redis.wait_until_up();
        redis
    }

    fn wait_until_up(&self) {
        let started = Instant::now();
        while UnixStream::connect(self.socket()).is_err() {
            assert!(
                started.elapsed() < Duration::from_secs(20),
                "redis-server did not start"
            );
            // pace: Poll until redis-server is up, or the deadline expires.
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join(SOCKET)
    }

    /// Returns a connection of the `redis` crate.
    pub(crate) fn connection(&self) -> redis::Connection {
        let client = redis::Client::open(format!("unix://{}", self.socket().display())).expect("an address");
        client.get_connection().expect("redis listens")
    }

    fn connect(&self) -> Client {
        let stream = UnixStream::connect(self.socket()).expect("redis listens");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        Client::on(stream)
    }
}

/// The name of the redis-server's socket in its directory.
const SOCKET: &str = "redis.socket";

/// The timeout of a reply.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The gateway under test: one over five in-memory ranges, or the one that `FLOTILLA_RESP` names.
pub(crate) struct TestedGateway {
    address: SocketAddr,
    /// The tenants beside the tested one, unless that is the default tenant. They are checked before the gateway stops.
    neighbours: Option<tenants::Neighbours>,
    _gateway: Option<Gateway>,
}

impl TestedGateway {
    /// Starts a gateway whose clients belong to a tenant if the seed is odd.
    pub(crate) fn start() -> TestedGateway {
        TestedGateway::start_as(seed() % 2 == 1)
    }

    /// Starts a gateway whose clients belong to a tenant if `is_tenant` is set, and otherwise to the default tenant.
    pub(crate) fn start_as(is_tenant: bool) -> TestedGateway {
        if let Ok(address) = std::env::var("FLOTILLA_RESP") {
            let address = address
                .to_socket_addrs()
                .expect("host:port")
                .next()
                .expect("an address");
            return TestedGateway {
                address,
                neighbours: None,
                _gateway: None,
            };
        }
        let tenant = if is_tenant {
            tenants::TESTED
        } else {
            TenantId::DEFAULT
        };
        let borders = [&b"b"[..], b"k", b"{t}", b"{u"].map(|name| database::key(tenant.database(0), name));
        let service = Arc::new(MemoryService::new(&borders.each_ref().map(|border| &border[..])));
        let options = RespOptions {
            failed_login_delay: Duration::ZERO,
            ..RespOptions::default()
        };
        let guard = options.guard.clone();
        let gateway = Gateway::start(service, options).expect("a free port");
        TestedGateway {
            neighbours: is_tenant.then(|| tenants::Neighbours::create(&guard, gateway.address)),
            address: gateway.address,
            _gateway: Some(gateway),
        }
    }

    /// Returns the gateway of a node that listens on the loopback port `port`.
    pub(crate) fn at(port: u16) -> TestedGateway {
        TestedGateway {
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            neighbours: None,
            _gateway: None,
        }
    }

    fn connect(&self) -> Client {
        let mut stream = TcpStream::connect(self.address).expect("the gateway listens");
        if self.neighbours.is_some() {
            tenants::log_in(&mut stream);
        }
        stream.set_nodelay(true).expect("a socket");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        Client::on(stream)
    }
}

/// A connection to each server.
pub(crate) struct Pair {
    redis: Client,
    ours: Client,
    exceptions: BTreeMap<String, Exception>,
    /// The latest commands, for the report.
    pub(crate) history: Vec<Words>,
    /// The commands of the open transaction.
    queued: Vec<Words>,
    pub(crate) compared: usize,
    excepted: usize,
    /// The gateway's latest reply.
    pub(crate) last: Vec<u8>,
}

#[derive(Deserialize)]
struct Exceptions {
    exception: Vec<Exception>,
}

#[derive(Clone, Deserialize)]
struct Exception {
    command: String,
    compare: String,
    #[serde(default)]
    tolerance: i64,
    reason: String,
}

impl Pair {
    pub(crate) fn connect(redis: &Redis, ours: &TestedGateway) -> Pair {
        let Exceptions { exception } =
            toml::from_str(include_str!("../../redis_exceptions.toml")).expect("a list of exceptions");
        assert!(
            exception.iter().all(|one| one.reason.len() > 10),
            "every exception has a reason"
        );
        Pair {
            redis: redis.connect(),
            ours: ours.connect(),
            exceptions: exception
                .iter()
                .filter(|one| one.compare != "text")
                .flat_map(|one| one.command.split(", ").map(|name| (name.to_owned(), one.clone())))
                .collect(),
            history: Vec::new(),
            queued: Vec::new(),
            compared: 0,
            excepted: 0,
            last: Vec::new(),
        }
    }

    /// Widens the tolerance for times to live, because a command can wait for seconds during a merge. Different
    /// times to live must be 1,000 seconds apart.
    pub(crate) fn tolerating_delays(mut self) -> Pair {
        for exception in self.exceptions.values_mut() {
            exception.tolerance *= 30;
        }
        self
    }

    /// Sends `commands` to both servers as a pipeline, and compares the replies.
    pub(crate) fn both(&mut self, commands: &[Words]) {
        self.redis.send(commands);
        self.ours.send(commands);
        for command in commands {
            self.history.push(command.clone());
            let theirs = self.redis.reply();
            let ours = self.ours.reply();
            self.compare(command, &theirs, &ours);
            self.last = ours;
        }
        self.ours.assert_no_more_bytes();
    }

    /// Returns the replies of both servers, without comparing them or applying exceptions.
    pub(crate) fn ask(&mut self, command: &Words) -> [Vec<u8>; 2] {
        [&mut self.redis, &mut self.ours].map(|client| {
            client.send(std::slice::from_ref(command));
            let reply = client.reply();
            client.assert_no_more_bytes();
            reply
        })
    }

    fn compare(&mut self, command: &Words, theirs: &[u8], ours: &[u8]) {
        let is_wrapped = command.len() > WRAPPER.len() && command.starts_with(&words(&WRAPPER));
        let name = &command[if is_wrapped { WRAPPER.len() } else { 0 }];
        let name = String::from_utf8_lossy(name).to_lowercase();
        if theirs == b"+QUEUED\r\n" {
            self.queued.push(command.clone());
        } else if name == "multi" && theirs == b"+OK\r\n" {
            self.queued.clear();
        } else if name == "exec" && theirs != ours && theirs[..line_end(theirs)] == ours[..line_end(ours)] {
            return self.compare_steps(theirs, ours);
        }
        let exception = self.exceptions.get(&name);
        let same = theirs == ours
            || is_same_unknown_command(theirs, ours)
            || match exception.map(|exception| (exception.compare.as_str(), exception.tolerance)) {
                Some(("skip", _)) => true,
                Some(("sorted", _)) => sorted(theirs, 1) == sorted(ours, 1),
                Some(("pairs", _)) => sorted(theirs, 2) == sorted(ours, 2),
                Some(("numbers", _)) => with_parsed_numbers(theirs) == with_parsed_numbers(ours),
                Some(("near", tolerance)) => near(theirs, ours, tolerance),
                _ => false,
            };
        if exception.is_some_and(|exception| exception.compare == "skip") {
            self.excepted += 1;
        } else {
            self.compared += 1;
        }
        assert!(same, "{}", self.report(command, theirs, ours));
    }

    /// Compares two replies to EXEC element by element, so that the exceptions of its commands apply.
    fn compare_steps(&mut self, theirs: &[u8], ours: &[u8]) {
        let mut rests = [theirs, ours].map(|reply| &reply[line_end(reply)..]);
        for command in std::mem::take(&mut self.queued) {
            let [theirs, ours] = rests
                .each_mut()
                .map(|rest| read_reply(rest).expect("each command has a reply"));
            self.compare(&command, &theirs, &ours);
        }
    }

    /// Describes a difference, after the latest commands and the earlier ones that share an argument with it.
    fn report(&self, command: &Words, theirs: &[u8], ours: &[u8]) -> String {
        let (earlier, latest) = self.history.split_at(self.history.len().saturating_sub(12));
        let is_related = |old: &&Words| old.iter().skip(1).any(|word| command.contains(word));
        let mut related: Vec<String> = earlier.iter().filter(is_related).map(line).collect();
        let related = related.split_off(related.len().saturating_sub(12)).join("\n  ");
        let latest = latest.iter().map(line).collect::<Vec<_>>().join("\n  ");
        format!(
            "\n  {related}\n  ...\n  {latest}\nthe replies to {} differ\nredis: {}\nours:  {}\n",
            line(command),
            escaped(theirs),
            escaped(ours)
        )
    }

    /// Compares the keys that a complete SCAN iteration finds with `options`, and returns them.
    pub(crate) fn compare_walk(&mut self, options: &[&str]) -> BTreeSet<Vec<u8>> {
        let theirs = self.redis.walk(options);
        let ours = self.ours.walk(options);
        assert_eq!(ours, theirs, "SCAN {options:?}");
        ours
    }

    /// Compares all stored keys, and the results of complete SCAN iterations.
    fn compare_walks(&mut self) {
        self.both(&[words(&["KEYS", "*"])]);
        for options in [
            &["COUNT", "3"][..],
            &["MATCH", "*[a-c1]*", "COUNT", "100"],
            &["TYPE", "string"],
            &["TYPE", "list"],
        ] {
            self.compare_walk(options);
        }
        for key in self.redis.walk(&[]) {
            self.both(&[vec![b"GET".to_vec(), key.clone()], vec![b"TTL".to_vec(), key]]);
        }
    }
}

/// Returns the first line of a flat array, and its bulk strings in sorted groups of `width`.
fn sorted(reply: &[u8], width: usize) -> (&[u8], Vec<Words>) {
    let mut groups: Vec<Words> = elements(reply).chunks(width).map(<[_]>::to_vec).collect();
    groups.sort();
    (&reply[..line_end(reply)], groups)
}

/// Returns the bulk strings of a flat array.
fn elements(reply: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    let mut rest = &reply[line_end(reply)..];
    while !rest.is_empty() {
        let end = line_end(rest);
        let length: usize = String::from_utf8_lossy(&rest[1..end - 2])
            .parse()
            .expect("a length");
        found.push(rest[end..end + length].to_vec());
        rest = &rest[end + length + 2..];
    }
    found
}

/// Returns `true` if both replies reject an unknown command without arguments. Recent versions of Redis then omit
/// the end of the error.
fn is_same_unknown_command(theirs: &[u8], ours: &[u8]) -> bool {
    let start = ours.strip_suffix(b", with args beginning with: \r\n");
    start.is_some() && start == theirs.strip_suffix(b"\r\n")
}

/// Returns the lines of `reply` without the lengths of its strings, and with each long number in one form.
fn with_parsed_numbers(reply: &[u8]) -> Vec<String> {
    /// The length of a number from which several sequences of digits can stand for it.
    const LONG: usize = 16;
    let text = String::from_utf8_lossy(reply);
    let parsed = |line: &str| {
        let (kind, digits) = line.split_at(usize::from(line.starts_with(',')));
        match digits.parse::<f64>() {
            Ok(number) if digits.len() >= LONG => format!("{kind}{number:e}"),
            _ => line.to_owned(),
        }
    };
    let lines = text
        .lines()
        .filter(|line| !line.starts_with('$') || *line == "$-1");
    lines.map(parsed).collect()
}

fn near(theirs: &[u8], ours: &[u8], tolerance: i64) -> bool {
    let number = |reply: &[u8]| -> Option<i64> {
        String::from_utf8_lossy(reply)
            .strip_prefix(':')?
            .trim_end()
            .parse()
            .ok()
    };
    match (number(theirs), number(ours)) {
        (Some(theirs), Some(ours)) if theirs >= 0 && ours >= 0 => {
            theirs.abs_diff(ours) <= tolerance.unsigned_abs()
        }
        _ => false,
    }
}

fn line_end(bytes: &[u8]) -> usize {
    bytes
        .windows(2)
        .position(|pair| pair == b"\r\n")
        .map_or(bytes.len(), |at| at + 2)
}

/// A raw client, which avoids a library's own interpretation of replies.
struct Client {
    stream: BufReader<Box<dyn Stream>>,
}

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

impl Client {
    fn on(stream: impl Stream + 'static) -> Client {
        Client {
            stream: BufReader::new(Box::new(stream)),
        }
    }

    fn send(&mut self, commands: &[Words]) {
        let mut bytes = Vec::new();
        for command in commands {
            bytes.extend_from_slice(format!("*{}\r\n", command.len()).as_bytes());
            for word in command {
                bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        self.stream.get_mut().write_all(&bytes).expect("the server reads");
    }

    /// Returns the bytes of the next reply. Panics unless it is well formed.
    fn reply(&mut self) -> Vec<u8> {
        read_reply(&mut self.stream).unwrap_or_else(|error| panic!("no valid reply: {error}"))
    }

    /// Panics if the client has received bytes after the last reply that it has read.
    #[track_caller]
    fn assert_no_more_bytes(&self) {
        assert_eq!(escaped(self.stream.buffer()), "", "bytes follow the last reply");
    }

    /// Returns all keys that SCAN finds with `options`.
    fn walk(&mut self, options: &[&str]) -> BTreeSet<Vec<u8>> {
        let mut keys = BTreeSet::new();
        let mut cursor = "0".to_owned();
        loop {
            let mut command = words(&["SCAN", &cursor]);
            command.extend(words(options));
            self.send(&[command]);
            let reply = self.reply();
            self.assert_no_more_bytes();
            let page = reply
                .strip_prefix(b"*2\r\n")
                .unwrap_or_else(|| panic!("a page: {}", escaped(&reply)));
            let after = line_end(page);
            let end = after + line_end(&page[after..]);
            cursor = String::from_utf8_lossy(&page[after..end - 2]).into_owned();
            keys.extend(elements(&page[end..]));
            if cursor == "0" {
                return keys;
            }
        }
    }
}

pub(crate) fn words(words: &[&str]) -> Words {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

fn line(command: &Words) -> String {
    command
        .iter()
        .map(|word| format!("{:?}", escaped(word)))
        .collect::<Vec<_>>()
        .join(" ")
}

fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

fn deadline_in(milliseconds: u64) -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_millis();
    u64::try_from(now).expect("before the year 500 million") + milliseconds
}

/// A generator of random commands, most of them valid.
pub(crate) struct Generator {
    seed: u64,
    /// The times to live used so far, in thousands of seconds. Each is used once, so that the `GT` and `LT`
    /// options of `EXPIRE` do not depend on milliseconds.
    lifetimes: BTreeSet<u64>,
    now: u64,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Generator {
        Generator {
            // Mix the seed, so that consecutive seeds give unrelated sequences. A state of 0 would produce
            // only zeros.
            seed: (seed ^ 0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9) | 1,
            lifetimes: BTreeSet::new(),
            now: deadline_in(0) / 1000,
        }
    }

    fn next(&mut self) -> u64 {
        self.seed ^= self.seed << 13;
        self.seed ^= self.seed >> 7;
        self.seed ^= self.seed << 17;
        self.seed.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 11
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next()).expect("64 bits") % end
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.below(from.len())]
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// Returns the next command, which is occasionally malformed.
    fn command(&mut self) -> Words {
        let command = self.valid_command();
        self.mutate(command)
    }

    /// Returns `command`, occasionally with a changed, missing or additional word.
    fn mutate(&mut self, mut command: Words) -> Words {
        match self.below(60) {
            0 => drop(command.pop()),
            1 => command.push(self.value()),
            2 => {
                let at = self.below(command.len());
                command[at] = self.replacement();
            }
            3 => command[0] = String::from_utf8_lossy(&command[0]).to_lowercase().into_bytes(),
            _ => {}
        }
        match command.first() {
            Some(name) if !name.is_empty() => command,
            _ => words(&["PING"]),
        }
    }

    /// Returns a value that replaces a word of a command. The word may be a time to live, so the value is no small
    /// positive integer. Otherwise a key could expire between the replies of the two servers.
    fn replacement(&mut self) -> Vec<u8> {
        loop {
            let value = self.value();
            let number = String::from_utf8_lossy(&value).parse::<u64>();
            if !matches!(number, Ok(1..1_000_000)) {
                return value;
            }
        }
    }

    fn valid_command(&mut self) -> Words {
        match self.below(10) {
            0 | 1 => self.set(),
            2 => self.string_read(),
            3 => self.string_write(),
            4 => self.deadline(),
            5 => self.number(),
            6 => self.many(),
            7 => self.bits(),
            8 => self.relocation(),
            _ if self.one_in(12) => self.select(),
            _ => self.other(),
        }
    }

    fn key(&mut self) -> Vec<u8> {
        KEYS[self.below(KEYS.len())].to_vec()
    }

    /// Returns the number of a database, which occasionally does not exist.
    fn database(&mut self) -> Vec<u8> {
        if self.one_in(10) {
            self.pick(&["16", "-1", "x"]).into()
        } else {
            self.pick(&["0", "0", "1", "15"]).into()
        }
    }

    fn select(&mut self) -> Words {
        vec![b"SELECT".to_vec(), self.database()]
    }

    /// Returns a command that moves or copies a value to another key or database.
    fn relocation(&mut self) -> Words {
        let name = self.pick(&["RENAME", "RENAMENX", "MOVE", "COPY", "COPY"]);
        let mut command = vec![name.into(), self.key()];
        command.push(if name == "MOVE" {
            self.database()
        } else {
            self.key()
        });
        if name == "COPY" && self.one_in(2) {
            command.extend([b"DB".to_vec(), self.database()]);
        }
        if name == "COPY" && self.one_in(2) {
            command.push(self.pick(&["REPLACE", "replace", "REPLACE", "NX"]).into());
        }
        command
    }

    fn value(&mut self) -> Vec<u8> {
        match self.below(6) {
            0 => (0..self.below(40))
                .map(|_| self.next().to_le_bytes()[0])
                .collect(),
            1 => self.next().to_string().into_bytes(),
            // Avoid exponents, because APPEND could make a number large enough to expose the difference in
            // INCRBYFLOAT that `redis_exceptions.toml` lists.
            2 => self.decimal(),
            _ => self
                .pick(&[
                    "",
                    "0",
                    "1",
                    "-1",
                    "10",
                    "007",
                    "-0",
                    "+1",
                    " 1",
                    "1 ",
                    "3.25",
                    "hello",
                    "9223372036854775807",
                    "-9223372036854775808",
                    "9223372036854775808",
                    "nan",
                    "inf",
                    "NX",
                    "99999999999999999999",
                ])
                .as_bytes()
                .to_vec(),
        }
    }

    fn decimal(&mut self) -> Vec<u8> {
        let whole = self.next() % 2_000_000;
        let fraction = self.next() % 1_000_000_000;
        let digits = self.below(9) + 1;
        let fraction = &format!("{fraction:09}")[..digits];
        let sign = self.pick(&["", "-", "+"]);
        format!("{sign}{whole}.{fraction}").into_bytes()
    }

    fn float(&mut self) -> Vec<u8> {
        let exponent = self.pick(&["", "", "", "e3", "e-7", "E+15", "e-30", "e18"]);
        [&self.decimal()[..], exponent.as_bytes()].concat()
    }

    fn integer(&mut self) -> Vec<u8> {
        match self.below(5) {
            0 => self.value(),
            1 => format!("-{}", self.below(100)).into_bytes(),
            _ => self.below(200).to_string().into_bytes(),
        }
    }

    /// Returns a lifetime that no other command has used, in thousands of seconds.
    fn thousands(&mut self) -> u64 {
        loop {
            let lifetime = self.next() % 1_000_000 + 1;
            if self.lifetimes.insert(lifetime) {
                return lifetime * 1000;
            }
        }
    }

    /// Returns a time argument, in seconds or milliseconds, and relative or since 1970.
    fn amount(&mut self, milliseconds: bool, absolute: bool) -> Vec<u8> {
        let seconds = match self.below(12) {
            0 => {
                return self
                    .pick(&[
                        "0",
                        "-1",
                        "abc",
                        "1.5",
                        "9223372036854775807",
                        "-9223372036854775808",
                    ])
                    .into();
            }
            1 => {
                return self
                    .pick(&["9223372036854775", "9223372036854776", "-9223372036854776", ""])
                    .into();
            }
            2 if absolute => 1,
            _ => self.thousands() + if absolute { self.now } else { 0 },
        };
        (if milliseconds { seconds * 1000 } else { seconds })
            .to_string()
            .into_bytes()
    }

    fn expiry_option(&mut self, command: &mut Words) {
        let option = self.pick(&["EX", "px", "EXAT", "PXAT", "pXaT"]);
        command.push(option.into());
        let option = option.to_lowercase();
        let amount = self.amount(option.starts_with('p'), option.ends_with("at"));
        command.push(amount);
    }

    fn set(&mut self) -> Words {
        let mut command = vec![b"SET".to_vec(), self.key(), self.value()];
        while self.one_in(2) && command.len() < 8 {
            if self.one_in(3) {
                self.expiry_option(&mut command);
            } else {
                command.push(
                    self.pick(&["NX", "xx", "GET", "KEEPTTL", "get", "nx", "PERSIST"])
                        .into(),
                );
            }
        }
        command
    }

    fn string_read(&mut self) -> Words {
        let name = self.pick(&[
            "GET", "GET", "STRLEN", "GETRANGE", "SUBSTR", "GETDEL", "GETEX", "TYPE",
        ]);
        let mut command = vec![name.into(), self.key()];
        match name {
            "GETRANGE" | "SUBSTR" => command.extend([self.integer(), self.integer()]),
            "GETEX" if self.one_in(2) => self.expiry_option(&mut command),
            "GETEX" if self.one_in(2) => {
                command.push(self.pick(&["PERSIST", "persist", "KEEPTTL", "NX"]).into())
            }
            _ => {}
        }
        command
    }

    fn string_write(&mut self) -> Words {
        let name = self.pick(&["SETNX", "GETSET", "APPEND", "SETRANGE", "SETEX", "PSETEX"]);
        let mut command = vec![name.into(), self.key()];
        match name {
            "SETRANGE" => command.push(match self.below(10) {
                0 => b"600000000".to_vec(),
                1 => self.pick(&["-1", "x", "9223372036854775807", "1000"]).into(),
                _ => self.below(60).to_string().into_bytes(),
            }),
            "SETEX" => command.push(self.amount(false, false)),
            "PSETEX" => command.push(self.amount(true, false)),
            _ => {}
        }
        command.push(self.value());
        command
    }

    fn bits(&mut self) -> Words {
        let name = self.pick(&["GETBIT", "SETBIT", "BITCOUNT", "BITPOS", "BITOP", "BITOP"]);
        let mut command = vec![name.into()];
        if name == "BITOP" {
            command.push(
                self.pick(&["AND", "or", "XOR", "NOT", "NAND", "DIFF", "diff1", "ANDOR", "ONE"])
                    .into(),
            );
            command.extend((0..self.below(3) + 2).map(|_| self.key()));
            return command;
        }
        command.push(self.key());
        match name {
            "GETBIT" => command.push(self.integer()),
            "SETBIT" => command.extend([self.integer(), self.pick(&["0", "1", "1", "2"]).into()]),
            "BITPOS" => command.push(self.pick(&["0", "1", "1", "2"]).into()),
            _ => {}
        }
        if name.starts_with("BIT") && self.one_in(2) {
            command.extend([self.integer(), self.integer()]);
            if self.one_in(2) {
                command.push(self.pick(&["BIT", "byte"]).into());
            }
        }
        command
    }

    fn deadline(&mut self) -> Words {
        let names = [
            "EXPIRE",
            "PEXPIRE",
            "EXPIREAT",
            "PEXPIREAT",
            "TTL",
            "PTTL",
            "EXPIRETIME",
            "PEXPIRETIME",
            "PERSIST",
        ];
        let name = self.pick(&names);
        let mut command = vec![name.into(), self.key()];
        if name.starts_with("EXPIRETIME") || name.starts_with("PEXPIRETIME") || !name.contains("EXPIRE") {
            return command;
        }
        command.push(self.amount(name.starts_with('P'), name.ends_with("AT")));
        while self.one_in(2) && command.len() < 6 {
            command.push(self.pick(&["NX", "XX", "GT", "LT", "gt", "lt", "EX"]).into());
        }
        command
    }

    fn number(&mut self) -> Words {
        let name = self.pick(&["INCR", "DECR", "INCRBY", "DECRBY", "INCRBYFLOAT", "INCRBYFLOAT"]);
        let mut command = vec![name.into(), self.key()];
        match name {
            "INCRBY" | "DECRBY" => command.push(self.integer()),
            "INCRBYFLOAT" => command.push(if self.one_in(4) {
                self.integer()
            } else {
                self.float()
            }),
            _ => {}
        }
        if self.one_in(3) {
            return vec![b"SET".to_vec(), command[1].clone(), self.integer()];
        }
        command
    }

    fn many(&mut self) -> Words {
        let name = self.pick(&[
            "DEL", "UNLINK", "EXISTS", "TOUCH", "MGET", "MGET", "MSET", "MSETNX",
        ]);
        let mut command: Words = vec![name.into()];
        for _ in 0..self.below(5) + 1 {
            command.push(self.key());
            if name.starts_with("MSET") {
                command.push(self.value());
            }
        }
        command
    }

    /// Returns a command of another kind. It is never AUTH, because Redis 8.6 sends no reply to a wrong password
    /// while earlier replies of the pipeline are pending.
    fn other(&mut self) -> Words {
        match self.below(10) {
            0 => vec![b"ECHO".to_vec(), self.value()],
            1 => vec![b"PING".to_vec(), self.value()],
            2 => words(&["PING"]),
            3 => vec![
                b"KEYS".to_vec(),
                self.pick(&["*", "[ab]", "{t}?", "k*", "nosuch", "\\{*", "[^a-y]*"])
                    .into(),
            ],
            4 => vec![b"nosuchcommand".to_vec(), self.value(), self.value()],
            5 => words(&["DBSIZE"]),
            6 => vec![b"SCAN".to_vec(), self.value()],
            7 => words(&["TIME"]),
            8 => vec![b"CLIENT".to_vec(), b"NOSUCH".to_vec()],
            _ => vec![b"GET".to_vec(), self.key()],
        }
    }
}
