//! Turns the elements of keys into the entries that a cluster loads.

use super::Entry;
use crate::pieces;
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::{Member, Piece};
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use flotilla_kv::types::elements::{BuiltRows, build};
use flotilla_rdb::{Element, Event, Key, Kind};
use std::borrow::Cow;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_128;

/// The number and the size of the elements that are converted at once. They usually make one piece.
const STEP_ITEMS: usize = pieces::LOAD_MEMBERS_MAX / 2;
const STEP_BYTES: usize = pieces::PIECE_BYTES_MAX * 3 / 4;

/// The size of the largest entry of a stream, or undivided field of a hash, that fits into a request.
const ENTRY_BYTES_MAX: usize = 14 << 20;

/// The size that the names in a stream's groups may have for each consumer and pending entry, and their
/// further size in all. Each pending entry is stored with the name of its consumer, which a file has only
/// once.
const GROUP_ITEM_BYTES: usize = 256;
const GROUP_EXCESS_BYTES_MAX: usize = 32 << 20;

/// The bound between two assembled pieces. Their parts are not ordered, and a range only asks whether there
/// is a bound.
const BOUND: Bytes = Bytes::from_static(&[0]);

/// One result of reading an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A string, or a piece of a collection. Only the head of the last piece describes the whole collection.
    Entry(Entry),
    /// A key that cannot be imported, and the name of its kind. Some of its pieces may precede this item.
    Unsupported(Key, &'static str),
}

/// The state of the key that is being read.
#[derive(Default)]
pub struct Assembler {
    value_bytes_max: u64,
    key: Key,
    elements: Vec<Element>,
    /// The number of items in `elements`, and their size.
    weight: (usize, usize),
    /// The head after the previous step.
    head: Option<Bytes>,
    has_piece: bool,
    /// Whether a consumer group has arrived. All groups must be in the last step.
    has_group: bool,
    /// The size of the groups beyond `GROUP_ITEM_BYTES` for each of their items.
    group_excess: usize,
    /// The hashes of the members' names. A step would not notice a name that an earlier step has added.
    names: HashSet<u128>,
    unsupported: Option<&'static str>,
}

/// Returns `true` if `string` is imported in pieces. One above `value_bytes_max` stays whole, so that it is rejected.
pub(super) fn needs_pieces(string: &[u8], value_bytes_max: u64) -> bool {
    string.len() > WHOLE_BYTES_MAX && string.len() as u64 <= value_bytes_max
}

impl Assembler {
    /// Returns an assembler that rejects collections with a string of more than `value_bytes_max` bytes.
    pub fn new(value_bytes_max: u64) -> Assembler {
        Assembler {
            value_bytes_max,
            ..Assembler::default()
        }
    }

    /// Takes the next event, and appends the items that it completes to `out`.
    ///
    /// # Errors
    ///
    /// Fails with the reason why the key is invalid.
    pub fn take(&mut self, event: Event, out: &mut Vec<Item>) -> Result<(), String> {
        match (event, self.unsupported) {
            (Event::Begin(key), _) => {
                *self = Assembler {
                    key,
                    ..Assembler::new(self.value_bytes_max)
                }
            }
            (Event::Unsupported(kind), _) | (Event::End, Some(kind)) => {
                out.push(Item::Unsupported(self.key.clone(), kind))
            }
            (Event::Element(Element::Item(string)), _) if self.key.kind == Kind::String => {
                self.head = Some(string)
            }
            (Event::End, _)
                if let Some(string) = self.head.take_if(|string| {
                    self.key.kind == Kind::String && needs_pieces(string, self.value_bytes_max)
                }) =>
            {
                self.elements.push(Element::Item(string));
                self.step(true, out)?;
            }
            (Event::End, _) if self.key.kind == Kind::String => out.push(self.entry(None)),
            (Event::End, _) => self.step(true, out)?,
            (Event::Element(_), Some(_)) => {}
            (Event::Element(element), None) => self.add(element, out)?,
        }
        Ok(())
    }

    fn add(&mut self, element: Element, out: &mut Vec<Item>) -> Result<(), String> {
        let (bytes, longest) = element.sizes();
        let name = match &element {
            Element::Item(_) if self.key.kind == Kind::List => None,
            Element::Item(name) | Element::Scored(name, _) | Element::Field(name, ..) => {
                Some(Cow::from(&name[..]))
            }
            Element::Indexed(index, _) => Some(index.to_string().into_bytes().into()),
            _ => None,
        };
        if let Some(name) = name
            && !self.names.insert(xxh3_128(&name))
        {
            return Err(format!(
                "`{:.40}` occurs twice in the {} `{:.200}`",
                name.escape_ascii().to_string(),
                self.key.kind.name(),
                self.key.name.escape_ascii().to_string()
            ));
        }
        if matches!(element, Element::Group(_)) {
            self.has_group = true;
            self.group_excess += bytes.saturating_sub(element.items() * GROUP_ITEM_BYTES);
        }
        if longest as u64 > self.value_bytes_max {
            self.unsupported = Some("collections with an element above limits.value_bytes_max");
        } else if longest > WHOLE_BYTES_MAX && !matches!(self.key.kind, Kind::Hash | Kind::List) {
            // No command could name such a member, group or consumer.
            self.unsupported = Some("sets, sorted sets, streams and arrays with a string of more than 8 MiB");
        } else if matches!(&element, Element::Field(name, ..) if name.len() > WHOLE_BYTES_MAX) {
            self.unsupported = Some("hashes with a field name of more than 8 MiB");
        } else if self.group_excess > GROUP_EXCESS_BYTES_MAX {
            self.unsupported = Some("streams whose pending entries have over 32 MiB of long consumer names");
        } else if bytes > ENTRY_BYTES_MAX && matches!(element, Element::Entry(..)) {
            self.unsupported = Some("streams with an entry of more than 14 MiB");
        } else if bytes > ENTRY_BYTES_MAX && longest <= WHOLE_BYTES_MAX && self.key.kind == Kind::Hash {
            self.unsupported = Some("hashes with a field whose name and short value exceed 14 MiB together");
        } else if !self.has_group && (self.weight.0 >= STEP_ITEMS || self.weight.1 >= STEP_BYTES) {
            self.step(false, out)?;
        }
        self.weight = (self.weight.0 + element.items(), self.weight.1 + bytes);
        self.elements.push(element);
        Ok(())
    }

    fn entry(&self, collection: Option<Piece>) -> Item {
        Item::Entry(Entry {
            database: self.key.database,
            key: self.key.name.clone(),
            value: self.head.clone().unwrap_or_default(),
            deadline: self.key.deadline,
            collection,
        })
    }

    /// Converts the collected elements into pieces.
    fn step(&mut self, is_last: bool, out: &mut Vec<Item>) -> Result<(), String> {
        let built = build(&self.key.name, self.key.kind, self.head.as_ref(), &self.elements);
        let built = built
            .map_err(|problem| format!("the key `{}` is invalid: {problem}", self.key.name.escape_ascii()))?;
        self.elements.clear();
        self.weight = (0, 0);
        let Some(BuiltRows { head, members }) = built else {
            return Ok(());
        };
        self.head = Some(head);
        if members.is_empty() && !is_last {
            return Ok(());
        }
        let members = members.into_iter().map(|(part, value)| Member {
            part,
            value: Some(value),
        });
        let mut groups = pieces::divide(members, Member::bytes).into_iter();
        while let Some(members) = groups.next() {
            let from = if std::mem::replace(&mut self.has_piece, true) {
                BOUND
            } else {
                Bytes::new()
            };
            let next = (!is_last || groups.len() > 0).then_some(BOUND);
            out.push(self.entry(Some(Piece { from, next, members })));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_have_a_longer_element_than_a_set() {
        let long = Bytes::from(vec![b'v'; WHOLE_BYTES_MAX + 1]);
        for (kind, is_supported) in [(Kind::List, true), (Kind::Set, false)] {
            let key = Key {
                name: Bytes::from_static(b"k"),
                kind,
                ..Key::default()
            };
            let mut assembler = Assembler::new(512 << 20);
            let mut items = Vec::new();
            for event in [
                Event::Begin(key),
                Event::Element(Element::Item(long.clone())),
                Event::End,
            ] {
                assembler.take(event, &mut items).unwrap();
            }
            assert_eq!(
                matches!(items.last(), Some(Item::Entry(_))),
                is_supported,
                "{kind:?}"
            );
        }
    }
}
