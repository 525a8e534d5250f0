//! Explains why the operating system refused access to a data directory, and what the operator can do.

use super::{Code, Failure};
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::path::Path;

/// What the system refused in the data directory, and what to do about it. Only what a disk does wrong is called so.
pub(crate) fn refused(directory: &Path, message: String, error: &io::Error) -> Failure {
    let at = directory.display();
    let (code, hint) = match error.kind() {
        ErrorKind::PermissionDenied => (
            Code::Configuration,
            format!(
                "{at} must belong to the user that runs the node, who may write there: `chown` it, `chmod 700` it, or choose \
                 another with --data-dir"
            ),
        ),
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory | ErrorKind::IsADirectory => (
            Code::of_unusable(error),
            format!("{at} must be a directory; if it is a link, look whether what it points to is mounted"),
        ),
        ErrorKind::ReadOnlyFilesystem => (
            Code::Configuration,
            format!("{at} is mounted read-only: mount it for writing, or choose another with --data-dir"),
        ),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (
            Code::WriteFailed,
            format!("make room on the disk under {at}: a new node needs storage.ring_bytes and more"),
        ),
        _ if is_lacking(error) => (
            Code::Configuration,
            format!(
                "the file system under {at}{} can not do that; ext4, XFS and Btrfs can",
                type_of(directory).map_or_else(String::new, |kind| format!(" ({kind})"))
            ),
        ),
        _ => (
            Code::WriteFailed,
            format!("look at the health of the disk under {at}, and at the system's log"),
        ),
    };
    Failure::new(code, message).hint(hint)
}

/// Whether the file system has no such operation, or no locks.
fn is_lacking(error: &io::Error) -> bool {
    error.kind() == ErrorKind::Unsupported || error.raw_os_error() == Some(Errno::NOLCK.raw_os_error())
}

/// The type of the file system that holds a directory, as `mount` calls it.
fn type_of(directory: &Path) -> Option<String> {
    let (path, mounts) = (
        directory.canonicalize().ok()?,
        std::fs::read_to_string("/proc/self/mounts").ok()?,
    );
    let fields = mounts.lines().map(|mount| mount.split(' ').skip(1));
    let found = fields.filter_map(|mut fields| Some((Path::new(fields.next()?), fields.next()?)));
    // Of several at one place the last one is seen.
    let holding = found
        .filter(|(at, _)| path.starts_with(at))
        .max_by_key(|(at, _)| at.as_os_str().len());
    holding.map(|(_, kind)| kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(error: io::Error) -> (Code, String) {
        let failure = refused(Path::new("/"), "open".to_owned(), &error);
        (failure.code, failure.hint.unwrap())
    }

    #[test]
    fn only_a_disk_that_fails_is_called_so() {
        let (code, hint) = told(ErrorKind::PermissionDenied.into());
        assert!(code == Code::Configuration && hint.contains("chown"), "{hint}");
        for lacking in [Errno::OPNOTSUPP, Errno::NOSYS, Errno::NOLCK] {
            let (code, hint) = told(lacking.into());
            let kind = type_of(Path::new("/")).unwrap();
            let named = format!("the file system under / ({kind}) can not do that");
            assert!(code == Code::Configuration && hint.starts_with(&named), "{hint}");
        }
        let (code, hint) = told(ErrorKind::StorageFull.into());
        assert!(code == Code::WriteFailed && hint.contains("make room"), "{hint}");
        let (code, hint) = told(Errno::IO.into());
        assert!(code == Code::WriteFailed && hint.contains("health"), "{hint}");
    }
}
