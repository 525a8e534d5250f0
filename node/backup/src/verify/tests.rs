//! Tests that a verification finds and names every kind of damage.

use super::*;
use crate::testing::{Fixture, first_part};

async fn check(fixture: &Fixture, id: Option<&BackupId>, identity: Option<&Identity>) -> Verification {
    verify(&fixture.repository, id, identity, &Progress::default())
        .await
        .unwrap()
}

fn faults(verification: &Verification) -> Vec<&Error> {
    verification
        .verdicts
        .iter()
        .flat_map(|verdict| &verdict.faults)
        .collect()
}

/// Flips every `step`th bit of each file of a backup in turn, and expects exactly that file to be named.
async fn flip_bits(fixture: &Fixture, identity: Option<&Identity>, step: usize) {
    let older = fixture.add(1, None).await;
    let newer = fixture.add(2, Some(&older)).await;
    assert_eq!(
        check(fixture, None, identity).await.newest_sound.as_ref(),
        Some(&newer.id)
    );
    let files = fixture.repository.list(&newer.id.to_string()).await.unwrap();
    assert_eq!(files.len(), 3);
    for file in files {
        for bit in (0..file.bytes as usize * 8).step_by(step) {
            fixture.flip(&file.path, bit);
            let verification = check(fixture, None, identity).await;
            let [fault] = faults(&verification)[..] else {
                panic!("bit {bit} of {}: {verification:?}", file.path);
            };
            assert!(
                fault.kind() == ErrorKind::Damaged && fault.to_string().contains(&file.path),
                "{fault}"
            );
            assert_eq!(verification.newest_sound.as_ref(), Some(&older.id));
            fixture.flip(&file.path, bit);
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_any_file_is_named() {
    flip_bits(&Fixture::new(), None, 37).await;
}

#[tokio::test]
async fn a_flipped_bit_in_an_encrypted_file_is_named_with_or_without_the_key() {
    for has_key in [false, true] {
        let mut fixture = Fixture::new();
        let identity = fixture.encrypt("key").await;
        flip_bits(&fixture, has_key.then_some(&identity), 997).await;
    }
}

#[tokio::test]
async fn a_fault_affects_only_the_descendants() {
    let fixture = Fixture::new();
    let other = fixture.add(1, None).await;
    let root = fixture.add(2, None).await;
    // The clock was set back before the last backup of this chain.
    let child = fixture.add(4, Some(&root)).await;
    let grandchild = fixture.add(3, Some(&child)).await;
    assert!(
        check(&fixture, None, None)
            .await
            .verdicts
            .iter()
            .all(Verdict::is_sound)
    );

    fixture.repository.delete(&first_part(&root)).await.unwrap();
    let verification = check(&fixture, Some(&grandchild.id), None).await;
    assert!(
        faults(&verification)[0]
            .to_string()
            .ends_with(&format!("{} is missing", first_part(&root)))
    );
    let ancestors: Vec<_> = verification
        .verdicts
        .iter()
        .map(|verdict| verdict.faulty_ancestor.as_ref())
        .collect();
    assert_eq!(ancestors, [None, Some(&root.id), Some(&root.id)]);
    assert_eq!(verification.newest_sound.as_ref(), Some(&other.id));
    assert_eq!(
        faults(&check(&fixture, Some(&other.id), None).await),
        [] as [&Error; 0]
    );

    let path = root.id.path(Manifest::FILE);
    fixture.repository.delete(&path).await.unwrap();
    let verification = check(&fixture, None, None).await;
    assert!(
        faults(&verification)[0]
            .to_string()
            .ends_with(&format!("{path} is missing"))
    );
    assert_eq!(verification.newest_sound, Some(other.id));
}

#[tokio::test]
async fn a_cycle_of_parents_is_a_fault() {
    let fixture = Fixture::new();
    let root = fixture.add(1, None).await;
    let mut first = fixture.add(2, Some(&root)).await;
    let second = fixture.add(3, Some(&first)).await;
    first.parent = Some(second.id.clone());
    fixture
        .repository
        .put(&first.id.path(Manifest::FILE), first.encode())
        .await
        .unwrap();
    assert_eq!(check(&fixture, None, None).await.newest_sound, Some(root.id));
    assert_eq!(
        fixture.repository.chain(&second.id).await.unwrap_err().kind(),
        ErrorKind::Damaged
    );
}

#[tokio::test]
async fn a_backup_from_the_future_does_not_hide_later_ones() {
    let fixture = Fixture::new();
    let future = fixture.add(crate::target::now_ms() + 86_400_000, None).await;
    fixture.set_modified(&future.id.path(Manifest::FILE), 5000);
    let sound = fixture.add(6000, None).await;
    let damaged = fixture.add(7000, None).await;
    fixture.flip(&first_part(&damaged), 200);
    for id in [None, Some(&damaged.id)] {
        let verification = check(&fixture, id, None).await;
        assert_eq!(verification.newest_sound.as_ref(), Some(&sound.id));
        assert_eq!(verification.newest.as_ref(), Some(&damaged.id));
    }
}
