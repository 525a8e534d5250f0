//! Tests which backups and leftovers a prune deletes.

use super::*;
use crate::Stop;
use crate::lock::Lock;
use crate::testing::{Fixture, first_part, string};
use std::time::{Duration, SystemTime};

fn times(folders: &[Folder]) -> Vec<u64> {
    folders.iter().map(|folder| folder.id.time_ms()).collect()
}

async fn plan(fixture: &Fixture, cutoff_ms: u64) -> Plan {
    Plan::new(&fixture.repository, cutoff_ms, &Progress::default())
        .await
        .unwrap()
}

/// Sets the time of all objects in `folder` two hours back.
async fn age(fixture: &Fixture, folder: &str) {
    for object in fixture.repository.list(folder).await.unwrap() {
        let file = std::fs::File::open(fixture.file(&object.path)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(7200))
            .unwrap();
    }
}

async fn lock(fixture: &Fixture, kind: Kind) -> Lock {
    let stop = Stop::default();
    Lock::acquire(
        &fixture.repository,
        kind.lock_folder(),
        "a test",
        String::new(),
        &stop,
    )
    .await
    .unwrap()
}

#[tokio::test]
async fn young_backups_keep_their_ancestors_and_children_go_first() {
    let fixture = Fixture::new();
    // The clock was set back within the first chain.
    for times in [&[10, 12, 11][..], &[20, 21, 22], &[30, 31], &[40, 41, 42]] {
        fixture.add_chain(times).await;
    }
    assert_eq!(times(&plan(&fixture, 22).await.backups), [11, 12, 10]);
    let all_old = plan(&fixture, 99).await;
    assert_eq!(
        (times(&all_old.backups), all_old.kept),
        (vec![31, 22, 21, 20, 11, 12, 10], 4)
    );

    all_old
        .apply(&fixture.repository, &Progress::default())
        .await
        .unwrap();
    let left = fixture.repository.ids().await.unwrap();
    assert_eq!(
        left.iter().map(BackupId::time_ms).collect::<Vec<_>>(),
        [30, 40, 41, 42]
    );
    assert_eq!(std::fs::read_dir(fixture.file("")).unwrap().count(), 4);
}

#[tokio::test]
async fn a_prune_that_fails_midway_leaves_only_whole_chains() {
    let fixture = Fixture::new();
    let old = fixture.add_chain(&[1, 2, 3]).await;
    fixture.add(4, None).await;
    fixture.add(5, None).await;
    let plan = plan(&fixture, 99).await;
    let obstacle = fixture.file(&old[1].id.path(Manifest::FILE));
    std::fs::remove_file(&obstacle).unwrap();
    std::fs::create_dir(&obstacle).unwrap();
    assert!(
        plan.apply(&fixture.repository, &Progress::default())
            .await
            .is_err()
    );
    assert_eq!(fixture.repository.ids().await.unwrap()[0], old[0].id);
    assert!(
        old.iter()
            .all(|backup| fixture.file(&first_part(backup)).exists())
    );
}

#[tokio::test]
async fn an_incomplete_backup_does_not_displace_a_restorable_one() {
    let fixture = Fixture::new();
    for time in 1..=3 {
        fixture.add(time, None).await;
    }
    let broken = fixture.add_chain(&[4, 5, 6]).await;
    fixture.repository.delete(&first_part(&broken[0])).await.unwrap();
    fixture
        .repository
        .delete(&broken[1].id.path(Manifest::FILE))
        .await
        .unwrap();
    let plan = plan(&fixture, 99).await;
    assert_eq!((times(&plan.backups), times(&plan.leftovers)), (vec![1], vec![]));
}

#[tokio::test]
async fn a_backup_with_changed_bytes_does_not_displace_a_sound_one() {
    let fixture = Fixture::new();
    fixture.add(1, None).await;
    fixture.add(2, None).await;
    let followed = fixture.add_chain(&[3, 4, 5]).await;
    for damaged in [
        followed[2].clone(),
        fixture.add(6, None).await,
        fixture.add(7, None).await,
    ] {
        fixture.flip(&first_part(&damaged), 200);
    }
    let plan = plan(&fixture, 99).await;
    assert_eq!(
        (times(&plan.backups), plan.findings.faults().count()),
        (vec![5, 1], 3)
    );
}

#[tokio::test]
async fn backups_without_fenced_keys_displace_neither_complete_ones_nor_the_restored_one() {
    let fixture = Fixture::new();
    let restored = fixture.add_chain(&[1, 2]).await;
    for time in 3..=5 {
        fixture.add(time, None).await;
    }
    let fence = format!("backup {} into database 0, replacing", restored[1].id);
    for time in 6..=8 {
        fixture.add_fenced(time, None, &fence).await;
    }
    assert_eq!(times(&plan(&fixture, 99).await.backups), [6, 3]);
}

#[tokio::test]
async fn backups_beside_an_import_are_pruned_without_any_earlier_one() {
    let fixture = Fixture::new();
    for time in 1..=3 {
        fixture
            .add_fenced(time, None, "import of Redis old:6379, run 0000000a")
            .await;
    }
    assert_eq!(times(&plan(&fixture, 99).await.backups), [1]);
}

#[tokio::test]
async fn a_marked_backup_with_matching_hashes_keeps_its_mark_and_displaces_no_sound_one() {
    let fixture = Fixture::new();
    let mut marks = Vec::new();
    for time in 1..=3 {
        fixture.add(time, None).await;
    }
    for time in 4..=5 {
        let mark = fixture.file(&fixture.add(time, None).await.id.path("damaged.txt"));
        std::fs::write(&mark, "a record is out of order").unwrap();
        marks.push(mark);
    }
    let plan = plan(&fixture, 99).await;
    assert_eq!(times(&plan.backups), [1]);
    plan.findings.update_marks(&fixture.repository).await.unwrap();
    assert!(marks.iter().all(|mark| mark.exists()));
}

#[tokio::test]
async fn all_backups_stay_if_none_is_sound() {
    let fixture = Fixture::new();
    for time in 1..=5 {
        fixture.flip(&first_part(&fixture.add(time, None).await), 200);
    }
    let plan = plan(&fixture, 99).await;
    assert_eq!((plan.kept, plan.findings.faults().count()), (5, 5));
}

#[tokio::test]
async fn only_the_backups_that_replace_deleted_ones_are_hashed() {
    let fixture = Fixture::new();
    let mut sizes = Vec::new();
    for time in 1..=4 {
        sizes.push(fixture.add(time, None).await.contents.stored_bytes());
    }
    for (cutoff_ms, hashed) in [(0, 0), (2, sizes[2] + sizes[3])] {
        let progress = Progress::default();
        Plan::new(&fixture.repository, cutoff_ms, &progress)
            .await
            .unwrap();
        assert_eq!(progress.bytes(), hashed);
    }
}

#[tokio::test]
async fn backups_from_the_future_do_not_displace_the_last_ones() {
    let fixture = Fixture::new();
    let tomorrow = crate::target::now_ms() + 86_400_000;
    for time in [tomorrow, tomorrow + 1, 1, 2, 3] {
        fixture.add(time, None).await;
    }
    assert_eq!(times(&plan(&fixture, 99).await.backups), [1]);
}

#[tokio::test]
async fn the_backup_that_was_written_last_stays_even_if_the_clock_was_behind() {
    let fixture = Fixture::new();
    for (time, written_ms) in [(50, 50), (60, 60), (70, 70), (1, 80), (2, 90)] {
        let path = fixture.add(time, None).await.id.path(Manifest::FILE);
        fixture.set_modified(&path, written_ms);
    }
    assert_eq!(times(&plan(&fixture, 40).await.backups), [1]);
}

#[tokio::test]
async fn a_damaged_manifest_prevents_all_deletions() {
    let fixture = Fixture::new();
    let old = fixture.add_chain(&[1, 100]).await;
    fixture.add(2, None).await;
    fixture.add(3, None).await;
    let path = old[1].id.path(Manifest::FILE);
    fixture.flip(&path, 900);
    let error = Plan::new(&fixture.repository, 99, &Progress::default())
        .await
        .unwrap_err();
    assert!(
        error.kind() == ErrorKind::Damaged && error.to_string().contains(&path),
        "{error}"
    );
}

#[tokio::test]
async fn leftovers_stay_while_a_running_command_may_own_them() {
    let fixture = Fixture::new();
    let records = [string(0, "key", "value")];
    let followed = fixture.add_chain(&[1, 2]).await;
    let mut ids = Vec::new();
    for (time, parent, is_old) in [
        (3, None, true),
        (4, followed.last(), true),
        (5, None, false),
        (6, followed.last(), false),
    ] {
        let id = fixture.write(time, parent, &records).await.id;
        if is_old {
            age(&fixture, &id.to_string()).await;
        }
        ids.push(id.to_string());
    }
    fixture.add(7, None).await;
    fixture.add(8, None).await;
    let doomed = async || {
        let plan = plan(&fixture, 99).await;
        (times(&plan.backups), times(&plan.leftovers))
    };
    let following = lock(&fixture, Kind::Follow).await;
    // The old full folder may hold the staged parts of the young one.
    assert_eq!(doomed().await, (vec![], vec![4]));
    age(&fixture, &ids[2]).await;
    assert_eq!(doomed().await, (vec![], vec![3, 4, 5]));
    let _creating = lock(&fixture, Kind::Create).await;
    assert_eq!(doomed().await, (vec![], vec![4]));
    following.release().await;
    assert_eq!(doomed().await, (vec![2, 1], vec![4, 6]));
}

#[tokio::test]
async fn the_full_backup_that_follow_writes_beside_its_chain_is_no_leftover() {
    let fixture = Fixture::new();
    let root = fixture.add(1, None).await;
    fixture.write(2, None, &[string(0, "key", "value")]).await;
    tokio::time::sleep(Duration::from_millis(20)).await; // pace: The next manifest needs a later time.
    fixture.add(3, Some(&root)).await;
    let _following = lock(&fixture, Kind::Follow).await;
    assert_eq!(times(&plan(&fixture, 99).await.leftovers), Vec::<u64>::new());
}

#[tokio::test]
async fn of_other_files_only_old_temporary_ones_are_deleted() {
    let fixture = Fixture::new();
    for path in [
        "notes/manifest.json",
        ".tmp-0123abcd/probe",
        ".tmp-notes",
        "other/.tmp-0123abcd",
    ] {
        fixture.repository.put_new(path, "text".into()).await.unwrap();
    }
    age(&fixture, "").await;
    fixture
        .repository
        .put_new(".tmp-4567abcd/probe", "text".into())
        .await
        .unwrap();
    let plan = plan(&fixture, 99).await;
    let paths: Vec<&str> = plan.objects().map(|object| object.path.as_str()).collect();
    assert_eq!(paths, [".tmp-0123abcd/probe"]);
}
