//! Tests that the log, the borders of ranges and the reports name no key to a party that may not read it.

use super::{Cli, SMALL_LOG, certificate, login};
use flotilla_tests::cluster::{Cluster, get, wait_until};
use redis::Commands;
use serde_json::Value;

/// A part of the name of every key that the restricted parties may not read.
const SECRET: &str = "token";

fn items(cli: Cli<'_>, line: &str) -> Vec<Value> {
    let mut list: Value = serde_json::from_str(&cli.ok(&format!("{line} -o json"))).expect("JSON");
    serde_json::from_value(list["items"].take()).expect("a list")
}

fn start() -> Cluster {
    let cluster = Cluster::start(1, 1, &["--log-slow=1us", "--split-bytes=0", SMALL_LOG]);
    let admin = Cli::new(&cluster, 0);
    admin.eventually("user add first --no-password --if-not-exists");
    admin.eventually("kv put shop:1 value");
    cluster
}

#[test]
fn the_page_without_a_login_shows_what_a_redis_client_without_one_may_read() {
    let cluster = start();
    let admin = Cli::new(&cluster, 0);
    admin.ok("range split --at-key sess:token");
    for (rules, sees_keys) in [
        ("+get", true),
        ("resetkeys ~shop:*", false),
        ("allkeys off", false),
    ] {
        admin.ok(&format!("user set default --rules '{rules}'"));
        for (path, field) in [
            ("space", "databases"),
            ("top", "\"kind\":\"key\""),
            ("ranges", "start"),
            ("heat", "start"),
        ] {
            let mut document = String::new();
            wait_until(path, || {
                admin.ok("kv put sess:token value");
                document = get(admin.node.http_port, &format!("/ui/{path}.json"))
                    .map_or_else(|_| String::new(), |(_, body)| body);
                document.contains(field) && (!sees_keys || document.contains(SECRET))
            });
            assert_eq!(document.contains(SECRET), sees_keys, "{rules}: {document}");
        }
    }
    let log = std::fs::read_to_string(&admin.node.log).expect("a log");
    assert!(
        log.contains("slow request") && !log.contains(SECRET) && !log.contains("shop:1"),
        "{log}"
    );
}

#[test]
fn an_operator_manages_ranges_and_feeds_without_seeing_foreign_keys() {
    let cluster = start();
    let admin = Cli::new(&cluster, 0);
    let password = admin.ok("user add writer --rules '~* +@all'");
    let mut writer = login(admin.node, "writer", &password).unwrap();
    let pairs = Vec::from_iter(('a'..='h').map(|letter| (format!("sess:{letter}-token"), 1)));
    writer.mset::<_, _, ()>(&pairs).unwrap();
    admin.ok("user add team --cert-name team --no-password --role operator --rules '~shop:* +@all'");
    let certificates = certificate(&cluster, "team");
    let team = admin.with(&certificates);

    let first = admin.item("range ls")["id"].clone();
    assert!(
        !team
            .ok(&format!("range split {first} --parts 3"))
            .contains("sess")
    );
    let borders = admin.ok("range ls");
    assert!(
        borders.contains("sess:") && !borders.contains(SECRET),
        "{borders}"
    );

    // Earlier releases have split at whole keys.
    admin.ok("range split --at-key sess:,sess:g-token,shop:5,z-token");
    wait_until("top has both keys", || {
        writer.set::<_, _, ()>("shop:1", 1).unwrap();
        writer.set::<_, _, ()>("{token}", 1).unwrap();
        let top = admin.ok("top --once");
        top.contains(SECRET) && top.contains("shop:1")
    });
    for (line, own) in [
        ("range ls", "shop:5"),
        ("range hot --limit 99", "shop:5"),
        ("node show 1", "shop:5"),
        ("top --once", "shop:1"),
        ("slow --limit 999", "shop:1"),
    ] {
        for format in ["table", "json"] {
            let report = team.ok(&format!("{line} -o {format}"));
            let has_foreign_key = report.contains(SECRET) || report.contains("sess");
            assert!(
                report.contains(own) && report.contains("(hidden)") && !has_foreign_key,
                "{report}"
            );
        }
    }
    team.ok("range check");
    for line in ["range locate shop:1", "range locate shop:7"] {
        assert_eq!(team.item(line)["range"]["id"], admin.item(line)["range"]["id"]);
    }
    team.fails("range locate sess:a", 77, "backup or admin");

    manage_feeds(admin, team);

    let before = items(team, "range ls");
    team.ok(&format!(
        "range merge {} --through {} --wait",
        before[1]["id"], before[3]["id"]
    ));
    let ids = |ranges: &[Value]| Vec::from_iter(ranges.iter().map(|range| range["id"].clone()));
    assert_eq!(
        ids(&items(admin, "range ls")),
        [ids(&before[..2]), ids(&before[4..])].concat()
    );
}

/// Adds, lists and removes feeds that extend over hidden borders. One of them starts at such a border.
fn manage_feeds(admin: Cli<'_>, team: Cli<'_>) {
    team.ok("feed add sess:");
    team.ok("feed add s");
    let feeds = items(admin, "feed ls");
    assert!(
        feeds
            .iter()
            .all(|feed| feed["complete"] == true && feed["ranges"].as_u64() > Some(2)),
        "{feeds:?}"
    );
    assert_eq!(items(team, "feed ls"), feeds);
    team.ok("feed rm sess:");
    team.ok("feed rm s");
    assert_eq!(items(admin, "feed ls").len(), 0);
}
