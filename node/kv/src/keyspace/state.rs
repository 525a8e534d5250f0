//! How the state machine sees one group's rows, and the row that holds the group's clock and counters. Where rows live
//! (memtables, redb, a map in a test) is the implementor's business.
//!
//! The counters are exact, the bytes included: a write knows the row that it replaces. So the leader sees at once when a range is
//! too large. (Systems on LSM trees estimate the size from samples and file properties.)

use bytes::{BufMut, Bytes, BytesMut};
use multiraft::Stamp;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// Takes a row and says whether to go on.
pub type Visit<'v> = &'v mut (dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'v);

/// Takes a row's key, the beginning of the row (see [`State::head`]) and the length of the whole, and says whether to go on.
pub type VisitHeads<'v> = &'v mut (dyn FnMut(&[u8], &Bytes, usize) -> ControlFlow<()> + 'v);

/// One group's rows, ordered by key. Reads see earlier writes. No error path: what cannot be read ends the process.
pub trait State {
    /// The row at this key.
    fn get(&self, key: &[u8]) -> Option<Bytes>;
    /// Writes a row; replaces the one at this key.
    fn put(&mut self, key: Bytes, value: Bytes);
    /// Writes a row and returns the one that was at this key: cheaper than `get` and `put`.
    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes>;
    /// Removes a row; it may be absent.
    fn delete(&mut self, key: &[u8]);
    /// Visits the rows between the bounds in key order until told to stop.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>);

    /// The beginning of the row at this key, and the length of the whole: for whoever wants no value, which may be long. Of a
    /// user key it has all that a record says besides the value.
    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.get(key).map(|row| (row.clone(), row.len()))
    }

    /// Returns what `head` does, but counts as a read of the whole row against the limit of a transaction. Nodes of
    /// every version must agree on which transactions exceed that limit, so a command may read less but not be charged less.
    fn charged_head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.head(key)
    }

    /// Writes a row, and returns what `charged_head` would have returned before.
    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        self.replace(key, value).map(|row| (row.clone(), row.len()))
    }

    /// As `scan`, with the beginnings of rows.
    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        self.scan(start, end, &mut |key, row| visit(key, row, row.len()));
    }
}

impl State for BTreeMap<Bytes, Bytes> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.get(key).cloned()
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.insert(key, value);
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        self.insert(Bytes::copy_from_slice(key), value)
    }

    fn delete(&mut self, key: &[u8]) {
        self.remove(key);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        if is_empty(start, end) {
            return;
        }
        for (key, value) in self.range::<[u8], _>((start, end)) {
            if visit(key, value).is_break() {
                return;
            }
        }
    }
}

/// True if no key lies between the bounds (the standard map panics on those).
pub(crate) fn is_empty(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        _ => false,
    }
}

/// The largest stamp applied in this group.
pub fn clock<S: State + ?Sized>(state: &S) -> Stamp {
    Stamp(Counters::load(state).clock)
}

/// When the next key may expire (milliseconds since 1970): a lower bound. The leader proposes a stamp once it has
/// passed, so that expired keys leave the state without traffic. None: no key has a deadline.
pub fn next_expiry<S: State + ?Sized>(state: &S) -> Option<u64> {
    Counters::load(state).next_stamp_due()
}

/// What the node wants to know of a group after a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeStats {
    /// See [`next_expiry`].
    pub next_expiry: Option<u64>,
    /// Bytes of its user keys and their values; None: they are being counted.
    pub bytes: Option<u64>,
    /// Bytes of a key with its value, on average.
    pub row_bytes: u64,
    /// Commands and queries that the batch ran as steps of transactions.
    pub steps: u64,
}

/// As after the last batch.
pub fn range_stats<S: State + ?Sized>(state: &S) -> RangeStats {
    Counters::load(state).range_stats()
}

/// First byte of user keys' rows.
pub(crate) const USER: u8 = 0x10;
/// First byte of the index of deadlines: then the deadline, big-endian, then the user key.
const DEADLINE: u8 = 0x01;
/// The row of the group's clock and counters.
const COUNTERS: &[u8] = &[0x00, 0x00];
/// Formats of that row. With an even one, the first key that is not counted yet stands behind it. The first two are of
/// versions that did not count bytes: there, everything is to be counted anew. The last two say how long answers are kept.
const COUNTERS_FORMATS: std::ops::RangeInclusive<u8> = 1..=6;
/// What is written now, where no answers are kept and everything is counted.
const COUNTERS_FORMAT: u8 = 3;

/// The row of a user key.
pub fn user_row(key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + key.len());
    row.put_u8(USER);
    row.put_slice(key);
    row.freeze()
}

/// The user key of a row, if it is one.
pub(crate) fn user_key(row: &[u8]) -> Option<&[u8]> {
    row.split_first()
        .and_then(|(first, key)| (*first == USER).then_some(key))
}

/// Every user key lies in here.
pub(crate) fn user_rows() -> (Bound<&'static [u8]>, Bound<&'static [u8]>) {
    (Bound::Included(&[USER]), Bound::Excluded(&[USER + 1]))
}

/// The row that finds `key` by its deadline.
pub(crate) fn deadline_row(deadline: u64, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(9 + key.len());
    row.put_u8(DEADLINE);
    row.put_u64(deadline);
    row.put_slice(key);
    row.freeze()
}

/// The deadline and user key of an index row.
pub(crate) fn read_deadline_row(row: &[u8]) -> Option<(u64, &[u8])> {
    let (first, rest) = row.split_first()?;
    let (deadline, key) = rest.split_first_chunk::<8>()?;
    (*first == DEADLINE).then(|| (u64::from_be_bytes(*deadline), key))
}

/// Every index row lies in here.
pub(crate) fn deadline_rows() -> (Bound<&'static [u8]>, Bound<&'static [u8]>) {
    (Bound::Included(&[DEADLINE]), Bound::Excluded(&[DEADLINE + 1]))
}

/// The group's clock and counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counters {
    /// The largest stamp applied (milliseconds).
    pub clock: u64,
    /// Grows by one with every change of a key; the version of the key it changed.
    pub(crate) version: u64,
    /// User keys present, those past their deadline but not yet purged included, up to `uncounted`.
    pub(crate) keys: u64,
    /// The bytes of their rows, names included.
    pub(crate) bytes: u64,
    /// No index row has a smaller deadline. `u64::MAX`: there is none.
    pub(crate) next_expiry: u64,
    /// After a split: from this key on they are neither counted nor, perhaps, in the index. See `split`.
    pub(crate) uncounted: Option<Bytes>,
    /// No answer is kept for longer (see `once`). 0: there is none.
    pub(crate) answers_until: u64,
}

impl Counters {
    pub(crate) fn range_stats(&self) -> RangeStats {
        RangeStats {
            next_expiry: self.next_stamp_due(),
            bytes: self.uncounted.is_none().then_some(self.bytes),
            row_bytes: self.bytes / self.keys.max(1),
            steps: 0,
        }
    }

    /// When the next key may expire, or all answers have: at any time while some keys may not be in the index.
    pub(crate) fn next_stamp_due(&self) -> Option<u64> {
        let answers = (self.answers_until > 0).then_some(self.answers_until);
        let keys = (self.next_expiry != u64::MAX).then_some(self.next_expiry);
        match self.uncounted {
            Some(_) => Some(0),
            None => keys.into_iter().chain(answers).min(),
        }
    }

    pub fn load<S: State + ?Sized>(state: &S) -> Counters {
        state
            .get(COUNTERS)
            .map_or_else(Counters::default, |row| Counters::decode(&row))
    }

    fn decode(row: &Bytes) -> Counters {
        let format = row.first().copied().unwrap_or_default();
        let (is_old, is_counting) = (format < COUNTERS_FORMAT, format % 2 == 0);
        let length = 1 + 8 * (4 + usize::from(format.saturating_sub(1) / 2));
        assert!(
            COUNTERS_FORMATS.contains(&format) && row.len() >= length && (is_counting || row.len() == length),
            "the row of group counters has {} bytes and format {format}",
            row.len(),
        );
        let number =
            |at: usize| u64::from_be_bytes(row[1 + at * 8..9 + at * 8].try_into().expect("eight bytes"));
        let counters = Counters {
            clock: number(0),
            version: number(1),
            keys: number(2),
            next_expiry: number(3),
            bytes: 0,
            uncounted: is_counting.then(|| row.slice(length..)),
            answers_until: if format > 4 { number(5) } else { 0 },
        };
        match (is_old, counters.keys) {
            (false, _) => Counters {
                bytes: number(4),
                ..counters
            },
            (true, 0) => counters,
            (true, _) => Counters {
                keys: 0,
                uncounted: Some(Bytes::new()),
                ..counters
            },
        }
    }

    pub fn save<S: State + ?Sized>(&self, state: &mut S) {
        let uncounted = self.uncounted.as_deref();
        let keeps_answers = self.answers_until > 0;
        let mut row = BytesMut::with_capacity(1 + 6 * 8 + uncounted.map_or(0, <[u8]>::len));
        row.put_u8(COUNTERS_FORMAT + u8::from(uncounted.is_some()) + 2 * u8::from(keeps_answers));
        for number in [self.clock, self.version, self.keys, self.next_expiry, self.bytes] {
            row.put_u64(number);
        }
        if keeps_answers {
            row.put_u64(self.answers_until);
        }
        row.put_slice(uncounted.unwrap_or_default());
        state.put(Bytes::from_static(COUNTERS), row.freeze());
    }
}

impl Default for Counters {
    fn default() -> Counters {
        Counters {
            clock: 0,
            version: 0,
            keys: 0,
            bytes: 0,
            next_expiry: u64::MAX,
            uncounted: None,
            answers_until: 0,
        }
    }
}
