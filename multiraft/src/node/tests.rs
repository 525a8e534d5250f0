//! Fixtures for testing the `node` API with real threads, in-memory disks and an in-memory network.

mod calls;
mod database;
mod deleting;
mod disks;
mod encoding;
mod events;
mod exports;
mod failover;
mod fatal;
mod forwarding;
mod leases;
mod lifecycle;
mod members;
mod paused;
mod placement;
mod recovery;
mod sessions;
mod slow_machines;

use super::{Builder, Context, Error, Machine, Node, Options, Placement, Raft, StartError};
use crate::testing::{MemDisk, MemNetwork, deterministic};
use crate::types::{GroupId, NodeId};
use raft_core::{ReadPolicy, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const GROUP: GroupId = GroupId(1);
/// The timeout for operations that must succeed. It is long enough for an overloaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for operations that are expected to time out.
const BRIEFLY: Duration = Duration::from_secs(1);
/// A time that is too short for an election.
const AT_ONCE: Duration = Duration::from_millis(200);

/// A test machine that stores each word as a row, and counts the applied commands in memory.
#[derive(Default, Serialize, Deserialize)]
struct Diary {
    count: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Note(String),
    Erase(String),
    EraseRange(String, String),
    ErasePrefix(Vec<u8>),
    /// A command that writes a row and then panics.
    Panic,
    /// A command that is serialized without its field, and therefore cannot be decoded.
    Broken {
        #[serde(skip_serializing)]
        _field: u8,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Found {
    count: u64,
    words: Vec<String>,
    clock: Option<u64>,
}

impl Machine for Diary {
    type Command = Command;
    type Answer = u64;
    /// A prefix of the words to return, or `None` to read the group clock instead.
    type Query = Option<String>;
    type Found = Found;

    fn apply(&mut self, command: Command, context: &mut Context<'_>) -> u64 {
        match command {
            Command::Note(word) => context.put(word, ""),
            Command::Erase(word) => context.delete(word),
            Command::EraseRange(start, end) => return context.delete_range(start, end),
            Command::ErasePrefix(prefix) => return context.delete_prefix(prefix),
            Command::Panic => {
                context.put("half done", "");
                panic!("the diary is torn");
            }
            Command::Broken { .. } => unreachable!("it is never proposed"),
        }
        self.count += 1;
        self.count
    }

    fn query(&self, prefix: Option<String>, context: &Context<'_>) -> Found {
        let words = prefix.iter().flat_map(|prefix| context.scan(prefix));
        Found {
            count: self.count,
            words: words
                .map(|(word, _)| String::from_utf8_lossy(&word).into_owned())
                .collect(),
            clock: prefix.is_none().then(|| context.clock()),
        }
    }

    fn shrinks(command: &Command) -> bool {
        matches!(command, Command::Erase(_))
    }
}

fn note(word: &str) -> Command {
    Command::Note(word.to_owned())
}

fn ids<const N: usize>(ids: [u64; N]) -> [NodeId; N] {
    ids.map(NodeId)
}

/// Lets simulated time pass.
async fn pass(milliseconds: u32) {
    // pace: The time is simulated.
    tokio::time::sleep(Duration::from_millis(milliseconds.into())).await;
}

#[derive(Default)]
struct Cluster {
    network: MemNetwork,
    options: Options,
    placement: Option<Placement>,
    disks: BTreeMap<u64, MemDisk>,
    nodes: BTreeMap<u64, Node<Diary>>,
}

impl Cluster {
    /// Starts nodes 1 to `count` without creating a group.
    fn of(count: u64) -> Cluster {
        let mut cluster = Cluster::default();
        cluster.options.timeout = WAIT_TIMEOUT;
        (1..=count).for_each(|id| cluster.start(id));
        cluster
    }

    /// Starts nodes 1 to `count`, bootstraps the group on nodes 1 to 3, and writes the word `first`.
    async fn founded(count: u64) -> Cluster {
        let cluster = Cluster::of(count);
        cluster.raft(1).found(ids([1, 2, 3])).await.expect("all run");
        cluster.note(1, "first").await;
        cluster
    }

    fn start(&mut self, id: u64) {
        self.try_start(id).expect("it starts");
    }

    fn try_start(&mut self, id: u64) -> Result<(), StartError> {
        self.stop(id);
        let disk = self.disks.entry(id).or_default().clone();
        let make = |group| {
            assert_ne!(group, GroupId(0), "the program never sees the meta group");
            Diary::default()
        };
        let mut builder = Builder::new(NodeId(id), disk, self.network.clone(), make);
        if let Some(placement) = self.placement.clone() {
            builder = builder.placement(placement);
        }
        self.nodes.insert(
            id,
            builder
                .options(self.options.clone())
                .stop_on_fatal_error()
                .start()?,
        );
        Ok(())
    }

    fn stop(&mut self, id: u64) {
        self.nodes.remove(&id);
    }

    fn raft(&self, id: u64) -> Raft<Diary> {
        self.nodes[&id].raft(GROUP)
    }

    /// Writes `word` through node `id`, and retries if an election makes the outcome unknown.
    async fn note(&self, id: u64, word: &str) {
        let mut written = Err(Error::Unknown);
        while written == Err(Error::Unknown) {
            written = self.raft(id).write(note(word)).await;
        }
        written.expect("a majority runs");
    }

    /// Returns the words in the replica on node `id`.
    async fn words(&self, id: u64) -> Vec<String> {
        self.until(id, |status| status.is_some_and(|status| status.applied.0 > 0))
            .await;
        let raft = self.raft(id);
        let found = raft.read_as(Some(String::new()), ReadPolicy::Here).await;
        found.expect("a majority runs").words
    }

    async fn until(&self, id: u64, holds: impl Fn(Option<&Status>) -> bool) {
        let mut watch = self.raft(id).watch();
        // Requesting the status waits for a turn, in which the watch gets its first value.
        self.raft(id).status().await;
        let waited =
            tokio::time::timeout(WAIT_TIMEOUT, watch.wait_for(|status| holds(status.as_ref()))).await;
        waited.expect("in time").expect("the node runs");
    }

    /// Cuts or restores all paths between node `id` and the other nodes.
    fn isolate(&self, id: u64, is_cut: bool) {
        for other in self.disks.keys().filter(|other| **other != id) {
            self.network.set_cut(NodeId(id), NodeId(*other), is_cut);
            self.network.set_cut(NodeId(*other), NodeId(id), is_cut);
        }
    }

    /// Returns the node IDs of the voters and of the learners, queried through node `id`.
    async fn members(&self, id: u64) -> [Vec<u64>; 2] {
        let members = self.raft(id).members().await.expect("a majority runs");
        [members.voters, members.learners].map(|nodes| nodes.iter().map(|node| node.0).collect())
    }

    /// Waits until node `id` stops by itself, and returns the reason.
    async fn stopped(&self, id: u64) -> String {
        let stopped = tokio::time::timeout(WAIT_TIMEOUT, self.nodes[&id].stopped()).await;
        stopped.expect("it stops").to_string()
    }
}

/// Runs `test` in simulated time for a number of `seeds`, on five nodes. Node 2 leads the group, and nodes 3 and 4 follow.
fn with_cluster(seeds: u64, rests: bool, test: impl AsyncFn(Cluster)) {
    for seed in 0..seeds {
        deterministic(seed, async {
            let mut cluster = Cluster::default();
            cluster.options.raft.rests = rests;
            (1..=5).for_each(|id| cluster.start(id));
            cluster.raft(2).found(ids([2, 3, 4])).await.unwrap();
            cluster.raft(2).transfer_leadership(NodeId(2)).await.unwrap();
            cluster.note(2, "first").await;
            pass(3000).await;
            test(cluster).await;
        });
    }
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(outcome: Result<T, impl ToString>, words: &str) {
    let said = outcome.expect_err(words).to_string();
    assert!(said.contains(words), "{said}");
}
