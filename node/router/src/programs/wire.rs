//! The encoding of the scripts that a node delegates to the leader of their range.

use flotilla_kv::Slice;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The scripts of one batch, in the order in which they must take effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptBatch<'a> {
    /// The time within which the leader must have run the scripts, in milliseconds.
    pub timeout_ms: u32,
    /// The users of the calls.
    #[serde(borrow)]
    pub users: Vec<ScriptUser<'a>>,
    /// The calls.
    pub calls: Vec<ScriptCall<'a>>,
    /// Whether the batch has unrelated scripts, so that none may take long or wait for a reservation.
    pub is_mixed: bool,
}

/// A user as the client's node knows it. The leader's table of users may be older or newer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptUser<'a> {
    /// The user's name.
    pub name: &'a str,
    /// The user's rights as ACL rules, or `None` if the user has all rights.
    pub rules: Option<String>,
}

/// One EVAL, EVALSHA, FCALL or read-only form of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptCall<'a> {
    /// The index of the client's user in `ScriptBatch::users`.
    pub user: usize,
    /// The client's address.
    pub client: SocketAddr,
    /// The database that the client has selected.
    pub database: flotilla_kv::database::DatabaseId,
    /// Whether the reply must be encoded in RESP3.
    pub is_resp3: bool,
    /// The number of declared keys.
    pub keys: usize,
    /// The command's name and its arguments, with the keys in their stored form.
    #[serde(borrow)]
    pub arguments: Vec<Slice<'a>>,
}

impl<'a> ScriptBatch<'a> {
    /// Returns the bytes that are sent to the leader.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("plain data always encodes")
    }

    /// Returns `None` unless `bytes` hold at least one call, and every call has a user.
    pub fn decode(bytes: &'a [u8]) -> Option<ScriptBatch<'a>> {
        let batch: ScriptBatch<'a> = postcard::from_bytes(bytes).ok()?;
        let have_users = batch.calls.iter().all(|call| call.user < batch.users.len());
        (have_users && !batch.calls.is_empty()).then_some(batch)
    }
}
