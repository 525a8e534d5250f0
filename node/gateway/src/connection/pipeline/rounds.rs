//! Starts the rounds of a pipeline, passes their requests to the service, and hands the outcomes to the commands.

use super::Pipeline;
use crate::clients::client::FIRST_NATIVE_ID;
use crate::connection::joined::Joined;
use crate::connection::round::{self, HeldCommand, JoinedWay, Role, Round};
use crate::connection::slot::Start;
use crate::dispatch::task::{Class, Task};
use crate::fairness::long_work::{self, SHORT_BYTES_MAX};
use crate::fanout::part::payload_bytes;
use crate::fanout::passes;
use crate::limits::{BULK_BYTES_MAX, JOINED_BYTES_MAX, PARTS_BITS, SEQUENTIAL_PIPELINES_MANY};
use crate::memory::{Account, Turn};
use crate::protocol::shape::renderer;
use flotilla_kv::answer::needs_program;
use flotilla_kv::cost::COST_MAX;
use flotilla_router::programs::Job;
use flotilla_router::service::{Connection, Origin, Request};
use flotilla_router::service::{Kind, Source, Target};
use multiraft::{Outcome, Ticket};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// A request or a task of the current round that has no outcome yet.
pub(super) enum Unanswered {
    /// A task or a program.
    Task {
        /// The size of the command, in bytes.
        bytes: usize,
        /// The maximum size of the result of a read, in bytes.
        answer_bytes: usize,
        /// The permit of a round of programs, which returns when its commands other than scripts are answered.
        _permit: Option<Arc<OwnedSemaphorePermit>>,
    },
    /// A request of one command.
    Single(Request),
    /// The only request of a write to one range, which can share its entry with those of other connections.
    Combinable(Request),
    /// The request of several commands.
    Joined(Joined),
}

impl Unanswered {
    /// Returns the maximum size of the answer in bytes, or 0 if the answer is always short.
    fn answer_bytes(&self) -> usize {
        match self {
            Unanswered::Task { answer_bytes, .. } => *answer_bytes,
            Unanswered::Single(part) | Unanswered::Combinable(part) => part.answer_bytes,
            Unanswered::Joined(joined) => joined.answer_bytes(),
        }
    }

    /// Returns the number of commands that the answer is for.
    fn commands(&self) -> usize {
        match self {
            Unanswered::Task { .. } | Unanswered::Single(_) | Unanswered::Combinable(_) => 1,
            Unanswered::Joined(joined) => joined.members.len(),
        }
    }

    fn is_read(&self) -> bool {
        match self {
            Unanswered::Task { .. } => false,
            Unanswered::Single(part) | Unanswered::Combinable(part) => part.kind == Kind::Read,
            Unanswered::Joined(joined) => joined.kind() == Kind::Read,
        }
    }

    /// Returns the size of the work of submitting the request, as a number of bytes.
    fn work(&self) -> usize {
        match self {
            Unanswered::Task { .. } => 0,
            Unanswered::Single(part) | Unanswered::Combinable(part) if part.cost() >= COST_MAX => {
                JOINED_BYTES_MAX
            }
            Unanswered::Single(part) | Unanswered::Combinable(part) => part.payload.len(),
            Unanswered::Joined(joined) => joined.parts().map(|part| part.payload.len()).sum(),
        }
    }
}

/// Returns the maximum size of the answer to `part` in bytes if it is a read, and 0 otherwise.
fn read_bytes(part: &Request) -> usize {
    if part.kind == Kind::Read {
        part.answer_bytes
    } else {
        0
    }
}

/// Returns `true` if `part` has changed nothing, because only a program can read one of its strings. A program can run only
/// a request that names its keys, and only those have an estimate.
fn has_met_long_string(part: &Request, outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answered(answer) if needs_program(answer))
        && !part.needs_program
        && part.estimate.is_some()
}

impl Pipeline {
    /// Starts the commands whose turn has come, and submits their requests. Call it after all answers and commands that
    /// have arrived, so that a round has as many commands as possible.
    pub(crate) fn flush(&mut self) {
        while self.start_round() {}
        self.submit_waiting();
        let mut outgoing = std::mem::take(&mut self.outgoing);
        let is_long = outgoing.iter().map(|(_, next)| next.work()).sum::<usize>() > SHORT_BYTES_MAX;
        let timeout = self
            .timeout
            .saturating_sub(std::mem::take(&mut self.already_waited));
        long_work::run(is_long, || {
            for (number, next) in outgoing.drain(..) {
                self.submit(number, &next, timeout);
                self.sent.insert(number, next);
            }
        });
        outgoing.shrink_to(1);
        self.outgoing = outgoing;
    }

    /// Starts the next commands unless they must wait for those in flight. Returns `true` if it has started any.
    fn start_round(&mut self) -> bool {
        let Some(first_class) = self.held.front().map(HeldCommand::class) else {
            self.sequential = None;
            return false;
        };
        let is_running = self.under_way > 0 || !self.waiting.is_empty();
        // Only the code that runs tasks of one class keeps the order of commands that are in flight together.
        if is_running && (self.class == Class::Alone || first_class != Some(self.class)) {
            return false;
        }
        self.follow_routes();
        self.gather();
        let (round, permit) = self.permitted_round();
        self.join_limit.on_round();
        self.class = first_class.unwrap_or(Class::Alone);
        match round {
            Round::Alone => {
                let command = self.held.pop_front().expect("there is a front");
                let is_combinable = command.is_combinable();
                let HeldCommand { number, start, .. } = command;
                match start {
                    Start::Requests(mut parts) if is_combinable => {
                        self.send(number, Unanswered::Combinable(parts.remove(0)));
                    }
                    Start::Requests(parts) => self.send_all(number, parts),
                    Start::Task(task) => self.start_task(number, task),
                }
            }
            Round::Joined(way, count) => self.send_joined(count, way),
            Round::Programs(count) => self.start_programs(count, permit.as_ref()),
        }
        true
    }

    /// Returns the next round, with its permit if it is a round of programs.
    fn permitted_round(&mut self) -> (Round, Option<Arc<OwnedSemaphorePermit>>) {
        let is_crowded = Arc::strong_count(&self.node.sequential_pipelines) > SEQUENTIAL_PIPELINES_MANY;
        let round = self.next_round(!is_crowded || self.sequential.is_none());
        if !matches!(round, Round::Programs(_)) {
            return (round, None);
        }
        if !is_crowded && let Ok(permit) = self.node.program_rounds.clone().try_acquire_owned() {
            self.sequential = None;
            return (round, Some(Arc::new(permit)));
        }
        self.sequential = Some(self.node.sequential_pipelines.clone());
        (self.next_round(false), None)
    }

    /// Notes the short commands that wait now, unless the next command is among those that were noted last.
    fn gather(&mut self) {
        let steps = self.held.iter().take_while(|command| command.is_step());
        let mut sequences = steps.map(|command| command.number >> PARTS_BITS);
        if let Some(first) = sequences.next().filter(|first| *first >= self.gathered.end) {
            self.gathered = first..sequences.last().unwrap_or(first) + 1;
        }
    }

    /// Returns `true` if only some of the short commands that were waiting together have their replies, because they take
    /// several rounds.
    pub(crate) fn has_partial_replies(&self) -> bool {
        self.gathered.start < self.first && self.first < self.gathered.end
    }

    /// Chooses the round that begins with the first waiting command.
    fn next_round(&mut self, allows_programs: bool) -> Round {
        self.held.make_contiguous();
        let (mut held, _) = self.held.as_slices();
        // A joined request is refused as a whole, so it must not include commands that arrived after a timeout.
        let overdue = held.partition_point(|command| command.number >> PARTS_BITS < self.refused_until);
        if overdue > 0 {
            held = &held[..overdue];
        }
        let allows_programs = allows_programs && held[0].number >= self.scattered_until;
        let round = round::choose(held, self.usual, &self.join_limit, allows_programs);
        let Round::Programs(count) = round else {
            return round;
        };
        if round::is_scattered(&held[..count], |group| self.service.is_led_elsewhere(group)) {
            self.scattered_until = held[count - 1].number + 1;
            return round::choose(held, self.usual, &self.join_limit, false);
        }
        // The results of programs can neither wait for memory nor be discarded, so they need room beforehand.
        let mut bytes = 0;
        let has_room = |command: &&HeldCommand| {
            let more: usize = command.start.parts().iter().map(read_bytes).sum();
            bytes += more;
            more == 0 || self.has_room(bytes)
        };
        match held[..count].iter().take_while(has_room).count() {
            0 | 1 => Round::Alone,
            count => Round::Programs(count),
        }
    }

    /// Looks up the groups of the waiting commands again if keys have moved. An outdated group only costs time, because a
    /// range rejects the keys that it does not hold.
    fn follow_routes(&mut self) {
        let layout = self.service.layout();
        if std::mem::replace(&mut self.layout, layout) == layout {
            return;
        }
        for command in self.held.iter_mut().filter(|command| command.is_step()) {
            if let Start::Requests(parts) = &mut command.start
                && let [part] = &mut parts[..]
                && let Target::Key(key) | Target::Keys(key) = &part.target
            {
                part.group = self.service.group_of(key);
            }
        }
    }

    fn start_task(&mut self, number: u64, task: Task) {
        if let Some(ticket) = self.open_task(number, task.bytes, 0, None) {
            (task.start)(&self.node, ticket);
        }
    }

    /// Records that a task or a program of `bytes` bytes is in flight. Returns its ticket unless it is refused.
    fn open_task(
        &mut self,
        number: u64,
        bytes: usize,
        answer_bytes: usize,
        permit: Option<&Arc<OwnedSemaphorePermit>>,
    ) -> Option<Ticket> {
        self.under_way += 1;
        self.expected += answer_bytes;
        let task = Unanswered::Task {
            bytes,
            answer_bytes,
            _permit: permit.cloned(),
        };
        self.sent.insert(number, task);
        let sink = self.sink.clone();
        self.unless_refused(Ticket { sink, number })
    }

    /// Starts the first `count` commands as programs. The runner keeps the order of one connection's programs.
    fn start_programs(&mut self, count: usize, permit: Option<&Arc<OwnedSemaphorePermit>>) {
        self.class = Class::Program;
        let commands: Vec<_> = self.held.drain(..count).collect();
        let mut jobs = Vec::new();
        for HeldCommand { number, start, .. } in commands {
            match start {
                Start::Requests(mut parts) => {
                    let part = parts.pop().expect("a program has a request");
                    assert!(parts.is_empty(), "a program has only one request");
                    let ticket = self.open_task(number, part.payload.len(), read_bytes(&part), permit);
                    let connection = self.origin(number, true).connection;
                    let request = part.with_timeout(self.timeout);
                    jobs.extend(ticket.map(|ticket| Job::of_request(connection, request, ticket)));
                }
                Start::Task(task) => {
                    self.node.router.run_all(std::mem::take(&mut jobs));
                    self.start_task(number, task);
                }
            }
        }
        self.node.router.run_all(jobs);
    }

    fn send_joined(&mut self, count: usize, way: JoinedWay) {
        let joined = Joined {
            members: self.held.drain(..count).collect(),
            way,
            deadline: Instant::now() + self.timeout,
        };
        self.send(joined.members[0].number, Unanswered::Joined(joined));
    }

    fn send_all(&mut self, first: u64, parts: impl IntoIterator<Item = Request>) {
        for (number, part) in (first..).zip(parts) {
            self.send(number, Unanswered::Single(part));
        }
    }

    /// Lets the next `flush` submit a request, or queues it until there is memory for its answer.
    fn send(&mut self, number: u64, next: Unanswered) {
        let answer_bytes = next.answer_bytes();
        if answer_bytes > 0 && !(self.waiting.is_empty() && self.has_room(answer_bytes)) {
            self.waiting.insert(number, next);
        } else {
            self.hand_over(number, next);
        }
    }

    fn hand_over(&mut self, number: u64, next: Unanswered) {
        self.under_way += next.commands();
        self.expected += next.answer_bytes();
        self.outgoing.push((number, next));
    }

    /// Lets the next `flush` submit the waiting requests whose answers fit into memory. If nothing is in flight and the next
    /// reply is incomplete, it takes a request regardless or waits for a turn to do so, to prevent a deadlock.
    fn submit_waiting(&mut self) {
        while let Some((_, next)) = self.waiting.first_key_value() {
            let fits = !self.has_discarded && self.has_room(next.answer_bytes());
            if !fits && !self.may_exceed_room() {
                return;
            }
            if let Some((number, next)) = self.waiting.pop_first() {
                if self.has_discarded || self.turn.as_ref().and_then(Turn::deadline).is_some() {
                    self.assured = Some(number);
                }
                self.hand_over(number, next);
            }
        }
        self.has_discarded = false;
    }

    fn submit(&self, number: u64, next: &Unanswered, timeout: Duration) {
        let may_discard = next.is_read() && next.answer_bytes() > 0 && self.assured != Some(number);
        let sink = if may_discard {
            &self.discarding_sink
        } else {
            &self.sink
        };
        let sink = sink.clone();
        let Some(ticket) = self.unless_refused(Ticket { sink, number }) else {
            return;
        };
        match next {
            Unanswered::Single(part) => {
                let origin = self.origin(number, self.slots[self.position(number)].is_whole());
                let request = part.clone().with_timeout(timeout);
                self.node.router.submit(origin, request, ticket);
            }
            Unanswered::Combinable(part) => {
                let request = part.clone().with_timeout(timeout);
                self.node
                    .router
                    .combine(self.origin(number, true), request, ticket);
            }
            Unanswered::Joined(joined) if joined.way == JoinedWay::Entry => {
                let origin = self.origin(number, false);
                self.node.router.combine(origin, joined.request(timeout), ticket);
            }
            Unanswered::Joined(joined) if joined.way == JoinedWay::Passes => {
                let reads: Vec<_> = joined.parts().map(|part| (part.group, &part.payload)).collect();
                let source = self.origin(number, false).source;
                passes::submit(self.service.clone(), source, &reads, timeout, ticket);
            }
            Unanswered::Joined(joined) => {
                let origin = self.origin(number, false);
                self.node.router.submit(origin, joined.request(timeout), ticket);
            }
            Unanswered::Task { .. } => unreachable!("a task starts itself"),
        }
    }

    /// Describes the command of request `number`. `is_whole` says whether the answer is its whole reply.
    fn origin(&self, number: u64, is_whole: bool) -> Origin {
        let format = self.slots[self.position(number)].format;
        Origin {
            source: Source {
                command: format.spec.name,
                client: Some(self.client.clone()),
            },
            connection: Connection {
                id: self.client.id,
                render: is_whole.then(|| renderer(format.protocol)),
                is_native: self.client.id >= FIRST_NATIVE_ID,
            },
        }
    }

    /// Handles the outcome of request `number`.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome) {
        self.memory.receive(&outcome);
        let answered = self.sent.remove(&number).expect("a request is answered once");
        self.under_way -= answered.commands();
        let answer_bytes = answered.answer_bytes();
        self.expected -= answer_bytes;
        if answered.is_read() && Account::is_discarded(&outcome) {
            self.waiting.insert(number, answered);
            self.has_discarded = true;
            return;
        }
        self.has_usual |= answer_bytes > 0;
        match answered {
            Unanswered::Task { bytes, .. } => self.deliver(number, bytes, outcome),
            // The router has no such fallback for the requests on strings, because it would slow all of them.
            Unanswered::Single(mut part) | Unanswered::Combinable(mut part)
                if has_met_long_string(&part, &outcome) =>
            {
                part.needs_program = true;
                self.send(number, Unanswered::Single(part));
            }
            Unanswered::Single(part) | Unanswered::Combinable(part) => {
                self.deliver(number, part.payload.len(), outcome);
                if part.payload.len() > BULK_BYTES_MAX {
                    long_work::run(true, || drop(part));
                }
            }
            Unanswered::Joined(mut joined) if joined.has_met_lock(&outcome) => {
                joined.way = JoinedWay::WaitingEntry;
                self.send(number, Unanswered::Joined(joined));
            }
            Unanswered::Joined(joined) => self.on_joined(joined, outcome),
        }
    }

    /// Discards the answer to request `number`, and gives that request an unknown outcome.
    pub(crate) fn withhold(&mut self, number: u64, answer: &Outcome) {
        self.memory.receive(answer);
        self.on_answer(number, Outcome::Unknown);
    }

    /// Passes the outcome of request `number`, which has `bytes` bytes, to its command. Sends the command's next requests.
    fn deliver(&mut self, number: u64, bytes: usize, outcome: Outcome) {
        self.bytes -= bytes;
        let (first, parts) = self.fill(number, outcome);
        self.bytes += payload_bytes(&parts);
        self.send_all(first, parts);
    }

    /// Divides the outcome of a joined request among its first members. The others wait for the next round.
    fn on_joined(&mut self, joined: Joined, outcome: Outcome) {
        let mut outcomes = joined.divide(outcome, &mut self.join_limit).into_iter();
        let mut members = joined.members;
        let mut answered = 0;
        for member in &members {
            let parts = member.start.parts();
            if outcomes.len() < parts.len() {
                break;
            }
            for ((number, part), outcome) in (member.number..).zip(parts).zip(&mut outcomes) {
                self.deliver(number, part.payload.len(), outcome);
            }
            answered += 1;
            // A command that reads again will see a later state than the members behind it have seen.
            if !self.slots[self.position(member.number)].is_complete() {
                self.join_limit.lower(answered);
                break;
            }
        }
        if answered == 0 && members[0].start.parts().len() > 1 {
            self.read_again(&mut members[0]);
        }
        for member in members.drain(answered..).rev() {
            self.held.push_front(member);
        }
    }

    /// Gives other requests to a read of several ranges that the passes have not confirmed.
    fn read_again(&mut self, command: &mut HeldCommand) {
        let at = self.position(command.number);
        let parts = self.slots[at].read_again(&*self.service);
        self.bytes = self.bytes - command.start.bytes() + payload_bytes(&parts);
        command.start = Start::Requests(parts.into());
        command.role = Role::Alone;
    }
}
