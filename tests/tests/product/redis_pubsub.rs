//! Tests pub/sub between the nodes of a real cluster.

#![cfg(test)]

use flotilla_tests::cluster::{Cluster, Node, WAIT_TIMEOUT, wait_until};
use redis::Connection;
use std::io::{Read, Write};
use std::net::TcpStream;

fn connect(node: &Node) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).unwrap();
    let connection = client.get_connection().unwrap();
    connection.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    connection
}

fn publish(connection: &mut Connection, channel: &str, payload: &str) -> redis::RedisResult<i64> {
    redis::cmd("PUBLISH").arg(channel).arg(payload).query(connection)
}

/// A client that compares the bytes that it receives.
struct Subscriber(TcpStream);

impl Subscriber {
    /// Sends the inline `commands`, and reads up to the confirmation of the first subscription.
    fn new(node: &Node, commands: &str) -> Subscriber {
        let mut stream = TcpStream::connect(("127.0.0.1", node.resp_port)).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(commands.as_bytes()).unwrap();
        let mut subscriber = Subscriber(stream);
        let mut seen = String::new();
        while !(seen.contains("subscribe") && seen.ends_with(":1\r\n")) {
            seen += &subscriber.read(1);
            assert!(!seen.contains("-ERR"), "{seen}");
        }
        subscriber
    }

    fn read(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Expects the strings `words`, as an array (`*`) or a push (`>`).
    #[track_caller]
    fn expect(&mut self, kind: char, words: &[&str]) {
        let strings = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let expected = format!("{kind}{}\r\n{}", words.len(), strings.collect::<String>());
        assert_eq!(self.read(expected.len()), expected);
    }
}

#[test]
fn messages_reach_every_node_in_order_despite_a_slow_subscriber_and_a_killed_node() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let mut publishers: Vec<Connection> = cluster.nodes.iter().map(connect).collect();
    for publisher in &mut publishers {
        wait_until("the node allows pub/sub", || {
            publish(publisher, "none", "").is_ok()
        });
    }
    let mut plain = Subscriber::new(&cluster.nodes[0], "SUBSCRIBE news\n");
    let mut pattern = Subscriber::new(&cluster.nodes[1], "PSUBSCRIBE n*s\n");
    let mut pushed = Subscriber::new(&cluster.nodes[2], "HELLO 3\nSUBSCRIBE news\n");
    for publisher in &mut publishers {
        let numbers: Vec<String> = (0..500).map(|number| number.to_string()).collect();
        wait_until("the node reaches all subscribers", || {
            let receivers = publish(publisher, "news", "first").unwrap();
            plain.expect('*', &["message", "news", "first"]);
            pattern.expect('*', &["pmessage", "n*s", "news", "first"]);
            pushed.expect('>', &["message", "news", "first"]);
            receivers == 3
        });
        let mut pipeline = redis::pipe();
        for number in &numbers {
            pipeline.cmd("PUBLISH").arg("news").arg(number);
        }
        pipeline.exec(publisher).unwrap();
        for number in &numbers {
            plain.expect('*', &["message", "news", number]);
            pattern.expect('*', &["pmessage", "n*s", "news", number]);
            pushed.expect('>', &["message", "news", number]);
        }
    }
    wait_until("PUBSUB counts the subscribers of other nodes", || {
        let mut numsub = redis::cmd("PUBSUB");
        let counts: (String, i64) = numsub
            .arg("NUMSUB")
            .arg("news")
            .query(&mut publishers[1])
            .unwrap();
        counts.1 == 2
    });

    let mut slow = Subscriber::new(&cluster.nodes[1], "SUBSCRIBE bulk\n");
    let large = "x".repeat(1 << 20);
    let disconnects = || cluster.nodes[1].metric("flotilla_pubsub_disconnects_total{reason=\"slow\"}");
    let is_dropped = |_: &u32| publish(&mut publishers[1], "bulk", &large).unwrap() == 0;
    let sent = (0..100)
        .find(is_dropped)
        .expect("the subscriber's queue is bounded");
    assert!(sent >= 31 && disconnects() == 1.0, "{sent} messages");
    slow.0.read_to_end(&mut Vec::new()).unwrap();

    cluster.nodes[2].kill();
    wait_until("PUBLISH counts the surviving subscribers", || {
        let receivers = publish(&mut publishers[0], "news", "last").unwrap();
        plain.expect('*', &["message", "news", "last"]);
        pattern.expect('*', &["pmessage", "n*s", "news", "last"]);
        receivers == 2
    });
}
