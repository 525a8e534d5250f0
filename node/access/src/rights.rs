//! The commands, keys, channels and databases that a user may use, and the ACL rules that change them.
//!
//! The rules have the syntax and the meaning of Redis 7. The rules for databases are those of Valkey.

use crate::catalog::{Category, CommandId, CommandSet};
use flotilla_kv::glob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The reason for which a rule was rejected. The text does not repeat the rule, which may hold a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RuleError(String);

impl RuleError {
    /// Creates an error with this reason.
    pub fn new(reason: impl Into<String>) -> RuleError {
        RuleError(reason.into())
    }
}

const SYNTAX: &str = "Syntax error";
const UNKNOWN_NAME: &str = "Unknown command or category name in ACL";
const SELECTOR: &str = "Selectors are not supported. Create one user for each set of rights";
const FIRST_ARGUMENT: &str = "Allowing a command only with a certain first argument is not supported. To restrict \
    SELECT, use a rule such as 'db=0,1'";
const BAD_DATABASES: &str = "Expected database numbers from 0 to 65535, as in 'db=0,1'";

/// The way in which a command uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// The command reveals only facts such as the key's existence, type or length. As in Redis, the right to
    /// read and the right to write each permit this.
    Metadata,
    /// The command returns or copies the value.
    Read,
    /// The command changes or deletes the key without revealing the value.
    Write,
    /// The command reads and writes the key. As in Redis, a single pattern must permit both.
    ReadWrite,
}

impl KeyAccess {
    /// Returns `true` if a pattern that grants this access permits `wanted`.
    fn permits(self, wanted: KeyAccess) -> bool {
        self == wanted || self == KeyAccess::ReadWrite || wanted == KeyAccess::Metadata
    }
}

/// A glob pattern for keys, and the access that it grants.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    pattern: String,
    access: KeyAccess,
    /// Whether the pattern consists of literal bytes and a final `*`, as most do.
    is_prefix: bool,
}

impl KeyPattern {
    fn new(pattern: String, access: KeyAccess) -> KeyPattern {
        let start = pattern.strip_suffix('*');
        let is_prefix = start.is_some_and(|start| !start.contains(['*', '?', '[', '\\']));
        KeyPattern {
            pattern,
            access,
            is_prefix,
        }
    }

    fn matches_within(&self, key: &[u8], steps: &mut usize) -> Option<bool> {
        let pattern = self.pattern.as_bytes();
        *steps = steps.checked_sub(1)?;
        if self.is_prefix {
            Some(key.starts_with(&pattern[..pattern.len() - 1]))
        } else {
            glob::matches_within(pattern, key, steps)
        }
    }
}

/// The commands that a rule with `+` or `-` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Category(Category),
    /// A command with all its subcommands, or a single subcommand.
    Command(CommandId),
}

impl Target {
    fn includes(self, command: CommandId) -> bool {
        match self {
            Target::Category(category) => command.is_in(category),
            Target::Command(named) => command.is_part_of(named),
        }
    }

    /// Returns `true` if a rule for this target replaces an earlier rule for `earlier`, in every version of
    /// the catalog.
    fn replaces(self, earlier: Target) -> bool {
        match (self, earlier) {
            (Target::Command(named), Target::Command(earlier)) => earlier.is_part_of(named),
            _ => self == earlier,
        }
    }
}

/// The rights of a user on commands, keys, channels and databases.
///
/// The default permits no command, key or channel, and does not restrict databases. `Display` writes the rules
/// that lead from the default to these rights. The serialized form is the same text, so a stored rule for a
/// category also covers commands that a later release adds to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Rights {
    /// Whether `command_rules` start from `+@all` instead of `-@all`.
    starts_with_all_commands: bool,
    /// The rules for commands in their order, each with `true` if it allows its target.
    command_rules: Vec<(Target, bool)>,
    /// The result of the rules for commands.
    commands: CommandSet,
    /// Whether `~*` is in effect. If so, `keys` is empty.
    all_keys: bool,
    keys: Vec<KeyPattern>,
    /// Whether `&*` is in effect. If so, `channels` is empty.
    all_channels: bool,
    channels: Vec<String>,
    /// The permitted databases, or `None` if all are permitted.
    databases: Option<BTreeSet<u16>>,
}

impl Rights {
    /// Returns the rights to use all commands, keys, channels and databases.
    pub fn all() -> Rights {
        let mut rights = Rights {
            all_keys: true,
            all_channels: true,
            ..Rights::default()
        };
        rights.reset_commands(true);
        rights
    }

    /// Applies one rule.
    ///
    /// # Errors
    ///
    /// Fails if the rule is unknown, malformed or unsupported. The rights are then unchanged.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        let lower = rule.to_ascii_lowercase();
        match lower.as_str() {
            "" | "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" => {}
            "allcommands" | "+@all" => self.reset_commands(true),
            "nocommands" | "-@all" => self.reset_commands(false),
            "allkeys" | "~*" => {
                self.all_keys = true;
                self.keys = Vec::new();
            }
            "resetkeys" => {
                self.all_keys = false;
                self.keys = Vec::new();
            }
            "allchannels" | "&*" => {
                self.all_channels = true;
                self.channels = Vec::new();
            }
            "resetchannels" => {
                self.all_channels = false;
                self.channels = Vec::new();
            }
            "alldbs" => self.databases = None,
            "resetdbs" => self.databases = Some(BTreeSet::new()),
            _ if lower.starts_with("db=") => self.databases = Some(parse_databases(&lower[3..])?),
            _ if lower.starts_with('+') => self.add_command_rule(parse_target(&lower[1..])?, true),
            _ if lower.starts_with('-') => self.add_command_rule(parse_target(&lower[1..])?, false),
            _ if rule.starts_with(['~', '%']) => self.add_key_pattern(rule)?,
            _ if rule.starts_with('&') => self.add_channel_pattern(&rule[1..])?,
            _ if rule.starts_with('(') => return Err(RuleError::new(SELECTOR)),
            _ => return Err(RuleError::new(SYNTAX)),
        }
        Ok(())
    }

    /// Returns the names of the commands and the categories in the rules.
    pub fn rule_names(&self) -> impl Iterator<Item = &'static str> {
        self.command_rules.iter().map(|(target, _)| match target {
            Target::Command(command) => command.name(),
            Target::Category(category) => category.name(),
        })
    }

    fn reset_commands(&mut self, allowed: bool) {
        self.starts_with_all_commands = allowed;
        self.command_rules.clear();
        CommandId::all().for_each(|command| self.commands.set(command, allowed));
    }

    fn add_command_rule(&mut self, target: Target, allowed: bool) {
        self.command_rules
            .retain(|(earlier, _)| !target.replaces(*earlier));
        self.command_rules.push((target, allowed));
        let named = CommandId::all().filter(|command| target.includes(*command));
        named.for_each(|command| self.commands.set(command, allowed));
    }

    fn add_key_pattern(&mut self, rule: &str) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(pattern_after_all("keys"));
        }
        let (flags, pattern) = rule.split_once('~').ok_or_else(|| RuleError::new(SYNTAX))?;
        let access = match flags.to_ascii_uppercase().as_str() {
            "" | "%RW" | "%WR" => KeyAccess::ReadWrite,
            "%R" => KeyAccess::Read,
            "%W" => KeyAccess::Write,
            _ => return Err(RuleError::new(SYNTAX)),
        };
        let pattern = check_pattern(pattern)?;
        check_count(self.keys.len())?;
        match self.keys.iter_mut().find(|known| known.pattern == pattern) {
            Some(known) if known.access != access => known.access = KeyAccess::ReadWrite,
            Some(_) => {}
            None => self.keys.push(KeyPattern::new(pattern, access)),
        }
        Ok(())
    }

    fn add_channel_pattern(&mut self, pattern: &str) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(pattern_after_all("channels"));
        }
        let pattern = check_pattern(pattern)?;
        check_count(self.channels.len())?;
        if !self.channels.contains(&pattern) {
            self.channels.push(pattern);
        }
        Ok(())
    }

    /// Returns `true` if the user may run `command`.
    #[inline]
    pub fn allows_command(&self, command: CommandId) -> bool {
        self.commands.contains(command)
    }

    /// Returns `true` if the user has this access to `key`, which is the name that the client uses.
    pub fn allows_key(&self, key: &[u8], access: KeyAccess) -> bool {
        self.allows_key_within(key, access, &mut { usize::MAX }) == Some(true)
    }

    /// Checks a key as [`Rights::allows_key`] does, and subtracts the work of matching from `steps`. Returns `None` if
    /// that would take more steps than there are.
    pub fn allows_key_within(&self, key: &[u8], access: KeyAccess, steps: &mut usize) -> Option<bool> {
        for known in &self.keys {
            if known.matches_within(key, steps)? && known.access.permits(access) {
                return Some(true);
            }
        }
        Some(self.all_keys)
    }

    /// Returns the number of patterns with which [`Rights::allows_key`] may compare a key.
    pub fn key_rule_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns `true` if the user has this access to every key.
    #[inline]
    pub fn allows_all_keys(&self, access: KeyAccess) -> bool {
        self.all_keys || self.patterns(access).any(|pattern| pattern == b"*")
    }

    /// Returns `true` if the user may use the database with this number.
    #[inline]
    pub fn allows_database(&self, database: u16) -> bool {
        let permitted = self.databases.as_ref();
        permitted.is_none_or(|permitted| permitted.contains(&database))
    }

    /// Returns `true` if no rule restricts the databases.
    #[inline]
    pub fn allows_all_databases(&self) -> bool {
        self.databases.is_none()
    }

    /// Returns `true` if the user may subscribe to `pattern`. As in Redis, it must equal one of the user's patterns.
    pub fn allows_channel_pattern(&self, pattern: &[u8]) -> bool {
        self.all_channels || self.channels.iter().any(|own| own.as_bytes() == pattern)
    }

    /// Returns `true` if the user may publish or subscribe to `channel`.
    pub fn allows_channel(&self, channel: &[u8]) -> bool {
        self.allows_channel_within(channel, &mut { usize::MAX }) == Some(true)
    }

    /// Checks a channel as [`Rights::allows_channel`] does, and subtracts the work of matching from `steps`. Returns
    /// `None` if that would take more steps than there are.
    pub fn allows_channel_within(&self, channel: &[u8], steps: &mut usize) -> Option<bool> {
        for pattern in &self.channels {
            if glob::matches_within(pattern.as_bytes(), channel, steps)? {
                return Some(true);
            }
        }
        Some(self.all_channels)
    }

    /// Returns, for each pattern that permits reading, the literal bytes before its first wildcard, and
    /// whether the pattern matches every key with that prefix.
    pub fn readable_prefixes(&self) -> Vec<(Vec<u8>, bool)> {
        if self.all_keys {
            vec![(Vec::new(), true)]
        } else {
            self.patterns(KeyAccess::Read).map(literal_prefix).collect()
        }
    }

    /// Returns the key patterns that permit `access`.
    fn patterns(&self, access: KeyAccess) -> impl Iterator<Item = &[u8]> {
        let permitting = self.keys.iter().filter(move |key| key.access.permits(access));
        permitting.map(|key| key.pattern.as_bytes())
    }

    /// Returns the rules for commands, which start with `+@all` or `-@all`.
    pub fn command_rules(&self) -> String {
        let sign = |allowed| if allowed { '+' } else { '-' };
        let mut rules = vec![format!("{}@all", sign(self.starts_with_all_commands))];
        rules.extend(self.command_rules.iter().map(|&(target, allowed)| match target {
            Target::Category(category) => format!("{}@{}", sign(allowed), category.name()),
            Target::Command(command) => format!("{}{}", sign(allowed), command.name()),
        }));
        rules.join(" ")
    }

    /// Returns the rules for keys, or an empty string if no key is permitted.
    pub fn key_rules(&self) -> String {
        if self.all_keys {
            return "~*".to_owned();
        }
        let rules = self
            .keys
            .iter()
            .map(|KeyPattern { pattern, access, .. }| match access {
                KeyAccess::Read => format!("%R~{pattern}"),
                KeyAccess::Write => format!("%W~{pattern}"),
                // No other pattern may follow a plain `~*`, so that form could not be parsed again.
                _ if pattern == "*" => "%RW~*".to_owned(),
                _ => format!("~{pattern}"),
            });
        rules.collect::<Vec<_>>().join(" ")
    }

    /// Returns the rules for channels, or an empty string if no channel is permitted.
    pub fn channel_rules(&self) -> String {
        if self.all_channels {
            return "&*".to_owned();
        }
        let rules = self.channels.iter().map(|pattern| format!("&{pattern}"));
        rules.collect::<Vec<_>>().join(" ")
    }

    /// Returns the rule for databases, or an empty string if all are permitted.
    pub fn database_rule(&self) -> String {
        match &self.databases {
            None => String::new(),
            Some(databases) if databases.is_empty() => "resetdbs".to_owned(),
            Some(databases) => {
                let numbers: Vec<String> = databases.iter().map(u16::to_string).collect();
                format!("db={}", numbers.join(","))
            }
        }
    }
}

/// Parses the part of a rule that follows `+` or `-`, in lower case.
fn parse_target(name: &str) -> Result<Target, RuleError> {
    let target = match name.strip_prefix('@') {
        Some(category) => Category::find(category).map(Target::Category),
        None => CommandId::find(name).map(Target::Command),
    };
    target.ok_or_else(|| {
        let parent = name
            .split_once('|')
            .and_then(|(parent, _)| CommandId::find(parent));
        let has_subcommands =
            |parent| CommandId::all().any(|other| other != parent && other.is_part_of(parent));
        match parent {
            Some(parent) if !has_subcommands(parent) => RuleError::new(FIRST_ARGUMENT),
            _ => RuleError::new(UNKNOWN_NAME),
        }
    })
}

fn parse_databases(list: &str) -> Result<BTreeSet<u16>, RuleError> {
    let numbers: Result<_, _> = list.split(',').map(str::parse).collect();
    numbers.map_err(|_| RuleError::new(BAD_DATABASES))
}

/// The maximum number of key patterns, and of channel patterns, of one user. Every command tries all of them.
pub const PATTERNS_MAX: usize = 1024;

/// Rejects another pattern for a user that has `count` of them.
fn check_count(count: usize) -> Result<(), RuleError> {
    let too_many = || RuleError::new(format!("A user can have at most {PATTERNS_MAX} patterns"));
    (count < PATTERNS_MAX).then_some(()).ok_or_else(too_many)
}

/// Returns a copy of `pattern`, or an error if it contains a character that separates rules.
fn check_pattern(pattern: &str) -> Result<String, RuleError> {
    if pattern.contains(|character: char| character.is_whitespace() || character == '\0') {
        Err(RuleError::new(SYNTAX))
    } else {
        Ok(pattern.to_owned())
    }
}

/// Returns the error for a pattern that follows `~*` or `&*`. `kind` is `keys` or `channels`.
fn pattern_after_all(kind: &str) -> RuleError {
    let list = if kind == "keys" { "patterns" } else { kind };
    RuleError::new(format!(
        "Adding a pattern after the * pattern (or the 'all{kind}' flag) is not valid and does not have any \
         effect. Try 'reset{kind}' to start with an empty list of {list}"
    ))
}

/// Returns the literal bytes before the first wildcard of `pattern`, and whether only `*` follows them.
fn literal_prefix(mut pattern: &[u8]) -> (Vec<u8>, bool) {
    let mut prefix = Vec::new();
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return (prefix, pattern == b"*"),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                prefix.push(*byte);
                pattern = rest;
            }
        }
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reset = if self.all_channels { "" } else { "resetchannels" };
        let mut parts = vec![
            self.key_rules(),
            reset.to_owned(),
            self.channel_rules(),
            self.database_rule(),
            self.command_rules(),
        ];
        parts.retain(|part| !part.is_empty());
        formatter.write_str(&parts.join(" "))
    }
}

impl From<Rights> for String {
    fn from(rights: Rights) -> String {
        rights.to_string()
    }
}

impl TryFrom<String> for Rights {
    type Error = RuleError;

    fn try_from(rules: String) -> Result<Rights, RuleError> {
        let mut rights = Rights::default();
        rules.split(' ').try_for_each(|rule| rights.apply(rule))?;
        Ok(rights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rules: &str) -> Rights {
        Rights::try_from(rules.to_owned()).unwrap()
    }

    #[test]
    fn later_rules_for_commands_override_earlier_ones() {
        let rights = parse("+@read -@dangerous +CONFIG -config|set +set -get");
        let allows = |name| rights.allows_command(CommandId::find(name).unwrap());
        assert!(["mget", "hget", "set", "config|get"].into_iter().all(allows));
        assert!(!["get", "keys", "setex", "config|set"].into_iter().any(allows));
    }

    #[test]
    fn reading_and_writing_need_a_single_pattern() {
        let rights = parse("%R~a* %W~ab* %R~c %W~c");
        assert!(rights.allows_key(b"abc", KeyAccess::Read) && rights.allows_key(b"abc", KeyAccess::Write));
        assert!(!rights.allows_key(b"abc", KeyAccess::ReadWrite));
        assert!(rights.allows_key(b"c", KeyAccess::ReadWrite));
        assert!(
            rights.allows_key(b"a", KeyAccess::Metadata) && !rights.allows_key(b"d", KeyAccess::Metadata)
        );
        assert!(parse("%R~*").allows_all_keys(KeyAccess::Read));
        assert!(!parse("%R~*").allows_all_keys(KeyAccess::Write));
    }

    #[test]
    fn the_text_is_canonical_and_parses_to_the_same_rights() {
        for (rules, text) in [
            ("", "resetchannels -@all"),
            ("allkeys allchannels allcommands", "~* &* +@all"),
            ("%R~* %W~* ~a &b &b", "%RW~* ~a resetchannels &b -@all"),
            (
                "+get +acl|cat +@read -GET -acl",
                "resetchannels -@all +@read -get -acl",
            ),
            ("db=7 db=3,1 &*", "&* db=1,3 -@all"),
            ("resetdbs &*", "&* resetdbs -@all"),
        ] {
            assert_eq!(parse(rules).to_string(), text);
            assert_eq!(parse(text), parse(rules));
        }
        assert_eq!(parse("~* &* +@all"), Rights::all());
    }

    #[test]
    fn a_rejected_rule_changes_nothing() {
        let before = parse("~a &* +get db=1");
        for rule in [
            "x",
            "+nosuch",
            "-@nosuch",
            "+select|0",
            "%~a",
            "%R",
            "~a b",
            "&a",
            "db=",
            "db=1,x",
            "(+get)",
        ] {
            let mut rights = before.clone();
            assert!(rights.apply(rule).is_err(), "{rule}");
            assert_eq!(rights, before);
        }
    }

    #[test]
    fn prefixes_end_at_the_first_wildcard() {
        let prefixes = parse(r"~a:* %W~b* %R~c?* ~d\** ~e").readable_prefixes();
        let expected = [("a:", true), ("c", false), ("d*", true), ("e", false)];
        assert_eq!(prefixes, expected.map(|(prefix, whole)| (prefix.into(), whole)));
    }
}
