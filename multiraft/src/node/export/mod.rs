//! Exports the state of a group to a file, and imports such a file into a new group.
//!
//! An export is read from the local replica (`adapter/exports.rs`). An import goes through the log, one block
//! for each entry, so it works with any storage and survives crashes and leader changes. The group rejects
//! commands and queries until it has applied the last block.

mod writer;

pub use writer::ExportWriter;

use super::Error;
use super::adapter::exports::Page;
use super::codec::decode;
use super::entry::import_entry;
use super::export_format::{Block, Decoder, Head};
use super::routing::{Pauses, Route};
use super::shared::Shared;
use crate::types::GroupId;
use bytes::Bytes;
use raft_core::ReadPolicy;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;

/// The number of blocks or pages after which progress is logged.
const PROGRESS_STEP: u64 = 256;

fn file_error(action: &str, path: &Path, why: &io::Error) -> Error {
    Error::File(format!("cannot {action} {}: {why}", path.display()))
}

/// An export that has been read completely and is intact.
pub(super) struct VerifiedExport {
    path: PathBuf,
    head: Head,
    blocks: u64,
    /// The size of the largest block.
    block_bytes_max: usize,
    /// The output of `Machine::save`, or `None` if the group had never applied a command.
    machine: Option<Vec<u8>>,
}

fn open(path: &Path) -> io::Result<Decoder<BufReader<File>>> {
    Decoder::new(BufReader::new(File::open(path)?))
}

fn verify(path: PathBuf) -> io::Result<VerifiedExport> {
    let mut decoder = open(&path)?;
    let mut head = None;
    let mut machine = None::<Vec<u8>>;
    let mut blocks = 0;
    let mut block_bytes_max = 0;
    while let Some((_, block)) = decoder.next()? {
        blocks += 1;
        block_bytes_max = block.len().max(block_bytes_max);
        match Block::parse(&block) {
            Some(Block::Head(found)) => head = Some(found),
            Some(Block::Rows(fragments)) => {
                for piece in fragments.iter().filter(|fragment| fragment.key[0] == b's') {
                    machine.get_or_insert_default().extend_from_slice(piece.value);
                }
            }
            _ => {}
        }
    }
    Ok(VerifiedExport {
        path,
        head: head.expect("the decoder returns the head first"),
        blocks,
        block_bytes_max,
        machine,
    })
}

impl Shared {
    fn check_no_database(&self) -> Result<(), Error> {
        let why = "the state is in the program's database: copy it with the tools of that database";
        match self.databases {
            Some(_) => Err(Error::Invalid(why.to_owned())),
            None => Ok(()),
        }
    }

    /// Waits until the local replica of `group` has applied every write that completed before this call. The
    /// read is not routed, because another node's answer would say nothing about this replica.
    pub(super) async fn catch_up(&self, group: GroupId, timeout: Duration) -> Result<(), Error> {
        let attempts = async {
            let raft = self.rafts.of(group);
            let mut pauses = Pauses::new();
            while raft.read_as(Bytes::new(), ReadPolicy::Here).await.is_err() {
                if self.status(group).await.is_none() {
                    self.runs()?;
                    return Err(Error::Invalid(format!("{} has no replica of {group}", self.id)));
                }
                pauses.wait(self).await?;
            }
            Ok(())
        };
        let why =
            "this node's replica cannot reach a leader, or its machine is busy, so it may lack recent writes";
        self.within(timeout, attempts)
            .await
            .unwrap_or_else(|| Err(self.timed_out(why.to_owned())))
    }

    /// Writes the state that the local replica of `group` has applied to `path`, and returns its index.
    /// `timeout` applies to each page.
    pub(super) async fn export(&self, group: GroupId, path: &Path, timeout: Duration) -> Result<u64, Error> {
        self.check_no_database()?;
        let (sender, mut pages) = mpsc::channel(2);
        self.export_requests[self.intake.worker_of(group)].push(group, sender);
        let mut next = async || {
            self.intake.wake(group);
            let page = self.within(timeout, pages.recv()).await.flatten();
            self.runs()?;
            page.ok_or_else(|| Error::Unavailable("the group's worker does not respond".to_owned()))
        };
        let head = match next().await? {
            Page::Head(head) => head,
            Page::Failed(why) => return Err(Error::Invalid(why.to_owned())),
            page => unreachable!("an export starts with its head, not with {page:?}"),
        };
        let failed = |why| file_error("write", path, &why);
        let target = path.to_owned();
        let writer = self
            .background
            .blocking(move || ExportWriter::begin(&target, head));
        let mut writer = writer.await.map_err(failed)?;
        for number in 1.. {
            let rows = match next().await? {
                Page::Rows(rows) => rows,
                Page::Failed(why) => return Err(Error::Unavailable(why.to_owned())),
                Page::Head(_) | Page::End => break,
            };
            let written = self.background.blocking(move || {
                rows.iter()
                    .try_for_each(|(key, value)| writer.put_stored(key, value))?;
                Ok(writer)
            });
            writer = written.await.map_err(failed)?;
            if number % PROGRESS_STEP == 0 {
                tracing::info!(group = group.0, pages = number, "exporting the group");
            }
        }
        self.background
            .blocking(|| writer.finish())
            .await
            .map_err(failed)?;
        Ok(head.index)
    }

    /// Reads the whole export at `path`, and checks that this program can import it as `group`.
    pub(super) async fn verify_export(&self, group: GroupId, path: &Path) -> Result<VerifiedExport, Error> {
        self.check_no_database()?;
        let source = path.to_owned();
        let export = self.background.blocking(|| verify(source)).await;
        let export = export.map_err(|why| file_error("read", path, &why))?;
        if let Some(saved) = &export.machine {
            let loaded = (self.check_state)(group, saved);
            loaded.map_err(|why| {
                Error::Encoding(format!("cannot load the machine in {}: {why}", path.display()))
            })?;
        }
        self.check_size(export.block_bytes_max + import_entry(0, 0, &[]).len())?;
        Ok(export)
    }
}

impl VerifiedExport {
    /// Replicates the blocks that the group does not have yet.
    pub(super) async fn import(self, route: &Route) -> Result<(), Error> {
        let background = &route.shared.background;
        let failed = |why| file_error("read", &self.path, &why);
        let path = self.path.clone();
        let mut decoder = background.blocking(move || open(&path)).await.map_err(failed)?;
        let mut needed = Some(0);
        while let Some(wanted) = needed {
            let block;
            (block, decoder) = background.blocking(move || (decoder.next(), decoder)).await;
            let changed = || Error::File(format!("{} changed during the import", self.path.display()));
            let (number, block) = block.map_err(failed)?.ok_or_else(changed)?;
            if number == 0 && Block::parse(&block) != Some(Block::Head(self.head)) {
                return Err(changed());
            } else if number == wanted {
                let response = route
                    .write_repeatable(import_entry(self.head.id, number, &block))
                    .await?;
                needed = decode::<Result<_, Error>>(&response)??;
            }
            if number % PROGRESS_STEP == PROGRESS_STEP - 1 {
                tracing::info!(
                    group = route.group.0,
                    block = number,
                    blocks = self.blocks,
                    "importing the group"
                );
            }
        }
        Ok(())
    }
}
