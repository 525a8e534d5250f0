//! The error type of this crate.

use flotilla_client::internal::protocol::Reason;
use flotilla_client::internal::protocol::spans::SpanRefusal;
use flotilla_client::{Error as ClientError, SpanError};

/// The result of an operation on backups.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The class of an [`Error`]. The command line derives its exit code from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The operation failed for a reason that has no class of its own.
    Failed,
    /// An argument is invalid.
    Usage,
    /// The repository, the backup or the file does not exist.
    NotFound,
    /// A precondition failed, such as that a file does not exist yet.
    Conflict,
    /// The cluster is reachable, but cannot serve the request now.
    Unavailable,
    /// The cluster or the S3 server is unreachable, or rejects the request.
    CannotConnect,
    /// The caller's certificate lacks a role or a rule that the request needs.
    Denied,
    /// A file of a backup is damaged or missing.
    Damaged,
    /// A newer version has written something that this version cannot read.
    NewerFormat,
    /// A program, a key, a permission or a setting is missing or wrong.
    Configuration,
    /// Reading or writing a local file failed.
    Io,
    /// The file system of a directory has no room for a file.
    NoSpace,
    /// The user interrupted the operation.
    Interrupted,
}

/// A failure with its class, its description and optional advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    hint: Option<String>,
    /// Whether the cluster has rejected a write for lack of disk space.
    is_cluster_full: bool,
    /// Whether a source has changed in a way that a follower can follow only by copying all keys again.
    needs_new_copy: bool,
}

impl Error {
    /// Creates an error without a hint. The message is one sentence without a full stop.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error {
            kind,
            message: message.into(),
            hint: None,
            is_cluster_full: false,
            needs_new_copy: false,
        }
    }

    /// Creates a conflict from which a follower recovers by copying all keys of its source again.
    pub fn outdated_copy(message: impl Into<String>) -> Error {
        Error {
            needs_new_copy: true,
            ..Error::new(ErrorKind::Conflict, message)
        }
    }

    /// Returns `true` if the error comes from [`Error::outdated_copy`].
    pub fn needs_new_copy(&self) -> bool {
        self.needs_new_copy
    }

    /// Returns this error with `hint` as its advice.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Error {
        self.hint = Some(hint.into());
        self
    }

    /// Returns this error with `context` and a colon before its message.
    #[must_use]
    pub fn context(mut self, context: impl std::fmt::Display) -> Error {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Returns the error's class.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns advice on how to fix the problem, if there is any.
    pub fn hint(&self) -> Option<String> {
        self.hint.clone()
    }

    /// Converts the error of a request of a backup that is running. A node that is down or has just restarted gives
    /// a [disturbance](Error::is_disturbance).
    pub(crate) fn during_backup(error: SpanError) -> Error {
        // A node that has just started may not know yet that all nodes support backups.
        let is_starting = matches!(&error, SpanError::Request(error) if error.is_unsupported());
        let is_temporary = is_starting || error.is_transient();
        let error = Error::from(error);
        if is_temporary {
            Error {
                kind: ErrorKind::Unavailable,
                ..error
            }
        } else {
            error
        }
    }

    /// Returns `true` if the cluster has caused the error, and a backup may succeed with another cut.
    pub(crate) fn is_disturbance(&self) -> bool {
        self.kind == ErrorKind::Unavailable
    }

    /// Returns `true` if the cluster has rejected a write for lack of disk space.
    pub(crate) fn is_cluster_full(&self) -> bool {
        self.is_cluster_full
    }

    /// Returns `true` if the error concerns one file of a backup, so that other backups may still be readable.
    pub fn is_unreadable(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Damaged | ErrorKind::NewerFormat | ErrorKind::Io
        )
    }
}

/// The message for a request that a node does not know.
pub const TOO_OLD: &str = "a node of the cluster is too old for this request";
/// The advice that accompanies [`TOO_OLD`].
pub const TOO_OLD_HINT: &str = "this command line needs release 0.1.4 or later on all nodes: upgrade them and \
    run `flotilla upgrade finalize`, use the command line of their release, or try again if a node has just started";

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        let new = |kind| Error::new(kind, error.to_string());
        match &error {
            ClientError::Refused(_) | ClientError::Unknown | ClientError::TimedOut => Error {
                is_cluster_full: matches!(error, ClientError::Refused(Reason::NoSpace)),
                ..new(ErrorKind::Unavailable).with_hint("run `flotilla status` to see what is wrong")
            },
            ClientError::CannotConnect(_) | ClientError::Disconnected | ClientError::Dropped => {
                new(ErrorKind::CannotConnect)
            }
            ClientError::Denied(why) => Error::new(ErrorKind::Denied, why),
            ClientError::Unsupported(_) => Error::new(ErrorKind::Conflict, TOO_OLD).with_hint(TOO_OLD_HINT),
            ClientError::Loading(_) => Error::new(ErrorKind::Conflict, "some of the keys are being restored")
                .with_hint("run `flotilla status` to see the restore, and try again when it has finished"),
            _ => new(ErrorKind::Failed),
        }
    }
}

impl From<SpanError> for Error {
    fn from(error: SpanError) -> Error {
        let message = error.to_string();
        match error {
            SpanError::Request(error) => error.into(),
            SpanError::Refused(SpanRefusal::CutFailed(_) | SpanRefusal::CutLost(_)) => {
                Error::new(ErrorKind::Unavailable, message)
                    .with_hint("run `flotilla status` to see what is wrong, and then try again")
            }
            SpanError::Refused(_) => Error::new(ErrorKind::Conflict, message),
            _ => Error::new(ErrorKind::Failed, message),
        }
    }
}
