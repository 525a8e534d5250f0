//! Finds out how much of a slow recovery a merge explains.
//!
//! The test orders merges at any time, and a merge keeps keys out of service while it copies them. For a
//! large range, that alone can exceed the time limit of a recovery. The limit for the keys of that range
//! therefore grows by the duration of the copy, but only as far as the size of the copy justifies. A merge that
//! stalls, or that is aborted, still fails the test.

use super::orders::Range;
use crate::cluster::Node;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

/// The message with which a node logs a completed merge.
const MERGED: &str = "merged a range into its left neighbour";
/// The longest time that the copy of one MiB may take. Five nodes and their proxies need about 0.3 s on two
/// cores.
const PER_MEBIBYTE_MAX: Duration = Duration::from_millis(500);

/// The path and the length of each node's log at one moment.
pub(super) struct LogPositions(Vec<(PathBuf, u64)>);

impl LogPositions {
    /// Records the current end of each node's log.
    pub(super) fn now(nodes: &[Node]) -> LogPositions {
        let length = |node: &Node| node.log.metadata().expect("the node has a log").len();
        LogPositions(
            nodes
                .iter()
                .map(|node| (node.log.clone(), length(node)))
                .collect(),
        )
    }

    /// Returns the lines that the nodes have logged since these positions.
    pub(super) fn added(&self) -> String {
        let mut added = Vec::new();
        for (path, position) in &self.0 {
            let mut log = File::open(path).expect("the node has a log");
            log.seek(SeekFrom::Start(*position)).expect("the log is a file");
            log.read_to_end(&mut added).expect("the log is readable");
        }
        String::from_utf8_lossy(&added).into_owned()
    }
}

/// Returns the longest recovery of any key, not counting the time that a merge of the key's own range justifies.
///
/// `served` has the time at which each key accepted a write. `listing` has the ranges during the recovery, and `log`
/// has the lines that the nodes logged meanwhile.
pub(super) fn unexplained(served: &[(String, Duration)], listing: &[Range], log: &str) -> Duration {
    let merges: Vec<(u64, Duration)> = log.lines().filter_map(justified_pause).collect();
    let of_key = |(key, took): &(String, Duration)| {
        let range = Range::holding(listing, key).map(|range| range.id);
        let own = merges.iter().filter(|(merged, _)| Some(*merged) == range);
        took.saturating_sub(own.map(|(_, pause)| *pause).max().unwrap_or_default())
    };
    served.iter().map(of_key).max().unwrap_or_default()
}

/// Returns the range whose copy a line of a log reports, and the justified duration of that copy. Returns `None`
/// for any other line.
fn justified_pause(line: &str) -> Option<(u64, Duration)> {
    let (_, fields) = line.split_once(MERGED)?;
    let field = |name: &str| -> Option<u32> {
        let mut fields = fields.split_whitespace();
        fields.find_map(|field| field.strip_prefix(name))?.parse().ok()
    };
    let took = Duration::from_millis(field("frozen_ms=")?.into());
    let pause = took.min(PER_MEBIBYTE_MAX * field("bytes=")? / (1 << 20));
    Some((field("range=")?.into(), pause))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the log line of a merge of range 5 into range 4.
    fn merged(mebibytes: u32, millis: u32) -> String {
        let bytes = mebibytes << 20;
        format!("INFO flotilla::ranges::merge: {MERGED} range=5 into=4 bytes={bytes} frozen_ms={millis}")
    }

    #[test]
    fn a_merge_justifies_only_the_time_that_its_size_needs() {
        let pause = |millis| Some((5, Duration::from_millis(millis)));
        assert_eq!(justified_pause(&merged(16, 4200)), pause(4200));
        assert_eq!(justified_pause(&merged(2, 9000)), pause(1000));
        assert_eq!(
            justified_pause("INFO sent a snapshot range=5 bytes=9000000 frozen_ms=1"),
            None
        );
    }

    #[test]
    fn a_merge_excuses_only_the_keys_that_it_copied() {
        let listing = [(4, ""), (5, "40"), (6, "80")].map(|(id, start)| Range {
            id,
            start: start.to_owned(),
            leader: 0,
            voters: Vec::new(),
            learners: Vec::new(),
        });
        let seconds = |key: &str, listing: &[Range]| {
            let served = [(key.to_owned(), Duration::from_secs(7))];
            unexplained(&served, listing, &merged(16, 6000)).as_secs()
        };
        assert_eq!(seconds("55:probe", &listing), 1);
        assert_eq!(seconds("15:probe", &listing), 7);
        assert_eq!(seconds("80:probe", &listing), 7);
        assert_eq!(seconds("55:probe", &[]), 7, "the key's range is unknown");
    }
}
