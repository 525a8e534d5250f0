//! Verifies the pages of the state file against their checksums for the scrubber, which `engine/scrubber.rs`
//! runs.
//!
//! redb does not verify the pages that it reads, and a damaged page can hide rows. The scrubber therefore
//! reads all durable data while the node runs, one small *slice* at a time. It does not interfere with
//! writers. It opens no transaction, so it pins no pages, and the only lock that it holds during a read is
//! the one for the log's two header slots.
//!
//! A page's checksum is stored in its parent, so each slice starts at redb's header and descends from there.
//! It resumes after the last key that the previous slice verified.
//!
//! redb does not overwrite the pages of the commit in its header until it has written the next header. A
//! mismatch therefore counts as damage only if the header did not change during the slice. Likewise, an
//! invalid log record counts as damage only if the ring's tail has not passed it.

use crate::database::file::StateFile;
use crate::database::pages::{Commit, DEPTH_MAX, EachRow, Node, PageRef, RowPlace, Tree, Widths, verify};
use crate::database::tables::{PAGES, unseal};
use crate::format::codec::{self, Malformed, put_bytes};
use crate::format::header::Position;
use Fault::Damage;
use std::io;
use std::ops::Range;
use std::time::Instant;

/// The state of the current scrubber pass.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    pub(crate) stage: Stage,
    /// The number of bytes that this pass has read.
    pub(crate) bytes: u64,
    /// The time at which this pass started, or `None` if no pass is in progress.
    pub(crate) began: Option<Instant>,
    /// The number of consecutive slices in which a read failed.
    pub(crate) failed_reads: u32,
    /// The kind and the byte range of everything that was read, for tests.
    #[cfg(test)]
    pub(crate) seen: Vec<(String, Range<u64>)>,
}

/// The part of the store that a scrubber pass is verifying.
#[derive(Debug, Default)]
pub(crate) enum Stage {
    /// The two header slots of the log.
    #[default]
    Headers,
    /// The store's tables in the state file.
    Tables(Tables),
    /// redb's system tables.
    System(Tables),
    /// The log. Holds the position of the next record to verify, and the number of the record at which to
    /// stop. That number is the log's durable end when the pass reached this stage.
    Log(Position, u64),
}

/// The progress of a scrubber pass through a list of redb tables.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    /// The name of the last table that is completely verified.
    done: Option<Vec<u8>>,
    /// The progress within the table that is being verified.
    rest: Option<TableProgress>,
    /// The key of the table `pages` at which the objects begin that are newer than the pass. New objects get
    /// larger keys, so a pass without this limit would never end while they are written faster than it reads.
    pages_end: Option<[u8; 8]>,
}

impl Tables {
    pub(crate) fn before(pages_end: [u8; 8]) -> Tables {
        Tables {
            pages_end: Some(pages_end),
            ..Tables::default()
        }
    }

    /// Encodes the position from which a later process can continue the pass.
    ///
    /// ```text
    /// bookmark = pages-end(8) verified-table(length bytes) current-table(length bytes) last-key
    /// ```
    pub(crate) fn bookmark(&self) -> Vec<u8> {
        let mut row = self.pages_end.unwrap_or([0xff; 8]).to_vec();
        put_bytes(&mut row, self.done.as_deref().unwrap_or_default());
        let rest = self
            .rest
            .as_ref()
            .and_then(|rest| Some((&rest.name[..], rest.after.as_deref()?)));
        let (name, after) = rest.unwrap_or_default();
        put_bytes(&mut row, name);
        row.extend_from_slice(after);
        row
    }

    pub(crate) fn from_bookmark(row: &[u8]) -> Result<Tables, Malformed> {
        let mut reader = codec::Reader::new(row);
        Ok(Tables {
            pages_end: reader.take(8)?.try_into().ok(),
            done: Some(reader.bytes()?.to_vec()),
            rest: Some(TableProgress {
                name: reader.bytes()?.to_vec(),
                after: Some(reader.rest().to_vec()),
                rows: 0,
                since: None,
            }),
        })
    }
}

#[derive(Clone, Debug)]
struct TableProgress {
    name: Vec<u8>,
    /// The last key that was verified in this table.
    after: Option<Vec<u8>>,
    rows: u64,
    /// The value of `RedbHeader::changes` when the scrubber started on this table, or `None` if an earlier
    /// process did.
    since: Option<u64>,
}

/// The result of one slice, which is a small step of a scrubber pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) bytes: u64,
    /// Whether this slice completed the pass.
    pub(crate) is_last: bool,
}

/// The reason why a scrubber slice failed.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The read succeeded, but the data is damaged.
    Damage(String),
    /// A read failed. This does not imply that the stored data is damaged.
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
            io::ErrorKind::UnexpectedEof => Damage(format!("the file is truncated: {error}")),
            _ => Fault::Unreadable(error),
        }
    }
}

/// The number of bytes that a scrubber slice may read, and the number that it has read.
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

/// A function that verifies a row, given its key and its stored value.
pub(crate) type CheckRow = fn(&[u8], &[u8]) -> Result<(), Malformed>;

/// Verifies the checksum in front of a row's value.
pub(crate) fn unsealed(key: &[u8], row: &[u8]) -> Result<(), Malformed> {
    unseal(key, row).map(drop)
}

/// Reads and verifies the pages of one redb commit.
pub(crate) struct Reader<'a> {
    pub(crate) file: &'a StateFile,
    pub(crate) commit: &'a Commit,
    pub(crate) changes: u64,
}

impl Reader<'_> {
    /// Continues to verify the tables listed in `all` until `budget` is spent. Returns `true` if all tables
    /// are verified.
    pub(crate) fn verify_tables(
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
                since: Some(self.changes),
            }));
            let is_done = self.verify_table(tree, rest, budget, row)?;
            let end = tables
                .pages_end
                .filter(|_| rest.name == redb::TableHandle::name(&PAGES).as_bytes());
            if !is_done && end.is_none_or(|end| rest.after.as_deref() < Some(&end)) {
                return Ok(false);
            }
            tables.done = tables.rest.take().map(|rest| rest.name);
        }
        Ok(false)
    }

    /// Returns the name and the tree of the first table in `all` whose name sorts after `done`.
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

    /// Continues to verify one table. Returns `true` if the table is completely verified.
    ///
    /// redb's system tables, for which `row` is `None`, are verified in one step. They are small, and do not
    /// order their keys as bytes.
    fn verify_table(
        &self,
        tree: Tree,
        rest: &mut TableProgress,
        budget: &mut Budget,
        row: Option<CheckRow>,
    ) -> Result<bool, Fault> {
        let name = String::from_utf8_lossy(&rest.name).into_owned();
        // Rows of the table `pages` have no checksum of their own, so only redb's page checksum is verified
        // here. Readers verify the blocks in those rows.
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
        // The row count can only be compared if no commit happened while the table was being verified.
        if is_done && rest.since == Some(self.changes) {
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
            return Err(Damage("a redb page is beyond the end of the state file".into()));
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
    if found == expected {
        Ok(())
    } else {
        Err(Damage(format!(
            "table {name} shows {found} rows, but should have {expected}"
        )))
    }
}

/// A walk that verifies the pages of a redb tree in key order.
struct Walk<'a> {
    reader: &'a Reader<'a>,
    kind: &'a str,
    widths: Widths,
    /// The last key that was verified. The walk skips all rows up to and including it.
    after: Option<Vec<u8>>,
    /// Whether keys are ordered as bytes, so that a walk can end early and be resumed.
    resumes: bool,
    /// The number of rows that this walk has verified.
    rows: u64,
    check: &'a mut EachRow<'a>,
}

impl Walk<'_> {
    /// Verifies the pages of `tree` until `budget` is spent. Returns `true` if it reached the end of the
    /// tree.
    fn tree(&mut self, tree: Tree, budget: &mut Budget) -> Result<bool, Fault> {
        match tree.root {
            None => Ok(true),
            Some(root) => self.page(root, 0, budget),
        }
    }

    fn page(&mut self, page: PageRef, depth: usize, budget: &mut Budget) -> Result<bool, Fault> {
        if depth > DEPTH_MAX {
            return Err(Damage("redb's pages reference each other in a cycle".into()));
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

    /// Verifies the rows of a leaf. Returns `false` if all of them were already verified, or if the walk
    /// cannot be resumed.
    ///
    /// The caller must not end the slice at such a leaf, even if the budget is spent, because every slice
    /// must make progress. The last leaf of the previous slice is read again if its separator key in the
    /// branch is not its last key.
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
