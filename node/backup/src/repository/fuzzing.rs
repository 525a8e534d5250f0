//! The fuzz target for the files that hold the profiles of AWS.

use super::ini;

/// Parses `bytes` as a file of profiles. Returns `true` if it is well-formed.
///
/// # Panics
///
/// Panics if an entry has no key or spans several lines, or if an error names a line that does not exist.
pub fn profiles(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let parsed =
        ini::parse(&text, |_| true).inspect_err(|line| assert!((1..=text.lines().count()).contains(line)));
    for entry in parsed.iter().flatten() {
        let fields = [entry.section, entry.parent, entry.key, entry.value];
        assert!(!entry.key.is_empty() && !fields.iter().any(|field| field.contains('\n')));
    }
    parsed.is_ok()
}

/// Returns valid inputs for [`profiles`].
pub fn profiles_seeds() -> Vec<Vec<u8>> {
    vec![b"# a comment\n[profile a]\nregion = \"b\" ; c\ns3 =\n  endpoint_url = http://127.0.0.1:1\n".into()]
}
