//! Builds the JSON that only the status page needs, and decides which keys its visitor may see. The page also
//! fetches the documents of the command line (`documents.rs`).
//!
//! Nothing here needs the meta group, so the page works without a majority.
//! Iterating over thousands of ranges takes milliseconds, so that work runs off the gateways' thread.

use super::Overview;
use super::heat::{border_text, rounded};
use super::inquiry::Question;
use super::tenants::tenant_label;
use flotilla_access::{KeyNames, User};
use flotilla_config::options::ClientCertificates;
use flotilla_kv::database::TenantId;
use flotilla_meta::NodeState;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_placement::health::TROUBLES;
use multiraft::NodeId;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The client's identity, which decides the keys that it sees. `gateway/http/login.rs` adds it to requests.
#[derive(Clone, Debug)]
pub(crate) enum Visitor {
    /// The client at this address has not logged in.
    Anonymous(IpAddr),
    /// The client has logged in as this user.
    User(Arc<User>),
}

impl Overview {
    /// Returns the table of ranges.
    pub(crate) async fn ranges_json(self: Arc<Self>, names: KeyNames) -> Option<String> {
        let (used, verdict) = tokio::join!(self.all_used(true), self.monitor.recent());
        let write = move || {
            let policy = self.guard.policy();
            let range = |range: &RangeDescriptor| {
                let (_, rates, bytes) = used.get(&range.group.0).copied().unwrap_or_default();
                let [reads, writes, written] = rates.map(|rate| rounded(rate.into()));
                let id = range.group.0;
                // A range that was split off after the health report is not in the verdict yet.
                let leader = match verdict.range(id) {
                    Some(_) => verdict.leader(id),
                    None => self.leader(range).map(|node| node.0),
                };
                let troubles = TROUBLES.into_iter().zip(verdict.troubles(id));
                let homes: BTreeSet<u64> = range.replicas.values().map(|node| node.0).collect();
                json!({
                    "id": range.group.0,
                    "start": border_text(&range.start, &names),
                    "end": range.end.as_deref().map(|end| border_text(end, &names)),
                    "tenant": tenant_label(&policy, TenantId::of(&range.start)),
                    "leader": leader,
                    "homes": homes,
                    "states": verdict.range(id).map(|range| &range.states),
                    "bytes": bytes,
                    "reads": reads,
                    "writes": writes,
                    "written": written,
                    "troubles": troubles.filter_map(|(name, is_so)| is_so.then_some(name)).collect::<Vec<_>>(),
                })
            };
            let ranges: Vec<Value> = self.view.routes().descriptors().map(range).collect();
            json!({ "ranges": ranges, "showsKeys": names.shows_all() }).to_string()
        };
        tokio::task::spawn_blocking(write).await.ok()
    }

    /// Returns the heat map of the last hours if `of_hours` is set, or else of the last minutes.
    pub(crate) fn heat_json(&self, of_hours: bool, names: &KeyNames) -> Value {
        let ranges = self.known_ranges();
        let history = self.history.lock();
        if of_hours {
            history.hours.json(&ranges, names)
        } else {
            history.minutes.json(&ranges, names)
        }
    }

    /// Returns the keys whose names the page may show. A visitor without a login has the rights of a Redis
    /// connection without one from the same address.
    pub(crate) fn key_names(&self, visitor: &Visitor) -> KeyNames {
        let listen = &self.options.listen;
        let needs_certificate = self.options.resp.tls_clients == ClientCertificates::Required;
        let can_connect = listen.resp.is_some() || (listen.resp_tls.is_some() && !needs_certificate);
        let has_tenants = self.guard.policy().table().uses_tenants();
        match visitor {
            // The stored table may still have rights that the cluster has withdrawn.
            _ if !self.guard.is_current() => KeyNames::None,
            Visitor::User(user) => KeyNames::of(user, has_tenants),
            Visitor::Anonymous(address) => {
                let is_trusted = can_connect && address.to_canonical().is_loopback();
                let policy = self.guard.policy();
                policy.without_login(is_trusted).map_or(KeyNames::None, |user| {
                    if has_tenants {
                        KeyNames::Limited(user.clone())
                    } else {
                        KeyNames::by_rules(user)
                    }
                })
            }
        }
    }

    /// Returns the Redis addresses of all nodes, and the settings of this node that clients must match.
    pub(crate) async fn connection_json(self: Arc<Self>) -> Value {
        let options = &self.options;
        let responses = self
            .ask_all::<[Option<String>; 2]>(&Question::ClientAddresses)
            .await;
        let mut plain = Vec::new();
        let mut tls = Vec::new();
        for member in self.members() {
            // A client's settings must also list the nodes that are down. The meta group knows one port of
            // each, which presumably is of the same kind as this node's first one.
            let listed = Some(member.addresses.resp).filter(|address| !address.is_empty());
            let [own_plain, own_tls] = match responses.get(&member.node.0) {
                Some(Ok(addresses)) => addresses.clone(),
                _ if options.listen.resp.is_some() => [listed, None],
                _ => [None, listed],
            };
            plain.extend(own_plain);
            tls.extend(own_tls);
        }
        let port = options.listen.resp.or(options.listen.resp_tls);
        let is_local = port.is_some_and(|address| address.ip().is_loopback());
        json!({
            "addresses": plain,
            "tlsAddresses": tls,
            "service": options.resp.services.first(),
            "servesClusterClients": options.resp.cluster,
            "needsPassword": self.guard.policy().without_login(is_local).is_none(),
            "needsCertificate": options.resp.tls_clients == ClientCertificates::Required,
        })
    }

    pub(super) fn state_of(&self, node: NodeId) -> Option<NodeState> {
        self.node_list.borrow().state_of(node)
    }
}
