//! Tests that an import reads everything that an export writes.

use super::{Input, Settings};
use flotilla_backup::export::{Encoder, Form};
use flotilla_backup::lines::Item;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_rdb::fuzzing::sample_file;
use std::io::Write;

/// Imports `bytes` as a cluster would store them, and returns their export.
fn converted(bytes: &[u8], form: Form) -> Vec<u8> {
    let input = Input {
        file: tempfile::tempfile().unwrap(),
        name: String::new(),
    };
    (&input.file).write_all(bytes).unwrap();
    let mut encoder = Encoder::new(form);
    let mut members = Vec::new();
    let mut settings = Settings::default();
    settings.limits.value_bytes = 100;
    let read = input.read(&settings, &mut |_, item| {
        let Item::Entry(mut entry) = item else {
            panic!("{item:?}")
        };
        if let Some(piece) = &mut entry.collection {
            members.append(&mut piece.members);
            if piece.next.is_some() {
                return Ok(());
            }
            members.sort_by(|one, other| one.part.cmp(&other.part));
            *piece = Piece {
                members: std::mem::take(&mut members),
                ..Piece::default()
            };
        }
        encoder.add(entry)
    });
    read.unwrap();
    encoder.finish()
}

#[test]
fn all_types_keep_their_elements_through_both_forms() {
    for length in [1, 100, 10_000] {
        let file = sample_file(length);
        let lines = converted(&sample_file(length), Form::Lines);
        let again = converted(&lines, Form::Rdb);
        assert_eq!(again.len(), file.len());
        assert!(
            again == converted(&file, Form::Rdb) && converted(&again, Form::Lines) == lines,
            "{length}"
        );
    }
    assert_eq!(converted(&sample_file(1), Form::Rdb), sample_file(1));
}
