//! The fuzzing entry points and the seeds for cursors, and for the messages about spans of keys.

use crate::cursor::{Cursor, text};
use crate::internal::protocol::collections::{Head, Member, Piece, PieceTotals};
use crate::internal::protocol::spans::{
    Changes, Cut, CutId, CutRange, Effect, Feed, FenceState, FencedSpan, KeyEvent, KeySpan, Listing,
    Position, Record, Segment, SpanRefusal, SpanRequest, SpanResponse,
};
use crate::internal::protocol::starts::{NodeStarts, ProcessStart, StartReport};
use crate::witness::{Sightings, Witness};

const CUT: CutId = CutId {
    node: 1,
    incarnation: 2,
    number: 300,
};

/// Decodes the response to a request for a span, and returns `true` if it is valid.
///
/// # Panics
///
/// Panics if the response changes when it is encoded and decoded again.
pub fn span_response(data: &[u8]) -> bool {
    Head::read(data);
    if let Some((response, Some(report))) = SpanResponse::read_with_starts(data) {
        let witness = Witness::default();
        witness.check(&witness.sightings(), &report);
        assert_eq!(Sightings::decode(&witness.to_bytes()), Some(witness.sightings()));
        let again = SpanResponse::read_with_starts(&response.encode_with_starts(&report));
        assert_eq!(again, Some((response, Some(report))));
    }
    let Some(response) = SpanResponse::read(data) else {
        return false;
    };
    let again = SpanResponse::read(&response.encode());
    assert_eq!(
        again,
        Some(response),
        "a decoded response must survive a round trip"
    );
    true
}

/// Decodes a cursor, and returns `true` if it is valid. `data` is either the text or, because a fuzzer cannot
/// guess a checksum, the body within the text.
///
/// # Panics
///
/// Panics if the cursor changes when it is written and parsed again.
pub fn cursor(data: &[u8]) -> bool {
    Witness::from_bytes(data);
    let parsed: Option<Cursor> = str::from_utf8(data).ok().and_then(|text| text.parse().ok());
    let bodies =
        [text::PLAIN_FORMAT, text::SIGHTINGS_FORMAT].map(|format| text::decode_body(format, data).ok());
    let mut is_valid = false;
    for cursor in bodies.into_iter().flatten().chain(parsed) {
        let again = cursor.to_string().parse();
        assert_eq!(again, Ok(cursor), "a decoded cursor must survive a round trip");
        is_valid = true;
    }
    is_valid
}

/// Returns a seed corpus for [`cursor`], with a cursor in the middle of a list, without and with sightings.
pub fn cursor_seeds() -> Vec<Vec<u8>> {
    let mut cursor = Cursor::from_parts(Vec::new(), KeySpan::of_prefix(0, b"")).expect("the spans are valid");
    cursor.cluster = Some(300);
    cursor.advance(b"", Some(b"b"), 7);
    cursor.advance(b"b", Some(b"c"), 1 << 40);
    let mut seeds = vec![cursor.to_string().into_bytes(), text::encode_body(&cursor)];
    cursor.sightings = Sightings::decode(&[1, 1, 2, 3, 4]).expect("the bytes are one sighting");
    seeds.push(text::encode_body(&cursor));
    seeds
}

fn span() -> KeySpan {
    KeySpan::of_prefix(0, b"a").remove(0)
}

fn position() -> Position {
    Position {
        span: span(),
        version: 300,
    }
}

fn feed() -> Feed {
    Feed {
        name: "feed".to_owned(),
        database: Some(0),
        prefix: "a".into(),
        keep_ms: 3_600_000,
        bytes_max: 64 << 20,
    }
}

fn members() -> Vec<Member> {
    let member = |value| Member {
        part: "part".into(),
        value,
    };
    vec![member(Some("value".into())), member(None)]
}

fn records() -> Vec<Record> {
    let record = |collection| Record {
        key: "a1".into(),
        value: "value".into(),
        version: 7,
        deadline: Some(1 << 40),
        collection,
    };
    let piece = Piece {
        from: "p".into(),
        next: Some("q".into()),
        members: members(),
    };
    vec![record(None), record(Some(piece))]
}

fn events() -> Vec<KeyEvent> {
    let put = Effect::Put {
        value: "value".into(),
        deadline: Some(1 << 41),
    };
    let collection = Effect::Collection {
        head: "head".into(),
        deadline: None,
        is_new: false,
        members: members(),
    };
    let event = |(version, effect)| KeyEvent {
        key: "a1".into(),
        version,
        time_ms: 1 << 40,
        effect,
    };
    (7..)
        .zip([put, Effect::Deleted, Effect::Expired, collection])
        .map(event)
        .collect()
}

/// Returns one request of each kind.
pub(super) fn requests() -> Vec<SpanRequest> {
    let name = || "name".to_owned();
    vec![
        SpanRequest::Describe(KeySpan::ALL),
        SpanRequest::AddFeed(span(), feed()),
        SpanRequest::RemoveFeed(span(), name()),
        SpanRequest::Position(span()),
        SpanRequest::List(span()),
        SpanRequest::Changes {
            after: vec![position()],
            wait_ms: 5000,
        },
        SpanRequest::Fence {
            span: span(),
            restore: name(),
            version_min: 1 << 40,
            may_have_keys: true,
        },
        SpanRequest::Load {
            span: span(),
            restore: name(),
            records: records(),
        },
        SpanRequest::Abort(span(), name()),
        SpanRequest::Unfence(span(), name()),
        SpanRequest::Cut {
            span: span(),
            pin: true,
        },
        SpanRequest::KeepCut(CUT),
        SpanRequest::ReadCut {
            cut: CUT,
            node: 3,
            span: span(),
            from: Some("part".into()),
        },
        SpanRequest::ReleaseCut(CUT),
        SpanRequest::LoadCollections {
            span: span(),
            restore: Some(name()),
            records: records(),
            earlier: PieceTotals {
                members: 2,
                bytes: 300,
            },
        },
        SpanRequest::CutAround {
            span: span(),
            pin: true,
            fences: vec![(span(), name())],
        },
        SpanRequest::FenceFor {
            span: span(),
            name: name(),
            version_min: 1 << 40,
            may_have_keys: true,
            purpose: "purpose".into(),
        },
        SpanRequest::ListFences(span()),
        SpanRequest::ChangesUntilFlush(vec![Position {
            span: span(),
            version: 7,
        }]),
    ]
}

/// Returns a seed corpus for [`span_response`], with each response, refusal, effect and state of a fence.
pub fn span_response_seeds() -> Vec<Vec<u8>> {
    let segment = |state| Segment {
        span: span(),
        feeds: vec![feed()],
        fence: Some(("name".to_owned(), state)),
    };
    let range = CutRange {
        position: position(),
        node: 3,
        bytes: Some(1 << 20),
        time_ms: 1 << 40,
    };
    let responses = [
        SpanResponse::Done { end: None },
        SpanResponse::Segments {
            end: span().end,
            segments: [
                FenceState::Raised,
                FenceState::Loaded,
                FenceState::Aborted,
                FenceState::Partial,
            ]
            .map(segment)
            .into(),
            history_bytes: 300,
        },
        SpanResponse::Listing(Listing {
            end: span().end,
            version: 300,
            records: records(),
        }),
        SpanResponse::Changes(Changes {
            end: span().end,
            version: 300,
            is_current: true,
            events: events(),
        }),
        SpanResponse::Cut(Cut {
            id: CUT,
            time_ms: 1 << 40,
            ranges: vec![range],
            pending: events(),
        }),
    ];
    let refusals = [
        SpanRefusal::NoFeed,
        SpanRefusal::Compacted,
        SpanRefusal::Fenced("name".to_owned()),
        SpanRefusal::NotFenced,
        SpanRefusal::NotEmpty,
        SpanRefusal::TooMany,
        SpanRefusal::CutFailed("why".to_owned()),
        SpanRefusal::CutLost("why".to_owned()),
        SpanRefusal::PiecesMissing,
        SpanRefusal::Flushed(Box::new(crate::internal::protocol::spans::FlushPoint {
            tenant: 0,
            span: span(),
            database: Some(1),
            version: 8,
            time_ms: 9,
            is_recorded: true,
            id: [1, 2, 3],
        })),
    ];
    let all = responses.into_iter().chain(refusals.map(SpanResponse::Refused));
    let all = all
        .map(|response| response.encode())
        .chain([with_starts(), fences().encode()]);
    all.map(Vec::from).collect()
}

fn fences() -> SpanResponse {
    let fences = vec![FencedSpan {
        span: span(),
        name: "name".to_owned(),
        state: FenceState::Loaded,
        purpose: "purpose".into(),
    }];
    SpanResponse::Fences { end: None, fences }
}

/// Returns a response that a report of starts follows.
fn with_starts() -> bytes::Bytes {
    let starts = vec![ProcessStart {
        incarnation: 2,
        process: 3,
        record: 4,
    }];
    let node = 1;
    let record = 5;
    let report = StartReport {
        nodes: vec![NodeStarts { node, record, starts }],
        lost: vec![6],
    };
    SpanResponse::Done { end: None }.encode_with_starts(&report)
}
