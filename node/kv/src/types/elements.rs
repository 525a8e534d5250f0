//! Converts between a stored collection and its elements, which do not depend on how it is stored.
//!
//! Imports, exports, DUMP and RESTORE use this module. Both directions work in steps, so that a collection
//! need not fit into memory.

use super::array;
use super::hash::{self, deadlines};
use super::list::{self, End};
use super::sorted_set::order;
use super::stream::elements::{self as stream, Groups};
use crate::collection::named::{self, Member};
use crate::collection::{Collection, Context, Stop, TIMED_FAMILY, string};
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{Kind, Summary, decode_head};
use crate::keyspace::hidden::HiddenIntervals;
use crate::keyspace::long_value;
use crate::keyspace::state::Counters;
use crate::limits::{FIELD_DEADLINE_MAX, STRING_BYTES_MAX};
use bytes::Bytes;
use flotilla_rdb as rdb;
use std::collections::BTreeMap;

pub use flotilla_rdb::Element;

/// The result of one step of building a collection.
#[derive(Clone, Debug, Default)]
pub struct BuiltRows {
    /// The head of the collection, with the elements of this step and of all earlier ones.
    pub head: Bytes,
    /// The parts that this step adds in ascending order, with their values.
    pub members: Vec<(Bytes, Bytes)>,
}

/// Adds `elements` to a collection of the type `kind` that will be stored at `key`. `head` is the result of
/// the previous step, if there was one. Returns `None` if the collection is empty.
///
/// A step cannot see the members of earlier steps. So no name may occur in two steps, and one step must have
/// all groups of a stream. A string is divided into pieces, in one step.
///
/// # Errors
///
/// Returns a description of the problem if the elements do not form a valid collection of this type.
pub fn build(
    key: &[u8],
    kind: rdb::Kind,
    head: Option<&Bytes>,
    elements: &[Element],
) -> Result<Option<BuiltRows>, String> {
    if let (rdb::Kind::String, [Element::Item(value)]) = (kind, elements) {
        return Ok(string::divide(key, value).map(|(head, members)| BuiltRows { head, members }));
    }
    let kind = Kind::ALL
        .into_iter()
        .find(|own| own.name() == kind.name())
        .ok_or("a string must have exactly one element")?;
    let no_rows = BTreeMap::new();
    let budget = Budget::unlimited();
    let context = Context::new(&no_rows, &budget, &[], (&Counters::of_copies(0, 0), 0), 0);
    let mut collection = context.resume(key, kind, head);
    let built = match kind {
        Kind::Stream => stream::extend(&context, collection, elements),
        _ => elements
            .iter()
            .try_for_each(|element| add(&mut collection, kind, element))
            .map(|()| collection),
    };
    match built {
        Ok(collection) => Ok(collection
            .into_rows()
            .map(|(head, members)| BuiltRows { head, members })),
        Err(Stop::Error(text)) => Err(String::from_utf8_lossy(&text).into_owned()),
        Err(Stop::Failed(failure)) => Err(failure.to_string()),
        Err(Stop::AdvanceClock) => unreachable!("no key was read"),
    }
}

fn add(collection: &mut Collection<'_>, kind: Kind, element: &Element) -> Result<(), Stop> {
    match (kind, element) {
        (Kind::List, Element::Item(item)) => list::push(collection, End::Right, item)?,
        (Kind::Set, Element::Item(member)) => drop(collection.put_named(member, b"")?),
        (Kind::SortedSet, Element::Scored(name, score)) => order::put(collection, name, *score)?,
        (Kind::Array, Element::Indexed(index, value)) => array::put(collection, *index, value.clone())?,
        (Kind::Array, Element::Cursor(cursor)) => array::set_cursor(collection, *cursor),
        (Kind::Hash, Element::Field(name, value, deadline)) => {
            hash::put(collection, name, value)?;
            deadlines::set(
                collection,
                name,
                deadline.map(|deadline| deadline.min(FIELD_DEADLINE_MAX)),
            )?;
        }
        _ => return Err("an element does not match the type of its key".into()),
    }
    Ok(())
}

/// Reads the elements of one collection from its head and its member rows.
pub struct ElementReader {
    head: Bytes,
    summary: Summary,
    meta: Bytes,
    hidden: HiddenIntervals,
    /// Whether the elements must wait for the pieces of long values, which follow all of them.
    has_long_values: bool,
    /// The parts in the head, or all parts if there are pieces, or if the order of the member rows is not theirs.
    packed: Vec<(Bytes, Bytes)>,
    /// The fields of a hash that must wait for their order or their deadlines.
    fields: Vec<Member>,
    deadlines: BTreeMap<Bytes, u64>,
    groups: Groups,
    /// The next element of an array. Each row releases the previous one, because the cursor must come first.
    delayed: Option<Element>,
}

impl ElementReader {
    /// Begins to read the collection with this `head`. Returns `None` if the head is malformed.
    pub fn new(head: &Bytes) -> Option<ElementReader> {
        let (summary, body) = decode_head(head)?;
        if summary.kind == Kind::String && summary.length > STRING_BYTES_MAX {
            return None;
        }
        let packed = body
            .packed
            .iter()
            .map(|(part, value)| (head.slice_ref(part.0), head.slice_ref(value.0)));
        Some(ElementReader {
            head: head.clone(),
            summary,
            meta: head.slice_ref(body.meta.0),
            packed: packed.collect(),
            fields: Vec::new(),
            deadlines: BTreeMap::new(),
            hidden: body.hidden,
            has_long_values: body.has_long_values,
            groups: Groups::default(),
            delayed: (summary.kind == Kind::Array).then(|| Element::Cursor(array::cursor_in(body.meta.0))),
        })
    }

    /// Returns the collection's type, its length, and whether it has fields with deadlines.
    pub fn describe(&self) -> (rdb::Kind, u64, bool) {
        let kind = rdb::Kind::ALL
            .into_iter()
            .find(|kind| kind.name() == self.summary.kind.name());
        (
            kind.unwrap_or_default(),
            if self.summary.kind == Kind::String {
                1
            } else {
                self.summary.length
            },
            self.summary.first_field_deadline().is_some(),
        )
    }

    /// Takes the next member row, and returns its element unless it has none or that must wait for
    /// [`Self::finish`].
    pub fn take(&mut self, mut part: Bytes, value: Bytes) -> Option<Element> {
        if !self.hidden.is_empty() {
            part = self.hidden.visible(&part)?.into_vec().into();
        }
        let has_other_order = self.hidden.has_shadows() && self.summary.kind != Kind::SortedSet;
        if has_other_order || self.summary.kind == Kind::String {
            self.packed.push((part, value));
            return None;
        }
        self.take_part(part, value)
    }

    /// Takes the next part as [`Self::take`] takes a row.
    pub(super) fn take_part(&mut self, part: Bytes, value: Bytes) -> Option<Element> {
        match (self.summary.kind, *part.first()?) {
            _ if self.has_long_values => {
                self.packed.push((part, value));
                None
            }
            (Kind::Stream, _) => self.groups.take(part, value),
            (Kind::List, 0) => Some(Element::Item(value)),
            (Kind::Array, 0) => self
                .delayed
                .replace(Element::Indexed(array::index_of(&part), value)),
            (Kind::Set, 0) => Some(Element::Item(named::member((part, value)).0)),
            (Kind::SortedSet, order::FAMILY) => {
                let (name, score) = order::scored((part, value));
                Some(Element::Scored(name, score))
            }
            (Kind::Hash, 0) => {
                self.fields.push(named::member((part, value)));
                let (name, value) = self
                    .fields
                    .pop_if(|_| self.meta.is_empty() && self.summary.due.is_none())?;
                Some(Element::Field(name, value, None))
            }
            (Kind::Hash, TIMED_FAMILY) => {
                self.deadlines.extend([deadlines::timed_field((part, value))]);
                None
            }
            _ => None,
        }
    }

    /// Returns the remaining elements, after the last member row.
    pub fn finish(mut self) -> Vec<Element> {
        if self.summary.kind == Kind::String {
            return Vec::from_iter(string::join(&self.head, self.packed).map(Element::Item));
        }
        self.packed.sort();
        if std::mem::take(&mut self.has_long_values) {
            long_value::join_pieces(&mut self.packed);
        }
        let packed = std::mem::take(&mut self.packed).into_iter();
        let mut elements: Vec<_> = packed
            .filter_map(|(part, value)| self.take_part(part, value))
            .collect();
        elements.extend(self.delayed);
        let first = self.deadlines.values().min().copied().zip(self.summary.due);
        hash::sort_fields(&self.meta, &mut self.fields);
        elements.extend(self.fields.into_iter().map(|(name, value)| {
            let deadline = self
                .deadlines
                .get(&name)
                .zip(first)
                .map(|(time, (first, due))| due.saturating_add(time - first));
            Element::Field(name, value, deadline)
        }));
        if self.summary.kind == Kind::Stream {
            elements.extend(self.groups.finish(&self.meta));
        }
        elements
    }
}
