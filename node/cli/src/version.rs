//! `flotilla version`: prints the version and the commit of this binary, as `--version` does.

use super::layout::Part::Line;
use super::output::Format;
use flotilla_config::build::commit;
use serde_json::json;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the version with the commit.
pub(super) fn text() -> String {
    format!("{VERSION} (commit {})", commit())
}

pub(super) fn print(output: Format) {
    let item = json!({ "version": VERSION, "commit": commit() });
    output.print(
        "VersionList",
        item,
        &[Line("flotilla {version} (commit {commit})")],
    );
}
