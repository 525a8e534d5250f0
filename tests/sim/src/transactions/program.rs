//! Runs a command as a program, with the product's `Workspace`.
//!
//! The workspace blocks while it fetches rows, which a simulated client cannot do. So the command runs again from its
//! start after each answer, until it needs no further row.

use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::program::{FetchedHead, Source, Workspace};
use flotilla_kv::query::fetch::{Members, Reservation};
use flotilla_kv::record::Record;
use flotilla_kv::{Answer, Query, Slice, Step};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// The number of parts in a page of members. It is small, so that a short queue needs several pages.
const PAGE_PARTS: u32 = 4;

/// A command, and the rows that were fetched for it so far.
#[derive(Clone, Debug)]
pub(super) struct Program {
    command: Bytes,
    /// The ID under which the program reserves its keys, if it does.
    holder: Option<u64>,
    /// The answer to each encoded query.
    fetched: BTreeMap<Bytes, Answer>,
    /// The next step.
    pub(super) next: ProgramStep,
}

/// The step that a program needs next.
#[derive(Clone, Debug)]
pub(super) enum ProgramStep {
    /// This encoded query must be answered.
    Fetch(Bytes),
    /// This encoded command must be applied, and the program then has this answer.
    Install(Bytes, Box<Answer>),
    /// The program ends without a change.
    End,
}

/// One run of a program's command.
struct Run<'p> {
    program: &'p Program,
    /// The first query that has no answer yet.
    missing: OnceCell<Bytes>,
}

impl Program {
    pub(super) fn new(command: Bytes, holder: Option<u64>) -> Program {
        let mut program = Program {
            command,
            holder,
            fetched: BTreeMap::new(),
            next: ProgramStep::End,
        };
        program.next = program.run();
        program
    }

    /// Continues with the answer to the request in `next`. The answer `Nil` means that a key has changed, and ends
    /// the program.
    pub(super) fn advance(&mut self, answer: Answer) {
        if let ProgramStep::Fetch(query) = std::mem::replace(&mut self.next, ProgramStep::End)
            && answer != Answer::Nil
        {
            self.fetched.insert(query, answer);
            self.next = self.run();
        }
    }

    /// Returns each key that the program is known to have reserved, with the encoded query that releases it.
    pub(super) fn releases(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.fetched.keys().filter_map(|query| {
            let Ok(Query::Heads { keys, .. }) = Query::decode(query) else {
                return None;
            };
            let (key, holder) = (keys[0], self.holder?);
            Some((query.slice_ref(key.0), Query::Release { key, holder }.encode()))
        })
    }

    fn run(&self) -> ProgramStep {
        let run = Run {
            program: self,
            missing: OnceCell::new(),
        };
        let mut workspace = Workspace::new(&run, &[]);
        let answer = workspace.run(Step::Write(Slice(&self.command)));
        let answer = Answer::decode(answer).expect("a workspace answers with an answer");
        match run.missing.get() {
            Some(query) => ProgramStep::Fetch(query.clone()),
            None => (workspace.install()).map_or(ProgramStep::End, |install| {
                ProgramStep::Install(install, Box::new(answer))
            }),
        }
    }
}

impl Run<'_> {
    fn read(&self, query: &Query<'_>) -> Option<&Answer> {
        let query = query.encode();
        let answer = self.program.fetched.get(&query);
        if answer.is_none() {
            self.missing.get_or_init(|| query);
        }
        answer
    }
}

impl Source for Run<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        let reservation = self
            .program
            .holder
            .map(|holder| Reservation { holder, waits: true });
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
        let (holder, count) = (self.program.holder, PAGE_PARTS);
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

    /// Returns 0, because no queue has a deadline.
    fn time(&self) -> u64 {
        0
    }
}
