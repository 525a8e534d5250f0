//! An open string, which is stored whole or in *pieces*.
//!
//! A whole string is the value of its key's row. A string in pieces is a collection of the kind [`Kind::String`], so
//! splits, snapshots, feeds, programs and backups need no code for it. Its length counts bytes. Each part is the number
//! of a piece, and holds that piece without its trailing zeros. A piece that has only zeros is not stored, so a sparse
//! bitmap takes little space.
//!
//! The first byte of the head's own fields is the logarithm of the size of a piece. A *note* may follow it, in which a
//! data type keeps a summary of the string's bytes. Every write of those bytes deletes the note.
//!
//! SET stores a whole string up to `WHOLE_BYTES_MAX`, because that is the fastest form to write and to read at once. Such
//! a string is divided when a command first changes a part of it. A longer one is written and read by a program, which
//! stages and fetches its pieces, so no log entry or message grows with it. Only commands of `ATOMIC_LEVEL` and programs
//! divide strings, so older log entries keep their effect. Every command can read both forms.

use super::map::Collection;
use crate::answer::Failure;
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{Kind, length_in_pieces};
use crate::keyspace::row_key::RowKey;
use crate::keyspace::state::{Direction, ReadOnly, State};
use crate::limits::{EDITED_BYTES_MAX, PIECE_BYTES, SKIMMED_PER_BYTE, STRING_BYTES_MAX, WHOLE_BYTES_MAX};
use crate::record::Record;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

const FAMILY: u8 = 0;

/// A callback that receives an offset and the bytes at that offset, and returns whether the scan continues.
pub(crate) type VisitBytes<'v> = &'v mut dyn FnMut(usize, &[u8]) -> ControlFlow<()>;

enum Form {
    /// The string is whole, and has not changed.
    Whole(Bytes),
    /// The string is whole, and has changed.
    Edited(Vec<u8>),
    /// The string is in pieces of this many bytes.
    Pieces(usize),
}

/// The handle of one string. It is empty if the key does not exist.
pub(crate) struct OpenString<'c> {
    /// The key, the deadline and the pieces. It has no parts while the string is whole.
    map: Collection<'c>,
    form: Form,
    exists: bool,
}

/// The change that saving an [`OpenString`] makes.
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation for each write"
)]
pub(super) enum StringChange<'c> {
    Whole(Bytes),
    Pieces(Collection<'c>),
}

fn part_of(number: usize) -> [u8; 5] {
    let mut part = [FAMILY; 5];
    part[1..].copy_from_slice(&(number as u32).to_be_bytes());
    part
}

/// Returns `bytes` without the zeros at their end, or `None` if they are all zero.
fn stored_form(bytes: &[u8]) -> Option<Bytes> {
    let blocks = bytes.as_rchunks::<32>().1.iter().rev();
    let zeros = 32 * blocks.take_while(|block| **block == [0; 32]).count();
    let last = bytes[..bytes.len() - zeros].iter().rposition(|byte| *byte != 0)?;
    Some(Bytes::copy_from_slice(&bytes[..=last]))
}

impl<'c> OpenString<'c> {
    /// Opens the string in `record`, which is the whole row of `key`. Fails if the key holds another type.
    pub(crate) fn new(
        state: &'c dyn State,
        budget: &'c Budget,
        key: &[u8],
        record: Option<Record>,
    ) -> Result<Self, Failure> {
        let mut string = OpenString::absent(state, budget, key);
        let Some(record) = record else {
            return Ok(string);
        };
        string.exists = true;
        string.map.deadline = record.deadline;
        if !record.is_collection {
            string.form = Form::Whole(record.value);
        } else if length_in_pieces(&record).is_some() {
            string.map.load(&record.value);
            // An import may have stored any head.
            let logarithm = string.map.meta().first().map_or(0, |byte| *byte).clamp(8, 16);
            string.form = Form::Pieces(1 << logarithm);
        } else {
            return Err(Failure::WrongType);
        }
        Ok(string)
    }

    fn absent(state: &'c dyn State, budget: &'c Budget, key: &[u8]) -> Self {
        OpenString {
            map: Collection::empty(state, budget, key, Kind::String),
            form: Form::Whole(Bytes::new()),
            exists: false,
        }
    }

    /// Returns `true` if the key existed when it was opened.
    pub(crate) fn exists(&self) -> bool {
        self.exists
    }

    /// Returns the length in bytes.
    pub(crate) fn len(&self) -> usize {
        match &self.form {
            Form::Whole(value) => value.len(),
            Form::Edited(value) => value.len(),
            Form::Pieces(_) => self.map.length as usize,
        }
    }

    /// Returns the note, which is empty unless [`Self::set_note`] has followed the last write.
    pub(crate) fn note(&self) -> &[u8] {
        self.map.meta().get(1..).unwrap_or_default()
    }

    /// Stores a short `note` with a string in pieces. It has no effect on a whole string.
    pub(crate) fn set_note(&mut self, note: &[u8]) {
        if let Form::Pieces(piece_bytes) = self.form {
            self.map.set_meta([&[piece_bytes.ilog2() as u8], note].concat());
        }
    }

    /// Charges for passing `bytes` bytes, which costs far less than handling as many bytes of elements.
    fn spend(&self, bytes: usize) -> Result<(), Failure> {
        let parts = usize::from(matches!(self.form, Form::Pieces(_)));
        self.map.budget.spend(parts, bytes / SKIMMED_PER_BYTE)
    }

    /// Visits the stored bytes within `range` in ascending order. All bytes that it skips are zero.
    pub(crate) fn scan(&self, range: Range<usize>, visit: VisitBytes<'_>) -> Result<(), Failure> {
        let stored = match self.form {
            Form::Pieces(_) => self.map.member_bytes as usize,
            Form::Whole(_) | Form::Edited(_) => self.len(),
        };
        self.spend(range.len().min(stored))?;
        self.scan_uncharged(range, visit);
        Ok(())
    }

    fn scan_uncharged(&self, range: Range<usize>, visit: VisitBytes<'_>) {
        let range = range.start..range.end.min(self.len());
        if range.is_empty() {
            return;
        }
        let mut visit_clipped = |offset: usize, bytes: &[u8]| {
            let start = range.start.max(offset);
            let end = range.end.min(offset + bytes.len());
            if start >= end {
                return ControlFlow::Continue(());
            }
            visit(start, &bytes[start - offset..end - offset])
        };
        let piece_bytes = match &self.form {
            Form::Whole(value) => return visit_clipped(0, value).continue_value().unwrap_or_default(),
            Form::Edited(value) => return visit_clipped(0, value).continue_value().unwrap_or_default(),
            Form::Pieces(piece_bytes) => *piece_bytes,
        };
        let mut visit_piece = |part: &[u8], piece: &Bytes| match *part {
            [FAMILY, a, b, c, d] => visit_clipped(
                u32::from_be_bytes([a, b, c, d]) as usize * piece_bytes,
                &piece[..piece.len().min(piece_bytes)],
            ),
            _ => ControlFlow::Continue(()),
        };
        let first = range.start / piece_bytes;
        let after = range.end.div_ceil(piece_bytes);
        if first + 1 < after {
            let bounds = (&part_of(first)[..], &part_of(after)[..]);
            self.map.scan(bounds, Direction::Forward, true, &mut visit_piece);
        } else if let Some(piece) = self.map.peek(&part_of(first)) {
            let _ = visit_piece(&part_of(first), &piece);
        }
    }

    /// Fills `out`, which must have only zeros, with the bytes from `offset` on. Those beyond the end stay zero.
    pub(crate) fn read_into(&self, offset: usize, out: &mut [u8]) -> Result<(), Failure> {
        self.spend(out.len())?;
        self.copy_into(offset, out);
        Ok(())
    }

    fn copy_into(&self, offset: usize, out: &mut [u8]) {
        self.scan_uncharged(offset..offset + out.len(), &mut |at, bytes| {
            out[at - offset..][..bytes.len()].copy_from_slice(bytes);
            ControlFlow::Continue(())
        });
    }

    /// Returns `prefix`, followed by the bytes in `range`.
    pub(crate) fn read_after(&self, prefix: &[u8], range: Range<usize>) -> Result<Bytes, Failure> {
        self.map.admit_buffer(range.len())?;
        // An inline program must fail before it clears a long buffer on a thread that serves connections.
        self.spend(range.len())?;
        let mut out = vec![0; prefix.len() + range.len()];
        out[..prefix.len()].copy_from_slice(prefix);
        self.copy_into(range.start, &mut out[prefix.len()..]);
        Ok(out.into())
    }

    /// Returns all bytes.
    pub(crate) fn value(&self) -> Result<Bytes, Failure> {
        match &self.form {
            Form::Whole(value) => self.spend(value.len()).map(|()| value.clone()),
            Form::Edited(_) | Form::Pieces(_) => self.read_after(&[], 0..self.len()),
        }
    }

    /// Pads the string with zeros to at least `length` bytes, and counts as a write even if it is longer. Fails if
    /// `length` exceeds `bytes_max`.
    pub(crate) fn extend(&mut self, length: u64, bytes_max: u64) -> Result<(), Failure> {
        if length > bytes_max.min(STRING_BYTES_MAX) {
            return Err(Failure::TooLong);
        }
        let length = self.len().max(length as usize);
        match &mut self.form {
            Form::Pieces(_) => {}
            Form::Whole(_) | Form::Edited(_) if length > EDITED_BYTES_MAX => {
                let value = match std::mem::replace(&mut self.form, Form::Edited(Vec::new())) {
                    Form::Whole(value) => value,
                    Form::Edited(value) => value.into(),
                    Form::Pieces(_) => unreachable!("the string is whole"),
                };
                self.spend(value.len())?;
                self.replace(&[&value], PIECE_BYTES);
            }
            Form::Whole(value) => {
                let mut edited = Vec::with_capacity(length);
                edited.extend_from_slice(value);
                edited.resize(length, 0);
                self.form = Form::Edited(edited);
            }
            Form::Edited(value) => value.resize(length, 0),
        }
        if let Form::Pieces(_) = self.form {
            self.map.length = length as u64;
            if !self.note().is_empty() {
                self.set_note(&[]);
            }
            self.map.is_changed = true;
        }
        Ok(())
    }

    /// Writes `bytes` at `offset`, and pads the string with zeros up to there. Fails if they end beyond `bytes_max`.
    pub(crate) fn write(&mut self, offset: u64, mut bytes: &[u8], bytes_max: u64) -> Result<(), Failure> {
        self.extend(offset.saturating_add(bytes.len() as u64), bytes_max)?;
        let mut offset = offset as usize;
        let piece_bytes = match &mut self.form {
            Form::Pieces(piece_bytes) => *piece_bytes,
            Form::Edited(value) => {
                value[offset..][..bytes.len()].copy_from_slice(bytes);
                return Ok(());
            }
            Form::Whole(_) => unreachable!("an extended string has changed"),
        };
        if bytes.len() > WHOLE_BYTES_MAX && !self.map.is_packed() {
            // One log entry cannot change so many pieces, and only those of a new string can be staged.
            let old = self.value()?;
            self.map.admit_buffer(old.len())?;
            self.replace(&[&old], piece_bytes);
        }
        self.map.admit_buffer(bytes.len())?;
        while !bytes.is_empty() {
            self.spend(piece_bytes)?;
            let start = offset % piece_bytes;
            let (written, rest) = bytes.split_at(bytes.len().min(piece_bytes - start));
            let part = part_of(offset / piece_bytes);
            let old = self.map.peek(&part);
            let mut piece = old.as_deref().unwrap_or_default().to_vec();
            piece.resize(piece.len().max(start + written.len()), 0);
            piece[start..][..written.len()].copy_from_slice(written);
            let new = stored_form(&piece);
            if new != old {
                self.map.set(&part, old.as_ref(), new);
            }
            offset += written.len();
            bytes = rest;
        }
        Ok(())
    }

    /// Replaces the string with the concatenation of `parts`, in pieces of `piece_bytes`. That size must be a power of
    /// two. The caller must bound the work.
    pub(crate) fn replace(&mut self, parts: &[&[u8]], piece_bytes: usize) {
        let joined;
        let value = if let [value] = parts {
            value
        } else {
            joined = parts.concat();
            &joined[..]
        };
        self.map = self.map.successor();
        self.map.length = value.len() as u64;
        self.form = Form::Pieces(piece_bytes);
        self.set_note(&[]);
        for (number, piece) in value.chunks(piece_bytes).enumerate() {
            self.map.set(&part_of(number), None, stored_form(piece));
        }
    }

    /// Returns the key, its deadline and its change, or `None` if the string has not changed.
    pub(super) fn into_change(self) -> Option<(RowKey, Option<u64>, StringChange<'c>)> {
        let key = self.map.key.clone();
        let deadline = self.map.deadline;
        match self.form {
            Form::Whole(_) => None,
            Form::Edited(value) => Some((key, deadline, StringChange::Whole(value.into()))),
            Form::Pieces(_) => Some((key, deadline, StringChange::Pieces(self.map))),
        }
    }
}

/// Returns the row that `key` would have if its string were whole. `record` is its stored row, which must be in pieces.
pub(crate) fn whole_row<S: State + ?Sized>(
    state: &S,
    budget: &Budget,
    key: &[u8],
    record: Record,
) -> Result<Bytes, Failure> {
    let header = Record::header(false, record.version, record.deadline);
    let state = ReadOnly(state);
    let string = OpenString::new(&state, budget, key, Some(record))?;
    string.read_after(&header, 0..string.len())
}

/// Returns `record`, which is the row of `key`, with its whole value if that is a string in pieces.
pub(crate) fn assembled<S: State + ?Sized>(
    state: &S,
    budget: &Budget,
    key: &[u8],
    record: Record,
) -> Result<Record, Failure> {
    if length_in_pieces(&record).is_none() {
        return Ok(record);
    }
    let row = whole_row(state, budget, key, record)?;
    Ok(Record::decode(row).expect("it was just encoded"))
}

/// Returns the head and the member rows of the string `value` in pieces, which must not be empty.
pub(crate) fn divide(key: &[u8], value: &[u8]) -> Option<(Bytes, Vec<(Bytes, Bytes)>)> {
    let no_rows = BTreeMap::new();
    let budget = Budget::unlimited();
    let mut string = OpenString::absent(&no_rows, &budget, key);
    string.replace(&[value], PIECE_BYTES);
    string.map.into_rows()
}

/// Returns the string whose head is `head`, given its `parts` with their values.
pub(crate) fn join(head: &Bytes, parts: Vec<(Bytes, Bytes)>) -> Option<Bytes> {
    let no_rows = BTreeMap::new();
    let budget = Budget::unlimited();
    let record = Record {
        version: 0,
        deadline: None,
        is_collection: true,
        value: head.clone(),
    };
    let mut string = OpenString::new(&no_rows, &budget, &[], Some(record)).ok()?;
    for (part, piece) in parts {
        string.map.set_stored(&part, None, Some(piece));
    }
    string.value().ok()
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Returns `found`, which must hold the whole row, with the whole value if the key holds a string in pieces.
    pub(crate) fn assemble(&self, mut found: KeyLookup) -> Result<KeyLookup, Failure> {
        if let Some(record) = found.live.take_if(|record| record.is_collection) {
            found.live = Some(assembled(&*self.state, &self.budget, found.key(), record)?);
        }
        Ok(found)
    }

    /// Writes the concatenation of `parts` as a string in pieces. It must not be empty.
    pub(crate) fn write_pieces(&mut self, found: &KeyLookup, deadline: Option<u64>, parts: &[&[u8]]) {
        let state = ReadOnly(&*self.state);
        let mut string = OpenString::absent(&state, &self.budget, found.key());
        string.replace(parts, PIECE_BYTES);
        let mut stored = string.map.into_stored().expect("the string is not empty");
        stored.install(self, found, deadline);
    }
}
