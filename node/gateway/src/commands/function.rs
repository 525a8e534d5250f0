//! The command FUNCTION. FCALL is in `script.rs`.
//!
//! A change of the libraries is a program on their key, so it is atomic, also as a part of a transaction.

use super::call::{Call, Outcome, as_c_string};
use super::{script, security};
use crate::dispatch::routine::{Body, Publications, Routine};
use crate::functions::catalog::{Catalog, Library, LibraryError, check_size};
use crate::limits::{FUNCTION_BYTES, LIBRARY_LOAD_TIME_MAX, PATTERN_STEPS_MAX};
use crate::node::Node;
use crate::protocol::reply::{Protocol, Refused, Reply};
use bytes::Bytes;
use flotilla_access::EventKind;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::functions;
use flotilla_kv::{Answer, Command, Tree, glob};
use flotilla_rdb as rdb;
use flotilla_router::programs::{Environment, Limit};
use flotilla_script::LibrarySource;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The only engine.
const ENGINE: &str = "LUA";

/// The number of bytes of a client's word that an error or the security log shows.
const SHOWN_BYTES_MAX: usize = 128;

/// The treatment of the libraries that exist when others are added.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// A library with the name of a new one is an error.
    Append,
    /// A library with the name of a new one is replaced.
    Replace,
    /// All libraries are deleted.
    Flush,
}

/// A subcommand that reads or changes the libraries.
enum Subcommand {
    Load {
        source: Bytes,
        policy: Policy,
    },
    Restore {
        payload: Bytes,
        policy: Policy,
    },
    Delete {
        name: Bytes,
    },
    Flush,
    List {
        pattern: Option<Vec<u8>>,
        with_code: bool,
    },
    Dump,
    Stats,
}

impl Subcommand {
    fn is_read(&self) -> bool {
        matches!(self, Self::List { .. } | Self::Dump | Self::Stats)
    }
}

/// Executes FUNCTION.
pub(crate) fn function(call: &mut Call<'_>) -> Outcome {
    let name = call.subcommand()?;
    let subcommand = match name {
        "delete" => Subcommand::Delete {
            name: Bytes::copy_from_slice(call.argument(2)),
        },
        "dump" => Subcommand::Dump,
        "flush" => parse_flush(call)?,
        "help" => return call.help(),
        "kill" => return script::kill(call),
        "list" => parse_list(call)?,
        "load" => parse_load(call)?,
        "restore" => parse_restore(call)?,
        "stats" => Subcommand::Stats,
        other => unreachable!("{other} is in the table"),
    };
    let is_read = subcommand.is_read();
    if !is_read {
        // FLUSHALL on a node of an earlier release would delete the libraries.
        call.check_level(ATOMIC_LEVEL)?;
        record(call, name, &subcommand);
    }
    let routine = Routine {
        keys: Vec::from_iter((!is_read).then(|| call.node.functions.key.clone())),
        is_read,
        bytes: call.arguments.iter().map(<[u8]>::len).sum(),
        body: Box::new(FunctionCommand {
            node: call.session.login.node().clone(),
            protocol: call.session.protocol,
            subcommand,
        }),
    };
    Ok(Some(call.routine_work(routine)))
}

/// Records a change in the security log. It shows the name of a library, but not its code, which may hold secrets.
fn record(call: &Call<'_>, name: &str, subcommand: &Subcommand) {
    let library = match subcommand {
        Subcommand::Load { source, .. } if source.starts_with(b"#!") => rdb::functions::name_in(source),
        Subcommand::Delete { name } => name.clone(),
        _ => Bytes::new(),
    };
    let library = String::from_utf8_lossy(as_c_string(&library, SHOWN_BYTES_MAX));
    let action = format!("function {name} {library}").trim_end().to_owned();
    security::record(call, EventKind::Order, action, "accepted");
}

fn parse_flush(call: &Call<'_>) -> Result<Subcommand, Refused> {
    match call.arguments.len() {
        2 => Ok(Subcommand::Flush),
        3 if call.is(2, "sync") || call.is(2, "async") => Ok(Subcommand::Flush),
        3 => Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
        _ => Err(call.subcommand_syntax()),
    }
}

fn parse_list(call: &Call<'_>) -> Result<Subcommand, Refused> {
    let mut pattern = None;
    let mut with_code = false;
    let mut words = call.arguments.iter().skip(2);
    while let Some(word) = words.next() {
        if !with_code && word.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"libraryname") {
            let given = words.next().ok_or("ERR library name argument was not given")?;
            pattern = Some(given.to_ascii_lowercase());
        } else {
            return Err(Refused::quoting(
                "ERR Unknown argument ",
                as_c_string(word, SHOWN_BYTES_MAX),
                "",
            ));
        }
    }
    Ok(Subcommand::List { pattern, with_code })
}

fn parse_load(call: &Call<'_>) -> Result<Subcommand, Refused> {
    let last = call.arguments.len() - 1;
    if let Some(at) = (2..last).find(|at| !call.is(*at, "replace")) {
        let option = as_c_string(call.argument(at), SHOWN_BYTES_MAX);
        return Err(Refused::quoting("ERR Unknown option given: ", option, ""));
    }
    Ok(Subcommand::Load {
        source: Bytes::copy_from_slice(call.argument(last)),
        policy: if last > 2 { Policy::Replace } else { Policy::Append },
    })
}

fn parse_restore(call: &Call<'_>) -> Result<Subcommand, Refused> {
    let policy = match call.arguments.len() {
        3 => Policy::Append,
        4 if call.is(3, "append") => Policy::Append,
        4 if call.is(3, "replace") => Policy::Replace,
        4 if call.is(3, "flush") => Policy::Flush,
        4 => {
            return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".into(),
            );
        }
        _ => return Err(call.subcommand_syntax()),
    };
    let payload = Bytes::copy_from_slice(call.argument(2));
    Ok(Subcommand::Restore { payload, policy })
}

/// One FUNCTION, with everything that it needs from its connection.
struct FunctionCommand {
    node: Arc<Node>,
    protocol: Protocol,
    subcommand: Subcommand,
}

impl Body for FunctionCommand {
    fn run(&mut self, environment: &mut Environment<'_, '_>, _: &mut Publications) -> Result<Bytes, Limit> {
        match self.execute(environment) {
            Ok(reply) => Ok(reply),
            Err(LibraryError::Reply(text)) => Ok(self.protocol.encode(|reply| reply.error(text))),
            Err(LibraryError::Stopped(limit)) => Err(limit),
        }
    }
}

impl FunctionCommand {
    /// Returns the encoded reply. After an error, nothing is changed.
    fn execute(&self, environment: &mut Environment<'_, '_>) -> Result<Bytes, LibraryError> {
        let protocol = self.protocol;
        let ok = || protocol.encode(|reply| reply.ok());
        Ok(match &self.subcommand {
            Subcommand::Load { source, policy } => {
                let name = self.load(source, *policy, environment)?;
                protocol.encode(|reply| reply.bulk(&name))
            }
            Subcommand::Restore { payload, policy } => {
                self.restore(payload, *policy, environment)?;
                ok()
            }
            Subcommand::Delete { name } => {
                let delete = functions::delete(&self.node.functions.key, name);
                if write(&self.node, delete, environment)? == Answer::Tree(Tree::Integer(0)) {
                    return Err("ERR Library not found".to_owned().into());
                }
                ok()
            }
            Subcommand::Flush => {
                write(
                    &self.node,
                    functions::delete_all(&self.node.functions.key),
                    environment,
                )?;
                ok()
            }
            Subcommand::List { pattern, with_code } => {
                let catalog = self.node.functions.current(environment)?;
                let libraries = matching(&catalog, pattern.as_deref())?;
                protocol.encode(|reply| write_list(reply, &libraries, *with_code))
            }
            Subcommand::Dump => {
                let catalog = self.node.functions.current(environment)?;
                let sources = catalog.libraries.values().map(|library| &library.source[..]);
                protocol.encode(|reply| reply.bulk(&rdb::functions::write_payload(sources)))
            }
            Subcommand::Stats => {
                let catalog = self.node.functions.current(environment)?;
                protocol.encode(|reply| write_stats(reply, &self.node, &catalog))
            }
        })
    }

    /// Adds the library with this `source`, and returns its name.
    fn load(
        &self,
        source: &Bytes,
        policy: Policy,
        environment: &mut Environment<'_, '_>,
    ) -> Result<Bytes, LibraryError> {
        let parsed = LibrarySource::new(source).map_err(LibraryError::Reply)?;
        let catalog = self.node.functions.in_workspace(environment)?;
        if policy == Policy::Append && catalog.libraries.contains_key(parsed.name().as_bytes()) {
            return Err(already_exists(&parsed));
        }
        let library = load_new(&parsed, source.clone(), environment)?;
        let name = library.name.clone();
        self.add(&catalog, [(name.clone(), library)].into(), policy, environment)?;
        Ok(name)
    }

    /// Adds the libraries in a `payload` of FUNCTION DUMP.
    fn restore(
        &self,
        payload: &[u8],
        policy: Policy,
        environment: &mut Environment<'_, '_>,
    ) -> Result<(), LibraryError> {
        let sources = rdb::functions::read_payload(payload).map_err(|error| match error {
            _ if !rdb::has_valid_footer(payload) => {
                "ERR DUMP payload version or checksum are wrong".to_owned()
            }
            rdb::Error::UnknownRecord { .. } => "ERR given type is not a function".to_owned(),
            other => format!("ERR cannot read the payload: {other}"),
        })?;
        check_size(sources.iter().map(|source| source.len() + FUNCTION_BYTES).sum())?;
        let catalog = match policy {
            Policy::Flush => Catalog::default(),
            Policy::Append | Policy::Replace => self.node.functions.in_workspace(environment)?,
        };
        let mut added = BTreeMap::new();
        let mut bytes = 0;
        for source in sources {
            let parsed = LibrarySource::new(&source).map_err(LibraryError::Reply)?;
            let name = parsed.name();
            if added.contains_key(name.as_bytes()) {
                return Err(already_exists(&parsed));
            } else if policy == Policy::Append && catalog.libraries.contains_key(name.as_bytes()) {
                return Err(format!("ERR Library {name} already exists").into());
            }
            let library = load_new(&parsed, source, environment)?;
            bytes += library.bytes();
            check_size(bytes)?;
            added.insert(library.name.clone(), library);
        }
        self.add(&catalog, added, policy, environment)
    }

    /// Stores the libraries `added`, if they fit beside those of `catalog`.
    fn add(
        &self,
        catalog: &Catalog,
        added: BTreeMap<Bytes, Library>,
        policy: Policy,
        environment: &mut Environment<'_, '_>,
    ) -> Result<(), LibraryError> {
        catalog.check_room(&added)?;
        if policy == Policy::Flush {
            write(
                &self.node,
                functions::delete_all(&self.node.functions.key),
                environment,
            )?;
        }
        let mut stored = Vec::new();
        for (name, library) in added {
            stored.push((name, library.source.clone()));
            self.node.functions.libraries.remember(library);
        }
        if !stored.is_empty() {
            write(
                &self.node,
                functions::store(&self.node.functions.key, &stored),
                environment,
            )?;
        }
        Ok(())
    }
}

fn already_exists(library: &LibrarySource) -> LibraryError {
    format!("ERR Library '{}' already exists", library.name()).into()
}

/// Runs the code of a library that a client has sent.
fn load_new(
    parsed: &LibrarySource,
    source: Bytes,
    environment: &Environment<'_, '_>,
) -> Result<Library, LibraryError> {
    environment.check_time(true)?;
    Library::load(
        parsed,
        source,
        Instant::now() + LIBRARY_LOAD_TIME_MAX,
        environment,
    )
}

/// Runs a `command` on the key of the libraries, and returns its answer unless it has failed.
fn write(
    node: &Node,
    command: Command<'_>,
    environment: &mut Environment<'_, '_>,
) -> Result<Answer, LibraryError> {
    match node.functions.change(command, environment)? {
        Answer::Failed(failure) => Err(format!("ERR cannot store the libraries: {failure}").into()),
        Answer::Tree(Tree::Error(text)) => Err(LibraryError::Reply(text.into())),
        answer => Ok(answer),
    }
}

/// Returns the libraries whose names match `pattern`, which is in lower case.
fn matching<'c>(catalog: &'c Catalog, pattern: Option<&[u8]>) -> Result<Vec<&'c Library>, Limit> {
    let mut steps = PATTERN_STEPS_MAX;
    let mut found = Vec::new();
    for (name, library) in &catalog.libraries {
        let matches = |pattern| glob::matches_within(pattern, &name.to_ascii_lowercase(), &mut steps);
        if pattern.map_or(Some(true), matches).ok_or(Limit::Time)? {
            found.push(&**library);
        }
    }
    Ok(found)
}

fn write_list(reply: &mut Reply<'_>, libraries: &[&Library], with_code: bool) {
    reply.array(libraries.len());
    for library in libraries {
        reply.map(3 + usize::from(with_code));
        reply.field("library_name", &library.name);
        reply.field("engine", ENGINE);
        reply.bulk(b"functions");
        reply.array(library.functions.len());
        for function in &library.functions {
            reply.map(3);
            reply.field("name", &function.name);
            reply.bulk(b"description");
            match &function.description {
                Some(description) => reply.bulk(description),
                None => reply.null(),
            }
            reply.bulk(b"flags");
            reply.set(function.flags.len());
            function.flags.iter().for_each(|flag| reply.simple(flag));
        }
        if with_code {
            reply.field("library_code", &library.source);
        }
    }
}

fn write_stats(reply: &mut Reply<'_>, node: &Node, catalog: &Catalog) {
    reply.map(2);
    reply.bulk(b"running_script");
    match node.functions.longest_running() {
        Some(call) => {
            reply.map(3);
            reply.field("name", call.command.get(1).map_or(&[][..], Vec::as_slice));
            reply.bulk(b"command");
            reply.keys(call.command.iter().map(Vec::as_slice));
            reply.integer_field("duration_ms", call.started.elapsed().as_millis() as i64);
        }
        None => reply.null(),
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(ENGINE.as_bytes());
    reply.map(2);
    reply.integer_field("libraries_count", catalog.libraries.len() as i64);
    reply.integer_field("functions_count", catalog.function_count() as i64);
}
