//! Audits while a group's log is applied: this replica's checksum, what the others found, and the row that says it is barred.
//! [`Audits`] tells other threads what became of them; what follows from it is theirs to do.

use super::{Batch, Local, Rows};
use crate::kv::{Failure, State, answer};
use crate::range_ops::audit::{Answer, Audit, PIECE_BYTES, Step, Verdict, is_audit};
use bytes::Bytes;
use multiraft::{Entry, EntryId, GroupId, NodeId, Payload, ReplicaId, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use store_redb::WorkerState;

/// The row that says that the replica is barred, among those that a group keeps for itself. It is this replica's alone.
const BARRED: &[u8] = &[0x00, 0x02];

/// Why a replica is barred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barred {
    /// The audit that found it, by the index of its first entry.
    pub audit: u64,
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// The checksum of its state.
    pub own: u128,
    /// That of most members.
    pub others: u128,
}

/// How a range's last audit ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Audited {
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// What it found.
    pub verdict: Verdict,
}

/// Something that a replica here found. Told on its worker's thread, also by a replay after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// It has summed up its state: the other members are to know.
    Summed {
        /// The group.
        group: GroupId,
        /// The audit.
        audit: u64,
        /// Its replica here.
        replica: ReplicaId,
        /// Its checksum.
        sum: u128,
    },
    /// An audit has ended.
    Ended {
        /// The group.
        group: GroupId,
        /// The audit.
        audit: u64,
        /// How.
        verdict: Verdict,
    },
}

type Listener = Box<dyn Fn(Finding) + Send>;

/// What the replicas of this node found, for all who want to know.
#[derive(Default)]
pub struct Audits(Mutex<AuditState>);

#[derive(Default)]
struct AuditState {
    listener: Option<Listener>,
    /// Found before anybody listened.
    waiting: Vec<Finding>,
    ended: BTreeMap<GroupId, Audited>,
    barred: BTreeMap<GroupId, Barred>,
}

impl Audits {
    /// Tells all findings so far, and every one from now on. The listener must not block.
    pub fn tell(&self, listener: impl Fn(Finding) + Send + 'static) {
        let mut board = self.lock();
        board.waiting.drain(..).for_each(&listener);
        board.listener = Some(Box::new(listener));
    }

    /// How the last audit of each range here ended, since the start.
    pub fn ended(&self) -> BTreeMap<GroupId, Audited> {
        self.lock().ended.clone()
    }

    /// The replicas here that are barred.
    pub fn barred(&self) -> BTreeMap<GroupId, Barred> {
        self.lock().barred.clone()
    }

    /// What nobody was told.
    #[cfg(test)]
    pub(super) fn take(&self) -> Vec<Finding> {
        std::mem::take(&mut self.lock().waiting)
    }

    fn find(&self, finding: Finding) {
        let mut board = self.lock();
        match &board.listener {
            Some(listener) => listener(finding),
            None => board.waiting.push(finding),
        }
    }

    fn end(&self, group: GroupId, ended: Audited) {
        self.lock().ended.insert(group, ended);
    }

    pub(super) fn bar(&self, group: GroupId, barred: Barred) {
        self.lock().barred.insert(group, barred);
    }

    pub(super) fn forget(&self, group: GroupId) {
        let mut board = self.lock();
        board.ended.remove(&group);
        board.barred.remove(&group);
    }

    fn lock(&self) -> MutexGuard<'_, AuditState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The step of an audit that an entry orders, and its stamp.
pub(super) fn ordered(entry: &Entry) -> Option<(Stamp, &Bytes)> {
    match &entry.payload {
        Payload::Command(stamp, payload) if is_audit(payload) => Some((*stamp, payload)),
        _ => None,
    }
}

/// Why the replica is barred, as its state says.
pub(super) fn load_barred(rows: &Rows<'_>) -> Option<Barred> {
    let row = rows.get(BARRED)?;
    Some(postcard::from_bytes(&row).expect("rows are checked when they are read"))
}

impl Local {
    /// Applies an entry of an audit.
    pub(super) fn audit(
        &mut self,
        here: NodeId,
        state: &mut WorkerState,
        entry: &Entry,
        audits: &Audits,
    ) -> Bytes {
        let (stamp, payload) = ordered(entry).expect("the caller looked");
        if self.frozen.is_some() {
            return Answer::Missed.encode();
        }
        self.pass(stamp, state);
        match Step::decode(payload) {
            Some(Step::Sum { audit, from, bytes }) => {
                let begins = audit == 0;
                if begins && !self.is_condemned() {
                    let begun = Audit::begin(entry.id.index.0, &self.range.encode());
                    self.audit = Some(Box::new(begun));
                }
                let audit = if begins { entry.id.index.0 } else { audit };
                let summed = self.sum_up(here, state, (audit, from.0, bytes), audits);
                summed.unwrap_or(Answer::Missed).encode()
            }
            Some(Step::Found { audit, replica, sum }) => {
                self.hear((audit, ReplicaId(replica), sum), stamp, audits);
                Answer::Noted.encode()
            }
            None => answer::failed(Failure::Undecodable),
        }
    }

    /// It will be barred as soon as its worker hears of it; until then no other audit says so again.
    fn is_condemned(&self) -> bool {
        let verdict = self.audited.map(|(_, audited)| audited.verdict);
        matches!(verdict, Some(Verdict::Differs { .. }))
    }

    /// Adds a piece to this replica's checksum. None: it has not seen all that comes before.
    fn sum_up(
        &mut self,
        here: NodeId,
        state: &WorkerState,
        (id, from, bytes): (u64, &[u8], u32),
        audits: &Audits,
    ) -> Option<Answer> {
        let group = self.range.group;
        let audit = self.audit.as_mut()?;
        let mut piece = audit.piece(id, from, bytes)?;
        let mut next = None;
        state.scan(group, from, None, &mut |key, value| {
            if piece.add(key, value) {
                return std::ops::ControlFlow::Continue(());
            }
            next = Some(Bytes::copy_from_slice(key));
            std::ops::ControlFlow::Break(())
        });
        let bytes = piece.bytes;
        if let Some(next) = &next {
            state.read_ahead(group, next, PIECE_BYTES as usize);
        }
        let whole = audit.advance(next.clone());
        if let (Some(sum), Some(replica)) = (whole, self.range.replica_on(here)) {
            audits.find(Finding::Summed {
                group,
                audit: id,
                replica,
                sum,
            });
        }
        let next = next.map(|next| next.to_vec());
        Some(Answer::Summed {
            audit: id,
            next,
            bytes,
        })
    }

    fn hear(&mut self, (id, member, sum): (u64, ReplicaId, u128), stamp: Stamp, audits: &Audits) {
        let Some(audit) = self.audit.as_mut().filter(|audit| audit.id == id) else {
            return;
        };
        let members: Vec<ReplicaId> = self.range.replicas.keys().copied().collect();
        let Some(verdict) = audit.hear(member, sum, &members) else {
            return;
        };
        let group = self.range.group;
        let at = stamp.0;
        self.audited = Some((id, Audited { at, verdict }));
        audits.end(group, Audited { at, verdict });
        audits.find(Finding::Ended {
            group,
            audit: id,
            verdict,
        });
    }

    /// From now on the state itself says that it is not to be trusted, and why.
    pub(super) fn bar(&mut self, state: &mut WorkerState, applied: EntryId, audits: &Audits) {
        let group = self.range.group;
        let barred = match self.audited {
            Some((
                audit,
                Audited {
                    at,
                    verdict: Verdict::Differs { own, others },
                },
            )) => Barred {
                audit,
                at,
                own,
                others,
            },
            _ => Barred::default(), // somebody else wants it
        };
        let row = postcard::to_allocvec(&barred).expect("plain data always has a byte form");
        Rows { state, group }.put(Bytes::from_static(BARRED), row.into());
        state.mark_applied(group, applied);
        audits.bar(group, barred);
        self.is_barred = true;
    }

    /// An entry that is no command for the rows moves the group's clock all the same.
    pub(super) fn pass(&mut self, stamp: Stamp, state: &mut WorkerState) {
        let group = self.range.group;
        let mut rows = Rows { state, group };
        self.clock = self.clock.max(stamp);
        let mut applier = Batch::begin(group, &mut rows, self.range.span());
        applier.stamp(stamp);
        let next = applier.finish();
        self.publish(next);
    }
}
