//! The open connections of a node, and the requests with which CLIENT reaches those of all nodes.

use crate::clients::client::Client;
use crate::clients::waiters::Interruption;
use crate::limits::{MESSAGE_BYTES_MAX, PEER_TIMEOUT};
use crate::peer_call::{for_tenant, peer_message};
use flotilla_kv::database::TenantId;
use flotilla_router::service::{Service, ask_peer};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// A condition that a client must meet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Filter {
    /// The client has one of these IDs, which are sorted.
    Ids(Vec<u64>),
    NotId(u64),
    Address(String),
    LocalAddress(String),
    User(String),
    Kind(String),
    /// The connection is at least this many seconds old.
    Age(u64),
}

impl Filter {
    fn matches(&self, client: &Client) -> bool {
        match self {
            Filter::Ids(ids) => ids.binary_search(&client.id).is_ok(),
            Filter::NotId(id) => client.id != *id,
            Filter::Address(address) => client.address.to_string() == *address,
            Filter::LocalAddress(address) => client.local.to_string() == *address,
            Filter::User(name) => client.facts.lock().user == *name,
            Filter::Kind(kind) => client.kind() == kind,
            Filter::Age(seconds) => client.since.elapsed().as_secs() >= *seconds,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    List,
    /// Closes the connections, except that of the `caller`, which closes after its reply.
    Kill {
        caller: u64,
    },
    Unblock {
        is_error: bool,
    },
}

/// An action on the clients that meet all filters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientRequest {
    pub(crate) action: Action,
    pub(crate) filters: Vec<Filter>,
}

impl ClientRequest {
    pub(crate) fn selects(&self, client: &Client) -> bool {
        self.filters.iter().all(|filter| filter.matches(client))
    }
}

peer_message!(ClientRequest, ClientRequest);

/// The result of a [`ClientRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The number of clients on which the action had an effect.
    pub(crate) clients: u32,
    /// The lines of CLIENT LIST. A node adds no more once they have `MESSAGE_BYTES_MAX`.
    pub(crate) lines: String,
}

peer_message!(Findings);

/// The open connections of all tenants on one node.
#[derive(Default)]
pub(crate) struct Directory(Mutex<BTreeMap<u64, Arc<Client>>>);

impl Directory {
    /// Returns the open connections by ID.
    pub(crate) fn clients(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Client>>> {
        self.0.lock()
    }

    /// Returns the number of open connections of `tenant` that meet `condition`.
    pub(crate) fn count(&self, tenant: TenantId, condition: impl Fn(&Client) -> bool) -> usize {
        let clients = self.clients();
        clients
            .values()
            .filter(|client| client.tenant() == tenant && condition(client))
            .count()
    }

    /// Executes `request` for the clients of `tenant` on this node.
    pub(crate) fn execute(&self, tenant: TenantId, request: &ClientRequest) -> Findings {
        let mut findings = Findings::default();
        let is_selected = |client: &&Arc<Client>| {
            client.tenant() == tenant && !client.is_dismissed() && request.selects(client)
        };
        for client in self.clients().values().filter(is_selected) {
            match (request.action, client.blocked()) {
                (Action::List, _) if findings.lines.len() > MESSAGE_BYTES_MAX => break,
                (Action::List, _) => findings.lines += &(client.describe() + "\n"),
                (Action::Kill { caller }, _) if caller == client.id => {}
                (Action::Kill { .. }, _) => client.dismiss(),
                (Action::Unblock { .. }, None) => continue,
                (Action::Unblock { is_error: false }, Some(waiter)) => {
                    waiter.interrupt(Interruption::Timeout)
                }
                (Action::Unblock { is_error: true }, Some(waiter)) => waiter.interrupt(Interruption::Error(
                    "UNBLOCKED client unblocked via CLIENT UNBLOCK".into(),
                )),
            }
            findings.clients += 1;
        }
        findings
    }

    /// Executes `request` on this node, and on all others that respond within `PEER_TIMEOUT`.
    pub(crate) async fn execute_everywhere(
        &self,
        service: &Arc<dyn Service>,
        tenant: TenantId,
        request: &ClientRequest,
    ) -> Findings {
        let mut all = self.execute(tenant, request);
        let message = for_tenant(tenant, request.encode());
        let ask = |peer| {
            let service = service.clone();
            let message = message.clone();
            tokio::time::timeout(PEER_TIMEOUT, async move {
                loop {
                    match ask_peer(&*service, peer, message.clone()).await {
                        Some(response) => return Findings::decode(&response),
                        // pace: After a link has come up, calls fail at once until a ping has returned.
                        None => tokio::time::sleep(PEER_TIMEOUT / 4).await,
                    }
                }
            })
        };
        // `join_all` would panic if the runtime stopped meanwhile.
        let mut calls = JoinSet::from_iter(service.peers().into_iter().map(ask));
        while let Some(response) = calls.join_next().await {
            if let Ok(Ok(Some(findings))) = response {
                all.clients = all.clients.saturating_add(findings.clients);
                all.lines += &findings.lines;
            }
        }
        all
    }
}
