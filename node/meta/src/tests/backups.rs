//! Tests of the records of the last backups.

use super::*;
use crate::limits::{REPOSITORIES_MAX, TEXT_BYTES_MAX};

fn backup(repository: &str, time_ms: u64, expect_every_ms: Option<u64>) -> LastBackup {
    LastBackup {
        repository: repository.to_owned(),
        time_ms,
        expect_every_ms,
    }
}

fn note(rows: &mut Rows, repository: &str, time_ms: u64, expect_every_ms: Option<u64>) -> Answer {
    apply(
        rows,
        20,
        &Command::NoteBackup(backup(repository, time_ms, expect_every_ms)),
    )
}

fn forget(repository: &str) -> Command {
    Command::ForgetBackup {
        repository: repository.to_owned(),
    }
}

fn recorded(rows: &Rows) -> Vec<LastBackup> {
    match ask(rows, &Query::Backups) {
        Answer::Backups(backups) => backups,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_repository_keeps_its_newest_backup_until_it_is_forgotten() {
    let mut rows = founded();
    assert_eq!(recorded(&rows), []);
    assert_eq!(note(&mut rows, "b", 500, Some(60)), Answer::Done);
    assert_eq!(note(&mut rows, "a", 100, None), Answer::Done);
    assert_eq!(note(&mut rows, "b", 499, Some(7)), Answer::Done);
    assert_eq!(
        recorded(&rows),
        [backup("a", 100, None), backup("b", 500, Some(60))]
    );
    for _ in 0..2 {
        assert_eq!(apply(&mut rows, 30, &forget("b")), Answer::Done);
        assert_eq!(recorded(&rows), [backup("a", 100, None)]);
    }
}

#[test]
fn a_backup_without_an_interval_keeps_the_recorded_one() {
    let mut rows = founded();
    note(&mut rows, "a", 100, Some(60));
    note(&mut rows, "a", 200, None);
    assert_eq!(recorded(&rows), [backup("a", 200, Some(60))]);
    note(&mut rows, "a", 300, Some(90));
    assert_eq!(recorded(&rows), [backup("a", 300, Some(90))]);
}

#[test]
fn a_full_list_drops_only_repositories_without_an_interval() {
    let mut rows = founded();
    note(&mut rows, "newer", 200, None);
    note(&mut rows, "older", 100, None);
    for number in 2..REPOSITORIES_MAX {
        note(&mut rows, &format!("scheduled-{number}"), 1, Some(60));
    }
    let has = |rows: &Rows, name: &str| recorded(rows).iter().any(|it| it.repository == name);
    assert_eq!(note(&mut rows, "x", 300, Some(60)), Answer::Done);
    assert!(has(&rows, "newer") && !has(&rows, "older"));
    assert_eq!(note(&mut rows, "y", 300, Some(60)), Answer::Done);
    assert!(matches!(
        note(&mut rows, "z", 300, None),
        Answer::Refused(Refused::Unfit(_))
    ));
    assert_eq!(note(&mut rows, "x", 400, None), Answer::Done);
    assert_eq!(recorded(&rows).len(), REPOSITORIES_MAX);
}

#[test]
fn an_empty_or_overlong_name_is_rejected() {
    let mut rows = founded();
    for name in [String::new(), "x".repeat(TEXT_BYTES_MAX + 1)] {
        assert!(matches!(note(&mut rows, &name, 1, None), Answer::Refused(_)));
    }
    assert_eq!(recorded(&rows), []);
}

#[test]
fn the_commands_are_rejected_inside_a_condition() {
    let mut rows = founded();
    for command in [Command::NoteBackup(backup("a", 1, None)), forget("a")] {
        let conditional = command.only_if(Condition::of_rows(&rows, BTreeSet::new()));
        assert_eq!(
            apply(&mut rows, 20, &conditional),
            Answer::Refused(Refused::Undecodable)
        );
    }
}
