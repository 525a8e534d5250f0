//! The document of `flotilla space`, which adds up the measurements of all nodes.

use super::document::Document;
use crate::admin::inquiry::Responses;
use crate::admin::space::{LargeKey, Size, Space};
use crate::admin::tenants::tenant_label;
use flotilla_access::Policy;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::database::{DatabaseId, TenantId};
use flotilla_placement::words::counted;
use flotilla_router::slow::{escape_key, known_start};
use serde_json::{Value, json};

const NOT_RELIABLE_HINT: &str = "try again; if that does not help, check with `flotilla status` that all ranges have a leader, and \
    that all nodes run this version";

/// Returns the sum of `responses` with at most this many `prefixes`. While nodes are still measuring, the document has
/// no item, and their number is in the field `measuring`. `policy` has the names of the tenants.
pub fn document(responses: &Responses<Option<Space>>, prefixes: usize, policy: Option<&Policy>) -> Document {
    if let measuring @ 1.. = responses.values().flatten().filter(|it| it.is_none()).count() {
        return Document::new("SpaceReport", []).with(json!({ "measuring": measuring }));
    }
    let space = Space::sum(responses.values().flatten().flatten(), prefixes);
    let message = format!(
        "the figures are not reliable: the nodes measured {}, but the cluster has {}",
        counted(space.measured_ranges as usize, "range"),
        space.ranges
    );
    let failure = Failure::new(Code::NotHealthy, message).hint(NOT_RELIABLE_HINT);
    // A report of no range would claim that the cluster is empty.
    let item = (space.measured_ranges > 0).then(|| item(&space, policy));
    Document::new("SpaceReport", item).failing((!space.is_complete()).then_some(failure))
}

fn item(space: &Space, policy: Option<&Policy>) -> Value {
    let total = space.total();
    let part = |name: &str, value: Value, size: Size| {
        let share = size.bytes as f64 / total.bytes.max(1) as f64;
        json!({ name: value, "keys": size.keys, "bytes": size.bytes, "share": share })
    };
    let of_tenant = |tenant: TenantId, mut row: Value| {
        if let Some(name) = policy.and_then(|policy| tenant_label(policy, tenant)) {
            row["tenant"] = json!(name);
        }
        row
    };
    let database = |(id, size): (&DatabaseId, &Size)| {
        of_tenant(id.tenant(), part("database", json!(id.number()), *size))
    };
    let prefix = |(prefix, size): &(Vec<u8>, Size)| {
        of_tenant(
            TenantId::of(prefix),
            part("prefix", json!(escape_key(prefix)), *size),
        )
    };
    let key = |key: &LargeKey| {
        let row = json!({ "key": key.key, "type": key.kind, "bytes": key.bytes, "elements": key.elements });
        of_tenant(TenantId::of(&known_start(&key.key).0), row)
    };
    // Programs expect each number only once in `databases`, so the other tenants have a list of their own.
    let (of_default, of_tenants): (Vec<_>, Vec<_>) = space
        .databases
        .iter()
        .partition(|(id, _)| id.tenant().is_default());
    json!({
        "keys": total.keys,
        "bytes": total.bytes,
        "ageMs": space.age_ms,
        "complete": space.is_complete(),
        "estimated": space.is_estimate,
        "keysHidden": space.hides_keys,
        "databases": Value::from_iter(of_default.into_iter().map(database)),
        "tenantDatabases": Value::from_iter(of_tenants.into_iter().map(database)),
        "prefixes": Value::from_iter(space.prefixes.iter().map(prefix)),
        "otherKeys": part("prefix", Value::Null, space.unlisted()),
        "largestKeys": Value::from_iter(space.largest.iter().map(key)),
    })
}
