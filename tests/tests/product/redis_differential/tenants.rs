//! The tenants that surround the one whose replies are compared with those of Redis.

use super::KEYS;
use flotilla_access::Guard;
use flotilla_gateway::testing::add_tenant;
use flotilla_kv::database::TenantId;
use redis::{Commands, Connection};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

/// The ID of the tested tenant. Its keys lie between those of two others.
pub(super) const TESTED: TenantId = TenantId(2);

/// One connection of the default tenant and of each adjacent one. Dropping the value checks that their keys are unchanged.
pub(super) struct Neighbours(Vec<Connection>);

impl Neighbours {
    /// Creates the tenants, and gives the neighbours all keys that the random commands use.
    pub(super) fn create(guard: &Arc<Guard>, address: SocketAddr) -> Neighbours {
        ["before", "tested", "after"]
            .into_iter()
            .for_each(|name| add_tenant(guard, name));
        let connect = |login: &str| {
            let client = redis::Client::open(format!("redis://{login}{address}/")).expect("an address");
            let mut connection = client.get_connection().expect("the gateway listens");
            let () = connection
                .mset(&KEYS.map(|key| (key, "theirs")))
                .expect("the keys are written");
            connection
        };
        Neighbours(["", ":before@", ":after@"].map(connect).into())
    }
}

impl Drop for Neighbours {
    fn drop(&mut self) {
        for connection in self.0.iter_mut().filter(|_| !std::thread::panicking()) {
            let values: Vec<String> = connection.mget(&KEYS).expect("the keys exist");
            assert_eq!(values, ["theirs"; KEYS.len()]);
            let keyspace: String = redis::cmd("INFO")
                .arg("keyspace")
                .query(connection)
                .expect("a section");
            assert_eq!(
                keyspace,
                format!("# Keyspace\r\ndb0:keys={},expires=0,avg_ttl=0\r\n", KEYS.len())
            );
        }
    }
}

/// Makes a new connection one of the tested tenant.
pub(super) fn log_in(stream: &mut TcpStream) {
    stream.write_all(b"AUTH tested\r\n").expect("the gateway reads");
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).expect("the gateway replies");
    assert_eq!(&reply, b"+OK\r\n");
}
