//! Derives the addresses that Sentinel clients, cluster clients and the status page get for a node.

use flotilla_config::options::NodeOptions;

/// Returns the addresses at which clients reach the Redis ports without TLS and with TLS.
pub(crate) fn client_addresses(options: &NodeOptions) -> [Option<String>; 2] {
    let host = options.advertise.rsplit_once(':').unwrap_or_default().0;
    let [plain, tls] = &options.resp.advertise;
    [(options.listen.resp, plain), (options.listen.resp_tls, tls)].map(|(bound, advertised)| {
        Some(match (bound?, advertised) {
            (_, Some(advertised)) => advertised.clone(),
            (bound, None) if bound.ip().is_unspecified() => format!("{host}:{}", bound.port()),
            (bound, None) => bound.to_string(),
        })
    })
}
