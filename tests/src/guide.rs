//! The library's guide and the crates' READMEs as doctests: each of their Rust snippets is compiled, and run unless it says `no_run`.
//! `tests/stranger` runs the programs of `getting-started.md` and `placement.md`.

macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {
        $(
            #[cfg(doctest)]
            #[doc = include_str!(concat!("../../", $path))]
            mod $name {}
        )*

        #[cfg(test)]
        const PAGES: &[&str] = &[$($path),*];
    };
}

pages! {
    index: "docs/library/README.md",
    coming_from: "docs/library/coming-from.md",
    getting_started: "docs/library/getting-started.md",
    membership: "docs/library/membership.md",
    own_parts: "docs/library/own-parts.md",
    placement: "docs/library/placement.md",
    recovery: "docs/library/recovery.md",
    requests: "docs/library/requests.md",
    state_machines: "docs/library/state-machines.md",
    testing: "docs/library/testing.md",
    kv: "multiraft/examples/kv/README.md",
    sqlite: "multiraft/examples/sqlite/README.md",
    multiraft: "multiraft/README.md",
    raft_core: "raft-core/README.md",
    store_redb: "store-redb/README.md",
    transport_quic: "transport-quic/README.md",
}

#[cfg(test)]
mod tests {
    use super::PAGES;
    use std::path::{Path, PathBuf};

    fn at(path: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
    }

    fn read(path: &str) -> String {
        std::fs::read_to_string(at(path)).expect(path)
    }

    #[test]
    fn every_page_is_tested_and_in_the_index() {
        let index = read("docs/library/README.md");
        for file in std::fs::read_dir(at("docs/library")).unwrap() {
            let name = file.unwrap().file_name().into_string().unwrap();
            let path = format!("docs/library/{name}");
            assert!(PAGES.contains(&path.as_str()), "{path} is not among `pages!`");
            let is_listed = name == "README.md" || index.contains(&format!("]({name})"));
            assert!(is_listed, "{path} is not in the index");
        }
    }

    /// Hidden lines are not allowed because a git host shows them, and ignored snippets because readers
    /// cannot see that they are untested.
    #[test]
    fn no_snippet_is_ignored_or_hides_lines() {
        for page in PAGES {
            for block in read(page).split("```").skip(1).step_by(2) {
                let (kind, code) = block.split_once('\n').unwrap();
                let hides = code.lines().any(|line| line.trim_start().starts_with("# "));
                match kind {
                    "rust" | "rust,no_run" => assert!(!hides, "{page} hides a line"),
                    "sh" | "toml" => {}
                    _ => panic!("{page} has a block of `{kind}`"),
                }
            }
        }
    }

    #[test]
    fn links_lead_to_files_and_headings() {
        let anchor = |heading: &str| {
            let words = heading.trim_start_matches('#').trim().to_lowercase();
            words.replace(' ', "-").replace(['`', '.', ',', ':'], "")
        };
        for page in PAGES {
            for rest in read(page).split("](").skip(1) {
                let link = rest.split_once(')').unwrap().0;
                let (file, heading) = link.split_once('#').unwrap_or((link, ""));
                let text = std::fs::read_to_string(at(page).with_file_name(file)).unwrap_or_default();
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                let is_there = heading.is_empty() || headings.any(|line| anchor(line) == heading);
                assert!(!text.is_empty() && is_there, "{page}: {link} leads nowhere");
            }
        }
    }

    #[test]
    fn the_guide_makes_certificates_as_the_example_does() {
        let script = read("multiraft/examples/kv/certs.sh");
        assert!(read("docs/library/getting-started.md").contains(&script));
    }
}
