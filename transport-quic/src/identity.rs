//! Reads the identity of a node or client from its certificate, and the cluster ID from a CA certificate.
//!
//! This module only reads names. The TLS handshake verifies that a certificate is genuine, and the
//! application issues certificates (in Flotilla, with `flotilla cert`).
//!
//! All identities are DNS names among the subject alternative names, so that ordinary tools display them. A
//! CA has the name `cluster-<32 hex digits>`. A node has `node-<id>` and [`ANY_NODE`] in addition to its host
//! names. A client has `client-<name>`.
//!
//! A *shared* certificate has [`SHARED_NODE_NAME`] instead of `node-<id>`, and fits every node ID. A
//! transport accepts such certificates only if its [`Gate`](crate::internal::Gate) asks for that.

use multiraft::NodeId;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error;
use webpki::EndEntityCert;

/// A DNS name that every node certificate contains. A client that knows a node's address but not its ID uses
/// this as the server name.
pub const ANY_NODE: &str = "flotilla-node";
/// The DNS name of a certificate that all nodes of a cluster share.
pub const SHARED_NODE_NAME: &str = "node-any";
/// The node ID that stands for a shared certificate in a [`CertifiedName`]. No node has this ID.
pub const SHARED_NODE_ID: NodeId = NodeId(0);
/// The prefix of the DNS name in a CA certificate. The cluster ID follows it.
pub const CLUSTER_PREFIX: &str = "cluster-";
/// The prefix of the DNS name that identifies a node. The node ID follows it.
pub const NODE_PREFIX: &str = "node-";
/// The prefix of the DNS name that identifies a client. The client's name follows it.
pub const CLIENT_PREFIX: &str = "client-";

/// The ID of a cluster: 128 random bits that are generated together with its CA. It is displayed as 32 hex
/// digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for ClusterId {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<ClusterId, IdentityError> {
        let hex = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let number = hex.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        let number = number.ok_or_else(|| IdentityError::NotAClusterId(text.to_owned()))?;
        Ok(ClusterId(number.to_be_bytes()))
    }
}

/// The node or client to which a certificate was issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertifiedName {
    /// A node of the cluster. The ID is [`SHARED_NODE_ID`] if the certificate fits every node.
    Node(NodeId),
    /// A client, with the name in its certificate.
    Client(String),
}

impl fmt::Display for CertifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CertifiedName::Node(id) => write!(f, "{}", node_name(*id)),
            CertifiedName::Client(name) => write!(f, "{}", client_name(name)),
        }
    }
}

/// The certificates and the key that one endpoint needs for mutual TLS. The code that loads them must check
/// that they belong together.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The trusted CA certificates. There is usually one, or several while the CA is being rotated.
    pub roots: Vec<CertificateDer<'static>>,
    /// This endpoint's certificate, followed by any intermediate certificates.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key of the first certificate in `chain`.
    pub key: Arc<PrivateKeyDer<'static>>,
    /// The cluster ID from the CA certificate.
    pub cluster: ClusterId,
    /// The node or client to which this endpoint's certificate was issued. With a shared certificate, it is
    /// the node as which this endpoint acts.
    pub name: CertifiedName,
    /// The files of the CA, the certificate and the key, from which [`Quic`](crate::Quic) reloads all fields. Set it
    /// to `None` if the program changes another field, or deletes the files.
    pub files: Option<crate::file_watch::Baseline>,
}

/// The error for a certificate or a string that holds no valid identity.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum IdentityError {
    /// The data is not an X.509 certificate. Holds the parser's message.
    #[error("not an X.509 certificate: {0}")]
    NotACertificate(String),
    /// The certificate names neither a node nor a client.
    #[error("names neither node-<id> nor client-<name>; make it with `flotilla cert node|client`")]
    Nameless,
    /// The certificate names more than one node or client, so none of the names can be trusted.
    #[error("names both {0} and {1}: a certificate stands for one node or one client")]
    Ambiguous(CertifiedName, CertifiedName),
    /// The CA certificate contains no cluster ID.
    #[error(
        "carries no cluster id (a DNS name cluster-<32 hex digits>); make the CA with `flotilla cert ca`"
    )]
    NoCluster,
    /// The given text is not a cluster ID, which consists of 32 hex digits.
    #[error("`{0}` is not a cluster id of 32 hex digits")]
    NotAClusterId(String),
}

/// Returns the DNS name in the certificate of node `id`. A peer that dials that node uses it as the server
/// name. The name for [`SHARED_NODE_ID`] is [`SHARED_NODE_NAME`].
pub fn node_name(id: NodeId) -> String {
    match id {
        SHARED_NODE_ID => SHARED_NODE_NAME.to_owned(),
        NodeId(id) => format!("{NODE_PREFIX}{id}"),
    }
}

/// Returns the DNS name in the certificate of the client `name`.
pub fn client_name(name: &str) -> String {
    format!("{CLIENT_PREFIX}{name}")
}

/// Returns the node or client to which `certificate` was issued.
///
/// # Errors
///
/// Fails if the certificate cannot be parsed, or does not name exactly one node or client.
pub fn certified_name(certificate: &CertificateDer<'_>) -> Result<CertifiedName, IdentityError> {
    let parsed = parse(certificate)?;
    let mut names = parsed.valid_dns_names().filter_map(parse_name);
    let first = names.next().ok_or(IdentityError::Nameless)?;
    match names.find(|other| *other != first) {
        None => Ok(first),
        Some(other) => Err(IdentityError::Ambiguous(first, other)),
    }
}

/// Returns the node or client to which `certificate` was issued, or the node [`SHARED_NODE_ID`] if it is a
/// shared certificate. [`SHARED_NODE_NAME`] has no effect in a certificate that also names one node or a
/// client.
///
/// # Errors
///
/// Fails if the certificate cannot be parsed, or is not shared and does not name exactly one node or client.
pub fn certified_or_shared_name(certificate: &CertificateDer<'_>) -> Result<CertifiedName, IdentityError> {
    match certified_name(certificate) {
        Err(IdentityError::Nameless) => {
            let is_shared = parse(certificate)?
                .valid_dns_names()
                .any(|name| name == SHARED_NODE_NAME);
            is_shared
                .then_some(CertifiedName::Node(SHARED_NODE_ID))
                .ok_or(IdentityError::Nameless)
        }
        named => named,
    }
}

/// Returns `true` if `certificate` is a shared certificate, which fits every node ID.
pub fn is_shared(certificate: &CertificateDer<'_>) -> bool {
    certified_or_shared_name(certificate) == Ok(CertifiedName::Node(SHARED_NODE_ID))
}

/// Returns the cluster ID in the CA certificate `ca`.
///
/// # Errors
///
/// Fails if the certificate cannot be parsed, or contains no valid cluster ID.
pub fn cluster_of(ca: &CertificateDer<'_>) -> Result<ClusterId, IdentityError> {
    let parsed = parse(ca)?;
    let name = parsed
        .valid_dns_names()
        .find_map(|name| name.strip_prefix(CLUSTER_PREFIX));
    name.ok_or(IdentityError::NoCluster)?.parse()
}

fn parse<'a>(certificate: &'a CertificateDer<'a>) -> Result<EndEntityCert<'a>, IdentityError> {
    EndEntityCert::try_from(certificate).map_err(|e| IdentityError::NotACertificate(e.to_string()))
}

fn parse_name(name: &str) -> Option<CertifiedName> {
    if let Some(id) = name.strip_prefix(NODE_PREFIX) {
        let canonical = id.bytes().all(|b| b.is_ascii_digit()) && !id.starts_with('0');
        return canonical
            .then(|| id.parse().ok())
            .flatten()
            .map(|id| CertifiedName::Node(NodeId(id)));
    }
    name.strip_prefix(CLIENT_PREFIX)
        .map(|name| CertifiedName::Client(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_print_and_parse() {
        let id = ClusterId([7; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("12".parse::<ClusterId>().is_err());
        assert!("+0000000000000000000000000000001".parse::<ClusterId>().is_err());
    }

    #[test]
    fn only_canonical_names_are_parsed() {
        assert_eq!(parse_name("node-12"), Some(CertifiedName::Node(NodeId(12))));
        assert_eq!(
            parse_name("client-app"),
            Some(CertifiedName::Client("app".to_owned()))
        );
        for name in [
            "node-",
            "node-012",
            "node-1x",
            "node-0",
            "cluster-1",
            ANY_NODE,
            "localhost",
        ] {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }
}
