//! Tests that `flotilla space` and the status page name keys only to the users who may see all of them.

use super::{Cli, SMALL_LOG, certificate, text};
use flotilla_tests::cluster::{Cluster, wait_until};
use std::process::Command;

const KEY: &str = "secret:plan";

#[test]
fn only_a_user_who_may_see_all_keys_gets_their_names() {
    let cluster = Cluster::start(1, 1, &["--http-login", "--log-slow=1us", SMALL_LOG]);
    let admin = Cli::new(&cluster, 0);
    admin.eventually(&format!("kv put {KEY} value"));
    admin.eventually("user add first --no-password --if-not-exists");
    admin.eventually("range split --at-key secret:");
    for (name, rights, sees_keys) in [
        ("watcher", "--role viewer", false),
        ("team", "--role operator --rules '~team:* +@all'", false),
        ("writer", "--role viewer --rules '%W~* +@all'", false),
        ("reader", "--role viewer --rules '~* +get'", true),
        ("saver", "--role backup", true),
    ] {
        let password = admin.ok(&format!("user add {name} --cert-name {name} {rights}"));
        let page = |path: &str| {
            let url = format!("http://127.0.0.1:{}/ui/{path}", admin.node.http_port);
            let mut curl = Command::new("curl");
            curl.args([
                "-s",
                "--noproxy",
                "*",
                "--user",
                &format!("{name}:{password}"),
                &url,
            ]);
            text(&curl.output().expect("curl runs").stdout)
        };
        // The ID is that of the prefix `secret:`.
        for (path, field) in [
            ("space.json", "\"databases\""),
            ("space.json?prefix=c2VjcmV0Og", "\"databases\""),
            ("slow.json", "\"outcome\""),
            ("top.json", "\"kind\":\"key\""),
            ("ranges.json", "\"start\""),
            ("heat.json", "\"start\""),
            ("timeline.json", "split range"),
        ] {
            let mut document = String::new();
            wait_until(path, || {
                // The slow log keeps only the latest requests.
                admin.ok(&format!("kv put {KEY} value"));
                document = page(path);
                document.contains(field)
            });
            assert_eq!(
                document.contains("secret"),
                sees_keys,
                "{name} {path}: {document}"
            );
        }
        for path in ["status.json", "nodes.json", "stats.json", "connection.json"] {
            let document = page(path);
            assert!(
                document.starts_with('{') && !document.contains("secret"),
                "{document}"
            );
        }

        let certificates = certificate(&cluster, name);
        let user = admin.with(&certificates);
        let report = user.item("space");
        assert_eq!(report["keys"], 1, "{report}");
        assert_eq!(
            report.to_string().contains("secret"),
            sees_keys,
            "{name}: {report}"
        );
        if sees_keys {
            assert_eq!(user.item("space --prefix secret:")["largestKeys"][0]["key"], KEY);
        } else {
            user.fails("space --prefix secret:", 77, "backup or admin");
        }
    }
}
