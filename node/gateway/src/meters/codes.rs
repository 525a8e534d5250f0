//! Counts error replies by their code, which is their first word, for the section `errorstats` of INFO.
//!
//! A script can return any code, so the table has a limit. Scripts may fill only a part of it, because they would
//! otherwise hide the node's own errors.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The number of codes from which scripts cannot add another one.
const SCRIPT_CODES_MAX: usize = 128;
/// The number of codes from which no error can add another one.
const CODES_MAX: usize = 192;
/// The code under which Valkey counts the errors that its table has no room for.
const OVERFLOW: &str = "ERRORSTATS_OVERFLOW";
/// The length from which Redis does not take the first word of an error for a code.
const CODE_BYTES_LIMIT: usize = 31;

/// The number of error replies with each code.
#[derive(Debug, Default)]
pub(super) struct ErrorCodes(Mutex<BTreeMap<String, u64>>);

impl ErrorCodes {
    /// Counts an error that has this `text`, without its leading `-`.
    pub(super) fn count(&self, text: &[u8], is_from_script: bool) {
        let code = code_of(text);
        let codes_max = if is_from_script {
            SCRIPT_CODES_MAX
        } else {
            CODES_MAX
        };
        let mut counts = self.0.lock();
        if let Some(count) = counts.get_mut(code) {
            *count += 1;
        } else {
            let code = if counts.len() < codes_max { code } else { OVERFLOW };
            *counts.entry(code.to_owned()).or_default() += 1;
        }
    }

    pub(super) fn counts(&self) -> BTreeMap<String, u64> {
        self.0.lock().clone()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// Returns the code of an error, or `ERR` if its first word could not be a field of INFO or a label of a metric.
fn code_of(text: &[u8]) -> &str {
    let is_plain = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    let length = text.iter().take(CODE_BYTES_LIMIT).take_while(is_plain).count();
    match (str::from_utf8(&text[..length]), text.get(length)) {
        (Ok(code), Some(b' ') | None) if (1..CODE_BYTES_LIMIT).contains(&length) => code,
        _ => "ERR",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_plain_word_is_a_code() {
        assert_eq!(code_of(b"WRONGTYPE Operation\r\n"), "WRONGTYPE");
        assert_eq!(code_of(b"NOPERM"), "NOPERM");
        for text in [
            &b""[..],
            b" a",
            b"word\r\n+OK b",
            b"a:count=9 b",
            b"\xff b",
            &[b'A'; 40],
        ] {
            assert_eq!(code_of(text), "ERR", "{}", text.escape_ascii());
        }
    }

    #[test]
    fn the_codes_of_scripts_are_limited_and_hide_no_other_error() {
        let codes = ErrorCodes::default();
        for number in 0..SCRIPT_CODES_MAX + 10 {
            codes.count(format!("E{number} text").as_bytes(), true);
        }
        codes.count(b"OOM disk space is short", false);
        let counts = codes.counts();
        assert_eq!(counts.len(), SCRIPT_CODES_MAX + 2);
        assert_eq!((counts[OVERFLOW], counts["OOM"]), (10, 1));
    }
}
