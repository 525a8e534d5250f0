//! The bitmap commands.

use super::call::{Call, Handler, Outcome, SYNTAX, commands};
use crate::limits::COMBINED_MAX;
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::types::bitmap::{BitQuery, Section};
use flotilla_kv::types::substring::SubstringOperation;
use flotilla_kv::{BitOperation, Query, StringCommand, number};

/// The bitmap commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "bitcount" -2 [readonly] (1 1 1 Read) bitmap "Count the set bits in a value."
        => |call| examine(call, BitQuery::Count(section_from(call, 2)?));
    "bitop" -4 [write denyoom] (2 -1 1 Write Read) bitmap "Apply a bitwise operation to several values." => bitop;
    "bitpos" -3 [readonly] (1 1 1 Read) bitmap "Find the first set or clear bit in a value." => bitpos;
    "getbit" 3 [readonly fast] (1 1 1 Read) bitmap "Read a bit of a value." => getbit;
    "setbit" 4 [write denyoom] (1 1 1 ReadWrite) bitmap "Set or clear a bit of a value." => setbit;
};

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";
/// The largest bit offset that Redis accepts, because its values are limited to 512 MiB.
const OFFSET_MAX: i64 = (1 << 32) - 1;

fn offset(call: &Call<'_>) -> Result<i64, Refused> {
    let offset = number::parse(call.argument(2)).filter(|offset| (0..=OFFSET_MAX).contains(offset));
    offset.ok_or(BAD_OFFSET.into())
}

fn getbit(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let offset = offset(call)?;
    let at = offset / 8;
    let query = Query::Range {
        key,
        start: at,
        end: at,
    };
    call.read(query, Shape::Bit((offset % 8) as u8))
}

fn setbit(call: &mut Call<'_>) -> Outcome {
    let offset = offset(call)?.cast_unsigned();
    let bit = match call.argument(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let bytes_max = call.string_bytes_max();
    if call.allows_pieces() {
        return call.operate(SubstringOperation::SetBit {
            offset,
            bit,
            bytes_max,
        });
    }
    let key = call.slice(1);
    call.write(
        StringCommand::SetBit {
            key,
            offset,
            bit,
            bytes_max,
        },
        Shape::Plain,
    )
}

fn bitop(call: &mut Call<'_>) -> Outcome {
    let operations = [
        ("and", BitOperation::And),
        ("or", BitOperation::Or),
        ("xor", BitOperation::Xor),
        ("not", BitOperation::Not),
        ("diff", BitOperation::OnlyFirst),
        ("diff1", BitOperation::OnlyOthers),
        ("andor", BitOperation::FirstAndOther),
        ("one", BitOperation::One),
    ];
    let operation = call.one_of(1, operations)?;
    if operation == BitOperation::Not && call.arguments.len() > 4 {
        return Err("ERR BITOP NOT must be called with a single source key.".into());
    }
    let compares_first = matches!(
        operation,
        BitOperation::OnlyFirst | BitOperation::OnlyOthers | BitOperation::FirstAndOther
    );
    if compares_first && call.arguments.len() < 5 {
        let name = String::from_utf8_lossy(call.argument(1)).to_uppercase();
        return Err(format!("ERR BITOP {name} must be called with at least two source keys.").into());
    }
    if call.allows_pieces() || compares_first || operation == BitOperation::One {
        return call.operate(SubstringOperation::Combine(operation));
    }
    let to = call.slice(2);
    if call.arguments.len() - 3 > COMBINED_MAX {
        return Err(format!("ERR too many source keys: BITOP accepts at most {COMBINED_MAX}").into());
    }
    let keys = call.rest(3);
    call.write_atomically(StringCommand::Combine { operation, to, keys }, Shape::Plain)
}

/// Parses the range arguments of BITCOUNT or BITPOS, which start at index `first`. If several arguments are
/// invalid, returns the error that Redis would report.
fn section_from(call: &Call<'_>, first: usize) -> Result<Section, Refused> {
    let count = call.arguments.len() - first;
    let is_count = call.spec.name == "bitcount";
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
    if is_unit {
        Ok(Section { start, end, in_bits })
    } else {
        Err(SYNTAX.into())
    }
}

fn bitpos(call: &mut Call<'_>) -> Outcome {
    let wanted = match call.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    examine(call, BitQuery::Position(wanted, section_from(call, 3)?))
}

fn examine(call: &Call<'_>, query: BitQuery) -> Outcome {
    if call.allows_pieces() {
        call.operate(SubstringOperation::Examine(query))
    } else {
        call.get(call.slice(1), Shape::Bits(query))
    }
}
