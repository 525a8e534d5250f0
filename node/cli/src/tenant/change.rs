//! `flotilla tenant add`, `set` and `rotate`, each of which changes one tenant.

use crate::access_client::{self, unchanged};
use crate::connect::{ConnectArguments, with_client};
use crate::inquire::source;
use crate::layout::Layout;
use crate::layout::Part::Line;
use crate::output::Format;
use crate::user::{Password, PasswordOutput, RotationArguments, setting};
use clap::{ArgGroup, Args};
use flotilla_access::{DEFAULT_USER, Edit, Existence, TenantChange, UserChange};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::inquiry::Question;
use serde_json::json;
use std::io::{self, IsTerminal};
use std::path::PathBuf;

const ADDED: Layout = &[Line(
    "added the tenant {tenant}[; its applications connect to {url}]",
)];
const EXISTS: Layout = &[Line("the tenant {tenant} exists already: nothing was changed")];
const CHANGED: Layout = &[Line(
    "{changed?}changed the tenant {tenant}|the tenant {tenant} is already as requested: nothing was changed",
)];
const ROTATING: Layout = &[Line(
    "{changed?}added a password to the tenant {tenant}; when all clients use it, run `flotilla tenant rotate {tenant} \
     --finish`|this is already the newest password of the tenant {tenant}: nothing was changed",
)];
const ROTATED: Layout = &[Line(
    "the tenant {tenant} [{changed?}now has only its newest password|has no old password: nothing was changed]",
)];

/// The flags that `add` and `set` share.
#[derive(Debug, Args)]
struct TenantArguments {
    /// The name of the tenant.
    name: String,
    /// Limit the size of the tenant's keys and values. At the limit, commands that add data get OOM.
    #[arg(long, value_name = "SIZE", value_parser = values::size)]
    max_bytes: Option<u64>,
    /// Evict the keys that were not used recently instead of replying OOM. A cache needs a limit, and stays out of backups.
    #[arg(long)]
    cache: bool,
    /// Read the tenant's only password from this file, or from standard input with `-`. It needs at least 16 bytes.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    #[command(flatten)]
    tenant: TenantArguments,
    /// Succeed, change nothing and print no password if the tenant exists.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args([
    "max_bytes", "no_limit", "cache", "store", "password_file", "new_password",
]))]
pub(crate) struct SetArguments {
    #[command(flatten)]
    tenant: TenantArguments,
    /// Remove the limit on the size.
    #[arg(long, conflicts_with_all = ["max_bytes", "cache"])]
    no_limit: bool,
    /// Turn a cache into a store, which evicts nothing.
    #[arg(long, conflicts_with = "cache")]
    store: bool,
    /// Replace all passwords with a generated one, and print it. `flotilla tenant rotate` avoids failed logins.
    #[arg(long, conflicts_with = "password_file")]
    new_password: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArguments {
    /// The name of the tenant.
    name: String,
    #[command(flatten)]
    rotation: RotationArguments,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn add(arguments: &AddArguments, format: Format) -> Result<(), Failure> {
    let tenant = &arguments.tenant;
    let password = Password::new(tenant.password_file.as_deref())?;
    let change = TenantChange {
        name: tenant.name.clone(),
        existence: Existence::Absent,
        max_bytes: setting(tenant.max_bytes, false),
        is_cache: Some(tenant.cache),
        keyspace_events: None,
        rules: vec![password.rule()],
    };
    let output = PasswordOutput::new("tenant", &tenant.name, Some(password), format);
    with_client(&arguments.connection, async |client| {
        let (outcome, ports) = tokio::join!(
            output.submit(client, Edit::SetTenants(vec![change])),
            redis_ports(client)
        );
        match outcome {
            Ok(applied) => {
                let may_show = format == Format::Json || io::stderr().is_terminal();
                let password = output
                    .generated
                    .as_deref()
                    .filter(|_| may_show)
                    .unwrap_or("PASSWORD");
                // A leader follows its clients, so URLs that name the nodes in turn spread the tenants.
                let port = (applied.version as usize)
                    .checked_rem(ports.len())
                    .map(|at| &ports[at]);
                let url = port.map(|(scheme, address)| format!("{scheme}://:{password}@{address}/0"));
                output.report_with(&applied, json!({ "url": url }), ADDED)
            }
            Err(failure) if failure.code == Code::Conflict && arguments.if_not_exists => {
                let table = access_client::table(client).await?.table;
                table.tenant(&tenant.name).ok_or(failure)?;
                output.report_with(&unchanged(table.version), json!({ "url": null }), EXISTS)
            }
            Err(failure) => Err(failure),
        }
    })
}

/// Returns the scheme and the address of a Redis port of each node that responds. A port with TLS is preferred.
async fn redis_ports(client: &Client) -> Vec<(&'static str, String)> {
    let responses = source(client)
        .inquire::<[Option<String>; 2]>(&Question::ClientAddresses)
        .await;
    let nodes = responses.unwrap_or_default().into_values().flatten();
    let port =
        |[plain, tls]: [Option<String>; 2]| tls.map(|it| ("rediss", it)).or(plain.map(|it| ("redis", it)));
    nodes.filter_map(port).collect()
}

pub(super) fn set(arguments: &SetArguments, format: Format) -> Result<(), Failure> {
    let tenant = &arguments.tenant;
    let file = tenant.password_file.as_deref();
    let needs_password = arguments.new_password || file.is_some();
    let password = needs_password.then(|| Password::new(file)).transpose()?;
    let change = TenantChange {
        name: tenant.name.clone(),
        existence: Existence::Present,
        max_bytes: setting(tenant.max_bytes, arguments.no_limit),
        is_cache: (tenant.cache || arguments.store).then_some(tenant.cache),
        keyspace_events: None,
        rules: password
            .iter()
            .flat_map(|password| ["resetpass".to_owned(), password.rule()])
            .collect(),
    };
    let output = PasswordOutput::new("tenant", &tenant.name, password, format);
    with_client(&arguments.connection, async |client| {
        let applied = output.submit(client, Edit::SetTenants(vec![change])).await?;
        output.report(&applied, CHANGED)
    })
}

pub(super) fn rotate(arguments: &RotateArguments, format: Format) -> Result<(), Failure> {
    let (change, password) = arguments.rotation.edit(UserChange {
        name: DEFAULT_USER.to_owned(),
        tenant: Some(arguments.name.clone()),
        existence: Existence::Present,
        ..UserChange::default()
    })?;
    let output = PasswordOutput::new("tenant", &arguments.name, password, format);
    with_client(&arguments.connection, async |client| {
        let applied = output.submit(client, change).await?;
        output.report(
            &applied,
            if arguments.rotation.finish {
                ROTATED
            } else {
                ROTATING
            },
        )
    })
}
