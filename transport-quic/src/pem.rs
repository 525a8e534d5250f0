//! Credentials from PEM, checked as the other nodes will check them: a mistake shows at the start, not as links that never come up.

use crate::identity::{Credentials, IdentityError, certified_name, cluster_of, node_name};
use multiraft::NodeId;
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// Why there are no credentials.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// A file cannot be read.
    #[error("{0}: {1}")]
    Read(PathBuf, std::io::Error),
    /// This part is not what it should be.
    #[error("the {0} is not PEM of its kind, or has a passphrase")]
    NotPem(&'static str),
    /// The names in this part are not ours.
    #[error("the {0} {1}")]
    Names(&'static str, IdentityError),
    /// The parts do not belong together, or are not valid now.
    #[error("{0}: {1}")]
    Unusable(&'static str, String),
}

impl Credentials {
    /// From `ca.crt`, `node-<id>.crt` and `node-<id>.key` in a directory, as `flotilla cert` makes them.
    pub fn load(directory: impl AsRef<Path>, node: NodeId) -> Result<Credentials, CredentialsError> {
        let read = |name: &str| {
            let path = directory.as_ref().join(name);
            std::fs::read(&path).map_err(|why| CredentialsError::Read(path, why))
        };
        let own = |extension| read(&format!("{}.{extension}", node_name(node)));
        Credentials::from_pem(&read("ca.crt")?, &own("crt")?, &own("key")?)
    }

    /// From the trusted CAs, a certificate with its intermediates, and its key.
    pub fn from_pem(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<Credentials, CredentialsError> {
        let (roots, chain) = (certificates(ca, "CA")?, certificates(certificate, "certificate")?);
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| CredentialsError::NotPem("key"))?;
        let provider = Arc::new(default_provider());
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider)
            .map_err(unusable("the key is not that of the certificate"))?;
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(roots.iter().cloned());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider).build();
        let verifier = verifier.map_err(unusable("the CA cannot be used"))?;
        verifier
            .verify_client_cert(&chain[0], &chain[1..], UnixTime::now())
            .map_err(unusable("the certificate is not of this CA, or not valid now"))?;
        Ok(Credentials {
            cluster: cluster_of(&roots[0]).map_err(|why| CredentialsError::Names("CA", why))?,
            name: certified_name(&chain[0]).map_err(|why| CredentialsError::Names("certificate", why))?,
            key: Arc::new(key),
            roots,
            chain,
        })
    }
}

/// At least one.
fn certificates(pem: &[u8], part: &'static str) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or(CredentialsError::NotPem(part))
}

fn unusable<E: ToString>(what: &'static str) -> impl FnOnce(E) -> CredentialsError {
    move |why| CredentialsError::Unusable(what, why.to_string())
}
