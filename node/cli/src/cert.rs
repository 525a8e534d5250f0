//! `flotilla cert`: creates the certificates of a cluster's CA, nodes and clients.

use super::layout::Part::Line;
use super::output::{self, Format};
use super::revoke::{self, RevokeArguments};
use clap::{Args, Subcommand};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_config::tls::{self, FIRST_CLIENT_NAME, Files, TlsError};
use multiraft::NodeId;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use transport_quic::ClusterId;

#[derive(Debug, Subcommand)]
pub(super) enum CertCommand {
    /// Create the certificate authority (CA) of a new cluster.
    ///
    /// The CA's private key signs all other certificates. Do not copy it to the nodes.
    Ca {
        /// Create a replacement CA for the existing cluster with this ID (32 hex digits).
        #[arg(long, value_name = "ID")]
        cluster: Option<ClusterId>,
        #[command(flatten)]
        place: Place,
    },
    /// Create a node certificate in the CA's directory.
    Node {
        /// The ID of the node.
        #[arg(long = "node-id", value_name = "N", value_parser = node_id, required_unless_present = "shared")]
        id: Option<u64>,
        /// Create node-any.crt, which fits every node ID, instead of the certificate of one node.
        ///
        /// Nodes that run with `--node-id auto` use it. Its holder can act as any node.
        #[arg(long, conflicts_with = "id")]
        shared: bool,
        /// Add a host name or IP address of the node, for clients that verify it. Can be repeated.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        life: Life,
        #[command(flatten)]
        place: Place,
    },
    /// Create a client certificate.
    Client {
        /// The name of the client, which `flotilla user add --cert-name` ties to a user.
        ///
        /// Only the first client certificate of a CA may omit it, and is then named cli.
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Write the certificate, its key and a copy of ca.crt to this directory [default: that of the CA].
        #[arg(long = "out-dir", value_name = "DIR")]
        to: Option<PathBuf>,
        #[command(flatten)]
        life: Life,
        #[command(flatten)]
        place: Place,
    },
    /// Make all nodes refuse the key of a client or a node, and close its connections.
    ///
    /// A certificate with the same name and a new key still works. A node that uses the key is cut off. Exits with
    /// code 4 if the cluster cannot do without that node, if several nodes use the key, or if it is the key of a CA.
    Revoke(RevokeArguments),
}

#[derive(Debug, Args)]
pub(super) struct Place {
    /// The directory that holds the CA's files and receives the new files.
    #[arg(long, default_value = "./certs", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct Life {
    /// The number of days for which the certificate is valid.
    #[arg(long, default_value_t = tls::LEAF_LIFETIME.as_secs() / SECONDS_PER_DAY, value_name = "DAYS",
          value_parser = |text: &str| values::count(text, 1, 3650))]
    days: u64,
}

/// The file in a CA's directory that exists until the CA has issued a client certificate. A copy of the CA lacks it,
/// and so counts as used.
const UNUSED_FILE: &str = "no-client-yet";
const SECONDS_PER_DAY: u64 = 24 * 3600;

fn node_id(text: &str) -> Result<u64, &'static str> {
    let id = text.parse().ok().filter(|id| *id > 0);
    id.ok_or("a node ID is a whole number, 1 or higher")
}

impl Life {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.days * SECONDS_PER_DAY)
    }
}

pub(super) fn run(command: CertCommand, output: Format) -> Result<(), Failure> {
    let (whom, files) = match command {
        CertCommand::Ca { cluster, place } => {
            let made = match cluster {
                None => tls::create_ca(&place.dir),
                Some(cluster) => tls::create_ca_of(&place.dir, cluster).map(|()| cluster),
            };
            let cluster = made.map_err(failure)?;
            mark_unused(&place.dir)?;
            (format!("cluster {cluster}"), Files::of_ca(&place.dir))
        }
        CertCommand::Node {
            id,
            hosts,
            life,
            place,
            ..
        } => {
            let created = match id {
                None => tls::create_shared(&place.dir, &hosts, life.duration()),
                Some(id) => tls::create_node(&place.dir, NodeId(id), &hosts, life.duration()),
            };
            let whom = id.map_or("all nodes".to_owned(), |id| format!("node {id}"));
            (whom, created.map_err(failure)?)
        }
        CertCommand::Client {
            name,
            to,
            life,
            place,
        } => {
            let target = to.as_ref().unwrap_or(&place.dir);
            let files = create_client(&place.dir, target, name.as_deref(), life.duration())?;
            let name = name.as_deref().unwrap_or(FIRST_CLIENT_NAME);
            (format!("client {name}"), files)
        }
        CertCommand::Revoke(arguments) => return revoke::run(&arguments, output),
    };
    output::print(&render(&whom, &files, output));
    Ok(())
}

/// Records that the CA in `directory` has issued no client certificate.
fn mark_unused(directory: &Path) -> Result<(), Failure> {
    let path = directory.join(UNUSED_FILE);
    let text = "This CA has issued no client certificate yet, so the next one needs no --name.\n";
    std::fs::write(&path, text).map_err(|source| failure(TlsError::Io { path, source }))
}

/// Creates a client certificate in `target` with the CA in `directory`. Only the first one gets a default name, because
/// that name usually belongs to the cluster's admin.
fn create_client(
    directory: &Path,
    target: &Path,
    name: Option<&str>,
    life: Duration,
) -> Result<Files, Failure> {
    let is_first = std::fs::remove_file(directory.join(UNUSED_FILE)).is_ok();
    if name.is_none() && !is_first && Files::of_ca(directory).key.exists() {
        let message = format!(
            "a further client certificate needs a name of its own, because the default name {FIRST_CLIENT_NAME} may \
             belong to an admin"
        );
        return Err(Failure::new(Code::Conflict, message).hint(format!(
            "pass --name NAME --out-dir DIR, and add a user with --cert-name NAME; to renew the first certificate, \
             pass --name {FIRST_CLIENT_NAME}"
        )));
    }
    let created = tls::create_client_in(directory, target, name.unwrap_or(FIRST_CLIENT_NAME), life);
    if is_first && created.is_err() {
        mark_unused(directory)?;
    }
    created.map_err(failure)
}

fn render(whom: &str, files: &Files, output: Format) -> String {
    let [certificate, key] = [&files.certificate, &files.key].map(|path| path.to_string_lossy());
    let item = json!({ "for": whom, "certificate": certificate, "key": key });
    output.render(
        "CertificateList",
        [item],
        &[Line("created {certificate} and {key} for {for}")],
    )
}

fn failure(error: TlsError) -> Failure {
    let code = match &error {
        TlsError::Missing { .. } => Code::NotFound,
        TlsError::Exists(_) => Code::Conflict,
        _ => Code::Failed,
    };
    Failure::new(code, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_client_certificate_of_a_ca_may_omit_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let ca = folder.path();
        let create = |target: &str, name| {
            let created = create_client(ca, &ca.join(target), name, tls::LEAF_LIFETIME);
            created.map(drop).map_err(|failure| failure.code)
        };
        assert_eq!(create("early", None), Err(Code::NotFound));
        tls::create_ca(ca).unwrap();
        mark_unused(ca).unwrap();
        assert_eq!(create("invalid", Some("-")), Err(Code::Failed));
        assert_eq!(create("first", None), Ok(()));
        assert_eq!(create("second", None), Err(Code::Conflict));
        assert_eq!(create("second", Some("shop")), Ok(()));
    }

    #[test]
    fn the_output_names_the_created_files() {
        let files = Files::of_node("c".as_ref(), NodeId(2));
        assert_eq!(
            render("node 2", &files, Format::Table),
            "created c/node-2.crt and c/node-2.key for node 2"
        );
        assert_eq!(
            render("node 2", &files, Format::Json),
            r#"{"apiVersion":"v1","items":[{"certificate":"c/node-2.crt","for":"node 2","key":"c/node-2.key"}],"kind":"CertificateList"}"#
        );
    }
}
