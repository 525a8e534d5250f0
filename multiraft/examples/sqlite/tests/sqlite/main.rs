//! Tests the store and the transport with the library's conformance suites, and both services with real
//! processes.

mod bank;
mod cluster;
mod notes;

use multiraft::custom::CustomNetwork;
use multiraft::testing::{store_suite, transport_suite};
use sqlite_example::store::Sqlite;
use sqlite_example::transport::{Http, serve};
use tokio::net::TcpListener;

#[test]
fn the_store_passes_its_suite() {
    let dir = tempfile::tempdir().unwrap();
    store_suite(|number| Sqlite::open(dir.path().join(format!("{number}.db"))).unwrap());
}

#[test]
fn the_transport_passes_its_suite() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    transport_suite(|_node| {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let network = CustomNetwork::new(Http::default(), "test", address);
        runtime.spawn(serve(listener, network.endpoint(), axum::Router::new()));
        network
    });
}
