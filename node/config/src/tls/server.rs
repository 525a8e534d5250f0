//! Loads the TLS configuration of the Redis and HTTP ports.
//!
//! Unlike the certificates of the QUIC port, these may come from any CA, and need no special names.

use super::{
    Files, TlsError, check_key, explain, provider, read_certificates, read_key, roots, unacceptable,
};
use crate::options::{CertOptions, ClientCertificates};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// The TLS configurations of a node's TCP ports, and the certificates from which they were built.
pub struct ServerConfigs {
    pub resp: Arc<ServerConfig>,
    /// The configuration of the HTTP port, which never requests a client certificate.
    pub http: Arc<ServerConfig>,
    /// The certificate that both ports present, followed by its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    /// The CAs of Redis clients. Empty if no client certificates are requested.
    pub client_roots: Vec<CertificateDer<'static>>,
}

impl ServerConfigs {
    /// Returns the files that [`ServerConfigs::load`] reads.
    pub fn files(certs: &CertOptions, clients: ClientCertificates) -> Vec<&Path> {
        let ca = (clients != ClientCertificates::None).then(|| certs.client_ca());
        [certs.server_cert(), certs.server_key()]
            .into_iter()
            .chain(ca)
            .collect()
    }

    /// Reads and checks the files that `certs` names.
    pub fn load(certs: &CertOptions, clients: ClientCertificates) -> Result<ServerConfigs, TlsError> {
        let files = Files {
            certificate: certs.server_cert().to_owned(),
            key: certs.server_key().to_owned(),
        };
        let chain = read_certificates(&files.certificate, "flotilla cert node")?;
        let key = read_key(&files.key, "flotilla cert node")?;
        check_key(&chain, &key, &files)?;
        check_usable(&chain[0], &files.certificate)?;
        let client_roots = match clients {
            ClientCertificates::None => Vec::new(),
            _ => read_certificates(certs.client_ca(), "flotilla cert ca")?,
        };
        let config = |verifier| {
            let mut config = ServerConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .expect("the provider supports TLS 1.2 and 1.3")
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain.clone(), key.clone_key())
                .map_err(|error| unacceptable(&files.certificate, error.to_string()))?;
            // A resumed session would skip the check of the client's certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok::<_, TlsError>(Arc::new(config))
        };
        Ok(ServerConfigs {
            resp: config(verifier(certs.client_ca(), &client_roots, clients)?)?,
            http: config(WebPkiClientVerifier::no_client_auth())?,
            chain,
            client_roots,
        })
    }
}

/// Checks that `certificate` is valid at this time, and that a server may use it.
///
/// Its CA is not known here, so the verification always fails. It checks the certificate itself before it looks
/// for the issuer, and only the errors of that first step count.
fn check_usable(certificate: &CertificateDer<'_>, path: &Path) -> Result<(), TlsError> {
    use CertificateError as E;
    let no_roots = RootCertStore::empty();
    let algorithms = provider().signature_verification_algorithms.all;
    let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
        verify_server_cert_signed_by_trust_anchor(&parsed, &no_roots, &[], UnixTime::now(), algorithms)
    });
    match &verified {
        Err(rustls::Error::InvalidCertificate(
            E::ExpiredContext { .. } | E::NotValidYetContext { .. } | E::InvalidPurposeContext { .. },
        )) => explain(verified, path, path, ("server", "serverAuth")),
        _ => Ok(()),
    }
}

fn verifier(
    path: &Path,
    trusted: &[CertificateDer<'static>],
    clients: ClientCertificates,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(path, trusted)?, provider());
    let built = match clients {
        ClientCertificates::None => return Ok(WebPkiClientVerifier::no_client_auth()),
        ClientCertificates::Optional => builder.allow_unauthenticated().build(),
        ClientCertificates::Required => builder.build(),
    };
    built.map_err(|error| unacceptable(path, error.to_string()))
}
