//! The options IDMP and IDMPAUTO of XADD, and XCFGSET.

use super::arguments::deferred;
use crate::commands::call::{Call, Outcome, SYNTAX};
use crate::protocol::reply::Refused;
use flotilla_kv::Slice;
use flotilla_kv::types::stream::{Identity, Retention, StreamOperation};

/// The greatest IDMP-DURATION in seconds, as in Redis.
const SECONDS_MAX: i64 = 86_400;
/// The greatest IDMP-MAXSIZE, as in Redis.
const MESSAGES_MAX: i64 = 10_000;

/// The producer of an idempotent append.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    producer: &'a [u8],
    /// The ID that the producer has given the message, or `None` if its fields identify it.
    message: Option<&'a [u8]>,
}

impl Sender<'_> {
    /// Returns the identity of the message with these `fields`.
    pub(super) fn identity(self, fields: &[Slice<'_>]) -> Identity {
        match self.message {
            Some(message) => Identity::named(self.producer, message),
            None => Identity::of_fields(self.producer, fields),
        }
    }
}

/// Parses IDMP or IDMPAUTO at index `at` into `sender`. Returns the index after it, or `None` for any other argument.
pub(super) fn parse<'a>(
    call: &Call<'a>,
    at: usize,
    sender: &mut Option<Sender<'a>>,
) -> Result<Option<usize>, Refused> {
    let (name, values) = match call.one_of(at, [("idmp", ("IDMP", 2)), ("idmpauto", ("IDMPAUTO", 1))]) {
        Ok((name, values)) if at + values < call.arguments.len() => (name, values),
        _ => return Ok(None),
    };
    let producer = call.argument(at + 1);
    let message = (values == 2).then(|| call.argument(at + 2));
    if sender.replace(Sender { producer, message }).is_some() {
        Err(format!("{SYNTAX}, IDMP/IDMPAUTO specified multiple times").into())
    } else if producer.is_empty() {
        Err(format!("{SYNTAX}, {name} requires a non-empty producer ID").into())
    } else if message.is_some_and(<[u8]>::is_empty) {
        Err(format!("{SYNTAX}, IDMP requires a non-empty idempotent ID").into())
    } else {
        Ok(Some(at + 1 + values))
    }
}

pub(super) fn xcfgset(call: &mut Call<'_>) -> Outcome {
    call.operate(StreamOperation::Configure(deferred(&retention(call))))
}

fn retention(call: &Call<'_>) -> Result<Retention, Refused> {
    let mut retention = Retention::default();
    for at in (2..call.arguments.len()).step_by(2) {
        let settings = [
            ("idmp-duration", (&mut retention.seconds, SECONDS_MAX, "seconds")),
            (
                "idmp-maxsize",
                (&mut retention.messages_max, MESSAGES_MAX, "entries"),
            ),
        ];
        let (setting, limit, unit) = call.one_of(at, settings)?;
        let name = String::from_utf8_lossy(call.argument(at)).to_uppercase();
        if at + 1 == call.arguments.len() {
            return Err(SYNTAX.into());
        } else if setting.is_some() {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        let value = call.integer(at + 1)?;
        if !(1..=limit).contains(&value) {
            return Err(format!("ERR {name} must be between 1 and {limit} {unit}").into());
        }
        *setting = Some(value.unsigned_abs());
    }
    if retention == Retention::default() {
        return Err("ERR At least one parameter must be specified".into());
    }
    Ok(retention)
}
