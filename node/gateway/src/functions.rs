//! Finds the current libraries of functions for a program, and keeps this node's copy of them.
//!
//! A range stores the libraries (`flotilla_kv::functions`). Each attempt of a batch that needs them reads the version of
//! their key once, and fetches them only if the copy has another version. All programs of the batch have arrived before
//! that read, so each sees every change that was acknowledged before it began, including a restore or an import.
//!
//! The read is no part of the batch's transaction, because most calls would otherwise span two ranges. So a call that
//! overlaps a change may finish with the previous version, and a slow function does not delay a change.

pub(crate) mod catalog;

use crate::limits::RUNNING_COMMAND_BYTES_MAX;
use bytes::Bytes;
use catalog::{Catalog, Libraries};
use flotilla_kv::database::TenantId;
use flotilla_kv::program::DecodedStep;
use flotilla_kv::{Answer, Command, Query, Tree, functions};
use flotilla_router::programs::{Environment, Limit};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Instant;

/// The functions of one tenant, as one node knows them.
pub(crate) struct Functions {
    /// The stored key of the libraries.
    pub(crate) key: Bytes,
    copy: Mutex<VersionedCatalog>,
    pub(crate) libraries: Libraries,
    running: Mutex<HashMap<ThreadId, RunningCall>>,
}

#[derive(Clone, Default)]
struct VersionedCatalog {
    catalog: Arc<Catalog>,
    /// The version of the stored key from which `catalog` was built.
    version: Option<u64>,
}

/// The libraries that the programs of one attempt have used, by their stored key. A batch can have the programs of
/// several tenants, for example those that another node has delegated together.
type AttemptCatalogs = HashMap<Bytes, AttemptCatalog>;

/// The libraries of one tenant as the programs of one attempt see them.
#[derive(Default)]
struct AttemptCatalog {
    catalog: Option<Arc<Catalog>>,
    /// Whether one of the programs has changed the libraries, so that only the workspace has the current ones.
    is_changed: bool,
}

/// An FCALL that is running on a thread of its own.
#[derive(Clone)]
pub(crate) struct RunningCall {
    pub(crate) started: Instant,
    /// The first arguments, starting with the names of the command and of the function.
    pub(crate) command: Vec<Vec<u8>>,
}

impl Functions {
    pub(crate) fn new(tenant: TenantId) -> Functions {
        Functions {
            key: functions::stored_key(tenant),
            copy: Mutex::default(),
            libraries: Libraries::default(),
            running: Mutex::default(),
        }
    }

    /// Returns the libraries as this node has last read them. They may be outdated, so no call may run from them.
    pub(crate) fn last_read(&self) -> Arc<Catalog> {
        self.copy.lock().catalog.clone()
    }

    /// Returns the current libraries, with the changes that the earlier programs of the batch have made.
    pub(crate) fn current(&self, environment: &mut Environment<'_, '_>) -> Result<Arc<Catalog>, Limit> {
        let catalogs = environment.cache::<AttemptCatalogs>();
        let known = catalogs.get(&self.key);
        if let Some(catalog) = known.and_then(|known| known.catalog.clone()) {
            return Ok(catalog);
        }
        let is_changed = known.is_some_and(|known| known.is_changed);
        drop(catalogs);
        let catalog = if is_changed {
            Arc::new(self.in_workspace(environment)?)
        } else {
            self.read(environment)?
        };
        let mut catalogs = environment.cache::<AttemptCatalogs>();
        catalogs.entry(self.key.clone()).or_default().catalog = Some(catalog.clone());
        Ok(catalog)
    }

    /// Returns the libraries as the program sees their key. The program then takes effect only if no other changes them.
    pub(crate) fn in_workspace(&self, environment: &mut Environment<'_, '_>) -> Result<Catalog, Limit> {
        let fields = match environment.call(&DecodedStep::Read(functions::all(&self.key)))? {
            Answer::Tree(Tree::Map(fields)) => fields,
            _ => Vec::new(),
        };
        let stored = fields.into_iter().filter_map(|field| match field {
            (Tree::Bulk(name), Tree::Bulk(source)) => Some((name, source)),
            _ => None,
        });
        self.libraries.catalog(stored.collect(), environment)
    }

    /// Returns the libraries as their range has them now, and updates the copy.
    fn read(&self, environment: &Environment<'_, '_>) -> Result<Arc<Catalog>, Limit> {
        // The declared keys were fetched before this read. Without a check, a call that only reads could run a new
        // function on values that were replaced before that function was loaded.
        environment.require_check();
        let copy = self.copy.lock().clone();
        // Fetching libraries and running their code takes too long for a thread that serves connections. A leader must
        // do both for delegated calls, because it may have no clients of its own that would update its copy.
        let leave_inline = || {
            if environment.is_inline() {
                environment.require_own_thread()?;
            }
            Ok(())
        };
        let send = |query: &Query<'_>| {
            if matches!(query, Query::Members(_)) {
                leave_inline()?;
            }
            environment.read_unchecked(query)
        };
        let Some(stored) = functions::read_if_changed(&self.key, copy.version, send)? else {
            return Ok(copy.catalog);
        };
        leave_inline()?;
        let catalog = Arc::new(self.libraries.catalog(stored.libraries, environment)?);
        // A slow read may replace a newer copy. That only makes the next attempt fetch the libraries again.
        *self.copy.lock() = VersionedCatalog {
            catalog: catalog.clone(),
            version: stored.version,
        };
        Ok(catalog)
    }

    /// Calls `run`. Meanwhile, [`Self::longest_running`] can return the FCALL with these `arguments`.
    pub(crate) fn while_running<'a, T>(
        &self,
        arguments: impl Iterator<Item = &'a [u8]>,
        run: impl FnOnce() -> T,
    ) -> T {
        let mut bytes = 0;
        let shown = arguments.take_while(|argument| {
            bytes += 1 + argument.len();
            bytes <= RUNNING_COMMAND_BYTES_MAX
        });
        let call = RunningCall {
            started: Instant::now(),
            command: shown.map(<[u8]>::to_vec).collect(),
        };
        let id = thread::current().id();
        self.running.lock().insert(id, call);
        let result = run();
        self.running.lock().remove(&id);
        result
    }

    /// Returns the call that has been running on this node for the longest time.
    pub(crate) fn longest_running(&self) -> Option<RunningCall> {
        self.running
            .lock()
            .values()
            .min_by_key(|call| call.started)
            .cloned()
    }

    /// Runs a `command` that changes the key of the libraries, and returns its answer.
    pub(crate) fn change(
        &self,
        command: Command<'_>,
        environment: &mut Environment<'_, '_>,
    ) -> Result<Answer, Limit> {
        // A program that is rolled back is the last of its attempt, so this need not be undone.
        let changed = AttemptCatalog {
            catalog: None,
            is_changed: true,
        };
        environment
            .cache::<AttemptCatalogs>()
            .insert(self.key.clone(), changed);
        environment.call(&DecodedStep::Write(command))
    }
}
