//! Decodes the JSON object of one key, and words what is wrong with a malformed one.

use super::elements::{DEADLINE_MIN, integer_of};
use super::plain::CollectionLine;
use super::{Entry, data, elements};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flotilla_client::internal::protocol::DATABASE_PREFIX;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_rdb::{Key, Kind};
use serde::Deserialize;
use serde_json::Value;

/// The number of characters of a wrong value that a message quotes.
const QUOTED_CHARS_MAX: usize = 40;

/// The fields of one key. `null` counts as absent, because tools that go through a table write it for empty cells.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "a JSON object")]
struct Fields {
    database: Option<Value>,
    key: Option<Value>,
    key_base64: Option<Value>,
    value: Option<Value>,
    value_base64: Option<Value>,
    #[serde(rename = "type")]
    kind: Option<Value>,
    data_base64: Option<Value>,
    deadline: Option<Value>,
    piece: Option<Value>,
    more: Option<bool>,
}

/// The content of one line.
pub(super) enum Line {
    /// A string, or a piece of a collection in the opaque form.
    Entry(Entry),
    Collection(CollectionLine),
}

/// Decodes a line that is not blank. `database` applies if the line names none. The error says what is wrong.
pub(super) fn line(line: &[u8], database: u16) -> Result<Line, String> {
    // An export to a file ends with zeros until it is complete (`export/sink.rs`).
    if line.ends_with(&[0]) {
        let problem = "the line ends with a zero byte: check that the export has finished, and that the text is \
                       not UTF-16 without a byte order mark";
        return Err(problem.to_owned());
    }
    let text = std::str::from_utf8(line).map_err(|error| {
        let at = error.valid_up_to();
        format!(
            "byte {} (0x{:02x}) is not valid UTF-8: save the file as UTF-8, and put binary data into `keyBase64` \
             or `valueBase64`",
            at + 1,
            line[at]
        )
    })?;
    match text.trim() {
        "{" => Err("an object must be on one line: convert the file with `jq -c .`".to_owned()),
        array if array.starts_with('[') => {
            Err("expected an object, but found an array: convert the file with `jq -c '.[]'`".to_owned())
        }
        object if object.starts_with('{') => {
            let fields = serde_json::from_str::<Fields>(text);
            fields
                .map_err(|error| syntax_problem(&error))?
                .into_line(text, database)
        }
        other => Err(format!(
            r#"expected an object such as {{"key":"a","value":"b"}}, but found `{}`"#,
            shortened(other).replace(char::is_control, "?")
        )),
    }
}

/// Returns the message of a JSON error without its line, which the caller reports.
fn syntax_problem(error: &serde_json::Error) -> String {
    if error.is_eof() {
        return "the object is not complete: check that the file was not cut short, and that no text contains a \
                line break other than `\\n`"
            .to_owned();
    }
    let message = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = message.strip_suffix(&position).unwrap_or(&message);
    format!("{message} (column {})", error.column())
}

impl Fields {
    /// Checks the fields of the line `text`, and returns its content.
    fn into_line(mut self, text: &str, database: u16) -> Result<Line, String> {
        let Some(name) = self
            .kind
            .take_if(|_| self.data_base64.is_none())
            .filter(|name| name != "string")
        else {
            return self.into_entry(database).map(Line::Entry);
        };
        let kind = Kind::ALL.into_iter().find(|kind| name == kind.name());
        let kind =
            kind.ok_or_else(|| wrong("type", "string, list, set, zset, hash, stream or array", &name))?;
        let earlier_of = |piece: Value| {
            integer_of(&piece)
                .and_then(|number| number.checked_sub(1))
                .ok_or_else(|| wrong("piece", "a number from 1", &piece))
        };
        let earlier = self.piece.take().map_or(Ok(0), earlier_of)?;
        let has_more = self.more.take() == Some(true);
        // The value is parsed again, because a `Value` has lost the order of an object's fields.
        self.value = Some(Value::from(""));
        let Entry {
            database,
            key: name,
            deadline,
            ..
        } = self.into_entry(database)?;
        let elements = elements::read(kind, text).map_err(|error| syntax_problem(&error))?;
        Ok(Line::Collection(CollectionLine {
            key: Key {
                database,
                name,
                deadline,
                kind,
            },
            elements,
            earlier,
            has_more,
        }))
    }

    /// Checks the fields, and returns their entry. `database` applies if the fields name none.
    fn into_entry(mut self, database: u16) -> Result<Entry, String> {
        let database = self.database.as_ref().map_or(Ok(database), database_of)?;
        let key = bytes_of("key", self.key.take(), self.key_base64.take())?;
        let (value, collection) = self.take_content()?;
        let entry = Entry {
            database,
            key,
            value,
            collection,
            deadline: self.deadline.as_ref().map(deadline_of).transpose()?,
        };
        if entry.database == 0 && entry.key.starts_with(DATABASE_PREFIX) {
            Err("the key starts with the prefix that is reserved for databases other than 0".to_owned())
        } else {
            Ok(entry)
        }
    }

    /// Returns the string, or the head and the piece of a collection.
    fn take_content(&mut self) -> Result<(Bytes, Option<Piece>), String> {
        match (
            self.kind.take(),
            self.data_base64.take(),
            self.value.take(),
            self.value_base64.take(),
        ) {
            _ if self.piece.is_some() || self.more.is_some() => {
                Err("only a collection has `piece` and `more`".to_owned())
            }
            (None, None, plain, base64) => Ok((bytes_of("value", plain, base64)?, None)),
            (Some(Value::String(kind)), encoded @ Some(_), None, None) => {
                let (head, piece) = data::decode(&kind, bytes_of("data", None, encoded)?)?;
                Ok((head, Some(piece)))
            }
            _ => Err("a line with `dataBase64` needs `type`, and has no value".to_owned()),
        }
    }
}

fn database_of(value: &Value) -> Result<u16, String> {
    let number = integer_of(value).and_then(|number| u16::try_from(number).ok());
    number.ok_or_else(|| wrong("database", "a whole number from 0 to 65535", value))
}

fn deadline_of(value: &Value) -> Result<u64, String> {
    let expected = "a time in milliseconds since 1970, such as 1798761600000";
    let deadline = integer_of(value).filter(|deadline| *deadline >= DEADLINE_MIN);
    deadline.ok_or_else(|| wrong("deadline", expected, value))
}

/// Returns the bytes of the field `name` or of its base64 form, of which exactly one must be present.
fn bytes_of(name: &str, plain: Option<Value>, base64: Option<Value>) -> Result<Bytes, String> {
    match (plain, base64) {
        (Some(Value::String(text)), None) => Ok(text.into()),
        (Some(other), None) => Err(wrong(name, "a string in quotes", &other)),
        (None, Some(encoded)) => {
            let decoded = encoded.as_str().and_then(|text| STANDARD.decode(text).ok());
            let expected = "a string in standard base64 with padding";
            let decoded = decoded.ok_or_else(|| wrong(&format!("{name}Base64"), expected, &encoded))?;
            Ok(decoded.into())
        }
        (Some(_), Some(_)) => Err(format!(
            "both `{name}` and `{name}Base64` are present: remove one"
        )),
        (None, None) => Err(format!("the field `{name}` or `{name}Base64` is missing")),
    }
}

fn wrong(name: &str, expected: &str, found: &Value) -> String {
    format!(
        "`{name}` must be {expected}, but is {}",
        shortened(&found.to_string())
    )
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text.to_owned(),
    }
}
