//! Repeats an MGET as a program, because its values are too large for a transaction (`fanout/reading.rs`).
//!
//! Smaller reads are not repeated in this way. A program fetches its keys with one request after the other, must
//! then lock them anyway to check their versions, and would fetch the values for EXISTS too.

use crate::dispatch::{self, Origin};
use crate::limits::GATHERED_BYTES_MAX;
use crate::program::{Environment, Job, Limit, Program};
use bytes::Bytes;
use flotilla_kv::query::multi_get::is_dated;
use flotilla_kv::{Answer, MultiGet, Query, Slice, Step};
use flotilla_service::{Kind, Request, Target, is_wanted};
use multiraft::{Outcome, Ticket};

/// Returns `true` if `request` is an atomic `MultiGet` that is not meant for `quiet_read.rs`.
pub(crate) fn accepts(request: &Request) -> bool {
    request.kind == Kind::Read
        && matches!(request.target, Target::Keys(_))
        && !is_dated(&request.payload)
        && MultiGet::decode(&request.payload).is_ok()
}

/// Returns the job for an accepted `request`. It answers `ticket` as a `Query::GetMany` of the same keys would.
pub(crate) fn job(origin: &Origin, request: Request, ticket: Ticket) -> Job {
    let program = Box::new(LargeRead {
        query: request.payload.clone(),
        answer: Bytes::new(),
        ticket: ticket.clone(),
    });
    Job {
        // The command has had a conflict already, so it reserves its keys from the start, as a write does.
        is_read: false,
        program,
        ..dispatch::job(origin, request, ticket)
    }
}

struct LargeRead {
    /// The encoded `MultiGet`.
    query: Bytes,
    answer: Bytes,
    ticket: Ticket,
}

impl Program for LargeRead {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        // Release the memory of an earlier run first.
        self.answer = Bytes::new();
        let query = MultiGet::decode(&self.query).expect("`accepts` has decoded it");
        let mut values = Vec::with_capacity(query.keys.len());
        // One `Query::GetMany` would have the same limit as in a transaction.
        for key in query.keys {
            let answer = environment.run(Step::Read(Slice(&Query::Get { key }.encode())))?;
            values.push(match Answer::decode(answer) {
                Some(Answer::Record(record)) => Some(record.value),
                // The key is absent, or holds a collection.
                _ => None,
            });
        }
        let bytes: usize = values.iter().flatten().map(Bytes::len).sum();
        if bytes > GATHERED_BYTES_MAX {
            return Err(Limit::Reply);
        }
        self.answer = environment.charge(bytes)?.attach(Answer::Values(values).encode());
        Ok(())
    }

    fn is_wanted(&self) -> bool {
        is_wanted(&self.ticket)
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        self.ticket
            .answer(result.err().unwrap_or(Outcome::Answered(self.answer)));
    }
}
