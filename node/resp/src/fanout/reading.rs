//! Implements MGET, and EXISTS and TOUCH with several keys, by reading the keys of each range in batches
//! (`flotilla_kv::MultiGet`).
//!
//! # Consistency
//!
//! The reply shows each range at one moment, and no half of a transaction. The command first reads without locks.
//! If a write may have disturbed it, all its keys are read again with one atomic request, the *repetition*.
//! Two tests detect such a write:
//!
//! * If a range needed several batches, the versions of its keys are read once more. If none has changed, all keys
//!   had their values at the first request of that check. An absent key has no version, and may have come and
//!   gone, so it passes the check only in that first request.
//! * Requests to several ranges are *dated*: each answer says how long ago a transaction across ranges may have
//!   changed its keys. That must have been before the command began.
//!
//! The repetition is one transaction, whatever the size of the values. Only a short read, which each range
//! answers with one response, first tries to do without locks (`quiet_read.rs`).
//!
//! A command that exceeds the limits of a transaction keeps its batches, so each value is one that its key held
//! at some time during the command. Keys that share a tag must still belong together, so such a command fails
//! if one of them may have changed.
//!
//! A key that the command names several times is read once. All keys are read in a single request inside a
//! transaction, and with `resp.strict`.

use super::part::{Keys, Part};
use crate::limits::{GATHERED_BYTES_MAX, LOOK_NAMES_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::limits::{
    GET_AT_ONCE_BYTES_MAX, LOOK_BYTES_MAX, LOOKED_KEYS_MAX, TRANSACTION_KEYS_MAX, TRANSACTION_RANGES_MAX,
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
    consistency: Consistency,
}

/// The knowledge about whether the values of a `MultiKeyRead` belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consistency {
    /// No concurrent write has been detected so far.
    Undisturbed,
    /// A write may have changed a key between two requests, so the command needs a repetition.
    Disturbed,
    /// All keys are being read again.
    Repeated,
    /// The command has too many keys or ranges for a repetition.
    Unrepeatable,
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
    /// Reads all keys with the request of `queries`, because the command must be atomic.
    Whole,
    /// Reads the keys with `MultiGet`.
    Read,
    /// Reads only the versions, to check whether keys have changed since they were read.
    Check,
}

/// The error for a reply that would exceed `GATHERED_BYTES_MAX`.
pub(crate) const TOO_LONG: &str =
    "ERR the reply would be too long: the limit is 64 MiB; request fewer keys, or use SCAN";
/// The error for a command that cannot be repeated, and may have seen half of a write to one tag.
pub(super) const TAG_CHANGED: &str = "REFUSED TRYAGAIN keys with the same tag kept changing while they were \
     read in several steps: nothing was changed; try again, or request fewer keys";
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
            consistency: Consistency::Undisturbed,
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
        if !self.fits_transaction() {
            self.consistency = Consistency::Unrepeatable;
        }
        for (at, part) in parts.iter_mut().enumerate() {
            self.courses[at].begin(Pass::Read);
            *part = self.next_read(at);
        }
    }

    /// Returns `true` if a range that has answered may be read again, because the command may be repeated.
    pub(crate) fn is_provisional(&self) -> bool {
        self.is_dated
    }

    /// Returns `true` once the repetition has begun.
    pub(crate) fn is_repeated(&self) -> bool {
        self.consistency == Consistency::Repeated
    }

    /// Returns `true` if keys that share a tag may have been read by different requests.
    pub(super) fn may_divide_tag(&self) -> bool {
        self.courses.iter().any(RangeRead::may_divide_tag)
    }

    /// Returns `true` if one transaction can name and lock all keys.
    fn fits_transaction(&self) -> bool {
        let keys = self.key_count();
        let name_bytes: usize = self.courses.iter().map(|course| course.names.len()).sum();
        // The encoded length of a name has up to three bytes.
        name_bytes + 3 * keys < PAYLOAD_BYTES_MAX
            && keys <= TRANSACTION_KEYS_MAX
            && self.courses.len() <= TRANSACTION_RANGES_MAX
    }

    /// Returns the number of distinct keys.
    fn key_count(&self) -> usize {
        self.courses.iter().map(|course| course.keys.len()).sum()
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
        let mut is_disturbed = false;
        if self.is_dated {
            let age = take_age(&mut answers).ok_or(NO_ANSWER)?;
            // After a merge, two requests may reach the same range, and a transaction within one range has no age.
            is_disturbed = may_be_partial(age, self.started.elapsed()) || service.layout() != self.layout;
        }
        let now = &mut self.courses[course];
        if answers.is_empty() || answers.len() > now.todo.len() - now.done {
            return Err(NO_ANSWER);
        }
        now.looks += 1;
        if now.pass == Pass::Check {
            if self.consistency == Consistency::Unrepeatable && now.has_changed_tag(&answers) {
                return Err(TAG_CHANGED);
            }
            is_disturbed |= !now.confirms(&answers);
            now.done += answers.len();
        } else {
            self.store(course, answers)?;
        }
        if is_disturbed && self.consistency == Consistency::Undisturbed {
            self.consistency = Consistency::Disturbed;
        }
        Ok(self.next_request(course))
    }

    /// Returns the request that follows an answer from the range with index `course`, if any.
    fn next_request(&mut self, course: usize) -> Option<Part> {
        let now = &mut self.courses[course];
        let is_read = now.pass == Pass::Read && now.done == now.todo.len();
        let needs_check = match self.consistency {
            Consistency::Undisturbed => now.looks > 1,
            Consistency::Unrepeatable => now.pass == Pass::Check || (is_read && now.may_divide_tag()),
            Consistency::Disturbed | Consistency::Repeated => false,
        };
        if needs_check && is_read {
            now.begin(Pass::Check);
        }
        // A disturbed command still reads all values, because it keeps them if it exceeds a limit.
        if now.done < now.todo.len() && (needs_check || now.pass != Pass::Check) {
            return Some(self.next_read(course));
        }
        self.unfinished -= 1;
        if self.unfinished > 0 || self.consistency != Consistency::Disturbed {
            return None;
        }
        Some(self.repeat(course))
    }

    /// Returns the request that reads all keys again. It takes the place of the requests to the range with
    /// index `course`.
    fn repeat(&mut self, course: usize) -> Part {
        let keys = self.courses.iter().flat_map(RangeRead::names).collect();
        let values = self.values;
        let read = MultiGet { keys, values };
        let is_long = self.kept_bytes > LOOK_BYTES_MAX || self.courses.iter().any(|course| course.looks > 1);
        let (payload, answer_bytes) = if is_long {
            (read.encode(), GATHERED_BYTES_MAX)
        } else {
            (read.encode_dated(), GET_AT_ONCE_BYTES_MAX)
        };
        self.consistency = Consistency::Repeated;
        Part {
            group: self.courses[course].group,
            target: Target::Keys(Bytes::copy_from_slice(self.courses[0].name(0))),
            kind: Kind::Read,
            estimate: None,
            payload,
            answer_bytes: if values { answer_bytes } else { 0 },
            keys: Keys::Several,
        }
    }

    /// Replaces the values of all ranges with the answer to the repetition.
    fn take_repeated(&mut self, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        if answers.len() != self.key_count() {
            return Err(NO_ANSWER);
        }
        let mut answers = answers.into_iter();
        for at in 0..self.courses.len() {
            self.courses[at].begin(Pass::Read);
            let count = self.courses[at].keys.len();
            self.store(at, answers.by_ref().take(count).collect())?;
        }
        Ok(())
    }

    /// Records `answers` for the next keys of the current pass over the range with index `course`.
    fn store(&mut self, course: usize, answers: Vec<Option<Bytes>>) -> Result<(), &'static str> {
        let now = &mut self.courses[course];
        for answer in answers {
            let at = now.todo[now.done];
            now.done += 1;
            let found = answer.map(|bytes| FoundValue::read(bytes, now.pass, self.values));
            let found = found.map(|found| found.ok_or(NO_ANSWER)).transpose()?;
            let key = &mut now.keys[at as usize];
            let length = |found: &Option<FoundValue>| {
                found
                    .iter()
                    .flat_map(|found| &found.value)
                    .map(Bytes::len)
                    .sum::<usize>()
            };
            let old = length(&key.found);
            let new = length(&found);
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
        let mut bytes = 0;
        let mut keys = Vec::with_capacity(left.len().min(LOOKED_KEYS_MAX));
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
            answer_bytes: if values {
                (LOOK_BYTES_MAX + self.value_bytes_max).min(keys.len() * self.value_bytes_max)
            } else {
                0
            },
            payload: if self.is_dated {
                MultiGet { keys, values }.encode_dated()
            } else {
                MultiGet { keys, values }.encode()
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
        self.kept_bytes = 0;
        self.reply_bytes = 0;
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
    if values {
        Query::GetMany { keys }.encode()
    } else {
        Query::Versions { keys }.encode()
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

    /// Starts a new pass over all keys. A check begins with the absent ones.
    fn begin(&mut self, pass: Pass) {
        self.pass = pass;
        self.todo = (0..self.keys.len() as u32).collect();
        self.done = 0;
        if pass == Pass::Check {
            self.todo
                .sort_by_key(|key| self.keys[*key as usize].found.is_some());
        }
    }

    /// Returns `true` if the range has needed several requests, and two of its keys share a tag.
    fn may_divide_tag(&self) -> bool {
        self.looks > 1 && (0..self.keys.len() as u32).any(|key| self.shares_tag(key))
    }

    /// Returns `true` if another key of the command shares this key's tag. The keys are sorted, so only its
    /// neighbours need to be checked.
    fn shares_tag(&self, key: u32) -> bool {
        let beside = [key.checked_sub(1), Some(key + 1)].into_iter().flatten();
        let mut beside = beside.filter(|other| (*other as usize) < self.keys.len());
        beside.any(|other| tag::together(self.name(key), self.name(other)))
    }

    /// Returns `true` if `versions`, which answer the next keys of the check, show a change of a key that shares its tag.
    fn has_changed_tag(&self, versions: &[Option<Bytes>]) -> bool {
        self.todo[self.done..].iter().zip(versions).any(|(key, version)| {
            let found = self.keys[*key as usize].found.as_ref();
            let known = found.map(|found| found.version.to_le_bytes());
            version.as_deref() != known.as_ref().map(|known| &known[..]) && self.shares_tag(*key)
        })
    }

    /// Returns `true` if `versions`, which answer the next keys of the check, prove that those keys had their
    /// values at the check's first request.
    fn confirms(&self, versions: &[Option<Bytes>]) -> bool {
        let is_first_request = self.done == 0;
        let mut checked = self.todo[self.done..].iter().zip(versions);
        checked.all(
            |(key, version)| match (&self.keys[*key as usize].found, version) {
                (Some(found), Some(version)) => version[..] == found.version.to_le_bytes(),
                (None, None) => is_first_request,
                _ => false,
            },
        )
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
                let version = record.version;
                let value = (!record.is_collection).then_some(record.value);
                Some(FoundValue { version, value })
            }
            _ => {
                let version = u64::from_le_bytes(bytes[..].try_into().ok()?);
                Some(FoundValue { version, value: None })
            }
        }
    }
}
