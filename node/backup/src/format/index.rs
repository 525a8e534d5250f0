//! The index, which says which keys each part of a backup holds.

use super::manifest::{Contents, Counts, StoredFile};
use super::record::Key;
use super::{DecodeError, json};
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{KeySpan, Position};
use serde::{Deserialize, Serialize};

/// The parts of a backup, or of one process's share of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// A version that no key had exceeded at the cut. A restore gives its keys higher versions.
    pub version_max: u64,
    /// Such a version for the ranges of each tenant, in key order. The list is empty if all ranges belong to one.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "json::cursor")]
    pub versions: Vec<Position>,
    /// The parts. In the index of a whole backup, they are in key order and do not overlap.
    pub parts: Vec<Part>,
    /// The cluster's users, in the form of `flotilla user export`. Only an encrypted index may have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<String>,
}

/// The description of one part, which holds at least one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The part's file.
    pub file: StoredFile,
    /// The key of the first record.
    pub first: Key,
    /// The key of the last record.
    pub last: Key,
    /// The amount of data.
    pub counts: Counts,
    /// The length of the longest key, in bytes.
    pub key_bytes_max: u64,
    /// The length of the longest string, in bytes.
    pub value_bytes_max: u64,
}

impl Part {
    /// Returns `true` if the part begins within a collection, whose earlier records are in the part before it.
    pub fn is_continuation(&self) -> bool {
        !self.first.part.is_empty()
    }
}

impl Index {
    /// Returns the totals over all parts.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        self.parts.iter().for_each(|part| counts.add(part.counts));
        counts
    }

    /// Returns a version that no key of `spans` had exceeded. A tenant's user can raise the versions of its own ranges,
    /// which must not affect the restores of other tenants.
    pub(crate) fn version_within(&self, spans: &[KeySpan]) -> u64 {
        if self.versions.is_empty() {
            return self.version_max;
        }
        let is_selected =
            |position: &&Position| spans.iter().any(|span| span.overlap(&position.span).is_some());
        let selected = self.versions.iter().filter(is_selected);
        selected.map(|position| position.version).max().unwrap_or(0)
    }

    /// Encodes the index.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(&json::versioned(self, super::FORMAT))
            .expect("all keys of the JSON are strings")
            .into()
    }

    /// Decodes an index, whose hash the caller has checked, and sorts its parts.
    ///
    /// # Errors
    ///
    /// Fails if the index is malformed, if its parts overlap, or if its format is newer.
    pub fn decode(bytes: &[u8]) -> Result<Index, DecodeError> {
        let mut index: Index = json::decode(bytes, super::FORMAT)?;
        index.sort().map_err(DecodeError::Damaged)?;
        Ok(index)
    }

    /// Sorts the parts by key. Fails if two of them overlap.
    pub(crate) fn sort(&mut self) -> Result<(), String> {
        self.parts.sort_by(|a, b| a.first.cmp(&b.first));
        if let Some(part) = self.parts.iter().find(|part| part.first > part.last) {
            return Err(format!("the part {} ends before it starts", part.file.name));
        }
        match self.parts.windows(2).find(|pair| pair[0].last >= pair[1].first) {
            Some(pair) => Err(format!(
                "the parts {} and {} overlap",
                pair[0].file.name, pair[1].file.name
            )),
            None => Ok(()),
        }
    }

    /// Joins the indexes of a backup's shares. Fails unless they describe exactly the parts of `contents`.
    pub(crate) fn join(shares: Vec<Index>, contents: &Contents) -> Result<Index, String> {
        let mut index = Index {
            version_max: shares.iter().map(|share| share.version_max).max().unwrap_or(0),
            // All shares have the same cut.
            versions: shares
                .first()
                .map(|share| share.versions.clone())
                .unwrap_or_default(),
            users: shares.iter().find_map(|share| share.users.clone()),
            parts: shares.into_iter().flat_map(|share| share.parts).collect(),
        };
        index.sort()?;
        let befores = std::iter::once(None).chain(index.parts.iter().map(Some));
        for (part, before) in index
            .parts
            .iter()
            .zip(befores)
            .filter(|(part, _)| part.is_continuation())
        {
            if before.is_none_or(|before| {
                (before.last.database, &before.last.key) != (part.first.database, &part.first.key)
            }) {
                return Err(format!("the part {} continues no collection", part.file.name));
            }
        }
        let mut described: Vec<&StoredFile> = index.parts.iter().map(|part| &part.file).collect();
        let mut listed: Vec<&StoredFile> = contents.parts.iter().collect();
        described.sort_by_key(|file| &file.name);
        listed.sort_by_key(|file| &file.name);
        if described == listed && index.counts() == contents.counts {
            Ok(index)
        } else {
            Err("its indexes describe other parts than it lists".to_owned())
        }
    }
}
