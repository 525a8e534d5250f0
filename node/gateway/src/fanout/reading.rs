//! Implements MGET, and EXISTS and TOUCH with several keys. The reply shows all keys at one moment.
//!
//! A *short* command first sends one `flotilla_kv::MultiGet` to each range. If there are several, the pipeline runs them in
//! two passes (`passes.rs`), which confirm that they show one moment.
//!
//! A command with more keys or larger values is *long*, and reads in batches so that it holds up no worker. It applies the
//! test of the passes itself, in three stages. It reads the versions of all keys, then their values, and then the versions
//! again. A stage begins when the previous one is complete in all ranges.
//!
//! If a key has changed meanwhile, the command reads all keys again in one transaction, which locks them. It fails if it
//! exceeds the limits of a transaction.
//!
//! If a string is too long for the answer of a range, a program reads all keys again.
//!
//! A key that the command names several times is read once. Inside a transaction or a script, all keys are read in one step.

use crate::limits::{GATHERED_BYTES_MAX, LOOK_NAMES_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::limits::{LOOK_BYTES_MAX, LOOKED_KEYS_MAX, TRANSACTION_KEYS_MAX, TRANSACTION_RANGES_MAX};
use flotilla_kv::point_read::is_in_pieces;
use flotilla_kv::record::Record;
use flotilla_kv::{MultiGet, Query, Slice};
use flotilla_router::service::{Estimate, Kind, Request, Service, Target};
use multiraft::GroupId;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The cost of reading one key, in the unit of `flotilla_kv::cost`.
const KEY_COST: u64 = 2_000;

/// The state of one MGET or EXISTS command.
pub(crate) struct MultiKeyRead {
    ranges: Vec<RangeRead>,
    /// For each key argument, the index of its range in `ranges`, and its index among the keys that are read
    /// from that range.
    places: Vec<(u32, u32)>,
    /// Whether the reply holds the values (MGET) instead of the number of existing keys (EXISTS).
    values: bool,
    /// The configured maximum length of a value, in bytes.
    value_bytes_max: usize,
    /// The size of the values read so far in bytes, counting a value once for each time that its key is
    /// named.
    reply_bytes: usize,
    /// The size of the values read so far in bytes, counting each value once.
    kept_bytes: usize,
    /// The memory for the names of the keys and for their results without the values, in bytes.
    pub(super) state_bytes: usize,
    stage: Stage,
    /// Whether a key of a long command had no version, so that it may have come and gone unnoticed.
    lacks_version: bool,
    /// Whether a range has returned only the head of a string.
    has_long_string: bool,
}

/// The requests that a `MultiKeyRead` has in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// One step of a transaction or a script reads all keys.
    Step,
    /// One request for each range tries to read all its keys.
    Short,
    /// A long command reads the versions for the first time.
    Before,
    /// A long command reads the values.
    Values,
    /// A long command reads the versions again.
    After,
    /// One transaction reads all keys.
    Locking,
    /// One program reads all keys.
    Program,
}

/// The progress of reading the command's keys from one range.
struct RangeRead {
    /// The group that served the keys when the command arrived.
    group: GroupId,
    /// The keys to read, sorted and without duplicates.
    keys: Vec<KeyRead>,
    names: Vec<u8>,
    /// The number of keys that the current stage has read.
    done: usize,
    /// The hashes of all versions in the stages `Before` and `After`.
    digests: [u64; 2],
}

/// One key to read, and its result.
struct KeyRead {
    /// The offset in `RangeRead::names` at which the key's name ends.
    end: usize,
    /// The number of times that the command names the key.
    uses: u32,
    found: Option<FoundValue>,
}

/// The value of a key that exists.
struct FoundValue {
    /// The key's string. It is `None` for a collection, and if the command needs no values.
    value: Option<Bytes>,
}

/// The error for a reply that would exceed `GATHERED_BYTES_MAX`.
pub(crate) const TOO_LONG: &str =
    "ERR the reply would be too long: the limit is 64 MiB; request fewer keys, or use SCAN";
/// The error for a command whose keys have changed while it read them, and that is too large to lock them.
pub(super) const DISTURBED: &str = "REFUSED TRYAGAIN the keys may have changed while they were read, and the command has too \
     many keys or ranges to lock them: nothing was changed; try again, or request fewer keys";
/// The error for a command whose program has exceeded a limit.
pub(super) const BEYOND_PROGRAM: &str =
    "ERR the values exceed 64 MiB, limits.client_bytes or the request timeout: read long strings with GET";
const NO_ANSWER: &str =
    "ERR this node cannot decode the range's answer: check that all nodes run the same version";

impl MultiKeyRead {
    /// Returns the state for reading the keys in `arguments`. `groups` lists the indexes of the arguments
    /// that each group serves.
    pub(crate) fn new(
        arguments: &Arguments<'_>,
        groups: BTreeMap<GroupId, Vec<usize>>,
        values: bool,
        value_bytes_max: usize,
    ) -> MultiKeyRead {
        let mut reading = MultiKeyRead {
            ranges: Vec::new(),
            places: vec![(0, 0); arguments.len() - 1],
            values,
            value_bytes_max,
            reply_bytes: 0,
            kept_bytes: 0,
            state_bytes: arguments.len() * size_of::<(u32, u32)>(),
            stage: Stage::Step,
            lacks_version: false,
            has_long_string: false,
        };
        for (group, mut places) in groups {
            places.sort_unstable_by_key(|at| arguments.get(*at));
            let mut range = RangeRead::new(group);
            for at in places {
                let place = range.add(arguments.get(at));
                reading.places[at - 1] = (reading.ranges.len() as u32, place);
            }
            reading.state_bytes += range.names.len() + range.keys.len() * size_of::<KeyRead>();
            reading.ranges.push(range);
        }
        reading
    }

    /// Returns a key to route by, and the query that reads all keys as one step. The keys must be listed under one group.
    pub(crate) fn step(&self) -> (&[u8], Bytes) {
        let range = &self.ranges[0];
        let keys = range.names().collect();
        let query = if self.values {
            Query::GetMany { keys }
        } else {
            Query::Versions { keys }
        };
        (range.name(0), query.encode())
    }

    /// Returns the first requests of a command outside a transaction.
    pub(crate) fn first_parts(&mut self, service: &dyn Service) -> Vec<Request> {
        let is_short = self.key_count() <= LOOKED_KEYS_MAX && self.name_bytes() <= LOOK_NAMES_BYTES_MAX;
        self.begin(if is_short { Stage::Short } else { Stage::Before }, service)
    }

    /// Returns `true` if the command has one request for each range, and the caller must ensure that they show one moment.
    pub(crate) fn is_short(&self) -> bool {
        self.stage == Stage::Short
    }

    /// Returns `true` once the command reads its keys in a transaction.
    pub(super) fn is_locking(&self) -> bool {
        self.stage == Stage::Locking
    }

    /// Returns the requests that replace those of a short command, because they have not shown one moment.
    pub(super) fn read_again(&mut self, service: &dyn Service) -> Vec<Request> {
        // The stages of a long command wait for locks and follow moved keys, so they may still succeed.
        let stage = if self.fits_transaction() {
            Stage::Locking
        } else {
            Stage::Before
        };
        self.begin(stage, service)
    }

    /// Returns the requests of the next stage, or none if the command is complete.
    pub(super) fn next_stage(&mut self, service: &dyn Service) -> Result<Vec<Request>, &'static str> {
        let is_read = |range: &RangeRead| range.done == range.keys.len();
        let is_unchanged = |range: &RangeRead| range.digests[0] == range.digests[1];
        let stage = match self.stage {
            Stage::Step | Stage::Program => return Ok(Vec::new()),
            _ if self.has_long_string => Stage::Program,
            Stage::Locking => return Ok(Vec::new()),
            Stage::Short if self.ranges.iter().all(is_read) => return Ok(Vec::new()),
            Stage::Short => Stage::Before,
            Stage::Before if !self.lacks_version => Stage::Values,
            Stage::Values => Stage::After,
            Stage::After if !self.lacks_version && self.ranges.iter().all(is_unchanged) => {
                return Ok(Vec::new());
            }
            Stage::Before | Stage::After if self.fits_transaction() => Stage::Locking,
            Stage::Before | Stage::After => return Err(DISTURBED),
        };
        Ok(self.begin(stage, service))
    }

    fn begin(&mut self, stage: Stage, service: &dyn Service) -> Vec<Request> {
        self.stage = stage;
        self.ranges.iter_mut().for_each(|range| range.done = 0);
        if stage == Stage::Locking {
            return vec![self.locking_part()];
        }
        if stage == Stage::Program {
            return vec![self.program_part()];
        }
        self.ranges
            .iter()
            .map(|range| self.next_part(range, service))
            .collect()
    }

    /// Returns `true` if one transaction can name and lock all keys.
    fn fits_transaction(&self) -> bool {
        let keys = self.key_count();
        // The encoded length of a name has up to three bytes.
        self.name_bytes() + 3 * keys < PAYLOAD_BYTES_MAX
            && keys <= TRANSACTION_KEYS_MAX
            && self.ranges.len() <= TRANSACTION_RANGES_MAX
    }

    /// Returns the number of distinct keys.
    fn key_count(&self) -> usize {
        self.ranges.iter().map(|range| range.keys.len()).sum()
    }

    /// Returns the total length of the distinct keys.
    fn name_bytes(&self) -> usize {
        self.ranges.iter().map(|range| range.names.len()).sum()
    }

    /// Handles an answer from the range with index `at`. Returns the stage's next request to that range, if any.
    pub(crate) fn take(
        &mut self,
        at: usize,
        answers: Vec<Option<Bytes>>,
        service: &dyn Service,
    ) -> Result<Option<Request>, &'static str> {
        if matches!(self.stage, Stage::Locking | Stage::Program) {
            return self.take_locked(answers).map(|()| None);
        }
        let range = &mut self.ranges[at];
        if answers.is_empty() || answers.len() > range.keys.len() - range.done {
            return Err(NO_ANSWER);
        }
        if matches!(self.stage, Stage::Before | Stage::After) {
            range.done += answers.len();
            self.lacks_version |= answers.iter().any(Option::is_none);
            let digest = &mut range.digests[usize::from(self.stage == Stage::After)];
            for version in answers.iter().flatten() {
                *digest = xxh3_64_with_seed(version, *digest);
            }
        } else {
            self.store(at, answers)?;
        }
        let range = &self.ranges[at];
        let has_more = range.done < range.keys.len() && !matches!(self.stage, Stage::Step | Stage::Short);
        Ok(has_more.then(|| self.next_part(range, service)))
    }

    /// Returns the request that reads all keys in one transaction.
    fn locking_part(&self) -> Request {
        let keys = self.ranges.iter().flat_map(RangeRead::names).collect();
        let values = self.values;
        let answer_bytes =
            GATHERED_BYTES_MAX.min(self.kept_bytes.max(self.key_count() * self.value_bytes_max));
        let first = &self.ranges[0];
        let target = Target::Keys(Bytes::copy_from_slice(first.name(0)));
        let part = Request::in_group(
            first.group,
            target,
            Kind::Read,
            MultiGet { keys, values }.encode(),
        );
        part.with_answer_bytes(if values { answer_bytes } else { 0 })
    }

    /// Returns the request that reads all keys in one program.
    fn program_part(&self) -> Request {
        let keys = self.ranges.iter().flat_map(RangeRead::names).collect();
        let first = &self.ranges[0];
        let target = Target::Keys(Bytes::copy_from_slice(first.name(0)));
        let mut part = Request::in_group(first.group, target, Kind::Read, Query::GetMany { keys }.encode());
        part.needs_program = true;
        part.with_answer_bytes(GATHERED_BYTES_MAX)
    }

    /// Replaces the values of all ranges with the answer of the transaction or the program.
    fn take_locked(&mut self, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        if answers.len() != self.key_count() {
            return Err(NO_ANSWER);
        }
        let mut answers = answers.into_iter();
        for at in 0..self.ranges.len() {
            let count = self.ranges[at].keys.len();
            self.store(at, answers.by_ref().take(count).collect())?;
        }
        Ok(())
    }

    /// Records `answers` for the next keys of the range with index `at`.
    fn store(&mut self, at: usize, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        let range = &mut self.ranges[at];
        let has_rows = self.values && !matches!(self.stage, Stage::Step | Stage::Program);
        for answer in answers {
            self.has_long_string |= has_rows && answer.as_deref().is_some_and(is_in_pieces);
            let found = answer.map(|bytes| FoundValue::read(bytes, self.stage, self.values));
            let found = found.map(|found| found.ok_or(NO_ANSWER)).transpose()?;
            let key = &mut range.keys[range.done];
            range.done += 1;
            let old = key.found.as_ref().map_or(0, FoundValue::bytes);
            let new = found.as_ref().map_or(0, FoundValue::bytes);
            self.kept_bytes = self.kept_bytes + new - old;
            self.reply_bytes = self.reply_bytes + new * key.uses as usize - old * key.uses as usize;
            key.found = found;
        }
        if self.reply_bytes > GATHERED_BYTES_MAX {
            return Err(TOO_LONG);
        }
        Ok(())
    }

    /// Returns the current stage's next request to `range`.
    fn next_part(&self, range: &RangeRead, service: &dyn Service) -> Request {
        let needs_versions = matches!(self.stage, Stage::Before | Stage::After);
        let mut bytes = 0;
        let fits = |name: &Slice<'_>| {
            let had_room = bytes <= LOOK_NAMES_BYTES_MAX;
            bytes += name.0.len();
            had_room
        };
        let left = (range.done as u32..range.keys.len() as u32).map(|key| Slice(range.name(key)));
        let keys: Vec<_> = left.take(LOOKED_KEYS_MAX).take_while(fits).collect();
        let first = Bytes::copy_from_slice(keys[0].0);
        let values = self.values && !needs_versions;
        let answer_bytes = (LOOK_BYTES_MAX + self.value_bytes_max).min(keys.len() * self.value_bytes_max);
        let cost = KEY_COST * keys.len() as u64;
        let payload = if needs_versions {
            MultiGet::encode_versions(keys, |level| service.allows(level))
        } else {
            MultiGet { keys, values }.encode()
        };
        let mut part = Request::in_group(range.group, Target::Key(first), Kind::Read, payload);
        part.estimate = Some(Estimate { growth: 0, cost });
        part.with_answer_bytes(if values { answer_bytes } else { 0 })
    }

    /// Returns the size of the values read so far, in bytes.
    pub(crate) fn kept(&self) -> usize {
        self.kept_bytes
    }

    /// Frees the values read so far.
    pub(crate) fn forget(&mut self) {
        self.ranges.iter_mut().for_each(|range| range.keys.clear());
        self.kept_bytes = 0;
        self.reply_bytes = 0;
    }

    /// Returns the number of the command's keys that were not found, and the number that were.
    pub(crate) fn misses_and_hits(&self) -> [usize; 2] {
        let keys = self.ranges.iter().flat_map(|range| &range.keys);
        let found = keys.filter(|key| key.found.is_some());
        let hits: usize = found.map(|key| key.uses as usize).sum();
        [self.places.len() - hits, hits]
    }

    pub(crate) fn write(mut self, reply: &mut Reply<'_>) {
        if !self.values {
            return reply.integer(self.misses_and_hits()[1] as i64);
        }
        reply
            .out
            .reserve(self.reply_bytes + self.places.len() * VALUE_FRAME_BYTES);
        reply.array(self.places.len());
        for place in std::mem::take(&mut self.places) {
            let key = &mut self.ranges[place.0 as usize].keys[place.1 as usize];
            match &key.found {
                Some(FoundValue { value: Some(value) }) => reply.bulk(value),
                _ => reply.null(),
            }
            key.uses -= 1;
            if key.uses == 0 {
                key.found = None; // Free the value, because the reply holds a copy.
            }
        }
    }
}

/// The approximate RESP overhead for each value in a reply, in bytes.
const VALUE_FRAME_BYTES: usize = 8;

impl RangeRead {
    fn new(group: GroupId) -> RangeRead {
        RangeRead {
            group,
            keys: Vec::new(),
            names: Vec::new(),
            done: 0,
            digests: [0; 2],
        }
    }

    /// Adds a key and returns its index. Keys must be added in sorted order, so that duplicates are detected.
    fn add(&mut self, name: &[u8]) -> u32 {
        let last = self.keys.len() as u32;
        if last > 0 && self.name(last - 1) == name {
            self.keys[last as usize - 1].uses += 1;
            return last - 1;
        }
        self.names.extend_from_slice(name);
        self.keys.push(KeyRead {
            end: self.names.len(),
            uses: 1,
            found: None,
        });
        last
    }

    fn name(&self, key: u32) -> &[u8] {
        let start = key
            .checked_sub(1)
            .map_or(0, |before| self.keys[before as usize].end);
        &self.names[start..self.keys[key as usize].end]
    }

    fn names(&self) -> impl Iterator<Item = Slice<'_>> {
        (0..self.keys.len() as u32).map(|key| Slice(self.name(key)))
    }
}

impl FoundValue {
    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Decodes the answer for one key. Returns `None` if `bytes` is not in the format that the stage expects.
    fn read(bytes: Bytes, stage: Stage, values: bool) -> Option<FoundValue> {
        let value = if !values {
            None
        } else if matches!(stage, Stage::Step | Stage::Program) {
            Some(bytes)
        } else {
            let record = Record::decode(bytes)?;
            (!record.is_collection).then_some(record.value)
        };
        Some(FoundValue { value })
    }
}
