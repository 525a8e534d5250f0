//! `flotilla user add`, `set`, `rotate` and `rm`, each of which changes one user.

use super::name::UserName;
use super::password::Password;
use super::password_output::PasswordOutput;
use super::{rules, show};
use crate::access_client::{self, edit, report, unchanged};
use crate::connect::{ConnectArguments, with_client};
use crate::layout::Layout;
use crate::layout::Part::Line;
use crate::output::{self, Format};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args};
use flotilla_access::{Edit, Existence, Role, Setting, UserChange};
use flotilla_config::exit::{Code, Failure};
use serde_json::json;
use std::path::PathBuf;
use transport_quic::internal::CLIENT_PREFIX;

/// The rules that remove all rights of a user, and keep its passwords.
const RESET_RIGHTS: [&str; 4] = ["nocommands", "resetkeys", "resetchannels", "alldbs"];

const EXISTS: &str = "the user {user} exists already: nothing was changed";
const CHANGED: &str =
    "{changed?}changed the user {user}|the user {user} is already as requested: nothing was changed";
const ROTATING: &str = "{changed?}added a password to the user {user}; when all clients use it, run \
    `flotilla user rotate {user} --finish`|this is already the newest password of the user {user}: nothing was changed";
const ROTATED: &str =
    "the user {user} [{changed?}now has only its newest password|has no old password: nothing was changed]";

/// The flags that `add` and `set` share.
#[derive(Debug, Args)]
struct UserArguments {
    #[command(flatten)]
    name: UserName,
    /// Redis ACL rules for commands, keys and databases, such as '~app:* +@read'.
    #[arg(long, value_name = "RULES", allow_hyphen_values = true)]
    rules: Vec<String>,
    /// The role, which permits requests about the cluster through the command line, native clients and HTTP.
    #[arg(long, value_parser = PossibleValuesParser::new(Role::ALL.map(Role::name)).try_map(|name| name.parse::<Role>()))]
    role: Option<Role>,
    /// Log the user in by the certificates from `flotilla cert client --name NAME`.
    #[arg(long, value_name = "NAME", value_parser = certificate_name)]
    cert_name: Option<String>,
    /// Read the user's only password from this file, or from standard input with `-`. It needs at least 16 bytes.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Give the user no password, so that only its certificate logs it in.
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    #[command(flatten)]
    user: UserArguments,
    /// Succeed, change nothing and print no password if the user exists.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args([
    "rules", "reset_rules", "role", "no_role", "cert_name", "no_cert", "password_file", "no_password", "new_password",
]))]
pub(crate) struct SetArguments {
    #[command(flatten)]
    user: UserArguments,
    /// Replace all passwords with a generated one, and print it. `flotilla user rotate` avoids failed logins.
    #[arg(long, conflicts_with_all = ["password_file", "no_password"])]
    new_password: bool,
    /// Remove the rules for commands, keys, channels and databases before --rules applies.
    #[arg(long)]
    reset_rules: bool,
    /// Remove the role.
    #[arg(long, conflicts_with = "role")]
    no_role: bool,
    /// Remove the certificate name. Certificates with that name are then refused.
    #[arg(long, conflicts_with = "cert_name")]
    no_cert: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArguments {
    #[command(flatten)]
    name: UserName,
    #[command(flatten)]
    rotation: RotationArguments,
    #[command(flatten)]
    connection: ConnectArguments,
}

/// The flags that the rotations of users and of tenants share.
#[derive(Debug, Args)]
pub(crate) struct RotationArguments {
    /// Read the new password from this file, or from standard input with `-`, instead of generating it.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Remove all passwords except the newest.
    #[arg(long, conflicts_with = "password_file")]
    pub(crate) finish: bool,
}

impl RotationArguments {
    /// Completes `change` to this step of the rotation, and returns it with the new password, if it adds one.
    pub(crate) fn edit(&self, change: UserChange) -> Result<(Edit, Option<Password>), Failure> {
        let file = self.password_file.as_deref();
        let password = (!self.finish).then(|| Password::new(file)).transpose()?;
        let change = UserChange {
            rules: password.iter().map(Password::rule).collect(),
            keep_newest_password: self.finish,
            ..change
        };
        Ok((Edit::SetUsers(vec![change]), password))
    }
}

/// Rejects a path, because the other flags for certificates take files, and this name would never match.
fn certificate_name(text: &str) -> Result<String, &'static str> {
    if text.contains('/') || [".crt", ".pem"].iter().any(|ending| text.ends_with(ending)) {
        Err("expected the name that was given to `flotilla cert client --name`, not a file")
    } else {
        Ok(text.to_owned())
    }
}

impl UserArguments {
    /// Returns the value of `--cert-name`. Warns about a name that probably matches no certificate, because the
    /// intended certificate would then stay an admin.
    fn certificate(&self) -> Option<String> {
        let name = self.cert_name.as_deref()?;
        let usual = name
            .strip_prefix(CLIENT_PREFIX)
            .unwrap_or(name)
            .to_ascii_lowercase();
        if usual != name {
            output::remark(&format!(
                "warning: --cert-name {name} does not match a certificate from `flotilla cert client --name {usual}`; \
                 check it with `flotilla user whoami`"
            ));
        }
        Some(name.to_owned())
    }
}

/// Returns the change of a field that one flag sets to `value`, and another one `clears`.
pub(crate) fn setting<T>(value: Option<T>, clears: bool) -> Setting<T> {
    match value {
        Some(value) => Setting::Set(value),
        None if clears => Setting::Clear,
        None => Setting::Keep,
    }
}

pub(super) fn add(arguments: &AddArguments, format: Format) -> Result<(), Failure> {
    let AddArguments { user, connection, .. } = arguments;
    let given = rules::of_arguments(&user.rules)?;
    let has_login = given
        .iter()
        .any(|rule| rule.starts_with('#') || rule.eq_ignore_ascii_case("nopass"));
    let needs_password = user.password_file.is_some() || !(user.no_password || has_login);
    let password = needs_password
        .then(|| Password::new(user.password_file.as_deref()))
        .transpose()?;
    let rules = ["on".to_owned()].into_iter().chain(given);
    let change = UserChange {
        rules: rules.chain(password.as_ref().map(Password::rule)).collect(),
        role: setting(user.role, false),
        certificate: setting(user.certificate(), false),
        ..user.name.change(Existence::Absent)
    };
    let name = user.name.full();
    let output = PasswordOutput::new("user", &name, password, format);
    with_client(connection, async |client| {
        match output.submit(client, Edit::SetUsers(vec![change])).await {
            Ok(applied) => output.report(&applied, added_layout(user)),
            Err(failure) if failure.code == Code::Conflict && arguments.if_not_exists => {
                let table = access_client::table(client).await?.table;
                if !table.users.contains_key(&name) {
                    return Err(failure);
                }
                output.report(&unchanged(table.version), &[Line(EXISTS)])
            }
            Err(failure) => Err(failure),
        }
    })
}

fn added_layout(user: &UserArguments) -> Layout {
    match (user.role, &user.cert_name) {
        (None, _) if user.rules.is_empty() => &[Line(
            "added the user {user}; it can do nothing until `flotilla user set` gives it --rules or --role",
        )],
        (Some(_), None) => &[Line(
            "added the user {user}; without --cert-name, its role applies only to the HTTP port",
        )],
        _ => &[Line("added the user {user}")],
    }
}

pub(super) fn set(arguments: &SetArguments, format: Format) -> Result<(), Failure> {
    let SetArguments { user, connection, .. } = arguments;
    let given = rules::of_arguments(&user.rules)?;
    let needs_password = arguments.new_password || user.password_file.is_some();
    let password = needs_password
        .then(|| Password::new(user.password_file.as_deref()))
        .transpose()?;
    let mut rules = Vec::new();
    if arguments.reset_rules {
        rules.extend(RESET_RIGHTS.map(str::to_owned));
    }
    rules.extend((needs_password || user.no_password).then(|| "resetpass".to_owned()));
    rules.extend(given.into_iter().chain(password.as_ref().map(Password::rule)));
    let change = UserChange {
        rules,
        role: setting(user.role, arguments.no_role),
        certificate: setting(user.certificate(), arguments.no_cert),
        ..user.name.change(Existence::Present)
    };
    let name = user.name.full();
    let output = PasswordOutput::new("user", &name, password, format);
    with_client(connection, async |client| {
        let applied = output.submit(client, Edit::SetUsers(vec![change])).await?;
        output.report(&applied, &[Line(CHANGED)])?;
        // The result of rules is not obvious, because they add to the old ones. The read fails if the caller has
        // just removed its own role.
        if format != Format::Json
            && let Ok(copy) = access_client::table(client).await
            && let Some(stored) = copy.table.users.get(&name)
        {
            output.describe(&show::details(&name, stored));
        }
        Ok(())
    })
}

pub(super) fn rotate(arguments: &RotateArguments, format: Format) -> Result<(), Failure> {
    let name = arguments.name.full();
    let (change, password) = arguments
        .rotation
        .edit(arguments.name.change(Existence::Present))?;
    let output = PasswordOutput::new("user", &name, password, format);
    with_client(&arguments.connection, async |client| {
        let applied = output.submit(client, change).await?;
        let layout: Layout = if arguments.rotation.finish {
            &[Line(ROTATED)]
        } else {
            &[Line(ROTATING)]
        };
        output.report(&applied, layout)
    })
}

pub(super) fn remove(user: &UserName, connection: &ConnectArguments, format: Format) -> Result<(), Failure> {
    let name = user.full();
    let applied = with_client(connection, async |client| {
        // Without the tenant, the full name could be that of a user of the default tenant.
        if user.has_tenant() {
            user.find(&access_client::table(client).await?.table)?;
        }
        edit(client, Edit::RemoveUsers(vec![name.clone()])).await
    })?;
    if applied.count == 0 {
        return Err(user.not_found());
    }
    report(
        &applied,
        json!({ "user": name }),
        &[Line("removed the user {user}")],
        format,
    );
    Ok(())
}
