//! The answers to commands and queries, and their encoding.
//!
//! The first byte of an encoded answer identifies its kind. A key's stored row is a valid answer as it is,
//! and the most frequent answers are static, so most answers need no allocation and no copy.

use crate::limits::SCAN_EXAMINED_MAX;
use crate::limits::{TRANSACTION_KEYS_MAX, TRANSACTION_RANGES_MAX};
use crate::record::{RECORD_FORMAT, Record};
use crate::tree::Tree;
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A decoded answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The stored row of a key, with its version, deadline and value.
    Record(Record),
    /// The command succeeded and has no result to return.
    Done,
    /// The key does not exist, or the command's condition did not hold.
    Nil,
    /// An integer result, such as a count, a length or a sum.
    Integer(i64),
    /// A single string value.
    Value(Bytes),
    /// One element for each requested key, in the order of the request. `None` means that the key does not
    /// exist.
    Values(Vec<Option<Bytes>>),
    /// One page of the results of a scan.
    Page(Page),
    /// The expiry time of a key.
    Expiry {
        /// The key's deadline in milliseconds since 1970, or `None` if the key never expires.
        deadline: Option<u64>,
        /// The leader's time when it evaluated the query, in milliseconds since 1970.
        timestamp: u64,
    },
    /// The key was not in the state that `CompareAndSet` expected.
    Mismatch {
        /// The key's current version, or `None` if the key does not exist.
        version: Option<u64>,
    },
    /// The command was rejected and changed nothing.
    Failed(Failure),
    /// The answers to the steps of a transaction, in order.
    Many(Vec<Answer>),
    /// The result of an operation of a data type.
    Tree(Tree),
}

/// One page of the results of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The matching keys in order, each with its value if the scan requested values.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// The key at which the next page starts, or `None` if the scan is complete. Every key that has not been
    /// examined yet is greater than or equal to it.
    pub next: Option<Bytes>,
}

/// The reason why the state machine rejected a command or a query.
///
/// A failure is deterministic. It is part of the answer, and does not mean that the node is faulty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(u8)]
pub enum Failure {
    /// The payload is not a command or a query in a format that this node knows.
    #[error("not a command this node understands")]
    Undecodable = 1,
    /// The stored value is not an integer.
    #[error("value is not an integer or out of range")]
    NotInteger = 2,
    /// The sum does not fit in a signed 64-bit integer.
    #[error("increment or decrement would overflow")]
    Overflow = 3,
    /// The stored value or the increment is not a floating-point number.
    #[error("value is not a valid float")]
    NotFloat = 4,
    /// The floating-point sum is infinite or NaN.
    #[error("increment would produce NaN or Infinity")]
    NotFinite = 5,
    /// The value would exceed the maximum length.
    #[error("string exceeds maximum allowed size (proto-max-bulk-len)")]
    TooLong = 6,
    /// The expiry time does not fit in 64 bits of milliseconds, or a `Command::Once` asks to keep its answer
    /// for longer than `limits::ANSWER_KEPT_MS_MAX`.
    #[error("invalid expire time")]
    InvalidLifetime = 7,
    /// This group does not serve the key, for example because the range was split.
    #[error("the key has moved to another range")]
    WrongRange = 8,
    /// The answer would exceed a size limit, such as `limits::GET_MANY_BYTES_MAX`.
    #[error("the answer would be too long: ask for fewer keys")]
    AnswerTooLong = 9,
    /// A `Command::Once` arrived after its retry period (`Mark::expires`) had ended, so the stored answer to
    /// an earlier attempt may have been deleted. A `Command::Windowed` fails in this way if its slot was reused or deleted.
    #[error("the command arrived after its retry period had expired")]
    Expired = 10,
    /// A `Command::Exec` would read and write more than `limits::EXEC_ROWS_BYTES_MAX` at once, or `Combine`
    /// would read more than `limits::COMBINE_BYTES_MAX`. The commands that release 0.1.0 knows never fail in
    /// this way.
    #[error("the request would read and write more than 64 MiB at once: nothing was changed")]
    TooMuch = 11,
    /// A transaction across ranges holds a lock on one of the keys. A client sees this only if the lock was
    /// still held when its request timed out.
    #[error("another transaction held a lock on a key until the timeout: nothing was changed, try again")]
    Locked = 12,
    /// A transaction across ranges has more than `limits::TRANSACTION_KEYS_MAX` keys.
    #[error(
        "a command or transaction whose keys do not share a tag may have at most {TRANSACTION_KEYS_MAX} keys: nothing was changed"
    )]
    TooManyKeys = 13,
    /// The keys of a transaction lie in more than `limits::TRANSACTION_RANGES_MAX` ranges.
    #[error("a transaction may have keys in at most {TRANSACTION_RANGES_MAX} ranges: nothing was changed")]
    TooManyRanges = 14,
    /// A restore has fenced one of the keys.
    #[error("the keys are being restored: nothing was changed, try again when the restore has ended")]
    Loading = 15,
    /// The key holds another data type than the command works on.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType = 16,
    /// The request would access too many members for one log entry, or collections in several ranges. It changed
    /// nothing, and the Redis gateway runs it again as a program.
    #[error(
        "the request involves a collection or a string above 8 MiB, which only Redis commands can use: nothing was changed"
    )]
    NeedsProgram = 17,
    /// A command of a program would access more than `limits::PROGRAM_BUDGET_PARTS` parts, or too many bytes.
    #[error("the command would access too many members at once: nothing was changed, use smaller steps")]
    TooManyMembers = 18,
    /// The keys of a `Command::Windowed` lie in several ranges. No copy of it takes effect, and its gateway sends it
    /// again in another way.
    #[error("the keys lie in several ranges: nothing was changed")]
    Divided = 19,
}

impl Failure {
    fn from_code(code: u8) -> Option<Failure> {
        use Failure::*;
        [
            Undecodable,
            NotInteger,
            Overflow,
            NotFloat,
            NotFinite,
            TooLong,
            InvalidLifetime,
            WrongRange,
            AnswerTooLong,
            Expired,
            TooMuch,
            Locked,
            TooManyKeys,
            TooManyRanges,
            Loading,
            WrongType,
            NeedsProgram,
            TooManyMembers,
            Divided,
        ]
        .into_iter()
        .find(|failure| *failure as u8 == code)
    }
}

const DONE: u8 = 0x02;
const NIL: u8 = 0x03;
const INTEGER: u8 = 0x04;
const VALUE: u8 = 0x05;
const VALUES: u8 = 0x06;
const PAGE: u8 = 0x07;
const EXPIRY: u8 = 0x08;
const MISMATCH: u8 = 0x09;
const FAILED: u8 = 0x0a;
const MANY: u8 = 0x0b;
const TREE: u8 = 0x0c;
/// The length prefix that marks an absent key or value.
const NONE: u32 = u32::MAX;

/// Encodes [`Answer::Done`].
pub(crate) fn done() -> Bytes {
    Bytes::from_static(&[DONE])
}

/// Encodes [`Answer::Nil`].
pub fn nil() -> Bytes {
    Bytes::from_static(&[NIL])
}

/// Encodes [`Answer::Integer`].
pub(crate) fn integer(number: i64) -> Bytes {
    match number {
        0 => Bytes::from_static(&[INTEGER, 0, 0, 0, 0, 0, 0, 0, 0]),
        1 => Bytes::from_static(&[INTEGER, 1, 0, 0, 0, 0, 0, 0, 0]),
        _ => {
            let mut bytes = [INTEGER; 9];
            bytes[1..].copy_from_slice(&number.to_le_bytes());
            Bytes::copy_from_slice(&bytes)
        }
    }
}

/// Encodes [`Answer::Failed`].
pub fn failed(failure: Failure) -> Bytes {
    Bytes::copy_from_slice(&[FAILED, failure as u8])
}

/// Returns `true` if the encoded answer is `Failed(WrongRange)`. The request then had no effect, and must be
/// routed again.
pub fn is_wrong_range(answer: &[u8]) -> bool {
    *answer == [FAILED, Failure::WrongRange as u8]
}

/// Returns `true` if the encoded answer is `Failed(Locked)`. The request then had no effect, and can be
/// repeated when the lock is released.
pub fn is_locked(answer: &[u8]) -> bool {
    *answer == [FAILED, Failure::Locked as u8]
}

/// Returns `true` if the encoded answer is `Failed(NeedsProgram)`.
pub fn needs_program(answer: &[u8]) -> bool {
    *answer == [FAILED, Failure::NeedsProgram as u8]
}

/// Returns the size of an encoded answer without its long values, for which only the memory of clients is a limit.
pub fn bytes_without_long_values(answer: &Bytes) -> usize {
    match Answer::decode(answer.clone()) {
        Some(Answer::Record(_) | Answer::Value(_)) => 0,
        Some(Answer::Tree(tree)) => answer.len() - tree.long_bytes(),
        _ => answer.len(),
    }
}

/// Encodes [`Answer::Tree`].
pub(crate) fn tree(tree: &Tree) -> Bytes {
    match tree {
        Tree::Done => Bytes::from_static(&[TREE, 0, 0]),
        Tree::Integer(0) => Bytes::from_static(&[TREE, 3, 0]),
        Tree::Integer(1) => Bytes::from_static(&[TREE, 3, 1]),
        Tree::Integer(_) => {
            // A buffer of the exact size saves two allocations.
            let mut bytes = [TREE; 12];
            let mut rest = &mut bytes[1..];
            tree.encode(&mut rest);
            let unused = rest.len();
            Bytes::copy_from_slice(&bytes[..bytes.len() - unused])
        }
        _ => {
            let mut bytes = vec![TREE];
            tree.encode(&mut bytes);
            bytes.into()
        }
    }
}

/// Returns `true` if the encoded answer is `Mismatch`.
pub(crate) fn is_mismatch(answer: &[u8]) -> bool {
    answer.first() == Some(&MISMATCH)
}

/// Returns `true` if the encoded answer is `Failed`, which means that the request had no effect.
pub fn is_failed(answer: &[u8]) -> bool {
    answer.first() == Some(&FAILED)
}

/// Returns the failure in an encoded answer, or `None` if the answer is not `Failed`.
pub fn failure_in(answer: &[u8]) -> Option<Failure> {
    match answer {
        [FAILED, code] => Failure::from_code(*code),
        _ => None,
    }
}

/// Splits an encoded `Many` into the encoded answers of its steps. Returns `None` if `bytes` is not a `Many`.
pub fn parts(mut bytes: Bytes) -> Option<Vec<Bytes>> {
    if bytes.try_get_u8().ok()? != MANY {
        return None;
    }
    let count = bytes.try_get_u32_le().ok()?;
    let mut parts = Vec::with_capacity((count as usize).min(bytes.len() / 4));
    for _ in 0..count {
        parts.push(get_block(&mut bytes)??);
    }
    Some(parts)
}

/// Encodes [`Answer::Value`].
pub(crate) fn value(value: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + value.len());
    bytes.put_u8(VALUE);
    bytes.put_slice(value);
    bytes.freeze()
}

/// Encodes [`Answer::Expiry`].
pub(crate) fn expiry(deadline: Option<u64>, timestamp: u64) -> Bytes {
    let mut bytes = BytesMut::with_capacity(17);
    bytes.put_u8(EXPIRY);
    bytes.put_u64_le(timestamp);
    if let Some(deadline) = deadline {
        bytes.put_u64_le(deadline);
    }
    bytes.freeze()
}

/// Encodes [`Answer::Mismatch`].
pub(crate) fn mismatch(version: Option<u64>) -> Bytes {
    let mut bytes = BytesMut::with_capacity(9);
    bytes.put_u8(MISMATCH);
    if let Some(version) = version {
        bytes.put_u64_le(version);
    }
    bytes.freeze()
}

/// Encodes [`Answer::Values`].
pub(crate) fn values(values: &[Option<Bytes>]) -> Bytes {
    let size: usize = values.iter().flatten().map(Bytes::len).sum();
    let mut bytes = BytesMut::with_capacity(5 + values.len() * 4 + size);
    bytes.put_u8(VALUES);
    bytes.put_u32_le(u32::try_from(values.len()).expect("as many as keys in a command"));
    for value in values {
        put_block(&mut bytes, value.as_deref());
    }
    bytes.freeze()
}

/// Encodes [`Answer::Many`] from answers that are already encoded.
pub fn many(answers: &[Bytes]) -> Bytes {
    let size: usize = answers.iter().map(|answer| 4 + answer.len()).sum();
    let mut bytes = BytesMut::with_capacity(5 + size);
    bytes.put_u8(MANY);
    bytes.put_u32_le(u32::try_from(answers.len()).expect("as many as steps in a command"));
    for answer in answers {
        put_block(&mut bytes, Some(answer));
    }
    bytes.freeze()
}

/// Encodes [`Answer::Page`].
pub(crate) fn page(page: &Page) -> Bytes {
    let mut rows = PageRows::default();
    for (key, value) in &page.rows {
        rows.push(key, value.as_deref());
    }
    rows.into_answer(page.next.as_deref())
}

/// The encoded rows of an [`Answer::Page`].
#[derive(Default)]
pub(crate) struct PageRows {
    bytes: BytesMut,
    count: u32,
}

impl PageRows {
    pub(crate) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        put_block(&mut self.bytes, Some(key));
        put_block(&mut self.bytes, value);
        self.count += 1;
    }

    /// Returns the encoded answer with these rows, and with this value of [`Page::next`].
    pub(crate) fn into_answer(self, next: Option<&[u8]>) -> Bytes {
        let mut bytes = BytesMut::with_capacity(9 + next.map_or(0, <[u8]>::len) + self.bytes.len());
        bytes.put_u8(PAGE);
        put_block(&mut bytes, next);
        bytes.put_u32_le(self.count);
        bytes.put_slice(&self.bytes);
        bytes.freeze()
    }
}

fn put_block(bytes: &mut BytesMut, block: Option<&[u8]>) {
    match block {
        None => bytes.put_u32_le(NONE),
        Some(block) => {
            bytes.put_u32_le(u32::try_from(block.len()).expect("limited by VALUE_BYTES_MAX"));
            bytes.put_slice(block);
        }
    }
}

fn get_block(bytes: &mut Bytes) -> Option<Option<Bytes>> {
    let length = bytes.try_get_u32_le().ok()?;
    if length == NONE {
        return Some(None);
    }
    let length = usize::try_from(length).ok()?;
    (bytes.len() >= length).then(|| Some(bytes.split_to(length)))
}

impl Answer {
    /// Decodes an answer. Returns `None` if `bytes` is malformed, or is the empty answer to an entry without
    /// a command.
    pub fn decode(mut bytes: Bytes) -> Option<Answer> {
        let kind = *bytes.first()?;
        if kind == RECORD_FORMAT {
            return Record::decode(bytes).map(Answer::Record);
        }
        bytes.advance(1);
        let answer = match kind {
            DONE => Answer::Done,
            NIL => Answer::Nil,
            INTEGER => Answer::Integer(bytes.try_get_i64_le().ok()?),
            VALUE => Answer::Value(bytes.split_off(0)),
            VALUES => Answer::Values(read_values(&mut bytes)?),
            PAGE => Answer::Page(read_page(&mut bytes)?),
            EXPIRY => {
                let timestamp = bytes.try_get_u64_le().ok()?;
                Answer::Expiry {
                    deadline: bytes.try_get_u64_le().ok(),
                    timestamp,
                }
            }
            MISMATCH => Answer::Mismatch {
                version: bytes.try_get_u64_le().ok(),
            },
            FAILED => Answer::Failed(Failure::from_code(bytes.try_get_u8().ok()?)?),
            MANY => Answer::Many(read_many(&mut bytes)?),
            TREE => Answer::Tree(Tree::decode(&mut bytes, 0)?),
            _ => return None,
        };
        bytes.is_empty().then_some(answer)
    }

    /// Encodes the answer.
    pub fn encode(&self) -> Bytes {
        match self {
            Answer::Record(record) => record.to_row(),
            Answer::Tree(root) => tree(root),
            Answer::Done => done(),
            Answer::Nil => nil(),
            Answer::Integer(number) => integer(*number),
            Answer::Value(bytes) => value(bytes),
            Answer::Values(all) => values(all),
            Answer::Page(one) => page(one),
            Answer::Expiry { deadline, timestamp } => expiry(*deadline, *timestamp),
            Answer::Mismatch { version } => mismatch(*version),
            Answer::Failed(failure) => failed(*failure),
            Answer::Many(answers) => many(&answers.iter().map(Answer::encode).collect::<Vec<_>>()),
        }
    }
}

fn read_values(bytes: &mut Bytes) -> Option<Vec<Option<Bytes>>> {
    let count = bytes.try_get_u32_le().ok()?;
    (0..count).map(|_| get_block(bytes)).collect()
}

/// Decodes the elements of a `Many`. A nested `Many` is rejected, because transactions cannot be nested.
fn read_many(bytes: &mut Bytes) -> Option<Vec<Answer>> {
    let count = bytes.try_get_u32_le().ok()?;
    let answers = (0..count).map(|_| {
        let answer = get_block(bytes)??;
        (answer.first() != Some(&MANY)).then(|| Answer::decode(answer))?
    });
    answers.collect()
}

fn read_page(bytes: &mut Bytes) -> Option<Page> {
    let next = get_block(bytes)?;
    let count = bytes.try_get_u32_le().ok()?;
    let mut rows = Vec::with_capacity(count.min(SCAN_EXAMINED_MAX).min(bytes.len() as u32 / 8) as usize);
    for _ in 0..count {
        rows.push((get_block(bytes)??, get_block(bytes)?));
    }
    Some(Page { rows, next })
}
