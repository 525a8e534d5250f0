//! Reads the value of one key, in any of its encodings.

use crate::error::Error;
use crate::input::Input;
use crate::model::{Element, Event, Key, Kind, Visit};
use crate::numbers::{self as n, VALKEY_VERSION};
use crate::packed::{PackedList, Packing};
use crate::{array, stream};

/// Reads the value of `key`, which has this `encoding`, and passes both to `visit`.
pub(crate) fn read(input: &mut Input<'_>, encoding: u8, key: Key, visit: Visit<'_>) -> Result<(), Error> {
    let mut reader = ValueReader {
        visit,
        kind: key.kind,
        encoding,
        unsupported: None,
        first_deadline: 0,
    };
    reader.emit(Event::Begin(key))?;
    reader.read(input)?;
    let too_long = input
        .has_skipped
        .then_some("keys with a string of more than 512 MiB, or with data that expands too much");
    reader.emit(
        reader
            .unsupported
            .or(too_long)
            .map_or(Event::End, Event::Unsupported),
    )
}

/// Returns the data type that `encoding` stands for in a file of this `version`, if it is known.
pub(crate) fn kind_of(version: u16, encoding: u8) -> Option<Kind> {
    Some(match encoding {
        n::VALKEY_HASH_EXPIRING if version == VALKEY_VERSION => Kind::Hash,
        n::VALKEY_HASH_EXPIRING.. if version == VALKEY_VERSION => return None,
        n::STRING | n::MODULE => Kind::String,
        n::ARRAY => Kind::Array,
        n::LIST | n::LIST_ZIPLIST | n::LIST_ZIPLISTS | n::LIST_LISTPACKS => Kind::List,
        n::SET | n::SET_INTEGERS | n::SET_LISTPACK => Kind::Set,
        n::SORTED_SET | n::SORTED_SET_TEXT | n::SORTED_SET_ZIPLIST | n::SORTED_SET_LISTPACK => {
            Kind::SortedSet
        }
        n::HASH
        | n::HASH_ZIPMAP
        | n::HASH_ZIPLIST
        | n::HASH_LISTPACK
        | n::HASH_EXPIRING
        | n::HASH_EXPIRING_LISTPACK => Kind::Hash,
        n::STREAM
        | n::STREAM_WITH_COUNTERS
        | n::STREAM_WITH_ACTIVITY
        | n::STREAM_WITH_PRODUCERS
        | n::STREAM_WITH_RELEASED => Kind::Stream,
        _ => return None,
    })
}

struct ValueReader<'v> {
    visit: Visit<'v>,
    kind: Kind,
    encoding: u8,
    /// The reason why the value cannot be represented, once one is found.
    unsupported: Option<&'static str>,
    /// The time from which the deadlines of a hash's fields are counted.
    first_deadline: u64,
}

impl ValueReader<'_> {
    fn emit(&mut self, event: Event) -> Result<(), Error> {
        (self.visit)(event).then_some(()).ok_or(Error::Stopped)
    }

    fn read(&mut self, input: &mut Input<'_>) -> Result<(), Error> {
        if matches!(self.encoding, n::HASH_EXPIRING | n::HASH_EXPIRING_LISTPACK) {
            // Such a hash begins with the earliest deadline of its fields.
            self.first_deadline = input.time()?;
        }
        match self.encoding {
            _ if self.kind == Kind::Stream => stream::read(input, self.encoding, &mut |element| {
                self.emit(Event::Element(element))
            }),
            n::STRING => self.plain(input),
            n::HASH_ZIPMAP => self.packed(input, Packing::Zipmap),
            n::SET_INTEGERS => self.packed(input, Packing::Integers),
            n::LIST_ZIPLIST | n::SORTED_SET_ZIPLIST | n::HASH_ZIPLIST => self.packed(input, Packing::Ziplist),
            n::SET_LISTPACK | n::SORTED_SET_LISTPACK | n::HASH_LISTPACK | n::HASH_EXPIRING_LISTPACK => {
                self.packed(input, Packing::Listpack)
            }
            n::LIST_ZIPLISTS => input.repeat(|input| self.packed(input, Packing::Ziplist)),
            n::LIST_LISTPACKS => input.repeat(|input| match input.number()? {
                1 => self.plain(input),
                2 => self.packed(input, Packing::Listpack),
                _ => Err(input.damaged("a part of a list has an unknown encoding")),
            }),
            n::MODULE => {
                self.unsupported = Some("keys of modules");
                input.skip_numbers(1).and_then(|()| input.skip_module_values())
            }
            n::ARRAY => array::read(input, &mut |element| self.emit(Event::Element(element))),
            _ => input.repeat(|input| self.plain(input)),
        }
    }

    /// Reads one element whose strings follow each other in the input.
    fn plain(&mut self, input: &mut Input<'_>) -> Result<(), Error> {
        let offset = if self.encoding == n::HASH_EXPIRING {
            input.number()?.checked_sub(1)
        } else {
            None
        };
        let name = input.string()?;
        let element = match self.kind {
            Kind::Hash if self.encoding == n::VALKEY_HASH_EXPIRING => Element::Field(
                name,
                input.string()?,
                Some(input.time()?).filter(|time| *time > 0),
            ),
            Kind::Hash => Element::Field(
                name,
                input.string()?,
                offset.map(|offset| self.first_deadline.saturating_add(offset)),
            ),
            Kind::SortedSet => Element::Scored(name, self.score(input)?),
            _ => Element::Item(name),
        };

        self.emit(Event::Element(element))
    }

    fn score(&self, input: &mut Input<'_>) -> Result<f64, Error> {
        let score = match self.encoding {
            n::SORTED_SET => Some(f64::from_le_bytes(input.array()?)).filter(|score| !score.is_nan()),
            _ => match input.byte()? {
                253 => None,
                254 => Some(f64::INFINITY),
                255 => Some(f64::NEG_INFINITY),
                length => parse_score(&input.bytes(length.into())?),
            },
        };
        score.ok_or_else(|| input.damaged("a score is not a number"))
    }

    /// Reads a string that holds a compact list of elements.
    fn packed(&mut self, input: &mut Input<'_>, packing: Packing) -> Result<(), Error> {
        let list = input.string()?;
        if input.has_skipped {
            return Ok(());
        }
        let malformed = || input.damaged("a compact list is malformed");
        let mut list = PackedList::open(packing, list).ok_or_else(malformed)?;
        while !list.is_empty() {
            let element = self.packed_element(&mut list).ok_or_else(malformed)?;
            self.emit(Event::Element(element))?;
        }
        Ok(())
    }

    fn packed_element(&self, list: &mut PackedList) -> Option<Element> {
        let name = list.string()?;
        Some(match self.kind {
            Kind::Hash if self.encoding == n::HASH_EXPIRING_LISTPACK => Element::Field(
                name,
                list.string()?,
                u64::try_from(list.integer()?).ok().filter(|time| *time > 0),
            ),
            Kind::Hash => Element::Field(name, list.string()?, None),
            Kind::SortedSet => Element::Scored(name, parse_score(&list.string()?)?),
            _ => Element::Item(name),
        })
    }
}

fn parse_score(text: &[u8]) -> Option<f64> {
    str::from_utf8(text)
        .ok()?
        .parse()
        .ok()
        .filter(|score: &f64| !score.is_nan())
}
