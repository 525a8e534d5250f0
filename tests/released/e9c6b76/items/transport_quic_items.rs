//! The public items of `transport-quic` at e9c6b76. See `mod.rs`.

use super::*;

use transport_quic::{
    ALPN_CLIENT as _, ALPN_PEER as _, ANY_NODE as _, BulkStats as _, By as _, CLIENT_PREFIX as _,
    CLUSTER_PREFIX as _, CallError as _, CallSink as _, CertifiedName as _, Client as _, ClientSink as _,
    ClusterId as _, Code as _, Config as _, Congestion as _, Credentials as _, CredentialsError as _,
    FrameSink as _, Gate as _, IdentityError as _, LaneStats as _, LinkState as _, LinkStats as _,
    MUST_END as _, NODE_PREFIX as _, NotSent as _, OpenGate as _, Options as _, Quic as _, Refusal as _,
    Refusals as _, RenewError as _, Reply as _, Sinks as _, StartError as _, Transport as _,
    TransportStats as _, certified_name as _, client_name as _, cluster_of as _,
    limits::BULK_BYTES_PER_SECOND as _, limits::BULK_IN_MAX as _, limits::BULK_OUT_MAX as _,
    limits::CALL_BYTES_MAX as _, limits::CALLS_BYTES_MAX as _, limits::CALLS_MAX as _,
    limits::CLIENTS_MAX as _, limits::FRAME_BYTES_MAX as _, limits::INTRODUCTION_BYTES_MAX as _,
    limits::LANE_BYTES_MAX as _, limits::LANE_FRAMES_MAX as _, limits::REDIAL_INTERVAL as _,
    limits::REPLIES_BYTES_MAX as _, limits::REQUESTS_MAX as _, node_name as _,
};

const _: &[u8] = transport_quic::ALPN_CLIENT;
const _: &[u8] = transport_quic::ALPN_PEER;
const _: &str = transport_quic::ANY_NODE;
fn fields_bulk_stats(it: transport_quic::BulkStats) {
    let transport_quic::BulkStats {
        sending,
        receiving,
        sent_bytes,
        received_bytes,
    } = it;
    let _: u64 = sending;
    let _: u64 = receiving;
    let _: u64 = sent_bytes;
    let _: u64 = received_bytes;
}
fn traits_bulk_stats()
where
    transport_quic::BulkStats: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn variants_by(it: transport_quic::By) {
    match it {
        transport_quic::By::Us => {}
        transport_quic::By::OtherSide => {}
    }
}
fn traits_by()
where
    transport_quic::By: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
const _: &str = transport_quic::CLIENT_PREFIX;
const _: &str = transport_quic::CLUSTER_PREFIX;
fn variants_call_error(it: transport_quic::CallError) {
    match it {
        transport_quic::CallError::NotSent(f0) => {
            let _: transport_quic::NotSent = f0;
        }
        transport_quic::CallError::LinkLost => {}
    }
}
fn traits_call_error()
where
    transport_quic::CallError:
        Send + Sync + Clone + Copy + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn call_sink_call<It: transport_quic::CallSink>(
    it: &It,
    from: raft_core::NodeId,
    payload: Bytes,
    reply: transport_quic::Reply,
) {
    <It as transport_quic::CallSink>::call(it, from, payload, reply)
}
impl<It: transport_quic::CallSink> transport_quic::CallSink for Own<It>
where
    Self: Send + Sync,
{
    fn call(&self, _: raft_core::NodeId, _: Bytes, _: transport_quic::Reply) {
        unreachable!()
    }
}
fn variants_certified_name(it: transport_quic::CertifiedName) {
    match it {
        transport_quic::CertifiedName::Node(f0) => {
            let _: raft_core::NodeId = f0;
        }
        transport_quic::CertifiedName::Client(f0) => {
            let _: String = f0;
        }
    }
}
fn traits_certified_name()
where
    transport_quic::CertifiedName: Send + Sync + Clone + Debug + PartialEq + Eq + Display,
{
}
fn fields_client(it: transport_quic::Client) {
    let transport_quic::Client { name, address } = it;
    let _: transport_quic::CertifiedName = name;
    let _: std::net::SocketAddr = address;
}
fn traits_client()
where
    transport_quic::Client: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn client_sink_call<It: transport_quic::ClientSink>(
    it: &It,
    client: &Arc<transport_quic::Client>,
    payload: Bytes,
    reply: transport_quic::Reply,
) {
    <It as transport_quic::ClientSink>::call(it, client, payload, reply)
}
impl<It: transport_quic::ClientSink> transport_quic::ClientSink for Own<It>
where
    Self: Send + Sync,
{
    fn call(&self, _: &Arc<transport_quic::Client>, _: Bytes, _: transport_quic::Reply) {
        unreachable!()
    }
}
fn fields_cluster_id(it: transport_quic::ClusterId) {
    let transport_quic::ClusterId(f0) = it;
    let _: [u8; 16] = f0;
}
fn traits_cluster_id()
where
    transport_quic::ClusterId: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display
        + std::str::FromStr,
{
}
fn variants_code(it: transport_quic::Code) {
    match it {
        transport_quic::Code::Stopping => {}
        transport_quic::Code::Refused => {}
        transport_quic::Code::Duplicate => {}
        transport_quic::Code::Protocol => {}
        transport_quic::Code::Busy => {}
        transport_quic::Code::Lost => {}
        transport_quic::Code::Removed => {}
        transport_quic::Code::Replaced => {}
        transport_quic::Code::Done => {}
        transport_quic::Code::WrongCluster => {}
        transport_quic::Code::WrongNode => {}
        transport_quic::Code::NotANode => {}
        transport_quic::Code::NotAMember => {}
        transport_quic::Code::DuplicateNode => {}
        transport_quic::Code::Version => {}
        transport_quic::Code::Timeout => {}
        transport_quic::Code::NotAdmitted => {}
    }
}
fn traits_code()
where
    transport_quic::Code: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_config(it: transport_quic::Config) {
    let transport_quic::Config {
        credentials,
        incarnation,
        listen,
        peers,
        secret,
        introduction,
        options,
    } = it;
    let _: transport_quic::Credentials = credentials;
    let _: u64 = incarnation;
    let _: std::net::SocketAddr = listen;
    let _: std::collections::BTreeMap<raft_core::NodeId, String> = peers;
    let _: [u8; 32] = secret;
    let _: Vec<u8> = introduction;
    let _: transport_quic::Options = options;
}
fn traits_config()
where
    transport_quic::Config: Send + Sync + Clone + Debug,
{
}
fn variants_congestion(it: transport_quic::Congestion) {
    match it {
        transport_quic::Congestion::Cubic => {}
        transport_quic::Congestion::Bbr => {}
    }
}
fn traits_congestion()
where
    transport_quic::Congestion: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn fields_credentials(it: transport_quic::Credentials) {
    let transport_quic::Credentials {
        roots,
        chain,
        key,
        cluster,
        name,
    } = it;
    let _: Vec<rustls::pki_types::CertificateDer<'static>> = roots;
    let _: Vec<rustls::pki_types::CertificateDer<'static>> = chain;
    let _: Arc<rustls::pki_types::PrivateKeyDer<'static>> = key;
    let _: transport_quic::ClusterId = cluster;
    let _: transport_quic::CertifiedName = name;
}
fn credentials_load(
    directory: impl AsRef<std::path::Path>,
    node: raft_core::NodeId,
) -> Result<transport_quic::Credentials, transport_quic::CredentialsError> {
    transport_quic::Credentials::load(directory, node)
}
fn credentials_from_pem(
    ca: &[u8],
    certificate: &[u8],
    key: &[u8],
) -> Result<transport_quic::Credentials, transport_quic::CredentialsError> {
    transport_quic::Credentials::from_pem(ca, certificate, key)
}
fn traits_credentials()
where
    transport_quic::Credentials: Send + Sync + Clone + Debug,
{
}
fn variants_credentials_error(it: transport_quic::CredentialsError) {
    match it {
        transport_quic::CredentialsError::Read(f0, f1) => {
            let _: std::path::PathBuf = f0;
            let _: std::io::Error = f1;
        }
        transport_quic::CredentialsError::NotPem(f0) => {
            let _: &'static str = f0;
        }
        transport_quic::CredentialsError::Names(f0, f1) => {
            let _: &'static str = f0;
            let _: transport_quic::IdentityError = f1;
        }
        transport_quic::CredentialsError::Unusable(f0, f1) => {
            let _: &'static str = f0;
            let _: String = f1;
        }
        _ => {}
    }
}
fn traits_credentials_error()
where
    transport_quic::CredentialsError: Send + Sync + Debug + std::error::Error + Display,
{
}
fn frame_sink_deliver<It: transport_quic::FrameSink>(it: &It, from: raft_core::NodeId, frame: Bytes) {
    <It as transport_quic::FrameSink>::deliver(it, from, frame)
}
fn frame_sink_link_changed<It: transport_quic::FrameSink>(
    it: &It,
    peer: raft_core::NodeId,
    state: &transport_quic::LinkState,
) {
    <It as transport_quic::FrameSink>::link_changed(it, peer, state)
}
fn frame_sink_lane_full<It: transport_quic::FrameSink>(
    it: &It,
    peer: raft_core::NodeId,
    lane: multiraft::Lane,
) {
    <It as transport_quic::FrameSink>::lane_full(it, peer, lane)
}
impl<It: transport_quic::FrameSink> transport_quic::FrameSink for Own<It>
where
    Self: Send + Sync,
{
    fn deliver(&self, _: raft_core::NodeId, _: Bytes) {
        unreachable!()
    }
}
fn gate_admit<It: transport_quic::Gate>(
    it: &It,
    node: raft_core::NodeId,
    incarnation: u64,
    introduction: &[u8],
) -> Result<(), String> {
    <It as transport_quic::Gate>::admit(it, node, incarnation, introduction)
}
fn gate_unknown<It: transport_quic::Gate>(it: &It, node: raft_core::NodeId) {
    <It as transport_quic::Gate>::unknown(it, node)
}
fn gate_banned<It: transport_quic::Gate>(it: &It, node: raft_core::NodeId) -> Option<String> {
    <It as transport_quic::Gate>::banned(it, node)
}
fn gate_admit_process<It: transport_quic::Gate>(
    it: &It,
    node: raft_core::NodeId,
    incarnation: u64,
    process: u64,
    introduction: &[u8],
) -> Result<(), String> {
    <It as transport_quic::Gate>::admit_process(it, node, incarnation, process, introduction)
}
fn gate_copied<It: transport_quic::Gate>(
    it: &It,
    node: raft_core::NodeId,
    incarnation: u64,
    process: u64,
    introduction: &[u8],
) {
    <It as transport_quic::Gate>::copied(it, node, incarnation, process, introduction)
}
fn gate_stranger<It: transport_quic::Gate>(it: &It, node: raft_core::NodeId, introduction: &[u8]) {
    <It as transport_quic::Gate>::stranger(it, node, introduction)
}
impl<It: transport_quic::Gate> transport_quic::Gate for Own<It>
where
    Self: Send + Sync,
{
    fn admit(&self, _: raft_core::NodeId, _: u64, _: &[u8]) -> Result<(), String> {
        unreachable!()
    }
}
fn variants_identity_error(it: transport_quic::IdentityError) {
    match it {
        transport_quic::IdentityError::NotACertificate(f0) => {
            let _: String = f0;
        }
        transport_quic::IdentityError::Nameless => {}
        transport_quic::IdentityError::Ambiguous(f0, f1) => {
            let _: transport_quic::CertifiedName = f0;
            let _: transport_quic::CertifiedName = f1;
        }
        transport_quic::IdentityError::NoCluster => {}
        transport_quic::IdentityError::NotAClusterId(f0) => {
            let _: String = f0;
        }
    }
}
fn traits_identity_error()
where
    transport_quic::IdentityError: Send + Sync + Clone + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn fields_lane_stats(it: transport_quic::LaneStats) {
    let transport_quic::LaneStats {
        queued_frames,
        queued_bytes,
        sent,
        received,
        dropped,
        unlinked,
    } = it;
    let _: usize = queued_frames;
    let _: usize = queued_bytes;
    let _: u64 = sent;
    let _: u64 = received;
    let _: u64 = dropped;
    let _: u64 = unlinked;
}
fn traits_lane_stats()
where
    transport_quic::LaneStats: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn variants_link_state(it: transport_quic::LinkState) {
    match it {
        transport_quic::LinkState::Awaited => {}
        transport_quic::LinkState::Dialing => {}
        transport_quic::LinkState::Up { dialer, incarnation } => {
            let _: raft_core::NodeId = dialer;
            let _: u64 = incarnation;
        }
        transport_quic::LinkState::Down { reason } => {
            let _: String = reason;
        }
    }
}
fn traits_link_state()
where
    transport_quic::LinkState: Send + Sync + Clone + Debug + PartialEq + Eq + Display,
{
}
fn fields_link_stats(it: transport_quic::LinkStats) {
    let transport_quic::LinkStats {
        peer,
        address,
        state,
        rtt,
        sent_bytes,
        received_bytes,
        sent_packets,
        lost_packets,
        reconnects,
        renewals,
        wire,
        control,
        entries,
        calls,
        calls_bytes,
    } = it;
    let _: raft_core::NodeId = peer;
    let _: String = address;
    let _: transport_quic::LinkState = state;
    let _: Duration = rtt;
    let _: u64 = sent_bytes;
    let _: u64 = received_bytes;
    let _: u64 = sent_packets;
    let _: u64 = lost_packets;
    let _: u64 = reconnects;
    let _: u64 = renewals;
    let _: u16 = wire;
    let _: transport_quic::LaneStats = control;
    let _: transport_quic::LaneStats = entries;
    let _: usize = calls;
    let _: usize = calls_bytes;
}
fn traits_link_stats()
where
    transport_quic::LinkStats: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
const _: &str = transport_quic::MUST_END;
const _: &str = transport_quic::NODE_PREFIX;
fn variants_not_sent(it: transport_quic::NotSent) {
    match it {
        transport_quic::NotSent::NoLink => {}
        transport_quic::NotSent::Full => {}
        transport_quic::NotSent::TooLong => {}
    }
}
fn traits_not_sent()
where
    transport_quic::NotSent:
        Send + Sync + Clone + Copy + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn fields_open_gate(it: transport_quic::OpenGate) {
    let transport_quic::OpenGate = it;
}
fn traits_open_gate()
where
    transport_quic::OpenGate: Send + Sync + Clone + Copy + Debug + Default + transport_quic::Gate,
{
}
fn fields_options(it: transport_quic::Options) {
    let transport_quic::Options {
        redial_interval,
        congestion,
        bulk_bytes_per_second,
    } = it;
    let _: Duration = redial_interval;
    let _: transport_quic::Congestion = congestion;
    let _: u64 = bulk_bytes_per_second;
}
fn traits_options()
where
    transport_quic::Options: Send + Sync + Clone + Debug + Default,
{
}
fn quic_new(credentials: transport_quic::Credentials, listen: std::net::SocketAddr) -> transport_quic::Quic {
    transport_quic::Quic::new(credentials, listen)
}
fn quic_peers<A: std::string::ToString>(
    it: transport_quic::Quic,
    peers: impl IntoIterator<Item = (raft_core::NodeId, A)>,
) -> transport_quic::Quic {
    transport_quic::Quic::peers::<A>(it, peers)
}
fn quic_options(it: transport_quic::Quic, options: transport_quic::Options) -> transport_quic::Quic {
    transport_quic::Quic::options(it, options)
}
fn traits_quic()
where
    transport_quic::Quic: Send + Sync + Clone + Debug + multiraft::parts::Network,
{
}
fn variants_refusal(it: transport_quic::Refusal) {
    match it {
        transport_quic::Refusal::WrongCa => {}
        transport_quic::Refusal::Expired => {}
        transport_quic::Refusal::NotYetValid => {}
        transport_quic::Refusal::NoCertificate => {}
        transport_quic::Refusal::NotANode => {}
        transport_quic::Refusal::WrongCluster => {}
        transport_quic::Refusal::WrongNode => {}
        transport_quic::Refusal::NotAMember => {}
        transport_quic::Refusal::DuplicateNode => {}
        transport_quic::Refusal::NotAdmitted => {}
        transport_quic::Refusal::Version => {}
        transport_quic::Refusal::Protocol => {}
        transport_quic::Refusal::Busy => {}
        transport_quic::Refusal::Timeout => {}
        transport_quic::Refusal::Other => {}
    }
}
const _: [transport_quic::Refusal; 15] = transport_quic::Refusal::ALL;
fn refusal_name(it: transport_quic::Refusal) -> &'static str {
    transport_quic::Refusal::name(it)
}
fn traits_refusal()
where
    transport_quic::Refusal: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Display,
{
}
fn refusals_count(
    it: &transport_quic::Refusals,
    by: transport_quic::By,
    refusal: transport_quic::Refusal,
) -> u64 {
    transport_quic::Refusals::count(it, by, refusal)
}
fn refusals_total(it: &transport_quic::Refusals, by: transport_quic::By) -> u64 {
    transport_quic::Refusals::total(it, by)
}
fn traits_refusals()
where
    transport_quic::Refusals: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn variants_renew_error(it: transport_quic::RenewError) {
    match it {
        transport_quic::RenewError::OtherName(f0, f1) => {
            let _: transport_quic::CertifiedName = f0;
            let _: u64 = f1;
        }
        transport_quic::RenewError::OtherCluster(f0, f1) => {
            let _: transport_quic::ClusterId = f0;
            let _: transport_quic::ClusterId = f1;
        }
        transport_quic::RenewError::Unusable(f0) => {
            let _: transport_quic::StartError = f0;
        }
    }
}
fn traits_renew_error()
where
    transport_quic::RenewError:
        Send + Sync + Debug + std::error::Error + Display + From<transport_quic::StartError>,
{
}
fn reply_send(it: transport_quic::Reply, payload: Bytes) {
    transport_quic::Reply::send(it, payload)
}
fn traits_reply()
where
    transport_quic::Reply: Send + Sync + Debug,
{
}
fn fields_sinks(it: transport_quic::Sinks) {
    let transport_quic::Sinks {
        frames,
        calls,
        clients,
        bulk,
        gate,
    } = it;
    let _: Arc<dyn transport_quic::FrameSink> = frames;
    let _: Arc<dyn transport_quic::CallSink> = calls;
    let _: Arc<dyn transport_quic::ClientSink> = clients;
    let _: Arc<dyn multiraft::BulkSink> = bulk;
    let _: Arc<dyn transport_quic::Gate> = gate;
}
fn traits_sinks()
where
    transport_quic::Sinks: Send + Sync + Clone,
{
}
fn variants_start_error(it: transport_quic::StartError) {
    match it {
        transport_quic::StartError::NotANode(f0) => {
            let _: transport_quic::CertifiedName = f0;
        }
        transport_quic::StartError::Tls(f0) => {
            let _: String = f0;
        }
        transport_quic::StartError::Listen { address, source } => {
            let _: std::net::SocketAddr = address;
            let _: std::io::Error = source;
        }
    }
}
fn traits_start_error()
where
    transport_quic::StartError: Send + Sync + Debug + std::error::Error + Display,
{
}
fn transport_start(
    config: transport_quic::Config,
    handle: &tokio::runtime::Handle,
    sinks: transport_quic::Sinks,
) -> Result<Arc<transport_quic::Transport>, transport_quic::StartError> {
    transport_quic::Transport::start(config, handle, sinks)
}
fn transport_start_on(
    socket: std::net::UdpSocket,
    config: transport_quic::Config,
    handle: &tokio::runtime::Handle,
    sinks: transport_quic::Sinks,
) -> Result<Arc<transport_quic::Transport>, transport_quic::StartError> {
    transport_quic::Transport::start_on(socket, config, handle, sinks)
}
fn transport_fault(it: &transport_quic::Transport) -> Option<String> {
    transport_quic::Transport::fault(it)
}
fn transport_lost(it: &transport_quic::Transport) -> impl Future<Output = String> + Send + use<> {
    transport_quic::Transport::lost(it)
}
fn transport_node(it: &transport_quic::Transport) -> raft_core::NodeId {
    transport_quic::Transport::node(it)
}
fn transport_local_addr(it: &transport_quic::Transport) -> std::io::Result<std::net::SocketAddr> {
    transport_quic::Transport::local_addr(it)
}
fn transport_set_peer(it: &transport_quic::Transport, id: raft_core::NodeId, address: String) {
    transport_quic::Transport::set_peer(it, id, address)
}
fn transport_remove_peer(it: &transport_quic::Transport, id: raft_core::NodeId) {
    transport_quic::Transport::remove_peer(it, id)
}
fn transport_renew(
    it: &transport_quic::Transport,
    credentials: &transport_quic::Credentials,
) -> Result<(), transport_quic::RenewError> {
    transport_quic::Transport::renew(it, credentials)
}
fn transport_call(
    it: &transport_quic::Transport,
    to: raft_core::NodeId,
    payload: Bytes,
    done: impl FnOnce(Result<Bytes, transport_quic::CallError>) + Send + 'static,
) {
    transport_quic::Transport::call(it, to, payload, done)
}
fn transport_is_up(it: &transport_quic::Transport, peer: raft_core::NodeId) -> bool {
    transport_quic::Transport::is_up(it, peer)
}
async fn transport_up(it: &transport_quic::Transport, peer: raft_core::NodeId) {
    transport_quic::Transport::up(it, peer).await
}
fn transport_watch(
    it: &transport_quic::Transport,
    peer: raft_core::NodeId,
) -> Option<tokio::sync::watch::Receiver<transport_quic::LinkState>> {
    transport_quic::Transport::watch(it, peer)
}
fn transport_links(it: &transport_quic::Transport) -> Vec<transport_quic::LinkStats> {
    transport_quic::Transport::links(it)
}
fn transport_stats(it: &transport_quic::Transport) -> transport_quic::TransportStats {
    transport_quic::Transport::stats(it)
}
async fn transport_shutdown(it: &transport_quic::Transport) {
    transport_quic::Transport::shutdown(it).await
}
fn traits_transport()
where
    transport_quic::Transport: Send + Sync + multiraft::RaftNetwork,
{
}
fn fields_transport_stats(it: transport_quic::TransportStats) {
    let transport_quic::TransportStats {
        clients,
        refusals,
        violations,
        bulk,
    } = it;
    let _: u64 = clients;
    let _: transport_quic::Refusals = refusals;
    let _: u64 = violations;
    let _: transport_quic::BulkStats = bulk;
}
fn traits_transport_stats()
where
    transport_quic::TransportStats: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn call_certified_name(
    certificate: &rustls::pki_types::CertificateDer<'_>,
) -> Result<transport_quic::CertifiedName, transport_quic::IdentityError> {
    transport_quic::certified_name(certificate)
}
fn call_client_name(name: &str) -> String {
    transport_quic::client_name(name)
}
fn call_cluster_of(
    ca: &rustls::pki_types::CertificateDer<'_>,
) -> Result<transport_quic::ClusterId, transport_quic::IdentityError> {
    transport_quic::cluster_of(ca)
}
const _: u64 = transport_quic::limits::BULK_BYTES_PER_SECOND;
const _: usize = transport_quic::limits::BULK_IN_MAX;
const _: usize = transport_quic::limits::BULK_OUT_MAX;
const _: usize = transport_quic::limits::CALLS_BYTES_MAX;
const _: usize = transport_quic::limits::CALLS_MAX;
const _: usize = transport_quic::limits::CALL_BYTES_MAX;
const _: usize = transport_quic::limits::CLIENTS_MAX;
const _: usize = transport_quic::limits::FRAME_BYTES_MAX;
const _: usize = transport_quic::limits::INTRODUCTION_BYTES_MAX;
const _: usize = transport_quic::limits::LANE_BYTES_MAX;
const _: usize = transport_quic::limits::LANE_FRAMES_MAX;
const _: Duration = transport_quic::limits::REDIAL_INTERVAL;
const _: usize = transport_quic::limits::REPLIES_BYTES_MAX;
const _: usize = transport_quic::limits::REQUESTS_MAX;
fn call_node_name(id: raft_core::NodeId) -> String {
    transport_quic::node_name(id)
}
