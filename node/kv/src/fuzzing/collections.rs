//! The fuzz target for the heads and members of collections, and for the requests that work on them.
//!
//! An import or a restore may store any collection that `CollectionChange::is_valid` accepts, even if its head and its
//! members contradict each other. No request may panic on such a collection.

use crate::collection::Context;
use crate::head::{self, Kind, Summary};
use crate::keyspace::budget::Budget;
use crate::limits::PACKED_BYTES_MAX;
use crate::long_value::{LongValue, ValueId};
use crate::query::fetch::Members;
use crate::record::Record;
use crate::state::{Counters, user_row};
use crate::types::array::{Aggregate, ArrayOperation, Grep, Indexes, Predicate};
use crate::types::bitfield::{BitfieldOperation, Field, FieldAccess, Overflow};
use crate::types::bitmap::{BitOperation, BitQuery, Section};
use crate::types::draw::{DrawOperation, DrawPurpose};
use crate::types::hash::{FieldAction, FieldOperation, HashOperation};
use crate::types::hyperloglog::HyperLogLogOperation;
use crate::types::list::{End, ListOperation};
use crate::types::reap::ReapOperation;
use crate::types::set::SetOperation;
use crate::types::sorted_set::{AddOptions, SortedSetOperation};
use crate::types::stream::{
    Attempt, Deletion, GroupChange, Id, Identity, NewId, Position, Read, Reader, References, Release,
    ReleaseMode, Retention, StreamOperation, Threshold, Trim,
};
use crate::types::substring::SubstringOperation;
use crate::types::text::{SubsequenceOutput, TextOperation};
use crate::{
    Answer, Applier, Change, CollectionChange, Command, Content, Direction, Effect, Install, KeyCommand,
    Lifetime, Query, Slice, Stage, StagedValue, Typed, TypedOperation, Watched, evaluate, members,
};
use bytes::Bytes;
use multiraft::{Queried, Timestamp};
use std::collections::BTreeMap;

type Rows = BTreeMap<Bytes, Bytes>;

/// The keys that hold the input's collection.
const KEYS: [Slice<'_>; 2] = [Slice(b"a"), Slice(b"b")];
const NOW: Timestamp = Timestamp(1_000);
/// The names of the members in the seeds. The first one is also the name of a stream's group and of its consumer.
const NAMES: [Slice<'_>; 3] = [Slice(&[1]), Slice(b"2"), Slice(b"three")];
/// For each variant of `TypedOperation`, the type that it works on and the number of its operations that have seeds.
const OPERATIONS: [(Kind, u8); 12] = [
    (Kind::Hash, 17),
    (Kind::List, 13),
    (Kind::SortedSet, 18),
    (Kind::List, 1),
    (Kind::Set, 15),
    (Kind::Set, 3),
    (Kind::Set, 1),
    (Kind::Stream, 15),
    (Kind::Hash, 1),
    (Kind::SortedSet, 4),
    (Kind::Hash, 4),
    (Kind::Hash, 2),
];

/// The first variant of `TypedOperation` whose seeds have fields with deadlines.
const FIELDS: u8 = 10;

/// Installs the collection with which `data` begins, and runs the rest as a query and twice as a command. Checks that
/// every answer can be decoded. Returns `true` if the collection and the request are valid.
pub fn collection(data: &[u8]) -> bool {
    let Ok((change, request)) = postcard::take_from_bytes::<CollectionChange<'_>>(data) else {
        return false;
    };
    let mut rows = Rows::new();
    // A few bytes can describe a long sparse string, whose value would exceed the memory that a decoder may use.
    if Summary::decode(change.head.0).is_some_and(|head| head.kind == Kind::String && head.length > 1 << 16) {
        return false;
    }
    if apply(&mut rows, &install(&change, None).encode()) != Answer::Done {
        return false;
    }
    if let Queried::Answer(answer) = evaluate(&rows, request, Timestamp(NOW.0 + 1)) {
        Answer::decode(answer).expect("a query answers with an answer");
    }
    for reap in [ReapOperation::HiddenRows, ReapOperation::ExpiredFields] {
        apply(&mut rows, request);
        let mut applier = Applier::begin(&mut rows);
        applier.command(Timestamp(NOW.0 + 1), &encode(&KEYS[..1], reap));
        applier.finish();
    }
    Command::decode(request).is_ok() || Query::decode(request).is_ok()
}

fn apply(rows: &mut Rows, command: &[u8]) -> Answer {
    let mut applier = Applier::begin(rows);
    let answer = applier.command(NOW, command);
    applier.finish();
    Answer::decode(answer).expect("apply answers with an answer")
}

/// Returns the command that installs `change` at both keys if they have this version.
fn install<'a>(change: &CollectionChange<'a>, version: Option<u64>) -> Command<'a> {
    let change = |key| Change {
        key,
        content: Content::Collection(change.clone()),
        deadline: None,
    };
    Command::Install(Install {
        grows: true,
        sampled: None,
        checks: KEYS.map(|key| Watched { key, version }).into(),
        changes: KEYS.map(change).into(),
        field_deadlines: Vec::new(),
        receipt: None,
        omits_changes: false,
    })
}

/// Encodes an operation on `keys`, as a command or as a query.
fn encode<'a>(keys: &[Slice<'a>], operation: impl Into<TypedOperation<'a>>) -> Bytes {
    let keys = keys.to_vec();
    let seed = 0;
    let operation = operation.into();
    let typed = Typed {
        keys,
        seed,
        operation,
        orders_whole_names: false,
    };
    match typed.effect() {
        Effect::Reads => Query::Typed(typed).encode(),
        Effect::Shrinks | Effect::Grows | Effect::Extends(_) => Command::Typed(typed).encode(),
    }
}

/// Returns the operations that add a member to a collection, and that remove it again. `number` must increase.
fn add_and_remove(kind: Kind, name: Slice<'_>, number: u32) -> [TypedOperation<'_>; 2] {
    let names = vec![name];
    let id = Id {
        ms: number.into(),
        sequence: 1,
    };
    match kind {
        Kind::Hash => [
            HashOperation::Set(vec![(name, name)]).into(),
            HashOperation::Delete(names).into(),
        ],
        Kind::Set => [
            SetOperation::Add(names.clone()).into(),
            SetOperation::Remove(names).into(),
        ],
        Kind::List => [
            ListOperation::Push(End::Right, names).into(),
            ListOperation::Pop(End::Right, None).into(),
        ],
        Kind::SortedSet => [
            SortedSetOperation::Add(AddOptions::default(), vec![(f64::from(number).into(), name)]).into(),
            SortedSetOperation::Remove(names).into(),
        ],
        Kind::Array => [
            ArrayOperation::Set(number.into(), names).into(),
            ArrayOperation::Delete(vec![number.into()]).into(),
        ],
        Kind::String => [1, 0].map(|bit| {
            let offset = u64::from(number) << 17;
            SubstringOperation::SetBit {
                offset,
                bit: bit == 1,
                bytes_max: u64::MAX,
            }
            .into()
        }),
        Kind::Stream => {
            let add = StreamOperation::Add {
                id: NewId::Exactly(id),
                fields: vec![name; 2],
                trim: None,
                creates: true,
            };
            [add.into(), StreamOperation::Delete(Ok(vec![id])).into()]
        }
    }
}

/// Returns the operations that give a stream a group with a consumer and pending entries.
fn consume() -> [TypedOperation<'static>; 2] {
    let create = GroupChange::Create {
        after: Ok(Some(Id { ms: 0, sequence: 0 })),
        entries_read: None,
        creates_stream: false,
    };
    let read = Read {
        positions: vec![Ok(Position::New)],
        count: 2,
        reader: Some(Reader {
            group: NAMES[0],
            consumer: NAMES[0],
            acknowledges: false,
        }),
        attempt: Attempt::Only,
    };
    [
        StreamOperation::ChangeGroup(NAMES[0], create).into(),
        StreamOperation::Read(read).into(),
    ]
}

/// Returns an encoded collection with three members. It stays large once it has had a long member.
fn sample(kind: Kind, is_large: bool, has_deadlines: bool) -> Vec<u8> {
    encoded_sample(&sample_rows(kind, is_large, has_deadlines))
}

/// Returns the rows of the collection that [`sample`] encodes.
fn sample_rows(kind: Kind, is_large: bool, has_deadlines: bool) -> Rows {
    let mut rows = Rows::new();
    let long = vec![7; PACKED_BYTES_MAX];
    let mut operations = Vec::new();
    for (number, name) in (1..).zip(NAMES) {
        operations.extend(add_and_remove(kind, name, number).into_iter().take(1));
    }
    operations.extend(
        add_and_remove(kind, Slice(&long), 9)
            .into_iter()
            .filter(|_| is_large),
    );
    operations.extend(consume().into_iter().filter(|_| kind == Kind::Stream));
    for operation in operations {
        apply(&mut rows, &encode(&KEYS[..1], operation));
    }
    if has_deadlines {
        for (field, ms) in [(NAMES[0], 9000), (NAMES[1], 1)] {
            apply(
                &mut rows,
                &encode(
                    &KEYS[..1],
                    FieldOperation {
                        action: FieldAction::Get,
                        lifetime: Lifetime::After(ms),
                        fields: vec![field],
                    },
                ),
            );
        }
    }
    rows
}

/// Returns the encoded collection at the first key.
fn encoded_sample(rows: &Rows) -> Vec<u8> {
    let record = Record::decode(rows[&user_row(KEYS[0].0)].clone()).expect("a key's row is a record");
    let members = rows
        .iter()
        .filter_map(|(row, value)| Some((Slice(members::split(row)?.2), Some(Slice(value)))));
    CollectionChange {
        head: Slice(&record.value),
        is_new: true,
        members: members.collect(),
    }
    .encode()
}

/// Returns an encoded collection in which all but the last part of the last family are hidden.
fn with_hidden_rows(sample: &[u8]) -> Vec<u8> {
    let change = CollectionChange::decode(sample).expect("it was just encoded");
    let (summary, mut body) = head::decode_head(change.head.0).expect("it is valid");
    let (low, high) = body.extents[body.extents.len() - 1];
    body.hidden.add(low.0.to_vec(), high.0.to_vec());
    let head = head::encode(
        &Summary {
            due: Some(0),
            ..summary
        },
        &(&body, &body.hidden),
    );
    CollectionChange {
        head: Slice(&head),
        ..change
    }
    .encode()
}

/// Returns an encoded operation, given the numbers of its type and its variant. The bytes of its arguments are 1, so
/// that they name the first member. For a stream, most are 0 instead, because 1 would mark an argument as malformed.
fn operation(kind: Kind, numbers: [u8; 2]) -> Bytes {
    let bytes = [&numbers[..], &[1; 2], &[u8::from(kind != Kind::Stream); 64]].concat();
    let (operation, _) =
        postcard::take_from_bytes::<TypedOperation<'_>>(&bytes).expect("the operation exists");
    encode(&KEYS, operation)
}

/// Returns seed inputs with the requests of programs and with every operation, on packed and on large collections.
pub fn collection_seeds() -> Vec<Vec<u8>> {
    let [key, to] = KEYS;
    let list = sample(Kind::List, true, false);
    let members = Members {
        key,
        version: 1,
        start: Slice(&[]),
        end: Slice(&[9]),
        direction: Direction::Backward,
        count: 2,
        holder: Some(7),
    };
    let change = CollectionChange::decode(&list).expect("it was just encoded");
    let requests = [
        Query::Heads {
            keys: KEYS.into(),
            reservation: None,
        }
        .encode(),
        Query::Members(members).encode(),
        Query::Release { key, holder: 7 }.encode(),
        Query::Describe { key }.encode(),
        install(&change, Some(1)).encode(),
        KeyCommand::Rename {
            key,
            to,
            absent: false,
        }
        .encode(),
    ];
    let mut seeds: Vec<Vec<u8>> = requests.map(|request| [&list[..], &request].concat()).into();

    for (number, (kind, count)) in (0..).zip(OPERATIONS) {
        let samples = [true, false].map(|is_large| sample(kind, is_large, number >= FIELDS));
        let variants = (0..count).zip(samples.iter().cycle());
        seeds.extend(
            variants.map(|(variant, sample)| [&sample[..], &operation(kind, [number, variant])].concat()),
        );
    }
    for (number, kind) in [(1, Kind::List), (2, Kind::SortedSet)] {
        seeds.push(
            [
                &with_hidden_rows(&sample(kind, true, false))[..],
                &operation(kind, [number, 0]),
            ]
            .concat(),
        );
    }
    seeds.extend(upkeep_seeds());
    // The operations of level 10 come last, so that the earlier seeds keep their files in the corpus.
    let streams = (0..15).map(|variant| (Kind::Stream, [12, variant]));
    for (kind, numbers) in streams.chain([(Kind::Hash, [0, 17]), (Kind::SortedSet, [2, 18])]) {
        seeds.push([&sample(kind, true, false)[..], &operation(kind, numbers)].concat());
    }
    seeds.extend(draw_seeds());
    let texts = [
        TextOperation::Digest,
        TextOperation::CommonSubsequence(SubsequenceOutput::Bytes),
    ];
    seeds.extend(texts.map(|text| [&list[..], &encode(&[Slice(b"missing"); 2], text)].concat()));
    [
        seeds,
        newer_stream_seeds(),
        string_seeds(),
        array_seeds(),
        long_value_seeds(),
    ]
    .concat()
}

/// Returns seed inputs with the commands that stage rows and that find due collections.
fn upkeep_seeds() -> [Vec<u8>; 2] {
    let [key, to] = KEYS;
    let stage = Command::Stage(Stage {
        key,
        generation: None,
        keep_ms: 1,
        members: vec![(to, to)],
        value: None,
    });
    [stage, Command::FindDue].map(|command| [&sample(Kind::Hash, true, true)[..], &command.encode()].concat())
}

/// Returns seed inputs with the operations on arrays.
fn array_seeds() -> Vec<Vec<u8>> {
    let all = Indexes(9, 0);
    let grep = Grep {
        bounds: [None, Some(0)],
        predicates: vec![(Predicate::Contains, NAMES[1]), (Predicate::Glob, NAMES[2])],
        needs_all: false,
        ignores_case: true,
        with_values: true,
        count: 2,
    };
    let operations = [
        ArrayOperation::Insert(NAMES.into()),
        ArrayOperation::InsertIntoRing(2, NAMES.into()),
        ArrayOperation::DeleteRanges(vec![Indexes(1, 2)]),
        ArrayOperation::GetRange(all),
        ArrayOperation::Grep(grep),
        ArrayOperation::Aggregate(all, Aggregate::Sum),
        ArrayOperation::Latest(3, Direction::Forward),
    ];
    let samples = [true, false].map(|is_large| sample(Kind::Array, is_large, false));
    let pairs = operations.into_iter().zip(samples.iter().cycle());
    pairs
        .map(|(operation, sample)| [&sample[..], &encode(&KEYS[..1], operation)].concat())
        .collect()
}

/// Returns seed inputs with the requests that read, remove and stage the long value of a list.
fn long_value_seeds() -> Vec<Vec<u8>> {
    let [key, to] = KEYS;
    let mut rows = sample_rows(Kind::List, true, false);
    let id = ValueId::after(None, 7);
    let counters = Counters::of_copies(NOW.0, 0);
    let budget = Budget::unlimited();
    let context = Context::new(&rows, &budget, &KEYS, (&counters, NOW.0), 0);
    let mut list = context.open(key.0, Kind::List).expect("the sample is a list");
    let (first, _) = list.extent(0).expect("the list has elements");
    let long = LongValue {
        id,
        length: 1,
        piece_bytes: 1,
    };
    for (part, value) in [(&first[..], &b""[..]), (&id.piece(0), b"v")] {
        list.put(part, value).expect("the budget has no limit");
    }
    list.attach_value(&first, long);
    context.save(list);
    let saved = context.finish();
    let mut applier = Applier::begin(&mut rows);
    saved.install(&mut applier);
    applier.finish();
    let piece = id.piece(0);
    let stage = Stage {
        key,
        generation: Some(1),
        keep_ms: 1,
        members: vec![(Slice(&piece), to)],
        value: Some(StagedValue {
            id,
            version: 1,
            is_first: true,
        }),
    };
    let requests = [
        encode(&KEYS[..1], ListOperation::Range(0, -1)),
        encode(&KEYS, ListOperation::Move(End::Left, End::Right)),
        encode(&KEYS[..1], ListOperation::Remove(End::Left, 1, Slice(b"v"))),
        Command::Stage(stage).encode(),
    ];
    let sample = encoded_sample(&rows);
    requests.map(|request| [&sample[..], &request].concat()).into()
}

/// Returns a seed input for each stream operation of `ATOMIC_LEVEL`, on a stream that has the rows of all of them.
fn newer_stream_seeds() -> Vec<Vec<u8>> {
    let samples = [true, false].map(|is_large| {
        let mut rows = sample_rows(Kind::Stream, is_large, false);
        for operation in &newer_stream_operations()[..3] {
            apply(&mut rows, &encode(&KEYS[..1], operation.clone()));
        }
        encoded_sample(&rows)
    });
    let requests = newer_stream_operations().map(|operation| encode(&KEYS[..1], operation));
    let pairs = requests.iter().zip(samples.iter().cycle());
    pairs
        .map(|(request, sample)| [&sample[..], request].concat())
        .collect()
}

/// Returns the stream operations of `ATOMIC_LEVEL`. The first three add the families of rows that only they have.
fn newer_stream_operations() -> [StreamOperation<'static>; 6] {
    let group = NAMES[0];
    let id = Id { ms: 1, sequence: 1 };
    let trim = |kept| Trim {
        threshold: Threshold::MaxLength(kept),
        limit: None,
    };
    let read = Read {
        positions: vec![Ok(Position::New)],
        count: 2,
        reader: Some(Reader {
            group,
            consumer: group,
            acknowledges: true,
        }),
        attempt: Attempt::Only,
    };
    [
        StreamOperation::AddWith {
            id: NewId::Automatic,
            fields: vec![group; 2],
            trim: Some(trim(9)),
            references: References::Delete,
            creates: true,
            identity: Some(Identity::named(b"producer", b"message")),
        },
        StreamOperation::ReadClaiming(read, 0),
        StreamOperation::Release(
            group,
            Ok(Release {
                mode: ReleaseMode::Silent,
                is_forced: true,
                ids: vec![id],
            }),
        ),
        StreamOperation::TrimWith(trim(1), References::Respect),
        StreamOperation::DeleteEach(Deletion {
            group: Some(group),
            references: References::Delete,
            count: 1,
            ids: Ok(vec![id]),
        }),
        StreamOperation::Configure(Ok(Retention {
            seconds: Some(1),
            messages_max: Some(1),
        })),
    ]
}

/// Returns seed inputs with the requests that read or change a string in pieces.
fn string_seeds() -> Vec<Vec<u8>> {
    let [key, _] = KEYS;
    let value = NAMES[2];
    let bytes_max = 1 << 20;
    let field = Field {
        offset: 1 << 17,
        width: 9,
        is_signed: true,
    };
    let accesses = vec![(field, FieldAccess::Increment(3, Overflow::Wrap))];
    let operations = [
        SubstringOperation::Append { value, bytes_max },
        SubstringOperation::SetRange {
            offset: 4094,
            value,
            bytes_max,
        },
        SubstringOperation::Bitfield(BitfieldOperation { accesses, bytes_max }),
        SubstringOperation::Examine(BitQuery::Count(Section::default())),
        SubstringOperation::Examine(BitQuery::Position(false, Section::default())),
        SubstringOperation::Combine(BitOperation::One),
    ];
    let add = HyperLogLogOperation::AddToPieces {
        elements: vec![value],
        bytes_max,
    };
    let others = [
        encode(&KEYS[..1], add),
        Query::Get { key }.encode(),
        Query::Range {
            key,
            start: 9,
            end: -9,
        }
        .encode(),
    ];
    let sample = sample(Kind::String, false, false);
    let requests = operations
        .map(|operation| encode(&KEYS, operation))
        .into_iter()
        .chain(others);
    requests.map(|request| [&sample[..], &request].concat()).collect()
}

/// Returns a seed input with a fair draw from each type that has one.
fn draw_seeds() -> [Vec<u8>; 3] {
    let draws = [
        (Kind::Set, DrawPurpose::Pop),
        (Kind::Hash, DrawPurpose::Fields(true)),
        (Kind::SortedSet, DrawPurpose::ScoredMembers(true)),
    ];
    draws.map(|(kind, purpose)| {
        let draw = DrawOperation {
            purpose,
            count: Some(2),
            seed: 7,
        };
        [&sample(kind, true, false)[..], &encode(&KEYS[..1], draw)].concat()
    })
}

/// Returns a rename and every operation that writes, encoded. Each comes once with the rows of packed collections,
/// and once with those of large ones.
#[cfg(test)]
pub(crate) fn collection_cases() -> Vec<(Rows, Vec<u8>)> {
    let mut cases = Vec::new();
    for (number, (kind, count)) in (0..).zip(OPERATIONS) {
        for sample in [true, false].map(|is_large| sample(kind, is_large, number >= FIELDS)) {
            let mut rows = Rows::new();
            let change = CollectionChange::decode(&sample).expect("it is valid");
            apply(&mut rows, &install(&change, None).encode());
            let operations = (0..count).map(|variant| operation(kind, [number, variant]));
            let writes =
                operations.filter(|encoded| matches!(Command::decode(encoded), Ok(Command::Typed(_))));
            let key = KEYS[0];
            let to = Slice(b"new");
            let absent = false;
            let writes = writes.chain([KeyCommand::Rename { key, to, absent }.encode()]);
            cases.extend(writes.map(|write| (rows.clone(), write.to_vec())));
        }
    }
    cases
}
