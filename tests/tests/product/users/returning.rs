//! Tests that a node does not serve with outdated users after a partition, and that a removed node loses all access.

use super::{Cli, SMALL_LOG, login};
use flotilla_client::blocking::Client;
use flotilla_client::{ClientOptions, Tls};
use flotilla_tests::cluster::{Cluster, wait_until};
use flotilla_tests::proxy::Faults;
use redis::Commands;

#[test]
fn a_deleted_user_reads_nothing_newer_through_a_node_that_returns() {
    let (cluster, links) = Cluster::start_behind_links(3, 1, |node| node.add_flags(&[SMALL_LOG]), 1);
    let admin = Cli::new(&cluster, 0);
    // The node that is cut off leads no group, so that no election delays the commands.
    admin.eventually("node drain 3 --wait");
    let password = admin.ok("user add app --rules '~* +get'");
    let connect = || login(&cluster.nodes[2], "app", &password).unwrap();
    let mut reader = connect();
    let mut late = connect();
    admin.ok("kv put secret old");
    assert_eq!(reader.get("secret"), Ok("old".to_owned()));
    for other in 0..2 {
        links.set(other, 2, &Faults::cut());
        links.set(2, other, &Faults::cut());
    }
    std::thread::scope(|scope| {
        let in_flight = scope.spawn(|| reader.get::<_, String>("secret"));
        assert_eq!(admin.item("user rm app")["unconfirmed"], serde_json::json!([3]));
        admin.ok("kv put secret new");
        links.heal();
        let late = late.get::<_, String>("secret");
        assert!(late.is_err(), "{late:?}");
        // This read began before the user was deleted, and may have been answered by then.
        let in_flight = in_flight.join().unwrap().ok();
        assert!(
            matches!(in_flight.as_deref(), None | Some("old")),
            "{in_flight:?}"
        );
    });
}

#[test]
fn a_removed_node_loses_its_connections_and_its_links() {
    let mut cluster = Cluster::start(4, 1, &[SMALL_LOG]);
    let file = |name| cluster.dir.path().join(name);
    let tls = Tls::from_files(&file("ca.crt"), &file("node-4.crt"), &file("node-4.key")).unwrap();
    let options = || ClientOptions::new([format!("127.0.0.1:{}", cluster.nodes[0].quic_port)], tls.clone());
    let open = Client::connect(options()).unwrap();
    open.put(b"a", b"b").unwrap();

    Cli::new(&cluster, 3).eventually("node decommission 4 --wait=50s");
    wait_until("the open connection is denied", || {
        open.get(b"a")
            .is_err_and(|error| error.to_string().contains("has left"))
    });
    assert!(Client::connect(options()).is_err());
    wait_until("the removed node has no link", || {
        let links = cluster.nodes[3].metric("flotilla_peer_connected");
        links == 0.0 || links.is_nan()
    });
    assert!(
        !Cli::new(&cluster, 3)
            .output("kv get a --timeout 500ms")
            .status
            .success()
    );
    assert!(cluster.nodes[3].stop().success());
}
