//! Checks a certificate of X.509 version 1, which rustls rejects.
//!
//! Before OpenSSL 3.2, `openssl x509 -req` writes this version unless it gets a file of extensions, so many
//! private Redis servers have one. It has no extensions, so only its dates, its signature and its common
//! name can be checked. A trusted CA must have signed it directly, because no chain is built.

use flotilla_files::certificate::CertificateFields;
use rustls::CertificateError;
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use std::ops::RangeInclusive;
use webpki::{RawPublicKeyEntity, anchor_from_trusted_cert, spki_for_anchor};

/// The fields of a certificate of version 1.
pub(super) struct V1Certificate<'a> {
    fields: CertificateFields<'a>,
    /// The first and the last valid second since 1970.
    validity: RangeInclusive<i64>,
    signature: &'a [u8],
    /// The subject's public key.
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

impl<'a> V1Certificate<'a> {
    /// Parses a certificate. Returns `None` if it is malformed or has another version.
    pub(super) fn parse(certificate: &'a CertificateDer<'_>) -> Option<V1Certificate<'a>> {
        let fields = CertificateFields::parse(certificate).filter(|fields| fields.is_version_1)?;
        Some(V1Certificate {
            fields,
            validity: fields.validity()?,
            signature: fields.signature()?,
            // This also rejects a certificate with further fields.
            key: spki_for_anchor(&anchor_from_trusted_cert(certificate).ok()?),
        })
    }

    /// Fails unless the certificate is valid at the time `now`.
    pub(super) fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = now.as_secs().cast_signed();
        if now < *self.validity.start() {
            Err(CertificateError::NotValidYet)
        } else if now > *self.validity.end() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }

    /// Returns `true` if `ca` has signed the certificate with one of `algorithms`. A CA with constraints on
    /// names never counts, because they are not checked.
    pub(super) fn is_issued_by(
        &self,
        ca: &TrustAnchor<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        ca.name_constraints.is_none()
            && ca.subject[..] == self.fields.issuer[..]
            && algorithms.iter().any(|algorithm| {
                algorithm.signature_alg_id()[..] == self.fields.algorithm[..]
                    && has_signed(
                        &spki_for_anchor(ca),
                        *algorithm,
                        self.fields.signed,
                        self.signature,
                    )
            })
    }
}

/// Returns `true` if `key` has made this `signature` of `message` with `algorithm`.
pub(super) fn has_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key)
        .is_ok_and(|key| key.verify_signature(algorithm, message, signature).is_ok())
}
