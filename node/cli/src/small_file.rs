//! Reads a text file that a person has written, such as a password or a list of users.

use flotilla_backup::lines::as_utf8;
use flotilla_config::exit::{Code, Failure};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The maximum size of a file, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// Returns the name of the input for a message.
pub(super) fn name(path: &Path) -> String {
    if path == Path::new("-") {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    }
}

/// Returns the content of `path`, or of standard input for `-`. Converts UTF-16 to UTF-8, and removes a byte order
/// mark.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let text = if path == Path::new("-") {
        read_text(io::stdin().lock())
    } else {
        File::open(path).and_then(read_text)
    };
    text.map_err(|error| {
        let is_missing = error.kind() == ErrorKind::NotFound;
        let code = if is_missing { Code::NotFound } else { Code::Failed };
        Failure::new(code, format!("cannot read {}: {error}", name(path)))
    })
}

fn read_text(input: impl Read) -> io::Result<Vec<u8>> {
    let mut stored = Vec::new();
    let mut text = Vec::new();
    if input.take(BYTES_MAX as u64 + 1).read_to_end(&mut stored)? > BYTES_MAX {
        return Err(io::Error::other(format!(
            "it is larger than {} MiB",
            BYTES_MAX >> 20
        )));
    }
    as_utf8(&stored, &stored[..]).read_to_end(&mut text)?;
    Ok(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text).to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_of_windows_are_converted_and_endless_input_is_rejected() {
        let utf16: Vec<u8> = "\u{feff}grüße"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for stored in [&utf16[..], "\u{feff}grüße".as_bytes(), "grüße".as_bytes()] {
            assert_eq!(read_text(stored).unwrap(), "grüße".as_bytes());
        }
        assert!(read_text(io::repeat(b'a')).is_err());
    }
}
