//! The handlers to which the transport delivers calls from other nodes and from native clients.
//!
//! The transport starts before the components that serve these calls. Until those are installed, calls from
//! nodes are rejected and calls from clients are dropped. This module also builds the Redis gateway's options
//! and loads the QUIC secret.

use crate::access::LocalTable;
use crate::admin::Overview;
use crate::admin::connection::client_addresses;
use crate::cluster::catch_up;
use crate::cluster::gossip::GossipSource;
use crate::cluster::heartbeats::Heartbeater;
use crate::durable_file::{self, PRIVATE};
use bytes::Bytes;
use flotilla_access::Guard;
use flotilla_config::exit::{Code, Failure, directory};
use flotilla_gateway::memory::ClientMemory;
use flotilla_gateway::native::{Connection, Native};
use flotilla_gateway::{RespCounters, RespOptions, SentinelOptions};
use flotilla_router::call_kind::CallKind;
use flotilla_router::load::usage::UsageSource;
use flotilla_router::requests::{Requests, refusal};
use multiraft::internal::Rafts;
use multiraft::{NodeId, Refusal};
use rustls::pki_types::CertificateDer;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use transport_quic::internal::{CallSink, Client, ClientSession, ClientSink, Reply};

/// Handles calls from other nodes, most of which are forwarded client requests.
pub(crate) struct Calls {
    /// The table of users. It is available from the start, because peers that start too wait for it.
    users: Arc<LocalTable>,
    answerers: OnceLock<Answerers>,
    overview: OnceLock<Weak<Overview>>,
}

/// The components that answer each kind of call from another node.
pub(super) struct Answerers {
    pub(super) requests: Requests,
    pub(super) gossip: GossipSource,
    pub(super) heartbeater: Arc<Heartbeater>,
    pub(super) usage: UsageSource,
    pub(super) rafts: Rafts,
}

impl Calls {
    pub(crate) fn new(users: Arc<LocalTable>) -> Calls {
        Calls {
            users,
            answerers: OnceLock::new(),
            overview: OnceLock::new(),
        }
    }

    /// Installs the components that answer calls from other nodes. Must be called only once.
    pub(super) fn set(&self, answerers: Answerers) {
        assert!(self.answerers.set(answerers).is_ok(), "set once");
    }

    /// Installs the `Overview` that answers admin queries about this node. Must be called only once.
    pub(crate) fn set_overview(&self, overview: &Arc<Overview>) {
        assert!(self.overview.set(Arc::downgrade(overview)).is_ok(), "set once");
    }

    /// Responds to a call that no component answers: with a refusal while the node starts, and then with no bytes.
    fn reject(&self, reply: Reply) {
        reply.send(match self.answerers.get() {
            None => refusal(Refusal::NotLeader(None)),
            Some(_) => Bytes::new(),
        });
    }
}

impl CallSink for Calls {
    fn call(&self, from: NodeId, payload: Bytes, reply: Reply) {
        let overview = || self.overview.get().and_then(Weak::upgrade);
        match (CallKind::of(&payload), self.answerers.get()) {
            (Some(CallKind::UserTable), _) => {
                let users = self.users.clone();
                tokio::spawn(async move { reply.send(users.respond(&payload).await) });
            }
            (Some(CallKind::Inquiry), _) => match overview() {
                Some(overview) => overview.respond(payload, move |answer| reply.send(answer)),
                None => self.reject(reply),
            },
            (Some(CallKind::Span), _) => match overview() {
                Some(overview) => overview.serve_peer(&payload, move |answer| reply.send(answer)),
                None => self.reject(reply),
            },
            (None, _) | (_, None) => self.reject(reply),
            (Some(CallKind::Forward), Some(Answerers { requests, .. })) => {
                requests.serve(payload, Box::new(move |answer| reply.send(answer)));
            }
            (Some(CallKind::Gossip), Some(Answerers { gossip, .. })) => {
                reply.send(gossip.answer(&payload).unwrap_or_default());
            }
            (Some(CallKind::Heartbeat), Some(Answerers { heartbeater, .. })) => {
                reply.send(heartbeater.answer(from, &payload).unwrap_or_default());
            }
            (Some(CallKind::Usage), Some(Answerers { usage, .. })) => {
                reply.send(usage.answer(&payload).unwrap_or_default());
            }
            (Some(CallKind::CatchUp), Some(Answerers { rafts, .. })) => {
                let Some(request) = catch_up::Request::decode(&payload) else {
                    return self.reject(reply);
                };
                let rafts = rafts.clone();
                tokio::spawn(async move { reply.send(request.answer(&rafts).await) });
            }
        }
    }
}

/// Handles requests from native clients.
pub(crate) struct Clients {
    guard: Arc<Guard>,
    gateway: Arc<OnceLock<Native>>,
}

impl Clients {
    pub(crate) fn new(guard: Arc<Guard>) -> Clients {
        Clients {
            guard,
            gateway: Arc::default(),
        }
    }

    /// Installs the gateway that serves native clients. Must be called only once.
    pub(crate) fn set(&self, native: Native) {
        assert!(self.gateway.set(native).is_ok(), "set once");
    }
}

impl ClientSink for Clients {
    /// Drops the request. It is called only for a client whose certificate has no fingerprint.
    fn call(&self, _client: &Arc<Client>, _payload: Bytes, _reply: Reply) {}

    fn session(
        &self,
        client: &Arc<Client>,
        certificate: &CertificateDer<'_>,
    ) -> Option<Arc<dyn ClientSession>> {
        let connection = Connection::open(&self.gateway, &self.guard, client, certificate)?;
        Some(Arc::new(connection))
    }
}

/// Builds the Redis gateway's options from the node's options.
pub(crate) fn resp_options(
    overview: &Overview,
    counters: &Arc<RespCounters>,
    memory: &Arc<ClientMemory>,
) -> RespOptions {
    let options = &overview.options;
    RespOptions {
        guard: overview.guard.clone(),
        databases: options.resp.databases,
        keyspace_events: options.resp.notify_keyspace_events.clone(),
        exactly_once: options.resp.exactly_once,
        key_bytes_max: options.limits.key_bytes_max,
        value_bytes_max: options.limits.value_bytes_max,
        clients_max: options.resp.connections_max,
        request_timeout: options.limits.request_timeout,
        script_directory: Some(options.data_dir.join("scripts")),
        memory: memory.clone(),
        counters: counters.clone(),
        slow: overview.slow.clone(),
        top: overview.top.clone(),
        range_counts: overview.gatherer.usage.notes.range_counts.clone(),
        running: overview.tenant_meter.gateway.clone(),
        readiness: overview.monitor.client_readiness.subscribe(),
        sentinel: SentinelOptions {
            addresses: client_addresses(options),
            services: options.resp.services.clone(),
            has_cluster_mode: options.resp.cluster,
            peers: overview.monitor.peers.clone(),
        },
        ..RespOptions::default()
    }
}

/// Returns the secret of the node's QUIC endpoint. The first start generates it and saves it in the data
/// directory.
pub(crate) fn secret(directory: &Path) -> Result<[u8; 32], Failure> {
    let path = directory.join("quic.secret");
    let failed =
        |error: std::io::Error| directory::refused(directory, format!("{}: {error}", path.display()), &error);
    match std::fs::read(&path) {
        Ok(bytes) => bytes.try_into().map_err(|_| {
            Failure::new(
                Code::Corruption,
                format!("{} is corrupt: it must contain exactly 32 bytes", path.display()),
            )
            .hint(
                "delete the file; the node creates a new one, and its peers only take a little longer to \
                 notice this restart",
            )
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let secret: [u8; 32] = rand::random();
            durable_file::replace(&path, &secret, PRIVATE).map_err(failed)?;
            Ok(secret)
        }
        Err(error) => Err(failed(error)),
    }
}
