//! The first pass of an import, which checks all entries and notes what the second pass must know in advance.

use super::input::{Input, Settings, ambiguous_source};
use super::libraries::LibrarySizes;
use super::unsupported::{UnsupportedKey, UnsupportedKeys};
use bytes::Bytes;
use flotilla_backup::lines::{Entry, Item, Place};
use flotilla_backup::target::Limits;
use flotilla_backup::{Error, ErrorKind, Progress, Result, pieces};

use flotilla_client::internal::protocol::collections::PieceTotals;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// A database and a key.
type Name = (u16, Bytes);

/// The contents of valid inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of entries to write. A key counts as often as it occurs.
    pub entries: u64,
    /// The size of the keys and values of these entries.
    pub bytes: u64,
    /// The number of entries that are left out because their deadline has passed.
    pub expired: u64,
    /// Whether there is a collection to write.
    pub has_collections: bool,
    /// Whether a collection has several pieces, so that it must be staged or fenced.
    pub has_pieces: bool,
}

/// Inputs that have been checked, and that are ready to be written. Their items are numbered from 1.
#[derive(Default)]
pub struct Import {
    /// The numbers that the check has found.
    pub summary: Summary,
    /// The keys that are left out.
    pub skipped: UnsupportedKeys,
    /// The number of keys in each database of Redis that is not imported.
    pub left_behind: BTreeMap<u16, u64>,
    /// Whether the inputs have libraries of functions that are not imported.
    pub leaves_libraries: bool,
    inputs: Vec<Input>,
    pub(crate) settings: Settings,
    items: u64,
    /// The lowest and the highest key to write in each database.
    pub(crate) extents: BTreeMap<u16, (Bytes, Bytes)>,
    /// The [hashes](key_hash) of the keys that are not written, because the cluster already has their values.
    pub(crate) present: HashSet<u128>,
    /// Whether some key may occur twice or has several pieces, because the keys do not ascend strictly.
    pub(super) is_unsorted: bool,
    /// The stored keys of the collections that have several pieces.
    pub(super) large: BTreeSet<Bytes>,
    /// The complete head of each of these collections with the size of its rows, by the number of its first piece.
    heads: HashMap<u64, Bytes>,
    /// The time of the check. It decides in both passes whether an entry has expired.
    checked_ms: u64,
    /// For a key that is left out, the number of the item that cancels its earlier entries.
    cancelled: HashMap<Name, u64>,
    highest: Option<Name>,
    /// The number of the first piece of an unfinished collection, and the summary before it.
    open: Option<(u64, Summary)>,
    /// The totals of the pieces of the latest collection.
    totals: PieceTotals,
    libraries: LibrarySizes,
}

impl Import {
    /// Reads and checks all inputs. This blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if an input cannot be read or is malformed, if it has unsupported keys that must not be
    /// skipped, or if the target would be replaced with no keys. Also fails if the keys of several databases would
    /// go into one.
    pub fn check(inputs: Vec<Input>, settings: Settings, progress: &Progress) -> Result<Import> {
        let mut import = Import {
            settings,
            checked_ms: settings.clock.now_ms(),
            ..Import::default()
        };
        let mut selected = BTreeSet::new();
        for input in &inputs {
            let report = input.read(&settings, &mut |place, item| {
                import.items += 1;
                match item {
                    Item::Unsupported(key, kind) => import.leave_out((key.database, key.name), kind),
                    Item::Entry(entry) => {
                        progress.add(entry.bytes(), entry.keys());
                        place.map_or(Ok(()), |place| import.check_line(&input.name, place, &entry))?;
                        import.add(&entry, place.is_some() || inputs.len() > 1);
                    }
                }
                Ok(())
            })?;
            selected.extend(report.selected);
            for (database, keys) in report.left_behind {
                *import.left_behind.entry(database).or_default() += keys;
            }
        }
        import.leaves_libraries = import
            .left_behind
            .remove(&flotilla_kv::database::HIDDEN)
            .is_some();
        if let Some(target) = settings.sole_target
            && (selected.len() > 1 || !import.left_behind.is_empty())
        {
            selected.extend(import.left_behind.keys());
            return Err(ambiguous_source(&selected, target));
        }
        match import.skipped.error() {
            Some(error) if !settings.skips_unsupported => Err(error),
            _ if settings.replaces && import.summary.entries == 0 => Err(import.empty_selection()),
            _ => Ok(Import { inputs, ..import }),
        }
    }

    /// Returns the error for an import that would delete the keys of its target, and write none.
    fn empty_selection(&self) -> Error {
        let mut message = "there is no key to import".to_owned();
        if let Some((database, _)) = self.settings.databases {
            message += &format!(" from database {database}");
        }
        message += ", so --replace would only empty the target";
        let others: Vec<String> = self.left_behind.keys().map(u16::to_string).collect();
        let advice = if others.is_empty() {
            "check the input and its database, or leave out --replace".to_owned()
        } else {
            format!("the input has keys in these databases: {}", others.join(", "))
        };
        Error::new(ErrorKind::Conflict, message).with_hint(format!("nothing was changed; {advice}"))
    }

    /// Rejects a line that exceeds a limit, so that the error can name its place.
    fn check_line(&self, file: &str, place: Place, entry: &Entry) -> Result<()> {
        let shortfall = self.settings.limits.shortfall(needed_by(entry));
        // No option gives a tenant more databases, so `obstacle` reports such an entry.
        let has_option =
            self.settings.tenant.is_default() || u64::from(entry.database) < self.settings.limits.databases;
        shortfall
            .filter(|_| has_option && !self.settings.skips_unsupported && !self.has_expired(entry))
            .map_or(Ok(()), |shortfall| {
                let message = format!("{file}, {place}: the entry needs the option {shortfall}");
                let hint = "nothing was changed; raise the option on all nodes, or remove the entry";
                Err(Error::new(ErrorKind::Conflict, message).with_hint(hint))
            })
    }

    /// Counts an entry. `may_repeat` says whether its key may have occurred before.
    fn add(&mut self, entry: &Entry, may_repeat: bool) {
        let name = (entry.database, entry.key.clone());
        let is_first = entry.keys() > 0;
        let is_highest = self.highest.as_ref().is_none_or(|highest| name > *highest);
        self.is_unsorted |= !is_highest;
        if is_highest {
            self.highest = Some(name.clone());
        }
        if self.has_expired(entry) {
            self.summary.expired += entry.keys();
            self.cancelled
                .extend((may_repeat && is_first && !is_highest).then_some((name, self.items)));
            self.large
                .extend((!is_first).then(|| self.settings.stored_key(entry.database, &entry.key)));
            return;
        }
        if let Some(piece) = &entry.collection {
            self.totals.advance(piece);
        }
        if let Some(kind) = self.libraries.add_entry(entry) {
            self.leave_out(name.clone(), kind);
            // The second pass cannot see this obstacle in a single piece, so the last piece is cancelled too.
            self.cancelled.insert(name, self.items + 1);
            return;
        }
        let is_last = entry.collection.as_ref().is_none_or(|piece| piece.next.is_none());
        match (obstacle(&self.settings, entry), is_first, is_last) {
            (Some(kind), _, true) => return self.leave_out(name, kind),
            (_, true, false) => self.open = Some((self.items, self.summary)),
            (_, false, true) => {
                let key = self.settings.stored_key(entry.database, &entry.key);
                if let Some((first, _)) = self.open.take() {
                    let head = pieces::sized_head(&entry.value, &key, self.totals);
                    self.heads.insert(first, head);
                }
                self.large.insert(key);
            }
            _ => {}
        }
        let extent = self.extents.entry(entry.database);
        let (lowest, highest) = extent.or_insert_with(|| (entry.key.clone(), entry.key.clone()));
        if entry.key < *lowest {
            lowest.clone_from(&entry.key);
        } else if entry.key > *highest {
            highest.clone_from(&entry.key);
        }
        self.summary.entries += entry.keys();
        self.summary.bytes += entry.bytes();
        self.summary.has_collections |= entry.collection.is_some();
        self.summary.has_pieces |= !is_first;
    }

    fn leave_out(&mut self, (database, name): Name, kind: &'static str) {
        if let Some((_, before)) = self.open.take() {
            self.summary = before;
            self.cancelled.insert((database, name.clone()), self.items);
        }
        self.skipped.add(
            kind,
            UnsupportedKey { database, name },
            self.settings.skips_unsupported,
        );
    }

    fn has_expired(&self, entry: &Entry) -> bool {
        !self.settings.follows && entry.deadline.is_some_and(|deadline| deadline <= self.checked_ms)
    }

    /// Reads the inputs again, and passes each entry that is to be written to `take`. The first of several pieces
    /// comes with the complete head of its collection. This blocks the thread.
    pub(crate) fn read(&self, take: &mut dyn FnMut(Entry, Option<&Bytes>) -> Result<()>) -> Result<()> {
        let mut number = 0;
        for input in &self.inputs {
            input.read(&self.settings, &mut |_, item| {
                number += 1;
                match item {
                    Item::Entry(entry) if self.is_wanted(number, &entry) => {
                        take(entry, self.heads.get(&number))
                    }
                    _ => Ok(()),
                }
            })?;
        }
        if number != self.items {
            return Err(Error::new(
                ErrorKind::Conflict,
                "the input has changed during the import",
            ));
        }
        Ok(())
    }

    /// Returns `true` if `entry`, which is the item `number`, is to be written.
    fn is_wanted(&self, number: u64, entry: &Entry) -> bool {
        if !self.present.is_empty() && self.present.contains(&key_hash(entry.database, &entry.key)) {
            return false;
        }
        let is_cancelled = !self.cancelled.is_empty()
            && self
                .cancelled
                .get(&(entry.database, entry.key.clone()))
                .is_some_and(|by| *by > number);
        !is_cancelled && !self.has_expired(entry) && obstacle(&self.settings, entry).is_none()
    }
}

/// Returns a hash that stands for a key, so that a set of keys takes memory independent of their lengths.
pub(crate) fn key_hash(database: u16, key: &[u8]) -> u128 {
    xxh3_128_with_seed(key, database.into())
}

/// Returns the kind of unsupported key that `entry` belongs to, if the import cannot write it.
pub(super) fn obstacle(settings: &Settings, entry: &Entry) -> Option<&'static str> {
    let needed = needed_by(entry);
    let limits = settings.limits;
    let obstacles = [
        (
            !settings.tenant.is_default() && needed.databases > limits.databases,
            "keys in databases beyond the 16 of a tenant",
        ),
        (
            needed.databases > limits.databases,
            "keys in databases beyond resp.databases",
        ),
        (
            needed.key_bytes > limits.key_bytes,
            "keys with a name above limits.key_bytes_max",
        ),
        (
            needed.value_bytes > limits.value_bytes,
            "strings above limits.value_bytes_max",
        ),
        (
            settings.is_reserved(entry.database, &entry.key),
            "keys with the reserved prefix",
        ),
    ];
    obstacles
        .into_iter()
        .find_map(|(applies, kind)| applies.then_some(kind))
}

fn needed_by(entry: &Entry) -> Limits {
    Limits::needed_by(
        entry.database,
        &entry.key,
        &entry.value,
        entry.collection.as_ref(),
    )
}
