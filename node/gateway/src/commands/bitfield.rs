//! BITFIELD and BITFIELD_RO, which access integers of any width in a string.

use super::call::{Call, Handler, NOT_AN_INTEGER, Outcome, SYNTAX, commands};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Refused;
use flotilla_kv::number;
use flotilla_kv::types::bitfield::{BitfieldOperation, Field, FieldAccess, Overflow};
use flotilla_kv::types::substring::SubstringOperation;

/// The commands on bit fields, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "bitfield" -2 [write denyoom] (1 1 1 ReadWrite) bitmap "Read and change integers of any width in a value." => bitfield;
    "bitfield_ro" -2 [readonly fast] (1 1 1 Read) bitmap "Read integers of any width in a value." => bitfield;
};

const BAD_TYPE: &str =
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

fn bitfield(call: &mut Call<'_>) -> Outcome {
    let operation = BitfieldOperation {
        accesses: accesses(call.arguments)?,
        bytes_max: call.string_bytes_max(),
    };
    if call.spec.name == "bitfield_ro" && operation.written_length().is_some() {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    if call.allows_pieces() {
        return call.operate(SubstringOperation::Bitfield(operation));
    }
    call.operate(operation)
}

/// Returns `true` if `arguments` are a valid BITFIELD that changes nothing.
pub(crate) fn only_reads(arguments: Arguments<'_>) -> bool {
    accesses(arguments).is_ok_and(|accesses| accesses.iter().all(|(_, access)| *access == FieldAccess::Get))
}

fn accesses(arguments: Arguments<'_>) -> Result<Vec<(Field, FieldAccess)>, Refused> {
    let words: Vec<&[u8]> = arguments.iter().skip(2).collect();
    let mut rest = &words[..];
    let mut overflow = Overflow::Wrap;
    let mut accesses = Vec::new();
    let integer = |text: &[u8]| number::parse(text).ok_or(NOT_AN_INTEGER);
    while let [name, operands @ ..] = rest {
        rest = match (&name.to_ascii_lowercase()[..], operands) {
            (b"get", [kind, offset, rest @ ..]) => {
                accesses.push((field(kind, offset)?, FieldAccess::Get));
                rest
            }
            (b"set", [kind, offset, value, rest @ ..]) => {
                accesses.push((field(kind, offset)?, FieldAccess::Set(integer(value)?, overflow)));
                rest
            }
            (b"incrby", [kind, offset, by, rest @ ..]) => {
                let field = field(kind, offset)?;
                accesses.push((field, FieldAccess::Increment(integer(by)?, overflow)));
                rest
            }
            (b"overflow", [mode, rest @ ..]) => {
                overflow = match &mode.to_ascii_lowercase()[..] {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                rest
            }
            _ => return Err(SYNTAX.into()),
        };
    }
    Ok(accesses)
}

/// Parses a type such as `i16`, and an offset. The offset counts bits, or fields of that type if it begins with `#`.
fn field(kind: &[u8], offset: &[u8]) -> Result<Field, Refused> {
    let [sign @ (b'i' | b'u'), width @ ..] = kind else {
        return Err(BAD_TYPE.into());
    };
    let field = Field {
        offset: 0,
        width: number::parse(width)
            .and_then(|width| width.try_into().ok())
            .ok_or(BAD_TYPE)?,
        is_signed: *sign == b'i',
    };
    if !field.is_valid() {
        return Err(BAD_TYPE.into());
    }
    let offset = match offset {
        [b'#', index @ ..] => number::parse(index).and_then(|index| index.checked_mul(field.width.into())),
        bits => number::parse(bits),
    };
    let offset = offset.and_then(|offset| offset.try_into().ok());
    let offset = offset.ok_or("ERR bit offset is not an integer or out of range")?;
    Ok(Field { offset, ..field })
}
