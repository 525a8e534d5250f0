//! Tests that the clients of one tenant neither see nor disturb those of another.

use super::{Rig, words};
use crate::testing::{MemoryService, add_tenant, edit_as_admin};
use crate::{Client, RespOptions};
use flotilla_access::{Edit, Guard, UserChange};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

/// Returns one connection of the default tenant, one of `shop` and one of `blog`. A tenant's name is its password.
fn connections() -> [Rig; 3] {
    let default = Rig::over(
        Arc::new(MemoryService::new(&[b"m"])),
        RespOptions {
            failed_login_delay: Duration::ZERO,
            ..RespOptions::default()
        },
    );
    let [shop, blog] = [("shop", 1), ("blog", 2)].map(|(name, id)| {
        add_tenant(guard(&default), name);
        login(&default, id, name)
    });
    [default, shop, blog]
}

fn guard(rig: &Rig) -> &Arc<Guard> {
    &rig.node.options.guard
}

/// Returns a connection with this `id` that CLIENT can find, and that has sent `password`.
fn login(beside: &Rig, id: u64, password: &str) -> Rig {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, id as u16));
    let client = Arc::new(Client::new(id, address, address));
    beside.node.clients().insert(id, client.clone());
    let mut rig = Rig::of_client(beside.service.clone(), beside.node.clone(), client, None);
    rig.expect(&[(&format!("AUTH {password}"), "+OK")]);
    rig
}

#[test]
fn tenants_have_their_own_keys_in_each_database() {
    let mut rigs = connections();
    for (at, rig) in rigs.iter_mut().enumerate() {
        rig.send(&format!(
            "SET k {at}\nSET only{at} x\nSELECT 3\nRPUSH k {at}\nEXPIRE k 100\nSELECT 0\n"
        ));
    }
    for (at, rig) in rigs.iter_mut().enumerate() {
        rig.expect(&[
            ("GET k", &format!("$1 {at}")),
            ("DBSIZE", ":2"),
            ("KEYS o*", &format!("*1 $5 only{at}")),
            ("SCAN 0 MATCH o* COUNT 100", &format!("*2 $1 0 *1 $5 only{at}")),
            ("SELECT 3", "+OK"),
            ("RANDOMKEY", "$1 k"),
            ("SELECT 16", "-ERR DB index is out of range"),
        ]);
        let keyspace = rig.send("INFO keyspace\n");
        let lines: Vec<&str> = keyspace
            .lines()
            .filter_map(|line| line.split(",avg").next())
            .collect();
        assert_eq!(
            lines[2..4],
            ["db0:keys=2,expires=0", "db3:keys=1,expires=1"],
            "{keyspace}"
        );
        rig.expect(&[("LMPOP 1 k LEFT", &format!("*2 $1 k *1 $1 {at}"))]);
    }
}

#[test]
fn a_flush_spares_the_other_tenants_and_the_functions() {
    for flusher in 0..3 {
        let mut rigs = connections();
        for (at, rig) in rigs.iter_mut().enumerate() {
            let library = format!("#!lua name=l\\nredis.register_function('f', function() return {at} end)");
            rig.expect(&[
                ("SET k v", "+OK"),
                (&format!("FUNCTION LOAD \"{library}\""), "$1 l"),
            ]);
        }
        rigs[flusher].expect(&[("FLUSHALL", "+OK")]);
        for (at, rig) in rigs.iter_mut().enumerate() {
            let count = if at == flusher { ":0" } else { ":1" };
            rig.expect(&[("EXISTS k", count), ("FCALL f 0", &format!(":{at}"))]);
        }
    }
}

#[test]
fn a_script_and_its_flush_stay_within_their_tenant() {
    let [mut default, mut shop, mut blog] = connections();
    let sha = shop.send("SCRIPT LOAD \"return redis.call('incr', 'undeclared')\"\n");
    let call = format!("EVALSHA {} 0", sha.lines().nth(1).unwrap());
    for other in [&mut default, &mut blog] {
        assert!(other.send(&format!("{call}\n")).starts_with("-NOSCRIPT"));
        other.expect(&[("SCRIPT FLUSH", "+OK")]);
    }
    shop.expect(&[(&call, ":1"), ("GET undeclared", "$1 1")]);
    default.expect(&[("DBSIZE", ":0")]);
}

#[test]
fn a_message_reaches_only_the_subscribers_of_its_tenant() {
    let [mut default, mut shop, mut blog] = connections();
    for subscriber in [&mut default, &mut shop, &mut blog] {
        subscriber.send("PSUBSCRIBE *\n");
    }
    let mut publisher = login(&default, 3, "shop");
    publisher.expect(&[("PUBLISH news a", ":1")]);
    assert_eq!(words(&shop.turn()), "*4 $8 pmessage $1 * $4 news $1 a");
    assert_eq!([default.turn(), blog.turn()], ["", ""]);
}

#[test]
fn a_tenant_sees_only_its_own_clients_commands_and_users() {
    let [mut default, mut shop, mut blog] = connections();
    let mut monitor = login(&default, 3, "blog");
    monitor.expect(&[("MONITOR", "+OK")]);
    shop.expect(&[
        ("SET secret v", "+OK"),
        ("CLIENT KILL ID 2", ":0"),
        ("ACL WHOAMI", "$7 default"),
        ("ACL USERS", "*1 $7 default"),
        ("ACL GETUSER blog/default", "$-1"),
    ]);
    assert_eq!(monitor.turn(), "");
    assert_eq!(shop.send("CLIENT LIST\n").matches(" addr=").count(), 1);
    assert!(
        shop.send("CLIENT TRACKING ON REDIRECT 2\n")
            .starts_with("-ERR The client ID")
    );
    assert!(shop.send("ACL SETUSER mine on\n").starts_with("-NOPERM"));
    assert!(shop.send("INFO commandstats\n").contains("cmdstat_set:calls=1,"));
    for other in [&mut default, &mut blog] {
        assert!(!other.send("INFO commandstats\n").contains("cmdstat_set"));
        other.expect(&[("ACL USERS", "*1 $7 default")]);
    }
    for name in ["shop/default", "shop/intruder"] {
        assert!(
            default
                .send(&format!("ACL SETUSER {name} on >mine\n"))
                .starts_with("-NOPERM")
        );
    }
}

#[test]
fn two_tenants_can_have_users_of_one_name_with_their_own_rules() {
    let [default, mut shop, mut blog] = connections();
    let analyst = |tenant: &str, password: &str| {
        Edit::SetUsers(vec![UserChange {
            name: "analyst".into(),
            tenant: Some(tenant.into()),
            rules: ["on", password, "~*", "+get"].map(String::from).into(),
            ..UserChange::default()
        }])
    };
    edit_as_admin(guard(&default), analyst("shop", ">one")).unwrap();
    let refused = edit_as_admin(guard(&default), analyst("blog", ">one")).unwrap_err();
    assert!(refused.message.contains("another tenant has a user"), "{refused}");
    edit_as_admin(guard(&default), analyst("blog", ">two")).unwrap();
    shop.send("SET k s\n");
    blog.send("SET k b\n");
    shop.expect(&[
        ("AUTH analyst two", "+OK"),
        ("GET k", "$1 b"),
        ("AUTH analyst one", "+OK"),
        ("GET k", "$1 s"),
        ("AUTH one", WRONGPASS),
    ]);
    assert!(shop.send("DEL k\n").starts_with("-NOPERM"));
}

#[test]
fn a_login_in_a_pipeline_changes_the_tenant_only_for_the_later_commands() {
    let [mut default, mut shop, mut blog] = connections();
    let replies = default.send("SET k d\nAUTH shop\nSET k s\nAUTH blog\nSET k b\nRESET\nGET k\n");
    assert_eq!(words(&replies), "+OK +OK +OK +OK +OK +RESET $1 d");
    shop.expect(&[("GET k", "$1 s")]);
    blog.expect(&[("GET k", "$1 b")]);
    assert!(
        shop.exec("AUTH blog\nGET k")
            .ends_with(&format!("{WRONGPASS} $1 s"))
    );
}

#[test]
fn a_connection_keeps_nothing_of_the_tenant_that_it_leaves() {
    let [default, mut shop, _] = connections();
    let mut other = login(&default, 3, "shop");
    shop.send("HELLO 3\nSUBSCRIBE news\nWATCH k\nCLIENT TRACKING ON\nAUTH blog\n");
    other.expect(&[("PUBLISH news a", ":0"), ("SET k v", "+OK")]);
    shop.expect(&[("CLIENT GETREDIR", ":-1")]);
    assert_eq!(shop.exec("GET k"), "*1 _");
}

#[test]
fn the_password_of_a_removed_tenant_opens_no_other() {
    let [mut default, mut shop, _] = connections();
    shop.send("SET k old\n");
    edit_as_admin(guard(&default), Edit::RemoveTenant("shop".into())).unwrap();
    assert_eq!(shop.send("GET k\n"), "");
    assert!(shop.session.is_finished());
    default.expect(&[("AUTH shop", WRONGPASS), ("HELLO 3 AUTH default shop", WRONGPASS)]);
    add_tenant(guard(&default), "shop");
    default.expect(&[("AUTH shop", "+OK"), ("GET k", "$-1")]);
}

#[test]
fn tenants_with_the_same_library_do_not_share_its_variables() {
    let mut rigs = connections();
    let library = "#!lua name=l\\nlocal seen = {}\\nredis.register_function('f', function(_, words) \
                   local before = seen.word seen.word = words[1] return before end)";
    for rig in &mut rigs {
        rig.expect(&[(&format!("FUNCTION LOAD \"{library}\""), "$1 l")]);
    }
    // Each thread has its own Lua state, so the calls are repeated until they meet on one.
    for _ in 0..50 {
        for (at, rig) in rigs.iter_mut().enumerate() {
            let reply = words(&rig.send(&format!("FCALL f 0 {at}\n")));
            assert!(reply == "$-1" || reply == format!("$1 {at}"), "{at} got {reply}");
        }
    }
}
