//! Connects commands to a cluster, and maps client errors to exit codes.
//!
//! Each connection setting comes from a flag, an environment variable, the profile that `flotilla dev` wrote,
//! or a default, in that order of precedence.

use super::profile::{DEV_DIRECTORY, Profile};
use clap::Args;
use flotilla_backup::{TOO_OLD, TOO_OLD_HINT};
use flotilla_client::{Client, ClientOptions, ConnectCause, ConnectError, Error, Reason, Tls};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_files::text;
pub(super) use flotilla_server::admin::documents::{no_such, unhealthy};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The address at which a node listens by default.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:7400";
/// The directory to which `flotilla cert` writes by default.
const DEFAULT_CERTS: &str = "./certs";

/// The hint for a node whose certificate has expired.
const RENEW_THE_NODE: &str = "unless this machine's clock is wrong, create a new certificate with `flotilla cert \
     node` and put it in place on the node, which loads it without a restart (docs/operating/certificates.md)";

/// The advice for an endpoint that belongs to another protocol.
const NEEDS_QUIC_PORT: &str = "pass a node's QUIC port (UDP, 7400 by default), as in --endpoints HOST:7400";
/// The time for which a failed connection waits to learn whether its endpoint is a TCP port.
const TCP_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The default of `--timeout`.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags shared by all commands that connect to a cluster.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(super) struct ConnectArguments {
    /// Connect to any of these nodes [default: those of ./flotilla-dev, else 127.0.0.1:7400].
    #[arg(
        long,
        env = "FLOTILLA_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    pub(super) endpoints: Vec<String>,
    /// The cluster's CA certificate [default: that of ./flotilla-dev, else ./certs/ca.crt].
    #[arg(long, env = "FLOTILLA_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The client certificate [default: that of ./flotilla-dev, else ./certs/client.crt].
    #[arg(long, env = "FLOTILLA_CERT", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The client's private key [default: that of ./flotilla-dev, else ./certs/client.key].
    #[arg(id = "client_key", long = "key", env = "FLOTILLA_KEY", value_name = "FILE")]
    key: Option<PathBuf>,
    /// The timeout for each request.
    #[arg(long, env = "FLOTILLA_TIMEOUT", default_value = "5s", value_name = "DURATION", value_parser = values::duration)]
    pub(super) timeout: Duration,
}

impl ConnectArguments {
    /// Returns `true` if the endpoints were given or a `dev` profile exists. A command that does not need a cluster
    /// connects only then.
    pub(super) fn names_a_cluster(&self) -> bool {
        !self.endpoints.is_empty() || matches!(self.profile(Path::new(DEV_DIRECTORY)), Ok(Some(_)))
    }

    /// Returns `true` if the CA certificate, the client certificate and the key were all given.
    fn has_all_files(&self) -> bool {
        self.ca.is_some() && self.cert.is_some() && self.key.is_some()
    }

    /// Reads the `dev` profile in `directory`. Returns `None` if there is none, or if all settings were given,
    /// because a damaged profile must not affect a command that takes no setting from it.
    fn profile(&self, directory: &Path) -> Result<Option<Profile>, Failure> {
        if self.endpoints.is_empty() || !self.has_all_files() {
            Profile::read(directory)
        } else {
            Ok(None)
        }
    }

    /// Returns the client options. Settings that were not given come from the `dev` profile if it exists, and
    /// otherwise from the defaults.
    pub(super) fn resolve(&self) -> Result<ClientOptions, Failure> {
        let profile = self.profile(Path::new(DEV_DIRECTORY))?;
        let file = |given: &Option<PathBuf>, of: fn(&Profile) -> &PathBuf, default: &str| {
            let found = given.as_ref().or(profile.as_ref().map(of));
            found
                .cloned()
                .unwrap_or_else(|| Path::new(DEFAULT_CERTS).join(default))
        };
        let ca = file(&self.ca, |profile| &profile.ca, "ca.crt");
        let cert = file(&self.cert, |profile| &profile.cert, "client.crt");
        let key = file(&self.key, |profile| &profile.key, "client.key");
        let tls = Tls::read_with(text::read, &ca, &cert, &key).map_err(|error| {
            Failure::new(Code::CannotConnect, error.to_string()).permanent().hint(
                "run this in the directory where `flotilla dev` runs, or pass --ca, --cert and --key (see \
                 `flotilla cert`)",
            )
        })?;
        let endpoints = match (&self.endpoints[..], profile) {
            ([], Some(profile)) => profile.endpoints,
            ([], None) => vec![DEFAULT_ENDPOINT.to_string()],
            (given, _) => given.iter().map(|at| at.trim().to_owned()).collect(),
        };
        let mut options = ClientOptions::new(endpoints, tls);
        options.timeout = self.timeout;
        Ok(options)
    }

    /// Returns `true` if the user has named `endpoint`.
    fn has_endpoint(&self, endpoint: &str) -> bool {
        self.endpoints.iter().any(|given| given.trim() == endpoint)
    }

    /// Returns the failure of [`Self::cannot_connect`], with another hint if the first endpoint is a TCP port. QUIC uses
    /// UDP, so the Redis port of a running node fails exactly as a node that is down does.
    pub(super) async fn diagnose(&self, error: ConnectError) -> Failure {
        let is_silent = error.cause() == ConnectCause::Other && error.denial().is_none();
        let first = error.0.first().map(|(endpoint, _)| endpoint.clone());
        let failure = self.cannot_connect(error, Path::new(DEV_DIRECTORY));
        if let Some(endpoint) = first.filter(|endpoint| is_silent && self.has_endpoint(endpoint))
            && let Ok(Ok(_)) = timeout(TCP_PROBE_TIMEOUT, TcpStream::connect(&endpoint)).await
        {
            return failure.hint(format!(
                "{endpoint} accepts TCP connections, so it is probably a Redis or HTTP port: {NEEDS_QUIC_PORT}. A forwarded \
                 port must forward UDP"
            ));
        }
        failure
    }

    /// Converts a failed connection into a failure whose hint fits the cause. `dev_directory` is where the
    /// `dev` profile may be.
    fn cannot_connect(&self, mut error: ConnectError, dev_directory: &Path) -> Failure {
        if let Some(why) = error.denial() {
            return denied(why.to_owned());
        }
        for (endpoint, _) in &mut error.0 {
            // The rest of a URL may have a password.
            if let Some((scheme, _)) = endpoint.split_once("://") {
                *endpoint = format!("{scheme}://...");
            }
        }
        let mut hint = advice(error.cause()).to_owned();
        if error.is_node_certificate_expired() {
            RENEW_THE_NODE.clone_into(&mut hint);
        } else if error.cause() != ConnectCause::Certificate {
            for (endpoint, why) in &mut error.0 {
                if endpoint.contains("://") {
                    "expected HOST:PORT, but found a URL".clone_into(why);
                    hint = format!(
                        "a redis:// URL is only for Redis clients and `flotilla import`: {NEEDS_QUIC_PORT}"
                    );
                } else if lacks_port(endpoint) && self.has_endpoint(endpoint) {
                    "the port is missing".clone_into(why);
                    let host = endpoint.trim_end_matches(':');
                    hint = format!("add the node's QUIC port, as in --endpoints {host}:7400");
                }
            }
        } else if !self.has_all_files() && matches!(self.profile(dev_directory), Ok(Some(_))) {
            hint = format!(
                "the command used certificates from {DEV_DIRECTORY}, which takes precedence over \
                 {DEFAULT_CERTS}. For another cluster, pass --ca, --cert and --key, or run the command in a \
                 directory without {DEV_DIRECTORY}"
            );
        }
        Failure::new(Code::CannotConnect, format!("cannot connect: {error}")).hint(hint)
    }
}

/// Connects to the cluster, and adds a hint to the error if that fails.
pub(super) async fn connect(arguments: &ConnectArguments) -> Result<Client, Failure> {
    connect_with(arguments, arguments.resolve()?).await
}

/// Connects with `options`, which were derived from `arguments`, and adds a hint to the error if that fails.
pub(super) async fn connect_with(
    arguments: &ConnectArguments,
    options: ClientOptions,
) -> Result<Client, Failure> {
    match Client::connect(options).await {
        Ok(client) => Ok(client),
        Err(error) => Err(arguments.diagnose(error).await),
    }
}

/// Returns `true` if `endpoint` is a host name, an IPv4 address or a bracketed IPv6 address without a port.
fn lacks_port(endpoint: &str) -> bool {
    !endpoint.is_empty() && (!endpoint.contains(':') || endpoint.ends_with([']', ':']))
}

/// Returns the hint for a failed connection. A rejected certificate means that a node did respond, so the
/// hint then does not blame the address.
fn advice(cause: ConnectCause) -> &'static str {
    match cause {
        ConnectCause::Certificate => {
            "one side rejected the other's certificate: check that --ca, --cert and --key belong to the node's \
             cluster and have not expired"
        }
        ConnectCause::OldNode => "see docs/operating/upgrade.md, or use the command line of that release",
        _ => {
            "check that a node is running there, choose other nodes with --endpoints, or start a local cluster \
             with `flotilla dev`"
        }
    }
}

/// Connects to the cluster, runs `command` with the client, and blocks until it completes.
pub(super) fn with_client<T>(
    arguments: &ConnectArguments,
    command: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    runtime()?.block_on(async { command(&connect(arguments).await?).await })
}

/// Creates a single-threaded runtime, which is enough for a client and the cheapest to start.
pub(super) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::new(Code::Failed, format!("cannot start a runtime: {error}")))
}

/// Returns the failure for a request that lacks a role or a rule. `why` names it.
pub(super) fn denied(why: String) -> Failure {
    let login = if why.starts_with("NOPERM") {
        "user with --user and --password"
    } else {
        "certificate with --cert and --key"
    };
    Failure::new(Code::Denied, why).hint(format!("use another {login}, or ask an admin for access"))
}

/// Converts a client error into a failure with the matching exit code and hint.
pub(super) fn failure(error: Error) -> Failure {
    let text = error.to_string();
    match error {
        Error::Denied(why) => denied(why),
        Error::Unsupported(_) => Failure::new(Code::Failed, TOO_OLD).hint(TOO_OLD_HINT),
        Error::Loading(_) => Failure::new(Code::NotHealthy, "the keys are being restored")
            .hint("nothing was changed; wait for `flotilla restore`, or repeat it if it was interrupted"),
        Error::Refused(Reason::NoLeader) => unhealthy(text),
        Error::Refused(Reason::NoSpace) => Failure::new(Code::Failed, text)
            .hint("nothing was changed; see docs/operating/runbooks.md for how to recover from a full disk"),
        Error::Refused(Reason::TimedOut) | Error::TimedOut => {
            Failure::new(Code::TimedOut, text).hint("nothing was changed; try again, or raise --timeout")
        }
        Error::Unknown => {
            Failure::new(Code::TimedOut, text).hint("retry only if it is safe to apply the request twice")
        }
        Error::Refused(_) => Failure::new(Code::Failed, text).hint("nothing was changed; try again"),
        Error::CannotConnect(_) | Error::Disconnected | Error::Dropped => {
            Failure::new(Code::CannotConnect, text)
        }
        Error::CrossRange => {
            Failure::new(Code::Failed, text).hint("give the keys a common prefix such as {tag}")
        }
        _ => Failure::new(Code::Failed, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns arguments with one endpoint, and with all three certificate files set to `file`.
    fn arguments(endpoint: &str, file: Option<&str>) -> ConnectArguments {
        let file = file.map(PathBuf::from);
        ConnectArguments {
            endpoints: vec![endpoint.to_owned()],
            ca: file.clone(),
            cert: file.clone(),
            key: file,
            timeout: Duration::from_secs(1),
        }
    }

    fn error(endpoint: &str, why: &str) -> ConnectError {
        ConnectError(vec![(endpoint.to_owned(), why.to_owned())])
    }

    #[test]
    fn a_damaged_profile_fails_only_commands_that_need_it() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(crate::profile::FILE), "endpoints = 3").unwrap();
        assert_eq!(arguments("a:1", Some("f")).profile(directory.path()), Ok(None));
        assert!(arguments("a:1", None).profile(directory.path()).is_err());
    }

    #[test]
    fn a_missing_certificate_file_keeps_its_exit_code_but_is_not_retryable() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("ca.crt");
        let failure = arguments("a:1", missing.to_str())
            .resolve()
            .map(drop)
            .unwrap_err();
        assert_eq!(failure.code, Code::CannotConnect);
        let json = crate::output::render_failure(&failure, crate::output::Format::Json);
        assert!(json.contains(r#""retryable":false"#), "{json}");
    }

    #[test]
    fn rejected_certificates_of_a_dev_cluster_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let names_dev = |file| {
            let error = error("a:1", "invalid peer certificate: UnknownIssuer");
            let failure = arguments("a:1", file).cannot_connect(error, directory.path());
            failure.hint.unwrap().contains("flotilla-dev")
        };
        assert!(!names_dev(None));
        Profile::of_dev(vec![], vec![]).write(directory.path()).unwrap();
        assert!(names_dev(None) && !names_dev(Some("f")));
    }

    #[test]
    fn the_default_timeout_is_that_of_the_flag() {
        let command = ConnectArguments::augment_args(clap::Command::new("flotilla"));
        let flag = command.get_arguments().find(|flag| flag.get_id() == "timeout");
        let default = flag.unwrap().get_default_values()[0].to_str().unwrap();
        assert_eq!(values::duration(default), Ok(DEFAULT_TIMEOUT));
    }

    #[test]
    fn a_missing_port_is_named() {
        for (endpoint, is_missing) in [
            ("127.0.0.1", true),
            ("[::1]", true),
            ("a:", true),
            ("[::1]:1", false),
        ] {
            let failure = arguments(endpoint, None).cannot_connect(error(endpoint, "invalid"), Path::new(""));
            assert_eq!(failure.code, Code::CannotConnect);
            assert_eq!(
                failure.message.ends_with("the port is missing"),
                is_missing,
                "{endpoint}"
            );
        }
    }

    #[test]
    fn a_url_is_named_without_its_password() {
        let url = "redis://me:S3CRET@db:6379";
        let failure = arguments(url, None).cannot_connect(error(url, url), Path::new(""));
        assert!(
            failure.message.contains("found a URL") && !failure.message.contains("S3CRET"),
            "{failure}"
        );
        assert!(failure.hint.unwrap().contains("QUIC port"));
    }

    #[test]
    fn a_tcp_port_is_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let names_tcp = |why| {
            let arguments = arguments(&endpoint, Some("f"));
            let failure = runtime()
                .unwrap()
                .block_on(arguments.diagnose(error(&endpoint, why)));
            failure.hint.unwrap().contains("accepts TCP connections")
        };
        assert!(names_tcp("timed out"));
        assert!(!names_tcp("invalid peer certificate: UnknownIssuer"));
    }

    #[test]
    fn an_unsupported_request_names_the_release_that_the_cluster_needs() {
        let failure = failure(Error::Unsupported(String::new()));
        assert!(failure.message.contains("too old"));
        assert!(failure.hint.unwrap().contains("0.1.4"));
    }

    #[test]
    fn wrong_certificates_are_not_taken_for_a_wrong_address() {
        assert!(advice(ConnectCause::Certificate).contains("--ca"));
        assert!(advice(ConnectCause::Other).contains("--endpoints"));
    }
}
