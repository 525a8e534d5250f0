//! A collection that an operation has saved, and its installation.
//!
//! The values move into their member rows, and the head is encoded directly into its key's row. Only a feed
//! needs the same write as a [`CollectionChange`], which costs a copy of both.

use crate::encoding::{Slice, Trailer};
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::change::CollectionChange;
use crate::keyspace::head::{self, Summary};
use crate::keyspace::hidden::HiddenIntervals;
use crate::keyspace::small_map::SmallMap;
use crate::keyspace::state::State;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use smallvec::SmallVec;

/// The key of one element. Only an unusually long one is on the heap.
pub(super) type Part = SmallVec<u8, 64>;
/// The new value of each changed part. `None` marks a removed part.
pub(super) type PartChanges = SmallMap<Part, Option<Bytes>>;
/// The bounds of each family's parts. See `Body::extents`.
pub(super) type Extents = SmallMap<u8, (Part, Part)>;

/// A collection in the form in which it is stored.
pub(super) struct StoredCollection {
    pub(super) summary: Summary,
    /// See [`CollectionChange::is_new`].
    pub(super) is_new: bool,
    pub(super) has_long_values: bool,
    pub(super) meta: Bytes,
    pub(super) extents: Extents,
    pub(super) hidden: HiddenIntervals,
    pub(super) is_packed: bool,
    /// All parts of a packed collection, none of which is marked as removed, or the changes of a large one's member rows.
    pub(super) parts: PartChanges,
}

impl StoredCollection {
    /// Writes the collection to the key `found`, with the effect of `Applier::write_collection`. It may
    /// take the members out of `self`.
    pub(super) fn install<S: State + ?Sized>(
        &mut self,
        applier: &mut Applier<'_, S>,
        found: &KeyLookup,
        deadline: Option<u64>,
    ) {
        if applier.is_in_feed(found.key()) {
            let head = head::encode(&self.summary, &self.body());
            return applier.write_collection(found, deadline, &self.change(&head));
        }
        let members = (!self.is_packed)
            .then(|| self.parts.drain())
            .into_iter()
            .flatten();
        let members = members.map(|(part, value)| (part, value.map(detach)));
        if let Some(summary) = applier.write_members(found, deadline, self.summary, self.is_new, members) {
            let record = head::encode_row(applier.counters.version, deadline, &summary, &self.body());
            applier.write_head(found, summary.kind, deadline, record);
        }
    }

    /// Returns the head, and the member rows that are written.
    pub(super) fn into_rows(mut self) -> (Bytes, Vec<(Bytes, Bytes)>) {
        let head = head::encode(&self.summary, &self.body());
        if self.is_packed {
            return (head, Vec::new());
        }
        let rows = self
            .parts
            .drain()
            .filter_map(|(part, value)| Some((Bytes::copy_from_slice(&part), value?)));
        (head, rows.collect())
    }

    /// Returns a value that serializes as the collection's [`head::Body`].
    fn body(&self) -> impl Serialize {
        let extents = || {
            self.extents
                .iter()
                .map(|(_, (low, high))| (Slice(low), Slice(high)))
        };
        let packed = || {
            let parts = self
                .parts
                .iter()
                .take(if self.is_packed { usize::MAX } else { 0 });
            parts.map(|(part, value)| (Slice(part), Slice(value.as_deref().unwrap_or_default())))
        };
        (
            Slice(&self.meta),
            Sequence(extents),
            Sequence(packed),
            Trailer(self.summary.due.map(|_| &self.hidden)),
            Trailer(self.has_long_values.then_some(head::HAS_LONG_VALUES)),
        )
    }

    fn change<'a>(&'a self, head: &'a [u8]) -> CollectionChange<'a> {
        let members = self.parts.iter().filter(|_| !self.is_packed);
        let members = members.map(|(part, value)| (Slice(part), value.as_deref().map(Slice)));
        CollectionChange {
            head: Slice(head),
            is_new: self.is_new,
            members: members.collect(),
        }
    }
}

/// Returns `value` in a buffer of its own and of its exact size, so that its row keeps no larger buffer
/// alive. A value that already has such a buffer is not copied.
fn detach(value: Bytes) -> Bytes {
    Vec::from(value).into_boxed_slice().into()
}

/// A function that returns an iterator of a known length. It serializes as a `Vec` of the items does.
struct Sequence<F>(F);

impl<F: Fn() -> I, I: Iterator<Item: Serialize>> Serialize for Sequence<F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0())
    }
}
