//! Tests that groups move to their default workers while their requests and log writes are in flight.

use super::*;
use crate::machine::Relocations;
use crate::machine::{Queried, ReleasedState};
use crate::storage::{Completion, CompletionSink, CutId, FetchRequest, GroupRow, LogBatch};
use crate::types::{AnswerSink, Entry, Index, Outcome, Payload, Ticket, Timestamp};
use crate::{Restored, Room};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The group that gets a proposal while it is being released.
const BUSY: GroupId = GroupId(1);
/// The group that writes nothing after it has moved.
const QUIET: GroupId = GroupId(3);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A store that keeps nothing, and completes the batches of all workers in order.
#[derive(Default)]
struct Disk {
    /// The batches that wait for the disk, or `None` while it completes them at once.
    held: Mutex<Option<Vec<(usize, LogBatch)>>>,
    sinks: Vec<Arc<dyn CompletionSink>>,
    may_relocate: AtomicBool,
}

impl Disk {
    fn complete(&self, worker: usize, batch: LogBatch) {
        let writes = batch
            .writes
            .iter()
            .map(|write| (write.group, write.epoch, write.write));
        self.sinks[worker].complete(Completion::Durable {
            batch: batch.id,
            writes: writes.collect(),
            then_send: batch.then_send,
        });
    }

    fn resume(&self) {
        let mut held = self.held.lock();
        for (worker, batch) in held.take().unwrap() {
            self.complete(worker, batch);
        }
    }
}

struct Log(Arc<Disk>, usize);

impl RaftStorage for Log {
    fn submit(&mut self, batch: LogBatch) {
        match &mut *self.0.held.lock() {
            Some(held) => held.push((self.1, batch)),
            None => self.0.complete(self.1, batch),
        }
    }
    fn fetch(&mut self, _: FetchRequest) {}
    fn truncate(&mut self, _: GroupId, _: Index) {}
    fn cut_wanted(&mut self) -> Option<CutId> {
        None
    }
    fn freeze(&mut self, _: CutId, _: Vec<GroupRow>) {}
    fn room(&self) -> Room {
        Room::UNBOUNDED
    }
    fn may_bear(&self, _: GroupId, _: ReplicaId) -> bool {
        true
    }
    fn is_settled(&self, _: GroupId) -> bool {
        true
    }
    fn may_relocate(&self, _: GroupId) -> bool {
        self.0.may_relocate.load(Ordering::Relaxed)
    }
}

/// Submits proposals, and passes on their outcomes.
#[derive(Clone)]
struct Client {
    intake: Intake,
    outcomes: mpsc::Sender<Outcome>,
}

impl Client {
    fn propose(&self, group: GroupId, text: &'static str) {
        let sink = Arc::new(self.clone());
        self.intake
            .propose(group, text.into(), Ticket { sink, number: 0 });
    }
}

impl AnswerSink for Client {
    fn answer(&self, _: u64, outcome: Outcome) {
        self.outcomes.send(outcome).unwrap();
    }
}

/// A state machine that appends each command to its group's text, and answers with the whole text.
struct Texts {
    groups: BTreeMap<GroupId, Vec<u8>>,
    client: Client,
    adopted: mpsc::Sender<GroupId>,
}

impl StateMachine for Texts {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let text = self.groups.get_mut(&group).unwrap();
        for entry in entries {
            if let Payload::Command(_, command) = &entry.payload {
                text.extend_from_slice(command);
            }
            answers.push(text.clone().into());
        }
    }

    fn query(&mut self, group: GroupId, _: &Bytes, _: Timestamp) -> Queried {
        Queried::Answer(self.groups[&group].clone().into())
    }

    fn clock(&self, _: GroupId) -> Timestamp {
        Timestamp(0)
    }

    fn freeze(&mut self, _: CutId) {}

    fn descriptor(&self, _: GroupId) -> Bytes {
        Bytes::new()
    }

    fn open(&mut self, group: GroupId, _: &Bytes, _: EntryId) {
        self.groups.insert(group, Vec::new());
    }

    fn install(&mut self, _: GroupId, _: &Bytes, _: EntryId) {}

    fn relocations(&mut self) -> Option<&mut dyn Relocations> {
        Some(self)
    }
}

impl Relocations for Texts {
    fn release(&mut self, group: GroupId) -> ReleasedState {
        if group == BUSY {
            self.client.propose(BUSY, "b"); // This goes to the old worker's inbox.
        }
        Box::new(self.groups.remove(&group).unwrap())
    }

    fn adopt(&mut self, group: GroupId, state: ReleasedState) {
        self.groups.insert(group, *state.downcast().unwrap());
        self.adopted.send(group).unwrap();
    }
}

/// Starts a node with two workers. Worker 0 has both groups, although they belong on worker 1.
fn start_with_strays(client: &Client, adopted: &mpsc::Sender<GroupId>) -> (Host, Arc<Disk>) {
    let link = Arc::new(MemNetwork::new().link(NodeId(1)));
    let disk = Arc::new(Disk {
        sinks: (0..2)
            .map(|worker| client.intake.sink(worker, link.clone()))
            .collect(),
        ..Disk::default()
    });
    let strays = [BUSY, QUIET].map(|group| RestoredGroup {
        group,
        replica: ReplicaId(1),
        restored: Restored {
            membership: Membership::of_voters([(ReplicaId(1), NodeId(1))]),
            ..Restored::default()
        },
        descriptor: Bytes::new(),
        after: None,
    });
    let part = |worker, restored| WorkerParts {
        storage: Log(Arc::clone(&disk), worker),
        machine: Texts {
            groups: BTreeMap::new(),
            client: client.clone(),
            adopted: adopted.clone(),
        },
        restored,
    };
    let parts = vec![part(0, strays.to_vec()), part(1, Vec::new())];
    // The timeouts are long, so that the leaders do not step down while the disk is held.
    let mut replica = WorkerOptions::default().replica;
    replica.election_timeout_min = TIMEOUT;
    replica.election_timeout_max = 2 * TIMEOUT;
    let options = WorkerOptions {
        replica,
        ..WorkerOptions::default()
    };
    let host = Host::start(client.intake.clone(), link, parts, &options, Arc::new(()));
    (host, disk)
}

#[test]
fn a_leader_keeps_its_term_its_writes_in_flight_and_the_order_of_its_requests() {
    let (outcomes, answered) = mpsc::channel();
    let (adopted, adoptions) = mpsc::channel();
    let intake = Intake::new(2, InboxLimits::default());
    let client = Client { intake, outcomes };
    let (host, disk) = start_with_strays(&client, &adopted);
    let runtime = runtime();
    let rafts = [BUSY, QUIET].map(|group| host.raft(group));
    let status = |raft: &GroupHandle| runtime.block_on(raft.status()).expect("the replica runs");
    for raft in &rafts {
        raft.campaign();
        runtime.block_on(await_role(raft, RoleKind::Leader));
    }
    let terms = rafts.each_ref().map(|raft| status(raft).hard_state.term);

    *disk.held.lock() = Some(Vec::new());
    let last = status(&rafts[1]).last;
    client.propose(BUSY, "a");
    client.propose(QUIET, "q");
    while status(&rafts[1]).last == last {}
    disk.may_relocate.store(true, Ordering::Relaxed);
    let moved = [(); 2].map(|()| adoptions.recv_timeout(TIMEOUT).unwrap());
    assert_eq!(moved, [BUSY, QUIET]);
    client.propose(BUSY, "c");
    assert_eq!(rafts.each_ref().map(|raft| status(raft).hard_state.term), terms);
    assert!(answered.try_recv().is_err(), "nothing is durable yet");

    disk.resume();
    let mut texts = [(); 4].map(|()| match answered.recv_timeout(TIMEOUT).unwrap() {
        Outcome::Answered(text) => text,
        other => panic!("{other:?}"),
    });
    texts.sort();
    assert_eq!(texts, ["a", "ab", "abc", "q"]);
    assert_eq!(moved.map(|group| client.intake.worker_of(group)), [1, 1]);
    host.stop();
}
