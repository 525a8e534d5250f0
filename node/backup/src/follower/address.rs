//! The URL of a Redis server, and its settings for TLS.

use crate::{Error, ErrorKind, Result};
use percent_encoding::percent_decode_str;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files for a connection with TLS.
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    /// The certificates that may have signed the server's, or `None` for those of the operating system.
    pub ca: Option<PathBuf>,
    /// The client's certificate and its key, if the server requires one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// A Redis or Valkey server, and the way to log in to it.
#[derive(Clone)]
pub struct Server {
    pub(super) host: String,
    pub(super) port: u16,
    /// The arguments of AUTH, which are empty if there is no password.
    pub(super) login: Vec<Vec<u8>>,
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The database that the URL names.
    pub database: Option<u16>,
}

/// Writes the address, and never the password.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Server {
    /// Returns `true` if `text` is meant to be the URL of a server, and not the name of a file.
    pub fn is_url(text: &str) -> bool {
        matches!(
            text.split_once("://"),
            Some(("redis" | "rediss" | "valkey" | "valkeys", _))
        )
    }

    /// Parses `redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`. `password` applies if the URL has none.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed, or if a file for TLS cannot be used.
    pub fn parse(url: &str, password: Option<Vec<u8>>, files: &TlsFiles) -> Result<Server> {
        let usage = |message, hint| Error::new(ErrorKind::Usage, message).with_hint(hint);
        let form = "use redis://[USER@]HOST[:PORT][/DATABASE], and put the password into REDISCLI_AUTH";
        let mut server =
            parse_url(url, password).ok_or_else(|| usage("the URL of the source is malformed", form))?;
        if url.starts_with("rediss:") || url.starts_with("valkeys:") {
            server.tls = Some(Arc::new(files.load()?));
        } else if files.ca.is_some() || files.identity.is_some() {
            return Err(usage(
                "the source has certificates, but its URL has no TLS",
                "use rediss://",
            ));
        }
        Ok(server)
    }
}

fn parse_url(url: &str, password: Option<Vec<u8>>) -> Option<Server> {
    let (_, rest) = url.split_once("://")?;
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = address
        .rsplit_once(':')
        .filter(|_| !address.ends_with(']'))
        .unwrap_or((address, "6379"));
    let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
    let (user, password) = login
        .split_once(':')
        .map_or((login, password), |(user, password)| {
            (user, Some(decode(password)))
        });
    // As in redis-cli, a single word is the password unless there is another one.
    let user = (!user.is_empty()).then(|| decode(user));
    Some(Server {
        host: Some(host.trim_matches(['[', ']']).to_owned()).filter(|host| !host.is_empty())?,
        port: port.parse().ok()?,
        login: user.into_iter().chain(password).collect(),
        tls: None,
        database: (!path.is_empty()).then(|| path.parse()).transpose().ok()?,
    })
}

impl TlsFiles {
    fn load(&self) -> Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca {
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let builder =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let builder = builder
            .with_safe_default_protocol_versions()
            .expect("the provider supports them");
        let builder = builder.with_root_certificates(roots);
        let Some((chain, key)) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, error))?;
        builder
            .with_client_auth_cert(certificates(chain)?, secret)
            .map_err(|error| unusable(chain, error))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let read = Some(read.map_err(|error| unusable(path, error))?);
    read.filter(|read| !read.is_empty())
        .ok_or_else(|| unusable(path, "it has no certificate in PEM"))
}

fn unusable(path: &Path, problem: impl fmt::Display) -> Error {
    Error::new(
        ErrorKind::Configuration,
        format!("cannot use {}: {problem}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_clients_read_them() {
        let shown = |url, password: Option<&str>| {
            let server = parse_url(url, password.map(Vec::from))?;
            Some(format!(
                "{server} {} {:?}",
                server.login.join(&b'|').escape_ascii(),
                server.database
            ))
        };
        assert_eq!(shown("redis://old", None).unwrap(), "old:6379  None");
        assert_eq!(
            shown("redis://me@[::1]/", Some("p")).unwrap(),
            "[::1]:6379 me|p None"
        );
        assert_eq!(
            shown("redis://:a%40/@b@old:7/3", Some("p")).unwrap(),
            "old:7 a@/@b Some(3)"
        );
        for url in ["redis://", "redis://old:x", "redis://old/0?ssl=true"] {
            assert_eq!(shown(url, None), None, "{url}");
        }
    }
}
