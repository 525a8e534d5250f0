//! Reloads certificates when their files change.
//!
//! Certificates are usually renewed by a program that cannot signal the node, such as the kubelet, so the
//! node polls the files.

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

/// The interval at which the files are read to detect a change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which rejected files are tried again. A certificate may not have been valid yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A hash of each file's content, or `None` for a file that cannot be read.
type Fingerprints = Vec<Option<Vec<u8>>>;

/// Files that are loaded together, as they were before their first load.
#[derive(Clone, Debug)]
pub struct Baseline {
    paths: Vec<PathBuf>,
    files: Fingerprints,
}

impl Baseline {
    /// Records the present content of `paths`. Call it before loading them, so that no change is missed.
    pub fn read<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Baseline {
        // The program may change its working directory later.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let paths: Vec<PathBuf> = paths.into_iter().map(absolute).collect();
        Baseline {
            files: fingerprints(&paths),
            paths,
        }
    }

    pub(crate) fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Polls the files on `runtime`, and calls `load` when they have changed. `load` returns `true` if the
    /// files are now in use. The polling ends when the result is dropped.
    #[must_use]
    pub fn watch(self, runtime: &Handle, load: impl Fn() -> bool + Send + Sync + 'static) -> Arc<FileWatch> {
        let watch = Arc::new(FileWatch {
            paths: self.paths,
            load: Box::new(load),
            last: Mutex::new(Attempt {
                files: self.files,
                retry_at: None,
            }),
        });
        runtime.spawn(FileWatch::poll_files(Arc::downgrade(&watch)));
        watch
    }
}

/// Files that are polled, and the function that loads them.
pub struct FileWatch {
    paths: Vec<PathBuf>,
    load: Box<dyn Fn() -> bool + Send + Sync>,
    last: Mutex<Attempt>,
}

impl std::fmt::Debug for FileWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FileWatch({:?})", self.paths)
    }
}

/// An attempt to load the files.
struct Attempt {
    /// The files as they were before the attempt.
    files: Fingerprints,
    /// The time of the next attempt, if this one failed.
    retry_at: Option<Instant>,
}

impl Attempt {
    /// Returns `true` if files with these fingerprints need another attempt.
    fn is_outdated(&self, files: &Fingerprints) -> bool {
        *files != self.files || self.retry_at.is_some_and(|at| at <= Instant::now())
    }
}

impl FileWatch {
    /// Loads the files now, even if they have not changed.
    pub fn reload(&self) {
        self.reload_if(|_, _| true);
    }

    /// Reloads changed files once two polls have found them equal. A certificate and its key are replaced one
    /// after the other, and the mismatch in between must not be reported as an error.
    async fn poll_files(watch: Weak<Self>) {
        let mut previous = Fingerprints::new();
        loop {
            // pace: The files are polled, because they may be replaced through symbolic links or mounts.
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(watch) = watch.upgrade() else { return };
            let poll = move || watch.reload_if(|now, last| last.is_outdated(now) && *now == previous);
            previous = spawn_blocking(poll).await.unwrap_or_default();
        }
    }

    /// Reloads the files if `is_due` accepts their present fingerprints and the last attempt. Returns
    /// the present fingerprints.
    fn reload_if(&self, is_due: impl FnOnce(&Fingerprints, &Attempt) -> bool) -> Fingerprints {
        let mut last = self.last.lock();
        let now = fingerprints(&self.paths);
        if is_due(&now, &last) {
            let retry_at = (!(self.load)()).then(|| Instant::now() + RETRY_INTERVAL);
            *last = Attempt {
                files: now.clone(),
                retry_at,
            };
        }
        now
    }
}

fn fingerprints(paths: &[PathBuf]) -> Fingerprints {
    let hash = |path| Some(digest(&SHA256, &std::fs::read(path).ok()?).as_ref().to_vec());
    paths.iter().map(hash).collect()
}
