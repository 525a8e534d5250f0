//! Derives the requests of a blocking command from its non-blocking form.
//!
//! The first attempt behaves as that form does. Later ones follow the rules of Redis for a blocked client: they ignore
//! keys of another type, and they read a stream from the ID that was its last one at the first attempt. A consumer of a
//! group instead gets the errors of a new command if its stream or its group is gone.

use crate::clients::waiters::Demand;
use bytes::Bytes;
use flotilla_kv::types::list::ListOperation;
use flotilla_kv::types::stream::{Attempt, Id, Position, StreamOperation};
use flotilla_kv::{Answer, Command, Query, Slice, Tree, Typed, TypedOperation};
use flotilla_router::service::{Kind, Request, Target};
use std::collections::BTreeMap;
use std::time::Duration;

/// The non-blocking form of a command, and the results of its first attempt.
pub(super) struct Operation {
    request: Request,
    is_first: bool,
    /// The last ID of each stream at the first attempt.
    last_ids: Vec<Id>,
    /// The time after which the command must look again although its keys have not changed, because a pending entry may
    /// have become idle.
    pub(super) next_look: Option<Duration>,
}

impl Operation {
    pub(super) fn new(mut request: Request) -> Operation {
        // Most attempts find few elements, so one becomes a program only if its range asks for that.
        request.estimate = None;
        Operation {
            request,
            is_first: true,
            last_ids: Vec::new(),
            next_look: None,
        }
    }

    /// Returns `true` until the command has seen that its keys have nothing to take.
    pub(super) fn is_first(&self) -> bool {
        self.is_first
    }

    pub(super) fn found_nothing(&mut self) {
        self.is_first = false;
    }

    fn typed(&self) -> Typed<'_> {
        let payload = &self.request.payload;
        match (
            self.request.kind,
            Query::decode(payload),
            Command::decode(payload),
        ) {
            (Kind::Read, Ok(Query::Typed(typed)), _) | (Kind::Write, _, Ok(Command::Typed(typed))) => typed,
            _ => unreachable!("a blocking command has an operation of a data type"),
        }
    }

    /// Returns the distinct keys among the first `count`, and the demand of the connection `client` on them.
    pub(super) fn awaited(&self, count: usize, client: u64) -> (Vec<Bytes>, Demand) {
        let mut typed = self.typed();
        // The keys are copied because the queues may keep them for longer than the request.
        let keys = typed.keys.iter().take(count);
        let mut keys: Vec<Bytes> = keys.map(|key| Bytes::copy_from_slice(key.0)).collect();
        keys.sort_unstable();
        keys.dedup();
        let claim_after = claim_after(&typed);
        let demand = match typed.operation.stream_read().map(|read| read.reader) {
            Some(Some(reader)) => Demand::Group(Bytes::copy_from_slice(reader.group.0), claim_after),
            Some(None) => Demand::Entries(client),
            None if matches!(typed.operation, TypedOperation::SortedSet(_)) => Demand::SortedSet,
            None => Demand::List,
        };
        (keys, demand)
    }

    /// Returns the attempt of a pop from the type `wanted`, or `None` if it would find nothing. `states` has the answer
    /// to `Query::Await` for each awaited key.
    pub(super) fn pop(&self, wanted: &'static str, states: &BTreeMap<Bytes, Bytes>) -> Option<Request> {
        let type_of = |key: &Slice<'_>| match Answer::decode(states.get(key.0)?.clone())? {
            Answer::Tree(Tree::Array(fields)) => fields.into_iter().next(),
            _ => None,
        };
        let mut typed = self.typed();
        let wanted = Tree::from(wanted);
        if self.is_first {
            let exists = typed.keys.iter().any(|key| type_of(key).is_some());
            return exists.then(|| self.request.clone());
        }
        if !typed
            .keys
            .iter()
            .any(|key| type_of(key).as_ref() == Some(&wanted))
        {
            return None;
        }
        if !matches!(typed.operation, TypedOperation::List(ListOperation::Move(..))) {
            typed
                .keys
                .retain(|key| type_of(key).is_none_or(|name| name == wanted));
        }
        Some(self.request_for(typed, Kind::Write))
    }

    /// Returns the next read from streams. A trial is a query that changes nothing even if it reads for a group.
    pub(super) fn stream_read(&self, is_trial: bool) -> Request {
        let mut typed = self.typed();
        if let Some(read) = typed.operation.stream_read() {
            read.attempt = match (read.reader, self.is_first) {
                (Some(_), true) => Attempt::Only,
                (Some(_), false) | (None, true) => Attempt::First,
                (None, false) => Attempt::Repeated,
            };
            if is_trial {
                read.count = 1;
            }
            for (position, last) in read.positions.iter_mut().zip(&self.last_ids) {
                if read.reader.is_none() && matches!(position, Ok(Position::New | Position::Last)) {
                    *position = Ok(Position::After(*last));
                }
            }
        }
        self.request_for(typed, if is_trial { Kind::Read } else { self.request.kind })
    }

    /// Returns `true` if `answer` says that there was nothing to take. Keeps the last IDs of streams, if it has them.
    pub(super) fn is_empty_answer(&mut self, answer: &Bytes) -> bool {
        let is_stream = || self.typed().operation.stream_read().is_some();
        let is_claiming = claim_after(&self.typed()).is_some();
        match Answer::decode(answer.clone()) {
            Some(Answer::Tree(Tree::Array(delays))) if is_claiming => {
                self.next_look = delays.iter().filter_map(delay_of).min();
            }
            // The first attempt does not report the delays, so a trial must follow at once.
            Some(Answer::Tree(Tree::NilArray)) if is_claiming => self.next_look = Some(Duration::ZERO),
            Some(Answer::Tree(Tree::Array(ids))) if is_stream() => {
                self.last_ids = ids.iter().map_while(id_of).collect()
            }
            Some(Answer::Nil | Answer::Tree(Tree::Nil | Tree::NilArray)) => {}
            _ => return false,
        }
        true
    }

    fn request_for(&self, typed: Typed<'_>, kind: Kind) -> Request {
        let first = Bytes::copy_from_slice(typed.keys[0].0);
        let target = match self.request.target {
            Target::Keys(_) => Target::Keys(first),
            _ => Target::Key(first),
        };
        let payload = match kind {
            Kind::Read => Query::Typed(typed).encode(),
            Kind::Write => Command::Typed(typed).encode(),
        };
        Request::new(target, kind, payload, self.request.timeout)
    }
}

/// Returns the idle time in milliseconds after which the operation claims pending entries, if it does.
fn claim_after(typed: &Typed<'_>) -> Option<u64> {
    match typed.operation {
        TypedOperation::Stream(StreamOperation::ReadClaiming(_, idle_min)) => Some(idle_min),
        _ => None,
    }
}

fn delay_of(tree: &Tree) -> Option<Duration> {
    let Tree::Integer(ms) = tree else { return None };
    Some(Duration::from_millis(ms.unsigned_abs()))
}

fn id_of(tree: &Tree) -> Option<Id> {
    let Tree::Bulk(text) = tree else { return None };
    let (time, sequence) = str::from_utf8(text).ok()?.split_once('-')?;
    Some(Id {
        ms: time.parse().ok()?,
        sequence: sequence.parse().ok()?,
    })
}
