//! The load generator and the measurements, which both systems share.
//!
//! [`run`] measures one system once, and prints the result as one line of JSON. Before it prints, it verifies
//! that every replica has applied exactly the writes that were acknowledged. `tests/peers/raft.sh` runs the
//! systems in alternation and compares them, and `tests/peers/README.md` describes the method.
//! [`run_real`] makes the same measurement with one process for each member.

mod processes;
mod real;
mod usage;
mod workload;

pub use processes::Layout;
pub use real::{Replica, run_real};
pub use workload::{Put, Totals};

use serde_json::{Value, json};
use std::num::{NonZeroUsize, ParseFloatError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use usage::{Mark, resident_bytes};

/// The number of members of each group.
pub const MEMBERS: usize = 3;
/// The number of entries per group after which a node takes a checkpoint and truncates its log.
pub const ENTRIES_PER_CHECKPOINT: u64 = 5_000;
/// The time within which the followers must catch up after the last write.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of writers that fill the logs.
const FILL_WRITERS: u64 = 64;
/// The size of the values that fill the logs. A checkpoint of openraft holds up to `ENTRIES_PER_CHECKPOINT`
/// of them, and must fit into its log.
const FILL_VALUE_BYTES: usize = 1024;

/// The parameters of a measurement.
#[derive(Clone, Debug, clap::Args)]
pub struct Plan {
    /// Number of groups, each with three members.
    #[arg(long, default_value_t = 1)]
    pub groups: usize,
    /// Number of writers, spread over the groups. Each has one request outstanding.
    #[arg(long, default_value_t = 1)]
    writers: usize,
    /// Send this many commands per request through the batch API. The default is the API for single writes.
    #[arg(long)]
    batch: Option<NonZeroUsize>,
    /// Seconds to measure, after a warm-up of a fifth of that time.
    #[arg(long, default_value = "1", value_parser = seconds)]
    seconds: Duration,
    /// Write this many MiB of large commands to the first group before the warm-up, so that its logs are
    /// filled.
    #[arg(long, default_value_t = 0)]
    fill: u64,
    /// Seconds to measure the idle cost before the writes start.
    #[arg(long, default_value = "0", value_parser = seconds)]
    idle: Duration,
    /// Heartbeat interval in milliseconds. Election timeouts are 20 to 40 times as long.
    #[arg(long, default_value_t = 50)]
    heartbeat: u64,
    /// Number of runtime threads. The default is the number of CPUs that the process may use.
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// Use Tokio's multi-thread runtime even with one thread, instead of the current-thread runtime.
    #[arg(long)]
    multi_thread: bool,
}

fn seconds(text: &str) -> Result<Duration, ParseFloatError> {
    text.parse().map(Duration::from_secs_f64)
}

impl Plan {
    /// Returns the heartbeat interval.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat)
    }

    /// Returns the shortest and the longest election timeout.
    pub fn election_timeouts(&self) -> (Duration, Duration) {
        (self.heartbeat() * 20, self.heartbeat() * 40)
    }
}

/// A Raft implementation under test. Groups and members are numbered from 0.
pub trait Cluster: Send + Sync + 'static {
    /// The handle through which one writer sends its batches.
    type BatchWriter: BatchWriter;

    /// Returns a new handle for batches to the leader of `group`, which has already acknowledged a write.
    fn batch_writer(&self, group: usize) -> Self::BatchWriter;
    /// Replicates `command` through the leader of `group`, and returns the state machine's answer.
    fn write(&self, group: usize, command: Put) -> impl Future<Output = u64> + Send;
    /// Returns the current state of one replica.
    fn totals(&self, group: usize, member: usize) -> impl Future<Output = Totals> + Send;
    /// Returns the CPU time that the members in other processes have used.
    fn remote_cpu_time(&self) -> impl Future<Output = Duration> + Send {
        async { Duration::ZERO }
    }
}

/// One writer's handle to the batch API of a group.
pub trait BatchWriter: Send + Sync {
    /// Replicates `commands` with one call, and returns the state machine's answers in the same order.
    fn write_batch(&self, commands: Vec<Put>) -> impl Future<Output = Vec<u64>> + Send;
}

/// Measures the cluster that `start` creates, prints the result and exits the process.
///
/// # Panics
///
/// Panics if a write fails, an answer is wrong, or a replica's state differs from the acknowledged writes.
pub fn run<C: Cluster>(plan: Plan, start: impl Future<Output = C> + Send + 'static) -> ! {
    let cpus = || std::thread::available_parallelism().expect("the number of CPUs is known");
    let threads = plan.threads.unwrap_or_else(cpus).get();
    let is_multi_thread = plan.multi_thread || threads > 1;
    let mut builder = if is_multi_thread {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    let runtime = builder.worker_threads(threads).enable_all().build();
    let runtime = runtime.expect("the runtime starts");
    // Spawn the measurement, so that it runs on one of the runtime's worker threads if there are any.
    let measured = runtime.block_on(runtime.spawn(measure(plan, start)));
    let (mut line, _cluster) = measured.expect("the measurement succeeds");
    line["threads"] = json!(threads);
    line["multi_thread"] = json!(is_multi_thread);
    println!("{line}");
    // Exit without dropping the cluster, to avoid waiting for a thousand groups to shut down.
    std::process::exit(0)
}

async fn measure<C: Cluster>(plan: Plan, start: impl Future<Output = C>) -> (Value, Arc<C>) {
    let before = resident_bytes();
    let cluster = Arc::new(start.await);
    let mut acknowledged = vec![Totals::default(); plan.groups];
    for (group, totals) in acknowledged.iter_mut().enumerate() {
        let answer = cluster.write(group, Put::new(0)).await;
        assert_eq!(
            answer,
            totals.apply(&Put::new(0)),
            "wrong first answer in group {group}"
        );
    }
    let bytes_per_replica = resident_bytes().saturating_sub(before) / (plan.groups * MEMBERS) as u64;
    let idle_cores = idle_cores(plan.idle).await;
    fill_logs(&cluster, plan.fill << 20, &mut acknowledged[0]).await;
    verify(&*cluster, &acknowledged[..1]).await;
    let mut line = load(&cluster, &plan, &mut acknowledged).await;
    line["resident_bytes"] = json!(resident_bytes());
    verify(&*cluster, &acknowledged).await;
    line["verified_writes"] = json!(acknowledged.iter().map(|totals| totals.commands).sum::<u64>());
    line["bytes_per_replica"] = json!(bytes_per_replica);
    line["idle_cores"] = json!(idle_cores);
    (line, cluster)
}

/// Returns the number of cores that the idle groups use during `time`, or `None` if `time` is zero.
async fn idle_cores(time: Duration) -> Option<f64> {
    if time.is_zero() {
        return None;
    }
    // pace: Let the CPU use settle after the groups were formed, before the idle CPU use is measured.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let mark = Mark::now();
    // pace: The CPU use of the idle groups is measured during this sleep.
    tokio::time::sleep(time).await;
    let (cpu, wall) = mark.elapsed();
    Some(cpu / wall)
}

/// Writes at least `bytes` bytes of values to the first group, and adds the commands to `acknowledged`.
///
/// multiraft's log fills itself with zeros during its first lap, which a long-running node no longer pays
/// for. The measured commands are so small that a single writer would need many seconds for that lap.
async fn fill_logs<C: Cluster>(cluster: &Arc<C>, bytes: u64, acknowledged: &mut Totals) {
    let commands = bytes.div_ceil(FILL_WRITERS * FILL_VALUE_BYTES as u64);
    let spawn = |_| tokio::spawn(write_large_commands(Arc::clone(cluster), commands));
    let writers: Vec<_> = (0..FILL_WRITERS).map(spawn).collect();
    for writer in writers {
        let written = writer.await.expect("every write succeeds");
        acknowledged.add(written.commands, written.checksum);
    }
}

/// Writes `commands` large commands to the first group, one at a time, and returns their totals.
async fn write_large_commands<C: Cluster>(cluster: Arc<C>, commands: u64) -> Totals {
    let mut written = Totals::default();
    for key in 0..commands {
        let command = Put::with_size(key, FILL_VALUE_BYTES);
        written.apply(&command);
        cluster.write(0, command).await;
    }
    written
}

/// A counter on its own cache line.
#[repr(align(128))]
#[derive(Default)]
struct Counter(AtomicU64);

/// The state that the writers share with the measurement.
struct Progress {
    /// The number of acknowledged writes of each writer.
    writes: Vec<Counter>,
    is_over: AtomicBool,
}

impl Progress {
    fn record(&self, writer: usize, writes: u64) {
        self.writes[writer].0.store(writes, Ordering::Relaxed);
    }

    fn total(&self) -> u64 {
        let counts = self
            .writes
            .iter()
            .map(|counter| counter.0.load(Ordering::Relaxed));
        counts.sum()
    }
}

/// Runs the writers, adds their writes to `acknowledged`, and returns the measured rates.
async fn load<C: Cluster>(cluster: &Arc<C>, plan: &Plan, acknowledged: &mut [Totals]) -> Value {
    let progress = Arc::new(Progress {
        writes: (0..plan.writers).map(|_| Counter::default()).collect(),
        is_over: AtomicBool::new(false),
    });
    let spawn = |writer| {
        let group = writer % plan.groups;
        let cluster = Arc::clone(cluster);
        let progress = Arc::clone(&progress);
        let task = match plan.batch {
            None => tokio::spawn(write_until_over(cluster, group, writer, progress)),
            Some(size) => tokio::spawn(write_batches_until_over(cluster, group, writer, size, progress)),
        };
        (group, task)
    };
    let writers: Vec<_> = (0..plan.writers).map(spawn).collect();
    // pace: The writers warm up during this sleep, which is not measured.
    tokio::time::sleep(plan.seconds / 5).await;
    let remote_before = cluster.remote_cpu_time().await;
    let mark = Mark::now();
    let before = progress.total();
    // pace: The write rate is measured during this sleep.
    tokio::time::sleep(plan.seconds).await;
    let remote_cpu = cluster.remote_cpu_time().await - remote_before;
    let writes = progress.total() - before;
    let (cpu, wall) = mark.elapsed();
    progress.is_over.store(true, Ordering::Relaxed);
    for (group, writer) in writers {
        let written = writer.await.expect("every write succeeds");
        acknowledged[group].add(written.commands, written.checksum);
    }
    assert!(writes > 0, "no write completed in {wall} s: raise --seconds");
    json!({
        "ops_per_second": writes as f64 / wall,
        "cpu_us_per_op": (cpu + remote_cpu.as_secs_f64()) * 1e6 / writes as f64,
        "writes": writes,
    })
}

/// Writes one command at a time until the measurement is over, and returns the totals of those commands.
async fn write_until_over<C: Cluster>(
    cluster: Arc<C>,
    group: usize,
    writer: usize,
    progress: Arc<Progress>,
) -> Totals {
    let mut written = Totals::default();
    let mut previous = 0;
    while !progress.is_over.load(Ordering::Relaxed) {
        let answer = cluster.write(group, next_command(writer, &mut written)).await;
        check_answer(group, answer, &mut previous);
        progress.record(writer, written.commands);
    }
    written
}

/// Writes one batch of `size` commands at a time until the measurement is over, and returns their totals.
async fn write_batches_until_over<C: Cluster>(
    cluster: Arc<C>,
    group: usize,
    writer: usize,
    size: NonZeroUsize,
    progress: Arc<Progress>,
) -> Totals {
    let batch_writer = cluster.batch_writer(group);
    let size = size.get();
    let mut written = Totals::default();
    let mut previous = 0;
    while !progress.is_over.load(Ordering::Relaxed) {
        let commands = (0..size).map(|_| next_command(writer, &mut written)).collect();
        let answers = batch_writer.write_batch(commands).await;
        assert_eq!(answers.len(), size, "wrong number of answers in group {group}");
        for answer in answers {
            check_answer(group, answer, &mut previous);
        }
        progress.record(writer, written.commands);
    }
    written
}

/// Returns the next command of `writer`, and adds it to `written`.
fn next_command(writer: usize, written: &mut Totals) -> Put {
    let command = Put::new(((writer as u64) << 32) + written.commands);
    written.apply(&command);
    command
}

/// Checks that `answer` is greater than the writer's `previous` answer, and stores it there.
fn check_answer(group: usize, answer: u64, previous: &mut u64) {
    assert!(
        answer > *previous,
        "group {group} answered {answer} after {previous}"
    );
    *previous = answer;
}

/// Checks that every replica reaches exactly the state that the acknowledged writes produce.
async fn verify(cluster: &impl Cluster, acknowledged: &[Totals]) {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    for (group, expected) in acknowledged.iter().enumerate() {
        for member in 0..MEMBERS {
            let mut applied = cluster.totals(group, member).await;
            while applied.commands < expected.commands && Instant::now() < deadline {
                // pace: A follower applies the last writes only after the leader's next message.
                tokio::time::sleep(Duration::from_millis(10)).await;
                applied = cluster.totals(group, member).await;
            }
            assert_eq!(
                applied, *expected,
                "member {member} of group {group} did not apply exactly the acknowledged writes"
            );
        }
    }
}
