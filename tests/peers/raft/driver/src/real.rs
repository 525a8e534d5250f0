//! Measures groups whose members run in three processes.
//!
//! Member 0 leads, and runs the writers and the verification. It requests the state and the CPU time of each
//! follower through a Unix socket in the run's directory.

use crate::processes::{self, Layout};
use crate::{BatchWriter, Cluster, MEMBERS, Plan, Put, Totals, usage};
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

/// The time that a run may take for its start and its verification.
const OVERHEAD_MAX: Duration = Duration::from_secs(120);
/// The number of groups that are bootstrapped at once, so that they share their syncs.
const BOOTSTRAPS_MAX: usize = 32;
/// The request for a follower's CPU time. Any other number requests the state of that group.
const GET_CPU_TIME: u64 = u64::MAX;

/// The member of one group that runs in this process. Its current directory is the temporary one that all
/// members share.
pub trait Replica: Send + Sync + 'static {
    /// Creates the files in `directory` that must exist before any member starts.
    fn prepare(_directory: &Path) {}
    /// Bootstraps the group, and returns when the chosen member leads it, which is normally this one.
    /// All members are already running.
    fn lead(&self) -> impl Future<Output = ()> + Send;
    /// Returns `true` if the chosen member is still the leader.
    fn is_leader(&self) -> impl Future<Output = bool> + Send;
    /// Replicates `command`, and returns the state machine's answer.
    fn write(&self, command: Put) -> impl Future<Output = u64> + Send;
    /// Returns the current state of this replica.
    fn totals(&self) -> impl Future<Output = Totals> + Send;
}

/// Measures three processes, prints the result and exits. The exit code is 1 if the run fails.
///
/// Each process calls `start` with the number of its member and the addresses of all members. The result has its
/// replica of each group.
pub fn run_real<R, F>(plan: Plan, layout: Layout, start: impl FnOnce(usize, Vec<SocketAddr>) -> F) -> !
where
    R: Replica,
    F: Future<Output = Vec<R>> + Send + 'static,
{
    if let Some(member) = layout.member {
        processes::exit_on_failure();
        crate::run(plan, join(member, start(member, layout.addresses())))
    }
    let result = if plan.batch.is_none() && plan.idle.is_zero() {
        processes::supervise(&layout, plan.seconds * 2 + OVERHEAD_MAX, R::prepare)
    } else {
        Err(io::Error::other("--batch and --idle need an in-memory benchmark"))
    };
    if let Err(error) = &result {
        eprintln!("error: {error}");
    }
    std::process::exit(i32::from(result.is_err()))
}

/// Starts a member, and returns it as the leader if it is member 0. On a follower, this never returns.
async fn join<R: Replica>(member: usize, start: impl Future<Output = Vec<R>>) -> Leader<R> {
    let replicas = start.await;
    if member != 0 {
        let Err(error) = serve(member, &replicas).await;
        panic!("member {member} cannot respond to the driver: {error}");
    }
    while !(1..MEMBERS).all(|follower| Path::new(&socket_of(follower)).exists()) {
        // pace: Poll until both followers have started. The supervisor enforces the timeout.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let replicas: Vec<Arc<R>> = replicas.into_iter().map(Arc::new).collect();
    for chunk in replicas.chunks(BOOTSTRAPS_MAX) {
        let lead = |replica: Arc<R>| async move { replica.lead().await };
        JoinSet::from_iter(chunk.iter().cloned().map(lead))
            .join_all()
            .await;
    }
    Leader(replicas)
}

fn socket_of(member: usize) -> String {
    format!("driver-{member}.socket")
}

/// Responds to one request on each connection to this follower's socket.
async fn serve(member: usize, replicas: &[impl Replica]) -> io::Result<Infallible> {
    let listener = UnixListener::bind(socket_of(member))?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let response = match stream.read_u64().await? {
            GET_CPU_TIME => serde_json::to_vec(&usage::cpu_time())?,
            group => serde_json::to_vec(&replicas[group as usize].totals().await)?,
        };
        stream.write_all(&response).await?;
    }
}

/// Sends `request` to a follower, and returns the response.
async fn fetch<T: DeserializeOwned>(member: usize, request: u64) -> io::Result<T> {
    let mut stream = UnixStream::connect(socket_of(member)).await?;
    stream.write_u64(request).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(serde_json::from_slice(&response)?)
}

/// Member 0, through which the driver reaches all groups.
struct Leader<R>(Vec<Arc<R>>);

impl<R: Replica> Cluster for Leader<R> {
    type BatchWriter = Infallible;

    fn batch_writer(&self, _group: usize) -> Infallible {
        unreachable!("the supervisor rejects --batch")
    }

    fn write(&self, group: usize, command: Put) -> impl Future<Output = u64> + Send {
        self.0[group].write(command)
    }

    async fn totals(&self, group: usize, member: usize) -> Totals {
        if member != 0 {
            return fetch(member, group as u64).await.expect("the follower responds");
        }
        assert!(
            self.0[group].is_leader().await,
            "the leader changed: raise --heartbeat"
        );
        self.0[group].totals().await
    }

    async fn remote_cpu_time(&self) -> Duration {
        let mut sum = Duration::ZERO;
        for member in 1..MEMBERS {
            let time = fetch::<Duration>(member, GET_CPU_TIME).await;
            sum += time.expect("the follower responds");
        }
        sum
    }
}

impl BatchWriter for Infallible {
    async fn write_batch(&self, _commands: Vec<Put>) -> Vec<u64> {
        match *self {}
    }
}
