//! Resolves the names in `--join` and `--advertise`, and finds out whether anything listens at an address. A name may stand
//! for many nodes (a headless service, round-robin DNS), and its addresses change, so callers resolve it for every attempt.

use dns_lookup::LookupErrorKind;
use flotilla_client::{Client, ClientOptions, ConnectCause, Tls};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// How long to wait for the network to report that a port is closed.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// One of the socket addresses that a host name resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// The `HOST:PORT` that the operator wrote.
    pub(super) name: String,
    pub(super) address: SocketAddr,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.parse::<SocketAddr>() {
            Ok(_) => f.write_str(&self.name),
            Err(_) => write!(f, "{} ({})", self.name, self.address),
        }
    }
}

/// The reason why a request to an endpoint got no answer.
#[derive(Debug)]
pub(super) struct NoAnswer {
    pub(super) cause: ConnectCause,
    pub(super) message: String,
    /// The node's explanation if it has denied access to the certificate.
    pub(super) denial: Option<String>,
}

impl From<String> for NoAnswer {
    fn from(message: String) -> NoAnswer {
        NoAnswer {
            cause: ConnectCause::Other,
            message,
            denial: None,
        }
    }
}

impl Endpoint {
    /// Connects to the node at this address as a client. The error's message omits the address.
    pub(super) async fn connect(&self, tls: &Tls) -> Result<Client, NoAnswer> {
        let address = self.address.to_string();
        let connected = Client::connect(ClientOptions::new([&address], tls.clone())).await;
        connected.map_err(|error| NoAnswer {
            cause: error.cause(),
            denial: error.denial().map(str::to_owned),
            message: error.to_string().replacen(&format!("{address}: "), "", 1),
        })
    }

    /// Returns `true` if the network reports that nothing listens at this address. A node that is slow, cut
    /// off or behind a firewall causes no such report.
    pub(super) async fn is_closed(&self) -> bool {
        let error = tokio::time::timeout(PROBE_TIMEOUT, self.probe()).await;
        let is_closed = |error: io::Error| {
            // `AddrNotAvailable` and `NetworkUnreachable` mean that this host cannot use IPv6.
            matches!(error.kind(), ErrorKind::ConnectionRefused)
                || self.address.is_ipv6()
                    && matches!(
                        error.kind(),
                        ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable
                    )
        };
        error.is_ok_and(|probed| probed.is_err_and(is_closed))
    }

    /// Sends one byte, which a QUIC endpoint ignores, and waits for an ICMP error.
    async fn probe(&self) -> io::Result<()> {
        let local: SocketAddr = match self.address {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(local).await?;
        socket.connect(self.address).await?;
        socket.send(&[0]).await?;
        socket.ready(Interest::ERROR).await?;
        socket.take_error()?.map_or(Ok(()), Err)
    }
}

/// A name that could not be resolved.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {error}")]
pub(super) struct UnresolvedName {
    name: String,
    error: io::Error,
}

impl UnresolvedName {
    /// Returns `true` if the resolver reports that the host has no address, and `false` if the resolver is
    /// unreachable. The standard library does not distinguish these cases, so this function repeats the
    /// lookup.
    pub(super) async fn is_unknown_host(&self) -> bool {
        let host = self
            .name
            .rsplit_once(':')
            .map_or(&self.name[..], |(host, _port)| host)
            .to_owned();
        let lookup = move || {
            let error = dns_lookup::getaddrinfo(Some(&host), None, None).err();
            error.is_some_and(|error| {
                matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData)
            })
        };
        tokio::task::spawn_blocking(lookup).await.unwrap_or(false)
    }
}

/// Returns every address of `names` once, and the names that cannot be resolved.
pub(super) async fn resolve(names: &[String]) -> (Vec<Endpoint>, Vec<UnresolvedName>) {
    let mut endpoints = Vec::new();
    let mut errors = Vec::new();
    let mut seen = BTreeSet::new();
    for name in names {
        match tokio::net::lookup_host(name).await {
            Ok(addresses) => {
                let new = addresses.filter(|address| seen.insert(*address));
                endpoints.extend(new.map(|address| Endpoint {
                    name: name.clone(),
                    address,
                }));
            }
            Err(error) => errors.push(UnresolvedName {
                name: name.clone(),
                error,
            }),
        }
    }
    (endpoints, errors)
}

/// Returns the addresses of `name`, or none if it cannot be resolved.
pub(super) async fn addresses_of(name: &str) -> Vec<SocketAddr> {
    let found = tokio::net::lookup_host(name).await;
    found.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_port_is_not_closed_and_an_unbound_one_is() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let name = socket.local_addr().unwrap().to_string();
        let (endpoints, errors) = resolve(&[name.clone(), name, "no port".to_owned()]).await;
        assert_eq!((endpoints.len(), errors.len()), (1, 1));
        assert!(!endpoints[0].is_closed().await);
        drop(socket);
        assert!(endpoints[0].is_closed().await);
    }
}
