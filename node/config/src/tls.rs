//! Creates and loads the certificates of the cluster's CA, nodes and clients.
//!
//! These functions only work with files, and return errors that say how to fix the problem. The
//! `transport-quic` crate uses the certificates in connections.
//!
//! A certificate directory holds the PEM files `ca.crt`, `ca.key`, `node-<id>.crt`, `node-<id>.key`,
//! `client.crt` and `client.key`. The certificate that all nodes may share is `node-any.crt`. Keys are readable
//! only by their owner, and existing files are never overwritten. `ca.key` is only needed to issue
//! certificates, so keep it off the nodes.
//!
//! If `ca.crt` contains several certificates, all of them are trusted, which allows the CA to be rotated.
//! `ca.key` must belong to the first one.

#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod server;

use multiraft::NodeId;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, RootCertStore};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use thiserror::Error;
use transport_quic::internal::pem::{self, PemError};
use transport_quic::internal::{
    ANY_NODE, CLIENT_PREFIX, CLUSTER_PREFIX, NODE_PREFIX, SHARED_NODE_ID, SHARED_NODE_NAME,
    certified_or_shared_name, client_name, cluster_of, is_shared, node_name,
};
use transport_quic::{CertifiedName, ClusterId, Credentials, IdentityError};

/// The validity period of a CA certificate.
pub const CA_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 3600);
/// The default validity period of node and client certificates.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(730 * 24 * 3600);
/// The default name of a CA's first client.
pub const FIRST_CLIENT_NAME: &str = "cli";
/// Certificates are backdated by this much, to tolerate clock differences between machines.
const CLOCK_SLACK: Duration = Duration::from_secs(3600);
/// The maximum length of a client name. With its prefix, the name must fit into a DNS label of 63 bytes.
const CLIENT_NAME_MAX: usize = 63 - CLIENT_PREFIX.len();

/// A certificate and its key on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The path of the PEM certificate.
    pub certificate: PathBuf,
    /// The path of the PEM private key, which is created with mode 0600.
    pub key: PathBuf,
}

impl Files {
    fn new(directory: &Path, stem: &str) -> Files {
        Files {
            certificate: directory.join(format!("{stem}.crt")),
            key: directory.join(format!("{stem}.key")),
        }
    }

    /// Returns the paths of `ca.crt` and `ca.key` in `directory`.
    pub fn of_ca(directory: &Path) -> Files {
        Files::new(directory, "ca")
    }

    /// Returns the paths of `node-<id>.crt` and `node-<id>.key` in `directory`.
    pub fn of_node(directory: &Path, id: NodeId) -> Files {
        Files::new(directory, &node_name(id))
    }

    /// Returns the paths of `client.crt` and `client.key` in `directory`.
    pub fn of_client(directory: &Path) -> Files {
        Files::new(directory, "client")
    }
}

/// An error from creating or loading certificates. Most messages include advice on how to fix it.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A required file does not exist.
    #[error("{path} is missing; create it with `{remedy}`, or check the path")]
    Missing {
        /// The path of the missing file.
        path: PathBuf,
        /// The command that creates the file.
        remedy: &'static str,
    },
    /// A file that would be created already exists.
    #[error("{0} exists already and is never overwritten; move it away or choose another directory")]
    Exists(PathBuf),
    /// Reading or writing a file failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory that could not be accessed.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A file does not contain the expected PEM data.
    #[error("{path} holds no PEM {expected} ({why}); restore the file or create a new one")]
    NotPem {
        /// The path of the invalid file.
        path: PathBuf,
        /// The kind of data that was expected: "certificate" or "private key".
        expected: &'static str,
        /// The PEM parser's error message.
        why: String,
    },
    /// The private key does not match the certificate.
    #[error("{key} is not the key of {certificate}; use the key that was created with this certificate")]
    KeyMismatch {
        /// The key file.
        key: PathBuf,
        /// The certificate file.
        certificate: PathBuf,
    },
    /// The TLS library cannot use the private key.
    #[error("{path} holds a key that cannot be used: {why}")]
    BadKey {
        /// The key file.
        path: PathBuf,
        /// The TLS library's error message.
        why: String,
    },
    /// The certificate has expired, or the local clock is wrong.
    #[error("{0} has expired; create a new certificate with the same CA, or correct this machine's clock")]
    Expired(PathBuf),
    /// The certificate is not valid yet, which usually means that the local clock is wrong.
    #[error("{0} is not valid yet; correct this machine's clock")]
    NotYetValid(PathBuf),
    /// The certificate was not issued by a trusted CA.
    #[error("{certificate} was not issued by {ca}; use the ca.crt of the CA that issued it")]
    WrongCa {
        /// The certificate file.
        certificate: PathBuf,
        /// The CA file.
        ca: PathBuf,
    },
    /// The certificate's extended key usage does not allow the role in which it is needed.
    #[error(
        "{path} may not be used by a {role}: its extended key usage lacks {usage}; a node's certificate needs serverAuth and \
         clientAuth, a client's clientAuth (docs/operating/certificates.md)"
    )]
    Usage {
        /// The certificate file.
        path: PathBuf,
        /// The role that is not allowed: `server` or `client`. A node acts in both roles.
        role: &'static str,
        /// The missing key usage: `serverAuth` or `clientAuth`.
        usage: &'static str,
    },
    /// The private key is encrypted with a passphrase.
    #[error(
        "{0} is encrypted with a passphrase, which is not supported; remove it with `openssl pkey -in {0} \
         -out NEW.key`"
    )]
    EncryptedKey(PathBuf),
    /// The TLS library rejected the certificate for a reason that no other variant covers.
    #[error("{path} is not an acceptable certificate: {why}")]
    Unacceptable {
        /// The certificate file.
        path: PathBuf,
        /// The TLS library's error message.
        why: String,
    },
    /// The names in the certificate do not identify a Flotilla node, client or cluster.
    #[error("{path} {source}")]
    Names {
        /// The certificate file.
        path: PathBuf,
        /// The problem with the certificate's names.
        source: IdentityError,
    },
    /// The certificate is valid, but was issued for a different node or for a client.
    #[error("{path} was made for {found}, not for {wanted}; use this node's own certificate")]
    WrongName {
        /// The certificate file.
        path: PathBuf,
        /// The identity that the certificate names.
        found: CertifiedName,
        /// The name of the node that tried to use the certificate.
        wanted: String,
    },
    /// The CA file contains CAs of more than one cluster.
    #[error("{path} holds CAs of clusters {first} and {other}; a node belongs to one cluster")]
    MixedClusters {
        /// The CA file.
        path: PathBuf,
        /// The cluster of the first certificate.
        first: ClusterId,
        /// The cluster of a later certificate in the file.
        other: ClusterId,
    },
    /// A host name is not valid in a certificate, or has a prefix that is reserved for identities.
    #[error("`{0}` cannot be a host of a node certificate; give DNS names or IP addresses")]
    BadHost(String),
    /// A client name is not valid in a certificate.
    #[error(
        "`{0}` cannot be a client name; use 1 to {CLIENT_NAME_MAX} characters from a-z, 0-9 and -, with \
         no - at either end"
    )]
    BadClientName(String),
    /// The node ID is 0, but node IDs start at 1.
    #[error("0 is not a valid node ID; use 1 or higher")]
    BadNodeId,
    /// The cryptography library failed to generate a key, a certificate or random bytes.
    #[error("cannot create the certificate: {0}")]
    Crypto(String),
}

/// Creates the CA of a new cluster and returns the new cluster ID. Writes `ca.crt` and `ca.key` to
/// `directory`, creating it if necessary.
pub fn create_ca(directory: &Path) -> Result<ClusterId, TlsError> {
    let mut cluster = ClusterId([0; 16]);
    let random = provider().secure_random.fill(&mut cluster.0);
    random.map_err(|_| TlsError::Crypto("cannot get random bytes from the operating system".to_owned()))?;
    create_ca_of(directory, cluster)?;
    Ok(cluster)
}

/// Creates a new CA for the existing `cluster` in `directory`, in order to rotate the old one out.
pub fn create_ca_of(directory: &Path, cluster: ClusterId) -> Result<(), TlsError> {
    let files = Files::of_ca(directory);
    refuse_existing(&files)?;
    let key = new_key()?;
    let certificate = ca_params(cluster)?.self_signed(&key).map_err(crypto)?;
    write_pair(directory, &files, &certificate.pem(), &key)
}

/// Creates the certificate and key of node `id` in `directory`. The certificate is also valid for `hosts`,
/// which are DNS names or IP addresses that clients may verify.
pub fn create_node(
    directory: &Path,
    id: NodeId,
    hosts: &[String],
    lifetime: Duration,
) -> Result<Files, TlsError> {
    if id.0 == 0 {
        return Err(TlsError::BadNodeId);
    }
    issue_node(directory, id, hosts, lifetime)
}

/// Creates `node-any.crt` and `node-any.key` in `directory`, which fit every node ID. The certificate is also
/// valid for `hosts`.
pub fn create_shared(directory: &Path, hosts: &[String], lifetime: Duration) -> Result<Files, TlsError> {
    issue_node(directory, SHARED_NODE_ID, hosts, lifetime)
}

fn issue_node(directory: &Path, id: NodeId, hosts: &[String], lifetime: Duration) -> Result<Files, TlsError> {
    hosts.iter().try_for_each(|host| check_host(host))?;
    let mut names = vec![node_name(id), ANY_NODE.to_owned()];
    names.extend_from_slice(hosts);
    let files = Files::of_node(directory, id);
    let leaf = Leaf {
        names,
        usages: &[
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
        expires: SystemTime::now() + lifetime,
    };
    issue(directory, &files, &leaf)?;
    Ok(files)
}

/// Creates `client.crt` and `client.key` in `directory` for the client `name`.
pub fn create_client(directory: &Path, name: &str, lifetime: Duration) -> Result<Files, TlsError> {
    create_client_in(directory, directory, name, lifetime)
}

/// Creates `client.crt` and `client.key` in `target` for the client `name`, with the CA in `directory`. Also copies
/// `ca.crt`, unless `target` already has the same one.
pub fn create_client_in(
    directory: &Path,
    target: &Path,
    name: &str,
    lifetime: Duration,
) -> Result<Files, TlsError> {
    check_client_name(name)?;
    let files = Files::of_client(target);
    let copy = Files::of_ca(target).certificate;
    // If `ca.crt` cannot be read, `issue` reports why.
    let ca = flotilla_files::text::read(&Files::of_ca(directory).certificate).unwrap_or_default();
    let needs_copy = match flotilla_files::text::read(&copy) {
        Ok(found) if found != ca && !ca.is_empty() => return Err(TlsError::Exists(copy)),
        found => found.is_err(),
    };
    let leaf = Leaf {
        names: vec![client_name(name)],
        usages: &[ExtendedKeyUsagePurpose::ClientAuth],
        expires: SystemTime::now() + lifetime,
    };
    issue(directory, &files, &leaf)?;
    if needs_copy {
        write_new(&copy, &String::from_utf8_lossy(&ca), 0o644)?;
    }
    Ok(files)
}

/// Loads the credentials of node `id` from `ca.crt`, `node-<id>.crt` and `node-<id>.key` in `directory`.
pub fn load_node(directory: &Path, id: NodeId) -> Result<Credentials, TlsError> {
    load_node_files(
        &Files::of_ca(directory).certificate,
        &Files::of_node(directory, id),
        id,
    )
}

/// Loads the credentials of node `id` from the given paths, and checks that the certificate was issued for
/// that node or is shared.
pub fn load_node_files(ca: &Path, files: &Files, id: NodeId) -> Result<Credentials, TlsError> {
    for_node(load(ca, files, "flotilla cert node")?, ca, files, id)
}

/// Returns `credentials`, which were loaded from `ca` and `files`, as those of node `id`. Fails if that node
/// cannot use them.
pub fn for_node(
    mut credentials: Credentials,
    ca: &Path,
    files: &Files,
    id: NodeId,
) -> Result<Credentials, TlsError> {
    if credentials.name == CertifiedName::Node(SHARED_NODE_ID) {
        credentials.name = CertifiedName::Node(id);
    }
    if credentials.name != CertifiedName::Node(id) {
        return Err(TlsError::WrongName {
            path: files.certificate.clone(),
            found: credentials.name,
            wanted: node_name(id),
        });
    }
    check_serving(ca, &credentials, &files.certificate)?;
    Ok(credentials)
}

/// Loads a client's credentials from `ca.crt`, `client.crt` and `client.key` in `directory`.
pub fn load_client(directory: &Path) -> Result<Credentials, TlsError> {
    load(
        &Files::of_ca(directory).certificate,
        &Files::of_client(directory),
        "flotilla cert client",
    )
}

/// Returns the name of the first client of the CA whose certificate is at `ca`. That is the name in `client.crt` if it
/// lies beside the CA's key, and otherwise the default name. Without the key, `client.crt` may be any client's.
pub fn first_client_name(ca: &Path) -> String {
    let directory = ca.parent().filter(|it| Files::of_ca(it).key.exists());
    let path = directory.map(|it| Files::of_client(it).certificate);
    let chain = path.and_then(|path| read_certificates(&path, "flotilla cert client").ok());
    match chain.map(|chain| certified_or_shared_name(&chain[0])) {
        Some(Ok(CertifiedName::Client(name))) => name,
        _ => FIRST_CLIENT_NAME.to_owned(),
    }
}

/// Loads the trusted CA certificates, and a certificate with its key. Checks that the key matches, and that
/// the certificate was issued by one of the CAs and is currently valid. `remedy` is the command to suggest if
/// the certificate or key is missing.
pub fn load(ca: &Path, files: &Files, remedy: &'static str) -> Result<Credentials, TlsError> {
    let roots = read_certificates(ca, "flotilla cert ca")?;
    let cluster = cluster_of_all(&roots, ca)?;
    let chain = read_certificates(&files.certificate, remedy)?;
    let key = read_key(&files.key, remedy)?;
    check_key(&chain, &key, files)?;
    check_issued(ca, &roots, &chain, &files.certificate)?;
    let name = certified_or_shared_name(&chain[0]).map_err(names(&files.certificate))?;
    Ok(Credentials {
        roots,
        chain,
        key: Arc::new(key),
        cluster,
        name,
        files: None,
    })
}

/// Returns the cluster ID of the CA certificates in `roots`. Fails unless they all have the same one.
fn cluster_of_all(roots: &[CertificateDer<'static>], path: &Path) -> Result<ClusterId, TlsError> {
    let clusters = roots.iter().map(|root| cluster_of(root).map_err(names(path)));
    let clusters: Vec<ClusterId> = clusters.collect::<Result<_, _>>()?;
    match clusters.iter().find(|cluster| **cluster != clusters[0]) {
        None => Ok(clusters[0]),
        Some(&other) => Err(TlsError::MixedClusters {
            path: path.to_owned(),
            first: clusters[0],
            other,
        }),
    }
}

struct Leaf<'a> {
    names: Vec<String>,
    usages: &'a [ExtendedKeyUsagePurpose],
    expires: SystemTime,
}

/// Signs a leaf certificate with the CA in `directory`, verifies it as a peer would, and writes it with its
/// key.
fn issue(directory: &Path, files: &Files, leaf: &Leaf<'_>) -> Result<(), TlsError> {
    refuse_existing(files)?;
    let ca_files = Files::of_ca(directory);
    let ca = read_certificates(&ca_files.certificate, "flotilla cert ca")?.swap_remove(0);
    let (certificate, key) = sign(&ca_files, &ca, leaf)?;
    let chain = [certificate.der().clone()];
    check_issued(
        &ca_files.certificate,
        std::slice::from_ref(&ca),
        &chain,
        &files.certificate,
    )?;
    let target = files.key.parent().unwrap_or(directory);
    write_pair(target, files, &certificate.pem(), &key)
}

/// Generates a key and signs a certificate for it. Signing needs only the CA's key and name, and the name is
/// derived from the cluster ID, so the CA certificate need not be parsed in full.
fn sign(
    ca_files: &Files,
    ca: &CertificateDer<'static>,
    leaf: &Leaf<'_>,
) -> Result<(Certificate, KeyPair), TlsError> {
    let cluster = cluster_of(ca).map_err(names(&ca_files.certificate))?;
    let ca_key = read_key(&ca_files.key, "flotilla cert ca")?;
    check_key(std::slice::from_ref(ca), &ca_key, ca_files)?;
    let issuer = Issuer::new(ca_params(cluster)?, KeyPair::try_from(&ca_key).map_err(crypto)?);
    let key = new_key()?;
    let certificate = leaf_params(leaf)?.signed_by(&key, &issuer).map_err(crypto)?;
    Ok((certificate, key))
}

fn ca_params(cluster: ClusterId) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(vec![format!("{CLUSTER_PREFIX}{cluster}")]).map_err(crypto)?;
    params.distinguished_name = subject(&format!("flotilla-ca {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, SystemTime::now() + CA_LIFETIME);
    Ok(params)
}

fn leaf_params(leaf: &Leaf<'_>) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(leaf.names.clone()).map_err(crypto)?;
    params.distinguished_name = subject(&leaf.names[0]);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = leaf.usages.to_vec();
    set_validity(&mut params, leaf.expires);
    Ok(params)
}

fn set_validity(params: &mut CertificateParams, expires: SystemTime) {
    params.not_before = (SystemTime::now() - CLOCK_SLACK).into();
    params.not_after = expires.into();
}

fn subject(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

/// Validates a host name for a node certificate. Rejects the prefixes of node, client and cluster names,
/// which would give the certificate a second identity.
fn check_host(host: &str) -> Result<(), TlsError> {
    let reserved = [NODE_PREFIX, CLIENT_PREFIX, CLUSTER_PREFIX]
        .iter()
        .any(|p| host.starts_with(p));
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-.:_".contains(&b);
    let domain = host.strip_prefix("*.").unwrap_or(host);
    if domain.is_empty() || host.len() > 253 || reserved || !domain.bytes().all(plain) {
        return Err(TlsError::BadHost(host.to_owned()));
    }
    Ok(())
}

fn check_client_name(name: &str) -> Result<(), TlsError> {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let edges = !name.starts_with('-') && !name.ends_with('-');
    if name.is_empty() || name.len() > CLIENT_NAME_MAX || !edges || !name.bytes().all(plain) {
        return Err(TlsError::BadClientName(name.to_owned()));
    }
    Ok(())
}

fn new_key() -> Result<KeyPair, TlsError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(crypto)
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn read_certificates(path: &Path, remedy: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read(path, remedy)?).map_err(|error| not_pem(path, "certificate", &error))
}

fn read_key(path: &Path, remedy: &'static str) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = read(path, remedy)?;
    warn_if_readable_by_others(path);
    pem::private_key(&text).map_err(|error| not_pem(path, "private key", &error))
}

fn not_pem(path: &Path, expected: &'static str, error: &PemError) -> TlsError {
    match error {
        PemError::Encrypted => TlsError::EncryptedKey(path.to_owned()),
        _ => TlsError::NotPem {
            path: path.to_owned(),
            expected,
            why: error.to_string(),
        },
    }
}

fn read(path: &Path, remedy: &'static str) -> Result<Vec<u8>, TlsError> {
    flotilla_files::text::read(path).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => TlsError::Missing {
            path: path.to_owned(),
            remedy,
        },
        _ => TlsError::Io {
            path: path.to_owned(),
            source,
        },
    })
}

fn warn_if_readable_by_others(path: &Path) {
    // Root may share a key with a group, as Kubernetes does for the files of a secret.
    let is_exposed = |file: std::fs::Metadata| file.mode() & if file.uid() == 0 { 0o037 } else { 0o077 } != 0;
    if std::fs::metadata(path).is_ok_and(is_exposed) {
        let path = path.display();
        tracing::warn!(%path, "this private key can be read by others; run chmod 600 on it");
    }
}

fn check_key(
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    files: &Files,
) -> Result<(), TlsError> {
    match pem::check_key(chain, key) {
        Ok(()) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => {
            let Files { certificate, key } = files.clone();
            Err(TlsError::KeyMismatch { key, certificate })
        }
        Err(e) => Err(TlsError::BadKey {
            path: files.key.clone(),
            why: e.to_string(),
        }),
    }
}

/// Verifies `chain` as a client certificate, as a node does when it accepts a connection.
fn check_issued(
    ca_path: &Path,
    trusted: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    path: &Path,
) -> Result<(), TlsError> {
    let outcome = pem::check_issued(chain, roots(ca_path, trusted)?);
    explain(outcome, ca_path, path, ("client", "clientAuth"))
}

/// Verifies a node's certificate as a server certificate, as a peer does when it connects to the node.
fn check_serving(ca_path: &Path, credentials: &Credentials, path: &Path) -> Result<(), TlsError> {
    let roots = roots(ca_path, &credentials.roots)?;
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
    let verifier = verifier.map_err(|e| unacceptable(ca_path, e.to_string()))?;
    let chain = &credentials.chain;
    let dialed_as = |name: String| {
        let name = ServerName::try_from(name).expect("a DNS name");
        verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now())
    };
    if is_shared(&chain[0]) {
        let outcome = dialed_as(SHARED_NODE_NAME.to_owned()).map(drop);
        return explain(outcome, ca_path, path, ("server", "serverAuth"));
    }
    let outcome = dialed_as(credentials.name.to_string()).map(drop);
    explain(outcome, ca_path, path, ("server", "serverAuth"))?;
    if dialed_as(ANY_NODE.to_owned()).is_err() {
        let path = path.display();
        tracing::warn!(%path, "this certificate lacks the DNS name {ANY_NODE}: native \
             clients and new nodes cannot connect to this node");
    }
    Ok(())
}

fn unacceptable(path: &Path, why: String) -> TlsError {
    TlsError::Unacceptable {
        path: path.to_owned(),
        why,
    }
}

fn roots(ca_path: &Path, trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for root in trusted {
        let added = roots.add(root.clone());
        added.map_err(|e| unacceptable(ca_path, e.to_string()))?;
    }
    Ok(Arc::new(roots))
}

/// Converts a verification error from rustls into a `TlsError` that names the file and the fix.
fn explain(
    outcome: Result<(), rustls::Error>,
    ca_path: &Path,
    path: &Path,
    (role, usage): (&'static str, &'static str),
) -> Result<(), TlsError> {
    use CertificateError as E;
    use rustls::Error::InvalidCertificate;
    outcome.map_err(|error| match error {
        InvalidCertificate(E::InvalidPurpose | E::InvalidPurposeContext { .. }) => TlsError::Usage {
            path: path.to_owned(),
            role,
            usage,
        },
        InvalidCertificate(E::Expired | E::ExpiredContext { .. }) => TlsError::Expired(path.to_owned()),
        InvalidCertificate(E::NotValidYet | E::NotValidYetContext { .. }) => {
            TlsError::NotYetValid(path.to_owned())
        }
        InvalidCertificate(E::UnknownIssuer | E::BadSignature) => TlsError::WrongCa {
            certificate: path.to_owned(),
            ca: ca_path.to_owned(),
        },
        other => unacceptable(path, other.to_string()),
    })
}

fn refuse_existing(files: &Files) -> Result<(), TlsError> {
    for path in [&files.certificate, &files.key] {
        if path.symlink_metadata().is_ok() {
            return Err(TlsError::Exists(path.clone()));
        }
    }
    Ok(())
}

/// Writes the key and then the certificate, so that a certificate never exists without its key.
fn write_pair(directory: &Path, files: &Files, certificate: &str, key: &KeyPair) -> Result<(), TlsError> {
    let failed = |source| TlsError::Io {
        path: directory.to_owned(),
        source,
    };
    std::fs::create_dir_all(directory).map_err(failed)?;
    write_new(&files.key, &key.serialize_pem(), 0o600)?;
    write_new(&files.certificate, certificate, 0o644)
}

fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path);
    let written = written.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => TlsError::Exists(path.to_owned()),
        _ => TlsError::Io {
            path: path.to_owned(),
            source,
        },
    })
}

fn names(path: &Path) -> impl FnOnce(IdentityError) -> TlsError {
    let path = path.to_owned();
    move |source| TlsError::Names { path, source }
}

fn crypto(error: rcgen::Error) -> TlsError {
    TlsError::Crypto(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_files::certificate::valid_until;

    fn cluster() -> (tempfile::TempDir, ClusterId) {
        let directory = tempfile::tempdir().unwrap();
        let id = create_ca(directory.path()).unwrap();
        (directory, id)
    }

    fn node(directory: &Path, id: u64) -> Files {
        create_node(
            directory,
            NodeId(id),
            &["localhost".into(), "127.0.0.1".into()],
            LEAF_LIFETIME,
        )
        .unwrap()
    }

    #[test]
    fn created_certificates_can_be_loaded() {
        let (directory, id) = cluster();
        node(directory.path(), 3);
        create_client(directory.path(), "app-1", LEAF_LIFETIME).unwrap();
        let node = load_node(directory.path(), NodeId(3)).unwrap();
        assert_eq!((node.cluster, node.name), (id, CertifiedName::Node(NodeId(3))));
        let client = load_client(directory.path()).unwrap();
        assert_eq!(
            (client.cluster, client.name),
            (id, CertifiedName::Client("app-1".into()))
        );
    }

    #[test]
    fn keys_are_private_and_nothing_is_overwritten() {
        let (directory, _) = cluster();
        let files = node(directory.path(), 1);
        for key in [&files.key, &Files::of_ca(directory.path()).key] {
            assert_eq!(std::fs::metadata(key).unwrap().mode() & 0o777, 0o600);
        }
        let before = std::fs::read(&files.certificate).unwrap();
        let again = create_node(directory.path(), NodeId(1), &[], LEAF_LIFETIME);
        assert!(matches!(again, Err(TlsError::Exists(_))), "{again:?}");
        assert!(matches!(create_ca(directory.path()), Err(TlsError::Exists(_))));
        assert_eq!(std::fs::read(&files.certificate).unwrap(), before);
    }

    #[test]
    fn two_cas_have_two_cluster_ids_and_do_not_mix() {
        let (one, first) = cluster();
        let (other, second) = cluster();
        assert_ne!(first, second);
        let files = node(one.path(), 1);
        let foreign = load_node_files(&Files::of_ca(other.path()).certificate, &files, NodeId(1));
        assert!(matches!(foreign, Err(TlsError::WrongCa { .. })), "{foreign:?}");
    }

    #[test]
    fn several_cas_of_one_cluster_are_trusted_while_one_takes_the_others_place() {
        let (old, id) = cluster();
        let new = tempfile::tempdir().unwrap();
        create_ca_of(new.path(), id).unwrap();
        let ca = |directory: &tempfile::TempDir| Files::of_ca(directory.path()).certificate;
        let text = |path: PathBuf| std::fs::read_to_string(path).unwrap();
        let both = new.path().join("both.crt");
        std::fs::write(&both, text(ca(&new)) + &text(ca(&old))).unwrap();
        for directory in [&old, &new] {
            let files = node(directory.path(), 1);
            let loaded = load_node_files(&both, &files, NodeId(1)).unwrap();
            assert_eq!((loaded.roots.len(), loaded.cluster), (2, id));
            assert!(valid_until(&loaded.chain[0]) < valid_until(&loaded.roots[0]));
        }
        let mixed = load_node_files(&ca(&new), &Files::of_node(old.path(), NodeId(1)), NodeId(1));
        assert!(matches!(mixed, Err(TlsError::WrongCa { .. })), "{mixed:?}");
        let (foreign, _) = cluster();
        std::fs::write(&both, text(ca(&new)) + &text(ca(&foreign))).unwrap();
        let mixed = load_node_files(&both, &Files::of_node(new.path(), NodeId(1)), NodeId(1));
        assert!(matches!(mixed, Err(TlsError::MixedClusters { .. })), "{mixed:?}");
    }

    #[test]
    fn missing_files_name_the_command_that_makes_them() {
        let (directory, _) = cluster();
        let text = load_node(directory.path(), NodeId(1)).unwrap_err().to_string();
        assert!(
            text.contains("node-1.crt is missing") && text.contains("`flotilla cert node`"),
            "{text}"
        );
        let empty = tempfile::tempdir().unwrap();
        let text = create_client(empty.path(), "a", LEAF_LIFETIME)
            .unwrap_err()
            .to_string();
        assert!(
            text.contains("ca.crt is missing") && text.contains("`flotilla cert ca`"),
            "{text}"
        );
    }

    #[test]
    fn each_kind_of_damaged_file_has_its_own_error() {
        let (directory, _) = cluster();
        let files = node(directory.path(), 1);
        let other = node(directory.path(), 2);
        let load = || load_node(directory.path(), NodeId(1));
        let key = std::fs::read(&files.key).unwrap();
        std::fs::copy(&other.key, &files.key).unwrap();
        assert!(matches!(load(), Err(TlsError::KeyMismatch { .. })));
        std::fs::write(&files.key, "nonsense").unwrap();
        assert!(matches!(
            load(),
            Err(TlsError::NotPem {
                expected: "private key",
                ..
            })
        ));
        std::fs::write(&files.key, key).unwrap();
        std::fs::write(&files.certificate, "nonsense").unwrap();
        assert!(matches!(
            load(),
            Err(TlsError::NotPem {
                expected: "certificate",
                ..
            })
        ));
    }

    #[test]
    fn a_certificate_of_another_node_is_refused() {
        let (directory, _) = cluster();
        let other = node(directory.path(), 2);
        let ca = Files::of_ca(directory.path()).certificate;
        let text = load_node_files(&ca, &other, NodeId(1)).unwrap_err().to_string();
        assert!(text.contains("made for node-2, not for node-1"), "{text}");
    }

    #[test]
    fn an_expired_certificate_is_reported_as_expired() {
        let (directory, _) = cluster();
        let files = Files::of_node(directory.path(), NodeId(1));
        let usages = [ExtendedKeyUsagePurpose::ClientAuth];
        let expires = SystemTime::now() - Duration::from_secs(60);
        let leaf = Leaf {
            names: vec!["node-1".into()],
            usages: &usages,
            expires,
        };
        let made = issue(directory.path(), &files, &leaf);
        assert!(matches!(made, Err(TlsError::Expired(_))), "{made:?}");
        assert!(!files.key.exists(), "nothing is written");

        let ca_files = Files::of_ca(directory.path());
        let ca = read_certificates(&ca_files.certificate, "")
            .unwrap()
            .swap_remove(0);
        let (certificate, key) = sign(&ca_files, &ca, &leaf).unwrap();
        write_pair(directory.path(), &files, &certificate.pem(), &key).unwrap();
        let loaded = load_node(directory.path(), NodeId(1));
        assert!(matches!(loaded, Err(TlsError::Expired(_))), "{loaded:?}");
    }

    #[test]
    fn a_node_certificate_without_both_key_usages_is_rejected_when_loaded() {
        let (directory, _) = cluster();
        let files = Files::of_node(directory.path(), NodeId(1));
        let leaf = Leaf {
            names: vec!["node-1".into(), ANY_NODE.into()],
            usages: &[ExtendedKeyUsagePurpose::ClientAuth],
            expires: SystemTime::now() + LEAF_LIFETIME,
        };
        issue(directory.path(), &files, &leaf).unwrap();
        let text = load_node(directory.path(), NodeId(1)).unwrap_err().to_string();
        assert!(text.contains("node-1.crt may not be used by a server"), "{text}");
        assert!(text.contains("lacks serverAuth"), "{text}");
        let leaf = Leaf {
            usages: &[ExtendedKeyUsagePurpose::ServerAuth],
            ..leaf
        };
        let text = issue(
            directory.path(),
            &Files::of_node(directory.path(), NodeId(2)),
            &leaf,
        );
        assert!(text.unwrap_err().to_string().contains("lacks clientAuth"));
    }

    #[test]
    fn an_encrypted_key_is_reported_as_encrypted() {
        let (directory, _) = cluster();
        let files = node(directory.path(), 1);
        let forms = [
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIH0MF8G\n-----END ENCRYPTED PRIVATE KEY-----\n",
            "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nMIH0\n-----END EC PRIVATE KEY-----\n",
        ];
        for form in forms {
            std::fs::write(&files.key, form).unwrap();
            let loaded = load_node(directory.path(), NodeId(1));
            assert!(matches!(loaded, Err(TlsError::EncryptedKey(_))), "{loaded:?}");
        }
    }

    #[test]
    fn hosts_and_names_cannot_forge_an_identity() {
        let (directory, _) = cluster();
        for host in ["node-2", "client-x", "cluster-1", "", "*", "a b"] {
            let made = create_node(directory.path(), NodeId(1), &[host.to_owned()], LEAF_LIFETIME);
            assert!(matches!(made, Err(TlsError::BadHost(_))), "{host}");
        }
        for name in ["", "-a", "a-", "A", "a.b", &"x".repeat(CLIENT_NAME_MAX + 1)] {
            let made = create_client(directory.path(), name, LEAF_LIFETIME);
            assert!(matches!(made, Err(TlsError::BadClientName(_))), "{name}");
        }
        create_client(directory.path(), &"x".repeat(CLIENT_NAME_MAX), LEAF_LIFETIME).unwrap();
        let zero = create_node(directory.path(), NodeId(0), &[], LEAF_LIFETIME);
        assert!(matches!(zero, Err(TlsError::BadNodeId)));
    }
}
