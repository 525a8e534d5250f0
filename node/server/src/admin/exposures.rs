//! Finds the settings that expose a node more than necessary. The node logs them at its start, and
//! `flotilla status` shows them. They do not prevent a start, because they may be deliberate.

use flotilla_config::options::{NodeOptions, PageAccess, is_loopback};
use flotilla_config::tls::Files;
use std::collections::BTreeMap;
use std::path::Path;

/// Returns a sentence for each exposure of the node. The sentences are equal on all nodes, so that they can be
/// listed once for a whole cluster.
pub fn of_node(options: &NodeOptions) -> Vec<String> {
    let listen = &options.listen;
    let is_http_open = !is_loopback(&listen.http);
    let exposures = [
        (
            listen.resp.is_some_and(|port| !is_loopback(&port)),
            "listen.resp carries passwords and data to other hosts in plain text; move the clients to \
             listen.resp_tls",
        ),
        (
            is_http_open && !options.http_tls,
            "listen.http serves other hosts in plain text; set http.tls",
        ),
        (
            is_http_open && options.page == PageAccess::Any && !options.http_login,
            "page.access = any shows the names of keys to other hosts without a login; set http.login",
        ),
        (
            // A cluster on loopback has only one machine, so its CA's key has no other place.
            !is_loopback(&listen.quic) && has_ca_key_beside(&options.certs.key),
            "ca.key lies beside the node's key, and gives full access to the cluster; move it to a machine \
             that is not a node",
        ),
    ];
    let found = exposures.into_iter().filter(|(is_found, _)| *is_found);
    found.map(|(_, text)| text.to_owned()).collect()
}

fn has_ca_key_beside(key: &Path) -> bool {
    key.parent()
        .is_some_and(|directory| Files::of_ca(directory).key.exists())
}

/// Returns one warning for each exposure in the cluster, with the nodes that have it.
pub fn of_cluster<'a>(of_nodes: impl Iterator<Item = (u64, &'a [String])>) -> Vec<String> {
    let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, exposures) in of_nodes {
        for exposure in exposures {
            nodes.entry(exposure).or_default().push(node.to_string());
        }
    }
    let warning = |(exposure, nodes): (&str, Vec<String>)| match &nodes[..] {
        [node] => format!("node {node}: {exposure}"),
        _ => format!("nodes {}: {exposure}", nodes.join(", ")),
    };
    nodes.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_config::options::{Layers, resolve};

    /// Returns the first word of each exposure of a node with this configuration.
    fn found(more: &str) -> Vec<String> {
        let text = format!("node_id = 1\nadvertise = 'a:1'\nresp.password = 'p'\n{more}");
        let layers = Layers {
            file: Some(("flotilla.toml", &text)),
            env: &|_| None,
            flags: &[],
        };
        let first_word = |text: &String| text.split(' ').next().unwrap().to_owned();
        of_node(&resolve(layers).unwrap())
            .iter()
            .map(first_word)
            .collect()
    }

    #[test]
    fn only_ports_that_other_hosts_can_reach_count_as_exposed() {
        let open = "listen.http = '0.0.0.0:1'\npage.access = 'any'\n";
        assert_eq!(found("page.access = 'any'"), [""; 0]);
        assert_eq!(found("listen.resp_tls = '0.0.0.0:1'"), [""; 0]);
        assert_eq!(found("listen.resp = '[::]:1'"), ["listen.resp"]);
        assert_eq!(found(open), ["listen.http", "page.access"]);
        assert_eq!(found(&format!("{open}http.tls = true")), ["page.access"]);
        assert_eq!(
            found(&format!("{open}http.tls = true\nhttp.login = true")),
            [""; 0]
        );

        let directory = tempfile::tempdir().unwrap();
        let key = format!("certs.key = '{}/node.key'\n", directory.path().display());
        assert_eq!(found(&key), [""; 0]);
        std::fs::write(directory.path().join("ca.key"), "").unwrap();
        assert_eq!(found(&key), ["ca.key"]);
        assert_eq!(found(&format!("{key}listen.quic = '127.0.0.1:1'")), [""; 0]);
    }

    #[test]
    fn an_exposure_is_listed_once_with_its_nodes() {
        let texts = ["a".to_owned(), "b".to_owned()];
        let of_nodes = [(1, &texts[..]), (2, &[]), (3, &texts[..1])];
        assert_eq!(of_cluster(of_nodes.into_iter()), ["nodes 1, 3: a", "node 1: b"]);
    }
}
