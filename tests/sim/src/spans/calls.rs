//! Delays and loses the calls of a cut's coordinator, and moves leaders during a cut.
//!
//! Usually all nodes capture their ranges at almost the same moment. A late call leaves time for writes, elections
//! and splits between two captures, which is when the hold and the confirmation matter.

use super::tasks::Port;
use crate::clock::{MS, Nanos};
use crate::routing::CallInTransit;
use crate::world::World;
use bytes::Bytes;
use multiraft::{GroupId, NodeId};

/// The bytes that precede an encoded call of a cut: the frame of `requests/wire.rs`, and the format of the call.
pub(super) const CALL_HEAD: [u8; 11] = [1, 6, 0, 0, 0, 0, 0, 0, 0, 0, FORMAT];
/// The first byte of a call of a cut, and of its response.
pub(super) const FORMAT: u8 = 0xac;
/// The number of the call `Hold` (`requests/cut/calls.rs`).
pub(super) const HOLD: u32 = 1;

/// The time after a `Hold` at which a leader is moved. It has usually captured its range by then.
const MOVE_DELAY: Nanos = 6 * MS;

impl World {
    /// Returns the event that replaces the timely arrival of `request` at `to`, and its delay. Returns `None`
    /// unless the request is a call of a cut, and is drawn to be late or lost.
    pub(crate) fn disturb_cut(&mut self, to: NodeId, request: &Bytes) -> Option<(Nanos, CallInTransit)> {
        let is_exposed = self.is_faulty() && request.starts_with(&CALL_HEAD);
        let clients = self.spans.as_mut().filter(|_| is_exposed)?;
        let rng = &mut clients.rng;
        let workload = &clients.workload;
        let delay = rng.between(MS, workload.late_max);
        let is_hold = request.get(CALL_HEAD.len()).copied().map(u32::from) == Some(HOLD);
        let is_evaded = is_hold && rng.chance(workload.evasions);
        let is_lost = rng.chance(workload.lost_calls);
        let is_late = rng.chance(workload.late_calls);
        if is_evaded && self.ranges().iter().all(|group| self.leader(*group) != Some(to)) {
            self.spawn("a transfer", move |port| move_leader(port, to));
            return Some((delay, CallInTransit::Loss));
        }
        if is_lost {
            Some((delay, CallInTransit::Loss))
        } else {
            is_late.then(|| (delay, CallInTransit::Request(request.clone())))
        }
    }

    fn ranges(&self) -> Vec<GroupId> {
        let mut groups = self.members.groups();
        groups.retain(|group| *group != GroupId::META);
        groups
    }
}

/// Transfers the leadership of a random range to `target`, which holds no answers because it has missed its `Hold`.
async fn move_leader(mut port: Port, target: NodeId) {
    port.wait(MOVE_DELAY, |_, _| {}).await;
    let group = port.rng.pick(&port.with(|world| world.ranges()).await);
    let transfer = move |world: &mut World| {
        let replica = world.node(target).replica(group)?;
        let leader = world
            .leader(group)
            .filter(|leader| world.node(*leader).is_up() && world.is_faulty())?;
        Some(world.order_transfer(leader, group, replica))
    };
    port.with(transfer).await;
}
