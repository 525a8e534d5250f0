//! Ordered writes, which reveal a backup that is not one moment even if it splits no transaction.
//!
//! One client writes the steps 1, 2, 3 and so on. It sends each step after the acknowledgement of the one
//! before, to a counter in another range. So any state that the cluster had contains exactly the steps up to
//! some number.

use super::Context;
use crate::kill_test::NODES;
use crate::kill_test::native::connect;
use crate::kill_test::transactions::{SITES, site_key};
use flotilla_client::{Condition, Swapped};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The site of each counter. Consecutive counters belong to different pairs of sites, which lie far apart.
const ORDER: [usize; SITES] = [0, 2, 4, 1, 3, 5];
/// The number of steps after which a counter is written again.
const ROUND: u64 = SITES as u64;
/// The pause after each round, and after a failed write. Within a round the steps follow each other at once,
/// because only steps that fall inside a cut can reveal a fault of it.
const PAUSE: Duration = Duration::from_millis(60);

/// The progress of the client that writes the steps.
#[derive(Debug, Default)]
pub(super) struct Steps(AtomicU64);

impl Steps {
    /// Returns the last acknowledged step. At most one later step has been sent.
    pub(super) fn acknowledged(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Returns the key of the counter to which `step` is written. Steps start at 1.
pub(super) fn key(step: u64) -> String {
    site_key(ORDER[((step - 1) % ROUND) as usize], "step")
}

/// Writes steps until the run stops.
pub(super) async fn write(context: &Context) {
    let Some(pool) = connect(&context.record, context.options.clone(), NODES).await else {
        return;
    };
    while !context.record.is_stopped() {
        let step = context.steps.acknowledged() + 1;
        let key = key(step);
        let before = step.saturating_sub(ROUND).to_string();
        // The condition keeps a delayed attempt of an earlier step from overwriting a later one.
        let condition = match step {
            ..=ROUND => Condition::Absent,
            _ => Condition::Value(before.as_bytes()),
        };
        let client = pool.for_key(key.as_bytes());
        let value = step.to_string();
        let result = client
            .cas(key.as_bytes(), condition, Some(value.as_bytes()))
            .await;
        // No other client writes the counters, so a mismatch means that an earlier attempt took effect.
        let is_done = matches!(result, Ok(Swapped::Yes(_) | Swapped::No(_)));
        if is_done {
            context.steps.0.store(step, Ordering::SeqCst);
        }
        if !is_done || step.is_multiple_of(ROUND) {
            let pause = context.record.throttle.stretch(PAUSE);
            tokio::time::sleep(pause).await; // pace: This pause limits the client's request rate.
        }
    }
}

/// Returns the last step in a state whose counters `read` returns. Fails if the state lacks an earlier step.
pub(super) fn last_step(read: impl Fn(&str) -> Option<u64>) -> Result<u64, String> {
    let counters: Vec<u64> = (1..=ROUND).map(|step| read(&key(step)).unwrap_or(0)).collect();
    let last = counters.iter().copied().max().unwrap_or(0);
    let mut latest_round = last.saturating_sub(ROUND) + 1..=last;
    match latest_round.find(|step| read(&key(*step)) != Some(*step)) {
        Some(missing) => Err(format!(
            "it has step {last} without step {missing}, which was acknowledged before: {counters:?}"
        )),
        None => Ok(last),
    }
}

/// Checks that a change of the key `name` is its next step, if the key is a counter.
pub(super) fn check_change(name: &str, before: Option<u64>, after: Option<u64>) -> Result<(), String> {
    let Some(first) = (1..=ROUND).find(|step| key(*step) == name) else {
        return Ok(());
    };
    let next = before.map_or(first, |before| before + ROUND);
    if after == Some(next) {
        Ok(())
    } else {
        Err(format!(
            "the counter {name} changed to {after:?} instead of {next}"
        ))
    }
}

#[test]
fn a_state_must_hold_all_steps_up_to_its_last() {
    let last = |steps: &[u64]| last_step(|name| steps.iter().copied().rfind(|step| key(*step) == name));
    assert_eq!(last(&[]), Ok(0));
    assert_eq!(last(&[1, 2]), Ok(2));
    assert_eq!(last(&[1, 2, 3, 4, 5, 6, 7, 8]), Ok(8));
    assert!(last(&[2]).unwrap_err().contains("without step 1"));
    assert!(
        last(&[1, 2, 3, 4, 5, 6, 8])
            .unwrap_err()
            .contains("without step 7")
    );
}
