//! Counts the memory and the requests in flight of each user's native connections.
//!
//! The counts belong to the user, so more connections do not give a user more of the node.
//!
//! While the node is shared (`Sharing`), a request for keys needs a part of its user's *share* before it is
//! submitted. The queues behind the gateway are served in order, so a small share keeps them short for the other
//! users. Further requests wait in the gateway. Pausing their streams instead would cost a receive window each,
//! and would still admit one request of any size on each stream.

use crate::memory::{Charge, ClientMemory, OwnerUsage};
use crate::meters::{Meters, UserMeter};
use flotilla_client::internal::protocol::{Reason, Rejection};
use flotilla_router::sharing::UserLoad;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use transport_quic::internal::limits::{CALLS_BYTES_MAX, CALLS_MAX};

/// The weight of a user's requests in flight from which that user's streams pause. The tightest limits that
/// users share are those of the calls to another node, and half of them remains for the other users.
const WEIGHT_MAX: usize = CALLS_BYTES_MAX / 2;

/// The least weight of a request, with which `WEIGHT_MAX` also limits their number. A longer request weighs
/// its size in bytes.
const WEIGHT_MIN: usize = CALLS_BYTES_MAX / CALLS_MAX;

/// The number of a user's requests that the service works on while the node is shared. A core needs about a
/// millisecond for 64 writes, which is the time for which they can delay another user.
pub(super) static SHARE_REQUESTS: LazyLock<usize> =
    LazyLock::new(|| 64 * available_parallelism().map_or(1, NonZero::get));

/// The bytes for which a request takes the place of one more in its user's share.
const SHARED_REQUEST_BYTES: usize = 16 << 10;

/// Returns the number of permits of its user's share that a request of `bytes` takes.
fn permits_for(bytes: usize) -> u32 {
    bytes.div_ceil(SHARED_REQUEST_BYTES).clamp(1, *SHARE_REQUESTS) as u32
}

/// The usage of all users that have native connections.
pub(super) struct UsageTable {
    pub(super) memory: Arc<ClientMemory>,
    meters: Arc<Meters>,
    users: Mutex<HashMap<String, Arc<UserUsage>>>,
}

struct UserUsage {
    activity: Arc<UserLoad>,
    meter: UserMeter,
    /// One permit for each of `SHARE_REQUESTS`.
    share: Arc<Semaphore>,
    bytes: OwnerUsage,
    /// The total weight of the requests that the service has not answered yet.
    weight: AtomicUsize,
    /// The bytes that are charged for the receive windows of paused streams.
    paused_bytes: AtomicUsize,
}

impl UserUsage {
    fn new(activity: Arc<UserLoad>, meter: UserMeter) -> UserUsage {
        UserUsage {
            activity,
            meter,
            share: Arc::new(Semaphore::new(*SHARE_REQUESTS)),
            bytes: OwnerUsage::default(),
            weight: AtomicUsize::new(0),
            paused_bytes: AtomicUsize::new(0),
        }
    }
}

/// The charge for the receive window of a paused stream.
pub(super) struct PauseCharge {
    charge: Charge,
    user: Arc<UserUsage>,
}

impl Drop for PauseCharge {
    fn drop(&mut self) {
        self.user
            .paused_bytes
            .fetch_sub(self.charge.bytes(), Ordering::Relaxed);
    }
}

/// The usage of one connection and of its user.
pub(super) struct ConnectionUsage {
    pub(super) memory: Arc<ClientMemory>,
    bytes: OwnerUsage,
    user: Arc<UserUsage>,
}

/// A guard that counts a request as in flight until it is dropped. It suits tasks and callbacks, which can be
/// dropped without an answer.
pub(super) struct InFlightGuard {
    user: Arc<UserUsage>,
    weight: usize,
}

impl InFlightGuard {
    /// Starts to count a request of `bytes`.
    pub(super) fn new(usage: &ConnectionUsage, bytes: usize) -> InFlightGuard {
        let weight = bytes.max(WEIGHT_MIN);
        usage.user.weight.fetch_add(weight, Ordering::Relaxed);
        InFlightGuard {
            user: usage.user.clone(),
            weight,
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.user.weight.fetch_sub(self.weight, Ordering::Relaxed);
    }
}

impl UsageTable {
    pub(super) fn new(memory: Arc<ClientMemory>, meters: Arc<Meters>) -> UsageTable {
        UsageTable {
            memory,
            meters,
            users: Mutex::default(),
        }
    }

    /// Returns the usage of a new connection of the user `name`, and removes the users without connections.
    pub(super) fn open(&self, name: &str) -> Arc<ConnectionUsage> {
        let mut users = self.users.lock();
        users.retain(|_, user| Arc::strong_count(user) > 1);
        let user = users.entry(name.to_owned()).or_insert_with(|| {
            Arc::new(UserUsage::new(
                self.memory.sharing.user_named(name),
                self.meters.user(name),
            ))
        });
        Arc::new(ConnectionUsage {
            memory: self.memory.clone(),
            bytes: OwnerUsage::default(),
            user: user.clone(),
        })
    }
}

impl ConnectionUsage {
    /// Charges for `bytes`. Returns `None` if the budget has no room for this connection.
    pub(super) fn charge(&self, bytes: usize) -> Option<Charge> {
        Charge::admit_for_connection(&self.memory, &self.user.bytes, &self.bytes, bytes)
    }

    /// Charges for a paused stream's window of `bytes`. Returns `None` if the budget has no room, or if the
    /// user's pauses would exceed an eighth of it. A window counts in full however little it holds, so the
    /// pauses of one user could otherwise make memory tight for all users.
    pub(super) fn charge_pause(&self, bytes: usize) -> Option<PauseCharge> {
        let before = self.user.paused_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes <= self.memory.limit() / 8
            && let Some(charge) = self.charge(bytes)
        {
            let user = self.user.clone();
            return Some(PauseCharge { charge, user });
        }
        self.user.paused_bytes.fetch_sub(bytes, Ordering::Relaxed);
        None
    }

    /// Returns the meter of the connection's user.
    pub(super) fn meter(&self) -> &UserMeter {
        &self.user.meter
    }

    /// Records that the user accesses keys.
    pub(super) fn note_active(&self) {
        self.user.activity.note_active();
    }

    /// Takes a part of the user's share for a request of `bytes`. Returns `None` if the request must wait.
    pub(super) fn try_take_share(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let share = self.user.share.clone();
        share.try_acquire_many_owned(permits_for(bytes)).ok()
    }

    /// Waits behind the user's other waiting requests, and takes a part of its share for a request of `bytes`.
    /// Returns `None` if the node is not shared, and a rejection shortly before the request's `timeout`.
    pub(super) async fn take_share(
        &self,
        bytes: usize,
        timeout: Duration,
    ) -> Result<Option<OwnedSemaphorePermit>, Rejection> {
        if !self.memory.sharing.is_shared() {
            return Ok(None);
        }
        let permit = self.user.share.clone().acquire_many_owned(permits_for(bytes));
        // Leave a part of the timeout for the request to run.
        match tokio::time::timeout(timeout * 3 / 4, permit).await {
            Ok(permit) => Ok(Some(permit.expect("the semaphore is never closed"))),
            Err(_) => Err(Rejection::Refused(Reason::Overloaded)),
        }
    }

    /// Returns `true` if the user has so many requests in flight that its streams must pause.
    pub(super) fn is_busy(&self) -> bool {
        self.user.weight.load(Ordering::Relaxed) >= WEIGHT_MAX
    }
}
