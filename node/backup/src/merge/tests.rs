//! Compares the keys that are read from chains in a real repository with a model.

use super::*;
use crate::format::{self, Index, State};
use crate::{Encryption, ErrorKind, PartWriter, Repository, S3Options};
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::split_stored_key;
use std::collections::BTreeMap;
use std::ops::Range;

type States = BTreeMap<(u16, Bytes), State>;

/// Returns the changes of the backup with this number in its chain. They include keys on both sides of the other
/// databases in the stored order.
fn changes_of(number: u64) -> States {
    let chosen = (0..120).filter(|key| (key + number).is_multiple_of(if number == 0 { 2 } else { 7 }));
    let change = |key: u64| {
        let prefix = [&b"a:"[..], b"b:", b"c:", b"\xff\xff\xff"][key as usize % 8 / 2];
        let name = [prefix, format!("{key:03}").as_bytes()].concat().into();
        let state = State::String {
            value: format!("{key} of backup {number}").into(),
            deadline: Some(key).filter(|key| key % 5 == 0),
        };
        let is_deleted = number > 0 && (key + number).is_multiple_of(4);
        (
            ([0, 0, 3][key as usize % 3], name),
            if is_deleted { State::Deleted } else { state },
        )
    };
    chosen.map(change).collect()
}

/// Writes the backup with this number, whose time is that number too, in many small parts.
async fn write(
    repository: &Repository,
    number: u64,
    parent: Option<BackupId>,
    states: impl IntoIterator<Item = ((u16, Bytes), State)>,
) -> BackupId {
    let id = parent
        .as_ref()
        .map_or_else(|| BackupId::full(number), |_| BackupId::incremental(number));
    let plain = Encryption::default();
    let mut writer = PartWriter::new(repository, &plain, &id, "p").with_part_bytes(200);
    for ((database, key), state) in states {
        writer
            .push(&format::Record { database, key, state })
            .await
            .unwrap();
    }
    let index = Index {
        version_max: 100 - number,
        versions: Vec::new(),
        parts: writer.finish().await.unwrap(),
        users: None,
    };
    let manifest = Manifest {
        contents: repository.write_index(&id, "p", index, &plain).await.unwrap(),
        id,
        cluster: "c".to_owned(),
        parent,
        scope: format::Scope::default(),
        recipients: Vec::new(),
        witness: Default::default(),
        cursor: Vec::new(),
    };
    repository.commit(&manifest).await.unwrap();
    manifest.id
}

async fn repository_of(length: u64) -> (tempfile::TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::open(directory.path().to_str().unwrap(), &S3Options::default()).unwrap();
    let mut parent = None;
    for number in 0..length {
        parent = Some(write(&repository, number, parent, changes_of(number)).await);
    }
    (directory, repository)
}

async fn open(repository: &Repository, time: u64, mapping: &Mapping) -> Chain {
    let selection = Selection::choose(repository.clone(), None, &Choice::At(time), mapping).await;
    Chain::open(selection.unwrap(), &Progress::default())
        .await
        .unwrap()
}

async fn read(chain: &Chain) -> Result<Vec<((u16, Bytes), State)>> {
    let mut found = Vec::new();
    for section in chain.sections() {
        let mut records = chain.read(section).await?;
        while let Some(Record {
            key, value, deadline, ..
        }) = records.next().await?
        {
            assert!(section.span.contains(&key));
            let (database, name) = split_stored_key(&key);
            found.push(((database, key.slice_ref(name)), State::String { value, deadline }));
        }
    }
    Ok(found)
}

fn renaming(database: u16, from: &'static str, to: &'static str) -> Mapping {
    let from = from.into();
    let to = to.into();
    Mapping::Prefix { database, from, to }
}

#[tokio::test]
async fn each_key_has_the_state_of_the_newest_backup_that_changed_it() {
    let (_directory, repository) = repository_of(12).await;
    let mappings = [
        Mapping::All,
        renaming(0, "b:", "old:"),
        renaming(0, "b:", ""),
        renaming(3, "", "x"),
    ];
    for (time, mapping) in [0, 1, 11]
        .into_iter()
        .flat_map(|time| mappings.iter().map(move |one| (time, one)))
    {
        let states: States = (0..=time).flat_map(changes_of).collect();
        let live = states.into_iter().filter(|(_, state)| *state != State::Deleted);
        let expected = live.filter_map(|((database, key), state)| {
            let stored = mapping.apply(database, &key)?;
            Some(((database, stored.slice_ref(split_stored_key(&stored).1)), state))
        });
        let expected = expected.collect::<Vec<_>>();
        let chain = open(&repository, time, mapping).await;
        assert!(expected.len() > 5 && chain.sections().len() > 1 && chain.version_max == 100);
        assert_eq!(read(&chain).await.unwrap(), expected, "{time} {mapping:?}");

        let mut joined: Vec<KeySpan> = Vec::new();
        for Section { span, .. } in chain.sections() {
            match joined.last_mut() {
                Some(last) if last.end.as_ref() == Some(&span.start) => last.end.clone_from(&span.end),
                _ => joined.push(span.clone()),
            }
        }
        assert_eq!(joined, mapping.target().spans(), "the sections cover the target");
    }
}

#[tokio::test]
async fn only_the_parts_of_the_selected_keys_are_read() {
    let (directory, repository) = repository_of(1).await;
    let whole = open(&repository, 0, &Mapping::All).await;
    let first = whole.full.path(&whole.sections()[0].parts[0].file.name);
    std::fs::remove_file(directory.path().join(&first)).unwrap();
    let error = read(&whole).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Damaged && error.to_string().contains(&first),
        "{error}"
    );
    let others = open(&repository, 0, &renaming(0, "c:", "c:")).await;
    assert!(!read(&others).await.unwrap().is_empty());
}

/// Returns the records of a collection whose `written` members have the value `head`.
fn collection(
    key: &'static str,
    head: &'static str,
    is_new: bool,
    written: Range<u8>,
    removed: Range<u8>,
) -> Vec<((u16, Bytes), State)> {
    let member = |part: u8| {
        let value = written.contains(&part).then(|| head.into());
        (value.is_some() || removed.contains(&part)).then(|| {
            State::Member(Member {
                part: vec![part].into(),
                value,
            })
        })
    };
    let own = State::Collection {
        head: head.into(),
        deadline: None,
        is_new,
    };
    let states = std::iter::once(own).chain((0..u8::MAX).filter_map(member));
    states.map(|state| ((0, key.into()), state)).collect()
}

#[tokio::test]
async fn collections_are_joined_across_parts_and_backups() {
    let (_directory, repository) = repository_of(0).await;
    let full = ["a", "b", "c", "d"].map(|key| collection(key, "0", true, 0..100, 0..0));
    let full = write(&repository, 0, None, full.concat()).await;
    let first = [
        collection("a", "1", false, 90..110, 0..50),
        collection("b", "1", true, 0..2, 0..0),
        vec![((0, "c".into()), State::Deleted)],
    ];
    let first = write(&repository, 1, Some(full), first.concat()).await;
    let second = write(
        &repository,
        2,
        Some(first),
        collection("b", "2", false, 7..8, 0..1),
    )
    .await;

    let chain = open(&repository, 2, &renaming(0, "", "x")).await;
    assert!(chain.has_collections && chain.sections()[0].parts.len() > 1 && chain.sections().len() == 4);
    let mut found = Vec::new();
    for section in chain.sections() {
        let mut records = chain.read(section).await.unwrap();
        while let Some(record) = records.next().await.unwrap() {
            let members = record.collection.unwrap().members.into_iter();
            let values: Vec<u8> = members.map(|member| member.value.unwrap()[0]).collect();
            found.push(
                [&record.key[..], &record.value, b":", &values]
                    .concat()
                    .escape_ascii()
                    .to_string(),
            );
        }
    }
    let changed = "0".repeat(40) + &"1".repeat(20);
    let untouched = "0".repeat(100);
    assert_eq!(
        found,
        [
            format!("xa1:{changed}"),
            "xb2:12".to_owned(),
            format!("xd0:{untouched}")
        ]
    );

    write(
        &repository,
        3,
        Some(second),
        collection("e", "3", false, 0..1, 0..0),
    )
    .await;
    let orphaned = open(&repository, 3, &renaming(0, "e", "e")).await;
    assert_eq!(read(&orphaned).await.unwrap_err().kind(), ErrorKind::Damaged);
}
