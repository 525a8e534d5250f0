//! Key tags. A key's tag is a leading `{tag}`, and keys that share a tag always belong to the same range.

use super::database;

/// Returns the tag of `key` including its braces and the prefix of its database, so the result is a prefix of
/// the key. An empty `{}` is not a tag.
pub fn tag(key: &[u8]) -> Option<&[u8]> {
    let (_, name) = database::split(key);
    if name.first() != Some(&b'{') {
        return None;
    }
    let close = name.iter().position(|byte| *byte == b'}')?;
    (close > 1).then(|| &key[..=key.len() - name.len() + close])
}

/// Returns `true` if one command may access both keys atomically, because they are equal or share a tag.
pub fn together(first: &[u8], second: &[u8]) -> bool {
    first == second || matches!((tag(first), tag(second)), (Some(a), Some(b)) if a == b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_leading_and_not_empty() {
        assert_eq!(tag(b"{a}b"), Some(&b"{a}"[..]));
        assert_eq!(tag(b"{a}"), Some(&b"{a}"[..]));
        assert_eq!(tag(b"{}a}"), None);
        assert_eq!(tag(b"x{a}"), None);
        assert_eq!(tag(b"{a"), None);
        assert_eq!(tag(b""), None);
        assert_eq!(tag(b"{{a}}"), Some(&b"{{a}"[..]));
    }

    #[test]
    fn keys_without_tags_belong_together_only_when_equal() {
        assert!(together(b"{t}a", b"{t}b"));
        assert!(together(b"a", b"a"));
        assert!(!together(b"a", b"b"));
        assert!(!together(b"{}a", b"{}b"));
    }
}
