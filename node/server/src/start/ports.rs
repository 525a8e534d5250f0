//! Binds the listening sockets and reports failures of the QUIC port. The TCP ports are bound before anything
//! else starts, so that a port conflict produces one clear error.

use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::ListenOptions;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::Weak;
use transport_quic::internal::{StartError, Transport};

/// The TCP listeners of a node.
#[derive(Debug)]
pub(crate) struct Listeners {
    pub(crate) resp: Option<TcpListener>,
    pub(crate) resp_tls: Option<TcpListener>,
    pub(crate) http: TcpListener,
}

impl Listeners {
    /// Binds the Redis and HTTP ports.
    pub(crate) fn bind(listen: &ListenOptions) -> Result<Listeners, Failure> {
        let redis = [(listen.resp, "resp"), (listen.resp_tls, "resp-tls")];
        Ok(Listeners {
            resp: listen.resp.map(|address| bind(address, "resp")).transpose()?,
            resp_tls: (listen
                .resp_tls
                .map(|address| bind_after(&redis[..1], address, "resp-tls")))
            .transpose()?,
            http: bind_after(&redis, listen.http, "http")?,
        })
    }
}

/// Binds `address`. If that fails because it overlaps one of the node's `redis` ports, the hint names both flags.
fn bind_after(
    redis: &[(Option<SocketAddr>, &str)],
    address: SocketAddr,
    option: &str,
) -> Result<TcpListener, Failure> {
    bind(address, option).map_err(|failure| {
        let mut bound = redis.iter().filter_map(|(port, flag)| Some(((*port)?, flag)));
        match bound.find(|(port, _)| overlap(*port, address)) {
            Some((port, flag)) => failure.hint(format!(
                "this node already listens on {port} for Redis clients; give --listen-{option} and \
                 --listen-{flag} different ports (for `dev`: --http-port and --resp-port)"
            )),
            None => failure,
        }
    })
}

/// Returns `true` if two listen addresses claim the same port on the same interface.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_shared = one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    is_shared && one.port() == other.port() && one.port() != 0
}

/// The number of connections that may wait to be accepted, unless `net.core.somaxconn` is lower. With the 128 of the standard
/// library, a pool that opens hundreds at once loses some of its handshakes, and repeats them only after a second.
const BACKLOG: i32 = 4096;

fn bind(address: SocketAddr, option: &str) -> Result<TcpListener, Failure> {
    let bound = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        rustix::net::listen(&listener, BACKLOG)?;
        Ok(listener)
    });
    bound.map_err(|error| taken(address, "tcp", option, &error))
}

fn taken(address: SocketAddr, protocol: &str, option: &str, error: &std::io::Error) -> Failure {
    Failure::new(
        Code::Port,
        format!("cannot listen on {address}/{protocol}: {error}"),
    )
    .hint(advice(option, error.kind()))
}

fn advice(option: &str, kind: ErrorKind) -> String {
    let flags = match option {
        "resp-tls" => format!("(--listen-{option})"),
        _ => format!("(--listen-{option}; for `dev`: --{option}-port)"),
    };
    match kind {
        ErrorKind::AddrNotAvailable => {
            format!("this machine does not have that address; choose one of its own {flags}")
        }
        ErrorKind::PermissionDenied => {
            format!("ports below 1024 require privileges; choose a higher one {flags}")
        }
        _ => format!("stop the process that uses the port, or choose another {flags}"),
    }
}

/// Converts an error from starting the transport into a `Failure` with the matching exit code.
pub(crate) fn transport_failure(error: StartError) -> Failure {
    match error {
        StartError::Listen { address, source } => taken(address, "udp", "quic", &source),
        StartError::NotANode(_) | StartError::Tls(_) => Failure::new(Code::Configuration, error.to_string()),
    }
}

/// Returns an error if the transport currently cannot receive on the QUIC port.
pub(crate) fn working(transport: &Weak<Transport>) -> Result<(), String> {
    let fault = transport.upgrade().and_then(|transport| transport.fault());
    fault.map_or(Ok(()), |why| Err(format!("the QUIC port: {why}")))
}

/// Returns a future that completes when the QUIC socket has failed permanently. The process must then exit,
/// so that a restart can open a new socket.
pub(crate) fn lost(transport: &Transport) -> impl Future<Output = Failure> + Send + use<> {
    let lost = transport.lost();
    async move {
        let message = format!("cannot receive on the QUIC port any more: {}", lost.await);
        Failure::new(Code::Failed, message)
            .hint("restart the node; if it fails again, check the system's free memory and the system log")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_of_connections_need_not_wait_to_be_accepted() {
        let listener = bind("127.0.0.1:0".parse().unwrap(), "resp").unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_secs(5));
        let pool: Result<Vec<_>, _> = (0..300).map(connect).collect();
        assert_eq!(pool.unwrap().len(), 300);
    }

    #[test]
    fn the_advice_fits_the_refusal() {
        let foreign = bind("192.0.2.1:6380".parse().unwrap(), "resp").unwrap_err();
        assert_eq!(foreign.code, Code::Port);
        assert!(foreign.hint.unwrap().contains("does not have that address"));
        let held = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = bind(held.local_addr().unwrap(), "http").unwrap_err();
        assert!(taken.hint.unwrap().contains("--http-port"));
    }

    #[test]
    fn a_conflict_with_the_own_redis_port_is_named() {
        // A connected socket keeps other tests from getting this port, but does not keep a listener from it.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        let _accepted = listener.accept().unwrap();
        drop(listener);
        let listen = ListenOptions {
            quic: address,
            http: address,
            resp: Some(address),
            resp_tls: None,
        };
        let failure = Listeners::bind(&listen).unwrap_err();
        assert_eq!(failure.code, Code::Port);
        assert!(failure.hint.unwrap().contains("for Redis clients"));
    }
}
