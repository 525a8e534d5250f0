//! What a replica does when its disk hangs, that is, takes writes and finishes none. The replica can still send messages, and
//! would hold its group up by that: a leader would go on leading although nothing that it commits reaches its own state, and a
//! follower would keep a leader in office that can commit nothing. So after four to five of the longest election timeouts without
//! a finished write, a replica behaves as if its node were down.
//!
//! * A leader tells the voter with most of its log to campaign, and becomes a follower. Where nobody could take its place (it is
//!   the sole voter, or another voter is down), it goes on leading, and its requests wait for the disk.
//! * A follower answers no heartbeats and supports no candidate. Its votes and acknowledgements wait for the disk anyway.
//! * Nobody campaigns.
//!
//! The next finished write ends all this. To end the process instead would also take down the groups that have nobody to hand
//! over to.
//!
//! Replicas that share a disk hear from their host how it fares (`Replica::on_disk`). So a disk that is slow, but finishes writes
//! of other replicas, does not count as hanging. A leader at rest waits for no write and notices nothing: it hands over when the
//! next request comes. The limit differs from replica to replica by up to one election timeout, so that of thousands on one disk
//! a few hand over at a time.

use crate::bugs::{self, Bug};
use crate::limits::DISK_TIMEOUTS;
use crate::options::Options;
use crate::progress::Peer;
use crate::quorum;
use crate::ready::Refused;
use crate::replica::Replica;
use crate::rng::Rng;
use crate::role::Role;
use crate::types::Instant;
use std::time::Duration;

/// How a replica's disk fares.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// Since when it has finished nothing, although a write waits.
    waiting_since: Option<Instant>,
    /// After so long, it hangs.
    limit: Duration,
}

impl Patience {
    pub(crate) fn new(options: &Options, seed: u64) -> Patience {
        let most = options.election_timeout_max;
        let spread = Rng::new(seed.rotate_left(17)).duration(Duration::ZERO, most);
        Patience {
            waiting_since: None,
            limit: most * DISK_TIMEOUTS + spread,
        }
    }

    /// A write left for the disk.
    pub(crate) fn on_submitted(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    /// A write is finished; are there more?
    pub(crate) fn on_finished(&mut self, now: Instant, is_more_waiting: bool) {
        self.waiting_since = is_more_waiting.then_some(now);
    }
}

impl Replica {
    /// For a host whose replicas share a disk, at each visit: since when that disk has finished nothing, although a write waits, of
    /// whichever replica. None: none waits. Without it, a replica goes by its own writes.
    pub fn on_disk(&mut self, waiting_since: Option<Instant>) {
        self.patience.waiting_since = waiting_since;
    }

    /// Its disk finishes nothing any more, as far as it can tell.
    pub fn is_disk_hanging(&self) -> bool {
        let waits = |since: Instant| self.now - since >= self.patience.limit;
        self.patience.waiting_since.is_some_and(waits) && !bugs::is_on(Bug::HangingDiskIgnored)
    }

    /// A leader whose disk hangs hands over, if enough others are there to elect one without its vote. True: it did.
    pub(crate) fn give_way(&mut self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        if !self.is_disk_hanging() {
            return false;
        }
        let is_there = |peer: &Peer| self.now - peer.heard < self.options.election_timeout_max;
        let is_there = |id| leader.of_member(id, (self.id, false), is_there);
        if quorum::agreed(self.memberships.members(), is_there) != Some(true) {
            return false;
        }
        self.broadcast_heartbeat(); // who rests must look for a leader, should the successor not hear of it
        self.name_successor();
        self.become_follower(self.hard.term, None);
        true
    }

    /// A request comes: better to refuse it than to take what cannot be answered.
    pub(crate) fn begin_request(&mut self, now: Instant) -> Result<(), Refused> {
        self.advance_clock(now);
        match self.give_way() {
            true => Err(Refused::NotLeader(None)),
            false => Ok(()),
        }
    }
}
