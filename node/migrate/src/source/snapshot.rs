//! Stores the keys of a source as RDB files, through PSYNC if the source offers it, and otherwise through
//! SCAN.

use super::cannot;
use super::connection::SourceConnection;
use super::keys::KeyReader;
use super::replication::StreamPosition;
use super::topology::{Shard, Source};
use crate::import::{Input, Settings, ambiguous_source};
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use flotilla_rdb::PayloadFile;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufWriter;

/// The warning for a single copy through SCAN.
const NO_SINGLE_MOMENT: &str = "the source is a replica or refuses PSYNC, so its keys are read one by one, and a \
    write during that time may be missing; stop its applications first, or use --follow";

impl Shard {
    /// Requests a snapshot from each of `shards`, and runs `receive` for each on its own thread, with the
    /// shard's index, its connection and the position after its snapshot. Returns the results, or `None` if
    /// the source sends no snapshots.
    pub(crate) fn replicate_all<T: Send>(
        shards: &[Shard],
        receive: impl Fn(usize, SourceConnection, StreamPosition) -> Result<T> + Sync,
    ) -> Result<Option<Vec<T>>> {
        let mut first = shards[0].connect()?;
        let Some(position) = first.request_snapshot()? else {
            return Ok(None);
        };
        let replicate = |at: usize| -> Result<T> {
            let mut connection = shards[at].connect()?;
            let position = connection.request_snapshot()?.ok_or_else(|| {
                let message = format!(
                    "the source {} refuses PSYNC, but another primary accepts it",
                    connection.name
                );
                Error::new(ErrorKind::Configuration, message)
                    .with_hint("give the user the same rules on all nodes")
            })?;
            receive(at, connection, position)
        };
        let results = std::thread::scope(|scope| {
            let replicate = &replicate;
            let others: Vec<_> = (1..shards.len())
                .map(|at| scope.spawn(move || replicate(at)))
                .collect();
            let own = receive(0, first, position);
            let others = others
                .into_iter()
                .map(|thread| thread.join().expect("the thread runs to its end"));
            std::iter::once(own).chain(others).collect::<Result<Vec<T>>>()
        })?;
        // A key that has moved between two snapshots would be in both or in neither.
        for shard in shards {
            shard.connect()?;
        }
        Ok(Some(results))
    }
}

impl Source {
    /// Returns a snapshot of the source in temporary files, and a warning if it does not show one moment of
    /// each shard.
    ///
    /// # Errors
    ///
    /// Fails if the source refuses both ways to read it, if it is a replica that may lag, if its slots move,
    /// or if a connection or a file fails.
    pub fn snapshot(
        &self,
        settings: &Settings,
        progress: &Progress,
    ) -> Result<(Vec<Input>, Option<&'static str>)> {
        let create = |name: &str| -> Result<Input> {
            Ok(Input {
                file: tempfile::tempfile().map_err(|error| cannot("create a file in TMPDIR", &error))?,
                name: format!("the snapshot of {name}"),
            })
        };
        let replicated = Shard::replicate_all(&self.shards()?, |_, mut connection, _| {
            let mut input = create(&connection.name)?;
            connection.receive_snapshot(&mut input.file, progress)?;
            Ok(input)
        })?;
        if let Some(inputs) = replicated {
            return Ok((inputs, None));
        }
        self.await_primary()?;
        let input = create(&self.name())?;
        KeyReader::open(self)?
            .able()?
            .write_snapshot(settings, &input.file, progress)?;
        Ok((vec![input], Some(NO_SINGLE_MOMENT)))
    }
}

impl KeyReader {
    /// Writes the keys of the databases that `settings` selects to `file`.
    pub(crate) fn write_snapshot(
        &mut self,
        settings: &Settings,
        file: &File,
        progress: &Progress,
    ) -> Result<()> {
        let unwritable = |error: std::io::Error| cannot("store the snapshot", &error);
        let mut buffer = BufWriter::new(file);
        let mut out = PayloadFile::new(&mut buffer);
        self.check_current()?;
        let mut counts = self.counts(settings)?;
        counts.retain(|database, _| settings.target_of(*database).is_some());
        for (database, count) in counts {
            let mut cursor = self.cursor(database, count);
            while let Some(names) = self.scan(&mut cursor)? {
                for (name, value) in names.iter().zip(self.dump(database, &names)?) {
                    let Some(value) = value else { continue };
                    progress.add(value.payload.len() as u64, 1);
                    match out.add(database, name, value.deadline, &value.payload) {
                        Ok(()) => {}
                        Err(flotilla_rdb::Error::Io(error)) => return Err(unwritable(error)),
                        Err(error) => {
                            let message =
                                format!("cannot read the source's key `{}`: {error}", name.escape_ascii());
                            return Err(Error::new(ErrorKind::NewerFormat, message).with_hint(
                                "nothing was changed; use a version of Flotilla that knows this server",
                            ));
                        }
                    }
                }
            }
        }
        self.check_current()?;
        if let Some(target) = settings.sole_target {
            let databases: BTreeSet<u16> = self.counts(settings)?.into_keys().collect();
            if databases
                .iter()
                .any(|database| settings.target_of(*database).is_none())
            {
                return Err(ambiguous_source(&databases, target));
            }
        }
        if settings.target_database().is_none() {
            for source in self.libraries()? {
                out.add_library(&source).map_err(unwritable)?;
            }
        }
        out.finish().map_err(unwritable)
    }
}
