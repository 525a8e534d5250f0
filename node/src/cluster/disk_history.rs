//! Detects that a node's disk was copied or rolled back.
//!
//! Each disk records its most recent process starts. A start consists of an incarnation number, a random
//! process ID, and the newest log record that the process found. Peers compare this history with the starts
//! that they have seen, and with the newest record that the node has reported as durable (`heartbeats.rs`).
//!
//! This exposes an older copy no matter how often it has been started since. Either one of its starts has an
//! incarnation that the peers saw with a different process ID, or it found a shorter log than the node had
//! reported. Comparing only the latest incarnation or the log length would not be enough, because both grow
//! again.
//!
//! Every node that has seen a newer state therefore rejects the copy, and the rejected process exits. Nodes
//! that have seen nothing newer cannot detect it. In particular, a majority whose disks were rolled back
//! together is trusted.

use serde::{Deserialize, Serialize};
use thiserror::Error;
use transport_quic::{MUST_END, PeerRejection};

/// The number of recent process starts that a node stores and sends in its hello.
pub(crate) const STARTS_MAX: usize = 8;

/// The log position assumed for a node of an older version, which does not report one. No real record is
/// newer.
pub(crate) const NOT_TOLD: u64 = (1 << 53) - 1;

/// The phrase that rejects a node whose state file is not the one that the cluster knows. Nodes of 0.1.1
/// search for it, so it must not change.
const OTHER_FILE: &str = "is known with another node file";

/// The reason why another node rejected this one, classified by how this node must react.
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

/// Reduces a random process ID to 53 bits, so that every JSON tool can read and write it exactly.
pub(crate) fn short(number: u64) -> u64 {
    number >> 11
}

/// One start of a node's process, as recorded on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The sequence number of the start, which is one more than that of the previous start.
    pub(crate) incarnation: u64,
    /// A random process ID. It distinguishes two starts with the same incarnation.
    pub(crate) process: u64,
    /// The newest log record that the process found when it started.
    pub(crate) record: u64,
}

/// The reason why a process is not accepted as the node that it claims to be.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum DiskMismatch {
    /// The process has a different state file from the one that is known for the node.
    #[error("{OTHER_FILE}. If its disk was lost or emptied, add it again as a new node with an unused ID")]
    File,
    /// The process is still running, but a newer process of the same node has been seen.
    #[error(
        "has a newer process (incarnation {newer}), so the process of incarnation {older} is no longer \
         accepted"
    )]
    Older { newer: u64, older: u64 },
    /// The disk has lost state that the node had before. The text gives the evidence.
    #[error(
        "{0}. Its disk was copied or rolled back and has lost acknowledged state, so {MUST_END}. Restore \
         the newest disk, or add the node again with an unused ID and an empty data directory (see \
         docs/operating/disks.md)"
    )]
    Forgot(String),
}

/// Checks the starts that a peer reports (`told`) against earlier observations: the starts `seen`, the
/// `newest` incarnation, and the newest log record that it reported as durable (`heard`).
pub(crate) fn compare(seen: &[Start], newest: u64, heard: u64, told: &[Start]) -> Result<(), DiskMismatch> {
    let Some(now) = told.last() else { return Ok(()) };
    if now.incarnation < newest {
        return Err(match seen.contains(now) {
            true => DiskMismatch::Older {
                newer: newest,
                older: now.incarnation,
            },
            false => DiskMismatch::Forgot(format!(
                "presents incarnation {}, but was already seen with {newest}",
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
            "was seen before with a different process as incarnation {}",
            twin.incarnation
        );
        return Err(DiskMismatch::Forgot(why));
    }
    let next = told.iter().find(|start| start.incarnation > newest);
    match next {
        Some(next) if next.record < heard => Err(DiskMismatch::Forgot(format!(
            "restarted (incarnation {}) with a log that ends at record {}, but had already reported record \
             {heard} as durable",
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
        let new = crate::meta::Refused::UsedNode { node: 3 }.explanation();
        assert_eq!(Rejection::parse(&new), Rejection::OtherFile);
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
            (&[first[0], start(2, 21, 3)][..], "process as incarnation 2"),
            (
                &[first[0], start(2, 21, 3), start(3, 31, 99)],
                "process as incarnation 2",
            ),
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
