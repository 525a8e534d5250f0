//! Creates tenants with the command line, and connects to them as an application does.

use super::{Cluster, Node, ask, wait_until};
use redis::{Connection, RedisResult};
use std::time::Duration;

/// The time for which a connection waits for a reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the password that [`Cluster::add_tenant`] gives the tenant `name`.
pub fn password_of(name: &str) -> String {
    format!("password-of-the-tenant-{name}")
}

/// Connects to `node` with only the password of the tenant `name`, or without any for the tenant `default`.
///
/// # Errors
///
/// Fails if the node is down, or rejects the password.
pub fn connect(node: &Node, name: &str) -> RedisResult<Connection> {
    connect_at(node.resp_port, name)
}

/// Connects as [`connect`] does, to the node with this Redis `port`.
///
/// # Errors
///
/// Fails if the node is down, or rejects the password.
pub fn connect_at(port: u16, name: &str) -> RedisResult<Connection> {
    let login = if name == "default" {
        String::new()
    } else {
        format!(":{}@", password_of(name))
    };
    let client = redis::Client::open(format!("redis://{login}127.0.0.1:{port}/"))?;
    let connection = client.get_connection_with_timeout(REPLY_TIMEOUT)?;
    connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
    Ok(connection)
}

impl Cluster {
    /// Runs `flotilla tenant add` with these further `flags`, and waits until all running nodes accept the password.
    pub fn add_tenant(&self, name: &str, flags: &[&str]) {
        let file = self.dir.path().join(format!("{name}.password"));
        std::fs::write(&file, password_of(name)).expect("the directory is writable");
        let words = [
            "tenant",
            "add",
            name,
            "--password-file",
            file.to_str().expect("the path is text"),
        ];
        let running = || self.nodes.iter().filter(|node| node.is_running());
        // A node that has just started does not know yet that all others support tenants.
        wait_until(&format!("the tenant {name} exists"), || {
            let node = running().next().expect("some node runs");
            ask(self.dir.path(), node, &[&words, flags].concat());
            running().all(|node| connect(node, name).is_ok())
        });
    }
}
