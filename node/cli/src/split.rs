//! `flotilla range split`: splits ranges at given keys, or splits one range into equal parts or at the keys
//! that an automatic split would choose.

use super::connect::{ConnectArguments, DEFAULT_TIMEOUT, failure, no_such, with_client};
use super::inquire;
use super::layout::Part::{Each, Line, Stack};
use super::layout::{Column, Layout, left, right};
use super::output::{self, Format, KeyFormat};
use clap::{ArgGroup, Args, ValueEnum};
use flotilla_client::internal::protocol::{PartRow, SplitBy, SplitOrder, SplitReport};
use flotilla_client::{Error, Reason};
use flotilla_config::exit::{Code, Failure};
use flotilla_server::admin::documents::{Document, bound_json, json_bytes};
use serde_json::{Value, json};
use std::time::Duration;

/// The timeout for a split whose range is too large to read within the default timeout.
const LARGE_RANGE_TIMEOUT: Duration = Duration::from_secs(480);

const LAYOUT: Layout = &[
    Each(
        "items.0.alreadyBoundaries",
        &[Line("{:bound} is already a boundary")],
    ),
    Each(
        "items",
        &[Stack(&[
            ("before", &parts("before")),
            ("after", &parts("{dryRun?}would be|after")),
        ])],
    ),
];

const fn parts(when: &'static str) -> [Column; 7] {
    [
        left("", when),
        right("RANGE", "{id}|new"),
        left("START", "{start:bound}"),
        left("END", "{end:bound}|-"),
        right("GENERATION", "{generation}"),
        right("KEYS", "{keys}"),
        right("BYTES", "{bytes:size}"),
    ]
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("method").required(true).args(["at", "parts", "by"])))]
pub(super) struct SplitArguments {
    /// Split only the range with this ID, as shown by `flotilla range ls`.
    #[arg(value_name = "ID", required_unless_present = "at")]
    range: Option<u64>,
    /// Split at these keys. Each key becomes the first key of a range.
    #[arg(long = "at-key", value_delimiter = ',', value_name = "KEY,...")]
    at: Vec<String>,
    /// Split the range into N parts of about the same size.
    #[arg(long, value_name = "N", requires = "range", conflicts_with = "at", value_parser = clap::value_parser!(u32).range(2..=256))]
    parts: Option<u32>,
    /// Split the range where an automatic split would.
    ///
    /// `size` creates parts of the same size. `load` creates two parts that each get half of the requests.
    #[arg(long, value_enum, requires = "range", conflicts_with_all = ["at", "parts"])]
    by: Option<SplitCriterion>,
    /// Proceed only if the range still has this generation.
    #[arg(long, value_name = "N", requires = "range")]
    generation: Option<u64>,
    /// Show the resulting ranges, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The encoding of keys in the arguments and the table.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

/// The criterion by which the split keys are chosen.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SplitCriterion {
    Size,
    Load,
}

pub(super) fn run(arguments: &SplitArguments, output: Format) -> Result<(), Failure> {
    let order = SplitOrder {
        range: arguments.range,
        generation: arguments.generation,
        keys: arguments.key_format.stored_arguments(&arguments.at)?,
        parts: arguments.parts,
        dry_run: arguments.dry_run,
        by: arguments.by.map(|by| match by {
            SplitCriterion::Size => SplitBy::Size,
            SplitCriterion::Load => SplitBy::Load,
        }),
    };
    let report = with_client(&arguments.connection, async |client| {
        if let Some(id) = order.range
            && !client
                .ranges()
                .await
                .map_err(failure)?
                .iter()
                .any(|range| range.id == id)
        {
            return Err(no_such("range", id));
        }
        let attempt = async |timeout| client.with_timeout(timeout).split(&order).await;
        let report = with_enough_time(arguments.connection.timeout, attempt).await;
        report.map_err(|error| split_failure(error, &order))
    })?;
    inquire::print(
        document(&report, order.dry_run),
        LAYOUT,
        output.with_keys(arguments.key_format),
    )
}

/// Attempts the split. If `timeout` equals the default and is too short to read the range, attempts the split
/// again with a long timeout.
///
/// The first attempt is short, so that other obstacles, such as a missing leader, are reported soon.
async fn with_enough_time(
    timeout: Duration,
    mut attempt: impl AsyncFnMut(Duration) -> Result<SplitReport, Error>,
) -> Result<SplitReport, Error> {
    match attempt(timeout).await {
        Err(Error::TimedOut) if timeout == DEFAULT_TIMEOUT => {
            output::remark(&format!(
                "the range is large or busy, so the split starts again with a timeout of {} s",
                LARGE_RANGE_TIMEOUT.as_secs()
            ));
            attempt(LARGE_RANGE_TIMEOUT).await
        }
        report => report,
    }
}

fn split_failure(error: Error, order: &SplitOrder) -> Failure {
    // Ranges are split one after another, so an error may concern only a later range.
    let may_be_partial = order.keys.len() > 1 && order.range.is_none() && !order.dry_run;
    let partial = "some of the keys may already be boundaries, and it is safe to repeat the command";
    match error {
        Error::Refused(Reason::Overloaded) => Failure::new(
            Code::Failed,
            "cannot split the range, because it has open transactions that did not finish in time, or is overloaded",
        )
        .hint("look for an old transaction with `flotilla txn ls`, and run the command again"),
        Error::TimedOut => {
            let effect = if may_be_partial { partial } else { "nothing was changed" };
            Failure::new(Code::TimedOut, "the timeout expired before the size of the range was measured")
                .hint(format!("{effect}; try a longer timeout, such as --timeout 10m"))
        }
        Error::Refused(Reason::NoLeader) => failure(error),
        Error::Refused(_) if may_be_partial => failure(error).hint(partial),
        error => failure(error),
    }
}

fn document(report: &SplitReport, is_dry: bool) -> Document {
    let part = |row: &PartRow| {
        json!({
            "id": (row.id > 0).then_some(row.id),
            "start": bound_json(&row.start),
            "end": row.end.as_deref().map(bound_json),
            "generation": row.generation,
            "keys": row.keys,
            "bytes": row.bytes,
            "dryRun": is_dry,
        })
    };
    let item = json!({
        "dryRun": is_dry,
        "before": Value::from_iter(report.before.iter().map(part)),
        "after": Value::from_iter(report.after.iter().map(part)),
        "alreadyBoundaries": Value::from_iter(report.borders.iter().map(|key| json_bytes(key))),
    });
    Document::new("RangeSplitList", [item])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_default_timeout_is_extended_and_only_for_a_slow_read() {
        let chosen = Duration::from_secs(2);
        for (timeout, error, expected) in [
            (
                DEFAULT_TIMEOUT,
                Error::TimedOut,
                vec![DEFAULT_TIMEOUT, LARGE_RANGE_TIMEOUT],
            ),
            (
                DEFAULT_TIMEOUT,
                Error::Refused(Reason::NoLeader),
                vec![DEFAULT_TIMEOUT],
            ),
            (DEFAULT_TIMEOUT, Error::Unknown, vec![DEFAULT_TIMEOUT]),
            (chosen, Error::TimedOut, vec![chosen]),
        ] {
            let mut timeouts = Vec::new();
            let attempt = async |timeout| {
                timeouts.push(timeout);
                Err(error.clone())
            };
            assert!(with_enough_time(timeout, attempt).await.is_err());
            assert_eq!(timeouts, expected, "{error}");
        }
    }

    #[test]
    fn a_split_at_several_keys_does_not_claim_that_nothing_changed() {
        for error in [Error::TimedOut, Error::Refused(Reason::Stopping)] {
            for (keys, is_unchanged) in [(1, true), (2, false)] {
                let order = SplitOrder {
                    keys: (0..keys).map(|key| vec![key]).collect(),
                    ..SplitOrder::default()
                };
                let hint = split_failure(error.clone(), &order).hint.unwrap();
                assert_eq!(hint.contains("nothing was changed"), is_unchanged, "{hint}");
            }
        }
    }
}
