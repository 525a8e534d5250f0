//! DUMP and RESTORE, which move a whole value in the format of Redis.
//!
//! RESTORE usually becomes one request that holds the rows. A value that is too large for that is only checked
//! and measured by the handler. A program then builds its rows within the clients' memory, and stages them.

use super::call::{Call, Handler, Outcome, SYNTAX, Work, commands};
use crate::dispatch::routine::Routine;
use crate::fairness::long_work;
use crate::limits::PROGRAM_CHANGED_BYTES_MAX;
use crate::protocol::reply::Refused;
use crate::protocol::shape::{Shape, write_outcome};
use bytes::Bytes;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::limits::{
    PROGRAM_BUDGET_BYTES, PROGRAM_BUDGET_PARTS, PROGRAM_CHANGED_ROWS_MAX, WHOLE_BYTES_MAX,
};
use flotilla_kv::types::dump::DumpOperation;
use flotilla_kv::types::elements::{BuiltRows, build};
use flotilla_kv::{CollectionChange, Command, Content, Lifetime, Slice, Step, Typed};
use flotilla_rdb::{Element, Event, Kind};
use flotilla_router::programs::{Environment, Limit};

/// The commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "dump" 2 [readonly] (1 1 1 Read) generic "Serialize a value in the format of Redis."
        => |call| call.operate(DumpOperation::Dump);
    "restore" -4 [write denyoom] (1 1 1 Write) generic "Create a key from the result of DUMP." => restore;
};

const BAD_FORMAT: &str = "ERR Bad data format";

/// The length up to which a payload is parsed quickly, even if it is compressed.
const SHORT_PAYLOAD_BYTES: usize = 1024;
/// The memory that a row takes while it is built from an element, in addition to its strings, in bytes.
const BUILT_ROW_BYTES: usize = 320;
/// An upper bound for the bytes that a payload needs for each row, apart from its strings.
const ENCODED_ROW_BYTES_MAX: usize = 32;
/// The number of copies of a string while rows are built: in its element, in two rows, and in the request.
const BUILT_COPIES: usize = 4;

fn restore(call: &mut Call<'_>) -> Outcome {
    let (replaces, is_absolute) = restore_options(call)?;
    let lifetime = match call.integer(2)? {
        ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
        0 => Lifetime::Forever,
        ms if is_absolute => Lifetime::Until(ms),
        ms => Lifetime::After(ms),
    };
    let options = RestoreOptions { lifetime, replaces };
    long_work::run(call.argument(3).len() > SHORT_PAYLOAD_BYTES, || {
        restore_payload(call, options)
    })
}

fn restore_payload(call: &Call<'_>, options: RestoreOptions) -> Outcome {
    let checked = match check(call, call.argument(3)) {
        Ok(checked) => checked,
        Err(error) => return call.operate(options.operation(&Err(error))),
    };
    if checked.kind == Kind::Array {
        call.check_level(ATOMIC_LEVEL)?;
    }
    if checked.is_small() {
        let value = ParsedValue::build(call.argument(1), checked.kind, &checked.elements);
        // Rows are larger than their elements, so the request may still exceed its limit.
        if let Ok(work) = call.operate(options.operation(&value)) {
            return Ok(work);
        }
    }
    let large = LargeRestore {
        key: Bytes::copy_from_slice(call.argument(1)),
        payload: Bytes::copy_from_slice(call.argument(3)),
        kind: checked.kind,
        options,
        memory_bytes: checked.rows * BUILT_ROW_BYTES + checked.bytes * BUILT_COPIES,
    };
    Ok(Some(large.into_work(call)))
}

#[derive(Clone, Copy)]
struct RestoreOptions {
    lifetime: Lifetime,
    replaces: bool,
}

impl RestoreOptions {
    fn operation(self, value: &Result<ParsedValue, Refused>) -> DumpOperation<'_> {
        DumpOperation::Restore {
            content: value
                .as_ref()
                .map(ParsedValue::content)
                .map_err(|error| Slice(&error.0)),
            lifetime: self.lifetime,
            replaces: self.replaces,
        }
    }
}

/// A RESTORE whose payload was checked, and whose rows do not fit into one request.
struct LargeRestore {
    key: Bytes,
    payload: Bytes,
    kind: Kind,
    options: RestoreOptions,
    /// The memory that [`Self::command`] needs.
    memory_bytes: usize,
}

impl LargeRestore {
    fn into_work(self, call: &Call<'_>) -> Work {
        let spec = call.spec;
        let protocol = call.session.protocol;
        let routine = Routine {
            keys: vec![self.key.clone()],
            is_read: false,
            bytes: self.payload.len(),
            body: Box::new(move |environment: &mut Environment<'_, '_>| {
                let outcome = multiraft::Outcome::Answered(self.run(environment)?);
                Ok(protocol.encode(|reply| write_outcome(reply, spec, &Shape::Plain, outcome)))
            }),
        };
        call.routine_work(routine)
    }

    /// Restores the value in the program's workspace, and returns the encoded answer.
    fn run(&self, environment: &mut Environment<'_, '_>) -> Result<Bytes, Limit> {
        // A transaction can hold hundreds of compressed payloads, each of which takes seconds.
        environment.check_time(true)?;
        let mut charge = environment.charge(self.memory_bytes)?;
        let command = self.command();
        charge.resize(command.len());
        environment.run(Step::Write(Slice(&command)))
    }

    /// Returns the encoded command with all rows, which only a workspace accepts.
    fn command(&self) -> Bytes {
        let value = self.value();
        Command::Typed(Typed::of_key(&self.key, self.options.operation(&value))).encode()
    }

    fn value(&self) -> Result<ParsedValue, Refused> {
        let mut elements = Vec::new();
        let read = flotilla_rdb::read_payload(&self.payload, &mut |event| {
            if let Event::Element(element) = event {
                elements.push(element);
            }
            true
        });
        read.map_err(|_| BAD_FORMAT)?;
        ParsedValue::build(&self.key, self.kind, &elements)
    }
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
    fn build(key: &[u8], kind: Kind, elements: &[Element]) -> Result<ParsedValue, Refused> {
        if let (Kind::String, [Element::Item(value)]) = (kind, elements) {
            return Ok(ParsedValue::String(value.clone()));
        }
        let rows = build(key, kind, None, elements).ok().flatten();
        Ok(ParsedValue::Collection(rows.ok_or(BAD_FORMAT)?))
    }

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

/// The type and the size of the value in a valid payload.
#[derive(Default)]
struct CheckedPayload {
    kind: Kind,
    /// The elements, which are complete only if the value is small.
    elements: Vec<Element>,
    /// The sum of `Element::items`.
    items: usize,
    /// The approximate number of member rows.
    rows: usize,
    /// The total length of the strings.
    bytes: usize,
}

impl CheckedPayload {
    /// Returns `true` if the value may fit into one request.
    fn is_small(&self) -> bool {
        let bytes_max = if self.kind == Kind::String {
            WHOLE_BYTES_MAX
        } else {
            PROGRAM_CHANGED_BYTES_MAX
        };
        self.items <= PROGRAM_CHANGED_ROWS_MAX && self.bytes <= bytes_max
    }

    fn add(&mut self, call: &Call<'_>, element: Element) -> Result<(), Refused> {
        let (total, longest) = element.sizes();
        if longest > call.whole_bytes_max() {
            call.check_value(self.kind.name(), "value", longest)?;
        }
        self.items += element.items();
        self.bytes += total;
        self.rows += match &element {
            Element::Field(_, _, Some(_)) => 3,
            Element::Scored(..) | Element::Group(_) => 2 * element.items(),
            _ => element.items(),
        };
        if self.rows > PROGRAM_BUDGET_PARTS || self.bytes > PROGRAM_BUDGET_BYTES {
            return Err(too_large());
        }
        if self.is_small() {
            self.elements.push(element);
        }
        Ok(())
    }
}

/// Returns the error for a value that a program cannot write.
fn too_large() -> Refused {
    let limits = format!(
        "{PROGRAM_BUDGET_PARTS} rows or {} MiB",
        PROGRAM_BUDGET_BYTES >> 20
    );
    format!("ERR the value has more than {limits}: use `flotilla import`").into()
}

fn check(call: &Call<'_>, payload: &[u8]) -> Result<CheckedPayload, Refused> {
    if !flotilla_rdb::has_valid_footer(payload) {
        return Err("ERR DUMP payload version or checksum are wrong".into());
    }
    // Reading the payload copies each string before it is counted, outside the memory budget.
    if payload.len() > PROGRAM_BUDGET_BYTES + PROGRAM_BUDGET_PARTS * ENCODED_ROW_BYTES_MAX {
        return Err(too_large());
    }
    let mut checked = CheckedPayload::default();
    let mut outcome: Result<(), Refused> = Ok(());
    let read = flotilla_rdb::read_payload(payload, &mut |event| {
        match event {
            Event::Begin(key) => checked.kind = key.kind,
            Event::Element(element) => outcome = checked.add(call, element),
            Event::End => {}
            Event::Unsupported(keys) => outcome = Err(format!("ERR {keys} are not supported").into()),
        }
        outcome.is_ok()
    });
    outcome?;
    read.map_err(|_| BAD_FORMAT)?;
    Ok(checked)
}
