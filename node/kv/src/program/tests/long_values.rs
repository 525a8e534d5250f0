//! Compares hashes and lists whose values are in pieces with those whose values are whole, and tests the staging of such values.

use super::*;
use crate::collection::Random;
use crate::long_value::ValueId;
use crate::types::draw::{DrawOperation, DrawPurpose};
use crate::types::list::Search;
use crate::types::member_scan::MemberScan;

const WHOLE_BYTES: usize = 100;

/// Returns a range whose programs divide the values above `WHOLE_BYTES`, and stage them from three pieces on.
fn dividing() -> TestRange {
    let bulk = BulkSizes {
        hidden_elements: 4,
        staged_rows: 3,
        whole_bytes: WHOLE_BYTES,
    };
    TestRange {
        bulk: Some(bulk),
        ..TestRange::default()
    }
}

impl TestRange {
    fn pieces(&self) -> usize {
        let is_piece =
            |row: &&Bytes| members::split(row).is_some_and(|(.., part)| ValueId::of_piece(part).is_some());
        self.rows.borrow().keys().filter(is_piece).count()
    }

    fn clean_up_after(&self, ms: u64) {
        self.now.set(self.now.get() + ms);
        while self.clean_up() {}
    }
}

/// Returns a value. Some are empty as the element of a long value is, and several have the same length.
fn value(random: &mut Random) -> Vec<u8> {
    let length = [0, 5, WHOLE_BYTES, WHOLE_BYTES + 1, 7 * WHOLE_BYTES, 2500][random.below(6) as usize];
    let step = 1 + random.below(2) as usize;
    (0..length).map(|at| (at * step % 251) as u8).collect()
}

fn hash_command(random: &mut Random) -> Bytes {
    let name = format!(
        "{:0width$}",
        random.below(6),
        width = [1, 300][random.below(2) as usize]
    );
    let field = Slice(name.as_bytes());
    let value = value(random);
    let on_field = |action, lifetime| FieldOperation {
        action,
        lifetime,
        fields: vec![field],
    };
    let draw = DrawOperation {
        purpose: DrawPurpose::Fields(true),
        count: Some(1),
        seed: 0,
    };
    let scan = MemberScan::Page {
        cursor: 0,
        pattern: None,
        count: 99,
    };
    match random.below(12) {
        0..3 => typed(HashOperation::Set(vec![(field, Slice(&value))])),
        3 => typed(HashOperation::Delete(vec![field])),
        4 => typed(HashOperation::GetMany(vec![field])),
        5 => typed(HashOperation::ValueLength(field)),
        6 => typed(HashOperation::GetAll),
        7 => typed(HashOperation::Scan(scan)),
        8 => typed(on_field(
            FieldAction::Get,
            Lifetime::Until(1 + random.below(2).cast_signed() * 9000),
        )),
        9 => typed(on_field(
            FieldAction::Set(Condition::Always, vec![Slice(&value)]),
            Lifetime::Keep,
        )),
        10 => transaction(&[rename(KEY, OTHER), rename(OTHER, KEY)]),
        // The choice depends on whether the hash is packed, so only a hash with one field gives the same answer.
        _ => transaction(&[
            rename(KEY, OTHER),
            typed(HashOperation::Set(vec![(field, Slice(&value))])),
            typed(draw),
            rename(OTHER, KEY),
        ]),
    }
}

fn list_command(random: &mut Random) -> Bytes {
    let [value, other] = [value(random), value(random)];
    let end = [End::Left, End::Right][random.below(2) as usize];
    let index = random.below(12).cast_signed();
    let search = Search {
        element: Slice(&value),
        from: end,
        skipped: 0,
        count: Some(9),
        compared_max: u64::MAX,
    };
    let insert = typed(ListOperation::Insert {
        side: end,
        pivot: Slice(&other),
        element: Slice(&value),
    });
    match random.below(14) {
        0..4 => typed(ListOperation::Push(end, vec![Slice(&value), Slice(&other)])),
        4 => typed(ListOperation::Pop(end, Some(2))),
        5 => typed(ListOperation::Set(Some(index), Slice(&value))),
        6 => typed(ListOperation::Get(Some(index))),
        7 => typed(ListOperation::Range(0, -1)),
        8 => typed(ListOperation::Trim(index, -1 - index / 2)),
        9 => typed(ListOperation::Remove(end, 9, Slice(&value))),
        10 => typed(ListOperation::Find(search)),
        // So many insertions at one place move their neighbours.
        11 => transaction(&vec![insert; 18]),
        12 => typed(DumpOperation::Dump),
        _ => transaction(&[rename(KEY, OTHER), rename(OTHER, KEY)]),
    }
}

#[test]
fn values_in_pieces_have_the_answers_of_whole_ones_and_leave_no_piece() {
    let removals = [
        typed(ListOperation::Trim(-1, -1)),
        typed(ListOperation::Set(Some(0), KEY)),
    ];
    for (draw, removals) in [
        (list_command as fn(&mut Random) -> Bytes, &removals[..]),
        (hash_command, &[]),
    ] {
        let plain = TestRange::default();
        let long = dividing();
        let mut random = Random(7);
        let mut most_pieces = 0;
        for round in 0..200 {
            [&plain, &long].iter().for_each(|range| range.now.set(1));
            let command = [draw(&mut random)];
            let tries_entry = random.below(3) == 0;
            // The two forms have different sizes, so only one of them may need a program.
            let [ours, theirs] =
                [&long, &plain].map(|range| match tries_entry.then(|| range.apply(&command[0])) {
                    None | Some(Answer::Failed(Failure::NeedsProgram)) => {
                        Answer::decode(range.run(&command).remove(0)).unwrap()
                    }
                    Some(answer) => answer,
                });
            assert_eq!(ours, theirs, "round {round}");
            assert_eq!(long.export(), plain.export(), "round {round}");
            most_pieces = most_pieces.max(long.pieces());
        }
        long.run(removals);
        long.clean_up_after(9000);
        plain.run(removals);
        plain.clean_up_after(9000);
        assert_eq!(long.export(), plain.export());
        assert!(most_pieces > 20, "{most_pieces}");
        assert!(removals.is_empty() || long.pieces() == 0, "{}", long.pieces());
    }
}

/// A source that keeps a copy of each command that stages pieces.
struct Recorder<'r>(&'r TestRange, RefCell<Vec<Bytes>>);

impl Source for Recorder<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        self.0.heads(keys)
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        self.0.members(read)
    }

    fn stage(&self, piece: Stage<'_>) -> Option<(u64, u64)> {
        self.1.borrow_mut().push(Command::Stage(piece.clone()).encode());
        self.0.stage(piece)
    }

    fn random_for_value(&self) -> Option<u64> {
        self.0.random_for_value()
    }

    fn time(&self) -> u64 {
        1
    }
}

/// The number of pieces of the value that `stage_value` pushes. They need two commands.
const STAGED_PIECES: usize = 20;

/// Returns a range with a large list, the commands that have staged a long value for it, and their `Install`.
fn stage_value() -> (TestRange, Vec<Bytes>, Bytes) {
    let range = dividing();
    range.apply(&typed(ListOperation::Push(End::Right, vec![KEY; 200])));
    let recorder = Recorder(&range, RefCell::default());
    let mut workspace = Workspace::new(&recorder, &[]);
    workspace.bulk = range.bulk;
    let value = [7; STAGED_PIECES * WHOLE_BYTES];
    workspace.run(Step::Write(Slice(&typed(ListOperation::Push(
        End::Right,
        vec![Slice(&value)],
    )))));
    assert!(workspace.needs_staging() && workspace.stage(&|| true));
    let install = workspace.install().unwrap();
    drop(workspace);
    let stages = recorder.1.take();
    assert!(install.len() < 300, "{} bytes", install.len());
    assert_eq!((stages.len(), range.pieces()), (2, STAGED_PIECES));
    (range, stages, install)
}

#[test]
fn a_late_copy_of_a_stage_does_not_let_the_sweeper_take_an_installed_value() {
    let (range, stages, install) = stage_value();
    assert_eq!(range.apply(&install), Answer::Done);
    assert_eq!(range.apply(&stages[0]), Answer::Nil);
    range.clean_up_after(STAGED_KEPT_MS.into());
    assert_eq!((range.export().len(), range.pieces()), (201, STAGED_PIECES));
}

#[test]
fn an_abandoned_value_is_swept_and_can_no_longer_be_continued_or_installed() {
    let (range, stages, install) = stage_value();
    range.clean_up_after(u64::from(STAGED_KEPT_MS) - 1);
    assert_eq!(range.pieces(), STAGED_PIECES);
    range.clean_up_after(1);
    assert_eq!(
        [range.apply(&stages[1]), range.apply(&install)],
        [Answer::Nil, Answer::Nil]
    );
    assert_eq!((range.export().len(), range.pieces()), (200, 0));
}

#[test]
fn a_copy_of_a_collection_leaves_its_staged_pieces_behind() {
    for is_program in [false, true] {
        let (range, _, install) = stage_value();
        for command in [rename(KEY, OTHER), rename(OTHER, KEY)] {
            if is_program {
                range.run(&[command]);
            } else {
                range.apply(&command);
            }
        }
        assert_eq!(range.apply(&install), Answer::Nil);
        range.clean_up_after(STAGED_KEPT_MS.into());
        assert_eq!((range.export().len(), range.pieces()), (200, 0));
    }
}

#[test]
fn the_reaping_of_a_field_deletes_its_pieces() {
    let range = dividing();
    let set = |field, value, lifetime| {
        typed(FieldOperation {
            action: FieldAction::Set(Condition::Always, vec![value]),
            lifetime,
            fields: vec![field],
        })
    };
    range.run(&[
        set(KEY, Slice(&[1; 3000]), Lifetime::Until(50)),
        set(OTHER, KEY, Lifetime::Forever),
    ]);
    assert_eq!(range.pieces(), 30);
    range.clean_up_after(50);
    assert_eq!((range.export().len(), range.pieces()), (1, 0));
    assert!(!crate::head::needs_atomic_level(
        &range.record(KEY.0).unwrap().value
    ));
}
