//! Combines the writes that a gateway's connections submit in one turn, so that each range gets one log entry.
//!
//! Most of the time of a short write goes into its mark, its entry and its way through Raft on three nodes. So the
//! writes of one range share these, as the commands of a pipeline do. Each connection has at most one request in
//! flight, so the combined writes are concurrent, and may take effect in any order.
//!
//! `turn.rs` decides when a turn ends. The next write of a lone client begins no turn, because nothing could join it.
//!
//! # How the writes stay independent
//!
//! * A range applies the entry as a whole or not at all. If it does not, for example because a key has moved or a
//!   command needs a program, each write is sent on its own.
//! * The entry waits for no lock and no reservation (`Target::waits`). It has the shortest timeout of its writes, and those
//!   that have time left continue on their own.
//! * The entry is withdrawn if any of its writes is, and the others then continue on their own.
//! * For the same reason, the entry is not repeated after a lost response. A substitute under the same mark returns the
//!   stored answers, or ensures that the entry never takes effect (`service/marker.rs`).

use crate::service::{Kind, Origin, Request, Target, is_wanted};
use bytes::Bytes;
use flotilla_kv::answer::{failure_in, is_failed, many, nil, parts};
use flotilla_kv::cost::COST_MAX;
use flotilla_kv::description::ReadingSteps;
use flotilla_kv::limits::JOINED_ANSWER_BYTES_MAX;
use flotilla_kv::{Command, Failure, Step};
use flotilla_range::seams::{self, Check};
use multiraft::{AnswerSink, GroupId, Outcome, Refusal, Term, Ticket};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of commands at which an entry is full. A larger one would save little, and delay its first commands.
const COMMANDS_SOFT: u64 = 128;
/// The size of the commands, or of the data that they add, at which an entry is full, in bytes. An entry then stays below the
/// size from which each replica estimates its cost (`flotilla_kv::cost::of_entry`).
const BYTES_SOFT: u64 = 20 << 10;
/// The cost of the commands at which an entry is full.
const COST_SOFT: u64 = COST_MAX / 8;
/// The weight of a full entry.
const FULL: u64 = 1024;
/// The number of writes that bypass the combiner for each one that a range has returned. It bounds the wasted work.
const BYPASSED_PER_RETURNED: usize = 4;

/// A write that waits for the end of its turn, or for its entry.
pub(crate) struct PendingWrite {
    pub(crate) origin: Origin,
    pub(crate) request: Request,
    pub(crate) ticket: Ticket,
}

/// Returns the share of [`FULL`] that `request` takes. Returns `None` if it must have its own entry.
fn weight(request: &Request) -> Option<u64> {
    let estimate = request.estimate?;
    let bytes = estimate.growth.max(request.payload.len() as u64);
    let shares = [
        (request.target.commands(), COMMANDS_SOFT),
        (bytes, BYTES_SOFT),
        (estimate.cost, COST_SOFT),
    ];
    let weight = shares
        .into_iter()
        .map(|(own, full)| own.saturating_mul(FULL) / full)
        .max()?;
    // A window does not store the long answers of reads, so a lost response would fail the reads of other clients.
    let only_writes = request.kind == Kind::Write && request.description.reading_steps == ReadingSteps::None;
    (only_writes && weight <= FULL / 2).then_some(weight)
}

/// The writes of one turn for one range.
pub(crate) struct Combination {
    group: GroupId,
    pub(crate) writes: Vec<PendingWrite>,
    weight: u64,
    began: Instant,
}

/// The next step for a write that was offered to the combiner.
pub(crate) enum Offered {
    /// The write must be sent on its own.
    Alone(PendingWrite),
    /// The write has filled this combination, which must be sent now.
    Full(Combination),
    /// The write begins a turn, and the caller must call [`Combiner::end_turn`] at its end.
    BeginsTurn,
    /// The write waits for the end of the current turn.
    Waiting,
}

/// The writes of a node's current turn.
#[derive(Default)]
pub(crate) struct Combiner(Mutex<State>);

#[derive(Default)]
struct State {
    ranges: FxHashMap<GroupId, Combination>,
    is_in_turn: bool,
    /// The connection of the previous write.
    last_client: u64,
    /// The number of writes that are still to bypass the combiner, for each range that has returned an entry.
    bypassed: FxHashMap<GroupId, usize>,
}

impl Combiner {
    /// Offers a write of one command, or of several that were joined from a pipeline, for the range `request.group`.
    pub(crate) fn offer(&self, write: PendingWrite) -> Offered {
        let group = write.request.group;
        let mut state = self.0.lock();
        let client = write.origin.connection.id;
        let is_lone = std::mem::replace(&mut state.last_client, client) == client && !state.is_in_turn;
        let weight = weight(&write.request).filter(|_| !is_lone && !state.bypasses(group));
        let Some(weight) = weight else {
            return Offered::Alone(write);
        };
        let combination = state.ranges.entry(group).or_insert_with(|| Combination {
            group,
            writes: Vec::new(),
            weight: 0,
            began: Instant::now(),
        });
        combination.writes.push(write);
        combination.weight += weight;
        if combination.weight >= FULL {
            Offered::Full(state.ranges.remove(&group).expect("it has just got a write"))
        } else if std::mem::replace(&mut state.is_in_turn, true) {
            Offered::Waiting
        } else {
            Offered::BeginsTurn
        }
    }

    /// Ends the current turn, and returns its writes.
    pub(crate) fn end_turn(&self) -> Vec<Combination> {
        let mut state = self.0.lock();
        state.is_in_turn = false;
        state.ranges.drain().map(|(_, combination)| combination).collect()
    }

    /// Lets the next writes to `group` bypass the combiner, because it has returned an entry of `count` writes.
    pub(crate) fn note_returned(&self, group: GroupId, count: usize) {
        self.0
            .lock()
            .bypassed
            .insert(group, BYPASSED_PER_RETURNED * count);
    }
}

impl State {
    /// Returns `true` if the next write to `group` must be sent on its own, and counts it.
    fn bypasses(&mut self, group: GroupId) -> bool {
        let Some(left) = self.bypassed.get_mut(&group) else {
            return false;
        };
        *left -= 1;
        if *left == 0 {
            self.bypassed.remove(&group);
        }
        true
    }
}

/// The sender of the writes that an entry has returned.
pub(crate) trait Resender: Send + Sync {
    /// Sends each of `writes` on its own. None of them has taken effect in the range of `group`.
    fn send_apart(self: Arc<Self>, group: GroupId, writes: Vec<PendingWrite>);
}

impl Combination {
    /// Returns the request of the entry, and its ticket.
    pub(crate) fn into_request(self, resender: Arc<dyn Resender>) -> (Request, Ticket) {
        let mut steps = Vec::with_capacity(self.writes.len());
        let mut timeout = Duration::MAX;
        for PendingWrite { request, .. } in &self.writes {
            add_steps(request, &mut steps);
            timeout = timeout.min(request.timeout);
        }
        let target = Target::Batch {
            group: self.group,
            commands: steps.len() as u64,
            is_shared: true,
        };
        let request = Request::new(target, Kind::Write, pipeline_entry(steps), timeout);
        let sink = Arc::new(SharedEntry {
            group: self.group,
            began: self.began,
            writes: Mutex::new(self.writes),
            resender,
        });
        (request, Ticket { sink, number: 0 })
    }
}

/// Returns the payload of an entry whose `steps` are independent commands.
pub fn pipeline_entry(steps: Vec<Step<'_>>) -> Bytes {
    let command = Command::Exec {
        watched: Vec::new(),
        steps,
        bytes_max: JOINED_ANSWER_BYTES_MAX as u64,
        is_pipeline: true,
    };
    command.encode()
}

/// Appends the commands of `request` to `steps`.
fn add_steps<'r>(request: &'r Request, steps: &mut Vec<Step<'r>>) {
    if request.target.group().is_none() {
        return steps.push(request.step());
    }
    let Ok(Command::Exec { steps: own, .. }) = Command::decode(&request.payload) else {
        unreachable!("the batch of a pipeline is an `Exec`");
    };
    assert_eq!(
        own.len() as u64,
        request.target.commands(),
        "a command is one step"
    );
    steps.extend(own);
}

/// An entry in flight. It is the sink for the entry's outcome.
struct SharedEntry {
    group: GroupId,
    began: Instant,
    writes: Mutex<Vec<PendingWrite>>,
    resender: Arc<dyn Resender>,
}

impl SharedEntry {
    /// Sends the writes that are still wanted and have time left on their own, and refuses the others.
    fn separate(&self, mut writes: Vec<PendingWrite>) {
        let elapsed = self.began.elapsed();
        let is_over = |write: &mut PendingWrite| {
            write.request.timeout = write.request.timeout.saturating_sub(elapsed);
            write.request.timeout.is_zero() || !is_wanted(&write.ticket)
        };
        for write in writes.extract_if(.., is_over) {
            write.ticket.answer(Outcome::Refused(Refusal::Overloaded));
        }
        if !writes.is_empty() {
            self.resender.clone().send_apart(self.group, writes);
        }
    }
}

impl AnswerSink for SharedEntry {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let writes = std::mem::take(&mut *self.writes.lock());
        let answers = match outcome {
            // The range has waited for a leader until the timeout, or the node stops.
            Outcome::Refused(refusal @ (Refusal::NotLeader(_) | Refusal::Stopping)) => {
                return writes
                    .into_iter()
                    .for_each(|write| write.ticket.answer(Outcome::Refused(refusal)));
            }
            Outcome::Refused(_) => return self.separate(writes),
            // `Nil` is the answer of the substitute. `Expired` would mean that the stored answers are gone.
            Outcome::Answered(answer) if answer == nil() || is_failed(&answer) => {
                if failure_in(&answer) != Some(Failure::Expired) {
                    return self.separate(writes);
                }
                None
            }
            Outcome::Answered(answer) => parts(answer),
            Outcome::Unknown if seams::skips(Check::CombinedOutcome) => return self.separate(writes),
            Outcome::Unknown => None,
        };
        let commands: u64 = writes.iter().map(|write| write.request.target.commands()).sum();
        let Some(answers) = answers.filter(|answers| answers.len() as u64 == commands) else {
            // The entry may have taken effect, so no write may be sent again.
            return writes
                .into_iter()
                .for_each(|write| write.ticket.answer(Outcome::Unknown));
        };
        let mut answers = answers.into_iter();
        for PendingWrite { request, ticket, .. } in writes {
            let answer = match request.target {
                Target::Batch { commands, .. } => {
                    many(&Vec::from_iter(answers.by_ref().take(commands as usize)))
                }
                _ => answers.next().expect("the answers were counted"),
            };
            ticket.answer(Outcome::Answered(answer));
        }
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        self.writes.lock().iter().all(|write| is_wanted(&write.ticket))
    }
}
