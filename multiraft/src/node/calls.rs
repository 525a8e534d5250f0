//! Defines the requests that a node sends to other nodes or to itself, and their encoding.
//!
//! A call consists of the length of the header (4 bytes, big endian), the encoded header, and a body that is
//! not encoded a second time. Later versions may add variants, and fields that have defaults.

use super::Error;
use super::codec::{decode, encode_plain};
use super::roster::Known;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::parts::CallFault;
use crate::types::{EntryId, GroupId, Membership, NodeId, Term};
use bytes::Bytes;
use raft_core::{ReadPolicy, Status};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The desired role of a node in a membership change.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Goal {
    /// Adds the node as a learner, unless it is already a member.
    Member,
    Voter,
    Learner,
    Gone,
}

/// The maximum size of a call's body in bytes, which leaves space for the header within the payload limit.
pub(super) const BODY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - 1024;

/// The header of a call, which identifies the requested operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Replicates a command in the group. The call's body is the entry's payload.
    Write(GroupId),
    /// Reads from the group. The call's body is the encoded query.
    Read(GroupId, ReadPolicy),
    Members(GroupId),
    Change(GroupId, Vec<(NodeId, Goal)>),
    Transfer(GroupId, NodeId),
    /// Asks the receiver to promise that, for `PROMISE_TIME`, only these nodes may bootstrap the group.
    Promise(GroupId, BTreeSet<NodeId>),
    /// Makes the receiver create its replica of a new group with the given founders. It is sent after the
    /// `Promise` requests have succeeded.
    Bear(GroupId, BTreeSet<NodeId>),
    /// Checks that the given node can be forgotten. Fails if it is a member of any group on the receiver.
    Release(NodeId),
    Learn(Known),
    /// Replicates entries that are safe to repeat. The call's body is a list of their payloads.
    Batch(GroupId),
    /// Makes exactly these members the voters. Other voters get the given role.
    SetVoters(GroupId, BTreeSet<NodeId>, Goal),
    /// Asks for a [`ReplicaReport`].
    Report(GroupId),
    /// Makes the receiver append the membership of a forced removal.
    Force(GroupId, ForcedEntry),
    /// Asks for the newest durable record of the receiver's log.
    LastRecord,
    /// Makes a founder's promise durable and permanent.
    Bind(GroupId, BTreeSet<NodeId>),
    /// Asks for the status of the receiver's replica, if it has one.
    Status(GroupId),
    /// Asks for the time that the receiver's machine has recently taken for one command of the group.
    CommandTime(GroupId),
    /// Asks whether the receiver has a replica of any group.
    HasGroups,
    /// Makes the receiver's replica of a new group start its first election.
    Campaign(GroupId),
    /// Replicates the deletion of the group.
    Delete(GroupId),
    /// Destroys the receiver's replica of a group whose deletion is committed.
    Destroy(GroupId),
    /// Asks for the receiver's [`Trace`] of each group.
    Traces(Vec<GroupId>),
    /// Asks for the memberships of all replicas on the receiver.
    Survey,
    /// Asks the leader of the meta group to choose the founders of a new group.
    Place(GroupId),
    /// Replicates several commands, which may be for different groups (`write_lists.rs`).
    Writes,
    /// Asks for the outcomes that the reply to `Writes`, or to an earlier `Collect`, has left.
    Collect(u64),
}

/// The evidence that a node has of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Trace {
    None,
    /// The group may be about to be founded.
    Founding,
    Replica,
    /// The node's replica was removed from the group.
    Removed,
    /// The node's replica was destroyed together with the group.
    Deleted,
}

/// A node's part of a group, as it reports it for a forced removal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplicaReport {
    /// The status of the replica, or `None` if the node has no state of the group.
    pub(super) status: Option<Status>,
    /// The index up to which the program's database reflects the log, or 0 without a database.
    pub(super) database: u64,
    /// The index up to which the database may come from a snapshot instead of the node's log.
    pub(super) imported: u64,
    /// Whether a snapshot is arriving, which may still change the replica or the database.
    pub(super) is_receiving: bool,
    /// The node's [`Known::forced_term`], or 0.
    pub(super) forced_term: u64,
}

/// The membership entry that a replica appends in a forced removal (`force.rs`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ForcedEntry {
    /// The last entry of the replica's log when it was chosen.
    pub(super) previous: EntryId,
    pub(super) term: Term,
    /// The lost node in whose name the entry is appended.
    pub(super) sender: NodeId,
    pub(super) membership: Membership,
}

/// The reason why a node did not carry out a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Miss {
    /// The node has no replica of the group.
    NoReplica,
    /// The node is not the leader, and names the node that is.
    Leader(NodeId),
    /// The request had no effect for the given reason, and can be retried later.
    Later(String),
    /// The request was not sent to the node, for the given reason.
    Unreachable(String),
    Failed(Error),
}

impl From<Error> for Miss {
    fn from(error: Error) -> Miss {
        Miss::Failed(error)
    }
}

/// The result of sending a request to one node once.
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
    let (head, body) = parts.ok_or_else(|| Error::Encoding("the message is truncated".to_owned()))?;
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

/// Decodes the network's result of a call to `node`.
pub(super) fn attempt_of(node: NodeId, reply: Result<Bytes, CallFault>) -> Attempt {
    match reply {
        Ok(reply) => unpack_attempt(&reply),
        Err(CallFault::NotSent(why)) => Err(Miss::Unreachable(format!("{node} cannot be reached: {why}"))),
        Err(_) => Err(Error::Unknown.into()),
    }
}
