//! Compares programs that hide or stage rows with programs that fetch and change them one by one.

mod costs;
mod feeds;
mod long_values;
mod order;

use super::{BulkSizes, DecodedStep, FetchedHead, Source, Workspace};
use crate::answer::{Failure, Page};
use crate::collection::TIMED_FAMILY;
use crate::counts::DECODED;
use crate::head::Summary;
use crate::limits::STAGED_KEPT_MS;
use crate::query::fetch::Members;
use crate::record::Record;
use crate::state::user_row;
use crate::types::dump::DumpOperation;
use crate::types::elements::ElementReader;
use crate::types::hash::{FieldAction, FieldOperation, HashOperation};
use crate::types::list::{End, ListOperation};
use crate::types::sorted_set::{AddOptions, ScoreBound, Selection, SortedSetOperation, Window};
use crate::types::stream::{Id, NewId, StreamOperation, Threshold, Trim};
use crate::{
    Answer, Applier, Command, Condition, Direction, KeyCommand, Lifetime, Query, Slice, Stage, Step, Typed,
    TypedOperation, members,
};
use bytes::Bytes;
use multiraft::Timestamp;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

const KEY: Slice<'_> = Slice(b"key");
const OTHER: Slice<'_> = Slice(b"longer key");

#[derive(Default)]
struct TestRange {
    rows: RefCell<BTreeMap<Bytes, Bytes>>,
    now: Cell<u64>,
    bulk: Option<BulkSizes>,
    always_stages: Cell<bool>,
    /// The memory above which changes are refused.
    memory_max: Option<usize>,
    has_extended: Cell<bool>,
    /// The number of random numbers that were drawn.
    draws: Cell<u64>,
    is_near: bool,
    requested_parts: Cell<u32>,
    fetched_parts: Cell<usize>,
    /// The interval of parts of each read.
    intervals: RefCell<Vec<std::ops::Range<Vec<u8>>>>,
}

impl Source for TestRange {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        Some(
            keys.iter()
                .map(|key| FetchedHead {
                    record: self.record(key),
                    skew_ms: 0,
                })
                .collect(),
        )
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        self.requested_parts.set(self.requested_parts.get() + read.count);
        self.intervals
            .borrow_mut()
            .push(read.start.0.to_vec()..read.end.0.to_vec());
        let page = Members { count: 30, ..read }.page(
            &*self.rows.borrow(),
            Summary::of(&self.record(read.key.0)?)?.generation,
        );
        self.fetched_parts.set(self.fetched_parts.get() + page.rows.len());
        Some(page)
    }

    fn is_near(&self, _key: &[u8]) -> bool {
        self.is_near
    }

    fn extend_deadline(&self) {
        self.has_extended.set(true);
    }

    fn charge_changes(&self, bytes: usize) -> bool {
        self.memory_max.is_none_or(|most| bytes <= most)
    }

    fn stage(&self, piece: Stage<'_>) -> Option<(u64, u64)> {
        Stage::receipt(&self.apply(&Command::Stage(piece).encode()))
    }

    fn random_for_value(&self) -> Option<u64> {
        Some(self.draws.replace(self.draws.get() + 1))
    }

    fn time(&self) -> u64 {
        1
    }
}

impl TestRange {
    fn with_bulk() -> TestRange {
        TestRange {
            bulk: Some(BulkSizes {
                hidden_elements: 20,
                staged_rows: 50,
                ..BulkSizes::default()
            }),
            ..TestRange::default()
        }
    }

    fn record(&self, key: &[u8]) -> Option<Record> {
        Record::decode(self.rows.borrow().get(&user_row(key))?.clone())
    }

    fn apply(&self, command: &[u8]) -> Answer {
        let mut rows = self.rows.borrow_mut();
        let mut applier = Applier::begin(&mut *rows);
        let answer = applier.command(Timestamp(self.now.get()), command);
        applier.finish();
        Answer::decode(answer).unwrap()
    }

    /// Runs `commands` as one program, and returns their answers and its `Install`.
    fn prepare(&self, commands: &[Bytes]) -> (Vec<Bytes>, Option<Bytes>) {
        let mut workspace = Workspace::new(self, &[]);
        workspace.bulk = self.bulk;
        workspace.always_stages = self.always_stages.get();
        let answers = commands
            .iter()
            .map(|command| workspace.run(Step::Write(Slice(command))))
            .collect();
        assert!(workspace.stage(&|| true));
        (answers, workspace.install())
    }

    fn run(&self, commands: &[Bytes]) -> Vec<Bytes> {
        let (answers, install) = self.prepare(commands);
        assert!(install.is_none_or(|install| self.apply(&install) == Answer::Done));
        answers
    }

    /// Takes one step of cleanup, and returns `true` if another one is needed.
    fn clean_up(&self) -> bool {
        let answer = self.apply(&Command::FindDue.encode());
        if let Answer::Values(reaps) = &answer {
            reaps.iter().flatten().for_each(|reap| drop(self.apply(reap)));
        }
        self.apply(&Command::CleanUp.encode()) != Answer::Integer(0) || answer != Answer::Nil
    }

    /// Returns the elements that an export finds, and checks the size in the head.
    fn export(&self) -> Vec<String> {
        let Some(record) = self.record(KEY.0) else {
            return Vec::new();
        };
        let summary = Summary::of(&record).unwrap();
        let mut reader = ElementReader::new(&record.value).unwrap();
        let prefix = members::prefix(KEY.0, summary.generation);
        let rows = self.rows.borrow();
        let rows = rows.range(prefix.clone()..members::end_of(&prefix));
        assert_eq!(
            summary.member_bytes,
            rows.clone()
                .map(|(row, value)| (row.len() + value.len()) as u64)
                .sum::<u64>()
        );
        let elements: Vec<_> = rows
            .filter_map(|(row, value)| reader.take(row.slice(prefix.len()..), value.clone()))
            .collect();
        let mut elements: Vec<_> = elements
            .into_iter()
            .chain(reader.finish())
            .map(|element| format!("{element:?}"))
            .collect();
        if summary.kind == crate::head::Kind::SortedSet {
            elements.sort();
        }
        elements
    }

    /// Returns the number of member rows and garbage rows, without those of an index.
    fn member_rows(&self) -> usize {
        self.rows
            .borrow()
            .keys()
            .filter_map(|row| members::split(row))
            .filter(|(.., part)| part.first() != Some(&2))
            .count()
    }
}

fn typed<'a>(operation: impl Into<TypedOperation<'a>>) -> Bytes {
    Command::Typed(Typed {
        keys: vec![KEY],
        seed: 0,
        operation: operation.into(),
        orders_whole_names: false,
    })
    .encode()
}

fn rename(key: Slice<'_>, to: Slice<'_>) -> Bytes {
    KeyCommand::Rename {
        key,
        to,
        absent: false,
    }
    .encode()
}

fn transaction(commands: &[Bytes]) -> Bytes {
    Command::Exec {
        watched: Vec::new(),
        steps: commands
            .iter()
            .map(|command| Step::Write(Slice(command)))
            .collect(),
        bytes_max: u64::MAX,
        is_pipeline: false,
    }
    .encode()
}

/// Draws commands, given a function that returns a number below its argument, and some names.
type Draw = fn(&dyn Fn(i64) -> i64, &[Slice<'_>]) -> Vec<Bytes>;

/// Runs the same random programs on two ranges.
fn compare(draw: Draw) {
    let plain = TestRange::default();
    let bulk = TestRange::with_bulk();
    let counter = Cell::new(0_u64);
    let mut hidden = 0;
    let below =
        |end: i64| (xxh3_64(&counter.replace(counter.get() + 1).to_le_bytes()) >> 1).cast_signed() % end;
    for round in 0..60 {
        bulk.always_stages.set(round % 2 == 0);
        let mut commands = Vec::new();
        for _ in 0..=below(4) {
            let names: Vec<_> = (0..=below(2000))
                .map(|_| below(5000))
                .map(|name| format!("{name:0width$}", width = if name % 90 == 0 { 300 } else { 1 }))
                .collect();
            commands.extend(draw(
                &below,
                &names
                    .iter()
                    .map(|name| Slice(name.as_bytes()))
                    .collect::<Vec<_>>(),
            ));
            if below(15) == 0 {
                commands.extend([rename(KEY, OTHER), rename(OTHER, KEY)]);
            }
        }
        commands.extend((round % 5 == 0).then(|| typed(DumpOperation::Dump)));
        if below(2) == 0 {
            commands = vec![transaction(&commands)];
        }
        for (found, expected) in bulk.run(&commands).into_iter().zip(plain.run(&commands)) {
            let show = |answer: &Bytes| format!("{:?}", Answer::decode(answer.clone()));
            assert!(
                found == expected,
                "round {round}: {:.500} instead of {:.500}",
                show(&found),
                show(&expected)
            );
        }
        hidden += u32::from(
            bulk.record(KEY.0)
                .is_some_and(|record| crate::head::has_due_time(&record.value)),
        );
        if below(2) == 0 {
            bulk.clean_up();
            bulk.apply(&typed(SortedSetOperation::Index));
        }
        assert!(
            bulk.export() == plain.export(),
            "the elements differ in round {round}"
        );
    }
    while plain.clean_up() || bulk.clean_up() {}
    assert!(hidden > 8, "{hidden}");
    assert_eq!(
        (bulk.member_rows(), crate::next_expiry(&*bulk.rows.borrow())),
        (plain.member_rows(), None)
    );
}

#[test]
fn a_list_behaves_as_if_its_hidden_rows_were_gone() {
    compare(|below, names| {
        let end = [End::Left, End::Right][below(2) as usize];
        vec![typed(match below(7) {
            0..3 => ListOperation::Push(end, names.to_vec()),
            3 | 4 => ListOperation::Trim(below(1500), -1 - below(1500)),
            5 => ListOperation::Insert {
                side: end,
                pivot: names[0],
                element: KEY,
            },
            _ => ListOperation::Pop(end, Some(100)),
        })]
    });
}

#[test]
fn a_sorted_set_behaves_as_if_its_hidden_rows_were_gone() {
    use SortedSetOperation::*;
    compare(|below, names| {
        let low = below(12) - 2;
        let rank = below(2000);
        let bound = |score: i64| ScoreBound {
            score: (score as f64).into(),
            is_exclusive: below(2) == 0,
        };
        let window = match below(2) {
            0 => Window::Ranks(rank, rank + below(2000)),
            _ => Window::Scores(bound(low), bound(low + below(8))),
        };
        let write = match below(7) {
            0..4 => Add(
                AddOptions::default(),
                names
                    .iter()
                    .map(|name| ((below(10) as f64).into(), *name))
                    .collect(),
            ),
            4 | 5 => RemoveRange(window),
            _ if rank % 2 == 0 => Pop(Direction::Forward, Some(300)),
            _ => Remove(names.to_vec()),
        };
        let selection = Selection {
            window: Window::Ranks(rank, rank + 9),
            direction: Direction::Backward,
            offset: 0,
            count: 0,
        };
        [
            write,
            Rank(Direction::Forward, names[0]),
            Range(selection, true),
            Scan {
                cursor: 0,
                pattern: Some(Slice(b"1*")),
                count: u64::MAX,
            },
        ]
        .map(typed)
        .into()
    });
}

#[test]
fn a_stream_behaves_as_if_its_hidden_rows_were_gone() {
    compare(|below, names| {
        let add = |name: &Slice<'_>| {
            typed(StreamOperation::Add {
                id: NewId::Automatic,
                fields: vec![*name; 2],
                trim: None,
                creates: true,
            })
        };
        let threshold = match below(2) {
            0 => Threshold::MaxLength(below(2000) as u64),
            _ => Threshold::MinId(Id {
                ms: 1,
                sequence: below(20_000) as u64,
            }),
        };
        let trim = typed(StreamOperation::Trim(Trim {
            threshold,
            limit: (below(2) == 0).then(|| below(900) as u64),
        }));
        names.iter().step_by(8).map(add).chain([trim]).collect()
    });
}

#[test]
fn staged_rows_are_kept_for_their_time_and_a_later_install_changes_nothing() {
    for (delay, answer) in [(STAGED_KEPT_MS - 1, Answer::Done), (STAGED_KEPT_MS, Answer::Nil)] {
        let range = TestRange::with_bulk();
        range.run(&[typed(ListOperation::Push(End::Left, vec![KEY; 9000]))]);
        let install = range.prepare(&[rename(KEY, OTHER)]).1.unwrap();
        assert!(install.len() < 200 && range.record(OTHER.0).is_none());
        range.now.set(delay.into());
        while range.clean_up() {}
        assert_eq!(range.apply(&install), answer);
        range.run(&[rename(OTHER, KEY)]);
        while range.clean_up() {}
        assert_eq!((range.export().len(), range.member_rows()), (9000, 9000));
    }
}

#[test]
fn a_rename_omits_the_hidden_rows_of_a_list() {
    // The hidden rows exceed `STAGED_BYTES_MIN`, but only the number of the others decides about staging.
    let value = vec![0_u8; 50_000];
    for (kept, is_staged) in [(2_u8, false), (60, true)] {
        let range = TestRange::with_bulk();
        range.run(&[typed(ListOperation::Push(End::Right, vec![Slice(&value); 300]))]);
        range.run(&[typed(ListOperation::Trim(100, 99 + i64::from(kept)))]);
        // The new element lies in a hidden interval.
        range.run(&[typed(ListOperation::Push(End::Right, vec![KEY]))]);
        assert_eq!(range.member_rows(), 301);
        let visible = usize::from(kept) + 1;
        range.fetched_parts.set(0);
        let install = range.prepare(&[rename(KEY, OTHER)]).1.unwrap();
        assert_eq!(range.fetched_parts.get(), visible);
        assert_eq!(install.len() < value.len(), is_staged);
        assert_eq!(range.apply(&install), Answer::Done);
        while range.clean_up() {}
        assert_eq!(range.member_rows(), visible);
        assert!(!crate::head::has_due_time(&range.record(OTHER.0).unwrap().value));
    }
}

#[test]
fn only_the_rows_of_a_new_collection_may_exceed_one_entry() {
    let range = TestRange::with_bulk();
    let value = vec![0_u8; 1 << 20];
    let push = |count| typed(ListOperation::Push(End::Right, vec![Slice(&value); count]));
    assert!(range.prepare(&[push(1)]).1.unwrap().len() > value.len());
    let install = range.prepare(&[push(16)]).1.unwrap();
    assert!(install.len() < 200 && range.record(KEY.0).is_none());
    assert_eq!(range.apply(&install), Answer::Done);
    assert_eq!(range.member_rows(), 16);

    let mut workspace = Workspace::new(&range, &[]);
    workspace.bulk = range.bulk;
    // The first rollback returns to no changes, and the second to those of one push.
    for _ in 0..2 {
        let before = workspace.changed();
        workspace.checkpoint();
        workspace.run(Step::Write(Slice(&push(16))));
        assert!(workspace.has_too_many_changes() && !workspace.needs_staging());
        workspace.roll_back();
        assert!(!workspace.has_too_many_changes() && workspace.changed() == before);
        workspace.run(Step::Write(Slice(&push(1))));
    }
}

#[test]
fn a_command_stops_building_a_collection_when_its_memory_is_refused() {
    let range = TestRange {
        memory_max: Some(3 << 20),
        ..TestRange::default()
    };
    for (count, fits) in [(8000, true), (20_000, false)] {
        let push = [typed(ListOperation::Push(End::Right, vec![KEY; count]))];
        assert_eq!(range.prepare(&push).1.is_some(), fits);
        assert_eq!(range.prepare(&[transaction(&push)]).1.is_some(), fits);
    }
}

#[test]
fn a_transaction_stops_copying_when_its_memory_is_refused() {
    let range = TestRange {
        memory_max: Some(3 << 20),
        ..TestRange::default()
    };
    range.run(&[typed(ListOperation::Push(End::Right, vec![KEY; 8000]))]);
    let (answers, _) = range.prepare(&[transaction(&[rename(KEY, OTHER), rename(OTHER, KEY)])]);
    let expected = vec![Answer::Integer(1), Answer::Failed(Failure::TooManyMembers)];
    assert_eq!(Answer::decode(answers[0].clone()), Some(Answer::Many(expected)));
}

#[test]
fn a_copy_gets_more_time_even_if_it_is_not_staged() {
    let range = TestRange::default();
    range.run(&[typed(ListOperation::Push(End::Right, vec![KEY; 200]))]);
    range.run(&[typed(DumpOperation::Dump)]);
    assert!(!range.has_extended.get());
    range.run(&[rename(KEY, OTHER)]);
    assert!(range.has_extended.get());
}

#[test]
fn lookups_in_a_very_large_collection_fetch_few_neighbours() {
    let range = TestRange::default();
    let value = vec![0; 100_000];
    let names: Vec<_> = (0..1400_u32).map(u32::to_be_bytes).collect();
    for name in &names {
        range.apply(&typed(HashOperation::Set(vec![(Slice(name), Slice(&value))])));
    }
    let answers = range.run(&[typed(HashOperation::GetMany(
        names[..20].iter().map(|name| Slice(name)).collect(),
    ))]);
    assert_eq!(
        (answers[0].len() / value.len(), range.requested_parts.get()),
        (20, 20)
    );
}

#[test]
fn a_medium_clean_up_of_a_large_sorted_set_does_not_fetch_the_names() {
    let range = TestRange {
        bulk: Some(BulkSizes::default()),
        ..TestRange::default()
    };
    for first in (0..1500).step_by(100) {
        let names: Vec<_> = (first..first + 100)
            .map(|at| (f64::from(at), format!("{at:<10}").repeat(400)))
            .collect();
        let members = names
            .iter()
            .map(|(score, name)| ((*score).into(), Slice(name.as_bytes())));
        range.apply(&typed(SortedSetOperation::Add(
            AddOptions::default(),
            members.collect(),
        )));
    }
    range.run(&[typed(SortedSetOperation::RemoveRange(Window::Ranks(0, 599)))]);
    assert_eq!(Summary::of(&range.record(KEY.0).unwrap()).unwrap().length, 900);
    assert!(range.fetched_parts.get() < 1000, "{:?}", range.fetched_parts);
}

#[test]
fn the_shortest_time_to_live_includes_those_of_fields() {
    let set = |ms| {
        typed(FieldOperation {
            action: FieldAction::Set(Condition::Always, vec![KEY]),
            lifetime: Lifetime::After(ms),
            fields: vec![KEY],
        })
    };
    let range = TestRange::default();
    let mut workspace = Workspace::new(&range, &[]);
    for (command, shortest) in [
        (set(0), None),
        (set(900), Some(900)),
        (transaction(&[set(500)]), Some(500)),
    ] {
        workspace.run(Step::Write(Slice(&command)));
        assert_eq!(workspace.shortest_lifetime_ms(), shortest);
    }
}

#[test]
fn many_collections_with_hidden_rows_do_not_delay_the_expiry_of_a_field() {
    let range = TestRange::with_bulk();
    for name in 0..20 {
        let key = [name];
        for operation in [
            ListOperation::Push(End::Right, vec![OTHER; 500]),
            ListOperation::Trim(0, 0),
        ] {
            let typed = Typed {
                keys: vec![Slice(&key)],
                seed: 0,
                operation: operation.into(),
                orders_whole_names: false,
            };
            range.run(&[Command::Typed(typed).encode()]);
        }
    }
    range.apply(&typed(FieldOperation {
        action: FieldAction::Set(Condition::Always, vec![KEY]),
        lifetime: Lifetime::Until(10),
        fields: vec![KEY],
    }));
    range.now.set(10);
    assert!(range.record(KEY.0).is_some() && range.clean_up());
    assert!(range.record(KEY.0).is_none() && range.member_rows() > 1000);
    while range.clean_up() {}
    assert_eq!(range.member_rows(), 20);
}

#[test]
fn a_program_does_not_read_across_the_former_deadlines_of_fields() {
    let range = TestRange::default();
    let names = (0..200_u32).map(u32::to_be_bytes).collect::<Vec<_>>();
    let set = |deadline| {
        range.run(&[typed(FieldOperation {
            action: FieldAction::Set(Condition::Always, vec![KEY; names.len()]),
            lifetime: Lifetime::Until(deadline),
            fields: names.iter().map(|name| Slice(name)).collect(),
        })]);
        range.intervals.take()
    };
    set(5000);
    set(9000);
    let intervals = set(1000);
    let former = [&[TIMED_FAMILY][..], &5000_u64.to_be_bytes()].concat();
    assert!(!intervals.is_empty() && intervals.iter().all(|interval| !interval.contains(&former)));
    let summary = Summary::of(&range.record(KEY.0).unwrap()).unwrap();
    assert_eq!(summary.first_field_deadline(), Some(1000));
}

#[test]
fn a_call_has_the_answer_and_the_effect_of_its_encoded_request_and_decodes_nothing() {
    let range = TestRange::default();
    let long = Slice(&[b'x'; 200]);
    let on_key = |operation: TypedOperation<'static>| Typed {
        keys: vec![KEY],
        seed: 0,
        operation,
        orders_whole_names: false,
    };
    let write = |operation| DecodedStep::Write(Command::Typed(on_key(operation)));
    let read = |operation| DecodedStep::Read(Query::Typed(on_key(operation)));
    let requests = [
        write(HashOperation::Set(vec![(KEY, long), (OTHER, Slice(b"1"))]).into()),
        write(HashOperation::Increment(OTHER, -5).into()),
        write(HashOperation::Increment(KEY, 1).into()),
        write(ListOperation::Push(End::Right, vec![long]).into()),
        read(HashOperation::GetAll.into()),
        read(HashOperation::GetMany(vec![KEY, long]).into()),
        DecodedStep::Read(Query::Get { key: KEY }),
        DecodedStep::Write(KeyCommand::Delete { keys: vec![OTHER] }.into()),
    ];
    let mut encoded = Workspace::new(&range, &[]);
    let mut direct = Workspace::new(&range, &[]);
    encoded.notices.is_on = true;
    direct.notices.is_on = true;
    for request in &requests {
        let expected = match request {
            DecodedStep::Write(command) => encoded.run(Step::Write(Slice(&command.encode()))),
            DecodedStep::Read(query) => encoded.run(Step::Read(Slice(&query.encode()))),
        };
        let decoded = DECODED.get();
        let answer = direct.call(request);
        assert_eq!(DECODED.get(), decoded);
        assert_eq!(answer.encode(), expected);
        if let Answer::Tree(tree) = answer {
            assert_eq!(1 + tree.encoded_bytes(), expected.len());
        }
    }
    assert_eq!(direct.notices.list, encoded.notices.list);
    assert_eq!(direct.install(), encoded.install());
}
