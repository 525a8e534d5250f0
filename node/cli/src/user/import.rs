//! `flotilla user import`, which creates the missing tenants of a file, and then its users in one edit.

use super::acl_file::{self, AclFile};
use crate::access_client::{edit, report, table_with_hashes, unchanged};
use crate::connect::{ConnectArguments, with_client};
use crate::layout::Layout;
use crate::layout::Part::{Each, Line};
use crate::output::Format;
use crate::small_file;
use clap::Args;
use flotilla_access::{
    Applied, DEFAULT_TENANT, DEFAULT_USER, Edit, Existence, Fingerprint, Right, Rights, Setting, Table,
    Tenant, TenantChange, User, UserChange, full_name,
};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

const LAYOUT: Layout = &[
    Each("", Plan::LAYOUT),
    Line("{dryRun?}dry run: nothing was changed"),
];

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// The file, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the passwords and rules of users that exist. They keep their role and certificate name unless the
    /// file has others.
    #[arg(long)]
    replace: bool,
    /// Check the file and show what would be done, but change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &ImportArguments, format: Format) -> Result<(), Failure> {
    let name = small_file::name(&arguments.file);
    let is_dry = arguments.dry_run;
    let file = read(arguments, &name)?;
    with_client(&arguments.connection, async |client| {
        let plan = Plan::prepare(client, file, &name, arguments.replace).await?;
        let applied = plan.apply(client, is_dry).await?;
        report(&applied, plan.json(is_dry), LAYOUT, format);
        Ok(())
    })
}

fn read(arguments: &ImportArguments, name: &str) -> Result<AclFile, Failure> {
    let is_config = arguments
        .file
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("conf"));
    let text = small_file::read(&arguments.file)?;
    let parsed = acl_file::check_typography(&text).and_then(|()| acl_file::parse(&text, is_config));
    let file = parsed.map_err(|problem| {
        Failure::new(Code::Usage, format!("{name}, {problem}"))
            .hint("nothing was changed; docs/operating/security.md lists the rules")
    })?;
    if file.users.is_empty() {
        let hints = ["nothing was changed".to_owned()].into_iter().chain(file.notes);
        let message = format!("{name} has no line that starts with `user`");
        return Err(Failure::new(Code::Usage, message).hint(hints.collect::<Vec<_>>().join("; ")));
    }
    Ok(file)
}

/// The effects of an import.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The version of the table that the file was compared with.
    version: u64,
    /// The tenants to create. They have no password until their users are imported.
    tenants: Vec<TenantChange>,
    /// The users to add or replace. Each change requires that its user still exists, or still does not.
    changes: Vec<UserChange>,
    /// The users that are already stored as the file defines them.
    unchanged: Vec<String>,
    /// The keys that the file revokes, and that the cluster has not revoked yet.
    revoked: Vec<Fingerprint>,
    /// Sentences about the lines that have another effect than in Redis.
    notes: Vec<String>,
}

impl Plan {
    /// The layout of [`Plan::json`].
    pub(crate) const LAYOUT: Layout = &[
        Line("{tenants?}[{dryRun?}would add|added] {tenants:count tenant}: {tenants:list}"),
        Line("{added?}[{dryRun?}would add|added] {added:count user}: {added:list}"),
        Line("{replaced?}[{dryRun?}would replace|replaced] {replaced:count user}: {replaced:list}"),
        Line("{unchanged?}[{dryRun?}would keep|kept] {unchanged:count identical user}: {unchanged:list}"),
        Line("{added=?}{replaced=?}{unchanged=?}there is no user to import"),
        Line("{revoked?}[{dryRun?}would revoke|revoked] the key[{revoked.1?}s] {revoked:list}"),
        Each("notes", &[Line("note: {}")]),
    ];

    /// Plans the import of the users that a backup holds as `text`. Only the users of `tenants` are imported,
    /// and the restore creates those that are missing.
    pub(crate) async fn of_backup(
        client: &Client,
        text: &str,
        tenants: &BTreeSet<String>,
        may_replace: bool,
    ) -> Result<Plan, Failure> {
        let name = "the users of the backup";
        let mut file = acl_file::parse(text.as_bytes(), false).map_err(|problem| {
            Failure::new(Code::NewerFormat, format!("{name}, {problem}"))
                .hint("nothing was changed; use the version of flotilla that wrote the backup")
        })?;
        file.tenants.retain(|tenant, _| tenants.contains(tenant));
        file.users.retain(|user, _| {
            let parts = user.split_once('/').filter(|_| file.tenant_users.contains(user));
            tenants.contains(parts.map_or(DEFAULT_TENANT, |(tenant, _)| tenant))
        });
        let prepared = Plan::prepare(client, file, name, may_replace).await;
        let prepared = prepared.map(|plan| Plan {
            tenants: Vec::new(),
            ..plan
        });
        prepared.map_err(|failure| match failure.code {
            Code::Conflict => {
                failure.hint("nothing was changed; note that --replace also replaces existing keys")
            }
            _ => failure,
        })
    }

    /// Compares `file`, which has `name`, with the cluster's users.
    async fn prepare(client: &Client, file: AclFile, name: &str, may_replace: bool) -> Result<Plan, Failure> {
        let copy = table_with_hashes(client, Right::Administer, "import users").await?;
        Plan::new(file, &copy.table, may_replace).map_err(|problem| {
            Failure::new(Code::Conflict, format!("{name}, {problem}")).hint("nothing was changed")
        })
    }

    /// Revokes the keys, and then changes all users in one edit, unless this is a dry run. In the other order, a
    /// stolen key would have its user back for a while.
    pub(crate) async fn apply(&self, client: &Client, is_dry: bool) -> Result<Applied, Failure> {
        if is_dry {
            return Ok(unchanged(self.version));
        }
        for key in &self.revoked {
            edit(client, Edit::Revoke(*key, "imported".to_owned())).await?;
        }
        if !self.tenants.is_empty() {
            edit(client, Edit::SetTenants(self.tenants.clone())).await?;
        }
        edit(client, Edit::SetUsers(self.changes.clone())).await
    }

    /// Compares `file` with `table`. The error starts with the number of a line that conflicts with the table.
    fn new(file: AclFile, table: &Table, may_replace: bool) -> Result<Plan, String> {
        check_tenants(&file, table)?;
        let mut plan = Plan {
            version: table.version,
            notes: file.notes,
            revoked: file
                .revoked
                .into_iter()
                .filter(|key| !table.revoked.contains_key(key))
                .collect(),
            ..Plan::default()
        };
        plan.add_tenants(file.tenants, table);
        if file.is_strict && !table.strict {
            let note = "the mode of access is not imported, so run `flotilla access strict`";
            plan.notes.push(note.to_owned());
        }
        let stored = table.users.iter();
        let mut owners: BTreeMap<String, String> = stored
            .filter_map(|(name, user)| Some((user.certificate.clone()?, name.clone())))
            .collect();
        for (name, (line, mut user)) in file.users {
            if let Some(certificate) = &user.certificate
                && let Some(other) = owners
                    .insert(certificate.clone(), name.clone())
                    .filter(|other| *other != name)
            {
                return Err(format!(
                    "line {line}: the certificate {certificate} belongs to the user {other}"
                ));
            }
            let before = table.users.get(&name).map(|before| &**before);
            let mut change = change(&name, &user, before.is_some());
            if let Some((tenant, short_name)) =
                name.split_once('/').filter(|_| file.tenant_users.contains(&name))
            {
                // The node then rejects the change if the tenant has been removed meanwhile.
                change.tenant = Some(tenant.to_owned());
                short_name.clone_into(&mut change.name);
                // A new tenant already has its user `default` when the users are imported.
                if before.is_none() {
                    change.existence = Existence::Any;
                }
            }
            user.tenant = before.map(|before| before.tenant).unwrap_or_default();
            user.role = user.role.or(before.and_then(|before| before.role));
            user.certificate = user
                .certificate
                .or(before.and_then(|before| before.certificate.clone()));
            user.logins_from = before.map_or(0, |before| before.logins_from);
            user.has_option_password = before.is_some_and(|before| before.has_option_password);
            if before == Some(&user) {
                plan.unchanged.push(name);
            } else if is_open_default(&name, &user) {
                plan.notes.push(format!(
                    "line {line}: the user default is skipped, because it has all rights and no password"
                ));
            } else if before.is_some_and(|before| !is_blank_default(&name, before)) && !may_replace {
                return Err(format!(
                    "line {line}: the user {name} exists with other settings; pass --replace to replace it"
                ));
            } else {
                plan.notes
                    .extend(difference(&name, &user).map(|note| format!("line {line}: {note}")));
                plan.changes.push(change);
            }
        }
        Ok(plan)
    }

    /// Plans the creation of those `tenants` that `table` lacks. The others keep their settings, because a lower limit would
    /// make a cache delete keys.
    fn add_tenants(&mut self, tenants: BTreeMap<String, Tenant>, table: &Table) {
        for (name, wanted) in tenants {
            match table.tenant(&name) {
                Some(tenant)
                    if (tenant.max_bytes, tenant.is_cache) == (wanted.max_bytes, wanted.is_cache) => {}
                Some(_) => self.notes.push(format!(
                    "the tenant {name} keeps its limit and its kind, which `flotilla tenant set` changes"
                )),
                None => self.tenants.push(TenantChange {
                    name,
                    existence: Existence::Absent,
                    max_bytes: wanted.max_bytes.map_or(Setting::Keep, Setting::Set),
                    is_cache: Some(wanted.is_cache),
                    keyspace_events: None,
                    rules: Vec::new(),
                }),
            }
        }
    }

    /// Returns the full names of the users that are replaced if `exist` is set, and else of those that are added.
    fn names(&self, exist: bool) -> Vec<String> {
        let changes = self.changes.iter();
        let changes = changes.filter(|change| (change.existence == Existence::Present) == exist);
        let name =
            |change: &UserChange| full_name(change.tenant.as_deref().unwrap_or(DEFAULT_TENANT), &change.name);
        changes.map(name).collect()
    }

    pub(crate) fn json(&self, is_dry: bool) -> Value {
        json!({
            "tenants": Value::from_iter(self.tenants.iter().map(|tenant| tenant.name.as_str())),
            "added": self.names(false),
            "replaced": self.names(true),
            "unchanged": self.unchanged,
            "revoked": self.revoked,
            "notes": self.notes,
            "dryRun": is_dry,
        })
    }
}

/// Rejects a user of `file` that would end up in another tenant than the one that its line names.
fn check_tenants(file: &AclFile, table: &Table) -> Result<(), String> {
    for (name, (line, _)) in &file.users {
        let Some((tenant, _)) = name
            .split_once('/')
            .filter(|(tenant, _)| *tenant != DEFAULT_TENANT)
        else {
            continue;
        };
        let exists = file.tenants.contains_key(tenant) || table.tenant(tenant).is_some();
        let problem = match (file.tenant_users.contains(name), exists) {
            (true, false) => format!("there is no tenant {tenant}; create it with `flotilla tenant add`"),
            (false, true) => format!(
                "the user {name} would belong to the tenant {tenant}; rename it, or add `tenant={tenant}`"
            ),
            _ => continue,
        };
        return Err(format!("line {line}: {problem}"));
    }
    Ok(())
}

/// Returns the change that makes a user equal to `user`.
fn change(name: &str, user: &User, exists: bool) -> UserChange {
    UserChange {
        tenant: None,
        name: name.to_owned(),
        existence: if exists {
            Existence::Present
        } else {
            Existence::Absent
        },
        rules: format!("reset {}", user.rules())
            .split(' ')
            .map(str::to_owned)
            .collect(),
        role: user.role.map_or(Setting::Keep, Setting::Set),
        certificate: user.certificate.clone().map_or(Setting::Keep, Setting::Set),
        keep_newest_password: false,
        is_import: true,
    }
}

/// Returns `true` for the user that a restore creates with a tenant, before it imports the users.
fn is_blank_default(name: &str, user: &User) -> bool {
    let is_default =
        !user.tenant.is_default() && flotilla_access::short_name(user.tenant, name) == DEFAULT_USER;
    is_default && user.passwords.is_empty() && user.certificate.is_none() && user.rights == Rights::all()
}

/// Returns `true` for the user that every Redis lists until it is configured. Importing it would remove the password
/// of this cluster's default user.
fn is_open_default(name: &str, user: &User) -> bool {
    name == DEFAULT_USER && user.enabled && user.nopass && user.rights == Rights::all()
}

/// Returns a sentence about an effect of importing `user` that the operator may not expect.
fn difference(name: &str, user: &User) -> Option<String> {
    if name == DEFAULT_USER {
        Some(
            "the options resp.password and resp.default_user override the login of the user default"
                .to_owned(),
        )
    } else if user.enabled && user.nopass {
        Some(format!(
            "the user {name} has `nopass`, which works only on loopback or with a client certificate"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(text: &str, may_replace: bool) -> Result<Plan, String> {
        let stored =
            acl_file::parse(b"user ops on >a role=admin cert-name=cli\nuser app on >b", false).unwrap();
        let users = stored
            .users
            .into_iter()
            .map(|(name, (_, user))| (name, user.into()));
        let table = Table {
            users: users.collect(),
            ..Table::default()
        };
        Plan::new(
            acl_file::parse(text.as_bytes(), false).unwrap(),
            &table,
            may_replace,
        )
    }

    #[test]
    fn only_the_flag_replaces_a_user_and_the_open_default_is_never_imported() {
        let text = "user default on nopass ~* &* +@all\nuser ops on >a\nuser app on >c\nuser new on nopass";
        assert!(
            plan(text, false)
                .unwrap_err()
                .starts_with("line 3: the user app exists")
        );
        assert_eq!(
            Format::Table.render("", [plan(text, true).unwrap().json(false)], LAYOUT),
            "added 1 user: new\nreplaced 1 user: app\nkept 1 identical user: ops\n\
             note: line 1: the user default is skipped, because it has all rights and no password\n\
             note: line 4: the user new has `nopass`, which works only on loopback or with a client certificate"
        );
    }

    #[test]
    fn a_user_never_changes_its_tenant() {
        let problem = plan("user shop/app on >a tenant=shop", true).unwrap_err();
        assert!(
            problem.starts_with("line 1: there is no tenant shop"),
            "{problem}"
        );
        let problem = plan("# flotilla tenant add shop\nuser shop/app on >a", true).unwrap_err();
        assert!(
            problem.starts_with("line 2: the user shop/app would belong to the tenant shop"),
            "{problem}"
        );
        assert!(acl_file::parse(b"user app on >a tenant=shop", false).is_err());
        assert_eq!(plan("user shop/app on >a", true).unwrap().changes[0].tenant, None);
    }

    #[test]
    fn a_certificate_has_one_user() {
        let problem = plan("user new cert-name=cli", true).unwrap_err();
        assert_eq!(problem, "line 1: the certificate cli belongs to the user ops");
    }
}
