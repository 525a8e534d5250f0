//! Parses the options of INCREX.

use crate::commands::call::{Call, Outcome, SYNTAX};
use crate::commands::lifetime::{EXPIRY_OPTIONS, positive_lifetime};
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::float::Number;
use flotilla_kv::{BoundedIncrement, Bounds, Increment, Lifetime, Slice, StringCommand, number};

const INVERTED_BOUNDS: &str = "ERR LBOUND can't be greater than UBOUND";

/// The amount to add.
#[derive(Clone, Copy)]
enum Amount<'a> {
    Integer(i64),
    Float(Slice<'a>),
}

/// The options, none of which may be repeated.
#[derive(Default)]
struct Options<'a> {
    amount: Option<Amount<'a>>,
    lower: Option<Slice<'a>>,
    upper: Option<Slice<'a>>,
    saturates: bool,
    keeps_deadline: bool,
    /// The index of EX, PX, EXAT, PXAT or PERSIST.
    expiry_at: Option<usize>,
}

impl<'a> Options<'a> {
    /// Parses the option at index `at`, and returns the number of its values.
    fn parse(&mut self, call: &Call<'a>, at: usize) -> Result<usize, Refused> {
        let is_persisting = self.expiry_at.is_some_and(|at| call.is(at, "persist"));
        if call.is(at, "saturate") && !self.saturates {
            self.saturates = true;
        } else if call.is(at, "enx") && !self.keeps_deadline && !is_persisting {
            self.keeps_deadline = true;
        } else if call.is(at, "persist") && !self.keeps_deadline && self.expiry_at.is_none() {
            self.expiry_at = Some(at);
        } else if at + 1 < call.arguments.len() {
            self.parse_with_value(call, at)?;
            return Ok(1);
        } else {
            return Err(SYNTAX.into());
        }
        Ok(0)
    }

    fn parse_with_value(&mut self, call: &Call<'a>, at: usize) -> Result<(), Refused> {
        let value = call.slice(at + 1);
        if call.is(at, "byint") && self.amount.is_none() {
            self.amount = Some(Amount::Integer(integer(value, "Increment")?));
        } else if call.is(at, "byfloat") && self.amount.is_none() {
            if !float(value, "Increment")?.is_finite() {
                return Err("ERR BYFLOAT increment cannot be Infinity".into());
            }
            self.amount = Some(Amount::Float(value));
        } else if call.is(at, "lbound") && self.lower.is_none() {
            self.lower = Some(value);
        } else if call.is(at, "ubound") && self.upper.is_none() {
            self.upper = Some(value);
        } else if call.one_of(at, EXPIRY_OPTIONS).is_ok() && self.expiry_at.is_none() {
            self.expiry_at = Some(at);
        } else {
            return Err(SYNTAX.into());
        }
        Ok(())
    }

    /// Returns the amount with its bounds, which must have the amount's type.
    fn increment(&self) -> Result<Increment<'a>, Refused> {
        match self.amount.unwrap_or(Amount::Integer(1)) {
            Amount::Integer(amount) => {
                let lower = self.lower.map(|text| integer(text, "LBOUND")).transpose()?;
                let upper = self.upper.map(|text| integer(text, "UBOUND")).transpose()?;
                if lower.zip(upper).is_some_and(|(lower, upper)| lower > upper) {
                    return Err(INVERTED_BOUNDS.into());
                }
                Ok(Increment::Integer(amount, Bounds { lower, upper }))
            }
            Amount::Float(amount) => {
                let lower = self.lower.map(|text| float(text, "LBOUND")).transpose()?;
                let upper = self.upper.map(|text| float(text, "UBOUND")).transpose()?;
                if lower
                    .zip(upper)
                    .is_some_and(|(lower, upper)| lower.exceeds(upper))
                {
                    return Err(INVERTED_BOUNDS.into());
                }
                Ok(Increment::Float(
                    amount,
                    Bounds {
                        lower: self.lower,
                        upper: self.upper,
                    },
                ))
            }
        }
    }

    fn lifetime(&self, call: &Call<'_>) -> Result<Lifetime, Refused> {
        match self.expiry_at {
            None if self.keeps_deadline => Err("ERR ENX flag requires an expiration".into()),
            None => Ok(Lifetime::Keep),
            Some(at) if call.is(at, "persist") => Ok(Lifetime::Forever),
            Some(at) => {
                let (unit, is_absolute) = call.one_of(at, EXPIRY_OPTIONS)?;
                positive_lifetime(call, at + 1, unit, is_absolute)
            }
        }
    }
}

/// Parses an integer. `name` is the word for it in the error.
fn integer(text: Slice<'_>, name: &str) -> Result<i64, Refused> {
    number::parse(text.0).ok_or_else(|| format!("ERR {name} is not an integer or out of range").into())
}

/// Parses a floating-point number. `name` is the word for it in the error.
fn float(text: Slice<'_>, name: &str) -> Result<Number, Refused> {
    Number::parse(text.0).map_err(|_| format!("ERR {name} is not a valid float").into())
}

pub(super) fn increx(call: &mut Call<'_>) -> Outcome {
    let mut options = Options::default();
    let mut at = 2;
    while at < call.arguments.len() {
        at += 1 + options.parse(call, at)?;
    }
    let increment = BoundedIncrement {
        increment: options.increment()?,
        saturates: options.saturates,
        lifetime: options.lifetime(call)?,
        keeps_deadline: options.keeps_deadline,
    };
    let key = call.slice(1);
    call.write(StringCommand::AddBounded { key, increment }, Shape::Decimals)
}
