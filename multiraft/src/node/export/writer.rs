//! Writes an export to a file, which appears under its name only when it is complete and durable.

use crate::node::adapter::group::machine_rows;
use crate::node::export_format::{Encoder, Head};
use crate::node::machine::{Machine, stored};
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

/// Writes a state that does not come from a group as an export, from which
/// [`Raft::found_from`](crate::node::Raft::found_from) founds one. Use it to move a service from another
/// library.
///
/// Dropping the writer without a call to [`finish`](Self::finish) leaves no file behind.
#[derive(Debug)]
pub struct ExportWriter {
    encoder: Encoder<BufWriter<File>>,
    partial: PartialFile,
    path: PathBuf,
}

/// The path of an incomplete file, which is deleted when the path is dropped.
#[derive(Debug)]
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        // The file no longer exists if it was completed.
        let _ = fs::remove_file(&self.0);
    }
}

impl ExportWriter {
    /// Starts an export at `path` in which the group's `self` is `machine`. In the new group,
    /// [`Context::index`](crate::node::Context::index) will be greater than `index`.
    ///
    /// # Errors
    ///
    /// Returns an error if `index` is 2^63 or more, the machine cannot be saved, or the file cannot be
    /// written.
    pub fn create(path: impl AsRef<Path>, machine: &impl Machine, index: u64) -> io::Result<ExportWriter> {
        if index >= 1 << 63 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the index must be below 2^63",
            ));
        }
        let saved = machine.save().map_err(io::Error::other)?;
        let mut writer = ExportWriter::begin(path.as_ref(), Head::new(index, 0))?;
        machine_rows(saved.into()).try_for_each(|(key, piece)| writer.put_stored(&key, &piece))?;
        Ok(writer)
    }

    /// Adds a row, as [`Context::put`](crate::node::Context::put) would. Rows may be added in any order.
    ///
    /// # Errors
    ///
    /// Returns an error if the key is longer than 512 KiB, the value has 64 MiB or more, or the file cannot
    /// be written.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> io::Result<()> {
        let key = stored(key.as_ref());
        let value = value.as_ref();
        if key.len() + value.len() >= 64 << 20 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "a row must be smaller than 64 MiB",
            ));
        }
        self.put_stored(&key, value)
    }

    /// Completes the file, makes it durable, and moves it to its path, where it replaces any earlier file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn finish(self) -> io::Result<()> {
        self.encoder.finish()?.into_inner()?.sync_all()?;
        fs::rename(&self.partial.0, &self.path)?;
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }

    pub(super) fn begin(path: &Path, head: Head) -> io::Result<ExportWriter> {
        let mut partial = path.as_os_str().to_owned();
        partial.push(format!(".{:08x}.partial", head.id as u32));
        let file = File::create_new(&partial)?;
        Ok(ExportWriter {
            partial: PartialFile(partial.into()),
            encoder: Encoder::new(BufWriter::new(file), head)?,
            path: path.to_owned(),
        })
    }

    /// Adds a row whose key already has the adapter's prefix.
    pub(super) fn put_stored(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.encoder.put(key, value)
    }
}
