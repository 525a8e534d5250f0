//! Lets a program move its store to the newest format, once it will not return to an older release.

use crate::locks::lock;
use crate::store::Store;

impl Store {
    /// Allows the store to write format 4, which compresses large values and long-lived rows with zstd. Until
    /// the first such call, the store writes format 3, which release 0.1.3 can open.
    ///
    /// The call returns at once. The next checkpoint or merge records the new format, after which older releases
    /// reject the files, and later starts keep it. Existing rows are compressed when a merge rewrites them, and
    /// existing large values stay as they are.
    pub fn upgrade_format(&self) {
        lock(&self.engine.merge_work).may_upgrade_format = true;
    }
}
