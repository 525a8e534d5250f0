//! Holds the library's part of a group's applied state, which the program's machine sees through a
//! [`Context`].
//!
//! The response to an entry or a query is an encoded `Result` that wraps the application's answer.

use super::sessions::Sessions;
use crate::node::Error;
use crate::node::codec::{Codec, encode_plain};
use crate::node::export_format::ExportId;
use crate::node::machine::Context;
use crate::parts::{FatalError, FatalHandler, FatalKind, Rows};
use crate::types::{Entry, EntryId, GroupId, Index, Payload, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cell::Cell;

/// The parts of the adapter that a group works with.
pub(super) struct GroupContext<'a> {
    pub(super) rows: &'a mut dyn Rows,
    pub(super) fatal: &'a FatalHandler,
    /// The index up to which the program's database already reflects the log, if there is such a database.
    pub(super) database: Option<u64>,
}

impl GroupContext<'_> {
    /// Returns `true` if the program's database already has the effect of the entry at `index`.
    pub(super) fn reflects(&self, index: Index) -> bool {
        self.database.is_some_and(|reflected| index.0 <= reflected)
    }
}

/// The progress of founding a group from an export.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::node) struct Import {
    pub(super) export: ExportId,
    /// The index at which the export was made. It is added to the log index, so that `Context::index` keeps
    /// increasing.
    pub(super) index: u64,
    /// The number of the next block, or `None` if the import is complete.
    pub(super) next: Option<u64>,
}

pub(super) struct GroupState {
    pub(super) id: GroupId,
    pub(super) applied: EntryId,
    pub(super) clock: Timestamp,
    pub(super) sessions: Sessions,
    pub(super) import: Option<Import>,
    /// Whether the machine has applied no command since it was last saved or loaded.
    pub(super) is_saved: bool,
    /// Whether the group has applied its deletion, and only waits until its replica is destroyed.
    pub(super) is_deleted: bool,
}

impl GroupState {
    /// Makes `entry` the one that is being applied.
    #[inline]
    pub(super) fn advance(&mut self, entry: &Entry) {
        self.applied = entry.id;
        if let Payload::Noop(timestamp) | Payload::Command(timestamp, _) = entry.payload {
            self.clock = self.clock.max(timestamp);
        }
    }

    /// Stops the node, because skipping the current entry would make this replica diverge.
    pub(super) fn cannot_apply(&self, fatal: &FatalHandler, why: &dyn std::fmt::Display) -> ! {
        let entry = self.applied;
        let group = self.id;
        let message = format!(
            "cannot apply committed entry {entry} of {group}: {why}; no data is lost: start a version of \
             the program that knows the command"
        );
        fatal.fail(FatalError::new(FatalKind::Machine, message))
    }

    pub(super) fn is_importing(&self) -> bool {
        self.import.is_some_and(|import| import.next.is_some())
    }

    /// Returns the value of `Context::index` for the last applied entry.
    pub(super) fn index(&self) -> u64 {
        self.applied.index.0 + self.import.map_or(0, |import| import.index)
    }

    #[inline]
    pub(super) fn context<'a>(&self, around: &'a mut GroupContext<'_>) -> Context<'a> {
        Context {
            rows: &mut *around.rows,
            fatal: around.fatal,
            group: self.id,
            index: self.index(),
            clock: self.clock,
            has_database: around.database.is_some(),
            is_timed: Cell::new(false),
            is_query: false,
        }
    }

    pub(super) fn deleted(&self) -> Bytes {
        failed(Error::NoSuchGroup(self.id))
    }

    pub(super) fn not_imported(&self) -> Bytes {
        let why = format!(
            "the import of {} is not complete: wait for `found_from`, or repeat it",
            self.id
        );
        failed(Error::Unavailable(why))
    }
}

pub(super) fn answered<T: Serialize>(answer: &T) -> Result<Bytes, Error> {
    Codec::Named.encode_bytes(&[], &Ok::<_, Error>(answer))
}

pub(super) fn failed(error: Error) -> Bytes {
    encode_plain(&Err::<(), _>(error)).into()
}
