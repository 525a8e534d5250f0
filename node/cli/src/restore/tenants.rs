//! Maps the tenants of a backup to those of the target by their names, and creates the missing ones.
//!
//! A restore makes all checks before its first write. So the plan predicts the IDs that the missing tenants will get,
//! and the restore stops if they get others.

use super::RestoreArguments;
use crate::access_client::{edit, warn_of_unconfirmed};
use crate::tenant_choice::{check_own, own_tenant, roster};
use crate::user::Password;
use flotilla_access::{DEFAULT_TENANT, Edit, Existence, Setting, TenantChange};
use flotilla_backup::Roster;
use flotilla_backup::cut::Cluster;
use flotilla_backup::format::BackupTenant;
use flotilla_backup::merge::{Choice, Mapping, Selection, TenantMap};
use flotilla_backup::restore::begun_backup;
use flotilla_backup::share::Share;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::database::TenantId;
use flotilla_server::admin::documents::tenants::no_such_tenant;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The number of tenants that a warning names.
const NAMED_MAX: usize = 10;

/// The effects of a restore on the tenants of its target.
#[derive(Default)]
pub(super) struct TenantPlan {
    /// The name of the only tenant that is restored, unless the restore is of all tenants or of a prefix without one.
    pub(super) target: Option<String>,
    /// The name of that tenant in the backup, if the restore makes a copy.
    pub(super) source: Option<String>,
    /// Whether the client is a user of that tenant, and so has no role.
    pub(super) is_own: bool,
    /// The names of all tenants that get keys.
    pub(super) restored: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
    /// The tenants that the target has.
    existing: BTreeMap<String, BackupTenant>,
    /// Whether the restore fences the keys of all possible tenants, because neither side has any.
    fences_all: bool,
    /// The ID of the tenant that will have been created last.
    last: TenantId,
    /// The tenants that get the settings of the backup, each with its ID in the target.
    created: Vec<BackupTenant>,
    password: Option<Password>,
}

impl TenantPlan {
    /// Reads the tenants of the target, and the choice of the `arguments`.
    pub(super) async fn begin(arguments: &RestoreArguments, client: &Client) -> Result<TenantPlan, Failure> {
        let own = own_tenant(client).await?;
        let chosen = arguments.tenant.clone();
        let source = chosen.or(own.as_ref().map(|own| own.name.clone()));
        let target = arguments.copy_name().map(str::to_owned).or(source.clone());
        if source.as_deref().map(is_default) != target.as_deref().map(is_default) {
            let hint = "use `flotilla export --repository` and `flotilla import --tenant` instead";
            return Err(
                Failure::new(Code::Usage, "--as cannot copy from or to the tenant default").hint(hint),
            );
        }
        let roster = match &own {
            Some(own) => {
                check_own(own, target.as_deref())?;
                Roster {
                    tenants: vec![own.clone()],
                    last: own.id,
                }
            }
            None => roster(client).await?,
        };
        let existing = roster
            .tenants
            .into_iter()
            .map(|tenant| (tenant.name.clone(), tenant));
        Ok(TenantPlan {
            source: source.filter(|source| Some(source) != target.as_ref()),
            target,
            is_own: own.is_some(),
            existing: existing.collect(),
            last: roster.last,
            ..TenantPlan::default()
        })
    }

    fn id_of(&self, name: &str) -> Option<TenantId> {
        let found = self.existing.get(name).map(|tenant| tenant.id);
        found.or(is_default(name).then_some(TenantId::DEFAULT))
    }

    /// Returns `mapping` within the chosen tenant of the target, for an abort.
    pub(super) fn in_target(&self, mapping: Mapping) -> Result<Mapping, Failure> {
        let Some(name) = &self.target else {
            return Ok(mapping);
        };
        let id = self.id_of(name).ok_or_else(|| no_such_tenant(name))?;
        let tenant = BackupTenant {
            id,
            ..BackupTenant::default()
        };
        Ok(mapping.of_tenant(&tenant, id))
    }

    /// Adapts `selection` to the tenants of its backup and of the target. Returns the ID of the only tenant that is
    /// restored, or that of the default tenant.
    pub(super) async fn map(
        &mut self,
        selection: &mut Selection,
        choice: &Choice,
        cluster: &Cluster,
    ) -> flotilla_backup::Result<TenantId> {
        let target = self.target.clone().unwrap_or(DEFAULT_TENANT.to_owned());
        let source = self.source.clone().unwrap_or(target.clone());
        let is_whole = self.target.is_none() && selection.mapping == Mapping::All;
        self.restored.insert(target.clone());
        if !is_whole {
            selection.prefer_flush_of(&source, choice).await?;
        }
        if self.target.is_none() && self.existing.is_empty() && selection.tenants().await?.is_empty() {
            self.fences_all = is_whole;
            return Ok(TenantId::DEFAULT);
        }
        if let Some(id) = self.id_of(&target) {
            let cluster = cluster.clone().with_tenant(id);
            let begun = begun_backup(&cluster, choice, &selection.mapping, self.target.as_deref()).await?;
            // The restore rejects the fence later if its backup belongs to another repository.
            if let Some(begun) = begun
                && selection.repository.manifest(&begun).await.is_ok()
            {
                selection.backup = begun;
            }
        }
        if is_whole {
            let tenants = selection.tenants().await?;
            if tenants.is_empty() && Box::pin(selection.has_keys_of_tenants()).await? {
                let text = "the backup has keys of tenants that its manifest does not list, so they are not \
                    restored; choose a later backup to get them";
                self.warnings.push(text.to_owned());
            }
            selection.mapping = self.map_all(tenants);
            return Ok(TenantId::DEFAULT);
        }
        let tenant = selection.tenant(&source).await?;
        let id = self.place(&target, &tenant);
        selection.mapping = selection.mapping.of_tenant(&tenant, id);
        Ok(id)
    }

    /// Returns the mapping for all `tenants` of a backup. The target's other tenants keep their keys.
    fn map_all(&mut self, mut tenants: Vec<BackupTenant>) -> Mapping {
        if tenants.is_empty() {
            tenants.push(BackupTenant::only());
        }
        // New tenants keep their order, so that each part of the backup is read only once.
        tenants.sort_by_key(|tenant| tenant.id);
        let ids: Vec<TenantId> = tenants
            .iter()
            .map(|tenant| self.place(&tenant.name, tenant))
            .collect();
        self.restored
            .extend(tenants.iter().map(|tenant| tenant.name.clone()));
        // A restore never lowers a limit that the operator has set.
        let has_limit = self
            .existing
            .get(DEFAULT_TENANT)
            .is_some_and(|default| default.max_bytes.is_some());
        let limited = tenants
            .iter()
            .find(|tenant| tenant.id.is_default() && tenant.max_bytes.is_some());
        self.created.extend(limited.filter(|_| !has_limit).cloned());

        let caches = tenants.iter().filter(|tenant| !tenant.has_keys());
        self.warnings.extend(warning(
            "these tenants were caches, so they get no keys",
            caches.map(|cache| &cache.name),
        ));
        let others = self.existing.keys().filter(|name| !self.restored.contains(*name));
        self.warnings.extend(warning(
            "the backup lacks these tenants, so they keep their keys",
            others,
        ));
        Mapping::Tenants(TenantMap::new(tenants.iter().zip(ids)))
    }

    /// Returns the ID of the target's tenant `name`. If it is missing, plans to create it with the settings of `model`.
    fn place(&mut self, name: &str, model: &BackupTenant) -> TenantId {
        if let Some(id) = self.id_of(name) {
            return id;
        }
        self.last.0 += 1;
        self.created.push(BackupTenant {
            name: name.to_owned(),
            id: self.last,
            ..model.clone()
        });
        self.last
    }

    /// Decides how the clients of the new tenants log in, if the restore does not import the users.
    pub(super) fn plan_logins(&mut self, share: Share) -> Result<(), Failure> {
        if self.target.is_some() && self.creates_tenants() && share.is_first() {
            self.password = Some(Password::new(None)?);
        } else if self.target.is_none() {
            let text =
                "without --users, these new tenants have no password until you run `flotilla tenant rotate`";
            self.warnings.extend(warning(text, self.new_names()));
        }
        Ok(())
    }

    pub(super) fn creates_tenants(&self) -> bool {
        self.new_names().next().is_some()
    }

    fn new_names(&self) -> impl Iterator<Item = &String> {
        let others = self.created.iter().filter(|tenant| !tenant.id.is_default());
        others.map(|tenant| &tenant.name)
    }

    /// Creates the missing tenants. Fails unless all restored tenants then have the IDs that the mapping gives them.
    pub(super) async fn apply(&self, client: &Client, share: Share) -> Result<(), Failure> {
        let change = |tenant: &BackupTenant| TenantChange {
            name: tenant.name.clone(),
            // Each share of a restore creates the tenants, because any of them may start first.
            existence: if share == Share::WHOLE && !tenant.id.is_default() {
                Existence::Absent
            } else {
                Existence::Any
            },
            max_bytes: tenant.max_bytes.map_or(Setting::Keep, Setting::Set),
            is_cache: Some(tenant.is_cache && tenant.max_bytes.is_some()),
            keyspace_events: Some(tenant.keyspace_events.clone()),
            rules: self.password.iter().map(Password::rule).collect(),
        };
        if !self.created.is_empty() {
            let applied = edit(
                client,
                Edit::SetTenants(self.created.iter().map(change).collect()),
            )
            .await?;
            warn_of_unconfirmed(&applied);
        }
        if self.fences_all {
            return check_no_tenants(client).await;
        }
        if self.is_own || (self.existing.is_empty() && self.created.is_empty()) {
            return Ok(());
        }
        let now = roster(client).await?.tenants;
        let now: BTreeMap<&str, TenantId> = now.iter().map(|tenant| (&tenant.name[..], tenant.id)).collect();
        let mut planned = self.existing.values().chain(&self.created);
        let has_changed = |tenant: &&BackupTenant| {
            self.restored.contains(&tenant.name) && now.get(&tenant.name[..]) != Some(&tenant.id)
        };
        match planned.find(has_changed) {
            None => Ok(()),
            Some(tenant) => {
                let message = format!(
                    "the tenant {} has another ID than planned, because the tenants have changed meanwhile",
                    tenant.name
                );
                Err(Failure::new(Code::Conflict, message).hint("no key was changed; repeat the command"))
            }
        }
    }

    /// Adds the new tenants and the generated password to the result of a restore.
    pub(super) fn describe(&self, item: &mut Value, is_dry: bool) {
        if self.creates_tenants() {
            item["addedTenants"] = json!(Vec::from_iter(self.new_names()));
        }
        if let Some(password) = self.password.as_ref().filter(|_| !is_dry) {
            item["password"] = json!(password.generated);
        }
    }
}

/// Fails if the target has a tenant other than the default one, whose keys the restore would delete.
async fn check_no_tenants(client: &Client) -> Result<(), Failure> {
    let tenants = roster(client).await?.tenants;
    let Some(added) = tenants.iter().find(|tenant| !tenant.id.is_default()) else {
        return Ok(());
    };
    let message = format!("the tenant {} was added after the restore had begun", added.name);
    Err(Failure::new(Code::Conflict, message).hint("no key was changed; repeat the command"))
}

fn is_default(name: &str) -> bool {
    name == DEFAULT_TENANT
}

/// Returns `text` with the first of `names`, or `None` if there are no names.
fn warning<'n>(text: &str, names: impl Iterator<Item = &'n String>) -> Option<String> {
    let mut names: Vec<String> = names.map(|name| name.escape_debug().to_string()).collect();
    if names.len() > NAMED_MAX {
        let more = names.len() - NAMED_MAX;
        names.truncate(NAMED_MAX);
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
}
