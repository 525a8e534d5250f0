//! The named checks behind `/livez` and `/readyz`.

use crate::metrics::Metrics;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The endpoint to which a health check belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The check belongs to `/livez` and tests that the process works. It never depends on other nodes,
    /// because a lost quorum must not restart the survivors.
    Live,
    /// The check belongs to `/readyz` and tests that the node can serve clients.
    Ready,
    /// The check belongs to `/readyz?settled`, which also runs all checks of `/readyz`. It tests that no range is
    /// still waiting for this node after its start.
    Settled,
    /// The check never fails `/readyz`, but adds a line to its report. It is for a problem that usually affects all
    /// nodes at once while they still serve, so that a load balancer must not remove them.
    Warning,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Live => "livez",
            Kind::Ready | Kind::Settled | Kind::Warning => "readyz",
        }
    }

    /// Returns `true` if a report of this kind runs the checks of kind `other`.
    fn includes(self, other: Kind) -> bool {
        match other {
            Kind::Ready | Kind::Warning => self != Kind::Live,
            Kind::Live | Kind::Settled => self == other,
        }
    }
}

/// A named health check.
pub struct Check {
    /// The endpoint to which the check belongs.
    pub kind: Kind,
    /// The name of the check in `snake_case`. It is also used as a metric label.
    pub name: &'static str,
    /// Runs the check, and returns a description of the problem if it fails. May block for up to a second.
    pub ask: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
}

/// The liveness and readiness checks of one node.
pub struct Health {
    checks: Vec<Check>,
    metrics: Arc<Metrics>,
    started: AtomicBool,
    draining: AtomicBool,
    /// Returns whether an operator has drained the node. This differs from the check `not_draining`, which
    /// tests for a shutdown.
    is_drained: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The results of all health checks of one kind.
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// Whether every check passed.
    pub passed: bool,
    /// One line per check, `[+]name ok` or `[-]name failed: why`, then a verdict. A warning appears as
    /// `[!]name warning: why`.
    pub text: String,
    /// The name and the error of each check that failed.
    pub failures: Vec<(&'static str, String)>,
    /// The problems that the checks of [`Kind::Warning`] have found.
    pub warnings: Vec<String>,
}

impl Health {
    /// Creates the health checks of a node that has not finished starting.
    pub fn new(metrics: Arc<Metrics>, checks: Vec<Check>) -> Health {
        Health {
            checks,
            metrics,
            started: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            is_drained: Box::new(|| false),
        }
    }

    /// Makes the report mention a drain while `is_drained` holds. A drained node stays ready, because it serves clients and because a restart
    /// script waits for `/readyz` before it ends the drain.
    pub fn noting_drain(mut self, is_drained: impl Fn() -> bool + Send + Sync + 'static) -> Health {
        self.is_drained = Box::new(is_drained);
        self
    }

    /// Records that all components that serve clients are running.
    pub fn set_started(&self) {
        self.started.store(true, Ordering::Relaxed);
    }

    /// Records that the node is shutting down, so that `/readyz` fails and new clients go elsewhere.
    pub fn set_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Runs every check of this kind. May block for about a second per check, so do not call it on an async
    /// runtime's thread.
    pub fn report(&self, kind: Kind) -> Report {
        let mut report = Report {
            passed: true,
            text: String::new(),
            failures: Vec::new(),
            warnings: Vec::new(),
        };
        if kind.includes(Kind::Ready) {
            self.note(&mut report, Kind::Ready, "started", self.started_answer());
            self.note(&mut report, Kind::Ready, "not_draining", self.draining_answer());
        }
        for check in self.checks.iter().filter(|check| kind.includes(check.kind)) {
            self.note(&mut report, check.kind, check.name, (check.ask)());
        }
        let verdict = if report.passed { "passed" } else { "failed" };
        writeln!(report.text, "{} check {verdict}", kind.name()).expect("writing to a string");
        report
    }

    fn started_answer(&self) -> Result<(), String> {
        let started = self.started.load(Ordering::Relaxed);
        started.then_some(()).ok_or_else(|| "still starting".to_owned())
    }

    /// Returns `true` if the node has announced that it is about to stop.
    pub fn is_stopping(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    fn draining_answer(&self) -> Result<(), String> {
        (!self.is_stopping())
            .then_some(())
            .ok_or_else(|| "stopping".to_owned())
    }

    fn note(&self, report: &mut Report, kind: Kind, name: &'static str, answer: Result<(), String>) {
        // A scrape does not run the checks of `Kind::Settled`, so their metric would go stale. A warning has
        // no metric either, because a value of 0 means that the endpoint fails.
        if matches!(kind, Kind::Live | Kind::Ready) {
            self.metrics.health(kind.name(), name, answer.is_ok());
        }
        match answer {
            Ok(()) if name == "not_draining" && (self.is_drained)() => writeln!(
                report.text,
                "[+]{name} skipped: the node is drained, but it is not stopping and still serves clients"
            ),
            Ok(()) => writeln!(report.text, "[+]{name} ok"),
            Err(why) if kind == Kind::Warning => {
                report.warnings.push(why.clone());
                writeln!(report.text, "[!]{name} warning: {why}")
            }
            Err(why) => {
                report.passed = false;
                report.failures.push((name, why.clone()));
                writeln!(report.text, "[-]{name} failed: {why}")
            }
        }
        .expect("writing to a string");
    }
}

/// Removes the metrics of the checks, which would otherwise export their last results forever.
impl Drop for Health {
    fn drop(&mut self) {
        for check in &self.checks {
            self.metrics.forget_health(check.kind.name(), check.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Identity;

    fn health(leaders: Result<(), String>) -> Health {
        let identity = Identity {
            cluster: "c".into(),
            node: 1,
        };
        let ask = Box::new(move || leaders.clone());
        Health::new(
            Arc::new(Metrics::new(&identity)),
            vec![Check {
                kind: Kind::Ready,
                name: "leaders",
                ask,
            }],
        )
    }

    #[test]
    fn a_node_is_ready_only_between_start_and_drain() {
        let health = health(Ok(()));
        assert!(health.report(Kind::Live).passed);
        assert!(!health.report(Kind::Ready).passed);
        health.set_started();
        assert!(health.report(Kind::Ready).passed);
        health.set_draining();
        let report = health.report(Kind::Ready);
        assert!(report.text.contains("[-]not_draining failed: stopping"));
        assert!(report.text.contains("[+]leaders ok"));
    }

    #[test]
    fn a_drained_node_is_ready_and_reports_the_drain() {
        let health = health(Ok(())).noting_drain(|| true);
        health.set_started();
        let report = health.report(Kind::Ready);
        assert!(
            report.passed
                && report
                    .text
                    .contains("[+]not_draining skipped: the node is drained")
        );
        health.set_draining();
        assert!(!health.report(Kind::Ready).passed);
    }

    #[test]
    fn a_warning_is_reported_but_the_node_stays_ready() {
        let mut health = health(Ok(()));
        health.checks.push(Check {
            kind: Kind::Warning,
            name: "certificate",
            ask: Box::new(|| Err("expired".to_owned())),
        });
        health.set_started();
        for kind in [Kind::Ready, Kind::Settled] {
            let report = health.report(kind);
            assert!(report.passed && report.failures.is_empty(), "{report:?}");
            assert!(report.text.contains("[!]certificate warning: expired"));
            assert_eq!(report.warnings, ["expired"]);
        }
        assert!(health.report(Kind::Live).warnings.is_empty());
        let metrics = String::from_utf8(health.metrics.render()).expect("text");
        assert!(!metrics.contains("name=\"certificate\""), "{metrics}");
    }

    #[test]
    fn checks_that_are_not_asked_any_more_leave_the_metrics() {
        let waiting = health(Err("no cluster".into()));
        waiting.report(Kind::Ready);
        let metrics = waiting.metrics.clone();
        let shown = || String::from_utf8(metrics.render()).expect("text");
        assert!(
            shown().contains("name=\"leaders\",type=\"readyz\"} 0"),
            "{}",
            shown()
        );
        drop(waiting);
        assert!(!shown().contains("name=\"leaders\""), "{}", shown());
    }

    #[test]
    fn a_failed_check_gives_its_reason_and_does_not_affect_liveness() {
        let health = health(Err("3 of 17 groups have no leader".into()));
        health.set_started();
        let report = health.report(Kind::Ready);
        assert!(!report.passed);
        assert!(
            report
                .text
                .contains("[-]leaders failed: 3 of 17 groups have no leader")
        );
        assert!(report.text.ends_with("readyz check failed\n"));
        assert!(health.report(Kind::Live).passed);
    }
}
