//! Implements FLUSHALL and FLUSHDB, which are one atomic request (`node/kv/src/txn/flush.rs`).
//!
//! Until all nodes have `ATOMIC_LEVEL`, each range is instead emptied in steps that list some keys and then delete
//! them by name. A deletion takes disk space until the store merges it away, and the store reserves that space according to
//! the size of the log entry. `KeyCommand::FlushSpan` deletes thousands of keys with an entry of a few bytes,
//! and could overfill a disk that is nearly full. It is therefore sent only at the end, to delete expired
//! keys and keys that were written during the flush.

use super::part::keys_part;
use crate::database::{Database, pieces_within};
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::database::FlushScope;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::{Answer, Command, KeyCommand, Slice};
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Kind, Request, Service, Target};
use std::time::Duration;

/// The limits of one delete request of FLUSHALL. It names at most `STEP_KEYS_MAX` keys, and takes no more
/// once their names reach `STEP_BYTES_SOFT` bytes.
const STEP_KEYS_MAX: usize = 1024;
const STEP_BYTES_SOFT: usize = 32 << 10;

/// The state of one FLUSHALL command, with the progress in each range.
pub(crate) struct Flush {
    /// Empty if the flush is atomic.
    ranges: Vec<Progress>,
    /// The time after the command's last answer within which a request with an unknown outcome is retried.
    pub(crate) retry_time: Duration,
}

struct Progress {
    range: RangeRoute,
    /// The first key that is not deleted yet, or `None` once all listed keys are deleted.
    next: Option<Bytes>,
    /// The value that `next` gets when the delete in flight has succeeded. `None` if no delete is in flight.
    after_delete: Option<Option<Bytes>>,
    /// The number of keys that the next scan of the range lists for deletion.
    keys: usize,
}

/// Returns the request for an atomic flush.
pub(crate) fn atomic_part(service: &dyn Service, request: FlushRequest<'_>) -> Request {
    // The request must not depend on a range of another tenant.
    let first = Database::new(request.scope.tenant, 0).start();
    let mut part = Request::in_group(
        service.group_of(&first),
        Target::Key(first),
        Kind::Write,
        request.encode(),
    );
    part.may_span_ranges = true;
    part
}

impl Flush {
    /// Returns the state and the first requests of a flush of `scope`.
    pub(crate) fn new(
        service: &dyn Service,
        scope: FlushScope,
        retry_time: Duration,
    ) -> (Flush, Vec<Request>) {
        if service.allows(ATOMIC_LEVEL) {
            let request = FlushRequest { scope, then: None };
            // A second flush would delete what other clients have written since the first.
            let flush = Flush {
                ranges: Vec::new(),
                retry_time: Duration::ZERO,
            };
            return (flush, vec![atomic_part(service, request)]);
        }
        let ranges = pieces_within(&service.ranges(), &scope.spans());
        let begin = |range: RangeRoute| Progress {
            next: Some(range.start.clone()),
            after_delete: None,
            keys: STEP_KEYS_MAX,
            range,
        };
        let mut ranges: Vec<Progress> = ranges.into_iter().map(begin).collect();
        let parts = ranges.iter_mut().map(Progress::begin_step).collect();
        (Flush { ranges, retry_time }, parts)
    }

    /// Returns the request that repeats the current round of listing and deleting keys in the range with
    /// index `part`.
    pub(crate) fn repeat(&mut self, part: usize) -> Request {
        self.ranges[part].begin_step()
    }

    /// Handles the answer to the latest request to the range with index `part`, and returns the next request,
    /// if any.
    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> Option<Request> {
        let progress = self.ranges.get_mut(part)?;
        match (answer, progress.after_delete.take()) {
            (Answer::Page(page), _) => return Some(progress.delete(page)),
            (_, Some(next)) => progress.next = next,
            (Answer::Integer(0), None) => return None,
            (_, None) => {}
        }
        Some(progress.begin_step())
    }
}

impl Progress {
    fn begin_step(&mut self) -> Request {
        self.after_delete = None;
        if let Some(next) = &self.next {
            return keys_part(&self.range, next, None, self.keys as u32);
        }
        let start = Slice(&self.range.start);
        let end = self.range.end.as_deref().map(Slice);
        self.write(&self.range.start, KeyCommand::FlushSpan { start, end })
    }

    /// Returns the request that deletes the first keys of `page`.
    fn delete(&mut self, page: Page) -> Request {
        let Some((first, _)) = page.rows.first() else {
            self.next = page.next;
            return self.begin_step();
        };
        let mut bytes = 0;
        let keys = page.rows.iter().map(|(key, _)| Slice(key));
        let keys: Vec<Slice<'_>> = keys
            .take_while(|key| {
                let has_room = bytes < STEP_BYTES_SOFT;
                bytes += key.0.len();
                has_room
            })
            .collect();
        let left_over = page.rows.get(keys.len()).map(|(key, _)| key.clone());
        self.after_delete = Some(left_over.or(page.next));
        self.keys = (keys.len() + keys.len().div_ceil(4)).min(STEP_KEYS_MAX);
        self.write(first, KeyCommand::Delete { keys })
    }

    fn write(&self, first_key: &Bytes, command: KeyCommand<'_>) -> Request {
        let target = Target::Key(first_key.clone());
        let payload = Command::Key(command).encode();
        Request::in_group(self.range.group, target, Kind::Write, payload)
    }
}
