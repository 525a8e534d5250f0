//! The compact lists in which Redis keeps small collections: listpacks, the older ziplists and zipmaps, and
//! sets of integers.

use bytes::{Buf, BufMut, Bytes};

/// The last byte of a listpack, a ziplist or a zipmap.
const END: u8 = 0xff;

/// The format of a compact list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Integers,
}

enum Item {
    Integer(i64),
    String(Bytes),
}

/// The unread items of a compact list. Its methods return `None` if the list is malformed or has no further
/// item.
pub(crate) struct PackedList {
    packing: Packing,
    rest: Bytes,
    /// The size of each item in a set of integers.
    width: usize,
    /// Whether the next item of a zipmap is a value, and not the name of a field.
    is_at_value: bool,
}

impl PackedList {
    /// Checks the header and the end of `list`.
    pub(crate) fn open(packing: Packing, mut list: Bytes) -> Option<PackedList> {
        let new = |rest, width| PackedList {
            packing,
            rest,
            width,
            is_at_value: false,
        };
        if packing == Packing::Zipmap {
            return Some(new(list.slice_ref(list.get(1..)?.strip_suffix(&[END])?), 0));
        }
        let length = list.len();
        let first = list.try_get_u32_le().ok()? as usize;
        if packing == Packing::Integers {
            let count = list.try_get_u32_le().ok()? as usize;
            let is_valid = matches!(first, 2 | 4 | 8) && list.len() == count * first;
            return is_valid.then_some(new(list, first));
        }
        let header = if packing == Packing::Listpack { 2 } else { 6 };
        let rest = list.slice_ref(list.get(header..)?.strip_suffix(&[END])?);
        (first == length).then_some(new(rest, 0))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn string(&mut self) -> Option<Bytes> {
        Some(match self.item()? {
            Item::Integer(number) => number.to_string().into(),
            Item::String(string) => string,
        })
    }

    pub(crate) fn integer(&mut self) -> Option<i64> {
        match self.item()? {
            Item::Integer(number) => Some(number),
            Item::String(text) => str::from_utf8(&text).ok()?.parse().ok(),
        }
    }

    fn item(&mut self) -> Option<Item> {
        match self.packing {
            Packing::Listpack => self.listpack_item(),
            Packing::Ziplist => self.ziplist_item(),
            Packing::Zipmap => self.zipmap_item(),
            Packing::Integers => self.signed(self.width),
        }
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.try_get_u8().ok()
    }

    fn take(&mut self, length: usize) -> Option<Item> {
        (length <= self.rest.len()).then(|| Item::String(self.rest.split_to(length)))
    }

    fn signed(&mut self, bytes: usize) -> Option<Item> {
        let unused = 64 - 8 * bytes;
        Some(Item::Integer(
            (self.rest.try_get_uint_le(bytes).ok()? << unused).cast_signed() >> unused,
        ))
    }

    fn listpack_item(&mut self) -> Option<Item> {
        let before = self.rest.len();
        let first = self.byte()?;
        let item = match first {
            0x00..0x80 => Item::Integer(first.into()),
            0x80..0xc0 => self.take(usize::from(first & 0x3f))?,
            0xc0..0xe0 => Item::Integer((i16::from_be_bytes([first, self.byte()?]) << 3 >> 3).into()),
            0xe0..0xf0 => {
                let length = u16::from_be_bytes([first & 0x0f, self.byte()?]);
                self.take(length.into())?
            }
            0xf0 => {
                let length = self.rest.try_get_u32_le().ok()?;
                self.take(length as usize)?
            }
            0xf1..=0xf4 => self.signed([2, 3, 4, 8][usize::from(first - 0xf1)])?,
            _ => return None,
        };
        // Some versions write a leading zero at the lengths where the trailer grows by a byte.
        let length = before - self.rest.len();
        let padding = usize::from(self.rest.first() == Some(&0));
        self.rest
            .try_get_uint(padding + length.ilog2() as usize / 7 + 1)
            .ok()?;
        Some(item)
    }

    fn zipmap_item(&mut self) -> Option<Item> {
        let length = match self.byte()? {
            0xfe => self.rest.try_get_u32_le().ok()?,
            END => return None,
            length => length.into(),
        };
        // A value states the number of unused bytes that follow it.
        let unused = if self.is_at_value { self.byte()? } else { 0 };
        self.is_at_value = !self.is_at_value;
        let item = self.take(length as usize)?;
        self.take(unused.into())?;
        Some(item)
    }

    fn ziplist_item(&mut self) -> Option<Item> {
        // An item begins with the length of the previous one, in one or five bytes.
        if self.byte()? == 0xfe {
            self.rest.try_get_u32().ok()?;
        }
        let first = self.byte()?;
        let length = match first {
            0x00..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => self.rest.try_get_u32().ok()?,
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xfe => return self.signed(1),
            0xf1..0xfe => return Some(Item::Integer((first - 0xf1).into())),
            _ => return None,
        };
        self.take(length as usize)
    }
}

/// A listpack that is being written.
#[derive(Default)]
pub(crate) struct ListpackWriter {
    items: Vec<u8>,
    count: usize,
}

impl ListpackWriter {
    pub(crate) fn integer(&mut self, number: i64) {
        match (number, i32::try_from(number)) {
            (0..0x80, _) => self.item(&[number as u8], &[]),
            (_, Ok(number)) => self.item(&[0xf3], &number.to_le_bytes()),
            _ => self.item(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(crate) fn string(&mut self, string: &[u8]) {
        let [low, second, third, high] = (string.len() as u32).to_le_bytes();
        match string.len() {
            0..0x40 => self.item(&[0x80 | low], string),
            0x40..0x1000 => self.item(&[0xe0 | second, low], string),
            _ => self.item(&[0xf0, low, second, third, high], string),
        }
    }

    fn item(&mut self, header: &[u8], body: &[u8]) {
        self.count += 1;
        self.items.extend_from_slice(header);
        self.items.extend_from_slice(body);
        // The trailer holds the item's length in groups of seven bits, so that a list can be read backwards.
        let length = header.len() + body.len();
        let groups = [128, 16_383, 2_097_151, 268_435_455].partition_point(|least| *least <= length);
        self.items.push((length >> (7 * groups)) as u8);
        self.items.extend(
            (0..groups)
                .rev()
                .map(|group| (length >> (7 * group)) as u8 | 0x80),
        );
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        let length = self.items.len() + 7;
        let mut list = Vec::with_capacity(length);
        list.put_u32_le(length as u32);
        list.put_u16_le(self.count.try_into().unwrap_or(u16::MAX));
        list.put_slice(&self.items);
        list.put_u8(END);
        list
    }
}
