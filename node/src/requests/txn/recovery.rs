//! Finishes the transactions that their coordinators have left.
//!
//! A range's leader watches its intents and commit records. If one stays for `RECOVER_AFTER`, the leader asks
//! the coordinator's node about it. Unless that node still runs the attempt, the leader proposes `Abort` to the
//! home. It then either resolves all branches from the commit record, or releases its own.
//!
//! Every step can be repeated, and can race with the coordinator or with the recovery of another range. A wrong
//! suspicion only makes the coordinator retry.

use super::task::spawn;
use super::{lock, reply_of};
use crate::kv::Slice;
use crate::kv::txn::locks::Intent;
use crate::kv::txn::protocol::{Attempt, Message, Reply, Resolve};
use crate::requests::limits::{FINISH_TIMEOUT, INQUIRY_TIMEOUT, RECOVER_AFTER};
use crate::requests::{Done, Shared, wire};
use bytes::Bytes;
use multiraft::{GroupId, NodeId, Outcome};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The unfinished attempts in the local replicas.
pub(super) type Tracked = BTreeMap<(GroupId, Attempt), Unfinished>;

/// The state that one attempt has in one range.
#[derive(Clone)]
pub(super) struct Unfinished {
    home: Bytes,
    /// The attempt's intents. There are several only if its coordinator did not know of a merge.
    intents: Vec<Arc<Intent>>,
    has_record: bool,
    /// The time at which this process first saw the attempt in the range.
    since: Instant,
    /// The time of the next recovery, or `None` while one is running.
    due: Option<Instant>,
}

/// A transaction that has an intent or its commit record in a range that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The range's group.
    pub group: GroupId,
    /// The attempt, which names the coordinator's node.
    pub attempt: Attempt,
    /// Whether the range has the commit record. An intent may belong to a committed transaction too.
    pub is_committed: bool,
    /// The first key of the transaction's home.
    pub home: Bytes,
    /// The number of keys that the transaction has locked in this range.
    pub keys: usize,
    /// The least locked key, or the first key of the home if none is locked.
    pub first_key: Bytes,
    /// The time since this process first saw the transaction in the range.
    pub age: Duration,
    /// The number of requests that wait for the locked keys.
    pub waiters: usize,
}

impl Shared {
    /// Starts the recovery of each attempt that has stayed too long, and updates the metrics of intents.
    pub(super) fn recover_overdue(&self, now: Instant) {
        let mut tracked = lock(&self.transactions.tracked);
        *tracked = self.track(&tracked, now);
        let (mut count, mut oldest, mut overdue) = (0, now, Vec::new());
        for (&(group, attempt), unfinished) in tracked
            .iter_mut()
            .filter(|((group, _), _)| self.view.leads(*group).is_some())
        {
            (count, oldest) = (count + 1, oldest.min(unfinished.since));
            if unfinished.due.take_if(|due| *due <= now).is_some() {
                overdue.push((group, attempt, unfinished.clone()));
            }
        }
        drop(tracked);
        self.metrics.transactions.intents.set(count);
        self.metrics
            .transactions
            .oldest_intent_seconds
            .set((now - oldest).as_secs_f64());
        for (group, attempt, unfinished) in overdue {
            let shared = self.arc();
            spawn(async move {
                if !shared.is_coordinated(group, attempt).await {
                    shared.recover(attempt, &unfinished).await;
                }
                if let Some(unfinished) = lock(&shared.transactions.tracked).get_mut(&(group, attempt)) {
                    unfinished.due = Some((shared.now)() + RECOVER_AFTER);
                }
            });
        }
    }

    /// Returns the attempts that are on the board now. Those in `before` keep their times.
    fn track(&self, before: &Tracked, now: Instant) -> Tracked {
        let mut tracked = Tracked::new();
        self.view.locks().visit(|group, locks| {
            let intents = locks
                .intents()
                .map(|intent| (intent.attempt, &intent.home, Some(intent)));
            let records = locks.records().map(|(attempt, home)| (attempt, home, None));
            for (attempt, home, intent) in intents.chain(records) {
                let known = before.get(&(group, attempt));
                let (since, due) =
                    known.map_or((now, Some(now + RECOVER_AFTER)), |known| (known.since, known.due));
                let unfinished = tracked.entry((group, attempt)).or_insert_with(|| Unfinished {
                    home: home.clone(),
                    intents: Vec::new(),
                    has_record: false,
                    since,
                    due,
                });
                unfinished.has_record |= intent.is_none();
                unfinished.intents.extend(intent.cloned());
            }
        });
        tracked
    }

    /// Returns `true` if the coordinator's node confirms that it still runs `attempt`.
    async fn is_coordinated(&self, group: GroupId, attempt: Attempt) -> bool {
        let node = NodeId(attempt.node);
        if node == self.node {
            return self.transactions.is_running(attempt);
        }
        let Some(path) = self.path_to(node, group) else {
            return false;
        };
        let (ticket, response) = self.alarm(INQUIRY_TIMEOUT);
        let done: Done =
            Box::new(move |reply| ticket.answer(reply.map_or(Outcome::Unknown, Outcome::Answered)));
        self.call_over(path, group, wire::encode_inquiry(attempt), done);
        response.outcome().await == Outcome::Answered(wire::encode_running(true))
    }

    async fn recover(&self, attempt: Attempt, unfinished: &Unfinished) {
        let abort = Message::Abort {
            attempt,
            home: Slice(&unfinished.home),
        };
        let outcome = self.send_message(&abort, FINISH_TIMEOUT).outcome().await;
        match reply_of(&outcome) {
            // An intent that the record does not name stays until the record is deleted, and is then released.
            Some(Reply::Committed(record)) => {
                if let Some(Message::Commit(commit)) = Message::decode(record.0) {
                    self.metrics.transactions.recovered_commits.inc();
                    self.finish(&commit).await;
                }
            }
            Some(Reply::Aborted) => {
                self.metrics.transactions.recovered_aborts.inc();
                for intent in &unfinished.intents {
                    let release = Resolve {
                        attempt,
                        key: Slice(&intent.keys[0]),
                        number: Some(intent.number),
                        changes: Vec::new(),
                    };
                    self.send_message(&Message::Resolve(release), FINISH_TIMEOUT)
                        .outcome()
                        .await;
                }
            }
            _ => {}
        }
    }

    /// Returns the unfinished transactions in the ranges that this node leads.
    pub(in crate::requests) fn open_transactions(&self) -> Vec<OpenTransaction> {
        let now = (self.now)();
        let tracked = self.track(&lock(&self.transactions.tracked), now);
        let led = tracked
            .into_iter()
            .filter(|((group, _), _)| self.view.leads(*group).is_some());
        let describe = |((group, attempt), unfinished): ((GroupId, Attempt), Unfinished)| {
            let keys: Vec<Bytes> = unfinished
                .intents
                .iter()
                .flat_map(|intent| intent.keys.clone())
                .collect();
            OpenTransaction {
                group,
                attempt,
                is_committed: unfinished.has_record,
                keys: keys.len(),
                first_key: keys.iter().min().unwrap_or(&unfinished.home).clone(),
                home: unfinished.home,
                age: now.saturating_duration_since(unfinished.since),
                waiters: self.waiters_for(group, &keys),
            }
        };
        led.map(describe).collect()
    }
}
