//! A small scanner for Rust source, which blanks comments and literals and finds functions. It is not a
//! parser, but it is precise enough for style rules, and is tested on samples.

/// A function found in a text.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Function {
    pub(super) name: String,
    /// The number of lines of the body that hold code.
    pub(super) lines: usize,
}

/// Returns the text with comments, strings and characters replaced by blanks. Line breaks are kept.
pub(super) fn code_only(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut out = bytes.to_vec();
    let mut at = 0;
    while at < bytes.len() {
        // Tests are compiled without optimization, so skip the bytes that start no comment and no literal.
        if !matches!(bytes[at], b'/' | b'"' | b'\'' | b'r' | b'b') {
            at += 1;
            continue;
        }
        let end = literal_end(bytes, at);
        for byte in &mut out[at..end] {
            if *byte != b'\n' {
                *byte = b' ';
            }
        }
        at = end.max(at + 1);
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Returns the end of the comment or literal that starts at `at`, or `at` if none starts there.
fn literal_end(bytes: &[u8], at: usize) -> usize {
    let rest = &bytes[at..];
    let in_word = at > 0 && (bytes[at - 1].is_ascii_alphanumeric() || bytes[at - 1] == b'_');
    if rest.starts_with(b"//") {
        at + rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len())
    } else if rest.starts_with(b"/*") {
        at + find(rest, b"*/").map_or(rest.len(), |found| found + 2)
    } else if rest[0] == b'"' {
        at + quoted_len(rest)
    } else if !in_word && (rest.starts_with(b"r\"") || rest.starts_with(b"r#") || rest.starts_with(b"br")) {
        at + raw_len(rest)
    } else if rest[0] == b'\'' {
        at + character_len(rest)
    } else {
        at
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

/// Returns the length of the string literal whose opening quote starts `rest`.
fn quoted_len(rest: &[u8]) -> usize {
    let mut at = 1;
    while at < rest.len() && rest[at] != b'"' {
        at += if rest[at] == b'\\' { 2 } else { 1 };
    }
    (at + 1).min(rest.len())
}

/// Returns the length of the raw string literal at the start of `rest`, or 0 if there is none.
fn raw_len(rest: &[u8]) -> usize {
    let start = rest.iter().position(|byte| *byte == b'r').unwrap_or(0) + 1;
    let hashes = rest[start..].iter().take_while(|byte| **byte == b'#').count();
    if rest.get(start + hashes) != Some(&b'"') {
        return 0;
    }
    let mut close = vec![b'"'];
    close.resize(1 + hashes, b'#');
    let body = start + hashes + 1;
    find(&rest[body..], &close).map_or(rest.len(), |found| body + found + close.len())
}

/// Returns the length of the character literal at the start of `rest`, or 0 for a lifetime.
fn character_len(rest: &[u8]) -> usize {
    if rest.get(1) == Some(&b'\\') {
        return rest[2..]
            .iter()
            .skip(1)
            .position(|byte| *byte == b'\'')
            .map_or(0, |found| found + 4);
    }
    match rest.iter().skip(1).take(5).position(|byte| *byte == b'\'') {
        Some(found)
            if found >= 1 && std::str::from_utf8(&rest[1..=found]).is_ok_and(|c| c.chars().count() == 1) =>
        {
            found + 2
        }
        _ => 0,
    }
}

/// Returns every function with a body, in order. `code` must contain no comments or literals.
pub(super) fn functions(code: &str) -> Vec<Function> {
    let mut found = Vec::new();
    let mut rest = code;
    while let Some(start) = rest.find("fn ") {
        let boundary = rest[..start]
            .chars()
            .next_back()
            .is_none_or(|c| !c.is_alphanumeric() && c != '_');
        rest = &rest[start + 3..];
        if boundary {
            found.extend(function_at(rest));
        }
    }
    found
}

/// Returns the function whose name starts `text`, if it has a body.
fn function_at(text: &str) -> Option<Function> {
    let name: String = text
        .chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect();
    let open = text.find(['{', ';'])?;
    if name.is_empty() || text.as_bytes()[open] == b';' && !text[..open].contains('[') {
        return None;
    }
    let open = text[open..].find('{')? + open;
    let mut depth = 0_usize;
    let close = text[open..].char_indices().find_map(|(at, c)| {
        depth = match c {
            '{' => depth + 1,
            '}' => depth - 1,
            _ => depth,
        };
        (depth == 0).then_some(open + at)
    })?;
    let lines = text[open..close]
        .lines()
        .skip(1)
        .filter(|line| !line.trim().is_empty())
        .count();
    Some(Function {
        name,
        lines: lines.max(1),
    })
}
