//! XREAD and XREADGROUP.

use super::arguments::{deferred, strict_id};
use crate::commands::call::{Call, Outcome, SYNTAX};
use crate::commands::collection::Wait;
use crate::commands::pop::limit;
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::types::stream::{Attempt, Id, Position, Read, Reader, StreamOperation};
use std::time::Duration;

const UNBALANCED: &str =
    "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.";
const UNBALANCED_WITH_GROUP: &str =
    "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.";
const LAST_WITH_GROUP: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the \
    history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
    return an empty result set.";
const NEW_WITHOUT_GROUP: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";

/// The arguments of XREAD and XREADGROUP, up to the word STREAMS.
#[derive(Default)]
struct Options<'a> {
    /// The maximum number of entries from each stream, or 0 for no limit.
    count: u64,
    /// The time to wait for entries, if the command waits. Zero means no limit.
    block: Option<Duration>,
    reader: Option<Reader<'a>>,
    /// The idle time in milliseconds after which pending entries are claimed.
    claim_after: Option<u64>,
    /// The number of streams.
    streams: usize,
}

impl<'a> Options<'a> {
    fn parse(call: &Call<'a>) -> Result<Options<'a>, Refused> {
        let mut options = Options::default();
        let mut acknowledges = true;
        let mut names = None;
        let mut at = 1;
        let has_group = call.spec.name == "xreadgroup";
        let needs_group = |option| {
            if has_group {
                Ok(())
            } else {
                Err(format!(
                    "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
                ))
            }
        };
        while options.streams == 0 {
            let values = call.arguments.len().checked_sub(at + 1).ok_or(SYNTAX)?;
            if values > 0 && call.is(at, "block") {
                options.block = Some(call.timeout_ms(at + 1)?);
                at += 2;
            } else if values > 0 && call.is(at, "count") {
                options.count = call.integer(at + 1)?.try_into().unwrap_or(0);
                at += 2;
            } else if values > 0 && call.is(at, "claim") {
                needs_group("CLAIM")?;
                options.claim_after = Some(match call.integer(at + 1) {
                    Ok(..0) => return Err("ERR min-idle-time must be a positive integer".into()),
                    Ok(ms) => ms.unsigned_abs(),
                    Err(_) => return Err("ERR min-idle-time is not an integer or out of range".into()),
                });
                at += 2;
            } else if values > 0 && call.is(at, "streams") {
                let error = if has_group {
                    UNBALANCED_WITH_GROUP
                } else {
                    UNBALANCED
                };
                options.streams = values.is_multiple_of(2).then_some(values / 2).ok_or(error)?;
            } else if values > 1 && call.is(at, "group") {
                needs_group("GROUP")?;
                names = Some((call.slice(at + 1), call.slice(at + 2)));
                at += 3;
            } else if call.is(at, "noack") {
                needs_group("NOACK")?;
                acknowledges = false;
                at += 1;
            } else {
                return Err(SYNTAX.into());
            }
        }
        if has_group {
            let (group, consumer) = names.ok_or("ERR Missing GROUP option for XREADGROUP")?;
            options.reader = Some(Reader {
                group,
                consumer,
                acknowledges,
            });
        }
        Ok(options)
    }
}

fn position(text: &[u8], has_group: bool) -> Result<Position, Refused> {
    match (text, has_group) {
        (b"$", false) | (b">", true) => Ok(Position::New),
        (b"$", true) => Err(LAST_WITH_GROUP.into()),
        (b"+", false) => Ok(Position::Last),
        (b"+", true) => Err(LAST_WITH_GROUP.replace('$', "+").into()),
        (b">", false) => Err(NEW_WITHOUT_GROUP.into()),
        _ => Ok(match strict_id(text)? {
            // Redis represents `>` as the greatest ID.
            Id::MAX if has_group => Position::New,
            id => Position::After(id),
        }),
    }
}

/// Executes XREAD and XREADGROUP.
pub(super) fn xread(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call)?;
    let texts = call.arguments.iter().skip(call.arguments.len() - options.streams);
    let positions: Vec<_> = texts
        .map(|text| position(text, options.reader.is_some()))
        .collect();
    let read = Read {
        positions: positions.iter().map(deferred).collect(),
        count: limit(options.count),
        reader: options.reader,
        attempt: Attempt::Only,
    };
    let read = match options.claim_after {
        Some(idle_min) => StreamOperation::ReadClaiming(read, idle_min),
        None => StreamOperation::Read(read),
    };
    let Some(block) = options.block else {
        return call.operate(read);
    };
    let wait = Wait {
        keys: options.streams,
        timeout: Some(block).filter(|block| !block.is_zero()),
    };
    call.blocking(read, Shape::Plain, wait)
}
