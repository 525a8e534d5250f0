//! `flotilla user ls`, `show` and `whoami`. None of them prints the hash of a password.

use super::acl_file;
use super::name::{DEFAULT_FROM_OPTIONS, UserName};
use crate::access_client::{self, warn_if_stale};
use crate::connect::{ConnectArguments, with_client};
use crate::inquire;
use crate::layout::Part::{Line, Table};
use crate::layout::{Column, Layout, Style, left, right};
use crate::output::Format;
use flotilla_access::{DEFAULT_USER, User};
use flotilla_config::exit::Failure;
use flotilla_kv::database::TenantId;
use flotilla_server::admin::documents::Document;
use flotilla_server::admin::documents::tenants::no_such_tenant;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    left("NAME", "{name}"),
    left("STATE", "{enabled?}on|off"),
    right("PASSWORDS", "{nopass?}nopass|{passwords}"),
    left("ROLE", "{role}|-"),
    left("CERTIFICATE", "{certificate}|-"),
    left("RULES", "{rules}"),
];

const USER: Layout = &[
    Line("name         {name}"),
    Line("tenant       {tenant}"),
    Line("state        [{enabled?}on|off]"),
    Line("passwords    [{nopass?}nopass|{passwords}]"),
    Line("role         [{role}|-]"),
    Line("certificate  [{certificate}|-]"),
    Line("rules        {rules}"),
];

const IDENTITY: Layout = &[
    Line("user         [{user}|-]"),
    Line("certificate  {certificate}"),
    Line("role         [{role}|-]"),
    Line("rules        {rules}"),
    Line("access       {strict:access}"),
];

/// Returns the table, and warns if it may be out of date.
fn read(connection: &ConnectArguments) -> Result<flotilla_access::Table, Failure> {
    let copy = with_client(connection, access_client::table)?;
    warn_if_stale(&copy);
    Ok(copy.table)
}

/// Lists all users, or those of the tenant `only`.
pub(super) fn list(only: Option<&str>, connection: &ConnectArguments, format: Format) -> Result<(), Failure> {
    let table = read(connection)?;
    let only = only
        .map(|name| table.tenant(name).ok_or_else(|| no_such_tenant(name)))
        .transpose()?;
    let is_listed = |id: TenantId| only.is_none_or(|tenant| tenant.id == id);
    let users = table.users.iter().filter(|(_, user)| is_listed(user.tenant));
    let mut document = Document::new("UserList", users.map(|(name, user)| item(name, user)));
    if is_listed(TenantId::DEFAULT) && !table.users.contains_key(DEFAULT_USER) {
        document.remarks.push(DEFAULT_FROM_OPTIONS.to_owned());
    }
    inquire::print(document, &[Table("items", COLUMNS)], format)
}

pub(super) fn show(name: &UserName, connection: &ConnectArguments, format: Format) -> Result<(), Failure> {
    let table = read(connection)?;
    format.print("UserList", item(&name.full(), name.find(&table)?), USER);
    Ok(())
}

/// Describes a user with one line for each column of the list.
pub(super) fn details(name: &str, user: &User) -> String {
    Style::from(Format::Table).render(&item(name, user), USER)
}

fn item(name: &str, user: &User) -> Value {
    let mut item = json!({
        "name": name,
        "enabled": user.enabled,
        "nopass": user.nopass,
        "passwords": user.passwords.len(),
        "role": user.role,
        "certificate": user.certificate,
        "rules": user.rights,
    });
    if let Some(tenant) = acl_file::tenant_of(name, user) {
        item["tenant"] = json!(tenant);
    }
    item
}

pub(super) fn whoami(connection: &ConnectArguments, format: Format) -> Result<(), Failure> {
    let identity = with_client(connection, access_client::identity)?;
    format.print("IdentityList", json!(identity), IDENTITY);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Part::Each;
    use crate::tests::{golden, rendered};
    use crate::user::rules;
    use flotilla_access::Role;
    use flotilla_access::protocol::Identity;

    fn render_list(table: &flotilla_access::Table, format: Format) -> String {
        let items = table.users.iter().map(|(name, user)| item(name, user));
        rendered(
            &Document::new("UserList", items),
            &[Table("items", COLUMNS)],
            format,
            0,
        )
    }

    fn render_identity(identity: &Identity, format: Format) -> String {
        rendered(
            &Document::new("IdentityList", [json!(identity)]),
            &[Each("items", IDENTITY)],
            format,
            0,
        )
    }

    #[test]
    fn direction_marks_are_escaped_except_in_json() {
        let name = "a\u{202e}b";
        let mut user = User::default();
        rules::apply(&mut user, &["~\u{202e}*"]).unwrap();
        let table = flotilla_access::Table {
            users: [(name.to_owned(), user.into())].into(),
            ..Default::default()
        };
        let text = render_list(&table, Format::Table);
        assert!(text.is_ascii() && text.contains(r"a\xe2\x80\xaeb"), "{text}");
        let json: Value = serde_json::from_str(&render_list(&table, Format::Json)).unwrap();
        assert_eq!(json["items"][0]["name"], name);
    }

    #[test]
    fn output_matches_the_golden_file() {
        let mut app = User::default();
        let mut oncall = User::default();
        rules::apply(
            &mut app,
            &["on", ">old", ">new", "~app:*", "+@all", "-@dangerous"],
        )
        .unwrap();
        oncall.role = Some(Role::Operator);
        oncall.certificate = Some("oncall".to_owned());
        let table = flotilla_access::Table {
            users: [
                ("app".to_owned(), app.into()),
                ("oncall".to_owned(), oncall.into()),
            ]
            .into(),
            ..Default::default()
        };
        let identity = Identity {
            user: Some("oncall".to_owned()),
            certificate: "client-oncall".to_owned(),
            role: Some(Role::Operator),
            rules: Some("-@all".to_owned()),
            tenant: TenantId::DEFAULT,
            strict: true,
        };
        let texts = [
            render_list(&table, Format::Table),
            render_list(&table, Format::Json),
            details("app", &table.users["app"]),
            render_identity(&identity, Format::Table),
            render_identity(&identity, Format::Json),
        ];
        golden("users.txt", &texts.join("\n\n"));
    }
}
