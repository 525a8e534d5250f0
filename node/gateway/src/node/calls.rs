//! Passes each call of another node's gateway to the part of this one that it is meant for.

use super::Node;
use crate::clients::directory::ClientRequest;
use crate::peer_call::{PeerCallKind, addressee};
use crate::pubsub::notifier::wire::Poll;
use crate::scripts;
use bytes::Bytes;
use flotilla_range::interests::changed_key;
use flotilla_router::service::Respond;
use std::sync::Arc;

/// Makes the default tenant's `node` serve the calls for all tenants.
pub(super) fn listen(node: &Arc<Node>) {
    // The node owns the service, which owns the listener.
    let weak = Arc::downgrade(node);
    node.service.listen(Box::new(move |message, respond| {
        let Some(default) = weak.upgrade() else {
            return respond(None);
        };
        let Some((tenant, message)) = addressee(&message) else {
            return serve(default, message, respond);
        };
        if let Some(node) = default.open_tenant(tenant) {
            return serve(node, message, respond);
        }
        // Opening a tenant reads its scripts from the disk, and the caller's thread may also run Raft groups.
        let runtime = default.runtime.clone();
        let open = move || match default.tenant(tenant) {
            Some(node) => serve(node, message, respond),
            None => respond(None),
        };
        match runtime {
            Some(runtime) => drop(runtime.spawn_blocking(open)),
            None => open(),
        }
    }));
}

/// Serves a call for the tenant of `node`, without blocking.
fn serve(node: Arc<Node>, message: Bytes, respond: Respond) {
    let Some(kind) = PeerCallKind::of(&message) else {
        return respond(None);
    };
    match kind {
        PeerCallKind::Publish
        | PeerCallKind::ListSubscriptions
        | PeerCallKind::CountSubscribers
        | PeerCallKind::CountReceivers => node.bus.on_call(message, respond),
        PeerCallKind::KeyChanged => {
            let Some(key) = changed_key(&message) else {
                return respond(None);
            };
            node.waiters.wake(key, None);
            respond(Some(Bytes::new()));
        }
        PeerCallKind::FindScript | PeerCallKind::LoadScript | PeerCallKind::FlushScripts => {
            match scripts::wire::Request::decode(&message) {
                Some(request) => node.scripts.serve(request, respond),
                None => respond(None),
            }
        }
        PeerCallKind::PollReadiness => respond(node.sentinel.respond(&message)),
        PeerCallKind::KeyAges => respond(node.quota.respond(&message)),
        PeerCallKind::ClientRequest => {
            let Some((request, runtime)) = ClientRequest::decode(&message).zip(node.runtime.clone()) else {
                return respond(None);
            };
            runtime
                .spawn(async move { respond(Some(node.directory.execute(node.tenant, &request).encode())) });
        }
        PeerCallKind::PollJournal => {
            let Some((poll, runtime)) = Poll::decode(&message).zip(node.runtime.as_ref()) else {
                return respond(None);
            };
            let notifier = node.notifier.clone();
            runtime.spawn(async move { respond(notifier.serve(poll).await.map(|page| page.encode())) });
        }
        // A call has only one address.
        PeerCallKind::ForTenant => respond(None),
    }
}
