//! The document of `flotilla tenant ls` and `show`, the warnings about tenants, and their names in other documents.

use super::document::{Document, merged, unhealthy};
use super::source::{LocalSource, Source};
use crate::admin::inquiry::Responses;
use crate::admin::stats::Stats;
use crate::admin::tenants::{TenantSurvey, all_tenants, kind_of, tenant_label};
use flotilla_access::{KeyNames, Policy, Right, Tenant, short_name};
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::database::TenantId;
use flotilla_placement::words::{counted, size};
use multiraft::GroupId;
use serde_json::{Value, json};
use std::sync::Arc;

/// The share of its limit from which a store gets a warning. The alert `FlotillaTenantNearLimit` has the same value.
const NEAR_LIMIT: f64 = 0.9;
/// The maximum number of stores that get a warning of their own.
const WARNED_MAX: usize = 5;

/// Returns the figures of all tenants.
pub(super) async fn survey(source: &Source) -> Result<TenantSurvey, Failure> {
    let Source::Local(LocalSource { overview, .. }) = source else {
        let failure = Failure::new(Code::Usage, "the connected node runs a version without tenants");
        return Err(failure.hint("upgrade all nodes first"));
    };
    if overview.is_table_missing() {
        return Err(unhealthy("the connected node has no copy of the tenants yet"));
    }
    Ok(overview.survey_tenants().await)
}

/// Returns the document that lists all tenants, or the one with the name `only` and its users. The field `removed` lists the
/// removed tenants whose keys are still being deleted.
pub(super) fn list(survey: &TenantSurvey, only: Option<&str>) -> Result<Document, Failure> {
    let policy = &survey.policy;
    let items = match only {
        None => Vec::from_iter(all_tenants(policy).map(|(name, tenant)| item(survey, name, tenant))),
        Some(name) => {
            let tenant = policy.table().tenant(name).ok_or_else(|| no_such_tenant(name))?;
            let users = policy
                .table()
                .users
                .iter()
                .filter(|(_, user)| user.tenant == tenant.id);
            let users = Value::from_iter(users.map(|(user, _)| short_name(tenant.id, user)));
            vec![merged(item(survey, name, tenant), json!({ "users": users }))]
        }
    };
    let removed = survey
        .contents
        .iter()
        .filter(|(id, left)| policy.has_removed(**id) && left.keys + left.unmeasured > 0);
    let removed = removed.map(|(id, left)| json!({ "id": id, "keys": left.keys, "bytes": left.bytes }));
    let document = Document::new("TenantList", items).with(json!({ "removed": Value::from_iter(removed) }));
    Ok(document.requiring_all(&survey.responses))
}

/// Returns the failure for a tenant that does not exist.
pub fn no_such_tenant(name: &str) -> Failure {
    Failure::new(
        Code::NotFound,
        format!("there is no tenant {}", name.escape_debug()),
    )
    .hint("run `flotilla tenant ls` to list the tenants")
}

fn item(survey: &TenantSurvey, name: &str, tenant: &Tenant) -> Value {
    let contents = survey.contents.get(&tenant.id).cloned().unwrap_or_default();
    let activity = survey.activity.get(&tenant.id).copied().unwrap_or_default();
    let fields = json!({
        "name": name,
        "id": tenant.id,
        "kind": kind_of(tenant),
        "keys": contents.keys,
        "bytes": contents.bytes,
        "complete": contents.ranges > 0 && contents.unmeasured == 0,
        "maxBytes": tenant.max_bytes,
        "used": tenant.max_bytes.map(|limit| contents.bytes as f64 / limit as f64),
        "ranges": contents.ranges,
        "leaders": contents.leaders,
    });
    merged(fields, json!(activity))
}

/// Returns the figures from which [`warnings`] follow, or `None` if no tenant has a limit.
pub(super) async fn survey_of_limits(source: &Source) -> Option<TenantSurvey> {
    let policy = policy_of(source)?;
    let has_limit = policy
        .table()
        .tenants
        .values()
        .any(|tenant| tenant.max_bytes.is_some());
    if has_limit {
        survey(source).await.ok()
    } else {
        None
    }
}

/// Returns the warnings about the stores that are near their limits, and about limits that the disks cannot hold.
pub(super) fn warnings(survey: &TenantSurvey, stats: &Responses<Stats>) -> Vec<String> {
    let limited =
        || all_tenants(&survey.policy).filter_map(|(name, tenant)| Some((name, tenant, tenant.max_bytes?)));
    let share = |tenant: &Tenant, limit| {
        survey
            .contents
            .get(&tenant.id)
            .map_or(0.0, |it| it.bytes as f64 / limit as f64)
    };
    let stores = limited().filter(|(_, tenant, _)| !tenant.is_cache);
    let mut near = Vec::from_iter(stores.map(|(name, tenant, limit)| (share(tenant, limit), name, limit)));
    near.retain(|(share, ..)| *share >= NEAR_LIMIT);
    near.sort_by(|one, other| other.0.total_cmp(&one.0));
    let mut warnings = Vec::new();
    for (share, name, limit) in near.iter().take(WARNED_MAX) {
        let state = if *share >= 1.0 {
            format!(
                "has reached its limit of {}, so it refuses writes that add data",
                size(*limit)
            )
        } else {
            format!(
                "uses {} % of its limit of {}",
                (share * 100.0).floor(),
                size(*limit)
            )
        };
        warnings.push(format!("the tenant {name} {state}"));
    }
    if let more @ 1.. = near.len().saturating_sub(WARNED_MAX) {
        let tenants = counted(more, "further tenant");
        warnings.push(format!(
            "the limit is near for {tenants}, which `flotilla tenant ls` shows"
        ));
    }
    let promised = limited().fold(0, |sum: u64, (.., limit)| sum.saturating_add(limit));
    if let Some(capacity) = capacity(stats, survey.replicas).filter(|capacity| promised > *capacity) {
        warnings.push(format!(
            "the limits of the tenants add up to {}, but the disks hold {} with {}, unless the data compresses",
            size(promised),
            size(capacity),
            counted(survey.replicas as usize, "replica")
        ));
    }
    warnings
}

/// Returns the bytes that fit on the disks with this many `replicas` of each, or `None` unless all nodes know their disks.
fn capacity(stats: &Responses<Stats>, replicas: u64) -> Option<u64> {
    let disks = stats
        .values()
        .map(|stats| Some(stats.as_ref().ok()?.disk_bytes).filter(|bytes| *bytes > 0));
    let bytes: Option<u64> = disks.sum();
    Some(bytes? / replicas).filter(|capacity| *capacity > 0)
}

/// Returns the table that names the tenants, or `None` if the reader may not list them or the node has none.
pub(super) fn policy_of(source: &Source) -> Option<Arc<Policy>> {
    let Source::Local(local) = source else { return None };
    // Every client may list the ranges, also one of a tenant. Only the status page has readers without a user.
    let may_list = match &local.names {
        KeyNames::Limited(user) => user.has(Right::Inspect) || !local.is_fresh,
        KeyNames::All | KeyNames::None => true,
    };
    may_list.then(|| local.overview.guard.policy())
}

/// Returns `document`, whose items are ranges, with the field `tenant` in those that do not belong to the default tenant.
pub(super) fn name_in_ranges(source: &Source, mut document: Document) -> Document {
    let Source::Local(local) = source else {
        return document;
    };
    let Some(policy) = policy_of(source) else {
        return document;
    };
    // The borders in the document may be hidden, so the tenant comes from the routes.
    let routes = local.overview.view.routes();
    for item in document.json["items"].as_array_mut().into_iter().flatten() {
        let range = item["id"].as_u64().and_then(|id| routes.descriptor(GroupId(id)));
        if let Some(name) = range.and_then(|range| tenant_label(&policy, TenantId::of(&range.start))) {
            item["tenant"] = json!(name);
        }
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::inquiry::Silence;
    use crate::admin::tenants::TenantContents;
    use flotilla_access::{DefaultUser, Table};
    use std::collections::BTreeMap;

    /// Returns the survey of tenants with a limit of 100 MiB, given whether each is a cache, and its size in MiB.
    fn survey_of(tenants: &[(bool, u64)]) -> TenantSurvey {
        let mut table = Table::default();
        let mut contents = BTreeMap::new();
        for (&(is_cache, mebibytes), id) in tenants.iter().zip(1..) {
            let tenant = Tenant {
                id: TenantId(id),
                max_bytes: Some(100 << 20),
                is_cache,
                ..Tenant::default()
            };
            table.tenants.insert(format!("t{id}"), tenant);
            let bytes = mebibytes << 20;
            contents.insert(
                TenantId(id),
                TenantContents {
                    bytes,
                    ..TenantContents::default()
                },
            );
        }
        TenantSurvey {
            policy: Arc::new(Policy::new(table, DefaultUser::Open)),
            contents,
            activity: BTreeMap::new(),
            replicas: 3,
            responses: Responses::new(),
        }
    }

    #[test]
    fn only_the_fullest_stores_get_a_warning_each() {
        let few = survey_of(&[(false, 89), (false, 90), (true, 105), (false, 101)]);
        let expected = [
            "the tenant t4 has reached its limit of 100 MiB, so it refuses writes that add data",
            "the tenant t2 uses 90 % of its limit of 100 MiB",
        ];
        assert_eq!(warnings(&few, &Responses::new()), expected);
        let many = warnings(&survey_of(&[(false, 95); 7]), &Responses::new());
        assert_eq!(
            many[WARNED_MAX..],
            ["the limit is near for 2 further tenants, which `flotilla tenant ls` shows"]
        );
    }

    #[test]
    fn the_limits_are_compared_with_the_disks_only_if_all_are_known() {
        let disk = Stats {
            disk_bytes: 200 << 20,
            ..Stats::default()
        };
        let mut stats = Responses::from([1, 2, 3].map(|node| (node, Ok(disk.clone()))));
        assert_eq!(warnings(&survey_of(&[(true, 0); 2]), &stats), [""; 0]);
        let expected = "the limits of the tenants add up to 300 MiB, but the disks hold 200 MiB with 3 replicas, unless the \
                        data compresses";
        assert_eq!(warnings(&survey_of(&[(true, 0); 3]), &stats), [expected]);
        stats.insert(3, Err(Silence::Unreachable));
        assert_eq!(warnings(&survey_of(&[(true, 0); 3]), &stats), [""; 0]);
    }
}
