//! Parses keys in the escaped form in which the command line and the status page print them.

use flotilla_kv::database;

/// Returns the stored key that `text` names. A text that starts with `\dbN:` names a key of database `N`. `decode`
/// returns the bytes of the key within its database.
///
/// # Errors
///
/// Returns a message if the number of the database is malformed, or the error of `decode`.
pub fn stored_key(text: &str, decode: impl Fn(&str) -> Result<Vec<u8>, String>) -> Result<Vec<u8>, String> {
    if !text.starts_with("\\db") {
        return decode(text);
    }
    let (number, key) =
        split_database(text).ok_or_else(|| format!("invalid database in `{text}`: expected \\dbN:KEY"))?;
    Ok(database::key(number, &decode(key)?).into_owned())
}

/// Returns the database and the key in a `text` of the form `\dbN:KEY`, or `None` if it has another form.
pub fn split_database(text: &str) -> Option<(database::DatabaseId, &str)> {
    let (number, key) = text.strip_prefix("\\db")?.split_once(':')?;
    Some((number.parse().ok()?, key))
}

/// Returns the bytes of `text`, in which `\xNN`, `\n`, `\r`, `\t` and `\\` each stand for one byte.
///
/// # Errors
///
/// Returns a message if a backslash starts none of these escapes.
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let wrong = || format!("invalid backslash escape in `{text}`: expected \\xNN, \\n, \\r, \\t or \\\\");
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        bytes.extend_from_slice(&rest.as_bytes()[..at]);
        rest = &rest[at + 1..];
        let kind = rest.chars().next().ok_or_else(wrong)?;
        rest = &rest[kind.len_utf8()..];
        match kind {
            'n' => bytes.push(b'\n'),
            'r' => bytes.push(b'\r'),
            't' => bytes.push(b'\t'),
            '\\' => bytes.push(b'\\'),
            'x' => {
                let digits = rest.get(..2).ok_or_else(wrong)?;
                bytes.extend(hex::decode(digits).map_err(|_| wrong())?);
                rest = &rest[2..];
            }
            _ => return Err(wrong()),
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}
