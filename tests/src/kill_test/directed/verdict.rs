//! The result of one attempt of a directed step, and the rule that combines attempts.
//!
//! A busy machine can spoil an attempt, or make a correct node look stuck. A step is therefore repeated until an
//! attempt passes or shows a violation, or until several attempts raise a suspicion.

use redis::RedisError;

/// The number of attempts with a suspicion at which a step fails.
const SUSPICIONS_MAX: usize = 3;
/// The number of inconclusive attempts at which a step is invalid.
const INCONCLUSIVE_MAX: usize = 20;

/// The reason why an attempt has not passed.
#[derive(Clone, Debug)]
pub(super) enum Finding {
    /// The responses are wrong under any timing.
    Violation(String),
    /// The responses are wrong, unless a node was stalled at an unlucky moment.
    Suspicion(String),
    /// The attempt did not bring about the situation that it checks.
    Inconclusive(String),
}

impl From<RedisError> for Finding {
    fn from(error: RedisError) -> Finding {
        Finding::Inconclusive(error.to_string())
    }
}

/// Repeats `attempt` until the step has passed or failed. Returns the description of a failure.
pub(super) fn decide(mut attempt: impl FnMut() -> Result<(), Finding>) -> Result<(), String> {
    let mut suspicions = 0;
    let mut inconclusive = 0;
    loop {
        match attempt() {
            Ok(()) => return Ok(()),
            Err(Finding::Violation(why)) => return Err(why),
            Err(Finding::Suspicion(why)) => {
                suspicions += 1;
                if suspicions == SUSPICIONS_MAX {
                    return Err(format!(
                        "{why}, and {} earlier attempts failed too",
                        suspicions - 1
                    ));
                }
            }
            Err(Finding::Inconclusive(why)) => {
                inconclusive += 1;
                if inconclusive == INCONCLUSIVE_MAX {
                    return Err(format!(
                        "INVALID: {inconclusive} attempts were inconclusive: {why}"
                    ));
                }
            }
        }
    }
}

#[test]
fn a_step_fails_at_one_violation_or_at_repeated_suspicions() {
    let [violation, suspicion, inconclusive] =
        [Finding::Violation, Finding::Suspicion, Finding::Inconclusive].map(|finding| finding("why".into()));
    let passes_after = |finding: &Finding, times: usize| {
        let mut findings = std::iter::repeat_n(finding.clone(), times);
        decide(|| findings.next().map_or(Ok(()), Err)).is_ok()
    };
    assert!(!passes_after(&violation, 1));
    assert!(passes_after(&suspicion, SUSPICIONS_MAX - 1));
    assert!(!passes_after(&suspicion, SUSPICIONS_MAX));
    assert!(passes_after(&inconclusive, INCONCLUSIVE_MAX - 1));
    assert!(!passes_after(&inconclusive, INCONCLUSIVE_MAX));
}
