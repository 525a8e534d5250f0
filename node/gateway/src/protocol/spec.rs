//! The static description of a command: its arity, its flags and the positions of its keys.

use super::codec::Arguments;
use flotilla_access::{CommandId, KeyAccess};
use flotilla_kv::number;
use std::ops::Range;

/// The static description of one command, as COMMAND INFO reports it.
pub(crate) struct Spec {
    /// The command's name in lower case.
    pub(crate) name: &'static str,
    /// The number of arguments, including the command's name. A negative value `-n` means at least `n`.
    pub(crate) arity: i64,
    /// The command's flags, with the names that COMMAND INFO uses.
    pub(crate) flags: &'static [&'static str],
    /// The index of the first key, the index of the last key, and the step between keys. A negative index
    /// counts from the end. All three are 0 if the command has no keys.
    pub(crate) keys: (usize, i64, usize),
    /// The right that a user needs for each key. The last element also applies to all further keys.
    pub(crate) access: &'static [KeyAccess],
    /// The group under which COMMAND DOCS and the manual list the command.
    pub(crate) group: &'static str,
    /// A one-line description for COMMAND DOCS and the manual.
    pub(crate) summary: &'static str,
    /// The name and the arity of each subcommand.
    pub(crate) subcommands: &'static [(&'static str, i64)],
}

impl Spec {
    /// Returns `true` if the command accepts this number of arguments, including its name.
    pub(crate) fn takes(&self, arguments: usize) -> bool {
        takes(self.arity, arguments)
    }

    /// Returns the keys among `arguments`. The number of arguments must already have been checked.
    pub(crate) fn keys_of<'a>(&self, arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let arguments = *arguments;
        self.key_places(&arguments).map(move |at| arguments.get(at))
    }

    /// Returns the indexes of the keys among `arguments`.
    pub(crate) fn key_places(&self, arguments: &Arguments<'_>) -> impl Iterator<Item = usize> + use<> {
        let (first, last, step) = self.keys;
        let count = arguments.len();
        let end = match last {
            0 => 0,
            1.. => last as usize + 1,
            ..0 => (count + 1).saturating_sub(last.unsigned_abs() as usize),
        };
        let movable = if self.has_movable_keys() {
            // Each key of MSETEX precedes its value.
            let step = if self.name == "msetex" { 2 } else { 1 };
            self.movable_keys(arguments).unwrap_or_default().step_by(step)
        } else {
            (0..0).step_by(1)
        };
        // A HELP subcommand has no key, so it has fewer arguments than `last` implies.
        (first..end.min(count)).step_by(step.max(1)).chain(movable)
    }

    /// Returns `true` if the positions of some keys depend on other arguments. That flag must be the last one.
    fn has_movable_keys(&self) -> bool {
        self.flags.last() == Some(&"movablekeys")
    }

    /// Returns the indexes of the keys that `keys` does not describe, or `None` if there are none or the arguments are
    /// malformed. The command's handler reports the error.
    fn movable_keys(&self, arguments: &Arguments<'_>) -> Option<Range<usize>> {
        let count = arguments.len();
        let is = |at: usize, word: &str| arguments.get(at).eq_ignore_ascii_case(word.as_bytes());
        // The values of options must not be mistaken for options.
        let options = |first: usize, values: fn(&[u8]) -> usize| {
            let next = move |at: &usize| {
                Some(at + 1 + values(&arguments.get(*at).to_ascii_lowercase())).filter(|next| *next < count)
            };
            std::iter::successors((first < count).then_some(first), next)
        };
        let counted_at = match self.name {
            "xread" | "xreadgroup" => {
                let values = |option: &[u8]| match option {
                    b"group" => 2,
                    b"block" | b"claim" | b"count" => 1,
                    _ => 0,
                };
                let first = options(1, values).find(|at| is(*at, "streams"))? + 1;
                return Some(first..first + (count - first) / 2);
            }
            "sort" | "sort_ro" => {
                let values = |option: &[u8]| match option {
                    b"limit" => 2,
                    b"by" | b"get" | b"store" => 1,
                    _ => 0,
                };
                let store = options(2, values)
                    .filter(|at| is(*at, "store") && at + 1 < count)
                    .last()?;
                return Some(store + 1..store + 2);
            }
            "georadius" | "georadiusbymember" => {
                let values =
                    |option: &[u8]| usize::from(matches!(option, b"count" | b"store" | b"storedist"));
                let store = options(self.arity.unsigned_abs() as usize, values)
                    .filter(|at| (is(*at, "store") || is(*at, "storedist")) && at + 1 < count)
                    .last()?;
                return Some(store + 1..store + 2);
            }
            "msetex" => {
                let pairs = usize::try_from(number::parse(arguments.iter().nth(1)?)?).ok()?;
                return (pairs <= (count - 2) / 2).then(|| 2..2 + 2 * pairs);
            }
            "lmpop" | "sintercard" | "zdiff" | "zinter" | "zintercard" | "zmpop" | "zunion" => 1,
            _ => 2,
        };
        let keys = usize::try_from(number::parse(arguments.iter().nth(counted_at)?)?).ok()?;
        (keys < count - counted_at).then(|| counted_at + 1..counted_at + 1 + keys)
    }

    /// Returns `true` if `key`, which stands among the command's keys, is only data. A script may get anything in KEYS,
    /// and the commands that it calls check their own keys.
    pub(crate) fn is_data(&self, key: &[u8], key_bytes_max: usize) -> bool {
        key.len() > key_bytes_max && self.group == "scripting"
    }

    /// Returns `true` if the command can name keys.
    pub(crate) fn has_keys(&self) -> bool {
        self.keys.0 != 0 || self.has_movable_keys()
    }

    /// Returns `true` if the command reads or writes keys.
    pub(crate) fn is_about_data(&self) -> bool {
        self.has_keys() || self.flags.contains(&"readonly") || self.flags.contains(&"write")
    }

    /// Returns `true` if the command names keys, and only reads them. As in Redis, a command with subcommands, such
    /// as XINFO, lacks the flag `readonly`.
    pub(crate) fn is_read_of_keys(&self) -> bool {
        let has_reading_subcommands = !self.subcommands.is_empty() && !self.flags.contains(&"write");
        self.has_keys() && (self.flags.contains(&"readonly") || has_reading_subcommands)
    }

    /// Returns `true` if the command reads or writes keys without naming them, as KEYS and FLUSHDB do.
    pub(crate) fn is_about_all_keys(&self) -> bool {
        !self.has_keys() && self.is_about_data()
    }

    /// Returns `true` if the command's requests can be many times larger than its arguments. RESTORE
    /// decompresses its payload, and KEYS copies its pattern for each range.
    pub(crate) fn may_expand(&self) -> bool {
        matches!(self.name, "keys" | "restore")
    }

    /// Returns the command's entry in the catalog, which has its ACL categories.
    pub(crate) fn id(&self) -> CommandId {
        CommandId::find(self.name).expect("a test checks that the catalog has every command")
    }

    /// Returns the entry of the subcommand `name` in the catalog.
    pub(crate) fn subcommand_id(&self, name: &str) -> CommandId {
        CommandId::find(&format!("{}|{name}", self.name))
            .expect("a test checks that the catalog has every subcommand")
    }

    /// Returns `true` if an unauthenticated client may send the command.
    pub(crate) fn is_open(&self) -> bool {
        self.flags.contains(&"no_auth")
    }
}

/// Returns `true` if `arity` allows this number of arguments. A negative arity is a minimum.
pub(crate) fn takes(arity: i64, arguments: usize) -> bool {
    let wanted = usize::try_from(arity.unsigned_abs()).unwrap_or(usize::MAX);
    if arity < 0 {
        arguments >= wanted
    } else {
        arguments == wanted
    }
}
