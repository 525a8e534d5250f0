//! `flotilla range repair-clock`: resets the clocks of ranges to the time of the nodes. The server side is in
//! `cluster/range_clocks.rs`.

use super::connect::{ConnectArguments, failure, no_such, with_client};
use super::inquire;
use super::inquire::source;
use super::layout::Part::{Line, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use clap::Args;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_server::admin::documents::Document;
use flotilla_server::admin::inquiry::Question;
use flotilla_server::cluster::range_clocks::{RangeClock, RangeClocks};
use multiraft::GroupId;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The pause between two polls of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const LAYOUT: Layout = &[TableOr(
    "items",
    COLUMNS,
    &[Line("no clock needs a repair: nothing was changed")],
)];
const COLUMNS: &[Column] = &[
    right("RANGE", "{range}"),
    left("CLOCK", "{aheadMs:skew}"),
    left("REPAIRED", "{repaired}"),
];

#[derive(Debug, Args)]
pub(super) struct RepairClockArguments {
    /// The ID of the range.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    id: Option<u64>,
    /// Repair every range whose clock is wrong, including the meta group.
    #[arg(long)]
    all: bool,
    /// Show the clocks that are wrong, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

/// The state of the selected ranges at one moment.
struct Survey {
    /// The clocks that the ranges' leaders reported, by range ID.
    clocks: BTreeMap<u64, RangeClock>,
    /// The ranges whose clock is wrong, is being repaired, or was not reported.
    open: Vec<u64>,
    /// One message for each node that reported no clocks, with the reason.
    obstacles: Vec<String>,
}

pub(super) fn run(arguments: &RepairClockArguments, output: Format) -> Result<(), Failure> {
    with_client(&arguments.connection, async |client| {
        let mut deadline = Instant::now() + arguments.connection.timeout;
        let mut wrong = BTreeMap::new();
        let mut repair = Vec::new();
        let last = loop {
            let mut survey = survey(client, arguments.id, repair).await?;
            for clock in survey.clocks.values().filter(|clock| clock.is_wrong()) {
                wrong.entry(clock.range).or_insert(clock.ahead_ms);
            }
            if arguments.dry_run {
                survey.open.retain(|range| !survey.clocks.contains_key(range));
            } else if survey.clocks.values().any(|clock| clock.is_repairing) {
                // Extend the deadline while a repair is running, because repairing a large range takes a
                // while.
                deadline = Instant::now() + arguments.connection.timeout;
            }
            if survey.open.is_empty() || Instant::now() >= deadline {
                break survey;
            }
            repair = if arguments.dry_run {
                Vec::new()
            } else {
                survey.open
            };
            // pace: The leaders repair the clocks in the background, so wait before polling them again.
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let items = wrong.iter().map(|(range, ahead_ms)| {
            let is_repaired = !arguments.dry_run && !last.open.contains(range);
            json!({ "range": range, "aheadMs": ahead_ms, "repaired": is_repaired })
        });
        if last.open.is_empty() || !wrong.is_empty() {
            inquire::print(Document::new("RangeClockList", items), LAYOUT, output)?;
        }
        unfinished(&last).map_or(Ok(()), Err)
    })
}

/// Asks all nodes for the clocks of the ranges that they lead, and to repair the ranges in `repair`.
async fn survey(client: &Client, id: Option<u64>, repair: Vec<u64>) -> Result<Survey, Failure> {
    let ranges = client.ranges().await.map_err(failure)?;
    let ranges = [GroupId::META.0]
        .into_iter()
        .chain(ranges.iter().map(|range| range.id));
    let mut open: Vec<u64> = ranges.filter(|range| id.is_none_or(|id| id == *range)).collect();
    if let (Some(id), true) = (id, open.is_empty()) {
        return Err(no_such("range", id));
    }
    let mut clocks = BTreeMap::new();
    let mut obstacles = Vec::new();
    for (node, answer) in source(client)
        .inquire::<RangeClocks>(&Question::RangeClocks { repair })
        .await?
    {
        match answer {
            Ok(Ok(led)) => clocks.extend(led.into_iter().map(|clock| (clock.range, clock))),
            Ok(Err(why)) => obstacles.push(format!("node {node}: {why}")),
            Err(silence) => obstacles.push(format!("node {node} {silence}")),
        }
    }
    clocks.retain(|range, _| id.is_none_or(|id| id == *range));
    let is_right = |clock: &RangeClock| !clock.is_wrong() && !clock.is_repairing;
    open.retain(|range| !clocks.get(range).is_some_and(is_right));
    Ok(Survey {
        clocks,
        open,
        obstacles,
    })
}

/// Returns an error if any range's clock could not be checked or repaired.
fn unfinished(survey: &Survey) -> Option<Failure> {
    let first = survey.open.first()?;
    let mut why = match survey.open.len() {
        1 => format!("cannot check or repair the clock of range {first}"),
        count => format!("cannot check or repair the clocks of {count} ranges, such as range {first}"),
    };
    if !survey.obstacles.is_empty() {
        why = format!("{why}: {}", survey.obstacles.join("; "));
    }
    let hint = "the range needs a leader, and must have no running merge and no stuck transaction; check \
         `flotilla status` and `flotilla txn ls`, and run the command again";
    Some(Failure::new(Code::NotHealthy, why).hint(hint))
}
