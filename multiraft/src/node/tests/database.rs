//! Tests a machine whose state is in the program's own database.

use super::*;
use crate::node::database::snapshots::Preamble;
use crate::node::database::{DatabaseLog, DatabaseStaging, Databases};
use crate::node::{Cause, Database, FatalKind, decode, encode};
use crate::{RaftStorage, SnapshotStaging};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;

/// The index of the last applied command, and all commands so far.
type State = (u64, Vec<u64>);

/// A database with a current state and a synced state, of which a crash may keep either.
#[derive(Clone, Default)]
struct Numbers(Arc<Mutex<[State; 2]>>);

impl Numbers {
    fn with<T>(&self, change: impl FnOnce(&mut State, &mut State) -> T) -> Result<T, Cause> {
        let [current, synced] = &mut *self.0.lock();
        Ok(change(current, synced))
    }
}

impl Database for Numbers {
    fn applied(&self, _: GroupId) -> Result<u64, Cause> {
        self.with(|current, _| current.0)
    }

    fn sync(&self, _: GroupId) -> Result<(), Cause> {
        self.with(|current, synced| synced.clone_from(current))
    }

    fn export(&self, _: GroupId, to: &Path) -> Result<(), Cause> {
        Ok(std::fs::write(to, self.with(|current, _| encode(current))??)?)
    }

    fn import(&self, _: GroupId, from: &Path) -> Result<(), Cause> {
        let copy = decode(&std::fs::read(from)?)?;
        self.with(|current, _| *current = copy)
    }

    fn delete(&self, _: GroupId) -> Result<(), Cause> {
        self.with(|current, synced| (*current, *synced) = Default::default())
    }
}

/// A database that fails to export, and panics when it imports.
struct WithoutCopies(Numbers);

impl Database for WithoutCopies {
    fn applied(&self, group: GroupId) -> Result<u64, Cause> {
        self.0.applied(group)
    }

    fn sync(&self, group: GroupId) -> Result<(), Cause> {
        self.0.sync(group)
    }

    fn export(&self, _: GroupId, _: &Path) -> Result<(), Cause> {
        Err("no space for the copy".into())
    }

    fn import(&self, _: GroupId, _: &Path) -> Result<(), Cause> {
        panic!("the import is broken");
    }

    fn delete(&self, group: GroupId) -> Result<(), Cause> {
        self.0.delete(group)
    }
}

#[derive(Serialize, Deserialize)]
struct Appender {
    #[serde(skip)]
    numbers: Numbers,
}

impl Machine for Appender {
    type Command = u64;
    type Answer = ();
    type Query = ();
    type Found = Vec<u64>;

    fn apply(&mut self, number: u64, context: &mut Context<'_>) {
        let append = |current: &mut State, _: &mut State| {
            current.0 = context.index();
            current.1.push(number);
        };
        self.numbers.with(append).unwrap();
    }

    fn query(&self, (): (), _: &Context<'_>) -> Vec<u64> {
        self.numbers.with(|current, _| current.1.clone()).unwrap()
    }
}

struct Site {
    id: u64,
    disk: MemDisk,
    numbers: Numbers,
    copies: tempfile::TempDir,
}

impl Site {
    fn new(id: u64) -> Site {
        Site {
            id,
            disk: MemDisk::default(),
            numbers: Numbers::default(),
            copies: tempfile::tempdir().unwrap(),
        }
    }

    fn builder(&self, network: &MemNetwork) -> Builder<MemDisk, MemNetwork, Appender> {
        let numbers = self.numbers.clone();
        let make = move |_| Appender {
            numbers: numbers.clone(),
        };
        Builder::new(NodeId(self.id), self.disk.clone(), network.clone(), make)
    }

    fn start(&self, network: &MemNetwork) -> Result<Node<Appender>, StartError> {
        let builder = self.builder(network);
        builder.database(self.numbers.clone(), self.copies.path()).start()
    }

    fn start_without_copies(&self, network: &MemNetwork) -> Node<Appender> {
        let database = WithoutCopies(self.numbers.clone());
        let builder = self.builder(network).database(database, self.copies.path());
        builder.stop_on_fatal_error().start().unwrap()
    }
}

fn raft(node: &Node<Appender>) -> Raft<Appender> {
    node.raft(GROUP).with_timeout(WAIT_TIMEOUT)
}

#[tokio::test]
async fn each_command_applies_once_whether_or_not_a_crash_loses_unsynced_data() {
    let site = Site::new(1);
    let network = MemNetwork::new();
    let mut node = site.start(&network).unwrap();
    raft(&node).found(ids([1])).await.unwrap();
    for round in 0..4 {
        raft(&node).write(2 * round).await.unwrap();
        raft(&node).compact().await.unwrap();
        raft(&node).session().write(2 * round + 1).await.unwrap();
        drop(node);
        if round % 2 == 0 {
            site.numbers
                .with(|current, synced| current.clone_from(synced))
                .unwrap();
        }
        node = site.start(&network).unwrap();
        assert_eq!(
            raft(&node).read(()).await.unwrap(),
            Vec::from_iter(0..2 * round + 2)
        );
    }
    assert_error(raft(&node).export("unused").await, "in the program's database");
    assert_error(
        node.raft(GroupId(2)).found(ids([1])).await,
        "has already applied entry",
    );
    let handle = raft(&node);
    drop(node);
    assert_eq!(
        Arc::strong_count(&site.numbers.0),
        1,
        "{handle:?} keeps the database open"
    );
    site.numbers.with(|current, _| current.0 = 1).unwrap();
    assert_error(site.start(&network), "the database ends at entry 1");
}

#[tokio::test]
async fn a_new_member_gets_a_copy_that_is_ahead_of_its_snapshot() {
    let sites = [1, 2].map(Site::new);
    let network = MemNetwork::new();
    // The new member's database has leftovers with a high index, which must not survive.
    sites[1]
        .numbers
        .with(|current, _| *current = (1 << 40, vec![0]))
        .unwrap();
    let nodes = sites.each_ref().map(|site| site.start(&network).unwrap());
    let [one, two] = nodes.each_ref().map(raft);
    one.found(ids([1])).await.unwrap();
    // The copy is larger than one piece of a snapshot.
    let session = one.session();
    let first = u64::MAX - 40_000;
    sites[0]
        .numbers
        .with(|current, _| current.1.extend(first..first + 35_000))
        .unwrap();
    let mut next = first + 35_000;
    let writing = async {
        loop {
            next += 1;
            session.write(next - 1).await.unwrap();
            if next == u64::MAX {
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        joined = two.join() => joined.unwrap(),
        () = writing => unreachable!("it never ends"),
    }
    session.write(next).await.unwrap();
    assert!(
        two.read_as((), ReadPolicy::Here)
            .await
            .unwrap()
            .into_iter()
            .eq(first..=next)
    );
    assert_eq!(std::fs::read_dir(sites[1].copies.path()).unwrap().count(), 0);

    let imported = nodes[1].shared.roster.known.lock().imported[&GROUP];
    assert!((1..1 << 40).contains(&imported), "{imported}");

    one.remove(NodeId(2)).await.unwrap();
    while !nodes[1].groups().is_empty() {
        one.members().await.unwrap();
    }
    assert_eq!(sites[1].numbers.applied(GROUP).unwrap(), 0);
}

#[tokio::test]
async fn a_leader_that_cannot_export_hands_its_group_over() {
    let sites = [1, 2, 3].map(Site::new);
    let network = MemNetwork::new();
    let one = sites[0].start_without_copies(&network);
    let [two, three] = [&sites[1], &sites[2]].map(|site| site.start(&network).unwrap());
    raft(&one).found(ids([1, 2])).await.unwrap();
    raft(&two).session().write(7).await.unwrap();
    raft(&one).transfer_leadership(NodeId(1)).await.unwrap();
    raft(&three).join().await.unwrap();
    assert_eq!(raft(&three).read_as((), ReadPolicy::Here).await.unwrap(), [7]);
}

#[tokio::test]
async fn a_panic_in_an_import_is_fatal() {
    let sites = [1, 2].map(Site::new);
    let network = MemNetwork::new();
    let one = sites[0].start(&network).unwrap();
    let two = sites[1].start_without_copies(&network);
    raft(&one).found(ids([1])).await.unwrap();
    raft(&one).write(7).await.unwrap();
    assert_error(raft(&two).join().await, "the import is broken");
    assert_eq!(two.fatal_error().unwrap().kind, FatalKind::Panic);
}

#[tokio::test]
async fn a_group_is_not_forced_to_reuse_indexes_that_a_database_has_applied() {
    let sites = [1, 2].map(Site::new);
    let network = MemNetwork::new();
    let nodes = sites.each_ref().map(|site| site.start(&network).unwrap());
    raft(&nodes[0]).found(ids([1, 2])).await.unwrap();
    raft(&nodes[0]).read_as((), ReadPolicy::Here).await.unwrap();
    drop(nodes);
    sites[0].numbers.with(|current, _| current.0 = 100).unwrap();
    let node = sites[0].start(&network).unwrap();
    assert_error(
        raft(&node).force_remove(ids([2])).await,
        "the database of n1 has applied entry 100",
    );
}

#[test]
fn a_slow_export_keeps_its_stream_alive_and_is_not_started_twice() {
    let site = Site::new(1);
    let stored = MemDisk::default();
    let sink = Site::new(2);
    let open = |site: &Site| {
        let directory = site.copies.path().to_owned();
        Arc::new(Databases::open(Box::new(site.numbers.clone()), directory, Default::default()).unwrap())
    };
    let databases = open(&site);
    let receiving = open(&sink);
    databases.opened(GROUP, 0);
    let log = stored.storage(0);
    let mut log = DatabaseLog {
        log,
        databases: Some(Arc::clone(&databases)),
    };
    let staging = DatabaseStaging {
        staging: Arc::new(stored),
        databases: Arc::downgrade(&receiving),
        roster: Default::default(),
    };
    let mut reader = log.snapshot(GROUP);
    let mut writer = staging.stage(GROUP).unwrap();
    assert!(staging.stage(GROUP).is_err());

    let blocked = site.numbers.0.lock();
    let waiting = reader.next().unwrap().unwrap();
    let mut second = log.snapshot(GROUP);
    assert_eq!(second.next().unwrap().unwrap(), waiting);
    drop(blocked);
    writer.piece(waiting.clone()).unwrap();
    let preamble = std::iter::repeat_with(|| reader.next().unwrap().unwrap()).find(|piece| *piece != waiting);
    writer.piece(preamble.unwrap()).unwrap();

    // The second export has not started yet, so it sees this index.
    databases.opened(GROUP, 5);
    let preamble = std::iter::repeat_with(|| second.next().unwrap().unwrap()).find(|piece| *piece != waiting);
    assert_eq!(Preamble::decode(&preamble.unwrap()).unwrap().index, 5);
}

#[test]
fn a_hung_database_does_not_keep_a_bootstrap_from_timing_out() {
    let site = Site::new(1);
    let node = site.start(&MemNetwork::new()).unwrap();
    let raft = raft(&node).with_timeout(BRIEFLY);
    let _hung = site.numbers.0.lock();
    let founded = disks::in_time(async move { raft.found(ids([1])).await });
    assert!(matches!(founded, Err(Error::Unavailable(_))), "{founded:?}");
}

#[test]
fn placement_moves_the_database_and_a_deletion_survives_a_crash() {
    deterministic(1, async {
        let network = MemNetwork::new();
        let sites = [1, 2].map(Site::new);
        let start = |site: &Site| {
            let builder = site.builder(&network).placement(Placement::new(1, ids([1])));
            builder
                .database(site.numbers.clone(), site.copies.path())
                .start()
                .unwrap()
        };
        let first = start(&sites[0]);
        raft(&first).create().await.unwrap();
        raft(&first).write(7).await.unwrap();
        let second = start(&sites[1]);
        first.drain(NodeId(1)).await.unwrap();
        assert_eq!(raft(&first).read(()).await, Ok(vec![7]));

        let numbers = &sites[1].numbers;
        raft(&second).delete().await.unwrap();
        pass(100).await;
        assert_eq!(*numbers.0.lock(), <[State; 2]>::default());
        // The node ends as if it had not deleted the state yet.
        drop(second);
        numbers.with(|current, _| *current = (9, vec![7])).unwrap();
        let _second = start(&sites[1]);
        pass(6000).await;
        assert_eq!(*numbers.0.lock(), <[State; 2]>::default());
    });
}
