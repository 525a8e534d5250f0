//! The result of a run: what happened, which checks failed, and whether enough happened for a pass to count.

use super::api::Failure;
use super::appends::{Append, Mode, Stream};
use flotilla_history::{Ask, Operation, Outcome};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The outcomes of one kind of write.
#[derive(Debug, Default)]
struct Writes {
    acknowledged: u64,
    refused: u64,
    unknown: u64,
}

/// The numbers of events in a run.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) rounds: u64,
    pub(super) kills: u64,
    pub(super) freezes: u64,
    /// The cuts that dropped at least one packet.
    pub(super) cuts: u64,
    pub(super) changes: u64,
    pub(super) compactions: u64,
    /// The snapshots that nodes installed.
    pub(super) snapshots: u64,
    /// The nodes that served requests after they were removed while down.
    pub(super) forwarders: u64,
    reads: u64,
    puts: Writes,
    plain_appends: Writes,
    session_appends: Writes,
}

impl Counts {
    pub(super) fn add_clients(&mut self, history: &[Operation], streams: &[Stream]) {
        for operation in history {
            match (operation.ask, operation.outcome) {
                (Ask::Get, _) => self.reads += 1,
                (_, Outcome::Answered(..)) => self.puts.acknowledged += 1,
                (_, Outcome::Refused) => self.puts.refused += 1,
                (_, Outcome::Unknown) => self.puts.unknown += 1,
            }
        }
        for stream in streams {
            let writes = match stream.mode {
                Mode::Plain => &mut self.plain_appends,
                Mode::Session => &mut self.session_appends,
            };
            for append in &stream.appends {
                match append {
                    Append::Acknowledged(_) => writes.acknowledged += 1,
                    Append::Refused => writes.refused += 1,
                    Append::Unknown => writes.unknown += 1,
                }
            }
        }
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    pub(super) counts: Counts,
    pub(super) duration: Duration,
    pub(super) failures: Vec<Failure>,
    /// The directory with the logs and the nodes' data, if it was kept.
    pub(super) directory: Option<PathBuf>,
}

impl Report {
    /// Returns `true` if every check passed and the run was valid.
    pub fn has_passed(&self) -> bool {
        self.failures.is_empty()
    }

    /// Adds a failure for each kind of event that was too rare for a run of `seconds`.
    pub(super) fn check_validity(&mut self, seconds: u64) {
        let counts = &self.counts;
        // Each minimum applies to a short run, and to every two minutes of a long one.
        let minimums = [
            ("reads", counts.reads, 100),
            ("acknowledged puts", counts.puts.acknowledged, 50),
            (
                "acknowledged plain appends",
                counts.plain_appends.acknowledged,
                50,
            ),
            (
                "acknowledged session appends",
                counts.session_appends.acknowledged,
                200,
            ),
            ("kills", counts.kills, 3),
            ("freezes", counts.freezes, 1),
            ("cuts", counts.cuts, 2),
            ("membership changes", counts.changes, 8),
            ("compactions", counts.compactions, 1),
            ("snapshots", counts.snapshots, 3),
            ("removed forwarders", counts.forwarders, 1),
        ];
        for (name, count, minimum) in minimums {
            let minimum = minimum * (seconds / 120).max(1);
            if count < minimum {
                self.failures
                    .push(format!("INVALID: {count} {name}, but a run needs {minimum}"));
            }
        }
    }
}

impl fmt::Display for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} acknowledged, {} refused, {} unknown",
            self.acknowledged, self.refused, self.unknown
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        writeln!(
            f,
            "{} rounds in {} s: {} kills, {} freezes, {} cuts",
            counts.rounds,
            self.duration.as_secs(),
            counts.kills,
            counts.freezes,
            counts.cuts
        )?;
        writeln!(
            f,
            "{} membership changes, {} removed forwarders, {} compactions, {} snapshots",
            counts.changes, counts.forwarders, counts.compactions, counts.snapshots
        )?;
        writeln!(f, "reads: {}\nputs: {}", counts.reads, counts.puts)?;
        writeln!(f, "plain appends: {}", counts.plain_appends)?;
        writeln!(f, "session appends: {}", counts.session_appends)?;
        for failure in &self.failures {
            writeln!(f, "FAILED: {failure}")?;
        }
        match &self.directory {
            Some(directory) => write!(f, "the logs and the data are in {}", directory.display()),
            None => write!(f, "passed"),
        }
    }
}

#[test]
fn a_run_in_which_nothing_happened_is_invalid() {
    let mut report = Report::default();
    report.check_validity(30);
    assert!(!report.has_passed());
    assert!(
        report
            .to_string()
            .contains("INVALID: 0 snapshots, but a run needs 3")
    );
}
