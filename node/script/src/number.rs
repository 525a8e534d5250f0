//! Conversions of Lua numbers that behave like their counterparts in C.

use mlua::Value;

/// Returns the number in `value`, without converting strings. `mlua` reports whole numbers as integers.
pub(crate) fn number_of(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(integer) => Some(integer as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// Truncates `number` as Redis does on x86-64, where every value out of range becomes the least integer.
pub(crate) fn truncate(number: f64) -> i64 {
    if number < i64::MAX as f64 {
        number as i64
    } else {
        i64::MIN
    }
}

/// Truncates a `number` that is not negative as Redis does on x86-64, where every value out of range becomes 0,
/// and NaN becomes 2^63.
pub(crate) fn truncate_unsigned(number: f64) -> u64 {
    if number.is_nan() {
        1 << 63
    } else if number < u64::MAX as f64 {
        number as u64
    } else {
        0
    }
}

/// Formats `number` as Redis 7.2 and later do, with the fewest digits that convert back to it.
pub fn format_double(number: f64) -> String {
    /// The greatest magnitude at which Redis prints all digits of an integer.
    const INTEGER_MAX: f64 = (1_u64 << 62) as f64;
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    } else if number.fract() == 0.0 && number.abs() <= INTEGER_MAX {
        // Formatting an integer is many times faster, but would lose the sign of -0.
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", number.abs() as u64);
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // Redis chooses the notation by the place of the last digit, except for numbers close to 1.
    let last_place = exponent - (digits - 1);
    if (-6..=7).contains(&last_place) || (last_place < 0 && exponent.abs() < 4) {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

/// Formats `number` like `%.*g` with `digits` significant digits, which must be from 1 to 17.
pub(crate) fn format_general(number: f64, digits: u32) -> String {
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let whole = number as i64;
    if (whole as f64).to_bits() == number.to_bits() && whole.unsigned_abs() < 10u64.pow(digits) {
        return whole.to_string();
    }
    let scientific = format!("{number:.*e}", digits as usize - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if exponent < -4 || exponent >= digits as i32 {
        return format!("{}e{exponent:+03}", trim_fraction(mantissa));
    }
    let decimals = (digits as i32 - 1 - exponent) as usize;
    trim_fraction(&format!("{number:.decimals$}")).to_owned()
}

fn trim_fraction(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_double_has_its_shortest_form_in_the_notation_of_redis() {
        let cases = [
            (0.0, "0"),
            (-3.0, "-3"),
            (0.1, "0.1"),
            (1.0 / 3.0, "0.3333333333333333"),
            (1e-6, "0.000001"),
            (-1.5e-6, "-1.5e-6"),
            (1234.5678901, "1234.5678901"),
            (12345.6789012, "1.23456789012e+4"),
            (1e18, "1000000000000000000"),
            (1e19, "1e+19"),
            (i64::MAX as f64, "9223372036854776000"),
            (f64::NEG_INFINITY, "-inf"),
            (-f64::NAN, "nan"),
        ];
        for (number, text) in cases {
            assert_eq!(format_double(number), text);
        }
    }
}
