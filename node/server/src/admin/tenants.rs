//! Measures what each tenant uses, for `flotilla tenant ls`, the status page, the warnings and the metrics.
//!
//! A tenant's size is the sum of the counters of its ranges, so a measurement sends no request to a range, and an idle tenant
//! stays quiescent. Each node reports the ranges that it leads, and the commands of its own clients.

use super::Overview;
use super::inquiry::{Question, Responses, responded};
use flotilla_access::{DEFAULT_TENANT, Policy, Tenant};
use flotilla_gateway::{RunningGateway, TenantFigures};
use flotilla_kv::database::TenantId;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_telemetry::metrics::tenants::TenantSample;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::SetOnce;

/// The number of samples that a node keeps. The rates cover the time since the oldest one, which is 10 to 15 seconds.
const SAMPLES_MAX: usize = 3;

/// The counters of this node's gateway by tenant, with their recent history.
#[derive(Default)]
pub(crate) struct TenantMeter {
    /// The cell that the Redis gateway fills when it starts.
    pub(crate) gateway: Arc<SetOnce<RunningGateway>>,
    samples: Mutex<VecDeque<(Instant, BTreeMap<TenantId, TenantFigures>)>>,
}

impl TenantMeter {
    /// Records the current counters. Call it at the interval of the node's history.
    pub(super) fn sample(&self) {
        let figures = self.figures();
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), figures));
    }

    fn figures(&self) -> BTreeMap<TenantId, TenantFigures> {
        self.gateway
            .get()
            .map(RunningGateway::tenant_figures)
            .unwrap_or_default()
    }

    fn activity(&self) -> BTreeMap<TenantId, TenantActivity> {
        let figures = self.figures();
        let samples = self.samples.lock();
        let oldest = samples.front();
        let seconds = oldest.map_or(f64::INFINITY, |(at, _)| at.elapsed().as_secs_f64().max(1.0));
        let activity = |(id, now): (TenantId, TenantFigures)| {
            let before = oldest
                .and_then(|(_, all)| all.get(&id))
                .copied()
                .unwrap_or_default();
            let activity = TenantActivity {
                connections: now.connections,
                requests: now.requests,
                errors: now.errors,
                hits: now.hits,
                misses: now.misses,
                evictions: now.evictions,
                requests_per_second: now.requests.saturating_sub(before.requests) as f64 / seconds,
                errors_per_second: now.errors.saturating_sub(before.errors) as f64 / seconds,
            };
            (id, activity)
        };
        figures.into_iter().map(activity).collect()
    }
}

/// The use of a tenant by its clients. The totals count from the start of each node. It is sent as JSON, so fields may be added.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct TenantActivity {
    connections: u64,
    requests: u64,
    errors: u64,
    hits: u64,
    misses: u64,
    evictions: u64,
    requests_per_second: f64,
    errors_per_second: f64,
}

impl TenantActivity {
    fn add(&mut self, other: &TenantActivity) {
        self.connections += other.connections;
        self.requests += other.requests;
        self.errors += other.errors;
        self.hits += other.hits;
        self.misses += other.misses;
        self.evictions += other.evictions;
        self.requests_per_second += other.requests_per_second;
        self.errors_per_second += other.errors_per_second;
    }
}

/// One node's response to [`Question::Tenants`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TenantReport {
    /// The ranges that the node leads, by ID.
    ranges: BTreeMap<u64, RangeContents>,
    activity: BTreeMap<TenantId, TenantActivity>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct RangeContents {
    /// The tenant among whose keys the range starts.
    tenant: TenantId,
    /// The number of keys and their bytes, or `None` if they are unknown.
    size: Option<(u64, u64)>,
}

/// The sums over the ranges of one tenant.
#[derive(Clone, Debug, Default)]
pub(super) struct TenantContents {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) ranges: u64,
    /// The number of ranges that are missing from `keys` and `bytes`, for example because they are being recounted.
    pub(super) unmeasured: u64,
    /// The nodes that lead any of the ranges.
    pub(super) leaders: BTreeSet<u64>,
}

impl TenantContents {
    fn add(&mut self, range: RangeContents, leader: Option<u64>) {
        let (keys, bytes) = range.size.unwrap_or_default();
        self.keys += keys;
        self.bytes += bytes;
        self.ranges += 1;
        self.unmeasured += u64::from(range.size.is_none());
        self.leaders.extend(leader);
    }
}

/// The figures of all tenants in the whole cluster.
pub(super) struct TenantSurvey {
    pub(super) policy: Arc<Policy>,
    /// The contents by tenant, including the removed ones that still have a range.
    pub(super) contents: BTreeMap<TenantId, TenantContents>,
    pub(super) activity: BTreeMap<TenantId, TenantActivity>,
    /// The largest number of replicas that a range has.
    pub(super) replicas: u64,
    pub(super) responses: Responses<TenantReport>,
}

/// Returns all tenants with their names. The default tenant comes first, and the others follow by name.
pub(super) fn all_tenants(policy: &Policy) -> impl Iterator<Item = (&str, &Tenant)> {
    let others = policy
        .table()
        .tenants
        .iter()
        .filter(|(name, _)| *name != DEFAULT_TENANT);
    let default = policy.tenant(TenantId::DEFAULT).into_iter();
    default.chain(others.map(|(name, tenant)| (name.as_str(), tenant)))
}

/// Returns the word by which documents and metrics distinguish a cache from the other tenants.
pub(super) fn kind_of(tenant: &Tenant) -> &'static str {
    if tenant.is_cache { "cache" } else { "store" }
}

/// Returns the name under which an operator sees the keys or the ranges of `id`, or `None` for the default tenant.
pub(super) fn tenant_label(policy: &Policy, id: TenantId) -> Option<&str> {
    match policy.tenant(id) {
        _ if id.is_default() => None,
        Some((name, _)) => Some(name),
        None if policy.has_removed(id) => Some("(removed)"),
        None => Some("(unused)"),
    }
}

impl Overview {
    /// Returns this node's response to [`Question::Tenants`].
    pub(super) fn tenant_report(&self) -> TenantReport {
        TenantReport {
            ranges: self.led_contents().collect(),
            activity: self.tenant_meter.activity(),
        }
    }

    /// Asks all nodes, and adds up their reports.
    pub(super) async fn survey_tenants(self: &Arc<Self>) -> TenantSurvey {
        let responses = self.ask_all::<TenantReport>(&Question::Tenants).await;
        // The map counts a range once even if two nodes claim it, as they may during a transfer.
        let mut ranges = BTreeMap::new();
        let mut activity = BTreeMap::<_, TenantActivity>::new();
        for (node, report) in responded(&responses) {
            ranges.extend(
                report
                    .ranges
                    .iter()
                    .map(|(id, range)| (*id, (*range, Some(node)))),
            );
            for (tenant, share) in &report.activity {
                activity.entry(*tenant).or_default().add(share);
            }
        }
        let mut replicas = 1;
        for range in self.view.routes().descriptors() {
            // The local replica stands in for a leader that has not responded.
            ranges
                .entry(range.group.0)
                .or_insert_with(|| (self.contents_of(range), None));
            replicas = replicas.max(range.replicas.len() as u64);
        }
        let mut contents = BTreeMap::<_, TenantContents>::new();
        for (range, leader) in ranges.into_values() {
            contents.entry(range.tenant).or_default().add(range, leader);
        }
        TenantSurvey {
            policy: self.guard.policy(),
            contents,
            activity,
            replicas,
            responses,
        }
    }

    /// Returns this node's share of the figures of each tenant, or nothing in a cluster that has never used tenants.
    pub(super) fn tenant_samples(&self) -> Vec<TenantSample> {
        let policy = self.guard.policy();
        if !policy.table().uses_tenants() {
            return Vec::new();
        }
        let mut contents = BTreeMap::<_, TenantContents>::new();
        for (_, range) in self.led_contents() {
            contents.entry(range.tenant).or_default().add(range, None);
        }
        let figures = self.tenant_meter.figures();
        let sample = |(name, tenant): (&str, &Tenant)| {
            let led = contents.remove(&tenant.id).unwrap_or_default();
            let used = figures.get(&tenant.id).copied().unwrap_or_default();
            TenantSample {
                id: tenant.id.0,
                name: name.to_owned(),
                limit: tenant.max_bytes.map(|bytes| (bytes, kind_of(tenant))),
                gauges: [led.bytes, led.keys, used.connections],
                counters: [used.requests, used.errors, used.hits, used.misses, used.evictions],
            }
        };
        all_tenants(&policy).map(sample).collect()
    }

    /// Returns the ID and the contents of each range that this node leads.
    fn led_contents(&self) -> impl Iterator<Item = (u64, RangeContents)> {
        let led = self.view.led_here().into_iter();
        let ranges = led
            .filter(|group| *group != multiraft::GroupId::META)
            .filter_map(|group| self.view.of(group));
        ranges.map(|range| (range.group.0, self.contents_of(&range)))
    }

    fn contents_of(&self, range: &RangeDescriptor) -> RangeContents {
        RangeContents {
            tenant: TenantId::of(&range.start),
            size: self.loads.size(range.group).map(|size| (size.keys, size.bytes)),
        }
    }
}
