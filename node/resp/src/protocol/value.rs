//! Converts between encoded replies and the values that scripts see.

use super::reply::{Protocol, Reply};
use super::tree::double_text;
use flotilla_script::Value;

/// Writes the reply of a script.
pub(crate) fn write_value(reply: &mut Reply<'_>, value: &Value) {
    let is_resp3 = reply.protocol == Protocol::Three;
    match value {
        Value::Null => reply.null(),
        Value::NullArray => reply.null_array(),
        Value::Integer(number) => reply.integer(*number),
        Value::Status(text) => reply.text_line(b'+', text),
        Value::Error(text) => reply.error(text),
        Value::Double(number) => reply.double(&double_text(*number)),
        Value::Boolean(truth) if is_resp3 => reply.text_line(b'#', if *truth { b"t" } else { b"f" }),
        Value::Boolean(truth) => reply.integer(i64::from(*truth)),
        Value::BigNumber(digits) if is_resp3 => reply.text_line(b'(', digits),
        Value::Verbatim { format, text } => reply.verbatim_in(format, text),
        Value::Bulk(bytes) | Value::BigNumber(bytes) => reply.bulk(bytes),
        Value::Array(values) => {
            reply.array(values.len());
            values.iter().for_each(|value| write_value(reply, value));
        }
        Value::Set(values) => {
            reply.set(values.len());
            values.iter().for_each(|value| write_value(reply, value));
        }
        Value::Map(pairs) => {
            reply.map(pairs.len());
            for (key, value) in pairs {
                write_value(reply, key);
                write_value(reply, value);
            }
        }
    }
}

/// Takes one reply from the start of `rest`. Only the output of [`Reply`] is read here, so its depth is small.
pub(crate) fn read_value(rest: &mut &[u8]) -> Option<Value> {
    let end = rest.iter().position(|byte| *byte == b'\r')?;
    let (kind, line) = rest[..end].split_first()?;
    *rest = rest.get(end + 2..)?;
    let text = || str::from_utf8(line).ok();
    let length = || text()?.parse::<usize>().ok();
    let values = |rest: &mut &[u8]| {
        (0..length()?)
            .map(|_| read_value(rest))
            .collect::<Option<Vec<_>>>()
    };
    Some(match kind {
        b'+' => Value::Status(line.to_vec()),
        b'-' => Value::Error(line.to_vec()),
        b':' => Value::Integer(text()?.parse().ok()?),
        b',' => Value::Double(text()?.parse().ok()?),
        b'_' => Value::Null,
        b'$' if line == b"-1" => Value::Null,
        b'*' if line == b"-1" => Value::NullArray,
        b'$' => Value::Bulk(take(rest, length()?)?.to_vec()),
        b'=' => {
            let (format, text) = take(rest, length()?)?.split_at_checked(4)?;
            let format = format[..3].to_vec();
            let text = text.to_vec();
            Value::Verbatim { format, text }
        }
        b'*' => Value::Array(values(rest)?),
        b'~' => Value::Set(values(rest)?),
        b'%' => {
            let pair = |_| Some((read_value(rest)?, read_value(rest)?));
            Value::Map((0..length()?).map(pair).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// Takes `length` bytes and the line break behind them.
fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after.get(2..)?;
    Some(bytes)
}
