//! `flotilla access`: shows and sets how the cluster treats client certificates that no user names.

use super::access_client::{self, edit, report, unchanged, warn_if_stale};
use super::admin_request::RequestArguments;
use super::connect::{ConnectArguments, unhealthy, with_client};
use super::inquire;
use super::layout::Part::{Each, Line, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use clap::Subcommand;
use flotilla_access::Edit;
use flotilla_access::protocol::{Identity, NodeAccess, TableCopy};
use flotilla_client::Client;
use flotilla_config::exit::Failure;
use flotilla_placement::words::named;
use flotilla_server::admin::documents::Document;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use transport_quic::internal::CLIENT_PREFIX;

const STRICT: Layout = &[
    Line("access [{dryRun?}would be|is now] strict: only the certificates of users and nodes work"),
    Line("your certificate [{dryRun?}would be|is now] the admin {newAdmin}"),
    Line(
        "{unnamed?}these certificates have connected since the nodes started, and [{dryRun?}would be|are now] refused:",
    ),
    TableOr("unnamed", UNNAMED, &[Line(NONE_UNNAMED)]),
    Line("{unnamed?}to admit one, run `flotilla user add NAME --cert-name NAME --role ROLE --no-password`"),
    Each(
        "silentNodes",
        &[Line("node {} did not respond, so certificates may be missing")],
    ),
    Line("{dryRun?}dry run: nothing was changed"),
];

const NONE_UNNAMED: &str = "no other unnamed certificate has connected since the nodes started";

const UNNAMED: &[Column] = &[
    left("CERTIFICATE", "{certificate}"),
    right("NODE", "{node}"),
    left("CLIENT ADDRESS", "{address}"),
];

const STATUS: Layout = &[
    Line("access    {strict:access}"),
    Line("version   {version}, with {users:count user}"),
    Each("nodes", &[Line(NODE_VERSION)]),
    Each("revoked", &[Line("revoked   {fingerprint}[{note?} {note}]")]),
    Each(
        "retiredCertificates",
        &[Line("refused   the certificate {}, which no longer has a user")],
    ),
];

const NODE_VERSION: &str =
    "node      {node} [has version {version}|does not respond, or is too old for users]";

const OPEN: &str = "{changed?}access is open: every client certificate that no user names is an admin|\
    access is already open: nothing was changed";

type Nodes = BTreeMap<u64, Option<NodeAccess>>;

#[derive(Debug, Subcommand)]
pub(super) enum AccessCommand {
    /// Refuse the client certificates that no user names, as a new cluster does.
    ///
    /// In a cluster from before 0.1.5, each of them is an admin until then. If no user names the certificate of this command, it becomes an admin
    /// of the same name. --dry-run lists the unnamed certificates that have connected since each node started.
    Strict(RequestArguments),
    /// Treat the client certificates that no user names as admins again.
    ///
    /// Revoked keys and the certificates of removed or disabled users are still refused. The cluster is not healthy
    /// until access is strict again.
    Open(ConnectArguments),
    /// Show whether access is strict, each node's version of the users, and the revoked keys.
    ///
    /// Exits with code 5 if a node does not confirm the newest version.
    Status(ConnectArguments),
}

pub(super) fn run(command: &AccessCommand, format: Format) -> Result<(), Failure> {
    match command {
        AccessCommand::Strict(arguments) => with_client(&arguments.connection, async |client| {
            strict(client, arguments.dry_run, format).await
        }),
        AccessCommand::Open(connection) => {
            let applied = with_client(connection, async |client| edit(client, Edit::Open).await)?;
            report(&applied, json!({ "strict": false }), &[Line(OPEN)], format);
            Ok(())
        }
        AccessCommand::Status(connection) => {
            with_client(connection, async |client| status(client, format).await)
        }
    }
}

/// Returns the effects of making access strict: whether the caller's certificate becomes an admin, and which other
/// unnamed certificates the nodes have seen.
fn strict_plan(identity: &Identity, nodes: &Nodes, is_dry: bool) -> Value {
    let own = identity.certificate.strip_prefix(CLIENT_PREFIX);
    let mut refused = Vec::new();
    for (node, access) in nodes {
        let seen = access.iter().flat_map(|access| &access.unnamed);
        let seen = seen.filter(|(name, _)| own != Some(name));
        refused.extend(seen.map(|(name, address)| (name, node, address)));
    }
    refused.sort();
    let item = |(name, node, address)| json!({ "certificate": name, "node": node, "address": address });
    let silent = nodes.iter().filter(|(_, access)| access.is_none());
    json!({
        "strict": true,
        "dryRun": is_dry,
        "newAdmin": own.filter(|_| identity.user.is_none()),
        "unnamed": Value::from_iter(refused.into_iter().map(item)),
        "silentNodes": Value::from_iter(silent.map(|(node, _)| *node)),
    })
}

async fn strict(client: &Client, is_dry: bool, format: Format) -> Result<(), Failure> {
    let (identity, copy, nodes) = tokio::try_join!(
        access_client::identity(client),
        access_client::table(client),
        access_client::nodes(client)
    )?;
    let plan = strict_plan(&identity, &nodes, is_dry);
    let applied = if is_dry {
        unchanged(copy.table.version)
    } else {
        edit(client, Edit::Strict).await?
    };
    let layout = if copy.table.strict && applied.count == 0 {
        &[Line("access is already strict: nothing was changed")]
    } else {
        STRICT
    };
    report(&applied, plan, layout, format);
    Ok(())
}

async fn status(client: &Client, format: Format) -> Result<(), Failure> {
    // The table comes first, so that a concurrent edit cannot make a node seem behind.
    let copy = access_client::table(client).await?;
    let nodes = access_client::nodes(client).await?;
    if format != Format::Json {
        warn_if_stale(&copy);
    }
    inquire::print(status_document(&copy, &nodes), &[Each("items", STATUS)], format)
}

/// Returns the document of `access status`, which fails if a node lacks the newest version.
fn status_document(copy: &TableCopy, nodes: &Nodes) -> Document {
    let table = &copy.table;
    let versions = nodes
        .iter()
        .map(|(node, access)| (*node, access.as_ref().map(|it| it.version)));
    let revoked = table
        .revoked
        .iter()
        .map(|(key, note)| json!({ "fingerprint": key, "note": note }));
    let item = json!({
        "strict": table.strict,
        "version": table.version,
        "current": copy.is_current,
        "users": table.users.len(),
        "nodes": Value::from_iter(versions.clone().map(|(node, version)| json!({ "node": node, "version": version }))),
        "revoked": Value::from_iter(revoked),
        "retiredCertificates": table.retired,
    });
    let behind = versions.filter(|(_, version)| *version < Some(table.version));
    let behind = Vec::from_iter(behind.map(|(node, _)| node));
    let failure = || {
        unhealthy(format!(
            "{} did not confirm version {}",
            named("node", &behind),
            table.version
        ))
    };
    Document::new("AccessStatusList", [item]).failing((!behind.is_empty()).then(failure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Style;
    use crate::tests::{golden, rendered};
    use flotilla_access::Table;

    #[test]
    fn output_matches_the_golden_file() {
        let seen = ["cli", "cron"].map(|name| (name.to_owned(), "10.0.0.9".to_owned()));
        let access = NodeAccess {
            version: 7,
            unnamed: seen.into(),
        };
        let nodes = Nodes::from([(1, Some(access)), (2, None)]);
        let table = Table {
            version: 7,
            revoked: [("5e".repeat(32).parse().unwrap(), "client-laptop".to_owned())].into(),
            retired: ["intern".to_owned()].into(),
            ..Table::default()
        };
        let identity = Identity {
            user: None,
            certificate: "client-cli".to_owned(),
            role: None,
            rules: None,
            tenant: Default::default(),
            strict: false,
        };
        let plan = |is_dry, format: Format| {
            Style::from(format).render(&strict_plan(&identity, &nodes, is_dry), STRICT)
        };
        let copy = TableCopy {
            table,
            is_current: true,
            has_hashes: true,
        };
        let texts = [
            plan(true, Format::Table),
            plan(false, Format::Table),
            plan(true, Format::Json),
            rendered(
                &status_document(&copy, &nodes),
                &[Each("items", STATUS)],
                Format::Table,
                0,
            ),
            rendered(&status_document(&copy, &nodes), &[], Format::Json, 0),
        ];
        golden("access.txt", &texts.join("\n\n"));
    }
}
