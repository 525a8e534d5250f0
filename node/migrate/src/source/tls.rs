//! The settings for TLS with a source, and the check of its certificate.
//!
//! The rules of the web reject certificates that are common for Redis. So the check also accepts a
//! self-signed certificate that is itself given as the CA, a name that is only in the common name, and X.509
//! version 1 (`x509v1.rs`). A node of a Redis Cluster may have the name in the URL, because nodes often
//! announce only their IP addresses.

use super::x509v1::{V1Certificate, has_signed};
use flotilla_backup::{Error, ErrorKind, Result};
use flotilla_files::certificate::CertificateFields;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, InconsistentKeys, RootCertStore, SignatureScheme,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

/// The loaded settings for TLS.
pub(super) type Tls = Arc<ClientConfig>;

/// The choices for a connection with TLS.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// The certificates that may have signed the server's, or `None` for those of the operating system.
    pub ca: Option<PathBuf>,
    /// The client's certificate and its key, if the server requires one.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether the server's certificate may be for another name than the one that is dialed.
    pub accepts_any_name: bool,
}

impl TlsOptions {
    /// Reads the files for a source whose URL names `host`.
    pub(super) fn load(&self, host: &str) -> Result<Tls> {
        let given = self.ca.as_deref().map(certificates).transpose()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            given
                .clone()
                .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs),
        );
        let provider = aws_lc_rs::default_provider();
        let verifier = SourceVerifier {
            roots,
            given: given.unwrap_or_default(),
            url_name: ServerName::try_from(host.to_owned()).ok(),
            accepts_any_name: self.accepts_any_name,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("the provider supports them")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some((chain, key)) = &self.identity else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        let secret = PrivateKeyDer::from_pem_slice(&read_pem(key)?).map_err(|error| unusable(key, error))?;
        let identity = certified_key(certificates(chain)?, secret, builder.crypto_provider())
            .map_err(|error| unusable(chain, error))?;
        let resolver = Arc::new(SingleCertAndKey::from(identity));
        Ok(Arc::new(builder.with_client_cert_resolver(resolver)))
    }
}

/// Returns the client's `chain` with its key. Fails unless the first certificate is for that key.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    secret: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, rustls::Error> {
    let Some(old) = chain.first().and_then(V1Certificate::parse) else {
        return CertifiedKey::from_der(chain, secret, provider);
    };
    // rustls rejects version 1 when it compares the keys, so they are compared here.
    let key = provider.key_provider.load_private_key(secret)?;
    if key.public_key().is_some_and(|public| public[..] != old.key[..]) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read_pem(path)?).collect();
    let read = Some(read.map_err(|error| unusable(path, error))?);
    read.filter(|read| !read.is_empty())
        .ok_or_else(|| unusable(path, "it has no certificate in PEM"))
}

fn read_pem(path: &Path) -> Result<Vec<u8>> {
    flotilla_files::text::read(path).map_err(|error| unusable(path, error))
}

fn unusable(path: &Path, problem: impl fmt::Display) -> Error {
    Error::new(
        ErrorKind::Configuration,
        format!("cannot use {}: {problem}", path.display()),
    )
}

/// Returns the description of a failed handshake, with its remedy.
pub(super) fn explain(error: &io::Error) -> String {
    let remedy = match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
    {
        _ if error.kind() == io::ErrorKind::WouldBlock => {
            return "it does not answer the TLS handshake, so try redis://".to_owned();
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => "use a name of its certificate in the URL, or add --source-any-name",
        Some(rustls::Error::InvalidCertificate(problem)) if is_outdated(problem) => {
            "check the dates of its certificate"
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            "check that --source-ca names the CA that has signed its certificate"
        }
        _ => "check that the port has TLS, and whether it needs --source-cert",
    };
    format!("the TLS handshake failed ({error}), so {remedy}")
}

fn is_outdated(problem: &CertificateError) -> bool {
    matches!(
        problem,
        CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
    )
}

#[derive(Debug)]
struct SourceVerifier {
    roots: RootCertStore,
    /// The certificates in the file of the CA.
    given: Vec<CertificateDer<'static>>,
    url_name: Option<ServerName<'static>>,
    accepts_any_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Checks that `certificate` is for `name`. Its common name counts only if it has no other names.
fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), rustls::Error> {
    if V1Certificate::parse(certificate).is_some() {
        if has_common_name(certificate, &name.to_str()) {
            return Ok(());
        }
        return Err(CertificateError::NotValidForName.into());
    }
    match verify_server_name(&ParsedCertificate::try_from(certificate)?, name) {
        Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        })) if presented.is_empty() && has_common_name(certificate, &name.to_str()) => Ok(()),
        outcome => outcome,
    }
}

fn has_common_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let names = CertificateFields::parse(certificate).and_then(CertificateFields::common_names);
    names.is_some_and(|names| {
        names
            .iter()
            .any(|(_, found)| found.eq_ignore_ascii_case(name.as_bytes()))
    })
}

impl SourceVerifier {
    /// Checks the dates of `certificate`, and that it is either given as the CA or signed by a trusted one.
    fn check_issuer(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let is_given = self.given.iter().any(|given| given[..] == certificate[..]);
        let algorithms = self.algorithms.all;
        if let Some(old) = V1Certificate::parse(certificate) {
            old.check_dates(now)?;
            if is_given || self.roots.roots.iter().any(|ca| old.is_issued_by(ca, algorithms)) {
                return Ok(());
            }
            return Err(CertificateError::UnknownIssuer.into());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
        {
            // The dates are checked first, so any other problem implies that they are right.
            Err(rustls::Error::InvalidCertificate(problem)) if is_given && !is_outdated(&problem) => Ok(()),
            outcome => outcome,
        }
    }
}

impl ServerCertVerifier for SourceVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check_issuer(end_entity, intermediates, now)?;
        let has_url_name = |name: &ServerName<'_>| check_name(end_entity, name).is_ok();
        if !self.accepts_any_name && !self.url_name.as_ref().is_some_and(has_url_name) {
            check_name(end_entity, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let Some(old) = V1Certificate::parse(certificate) else {
            return verify_tls12_signature(message, certificate, signature, &self.algorithms);
        };
        let is_valid = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signature.scheme
                && algorithms
                    .iter()
                    .any(|algorithm| has_signed(&old.key, *algorithm, message, signature.signature()))
        });
        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match V1Certificate::parse(certificate) {
            Some(old) => verify_tls13_signature_with_raw_key(message, &old.key, signature, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
