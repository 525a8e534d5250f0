//! `flotilla tenant`: declares its subcommands, and the layouts of those that only show a document.

mod change;
mod remove;

use super::layout::Part::{Each, Line, Table};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use super::watch::WatchArguments;
use clap::Subcommand;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

#[derive(Debug, Subcommand)]
pub(super) enum TenantCommand {
    /// Create a tenant, and print its new password.
    ///
    /// A tenant has its own 16 databases, channels, scripts, functions and ranges. Its applications need only the password.
    ///
    /// The password is printed only once, and is the only text on standard output. It is also printed if the outcome is
    /// unknown (exit code 7). The URL has the password only on a terminal and in JSON, so that it stays out of logs. Exits
    /// with code 4 if the tenant exists.
    ///
    /// Example: `flotilla tenant add pages --max-bytes 2GiB --cache`
    Add(change::AddArguments),
    /// List the tenants, with their sizes, limits and requests.
    ///
    /// A size is that of one replica, before compression. The rates cover the last 10 to 15 seconds, and the totals count from
    /// the start of each node. Exits with code 5 if a node does not respond.
    Ls(WatchArguments),
    /// Show the settings, the figures and the users of a tenant.
    Show {
        /// The name of the tenant.
        name: String,
        #[command(flatten)]
        watch: WatchArguments,
    },
    /// Change the limit, the kind or the password of a tenant.
    ///
    /// The name `default` stands for the keys outside all other tenants.
    Set(change::SetArguments),
    /// Give a tenant a new password while the old one still works.
    ///
    /// When all clients use the new password, repeat the command with --finish.
    Rotate(change::RotateArguments),
    /// Remove a tenant with its users, and delete its keys.
    ///
    /// The command waits until the keys are deleted. If it is interrupted, the nodes complete the deletion by themselves.
    Rm(remove::RemoveArguments),
}

pub(super) fn run(command: &TenantCommand, format: Format) -> Result<(), Failure> {
    match command {
        TenantCommand::Add(arguments) => change::add(arguments, format),
        TenantCommand::Ls(watch) => watch.show(&Query::Tenants { only: None }, LIST, format),
        TenantCommand::Show { name, watch } => {
            let only = Some(name.clone());
            watch.show(&Query::Tenants { only }, &[Each("items", TENANT)], format)
        }
        TenantCommand::Set(arguments) => change::set(arguments, format),
        TenantCommand::Rotate(arguments) => change::rotate(arguments, format),
        TenantCommand::Rm(arguments) => remove::run(arguments, format),
    }
}

const LIST: Layout = &[
    Table("items", COLUMNS),
    Each(
        "removed where keys",
        &[Line(
            "the removed tenant with the ID {id} still has {keys:count key} to delete",
        )],
    ),
];

const COLUMNS: &[Column] = &[
    left("NAME", "{name}"),
    right("ID", "{id}"),
    left("KIND", "{kind}"),
    right("KEYS", "{complete?}{keys}|>={keys}"),
    right("SIZE", "{complete?}{bytes:size}|>={bytes:size}"),
    right("LIMIT", "{maxBytes:size}|-"),
    right("USED", "{used:percent}|-"),
    right("RANGES", "{ranges}"),
    left("LEADERS", "{leaders?}{leaders}|none"),
    right("REQUESTS/S", "{requestsPerSecond:fixed}"),
    right("ERRORS", "{errors}"),
    right("CONNECTIONS", "{connections}"),
    right("EVICTIONS", "{evictions}"),
    right("REQUESTS", "{requests}").wide(),
    right("HITS", "{hits}").wide(),
    right("MISSES", "{misses}").wide(),
];

const TENANT: Layout = &[
    Line("name         {name}"),
    Line("id           {id}"),
    Line("kind         {kind}"),
    Line("size         [{complete=no?}at least ]{keys:count key} with {bytes:size}"),
    Line("limit        [{maxBytes:size}, of which {used:percent} are used|none]"),
    Line(
        "ranges       {ranges}[{leaders.1?}, led by nodes {leaders:list}|{leaders?}, led by node {leaders}]",
    ),
    Line("connections  {connections}"),
    Line("requests     {requests}, now {requestsPerSecond:fixed 1} per second"),
    Line("errors       {errors}, now {errorsPerSecond:fixed 1} per second"),
    Line("lookups      {hits} found, {misses} not found"),
    Line("evictions    {evictions}"),
    Line("{users?}users        {users:list}"),
];
