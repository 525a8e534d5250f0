//! Limits the number of elections that a worker runs at once.
//!
//! When a node fails, thousands of groups may need a leader. Each new leader sends heartbeats until its group is
//! quiescent again. If all did that at once, the responses could come so late that the leaders would step down, and
//! the nodes would count each other as failed. All groups would then campaign, and the overload would never end.
//!
//! A worker with patient node leases therefore has [`ELECTIONS_MAX`] places for elections. A replica takes one when its
//! election timer expires, and keeps it until its group is quiescent, so a slow node starts fewer elections. The other
//! replicas wait in a queue, where they cost nothing and can still vote. A leadership transfer needs no place, and
//! neither does the meta group, whose ID is 1 in the server and 0 in the library.

use super::{IdHasher, Worker};
use crate::group::Group;
use crate::limits::{AWAKE_TIMEOUTS, ELECTIONS_MAX};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Instant};
use indexmap::{IndexMap, IndexSet};
use std::hash::BuildHasherDefault;

/// The elections that a worker has started recently, and those that wait for a place.
#[derive(Debug, Default)]
pub(super) struct Elections {
    /// The groups that may still hold a place, with the time at which they took it.
    started: IndexMap<GroupId, Instant, BuildHasherDefault<IdHasher>>,
    /// The number of places that were held at the last review, or have been taken since.
    taken: usize,
    /// The groups whose election timer has expired without a free place, oldest first. Their timers are not armed.
    waiting: IndexSet<GroupId, BuildHasherDefault<IdHasher>>,
}

impl Elections {
    /// Returns `true` if the worker may tick `group`, whose timer has fired. Otherwise the group joins the queue.
    pub(super) fn admit(&mut self, id: GroupId, group: &Group, now: Instant) -> bool {
        if id <= GroupId::META || !is_election_due(group, now) {
            return true;
        }
        if self.taken >= ELECTIONS_MAX {
            self.waiting.insert(id);
            return false;
        }
        self.taken += 1;
        self.started.insert(id, now);
        true
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Frees the places of finished elections, and arms the timers of as many waiting groups as there are places.
    /// Called once per heartbeat interval, before the timers fire.
    pub(super) fn review_elections(&mut self) {
        let now = self.moment.now;
        let options = &self.options.replica;
        let longest = options.election_timeout_max * AWAKE_TIMEOUTS;
        self.elections
            .started
            .retain(|_, started| now - *started < longest);
        let holds_place = |(id, started): &(&GroupId, &Instant)| {
            let Some(replica) = self.groups.get(*id).map(|group| group.replica()) else {
                return false;
            };
            if replica.is_leader() {
                return !replica.is_resting();
            }
            // A group without a majority campaigns forever, and must not keep the others waiting for long.
            replica.leader().is_none() && now - **started < options.election_timeout_min
        };
        let taken = self.elections.started.iter().filter(holds_place).count();
        self.elections.taken = taken;

        let mut free = ELECTIONS_MAX.saturating_sub(taken);
        let mut released = 0;
        for id in &self.elections.waiting {
            if free == 0 {
                break;
            }
            released += 1;
            if let Some(group) = self.groups.get_mut(id) {
                // Another replica may have won meanwhile. The timer is then armed for the new deadline.
                free -= usize::from(is_election_due(group, now));
                let due = group.deadline();
                self.timers.arm(*id, &mut group.armed, due);
            }
        }
        self.elections.waiting.drain(..released);
    }
}

/// Returns `true` if the election timeout of a group's replica has expired.
fn is_election_due(group: &Group, now: Instant) -> bool {
    let replica = group.replica();
    !replica.is_leader() && replica.deadline().is_some_and(|due| due <= now)
}
