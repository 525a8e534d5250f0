//! Tells whether a node's disk was copied or rolled back. Each disk remembers the last starts of its process: their number, a
//! random number of the process, and the newest record of the log that was found. The other nodes compare that with the starts
//! that they saw, and with the newest durable record that the node told them of (`heartbeats.rs`).
//!
//! This shows an older copy however often it was started since. One of its starts has the number of a start that the others saw,
//! and was another process; or it found less of the log than they had heard of. To compare only the number of the last start, or
//! the length of the log, would not do: both grow again.
//!
//! So an older copy is refused by every node that knows more of it, and a process that is told so ends. Nodes that heard of
//! nothing newer cannot know: a majority whose disks went back together is taken at its word.

use serde::{Deserialize, Serialize};
use thiserror::Error;
use transport_quic::{MUST_END, PeerRejection};

/// How many a node remembers and tells.
pub(crate) const STARTS_MAX: usize = 8;

/// Where a node of an older version does not say how long its log is: no record is newer.
pub(crate) const NOT_TOLD: u64 = (1 << 53) - 1;

/// The phrase that rejects a node whose state file is not the one that the cluster knows. Nodes of 0.1.1
/// search for it, so it must not change.
const OTHER_FILE: &str = "is known with another node file";

/// The reason why another node rejected this one, as far as it decides what this node does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// This node's disk is a copy or was rolled back, so the process must exit.
    RolledBack,
    /// The cluster knows this node with a different state file.
    OtherFile,
    /// The reason requires no special handling.
    Other,
}

impl Rejection {
    /// Parses the explanation that another node sent.
    pub(crate) fn parse(explanation: &str) -> Rejection {
        match explanation.contains(OTHER_FILE) {
            true => Rejection::OtherFile,
            false => Rejection::Other,
        }
    }

    /// Classifies the rejection of a link, and returns it with the peer's explanation.
    pub(crate) fn of_link(rejection: PeerRejection<'_>) -> Option<(Rejection, &str)> {
        match rejection {
            PeerRejection::Fatal(explanation) => Some((Rejection::RolledBack, explanation)),
            PeerRejection::Other(explanation) => Some((Rejection::parse(explanation), explanation)),
            _ => None,
        }
    }
}

/// A number of a process that every program can read and write as JSON.
pub(crate) fn short(number: u64) -> u64 {
    number >> 11
}

/// One start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    /// Its number: one more than that of the start before.
    pub(crate) incarnation: u64,
    /// Random: two starts of one number are told apart by it.
    pub(crate) process: u64,
    /// The newest record of the log that it found.
    pub(crate) record: u64,
}

/// Why the process that tells of these starts, of which the last is its own, must not speak for its node.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum DiskMismatch {
    /// Its disk is not that of the node.
    #[error("{OTHER_FILE}: a disk that was lost or emptied comes back as a new node, with an unused id")]
    File,
    /// It began before the newest one that was seen, and still runs.
    #[error("has a newer process, start {newer}: start {older} does not speak for it any more")]
    Older { newer: u64, older: u64 },
    /// Its disk has forgotten something.
    #[error(
        "{0}: the disk was copied or rolled back, and has forgotten what the node promised; {MUST_END}. Bring the newest \
         disk back, or let the node come back as a new one, with an unused id and an empty data directory \
         (docs/operations.md)"
    )]
    Forgot(String),
}

/// Compares what a disk tells with the starts that were seen and with the newest durable record that was heard of.
pub(crate) fn compare(seen: &[Start], newest: u64, heard: u64, told: &[Start]) -> Result<(), DiskMismatch> {
    let Some(now) = told.last() else { return Ok(()) };
    if now.incarnation < newest {
        return Err(match seen.contains(now) {
            true => DiskMismatch::Older {
                newer: newest,
                older: now.incarnation,
            },
            false => DiskMismatch::Forgot(format!(
                "comes with start {} of its node file, but was seen with {newest}",
                now.incarnation
            )),
        });
    }
    let twins = |start: &&Start| {
        let mut seen = seen.iter();
        seen.any(|seen| seen.incarnation == start.incarnation && seen.process != start.process)
    };
    if let Some(twin) = told.iter().find(twins) {
        let why = format!(
            "was seen with another start {} of its node file",
            twin.incarnation
        );
        return Err(DiskMismatch::Forgot(why));
    }
    let next = told.iter().find(|start| start.incarnation > newest);
    match next {
        Some(next) if next.record < heard => Err(DiskMismatch::Forgot(format!(
            "began start {} with record {} of its log, and had told of record {heard} before",
            next.incarnation, next.record
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of 0.1.1 send these phrases, and search for them in the messages of newer nodes.
    #[test]
    fn the_phrases_that_other_releases_match_never_change() {
        let old = "node 3 is known with another node file: a disk that was lost or emptied comes back";
        assert_eq!(Rejection::parse(old), Rejection::OtherFile);
        assert_eq!(Rejection::parse("node 3 is not a member"), Rejection::Other);
        assert!(
            DiskMismatch::File
                .to_string()
                .contains("is known with another node file")
        );
        assert!(
            DiskMismatch::Forgot(String::new())
                .to_string()
                .contains("this process must end")
        );
    }

    fn start(incarnation: u64, process: u64, record: u64) -> Start {
        Start {
            incarnation,
            process,
            record,
        }
    }

    #[test]
    fn a_disk_that_went_on_is_told_from_one_that_went_back() {
        let first = [start(1, 10, 0), start(2, 20, 5)];
        let judge =
            |heard, told: &[Start]| compare(&first, 2, heard, told).map_err(|wrong| format!("{wrong:?}"));
        let went_on = [first[0], first[1], start(3, 30, 9), start(4, 40, 7)];
        assert_eq!(judge(9, &first), Ok(()), "the same process");
        assert_eq!(judge(9, &went_on[..3]), Ok(()));
        assert_eq!(
            judge(9, &went_on),
            Ok(()),
            "the start after the one that was seen counts"
        );
        assert_eq!(
            judge(9, &[start(7, 70, 9)]),
            Ok(()),
            "the others are forgotten or were never written down"
        );

        for (went_back, why) in [
            (&[first[0], start(2, 21, 3)][..], "another start 2"),
            (&[first[0], start(2, 21, 3), start(3, 31, 99)], "another start 2"),
            (&[first[0], first[1], start(3, 30, 8)], "record 9"),
            (
                &[first[0], first[1], start(3, 30, 8), start(4, 40, 99)],
                "record 9",
            ),
            (&[start(1, 11, 0)], "seen with 2"),
        ] {
            let found = judge(9, went_back).unwrap_err();
            assert!(
                found.contains("Forgot") && found.contains(why),
                "{went_back:?}: {found}"
            );
        }
        assert_eq!(
            compare(&first, 2, 9, &first[..1]),
            Err(DiskMismatch::Older { newer: 2, older: 1 })
        );
    }
}
