//! Requests of one connection to one group: which may be under way together, and which go there as one.
//!
//! A request that must not overtake an earlier one waits for its answer. If each did so, a pipeline of writes to one key would take one
//! round trip for each of them. So what waits is joined: once all that was sent is answered, everything behind it goes to the group as
//! the steps of one command (`kv::Command::Exec`), which are done in their order and answered each for itself. While a node of the
//! cluster does not know that command, requests go one by one.

use crate::fanout::part::{Keys, Part};
use crate::limits::{JOINED_ANSWER_BYTES_MAX, JOINED_BYTES_MAX, JOINED_MAX};
use flotilla_kv::answer::{is_failed, parts};
use flotilla_kv::{Command, Slice, Step};
use flotilla_service::{Kind, Request, Target};
use multiraft::{GroupId, Outcome, Refusal};
use std::collections::VecDeque;

/// What an outstanding request keeps others from.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) group: GroupId,
    pub(crate) kind: Kind,
    pub(crate) keys: Keys,
    /// Of the payload.
    pub(crate) bytes: usize,
    /// Of the answer, at most.
    pub(crate) answer_bytes: usize,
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
        }
    }
}

/// A request that waits for earlier ones.
pub(crate) struct Waiting {
    pub(crate) number: u64,
    pub(crate) claim: Claim,
    pub(crate) request: Request,
    /// Of the payload, or by which it may let the state grow.
    pub(crate) weight: usize,
    /// It may go with others: it is all that its command asks for.
    pub(crate) joins: bool,
}

impl Waiting {
    fn step(&self) -> Step<'_> {
        let payload = Slice(&self.request.payload);
        match self.request.kind {
            Kind::Read => Step::Read(payload),
            Kind::Write => Step::Write(payload),
        }
    }
}

/// What may go now.
pub(crate) enum Ready {
    /// Each for itself.
    Single(Vec<Waiting>),
    /// As one command.
    Joined(Vec<Waiting>),
}

/// A read without an answer that may be passed on.
struct Read {
    number: u64,
    keys: Keys,
    request: Request,
    answer_bytes: usize,
    /// It was answered before an earlier read of its key, which may see more: it is asked again after that one.
    is_early: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct GroupOrder {
    /// Outstanding reads, in their order.
    reads: VecDeque<Read>,
    /// So many of them were answered early.
    early: usize,
    /// Outstanding writes to one key each.
    writes: Vec<u64>,
    /// A write to several keys is outstanding.
    several: bool,
    waiting: VecDeque<Waiting>,
}

impl GroupOrder {
    fn admits(&self, claim: &Claim) -> bool {
        match (claim.kind, claim.keys) {
            (Kind::Read, _) => self.writes.is_empty() && !self.several,
            (Kind::Write, Keys::One(key)) => {
                self.reads.is_empty() && !self.several && !self.writes.contains(&key)
            }
            (Kind::Write, Keys::Several | Keys::Flushed) => self.is_idle(),
        }
    }

    /// Nothing is outstanding.
    pub(crate) fn is_idle(&self) -> bool {
        self.reads.is_empty() && self.writes.is_empty() && !self.several
    }

    fn enter(&mut self, next: &Waiting) {
        match (next.claim.kind, next.claim.keys) {
            (Kind::Read, keys) => self.reads.push_back(Read {
                number: next.number,
                keys,
                request: next.request.clone(),
                answer_bytes: next.claim.answer_bytes,
                is_early: false,
            }),
            (Kind::Write, Keys::One(key)) => self.writes.push(key),
            (Kind::Write, Keys::Several | Keys::Flushed) => self.several = true,
        }
    }

    /// A request is answered.
    pub(crate) fn leave(&mut self, number: u64, claim: &Claim) {
        match (claim.kind, claim.keys) {
            (Kind::Read, _) => {
                let at = self.position(number).expect("it has entered");
                self.reads.remove(at);
            }
            (Kind::Write, Keys::One(key)) => {
                let at = self.writes.iter().position(|other| *other == key);
                self.writes.swap_remove(at.expect("it has entered"));
            }
            (Kind::Write, Keys::Several | Keys::Flushed) => self.several = false,
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.reads.iter().position(|read| read.number == number)
    }

    /// An earlier read is outstanding that may concern the same key.
    fn is_behind(&self, at: usize) -> bool {
        let keys = self.reads[at].keys;
        let overlaps = |other: Keys| other == keys || keys == Keys::Several || other == Keys::Several;
        let is_before = |read: &Read| overlaps(read.keys) && !read.is_early;
        self.reads.range(..at).any(is_before)
    }

    /// An answer to this read has come: may it be passed on? Where an earlier read of the same key is outstanding, as when that was
    /// sent again to a new leader, it may not: the client would see the key go back in time.
    pub(crate) fn is_in_turn(&mut self, number: u64) -> bool {
        let at = self.position(number).expect("it has entered");
        let is_early = self.is_behind(at);
        self.reads[at].is_early = is_early;
        self.early += usize::from(is_early);
        !is_early
    }

    /// Reads that were answered early, and may be asked again now: their numbers, and the bytes of their answers.
    pub(crate) fn again(&mut self) -> Vec<(u64, Request, usize)> {
        if self.early == 0 {
            return Vec::new();
        }
        let is_due = |at: &usize| self.reads[*at].is_early && !self.is_behind(*at);
        let due: Vec<usize> = (0..self.reads.len()).filter(is_due).collect();
        self.early -= due.len();
        let ask = |at| {
            let read: &mut Read = &mut self.reads[at];
            read.is_early = false;
            (read.number, read.request.clone(), read.answer_bytes)
        };
        due.into_iter().map(ask).collect()
    }

    /// A read has a next step, which takes its place.
    pub(crate) fn replace(&mut self, number: u64, request: &Request, answer_bytes: usize) {
        if let Some(at) = self.position(number) {
            self.reads[at].request = request.clone();
            self.reads[at].answer_bytes = answer_bytes;
        }
    }

    /// Takes the next request. It is given back if it may go now.
    pub(crate) fn take(&mut self, next: Waiting) -> Option<Waiting> {
        if self.waiting.is_empty() && self.admits(&next.claim) {
            self.enter(&next);
            return Some(next);
        }
        self.waiting.push_back(next);
        None
    }

    /// Requests of a joined one that was not carried out go again, each for itself, before all others.
    pub(crate) fn put_back(&mut self, members: Vec<Waiting>) {
        for member in members.into_iter().rev() {
            self.waiting.push_front(Waiting {
                joins: false,
                ..member
            });
        }
    }

    /// What may go after an answer. Answers have `usual` bytes; `may_join` says whether all nodes know joined requests.
    pub(crate) fn next(&mut self, usual: usize, may_join: impl FnOnce() -> bool) -> Ready {
        let joined = self.joinable(JOINED_ANSWER_BYTES_MAX / (usual + ANSWER_FRAME_BYTES));
        if joined > 1 && may_join() {
            return match self.is_idle() {
                true => {
                    self.several = true;
                    Ready::Joined(self.waiting.drain(..joined).collect())
                }
                false => Ready::Single(Vec::new()),
            };
        }
        let mut ready = Vec::new();
        while self.waiting.front().is_some_and(|next| self.admits(&next.claim)) {
            let next = self.waiting.pop_front().expect("there is a front");
            self.enter(&next);
            ready.push(next);
        }
        Ready::Single(ready)
    }

    /// How many of those in front may go as one. Reads alone go side by side: they need no place in the log.
    fn joinable(&self, count_max: usize) -> usize {
        let (mut count, mut bytes, mut writes) = (0, 0, false);
        for next in self.waiting.iter().take(JOINED_MAX.min(count_max)) {
            bytes = usize::saturating_add(bytes, next.weight);
            if !next.joins || bytes > JOINED_BYTES_MAX {
                break;
            }
            count += 1;
            writes |= next.claim.kind == Kind::Write;
        }
        if writes { count } else { 0 }
    }
}

/// Around each answer.
const ANSWER_FRAME_BYTES: usize = 8;

/// Several requests that go as one.
pub(crate) struct Joined {
    members: Vec<Waiting>,
    /// Its place in the order, where it keeps all others back.
    pub(crate) claim: Claim,
}

impl Joined {
    pub(crate) fn new(members: Vec<Waiting>) -> Joined {
        let answers = members.iter().map(|member| member.claim.answer_bytes).sum();
        let claim = Claim {
            group: members[0].claim.group,
            kind: Kind::Write,
            keys: Keys::Several,
            bytes: 0, // its members' count
            answer_bytes: JOINED_ANSWER_BYTES_MAX.min(answers),
        };
        Joined { members, claim }
    }

    /// It goes to the group whatever that holds by now: if one of the keys is not there any more nothing is done, and each request finds
    /// its own way.
    pub(crate) fn request(&self) -> Request {
        let command = Command::Exec {
            watched: Vec::new(),
            steps: self.members.iter().map(Waiting::step).collect(),
            bytes_max: JOINED_ANSWER_BYTES_MAX as u64,
        };
        Request {
            target: Target::Group(self.claim.group),
            kind: Kind::Write,
            payload: command.encode(),
            timeout: self.members[0].request.timeout,
        }
    }

    /// The outcomes of its members, and those that go again, each for itself: nothing was done for them.
    pub(crate) fn part(self, outcome: Outcome) -> (Vec<(Waiting, Outcome)>, Vec<Waiting>) {
        let count = self.members.len();
        let outcomes = match outcome {
            Outcome::Answered(answer) if is_failed(&answer) => return (Vec::new(), self.members),
            Outcome::Answered(answer) => match parts(answer).filter(|parts| parts.len() == count) {
                Some(parts) => parts.into_iter().map(Outcome::Answered).collect(),
                None => vec![Outcome::Unknown; count],
            },
            // Reads, and what makes room, are taken though others are not.
            Outcome::Refused(Refusal::NoSpace | Refusal::NoSuchGroup | Refusal::TooLarge) => {
                return (Vec::new(), self.members);
            }
            other => vec![other; count],
        };
        if outcomes[0] != Outcome::Unknown {
            return (self.members.into_iter().zip(outcomes).collect(), Vec::new());
        }
        // Reads behind the last write may be repeated. Earlier ones could see what came after them.
        let is_read = |member: &Waiting| member.claim.kind == Kind::Read;
        let last_write = self.members.iter().rposition(|member| !is_read(member));
        let mut members = self.members;
        let again = members.split_off(last_write.map_or(0, |at| at + 1));
        let outcome = |member: &Waiting| match is_read(member) {
            true => Outcome::Refused(Refusal::NotLeader(None)),
            false => Outcome::Unknown,
        };
        let answered = members.into_iter().map(|member| {
            let outcome = outcome(&member);
            (member, outcome)
        });
        (answered.collect(), again)
    }
}
