//! Tests the lock in a directory.

use super::*;
use crate::S3Options;

const FOLDER: &str = "locks/test";

fn repository() -> (tempfile::TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::open(directory.path().to_str().unwrap(), &S3Options::default()).unwrap();
    (directory, repository)
}

async fn acquire(repository: &Repository, stop: &Stop) -> Result<Lock> {
    Lock::acquire(repository, FOLDER, "the test", String::new(), stop).await
}

#[tokio::test]
async fn one_of_several_contenders_gets_the_lock_until_it_releases_it() {
    let (_directory, repository) = repository();
    let stop = Stop::default();
    let attempts = futures_util::future::join_all((0..8).map(|_| acquire(&repository, &stop))).await;
    let mut locks: Vec<Lock> = attempts.into_iter().flatten().collect();
    assert_eq!(locks.len(), 1);
    let refusal = acquire(&repository, &stop).await.err().unwrap();
    assert_eq!(refusal.kind(), ErrorKind::Conflict);
    assert!(
        refusal
            .to_string()
            .contains(&format!("process {}", std::process::id()))
    );
    locks.remove(0).release().await;
    assert_eq!(repository.list("").await.unwrap(), []);
}

#[tokio::test]
async fn a_stale_lock_is_taken_over_and_its_holder_is_stopped() {
    let (directory, repository) = repository();
    let stop = Stop::default();
    let first = acquire(&repository, &stop).await.unwrap();
    let file = std::fs::File::open(directory.path().join(FOLDER).join("1")).unwrap();
    // Age the file by the clock of the file system, which can be a few milliseconds behind `SystemTime::now`.
    let written = file.metadata().unwrap().modified().unwrap();
    file.set_modified(written - STALE_AFTER).unwrap();
    let second = acquire(&repository, &Stop::default()).await.unwrap();
    first.release().await;
    assert!(stop.check().unwrap_err().to_string().contains("has taken over"));
    let holder = holder(&repository, FOLDER).await.unwrap().unwrap();
    assert!(holder.is_live && holder.claim.token == second.token());
}

#[tokio::test]
async fn only_a_process_of_this_machine_is_known_to_have_ended() {
    let (_directory, repository) = repository();
    let mut child = std::process::Command::new("true").spawn().unwrap();
    child.wait().unwrap();
    for (pid_space, is_live) in [
        (pid_space(), pid_space().is_none()),
        (Some("elsewhere".into()), true),
    ] {
        let claim = Claim {
            pid: child.id(),
            pid_space,
            ..Claim::default()
        };
        repository
            .put(&format!("{FOLDER}/7"), claim.encode())
            .await
            .unwrap();
        assert_eq!(
            holder(&repository, FOLDER).await.unwrap().unwrap().is_live,
            is_live
        );
    }
}
