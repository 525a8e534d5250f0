//! Builds the one request of a round with several commands, and divides its outcome among them.
//!
//! The outcome may cover only the first commands. The others then had no effect, and wait for the next round. A command
//! is never answered before an earlier one has taken effect or has failed for good.

use super::round::{HeldCommand, JoinLimit, JoinedWay};
use crate::limits::{JOINED_ANSWER_BYTES_MAX, PASSES_ANSWER_BYTES_MAX};
use bytes::Bytes;
use flotilla_kv::answer::{failure_in, is_failed, is_locked, parts};
use flotilla_kv::limits::READ_BATCH_BYTES_SOFT;
use flotilla_kv::{Failure, Slice, read_batch};
use flotilla_router::pipeline_entry;
use flotilla_router::service::{Estimate, Kind, Request, Target};
use multiraft::{Outcome, Refusal};
use std::time::{Duration, Instant};

/// Several commands that are sent together.
pub(super) struct Joined {
    pub(super) members: Vec<HeldCommand>,
    pub(super) way: JoinedWay,
    pub(super) deadline: Instant,
}

impl Joined {
    /// Returns the requests of all members in order.
    pub(super) fn parts(&self) -> impl Iterator<Item = &Request> {
        self.members.iter().flat_map(|member| member.start.parts())
    }

    /// Returns `Kind::Read` if the commands need no log entry.
    pub(super) fn kind(&self) -> Kind {
        match self.way {
            JoinedWay::Reads | JoinedWay::Passes => Kind::Read,
            JoinedWay::Entry | JoinedWay::WaitingEntry => Kind::Write,
        }
    }

    /// Returns the maximum size of the answer, in bytes.
    pub(super) fn answer_bytes(&self) -> usize {
        let sizes = || self.parts().map(|part| part.answer_bytes);
        sizes().sum::<usize>().min(match self.way {
            JoinedWay::Reads => READ_BATCH_BYTES_SOFT + sizes().max().unwrap_or(0),
            JoinedWay::Passes => PASSES_ANSWER_BYTES_MAX,
            JoinedWay::Entry | JoinedWay::WaitingEntry => JOINED_ANSWER_BYTES_MAX,
        })
    }

    /// Returns the request for commands of one range. It is addressed to the group instead of a key, so the service never
    /// divides it. If a key has moved to another group, the request has no effect on that key and all later ones.
    pub(super) fn request(&self, timeout: Duration) -> Request {
        let group = self.members[0].start.parts()[0].group;
        let commands = self.members.len() as u64;
        let payload = if self.kind() == Kind::Read {
            let queries: Vec<_> = self.parts().map(|part| Slice(&part.payload)).collect();
            read_batch::encode(&queries)
        } else {
            pipeline_entry(self.parts().map(Request::step).collect())
        };
        let (target, timeout) = match self.way {
            JoinedWay::WaitingEntry => (
                Target::Group(group),
                self.deadline.saturating_duration_since(Instant::now()),
            ),
            _ => (
                Target::Batch {
                    group,
                    commands,
                    is_shared: false,
                },
                timeout,
            ),
        };
        let mut request = Request::in_group(group, target, self.kind(), payload).with_timeout(timeout);
        request.estimate = Some(
            self.parts()
                .filter_map(|part| part.estimate)
                .fold(Estimate::default(), Estimate::plus),
        );
        request
    }

    /// Returns `true` if the request must be sent again to wait for a lock. Sending the commands apart would not help,
    /// because those behind the locked key must wait anyway.
    pub(super) fn has_met_lock(&self, outcome: &Outcome) -> bool {
        self.way == JoinedWay::Entry && matches!(outcome, Outcome::Answered(answer) if is_locked(answer))
    }

    /// Returns the outcomes of the first of `parts`. The other requests had no effect. Lowers `limit` if there are any.
    pub(super) fn divide(&self, outcome: Outcome, limit: &mut JoinLimit) -> Vec<Outcome> {
        use Failure::{AnswerTooLong, NeedsProgram, TooMuch};
        let count = self.parts().count();
        let is_entry = self.kind() == Kind::Write;
        let mut next_count = 1;
        let outcomes = match outcome {
            // The members have used up their timeout. If they were sent again, each would wait for another one.
            Outcome::Answered(answer) if is_entry && is_locked(&answer) => {
                vec![Outcome::Answered(answer); count]
            }
            Outcome::Answered(answer) if is_failed(&answer) => {
                if matches!(failure_in(&answer), Some(AnswerTooLong | NeedsProgram | TooMuch)) {
                    next_count = count / 2;
                }
                Vec::new()
            }
            Outcome::Answered(answer) if is_entry => match parts(answer).filter(|parts| parts.len() == count)
            {
                Some(parts) => parts.into_iter().map(Outcome::Answered).collect(),
                None => vec![Outcome::Unknown; count],
            },
            Outcome::Answered(answer) => {
                // The reads behind a failed one are dropped too, because it will see a later state when it is repeated.
                let results = parts(answer).unwrap_or_default().into_iter().take_while(is_final);
                let outcomes: Vec<_> = results.map(Outcome::Answered).collect();
                next_count = outcomes.len().min(self.members.len() - 1);
                outcomes
            }
            Outcome::Refused(Refusal::TooLarge) => {
                next_count = count / 2;
                Vec::new()
            }
            // Reads, and writes that free space, may still be accepted on their own.
            Outcome::Refused(Refusal::NoSpace) if is_entry => Vec::new(),
            Outcome::Refused(Refusal::NoSuchGroup) => Vec::new(),
            other => vec![other; count],
        };
        if outcomes.len() < count {
            limit.lower(next_count);
        }
        if is_entry {
            self.without_lost_reads(outcomes)
        } else {
            outcomes
        }
    }

    /// Corrects the `outcomes` of an entry if its answer was lost, or if the answer to a retry lacks those of the reads
    /// (`node/kv/src/txn/window.rs`).
    fn without_lost_reads(&self, mut outcomes: Vec<Outcome>) -> Vec<Outcome> {
        let is_lost = |outcome: &Outcome| match outcome {
            Outcome::Answered(answer) => failure_in(answer) == Some(Failure::Expired),
            outcome => *outcome == Outcome::Unknown,
        };
        if !outcomes.iter().any(is_lost) {
            return outcomes;
        }
        // Reads after the last write can be repeated. Earlier reads cannot, because they could see writes that follow
        // them in the pipeline.
        let last_write = self.members.iter().rposition(|member| !member.is_read());
        outcomes.truncate(last_write.map_or(0, |at| at + 1));
        for (outcome, member) in outcomes.iter_mut().zip(&self.members) {
            if member.is_read() {
                *outcome = Outcome::Refused(Refusal::NotLeader(None));
            }
        }
        outcomes
    }
}

/// Returns `true` unless the result of a read is a failure that the read may avoid on its own, for example by waiting for a
/// lock or by following its key.
fn is_final(result: &Bytes) -> bool {
    !is_failed(result) || failure_in(result) == Some(Failure::WrongType)
}
