//! `flotilla cert revoke`: makes all nodes refuse the key of a client's or a node's certificate.

use super::access_client::{edit, report};
use super::connect::{ConnectArguments, with_client};
use super::inquire::source;
use super::layout::Part::Line;
use super::output::{self, Format};
use super::small_file;
use clap::Args;
use flotilla_access::{Edit, Fingerprint};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::named;
use flotilla_server::admin::inquiry::{Question, Responses, Silence};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use transport_quic::CertifiedName;
use transport_quic::internal::{certified_or_shared_name, cluster_of};

const REPLACE_THE_CA: &str =
    "nothing was changed; if its key was stolen, replace the CA as docs/operating/certificates.md describes";
const RENEW_FIRST: &str = "nothing was changed; first give each such node a new certificate, as \
     docs/operating/certificates.md describes";

const RESULT: &str = "[{revoked?}{changed?}revoked ]the key {fingerprint}[{name?} of {name}]\
    [{revoked=no?} is no longer revoked|{changed=no?} is already revoked: nothing was changed]";

/// A key that is to be revoked or accepted again.
struct Subject {
    key: Fingerprint,
    /// The name in the key's certificate, or `None` if it is not known.
    name: Option<CertifiedName>,
}

#[derive(Debug, Args)]
pub(super) struct RevokeArguments {
    /// The certificate, in PEM form. Its key is not needed.
    #[arg(
        value_name = "FILE",
        required_unless_present = "fingerprint",
        conflicts_with = "fingerprint"
    )]
    file: Option<PathBuf>,
    /// Name the public key by its SHA-256 digest, as `flotilla access status` shows it.
    ///
    /// This is not the digest of the whole certificate, which `openssl x509 -fingerprint` prints.
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<Fingerprint>,
    /// Accept the key again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &RevokeArguments, format: Format) -> Result<(), Failure> {
    let subject = match (&arguments.file, arguments.fingerprint) {
        (Some(file), _) => identify(file, arguments.undo)?,
        (None, key) => Subject {
            key: key.expect("clap requires a file or a fingerprint"),
            name: None,
        },
    };
    let key = subject.key;
    let note = subject.name.as_ref().map(ToString::to_string).unwrap_or_default();
    let (applied, cut_off) = with_client(&arguments.connection, async |client| {
        if arguments.undo {
            return Ok((edit(client, Edit::Unrevoke(key)).await?, None));
        }
        let cut_off = check_nodes(client, &subject).await?;
        Ok((edit(client, Edit::Revoke(key, note.clone())).await?, cut_off))
    })?;
    let details = json!({ "fingerprint": key, "name": note, "revoked": !arguments.undo });
    report(&applied, details, &[Line(RESULT)], format);
    if let Some(node) = cut_off {
        format.warn(&format!(
            "node {node} uses this key, so it is cut off until it gets a new certificate"
        ));
    }
    Ok(())
}

/// Checks that the cluster keeps serving without the nodes that use the key. Returns the node that a revocation
/// cuts off, if there is one.
async fn check_nodes(client: &Client, subject: &Subject) -> Result<Option<u64>, Failure> {
    if matches!(subject.name, Some(CertifiedName::Client(_))) {
        return Ok(None);
    }
    let keys = source(client).inquire(&Question::NodeKeys).await?;
    // A bare fingerprint is usually a client's, so a node that is starting does not delay its revocation.
    if subject.name.is_some() {
        check_versions(&keys)?;
    }
    let message = match holders(&keys, subject.key)[..] {
        [] => return Ok(None),
        [node] if source(client).verdict(true).await?.may_stop(node) => return Ok(Some(node)),
        [node] => format!("node {node} uses this key, and the cluster cannot do without that node"),
        ref nodes => format!("{} use this key, and would be cut off", named("node", nodes)),
    };
    Err(Failure::new(Code::Conflict, message).hint(RENEW_FIRST))
}

/// Fails if a running node would still link with the holder of a revoked key.
fn check_versions(keys: &Responses<BTreeMap<u64, Fingerprint>>) -> Result<(), Failure> {
    let Some((node, _)) = keys
        .iter()
        .find(|(_, keys)| **keys == Err(Silence::NotUnderstood))
    else {
        return Ok(());
    };
    let message = format!("node {node} is starting, or its version cannot refuse the key of a node");
    Err(Failure::new(Code::Conflict, message).hint("nothing was changed; upgrade all nodes, and try again"))
}

/// Returns the nodes that use `key` according to any node, in ascending order.
fn holders(keys: &Responses<BTreeMap<u64, Fingerprint>>, key: Fingerprint) -> Vec<u64> {
    let all = keys.values().flatten().flatten();
    let nodes: BTreeSet<u64> = all
        .filter(|(_, used)| **used == key)
        .map(|(node, _)| *node)
        .collect();
    nodes.into_iter().collect()
}

/// Returns the key of the first certificate in `file`. Unless `is_undo` is set, it rejects the certificate of a CA,
/// because the certificates that it has signed would stay valid.
fn identify(file: &Path, is_undo: bool) -> Result<Subject, Failure> {
    let name = small_file::name(file);
    let text = small_file::read(file)?;
    let unreadable = || {
        Failure::new(Code::Usage, format!("{name} holds no certificate in PEM form"))
            .hint("pass the .crt file that `flotilla cert client` or `flotilla cert node` created")
    };
    let mut chain = CertificateDer::pem_slice_iter(&text);
    let certificate = chain.next().and_then(Result::ok).ok_or_else(unreadable)?;
    let key = Fingerprint::of(&certificate).ok_or_else(unreadable)?;
    // A Redis client may have a certificate from another CA, without a name of this form.
    let holder = certified_or_shared_name(&certificate).ok();
    if holder.is_none() && !is_undo && cluster_of(&certificate).is_ok() {
        let message = format!("{name} is the certificate of a CA, which cannot be revoked");
        return Err(Failure::new(Code::Conflict, message).hint(REPLACE_THE_CA));
    }
    if chain.next().is_some() {
        output::remark(&format!(
            "note: {name} holds several certificates, and only the first one is used"
        ));
    }
    Ok(Subject { key, name: holder })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> Fingerprint {
        digit.repeat(64).parse().unwrap()
    }

    #[test]
    fn a_node_uses_a_key_while_any_of_its_links_does() {
        // Node 2 has a new certificate, but node 1 has not renewed its link yet.
        let mut keys = Responses::from([
            (1, Ok(BTreeMap::from([(1, key("a")), (2, key("a"))]))),
            (2, Ok(BTreeMap::from([(1, key("a")), (2, key("b"))]))),
            (3, Err(Silence::Unreachable)),
        ]);
        assert_eq!(holders(&keys, key("a")), [1, 2]);
        assert_eq!(holders(&keys, key("b")), [2]);
        assert!(holders(&keys, key("c")).is_empty());
        assert_eq!(check_versions(&keys), Ok(()));
        keys.insert(3, Err(Silence::NotUnderstood));
        assert_eq!(check_versions(&keys).unwrap_err().code, Code::Conflict);
    }
}
