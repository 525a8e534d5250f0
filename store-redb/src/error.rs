//! Why a store could not be opened, and why the process had to end afterwards. Messages say what to do.

use std::io::Write as _;
use std::path::PathBuf;

/// Ends the process with the reason's exit code; it must never return. The default logs one line to standard
/// error and exits. Tests panic instead.
pub type Fatal = fn(ExitReason, String) -> !;

/// Why the process ends. Nothing is retried and nothing is acknowledged after one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// A write, fsync or commit failed: what reached the disk is unknown.
    WriteFailed,
    /// Bytes read back do not match their checksum.
    Corrupt,
    /// The file belongs to another node or cluster.
    Identity,
    /// The file was written by a newer version.
    NewerFormat,
}

impl ExitReason {
    /// The process exit code. Supervisors must not restart on any of them.
    pub fn code(self) -> i32 {
        match self {
            ExitReason::WriteFailed => 70,
            ExitReason::Corrupt => 71,
            ExitReason::Identity => 72,
            ExitReason::NewerFormat => 73,
        }
    }
}

/// Exit code of a configuration that can not work.
const CONFIGURATION_CODE: i32 = 75;

/// The default [`Fatal`]: one line on standard error, then exit.
pub fn exit_process(reason: ExitReason, message: String) -> ! {
    // Where stderr is full, the exit code still tells.
    let _ = writeln!(std::io::stderr(), "flotilla: {message}");
    std::process::exit(reason.code())
}

/// Why a store was not opened. Nothing that it holds was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds it.
    #[error(
        "{0} is in use by another process; stop that node first, or give this one its own data directory, and storage.log_dir"
    )]
    Locked(PathBuf),
    /// It belongs to another node.
    #[error(
        "the data directory belongs to node {found}, this is node {expected}; start node {found} here, or give \
             this node its own data directory"
    )]
    OtherNode {
        /// The node id in the file.
        found: u64,
        /// The node id asked for.
        expected: u64,
    },
    /// It belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {found}, this node's certificate names cluster {expected}; use the \
             certificates of that cluster, or an empty data directory"
    )]
    OtherCluster {
        /// The cluster id in the file, in hex.
        found: String,
        /// The cluster id asked for, in hex.
        expected: String,
    },
    /// It was written by a newer version.
    #[error("the data directory has format {found}, this version reads up to {known}; upgrade this node")]
    NewerFormat {
        /// The format in the file.
        found: u32,
        /// The newest format this version reads.
        known: u32,
    },
    /// Its contents do not match their checksums, a file is missing, or the two do not belong together.
    #[error(
        "the store is damaged: {0}; do not repair it by hand: put back the files that belong there, or move the data \
             directory away and let the cluster replace this node"
    )]
    Corrupt(String),
    /// The sizes asked for make no sense.
    #[error("the sizes of the log are not possible: {0}")]
    Options(&'static str),
    /// The disk is too full for the log.
    #[error(
        "the log needs {needed} bytes of disk space, {free} are free; free some, or use another disk \
             (storage.log_dir) or a smaller ring (storage.ring_bytes; one that is converted gets up to twice what it holds)"
    )]
    NoSpace {
        /// Bytes of a new log.
        needed: u64,
        /// Bytes free.
        free: u64,
    },
    /// The operating system refused.
    #[error("{action}: {source}")]
    Io {
        /// What was attempted.
        action: String,
        /// What the system said.
        source: std::io::Error,
    },
}

pub(crate) fn io_error(action: &str, source: std::io::Error) -> OpenError {
    OpenError::Io {
        action: action.to_string(),
        source,
    }
}

/// One of the two files of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFile {
    /// The redb database, or the directory that holds it.
    State,
    /// The log, which can be on another disk.
    Log,
}

impl OpenError {
    /// Returns the file that an [`OpenError::Io`] concerns, or `None` for any other error.
    pub fn file(&self) -> Option<StoreFile> {
        let OpenError::Io { action, .. } = self else {
            return None;
        };
        // The variant is exhaustive and cannot get a field, so every action names the log or ends with its path.
        let is_log = action.ends_with("log") || action.ends_with("log.new") || action.contains("the log");
        Some(if is_log { StoreFile::Log } else { StoreFile::State })
    }

    /// The process exit code for a node that cannot start because of this.
    pub fn code(&self) -> i32 {
        match self {
            OpenError::Locked(_) | OpenError::OtherNode { .. } | OpenError::OtherCluster { .. } => {
                ExitReason::Identity.code()
            }
            OpenError::NewerFormat { .. } => ExitReason::NewerFormat.code(),
            OpenError::Corrupt(_) => ExitReason::Corrupt.code(),
            OpenError::Options(_) => CONFIGURATION_CODE,
            OpenError::NoSpace { .. } | OpenError::Io { .. } => ExitReason::WriteFailed.code(),
        }
    }
}

/// Why no record was added. The log is as it was.
#[derive(Debug, thiserror::Error)]
pub enum AmendError {
    /// The file does not open for writing.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// All of it must fit into one record, which is at most 16 MiB long, and no longer than an eighth of the log's ring.
    #[error("the changes are longer than one record of the log")]
    TooLong,
    /// The ring holds too much that no checkpoint has.
    #[error("the log is full: start this node, and stop it after its next two checkpoints")]
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_io_error_names_its_file() {
        let file = |action| io_error(action, std::io::ErrorKind::PermissionDenied.into()).file();
        assert_eq!(file("read the log's header"), Some(StoreFile::Log));
        assert_eq!(file("open /disk/node.log.new"), Some(StoreFile::Log));
        assert_eq!(file("open the state file"), Some(StoreFile::State));
    }
}
