//! Defines the process's exit codes, which are documented and stable, and [`Failure`], the only error type
//! that reaches `main`.
//!
//! A node exits with a `Failure` and a short message if something in its environment is wrong, such as its
//! disk, ports or configuration. The code that detects the problem returns the `Failure`.
//!
//! Other errors are handled elsewhere. A bug fails an assertion, which aborts the process. A request that
//! cannot be served gets an error response. Malformed input from the network closes its connection.

pub mod damage;
pub mod directory;

use flotilla_placement::admin::{self, AdminError};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::{self, ErrorKind};

/// An exit code other than success. The numbers are a stable interface, because scripts and supervisors
/// depend on them. Codes 70 to 75 need an operator, but a restart after them must be safe, because Kubernetes
/// and Compose restart a node after every code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum Code {
    /// The operation failed.
    Failed = 1,
    /// The command line is invalid. Clap uses the same code.
    Usage = 2,
    /// The key, range or node does not exist.
    NotFound = 3,
    /// A precondition failed, such as a compare-and-set or a generation check.
    Conflict = 4,
    /// The cluster is reachable but not healthy.
    NotHealthy = 5,
    /// No endpoint was reachable, or the endpoint rejected the client's certificate.
    CannotConnect = 6,
    /// The operation timed out, and may still take effect.
    TimedOut = 7,
    /// A disk write or fsync failed, so it is unknown whether the data was written.
    WriteFailed = 70,
    /// Stored data does not match its checksum.
    Corruption = 71,
    /// The data directory belongs to another node or cluster.
    Identity = 72,
    /// The data directory was written by a newer version.
    NewerFormat = 73,
    /// A listening port is in use or cannot be bound.
    Port = 74,
    /// The configuration is invalid.
    Configuration = 75,
    /// The client's user lacks a role or a right, or its certificate belongs to no user.
    Denied = 77,
    /// The process was interrupted by Ctrl-C.
    Interrupted = 130,
}

impl Code {
    /// Returns the name of this exit code in JSON errors.
    pub fn name(self) -> &'static str {
        match self {
            Code::Failed => "failed",
            Code::Usage => "usage",
            Code::NotFound => "not_found",
            Code::Conflict => "conflict",
            Code::NotHealthy => "not_healthy",
            Code::CannotConnect => "cannot_connect",
            Code::TimedOut => "timed_out",
            Code::WriteFailed => "write_failed",
            Code::Corruption => "corruption",
            Code::Identity => "identity",
            Code::NewerFormat => "newer_format",
            Code::Port => "port",
            Code::Configuration => "configuration",
            Code::Denied => "denied",
            Code::Interrupted => "interrupted",
        }
    }

    /// Returns the exit code for an error in accessing one of the node's files or directories. Wrong
    /// permissions or paths are configuration errors, because they do not indicate a failing disk.
    pub fn of_unusable(error: &io::Error) -> Code {
        match error.kind() {
            ErrorKind::PermissionDenied
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::AlreadyExists => Code::Configuration,
            _ => Code::WriteFailed,
        }
    }

    /// Returns `true` if retrying the same command may succeed without any intervention.
    pub fn is_retryable(self) -> bool {
        matches!(self, Code::NotHealthy | Code::CannotConnect | Code::TimedOut)
    }
}

/// An error that exits the process, with an exit code, a message and optional advice for the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The exit code.
    pub code: Code,
    /// A description of the failure, as one sentence without a full stop.
    pub message: String,
    /// Advice on how to fix the problem, if there is any.
    pub hint: Option<String>,
    /// Whether the cause is known to need an intervention, even if other failures with this code do not.
    pub is_permanent: bool,
}

impl Failure {
    /// Creates a failure without a hint.
    pub fn new(code: Code, message: impl Into<String>) -> Failure {
        Failure {
            code,
            message: message.into(),
            hint: None,
            is_permanent: false,
        }
    }

    /// Returns this failure with `hint` as its advice.
    pub fn hint(mut self, hint: impl Into<String>) -> Failure {
        self.hint = Some(hint.into());
        self
    }

    /// Returns this failure, marked as one that no retry can resolve.
    pub fn permanent(mut self) -> Failure {
        self.is_permanent = true;
        self
    }

    /// Returns `true` if retrying the same command may succeed without any intervention.
    pub fn is_retryable(&self) -> bool {
        self.code.is_retryable() && !self.is_permanent
    }

    /// Returns the exit code to return from `main`.
    pub fn exit_code(&self) -> std::process::ExitCode {
        std::process::ExitCode::from(self.code as u8)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

impl From<AdminError> for Failure {
    fn from(AdminError { kind, message, hint }: AdminError) -> Failure {
        let code = match kind {
            admin::ErrorKind::Failed => Code::Failed,
            admin::ErrorKind::Usage => Code::Usage,
            admin::ErrorKind::NotFound => Code::NotFound,
            admin::ErrorKind::Conflict => Code::Conflict,
            admin::ErrorKind::NotHealthy => Code::NotHealthy,
            admin::ErrorKind::TimedOut => Code::TimedOut,
        };
        Failure {
            hint,
            ..Failure::new(code, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_is_no_broken_disk() {
        let code = |kind: ErrorKind| Code::of_unusable(&kind.into());
        assert_eq!(code(ErrorKind::PermissionDenied), Code::Configuration);
        assert_eq!(code(ErrorKind::NotADirectory), Code::Configuration);
        assert_eq!(code(ErrorKind::StorageFull), Code::WriteFailed);
    }
}
