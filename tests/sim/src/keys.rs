//! The key space of the simulation: the keys that clients use, spread over it, and the ranges that it begins with.

use super::check::replica_of;
use super::options::Options;
use bytes::Bytes;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{GroupId, NodeId};

/// The ID of the first group with keys. The meta group has none.
const FIRST: u64 = 2;

/// Returns the bytes of key number `key`. Keys sort in the order of their numbers.
pub(super) fn name(key: u8) -> Bytes {
    Bytes::from(format!("key {key:03}"))
}

/// Returns the number of the key with this name.
pub(super) fn number(name: &[u8]) -> Option<u8> {
    let digits = name.strip_prefix(b"key ")?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the keys in use.
pub(super) fn all(options: &Options) -> impl Iterator<Item = u8> + use<> {
    0..u8::try_from(options.groups * options.load.keys).expect("few keys")
}

/// Returns the cluster's initial groups.
pub(super) fn groups(options: &Options) -> impl Iterator<Item = GroupId> + use<> {
    let first = if options.has_meta() {
        GroupId::META.0
    } else {
        FIRST
    };
    (first..FIRST + options.groups).map(GroupId)
}

/// Returns the range of an initial group. All have equally many keys, except the meta group, which has none.
pub(super) fn founded(options: &Options, group: GroupId) -> RangeDescriptor {
    let border = |at: u64| match at {
        0 => Bytes::new(),
        at => name(u8::try_from(at * options.load.keys).expect("few keys")),
    };
    let (start, end) = match group.0.checked_sub(FIRST) {
        None => (border(0), Some(border(0))),
        Some(place) => (
            border(place),
            (place + 1 < options.groups).then(|| border(place + 1)),
        ),
    };
    let founders = (1..=options.founders).map(NodeId);
    RangeDescriptor {
        group,
        start,
        end,
        generation: 1,
        replicas: founders.map(|node| (replica_of(group, node, 0), node)).collect(),
    }
}
