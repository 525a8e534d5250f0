//! Converts between a stored collection and its elements, which do not depend on how it is stored.
//!
//! Imports, exports, DUMP and RESTORE use this module. Both directions work in steps, so that a collection
//! need not fit into memory.

use super::hash;
use super::list::{self, End};
use super::sorted_set::order;
use super::stream::elements::{self as stream, Groups};
use crate::collection::named::{self, Member};
use crate::collection::{Collection, Context, Stop};
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{Kind, Summary, decode_head};
use crate::keyspace::state::Counters;
use bytes::Bytes;
use flotilla_rdb::{self as rdb, Element};
use std::collections::BTreeMap;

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
/// all groups of a stream.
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
    let kind = Kind::ALL
        .into_iter()
        .find(|own| own.name() == kind.name())
        .ok_or("a string is not a collection")?;
    let (no_rows, budget) = (BTreeMap::new(), Budget::unlimited());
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
        (Kind::List, Element::Item(item)) => list::push(collection, End::Right, item.clone())?,
        (Kind::Set, Element::Item(member)) => drop(collection.put_named(member, b"")?),
        (Kind::SortedSet, Element::Scored(name, score)) => order::put(collection, name, *score)?,
        (Kind::Hash, Element::Field(name, value)) => hash::put(collection, name, value)?,
        _ => return Err("an element does not match the type of its key".into()),
    }
    Ok(())
}

/// Reads the elements of one collection from its head and its member rows.
pub struct ElementReader {
    summary: Summary,
    meta: Bytes,
    /// The parts in the head.
    packed: Vec<(Bytes, Bytes)>,
    /// The fields of a small hash, which are sorted at the end.
    fields: Vec<Member>,
    groups: Groups,
}

impl ElementReader {
    /// Begins to read the collection with this `head`. Returns `None` if the head is malformed.
    pub fn new(head: &Bytes) -> Option<ElementReader> {
        let (summary, body) = decode_head(head)?;
        let packed = body
            .packed
            .iter()
            .map(|(part, value)| (head.slice_ref(part.0), head.slice_ref(value.0)));
        Some(ElementReader {
            summary,
            meta: head.slice_ref(body.meta.0),
            packed: packed.collect(),
            fields: Vec::new(),
            groups: Groups::default(),
        })
    }

    /// Returns the collection's type and its length.
    pub fn describe(&self) -> (rdb::Kind, u64) {
        let kind = rdb::Kind::ALL
            .into_iter()
            .find(|kind| kind.name() == self.summary.kind.name());
        (kind.unwrap_or_default(), self.summary.length)
    }

    /// Takes the next member row, and returns its element unless it has none or that must wait for
    /// [`Self::finish`].
    pub fn take(&mut self, part: Bytes, value: Bytes) -> Option<Element> {
        match (self.summary.kind, *part.first()?) {
            (Kind::Stream, _) => self.groups.take(part, value),
            (Kind::List, 0) => Some(Element::Item(value)),
            (Kind::Set, 0) => Some(Element::Item(named::member((part, value)).0)),
            (Kind::SortedSet, order::FAMILY) => {
                let (name, score) = order::scored((part, value));
                Some(Element::Scored(name, score))
            }
            (Kind::Hash, 0) => {
                self.fields.push(named::member((part, value)));
                let (name, value) = self.fields.pop_if(|_| self.meta.is_empty())?;
                Some(Element::Field(name, value))
            }
            _ => None,
        }
    }

    /// Returns the remaining elements, after the last member row.
    pub fn finish(mut self) -> Vec<Element> {
        let packed = std::mem::take(&mut self.packed).into_iter();
        let mut elements: Vec<_> = packed
            .filter_map(|(part, value)| self.take(part, value))
            .collect();
        hash::sort_fields(&self.meta, &mut self.fields);
        elements.extend(
            self.fields
                .into_iter()
                .map(|(name, value)| Element::Field(name, value)),
        );
        if self.summary.kind == Kind::Stream {
            elements.extend(self.groups.finish(&self.meta));
        }
        elements
    }
}
