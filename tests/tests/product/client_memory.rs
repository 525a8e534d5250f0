//! Tests that many clients cannot make a node hold more memory than docs/operating/sizing.md states.
//!
//! The test adds one kind of client after the other, and keeps them all connected. After each kind, the peak of the
//! node's resident memory must have grown by at most twice the budget. That is stricter than the manual, which adds an
//! amount for each connection. The peak must also stay below 1.5 GiB, the limit from which a node derives this budget.

mod native;

use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;
/// The memory limit of a node in the Helm chart.
const LIMIT_MIB: usize = 1536;
/// The budget that a node with the default options and a memory limit of `LIMIT_MIB` chooses.
const BUDGET_MIB: usize = 336;
const PASSWORD: &str = "secret";
/// The number of keys that hold 1 MiB each.
const KEYS: usize = 32;

/// The number of clients of each kind.
struct Crowd {
    /// Clients that request a reply of 60 MiB and do not read it.
    unread: usize,
    /// Clients that request 32 MiB at the same time and read it.
    readers: usize,
    /// Clients that run a transaction of short RESTORE commands, which expand to 15 MB.
    restores: usize,
    /// Clients that send most of a command of 30 MiB.
    unfinished: usize,
    /// Clients that queue 15 MiB after MULTI.
    transactions: usize,
    /// Clients that send most of a command of 16 KiB without a login.
    anonymous: usize,
    /// Clients whose scripts allocate 40 MiB.
    scripts: usize,
    /// Subscribers that do not read 24 MiB of messages.
    subscribers: usize,
}

fn encode(arguments: &[&str]) -> String {
    let bulks = arguments
        .iter()
        .map(|text| format!("${}\r\n{text}\r\n", text.len()));
    format!("*{}\r\n{}", arguments.len(), bulks.collect::<String>())
}

fn mget(keys: impl Iterator<Item = usize>) -> String {
    format!(
        "MGET{}\r\n",
        keys.map(|key| format!(" {{t}}{key}")).collect::<String>()
    )
}

/// Sends `command`, and returns the first line of its reply. Nothing may follow that line.
fn ask(mut client: &TcpStream, command: &str) -> String {
    client.write_all(command.as_bytes()).expect("the node reads");
    let mut line = String::new();
    BufReader::new(client)
        .read_line(&mut line)
        .expect("the node replies");
    line
}

/// Reads the first `keys` keys with one MGET, and checks the whole reply.
fn read_values(mut client: &TcpStream, keys: usize) {
    client
        .write_all(mget(0..keys).as_bytes())
        .expect("the node reads");
    let value = format!("${MIB}\r\n{}\r\n", "v".repeat(MIB));
    let header = format!("*{keys}\r\n");
    for expected in std::iter::once(&header).chain(std::iter::repeat_n(&value, keys)) {
        let mut received = vec![0; expected.len()];
        client
            .read_exact(&mut received)
            .expect("a client that reads gets its reply");
        assert!(received == expected.as_bytes(), "the reply has other content");
    }
}

/// Restores a compressed string of a million bytes 15 times in one transaction, and waits for its outcome.
fn restore_values(mut client: &TcpStream) {
    // In LZF, the payload is one literal byte and 3,800 references that each repeat it 264 times.
    let header = r"\x00\xc3\x6c\x8a\x80\x00\x0f\x4e\xc1\x00a";
    let references = r"\xe0\xff\x00".repeat(3800);
    let footer = r"\x09\x00\xe8\xa9\xe8\xe1\x54\x1f\x1c\xaf";
    let restore = format!("RESTORE restored 0 \"{header}{references}{footer}\" REPLACE\r\n");
    let transaction = format!("MULTI\r\n{}EXEC\r\n", restore.repeat(15));
    client.write_all(transaction.as_bytes()).expect("the node reads");
    let reply = BufReader::new(client)
        .lines()
        .nth(16)
        .expect("the node replies")
        .expect("a line");
    assert!(reply == "*15" || reply.starts_with("-TRYAGAIN"), "{reply}");
}

/// Sends as much of `input` as the node accepts.
fn offer(mut client: &TcpStream, input: &str) {
    client
        .set_write_timeout(Some(Duration::from_millis(500)))
        .expect("a timeout");
    // At its limit, the node stops reading from this client or disconnects it.
    let _ = client.write_all(input.as_bytes());
}

/// Sends `commands`, and waits until the first reply has begun or the node has closed the connection.
fn leave_unread(mut client: &TcpStream, commands: &str) {
    client.write_all(commands.as_bytes()).expect("the node reads");
    if let Err(error) = client.peek(&mut [0]) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
}

/// A node with its clients, and the memory that they may make it use.
struct Trial {
    cluster: Cluster,
    clients: Vec<TcpStream>,
    /// The limit on the node's peak of resident memory, in MiB.
    allowed: usize,
}

impl Trial {
    fn start() -> Trial {
        let budget = format!("--limits-client-bytes={BUDGET_MIB}MiB");
        let flags = [&budget, "--resp-password", PASSWORD, "--threads-gateway", "1"];
        let mut trial = Trial {
            cluster: Cluster::start_prepared(1, 1, |node| {
                node.add_flags(&flags);
                node.use_default_sizes();
            }),
            clients: Vec::new(),
            allowed: 0,
        };
        let client = trial.log_in();
        let value = "v".repeat(MIB);
        for key in 0..KEYS {
            assert_eq!(
                ask(&client, &encode(&["SET", &format!("{{t}}{key}"), &value])),
                "+OK\r\n"
            );
        }
        trial.allowed = (trial.peak() + 2 * BUDGET_MIB).min(LIMIT_MIB - 1);
        trial
    }

    fn connect(&self) -> TcpStream {
        let client = TcpStream::connect(("127.0.0.1", self.cluster.nodes[0].resp_port)).expect("it listens");
        client.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        client
    }

    fn log_in(&self) -> TcpStream {
        let client = self.connect();
        assert_eq!(ask(&client, &encode(&["AUTH", PASSWORD])), "+OK\r\n");
        client
    }

    /// Returns the peak of the node's resident memory, in MiB.
    fn peak(&self) -> usize {
        let pid = self.cluster.nodes[0].pid().expect("the node runs");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
        let field = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kilobytes = field.expect("the field").trim().trim_end_matches(" kB");
        kilobytes.parse::<usize>().expect("a number") >> 10
    }

    /// Returns the number of bytes that count towards the budget.
    fn held(&self) -> usize {
        self.cluster.nodes[0].metric("flotilla_client_memory_bytes") as usize
    }

    /// Adds `count` clients, which all perform `action` at the same time.
    fn add(&mut self, count: usize, action: impl Fn(&TcpStream) + Sync) {
        let clients: Vec<TcpStream> = (0..count).map(|_| self.log_in()).collect();
        std::thread::scope(|scope| {
            for client in &clients {
                scope.spawn(|| action(client));
            }
        });
        self.clients.extend(clients);
    }

    /// Checks that an ordinary client is served, and that the node has stayed within its limit.
    fn check(&self, kind: &str) {
        let client = self.log_in();
        assert_eq!(ask(&client, "SET ordinary 1\r\n"), "+OK\r\n", "beside {kind}");
        read_values(&client, 8);
        let peak = self.peak();
        let allowed = self.allowed;
        println!("{kind}: {peak} MiB of {allowed} MiB");
        assert!(
            peak <= allowed,
            "with {kind}, the node held {peak} MiB, but the limit is {allowed} MiB"
        );
    }
}

fn run(crowd: &Crowd) {
    let mut trial = Trial::start();
    let value = "v".repeat(MIB);
    let forms = [mget(std::iter::repeat_n(0, 60)), "GET {t}0\r\n".repeat(60)];
    trial.add(crowd.unread / 4, |client| leave_unread(client, &forms[1]));
    trial.add(crowd.unread - crowd.unread / 4, |client| {
        leave_unread(client, &forms[0])
    });
    trial.check("unread replies");
    trial.add(crowd.readers, |client| read_values(client, KEYS));
    trial.check("clients that read large replies");

    trial.add(crowd.restores, restore_values);
    trial.check("commands that expand");

    let unfinished = encode(&[&["MSET"][..], &["key", &value].repeat(30)].concat());
    trial.add(crowd.unfinished, |client| {
        offer(client, &unfinished[..unfinished.len() - 9])
    });
    let queued = format!("MULTI\r\n{}", encode(&["SET", "key", &value]).repeat(15));
    trial.add(crowd.transactions, |client| offer(client, &queued));
    trial.check("unfinished commands and transactions");

    for _ in 0..crowd.anonymous {
        let client = trial.connect();
        offer(&client, &encode(&["AUTH", &value[..16 << 10]])[..16 << 10]);
        trial.clients.push(client);
    }
    trial.check("connections without a login");

    let script = "local t, v = {}, string.rep('x', 2^20) for i = 1, 40 do t[i] = v .. i end return #t";
    trial.add(crowd.scripts, |client| {
        let reply = ask(client, &encode(&["EVAL", script, "0"]));
        assert!(reply == ":40\r\n" || reply.starts_with('-'), "{reply}");
    });
    trial.check("scripts");

    trial.add(crowd.subscribers, |client| {
        leave_unread(client, "SUBSCRIBE news\r\n")
    });
    let publisher = trial.log_in();
    let message = encode(&["PUBLISH", "news", &value[..MIB / 2]]);
    for _ in 0..48 {
        assert!(ask(&publisher, &message).starts_with(':'));
    }
    trial.check("subscribers that do not read");

    assert!(trial.held() > MIB);
    drop(publisher);
    trial.clients.clear();
    wait_until("the clients' memory is free", || trial.held() == 0);
}

#[test]
fn clients_that_stop_in_the_middle_of_a_command_are_closed_together() {
    let mut trial = Trial::start();
    let large = encode(&["SET", "key", &"v".repeat(6 * MIB)]);
    let moderate = encode(&["SET", "key", &"v".repeat(MIB - 1000)]);
    trial.add(30, |client| offer(client, &large[..5 * MIB]));
    trial.add(100, |client| offer(client, &moderate[..MIB / 2]));
    assert!(trial.held() > BUDGET_MIB * MIB / 2);
    let started = Instant::now();
    assert_eq!(ask(&trial.log_in(), &large), "+OK\r\n");
    assert!(
        started.elapsed() < Duration::from_secs(9),
        "{:?}",
        started.elapsed()
    );
    wait_until("memory is no longer tight", || {
        trial.held() < BUDGET_MIB * MIB / 2
    });
}

#[test]
fn clients_of_all_kinds_stay_within_the_documented_memory() {
    run(&Crowd {
        unread: 64,
        readers: 2,
        restores: 2,
        unfinished: 2,
        transactions: 2,
        anonymous: 100,
        scripts: 2,
        subscribers: 10,
    });
}

#[test]
fn long_run_clients_that_exceed_every_limit_stay_within_the_documented_memory() {
    run(&Crowd {
        unread: 80,
        readers: 50,
        restores: 40,
        unfinished: 30,
        transactions: 50,
        anonymous: 500,
        scripts: 40,
        subscribers: 100,
    });
}
