//! The rules for one source file: it opens with docs, and has no long function, no stub, no unexplained
//! sleep and no tuple that is assigned to a tuple.

use super::scan::{code_only, functions};
use super::tuples;

/// The maximum length of a function body, in lines that hold code.
const FUNCTION_LINES_MAX: usize = 70;

/// Texts that would tie the repository to one machine or registry. They are split, so that this file passes
/// its own check.
const PLACES: &[&str] = &[
    concat!("/wo", "rk/"),
    concat!("/tmp/", "wt"),
    concat!("/tmp/", "team"),
    concat!("crates", ".io"),
    concat!("pypi", ".org"),
    concat!("npmjs", ".org"),
    concat!("deb.debian", ".org"),
];

/// Returns all complaints about one source file.
pub(super) fn check(name: &str, text: &str) -> Vec<String> {
    let code = code_only(text);
    let mut complaints = Vec::new();
    if !text.starts_with("//!") && !text.starts_with("#!/") {
        complaints.push(format!("{name}: must open with //! docs"));
    }
    for function in functions(&code)
        .iter()
        .filter(|function| function.lines > FUNCTION_LINES_MAX)
    {
        complaints.push(format!(
            "{name}: fn {} has {} lines of code",
            function.name, function.lines
        ));
    }
    complaints.extend(check_stubs(name, text, &code));
    complaints.extend(tuples::check(name, &code));
    complaints
}

fn check_stubs(name: &str, text: &str, code: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    // Whether the comment directly above the current line explains a sleep.
    let mut is_explained = false;
    for (number, (code, full)) in code.lines().zip(text.lines()).enumerate() {
        let here = format!("{name}:{}", number + 1);
        if code.contains("#[ignore") {
            complaints.push(format!(
                "{here}: an ignored test looks green; delete it or run it"
            ));
        }
        if full.contains(concat!("NOT", " RUN")) {
            complaints.push(format!(
                "{here}: a skipped test counts as passed; fail if something is missing"
            ));
        }
        let paced = is_explained || full.contains("// pace:");
        if (code.contains("::sleep(") || code.contains(" sleep(")) && !code.contains("fn ") && !paced {
            complaints.push(format!(
                "{here}: a sleep needs `// pace: why` beside or above it (never to hide a race)"
            ));
        }
        let stubs = [concat!("to", "do!("), concat!("unimpl", "emented!(")];
        if stubs.iter().any(|stub| code.contains(stub)) || full.contains(concat!("FIX", "ME")) {
            complaints.push(format!("{here}: a stub"));
        }
        is_explained = paced && full.trim_start().starts_with("//");
    }
    complaints
}

/// Returns a complaint for each machine-specific path or registry host in `text`.
pub(super) fn check_words_of_places(name: &str, text: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for (number, line) in text.lines().enumerate() {
        complaints.extend(
            PLACES
                .iter()
                .filter(|place| line.contains(**place))
                .map(|place| format!("{name}:{}: names {place}", number + 1)),
        );
    }
    complaints
}
