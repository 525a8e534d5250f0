//! Runs real workers and producers of Celery, RQ, BullMQ and Sidekiq on three nodes, with each queue's keys
//! in several ranges. `tests/run` installs the libraries.
//!
//! Each library has a script in `tests/clients`, which takes these arguments:
//!
//! * `work PORT` runs a worker. It appends the number of each job that it does to the file `$JOBS_DONE`.
//! * `produce PORT COUNT` enqueues the jobs from 0 to `COUNT - 1`, and checks their results.
//! * `produce PORT --faults` enqueues jobs until it is killed. It appends the number of each acknowledged job to the
//!   file `$JOBS_ACKNOWLEDGED`.
//!
//! With `--cluster`, BullMQ's script connects to all ports as a cluster client.
//!
//! If `PORT` is a list with commas, the script uses those ports as Sentinels. It logs in with `$JOBS_USER` and
//! `$JOBS_PASSWORD`. That user has the rules which `flotilla user add --help` recommends.

mod cluster;
mod sentinel;

use crate::redis_differential::layouts::{self, committed, hex, ranges, start_with, succeeds};
use flotilla_tests::cluster::{Cluster, Node, ask, run, tenants, wait_until};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const SCRIPTS: [&str; 3] = ["celery_jobs.py", "rq_jobs.py", "bullmq_jobs.cjs"];
/// Borders between the keys that one command or script of a library uses together, in key order.
const BORDERS: [&str; 9] = [
    "bull:jobs:a",
    "bull:jobs:e",
    "bull:jobs:m",
    "celery",
    "celery-",
    "rq:job:",
    "rq:queue:",
    "rq:queue:default:",
    "unacked_",
];
/// The prefixes of the keys of single jobs. The next character is a digit or a hexadecimal digit.
const JOB_PREFIXES: [&str; 3] = ["bull:jobs:", "rq:job:", "rq:results:"];
/// The number of jobs that each producer must have enqueued before its jobs are checked.
const ACKNOWLEDGED_MIN: usize = 20;
const USER: &str = "app";
const PASSWORD: &str = "password-of-the-job-queues";

#[test]
fn workers_do_each_job_once() {
    const JOBS: usize = 24;
    let cluster = start(layouts::start);
    let mut queues = SCRIPTS.map(|script| Queue::new(script, &cluster, &[]));
    for queue in &mut queues {
        queue.start_worker(&cluster.nodes[0]);
        queue.start_worker(&cluster.nodes[1]);
        queue.start_producer(&cluster.nodes[2], &[&JOBS.to_string()]);
    }
    queues.iter_mut().for_each(|queue| queue.await_jobs(JOBS));
    assert!(
        committed(&cluster) >= JOBS as f64,
        "few commands crossed a border"
    );
    let client = redis::Client::open(("127.0.0.1", cluster.nodes[0].resp_port)).expect("an address");
    let mut link = client.get_connection().expect("a connection");
    let clients: String = redis::cmd("CLIENT").arg("LIST").query(&mut link).expect("a list");
    // A connection that has just been opened has the default user too, but has sent no command.
    let others = clients
        .lines()
        .filter(|line| !line.contains(&format!(" user={USER} ")));
    let active = others.filter(|line| !line.contains(" cmd=NULL "));
    assert_eq!(active.count(), 1, "some worker has not logged in:\n{clients}");
}

#[test]
fn the_workers_of_a_tenant_do_only_its_jobs() {
    let cluster = Cluster::start(2, 1, &[]);
    let tenants = [("live", 12), ("staging", 7)];
    for (name, _) in tenants {
        cluster.add_tenant(name, &[]);
    }
    for script in SCRIPTS {
        // Both tenants run the same library at once, so they use the same keys and channels.
        let mut queues = tenants.map(|(name, jobs)| {
            let mut queue = Queue::new(script, &cluster, &[]);
            queue.login = ("default", tenants::password_of(name));
            queue.done.add_extension(name);
            queue.start_worker(&cluster.nodes[0]);
            queue.start_producer(&cluster.nodes[1], &[&jobs.to_string()]);
            (queue, jobs)
        });
        queues
            .iter_mut()
            .for_each(|(queue, jobs)| queue.await_jobs(*jobs));
    }
    let mut default = tenants::connect(&cluster.nodes[0], "default").expect("a connection");
    assert_eq!(redis::cmd("DBSIZE").query(&mut default), Ok(0));
}

#[test]
fn acknowledged_jobs_are_done_while_nodes_die_and_ranges_split() {
    run_jobs_under_faults(2, Duration::ZERO);
}

#[test]
fn long_run_acknowledged_jobs_are_done_during_a_minute_of_faults() {
    run_jobs_under_faults(4, Duration::from_secs(60));
}

/// Splits ranges and kills nodes at least `kills_min` times and for at least `duration`, and checks that all
/// acknowledged jobs are done.
///
/// The workers of Celery and RQ use the first node, which is never killed. With any server, these libraries lose
/// or fail a job if the connection breaks while the server sends it. BullMQ delivers such a job again.
fn run_jobs_under_faults(kills_min: usize, duration: Duration) {
    // The workers of Celery and RQ also write strings, and exit if such a write fails with UNKNOWN.
    let mut cluster = start(|borders| start_with(borders, &[]));
    let mut queues = SCRIPTS.map(|script| Queue::new(script, &cluster, &["--faults"]));
    for (queue, (worker, producer)) in queues.iter_mut().zip([(0, 1), (0, 2), (1, 2)]) {
        queue.start_worker(&cluster.nodes[worker]);
        queue.start_producer(&cluster.nodes[producer], &[]);
    }
    queues[2].start_worker(&cluster.nodes[2]);
    for queue in &queues {
        // The libraries take seconds to start, and the faults must not be over by then.
        wait_until(&format!("{} does a job", queue.script), || {
            !numbers(&queue.done).is_empty()
        });
    }
    let started = Instant::now();
    let mut kills = 0;
    while kills < kills_min || started.elapsed() < duration {
        split_and_kill(&mut cluster, kills);
        kills += 1;
    }
    let splits = ranges(&cluster).len() - BORDERS.len() - 1;
    println!("{kills} kills and {splits} splits in {:?}", started.elapsed());
    assert!(splits >= 2, "few ranges were split");
    queues.iter_mut().for_each(Queue::wait_for_producer);
    queues.iter_mut().for_each(Queue::kill_producer);
    queues.iter().for_each(Queue::wait_for_acknowledged_jobs);
}

/// Splits a range, makes the second or third node the leader of a third of the ranges, kills it, and restarts it after all
/// ranges have a leader again.
fn split_and_kill(cluster: &mut Cluster, round: usize) {
    let victim = 1 + round % 2;
    let border = format!("{}{}", JOB_PREFIXES[round % 3], 1 + round / 3 % 9);
    wait_until("a range is split", || {
        succeeds(cluster, &format!("range split --at-key {border}"))
    });
    for range in ranges(cluster) {
        if (range + round as u64).is_multiple_of(3) {
            succeeds(
                cluster,
                &format!("range transfer-leader {range} --to {}", victim + 1),
            );
        }
    }
    cluster.nodes[victim].kill();
    wait_until("all ranges have a leader", || {
        query(&cluster.nodes[0], &["DBSIZE"])
    });
    cluster.nodes[victim].spawn();
    cluster.wait_ready();
}

/// Returns `true` if `node` answers the command without an error.
fn query(node: &Node, command: &[&str]) -> bool {
    let client = redis::Client::open(("127.0.0.1", node.resp_port));
    let connection = client.and_then(|client| client.get_connection());
    connection
        .and_then(|mut connection| redis::cmd(command[0]).arg(&command[1..]).exec(&mut connection))
        .is_ok()
}

/// Starts three nodes by calling `launch` with the borders.
fn start(launch: fn(&[String]) -> Cluster) -> Cluster {
    let cluster = launch(&BORDERS.map(|border| hex(border.as_bytes())));
    for node in &cluster.nodes {
        wait_until("the node knows that all nodes support collections", || {
            query(node, &["SREM", "none", "none"])
        });
    }
    cluster
}

/// Adds the user of the queues, unless it exists.
fn add_user(cluster: &Cluster) {
    let help = run(&["user", "add", "--help"]);
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let (_, example) = help
        .split_once("add app --rules '")
        .expect("the help has an example");
    let (rules, _) = example.split_once('\'').expect("its rules are quoted");
    let file = cluster.dir.path().join("jobs.password");
    fs::write(&file, PASSWORD).expect("the directory is writable");
    let file = file.to_str().expect("the path is text");
    let words = [
        "user",
        "add",
        USER,
        "--if-not-exists",
        "--rules",
        rules,
        "--password-file",
        file,
    ];
    wait_until("the user of the queues exists", || {
        ask(cluster.dir.path(), &cluster.nodes[0], &words)
            .status
            .success()
    });
}

/// The processes of one library. Dropping it kills them, and prints their output if the test has failed.
struct Queue {
    script: &'static str,
    flags: &'static [&'static str],
    /// The name and the password with which the processes log in.
    login: (&'static str, String),
    /// The file with the numbers of the jobs that are done.
    done: PathBuf,
    /// The file with the numbers of the jobs that were acknowledged during faults.
    acknowledged: PathBuf,
    /// The file with the output of all processes.
    log: PathBuf,
    workers: Vec<Child>,
    producer: Option<Child>,
    /// The acknowledged jobs that the library may have lost, because they were on their way when a connection broke.
    excused: BTreeSet<usize>,
}

impl Queue {
    fn new(script: &'static str, cluster: &Cluster, flags: &'static [&'static str]) -> Queue {
        add_user(cluster);
        let path = cluster.dir.path().join(script);
        Queue {
            script,
            flags,
            login: (USER, PASSWORD.to_owned()),
            done: path.with_extension("done"),
            acknowledged: path.with_extension("acknowledged"),
            log: path.with_extension("log"),
            workers: Vec::new(),
            producer: None,
            excused: BTreeSet::new(),
        }
    }

    fn start_worker(&mut self, node: &Node) {
        let worker = self.spawn(&["work", &node.resp_port.to_string()]);
        self.workers.push(worker);
    }

    fn start_producer(&mut self, node: &Node, arguments: &[&str]) {
        let port = node.resp_port.to_string();
        self.producer = Some(self.spawn(&[&["produce", &port], arguments].concat()));
    }

    fn spawn(&self, arguments: &[&str]) -> Child {
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .expect("a log");
        let program = match self.script.rsplit('.').next() {
            Some("py") => "python-clients",
            Some("rb") => "ruby",
            _ => "node",
        };
        Command::new(program)
            .arg(self.script)
            .args(arguments)
            .args(self.flags)
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("JOBS_USER", self.login.0)
            .env("JOBS_PASSWORD", &self.login.1)
            .env("JOBS_DONE", &self.done)
            .env("JOBS_ACKNOWLEDGED", &self.acknowledged)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log"))
            .stderr(log)
            .spawn()
            .expect("the script starts")
    }

    /// Waits until the producer has finished, and checks that each of its `count` jobs was done once.
    fn await_jobs(&mut self, count: usize) {
        // The timeout starts again with each job, so that only a queue without progress fails on a busy machine.
        while !self.has_produced() {
            let before = numbers(&self.done).len();
            wait_until(&format!("{} gets beyond {before} jobs", self.script), || {
                self.has_produced() || numbers(&self.done).len() > before
            });
        }
        assert_eq!(numbers(&self.done), Vec::from_iter(0..count), "{}", self.script);
    }

    /// Returns `true` if the producer has finished. Fails the test if it failed, or if a worker has exited.
    fn has_produced(&mut self) -> bool {
        for worker in &mut self.workers {
            let status = worker.try_wait().expect("a child process");
            assert_eq!(status, None, "a worker of {} exited", self.script);
        }
        let producer = self.producer.as_mut().expect("the producer was started");
        let status = producer.try_wait().expect("a child process");
        assert!(
            status.is_none_or(|status| status.success()),
            "the producer of {} failed",
            self.script
        );
        status.is_some()
    }

    /// Waits until the producer has enqueued another job, and `ACKNOWLEDGED_MIN` in all.
    fn wait_for_producer(&mut self) {
        let wanted = ACKNOWLEDGED_MIN.max(numbers(&self.acknowledged).len() + 1);
        wait_until(&format!("{} has enqueued {wanted} jobs", self.script), || {
            assert!(!self.has_produced(), "the producer of {} exited", self.script);
            numbers(&self.acknowledged).len() >= wanted
        });
    }

    fn kill_producer(&mut self) {
        assert!(!self.has_produced(), "the producer of {} exited", self.script);
        let mut producer = self.producer.take().expect("the producer was started");
        producer.kill().expect("a child process");
        producer.wait().expect("a child process");
    }

    /// Returns the acknowledged jobs that are neither done nor excused.
    fn missing_jobs(&self) -> BTreeSet<usize> {
        let acknowledged = numbers(&self.acknowledged);
        let done = numbers(&self.done);
        let is_missing = |job: &usize| done.binary_search(job).is_err() && !self.excused.contains(job);
        acknowledged.into_iter().filter(is_missing).collect()
    }

    /// Waits until no job is missing. Fails the test if the workers stop making progress before. The producer must
    /// have ended.
    fn wait_for_acknowledged_jobs(&self) {
        let script = self.script;
        let mut missing = self.missing_jobs();
        while !missing.is_empty() {
            let before = missing.len();
            wait_until(&format!("{script} does one of the jobs {missing:?}"), || {
                missing = self.missing_jobs();
                missing.len() < before
            });
        }
        let repeats = numbers(&self.done)
            .windows(2)
            .filter(|pair| pair[0] == pair[1])
            .count();
        println!(
            "{script}: {} acknowledged jobs are done, {repeats} repeats",
            numbers(&self.acknowledged).len() - self.excused.len()
        );
    }
}

/// Returns the numbers in a file, in ascending order and with repeats.
fn numbers(path: &Path) -> Vec<usize> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let mut numbers: Vec<usize> = text.lines().map(|line| line.parse().expect("a number")).collect();
    numbers.sort_unstable();
    numbers
}

impl Drop for Queue {
    fn drop(&mut self) {
        for process in self.workers.iter_mut().chain(&mut self.producer) {
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            println!("the output of {}:\n{log}", self.script);
        }
    }
}
