//! Checks the matrix of faults and tests in `tests/FAULTS.md`. Every name in it must exist, and every gap in
//! coverage must be marked.

use std::collections::HashSet;

/// The number of test levels. Each has a column after the one that names the fault.
const PLACES: usize = 3;

/// The mark for a fault that no test covers at that level.
const NOBODY: &str = "-";

/// Returns all complaints about the page. `sources` is the concatenation of all source files.
pub(super) fn check(page: &str, sources: &str) -> Vec<String> {
    let declared = sources.lines().filter_map(declared_name).collect();
    let mut complaints = Vec::new();
    let lines = page.lines().zip(page.lines().skip(1));
    let is_row = |(line, next): &(&str, &str)| line.starts_with("| ") && !next.starts_with("|--");
    for (row, _) in lines
        .chain(page.lines().next_back().map(|last| (last, "")))
        .filter(is_row)
    {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        if cells.len() != PLACES + 1 {
            complaints.push(format!("{} cells in: {row}", cells.len()));
        }
        for cell in &cells[1..] {
            complaints.extend(check_cell(cell, &declared).map(|why| format!("{}: {why}", cells[0])));
        }
    }
    complaints
}

/// Returns a complaint if a cell names no test, or names one that does not exist.
fn check_cell(cell: &str, declared: &HashSet<&str>) -> Option<String> {
    let mut names = cell.split('`').skip(1).step_by(2).peekable();
    if names.peek().is_none() {
        let is_said = cell.is_empty() || cell.starts_with(NOBODY);
        return (!is_said).then(|| format!("`{cell}` names no test"));
    }
    let gone = names.find(|name| !declared.contains(name))?;
    Some(format!("`{gone}` is nowhere"))
}

/// Returns the name of the test, kind of fault, seeded bug or counter of the simulator that a line declares.
fn declared_name(line: &str) -> Option<&str> {
    if let Some((_, signature)) = line.split_once("fn ") {
        return Some(signature.split_once('(')?.0);
    }
    let member = line.strip_prefix("    ")?.strip_suffix(',')?.trim_start();
    match member.strip_prefix("pub ") {
        Some(field) => field.strip_suffix(": u64"),
        None => Some(member),
    }
}

#[test]
fn a_matrix_with_unknown_or_missing_names_is_rejected() {
    let sources =
        "enum Bug {\n    IsThere,\n}\nfn a_test() {}\nstruct Totals {\n    pub frames_lost: u64,\n}\n";
    let page = |row: &str| {
        format!("Words.\n\n| Fault | Store | Simulator | Processes |\n|---|---|---|---|\n{row}\n")
    };
    let complaints = |row| check(&page(row), sources).join("; ");
    assert_eq!(
        complaints("| it breaks | `a_test` | `IsThere`, `frames_lost` | - |"),
        ""
    );
    assert_eq!(complaints("| it breaks |  | `IsThere` | - (not built) |"), "");
    assert!(complaints("| it breaks | `a_test_that_was` | - | - |").contains("nowhere"));
    assert!(complaints("| it breaks | yes | - | - |").contains("names no test"));
    assert!(complaints("| it breaks | - | - |").contains("3 cells"));
}
