//! Moves from a Redis behind a proxy that hides PSYNC, and whose other replies are incomplete.

use super::server::{RedisServer, assert_same};
use super::{REDIS_7_0, follow, ok, port, start};
use crate::backups::site::assert_fails;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

/// The function that returns the command which a proxy sends in place of a client's.
type Rewrite = fn(&str) -> String;

/// Starts a proxy before `server`, and returns its URL. No word of a command may contain white space.
fn start_proxy(server: &RedisServer, rewrite: Rewrite) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    let port = server.port;
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay(&client, port, rewrite));
        }
    });
    url
}

fn relay(client: &TcpStream, port: u16, rewrite: Rewrite) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    let mut replies = server.try_clone()?;
    let mut back = client.try_clone()?;
    std::thread::spawn(move || io::copy(&mut replies, &mut back));
    let mut lines = BufReader::new(client).lines().map_while(Result::ok);
    while let Some(count) = lines.next().and_then(|line| line[1..].parse::<usize>().ok()) {
        // Each word follows a line with its length.
        let words: Vec<String> = lines.by_ref().take(2 * count).skip(1).step_by(2).collect();
        let line = rewrite(&words.join(" ")).replace("PSYNC", "HIDDEN");
        server.write_all(format!("{line}\r\n").as_bytes())?;
    }
    server.shutdown(std::net::Shutdown::Both)
}

#[test]
fn databases_that_info_omits_are_copied_and_compared() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("MSET a 1 b 2; SELECT 3; SET c 3");
    let hidden = start_proxy(&source, |line| line.replace("INFO ", "INFO no-"));
    assert_fails(
        &site.run(&format!("import verify {hidden}")),
        4,
        "`c` in database 3 is missing",
    );
    let _follower = follow(&site, &hidden);
    source.run("SELECT 5; SET later 1");
    ok(&site, "import finish");
    assert_same(source.port, port(&site));

    source.run("ACL SETUSER default -role");
    assert_fails(&site.run(&format!("import verify {hidden}")), 75, "refuses ROLE");
    source.run("ACL SETUSER default +role -select");
    assert_fails(
        &site.run(&format!("import {hidden} --dry-run")),
        75,
        "refuses SELECT",
    );
    let partial = start_proxy(&source, |line| match line {
        "INFO keyspace" => "ECHO db0:keys=2,expires=0".to_owned(),
        _ => line.to_owned(),
    });
    source.run("ACL SETUSER default +select");
    assert!(ok(&site, &format!("import {partial} --dry-run")).contains("would import 4 keys"));
}

#[test]
fn a_scan_that_omits_keys_is_refused() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("MSET a 1 b 2");
    let short = start_proxy(&source, |line| line.replace(" COUNT", " MATCH a COUNT"));
    assert_fails(&site.run(&format!("import {short}")), 4, "SCAN returns only 1");

    source.run("FLUSHALL; SET a 1 EX 3600");
    (0..40).for_each(|number| source.run(&format!("SET k{number} 1 EX 3600")));
    let busy = start_proxy(&source, |line| match line {
        // This is the scan that checks the first one.
        "SCAN 0 COUNT 1000" => {
            r#"EVAL "redis.call('incr', 'n') return redis.call('scan', 0, 'match', 'a', 'count', 1000)" 0"#
                .to_owned()
        }
        _ => line.replace(" COUNT", " MATCH a COUNT"),
    });
    assert_fails(&site.run(&format!("import {busy}")), 4, "SCAN returns only 1");
}
