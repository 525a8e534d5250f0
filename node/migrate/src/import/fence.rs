//! Names the fences of imports, and clears those that an interrupted import has left.
//!
//! An import fences whole databases (`mirror.rs`), or a large collection that it cannot stage (`key_fence.rs`).
//!
//! The import that has raised a fence may still be running. So the fence of a key is removed only in a state in
//! which its range writes no further piece, and only if the key is complete or absent.

use crate::rows;
use flotilla_backup::cut::fences::{FencePart, unfinished_import};
use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::format::Purpose;
use flotilla_backup::{Result, pieces};
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::collections::PieceTotals;
use flotilla_client::internal::protocol::spans::{FenceState, KeySpan, SpanRefusal, SpanRequest};
use flotilla_kv::database::DatabaseId;
use flotilla_kv::spans::protocol::Action;
use std::collections::BTreeSet;

/// The start of the name of an import's fence. `node/backup/src/format/legacy.rs` parses it.
const NAME_START: &str = "import of ";

/// Returns a new name for a fence around whole databases. `source` names the input.
pub(crate) fn mirror_name(source: &str) -> String {
    format!("{NAME_START}{source}, run {:08x}", rand::random::<u32>())
}

/// The fence of an import that has not finished its key, or a part of the fence around whole databases.
pub struct ImportFence {
    pub(super) span: KeySpan,
    /// The name of the fence, which shows the key.
    pub name: String,
    /// Whether the key lacks members. Otherwise it still has its old value, or is completely imported.
    pub is_incomplete: bool,
    /// Whether the key had no piece yet.
    is_raised: bool,
    is_of_key: bool,
}

impl ImportFence {
    /// Returns `true` if the fence covers one key, and not whole databases.
    pub fn is_of_key(&self) -> bool {
        self.is_of_key
    }

    /// Returns `true` if the fence covers some keys of `database`.
    pub fn touches(&self, database: DatabaseId) -> bool {
        Scope::of_prefix(database, b"")
            .spans()
            .iter()
            .any(|span| span.overlap(&self.span).is_some())
    }

    /// Clears the fences of all earlier imports within `scope`. Fails if one of them extends beyond it.
    pub(crate) async fn clear_within(cluster: &Cluster, scope: &Scope) -> Result<()> {
        let fences = ImportFence::of_tenant(cluster).await?;
        let spans = scope.spans();
        let is_whole = !matches!(scope, Scope::Prefix { .. });
        let (inside, outside): (Vec<_>, Vec<_>) = fences
            .into_iter()
            .partition(|fence| is_whole || spans.iter().any(|span| span.overlap(&fence.span).is_some()));
        let is_wider = |fence: &&ImportFence| {
            !is_whole
                && (outside.iter().any(|other| other.name == fence.name)
                    || !spans
                        .iter()
                        .any(|span| span.overlap(&fence.span).as_ref() == Some(&fence.span)))
        };
        if let Some(wider) = inside.iter().find(is_wider) {
            return Err(unfinished_import(&wider.name));
        }
        for mut fence in inside {
            fence.clear(cluster).await?;
        }
        Ok(())
    }

    /// Returns the fences of the imports into the tenant of `cluster`.
    ///
    /// # Errors
    ///
    /// Fails if a range does not respond.
    pub async fn of_tenant(cluster: &Cluster) -> Result<Vec<ImportFence>> {
        let scope = Scope::of_tenant(cluster.tenant());
        let spans = scope.spans();
        let mut fences = ImportFence::find(cluster, &scope.hull()).await?;
        // An import of release 0.1.4 has also fenced the room for other tenants, so the parts are chosen by name.
        let is_own = |fence: &&ImportFence| spans.iter().any(|span| span.overlap(&fence.span).is_some());
        let names: BTreeSet<String> = fences
            .iter()
            .filter(is_own)
            .map(|fence| fence.name.clone())
            .collect();
        fences.retain(|fence| names.contains(&fence.name));
        Ok(fences)
    }

    /// Returns the fences of imports within `span`.
    ///
    /// # Errors
    ///
    /// Fails if a range does not respond.
    pub async fn find(cluster: &Cluster, span: &KeySpan) -> Result<Vec<ImportFence>> {
        let parts = cluster.fences(span).await?.into_iter();
        let of_import = |part: FencePart| {
            let is_of_key = part.purpose == Purpose::KeyImport;
            let is_complete = part.state == FenceState::Loaded && is_of_key;
            ImportFence {
                span: part.span,
                name: part.name,
                is_incomplete: part.state != FenceState::Raised && !is_complete,
                is_raised: part.state == FenceState::Raised && is_of_key,
                is_of_key,
            }
        };
        Ok(parts
            .filter(|part| part.purpose.is_import())
            .map(of_import)
            .collect())
    }

    /// Deletes the key if it is incomplete, and removes the fence. It can be repeated after an interruption.
    /// Afterwards, `is_incomplete` says whether the key was deleted.
    ///
    /// # Errors
    ///
    /// Fails if the range does not respond.
    pub async fn clear(&mut self, cluster: &Cluster) -> Result<()> {
        if self.is_raised {
            self.reject_first_piece(cluster).await?;
            let current = ImportFence::find(cluster, &self.span).await?;
            match current.into_iter().find(|fence| fence.name == self.name) {
                Some(fence) => *self = fence,
                None => return Ok(()),
            }
        }
        let span = || self.span.clone();
        let name = || self.name.clone();
        if self.is_incomplete {
            // After the abort, the range refuses further pieces of an import that is still running.
            cluster
                .write_span(None, span(), |span| SpanRequest::Abort(span, name()))
                .await?;
            let delete = |span| pieces::request(span, Some(&self.name), &[], PieceTotals::default());
            cluster.write_span(None, span(), delete).await?;
        }
        Ok(cluster
            .write_span(None, span(), |span| SpanRequest::Unfence(span, name()))
            .await?)
    }

    /// Makes the range reject all pieces of the key, unless it has already written one.
    ///
    /// An empty mirror step does that atomically, and the fence is then listed as loaded. An
    /// `Abort` would lose the information whether the key still has its old value.
    async fn reject_first_piece(&self, cluster: &Cluster) -> Result<()> {
        let empty_step = |span: KeySpan| {
            let action = Action::Mirror {
                fence: &self.name,
                step: 0,
                changes: Some(Vec::new()),
            };
            rows::request(&span, action)
        };
        match cluster.write_span(None, self.span.clone(), empty_step).await {
            Ok(()) | Err(SpanError::Refused(SpanRefusal::NotFenced)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_backup::format::legacy;

    #[test]
    fn the_names_of_old_and_new_fences_show_their_purposes() {
        let of_key = r#"import of key "a" of database 3, run 0000000a"#;
        assert_eq!(legacy::purpose_in_name(of_key), Purpose::KeyImport);
        assert_eq!(
            legacy::purpose_in_name(&mirror_name("files")),
            Purpose::Import {
                spool: None,
                empty: false
            }
        );
    }
}
