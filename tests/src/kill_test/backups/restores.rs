//! Restores a full backup and a point in time into new clusters, and checks the keys there.

use super::commands::{Commands, export_backup, output};
use super::contents::Contents;
use super::{Context, points};
use crate::cluster::Cluster;
use std::path::{Path, PathBuf};

/// The numbers of nodes of the new clusters.
pub(super) const SIZES: [usize; 2] = [1, 5];
/// The number of ranges of a new cluster. It differs from that of the original cluster.
const RANGES: usize = 3;
/// The flags of the new nodes. They make a start cheap, and avoid elections on a busy machine.
const FLAGS: [&str; 4] = [
    "--storage-memtable-bytes=16MiB",
    "--storage-ring-bytes=64MiB",
    "--raft-election-timeout-min=1s",
    "--raft-election-timeout-max=1500ms",
];

/// The request timeout of the commands. It is long because no fault is injected, and the machine may be busy.
const TIMEOUT: &str = "--timeout=60s";

/// A backup to restore.
pub(super) struct Source {
    repository: PathBuf,
    /// The flags that select the backup.
    choice: Vec<String>,
}

/// The results of the restores.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The number of restores that passed the checks.
    pub(super) sound: usize,
    pub(super) failure: Option<String>,
}

impl Source {
    /// Returns the full backup in the repository `full`, and the middle one of the incremental points.
    pub(super) fn choose(full: Option<&Path>, points: &points::Outcome) -> Vec<Source> {
        let full = full.map(|repository| Source {
            repository: repository.to_owned(),
            choice: Vec::new(),
        });
        let incremental: Vec<_> = points.stored.iter().filter(|point| !point.is_full).collect();
        let point = incremental.get(incremental.len() / 2).map(|point| Source {
            repository: points.repository.clone(),
            choice: vec![format!("--at={}", point.time)],
        });
        full.into_iter().chain(point).collect()
    }

    fn flags(&self) -> Vec<&str> {
        self.choice.iter().map(String::as_str).collect()
    }
}

/// Restores each source into a cluster of each size.
pub(super) fn run(context: &Context, sources: &[Source]) -> Outcome {
    let mut sound = 0;
    let failure = restore_all(context, sources, &mut sound).err();
    Outcome { sound, failure }
}

fn restore_all(context: &Context, sources: &[Source], sound: &mut usize) -> Result<(), String> {
    let export = |source: &Source| export_backup(&source.repository, &source.flags());
    let expected = sources.iter().map(export).collect::<Result<Vec<_>, _>>()?;
    for contents in &expected {
        contents.check_stock(&context.stock)?;
    }
    for (turn, size) in SIZES.into_iter().enumerate() {
        let cluster = Cluster::start(size, RANGES, &FLAGS);
        // Only the first source finds the cluster empty, and the next replaces its keys. So the order alternates.
        for nth in 0..sources.len() {
            let at = (turn + nth) % sources.len();
            restore(&Commands::new(&cluster), &sources[at], &expected[at], nth > 0).map_err(|why| {
                let Source { repository, choice } = &sources[at];
                format!(
                    "the restore of {} {choice:?} into {size} nodes: {why}",
                    repository.display()
                )
            })?;
            *sound += 1;
        }
    }
    Ok(())
}

fn restore(commands: &Commands, source: &Source, expected: &Contents, replaces: bool) -> Result<(), String> {
    let mut command = commands.connected(&["restore", TIMEOUT], 0);
    command.arg(&source.repository).args(source.flags());
    if replaces {
        command.args(["--replace", "--yes"]);
    }
    output(&mut command)?;
    let found = Contents::parse(&output(&mut commands.connected(&["export", TIMEOUT], 0))?)?;
    found.check_moment()?;
    match found.first_difference(expected) {
        Some(key) => Err(format!("the key {key} differs from the backup")),
        None => Ok(()),
    }
}
