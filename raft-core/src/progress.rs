//! What a leader knows of one peer, and what it may send next.
//!
//! ```text
//!            matched                     next entry truncated
//!   Probe ------------> Replicate    Probe, Replicate -----------> Snapshot: ordered <---> failed
//!     ^                     |                                          |
//!     +---------------------+       it arrived, or was not needed      |
//!     | rejected            <------------------------------------------+
//! ```
//!
//! A timeout never makes the leader send entries again, because a slow link or a slow disk looks the same as a loss.
//! Instead the leader sends a *loss check*: an empty append that follows the last entry in flight. Appends do not
//! overtake each other, so the peer acknowledges the check if everything arrived, and rejects it otherwise. The leader
//! then resends from the position in the rejection. A network that reorders appends only causes needless copies.

use crate::bugs::{self, Bug, ExtraBug};
use crate::limits::{REPEATED_PROBE_BYTES_MAX, RETRY_TIMEOUTS_MAX};
use crate::log::Log;
use crate::options::Options;
use crate::ready::{OrderId, PeerStatus, Sending};
use crate::types::{Index, Instant, ReplicaId, Round};
use std::collections::VecDeque;
use std::time::Duration;

/// A leader's view of one other member. `matched < next` always (I10).
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: ReplicaId,
    /// Its log is durable and equal to ours up to here.
    pub(crate) matched: Index,
    /// The next index to send.
    pub(crate) next: Index,
    /// When it last answered in this term, or when it became a peer.
    pub(crate) heard: Instant,
    /// The last round it echoed.
    pub(crate) round: Round,
    /// Until then, by our clock, it supports nobody else.
    pub(crate) pledged: Instant,
    pub(crate) progress: Progress,
    /// The first index of an outstanding fetch for it.
    pub(crate) fetching: Option<Index>,
    /// It said that it has no state: it needs a snapshot, wherever our log begins.
    pub(crate) is_stateless: bool,
    /// The round in which it said that it rests, and what it held.
    pub(crate) rested: (Round, Index),
    /// The host does not hear its node.
    pub(crate) is_lost: bool,
    /// The host has no room for appends to this peer: see [`Replica::defer_appends`](crate::Replica::defer_appends).
    pub(crate) is_deferred: bool,
    /// The last index and the bytes of the unanswered probe, if it carries entries.
    probed: Option<(Index, u64)>,
    /// How many timeouts have passed since the peer last responded to an append. Each one doubles the next timeout.
    retries: u32,
    /// A loss check must be sent after this index.
    check_due: Option<Index>,
}

/// How entries are sent to a peer.
#[derive(Clone, Debug)]
pub(crate) enum Progress {
    /// Where the logs agree is unknown: one append at a time.
    Probe {
        /// When the unanswered one left.
        sent: Option<Instant>,
    },
    /// The logs agree up to `matched`: appends are pipelined.
    Replicate(Inflight),
    /// The log it needs is gone: it gets a snapshot.
    Snapshot(Shipment),
}

/// How far a peer's snapshot is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shipment {
    /// The host was asked to send it.
    Ordered(OrderId),
    /// It did not arrive. Another one is ordered when the peer shows a sign of life, but not at once.
    Failed {
        /// When we heard.
        since: Instant,
    },
}

/// The unanswered appends of one peer.
#[derive(Clone, Debug)]
pub(crate) struct Inflight {
    /// The last index and the bytes of each, oldest first.
    sent: VecDeque<(Index, u64)>,
    bytes: u64,
    /// Since when nothing was acknowledged while something was unanswered.
    waiting_since: Instant,
    /// The host reported that it dropped some of these appends. The peer would reject any that follow the gap.
    is_suspect: bool,
}

impl Inflight {
    pub(crate) fn new(now: Instant) -> Inflight {
        Inflight {
            sent: VecDeque::new(),
            bytes: 0,
            waiting_since: now,
            is_suspect: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// True when nothing more may leave before an acknowledgement.
    pub(crate) fn is_full(&self, options: &Options) -> bool {
        self.is_suspect
            || self.sent.len() >= options.inflight_messages_max
            || self.bytes >= options.inflight_bytes_max as u64
    }

    fn add(&mut self, now: Instant, last: Index, bytes: u64) {
        if self.sent.is_empty() {
            self.waiting_since = now;
        }
        self.sent.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn acknowledge(&mut self, now: Instant, matched: Index) {
        while let Some((_, bytes)) = self.sent.front().copied().filter(|(last, _)| *last <= matched) {
            self.sent.pop_front();
            self.bytes -= bytes;
        }
        self.waiting_since = now;
        self.is_suspect &= !self.sent.is_empty();
    }

    /// Forgets the appends that end after `index`.
    fn take_back(&mut self, index: Index) {
        while let Some((_, bytes)) = self.sent.back().copied().filter(|(last, _)| *last > index) {
            self.sent.pop_back();
            self.bytes -= bytes;
        }
        self.is_suspect &= !self.sent.is_empty();
    }
}

/// What to do next for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextSend {
    /// Nothing now.
    Wait,
    /// Entries from `next` on, or an empty probe.
    Append,
    /// A loss check: an empty append after this index.
    Check(Index),
    /// They must be read from the host's store first.
    Fetch,
    /// They are gone.
    Snapshot,
}

impl Peer {
    /// A peer whose log is assumed to equal ours up to `last`, until it says otherwise.
    pub(crate) fn new(id: ReplicaId, last: Index, now: Instant) -> Peer {
        Peer {
            id,
            matched: Index(0),
            next: last.next(),
            heard: now,
            round: Round(0),
            pledged: Instant(0),
            progress: Progress::Probe { sent: None },
            fetching: None,
            is_stateless: false,
            rested: (Round(0), Index(0)),
            is_lost: false,
            is_deferred: false,
            probed: None,
            retries: 0,
            check_due: None,
        }
    }

    pub(crate) fn status(&self, now: Instant) -> PeerStatus {
        PeerStatus {
            id: self.id,
            matched: self.matched,
            next: self.next,
            sending: match &self.progress {
                Progress::Probe { .. } => Sending::Probe,
                Progress::Replicate(_) => Sending::Pipeline,
                Progress::Snapshot { .. } => Sending::Snapshot,
            },
            silent: now - self.heard,
        }
    }

    pub(crate) fn next_send(&self, now: Instant, log: &Log, options: &Options) -> NextSend {
        if let Some(last) = self.check_due
            && last >= log.truncated().index
        {
            return NextSend::Check(last);
        }
        let behind = self.next <= log.last().index;
        let may_send = match &self.progress {
            Progress::Probe { sent } => sent.is_none(),
            Progress::Replicate(inflight) => behind && !inflight.is_full(options),
            Progress::Snapshot(_) => false,
        };
        if !may_send || self.is_deferred || self.fetching.is_some() {
            NextSend::Wait
        } else if self.is_stateless || self.next <= log.truncated().index {
            // A snapshot for somebody who does not answer would hold the place of one that is taken.
            match now - self.heard < options.election_timeout_max {
                true => NextSend::Snapshot,
                false => NextSend::Wait,
            }
        } else if self.next <= log.cold() {
            NextSend::Fetch
        } else {
            NextSend::Append
        }
    }

    /// Returns the index of the last entry that was sent and is not acknowledged.
    fn last_in_flight(&self) -> Option<Index> {
        match &self.progress {
            Progress::Probe { .. } => self.probed.map(|(last, _)| last),
            Progress::Replicate(inflight) => inflight.sent.back().map(|(last, _)| *last),
            Progress::Snapshot(_) => None,
        }
    }

    /// Records that the loss check was sent.
    pub(crate) fn on_check_sent(&mut self) {
        self.check_due = None;
    }

    /// Records that the append after `previous`, and all later ones, did not leave the host.
    pub(crate) fn defer(&mut self, previous: Index) {
        (self.is_deferred, self.check_due) = (true, None);
        match &mut self.progress {
            Progress::Probe { .. } => self.probe(self.next),
            Progress::Replicate(inflight) => {
                inflight.take_back(previous);
                self.next = self.next.min(previous.max(self.matched).next());
                self.fetching = None;
            }
            Progress::Snapshot(_) => {}
        }
    }

    /// An append with entries up to `last` (none: an empty probe) left.
    pub(crate) fn on_sent(&mut self, now: Instant, last: Option<Index>, bytes: u64) {
        match &mut self.progress {
            Progress::Probe { sent } => {
                *sent = Some(now);
                self.probed = last.map(|last| (last, bytes));
            }
            Progress::Replicate(inflight) => {
                if let Some(last) = last {
                    inflight.add(now, last, bytes);
                    self.next = last.next();
                }
            }
            Progress::Snapshot(_) => {}
        }
    }

    /// It holds our log up to `index`, durably. True when that is news.
    pub(crate) fn on_matched(&mut self, now: Instant, index: Index) -> bool {
        let news = index > self.matched;
        self.matched = self.matched.max(index);
        self.is_stateless &= !news;
        // A probe's entries may still be in flight when a heartbeat confirms the entry before them.
        let ends_probe = match self.probed {
            Some(_) => index >= self.next,
            None => index.next() >= self.next,
        };
        match &mut self.progress {
            Progress::Replicate(inflight) => {
                if news {
                    inflight.acknowledge(now, index);
                    (self.retries, self.check_due) = (0, None);
                }
                self.next = self.next.max(self.matched.next());
            }
            // Only an answer to this probe, or better, ends it.
            Progress::Probe { .. } if ends_probe => self.replicate(now),
            Progress::Probe { .. } | Progress::Snapshot(_) => {
                self.next = self.next.max(self.matched.next());
            }
        }
        news
    }

    /// It has no entry `previous`, or another one; `guess` is the last of ours that it may have.
    /// False when the answer is stale.
    pub(crate) fn on_rejected(&mut self, previous: Index, guess: Index) -> bool {
        let current = match &self.progress {
            // The answer to a message that was overtaken: it has acknowledged more since.
            Progress::Replicate(_) => previous > self.matched,
            Progress::Probe { .. } => {
                let answers_check = self.retries > 0 && self.last_in_flight() == Some(previous);
                (previous.next() == self.next || answers_check) && previous > self.matched
            }
            Progress::Snapshot(_) => false,
        };
        if bugs::is_on(Bug::LateRejectionRewinds) {
            self.next = previous;
            self.progress = Progress::Probe { sent: None };
        }
        if current {
            self.probe(guess.min(previous.previous()).next());
        }
        current
    }

    /// It rejects an append after `previous`, or says that it has no state (0). It cannot, if it had confirmed that much: then its disk
    /// went back. None: it had not, or that was said before it did. Where probes are sent nothing is on its way that is older,
    /// as a rule; should that be wrong, it will confirm the same again.
    pub(crate) fn forget(&mut self, previous: Index) -> Option<Index> {
        let is_answer = previous.next() == self.next || previous == Index(0);
        let is_probed = matches!(self.progress, Progress::Probe { .. });
        let lost = is_answer && is_probed && previous <= self.matched && self.matched > Index(0);
        (lost && !bugs::is_on(Bug::RejectionOfConfirmedIgnored)).then(|| std::mem::take(&mut self.matched))
    }

    /// It has no state. False when it has had one since.
    pub(crate) fn on_stateless(&mut self) -> bool {
        let is_news = self.matched == Index(0) && !matches!(self.progress, Progress::Snapshot(_));
        if is_news && !self.is_stateless {
            self.probe(Index(1));
            self.is_stateless = true;
        } else if matches!(self.progress, Progress::Replicate(_)) && self.retries > 0 {
            // This may be the response to a loss check. A probe shows whether the peer lost its state (`forget`).
            self.probe(self.matched.next());
        }
        is_news
    }

    /// Goes back to one append at a time, from `next`.
    pub(crate) fn probe(&mut self, next: Index) {
        self.next = next.max(self.matched.next());
        self.enter(Progress::Probe { sent: None });
    }

    fn replicate(&mut self, now: Instant) {
        self.next = self.matched.next();
        // A fetch of the entries that are still the next ones must not be ordered twice.
        let fetching = self.fetching.filter(|first| *first == self.next);
        self.enter(Progress::Replicate(Inflight::new(now)));
        self.fetching = fetching;
    }

    /// Changes the way of sending, and forgets what was in flight.
    fn enter(&mut self, progress: Progress) {
        self.progress = progress;
        (self.fetching, self.probed) = (None, None);
        (self.retries, self.check_due) = (0, None);
    }

    /// Looks for lost appends after the peer reported, in response to a heartbeat, that it holds our log up to
    /// `matched`. Our log begins after `base`. A peer that does not respond to heartbeats receives no retries.
    ///
    /// A probe times out after a heartbeat interval, and pipelined appends after the shortest election timeout. A gap
    /// in the middle of the pipeline needs no timeout, because the peer rejects the append that follows it.
    pub(crate) fn recover_lost(&mut self, now: Instant, matched: Index, base: Index, options: &Options) {
        let longest = options.election_timeout_max.saturating_mul(RETRY_TIMEOUTS_MAX);
        let factor = 2_u32.saturating_pow(self.retries);
        let is_late =
            |since: Instant, timeout: Duration| now - since >= timeout.saturating_mul(factor).min(longest);
        match &mut self.progress {
            Progress::Probe { sent: Some(since) } if is_late(*since, options.heartbeat_interval) => {
                *since = now;
                let is_large = self
                    .probed
                    .is_some_and(|(_, bytes)| bytes > REPEATED_PROBE_BYTES_MAX);
                self.retry(is_large, self.next, base);
            }
            Progress::Replicate(inflight) if !inflight.is_empty() => {
                let is_reported = inflight.is_suspect && self.retries == 0;
                if is_reported || is_late(inflight.waiting_since, options.election_timeout_min) {
                    inflight.waiting_since = now;
                    // A peer that restarted has certainly lost what was in flight to its old process.
                    let has_restarted = matched == Index(0) && self.matched > Index(0);
                    self.retry(!has_restarted, self.matched.next(), base);
                }
            }
            // It restarted and does not know any more how far its log is ours: an empty probe tells it.
            Progress::Replicate(_) if matched < self.matched => self.probe(self.matched.next()),
            Progress::Snapshot(Shipment::Failed { since })
                if now - *since >= options.election_timeout_max =>
            {
                self.probe(self.next);
            }
            Progress::Probe { .. } | Progress::Replicate(_) | Progress::Snapshot(_) => {}
        }
    }

    /// Handles a timeout: sends a loss check if `prefers_check` and the log still allows it, else probes from `next`.
    fn retry(&mut self, prefers_check: bool, next: Index, base: Index) {
        let retries = self.retries.saturating_add(1);
        let may_check = prefers_check && !bugs::is_extra_on(ExtraBug::TimeoutResendsEntries);
        self.check_due = self.last_in_flight().filter(|last| may_check && *last >= base);
        if self.check_due.is_none() {
            self.probe(next);
        }
        self.retries = retries;
    }

    /// Records that some appends in flight are probably lost. The peer receives no more entries until it has
    /// acknowledged all of them or rejected a loss check, which follows its next response to a heartbeat.
    pub(crate) fn on_unreachable(&mut self) {
        if let Progress::Replicate(inflight) = &mut self.progress
            && !inflight.is_empty()
        {
            inflight.is_suspect = true;
            self.retries = 0;
        }
    }

    /// Its log reaches beyond our base without the snapshot, or with it: whichever way, it needs none any more.
    pub(crate) fn leave_snapshot(&mut self, base: Index) {
        let has_log = !self.is_stateless && self.next > base;
        if matches!(self.progress, Progress::Snapshot(_)) && has_log {
            self.probe(self.next);
        }
    }

    /// The host is done with this order. When the peer took the snapshot, its log goes on from there.
    pub(crate) fn on_snapshot_sent(&mut self, now: Instant, order: OrderId, taken: Option<Index>) {
        if !self.awaits(order) {
            return;
        }
        match taken {
            Some(index) => {
                self.is_stateless = false;
                // Its own answer is on its way, too; without it, the next sign of life asks.
                self.probe(index.next());
                self.progress = Progress::Probe { sent: Some(now) };
            }
            None => self.progress = Progress::Snapshot(Shipment::Failed { since: now }),
        }
    }

    /// True while this order is wanted.
    pub(crate) fn awaits(&self, order: OrderId) -> bool {
        matches!(self.progress, Progress::Snapshot(Shipment::Ordered(ordered)) if ordered == order)
    }
}
