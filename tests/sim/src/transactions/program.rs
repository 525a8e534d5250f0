//! Runs a command as a program, with the product's `Workspace`.
//!
//! The workspace blocks while it fetches rows, which a simulated client cannot do. So the command runs again from its
//! start after each answer, until it needs no further row.

use super::queues::is_queue;
use crate::clock::Nanos;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::program::{BulkSizes, FetchedHead, Source, Workspace};
use flotilla_kv::query::fetch::{Members, Reservation};
use flotilla_kv::record::Record;
use flotilla_kv::{Answer, Command, Query, Slice, Stage, Step};
use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;

/// The number of parts in a page of members. It is small, so that a short queue needs several pages.
const PAGE_PARTS: u32 = 4;

/// The length above which a program that stages rows stores a value in pieces. The padded elements of queues exceed it.
const WHOLE_BYTES: usize = 400;

/// A command, and the rows that were fetched for it so far.
#[derive(Clone, Debug)]
pub(super) struct Program {
    command: Bytes,
    /// The keys that the program fetches before it runs its command. Its `Install` checks them too.
    declared: Vec<Bytes>,
    /// The ID under which the program reserves its keys, if it does.
    pub(super) holder: Option<u64>,
    /// The time for which the program computes before it sends its `Install`.
    pub(super) computing: Nanos,
    /// The time for which staged rows are kept, if the program stages and hides rows at any size.
    keep_ms: Option<u32>,
    /// The random part of the IDs of the program's long values.
    random: u64,
    /// The answer to each encoded query or piece.
    fetched: BTreeMap<Bytes, Answer>,
    /// The next step.
    pub(super) next: ProgramStep,
}

/// The step that a program needs next.
#[derive(Clone, Debug)]
pub(super) enum ProgramStep {
    /// This encoded query must be answered.
    Fetch(Bytes),
    /// This encoded piece must be staged.
    Stage(Bytes),
    /// This encoded command must be applied, and the program then has this answer.
    Install(Bytes, Box<Answer>),
    /// The program ends without a change.
    End,
}

/// One run of a program's command.
struct Run<'p> {
    program: &'p Program,
    /// The first request that has no answer yet.
    missing: OnceCell<ProgramStep>,
    /// Whether the run has fetched keys. Like the gateway, it waits only for its first keys, which it takes in key order.
    has_keys: Cell<bool>,
}

impl Program {
    pub(super) fn new(
        command: Bytes,
        declared: Vec<Bytes>,
        holder: Option<u64>,
        computing: Nanos,
        (keep_ms, random): (Option<u32>, u64),
    ) -> Program {
        let mut program = Program {
            command,
            declared,
            holder,
            computing,
            keep_ms,
            random,
            fetched: BTreeMap::new(),
            next: ProgramStep::End,
        };
        program.next = program.run();
        program
    }

    /// Continues with the answer to the request in `next`. The answer `Nil` means that a key has changed or is reserved, and ends
    /// the program.
    pub(super) fn advance(&mut self, answer: Answer) {
        if let ProgramStep::Fetch(query) | ProgramStep::Stage(query) =
            std::mem::replace(&mut self.next, ProgramStep::End)
            && answer != Answer::Nil
        {
            self.fetched.insert(query, answer);
            self.next = self.run();
        }
    }

    /// Returns the keys that the program is known to have reserved.
    pub(super) fn reserved_keys(&self) -> Vec<Bytes> {
        self.fetched.keys().filter_map(reserved_by).collect()
    }

    /// Returns the key that the program's next request reserves, if any.
    pub(super) fn awaited_key(&self) -> Option<Bytes> {
        match &self.next {
            ProgramStep::Fetch(query) => reserved_by(query),
            ProgramStep::Stage(_) | ProgramStep::Install(..) | ProgramStep::End => None,
        }
    }

    fn run(&self) -> ProgramStep {
        let run = Run {
            program: self,
            missing: OnceCell::new(),
            has_keys: Cell::new(false),
        };
        let mut workspace = Workspace::new(&run, &self.declared);
        workspace.bulk = self.keep_ms.map(|_| BulkSizes {
            hidden_elements: 1,
            staged_rows: 1,
            whole_bytes: WHOLE_BYTES,
        });
        let answer = workspace.run(Step::Write(Slice(&self.command)));
        let answer = Answer::decode(answer).expect("a workspace answers with an answer");
        let is_staged = workspace.stage(&|| true);
        assert!(
            is_staged || run.missing.get().is_some(),
            "staging has failed although all its requests were answered"
        );
        match run.missing.get() {
            Some(step) => step.clone(),
            None => (workspace.install()).map_or(ProgramStep::End, |install| {
                ProgramStep::Install(install, Box::new(answer))
            }),
        }
    }
}

/// Returns the key that an encoded query reserves, if any.
fn reserved_by(query: &Bytes) -> Option<Bytes> {
    match Query::decode(query) {
        Ok(Query::Heads {
            keys,
            reservation: Some(_),
        }) => Some(query.slice_ref(keys[0].0)),
        _ => None,
    }
}

impl Run<'_> {
    fn read(&self, query: &Query<'_>) -> Option<&Answer> {
        self.answer(query.encode(), ProgramStep::Fetch)
    }

    fn answer(&self, request: Bytes, step: fn(Bytes) -> ProgramStep) -> Option<&Answer> {
        let answer = self.program.fetched.get(&request);
        if answer.is_none() {
            self.missing.get_or_init(|| step(request));
        }
        answer
    }
}

impl Source for Run<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        let waits = !self.has_keys.get();
        self.has_keys.set(!waits || !keys.is_empty());
        let reservation = self.program.holder.map(|holder| Reservation {
            holder,
            waits,
            is_reader: false,
        });
        let head = |key: &Bytes| {
            let keys = vec![Slice(key)];
            let Answer::Values(rows) = self.read(&Query::Heads { keys, reservation })? else {
                panic!("a read of heads is answered with rows");
            };
            let record = rows[0].clone().and_then(Record::decode);
            Some(FetchedHead { record, skew_ms: 0 })
        };
        keys.iter().map(head).collect()
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        let holder = self.program.holder;
        let count = if is_queue(read.key.0) {
            PAGE_PARTS
        } else {
            u32::MAX
        };
        let Answer::Page(page) = self.read(&Query::Members(Members {
            holder,
            count,
            ..read
        }))?
        else {
            panic!("a read of members is answered with a page");
        };
        Some(page.clone())
    }

    fn stage(&self, piece: Stage<'_>) -> Option<(u64, u64)> {
        let piece = Command::Stage(Stage {
            keep_ms: self.program.keep_ms?,
            ..piece
        });
        Stage::receipt(self.answer(piece.encode(), ProgramStep::Stage)?)
    }

    fn random_for_value(&self) -> Option<u64> {
        Some(self.program.random)
    }

    /// Returns 0, because no queue has a deadline.
    fn time(&self) -> u64 {
        0
    }
}
