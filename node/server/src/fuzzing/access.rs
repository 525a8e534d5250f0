//! Fuzz targets for the table of users and the messages that carry it.

use crate::access::exchange::Message;
use crate::admin::documents::{Document, DocumentRequest};
use crate::admin::inquiry::Question;
use flotilla_access::protocol::{Request, Response, TableCopy};
use flotilla_access::{Actor, DefaultUser, Edit, KeyNames, Policy, Port, Role, Setting, Table, UserChange};
use flotilla_config::exit::Failure;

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
        Err(_) => Response::decode(data).is_ok() || document_message(data),
    }
}

/// Decodes the request for a document, or the response. A request must need the same right after a round trip.
fn document_message(data: &[u8]) -> bool {
    let Ok(request) = serde_json::from_slice::<DocumentRequest>(data) else {
        return serde_json::from_slice::<Result<Document, Failure>>(data).is_ok();
    };
    let again: DocumentRequest =
        serde_json::from_value(serde_json::json!(request)).expect("it was just encoded");
    assert_eq!(
        again.document.need(&KeyNames::None),
        request.document.need(&KeyNames::None)
    );
    true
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
        .chain([
            br#"{"document":{"name":"slow","limit":9,"slowest":false,"reset":true},"timeout":[5,0]}"#
                .to_vec(),
            br#"{"Ok":{"json":{"items":[]},"remarks":[],"failure":null}}"#.to_vec(),
        ])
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
