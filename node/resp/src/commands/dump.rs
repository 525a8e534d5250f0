//! DUMP and RESTORE, which move a whole value in the format of Redis.

use super::call::{Call, Handler, Outcome, SYNTAX, commands};
use crate::limits::PROGRAM_CHANGED_BYTES_MAX;
use crate::long_work;
use crate::protocol::reply::Refused;
use bytes::Bytes;
use flotilla_kv::limits::PROGRAM_CHANGED_ROWS_MAX;
use flotilla_kv::types::dump::DumpOperation;
use flotilla_kv::types::elements::{BuiltRows, build};
use flotilla_kv::{CollectionChange, Content, Lifetime, Slice};
use flotilla_rdb::{Element, Event, Kind};

/// The commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "dump" 2 [readonly] (1 1 1 Read) generic "Serialize a value in the format of Redis." => dump;
    "restore" -4 [write denyoom] (1 1 1 Write) generic "Create a key from the result of DUMP." => restore;
};

const BAD_FORMAT: &str = "ERR Bad data format";

/// The length up to which a payload is parsed quickly, even if it is compressed.
const SHORT_PAYLOAD_BYTES: usize = 1024;

fn dump(call: &mut Call<'_>) -> Outcome {
    call.operate(DumpOperation::Dump)
}

fn restore(call: &mut Call<'_>) -> Outcome {
    let (replaces, is_absolute) = restore_options(call)?;
    let lifetime = match call.integer(2)? {
        ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
        0 => Lifetime::Forever,
        ms if is_absolute => Lifetime::Until(ms),
        ms => Lifetime::After(ms),
    };
    long_work::run(call.argument(3).len() > SHORT_PAYLOAD_BYTES, || {
        let value = parse(call, call.argument(1), call.argument(3));
        let content = value
            .as_ref()
            .map(ParsedValue::content)
            .map_err(|error| Slice(&error.0));
        call.operate(DumpOperation::Restore {
            content,
            lifetime,
            replaces,
        })
    })
}

/// Returns whether REPLACE and ABSTTL are given. IDLETIME and FREQ only matter for eviction, so they are
/// ignored.
fn restore_options(call: &Call<'_>) -> Result<(bool, bool), Refused> {
    let mut replaces = false;
    let mut is_absolute = false;
    let mut has_usage = false;
    let mut at = 4;
    while at < call.arguments.len() {
        if call.is(at, "replace") {
            replaces = true;
        } else if call.is(at, "absttl") {
            is_absolute = true;
        } else if (call.is(at, "idletime") || call.is(at, "freq"))
            && at + 1 < call.arguments.len()
            && !has_usage
        {
            match (call.is(at, "freq"), call.integer(at + 1)?) {
                (false, ..0) => return Err("ERR Invalid IDLETIME value, must be >= 0".into()),
                (true, ..0 | 256..) => return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into()),
                _ => {
                    has_usage = true;
                    at += 1;
                }
            }
        } else {
            return Err(SYNTAX.into());
        }
        at += 1;
    }
    Ok((replaces, is_absolute))
}

enum ParsedValue {
    String(Bytes),
    Collection(BuiltRows),
}

impl ParsedValue {
    fn content(&self) -> Content<'_> {
        match self {
            ParsedValue::String(value) => Content::String(Slice(value)),
            ParsedValue::Collection(BuiltRows { head, members }) => Content::Collection(CollectionChange {
                head: Slice(head),
                is_new: true,
                members: members
                    .iter()
                    .map(|(part, value)| (Slice(part), Some(Slice(value))))
                    .collect(),
            }),
        }
    }
}

fn parse(call: &Call<'_>, key: &[u8], payload: &[u8]) -> Result<ParsedValue, Refused> {
    if !flotilla_rdb::has_valid_footer(payload) {
        return Err("ERR DUMP payload version or checksum are wrong".into());
    }
    let mut kind = Kind::String;
    let mut elements = Vec::new();
    let mut checked = Ok(());
    let mut items = 0;
    let mut bytes = 0;
    let read = flotilla_rdb::read_payload(payload, &mut |event| {
        match event {
            Event::Begin(key) => kind = key.kind,
            Event::Element(element) => {
                let (total, longest) = element.sizes();
                items += element.items();
                bytes += total;
                checked = if longest <= call.node.options.value_bytes_max {
                    check_size(items, bytes)
                } else {
                    Err(call.refuse_value("value", longest))
                };
                elements.push(element);
            }
            Event::End => {}
            Event::Unsupported(keys) => checked = Err(format!("ERR {keys} are not supported").into()),
        }
        checked.is_ok()
    });
    checked?;
    match (read, kind, &elements[..]) {
        (Err(_), ..) => Err(BAD_FORMAT.into()),
        (_, Kind::String, [Element::Item(value)]) => Ok(ParsedValue::String(value.clone())),
        _ => Ok(ParsedValue::Collection(
            build(key, kind, None, &elements)
                .ok()
                .flatten()
                .ok_or(BAD_FORMAT)?,
        )),
    }
}

fn check_size(items: usize, bytes: usize) -> Result<(), Refused> {
    if items <= PROGRAM_CHANGED_ROWS_MAX && bytes <= PROGRAM_CHANGED_BYTES_MAX {
        return Ok(());
    }
    let megabytes = PROGRAM_CHANGED_BYTES_MAX >> 20;
    Err(format!("ERR the value has more than {PROGRAM_CHANGED_ROWS_MAX} elements or {megabytes} MiB: use `flotilla import`").into())
}
