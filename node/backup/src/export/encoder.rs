//! Encodes the entries of an export in one of its forms.

use super::sink::LINE_END;
use crate::lines::Entry;
use crate::lines::plain::CollectionWriter;
use crate::{Error, ErrorKind, Result};
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_kv::head;
use flotilla_kv::types::elements::ElementReader;
use flotilla_rdb::{Element, Key, Kind, Writer};

/// The form of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// JSON lines.
    Lines,
    /// An RDB file.
    Rdb,
}

enum Output {
    Lines(CollectionWriter, Vec<u8>),
    Rdb(Box<Writer>),
}

impl Output {
    fn begin(&mut self, key: Key, length: u64, has_deadlines: bool) {
        match self {
            Output::Lines(collection, _) => *collection = CollectionWriter::new(key),
            Output::Rdb(writer) => writer.begin(&key, length, has_deadlines),
        }
    }

    fn add(&mut self, element: Element) {
        match self {
            Output::Lines(collection, out) => collection.add(element, out),
            Output::Rdb(writer) => writer.add(element),
        }
    }

    /// Ends the key, and returns `None` if that leaves the output invalid.
    fn end(&mut self) -> Option<()> {
        match self {
            Output::Lines(collection, out) => collection.write(false, out),
            Output::Rdb(writer) => writer.end().then_some(())?,
        }
        Some(())
    }
}

/// The output of an export that has not been written yet.
pub struct Encoder {
    output: Output,
    /// The collection whose next piece is expected.
    open: Option<ElementReader>,
}

impl Encoder {
    /// Returns an encoder that writes `form`.
    pub fn new(form: Form) -> Encoder {
        let output = match form {
            Form::Lines => Output::Lines(CollectionWriter::default(), Vec::new()),
            Form::Rdb => Output::Rdb(Box::new(Writer::of_file())),
        };
        Encoder { output, open: None }
    }

    /// Adds the next entry.
    ///
    /// # Errors
    ///
    /// Fails if its collection is malformed.
    pub fn add(&mut self, mut entry: Entry) -> Result<()> {
        let name = entry.key.clone();
        let unreadable = || {
            Error::new(
                ErrorKind::NewerFormat,
                format!(
                    "cannot read the elements of the collection `{}`",
                    name.escape_ascii()
                ),
            )
            .with_hint("use the version of Flotilla that has written it")
        };
        if let Some(piece) = entry.collection.take_if(|_| head::is_of_string(&entry.value)) {
            match self.join_string(&entry.value, piece).ok_or_else(unreadable)? {
                Some(value) => entry.value = value,
                None => return Ok(()),
            }
        }
        if let Output::Lines(_, out) = &mut self.output
            && entry.collection.is_none()
        {
            entry.write_line(out);
            return Ok(());
        }
        self.add_elements(entry).ok_or_else(unreadable)
    }

    /// Takes the next `piece` of the string with this `head`, and returns the string after the last one. The outer `None`
    /// means that the string is malformed.
    fn join_string(&mut self, head: &Bytes, piece: Piece) -> Option<Option<Bytes>> {
        if piece.from.is_empty() {
            self.open = Some(ElementReader::new(head)?);
        }
        for member in piece.members {
            self.open.as_mut()?.take(member.part, member.value?);
        }
        if piece.next.is_some() {
            return Some(None);
        }
        match self.open.take()?.finish().pop()? {
            Element::Item(value) => Some(Some(value)),
            _ => None,
        }
    }

    fn add_elements(&mut self, entry: Entry) -> Option<()> {
        let key = |kind| Key {
            database: entry.database,
            name: entry.key,
            deadline: entry.deadline,
            kind,
        };
        let Some(piece) = entry.collection else {
            self.output.begin(key(Kind::String), 1, false);
            self.output.add(Element::Item(entry.value));
            return self.output.end();
        };
        if piece.from.is_empty() {
            let (kind, length, has_deadlines) =
                self.open.insert(ElementReader::new(&entry.value)?).describe();
            self.output.begin(key(kind), length, has_deadlines);
        }
        let reader = self.open.as_mut()?;
        let elements = piece
            .members
            .into_iter()
            .filter_map(|member| reader.take(member.part, member.value?));
        elements.for_each(|element| self.output.add(element));
        if piece.next.is_some() {
            return Some(());
        }
        self.open
            .take()?
            .finish()
            .into_iter()
            .for_each(|element| self.output.add(element));
        self.output.end()
    }

    /// Returns the output so far, if it has at least `bytes_min` bytes. It holds back the end of the last line,
    /// so that the output is malformed if the export stops here.
    pub(super) fn take(&mut self, bytes_min: usize) -> Option<Vec<u8>> {
        match &mut self.output {
            Output::Lines(_, out) => (out.len() >= bytes_min).then(|| {
                let held = out.split_off(out.len().saturating_sub(LINE_END.len()));
                std::mem::replace(out, held)
            }),
            Output::Rdb(writer) => (writer.buffered() >= bytes_min).then(|| writer.take()),
        }
    }

    /// Returns the rest of the output.
    pub fn finish(self) -> Vec<u8> {
        match self.output {
            Output::Lines(_, out) => out,
            Output::Rdb(writer) => writer.finish(),
        }
    }
}
