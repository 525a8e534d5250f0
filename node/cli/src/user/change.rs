//! `flotilla user add`, `set`, `rotate` and `rm`, each of which changes one user.

use super::password::Password;
use super::{rules, show};
use crate::access_client::{
    self, change_item, edit, may_have_applied, report, unchanged, warn_of_unconfirmed,
};
use crate::connect::{ConnectArguments, with_client};
use crate::layout::Part::Line;
use crate::layout::{Layout, Style};
use crate::output::{self, Format};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args};
use flotilla_access::{Applied, Edit, Existence, Role, Setting, UserChange};
use flotilla_client::Client;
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
    /// The name of the user.
    name: String,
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
    /// The name of the user.
    name: String,
    /// Read the new password from this file, or from standard input with `-`, instead of generating it.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Remove all passwords except the newest.
    #[arg(long, conflicts_with = "password_file")]
    finish: bool,
    #[command(flatten)]
    connection: ConnectArguments,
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

fn setting<T>(value: Option<T>, clears: bool) -> Setting<T> {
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
        name: user.name.clone(),
        existence: Existence::Absent,
        rules: rules.chain(password.as_ref().map(Password::rule)).collect(),
        role: setting(user.role, false),
        certificate: setting(user.certificate(), false),
        ..UserChange::default()
    };
    let output = Output::new(&user.name, password, format);
    with_client(connection, async |client| {
        match output.submit(client, change).await {
            Ok(applied) => output.report(&applied, added_layout(user)),
            Err(failure) if failure.code == Code::Conflict && arguments.if_not_exists => {
                let table = access_client::table(client).await?.table;
                if !table.users.contains_key(&user.name) {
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
        name: user.name.clone(),
        existence: Existence::Present,
        rules,
        role: setting(user.role, arguments.no_role),
        certificate: setting(user.certificate(), arguments.no_cert),
        ..UserChange::default()
    };
    let output = Output::new(&user.name, password, format);
    with_client(connection, async |client| {
        let applied = output.submit(client, change).await?;
        output.report(&applied, &[Line(CHANGED)])?;
        // The result of rules is not obvious, because they add to the old ones. The read fails if the caller has
        // just removed its own role.
        if format != Format::Json
            && let Ok(copy) = access_client::table(client).await
            && let Some(stored) = copy.table.users.get(&user.name)
        {
            output.describe(&show::details(&user.name, stored));
        }
        Ok(())
    })
}

pub(super) fn rotate(arguments: &RotateArguments, format: Format) -> Result<(), Failure> {
    let name = &arguments.name;
    let file = arguments.password_file.as_deref();
    let password = (!arguments.finish).then(|| Password::new(file)).transpose()?;
    let change = UserChange {
        name: name.clone(),
        existence: Existence::Present,
        rules: password.iter().map(Password::rule).collect(),
        keep_newest_password: arguments.finish,
        ..UserChange::default()
    };
    let output = Output::new(name, password, format);
    with_client(&arguments.connection, async |client| {
        let applied = output.submit(client, change).await?;
        let layout: Layout = if arguments.finish {
            &[Line(ROTATED)]
        } else {
            &[Line(ROTATING)]
        };
        output.report(&applied, layout)
    })
}

pub(super) fn remove(name: &str, connection: &ConnectArguments, format: Format) -> Result<(), Failure> {
    let change = Edit::RemoveUsers(vec![name.to_owned()]);
    let applied = with_client(connection, async |client| edit(client, change).await)?;
    if applied.count == 0 {
        return Err(show::no_such_user(name));
    }
    report(
        &applied,
        json!({ "user": name }),
        &[Line("removed the user {user}")],
        format,
    );
    Ok(())
}

/// The output of a command that may generate a password. If it does, standard output gets nothing but that
/// password, so that a script can capture it.
struct Output<'a> {
    user: &'a str,
    generated: Option<String>,
    format: Format,
}

impl<'a> Output<'a> {
    fn new(user: &'a str, password: Option<Password>, format: Format) -> Output<'a> {
        Output {
            user,
            generated: password.and_then(|password| password.generated),
            format,
        }
    }

    /// Applies `change`. If the outcome is unknown, it prints the generated password, which may be valid now.
    async fn submit(&self, client: &Client, change: UserChange) -> Result<Applied, Failure> {
        let outcome = edit(client, Edit::SetUsers(vec![change])).await;
        let Err(failure) = &outcome else {
            return outcome;
        };
        let Some(password) = self.generated.as_ref().filter(|_| may_have_applied(failure)) else {
            return outcome;
        };
        let item = json!({ "user": self.user, "password": password, "changed": null });
        self.format.print("AccessChangeList", item, &[Line("{password}")]);
        Err(failure.clone().hint(format!(
            "keep the password on standard output; when the cluster is healthy, check with `flotilla user show {}`",
            self.user
        )))
    }

    /// Prints the result. Fails if a generated password was stored, but could not be written.
    fn report(&self, applied: &Applied, layout: Layout) -> Result<(), Failure> {
        let password = self.generated.as_ref().filter(|_| applied.count > 0);
        let details = json!({ "user": self.user, "password": password });
        if self.format == Format::Json {
            report(applied, details, layout, self.format);
        } else {
            self.describe(&Style::from(self.format).render(&change_item(applied, details), layout));
            password.into_iter().for_each(|password| output::print(password));
            warn_of_unconfirmed(applied);
        }
        if password.is_some() && output::ended().is_some() {
            let message = "the password was stored, but could not be written to standard output";
            let hint = format!("generate another one with `flotilla user rotate {}`", self.user);
            return Err(Failure::new(Code::Failed, message).hint(hint));
        }
        Ok(())
    }

    fn describe(&self, text: &str) {
        match self.generated {
            Some(_) => output::remark(text),
            None => output::print(text),
        }
    }
}
