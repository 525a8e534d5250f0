//! Writes the keys of RDB files and of JSON lines to a cluster.
//!
//! The files are read twice (`input.rs`). The first pass checks every entry, so that a bad file changes
//! nothing (`check.rs`). The second pass collects *windows* of consecutive entries (`window.rs`). Each window
//! is sorted and divided into batches that lie in one range, which are written concurrently. If a key may
//! occur twice, a window starts only after the one before it is written, so that the last entry wins.
//! Between the two passes, the caller can compare the entries with the keys that exist (`compare/existing.rs`).
//!
//! Normally clients keep using the cluster (`open.rs`), and a large collection appears when all its pieces
//! have arrived (`large.rs`). An import that replaces whole databases, or that follows a server, fences all
//! their keys (`fence.rs`).

mod check;
pub mod fence;
mod input;
mod key_fence;
mod large;
mod libraries;
mod open;
mod payload;
#[cfg(test)]
mod round_trip;
mod staging;
#[cfg(test)]
mod tests;
mod unsupported;
mod window;

pub(crate) use check::key_hash;
pub use check::{Import, Summary};
pub(crate) use input::ambiguous_source;
pub use input::{Input, Settings};
pub(crate) use libraries::LibrarySizes;
pub use unsupported::{UnsupportedKey, UnsupportedKeys};
pub(crate) use window::Windows;

use crate::mirror::{INSTALL_STEPS, Mirror};
use fence::ImportFence;
use flotilla_backup::cut::Cluster;
use flotilla_backup::{Error, Progress, Result, pieces};
use futures_util::future::LocalBoxFuture;

/// The warning for libraries of functions that an import leaves out.
pub const LIBRARIES_LEFT_OUT: &str = "the libraries of functions are left out, because only one database is \
    imported: copy them with FUNCTION DUMP and FUNCTION RESTORE";

impl Import {
    /// Checks that the cluster accepts the collections of the inputs from this client. It changes no key.
    ///
    /// # Errors
    ///
    /// Fails if the client is not an admin.
    pub async fn check_cluster(&self, cluster: &Cluster) -> Result<()> {
        if self.summary.has_collections {
            let unsupported =
                |error| Error::from(error).context("cannot import collections, so nothing was changed");
            pieces::check_support(cluster).await.map_err(unsupported)?;
        }
        Ok(())
    }

    /// Writes all entries, and replaces the keys that exist. With [`Settings::replaces`], it first deletes
    /// all other keys too.
    ///
    /// # Errors
    ///
    /// Fails if a request fails for good, or if a file has changed since the check. Some entries may have
    /// been written by then.
    pub fn write<'a>(self, cluster: &'a Cluster, progress: &'a Progress) -> LocalBoxFuture<'a, Result<()>> {
        progress.set_total(self.summary.bytes);
        if self.settings.replaces {
            Box::pin(self.replace(cluster, progress))
        } else {
            Box::pin(open::write(self, cluster, progress))
        }
    }

    async fn replace(self, cluster: &Cluster, progress: &Progress) -> Result<()> {
        let mirror = Mirror::new(
            cluster,
            fence::mirror_name("files"),
            self.settings.target_database(),
        );
        let mut step = 0;
        ImportFence::clear_within(cluster, &self.settings.scope()).await?;
        mirror.raise(None, true).await?;
        mirror.clear(step).await?;
        let mut windows = Windows::read(self, true);
        while let Some(window) = windows.next().await? {
            step += INSTALL_STEPS;
            mirror.install(step, window.changes()).await?;
            window.count(progress);
        }
        mirror.lift().await
    }
}
