//! The new state of a key, as transactions, programs, operations on collections and feeds describe it.
//!
//! A change has no version and no generation, because the range assigns both when it installs the change.

use super::head::{Kind, decode_head};
use super::long_value::ValueId;
use crate::encoding::{Slice, decode};
use crate::limits::{DEADLINE_MAX, MEMBER_BYTES_MAX, PART_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};

/// The new state of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change<'a> {
    /// The key to write or delete.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The new content.
    pub content: Content<'a>,
    /// The new deadline by the clock of the key's range.
    pub deadline: Option<u64>,
}

/// The new content of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content<'a> {
    /// The key is deleted.
    Deleted,
    /// The key holds this string.
    String(#[serde(borrow)] Slice<'a>),
    /// The key holds a collection.
    Collection(CollectionChange<'a>),
    /// The key holds a collection whose member rows are staged (`staged.rs`).
    Staged {
        /// The whole new head, with the generation of those rows.
        head: Slice<'a>,
        /// The time until which the range keeps them.
        until: u64,
    },
    /// The key keeps its collection, which gains long values whose pieces are staged. It needs `ATOMIC_LEVEL`.
    StagedValues {
        /// The changes apart from those pieces.
        collection: CollectionChange<'a>,
        /// The IDs of the values.
        values: Vec<ValueId>,
        /// The time until which the range keeps all their pieces.
        until: u64,
    },
}

impl Content<'_> {
    /// Returns the time until which the content's staged rows are kept, or `None` if it has none.
    pub fn staged_until(&self) -> Option<u64> {
        match self {
            Content::Staged { until, .. } | Content::StagedValues { until, .. } => Some(*until),
            Content::Deleted | Content::String(_) | Content::Collection(_) => None,
        }
    }

    /// Returns `true` if installing the content writes more than a head: a string or a member.
    pub(crate) fn writes_values(&self) -> bool {
        match self {
            Content::Deleted | Content::Staged { .. } => false,
            Content::String(_) | Content::StagedValues { .. } => true,
            Content::Collection(change) => change.members.iter().any(|(_, value)| value.is_some()),
        }
    }
}

/// The new head of a collection, and the changes of its member rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionChange<'a> {
    /// The whole new head. Its generation only says whether the collection is packed.
    #[serde(borrow)]
    pub head: Slice<'a>,
    /// Whether the key's earlier member rows are discarded. It is always set for a packed collection.
    pub is_new: bool,
    /// The parts that change in ascending order, each with its new value unless it is removed.
    pub members: Vec<(Slice<'a>, Option<Slice<'a>>)>,
}

impl Change<'_> {
    /// Returns `true` if the change is well formed and within the limits, so that it can be installed.
    pub fn is_valid(&self) -> bool {
        let is_valid = match &self.content {
            Content::Deleted => true,
            Content::String(value) => value.0.len() as u64 <= VALUE_BYTES_MAX,
            Content::Collection(change) => change.is_valid(),
            Content::StagedValues { collection, .. } => collection.is_valid() && !collection.is_new,
            Content::Staged { head, .. } => CollectionChange {
                head: *head,
                is_new: false,
                members: Vec::new(),
            }
            .is_valid(),
        };
        is_valid && self.deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX)
    }
}

impl<'a> CollectionChange<'a> {
    /// Encodes the change, as a feed stores it.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("these types always encode")
    }

    /// Decodes a change. Returns `None` if `bytes` is not exactly one valid change.
    pub fn decode(bytes: &'a [u8]) -> Option<CollectionChange<'a>> {
        decode(bytes).ok().filter(CollectionChange::is_valid)
    }

    /// Returns `true` if the change is well formed and within the limits.
    pub fn is_valid(&self) -> bool {
        let is_part = |part: &Slice<'_>| (1..=PART_BYTES_MAX).contains(&part.0.len());
        let Some((summary, body)) = decode_head(self.head.0) else {
            return false;
        };
        let has_one_form = if summary.is_packed() {
            self.is_new && self.members.is_empty() && summary.member_bytes == 0 && body.hidden.is_empty()
        } else {
            body.packed.is_empty() && body.hidden.is_valid()
        };
        let is_valid_string = (1..=STRING_BYTES_MAX).contains(&summary.length) && summary.due.is_none();
        has_one_form
            && (summary.kind != Kind::String || is_valid_string)
            && summary.member_bytes.max(summary.length) <= MEMBER_BYTES_MAX
            && self.members.iter().all(|(part, _)| is_part(part))
            && body.packed.iter().all(|(part, _)| is_part(part))
            && body
                .extents
                .iter()
                .all(|(low, high)| is_part(low) && is_part(high))
    }
}
