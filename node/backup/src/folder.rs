//! The folder of a backup, as one listing of the repository shows it.

use crate::error::Error;
use crate::format::{BackupId, DecodeError, Manifest, StoredFile};
use crate::repository::{Object, Repository};
use std::collections::BTreeMap;

/// The folder of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    /// The ID in the folder's name.
    pub id: BackupId,
    /// All objects in the folder.
    pub objects: Vec<Object>,
}

impl Folder {
    /// Returns the size of the folder's objects in bytes.
    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|object| object.bytes).sum()
    }

    /// Groups a sorted listing by backup.
    pub(crate) fn group(objects: &[Object]) -> BTreeMap<BackupId, Folder> {
        let mut folders = BTreeMap::new();
        for (id, object) in objects
            .iter()
            .filter_map(|object| Some((object.in_backup()?.0, object)))
        {
            let folder = folders.entry(id.clone()).or_insert(Folder {
                id,
                objects: Vec::new(),
            });
            folder.objects.push(object.clone());
        }
        folders
    }

    /// Returns the object with the given name in the folder.
    pub(crate) fn find(&self, name: &str) -> Option<&Object> {
        let path = self.id.path(name);
        let at = self.objects.binary_search_by(|object| object.path.cmp(&path));
        at.ok().map(|at| &self.objects[at])
    }

    /// Returns the object of the manifest, or `None` if the folder is not a complete backup.
    pub(crate) fn manifest(&self) -> Option<&Object> {
        self.find(Manifest::FILE)
    }

    /// Returns the error for the first file of `manifest` that is missing or has another size.
    pub(crate) fn first_fault(&self, repository: &Repository, manifest: &Manifest) -> Option<Error> {
        let fault = |file: &StoredFile| match self.find(&file.name) {
            Some(object) if object.bytes == file.bytes => None,
            Some(object) => {
                let how = format!("it has {} bytes instead of {}", object.bytes, file.bytes);
                Some(DecodeError::Damaged(how).in_file(&repository.locate(&object.path)))
            }
            None => Some(repository.missing(&self.id.path(&file.name))),
        };
        manifest.contents.files().find_map(fault)
    }
}
