//! The libraries of functions at one moment, with the functions that they register.
//!
//! Only the sources are stored, so each node runs the code of a library once to learn its functions. That code has no
//! clock and no random source, so all nodes get the same result.

use crate::limits::{FUNCTION_BYTES, LIBRARIES_BYTES_MAX, SCRIPT_BYTES_MAX};
use crate::scripts::{lua_budget, with_thread_engine};
use bytes::Bytes;
use flotilla_kv::functions::StoredLibrary;
use flotilla_router::programs::{Environment, Limit};
use flotilla_script::{LibrarySource, Limits, RegisteredFunction, Script, Stop};
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

/// The error for a call of a function that no library has registered.
pub(crate) const FUNCTION_NOT_FOUND: &str = "ERR Function not found";

/// The reason why a command about libraries has failed.
pub(crate) enum LibraryError {
    /// The command replies with this error, and its transaction continues.
    Reply(Vec<u8>),
    /// The program is stopped.
    Stopped(Limit),
}

impl From<Limit> for LibraryError {
    fn from(limit: Limit) -> LibraryError {
        LibraryError::Stopped(limit)
    }
}

impl From<String> for LibraryError {
    fn from(text: String) -> LibraryError {
        LibraryError::Reply(text.into())
    }
}

/// A library whose code has run.
pub(crate) struct Library {
    pub(crate) name: Bytes,
    pub(crate) source: Bytes,
    pub(crate) functions: Vec<RegisteredFunction>,
    /// The error of a stored library whose code has failed.
    failure: Option<String>,
}

impl Library {
    /// Runs the code of the library `parsed`, whose text is `source`, until `deadline` at most.
    pub(crate) fn load(
        parsed: &LibrarySource,
        source: Bytes,
        deadline: Instant,
        environment: &Environment<'_, '_>,
    ) -> Result<Library, LibraryError> {
        let budget = environment.script_budget();
        let limits = Limits {
            deadline: deadline.min(environment.latest_deadline),
            memory_bytes: SCRIPT_BYTES_MAX,
            budget: Some(lua_budget(budget.clone())),
        };
        let loaded =
            with_thread_engine(|engine| parsed.functions(engine, limits)).map_err(|stop| match stop {
                Stop::TimedOut if deadline < environment.latest_deadline => LibraryError::Reply(
                    b"ERR Error registering functions: ERR FUNCTION LOAD timeout".to_vec(),
                ),
                Stop::TimedOut | Stop::Interrupted | Stop::Killed => Limit::Time.into(),
                Stop::OutOfMemory => Limit::Memory.into(),
                Stop::Overloaded => environment.refusal_of(&budget).into(),
            })?;
        Ok(Library {
            name: Bytes::copy_from_slice(parsed.name().as_bytes()),
            source,
            functions: loaded.map_err(LibraryError::Reply)?,
            failure: None,
        })
    }

    /// Returns the size with which the library counts against `LIBRARIES_BYTES_MAX`.
    pub(crate) fn bytes(&self) -> usize {
        let of_function = |function: &RegisteredFunction| {
            FUNCTION_BYTES + function.name.len() + function.description.as_ref().map_or(0, Vec::len)
        };
        self.source.len() + self.functions.iter().map(of_function).sum::<usize>()
    }
}

/// The latest library of each name whose code this node has run.
#[derive(Default)]
pub(crate) struct Libraries(Mutex<HashMap<Bytes, Arc<Library>>>);

impl Libraries {
    /// Returns the catalog of the `stored` libraries. It runs the code of those that are new to this node. If that
    /// takes too long, the next call continues with the remaining ones.
    pub(crate) fn catalog(
        &self,
        stored: Vec<StoredLibrary>,
        environment: &Environment<'_, '_>,
    ) -> Result<Catalog, Limit> {
        let mut libraries = BTreeMap::new();
        for (name, source) in stored {
            let known = self.0.lock().get(&name).cloned();
            let library = match known.filter(|known| known.source == source) {
                Some(known) => known,
                None => self.remember(load_stored(&name, &source, environment)?),
            };
            libraries.insert(library.name.clone(), library);
        }
        self.0.lock().retain(|name, _| libraries.contains_key(name));
        Ok(Catalog::new(libraries))
    }

    /// Keeps `library`, so that its code need not run again once it is stored.
    pub(crate) fn remember(&self, library: Library) -> Arc<Library> {
        let library = Arc::new(library);
        self.0.lock().insert(library.name.clone(), library.clone());
        library
    }
}

/// Loads a stored library. An import does not check the code, so a library that fails gets no functions, and can
/// still be listed and deleted.
fn load_stored(name: &[u8], source: &[u8], environment: &Environment<'_, '_>) -> Result<Library, Limit> {
    // The copies do not keep the buffer of a whole page allocated.
    let name = Bytes::copy_from_slice(name);
    let source = Bytes::copy_from_slice(source);
    let loaded = LibrarySource::new(&source)
        .map_err(LibraryError::Reply)
        .and_then(|parsed| Library::load(&parsed, source.clone(), environment.latest_deadline, environment));
    let mut failure = None;
    let functions = match loaded {
        Ok(library) => library.functions,
        Err(LibraryError::Stopped(limit)) => return Err(limit),
        Err(LibraryError::Reply(error)) => {
            let library = name.escape_ascii();
            let error = error.escape_ascii();
            tracing::warn!(%library, %error, "cannot load a library of functions; replace it with FUNCTION LOAD REPLACE");
            failure = Some(error.to_string());
            Vec::new()
        }
    };
    Ok(Library {
        name,
        source,
        functions,
        failure,
    })
}

/// A set of libraries.
#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) libraries: BTreeMap<Bytes, Arc<Library>>,
    /// The functions by their names in lower case, because FCALL ignores the case.
    functions: HashMap<Box<[u8]>, Arc<Script>>,
}

impl Catalog {
    fn new(libraries: BTreeMap<Bytes, Arc<Library>>) -> Catalog {
        let registered = libraries.values().flat_map(|library| &library.functions);
        let functions = registered.map(|function| {
            let name = function.name.to_ascii_lowercase();
            (name.into_bytes().into(), Arc::new(function.script.clone()))
        });
        Catalog {
            functions: functions.collect(),
            libraries,
        }
    }

    /// Returns the script that calls the function `name`.
    pub(crate) fn function(&self, name: &[u8]) -> Option<Arc<Script>> {
        let name: SmallVec<u8, 64> = name.iter().map(u8::to_ascii_lowercase).collect();
        self.functions.get(&name[..]).cloned()
    }

    /// Returns the error for a call of a function that does not exist. It names a library that has failed to load,
    /// because that one may define the function.
    pub(crate) fn not_found(&self) -> String {
        let failed = self
            .libraries
            .values()
            .find_map(|library| Some((&library.name, library.failure.as_ref()?)));
        match failed {
            None => FUNCTION_NOT_FOUND.to_owned(),
            Some((name, error)) => format!(
                "{FUNCTION_NOT_FOUND}, and the library '{}' cannot load ({error:.500}): replace it with FUNCTION LOAD REPLACE",
                name.escape_ascii()
            ),
        }
    }

    pub(crate) fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// Checks that the libraries `added` fit into the catalog, in place of those with the same names.
    pub(crate) fn check_room(&self, added: &BTreeMap<Bytes, Library>) -> Result<(), LibraryError> {
        let kept = self
            .libraries
            .values()
            .filter(|library| !added.contains_key(&library.name));
        let mut names = HashSet::new();
        let mut bytes = 0;
        let kept = kept.map(|library| (&**library, false));
        for (library, is_added) in kept.chain(added.values().map(|library| (library, true))) {
            bytes += library.bytes();
            for RegisteredFunction { name, .. } in &library.functions {
                if !names.insert(name.to_ascii_lowercase()) && is_added {
                    return Err(format!("ERR Function {name} already exists").into());
                }
            }
        }
        check_size(bytes)
    }
}

/// Returns an error if libraries of this total size are too large.
pub(crate) fn check_size(bytes: usize) -> Result<(), LibraryError> {
    if bytes <= LIBRARIES_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "ERR the libraries of functions would take {bytes} bytes, but the limit is {LIBRARIES_BYTES_MAX}: nothing was \
         changed, delete unused ones with FUNCTION DELETE"
    )
    .into())
}
