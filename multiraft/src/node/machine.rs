//! What a program replicates, and what it may touch meanwhile.

use super::codec::{decode, encode};
use crate::parts::{Cause, Rows};
use crate::types::{GroupId, Index, Stamp};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// The state of one group. It has two places, and both survive restarts and reach new members without a line of the program's:
///
/// * **`self`**, in memory. Every checkpoint saves it whole, while the groups of its worker wait: for up to a few megabytes.
/// * **The rows** of the [`Context`], in the store. A checkpoint writes only what changed: for any amount, in rows of less than 64 MiB.
///
/// Every replica must come to the same state and answers. So `apply` looks at nothing but its arguments: no clock, no random number, no
/// file, no order of a `HashMap`. A panic in it ends the process, on every replica and after every restart: answer with a `Result`. One in
/// `query` ends the process, too.
pub trait Machine: Serialize + DeserializeOwned + Send + 'static {
    /// What changes the state.
    type Command: Serialize + DeserializeOwned + Send;
    /// What a command is answered with.
    type Answer: Serialize + DeserializeOwned + Send;
    /// What reads the state.
    type Query: Serialize + DeserializeOwned + Send;
    /// What a query is answered with.
    type Found: Serialize + DeserializeOwned + Send;

    /// Applies a committed command. A restart applies those since the last checkpoint again, to the state of then.
    fn apply(&mut self, command: Self::Command, context: &mut Context<'_>) -> Self::Answer;

    /// Answers a query.
    fn query(&self, query: Self::Query, context: &Context<'_>) -> Self::Found;

    /// `self` as bytes. By default all fields that serde does not skip.
    fn save(&self) -> Result<Vec<u8>, Cause> {
        Ok(encode(self)?)
    }

    /// Makes a new machine what it was when `save` gave these bytes, perhaps in an older version of the program. By default
    /// all of `self` is replaced, and a field that serde skips gets its `Default`: a machine with a cache or a handle has its own `load`.
    fn load(&mut self, saved: &[u8]) -> Result<(), Cause> {
        *self = decode(saved)?;
        Ok(())
    }

    /// True for a command that frees space, or needs none: it is taken while disks are nearly full.
    fn shrinks(command: &Self::Command) -> bool {
        let _ = command;
        false
    }
}

/// Before the program's keys; the adapter has rows of its own beside them.
const PREFIX: u8 = b'r';
/// A scan reads at most so many rows ahead, and stops after so many bytes.
const PAGE_ROWS: usize = 64;
const PAGE_BYTES: usize = 1 << 20;

/// A group's rows, which are ordered keys and values, and where its log stands.
pub struct Context<'a> {
    pub(super) rows: &'a mut dyn Rows,
    pub(super) group: GroupId,
    pub(super) index: Index,
    pub(super) clock: Stamp,
    /// The machine has looked at the clock.
    pub(super) is_timed: Cell<bool>,
}

impl Context<'_> {
    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The position of this command in the log; in a query, that of the last entry. It only grows, so it serves as a version or a fencing
    /// token.
    pub fn index(&self) -> u64 {
        self.index.0
    }

    /// Milliseconds since 1970 by the leaders' clocks: the same on every replica, and never less than before. A query that asks for it may
    /// cost a log entry, and be evaluated twice.
    pub fn clock(&self) -> u64 {
        self.is_timed.set(true);
        self.clock.0
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Bytes> {
        self.rows.get(self.group, &stored(key.as_ref()))
    }

    /// Sets a key.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) {
        self.rows.put(self.group, &stored(key.as_ref()), value.into());
    }

    /// Removes a key, present or not.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.rows.delete(self.group, &stored(key.as_ref()));
    }

    /// Keys and values from `start` on, in byte order, read as they are asked for.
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

    /// The same for the keys that begin with `prefix`.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> impl Iterator<Item = (Bytes, Bytes)> {
        let prefix = Bytes::copy_from_slice(prefix.as_ref());
        let rows = self.scan_from(prefix.clone());
        rows.take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Where the next page begins, if there may be one.
    fn read_page(&self, start: &[u8], page: &mut VecDeque<(Bytes, Bytes)>) -> Option<Vec<u8>> {
        let (mut bytes, mut next) = (0, None);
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

fn stored(key: &[u8]) -> Vec<u8> {
    [&[PREFIX], key].concat()
}
