//! Tests foreign, damaged, failing and slow stores.

use super::*;
use tokio::sync::Semaphore;

pub(super) const GROUP: GroupId = GroupId(1);

/// Creates a group with two entries and a checkpointed row, and a tombstone for another group.
fn fill(process: &mut Process) {
    let mut batch = birth(GROUP, 1);
    batch.tombstones.push(crate::Tombstone {
        group: GroupId(3),
        lowest: ReplicaId(2),
    });
    process.submit(GROUP, batch);
    let entries = [1, 2].map(|index| command(EntryId::new(1, index), 9));
    process.submit(GROUP, append(GROUP, 1, entries.into()));
    process.rows(GROUP).put(GROUP, b"key", "value".into());
    process.log(GROUP).want_checkpoint();
    (0..2).for_each(|worker| process.freeze(worker, &[row(GROUP, 1, EntryId::new(1, 1))]));
    process.settle();
}

pub(super) fn filled() -> MemStore {
    let store = MemStore::new();
    fill(&mut Process::open(CustomStorage::new(store.clone())).unwrap());
    store
}

#[tokio::test]
async fn open_rejects_another_owner_another_version_and_a_failing_store() {
    let store = filled();
    let error = |owner| {
        CustomStorage::new(store.clone())
            .open(owner)
            .err()
            .unwrap()
            .to_string()
    };
    assert!(
        error(Owner {
            node: NodeId(2),
            ..OWNER
        })
        .contains("its own store")
    );
    assert!(
        error(Owner {
            cluster: [2; 16],
            ..OWNER
        })
        .contains("another cluster")
    );
    store
        .write(vec![format::put(format::HEADER.to_vec(), &[2])])
        .await
        .unwrap();
    assert!(error(OWNER).contains("format version 2"));
    store.fail();
    assert!(error(OWNER).contains("simulated failure"));
}

#[tokio::test]
async fn every_damaged_record_and_every_lost_record_but_a_row_is_detected() {
    for (key, mut value) in filled().pairs() {
        value[0] ^= 1;
        let store = filled();
        let is_row = key[0] == b'r';
        let open = || Process::open(CustomStorage::new(store.clone()));
        store
            .write(vec![Change::Put {
                key: key.clone(),
                value,
            }])
            .await
            .unwrap();
        if is_row {
            let got = fatal(|| open().unwrap().rows(GROUP).get(GROUP, b"key"));
            assert_eq!(got.unwrap_err().kind, FatalKind::Corrupt);
            let scanned = fatal(|| open().unwrap().scan(GROUP, b"a", b"z"));
            assert_eq!(scanned.unwrap_err().kind, FatalKind::Corrupt);
            continue;
        }
        let error = open().err().unwrap().downcast::<FatalError>().unwrap();
        assert_eq!(error.kind, FatalKind::Corrupt);
        store.write(vec![Change::Delete { key }]).await.unwrap();
        assert!(open().err().unwrap().to_string().contains("damaged"));
    }
}

/// A store that needs Tokio's timers. Each write announces itself, and then waits for a permit.
struct GatedStore(MemStore, Arc<Semaphore>, mpsc::Sender<()>);

impl Store for GatedStore {
    async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Cause> {
        // pace: The sleep checks that the adapter's runtime drives timers.
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.0.get(key).await
    }

    async fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, Cause> {
        self.0.scan(start, end, limit).await
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), Cause> {
        self.2.send(())?;
        self.1.acquire().await?.forget();
        self.0.write(changes).await
    }
}

/// Opens `store` behind a gate, and returns once the write of a first batch waits at the gate.
pub(super) fn stalled(store: &MemStore) -> (Process, Arc<Semaphore>, mpsc::Receiver<()>) {
    let gate = Arc::new(Semaphore::new(1));
    let (announce, announced) = mpsc::channel();
    let gated = GatedStore(store.clone(), Arc::clone(&gate), announce);
    let mut process = Process::open(CustomStorage::new(gated)).unwrap();
    process.log(GROUP).submit(append(GROUP, 1, Vec::new()));
    (0..2).for_each(|_| announced.recv_timeout(WAIT_TIMEOUT).unwrap());
    (process, gate, announced)
}

#[tokio::test]
async fn the_waiting_batches_of_all_workers_share_one_write() {
    let store = filled();
    let (mut process, gate, _announced) = stalled(&store);
    let writes = store.writes();
    let record = process.opened.storage.last_record();
    for group in (10..20).map(GroupId) {
        process.log(group).submit(birth(group, 1));
    }
    gate.add_permits(100);
    process.settle();
    assert_eq!(
        (store.writes(), process.opened.storage.last_record()),
        (writes + 2, record + 11)
    );
    drop(process);
    let reopened = Process::open(CustomStorage::new(store)).unwrap();
    assert_eq!(reopened.opened.storage.last_record(), record + 11);
}

#[test]
fn after_a_failed_read_nothing_is_written_or_completed_and_a_hanging_write_is_cancelled() {
    let store = filled();
    let (mut process, _gate, _announced) = stalled(&store);
    let writes = store.writes();
    store.fail();
    let got = fatal(|| process.rows(GROUP).get(GROUP, b"key"));
    assert_eq!(got.unwrap_err().kind, FatalKind::Disk);
    store.recover();
    process.log(GROUP).submit(append(GROUP, 1, Vec::new()));
    assert!(process.opened.storage.keep_roster(b"roster").is_err());
    process.opened.storage.close();
    let reported: Vec<bool> = process.events.try_iter().map(|event| event.is_err()).collect();
    assert_eq!((reported, store.writes()), (vec![true], writes));
}

#[test]
fn checkpoints_start_by_themselves_and_free_the_room() {
    let options = StorageOptions {
        checkpoint_changed_bytes: 1000,
        checkpoint_log_bytes: 1000,
    };
    let mut process = Process::open(CustomStorage::new(filled()).options(options)).unwrap();
    let finish = |process: &mut Process| {
        (0..2)
            .rev()
            .for_each(|worker| process.freeze(worker, &[row(GROUP, 1, EntryId::new(1, 2))]));
        process.settle();
        assert_eq!(process.log(GROUP).cut_wanted(), None);
        process.log(GROUP).room()
    };
    assert_eq!(process.log(GROUP).cut_wanted(), None);
    process.rows(GROUP).put(GROUP, b"large", vec![0; 4000].into());
    assert_eq!(process.log(GROUP).room().memory_bytes, 0);
    let free = finish(&mut process);
    assert_eq!(free.memory_bytes, 4000);
    process.submit(GROUP, append(GROUP, 1, vec![command(EntryId::new(1, 3), 1000)]));
    assert!(process.log(GROUP).room().log_bytes <= free.log_bytes - 1000);
    assert_eq!(finish(&mut process), free);
}
