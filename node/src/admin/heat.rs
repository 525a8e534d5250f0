//! How much each part of the key space was used over the last hours, in a bounded space: the heat map of the page. Pure.
//!
//! What is kept names keys, not ranges, for ranges split and merge. It is shown in rows of the ranges of today.

use crate::meta::descriptor::RangeDescriptor;
use crate::service::slow::escape;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// Of a map.
const COLUMNS: u64 = 90;
const ROWS: usize = 128;
/// Of more spans than rows, the hottest so many stay as they are; the others are joined with their neighbours.
const EXACT: usize = 32;

/// Keys from one to another, and their reads, writes and bytes written per second.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Span {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
    pub(super) rates: [f32; 3],
}

/// The last columns of some width.
pub(super) struct Heat {
    seconds: u64,
    columns: VecDeque<Column>,
}

struct Column {
    /// Its beginning, in milliseconds since 1970.
    at: u64,
    /// The rates are the sums of so many.
    samples: u16,
    spans: Vec<Span>,
}

impl Heat {
    pub(super) fn new(seconds: u64) -> Heat {
        let columns = VecDeque::new();
        Heat { seconds, columns }
    }

    /// These spans are used so now, and no others.
    pub(super) fn add(&mut self, now: u64, spans: &[Span]) {
        let width = self.seconds * 1000;
        let at = now - now % width;
        // Also what lies ahead of a clock that was set back.
        self.columns
            .retain(|column| column.at <= at && at - column.at < COLUMNS * width);
        let is_current = self.columns.back().is_some_and(|column| column.at == at);
        let current = is_current.then(|| self.columns.pop_back()).flatten();
        let (samples, mut all) = current.map_or((0, Vec::new()), |column| (column.samples, column.spans));
        all.extend_from_slice(spans);
        self.columns.push_back(Column {
            at,
            samples: samples.saturating_add(1),
            spans: fewer(all),
        });
    }

    /// `ranges` are all, in the order of their keys.
    pub(super) fn json(&self, ranges: &[RangeDescriptor]) -> Value {
        let rows: Vec<&[RangeDescriptor]> = ranges.chunks(ranges.len().div_ceil(ROWS).max(1)).collect();
        let starts: Vec<&Bytes> = rows.iter().map(|row| &row[0].start).collect();
        let row = |row: &&[RangeDescriptor]| {
            let end = row.last().and_then(|last| last.end.as_deref()).map(escape);
            json!({ "start": escape(&row[0].start), "end": end, "ranges": row.len(), "first": row[0].group.0 })
        };
        let column = |column: &Column| {
            let [reads, writes, written] = column.in_rows(&starts);
            json!({ "at": column.at, "reads": reads, "writes": writes, "written": written })
        };
        json!({
            "columnSeconds": self.seconds,
            "rows": rows.iter().map(row).collect::<Vec<_>>(),
            "columns": self.columns.iter().map(column).collect::<Vec<_>>(),
        })
    }
}

impl Column {
    /// A span that lies in several rows is shared out evenly.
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

/// To hundredths: all digits would be most of what is sent.
pub(super) fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

/// The same use in no more spans than there are rows.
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

/// At least one, in the order of their starts.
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

    /// So many ranges of the same width.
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
        let (mut heat, two) = (Heat::new(10), ranges(2));
        heat.add(10_000, &[written(&two[1], 100.0)]);
        heat.add(15_000, &[]);
        assert_eq!(heat.json(&two)["columns"][0]["writes"], json!([0.0, 50.0]));
        assert_eq!(
            heat.json(&ranges(4))["columns"][0]["writes"],
            json!([0.0, 0.0, 25.0, 25.0])
        );
        assert_eq!(heat.json(&ranges(1))["columns"][0]["writes"], json!([50.0]));
        assert_eq!(heat.json(&[])["columns"][0]["writes"], json!([]));
    }

    #[test]
    fn one_hot_range_among_thousands_stays_in_its_row_and_the_past_is_bounded() {
        let (mut heat, ranges) = (Heat::new(10), ranges(5000));
        let mut spans: Vec<Span> = ranges.iter().map(|range| written(range, 1.0)).collect();
        spans[2000].rates[1] = 9000.0;
        (0..200).for_each(|look| heat.add(look * 5000, &spans));
        assert_eq!(heat.columns.len() as u64, COLUMNS);
        assert!(heat.columns.iter().all(|column| column.spans.len() <= ROWS));
        let writes: Vec<f64> =
            serde_json::from_value(heat.json(&ranges)["columns"][0]["writes"].clone()).unwrap();
        let hot: Vec<usize> = (0..writes.len()).filter(|row| writes[*row] > 200.0).collect();
        assert_eq!(hot, [2000 / 40]);
        assert!((writes.iter().sum::<f64>() - 13_999.0).abs() < 2.0);
        heat.add(0, &[]);
        assert_eq!(heat.columns.len(), 1, "the clock was set back");
    }
}
