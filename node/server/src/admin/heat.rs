//! The heat map of the status page, which records the recent load on each part of the key space, and the
//! cluster's traffic, in bounded memory. Performs no I/O.
//!
//! Samples are stored by key span instead of by range, because ranges split and merge. They are mapped to the
//! current ranges for display.

use super::traffic::Traffic;
use bytes::Bytes;
use flotilla_access::{HIDDEN, KeyNames};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_router::slow::escape_key;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The maximum number of time columns in a heat map.
const COLUMNS: u64 = 90;
const ROWS: usize = 128;
/// The number of hottest key spans that stay unmerged if the heat map has more spans than `ROWS`. The other
/// spans are merged with their neighbours.
const EXACT: usize = 32;

/// A span of keys with its reads, writes and bytes written per second.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Span {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
    pub(super) rates: [f32; 3],
}

/// A heat map that holds the most recent columns, each of which covers `SECONDS`.
#[derive(Default)]
pub(super) struct Heat<const SECONDS: u64> {
    columns: VecDeque<Column>,
}

#[derive(Default)]
struct Column {
    /// The start of the column's period, in milliseconds since 1970.
    at: u64,
    /// The number of samples that were summed into the rates of `spans` and `traffic`.
    samples: u16,
    spans: Vec<Span>,
    traffic: Traffic,
}

impl<const SECONDS: u64> Heat<SECONDS> {
    /// Adds a sample taken at `now`, in milliseconds since 1970. Keys outside `spans` count as idle.
    pub(super) fn add(&mut self, now: u64, spans: &[Span], traffic: Traffic) {
        let width = SECONDS * 1000;
        let at = now - now % width;
        // Drop the columns that are too old, and those that lie in the future because the clock was set back.
        self.columns
            .retain(|column| column.at <= at && at - column.at < COLUMNS * width);
        let current = self.columns.pop_back_if(|column| column.at == at);
        let mut before = current.unwrap_or_default();
        before.spans.extend_from_slice(spans);
        self.columns.push_back(Column {
            at,
            samples: before.samples.saturating_add(1),
            spans: fewer(before.spans),
            traffic: before.traffic.combine(traffic),
        });
    }

    /// Returns the heat map as JSON. `ranges` must hold all ranges in key order.
    pub(super) fn json(&self, ranges: &[RangeDescriptor], names: &KeyNames) -> Value {
        let rows: Vec<&[RangeDescriptor]> = ranges.chunks(ranges.len().div_ceil(ROWS).max(1)).collect();
        let starts: Vec<&Bytes> = rows.iter().map(|row| &row[0].start).collect();
        let border = |key: &[u8]| border_text(key, names);
        let row = |row: &&[RangeDescriptor]| {
            let end = row.last().and_then(|last| last.end.as_deref()).map(border);
            json!({ "start": border(&row[0].start[..]), "end": end, "ranges": row.len(), "first": row[0].group.0 })
        };
        let column = |column: &Column| {
            let [reads, writes, written] = column.in_rows(&starts);
            let mut traffic = column.traffic;
            traffic.requests_per_second /= f64::from(column.samples);
            json!({ "at": column.at, "traffic": traffic, "reads": reads, "writes": writes, "written": written })
        };
        json!({
            "columnSeconds": SECONDS,
            "rows": rows.iter().map(row).collect::<Vec<_>>(),
            "columns": self.columns.iter().map(column).collect::<Vec<_>>(),
        })
    }
}

impl Column {
    /// Returns the read, write and byte rates of each row of the heat map. `starts` holds the first key of
    /// each row. The load of a span that covers several rows is divided evenly among them.
    fn in_rows(&self, starts: &[&Bytes]) -> [Vec<f64>; 3] {
        let mut rows = [(); 3].map(|()| vec![0.0; starts.len()]);
        for span in self.spans.iter().filter(|_| !starts.is_empty()) {
            let first = starts
                .partition_point(|start| **start <= span.start)
                .saturating_sub(1);
            let end = starts.partition_point(|start| span.end.as_ref().is_none_or(|end| *start < end));
            let touched = first..end.max(first + 1);
            let parts = touched.len() as f64 * f64::from(self.samples);
            for (rows, rate) in rows.iter_mut().zip(span.rates) {
                rows[touched.clone()]
                    .iter_mut()
                    .for_each(|row| *row += f64::from(rate) / parts);
            }
        }
        rows.iter_mut().flatten().for_each(|row| *row = rounded(*row));
        rows
    }
}

/// Returns the border of a range as the page shows it. A split chooses the border among the stored keys, so it is
/// hidden like a key.
pub(super) fn border_text(border: &[u8], names: &KeyNames) -> String {
    if names.shows_prefix(border) {
        escape_key(border)
    } else {
        HIDDEN.to_owned()
    }
}

/// Rounds a rate to two decimals, because full precision would make up most of the JSON.
pub(super) fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

/// Merges `spans` into at most `ROWS` spans with the same total load.
fn fewer(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by(|one, other| (&one.start, &one.end).cmp(&(&other.start, &other.end)));
    let same = spans.chunk_by(|one, other| (&one.start, &one.end) == (&other.start, &other.end));
    let mut spans: Vec<Span> = same.map(joined).collect();
    if spans.len() > ROWS {
        let requests = |span: &Span| span.rates[0] + span.rates[1];
        spans.sort_by(|one, other| requests(other).total_cmp(&requests(one)));
        let mut rest = spans.split_off(EXACT);
        rest.sort_by(|one, other| one.start.cmp(&other.start));
        spans.extend(rest.chunks(rest.len().div_ceil(ROWS - EXACT)).map(joined));
        spans.shrink_to_fit();
    }
    spans
}

/// Merges spans into one that covers them all. `spans` must be non-empty and sorted by start key.
fn joined(spans: &[Span]) -> Span {
    let ends: Option<Vec<&Bytes>> = spans.iter().map(|span| span.end.as_ref()).collect();
    Span {
        start: spans[0].start.clone(),
        end: ends.and_then(|ends| ends.into_iter().max().cloned()),
        rates: std::array::from_fn(|at| spans.iter().map(|span| span.rates[at]).sum()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use multiraft::GroupId;

    /// Returns `count` ranges of equal width.
    fn ranges(count: u64) -> Vec<RangeDescriptor> {
        let border = |at: u64| Bytes::from(format!("{:05}", at * 10_000 / count));
        let range = |at: u64| RangeDescriptor {
            group: GroupId(at + 2),
            start: border(at),
            end: (at + 1 < count).then(|| border(at + 1)),
            generation: 1,
            replicas: [].into(),
        };
        (0..count).map(range).collect()
    }

    fn written(range: &RangeDescriptor, writes: f32) -> Span {
        Span {
            start: range.start.clone(),
            end: range.end.clone(),
            rates: [0.0, writes, 0.0],
        }
    }

    #[test]
    fn a_column_is_the_average_and_is_shared_out_among_the_parts_of_a_split() {
        let mut heat = Heat::<10>::default();
        let two = ranges(2);
        heat.add(10_000, &[written(&two[1], 100.0)], Traffic::default());
        heat.add(15_000, &[], Traffic::default());
        assert_eq!(
            heat.json(&two, &KeyNames::All)["columns"][0]["writes"],
            json!([0.0, 50.0])
        );
        assert_eq!(
            heat.json(&ranges(4), &KeyNames::All)["columns"][0]["writes"],
            json!([0.0, 0.0, 25.0, 25.0])
        );
        assert_eq!(
            heat.json(&ranges(1), &KeyNames::All)["columns"][0]["writes"],
            json!([50.0])
        );
        assert_eq!(heat.json(&[], &KeyNames::All)["columns"][0]["writes"], json!([]));
    }

    #[test]
    fn a_column_has_the_mean_rate_and_the_highest_latency_of_its_period() {
        let traffic = |requests_per_second, write_p99_seconds| Traffic {
            requests_per_second,
            read_p99_seconds: None,
            write_p99_seconds,
        };
        let mut heat = Heat::<10>::default();
        heat.add(21_000, &[], traffic(100.0, Some(0.5)));
        heat.add(26_000, &[], traffic(300.0, None));
        heat.add(31_000, &[], traffic(0.0, None));
        let columns = &heat.json(&[], &KeyNames::All)["columns"];
        assert_eq!(columns[0]["traffic"], json!(traffic(200.0, Some(0.5))));
        assert_eq!(columns[1]["traffic"], json!(traffic(0.0, None)));
    }

    #[test]
    fn one_hot_range_among_thousands_stays_in_its_row_and_the_past_is_bounded() {
        let mut heat = Heat::<10>::default();
        let ranges = ranges(5000);
        let mut spans: Vec<Span> = ranges.iter().map(|range| written(range, 1.0)).collect();
        spans[2000].rates[1] = 9000.0;
        (0..200).for_each(|look| heat.add(look * 5000, &spans, Traffic::default()));
        assert_eq!(heat.columns.len() as u64, COLUMNS);
        assert!(heat.columns.iter().all(|column| column.spans.len() <= ROWS));
        let writes: Vec<f64> =
            serde_json::from_value(heat.json(&ranges, &KeyNames::All)["columns"][0]["writes"].clone())
                .unwrap();
        let hot: Vec<usize> = (0..writes.len()).filter(|row| writes[*row] > 200.0).collect();
        assert_eq!(hot, [2000 / 40]);
        assert!((writes.iter().sum::<f64>() - 13_999.0).abs() < 2.0);
        heat.add(0, &[], Traffic::default());
        assert_eq!(heat.columns.len(), 1, "the clock was set back");
    }
}
