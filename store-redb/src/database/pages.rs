//! Parses redb's file format: the file header, the page checksums, and the children and rows of a page.
//!
//! Only this module, `free_pages.rs` and `dead_leaves.rs` depend on version 3 of that format. This one parses
//! enough to verify pages, and to locate a row in the file. The version of redb is pinned, and a test compares
//! this parser with redb. The module does no I/O itself.

use crate::format::codec::Malformed;
use crate::limits::PAGE_BYTES;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_128;

/// The length of redb's file header, which consists of a fixed part and two commit slots.
pub(crate) const HEADER_BYTES: usize = FIXED_BYTES + 2 * SLOT_BYTES;

const MAGIC: &[u8] = b"redb\x1a\x0a\xa9\x0d\x0a";
const FLAGS_AT: usize = 9;
const PAGE_BYTES_AT: usize = 12;
const STRETCH_HEADER_PAGES_AT: usize = 16;
const STRETCH_PAGES_AT: usize = 20;
const STRETCHES_AT: usize = 24;
const LAST_STRETCH_PAGES_AT: usize = 28;
const FIXED_BYTES: usize = 64;

const SLOT_BYTES: usize = 128;
const SLOT_CHECKSUM_AT: usize = SLOT_BYTES - 16;
const SLOT_FORMAT: u8 = 3;
const ROOTS_AT: usize = 8;
const ROOT_BYTES: usize = 32;

/// The flag bit that selects which of redb's two commit slots is current.
const PRIMARY: u8 = 1;

pub(super) const LEAF: u8 = 1;
const BRANCH: u8 = 2;
const LEAF_FIXED: usize = 4;
const BRANCH_FIXED: usize = 8;
const CHECKSUM_BYTES: usize = 16;
const NUMBER_BYTES: usize = 8;
const OFFSET_BYTES: usize = 4;

/// The maximum depth of a redb tree. A longer chain of pages must be a cycle.
pub(crate) const DEPTH_MAX: usize = 64;

/// The maximum order of a redb page. A page of order `n` is 2^n times as large as the smallest page.
pub(super) const ORDER_MAX: u64 = 20;

/// A reference to a redb page, which consists of the page's number and its expected checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageRef {
    number: u64,
    checksum: u128,
}

/// The fixed widths of a tree's keys and values. `None` means that the width is variable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Widths {
    key: Option<usize>,
    value: Option<usize>,
}

/// The root and the metadata of a B-tree in redb.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tree {
    /// The root page, or `None` if the tree is empty.
    pub(crate) root: Option<PageRef>,
    /// The number of rows that the tree should have, according to redb.
    pub(crate) rows: u64,
    pub(crate) widths: Widths,
}

/// The current commit in redb's file header, together with the layout of the file. The file consists of
/// *stretches*, each of which has header pages followed by data pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    stretch_header_pages: u64,
    stretch_pages: u64,
    /// The tree that maps the name of each of the store's tables to that table's tree.
    pub(crate) tables: Tree,
    /// The tree that maps the name of each of redb's system tables to that table's tree.
    pub(crate) system: Tree,
}

/// The byte ranges of a row's key and value within a page.
pub(crate) type RowPlace = (Range<usize>, Range<usize>);

/// A child of a branch page, with the byte range in the branch of the largest key that the child may contain.
/// The last child has no such key.
pub(crate) type Child = (PageRef, Option<Range<usize>>);

/// The parsed content of a verified page.
#[derive(Debug)]
pub(crate) enum Node {
    /// A leaf page with its rows, in key order.
    Leaf(Vec<RowPlace>),
    /// A branch page with its children, in key order.
    Branch(Vec<Child>),
}

const TOO_SHORT: Malformed = Malformed("a redb page is truncated");

pub(super) fn array<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], Malformed> {
    let found = bytes.get(at..).and_then(<[u8]>::first_chunk);
    found.copied().ok_or(TOO_SHORT)
}

pub(super) fn number_u16(bytes: &[u8], at: usize) -> Result<usize, Malformed> {
    Ok(usize::from(u16::from_le_bytes(array(bytes, at)?)))
}

pub(super) fn number_u32(bytes: &[u8], at: usize) -> Result<usize, Malformed> {
    usize::try_from(u32::from_le_bytes(array(bytes, at)?)).map_err(|_| TOO_SHORT)
}

/// Returns the minimum length of a redb file that starts with `header`, or `None` if that is not a redb
/// header.
///
/// The file may be longer, because redb grows it before updating the header, and shrinks it afterwards.
pub(crate) fn file_bytes(header: &[u8]) -> Option<u64> {
    let number = |at| number_u32(header, at).ok().map(|number| number as u64);
    let before = number(STRETCH_HEADER_PAGES_AT)?;
    let last = number(LAST_STRETCH_PAGES_AT)?;
    let whole = number(STRETCHES_AT)?.saturating_mul(before + number(STRETCH_PAGES_AT)?);
    let pages = whole.saturating_add(1 + if last > 0 { before + last } else { 0 });
    header
        .starts_with(MAGIC)
        .then(|| pages.saturating_mul(PAGE_BYTES))
}

impl Commit {
    /// Verifies redb's file header, and decodes its current commit.
    pub(crate) fn decode(header: &[u8; HEADER_BYTES]) -> Result<Commit, Malformed> {
        if !header.starts_with(MAGIC) || number_u32(header, PAGE_BYTES_AT)? as u64 != PAGE_BYTES {
            return Err(Malformed("redb's header has a wrong magic number or page size"));
        }
        let slot = usize::from(header[FLAGS_AT] & PRIMARY);
        let (slots, _) = header[FIXED_BYTES..].as_chunks::<SLOT_BYTES>();
        let slot = &slots[slot];
        if slot[0] != SLOT_FORMAT {
            return Err(Malformed("redb's header has an unknown format"));
        }
        let checksum = u128::from_le_bytes(array(slot, SLOT_CHECKSUM_AT)?);
        if checksum != xxh3_128(&slot[..SLOT_CHECKSUM_AT]) {
            return Err(Malformed("the checksum of redb's header does not match"));
        }
        Ok(Commit {
            stretch_header_pages: number_u32(header, STRETCH_HEADER_PAGES_AT)? as u64,
            stretch_pages: number_u32(header, STRETCH_PAGES_AT)? as u64,
            tables: Tree::decode(slot[1], slot, ROOTS_AT)?,
            system: Tree::decode(slot[2], slot, ROOTS_AT + ROOT_BYTES)?,
        })
    }

    /// Returns the byte range of `page` in the state file.
    pub(crate) fn place(&self, page: PageRef) -> Result<Range<u64>, Malformed> {
        self.place_of(page.number)
    }

    pub(super) fn place_of(&self, number: u64) -> Result<Range<u64>, Malformed> {
        let order = number >> 59;
        if order > ORDER_MAX {
            return Err(Malformed("a redb page has an impossible size"));
        }
        let index = number & (0xf_ffff >> order);
        let stretch = number >> 20 & 0xf_ffff;
        let bytes = PAGE_BYTES << order;
        let stretch_bytes = (self.stretch_header_pages + self.stretch_pages) * PAGE_BYTES;
        let start =
            PAGE_BYTES + stretch * stretch_bytes + self.stretch_header_pages * PAGE_BYTES + index * bytes;
        Ok(start..start + bytes)
    }
}

/// A function that receives the key and the value of a row.
pub(crate) type EachRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Malformed> + 'a;

/// A function that reads bytes of the state file at an offset.
pub(crate) type ReadAt<'a, E> = dyn Fn(u64, &mut [u8]) -> Result<(), E> + 'a;

impl Commit {
    /// Reads and verifies a page.
    pub(super) fn node<E: From<Malformed>>(
        &self,
        page: PageRef,
        widths: Widths,
        read: &ReadAt<'_, E>,
    ) -> Result<(Vec<u8>, Node), E> {
        let place = self.place(page)?;
        let mut bytes = vec![0; (place.end - place.start) as usize];
        read(place.start, &mut bytes)?;
        let node = verify(&bytes, page, widths)?;
        Ok((bytes, node))
    }

    /// Calls `each` for all rows of `tree`, in no particular order.
    pub(super) fn each_row<E: From<Malformed>>(
        &self,
        tree: Tree,
        read: &ReadAt<'_, E>,
        each: &mut EachRow<'_>,
    ) -> Result<(), E> {
        let mut pages = Vec::from_iter(tree.root);
        while let Some(page) = pages.pop() {
            match self.node(page, tree.widths, read)? {
                (_, Node::Branch(children)) => pages.extend(children.into_iter().map(|(child, _)| child)),
                (bytes, Node::Leaf(rows)) => {
                    for (key, value) in rows {
                        each(&bytes[key], &bytes[value])?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the tree of the table with this `name` in the list `tables`. The tree is empty if there is no
    /// such table.
    pub(crate) fn table<E: From<Malformed>>(
        &self,
        tables: Tree,
        name: &str,
        read: &ReadAt<'_, E>,
    ) -> Result<Tree, E> {
        let mut found = Tree::default();
        self.each_row(tables, read, &mut |key, row| {
            if key == name.as_bytes() {
                found = Tree::of_row(row)?;
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Returns each key of `keys` with the offset of its value in the file. The keys of `tree` must be
    /// big-endian numbers of eight bytes, and `length_of` must return the length of a key's value. If a
    /// single row fills a leaf, the offset is computed without reading that leaf.
    pub(crate) fn locate_values<E: From<Malformed>>(
        &self,
        tree: Tree,
        keys: Range<u64>,
        length_of: impl Fn(u64) -> usize,
        read: &ReadAt<'_, E>,
    ) -> Result<Vec<(u64, u64)>, E> {
        const ONLY_VALUE_AT: u64 = (LEAF_FIXED + OFFSET_BYTES + size_of::<u64>()) as u64;
        let mut found = Vec::new();
        let mut pages = Vec::from_iter(tree.root.map(|root| (root, keys)));
        while let Some((page, mut keys)) = pages.pop() {
            let place = self.place(page)?;
            let value_at = place.start + ONLY_VALUE_AT;
            if keys.end - keys.start == 1 && value_at + length_of(keys.start) as u64 == place.end {
                found.push((keys.start, value_at));
                continue;
            }
            let (bytes, node) = self.node(page, tree.widths, read)?;
            let number = |key: Range<usize>| array(&bytes[key], 0).map(u64::from_be_bytes);
            match node {
                Node::Branch(children) => {
                    for (child, last) in children {
                        let last = last.map_or(Ok(u64::MAX), number)?;
                        let end = last.saturating_add(1).min(keys.end);
                        if keys.start < end {
                            pages.push((child, keys.start..end));
                            keys.start = end;
                        }
                    }
                }
                Node::Leaf(rows) => {
                    for (key, value) in rows {
                        let key = Some(number(key)?).filter(|key| keys.contains(key));
                        found.extend(key.map(|key| (key, place.start + value.start as u64)));
                    }
                }
            }
        }
        Ok(found)
    }
}

impl Tree {
    /// Decodes a tree's root at offset `at`, as redb stores it in its header and in the table list. The
    /// returned tree has keys and values of variable width.
    fn decode(is_there: u8, bytes: &[u8], at: usize) -> Result<Tree, Malformed> {
        if is_there == 0 {
            return Ok(Tree::default());
        }
        let root = PageRef {
            number: u64::from_le_bytes(array(bytes, at)?),
            checksum: u128::from_le_bytes(array(bytes, at + NUMBER_BYTES)?),
        };
        Ok(Tree {
            root: Some(root),
            rows: u64::from_le_bytes(array(bytes, at + NUMBER_BYTES + CHECKSUM_BYTES)?),
            widths: Widths::default(),
        })
    }

    /// Decodes the tree that a row of redb's table list describes.
    pub(crate) fn of_row(row: &[u8]) -> Result<Tree, Malformed> {
        const ROWS_AT: usize = 1;
        const ROOT_AT: usize = ROWS_AT + 8;
        const KEY_AT: usize = ROOT_AT + 1 + ROOT_BYTES;
        const VALUE_AT: usize = KEY_AT + 1 + OFFSET_BYTES;
        let width = |at: usize| match array::<1>(row, at)? {
            [0] => Ok(None),
            _ => number_u32(row, at + 1).map(Some),
        };
        let [is_there] = array(row, ROOT_AT)?;
        Ok(Tree {
            rows: u64::from_le_bytes(array(row, ROWS_AT)?),
            widths: Widths {
                key: width(KEY_AT)?,
                value: width(VALUE_AT)?,
            },
            ..Tree::decode(is_there, row, ROOT_AT + 1)?
        })
    }
}

/// Verifies a page against its expected checksum, and parses it.
pub(crate) fn verify(bytes: &[u8], page: PageRef, widths: Widths) -> Result<Node, Malformed> {
    let count = number_u16(bytes, 2)?;
    let shape = Shape { bytes, count, widths };
    let end = match (bytes[0], count) {
        (LEAF, 1..) => shape.value_end(count - 1)?,
        (BRANCH, 1..) => shape.separator_end(count - 1)?,
        _ => return Err(Malformed("a redb page is neither a leaf nor a branch")),
    };
    if xxh3_128(bytes.get(..end).ok_or(TOO_SHORT)?) != page.checksum {
        return Err(Malformed("a redb page does not match its checksum"));
    }
    match bytes[0] {
        LEAF => shape.rows().map(Node::Leaf),
        _ => shape.children().map(Node::Branch),
    }
}

/// Computes the offsets of the fields in a redb page.
///
/// A leaf holds the end offsets of its keys, the end offsets of its values, the keys, and the values. A
/// branch holds the checksums of its children, their page numbers, the end offsets of the separator keys, and
/// those keys. End offsets are omitted for keys and values of fixed width.
struct Shape<'a> {
    bytes: &'a [u8],
    /// The number of rows in a leaf, or of separator keys in a branch.
    count: usize,
    widths: Widths,
}

impl Shape<'_> {
    /// Returns the offset of the first key in a leaf.
    fn keys_at(&self) -> usize {
        let offsets = usize::from(self.widths.key.is_none()) + usize::from(self.widths.value.is_none());
        LEAF_FIXED + offsets * OFFSET_BYTES * self.count
    }

    fn key_end(&self, row: usize) -> Result<usize, Malformed> {
        match self.widths.key {
            Some(width) => fixed_end(self.keys_at(), width, row),
            None => number_u32(self.bytes, LEAF_FIXED + OFFSET_BYTES * row),
        }
    }

    fn value_end(&self, row: usize) -> Result<usize, Malformed> {
        let keys = usize::from(self.widths.key.is_none()) * self.count;
        match self.widths.value {
            Some(width) => fixed_end(self.key_end(self.count - 1)?, width, row),
            None => number_u32(self.bytes, LEAF_FIXED + OFFSET_BYTES * (keys + row)),
        }
    }

    fn rows(&self) -> Result<Vec<RowPlace>, Malformed> {
        let mut rows = Vec::with_capacity(self.count);
        let mut key_at = self.keys_at();
        let mut value_at = self.key_end(self.count - 1)?;
        for row in 0..self.count {
            let key_end = self.key_end(row)?;
            let value_end = self.value_end(row)?;
            rows.push((self.part(key_at..key_end)?, self.part(value_at..value_end)?));
            key_at = key_end;
            value_at = value_end;
        }
        Ok(rows)
    }

    /// Returns the offset in a branch at which the end offsets of the separator keys start.
    fn separator_ends_at(&self) -> usize {
        BRANCH_FIXED + (CHECKSUM_BYTES + NUMBER_BYTES) * (self.count + 1)
    }

    fn separators_at(&self) -> usize {
        let offsets = usize::from(self.widths.key.is_none());
        self.separator_ends_at() + offsets * OFFSET_BYTES * self.count
    }

    fn separator_end(&self, key: usize) -> Result<usize, Malformed> {
        match self.widths.key {
            Some(width) => fixed_end(self.separators_at(), width, key),
            None => number_u32(self.bytes, self.separator_ends_at() + OFFSET_BYTES * key),
        }
    }

    fn children(&self) -> Result<Vec<Child>, Malformed> {
        let mut children = Vec::with_capacity(self.count + 1);
        let mut key_at = self.separators_at();
        for child in 0..=self.count {
            let numbers_at = BRANCH_FIXED + CHECKSUM_BYTES * (self.count + 1);
            let page = PageRef {
                checksum: u128::from_le_bytes(array(self.bytes, BRANCH_FIXED + CHECKSUM_BYTES * child)?),
                number: u64::from_le_bytes(array(self.bytes, numbers_at + NUMBER_BYTES * child)?),
            };
            let key = if child < self.count {
                let end = self.separator_end(child)?;
                let key = self.part(key_at..end)?;
                key_at = end;
                Some(key)
            } else {
                None
            };
            children.push((page, key));
        }
        Ok(children)
    }

    /// Returns `range` if it lies within the page, and an error otherwise.
    fn part(&self, range: Range<usize>) -> Result<Range<usize>, Malformed> {
        self.bytes.get(range.clone()).map(|_| range).ok_or(TOO_SHORT)
    }
}

fn fixed_end(start: usize, width: usize, index: usize) -> Result<usize, Malformed> {
    let end = width
        .checked_mul(index + 1)
        .and_then(|bytes| bytes.checked_add(start));
    end.ok_or(TOO_SHORT)
}
