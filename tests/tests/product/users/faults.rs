//! Tests users and revocations while nodes are down, have no majority, or have lost their copy of the table.

use super::{Cli, certificate, is_rejected, login, start, text};
use flotilla_tests::cluster::{Node, wait_until};

#[test]
fn logins_work_and_changes_fail_without_a_majority() {
    // Two nodes of five remain, because a restarted node accepts no login until it has reached a peer.
    let mut cluster = start(5);
    let password = Cli::new(&cluster, 4).ok("user add app --rules '~* +@all'");
    cluster.nodes[..3].iter_mut().for_each(Node::kill);
    let late = Cli::new(&cluster, 4).output("user add late");
    let late_password = text(&late.stdout).trim_end().to_owned();
    // The outcome is unknown if a remaining node still led the meta group. The password must then be printed.
    let outcome = (late.status.code(), late_password.len());
    assert!(matches!(outcome, (Some(5), 0) | (Some(7), 64)), "{late:?}");
    login(&cluster.nodes[4], "app", &password).unwrap();

    cluster.nodes[3..].iter_mut().for_each(Node::kill);
    cluster.nodes[3..].iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes[3..] {
        wait_until("the restarted node logs the user in", || {
            login(node, "app", &password).is_ok()
        });
    }
    assert!(is_rejected(&cluster.nodes[4], "app", "wrong"));
    let list = Cli::new(&cluster, 4).output("user ls");
    assert!(
        text(&list.stdout).contains("app") && text(&list.stderr).contains("may be missing"),
        "{list:?}"
    );

    // Without their copies, the two nodes must not describe the cluster as open and without users.
    for at in 3..5 {
        cluster.nodes[at].kill();
        std::fs::remove_file(cluster.dir.path().join(format!("data-{}/access.json", at + 1))).unwrap();
    }
    cluster.nodes[3..].iter_mut().for_each(Node::spawn);
    wait_until("the node reports that it has no users", || {
        let list = Cli::new(&cluster, 4).output("user ls");
        assert!(!list.status.success(), "{list:?}");
        text(&list.stderr).contains("has no copy of the users")
    });

    cluster.nodes[..3].iter_mut().for_each(Node::spawn);
    let cli = Cli::new(&cluster, 4);
    cli.eventually("user set app --rules -keys");
    let exists = cli.output("user show late").status.success();
    assert_eq!(login(cli.node, "late", &late_password).is_ok(), exists);
}

#[test]
fn a_node_that_was_down_or_lost_its_copy_never_serves_a_revoked_key() {
    let mut cluster = start(3);
    let laptop = certificate(&cluster, "laptop");
    Cli::new(&cluster, 2).ok("user add laptop --role admin --cert-name laptop --no-password");
    let revoke = format!("cert revoke {}", laptop.join("client.crt").display());
    Cli::new(&cluster, 2).with(&laptop).ok("kv put a b");
    assert!(cluster.nodes[2].stop().success());
    let cli = Cli::new(&cluster, 0);
    let revoked = cli.item(&revoke);
    assert_eq!(revoked["unconfirmed"], serde_json::json!([3]));
    let added = cli.output("user add app");
    assert!(
        text(&added.stderr).contains("node 3 did not confirm"),
        "{added:?}"
    );
    cli.with(&laptop).fails("kv get a", 77, "revoked");
    cli.with(&laptop).fails("user add mine", 77, "revoked");
    assert_eq!(cli.output("access status").status.code(), Some(5));

    for loses_copy in [false, true] {
        if loses_copy {
            cluster.nodes[2].kill();
            std::fs::remove_file(cluster.dir.path().join("data-3/access.json")).unwrap();
        }
        cluster.nodes[2].spawn();
        let cli = Cli::new(&cluster, 2);
        wait_until("the node refuses the key", || {
            let output = cli.with(&laptop).output("kv get a --timeout 500ms");
            assert!(!output.status.success(), "the revoked key has read a value");
            text(&output.stderr).contains("revoked")
        });
        login(cli.node, "app", text(&added.stdout).trim_end()).unwrap();
    }

    let cli = Cli::new(&cluster, 2);
    cli.eventually("access status");
    cli.with(&certificate(&cluster, "laptop")).eventually("kv get a");
    cli.ok(&format!(
        "cert revoke --undo --fingerprint {}",
        revoked["fingerprint"].as_str().unwrap()
    ));
    assert_eq!(cli.with(&laptop).ok("kv get a"), "b");
}
