//! Formats a number with 17 significant digits, as the format `%.17Lg` of C does.

use super::natural::Natural;
use super::{Float, Number, ParsedFloat};

const SIGNIFICANT_DIGITS: usize = 17;
/// The least power of ten that is written without an exponent.
const PLAIN_POWER_MIN: i64 = -4;

impl Number {
    /// Returns the number with at most 17 significant digits, and with an exponent if it is very large or very small.
    pub(crate) fn short_text(self) -> String {
        let (negative, magnitude) = match self.0 {
            ParsedFloat::Infinite { negative } => (negative, "inf".to_owned()),
            ParsedFloat::Finite(float) if float.mantissa == 0 => (float.negative, "0".to_owned()),
            ParsedFloat::Finite(float) => (float.negative, magnitude_text(float)),
        };
        format!("{}{magnitude}", if negative { "-" } else { "" })
    }
}

fn magnitude_text(float: Float) -> String {
    let (digits, power) = rounded_digits(float);
    let digits = digits.trim_end_matches('0');
    let with_point = |whole_digits: usize| match digits.split_at_checked(whole_digits) {
        Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
        _ => format!("{digits:0<whole_digits$}"),
    };
    match power {
        PLAIN_POWER_MIN..0 => format!("0.{}{digits}", "0".repeat((-power - 1) as usize)),
        0.. if power < SIGNIFICANT_DIGITS as i64 => with_point(power as usize + 1),
        _ => format!("{}e{power:+03}", with_point(1)),
    }
}

/// Returns the significant digits of a number other than 0, rounded half to even, and the power of ten of the first.
fn rounded_digits(float: Float) -> (String, i64) {
    // Dividing by 2 is multiplying by 5 and moving the point, so all digits are exact.
    let mut exact = Natural::from(float.mantissa).shifted(float.exponent.max(0) as usize);
    for _ in float.exponent..0 {
        exact.multiply_add(5, 0);
    }
    let exact = exact.decimal();
    let (kept, dropped) = exact.split_at(exact.len().min(SIGNIFICANT_DIGITS));
    let kept: u64 = kept.parse().expect("17 digits fit into 64 bits");
    let rounds_up = match dropped.trim_end_matches('0') {
        "5" => kept % 2 == 1,
        rest => rest > "5",
    };
    let digits = (kept + u64::from(rounds_up)).to_string();
    let power = (digits.len() + dropped.len()) as i64 - 1 + float.exponent.min(0);
    (digits, power)
}
