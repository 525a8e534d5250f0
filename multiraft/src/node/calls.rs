//! What one node asks of another, or of itself, and the bytes of that: the length of the head in four bytes, big endian, the encoded head,
//! and a body, which is not encoded a second time. Versions that follow add variants, and fields that have defaults.

use super::Error;
use super::codec::{decode, encode_plain};
use super::members::Goal;
use super::roster::Known;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use raft_core::ReadPolicy;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Most bytes of a body: with its head it fits into a call.
pub(super) const BODY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - 1024;

/// The head of a call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The body is the payload.
    Write(GroupId),
    /// The body is the query.
    Read(GroupId, ReadPolicy),
    Members(GroupId),
    Change(GroupId, Vec<(NodeId, Goal)>),
    Transfer(GroupId, NodeId),
    /// May these nodes found the group? Until further notice no others will.
    Promise(GroupId, BTreeSet<NodeId>),
    /// All agreed: make your replica.
    Bear(GroupId, BTreeSet<NodeId>),
    /// Fails if a group here has this node as a member.
    Release(NodeId),
    Learn(Known),
}

/// Why a node did not do it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Miss {
    /// It has no replica of the group.
    NoReplica,
    /// It does not lead, and knows who does.
    Leader(NodeId),
    /// Not now, for this reason; it had no effect.
    Later(String),
    /// It was not asked, for this reason.
    Unreachable(String),
    Failed(Error),
}

impl From<Error> for Miss {
    fn from(error: Error) -> Miss {
        Miss::Failed(error)
    }
}

/// What one node made of a request.
pub(super) type Attempt = Result<Bytes, Miss>;

pub(super) fn pack<H: Serialize>(head: &H, body: &[u8]) -> Bytes {
    let head = encode_plain(head);
    let length = u32::try_from(head.len()).expect("heads are small");
    [&length.to_be_bytes(), &head[..], body].concat().into()
}

pub(super) fn unpack<H: DeserializeOwned>(call: &Bytes) -> Result<(H, Bytes), Error> {
    let parts = call
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_be_bytes(*length) as usize));
    let (head, body) = parts.ok_or_else(|| Error::Encoding("a call ends too early".to_owned()))?;
    Ok((decode(head)?, call.slice_ref(body)))
}

pub(super) fn pack_attempt(attempt: &Attempt) -> Bytes {
    match attempt {
        Ok(body) => pack(&Ok::<(), &Miss>(()), body),
        Err(miss) => pack(&Err::<(), _>(miss), &[]),
    }
}

pub(super) fn unpack_attempt(reply: &Bytes) -> Attempt {
    let (head, body) = unpack::<Result<(), Miss>>(reply).map_err(|_| Error::Unknown)?;
    head.map(|()| body)
}
