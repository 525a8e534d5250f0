//! Opens the files of a stopped node. The other commands of `flotilla debug` use these functions too.

use flotilla_config::exit::{Code, Failure};
use flotilla_kv::feature_level::CURRENT_LEVEL;
use flotilla_server::cluster::cluster_file::ClusterFile;
use multiraft::NodeId;
use std::path::Path;
use store_redb::internal::{Files, Offline, OpenError};

/// The advice for files that fail a checksum.
pub const DAMAGED: &str = "do not start a node on these files. If the log is in another directory, pass it with \
     --storage-log-dir. If these are the node's own complete files, move them away and replace the node \
     (docs/operating/runbooks.md)";

/// Opens the store for reading, and locks it, so that no node can start on it.
///
/// # Errors
///
/// Fails if the store is missing, in use, damaged or of a newer version.
pub fn open(files: &Files) -> Result<Offline, Failure> {
    if files.unconverted().is_none() && matches!(files.state.try_exists(), Ok(false)) {
        let message = format!("there is no state file {}", files.state.display());
        return Err(Failure::new(Code::NotFound, message).hint("pass the data directory of a node"));
    }
    Offline::open_files(files).map_err(failure)
}

/// Opens the `cluster.json` of a stopped node in order to change it.
///
/// # Errors
///
/// Fails if the file is missing, damaged or of a newer version.
pub fn open_cluster_file(data_dir: &Path, node: NodeId) -> Result<ClusterFile, Failure> {
    let notes = ClusterFile::open(data_dir, node)?;
    if !notes.belongs() {
        let message = format!(
            "there is no cluster.json in {}, or it is empty",
            data_dir.display()
        );
        return Err(Failure::new(Code::Corruption, message).hint("restore it from a copy"));
    }
    if notes.needed_level() > CURRENT_LEVEL {
        let message = "this data directory was used by a newer version of flotilla";
        return Err(Failure::new(Code::NewerFormat, message).hint("use that version"));
    }
    Ok(notes)
}

/// Returns the exit code, the message and the advice for an error of the store.
pub fn failure(error: OpenError) -> Failure {
    match &error {
        OpenError::Locked(path) => {
            let message = format!("a running node holds {}", path.display());
            Failure::new(Code::Conflict, message)
                .hint("stop the node first; while it runs, its scrubber checks the files")
        }
        OpenError::Corrupt(what) => Failure::new(Code::Corruption, what.clone()).hint(DAMAGED),
        OpenError::NewerFormat { .. } => Failure::new(Code::NewerFormat, error.to_string()),
        _ => Failure::new(Code::Failed, error.to_string()),
    }
}
