//! `flotilla user`: manages the users of a cluster.

mod acl_file;
mod change;
mod export;
#[cfg(feature = "fuzzing")]
mod fuzzing;
mod import;
mod name;
mod password;
mod password_output;
mod rules;
mod show;

pub(super) use change::{RotationArguments, setting};
pub(super) use export::export_text;
pub(super) use import::Plan as UserImport;
pub(super) use password::Password;
pub(super) use password_output::PasswordOutput;

use super::connect::ConnectArguments;
use super::output::Format;
use clap::{Args, Subcommand};
use flotilla_config::exit::Failure;

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Create a user, and print its new password.
    ///
    /// The password is printed only once, and is the only text on standard output. It is also printed if the outcome
    /// is unknown (exit code 7). Exits with code 4 if the user exists.
    ///
    /// The rules of the example suit most applications, including job queues and Sentinel clients.
    ///
    /// Example: `flotilla user add app --rules '~* &* +@all -@dangerous +flushdb +info +role +client|list'`
    Add(change::AddArguments),
    /// List the users.
    Ls {
        /// List only the users of this tenant.
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Show the rules, the role and the certificate name of a user.
    Show(NameArguments),
    /// Change a user. The change also applies to its open connections.
    ///
    /// As with ACL SETUSER, --rules applies to the user's present rules. Add --reset-rules to replace them.
    Set(change::SetArguments),
    /// Give a user a new password while the old one still works.
    ///
    /// When all clients use the new password, repeat the command with --finish.
    Rotate(change::RotateArguments),
    /// Remove a user. Its connections lose access, and its certificate is refused from then on.
    Rm(NameArguments),
    /// Show the user and the role of this command's certificate.
    Whoami(ConnectArguments),
    /// Create the users of a Redis ACL file.
    ///
    /// Also reads the `user` lines of a redis.conf, and the output of ACL LIST or `flotilla user export`. It imports
    /// all users or none. Exits with code 2 if a line is invalid, and with code 4 if a user exists with other settings
    /// and --replace is missing. Users that the file does not name are kept. The missing tenants of an export are created
    /// without keys.
    Import(import::ImportArguments),
    /// Write all users in the form that `flotilla user import` reads.
    ///
    /// The lines hold the tenants, the rules, the roles, the certificate names and the hashes of the passwords, so keep them secret.
    /// Needs the role backup or admin.
    Export(export::ExportArguments),
}

#[derive(Debug, Args)]
pub(super) struct NameArguments {
    #[command(flatten)]
    name: name::UserName,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(command: &UserCommand, format: Format) -> Result<(), Failure> {
    match command {
        UserCommand::Add(arguments) => change::add(arguments, format),
        UserCommand::Ls { tenant, connection } => show::list(tenant.as_deref(), connection, format),
        UserCommand::Show(NameArguments { name, connection }) => show::show(name, connection, format),
        UserCommand::Set(arguments) => change::set(arguments, format),
        UserCommand::Rotate(arguments) => change::rotate(arguments, format),
        UserCommand::Rm(NameArguments { name, connection }) => change::remove(name, connection, format),
        UserCommand::Whoami(connection) => show::whoami(connection, format),
        UserCommand::Import(arguments) => import::run(arguments, format),
        UserCommand::Export(arguments) => export::run(arguments, format),
    }
}
