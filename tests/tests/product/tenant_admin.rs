//! Tests tenants as an operator sees them: their commands, their ranges, their removal, and their figures.

use flotilla_client::internal::protocol::spans::{KeySpan, Record, SpanRequest};
use flotilla_client::{Client, ClientOptions, Tls};
use flotilla_kv::database::{self, TenantId};
use flotilla_tests::cluster::tenants::{connect, password_of};
use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, ask, command_for, flotilla, get, wait_until};
use redis::{Commands, Connection, RedisResult};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Stdio;

/// The name of the fences that the tests create.
const RESTORE: &str = "a test";

/// Runs the command in `line` on the first node. Returns its exit code, and its standard output followed by its errors.
fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    let output = ask(
        cluster.dir.path(),
        &cluster.nodes[0],
        &Vec::from_iter(line.split(' ')),
    );
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap(), text)
}

/// Returns the JSON of a command, which is repeated while the cluster is not ready for it.
fn document(cluster: &Cluster, line: &str) -> Value {
    let mut result = (0, String::new());
    wait_until(line, || {
        result = run(cluster, &format!("{line} -o json"));
        result.0 != 5 && !result.1.contains("until all nodes are upgraded")
    });
    assert_eq!(result.0, 0, "{line}: {}", result.1);
    serde_json::from_str(&result.1).unwrap()
}

fn items(cluster: &Cluster, line: &str) -> Vec<Value> {
    document(cluster, line)["items"].as_array().unwrap().clone()
}

fn item(cluster: &Cluster, line: &str) -> Value {
    items(cluster, line).remove(0)
}

#[track_caller]
fn assert_fails(cluster: &Cluster, line: &str, code: i32, phrase: &str) {
    let (actual, text) = run(cluster, line);
    assert!(
        actual == code && text.contains(phrase),
        "{line}: {actual}: {text}"
    );
}

/// Returns the tenant of each range in key order, with `-` for the default tenant.
fn owners(cluster: &Cluster) -> String {
    let ranges = items(cluster, "range ls");
    Vec::from_iter(ranges.iter().map(|range| range["tenant"].as_str().unwrap_or("-"))).join(" ")
}

/// Connects to the first node with the `login` of a URL.
fn log_in(cluster: &Cluster, login: &str) -> RedisResult<Connection> {
    redis::Client::open(format!(
        "redis://{login}@127.0.0.1:{}/",
        cluster.nodes[0].resp_port
    ))?
    .get_connection()
}

/// Sends a request of a restore to the first node.
fn send(cluster: &Cluster, request: SpanRequest) {
    let path = |name| cluster.dir.path().join(name);
    let tls = Tls::from_files(&path("ca.crt"), &path("client.crt"), &path("client.key")).unwrap();
    let mut options = ClientOptions::new([format!("127.0.0.1:{}", cluster.nodes[0].quic_port)], tls);
    options.timeout = WAIT_TIMEOUT;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        Client::connect(options)
            .await
            .unwrap()
            .span_call(request)
            .await
            .unwrap()
    });
}

/// Fences database 0 of `tenant`, and returns its span.
fn fence(cluster: &Cluster, tenant: TenantId) -> KeySpan {
    let (start, end) = database::spans(tenant.database(0)).remove(0);
    let span = KeySpan { start, end };
    let request = SpanRequest::Fence {
        span: span.clone(),
        restore: RESTORE.to_owned(),
        version_min: 0,
        may_have_keys: true,
    };
    send(cluster, request);
    span
}

fn fill(connection: &mut Connection, keys: usize) {
    let pairs = Vec::from_iter((0..keys).map(|number| (format!("key:{number}"), "value")));
    pairs
        .chunks(500)
        .for_each(|pairs| connection.mset(pairs).unwrap());
}

#[test]
fn a_tenant_has_its_own_ranges_until_it_is_removed() {
    let cluster = Cluster::start(1, 1, &[]);
    let added = item(&cluster, "tenant add a");
    assert_eq!(owners(&cluster), "- a (unused) -");
    let mut first = redis::Client::open(added["url"].as_str().unwrap())
        .unwrap()
        .get_connection()
        .unwrap();
    cluster.add_tenant("b", &[]);
    cluster.add_tenant("c", &[]);
    let [mut default, mut second, mut third] =
        ["default", "b", "c"].map(|name| connect(&cluster.nodes[0], name).unwrap());
    [&mut default, &mut first, &mut third]
        .into_iter()
        .for_each(|connection| fill(connection, 3));
    fill(&mut second, 3000);
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    redis::cmd("FUNCTION")
        .arg("LOAD")
        .arg(library)
        .exec(&mut second)
        .unwrap();
    item(&cluster, r"range split --at-key \db2.0:key:2");
    assert_eq!(owners(&cluster), "- a b b c (unused) -");

    let ids = Vec::from_iter(
        items(&cluster, "range ls")
            .iter()
            .map(|range| range["id"].clone()),
    );
    for left in [0, 1, 3, 4, 5] {
        wait_until("the merge is refused because of the tenant", || {
            let (code, text) = run(&cluster, &format!("range merge {}", ids[left]));
            assert_ne!(code, 0, "{text}");
            text.contains("each tenant keeps ranges of its own")
        });
    }
    assert_fails(
        &cluster,
        &format!("range merge {} --through {}", ids[2], ids[4]),
        4,
        "ranges of its own",
    );

    assert_fails(&cluster, "tenant rm a", 4, "the tenant a and its 3 keys");
    assert_fails(&cluster, "tenant rm default --yes", 2, "cannot be removed");
    assert_fails(&cluster, "tenant rm nobody --yes", 3, "there is no tenant nobody");
    // The nodes lift the fence, which would block the deletion.
    fence(&cluster, TenantId(1));
    assert_eq!(item(&cluster, "tenant rm a --yes")["keys"], 3);
    item(&cluster, "tenant rm b --yes");
    assert!(second.get::<_, Option<String>>("key:1").is_err());
    wait_until("the empty ranges are merged", || {
        owners(&cluster) == "- (removed) c (unused) -"
    });
    let space = item(&cluster, "space");
    let count = |list: &str| {
        Vec::from_iter(
            space[list]
                .as_array()
                .unwrap()
                .iter()
                .map(|row| json!([row["tenant"], row["database"], row["keys"]])),
        )
    };
    assert_eq!(count("databases"), [json!([null, 0, 3])]);
    assert_eq!(count("tenantDatabases"), [json!(["c", 0, 3])]);

    cluster.add_tenant("b", &[]);
    assert_eq!(
        connect(&cluster.nodes[0], "b").unwrap().exists("key:1"),
        Ok(false)
    );
}

#[test]
fn the_nodes_finish_a_removal_after_a_restart() {
    let mut cluster = Cluster::start(1, 1, &[]);
    cluster.add_tenant("gone", &[]);
    fill(&mut connect(&cluster.nodes[0], "gone").unwrap(), 100);
    let words = ["tenant", "rm", "gone", "--yes"];
    let mut command = command_for(&flotilla(), cluster.dir.path(), &cluster.nodes[0], &words);
    let mut removal = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // The node looks for work once a second, so it has usually not deleted the keys when the login fails.
    wait_until("the password is invalid", || {
        connect(&cluster.nodes[0], "gone").is_err()
    });
    cluster.nodes[0].kill();
    removal.kill().unwrap();
    removal.wait().unwrap();
    cluster.nodes[0].spawn();
    cluster.wait_ready();
    wait_until("the keys are deleted", || {
        document(&cluster, "tenant ls")["removed"] == json!([])
    });
    assert_eq!(item(&cluster, "space")["keys"], 0);
}

#[test]
fn the_keys_of_an_unknown_tenant_are_neither_handed_out_nor_deleted() {
    let cluster = Cluster::start(1, 1, &[]);
    // An offline recovery can leave such a key behind, if it loses the table in which the tenant 2 was created.
    let record = Record {
        key: database::key(TenantId(2).database(0), b"orphan")
            .into_owned()
            .into(),
        value: "kept".into(),
        version: 0,
        deadline: None,
        collection: None,
    };
    let span = fence(&cluster, TenantId(2));
    let load = SpanRequest::Load {
        span: span.clone(),
        restore: RESTORE.to_owned(),
        records: vec![record],
    };
    send(&cluster, load);
    send(&cluster, SpanRequest::Unfence(span, RESTORE.to_owned()));
    cluster.add_tenant("first", &[]);
    cluster.add_tenant("second", &[]);
    let tenants = items(&cluster, "tenant ls");
    let found = Vec::from_iter(tenants.iter().map(|tenant| json!([tenant["name"], tenant["id"]])));
    assert_eq!(
        json!(found),
        json!([["default", 0], ["first", 1], ["recovered-2", 2], ["second", 3]])
    );
    assert_eq!(
        connect(&cluster.nodes[0], "second").unwrap().exists("orphan"),
        Ok(false)
    );
    let password = item(&cluster, "tenant set recovered-2 --new-password")["password"].clone();
    let mut recovered = log_in(&cluster, &format!(":{}", password.as_str().unwrap())).unwrap();
    assert_eq!(recovered.get("orphan"), Ok("kept".to_owned()));
}

#[test]
fn passwords_and_users_stay_with_their_tenant_through_an_export() {
    let cluster = Cluster::start(1, 1, &[]);
    cluster.add_tenant("shop", &[]);
    cluster.add_tenant("pages", &["--max-bytes", "2MiB", "--cache"]);
    assert_fails(&cluster, "tenant add shop", 4, "exists already");
    assert_eq!(
        item(&cluster, "tenant add shop --if-not-exists")["password"],
        Value::Null
    );
    assert_fails(&cluster, "tenant add a/b", 2, "the name of a tenant");
    assert_fails(&cluster, "tenant set shop --cache", 2, "a cache needs a limit");
    fill(&mut connect(&cluster.nodes[0], "shop").unwrap(), 1);

    let password = |line: &str| item(&cluster, line)["password"].as_str().unwrap().to_owned();
    let logins = [
        format!(":{}", password_of("shop")),
        format!(":{}", password("tenant rotate shop")),
    ];
    let works = || logins.each_ref().map(|login| log_in(&cluster, login).is_ok());
    assert_eq!(works(), [true, true]);
    item(&cluster, "tenant rotate shop --finish");
    assert_eq!(works(), [false, true]);

    let analyst = format!(
        "analyst:{}",
        password("user add analyst --tenant shop --rules ~* --rules +@read")
    );
    assert_eq!(log_in(&cluster, &analyst).unwrap().exists("key:0"), Ok(true));
    assert_eq!(
        item(&cluster, "user show analyst --tenant shop")["tenant"],
        "shop"
    );
    assert_eq!(
        item(&cluster, "tenant show shop")["users"],
        json!(["analyst", "default"])
    );
    assert_eq!(items(&cluster, "user ls --tenant pages").len(), 1);
    assert_fails(&cluster, "user rm analyst", 3, "there is no user analyst");
    assert_fails(
        &cluster,
        "user add analyst --tenant nobody",
        3,
        "there is no tenant nobody",
    );

    let file = cluster.dir.path().join("users.acl");
    item(&cluster, &format!("user export --file {}", file.display()));
    item(&cluster, "user rm analyst --tenant shop");
    assert!(log_in(&cluster, &analyst).is_err());
    let other = Cluster::start(1, 1, &[]);
    fill(&mut connect(&other.nodes[0], "default").unwrap(), 1);
    let import = format!("user import {}", file.display());
    assert_eq!(item(&other, &import)["tenants"], json!(["pages", "shop"]));
    assert_eq!(item(&other, &import)["changed"], false);
    for login in [&analyst, &logins[1]] {
        assert_eq!(log_in(&other, login).unwrap().exists("key:0"), Ok(false));
    }
    let pages = item(&other, "tenant show pages");
    assert_eq!(
        json!([pages["kind"], pages["maxBytes"]]),
        json!(["cache", 2 << 20])
    );
    wait_until("the background task has added the borders", || {
        owners(&other) == "- pages shop (unused) -"
    });
}

#[test]
fn the_figures_count_each_key_once_and_the_leaders_spread() {
    let cluster = Cluster::start(3, 1, &[]);
    cluster.add_tenant("mail", &["--max-bytes", "1MiB"]);
    let mut connections = Vec::from_iter(cluster.nodes.iter().map(|node| connect(node, "mail").unwrap()));
    for (connection, key) in connections.iter_mut().zip(["a", "b", "c"]) {
        wait_until("the key is written", || {
            connection.set::<_, _, ()>(key, "x".repeat(320_000)).is_ok()
        });
        assert_eq!(connection.get("missing"), Ok(None::<String>));
    }
    let mut mail = Value::Null;
    wait_until("the list has the figures", || {
        mail = item(&cluster, "tenant show mail");
        mail["keys"] == 3 && mail["connections"] == 3
    });
    assert!(
        (960_000..961_000).contains(&mail["bytes"].as_u64().unwrap()),
        "{mail}"
    );
    assert_eq!(
        json!([mail["ranges"], mail["misses"], mail["complete"]]),
        json!([1, 3, true])
    );
    for (metric, field) in [
        ("bytes", "bytes"),
        ("keys", "keys"),
        ("connections", "connections"),
        ("misses_total", "misses"),
    ] {
        let series = format!("flotilla_tenant_{metric}{{tenant=\"mail\"}}");
        wait_until(&series, || {
            mail[field]
                == cluster
                    .nodes
                    .iter()
                    .map(|node| node.metric(&series) as u64)
                    .sum::<u64>()
        });
    }
    let (_, page) = get(cluster.nodes[1].http_port, "/ui/tenants.json").unwrap();
    assert!(page.contains(r#""name":"mail""#), "{page}");

    cluster.add_tenant("huge", &["--max-bytes", "1000TiB"]);
    wait_until("status warns", || {
        let (_, text) = run(&cluster, "status");
        text.contains("the tenant mail uses 91 % of its limit of 1 MiB")
            && text.contains("but the disks hold")
    });

    (0..4).for_each(|number| cluster.add_tenant(&format!("t{number}"), &[]));
    wait_until("every node leads a tenant", || {
        let tenants = items(&cluster, "tenant ls");
        BTreeSet::from_iter(
            tenants[1..]
                .iter()
                .filter_map(|tenant| tenant["leaders"][0].as_u64()),
        )
        .len()
            == 3
    });
}
