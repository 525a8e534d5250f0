//! Commands of one connection under way: which requests may be sent, and replies in the order of the commands.
//!
//! **Order.** Reads and writes of one connection to one group never overtake each other: a read is held back while an earlier
//! write is outstanding, and the reverse. Writes to the same key, and writes to several keys, do not overtake other writes
//! either: the service may resend one of them after another was taken. Everything else flows freely, so that a pipeline of reads,
//! or of writes to different keys, is sent at once; groups do not wait for each other. A read that was answered before an earlier
//! one of its key is asked again, so that no key goes back in time. What is held back goes on together (`group_order`), so a pipeline is
//! as fast as the log, whatever it names. Which group a key belongs to is asked once, when its command is taken. If keys have
//! moved to other groups since, the next command waits until all earlier ones are answered. Otherwise two commands on one key
//! could overtake each other.
//!
//! **Room.** Replies that the client has not read yet take memory, and so will answers that are under way. A read waits until
//! there is room for the longest answer that it may get, the earliest command first. If nothing is under way and the next reply
//! is still missing, the first one goes anyway, or the connection would stand still.

use super::group_order::{Claim, GroupOrder, Joined, Ready, Waiting};
use crate::commands::call::Work;
use crate::fanout::gather::Gather;
use crate::fanout::part::{Next, Part};
use crate::limits::{OUTPUT_BYTES_SOFT, PARTS_BITS, PARTS_MAX, PIPELINE_BYTES_MAX, PIPELINE_COMMANDS_MAX};
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::shape::{Shape, refusal_text, unreadable_text, write_answer};
use crate::protocol::spec::Spec;
use crate::room::Share;
use bytes::{Bytes, BytesMut};
use flotilla_kv::Answer;
use flotilla_kv::feature_level::EXEC_LEVEL;
use flotilla_kv::growth::growth;
use flotilla_service::{Caller, Kind, Request, Service, Source};
use multiraft::{AnswerSink, GroupId, Outcome, Ticket};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How a command is replied to.
#[derive(Clone, Copy)]
pub(crate) struct ReplyFormat {
    /// The command.
    pub(crate) spec: &'static Spec,
    /// In this version of the protocol.
    pub(crate) protocol: Protocol,
    /// Not at all (CLIENT REPLY).
    pub(crate) silent: bool,
}

/// See the module.
pub(crate) struct Pipeline {
    service: Arc<dyn Service>,
    client: Arc<dyn Caller>,
    sink: Arc<dyn AnswerSink>,
    timeout: Duration,
    slots: VecDeque<Slot>,
    /// Number of the first slot.
    first: u64,
    orders: BTreeMap<GroupId, GroupOrder>,
    /// Requests that went as one, by the number of the first.
    joined: BTreeMap<u64, Joined>,
    /// The service's, when the outstanding commands were taken. None: it changed while one was.
    layout: Option<u64>,
    /// Commands taken under another layout than the outstanding ones.
    held: VecDeque<Held>,
    /// Payload bytes not answered yet.
    bytes: usize,
    /// Requests that wait for room, by number.
    waiting: BTreeMap<u64, (Request, usize)>,
    /// Requests that the service has.
    under_way: usize,
    /// Bytes that their answers may have.
    expected: usize,
    /// Of the longest answer lately.
    usual: usize,
    /// Bytes of answers that wait for their turn.
    kept: usize,
    /// Bytes of replies that wait for the client.
    unsent: usize,
    /// Slots that still wait for answers.
    incomplete: usize,
    share: Share,
}

/// A command whose requests wait until all earlier commands are answered.
struct Held {
    /// Number of its first request.
    number: u64,
    parts: Vec<Part>,
    layout: Option<u64>,
}

struct Slot {
    format: ReplyFormat,
    state: State,
}

enum State {
    Ready(Bytes),
    One(Claim, Shape),
    Answered(Shape, Outcome),
    Many(Box<Many>),
}

struct Many {
    parts: Vec<Claim>,
    outstanding: usize,
    gather: Gather,
}

impl Many {
    fn on_answer(&mut self, number: u64, outcome: Outcome, service: &dyn Service) -> (Claim, Option<Part>) {
        let part = part_of(number);
        let claim = self.parts[part];
        match self.gather.take(part, outcome, service) {
            Next::Done => {
                self.outstanding -= 1;
                (claim, None)
            }
            Next::More(next) => {
                self.parts[part] = Claim::of(&next);
                (claim, Some(next))
            }
        }
    }
}

impl Pipeline {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        client: Arc<dyn Caller>,
        sink: Arc<dyn AnswerSink>,
        timeout: Duration,
        share: Share,
    ) -> Pipeline {
        Pipeline {
            service,
            client,
            sink,
            timeout,
            slots: VecDeque::new(),
            first: 0,
            orders: BTreeMap::new(),
            joined: BTreeMap::new(),
            layout: None,
            held: VecDeque::new(),
            bytes: 0,
            waiting: BTreeMap::new(),
            under_way: 0,
            expected: 0,
            usual: 0,
            kept: 0,
            unsent: 0,
            incomplete: 0,
            share,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// True while no more commands should be taken.
    pub(crate) fn is_full(&self) -> bool {
        self.incomplete >= PIPELINE_COMMANDS_MAX
            || self.bytes >= PIPELINE_BYTES_MAX
            || !self.waiting.is_empty()
            || !self.has_room(1)
    }

    /// Bytes of commands that may be kept while no more are taken.
    pub(crate) fn input_max(&self) -> usize {
        self.share.input_max()
    }

    /// So many bytes of replies wait for the client.
    pub(crate) fn note_unsent(&mut self, bytes: usize) {
        self.unsent = bytes;
    }

    /// Tells the node what the connection holds, with so many bytes of commands. What is under way counts as what came lately: few
    /// values are as long as they may be, and others would wait for nothing.
    pub(crate) fn settle(&mut self, input: usize) {
        let coming = self.expected.min(self.under_way * self.usual);
        self.share.set(self.kept + self.unsent + coming, input);
    }

    /// Bytes of replies, with those to come.
    pub(crate) fn replies(&self) -> usize {
        self.kept + self.expected + self.unsent
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.replies() + bytes <= self.share.replies_max()
    }

    /// Takes a reply that is written already.
    pub(crate) fn reply(&mut self, format: ReplyFormat, reply: Bytes) {
        let state = State::Ready(reply);
        self.add(Slot { format, state });
    }

    fn add(&mut self, slot: Slot) {
        self.kept += slot.kept();
        self.incomplete += usize::from(!slot.is_complete());
        self.slots.push_back(slot);
    }

    /// Takes the next command's work and sends what may be sent. `layout` is the service's from before the command was
    /// looked at.
    pub(crate) fn push(&mut self, format: ReplyFormat, work: Work, layout: u64) {
        let number = (self.first + self.slots.len() as u64) << PARTS_BITS;
        let (state, parts) = match work {
            Work::One(part, shape) => (State::One(Claim::of(&part), shape), vec![part]),
            Work::Many(mut parts, mut gather) => {
                assert!(parts.len() <= PARTS_MAX, "{} parts", parts.len());
                gather.cut(&mut parts);
                let many = Many {
                    parts: parts.iter().map(Claim::of).collect(),
                    outstanding: parts.len(),
                    gather,
                };
                (State::Many(Box::new(many)), parts)
            }
        };
        self.add(Slot { format, state });
        self.bytes += parts.iter().map(|part| part.payload.len()).sum::<usize>();
        let layout = (self.service.layout() == layout).then_some(layout);
        if self.may_send(layout) && self.held.is_empty() {
            self.send_all(number, parts, layout);
        } else {
            self.held.push_back(Held {
                number,
                parts,
                layout,
            });
        }
    }

    /// Whether a command taken under this layout may go out beside the outstanding ones.
    fn may_send(&self, layout: Option<u64>) -> bool {
        self.orders.is_empty() || (layout.is_some() && layout == self.layout)
    }

    fn send_all(&mut self, number: u64, parts: Vec<Part>, layout: Option<u64>) {
        self.layout = layout;
        for (at, part) in parts.into_iter().enumerate() {
            self.send(number | at as u64, part);
        }
    }

    fn send_held(&mut self) {
        while self.held.front().is_some_and(|held| self.may_send(held.layout)) {
            let held = self.held.pop_front().expect("there is a front");
            self.send_all(held.number, held.parts, held.layout);
        }
    }

    /// An answer has come.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome) {
        self.under_way -= 1;
        match self.joined.remove(&number) {
            Some(joined) => self.on_joined(number, joined, outcome),
            None if !self.is_in_turn(number, &outcome) => {}
            None => {
                let (claim, next) = self.fill(number, outcome);
                self.expected -= claim.answer_bytes;
                match next {
                    Some(next) => self.go_on_with(number, &claim, next),
                    None => self.finished(number, &claim),
                }
            }
        }
        self.submit_waiting();
    }

    /// Whether an answer is passed on, or its request goes again (`GroupOrder::is_in_turn`).
    fn is_in_turn(&mut self, number: u64, outcome: &Outcome) -> bool {
        let claim = self.slots[self.position(number)].claim(number);
        if claim.kind == Kind::Write || !matches!(outcome, Outcome::Answered(_)) {
            return true;
        }
        let order = self.orders.get_mut(&claim.group).expect("it has a place there");
        let is_in_turn = order.is_in_turn(number);
        if !is_in_turn {
            self.expected -= claim.answer_bytes;
        }
        is_in_turn
    }

    /// Requests that went as one are answered, or go again.
    fn on_joined(&mut self, number: u64, joined: Joined, outcome: Outcome) {
        let claim = joined.claim;
        self.expected -= claim.answer_bytes;
        let (answered, again) = joined.part(outcome);
        for (member, outcome) in answered {
            self.bytes -= member.claim.bytes;
            self.fill(member.number, outcome);
        }
        let order = self.orders.get_mut(&claim.group).expect("it has a place there");
        order.put_back(again);
        self.finished(number, &claim);
    }

    /// The place of the slot that a request belongs to.
    fn position(&self, number: u64) -> usize {
        let at = (number >> PARTS_BITS)
            .checked_sub(self.first)
            .expect("answered slots are kept until all parts are");
        usize::try_from(at).expect("slots are few")
    }

    /// Puts an answer into its slot: to what request, and what follows it.
    fn fill(&mut self, number: u64, outcome: Outcome) -> (Claim, Option<Part>) {
        let at = self.position(number);
        let slot = &mut self.slots[at];
        let length = match &outcome {
            Outcome::Answered(bytes) => bytes.len(),
            Outcome::Refused(_) | Outcome::Unknown => 0,
        };
        self.usual = length.max(self.usual - self.usual / 16);
        self.kept -= slot.kept();
        let filled = slot.on_answer(number, outcome, &*self.service);
        self.kept += slot.kept();
        self.incomplete -= usize::from(slot.is_complete());
        filled
    }

    /// A part's next step. It takes the place of the one before, if it is of the same kind.
    fn go_on_with(&mut self, number: u64, claim: &Claim, next: Part) {
        let following = Claim::of(&next);
        self.bytes += following.bytes;
        if (following.group, following.kind, following.keys) == (claim.group, claim.kind, claim.keys) {
            self.bytes -= claim.bytes;
            let request = self.request(next);
            let order = self.orders.get_mut(&claim.group).expect("it has a place there");
            order.replace(number, &request, following.answer_bytes);
            self.submit(number, request, following.answer_bytes);
        } else {
            self.leave(number, claim);
            self.send(number, next);
            self.send_held();
        }
    }

    /// Writes the replies that are due, in order, until the buffer is full enough.
    pub(crate) fn drain(&mut self, out: &mut BytesMut) {
        while out.len() < OUTPUT_BYTES_SOFT && self.slots.front().is_some_and(Slot::is_complete) {
            let slot = self.slots.pop_front().expect("there is a front");
            self.first += 1;
            self.kept -= slot.kept();
            slot.write(out);
        }
        self.unsent = out.len();
        self.submit_waiting();
    }

    fn request(&self, part: Part) -> Request {
        Request {
            target: part.target,
            kind: part.kind,
            payload: part.payload,
            timeout: self.timeout,
        }
    }

    /// Sends a request now, or when the requests to its group that it must not overtake are answered.
    fn send(&mut self, number: u64, part: Part) {
        let claim = Claim::of(&part);
        let grows = match part.kind {
            Kind::Read => 0,
            Kind::Write => usize::try_from(growth(&part.payload)).unwrap_or(usize::MAX),
        };
        let waiting = Waiting {
            weight: claim.bytes.max(grows),
            number,
            claim,
            request: self.request(part),
            // Where no range is known yet, each finds its own way later.
            joins: self.is_whole(number) && claim.group != GroupId::META,
        };
        let order = self.orders.entry(claim.group).or_default();
        if let Some(ready) = order.take(waiting) {
            self.submit(number, ready.request, claim.answer_bytes);
        }
    }

    /// The request is all that its command asks for.
    fn is_whole(&self, number: u64) -> bool {
        matches!(self.slots[self.position(number)].state, State::One(..))
    }

    /// Hands a request over, or lets it wait for room.
    fn submit(&mut self, number: u64, request: Request, answer_bytes: usize) {
        let goes_now = self.waiting.is_empty() && self.has_room(answer_bytes);
        if answer_bytes > 0 && !goes_now {
            self.waiting.insert(number, (request, answer_bytes));
            return;
        }
        self.hand_over(number, request, answer_bytes);
    }

    fn hand_over(&mut self, number: u64, request: Request, answer_bytes: usize) {
        self.under_way += 1;
        self.expected += answer_bytes;
        let ticket = Ticket {
            sink: self.sink.clone(),
            number,
        };
        let source = Source {
            command: self.slots[self.position(number)].format.spec.name,
            client: Some(self.client.clone()),
        };
        self.service.submit_for(source, request, ticket);
    }

    /// Hands over what there is room for now. What the next reply needs goes in any case, or nothing would ever move.
    fn submit_waiting(&mut self) {
        while let Some((_, (_, answer_bytes))) = self.waiting.first_key_value() {
            let is_stuck = self.under_way == 0 && !self.slots.front().is_some_and(Slot::is_complete);
            if !is_stuck && !self.has_room(*answer_bytes) {
                return;
            }
            if let Some((number, (request, answer_bytes))) = self.waiting.pop_first() {
                self.hand_over(number, request, answer_bytes);
            }
        }
    }

    /// A request was answered: others may go.
    fn finished(&mut self, number: u64, claim: &Claim) {
        self.leave(number, claim);
        self.send_held();
    }

    /// A request was answered: others to its group go now.
    fn leave(&mut self, number: u64, claim: &Claim) {
        self.bytes -= claim.bytes;
        let order = self
            .orders
            .get_mut(&claim.group)
            .expect("the request was counted");
        order.leave(number, claim);
        let again = order.again();
        let service = &self.service;
        let ready = order.next(self.usual, || service.allows(EXEC_LEVEL));
        if order.is_idle() {
            self.orders.remove(&claim.group);
        }
        for (number, request, answer_bytes) in again {
            self.submit(number, request, answer_bytes);
        }
        match ready {
            Ready::Single(ready) => {
                for next in ready {
                    self.submit(next.number, next.request, next.claim.answer_bytes);
                }
            }
            Ready::Joined(members) => {
                let number = members[0].number;
                let joined = Joined::new(members);
                let (request, answer_bytes) = (joined.request(), joined.claim.answer_bytes);
                self.joined.insert(number, joined);
                self.submit(number, request, answer_bytes);
            }
        }
    }
}

/// Which part of its command a request is.
fn part_of(number: u64) -> usize {
    usize::try_from(number).expect("64 bits") & (PARTS_MAX - 1)
}

/// What a slot takes besides its answers.
const SLOT_BYTES: usize = size_of::<Slot>();

impl Slot {
    /// Bytes that it holds.
    fn kept(&self) -> usize {
        SLOT_BYTES
            + match &self.state {
                State::Ready(bytes) | State::Answered(_, Outcome::Answered(bytes)) => bytes.len(),
                State::Many(many) => many.gather.kept(),
                State::One(..) | State::Answered(..) => 0,
            }
    }

    /// What an outstanding request keeps others from.
    fn claim(&self, number: u64) -> Claim {
        match &self.state {
            State::One(claim, _) => *claim,
            State::Many(many) => many.parts[part_of(number)],
            State::Ready(_) | State::Answered(..) => panic!("request {number} was answered twice"),
        }
    }

    /// Takes an answer: to what request, and what follows it.
    fn on_answer(&mut self, number: u64, outcome: Outcome, service: &dyn Service) -> (Claim, Option<Part>) {
        if let State::Many(many) = &mut self.state {
            return many.on_answer(number, outcome, service);
        }
        match std::mem::replace(&mut self.state, State::Ready(Bytes::new())) {
            State::One(claim, shape) => {
                self.state = State::Answered(shape, outcome);
                (claim, None)
            }
            _ => panic!("request {number} was answered twice"),
        }
    }

    fn is_complete(&self) -> bool {
        match &self.state {
            State::Ready(_) | State::Answered(..) => true,
            State::One(..) => false,
            State::Many(many) => many.outstanding == 0,
        }
    }

    fn write(self, out: &mut BytesMut) {
        if self.format.silent {
            return;
        }
        let mut reply = Reply {
            out,
            protocol: self.format.protocol,
        };
        match self.state {
            State::Ready(bytes) => reply.out.extend_from_slice(&bytes),
            State::Answered(shape, Outcome::Answered(bytes)) => match Answer::decode(bytes) {
                Some(answer) => write_answer(&mut reply, self.format.spec, &shape, &answer),
                None => reply.error(unreadable_text(self.format.spec)),
            },
            State::Answered(_, other) => reply.error(refusal_text(&other)),
            State::Many(many) => many.gather.write(&mut reply, self.format.spec),
            State::One(..) => unreachable!("only complete slots are written"),
        }
    }
}
