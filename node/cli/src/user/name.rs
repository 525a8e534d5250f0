//! The arguments that name a user, who may belong to a tenant.

use clap::Args;
use flotilla_access::{DEFAULT_TENANT, Existence, Table, User, UserChange, full_name};
use flotilla_config::exit::{Code, Failure};
use flotilla_server::admin::documents::tenants::no_such_tenant;

/// The remark about the user `default` while the table lacks it.
pub(super) const DEFAULT_FROM_OPTIONS: &str =
    "the user default is not stored, so each node's options resp.password and resp.default_user define it";

#[derive(Debug, Args)]
pub(super) struct UserName {
    /// The name of the user.
    name: String,
    /// The tenant of the user. `--tenant shop analyst` is the same as `shop/analyst`.
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

impl UserName {
    /// Returns the name under which the table stores the user.
    pub(super) fn full(&self) -> String {
        full_name(self.tenant.as_deref().unwrap_or(DEFAULT_TENANT), &self.name)
    }

    /// Returns `true` if the command names a tenant, which must then exist.
    pub(super) fn has_tenant(&self) -> bool {
        self.tenant.is_some()
    }

    /// Returns a change of this user that changes nothing yet.
    pub(super) fn change(&self, existence: Existence) -> UserChange {
        UserChange {
            name: self.name.clone(),
            tenant: self.tenant.clone(),
            existence,
            ..UserChange::default()
        }
    }

    /// Returns the user from `table`. Fails if it or its tenant does not exist.
    pub(super) fn find<'t>(&self, table: &'t Table) -> Result<&'t User, Failure> {
        if let Some(tenant) = self
            .tenant
            .as_ref()
            .filter(|tenant| table.tenant(tenant).is_none())
        {
            return Err(no_such_tenant(tenant));
        }
        table
            .users
            .get(&self.full())
            .map(|user| &**user)
            .ok_or_else(|| self.not_found())
    }

    /// Returns the failure for a user that does not exist.
    pub(super) fn not_found(&self) -> Failure {
        match self.full().as_str() {
            flotilla_access::DEFAULT_USER => Failure::new(Code::NotFound, DEFAULT_FROM_OPTIONS),
            name => Failure::new(Code::NotFound, format!("there is no user {name}"))
                .hint("run `flotilla user ls` to list the users"),
        }
    }
}
