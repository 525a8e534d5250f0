//! Tests that each command works with the least role that should suffice, and exits with code 77 without it.

use super::{Cli, certificate, start, text};
use flotilla_tests::cluster::{flotilla, wait_until};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// The commands, each with the weakest user that may run it, and with a user that may not. `{}` stands for a
/// directory. The user `app` has rules for the keys `app:*`, and no role.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("kv put app:1 a", "app", "operator"),
    ("kv get app:1", "app", "backup"),
    ("kv scan", "app", "viewer"),
    ("status", "viewer", "app"),
    ("top", "viewer", "app"),
    ("slow", "viewer", "app"),
    ("node safe-to-stop 1", "viewer", "app"),
    ("node ls", "viewer", "app"),
    ("node stats", "viewer", "app"),
    ("range hot", "viewer", "app"),
    ("range show 2", "viewer", "app"),
    ("range check", "viewer", "app"),
    ("txn ls", "viewer", "app"),
    ("ops ls", "viewer", "app"),
    ("meta status", "viewer", "app"),
    ("balance status", "viewer", "app"),
    ("feed ls", "viewer", "app"),
    ("user ls", "viewer", "app"),
    ("access status", "viewer", "app"),
    ("balance pause", "operator", "viewer"),
    ("range split --at-key m", "operator", "backup"),
    ("range transfer-leader 2 --to 1", "operator", "viewer"),
    ("node log-level info", "operator", "viewer"),
    ("node drain 2", "operator", "viewer"),
    ("node undrain 2", "operator", "backup"),
    ("node label 2 rack=a", "operator", "viewer"),
    ("feed add app:", "operator", "viewer"),
    ("feed add x --name other --database 1", "operator", "app"),
    ("kv watch app: --list --limit 2", "app", "operator"),
    ("backup create {}/backups", "backup", "operator"),
    ("export --file {}/keys", "backup", "operator"),
    ("user export", "backup", "operator"),
    ("backup forget {}/backups", "backup", "operator"),
    ("import {}/keys", "admin", "backup"),
    ("restore {}/backups --prefix app: --as old:", "admin", "backup"),
    ("bench --duration 100ms --warmup 0s --clients 2", "admin", "app"),
    (
        "bench --duration 100ms --warmup 0s --keys 2 --prefill",
        "admin",
        "app",
    ),
    ("user add other", "admin", "operator"),
    ("access open", "admin", "backup"),
];

#[test]
fn each_command_needs_its_role_and_no_more() {
    let cluster = start(3);
    let cli = Cli::new(&cluster, 0);
    let users = ["app", "viewer", "operator", "backup", "admin"].map(|name| {
        let rights = match name {
            "app" => "--rules '~app:* +@read +@write'".to_owned(),
            role => format!("--role {role}"),
        };
        cli.ok(&format!(
            "user add {name} --cert-name {name} --no-password {rights}"
        ));
        (name, certificate(&cluster, name))
    });
    let user = |name: &str| cli.with(&users.iter().find(|(known, _)| *known == name).unwrap().1);
    for (line, permitted, denied) in COMMANDS {
        let line = line.replace("{}", &cluster.dir.path().display().to_string());
        if line.starts_with("range transfer-leader") {
            // A transfer to the current leader changes nothing, and so needs no role.
            user("operator").ok("range transfer-leader 2 --to 3 --wait");
        }
        user(denied).fails(&line, 77, &format!("the user {denied} "));
        wait_until(&line, || {
            let output = user(permitted).output(&line);
            let error = text(&output.stderr);
            assert!(
                !error.contains("permission denied"),
                "{line} as {permitted}: {output:?}"
            );
            output.status.success()
        });
    }
    for line in ["node show 1", "range ls", "user whoami"] {
        user("app").ok(line);
    }
    user("app").fails("status --watch 1s", 77, "viewer, operator, backup or admin");
    user("app").fails("kv watch '' --limit 1", 77, "~PREFIX*");
    user("app").fails(
        "kv put other a --database 1",
        77,
        "no permissions to access one of the keys",
    );
}

#[test]
fn a_continuous_backup_ends_when_it_loses_its_role() {
    let cluster = start(1);
    let cli = Cli::new(&cluster, 0);
    let night = certificate(&cluster, "night");
    cli.ok("user add night --role backup --cert-name night --no-password");
    let endpoint = format!("127.0.0.1:{}", cli.node.quic_port);
    let mut follow = Command::new(flotilla())
        .args([
            "backup",
            "follow",
            "backups",
            "--every=100ms",
            "--endpoints",
            &endpoint,
        ])
        .args(["--ca=ca.crt", "--cert=client.crt", "--key=client.key"])
        .current_dir(&night)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("-incr-")));
    cli.ok("user set night --role viewer");
    wait_until("the backup ends", || follow.try_wait().unwrap().is_some());
    assert_eq!(follow.wait().unwrap().code(), Some(77));
}
