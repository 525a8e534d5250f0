//! Aborts a restore. This needs only the cluster, so it also works if the backup is damaged or lost.

use super::fence::{self, Fence, Fences, Phase};
use super::name;
use crate::cut::Cluster;
use crate::cut::fences::unfinished_import;
use crate::merge::Mapping;
use crate::{Error, ErrorKind};
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest};

/// An abort that has found its restore, and has changed nothing yet.
pub struct Abort {
    fence: Fence,
}

/// The effect of an abort on the keys behind the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortEffect {
    /// The restore was to replace keys, but has loaded nothing. The old keys stay.
    KeepsOldKeys,
    /// The restore began in an empty target, which becomes empty again.
    DeletesLoadedKeys,
    /// The restore has replaced some of the old keys. The rest is deleted with the loaded ones, because clients
    /// must not see a part of either state.
    DeletesAllKeys,
    /// The restore has loaded all keys, and clients may have written some since. So it is completed instead.
    Completes,
}

impl Abort {
    /// Finds the restore into the target of `mapping`, for which the operator may have named a `tenant`.
    ///
    /// # Errors
    ///
    /// Fails if there is no such restore, or if a range does not respond.
    pub async fn find(cluster: &Cluster, mapping: &Mapping, tenant: Option<&str>) -> Result<Abort, Error> {
        let target = name::target_of(mapping, tenant);
        let fences = Fences::read(cluster, &mapping.target().spans(), &target).await?;
        let missing = format!("there is no restore into {target}");
        match (fences.own, fences.foreign) {
            (Some(fence), _) => Ok(Abort { fence }),
            (None, None) => Err(Error::new(ErrorKind::NotFound, missing)),
            (None, Some(other)) if other.purpose.is_import() => Err(unfinished_import(&other.name)),
            (None, Some(other)) => Err(Error::new(
                ErrorKind::Conflict,
                format!("{missing}, but one of {}", other.name),
            )
            .with_hint(
                "nothing was changed; to abort that restore, name its target with --tenant, --prefix and --database",
            )),
        }
    }

    /// Returns the name of the restore.
    pub fn name(&self) -> String {
        self.fence.name.clone()
    }

    /// Returns the effect that [`Abort::run`] has.
    pub fn effect(&self) -> AbortEffect {
        match self.fence.phase {
            Phase::Unfencing => AbortEffect::Completes,
            _ if !self.fence.identity.replaces => AbortEffect::DeletesLoadedKeys,
            Phase::Fencing => AbortEffect::KeepsOldKeys,
            _ => AbortEffect::DeletesAllKeys,
        }
    }

    /// Deletes the keys as [`Abort::effect`] says, and removes the fence. It can be repeated after an interruption.
    ///
    /// # Errors
    ///
    /// Fails if a range does not respond.
    pub async fn run(&self, cluster: &Cluster) -> Result<(), Error> {
        let spans = self.fence.spans();
        if matches!(
            self.effect(),
            AbortEffect::DeletesLoadedKeys | AbortEffect::DeletesAllKeys
        ) {
            // Mark all spans first, so that an emptied span never counts as loaded.
            cluster
                .send_to_all(&spans, |span| SpanRequest::Abort(span, self.name()))
                .await?;
            cluster.send_to_all(&spans, |span| self.deletion(span)).await?;
        }
        Ok(fence::remove(cluster, &spans, &self.fence.name).await?)
    }

    fn deletion(&self, span: KeySpan) -> SpanRequest {
        SpanRequest::Load {
            span,
            restore: self.name(),
            records: Vec::new(),
        }
    }
}
