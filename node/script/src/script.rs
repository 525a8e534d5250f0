//! The text of a script, with its SHA-1 and the flags of its shebang line.

use std::sync::Arc;

use crate::errors::{LIBRARY_CHUNK, SCRIPT_CHUNK};

/// The flags that Redis 7.0 accepts. Only `no-writes` has an effect here.
const FLAGS: [&[u8]; 5] = [
    b"no-writes",
    b"allow-oom",
    b"allow-stale",
    b"no-cluster",
    b"allow-cross-slot-keys",
];

/// The way in which the code of a [`Script`] is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScriptKind {
    /// The code is the script, as for EVAL.
    Eval,
    /// The code is a library, and the reply describes the functions that it registers.
    Library,
    /// The code is a library, whose function of this name is called.
    Function(String),
}

/// A script whose shebang line, if it has one, is valid. It may still fail to compile.
#[derive(Clone, Debug)]
pub struct Script {
    pub(crate) source: Arc<[u8]>,
    pub(crate) sha: String,
    /// The length of the shebang without its line feed, or 0 if there is none.
    pub(crate) shebang_bytes: usize,
    pub(crate) has_no_writes: bool,
    pub(crate) allows_oom: bool,
    pub(crate) kind: ScriptKind,
}

impl Script {
    /// Parses the shebang line of `source` and computes the SHA-1.
    ///
    /// # Errors
    /// Returns Redis's error text, with its code, if the shebang line is invalid.
    pub fn new(source: &[u8]) -> Result<Script, Vec<u8>> {
        let mut shebang_bytes = 0;
        let mut flags = Vec::new();
        if source.starts_with(b"#!") {
            shebang_bytes = memchr::memchr2(b'\n', 0, source)
                .filter(|&end| source[end] == b'\n')
                .ok_or(b"ERR Invalid script shebang")?;
            flags = parse_shebang(&source[..shebang_bytes])?;
        }
        Ok(Script {
            source: source.into(),
            sha: Script::sha_of(source),
            shebang_bytes,
            has_no_writes: flags.contains(&&b"no-writes"[..]),
            allows_oom: flags.contains(&&b"allow-oom"[..]),
            kind: ScriptKind::Eval,
        })
    }

    /// Returns the result of [`Self::sha`] for a script with this `source`.
    pub fn sha_of(source: &[u8]) -> String {
        hex::encode(sha1_smol::Sha1::from(source).digest().bytes())
    }

    /// Returns the SHA-1 of the source as 40 lower-case hexadecimal digits.
    pub fn sha(&self) -> &str {
        &self.sha
    }

    /// Returns the source, including the shebang line.
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    /// Returns `true` if the shebang line has the flag `no-writes`.
    pub fn has_no_writes(&self) -> bool {
        self.has_no_writes
    }

    /// Returns `true` if the script has the flag `allow-oom`, so that it may add data to a full server.
    pub fn allows_oom(&self) -> bool {
        self.allows_oom
    }

    /// Returns `true` if the source starts with a shebang line.
    pub fn has_shebang(&self) -> bool {
        self.shebang_bytes > 0
    }

    /// Returns the name of the function that the script calls, if it belongs to a library.
    pub fn function_name(&self) -> Option<&str> {
        match &self.kind {
            ScriptKind::Function(name) => Some(name),
            ScriptKind::Eval | ScriptKind::Library => None,
        }
    }

    /// Returns the chunk name under which the code is compiled.
    pub(crate) fn chunk_name(&self) -> &'static str {
        match self.kind {
            ScriptKind::Eval => SCRIPT_CHUNK,
            ScriptKind::Library | ScriptKind::Function(_) => LIBRARY_CHUNK,
        }
    }

    /// Returns the Lua code. It includes the shebang's line feed, so that line numbers match the source.
    pub(crate) fn code(&self) -> &[u8] {
        &self.source[self.shebang_bytes..]
    }
}

/// Checks a shebang line, and returns its flags.
fn parse_shebang(line: &[u8]) -> Result<Vec<&'static [u8]>, Vec<u8>> {
    let error = |text: &str, word: &[u8]| [b"ERR ", text.as_bytes(), b": ", word].concat();
    let words = split_words(line).ok_or(b"ERR Invalid engine in script shebang")?;
    let mut words = words.iter().map(Vec::as_slice);
    let engine = words.next().unwrap_or_default();
    if engine != b"#!lua" {
        return Err(error("Unexpected engine in script shebang", engine));
    }
    let mut found = Vec::new();
    for word in words {
        let flags = word
            .strip_prefix(b"flags=")
            .ok_or_else(|| error("Unknown lua shebang option", word))?;
        for flag in flags.split(|&byte| byte == b',').filter(|_| !flags.is_empty()) {
            let known = FLAGS.into_iter().find(|known| *known == flag);
            found.push(known.ok_or_else(|| error("Unexpected flag in script shebang", flag))?);
        }
    }
    Ok(found)
}

/// Splits `line` at white space and removes quotes. Returns `None` if a quote is unbalanced or inside a word.
pub(crate) fn split_words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    while !line.is_empty() {
        let end = line
            .iter()
            .position(|byte| byte.is_ascii_whitespace() || b"'\"".contains(byte));
        let (plain, rest) = line.split_at(end.unwrap_or(line.len()));
        let mut word = plain.to_vec();
        line = rest;
        if let [quote @ (b'\'' | b'"'), rest @ ..] = line {
            let end = memchr::memchr(*quote, rest)?;
            word.extend_from_slice(&rest[..end]);
            line = &rest[end + 1..];
            if line.first().is_some_and(|byte| !byte.is_ascii_whitespace()) {
                return None;
            }
        }
        words.push(word);
        line = line.trim_ascii_start();
    }
    Some(words)
}
