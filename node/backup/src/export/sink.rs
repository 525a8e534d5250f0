//! The destination of an export: standard output, a device or pipe, or a file that appears only when it is complete.
//!
//! JSON lines have no end marker, so output that stops between two lines would pass for a complete export. No
//! failure and no signal may therefore leave it there:
//!
//! * A named file gets its name only at the end.
//! * A regular file behind standard output is kept longer than its content, so it ends with a zero byte. The kernel
//!   can stop a write to a file at any page, for example if the disk is full.
//! * A pipe gets writes that are small enough to be atomic, and each but the last ends within a line.

use crate::{Error, ErrorKind, Result};
use rustix::fs::{OFlags, fcntl_getfl};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempPath;

/// The size up to which a write to a pipe is atomic, which is `PIPE_BUF` on Linux.
const ATOMIC_BYTES_MAX: usize = 4096;

/// The end of every JSON line. A line without it is malformed.
pub(super) const LINE_END: &[u8] = b"}\n";

/// An open destination. Dropping it deletes an incomplete file.
pub struct Sink {
    file: Arc<File>,
    /// The name in messages.
    name: String,
    /// The temporary name of a regular file, and the name that it gets when it is complete.
    rename: Option<(TempPath, PathBuf)>,
    /// Whether the destination is standard output, and a file that ends with a zero byte until it is complete.
    is_padded: bool,
}

impl Sink {
    /// Opens `path`, or standard output if there is none.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created.
    pub fn open(path: Option<&Path>) -> Result<Sink> {
        let name = path.map_or_else(|| "standard output".to_owned(), |path| path.display().to_string());
        let opened = match path {
            None => io::stdout()
                .as_fd()
                .try_clone_to_owned()
                .map(|fd| (File::from(fd), None)),
            // Renaming would replace a device or a named pipe instead of writing to it.
            Some(path) if path.exists() && !path.is_file() => File::create(path).map(|file| (file, None)),
            Some(path) => create_beside(path).map(|(file, rename)| (file, Some(rename))),
        };
        let (file, rename) = opened.map_err(|error| cannot_write(&name, &error))?;
        let is_padded = path.is_none() && can_pad(&file).unwrap_or(false) && extend(&file, 1).is_ok();
        Ok(Sink {
            file: Arc::new(file),
            name,
            rename,
            is_padded,
        })
    }

    /// Returns `true` if the destination is a regular file other than standard output.
    pub fn is_file(&self) -> bool {
        self.rename.is_some()
    }

    /// Writes `bytes`. Returns `false` if the reader has closed the pipe, which is not a failure.
    ///
    /// Only the last call may pass bytes that end with a complete line.
    pub(super) async fn write(&self, bytes: Vec<u8>) -> Result<bool> {
        let file = self.file.clone();
        let is_padded = self.is_padded;
        let is_file = self.is_file();
        let written = tokio::task::spawn_blocking(move || {
            if is_padded {
                extend(&file, bytes.len() as u64 + 1)?;
            }
            if is_padded || is_file {
                (&*file).write_all(&bytes)
            } else {
                atomic_parts(&bytes).try_for_each(|part| (&*file).write_all(part))
            }
        });
        match written.await.expect("the write runs to its end") {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(cannot_write(&self.name, &error)),
        }
    }

    /// Marks the output as complete. A named file becomes durable, and gets its name.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be truncated, synced or renamed.
    pub fn finish(self) -> Result<()> {
        if self.is_padded {
            return extend(&self.file, 0).map_err(|error| cannot_write(&self.name, &error));
        }
        let Some((temporary, path)) = self.rename else {
            return Ok(());
        };
        let commit = || {
            self.file.sync_all()?;
            temporary.persist(&path)?;
            File::open(path.parent().unwrap_or(&path))?.sync_all()
        };
        commit().map_err(|error| cannot_write(&self.name, &error))
    }
}

/// Returns `true` if `file` is a regular file whose writes would overwrite a padding, and no other content.
fn can_pad(mut file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let appends = fcntl_getfl(file)?.contains(OFlags::APPEND);
    Ok(metadata.is_file() && !appends && file.stream_position()? == metadata.len())
}

/// Makes `file` end `bytes` after the position of its next write.
fn extend(mut file: &File, bytes: u64) -> io::Result<()> {
    let position = file.stream_position()?;
    file.set_len(position + bytes)
}

/// Divides `bytes` into parts that a pipe accepts atomically. No part but the last ends with a complete line.
fn atomic_parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match bytes.get(ATOMIC_BYTES_MAX - 1..=ATOMIC_BYTES_MAX) {
            None => bytes.len(),
            Some([b'\n', _] | [_, b'\n']) => ATOMIC_BYTES_MAX - LINE_END.len(),
            Some(_) => ATOMIC_BYTES_MAX,
        };
        bytes.split_off(..length).filter(|part| !part.is_empty())
    })
}

/// Creates a hidden file in the directory of `path`, or of the file to which `path` links.
fn create_beside(path: &Path) -> io::Result<(File, (TempPath, PathBuf))> {
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let mut builder = tempfile::Builder::new();
    let builder = builder.prefix(".flotilla-export-").suffix(".partial");
    let directory = path.parent().unwrap_or(&path);
    // Check the directory first, because the error of `tempfile` would name the temporary file.
    directory.metadata()?;
    let created = builder.tempfile_in(directory)?;
    let (file, temporary) = created.into_parts();
    Ok((file, (temporary, path)))
}

fn cannot_write(name: &str, error: &io::Error) -> Error {
    Error::new(ErrorKind::Io, format!("cannot write {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_write_to_a_pipe_ends_with_a_line() {
        for width in 1..300 {
            let text = format!("{{{}}}\n", "a".repeat(width)).repeat(20_000 / width);
            let parts: Vec<&[u8]> = atomic_parts(text.as_bytes()).collect();
            assert!(parts.concat() == text.as_bytes());
            assert!(parts.iter().all(|part| part.len() <= ATOMIC_BYTES_MAX));
            for part in &parts[..parts.len() - 1] {
                assert!(!part.ends_with(b"}") && !part.ends_with(b"\n"), "{width}");
            }
        }
    }
}
