//! Estimates how long a request holds the worker of its range.
//!
//! The effect of a log entry never changes, so its work can be limited only where the entry is made. A gateway runs a
//! request that is too costly as a program, whose entry holds only the resulting changes. If those are still too many, each
//! replica applies the entry on a side thread.
//!
//! The estimate covers the work that follows from the request itself. Applying limits the work that depends on stored
//! data, with `limits::EXEC_ROWS_BYTES_MAX` and with the budget for collections.
//!
//! That budget counts neither the length of the key for each element that is read, nor the recently deleted
//! elements that a scan passes.

use crate::collection::named::SHORT_BYTES_MAX;
use crate::command::{Command, DecodedStep};
use crate::encoding::Slice;
use crate::info::Keys;
use crate::keyspace::change::{Change, Content};
use crate::limits::PROGRAM_BUDGET_PARTS;
use crate::operands::Step;
use crate::query::Query;
use crate::spans::protocol::{Write, is_for_span};
use crate::txn::protocol::{Commit, Message};
use crate::types::draw::DrawOperation;
use crate::types::hash::HashOperation;
use crate::types::set::SetOperation;
use crate::types::sorted_set::SortedSetOperation;
use crate::types::stream::{Redis7StreamOperation, StreamOperation};
use crate::types::string::{Increment, StringCommand};
use crate::types::typed::{Typed, TypedOperation};
use postcard::ser_flavors::Flavor;
use std::convert::Infallible;

/// The highest cost of a request that a range should run itself. All costs are in nanoseconds.
pub const COST_MAX: u64 = 25_000_000;

/// The number of row accesses after which a batch of entries ends, so that its worker can check the time. They are
/// counted while the batch is applied. The effects of entries do not depend on where a batch ends.
pub const BATCH_ROWS_SOFT: usize = 4096;

/// The cost of decoding, checking and answering a request or one of its steps.
const STEP: u64 = 1_000;
/// The cost of finding and writing a key.
const KEY: u64 = 2_000;
/// The additional cost of decoding and encoding a packed collection.
const COLLECTION: u64 = 15_000;
/// The additional cost of decoding a HyperLogLog, and of merging or counting it.
const HYPERLOGLOG: u64 = 50_000;
/// The additional cost of adding two floating-point numbers of the greatest length.
const FLOAT: u64 = 15_000;
/// The cost of each string, and of each encoded byte of a number, in the arguments of a data type's
/// operation.
const FIELD: u64 = 50;
/// The cost of copying one byte of staged rows into a feed, if the rows are short.
pub(crate) const COPIED_BYTE: u64 = 20;
/// The cost of one byte of a member's long name. SHA-256 takes about 3 ns without hardware support. A ZADD hashes
/// the name three times, and a worker runs it at least twice if one of its rows is not cached.
const HASHED_BYTE: u64 = 18;

/// The memory that a repeated member takes while its answer is built, encoded and decoded, in bytes.
const REPEATED_MEMBER_BYTES: usize = 192;

/// The size below which an entry is not examined, because decoding every entry once more would slow down pipelines. A
/// shorter entry cannot name many more rows than [`COST_MAX`] allows, and a gateway runs other costly work as a program.
const LONG_ENTRY_BYTES_MIN: usize = 32 << 10;

/// The size below which an entry is not searched for long names, because that decodes it once more.
const HASHED_ENTRY_BYTES_MIN: usize = 128 << 10;

/// Returns the cost of applying the log entry with this payload, or 0 if it is a client's short command. For a write
/// to a span, it counts only the rows that a feed would record from outside the entry.
pub fn of_entry(payload: &[u8]) -> u64 {
    if is_for_span(payload) {
        return Write::decode(payload).map_or(0, |write| write.copied_bytes() * COPIED_BYTE);
    }
    if payload.len() < LONG_ENTRY_BYTES_MIN {
        return 0;
    }
    match Message::decode(payload) {
        Some(Message::Commit(Commit { home: resolve, .. }) | Message::Resolve(resolve)) => {
            of_members(&resolve.changes)
        }
        _ => Command::decode(payload).map_or(STEP, |command| of_command_up_to(&command, COST_MAX)),
    }
}

/// Returns the cost of hashing the long names in the log entry with this payload. [`of_entry`] and a gateway's estimate
/// omit it, because a side thread does that work with less copying than a program.
pub fn of_hashing(payload: &[u8]) -> u64 {
    if payload.len() < HASHED_ENTRY_BYTES_MIN {
        return 0;
    }
    Command::decode(payload).map_or(0, |command| hashed_bytes(&command) * HASHED_BYTE)
}

/// Returns an upper bound for the total length of the long names in `command` and in the commands that it contains.
fn hashed_bytes(command: &Command<'_>) -> u64 {
    if let Command::Typed(typed) = command {
        return long_name_bytes(typed);
    }
    let of_step = |step: &Step<'_>| match step.decode() {
        Ok(DecodedStep::Write(command)) => hashed_bytes(&command),
        Ok(DecodedStep::Read(Query::Typed(typed))) => long_name_bytes(&typed),
        _ => 0,
    };
    match command.info().keys {
        Keys::Steps(_, steps) => steps.iter().map(of_step).sum(),
        Keys::Once(wrapped) => Command::decode_once(wrapped).map_or(0, |command| hashed_bytes(&command)),
        _ => 0,
    }
}

/// Returns the total length of the long names in an operation.
fn long_name_bytes(typed: &Typed<'_>) -> u64 {
    let of_name = |name: &Slice<'_>| match name.0.len() {
        ..=SHORT_BYTES_MAX => 0,
        length => length as u64,
    };
    match &typed.operation {
        TypedOperation::Hash(HashOperation::Set(pairs) | HashOperation::SetMany(pairs)) => {
            pairs.iter().map(|(field, _)| of_name(field)).sum()
        }
        TypedOperation::Hash(HashOperation::SetIfAbsent(field, _)) => of_name(field),
        TypedOperation::Fields(operation) => operation.fields.iter().map(of_name).sum(),
        TypedOperation::Stream(StreamOperation::Add { .. } | StreamOperation::AddWith { .. })
        | TypedOperation::Redis7Stream(Redis7StreamOperation(StreamOperation::Add { .. })) => 0,
        // Every long string of these operations is a name. In a stream, it names a group or a consumer.
        TypedOperation::Hash(_)
        | TypedOperation::Set(_)
        | TypedOperation::SortedSet(_)
        | TypedOperation::Stream(_)
        | TypedOperation::Redis7Stream(_)
        | TypedOperation::Geo(_) => {
            let bytes = postcard::serialize_with_flavor(&typed.operation, LongStringBytes(0));
            bytes.expect("these types always encode")
        }
        _ => 0,
    }
}

/// Returns `true` if a program would spare the range more than [`COST_MAX`] of a request with this `cost` and
/// this many distinct `keys`. The range must still install each of those keys, so a program gains nothing for
/// a write that only sets or deletes them.
pub fn is_cheaper_as_program(cost: u64, keys: usize) -> bool {
    cost > COST_MAX + keys as u64 * (STEP + KEY)
}

/// Returns the memory in bytes that a program needs for the answer to an encoded query that may repeat members, such as
/// SRANDMEMBER with a negative count. Returns 0 for other requests, whose answers grow only with the rows that they read.
pub fn repetition_bytes(request: Step<'_>) -> usize {
    let Step::Read(query) = request else { return 0 };
    Query::decode(query.0).map_or(0, |query| repetition_bytes_of(&query))
}

/// Returns the result of [`repetition_bytes`] for a query that is not encoded.
pub fn repetition_bytes_of(query: &Query<'_>) -> usize {
    let Query::Typed(typed) = query else { return 0 };
    match typed.operation {
        TypedOperation::Hash(HashOperation::RandomFields { count, .. })
        | TypedOperation::Set(SetOperation::RandomMembers(count))
        | TypedOperation::SortedSet(SortedSetOperation::Sample(count, _))
        | TypedOperation::Draw(DrawOperation {
            count: Some(count), ..
        }) if count < 0 => {
            count.unsigned_abs().min(PROGRAM_BUDGET_PARTS as u64) as usize * REPEATED_MEMBER_BYTES
        }
        _ => 0,
    }
}

fn of_decoded(request: &DecodedStep<'_>, limit: u64) -> u64 {
    match request {
        DecodedStep::Write(command) => of_command_up_to(command, limit),
        DecodedStep::Read(query) => of_query(query),
    }
}

/// Returns the whole cost of a command.
pub fn of_command(command: &Command<'_>) -> u64 {
    of_command_up_to(command, u64::MAX)
}

/// Returns the cost of a command. The count stops soon after it has exceeded `limit`.
fn of_command_up_to(command: &Command<'_>, limit: u64) -> u64 {
    let own = match command {
        Command::Typed(typed) => of_typed(typed),
        Command::Install(install) => of_members(&install.changes),
        Command::String(StringCommand::AddFloat { .. }) => FLOAT,
        // The bounds and the applied increment are two more numbers to parse, and one more to print.
        Command::String(StringCommand::AddBounded { increment, .. })
            if matches!(increment.increment, Increment::Float(..)) =>
        {
            2 * FLOAT
        }
        _ => 0,
    };
    STEP + own + of_keys(command.info().keys, limit)
}

/// Returns the cost of a query.
pub fn of_query(query: &Query<'_>) -> u64 {
    let own = match query {
        Query::Typed(typed) => of_typed(typed),
        _ => 0,
    };
    STEP + own + of_keys(query.info().keys, COST_MAX)
}

fn of_keys(keys: Keys<'_, '_>, limit: u64) -> u64 {
    match keys {
        Keys::Named(keys) => keys.count() as u64 * KEY,
        Keys::Steps(watched, steps) => {
            let mut sum = watched.len() as u64 * KEY;
            for step in steps {
                sum += step.decode().map_or(STEP, |step| of_decoded(&step, limit));
                if sum > limit {
                    break;
                }
            }
            sum
        }
        Keys::Once(command) => {
            Command::decode_once(command).map_or(0, |command| of_command_up_to(&command, limit))
        }
        // A request for a span examines a limited number of keys.
        Keys::Within(_) | Keys::Exactly(_) | Keys::From(_) | Keys::All => 0,
    }
}

/// Returns the cost of writing the member rows of `changes`.
fn of_members(changes: &[Change<'_>]) -> u64 {
    let rows = changes.iter().map(|change| match &change.content {
        Content::Collection(collection) | Content::StagedValues { collection, .. } => {
            collection.members.len() as u64
        }
        Content::Deleted | Content::String(_) | Content::Staged { .. } => 0,
    });
    rows.sum::<u64>() * KEY
}

fn of_typed(typed: &Typed<'_>) -> u64 {
    let for_each_key = match typed.operation {
        TypedOperation::HyperLogLog(_) => HYPERLOGLOG,
        TypedOperation::Hash(HashOperation::IncrementFloat(..)) => COLLECTION + FLOAT,
        _ => COLLECTION,
    };
    let fields = postcard::serialize_with_flavor(&typed.operation, FieldCount(0));
    typed.keys.len() as u64 * for_each_key + fields.expect("these types always encode") * FIELD
}

/// An encoder that only counts strings and the bytes of numbers, so that it covers every operation.
struct FieldCount(u64);

impl Flavor for FieldCount {
    type Output = u64;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_extend(&mut self, _bytes: &[u8]) -> Result<(), Infallible> {
        self.try_push(0)
    }

    fn try_push(&mut self, _byte: u8) -> Result<(), Infallible> {
        self.0 += 1;
        Ok(())
    }

    fn finalize(self) -> Result<u64, Infallible> {
        Ok(self.0)
    }
}

/// An encoder that only sums the lengths of the strings that are too long to be stored in a part.
struct LongStringBytes(u64);

impl Flavor for LongStringBytes {
    type Output = u64;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        if bytes.len() > SHORT_BYTES_MAX {
            self.0 += bytes.len() as u64;
        }
        Ok(())
    }

    fn try_push(&mut self, _byte: u8) -> Result<(), Infallible> {
        Ok(())
    }

    fn finalize(self) -> Result<u64, Infallible> {
        Ok(self.0)
    }
}
