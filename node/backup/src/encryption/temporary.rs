//! A key that exists only in the memory of this process.
//!
//! A backup has only public keys, so it cannot read the files that it encrypts with `age`. The files that it must
//! read again are encrypted with this key instead. They become unreadable when the process ends.

use crate::error::{Error, ErrorKind, Result};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;

/// A random key for AES-256-GCM.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct TemporaryKey([u8; 32]);

impl TemporaryKey {
    pub(super) fn generate() -> TemporaryKey {
        TemporaryKey(random())
    }

    /// Returns the encrypted bytes, followed by their tag and a random nonce.
    pub(super) fn encrypt(&self, plain: &[u8]) -> Bytes {
        let nonce: [u8; NONCE_LEN] = random();
        let mut sealed = Vec::with_capacity(plain.len() + AES_256_GCM.tag_len() + NONCE_LEN);
        sealed.extend_from_slice(plain);
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed)
            .expect("a part is far below the size limit of the cipher");
        sealed.extend_from_slice(&nonce);
        sealed.into()
    }

    /// Returns the bytes from which [`TemporaryKey::encrypt`] has made `sealed`.
    pub(super) fn decrypt(&self, mut sealed: Vec<u8>) -> Result<Bytes> {
        let opened = sealed
            .split_last_chunk_mut::<NONCE_LEN>()
            .and_then(|(body, nonce)| {
                let nonce = Nonce::assume_unique_for_key(*nonce);
                Some(self.cipher().open_in_place(nonce, Aad::empty(), body).ok()?.len())
            });
        let damaged = || {
            Error::new(
                ErrorKind::Damaged,
                "a temporary file of the backup cannot be decrypted",
            )
        };
        sealed.truncate(opened.ok_or_else(damaged)?);
        Ok(sealed.into())
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0).expect("the key has the cipher's length"))
    }
}

impl std::fmt::Debug for TemporaryKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TemporaryKey")
    }
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has a source of randomness");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_decrypts_an_intact_file() {
        let key = TemporaryKey::generate();
        let sealed = key.encrypt(b"a secret value");
        assert!(!sealed.starts_with(b"a secret") && sealed != key.encrypt(b"a secret value"));
        assert_eq!(key.decrypt(sealed.to_vec()).unwrap(), "a secret value");
        assert!(TemporaryKey::generate().decrypt(sealed.to_vec()).is_err());
        assert!((0..sealed.len()).all(|length| key.decrypt(sealed[..length].to_vec()).is_err()));
    }
}
