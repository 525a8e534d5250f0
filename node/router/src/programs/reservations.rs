//! Renews and releases the reservations of the batches that run on this node.

use crate::service::{Kind, Request, Service, Target, callback_ticket};
use bytes::Bytes;
use flotilla_kv::query::fetch::{Members, Reservation};
use flotilla_kv::{Direction, Query, Slice};
use multiraft::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::time::{Duration, Instant};

/// The interval between two renewals. A leader ends a reservation after a second without one.
const RENEW_AFTER: Duration = Duration::from_millis(200);
/// The timeout for renewing or releasing a reservation, which otherwise expires by itself.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The reservations of all batches of a node, by the ID of their holder.
#[derive(Default)]
pub(super) struct Holders(Mutex<BTreeMap<u64, Holding>>);

struct Holding {
    /// One reserved key of each group.
    groups: BTreeMap<GroupId, Bytes>,
    renewed: Instant,
    /// The time since which the batch waits for a request.
    blocked_since: Option<Instant>,
}

impl Holders {
    /// Ends the reservations of `holder`.
    pub(super) fn release(&self, service: &dyn Service, holder: u64) {
        let holding = self.0.lock().remove(&holder);
        for key in holding.iter().flat_map(|holding| holding.groups.values()) {
            let release = Query::Release {
                key: Slice(key),
                holder,
            };
            send(service, key, &release);
        }
    }

    /// Renews the reservations that are due.
    ///
    /// It leaves out a batch that has been blocked for a while. Such a batch may wait for a lock whose
    /// transaction is stuck, or that waits for one of the batch's own reservations.
    pub(super) fn renew(&self, service: &dyn Service, now: Instant) {
        let mut due = Vec::new();
        for (holder, holding) in self.0.lock().iter_mut() {
            let is_stuck = holding.blocked_since.is_some_and(|since| since + TIMEOUT <= now);
            if holding.renewed + RENEW_AFTER <= now && !is_stuck {
                holding.renewed = now;
                due.extend(holding.groups.values().map(|key| (*holder, key.clone())));
            }
        }
        for (holder, key) in due {
            // Any read of members renews its holder's reservations, and this one reads none.
            let nothing = Members {
                key: Slice(&key),
                version: 0,
                start: Slice(&[]),
                end: Slice(&[]),
                direction: Direction::Forward,
                count: 0,
                holder: Some(holder),
            };
            send(service, &key, &Query::Members(nothing));
        }
    }
}

fn send(service: &dyn Service, key: &Bytes, query: &Query<'_>) {
    let request = Request::new(Target::Key(key.clone()), Kind::Read, query.encode(), TIMEOUT);
    service.submit(request, callback_ticket(drop));
}

/// The reservations of one batch. Dropping them releases them.
pub(super) struct Reservations<'s> {
    service: &'s dyn Service,
    holders: &'s Holders,
    pub(super) holder: u64,
}

impl<'s> Reservations<'s> {
    pub(super) fn new(service: &'s dyn Service, holders: &'s Holders) -> Self {
        Reservations {
            service,
            holders,
            holder: Reservation::new_holder(rand::random::<u64>()),
        }
    }

    /// Returns `true` if the batch has not asked for any reservation yet.
    pub(super) fn is_empty(&self) -> bool {
        !self.holders.0.lock().contains_key(&self.holder)
    }

    /// Notes that the batch reserves `key`, and maybe other keys of its `group`.
    pub(super) fn add(&self, group: GroupId, key: Bytes) {
        let mut holders = self.holders.0.lock();
        let holding = holders.entry(self.holder).or_insert_with(|| Holding {
            groups: BTreeMap::new(),
            renewed: Instant::now(),
            blocked_since: None,
        });
        holding.groups.insert(group, key);
    }

    pub(super) fn release(&self) {
        self.holders.release(self.service, self.holder);
    }

    /// Keeps the reservations while the batch waits without a thread. Returns the holder for [`Holders::release`].
    pub(super) fn keep(self) -> u64 {
        self.set_blocked_since(Some(Instant::now()));
        ManuallyDrop::new(self).holder
    }

    /// Notes the time `since` which the batch waits for a request, or that it no longer does.
    pub(super) fn set_blocked_since(&self, since: Option<Instant>) {
        if let Some(holding) = self.holders.0.lock().get_mut(&self.holder) {
            holding.blocked_since = since;
        }
    }
}

impl Drop for Reservations<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
