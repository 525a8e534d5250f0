//! Answers a read of one key on the thread that has received it, if this node holds the lease of its range.
//!
//! Redis clients, native clients and other nodes all reach [`Shared::read_leased`], and scripts
//! reach [`Shared::read_head`]. Such a read needs no entry in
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
use crate::apply::{LeasedRead, Leases, RangeTime};
use crate::seams::{self, Check};
use bytes::Bytes;
use flotilla_kv::{Query, Slice, point_read, read_batch};
use flotilla_service::{Kind, LeasedHead, Request, Source, Target, discarding_ticket};
use flotilla_telemetry::metrics::{Api, Code, Op};
use multiraft::{Event, GroupId, Instant, Outcome, ReadPolicy};
use std::sync::Arc;
use std::time::Duration;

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
        if request.kind == Kind::Write {
            return None;
        }
        let group = match &request.target {
            Target::Key(key) | Target::Keys(key) => self.view.routes().group_of(key),
            Target::Group(group) | Target::Batch { group, .. } => *group,
        };
        self.try_encoded(api, source, group, &request.payload)
    }

    /// Returns the answer to a request of another node, if a leased read can give it.
    pub(super) fn try_forwarded(&self, item: &Item) -> Option<Bytes> {
        let command = "read";
        let client = None;
        match item.kind {
            Kind::Read => self.try_encoded(Api::Peer, &Source { command, client }, item.group, &item.payload),
            Kind::Write => None,
        }
    }

    /// Returns the answer to a `Query::Get`, or to a batch of them. If the worker must answer one query of a batch, it
    /// gets all of them, so that no answer is older than one that was delivered before it.
    fn try_encoded(&self, api: Api, source: &Source, group: GroupId, read: &[u8]) -> Option<Bytes> {
        let Some(queries) = read_batch::decode(read) else {
            return self.read_leased(api, source, group, point_read::key_of(read)?);
        };
        let mut took = Duration::ZERO;
        let mut count = 0;
        let answer = read_batch::answer(&queries, |query| {
            let read = self.read_key(group, point_read::key_of(query)?)?;
            took += read.took;
            count += 1;
            Some(read.answer)
        })?;
        let commands = if api == Api::Peer { 1 } else { count };
        self.note_reads((api, source), group, (commands, took), || {
            Bytes::copy_from_slice(read)
        });
        Some(answer)
    }

    /// Returns the answer to a `Query::Get` of `key` in `group`, or `None` if the request must go to a worker.
    pub(super) fn read_leased(&self, api: Api, source: &Source, group: GroupId, key: &[u8]) -> Option<Bytes> {
        let read = self.read_key(group, key)?;
        self.note_reads((api, source), group, (1, read.took), || {
            Query::Get { key: Slice(key) }.encode()
        });
        Some(read.answer)
    }

    /// Returns the row of `key` for a program that does not reserve it. The read is no request, so no metric counts it.
    pub(super) fn read_head(&self, group: GroupId, key: &[u8]) -> Option<LeasedHead> {
        // An `Install` passes reservations, so such programs could otherwise keep the key's holder from ever finishing.
        if self.is_key_reserved(group, key) {
            return None;
        }
        let read = self.read_row(group, key, |row, time| {
            let time = time()?;
            let is_current = row.as_ref().is_none_or(|row| point_read::is_current(row, time));
            is_current.then_some(LeasedHead { row, time })
        })?;
        Some(read.answer)
    }

    /// Returns the time of `group`, which holds `key`, unless a request waits in its queue.
    pub(super) fn uncontended_time(&self, group: GroupId, key: &[u8]) -> Option<u64> {
        if self.has_waiters(group) {
            return None;
        }
        Some(self.read_row(group, key, |_, time| time())?.answer)
    }

    fn read_key(&self, group: GroupId, key: &[u8]) -> Option<LeasedRead<Bytes>> {
        self.read_row(group, key, |row, time| point_read::answer(row, time))
    }

    fn read_row<T>(
        &self,
        group: GroupId,
        key: &[u8],
        answer: impl FnOnce(Option<Bytes>, RangeTime<'_>) -> Option<T>,
    ) -> Option<LeasedRead<T>> {
        let LeaseSource { leases, clock } = self.leases.get()?;
        let read = leases.read(group, key, clock, answer)?;
        if read.must_renew {
            self.renew_lease(group, key);
        }
        (!self.hold.is_active() || seams::skips(Check::Hold)).then_some(read)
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

    /// Records the reads of one request in the metrics and in the slow log. `payload` returns the encoded request.
    fn note_reads(
        &self,
        (api, source): (Api, &Source),
        group: GroupId,
        (commands, took): (u64, Duration),
        payload: impl FnOnce() -> Bytes,
    ) {
        if !self.slow.is_slow(took) {
            return self
                .metrics
                .requests
                .finished_many(commands, api, Op::Read, Code::Ok, took);
        }
        let now = (self.now)();
        let began = now.checked_sub(took).unwrap_or(now);
        let way = RequestPath {
            api,
            commands,
            source,
            kind: Kind::Read,
            payload: &payload(),
            group,
            submitted: began,
            dispatched: began,
            place: Place::Here,
            lock_wait: None,
        };
        self.note_end(&way, &Outcome::Answered(Bytes::new()));
    }
}
