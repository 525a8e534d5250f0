//! Finds the changes that a Sentinel announces to its subscribers, and words them as Redis Sentinel does.
//!
//! A subscriber does not say which service it uses, so the changes of all known services of its tenant are
//! announced.

use super::choices::Choices;
use super::wire::Address;
use crate::clients::client::Client;
use flotilla_kv::database::TenantId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The channel on which a change of a service's node is announced.
pub(crate) const SWITCH_CHANNEL: &str = "+switch-master";

/// The channel on which the loss of a master or a replica is announced. node-redis listens only to this one.
const DOWN_CHANNEL: &str = "+sdown";

/// The channel on which the return of a replica is announced.
const UP_CHANNEL: &str = "-sdown";

/// Returns the service that the clients of `tenant` mean by `name`. Each tenant has its own services, so tenants that all
/// use the name `mymaster` still spread over the nodes. A client's name has no space.
pub(crate) fn service_of(tenant: TenantId, name: &str) -> String {
    if tenant.is_default() {
        name.to_owned()
    } else {
        format!("{tenant} {name}")
    }
}

/// Returns the arguments from which [`service_of`] has built `service`.
fn owner_of(service: &str) -> (TenantId, &str) {
    let parts = service
        .split_once(' ')
        .and_then(|(id, name)| Some((TenantId(id.parse().ok()?), name)));
    parts.unwrap_or((TenantId::DEFAULT, service))
}

/// A message for one tenant's subscribers on one kind of port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) tenant: TenantId,
    pub(super) is_tls: bool,
    pub(super) channel: &'static str,
    pub(super) text: String,
}

/// The addresses that this node's clients have received. Each array has one element for the ports without TLS, and
/// one for those with TLS.
#[derive(Default)]
pub(super) struct Announcer {
    configured: Vec<String>,
    /// The name that each open connection has last asked for, by its ID. These names are announced even if later
    /// ones have displaced them from the `Assignments`.
    askers: BTreeMap<u64, (Weak<Client>, String)>,
    masters: [BTreeMap<String, Address>; 2],
    ready: [Vec<Address>; 2],
    /// The addresses that services have left in the latest call of `changes`.
    pub(super) left: Vec<Address>,
}

impl Announcer {
    /// Returns an announcer that always includes the `configured` services.
    pub(super) fn new(configured: Vec<String>) -> Announcer {
        Announcer {
            configured,
            ..Announcer::default()
        }
    }

    /// Records that `client` has asked for the service `name`, so that it gets all changes from `choices` on.
    pub(super) fn add_asker(&mut self, client: &Arc<Client>, name: &str, choices: &Choices) {
        self.askers
            .insert(client.id, (Arc::downgrade(client), name.to_owned()));
        if let Some((_, master)) = choices.service(name, client.is_tls) {
            let masters = &mut self.masters[usize::from(client.is_tls)];
            masters.entry(name.to_owned()).or_insert_with(|| master.clone());
        }
    }

    /// Returns `true` if `changes` has already seen the current node of the service `name`.
    pub(super) fn has_seen(&self, name: &str, is_tls: bool, choices: &Choices) -> bool {
        let master = choices.service(name, is_tls).map(|(_, address)| address);
        self.masters[usize::from(is_tls)].get(name) == master
    }

    /// Returns the announcements for the changes since the previous call.
    pub(super) fn changes(&mut self, choices: &Choices) -> Vec<Announcement> {
        self.askers.retain(|_, (client, _)| client.strong_count() > 0);
        let mut names: BTreeSet<&String> = choices.assignments.names().collect();
        names.extend(&self.configured);
        names.extend(self.askers.values().map(|(_, name)| name));
        let mut announcements = Vec::new();
        self.left.clear();
        for is_tls in [false, true] {
            let mut announce = |tenant, channel, text| {
                announcements.push(Announcement {
                    tenant,
                    is_tls,
                    channel,
                    text,
                })
            };
            let replica_changes = replica_changes(&mut self.ready[usize::from(is_tls)], choices, is_tls);
            let masters = &mut self.masters[usize::from(is_tls)];
            masters.retain(|name, _| names.contains(name));
            for &service in &names {
                let (tenant, name) = owner_of(service);
                let Some((_, master)) = choices.service(service, is_tls) else {
                    continue;
                };
                if masters.get(service) != Some(master)
                    && let Some(old) = masters.insert(service.clone(), master.clone())
                {
                    announce(tenant, DOWN_CHANNEL, format!("master {name} {old}"));
                    announce(tenant, SWITCH_CHANNEL, format!("{name} {old} {master}"));
                    self.left.push(old);
                }
                for (channel, replica) in &replica_changes {
                    let Address { host, port } = replica;
                    announce(
                        tenant,
                        *channel,
                        format!("slave {host}:{port} {replica} @ {name} {master}"),
                    );
                }
            }
        }
        announcements
    }
}

/// Updates the addresses of the `ready` nodes. Returns the changed ones with their channels, if any client uses
/// replicas.
fn replica_changes(
    ready: &mut Vec<Address>,
    choices: &Choices,
    is_tls: bool,
) -> Vec<(&'static str, Address)> {
    let current = choices.ready(is_tls).map(|(_, address)| address.clone());
    let before = std::mem::replace(ready, current.collect());
    if before.is_empty() || !choices.assignments.has_replicas {
        return Vec::new();
    }
    let lost = before.iter().filter(|address| !ready.contains(address));
    let returned = ready.iter().filter(|address| !before.contains(address));
    let lost = lost.map(|address| (DOWN_CHANNEL, address.clone()));
    let returned = returned.map(|address| (UP_CHANNEL, address.clone()));
    lost.chain(returned).collect()
}
