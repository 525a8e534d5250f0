//! Runs three nodes with many groups on the adapter, from inside a current-thread runtime.

use super::*;
use crate::ReadPolicy;
use crate::node::{Builder, Context, Error, Machine, Node, Options};
use crate::testing::MemNetwork;

/// A machine whose command sets a numbered row to a pattern of the given size.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Blobs;

impl Machine for Blobs {
    type Command = (u8, usize);
    type Answer = ();
    type Query = ();
    /// The number, the size and the checksum of each row.
    type Found = Vec<(u8, usize, u32)>;

    fn apply(&mut self, (number, bytes): (u8, usize), context: &mut Context<'_>) {
        context.put([number], vec![number; bytes]);
    }

    fn query(&self, (): (), context: &Context<'_>) -> Self::Found {
        let rows = context.scan("");
        rows.map(|(key, value)| (key[0], value.len(), crc32fast::hash(&value)))
            .collect()
    }
}

fn start(id: u64, store: &MemStore, network: &MemNetwork, workers: usize) -> Node<Blobs> {
    let storage = CustomStorage::new(store.clone()).options(StorageOptions {
        checkpoint_changed_bytes: 1 << 20,
        ..StorageOptions::default()
    });
    let options = Options {
        workers,
        timeout: WAIT_TIMEOUT,
        ..Options::default()
    };
    Builder::new(NodeId(id), storage, network.clone(), |_| Blobs)
        .options(options)
        .start()
        .unwrap()
}

async fn write(node: &Node<Blobs>, group: u64, command: (u8, usize)) {
    let mut written = Err(Error::Unknown);
    while written == Err(Error::Unknown) {
        written = node.raft(GroupId(group)).write(command).await;
    }
    written.unwrap();
}

#[tokio::test]
async fn fifty_groups_and_a_large_snapshot_survive_restarts() {
    let network = MemNetwork::new();
    let stores = [(); 3].map(|()| MemStore::new());
    let start_all = |workers| [1, 2, 3].map(|id| start(id, &stores[id as usize - 1], &network, workers));
    let nodes = start_all(2);
    let mut founding = tokio::task::JoinSet::new();
    for group in 1..=50 {
        let raft = nodes[0].raft(GroupId(group));
        founding.spawn(async move { raft.found((1..=if group == 1 { 2 } else { 3 }).map(NodeId)).await });
    }
    founding.join_all().await.into_iter().for_each(Result::unwrap);
    let commands = |group| match group {
        1 => (0..10).map(|number| (number, 400_000)).collect(),
        _ => vec![(group as u8, 100)],
    };
    for group in 1..=50 {
        for command in commands(group) {
            write(&nodes[0], group, command).await;
        }
    }
    for node in &nodes[..2] {
        // Either node may send the snapshot, so each must apply all rows before its checkpoint.
        let raft = node.raft(GroupId(1));
        raft.read_as((), ReadPolicy::Here).await.unwrap();
        raft.compact().await.unwrap();
    }
    nodes[0].raft(GroupId(1)).add_voter(NodeId(3)).await.unwrap();
    let rows = stores[2].pairs().into_iter().filter(|(key, _)| key[0] == b'r');
    assert!(
        rows.map(|(_, value)| value.len()).sum::<usize>() >= 4_000_000,
        "a snapshot was installed"
    );

    drop(nodes);
    let nodes = start_all(3);
    for group in 1..=50 {
        let describe = |(number, bytes)| (number, bytes, crc32fast::hash(&vec![number; bytes]));
        let expected: Vec<_> = commands(group).into_iter().map(describe).collect();
        for node in &nodes {
            assert_eq!(
                node.raft(GroupId(group))
                    .read_as((), ReadPolicy::Here)
                    .await
                    .unwrap(),
                expected
            );
        }
    }
}
