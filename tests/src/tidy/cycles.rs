//! Finds import cycles among the modules of a crate.
//!
//! The rule applies at every level of the module tree: sibling modules must not depend on each other in a
//! circle. A module counts together with its descendants, and a child may use the items of its parent. Test
//! code is exempt.
//!
//! The check reads `crate::` and `super::` paths, and follows the re-exports of a parent to the child that
//! defines the item. It does not see a dependency that consists only of method calls.

use super::scan::code_only;
use std::collections::{BTreeMap, BTreeSet};

/// A path of modules and items, starting at the root of the crate.
type ItemPath = Vec<String>;

/// The last words of the names of modules that hold only tests or test support.
const TEST_MODULES: &[&str] = &[
    "tests",
    "testing",
    "fuzzing",
    "properties",
    "scenarios",
    "simulation",
];

/// Returns one complaint for each import that is part of a cycle. `files` maps the paths of a crate's source
/// files, relative to `src`, to their text.
pub(super) fn check(files: &BTreeMap<String, String>) -> Vec<String> {
    let modules: BTreeMap<ItemPath, String> = files
        .iter()
        .map(|(file, text)| (module_of(file), product_code(text)))
        .filter(|(module, _)| !module.iter().any(|name| is_test(name)))
        .collect();
    let imports: BTreeMap<ItemPath, Vec<ItemPath>> = modules
        .iter()
        .map(|(module, code)| (module.clone(), imported_paths(code)))
        .collect();
    let mut edges: BTreeMap<(ItemPath, ItemPath), String> = BTreeMap::new();
    for (module, code) in &modules {
        for path in paths(code).iter().filter_map(|path| absolute(module, path)) {
            let target = resolve(path, &imports);
            let depth = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (module.get(..=depth), target.get(..=depth))
                && modules.contains_key(to)
            {
                let import = format!("{} imports {}", module.join("::"), target.join("::"));
                edges.entry((from.to_vec(), to.to_vec())).or_insert(import);
            }
        }
    }
    let in_cycles = edges.iter().filter(|((from, to), _)| reaches(&edges, to, from));
    in_cycles.map(|(_, import)| import.clone()).collect()
}

fn module_of(file: &str) -> ItemPath {
    let names = file.trim_end_matches(".rs").split('/');
    let names = names.filter(|name| !["lib", "mod"].contains(name));
    names.map(str::to_owned).collect()
}

fn is_test(module: &str) -> bool {
    module
        .rsplit('_')
        .next()
        .is_some_and(|word| TEST_MODULES.contains(&word))
}

/// Returns the code of a file without comments, literals and its inline tests.
fn product_code(text: &str) -> String {
    let code = code_only(text);
    let end = code.find("mod tests {").unwrap_or(code.len());
    code[..end].to_owned()
}

/// Returns all paths in `code`. The groups of a `use` declaration are expanded into one path each.
fn paths(code: &str) -> Vec<ItemPath> {
    // Replace `::{` and `::` with single characters. Neither a backtick nor a backslash occurs in Rust code
    // outside comments and literals.
    let code = code.replace("::{", "`").replace("::", "\\");
    let is_separator = |char: char| !char.is_alphanumeric() && char != '_';
    let mut found = Vec::new();
    let mut groups = Vec::<ItemPath>::new();
    let mut path = ItemPath::new();
    for piece in code.split_inclusive(is_separator) {
        let name = piece.trim_end_matches(is_separator);
        let separator = &piece[name.len()..];
        path.extend((!name.is_empty()).then(|| name.to_owned()));
        match separator {
            "\\" => continue,
            "`" => groups.push(path.clone()),
            _ if name.is_empty() => {}
            _ => found.push(path.clone()),
        }
        if separator == "}" {
            groups.pop();
        }
        path = groups.last().cloned().unwrap_or_default();
    }
    found
}

/// Returns the paths in the `use` declarations of `code`.
fn imported_paths(code: &str) -> Vec<ItemPath> {
    let declarations = code.split("use ").skip(1);
    declarations
        .flat_map(|rest| paths(rest.split_inclusive(';').next().unwrap_or_default()))
        .collect()
}

/// Resolves a path that starts with `crate` or `super` in `module`. Returns `None` for any other path.
fn absolute(module: &[String], path: &[String]) -> Option<ItemPath> {
    if path.first()? == "crate" {
        return Some(path[1..].to_vec());
    }
    let levels = path.iter().take_while(|name| *name == "super").count();
    let parent = &module[..module.len().checked_sub(levels)?];
    (levels > 0).then(|| [parent, &path[levels..]].concat())
}

/// Follows re-exports, and returns the path through the module that defines the item. `imports` maps each
/// module to the paths in its `use` declarations.
fn resolve(path: ItemPath, imports: &BTreeMap<ItemPath, Vec<ItemPath>>) -> ItemPath {
    let depth = (1..=path.len())
        .take_while(|end| imports.contains_key(&path[..*end]))
        .count();
    let module = &path[..depth];
    let item = path.get(depth);
    let in_child = imports
        .get(module)
        .into_iter()
        .flatten()
        .filter(|import| import.len() > 1 && import.last() == item)
        .map(|import| [module, import.as_slice()].concat())
        .find(|defined| imports.contains_key(&defined[..=depth]));
    match in_child {
        Some(defined) => resolve(defined, imports),
        None => path,
    }
}

fn reaches(edges: &BTreeMap<(ItemPath, ItemPath), String>, start: &ItemPath, goal: &ItemPath) -> bool {
    let mut seen = BTreeSet::from([start]);
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        let next = edges.keys().filter(|(from, _)| from == module).map(|(_, to)| to);
        open.extend(next.filter(|to| seen.insert(to)));
    }
    seen.contains(goal)
}

#[test]
fn a_cycle_is_found_at_any_level_and_through_a_reexport() {
    let complaints = |changed: &[(&str, &str)]| {
        let base = [
            ("lib.rs", "pub use high::{inner::Inner, High};"),
            (
                "low.rs",
                "// crate::high\n#[cfg(test)]\nmod tests { use crate::high; }",
            ),
            ("high.rs", "use crate::{low::{A, B}};"),
            ("high/inner.rs", "use super::High;"),
            ("high/outer.rs", "fn f() { super::inner::g(); }"),
            ("low_tests.rs", "use crate::high::High;"),
        ];
        let files = base.iter().chain(changed);
        check(
            &files
                .map(|(file, text)| (file.to_string(), text.to_string()))
                .collect(),
        )
    };
    assert_eq!(complaints(&[]), Vec::<String>::new());
    let cycle = ["high imports low::A", "low imports high::inner::Inner"];
    assert_eq!(
        complaints(&[("low.rs", "use crate::{high::inner::Inner};")]),
        cycle
    );
    assert_eq!(complaints(&[("low.rs", "fn f(_: crate::Inner) {}")]), cycle);
    assert_eq!(complaints(&[("high/inner.rs", "use super::outer;")]).len(), 2);
}
