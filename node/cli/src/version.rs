//! `flotilla version`: prints the version and the commit of this binary, as `--version` does.

use super::output::{self, Format, json_list};
use flotilla_config::build::commit;
use serde_json::json;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the version with the commit.
pub(super) fn text() -> String {
    format!("{VERSION} (commit {})", commit())
}

pub(super) fn print(output: Format) {
    output::print(&match output {
        Format::Table | Format::Wide => format!("flotilla {}", text()),
        Format::Json => json_list(
            "VersionList",
            vec![json!({ "version": VERSION, "commit": commit() })],
        ),
    });
}
