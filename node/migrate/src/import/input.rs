//! Reads one file of an import, in whichever format it has.

use crate::mirror;
use bytes::Bytes;
use flotilla_backup::cut::Scope;
use flotilla_backup::lines::{self, Assembler, Item, Place, ReadError};
use flotilla_backup::target::{ClusterClock, Limits};
use flotilla_backup::{Error, ErrorKind, Result};
use flotilla_kv::database::{self, HIDDEN, TenantId};
use flotilla_rdb::{self as rdb, Event};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Seek;
use std::os::unix::fs::FileExt;

/// The remedy for an input that belongs to an append-only log.
const USE_A_SNAPSHOT: &str = "nothing was changed; import from the URL of the running Redis, or the file that \
    `redis-cli --rdb FILE` gets from it; if it has stopped, first start a Redis with `--appendonly yes` on that log";

/// The choices that apply to all inputs of an import.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// The limits of the cluster.
    pub limits: Limits,
    /// The clock of the cluster.
    pub clock: ClusterClock,
    /// The tenant that receives the keys.
    pub tenant: TenantId,
    /// The only database of the input to import and the database that receives it, or `None` for all databases.
    pub databases: Option<(u16, u16)>,
    /// The database that receives all keys, if the operator has not chosen a database of the input. The keys of
    /// the inputs must then lie in a single database, which may have any number unless `databases` has a guess.
    pub sole_target: Option<u16>,
    /// Whether keys and commands that cannot be imported are left out. Otherwise they are errors.
    pub skips_unsupported: bool,
    /// Whether all keys that the target has are deleted.
    pub replaces: bool,
    /// Whether the import follows a server. Expired keys are then kept, because a later command may extend
    /// their life.
    pub follows: bool,
}

impl Settings {
    /// Returns the database of the cluster that receives the database `source` of Redis, unless that is left
    /// out.
    pub(crate) fn target_of(&self, source: u16) -> Option<u16> {
        match self.databases {
            // The libraries of functions belong to no single database, and others may depend on those of the cluster.
            _ if source == HIDDEN && self.target_database().is_some() => None,
            Some((only, target)) => (source == only).then_some(target),
            None => self.sole_target.or(Some(source)),
        }
    }

    /// Returns the database of Redis that the cluster's database `target` receives.
    pub(crate) fn source_of(&self, target: u16) -> u16 {
        self.databases.map_or(target, |(source, _)| source)
    }

    pub(crate) fn target_database(&self) -> Option<u16> {
        self.databases.map(|(_, target)| target).or(self.sole_target)
    }

    /// Returns the stored form of `key` in the tenant's database `number`.
    pub(crate) fn stored_key(&self, number: u16, key: &[u8]) -> Bytes {
        database::key(self.tenant.database(number), key)
            .into_owned()
            .into()
    }

    /// Returns `true` if the tenant's database `number` cannot hold `key`, because it would belong to another database.
    pub(crate) fn is_reserved(&self, number: u16, key: &[u8]) -> bool {
        self.tenant.is_default() && number == 0 && database::is_reserved(key)
    }

    /// Returns the keys that the import replaces if it fences whole databases.
    pub fn scope(&self) -> Scope {
        mirror::scope_of(self.tenant, self.target_database())
    }
}

/// Returns the error for an import into the database `target` whose input has keys in `databases`, which is not
/// exactly one.
pub(crate) fn ambiguous_source(databases: &BTreeSet<u16>, target: u16) -> Error {
    let numbers: Vec<String> = databases.iter().map(u16::to_string).collect();
    let found = if numbers.is_empty() {
        "no keys".to_owned()
    } else {
        format!("keys in the databases {}", numbers.join(", "))
    };
    let message =
        format!("cannot choose the database to import into database {target}: the input has {found}");
    Error::new(ErrorKind::Conflict, message).with_hint(
        "nothing was changed; choose one with --source-database, or leave out --database to import all with their numbers",
    )
}

/// The function that receives the items of an input. Only the items of JSON have a place.
type TakeItem<'t> = &'t mut dyn FnMut(Option<Place>, Item) -> Result<()>;

/// The facts about an input that its items do not show.
#[derive(Debug, Default)]
pub(crate) struct InputReport {
    /// The number of keys in each database that the settings leave out.
    pub(crate) left_behind: BTreeMap<u16, u64>,
    /// The databases of the input from which entries were passed on.
    pub(crate) selected: BTreeSet<u16>,
}

impl InputReport {
    /// Returns `item` in the database that receives it, or counts it and returns `None` if it is left out.
    fn route(&mut self, settings: &Settings, mut item: Item) -> Option<Item> {
        let (database, keys) = match &mut item {
            Item::Entry(entry) => {
                let keys = entry.keys();
                (&mut entry.database, keys)
            }
            Item::Unsupported(key, _) => (&mut key.database, 1),
        };
        let source = *database;
        let Some(target) = settings.target_of(source) else {
            *self.left_behind.entry(source).or_default() += keys;
            return None;
        };
        *database = target;
        if matches!(item, Item::Entry(_)) {
            self.selected.insert(source);
        }
        Some(item)
    }
}

/// An RDB file, or a file with JSON lines.
pub struct Input {
    /// The file, which is read twice from its start.
    pub file: File,
    /// The name of the file in messages.
    pub name: String,
}

impl Input {
    /// Passes each item to `take`, from the start of the file.
    pub(crate) fn read(&self, settings: &Settings, take: TakeItem<'_>) -> Result<InputReport> {
        if self.file.metadata().is_ok_and(|metadata| metadata.is_dir()) {
            let message = format!(
                "{} is a directory, but the import takes files, and no append-only log",
                self.name
            );
            return Err(Error::new(ErrorKind::Usage, message).with_hint(USE_A_SNAPSHOT));
        }
        let mut start = [0; 6];
        (&self.file)
            .rewind()
            .and_then(|()| self.file.read_at(&mut start, 0))
            .map_err(|error| self.unreadable(&error))?;
        // The name counts too, because a snapshot that is cut to nothing would be valid as JSON lines.
        if rdb::is_rdb(&start) || (self.name.ends_with(".rdb") && start[4..] == [0, 0]) {
            return self.read_rdb(settings, take);
        }
        // A log begins with a command or a timestamp, and its manifest with the name of a file.
        let log_starts: [&[u8]; 4] = [b"*1\r\n$", b"*2\r\n$", b"#TS:", b"file "];
        if self.name.ends_with(".aof") && start == [0; 6]
            || log_starts.iter().any(|log| start.starts_with(log))
        {
            let message = format!("cannot import {}: it is a part of an append-only log", self.name);
            return Err(Error::new(ErrorKind::Usage, message).with_hint(USE_A_SNAPSHOT));
        }
        // A line that names no database belongs to the one that is imported.
        let chosen = settings.databases.map(|(source, _)| source);
        let database = chosen.or(settings.sole_target).unwrap_or(0);
        let mut report = InputReport::default();
        let outcome = lines::read(
            &self.file,
            database,
            settings.limits.value_bytes,
            |place, item| {
                report
                    .route(settings, item)
                    .map_or(Ok(()), |item| take(Some(place), item))
            },
        );
        outcome.map_err(|error| match error {
            ReadError::Io(error) => self.unreadable(&error),
            ReadError::Malformed(place, problem) => {
                Error::new(ErrorKind::Usage, format!("{}, {place}: {problem}", self.name))
                    .with_hint("nothing was changed; `flotilla import --help` describes the form of a line")
            }
            ReadError::Caller(error) => error,
        })?;
        Ok(report)
    }

    fn read_rdb(&self, settings: &Settings, take: TakeItem<'_>) -> Result<InputReport> {
        let mut report = InputReport::default();
        let mut assembler = Assembler::new(settings.limits.value_bytes);
        let mut items = Vec::new();
        let mut is_wanted = true;
        let mut outcome = Ok(());
        let read = rdb::read_file(&mut &self.file, &mut |event| {
            // A key that is left out is not assembled, which saves its time.
            if let Event::Begin(key) = &event {
                is_wanted = settings.target_of(key.database).is_some();
                if !is_wanted {
                    *report.left_behind.entry(key.database).or_default() += 1;
                }
            }
            if is_wanted {
                let assembled = assembler
                    .take(event, &mut items)
                    .map_err(|problem| self.damaged(&problem));
                let mut routed = items.drain(..).filter_map(|item| report.route(settings, item));
                outcome = assembled.and_then(|()| routed.try_for_each(|item| take(None, item)));
            }
            outcome.is_ok()
        });
        match read {
            Ok(()) | Err(rdb::Error::Stopped) => outcome.map(|()| report),
            Err(rdb::Error::Io(error)) => Err(self.unreadable(&error)),
            Err(error @ rdb::Error::Damaged { .. }) => Err(self.damaged(&error.to_string())),
            Err(error @ rdb::Error::LogBase) => {
                let message = format!("cannot import {}: {error}", self.name);
                Err(Error::new(ErrorKind::Conflict, message).with_hint(USE_A_SNAPSHOT))
            }
            Err(error @ rdb::Error::UnknownRecord { .. }) => Err(Error::new(
                ErrorKind::NewerFormat,
                format!("cannot read {}: {error}", self.name),
            )
            .with_hint(
                "nothing was changed; Flotilla knows the types of the releases of Redis and Valkey, so load the \
                 file into the server that has written it, and save it again without such keys",
            )),
            Err(error @ rdb::Error::Version(_)) => Err(Error::new(
                ErrorKind::NewerFormat,
                format!("cannot read {}: {error}", self.name),
            )
            .with_hint("nothing was changed; use a version of Flotilla that knows this version of Redis")),
        }
    }

    fn unreadable(&self, error: &std::io::Error) -> Error {
        Error::new(ErrorKind::Io, format!("cannot read {}: {error}", self.name))
    }

    fn damaged(&self, problem: &str) -> Error {
        Error::new(
            ErrorKind::Damaged,
            format!("{} is not a valid RDB file: {problem}", self.name),
        )
        .with_hint(
            "nothing was changed; copy the file again, or create a new one with `redis-cli --rdb FILE`",
        )
    }
}
