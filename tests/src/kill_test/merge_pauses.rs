//! Finds out how much of a slow recovery a merge explains.
//!
//! The test orders merges at any time, and a merge keeps keys out of service while it copies them. For a
//! large range, that alone can exceed the time limit of a recovery. The limit therefore grows by the duration
//! of the copy, but only as far as the size of the copy justifies. A merge that stalls, or that is aborted,
//! still fails the test.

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

    /// Returns the longest justified pause among the merges that have completed since these positions.
    pub(super) fn merge_pause(&self) -> Duration {
        let mut added = Vec::new();
        for (path, position) in &self.0 {
            let mut log = File::open(path).expect("the node has a log");
            log.seek(SeekFrom::Start(*position)).expect("the log is a file");
            log.read_to_end(&mut added).expect("the log is readable");
        }
        let added = String::from_utf8_lossy(&added);
        added
            .lines()
            .filter_map(justified_pause)
            .max()
            .unwrap_or_default()
    }
}

/// Returns the justified duration of the copy that a line of a log reports, or `None` for any other line.
fn justified_pause(line: &str) -> Option<Duration> {
    let (_, fields) = line.split_once(MERGED)?;
    let field = |name: &str| -> Option<u32> {
        let mut fields = fields.split_whitespace();
        fields.find_map(|field| field.strip_prefix(name))?.parse().ok()
    };
    let took = Duration::from_millis(field("frozen_ms=")?.into());
    Some(took.min(PER_MEBIBYTE_MAX * field("bytes=")? / (1 << 20)))
}

#[test]
fn a_merge_justifies_only_the_time_that_its_size_needs() {
    let pause = |mebibytes: u32, millis: u32| {
        let bytes = mebibytes << 20;
        justified_pause(&format!(
            "INFO flotilla::ranges::merge: {MERGED} range=5 into=4 bytes={bytes} frozen_ms={millis}"
        ))
    };
    assert_eq!(pause(16, 4200), Some(Duration::from_millis(4200)));
    assert_eq!(pause(2, 9000), Some(Duration::from_secs(1)));
    assert_eq!(
        justified_pause("INFO sent a snapshot bytes=9000000 frozen_ms=1"),
        None
    );
}
