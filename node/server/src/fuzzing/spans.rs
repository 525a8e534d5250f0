//! The fuzz target for the requests of feeds, fences and cuts, and for their answers.

use crate::admin::spans::peers::PeerCall;
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::CutId;
use flotilla_kv::spans::protocol::{Action, Body, Effect, Event, Piece, Read, Reply, Row, Write};
use flotilla_kv::spans::{self, Feed, KeySpan};
use flotilla_kv::txn::protocol::Attempt;
use flotilla_kv::{Answer, Applier, Slice, Span, StringCommand};
use flotilla_range::capture::{Capture, Captured, OpenIntent, Period};
use flotilla_router::requests::fuzzing::{cut_call, cut_call_seeds};
use multiraft::Timestamp;
use std::collections::BTreeMap;

const CUT: CutId = CutId {
    node: 1,
    incarnation: 2,
    number: 3,
};
const KEY: Slice<'_> = Slice(b"key");

/// Decodes `data` as each message of feeds and cuts, and checks its round trip. Applies it to a range that has a
/// feed, a change and a fence, evaluates it as a read there, and checks that the answers can be decoded.
pub fn span(data: &[u8]) -> bool {
    let write = Write::decode(data);
    let read = Read::decode(data);
    if write.is_some() || read.is_some() {
        serve(data);
    }
    let round_trips = [
        write.map(|write| Write::decode(&write.encode()) == Some(write)),
        read.map(|read| Read::decode(&read.encode()) == Some(read)),
        Reply::decode(data).map(|reply| Reply::decode(&reply.encode()) == Some(reply)),
        Capture::decode(data).map(|capture| Capture::decode(&capture.encode()) == Some(capture)),
        Captured::decode(data).map(|range| Captured::decode(&range.encode()) == Some(range)),
        PeerCall::decode(data).map(|call| PeerCall::decode(&call.encode()) == Some(call)),
    ];
    assert!(!round_trips.contains(&Some(false)));
    cut_call(data) || round_trips.contains(&Some(true))
}

fn serve(data: &[u8]) {
    let put = StringCommand::Put { key: KEY, value: KEY }.encode();
    let upkeep = StringCommand::Batch {
        operations: Vec::new(),
    }
    .encode();
    let [add_feed, fence, ..] = writes().map(|write| write.encode());
    let mut rows = BTreeMap::<Bytes, Bytes>::new();
    for payload in [&add_feed, &put, &fence, data, data, &put, &upkeep] {
        let mut applier = Applier::begin(&mut rows);
        let applied = applier.command(Timestamp(1000), payload);
        applier.finish();
        for answer in [applied, spans::evaluate(&rows, data, Timestamp(1000), Span::ALL)] {
            assert!(Reply::decode(&answer).is_some() || Answer::decode(answer).is_some());
        }
    }
}

fn between(start: &str, end: &str) -> KeySpan {
    KeySpan {
        start: start.into(),
        end: Some(end.into()),
    }
}

fn row() -> Row<'static> {
    Row {
        key: Slice(b"restored"),
        value: KEY,
        version: 4,
        deadline: Some(9000),
    }
}

/// Returns the only piece of a hash with one member row.
fn piece() -> Piece<'static> {
    const HEAD: &[u8] = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\x01\x01\0\x01\0\0";
    Piece {
        key: Slice(b"rows"),
        deadline: None,
        change: flotilla_kv::CollectionChange {
            head: Slice(HEAD),
            is_new: true,
            members: vec![(Slice(b"\0"), Some(KEY))],
        },
        earlier_members: 0,
        earlier_bytes: 0,
        is_last: true,
    }
}

fn writes() -> [Write<'static>; 10] {
    let name = "feed".to_owned();
    let restore = "restore";
    let feed = Feed {
        name,
        database: Some(0),
        prefix: Vec::new(),
        keep_ms: 5000,
        bytes_max: 1000,
    };
    let write = |action| Write {
        span: between("r", "s"),
        action,
    };
    [
        Write {
            span: KeySpan::default(),
            action: Action::AddFeed(feed),
        },
        write(Action::Fence {
            restore,
            version_min: 7,
            may_have_keys: true,
        }),
        write(Action::Load {
            restore,
            rows: vec![row()],
        }),
        write(Action::LoadCollections {
            restore,
            rows: vec![row()],
            pieces: vec![piece()],
        }),
        write(Action::Abort(restore)),
        write(Action::Unfence(restore)),
        write(Action::Import(vec![piece()])),
        write(Action::RemoveFeed("feed")),
        write(Action::Put(changes())),
        write(Action::Mirror {
            fence: restore,
            step: 1,
            changes: Some(changes()),
        }),
    ]
}

fn changes() -> Vec<flotilla_kv::Change<'static>> {
    vec![flotilla_kv::Change {
        key: row().key,
        content: flotilla_kv::Content::Collection(piece().change),
        deadline: Some(1),
    }]
}

fn captured() -> Captured {
    let attempt = Attempt {
        node: 1,
        incarnation: 2,
        number: 3,
    };
    Captured {
        period: Period {
            group: 2,
            term: 3,
            reshaped: 4,
        },
        bounds: between("a", "m"),
        version: 5,
        bytes: Some(6),
        time_ms: 1000,
        fence: None,
        intents: vec![OpenIntent {
            attempt,
            number: 5,
            first_key: b"b".into(),
            home: b"a".into(),
        }],
        records: Vec::new(),
    }
}

/// Returns an encoding of each request, and of each kind of answer that has fields.
pub fn span_seeds() -> Vec<Vec<u8>> {
    let span = || between("a", "m");
    let reads = [
        Read::Describe(span()),
        Read::Position(span()),
        Read::List(span()),
        Read::Changes(vec![(span(), 0), (between("m", "n"), 1)]),
    ];
    let effect = Effect::Put {
        value: KEY,
        deadline: None,
    };
    let events = vec![Event {
        key: KEY,
        version: 1,
        time_ms: 1000,
        effect,
    }];
    let bodies = [
        Body::MixedListing {
            version: 4,
            rows: vec![(row(), true)],
        },
        Body::Listing {
            version: 4,
            rows: vec![row()],
        },
        Body::Changes {
            version: 1,
            is_current: true,
            events,
        },
    ];
    let captured = captured();
    let calls = [
        PeerCall::Wait {
            group: 2,
            span: span(),
            version: 1,
            wait_ms: 500,
        },
        PeerCall::Read(CUT, span()),
    ];
    let mut seeds = writes().map(|write| write.encode()).to_vec();
    seeds.extend(reads.iter().map(Read::encode));
    seeds.extend(bodies.map(|body| Reply { end: Some(KEY), body }.encode()));
    seeds.extend([
        Capture {
            span: span(),
            with_transactions: true,
            pin: Some(CUT),
        }
        .encode(),
        captured.encode(),
    ]);
    seeds.extend(
        calls
            .iter()
            .map(PeerCall::encode)
            .chain(cut_call_seeds(CUT, captured)),
    );
    seeds.extend(purpose_seeds());
    seeds.extend(staging_seeds());
    seeds.into_iter().map(Vec::from).collect()
}

/// Returns the write, the read and the answer for the purpose of a fence.
fn purpose_seeds() -> [Bytes; 3] {
    let span = || between("t", "u");
    let action = Action::FenceFor {
        restore: "other",
        version_min: 7,
        may_have_keys: true,
        purpose: KEY,
    };
    let body = Body::Fences(vec![spans::protocol::FencedSegment {
        span: span(),
        restore: "other",
        state: spans::FenceState::Raised,
        purpose: KEY,
    }]);
    [
        Write { span: span(), action }.encode(),
        Read::Fences(KeySpan::default()).encode(),
        Reply { end: None, body }.encode(),
    ]
}

/// Returns the writes and the answer with which an import stages a collection.
fn staging_seeds() -> [Bytes; 3] {
    let stage = Action::Stage(flotilla_kv::Stage {
        key: KEY,
        generation: None,
        keep_ms: 5000,
        members: vec![(KEY, KEY)],
        value: None,
    });
    let adopt = Action::Adopt(spans::protocol::Adoption {
        key: KEY,
        head: piece().change.head,
        deadline: Some(9000),
        kept_until: 6000,
    });
    let write = |action| Write {
        span: between("key", "l"),
        action,
    };
    let body = Body::Staged {
        generation: 1,
        kept_until: 6000,
    };
    [
        write(stage).encode(),
        write(adopt).encode(),
        Reply { end: None, body }.encode(),
    ]
}
