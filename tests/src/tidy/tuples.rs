//! Rejects `(a, b) = (x, y)` and `let (a, b) = (x, y)`, which pack several effects into one statement.
//! Destructuring a function's result is allowed, and so is testing several values with `if let`.

/// The tokens that can precede a tuple on the left of an assignment. `):` precedes the type of a pattern.
const STARTS: &[&str] = &["let", "):", ";", "{", "}", "]", "=>", "|"];

/// The tokens that can follow the whole right side of an assignment.
const ENDS: &[&str] = &[";", ",", "}", ")", "else"];

/// Returns a complaint for each tuple that is assigned to a tuple. `code` must contain no comments or
/// literals.
pub(super) fn check(name: &str, code: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for (at, separator) in code.match_indices(") =") {
        let left = &code[..=at];
        let right = code[at + separator.len()..].trim_start();
        if ends_with_tuple(left) && starts_with_tuple(right) {
            let line = left.lines().count();
            complaints.push(format!(
                "{name}:{line}: a tuple is assigned to a tuple; write one statement for each part"
            ));
        }
    }
    complaints
}

/// Returns `true` if the parentheses that end `left` are a tuple, and not the arguments of a call.
fn ends_with_tuple(left: &str) -> bool {
    let Some(length) = list_len(left.bytes().rev()) else {
        return false;
    };
    let before = left[..left.len() - length].trim_end();
    STARTS.iter().any(|start| before.ends_with(start))
}

/// Returns `true` if the whole expression that starts `right` is a tuple.
fn starts_with_tuple(right: &str) -> bool {
    if !right.starts_with('(') {
        return false;
    }
    let Some(length) = list_len(right.bytes()) else {
        return false;
    };
    let after = right[length..].trim_start();
    ENDS.iter().any(|end| after.starts_with(end))
}

/// Returns the length of the parenthesized list that starts `bytes`, which may run backwards. Returns `None`
/// if the parentheses hold no comma of their own.
fn list_len(bytes: impl Iterator<Item = u8>) -> Option<usize> {
    let mut depth = 0_i32;
    let mut has_comma = false;
    for (at, byte) in bytes.enumerate() {
        match byte {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth -= 1,
            b',' if depth.abs() == 1 => has_comma = true,
            _ => {}
        }
        if depth == 0 {
            return has_comma.then_some(at + 1);
        }
    }
    None
}
