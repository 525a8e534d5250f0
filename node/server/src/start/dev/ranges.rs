//! Splits, merges and moves ranges for `flotilla dev --faults`, with the commands that an operator would use.

use flotilla_config::options::DevOptions;
use serde::Deserialize;
use std::process::Command;

/// The number of ranges on which a change is tried before it is left out.
const CANDIDATES_MAX: usize = 32;

#[derive(Deserialize)]
struct Range {
    id: u64,
    voters: Vec<u64>,
}

/// The changes of ranges. Each method returns a description of what it has done.
pub(super) struct RangeFaults<'o> {
    options: &'o DevOptions,
    /// The range that was last split in the middle of its keys. It is the first to be merged or moved,
    /// because most others are empty.
    with_keys: Option<u64>,
}

impl<'o> RangeFaults<'o> {
    pub(super) fn new(options: &'o DevOptions) -> Self {
        RangeFaults {
            options,
            with_keys: None,
        }
    }

    pub(super) fn split(&mut self, random: usize) -> String {
        self.with_keys = None;
        self.with_keys = self
            .on_first(random, |range| format!("split {} --parts 2", range.id))
            .ok();
        let key = format!("{}{}", char::from(b'a' + (random % 26) as u8), random % 1000);
        match self.with_keys {
            Some(id) => format!("range {id} is split in the middle of its keys"),
            None => self
                .run(&format!("split --at-key {key}"))
                .map_or_else(left_out, |_| format!("a range is split at the key {key}")),
        }
    }

    pub(super) fn merge(&self, random: usize) -> String {
        self.on_first(random, |range| format!("merge {}", range.id))
            .map_or_else(left_out, |id| format!("range {id} is merged with its neighbour"))
    }

    /// Moves a replica, or the leadership if every node has a replica already.
    pub(super) fn relocate(&self, random: usize) -> String {
        let order = |range: &Range| match range.voters.first() {
            Some(from) if range.voters.len() < self.options.nodes => {
                format!("move-replica {} --from {from}", range.id)
            }
            _ => format!("transfer-leader {}", range.id),
        };
        self.on_first(random, order)
            .map_or_else(left_out, |id| format!("range {id} moves to another node"))
    }

    /// Runs the `order` for one range after the other until it succeeds, and returns the ID of that range.
    fn on_first(&self, random: usize, order: impl Fn(&Range) -> String) -> Result<u64, String> {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Range>,
        }
        let List { items: mut ranges } =
            serde_json::from_slice(&self.run("ls -o json")?).map_err(|error| error.to_string())?;
        let first = ranges
            .iter()
            .position(|range| Some(range.id) == self.with_keys)
            .unwrap_or(random % ranges.len().max(1));
        ranges.rotate_left(first);
        let mut outcome = Err("there is no range".to_owned());
        for range in ranges.iter().take(CANDIDATES_MAX) {
            outcome = outcome.or_else(|_| self.run(&order(range)).map(|_| range.id));
        }
        outcome
    }

    /// Runs `flotilla range` with these `words`. Returns its output, or the first line of its error.
    fn run(&self, words: &str) -> Result<Vec<u8>, String> {
        let endpoints: Vec<String> = self
            .options
            .all()
            .into_iter()
            .map(|node| node.advertise)
            .collect();
        let files = [
            ("FLOTILLA_CA", "ca.crt"),
            ("FLOTILLA_CERT", "client.crt"),
            ("FLOTILLA_KEY", "client.key"),
        ]
        .map(|(variable, name)| (variable, self.options.data_dir.join(name)));
        let run = |program| {
            Command::new(program)
                .arg("range")
                .args(words.split(' '))
                .env("FLOTILLA_ENDPOINTS", endpoints.join(","))
                .envs(files)
                .env_remove("FLOTILLA_OUTPUT")
                .output()
        };
        let output = std::env::current_exe()
            .and_then(run)
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(String::from_utf8_lossy(&output.stderr)
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned())
        }
    }
}

fn left_out(error: impl AsRef<str>) -> String {
    format!("left out: {}", error.as_ref().trim_start_matches("error: "))
}
