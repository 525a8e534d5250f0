//! Checks a certificate of X.509 version 1, which rustls rejects.
//!
//! Before OpenSSL 3.2, `openssl x509 -req` writes this version unless it gets a file of extensions, so many
//! private Redis servers have one. It has no extensions, so only its dates, its signature and its common
//! name can be checked. A trusted CA must have signed it directly, because no chain is built.

use chrono::NaiveDateTime;
use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime};
use std::ops::RangeInclusive;

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;

/// The fields of a certificate of version 1.
pub(super) struct V1Certificate<'c> {
    /// The whole element that the issuer has signed.
    signed: &'c [u8],
    algorithm: &'c [u8],
    signature: &'c [u8],
    issuer: &'c [u8],
    /// The first and the last valid second since 1970.
    validity: RangeInclusive<i64>,
    /// The whole element with the subject's public key.
    key: &'c [u8],
}

impl<'c> V1Certificate<'c> {
    /// Parses a certificate in DER. Returns `None` if it is malformed or has another version.
    pub(super) fn parse(mut der: &'c [u8]) -> Option<V1Certificate<'c>> {
        let whole = element(&mut der, SEQUENCE)?;
        let mut rest = whole;
        let mut fields = element(&mut rest, SEQUENCE)?;
        let signed = &whole[..whole.len() - rest.len()];
        // Later versions have their number before the serial number.
        element(&mut fields, INTEGER)?;
        let algorithm = element(&mut fields, SEQUENCE)?;
        let issuer = element(&mut fields, SEQUENCE)?;
        let mut dates = element(&mut fields, SEQUENCE)?;
        let _subject = element(&mut fields, SEQUENCE)?;
        let _repeated_algorithm = element(&mut rest, SEQUENCE)?;
        Some(V1Certificate {
            signed,
            algorithm,
            signature: bits(&mut rest)?,
            issuer,
            validity: seconds(&mut dates)?..=seconds(&mut dates)?,
            key: fields,
        })
    }

    pub(super) fn public_key(&self) -> SubjectPublicKeyInfoDer<'c> {
        SubjectPublicKeyInfoDer::from(self.key)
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
        let key: &[u8] = &ca.subject_public_key_info;
        let has_signed = |algorithm: &dyn SignatureVerificationAlgorithm| {
            algorithm.signature_alg_id()[..] == *self.algorithm
                && verify(algorithm, key, self.signed, self.signature).is_some()
        };
        ca.name_constraints.is_none()
            && ca.subject[..] == *self.issuer
            && algorithms.iter().any(|algorithm| has_signed(*algorithm))
    }

    /// Returns `true` if the certificate's key has made this `signature` of `message` with `algorithm`.
    pub(super) fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let mut rest = self.key;
        element(&mut rest, SEQUENCE).is_some_and(|key| verify(algorithm, key, message, signature).is_some())
    }
}

/// Returns `Some` if `signature` is that of `message`. `key` is the content of a `SubjectPublicKeyInfo`.
fn verify(
    algorithm: &dyn SignatureVerificationAlgorithm,
    mut key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Option<()> {
    if algorithm.public_key_alg_id()[..] != *element(&mut key, SEQUENCE)? {
        return None;
    }
    algorithm
        .verify_signature(bits(&mut key)?, message, signature)
        .ok()
}

/// Consumes the next element of `input`, and returns its content if it has this `tag`.
fn element<'c>(input: &mut &'c [u8], tag: u8) -> Option<&'c [u8]> {
    let (length, rest) = match input.strip_prefix(&[tag])? {
        [length @ 0..=0x7f, rest @ ..] => (u16::from(*length), rest),
        [0x81, length, rest @ ..] => (u16::from(*length), rest),
        [0x82, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(usize::from(length))?;
    *input = rest;
    Some(content)
}

/// Consumes a string of bits that consists of whole bytes, and returns them.
fn bits<'c>(input: &mut &'c [u8]) -> Option<&'c [u8]> {
    element(input, BIT_STRING)?.strip_prefix(&[0])
}

/// Consumes a time, and returns it in seconds since 1970.
fn seconds(input: &mut &[u8]) -> Option<i64> {
    let (century, digits) = match element(input, UTC_TIME) {
        Some(digits @ [b'0'..=b'4', ..]) => ("20", digits),
        Some(digits) => ("19", digits),
        None => ("", element(input, GENERALIZED_TIME)?),
    };
    let text = format!("{century}{}", str::from_utf8(digits).ok()?);
    let time = NaiveDateTime::parse_from_str(&text, "%Y%m%d%H%M%SZ").ok()?;
    Some(time.and_utc().timestamp())
}
