//! The commands on single bits of values. Writes are commands of the range's log; reads fetch the value, and `bits.rs` looks at it.

use super::call::{Call, Outcome, SYNTAX};
use super::string::slices;
use crate::limits::COMBINED_MAX;
use crate::protocol::bits::Bits;
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::{BitOperation, Command, Query, Slice, number};

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";
/// Redis has no longer values.
const OFFSET_MAX: i64 = (1 << 32) - 1;

fn offset(call: &Call<'_>) -> Result<i64, Refused> {
    let offset = number::parse(call.argument(2)).filter(|offset| (0..=OFFSET_MAX).contains(offset));
    offset.ok_or(BAD_OFFSET.into())
}

pub(crate) fn getbit(call: &mut Call<'_>) -> Outcome {
    let (key, offset) = (Slice(call.argument(1)), offset(call)?);
    let at = offset / 8;
    let query = Query::Range {
        key,
        start: at,
        end: at,
    };
    call.read(key.0, &query, Shape::Bit((offset % 8) as u8))
}

pub(crate) fn setbit(call: &mut Call<'_>) -> Outcome {
    let (key, offset) = (Slice(call.argument(1)), offset(call)?.cast_unsigned());
    let bit = match call.argument(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    call.demand_new_nodes()?;
    let bytes_max = call.node.options.value_bytes_max as u64;
    call.write(
        key.0,
        &Command::SetBit {
            key,
            offset,
            bit,
            bytes_max,
        },
        Shape::Plain,
    )
}

pub(crate) fn bitop(call: &mut Call<'_>) -> Outcome {
    let operations = [
        ("and", BitOperation::And),
        ("or", BitOperation::Or),
        ("xor", BitOperation::Xor),
        ("not", BitOperation::Not),
    ];
    let named = operations.into_iter().find(|(name, _)| call.is(1, name));
    let (_, operation) = named.ok_or(Refused::from(SYNTAX))?;
    if operation == BitOperation::Not && call.arguments.len() > 4 {
        return Err("ERR BITOP NOT must be called with a single source key.".into());
    }
    let to = Slice(call.argument(2));
    call.demand_together(to.0, "BITOP")?;
    let places: Vec<usize> = (3..call.arguments.len()).collect();
    if places.len() > COMBINED_MAX {
        return Err(format!("ERR BITOP takes up to {COMBINED_MAX} source keys").into());
    }
    call.demand_new_nodes()?;
    let keys = slices(call, &places);
    call.write_several(to.0, &Command::Combine { operation, to, keys }, Shape::Plain)
}

/// What the arguments from this one on say. Where several are wrong, the error is the one that Redis finds first.
fn bits_from(call: &Call<'_>, first: usize) -> Result<Bits, Refused> {
    let (count, is_count) = (call.arguments.len() - first, call.spec.name == "bitcount");
    if count > 3 || (is_count && count == 1) {
        return Err(SYNTAX.into());
    }
    let in_bits = count == 3 && call.is(first + 2, "bit");
    let is_unit = count < 3 || in_bits || call.is(first + 2, "byte");
    let start = (count > 0).then(|| call.integer(first)).transpose()?;
    if !is_unit && !is_count {
        return Err(SYNTAX.into());
    }
    let end = (count > 1).then(|| call.integer(first + 1)).transpose()?;
    let bits = Bits { start, end, in_bits };
    match is_unit || bits.is_reversed() {
        true => Ok(bits),
        false => Err(SYNTAX.into()),
    }
}

pub(crate) fn bitcount(call: &mut Call<'_>) -> Outcome {
    let part = bits_from(call, 2);
    let key = Slice(call.argument(1));
    call.read(key.0, &Query::Get { key }, Shape::BitCount(part))
}

pub(crate) fn bitpos(call: &mut Call<'_>) -> Outcome {
    let wanted = match call.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let key = Slice(call.argument(1));
    let part = bits_from(call, 3);
    call.read(key.0, &Query::Get { key }, Shape::BitPosition(wanted, part))
}
