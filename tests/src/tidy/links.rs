//! Checks that the links between pages, and the pages that messages and comments name, exist.

use std::path::Path;

/// Returns one complaint for each relative link of the Markdown page at `path` that leads to no file or heading.
pub(super) fn check_links(path: &Path, page: &str) -> Vec<String> {
    let prose = page.split("```").step_by(2);
    let links = prose.flat_map(|text| text.split("](").skip(1).filter_map(|rest| rest.split(')').next()));
    let is_broken = |link: &&str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() {
            path.to_owned()
        } else {
            path.with_file_name(file)
        };
        let has_anchor = |text: String| text.lines().filter_map(anchor_of).any(|found| found == anchor);
        !target.exists() || !anchor.is_empty() && !std::fs::read_to_string(target).is_ok_and(has_anchor)
    };
    let broken = links.filter(|link| !link.contains("://")).filter(is_broken);
    broken
        .map(|link| format!("{}: {link} leads nowhere", path.display()))
        .collect()
}

/// Returns the anchor that a git host gives to a line, or `None` if the line is not a heading.
fn anchor_of(line: &str) -> Option<String> {
    let title = line
        .strip_prefix('#')?
        .trim_start_matches('#')
        .trim()
        .to_lowercase();
    let kept = title
        .chars()
        .filter(|char| char.is_alphanumeric() || " -_".contains(*char));
    Some(kept.collect::<String>().replace(' ', "-"))
}

/// Returns the paths of the manual's pages that `text` names but that do not exist below `root`.
pub(super) fn missing_pages<'a>(root: &Path, text: &'a str) -> Vec<&'a str> {
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && !"/-_.".contains(char);
    // Few lines name a page, and searching a line is much faster than splitting it.
    let lines = text.lines().filter(|line| line.contains("docs/"));
    let words = lines.flat_map(|line| line.split(is_separator));
    let paths = words.map(|word| word.trim_end_matches('.'));
    let pages = paths.filter(|path| path.starts_with("docs/") && path.ends_with(".md"));
    pages.filter(|page| !root.join(page).exists()).collect()
}

#[test]
fn a_link_to_a_missing_page_or_heading_is_rejected() {
    let root = super::root();
    let gone = concat!("docs", "/gone.md");
    let broken = |page: &str| check_links(&root.join("README.md"), page).len();
    assert_eq!(
        broken("[a](CONTRIBUTING.md#add-a-command) [b](docs) [c](https://example.com/x)"),
        0
    );
    assert_eq!(broken("[a](CONTRIBUTING.md#gone) [b](gone.md) [c](#gone)"), 3);
    assert_eq!(
        missing_pages(&root, &format!("See docs/README.md, and {gone}.")),
        [gone]
    );
}
