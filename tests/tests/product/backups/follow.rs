//! Tests `flotilla backup follow`.

use super::site::{Process, Site, assert_fails};
use super::{ACCOUNT_BORDERS, assert_balanced, during_transfers, number};
use flotilla_backup::format::BackupId;
use flotilla_client::protocol::spans::SpanRequest;
use flotilla_tests::cluster::wait_until;
use rustix::process::Signal;
use std::time::{Duration, UNIX_EPOCH};

const FOLLOW: &str = "backup follow chain --every 100ms";

/// Waits for a backup whose cut was taken after this call began, and returns it.
fn next_backup(follower: &Process) -> BackupId {
    // The nodes run on this machine, so the cluster's time differs from this clock by much less than the margin.
    let after =
        (UNIX_EPOCH.elapsed().expect("a time after 1970") + Duration::from_millis(50)).as_millis() as u64;
    let next = || follower.backups().into_iter().find(|id| id.time_ms() > after);
    wait_until("the next backup", || next().is_some());
    next().expect("a later backup")
}

fn assert_caught_up(site: &Site, follower: &Process) {
    site.assert_current(&site.read("chain", &next_backup(follower), None));
}

fn full_backups(follower: &Process) -> usize {
    follower.backups().iter().filter(|id| id.is_full()).count()
}

/// Atomically makes the repository a symbolic link to `target`.
fn point_chain_to(site: &Site, target: &str) {
    std::os::unix::fs::symlink(target, site.path("link")).expect("the link is created");
    std::fs::rename(site.path("link"), site.path("chain")).expect("the link is renamed");
}

#[test]
fn every_point_of_a_chain_is_a_state_of_the_cluster() {
    let site = Site::start(3);
    site.client.put_many(&[("deleted", "1"), ("kept", "1")]).unwrap();
    let follower = site.spawn(&format!("{FOLLOW} --full-after 4"));
    during_transfers(&site, |_| {
        next_backup(&follower);
        site.split(ACCOUNT_BORDERS);
        site.client.delete(b"deleted").unwrap();
        site.client
            .put_with_ttl(b"kept", b"2", Duration::from_secs(3600))
            .unwrap();
        site.client.with_database(2).put(b"other", b"2").unwrap();
        site.create("chain");
        wait_until("a second chain", || full_backups(&follower) > 1);
        next_backup(&follower);
    });
    assert_caught_up(&site, &follower);
    assert_fails(
        &site.run(FOLLOW),
        4,
        "`flotilla backup follow` is already running",
    );
    let ended = follower.end(Signal::TERM);
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let mut transfers = 0;
    for id in site.ids("chain") {
        let contents = site.read("chain", &id, None);
        assert_balanced(&contents);
        // A full backup runs beside the incremental ones, so its cut may overtake one of theirs.
        if !id.is_full() {
            assert!(
                number(&contents, "transfers") >= transfers,
                "{id} is older than its predecessor"
            );
            transfers = number(&contents, "transfers");
        }
    }
}

#[test]
fn a_chain_continues_after_restarts_and_outages() {
    let mut site = Site::start(1);
    std::fs::create_dir(site.path("storage")).unwrap();
    point_chain_to(&site, "storage");
    let follower = site.spawn(FOLLOW);
    next_backup(&follower);
    site.client.put(b"first", b"1").unwrap();
    site.client
        .put_with_ttl(b"brief", b"1", Duration::from_millis(300))
        .unwrap();
    next_backup(&follower);
    follower.end(Signal::KILL);
    wait_until("the expiry", || site.client.get(b"brief").unwrap().is_none());
    site.client.put(b"second", b"2").unwrap();
    let follower = site.spawn(FOLLOW);
    assert_caught_up(&site, &follower);

    site.cluster.nodes[0].kill();
    site.cluster.nodes[0].spawn();
    wait_until("the restart", || site.client.delete(b"first").is_ok());
    assert_caught_up(&site, &follower);

    // A file in the repository's place makes all reads and writes fail.
    point_chain_to(&site, "ca.crt");
    follower.wait_for_remark("a backup has failed and will be retried");
    site.client.put(b"third", b"3").unwrap();
    point_chain_to(&site, "storage");
    assert_caught_up(&site, &follower);
    assert_eq!(full_backups(&follower), 0);
}

#[test]
fn a_new_chain_starts_when_changes_are_lost() {
    let site = Site::start(1);
    let feed = format!("backup:{}", site.path("chain").display());
    let remove_feed = |key: &[u8]| {
        site.call(|span| SpanRequest::RemoveFeed(span, feed.clone()));
        site.client.put(key, b"not in the feed").unwrap();
    };
    let follower = site.spawn(FOLLOW);
    next_backup(&follower);
    remove_feed(b"first");
    follower.wait_for_remark("starting a new chain with a full backup: the feed was removed");
    assert_caught_up(&site, &follower);
    assert!(
        follower
            .end(Signal::INT)
            .stderr
            .contains(&format!("flotilla feed rm {feed}"))
    );

    // The next process adds the feed again, which then lacks the changes in between.
    remove_feed(b"second");
    let follower = site.spawn(FOLLOW);
    follower.wait_for_remark("the feed no longer has all changes");
    assert_caught_up(&site, &follower);
    assert_eq!(full_backups(&follower), 1);
}
