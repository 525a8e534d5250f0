//! The scrubber: reads everything durable while the node runs, a slice at a time, and compares it with its checksums.
//! redb verifies no page that it reads, and a damaged one can hide rows. It takes no part in what others write: no
//! transaction pins pages for it, and no lock is held while it reads, except that of the header's two slots.
//!
//! A page is verified by what names it, from redb's header down, each slice anew; keys remember how far the last slice
//! came. What a slice finds wrong is damage only if redb's header was not written meanwhile: until then, redb does not
//! overwrite a page of the commit that the header names. In the log, the ring's tail says the same.

use crate::database::file::StateFile;
use crate::database::pages::{Commit, DEPTH_MAX, Node, PageRef, RowPlace, Tree, Widths, verify};
use crate::database::tables::{PAGES, unseal};
use crate::format::codec::Malformed;
use crate::format::header::Position;
use Fault::Damage;
use std::io;
use std::ops::Range;
use std::time::Instant;

/// A pass under way.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    pub(crate) stage: Stage,
    /// Read in this pass.
    pub(crate) bytes: u64,
    /// `None`: no pass is under way.
    pub(crate) began: Option<Instant>,
    /// The slices in a row in which a read failed.
    pub(crate) failed_reads: u32,
    /// What was read, by kind.
    #[cfg(test)]
    pub(crate) seen: Vec<(String, Range<u64>)>,
}

/// What a pass is at.
#[derive(Debug, Default)]
pub(crate) enum Stage {
    /// The two slots of the header.
    #[default]
    Headers,
    /// Our tables.
    Tables(Tables),
    /// redb's own tables.
    System(Tables),
    /// The log, up to this record: what the pass found when it came here.
    Log(Position, u64),
}

/// How far a pass came in a table of tables.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    /// The last table that is done.
    done: Option<Vec<u8>>,
    /// How far it came in the next one.
    rest: Option<TableProgress>,
}

#[derive(Clone, Debug)]
struct TableProgress {
    name: Vec<u8>,
    /// Rows up to this key are verified.
    after: Option<Vec<u8>>,
    rows: u64,
    /// Changes of redb's header when the table was begun.
    since: u64,
}

/// What one slice did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) bytes: u64,
    /// The pass is done.
    pub(crate) is_last: bool,
}

/// The reason why a slice failed.
#[derive(Debug)]
pub(crate) enum Fault {
    /// Bytes were read, and are wrong.
    Damage(String),
    /// A read failed. That says nothing about what is stored.
    Unreadable(io::Error),
}

impl From<Malformed> for Fault {
    fn from(malformed: Malformed) -> Fault {
        Damage(malformed.0.to_string())
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Damage(format!("the file is cut short: {error}")),
            _ => Fault::Unreadable(error),
        }
    }
}

/// What a slice may still read.
#[derive(Debug)]
pub(crate) struct Budget {
    most: u64,
    pub(crate) read: u64,
    #[cfg(test)]
    pub(crate) seen: Vec<(String, Range<u64>)>,
}

impl Budget {
    pub(crate) fn new(most: u64) -> Budget {
        Budget {
            most,
            read: 0,
            #[cfg(test)]
            seen: Vec::new(),
        }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.read >= self.most
    }

    #[cfg(test)]
    pub(crate) fn see(&mut self, kind: &str, place: impl FnOnce() -> Range<u64>) {
        self.seen.push((kind.to_string(), place()));
    }

    #[cfg(not(test))]
    pub(crate) fn see(&mut self, _kind: &str, _place: impl FnOnce() -> Range<u64>) {}
}

/// Verifies a row.
pub(crate) type CheckRow = fn(&[u8], &[u8]) -> Result<(), Malformed>;

/// Verifies a sealed row.
pub(crate) fn unsealed(key: &[u8], row: &[u8]) -> Result<(), Malformed> {
    unseal(key, row).map(drop)
}

/// Reads pages of one commit.
pub(crate) struct Reader<'a> {
    pub(crate) file: &'a StateFile,
    pub(crate) commit: &'a Commit,
    pub(crate) changes: u64,
}

impl Reader<'_> {
    /// True: all tables are done.
    pub(crate) fn go_on(
        &self,
        all: Tree,
        tables: &mut Tables,
        budget: &mut Budget,
        row: Option<CheckRow>,
    ) -> Result<bool, Fault> {
        while !budget.is_spent() {
            let Some((name, tree)) = self.next_table(all, tables.done.as_deref(), budget)? else {
                return Ok(true);
            };
            let rest = tables.rest.take().filter(|rest| rest.name == name);
            let rest = tables.rest.insert(rest.unwrap_or(TableProgress {
                name,
                after: None,
                rows: 0,
                since: self.changes,
            }));
            if !self.go_on_in(tree, rest, budget, row)? {
                return Ok(false);
            }
            tables.done = tables.rest.take().map(|rest| rest.name);
        }
        Ok(false)
    }

    /// The first table behind this one.
    fn next_table(
        &self,
        all: Tree,
        done: Option<&[u8]>,
        budget: &mut Budget,
    ) -> Result<Option<(Vec<u8>, Tree)>, Fault> {
        let mut next: Option<(Vec<u8>, Tree)> = None;
        let mut take = |name: &[u8], row: &[u8]| {
            if next.is_none() && done.is_none_or(|done| name > done) {
                next = Some((name.to_vec(), Tree::of_row(row)?));
            }
            Ok(())
        };
        let mut walk = Walk {
            reader: self,
            kind: "tables",
            widths: all.widths,
            after: None,
            resumes: false,
            rows: 0,
            check: &mut take,
        };
        let mut whole = Budget::new(u64::MAX);
        walk.tree(all, &mut whole)?;
        let rows = walk.rows;
        budget.read += whole.read;
        #[cfg(test)]
        budget.seen.append(&mut whole.seen);
        same_rows("of tables", rows, all.rows)?;
        Ok(next)
    }

    /// Walks on in a table. True: it is done. redb's own tables are small and do not order their keys as bytes, so they
    /// are walked whole.
    fn go_on_in(
        &self,
        tree: Tree,
        rest: &mut TableProgress,
        budget: &mut Budget,
        row: Option<CheckRow>,
    ) -> Result<bool, Fault> {
        let name = String::from_utf8_lossy(&rest.name).into_owned();
        // Only redb's checksum covers a page of an object here. Readers verify the blocks in it.
        let check_row = row.filter(|_| name != redb::TableHandle::name(&PAGES));
        let mut check = |key: &[u8], value: &[u8]| check_row.map_or(Ok(()), |row| row(key, value));
        let mut walk = Walk {
            reader: self,
            kind: &name,
            widths: tree.widths,
            after: rest.after.take(),
            resumes: row.is_some(),
            rows: 0,
            check: &mut check,
        };
        let walked = walk.tree(tree, budget);
        rest.after = walk.after.take();
        rest.rows += walk.rows;
        let is_done = walked.map_err(|fault| match fault {
            Damage(what) => Damage(format!("table {name}: {what}")),
            unreadable => unreadable,
        })?;
        // Rows can be counted only while nothing changes them.
        if is_done && rest.since == self.changes {
            same_rows(&name, rest.rows, tree.rows)?;
        }
        Ok(is_done)
    }

    pub(crate) fn read(
        &self,
        page: PageRef,
        widths: Widths,
        kind: &str,
        budget: &mut Budget,
    ) -> Result<(Vec<u8>, Node), Fault> {
        let place = self.commit.place(page)?;
        if place.end > self.file.bytes() {
            return Err(Damage("a page of redb lies behind its end".into()));
        }
        let bytes = usize::try_from(place.end - place.start).expect("redb's pages are at most 4 GiB");
        let mut bytes = vec![0; bytes];
        self.file.read_stored(place.start, &mut bytes)?;
        budget.read += bytes.len() as u64;
        let node = verify(&bytes, page, widths)
            .map_err(|malformed| Damage(format!("{} (at byte {})", malformed.0, place.start)))?;
        budget.see(&format!("{kind} {}", node.name()), || place);
        Ok((bytes, node))
    }
}

impl Node {
    fn name(&self) -> &'static str {
        match self {
            Node::Leaf(_) => "leaf",
            Node::Branch(_) => "branch",
        }
    }
}

fn same_rows(name: &str, found: u64, expected: u64) -> Result<(), Fault> {
    match found == expected {
        true => Ok(()),
        false => Err(Damage(format!(
            "table {name} shows {found} rows, but should have {expected}"
        ))),
    }
}

/// Hears of each row behind `Walk::after`.
type EachRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Malformed> + 'a;

/// A walk over a tree's pages, in key order.
struct Walk<'a> {
    reader: &'a Reader<'a>,
    kind: &'a str,
    widths: Widths,
    /// Rows up to this key are verified.
    after: Option<Vec<u8>>,
    /// Whether keys are ordered as bytes, so that a walk can end early and be resumed.
    resumes: bool,
    /// Rows behind `after`.
    rows: u64,
    check: &'a mut EachRow<'a>,
}

impl Walk<'_> {
    /// True: the end was reached.
    fn tree(&mut self, tree: Tree, budget: &mut Budget) -> Result<bool, Fault> {
        match tree.root {
            None => Ok(true),
            Some(root) => self.page(root, 0, budget),
        }
    }

    fn page(&mut self, page: PageRef, depth: usize, budget: &mut Budget) -> Result<bool, Fault> {
        if depth > DEPTH_MAX {
            return Err(Damage("redb's pages name each other in a circle".into()));
        }
        let (bytes, node) = self.reader.read(page, self.widths, self.kind, budget)?;
        match node {
            Node::Branch(children) => {
                for (child, last) in children {
                    let is_done = last.is_some_and(|last| self.is_verified(&bytes[last]));
                    if !is_done && !self.page(child, depth + 1, budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Node::Leaf(rows) => {
                let is_new = self.leaf(&bytes, &rows)?;
                Ok(!(is_new && self.resumes && budget.is_spent()))
            }
        }
    }

    fn is_verified(&self, key: &[u8]) -> bool {
        self.resumes && self.after.as_deref().is_some_and(|after| key <= after)
    }

    /// False: all of it was verified before. A slice must come further, whatever it may read: the last leaf of the one
    /// before is read again when the key behind it in the branch is not its last one.
    fn leaf(&mut self, bytes: &[u8], rows: &[RowPlace]) -> Result<bool, Fault> {
        let mut before: Option<&[u8]> = None;
        for (key, value) in rows {
            let key = &bytes[key.clone()];
            if self.resumes && before.is_some_and(|before| key <= before) {
                return Err(Damage("keys are not in order".into()));
            }
            before = Some(key);
            if !self.is_verified(key) {
                (self.check)(key, &bytes[value.clone()])?;
                self.rows += 1;
            }
        }
        match before.filter(|last| self.resumes && !self.is_verified(last)) {
            None => Ok(false),
            Some(last) => {
                self.after = Some(last.to_vec());
                Ok(true)
            }
        }
    }
}
