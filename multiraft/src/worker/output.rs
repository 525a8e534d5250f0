//! Combines the messages and log writes of all groups into a few frames and one batch per turn.

use super::Worker;
use crate::group::{Group, SubmittedWrite};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::outbox::Outbox;
use crate::storage::{BatchId, FetchRequest, GroupWrite, LogBatch, RaftStorage};
use crate::types::GroupId;
use raft_core::{LogWrite, Ready};
use std::collections::VecDeque;

/// The frames and the log batch that the current turn is building, and the batches that are in flight.
#[derive(Debug)]
pub(super) struct Output {
    /// The frames that are sent in this turn, without waiting for the disk.
    pub(super) sends: Outbox,
    /// The frames that may be sent only when `batch` is durable.
    pub(super) after_fsync: Outbox,
    /// The next batch to submit to the storage.
    pub(super) batch: LogBatch,
    /// The batches that were submitted and are not durable yet, oldest first.
    pub(super) in_flight: VecDeque<BatchId>,
}

impl Output {
    pub(super) fn new(is_in_process: bool) -> Output {
        Output {
            sends: Outbox::new(is_in_process),
            after_fsync: Outbox::new(is_in_process),
            batch: LogBatch::default(),
            in_flight: VecDeque::new(),
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Adds the output of one replica to this turn's frames, log batch and entries to apply.
    pub(super) fn fold(&mut self, id: GroupId, mut ready: Ready) {
        if let Some(snapshot) = ready.write.as_ref().and_then(|write| write.install.as_ref()) {
            self.install(id, snapshot);
        }
        self.defer_excess(id, &mut ready.messages);
        self.introduce(id, &ready);
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        let node_of = |replica| group.node_of(replica);
        self.counters.messages_out += ready.messages.len() as u64;
        self.counters.unroutable += self.output.sends.fold(id, ready.messages, node_of);
        if let Some(mut write) = ready.write {
            self.counters.messages_out += write.then_send.len() as u64;
            let then_send = std::mem::take(&mut write.then_send);
            self.counters.unroutable += self.output.after_fsync.fold(id, then_send, node_of);
            self.counters.entries += write.entries.len() as u64;
            self.applying.on_appended(id, group.loads(), &write.entries);
            group.last_write = SubmittedWrite {
                batch: BatchId(self.ids.batch + 1),
                id: write.id,
                commit: write.commit,
            };
            self.output.batch.writes.push(group_write(id, group, write));
            self.checkpoints.mark_dirty(id, group);
        }
        if !ready.committed.is_empty() {
            self.applying.on_committed(id, group, ready.committed);
        }
        if let Some(index) = ready.truncate {
            self.storage.truncate(id, index);
        }
        for fetch in ready.fetch {
            group.upkeep.fetches += 1;
            self.storage.fetch(FetchRequest {
                group: id,
                epoch: group.epoch,
                peer: fetch.peer,
                range: fetch.range,
                bytes_max: fetch.bytes_max,
            });
        }
        if !ready.snapshots.is_empty() || !ready.snapshots_cancelled.is_empty() {
            self.ship(id, ready.snapshots, ready.snapshots_cancelled);
        }
    }

    pub(super) fn send(&mut self) {
        self.output.sends.take_frames(|outgoing| {
            self.turn.has_sent = true;
            self.network.send(outgoing);
        });
    }

    /// Submits the log batch, with the frames that wait for its fsync, unless it is empty.
    pub(super) fn submit(&mut self) {
        let then_send = &mut self.output.batch.then_send;
        self.output
            .after_fsync
            .take_frames(|outgoing| then_send.push(outgoing));
        if self.output.batch.is_empty() {
            assert!(
                self.output.batch.then_send.is_empty(),
                "frames that wait for an fsync are accompanied by a write"
            );
            return;
        }
        self.ids.batch += 1;
        self.output.batch.id = BatchId(self.ids.batch);
        self.busy.waiting_since.get_or_insert(self.moment.now);
        self.output.in_flight.push_back(self.output.batch.id);
        self.counters.batches += 1;
        self.turn.has_submitted = true;
        let usual = self.output.batch.writes.len();
        self.storage.submit(std::mem::take(&mut self.output.batch));
        // Reserve capacity for the next batch, which will have about as many writes as the one just
        // submitted.
        self.output.batch.writes.reserve_exact(usual);
    }
}

fn group_write(id: GroupId, group: &Group, write: LogWrite) -> GroupWrite {
    GroupWrite {
        group: id,
        replica: group.id,
        epoch: group.epoch,
        write: write.id,
        hard_state: write.hard_state,
        entries: write.entries,
        commit: write.commit,
    }
}
