//! Connects a client's QUIC connection with its session and with the gateway.

use super::{Native, Session};
use bytes::Bytes;
use flotilla_access::{Fingerprint, Guard};
use flotilla_client::protocol::DENIED;
use rustls::pki_types::CertificateDer;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use transport_quic::{Client, ClientSession, Reply};

/// Handles the requests of one QUIC connection, and closes it if its certificate is refused.
pub struct Connection {
    /// The gateway, which is installed shortly after the port opens. Earlier requests are dropped.
    gateway: Arc<OnceLock<Native<Reply>>>,
    session: Arc<Session>,
}

impl Connection {
    /// Starts the session of a client. Returns `None` if its certificate cannot be parsed.
    pub fn open(
        gateway: &Arc<OnceLock<Native<Reply>>>,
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
}
