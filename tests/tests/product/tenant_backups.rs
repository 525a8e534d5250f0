//! Tests backups, restores, exports and imports on clusters with tenants.

use crate::backups::site::{CommandOutcome, Site, assert_fails};
use crate::migration::server::RedisServer;
use crate::migration::{follow, ok};
use flotilla_backup::format::{BackupId, Manifest, Purpose, format_time};
use flotilla_backup::target::now_ms;
use flotilla_client::internal::protocol::spans::{
    KeySpan, Position, Record, SpanRefusal, SpanRequest, SpanResponse,
};
use flotilla_client::{Client, SpanError, Tls};
use flotilla_kv::database::{self, TenantId};
use flotilla_kv::spans::protocol::{Action, Read, WantedRows, Write};
use flotilla_kv::{Change, Content, Slice};
use flotilla_tests::cluster::tenants::connect;
use flotilla_tests::cluster::{flotilla, run, wait_until};
use redis::{Connection, FromRedisValue};
use std::process::Command;

/// A library whose function `who` returns the name of its tenant.
fn library(tenant: &str) -> String {
    format!("#!lua name=lib\nredis.register_function('who', function() return '{tenant}' end)")
}

#[track_caller]
fn query<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let mut words = line.split(' ');
    let reply = redis::cmd(words.next().unwrap())
        .arg(Vec::from_iter(words))
        .query(connection);
    reply.unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn open(site: &Site, tenant: &str) -> Connection {
    connect(&site.cluster.nodes[0], tenant).unwrap()
}

/// Gives `tenant` a string, a collection of several pieces, a key in its last database and a function.
fn fill(connection: &mut Connection, tenant: &str) {
    let mut pipeline = redis::pipe();
    pipeline
        .set("owner", tenant)
        .sadd("large", Vec::from_iter(0..5000));
    pipeline
        .cmd("SELECT")
        .arg(15)
        .set("last", tenant)
        .cmd("SELECT")
        .arg(0);
    pipeline.cmd("FUNCTION").arg("LOAD").arg(library(tenant));
    pipeline.exec(connection).unwrap();
}

/// Asserts that the connection sees exactly what [`fill`] has written for `tenant`.
#[track_caller]
fn assert_filled(connection: &mut Connection, tenant: &str) {
    assert_eq!(query::<String>(connection, "GET owner"), tenant);
    assert_eq!(query::<u64>(connection, "SCARD large"), 5000);
    assert_eq!(query::<Vec<String>>(connection, "KEYS *").len(), 2);
    assert_eq!(query::<String>(connection, "FCALL who 0"), tenant);
    let () = query(connection, "SELECT 15");
    assert_eq!(query::<String>(connection, "GET last"), tenant);
    let () = query(connection, "SELECT 0");
}

/// Starts a node with these filled tenants, which get their IDs in order. The tenant `pages` is a cache.
fn start(tenants: &[&str]) -> Site {
    let site = Site::start(1);
    for tenant in tenants {
        match *tenant {
            "default" => {}
            "pages" => site
                .cluster
                .add_tenant(tenant, &["--max-bytes", "64MiB", "--cache"]),
            _ => site.cluster.add_tenant(tenant, &[]),
        }
        fill(&mut open(&site, tenant), tenant);
    }
    site
}

fn manifest(site: &Site, id: &BackupId) -> Manifest {
    let path = site.path(&format!("backups/{id}/{}", Manifest::FILE));
    Manifest::decode(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
fn a_whole_restore_maps_tenants_by_name_and_leaves_caches_empty() {
    let source = start(&["default", "shop", "gone", "mail", "pages"]);
    ok(&source, "tenant rm gone --yes");
    let () = query(&mut open(&source, "shop"), "CONFIG SET notify-keyspace-events El");
    let identity = source.path("identity.txt").display().to_string();
    let recipient = run(&["backup", "keygen", &identity]);
    let id = source.create(&format!("backups --users --recipient {recipient}"));
    // Each of three tenants has three keys and its functions, and the cache has only its functions.
    assert_eq!(manifest(&source, &id).contents.counts.records, 13);

    // The target gives the IDs of `shop` and `gone` to other tenants, so the order of the keys changes too.
    let target = start(&["mail", "other"]);
    let restore = format!(
        "restore {} --identity {identity} --users",
        source.path("backups").display()
    );
    assert_fails(&target.run(&restore), 4, "the target has keys");
    ok(&target, &format!("{restore} --replace --dry-run"));
    assert!(!ok(&target, "tenant ls").contains("shop"));
    let () = query(&mut open(&target, "mail"), "SET surplus x");
    let outcome = target.run(&format!("{restore} --replace --yes"));
    assert_fails(&outcome, 0, "so they keep their keys: other");
    for tenant in ["default", "shop", "mail", "other"] {
        assert_filled(&mut open(&target, tenant), tenant);
    }
    assert!(!ok(&target, "tenant ls").contains("gone"));
    let events: [String; 2] = query(&mut open(&target, "shop"), "CONFIG GET notify-keyspace-events");
    assert!(events[1].contains('l'), "{events:?}");
    let mut pages = open(&target, "pages");
    assert_eq!(query::<Vec<String>>(&mut pages, "KEYS *"), [""; 0]);
    assert_eq!(query::<String>(&mut pages, "FCALL who 0"), "pages");
    assert!(query::<String>(&mut pages, "INFO memory").contains("maxmemory:67108864"));
    assert_fails(
        &target.run(&format!("{restore} --tenant pages")),
        3,
        "it was a cache",
    );
}

#[test]
fn exports_and_imports_touch_only_one_tenant() {
    let site = start(&["default", "shop"]);
    site.cluster.add_tenant("copy", &[]);
    site.create("backups");
    for source in ["", "--repository backups"] {
        let default = site.run(&format!("export {source}"));
        assert_fails(&default, 0, "only the keys of the tenant default");
        assert!(!default.stdout.contains("shop"), "{default:?}");
        let shop = ok(&site, &format!("export {source} --tenant shop"));
        assert_eq!(shop, default.stdout.replace("default", "shop"));
        let last = ok(&site, &format!("export {source} --tenant shop --database 15"));
        assert_eq!(last, "{\"database\":15,\"key\":\"last\",\"value\":\"shop\"}\n");
    }

    ok(&site, "export --tenant shop --file shop.rdb");
    ok(&site, "import shop.rdb --tenant copy");
    assert_filled(&mut open(&site, "copy"), "shop");
    let () = query(&mut open(&site, "copy"), "SET owner changed");
    assert_fails(&site.run("import shop.rdb --tenant copy"), 4, "has another value");
    assert_fails(
        &site.run("import shop.rdb --tenant typo"),
        3,
        "there is no tenant typo",
    );

    ok(&site, "export --file default.jsonl");
    ok(&site, "import default.jsonl --tenant copy --replace --yes");
    ok(&site, "import shop.rdb --replace --yes");
    assert_filled(&mut open(&site, "copy"), "default");
    assert_filled(&mut open(&site, "default"), "shop");
    assert_filled(&mut open(&site, "shop"), "shop");
}

#[test]
fn a_continuous_backup_undoes_the_flush_of_one_tenant_and_follows_new_caches() {
    let site = start(&["default", "shop", "mail"]);
    let follower = site.spawn("backup follow backups --every 1h --keep-changes 2h");
    wait_until("the first backups", || !follower.backups().is_empty());
    let [mut shop, mut mail] = ["shop", "mail"].map(|tenant| open(&site, tenant));
    let () = query(&mut shop, "SET late x");
    let () = query(&mut shop, "SREM large 0 1");
    let before_flush = format_time(now_ms());
    let () = query(&mut shop, "FLUSHALL");
    let flushed = |id: &BackupId| {
        let tenants = manifest(&site, id).contents.tenants.into_iter();
        Vec::from_iter(tenants.filter_map(|tenant| tenant.before_flush_at_ms.map(|_| tenant.name)))
    };
    // The backup would stand for the whole cluster if the flush had locked the ranges of all tenants.
    wait_until("the backup before the flush", || {
        follower.backups().iter().any(|id| flushed(id) == ["shop"])
    });
    let () = query(&mut mail, "SET after x");
    ok(
        &site,
        &format!("restore backups --tenant shop --at {before_flush} --replace --yes"),
    );
    assert_eq!(query::<u64>(&mut shop, "SADD large 0 1 2"), 2);
    assert_eq!(query::<u64>(&mut shop, "DEL late"), 1);
    assert_filled(&mut shop, "shop");
    assert_eq!(query::<u64>(&mut mail, "DEL after"), 1);
    drop(follower);

    std::fs::remove_dir_all(site.path("backups/locks")).unwrap();
    let follower = site.spawn("backup follow backups --every 500ms");
    let await_backup = || {
        let since = now_ms();
        // The first of these may have chosen its keys earlier.
        wait_until("two backups", || {
            follower
                .backups()
                .iter()
                .filter(|id| id.time_ms() > since)
                .count()
                >= 2
        });
    };
    await_backup();
    site.cluster
        .add_tenant("pages", &["--max-bytes", "64MiB", "--cache"]);
    await_backup();
    fill(&mut open(&site, "pages"), "pages");
    await_backup();
    assert!(!ok(&site, "feed ls").contains("incomplete"));
    let position = call(
        &site,
        "client",
        SpanRequest::Position(span_of(TenantId(3).database(0))),
    );
    assert_eq!(position, Err(SpanRefusal::NoFeed.into()));
    ok(&site, "tenant set pages --store");
    await_backup();

    for tenant in ["pages", "shop"] {
        let report = ok(
            &site,
            &format!("restore backups --tenant {tenant} --as {tenant}-copy -o json"),
        );
        let report: serde_json::Value = serde_json::from_str(&report).unwrap();
        let password = report["items"][0]["password"].as_str().unwrap();
        let mut copy = open(&site, "default");
        let () = query(&mut copy, &format!("AUTH {password}"));
        assert_filled(&mut copy, tenant);
        let () = query(&mut copy, "SET owner copy");
        assert_filled(&mut open(&site, tenant), tenant);
    }
    assert_eq!(follower.remarks("starting a new chain"), 0);
}

#[test]
fn an_interrupted_restore_of_one_tenant_disturbs_no_other() {
    let site = start(&["default", "shop", "mail"]);
    site.create("backups");
    let interrupt = |line: &str, fenced: &str| {
        let _restore = site.spawn(&format!("{line} --rate 1kB"));
        wait_until("the fence", || {
            site.run(&format!("export --tenant {fenced}"))
                .stderr
                .contains("being restored")
        });
    };
    let replace = "restore backups --tenant shop --replace --yes";
    interrupt(replace, "shop");
    assert_filled(&mut open(&site, "mail"), "mail");
    let manifest = manifest(&site, &site.create("backups"));
    assert!(manifest.lacks_keys() && manifest.has_keys_in_use());
    ok(&site, "restore backups --tenant mail --replace --yes");
    assert_fails(&site.run(replace), 0, "resuming");
    assert_filled(&mut open(&site, "shop"), "shop");

    let copy = "restore backups --tenant mail --as copy";
    interrupt(copy, "copy");
    assert_fails(
        &site.run("restore backups --tenant mail --abort"),
        3,
        "there is no restore",
    );
    ok(&site, &format!("{copy} --abort"));
    assert_eq!(ok(&site, "export --tenant copy"), "");
    assert_filled(&mut open(&site, "mail"), "mail");
}

#[test]
fn a_running_redis_moves_into_a_tenant_beside_backups() {
    let site = start(&["default", "mail"]);
    site.cluster.add_tenant("shop", &[]);
    let server = RedisServer::start("redis-server", "", None);
    let mut source = redis::Client::open(server.url())
        .unwrap()
        .get_connection()
        .unwrap();
    fill(&mut source, "first");
    let follower = follow(&site, &format!("{} --tenant shop", server.url()));
    let () = query(&mut source, "FLUSHALL");
    let () = query(&mut source, "FUNCTION FLUSH");
    fill(&mut source, "shop");
    for line in ["SET moved x", "MOVE moved 3", "COPY owner copied DB 3"] {
        let () = query(&mut source, line);
    }

    let id = site.create("backups");
    assert!(manifest(&site, &id).has_keys_in_use());
    assert_fails(&site.run("import --abort"), 3, "no import has left a key fenced");
    for tenant in ["default", "mail"] {
        let mut connection = open(&site, tenant);
        assert_filled(&mut connection, tenant);
        assert!(query::<String>(&mut connection, "INFO keyspace").contains("db0:keys=2,"));
    }

    assert_fence_cannot_name_foreign_spool(&site);
    ok(&site, "import finish --tenant shop");
    drop(follower);
    ok(
        &site,
        &format!("import verify {} --tenant shop --all", server.url()),
    );
    let mut shop = open(&site, "shop");
    assert_filled(&mut shop, "shop");
    let () = query(&mut shop, "SELECT 3");
    assert_eq!(query::<u64>(&mut shop, "EXISTS moved copied"), 2);
    assert_eq!(ok(&site, "export --database 3"), "");
}

/// Asserts that a fence in the first tenant, `mail`, cannot finish the running import of `shop`.
fn assert_fence_cannot_name_foreign_spool(site: &Site) {
    let status: serde_json::Value =
        serde_json::from_str(&ok(site, "import status --tenant shop -o json")).unwrap();
    let purpose = Purpose::Import {
        spool: status["items"][0]["spool"].as_str().map(str::to_owned),
        empty: true,
    };
    let purpose = purpose.encode();
    call(site, "client", fence(1, 0, str::from_utf8(&purpose).unwrap())).unwrap();
    assert_fails(&site.run("import finish --tenant mail"), 4, "another tenant");
}

/// Adds a user with these `flags`, and a certificate in the directory with its `name`.
fn add_user(site: &Site, name: &str, flags: &str) {
    let dir = site.path("").display().to_string();
    run(&[
        "cert",
        "client",
        "--dir",
        &dir,
        "--name",
        name,
        "--out-dir",
        &format!("{dir}/{name}"),
    ]);
    ok(
        site,
        &format!("user add {name} --cert-name {name} --no-password {flags}"),
    );
}

/// Runs a command with the certificate of `user`.
fn run_as(site: &Site, user: &str, line: &str) -> CommandOutcome {
    let certificate = format!("--timeout 60s --ca ca.crt --cert {user}/client.crt --key {user}/client.key");
    let mut command = Command::new(flotilla());
    command.args(line.split(' ').chain(certificate.split(' ')));
    command.args(["--endpoints", &site.options.endpoints[0]]);
    let output = command.current_dir(site.path("")).output().unwrap();
    CommandOutcome {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Sends a request with the certificate of `user`, or with the admin's for `client`.
fn call(site: &Site, user: &str, request: SpanRequest) -> Result<SpanResponse, SpanError> {
    let mut options = site.options.clone();
    if user != "client" {
        let path = |name: &str| site.path(&format!("{user}/{name}"));
        options.tls =
            Tls::from_files(&site.path("ca.crt"), &path("client.crt"), &path("client.key")).unwrap();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .unwrap()
        .block_on(async { Client::connect(options).await.unwrap().span_call(request).await })
}

fn span_of(id: database::DatabaseId) -> KeySpan {
    let (start, end) = database::spans(id).remove(0);
    KeySpan { start, end }
}

/// Returns one request of each kind for `span`. Those that also name keys name `key`.
fn requests(span: &KeySpan, key: &[u8]) -> Vec<SpanRequest> {
    let bounds = flotilla_kv::Span {
        start: &span.start,
        end: span.end.as_deref(),
    };
    let span = || span.clone();
    let record = Record {
        key: key.to_vec().into(),
        value: "x".into(),
        version: 0,
        deadline: None,
        collection: None,
    };
    let change = Change {
        key: Slice(key),
        content: Content::String(Slice(b"x")),
        deadline: None,
    };
    let wanted = [&span().start[..], key].map(|key| WantedRows {
        key: key.to_vec(),
        parts: None,
    });
    vec![
        SpanRequest::Load {
            span: span(),
            restore: "r".to_owned(),
            records: vec![record],
        },
        SpanRequest::WriteRows(
            Write {
                span: bounds.into(),
                action: Action::Put(vec![change]),
            }
            .encode(),
        ),
        SpanRequest::ReadRows(Read::Rows(wanted.into()).encode()),
        SpanRequest::ReadRows(Read::Keys(bounds.into()).encode()),
        SpanRequest::Cut {
            span: span(),
            pin: false,
        },
        SpanRequest::Describe(span()),
        SpanRequest::List(span()),
        SpanRequest::ChangesUntilFlush(vec![Position {
            span: span(),
            version: 0,
        }]),
        SpanRequest::Unfence(span(), "r".to_owned()),
        SpanRequest::RemoveFeed(span(), "f".to_owned()),
    ]
}

#[test]
fn the_user_of_a_tenant_exports_imports_and_restores_only_that_tenant() {
    let site = start(&["default", "shop", "mail"]);
    add_user(&site, "owner", "--tenant shop --rules ~* --rules +@all");
    add_user(&site, "reader", "--tenant shop --rules ~* --rules +@read");
    add_user(&site, "limited", "--tenant shop --rules ~a* --rules +@all");
    add_user(&site, "outsider", "--rules ~* --rules +@all");
    site.create("backups");
    let mut shop = open(&site, "shop");

    assert_fails(&run_as(&site, "reader", "export --file shop.rdb"), 0, "");
    for line in [
        "import shop.rdb --overwrite",
        "import shop.rdb --replace --yes",
        "restore backups --replace --yes",
    ] {
        let () = query(&mut shop, "SET owner changed");
        assert_fails(&run_as(&site, "reader", line), 77, "only in its own tenant");
        assert_fails(&run_as(&site, "owner", line), 0, "");
        assert_filled(&mut shop, "shop");
    }
    assert_fails(&run_as(&site, "limited", "export"), 77, "only in its own tenant");
    for line in [
        "export --tenant mail",
        "import shop.rdb --tenant default",
        "restore backups --tenant shop --as copy",
    ] {
        assert_fails(&run_as(&site, "owner", line), 77, "cannot use the tenant");
    }
    assert_fails(&run_as(&site, "owner", "backup create other"), 77, "");
    assert_requests_stay_in_tenant(&site);
    for tenant in ["default", "mail"] {
        assert_filled(&mut open(&site, tenant), tenant);
    }
}

/// Asserts that neither the user `owner` of the first tenant nor a user of the default tenant reaches the second one.
fn assert_requests_stay_in_tenant(site: &Site) {
    let [own, other] = [1, 2].map(|id| span_of(TenantId(id).database(0)));
    let reaching = KeySpan {
        start: own.start.clone(),
        end: other.end.clone(),
    };
    let mut denied = [
        requests(&other, &other.start),
        requests(&reaching, &other.start),
        requests(&KeySpan::ALL, b"k"),
    ]
    .concat();
    denied.extend(requests(&own, &other.start).into_iter().take(3));
    denied.push(SpanRequest::FenceFor {
        span: own,
        name: "r".to_owned(),
        version_min: 0,
        may_have_keys: true,
        purpose: r#"{"kind":"restore","target":{"database":null,"prefix":null}}"#.into(),
    });
    for (user, request) in ["owner", "outsider"]
        .into_iter()
        .flat_map(|user| denied.iter().map(move |request| (user, request)))
    {
        let outcome = call(site, user, request.clone());
        assert!(
            matches!(&outcome, Err(SpanError::Request(error)) if error.is_denied()),
            "{user} {request:?}: {outcome:?}"
        );
    }
    let whole = call(
        site,
        "client",
        SpanRequest::Cut {
            span: KeySpan::ALL,
            pin: true,
        },
    );
    let Ok(SpanResponse::Cut(cut)) = whole else {
        panic!("{whole:?}")
    };
    for request in [SpanRequest::KeepCut(cut.id), SpanRequest::ReleaseCut(cut.id)] {
        let outcome = call(site, "owner", request);
        assert!(
            matches!(outcome, Err(SpanError::Refused(SpanRefusal::CutLost(_)))),
            "{outcome:?}"
        );
    }
    assert!(call(site, "client", SpanRequest::KeepCut(cut.id)).is_ok());
}

/// Returns the request that fences database 0 of the tenant with this `id` for the given `purpose`.
fn fence(id: u32, version_min: u64, purpose: &str) -> SpanRequest {
    SpanRequest::FenceFor {
        span: span_of(TenantId(id).database(0)),
        name: "r".to_owned(),
        version_min,
        may_have_keys: true,
        purpose: purpose.to_owned().into(),
    }
}

#[test]
fn one_tenant_blocks_neither_backups_nor_the_restores_of_others_nor_its_removal() {
    let site = start(&["shop", "mail"]);
    add_user(&site, "owner", "--tenant shop --rules ~* --rules +@all");
    add_user(&site, "postman", "--tenant mail --rules ~* --rules +@all");
    let span = span_of(TenantId(1).database(0));
    let pin = SpanRequest::Cut {
        span: span.clone(),
        pin: true,
    };
    let Ok(SpanResponse::Cut(cut)) = call(&site, "owner", pin.clone()) else {
        panic!("the first cut has failed")
    };
    let second = call(&site, "owner", pin.clone());
    assert!(format!("{second:?}").contains("only one cut"), "{second:?}");
    call(&site, "owner", SpanRequest::ReleaseCut(cut.id)).unwrap();
    wait_until("the next cut", || call(&site, "owner", pin.clone()).is_ok());

    let purpose = r#"{"kind":"key_import"}"#;
    call(&site, "owner", fence(1, 1 << 60, purpose)).unwrap();
    call(&site, "owner", SpanRequest::Unfence(span, "r".to_owned())).unwrap();
    site.create("backups");
    assert_fails(
        &run_as(&site, "postman", "restore backups --replace --yes"),
        0,
        "",
    );
    assert_filled(&mut open(&site, "mail"), "mail");

    call(&site, "owner", fence(1, 0, purpose)).unwrap();
    ok(&site, "tenant rm shop --yes");
    assert!(
        manifest(&site, &site.create("backups"))
            .contents
            .left_out
            .is_empty()
    );
}

#[test]
fn a_restore_warns_about_the_keys_of_a_tenant_that_the_manifest_lacks() {
    let site = start(&["default"]);
    let before = site.create("backups");
    site.cluster.add_tenant("shop", &[]);
    fill(&mut open(&site, "shop"), "shop");
    let id = site.create("backups");
    let mut outdated = manifest(&site, &id);
    outdated.contents.tenants.clear();
    let path = site.path(&format!("backups/{id}/{}", Manifest::FILE));
    std::fs::write(path, outdated.encode()).unwrap();
    for (id, warns) in [(before, false), (id, true)] {
        let outcome = site.run(&format!("restore backups --id {id} --replace --dry-run"));
        assert_fails(&outcome, 0, "");
        assert_eq!(outcome.stderr.contains("does not list"), warns, "{outcome:?}");
    }
}
