//! Runs whole nodes on a faulty transport. They are started and dropped inside a current-thread runtime.

use super::{ONE, WAIT_TIMEOUT, faulty};
use crate::custom::{Bytes, CustomNetwork, Transport};
use crate::node::{Builder, Context, Error, Machine, Node, Options};
use crate::parts::Cause;
use crate::testing::{MemDisk, MemTransport};
use crate::types::{GroupId, NodeId};
use raft_core::ReadPolicy;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::task::JoinSet;

const GROUPS: u64 = 50;

/// A machine that stores a row of the given size under each key, and counts how often a key was repeated.
#[derive(Default, Serialize, Deserialize)]
struct Blobs {
    repeats: u64,
}

impl Machine for Blobs {
    type Command = (String, usize);
    type Answer = ();
    type Query = ();
    /// The total size of the rows, and the number of repeats.
    type Found = (usize, u64);

    fn apply(&mut self, (key, size): (String, usize), context: &mut Context<'_>) {
        self.repeats += u64::from(context.get(&key).is_some());
        context.put(key, vec![7; size]);
    }

    fn query(&self, (): (), context: &Context<'_>) -> (usize, u64) {
        (context.scan("").map(|(_, row)| row.len()).sum(), self.repeats)
    }
}

fn start(transport: &MemTransport, id: u64, disk: &MemDisk) -> Node<Blobs> {
    let network = transport.network(NodeId(id)).peers([(ONE, ONE)]);
    let options = Options {
        timeout: WAIT_TIMEOUT,
        ..Options::default()
    };
    let builder = Builder::new(NodeId(id), disk.clone(), network, |_| Blobs::default());
    builder.options(options).start().unwrap()
}

/// Writes a row of `size` bytes to each of `groups`. An unknown outcome is retried with a new key, so a key
/// is repeated only if the network delivers a call twice.
async fn write(node: &Node<Blobs>, groups: impl Iterator<Item = u64>, key: &'static str, size: usize) {
    let writes = groups
        .map(|group| node.raft(GroupId(group)))
        .map(|raft| async move {
            for attempt in 0.. {
                match raft.write((format!("{key} {attempt}"), size)).await {
                    Err(Error::Unknown) => {}
                    outcome => return outcome.unwrap(),
                }
            }
        });
    writes.collect::<JoinSet<()>>().join_all().await;
}

async fn assert_holds(node: &Node<Blobs>, group: u64, at_least: usize) {
    let (bytes, repeats) = node
        .raft(GroupId(group))
        .read_as((), ReadPolicy::Here)
        .await
        .unwrap();
    assert!(
        bytes >= at_least && repeats == 0,
        "group {group} has {bytes} bytes and {repeats} repeats"
    );
}

#[tokio::test]
async fn a_cluster_survives_faults_a_snapshot_a_restart_and_a_wiped_disk() {
    let transport = faulty(0.05, 0.002, 0.2, Duration::from_millis(2));
    let disks: [MemDisk; 3] = Default::default();
    let [one, two, three] = [1, 2, 3].map(|id| start(&transport, id, &disks[id as usize - 1]));
    // Node 3 is not a founder of group 1, so that it can be added by a snapshot.
    let founders = |group| {
        (1..=if group == 1 { 2 } else { 3 })
            .map(NodeId)
            .collect::<Vec<_>>()
    };
    let foundings = (1..=GROUPS).map(|group| (one.raft(GroupId(group)), founders(group)));
    let foundings = foundings.map(|(raft, founders)| async move { raft.found(founders).await.unwrap() });
    foundings.collect::<JoinSet<()>>().join_all().await;
    write(&two, 1..=GROUPS, "first", 1).await;

    write(&two, 1..=1, "large", 5 << 20).await;
    for node in [&one, &two] {
        assert_holds(node, 1, 5 << 20).await;
        node.raft(GroupId(1)).compact().await.unwrap();
    }
    one.raft(GroupId(1)).add_voter(NodeId(3)).await.unwrap();
    assert_holds(&three, 1, 5 << 20).await;
    assert!(three.metrics()[0].snapshots_installed > 0);

    drop(two);
    write(&three, 1..=GROUPS, "second", 100).await;
    let two = start(&transport, 2, &disks[1]);
    for group in 1..=GROUPS {
        assert_holds(&two, group, 101).await;
    }

    drop(three);
    let wiped = start(&transport, 3, &MemDisk::default());
    let why = tokio::time::timeout(WAIT_TIMEOUT, wiped.stopped()).await.unwrap();
    assert!(why.to_string().contains("emptied or replaced"), "{why}");
    assert_eq!(wiped.groups(), []);
    write(&two, 1..=GROUPS, "third", 1).await;
    assert!(transport.faults_injected() > 0);
}

/// A transport on which every request to the address `silent` hangs.
struct SilentAddress(MemTransport);

impl Transport for SilentAddress {
    async fn send(&self, to: NodeId, address: &str, request: Bytes) -> Result<Bytes, Cause> {
        match address {
            "silent" => std::future::pending().await,
            _ => self.0.send(to, address, request).await,
        }
    }
}

/// Starts node 2 with each of the `advertised` addresses in turn, and checks that it serves requests. Node 1
/// lists it at `configured`. The address `proxy` always reaches it.
async fn assert_reached(configured: &str, advertised: &[&str]) {
    let transport = MemTransport::new();
    let disk = MemDisk::default();
    let two = NodeId(2);
    let start = |id, address: &str, disk| {
        let network = CustomNetwork::new(SilentAddress(transport.clone()), "test", address);
        transport.serve(address, network.endpoint());
        transport.serve("proxy", network.endpoint());
        let network = network.peers([(ONE, "one"), (two, configured)]);
        Builder::new(id, disk, network, |_| Blobs::default())
            .start()
            .unwrap()
    };
    let one = start(ONE, "one", MemDisk::default());
    let raft = |node: &Node<Blobs>| node.raft(GroupId(1)).with_timeout(WAIT_TIMEOUT / 2);
    for (moves, address) in advertised.iter().enumerate() {
        let moved = start(two, address, disk.clone());
        if moves == 0 {
            raft(&one).found([ONE, two]).await.unwrap();
        }
        raft(&moved).read_as((), ReadPolicy::Here).await.unwrap();
    }
}

#[tokio::test]
async fn a_moved_node_is_reached_although_its_old_address_is_configured() {
    assert_reached("old", &["old", "new", "newer", "old"]).await;
}

#[tokio::test]
async fn a_moved_node_is_reached_if_its_old_address_hangs_or_belongs_to_another_node() {
    tokio::join!(
        assert_reached("silent", &["new"]),
        assert_reached("one", &["new"])
    );
}

#[tokio::test]
async fn the_configured_address_is_used_if_the_advertised_one_hangs() {
    assert_reached("proxy", &["silent", "silent"]).await;
}
