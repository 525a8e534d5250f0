//! Implements MGET, and EXISTS with several keys, by reading the keys of each range in batches
//! (`flotilla_kv::MultiGet`).
//!
//! # Consistency
//!
//! The reply should reflect a single point in time. If a range needed more than one batch, the gateway
//! therefore reads the versions of all its keys again, and rereads the keys that have changed. It repeats
//! this until a whole round finds no change. All keys then had the returned values at one time between that
//! round and the previous one.
//!
//! An absent key has no version, so it may have come and gone between two rounds. A round therefore reads all absent
//! keys in its first request, whose moment is the one that the reply shows. If they are too many for that, the
//! command is repeated as a transaction.
//!
//! Keys that share a tag always get this guarantee, or the command fails. Other keys that keep changing are
//! reread only once, so each has a value that it held at some time during the command.
//!
//! A command that needs several requests could see half of a transaction. Its requests are therefore *dated*:
//! each answer says how long ago a transaction across ranges may have changed its keys. If that happened while
//! the command was reading several ranges, the command is *repeated*, unless it exceeds the limits of a
//! transaction. A short one is repeated without locks (`quiet_read.rs`), and any other as a transaction. It is also
//! repeated if keys kept changing, because a transaction within one range leaves no date.
//!
//! A key that the command names several times is read once. All keys are read in a single request inside a
//! transaction, and with `resp.strict`.

use super::part::{Keys, Part};
use crate::limits::{GATHERED_BYTES_MAX, LOOK_NAMES_BYTES_MAX, PAYLOAD_BYTES_MAX, ROUNDS_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::limits::{
    GET_AT_ONCE_BYTES_MAX, KEYS_AT_ONCE_MAX, LOOK_BYTES_MAX, LOOKED_KEYS_MAX, TRANSACTION_RANGES_MAX,
};
use flotilla_kv::query::multi_get::{may_be_partial, take_age};
use flotilla_kv::record::Record;
use flotilla_kv::{MultiGet, Query, Slice, tag};
use flotilla_service::{Kind, Service, Target};
use multiraft::GroupId;
use std::collections::BTreeMap;
use std::time::Instant;

/// The state of one MGET or EXISTS command that reads its keys in batches.
pub(crate) struct MultiKeyRead {
    courses: Vec<RangeRead>,
    /// For each key argument, the index of its range in `courses`, and its index among the keys that are read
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
    /// The time before the command's first request.
    started: Instant,
    /// The version of the route table (`Service::layout`) before the keys were divided by range.
    layout: u64,
    /// The number of ranges whose keys have not all been read.
    unfinished: usize,
    /// Whether the requests for batches are dated.
    is_dated: bool,
    transactions: Transactions,
}

/// The effect that concurrent transactions have had on a `MultiKeyRead`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transactions {
    /// No transaction has changed a key during the command.
    Absent,
    /// A transaction may have changed a key during the command.
    Suspected,
    /// The keys are read again, as a transaction.
    Repeated,
}

/// The progress of reading the command's keys from one range.
struct RangeRead {
    /// The range's group, which is used to order the requests relative to the connection's other commands.
    group: GroupId,
    /// The keys to read, sorted and without duplicates.
    keys: Vec<KeyRead>,
    names: Vec<u8>,
    pass: Pass,
    /// The indexes in `keys` of the keys to read in the current pass over the range.
    todo: Vec<u32>,
    /// The number of entries of `todo` that have been read.
    done: usize,
    /// The number of requests for a batch of keys that the range has answered so far.
    looks: u32,
    /// The number of completed passes that reread the keys' versions to detect concurrent writes.
    rounds: u32,
    /// The indexes of the keys whose versions the current pass has found to be changed since their values
    /// were read.
    changed: Vec<u32>,
    /// Whether some keys kept changing and were not reread, so that the values may be from different times.
    is_blurred: bool,
    /// Whether the latest check needed several requests for the absent keys.
    has_unchecked_absence: bool,
}

/// One key to read, and its result.
struct KeyRead {
    /// The offset in `RangeRead::names` at which the key's name ends.
    end: usize,
    /// The number of times that the command names the key.
    uses: u32,
    found: Option<FoundValue>,
}

/// The version and the value of a key that exists.
#[derive(Default)]
struct FoundValue {
    version: u64,
    /// The key's string, or `None` if it holds a collection.
    value: Option<Bytes>,
}

/// The kind of pass that a `RangeRead` is making over its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// Reads all keys in a single request.
    Whole,
    /// Reads the keys in batches.
    Read,
    /// Reads only the versions, to check whether keys have changed since they were read.
    Check,
}

/// The error for a reply that would exceed `GATHERED_BYTES_MAX`.
pub(crate) const TOO_LONG: &str =
    "ERR the reply would be too long: the limit is 64 MiB; request fewer keys, or use SCAN";
const NEVER_STILL: &str = "TRYAGAIN keys with the same tag kept changing while they were read in several \
     steps: nothing was changed; try again, or request fewer keys (one step reads up to 2048 keys and 1 MiB \
     of values)";
const NO_ANSWER: &str =
    "ERR this node cannot decode the range's answer: check that all nodes run the same version";

impl MultiKeyRead {
    /// Returns the state for reading the keys in `arguments`. `groups` lists the indexes of the arguments
    /// that each group serves according to version `layout` of the route table.
    pub(crate) fn new(
        arguments: &Arguments<'_>,
        groups: BTreeMap<GroupId, Vec<usize>>,
        layout: u64,
        values: bool,
        value_bytes_max: usize,
    ) -> MultiKeyRead {
        let mut reading = MultiKeyRead {
            courses: Vec::new(),
            places: vec![(0, 0); arguments.len() - 1],
            values,
            value_bytes_max,
            reply_bytes: 0,
            kept_bytes: 0,
            state_bytes: arguments.len() * size_of::<(u32, u32)>(),
            started: Instant::now(),
            layout,
            unfinished: groups.len(),
            is_dated: false,
            transactions: Transactions::Absent,
        };
        for (group, mut places) in groups {
            places.sort_unstable_by_key(|at| arguments.get(*at));
            let mut course = RangeRead::new(group);
            for at in places {
                let place = course.add(arguments.get(at));
                reading.places[at - 1] = (reading.courses.len() as u32, place);
            }
            reading.state_bytes += course.names.len() + course.keys.len() * size_of::<KeyRead>();
            reading.courses.push(course);
        }
        reading
    }

    /// Returns, for each range, a key to route by and a query that reads all its keys at once.
    pub(crate) fn queries(&self) -> impl Iterator<Item = (&[u8], Bytes)> {
        let courses = self.courses.iter();
        courses.map(|course| (course.name(0), whole(course.names().collect(), self.values)))
    }

    /// Replaces each request that reads all keys of a range at once with a request for the first batch. A
    /// request that must be atomic is not replaced.
    pub(crate) fn cut(&mut self, parts: &mut [Part]) {
        if matches!(parts[0].target, Target::Keys(_)) {
            return;
        }
        self.is_dated = parts.len() > 1;
        for (at, part) in parts.iter_mut().enumerate() {
            self.courses[at].begin(Pass::Read);
            *part = self.next_read(at);
        }
    }

    /// Returns `true` if a range that has answered may be read again, because the command may be repeated.
    pub(crate) fn is_provisional(&self) -> bool {
        self.is_dated && self.courses.len() > 1
    }

    /// Returns `true` once the command is repeated as a transaction.
    pub(crate) fn is_repeated(&self) -> bool {
        self.transactions == Transactions::Repeated
    }

    /// Handles an answer from the range with index `course`. Returns the next request to that range, or
    /// `None` if all its keys have been read. The last range to finish continues with the repetition, if one
    /// is needed.
    pub(crate) fn take(
        &mut self,
        course: usize,
        mut answers: Vec<Option<Bytes>>,
        service: &dyn Service,
    ) -> Result<Option<Part>, &'static str> {
        if self.is_repeated() {
            return self.take_repeated(answers).map(|()| None);
        }
        if self.is_dated && self.courses[course].pass != Pass::Whole {
            let age = take_age(&mut answers).ok_or(NO_ANSWER)?;
            // After a merge, two requests may reach the same range, and a transaction within one range has no age.
            if may_be_partial(age, self.started.elapsed()) || service.layout() != self.layout {
                self.transactions = Transactions::Suspected;
            }
        }
        self.store(course, answers)?;
        let now = &mut self.courses[course];
        if now.done < now.todo.len() || now.next_pass()? {
            // The other ranges of a command have requests in flight, so their form must not change.
            self.is_dated |= self.courses.len() == 1;
            return Ok(Some(self.next_read(course)));
        }
        self.unfinished -= 1;
        Ok(self.repeat(course))
    }

    /// Returns the request that reads all keys as a transaction, if all ranges have answered and the command
    /// may have seen half of one. The request takes the place of those to the range with index `course`.
    fn repeat(&mut self, course: usize) -> Option<Part> {
        if self.unfinished > 0 || !self.is_dated {
            return None;
        }
        let is_torn = self.transactions == Transactions::Suspected && self.courses.len() > 1;
        if !is_torn
            && !self
                .courses
                .iter()
                .any(|course| course.is_blurred || course.has_unchecked_absence)
        {
            return None;
        }
        let keys: Vec<Slice<'_>> = self.courses.iter().flat_map(RangeRead::names).collect();
        let fits = keys.len() <= KEYS_AT_ONCE_MAX
            && self.courses.len() <= TRANSACTION_RANGES_MAX
            && self.kept_bytes <= GET_AT_ONCE_BYTES_MAX;
        // Only a read that needs one request for each range can be repeated in passes.
        let is_short =
            self.kept_bytes <= LOOK_BYTES_MAX && self.courses.iter().all(|course| course.looks == 1);
        let payload = fits.then(|| match is_short {
            true => MultiGet {
                keys,
                values: self.values,
            }
            .encode_dated(),
            false => whole(keys, self.values),
        });
        let payload = payload.filter(|payload| payload.len() <= PAYLOAD_BYTES_MAX)?;
        self.transactions = Transactions::Repeated;
        Some(Part {
            group: self.courses[course].group,
            target: Target::Keys(Bytes::copy_from_slice(self.courses[0].name(0))),
            kind: Kind::Read,
            estimate: None,
            payload,
            answer_bytes: if self.values { GET_AT_ONCE_BYTES_MAX } else { 0 },
            keys: Keys::Several,
        })
    }

    /// Replaces the values of all ranges with the answer to the repetition.
    fn take_repeated(&mut self, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        if answers.len() != self.courses.iter().map(|course| course.keys.len()).sum::<usize>() {
            return Err(NO_ANSWER);
        }
        let mut answers = answers.into_iter();
        for at in 0..self.courses.len() {
            self.courses[at].begin(Pass::Whole);
            let count = self.courses[at].keys.len();
            self.store(at, answers.by_ref().take(count).collect())?;
        }
        Ok(())
    }

    /// Records `answers` for the next keys of the current pass over the range with index `course`.
    fn store(&mut self, course: usize, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        let now = &mut self.courses[course];
        if answers.is_empty() || answers.len() > now.todo.len() - now.done {
            return Err(NO_ANSWER);
        }
        now.looks += 1;
        if now.pass == Pass::Check && now.done == 0 {
            let first_left = now.todo.get(answers.len());
            now.has_unchecked_absence = first_left.is_some_and(|key| now.keys[*key as usize].found.is_none());
        }
        for answer in answers {
            let at = now.todo[now.done];
            now.done += 1;
            let found = answer.map(|bytes| FoundValue::read(bytes, now.pass, self.values));
            let found = found.map(|found| found.ok_or(NO_ANSWER)).transpose()?;
            let key = &mut now.keys[at as usize];
            if now.pass == Pass::Check {
                let version = |found: &Option<FoundValue>| found.as_ref().map(|found| found.version);
                if version(&found) != version(&key.found) {
                    now.changed.push(at);
                }
                continue;
            }
            let length = |found: &Option<FoundValue>| {
                found
                    .iter()
                    .flat_map(|found| &found.value)
                    .map(Bytes::len)
                    .sum::<usize>()
            };
            let (old, new) = (length(&key.found), length(&found));
            self.kept_bytes = self.kept_bytes + new - old;
            self.reply_bytes = self.reply_bytes + new * key.uses as usize - old * key.uses as usize;
            key.found = found;
        }
        if self.reply_bytes > GATHERED_BYTES_MAX {
            return Err(TOO_LONG);
        }
        Ok(())
    }

    /// Returns the next request to the range with index `at` in `courses`.
    fn next_read(&self, at: usize) -> Part {
        let course = &self.courses[at];
        let left = &course.todo[course.done..];
        let first = course.name(left[0]);
        let values = self.values && course.pass != Pass::Check;
        let (mut bytes, mut keys) = (0, Vec::with_capacity(left.len().min(LOOKED_KEYS_MAX)));
        for name in left.iter().take(LOOKED_KEYS_MAX).map(|key| course.name(*key)) {
            if bytes > LOOK_NAMES_BYTES_MAX {
                break;
            }
            bytes += name.len();
            keys.push(Slice(name));
        }
        Part {
            group: course.group,
            target: Target::Key(Bytes::copy_from_slice(first)),
            kind: Kind::Read,
            estimate: None,
            answer_bytes: match (values, course.pass) {
                (false, _) => 0,
                (true, Pass::Whole) => GET_AT_ONCE_BYTES_MAX,
                (true, _) => (LOOK_BYTES_MAX + self.value_bytes_max).min(keys.len() * self.value_bytes_max),
            },
            payload: match course.pass {
                Pass::Whole => whole(course.names().collect(), self.values),
                _ if self.is_dated => MultiGet { keys, values }.encode_dated(),
                Pass::Read | Pass::Check => MultiGet { keys, values }.encode(),
            },
            keys: Keys::Several,
        }
    }

    /// Returns the size of the values read so far, in bytes.
    pub(crate) fn kept(&self) -> usize {
        self.kept_bytes
    }

    /// Frees the values read so far.
    pub(crate) fn forget(&mut self) {
        self.courses.iter_mut().for_each(|course| course.keys.clear());
        (self.kept_bytes, self.reply_bytes) = (0, 0);
    }

    /// Returns the number of the command's keys that were not found, and the number that were.
    pub(crate) fn misses_and_hits(&self) -> [usize; 2] {
        let hits = self
            .places
            .iter()
            .filter(|place| self.sought(**place).found.is_some())
            .count();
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
            let key = &mut self.courses[place.0 as usize].keys[place.1 as usize];
            match &key.found {
                Some(FoundValue {
                    value: Some(value), ..
                }) => reply.bulk(value),
                _ => reply.null(),
            }
            key.uses -= 1;
            if key.uses == 0 {
                key.found = None; // Free the value, because the reply holds a copy.
            }
        }
    }

    fn sought(&self, (course, key): (u32, u32)) -> &KeyRead {
        &self.courses[course as usize].keys[key as usize]
    }
}

/// Returns a query for all `keys` at once. It reads their values if `values` is set, and only their versions
/// otherwise.
fn whole(keys: Vec<Slice<'_>>, values: bool) -> Bytes {
    match values {
        true => Query::GetMany { keys }.encode(),
        false => Query::Versions { keys }.encode(),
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
            pass: Pass::Whole,
            todo: Vec::new(),
            done: 0,
            looks: 0,
            rounds: 0,
            changed: Vec::new(),
            is_blurred: false,
            has_unchecked_absence: false,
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
        self.todo.push(last);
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

    /// Starts a new pass over all keys.
    fn begin(&mut self, pass: Pass) {
        self.pass = pass;
        self.todo = (0..self.keys.len() as u32).collect();
        self.done = 0;
        if pass == Pass::Check {
            self.todo
                .sort_by_key(|key| self.keys[*key as usize].found.is_some());
        }
    }

    /// Starts the next pass over the keys, which either reads them or checks their versions. Returns `false`
    /// if no more passes are needed, and an error if the keys keep changing.
    fn next_pass(&mut self) -> Result<bool, &'static str> {
        match self.pass {
            Pass::Whole => return Ok(false),
            Pass::Read if self.looks == 1 => return Ok(false),
            Pass::Read => self.begin(Pass::Check),
            Pass::Check => {
                self.rounds += 1;
                let mut changed = std::mem::take(&mut self.changed);
                if self.rounds > 1 {
                    self.is_blurred = changed.iter().any(|key| !self.shares_tag(*key));
                    changed.retain(|key| self.shares_tag(*key));
                }
                if changed.is_empty() {
                    return Ok(false);
                }
                if self.rounds > ROUNDS_MAX {
                    return Err(NEVER_STILL);
                }
                self.begin(Pass::Read);
                self.todo = changed;
            }
        }
        Ok(true)
    }

    /// Returns `true` if another key of the command shares this key's tag. The keys are sorted, so only its
    /// neighbours need to be checked.
    fn shares_tag(&self, key: u32) -> bool {
        let beside = [key.checked_sub(1), Some(key + 1)].into_iter().flatten();
        let mut beside = beside.filter(|other| (*other as usize) < self.keys.len());
        beside.any(|other| tag::together(self.name(key), self.name(other)))
    }
}

impl FoundValue {
    /// Decodes the answer for one key. Returns `None` if `bytes` is not in the format that the pass expects.
    fn read(bytes: Bytes, pass: Pass, values: bool) -> Option<FoundValue> {
        match pass {
            Pass::Whole if values => Some(FoundValue {
                version: 0,
                value: Some(bytes),
            }),
            Pass::Read if values => {
                let record = Record::decode(bytes)?;
                let (version, value) = (record.version, (!record.is_collection).then_some(record.value));
                Some(FoundValue { version, value })
            }
            _ => {
                let version = u64::from_le_bytes(bytes[..].try_into().ok()?);
                Some(FoundValue { version, value: None })
            }
        }
    }
}
