//! The URL of a Redis server.

use super::tls::{Tls, TlsOptions};
use flotilla_backup::{Error, ErrorKind, Result};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::net::Ipv6Addr;

/// A Redis or Valkey server, and the way to log in to it.
#[derive(Clone)]
pub struct Server {
    pub(super) host: String,
    pub(super) port: u16,
    /// The arguments of AUTH, which are empty if there is no password.
    pub(super) login: Vec<Vec<u8>>,
    pub(super) tls: Option<Tls>,
    /// The database that the URL names.
    pub(super) database: Option<u16>,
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
        text.contains("://")
    }

    /// Parses `redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`. `password` applies if the URL has none.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed, or if a file for TLS cannot be used. No error repeats a part of the
    /// URL.
    pub fn parse(url: &str, password: Option<Vec<u8>>, options: &TlsOptions) -> Result<Server> {
        let usage = |message, hint| Error::new(ErrorKind::Usage, message).with_hint(hint);
        let form = "use redis://[USER@]HOST[:PORT][/DATABASE], or rediss:// for TLS, and put the password into \
                    REDISCLI_AUTH";
        let (scheme, _) = url.trim().split_once("://").unwrap_or_default();
        let has_tls = match &scheme.to_ascii_lowercase()[..] {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(usage("the URL of the source has an unknown scheme", form)),
        };
        let mut server = parse_url(url.trim(), password)
            .ok_or_else(|| usage("the URL of the source is malformed", form))?;
        if has_tls {
            server.tls = Some(options.load(&server.host)?);
        } else if options.ca.is_some() || options.identity.is_some() || options.accepts_any_name {
            return Err(usage(
                "the source has options for TLS, but its URL has no TLS",
                "use rediss://",
            ));
        }
        Ok(server)
    }

    /// Returns the server at another address that has the same login and certificates.
    pub(super) fn at(&self, (host, port): (String, u16)) -> Server {
        Server {
            host,
            port,
            ..self.clone()
        }
    }
}

/// Returns `true` if `text` is a name or an address. Messages show the host, so it must not be the text of a
/// mistyped URL, which may hold the password.
fn is_host(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-._%".contains(letter);
    match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => {
            !address.is_empty() && address.chars().all(|letter| is_plain(letter) || letter == ':')
        }
        None => !text.is_empty() && (text.chars().all(is_plain) || text.parse::<Ipv6Addr>().is_ok()),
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
        host: is_host(host).then(|| host.trim_matches(['[', ']']).to_owned())?,
        port: port.parse().ok()?,
        login: user.into_iter().chain(password).collect(),
        tls: None,
        database: (!path.is_empty()).then(|| path.parse()).transpose().ok()?,
    })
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

    #[test]
    fn no_message_shows_the_password_of_a_mistyped_url() {
        for url in [
            "REDIS://:S3CRET@old",
            " redis://:S3CRET@old",
            "redis+tls://:S3CRET@old",
            ":S3CRET@redis://old",
            "redis://me:S3CRET:6379",
            "redis://old?password=S3CRET",
            "redis://old,password=S3CRET:6379",
        ] {
            assert!(Server::is_url(url));
            let shown = match Server::parse(url, None, &TlsOptions::default()) {
                Ok(server) => server.to_string(),
                Err(error) => format!("{error:?}"),
            };
            assert!(!shown.contains("S3CRET"), "{shown}");
        }
    }
}
