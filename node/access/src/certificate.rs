//! The facts about a verified client certificate that access control needs.

use crate::digest::{Digest, NotADigest};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use webpki::EndEntityCert;

/// A certificate that a TLS handshake has verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The node or client to which the certificate was issued.
    pub holder: Holder,
    /// The fingerprint of the certificate's public key.
    pub fingerprint: Fingerprint,
}

/// The party to which a certificate was issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The node of the cluster with this ID.
    Node(u64),
    /// The node with this ID, on a port that may trust another CA. It counts as a client that no user names.
    NodeAsClient(u64),
    /// A client, with its name as given to `flotilla cert client`.
    Client(String),
}

/// The SHA-256 digest of a certificate's public key, in the DER form of `SubjectPublicKeyInfo`. A certificate
/// that is renewed with the same key keeps its fingerprint, so a revocation covers it too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(Digest);

impl Fingerprint {
    /// Returns the fingerprint of a certificate, or `None` if it cannot be parsed.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Fingerprint> {
        let parsed = EndEntityCert::try_from(certificate).ok()?;
        Some(Fingerprint(Digest::of(&parsed.subject_public_key_info())))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

/// Also accepts upper case and the colons that OpenSSL prints.
impl FromStr for Fingerprint {
    type Err = NotADigest;

    fn from_str(text: &str) -> Result<Fingerprint, NotADigest> {
        text.replace(':', "")
            .to_ascii_lowercase()
            .parse()
            .map(Fingerprint)
    }
}
