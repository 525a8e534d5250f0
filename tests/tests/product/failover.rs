//! Checks that clients leave a node that is cut off, and find another one through SENTINEL or HAProxy.
//! `job_queues/sentinel.rs` does the same with real applications.

use flotilla_tests::cluster::{Cluster, Links, Node, WAIT_TIMEOUT, free_ports, wait_until};
use flotilla_tests::proxy::Faults;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

const PAGE: &str = include_str!("../../../docs/operating/failover.md");

/// Returns the port that `node` names for the service `name`, unless it fails.
pub(crate) fn chosen_port(node: &Node, name: &str) -> Option<u16> {
    let mut link = redis::Client::open(("127.0.0.1", node.resp_port))
        .ok()?
        .get_connection()
        .ok()?;
    let (_, port): (String, u16) = redis::cmd("SENTINEL")
        .arg("GET-MASTER-ADDR-BY-NAME")
        .arg(name)
        .query(&mut link)
        .ok()?;
    Some(port)
}

/// Waits until all nodes choose alike among all nodes, and returns the index of the node for `mymaster`.
pub(crate) fn settled_choice(cluster: &Cluster) -> usize {
    let choices = |node| {
        (0..30)
            .map(|name| chosen_port(node, &format!("app{name}")))
            .collect::<Vec<_>>()
    };
    wait_until("all nodes agree, and each has a service", || {
        let first = choices(&cluster.nodes[0]);
        cluster
            .nodes
            .iter()
            .all(|node| choices(node) == first && first.contains(&Some(node.resp_port)))
    });
    let port = chosen_port(&cluster.nodes[0], "mymaster");
    cluster
        .nodes
        .iter()
        .position(|node| Some(node.resp_port) == port)
        .expect("a node of the cluster")
}

/// Cuts the links between the node with the index `node` and each of `others`.
pub(crate) fn cut(links: &Links, node: usize, others: impl IntoIterator<Item = usize>) {
    for other in others.into_iter().filter(|other| *other != node) {
        links.set(node, other, &Faults::cut());
        links.set(other, node, &Faults::cut());
    }
}

/// Sends `commands`, and reads until the replies contain `awaited` or the connection is closed.
fn exchange(mut socket: &TcpStream, commands: &str, awaited: &str) -> String {
    let mut replies = String::new();
    let mut buffer = [0; 4096];
    let _ = socket.write_all(commands.as_bytes());
    while !replies.contains(awaited) {
        match socket.read(&mut buffer) {
            Ok(count @ 1..) => replies += &String::from_utf8_lossy(&buffer[..count]),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                panic!("the connection stays open after {replies:?}")
            }
            _ => return replies + "closed",
        }
    }
    replies
}

fn open(port: u16, commands: &str, awaited: &str) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    let replies = exchange(&socket, commands, awaited);
    assert!(replies.contains(awaited), "{commands}: {replies}");
    socket
}

#[test]
fn a_node_that_is_cut_off_lets_its_clients_go_and_the_others_announce_that() {
    let (cluster, links) = Cluster::start_behind_links(3, 4, |_| {}, 1);
    let chosen = settled_choice(&cluster);
    let [lost, other, third] = [0, 1, 2].map(|step| &cluster.nodes[(chosen + step) % 3]);
    let listener = open(
        other.resp_port,
        "PUBLISH +switch-master forged\nSUBSCRIBE +switch-master\n",
        "only nodes can publish",
    );
    let writer = open(lost.resp_port, "SET a 1\n", "+OK\r\n");
    let operator = open(lost.resp_port, "PING\n", "+PONG\r\n");
    let waiting = [
        open(lost.resp_port, "PING\nBLPOP queue 0\n", "+PONG\r\n"),
        open(lost.resp_port, "SUBSCRIBE news\n", ":1\r\n"),
    ];

    cut(&links, chosen, [other.id - 1]);
    assert_eq!(
        exchange(&writer, "BLPOP nothing 6\n", "\r\n"),
        "*-1\r\n",
        "a relay keeps the node in service"
    );
    assert_eq!(chosen_port(other, "mymaster"), Some(lost.resp_port));

    cut(&links, chosen, [third.id - 1]);
    assert_eq!(exchange(&writer, "SET a 2\n", "\r\n"), "closed");
    waiting
        .iter()
        .for_each(|socket| assert_eq!(exchange(socket, "", "\r\n"), "closed"));
    assert!(
        exchange(&operator, "INFO server\n", "uptime_in_days")
            .contains("flotilla_problem:this node reaches no leader")
    );
    open(lost.resp_port, "SENTINEL MASTERS\n", "-LOADING");
    open(lost.resp_port, "PING\nGET a\n", "+PONG\r\nclosed");
    let announcement = format!("mymaster 127.0.0.1 {} 127.0.0.1 ", lost.resp_port);
    assert!(exchange(&listener, "", &announcement).contains(&announcement));
    wait_until("the others agree", || {
        chosen_port(other, "mymaster") == chosen_port(third, "mymaster")
    });
    assert_ne!(chosen_port(third, "mymaster"), Some(lost.resp_port));

    links.heal();
    assert_eq!(settled_choice(&cluster), chosen);
    open(lost.resp_port, "SET a 3\n", "+OK");
}

#[test]
fn clients_with_a_user_and_tls_find_the_port_with_tls() {
    let ports = free_ports(1)[0];
    let cluster = Cluster::start_prepared(3, 1, |node| {
        node.add_flags(&[
            "--resp-password",
            "secret",
            "--listen-resp-tls",
            &format!("127.0.0.1:{}", ports[node.id - 1]),
        ])
    });
    open(cluster.nodes[0].resp_port, "SENTINEL MASTERS\n", "-NOAUTH");
    open(
        cluster.nodes[0].resp_port,
        "AUTH secret\nACL SETUSER app on >word ~* +@all -@dangerous\n",
        "+OK\r\n+OK",
    );
    let scripts = [
        ("python-clients", "sentinel.py"),
        ("python-redis-4", "sentinel.py"),
        ("node", "sentinel.cjs"),
        ("php", "sentinel.php"),
    ];
    for (program, script) in scripts {
        let output = Command::new("timeout")
            .args(["60", program, script])
            .args([ports[0], cluster.nodes[0].resp_port].map(|port| port.to_string()))
            .arg(cluster.dir.path().join("ca.crt"))
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/clients"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{program} {script}: {output:?}");
    }
}

#[test]
fn the_manuals_haproxy_moves_clients_away_from_a_node_that_hangs() {
    let cluster = Cluster::start(3, 1, &[]);
    let port = free_ports(1)[0][0];
    let block = PAGE
        .split("```")
        .find_map(|block| block.strip_prefix("haproxy\n"))
        .expect("a configuration");
    let text = cluster
        .nodes
        .iter()
        .fold(block.replace(":6379", &format!(":{port}")), |text, node| {
            text.replace(
                &format!("10.0.0.{}:6380 port 7401", node.id),
                &format!("127.0.0.1:{} port {}", node.resp_port, node.http_port),
            )
        });
    assert!(!text.contains("10.0.0."));
    std::fs::write(cluster.dir.path().join("haproxy.cfg"), text).unwrap();
    let haproxy = Command::new("timeout")
        .args(["120", "haproxy", "-f", "haproxy.cfg"])
        .current_dir(cluster.dir.path())
        .spawn();
    let mut haproxy = haproxy.unwrap();
    wait_until("HAProxy listens", || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let client = open(port, "SET a kept\n", "+OK\r\n");
    let info = exchange(&client, "INFO server\n", "\r\n\r\n");
    cluster
        .nodes
        .iter()
        .find(|node| info.contains(&format!("tcp_port:{}", node.resp_port)))
        .unwrap()
        .freeze();
    assert_eq!(exchange(&client, "BLPOP queue 0\n", "\r\n"), "closed");
    (0..3).for_each(|_| drop(open(port, "GET a\n", "kept")));
    rustix::process::kill_process(
        rustix::process::Pid::from_child(&haproxy),
        rustix::process::Signal::TERM,
    )
    .unwrap();
    haproxy.wait().unwrap();
}
