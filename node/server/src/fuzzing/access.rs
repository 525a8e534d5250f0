//! Fuzz targets for the table of users and the messages that carry it.

use crate::access::exchange::Message;
use crate::admin::inquiry::Question;
use flotilla_access::protocol::{Request, Response, TableCopy};
use flotilla_access::{Actor, DefaultUser, Edit, Policy, Port, Role, Setting, Table, UserChange};

/// Decodes a message between nodes, which contains a table in the form that the meta group and `access.json` store.
pub fn access_exchange(data: &[u8]) -> bool {
    let Some(message) = Message::decode(data) else {
        return false;
    };
    assert_eq!(Message::decode(&message.encode()), Some(message));
    true
}

/// Decodes a client's inquiry or a node's response. Applies an edit, and checks that the result can be stored.
pub fn access_request(data: &[u8]) -> bool {
    match serde_json::from_slice(data) {
        Ok(Question::Access {
            request: Request::Edit { edit, .. },
        }) => {
            if let Some(table) = applied(&edit) {
                assert_eq!(Table::decode(&table.encode()).ok(), Some(table));
            }
            true
        }
        Ok(_) => true,
        Err(_) => Response::decode(data).is_ok(),
    }
}

/// Returns valid inputs for [`access_exchange`].
pub fn access_exchange_seeds() -> Vec<Vec<u8>> {
    let message = |table| Message {
        version: 1,
        is_confirmed: true,
        table,
    };
    [None, applied(&edit())]
        .map(|table| message(table).encode().to_vec())
        .into()
}

/// Returns valid inputs for [`access_request`].
pub fn access_request_seeds() -> Vec<Vec<u8>> {
    let copy = TableCopy {
        table: applied(&edit()).expect("the edit is valid"),
        is_current: true,
        has_hashes: true,
    };
    let edits = [edit(), Edit::RemoveUsers(vec!["app".to_owned()]), Edit::Open];
    let requests = edits
        .into_iter()
        .map(|edit| Request::Edit { id: 1, edit })
        .chain([Request::Read]);
    requests
        .map(|request| request.encode())
        .chain([Response::Table(copy).encode()])
        .collect()
}

fn edit() -> Edit {
    Edit::SetUsers(vec![UserChange {
        name: "app".to_owned(),
        rules: ["on", ">seed", "%R~app:*", "&news", "+@read", "-keys", "db=0,1"]
            .map(str::to_owned)
            .into(),
        role: Setting::Set(Role::Viewer),
        certificate: Setting::Set("app".to_owned()),
        ..UserChange::default()
    }])
}

fn applied(edit: &Edit) -> Option<Table> {
    let actor = Actor {
        port: Port::Native,
        address: ([127, 0, 0, 1], 1).into(),
        user: "admin".to_owned(),
        certificate: None,
    };
    let policy = Policy::new(Table::default(), DefaultUser::Open);
    edit.apply(&policy, &actor, 1).ok().map(|(table, _)| table)
}
