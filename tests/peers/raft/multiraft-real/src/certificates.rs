//! Creates the certificates of a run with OpenSSL 3, as the library's guide does.

use multiraft::NodeId;
use std::path::Path;
use std::process::Command;

const NEW_CERTIFICATE: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2";

/// Writes a new CA, and a certificate and a key for each of `nodes`, into `directory`.
pub fn create(directory: &Path, nodes: impl Iterator<Item = NodeId>) {
    let cluster = std::process::id();
    let options = format!(
        "-subj /CN=ca -keyout ca.key -out ca.crt -addext subjectAltName=DNS:cluster-{cluster:032x} \
         -addext keyUsage=critical,keyCertSign"
    );
    issue(directory, &options);
    for NodeId(id) in nodes {
        let options = format!(
            "-subj /CN=node-{id} -keyout node-{id}.key -out node-{id}.crt -CA ca.crt -CAkey ca.key \
             -addext subjectAltName=DNS:node-{id},DNS:flotilla-node \
             -addext extendedKeyUsage=serverAuth,clientAuth -addext basicConstraints=critical,CA:FALSE"
        );
        issue(directory, &options);
    }
}

fn issue(directory: &Path, options: &str) {
    let mut openssl = Command::new("openssl");
    openssl.args(NEW_CERTIFICATE.split(' ')).args(options.split(' '));
    let output = openssl.current_dir(directory).output();
    let output = output.expect("openssl is in the PATH");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "openssl failed: {errors}");
}
