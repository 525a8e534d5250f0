//! An open stream: its families of parts, the fields of its head, and the encoding of its values.

use super::id::Id;
use crate::answer::Failure;
use crate::collection::{Collection, Context, Stop};
use crate::encoding::{Slice, Trailer};
use crate::keyspace::head::Kind;
use crate::legacy::Dialect;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(super) const ENTRIES: u8 = 0;
pub(super) const GROUPS: u8 = 1;
pub(super) const CONSUMERS: u8 = 2;
pub(super) const PENDING: u8 = 3;
pub(super) const OWNED: u8 = 4;
pub(super) const WAITING: u8 = 5;
pub(super) const PRODUCERS: u8 = 6;
pub(super) const IDENTITIES: u8 = 7;
pub(super) const HISTORY: u8 = 8;

/// Arguments, or the error that parsing them has caused. Redis reports some of these errors only after it has
/// checked the key, so the operation must carry them.
pub type ParsedArguments<'a, T> = Result<T, Slice<'a>>;

/// Returns the arguments in `parsed`, or stops the operation with their error.
pub(super) fn accept<'p, T>(parsed: &'p ParsedArguments<'_, T>) -> Result<&'p T, Stop> {
    parsed
        .as_ref()
        .map_err(|error| Stop::Error(Bytes::copy_from_slice(error.0)))
}

/// The stream's own fields of the head.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    /// The ID of the oldest entry, or `Id::MIN` if there is none.
    pub(super) first: Id,
    /// The ID after which new entries are added. Its entry may have been deleted.
    pub(super) last: Id,
    /// The greatest ID that XDEL has deleted.
    pub(super) max_deleted: Id,
    /// The number of entries that were ever added.
    pub(super) added: u64,
    /// The number of groups.
    pub(super) groups: u64,
    /// The number that the newest group or consumer has received.
    last_number: u64,
    /// The state of idempotent appends, which follows the other fields in the stored form once they are used.
    #[serde(skip)]
    pub(super) idempotence: Option<Idempotence>,
}

/// The settings and the counters of a stream's idempotent appends (`idempotence.rs`).
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Idempotence {
    /// The time for which a message is remembered, in seconds.
    pub(super) seconds: u64,
    /// The number of messages that are remembered for each producer.
    pub(super) messages_max: u64,
    /// The number of messages that were ever remembered, which is also the ordinal of the last one.
    pub(super) added: u64,
    /// The ordinal up to which messages are forgotten, because the settings have changed since.
    pub(super) cleared: u64,
    /// The number of stored producers that have a later message than `cleared`.
    pub(super) producers: u64,
    /// The number of stored messages after `cleared`.
    pub(super) messages: u64,
    /// The number of repetitions that were recognized.
    pub(super) duplicates: u64,
    /// The producer that the sweep has visited last.
    pub(super) swept: u128,
}

/// The handle of one stream. It is empty if the key does not exist.
pub(super) struct Stream<'c> {
    pub(super) context: &'c Context<'c>,
    pub(super) dialect: Dialect,
    pub(super) key: &'c [u8],
    pub(super) parts: Collection<'c>,
    pub(super) meta: Meta,
    stored_meta: Meta,
}

impl<'c> Stream<'c> {
    pub(super) fn open(
        context: &'c Context<'c>,
        key: &'c [u8],
        dialect: Dialect,
    ) -> Result<Stream<'c>, Stop> {
        let mut stream = Stream::of(context, key, context.open(key, Kind::Stream)?);
        stream.dialect = dialect;
        Ok(stream)
    }

    /// Returns the handle for the open collection `parts`, with the rules of Redis 7.0. Restored streams keep those
    /// rules, because the effect of their entries must not change.
    pub(super) fn of(context: &'c Context<'c>, key: &'c [u8], parts: Collection<'c>) -> Stream<'c> {
        let (meta, idempotence) = decode_extended(parts.meta());
        let meta = Meta { idempotence, ..meta };
        Stream {
            context,
            dialect: Dialect::Redis7,
            key,
            parts,
            meta,
            stored_meta: meta,
        }
    }

    /// Returns the collection with all changes of the stream.
    pub(super) fn into_parts(mut self) -> Collection<'c> {
        if self.meta != self.stored_meta {
            self.parts
                .set_meta(encode(&(self.meta, Trailer(self.meta.idempotence))));
        }
        self.parts
    }

    /// Saves the changes of the stream, if it has any.
    pub(super) fn save(self) {
        self.context.save(self.into_parts());
    }

    /// Returns a number that no other group or consumer of this stream has had.
    pub(super) fn new_number(&mut self) -> u64 {
        self.meta.last_number = self.meta.last_number.wrapping_add(1);
        self.meta.last_number
    }

    /// Removes parts that a scan has just returned.
    pub(super) fn remove_all(&mut self, found: Vec<(Bytes, Bytes)>) {
        found
            .into_iter()
            .for_each(|(part, value)| self.parts.remove_seen(&part, &value));
    }
}

/// The result of an access to a stream's parts.
pub(super) type AccessResult<T> = Result<T, Failure>;

pub(super) fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_vec(value).expect("a vector has room for any value")
}

/// Decodes a stored value. Returns the default if it is empty or malformed, because an operation must not panic.
pub(super) fn decode<'b, T: Deserialize<'b> + Default>(bytes: &'b [u8]) -> T {
    postcard::from_bytes(bytes).unwrap_or_default()
}

/// Decodes a stored value as [`decode`] does, and the extension that follows it if there is one. Only operations of
/// `ATOMIC_LEVEL` add an extension, so the values of other streams keep their form.
pub(super) fn decode_extended<'b, T, E>(bytes: &'b [u8]) -> (T, Option<E>)
where
    T: Deserialize<'b> + Default,
    E: Deserialize<'b>,
{
    let (value, rest) = postcard::take_from_bytes(bytes).unwrap_or_default();
    (value, postcard::from_bytes(rest).ok())
}

/// Converts a count from a request into the count of a scan.
pub(super) fn at_most(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
