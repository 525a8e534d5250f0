//! Compares staged imports of the key `h`, and the feed that records them, with a model.

use super::{Range, piece, put, span};
use crate::head::{Summary, with_summary};
use crate::limits::{RECORDED_BYTES_MAX, RECORDED_PIECE_BYTES_MAX, STAGED_KEPT_MS};
use crate::record::Record;
use crate::spans::protocol::{Action, Adoption, Body, Effect, Read, Refusal, Reply, Write};
use crate::{CollectionChange, Slice, Stage, members};
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The parts of a collection with their values. A string is the value of the empty part.
type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

const PARTS: [&[u8]; 3] = [b"\0a", b"\0b", b"\0c"];

fn string(value: &[u8]) -> Contents {
    Contents::from([(Vec::new(), value.to_vec())])
}

/// Returns the size of the member rows of a collection whose values each have `value_bytes`.
fn member_bytes(value_bytes: usize) -> u64 {
    (PARTS.len() * (members::prefix(b"h", 0).len() + PARTS[0].len() + value_bytes)) as u64
}

/// Stages one member, and returns its generation unless the range refuses it.
fn stage(range: &mut Range, generation: Option<u64>, part: &[u8], value: &[u8]) -> Option<u64> {
    let write = Write {
        span: span("h", "h\0"),
        action: Action::Stage(Stage {
            key: Slice(b"h"),
            generation,
            keep_ms: STAGED_KEPT_MS,
            members: vec![(Slice(part), Slice(value))],
            value: None,
        }),
    };
    let answer = range.apply(write.encode());
    match Reply::decode(&answer).unwrap().body {
        Body::Staged {
            generation,
            kept_until,
        } => {
            assert_eq!(kept_until, range.time + u64::from(STAGED_KEPT_MS));
            Some(generation)
        }
        Body::Refused(Refusal::PiecesMissing) => None,
        other => panic!("{other:?}"),
    }
}

/// Returns `true` if the range accepts an adoption whose head states this size.
fn adopt(range: &mut Range, generation: u64, stated_bytes: u64, kept_until: u64) -> bool {
    let head = with_summary(piece(0).change.head.0, |summary| {
        summary.generation = generation;
        summary.member_bytes = stated_bytes;
    });
    let adoption = Adoption {
        key: Slice(b"h"),
        head: Slice(&head),
        deadline: None,
        kept_until,
    };
    range.write(span("h", "h\0"), Action::Adopt(adoption)).is_ok()
}

/// Returns the version and the contents of the key.
fn stored(range: &Range) -> (u64, Contents) {
    let record = Record::decode(range.imported_row()).unwrap();
    let Some(summary) = Summary::of(&record) else {
        return (record.version, string(&record.value));
    };
    let prefix = members::prefix(b"h", summary.generation);
    let member =
        |(row, value): (&Bytes, &Bytes)| Some((row.strip_prefix(&prefix[..])?.to_vec(), value.to_vec()));
    (record.version, range.rows.iter().filter_map(member).collect())
}

/// A reader of the feed, with its copy of the key.
#[derive(Default)]
struct Reader {
    position: u64,
    version: u64,
    contents: Contents,
    changes: usize,
}

impl Reader {
    /// Applies the new changes, and returns the version and the contents of the copy.
    fn catch_up(&mut self, range: &Range) -> Result<(u64, Contents), Refusal> {
        while self.position < range.version() {
            let answer = range.read(&Read::Changes(vec![(span("", ""), self.position)]));
            let (version, events) = match Reply::decode(&answer).unwrap().body {
                Body::Changes { version, events, .. } => (version, events),
                Body::Refused(refusal) => return Err(refusal),
                other => panic!("{other:?}"),
            };
            for event in events {
                assert!(event.version > self.version);
                self.version = event.version;
                self.changes += 1;
                self.apply(event.effect);
            }
            self.position = version;
        }
        Ok((self.version, self.contents.clone()))
    }

    fn apply(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Put { value, .. } => self.contents = string(value.0),
            Effect::Collection { change, .. } => {
                let change = CollectionChange::decode(change.0).unwrap();
                if change.is_new {
                    self.contents.clear();
                }
                for (part, value) in change.members {
                    self.contents.insert(part.0.to_vec(), value.unwrap().0.to_vec());
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_feed_records_an_import_in_pieces_unless_it_exceeds_the_limit_or_its_stated_size() {
    let value = vec![7; RECORDED_PIECE_BYTES_MAX as usize];
    let exact = member_bytes(value.len());
    for stated in [exact, exact - 1, RECORDED_BYTES_MAX + 1] {
        let mut range = Range::with_feed(1 << 30);
        range.apply(put("h", "old"));
        let mut generation = None;
        for part in PARTS {
            generation = stage(&mut range, generation, part, &value);
        }
        assert!(adopt(&mut range, generation.unwrap(), stated, 0));
        assert_eq!(stored(&range).1.len(), PARTS.len());
        let mut reader = Reader::default();
        let copy = reader.catch_up(&range);
        if stated == exact {
            assert!(copy == Ok(stored(&range)));
            assert_eq!(reader.changes, 1 + PARTS.len());
        } else {
            assert_eq!(copy.err(), Some(Refusal::Compacted));
        }
    }
}

/// The next request of an importer, which is the adoption once all parts are staged.
#[derive(Clone, Copy, Default)]
struct Request {
    generation: Option<u64>,
    kept_until: u64,
    staged_parts: usize,
    value: u8,
}

/// The state that the range should have.
#[derive(Default)]
struct Model {
    /// For each staged generation, the time until which it is kept, and its members.
    staged: BTreeMap<u64, (u64, Contents)>,
    /// The generation of the key, if it holds a collection.
    adopted: Option<u64>,
    /// All generations that the key has had.
    finished: Vec<u64>,
    contents: Contents,
    changes: usize,
}

impl Model {
    /// Applies `request` to the range and to the model. Returns the importer's next request, if it has one.
    fn send(&mut self, range: &mut Range, request: Request) -> Option<Request> {
        let Some(part) = PARTS.get(request.staged_parts) else {
            let generation = request.generation.unwrap();
            if let Some((_, contents)) = self.staged.remove(&generation) {
                self.contents = contents;
                self.adopted = Some(generation);
                self.finished.push(generation);
                self.changes += 1;
            }
            let is_recent = self.finished.contains(&generation) && range.time < request.kept_until;
            assert_eq!(
                adopt(range, generation, member_bytes(1), request.kept_until),
                is_recent || self.adopted == Some(generation)
            );
            return None;
        };
        let expected = match request.generation {
            Some(known) => self.staged.contains_key(&known).then_some(known),
            None => Some(range.version() + 1),
        };
        assert_eq!(stage(range, request.generation, part, &[request.value]), expected);
        let (until, contents) = self.staged.entry(expected?).or_default();
        *until = range.time + u64::from(STAGED_KEPT_MS);
        contents.insert(part.to_vec(), vec![request.value]);
        Some(Request {
            generation: expected,
            kept_until: *until,
            staged_parts: request.staged_parts + 1,
            ..request
        })
    }

    fn overwrite(&mut self, range: &mut Range) {
        range.apply(put("h", "string"));
        self.contents = string(b"string");
        self.adopted = None;
        self.changes += 1;
    }

    /// Sweeps the range, and checks that exactly the rows in use stay.
    fn sweep(&mut self, range: &mut Range) {
        self.staged.retain(|_, (until, _)| *until > range.time);
        let staged: usize = self.staged.values().map(|(_, contents)| contents.len()).sum();
        assert_eq!(
            range.member_rows(),
            staged + self.adopted.map_or(0, |_| PARTS.len())
        );
    }
}

proptest! {
    #[test]
    fn two_importers_with_late_copies_match_the_model(steps in prop::collection::vec((0..12u8, any::<u8>()), 1..80)) {
        let mut range = Range::with_feed(1 << 20);
        let mut model = Model::default();
        let mut reader = Reader::default();
        let mut importers: [Option<Request>; 2] = [None; 2];
        let mut sent: Vec<Request> = Vec::new();
        model.overwrite(&mut range);
        reader.catch_up(&range).unwrap();
        for (kind, number) in steps {
            match kind {
                0 => model.overwrite(&mut range),
                1 => model.sweep(&mut range),
                2 => range.time += u64::from(STAGED_KEPT_MS / 2) * u64::from(1 + number % 2),
                3 | 4 if !sent.is_empty() => {
                    model.send(&mut range, sent[usize::from(number) % sent.len()]);
                }
                _ => {
                    let importer = &mut importers[usize::from(number % 2)];
                    let request = importer.unwrap_or(Request { value: number, ..Request::default() });
                    sent.push(request);
                    *importer = model.send(&mut range, request);
                }
            }
            let actual = stored(&range);
            prop_assert_eq!(&actual.1, &model.contents);
            prop_assert_eq!(reader.catch_up(&range), Ok(actual));
            prop_assert_eq!(reader.changes, model.changes);
        }
    }
}
