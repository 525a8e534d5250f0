//! Divides a collection into lines of plain JSON, and joins such lines again.
//!
//! The lines of a large collection are numbered, and all but the last say that more follow. So a reader
//! notices a missing line.

use super::assembler::{Assembler, Item};
use super::{elements, write_field};
use flotilla_rdb::{Consumer, Element, Event, Group, Key, Kind};
use std::io::Write;

/// The number and the size of the elements at which a line is full.
const LINE_ITEMS: usize = 4096;
const LINE_BYTES: usize = 512 << 10;

/// One line of a collection.
#[derive(Default)]
pub(crate) struct CollectionLine {
    pub(super) key: Key,
    pub(super) elements: Vec<Element>,
    /// The number of the collection's earlier lines.
    pub(super) earlier: u64,
    pub(super) has_more: bool,
}

impl CollectionLine {
    /// Appends the line to `out`, and becomes the next line.
    fn write(&mut self, out: &mut Vec<u8>) -> std::io::Result<()> {
        write!(out, r#"{{"database":{}"#, self.key.database)?;
        write_field(out, "key", &self.key.name);
        write!(out, r#","type":"{}","value":"#, self.key.kind.name())?;
        elements::write(self.key.kind, std::mem::take(&mut self.elements), out);
        self.earlier += 1;
        if self.has_more || self.earlier > 1 {
            write!(out, r#","piece":{},"more":{}"#, self.earlier, self.has_more)?;
        }
        if let Some(deadline) = self.key.deadline {
            write!(out, r#","deadline":{deadline}"#)?;
        }
        out.write_all(b"}\n")
    }
}

/// Writes the lines of one collection.
#[derive(Default)]
pub(crate) struct CollectionWriter {
    line: CollectionLine,
    /// The number of items in the line, and their size.
    weight: (usize, usize),
}

impl CollectionWriter {
    pub(crate) fn new(key: Key) -> CollectionWriter {
        CollectionWriter {
            line: CollectionLine {
                key,
                ..CollectionLine::default()
            },
            weight: (0, 0),
        }
    }

    /// Adds the next element, and appends the lines that are full to `out`.
    pub(crate) fn add(&mut self, element: Element, out: &mut Vec<u8>) {
        match (element.items(), element) {
            (LINE_ITEMS.., Element::Group(group)) => {
                divide(group).for_each(|group| self.add_whole(Element::Group(group), out))
            }
            (_, element) => self.add_whole(element, out),
        }
    }

    fn add_whole(&mut self, element: Element, out: &mut Vec<u8>) {
        if self.weight.0 >= LINE_ITEMS || self.weight.1 >= LINE_BYTES {
            self.write(true, out);
        }
        self.weight = (self.weight.0 + element.items(), self.weight.1 + element.sizes().0);
        self.line.elements.push(element);
    }

    /// Appends the current line to `out`.
    pub(crate) fn write(&mut self, has_more: bool, out: &mut Vec<u8>) {
        self.line.has_more = has_more;
        self.weight = (0, 0);
        self.line.write(out).expect("a vector accepts all bytes");
    }
}

/// Divides a large group into copies that each have one consumer, with some of its pending entries.
fn divide(mut group: Group) -> impl Iterator<Item = Group> {
    let shares =
        std::mem::take(&mut group.consumers)
            .into_iter()
            .flat_map(|Consumer { name, seen, pending }| {
                crate::pieces::divide(pending, |_| 0)
                    .into_iter()
                    .map(move |pending| Consumer {
                        name: name.clone(),
                        seen,
                        pending,
                    })
            });
    shares.map(move |consumer| Group {
        consumers: vec![consumer],
        ..group.clone()
    })
}

/// Checks the lines of collections, and turns them into entries.
pub(super) struct CollectionReader {
    assembler: Assembler,
    /// The collection whose next line is expected, and the number of its lines so far.
    pub(super) open: Option<(Key, u64)>,
}

impl CollectionReader {
    pub(super) fn new(value_bytes_max: u64) -> CollectionReader {
        CollectionReader {
            assembler: Assembler::new(value_bytes_max),
            open: None,
        }
    }

    /// Returns the items that hold the long string of `entry` in pieces.
    pub(super) fn divide(&mut self, entry: super::Entry) -> Result<Vec<Item>, String> {
        let key = Key {
            database: entry.database,
            name: entry.key,
            deadline: entry.deadline,
            kind: Kind::String,
        };
        let mut items = Vec::new();
        for event in [
            Event::Begin(key),
            Event::Element(Element::Item(entry.value)),
            Event::End,
        ] {
            self.assembler.take(event, &mut items)?;
        }
        Ok(items)
    }

    /// Takes the next line, and returns the items that it completes. The error says what is wrong with the
    /// line.
    pub(super) fn take(&mut self, line: CollectionLine) -> Result<Vec<Item>, String> {
        let CollectionLine {
            key,
            elements,
            earlier,
            has_more,
        } = line;
        let mut items = Vec::new();
        let is_empty = matches!(elements[..], [] | [Element::Cursor(_)]);
        match self.open.take() {
            None if earlier == 0 && !has_more && is_empty && key.kind != Kind::Stream => {
                return Err(format!(
                    "a key of the type {} cannot be empty: remove the line",
                    key.kind.name()
                ));
            }
            None if earlier == 0 => self.assembler.take(Event::Begin(key.clone()), &mut items)?,
            Some((open, lines)) if open == key && lines == earlier => {}
            open => return Err(incomplete(&open.map_or(key, |(open, _)| open).name)),
        }
        for element in elements {
            self.assembler.take(Event::Element(element), &mut items)?;
        }
        if has_more {
            self.open = Some((key, earlier + 1));
        } else {
            self.assembler.take(Event::End, &mut items)?;
        }
        Ok(items)
    }
}

/// Returns the problem of a collection that lacks a line.
pub(super) fn incomplete(key: &[u8]) -> String {
    format!(
        "the collection `{}` is incomplete: its lines must all be present, in order and alike in their other fields",
        key.escape_ascii()
    )
}
