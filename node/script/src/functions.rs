//! Libraries of functions, whose code registers the functions that FCALL calls (`functions.lua`).
//!
//! Each function is a [`Script`] that shares the source of its library. An engine loads a library when it first runs
//! one of its functions, so each engine has its own copy of the library's local variables.

use crate::context::{Limits, Stop};
use crate::engine::Engine;
use crate::errors::one_line;
use crate::host::{CommandArguments, Host, Interrupted, Value};
use crate::script::{Script, ScriptKind, split_words};

const INVALID_HEADER: &[u8] = b"ERR Invalid library metadata";
const INVALID_NAME: &[u8] =
    b"ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// The source of a library whose first line is valid. Its code may still fail.
#[derive(Clone, Debug)]
pub struct LibrarySource {
    name: String,
    script: Script,
}

/// A function that a library has registered.
#[derive(Clone, Debug)]
pub struct RegisteredFunction {
    /// The name, in the case in which it was registered.
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: Vec<String>,
    /// The script that calls the function.
    pub script: Script,
}

impl LibrarySource {
    /// Parses the first line of `source`, such as `#!lua name=queue`.
    ///
    /// # Errors
    /// Returns Redis's error text, with its code, if that line is invalid.
    pub fn new(source: &[u8]) -> Result<LibrarySource, Vec<u8>> {
        if !source.starts_with(b"#!") {
            return Err(b"ERR Missing library metadata".to_vec());
        }
        let shebang_bytes = memchr::memchr2(b'\n', 0, source)
            .filter(|&end| source[end] == b'\n')
            .ok_or(INVALID_HEADER)?;
        Ok(LibrarySource {
            name: parse_header(&source[..shebang_bytes])?,
            script: Script {
                source: source.into(),
                sha: Script::sha_of(source),
                shebang_bytes,
                has_no_writes: false,
                allows_oom: false,
                kind: ScriptKind::Library,
            },
        })
    }

    /// Returns the name in the first line.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs the library's code in `engine`. Returns its functions in the order of their names, or Redis's error text.
    ///
    /// # Errors
    /// Returns the reason if the code has exceeded one of the `limits`.
    pub fn functions(
        &self,
        engine: &mut Engine,
        limits: Limits,
    ) -> Result<Result<Vec<RegisteredFunction>, Vec<u8>>, Stop> {
        Ok(
            match engine.run(&self.script, &[], &[], &mut LoadingHost, limits)? {
                Value::Error(text) => Err(text),
                Value::Array(descriptions) if !descriptions.is_empty() => {
                    let mut functions =
                        Vec::from_iter(descriptions.iter().filter_map(|one| self.function(one)));
                    functions.sort_unstable_by(|one, other| one.name.cmp(&other.name));
                    Ok(functions)
                }
                _ => Err(b"ERR No functions registered".to_vec()),
            },
        )
    }

    /// Converts one result of `describe` in `functions.lua`.
    fn function(&self, described: &Value) -> Option<RegisteredFunction> {
        let bytes = |value: &Value| match value {
            Value::Bulk(bytes) => Some(bytes.clone()),
            _ => None,
        };
        let text = |value: &Value| String::from_utf8(bytes(value)?).ok();
        let Value::Array(parts) = described else {
            return None;
        };
        let [name, description, Value::Array(flags)] = &parts[..] else {
            return None;
        };
        let name = text(name)?;
        let flags: Vec<String> = flags.iter().filter_map(text).collect();
        let script = Script {
            has_no_writes: flags.iter().any(|flag| flag == "no-writes"),
            allows_oom: flags.iter().any(|flag| flag == "allow-oom"),
            kind: ScriptKind::Function(name.clone()),
            ..self.script.clone()
        };
        Some(RegisteredFunction {
            name,
            description: bytes(description),
            flags,
            script,
        })
    }
}

/// Checks the first line of a library, and returns the library's name.
fn parse_header(line: &[u8]) -> Result<String, Vec<u8>> {
    let words = split_words(line).ok_or(INVALID_HEADER)?;
    let (shebang, options) = words.split_first().ok_or(INVALID_HEADER)?;
    let mut name = None;
    for option in options {
        let (_, value) = option
            .split_at_checked("name=".len())
            .filter(|(key, _)| key.eq_ignore_ascii_case(b"name="))
            .ok_or_else(|| one_line(&[b"ERR Invalid metadata value given: ", &option[..]].concat()))?;
        if name.replace(value).is_some() {
            return Err(b"ERR Invalid metadata value, name argument was given multiple times".to_vec());
        }
    }
    let name = name.ok_or(b"ERR Library name was not given")?;
    if name.is_empty()
        || !name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
    {
        return Err(INVALID_NAME.to_vec());
    }
    let engine = &shebang["#!".len()..];
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(one_line(&[b"ERR Engine '", engine, b"' not found"].concat()));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// The host of a library that only registers its functions, and so can call no command.
struct LoadingHost;

impl Host for LoadingHost {
    fn call(&mut self, _: &CommandArguments, _: bool) -> Result<Value, Interrupted> {
        Err(Interrupted)
    }

    fn may_call(&mut self, _: &CommandArguments) -> Result<bool, Vec<u8>> {
        Ok(false)
    }

    // The library logs its messages when it is loaded for a call.
    fn log(&mut self, _: u8, _: &[u8]) {}
}
