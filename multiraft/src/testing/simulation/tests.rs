//! Tests that the simulation accepts a correct machine, and reports the cause of each deliberately injected
//! bug.

use super::*;
use crate::node::{Cause, Context, decode, encode};
use crate::testing::ledger::Ledger;
use crate::testing::tests::failure;
use crate::{Room, Space};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Bug {
    #[default]
    None,
    SkipsAField,
    SavesTooLittle,
    CannotLoad,
    FollowsAHashMap,
    CountsForTheProcess,
    Panics,
}

#[derive(Default, Serialize, Deserialize)]
struct Buggy {
    bug: Bug,
    sum: u64,
    /// The last two commands. They appear only in query results.
    recent: Vec<u64>,
    /// The number of applied commands. It appears only in answers.
    #[serde(skip)]
    commands: u64,
}

impl Machine for Buggy {
    type Command = u64;
    type Answer = u64;
    type Query = ();
    type Found = (u64, Vec<u64>);

    #[expect(clippy::disallowed_types, reason = "it is the bug")]
    fn apply(&mut self, number: u64, _context: &mut Context<'_>) -> u64 {
        static TICKETS: AtomicU64 = AtomicU64::new(0);
        self.commands += 1;
        self.sum += number;
        self.recent.insert(0, number);
        self.recent.truncate(2);
        match self.bug {
            Bug::SkipsAField => self.commands,
            // Trigger this bug late, after replicas have loaded states, to check that the simulation does not
            // blame `load`.
            Bug::FollowsAHashMap if number > 600 => {
                let set: std::collections::HashSet<_> = self.recent.iter().collect();
                set.into_iter().next().map_or(0, |first| *first)
            }
            Bug::CountsForTheProcess => TICKETS.fetch_add(1, Ordering::Relaxed),
            Bug::Panics if number > 100 => panic!("too much"),
            _ => self.sum,
        }
    }

    fn query(&self, (): (), _context: &Context<'_>) -> Self::Found {
        (self.sum, self.recent.clone())
    }

    fn save(&self) -> Result<Vec<u8>, Cause> {
        match self.bug {
            Bug::SavesTooLittle => Ok(encode(&Buggy {
                recent: Vec::new(),
                ..*self
            })?),
            _ => Ok(encode(self)?),
        }
    }

    fn load(&mut self, saved: &[u8]) -> Result<(), Cause> {
        if self.bug == Bug::CannotLoad {
            return Err("an unknown version".into());
        }
        *self = decode(saved)?;
        Ok(())
    }
}

fn with(bug: Bug) -> Simulation<Buggy> {
    Simulation::new(
        move |_: GroupId| Buggy {
            bug,
            ..Buggy::default()
        },
        |number| number,
        [()],
    )
}

#[test]
fn a_machine_that_uses_everything_passes() {
    let counts = Simulation::new(|_| Ledger::new(true), |number| number, [()]).run(Dice::fresh_seeds(40));
    println!("{counts:?}");
    assert!(counts.acknowledged > 40 * counts.seeds, "{counts:?}");
}

#[test]
fn every_seed_restores_and_installs_and_is_the_same_again() {
    let simulation = with(Bug::None);
    for seed in Dice::fresh_seeds(200) {
        assert_eq!(simulation.run([seed]), simulation.run([seed]));
    }
}

#[test]
fn every_seed_finds_every_bug_and_names_its_cause() {
    let causes = [
        (
            Bug::SkipsAField,
            ["the answer differs", "does not survive `save`"],
        ),
        (
            Bug::SavesTooLittle,
            ["query 0 differs", "does not survive `save`"],
        ),
        (Bug::CannotLoad, ["an unknown version", "does not survive `save`"]),
        (Bug::FollowsAHashMap, ["the answer differs", "not deterministic"]),
        (
            Bug::CountsForTheProcess,
            ["the answer differs", "not deterministic"],
        ),
        (Bug::Panics, ["too much", ""]),
    ];
    for (bug, expected) in causes {
        for seed in 0..10 {
            let words = failure(|| with(bug).run([seed]));
            assert!(words.starts_with(&format!("seed {seed}: ")), "{words}");
            assert!(expected.iter().all(|part| words.contains(part)), "{words}");
        }
    }
}

#[test]
fn the_seeded_bugs_of_standby_turns_are_found() {
    use crate::worker::{SEEDED_BUG, StandbyBug};
    for (bug, evidence) in [
        (StandbyBug::AcceptsSnapshots, "applied in order"),
        (StandbyBug::LosesEntries, "differs"),
    ] {
        SEEDED_BUG.set(Some(bug));
        let words = failure(|| with(Bug::None).run(0..40));
        assert!(words.contains(evidence), "{bug:?}: {words}");
    }
}

#[test]
fn a_run_without_observations_fails() {
    assert!(failure(|| with(Bug::None).run([])).contains("proves nothing"));
}

/// Runs `mishap` on a cluster with a correct machine, and returns the message with which it panics.
fn failure_of(mishap: impl FnOnce(&mut Cluster<'_, Buggy>, &RefCell<Referee<'_, Buggy>>)) -> String {
    let program = with(Bug::None).program;
    let referee = RefCell::new(Referee::new(&program, Counts::default()));
    failure(|| mishap(&mut Cluster::new(&program, &referee, Dice(1)), &referee))
}

#[test]
fn two_acknowledgements_need_two_entries() {
    let words = failure_of(|cluster, referee| {
        cluster.acknowledged.extend_from_within(..1);
        referee.borrow_mut().find_in_log(&cluster.acknowledged);
    });
    assert!(
        words.contains("was acknowledged and is not in the log"),
        "{words}"
    );
}

#[test]
fn a_group_or_a_replica_that_does_not_recover_is_noticed() {
    let full = Room {
        space: Space::Gone,
        ..Room::NONE
    };
    let words = failure_of(|cluster, _| {
        (0..NODES).for_each(|node| cluster.disk(node).set_room(full));
        cluster.recover();
    });
    assert!(words.contains("no command is acknowledged"), "{words}");
    let words = failure_of(|cluster, _| {
        cluster.cut_off = Some(0);
        cluster.commit();
        cluster.disk(0).set_room(full);
        cluster.recover();
    });
    assert!(words.contains("its replicas have applied"), "{words}");
}
