//! Answers a read of one key on the thread that has received it, if this node holds the lease of its range.
//!
//! Redis clients, native clients and other nodes all reach [`Shared::read_leased`]. Such a read needs no entry in
//! the table of open requests, no timer and no worker. `apply/leases.rs` explains why it is linearizable.
//!
//! **Cuts.** The hold is checked after the row was read. A hold that begins later also captures the range later, so
//! the cut includes what the reader has seen. During a hold, the read goes to the worker, whose answer is held.
//!
//! **Renewals.** A resting group sends no heartbeats, so its lease would expire under a steady load of reads. One
//! read near the end of each lease is therefore repeated in the background as a confirmed read, whose round of
//! heartbeats extends the lease. A group without reads stays at rest.

use super::open::Place;
use super::timing::RequestPath;
use super::wire::Item;
use super::{Requests, Shared};
use crate::apply::{LeasedRead, Leases};
use crate::seams::{self, Check};
use bytes::Bytes;
use flotilla_kv::{Query, Slice, point_read};
use flotilla_service::{Kind, Request, Source, Target, discarding_ticket};
use flotilla_telemetry::metrics::{Api, Code, Op};
use multiraft::{Event, GroupId, Instant, Outcome, ReadPolicy};
use std::sync::Arc;

/// The leases of this node's workers, and the clock by which they expire.
pub(super) struct LeaseSource {
    leases: Arc<Leases>,
    clock: Box<dyn Fn() -> Instant + Send + Sync>,
}

impl Requests {
    /// Enables reads under the `leases` that the workers publish. `clock` must return the time of those workers.
    /// Only the first call has an effect.
    pub fn use_leases(&self, leases: Arc<Leases>, clock: impl Fn() -> Instant + Send + Sync + 'static) {
        let clock = Box::new(clock);
        self.shared.leases.get_or_init(|| LeaseSource { leases, clock });
    }
}

impl Shared {
    /// Returns the answer to a request of this node, if a leased read can give it.
    pub(super) fn try_submitted(&self, api: Api, source: &Source, request: &Request) -> Option<Bytes> {
        let key = point_key(request.kind, &request.payload)?;
        let group = match &request.target {
            Target::Key(key) | Target::Keys(key) => self.view.routes().group_of(key),
            Target::Group(group) => *group,
        };
        self.read_leased(api, source, group, key)
    }

    /// Returns the answer to a request of another node, if a leased read can give it.
    pub(super) fn try_forwarded(&self, item: &Item) -> Option<Bytes> {
        let key = point_key(item.kind, &item.payload)?;
        let (command, client) = ("read", None);
        self.read_leased(Api::Peer, &Source { command, client }, item.group, key)
    }

    /// Returns the answer to a `Query::Get` of `key` in `group`, or `None` if the request must go to a worker.
    pub(super) fn read_leased(&self, api: Api, source: &Source, group: GroupId, key: &[u8]) -> Option<Bytes> {
        let LeaseSource { leases, clock } = self.leases.get()?;
        let read = leases.read(group, key, clock)?;
        if read.must_renew {
            self.renew_lease(group, key);
        }
        if self.hold.is_active() && !seams::skips(Check::Hold) {
            return None;
        }
        match self.slow.is_slow(read.took) {
            true => self.note_slow_read(api, source, group, key, &read),
            false => self.metrics.requests.finished(api, Op::Read, Code::Ok, read.took),
        }
        Some(read.answer)
    }

    fn renew_lease(&self, group: GroupId, key: &[u8]) {
        let read = Event::Read {
            group,
            query: Query::Get { key: Slice(key) }.encode(),
            policy: ReadPolicy::Confirmed,
            ticket: discarding_ticket(),
        };
        (self.push)(group, read);
    }

    /// Records a read in the metrics and in the slow log.
    fn note_slow_read(&self, api: Api, source: &Source, group: GroupId, key: &[u8], read: &LeasedRead) {
        let now = (self.now)();
        let began = now.checked_sub(read.took).unwrap_or(now);
        let way = RequestPath {
            api,
            source,
            kind: Kind::Read,
            payload: &Query::Get { key: Slice(key) }.encode(),
            group,
            submitted: began,
            dispatched: began,
            place: Place::Here,
            lock_wait: None,
        };
        self.note_end(&way, &Outcome::Answered(read.answer.clone()));
    }
}

/// Returns the key of a request if it is a `Query::Get`.
fn point_key(kind: Kind, payload: &[u8]) -> Option<&[u8]> {
    match kind {
        Kind::Read => point_read::key_of(payload),
        Kind::Write => None,
    }
}
