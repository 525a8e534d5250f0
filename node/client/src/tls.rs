//! The client's configuration for mutual TLS: the CAs that it trusts, and its own certificate and key.

mod verifier;

use crate::internal::protocol::ALPN;
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use verifier::NodeVerifier;

/// The reason why the certificates cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read, or does not contain the expected kind of PEM data.
    #[error("{path}: {why}")]
    File {
        /// The file's path, or `<ca>`, `<cert>` or `<key>` for PEM data from memory.
        path: PathBuf,
        /// A description of the problem.
        why: String,
    },
    /// The TLS library rejected the certificates or the key, for example because they do not match.
    #[error("certificates: {0}")]
    Unusable(#[from] rustls::Error),
    /// The TLS configuration has no cipher suite that QUIC can use.
    #[error("certificates: no cipher suite for QUIC")]
    NoSuite,
}

/// The cluster's CA, and the certificate and key of this client.
#[derive(Clone)]
pub struct Tls {
    config: Arc<quinn::crypto::rustls::QuicClientConfig>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

/// A function that returns the text of a file.
type ReadFile = fn(&Path) -> std::io::Result<Vec<u8>>;

/// PEM data, with the name to show for it in errors.
struct Pem<'a> {
    name: &'a Path,
    text: Cow<'a, [u8]>,
}

fn wrong(name: &Path, why: impl ToString) -> TlsError {
    TlsError::File {
        path: name.to_path_buf(),
        why: why.to_string(),
    }
}

impl<'a> Pem<'a> {
    fn of_file(name: &'a Path, read: ReadFile) -> Result<Pem<'a>, TlsError> {
        let text = read(name)
            .map_err(|error| wrong(name, pem::Error::Io(error)))?
            .into();
        Ok(Pem { name, text })
    }

    fn in_memory(name: &'a str, text: &'a [u8]) -> Pem<'a> {
        let name = Path::new(name);
        let text = text.into();
        Pem { name, text }
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match CertificateDer::pem_slice_iter(&self.text).collect::<Result<Vec<_>, _>>() {
            Ok(none) if none.is_empty() => Err(self.lacks("a certificate")),
            found => found.map_err(|error| wrong(self.name, error)),
        }
    }

    /// Returns the error for data that does not contain the `expected` item.
    fn lacks(&self, expected: &str) -> TlsError {
        let found = if self.has("PRIVATE KEY-----") {
            "a private key"
        } else if self.has("CERTIFICATE-----") {
            "a certificate"
        } else {
            "neither a certificate nor a private key"
        };
        wrong(
            self.name,
            format!("expected {expected} in PEM format, but found {found}"),
        )
    }

    fn has(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.text).contains(text)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        const ENCRYPTED: &str = "the key is encrypted with a passphrase; remove the passphrase with `openssl pkey -in OLD -out NEW`";
        PrivateKeyDer::from_pem_slice(&self.text).map_err(|error| match error {
            // An encrypted key contains this word, both in PKCS #8 and in OpenSSL's traditional format.
            _ if self.has("ENCRYPTED") => wrong(self.name, ENCRYPTED),
            pem::Error::NoItemsFound => self.lacks("a private key"),
            other => wrong(self.name, other),
        })
    }
}

impl Tls {
    /// Loads the CA certificate, the client's certificate and its private key from PEM files.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or lacks the expected PEM data, if the key has a passphrase, or if the
    /// TLS library rejects the certificates or the key.
    pub fn from_files(ca: &Path, cert: &Path, key: &Path) -> Result<Tls, TlsError> {
        Tls::read_with(|path| std::fs::read(path), ca, cert, key)
    }

    /// Loads the files of [`Self::from_files`] through `read`, and fails in the same cases.
    #[doc(hidden)]
    pub fn read_with(read: ReadFile, ca: &Path, cert: &Path, key: &Path) -> Result<Tls, TlsError> {
        Tls::new(
            Pem::of_file(ca, read)?.certificates()?,
            Pem::of_file(cert, read)?.certificates()?,
            Pem::of_file(key, read)?.key()?,
        )
    }

    /// Parses the CA certificate, the client's certificate and its private key from PEM data in memory, such
    /// as environment variables or a secret store.
    ///
    /// # Errors
    ///
    /// Fails if an argument lacks the expected PEM data, if the key has a passphrase, or if the TLS library
    /// rejects the certificates or the key.
    pub fn from_pem(
        ca: impl AsRef<[u8]>,
        cert: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Tls, TlsError> {
        Tls::new(
            Pem::in_memory("<ca>", ca.as_ref()).certificates()?,
            Pem::in_memory("<cert>", cert.as_ref()).certificates()?,
            Pem::in_memory("<key>", key.as_ref()).key()?,
        )
    }

    /// Creates the configuration from DER-encoded certificates and a private key.
    ///
    /// # Errors
    ///
    /// Fails if the TLS library rejects the certificates or the key.
    pub fn from_der(
        ca: CertificateDer<'static>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Tls, TlsError> {
        Tls::new(vec![ca], chain, key)
    }

    /// Builds the QUIC configuration. It accepts several CAs, so that one can be rotated without downtime.
    fn new(
        trusted: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Tls, TlsError> {
        let mut roots = RootCertStore::empty();
        trusted.into_iter().try_for_each(|root| roots.add(root))?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        // The first use of the random generator collects entropy for about 0.1 s of CPU time. On a busy
        // machine, that could use up the timeout of the first connection.
        provider
            .secure_random
            .fill(&mut [0])
            .map_err(rustls::Error::from)?;
        let algorithms = provider.signature_verification_algorithms;
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(NodeVerifier { roots, algorithms }))
            .with_client_auth_cert(chain, key)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        let config =
            quinn::crypto::rustls::QuicClientConfig::try_from(config).map_err(|_| TlsError::NoSuite)?;
        Ok(Tls {
            config: Arc::new(config),
        })
    }

    pub(crate) fn config(&self) -> Arc<quinn::crypto::rustls::QuicClientConfig> {
        self.config.clone()
    }
}
