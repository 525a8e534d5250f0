//! The verdict on a run's transactions, and their part of the report.

use super::elements;
use super::ledger::{Counts, Form, Ledger};
use crate::kill_test::Plan;
use flotilla_history::serializable::{Anomaly, Summary};
use std::fmt;

/// The results of the transaction clients.
#[derive(Debug)]
pub(in crate::kill_test) struct Findings {
    lists: Result<Summary, Anomaly>,
    torn: Option<String>,
    queues: Result<elements::Summary, String>,
    counts: Counts,
}

impl Findings {
    /// Checks the history in `ledger`, after all clients have stopped.
    pub(in crate::kill_test) fn new(ledger: &Ledger) -> Findings {
        Findings {
            lists: ledger.check(),
            torn: ledger.torn(),
            queues: ledger.check_queues(),
            counts: ledger.counts(),
        }
    }

    /// Describes the violations.
    pub(in crate::kill_test) fn failures(&self) -> impl Iterator<Item = String> {
        let anomaly = self.lists.as_ref().err();
        let anomaly = anomaly.map(|anomaly| format!("not strictly serializable: {anomaly}"));
        let queues = self
            .queues
            .as_ref()
            .err()
            .map(|why| format!("in the queues, {why}"));
        anomaly.into_iter().chain(self.torn.clone()).chain(queues)
    }

    /// Describes a minimum of activity that the run did not reach.
    pub(in crate::kill_test) fn shortfall(&self, plan: &Plan) -> Option<String> {
        let Counts {
            across_ranges,
            borders,
            ..
        } = self.counts;
        if across_ranges < plan.commits_min() {
            return Some(format!(
                "{across_ranges} transactions committed across ranges: too few"
            ));
        }
        if let Some((count, name)) = self.by_form().find(|(count, _)| *count < plan.commits_min() / 30) {
            return Some(format!(
                "{count} requests of the kind `{name}` succeeded: too few"
            ));
        }
        let added = borders.added;
        let removed = borders.removed;
        (added.min(removed) < plan.border_changes_min()).then(|| {
            format!(
                "{added} borders were added between the keys of transactions, and {removed} removed: too few"
            )
        })
    }

    fn by_form(&self) -> impl Iterator<Item = (u64, &'static str)> {
        let count = |form| self.counts.by_form.get(&form).copied().unwrap_or(0);
        Form::NAMED
            .into_iter()
            .map(move |(form, name)| (count(form), name))
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            across_ranges,
            borders,
            ..
        } = self.counts;
        writeln!(
            f,
            "{across_ranges} transactions committed across ranges; {} borders were added between their keys, and {} removed",
            borders.added, borders.removed
        )?;
        let forms: Vec<String> = self
            .by_form()
            .map(|(count, name)| format!("{count} {name}"))
            .collect();
        writeln!(f, "  succeeded: {}", forms.join(", "))?;
        if let Ok(queues) = &self.queues {
            writeln!(f, "  in the queues, {queues}")?;
        }
        match self.lists {
            Ok(lists) => writeln!(
                f,
                "  on {} lists: {} committed, {} rejected, {} unknown, of which {} were seen to take effect",
                lists.keys, lists.committed, lists.rejected, lists.unknown, lists.unknown_observed
            ),
            Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_three_minutes_is_invalid_without_a_split_and_a_merge_between_the_keys() {
        let plan = Plan {
            seed: 1,
            seconds: 180,
            only: None,
        };
        let shortfall = |added, removed| {
            let mut counts = Counts {
                by_form: Form::NAMED.into_iter().map(|(form, _)| (form, 1000)).collect(),
                across_ranges: 1000,
                ..Counts::default()
            };
            counts.borders.added = added;
            counts.borders.removed = removed;
            let findings = Findings {
                lists: Ok(Summary::default()),
                torn: None,
                queues: Err(String::new()),
                counts,
            };
            findings.shortfall(&plan)
        };
        assert!(shortfall(0, 1).is_some_and(|why| why.contains("0 borders were added")));
        assert!(shortfall(1, 0).is_some_and(|why| why.contains("0 removed")));
        assert_eq!(shortfall(1, 1), None);
    }
}
