//! Chooses the commands of a connection that take effect together.
//!
//! A connection works in *rounds*. A round takes the oldest waiting commands, and the next one begins when all of them are
//! answered. Each kind of round keeps the order of its own commands, so all commands take effect in their order.
//!
//! | commands | way | round trips |
//! |---|---|--:|
//! | reads of one range | one batch of reads | 1 |
//! | reads and writes of one range | one log entry | 1 |
//! | reads of several ranges | two passes (`passes.rs`) | 2 |
//! | reads, writes and scripts in several ranges | one batch of programs (`programs.rs`) | 3 |
//!
//! The last two ways cost more work for each command, so they are used only if they save round trips. All other
//! commands, such as a scan or a transaction, have a round to themselves.
//!
//! Programs lock their keys, so many such rounds at once would wait for each other until their timeout. Only a few
//! connections of a node may therefore use them at a time. The others take one range after the other meanwhile. That needs
//! no locks, and the rounds of all connections share their entries (`Router::combine`), so it has the higher total rate.
//! While many connections do that, none uses programs.
//!
//! Short reads that find no earlier command need no round (`session/held_reads.rs`).

use super::slot::Start;
use crate::commands::call::Work;
use crate::dispatch::task::Class;
use crate::limits::{
    JOINED_ANSWER_BYTES_MAX, JOINED_BYTES_MAX, JOINED_MAX, JOINED_PROGRAM_BYTES_MAX, JOINED_SLOW_READS_MAX,
};
use crate::protocol::spec::Spec;
use flotilla_kv::cost::COST_MAX;
use flotilla_kv::limits::READ_BATCH_BYTES_SOFT;
use flotilla_router::service::{Estimate, Kind, Request};
use multiraft::GroupId;
use std::collections::BTreeSet;

/// The number of consecutive commands for one range from which they get a round of their own.
const LONG_RUN: usize = 64;
/// The round trips that `JoinedWay::Passes` takes.
const PASSES_TRIPS: usize = 2;
/// The round trips that `Round::Programs` takes.
const PROGRAMS_TRIPS: usize = 3;
/// The number of ranges at other nodes up to which their fetches are no reason to avoid `Round::Programs`.
const FETCHED_RANGES_SOFT: usize = 16;
/// The overhead of each answer within the answer to a joined request, in bytes.
const ANSWER_FRAME_BYTES: usize = 8;
/// The number of rounds for which a lowered `JoinLimit` stays before it grows again.
const LOWERED_ROUNDS: u8 = 4;

/// A command that waits for its round.
pub(super) struct HeldCommand {
    /// The number of the command's first request.
    pub(super) number: u64,
    pub(super) start: Start,
    pub(super) role: Role,
}

/// The rounds that a command can share with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The command shares no round, unless it is a task whose class lets it overlap.
    Alone,
    /// The command is a single request for the keys that it names.
    Step {
        /// Whether it is a read that can hold its worker for about a millisecond.
        is_slow: bool,
        /// Whether it accesses a part of a string. A program would fetch and store the whole string.
        is_partial: bool,
    },
    /// The command is a short MGET or EXISTS, which has one read for each of its ranges.
    ShortRead,
}

impl Role {
    /// Returns the role of the command `spec`, which needs `work`.
    pub(super) fn of(spec: &Spec, work: &Work) -> Role {
        match work {
            Work::One(part, _) if part.estimate.is_some() && !part.needs_program => Role::Step {
                is_slow: part.kind == Kind::Read && !spec.flags.contains(&"fast"),
                is_partial: spec.group == "bitmap"
                    || matches!(
                        spec.name,
                        "append" | "getrange" | "setrange" | "strlen" | "substr"
                    ),
            },
            Work::Many(_, gather) if gather.reading().is_some_and(|reading| reading.is_short()) => {
                Role::ShortRead
            }
            _ => Role::Alone,
        }
    }
}

impl HeldCommand {
    /// Returns the class of the command if it is a task.
    pub(super) fn class(&self) -> Option<Class> {
        match &self.start {
            Start::Task(task) => Some(task.class),
            Start::Requests(_) => None,
        }
    }

    fn is_script(&self) -> bool {
        self.class() == Some(Class::Program)
    }

    /// Returns `true` if the command has requests, and each stays within a known range.
    fn has_known_ranges(&self) -> bool {
        // The group is `GroupId::META` if the key's range is not known yet.
        let is_known = |part: &Request| !part.may_span_ranges && part.group != GroupId::META;
        self.role != Role::Alone && self.start.parts().iter().all(is_known)
    }

    /// Returns the group of the command if it can share a request to one range.
    fn group(&self) -> Option<GroupId> {
        match self.start.parts() {
            [part] if self.has_known_ranges() => Some(part.group),
            _ => None,
        }
    }

    /// Returns `true` if the command has only requests that read.
    pub(super) fn is_read(&self) -> bool {
        self.class().is_none() && self.start.parts().iter().all(|part| part.kind == Kind::Read)
    }

    pub(super) fn is_step(&self) -> bool {
        matches!(self.role, Role::Step { .. })
    }

    /// Returns `true` if the command is a write that can share its entry with those of other connections.
    pub(super) fn is_combinable(&self) -> bool {
        self.is_step() && !self.is_read() && self.group().is_some()
    }

    fn may_be_program(&self) -> bool {
        let is_whole = matches!(
            self.role,
            Role::Step {
                is_partial: false,
                ..
            }
        );
        self.is_script() || (is_whole && self.weight() <= JOINED_PROGRAM_BYTES_MAX)
    }

    /// Returns the share of `JOINED_BYTES_MAX` that the command takes because of its size, its growth or its cost,
    /// whichever is largest.
    fn weight(&self) -> usize {
        let of_part = |part: &Request| {
            let Estimate { growth, cost } = part.estimate.unwrap_or_default();
            let work = growth.max(cost.saturating_mul(JOINED_BYTES_MAX as u64) / COST_MAX);
            part.payload
                .len()
                .max(usize::try_from(work).unwrap_or(usize::MAX))
        };
        self.start
            .parts()
            .iter()
            .map(of_part)
            .fold(0, usize::saturating_add)
    }
}

/// The way of the next round, with the number of its commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// The first command sends its own requests, or starts its task.
    Alone,
    /// The commands share one request, or one for each range (`joined.rs`).
    Joined(JoinedWay, usize),
    /// The commands run as programs.
    Programs(usize),
}

/// The way in which joined commands reach their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinedWay {
    /// One batch of reads for one range.
    Reads,
    /// Two passes over several ranges.
    Passes,
    /// One log entry, whose steps are the commands. The router returns it early if a key is locked.
    Entry,
    /// One log entry that has met a lock. It waits for the lock until its timeout.
    WaitingEntry,
}

/// Returns the round that begins with the first of `held`. `usual` is the expected size of one answer in bytes.
pub(super) fn choose(held: &[HeldCommand], usual: usize, limit: &JoinLimit, allows_programs: bool) -> Round {
    if held[0].role == Role::Alone {
        return Round::Alone;
    }
    let held = &held[..fitting(held, limit.count)];
    let group = held[0].group();
    let is_beside = |command: &HeldCommand| group.is_some() && command.group() == group;
    let answers_within = |bytes: usize| (bytes / (usual + ANSWER_FRAME_BYTES)).max(1);

    let reads = leading(held, |command| command.is_read() && command.has_known_ranges());
    let reads = &reads[..reads.len().min(answers_within(READ_BATCH_BYTES_SOFT))];
    let near_reads = leading(reads, is_beside).len();
    let steps = leading(held, |command| command.is_step() && is_beside(command));
    let steps = &steps[..steps.len().min(answers_within(JOINED_ANSWER_BYTES_MAX))];
    // Every replica runs the reads of an entry, so many leading reads are sent first.
    let is_entry = steps.len() > 2 * near_reads && !steps.iter().all(HeldCommand::is_read);
    let run = if is_entry { steps.len() } else { near_reads };

    let programs = leading(held, |command| allows_programs && command.may_be_program());
    let has_write = !programs.iter().all(HeldCommand::is_read);
    if held[0].role == Role::ShortRead && held[0].start.parts().len() > 1 {
        // Only the passes make the reads of such a command atomic.
        Round::Joined(JoinedWay::Passes, reads.len().max(1))
    } else if run < LONG_RUN
        && has_write
        && programs.len() > 2 * reads.len()
        && trips(programs) > PROGRAMS_TRIPS
    {
        Round::Programs(programs.len())
    } else if run < LONG_RUN && trips(reads) > PASSES_TRIPS {
        Round::Joined(JoinedWay::Passes, reads.len())
    } else if run < 2 {
        Round::Alone
    } else if is_entry {
        Round::Joined(JoinedWay::Entry, run)
    } else {
        Round::Joined(JoinedWay::Reads, run)
    }
}

/// Returns `true` if `commands` have hardly more than one command for each of many ranges that other nodes lead.
///
/// Programs fetch from those ranges one after the other, so they would save few round trips. They would also hold all keys, and
/// have one timeout for all ranges, which a few slow links use up.
pub(super) fn is_scattered(commands: &[HeldCommand], is_led_elsewhere: impl Fn(GroupId) -> bool) -> bool {
    let groups = BTreeSet::from_iter(commands.iter().filter_map(HeldCommand::group));
    let fetched = groups
        .into_iter()
        .filter(|group| is_led_elsewhere(*group))
        .count();
    fetched > FETCHED_RANGES_SOFT && trips(commands) < 2 * fetched
}

/// Returns how many of the first commands are little enough work for one round. That is at least one.
fn fitting(held: &[HeldCommand], count_max: usize) -> usize {
    let mut weight = 0_usize;
    let mut slow_reads = 0;
    let fits = |command: &&HeldCommand| {
        weight = weight.saturating_add(command.weight());
        slow_reads += usize::from(matches!(command.role, Role::Step { is_slow: true, .. }));
        let can_share = command.role != Role::Alone || command.is_script();
        can_share && weight <= JOINED_BYTES_MAX && slow_reads <= JOINED_SLOW_READS_MAX
    };
    held.iter().take(count_max).take_while(fits).count().max(1)
}

/// Returns the commands at the front of `held` that are `wanted`.
fn leading(held: &[HeldCommand], is_wanted: impl Fn(&HeldCommand) -> bool) -> &[HeldCommand] {
    &held[..held.iter().take_while(|command| is_wanted(command)).count()]
}

/// Returns the least number of round trips that `commands` would take if each change of range began a new round.
fn trips(commands: &[HeldCommand]) -> usize {
    let are_together = |one: &HeldCommand, next: &HeldCommand| {
        (one.is_script() && next.is_script()) || (one.group().is_some() && one.group() == next.group())
    };
    commands.chunk_by(are_together).count()
}

/// The maximum number of commands in a round. A connection lowers it after a round that was not answered in full, so that
/// it does not send the same commands over and over.
pub(super) struct JoinLimit {
    count: usize,
    /// The number of rounds until `count` grows again.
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
    /// Records that a round has begun.
    pub(super) fn on_round(&mut self) {
        self.pending = self.pending.saturating_sub(1);
        if self.pending == 0 {
            self.count = JOINED_MAX.min(2 * self.count);
        }
    }

    /// Limits the next rounds to `count` commands, or to one if `count` is 0.
    pub(super) fn lower(&mut self, count: usize) {
        self.count = count.max(1);
        self.pending = LOWERED_ROUNDS;
    }
}
