//! Tests of the simulator itself: it is deterministic, it finds nothing in correct code, and it finds every
//! seeded bug.

mod coverage;
mod seeded_bugs;

use flotilla_sim::{Bug, DiskKind, Settings, run};

#[test]
fn the_same_seed_is_the_same_run() {
    for (seed, disk) in [
        (1, DiskKind::Model),
        (2, DiskKind::NodeFile),
        (3, DiskKind::NodeFile),
    ] {
        let disk = Some(disk);
        let settings = Settings {
            transcript: true,
            disk,
            ..Settings::default()
        };
        let first = run(seed, &settings);
        let second = run(seed, &settings);
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.transcript, second.transcript, "seed {seed}");
        assert_eq!(first.totals, second.totals, "seed {seed}");
        let silent = Settings {
            disk,
            ..Settings::default()
        };
        let silent = run(seed, &silent);
        assert_eq!(first.hash, silent.hash, "writing it down changes seed {seed}");
    }
    assert_ne!(
        run(1, &Settings::default()).hash,
        run(2, &Settings::default()).hash
    );
}

#[test]
fn every_bug_has_its_checker() {
    assert!(Bug::ALL.iter().all(|bug| seeded_bugs::SEEDED.contains(bug)));
}

#[test]
fn half_of_the_seeds_draw_a_bug_and_every_bug_is_drawn() {
    let drawn: Vec<Bug> = (0..4_000).filter_map(Bug::draw).collect();
    assert!((1_800..2_200).contains(&drawn.len()), "{}", drawn.len());
    assert!(Bug::ALL.iter().all(|bug| drawn.contains(bug)));
}
