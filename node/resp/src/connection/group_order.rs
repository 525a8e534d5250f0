//! Orders the requests of one connection to one Raft group, and joins waiting requests into a single one.
//!
//! A request that must not overtake an earlier one waits for that request's answer. On its own, this rule
//! would make a pipeline of writes to one key take one round trip per write. The waiting requests are
//! therefore joined. Once all requests in flight are answered, the waiting ones are sent as the steps of one
//! `flotilla_kv::Command::Exec`. The steps are executed in order, and each gets its own answer. Writes that are not sent
//! yet are recalled and joined with them, so a short pipeline takes one round trip.
//!
//! A joined request that is too much work for one log entry has no effect. Its members are then joined in halves
//! (see `JoinLimit`).
//!
//! A read of several ranges may be repeated as a transaction after this group has answered its part. That
//! part therefore stays outstanding until its whole command is complete. Later writes wait for it. Later
//! reads are sent, but their answers are *parked*, and are discarded if the command is repeated.

use crate::fanout::part::{Estimate, Keys, Part};
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, JOINED_ANSWER_BYTES_MAX, JOINED_BYTES_MAX, JOINED_MAX,
};
use bytes::Bytes;
use flotilla_kv::answer::{failure_in, is_failed, is_locked, is_wrong_range, parts};
use flotilla_kv::cost::COST_MAX;
use flotilla_kv::{Command, Failure};
use flotilla_service::{Kind, Request, Service, Target};
use multiraft::{GroupId, Outcome, Refusal};
use std::collections::VecDeque;

/// The number of outstanding reads of a group above which they count as overlapping, because comparing their keys takes
/// quadratic time.
const COMPARED_READS_MAX: usize = 64;

/// The properties of an outstanding request that determine which other requests must wait for it.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) group: GroupId,
    pub(crate) kind: Kind,
    pub(crate) keys: Keys,
    /// The size of the request's payload, in bytes.
    pub(crate) bytes: usize,
    /// The maximum size of the answer, in bytes.
    pub(crate) answer_bytes: usize,
    /// The share of `JOINED_BYTES_MAX` that the request takes because of its size, its growth or its cost, whichever is
    /// largest. It is `usize::MAX` if that is not known.
    pub(crate) weight: usize,
    /// The estimated cost of the request (`flotilla_kv::cost`), or 0 if it has no estimate.
    pub(crate) cost: u64,
}

impl Claim {
    pub(crate) fn of(part: &Part) -> Claim {
        Claim {
            group: part.group,
            kind: if part.keys == Keys::Flushed {
                Kind::Write
            } else {
                part.kind
            },
            keys: part.keys,
            bytes: part.payload.len(),
            answer_bytes: part.answer_bytes,
            cost: part.estimate.map_or(0, |estimate| estimate.cost),
            weight: part.estimate.map_or(usize::MAX, |Estimate { growth, cost }| {
                let work = growth.max(cost * JOINED_BYTES_MAX as u64 / COST_MAX);
                part.payload
                    .len()
                    .max(usize::try_from(work).unwrap_or(usize::MAX))
            }),
        }
    }
}

/// A request that may have to wait for earlier requests to the same group.
pub(crate) struct QueuedRequest {
    pub(crate) number: u64,
    pub(crate) claim: Claim,
    pub(crate) request: Request,
    /// Whether the request may be combined with others into one `Command::Exec`. For that, it must be the
    /// only request of its Redis command.
    pub(crate) joins: bool,
}

/// Returns the encoded command that runs the requests of `members` in order.
pub(crate) fn joined_command(service: &dyn Service, members: &[QueuedRequest]) -> Bytes {
    let command = Command::Exec {
        watched: Vec::new(),
        steps: members.iter().map(|member| member.request.step()).collect(),
        bytes_max: JOINED_ANSWER_BYTES_MAX as u64,
        is_pipeline: true,
    };
    command.encode_for(|level| service.allows(level))
}

/// The waiting requests that have become ready to send, and the way to send them.
pub(crate) enum ReadyRequests {
    /// Requests to send individually.
    Single(Vec<QueuedRequest>),
    /// Requests to send together, as the steps of one `Command::Exec`.
    Joined(Vec<QueuedRequest>),
}

/// The fate of an answer to a read.
pub(crate) enum Arrival {
    /// The answer may be passed to the client.
    Usable(Outcome),
    /// The answer is kept until `GroupOrder::unpark` returns it.
    Parked,
    /// The answer is dropped, and `GroupOrder::again` will return its request.
    Discarded,
}

/// An outstanding read, whose answer is missing or not final.
struct Read {
    number: u64,
    keys: Keys,
    request: Request,
    answer_bytes: usize,
    progress: Progress,
}

/// The reason why a read is outstanding.
#[derive(PartialEq, Eq)]
enum Progress {
    /// The read has not been answered.
    InFlight,
    /// The read was answered before an earlier read of the same key. The earlier read could return a newer
    /// value, so this read is repeated after it.
    Early,
    /// The read has been answered, but its command waits for other ranges, and may read the keys again.
    Provisional,
    /// The read has been answered, but an earlier read of the same key is provisional or parked.
    Parked(Outcome),
}

impl Read {
    fn overlaps(&self, keys: Keys) -> bool {
        self.keys == keys || self.keys == Keys::Several || keys == Keys::Several
    }
}

/// The outstanding and the waiting requests of one connection to one group.
#[derive(Default)]
pub(crate) struct GroupOrder {
    /// The outstanding reads, in the order of their commands.
    reads: VecDeque<Read>,
    /// The number of entries in `reads` that were answered before an earlier read of the same key, and must
    /// be repeated.
    early: usize,
    /// The number of entries in `reads` whose answers are parked.
    parked: usize,
    /// The key hashes of the outstanding single-key writes.
    writes: Vec<u64>,
    /// Whether a write to several keys is outstanding.
    several: bool,
    waiting: VecDeque<QueuedRequest>,
}

impl GroupOrder {
    fn admits(&self, claim: &Claim) -> bool {
        match (claim.kind, claim.keys) {
            (Kind::Read, _) => self.writes.is_empty() && !self.several,
            (Kind::Write, Keys::One(key)) => {
                self.reads.is_empty() && !self.several && !self.writes.contains(&key)
            }
            (Kind::Write, Keys::Several | Keys::Flushed | Keys::Spanning) => self.is_idle(),
        }
    }

    /// Returns the request of the outstanding read `number`.
    pub(crate) fn request_of(&self, number: u64) -> Request {
        let read = self.reads.iter().find(|read| read.number == number);
        read.expect("the read is outstanding").request.clone()
    }

    /// Returns `true` if no request is outstanding.
    pub(crate) fn is_idle(&self) -> bool {
        self.reads.is_empty() && self.writes.is_empty() && !self.several
    }

    fn enter(&mut self, next: &QueuedRequest) {
        match (next.claim.kind, next.claim.keys) {
            (Kind::Read, keys) => self.reads.push_back(Read {
                number: next.number,
                keys,
                request: next.request.clone(),
                answer_bytes: next.claim.answer_bytes,
                progress: Progress::InFlight,
            }),
            (Kind::Write, Keys::One(key)) => self.writes.push(key),
            (Kind::Write, Keys::Several | Keys::Flushed | Keys::Spanning) => self.several = true,
        }
    }

    /// Removes an answered request from the outstanding ones.
    pub(crate) fn leave(&mut self, number: u64, claim: &Claim) {
        match (claim.kind, claim.keys) {
            (Kind::Read, _) => {
                let at = self.position(number).expect("the read is outstanding");
                self.reads.remove(at);
            }
            (Kind::Write, Keys::One(key)) => {
                let at = self.writes.iter().position(|other| *other == key);
                self.writes.swap_remove(at.expect("the write is outstanding"));
            }
            (Kind::Write, Keys::Several | Keys::Flushed | Keys::Spanning) => self.several = false,
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.reads.iter().position(|read| read.number == number)
    }

    /// Returns the progress of the outstanding reads before `reads[at]` that may involve the same key.
    fn ahead(&self, at: usize) -> impl Iterator<Item = &Progress> {
        let earlier = self.reads.range(..at);
        let overlapping = earlier.filter(move |read| read.overlaps(self.reads[at].keys));
        overlapping.map(|read| &read.progress)
    }

    /// Returns `true` if an outstanding read besides `members` may involve one of their keys. The `members` must be
    /// outstanding reads.
    pub(crate) fn overlaps_other_read(&self, members: &[QueuedRequest]) -> bool {
        let is_other = |read: &Read| members.iter().all(|member| member.number != read.number);
        let overlaps = |read: &Read| members.iter().any(|member| read.overlaps(member.claim.keys));
        self.reads.len() > members.len()
            && (self.reads.len() > COMPARED_READS_MAX
                || self.reads.iter().any(|read| is_other(read) && overlaps(read)))
    }

    /// Returns the `outcome` that has arrived for read `number` if it may be passed to the client.
    ///
    /// The answer is unusable while an earlier read of the same key has no answer, for example because that
    /// read was resent to a new leader. Otherwise the client could see a newer value followed by an older
    /// one. In that case, the read is marked to be repeated. The answer is parked if it is not yet known
    /// whether the earlier read is repeated.
    pub(crate) fn arrive(&mut self, number: u64, outcome: Outcome) -> Arrival {
        let at = self.position(number).expect("the read is outstanding");
        if self.ahead(at).next().is_none() {
            return Arrival::Usable(outcome);
        }
        if self
            .ahead(at)
            .any(|ahead| matches!(ahead, Progress::InFlight | Progress::Early))
        {
            self.reads[at].progress = Progress::Early;
            self.early += 1;
            return Arrival::Discarded;
        }
        self.reads[at].progress = Progress::Parked(outcome);
        self.parked += 1;
        Arrival::Parked
    }

    /// Records that read `number` is answered, but stays outstanding until its command is complete.
    pub(crate) fn linger(&mut self, number: u64) {
        let at = self.position(number).expect("the read is outstanding");
        self.reads[at].progress = Progress::Provisional;
    }

    /// Returns `true` if the answer to some read is parked.
    pub(crate) fn has_parked(&self) -> bool {
        self.parked > 0
    }

    /// Returns the total size of the parked answers, in bytes.
    pub(crate) fn parked_bytes(&self) -> usize {
        if self.parked == 0 {
            return 0;
        }
        let bytes = |read: &Read| match &read.progress {
            Progress::Parked(Outcome::Answered(answer)) => answer.len(),
            _ => 0,
        };
        self.reads.iter().map(bytes).sum()
    }

    /// Removes and returns the first parked answer that no earlier read can invalidate, with the number of
    /// its request.
    pub(crate) fn unpark(&mut self) -> Option<(u64, Outcome)> {
        let is_parked = |at: &usize| matches!(self.reads[*at].progress, Progress::Parked(_));
        let at = (0..self.reads.len())
            .filter(is_parked)
            .find(|at| self.ahead(*at).next().is_none())?;
        let read = &mut self.reads[at];
        let Progress::Parked(outcome) = std::mem::replace(&mut read.progress, Progress::InFlight) else {
            unreachable!("the read is parked");
        };
        self.parked -= 1;
        Some((read.number, outcome))
    }

    /// Marks the parked reads after read `number` to be repeated, because that read's command reads again.
    /// Returns the memory that was reserved for their answers, in bytes.
    pub(crate) fn discard_parked(&mut self, number: u64) -> usize {
        if self.parked == 0 {
            return 0;
        }
        let mut bytes = 0;
        for read in self.reads.iter_mut().skip_while(|read| read.number != number) {
            if matches!(read.progress, Progress::Parked(_)) {
                read.progress = Progress::Early;
                self.parked -= 1;
                self.early += 1;
                bytes += read.answer_bytes;
            }
        }
        bytes
    }

    /// Returns the reads that must be repeated because they were answered before an earlier read of the same
    /// key, and that can be resent now. Each comes with its number.
    pub(crate) fn again(&mut self) -> Vec<(u64, Request)> {
        if self.early == 0 {
            return Vec::new();
        }
        let is_early = |progress: &Progress| *progress == Progress::Early;
        let is_due = |at: &usize| is_early(&self.reads[*at].progress) && self.ahead(*at).all(is_early);
        let due: Vec<usize> = (0..self.reads.len()).filter(is_due).collect();
        self.early -= due.len();
        let ask = |at| {
            let read: &mut Read = &mut self.reads[at];
            read.progress = Progress::InFlight;
            (read.number, read.request.clone())
        };
        due.into_iter().map(ask).collect()
    }

    /// Replaces the outstanding read `number` with the follow-up `request` of the same command, which keeps
    /// the read's position in the order.
    pub(crate) fn replace(&mut self, number: u64, request: &Request, answer_bytes: usize) {
        if let Some(at) = self.position(number) {
            self.reads[at].request = request.clone();
            self.reads[at].answer_bytes = answer_bytes;
        }
    }

    /// Adds a request. Returns the request if it can be sent immediately, and queues it otherwise.
    pub(crate) fn take(&mut self, next: QueuedRequest) -> Option<QueuedRequest> {
        if self.waiting.is_empty() && self.admits(&next.claim) {
            self.enter(&next);
            return Some(next);
        }
        self.waiting.push_back(next);
        None
    }

    /// Returns `true` if the `unsent` requests are the only outstanding ones, and are writes that can be joined with all
    /// waiting requests. Reads alone are not worth that, because they need no log entry.
    pub(crate) fn may_recall(&self, unsent: &[QueuedRequest]) -> bool {
        let all = || unsent.iter().chain(&self.waiting);
        self.waiting
            .iter()
            .take(BATCH_COMMANDS_MAX)
            .any(|next| next.claim.kind == Kind::Write)
            && self.reads.is_empty()
            && self.writes.len() + usize::from(self.several) == unsent.len()
            && unsent.len() + self.waiting.len() <= BATCH_COMMANDS_MAX
            && all().all(|request| request.joins)
            && all()
                .map(|request| request.claim.weight)
                .fold(0, usize::saturating_add)
                <= BATCH_BYTES_MAX
    }

    /// Puts the requests of a combined command that was not executed back at the front of the queue.
    pub(crate) fn put_back(&mut self, members: Vec<QueuedRequest>) {
        for member in members.into_iter().rev() {
            self.waiting.push_front(member);
        }
    }

    /// Returns the waiting requests that can be sent after an answer has arrived. `usual` is the expected
    /// size of one answer in bytes.
    pub(crate) fn next(&mut self, usual: usize, limit: &JoinLimit) -> ReadyRequests {
        let joined = self.joinable(
            limit
                .count
                .min(JOINED_ANSWER_BYTES_MAX / (usual + ANSWER_FRAME_BYTES)),
        );
        if joined > 1 {
            return if self.is_idle() {
                self.several = true;
                ReadyRequests::Joined(self.waiting.drain(..joined).collect())
            } else {
                ReadyRequests::Single(Vec::new())
            };
        }
        let mut ready = Vec::new();
        while self.waiting.front().is_some_and(|next| self.admits(&next.claim)) {
            let next = self.waiting.pop_front().expect("there is a front");
            self.enter(&next);
            ready.push(next);
        }
        ReadyRequests::Single(ready)
    }

    /// Returns how many requests at the front of the queue can be combined into one command. Returns 0 if
    /// they are all reads, because reads can be sent concurrently and need no log entry.
    fn joinable(&self, count_max: usize) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        let mut writes = false;
        for next in self.waiting.iter().take(count_max) {
            bytes = usize::saturating_add(bytes, next.claim.weight);
            if !next.joins || bytes > JOINED_BYTES_MAX {
                break;
            }
            count += 1;
            writes |= next.claim.kind == Kind::Write;
        }
        if writes { count } else { 0 }
    }
}

/// The overhead of each answer within the answer to a joined request, in bytes.
const ANSWER_FRAME_BYTES: usize = 8;

/// The number of full requests that must fit into a log entry before a halved `JoinLimit` grows again.
const FITTING_JOINS_MIN: u8 = 4;

/// The maximum number of requests that a connection joins, which it learns from the joined requests that were too large.
pub(crate) struct JoinLimit {
    count: usize,
    /// The number of requests with `count` members that must still fit before `count` is doubled.
    pending: u8,
}

impl Default for JoinLimit {
    fn default() -> JoinLimit {
        JoinLimit {
            count: JOINED_MAX,
            pending: 0,
        }
    }
}

impl JoinLimit {
    /// Records that a request with `members` members has been executed.
    fn on_fit(&mut self, members: usize) {
        if members >= self.count {
            self.pending = self.pending.saturating_sub(1);
            if self.pending == 0 {
                self.count = JOINED_MAX.min(2 * self.count);
            }
        }
    }

    /// Halves the limit, because `members` were too much for one request. Returns them for the next attempt.
    fn on_excess(&mut self, members: Vec<QueuedRequest>) -> Vec<QueuedRequest> {
        self.count = (members.len() / 2).max(2);
        self.pending = FITTING_JOINS_MIN;
        match members.len() {
            ..=2 => separated(members),
            _ => members,
        }
    }
}

/// Marks `members` to be sent individually.
fn separated(mut members: Vec<QueuedRequest>) -> Vec<QueuedRequest> {
    members.iter_mut().for_each(|member| member.joins = false);
    members
}

/// Returns `true` if `answer` rejects a request because of its amount of work, so that a part of it may succeed.
fn is_excess(answer: &Bytes) -> bool {
    use Failure::{AnswerTooLong, NeedsProgram, TooMuch};
    matches!(failure_in(answer), Some(AnswerTooLong | NeedsProgram | TooMuch))
}

/// Several requests that are sent as one command.
pub(crate) struct JoinedRequests {
    members: Vec<QueuedRequest>,
    /// The number of members at the front that did not have to wait for any other request.
    recalled: usize,
    /// The ordering properties of the combined request. It counts as a write to several keys, so all other
    /// requests to the group wait for it.
    pub(crate) claim: Claim,
}

impl JoinedRequests {
    pub(crate) fn new(members: Vec<QueuedRequest>, recalled: usize) -> JoinedRequests {
        let answers = members.iter().map(|member| member.claim.answer_bytes).sum();
        let claim = Claim {
            group: members[0].claim.group,
            kind: Kind::Write,
            keys: Keys::Several,
            bytes: 0, // Each member's payload is already counted in its own claim.
            answer_bytes: JOINED_ANSWER_BYTES_MAX.min(answers),
            weight: usize::MAX,
            cost: 0,
        };
        JoinedRequests {
            members,
            recalled,
            claim,
        }
    }

    /// Returns the one request that combines all members. It is addressed to the group instead of a key. If
    /// one of the keys has moved to another group, the whole request has no effect, and its members are then
    /// routed individually. The service therefore never divides it, even if a member must be atomic.
    pub(crate) fn request(&self, service: &dyn Service) -> Request {
        let group = self.claim.group;
        let commands = self.members.len() as u64;
        Request {
            target: match self.recalled {
                0 => Target::Group(group),
                _ => Target::Batch { group, commands },
            },
            kind: Kind::Write,
            payload: joined_command(service, &self.members),
            timeout: self.members[0].request.timeout,
        }
    }

    /// Splits the `outcome` of the joined request. Returns the members that have an outcome, and the members
    /// that had no effect and must be resent. Adapts `limit` to the outcome.
    pub(crate) fn part(
        self,
        outcome: Outcome,
        limit: &mut JoinLimit,
    ) -> (Vec<(QueuedRequest, Outcome)>, Vec<QueuedRequest>) {
        let count = self.members.len();
        let outcomes = match outcome {
            // The service has returned the request early. The recalled members go first, so that a lock on a later
            // key does not make them fail, and so that they correct the route for the others.
            Outcome::Answered(answer)
                if (is_locked(&answer) || is_wrong_range(&answer)) && self.recalled > 0 =>
            {
                let mut members = self.members;
                members
                    .iter_mut()
                    .take(self.recalled)
                    .for_each(|member| member.joins = false);
                return (Vec::new(), members);
            }
            // The members have used up their timeout. If they were resent individually, each one on the locked
            // key would wait for another timeout.
            Outcome::Answered(answer) if is_locked(&answer) => {
                vec![Outcome::Answered(answer); count]
            }
            Outcome::Answered(answer) if is_excess(&answer) => {
                return (Vec::new(), limit.on_excess(self.members));
            }
            Outcome::Refused(Refusal::TooLarge) => return (Vec::new(), limit.on_excess(self.members)),
            Outcome::Answered(answer) if is_failed(&answer) => return (Vec::new(), separated(self.members)),
            Outcome::Answered(answer) => match parts(answer).filter(|parts| parts.len() == count) {
                Some(parts) => {
                    limit.on_fit(count);
                    parts.into_iter().map(Outcome::Answered).collect()
                }
                None => vec![Outcome::Unknown; count],
            },
            // The combined request was rejected as a whole. Resend its members individually, because reads,
            // and writes that free space, may still be accepted.
            Outcome::Refused(Refusal::NoSpace | Refusal::NoSuchGroup) => {
                return (Vec::new(), separated(self.members));
            }
            other => vec![other; count],
        };
        let is_read = |member: &QueuedRequest| member.claim.kind == Kind::Read;
        // The answer to a retry may lack those of the reads (`node/kv/src/txn/window.rs`).
        let is_lost = |outcome: &Outcome| match outcome {
            Outcome::Answered(answer) => failure_in(answer) == Some(Failure::Expired),
            outcome => *outcome == Outcome::Unknown,
        };
        if !outcomes.iter().any(is_lost) {
            return (self.members.into_iter().zip(outcomes).collect(), Vec::new());
        }
        // Reads after the last write can be repeated. Earlier reads cannot, because they could see writes that
        // follow them in the pipeline.
        let last_write = self.members.iter().rposition(|member| !is_read(member));
        let mut members = self.members;
        let again = members.split_off(last_write.map_or(0, |at| at + 1));
        let answered = members.into_iter().zip(outcomes).map(|(member, outcome)| {
            if is_read(&member) {
                (member, Outcome::Refused(Refusal::NotLeader(None)))
            } else {
                (member, outcome)
            }
        });
        (answered.collect(), separated(again))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn read(number: u64, keys: Keys) -> QueuedRequest {
        let group = GroupId(2);
        QueuedRequest {
            number,
            claim: Claim {
                group,
                kind: Kind::Read,
                keys,
                bytes: 0,
                answer_bytes: 0,
                weight: 0,
                cost: 0,
            },
            request: Request {
                target: Target::Group(group),
                kind: Kind::Read,
                payload: Bytes::new(),
                timeout: Duration::ZERO,
            },
            joins: true,
        }
    }

    #[test]
    fn a_request_overlaps_only_the_reads_of_its_keys_in_other_requests() {
        let mut order = GroupOrder::default();
        let reads = [
            read(0, Keys::One(7)),
            read(1, Keys::One(8)),
            read(2, Keys::One(8)),
        ];
        reads.iter().for_each(|read| order.enter(read));
        assert!(!order.overlaps_other_read(&reads));
        assert!(!order.overlaps_other_read(&reads[1..]));
        assert!(order.overlaps_other_read(&reads[2..]));
        order.enter(&read(3, Keys::Several));
        assert!(order.overlaps_other_read(&reads[..1]));
    }
}
