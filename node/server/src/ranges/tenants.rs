//! Gives each tenant ranges of its own, and deletes the keys of removed tenants.
//!
//! The node that creates a tenant splits the ranges at its borders before it stores the table of users (`access/tenants.rs`).
//! The task of this module adds the borders that are missing nevertheless, as after a restore of many tenants or an offline
//! recovery. No merge removes them again (`node/placement/src/tenants.rs`).
//!
//! The task keeps no state that must survive a restart. The leader of a range finds all its work by comparing the range with
//! the table, so it also deletes a key that a slow request has written after the removal.

use crate::ranges::split::{SplitJob, SplitPoints, Splitter};
use crate::ranges::split_journal::Reason;
use crate::requests::ask_until;
use bytes::Bytes;
use flotilla_access::{Guard, Policy};
use flotilla_client::internal::protocol::Rejection;
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest, SpanResponse};
use flotilla_gateway::native::spans as convert;
use flotilla_kv::answer::failure_in;
use flotilla_kv::database::{FlushScope, HIDDEN, TenantId};
use flotilla_kv::spans::protocol::Reply;
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_placement::tenants::{borders_of, first_border};
use flotilla_range::apply::Loads;
use flotilla_range::time::every;
use flotilla_router::service::{Kind, Target};
use flotilla_telemetry::metrics::SplitWhy;
use multiraft::GroupId;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval between two comparisons of the ranges with the table.
const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for the splits of one round, and for the deletion of one tenant's keys.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The task that maintains the ranges of tenants that this node leads.
pub(crate) struct TenantKeeper {
    pub(crate) splitter: Splitter,
    pub(crate) guard: Arc<Guard>,
    pub(crate) loads: Arc<Loads>,
}

/// The work that follows from one version of the table and one layout of the ranges.
#[derive(Default)]
struct Duties {
    /// The version and the layout.
    basis: (u64, u64),
    missing_borders: BTreeSet<Bytes>,
    /// The ranges that start among the keys of a removed tenant, each with the IDs of its removed tenants.
    abandoned: Vec<(GroupId, RangeInclusive<u32>)>,
}

impl TenantKeeper {
    /// Does the work for the ranges that this node leads once per interval, until the future is dropped.
    pub(crate) async fn run(&self) {
        let view = &self.splitter.view;
        let mut interval = every(INTERVAL);
        let mut duties = Duties::default();
        loop {
            interval.tick().await;
            // Until the table is synchronized, it may be the copy of a data directory that was put back.
            if !self.guard.is_current() {
                continue;
            }
            let policy = self.guard.policy();
            if policy.table().last_tenant.is_default() {
                continue;
            }
            let basis = (policy.table().version, view.routes().layout());
            if duties.basis != basis {
                duties = self.duties(&policy, basis);
            }
            let is_led_here = |border: &&Bytes| view.leads(view.routes().group_of(border)).is_some();
            let borders = duties
                .missing_borders
                .iter()
                .filter(is_led_here)
                .cloned()
                .collect();
            if let Err(why) = self.splitter.add_borders(borders, Instant::now() + TIMEOUT).await {
                tracing::debug!(?why, "cannot split a range at the border of a tenant; will retry");
            }
            for (group, removed) in &duties.abandoned {
                if view.leads(*group).is_some()
                    && let Err(why) = self.clear(&policy, *group, removed).await
                {
                    tracing::debug!(
                        range = group.0,
                        ?why,
                        "cannot delete the keys of a removed tenant; will retry"
                    );
                }
            }
        }
    }

    fn duties(&self, policy: &Policy, basis: (u64, u64)) -> Duties {
        let table = policy.table();
        // The end of the last ID is a border even after its removal, so the range of the unused IDs is never abandoned.
        let ids = table
            .tenants
            .values()
            .map(|tenant| tenant.id)
            .chain([table.last_tenant]);
        let mut duties = Duties {
            basis,
            missing_borders: ids.filter(|id| !id.is_default()).flat_map(borders_of).collect(),
            abandoned: Vec::new(),
        };
        for range in self.splitter.view.routes().descriptors() {
            duties.missing_borders.remove(&range.start);
            let first = TenantId::of(&range.start);
            let is_within = |id: &u32| {
                range
                    .end
                    .as_ref()
                    .is_none_or(|end| first_border(TenantId(*id)) < end)
            };
            let removed = (first.0..).take_while(|id| policy.has_removed(TenantId(*id)) && is_within(id));
            if let Some(last) = removed.last() {
                duties.abandoned.push((range.group, first.0..=last));
            }
        }
        duties
    }

    /// Removes the fences and the keys of the `removed` tenants, if the range `group` may have any.
    async fn clear(
        &self,
        policy: &Policy,
        group: GroupId,
        removed: &RangeInclusive<u32>,
    ) -> Result<(), Rejection> {
        // A fence would block the flush, and `restore --abort` cannot name a removed tenant.
        if self.splitter.view.fenced() > 0 {
            self.lift_fences(removed).await?;
        }
        if self.loads.size(group).is_none_or(|size| size.keys > 0) {
            self.delete_keys(policy, removed.clone()).await?;
        }
        Ok(())
    }

    /// Removes all fences from the keys of the `removed` tenants. No client can read the half-loaded keys behind them.
    async fn lift_fences(&self, removed: &RangeInclusive<u32>) -> Result<(), Rejection> {
        let until = Instant::now() + TIMEOUT;
        let start = first_border(TenantId(*removed.start()));
        let (_, end) = TenantId(*removed.end()).spans().swap_remove(0);
        let mut rest = Some(KeySpan { start, end });
        while let Some(span) = rest {
            let described = self
                .ask_range(&SpanRequest::Describe(span.clone()), until)
                .await?;
            let SpanResponse::Segments { segments, end, .. } = described else {
                return Err(Rejection::Unknown);
            };
            for segment in segments {
                // The next round finds the rest of a fence whose range has been split meanwhile.
                if let Some((name, _)) = segment.fence
                    && let Some(fenced) = segment.span.overlap(&span)
                {
                    self.ask_range(&SpanRequest::Unfence(fenced, name), until).await?;
                }
            }
            rest = span.after(end);
        }
        Ok(())
    }

    /// Sends `request` to the range of its first key, and returns the response.
    async fn ask_range(&self, request: &SpanRequest, until: Instant) -> Result<SpanResponse, Rejection> {
        let (key, kind, payload) = convert::request(request).ok_or_else(convert::malformed)?;
        let answer = ask_until(&self.splitter.service, Target::Key(key), kind, payload, until).await?;
        let response = Reply::decode(&answer).and_then(convert::response);
        response.ok_or_else(|| convert::rejection(answer.clone()))
    }

    /// Deletes the keys and the functions of the first tenant among `removed` that has any.
    async fn delete_keys(&self, policy: &Policy, removed: RangeInclusive<u32>) -> Result<(), Rejection> {
        let until = Instant::now() + TIMEOUT;
        let Some(tenant) = self.splitter.first_tenant_with_keys(removed, until).await? else {
            return Ok(());
        };
        assert!(policy.has_removed(tenant));
        for number in [None, Some(HIDDEN)] {
            let scope = FlushScope { tenant, number };
            let request = FlushRequest { scope, then: None }.encode();
            let target = Target::Key(first_border(tenant));
            let answer = ask_until(&self.splitter.service, target, Kind::Write, request, until).await?;
            if let Some(failure) = failure_in(&answer) {
                return Err(Rejection::BadRequest(format!("{failure:?}")));
            }
        }
        tracing::info!(%tenant, "deleted the keys of a removed tenant");
        Ok(())
    }
}

impl Splitter {
    /// Gives the first of the tenants with the `new_ids` a range of its own. The task splits off the others, so that a restore
    /// of many does not time out. Returns the first of these tenants whose span has keys already, if there is one.
    pub(crate) async fn prepare_tenants(
        self,
        new_ids: RangeInclusive<u32>,
        until: Instant,
    ) -> Result<Option<TenantId>, Rejection> {
        let borders = borders_of(TenantId(*new_ids.start())).collect();
        // The range for the unused IDs has a leader now, while a new part of it would first have to elect one.
        let occupied = self.first_tenant_with_keys(new_ids, until).await?;
        self.add_borders(borders, until).await.map(|()| occupied)
    }

    /// Splits the ranges at those `borders` of tenants that they lack.
    async fn add_borders(&self, mut borders: BTreeSet<Bytes>, until: Instant) -> Result<(), Rejection> {
        // These borders are never merged away, so even an outdated route proves that one exists.
        let routes = Arc::clone(&self.view.routes());
        borders.retain(|border| {
            let holder = routes.descriptor(routes.group_of(border));
            holder.is_none_or(|range| range.start != *border)
        });
        let job = SplitJob {
            range: None,
            generation: None,
            at: SplitPoints::Keys(borders),
            worker: None,
            is_dry: false,
            timeout: until.saturating_duration_since(Instant::now()),
            until,
            reason: Reason {
                why: SplitWhy::Tenant,
                inputs: "at the borders of a tenant".to_owned(),
                text: "each tenant has ranges of its own".to_owned(),
            },
        };
        self.run(job).await.map(drop)
    }

    /// Returns the least of the `ids` whose span has a stored key, if there is one. `ids` must not be empty.
    async fn first_tenant_with_keys(
        &self,
        ids: RangeInclusive<u32>,
        until: Instant,
    ) -> Result<Option<TenantId>, Rejection> {
        let (mut low, mut high) = ids.into_inner();
        if !self.has_keys_of(low, high, until).await? {
            return Ok(None);
        }
        // A scan would name the key at once, but the fence of a restore blocks scans.
        while low < high {
            let middle = low.midpoint(high);
            if self.has_keys_of(low, middle, until).await? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(Some(TenantId(low)))
    }

    /// Returns `true` if a tenant with an ID from `first` to `last` has a stored key.
    async fn has_keys_of(&self, first: u32, last: u32, until: Instant) -> Result<bool, Rejection> {
        let (_, end) = TenantId(last).spans().swap_remove(0);
        let mut next = Some(first_border(TenantId(first)));
        while let Some(start) = next {
            let (weight, rest) = self.weigh(&start, end.as_ref(), 1, until).await?;
            if weight.keys > 0 {
                return Ok(true);
            }
            next = rest;
        }
        Ok(false)
    }
}
