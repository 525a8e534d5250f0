//! Fuzz targets for the decoders and the state machine of a range.
//!
//! Each target takes arbitrary bytes, returns `true` if it could decode them, and panics if an invariant is
//! violated. Fuzzers call them, and so do the tests that replay the inputs that fuzzers found.

mod collections;
mod transactions;

use crate::answer::Page;
use crate::clock_repair::{Repair, Repairs};
use crate::record::Record;
use crate::types::string::{BoundedIncrement, Bounds, Comparand, Comparison, Increment};
use crate::{
    Answer, Applier, BitOperation, Command, Condition, Expect, ExpireCondition, Expiring, Failure,
    KeyCommand, Lifetime, Mark, MultiGet, Operation, Query, Receipt, Scan, Slice, Span, Step, StringCommand,
    Tree, Watched, WindowMark, evaluate, read_batch,
};
use bytes::Bytes;
use multiraft::{Queried, Timestamp};
use std::collections::BTreeMap;

#[cfg(test)]
pub(crate) use collections::collection_cases;
pub use collections::{collection, collection_seeds};
pub use transactions::{transaction, transaction_seeds};

/// Decodes a command, and checks that it survives a round trip through its encoding. Also checks the growth that is
/// estimated without decoding it.
pub fn command(data: &[u8]) -> bool {
    let Ok(command) = Command::decode(data) else {
        return false;
    };
    assert!(crate::growth::peek(data).is_none_or(|growth| growth == command.info().growth));
    let again = command.encode();
    assert_eq!(
        Command::decode(&again),
        Ok(command),
        "what is read can be written and read again"
    );
    true
}

/// Applies `data` twice as a command to a state with a few keys, and checks that any input yields a valid
/// answer.
pub fn apply(data: &[u8]) -> bool {
    let mut rows = rows();
    let answers: Vec<Answer> = [1_000, 2_000]
        .into_iter()
        .map(|timestamp| {
            let mut applier = Applier::begin(&mut rows);
            let answer = applier.command(Timestamp(timestamp), data);
            applier.finish();
            Answer::decode(answer).expect("apply answers with an answer")
        })
        .collect();
    answers[0] != Answer::Failed(Failure::Undecodable)
}

/// Decodes a clock repair, and applies it to a state with a few keys.
pub fn clock_repair(data: &[u8]) -> bool {
    let Some(repair) = Repair::decode(data) else {
        return false;
    };
    assert_eq!(Repair::decode(&repair.encode()), Some(repair));
    let mut rows = rows();
    let mut repairs = Repairs::default();
    if let Some(time) = repairs.begin((&mut rows, Span::ALL), Timestamp(1_000), repair) {
        assert_eq!((crate::clock(&rows), Repairs::load(&rows)), (time, repairs));
    }
    true
}

/// Returns seed inputs with repairs that set a clock backward and forward.
pub fn clock_repair_seeds() -> Vec<Vec<u8>> {
    let seed = |(shift_ms, time)| Repair { shift_ms, time }.encode().to_vec();
    [(-600, 400), (1_700_000_000_000, 1_700_000_001_000)]
        .map(seed)
        .into()
}

/// Evaluates `data` as a query on a state with a few keys, and checks that a valid query survives a round
/// trip.
pub fn query(data: &[u8]) -> bool {
    let rows = rows();
    if let Queried::Answer(answer) =
        read_batch::evaluate(data, |query| evaluate(&rows, query, Timestamp(1_500)))
    {
        Answer::decode(answer).expect("a query answers with an answer");
    }
    if let Some(queries) = read_batch::decode(data) {
        assert_eq!(read_batch::decode(&read_batch::encode(&queries)), Some(queries));
        return true;
    }
    if let Ok(expiring) = Expiring::decode(data) {
        assert_eq!(Expiring::decode(&expiring.encode()), Ok(expiring));
        return true;
    }
    if let Ok(look) = MultiGet::decode(data) {
        assert_eq!(MultiGet::decode(&look.encode()), Ok(look));
        return true;
    }
    let Ok(query) = Query::decode(data) else {
        return false;
    };
    let again = query.encode();
    assert_eq!(
        Query::decode(&again),
        Ok(query),
        "what is read can be written and read again"
    );
    true
}

/// Decodes an answer, and checks that it encodes to the same bytes, because every answer has only one
/// encoding.
pub fn answer(data: &[u8]) -> bool {
    let Some(answer) = Answer::decode(Bytes::copy_from_slice(data)) else {
        return false;
    };
    assert_eq!(answer.encode(), data, "{answer:?}");
    true
}

/// Returns a state that holds a string, an integer and a key with a deadline.
pub(crate) fn rows() -> BTreeMap<Bytes, Bytes> {
    let mut rows = BTreeMap::new();
    let mut applier = Applier::begin(&mut rows);
    for command in [
        set(b"key", b"value", 0),
        set(b"n", b"41", 0),
        set(b"soon", b"gone", 600),
    ] {
        applier.command(Timestamp(900), &command.encode());
    }
    applier.finish();
    rows
}

fn set<'a>(key: &'a [u8], value: &'a [u8], milliseconds: i64) -> Command<'a> {
    Command::String(StringCommand::Set {
        key: Slice(key),
        value: Slice(value),
        condition: Condition::Always,
        lifetime: match milliseconds {
            0 => Lifetime::Forever,
            _ => Lifetime::After(milliseconds),
        },
        get: milliseconds > 0,
    })
}

/// Returns seed inputs with a command of each kind.
pub fn command_seeds() -> Vec<Vec<u8>> {
    let key = Slice(b"key");
    let value = Slice(b"val\x00ue");
    let bytes_max = 1 << 20;
    let commands = vec![
        Command::String(StringCommand::Put { key, value }),
        set(b"key", b"value", 0),
        set(b"soon", b"value", 500),
        Command::Key(KeyCommand::Delete {
            keys: vec![key, Slice(b"n")],
        }),
        Command::String(StringCommand::Take { key }),
        Command::String(StringCommand::Touch {
            key,
            lifetime: Lifetime::Until(5_000),
        }),
        Command::String(StringCommand::PutMany {
            pairs: vec![(key, value), (Slice(b"{key}2"), value)],
            absent: true,
        }),
        Command::String(StringCommand::Add {
            key: Slice(b"n"),
            delta: -3,
        }),
        Command::String(StringCommand::AddFloat {
            key: Slice(b"n"),
            delta: Slice(b"1.5e3"),
        }),
        Command::String(StringCommand::Append {
            key,
            value,
            bytes_max,
        }),
        Command::String(StringCommand::SetRange {
            key,
            offset: 10,
            value,
            bytes_max,
        }),
        expire(),
        compare(Expect::Absent, Some(value)),
        compare(Expect::Present, None),
        compare(Expect::Version(2), Some(value)),
        compare(Expect::Value(value), None),
        Command::String(StringCommand::Batch {
            operations: vec![Operation::Put(key, value), Operation::Delete(key)],
        }),
        Command::Key(KeyCommand::Flush),
        rename(),
        watching(Some(2)),
        watching(None),
        flush_span(),
        once(),
        exec(1 << 20),
        exec(9),
        copy(),
        set_bit(),
        combine(),
        windowed(),
        Command::CleanUp,
        Command::Delegate { key, programs: value },
        install_with(Receipt::Replies {
            routing_check: 1,
            replies: vec![Slice(b"+OK\r\n")],
        }),
        install_with(Receipt::Versions),
    ];
    let newer = conditional_writes().map(Command::String);
    let all = commands.iter().chain(&newer);
    all.map(|command| command.encode().to_vec()).collect()
}

fn conditional_writes() -> [StringCommand<'static>; 5] {
    let key = Slice(b"key");
    let lifetime = Lifetime::After(100);
    let differs_from = |comparand| Comparison {
        comparand,
        wants_equal: false,
    };
    let add = |increment| StringCommand::AddBounded {
        key: Slice(b"n"),
        increment: BoundedIncrement {
            increment,
            saturates: true,
            lifetime,
            keeps_deadline: true,
        },
    };
    [
        StringCommand::SetIf {
            key,
            value: key,
            comparison: differs_from(Comparand::Value(key)),
            lifetime,
            get: true,
        },
        StringCommand::DeleteIf {
            key,
            comparison: differs_from(Comparand::Digest(Slice(&[b'0'; 16]))),
        },
        StringCommand::SetMany {
            pairs: vec![(key, key), (Slice(b"n"), key)],
            condition: Condition::Present,
            lifetime,
        },
        add(Increment::Integer(
            9,
            Bounds {
                lower: None,
                upper: Some(5),
            },
        )),
        add(Increment::Float(
            Slice(b"-1e3"),
            Bounds {
                lower: Some(Slice(b"0.5")),
                upper: Some(Slice(b"inf")),
            },
        )),
    ]
}

fn compare(expect: Expect<'static>, value: Option<Slice<'static>>) -> Command<'static> {
    let key = Slice(b"key");
    Command::String(StringCommand::CompareAndSet {
        key,
        expect,
        value,
        lifetime: Lifetime::Keep,
    })
}

fn install_with(receipt: Receipt<'static>) -> Command<'static> {
    let absent = |key| Watched { key, version: None };
    Command::Install(crate::Install {
        grows: false,
        sampled: None,
        checks: vec![absent(Slice(b"absent")), absent(Slice(b"missing"))],
        changes: Vec::new(),
        field_deadlines: Vec::new(),
        receipt: Some(receipt),
        omits_changes: false,
    })
}

fn expire() -> Command<'static> {
    Command::Key(KeyCommand::Expire {
        key: Slice(b"key"),
        lifetime: Lifetime::After(100),
        condition: ExpireCondition {
            later: true,
            ..ExpireCondition::default()
        },
    })
}

fn rename() -> Command<'static> {
    Command::Key(KeyCommand::Rename {
        key: Slice(b"key"),
        to: Slice(b"soon"),
        absent: false,
    })
}

fn copy() -> Command<'static> {
    Command::Key(KeyCommand::Copy {
        key: Slice(b"key"),
        to: Slice(b"soon"),
        replace: true,
    })
}

fn set_bit() -> Command<'static> {
    Command::String(StringCommand::SetBit {
        key: Slice(b"key"),
        offset: 77,
        bit: true,
        bytes_max: 100,
    })
}

fn combine() -> Command<'static> {
    Command::String(StringCommand::Combine {
        operation: BitOperation::Xor,
        to: Slice(b"soon"),
        keys: vec![Slice(b"key"), Slice(b"n")],
    })
}

fn flush_span() -> Command<'static> {
    Command::Key(KeyCommand::FlushSpan {
        start: Slice(b"k"),
        end: Some(Slice(b"l")),
    })
}

fn once() -> Command<'static> {
    Command::Once {
        mark: Mark {
            client: 1 << 99,
            number: 32,
            expires: 2_000,
        },
        command: Slice(ADD),
    }
}

fn windowed() -> Command<'static> {
    let mark = WindowMark {
        node: 2,
        incarnation: 3,
        number: 1 << 60,
        group: 4,
        slot: 5,
        expires: 2_000,
        sweeps: true,
    };
    Command::Windowed {
        mark,
        command: Slice(ADD),
    }
}

/// An encoded `StringCommand::Add`.
const ADD: &[u8] = &[1, 6, 1, b'n', 6];

/// Returns a transaction with one watched key, one write and one read.
fn watching(version: Option<u64>) -> Command<'static> {
    const GET: &[u8] = &[1, 0, 1, b'n'];
    Command::Transaction {
        watched: vec![Watched {
            key: Slice(b"key"),
            version,
        }],
        steps: vec![Step::Write(Slice(ADD)), Step::Read(Slice(GET))],
    }
}

fn exec(bytes_max: u64) -> Command<'static> {
    Command::Exec {
        watched: Vec::new(),
        steps: vec![Step::Write(Slice(ADD)); 2],
        bytes_max,
        is_pipeline: false,
    }
}

/// Returns seed inputs with a query of each kind.
pub fn query_seeds() -> Vec<Vec<u8>> {
    let key = Slice(b"key");
    let keys = vec![Slice(b"key"), Slice(b"soon")];
    let queries = vec![
        Query::Get { key },
        Query::GetMany { keys: keys.clone() },
        Query::Exists { keys },
        Query::Length { key },
        Query::Range {
            key,
            start: 1,
            end: -2,
        },
        Query::Expiry { key: Slice(b"soon") },
        Query::Scan(Scan {
            start: Slice(b"a"),
            end: Some(Slice(b"z")),
            pattern: Some(Slice(b"[a-n]*?\\y")),
            examine: 100,
            values: true,
        }),
        Query::Count,
        Query::Versions {
            keys: vec![key, Slice(b"soon")],
        },
        Query::CountSpan {
            start: Slice(b""),
            end: None,
        },
        Query::Weigh {
            start: Slice(b"a"),
            end: Some(Slice(b"z")),
            keys: 3,
        },
    ];
    let keys = vec![Slice(b"key"), Slice(b"soon")];
    let looks = [true, false].map(|values| {
        MultiGet {
            keys: keys.clone(),
            values,
        }
        .encode()
    });
    let key = Slice(b"");
    let from = Slice(&[0, 0, 1]);
    let expiring = Expiring {
        key,
        from,
        database: None,
    }
    .encode();
    let batch = read_batch::encode(&[Slice(&queries[0].encode()), Slice(&queries[3].encode())]);
    let queries = queries
        .iter()
        .map(Query::encode)
        .chain(looks)
        .chain([expiring, batch])
        .chain(census_seeds());
    queries.map(|query| query.to_vec()).collect()
}

/// Returns an encoded `Query::Census` for each task.
fn census_seeds() -> [Bytes; 4] {
    use crate::{Census, CensusTask};
    let spans = vec![(Slice(b"a"), Slice(b"z"))];
    let tasks = [
        CensusTask::Count,
        CensusTask::Estimate,
        CensusTask::List(Slice(b"*y")),
        CensusTask::Divide { spans, seed: 7 },
    ];
    tasks.map(|task| {
        let census = Census {
            start: Slice(b""),
            end: None,
            database: 0.into(),
            is_isolated: true,
            task,
        };
        Query::Census(census).encode()
    })
}

/// Returns seed inputs with an answer of each kind.
pub fn answer_seeds() -> Vec<Vec<u8>> {
    let value = Bytes::from_static(b"value");
    let record = |deadline| {
        Answer::Record(Record {
            version: 3,
            deadline,
            is_collection: false,
            value: value.clone(),
        })
    };
    let page = Page {
        rows: vec![(value.clone(), None), (value.clone(), Some(value.clone()))],
        next: Some(value.clone()),
    };
    let expiry = |deadline| Answer::Expiry {
        deadline,
        timestamp: 70,
    };
    let answers = vec![
        record(None),
        record(Some(1_000)),
        Answer::Done,
        Answer::Nil,
        Answer::Integer(-5),
        Answer::Value(value.clone()),
        Answer::Values(vec![None, Some(value.clone())]),
        Answer::Page(page),
        expiry(None),
        expiry(Some(80)),
        Answer::Mismatch { version: None },
        Answer::Mismatch { version: Some(4) },
        Answer::Failed(Failure::NotInteger),
        Answer::Many(vec![Answer::Done, record(None), Answer::Nil]),
        Answer::Tree(tree()),
    ];
    answers
        .into_iter()
        .map(|answer| answer.encode().to_vec())
        .collect()
}

/// Returns a tree with a node of each kind.
fn tree() -> Tree {
    let pairs = vec![(Tree::Key("key".into()), Tree::Double(1.5))];
    Tree::Array(vec![
        Tree::Set(vec![Tree::Done, Tree::Nil, Tree::NilArray, Tree::Integer(-5)]),
        Tree::Map(vec![("field".into(), Tree::Error("ERR text".into()))]),
        Tree::Pairs(pairs.clone()),
        Tree::Table(pairs),
    ])
}
