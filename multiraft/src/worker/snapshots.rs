//! Handles snapshots on a worker. It turns raft-core's requests to send a snapshot into streams, and it
//! checks, installs and acknowledges incoming snapshots.

use super::{Worker, touch};
use crate::group::PendingInstall;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::shipping::Order;
use crate::snapshot::{Address, Arrival, Offer, Sent, SnapshotEvent, SnapshotFailure, SnapshotHead};
use crate::storage::{Install, RaftStorage};
use crate::types::{EntryId, GroupId, NodeId, ReplicaEpoch};
use raft_core::{OrderId, Snapshot, SnapshotOrder, SnapshotOutcome};

const OVERLAPS: &str = "another group on the receiving node serves some of the snapshot's keys";

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_snapshot(&mut self, event: SnapshotEvent) {
        match event {
            SnapshotEvent::Sent(sent) => self.on_sent(&sent),
            SnapshotEvent::Offered(offer) => self.on_offered(&offer),
            SnapshotEvent::Arrived(arrival) => self.on_arrived(arrival),
        }
    }

    /// Handles the outcome of a snapshot stream that this worker started.
    fn on_sent(&mut self, sent: &Sent) {
        let is_final = self.end_stream(sent);
        match sent.outcome {
            SnapshotOutcome::Taken(_) => self.counters.snapshots_sent += 1,
            SnapshotOutcome::Failed if sent.reason.is_empty() => {}
            SnapshotOutcome::Failed => {
                self.counters.snapshots_failed += 1;
                let applied = self.status(sent.group).map(|status| status.applied);
                if sent.too_old.is_some_and(|held| applied > Some(held)) {
                    // Request a new checkpoint, because the snapshot may have failed for being too old. An
                    // idle node would never take a checkpoint by itself.
                    self.storage.want_checkpoint();
                }
                let why = (sent.group, sent.peer, sent.reason.clone());
                self.turn.snapshots_failed.push(why);
            }
        }
        let now = self.moment.now;
        let Sent {
            group,
            epoch,
            peer,
            order,
            ..
        } = *sent;
        if is_final && let Some(replica) = self.live(group, epoch) {
            replica.on_snapshot_sent(now, peer, order, sent.outcome);
        }
    }

    /// Decides whether to accept an offered snapshot, and sends the decision to the receiving thread, which
    /// may have timed out already.
    fn on_offered(&mut self, offer: &Offer) {
        let now = self.moment.now;
        let checked = self.check_offer(offer.node, offer.address, offer.snapshot);
        let group = offer.address.group;
        let verdict = checked.and_then(|()| {
            let splits = self.machine.splits();
            if splits.is_none_or(|machine| machine.fits(group, &offer.descriptor)) {
                Ok(offer.snapshot.index)
            } else {
                Err(OVERLAPS.to_owned())
            }
        });
        self.counters.snapshots_declined += u64::from(verdict.is_err());
        let verdict = verdict.and_then(|index| self.transfers.incoming.admit(offer, now).map(|()| index));
        let _ = offer.reply.try_send(verdict);
    }

    fn on_arrived(&mut self, arrival: Arrival) {
        let Arrival {
            node,
            address,
            head,
            staged,
            reply,
        } = arrival;
        let now = self.moment.now;
        let checked = self.check_offer(node, address, head.snapshot);
        let decided = checked.and_then(|()| {
            let splits = self.machine.splits();
            if splits.is_none_or(|machine| machine.claim(address.group, &head.descriptor)) {
                Ok(())
            } else {
                Err(OVERLAPS.to_owned())
            }
        });
        match decided {
            Ok(()) => {
                let snapshot = Snapshot {
                    id: head.snapshot,
                    membership: head.membership.clone(),
                };
                let found = self
                    .groups
                    .get_mut(&address.group)
                    .expect("the addressee was just looked up");
                let replica = touch(&mut self.busy, address.group, found);
                let installed = replica.install(now, address.from, address.term, snapshot);
                installed.expect("the replica has just accepted the offer");
                found.upkeep.installing = Some(Box::new(PendingInstall {
                    staging: staged.hand_over(),
                    head,
                    reply,
                }));
            }
            Err(why) => {
                self.counters.snapshots_declined += 1;
                let _ = reply.try_send(Err(why)); // Dropping `staged` deletes the staged data.
            }
        }
    }

    /// Offers the snapshot that ends at `last` to the replica that it is addressed to. Returns the reason if
    /// that replica cannot accept it now.
    fn check_offer(&mut self, node: NodeId, address: Address, last: EntryId) -> Result<(), String> {
        let Address { group, from, to, .. } = address;
        if self.stopped {
            return Err("the process is stopping".to_owned());
        }
        let found = self.groups.get_mut(&group);
        let has_state = found.as_ref().is_some_and(|found| !found.is_uninitialized());
        if self.allowance.is_short() && !(has_state && self.storage.checks_snapshot_space()) {
            return Err(SnapshotFailure::NO_SPACE.to_owned());
        }
        let found = found.ok_or_else(|| format!("the receiving node has no replica of {group}"))?;
        let home = found.replica().membership().nodes.get(&from);
        if to != found.id || home.is_some_and(|home| *home != node) {
            self.counters.misaddressed += 1;
            return Err(format!(
                "the snapshot is misaddressed: {from} is not on the sending node, or {to} is \
                 not on the receiving node"
            ));
        }
        if !self.storage.is_settled(group) {
            // The snapshot can be accepted only after a checkpoint, so request one. An idle node would never
            // take one by itself.
            self.storage.want_checkpoint();
            return Err(format!(
                "a group that was split off {group} needs its log until the next checkpoint"
            ));
        }
        found.on_message_from(from, self.moment.now);
        let replica = touch(&mut self.busy, group, found);
        let checked = replica.offer(self.moment.now, from, address.term, last);
        checked.map_err(|why| why.to_string())
    }

    /// Adds the installation of a group's staged snapshot to this turn's batch.
    pub(super) fn install(&mut self, id: GroupId, snapshot: &Snapshot) {
        let group = self.groups.get(&id).expect("touched groups exist");
        let installing = group.upkeep.installing.as_ref();
        let installing = installing.expect("raft-core installs only what arrived");
        assert_eq!(
            installing.head.snapshot, snapshot.id,
            "{id} installs another snapshot"
        );
        self.output.batch.installs.push(Install {
            group: id,
            replica: group.id,
            epoch: group.epoch,
            staging: installing.staging,
            snapshot: snapshot.id,
            membership: snapshot.membership.clone(),
            hard_state: group.replica().status().hard_state,
            descriptor: installing.head.descriptor.clone(),
        });
    }

    /// Completes a snapshot installation after the store has durably replaced the group's log and state. The
    /// state machine switches to the snapshot before the replica learns that the write is durable.
    pub(super) fn on_installed(&mut self, id: GroupId, epoch: ReplicaEpoch, is_installed: bool) {
        if self.live(id, epoch).is_none() {
            return;
        }
        let group = self.groups.get_mut(&id).expect("it is live");
        let installing = group.upkeep.installing.take();
        let PendingInstall { head, reply, .. } = *installing.expect("what is installed was submitted");
        assert!(
            is_installed,
            "{id}: raft-core and the store disagree about {}",
            head.snapshot
        );
        let SnapshotHead {
            snapshot,
            membership,
            descriptor,
        } = head;
        self.machine.install(id, &descriptor, snapshot);
        self.await_replacement();
        let group = self.groups.get_mut(&id).expect("it is live");
        group.on_installed(snapshot, membership, self.moment.now, &mut self.requests.answers);
        if group.is_removed {
            self.lifecycle.removed.push(id);
        }
        self.checkpoints.mark_dirty(id, group);
        self.on_initialized(id);
        self.counters.snapshots_installed += 1;
        let _ = reply.try_send(Ok(snapshot.index));
    }

    /// Queues the snapshots that raft-core wants sent, and cancels those that it has withdrawn.
    pub(super) fn ship(&mut self, id: GroupId, orders: Vec<SnapshotOrder>, cancelled: Vec<OrderId>) {
        let group = self.groups.get(&id).expect("touched groups exist");
        let epoch = group.epoch;
        for order in cancelled {
            self.shipping.cancel(id, epoch, order);
        }
        for order in orders {
            self.counters.snapshots_wanted += 1;
            self.shipping.order(Order {
                address: Address {
                    group: id,
                    from: group.id,
                    to: order.peer,
                    term: order.term,
                },
                epoch,
                node: group.node_of(order.peer).expect("peers are members"),
                id: order.id,
                at_least: order.at_least,
            });
        }
    }
}
