//! Keeps a node from starting again after it has exited with code 71.
//!
//! Some supervisors, such as Kubernetes, restart a process whatever its exit code. A restarted node would
//! vote and serve until it reads the damaged part again. So the node leaves a file in its data directory, and
//! refuses to start until an operator has removed it.

use super::{Code, Failure};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The name of the marker file in the data directory.
const FILE: &str = "damaged";

/// The path of the marker, if this process runs one node. It is global, because the store's threads and the
/// panic hook exit the process directly.
static MARKER: OnceLock<PathBuf> = OnceLock::new();

/// Makes [`mark`] write to `data_dir` from now on.
///
/// # Errors
///
/// Fails if the directory is already marked as damaged.
pub fn guard(data_dir: &Path) -> Result<(), Failure> {
    let path = MARKER.get_or_init(|| data_dir.join(FILE));
    if !path.exists() {
        return Ok(());
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let reason = match text.trim() {
        "" => "the reason was not recorded".to_owned(),
        text => text.replace('\n', "; "),
    };
    let path = path.display();
    let message = format!("{path} exists, because this node has exited with code 71 before: {reason}");
    Err(Failure::new(Code::Corruption, message).hint(format!(
        "if data is corrupt, replace this node (see docs/operating/runbooks.md). If a file was only missing or \
         misplaced, correct that, delete {path}, and start the node again"
    )))
}

/// Writes the reason for an exit with code 71 to the marker. Does nothing unless [`guard`] was called.
pub fn mark(message: &str, hint: Option<&str>) {
    if let Some(path) = MARKER.get() {
        // A damaged disk may reject the write. The process exits in any case, and reports the original error.
        let _ = write(path, &format!("{message}\n{}", hint.unwrap_or_default()));
    }
}

/// Creates the marker. An existing one is kept, because the first error names the cause.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    // Even an empty marker prevents a start, so sync its name also if the disk has no room for the text.
    let written = writeln!(file, "{}", text.trim_end()).and_then(|()| file.sync_all());
    File::open(path.with_file_name("."))?.sync_all().and(written)
}
