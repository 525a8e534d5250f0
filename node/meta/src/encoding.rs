//! How meta's commands, queries and answers become bytes: a format byte and postcard, refused when bytes are left over.
//! And how ids and descriptors, which know no serde, take part.

use crate::descriptor::RangeDescriptor;
use bytes::Bytes;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Deref;

/// First byte of every command, query and answer of the meta group. Others are refused: an older node must not guess.
pub const FORMAT: u8 = 3;

/// Bytes that are nothing of a format this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a message of the meta group in format {FORMAT}")]
pub struct Undecodable;

/// Format byte and postcard.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    postcard::to_extend(value, vec![FORMAT])
        .expect("these types always encode")
        .into()
}

/// The reverse; refuses trailing bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecodable> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => match postcard::take_from_bytes(rest) {
            Ok((value, [])) => Ok(value),
            _ => Err(Undecodable),
        },
        _ => Err(Undecodable),
    }
}

/// A descriptor inside a message: its own bytes, with their own format number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described(pub RangeDescriptor);

impl Deref for Described {
    type Target = RangeDescriptor;

    fn deref(&self) -> &RangeDescriptor {
        &self.0
    }
}

impl Serialize for Described {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.encode())
    }
}

impl<'de> Deserialize<'de> for Described {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?;
        let descriptor = RangeDescriptor::decode(&Bytes::copy_from_slice(bytes));
        descriptor.map(Described).map_err(D::Error::custom)
    }
}

/// For `#[serde(with = "node_id")]`.
pub(crate) mod node_id {
    use multiraft::NodeId;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(node: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(node.0)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        u64::deserialize(deserializer).map(NodeId)
    }
}

/// For `#[serde(with = "group_id")]`.
pub(crate) mod group_id {
    use multiraft::GroupId;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(group: &GroupId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(group.0)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GroupId, D::Error> {
        u64::deserialize(deserializer).map(GroupId)
    }
}
