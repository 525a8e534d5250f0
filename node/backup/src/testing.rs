//! A repository in a temporary directory, for the tests of this crate.

use crate::format::{BackupId, Index, Manifest, Record, Scope, State};
use crate::{Encryption, Identity, PartReader, PartWriter, Repository, Result, S3Options};
use bytes::Bytes;
use std::path::PathBuf;
use std::process::Command;

pub(crate) struct Fixture {
    pub(crate) repository: Repository,
    /// The encryption of the backups that [`Fixture::add`] writes.
    pub(crate) encryption: Encryption,
    pub(crate) part_bytes: u64,
    directory: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().join("repository");
        Fixture {
            repository: Repository::open(location.to_str().unwrap(), &S3Options::default()).unwrap(),
            encryption: Encryption::default(),
            part_bytes: crate::PART_BYTES,
            directory,
        }
    }

    /// Returns the file of the object at `path`.
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.repository.locate(path).into()
    }

    /// Creates a key pair, and encrypts further backups to it.
    pub(crate) async fn encrypt(&mut self, name: &str) -> Identity {
        let file = self.directory.path().join(name);
        Command::new("age-keygen")
            .arg("-o")
            .arg(&file)
            .output()
            .expect("age is installed");
        let recipient = Command::new("age-keygen")
            .arg("-y")
            .arg(&file)
            .output()
            .unwrap()
            .stdout;
        self.encryption = Encryption::new(&[String::from_utf8(recipient).unwrap()])
            .await
            .unwrap();
        Identity::new(&file).await.unwrap()
    }

    /// Writes the files of a backup, and returns the manifest that would complete it.
    pub(crate) async fn write(
        &self,
        time_ms: u64,
        parent: Option<&Manifest>,
        records: &[Record],
    ) -> Manifest {
        let id = parent.map_or(BackupId::full(time_ms), |_| BackupId::incremental(time_ms));
        let mut writer =
            PartWriter::new(&self.repository, &self.encryption, &id, "1").with_part_bytes(self.part_bytes);
        for record in records {
            writer.push(record).await.unwrap();
        }
        let index = Index {
            version_max: 9,
            versions: Vec::new(),
            parts: writer.finish().await.unwrap(),
            users: None,
        };
        Manifest {
            contents: self
                .repository
                .write_index(&id, "1", index, &self.encryption)
                .await
                .unwrap(),
            id,
            cluster: "cluster".to_owned(),
            parent: parent.map(|parent| parent.id.clone()),
            scope: Scope::default(),
            recipients: self.encryption.recipients().to_vec(),
            witness: Default::default(),
            cursor: Vec::new(),
        }
    }

    /// Writes a complete backup.
    pub(crate) async fn add_with(
        &self,
        time_ms: u64,
        parent: Option<&Manifest>,
        records: &[Record],
    ) -> Manifest {
        let manifest = self.write(time_ms, parent, records).await;
        self.repository.commit(&manifest).await.unwrap();
        manifest
    }

    /// Writes a complete backup with one record.
    pub(crate) async fn add(&self, time_ms: u64, parent: Option<&Manifest>) -> Manifest {
        self.add_with(time_ms, parent, &[string(0, "key", "value")]).await
    }

    /// Writes a backup that has left out the keys behind `fence`.
    pub(crate) async fn add_fenced(&self, time_ms: u64, parent: Option<&Manifest>, fence: &str) -> Manifest {
        let mut manifest = self.write(time_ms, parent, &[string(0, "key", "value")]).await;
        manifest.contents.left_out.push(crate::format::LeftOut {
            span: flotilla_client::internal::protocol::spans::KeySpan::of_prefix(0, b"cart:").remove(0),
            fence: fence.to_owned(),
            purpose: None,
        });
        self.repository.commit(&manifest).await.unwrap();
        manifest
    }

    /// Writes a full backup and its descendants at the given times.
    pub(crate) async fn add_chain(&self, times: &[u64]) -> Vec<Manifest> {
        let mut chain = Vec::new();
        for time in times {
            chain.push(self.add(*time, chain.last()).await);
        }
        chain
    }

    /// Sets the time of the last write of the object at `path`, in milliseconds since 1970.
    pub(crate) fn set_modified(&self, path: &str, time_ms: u64) {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(time_ms);
        std::fs::File::open(self.file(path))
            .unwrap()
            .set_modified(time)
            .unwrap();
    }

    /// Returns the records of one backup up to the first error, and that error.
    pub(crate) async fn read(
        &self,
        manifest: &Manifest,
        identity: Option<&Identity>,
    ) -> (Vec<Record>, Result<()>) {
        let mut records = Vec::new();
        let outcome = async {
            for part in self.repository.read_index(manifest, identity).await?.parts {
                let mut reader = PartReader::open(&self.repository, &manifest.id, &part, identity);
                while let Some(record) = reader.next().await? {
                    records.push(record);
                }
            }
            Ok(())
        };
        let outcome = outcome.await;
        (records, outcome)
    }

    /// Inverts one bit of the object at `path`.
    pub(crate) fn flip(&self, path: &str, bit: usize) {
        let mut content = std::fs::read(self.file(path)).unwrap();
        content[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(self.file(path), content).unwrap();
    }
}

/// Returns the record of a string without a deadline.
pub(crate) fn string(database: u16, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Record {
    Record {
        database,
        key: key.into(),
        state: State::String {
            value: value.into(),
            deadline: None,
        },
    }
}

/// Returns the path of the first part of a backup.
pub(crate) fn first_part(manifest: &Manifest) -> String {
    manifest.id.path(&manifest.contents.parts[0].name)
}
