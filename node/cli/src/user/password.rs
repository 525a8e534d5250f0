//! Generates passwords, and reads them from files. Only the hash of a password is sent to the cluster.

use crate::small_file;
use flotilla_access::{PasswordHash, random_bytes};
use flotilla_config::exit::{Code, Failure};
use std::path::Path;

/// The minimum length of a password that a person has chosen, in bytes. The cluster stores a fast hash, which does
/// not protect a short password.
const BYTES_MIN: usize = 16;

/// A new password of a user.
pub(crate) struct Password {
    hash: PasswordHash,
    /// The password itself, if this command has generated it and so must print it.
    pub(crate) generated: Option<String>,
}

impl Password {
    /// Reads the password from `file`, or generates one with 256 random bits if there is no file.
    pub(crate) fn new(file: Option<&Path>) -> Result<Password, Failure> {
        let Some(file) = file else {
            let text = hex::encode(random_bytes::<32>());
            return Ok(Password {
                hash: PasswordHash::of(text.as_bytes()),
                generated: Some(text),
            });
        };
        let text = small_file::read(file)?;
        let password = parse(&text).map_err(|problem| {
            Failure::new(
                Code::Usage,
                format!("the password in {} {problem}", small_file::name(file)),
            )
            .hint("nothing was changed; correct the file, or let the command generate a password")
        })?;
        Ok(Password {
            hash: PasswordHash::of(password),
            generated: None,
        })
    }

    /// Returns the ACL rule that adds this password.
    pub(crate) fn rule(&self) -> String {
        format!("#{}", self.hash)
    }
}

/// Returns the only line of `text`, or the end of a sentence that says why it is not acceptable.
fn parse(mut text: &[u8]) -> Result<&[u8], String> {
    while let [line @ .., b'\r' | b'\n'] = text {
        text = line;
    }
    if text.contains(&0) {
        Err("has a zero byte, as UTF-16 without a byte order mark does".to_owned())
    } else if text.contains(&b'\n') || text.contains(&b'\r') {
        Err("has several lines".to_owned())
    } else if text.trim_ascii() != text {
        Err("starts or ends with a space".to_owned())
    } else if text.len() < BYTES_MIN {
        Err(format!("is too short: it needs at least {BYTES_MIN} bytes"))
    } else {
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_one_long_line() {
        for text in [
            "sixteen bytes ok",
            "sixteen bytes ok\n",
            "sixteen bytes ok\r\n\r\n",
        ] {
            assert_eq!(parse(text.as_bytes()), Ok(&b"sixteen bytes ok"[..]));
        }
        for text in [
            "",
            "fifteen bytes!!\n",
            "sixteen bytes ok \n",
            "app\nsixteen bytes ok",
            "U\0T\0F\0-\0t\0e\0x\0t\0",
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
