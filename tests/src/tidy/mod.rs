//! Checks the repository's rules that no compiler checks: dependencies, module docs, forbidden texts and
//! function lengths. A rule is enforced only if it is here, in clippy or in another test. `proofs.rs` shows
//! that each rule can fail.

mod cycles;
mod excerpts;
mod links;
mod manifests;
mod matrix;
mod proofs;
mod scan;
mod sources;
mod tuples;

use std::path::{Path, PathBuf};

/// The crates whose modules must not import each other in a cycle.
const CRATES_WITHOUT_CYCLES: &[&str] = &[
    "multiraft",
    "store-redb",
    "node/backup",
    "node/bench",
    "node/cli",
    "node/config",
    "node/migrate",
    "node/range",
    "node/recovery",
    "node/router",
    "node/server",
    "node/telemetry",
    "node/kv",
    "node/access",
    "node/gateway",
    "node/script",
    "node/meta",
    "node/placement",
];

/// Returns the workspace's root folder.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ has a parent")
        .to_owned()
}

/// Returns all files under `folder` with one of `extensions`, skipping build output and hidden folders.
fn files(folder: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            // A link to a folder, such as the guide in multiraft's package, would list its files a second time.
            let is_folder = path.is_dir() && !path.is_symlink();
            if is_folder && !name.starts_with('.') && name != "target" && name != "flotilla-dev" {
                folders.push(path);
            } else if extensions.iter().any(|wanted| name.ends_with(wanted)) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Returns the Rust files, except the frozen examples in `tests/released`.
fn written_sources() -> impl Iterator<Item = PathBuf> {
    let paths = files(&root(), &[".rs"]).into_iter();
    paths.filter(|path| !path.starts_with(root().join("tests/released")))
}

/// Fails with all complaints at once, so that one run shows everything.
fn require_none(rule: &str, complaints: Vec<String>) {
    assert!(
        complaints.is_empty(),
        "{rule}: {} complaints\n{}",
        complaints.len(),
        complaints.join("\n")
    );
}

#[test]
fn crates_have_only_the_allowed_dependencies() {
    require_none("imports", manifests::check(&root()));
}

#[test]
fn modules_do_not_import_each_other_in_a_cycle() {
    let mut complaints = Vec::new();
    for folder in CRATES_WITHOUT_CYCLES {
        let src = root().join(folder).join("src");
        let read = |path: PathBuf| {
            let name = path.strip_prefix(&src).unwrap().display().to_string();
            (name, std::fs::read_to_string(&path).unwrap())
        };
        let sources = files(&src, &[".rs"]).into_iter().map(read).collect();
        let imports = cycles::check(&sources).into_iter();
        complaints.extend(imports.map(|import| format!("{folder}: {import}")));
    }
    require_none("cycles", complaints);
}

#[test]
fn sources_obey_the_style_rules() {
    let mut complaints = Vec::new();
    for path in written_sources() {
        let text = std::fs::read_to_string(&path).unwrap();
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        complaints.extend(sources::check(&name, &text));
    }
    require_none("sources", complaints);
}

#[test]
fn texts_mention_nothing_outside_the_project() {
    let mut complaints = Vec::new();
    for path in files(
        &root(),
        &[
            ".rs", ".md", ".toml", ".sh", ".json", ".yml", ".txt", ".py", "run",
        ],
    ) {
        let text = std::fs::read_to_string(&path).unwrap();
        complaints.extend(sources::check_words_of_places(&path.display().to_string(), &text));
    }
    require_none("texts", complaints);
}

/// Returns the concatenation of all Rust source files.
fn sources() -> String {
    let texts = files(&root(), &[".rs"]).into_iter();
    texts.map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

#[test]
fn the_checks_listed_for_faults_exist() {
    let page = std::fs::read_to_string(root().join("tests/FAULTS.md")).unwrap();
    require_none("tests/FAULTS.md", matrix::check(&page, &sources()));
}

#[test]
fn links_and_named_pages_exist() {
    let mut complaints = Vec::new();
    // The changelog is skipped because it names pages of old releases.
    let is_checked = |path: &PathBuf| !path.ends_with("CHANGELOG.md");
    for path in files(&root(), &[".md", ".rs", ".yml", ".json", ".toml"])
        .into_iter()
        .filter(is_checked)
    {
        let text = std::fs::read_to_string(&path).unwrap();
        if path.extension().is_some_and(|extension| extension == "md") {
            complaints.extend(links::check_links(&path, &text));
        }
        let missing = links::missing_pages(&root(), &text).into_iter();
        complaints.extend(missing.map(|page| format!("{}: {page} does not exist", path.display())));
    }
    require_none("links", complaints);
}
