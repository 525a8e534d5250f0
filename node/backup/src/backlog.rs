//! Reads a feed continuously, and keeps its changes until a backup stores them.
//!
//! A range keeps only a limited size of changes, and it keeps every whole value of a key that changes often. A
//! [`Backlog`] therefore fetches the changes in the background, and keeps only the last one of each key.
//!
//! A backup needs exactly the changes up to its cut. It [pauses](Backlog::pause) the background task *before* it takes
//! the cut, so nothing that was fetched is newer than the cut. It then fetches the remaining changes, and *seals* them
//! into an [`Interval`]. The backlog continues from the cut while the backup is written. If that fails, the backup
//! puts the interval back.
//!
//! A span whose changes the feed no longer has is *lost*. The backup must copy all its keys from the cut instead.
//! A cut has a *gap* where a restore has fenced keys. The interval leaves those keys as they were, so the backlog
//! returns to their earlier positions.
//!
//! The backlog of a chain *stops* just before each flush, whose positions are a cut (`node/kv/src/txn/flush.rs`). It
//! passes the flush once a backup has stored that cut. The keys of a large flush are then lost, because the feed has no
//! deletions for them. If some keys have no point for a flush, the backlog passes it with a warning.
//!
//! A flush stops only the keys of its own tenant. No transaction spans two tenants, so the backup can hold the
//! others at a later cut.

mod state;
#[cfg(test)]
mod tests;

use crate::cut::{Scope, divide, key_spans, wrong_response};
use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupTenant, format_time};
use crate::job::Job;
use crate::merge::ChangeSet;
use crate::span_set::SpanSet;
use crate::task::Task;
use flotilla_client::internal::protocol::spans::{
    Changes, Cut, CutRange, FlushPoint, KeySpan, Position, SpanRefusal, SpanRequest, SpanResponse,
};
use flotilla_client::{Client, Cursor, SpanError};
use flotilla_kv::database::TenantId;
use futures_util::{StreamExt, stream};
use state::State;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{Instant, timeout_at};

/// The number of ranges whose changes are requested at once.
const RANGES_AT_ONCE: usize = 16;
/// The pause between two rounds of the background task.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// The time for which a round reads one range. A range that is unavailable delays the others by no more than this.
const RANGE_TIME_MAX: Duration = Duration::from_secs(3);
/// The number of quiet ranges that one round reads. They take turns, which bounds the load on a large cluster.
const QUIET_RANGES_PER_ROUND: usize = 64;
/// The size of the changes from which a range is busy, so that the next round reads it again.
const BUSY_BYTES: u64 = 64 << 10;
/// The target version of a read that has no cut.
const NO_TARGET: u64 = u64::MAX;

/// The reason why the changes up to a cut are not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExtendError {
    /// They will never be available, for the given reason.
    Broken(String),
    /// A later attempt may succeed.
    Failed(Error),
}

impl From<Error> for ExtendError {
    fn from(error: Error) -> ExtendError {
        ExtendError::Failed(error)
    }
}

impl From<SpanError> for ExtendError {
    fn from(error: SpanError) -> ExtendError {
        match error {
            SpanError::Refused(SpanRefusal::NoFeed) => ExtendError::Broken("the feed was removed".to_owned()),
            SpanError::RolledBack => ExtendError::Broken(error.to_string()),
            error => ExtendError::Failed(Error::during_backup(error)),
        }
    }
}

/// The changes since a cut, and the background task that fetches them.
pub(crate) struct Backlog {
    reader: Arc<Reader>,
    _task: Task<()>,
}

/// A backlog whose background task adds no changes.
pub(crate) struct Pause<'a> {
    reader: &'a Reader,
    _gate: MutexGuard<'a, ()>,
}

/// The difference between the states at two cuts.
pub(crate) struct Interval {
    /// The positions of the earlier cut.
    start: Cursor,
    /// The positions that the changes have reached.
    pub(crate) end: Cursor,
    /// The changes of the keys that are not lost.
    pub(crate) changes: ChangeSet,
    /// The keys whose changes are unknown.
    pub(crate) lost: SpanSet,
    /// The time of the latest change, or 0.
    pub(crate) last_change_ms: u64,
}

/// The response to a request for changes.
enum Page {
    /// The next changes, or `None` if the feed no longer has them.
    Changes(Option<Changes>),
    /// Some of the positions have reached a flush.
    Flush(FlushPoint),
}

/// The part of a backlog that its owner shares with the background task.
struct Reader {
    job: Job,
    /// Held by a [`Pause`], and by the background task while it adds a page.
    gate: Mutex<()>,
    state: Mutex<State>,
    /// Notified when a flush makes a backup due before the end of the interval.
    flushed: Notify,
}

/// The keys of the scope that lay in one range at a cut.
#[derive(Clone)]
struct Lane {
    span: KeySpan,
    /// The node that led the range, if that is known.
    node: Option<u64>,
    /// The version up to which the changes are wanted.
    target: u64,
}

impl Backlog {
    /// Starts to fetch the changes after `cursor`. The keys of the job that have no position in it are lost.
    pub(crate) fn start(job: &Job, cursor: Cursor) -> Backlog {
        Backlog::with_state(job, State::new(&job.scope, cursor))
    }

    /// Starts to fetch the changes after `cut`, from each of its ranges separately.
    pub(crate) fn start_at(job: &Job, cut: &Cut) -> Backlog {
        let mut state = State::new(&job.scope, cursor_of(cut, &job.scope));
        state.lanes = lanes(cut, &job.scope);
        Backlog::with_state(job, state)
    }

    fn with_state(job: &Job, state: State) -> Backlog {
        let reader = Arc::new(Reader {
            job: job.clone(),
            gate: Mutex::new(()),
            state: Mutex::new(state),
            flushed: Notify::new(),
        });
        Backlog {
            _task: Task::spawn(drain(reader.clone())),
            reader,
        }
    }

    /// Returns the job with which the backlog was started. The cuts must be taken with it, so that its witness detects
    /// a rollback of the cluster.
    pub(crate) fn job(&self) -> &Job {
        &self.reader.job
    }

    /// Pauses the background task. The cut for [`Pause::catch_up`] must be taken after this has returned.
    pub(crate) async fn pause(&self) -> Pause<'_> {
        Pause {
            _gate: self.reader.gate.lock().await,
            reader: &self.reader,
        }
    }

    /// Makes the background task stop at each flush from now on. The owner must watch [`Backlog::flushed`] as
    /// soon as it can write a backup, because the feed may overflow while no changes are fetched.
    pub(crate) async fn stop_at_flushes(&self) {
        self.reader.state.lock().await.stops_at_flushes = true;
    }

    /// Waits until the backlog has stopped at a flush, or has passed one.
    pub(crate) async fn flushed(&self) {
        self.reader.flushed.notified().await;
    }

    /// Continues after the flush `points`, because a backup has stored the state before them.
    pub(crate) async fn pass(&self, points: &[FlushPoint]) {
        self.reader.state.lock().await.pass(points);
        self.reader.flushed.notify_one();
    }

    /// Takes back the last interval, because no backup has stored it.
    pub(crate) async fn put_back(&self, interval: Interval) {
        self.reader.state.lock().await.put_back(interval).await;
    }

    /// Returns `true` if changes could not be kept, for example in a full temporary directory. All further calls fail.
    pub(crate) async fn has_failed(&self) -> bool {
        self.reader.state.lock().await.check().is_err()
    }
}

impl Pause<'_> {
    /// Fetches all changes up to `cut`, and returns those of its keys that are lost. Cancel it only to drop the backlog.
    pub(crate) async fn catch_up(&self, cut: &Cut) -> Result<SpanSet, ExtendError> {
        loop {
            let (points, lost) = self.catch_up_to_flush(cut).await?;
            if points.is_empty() {
                return Ok(lost);
            }
            self.skip(&points, "the backup must copy keys from a later state")
                .await;
        }
    }

    /// Fetches the changes up to the first flush before `cut` whose earlier state is known, and returns the points of
    /// that flush. Each of `tenants` may have a flush of its own. Returns `None` if there is no such flush.
    pub(crate) async fn next_flush(
        &self,
        cut: &Cut,
        tenants: &[BackupTenant],
    ) -> Result<Option<Vec<FlushPoint>>, ExtendError> {
        loop {
            let (stops, lost) = self.catch_up_to_flush(cut).await?;
            // Lost keys can only be copied from the present, when the flush has already deleted them.
            if stops.is_empty() || !lost.is_empty() {
                return Ok(None);
            }
            let scope = &self.reader.job.scope;
            let mut points = earliest_flush(stops.clone());
            // A key without a point would keep a later position, so the backup would mix two moments.
            if tenants.is_empty() {
                if covers(&points, cut, scope) {
                    return Ok(Some(points));
                }
            } else {
                match partial_flush(&stops, cut, scope, tenants) {
                    Some(partial) => points = partial,
                    None => return Ok(Some(stops)),
                }
            }
            self.skip(&points, "some ranges no longer have its position")
                .await;
        }
    }

    /// Continues after the flush `points`, because another chain has stored the state before them.
    pub(crate) async fn pass(&self, points: &[FlushPoint]) {
        self.reader.state.lock().await.pass(points);
    }

    /// Continues after the flush `points`, of which there is at least one, and warns that they get no backup.
    async fn skip(&self, points: &[FlushPoint], why: &str) {
        let time = format_time(points[0].time_ms);
        (self.reader.job.warn)(&format!(
            "this chain gets no backup of the state just before the flush at {time}, because {why}"
        ));
        self.pass(points).await;
    }

    /// Fetches changes as [`Pause::catch_up`] does, but not beyond a flush. Returns the points at which it has stopped
    /// before `cut`, and the lost keys.
    async fn catch_up_to_flush(&self, cut: &Cut) -> Result<(Vec<FlushPoint>, SpanSet), ExtendError> {
        let reader = self.reader;
        let failure = &OnceLock::new();
        let lanes = lanes(cut, &reader.job.scope);
        reader.state.lock().await.lanes.clone_from(&lanes);
        // A failure does not cancel the other lanes, because one of them may have added half of a page.
        let reads = stream::iter(lanes).for_each_concurrent(RANGES_AT_ONCE, |lane| async move {
            if failure.get().is_none()
                && let Err(error) = reader.catch_up(lane).await
            {
                let _ = failure.set(error);
            }
        });
        reads.await;
        let state = reader.state.lock().await;
        match failure.get() {
            Some(error) => Err(error.clone()),
            None => Ok((state.stops_before(cut), state.lost_within(cut))),
        }
    }

    /// Returns the changes up to `cut`, with which the backlog has caught up. It then continues from that cut.
    pub(crate) async fn seal(self, cut: &Cut) -> Result<Interval> {
        self.reader.state.lock().await.seal(cut).await
    }

    /// Marks `keys` as lost.
    pub(crate) async fn lose(&self, keys: &SpanSet) {
        self.reader.state.lock().await.lose(keys);
    }
}

impl Reader {
    /// Fetches the changes of `lane` up to its target.
    async fn catch_up(&self, lane: Lane) -> Result<(), ExtendError> {
        let mut rest = Some(lane.span);
        while let Some(span) = rest {
            let request = self.state.lock().await.request(&span, lane.target)?;
            if request.is_empty() {
                break;
            }
            let page = self.fetch(lane.node, &request).await?;
            let mut state = self.state.lock().await;
            rest = state.take(&span, &request, page, lane.target).await?;
        }
        Ok(())
    }

    /// Fetches the changes that `lane` has now, and returns `true` if it is busy. Errors are ignored, because they
    /// recur when a backup catches up.
    async fn poll(&self, lane: &Lane) -> bool {
        let deadline = Instant::now() + RANGE_TIME_MAX;
        let mut rest = Some(lane.span.clone());
        let mut bytes = 0;
        while let Some(span) = rest.take() {
            let request = self
                .state
                .lock()
                .await
                .request(&span, NO_TARGET)
                .unwrap_or_default();
            if request.is_empty() {
                break;
            }
            let Ok(Ok(page)) = timeout_at(deadline, self.fetch(lane.node, &request)).await else {
                break;
            };
            if let Page::Changes(Some(changes)) = &page {
                bytes += page_bytes(changes);
            }
            let _gate = self.gate.lock().await;
            let mut state = self.state.lock().await;
            // A backup may have read the same changes meanwhile.
            if state.request(&span, NO_TARGET).as_ref() == Ok(&request) {
                let is_flush = matches!(page, Page::Flush(_));
                rest = state.take(&span, &request, page, NO_TARGET).await.ok().flatten();
                if is_flush && state.has_stopped() {
                    self.flushed.notify_one();
                }
            }
        }
        bytes >= BUSY_BYTES
    }

    /// Returns what follows the positions of `request`.
    async fn fetch(&self, node: Option<u64>, request: &[Position]) -> Result<Page, ExtendError> {
        let call = |client: Client| async move {
            match client
                .span_call(SpanRequest::ChangesUntilFlush(request.to_vec()))
                .await
            {
                Ok(SpanResponse::Changes(changes)) => Ok(changes),
                Ok(_) => Err(wrong_response()),
                // Until all nodes are upgraded, a flush deletes each key as other commands do.
                Err(SpanError::Request(error)) if error.is_unsupported() => {
                    client.changes(request.to_vec(), Duration::ZERO).await
                }
                Err(error) => Err(error),
            }
        };
        match self.job.cluster.retry(node, call).await {
            Ok(changes) => Ok(Page::Changes(Some(changes))),
            Err(SpanError::Refused(SpanRefusal::Compacted)) => Ok(Page::Changes(None)),
            Err(SpanError::Refused(SpanRefusal::Flushed(point))) => Ok(Page::Flush(*point)),
            // The fence is newer than the cut. The next cut leaves its keys out.
            Err(SpanError::Refused(fenced @ SpanRefusal::Fenced(_))) => {
                Err(Error::new(ErrorKind::Unavailable, fenced.to_string()).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Polls the busy ranges in every round, and the others in turns.
async fn drain(reader: Arc<Reader>) {
    let reader = &*reader;
    let mut busy = SpanSet::default();
    let mut turn = 0;
    loop {
        // pace: one request for the changes of a round is cheaper for the nodes than one for each change.
        tokio::time::sleep(ROUND_PAUSE).await;
        let due = reader.state.lock().await.due_lanes(&busy, &mut turn);
        let polls =
            stream::iter(due).map(|lane| async move { reader.poll(&lane).await.then_some(lane.span) });
        let polled: Vec<Option<KeySpan>> = polls.buffer_unordered(RANGES_AT_ONCE).collect().await;
        busy = polled.into_iter().flatten().collect();
    }
}

/// Returns the size of the keys and values in `page`.
fn page_bytes(page: &Changes) -> u64 {
    let sizes = page
        .events
        .iter()
        .map(|event| event.key.len() + event.effect.bytes());
    sizes.sum::<usize>() as u64
}

/// Divides `scope` at the borders of the ranges of `cut`.
fn lanes(cut: &Cut, scope: &Scope) -> Vec<Lane> {
    let spans = scope.spans();
    let parts = spans.iter().flat_map(|span| divide(cut, span));
    let lanes = parts.map(|(range, span)| Lane {
        span,
        node: Some(cut.ranges[range].node),
        target: cut.ranges[range].position.version,
    });
    lanes.collect()
}

/// Returns those of `stops` that belong to the earliest flush. The order relies on the clocks of the ranges. If it is
/// wrong, a later flush gets no backup, but no backup is wrong.
fn earliest_flush(mut stops: Vec<FlushPoint>) -> Vec<FlushPoint> {
    let earliest = stops.iter().min_by_key(|point| point.time_ms);
    let id = earliest.map(|point| point.id);
    stops.retain(|point| Some(point.id) == id);
    stops
}

/// Returns `true` if each key of `scope` that lies in `cut` has one of the `points`.
pub(crate) fn covers(points: &[FlushPoint], cut: &Cut, scope: &Scope) -> bool {
    let stopped: SpanSet = points.iter().map(|point| point.span.clone()).collect();
    let lanes = match scope {
        // A failed `tenant add` can leave empty ranges in a cluster without tenants, and no flush locks those.
        Scope::All => lanes(cut, &Scope::of_tenant(TenantId::DEFAULT)),
        _ => lanes(cut, scope),
    };
    lanes.iter().all(|lane| stopped.outside(&lane.span).is_empty())
}

/// Returns the points of a flush among `stops` that has stopped only some keys of a tenant. Returns `None` if each of
/// `tenants` has stopped at one flush with all its keys, or has not stopped at all.
fn partial_flush(
    stops: &[FlushPoint],
    cut: &Cut,
    scope: &Scope,
    tenants: &[BackupTenant],
) -> Option<Vec<FlushPoint>> {
    let wanted: SpanSet = lanes(cut, scope).into_iter().map(|lane| lane.span).collect();
    tenants.iter().find_map(|tenant| {
        let spans = key_spans(tenant.id.spans());
        let keys: Vec<KeySpan> = spans.iter().flat_map(|span| wanted.inside(span)).collect();
        let has_keys = |point: &&FlushPoint| keys.iter().any(|span| span.overlap(&point.span).is_some());
        let id = stops
            .iter()
            .filter(has_keys)
            .min_by_key(|point| point.time_ms)?
            .id;
        let points: Vec<FlushPoint> = stops.iter().filter(|point| point.id == id).cloned().collect();
        let stopped: SpanSet = points.iter().map(|point| point.span.clone()).collect();
        (!stopped.covers(&keys)).then_some(points)
    })
}

/// Returns `cut` with the keys of `points` just before their flushes. All times stay, because the other keys may have
/// changed long after those flushes.
pub(crate) fn cut_holding_back(cut: &Cut, points: &[FlushPoint]) -> Cut {
    let mut held = cut_before(cut, points);
    held.time_ms = cut.time_ms;
    for range in &mut held.ranges {
        let original = cut.range_of(&range.position.span.start);
        range.time_ms = original.map_or(cut.time_ms, |original| original.time_ms);
    }
    held
}

/// Returns the cut that lies just before the `points` of one flush, all of which precede `cut`. Only keys outside the
/// scope may lack a point. They keep their positions in `cut`.
pub(crate) fn cut_before(cut: &Cut, points: &[FlushPoint]) -> Cut {
    let stopped: SpanSet = points.iter().map(|point| point.span.clone()).collect();
    let part_of = |range: &CutRange, span, version, time_ms| CutRange {
        position: Position { span, version },
        time_ms,
        ..*range
    };
    let mut ranges = Vec::new();
    for range in &cut.ranges {
        let Position { span, version } = &range.position;
        let others = stopped.outside(span).into_iter();
        ranges.extend(others.map(|span| part_of(range, span, *version, range.time_ms)));
        let before = |point: &FlushPoint| {
            Some(part_of(
                range,
                point.span.overlap(span)?,
                point.version - 1,
                point.time_ms,
            ))
        };
        ranges.extend(points.iter().filter_map(before));
    }
    ranges.sort_by(|one, other| one.position.span.start.cmp(&other.position.span.start));
    let pending = cut.pending.iter().filter(|event| !stopped.contains(&event.key));
    Cut {
        id: cut.id,
        time_ms: points
            .iter()
            .map(|point| point.time_ms)
            .fold(cut.time_ms, u64::min),
        ranges,
        pending: pending.cloned().collect(),
    }
}

/// Returns the keys of `scope` that `cut` leaves out.
pub(crate) fn gaps(cut: &Cut, scope: &Scope) -> SpanSet {
    let covered: SpanSet = cut
        .ranges
        .iter()
        .map(|range| range.position.span.clone())
        .collect();
    covered.complement(&scope.spans())
}

/// Returns the positions of `cut` for the keys of `scope`.
pub(crate) fn cursor_of(cut: &Cut, scope: &Scope) -> Cursor {
    let positions = lanes(cut, scope).into_iter().map(|lane| Position {
        span: lane.span,
        version: lane.target,
    });
    // Without a cursor the backup is still sound, and the next one starts a new chain.
    Cursor::from_positions(positions).unwrap_or_default()
}
