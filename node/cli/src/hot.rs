//! `flotilla range hot`: lists the busiest ranges, using the load that their leaders measure.

use super::layout::Part::Table;
use super::layout::{Column, Layout, left, right};
use super::output::{Format, KeyFormat};
use super::watch::WatchArguments;
use clap::{Args, ValueEnum};
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use flotilla_server::admin::documents::Query;
use flotilla_server::admin::documents::ranges::Measure;

const LAYOUT: Layout = &[Table("items", COLUMNS)];

const COLUMNS: &[Column] = &[
    right("RANGE", "{id}"),
    left("START", "{start:bound}"),
    left("END", "{end:bound}|-"),
    left("LEADER", "node {leader}"),
    right("READS/S", "{readsPerSecond}"),
    right("WRITES/S", "{writesPerSecond}"),
    right("BYTES/S", "{bytesWrittenPerSecond:size}"),
    right("SIZE", "{bytes:size}|?"),
    left("NOT SPLIT BECAUSE", "{notSplitBecause}"),
];

#[derive(Debug, Args)]
pub(super) struct HotArguments {
    /// Show at most this many ranges.
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = values::positive::<u32>)]
    limit: u32,
    /// Sort the ranges by this measure.
    #[arg(long = "sort", value_enum, default_value_t, value_name = "MEASURE")]
    by: LoadMeasure,
    /// The encoding of keys in the table.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    watch: WatchArguments,
}

/// The measure of load by which ranges are sorted.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum LoadMeasure {
    /// Reads and writes per second.
    #[default]
    Requests,
    /// Reads per second.
    Reads,
    /// Writes per second.
    Writes,
    /// Bytes written per second.
    Bytes,
}

pub(super) fn run(arguments: &HotArguments, output: Format) -> Result<(), Failure> {
    let by = match arguments.by {
        LoadMeasure::Requests => Measure::Requests,
        LoadMeasure::Reads => Measure::Reads,
        LoadMeasure::Writes => Measure::Writes,
        LoadMeasure::Bytes => Measure::Bytes,
    };
    let limit = arguments.limit as usize;
    arguments.watch.show(
        &Query::HotRanges { limit, by },
        LAYOUT,
        output.with_keys(arguments.key_format),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_client::internal::protocol::{LoadRow, RangeRow};
    use flotilla_server::admin::documents::ranges::hottest;
    use flotilla_server::admin::node_view::NodeView;

    fn load(range: u64, reads: u64, writes: u64) -> LoadRow {
        LoadRow {
            range,
            reads,
            writes,
            written: writes * 300,
            bytes: (writes > 0).then_some(range * 1_000),
            unsplit: match reads {
                900 => "no key has a quarter of its requests on each side".to_owned(),
                _ => String::new(),
            },
        }
    }

    fn ranges() -> Vec<RangeRow> {
        let range = |id, start: &str, end: Option<&str>| RangeRow {
            id,
            start: start.into(),
            end: end.map(Into::into),
            ..RangeRow::default()
        };
        vec![
            range(2, "", Some("g")),
            range(3, "g", Some("p")),
            range(4, "p", None),
        ]
    }

    fn views() -> Vec<(u64, Result<NodeView, String>)> {
        let view = |loads| {
            Ok(NodeView {
                loads,
                ..NodeView::default()
            })
        };
        vec![
            (1, view(vec![load(2, 10, 5), load(4, 900, 0), load(99, 1, 1)])),
            (2, view(vec![load(3, 0, 400), load(4, 2, 0)])),
            (3, Err("no answer".to_owned())),
        ]
    }

    #[test]
    fn the_hottest_come_first_and_stale_leaders_do_not_count() {
        let order = |by, limit| {
            let document = hottest(&ranges(), &views(), by, limit);
            assert!(
                document
                    .failure
                    .as_ref()
                    .unwrap()
                    .message
                    .starts_with("node 3 does not respond")
            );
            let items = document.json["items"].as_array().unwrap().iter();
            Vec::from_iter(items.map(|hot| format!("{} on {}", hot["id"], hot["leader"])))
        };
        assert_eq!(order(Measure::Requests, 9), ["4 on 1", "3 on 2", "2 on 1"]);
        assert_eq!(order(Measure::Writes, 2), ["3 on 2", "2 on 1"]);
        assert_eq!(order(Measure::Bytes, 1), ["3 on 2"]);
    }

    #[test]
    fn hot_ranges_match_the_golden_file() {
        let document = hottest(&ranges(), &views(), Measure::Requests, 9);
        let text = [Format::Table, Format::Json].map(|output| rendered(&document, LAYOUT, output, 0));
        golden("hot.txt", &text.join("\n\n"));
    }
}
