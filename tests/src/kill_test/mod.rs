//! The kill test: real processes behind proxies, under faults that a seed selects.
//!
//! Clients of both protocols run throughout, while ranges are split at their keys, moved and merged.
//! Afterwards every key's history must be linearizable, transactions must be strictly serializable, and every
//! acknowledged write must be readable through every node. Service must have resumed soon after each fault
//! was healed, and all replicas must be correctly placed and equal. Backups are taken throughout, and each must
//! hold one moment. A run in which too little happened is INVALID and fails.
//! `directed` adds steps for situations that random faults rarely bring about, and `tenants` a run with several tenants.
//!
//! ```text
//! target/debug/kill-test --seconds 3600 --seed 7
//! ```
//!
//! The seed decides the clients' requests and the schedule of faults, but the operating system decides how
//! they interleave. So a seed reproduces the plan of a run, not the run itself.

mod backups;
mod caches;
mod cutter;
mod diagnosis;
mod directed;
mod lives;
mod merge_pauses;
mod mover;
mod native;
mod nemesis;
mod orders;
mod probe;
mod record;
mod redis;
mod report;
mod serving;
mod settled;
mod store_work;
mod tenants;
mod throttle;
mod transactions;
mod tuning;
mod watchdog;
mod workload;

pub use directed::run_directed;
pub use nemesis::Kind;
pub use report::Report;
pub use tenants::run_tenants;
pub use watchdog::kill_children_at_abort;

use crate::cluster::{Cluster, Node, Preload};
use backups::Backups;
use caches::Staleness;
use cutter::Cuts;
use flotilla_client::{ClientOptions, Tls};
use flotilla_history::{Limits, Operation, Verdict, judge, losses};
use lives::Lives;
use mover::Moves;
use nemesis::{Gates, Nemesis};
use record::Record;
use redis::ClientSettings;
use report::Fault;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use transactions::{Findings, Ledger};
use watchdog::{Watchdog, log_ends};
use workload::{Draws, Part};

/// The number of nodes. The meta group is on all five, so three failures can leave it without a quorum while
/// some ranges still have one.
const NODES: usize = 5;
/// The initial number of ranges.
const RANGES: usize = 12;
/// The number of ordinary ("patient") clients, which have a long timeout and switch to a node that serves
/// them. The first half uses the native protocol, and the others use Redis.
const CLIENTS: u32 = 8;
/// The clients with a short timeout that stay with each node: one reader and one writer for each of two keys.
/// They observe the period in which two nodes may both believe that they lead, while the ordinary clients are
/// still waiting for the node that is cut off.
const IMPATIENT: [Part; 4] = [Part::Watcher(0), Part::Hasty(0), Part::Watcher(1), Part::Hasty(1)];
const IMPATIENCE: ClientSettings = ClientSettings {
    patience: Duration::from_millis(100),
    pause_us: 20_000,
    stays: true,
};
/// The number of clients that check keys with a time to live.
const WATCHERS: usize = 2;
/// The ID of the client that writes the cold data (`workload::stock`) before the faults begin.
const STOCKER: u32 = 99;
/// The minimum number of bytes on each node's disk at the end, so that the data exceeds a small cache.
const STORED_MIN: u64 = 4 << 20;
/// The first ID of the clients that read all keys at the end of the test.
const READERS_FROM: u32 = 100;
/// The mean pause of an ordinary client between two operations, in microseconds.
const PAUSE_US: u64 = 15_000;
/// The request timeout of an ordinary client.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The service must be back this soon after a fault was healed and all processes run again. A merge
/// can extend this time for the keys that it copies (see `merge_pauses.rs`).
const SERVICE_BACK_MAX: Duration = Duration::from_secs(5);
/// The time within which restarted processes must be up. Their disks hold little data.
const UP_MAX: Duration = Duration::from_secs(20);
/// The time within which a node must exit after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(30);
/// The longest time that a step may take before the run counts as hung.
const STEP_MAX: Duration = Duration::from_secs(240);
/// The minimum number of operations that are answered per second while all kinds of fault are injected.
const RATE_MIN: f64 = 150.0;

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The seed for all random choices.
    pub seed: u64,
    /// The duration of the fault phase. Starting, reading and checking take additional time.
    pub seconds: u64,
    /// The only kind of fault to inject, or `None` for all kinds.
    pub only: Option<Kind>,
}

impl Plan {
    /// Returns the kinds of fault to inject, each at least once.
    fn kinds(&self) -> Vec<Kind> {
        self.only.map_or_else(|| Kind::ALL.to_vec(), |kind| vec![kind])
    }

    /// Returns the shortest and longest duration of a fault. Short runs have short faults.
    fn fault_lasts(&self) -> (Duration, Duration) {
        let high = match self.seconds {
            ..120 => 1_200,
            120..300 => 2_500,
            _ => 4_000,
        };
        (Duration::from_millis(300), Duration::from_millis(high))
    }

    /// Returns the minimum number of answered operations per second for a valid run. A run with one kind of fault has
    /// a lower one, because some kinds leave the cluster without service for most of the time.
    fn rate_min(&self) -> f64 {
        if self.only.is_some() { 20.0 } else { RATE_MIN }
    }

    /// Returns the minimum number of splits for a valid run.
    fn splits_min(&self) -> u64 {
        self.seconds.min(200) / 2
    }

    /// Returns the minimum number of replica moves for a valid run.
    fn moves_min(&self) -> u64 {
        self.seconds.min(200) / 6
    }

    /// Returns the minimum number of merges for a valid run.
    fn merges_min(&self) -> u64 {
        self.seconds.min(200) / 10
    }

    /// Returns the minimum number of transactions that commit across ranges for a valid run.
    fn commits_min(&self) -> u64 {
        self.seconds * 2
    }

    /// Returns how often a border between the keys of transactions must appear, and how often one must
    /// disappear, for a valid run. The test orders these splits and merges until it has seen enough of them.
    fn border_changes_min(&self) -> u64 {
        (self.seconds.min(600) / 200).max(1)
    }

    /// Returns the minimum number of checkpoints for a valid run. Without checkpoints, the nodes would keep
    /// nearly everything in memory.
    fn checkpoints_min(&self) -> u64 {
        self.seconds / 5
    }

    /// Returns the minimum number of full backups for a valid run.
    fn backups_min(&self) -> u64 {
        (self.seconds / 90).max(1)
    }

    /// Returns the minimum number of points in time that a continuous backup must store in a valid run.
    fn points_min(&self) -> u64 {
        (self.seconds / 30).max(2)
    }

    /// Returns how often each kind of fault must have happened. A fault and its recovery take at most twelve
    /// seconds on average.
    fn times_min(&self) -> u64 {
        (self.seconds / (self.kinds().len() as u64 * 12)).max(1)
    }
}

/// Runs the kill test, and returns its report. If a step hangs for minutes, the watchdog exits the process
/// instead.
pub fn run(plan: Plan) -> Report {
    let begin = Instant::now();
    let record = Arc::new(Record::new());
    let watchdog = Watchdog::start(Arc::clone(&record), "starting the cluster", STEP_MAX);
    let mut nemesis = start(plan);
    let cluster = &nemesis.cluster;
    watchdog.set_folder(cluster.dir.path());
    let stocked = redis::write_stock(&record, cluster.nodes[0].resp_port, STOCKER);
    let cuts = Arc::new(Cuts::default());
    let moves = Arc::new(Moves::default());
    let ledger = Arc::new(Ledger::default());
    let backups = Backups::start(&record, cluster, plan);
    let clients = Clients::start(&record, &cuts, &moves, &ledger, cluster, &plan);
    let faults_began = Instant::now();
    let answered_before = record.answered();
    let (faults, mut failures) = inject_faults(&plan, &record, &cuts, &ledger, &mut nemesis, &watchdog);
    let rate = (record.answered() - answered_before) as f64 / faults_began.elapsed().as_secs_f64();
    failures.extend(stocked.err().map(|error| format!("before all faults: {error}")));
    watchdog.enter("the clients' last answers", STEP_MAX);
    record.stop();
    let (lives, staleness) = clients.join();
    failures.extend(faults.last().and_then(|fault| {
        let ran = fault.healed + nanos(fault.back.up?);
        settled::take_writes(&record, &nemesis.cluster, ran)
    }));
    let last_reads = record.now();
    watchdog.enter("the last reads", STEP_MAX);
    failures.extend(read_everything(&record, &ledger, &nemesis.cluster));
    failures.extend(nemesis.overtaken_writes());
    failures.extend(nemesis.take_exits());
    let work = nemesis.store_work();
    let stored = nemesis.stored();
    watchdog.enter("the way of all replicas to their places", STEP_MAX);
    let settled = settled::settle(&nemesis.cluster, &moves);
    failures.extend(settled.as_ref().err().cloned());
    watchdog.enter("the last backups and changes", STEP_MAX);
    let backups = backups.finish();
    watchdog.enter("stopping", STEP_MAX);
    failures.extend(stop_cleanly(&mut nemesis));
    watchdog.enter("restoring", STEP_MAX);
    let backups = backups.check();
    failures.extend(record.odds().into_iter().take(5));
    watchdog.enter("judging", STEP_MAX);
    let history = record.history();
    failures.extend(first_losses(&history, last_reads));
    let judging = Instant::now();
    let judgement = judge(&history, Limits::default());
    let report = Report {
        plan,
        kinds: nemesis.kinds(),
        took: begin.elapsed(),
        faults,
        judged_in: judging.elapsed(),
        judgement,
        acknowledged_writes: history.iter().filter(|one| one.is_acknowledged_write()).count(),
        history,
        splits: cuts.summary(),
        moved: moves.summary(),
        settled: settled.ok(),
        work,
        stored,
        lives,
        staleness,
        rate,
        slowdown: record.throttle.mean(),
        transactions: Findings::new(&ledger),
        backups,
        failures,
    };
    keep_or_remove(&record, &ledger, &mut nemesis.cluster, &report);
    report
}

/// Describes the first acknowledged writes that the reads from the time `last_reads` on did not find.
fn first_losses(history: &[Operation], last_reads: u64) -> Vec<String> {
    let losses = losses(history, last_reads);
    losses.iter().take(5).map(ToString::to_string).collect()
}

/// Starts the cluster, with the proxies and the preloaded library that faults need.
fn start(plan: Plan) -> Nemesis {
    let preload = Preload::compile();
    let gates = Gates::default();
    let prepare = |node: &mut Node| {
        node.add_flags(&tuning::ALWAYS);
        gates.equip(node, plan.seed);
        tuning::tune(node, plan.seed, 0);
        preload.equip(node);
    };
    let (mut cluster, links) = Cluster::start_behind_links(NODES, RANGES, prepare, plan.seed);
    cluster.dir.disable_cleanup(true);
    Nemesis::new(cluster, (links, gates), preload, plan)
}

/// Injects one fault after another, until the time is up and every kind has occurred, or until the run has
/// failed.
fn inject_faults(
    plan: &Plan,
    record: &Record,
    cuts: &Cuts,
    ledger: &Ledger,
    nemesis: &mut Nemesis,
    watchdog: &Watchdog,
) -> (Vec<Fault>, Vec<String>) {
    let end = Instant::now() + Duration::from_secs(plan.seconds);
    let mut faults: Vec<Fault> = Vec::new();
    let mut judged_until = 0;
    while Instant::now() < end || faults.len() < nemesis.kinds().len() {
        let kind = nemesis.next_kind();
        watchdog.enter(kind.name(), STEP_MAX);
        let fault = inject_and_heal(plan, record, cuts, nemesis, kind);
        nemesis.store_work();
        let is_over = fault.back.served.is_none();
        faults.push(fault);
        let mut failures = nemesis.take_exits();
        failures.extend(violated(record, ledger, &mut judged_until));
        if is_over || !failures.is_empty() {
            return (faults, failures);
        }
    }
    (faults, Vec::new())
}

/// Checks the keys that were used since the last call, and describes any violation. This only stops a failed
/// run early, because the final check covers everything.
fn violated(record: &Record, ledger: &Ledger, judged_until: &mut u64) -> Option<String> {
    let since = std::mem::replace(judged_until, record.now());
    let recent = record.history_of_recent(since);
    let is_violated = matches!(judge(&recent, Limits::default()).verdict, Verdict::Violated(_))
        || ledger.recent_violation();
    let seconds = record.now() as f64 / 1e9;
    is_violated.then(|| format!("found {seconds:.1} s after the beginning, by the order of answers"))
}

/// Waits briefly, injects a fault, heals it, and waits for the recovery.
fn inject_and_heal(plan: &Plan, record: &Record, cuts: &Cuts, nemesis: &mut Nemesis, kind: Kind) -> Fault {
    let (low, high) = plan.fault_lasts();
    let calm = nemesis.while_between(low, high / 3);
    std::thread::sleep(calm); // pace: Let the clients work undisturbed between two faults.
    let without_meta = kind == Kind::KillMeta;
    if without_meta {
        // Wait until every node has made a split. Each then has spare IDs, so it can split ranges while the
        // meta group is down.
        cuts.wait(record.now(), NODES, UP_MAX);
    }
    nemesis.store_work();
    let began = record.now();
    let before = record.answered();
    let harm = nemesis.inject(kind);
    cuts.avoid(harm.down());
    cuts.prefer(&harm.serving_prefixes);
    let holds = record.now();
    let lasts = nemesis.while_between(low, high);
    std::thread::sleep(lasts); // pace: Keep the fault active for its planned duration.
    let has_split = !without_meta || cuts.wait(holds, 1, UP_MAX);
    let answered = record.answered() - before;
    let splits = cuts.since(holds);
    let happened = nemesis.heal(&harm) && has_split;
    cuts.avoid(&[]);
    cuts.prefer(&[]);
    let healed = record.now();
    let back = probe::wait_for_recovery(record, &nemesis.cluster, RANGES);
    Fault {
        kind: harm.kind,
        began,
        healed,
        back,
        happened,
        answered,
        splits,
    }
}

/// The client threads that run during the faults.
struct Clients {
    threads: Vec<JoinHandle<()>>,
    /// The clients that check keys with a time to live.
    watchers: Vec<JoinHandle<Lives>>,
    /// The clients that keep a cache.
    caches: Vec<JoinHandle<Vec<Duration>>>,
}

impl Clients {
    fn start(
        record: &Arc<Record>,
        cuts: &Arc<Cuts>,
        moves: &Arc<Moves>,
        ledger: &Arc<Ledger>,
        cluster: &Cluster,
        plan: &Plan,
    ) -> Clients {
        let natives = CLIENTS / 2;
        let seed = plan.seed;
        let endpoints = endpoints(cluster);
        let tls = tls(cluster);
        let mut options = ClientOptions::new(endpoints.clone(), tls.clone());
        options.timeout = WAIT_TIMEOUT;
        let mut threads = vec![
            transactions::start_native(record, ledger, options, seed),
            start_natives(record, endpoints.clone(), tls.clone(), seed, natives),
            cutter::start(record, cuts, ledger, endpoints, tls, *plan),
            mover::start(record, moves, ledger, cluster, *plan),
        ];
        let ports = resp_ports(cluster);
        threads.extend(transactions::start(record, ledger, &ports, seed));
        let patient = ClientSettings {
            patience: WAIT_TIMEOUT,
            pause_us: PAUSE_US,
            stays: false,
        };
        let patients = (natives..CLIENTS).map(|_| (Part::Redis, patient));
        let impatients = IMPATIENT
            .into_iter()
            .flat_map(|part| ports.iter().map(move |_| (part, IMPATIENCE)));
        for (number, (part, manner)) in (natives..).zip(patients.chain(impatients)) {
            let record = Arc::clone(record);
            let ports = ports.clone();
            let draws = Draws::new(seed, number, part);
            let run = move || redis::run(&record, &ports, draws, manner);
            threads.push(std::thread::spawn(run));
        }
        let watchers = (0..WATCHERS).map(|number| {
            let record = Arc::clone(record);
            let ports = ports.clone();
            std::thread::spawn(move || lives::run(&record, &ports, seed, number))
        });
        let watchers = watchers.collect();
        let caches = (0..caches::MODES.len()).map(|number| {
            let record = Arc::clone(record);
            let ports = ports.clone();
            std::thread::spawn(move || caches::run(&record, &ports, seed, number))
        });
        let caches = caches.collect();
        for observe in [Record::measure_stalls, Record::regulate_load] {
            let record = Arc::clone(record);
            threads.push(std::thread::spawn(move || observe(&record)));
        }
        Clients {
            threads,
            watchers,
            caches,
        }
    }

    fn join(self) -> (Lives, Staleness) {
        let joined = self.threads.into_iter().map(JoinHandle::join);
        joined.for_each(|thread| thread.expect("no client panics"));
        let joined = self.watchers.into_iter().map(JoinHandle::join);
        let lives = joined.map(|thread| thread.expect("no client panics"));
        let joined = self.caches.into_iter().map(JoinHandle::join);
        let times = joined.flat_map(|thread| thread.expect("no client panics"));
        (
            lives.fold(Lives::default(), Lives::and),
            Staleness::new(times.collect()),
        )
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a run shorter than centuries")
}

fn tls(cluster: &Cluster) -> Tls {
    let path = |name: &str| cluster.dir.path().join(name);
    let tls = Tls::from_files(&path("ca.crt"), &path("client.crt"), &path("client.key"));
    tls.expect("the certificates were just made")
}

fn resp_ports(cluster: &Cluster) -> Vec<u16> {
    cluster.nodes.iter().map(|node| node.resp_port).collect()
}

fn endpoints(cluster: &Cluster) -> Vec<String> {
    let address = |node: &Node| format!("127.0.0.1:{}", node.quic_port);
    cluster.nodes.iter().map(address).collect()
}

/// Starts the native clients on one thread. Each prefers a different node.
fn start_natives(
    record: &Arc<Record>,
    endpoints: Vec<String>,
    tls: Tls,
    seed: u64,
    count: u32,
) -> JoinHandle<()> {
    let record = Arc::clone(record);
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let clients = (0..count).map(|number| {
                let mut options = ClientOptions::new(endpoints.clone(), tls.clone());
                options.first = number as usize;
                options.timeout = WAIT_TIMEOUT;
                options.exactly_once = number / 2 % 2 == 1;
                let draws = Draws::new(seed, number, Part::Native);
                let record = Arc::clone(&record);
                tokio::spawn(async move {
                    // Every second client connects to all nodes and sends to leaders directly. The others let
                    // nodes forward.
                    let connections = if number % 2 == 0 { 1 } else { NODES };
                    native::run(&record, options, connections, draws, PAUSE_US).await;
                })
            });
            for client in clients.collect::<Vec<_>>() {
                client.await.expect("no client panics");
            }
        });
    })
}

/// Reads every key of the single-key clients through every node, and then the keys of transactions. Returns a
/// description of a failure.
fn read_everything(record: &Record, ledger: &Ledger, cluster: &Cluster) -> Option<String> {
    let keys: BTreeSet<u64> = record.history().iter().map(|one| one.key).collect();
    let keys: Vec<u64> = keys.into_iter().collect();
    let readers = (READERS_FROM..).zip(&cluster.nodes);
    let failed = |(reader, node): (u32, &Node)| {
        let error = redis::read_all(record, node.resp_port, reader, &keys).err()?;
        Some(format!("the last reads, through node {}: {error}", node.id))
    };
    let failure = readers.filter_map(failed).next();
    failure.or_else(|| transactions::read_everything(record, ledger, &resp_ports(cluster)))
}

/// Stops every node with SIGTERM. Returns a failure for each that does not exit with code 0.
fn stop_cleanly(nemesis: &mut Nemesis) -> Vec<String> {
    let running = nemesis.cluster.nodes.iter_mut().filter(|node| node.is_running());
    let failed = |node: &mut Node| match node.stop_within(STOP_MAX) {
        Ok(status) if status.code() == Some(0) => None,
        Ok(status) => Some(format!("node {} ended with {status} after SIGTERM", node.id)),
        Err(why) => Some(why),
    };
    running.filter_map(failed).collect()
}

/// Keeps the logs, data and history if the run failed, and removes them otherwise.
fn keep_or_remove(record: &Record, ledger: &Ledger, cluster: &mut Cluster, report: &Report) {
    if report.failure().is_none() {
        return cluster.dir.disable_cleanup(false);
    }
    let path = cluster.dir.path().join("history.jsonl");
    let lists = cluster.dir.path().join("transactions.txt");
    let kept = record
        .write(&path)
        .and(transactions::write_history(ledger, &lists));
    print!("{}", log_ends(cluster.dir.path()));
    println!(
        "logs and data of the failed run: {} ({kept:?})",
        cluster.dir.path().display()
    );
    println!("history: {}, {} operations", path.display(), report.history.len());
    println!(
        "again: kill-test --seconds {} --seed {}",
        report.plan.seconds, report.plan.seed
    );
}

/// Parses a history that a failed run saved.
pub fn read_history(text: &str) -> Vec<Operation> {
    let parse = |line: &str| serde_json::from_str(line).expect("a line of a history");
    text.lines().map(parse).collect()
}
