//! The destination of an export: standard output, a device or pipe, or a file that appears only when it is complete.

use crate::{Error, ErrorKind, Result};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempPath;

/// An open destination. Dropping it deletes an incomplete file.
pub struct Sink {
    file: Arc<File>,
    /// The name in messages.
    name: String,
    /// The temporary name of a regular file, and the name that it gets when it is complete.
    rename: Option<(TempPath, PathBuf)>,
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
        let file = Arc::new(file);
        Ok(Sink { file, name, rename })
    }

    /// Returns `true` if the destination is a regular file other than standard output.
    pub fn is_file(&self) -> bool {
        self.rename.is_some()
    }

    /// Writes `bytes`. Returns `false` if the reader has closed the pipe, which is not a failure.
    pub(super) async fn write(&self, bytes: Vec<u8>) -> Result<bool> {
        let file = self.file.clone();
        let written = tokio::task::spawn_blocking(move || (&*file).write_all(&bytes));
        match written.await.expect("the write runs to its end") {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(cannot_write(&self.name, &error)),
        }
    }

    /// Makes a regular file durable, and gives it its name.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be synced or renamed.
    pub fn finish(self) -> Result<()> {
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
