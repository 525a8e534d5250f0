//! Reads the arrays of Redis 8.8.
//!
//! An array begins with the number of its elements, and with the index before its cursor unless that is 0. Each
//! element has an index, a type and a value.

use crate::error::Error;
use crate::input::Input;
use crate::model::Element;
use bytes::Bytes;

/// The types of an element's value.
pub(crate) const STRING: u64 = 0;
const INTEGER: u64 = 1;
const FLOAT: u64 = 2;
const SHORT_STRING: u64 = 3;

/// The magnitude up to which Redis writes all digits of a whole floating-point number.
const EXACT_WHOLE_MAX: f64 = (1_u64 << 62) as f64;

/// Reads an array, and passes its cursor and then each of its elements to `emit`.
pub(crate) fn read(
    input: &mut Input<'_>,
    emit: &mut dyn FnMut(Element) -> Result<(), Error>,
) -> Result<(), Error> {
    let count = input.number()?;
    let cursor = match input.number()? {
        0 => 0,
        1 => input.number()?.wrapping_add(1),
        _ => return Err(input.damaged("the cursor of an array is malformed")),
    };
    emit(Element::Cursor(cursor))?;
    for _ in 0..count {
        let index = input.number()?;
        let value = match input.number()? {
            STRING | SHORT_STRING => input.string()?,
            INTEGER => i64::from_le_bytes(input.array()?).to_string().into(),
            FLOAT => float_text(f64::from_le_bytes(input.array()?)),
            _ => return Err(input.damaged("an element of an array has an unknown type")),
        };
        emit(Element::Indexed(index, value))?;
    }
    Ok(())
}

/// Returns the text that Redis has stored as `number`. It stores only a text that has a point and no exponent in this
/// way, and only if it can restore that text.
fn float_text(number: f64) -> Bytes {
    let text = if number.fract() != 0.0 {
        number.to_string()
    } else if number.abs() <= EXACT_WHOLE_MAX {
        format!("{number:.1}")
    } else {
        format!("{number}.0")
    };
    text.into()
}
