//! `flotilla status`: shows whether the cluster is healthy, with its problems, warnings and main figures.

use super::layout::Layout;
use super::layout::Part::{Each, Line};
use super::output::Format;
use super::watch::WatchArguments;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const LAYOUT: Layout = &[Each("items", STATUS)];

const STATUS: Layout = &[
    Each("healthProblems", &[Line("problem   {}")]),
    Each("warnings", &[Line("warning   {}")]),
    Line("cluster   {clusterId}"),
    Line("health    [NOT HEALTHY: {healthProblems.0}|healthy]"),
    Line("nodes     {nodes.live} of {nodes.total} live"),
    Line("ranges    {ranges.withLeader} of {ranges.total} [{ranges.withLeader=1?}has|have] a leader"),
    Line("replicas  {summary.replicas}[; {summary.outlook}]"),
    Line("zones     {summary.zones}"),
    Each("summary.backups", &[Line("backup    {}")]),
    Each("restores", &[Line("restore   unfinished: {}")]),
    Line("feeds     {summary.feeds}"),
    Line("access    {strictAccess:access}"),
    Each("notes", &[Line("note      {}")]),
    Line("asked     node {node} (version {version}, up {uptimeSeconds} s, leads {leads:count range})"),
    Line("clocks    WRONG: {summary.clocks}"),
];

pub(super) fn run(arguments: &WatchArguments, output: Format) -> Result<(), Failure> {
    arguments.show(&Query::Status, LAYOUT, output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use ClockVerdict::{Right, Unclear, Wrong};
    use flotilla_client::internal::protocol::{ClockRow, ClockVerdict, Status};
    use flotilla_meta::{BackupFault, BackupState, NodeState};
    use flotilla_placement::testing::Cluster;
    use flotilla_server::admin::documents::status::ClusterStatus;
    use flotilla_server::admin::inquiry::Responses;
    use flotilla_server::admin::stats::Stats;
    use std::collections::BTreeSet;

    const HOUR_MS: u64 = 3_600_000;

    fn sample_status() -> Status {
        Status {
            cluster_id: "00ff".to_string(),
            node: 1,
            version: "0.1.0".to_string(),
            ready: true,
            nodes: 3,
            nodes_live: 3,
            ranges: 16,
            ranges_led: 16,
            leads: 5,
            uptime_seconds: 42,
            ids_left: 4096,
            origin: 0,
        }
    }

    fn clocks<const N: usize>(verdicts: [ClockVerdict; N]) -> Vec<ClockRow> {
        let row = |(verdict, node)| ClockRow {
            node,
            ahead_ms: if verdict == Right { 3 } else { -3_600_000 },
            verdict,
        };
        verdicts.into_iter().zip(1..).map(row).collect()
    }

    fn well() -> Stats {
        Stats {
            strict_access: Some(true),
            ..Stats::default()
        }
    }

    fn troubled() -> Stats {
        Stats {
            unfit: "its clock is wrong".to_owned(),
            exposures: vec!["listen.http serves other hosts in plain text".to_owned()],
            strict_access: Some(false),
            feeds: vec!["cart:".to_owned()],
            feed_bytes: 106 << 20,
            oldest_change_ms: Some(94 * HOUR_MS),
            ..Stats::default()
        }
    }

    fn stats(of_first: &Stats) -> Responses<Stats> {
        Responses::from([(1, Ok(of_first.clone()))])
    }

    #[test]
    fn output_matches_the_golden_file() {
        let status = |cluster: &Cluster, clocks| ClusterStatus {
            verdict: cluster.verdict().into(),
            stats: stats(&well()),
            outlook: None,
            asked: sample_status(),
            clocks,
            backups: Some(Vec::new()),
            restores: BTreeSet::new(),
            tenant_warnings: Vec::new(),
            now: 100 * HOUR_MS,
        };
        let backup = |repository: &str, hour: u64, expect_every_ms| flotilla_meta::LastBackup {
            repository: repository.to_owned(),
            time_ms: hour * HOUR_MS,
            expect_every_ms,
        };
        let whole = Cluster::new(3, &[&[1, 2, 3], &[1, 2, 3]]).zones("abc");
        let drained = whole.clone().zones("aab").state(2, NodeState::Draining);
        let all = [
            status(&whole, clocks([Right, Right, Right])),
            ClusterStatus {
                stats: stats(&troubled()),
                backups: Some(vec![
                    BackupState {
                        last: backup("/backups", 4, None),
                        faults: [BackupFault::Damaged].into(),
                        verified_ms: None,
                    },
                    BackupState {
                        last: backup("s3://bucket/prod", 97, Some(24 * HOUR_MS)),
                        faults: BTreeSet::new(),
                        verified_ms: None,
                    },
                ]),
                restores: ["backup 20261226T140200.000Z-full-5f3a9c01 into database 1".to_owned()].into(),
                ..status(&drained, clocks([Right, Wrong, Right]))
            },
            ClusterStatus {
                outlook: Some("replicas that are not back in 291 s will be replaced".to_owned()),
                backups: None,
                stats: Responses::new(),
                ..status(&whole.clone().down(3), clocks([Unclear, Unclear]))
            },
        ];
        let text = [Format::Table, Format::Json].map(|output| {
            all.each_ref()
                .map(|it| rendered(&it.document(), LAYOUT, output, 0))
                .join("\n\n")
        });
        golden("status.txt", &text.join("\n\n"));
    }
}
