//! Provides the Redis and HTTP ports with their certificates, and reloads them when their files change.

use crate::gateway::tls::{Acceptor, Protocol};
use crate::start::certificates::note_expiry_of;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::{CertOptions, ClientCertificates, NodeOptions};
use flotilla_config::tls::server::ServerConfigs;
use flotilla_gateway::runtime::Runtime;
use flotilla_telemetry::metrics::Metrics;
use std::sync::Arc;
use transport_quic::internal::{Baseline, FileWatch};

/// The acceptors of the ports that use TLS, and the thread that runs their handshakes.
#[derive(Default)]
pub(super) struct TlsPorts {
    /// The acceptor of `listen.resp_tls`, if that option is set.
    pub(super) resp: Option<Arc<Acceptor>>,
    /// The acceptor of `listen.http`, if `http.tls` is set.
    pub(super) http: Option<Arc<Acceptor>>,
    running: Option<(Arc<FileWatch>, Runtime)>,
}

impl TlsPorts {
    /// Loads the certificates and starts the thread, unless no port uses TLS.
    pub(super) fn start(options: &NodeOptions, metrics: &Arc<Metrics>) -> Result<TlsPorts, Failure> {
        if options.listen.resp_tls.is_none() && !options.http_tls {
            return Ok(TlsPorts::default());
        }
        let certs = options.certs.clone();
        let clients = options.resp.tls_clients;
        let files = Baseline::read(ServerConfigs::files(&certs, clients));
        let configs = ServerConfigs::load(&certs, clients)
            .map_err(|error| Failure::new(Code::Configuration, error.to_string()))?;
        note_expiry(metrics, &configs);
        let runtime = Runtime::start(&format!("tls-{}", options.node_id.0))?;
        let acceptor = |protocol, config| Arc::new(Acceptor::new(protocol, config, runtime.handle().clone()));
        let reloader = Reloader {
            certs,
            clients,
            metrics: metrics.clone(),
            resp: acceptor(Protocol::Redis, configs.resp),
            http: acceptor(Protocol::Http, configs.http),
        };
        Ok(TlsPorts {
            resp: options.listen.resp_tls.map(|_| reloader.resp.clone()),
            http: options.http_tls.then(|| reloader.http.clone()),
            running: Some((files.watch(runtime.handle(), move || reloader.reload()), runtime)),
        })
    }

    /// Reloads the certificates now, even if their files have not changed.
    pub(super) fn reload(&self) {
        if let Some((watch, _)) = &self.running {
            watch.reload();
        }
    }
}

struct Reloader {
    certs: CertOptions,
    clients: ClientCertificates,
    metrics: Arc<Metrics>,
    resp: Arc<Acceptor>,
    http: Arc<Acceptor>,
}

impl Reloader {
    /// Loads the files, and returns `true` if they are now in use.
    fn reload(&self) -> bool {
        match ServerConfigs::load(&self.certs, self.clients) {
            Ok(configs) => {
                note_expiry(&self.metrics, &configs);
                self.resp.replace(configs.resp);
                self.http.replace(configs.http);
                self.metrics.tls.reloads_ok.inc();
                tracing::info!("reloaded the certificates of the Redis and HTTP ports");
                true
            }
            Err(error) => {
                self.metrics.tls.reloads_failed.inc();
                tracing::error!(
                    %error,
                    "cannot reload the certificates of the Redis and HTTP ports; the old ones stay in use"
                );
                false
            }
        }
    }
}

fn note_expiry(metrics: &Metrics, configs: &ServerConfigs) {
    note_expiry_of(metrics, "server", &configs.chain);
    note_expiry_of(metrics, "client_ca", &configs.client_roots);
}
