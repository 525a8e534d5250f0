//! Holds the applied state of one group, applies its entries, and saves it to the group's rows.
//!
//! | row key | value |
//! |---|---|
//! | `a` | the index that the program's database had recorded at the checkpoint, as 8 big-endian bytes |
//! | `c` | the group clock, as 8 big-endian bytes |
//! | `d` | nothing, if the group was deleted |
//! | `i` | the encoded [`Import`], if the group was founded from an export |
//! | `r` and a key | a row of the application |
//! | `s` and a 4-byte big-endian number | a chunk of the output of `save` (none before the first command) |
//! | `x` and a session's ID | a session (`sessions.rs`) |

use super::batch::{Applier, Cursor};
use super::hangs::CallCounter;
use super::hosted::HostedMachine;
use super::sessions::Sessions;
use super::state::{GroupContext, GroupState, Import, answered, failed};
use crate::node::Error;
use crate::node::codec::{decode, encode_plain};
use crate::node::database::Databases;
use crate::node::entry::Action;
use crate::node::export_format::{Block, ExportId};
use crate::node::machine::Machine;
use crate::parts::{Cause, FatalError, FatalKind, Rows, panic_text};
use crate::types::{EntryId, GroupId, Timestamp};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

const DATABASE_KEY: &[u8] = b"a";
const CLOCK_KEY: &[u8] = b"c";
const DELETED_KEY: &[u8] = b"d";
const IMPORT_KEY: &[u8] = b"i";
const PIECE_PREFIX: u8 = b's';
const PIECE_BYTES: usize = 256 << 10;

pub(super) struct Group<M> {
    machine: HostedMachine<M>,
    pub(super) state: GroupState,
    /// The number of rows that hold chunks of the saved machine.
    pieces: u32,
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
        machine: HostedMachine<M>,
        rows: &dyn Rows,
        databases: Option<&Databases>,
    ) -> Result<Group<M>, Cause> {
        let checkpointed = rows.get(id, DATABASE_KEY).is_some();
        let mut group = Group {
            machine,
            state: GroupState {
                id,
                applied: EntryId::ZERO,
                clock: Timestamp(number_in(rows, id, CLOCK_KEY)?),
                sessions: Sessions::load(rows, id)?,
                import: rows.get(id, IMPORT_KEY).map(|row| decode(&row)).transpose()?,
                is_saved: true,
                is_deleted: rows.get(id, DELETED_KEY).is_some(),
            },
            pieces: 0,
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
            (None, ..) if group.state.is_importing() => {}
            (None, ..) => group.load_machine(rows)?,
        }
        Ok(group)
    }

    fn load_machine(&mut self, rows: &dyn Rows) -> Result<(), Cause> {
        let mut saved = Vec::new();
        rows.scan(
            self.state.id,
            &[PIECE_PREFIX],
            &[PIECE_PREFIX + 1],
            &mut |_, piece| {
                saved.extend_from_slice(piece);
                self.pieces += 1;
                ControlFlow::Continue(())
            },
        );
        match self.pieces {
            0 => Ok(()),
            _ => self.machine.load(&saved),
        }
    }

    /// Writes the clock and the sessions to the rows, and the index that a database has made durable.
    pub(super) fn save_records(&mut self, rows: &mut dyn Rows, database: Option<u64>) {
        let mut put =
            |key, number: u64| rows.put(self.state.id, key, Bytes::copy_from_slice(&number.to_be_bytes()));
        put(CLOCK_KEY, self.state.clock.0);
        database.into_iter().for_each(|index| put(DATABASE_KEY, index));
        self.state.sessions.save(rows, self.state.id);
        if self.state.is_deleted {
            rows.put(self.state.id, DELETED_KEY, Bytes::new());
        }
    }

    /// Writes the machine to the rows, if it has changed. `make` must return a machine in its initial state.
    pub(super) fn save_machine(
        &mut self,
        rows: &mut dyn Rows,
        make: impl FnOnce() -> HostedMachine<M>,
    ) -> Result<(), Cause> {
        if self.state.is_saved {
            return Ok(());
        }
        let saved = Bytes::from(self.machine.save()?);
        // Verify that the saved state can be loaded. The log is about to be truncated, so this is the last
        // point at which a failure loses no data.
        make().load(&saved)?;
        let mut pieces = 0;
        for (key, piece) in machine_rows(saved) {
            rows.put(self.state.id, &key, piece);
            pieces += 1;
        }
        (pieces..self.pieces).for_each(|number| rows.delete(self.state.id, &piece_key(number)));
        self.pieces = pieces;
        self.state.is_saved = true;
        Ok(())
    }

    /// Evaluates an encoded query. Also returns whether the answer depends on the clock.
    pub(super) fn query(&self, query: &[u8], mut around: GroupContext<'_>) -> (Bytes, bool) {
        if self.state.is_deleted {
            return (self.state.deleted(), false);
        } else if self.state.is_importing() {
            return (self.state.not_imported(), false);
        }
        let mut context = self.state.context(&mut around);
        context.is_query = true;
        let evaluate = || self.machine.query(query, &context);
        match catch_unwind(AssertUnwindSafe(evaluate)) {
            Ok(response) => (response.unwrap_or_else(failed), context.is_timed.get()),
            Err(panic) if panic.is::<FatalError>() => resume_unwind(panic),
            Err(panic) if panic.is::<Error>() => {
                let error = panic.downcast::<Error>().expect("it has this type");
                (failed(*error), false)
            }
            // A query cannot change the state. If it stopped the node, its retries would stop the next
            // leaders.
            Err(panic) => (
                failed(Error::Invalid(format!(
                    "the query panicked: {}",
                    panic_text(&*panic)
                ))),
                false,
            ),
        }
    }

    /// Applies entries until the cursor ends.
    pub(super) fn apply(
        &mut self,
        mut cursor: Cursor<'_>,
        around: &mut GroupContext<'_>,
        calls: &CallCounter,
    ) {
        while let Some((entry, action)) = cursor.peek() {
            if let Some(Ok(Action::Import(export, number, block))) = action {
                calls.end(); // The last block loads the machine, which may take long.
                self.state.advance(entry);
                let response = self.import_block(export, number, block, around.rows);
                cursor.respond(response.unwrap_or_else(|why| self.state.cannot_apply(around.fatal, &why)));
                continue;
            }
            let needs_machine = matches!(action, Some(Ok(Action::Command(_) | Action::Sequenced(..))))
                && !self.state.is_importing()
                && !self.state.is_deleted
                && !around.reflects(entry.id.index);
            let before = cursor.applied;
            calls.begin();
            let mut applier = Applier {
                state: &mut self.state,
                around: GroupContext {
                    rows: &mut *around.rows,
                    ..*around
                },
                cursor,
                calls,
                encoded: Vec::new(),
            };
            if needs_machine {
                self.machine.apply_batch(&mut applier);
            } else {
                applier.apply_next::<M>(entry, action, &mut |_, _| unreachable!("no command runs"));
            }
            cursor = applier.cursor;
            if cursor.applied == before {
                let message = "`Machine::apply_batch` has returned without calling `Batch::apply_each`";
                around.fatal.fail(FatalError::new(FatalKind::Machine, message));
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
                self.state.id
            ))))
        };
        let mut import = match (self.state.import, &block) {
            (Some(import), _) if import.export != export => {
                return invalid("was founded from another export");
            }
            (Some(import), _) => import,
            (None, Block::Head(head)) if self.pieces == 0 && self.state.is_saved => Import {
                export,
                index: head.index,
                next: Some(0),
            },
            (None, _) => return invalid("has already applied commands"),
        };
        if import.next == Some(number) {
            import.next = Some(number + 1);
            match block {
                Block::Head(head) => self.state.clock = self.state.clock.max(Timestamp(head.clock)),
                Block::Rows(fragments) => {
                    for fragment in fragments {
                        let before = fragment.continues.then(|| rows.get(self.state.id, fragment.key));
                        let value = [&before.flatten().unwrap_or_default()[..], fragment.value].concat();
                        rows.put(self.state.id, fragment.key, value.into());
                    }
                }
                Block::End => {
                    self.load_machine(rows)?;
                    import.next = None;
                }
            }
            rows.put(self.state.id, IMPORT_KEY, encode_plain(&import).into());
            self.state.import = Some(import);
        }
        Ok(answered(&import.next)?)
    }
}
