//! Tests that many Redis clients cannot make a node hold more memory than docs/operating/sizing.md states.
//!
//! The test adds one kind of client after the other, and keeps them all connected. After each kind, the peak of the
//! node's resident memory must be within the manual's amounts for the kinds so far, which is stricter than their total.

use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const MIB: usize = 1 << 20;
const MANUAL: &str = include_str!("../../../docs/operating/sizing.md");
const PASSWORD: &str = "secret";
/// The number of keys that hold 1 MiB each.
const KEYS: usize = 32;

/// The number of clients of each kind.
struct Crowd {
    /// Clients that request a reply of 60 MiB and do not read it.
    unread: usize,
    /// Clients that request 32 MiB at the same time and read it.
    readers: usize,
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

/// Returns the fixed amount and the amount for each connection from the manual's row that starts with `name`, in MiB.
fn documented(name: &str) -> (usize, usize) {
    let row = MANUAL.lines().find(|line| line.starts_with(&format!("| {name}")));
    let cells: Vec<&str> = row.expect("the manual has the row").split('|').collect();
    let amount = |cell: &str| match cell.trim().trim_matches('*').strip_suffix(" MiB") {
        Some(number) => number.replace(',', "").parse().expect("a number"),
        None => 0,
    };
    (amount(cells[2]), amount(cells[3]))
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
        let flags = ["--resp-password", PASSWORD, "--threads-gateway", "1"];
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
        trial.allowed = trial.peak();
        trial.allow("replies that are being encoded", 0);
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

    /// Raises the limit by the manual's amount for `row` with this number of connections, and by the allocator's margin.
    fn allow(&mut self, row: &str, connections: usize) {
        let (fixed, each) = documented(row);
        self.allowed += (fixed + each * connections) * 3 / 2;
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
    trial.allow("unread replies", crowd.unread + crowd.readers);
    let forms = [mget(std::iter::repeat_n(0, 60)), "GET {t}0\r\n".repeat(60)];
    trial.add(crowd.unread / 4, |client| leave_unread(client, &forms[1]));
    trial.add(crowd.unread - crowd.unread / 4, |client| {
        leave_unread(client, &forms[0])
    });
    trial.check("unread replies");
    trial.add(crowd.readers, |client| read_values(client, KEYS));
    trial.check("clients that read large replies");

    trial.allow("commands", crowd.unfinished + crowd.transactions);
    let unfinished = encode(&[&["MSET"][..], &["key", &value].repeat(30)].concat());
    trial.add(crowd.unfinished, |client| {
        offer(client, &unfinished[..unfinished.len() - 9])
    });
    let queued = format!("MULTI\r\n{}", encode(&["SET", "key", &value]).repeat(15));
    trial.add(crowd.transactions, |client| offer(client, &queued));
    trial.check("unfinished commands and transactions");

    // Connections without a login get no allowance of their own, which is stricter than the manual.
    for _ in 0..crowd.anonymous {
        let client = trial.connect();
        offer(&client, &encode(&["AUTH", &value[..16 << 10]])[..16 << 10]);
        trial.clients.push(client);
    }
    trial.check("connections without a login");

    trial.allow("scripts", crowd.scripts);
    let script = "local t, v = {}, string.rep('x', 2^20) for i = 1, 40 do t[i] = v .. i end return #t";
    trial.add(crowd.scripts, |client| {
        let reply = ask(client, &encode(&["EVAL", script, "0"]));
        assert!(reply == ":40\r\n" || reply.starts_with('-'), "{reply}");
    });
    trial.check("scripts");

    trial.allow("pub/sub", crowd.subscribers);
    trial.add(crowd.subscribers, |client| {
        leave_unread(client, "SUBSCRIBE news\r\n")
    });
    let publisher = trial.log_in();
    let message = encode(&["PUBLISH", "news", &value[..MIB / 2]]);
    for _ in 0..48 {
        assert!(ask(&publisher, &message).starts_with(':'));
    }
    trial.check("subscribers that do not read");
}

#[test]
fn the_manuals_total_is_the_sum_of_its_rows() {
    let rows = [
        "large replies",
        "unread replies",
        "replies that are being encoded",
        "commands",
        "scripts",
        "pub/sub",
        "native requests",
        "idle buffers",
    ];
    let amounts = rows.map(documented).into_iter();
    let sum = amounts.fold((0, 0), |sum, row| (sum.0 + row.0, sum.1 + row.1));
    let margin = (sum.0.div_ceil(2), sum.1.div_ceil(2));
    assert_eq!(margin, documented("the allocator's margin"));
    assert_eq!((sum.0 + margin.0, sum.1 + margin.1), documented("**total**"));
}

#[test]
fn clients_of_all_kinds_stay_within_the_documented_memory() {
    run(&Crowd {
        unread: 64,
        readers: 2,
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
        unfinished: 30,
        transactions: 50,
        anonymous: 500,
        scripts: 40,
        subscribers: 100,
    });
}
