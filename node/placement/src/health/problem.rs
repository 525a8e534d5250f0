//! The problems of a verdict, each with its cause and with the next step for an operator.

use super::facts::Impairment;
use serde::{Serialize, Serializer};
use serde_json::json;

/// One reason why the cluster is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The identity of the problem, which stays the same while the counts in its text change.
    pub cause: Cause,
    /// The description, as `flotilla status` prints it.
    pub text: String,
}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let cause = self.cause;
        let document = json!({
            "text": self.text,
            "cause": cause.id(),
            "advice": cause.advice(),
            "runbook": cause.runbook(),
        });
        document.serialize(serializer)
    }
}

/// The kind of a problem, with the IDs of the nodes that it concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The node knows no range yet.
    NoRanges,
    /// Ranges have lost their majority.
    NoMajority,
    /// Ranges have no leader.
    NoLeader,
    /// Ranges have been frozen by a merge for too long.
    Frozen,
    /// The meta group has no leader, lacks replicas, or has not responded.
    MetaGroup,
    /// The clocks of ranges are far from those of the nodes.
    WrongClock,
    /// The leaders of ranges have not reported.
    UnknownState,
    /// Ranges have too few replicas.
    FewReplicas,
    /// The node that collected the health report reaches no majority, so its other problems may be its own.
    Isolated(u64),
    /// No node reaches this one.
    Down(u64),
    /// Two running nodes do not reach each other.
    CutLink(u64, u64),
    /// More links are cut than the verdict names.
    MoreCutLinks,
    /// Files of the node were deleted or moved.
    LostFiles(u64),
    /// The node runs, but other nodes cannot rely on it.
    Impaired(u64, Impairment),
    /// The node has quarantined replicas.
    Barred(u64),
    /// Replicas on the node lack entries.
    Behind(u64),
}

impl Cause {
    /// Returns the cause of a broken link, which is the same from both of its ends.
    pub(super) fn cut_link(one: u64, other: u64) -> Cause {
        Cause::CutLink(one.min(other), one.max(other))
    }

    /// Returns a problem with this cause.
    pub(super) fn described(self, text: impl Into<String>) -> Problem {
        Problem {
            cause: self,
            text: text.into(),
        }
    }

    /// Returns a text by which the problems of different verdicts and nodes are matched.
    pub fn id(self) -> String {
        format!("{self:?}")
    }

    /// Returns the next step for an operator. Commands are enclosed in backticks.
    pub fn advice(self) -> String {
        match self {
            Cause::NoRanges => {
                "wait for the node's start, or check its links with `flotilla node ls`".to_owned()
            }
            Cause::NoMajority | Cause::NoLeader => {
                "start the missing nodes, and find the affected keys with `flotilla range ls`".to_owned()
            }
            Cause::Frozen => "find the unfinished merge with `flotilla ops ls`".to_owned(),
            Cause::MetaGroup => "check the nodes that `flotilla meta members` lists".to_owned(),
            Cause::WrongClock => {
                "correct the clocks of the nodes, and then run `flotilla range repair-clock`".to_owned()
            }
            Cause::UnknownState | Cause::Isolated(_) => {
                "run `flotilla status` against another node".to_owned()
            }
            Cause::FewReplicas => {
                "stop no other node, and follow the repairs with `flotilla ops ls`".to_owned()
            }
            Cause::Down(node) => {
                format!("start node {node} again, or run `flotilla node replace {node}` if its disk is lost")
            }
            Cause::CutLink(..) | Cause::MoreCutLinks => {
                "check that UDP passes between the addresses in `flotilla node ls`".to_owned()
            }
            Cause::LostFiles(node) => {
                format!("put the files back, or run `flotilla node decommission {node}` while the node runs")
            }
            Cause::Impaired(_, Impairment::FullDisk) => {
                "add disk space, or delete the keys that `flotilla space` shows".to_owned()
            }
            Cause::Impaired(
                node,
                Impairment::StuckDisk | Impairment::SlowDisk | Impairment::StalledReads,
            ) => {
                format!("run `flotilla node drain {node}`, and repair or replace the disk")
            }
            Cause::Impaired(node, Impairment::Stopping) => {
                format!("stop no other node until node {node} is back and `flotilla status` succeeds")
            }
            Cause::Impaired(node, Impairment::Stalled) => {
                format!(
                    "read the log of node {node}, and restart it if `flotilla node safe-to-stop {node}` succeeds"
                )
            }
            Cause::Impaired(_, Impairment::SlowApply | Impairment::Restarting) | Cause::Behind(_) => {
                "stop no other node, and wait until BEHIND is 0 in `flotilla node stats`".to_owned()
            }
            Cause::Barred(_) => "keep a copy of the node's data, and run `flotilla range check`".to_owned(),
        }
    }

    /// Returns the heading of the section in `docs/operating/runbooks.md` that covers this cause.
    pub fn runbook(self) -> &'static str {
        match self {
            Cause::NoMajority | Cause::NoLeader | Cause::Frozen | Cause::MetaGroup => "FlotillaRangesDown",
            Cause::WrongClock => "Repair the clock of a range",
            Cause::FewReplicas | Cause::Behind(_) => "FlotillaRangesShort",
            Cause::UnknownState
            | Cause::Isolated(_)
            | Cause::Down(_)
            | Cause::CutLink(..)
            | Cause::MoreCutLinks
            | Cause::Impaired(_, Impairment::Stopping) => "FlotillaNodeDown",
            Cause::NoRanges
            | Cause::LostFiles(_)
            | Cause::Impaired(_, Impairment::Restarting | Impairment::Stalled) => "FlotillaNodeNotReady",
            Cause::Impaired(_, Impairment::FullDisk) => "FlotillaDiskFull",
            Cause::Impaired(_, Impairment::StuckDisk | Impairment::StalledReads) => "A disk that hangs",
            Cause::Impaired(_, Impairment::SlowDisk) => "A slow disk",
            Cause::Impaired(_, Impairment::SlowApply) => "FlotillaRequestsSlow",
            Cause::Barred(_) => "FlotillaReplicaBarred",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNBOOKS: &str = include_str!("../../../../docs/operating/runbooks.md");
    const COMMANDS: &str = include_str!("../../../../docs/reference/cli.md");

    #[test]
    fn every_cause_names_a_command_and_a_runbook_of_the_manual() {
        use Cause::*;
        use Impairment::*;
        let of_ranges = [
            NoRanges,
            NoMajority,
            NoLeader,
            Frozen,
            MetaGroup,
            WrongClock,
            UnknownState,
            FewReplicas,
        ];
        let of_nodes = [
            Isolated(2),
            Down(2),
            CutLink(1, 2),
            MoreCutLinks,
            LostFiles(2),
            Barred(2),
            Behind(2),
        ];
        let impairments = [
            FullDisk,
            StuckDisk,
            SlowDisk,
            StalledReads,
            SlowApply,
            Restarting,
            Stopping,
            Stalled,
        ];
        let impaired = impairments.map(|impairment| Impaired(2, impairment));
        for cause in [&of_ranges[..], &of_nodes, &impaired].concat() {
            assert!(
                RUNBOOKS.contains(&format!("# {}\n", cause.runbook())),
                "{cause:?}"
            );
            let advice = cause.advice();
            let command = advice.split('`').nth(1).unwrap().trim_end_matches(" 2");
            assert!(COMMANDS.contains(&format!("# `{command}`\n")), "{advice}");
        }
    }
}
