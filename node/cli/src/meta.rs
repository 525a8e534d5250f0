//! `flotilla meta status` and `meta members`: show the meta group, which stores the cluster's nodes and
//! ranges.

use super::layout::Part::{Each, Line, Table, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use super::watch::WatchArguments;
use clap::{Args, Subcommand};
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const STATUS: Layout = &[
    Line("leader    [node {leader} in term {term}|not reported yet]"),
    Line("nodes     {joined} of {nodes:count} joined"),
    Line("ranges    {ranges}"),
    Line("ops       {operations} running"),
    Line("next id   {nextId}"),
    Line("{decisions?}"),
    TableOr("decisions", DECISIONS, &[]),
];

const DECISIONS: &[Column] = &[
    right("AGE", "{when:ago}"),
    left("ABOUT", "{about}"),
    right("TIMES", "{times}"),
    left("GIVEN", "{summary.given}"),
    left("DECISION", "[{granted=no?}refused: ]{summary.reason}"),
];

const MEMBERS: &[Column] = &[
    right("REPLICA", "{replica}"),
    right("NODE", "{node}"),
    left("ADDRESS", "{address}"),
    left("ZONE", "{zone}"),
    left("LEADS", "{leads?}yes"),
];

#[derive(Debug, Subcommand)]
pub(super) enum MetaCommand {
    /// Show a summary of the meta group's state, and its latest decisions.
    Status(StatusArguments),
    /// List the replicas of the meta group.
    ///
    /// Exits with code 5 if the group has no leader.
    Members(WatchArguments),
}

#[derive(Debug, Args)]
pub(super) struct StatusArguments {
    /// Show the latest N decisions.
    #[arg(long, default_value_t = 10, value_name = "N")]
    decisions: u32,
    #[command(flatten)]
    watch: WatchArguments,
}

pub(super) fn run(command: &MetaCommand, output: Format) -> Result<(), Failure> {
    match command {
        MetaCommand::Status(StatusArguments { decisions, watch }) => {
            let decisions = *decisions;
            watch.show(&Query::MetaStatus { decisions }, &[Each("items", STATUS)], output)
        }
        MetaCommand::Members(watch) => watch.show(&Query::MetaMembers, &[Table("items", MEMBERS)], output),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_meta::descriptor::RangeDescriptor;
    use flotilla_meta::encoding::Described;
    use flotilla_meta::{
        JournalEntry, JournalKind, KnownRange, Member, NodeRecord, NodeState, Overview, Summary,
    };
    use flotilla_range::time::age;
    use flotilla_server::admin::documents::meta::{members_of, status};
    use multiraft::{GroupId, NodeId, ReplicaId};
    use std::collections::BTreeMap;

    fn sample() -> Overview {
        let mut member = Member::expected(NodeId(2), "b:7400");
        member.labels = BTreeMap::from([("zone".to_owned(), "east".to_owned())]);
        let record = |member, file: Option<u128>| NodeRecord {
            member,
            file,
            state: if file.is_some() {
                NodeState::Joined
            } else {
                NodeState::Expected
            },
            since: 1_000,
        };
        let range = RangeDescriptor {
            group: GroupId::META,
            start: bytes::Bytes::new(),
            end: Some(bytes::Bytes::new()),
            generation: 2,
            replicas: BTreeMap::from([(ReplicaId(1), NodeId(1)), (ReplicaId(90), NodeId(2))]),
        };
        let entry = |number, granted, inputs: &str, reason: &str| JournalEntry {
            number,
            when: number * 100_000,
            kind: JournalKind::Join,
            granted,
            inputs: inputs.to_owned(),
            reason: reason.to_owned(),
            times: number,
        };
        Overview {
            summary: Summary {
                founded: true,
                nodes: 2,
                ranges: 16,
                next_id: 4114,
                ..Summary::default()
            },
            meta: Some(KnownRange {
                range: Described(range),
                leader: NodeId(2),
                term: 7,
            }),
            nodes: vec![
                record(Member::expected(NodeId(1), "a:7400"), None),
                record(member, Some(255)),
            ],
            journal: vec![
                entry(
                    2,
                    false,
                    "node 2 with file 0f",
                    "node 2 is known with another node file",
                ),
                entry(1, true, "node 2 with file ff at b:7400", "node 2 joined"),
            ],
        }
    }

    #[test]
    fn output_matches_the_golden_file() {
        let faces = [Format::Table, Format::Json].map(|output| {
            let status = rendered(&status(&sample()), &[Each("items", STATUS)], output, 260_000);
            let members = rendered(&members_of(&sample()), &[Table("items", MEMBERS)], output, 0);
            format!("{status}\n\n{members}")
        });
        golden("meta.txt", &faces.join("\n\n"));
    }

    #[test]
    fn ages_have_one_unit() {
        let ages = [119, 120, 7200, 172_800].map(|seconds| age(0, seconds * 1000));
        assert_eq!(ages, ["119s", "2m", "2h", "2d"]);
        assert_eq!(age(9_000, 8_000), "0s", "the other clock is ahead");
    }
}
