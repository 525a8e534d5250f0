//! The requests with which the command line reads and edits the table.
//!
//! A request travels as JSON in the native protocol's `Inquire`, and the response is JSON too. A node that is
//! too old for users rejects the request as malformed. A client that lacks the right gets the native protocol's
//! denial instead of a [`Response`].

use crate::edit::{Applied, Edit, EditError};
use crate::role::{Right, Role};
use crate::table::Table;
use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request about access control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Asks which user the client's certificate belongs to. The response is `Identity`.
    WhoAmI,
    /// Reads the table. The response is `Table`.
    Read,
    /// Asks every node for its version of the table. The response is `Nodes`.
    Nodes,
    /// Changes the table. The response is `Edited`.
    Edit {
        /// A random number. Repeating the request with the same number does not repeat the change.
        id: u64,
        /// The change.
        edit: Edit,
    },
}

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// The client's identity.
    Identity(Identity),
    /// The table.
    Table(TableCopy),
    /// The state of each node, by ID. It is `None` if the node did not respond or is too old.
    Nodes(BTreeMap<u64, Option<NodeAccess>>),
    /// The result of an edit.
    Edited(Result<Applied, EditError>),
    /// The node has no copy of the table, and cannot get one from the meta group.
    TableMissing,
}

/// The identity of a native client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The user that names the client's certificate, if there is one.
    pub user: Option<String>,
    /// The name in the certificate, such as `client-cli` or `node-1`.
    pub certificate: String,
    /// The client's role.
    pub role: Option<Role>,
    /// The user's rules for commands and keys, or `None` if no user names the certificate.
    pub rules: Option<String>,
    /// The user's tenant.
    #[serde(default, skip_serializing_if = "TenantId::is_default")]
    pub tenant: TenantId,
    /// Whether access is strict.
    pub strict: bool,
}

/// The table as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TableCopy {
    /// The table. It lacks the user `default` while that comes from the options of each node.
    pub table: Table,
    /// Whether the meta group has confirmed that this is the newest version.
    pub is_current: bool,
    /// Whether the hashes of passwords are real. Only the roles `backup` and `admin` get them.
    pub has_hashes: bool,
}

/// The state of access control on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeAccess {
    /// The version of the node's table.
    pub version: u64,
    /// The client certificates that have had access since the node started, although no user names them.
    /// Each name has the address of its latest connection.
    pub unnamed: BTreeMap<String, String>,
}

/// The JSON form of a request, which has the tag that all inquiries have.
#[derive(Serialize)]
struct Inquiry<'a> {
    ask: &'static str,
    request: &'a Request,
}

impl Request {
    /// Returns the right that the client needs.
    pub fn right(&self) -> Right {
        match self {
            Request::WhoAmI => Right::Connect,
            Request::Read | Request::Nodes => Right::Inspect,
            Request::Edit { .. } => Right::Administer,
        }
    }

    /// Encodes the request for `Client::inquire`.
    pub fn encode(&self) -> Vec<u8> {
        let inquiry = Inquiry {
            ask: "access",
            request: self,
        };
        serde_json::to_vec(&inquiry).expect("plain data always has a JSON form")
    }
}

impl Response {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data always has a JSON form")
    }

    /// Decodes the result of `Client::inquire`.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a response that this version knows.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Response> {
        serde_json::from_slice(bytes)
    }
}
