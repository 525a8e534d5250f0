//! Tests stores whose calls hang, with a watchdog whose minute lasts under two seconds.

use super::cluster::Blobs;
use super::faults::{GROUP, filled};
use super::*;
use crate::node::Builder;
use crate::testing::MemNetwork;
use std::sync::OnceLock;

/// A store in which one method can be made to hang.
#[derive(Clone)]
struct HangingStore {
    store: MemStore,
    /// Whether a hung call blocks its thread until `released` is set. Otherwise its future stays pending.
    blocks: bool,
    method: Arc<OnceLock<&'static str>>,
    released: Arc<OnceLock<()>>,
}

impl HangingStore {
    fn storage(&self) -> CustomStorage<HangingStore> {
        CustomStorage {
            watchdog_step: Duration::from_millis(30),
            ..CustomStorage::new(self.clone())
        }
    }

    async fn enter(&self, method: &str) {
        if self.method.get() == Some(&method) {
            if self.blocks {
                self.released.wait();
            } else {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Store for HangingStore {
    async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Cause> {
        self.enter("get").await;
        self.store.get(key).await
    }

    async fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, Cause> {
        self.enter("scan").await;
        self.store.scan(start, end, limit).await
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), Cause> {
        self.enter("write").await;
        self.store.write(changes).await
    }
}

/// Runs `case` for each of `methods` and both ways to hang, and checks that it returns the error of a hang.
fn assert_reports_hang(methods: &[&'static str], case: fn(HangingStore, &'static str) -> FatalError) {
    let released = Arc::new(OnceLock::new());
    let mut results = Vec::new();
    for (method, blocks) in methods
        .iter()
        .flat_map(|method| [(*method, false), (*method, true)])
    {
        let store = HangingStore {
            store: filled(),
            blocks,
            method: Arc::default(),
            released: Arc::clone(&released),
        };
        let (done, result) = mpsc::channel();
        std::thread::spawn(move || done.send(case(store, method)));
        results.push((method, blocks, result));
    }
    for (method, blocks, result) in results {
        let error = result.recv_timeout(WAIT_TIMEOUT / 2);
        let error = error.unwrap_or_else(|why| panic!("{method}, blocks: {blocks}: {why}"));
        assert_eq!(error.kind, FatalKind::Disk);
        assert!(error.message.contains("did not return"), "{error}");
    }
    released.set(()).unwrap();
}

#[test]
fn a_hung_call_fails_the_start() {
    assert_reports_hang(&["get", "scan", "write"], |store, method| {
        store.method.set(method).unwrap();
        *store.storage().open(OWNER).err().unwrap().downcast().unwrap()
    });
}

#[test]
fn a_hung_call_is_reported_and_closing_returns() {
    assert_reports_hang(&["get", "scan", "write"], |store, method| {
        let Process { mut opened, events } = Process::open(store.storage()).unwrap();
        let (_, rows) = opened.workers.remove(worker_of(GROUP, 2));
        store.method.set(method).unwrap();
        match method {
            "get" => drop(std::thread::spawn(move || rows.get(GROUP, b"key"))),
            "scan" => drop(std::thread::spawn(move || {
                rows.scan(GROUP, b"a", b"z", &mut |_, _| ControlFlow::Continue(()))
            })),
            _ => assert!(opened.storage.keep_roster(b"roster").is_err()),
        }
        let error = events.iter().find_map(Result::err).unwrap();
        opened.storage.close();
        error
    });
}

#[test]
fn a_hung_write_stops_its_node_and_dropping_the_node_returns() {
    assert_reports_hang(&["write"], |mut store, method| {
        store.store = MemStore::new();
        let builder = Builder::new(NodeId(1), store.storage(), MemNetwork::new(), |_| Blobs);
        let node = builder.stop_on_fatal_error().start().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            node.raft(GROUP).found([NodeId(1)]).await.unwrap();
            store.method.set(method).unwrap();
            node.raft(GROUP).write((1, 1)).await.unwrap_err();
            node.stopped().await;
        });
        node.fatal_error().unwrap()
    });
}
