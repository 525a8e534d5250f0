//! The leader's side of replication: appending and sending entries, handling responses, advancing the commit
//! index, and sending heartbeats.
//!
//! Appends are built once per `ready`, so that all proposals of one turn share one append per peer. The
//! commit index travels with the next append or heartbeat, so a follower may apply an entry up to one heartbeat
//! interval late. [`Options::commit_delay`] brings that heartbeat forward.
//!
//! All peers get their appends at once. Delaying those to each group's third replica by 5 to 20 ms does not
//! improve performance with 64 clients.

use crate::bugs::{self, Bug};
use crate::entries::Entries;
use crate::log::Log;
use crate::message::{Envelope, Message};
use crate::options::Options;
use crate::progress::{NextSend, Peer, Progress, Shipment};
use crate::quorum;
use crate::ready::{Ignored, LogFetch, Refused, Sign};
use crate::replica::Replica;
use crate::role::Role;
use crate::types::{Entry, EntryId, Index, Instant, Payload, ReplicaId, Round};
use std::ops::RangeInclusive;
use std::time::Duration;

impl Replica {
    /// Appends as many proposals as the limit for uncommitted entries allows, and returns their indexes.
    /// Fails only if none can be appended. A batch of many megabytes therefore neither exceeds the limit nor
    /// is rejected as a whole.
    pub(crate) fn append_proposals(
        &mut self,
        payloads: impl ExactSizeIterator<Item = Payload>,
    ) -> Result<RangeInclusive<Index>, Refused> {
        let refused = Refused::NotLeader(self.leader());
        let Role::Leader(leader) = &mut self.role else {
            return Err(refused);
        };
        // The target of a transfer needs the whole log to win, so the log must stop growing (thesis §3.10).
        if leader.transfer.is_some() {
            return Err(Refused::Transferring);
        }
        leader.sends_due = true;
        // The append carries the commit index, so a heartbeat that was brought forward for it can wait again.
        if self.options.commit_delay.is_some()
            && leader.heartbeat_at > self.now
            && let Some(last) = leader.rounds.left_at(leader.round)
        {
            leader.heartbeat_at = leader.heartbeat_at.max(last + self.options.heartbeat_interval);
        }
        let first = self.log.last().index.next();
        let committed = self.cost_committed();
        let most = self.options.uncommitted_bytes_max as u64;
        // While the uncommitted entries are below their size limit, one more entry is accepted, however large
        // it is.
        let has_room = |log: &Log| log.cost_through_last() - committed < most;
        if !has_room(&self.log) {
            return Err(Refused::Overloaded);
        }
        self.log.reserve(payloads.len());
        for payload in payloads {
            if !has_room(&self.log) {
                break;
            }
            self.append_own(payload);
        }
        Ok(first..=self.log.last().index)
    }

    /// Returns the total size of the log up to the commit index. It is computed from the log, because a
    /// separate counter of uncommitted bytes could leak (etcd-raft a370b6f).
    fn cost_committed(&self) -> u64 {
        self.log.cost_at(if bugs::is_on(Bug::UncommittedBytesLeak) {
            self.log.truncated().index
        } else {
            self.marks.commit
        })
    }

    /// Appends an entry of the current term to the end of the log, and returns its index. This is the only
    /// way in which a leader changes its log (I6).
    pub(crate) fn append_own(&mut self, payload: Payload) -> Index {
        assert!(self.is_leader(), "I6: {} appends and does not lead", self.id);
        match payload {
            Payload::Command(..) | Payload::Noop(_) => self.begin_write(),
            Payload::Membership(_) => self.release_followers(),
        }
        let id = EntryId {
            term: self.hard.term,
            index: self.log.last().index.next(),
        };
        let entry = Entry { id, payload };
        // A membership takes effect before it is committed, so its own entry needs the new quorum (Raft §6).
        if self.memberships.on_appended(&entry) {
            self.reconcile_peers();
        }
        self.log.push(entry);
        id.index
    }

    /// Updates the leader's peers to match the effective membership. New members start in probe mode.
    fn reconcile_peers(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let membership = self.memberships.effective();
        leader
            .peers
            .retain(|peer| membership.nodes.contains_key(&peer.id));
        for id in membership.replicas().filter(|id| *id != self.id) {
            if let Err(place) = leader.peers.binary_search_by_key(&id, |peer| peer.id) {
                let peer = Peer::new(id, self.log.last().index, self.now);
                leader.peers.insert(place, peer);
            }
        }
        // `send_fetched` and the loop above find a peer by binary search.
        debug_assert!(
            leader.peers.is_sorted_by(|left, right| left.id < right.id),
            "the peers are not in ID order"
        );
    }

    pub(crate) fn on_matched(&mut self, from: ReplicaId, index: Index) -> Result<(), Ignored> {
        // A leader's log never shrinks (I6), so only a loss of state explains an acknowledgement beyond its
        // end. Counting it would later commit entries that the peer never received.
        if self.is_beyond_log(from, index) {
            return Ok(());
        }
        let base = self.log.truncated().index;
        let now = self.now;
        let (peer, _) = self.record_contact(from)?;
        let is_news = peer.on_matched(now, index);
        peer.leave_snapshot(base);
        if is_news {
            self.advance_commit();
            self.continue_transfer();
        }
        Ok(())
    }

    pub(crate) fn on_rejected(
        &mut self,
        from: ReplicaId,
        previous: Index,
        hint: EntryId,
    ) -> Result<(), Ignored> {
        // The peer's entries up to the hint have at most the hint's term, so no entry of a later term can
        // match there. Skipping them saves a round trip for each (end of Raft §5.3).
        let guess = self.log.last_not_after(hint).index;
        let now = self.now;
        let (peer, _) = self.record_contact(from)?;
        if bugs::is_on(Bug::RejectionAcknowledges) && previous > Index(0) {
            peer.on_matched(now, previous);
            self.advance_commit();
            return Ok(());
        }
        let lost = peer.forget(previous);
        let is_news = match previous {
            Index(0) => peer.on_stateless(),
            _ => peer.on_rejected(previous, guess),
        };
        if let Some(confirmed) = lost {
            self.note_lapse(from, Sign::Rejects(confirmed));
        }
        is_news.then_some(()).ok_or(Ignored::StaleReply)
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        from: ReplicaId,
        round: Round,
        matched: Index,
        lease_grant: Duration,
    ) -> Result<(), Ignored> {
        if self.is_beyond_log(from, matched) {
            return Ok(());
        }
        let base = self.log.truncated().index;
        let now = self.now;
        let granted_until = self.lease_granted_until(round, lease_grant);
        let (peer, options) = self.record_contact(from)?;
        if round == Round(0) {
            return Ok(()); // round 0 marks a response that only reports a term (see `refuse_stale`)
        }
        // Responses may be reordered, and an older one revokes neither a confirmation nor a lease grant.
        peer.round = peer.round.max(round);
        peer.granted_until = peer.granted_until.max(granted_until);
        let is_news = peer.on_matched(now, matched);
        peer.leave_snapshot(base);
        peer.recover_lost(now, matched, base, options);
        if is_news {
            self.advance_commit();
            self.continue_transfer();
        }
        self.confirm_reads();
        Ok(())
    }

    /// Returns the time until which the leader may rely on a lease promise that came with the response to
    /// `round`.
    fn lease_granted_until(&self, round: Round, lease_grant: Duration) -> Instant {
        match &self.role {
            Role::Leader(leader) if !lease_grant.is_zero() => {
                // The lease grant began when the heartbeat arrived, and the leader knows only that this was
                // after it was sent. Counting from the response would let the lease outlast the grant by the
                // response's delay (thesis §6.4.1, I11).
                let left = leader.rounds.left_at(round);
                let left = left
                    .filter(|_| !bugs::is_on(Bug::LeaseCountsFromAnswer))
                    .or(left.map(|_| self.now));
                left.map_or(Instant(0), |left| left + self.options.lease_of(lease_grant))
            }
            _ => Instant(0),
        }
    }

    /// Records a message from peer `from` to this leader, and returns the peer's state. Any such message may
    /// allow more appends, so this also schedules a check for them.
    pub(crate) fn record_contact(&mut self, from: ReplicaId) -> Result<(&mut Peer, &Options), Ignored> {
        let Role::Leader(leader) = &mut self.role else {
            return Err(Ignored::StaleReply);
        };
        leader.sends_due = true;
        let peer = leader.peer(from).ok_or(Ignored::NotMember)?;
        peer.heard = self.now;
        Ok((peer, &self.options))
    }

    /// Commits the entries that are durable on a quorum. The leader's own copy counts once it is durable.
    /// Only entries of the current term are counted, and older ones are committed along with them (Raft
    /// §5.4.2, I7).
    pub(crate) fn advance_commit(&mut self) {
        self.advance_replicated();
        let Role::Leader(leader) = &self.role else { return };
        // Appends are sent before the leader's own write is durable (thesis §10.2.1). If that copy counted
        // early, a crash could leave a committed entry on less than a majority.
        let agreed = self.agreed(if bugs::is_on(Bug::LeaderCountsItselfEarly) {
            self.log.last().index
        } else {
            self.writes.durable()
        });
        // A majority is not enough for an entry of an older term. A candidate whose last entry has a later
        // term could still win without it, and overwrite it (Raft §5.4.2, figure 8). Once a majority has an
        // entry of this term, every candidate that can win has that entry and all before it.
        if agreed > self.marks.commit && (agreed >= leader.first || bugs::is_on(Bug::OldTermCounted)) {
            assert_eq!(
                self.log.term(agreed),
                Some(self.hard.term),
                "I7: {agreed} is counted"
            );
            self.commit_to(agreed);
            self.leave_joint();
            self.leave_if_removed();
        }
        // This also runs for a late acknowledgement, because a heartbeat commits only what its receiver is known
        // to have.
        if let Some(delay) = self.options.commit_delay
            && self.is_committed()
            && let Role::Leader(leader) = &mut self.role
        {
            leader.heartbeat_at = leader.heartbeat_at.min(self.now + delay);
        }
    }

    /// Returns the last index that a quorum has, counting the leader's own log up to `own`.
    pub(crate) fn agreed(&self, own: Index) -> Index {
        let Role::Leader(leader) = &self.role else {
            return Index(0);
        };
        let matched = |id| leader.of_member(id, (self.id, own), |peer| peer.matched);
        quorum::agreed(self.memberships.members(), matched).unwrap_or_default()
    }

    /// Starts a new round, and sends a heartbeat to every peer.
    pub(crate) fn broadcast_heartbeat(&mut self) {
        let is_idle = self.is_idle();
        let rests_writing = self.may_rest_while_writing();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // Each broadcast has a new number, so that a response proves that the peer was still in this term
        // after this moment. Reads and leases depend on that (thesis §6.4).
        leader.round = Round(leader.round.0 + 1);
        leader.rounds.on_sent(leader.round, self.now);
        leader.heartbeat_at = self.now + self.options.heartbeat_interval;
        let last = self.log.last().index;
        for peer in &leader.peers {
            let message = Message::Heartbeat {
                // The follower trusts the commit index in a heartbeat, so cap it at the last entry that the
                // follower is known to have.
                commit: self.marks.commit.min(peer.matched),
                replicated: self.marks.replicated,
                round: leader.round,
                rest: is_idle && peer.matched == last
                    || rests_writing && peer.keeps_up(self.now, &self.options),
            };
            self.outbox.push(Envelope {
                from: self.id,
                to: peer.id,
                term: self.hard.term,
                message,
            });
        }
    }

    /// Performs the leader's periodic work. It steps down if its disk is hung or the quorum is unreachable,
    /// expires a leadership transfer, and sends heartbeats.
    pub(crate) fn tick_leader(&mut self) {
        if self.step_down_if_hung() {
            return;
        }
        // A leader without a quorum can commit nothing, yet its heartbeats keep the followers that it reaches
        // from supporting another candidate (thesis §6.2). Safety does not depend on this timeout.
        let is_deaf = self.quorum_contact() + self.options.election_timeout_max <= self.now;
        if is_deaf && !bugs::is_on(Bug::DeafLeaderStays) {
            self.become_follower(self.hard.term, None);
            return;
        }
        self.expire_transfer();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if self.now < leader.heartbeat_at {
            return;
        }
        leader.heartbeat_at = self.now + self.options.heartbeat_interval;
        if !self.skips_round() {
            self.broadcast_heartbeat();
            // Check here whether the leader can quiesce. Heartbeat responses normally trigger the check, but
            // a sole voter whose learners are all down receives none.
            self.rest_if_others_do();
        }
    }

    /// Returns `true` if `send_appends` would send something.
    pub(crate) fn are_appends_due(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let next_send = |peer: &Peer| peer.next_send(self.now, &self.log, &self.options);
        leader.sends_due && leader.peers.iter().any(|peer| next_send(peer) != NextSend::Wait)
    }

    /// Sends each peer the entries that it lacks, up to the in-flight limits.
    pub(crate) fn send_appends(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !std::mem::take(&mut leader.sends_due) {
            return;
        }
        for at in 0..leader.peers.len() {
            while self.send_next(at) {}
        }
    }

    /// Performs the next action for the peer at position `at`. Returns `false` if there is nothing more to do
    /// for it.
    fn send_next(&mut self, at: usize) -> bool {
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        let peer = &mut leader.peers[at];
        let last = self.log.last().index;
        match peer.next_send(self.now, &self.log, &self.options) {
            NextSend::Wait => return false,
            NextSend::Snapshot => {
                // A snapshot must cover at least one entry.
                let at_least = self.log.truncated().index.max(Index(1));
                let order = self.side.shipments.order(peer.id, self.hard.term, at_least);
                peer.progress = Progress::Snapshot(Shipment::Ordered(order.id));
                self.side.outputs.snapshots.push(order);
            }
            NextSend::Check(last) => {
                peer.on_check_sent();
                let id = peer.id;
                self.send_append(id, self.id_before(last.next()), Entries::default());
            }
            NextSend::Fetch => {
                peer.fetching = Some(peer.next);
                self.side.outputs.fetch.push(LogFetch {
                    peer: peer.id,
                    range: peer.next..=self.log.cold(),
                    bytes_max: self.options.append_bytes_max,
                });
            }
            NextSend::Append => {
                let id = peer.id;
                let next = peer.next;
                let entries = if next <= last {
                    self.log.batch(next, last, self.options.append_bytes_max as u64)
                } else {
                    Entries::default()
                };
                self.send_entries(at, id, next, entries);
            }
        }
        true
    }

    /// Returns the ID of the entry before `next`. That entry must not be before the log's truncation point.
    fn id_before(&self, next: Index) -> EntryId {
        EntryId {
            term: self
                .log
                .term(next.previous())
                .expect("the entry before what is sent is known"),
            index: next.previous(),
        }
    }

    fn send_entries(&mut self, at: usize, id: ReplicaId, next: Index, entries: Entries) {
        let previous = self.id_before(next);
        if let Role::Leader(leader) = &mut self.role {
            let bytes = entries.iter().map(|entry| entry.cost() as u64).sum();
            let last = entries.last().map(|entry| entry.id.index);
            leader.peers[at].on_sent(self.now, last, bytes);
        }
        self.send_append(id, previous, entries);
    }

    fn send_append(&mut self, to: ReplicaId, previous: EntryId, entries: Entries) {
        // A gap between `previous` and the append's first entry would corrupt the follower's log (openraft
        // #1795).
        assert!(
            entries
                .first()
                .is_none_or(|entry| entry.id.index == previous.index.next()),
            "I6: an append after {previous} begins with {:?}",
            entries.first().map(|entry| entry.id)
        );
        let message = Message::Append {
            previous,
            entries,
            commit: self.marks.commit,
            replicated: self.marks.replicated,
        };
        self.send(to, message);
    }

    /// Sends `peer` the entries that the host has fetched for it. They are only sent if they are still in the
    /// log and are still the next ones that the peer needs, because both may have changed during the fetch.
    pub(crate) fn send_fetched(&mut self, peer: ReplicaId, entries: Entries) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Ok(at) = leader.peers.binary_search_by_key(&peer, |peer| peer.id) else {
            return;
        };
        let target = &mut leader.peers[at];
        let Some(first) = target.fetching else { return };
        let is_answer = entries.first().is_none_or(|entry| entry.id.index == first);
        if !is_answer {
            return;
        }
        target.fetching = None;
        leader.sends_due = true;
        let next = target.next;
        let numbered = entries.iter().zip(first.0..);
        // The host read these entries in the background, possibly for an earlier leadership of this replica.
        // A follower trusts whatever follows `previous`, so a replaced entry would corrupt its log
        // (Raft §5.3).
        let is_ours = numbered
            .clone()
            .all(|(entry, index)| entry.id.index.0 == index && self.log.contains(entry.id));
        if bugs::is_on(Bug::ForeignEntriesSent) {
            let next = entries.first().map_or(next, |_| next);
            self.send_entries(at, peer, next, entries);
        } else if entries.is_empty() || !is_ours {
            // The fetched entries are missing or no longer match the log, because they were deleted during
            // the fetch. Try again after a later heartbeat response.
            target.progress = Progress::Probe { sent: Some(self.now) };
        } else if next == first && first > self.log.truncated().index {
            self.send_entries(at, peer, first, entries);
        }
    }

    /// Advances the `replicated` index to the lowest durable index of all members. No member needs to be sent
    /// the log up to there.
    pub(crate) fn advance_replicated(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let peers = leader.peers.iter().map(|peer| peer.matched);
        let least = peers.min().unwrap_or(Index(u64::MAX));
        self.learn_replicated(least.min(self.writes.durable()));
    }

    pub(crate) fn learn_replicated(&mut self, replicated: Index) {
        self.marks.replicated = self.marks.replicated.max(replicated);
    }
}
