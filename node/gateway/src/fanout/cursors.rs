//! Implements SCAN and its cursors.
//!
//! A cursor has 53 bits, because some clients parse it as a double. That is too short for a key, so the
//! cursor holds a hash of the range's group ID, a salt, and a hash of the next key to examine.
//!
//! The node that issued a cursor usually still has its key in a cache. Any other node searches the range for
//! a key with that hash, starting near the positions of recent scans. If the key has been deleted, the scan
//! restarts at the beginning of the range. A scan may therefore return a key twice, but it does not miss any.
//!
//! A client can compute the hash of a guessed name. For a user who may not read all keys, a cursor therefore
//! stands only for a visible key. The gateway issues no other cursor, and treats any other as unknown.

use super::part::{Filter, is_before, range_of, scan_part};
use crate::database::pieces_within;
use crate::database::visibility::Visibility;
use crate::database::{Database, user_key};
use crate::limits::{CURSOR_BYTES_MAX, CURSORS_MAX, TRAILS_LOOKED_AT_MAX, TRAILS_MAX};
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::database::TenantId;
use flotilla_kv::limits::SCAN_EXAMINED_MAX;
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Request, Service};
use multiraft::GroupId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of cursor bits that hold a hash of the group ID. IDs are allocated in blocks, so their own low
/// bits would often collide.
const GROUP_BITS: u32 = 16;
const SALT_BITS: u32 = 2;
const HASH_BITS: u32 = 35;
/// The size of a cursor in bits. A double represents all integers of this size exactly.
const CURSOR_BITS: u32 = 53;
const GROUP_SHIFT: u32 = SALT_BITS + HASH_BITS;
const _: () = assert!(GROUP_BITS + SALT_BITS + HASH_BITS == CURSOR_BITS);

/// A node's cache from SCAN cursors to keys. The least recently used entry is evicted first.
pub(crate) struct Cursors {
    /// A random salt for the key hashes. If two keys of a range had the same hash on every node, a scan could
    /// jump back to the earlier key forever. Nodes therefore use different salts.
    salt: u64,
    positions: Mutex<Positions>,
}

#[derive(Default)]
struct Positions {
    by_number: HashMap<u64, (Bytes, u64)>,
    by_use: BTreeMap<u64, u64>,
    uses: u64,
    bytes: usize,
}

impl Default for Cursors {
    fn default() -> Cursors {
        Cursors {
            salt: rand::random(),
            positions: Mutex::default(),
        }
    }
}

/// Returns the cursor for `key` in `group`. The result is never 0, which marks the start and the end of a
/// scan.
fn cursor_of(group: GroupId, salt: u64, key: &[u8]) -> u64 {
    let salt = salt % (1 << SALT_BITS);
    let hash = |bytes: &[u8], seed, bits| xxh3_64_with_seed(bytes, seed) >> (u64::BITS - bits);
    let group = hash(&group.0.to_be_bytes(), 0, GROUP_BITS);
    group << GROUP_SHIFT | salt << HASH_BITS | hash(key, salt, HASH_BITS).max(1)
}

/// Returns `true` if the hashes in `cursor` match `group` and `key`. A hash collision can cause a false
/// match.
fn stands_for(cursor: u64, group: GroupId, key: &[u8]) -> bool {
    cursor_of(group, cursor >> HASH_BITS, key) == cursor
}

impl Cursors {
    /// Returns a cursor for the key `position` in `group`, and caches the key.
    pub(crate) fn number(&self, group: GroupId, position: Bytes) -> u64 {
        let mut positions = self.positions.lock();
        let numbers =
            (0..1 << SALT_BITS).map(|more| cursor_of(group, self.salt.wrapping_add(more), &position));
        let is_free = |number: &u64| {
            let known = positions.by_number.get(number);
            known.is_none_or(|(known, _)| *known == position)
        };
        let number = numbers.clone().find(is_free).or_else(|| numbers.last());
        let number = number.expect("there are several salts");
        positions.insert(number, position);
        number
    }

    /// Returns the key for the cursor `number` if it is cached, and marks it as recently used.
    pub(crate) fn position(&self, number: u64) -> Option<Bytes> {
        let mut positions = self.positions.lock();
        let position = positions.by_number.get(&number)?.0.clone();
        positions.insert(number, position.clone());
        Some(position)
    }

    /// Returns the cached keys in `range` at which recent scans continue, the most recently used first.
    fn trails(&self, range: &RangeRoute) -> Vec<Bytes> {
        let positions = self.positions.lock();
        let latest = positions.by_use.values().rev().take(TRAILS_LOOKED_AT_MAX);
        latest
            .map(|number| &positions.by_number[number].0)
            .filter(|position| range.start <= *position && is_before(position, range.end.as_ref()))
            .take(TRAILS_MAX)
            .cloned()
            .collect()
    }
}

impl Positions {
    fn insert(&mut self, number: u64, position: Bytes) {
        self.uses += 1;
        self.bytes += position.len();
        self.by_use.insert(self.uses, number);
        if let Some((old, used)) = self.by_number.insert(number, (position, self.uses)) {
            self.bytes -= old.len();
            self.by_use.remove(&used);
        }
        while self.by_number.len() > CURSORS_MAX || self.bytes > CURSOR_BYTES_MAX {
            let (_, oldest) = self.by_use.pop_first().expect("one use per position");
            let (old, _) = self.by_number.remove(&oldest).expect("one position per use");
            self.bytes -= old.len();
        }
    }
}

/// The number of keys that the search for an uncached cursor's key examines after each position of a recent
/// scan.
const TRAIL_KEYS: u32 = 256;

/// The state of a search for the key of a cursor that is not in this node's cache.
struct Search {
    cursor: u64,
    range: RangeRoute,
    /// The remaining ranges whose group hash matches the cursor. If no range contains the key, the scan
    /// restarts at the first matching range in key order.
    others: Vec<RangeRoute>,
    fallback: Bytes,
    /// A stack of keys from which to search for the cursor's key. The search reads one page from each entry,
    /// except from the bottom one, where it continues to the end of the range.
    starts: Vec<Bytes>,
}

impl Search {
    /// Starts a search for the key of `cursor`. If no search is needed, returns `Err` with the key at which
    /// the scan continues.
    ///
    /// A cursor that matches no range was issued by an older version or invented by the client, and restarts
    /// the scan.
    fn new(cursor: u64, cursors: &Cursors, tenant: TenantId, service: &dyn Service) -> Result<Search, Bytes> {
        let is_named =
            |range: &RangeRoute| cursor_of(range.group, 0, b"") >> GROUP_SHIFT == cursor >> GROUP_SHIFT;
        let mut others: Vec<RangeRoute> = service.ranges().into_iter().filter(is_named).collect();
        // The hash is short, so it may also match a range of another tenant, which this client must not load.
        others.retain(|range| !pieces_within(std::slice::from_ref(range), &tenant.spans()).is_empty());
        if let Some(range) = others
            .iter()
            .find(|range| stands_for(cursor, range.group, &range.start))
        {
            return Err(range.start.clone());
        }
        let fallback = others.first().ok_or_else(Bytes::new)?.start.clone();
        let range = others.pop().expect("there is a first range");
        Ok(Search {
            cursor,
            starts: starts_in(&range, cursors),
            range,
            others,
            fallback,
        })
    }

    fn part(&self) -> Request {
        let start = self.starts.last().expect("an unfinished search has a start key");
        // Examine few keys near the positions of other scans. The hash is short, so each comparison adds to
        // the risk of a false match.
        let examine = if self.starts.len() > 1 {
            TRAIL_KEYS
        } else {
            SCAN_EXAMINED_MAX
        };
        // A scan of database 0 has no end, so it finds the key in whichever database it is.
        scan_part(&self.range, Database::ZERO, start, &Filter::default(), examine)
    }

    /// Searches `page` for the key whose hash the cursor holds. Returns the key at which the scan continues,
    /// or `None` if the search needs another page.
    fn take(&mut self, page: Page, cursors: &Cursors, visibility: &Visibility) -> Option<Bytes> {
        let mut keys = page.rows.into_iter().map(|(key, _)| key);
        if let Some(found) =
            keys.find(|key| stands_for(self.cursor, self.range.group, key) && visibility.shows(key))
        {
            return Some(found);
        }
        let next = page.next.filter(|next| is_before(next, self.range.end.as_ref()));
        match (&mut self.starts[..], next) {
            ([start], Some(next)) => *start = next,
            _ => drop(self.starts.pop()),
        }
        if !self.starts.is_empty() {
            return None;
        }
        let Some(range) = self.others.pop() else {
            return Some(self.fallback.clone());
        };
        self.starts = starts_in(&range, cursors);
        self.range = range;
        None
    }
}

/// Returns the stack of keys from which to search `range`. The most recent scan position is on top, and the
/// start of the range is at the bottom.
fn starts_in(range: &RangeRoute, cursors: &Cursors) -> Vec<Bytes> {
    let mut starts = cursors.trails(range);
    starts.push(range.start.clone());
    starts.reverse();
    starts
}

/// The state of one SCAN command.
pub(crate) struct ScanStep {
    cursors: Arc<Cursors>,
    /// The search for the key that the client's cursor stands for. `None` once the key at which the scan
    /// continues is known.
    search: Option<Search>,
    visibility: Visibility,
    filter: Filter,
    /// The number of keys to examine, given with COUNT.
    examine: u32,
    /// The version of the route table (`Service::layout`) when the command started. If it changes, the
    /// command does not continue into the next range.
    layout: u64,
    /// The range being scanned.
    range: RangeRoute,
    /// The keys to return.
    keys: Vec<Bytes>,
    /// The cursor to return. 0 means that the scan is complete.
    cursor: u64,
}

impl ScanStep {
    /// Returns the state of a new SCAN command, and its first request.
    pub(crate) fn new(
        visibility: Visibility,
        cursor: u64,
        filter: Filter,
        examine: u32,
        cursors: &Arc<Cursors>,
        service: &dyn Service,
    ) -> (ScanStep, Request) {
        let layout = service.layout();
        let (search, start) = match cursors.position(cursor).filter(|start| visibility.shows(start)) {
            _ if cursor == 0 => (None, Bytes::new()),
            Some(start) => (None, start),
            None => match Search::new(cursor, cursors, visibility.database.0.tenant(), service) {
                Ok(search) => (Some(search), Bytes::new()),
                Err(start) => (None, start),
            },
        };
        let mut step = ScanStep {
            cursors: cursors.clone(),
            search,
            visibility,
            filter,
            examine,
            layout,
            range: range_of(service, &start),
            keys: Vec::new(),
            cursor: 0,
        };
        let part = match &step.search {
            Some(search) => search.part(),
            None => step.part(&start, service),
        };
        (step, part)
    }

    /// Returns the request for the page at `start`. A position outside the database, which comes from a
    /// restart or from another database's cursor, is moved into it. The keys before the pattern's bounds are skipped.
    fn part(&mut self, start: &Bytes, service: &dyn Service) -> Request {
        let database = self.visibility.database;
        let (first, _) = self.filter.bounds();
        let start = start.max(&first);
        let start = self.visibility.resume(start).or_else(|| database.resume(start));
        let start = start.unwrap_or_else(|| database.start().max(first));
        self.range = range_of(service, &start);
        scan_part(&self.range, database, &start, &self.filter, self.examine)
    }

    /// Handles one page of keys from the range. If the page reaches the end of its range without a key to
    /// return, the scan continues in the next range. It also continues behind the keys of other databases,
    /// because a cursor must stand for a key or a border that other nodes can find.
    pub(crate) fn take(&mut self, mut page: Page, service: &dyn Service) -> Option<Request> {
        if let Some(search) = &mut self.search {
            let Some(start) = search.take(page, &self.cursors, &self.visibility) else {
                return Some(search.part());
            };
            self.search = None;
            return Some(self.part(&start, service));
        }
        let has_skipped = self.visibility.clip(&mut page);
        self.keys.extend(page.rows.into_iter().map(|(key, _)| key));
        let next = page.next?;
        if self.visibility.is_restricted() && (has_skipped || !self.visibility.shows(&next)) {
            return self.pass_hidden(&next, service);
        }
        let is_through = Some(&next) == self.range.end.as_ref() && service.layout() == self.layout;
        if has_skipped || (self.keys.is_empty() && is_through) {
            return Some(self.part(&next, service));
        }
        self.cursor = self.cursors.number(service.group_of(&next), next);
        None
    }

    /// Returns the request that follows one which a restore's fence has blocked, or `None` if the command must fail.
    ///
    /// Only the search for a cursor's key reads keys that the scan does not need. It skips to the first key that the
    /// scan needs, and ends if the fence lies behind that key.
    pub(crate) fn pass_fence(&mut self, service: &dyn Service) -> Option<Request> {
        let fenced = self.search.as_ref()?.starts.last()?;
        let (first, _) = self.filter.bounds();
        let needed = self.visibility.database.resume(fenced.max(&first));
        let page = Page {
            next: needed.filter(|needed| needed > fenced),
            ..Page::default()
        };
        self.take(page, service)
    }

    /// Handles a page that ended at a position which no cursor may stand for. The last key that was found
    /// becomes the cursor instead, if another key before it ensures progress. Otherwise the scan continues at
    /// `next`, with larger pages.
    fn pass_hidden(&mut self, next: &Bytes, service: &dyn Service) -> Option<Request> {
        let has_several = self.keys.len() > 1;
        let Some(last) = self.keys.pop_if(|_| has_several) else {
            self.examine = SCAN_EXAMINED_MAX.min(self.examine * 2);
            return Some(self.part(next, service));
        };
        self.cursor = self.cursors.number(service.group_of(&last), last);
        None
    }

    /// Returns the total size of the keys held for the reply, in bytes.
    pub(crate) fn kept(&self) -> usize {
        self.keys.iter().map(Bytes::len).sum()
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.bulk(self.cursor.to_string().as_bytes());
        reply.keys(self.keys.iter().map(|key| user_key(key)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use multiraft::Ticket;

    const GROUP: GroupId = GroupId(9);

    #[test]
    fn a_position_keeps_its_number_and_old_ones_are_forgotten() {
        let cursors = Cursors::default();
        let first = cursors.number(GROUP, "first".into());
        assert!(first < 1 << CURSOR_BITS && stands_for(first, GROUP, b"first"));
        assert_eq!(cursors.number(GROUP, "first".into()), first);
        assert_eq!(cursors.position(first), Some("first".into()));
        for number in 0..CURSORS_MAX {
            cursors.number(GROUP, number.to_string().into());
        }
        assert_eq!(cursors.position(first), None);
        let long = cursors.number(GROUP, vec![b'x'; CURSOR_BYTES_MAX].into());
        assert!(cursors.position(long).is_some());
        assert_eq!(cursors.positions.lock().by_number.len(), 1);
    }

    struct Ranges(Vec<RangeRoute>);

    impl Service for Ranges {
        fn submit(&self, request: Request, _ticket: Ticket) {
            unreachable!("a search only says what to ask: {request:?}");
        }

        fn group_of(&self, _key: &[u8]) -> GroupId {
            GROUP
        }

        fn ranges(&self) -> Vec<RangeRoute> {
            self.0.clone()
        }

        fn layout(&self) -> u64 {
            0
        }
    }

    #[test]
    fn a_cursor_finds_its_key_in_each_range_that_it_may_mean() {
        let tag = |group: u64| cursor_of(GroupId(group), 0, b"") >> GROUP_SHIFT;
        let twin = (GROUP.0 + 1..).find(|group| tag(*group) == tag(GROUP.0)).unwrap();
        let range = |group, start: &'static str, end: Option<&'static str>| RangeRoute {
            group: GroupId(group),
            start: start.into(),
            end: end.map(Into::into),
        };
        let ranges = Ranges(vec![range(GROUP.0, "", Some("m")), range(twin, "m", None)]);
        let user = flotilla_access::User {
            rights: flotilla_access::Rights::all(),
            ..Default::default()
        };
        let visibility = Visibility::new(Database::ZERO, &Arc::new(user));
        let found = |group, key: &'static str, there: &[&'static str]| {
            let cursors = Cursors::default();
            let mut search = Search::new(
                cursor_of(group, 0, key.as_bytes()),
                &cursors,
                TenantId::DEFAULT,
                &ranges,
            )
            .ok()?;
            loop {
                let range = search.range.clone();
                let is_held = |key: &Bytes| range.start <= *key && is_before(key, range.end.as_ref());
                let keys = there.iter().map(|key| Bytes::from_static(key.as_bytes()));
                let page = Page {
                    rows: keys.filter(is_held).map(|key| (key, None)).collect(),
                    ..Page::default()
                };
                if let Some(start) = search.take(page, &cursors, &visibility) {
                    return Some(start);
                }
            }
        };
        assert_eq!(found(GROUP, "c", &["b", "c", "x"]), Some("c".into()));
        assert_eq!(found(GroupId(twin), "x", &["b", "c", "x"]), Some("x".into()));
        assert_eq!(
            found(GroupId(twin), "x", &["b", "c"]),
            Some("".into()),
            "a scan passes no key"
        );
    }

    #[test]
    fn a_number_that_another_position_has_is_not_given_again() {
        let cursors = Cursors::default();
        let number = cursors.number(GROUP, "one".into());
        cursors.positions.lock().insert(number, "other".into());
        let next = cursors.number(GROUP, "one".into());
        assert_ne!(next, number);
        assert!(stands_for(next, GROUP, b"one"));
    }
}
