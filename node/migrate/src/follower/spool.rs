//! The directory in which a follower keeps everything that it needs to resume.
//!
//! | File | Contents |
//! |---|---|
//! | `snapshot.rdb` | The source's snapshot, until it is copied. |
//! | `stream-OFFSET` | The source's commands, until they are applied (`segments.rs`). |
//! | `history` | The replication ID of those commands. |
//! | `link` | The state of the connection to the source, for `import status`. |
//! | `shard-N` | A directory with the four files above, for each further primary of a Redis Cluster. |
//! | `checkpoint` | The follower's progress, with the changes that may not have reached all ranges. |
//! | `follower.lock` | Nothing. A running follower locks it. |
//! | `finish.lock` | Nothing. `import finish` locks it, so its request ends with its process. |
//! | `finish` | The follower's response to that request. |

mod legacy;

use crate::source::{Slots, StreamPosition, cannot};
use flotilla_backup::{Error, ErrorKind, Result};
use flotilla_kv::database::TenantId;
use legacy::{FIRST_FORMAT, FirstCheckpoint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub(super) const SNAPSHOT: &str = "snapshot.rdb";
pub(super) const HISTORY: &str = "history";
pub(super) const CHECKPOINT: &str = "checkpoint";
/// The ID of the tenant that receives the keys. A spool without this file belongs to the default tenant.
pub(super) const TENANT: &str = "tenant";
pub(super) const LINK: &str = "link";
pub(super) const FINISH: &str = "finish";
pub(super) const FOLLOWER_LOCK: &str = "follower.lock";
pub(super) const FINISH_LOCK: &str = "finish.lock";

/// The hint for a spool that cannot be used any more.
pub(super) const BEGIN_AGAIN: &str = "begin again with --replace and a new --spool";

/// The first byte of the small files.
const FORMAT: u8 = 2;

/// The number of attempts to take a lock, and the pause between them.
const LOCK_ATTEMPTS: (usize, Duration) = (20, Duration::from_millis(25));

/// The stage that a follower has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The snapshot is being received or checked, or the target is being fenced. A restart repeats all that.
    #[default]
    Preparing,

    /// The snapshot is being written.
    Copying,
    /// The source's commands are being applied.
    Following,
    /// The fence is being removed.
    Finishing,
    /// Clients can use the keys.
    Finished,
}

/// The last changes that a follower has sent. Sending them again is harmless.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Redo {
    #[default]
    Nothing,
    /// The changes in an encoded `Command::Install`.
    Install(#[serde(serialize_with = "serialize_at_once")] Vec<u8>),
    /// The deletion of one database, or of all fenced keys.
    Clear(Option<u16>),
    /// No change. The streams cannot continue after these positions, so a new snapshot must replace all keys
    /// (`recopy.rs`).
    CopyAgain(Vec<StreamPosition>),
}

/// Serializes `bytes` with one copy instead of one call for each. Postcard encodes both forms alike.
fn serialize_at_once<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The way in which a follower learns of the source's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// The follower is a replica of each shard, and applies its commands.
    #[default]
    Replication,
    /// The follower copies the keys again that keyspace notifications name.
    Notifications,
}

/// The progress in the stream of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamProgress {
    /// The offset up to which the commands are applied.
    pub(super) offset: u64,
    /// The database that the stream has selected at that offset.
    pub(super) selected: u16,
    pub(super) slots: Slots,
}

/// The progress of a follower, which is durable before the cluster gets the changes that it describes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The stage of the import.
    pub phase: Phase,
    /// The number of the snapshot's keys that are copied.
    pub copied_keys: u64,
    /// The number of the snapshot's keys that are to be copied.
    pub snapshot_keys: u64,
    /// The number of the source's writes that were applied.
    pub applied_writes: u64,
    /// The number of the source's writes that were left out because they are not supported.
    pub skipped_writes: u64,
    /// The way in which the follower learns of the source's writes.
    pub method: Method,
    /// The number of changed keys that are not copied again yet, with `Method::Notifications`.
    pub waiting_keys: u64,
    /// The progress in the stream of each shard, with `Method::Replication`.
    pub(super) streams: Vec<StreamProgress>,
    /// See `KeyReader::processes`. It is kept only with `Method::Notifications`.
    pub(super) processes: String,
    pub(super) fence: String,
    /// See `Settings::databases`.
    pub databases: Option<(u16, u16)>,
    /// Whether the keys that the target had are deleted.
    pub(super) replaces: bool,
    /// The number of the snapshot's windows that are copied.
    pub(super) windows: u64,
    /// The `Spool::snapshot_end` of each file of the snapshot.
    pub(super) snapshot_ends: Vec<(u64, [u8; 8])>,
    /// The highest step that a range may have seen.
    pub(super) step: u64,
    pub(super) redo: Redo,
}

impl Checkpoint {
    /// Returns the sum of the offsets up to which the streams are applied.
    pub fn offset(&self) -> u64 {
        self.streams.iter().map(|stream| stream.offset).sum()
    }

    /// Returns `true` if the snapshot and the streams in the spool must not be used, because they are being replaced.
    pub fn needs_snapshot(&self) -> bool {
        matches!(self.redo, Redo::CopyAgain(_))
    }

    /// Returns the slots that each shard had at the time of its snapshot.
    pub(super) fn slots(&self) -> Vec<Slots> {
        self.streams.iter().map(|stream| stream.slots.clone()).collect()
    }

    /// Decodes a checkpoint of either format.
    pub(super) fn decode(bytes: &[u8]) -> Option<Checkpoint> {
        if bytes.first() == Some(&FIRST_FORMAT) {
            decode::<FirstCheckpoint>(bytes).map(Checkpoint::from)
        } else {
            decode(bytes)
        }
    }
}

/// The follower's response to `import finish`, which grows while the follower compares the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishReport {
    /// The time of the request, as `Spool::locked_at` returns it.
    pub(super) requested: Option<SystemTime>,
    /// The number of keys that were compared.
    pub compared_keys: u64,
    /// The size of their values.
    pub(super) compared_bytes: u64,
    /// The parts of the comparison that could not be made, and the keys that it has left out.
    pub warnings: Vec<String>,
    /// The reason why the fence stays, and the advice for it.
    pub(super) refusal: Option<(String, String)>,
}

/// The state of the connection to the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// The offset in the source's stream up to which the spool has the commands.
    pub offset: u64,
    /// The reason why the connection is down, or `None` while it works.
    pub problem: Option<String>,
}

/// The path of a spool.
#[derive(Clone, Debug)]
pub struct Spool(pub PathBuf);

impl Spool {
    /// Runs `work` on the path of the file `name`, and adds that path to its error.
    pub(super) fn with<T>(&self, name: &str, work: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
        let path = self.0.join(name);
        work(&path).map_err(|error| cannot(&format!("use {}", path.display()), &error))
    }

    /// Returns the directory with the snapshot and the stream of the shard with this `index`.
    pub(super) fn shard(&self, index: usize) -> Spool {
        match index {
            0 => self.clone(),
            _ => Spool(self.0.join(format!("shard-{index}"))),
        }
    }

    /// Creates the directory and its parents, if they are missing.
    pub(super) fn create_directory(&self) -> Result<()> {
        self.with("", |path| {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
        })
    }

    /// Creates the directory, unless it is a spool or is empty. Other files could be overwritten.
    pub(super) fn prepare(&self) -> Result<()> {
        self.create_directory()?;
        let is_empty = self.with("", |path| {
            Ok(path
                .read_dir()?
                .flatten()
                .all(|entry| entry.file_name() == "lost+found"))
        })?;
        if is_empty || self.exists() {
            Ok(())
        } else {
            Err(Error::new(
                ErrorKind::Conflict,
                format!("{} has other files", self.0.display()),
            )
            .with_hint("name a new directory with --spool"))
        }
    }

    /// Returns `true` if a follower has used the directory.
    pub fn exists(&self) -> bool {
        self.0.join(FOLLOWER_LOCK).exists()
    }

    /// Creates or empties the file `name`. Only its owner can read it, because it may hold values.
    pub(super) fn create(&self, name: &str) -> Result<File> {
        self.with(name, |path| {
            File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(path)
        })
    }

    pub(super) fn remove(&self, name: &str) -> Result<()> {
        self.with(name, |path| {
            if path.exists() {
                fs::remove_file(path)
            } else {
                Ok(())
            }
        })
    }

    /// Locks the file `name` until the result is dropped. Returns `None` if another process has locked it.
    pub(super) fn lock(&self, name: &str) -> Result<Option<File>> {
        let file = self.create(name)?;
        for _ in 0..LOCK_ATTEMPTS.0 {
            match file.try_lock() {
                // pace: `locked_at` holds the lock for an instant, and a killed process needs a moment to
                // end.
                Err(fs::TryLockError::WouldBlock) => std::thread::sleep(LOCK_ATTEMPTS.1),
                outcome => return self.with(name, |_| Ok(outcome.map(|()| Some(file))?)),
            }
        }
        Ok(None)
    }

    /// Returns the time of the last call of [`Self::lock`] for the file `name`, if that file is locked now.
    pub(super) fn locked_at(&self, name: &str) -> Option<SystemTime> {
        let file = File::open(self.0.join(name)).ok()?;
        let is_locked = matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
        is_locked.then(|| file.metadata().ok()?.modified().ok())?
    }

    /// Replaces the file `name` atomically. All files except `LINK` and `FINISH`, which are only reports, are
    /// durable afterwards.
    pub(super) fn save(&self, name: &str, value: &impl Serialize) -> Result<()> {
        let temporary = format!("{name}.new");
        let mut file = self.create(&temporary)?;
        let sync = |file: File| {
            if name == LINK || name == FINISH {
                Ok(())
            } else {
                file.sync_all()
            }
        };
        self.with(name, |path| {
            file.write_all(&encode(value))?;
            sync(file)?;
            fs::rename(self.0.join(temporary), path)?;
            sync(File::open(&self.0)?)
        })
    }

    /// Records the state of the connection to the source, whose commands are stored up to `offset`.
    pub(super) fn report_link(&self, offset: u64, problem: Option<&Error>) {
        let problem = problem.map(Error::to_string);
        // The file only informs the operator, so a failure to write it must not stop the import.
        let _ = self.save(LINK, &LinkReport { offset, problem });
    }

    /// Returns the value in the file `name`, or the default if there is no such file.
    pub(super) fn load<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T> {
        self.load_with(name, decode)
    }

    /// Returns the tenant into which the follower imports.
    ///
    /// # Errors
    ///
    /// Fails if the spool cannot be read.
    pub fn tenant(&self) -> Result<TenantId> {
        self.load(TENANT)
    }

    pub(super) fn checkpoint(&self) -> Result<Checkpoint> {
        self.load_with(CHECKPOINT, Checkpoint::decode)
    }

    fn load_with<T: Default>(&self, name: &str, decode: fn(&[u8]) -> Option<T>) -> Result<T> {
        let bytes = self.with(name, |path| {
            path.try_exists()?.then(|| fs::read(path)).transpose()
        })?;
        bytes.map_or(Ok(T::default()), |bytes| {
            decode(&bytes).ok_or_else(|| self.damaged(name))
        })
    }

    /// Returns the length of the snapshot and its last bytes, which are its checksum.
    pub(super) fn snapshot_end(&self) -> Result<(u64, [u8; 8])> {
        self.with(SNAPSHOT, |path| {
            let length = path.metadata()?.len();
            let mut last = [0; 8];
            File::open(path)?.read_at(&mut last, length.saturating_sub(8))?;
            Ok((length, last))
        })
    }

    pub(super) fn damaged(&self, name: &str) -> Error {
        let message = format!(
            "{} is damaged, or another version has written it",
            self.0.join(name).display()
        );
        Error::new(ErrorKind::Damaged, message).with_hint(BEGIN_AGAIN)
    }
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    postcard::to_extend(value, &mut bytes).expect("plain data always encodes");
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (content, checksum) = bytes.split_last_chunk()?;
    match content.split_first()? {
        (&(FORMAT | FIRST_FORMAT), body) if crc32fast::hash(content).to_le_bytes() == *checksum => {
            postcard::from_bytes(body).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_of_0_1_3_has_one_stream() {
        let mut bytes = b"\x01\x02\x05\x05\x07\x00\x63\x03\x01f\x00\x00\x01\x09checksum\x04\x02\x00".to_vec();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        let expected = Checkpoint {
            phase: Phase::Following,
            copied_keys: 5,
            snapshot_keys: 5,
            applied_writes: 7,
            streams: vec![StreamProgress {
                offset: 99,
                selected: 3,
                slots: Slots::new(),
            }],
            fence: "f".to_owned(),
            windows: 1,
            snapshot_ends: vec![(9, *b"checksum")],
            step: 4,
            redo: Redo::Clear(None),
            ..Checkpoint::default()
        };
        assert_eq!(Checkpoint::decode(&encode(&expected)).as_ref(), Some(&expected));
        assert_eq!(Checkpoint::decode(&bytes), Some(expected));
    }
}
