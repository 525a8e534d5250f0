//! The document of `flotilla status`: whether the cluster is healthy, with its problems, warnings and main figures.

use super::document::{Document, merged};
use super::source::{GLANCE, Source};
use super::tenants;
use crate::admin::feeds::FeedSummary;
use crate::admin::inquiry::{Question, Responses, responded};
use crate::admin::stats::Stats;
use crate::admin::warnings::{has_fence, warnings};
use crate::admin::{backups, exposures};
use flotilla_client::internal::protocol::{ClockRow, ClockVerdict, Status};
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::{BackupFault, BackupState};
use flotilla_placement::health::Verdict;
use flotilla_placement::redundancy::outlook;
use flotilla_placement::words::named;
use flotilla_range::time::wall_clock;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::timeout;

const OPEN_ACCESS: &str = "every client certificate that no user names is an admin: check \
    `flotilla access strict --dry-run`, and then run it without that flag";

/// The facts about the health of a cluster.
#[derive(Default)]
pub struct ClusterStatus {
    pub verdict: Arc<Verdict>,
    /// The status of the connected node.
    pub asked: Status,
    pub stats: Responses<Stats>,
    pub clocks: Vec<ClockRow>,
    /// The backups of each repository, or `None` if the meta group did not respond.
    pub backups: Option<Vec<BackupState>>,
    /// An estimate of when the missing replicas will be restored, if the meta group can provide one.
    pub outlook: Option<String>,
    /// The names of the restores that have not finished.
    pub restores: BTreeSet<String>,
    /// The warnings about the limits of tenants.
    pub tenant_warnings: Vec<String>,
    /// The time at which the facts were read, in milliseconds since 1970.
    pub now: u64,
}

/// Reads the facts. The verdict is of use even if most other requests fail.
pub(super) async fn read(source: &Source) -> Result<ClusterStatus, Failure> {
    let (verdict, clocks, stats, backups, survey) = tokio::join!(
        source.verdict(true),
        source.clocks(),
        source.inquire(&Question::Stats),
        timeout(GLANCE, source.backups()),
        tenants::survey_of_limits(source)
    );
    let mut status = ClusterStatus {
        verdict: verdict?,
        asked: source.status().await?,
        stats: stats.unwrap_or_default(),
        clocks,
        backups: backups.ok().and_then(Result::ok),
        now: wall_clock(),
        ..ClusterStatus::default()
    };
    if let Some(survey) = &survey {
        status.tenant_warnings = tenants::warnings(survey, &status.stats);
    }
    // The cluster state is expensive, and comes from the meta group, which the request for backups has tested.
    if status.verdict.counts().short > 0
        && status.backups.is_some()
        && let Ok(Ok(state)) = timeout(GLANCE, source.cluster_state()).await
    {
        status.outlook = outlook(&state, &status.verdict);
    }
    // Only the ranges have the names, and a request wakes them. So they are asked only if there is a fence.
    if has_fence(&status.stats) {
        status.restores = source.restores().await;
    }
    Ok(status)
}

impl ClusterStatus {
    /// Returns the document, which fails if the cluster is not healthy.
    pub fn document(&self) -> Document {
        let ClusterStatus {
            verdict,
            asked,
            stats,
            ..
        } = self;
        let strict_access = stats
            .get(&asked.node)
            .and_then(|own| own.as_ref().ok()?.strict_access);
        let mut problems = verdict.problems.clone();
        let mut findings = Vec::from_iter(verdict.findings.iter().map(|problem| json!(problem)));
        if strict_access == Some(false) {
            problems.push(OPEN_ACCESS.to_owned());
            findings
                .push(json!({ "text": OPEN_ACCESS, "cause": "OpenAccess", "advice": null, "runbook": null }));
        }
        let mut warnings = warnings(stats, self.now);
        warnings.extend(backups::warnings(
            self.backups.as_deref().unwrap_or_default(),
            self.now,
        ));
        warnings.extend_from_slice(&self.tenant_warnings);
        let exposures =
            exposures::of_cluster(responded(stats).map(|(node, stats)| (node, &stats.exposures[..])));
        let (live, nodes) = verdict.live_nodes();
        let ranges = verdict.counts();
        let feeds = FeedSummary::of(stats);
        let item = json!({
            "clusterId": asked.cluster_id,
            "healthy": problems.is_empty(),
            "healthProblems": problems,
            "findings": findings,
            // Programs expect the warnings in this list too, except for the exposures, which may be deliberate.
            "problems": ([&problems[..], &warnings[..]].concat()),
            "warnings": ([warnings, exposures].concat()),
            "notes": verdict.notes,
            "ready": asked.ready,
            "node": asked.node,
            "version": asked.version,
            "timeMs": self.now,
            "uptimeSeconds": asked.uptime_seconds,
            "leads": asked.leads,
            "idsLeft": asked.ids_left,
            "nodes": { "total": nodes, "live": live },
            "ranges": merged(json!(ranges), json!({ "withLeader": ranges.total - ranges.no_leader - ranges.unknown })),
            "clocks": self.clocks,
            "replicas": verdict.replicas_json(),
            "zones": verdict.zones_json(),
            "backups": self.backups.as_ref().map(|all| Value::from_iter(all.iter().map(|it| self.backup(it)))),
            "restores": self.restores,
            "feeds": feeds,
            "strictAccess": strict_access,
            "summary": {
                "replicas": verdict.replicas_text(),
                "outlook": self.outlook,
                "zones": verdict.zones_text(),
                "backups": self.backup_phrases(),
                "feeds": feeds.text(self.now),
                "clocks": clock_trouble(&self.clocks),
            },
        });
        let failure = |why| Failure::new(Code::NotHealthy, format!("the cluster is not healthy: {why}"));
        Document::new("ClusterStatusList", [item]).failing(problems.first().map(failure))
    }

    /// Returns a phrase for the last backup of each repository, or one that explains why there is none to show.
    fn backup_phrases(&self) -> Vec<String> {
        match self.backups.as_deref() {
            None => vec!["unknown, because the meta group does not respond".to_owned()],
            Some([]) => vec!["none recorded".to_owned()],
            Some(all) => all
                .iter()
                .map(|it| backups::summary(&it.last, self.now))
                .collect(),
        }
    }

    fn backup(&self, state: &BackupState) -> Value {
        let backup = &state.last;
        json!({
            "repository": backup.repository,
            "timeMs": backup.time_ms,
            "ageMs": self.now.saturating_sub(backup.time_ms),
            "expectEveryMs": backup.expect_every_ms,
            "verifiedMs": state.verified_ms,
            "late": backups::is_late(backup, self.now),
            "faults": Value::from_iter(backups::faults(state, self.now).into_iter().map(BackupFault::name)),
        })
    }
}

/// Returns a phrase that names the nodes whose clocks are wrong or disagree, if there are any.
fn clock_trouble(clocks: &[ClockRow]) -> Option<String> {
    let of = |verdict| clocks.iter().filter(move |clock| clock.verdict == verdict);
    let unclear: Vec<u64> = of(ClockVerdict::Unclear).map(|clock| clock.node).collect();
    if !unclear.is_empty() {
        let nodes = named("node", &unclear);
        return Some(format!(
            "the clocks of {nodes} differ, and too few agree to determine which are right"
        ));
    }
    let wrong = of(ClockVerdict::Wrong).map(|clock| {
        let side = if clock.ahead_ms < 0 { "behind" } else { "ahead" };
        format!("node {} is {} s {side}", clock.node, clock.ahead_ms.abs() / 1000)
    });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| wrong.join(", "))
}
