//! Holds the Git commit from which this program was built.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit. The binary calls this function first, and later calls have no effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit, or `unknown` if none was recorded.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}
