//! MGET and EXISTS: a range looks at some of their keys at a time (`kv::MultiGet`), and the reply is still of one moment.
//!
//! **One moment.** When one look was not enough, all keys of the range are looked at again, without their values. What was
//! changed meanwhile is read again, until a whole round finds nothing new: between that round and the one before, everything was
//! as it is replied. Keys that share a tag are replied to only so. For other keys, if they change all the time, each is as it was
//! at some moment during the command: a split might have put them into several ranges at any time.
//!
//! A key that is named several times is read once. In a transaction, and where the range's leader does not know `MultiGet`, all keys
//! are read at once.

use super::part::{Keys, Part};
use crate::limits::{GATHERED_BYTES_MAX, LOOK_NAMES_BYTES_MAX, ROUNDS_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::limits::{GET_AT_ONCE_BYTES_MAX, LOOK_BYTES_MAX, LOOKED_KEYS_MAX};
use flotilla_kv::record::Record;
use flotilla_kv::{MultiGet, Query, Slice, tag};
use flotilla_service::{Kind, Target};
use multiraft::GroupId;
use std::collections::BTreeMap;

/// See the module.
pub(crate) struct Reading {
    courses: Vec<Course>,
    /// Of each key of the command: its course, and its place there.
    places: Vec<(u32, u32)>,
    /// Reply with the values, not with how many there are.
    values: bool,
    /// The longest value.
    value_bytes_max: usize,
    /// Of the values in the reply so far.
    reply_bytes: usize,
    /// Of the same, each counted once.
    kept_bytes: usize,
}

/// The keys of one range.
struct Course {
    /// By which the command keeps its place among the connection's others.
    group: GroupId,
    /// In their order, none twice.
    keys: Vec<Sought>,
    names: Vec<u8>,
    pass: Pass,
    /// Which keys this pass is about.
    todo: Vec<u32>,
    /// How many of them it has looked at.
    done: usize,
    /// Looks so far.
    looks: u32,
    /// Times that something had changed.
    rounds: u32,
    /// What a pass has found changed.
    changed: Vec<u32>,
}

/// One key.
struct Sought {
    /// Where its name ends.
    end: usize,
    /// How often the command names it.
    uses: u32,
    found: Option<Found>,
}

/// What there is of a key.
#[derive(Default)]
struct Found {
    version: u64,
    value: Bytes,
}

/// What a course is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// Asks for everything at once.
    Whole,
    /// Reads.
    Read,
    /// Looks whether what was read is still so.
    Check,
}

/// Why there is no reply.
pub(crate) const TOO_LONG: &str =
    "ERR the reply would be too long: more than 64 MiB; ask for fewer keys, or use SCAN";
const NEVER_STILL: &str = "TRYAGAIN keys of one tag were written again and again while they were read in several steps: nothing was \
    changed, try again, or ask for fewer of them (one step reads 1 MiB of values, of 2048 keys at most)";
const NO_ANSWER: &str = "ERR the answer is not in a format this node understands";

impl Reading {
    /// All keys of a command, by the group that serves them.
    pub(crate) fn new(
        arguments: &Arguments<'_>,
        groups: BTreeMap<GroupId, Vec<usize>>,
        values: bool,
        value_bytes_max: usize,
    ) -> Reading {
        let mut reading = Reading {
            courses: Vec::new(),
            places: vec![(0, 0); arguments.len() - 1],
            values,
            value_bytes_max,
            reply_bytes: 0,
            kept_bytes: 0,
        };
        for (group, mut places) in groups {
            places.sort_unstable_by_key(|at| arguments.get(*at));
            let mut course = Course::new(group);
            for at in places {
                let place = course.add(arguments.get(at));
                reading.places[at - 1] = (reading.courses.len() as u32, place);
            }
            reading.courses.push(course);
        }
        reading
    }

    /// What to ask each range for first, which is everything at once, with a key that it serves.
    pub(crate) fn queries(&self) -> impl Iterator<Item = (&[u8], Bytes)> {
        let courses = self.courses.iter();
        courses.map(|course| (course.name(0), course.whole(self.values)))
    }

    /// Asks for some of the keys at a time instead.
    pub(crate) fn cut(&mut self, parts: &mut [Part]) {
        for (at, part) in parts.iter_mut().enumerate() {
            self.courses[at].begin(Pass::Read);
            *part = self.look(at);
        }
    }

    /// The range's leader does not know what a `MultiGet` is: all keys at once. None: it was asked for that.
    pub(crate) fn ask_for_all(&mut self, course: usize) -> Option<Part> {
        if self.courses[course].pass == Pass::Whole {
            return None;
        }
        self.courses[course].begin(Pass::Whole);
        Some(self.look(course))
    }

    /// Takes an answer of a range. What to ask it next; None: that was all.
    pub(crate) fn take(
        &mut self,
        course: usize,
        answers: Vec<Option<Bytes>>,
    ) -> Result<Option<Part>, &'static str> {
        let now = &mut self.courses[course];
        if answers.is_empty() || answers.len() > now.todo.len() - now.done {
            return Err(NO_ANSWER);
        }
        now.looks += 1;
        for answer in answers {
            let at = now.todo[now.done];
            now.done += 1;
            let found = answer.map(|bytes| Found::read(bytes, now.pass, self.values));
            let found = found.map(|found| found.ok_or(NO_ANSWER)).transpose()?;
            let key = &mut now.keys[at as usize];
            if now.pass == Pass::Check {
                let version = |found: &Option<Found>| found.as_ref().map(|found| found.version);
                if version(&found) != version(&key.found) {
                    now.changed.push(at);
                }
                continue;
            }
            let length = |found: &Option<Found>| found.as_ref().map_or(0, |found| found.value.len());
            let (old, new) = (length(&key.found), length(&found));
            self.kept_bytes = self.kept_bytes + new - old;
            self.reply_bytes = self.reply_bytes + new * key.uses as usize - old * key.uses as usize;
            key.found = found;
        }
        if self.reply_bytes > GATHERED_BYTES_MAX {
            return Err(TOO_LONG);
        }
        let goes_on = now.done < now.todo.len() || now.next_pass()?;
        Ok(goes_on.then(|| self.look(course)))
    }

    /// The next step of a course.
    fn look(&self, at: usize) -> Part {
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
            answer_bytes: match (values, course.pass) {
                (false, _) => 0,
                (true, Pass::Whole) => GET_AT_ONCE_BYTES_MAX,
                (true, _) => (LOOK_BYTES_MAX + self.value_bytes_max).min(keys.len() * self.value_bytes_max),
            },
            payload: match course.pass {
                Pass::Whole => course.whole(self.values),
                Pass::Read | Pass::Check => MultiGet { keys, values }.encode(),
            },
            keys: Keys::Several,
        }
    }

    /// Bytes of what was read so far.
    pub(crate) fn kept(&self) -> usize {
        self.kept_bytes
    }

    /// Lets go of what was read.
    pub(crate) fn forget(&mut self) {
        self.courses.iter_mut().for_each(|course| course.keys.clear());
        (self.kept_bytes, self.reply_bytes) = (0, 0);
    }

    pub(crate) fn write(mut self, reply: &mut Reply<'_>) {
        if !self.values {
            let keys = self
                .places
                .iter()
                .map(|place| self.sought(*place).found.is_some());
            return reply.integer(keys.map(i64::from).sum());
        }
        reply
            .out
            .reserve(self.reply_bytes + self.places.len() * VALUE_FRAME_BYTES);
        reply.array(self.places.len());
        for place in std::mem::take(&mut self.places) {
            let key = &mut self.courses[place.0 as usize].keys[place.1 as usize];
            match &key.found {
                Some(found) => reply.bulk(&found.value),
                None => reply.null(),
            }
            key.uses -= 1;
            if key.uses == 0 {
                key.found = None; // what is written is not kept twice
            }
        }
    }

    fn sought(&self, (course, key): (u32, u32)) -> &Sought {
        &self.courses[course as usize].keys[key as usize]
    }
}

/// What stands around a value in a reply, about.
const VALUE_FRAME_BYTES: usize = 8;

impl Course {
    fn new(group: GroupId) -> Course {
        Course {
            group,
            keys: Vec::new(),
            names: Vec::new(),
            pass: Pass::Whole,
            todo: Vec::new(),
            done: 0,
            looks: 0,
            rounds: 0,
            changed: Vec::new(),
        }
    }

    /// The place of a key that is not before the last one.
    fn add(&mut self, name: &[u8]) -> u32 {
        let last = self.keys.len() as u32;
        if last > 0 && self.name(last - 1) == name {
            self.keys[last as usize - 1].uses += 1;
            return last - 1;
        }
        self.names.extend_from_slice(name);
        self.keys.push(Sought {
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

    /// Asks for all keys at once: an answer without versions, or with nothing else.
    fn whole(&self, values: bool) -> Bytes {
        let keys = (0..self.keys.len() as u32)
            .map(|key| Slice(self.name(key)))
            .collect();
        match values {
            true => Query::GetMany { keys }.encode(),
            false => Query::Versions { keys }.encode(),
        }
    }

    /// Begins with all keys.
    fn begin(&mut self, pass: Pass) {
        self.pass = pass;
        self.todo = (0..self.keys.len() as u32).collect();
        self.done = 0;
    }

    /// A pass is over. False: so is the course.
    fn next_pass(&mut self) -> Result<bool, &'static str> {
        match self.pass {
            Pass::Whole => return Ok(false),
            Pass::Read if self.looks == 1 => return Ok(false),
            Pass::Read => self.begin(Pass::Check),
            Pass::Check => {
                self.rounds += 1;
                let mut changed = std::mem::take(&mut self.changed);
                if self.rounds > 1 {
                    changed.retain(|key| self.has_kin(*key));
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

    /// True if another key of the command shares this one's tag: it would lie beside it.
    fn has_kin(&self, key: u32) -> bool {
        let beside = [key.checked_sub(1), Some(key + 1)].into_iter().flatten();
        let mut beside = beside.filter(|other| (*other as usize) < self.keys.len());
        beside.any(|other| tag::together(self.name(key), self.name(other)))
    }
}

impl Found {
    /// None: these bytes are not what was asked for.
    fn read(bytes: Bytes, pass: Pass, values: bool) -> Option<Found> {
        match pass {
            Pass::Whole if values => Some(Found {
                version: 0,
                value: bytes,
            }),
            Pass::Read if values => {
                let Record { version, value, .. } = Record::decode(bytes)?;
                Some(Found { version, value })
            }
            _ => {
                let version = u64::from_le_bytes(bytes[..].try_into().ok()?);
                let value = Bytes::new();
                Some(Found { version, value })
            }
        }
    }
}
