//! Tests the import and the export of users, and that bad input changes nothing.

use super::{Cli, is_rejected, login, start, text};
use flotilla_tests::cluster::Cluster;
use redis::Commands;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const PLANTED: &str = "planted-in-this-test";

/// Writes a file into the cluster's directory, and returns its path.
fn file(cluster: &Cluster, name: &str, content: &str) -> String {
    let path = cluster.dir.path().join(name);
    std::fs::write(&path, content).expect("the directory is writable");
    path.display().to_string()
}

#[test]
fn bad_input_changes_nothing_and_shows_no_password() {
    let cluster = start(1);
    let cli = Cli::new(&cluster, 0);
    let dir = cluster.dir.path().display();
    let good = file(&cluster, "good", &format!("{PLANTED}\r\n"));
    cli.ok(&format!("user add app --cert-name app --password-file {good}"));
    let before = cli.item("access status")["version"].take();
    file(&cluster, "short", &PLANTED[..15]);
    file(
        &cluster,
        "bad.acl",
        &format!("user a on\nuser b >{PLANTED} +nosuch\n"),
    );
    file(
        &cluster,
        "clash.acl",
        &format!("user a on\nuser app >{PLANTED}\n"),
    );
    file(&cluster, "empty.acl", "# nothing\n");
    let many = (0..40_000).map(|number| format!("user u{number} on >{PLANTED}\n"));
    file(&cluster, "many.acl", &many.collect::<String>());
    for (line, code, part) in [
        ("user add b --rules '+get +nosuch'", 2, "`+nosuch`"),
        ("user add b --rules '(+get ~a)'", 2, "Selectors"),
        ("user add b --rules >planted-in-this-test", 2, "--password-file"),
        ("user add b --password-file {}/short", 2, "16 bytes"),
        ("user add b --password-file {}/missing", 3, "cannot read"),
        ("user add b --role root", 2, "viewer"),
        ("user add b --cert-name {}/client.crt", 2, "not a file"),
        ("user add 'b c'", 2, "no spaces"),
        (
            "user add b --cert-name app --if-not-exists",
            4,
            "belongs to the user app",
        ),
        ("user add app", 4, "exists already"),
        ("user set app", 2, "--rules"),
        ("user set b --role viewer", 3, "no user b"),
        ("user rotate b", 3, "no user b"),
        ("user rm b", 3, "no user b"),
        ("user rm default", 2, "cannot be removed"),
        ("user import {}/bad.acl", 2, "line 2: the rule `+nosuch`"),
        ("user import {}/clash.acl", 4, "line 2: the user app exists"),
        ("user import {}/empty.acl", 2, "no line"),
        ("user import {}/many.acl", 1, "too large"),
        ("cert revoke {}/node-1.crt", 4, "a new certificate"),
        ("cert revoke {}/ca.crt", 4, "replace the CA"),
        ("cert revoke {}/client.key", 2, "no certificate"),
        ("cert revoke {}/client.crt", 4, "uses the key"),
        ("cert revoke {}/client.crt --undo", 3, "not revoked"),
        ("cert revoke --fingerprint 12ab", 2, "64"),
    ] {
        let error = cli.fails(&line.replace("{}", &dir.to_string()), code, part);
        assert!(!error.contains(&PLANTED[..15]), "{line}: {error}");
    }
    assert_eq!(cli.item("access status")["version"], before);

    // One request cannot fill the table, so it takes several imports to reach its limit.
    let import = |batch: u32| {
        let pattern = "k".repeat(200);
        let users = (0..3500).map(|number| format!("user u{batch}-{number} on >{PLANTED} ~{pattern}\n"));
        format!(
            "user import {}",
            file(&cluster, "batch.acl", &users.collect::<String>())
        )
    };
    let refused = (0..9).find(|batch| !cli.output(&import(*batch)).status.success());
    let before = cli.item("access status")["version"].take();
    let error = cli.fails(&import(refused.expect("a full table")), 2, "would take more than");
    assert!(!error.contains(&PLANTED[..15]), "{error}");
    assert_eq!(cli.item("access status")["version"], before);
    login(cli.node, "app", PLANTED).unwrap();
    assert!(!text(&std::fs::read(&cli.node.log).unwrap()).contains(PLANTED));
}

#[test]
fn users_move_from_redis_to_a_cluster_and_on_to_another() {
    let old = start(1);
    let new = start(1);
    let from = Cli::new(&old, 0);
    let to = Cli::new(&new, 0);
    let acl =
        format!("user default on nopass ~* &* +@all\nuser app on >{PLANTED} >short ~app:* +@all -hset\n");
    let import = format!("user import {}", file(&old, "users.acl", &acl));
    assert!(
        from.ok(&format!("{import} --dry-run"))
            .starts_with("would add 1 user: app\n")
    );
    assert!(is_rejected(from.node, "app", "short"));
    assert!(from.ok(&import).contains("line 1: the user default is skipped"));
    assert_eq!(from.item(&import)["changed"], false);
    from.ok("user add oncall --role operator --cert-name pager --no-password");

    let exported = old.dir.path().join("exported");
    from.ok(&format!("user export --file {}", exported.display()));
    assert_eq!(exported.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let overwritten = to.ok("user add app --rules +flushall");
    to.ok(&format!("user import {} --replace", exported.display()));
    assert_eq!(to.ok("user export"), from.ok("user export"));
    assert_eq!(to.item("user show oncall")["certificate"], "pager");
    login(to.node, "app", PLANTED).unwrap();
    assert!(is_rejected(to.node, "app", &overwritten) && is_rejected(to.node, "default", "any"));
}

#[test]
fn an_encrypted_backup_brings_the_users_to_a_new_cluster() {
    let identity = Command::new("age-keygen").output().expect("age is installed");
    let old = start(1);
    let new = start(1);
    let identity = text(&identity.stdout);
    let from = Cli::new(&old, 0);
    let to = Cli::new(&new, 0);
    let recipient = identity
        .split_whitespace()
        .find(|word| word.starts_with("age1"))
        .unwrap();
    let repository = old.dir.path().join("backups").display().to_string();
    let create = format!("backup create {repository} --recipient {recipient}");
    let restore = format!(
        "restore {repository} --users --identity {}",
        file(&old, "identity", &identity)
    );
    let password = from.ok("user add app --rules '~* +get'");
    to.ok("access open");
    from.ok("kv put a b");
    from.fails(&format!("backup create {repository} --users"), 2, "--recipient");
    from.ok(&create);
    to.fails(&restore, 3, "holds no users");

    from.ok(&format!("{create} --users"));
    assert!(
        to.ok(&format!("{restore} --dry-run"))
            .contains("would add 1 user: app")
    );
    to.ok("user add app");
    to.fails(&restore, 4, "the user app exists");
    to.fails("kv get a", 3, "");
    to.ok("user rm app");
    assert!(to.ok(&restore).contains("run `flotilla access strict`"));
    assert_eq!(
        login(to.node, "app", &password).unwrap().get("a"),
        Ok("b".to_owned())
    );
}
