//! Defines [`Machine`], the state machine that an application replicates, and [`Context`], which gives it
//! access to its rows and clock.

use super::Error;
use super::codec::{Codec, decode, encode_state};
use crate::parts::{Cause, FatalError, FatalHandler, FatalKind, Rows};
use crate::types::{GroupId, Timestamp};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// The replicated state machine of one group.
///
/// It can keep state in two places. Both survive restarts and are copied to new members without any
/// application code:
///
/// * **`self`**, in memory. Every checkpoint saves it whole while the other groups of its worker wait, so it
///   suits up to a few megabytes.
/// * **The rows** of the [`Context`], in the store. A checkpoint writes only the changes, so they suit any
///   amount of data. Each row must be smaller than 64 MiB.
///
/// Alternatively, it can keep all of its state in a [`Database`](super::Database) of the program.
///
/// Every replica must reach the same state and answers, so `apply` must be deterministic. It must not depend
/// on a system clock, random numbers, files or the iteration order of a `HashMap`.
///
/// A panic in `apply` is a [fatal error](super::Builder::stop_on_fatal_error), on every replica and again
/// after every restart. Report failures with a `Result` as the answer instead. A panic in `query` only fails
/// its read.
///
/// `apply`, `query` and `save` may block, unless the node runs on the program's
/// [runtime](super::Builder::runtime). Heartbeats, votes and replication continue meanwhile, but the commands
/// and queries of all groups on the same worker wait.
pub trait Machine: Serialize + DeserializeOwned + Send + 'static {
    /// The type of the commands that change the state.
    type Command: Serialize + DeserializeOwned + Send;
    /// The type of the response to a command.
    type Answer: Serialize + DeserializeOwned + Send;
    /// The type of the queries that read the state.
    type Query: Serialize + DeserializeOwned + Send;
    /// The type of the response to a query.
    type Found: Serialize + DeserializeOwned + Send;

    /// The encoding of the commands. Every replica can read both encodings, so a later version may choose the
    /// other one.
    const CODEC: Codec = Codec::Named;

    /// Applies a committed command and returns its response. After a restart, the commands since the last
    /// checkpoint are applied again to the state of that checkpoint.
    fn apply(&mut self, command: Self::Command, context: &mut Context<'_>) -> Self::Answer;

    /// Applies consecutive commands. Implement this to put them into one transaction of a
    /// [`Database`](super::Database). No answer is sent, and no query runs, before this method returns.
    ///
    /// It must call [`Batch::apply_each`]. Each replica divides the log into other batches, so the state and
    /// the answers must not depend on where a batch ends. The default calls [`apply`](Self::apply) for each
    /// command.
    fn apply_batch(&mut self, batch: &mut Batch<'_, Self>) {
        batch.apply_each(|command, context| self.apply(command, context));
    }

    /// Evaluates a read-only query and returns its response.
    fn query(&self, query: Self::Query, context: &Context<'_>) -> Self::Found;

    /// Serializes `self` for a checkpoint. The default implementation encodes all fields that serde does not
    /// skip.
    ///
    /// # Errors
    ///
    /// Returns an error if the state cannot be encoded. That error is fatal.
    fn save(&self) -> Result<Vec<u8>, Cause> {
        Ok(encode_state(self)?)
    }

    /// Restores a newly created machine from the output of `save`, which may come from an older version of
    /// the application.
    ///
    /// The default implementation replaces all of `self`, and a field that serde skips gets its `Default`
    /// value. A machine that holds a cache or a handle should therefore implement its own `load`.
    ///
    /// # Errors
    ///
    /// Returns an error if `saved` cannot be decoded. The node then fails to start. If it is already
    /// running, the error is fatal.
    fn load(&mut self, saved: &[u8]) -> Result<(), Cause> {
        *self = decode(saved)?;
        Ok(())
    }

    /// Returns `true` if `command` frees disk space or needs none. Such a command is accepted even while
    /// disks are nearly full.
    fn shrinks(command: &Self::Command) -> bool {
        let _ = command;
        false
    }
}

/// A function that applies one command of the machine `M`.
pub(super) type ApplyCommand<'a, M> =
    dyn FnMut(<M as Machine>::Command, &mut Context<'_>) -> <M as Machine>::Answer + 'a;

/// The adapter's side of a [`Batch`].
pub(super) trait BatchSource<M: Machine> {
    fn apply_each(&mut self, apply: &mut ApplyCommand<'_, M>);
    fn context(&mut self) -> Context<'_>;
}

/// Consecutive committed commands, which [`Machine::apply_batch`] applies together.
pub struct Batch<'a, M> {
    pub(super) source: &'a mut dyn BatchSource<M>,
}

impl<M: Machine> Batch<'_, M> {
    /// Calls `apply` for each command, in the order of the log.
    ///
    /// The batch ends when no further command is committed, or after about 25 ms. It has no commands at all
    /// if its entries only repeat commands of a session.
    pub fn apply_each(&mut self, mut apply: impl FnMut(M::Command, &mut Context<'_>) -> M::Answer) {
        self.source.apply_each(&mut apply);
    }

    /// Returns the context of the last applied entry. After [`apply_each`](Self::apply_each), its
    /// [index](Context::index) is the one that a database must store in the batch's transaction.
    pub fn context(&mut self) -> Context<'_> {
        self.source.context()
    }
}

impl<M> std::fmt::Debug for Batch<'_, M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").finish_non_exhaustive()
    }
}

/// The prefix of the application's keys, which separates them from the adapter's own rows.
const PREFIX: u8 = b'r';
/// The maximum number of rows that a scan reads ahead. It also stops reading ahead after `PAGE_BYTES` bytes.
const PAGE_ROWS: usize = 64;
const PAGE_BYTES: usize = 1 << 20;
/// The number of keys that the deletion of a range holds in memory at a time.
const DELETED_PAGE_ROWS: usize = 1024;

/// A state machine's access to its group's rows (an ordered key-value map), log index and clock.
pub struct Context<'a> {
    pub(super) rows: &'a mut dyn Rows,
    pub(super) fatal: &'a FatalHandler,
    pub(super) group: GroupId,
    pub(super) index: u64,
    pub(super) clock: Timestamp,
    /// Whether the state is in the program's database, in which case the machine must not write rows.
    pub(super) has_database: bool,
    /// Whether the machine has read the clock through this context.
    pub(super) is_timed: Cell<bool>,
    pub(super) is_query: bool,
}

impl Context<'_> {
    /// Returns the ID of the group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the log index of the command being applied. In a query, returns the index of the last applied
    /// entry.
    ///
    /// The index never decreases, so it can serve as a version number or a fencing token. Only a
    /// [forced removal](super::Raft::force_remove) or a [founding from an export](super::Raft::found_from) can
    /// make a group use an index again.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the group clock in milliseconds since 1970, as assigned by the group's leaders.
    ///
    /// The value is equal on every replica and never decreases. Only log entries advance it. So if a query
    /// calls this method and the clock is older than its read allows, the read writes an entry, and the query
    /// is evaluated again. That is the case for nearly every linearizable read.
    pub fn clock(&self) -> u64 {
        self.is_timed.set(true);
        self.clock.0
    }

    /// Returns the value of `key`, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Bytes> {
        self.rows.get(self.group, &stored(key.as_ref()))
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) {
        self.check_no_database();
        self.rows.put(self.group, &stored(key.as_ref()), value.into());
    }

    /// Deletes `key`. Does nothing if the key does not exist.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.check_no_database();
        self.rows.delete(self.group, &stored(key.as_ref()));
    }

    /// Deletes the keys from `start` up to, but not including, `end`. Returns their number.
    ///
    /// This takes time for each key, and the other groups of the worker wait meanwhile. Divide the deletion of
    /// millions of keys among several commands.
    pub fn delete_range(&mut self, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> u64 {
        self.delete_rows(stored(start.as_ref()), &stored(end.as_ref()))
    }

    /// Deletes the keys that begin with `prefix`, as [`delete_range`](Self::delete_range) does. Returns their
    /// number.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> u64 {
        let start = stored(prefix.as_ref());
        let last = start.iter().rposition(|byte| *byte < u8::MAX);
        let mut end = start[..=last.expect("`PREFIX` can be incremented")].to_vec();
        end.last_mut().into_iter().for_each(|byte| *byte += 1);
        self.delete_rows(start, &end)
    }

    /// Deletes the stored rows in `[start, end)`, one page at a time, and returns their number.
    fn delete_rows(&mut self, mut start: Vec<u8>, end: &[u8]) -> u64 {
        self.check_no_database();
        let mut count = 0;
        while start[..] < *end {
            let mut keys = Vec::new();
            self.rows.scan(self.group, &start, end, &mut |key, _| {
                keys.push(key.to_vec());
                if keys.len() < DELETED_PAGE_ROWS {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            keys.iter().for_each(|key| self.rows.delete(self.group, key));
            count += keys.len() as u64;
            let Some(last) = keys.get(DELETED_PAGE_ROWS - 1) else {
                break;
            };
            start = [&last[..], &[0]].concat();
        }
        count
    }

    /// Reports that the machine cannot read or write its own [`Database`](super::Database).
    ///
    /// In `apply`, this is a fatal error of the kind [`FatalKind::Disk`], and the command is applied again at
    /// the next start. Do not call it for an error that every replica gets, such as a violated constraint.
    /// Return that error as the answer.
    ///
    /// In `query`, this fails only the read, with [`Error::Invalid`]. That requires unwinding, so the error is
    /// fatal there too in a program that is built with `panic = "abort"`. Unwinding also poisons a
    /// [`Mutex`](std::sync::Mutex) that the query holds, which may make a later `apply` panic. So prefer to make
    /// [`Machine::Found`] a `Result`.
    pub fn fail(&self, why: impl std::fmt::Display) -> ! {
        if self.is_query && cfg!(panic = "unwind") {
            let error = Error::Invalid(format!("the query failed: {why}"));
            std::panic::resume_unwind(Box::new(error));
        }
        let message = format!(
            "the machine of {} failed at entry {}: {why}",
            self.group, self.index
        );
        self.fatal.fail(FatalError::new(FatalKind::Disk, message))
    }

    /// Stops a machine with a database from writing rows, which would miss the commands that a start skips.
    fn check_no_database(&self) {
        if self.has_database {
            let message = "a machine with a database must keep all of its state there, and cannot write rows";
            self.fatal.fail(FatalError::new(FatalKind::Machine, message));
        }
    }

    /// Returns a lazy iterator over the keys and values from `start` onwards, in byte order.
    pub fn scan_from(&self, start: impl AsRef<[u8]>) -> impl Iterator<Item = (Bytes, Bytes)> {
        let mut next = Some(stored(start.as_ref()));
        let mut page = VecDeque::new();
        std::iter::from_fn(move || {
            if page.is_empty() {
                next = self.read_page(&next.take()?, &mut page);
            }
            page.pop_front()
        })
    }

    /// Returns a lazy iterator over the keys that begin with `prefix` and their values, in byte order.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> impl Iterator<Item = (Bytes, Bytes)> {
        let prefix = Bytes::copy_from_slice(prefix.as_ref());
        let rows = self.scan_from(prefix.clone());
        rows.take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Reads one page of rows from `start` into `page`. Returns the start key of the next page, or `None` if
    /// there are no more rows.
    fn read_page(&self, start: &[u8], page: &mut VecDeque<(Bytes, Bytes)>) -> Option<Vec<u8>> {
        let mut bytes = 0;
        let mut next = None;
        self.rows
            .scan(self.group, start, &[PREFIX + 1], &mut |key, value| {
                page.push_back((Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value)));
                bytes += key.len() + value.len();
                if page.len() < PAGE_ROWS && bytes < PAGE_BYTES {
                    return ControlFlow::Continue(());
                }
                next = Some([key, &[0]].concat());
                ControlFlow::Break(())
            });
        next
    }
}

impl std::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Context({} at {})", self.group, self.index)
    }
}

/// Returns the key under which the adapter stores a row of the application.
pub(super) fn stored(key: &[u8]) -> Vec<u8> {
    [&[PREFIX], key].concat()
}
