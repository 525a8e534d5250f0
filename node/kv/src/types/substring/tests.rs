//! Compares strings in pieces with a plain vector of bytes.

use super::*;
use crate::head::length_in_pieces;
use crate::limits::{PIECE_BYTES, RENEWED_BYTES_MAX};
use crate::record::Record;
use crate::state::user_row;
use crate::types::bitfield::{Field, FieldAccess, Overflow};
use crate::types::bitmap::Section;
use crate::types::elements::ElementReader;
use crate::types::hash::HashOperation;
use crate::types::hyperloglog::HyperLogLogOperation;
use crate::{
    Answer, Applier, Command, Expect, ExpireCondition, KeyCommand, Lifetime, MultiGet, Query, Scan,
    StringCommand, Typed, TypedOperation, evaluate, members,
};
use bytes::Bytes;
use multiraft::{Queried, Timestamp};
use proptest::prelude::*;
use std::collections::BTreeMap;

const KEY: Slice<'_> = Slice(b"key");
const NOW: Timestamp = Timestamp(1000);
const ANY: u64 = u64::MAX;

#[derive(Clone, Default)]
struct Range(BTreeMap<Bytes, Bytes>);

impl Range {
    fn write<'a>(&mut self, command: impl Into<Command<'a>>) -> Answer {
        let mut applier = Applier::begin(&mut self.0);
        let answer = applier.command(NOW, &command.into().encode());
        applier.finish();
        Answer::decode(answer).unwrap()
    }

    fn operate<'a>(&mut self, operation: impl Into<TypedOperation<'a>>) -> Answer {
        self.write(Command::Typed(Typed::of_key(KEY.0, operation)))
    }

    fn read(&self, query: &[u8]) -> Answer {
        let Queried::Answer(answer) = evaluate(&self.0, query, NOW) else {
            panic!("no deadline has passed");
        };
        Answer::decode(answer).unwrap()
    }

    fn value(&self) -> Bytes {
        match self.read(&Query::Get { key: KEY }.encode()) {
            Answer::Record(record) => record.value,
            other => panic!("{other:?}"),
        }
    }

    fn record(&self) -> Record {
        Record::decode(self.0[&user_row(KEY.0)].clone()).unwrap()
    }

    fn set_range(&mut self, offset: usize, value: &[u8]) -> Answer {
        self.operate(SubstringOperation::SetRange {
            offset: offset as u64,
            value: Slice(value),
            bytes_max: ANY,
        })
    }

    /// Returns the size of the rows that `change` writes.
    fn written_by(&mut self, change: impl FnOnce(&mut Range) -> Answer) -> usize {
        let before = self.0.clone();
        let answer = change(self);
        assert!(!matches!(answer, Answer::Failed(_)), "{answer:?}");
        let written = self
            .0
            .iter()
            .filter(|(row, value)| before.get(*row) != Some(value));
        written.map(|(_, value)| value.len()).sum()
    }
}

fn integer(number: impl TryInto<i64>) -> Answer {
    Answer::Tree(Tree::Integer(number.try_into().ok().unwrap()))
}

fn bit(value: &[u8], at: usize) -> bool {
    value[at / 8] & 0x80 >> (at % 8) != 0
}

fn long_value() -> Vec<u8> {
    (0..2 * RENEWED_BYTES_MAX).map(|at| (at % 251) as u8).collect()
}

/// Returns a range whose key holds [`long_value`] in pieces.
fn divided() -> Range {
    let mut range = Range::default();
    range.set_range(0, &long_value());
    assert!(length_in_pieces(&range.record()).is_some());
    range
}

/// Draws offsets near the borders of pieces, on both sides of the length at which a string is divided.
fn offset() -> impl Strategy<Value = usize> {
    (0..7_usize, 0..20_usize).prop_map(|(piece, near)| (piece * PIECE_BYTES + near).saturating_sub(10))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_string_behaves_as_its_bytes_in_both_forms(
        writes in prop::collection::vec(
            (0..4_u8, offset(), prop::sample::select(&[0_u8, 0xff, 0x5a][..]), prop::sample::select(&[1, 9, 5000][..])),
            1..10,
        ),
        (start, end, bit_start, bit_end) in (offset(), offset(), 0..8_usize, 0..8_usize),
    ) {
        let mut range = Range::default();
        let mut model = Vec::new();
        for (kind, offset, byte, length) in writes {
            let (offset, bytes) = match kind {
                0 => (model.len(), vec![byte; length]),
                1 => (offset, vec![byte; length]),
                2 => (offset, vec![model.get(offset).map_or(0, |old| old & 0xfe) | byte & 1]),
                _ => (offset, vec![byte; 4]),
            };
            model.resize(model.len().max(offset + bytes.len()), 0);
            let old = model[offset..][..bytes.len()].to_vec();
            model[offset..][..bytes.len()].copy_from_slice(&bytes);
            let (answer, expected) = match kind {
                0 => (range.operate(SubstringOperation::Append { value: Slice(&bytes), bytes_max: ANY }), integer(model.len())),
                1 => (range.set_range(offset, &bytes), integer(model.len())),
                2 => {
                    let set = SubstringOperation::SetBit { offset: 8 * offset as u64 + 7, bit: byte & 1 == 1, bytes_max: ANY };
                    (range.operate(set), integer(old[0] & 1))
                }
                _ => {
                    let field = Field { offset: 8 * offset as u32, width: 32, is_signed: false };
                    let access = FieldAccess::Set(u32::from_be_bytes([byte; 4]).into(), Overflow::Wrap);
                    let set = BitfieldOperation { accesses: vec![(field, access)], bytes_max: ANY };
                    let old = Tree::Integer(u32::from_be_bytes(old.try_into().unwrap()).into());
                    (range.operate(SubstringOperation::Bitfield(set)), Answer::Tree(Tree::Array(vec![old])))
                }
            };
            prop_assert_eq!(answer, expected);
            prop_assert!(range.value() == model);
        }
        prop_assert_eq!(length_in_pieces(&range.record()).is_some(), model.len() > EDITED_BYTES_MAX);
        prop_assert_eq!(range.read(&Query::Length { key: KEY }.encode()), Answer::Integer(model.len() as i64));
        let part = Query::Range { key: KEY, start: start as i64, end: end as i64 };
        let expected = model.get(start..model.len().min(end + 1)).unwrap_or_default();
        prop_assert!(range.read(&part.encode()) == Answer::Value(Bytes::copy_from_slice(expected)));

        let first = 8 * start + bit_start;
        let last = 8 * end + bit_end;
        let section = Section { start: Some(first as i64), end: Some(last as i64), in_bits: true };
        let bits = first..(8 * model.len()).min(last + 1);
        let ones = bits.clone().filter(|at| bit(&model, *at)).count();
        prop_assert_eq!(range.operate(SubstringOperation::Examine(BitQuery::Count(section))), integer(ones));
        for wanted in [false, true] {
            let found = bits.clone().find(|at| bit(&model, *at) == wanted).map_or(-1, |at| at as i64);
            prop_assert_eq!(range.operate(SubstringOperation::Examine(BitQuery::Position(wanted, section))), integer(found));
        }
    }

    #[test]
    fn each_bit_of_a_combination_follows_from_the_same_bits_of_the_values(
        values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..5), 2..5),
    ) {
        use BitOperation::*;
        let values: Vec<Bytes> = values.into_iter().map(Bytes::from).collect();
        for operation in [And, Or, Xor, OnlyFirst, OnlyOthers, FirstAndOther, One] {
            let result = operation.combine(&values);
            prop_assert_eq!(Some(result.len()), values.iter().map(Bytes::len).max());
            for at in 0..8 * result.len() {
                let has = |value: &Bytes| at < 8 * value.len() && bit(value, at);
                let count = values.iter().filter(|value| has(value)).count();
                let first = has(&values[0]);
                let expected = match operation {
                    And => count == values.len(),
                    Or | Not => count > 0,
                    Xor => count % 2 == 1,
                    OnlyFirst => first && count == 1,
                    OnlyOthers => !first && count > 0,
                    FirstAndOther => first && count > 1,
                    One => count == 1,
                };
                prop_assert_eq!(bit(&result, at), expected, "{:?}", operation);
            }
        }
    }
}

#[test]
fn a_small_change_writes_one_piece_and_a_renewal_none() {
    let mut range = Range::default();
    let value = long_value();
    range.write(StringCommand::Put {
        key: KEY,
        value: Slice(&value),
    });
    let renew = |ms| KeyCommand::Renew {
        key: KEY,
        lifetime: Lifetime::After(ms),
        condition: ExpireCondition::default(),
    };
    range.write(renew(1000));
    assert!(
        !range.record().is_collection,
        "the first deadline leaves the string whole"
    );
    range.write(renew(2000));
    assert!(range.written_by(|range| range.write(renew(3000))) < 200);
    let touch = StringCommand::Touch {
        key: KEY,
        lifetime: Lifetime::After(4000),
    };
    assert!(range.written_by(|range| range.write(touch)) < 200);
    assert_eq!(range.value(), value);
    assert!(range.written_by(|range| range.set_range(5000, b"x")) < PIECE_BYTES + 200);
    assert!(range.written_by(|range| range.set_range(500 << 20, b"x")) < 200);
    assert_eq!(range.record().deadline, Some(5000));
    assert_eq!(range.set_range(512 << 20, b"x"), Answer::Failed(Failure::TooLong));
    assert_eq!(
        range.read(&Query::Get { key: KEY }.encode()),
        Answer::Failed(Failure::NeedsProgram)
    );
}

#[test]
fn a_read_of_too_many_pieces_is_rejected_for_its_length() {
    let mut range = Range::default();
    range.set_range(7 << 20, b"x");
    let keys = vec![KEY; 3];
    assert_eq!(
        range.read(&Query::GetMany { keys }.encode()),
        Answer::Failed(Failure::AnswerTooLong)
    );
}

#[test]
fn every_request_for_a_whole_value_sees_a_string_in_pieces_as_it_sees_a_whole_one() {
    let value = long_value();
    let mut whole = Range::default();
    whole.write(StringCommand::Put {
        key: KEY,
        value: Slice(&value),
    });
    let scan = Scan {
        examine: 9,
        values: true,
        ..Scan::default()
    };
    for query in [
        Query::Get { key: KEY }.encode(),
        Query::GetMany { keys: vec![KEY] }.encode(),
        MultiGet {
            keys: vec![KEY],
            values: true,
        }
        .encode(),
        Query::Check {
            key: KEY,
            expect: Expect::Value(Slice(&value)),
        }
        .encode(),
        Query::Scan(scan.clone()).encode(),
        Query::ScanKind(scan, None).encode(),
        Query::Typed(Typed::of_key(KEY.0, crate::types::dump::DumpOperation::Dump)).encode(),
        Query::Typed(Typed::of_key(KEY.0, HashOperation::Length)).encode(),
    ] {
        assert!(divided().read(&query) == whole.read(&query), "{:?}", &query[..2]);
    }
    let lifetime = Lifetime::Forever;
    let short = Slice(b"short");
    for command in [
        StringCommand::Take { key: KEY },
        StringCommand::Add { key: KEY, delta: 1 },
        StringCommand::Append {
            key: KEY,
            value: short,
            bytes_max: ANY,
        },
        StringCommand::Set {
            key: KEY,
            value: short,
            condition: crate::Condition::Present,
            lifetime,
            get: true,
        },
        StringCommand::CompareAndSet {
            key: KEY,
            expect: Expect::Value(Slice(&value)),
            value: Some(short),
            lifetime,
        },
    ] {
        let [mut divided, mut whole] = [divided(), whole.clone()];
        assert!(divided.write(command.clone()) == whole.write(command));
        let get = Query::Get { key: KEY }.encode();
        assert!(divided.read(&get) == whole.read(&get));
        divided.write(Command::CleanUp);
        let has_pieces = divided.0.keys().any(|row| members::is_of_collection(row));
        assert_eq!(
            has_pieces,
            divided.0.contains_key(&user_row(KEY.0)) && divided.record().is_collection
        );
    }
}

#[test]
fn the_element_of_a_string_in_pieces_is_its_value() {
    let range = divided();
    let mut reader = ElementReader::new(&range.record().value).unwrap();
    for (row, value) in &range.0 {
        if let Some((_, _, part)) = members::split(row) {
            assert_eq!(reader.take(row.slice_ref(part), value.clone()), None);
        }
    }
    assert!(reader.finish() == [flotilla_rdb::Element::Item(long_value().into())]);
}

#[test]
fn a_hyperloglog_in_pieces_equals_a_whole_one_and_a_write_of_its_bytes_ends_its_note() {
    let [mut pieces, mut whole] = [(); 2].map(|()| Range::default());
    let names: Vec<_> = (0..3000_u32).map(u32::to_be_bytes).collect();
    let mut rest = &names[..];
    for count in [1, 1, 100, 2000, 1, 1, 1, 100] {
        let elements: Vec<_> = rest
            .split_off(..count)
            .unwrap()
            .iter()
            .map(|name| Slice(name))
            .collect();
        let expected = whole.operate(HyperLogLogOperation::Add {
            elements: elements.clone(),
            bytes_max: ANY,
        });
        let written = pieces.written_by(|range| {
            let answer = range.operate(HyperLogLogOperation::AddToPieces {
                elements,
                bytes_max: ANY,
            });
            assert_eq!(answer, expected);
            answer
        });
        assert!(count > 1 || written < 2200, "{written}");
        assert_eq!(pieces.value(), whole.value());
        assert_eq!(
            pieces.operate(HyperLogLogOperation::Count),
            whole.operate(HyperLogLogOperation::Count)
        );
    }
    let before = pieces.operate(HyperLogLogOperation::Count);
    for range in [&mut pieces, &mut whole] {
        range.set_range(100, &[0; 6000]);
    }
    assert_eq!(
        pieces.operate(HyperLogLogOperation::Count),
        whole.operate(HyperLogLogOperation::Count)
    );
    assert_ne!(pieces.operate(HyperLogLogOperation::Count), before);
}
