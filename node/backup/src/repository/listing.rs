//! Removes the objects with unusable names from a page of an S3 listing.
//!
//! S3 permits any name, but `object_store` rejects a whole page for one name with an empty segment, a relative
//! segment or a control character. It also strips a slash at either end, so that such an object would pass for
//! another one. No file of a repository has such a name.

/// Returns the XML `page` without the objects whose names no repository uses. Other text stays as it is.
pub(super) fn without_foreign_objects(page: &str) -> String {
    let mut kept = String::with_capacity(page.len());
    // A name cannot contain a tag, because XML escapes its `<`.
    for part in page.split_inclusive("</Contents>") {
        match part.split_once("<Contents>") {
            Some((before, object)) if object.ends_with("</Contents>") && is_foreign(object) => kept += before,
            _ => kept += part,
        }
    }
    kept
}

/// Returns `true` if `object`, which is the XML of one object, has an unusable name.
fn is_foreign(object: &str) -> bool {
    let element = object
        .split_once("<Key>")
        .and_then(|(_, rest)| rest.split_once("</Key>"));
    element.is_some_and(|(escaped, _)| {
        let name = resolve_numbers(escaped);
        // The parser of XML may trim the name.
        let mut segments = name.trim_ascii().split('/');
        name.contains(|c: char| c.is_ascii_control())
            || segments.any(|segment| ["", ".", ".."].contains(&segment))
    })
}

/// Replaces the numeric references in `text`, such as `&#9;` and `&#x9;`, with their characters. A malformed one
/// becomes a control character. Named references can stay, because they stand for harmless characters.
fn resolve_numbers(text: &str) -> String {
    let mut parts = text.split("&#");
    let mut resolved = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_once(';').unwrap_or(("", part));
        let number = match digits.strip_prefix('x') {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => digits.parse(),
        };
        resolved.push(number.ok().and_then(char::from_u32).unwrap_or('\0'));
        resolved += rest;
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_objects_with_unusable_names_are_removed() {
        let page = |names: &[&str]| {
            let object = |name| format!("<Contents><Key>{name}</Key><Size>1</Size></Contents>");
            let objects: String = names.iter().map(object).collect();
            format!("<Result><Prefix>p/</Prefix>{objects}<Next>p//</Next></Result>")
        };
        let usable = ["p/a", "p/.tmp-1/..a", "it&#39;s &amp;#9; &lt;/Key&gt;/ü"];
        for name in [
            "p//a", "/p/a", "p/a/", "p/./a", "p/..", "p/ ", "p/a\tb", "p/&#9;", "p/&#x7F;", "p&#47;/a",
            "p/&#;",
        ] {
            let mixed = [&[name][..], &usable, &[name]].concat();
            assert_eq!(without_foreign_objects(&page(&mixed)), page(&usable), "{name}");
        }
    }
}
