//! Tests that a flag has one name and one meaning in all commands.
//!
//! A test cannot compare meanings. It can require the same form everywhere, and it can require that a name which is
//! described in several ways is listed here with its single meaning.

use super::Arguments;
use clap::{Arg, Command, CommandFactory};
use std::collections::{BTreeMap, BTreeSet};

/// The flags whose help differs between commands, each with the meaning that all of its uses share.
const MEANINGS: &[(&str, &str)] = &[
    ("abort", "Give up interrupted work, and remove its fences."),
    ("all", "Apply no filter and no limit."),
    ("config", "The file with the options of a node."),
    (
        "data-dir",
        "The directory with the data of the nodes that the command runs or opens.",
    ),
    ("database", "The database that the command works on."),
    ("dry-run", "Check and show, but change nothing."),
    ("file", "Write to this file instead of standard output."),
    ("id", "The ID of a backup."),
    (
        "if-not-exists",
        "Succeed if the object that the command creates exists.",
    ),
    ("keep-changes", "The time for which a feed keeps a change."),
    ("key-format", "The encoding of keys in arguments and output."),
    ("limit", "The most rows to print."),
    ("log-level", "The node option log.level."),
    ("max-bytes", "The limit on the size of the feed or the tenant."),
    ("name", "The name of the object that the command creates."),
    ("new-password", "Replace all passwords with a generated one."),
    ("node", "The node to act on, by ID or host name."),
    ("node-id", "The ID of a new node."),
    ("out-dir", "The directory that receives the new files."),
    ("password-file", "The file with a new password."),
    ("prefix", "The start of all keys that the command works on."),
    ("rate", "The most bytes to copy in a second."),
    ("replace", "Overwrite the keys or users that exist."),
    ("seed", "The number that repeats a sequence of random choices."),
    ("share", "The part of the work that this process does."),
    ("storage-log-dir", "The node option storage.log_dir."),
    ("tenant", "The tenant that the command works on."),
    ("to", "The node that receives a replica or the leadership."),
    ("users", "Include the users."),
    ("wait", "Wait for the result, or at most for the given time."),
    ("yes", "Confirm a change that destroys data."),
];

/// Returns the visible flags of all commands by their long name, each with the name of its command.
fn flags() -> BTreeMap<String, Vec<(String, Arg)>> {
    fn collect(path: &str, command: &Command, flags: &mut BTreeMap<String, Vec<(String, Arg)>>) {
        for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
            if let Some(name) = flag.get_long().filter(|name| *name != "help") {
                flags
                    .entry(name.to_owned())
                    .or_default()
                    .push((path.to_owned(), flag.clone()));
            }
        }
        for command in command.get_subcommands() {
            collect(&format!("{path} {}", command.get_name()), command, flags);
        }
    }
    let mut root = Arguments::command();
    let mut flags = BTreeMap::new();
    root.build();
    collect("flotilla", &root, &mut flags);
    flags
}

#[test]
fn a_flag_has_the_same_letter_and_kind_of_value_in_all_commands() {
    for (name, uses) in flags() {
        let forms: BTreeMap<_, _> = (uses.iter())
            .map(|(command, flag)| ((flag.get_short(), flag.to_string()), command))
            .collect();
        assert_eq!(forms.len(), 1, "--{name} has several forms: {forms:?}");
    }
}

#[test]
fn a_flag_that_is_described_in_several_ways_has_one_listed_meaning() {
    let help = |(_, flag): &(String, Arg)| flag.get_long_help().or(flag.get_help()).map(ToString::to_string);
    let mut flags = flags();
    flags.retain(|_, uses| uses.iter().map(help).collect::<BTreeSet<_>>().len() > 1);
    let listed: Vec<&str> = MEANINGS.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        flags.keys().collect::<Vec<_>>(),
        listed,
        "list the flag in MEANINGS if all commands mean the same by it, and choose another name otherwise"
    );
}

#[test]
fn flags_with_the_same_description_have_the_same_name() {
    let mut names = BTreeMap::new();
    for (name, uses) in flags() {
        for (command, flag) in uses {
            assert_eq!(
                flag.get_all_aliases().unwrap_or_default(),
                [""; 0],
                "{command} --{name}"
            );
            let help = flag.get_help().map(ToString::to_string);
            let first = names.entry(help).or_insert_with(|| name.clone());
            assert_eq!(
                *first, name,
                "{command} describes --{name} as another command describes --{first}"
            );
        }
    }
}
