//! Adds floating-point numbers as Redis does for INCRBYFLOAT.
//!
//! Numbers have a 64-bit mantissa (x87 extended precision) and round half to even. They are printed with 17
//! digits after the point, without trailing zeros. The implementation uses exact integer arithmetic, so every
//! machine computes the same result. Unlike in Redis, the text of a number is limited to
//! `limits::FLOAT_TEXT_MAX` bytes, which also limits its magnitude.

mod natural;
mod short_text;

use crate::limits::FLOAT_TEXT_MAX;
use natural::Natural;
use std::cmp::Ordering;
use std::sync::LazyLock;

/// The reason why two numbers cannot be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// One of the operands is not a valid number.
    NotFloat,
    /// The sum is infinite, is NaN, or is too large to print.
    NotFinite,
}

/// Adds two numbers that are given as text, and returns the sum as text.
pub fn add(first: &[u8], second: &[u8]) -> Result<String, Error> {
    Number::parse(first)?.plus(Number::parse(second)?)?.text()
}

/// A floating-point number or an infinity.
#[derive(Clone, Copy, Debug)]
pub struct Number(ParsedFloat);

impl Number {
    /// Parses a decimal or hexadecimal number, or an infinity.
    ///
    /// # Errors
    ///
    /// Fails with `NotFloat` for any other text.
    pub fn parse(text: &[u8]) -> Result<Number, Error> {
        parse(text).map(Number)
    }

    /// Returns `false` for an infinity.
    pub fn is_finite(self) -> bool {
        matches!(self.0, ParsedFloat::Finite(_))
    }

    /// Returns `true` if the number is greater than `other`.
    pub fn exceeds(self, other: Number) -> bool {
        use ParsedFloat::{Finite, Infinite};
        match (self.0, other.negated().0) {
            // A difference is rounded to 64 significant bits, so it is 0 only for equal numbers.
            (Finite(own), Finite(other)) => {
                let difference = own.plus(&other);
                difference.mantissa != 0 && !difference.negative
            }
            (Infinite { negative: own }, Infinite { negative: other }) => !own && !other,
            (Infinite { negative }, Finite(_)) | (Finite(_), Infinite { negative }) => !negative,
        }
    }

    /// Returns the whole part of the number, or `None` if that does not fit into 64 bits.
    pub(crate) fn truncated(self) -> Option<i64> {
        let ParsedFloat::Finite(float) = self.0 else {
            return None;
        };
        let mantissa = i128::from(float.mantissa);
        let magnitude = match float.exponent {
            ..-64 => 0,
            shift @ -64..0 => mantissa >> -shift,
            shift @ 0..64 => mantissa << shift,
            _ => return None,
        };
        (if float.negative { -magnitude } else { magnitude })
            .try_into()
            .ok()
    }

    pub(super) fn negated(mut self) -> Number {
        let (ParsedFloat::Finite(Float { negative, .. }) | ParsedFloat::Infinite { negative }) = &mut self.0;
        *negative = !*negative;
        self
    }

    /// Returns the rounded sum, or `NotFinite` if an operand is infinite.
    pub(crate) fn plus(self, other: Number) -> Result<Number, Error> {
        match (self.0, other.0) {
            (ParsedFloat::Finite(own), ParsedFloat::Finite(other)) => {
                Ok(Number(ParsedFloat::Finite(own.plus(&other))))
            }
            _ => Err(Error::NotFinite),
        }
    }

    /// Returns the number as text, or `NotFinite` if it is infinite or too large to print.
    pub(super) fn text(self) -> Result<String, Error> {
        let text = match self.0 {
            ParsedFloat::Finite(float) if float.exponent <= PRINTED_EXPONENT_MAX => float.text(),
            _ => return Err(Error::NotFinite),
        };
        if text.len() > FLOAT_TEXT_MAX {
            Err(Error::NotFinite)
        } else {
            Ok(text)
        }
    }
}

/// The largest supported decimal exponent. A number with a larger exponent is rejected, and one with an
/// exponent below the negated limit becomes zero.
const EXPONENT_MAX: i64 = 1200;
const EXPONENT_MIN: i64 = -EXPONENT_MAX;
const _: () = assert!(FLOAT_TEXT_MAX < EXPONENT_MAX as usize);
/// The smallest accepted decimal magnitude. Smaller numbers are rejected because they underflow an 80-bit
/// float, whose smallest value is 2^-16445.
const DECIMAL_MAGNITUDE_MIN: i64 = -4950;
/// The smallest accepted binary exponent of a hexadecimal number. Smaller numbers underflow an 80-bit float.
const BINARY_MAGNITUDE_MIN: i64 = -16_445;
/// The largest supported binary exponent of a hexadecimal number.
const BINARY_EXPONENT_MAX: i64 = 8192;
const BINARY_EXPONENT_MIN: i64 = -BINARY_EXPONENT_MAX;
/// The number of digits that are printed after the decimal point.
const FRACTION_DIGITS: usize = 17;
/// Ten to the power of `FRACTION_DIGITS`.
const FRACTION_SCALE: u64 = 100_000_000_000_000_000;
/// The binary exponent above which a number has more than `FLOAT_TEXT_MAX` digits, because ten bits give more than three.
const PRINTED_EXPONENT_MAX: i64 = FLOAT_TEXT_MAX as i64 * 10 / 3;
/// The width of the mantissa in bits.
const MANTISSA_BITS: usize = 64;

#[derive(Clone, Copy, Debug)]
enum ParsedFloat {
    Finite(Float),
    Infinite { negative: bool },
}

/// The number `mantissa * 2^exponent`, negated if `negative` is set. Zero has the mantissa 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Float {
    negative: bool,
    mantissa: u64,
    exponent: i64,
}

fn parse(text: &[u8]) -> Result<ParsedFloat, Error> {
    if text.is_empty() || text.len() > FLOAT_TEXT_MAX {
        return Err(Error::NotFloat);
    }
    let (negative, rest) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
        return Ok(ParsedFloat::Infinite { negative });
    }
    let float = match rest {
        [b'0', b'x' | b'X', hex @ ..] => parse_hex(hex),
        decimal => parse_decimal(decimal),
    };
    float
        .map(|float| ParsedFloat::Finite(Float { negative, ..float }))
        .ok_or(Error::NotFloat)
}

fn parse_decimal(text: &[u8]) -> Option<Float> {
    let (digits, mark) = split_at_mark(text, b'e');
    let (number, fraction) = read_digits(digits, 10)?;
    let exponent = mark.map_or(Some(0), read_exponent)? - fraction;
    // Estimate the number's power of ten, in order to reject numbers that underflow. The estimate counts
    // leading zeros as digits. That is accurate enough, because numbers near the underflow limit never affect
    // a printed sum.
    let magnitude = exponent + i64::try_from(digits.len()).ok()?;
    match exponent {
        _ if number.is_zero() => Some(Float::ZERO),
        _ if magnitude < DECIMAL_MAGNITUDE_MIN => None,
        ..EXPONENT_MIN => Some(Float::ZERO),
        EXPONENT_MIN..0 => Some(quotient(&number, power_of_ten(exponent))),
        0..=EXPONENT_MAX => Some(Float::round(&number.times(power_of_ten(exponent)), 0, false)),
        _ => None,
    }
}

fn parse_hex(text: &[u8]) -> Option<Float> {
    let (digits, mark) = split_at_mark(text, b'p');
    let (number, fraction) = read_digits(digits, 16)?;
    let exponent = mark.map_or(Some(0), read_exponent)? - 4 * fraction;
    match exponent {
        _ if number.is_zero() => Some(Float::ZERO),
        ..BINARY_MAGNITUDE_MIN => None,
        BINARY_MAGNITUDE_MIN..BINARY_EXPONENT_MIN => Some(Float::ZERO),
        BINARY_EXPONENT_MIN..=BINARY_EXPONENT_MAX => Some(Float::round(&number, exponent, false)),
        _ => None,
    }
}

/// Splits a number at its exponent marker. Returns the digits, and the exponent's text if there is one.
fn split_at_mark(text: &[u8], mark: u8) -> (&[u8], Option<&[u8]>) {
    match text.iter().position(|byte| byte.eq_ignore_ascii_case(&mark)) {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    }
}

/// Parses digits with at most one point. Returns their value without the point, and the number of digits
/// after the point.
fn read_digits(text: &[u8], base: u32) -> Option<(Natural, i64)> {
    let mut number = Natural::default();
    let mut count = 0;
    let mut point = None;
    // Collect as many digits as fit into a word, so that the long number is rarely multiplied.
    let mut word = 0;
    let mut scale = 1;
    for byte in text {
        if *byte == b'.' && point.is_none() {
            point = Some(count);
            continue;
        }
        word = word * u64::from(base) + u64::from(char::from(*byte).to_digit(base)?);
        scale *= u64::from(base);
        count += 1;
        if scale > u64::MAX / 16 {
            number.multiply_add(scale, word);
            word = 0;
            scale = 1;
        }
    }
    number.multiply_add(scale, word);
    (count > 0).then(|| (number, point.map_or(0, |point| count - point)))
}

/// Parses a signed decimal exponent. Its magnitude saturates at one million.
fn read_exponent(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if digits.is_empty() {
        return None;
    }
    let magnitude = digits.iter().try_fold(0i64, |value, digit| {
        digit
            .is_ascii_digit()
            .then(|| (value * 10 + i64::from(digit - b'0')).min(1_000_000))
    })?;
    Some(if negative { -magnitude } else { magnitude })
}

/// Returns `number / divisor`, rounded to the nearest float.
fn quotient(number: &Natural, divisor: &Natural) -> Float {
    // Scale the operands so that the quotient has two or three more bits than the mantissa.
    let wanted = divisor.bits() + MANTISSA_BITS + 2;
    let up = wanted.saturating_sub(number.bits());
    let down = number.bits().saturating_sub(wanted);
    let (quotient, is_exact) = number.shifted(up).divided(&divisor.shifted(down));
    Float::round(&quotient, down as i64 - up as i64, !is_exact)
}

/// Returns ten to the power of `exponent`, whose sign is ignored. Its magnitude must not exceed `EXPONENT_MAX`.
fn power_of_ten(exponent: i64) -> &'static Natural {
    static POWERS: LazyLock<Vec<Natural>> = LazyLock::new(|| {
        let powers = std::iter::successors(Some(Natural::from(1)), |power| {
            Some(power.times(&Natural::from(10)))
        });
        powers.take(EXPONENT_MAX as usize + 1).collect()
    });
    &POWERS[exponent.unsigned_abs() as usize]
}

impl Float {
    const ZERO: Float = Float {
        negative: false,
        mantissa: 0,
        exponent: 0,
    };

    /// Returns the float nearest to `number * 2^exponent`, with ties to even. `sticky` means that the exact
    /// value is slightly larger than that product.
    fn round(number: &Natural, exponent: i64, sticky: bool) -> Float {
        let excess = number.bits().saturating_sub(MANTISSA_BITS);
        let mut exponent = exponent + i64::try_from(excess).expect("a few thousand bits");
        let mut mantissa = number.word_at(excess);
        let half = excess > 0 && number.bit(excess - 1);
        let rest = sticky || (excess > 1 && number.has_bits_below(excess - 1));
        if half && (rest || mantissa & 1 == 1) {
            (mantissa, exponent) = match mantissa.checked_add(1) {
                Some(mantissa) => (mantissa, exponent),
                None => (1 << 63, exponent + 1),
            };
        }
        Float {
            negative: false,
            mantissa,
            exponent,
        }
    }

    fn plus(&self, other: &Float) -> Float {
        let low = match (self.mantissa, other.mantissa) {
            (_, 0) => return *self,
            (0, _) => return *other,
            _ => self.exponent.min(other.exponent),
        };
        let aligned = |float: &Float| {
            let shift = usize::try_from(float.exponent - low).expect("low is the smaller exponent");
            Natural::from(float.mantissa).shifted(shift)
        };
        let first = aligned(self);
        let second = aligned(other);
        if self.negative == other.negative {
            return Float {
                negative: self.negative,
                ..Float::round(&first.plus(&second), low, false)
            };
        }
        match first.compare(&second) {
            Ordering::Equal => Float {
                negative: false,
                mantissa: 0,
                exponent: 0,
            },
            Ordering::Greater => Float {
                negative: self.negative,
                ..Float::round(&first.minus(&second), low, false)
            },
            Ordering::Less => Float {
                negative: other.negative,
                ..Float::round(&second.minus(&first), low, false)
            },
        }
    }

    /// Formats the number with 17 digits after the point, and removes trailing zeros.
    fn text(&self) -> String {
        let mut scaled = Natural::from(self.mantissa).times(&Natural::from(FRACTION_SCALE));
        match usize::try_from(self.exponent) {
            Ok(shift) => scaled = scaled.shifted(shift),
            Err(_) => {
                let shift = usize::try_from(-self.exponent).expect("negative");
                scaled = scaled.rounded_down_by(shift);
            }
        }
        let digits = scaled.decimal();
        let padded = format!("{digits:0>width$}", width = FRACTION_DIGITS + 1);
        let (whole, fraction) = padded.split_at(padded.len() - FRACTION_DIGITS);
        let fraction = fraction.trim_end_matches('0');
        let sign = if self.negative && !scaled.is_zero() {
            "-"
        } else {
            ""
        };
        let point = if fraction.is_empty() { "" } else { "." };
        format!("{sign}{whole}{point}{fraction}")
    }
}

#[cfg(test)]
mod tests;
