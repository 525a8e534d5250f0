//! Checks that the Rust snippets of CONTRIBUTING.md are excerpts of the source, so that they compile.

/// Returns one complaint for each Rust snippet of `page` that is not part of the file named in its first line.
fn check(page: &str) -> Vec<String> {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_excerpt = |snippet: &str| {
        let (path, code) = snippet.trim().strip_prefix("// ")?.split_once('\n')?;
        let source = std::fs::read_to_string(super::root().join(path)).ok()?;
        Some(words(&source).contains(&words(code)))
    };
    page.split("```")
        .filter_map(|block| block.strip_prefix("rust\n"))
        .filter(|snippet| is_excerpt(snippet) != Some(true))
        .map(|snippet| format!("this snippet must begin with `// PATH`, and match that file:\n{snippet}"))
        .collect()
}

#[test]
fn the_snippets_for_contributors_are_excerpts_of_the_source() {
    let page = std::fs::read_to_string(super::root().join("CONTRIBUTING.md")).unwrap();
    super::require_none("excerpts", check(&page));

    let without_event = page.replace("event: Event::DELETE,", "");
    assert_eq!(check(&without_event).len(), 1);
}
