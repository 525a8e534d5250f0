//! `flotilla cert revoke`: makes all nodes refuse the key of a client certificate.

use super::access_client::{edit, report};
use super::connect::{ConnectArguments, with_client};
use super::output::{self, Format};
use super::small_file;
use clap::Args;
use flotilla_access::{Edit, Fingerprint};
use flotilla_config::exit::{Code, Failure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use std::path::{Path, PathBuf};
use transport_quic::{CertifiedName, certified_or_shared_name, cluster_of};

const REPLACE_THE_CA: &str =
    "nothing was changed; if its key was stolen, replace the CA as docs/operating/certificates.md describes";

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
    let (key, note) = match (&arguments.file, arguments.fingerprint) {
        (Some(file), _) => identify(file, arguments.undo)?,
        (None, key) => (key.expect("clap requires a file or a fingerprint"), String::new()),
    };
    let change = if arguments.undo {
        Edit::Unrevoke(key)
    } else {
        Edit::Revoke(key, note.clone())
    };
    let applied = with_client(&arguments.connection, async |client| edit(&client, change).await)?;
    let subject = match note.as_str() {
        "" => format!("the key {key}"),
        name => format!("the key {key} of {name}"),
    };
    let text = match (arguments.undo, applied.count) {
        (true, _) => format!("{subject} is no longer revoked"),
        (false, 0) => format!("{subject} is already revoked: nothing was changed"),
        (false, _) => format!("revoked {subject}"),
    };
    report(
        &applied,
        &text,
        json!({ "fingerprint": key, "revoked": !arguments.undo }),
        format,
    );
    Ok(())
}

/// Returns the fingerprint of the first certificate in `file`, and its name if it has one. Unless `is_undo` is set,
/// it rejects the certificate of a node or a CA, because clients would still trust those keys.
fn identify(file: &Path, is_undo: bool) -> Result<(Fingerprint, String), Failure> {
    let name = small_file::name(file);
    let text = small_file::read(file)?;
    let unreadable = || {
        Failure::new(Code::Usage, format!("{name} holds no certificate in PEM form"))
            .hint("pass the file that `flotilla cert client` created as client.crt")
    };
    let mut chain = CertificateDer::pem_slice_iter(&text);
    let certificate = chain.next().and_then(Result::ok).ok_or_else(unreadable)?;
    let key = Fingerprint::of(&certificate).ok_or_else(unreadable)?;
    let refused = |owner: String| {
        let message = format!("{name} is the certificate of {owner}, which cannot be revoked");
        Err(Failure::new(Code::Conflict, message).hint(REPLACE_THE_CA))
    };
    let note = match certified_or_shared_name(&certificate) {
        Ok(client @ CertifiedName::Client(_)) => client.to_string(),
        Ok(node) if !is_undo => return refused(node.to_string()),
        Err(_) if !is_undo && cluster_of(&certificate).is_ok() => return refused("a CA".to_owned()),
        // A Redis client may have a certificate from another CA, without a name of this form.
        _ => String::new(),
    };
    if chain.next().is_some() {
        output::remark(&format!(
            "note: {name} holds several certificates, and only the first one is used"
        ));
    }
    Ok((key, note))
}
