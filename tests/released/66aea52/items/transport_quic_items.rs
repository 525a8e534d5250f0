//! The public items that `transport-quic` added or extended at 66aea52. See `mod.rs`.

use super::*;

use transport_quic::pem::{
    CredentialsError as _, PemError as _, certificates as _, check_issued as _, check_key as _,
    private_key as _,
};
use transport_quic::{
    ClientSession as _, PeerRejection as _, SHARED_NODE_ID as _, SHARED_NODE_NAME as _,
    certified_or_shared_name as _, is_shared as _,
};

fn dyn_call_sink(_: &dyn transport_quic::CallSink) {}
fn client_session_call<It: transport_quic::ClientSession>(
    it: &It,
    payload: Bytes,
    reply: transport_quic::Reply,
) {
    <It as transport_quic::ClientSession>::call(it, payload, reply)
}
fn client_session_rejected<It: transport_quic::ClientSession>(
    it: &It,
) -> std::pin::Pin<Box<dyn Future<Output = String> + Send + '_>> {
    <It as transport_quic::ClientSession>::rejected(it)
}
fn dyn_client_session(_: &dyn transport_quic::ClientSession) {}
impl<It: transport_quic::ClientSession> transport_quic::ClientSession for Own<It>
where
    Self: Send + Sync,
{
    fn call(&self, _: Bytes, _: transport_quic::Reply) {
        unreachable!()
    }
    fn rejected(&self) -> std::pin::Pin<Box<dyn Future<Output = String> + Send + '_>> {
        unreachable!()
    }
}
fn client_sink_session<It: transport_quic::ClientSink>(
    it: &It,
    client: &Arc<transport_quic::Client>,
    certificate: &rustls::pki_types::CertificateDer<'_>,
) -> Option<Arc<dyn transport_quic::ClientSession>> {
    <It as transport_quic::ClientSink>::session(it, client, certificate)
}
fn dyn_client_sink(_: &dyn transport_quic::ClientSink) {}
fn traits_code()
where
    quinn::VarInt: From<transport_quic::Code>,
{
}
fn dyn_frame_sink(_: &dyn transport_quic::FrameSink) {}
fn gate_accepts_shared_certificates<It: transport_quic::Gate>(it: &It) -> bool {
    <It as transport_quic::Gate>::accepts_shared_certificates(it)
}
fn dyn_gate(_: &dyn transport_quic::Gate) {}
fn link_state_peer_rejection(it: &transport_quic::LinkState) -> Option<transport_quic::PeerRejection<'_>> {
    transport_quic::LinkState::peer_rejection(it)
}
fn variants_peer_rejection<'a>(it: transport_quic::PeerRejection<'a>) {
    match it {
        transport_quic::PeerRejection::Fatal(f0) => {
            let _: &'a str = f0;
        }
        transport_quic::PeerRejection::Other(f0) => {
            let _: &'a str = f0;
        }
        _ => {}
    }
}
fn traits_peer_rejection<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq>() {}
    has::<transport_quic::PeerRejection<'a>>();
}
const _: raft_core::NodeId = transport_quic::SHARED_NODE_ID;
const _: &str = transport_quic::SHARED_NODE_NAME;
fn call_certified_or_shared_name(
    certificate: &rustls::pki_types::CertificateDer<'_>,
) -> Result<transport_quic::CertifiedName, transport_quic::IdentityError> {
    transport_quic::certified_or_shared_name(certificate)
}
fn call_is_shared(certificate: &rustls::pki_types::CertificateDer<'_>) -> bool {
    transport_quic::is_shared(certificate)
}
fn variants_pem_pem_error(it: transport_quic::pem::PemError) {
    match it {
        transport_quic::pem::PemError::Encrypted => {}
        transport_quic::pem::PemError::Malformed(f0) => {
            let _: String = f0;
        }
        _ => {}
    }
}
fn traits_pem_pem_error()
where
    transport_quic::pem::PemError: Send + Sync + Clone + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn call_pem_certificates(
    pem: &[u8],
) -> Result<Vec<rustls::pki_types::CertificateDer<'static>>, transport_quic::pem::PemError> {
    transport_quic::pem::certificates(pem)
}
fn call_pem_check_issued(
    chain: &[rustls::pki_types::CertificateDer<'_>],
    trusted: Arc<rustls::RootCertStore>,
) -> Result<(), rustls::Error> {
    transport_quic::pem::check_issued(chain, trusted)
}
fn call_pem_check_key(
    chain: &[rustls::pki_types::CertificateDer<'static>],
    key: &rustls::pki_types::PrivateKeyDer<'_>,
) -> Result<(), rustls::Error> {
    transport_quic::pem::check_key(chain, key)
}
fn call_pem_private_key(
    pem: &[u8],
) -> Result<rustls::pki_types::PrivateKeyDer<'static>, transport_quic::pem::PemError> {
    transport_quic::pem::private_key(pem)
}
