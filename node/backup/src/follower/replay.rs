//! Runs a batch of writes against the rows of the cluster, and returns their changes without installing them.
//!
//! One round trip for each row would be too slow. So the batch first makes *trial* runs, in which a row that
//! has not been fetched counts as absent. The rows that a trial has missed are then fetched together. Only a
//! run that has missed nothing counts.

use crate::rows::RowClient;
use crate::{Error, Result};
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::program::{FetchedHead, Source, Workspace};
use flotilla_kv::query::fetch::Members;
use flotilla_kv::spans::protocol::{WantedParts, WantedRows};
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{Answer, Direction, Tree};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use tokio::runtime::Handle;

/// The size of the rows that a batch of several writes may fetch, and of those that it may change.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The number of trials after which a run waits for each row that it lacks.
const TRIALS_MAX: usize = 4;

/// An encoded write with the time of its arrival.
pub(super) type TimedWrite = (Bytes, u64);

/// The result of a batch.
pub(super) struct BatchResult {
    /// The encoded `Command::Install`, or `None` if nothing has changed.
    pub(super) install: Option<Bytes>,
    /// The index and the error of each write that has failed.
    pub(super) failures: Vec<(usize, String)>,
}

/// Runs `writes`. Returns `None` if they need too much memory together. This blocks the thread.
pub(super) fn run(client: &RowClient, writes: &[TimedWrite]) -> Result<Option<BatchResult>> {
    let bytes_max = if writes.len() > 1 {
        BATCH_BYTES_MAX
    } else {
        usize::MAX
    };
    let mut rows = FetchedRows {
        client,
        trial: 0,
        known: RefCell::default(),
        missed: RefCell::default(),
        bytes_left: Cell::new(bytes_max),
        error: RefCell::default(),
    };
    for footprint in writes.iter().filter_map(|(write, _)| Footprint::of_write(write)) {
        rows.missed
            .get_mut()
            .extend(footprint.keys().map(|key| WantedRows {
                key: key.to_vec(),
                parts: None,
            }));
    }
    loop {
        rows.fetch(rows.missed.take().into_iter().collect());
        rows.trial += 1;
        let mut workspace = Workspace::new(&rows, &[]);
        let mut failures = Vec::new();
        for (at, (write, time_ms)) in writes.iter().enumerate() {
            failures.extend(failure_in(workspace.replay(write, *time_ms)).map(|error| (at, error)));
            workspace.checkpoint();
            rows.error.take().map_or(Ok(()), Err)?;
            if rows.bytes_left.get() == 0 || workspace.changed().1 > bytes_max {
                return Ok(None);
            }
        }
        if rows.missed.borrow().is_empty() {
            return Ok(Some(BatchResult {
                install: workspace.install(),
                failures,
            }));
        }
    }
}

fn failure_in(answer: Bytes) -> Option<String> {
    match Answer::decode(answer)? {
        Answer::Failed(failure) => Some(failure.to_string()),
        Answer::Tree(Tree::Error(text)) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}

/// The rows that the runs of one batch share. They cannot change, because the follower is their only writer.
struct FetchedRows<'c> {
    client: &'c RowClient,
    /// The number of the current run, from 1.
    trial: usize,
    known: RefCell<BTreeMap<WantedRows, Answer>>,
    missed: RefCell<BTreeSet<WantedRows>>,
    bytes_left: Cell<usize>,
    error: RefCell<Option<Error>>,
}

impl FetchedRows<'_> {
    fn fetch(&self, wanted: Vec<WantedRows>) {
        if self.error.borrow().is_some() || wanted.is_empty() {
            return;
        }
        match Handle::current().block_on(self.client.read(&wanted, &self.bytes_left)) {
            Ok(_) if self.bytes_left.get() == 0 => {}
            Ok(answers) => self.known.borrow_mut().extend(wanted.into_iter().zip(answers)),
            Err(error) => drop(self.error.replace(Some(error.into()))),
        }
    }

    /// Returns the answer for some rows of `key`. During the first `trials` runs, it does not wait for them.
    fn get(&self, key: &[u8], parts: Option<WantedParts>, trials: usize) -> Option<Answer> {
        let wanted = WantedRows {
            key: key.to_vec(),
            parts,
        };
        if let Some(answer) = self.known.borrow().get(&wanted) {
            return Some(answer.clone());
        }
        if self.trial <= trials {
            self.missed.borrow_mut().insert(wanted);
            return None;
        }
        self.fetch(vec![wanted.clone()]);
        self.known.borrow().get(&wanted).cloned()
    }

    fn page(&self, key: &[u8], parts: WantedParts, trials: usize) -> Page {
        match self.get(key, Some(parts), trials) {
            Some(Answer::Page(page)) => page,
            _ => Page::default(),
        }
    }
}

impl Source for FetchedRows<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        let head = |key: &Bytes| match self.get(key, None, TRIALS_MAX) {
            Some(Answer::Record(record)) => FetchedHead {
                record: Some(record),
                skew_ms: 0,
            },
            _ => FetchedHead::default(),
        };
        Some(keys.iter().map(head).collect())
    }

    /// Leaves a page out of only the first run, because each further page of a scan would need another one.
    fn members(&self, read: Members<'_>) -> Option<Page> {
        let parts = WantedParts {
            start: read.start.0.to_vec(),
            end: Some(read.end.0.to_vec()),
            direction: read.direction,
            count: read.count,
        };
        Some(self.page(read.key.0, parts, 1))
    }

    fn member(&self, key: &[u8], part: &[u8]) -> Option<Option<Bytes>> {
        let parts = WantedParts {
            start: part.to_vec(),
            end: None,
            direction: Direction::Forward,
            count: 1,
        };
        Some(
            self.page(key, parts, TRIALS_MAX)
                .rows
                .pop()
                .map(|(_, value)| value.unwrap_or_default()),
        )
    }

    fn time(&self) -> u64 {
        0
    }
}
