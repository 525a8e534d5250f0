//! Adapts the help to a terminal. `flotilla --help` lists the commands under a heading for each task, because
//! clap has only one list. The help of `flotilla dev` and `flotilla start` shows only the main flags.
//!
//! The manual pages, the completions and the reference are generated without these changes, so they are complete.

use clap::{Arg, ArgAction, Command};
use flotilla_config::options::TABLE;
use std::fmt::Write as _;

/// The headings, each with the names of its commands. Every command belongs to exactly one.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a cluster", &["dev", "start", "init"]),
    ("Read and write data", &["kv", "feed", "import", "export"]),
    (
        "Monitor and measure",
        &["status", "top", "space", "slow", "txn", "bench"],
    ),
    (
        "Manage nodes and ranges",
        &["node", "range", "balance", "ops", "meta", "upgrade"],
    ),
    ("Back up and recover", &["backup", "restore", "debug"]),
    ("Control access", &["tenant", "user", "cert", "access"]),
    ("Get help", &["completions", "man", "version", "help"]),
];

/// The summary of the command `help`, which clap adds only when it parses the arguments.
const HELP_ABOUT: &str = "Print this message or the help of the given command";

/// The flags that the help of `flotilla dev` describes. It hides the others, which work nevertheless.
const DEV_FLAGS: [&str; 6] = ["data-dir", "nodes", "http-port", "resp-port", "faults", "config"];

/// The end of the help of `flotilla dev`, which says where to find the hidden flags.
const DEV_OTHER_FLAGS: &str = "Further flags are --quic-port, --seed, and node options such as --ranges and \
     --log-level. docs/reference/config.md describes the node options, and docs/reference/cli.md the others.";

/// The end of the help of `flotilla start`, which says where to find the hidden flags.
const START_OTHER_FLAGS: &str = "Advanced options, such as --resp-password, --storage-cache-bytes and --log-level, \
     are flags too. docs/reference/config.md describes all of them, and so does the manual page flotilla-start, \
     which `flotilla man --out-dir DIR` writes.";

/// Returns `root` with the help texts for a terminal.
pub(super) fn for_terminal(root: Command) -> Command {
    grouped(root)
        .mut_subcommand("dev", with_main_flags_of_dev)
        .mut_subcommand("start", with_main_flags_of_start)
}

fn with_main_flags_of_dev(dev: Command) -> Command {
    let hide_others = |flag: Arg| {
        let is_shown = flag.get_long().is_some_and(|name| DEV_FLAGS.contains(&name));
        flag.hide(!is_shown)
    };
    let short_help = Arg::new("help")
        .short('h')
        .long("help")
        .action(ArgAction::HelpShort)
        .help_heading(None)
        .help("Print help (see more with 'flotilla help dev')");
    dev.mut_args(hide_others)
        .disable_help_flag(true)
        .arg(short_help)
        .after_help(DEV_OTHER_FLAGS)
}

fn with_main_flags_of_start(start: Command) -> Command {
    let hide_advanced = |flag: Arg| {
        let is_advanced = (TABLE.iter()).any(|spec| flag.get_id() == spec.key && spec.is_advanced());
        flag.hide(is_advanced)
    };
    start.mut_args(hide_advanced).after_help(START_OTHER_FLAGS)
}

/// Returns `root` with a help text that lists its commands by task.
fn grouped(root: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (heading, names) in GROUPS {
        writeln!(template, "{}", list(&root, heading, names)).expect("writing to a string");
    }
    let style = root.get_styles().get_header();
    write!(template, "{style}Options:{style:#}\n{{options}}{{after-help}}").expect("writing to a string");
    root.help_template(template)
}

/// Returns one heading with its commands. clap renders them, so that they are styled and wrapped like other help.
fn list(root: &Command, heading: &'static str, names: &[&str]) -> String {
    let all = GROUPS.iter().flat_map(|(_, names)| *names);
    let width = all.map(|name| name.len()).max().unwrap_or_default();
    let entry = |name: &&str| {
        let about = root.find_subcommand(name).and_then(Command::get_about);
        // The padding aligns the summaries of all groups.
        Command::new(format!("{name:width$}")).about(about.cloned().unwrap_or(HELP_ABOUT.into()))
    };
    let mut group = Command::new("group")
        .subcommands(names.iter().map(entry))
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .max_term_width(super::HELP_COLUMNS_MAX)
        .help_template("{all-args}");
    group.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_help_of_start_has_only_the_main_options_and_says_where_the_others_are() {
        let mut root = for_terminal(super::super::Arguments::command());
        let start = root.find_subcommand_mut("start").expect("there is one");
        let help = start.render_long_help().to_string();
        for spec in TABLE {
            let is_shown = help.contains(&format!("--{} <", spec.flag()));
            assert_eq!(is_shown, !spec.is_advanced(), "{}", spec.key);
        }
        assert!(
            help.contains("--config <FILE>") && help.contains("flotilla-start"),
            "{help}"
        );
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut root = super::super::Arguments::command();
        root.build();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands, "add each new command to GROUPS");
    }
}
