//! Combines the answers to several requests into the reply to one command.
//!
//! A command that involves several ranges has one part for each range. A part can take several steps. Each
//! step continues at a key, and is routed to the range that holds this key at that time.

use super::counts::Tally;
use super::cursors::ScanStep;
use super::draw::Draw;
use super::flush::Flush;
use super::keyspace::Info;
use super::listing::{KeyList, Walk, row_bytes};
use super::reading::{BEYOND_PROGRAM, DISTURBED, MultiKeyRead, TOO_LONG};
use super::watch::Watch;
use crate::database::visibility::Visibility;
use crate::limits::GATHERED_BYTES_MAX;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::shape::{failure_text, refusal_text, unreadable_text};
use crate::protocol::spec::Spec;
use bytes::Bytes;
use flotilla_kv::{Answer, Failure};
use flotilla_router::service::{Request, Service};
use multiraft::{Outcome, Refusal};
use std::sync::Arc;
use std::time::Instant;

/// The command-specific state that combines the answers to all requests of one command.
pub(crate) enum Join {
    /// The state of an MGET, or of an EXISTS that may need several requests.
    Reading(Box<MultiKeyRead>),
    /// The count of a DBSIZE command in each range, indexed by the number of its request.
    Count(Vec<Tally>),
    /// The state of a KEYS command.
    Keys(KeyList),
    /// The state of a FLUSHALL or FLUSHDB command.
    Flush(Flush),
    /// The state of a SCAN command, which returns one page.
    Scan(Box<ScanStep>),
    /// The state of an INFO command that counts keys.
    Info(Box<Info>),
    /// The state of a RANDOMKEY command.
    Draw(Box<Draw>),
    /// The state of a FLOTILLA.SCAN command.
    Walk(Box<Walk>),
    /// The keys of a WATCH command, indexed by the number of the request that reads their versions.
    Watch(Vec<Arc<Watch>>),
}

/// The collector of the answers and errors of all requests of one command. It writes the command's reply.
pub(crate) struct Gather {
    join: Join,
    bytes: usize,
    error: Option<Problem>,
    /// Whether one of the command's requests has taken effect or may have taken effect.
    is_begun: bool,
    /// The time at which the last answer arrived, or at which the command started.
    heard: Instant,
}

enum Problem {
    Refused(Outcome),
    Failed(Failure),
    Unreadable,
    Other(&'static str),
}

impl Problem {
    /// Returns `true` if the request has more keys or ranges than a transaction can lock.
    fn is_limit(&self) -> bool {
        matches!(
            self,
            Problem::Failed(Failure::TooManyKeys | Failure::TooManyRanges)
                | Problem::Refused(Outcome::Refused(Refusal::TooLarge))
        )
    }
}

/// The error for a write that failed in some ranges after it may have taken effect in others.
const PARTLY: &str = "UNKNOWN the command may have taken effect in only some ranges: check which keys remain before you \
     retry it";

impl Gather {
    pub(crate) fn new(join: Join) -> Gather {
        Gather {
            join,
            bytes: 0,
            error: None,
            is_begun: false,
            heard: Instant::now(),
        }
    }

    /// Returns the requests of the next stage, once all earlier ones are answered. Returns none if the command is complete.
    pub(crate) fn next_stage(&mut self, service: &dyn Service) -> Vec<Request> {
        let reading = match &mut self.join {
            Join::Reading(reading) if self.error.is_none() => reading,
            _ => return Vec::new(),
        };
        reading.next_stage(service).unwrap_or_else(|text| {
            self.fail(Problem::Other(text));
            Vec::new()
        })
    }

    /// Returns the new requests of an MGET or EXISTS whose first ones have not shown one moment.
    pub(crate) fn read_again(&mut self, service: &dyn Service) -> Vec<Request> {
        let Join::Reading(reading) = &mut self.join else {
            unreachable!("only MGET and EXISTS are read in passes");
        };
        reading.read_again(service)
    }

    /// Returns the state of the command if it is an MGET or an EXISTS.
    pub(crate) fn reading(&self) -> Option<&MultiKeyRead> {
        match &self.join {
            Join::Reading(reading) => Some(reading),
            _ => None,
        }
    }

    /// Returns the state of the command if it is an INFO whose requests have all succeeded so far.
    pub(crate) fn info(&self) -> Option<&Info> {
        match &self.join {
            Join::Info(info) if self.error.is_none() => Some(info),
            _ => None,
        }
    }

    /// Returns the size of the answers that are held for the reply, in bytes.
    pub(crate) fn kept(&self) -> usize {
        match (&self.error, &self.join) {
            (Some(_), _) | (None, Join::Flush(_)) => 0,
            (None, Join::Reading(reading)) => reading.kept(),
            (None, Join::Scan(step)) => step.kept(),
            (None, _) => self.bytes,
        }
    }

    /// Returns the memory that the command uses for its keys in addition to `kept`, in bytes.
    pub(crate) fn state_bytes(&self) -> usize {
        match &self.join {
            Join::Reading(reading) => reading.state_bytes,
            Join::Keys(list) => list.keys.len() * size_of::<Bytes>(),
            _ => 0,
        }
    }

    /// Handles the outcome of the command's request with index `part`, and returns the follow-up request, if
    /// any.
    pub(crate) fn take(&mut self, part: usize, outcome: Outcome, service: &dyn Service) -> Option<Request> {
        let bytes = match outcome {
            Outcome::Answered(bytes) => bytes,
            other => return self.miss(part, other),
        };
        self.heard = Instant::now();
        let size = bytes.len();
        let answer = Answer::decode(bytes);
        self.bytes += match (self.restriction(), &answer) {
            (Some(visibility), Some(Answer::Page(page))) => {
                visibility.shown(page).into_iter().map(row_bytes).sum()
            }
            _ => size,
        };
        if self.bytes > GATHERED_BYTES_MAX
            && !matches!(self.join, Join::Reading(_) | Join::Scan(_) | Join::Flush(_))
        {
            return self.fail(Problem::Other(TOO_LONG));
        }
        match answer {
            None => {
                self.is_begun = true;
                self.fail(Problem::Unreadable)
            }
            Some(answer) => self.take_answer(part, answer, service),
        }
    }

    /// Handles the decoded answer to the command's request with index `part`, and returns the follow-up
    /// request, if any.
    pub(crate) fn take_answer(
        &mut self,
        part: usize,
        answer: Answer,
        service: &dyn Service,
    ) -> Option<Request> {
        if let Answer::Failed(failure) = answer {
            let fallback = self.fallback(part, failure, service);
            return fallback.or_else(|| self.fail(Problem::Failed(failure)));
        }
        self.is_begun |= !matches!((&self.join, &answer), (Join::Flush(_), Answer::Page(_)));
        match (&mut self.join, answer) {
            _ if self.error.is_some() => None,
            (Join::Reading(reading), Answer::Values(values)) => {
                let next = reading.take(part, values, service);
                next.unwrap_or_else(|text| self.fail(Problem::Other(text)))
            }
            (Join::Reading(_), Answer::Tree(_)) => self.fail(Problem::Other(BEYOND_PROGRAM)),
            (Join::Count(tallies), answer) => tallies[part].take(answer),
            (Join::Keys(list), Answer::Page(page)) => list.take(part, page),
            (Join::Flush(flush), answer) => flush.take(part, answer),
            (Join::Scan(step), Answer::Page(page)) => step.take(page, service),
            (Join::Info(info), answer) => info.take(part, answer),
            (Join::Draw(draw), answer) => draw.take(part, answer, service),
            (Join::Walk(walk), Answer::Page(page)) => walk.take(page, service),
            (Join::Watch(watches), Answer::Values(versions)) => watches[part].take(versions, service),
            (_, other) => unreachable!("{other:?}"),
        }
    }

    /// Returns the request that replaces the one with index `part` after its `failure`, if there is one.
    fn fallback(&mut self, part: usize, failure: Failure, service: &dyn Service) -> Option<Request> {
        match &mut self.join {
            _ if self.error.is_some() => None,
            Join::Scan(step) if failure == Failure::Loading => step.pass_fence(service),
            Join::Info(info) => info.fallback(part, failure),
            Join::Count(tallies) => tallies[part].fallback(failure),
            _ => None,
        }
    }

    /// Returns the visible keys if the command discards the others, which then use no memory.
    fn restriction(&self) -> Option<&Visibility> {
        let visibility = match &self.join {
            Join::Keys(list) => &list.visibility,
            Join::Walk(walk) => &walk.visibility,
            Join::Draw(draw) => &draw.visibility,
            _ => return None,
        };
        visibility.is_restricted().then_some(visibility)
    }

    /// Handles a request that was rejected or has an unknown outcome. A step of FLUSHALL with an unknown
    /// outcome is retried, which is safe because fencing prevents the first attempt from taking effect after
    /// the second.
    fn miss(&mut self, part: usize, outcome: Outcome) -> Option<Request> {
        self.is_begun |= outcome == Outcome::Unknown;
        match &mut self.join {
            Join::Flush(flush)
                if outcome == Outcome::Unknown
                    && self.error.is_none()
                    && self.heard.elapsed() < flush.retry_time =>
            {
                Some(flush.repeat(part))
            }
            _ => self.fail(Problem::Refused(outcome)),
        }
    }

    /// Records that the command has failed, and discards its results so far. Returns no follow-up request.
    fn fail(&mut self, problem: Problem) -> Option<Request> {
        let is_locking = self.reading().is_some_and(MultiKeyRead::is_locking);
        let problem = match problem {
            Problem::Failed(Failure::TooMuch) if is_locking => Problem::Other(TOO_LONG),
            problem if is_locking && problem.is_limit() => Problem::Other(DISTURBED),
            problem => problem,
        };
        match &mut self.join {
            Join::Keys(list) => list.keys = Vec::new(),
            Join::Reading(reading) => reading.forget(),
            Join::Watch(watches) => watches.iter().for_each(|watch| watch.fail()),
            Join::Walk(walk) => walk.rows = Vec::new(),
            Join::Count(_) | Join::Flush(_) | Join::Scan(_) | Join::Info(_) | Join::Draw(_) => {}
        }
        self.error.get_or_insert(problem);
        None
    }

    /// Returns the text of the first error that occurred, if the command `spec` has failed.
    pub(crate) fn error(&self, spec: &Spec) -> Option<Refused> {
        Some(match self.error.as_ref()? {
            _ if matches!(self.join, Join::Info(_)) => return None,
            // Some ranges may have applied the write, so the error must not claim that nothing was changed,
            // whatever the reason for the rejection.
            Problem::Refused(Outcome::Refused(_)) | Problem::Failed(_)
                if self.is_begun && spec.flags.contains(&"write") =>
            {
                PARTLY.into()
            }
            Problem::Refused(outcome) => refusal_text(outcome).into(),
            Problem::Failed(failure) => failure_text(*failure, spec),
            Problem::Unreadable => unreadable_text(spec).into(),
            Problem::Other(text) => (*text).into(),
        })
    }

    /// Writes the command's reply, or the first error that occurred.
    pub(crate) fn write(self, reply: &mut Reply<'_>, spec: &Spec) {
        if let Some(error) = self.error(spec) {
            return reply.error(&error.0);
        }
        match self.join {
            Join::Flush(_) | Join::Watch(_) => reply.ok(),
            Join::Reading(reading) => reading.write(reply),
            Join::Count(tallies) => reply.integer(tallies.iter().map(|tally| tally.keys.cast_signed()).sum()),
            Join::Keys(list) => list.write(reply),
            Join::Walk(walk) => walk.write(reply),
            Join::Scan(step) => step.write(reply),
            Join::Draw(draw) => draw.write(reply),
            Join::Info(info) => info.write(reply, self.error.is_some()),
        }
    }
}
