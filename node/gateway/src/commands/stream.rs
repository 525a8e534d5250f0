//! The commands on streams. This file parses those about entries, and `stream/` has the others.

mod arguments;
mod deletion;
mod group;
mod idempotence;
mod read;

use super::call::{Call, Handler, Outcome, SYNTAX, commands, wrong_arity};
use super::pop::limit;
use crate::limits::STREAM_TRIM_LIMIT_DEFAULT;
use crate::protocol::reply::Refused;
use arguments::{REFERENCES, deferred, id_range, ids_from, parse_number, strict_id};
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::types::stream::{Id, NewId, References, StreamOperation, Threshold, Trim};

/// The commands on streams, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "xack" -4 [write fast] (1 1 1 Write) stream "Acknowledge pending entries of a consumer group." => group::xack;
    "xackdel" -6 [write fast] (1 1 1 Write) stream "Acknowledge pending entries, and delete them."
        => |call| deletion::delete_each(call, Some(call.slice(2)));
    "xadd" -5 [write denyoom fast] (1 1 1 Write) stream "Append an entry to a stream." => xadd;
    "xautoclaim" -6 [write fast] (1 1 1 Write) stream "Give the next idle pending entries to a consumer."
        => group::xautoclaim;
    "xcfgset" -2 [write fast] (1 1 1 Write) stream "Set how long a stream remembers the IDs of idempotent appends."
        => idempotence::xcfgset;
    "xclaim" -6 [write fast] (1 1 1 Write) stream "Give pending entries to a consumer." => group::xclaim;
    "xdel" -3 [write fast] (1 1 1 Write) stream "Delete entries of a stream."
        => |call| call.operate(StreamOperation::Delete(deferred(&ids_from(call, 2))));
    "xdelex" -5 [write fast] (1 1 1 Write) stream "Delete entries with regard to the consumer groups."
        => |call| deletion::delete_each(call, None);
    "xgroup" -2 [write] (2 2 1 Write) stream "Manage consumer groups and their consumers." => group::xgroup, {
        "create" -5 "createconsumer" 5 "delconsumer" 5 "destroy" 4 "help" 2 "setid" -5
    };
    "xinfo" -2 [] (2 2 1 Read) stream "Describe a stream, its groups or their consumers." => group::xinfo, {
        "consumers" 4 "groups" 3 "help" 2 "stream" -3
    };
    "xlen" 2 [readonly fast] (1 1 1 Metadata) stream "Return the number of entries in a stream."
        => |call| call.operate(StreamOperation::Length);
    "xnack" -7 [write fast] (1 1 1 Write) stream "Release pending entries, so that any consumer can claim them."
        => group::xnack;
    "xpending" -3 [readonly] (1 1 1 Read) stream "Return the pending entries of a consumer group."
        => group::xpending;
    "xrange" -4 [readonly] (1 1 1 Read) stream "Return the entries in a range of IDs." => xrange;
    "xread" -4 [readonly blocking movablekeys] (0 0 0 Read) stream "Read entries from streams, or wait for them."
        => read::xread;
    "xreadgroup" -7 [write blocking movablekeys] (0 0 0 Read) stream
        "Read entries as a member of a consumer group, or wait for them." => read::xread;
    "xrevrange" -4 [readonly] (1 1 1 Read) stream "Return the entries in a range of IDs, newest first." => xrange;
    "xsetid" -3 [write denyoom fast] (1 1 1 Write) stream "Set the last ID of a stream." => xsetid;
    "xtrim" -4 [write] (1 1 1 Write) stream "Delete the oldest entries of a stream." => xtrim;
};

/// The trimming options of XADD and XTRIM.
#[derive(Default)]
struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl TrimOptions {
    /// Parses the option at index `at`. Returns the index after it, or `None` if it is not about trimming.
    fn parse(&mut self, call: &Call<'_>, at: usize) -> Result<Option<usize>, Refused> {
        let values = call.arguments.len() - at - 1;
        if let Ok(references) = call.one_of(at, REFERENCES)
            && self.references.is_none()
        {
            self.references = Some(references);
            return Ok(Some(at + 1));
        } else if values > 0 && call.is(at, "limit") {
            let limit = u64::try_from(call.integer(at + 1)?);
            self.limit = Some(limit.map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            return Ok(Some(at + 2));
        } else if values == 0 || !(call.is(at, "maxlen") || call.is(at, "minid")) {
            return Ok(None);
        } else if self.threshold.is_some() {
            return Err(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible".into(),
            );
        }
        self.is_approximate = values > 1 && call.is(at + 1, "~");
        let value = at + 1 + usize::from(self.is_approximate || (values > 1 && call.is(at + 1, "=")));
        let is_rough = self.is_approximate && call.node.service.allows(ATOMIC_LEVEL);
        self.threshold = Some(if call.is(at, "maxlen") {
            let length = u64::try_from(call.integer(value)?);
            let length = length.map_err(|_| "ERR The MAXLEN argument must be >= 0.")?;
            if is_rough {
                Threshold::RoughMaxLength(length)
            } else {
                Threshold::MaxLength(length)
            }
        } else if is_rough {
            Threshold::RoughMinId(strict_id(call.argument(value))?)
        } else {
            Threshold::MinId(strict_id(call.argument(value))?)
        });
        Ok(Some(value + 1))
    }

    /// Returns the rule that the options describe, or an error if they contradict each other.
    fn finish(&self, is_required: bool) -> Result<Option<Trim>, Refused> {
        let problem = match (self.threshold, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if is_required => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => "LIMIT cannot be used without the special ~ option",
            (threshold, given) => {
                let limit = self
                    .is_approximate
                    .then(|| given.map_or(STREAM_TRIM_LIMIT_DEFAULT, limit));
                return Ok(threshold.map(|threshold| Trim { threshold, limit }));
            }
        };
        Err(format!("{SYNTAX}, {problem}").into())
    }
}

fn xadd(call: &mut Call<'_>) -> Outcome {
    let mut options = TrimOptions::default();
    let mut creates = true;
    let mut id = None;
    let mut sender = None;
    let mut at = 2;
    while id.is_none() && at < call.arguments.len() {
        if let Some(next) = options.parse(call, at)? {
            at = next;
            continue;
        }
        if let Some(next) = idempotence::parse(call, at, &mut sender)? {
            at = next;
            continue;
        }
        if call.is(at, "nomkstream") {
            creates = false;
        } else {
            id = Some(new_id(call.argument(at))?);
        }
        at += 1;
    }
    if sender.is_some() && id.is_some_and(|id| id != NewId::Automatic) {
        return Err("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs".into());
    }
    let trim = options.finish(false)?;
    let references = options.references.filter(|_| trim.is_some()).unwrap_or_default();
    let fields = call.rest(at);
    match id.filter(|_| !fields.is_empty() && fields.len().is_multiple_of(2)) {
        None => Err(wrong_arity(call.spec.name)),
        Some(NewId::Exactly(Id::MIN)) => Err("ERR The ID specified in XADD must be greater than 0-0".into()),
        Some(id) if sender.is_none() && references == References::Keep => {
            call.operate(StreamOperation::Add {
                id,
                fields,
                trim,
                creates,
            })
        }
        Some(id) => call.operate(StreamOperation::AddWith {
            identity: sender.map(|sender| sender.identity(&fields)),
            id,
            fields,
            trim,
            references,
            creates,
        }),
    }
}

fn new_id(text: &[u8]) -> Result<NewId, Refused> {
    match text.strip_suffix(b"-*").and_then(parse_number) {
        Some(ms) => Ok(NewId::At(ms)),
        None if text == b"*" => Ok(NewId::Automatic),
        None => strict_id(text).map(NewId::Exactly),
    }
}

/// Executes XRANGE and XREVRANGE.
fn xrange(call: &mut Call<'_>) -> Outcome {
    let is_reversed = call.spec.name == "xrevrange";
    let ids = if is_reversed {
        id_range(call, 3, 2)
    } else {
        id_range(call, 2, 3)
    }?;
    let mut count = u64::MAX;
    for at in (4..call.arguments.len()).step_by(2) {
        if !call.is(at, "count") || at + 1 == call.arguments.len() {
            return Err(SYNTAX.into());
        }
        count = call.integer(at + 1)?.try_into().unwrap_or(0);
    }
    call.operate(StreamOperation::Range {
        ids,
        count,
        is_reversed,
    })
}

fn xsetid(call: &mut Call<'_>) -> Outcome {
    let last = strict_id(call.argument(2))?;
    let mut added = None;
    let mut max_deleted = Id::MIN;
    for at in (3..call.arguments.len()).step_by(2) {
        let has_value = at + 1 < call.arguments.len();
        if has_value && call.is(at, "entriesadded") {
            added =
                Some(u64::try_from(call.integer(at + 1)?).map_err(|_| "ERR entries_added must be positive")?);
        } else if has_value && call.is(at, "maxdeletedid") {
            max_deleted = strict_id(call.argument(at + 1))?;
            if last < max_deleted {
                return Err(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id".into(),
                );
            }
        } else {
            return Err(SYNTAX.into());
        }
    }
    call.operate(StreamOperation::SetId {
        last,
        added,
        max_deleted,
    })
}

fn xtrim(call: &mut Call<'_>) -> Outcome {
    let mut options = TrimOptions::default();
    let mut at = 2;
    while at < call.arguments.len() {
        at = options.parse(call, at)?.ok_or(SYNTAX)?;
    }
    let trim = options.finish(true)?.ok_or(SYNTAX)?;
    call.operate(match options.references.unwrap_or_default() {
        References::Keep => StreamOperation::Trim(trim),
        references => StreamOperation::TrimWith(trim, references),
    })
}
