//! Lists the commands in `flotilla --help` under a heading for each task, because clap has only one list.
//!
//! Only the template of the main help changes. The commands stay visible, so the manual pages, the completions
//! and the reference include them.

use clap::Command;
use std::fmt::Write as _;

/// The headings, each with the names of its commands. Every command belongs to exactly one.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a cluster", &["dev", "start", "init"]),
    ("Read and write data", &["kv", "feed", "import", "export"]),
    ("Monitor and measure", &["status", "top", "slow", "txn", "bench"]),
    (
        "Manage nodes and ranges",
        &["node", "range", "balance", "ops", "meta"],
    ),
    ("Back up and recover", &["backup", "restore", "debug"]),
    ("Control access", &["cert", "user", "access"]),
    ("Get help", &["completions", "man", "help"]),
];

/// The summary of the command `help`, which clap adds only when it parses the arguments.
const HELP_ABOUT: &str = "Print this message or the help of the given command";

/// Returns `root` with a help text that lists its commands by task.
pub(super) fn grouped(root: Command) -> Command {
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
