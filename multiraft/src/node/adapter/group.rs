//! Holds the applied state of one group, applies its entries, and saves it to the group's rows.
//!
//! | row key | value |
//! |---|---|
//! | `a` | the index that the program's database had recorded at the checkpoint, as 8 big-endian bytes |
//! | `c` | the group clock, as 8 big-endian bytes |
//! | `i` | the encoded [`Import`], if the group was founded from an export |
//! | `r` and a key | a row of the application |
//! | `s` and a 4-byte big-endian number | a chunk of the output of `save` (none before the first command) |
//! | `x` and a session's ID | a session (`sessions.rs`) |
//!
//! The response to an entry is an encoded `Result` that wraps the application's answer.

use super::sessions::{Admission, NO_SESSION, Sessions};
use crate::node::Error;
use crate::node::codec::{decode, encode_bytes, encode_plain};
use crate::node::database::Databases;
use crate::node::entry::{Action, Sequence, session_id};
use crate::node::export_format::{Block, ExportId};
use crate::node::machine::{Context, Machine};
use crate::parts::{Cause, FatalHandler, Rows};
use crate::types::{EntryId, GroupId, Stamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::ops::ControlFlow;

const DATABASE_KEY: &[u8] = b"a";
const CLOCK_KEY: &[u8] = b"c";
const IMPORT_KEY: &[u8] = b"i";
const PIECE_PREFIX: u8 = b's';
const PIECE_BYTES: usize = 256 << 10;

/// The parts of the adapter that a group works with.
pub(super) struct GroupContext<'a> {
    pub(super) rows: &'a mut dyn Rows,
    pub(super) fatal: &'a FatalHandler,
    /// The index up to which the program's database already reflects the log, if there is such a database.
    pub(super) database: Option<u64>,
}

/// The progress of founding a group from an export.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::node) struct Import {
    export: ExportId,
    /// The index at which the export was made. It is added to the log index, so that `Context::index` keeps
    /// increasing.
    index: u64,
    /// The number of the next block, or `None` if the import is complete.
    next: Option<u64>,
}

pub(super) struct Group<M> {
    id: GroupId,
    machine: M,
    pub(super) applied: EntryId,
    pub(super) clock: Stamp,
    sessions: Sessions,
    import: Option<Import>,
    /// The number of rows that hold chunks of the saved machine.
    pieces: u32,
    is_saved: bool,
    /// The index that the program's database had recorded when the group was loaded.
    pub(super) database: u64,
}

/// Returns the key of the row that holds chunk `number` of a saved machine.
fn piece_key(number: u32) -> Vec<u8> {
    [&[PIECE_PREFIX], &number.to_be_bytes()[..]].concat()
}

/// Divides the output of `Machine::save` into rows. There is always at least one.
pub(in crate::node) fn machine_rows(saved: Bytes) -> impl Iterator<Item = (Vec<u8>, Bytes)> {
    let starts = (0..saved.len().max(1)).step_by(PIECE_BYTES);
    let pieces = starts.map(move |start| saved.slice(start..saved.len().min(start + PIECE_BYTES)));
    (0..).map(piece_key).zip(pieces)
}

fn number_in(rows: &dyn Rows, group: GroupId, key: &[u8]) -> Result<u64, Cause> {
    match rows.get(group, key) {
        Some(row) => Ok(u64::from_be_bytes(row[..].try_into()?)),
        None => Ok(0),
    }
}

impl<M: Machine> Group<M> {
    /// Loads a group from its rows. `machine` must be in its initial state.
    pub(super) fn load(
        id: GroupId,
        machine: M,
        rows: &dyn Rows,
        databases: Option<&Databases>,
    ) -> Result<Group<M>, Cause> {
        let checkpointed = rows.get(id, DATABASE_KEY).is_some();
        let mut group = Group {
            id,
            machine,
            applied: EntryId::ZERO,
            clock: Stamp(number_in(rows, id, CLOCK_KEY)?),
            sessions: Sessions::load(rows, id)?,
            import: rows.get(id, IMPORT_KEY).map(|row| decode(&row)).transpose()?,
            pieces: 0,
            is_saved: true,
            database: 0,
        };
        match (databases, checkpointed, rows.get(id, &piece_key(0)).is_some()) {
            (Some(_), _, true) => {
                return Err("it was saved without a database, but the builder has one".into());
            }
            (None, true, _) => return Err("it is in a database, but the builder was not given one".into()),
            (Some(databases), ..) => {
                group.database = databases.verify(id, number_in(rows, id, DATABASE_KEY)?)?
            }
            (None, ..) if group.is_importing() => {}
            (None, ..) => group.load_machine(rows)?,
        }
        Ok(group)
    }

    fn load_machine(&mut self, rows: &dyn Rows) -> Result<(), Cause> {
        let mut saved = Vec::new();
        rows.scan(self.id, &[PIECE_PREFIX], &[PIECE_PREFIX + 1], &mut |_, piece| {
            saved.extend_from_slice(piece);
            self.pieces += 1;
            ControlFlow::Continue(())
        });
        match self.pieces {
            0 => Ok(()),
            _ => self.machine.load(&saved),
        }
    }

    /// Writes the clock and the sessions to the rows, and the index that a database has made durable.
    pub(super) fn save_records(&mut self, rows: &mut dyn Rows, database: Option<u64>) {
        let mut put =
            |key, number: u64| rows.put(self.id, key, Bytes::copy_from_slice(&number.to_be_bytes()));
        put(CLOCK_KEY, self.clock.0);
        database.into_iter().for_each(|index| put(DATABASE_KEY, index));
        self.sessions.save(rows, self.id);
    }

    /// Writes the machine to the rows, if it has changed. `make` must return a machine in its initial state.
    pub(super) fn save_machine(
        &mut self,
        rows: &mut dyn Rows,
        make: impl FnOnce() -> M,
    ) -> Result<(), Cause> {
        if self.is_saved {
            return Ok(());
        }
        let saved = Bytes::from(self.machine.save()?);
        // Verify that the saved state can be loaded. The log is about to be truncated, so this is the last
        // point at which a failure loses no data.
        make().load(&saved)?;
        let mut pieces = 0;
        for (key, piece) in machine_rows(saved) {
            rows.put(self.id, &key, piece);
            pieces += 1;
        }
        (pieces..self.pieces).for_each(|number| rows.delete(self.id, &piece_key(number)));
        (self.pieces, self.is_saved) = (pieces, true);
        Ok(())
    }

    pub(super) fn is_importing(&self) -> bool {
        self.import.is_some_and(|import| import.next.is_some())
    }

    /// Returns the value of `Context::index` for the last applied entry.
    pub(super) fn index(&self) -> u64 {
        self.applied.index.0 + self.import.map_or(0, |import| import.index)
    }

    fn context<'a>(&self, around: &'a mut GroupContext<'_>) -> Context<'a> {
        Context {
            rows: &mut *around.rows,
            fatal: around.fatal,
            group: self.id,
            index: self.index(),
            clock: self.clock,
            has_database: around.database.is_some(),
            is_timed: Cell::new(false),
        }
    }

    /// Evaluates an encoded query. Also returns whether the answer depends on the clock.
    pub(super) fn query(&self, query: &[u8], mut around: GroupContext<'_>) -> (Bytes, bool) {
        if self.is_importing() {
            return (self.not_imported(), false);
        }
        let context = self.context(&mut around);
        let found = decode(query).map(|query| self.machine.query(query, &context));
        let response = found.and_then(|found| answered(&found)).unwrap_or_else(failed);
        (response, context.is_timed.get())
    }

    /// Applies the payload of the entry `self.applied`, and returns its response. An error is fatal.
    pub(super) fn apply(&mut self, payload: &[u8], around: &mut GroupContext<'_>) -> Result<Bytes, Cause> {
        Ok(match Action::parse(payload)? {
            Action::Command(_) | Action::OpenSession if self.is_importing() => self.not_imported(),
            // The client reacts by opening a new session, and then learns the reason.
            Action::Sequenced(..) if self.is_importing() => NO_SESSION,
            Action::Command(command) => self.execute(command, around)?,
            Action::Sequenced(sequence, command) => self.execute_once(sequence, command, around)?,
            Action::Mark => answered(&self.applied.index.0)?,
            Action::OpenSession => {
                let session = session_id(self.applied);
                self.sessions.open(session, self.applied.index.0);
                answered(&session)?
            }
            Action::CloseSession(session) => {
                self.sessions.close(session);
                answered(&())?
            }
            Action::Import(export, number, block) => self.import_block(export, number, block, around.rows)?,
        })
    }

    fn execute(&mut self, command: &[u8], around: &mut GroupContext<'_>) -> Result<Bytes, Error> {
        if around
            .database
            .is_some_and(|reflected| self.applied.index.0 <= reflected)
        {
            return Ok(failed(Error::Unknown));
        }
        let command = decode(command)?;
        self.is_saved = false;
        let answer = self.machine.apply(command, &mut self.context(around));
        // If the answer cannot be encoded, report `Unknown` rather than a failure, because the command has
        // taken effect.
        Ok(answered(&answer).unwrap_or_else(|why| {
            tracing::error!(group = self.id.0, %why, "a command was applied, but its answer cannot be encoded");
            failed(Error::Unknown)
        }))
    }

    fn execute_once(
        &mut self,
        sequence: Sequence,
        command: &[u8],
        around: &mut GroupContext<'_>,
    ) -> Result<Bytes, Error> {
        match self.sessions.admit(sequence) {
            Admission::Respond(response) => Ok(response),
            Admission::AnswerLost => Ok(failed(Error::Unknown)),
            Admission::Apply => {
                let response = self.execute(command, around)?;
                self.sessions.record(sequence, self.applied.index.0, &response);
                Ok(response)
            }
        }
    }

    /// Applies a block of an export if it is the next one. The response is the number of the block that is
    /// needed next, or `None` if the import is complete.
    fn import_block(
        &mut self,
        export: ExportId,
        number: u64,
        block: Block<'_>,
        rows: &mut dyn Rows,
    ) -> Result<Bytes, Cause> {
        let invalid = |why: &str| {
            Ok(failed(Error::Invalid(format!(
                "{} {why}: use a new group",
                self.id
            ))))
        };
        let mut import = match (self.import, &block) {
            (Some(import), _) if import.export != export => {
                return invalid("was founded from another export");
            }
            (Some(import), _) => import,
            (None, Block::Head(head)) if self.pieces == 0 && self.is_saved => Import {
                export,
                index: head.index,
                next: Some(0),
            },
            (None, _) => return invalid("has already applied commands"),
        };
        if import.next == Some(number) {
            import.next = Some(number + 1);
            match block {
                Block::Head(head) => self.clock = self.clock.max(Stamp(head.clock)),
                Block::Rows(fragments) => {
                    for fragment in fragments {
                        let before = fragment.continues.then(|| rows.get(self.id, fragment.key));
                        let value = [&before.flatten().unwrap_or_default()[..], fragment.value].concat();
                        rows.put(self.id, fragment.key, value.into());
                    }
                }
                Block::End => {
                    self.load_machine(rows)?;
                    import.next = None;
                }
            }
            rows.put(self.id, IMPORT_KEY, encode_plain(&import).into());
            self.import = Some(import);
        }
        Ok(answered(&import.next)?)
    }

    fn not_imported(&self) -> Bytes {
        let why = format!(
            "the import of {} is not complete: wait for `found_from`, or repeat it",
            self.id
        );
        failed(Error::Unavailable(why))
    }
}

fn answered<T: Serialize>(answer: &T) -> Result<Bytes, Error> {
    encode_bytes(&[], &Ok::<_, Error>(answer))
}

fn failed(error: Error) -> Bytes {
    encode_plain(&Err::<(), _>(error)).into()
}
