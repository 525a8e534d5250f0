//! Copies a running Redis into a cluster, and applies its writes until the applications switch over.
//!
//! The follower acts as a replica of the *source* (`connection.rs`). It stores the snapshot and the commands
//! that follow it in a directory, the *spool*. It fences the target, copies the snapshot as any import does,
//! and then applies the commands in batches.
//!
//! **Exactly once.** Commands such as INCR must not be repeated, so the cluster never sees them. The follower
//! runs a batch itself, with the code of the ranges (`replay.rs`). It then saves the resulting rows together
//! with the source's offset as its *checkpoint*, and only afterwards sends the rows. After a crash it sends
//! them again, which is harmless. A batch needs no transaction, because the fence hides its intermediate
//! states. Its size therefore has no limit either.

mod address;
mod batch;
mod connection;
mod control;
mod dialect;
mod fetched;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod parser;
mod receiver;
mod replay;
mod segments;
mod spool;

pub use address::{Server, TlsFiles};
pub use batch::Translation;
pub use control::{FollowerStatus, SourceSurvey};
pub use spool::{Checkpoint, LinkReport, Phase, Spool};

use crate::cut::Cluster;
use crate::import::fence::ImportFence;
use crate::import::{Import, Input, Settings, Windows};
use crate::mirror::{INSTALL_STEPS, Mirror};
use crate::{Error, ErrorKind, Progress, Result};
use batch::CommandQueue;
use connection::{SourceConnection, StreamPosition};
use control::POLL_INTERVAL;
use dialect::Meaning;
use flotilla_kv::Command;
use futures_util::future::LocalBoxFuture;
use receiver::Reception;
use spool::{BEGIN_AGAIN, CHECKPOINT, FINISH_LOCK, FOLLOWER_LOCK, HISTORY, LINK, Redo, SNAPSHOT};
use std::fs::File;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{Instant, sleep};

/// The time for which the source is still watched after the fence is removed.
pub const LATE_WRITES_TIME: Duration = Duration::from_secs(60);

/// The number of late writes that are reported one by one.
const LATE_WRITES_SHOWN: u64 = 20;

/// The pause after the cluster has been unavailable for a whole round of retries.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time of a request to finish, and the end of the source's stream after that time.
type Goal = (SystemTime, StreamPosition);

/// The parameters of a follower.
pub struct FollowerOptions {
    /// The target.
    pub cluster: Cluster,
    /// The source, or `None` to finish with the commands that the spool has.
    pub server: Option<Server>,
    /// The directory of the follower.
    pub spool: Spool,
    /// The choices of the import.
    pub settings: Settings,
    /// The translation of Redis commands.
    pub translate: Translation,
    /// The function that shows a warning to the operator.
    pub warn: fn(&str),
    /// The progress of the current stage.
    pub progress: Progress,
}

/// The commands that the source has run after the fence was removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct LateWrites {
    /// The number of deletions. The source sends one for each key that expires, so they are usually harmless.
    pub deletions: u64,
    /// The number of other writes.
    pub others: u64,
}

/// A running follower. Its methods are the stages of an import, and each does nothing if its stage is over.
/// They need a runtime with several threads, and wait for as long as the cluster is unavailable.
pub struct Follower {
    options: FollowerOptions,
    checkpoint: Checkpoint,
    mirror: Mirror,
    reception: watch::Receiver<Reception>,
    /// The snapshot, between its check and its copy.
    checked: Option<Import>,
    /// Whether the operator was warned that the connection to the source is down.
    has_warned: bool,
    _lock: File,
}

impl Follower {
    /// Resumes the import in the spool, or receives a snapshot for a new one.
    ///
    /// # Errors
    ///
    /// Fails if the spool is in use or belongs to a finished import, if the target has keys, or if the source
    /// sends no snapshot.
    pub fn start(mut options: FollowerOptions) -> LocalBoxFuture<'static, Result<Follower>> {
        Box::pin(async move {
            let conflict = |problem, hint| {
                Error::new(
                    ErrorKind::Conflict,
                    format!("the import in {} {problem}", options.spool.0.display()),
                )
                .with_hint(hint)
            };
            options.spool.prepare()?;
            let lock = options
                .spool
                .lock(FOLLOWER_LOCK)?
                .ok_or_else(|| conflict("has a running follower", "stop that process first"))?;
            let mut checkpoint = options.spool.load::<Checkpoint>(CHECKPOINT)?;
            let mut connection = None;
            // A spool never begins again, or a supervisor that repeats --replace could delete the only copy
            // of the keys.
            match (checkpoint.phase, &options.server) {
                (Phase::Finished, _) => {
                    return Err(conflict(
                        "has finished",
                        "delete that directory to begin another one",
                    ));
                }
                (Phase::Preparing, None) => {
                    return Err(conflict("has no complete snapshot", "start the follower again"));
                }
                (Phase::Finishing, _) => {}
                (_, None) => check_stored_commands(&options.spool, checkpoint.offset)?,
                (Phase::Preparing, Some(server)) => {
                    connection = Some(begin(&options, server, &mut checkpoint).await?)
                }
                _ if options.settings.replaces && !checkpoint.replaces => {
                    return Err(conflict(
                        "has already copied keys",
                        "resume without --replace, or begin again with a new --spool",
                    ));
                }
                _ if checkpoint.databases != options.settings.databases => {
                    return Err(conflict(
                        "began with other databases",
                        "repeat the original command",
                    ));
                }
                _ => {}
            }
            options.settings.databases = checkpoint.databases;
            options.settings.follows = true;
            Ok(Follower {
                mirror: Mirror::new(
                    &options.cluster,
                    checkpoint.fence.clone(),
                    options.settings.target_database(),
                ),
                reception: receiver::start(
                    options.server.clone(),
                    connection,
                    &options.spool,
                    checkpoint.offset,
                )?,
                options,
                checkpoint,
                checked: None,
                has_warned: false,
                _lock: lock,
            })
        })
    }

    /// Returns the follower's progress.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Checks the snapshot, and returns the result unless it is copied already.
    ///
    /// # Errors
    ///
    /// Fails as [`Import::check`] does.
    pub fn check(&mut self) -> LocalBoxFuture<'_, Result<Option<&Import>>> {
        Box::pin(async move {
            if self.checked.is_none() && matches!(self.checkpoint.phase, Phase::Preparing | Phase::Copying) {
                // A newer snapshot would hold writes that the stored commands repeat.
                if self.options.spool.snapshot_end()? != self.checkpoint.snapshot_end {
                    return Err(self.options.spool.damaged(SNAPSHOT));
                }
                let input = self.options.spool.with(SNAPSHOT, |path| {
                    Ok(Input {
                        file: File::open(path)?,
                        name: path.display().to_string(),
                    })
                })?;
                let settings = self.options.settings;
                let progress = self.options.progress.clone();
                let check = spawn_blocking(move || Import::check(vec![input], settings, &progress));
                let checked = check.await.expect("the check runs to its end");
                self.checked = Some(checked.map_err(|error| match error.kind() {
                    ErrorKind::Damaged => error.with_hint(BEGIN_AGAIN),
                    _ => error,
                })?);
            }
            Ok(self.checked.as_ref())
        })
    }

    /// Fences the target, and writes the snapshot to it.
    ///
    /// # Errors
    ///
    /// Fails if the fence cannot be raised or is lost, or if the source or the spool fails for good.
    pub fn copy(&mut self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self.persist(Follower::try_copy))
    }

    /// Applies the source's commands until `import finish` is run, and then removes the fence.
    ///
    /// # Errors
    ///
    /// Fails if a command cannot be applied, if the fence is lost, or if the source or the spool fails for
    /// good.
    pub fn follow(&mut self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self.persist(Follower::try_follow))
    }

    /// Repeats `stage` while it fails because the cluster is unavailable. The spool grows meanwhile.
    async fn persist(&mut self, stage: impl AsyncFn(&mut Follower) -> Result<()>) -> Result<()> {
        loop {
            match stage(self).await {
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::CannotConnect) => {
                    (self.options.warn)(&format!("{error}; trying again"))
                }
                outcome => return outcome,
            }
            // pace: The cluster gives no signal when it is available again.
            sleep(RETRY_PAUSE).await;
            self.options.cluster.refresh().await;
        }
    }

    /// Saves the checkpoint with this `phase`, and with new steps for the changes that follow.
    fn save(&mut self, phase: Phase) -> Result<()> {
        self.checkpoint.phase = phase;
        self.checkpoint.step += INSTALL_STEPS;
        self.options.spool.save(CHECKPOINT, &self.checkpoint)
    }

    async fn try_copy(&mut self) -> Result<()> {
        self.check().await?;
        let Some(import) = self.checked.take() else {
            return Ok(());
        };
        if self.checkpoint.phase == Phase::Copying {
            self.mirror.check(self.checkpoint.step).await?;
        } else {
            self.fence().await?;
        }
        // With other limits, other keys are skipped, and the windows are not those of the earlier run.
        if self.checkpoint.snapshot_keys != import.summary.entries {
            self.checkpoint.snapshot_keys = import.summary.entries;
            self.checkpoint.windows = 0;
        }
        let progress = self.options.progress.clone();
        progress.reset();
        progress.set_total(import.summary.bytes);
        let mut windows = Windows::read(import, true);
        let mut number = 0;
        while let Some(window) = windows.next().await? {
            if number >= self.checkpoint.windows {
                self.received()?;
                self.checkpoint.windows = number;
                self.checkpoint.copied_keys = progress.keys();
                self.save(Phase::Copying)?;
                self.mirror
                    .install(self.checkpoint.step, window.changes())
                    .await?;
            }
            window.count(&progress);
            number += 1;
        }
        self.checkpoint.copied_keys = progress.keys();
        self.save(Phase::Following)
    }

    async fn fence(&mut self) -> Result<()> {
        self.received()?;
        self.options
            .spool
            .with(SNAPSHOT, |path| File::open(path)?.sync_all())?;
        if self.checkpoint.replaces {
            ImportFence::clear_within(&self.options.cluster, &self.options.settings.scope()).await?;
        }

        let spool = self.options.spool.path_in_fence();
        self.mirror.raise(spool, self.checkpoint.replaces).await?;
        // Even an empty target may have expired keys, which would be visible behind this fence.
        self.mirror.clear(self.checkpoint.step, None).await
    }

    async fn try_follow(&mut self) -> Result<()> {
        if self.checkpoint.phase == Phase::Following {
            self.options.spool.remove(SNAPSHOT)?;
            self.mirror.check(self.checkpoint.step).await?;
            self.commit().await?;
            self.apply_until_finished().await?;
            self.mirror.check(self.checkpoint.step).await?;
            self.save(Phase::Finishing)?;
        }
        self.mirror.lift().await?;
        self.save(Phase::Finished)
    }

    /// Saves the checkpoint, and then sends its changes.
    async fn commit(&mut self) -> Result<()> {
        self.save(Phase::Following)?;
        match &self.checkpoint.redo {
            Redo::Nothing => {}
            Redo::Clear(database) => self.mirror.clear(self.checkpoint.step, *database).await?,
            Redo::Install(encoded) => {
                let Ok(Command::Install(install)) = Command::decode(encoded) else {
                    return Err(self.options.spool.damaged(CHECKPOINT));
                };
                self.mirror.install(self.checkpoint.step, install.changes).await?;
            }
        }
        self.checkpoint.redo = Redo::Nothing;
        segments::remove_before(&self.options.spool, self.checkpoint.offset)
    }

    async fn apply_until_finished(&mut self) -> Result<()> {
        let mut queue = CommandQueue::open(&self.options.spool, self.checkpoint.offset)?;
        let mut goal = None;
        loop {
            let received = self.received()?;
            let applied = self.checkpoint.offset;
            goal = self.goal(goal, &received).await?;
            let is_reached = goal
                .as_ref()
                .is_some_and(|(_, goal)| goal.history == received.history && goal.offset <= applied);
            // The queue ends between two transactions, so it is emptied but not filled once the goal is
            // reached.
            if queue.fill(if is_reached { 0 } else { received.offset })? {
                let FollowerOptions {
                    settings,
                    translate,
                    warn,
                    progress,
                    ..
                } = &mut self.options;
                let skipped = block_in_place(|| {
                    queue.advance(&mut self.checkpoint, settings, translate, &self.mirror.rows)
                })?;
                skipped
                    .iter()
                    .for_each(|command| warn(&format!("skipped the command {command}")));
                progress.add(self.checkpoint.offset - applied, 0);
                self.commit().await?;
            } else if is_reached || self.options.server.is_none() {
                return Ok(());
            } else {
                // pace: The request to finish is polled, and the pause lets a larger batch arrive.
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Returns the goal of the running `import finish`, if there is one. It asks the source unless `known`
    /// still holds.
    async fn goal(&self, known: Option<Goal>, received: &StreamPosition) -> Result<Option<Goal>> {
        let Some((requested, server)) = self
            .options
            .spool
            .locked_at(FINISH_LOCK)
            .zip(self.options.server.clone())
        else {
            return Ok(None);
        };
        if known
            .as_ref()
            .is_some_and(|(time, goal)| *time == requested && goal.history == received.history)
        {
            return Ok(known);
        }
        let ask = spawn_blocking(move || SourceConnection::open(&server)?.primary_state());
        Ok(Some((
            requested,
            ask.await.expect("the request runs to its end")?.0,
        )))
    }

    /// Returns the end of the stored commands, and reports a lost connection. Fails if the receiver has
    /// stopped.
    fn received(&mut self) -> Result<StreamPosition> {
        let Reception { end, problem } = self.reception.borrow().clone();
        match (
            std::mem::replace(&mut self.has_warned, problem.is_some()),
            problem,
        ) {
            (_, Some(error)) if error.kind() != ErrorKind::CannotConnect => return Err(error),
            (false, Some(error)) => (self.options.warn)(&format!("{error}; reconnecting")),
            _ => {}
        }
        Ok(end)
    }

    /// Counts the writes that still reach the source in `late`, for [`LATE_WRITES_TIME`] or until the source
    /// stops.
    ///
    /// # Errors
    ///
    /// Fails if the spool cannot be read.
    pub fn watch<'a>(&'a mut self, late: &'a mut LateWrites) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut queue = CommandQueue::open(&self.options.spool, self.checkpoint.offset)?;
            let deadline = Instant::now() + LATE_WRITES_TIME;
            let mut selected = self.checkpoint.selected;
            loop {
                let Reception { end, problem } = self.reception.borrow().clone();
                while queue.fill(end.offset)?
                    && let Some(command) = queue.parser.commands.pop_front()
                {
                    let is_deletion = command.words[0] == "DEL" || command.words[0] == "UNLINK";
                    match dialect::meaning(&command.words, selected, &self.options.settings) {
                        Meaning::Nothing => {}
                        Meaning::Select(database) => selected = database,
                        _ if is_deletion => late.deletions += 1,
                        _ => {
                            late.others += 1;
                            if late.others <= LATE_WRITES_SHOWN {
                                (self.options.warn)(&format!(
                                    "the source has run `{}` after the switch",
                                    batch::describe(&command)
                                ));
                            }
                        }
                    }
                }
                if let Some(problem) = problem {
                    (self.options.warn)(&format!("{problem}; further late writes are not reported"));
                    return Ok(());
                } else if deadline <= Instant::now() {
                    return Ok(());
                }
                // pace: Late writes are only reported, so they need no faster reaction.
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// Fails if the spool lacks commands that the follower has received. Only the source could send them again.
fn check_stored_commands(spool: &Spool, applied: u64) -> Result<()> {
    let received = spool.load::<LinkReport>(LINK).unwrap_or_default().offset;
    match received.saturating_sub(segments::SegmentWriter::open(spool, applied)?.end) {
0 => Ok(()),
lost => Err(Error::new(ErrorKind::Damaged, format!("the spool has lost the last {lost} bytes of the source's writes")).with_hint(format!(
"resume the follower, which receives them again; to finish without them, delete {} and repeat this command", spool.0.join(LINK).display()))),
}
}

/// Empties the spool and stores a new snapshot in it. Returns the connection on which the commands follow.
async fn begin(
    options: &FollowerOptions,
    server: &Server,
    checkpoint: &mut Checkpoint,
) -> Result<SourceConnection> {
    let spool = options.spool.clone();
    let Settings {
        databases, replaces, ..
    } = options.settings;
    if !checkpoint.fence.is_empty() && !replaces {
        // An earlier attempt may have been killed after it had raised its fence.
        Mirror::new(&options.cluster, checkpoint.fence.clone(), None)
            .lift()
            .await?;
    }
    *checkpoint = Checkpoint {
        fence: spool.fence_name(server),
        databases,
        replaces,
        ..Checkpoint::default()
    };
    let mirror = Mirror::new(
        &options.cluster,
        checkpoint.fence.clone(),
        options.settings.target_database(),
    );
    spool.save(CHECKPOINT, checkpoint)?;
    if !replaces {
        // A snapshot is costly for the source, so check first that the target will accept it.
        mirror.raise(spool.path_in_fence(), false).await?;
        mirror.lift().await?;
    }
    let server = server.clone();
    let progress = options.progress.clone();
    let download = spawn_blocking(move || {
        let mut connection = SourceConnection::open(&server)?;
        connection.primary_state()?;

        spool.remove(LINK).and_then(|()| segments::remove_all(&spool))?;
        // An administrator who runs `import finish` must not become the owner of this file.
        spool.create(FINISH_LOCK)?;
        let mut file = spool.create(SNAPSHOT)?;
        let position = connection.snapshot(&mut file, &progress)?;
        spool.save(HISTORY, &position.history)?;
        Ok::<_, Error>((connection, position.offset))
    });
    let (connection, offset) = download.await.expect("the download runs to its end")?;
    checkpoint.snapshot_end = options.spool.snapshot_end()?;
    checkpoint.offset = offset;
    Ok(connection)
}
