//! Finds the tenant that an import, an export or a restore concerns.

use crate::access_client::{identity, table};
use crate::bulk::{self, connect_cluster};
use crate::connect::{ConnectArguments, denied, unhealthy};
use clap::Args;
use flotilla_access::DEFAULT_TENANT;
use flotilla_backup::Roster;
use flotilla_backup::cut::Cluster;
use flotilla_backup::format::BackupTenant;
use flotilla_backup::target::Limits;
use flotilla_client::Client;
use flotilla_client::internal::protocol::DENIED;
use flotilla_config::exit::Failure;
use flotilla_kv::database::{TENANT_DATABASES, TenantId};
use flotilla_server::admin::documents::tenants::no_such_tenant;

/// The limits that a tenant's own user assumes, because it cannot read the options. The nodes still enforce theirs.
const UNKNOWN_LIMITS: Limits = Limits {
    key_bytes: 64 << 10,
    value_bytes: 512 << 20,
    databases: TENANT_DATABASES as u64,
};

/// The choice of a tenant.
#[derive(Debug, Args)]
pub(crate) struct TenantArguments {
    /// Use the keys and functions of this tenant [default: that of the certificate's user, or else `default`].
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
}

impl TenantArguments {
    /// Connects to the cluster for the chosen tenant. Fails if the tenant does not exist.
    pub(crate) async fn connect(&self, connection: &ConnectArguments) -> Result<Cluster, Failure> {
        let cluster = connect_cluster(connection).await?;
        let client = cluster.client();
        let id = match (own_tenant(&client).await?, self.tenant.as_deref()) {
            (Some(own), name) => {
                check_own(&own, name)?;
                own.id
            }
            (None, None | Some(DEFAULT_TENANT)) => TenantId::DEFAULT,
            (None, Some(name)) => {
                let table = table(&client).await?.table;
                table.tenant(name).ok_or_else(|| no_such_tenant(name))?.id
            }
        };
        Ok(cluster.with_tenant(id))
    }
}

/// Returns the name and the ID of the tenant to which the client's user belongs, unless that is the default one. Such a
/// user has no role, so it can read neither the list of tenants nor the options of the nodes.
pub(crate) async fn own_tenant(client: &Client) -> Result<Option<BackupTenant>, Failure> {
    let identity = identity(client).await?;
    let user = identity.user.as_deref().filter(|_| !identity.tenant.is_default());
    let parts = user.and_then(|user| user.split_once('/'));
    Ok(parts.map(|(name, _)| BackupTenant {
        name: name.to_owned(),
        id: identity.tenant,
        ..BackupTenant::default()
    }))
}

/// Fails if a user of the tenant `own` has chosen the `name` of another one.
pub(crate) fn check_own(own: &BackupTenant, name: Option<&str>) -> Result<(), Failure> {
    match name {
        Some(name) if name != own.name => Err(denied(format!(
            "{DENIED}: a user of the tenant {} cannot use the tenant {}",
            own.name,
            name.escape_debug()
        ))),
        _ => Ok(()),
    }
}

/// Returns the limits on the keys of the tenant of `cluster`.
pub(crate) async fn limits(cluster: &Cluster) -> Result<Limits, Failure> {
    if cluster.tenant().is_default() {
        return bulk::limits(cluster).await;
    }
    if own_tenant(&cluster.client()).await?.is_some() {
        return Ok(UNKNOWN_LIMITS);
    }
    Ok(Limits {
        databases: TENANT_DATABASES.into(),
        ..bulk::limits(cluster).await?
    })
}

/// Returns all tenants of the cluster. Fails if it uses tenants, and the meta group does not confirm the list.
pub(crate) async fn roster(client: &Client) -> Result<Roster, Failure> {
    let copy = table(client).await?;
    let table = copy.table;
    // The backups of a cluster without tenants must not depend on the meta group. If this copy lacks the very first
    // tenant, a restore warns about its keys.
    if !copy.is_current && table.uses_tenants() {
        let failure = unhealthy("the meta group does not respond, so the list of tenants may be outdated");
        return Err(failure.hint("try again, or run `flotilla status` to see what is wrong"));
    }
    let stored = table.tenants.iter().map(|(name, tenant)| BackupTenant {
        name: name.clone(),
        id: tenant.id,
        max_bytes: tenant.max_bytes,
        is_cache: tenant.is_cache,
        keyspace_events: tenant.keyspace_events.clone(),
        ..BackupTenant::default()
    });
    let mut tenants: Vec<BackupTenant> = stored.collect();
    if table.uses_tenants() && !table.tenants.contains_key(DEFAULT_TENANT) {
        tenants.push(BackupTenant::only());
    }
    tenants.sort_by_key(|tenant| tenant.id);
    let last = table.last_tenant;
    Ok(Roster { tenants, last })
}
