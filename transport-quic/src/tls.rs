//! Builds the QUIC endpoint with its socket, keys, and TLS and QUIC settings.

use crate::congestion::BoundedFactory;
use crate::identity::Credentials;
use crate::limits::{
    ACK_DELAY_MAX, BIDI_STREAMS_MAX, CLIENT_WINDOW, HANDSHAKES_MAX, IDLE_TIMEOUT, INCOMING_BYTES_MAX,
    INCOMING_BYTES_TOTAL, INITIAL_RTT, INITIAL_WINDOW, KEEP_ALIVE, PACKET_BYTES_MAX, PACKETS_PER_ACK,
    SEND_WINDOW, SOCKET_BYTES, STREAM_WINDOW, UNI_STREAMS_MAX,
};
use crate::shared_certificate::OwnOrShared;
use crate::socket::Datagrams;
use crate::tasks::Tasks;
use crate::transport::{Config, Congestion, Options, StartError};
use aws_lc_rs::hmac;
use quinn::congestion::{BbrConfig, ControllerFactory, CubicConfig};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, IdleTimeout, MtuDiscoveryConfig,
    ServerConfig, TransportConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs as provider};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{RootCertStore, ServerConfig as TlsServer};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

/// The ALPN protocol name for connections between nodes.
pub const ALPN_PEER: &[u8] = b"flotilla-peer/1";
/// The ALPN protocol name for client connections.
pub const ALPN_CLIENT: &[u8] = b"flotilla/1";

/// Starts the endpoint on the current runtime. Uses the socket `given` if there is one, and otherwise binds
/// `config.listen`. quinn's tasks are spawned in `drivers`.
pub(crate) fn endpoint(
    config: &Config,
    given: Option<UdpSocket>,
    drivers: &Tasks,
) -> Result<(Endpoint, Arc<Datagrams>), StartError> {
    let server = accepting(&config.credentials, &config.options)?;
    let listen = |source| StartError::Listen {
        address: config.listen,
        source,
    };
    let socket = given.map_or_else(|| socket(config.listen), Ok).map_err(listen)?;
    let socket = Datagrams::new(socket).map_err(listen)?;
    let keys = endpoint_config(&config.secret);
    let runtime = Arc::new(drivers.clone());
    let endpoint = Endpoint::new_with_abstract_socket(keys, Some(server), socket.clone(), runtime);
    Ok((endpoint.map_err(listen)?, socket))
}

/// Builds the configuration for outgoing connections to other nodes. Session resumption is disabled, because
/// a resumed session does not verify certificates again.
pub(crate) fn dialing(
    credentials: &Credentials,
    options: &Options,
    accepts_shared: bool,
) -> Result<ClientConfig, StartError> {
    let builder = rustls::ClientConfig::builder_with_provider(crypto()).with_protocol_versions(&[&TLS13]);
    let builder = builder.map_err(tls)?;
    let roots = roots(credentials)?;
    let builder = if accepts_shared {
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto()).build();
        let verifier = Arc::new(OwnOrShared(verifier.map_err(tls)?));
        builder.dangerous().with_custom_certificate_verifier(verifier)
    } else {
        builder.with_root_certificates(roots)
    };
    let key = credentials.key.clone_key();
    let mut tls_config = builder
        .with_client_auth_cert(credentials.chain.clone(), key)
        .map_err(tls)?;
    tls_config.alpn_protocols = vec![ALPN_PEER.to_vec()];
    tls_config.resumption = Resumption::disabled();
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls_config).map_err(tls)?));
    config.transport_config(Arc::new(transport(options.congestion)));
    Ok(config)
}

/// Makes a connection with `config` start with packets of `bytes` bytes. If the path drops them, quinn falls back to
/// the smallest size.
pub(crate) fn set_initial_mtu(config: &mut ClientConfig, options: &Options, bytes: u16) {
    let mut settings = transport(options.congestion);
    settings.initial_mtu(bytes);
    config.transport_config(Arc::new(settings));
}

/// Builds the configuration for incoming connections from nodes and clients, with session resumption
/// disabled.
pub(crate) fn accepting(credentials: &Credentials, options: &Options) -> Result<ServerConfig, StartError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots(credentials)?), crypto()).build();
    let builder = TlsServer::builder_with_provider(crypto()).with_protocol_versions(&[&TLS13]);
    let builder = builder
        .map_err(tls)?
        .with_client_cert_verifier(verifier.map_err(tls)?);
    let key = credentials.key.clone_key();
    let mut tls_config = builder
        .with_single_cert(credentials.chain.clone(), key)
        .map_err(tls)?;
    tls_config.alpn_protocols = vec![ALPN_PEER.to_vec(), ALPN_CLIENT.to_vec()];
    tls_config.session_storage = Arc::new(NoServerSessionStorage {});
    tls_config.send_tls13_tickets = 0;
    let mut config =
        ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls_config).map_err(tls)?));
    // QUIC cannot take back a window, so every connection starts with that of a client.
    let mut settings = transport(options.congestion);
    settings.receive_window(CLIENT_WINDOW.into());
    config.transport_config(Arc::new(settings));
    config.migration(false).max_incoming(HANDSHAKES_MAX);
    config
        .incoming_buffer_size(INCOMING_BYTES_MAX)
        .incoming_buffer_size_total(INCOMING_BYTES_TOTAL);
    Ok(config)
}

fn roots(credentials: &Credentials) -> Result<RootCertStore, StartError> {
    let mut roots = RootCertStore::empty();
    for root in &credentials.roots {
        roots.add(root.clone()).map_err(tls)?;
    }
    Ok(roots)
}

fn crypto() -> Arc<CryptoProvider> {
    Arc::new(provider::default_provider())
}

fn tls(error: impl std::fmt::Display) -> StartError {
    StartError::Tls(error.to_string())
}

/// Builds the QUIC transport settings for all connections.
///
/// The connection-wide receive window is unlimited, because a stream that is not read would otherwise block
/// the lanes. Memory stays bounded, because there are few streams and each has its own window. Send fairness
/// stays enabled, because disabling it breaks stream priorities.
fn transport(congestion: Congestion) -> TransportConfig {
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(PACKET_BYTES_MAX);
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(BIDI_STREAMS_MAX.into())
        .max_concurrent_uni_streams(UNI_STREAMS_MAX.into())
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(VarInt::MAX)
        .send_window(SEND_WINDOW)
        .send_fairness(true)
        .max_idle_timeout(Some(
            IdleTimeout::try_from(IDLE_TIMEOUT).expect("seconds fit a varint"),
        ))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(mtu))
        .ack_frequency_config(Some(ack_frequency()))
        .datagram_receive_buffer_size(None);
    config.congestion_controller_factory(factory(congestion));
    config
}

fn factory(congestion: Congestion) -> Arc<dyn ControllerFactory + Send + Sync> {
    match congestion {
        Congestion::Cubic => {
            let mut cubic = CubicConfig::default();
            cubic.initial_window(INITIAL_WINDOW);
            Arc::new(BoundedFactory(Arc::new(cubic)))
        }
        Congestion::Bbr => {
            let mut bbr = BbrConfig::default();
            bbr.initial_window(INITIAL_WINDOW);
            Arc::new(BoundedFactory(Arc::new(bbr)))
        }
    }
}

/// Builds the settings for delayed acknowledgements. By default every second packet is acknowledged, which
/// costs as many datagrams as a request and its response.
fn ack_frequency() -> AckFrequencyConfig {
    let mut config = AckFrequencyConfig::default();
    config
        .ack_eliciting_threshold(PACKETS_PER_ACK.into())
        .max_ack_delay(Some(ACK_DELAY_MAX));
    config
}

/// Builds the endpoint configuration, with keys derived from `secret` so that they survive a restart.
///
/// A restarted node can then answer packets for its previous process with a stateless reset, and peers redial
/// immediately instead of after the idle timeout. Both the reset key and the connection ID key are needed,
/// because quinn ignores packets whose connection ID it could not have generated.
fn endpoint_config(secret: &[u8; 32]) -> EndpointConfig {
    let reset_key = derive(secret, b"flotilla reset key");
    let cid_key = derive(secret, b"flotilla connection id key");
    let cid_key = u64::from_be_bytes(cid_key.as_ref()[..8].try_into().expect("eight bytes"));
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, reset_key.as_ref());
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config
        .max_udp_payload_size(PACKET_BYTES_MAX)
        .expect("more than QUIC's least, and fits into a datagram");
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(cid_key)));
    config
}

/// Returns a random number that distinguishes this process from all others.
pub(crate) fn random_number() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| tls("cannot get random numbers from the system"))?;
    Ok(u64::from_be_bytes(bytes))
}

fn derive(secret: &[u8; 32], purpose: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose)
}

fn socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // Linux lowers a size that is too large, but macOS rejects it. `warn_if_small` reports both.
    let _ = socket.set_recv_buffer_size(SOCKET_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BYTES);
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&SockAddr::from(address))?;
    warn_if_small(&socket)?;
    Ok(socket.into())
}

/// Logs a hint if the system granted smaller buffers than were requested.
fn warn_if_small(socket: &Socket) -> io::Result<()> {
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 }; // Linux reports twice the granted size
    let receive = socket.recv_buffer_size()? / factor;
    let send = socket.send_buffer_size()? / factor;
    if receive < SOCKET_BYTES || send < SOCKET_BYTES {
        tracing::info!(
            receive,
            send,
            wanted = SOCKET_BYTES,
            "small UDP socket buffers: packets may be lost under load; raise net.core.rmem_max and wmem_max"
        );
    }
    Ok(())
}
