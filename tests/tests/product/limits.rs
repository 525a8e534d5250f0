//! Tests a node that lacks system resources: file descriptors, memory, or a reader of its log.

use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, get, wait_until};
use rustix::fs::OFlags;
use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Connects a new client and sends PING. Returns the client and the first line of the reply.
fn ping(port: u16) -> (TcpStream, String) {
    let mut client = TcpStream::connect(("127.0.0.1", port)).expect("it is accepted");
    client.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    client.write_all(b"PING\r\n").expect("it takes a command");
    let mut answer = [0; 64];
    let length = client.read(&mut answer).expect("it answers");
    (client, String::from_utf8_lossy(&answer[..length]).into_owned())
}

#[test]
fn clients_beyond_the_file_limit_get_an_error_and_the_node_keeps_serving() {
    // The limit on open files is too low for 500 clients, even after the node has raised it to the hard
    // limit.
    let cluster = Cluster::start_prepared(1, 4, |node| node.limit("ulimit -S -n 300; ulimit -H -n 600"));
    let node = &cluster.nodes[0];
    let clients: Vec<_> = (0..500).map(|_| ping(node.resp_port)).collect();
    let (served, refused): (Vec<_>, Vec<_>) =
        clients.into_iter().partition(|(_, answer)| answer == "+PONG\r\n");
    assert!(served.len() > 300, "{} clients are served", served.len());
    let hears_why = |(_, answer): &(TcpStream, String)| answer == "-ERR max number of clients reached\r\n";
    assert!(
        !refused.is_empty() && refused.iter().all(hears_why),
        "{refused:?}"
    );
    for page in ["/livez", "/readyz", "/metrics"] {
        assert!(matches!(get(node.http_port, page), Ok((200, _))), "{page}");
    }
    drop(served);
    wait_until("there is room again", || ping(node.resp_port).1 == "+PONG\r\n");
}

/// Creates a pipe that is full and is never read.
fn stuck(at: &Path) -> File {
    let made = std::process::Command::new("mkfifo").arg(at).status();
    assert!(made.expect("mkfifo runs").success());
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let mut pipe = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags)
        .open(at)
        .expect("it opens");
    loop {
        match pipe.write(&[b'.'; 4096]) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return pipe,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn an_unread_log_pipe_does_not_block_the_node() {
    let pipes = RefCell::new(Vec::new());
    let mut cluster = Cluster::start_prepared(1, 4, |node| pipes.borrow_mut().push(stuck(&node.log)));
    let node = &mut cluster.nodes[0];
    assert_eq!(ping(node.resp_port).1, "+PONG\r\n");
    assert_eq!(node.stop().code(), Some(0));
}

#[test]
fn a_value_larger_than_a_workers_share_of_the_memtables_is_written() {
    let flags = ["--workers", "8", "--storage-memtable-bytes", "1MiB"];
    let cluster = Cluster::start(3, 1, &flags);
    let address = format!("redis://127.0.0.1:{}/", cluster.nodes[0].resp_port);
    let mut connection = redis::Client::open(address).unwrap().get_connection().unwrap();
    let written = redis::cmd("SET")
        .arg("key")
        .arg(vec![7_u8; 1 << 20])
        .exec(&mut connection);
    assert_eq!(written, Ok(()));
}
