//! Computes a range's bounds and merge state from its log, without a running node. The logic mirrors the
//! node's state machine in `node/range/src/apply.rs`.
//!
//! The replay ignores user data, except in three cases in which the data decides whether the range rejects a
//! split or a merge. It then applies every command.
//!
//! * A repair of the range's clock blocks them until it has visited all keys.
//! * A transaction blocks them until its entries end its intent. They name the intent by a number from the
//!   range's version counter, which every write advances.
//! * The history of a feed blocks a freeze while it is too large.

use crate::span::Range;
use bytes::Bytes;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::clock_repair::{Repair, Repairs};
use flotilla_kv::spans::SPANS;
use flotilla_kv::spans::inheritance::moved_rows;
use flotilla_kv::spans::protocol::{Action, Write};
use flotilla_kv::txn::Place;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::txn::protocol::{Message, Resolve, is_message};
use flotilla_kv::{self as kv, Applier, Command, InheritedState, Slice, StringCommand};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::drain::needs_drain;
use flotilla_range::merge::is_merge;
use flotilla_range::merge::steps::{Frozen, MergeContext, Neighbour, is_taking};
use flotilla_range::split::{NewRange, Split, is_split};
use multiraft::{Entry, EntryId, GroupId, Index, Membership, Payload, Restored, RestoredGroup, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The rows in which a range records its merges, clock repairs and locks, or all of its rows if [`needs_data`] says so.
pub(crate) type MergeRows = BTreeMap<Bytes, Bytes>;

/// Returns `true` if the replay needs all rows of the range, because a clock repair or a transaction is
/// unfinished at the last checkpoint or starts after it, or because the log may merge a range that has feeds.
pub(crate) fn needs_data(found: &RestoredGroup, rows: &MergeRows) -> bool {
    let starts_one = |entry: &Entry| match &entry.payload {
        Payload::Command(_, payload) => {
            let merges_history = is_merge(payload) && rows.contains_key(SPANS);
            // `Invalidate` cannot add a feed, and every recovery leaves one in the log.
            let changes_spans =
                Write::decode(payload).is_some_and(|write| write.action != Action::Invalidate);
            Repair::decode(payload).is_some() || is_message(payload) || changes_spans || merges_history
        }
        _ => false,
    };
    let is_unfinished = || Repairs::load(rows).is_unfinished() || !Locks::load(rows).is_empty();
    found.group != GroupId::META && (is_unfinished() || unapplied(&found.restored).any(starts_one))
}

/// Returns the command that makes a clock repair take its next step. It changes nothing at other times.
pub(crate) fn repair_step() -> Bytes {
    StringCommand::Batch {
        operations: Vec::new(),
    }
    .encode()
}

/// The state of a range after some of its log has been applied.
pub(crate) struct Replay {
    pub(crate) range: RangeDescriptor,
    members: Membership,
    pub(crate) rows: MergeRows,
    /// The ranges that were split off, each with the index of its split.
    pub(crate) children: Vec<(Index, NewRange)>,
    pub(crate) absorbs: Vec<Absorb>,
    pub(crate) repairs: Repairs,
    locks: Locks,
    /// Whether `rows` holds all rows of the range, in which case commands are applied to them.
    has_data: bool,
    /// The initial rows of each range that was split off. Only filled if `has_data` is set.
    pub(crate) child_rows: BTreeMap<GroupId, MergeRows>,
}

impl Replay {
    /// Applies the entries before `end` to the state of the last checkpoint.
    pub(crate) fn of(found: &RestoredGroup, rows: MergeRows, end: Index) -> Result<Replay, Failure> {
        let has_data = needs_data(found, &rows);
        Replay::run(found, rows, end, has_data)
    }

    /// Applies the whole log to all rows of the last checkpoint.
    pub(crate) fn with_data(found: &RestoredGroup, rows: MergeRows) -> Result<Replay, Failure> {
        Replay::run(found, rows, Index(u64::MAX), true)
    }

    fn run(found: &RestoredGroup, rows: MergeRows, end: Index, has_data: bool) -> Result<Replay, Failure> {
        let restored = &found.restored;
        let range = RangeDescriptor::decode(&found.descriptor);
        let mut replay = Replay {
            range: range.map_err(|error| Failure::new(Code::Corruption, error.to_string()))?,
            members: membership_at(restored, restored.applied).clone(),
            repairs: Repairs::load(&rows),
            locks: Locks::load(&rows),
            has_data,
            child_rows: BTreeMap::new(),
            rows,
            children: Vec::new(),
            absorbs: Vec::new(),
        };
        for entry in unapplied(restored).take_while(|entry| entry.id.index < end) {
            replay.apply(entry.id.index, &entry.payload);
        }
        Ok(replay)
    }

    pub(crate) fn apply(&mut self, index: Index, payload: &Payload) {
        match payload {
            Payload::Membership(membership) => {
                self.members.clone_from(membership);
                self.range.replicas.clone_from(&membership.nodes);
                self.range.generation += u64::from(self.frozen().is_none());
            }
            Payload::Command(timestamp, payload) if self.range.group != GroupId::META => {
                self.command(index, *timestamp, payload);
            }
            Payload::Noop(timestamp) => self.apply_to_data(self.repairs.time(*timestamp), &[]),
            Payload::Command(..) => {}
        }
    }

    pub(crate) fn frozen(&self) -> Option<Frozen> {
        Frozen::load(&self.rows)
    }

    /// Returns the commands that delete the range's intents and commit records, without installing any change.
    pub(crate) fn releases(&self) -> Vec<Bytes> {
        let intents = self.locks.intents().map(|intent| {
            Message::Resolve(Resolve {
                attempt: intent.attempt,
                key: Slice(&intent.keys[0]),
                number: None,
                changes: Vec::new(),
            })
        });
        let records = self.locks.records().map(|(attempt, home)| Message::Forget {
            attempt,
            home: Slice(home),
        });
        intents.chain(records).map(|message| message.encode()).collect()
    }

    /// Applies a command entry, handling clock repairs in the same way as `apply/clock_repairs.rs`.
    fn command(&mut self, index: Index, timestamp: Timestamp, payload: &[u8]) {
        let must_drain = !self.locks.is_empty() && needs_drain(payload, self.range.generation);
        if let Some(repair) = Repair::decode(payload) {
            if !must_drain && self.frozen().is_none() && !is_taking(&self.rows) {
                self.repairs
                    .begin((&mut self.rows, self.range.span()), timestamp, repair);
            }
        } else if self.repairs.is_unfinished() {
            if matches!(Command::decode(payload), Ok(Command::String(StringCommand::Batch { operations })) if operations.is_empty())
            {
                self.repairs.step(&mut self.rows, self.range.span());
            }
        } else {
            let time = self.repairs.time(timestamp);
            self.apply_to_data(time, payload);
            if must_drain {
                return;
            }
            if is_split(payload) && self.frozen().is_none() {
                self.split(index, payload);
            } else if is_merge(payload) {
                self.merge(index, time, payload);
            }
        }
    }

    /// Applies a command or an entry of a transaction to the data. Any other payload only advances the clock.
    fn apply_to_data(&mut self, time: Timestamp, payload: &[u8]) {
        if self.has_data && self.frozen().is_none() {
            let mut applier = Applier::begin_within(&mut self.rows, self.range.span());
            let place = Place {
                group: self.range.group.0,
                generation: self.range.generation,
            };
            applier.command_with(&mut self.locks, place, time, payload);
            applier.finish();
            // Only a running node publishes the updates.
            self.locks.take_updates();
        }
    }

    fn split(&mut self, index: Index, payload: &[u8]) {
        let cut = Split::decode(payload).and_then(|split| split.cut(&self.range, &self.members).ok());
        let Some((stays, others)) = cut else { return };
        if self.has_data {
            let inherited = InheritedState::of(&mut self.rows, stays.span(), others.len());
            for child in &others {
                let mut rows = self.take_rows(child.range.span());
                inherited.leave(&mut rows, child.range.span());
                self.child_rows.insert(child.range.group, rows);
            }
        }
        self.range = stays;
        self.children
            .extend(others.into_iter().map(|child| (index, child)));
    }

    fn merge(&mut self, index: Index, time: Timestamp, payload: &[u8]) {
        let left = Range::of(&self.range);
        let rows = &mut self.rows;
        let range = &mut self.range;
        let done = MergeContext { rows, range }.apply(index.0, time, payload);
        match done.ok().and_then(|(_, neighbour)| neighbour) {
            Some(Neighbour::Absorbed(right)) => self.absorbs.push(Absorb {
                index: index.0,
                left,
                id: right.group.0,
                right: Range::of(&right),
            }),
            Some(Neighbour::Comes(right) | Neighbour::Declined(right)) => drop(self.take_rows(right.span())),
            None => {}
        }
    }

    /// Removes the rows of the keys in `span`, and returns them.
    fn take_rows(&mut self, span: kv::Span<'_>) -> MergeRows {
        let mut taken = MergeRows::new();
        for (start, end) in moved_rows(&self.rows, span) {
            let mut within = self.rows.split_off(&start);
            self.rows.append(&mut within.split_off(&end));
            taken.append(&mut within);
        }
        taken
    }
}

/// Returns the ID of the last entry in the log.
pub(crate) fn last(restored: &Restored) -> EntryId {
    restored
        .entries
        .last()
        .map_or(restored.truncated, |entry| entry.id)
}

/// Returns the last membership in the log.
pub(crate) fn in_force(restored: &Restored) -> &Membership {
    membership_at(restored, Index(u64::MAX))
}

fn membership_at(restored: &Restored, index: Index) -> &Membership {
    let upto = restored.entries.iter().rev();
    let mut upto = upto.skip_while(|entry| entry.id.index > index);
    let found = upto.find_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    found.unwrap_or(&restored.membership)
}

/// Returns `false` for a replica that was created by a message and still waits for its first snapshot.
pub(crate) fn has_state(found: &RestoredGroup) -> bool {
    !found.descriptor.is_empty()
}

/// Returns the log entries after the last checkpoint.
pub(crate) fn unapplied(restored: &Restored) -> impl Iterator<Item = &Entry> {
    let entries = restored.entries.iter();
    entries.filter(|entry| entry.id.index > restored.applied)
}

/// A log entry that merges a range's right neighbour into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absorb {
    pub(crate) index: u64,
    /// The span and generation of the left range before the merge.
    pub(crate) left: Range,
    /// The ID of the right neighbour. `right` is its span and generation when it was frozen.
    pub(crate) id: u64,
    pub(crate) right: Range,
}
