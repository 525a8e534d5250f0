//! Decides whether a read may be answered before committed entries that are not applied yet.
//!
//! A read may overtake entries if its answer after them would be the same. That is certain under three conditions:
//!
//! 1. The read depends only on the rows of keys that it names ([`point_keys`]).
//! 2. Each entry changes only keys that it names, and the read names none of them ([`PendingWrites`]). Every other entry,
//!    such as a split, a step of a merge, a flush or a change of the membership, is a barrier that no read overtakes.
//! 3. No key of the read has a deadline ([`has_deadline`]), because every entry advances the group's clock.

use crate::command::{Command, DecodedStep};
use crate::encoding::Slice;
use crate::info::{Access, Keys};
use crate::keyspace::due;
use crate::keyspace::state::{State, user_row};
use crate::limits::LOOKED_KEYS_MAX;
use crate::query::Query;
use crate::query::multi_get::MultiGet;
use crate::read_batch;
use multiraft::{Entry, Index, Payload, Unapplied};
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher, Hasher};

/// The maximum number of unapplied key writes that one group tracks, which bounds its memory. An entry that
/// exceeds the limit becomes a barrier, which no read may overtake.
const WRITES_MAX: usize = 1 << 16;

/// The keys that a group's committed, unapplied entries may change. Each entry is decoded once, when a read first needs it.
/// Keys are known by their hashes, so a collision only makes a read wait.
#[derive(Debug, Default)]
pub struct PendingWrites {
    /// The index of the last log entry that was examined for the keys that it writes.
    examined: Index,
    /// Whether the last examined entry is a barrier, which no read may overtake. No later entry is examined
    /// until the barrier is applied.
    ends_with_barrier: bool,
    /// For each key hash, the index of the last entry that may change the key.
    last_write: HashMap<u64, Index, BuildHasherDefault<DefaultHasher>>,
    /// The entry index and the key hash of each unapplied write, in the order of the log. They serve to
    /// remove writes from `last_write` once they are applied.
    writes: VecDeque<(Index, u64)>,
}

impl PendingWrites {
    /// Returns `true` if the applied index `applied` has reached the last entry that was examined, so that no
    /// tracked write is pending.
    pub fn is_obsolete(&self, applied: Index) -> bool {
        self.examined <= applied
    }

    /// Returns `true` if it is certain that the `unapplied` entries change none of `keys`, except by expiry.
    pub fn spares(&mut self, keys: &[Slice<'_>], unapplied: Unapplied<'_>) -> bool {
        self.forget_through(unapplied.applied());
        let mut entries = unapplied.after(self.examined);
        while !self.ends_with_barrier
            && let Some(entry) = entries.next()
        {
            self.examined = entry.id.index;
            self.ends_with_barrier = !self.note(entry);
        }
        let is_clear = if self.ends_with_barrier {
            unapplied.last() < self.examined
        } else {
            unapplied.last() <= self.examined
        };
        is_clear && keys.iter().all(|key| !self.last_write.contains_key(&hash(*key)))
    }

    fn forget_through(&mut self, applied: Index) {
        self.ends_with_barrier &= self.examined > applied;
        while let Some(&(index, key)) = self.writes.front().filter(|(index, _)| *index <= applied) {
            self.writes.pop_front();
            if self.last_write.get(&key) == Some(&index) {
                self.last_write.remove(&key);
            }
        }
    }

    /// Records the keys that `entry` may change. Returns `false` if the entry is a barrier, which no read may
    /// overtake.
    fn note(&mut self, entry: &Entry) -> bool {
        let payload = match &entry.payload {
            Payload::Noop(_) => return true,
            Payload::Membership(_) => return false,
            Payload::Command(_, payload) => payload,
        };
        // Splits, merges, audits and clock repairs have their own formats, so they fail to decode here. No
        // read may overtake such an entry.
        Command::decode(payload).is_ok_and(|command| {
            all_written(&command, &mut |key| {
                let has_room = self.writes.len() < WRITES_MAX;
                if has_room {
                    let key = hash(key);
                    self.writes.push_back((entry.id.index, key));
                    self.last_write.insert(key, entry.id.index);
                }
                has_room
            })
        })
    }
}

fn hash(key: Slice<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key.0);
    hasher.finish()
}

/// Calls `accept` for each key that `command` may change. Returns `false` if `accept` does, or if the command may change
/// keys that it does not name.
fn all_written(command: &Command<'_>, accept: &mut dyn FnMut(Slice<'_>) -> bool) -> bool {
    match command.info().keys {
        Keys::Named(keys) => keys.iter().all(|(key, access)| !access.writes() || accept(key)),
        Keys::Once(command) => {
            Command::decode_once(command).is_ok_and(|command| all_written(&command, accept))
        }
        Keys::Steps(_, steps) => steps.iter().all(|step| match step.decode() {
            Ok(DecodedStep::Write(command)) => all_written(&command, accept),
            Ok(DecodedStep::Read(_)) => true,
            Err(_) => false,
        }),
        Keys::Within(_) | Keys::Exactly(_) | Keys::From(_) | Keys::All => false,
    }
}

/// Returns the keys of an encoded read whose answer depends only on their rows, provided that none has a deadline. Returns
/// `None` for any other read, and for one with so many keys that checking them would delay other requests.
pub fn point_keys(query: &[u8]) -> Option<Vec<Slice<'_>>> {
    let Some(queries) = read_batch::decode(query) else {
        return keys_of_one(query);
    };
    let keys: Option<Vec<_>> = queries.iter().map(|query| keys_of_one(query.0)).collect();
    Some(keys?.concat())
}

fn keys_of_one(query: &[u8]) -> Option<Vec<Slice<'_>>> {
    let keys = match Query::decode(query) {
        Ok(query) => match query.info().keys {
            // A read of a key's time to live must not overtake entries, because its answer includes the
            // group's clock, which every entry advances.
            Keys::Named(keys) if keys.iter().all(|(_, access)| access != Access::TimeToLive) => {
                keys.iter().map(|(key, _)| key).collect()
            }
            _ => return None,
        },
        Err(_) => MultiGet::decode(query).ok()?.keys,
    };
    (keys.len() <= LOOKED_KEYS_MAX).then_some(keys)
}

/// Returns `true` if `key` or one of its fields has a deadline, whether it has passed or not.
pub fn has_deadline<S: State + ?Sized>(state: &S, key: Slice<'_>) -> bool {
    state
        .head(&user_row(key.0))
        .is_some_and(|(head, _)| due::has_any_deadline(&head))
}

#[cfg(test)]
mod tests;
