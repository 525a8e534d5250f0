//! Checks a certificate of X.509 version 1, which rustls rejects.
//!
//! Before OpenSSL 3.2, `openssl x509 -req` writes this version unless it gets a file of extensions, so many
//! private Redis servers have one. It has no extensions, so only its dates, its signature and its common
//! name can be checked. A trusted CA must have signed it directly, because no chain is built.

use chrono::NaiveDateTime;
use rustls::CertificateError;
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use std::ops::RangeInclusive;
use webpki::{RawPublicKeyEntity, anchor_from_trusted_cert, spki_for_anchor};
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_UTCTIME};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader};

/// The fields of a certificate of version 1.
pub(super) struct V1Certificate {
    /// The encoding of the fields that the issuer has signed.
    signed: Vec<u8>,
    fields: SignedFields,
    signature: Vec<u8>,
    /// The subject's public key.
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

/// The signed fields that webpki does not return.
struct SignedFields {
    algorithm: Vec<u8>,
    issuer: Vec<u8>,
    /// The first and the last valid second since 1970.
    validity: RangeInclusive<i64>,
}

impl V1Certificate {
    /// Parses a certificate. Returns `None` if it is malformed or has another version.
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Option<V1Certificate> {
        // This also checks the lengths of all fields, which can overflow in yasna when it skips a field.
        let key = spki_for_anchor(&anchor_from_trusted_cert(certificate).ok()?);
        let parsed = yasna::parse_der(certificate, |whole| {
            whole.read_sequence(|parts| {
                let (fields, signed) = parts.next().read_with_buffer(read_signed_fields)?;
                let _repeated_algorithm = parts.next().read_der()?;
                Ok((fields, signed.to_vec(), parts.next().read_tagged_der()?))
            })
        });
        let (fields, signed, bits) = parsed.ok()?;
        Some(V1Certificate {
            signed,
            fields,
            // A string of bits begins with the number of its unused bits.
            signature: bits.value().strip_prefix(&[0])?.to_vec(),
            key,
        })
    }

    /// Fails unless the certificate is valid at the time `now`.
    pub(super) fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = now.as_secs().cast_signed();
        if now < *self.fields.validity.start() {
            Err(CertificateError::NotValidYet)
        } else if now > *self.fields.validity.end() {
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
                    && has_signed(&spki_for_anchor(ca), *algorithm, &self.signed, &self.signature)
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

fn read_signed_fields(reader: BERReader<'_, '_>) -> ASN1Result<SignedFields> {
    reader.read_sequence(|fields| {
        // Later versions fail here, because their number comes first.
        let _serial_number = fields.next().read_bigint_bytes()?;
        let algorithm = fields.next().read_tagged_der()?.value().to_vec();
        let issuer = fields.next().read_tagged_der()?.value().to_vec();
        let validity = fields.next().read_sequence(|dates| {
            let first = read_seconds(dates.next())?;
            let last = read_seconds(dates.next())?;
            Ok(first..=last)
        })?;
        let _subject = fields.next().read_der()?;
        let _key = fields.next().read_der()?;
        Ok(SignedFields {
            algorithm,
            issuer,
            validity,
        })
    })
}

/// Reads a time in either form, and returns it in seconds since 1970.
fn read_seconds(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    let has_century = reader.lookahead_tag()? == TAG_GENERALIZEDTIME;
    let tag = if has_century {
        TAG_GENERALIZEDTIME
    } else {
        TAG_UTCTIME
    };
    let digits = reader.read_tagged_implicit(tag, read_text)?;
    let century = match digits.as_bytes() {
        _ if has_century => "",
        [b'0'..=b'4', ..] => "20",
        _ => "19",
    };
    NaiveDateTime::parse_from_str(&format!("{century}{digits}"), "%Y%m%d%H%M%SZ")
        .map(|time| time.and_utc().timestamp())
        .map_err(|_| ASN1Error::new(ASN1ErrorKind::Invalid))
}

fn read_text(reader: BERReader<'_, '_>) -> ASN1Result<String> {
    Ok(String::from_utf8_lossy(&reader.read_bytes()?).into_owned())
}
