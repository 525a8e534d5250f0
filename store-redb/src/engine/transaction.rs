//! Transactions on the state file. The checkpoint thread and the merge thread both write, one transaction at a time.
//!
//! * A **batch** writes or deletes objects that no durable version names. It need not be durable.
//! * A **publication** is durable. It makes a new version, and everything written before it, the state that readers see
//!   and that a restart finds.

use super::Engine;
use crate::database::file::COMMITS;
use crate::database::reading::Reading;
use crate::database::tables::{OBJECTS, PAGES, StorageFailure, put_identity};
use crate::format::codec::Malformed;
use crate::format::header::IdentityRow;
use crate::locks::lock;
use crate::runs::{Batch, Legacy, ReadError, Version, View, write_partitions};
use crate::seeded::{self, RunBug};
use crate::state::memtable::WorkerMemtables;
use redb::{Durability, WriteTransaction};
use std::sync::{Arc, MutexGuard, PoisonError};

/// The reason why a flush, a merge or a snapshot was given up. The objects that it wrote are dropped.
#[derive(Debug)]
pub(crate) enum WriteError {
    NoSpace,
    Stopping,
    Broken(StorageFailure),
}

impl From<StorageFailure> for WriteError {
    fn from(broken: StorageFailure) -> WriteError {
        WriteError::Broken(broken)
    }
}

impl From<ReadError> for WriteError {
    fn from(error: ReadError) -> WriteError {
        WriteError::Broken(error.into())
    }
}

impl From<Malformed> for WriteError {
    fn from(malformed: Malformed) -> WriteError {
        WriteError::Broken(malformed.into())
    }
}

/// The right to write to the state file.
pub(crate) struct Writer<'e> {
    engine: &'e Engine,
    _guard: MutexGuard<'e, ()>,
}

/// The changes of one publication.
pub(crate) struct Publication {
    pub(crate) transaction: WriteTransaction,
    pub(crate) version: Version,
    pub(crate) remembered: IdentityRow,
}

impl Engine {
    /// Waits until no other thread writes to the state file.
    pub(crate) fn writer(&self) -> Writer<'_> {
        Writer {
            engine: self,
            _guard: lock(&self.state_writer),
        }
    }

    /// Begins a read transaction on the state file.
    pub(crate) fn begin_read(&self) -> Result<Reading, StorageFailure> {
        let database = self.database.read().unwrap_or_else(PoisonError::into_inner);
        self.read_holds
            .begin_read(database.as_ref().ok_or(redb::Error::DatabaseClosed)?)
    }

    /// Writes objects, if at least `keep_free` bytes of the disk stay free afterwards.
    pub(crate) fn write_batch(&self, batch: &Batch, keep_free: u64) -> Result<(), WriteError> {
        if batch.bytes == 0 {
            return Ok(());
        }
        let writer = self.writer();
        let slack = self
            .read_free_space()
            .checked_sub(batch.space_bound() + keep_free);
        let is_tight = slack.ok_or(WriteError::NoSpace)? < 2 * self.options.redb_cache_bytes() as u64;
        let write = |transaction: &WriteTransaction| match seeded::is_on(RunBug::PublishesUnwritten) {
            true if batch.bytes.is_multiple_of(8) => Ok(()),
            _ => batch.write(transaction),
        };
        // The file system does not count pages that wait in redb's cache, so none may wait while they matter.
        match is_tight {
            true => writer.publish(|next| write(&next.transaction), |_| {})?,
            false => writer.commit_lazily(write)?,
        }
        Ok(())
    }

    /// Returns the result of a step of background work, or `None` if it was given up. Ends the process if the disk failed.
    pub(crate) fn outcome<T>(&self, action: &str, result: Result<T, impl Into<WriteError>>) -> Option<T> {
        match result.map_err(Into::into) {
            _ if self.state.is_cut_off() => None,
            Ok(done) => Some(done),
            Err(WriteError::NoSpace | WriteError::Stopping) => None,
            Err(WriteError::Broken(broken)) => self.broken(action, broken),
        }
    }
}

impl Writer<'_> {
    /// Begins a transaction that is durable once it is committed, and that a restart need not check.
    pub(crate) fn begin(&self) -> Result<WriteTransaction, StorageFailure> {
        COMMITS.set(true);
        let database = self
            .engine
            .database
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let mut transaction = database
            .as_ref()
            .ok_or(redb::Error::DatabaseClosed)?
            .begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        transaction.set_quick_repair(true);
        Ok(transaction)
    }

    /// Commits a transaction that becomes durable with the next publication.
    pub(crate) fn commit_lazily(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), StorageFailure>,
    ) -> Result<(), StorageFailure> {
        let mut transaction = self.begin()?;
        transaction.set_durability(Durability::None)?;
        write(&transaction)?;
        Ok(transaction.commit()?)
    }

    /// Commits `change` durably, and gives the new version to all readers. `switch` runs on each worker's memory under the
    /// lock under which that worker gets the version.
    pub(crate) fn publish(
        &self,
        change: impl FnOnce(&mut Publication) -> Result<(), StorageFailure>,
        switch: impl Fn(&mut WorkerMemtables),
    ) -> Result<(), StorageFailure> {
        let engine = self.engine;
        let old = Arc::clone(&engine.runs.view()?.version);
        let mut next = Publication {
            transaction: self.begin()?,
            version: Version::clone(&old),
            remembered: lock(&engine.remembered).clone(),
        };
        change(&mut next)?;
        let Publication {
            transaction,
            mut version,
            mut remembered,
        } = next;
        (remembered.incarnation, remembered.commits) = (engine.incarnation, remembered.commits + 1);
        // A start on a full disk has not created the tables of this format, which the identity row promises.
        transaction.open_table(OBJECTS)?;
        transaction.open_table(PAGES)?;
        write_partitions(&transaction, &old, &version)?;
        put_identity(&transaction, &remembered.encode())?;
        transaction.commit()?;
        *lock(&engine.remembered) = remembered;
        engine.read_holds.renew();
        let reading = engine.begin_read()?;
        version.legacy = Legacy::open(&reading)?;
        let version = Arc::new(version);
        engine
            .runs
            .set_view(Some(View::new(reading, Arc::clone(&version))?));
        for worker in 0..engine.options.workers {
            let mut memory = engine.memory(worker);
            memory.version = Some(Arc::clone(&version));
            switch(&mut memory);
        }
        Ok(())
    }
}
