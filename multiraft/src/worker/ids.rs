//! The counters from which a worker allocates IDs, and the hashing of group and replica IDs.

use crate::types::{GroupId, ReplicaId};
use std::hash::Hasher;

/// Numbers this worker gives out.
#[derive(Debug, Default)]
pub(super) struct Ids {
    pub(super) batch: u64,
    pub(super) read: u64,
    pub(super) life: u64,
}

/// Spreads ids, which this node's own and its peers' operators give out: nobody gains by making them collide.
#[derive(Debug, Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write_u64(&mut self, id: u64) {
        let mixed = id.wrapping_mul(ODD);
        self.0 = mixed ^ (mixed >> 32);
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("ids are numbers");
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

const ODD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Replicas of one group must not draw the same timeouts, nor the groups of one node.
pub(super) fn seed_of(seed: u64, group: GroupId, replica: ReplicaId) -> u64 {
    let mixed = [group.0, replica.0].iter().fold(seed, |sum, id| {
        let sum = (sum ^ id).wrapping_mul(ODD);
        sum ^ (sum >> 29)
    });
    mixed ^ (mixed >> 32)
}
