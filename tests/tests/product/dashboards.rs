//! Tests the dashboards, alerts and runbooks (`dashboards/`, `docs/operating/runbooks.md`): their form, and
//! what they show of a real cluster during faults. Needs Python, and Debian's `prometheus` and
//! `prometheus-alertmanager`.

mod commands;
mod disk;
mod form;
mod judge;
mod load;
mod monitor;
mod reality;
mod rules;
mod shown;

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

const BOARDS: [&str; 5] = ["overview", "ranges", "storage", "node", "usage"];

fn path(from_root: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(from_root)
}

fn read(from_root: &str) -> String {
    std::fs::read_to_string(path(from_root)).unwrap_or_else(|error| panic!("{from_root}: {error}"))
}

fn board(name: &str) -> Value {
    serde_json::from_str(&read(&format!("dashboards/grafana/{name}.json"))).expect("JSON")
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

fn items<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

fn panels(board: &Value) -> impl Iterator<Item = &Value> {
    items(board, "panels")
        .iter()
        .filter(|panel| text(panel, "type") != "row")
}

/// Returns the offset and name of each Flotilla or process metric in a text, excluding recording rules.
fn metric_names(text: &str) -> Vec<(usize, &str)> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let starts = ["flotilla_", "process_"]
        .into_iter()
        .flat_map(|prefix| text.match_indices(prefix));
    let starts = starts.filter(|(at, _)| !text[..*at].ends_with(is_part));
    starts
        .map(|(at, _)| (at, text[at..].split(|c| !is_part(c)).next().unwrap_or_default()))
        .collect()
}

/// Runs a tool. If it fails, the error holds its output.
fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?} is installed by tests/run: {error}"));
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(())
    } else {
        Err(said)
    }
}
