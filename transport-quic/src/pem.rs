//! Reads certificates and keys from PEM, and checks them as a peer will.
//!
//! A mistake in the files is therefore reported when the node starts, instead of showing as links that never
//! come up. Most programs need only [`Credentials::load`] or [`Credentials::from_pem`]. The functions of this
//! module are their steps, for programs that report errors in their own way.

use crate::file_watch::Baseline;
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

/// An error from loading [`Credentials`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// The file at this path cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, std::io::Error),
    /// The named part (the CA, the certificate or the key) is not valid PEM.
    #[error("cannot parse the {0}: expected PEM data without a passphrase")]
    NotPem(&'static str),
    /// The named part lacks the DNS names that identify a cluster, a node or a client.
    #[error("the {0} {1}")]
    Names(&'static str, IdentityError),
    /// The parts do not belong together, or are not valid at this time. The fields hold the problem and the
    /// message of the TLS library.
    #[error("{0}: {1}")]
    Unusable(&'static str, String),
}

/// An error from parsing PEM data.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PemError {
    /// The private key is protected by a passphrase.
    #[error("the key is protected by a passphrase")]
    Encrypted,
    /// The data is malformed, or has no section of the expected kind.
    #[error("{0}")]
    Malformed(String),
}

impl Credentials {
    /// Loads `ca.crt`, `node-<id>.crt` and `node-<id>.key` from `directory`, as `flotilla cert` creates them.
    /// A node reloads them as [`Credentials::from_files`] describes.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or for any reason for which [`Credentials::from_pem`] fails.
    pub fn load(directory: impl AsRef<Path>, node: NodeId) -> Result<Credentials, CredentialsError> {
        let directory = directory.as_ref();
        let own = |extension| directory.join(format!("{}.{extension}", node_name(node)));
        Credentials::from_files(directory.join("ca.crt"), own("crt"), own("key"))
    }

    /// Loads the trusted CAs, a certificate with its intermediates, and its key from PEM files.
    ///
    /// A node that runs with the result reloads the files within a few seconds of a change, and renews its links
    /// without losing messages. If the new files are unusable, it logs an error and keeps the old certificates.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or for any reason for which [`Credentials::from_pem`] fails.
    pub fn from_files(
        ca: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Credentials, CredentialsError> {
        let paths = [ca.as_ref(), certificate.as_ref(), key.as_ref()];
        let files = Some(Baseline::read(paths));
        let read =
            |path: &Path| std::fs::read(path).map_err(|why| CredentialsError::Read(path.to_owned(), why));
        let [ca, certificate, key] = paths.map(read);
        let credentials = Credentials::from_pem(&ca?, &certificate?, &key?)?;
        Ok(Credentials { files, ..credentials })
    }

    /// Creates credentials from the trusted CAs, a certificate with its intermediates, and its key.
    ///
    /// # Errors
    ///
    /// Fails if a part is not valid PEM, if the key does not match the certificate, if the certificate is not
    /// issued by one of the CAs or is not valid at this time, or if the identifying names are missing.
    pub fn from_pem(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<Credentials, CredentialsError> {
        let roots = certificates(ca).map_err(|_| CredentialsError::NotPem("CA"))?;
        let chain = certificates(certificate).map_err(|_| CredentialsError::NotPem("certificate"))?;
        let key = private_key(key).map_err(|_| CredentialsError::NotPem("key"))?;
        check_key(&chain, &key).map_err(unusable("the key does not match the certificate"))?;
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(roots.iter().cloned());
        let problem = if trusted.is_empty() {
            "the CA cannot be used"
        } else {
            "the certificate is not issued by this CA, or is not valid at this time"
        };
        check_issued(&chain, Arc::new(trusted)).map_err(unusable(problem))?;
        Ok(Credentials {
            cluster: cluster_of(&roots[0]).map_err(|why| CredentialsError::Names("CA", why))?,
            name: certified_name(&chain[0]).map_err(|why| CredentialsError::Names("certificate", why))?,
            key: Arc::new(key),
            roots,
            chain,
            files: None,
        })
    }
}

/// Returns all certificates in `pem`. There is at least one.
///
/// # Errors
///
/// Fails if the data is malformed or holds no certificate.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(PemError::Malformed("no CERTIFICATE section".to_owned())),
        Ok(all) => Ok(all),
        Err(error) => Err(PemError::Malformed(error.to_string())),
    }
}

/// Returns the first private key in `pem`.
///
/// # Errors
///
/// Fails if the data is malformed, or holds no key without a passphrase.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    // PKCS #8 marks an encrypted key in its label, and OpenSSL's traditional format marks it in a header.
    let is_marker = |line: &str| line.contains("BEGIN ENCRYPTED") || line.ends_with("4,ENCRYPTED");
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| {
        if String::from_utf8_lossy(pem).lines().any(is_marker) {
            PemError::Encrypted
        } else {
            PemError::Malformed(error.to_string())
        }
    })
}

/// Checks that `key` belongs to the first certificate of `chain`.
///
/// # Errors
///
/// Returns [`rustls::Error::InconsistentKeys`] if it does not, and another error if the key cannot be used.
pub fn check_key(chain: &[CertificateDer<'static>], key: &PrivateKeyDer<'_>) -> Result<(), rustls::Error> {
    CertifiedKey::from_der(chain.to_vec(), key.clone_key(), &default_provider()).map(drop)
}

/// Checks `chain` as a node with the `trusted` CAs does when it accepts a connection.
///
/// # Errors
///
/// Returns [`rustls::Error::InvalidCertificate`] with the reason if the node would reject the certificate. Also
/// fails if `chain` or `trusted` is empty.
pub fn check_issued(chain: &[CertificateDer<'_>], trusted: Arc<RootCertStore>) -> Result<(), rustls::Error> {
    let (own, intermediates) = chain
        .split_first()
        .ok_or(rustls::Error::NoCertificatesPresented)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(trusted, Arc::new(default_provider())).build();
    let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
    verifier
        .verify_client_cert(own, intermediates, UnixTime::now())
        .map(drop)
}

fn unusable(problem: &'static str) -> impl FnOnce(rustls::Error) -> CredentialsError {
    move |error| CredentialsError::Unusable(problem, error.to_string())
}
