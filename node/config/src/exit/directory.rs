//! Explains why the operating system refused access to a data directory, and what the operator can do.

use super::{Code, Failure};
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Converts an I/O error in a data directory into a `Failure` with an exit code and advice. Errors that the
/// operator can fix, such as wrong permissions, are reported as configuration errors instead of disk
/// failures.
pub fn refused(directory: &Path, message: String, error: &io::Error) -> Failure {
    let at = directory.display();
    let (code, hint) = match error.kind() {
        ErrorKind::PermissionDenied => (
            Code::Configuration,
            format!(
                "{at} must be owned and writable by the user that runs the node: `chown` it, `chmod 700` \
                 it, or choose another directory with --data-dir"
            ),
        ),
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory | ErrorKind::IsADirectory => (
            Code::of_unusable(error),
            format!("{at} must be a directory; if it is a link, check that its target is mounted"),
        ),
        ErrorKind::ReadOnlyFilesystem => (
            Code::Configuration,
            format!("{at} is mounted read-only: mount it for writing, or choose another with --data-dir"),
        ),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (
            Code::WriteFailed,
            format!("free up space on the disk under {at}: a new node needs more than storage.ring_bytes"),
        ),
        _ if is_lacking(error) => (
            Code::Configuration,
            format!(
                "the file system under {at}{} does not support this operation; use ext4, XFS or Btrfs",
                type_of(directory).map_or_else(String::new, |kind| format!(" ({kind})"))
            ),
        ),
        _ => (
            Code::WriteFailed,
            format!("check the health of the disk under {at}, and the system log"),
        ),
    };
    Failure::new(code, message).hint(hint)
}

/// Returns `true` if `error` means that the file system does not support the operation, or does not support
/// locks.
fn is_lacking(error: &io::Error) -> bool {
    error.kind() == ErrorKind::Unsupported || error.raw_os_error() == Some(Errno::NOLCK.raw_os_error())
}

/// Returns the type of the file system that holds `directory`, as listed in `/proc/self/mounts`.
fn type_of(directory: &Path) -> Option<String> {
    let path = directory.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    let fields = mounts.lines().map(|mount| mount.split(' ').skip(1));
    let found = fields.filter_map(|mut fields| Some((Path::new(fields.next()?), fields.next()?)));
    // If several file systems have the same mount point, the last one is visible, and `max_by_key` returns
    // it.
    let holding = found
        .filter(|(at, _)| path.starts_with(at))
        .max_by_key(|(at, _)| at.as_os_str().len());
    holding.map(|(_, kind)| kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_for(error: io::Error) -> (Code, String) {
        let failure = refused(Path::new("/"), "open".to_owned(), &error);
        (failure.code, failure.hint.unwrap())
    }

    #[test]
    fn only_io_failures_are_reported_as_a_failing_disk() {
        let (code, hint) = failure_for(ErrorKind::PermissionDenied.into());
        assert!(code == Code::Configuration && hint.contains("chown"), "{hint}");
        for lacking in [Errno::OPNOTSUPP, Errno::NOSYS, Errno::NOLCK] {
            let (code, hint) = failure_for(lacking.into());
            let kind = type_of(Path::new("/")).unwrap();
            let named = format!("the file system under / ({kind}) does not support this operation");
            assert!(code == Code::Configuration && hint.starts_with(&named), "{hint}");
        }
        let (code, hint) = failure_for(ErrorKind::StorageFull.into());
        assert!(
            code == Code::WriteFailed && hint.contains("free up space"),
            "{hint}"
        );
        let (code, hint) = failure_for(Errno::IO.into());
        assert!(code == Code::WriteFailed && hint.contains("health"), "{hint}");
    }
}
