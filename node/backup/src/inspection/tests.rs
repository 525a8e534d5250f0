//! Tests that an inspection finds the newest backup that can be restored.

use super::*;
use crate::Progress;
use crate::testing::{Fixture, first_part};
use crate::verify::verify;

async fn condition(inspector: &mut Inspector, fixture: &Fixture) -> Condition {
    let findings = Findings::default();
    inspector
        .condition(&fixture.repository, "cluster", &findings)
        .await
        .unwrap()
}

async fn verified(fixture: &Fixture) -> Findings {
    let progress = Progress::default();
    verify(&fixture.repository, None, None, &progress)
        .await
        .unwrap()
        .findings
}

#[tokio::test]
async fn a_lost_or_shortened_file_ends_the_restorable_backups_before_it() {
    let fixture = Fixture::new();
    let mut inspector = Inspector::default();
    let chain = fixture.add_chain(&[1, 2, 3]).await;
    let sound = condition(&mut inspector, &fixture).await;
    assert!(sound.restorable_ms == Some(3) && sound.is_newest_restorable && sound.fault.is_none());
    for (backup, restorable_ms) in chain.iter().zip([None, Some(1)]) {
        for object in fixture.repository.list(&backup.id.to_string()).await.unwrap() {
            let file = fixture.file(&object.path);
            let intact = std::fs::read(&file).unwrap();
            for is_deleted in [false, true] {
                if is_deleted {
                    std::fs::remove_file(&file).unwrap();
                } else {
                    std::fs::write(&file, &intact[1..]).unwrap();
                }
                let found = condition(&mut inspector, &fixture).await;
                assert_eq!(
                    (found.restorable_ms, found.is_newest_restorable),
                    (restorable_ms, false)
                );
                assert!(
                    found.fault.unwrap().to_string().contains(&object.path),
                    "{object:?}"
                );
            }
            std::fs::write(&file, intact).unwrap();
            assert_eq!(condition(&mut inspector, &fixture).await, sound);
        }
    }
}

#[tokio::test]
async fn the_damage_that_verify_finds_counts_until_verify_finds_the_repair() {
    let fixture = Fixture::new();
    let mut inspector = Inspector::default();
    let repository = &fixture.repository;
    let chain = fixture.add_chain(&[1, 2, 3]).await;
    fixture.flip(&first_part(&chain[1]), 200);
    let findings = verified(&fixture).await;
    let unmarked = inspector
        .condition(repository, "cluster", &findings)
        .await
        .unwrap();
    assert_eq!(unmarked.restorable_ms, Some(1));

    findings.update_marks(repository).await.unwrap();
    assert_eq!(condition(&mut inspector, &fixture).await.restorable_ms, Some(1));
    fixture.add(4, None).await;
    let found = condition(&mut inspector, &fixture).await;
    assert!(found.restorable_ms == Some(4) && found.is_newest_restorable && found.fault.is_some());

    fixture.flip(&first_part(&chain[1]), 200);
    verified(&fixture).await.update_marks(repository).await.unwrap();
    assert_eq!(condition(&mut inspector, &fixture).await.fault, None);
}

#[tokio::test]
async fn a_backup_from_the_future_counts_from_the_time_at_which_it_was_written() {
    let fixture = Fixture::new();
    let now_ms = crate::target::now_ms();
    let future = fixture.add(now_ms + 86_400_000, None).await;
    fixture.set_modified(&future.id.path(Manifest::FILE), 5000);
    let found = condition(&mut Inspector::default(), &fixture).await;
    assert_eq!(
        (found.restorable_ms, found.future),
        (Some(5000), Some(future.id.clone()))
    );
    assert_eq!(fixture.repository.at(u64::MAX).await.as_ref(), Ok(&future));

    let later = fixture.add(6000, None).await;
    assert_eq!(
        condition(&mut Inspector::default(), &fixture).await.restorable_ms,
        Some(6000)
    );
    assert_eq!(fixture.repository.at(u64::MAX).await, Ok(later));

    // If the storage agrees with the backup's time, this machine's clock may be the wrong one.
    fixture.set_modified(&future.id.path(Manifest::FILE), future.time_ms());
    assert_eq!(fixture.repository.at(u64::MAX).await, Ok(future));
    assert_eq!(
        condition(&mut Inspector::default(), &fixture).await.restorable_ms,
        Some(6000)
    );
}

#[tokio::test]
async fn the_backups_of_another_cluster_do_not_count() {
    let fixture = Fixture::new();
    let findings = Findings::default();
    fixture.add(1, None).await;
    let found = Inspector::default()
        .condition(&fixture.repository, "other", &findings)
        .await;
    assert_eq!(found, Ok(Condition::default()));
}

#[tokio::test]
async fn a_backup_that_lacks_fenced_keys_does_not_count_as_the_last_one() {
    let fixture = Fixture::new();
    let mut inspector = Inspector::default();
    fixture
        .add_fenced(
            1,
            None,
            "backup 20261226T140200.000Z-full-5f3a9c01 into database 0",
        )
        .await;
    let lacking = fixture
        .add_fenced(
            2,
            None,
            "backup 20261226T140200.000Z-full-5f3a9c01 into database 0, replacing",
        )
        .await;
    assert_eq!(condition(&mut inspector, &fixture).await.restorable_ms, Some(1));
    fixture.add(3, Some(&lacking)).await;
    assert_eq!(condition(&mut inspector, &fixture).await.restorable_ms, Some(3));
    fixture
        .add_fenced(4, None, "import of Redis old:6379, run 0000000a")
        .await;
    fixture.add_fenced(5, None, "import of key \"cart:1\"").await;
    assert_eq!(condition(&mut inspector, &fixture).await.restorable_ms, Some(4));
}

/// Adds a backup whose time is `ahead_ms` after the time `written_ms` of its manifest.
async fn add_written_at(fixture: &Fixture, written_ms: u64, ahead_ms: u64) -> Manifest {
    let manifest = fixture.add(written_ms + ahead_ms, None).await;
    fixture.set_modified(&manifest.id.path(Manifest::FILE), written_ms);
    manifest
}

#[tokio::test]
async fn a_backup_whose_wrong_time_has_just_come_does_not_hide_later_ones() {
    let fixture = Fixture::new();
    let now_ms = crate::target::now_ms();
    let hour_ms = 3_600_000;
    add_written_at(&fixture, now_ms - hour_ms, hour_ms).await;
    for (written_ms, ahead_ms) in [(now_ms - 60_000, hour_ms), (now_ms - 30_000, 0)] {
        let last = add_written_at(&fixture, written_ms, ahead_ms).await;
        assert_eq!(fixture.repository.at(u64::MAX).await, Ok(last));
        let found = condition(&mut Inspector::default(), &fixture).await;
        assert_eq!(found.restorable_ms, Some(written_ms));
    }
}

#[tokio::test]
async fn a_backup_that_is_only_minutes_ahead_does_not_hide_a_later_one() {
    let fixture = Fixture::new();
    let now_ms = crate::target::now_ms();
    add_written_at(&fixture, now_ms - 20_000, 240_000).await;
    let later = add_written_at(&fixture, now_ms - 10_000, 0).await;
    assert_eq!(fixture.repository.at(u64::MAX).await, Ok(later));
}
