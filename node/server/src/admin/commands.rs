//! The rates, errors and latencies of the commands and native requests of the last minute, by command and by user.

use super::Overview;
use super::inquiry::Question;
use flotilla_gateway::{CallFigures, CommandFigures};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time over which the rates are averaged.
const PERIOD: Duration = Duration::from_secs(60);

/// This node's counts of the last minute.
#[derive(Default)]
pub(super) struct RecentCommands {
    /// The start and the counts of each complete interval, oldest first.
    intervals: VecDeque<(Instant, CommandFigures)>,
    /// The end of the last interval.
    ended: Option<Instant>,
}

impl RecentCommands {
    /// Adds the `counts` of the interval that ends `now`. The first interval begins at `started`.
    pub(super) fn add(&mut self, started: Instant, now: Instant, counts: CommandFigures) {
        self.intervals.retain(|(begun, _)| now - *begun <= PERIOD);
        self.intervals.push_back((self.ended.unwrap_or(started), counts));
        self.ended = Some(now);
    }

    /// Returns the figures per second.
    pub(super) fn rates(&self) -> CommandFigures {
        let mut rates = CommandFigures::default();
        if let (Some((begun, _)), Some(ended)) = (self.intervals.front(), self.ended) {
            let seconds = (ended - *begun).as_secs_f64().max(1.0);
            for (_, counts) in &self.intervals {
                rates.add(counts, 1.0 / seconds);
            }
        }
        rates
    }
}

impl Overview {
    /// Returns the figures of all nodes for the status page.
    pub(crate) async fn commands_json(self: Arc<Self>) -> Value {
        let responses = self.ask_all::<CommandFigures>(&Question::Commands).await;
        let mut rates = CommandFigures::default();
        responses.values().flatten().for_each(|node| rates.add(node, 1.0));
        json!({ "commands": rows_json(&rates.commands), "users": rows_json(&rates.users) })
    }
}

/// Returns the rows of one of the page's tables, the busiest first.
fn rows_json(rates: &BTreeMap<String, CallFigures>) -> Value {
    let mut rows: Vec<_> = rates.iter().collect();
    rows.sort_by(|(_, one), (_, other)| other.calls.total_cmp(&one.calls));
    let row = |(name, figures): (&String, &CallFigures)| {
        json!({
            "name": name,
            "callsPerSecond": figures.calls,
            "errorsPerSecond": figures.errors,
            "p50Seconds": figures.percentile(0.5),
            "p99Seconds": figures.percentile(0.99),
        })
    };
    rows.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_cover_the_last_minute() {
        let started = Instant::now();
        let mut recent = RecentCommands::default();
        assert_eq!(recent.rates(), CommandFigures::default());
        for number in 1..=30 {
            let name = if number <= 10 { "set" } else { "get" };
            let counts = serde_json::from_value(json!({ "commands": { name: { "calls": 50.0 } } })).unwrap();
            recent.add(started, started + Duration::from_secs(5 * number), counts);
        }
        let rates = recent.rates().commands;
        assert_eq!(rates.len(), 1, "{rates:?}");
        assert!((rates["get"].calls - 10.0).abs() < 1e-9, "{rates:?}");
    }
}
