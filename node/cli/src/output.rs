//! Declares the formats of results and of keys, and writes to stdout and stderr. `layout.rs` renders the results.

use clap::ValueEnum;
use flotilla_config::exit::{Code, Failure};
use flotilla_router::slow::{escape, escape_key};
pub(crate) use flotilla_server::admin::documents::json_bytes;
use flotilla_server::admin::key_text::{split_database, stored_key, unescape};
use serde_json::json;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::OnceLock;

/// The format of results and errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text and tables.
    #[default]
    Table,
    /// Tables with additional columns, where a command has any.
    Wide,
    /// JSON: `{"apiVersion":"v1","kind":...,"items":[...]}`, and errors as `{"error":{...}}` on stderr.
    Json,
}

impl Format {
    /// Prints a note on stderr unless the format is JSON, with which programs expect only an error document there.
    pub(crate) fn remark(self, text: &str) {
        if self != Format::Json {
            remark(text);
        }
    }

    /// Prints a warning on stderr unless the format is JSON.
    pub(crate) fn warn(self, text: &str) {
        self.remark(&format!("warning: {text}"));
    }
}

/// The encoding of keys and values in arguments and tables. JSON output uses `json_bytes` instead.
///
/// A command that has keys in its arguments defaults to `Auto`, because `redis-cli` takes them literally too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyFormat {
    /// Literal text in arguments, and `escaped` in output.
    Auto,
    /// Text, with other bytes and backslashes escaped as `\xNN`, `\n`, `\t`, `\r` or `\\`. This is lossless.
    #[default]
    Escaped,
    /// Literal text. Invalid UTF-8 is shown as the replacement character, so this is lossy.
    Utf8,
    /// Two hexadecimal digits per byte.
    Hex,
}

impl KeyFormat {
    /// Encodes `bytes` as text in this format.
    pub(crate) fn show(self, bytes: &[u8]) -> String {
        match self {
            KeyFormat::Auto | KeyFormat::Escaped => escape_direction_marks(&escape(bytes)),
            KeyFormat::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
            KeyFormat::Hex => hex::encode(bytes),
        }
    }

    /// Decodes an argument in this format. Returns an error message if it is malformed.
    pub(crate) fn read(self, text: &str) -> Result<Vec<u8>, String> {
        match self {
            KeyFormat::Escaped => unescape(text),
            KeyFormat::Auto | KeyFormat::Utf8 => Ok(text.as_bytes().to_vec()),
            KeyFormat::Hex => hex::decode(text)
                .map_err(|_| format!("`{text}` is not valid hex: expected pairs of hexadecimal digits")),
        }
    }

    /// Decodes an argument as [`KeyFormat::read`] does, but returns a usage error if it is malformed.
    pub(crate) fn argument(self, text: &str) -> Result<Vec<u8>, Failure> {
        let hint = "leave out --key-format to pass the text literally";
        self.read(text)
            .map_err(|problem| Failure::new(Code::Usage, problem).hint(hint))
    }

    /// Decodes the argument for a key or a prefix within one database. Rejects the form `\dbN:KEY` in which other
    /// commands print keys, because its literal text would name another key.
    pub(crate) fn key_argument(self, text: &str) -> Result<Vec<u8>, Failure> {
        if let (KeyFormat::Auto | KeyFormat::Escaped, Some((number, key))) = (self, split_database(text)) {
            let message = format!("`{text}` names a database, but this command takes that from --database");
            let hint = format!(
                "pass `{key}` with --database {}, or add --key-format utf8 if the key really starts with \\db{number}:",
                number.number()
            );
            return Err(Failure::new(Code::Usage, message).hint(hint));
        }
        self.argument(text)
    }

    /// Decodes arguments as [`KeyFormat::read_stored`] does, but returns a usage error if one is malformed.
    pub(crate) fn stored_arguments(self, texts: &[String]) -> Result<Vec<Vec<u8>>, Failure> {
        let keys: Result<_, _> = texts.iter().map(|text| self.read_stored(text)).collect();
        keys.map_err(|problem| Failure::new(Code::Usage, problem))
    }

    /// Encodes a stored key, such as a bound of a range. The escaped format shows the prefix of database `N` as
    /// `\dbN:`.
    pub(crate) fn show_stored(self, stored: &[u8]) -> String {
        match self {
            KeyFormat::Auto | KeyFormat::Escaped => escape_direction_marks(&escape_key(stored)),
            KeyFormat::Utf8 | KeyFormat::Hex => self.show(stored),
        }
    }

    /// Decodes a stored key, which may begin with `\dbN:` unless the format is `Utf8` or `Hex`. Returns an error
    /// message if it is malformed.
    pub(crate) fn read_stored(self, text: &str) -> Result<Vec<u8>, String> {
        match self {
            KeyFormat::Auto | KeyFormat::Escaped => stored_key(text, |key| self.read(key)),
            KeyFormat::Utf8 | KeyFormat::Hex => self.read(text),
        }
    }
}

/// Returns `text` with Unicode's direction marks escaped as `\xNN`, because they make a terminal reorder the rest of a
/// line.
pub(crate) fn escape_direction_marks(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                escaped += &c.encode_utf8(&mut [0; 4]).as_bytes().escape_ascii().to_string();
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Renders a failure as text or JSON, without a final newline.
pub(crate) fn render_failure(failure: &Failure, format: Format) -> String {
    match format {
        Format::Table | Format::Wide => format!("error: {failure}"),
        Format::Json => json!({ "error": {
            "code": failure.code.name(),
            "message": failure.message,
            "hint": failure.hint,
            "retryable": failure.is_retryable(),
        }})
        .to_string(),
    }
}

/// Prints a failure on stderr; `error:` is red on a terminal unless `NO_COLOR` is set.
pub(crate) fn print_failure(failure: &Failure, format: Format) {
    let mut text = render_failure(failure, format);
    let colourful = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
    if format != Format::Json && colourful {
        text = text.replacen("error:", "\x1b[1;31merror:\x1b[0m", 1);
    }
    flotilla_telemetry::log::print_after_log(&text);
}

/// The result of the first write to stdout that failed. A broken pipe is stored as `Ok`.
static ENDED: OnceLock<Result<(), Failure>> = OnceLock::new();

/// Returns `None` while stdout accepts output. Returns `Some(Ok(()))` if the reader has closed the pipe,
/// which is not a failure but makes further output useless, and `Some(Err(_))` after any other write error.
pub(crate) fn ended() -> Option<Result<(), Failure>> {
    ENDED.get().cloned()
}

/// Prints `text` and a newline on stdout. Use [`ended`] to find out whether the write failed.
pub(crate) fn print(text: &str) {
    write(format!("{text}\n").as_bytes());
}

/// Writes exactly `bytes` to stdout, and flushes it.
pub(crate) fn write(bytes: &[u8]) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        // Keep only the first error.
        let _ = ENDED.set(match error.kind() {
            ErrorKind::BrokenPipe => Ok(()),
            _ => Err(Failure::new(
                Code::Failed,
                format!("cannot write the result: {error}"),
            )),
        });
    }
}

/// Prints a note on stderr, such as progress or the fact that a list is incomplete.
pub(crate) fn remark(text: &str) {
    // Ignore the error, because there is nowhere left to report it.
    let _ = writeln!(io::stderr(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_kv::database;
    use serde_json::Value;

    #[test]
    fn escapes_survive_a_round_trip() {
        for bytes in [
            &b"plain"[..],
            b"\x00\xff\n\\",
            "grüße".as_bytes(),
            b"a\xc3",
            b"",
            "\u{85}".as_bytes(),
        ] {
            let text = KeyFormat::Escaped.show(bytes);
            assert_eq!(KeyFormat::Escaped.read(&text).as_deref(), Ok(bytes), "{text}");
            let text = KeyFormat::Hex.show(bytes);
            assert_eq!(KeyFormat::Hex.read(&text).as_deref(), Ok(bytes), "{text}");
        }
        assert_eq!(KeyFormat::Escaped.show(b"a\x00\\\xff\x1b"), r"a\x00\\\xff\x1b");
        assert_eq!(KeyFormat::Utf8.read("a\\x00").as_deref(), Ok(&b"a\\x00"[..]));
        for bad in ["\\", "\\q", "\\x", "\\x1", "\\xgg", "\\x\u{e9}"] {
            assert!(KeyFormat::Escaped.read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_automatic_format_reads_literally_and_shows_escapes() {
        let format = KeyFormat::Auto;
        for text in [r#"{"class":"App\\Job"}"#, r"C:\temp\new", r"\q\"] {
            assert_eq!(format.read(text).as_deref(), Ok(text.as_bytes()));
            assert_eq!(format.read_stored(text).as_deref(), Ok(text.as_bytes()));
            let stored = database::key(3, text.as_bytes());
            assert_eq!(
                format.read_stored(&format!(r"\db3:{text}")).as_deref(),
                Ok(&stored[..])
            );
        }
        assert_eq!(format.show(b"\x1b\\"), r"\x1b\\");
    }

    #[test]
    fn a_printed_key_of_a_database_is_not_taken_for_a_literal_key() {
        for format in [KeyFormat::Auto, KeyFormat::Escaped] {
            let failure = format.key_argument(r"\db3:cart:7").unwrap_err();
            assert_eq!(failure.code, Code::Usage);
            assert!(
                failure
                    .hint
                    .unwrap()
                    .starts_with("pass `cart:7` with --database 3")
            );
        }
        for (format, text) in [(KeyFormat::Utf8, r"\db3:cart:7"), (KeyFormat::Auto, r"\dbus:1")] {
            assert_eq!(format.key_argument(text).unwrap(), text.as_bytes());
        }
    }

    #[test]
    fn direction_marks_are_escaped_except_in_json() {
        let key = "א\u{202e}b\u{2066}\u{61c}";
        let text = r"א\xe2\x80\xaeb\xe2\x81\xa6\xd8\x9c";
        assert_eq!(KeyFormat::Escaped.show(key.as_bytes()), text);
        assert_eq!(KeyFormat::Escaped.show_stored(key.as_bytes()), text);
        assert_eq!(KeyFormat::Escaped.read(text).as_deref(), Ok(key.as_bytes()));
        assert_eq!(json_bytes(key.as_bytes())["utf8"], key);
    }

    #[test]
    fn stored_keys_name_their_database() {
        let format = KeyFormat::Escaped;
        for (number, key, text) in [
            (3, "a:\n", r"\db3:a:\n"),
            (300, "", r"\db300:"),
            (0, r"\db3:a", r"\\db3:a"),
        ] {
            let stored = database::key(number, key.as_bytes());
            assert_eq!(format.show_stored(&stored), text);
            assert_eq!(format.read_stored(text).as_deref(), Ok(&stored[..]));
        }
        assert!(format.read_stored(r"\db65536:a").is_err() && format.read_stored(r"\db3").is_err());
    }

    #[test]
    fn bytes_in_json_are_tagged_with_their_encoding() {
        assert_eq!(json_bytes(b"k").to_string(), r#"{"utf8":"k"}"#);
        assert_eq!(json_bytes(b"\xff").to_string(), r#"{"hex":"ff"}"#);
    }

    #[test]
    fn failures_are_rendered_as_text_and_as_json() {
        let failure = Failure::new(Code::CannotConnect, "no answer").hint("start a node");
        assert_eq!(
            render_failure(&failure, Format::Table),
            "error: no answer\n  hint: start a node"
        );
        let json: Value = serde_json::from_str(&render_failure(&failure, Format::Json)).expect("JSON");
        assert_eq!(
            json,
            json!({"error": {
                "code": "cannot_connect", "message": "no answer", "hint": "start a node", "retryable": true
            }})
        );
    }
}
