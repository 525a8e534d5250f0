//! Reads and writes the stored rows of keys, in batches that each go to one range.

use bytes::Bytes;
use flotilla_backup::cut::{Cluster, wrong_response};
use flotilla_backup::pieces::{self, LOAD_MEMBERS_MAX, PIECE_BYTES_MAX};
use flotilla_backup::target::Routes;
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::DATABASE_PREFIX;
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest, SpanResponse};
use flotilla_kv::limits::LOADED_KEYS_MAX;
use flotilla_kv::spans::protocol::{Action, Body, Read, Reply, WantedRows, Write};
use flotilla_kv::{Answer, Change, Content, Slice};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The number of requests in flight.
pub(crate) const IN_FLIGHT: usize = 16;

/// The age at which the routes are fetched again. Ranges split often during an import.
const ROUTES_AGE_MAX: Duration = Duration::from_millis(500);

/// The name of a fence and the number of a step, or `None` for a write outside any fence.
pub(crate) type MirrorStep<'a> = Option<(&'a str, u64)>;

/// A cluster with its recent routes.
pub(crate) struct RowClient {
    pub(crate) cluster: Cluster,
    routes: RefCell<Option<(Instant, Rc<Routes>)>>,
}

/// Returns the request that applies `action` to `span`.
pub(crate) fn request(span: &KeySpan, action: Action<'_>) -> SpanRequest {
    let span = flotilla_kv::Span {
        start: &span.start,
        end: span.end.as_deref(),
    }
    .into();
    SpanRequest::WriteRows(Write { span, action }.encode())
}

/// Checks that all nodes accept requests for rows from this client, with one that changes nothing.
pub(crate) async fn check_support(cluster: &Cluster) -> Result<(), SpanError> {
    let nothing = |span| request(&span, Action::Put(Vec::new()));
    cluster.write_span(None, cluster.probed_span(), nothing).await
}

/// Returns `true` if the nodes accept requests for rows from this client, which needs the role admin. Without rows,
/// a client can write only into its own tenant, so a denial is an error unless the target is the default tenant.
pub(crate) async fn is_permitted(cluster: &Cluster) -> Result<bool, SpanError> {
    match check_support(cluster).await {
        Err(SpanError::Request(error)) if error.is_denied() && cluster.tenant().is_default() => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Returns the size of a changed member.
pub(crate) fn member_bytes((part, value): &(Slice<'_>, Option<Slice<'_>>)) -> usize {
    part.0.len() + value.map_or(0, |value| value.0.len())
}

impl RowClient {
    pub(crate) fn new(cluster: &Cluster) -> RowClient {
        RowClient {
            cluster: cluster.clone(),
            routes: RefCell::default(),
        }
    }

    pub(crate) async fn routes(&self) -> Result<Rc<Routes>, SpanError> {
        if let Some((fetched, routes)) = &*self.routes.borrow()
            && fetched.elapsed() < ROUTES_AGE_MAX
        {
            return Ok(routes.clone());
        }
        let routes = Rc::new(Routes::fetch(&self.cluster).await?);
        self.routes.replace(Some((Instant::now(), routes.clone())));
        Ok(routes)
    }

    /// Installs `changes`, which are sorted by their keys, in any order. Each must fit into a piece.
    pub(crate) async fn write(&self, step: MirrorStep<'_>, changes: &[Change<'_>]) -> Result<(), SpanError> {
        let routes = self.routes().await?;
        let batches = batches(changes, &routes, |change| match &change.content {
            Content::Deleted | Content::Staged { .. } | Content::StagedValues { .. } => (change.key.0, 0, 0),
            Content::String(value) => (change.key.0, value.0.len(), 0),
            Content::Collection(rows) => (
                change.key.0,
                rows.head.0.len() + rows.members.iter().map(member_bytes).sum::<usize>(),
                rows.members.len(),
            ),
        });
        // One entry changes a key only once.
        let batches = batches
            .into_iter()
            .flat_map(|batch| batch.chunk_by(|one, next| one.key < next.key));
        let writes = stream::iter(batches).map(|batch| {
            let span = pieces::span_of(
                &Bytes::copy_from_slice(batch[0].key.0),
                batch[batch.len() - 1].key.0,
            );
            self.cluster
                .write_span(routes.locate(&span.start).1, span, move |span| {
                    let changes =
                        batch[batch.partition_point(|change| *change.key.0 < span.start[..])..].to_vec();
                    match step {
                        Some((fence, step)) => request(
                            &span,
                            Action::Mirror {
                                fence,
                                step,
                                changes: Some(changes),
                            },
                        ),
                        None => request(&span, Action::Put(changes)),
                    }
                })
        });
        writes.buffer_unordered(IN_FLIGHT).try_collect().await
    }

    /// Returns an answer for each of `wanted`, which is sorted, and subtracts their size from `bytes_left`.
    /// If that reaches 0, the result is incomplete and must be discarded.
    pub(crate) async fn read(
        &self,
        wanted: &[WantedRows],
        bytes_left: &Cell<usize>,
    ) -> Result<Vec<Answer>, SpanError> {
        let routes = self.routes().await?;
        let batches = batches(wanted, &routes, |wanted| {
            let bytes = wanted.parts.as_ref().map_or(0, |parts| {
                parts.start.len() + parts.end.as_ref().map_or(0, Vec::len)
            });
            (&wanted.key, bytes, 0)
        });
        let reads = stream::iter(batches).map(async |batch| {
            let mut answers = Vec::with_capacity(batch.len());
            while let Some(rest @ [first, ..]) = batch.get(answers.len()..)
                && bytes_left.get() > 0
            {
                let request = SpanRequest::ReadRows(Read::Rows(rest.to_vec()).encode());
                let response = self.cluster.call(routes.locate(&first.key).1, &request).await?;
                answers.extend(answers_in(&response, bytes_left).ok_or_else(wrong_response)?);
            }
            Ok(answers)
        });
        reads.buffered(IN_FLIGHT).try_concat().await
    }
}

fn answers_in(response: &SpanResponse, bytes_left: &Cell<usize>) -> Option<Vec<Answer>> {
    let SpanResponse::Rows(reply) = response else {
        return None;
    };
    bytes_left.set(bytes_left.get().saturating_sub(reply.len()));
    match Reply::decode(reply)?.body {
        Body::Rows(answers) if !answers.is_empty() => answers
            .iter()
            .map(|answer| Answer::decode(reply.slice_ref(answer.0)))
            .collect(),
        _ => None,
    }
}

/// Divides sorted `items` into the contents of requests. `describe` returns an item's stored key, its further
/// size and its number of members. A batch lies in one range, and no key of another database lies between its
/// keys.
pub(crate) fn batches<'a, T>(
    items: &'a [T],
    routes: &Routes,
    describe: impl Fn(&'a T) -> (&'a [u8], usize, usize),
) -> Vec<&'a [T]> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut home = None;
    let mut totals = (0, 0);
    for (at, (key, bytes, members)) in items.iter().map(describe).enumerate() {
        let place = (
            routes.locate(key).0,
            flotilla_kv::database::split(key).0,
            key < DATABASE_PREFIX,
        );
        totals = (totals.0 + key.len() + bytes, totals.1 + members);
        let is_full =
            at - start == LOADED_KEYS_MAX || totals.0 > PIECE_BYTES_MAX || totals.1 > LOAD_MEMBERS_MAX;
        if home.replace(place).is_some_and(|home| home != place || is_full) {
            batches.push(&items[start..at]);
            start = at;
            totals = (key.len() + bytes, members);
        }
    }
    batches.extend(Some(&items[start..]).filter(|rest| !rest.is_empty()));
    batches
}
