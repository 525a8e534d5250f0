//! The encodings of a backup's files. Nothing in this module does I/O.
//!
//! Every later version must read what this version writes. `docs/reference/backup-format.md` is the
//! specification, and a test checks its examples.

pub(crate) mod block;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod id;
mod index;
mod json;
pub mod legacy;
mod manifest;
mod purpose;
pub(crate) mod record;
mod tenant;

pub use id::{BackupId, CLOCK_TOLERANCE_MS, FLUSH_LEAD_MS, format_time, is_future};
pub use index::{Index, Part};
pub use manifest::{Contents, Counts, LeftOut, Manifest, Scope, StoredFile};
pub(crate) use purpose::{Criterion, RestoreTarget};
pub use purpose::{Purpose, RestoreIdentity};
pub use record::{Key, Record, State};
pub use tenant::{BackupTenant, DEFAULT_TENANT};

use crate::error::{Error, ErrorKind};

/// The version of the format of parts, of indexes, and of the manifests of backups that have all their keys.
pub const FORMAT: u32 = 1;
/// The version of the manifest of a backup that lacks fenced keys. Release 0.1.2 must refuse such a backup,
/// because it ignores `left_out`.
const FORMAT_LACKING_KEYS: u32 = 2;
/// The version of the manifest of a backup with tenants. Release 0.1.4 must refuse such a backup, because it would take
/// their keys for those of one database.
const FORMAT_WITH_TENANTS: u32 = 3;
/// The end of the name of an encrypted file.
pub(crate) const ENCRYPTED_SUFFIX: &str = ".age";

/// The reason why a file cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The file is damaged in the given way.
    Damaged(String),
    /// The file is intact, but uses the given feature of a newer format.
    Newer(String),
}

impl DecodeError {
    pub(crate) fn damaged(how: impl ToString) -> DecodeError {
        DecodeError::Damaged(how.to_string())
    }

    /// Converts this error into one that names the `file`.
    pub fn in_file(self, file: &str) -> Error {
        match self {
            DecodeError::Damaged(how) => Error::new(ErrorKind::Damaged, format!("{file} is damaged: {how}"))
                .with_hint("run `flotilla backup verify` to find the newest sound backup"),
            DecodeError::Newer(feature) => Error::new(
                ErrorKind::NewerFormat,
                format!("{file} was written by a newer version of Flotilla: it has {feature}"),
            )
            .with_hint("use the version that wrote the backup, or a later one"),
        }
    }
}

/// Accepts the versions of the format up to `highest`.
fn check_format(format: u64, highest: u32) -> Result<(), DecodeError> {
    match format {
        0 => Err(DecodeError::damaged("it has format 0")),
        _ if format <= u64::from(highest) => Ok(()),
        _ => Err(DecodeError::Newer(format!(
            "format {format}, but this version reads up to format {highest}"
        ))),
    }
}

/// Returns the SHA-256 hash of `bytes` in lower-case hexadecimal digits.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes))
}

/// Returns `true` if `text` has the form of a [`random_tag`].
pub(crate) fn is_tag(text: &str) -> bool {
    text.len() == 8
        && text
            .bytes()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns eight random hexadecimal digits, which make a name unique.
pub(crate) fn random_tag() -> String {
    format!("{:08x}", rand::random::<u32>())
}

#[cfg(test)]
mod tests;
