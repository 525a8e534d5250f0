//! Connects a client's QUIC connection with its session and with the gateway.

use super::metering::RequestMetering;
use super::usage::ConnectionUsage;
use super::{Native, Session};
use bytes::Bytes;
use flotilla_access::{Fingerprint, Guard};
use flotilla_client::internal::protocol::{DENIED, Reason, Rejection, Response};
use rustls::pki_types::CertificateDer;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use transport_quic::internal::{Client, ClientBudget, ClientSession, Reply, ReservedMemory};

/// Handles the requests of one QUIC connection, and closes it if its certificate is refused.
#[derive(Clone)]
pub struct Connection {
    /// The gateway, which is installed shortly after the port opens. Earlier requests are dropped.
    gateway: Arc<OnceLock<Native>>,
    session: Arc<Session>,
}

impl Connection {
    /// Starts the session of a client. Returns `None` if its certificate cannot be parsed.
    pub fn open(
        gateway: &Arc<OnceLock<Native>>,
        guard: &Arc<Guard>,
        client: &Client,
        certificate: &CertificateDer<'_>,
    ) -> Option<Connection> {
        let session = Session::new(guard.clone(), client.clone(), Fingerprint::of(certificate)?);
        if let Some(name) = session.unnamed() {
            guard.unnamed().note(name, client.address.ip());
        }
        Some(Connection {
            gateway: gateway.clone(),
            session: Arc::new(session),
        })
    }

    /// Returns the connection's usage, or `None` if the gateway is not installed yet.
    fn usage(&self) -> Option<&Arc<ConnectionUsage>> {
        let gateway = self.gateway.get()?;
        Some(self.session.usage(&gateway.0.usages))
    }
}

impl ClientSession for Connection {
    fn call(&self, payload: Bytes, reply: Reply) {
        if let Some(gateway) = self.gateway.get() {
            gateway.call(&self.session, &payload, reply);
        }
    }

    fn rejected(&self) -> Pin<Box<dyn Future<Output = String> + Send + '_>> {
        Box::pin(async { format!("{DENIED}: {}", self.session.refused().await) })
    }

    fn budget(&self) -> Option<Arc<dyn ClientBudget>> {
        Some(Arc::new(self.clone()))
    }
}

impl ClientBudget for Connection {
    fn reserve(&self, bytes: usize) -> Option<ReservedMemory> {
        let charge = self.usage()?.charge(bytes)?;
        Some(Box::new(charge))
    }

    fn reserve_pause(&self, bytes: usize) -> Option<ReservedMemory> {
        let charge = self.usage()?.charge_pause(bytes)?;
        Some(Box::new(charge))
    }

    fn is_busy(&self) -> bool {
        self.usage().is_some_and(|usage| usage.is_busy())
    }

    fn reject(&self, _start: Bytes, reply: Reply) {
        let response = Response::Rejected(Rejection::Refused(Reason::Overloaded)).encode();
        if let Some(usage) = self.usage() {
            RequestMetering::new().end(usage.meter(), Some(&response));
        }
        reply.send(response);
    }
}
