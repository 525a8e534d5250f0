//! Reads a stream.
//!
//! The entries lie in listpacks. Each listpack has a base ID, to which the IDs of its entries are relative,
//! and a list of *common fields*, whose names an entry can omit. The counters and the groups follow. Later
//! encodings only add fields.

use crate::error::Error;
use crate::input::{EXPANDED_BYTES_MAX, Input};
use crate::model::{Consumer, Delivery, Element, EntryId, Group, StreamCounters};
use crate::numbers::{
    HAS_COMMON_FIELDS, IS_DELETED, STREAM_WITH_ACTIVITY, STREAM_WITH_COUNTERS, STREAM_WITH_PRODUCERS,
    STREAM_WITH_RELEASED,
};
use crate::packed::{PackedList, Packing};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of fields of an entry. A command cannot have more arguments, and each needs memory.
const FIELDS_MAX: i64 = 1 << 19;

type Emit<'e> = &'e mut dyn FnMut(Element) -> Result<(), Error>;

/// Reads a stream in the given `encoding`, and passes its elements to `emit`.
pub(crate) fn read(input: &mut Input<'_>, encoding: u8, emit: Emit<'_>) -> Result<(), Error> {
    input.repeat(|input| read_listpack(input, emit))?;
    let mut counters = StreamCounters {
        added: input.number()?,
        last: read_id(input)?,
        max_deleted: (0, 0),
    };
    if encoding >= STREAM_WITH_COUNTERS {
        let _first = read_id(input)?;
        counters.max_deleted = read_id(input)?;
        counters.added = input.number()?;
    }
    emit(Element::Counters(counters))?;
    input.repeat(|input| emit(Element::Group(read_group(input, encoding)?)))?;
    if encoding >= STREAM_WITH_PRODUCERS {
        // Skip the IDs with which XADD IDMP recognizes repetitions, their settings and their statistics.
        input.skip_numbers(2)?;
        input.repeat(|input| {
            input.string()?;
            input.repeat(|input| input.string().and_then(|_| input.skip_numbers(2)))
        })?;
        input.skip_numbers(2)?;
    }
    Ok(())
}

fn read_id(input: &mut Input<'_>) -> Result<EntryId, Error> {
    Ok((input.number()?, input.number()?))
}

fn id_in(bytes: [u8; 16]) -> EntryId {
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}

fn read_listpack(input: &mut Input<'_>, emit: Emit<'_>) -> Result<(), Error> {
    let base = input.string()?;
    let list = input.string()?;
    if input.has_skipped {
        return Ok(());
    }
    let malformed = || input.damaged("the entries of a stream are malformed");
    let base = id_in(base[..].try_into().map_err(|_| malformed())?);
    let mut list = PackedList::open(Packing::Listpack, list).ok_or_else(malformed)?;
    let common = common_fields(&mut list).ok_or_else(malformed)?;
    while !list.is_empty() {
        let flags = list.integer().ok_or_else(malformed)?;
        let common = (flags & HAS_COMMON_FIELDS != 0).then_some(&common[..]);
        let entry = entry(&mut list, base, common).ok_or_else(malformed)?;
        if flags & IS_DELETED == 0 {
            emit(entry)?;
        }
    }
    Ok(())
}

/// Reads a count of fields, and then `each` strings for every field.
fn counted_strings(list: &mut PackedList, each: i64) -> Option<Vec<Bytes>> {
    let count = list.integer().filter(|count| (0..=FIELDS_MAX).contains(count))?;
    (0..count * each).map(|_| list.string()).collect()
}

fn common_fields(list: &mut PackedList) -> Option<Vec<Bytes>> {
    let _entries = list.integer()?;
    let _deleted = list.integer()?;
    let fields = counted_strings(list, 1)?;
    (list.integer()? == 0).then_some(fields)
}

fn entry(list: &mut PackedList, base: EntryId, common: Option<&[Bytes]>) -> Option<Element> {
    let id = (
        base.0.wrapping_add_signed(list.integer()?),
        base.1.wrapping_add_signed(list.integer()?),
    );
    let fields = match common {
        Some(names) => {
            let pairs = names.iter().map(|name| Some([name.clone(), list.string()?]));
            pairs.collect::<Option<Vec<_>>>()?.into_flattened()
        }
        None => counted_strings(list, 2)?,
    };
    let _items = list.integer()?;
    Some(Element::Entry(id, fields))
}

fn read_group(input: &mut Input<'_>, encoding: u8) -> Result<Group, Error> {
    let name = input.string()?;
    let last_delivered = read_id(input)?;
    let entries_read = (encoding >= STREAM_WITH_COUNTERS)
        .then(|| input.number())
        .transpose()?;
    let mut unowned = BTreeMap::new();
    let mut consumers = Vec::new();
    input.repeat(|input| {
        let id = id_in(input.array()?);
        let time = input.time()?;
        let count = input.number()?;
        unowned.insert(id, Delivery { id, time, count });
        Ok(())
    })?;
    let mut name_bytes = 0;
    input.repeat(|input| {
        let mut name = input.string()?;
        // A group is held whole, and compressed names expand 88 times, so they share one limit.
        name_bytes += name.len() as u64;
        if name_bytes > EXPANDED_BYTES_MAX {
            input.has_skipped = true;
            name = Bytes::new();
        }
        let seen = input.time()?;
        let mut pending = Vec::new();
        if encoding >= STREAM_WITH_ACTIVITY {
            input.time()?;
        }
        input.repeat(|input| {
            let delivery = unowned.remove(&id_in(input.array()?));
            pending
                .push(delivery.ok_or_else(|| input.damaged("a consumer has an entry that is not pending"))?);
            Ok(())
        })?;
        consumers.push(Consumer { name, seen, pending });
        Ok(())
    })?;
    if encoding >= STREAM_WITH_RELEASED {
        input.repeat(|input| input.skip(16))?;
    }
    // XNACK leaves entries without a consumer. They stay claimable under the empty name, with which Redis
    // lists them.
    if !unowned.is_empty() {
        consumers.push(Consumer {
            name: Bytes::new(),
            seen: 0,
            pending: unowned.into_values().collect(),
        });
    }
    Ok(Group {
        name,
        last_delivered,
        entries_read: entries_read.filter(|read| *read != u64::MAX),
        consumers,
    })
}
