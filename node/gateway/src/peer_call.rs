//! The kinds of calls between the gateways of two nodes, which differ in their first byte, and a way to
//! call several nodes from a thread that may block.

use bytes::Bytes;
use flotilla_kv::database::TenantId;
use flotilla_router::service::Service;
use multiraft::NodeId;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The kind of a call from another gateway. Its number is the first byte of the call, and never changes.
///
/// The call fails if the receiver does not know its kind. The numbers 4 to 6 begin the responses of `bus/wire.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum PeerCallKind {
    /// A batch of published messages.
    Publish = 1,
    /// A request for the subscribed names that match a pattern.
    ListSubscriptions = 2,
    /// A request for the number of subscribers of each name.
    CountSubscribers = 3,
    /// A notification that an awaited key has changed, which `flotilla_range::interests` encodes.
    KeyChanged = 7,
    /// A request for the number of subscriptions that match a channel. It needs `ATOMIC_LEVEL`.
    CountReceivers = 8,
    /// A request for the source of a script.
    FindScript = 0x40,
    /// A script to add to the cache.
    LoadScript = 0x41,
    /// A request to empty the cache of scripts.
    FlushScripts = 0x42,
    /// A poll for the node's readiness and addresses, or an exchange of the nodes that clients should use.
    PollReadiness = 0x50,
    /// A request of CLIENT LIST, KILL or UNBLOCK.
    ClientRequest = 0x51,
    /// A poll for the next notices of the node's journal.
    PollJournal = 0x52,
    /// Another call, which concerns a tenant other than the default one (see [`for_tenant`]).
    ForTenant = 0x53,
    /// A request for the times since some keys of a cache were used.
    KeyAges = 0x54,
}

impl PeerCallKind {
    const ALL: [Self; 13] = [
        Self::Publish,
        Self::ListSubscriptions,
        Self::CountSubscribers,
        Self::KeyChanged,
        Self::CountReceivers,
        Self::FindScript,
        Self::LoadScript,
        Self::FlushScripts,
        Self::PollReadiness,
        Self::ClientRequest,
        Self::PollJournal,
        Self::ForTenant,
        Self::KeyAges,
    ];

    /// Returns the kind of `call`, or `None` if the call is empty or its kind is unknown.
    pub(crate) fn of(call: &[u8]) -> Option<Self> {
        let tag = *call.first()?;
        Self::ALL.into_iter().find(|kind| kind.tag() == tag)
    }

    /// Returns the first byte of a call of this kind.
    pub(crate) const fn tag(self) -> u8 {
        self as u8
    }
}

/// Addresses `call` to the channels, scripts or clients of `tenant`. A call for the default tenant stays as it is, and
/// any other follows the tag of `PeerCallKind::ForTenant` and the four bytes of the ID.
pub(crate) fn for_tenant(tenant: TenantId, call: Bytes) -> Bytes {
    if tenant.is_default() {
        return call;
    }
    [
        &[PeerCallKind::ForTenant.tag()][..],
        &tenant.0.to_le_bytes(),
        &call,
    ]
    .concat()
    .into()
}

/// Returns the tenant and the call from which [`for_tenant`] has built `message`, or `None` if it has no such address.
pub(crate) fn addressee(message: &Bytes) -> Option<(TenantId, Bytes)> {
    let (id, call) = message
        .strip_prefix(&[PeerCallKind::ForTenant.tag()])?
        .split_first_chunk()?;
    Some((TenantId(u32::from_le_bytes(*id)), message.slice_ref(call)))
}

/// Gives a message between gateways the methods `encode` and `decode`. Its encoding is the tag of its
/// [`PeerCallKind`], if it is a call, followed by postcard data. Further bytes are ignored, so that a later
/// release can append fields.
macro_rules! peer_message {
    ($type:ty $(, $kind:ident)?) => {
        impl $type {
            const TAG: &[u8] = &[$($crate::peer_call::PeerCallKind::$kind.tag())?];

            pub(crate) fn encode(&self) -> bytes::Bytes {
                let mut bytes = Self::TAG.to_vec();
                postcard::to_extend(self, &mut bytes).expect("plain data always encodes");
                bytes.into()
            }

            /// Returns the message that `bytes` encode, or `None` if they are malformed.
            pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
                postcard::from_bytes(bytes.strip_prefix(Self::TAG)?).ok()
            }
        }
    };
}

pub(crate) use peer_message;

/// Sends `message` to `nodes`, and yields the responses that arrive within `timeout`. The iterator blocks.
pub(crate) fn call_all(
    service: &dyn Service,
    nodes: Vec<NodeId>,
    message: &Bytes,
    timeout: Duration,
) -> impl Iterator<Item = (NodeId, Bytes)> + use<> {
    // The channel holds at most one response for each node, and closes when all calls have ended.
    let (sender, arriving) = mpsc::channel();
    for node in nodes {
        let sender = sender.clone();
        let done = Box::new(move |response| drop(sender.send((node, response))));
        service.call_peer(node, message.clone(), done);
    }
    let deadline = Instant::now() + timeout;
    let next = move || {
        arriving
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            .ok()
    };
    std::iter::from_fn(next).filter_map(|(node, response)| Some((node, response?)))
}
