//! Prepares the spans of the tenants that an edit creates, before the new table is stored.
//!
//! The span of an unused ID normally has no keys. It has some if an offline recovery has lost the table in which that ID was
//! used. Such keys must neither appear in a new tenant nor be deleted, so they get a tenant named `recovered-ID`. It has no
//! password, and the operator can give it one or remove it.

use super::Synchronizer;
use flotilla_access::{
    Actor, Edit, EditError, EditErrorKind, Existence, Policy, Table, TenantChange, random_bytes,
};
use flotilla_client::Error;
use flotilla_kv::database::TenantId;
use std::time::Instant;

impl Synchronizer {
    /// Prepares the ranges of the tenants that `table` adds to `policy`. Returns the first of the new IDs that has keys already,
    /// if there is one.
    pub(super) async fn prepare_tenants(
        &self,
        policy: &Policy,
        table: &Table,
        until: Instant,
    ) -> Result<Option<TenantId>, EditError> {
        let new_ids = policy.table().last_tenant.0 + 1..=table.last_tenant.0;
        if new_ids.is_empty() {
            return Ok(None);
        }
        (self.prepare_spans)(new_ids, until).await.map_err(|why| {
            let reason = match Error::from(why) {
                Error::Unknown => "the range from which it is split did not respond in time".to_owned(),
                error => error.to_string(),
            };
            EditError::new(
                EditErrorKind::Unavailable,
                format!("cannot create a range for the tenant: {reason}"),
            )
        })
    }
}

/// Returns the edit that creates a tenant for the keys of the unused ID `orphan`, and the resulting table. The unused IDs below
/// it must have no keys, because they count as removed from then on.
pub(super) fn adopt(policy: &Policy, actor: &Actor, orphan: TenantId) -> Result<(Edit, Table), EditError> {
    let name = format!("recovered-{orphan}");
    tracing::warn!(
        tenant = name,
        "found keys of a tenant that the table of users lacks; adding a tenant for them"
    );
    let edit = Edit::SetTenants(vec![TenantChange {
        name,
        existence: Existence::Absent,
        ..TenantChange::default()
    }]);
    let skipped = policy.with_table(Table {
        last_tenant: TenantId(orphan.0 - 1),
        ..policy.table().clone()
    });
    let (table, _) = edit.apply(&skipped, actor, u64::from_le_bytes(random_bytes()))?;
    Ok((edit, table))
}
