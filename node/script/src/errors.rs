//! Turns the errors of Lua and of Rust functions into the values and texts that Redis produces.

use mlua::{Error, Lua, Result, Table, Value};

use crate::context::{Context, Stop};

/// The chunk name of every script.
pub(crate) const SCRIPT_CHUNK: &str = "@user_script";
/// The chunk name of every library of functions.
pub(crate) const LIBRARY_CHUNK: &str = "@user_function";
/// The chunk name of `sandbox.lua` and `functions.lua`.
pub(crate) const SANDBOX_CHUNK: &str = "@sandbox";
/// The value that Lua raises when an allocation fails.
const NO_MEMORY: &[u8] = b"not enough memory";
/// How many frames are searched for the script's position.
const FRAMES_MAX: usize = 64;

/// Returns the chunk name and the current line of the innermost function of the script. If `skips_native` is `false`,
/// the search ends at a native function, because Lua gives no position to the errors of a function that `pcall` called.
fn script_line(lua: &Lua, skips_native: bool) -> Option<(&'static str, usize)> {
    for level in 1..FRAMES_MAX {
        let (line, is_native) = lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let mut chunks = [SCRIPT_CHUNK, LIBRARY_CHUNK].into_iter();
            let chunk = chunks.find(|chunk| source.source.as_deref() == Some(chunk));
            (chunk.zip(frame.current_line()), source.what == "C")
        })?;
        if line.is_some() || (is_native && !skips_native) {
            return line;
        }
    }
    None
}

fn position(line: Option<(&str, usize)>) -> String {
    line.map_or_else(String::new, |(chunk, line)| format!("{}:{line}: ", &chunk[1..]))
}

/// Adds the caller's position to the error of a library function.
pub(crate) fn locate(lua: &Lua, error: Error) -> Error {
    match error {
        Error::RuntimeError(text) => Error::RuntimeError(position(script_line(lua, false)) + &text),
        other => other,
    }
}

/// Returns the text of an error of `mlua`, and stops the run if the error is a failed allocation.
pub(crate) fn describe(context: &Context, error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => describe(context, cause),
        Error::MemoryError(_) => context.stop(Stop::OutOfMemory).to_string(),
        Error::RuntimeError(text) | Error::SyntaxError { message: text, .. } => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the value that a script may see of a caught error. Fails if the script must not catch the error.
///
/// The error of a Rust function is userdata, and becomes a string. A position in `sandbox.lua` is replaced
/// with the script's position.
pub(crate) fn caught(lua: &Lua, context: &Context, error: Value) -> Result<Value> {
    let text = match &error {
        Value::Error(error) => Some(describe(context, error).into_bytes()),
        Value::String(text) if *text.as_bytes() == *NO_MEMORY => return Err(context.stop(Stop::OutOfMemory)),
        Value::String(text) => text.as_bytes().strip_prefix(b"sandbox:").and_then(|rest| {
            let message = &rest[memchr::memchr(b' ', rest)? + 1..];
            Some([position(script_line(lua, true)).as_bytes(), message].concat())
        }),
        _ => None,
    };
    if let Some(reason) = context.stopped() {
        return Err(context.stop(reason));
    }
    text.map_or(Ok(error), |text| lua.create_string(text).map(Value::String))
}

/// Returns the text of an error that ends the script, and the line that raised it.
pub(crate) fn uncaught(lua: &Lua, context: &Context, error: Value) -> Result<(Vec<u8>, Option<usize>)> {
    let text = match caught(lua, context, error)? {
        Value::Table(table) => match lua.coerce_string(table.raw_get("err")?)? {
            Some(text) => text.as_bytes().to_vec(),
            None => b"ERR unknown error".to_vec(),
        },
        other => match lua.coerce_string(other.clone())? {
            Some(text) => [b"ERR ", &*text.as_bytes()].concat(),
            None => format!("ERR {}", other.to_string()?).into_bytes(),
        },
    };
    let line = script_line(lua, true).map(|(_, line)| line);
    Ok((until_nul(&text).to_vec(), line))
}

/// Returns the table that represents an error reply. A text of one word gets the code `ERR`.
pub(crate) fn error_table(lua: &Lua, text: &[u8]) -> Result<Table> {
    let text = until_nul(text);
    let (code, message) = match memchr::memchr(b' ', text) {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (&b"ERR"[..], text),
    };
    lua.create_table_from([(
        "err",
        lua.create_string([code, b" ", trim_line_ends(message)].concat())?,
    )])
}

/// Returns the part of `bytes` that C would treat as a string.
pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    &bytes[..memchr::memchr(0, bytes).unwrap_or(bytes.len())]
}

/// Removes carriage returns and line feeds from both ends of `text`.
pub(crate) fn trim_line_ends(mut text: &[u8]) -> &[u8] {
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

/// Replaces carriage returns and line feeds with spaces, so that `text` fits on one line of the protocol.
pub fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter()
        .map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte })
        .collect()
}
