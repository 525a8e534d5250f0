//! Translates between the native protocol's requests for spans and those of a range.
//!
//! The two have similar types, but evolve separately: the encoding of a log entry never changes, and a client's
//! messages may gain fields.

use bytes::Bytes;
use flotilla_access::HIDDEN;
use flotilla_client::internal::protocol::collections::{Piece, PieceTotals};
use flotilla_client::internal::protocol::spans::{
    Changes, Effect, Feed, FenceState, FencedSpan, FlushPoint, KeyEvent, KeySpan, Listing, Position, Record,
    Segment, SpanRefusal, SpanRequest, SpanResponse,
};
use flotilla_client::internal::protocol::{Reason, Rejection};
use flotilla_kv::spans::portable_head;
use flotilla_kv::spans::protocol::{self as range, Action, Body, Read, Refusal, Reply, Row, Write};
use flotilla_kv::{self as kv, Answer, CollectionChange, Failure, Slice};
use flotilla_range::view::collection_effect;
use flotilla_router::service::Kind;

/// The start of the name of a fence that an import raises around one key. The key follows it.
const KEY_FENCE_NAME_START: &str = "import of key ";

/// Returns the name of a fence for a log, or for a client that may not see all names of keys.
pub fn fence_name_without_key(name: &str) -> String {
    if name.starts_with(KEY_FENCE_NAME_START) {
        format!("{KEY_FENCE_NAME_START}{HIDDEN}")
    } else {
        name.to_owned()
    }
}

/// Returns the routing key, the kind and the payload of the range's request. Returns `None` for a request that no
/// range serves.
pub fn request(request: &SpanRequest) -> Option<(Bytes, Kind, Bytes)> {
    let read = |span: &KeySpan, read: Read| Some((span.start.clone(), Kind::Read, read.encode()));
    let (span, action) = match request {
        SpanRequest::Describe(span) => return read(span, Read::Describe(owned(span))),
        SpanRequest::ListFences(span) => return read(span, Read::Fences(owned(span))),
        SpanRequest::Position(span) => return read(span, Read::Position(owned(span))),
        SpanRequest::List(span) => return read(span, Read::List(owned(span))),
        SpanRequest::Changes { after, .. } => {
            return read(&after.first()?.span, Read::Changes(positions(after)));
        }
        SpanRequest::ChangesUntilFlush(after) => {
            return read(&after.first()?.span, Read::ChangesUntilFlush(positions(after)));
        }
        SpanRequest::WriteRows(entry) => {
            let write = Write::decode(entry).filter(|write| {
                matches!(
                    write.action,
                    Action::Put(_) | Action::Mirror { .. } | Action::Stage(_) | Action::Adopt(_)
                )
            })?;
            return Some((write.span.start.into(), Kind::Write, entry.clone()));
        }
        SpanRequest::ReadRows(query) => {
            let key = match Read::decode(query)? {
                Read::Rows(wanted) => wanted.into_iter().next()?.key,
                Read::Keys(span) => span.start,
                _ => return None,
            };
            return Some((key.into(), Kind::Read, query.clone()));
        }
        _ => write_of(request)?,
    };
    Some((
        span.start.clone(),
        Kind::Write,
        Write {
            span: owned(span),
            action,
        }
        .encode(),
    ))
}

fn positions(after: &[Position]) -> Vec<(kv::spans::KeySpan, u64)> {
    after
        .iter()
        .map(|position| (owned(&position.span), position.version))
        .collect()
}

/// Returns the span and the action of the log entry for `request`, or `None` if it is not a valid write.
fn write_of(request: &SpanRequest) -> Option<(&KeySpan, Action<'_>)> {
    Some(match request {
        SpanRequest::AddFeed(span, feed) => (span, Action::AddFeed(stored_feed(feed))),
        SpanRequest::RemoveFeed(span, name) => (span, Action::RemoveFeed(name)),
        SpanRequest::Fence {
            span,
            restore,
            version_min,
            may_have_keys,
        } => (
            span,
            Action::Fence {
                restore,
                version_min: *version_min,
                may_have_keys: *may_have_keys,
            },
        ),
        SpanRequest::Load {
            span,
            restore,
            records,
        } => (
            span,
            Action::Load {
                restore,
                rows: records.iter().map(row).collect(),
            },
        ),
        SpanRequest::LoadCollections {
            span,
            restore,
            records,
            earlier,
        } => (span, load(restore.as_deref(), records, *earlier)?),
        SpanRequest::Abort(span, restore) => (span, Action::Abort(restore)),
        SpanRequest::Unfence(span, restore) => (span, Action::Unfence(restore)),
        SpanRequest::FenceFor {
            span,
            name,
            version_min,
            may_have_keys,
            purpose,
        } => (
            span,
            Action::FenceFor {
                restore: name,
                version_min: *version_min,
                may_have_keys: *may_have_keys,
                purpose: Slice(purpose),
            },
        ),
        _ => return None,
    })
}

/// Returns the action for `LoadCollections`, or `None` if it has a string but names no restore.
fn load<'a>(restore: Option<&'a str>, records: &'a [Record], earlier: PieceTotals) -> Option<Action<'a>> {
    let strings = records.iter().filter(|record| record.collection.is_none());
    let rows: Vec<Row<'a>> = strings.map(row).collect();
    let pieces = records
        .iter()
        .filter_map(|record| piece(record, earlier))
        .collect();
    match restore {
        Some(restore) => Some(Action::LoadCollections {
            restore,
            rows,
            pieces,
        }),
        None => rows.is_empty().then_some(Action::Import(pieces)),
    }
}

fn piece(record: &Record, earlier: PieceTotals) -> Option<range::Piece<'_>> {
    let piece = record.collection.as_ref()?;
    let members = piece.members.iter();
    let members = members.map(|member| (Slice(&member.part), member.value.as_deref().map(Slice)));
    Some(range::Piece {
        key: Slice(&record.key),
        deadline: record.deadline,
        change: CollectionChange {
            head: Slice(&record.value),
            is_new: piece.from.is_empty(),
            members: members.collect(),
        },
        earlier_members: earlier.members,
        earlier_bytes: earlier.bytes,
        is_last: piece.next.is_none(),
    })
}

/// Returns the response for a range's reply. Returns `None` for `Indexing`, which a client never sees, and for a
/// malformed change of a collection.
pub fn response(reply: Reply<'_>) -> Option<SpanResponse> {
    let end = reply.end.map(copy);
    Some(match reply.body {
        Body::Done => SpanResponse::Done { end },
        Body::Segments {
            segments,
            history_bytes,
        } => SpanResponse::Segments {
            end,
            segments: segments.into_iter().map(segment).collect(),
            history_bytes,
        },
        Body::Listing { version, rows } => SpanResponse::Listing(Listing {
            end,
            version,
            records: rows.into_iter().map(|row| record((row, false))).collect(),
        }),
        Body::MixedListing { version, rows } => SpanResponse::Listing(Listing {
            end,
            version,
            records: rows.into_iter().map(record).collect(),
        }),
        Body::Changes {
            version,
            is_current,
            events,
        } => SpanResponse::Changes(Changes {
            end,
            version,
            is_current,
            events: events.into_iter().map(event).collect::<Option<_>>()?,
        }),
        Body::Rows(_) | Body::Staged { .. } | Body::Keys(_) => SpanResponse::Rows(reply.encode()),
        Body::Fences(fences) => SpanResponse::Fences {
            end,
            fences: fences.into_iter().map(fenced_span).collect(),
        },
        Body::Indexing => return None,
        Body::Refused(refusal) => SpanResponse::Refused(match refusal {
            Refusal::NoFeed => SpanRefusal::NoFeed,
            Refusal::Compacted => SpanRefusal::Compacted,
            Refusal::Fenced(restore) => SpanRefusal::Fenced(restore),
            Refusal::NotFenced => SpanRefusal::NotFenced,
            Refusal::NotEmpty => SpanRefusal::NotEmpty,
            Refusal::TooMany => SpanRefusal::TooMany,
            Refusal::PiecesMissing => SpanRefusal::PiecesMissing,
            Refusal::Flushed(point) => SpanRefusal::Flushed(Box::new(flush_point(point))),
        }),
    })
}

fn flush_point(point: kv::spans::FlushPoint) -> FlushPoint {
    FlushPoint {
        span: KeySpan {
            start: point.span.start.into(),
            end: point.span.end.map(Bytes::from),
        },
        tenant: point.scope.tenant.0,
        database: point.scope.number,
        version: point.version,
        time_ms: point.time_ms,
        is_recorded: point.is_recorded,
        id: point.id,
    }
}

/// Returns the rejection for an answer that is not a [`Reply`].
pub fn rejection(answer: Bytes) -> Rejection {
    match Answer::decode(answer) {
        Some(Answer::Failed(Failure::WrongRange)) => Rejection::Refused(Reason::Moved),
        Some(Answer::Failed(Failure::Locked)) => Rejection::Refused(Reason::Overloaded),
        Some(Answer::Failed(Failure::Undecodable)) => malformed(),
        Some(Answer::Failed(failure)) => Rejection::BadRequest(failure.to_string()),
        _ => Rejection::Unknown,
    }
}

pub fn malformed() -> Rejection {
    Rejection::BadRequest(
        "invalid request: a span must not be empty, positions must follow each other without a gap, and records \
         must be well formed, in key order and within their span"
            .to_owned(),
    )
}

/// Returns a span in the form that ranges use.
pub fn owned(span: &KeySpan) -> kv::spans::KeySpan {
    let start = span.start.to_vec();
    let end = span.end.as_deref().map(<[u8]>::to_vec);
    kv::spans::KeySpan { start, end }
}

fn stored_feed(feed: &Feed) -> kv::spans::Feed {
    let Feed {
        name,
        database,
        prefix,
        keep_ms,
        bytes_max,
    } = feed.clone();
    kv::spans::Feed {
        name,
        database,
        prefix: prefix.into(),
        keep_ms,
        bytes_max,
    }
}

fn segment(segment: kv::spans::Segment) -> Segment {
    let feed = |kv::spans::Feed {
                    name,
                    database,
                    prefix,
                    keep_ms,
                    bytes_max,
                }| Feed {
        name,
        database,
        prefix: prefix.into(),
        keep_ms,
        bytes_max,
    };
    Segment {
        span: client_span(segment.span),
        feeds: segment.feeds.into_iter().map(feed).collect(),
        fence: segment
            .fence
            .map(|fence| (fence.restore, fence_state(fence.state))),
    }
}

fn fenced_span(fenced: range::FencedSegment<'_>) -> FencedSpan {
    FencedSpan {
        span: client_span(fenced.span),
        name: fenced.restore.to_owned(),
        state: fence_state(fenced.state),
        purpose: copy(fenced.purpose),
    }
}

fn client_span(span: kv::spans::KeySpan) -> KeySpan {
    KeySpan {
        start: span.start.into(),
        end: span.end.map(Bytes::from),
    }
}

fn fence_state(state: kv::spans::FenceState) -> FenceState {
    match state {
        kv::spans::FenceState::Raised => FenceState::Raised,
        kv::spans::FenceState::Loaded | kv::spans::FenceState::Mirroring(_) => FenceState::Loaded,
        kv::spans::FenceState::Aborted => FenceState::Aborted,
        kv::spans::FenceState::Partial => FenceState::Partial,
    }
}

fn row(record: &Record) -> Row<'_> {
    Row {
        key: Slice(&record.key),
        value: Slice(&record.value),
        version: 0,
        deadline: record.deadline,
    }
}

fn record((row, is_collection): (Row<'_>, bool)) -> Record {
    Record {
        key: copy(row.key),
        value: if is_collection {
            portable_head(row.value.0)
        } else {
            copy(row.value)
        },
        version: row.version,
        deadline: row.deadline,
        collection: is_collection.then(Piece::default),
    }
}

fn event(
    range::Event {
        key,
        version,
        time_ms,
        effect,
    }: range::Event<'_>,
) -> Option<KeyEvent> {
    let effect = match effect {
        range::Effect::Put { value, deadline } => Effect::Put {
            value: copy(value),
            deadline,
        },
        range::Effect::Collection { change, deadline } => {
            collection_effect(&CollectionChange::decode(change.0)?, deadline)
        }
        range::Effect::Deleted => Effect::Deleted,
        range::Effect::Expired => Effect::Expired,
    };
    Some(KeyEvent {
        key: copy(key),
        version,
        time_ms,
        effect,
    })
}

fn copy(slice: Slice<'_>) -> Bytes {
    Bytes::copy_from_slice(slice.0)
}
