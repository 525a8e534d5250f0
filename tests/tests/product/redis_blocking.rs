//! Tests blocking commands on the nodes of a real cluster.

#![cfg(test)]

use flotilla_tests::cluster::{Cluster, Node, WAIT_TIMEOUT, wait_until};
use redis::{Commands, Connection};
use std::sync::mpsc;

const QUEUES: [&str; 2] = ["a", "z"];

fn connect(node: &Node) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).unwrap();
    client.get_connection().unwrap()
}

fn wait_for_blocked_clients(node: &Node) {
    let mut connection = connect(node);
    wait_until("both clients of the node wait", || {
        let info: String = redis::cmd("INFO").arg("clients").query(&mut connection).unwrap();
        info.contains("blocked_clients:2")
    });
}

#[test]
fn every_element_reaches_one_waiter_although_a_leader_is_killed() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let (sender, popped) = mpsc::channel();
    for node in &cluster.nodes {
        wait_until("the node allows lists", || {
            connect(node).llen::<_, u32>("a").is_ok()
        });
        for _ in 0..2 {
            let mut connection = connect(node);
            let sender = sender.clone();
            std::thread::spawn(move || {
                while let Ok((_, element)) = connection.blpop::<_, (String, u32)>(&QUEUES, 0.0) {
                    sender.send(element).unwrap();
                }
            });
        }
    }
    cluster.nodes.iter().for_each(wait_for_blocked_clients);
    let push_and_pop = |pusher: &mut Connection, elements: std::ops::Range<u32>| {
        for element in elements.clone() {
            let _: u32 = pusher.rpush(QUEUES[element as usize % 2], element).unwrap();
        }
        let receive = |_| {
            popped
                .recv_timeout(WAIT_TIMEOUT)
                .expect("a waiter gets the element")
        };
        let mut received: Vec<u32> = elements.clone().map(receive).collect();
        received.sort_unstable();
        assert_eq!(received, Vec::from_iter(elements));
    };
    push_and_pop(&mut connect(&cluster.nodes[0]), 0..100);

    // Only the leader's node executes a request without forwarding it.
    let leads = |node: &Node| {
        let before = node.metric("flotilla_requests_forwarded_total");
        (0..20).for_each(|_| drop(connect(node).llen::<_, u32>("a")));
        node.metric("flotilla_requests_forwarded_total") < before + 20.0
    };
    let mut leader = None;
    wait_until("a node leads the range", || {
        leader = cluster.nodes.iter().position(leads);
        leader.is_some()
    });
    let leader = leader.unwrap();
    cluster.nodes[leader].kill();
    let survivors = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let mut pusher = connect(survivors[0]);
    wait_until("the range has a new leader", || {
        pusher.llen::<_, u32>("a").is_ok()
    });
    push_and_pop(&mut pusher, 100..200);
    survivors.into_iter().for_each(wait_for_blocked_clients);
    assert_eq!(pusher.exists::<_, u32>(&QUEUES).unwrap(), 0);
    assert!(popped.try_recv().is_err());
}
