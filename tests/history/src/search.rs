//! The general path: searches for an order of one key's operations that places each between its call and its
//! answer, and in which the model agrees with every answer.
//!
//! The search is depth-first. It never revisits a search state, which is a set of placed operations with a
//! model state (Lowe's memoization). In the worst case it is exponential in the number of overlapping
//! operations, so it has limits.
//!
//! Four rules prune the search. Each is safe for an order with as few operations of unknown outcome as
//! possible:
//!
//! * An operation whose answer fits now, and which neither changes the state nor reveals anything, is placed
//!   now.
//! * An operation of unknown outcome that is overwritten at once, unseen, is treated as if it never happened.
//! * Of two equal requests of unknown outcome, the one that was called first is placed first.
//! * Operations of unknown outcome are tried after all others.

use super::model::State;
use super::operation::{Answer, Ask, Operation, Outcome};
use super::{Finding, Limits};
use std::collections::HashSet;

/// An operation that the search has to place in the linear order. Answered operations are numbered first,
/// then those of unknown outcome, each in the order of their calls.
#[derive(Clone, Copy, Debug)]
struct Piece {
    called: u64,
    ask: Ask,
    answer: Option<Answer>,
    /// The index of the operation that must come before this one in the order. For an answered operation,
    /// that is the same client's previous operation. For one of unknown outcome, it is the previous equal
    /// request.
    first: Option<usize>,
}

/// A call or an answer in the linked list of unplaced operations. Index 0 is the list's sentinel.
#[derive(Clone, Copy, Debug)]
struct Event {
    at: u64,
    piece: usize,
    is_answer: bool,
    before: usize,
    after: usize,
}

/// The next candidate to try in the current search state.
#[derive(Clone, Copy, Debug)]
enum Cursor {
    /// The next candidate is the answered operation whose call is the event with this index.
    Answered(usize),
    /// The next candidate is the operation of unknown outcome with this index, provided that it was called by
    /// the given time.
    Unknown(usize, u64),
}

/// An operation that the search has added to the order, with the data needed to backtrack.
#[derive(Clone, Copy, Debug)]
struct Step {
    piece: usize,
    state: State,
    after_unknown: bool,
    next: Cursor,
    /// Whether this step was the only choice worth trying, so that backtracking tries no alternative to it.
    forced: bool,
}

type Place = (Box<[u64]>, State, bool);

struct Search {
    pieces: Vec<Piece>,
    /// The number of answered operations, which come first in `pieces`.
    answered: usize,
    /// The indexes of the call event and the answer event of each answered operation.
    events_of: Vec<[usize; 2]>,
    events: Vec<Event>,
    placed: Box<[u64]>,
    left: usize,
    state: State,
    /// Whether the operation that was last added to the order has an unknown outcome.
    after_unknown: bool,
    path: Vec<Step>,
    searched: HashSet<Place>,
}

/// Searches for a valid order of one key's operations.
pub(super) fn order(operations: &[Operation], limits: Limits) -> Finding {
    Search::new(operations).run(limits)
}

impl Search {
    fn new(operations: &[Operation]) -> Search {
        let mut answered: Vec<(u64, u32, Piece)> = Vec::new();
        let mut unknown: Vec<Piece> = Vec::new();
        for one in operations {
            let piece = |answer| Piece {
                called: one.called,
                ask: one.ask,
                answer,
                first: None,
            };
            match one.outcome {
                Outcome::Answered(at, answer) => answered.push((at, one.client, piece(Some(answer)))),
                Outcome::Unknown if one.ask != Ask::Get => unknown.push(piece(None)),
                Outcome::Unknown | Outcome::Refused => {}
            }
        }
        answered.sort_by_key(|(.., piece)| piece.called);
        unknown.sort_by_key(|piece| piece.called);
        let ends: Vec<u64> = answered.iter().map(|(at, ..)| *at).collect();
        let mut pieces = in_order(answered.into_iter().map(|(_, client, piece)| (client, piece)), 0);
        pieces.extend(in_order(
            unknown.into_iter().map(|piece| (piece.ask, piece)),
            ends.len(),
        ));
        let (events, events_of) = events(&pieces, &ends);
        Search {
            answered: ends.len(),
            left: ends.len(),
            placed: vec![0; pieces.len().div_ceil(64)].into(),
            pieces,
            events_of,
            events,
            state: State::NEVER,
            after_unknown: false,
            path: Vec::new(),
            searched: HashSet::new(),
        }
    }

    fn run(&mut self, limits: Limits) -> Finding {
        let places_max = limits.words / (self.placed.len() + 4);
        let mut steps = 0;
        let mut cursor = self.first();
        while self.left > 0 {
            steps += 1;
            if steps > limits.steps || self.searched.len() > places_max {
                return Finding::GaveUp;
            }
            cursor = match self.candidate(cursor) {
                Some((piece, next)) if self.place(piece, next) => self.first(),
                Some((_, next)) => next,
                None => match self.take_back() {
                    Some(next) => next,
                    None => return Finding::Impossible,
                },
            };
        }
        Finding::Ordered
    }

    fn first(&self) -> Cursor {
        Cursor::Answered(self.events[0].after)
    }

    /// Returns the first operation from `cursor` on that may come next in the order, and the cursor after it.
    /// An operation may come next if no unplaced operation must precede it.
    fn candidate(&self, cursor: Cursor) -> Option<(usize, Cursor)> {
        let (mut piece, horizon) = match cursor {
            Cursor::Answered(mut number) => loop {
                let event = self.events[number];
                if event.is_answer {
                    break (self.answered, event.at);
                } else if !self.waits(event.piece) {
                    return Some((event.piece, Cursor::Answered(event.after)));
                }
                number = event.after;
            },
            Cursor::Unknown(piece, horizon) => (piece, horizon),
        };
        while piece < self.pieces.len() && self.pieces[piece].called <= horizon {
            if !self.waits(piece) && !self.is_placed(piece) {
                return Some((piece, Cursor::Unknown(piece + 1, horizon)));
            }
            piece += 1;
        }
        None
    }

    /// Appends operation `number` to the order if the sequential model allows it and the resulting search
    /// state is new. Returns `true` if it was appended.
    fn place(&mut self, number: usize, next: Cursor) -> bool {
        let piece = self.pieces[number];
        let Some(state) = self.state.after(&piece.ask, piece.answer) else {
            return false;
        };
        if self.after_unknown && matches!(piece.ask, Ask::Put(_)) {
            return false;
        }
        let is_unknown = number >= self.answered;
        let is_pure = piece.answer.is_some_and(|answer| !answer.is_of_write());
        let forced = is_pure && state == self.state;
        self.flip(number);
        if !forced && !self.searched.insert((self.placed.clone(), state, is_unknown)) {
            self.flip(number);
            return false;
        }
        self.path.push(Step {
            piece: number,
            state: self.state,
            after_unknown: self.after_unknown,
            next,
            forced,
        });
        self.state = state;
        self.after_unknown = is_unknown;
        if !is_unknown {
            self.left -= 1;
            let [call, answer] = self.events_of[number];
            self.unlink(call);
            self.unlink(answer);
        }
        true
    }

    /// Backtracks to the last search state with an alternative. Returns the cursor to continue from.
    fn take_back(&mut self) -> Option<Cursor> {
        loop {
            let step = self.path.pop()?;
            self.state = step.state;
            self.after_unknown = step.after_unknown;
            self.flip(step.piece);
            if step.piece < self.answered {
                self.left += 1;
                let [call, answer] = self.events_of[step.piece];
                self.link(answer);
                self.link(call);
            }
            if !step.forced {
                return Some(step.next);
            }
        }
    }

    fn waits(&self, piece: usize) -> bool {
        self.pieces[piece]
            .first
            .is_some_and(|first| !self.is_placed(first))
    }

    fn is_placed(&self, piece: usize) -> bool {
        self.placed[piece / 64] >> (piece % 64) & 1 == 1
    }

    fn flip(&mut self, piece: usize) {
        self.placed[piece / 64] ^= 1 << (piece % 64);
    }

    fn unlink(&mut self, event: usize) {
        let Event { before, after, .. } = self.events[event];
        self.events[before].after = after;
        self.events[after].before = before;
    }

    /// Undoes `unlink`, if everything unlinked since was linked again.
    fn link(&mut self, event: usize) {
        let Event { before, after, .. } = self.events[event];
        self.events[before].after = event;
        self.events[after].before = event;
    }
}

/// Sets each operation's `first` to the previous operation with the same `K`. `offset` is the index of the
/// first of these operations in the search.
fn in_order<K: Ord>(pieces: impl Iterator<Item = (K, Piece)>, offset: usize) -> Vec<Piece> {
    let mut last = std::collections::BTreeMap::new();
    let number = |(at, (kind, piece)): (usize, (K, Piece))| Piece {
        first: last.insert(kind, offset + at),
        ..piece
    };
    pieces.enumerate().map(number).collect()
}

/// Builds the list of calls and answers in time order. Operations that touch at the same instant count as
/// overlapping.
fn events(pieces: &[Piece], ends: &[u64]) -> (Vec<Event>, Vec<[usize; 2]>) {
    let mut order: Vec<(u64, bool, usize)> = Vec::with_capacity(ends.len() * 2);
    for (piece, end) in ends.iter().enumerate() {
        order.push((pieces[piece].called, false, piece));
        order.push((*end, true, piece));
    }
    order.sort_unstable();
    // The list's sentinel acts as an answer later than all others, so a scan that reaches it has seen every
    // call.
    order.insert(0, (u64::MAX, true, usize::MAX));
    let count = order.len();
    let mut events_of = vec![[0; 2]; ends.len()];
    let event = |(number, (at, is_answer, piece)): (usize, (u64, bool, usize))| {
        if number > 0 {
            events_of[piece][usize::from(is_answer)] = number;
        }
        Event {
            at,
            piece,
            is_answer,
            before: (number + count - 1) % count,
            after: (number + 1) % count,
        }
    };
    (order.into_iter().enumerate().map(event).collect(), events_of)
}
