//! The rates, errors and latencies of the commands and native requests of the last minute, by command and by user.

use super::Overview;
use super::inquiry::Question;
use flotilla_gateway::{CallFigures, CommandFigures};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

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
