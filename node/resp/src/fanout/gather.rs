//! Combines the answers to several requests into the reply to one command.
//!
//! A command that involves several ranges has one part for each range. A part can take several steps. Each
//! step continues at a key, and is routed to the range that holds this key at that time. Each step is atomic,
//! but the whole command is not.
//!
//! WATCH and EXEC also use this module. They involve only one range, but its answer covers several keys or
//! commands.

use super::counts::{Count, Info};
use super::cursors::ScanStep;
use super::draw::Draw;
use super::flush::Flush;
use super::part::{Next, Part, keys_part, read_part};
use super::reading::{Reading, TOO_LONG};
use crate::limits::{EXEC_BYTES_MAX, GATHERED_BYTES_MAX, WALK_BYTES_SOFT};
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::shape::{Shape, failure_text, refusal_text, too_long, unreadable_text, write_answer};
use crate::protocol::spec::Spec;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::limits::LOOKED_KEYS_MAX;
use flotilla_kv::{Answer, Command, Failure, KeyCommand, Query, Scan, Slice, Watched};
use flotilla_service::{Kind, RangeRoute, Service, Target};
use multiraft::Outcome;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The command-specific state that combines the answers to all requests of one command.
pub(crate) enum Join {
    /// The sum of the integer answers, for DEL and EXISTS.
    Sum(i64),
    /// The state of an MGET, or of an EXISTS with many keys.
    Reading(Box<Reading>),
    /// The state of a DBSIZE command.
    Count(Count),
    /// The state of a KEYS command.
    Keys {
        /// The glob pattern that keys must match.
        pattern: Bytes,
        /// The ranges to scan, indexed by the number of the request (`Part`) that scans each.
        ranges: Vec<RangeRoute>,
        /// The matching keys found so far.
        keys: Vec<Bytes>,
    },
    /// The state of a FLUSHALL or FLUSHDB command.
    Flush(Flush),
    /// The state of a SCAN command, which returns one page.
    Scan(Box<ScanStep>),
    /// The state of an INFO command that counts keys.
    Info(Box<Info>),
    /// The state of a RANDOMKEY command.
    Draw(Draw),
    /// The state of a FLOTILLA.SCAN command.
    Walk(Box<Walk>),
    /// The keys of a WATCH command. The answer provides their versions.
    Watch(Arc<Watch>),
    /// The replies to the commands of an EXEC.
    Transaction(ExecReply),
}

/// The state of one FLOTILLA.SCAN command.
pub(crate) struct Walk {
    /// The exclusive end of the scan. `None` means the end of the key space.
    pub(crate) end: Option<Bytes>,
    /// The maximum number of keys to return.
    pub(crate) limit: u32,
    /// Whether the reply includes the values.
    pub(crate) values: bool,
    /// The version of the route table (`Service::layout`) when the command started. If it changes, the
    /// command returns the keys found so far.
    pub(crate) layout: u64,
    /// The keys found so far, with their values if requested.
    pub(crate) rows: Vec<(Bytes, Option<Bytes>)>,
    /// The total size of the keys and values in `rows`, in bytes.
    pub(crate) bytes: usize,
    /// The key at which the scan continues. `None` if it has reached the end.
    pub(crate) next: Option<Bytes>,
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

    /// Divides large reads and deletes into several smaller requests. This is called only outside
    /// transactions, because a command in a transaction must be a single request.
    pub(crate) fn cut(&mut self, parts: &mut Vec<Part>) {
        match &mut self.join {
            Join::Reading(reading) => reading.cut(parts),
            Join::Sum(_) => *parts = std::mem::take(parts).into_iter().flat_map(cut_delete).collect(),
            _ => {}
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

    /// Handles the outcome of the command's request with index `part`, and returns the follow-up request, if
    /// any.
    pub(crate) fn take(&mut self, part: usize, outcome: Outcome, service: &dyn Service) -> Next {
        let bytes = match outcome {
            Outcome::Answered(bytes) => bytes,
            other => return self.miss(part, other),
        };
        self.heard = Instant::now();
        self.bytes += bytes.len();
        if self.bytes > GATHERED_BYTES_MAX
            && !matches!(self.join, Join::Reading(_) | Join::Scan(_) | Join::Flush(_))
        {
            return self.fail(Problem::Other(TOO_LONG));
        }
        match Answer::decode(bytes) {
            None => {
                self.is_begun = true;
                self.fail(Problem::Unreadable)
            }
            Some(answer) => self.take_answer(part, answer, service),
        }
    }

    /// Handles the decoded answer to the command's request with index `part`, and returns the follow-up
    /// request, if any.
    pub(crate) fn take_answer(&mut self, part: usize, answer: Answer, service: &dyn Service) -> Next {
        if let Answer::Failed(failure) = answer {
            let instead = match self.error {
                None => self.join.instead(part, failure),
                Some(_) => None,
            };
            return instead.map_or_else(|| self.fail(Problem::Failed(failure)), Next::More);
        }
        self.is_begun |= !matches!((&self.join, &answer), (Join::Flush(_), Answer::Page(_)));
        match (&mut self.join, answer) {
            _ if self.error.is_some() => Next::Done,
            (Join::Reading(reading), Answer::Values(values)) => match reading.take(part, values) {
                Ok(next) => next.map_or(Next::Done, Next::More),
                Err(text) => self.fail(Problem::Other(text)),
            },
            (join, answer) => join.take(part, answer, service),
        }
    }

    /// Handles a request that was rejected or has an unknown outcome. A step of FLUSHALL with an unknown
    /// outcome is retried, which is safe because fencing prevents the first attempt from taking effect after
    /// the second.
    fn miss(&mut self, part: usize, outcome: Outcome) -> Next {
        self.is_begun |= outcome == Outcome::Unknown;
        match &mut self.join {
            Join::Flush(flush)
                if outcome == Outcome::Unknown
                    && self.error.is_none()
                    && self.heard.elapsed() < flush.retry_time =>
            {
                Next::More(flush.repeat(part))
            }
            _ => self.fail(Problem::Refused(outcome)),
        }
    }

    fn fail(&mut self, problem: Problem) -> Next {
        self.join.forget();
        self.error.get_or_insert(problem);
        Next::Done
    }

    /// Writes the command's reply, or the first error that occurred.
    pub(crate) fn write(self, reply: &mut Reply<'_>, spec: &Spec) {
        let error: Refused = match self.error {
            None => return self.join.write(reply),
            Some(_) if matches!(self.join, Join::Info(_)) => return self.join.write(reply),
            // Some ranges may have applied the write, so the error must not claim that nothing was changed,
            // whatever the reason for the rejection.
            Some(Problem::Refused(Outcome::Refused(_)) | Problem::Failed(_))
                if self.is_begun && spec.flags.contains(&"write") =>
            {
                PARTLY.into()
            }
            Some(Problem::Refused(outcome)) => refusal_text(&outcome).into(),
            Some(Problem::Failed(failure)) => failure_text(failure, spec),
            Some(Problem::Unreadable) => unreadable_text(spec).into(),
            Some(Problem::Other(text)) => text.into(),
        };
        reply.error(&error.0);
    }
}

impl Join {
    pub(crate) fn take(&mut self, part: usize, answer: Answer, service: &dyn Service) -> Next {
        match (self, answer) {
            (Join::Info(info), answer) => return info.take(part, answer),
            (Join::Count(count), answer) => return count.take(part, answer),
            (Join::Sum(sum), Answer::Integer(number)) => *sum += number,
            (
                Join::Keys {
                    pattern,
                    ranges,
                    keys,
                },
                Answer::Page(page),
            ) => {
                keys.extend(page.rows.into_iter().map(|(key, _)| key));
                if let Some(next) = page.next {
                    return Next::More(keys_part(&ranges[part], &next, pattern));
                }
            }
            (Join::Flush(flush), answer) => return flush.take(part, answer),
            (Join::Walk(walk), Answer::Page(page)) => return walk.take(page, service),
            (Join::Scan(step), Answer::Page(page)) => return step.take(page, service),
            (Join::Draw(draw), Answer::Page(page)) => return draw.take(page, service),
            (Join::Watch(watch), Answer::Values(versions)) => watch.settle(Some(versions)),
            (Join::Transaction(replies), Answer::Many(answers)) => return replies.take(answers, service),
            (Join::Transaction(replies), Answer::Nil) => replies.void(),
            (_, other) => unreachable!("{other:?}"),
        }
        Next::Done
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn instead(&mut self, part: usize, failure: Failure) -> Option<Part> {
        match (self, failure) {
            (Join::Info(info), failure) => info.instead(part, failure),
            (Join::Reading(reading), Failure::Undecodable) => reading.ask_for_all(part),
            (Join::Count(count), failure) => count.instead(part, failure),
            _ => None,
        }
    }

    /// Discards the results collected so far, because one of the command's requests has failed.
    fn forget(&mut self) {
        match self {
            Join::Keys { keys, .. } => *keys = Vec::new(),
            Join::Reading(reading) => reading.forget(),
            Join::Watch(watch) => watch.settle(None),
            Join::Walk(walk) => walk.rows = Vec::new(),
            Join::Info(info) => info.give_up(),
            Join::Sum(_)
            | Join::Count(_)
            | Join::Flush(..)
            | Join::Scan(_)
            | Join::Draw(_)
            | Join::Transaction(_) => {}
        }
    }

    fn write(self, reply: &mut Reply<'_>) {
        match self {
            Join::Sum(sum) => reply.integer(sum),
            Join::Flush(..) | Join::Watch(_) => reply.ok(),
            Join::Transaction(replies) => replies.write(reply),
            Join::Reading(reading) => reading.write(reply),
            Join::Count(count) => count.write(reply),
            Join::Keys { mut keys, .. } => {
                keys.sort_unstable();
                reply.keys(&keys);
            }
            Join::Walk(walk) => walk.write(reply),
            Join::Scan(step) => step.write(reply),
            Join::Draw(draw) => draw.write(reply),
            Join::Info(info) => info.write(reply),
        }
    }
}

impl Walk {
    /// Adds one page of keys to the result of FLOTILLA.SCAN. Requests another page unless the scan is
    /// complete or has reached a limit, or the route table has changed.
    fn take(&mut self, page: Page, service: &dyn Service) -> Next {
        let size = |(key, value): &(Bytes, Option<Bytes>)| key.len() + value.as_ref().map_or(0, Bytes::len);
        self.bytes += page.rows.iter().map(size).sum::<usize>();
        self.rows.extend(page.rows);
        self.next = page.next;
        let is_full = self.rows.len() >= self.limit as usize || self.bytes >= WALK_BYTES_SOFT;
        if self.next.is_none() || is_full || service.layout() != self.layout {
            return Next::Done;
        }
        Next::More(self.part(self.next.as_deref().unwrap_or_default(), service))
    }

    /// Returns the request for the page of keys that begins at `start`.
    pub(crate) fn part(&self, start: &[u8], service: &dyn Service) -> Part {
        let found = u32::try_from(self.rows.len()).expect("limited by WALK_KEYS_MAX");
        let scan = Scan {
            start: Slice(start),
            end: self.end.as_deref().map(Slice),
            examine: self.limit - found,
            values: self.values,
            ..Scan::default()
        };
        read_part(service.group_of(start), start, &Query::Scan(scan))
    }

    fn write(self, reply: &mut Reply<'_>) {
        reply.array(2);
        match &self.next {
            Some(next) => reply.bulk(next),
            None => reply.null(),
        }
        reply.array(self.rows.len() << usize::from(self.values));
        for (key, value) in &self.rows {
            reply.bulk(key);
            value.iter().for_each(|value| reply.bulk(value));
        }
    }
}

/// Divides a delete of many keys into several requests. A replica deletes all keys of one log entry without
/// interruption, so a large entry would delay other requests.
fn cut_delete(part: Part) -> Vec<Part> {
    let Ok(Command::Key(KeyCommand::Delete { keys })) = Command::decode(&part.payload) else {
        return vec![part];
    };
    if part.kind != Kind::Write || keys.len() <= LOOKED_KEYS_MAX {
        return vec![part];
    }
    let of_some = |keys: &[Slice<'_>]| Part {
        target: Target::Key(Bytes::copy_from_slice(keys[0].0)),
        payload: KeyCommand::Delete { keys: keys.to_vec() }.encode(),
        ..part.clone()
    };
    keys.chunks(LOOKED_KEYS_MAX).map(of_some).collect()
}

/// The keys of one WATCH command, and the versions that it read.
pub(crate) struct Watch {
    pub(crate) keys: Vec<Bytes>,
    /// The version of each key. The cell is empty until the range answers, and holds `None` if the request
    /// failed.
    versions: OnceLock<Option<Vec<Option<u64>>>>,
}

impl Watch {
    pub(crate) fn new(keys: &[Slice<'_>]) -> Watch {
        Watch {
            keys: keys.iter().map(|key| Bytes::copy_from_slice(key.0)).collect(),
            versions: OnceLock::new(),
        }
    }

    /// Returns `true` once the request for the versions has been answered or has failed.
    pub(crate) fn is_settled(&self) -> bool {
        self.versions.get().is_some()
    }

    /// Stores the versions from the range's answer. `None` means that the request failed.
    pub(crate) fn settle(&self, values: Option<Vec<Option<Bytes>>>) {
        let version =
            |bytes: Bytes| u64::from_le_bytes(bytes[..].try_into().expect("a version has eight bytes"));
        let versions = values.map(|values| values.into_iter().map(|value| value.map(version)).collect());
        self.versions.get_or_init(|| versions);
    }

    pub(crate) fn watched(&self) -> Option<impl Iterator<Item = Watched<'_>>> {
        let versions = self.versions.get()?.as_ref()?;
        let pairs = self.keys.iter().zip(versions);
        Some(pairs.map(|(key, version)| Watched {
            key: Slice(key),
            version: *version,
        }))
    }
}

/// The state from which the reply to EXEC is built.
#[derive(Default)]
pub(crate) struct ExecReply {
    pub(crate) steps: Vec<StepReply>,
    /// Whether the transaction was aborted because a watched key had changed.
    is_void: bool,
    /// The transaction's request, which is held back while the gateway queries the lengths of the values that
    /// it would return.
    pub(crate) held_back: Option<Part>,
    /// Whether the transaction was not sent because its replies would be too long.
    is_too_long: bool,
}

/// The reply to one queued command of a transaction, or the state needed to build it.
pub(crate) enum StepReply {
    Ready(Bytes),
    Shaped(&'static Spec, Shape),
    Answered(&'static Spec, Shape, Answer),
    Gathered(&'static Spec, Gather),
}

impl ExecReply {
    /// Records that the transaction was aborted because a watched key had changed.
    pub(crate) fn void(&mut self) {
        self.is_void = true;
    }

    /// Assigns `answers` to the transaction's queued commands in order. If the transaction has not been sent
    /// yet (`held_back`), the answers are instead the lengths of the values that it would return, and it is
    /// sent if their sum is within `EXEC_BYTES_MAX`.
    pub(crate) fn take(&mut self, answers: Vec<Answer>, service: &dyn Service) -> Next {
        if let Some(transaction) = self.held_back.take() {
            const AROUND_BYTES: u64 = 16;
            let length = |answer: &Answer| match answer {
                Answer::Integer(length) => length.unsigned_abs() + AROUND_BYTES,
                _ => AROUND_BYTES,
            };
            self.is_too_long = answers.iter().map(length).sum::<u64>() > EXEC_BYTES_MAX as u64;
            return match self.is_too_long {
                true => Next::Done,
                false => Next::More(transaction),
            };
        }
        let mut answers = answers.into_iter();
        let mut next = || answers.next().expect("each step has one answer");
        for step in &mut self.steps {
            match step {
                StepReply::Ready(_) => {}
                StepReply::Shaped(spec, shape) => *step = StepReply::Answered(spec, shape.clone(), next()),
                StepReply::Gathered(_, gather) => {
                    // One answer completes the command, because commands that need several requests cannot be
                    // queued in a transaction.
                    gather.take_answer(0, next(), service);
                }
                StepReply::Answered(..) => unreachable!("answers come once"),
            }
        }
        Next::Done
    }

    pub(crate) fn write(self, reply: &mut Reply<'_>) {
        if self.is_void {
            return reply.null_array();
        }
        if self.is_too_long {
            return reply.error(too_long());
        }
        reply.array(self.steps.len());
        for step in self.steps {
            match step {
                StepReply::Ready(bytes) => reply.out.extend_from_slice(&bytes),
                StepReply::Answered(spec, shape, answer) => write_answer(reply, spec, &shape, &answer),
                StepReply::Gathered(spec, gather) => gather.write(reply, spec),
                StepReply::Shaped(..) => unreachable!("written once all steps are answered"),
            }
        }
    }
}
