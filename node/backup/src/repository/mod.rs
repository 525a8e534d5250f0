//! A repository of backups, in a directory or in S3.
//!
//! This file has the operations on single objects, which `directory` and `s3` implement. An object's path is
//! relative to the repository, and uses `/`. On top of these operations, `files` reads and writes the files that
//! a manifest lists, and `catalog` finds and commits backups.

mod catalog;
mod directory;
mod files;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
#[cfg(any(feature = "s3", feature = "fuzzing"))]
mod ini;
#[cfg(any(feature = "s3", feature = "fuzzing"))]
mod listing;
#[cfg(feature = "s3")]
mod s3;

use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, is_tag, random_tag};
use bytes::Bytes;
use directory::Directory;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The beginning of the name of an object that exists only during a write, or that a killed process has left.
const TEMPORARY_PREFIX: &str = ".tmp-";

/// The settings for S3 that do not come from the `AWS_` variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// The URL of the server, if it is not Amazon's.
    pub endpoint: Option<String>,
    /// A PEM file with further certificate authorities to trust.
    pub ca: Option<PathBuf>,
    /// Whether credentials may be fetched from the machine's metadata service, a container's or STS.
    pub instance_role: bool,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The path within the repository.
    pub path: String,
    /// The size in bytes.
    pub bytes: u64,
    /// The time of the last write by the clock of the storage, in milliseconds since 1970.
    pub modified_ms: u64,
}

/// A handle to a repository. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Repository {
    location: Arc<str>,
    storage: Storage,
    /// The folder of a probe that could not be deleted. Later probes replace it, so that they do not accumulate.
    lasting_probe: Arc<OnceLock<String>>,
}

#[derive(Clone, Debug)]
enum Storage {
    Directory(Directory),
    #[cfg(feature = "s3")]
    S3(Arc<s3::Bucket>),
}

/// The effect of a write on an object that already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OverwritePolicy {
    Keep,
    Replace,
}

/// A range of an object's bytes.
#[derive(Debug)]
struct Excerpt {
    bytes: Bytes,
    /// The size of the whole object.
    object_bytes: u64,
}

/// Calls the same method on whichever storage the repository has.
macro_rules! on_storage {
    ($repository:expr, $method:ident($($argument:expr),*)) => {
        match &$repository.storage {
            Storage::Directory(directory) => directory.$method($($argument),*).await,
            #[cfg(feature = "s3")]
            Storage::S3(bucket) => bucket.$method($($argument),*).await,
        }
    };
}

impl Repository {
    /// Opens the repository at `location`, which is a directory or `s3://BUCKET/PREFIX`. Sends no request, and
    /// creates nothing.
    ///
    /// # Errors
    ///
    /// Fails with `Usage` if the location is malformed, and with `Configuration` if the settings for S3 are
    /// incomplete or this program was built without S3.
    pub fn open(location: &str, s3: &S3Options) -> Result<Repository> {
        let usage = |message: String| {
            Error::new(ErrorKind::Usage, message).with_hint("pass a directory or s3://BUCKET/PREFIX")
        };
        let storage = match location.split_once("://") {
            Some((scheme, address)) if scheme.eq_ignore_ascii_case("s3") => open_s3(address, s3)?,
            Some((scheme, _)) => {
                return Err(usage(format!(
                    "a repository cannot have the scheme `{scheme}://`"
                )));
            }
            None if location.trim().is_empty() => {
                return Err(usage("the repository's name is empty".to_owned()));
            }
            // Otherwise this typing error would write the backup to a local directory named `s3:`.
            None if location.starts_with("s3:") => {
                return Err(usage(format!("`{location}` lacks the two slashes of s3://")));
            }
            None => Storage::Directory(Directory::new(location)),
        };
        let trimmed = Some(location.trim_end_matches('/')).filter(|rest| !rest.is_empty());
        Ok(Repository::new(trimmed.unwrap_or(location), storage))
    }

    fn new(location: &str, storage: Storage) -> Repository {
        Repository {
            location: location.into(),
            storage,
            lasting_probe: Arc::default(),
        }
    }

    /// Returns the repository's location. It contains no secret.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Returns the full name of the object at `path`, for messages.
    pub fn locate(&self, path: &str) -> String {
        format!("{}/{path}", self.location.trim_end_matches('/'))
    }

    /// Checks that objects can be listed and written. Creates a missing directory, but never a bucket.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable or rejects one of these operations.
    pub async fn check_writable(&self) -> Result<()> {
        self.probe().await.map(drop)
    }

    /// Returns the time by the clock of the storage, which is the clock of [`Object::modified_ms`]. If a directory
    /// has no room for a file, returns this machine's time instead, so that a full repository can be pruned.
    ///
    /// # Errors
    ///
    /// Fails like [`Repository::check_writable`] for any other reason.
    pub async fn now_ms(&self) -> Result<u64> {
        match self.probe().await {
            Err(error) if error.kind() == ErrorKind::NoSpace => Ok(crate::target::now_ms()),
            other => other,
        }
    }

    /// Writes and lists a small object, and returns the time at which it was written. Deletes the object if the
    /// credentials allow that, and otherwise leaves it to `prune`.
    async fn probe(&self) -> Result<u64> {
        let content = Bytes::from_static(b"probe\n");
        let listed = if let Some(folder) = self.lasting_probe.get() {
            self.put(&format!("{folder}/probe"), content).await?;
            self.list(folder).await
        } else {
            let folder = format!("{TEMPORARY_PREFIX}{}", random_tag());
            on_storage!(self, prepare(&folder))?;
            let path = format!("{folder}/probe");
            self.put_new(&path, content).await?;
            let listed = self.list(&folder).await;
            if self.delete(&path).await.is_err() {
                self.lasting_probe.get_or_init(|| folder);
            }
            listed
        };
        let unlisted = || {
            Error::new(
                ErrorKind::Failed,
                format!("{} does not list an object that was just written", self.location),
            )
        };
        listed?
            .first()
            .map(|probe| probe.modified_ms)
            .ok_or_else(unlisted)
    }

    /// Writes a new object. It appears atomically, and is durable when this returns.
    ///
    /// # Errors
    ///
    /// Fails with `Conflict` if the object exists. In S3, an existing object with the same content counts as
    /// success, because an earlier attempt of this call may have written it. So a lock needs unique content.
    pub async fn put_new(&self, path: &str, content: Bytes) -> Result<()> {
        if on_storage!(self, put(path, content, OverwritePolicy::Keep))? {
            Ok(())
        } else {
            Err(Error::new(
                ErrorKind::Conflict,
                format!("{} already exists", self.locate(path)),
            ))
        }
    }

    /// Writes or atomically replaces an object that is not a file of a backup, such as a lock.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable or rejects the write.
    pub async fn put(&self, path: &str, content: Bytes) -> Result<()> {
        on_storage!(self, put(path, content, OverwritePolicy::Replace)).map(drop)
    }

    /// Returns the content of a small object, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable or rejects the read, and with `Damaged` if the object exceeds 256 MiB.
    pub async fn get(&self, path: &str) -> Result<Option<Bytes>> {
        const BYTES_MAX: u64 = 256 << 20;
        match self.read(path, 0..BYTES_MAX).await? {
            Some(excerpt) if excerpt.object_bytes > BYTES_MAX => {
                let message = format!(
                    "{} is damaged: it has more than {BYTES_MAX} bytes",
                    self.locate(path)
                );
                Err(Error::new(ErrorKind::Damaged, message))
            }
            excerpt => Ok(excerpt.map(|excerpt| excerpt.bytes)),
        }
    }

    /// Returns the bytes that the object has within `range`, or `None` if it does not exist.
    async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Excerpt>> {
        on_storage!(self, read(path, range))
    }

    /// Returns the objects in `folder` and its subfolders, sorted by path. The empty name means the whole
    /// repository. A folder that does not exist is empty.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable, and with `NotFound` if the repository's directory does not exist.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        let mut objects = on_storage!(self, list(folder.trim_end_matches('/')))?;
        objects.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(objects)
    }

    /// Deletes an object durably, if it exists. A folder disappears with its last object.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable or rejects the deletion.
    pub async fn delete(&self, path: &str) -> Result<()> {
        on_storage!(self, delete(path))
    }
}

/// Returns `true` if `path` is that of a temporary object of this repository, and not of one in a foreign folder.
pub(crate) fn is_temporary(path: &str) -> bool {
    let folder = path.split('/').next().unwrap_or(path);
    is_own_folder(folder) && path.split('/').any(is_temporary_name)
}

fn is_temporary_name(name: &str) -> bool {
    name.strip_prefix(TEMPORARY_PREFIX).is_some_and(is_tag)
}

/// Returns `true` if `name` is one that a repository gives to the folders at its top.
fn is_own_folder(name: &str) -> bool {
    is_temporary_name(name) || name == "locks" || name.parse::<BackupId>().is_ok()
}

#[cfg(feature = "s3")]
fn open_s3(address: &str, options: &S3Options) -> Result<Storage> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Ok(Storage::S3(Arc::new(s3::Bucket::open(
        address,
        options,
        &variables.collect(),
    )?)))
}

#[cfg(not(feature = "s3"))]
fn open_s3(_address: &str, _options: &S3Options) -> Result<Storage> {
    Err(Error::new(
        ErrorKind::Configuration,
        "this build of Flotilla does not support S3",
    )
    .with_hint("use a directory, or build Flotilla with the Cargo feature `s3`, which is on by default"))
}

#[cfg(test)]
mod tests;
